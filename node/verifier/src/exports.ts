// The exports of the package in every environment.

export {
  checkAnswer,
  type CheckAnswerOptions,
  type CheckedAnswer,
  type ErasedRevision,
} from './answer.js'
export { check, type CheckOptions } from './check.js'
export { BlockDBError, type Code, type Violation } from '../../src/errors.js'
export type { Assessment, Checked } from '../../src/receipt.js'
export type { Document, Record, Value } from '../../src/record.js'
export { Timestamp } from '../../src/timestamp.js'
