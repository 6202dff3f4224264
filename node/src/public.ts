// The common exports of `blockdb` and `blockdb/sync`.

export {
  checkAnswer,
  type CheckAnswerOptions,
  type CheckedAnswer,
  type ErasedRevision,
  type FindVerifiedOptions,
  type ProveFindOptions,
  type QuestionOptions,
  type VerifiedCount,
} from './answers.js'
export type { Change, FieldChange } from './changes.js'
export { Collection } from './collection.js'
export type { Commit, Event, FeedEvent, FeedPlace, FeedRecord } from './events.js'
export { Removal } from './events.js'
export type { ChangesOptions, FeedOptions, WatchOptions } from './feed-options.js'
export type * from './options.js'
export type * from './database.js'
export { Database } from './database.js'
export type * from './info.js'
export type { CheckPeriodOptions, PeriodOptions, PeriodReport } from './periods.js'
export type { BoundNaming, Naming, Waiting } from './line.js'
export {
  check,
  type Checked,
  type CheckOptions,
  type ConnectOptions,
  type OpenOptions,
  type RestoreOptions,
  unpack,
} from './module.js'
export type { FieldChanges, Operation, OperationResults } from './operations.js'
export type { Model } from './models.js'
export type * from './queries.js'
export type * from './records.js'
export { Transaction, TransactionCollection, type TransactionOptions } from './transaction.js'
export type {
  ExportOptions,
  ExportReport,
  ImportOptions,
  ImportPreview,
  ImportReport,
  RejectedLine,
} from './transfer.js'
export {
  AbortError,
  BlockDBError,
  type Code,
  type ItemRange,
  type Reason,
  type Violation,
} from './errors.js'
export { Timestamp } from './timestamp.js'
