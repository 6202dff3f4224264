// The asynchronous `Line` of `blockdb`: every call returns a promise, and runs on a native thread that may block. The event
// loop encodes requests and decodes responses, one page at a time. It also runs short reads (`attempts.ts`), and sends
// short calls to a server (`core/src/api/calls/inline.rs`).

import { inspect, types } from 'node:util'
import { checkOptions } from './arguments.js'
import { errorAfter, invalid } from './errors.js'
import { CommitBuilder, type CommitOf } from './events.js'
import { Feed } from './feed.js'
import { checkFinished, checkQueriesRead } from './functions.js'
import { iteratorsIn, readAhead } from './lazy.js'
import { checkSource, overdue, Pieces } from './import.js'
import { Limit } from './limits.js'
import {
  type Batch,
  contentOf,
  FIRST_PAGE,
  firstOf,
  type Line,
  type Naming,
  PAGE,
  pagesOf,
  readPage,
  type Request,
  type Steps,
  type Waiting,
  writeOf,
  written,
} from './line.js'
import type { Model } from './models.js'
import type { Handle } from './native.js'
import { Reader } from './reader.js'
import type { BulkResult } from './records.js'
import {
  ask,
  carryOut,
  hold,
  holdAny,
  inside,
  itself,
  outside,
  pending,
  received,
  running,
  type Running,
  send,
  unanswered,
} from './requests.js'
import { takeSlowly } from './stream.js'
import type { Transaction } from './transaction.js'
import type { Written } from './writer.js'

/** Begins a query. Returns all its items if they are few, and otherwise its cursor. */
async function beginQuery<T>(
  asked: Request,
  read: (answer: Reader) => T,
): Promise<Batch<T> | Handle> {
  const sent = carryOut(asked)
  const answer = types.isPromise(sent) ? received(await sent) : sent
  return answer instanceof Reader ? readPage(answer, read) : answer
}

/**
 * Records or events that are read on demand, in pages, from one snapshot.
 *
 * ```js
 * for await (const record of events.scan({ prefix: 'e-' })) console.log(record.key)
 * const newest = await events.find({ user: 'u1' }, { sort: '-$seq' }).first()
 * ```
 */
export class Results<T> implements AsyncIterable<T> {
  readonly #request: (limit?: number) => Request
  readonly #read: (answer: Reader) => T

  /** @internal */
  constructor(request: (limit?: number) => Request, read: (answer: Reader) => T) {
    this.#request = request
    this.#read = read
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<T, void, undefined> {
    for await (const page of this.pages()) for (const item of page) yield item
  }

  /** Returns the items in pages of up to 1,000, for processing in bulk. */
  async *pages(): AsyncGenerator<T[], void, undefined> {
    const asked = this.#request()
    const begun = await beginQuery(asked, this.#read)
    yield* 'items' in begun ? pagesOf(begun) : this.#pages(asked, begun)
  }

  async *#pages(asked: Request, cursor: Handle): AsyncGenerator<T[], void, undefined> {
    const page = async (count: number) => {
      const answer = await send(cursor, written('page', null, [count]), asked)
      asked.afterPage?.()
      return readPage(contentOf(answer as Buffer), this.#read)
    }
    try {
      let next = page(FIRST_PAGE)
      for (;;) {
        const batch = await next
        if (batch.more) {
          // Read the next page while the caller processes this one. An error is thrown when the page is used.
          next = page(PAGE)
          next.catch(() => {})
        }
        yield* pagesOf(batch)
        if (!batch.more) return
      }
    } finally {
      cursor.release()
    }
  }

  /** Returns the first item, or `null`. */
  async first(): Promise<T | null> {
    const asked = this.#request(1)
    const cursor = await beginQuery(asked, this.#read)
    if ('items' in cursor) return firstOf(cursor)
    try {
      const answer = await send(cursor, written('page', null, [1]), asked)
      asked.afterPage?.()
      return firstOf(readPage(contentOf(answer as Buffer), this.#read))
    } finally {
      cursor.release()
    }
  }

  /** Returns all items as an array. */
  async all(): Promise<T[]> {
    const asked = this.#request()
    const begun = await beginQuery(asked, this.#read)
    if ('items' in begun) {
      if (begun.failure !== undefined) throw begun.failure.error
      return begun.items
    }
    const all: T[] = []
    for await (const page of this.#pages(asked, begun)) for (const item of page) all.push(item)
    return all
  }

  /** @internal The output of `console.log`. It tells users who expected an array how to read the items. */
  [inspect.custom](): string {
    return 'Results { read by for await, first() or all() }'
  }

  /** @internal `JSON.stringify` would write `{}`, which looks like an empty result. */
  toJSON(): never {
    throw invalid('a query has not read its records yet; await its all()')
  }
}

/** The items of a feed up to the present. */
export class Changes<T> extends Results<T> {
  /** Returns whole transactions and batches instead of single items. */
  async *commits(): AsyncGenerator<CommitOf<T>, void, undefined> {
    const builder = new CommitBuilder<T>()
    for await (const page of this.pages()) yield* page.flatMap(item => builder.add(item) ?? [])
    builder.finish()
  }
}

/** Copies an array, a set or a map, because the caller may empty it as soon as its call has started. */
function detached(source: Iterable<unknown> | AsyncIterable<unknown>) {
  return Array.isArray(source) || types.isSet(source) || types.isMap(source) ? [...source] : source
}

async function insertMany(
  asked: Request,
  source: Iterable<unknown> | AsyncIterable<unknown>,
  model?: Model<object, unknown>,
): Promise<BulkResult> {
  checkSource(source, Symbol.iterator, Symbol.asyncIterator)
  const { signal, timeoutMs } = asked.options ?? {}
  const items = detached(source)
  const pieces = new Pieces(asked.options, model)
  const handle = await hold(asked, itself)
  const conditions = { options: { signal, timeoutMs } as Waiting }
  const give = async (request: Written) => {
    if (!signal?.aborted) pieces.noteSent()
    let answer
    try {
      answer = await send(handle, request, conditions)
    } catch (error) {
      throw pieces.explainInterruption(error, handle)
    }
    try {
      return contentOf(answer as Buffer)
    } catch (error) {
      throw pieces.explain(error)
    }
  }
  const finish = async () => {
    await give(pieces.take())
    return pieces.outcome(await give(written('finish')))
  }
  const pause = async () => {
    const { mayPause } = pieces
    await give(pieces.take())
    if (mayPause) await give(written('pause'))
  }
  const takeAll = async () => {
    if (Symbol.asyncIterator in items)
      return takeSlowly(items, pieces, { push: () => give(pieces.take()), pause, signal })
    const isOverdue = overdue(items)
    for (const item of items) {
      if (pieces.add(item)) await give(pieces.take())
      if (pieces.isOver) break
      if (isOverdue()) await pause()
    }
  }
  try {
    await takeAll().catch(async error => {
      if (pieces.failure !== undefined) throw pieces.failure
      // If the source threw an error, insert the items that precede it.
      await finish()
      throw error
    })
    return await finish()
  } finally {
    handle.release()
  }
}

/** Runs the function. Meanwhile, its calls outside the transaction are rejected if they write, or would wait for it. */
async function within<T>(
  tx: Transaction<'async'>,
  body: (tx: Transaction<'async'>) => T | Promise<T>,
): Promise<T> {
  const own = { inside: tx.inside(inside()) }
  try {
    return await running.run(own, body, tx)
  } finally {
    // Code that the function has started and that still runs may write, and wait for the transaction.
    own.inside = outside
  }
}

/** Runs the function of a transaction, and refuses its result if the function has not finished its work. */
async function runToEnd<T>(
  tx: Transaction<'async'>,
  body: (tx: Transaction<'async'>) => T | Promise<T>,
): Promise<T> {
  let value: T = await within(tx, body)
  await checkFinished(value)
  checkQueriesRead(value, tx.handle)
  if (iteratorsIn(value).size > 0) value = await within(tx, own => readAhead(value, own.handle))
  if (pending.get(tx.handle)) {
    throw invalid(
      'the function returned while calls of its transaction were running, so nothing was ' +
        'committed; await each call, and use for of instead of forEach',
    )
  }
  return value
}

async function transact<T, R>(
  begin: (limit?: Limit) => Promise<Transaction<'async'>>,
  body: (tx: Transaction<'async'>) => T | Promise<T>,
  commit: (tx: Transaction<'async'>, value: T) => Promise<R>,
  waiting: Waiting & Naming,
): Promise<R> {
  const limit = limitOf(waiting)
  try {
    let tx = await begin(limit)
    for (let next; ;) {
      try {
        tx.refuseCommit()
        const value = await (limit?.race(() => runToEnd(tx, body)) ?? runToEnd(tx, body))
        return await commit(tx, value)
      } catch (error) {
        // The caller must not wait for a rollback now. Releasing the transaction does it in the background.
        if (limit?.interruption !== undefined || unanswered.has(error as object)) throw error
        next = await tx.nextAttempt(error).catch(later => Promise.reject(errorAfter(error, later)))
        if (next === null) throw error
      } finally {
        tx[Symbol.dispose]()
      }
      tx = next
    }
  } finally {
    limit?.release()
  }
}

function limitOf(waiting: Waiting & Naming): Limit | undefined {
  checkOptions(waiting, 'requestId')
  const signal = waiting.signal ?? undefined
  const timeoutMs = waiting.timeoutMs ?? undefined
  if ((signal ?? timeoutMs) === undefined) return undefined
  return new Limit(signal, timeoutMs, writeOf(waiting))
}

async function runSteps<T>(steps: Steps<T>): Promise<T> {
  let step = steps.next()
  while (!step.done) {
    let result: unknown
    try {
      result = await step.value
    } catch (error) {
      step = steps.throw(error)
      continue
    }
    step = steps.next(result)
  }
  return step.value
}

/** For each transaction, the last call of each turn. */
const turns = new WeakMap<Handle, Map<string, Promise<unknown>>>()

/** Runs the steps after the earlier ones of the same turn. The locks of a transaction do not separate its own calls. */
async function inTurn<T>(handle: Handle, steps: Steps<T>, turn: string): Promise<T> {
  const outer = running.getStore()
  // Code that has a turn could wait for itself.
  if (outer?.hasTurnIn === handle) return runSteps(steps)
  const own: Running = Object.create(outer ?? { inside: outside })
  own.hasTurnIn = handle
  const run = () => running.run(own, runSteps, steps)

  const lastCalls = turns.get(handle) ?? new Map<string, Promise<unknown>>()
  turns.set(handle, lastCalls)
  const call = lastCalls.get(turn)?.then(run, run) ?? run()
  lastCalls.set(turn, call)
  try {
    return await call
  } finally {
    if (lastCalls.get(turn) === call) lastCalls.delete(turn)
  }
}

async function sequence<T>(handle: Handle, steps: Steps<T>, turn?: string): Promise<T> {
  pending.set(handle, (pending.get(handle) ?? 0) + 1)
  try {
    return await (turn === undefined ? runSteps(steps) : inTurn(handle, steps, turn))
  } finally {
    pending.set(handle, (pending.get(handle) as number) - 1)
  }
}

async function map<T>(
  source: Iterable<unknown> | AsyncIterable<unknown>,
  act: (item: unknown) => Promise<T>,
): Promise<T[]> {
  checkSource(source, Symbol.iterator, Symbol.asyncIterator)
  const results: T[] = []
  for await (const item of detached(source)) results.push(await act(item))
  return results
}

export const line: Line<'async'> = {
  ask,
  hold,
  holdAny,
  found: (request, read) => new Results(request, read),
  replayed: (request, read) => new Changes(request, read),
  following: (request, read) => new Feed(request, read),
  insertMany,
  transact,
  sequence,
  map,
}
