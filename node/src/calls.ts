// The asynchronous `Line` of `blockdb`: every call returns a promise, and runs on a native thread that may block. The event
// loop encodes requests and decodes responses, one page at a time. It also runs short reads (`attempts.ts`), and sends
// short calls to a server (`core/src/api/calls/inline.rs`).

import { AsyncLocalStorage } from 'node:async_hooks'
import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect, types } from 'node:util'
import { attempt } from './attempts.js'
import { AbortError, BlockDBError, invalid } from './errors.js'
import { checkFinished, checkQueriesRead } from './functions.js'
import { mustReadAhead, readAhead } from './lazy.js'
import { checkSource, overdue, Pieces } from './import.js'
import {
  type Batch,
  contentOf,
  FIRST_PAGE,
  firstOf,
  type Line,
  PAGE,
  pagesOf,
  readPage,
  type Request,
  type Steps,
  type Waiting,
  written,
} from './line.js'
import type { Model } from './models.js'
import { type Handle, type Inside, native } from './native.js'
import { Reader } from './reader.js'
import type { BulkResult } from './records.js'
import { takeSlowly } from './stream.js'
import type { Transaction } from './transaction.js'
import type { Written } from './writer.js'

interface Call {
  /** The handle, if the call is one of `WRITES`. */
  writesTo: Handle | undefined
  resolve(answer: Buffer | Handle): void
  reject(error: Error): void
}

/** Pending calls by the id of their request. */
const calls = new Map<number, Call>()
let lastId = 0
/** The number of pending calls of each handle. */
const pending = new WeakMap<Handle, number>()
/** An aborted call of these ends only when the engine has ended it, so that it cannot follow or lock out the caller's next call. */
const WRITES = ['insert', 'put', 'run', 'restore', 'repair']
/** How long `close` waits for started writes if none of them ends, for example because of a lock. */
const CLOSE_PATIENCE_MS = 1000

/** A timer that only keeps the process alive. It is referenced while calls are pending. */
const alive = setInterval(() => {}, 2 ** 30).unref()

const port = new native.Port((id, answer) => {
  const call = calls.get(id)
  if (call !== undefined) call.resolve(answer)
  // Nothing waits for the response any more. Releasing it rolls a transaction back, or closes a cursor.
  else if (!Buffer.isBuffer(answer)) answer.release()
})

/** The running function of a transaction. `inside` contains this transaction and those of the calling functions. */
interface Running {
  inside: Inside
  /** The transaction in which this code has a turn; see `inTurn`. */
  hasTurnIn?: Handle
}

const outside = native.Inside.none()

/** The function that the current code belongs to, also in code that the function has started but does not await. */
const running = new AsyncLocalStorage<Running>()

const inside = () => running.getStore()?.inside ?? outside

/** Sends a request and returns the response. */
function send(handle: Handle, request: Written, options?: Waiting, isWrite = false) {
  const { signal, timeoutMs } = options ?? {}
  return new Promise<Buffer | Handle>((resolve, reject) => {
    if (signal?.aborted) throw new AbortError(signal)
    const id = (lastId = (lastId + 1) >>> 0)
    handle.send(port, id, request.bytes, request.length, inside())
    let timer: NodeJS.Timeout | undefined
    const settle = () => {
      calls.delete(id)
      pending.set(handle, (pending.get(handle) as number) - 1)
      if (calls.size === 0) alive.unref()
      clearTimeout(timer)
      signal?.removeEventListener('abort', abort)
    }
    const call: Call = {
      writesTo: isWrite ? handle : undefined,
      resolve: answer => (settle(), resolve(answer)),
      reject: error => (settle(), port.stop(id), reject(error)),
    }
    const abort = () => {
      const end = () => call.reject(new AbortError(signal as AbortSignal))
      if (!isWrite) return end()
      call.resolve = end
      port.stop(id)
    }
    pending.set(handle, (pending.get(handle) ?? 0) + 1)
    if (calls.size === 0) alive.ref()
    calls.set(id, call)
    signal?.addEventListener('abort', abort, { once: true })
    // Node fires a timer of more than 24 days at once.
    if (timeoutMs !== undefined && timeoutMs < 2 ** 31) {
      const detail = `no answer within ${timeoutMs} ms; a write may have happened`
      const expire = () => call.reject(new BlockDBError('timeout', detail, { retryable: true }))
      timer = setTimeout(expire, timeoutMs)
    }
  })
}

/** Waits for the writes that were started on a database, while they make progress. */
async function finishStarted(handle: Handle): Promise<void> {
  let started = [...calls].filter(([, call]) => call.writesTo === handle)
  for (let end = Infinity, count = 0; started.length > 0; await sleep(1)) {
    if (started.length !== count)
      [end, count] = [performance.now() + CLOSE_PATIENCE_MS, started.length]
    if (performance.now() > end) return
    started = started.filter(([id]) => calls.has(id))
  }
}

/** Returns the response or its promise. Decode a response that is not a promise before the next request. */
function carryOut({
  handle,
  operation,
  collection,
  with: args,
  options,
}: Request): Reader | Handle | Promise<Buffer | Handle> {
  if (operation === 'close' && pending.get(handle)) {
    return finishStarted(handle).then(() => send(handle, written(operation)))
  }
  const request = written(operation, collection, args?.())
  const isShort = (operation === 'get' || operation === 'find') && !options?.signal
  const answer = isShort ? attempt(handle, request) : null
  return answer ?? send(handle, request, options, WRITES.includes(operation))
}

/** Returns the content of a response from another thread, or its native object. */
const received = (answer: Buffer | Handle) => (Buffer.isBuffer(answer) ? contentOf(answer) : answer)

/** Decodes responses after an `await`, so that the stack trace of an error includes the caller. */
async function ask<T>(asked: Request, read: (answer: Reader) => T): Promise<T> {
  const answer = carryOut(asked)
  return read(answer instanceof Reader ? answer : contentOf((await answer) as Buffer))
}

/** Begins a query. Returns all its items if they are few, and otherwise its cursor. */
async function beginQuery<T>(
  asked: Request,
  read: (answer: Reader) => T,
): Promise<Batch<T> | Handle> {
  const sent = carryOut(asked)
  const answer = types.isPromise(sent) ? received(await sent) : sent
  return answer instanceof Reader ? readPage(answer, read) : answer
}

async function hold<T>(asked: Request, held: (handle: Handle) => T): Promise<T> {
  return holdAny(asked, handle => held(handle as Handle))
}

async function holdAny<T>(asked: Request, held: (handle: Handle | null) => T): Promise<T> {
  const answer = received((await carryOut(asked)) as Buffer | Handle)
  return held(answer instanceof Reader ? null : answer)
}

const itself = (handle: Handle) => handle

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
      const answer = await send(cursor, written('page', null, [count]), asked.options)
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
      const answer = await send(cursor, written('page', null, [1]), asked.options)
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

/**
 * Events as they are committed, without end. The feed ends when the loop is left, `signal` is aborted or the database
 * is closed. It starts when it is created. Everything written after `started` has settled is included.
 *
 * ```js
 * const feed = events.watch()
 * await feed.started
 * for await (const { record } of feed) console.log(record.key)
 * ```
 */
export class Feed<T> implements AsyncIterableIterator<T> {
  /** Settles when the feed has started. */
  readonly started: Promise<void>
  readonly #handle: Promise<Handle>
  readonly #read: (answer: Reader) => T
  readonly #timeoutMs: number | undefined
  readonly #signal: AbortSignal | undefined
  readonly #abort = () => this.#end(new AbortError(this.#signal as AbortSignal))
  /** Aborts the call that waits for the next events. */
  readonly #ending = new AbortController()
  /** Received events that were not returned yet, in reverse order. */
  #ready: T[] = []
  #turn: Promise<unknown> = Promise.resolve()
  #failure: Error | undefined

  /** @internal */
  constructor(asked: Request, read: (answer: Reader) => T) {
    this.#read = read
    const { signal, timeoutMs } = asked.options ?? {}
    this.#timeoutMs = timeoutMs
    this.#signal = signal
    this.#handle = hold({ ...asked, options: { signal } as Waiting }, itself)
    this.started = this.#handle.then(() => {})
    // The error is thrown when the caller takes the next event.
    this.started.catch(() => {})
    signal?.addEventListener('abort', this.#abort, { once: true })
  }

  /**
   * Returns the next event. With `timeoutMs`, it rejects with `timeout` if there is none in time; the feed stays
   * open.
   */
  next(): Promise<IteratorResult<T, undefined>> {
    const next = this.#turn.then(() => this.#take())
    this.#turn = next.catch(() => {})
    return next
  }

  /** Closes the feed. */
  async return(): Promise<IteratorResult<T, undefined>> {
    this.#end()
    return { done: true, value: undefined }
  }

  [Symbol.asyncIterator](): this {
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#end()
  }

  async #take(): Promise<IteratorResult<T, undefined>> {
    const handle = await this.#handle
    while (this.#ready.length === 0) {
      if (this.#failure !== undefined) throw this.#failure
      if (this.#ending.signal.aborted) return { done: true, value: undefined }
      try {
        const wait = written('page', null, [this.#timeoutMs])
        const answer = await send(handle, wait, { signal: this.#ending.signal })
        const { items, failure } = readPage(contentOf(answer as Buffer), this.#read)
        this.#ready = items.reverse()
        if (failure !== undefined) throw failure.error
      } catch (error) {
        if (this.#ending.signal.aborted) continue
        this.#end((error as BlockDBError).code === 'closed' ? undefined : (error as Error))
        continue
      }
      if (this.#ready.length === 0) {
        const detail = `nothing was committed within ${this.#timeoutMs} ms`
        throw new BlockDBError('timeout', detail, { retryable: true })
      }
    }
    return { done: false, value: this.#ready.pop() as T }
  }

  #end(failure?: Error): void {
    if (this.#ending.signal.aborted) return
    this.#failure = failure
    this.#signal?.removeEventListener('abort', this.#abort)
    this.#ending.abort()
    this.#handle.then(
      handle => handle.release(),
      () => {},
    )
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
  const give = async (request: Written) => {
    try {
      return contentOf((await send(handle, request, { signal, timeoutMs })) as Buffer)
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
      // If the source threw an error, insert the items that precede it.
      if (!pieces.hasFailed) await finish()
      throw error
    })
    return await finish()
  } finally {
    handle.release()
  }
}

/** Runs the function. Meanwhile, its calls that would wait for its own transaction are rejected. */
async function within<T>(
  tx: Transaction<'async'>,
  body: (tx: Transaction<'async'>) => T | Promise<T>,
): Promise<T> {
  const own = { inside: tx.inside(inside()) }
  try {
    return await running.run(own, body, tx)
  } finally {
    // Code that the function has started and that still runs may wait for the transaction.
    own.inside = outside
  }
}

async function transact<T, R>(
  begin: () => Promise<Transaction<'async'>>,
  body: (tx: Transaction<'async'>) => T | Promise<T>,
  commit: (tx: Transaction<'async'>, value: T) => Promise<R>,
): Promise<R> {
  let tx = await begin()
  for (let next; ;) {
    try {
      tx.refuseCommit()
      let value: T = await within(tx, body)
      await checkFinished(value)
      checkQueriesRead(value, tx.handle)
      if (mustReadAhead(value, body)) value = await within(tx, own => readAhead(value, own.handle))
      if (pending.get(tx.handle)) {
        throw invalid(
          'the function returned while calls of its transaction were running, so nothing was ' +
            'committed; await each call, and use for of instead of forEach',
        )
      }
      return await commit(tx, value)
    } catch (error) {
      next = await tx.nextAttempt(error)
      if (next === null) throw error
    } finally {
      tx[Symbol.dispose]()
    }
    tx = next
  }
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
  following: (request, read) => new Feed(request, read),
  insertMany,
  transact,
  sequence,
  map,
}
