// The same module for `import`. It re-exports the CommonJS module, so that there is only one instance of each class.
export type * from './sync.js'
export {
  AbortError,
  BlockDBError,
  check,
  checkAnswer,
  checkPeriod,
  Collection,
  Database,
  Feed,
  open,
  repair,
  restore,
  Results,
  Timestamp,
  Transaction,
  TransactionCollection,
  unpack,
  verifyBackup,
} from './sync.js'
