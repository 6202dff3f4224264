// The errors of the package. The codes and reasons are defined in the engine (`libs/verifier/src/error.rs`).

import type { Timestamp } from './timestamp.js'

/** The result of a commit. The package for browsers has this file too, but not the types of reports. */
interface CommitInfo {
  transaction: string
  timestamp: Timestamp | null
  records: { collection: string; key: string; seq: number; revision: number }[]
}

/** The code of an error. It is the same in every interface of BlockDB. */
export type Code =
  | 'invalid_argument'
  | 'unauthenticated'
  | 'permission_denied'
  | 'read_only'
  | 'not_found'
  | 'collection_not_found'
  | 'duplicate_key'
  | 'collection_exists'
  | 'retained'
  | 'conflict'
  | 'deadlock'
  | 'lock_timeout'
  | 'transaction_expired'
  | 'erased'
  | 'precondition_failed'
  | 'too_large'
  | 'schema_violation'
  | 'rate_limited'
  | 'integrity_violation'
  | 'corrupt'
  | 'storage_failed'
  | 'internal'
  | 'unsupported'
  | 'not_leader'
  | 'unavailable'
  | 'timeout'
  | 'storage_full'
  | 'locked'
  | 'closed'
  | 'unverified'

/** The cause of an error, where its code has several. Later releases can add reasons. */
export type Reason =
  | 'request_id_reused'
  | 'body_incomplete'
  | 'ticket_needed'
  | 'key_exists'
  | 'identical_document'
  | 'key_erased'
  | 'unique_value'
  | 'declaration_differs'
  | 'transaction_lost'
  | 'time_ahead'
  | 'source_problems'
  | 'other_history'
  | 'other_question'
  | 'unknown_signer'
  | 'invalid_checkpoint'
  | 'invalid_signature'
  | 'stub_damaged'
  | 'other_group'
  | 'archive_unavailable'
  | 'maps_building'
  | 'tenant_full'
  | 'folder_shared'
  | 'folder_not_shared'
  | 'not_compared'
  | 'already_committed'

/** A violated rule of a schema, a filter or a document. */
export interface Violation {
  /** Dotted path of the field; empty for the document itself. */
  path: string
  /** The name of the rule, as in the schema. */
  rule: string
  /** The value that was found. If a write violates the rule `unique`, this is the name of the index. */
  found: string
}

/** The positions of items in their source, from `start` up to, but not including, `end`. */
export interface ItemRange {
  start: number
  end: number
}

/**
 * Any error of BlockDB.
 *
 * ```js
 * try {
 *   await events.insert({ user: 'u1' }, { key: 'e-1' })
 * } catch (error) {
 *   if (error.code !== 'duplicate_key') throw error
 * }
 * ```
 */
export class BlockDBError extends Error {
  override name = 'BlockDBError'
  /** The stable error code. */
  readonly code: Code
  /** The stable reason. Most errors have none. */
  readonly reason: Reason | null
  /** The message without the code. */
  readonly detail: string
  /**
   * Whether the same call, or the whole transaction, can succeed if it is repeated, and stores nothing twice. After an
   * unknown outcome, this needs a `requestId`.
   */
  readonly retryable: boolean
  /** Whether a write or a commit may be stored: it was sent, and got no definite answer. */
  readonly outcomeUnknown: boolean
  /** The number of records that `insertMany` is known to have stored. `null` for other calls. */
  readonly inserted: number | null
  /**
   * The items of an interrupted `insertMany` that may be stored. The earlier ones are stored or were skipped, and the
   * later ones are not stored. The range can be empty.
   */
  readonly unknownItems: ItemRange | null
  /** Set by a feed of `watch`. Pass it as `after` to continue after the last event that the feed has returned. */
  cursor: string | null = null
  /** The violated rules, if the error concerns a schema, a filter, a document or a unique index. */
  readonly errors: Violation[]
  /**
   * The first commit, if `transaction`, `begin` or `commit` fails with the reason `already_committed`. It is `null` if
   * its records were erased since, or if it could not be read. The message then says so.
   */
  readonly commit: CommitInfo | null
  /** @internal The item that has ended a bulk insert, and the remark about it in `detail`. */
  declare readonly stop?: { item: number | null; remark: string }

  constructor(code: Code, detail: string, more: Partial<BlockDBError> = {}) {
    super(more.message ?? `${code}: ${detail}`)
    this.code = code
    this.reason = more.reason ?? null
    this.detail = detail
    this.retryable = more.retryable ?? false
    this.outcomeUnknown = more.outcomeUnknown ?? false
    this.inserted = more.inserted ?? null
    this.unknownItems = more.unknownItems ?? null
    this.errors = more.errors ?? []
    this.commit = more.commit ?? null
    if (more.stop) Object.defineProperty(this, 'stop', { value: more.stop })
  }
}

/** Creates the error for an invalid argument. */
export function invalid(detail: string): BlockDBError {
  return new BlockDBError('invalid_argument', detail)
}

/** Thrown by a call whose `signal` was aborted. Its `name`, `code` and `cause` are those of the errors of Node's own functions. */
export class AbortError extends Error {
  override name = 'AbortError'
  readonly code = 'ABORT_ERR'
  /** Whether a write or a commit may be stored, because it was sent before the abort. */
  readonly outcomeUnknown: boolean
  /** Whether the call is a write with a `requestId`. Repeat it with a new signal. */
  readonly retryable: boolean
  /** As in `BlockDBError`. */
  readonly inserted: number | null
  /** As in `BlockDBError`. */
  readonly unknownItems: ItemRange | null
  /** As in `BlockDBError`. */
  cursor: string | null = null

  constructor(signal: AbortSignal, more: Partial<AbortError> = {}) {
    super('The operation was aborted', { cause: signal.reason })
    this.retryable = more.retryable ?? false
    this.outcomeUnknown = more.outcomeUnknown ?? false
    this.inserted = more.inserted ?? null
    this.unknownItems = more.unknownItems ?? null
  }
}

/** Whether an error reports that an earlier call with the same `requestId` has committed. */
export function isAlreadyCommitted(error: unknown): boolean {
  return error instanceof BlockDBError && error.reason === 'already_committed'
}

/** Chooses the error of a transaction whose next attempt could not begin. The `later` error must not hide an unknown outcome. */
export function errorAfter(first: unknown, later: unknown): unknown {
  const isUnknown = first instanceof BlockDBError && first.outcomeUnknown
  return isUnknown && !isAlreadyCommitted(later) ? first : later
}
