// The parts that the feeds of `blockdb` and `blockdb/sync` share: their pages, their cursors and their errors.

import { AbortError, BlockDBError } from './errors.js'
import { type Batch, readPage, type Request, returned, written } from './line.js'
import type { Handle } from './native.js'
import type { Reader } from './reader.js'

/** All feeds that the package has returned. */
export const feeds = new WeakSet<object>()

/** The events of one wait. Without events, the time is over, unless the wait has ended with a warning. */
export interface FeedPage<T> extends Batch<T> {
  hasWarned: boolean
  /** The cursor of a page without events. It is past the records that a filter has left out. */
  progress: string | null
}

/** Decodes a page of a feed, and emits its warning. */
export function readFeedPage<T>(answer: Reader, read: (answer: Reader) => T): FeedPage<T> {
  const warning = answer.value() as string | null
  if (warning !== null) {
    const { message, code } = JSON.parse(warning) as { message: string; code: string }
    process.emitWarning(message, { type: 'FeedWarning', code })
  }
  const cursor = answer.value() as string | null
  const page = readPage(answer, read)
  const isEmpty = page.items.length === 0 && page.failure === undefined
  return { ...page, hasWarned: warning !== null, progress: isEmpty ? cursor : null }
}

/** Returns the cursor that the caller has passed to `watch`, if there is one. */
export function givenCursorOf({ options }: Request): string | null {
  const given: unknown = options?.['after']
  return typeof given === 'string' && given !== 'now' ? given : null
}

/** Returns the cursor after which a feed has begun, if the server reports it. The call does not block. */
export function startCursorOf(feed: Handle): string | null {
  const { bytes, length } = written('start_cursor')
  return (returned(feed.call(bytes, length), bytes) as Reader).value() as string | null
}

/** Creates the error for a wait without events. */
export function noEventWithin(timeoutMs: number | undefined): BlockDBError {
  return new BlockDBError('timeout', `no event arrived within ${timeoutMs} ms`, { retryable: true })
}

/** Adds the cursor of a feed to its error. */
export function withCursor(error: unknown, cursor: string | null): unknown {
  if (error instanceof BlockDBError || error instanceof AbortError) error.cursor = cursor
  return error
}

/** Whether a wait with a timeout has failed because the server is away. The feed can be read again. */
export function isOutage(error: unknown): boolean {
  return error instanceof BlockDBError && error.code === 'unavailable' && error.reason === null
}
