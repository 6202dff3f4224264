// The synchronous `Line` of `blockdb/sync`: every call runs on the calling thread and returns its result.

import { performance } from 'node:perf_hooks'
import { inspect } from 'node:util'
import { errorAfter, invalid } from './errors.js'
import { CommitBuilder, type CommitOf, type FeedPlace } from './events.js'
import { checkFinishedSync, checkQueriesRead } from './functions.js'
import { iteratorsIn, readAheadSync } from './lazy.js'
import { checkSource, overdue, Pieces } from './import.js'
import {
  type Batch,
  FIRST_PAGE,
  firstOf,
  type Line,
  pagesOf,
  readPage,
  type Request,
  returned,
  type Steps,
  type Waiting,
  written,
} from './line.js'
import type { Model } from './models.js'
import type { Handle } from './native.js'
import { Reader } from './reader.js'
import type { BulkResult } from './records.js'
import type { Transaction } from './transaction.js'
import {
  feeds,
  givenCursorOf,
  isOutage,
  noEventWithin,
  readFeedPage,
  startCursorOf,
  withCursor,
} from './watching.js'
import type { Written } from './writer.js'

/** Sends a request. A short response overwrites the request's buffer, so decode it before the next request. */
function send(handle: Handle, { bytes, length }: Written): Reader | Handle {
  return returned(handle.call(bytes, length), bytes)
}

function refuseWaiting(options: Waiting | undefined): void {
  if (options?.signal !== undefined || options?.timeoutMs !== undefined) {
    throw invalid('calls of blockdb/sync cannot be aborted; remove signal and timeoutMs')
  }
}

function carryOut({
  handle,
  operation,
  collection,
  with: args,
  options,
}: Request): Reader | Handle {
  refuseWaiting(options)
  return send(handle, written(operation, collection, args?.()))
}

/** Records or events that are read on demand, in pages, from one snapshot. */
export class DirectResults<T> implements Iterable<T> {
  readonly #request: (limit?: number) => Request
  readonly #read: (answer: Reader) => T

  /** @internal */
  constructor(request: (limit?: number) => Request, read: (answer: Reader) => T) {
    this.#request = request
    this.#read = read
  }

  *[Symbol.iterator](): Generator<T, void, undefined> {
    for (const page of this.pages()) yield* page
  }

  /** Returns the items in pages of up to 100, for processing in bulk. */
  *pages(): Generator<T[], void, undefined> {
    const request = this.#request()
    const cursor = carryOut(request)
    if (cursor instanceof Reader) return yield* pagesOf(readPage(cursor, this.#read))
    try {
      let more = true
      while (more) {
        // Small pages fit into the request's buffer, so that no memory is allocated for the response.
        const asked = written('page', null, [FIRST_PAGE])
        const page = readPage(send(cursor, asked) as Reader, this.#read)
        request.afterPage?.()
        yield* pagesOf(page)
        more = page.more
      }
    } finally {
      cursor.release()
    }
  }

  /** Returns the first item, or `null`. */
  first(): T | null {
    const request = this.#request(1)
    const cursor = carryOut(request)
    if (cursor instanceof Reader) return firstOf(readPage(cursor, this.#read))
    try {
      const page = readPage(send(cursor, written('page', null, [1])) as Reader, this.#read)
      request.afterPage?.()
      return firstOf(page)
    } finally {
      cursor.release()
    }
  }

  /** Returns all items as an array. */
  all(): T[] {
    const all: T[] = []
    for (const page of this.pages()) all.push(...page)
    return all
  }

  /** @internal The output of `console.log`. It tells users who expected an array how to read the items. */
  [inspect.custom](): string {
    return 'Results { read by for of, first() or all() }'
  }

  /** @internal `JSON.stringify` would write `{}`, which looks like an empty result. */
  toJSON(): never {
    throw invalid('a query has not read its records yet; call its all()')
  }
}

/** The items of a feed up to the present. */
export class DirectChanges<T> extends DirectResults<T> {
  /** Returns whole transactions and batches instead of single items. */
  *commits(): Generator<CommitOf<T>, void, undefined> {
    const builder = new CommitBuilder<T>()
    for (const page of this.pages()) yield* page.flatMap(item => builder.add(item) ?? [])
    builder.finish()
  }
}

/**
 * How long a feed waits in native code at a time. Node can only end a worker that runs JavaScript, so `worker.terminate()`
 * and `process.exit()` wait this long at most.
 */
const FEED_WAIT_MS_MAX = 200

/** Events as they are committed. Waiting for the next one blocks the thread. */
export class DirectFeed<T> implements IterableIterator<T> {
  readonly #handle: Handle
  readonly #read: (answer: Reader) => T
  readonly #timeoutMs: number | undefined
  #ready: T[] = []
  readonly #commits = new CommitBuilder<T>()
  /** The error of a model. The feed ends with it after the events in `#ready`. */
  #failure: Batch<T>['failure']
  #isOver = false
  #cursor: string | null

  /** @internal */
  constructor(asked: Request, read: (answer: Reader) => T) {
    feeds.add(this)
    const { timeoutMs, ...options } = asked.options ?? {}
    this.#handle = carryOut({ ...asked, options }) as Handle
    this.#read = read
    this.#timeoutMs = timeoutMs
    this.#cursor = startCursorOf(this.#handle) ?? givenCursorOf(asked)
  }

  /** The position after the last event that the feed has returned, or its start. Pass it as `after` to continue there. */
  get cursor(): string | null {
    return this.#cursor
  }

  /** Returns the next event. With `timeoutMs`, it throws `timeout` if there is none in time; the feed stays open. */
  next(): IteratorResult<T, undefined> {
    if (this.#isOver) return { done: true, value: undefined }
    if (this.#ready.length === 0 && this.#failure === undefined) {
      const { items, failure } = this.#nextPage()
      this.#ready = items.reverse()
      this.#failure = failure
    }
    const value = this.#ready.pop()
    if (value === undefined) {
      throw withCursor(this.#failure?.error ?? noEventWithin(this.#timeoutMs), this.#cursor)
    }
    this.#cursor = (value as FeedPlace).cursor
    return { done: false, value }
  }

  /** Returns whole transactions and batches instead of single events. */
  commits(): IterableIterator<CommitOf<T>> {
    // A generator would end for good with a timeout.
    return {
      next: () => {
        for (let step; !(step = this.next()).done;) {
          const value = this.#commits.add(step.value)
          if (value) return { done: false, value }
        }
        return { done: true, value: undefined }
      },
      return: () => this.return() as IteratorReturnResult<undefined>,
      [Symbol.iterator]() {
        return this
      },
    }
  }

  /** Waits for events. Returns none after the timeout. */
  #nextPage(): Batch<T> {
    const endMs = performance.now() + (this.#timeoutMs ?? Infinity)
    for (let leftMs = this.#timeoutMs ?? Infinity; ;) {
      const waitMs = Math.min(leftMs, FEED_WAIT_MS_MAX)
      const isLast = leftMs <= FEED_WAIT_MS_MAX
      try {
        const answer = send(this.#handle, written('page', null, [waitMs])) as Reader
        const page = readFeedPage(answer, this.#read)
        this.#cursor = page.progress ?? this.#cursor
        if (page.items.length > 0 || page.failure || (isLast && !page.hasWarned)) return page
      } catch (error) {
        // The engine takes each of these short waits for the caller's timeout.
        if (isLast || !isOutage(error)) throw withCursor(error, this.#cursor)
      }
      leftMs = Math.max(Math.ceil(endMs - performance.now()), 0)
    }
  }

  /** Closes the feed. */
  return(): IteratorResult<T, undefined> {
    this.#isOver = true
    this.#handle.release()
    return { done: true, value: undefined }
  }

  [Symbol.iterator](): this {
    return this
  }
}

function insertMany(
  asked: Request,
  items: Iterable<unknown>,
  model?: Model<object, unknown>,
): BulkResult {
  checkSource(items, Symbol.iterator)
  const pieces = new Pieces(asked.options, model)
  const handle = carryOut(asked) as Handle
  const give = (request: Written) => {
    try {
      return send(handle, request) as Reader
    } catch (error) {
      throw pieces.explain(error)
    }
  }
  const finish = () => {
    give(pieces.take())
    return pieces.outcome(give(written('finish')))
  }
  try {
    try {
      const isOverdue = overdue(items)
      for (const item of items) {
        if (pieces.add(item)) give(pieces.take())
        if (pieces.isOver) break
        if (!isOverdue()) continue
        give(pieces.take())
        if (pieces.mayPause) give(written('pause'))
      }
    } catch (error) {
      // If the source threw an error, insert the items that precede it.
      if (pieces.failure === undefined) finish()
      throw error
    }
    return finish()
  } finally {
    handle.release()
  }
}

/** Runs the function. Meanwhile, its calls outside the transaction are rejected if they write, or would wait for it. */
function within<T>(tx: Transaction<'sync'>, body: (tx: Transaction<'sync'>) => T): T {
  tx.mark('enter')
  try {
    return body(tx)
  } finally {
    tx.mark('leave')
  }
}

function transact<T, R>(
  begin: () => Transaction<'sync'>,
  body: (tx: Transaction<'sync'>) => T,
  commit: (tx: Transaction<'sync'>, value: T) => R,
  waiting: Waiting,
): R {
  refuseWaiting(waiting)
  let tx = begin()
  for (let next; ;) {
    try {
      tx.refuseCommit()
      let value = within(tx, body)
      checkFinishedSync(value)
      checkQueriesRead(value, tx.handle)
      if (iteratorsIn(value).size > 0) value = within(tx, own => readAheadSync(value, own.handle))
      return commit(tx, value)
    } catch (error) {
      try {
        next = tx.nextAttempt(error)
      } catch (later) {
        throw errorAfter(error, later)
      }
      if (next === null) throw error
    } finally {
      tx[Symbol.dispose]()
    }
    tx = next
  }
}

function runSteps<T>(steps: Steps<T>): T {
  let step = steps.next()
  while (!step.done) step = steps.next(step.value)
  return step.value
}

function map<T>(items: Iterable<unknown>, act: (item: unknown) => T): T[] {
  checkSource(items, Symbol.iterator)
  return Array.from(items, item => act(item))
}

export const line: Line<'sync'> = {
  ask: (asked, read) => read(carryOut(asked) as Reader),
  hold: (asked, held) => held(carryOut(asked) as Handle),
  holdAny: (asked, held) => {
    const answer = carryOut(asked)
    return held(answer instanceof Reader ? null : answer)
  },
  found: (asked, read) => new DirectResults(asked, read),
  replayed: (asked, read) => new DirectChanges(asked, read),
  following: (asked, read) => new DirectFeed(asked, read),
  insertMany,
  transact,
  sequence: (_, steps) => runSteps(steps),
  map,
}
