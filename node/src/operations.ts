// The lists of operations of `Database.run`, and their results.

import { keyOf, optionalWholeOf, textOf } from './arguments.js'
import { invalid } from './errors.js'
import { readInfo, type Written } from './info.js'
import { documentOf, revisionOf } from './models.js'
import type { Reader } from './reader.js'
import { type Document, readRecord, type Record } from './records.js'
import { Timestamp } from './timestamp.js'
import { type Argument, Encoded } from './writer.js'

/** An operation in a list that runs as one transaction. */
export type Operation =
  | { op: 'insert'; collection: string; key?: string; document: object }
  | { op: 'put'; collection: string; key: string; document: object; expect?: number }
  | ({ op: 'update'; collection: string; key: string; expect?: number } & FieldChanges)
  | { op: 'get'; collection: string; key: string }

/** Changes of the newest revision of a key. Each name is a path, such as `cents` or `limits.daily`. */
export interface FieldChanges {
  /** Amounts to add exactly: numbers, or decimal texts such as `'-2.40'`. The record must have an amount in each field. */
  add?: { [path: string]: number | bigint | string }
  /** New values. Missing objects on the way to a field are created. */
  set?: Document
}

/** The result of a list of operations. */
export interface OperationResults {
  /** The transaction's id, which is also stored in its records. */
  transaction: string
  /** Commit time; `null` if nothing was written. */
  timestamp: Timestamp | null
  /** One result per operation: the written position, or the record that was read. */
  results: (Written | Record | null)[]
}

/** The fields of each operation, apart from `op`, `collection` and `key`. */
const OWN_FIELDS = new Map([
  ['insert', ['document']],
  ['put', ['document', 'expect']],
  ['update', ['add', 'set', 'expect']],
  ['get', []],
])

/** @internal Checks the operation at the position `index`, and returns its arguments. */
export function operationArguments(operation: Operation, index: number): Argument[] {
  const { op } = operation
  const place = `operation ${index}: `
  const own = OWN_FIELDS.get(op)
  if (own === undefined) {
    throw invalid(
      `${place}op is ${JSON.stringify(op)}, expected "insert", "put", "update" or "get"`,
    )
  }
  for (const [name, value] of Object.entries(operation)) {
    if (value === undefined || ['op', 'collection', 'key', ...own].includes(name)) continue
    throw invalid(`${place}${op} has no field ${JSON.stringify(name)}`)
  }
  const head = [op, textOf(`${place}collection`, operation.collection)]
  const encoded = (document: unknown) => new Encoded(document, false, place)
  if (op === 'insert') {
    const key = operation.key && keyOf(operation.key)
    return [...head, key, encoded(documentOf(undefined, operation.document))]
  }
  const key = keyOf(operation.key)
  if (op === 'get') return [...head, key]
  const expect = optionalWholeOf(`${place}expect`, operation.expect)
  if (op === 'put')
    return [...head, key, encoded(revisionOf(undefined, operation.document)), expect]
  // The writer leaves out `undefined` fields, so a transfer could change only one of its balances.
  for (const [path, amount] of Object.entries(operation.add ?? {})) {
    if (amount === undefined) throw invalid(`${place}the amount to add to "${path}" is undefined`)
  }
  return [...head, key, encoded(operation.add ?? {}), encoded(operation.set ?? {}), expect]
}

/** @internal */
export function readResults(answer: Reader): OperationResults {
  const transaction = answer.value() as string
  const timestamp = answer.value() as string | null
  const results: (Written | Record | null)[] = []
  while (answer.left > 0) {
    const isWritten = answer.value() as boolean
    results.push(isWritten ? readInfo<Written>(answer) : readRecord<Document>(answer))
  }
  return {
    transaction,
    timestamp: timestamp === null ? null : Timestamp.fromText(timestamp),
    results,
  }
}
