// The same module for `import`. It re-exports the CommonJS module, so that there is only one instance of each class.
export type * from './index.js'
export {
  AbortError,
  BlockDBError,
  check,
  checkAnswer,
  checkPeriod,
  Changes,
  Collection,
  connect,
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
} from './index.js'
