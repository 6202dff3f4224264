// The same module for `import`. It re-exports the CommonJS module, so that there is only one instance of each class.
export type * from './sync.js'
export {
  AbortError,
  BlockDBError,
  check,
  checkAnswer,
  checkPeriod,
  Changes,
  Collection,
  Database,
  Feed,
  open,
  repair,
  restore,
  Removal,
  Results,
  Timestamp,
  Transaction,
  TransactionCollection,
  unpack,
  verifyBackup,
} from './sync.js'
