// The interface between the API and the native part. Databases, collections and transactions are implemented once,
// based on a `Line`. The one in `calls.ts` returns promises, the one in `direct.ts` returns results directly.

import type { Changes, Results } from './calls.js'
import type { DirectChanges, DirectFeed, DirectResults } from './direct.js'
import { BlockDBError } from './errors.js'
import type { Feed } from './feed.js'
import { infoOf } from './info.js'
import type { Limit } from './limits.js'
import type { Model } from './models.js'
import type { Handle } from './native.js'
import { Reader } from './reader.js'
import type { BulkResult } from './records.js'
import type { Transaction } from './transaction.js'
import { type Argument, Encoded, Writer, type Written } from './writer.js'

/** Whether calls return promises (`blockdb`) or results (`blockdb/sync`). */
export type Mode = 'async' | 'sync'

/** The return type of a call. */
export type Answer<M extends Mode, T> = M extends 'sync' ? T : Promise<T>

/** Records or events that are read on demand. */
export type Found<M extends Mode, T> = M extends 'sync' ? DirectResults<T> : Results<T>

/** Past events. */
export type Replayed<M extends Mode, T> = M extends 'sync' ? DirectChanges<T> : Changes<T>

/** Future events. */
export type Following<M extends Mode, T> = M extends 'sync' ? DirectFeed<T> : Feed<T>

/** Sources of documents for a bulk insert. */
export type Source<M extends Mode, T> = M extends 'sync'
  ? Iterable<T>
  : Iterable<T> | AsyncIterable<T>

/** The return type of a function passed by the caller. */
export type Given<M extends Mode, T> = M extends 'sync' ? T : T | Promise<T>

/** Options to limit or abort a call. */
export interface Waiting {
  /** Aborting this signal ends the call with an `AbortError`. A write happens completely or not at all. */
  signal?: AbortSignal
  /** Timeout in milliseconds. The call then fails with `timeout`, but a write may have happened. */
  timeoutMs?: number
}

/** The option that makes a write safe to repeat; see `docs/guides/retries.md`. */
export interface Naming {
  /**
   * The caller's name for this write, of 1 to 255 bytes. A repeat under the same name stores nothing again, also from
   * another process. A name lasts as long as the database.
   */
  requestId?: string | undefined
}

/** The options that make a function safe to repeat. */
export interface BoundNaming extends Naming {
  /**
   * What the function is asked to do, such as the data of a job. If the `requestId` is used again with another request, the
   * call fails with the reason `request_id_reused`. Without this option, any function counts as a repeat.
   */
  request?: object | undefined
}

/** The kind of a call that stores something by itself. Only a named one is safe to repeat after an unknown outcome. */
export type Write = 'named' | 'unnamed'

/** Returns the kind of a write with these options. */
export function writeOf(options: Naming | Options | undefined): Write {
  return typeof options?.requestId === 'string' ? 'named' : 'unnamed'
}

/** Returns the arguments for the name of a function. */
export function boundName({ requestId, request }: BoundNaming): Argument[] {
  const isBound = request !== undefined && request !== null
  return [requestId, isBound ? new Encoded(request, false, 'request: ') : undefined]
}

/** The caller's options, including `signal` and `timeoutMs`. */
export type Options = Waiting & { [name: string]: any }

/** An operation with its target and arguments. */
export interface Request {
  handle: Handle
  operation: string
  collection?: string | null
  /** Creates the arguments. An exception thrown here becomes the error of the call. */
  with?: () => Argument[]
  options?: Options | undefined
  /** Set if the operation stores something. A write in a transaction does not, but its commit does. */
  write?: Write | undefined
  /** The limit of the larger call that this request is a part of. */
  limit?: Limit | undefined
  /** How long to wait for a server that does not end the operation at the timeout of its transaction. */
  patienceMs?: number | undefined
  /** Whether `handle` is a transaction. */
  isInTransaction?: boolean
  /** Is called after each page of a result that is read on demand. */
  afterPage?: (() => void) | undefined
}

/** Runs operations, either asynchronously or synchronously. */
export interface Line<M extends Mode> {
  /** Runs the operation and decodes its result. */
  ask<T>(request: Request, read: (answer: Reader) => T): Answer<M, T>
  /** Runs the operation and wraps the native object that it returns. */
  hold<T>(request: Request, held: (handle: Handle) => T): Answer<M, T>
  /** Like `hold`, but the operation may return no object; `held` then gets `null`. */
  holdAny<T>(request: Request, held: (handle: Handle | null) => T): Answer<M, T>
  /** Returns results that are read on demand. `request(limit)` is called when reading starts. */
  found<T>(request: (limit?: number) => Request, read: (answer: Reader) => T): Found<M, T>
  /** Like `found`, for the items of a feed. */
  replayed<T>(request: (limit?: number) => Request, read: (answer: Reader) => T): Replayed<M, T>
  /** Returns a feed of future events. */
  following<T>(request: Request, read: (answer: Reader) => T): Following<M, T>
  /** Passes documents to the bulk insert started by the request. */
  insertMany(
    request: Request,
    items: Source<M, unknown>,
    model?: Model<object, unknown>,
  ): Answer<M, BulkResult>
  /**
   * Runs `body` and then `commit` in a transaction. Both run again if the transaction was aborted. `waiting` limits all
   * attempts together.
   */
  transact<T, R>(
    begin: (limit?: Limit) => Answer<M, Transaction<M>>,
    body: (tx: Transaction<M>) => Given<M, T>,
    commit: (tx: Transaction<M>, value: T) => Answer<M, R>,
    waiting: Waiting & Naming,
  ): Answer<M, R>
  /** Runs steps, which count as one running call of `handle`. Those with the same `turn` run one after the other. */
  sequence<T>(handle: Handle, steps: Steps<T>, turn?: string): Answer<M, T>
  /** Calls `act` for one item after the other. Returns the results. */
  map<T>(items: Source<M, unknown>, act: (item: unknown) => Answer<M, T>): Answer<M, T[]>
}

/** Several calls, written once for both modes. `yield` takes the answer of a call and returns its result, like `await`. */
export type Steps<T> = Generator<unknown, T, any>

/** Inserts a record unless `get` finds one, also if another caller inserts it at the same time. */
export function* getOrInsertSteps<T>(get: () => unknown, insert: () => unknown): Steps<T> {
  const found = yield get()
  if (found !== null) return found
  try {
    return yield insert()
  } catch (error) {
    // Another caller was faster. Without a record, the error is about a unique index.
    const other = (error as BlockDBError).code === 'duplicate_key' ? yield get() : null
    if (other === null) throw error
    return other
  }
}

/** Number of items per page. The first page is small, because many callers read only the first items. */
export const FIRST_PAGE = 100
export const PAGE = 1000

let writer = new Writer()
/** Writers for the requests that are made while the buffer of another one is in use. */
const spare: Writer[] = []

/** Encodes a request. The result is valid until the next request is encoded. */
export function written(
  operation: string,
  collection: string | null = null,
  args: Argument[] = [],
): Written {
  const own = writer.begin().put(operation).put(collection)
  // A getter in a document can make calls of its own.
  apart(() => args.forEach(argument => own.put(argument)))
  return own.written
}

/** Runs code of the user while the buffer is in use. Its requests must not overwrite it. */
export function apart<T>(run: () => T): T {
  const held = writer
  writer = spare.pop() ?? new Writer()
  try {
    return run()
  } finally {
    spare.push(writer)
    writer = held
  }
}

/** Checks the status byte of a response and returns a reader for its content. Throws if the response is an error. */
export function contentOf(answer: Buffer, length = answer.length): Reader {
  if (answer[0] === 0) return new Reader(answer, 1, length)
  if (answer[0] === 2) {
    // The texts of the records are stored after the items. The last four bytes contain their offset.
    return new Reader(answer, 1, answer.readUInt32BE(length - 4))
  }
  if (answer[0] === 3) {
    // The warnings of a read precede the response.
    const end = 5 + answer.readUInt32BE(1)
    const entries = JSON.parse(answer.toString('utf8', 5, end)) as { message: string }[]
    for (const entry of entries)
      process.emitWarning(Object.assign(new Error(), entry, { name: 'QueryWarning' }))
    return contentOf(answer.subarray(end, length))
  }
  throw failureOf(answer, length)
}

/** Returns the error of a response, if it is one. */
export function failureOf(answer: Buffer, length = answer.length): BlockDBError | undefined {
  if (answer[0] !== 1) return undefined
  const told = JSON.parse(answer.toString('utf8', 1, length)) as BlockDBError
  return new BlockDBError(told.code, told.detail, { ...told, commit: infoOf(told.commit) })
}

/** Returns the response of `call` or `attempt`. A short one is in the request's `bytes`, so decode it before the next request. */
export function returned(answer: number | Buffer | Handle, bytes: Buffer): Reader | Handle {
  if (typeof answer === 'number') return contentOf(bytes, answer)
  return Buffer.isBuffer(answer) ? contentOf(answer) : answer
}

/** The items of one response. */
export interface Batch<T> {
  items: T[]
  /** Whether further items may follow. */
  more: boolean
  /** The error of a model for the item after `items`. The result ends with it, after the caller has got `items`. */
  failure?: { error: unknown }
}

/** Reads items up to the last byte, which says whether there may be more. */
export function readPage<T>(answer: Reader, read: (answer: Reader) => T): Batch<T> {
  const items: T[] = []
  try {
    while (answer.left > 1) items.push(read(answer))
  } catch (error) {
    return { items, more: false, failure: { error } }
  }
  return { items, more: answer.value() as boolean }
}

/** Yields the items of a batch as one page, unless there are none. Then throws its error. */
export function* pagesOf<T>({ items, failure }: Batch<T>): Generator<T[], void, undefined> {
  if (items.length > 0) yield items
  if (failure !== undefined) throw failure.error
}

/** Returns the first item of a batch, or `null`. */
export function firstOf<T>({ items, failure }: Batch<T>): T | null {
  if (items.length === 0 && failure !== undefined) throw failure.error
  return items[0] ?? null
}
