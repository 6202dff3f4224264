// The results of operations on records, and the mark by which a write recognises a record.

import type { Reason } from './errors.js'
import type { Origin } from './merge.js'
import type { Reader } from './reader.js'
import type { Record } from './record.js'
import { Timestamp } from './timestamp.js'

export type { Document, Record, Value } from './record.js'

/** What a write takes: a document, the input `I` of its model, or a record, whose whole document is stored. */
export type Writable<D extends object, I = D> = D | I | Record<D> | Record<I & object>

/** An item of `insertMany`. */
export type Item<D extends object, I = D> =
  Writable<D, I> | readonly [key: string | undefined, document: Writable<D, I>]

/** The result of a bulk insert. */
export interface BulkResult {
  inserted: number
  rejected: number
  /** The first 100 rejected items. */
  errors: { index: number; code: string; reason: Reason | null; detail: string }[]
  /** The number of rejected items for each error code. `identical` counts keys that exist with the same document. */
  causes: { cause: string; count: number }[]
  firstSeq: number | null
  lastSeq: number | null
}

/** @internal What `record.document` lacks: what a model has hidden or converted, or the fields that a query has not read. */
export type Missing = ({ model: object } & Origin) | 'unread'

/** Its constructor returns the given object, so that a subclass adds its private fields to that object. */
class Existing {
  constructor(object: object) {
    return object
  }
}

/**
 * @internal Marks an object as a record. The mark is a private field, which comparisons, copies and JSON do not see. So a
 * record stays plain data, and no document is mistaken for one. A `WeakMap` would make reads much slower.
 */
export class RecordMark extends Existing {
  #missing: Missing | undefined

  static isOn(value: unknown): value is Record {
    return typeof value === 'object' && value !== null && #missing in value
  }

  static missingIn(record: Record<object>): Missing | undefined {
    return (record as unknown as RecordMark).#missing
  }

  static setMissing(record: Record<object>, missing: Missing): void {
    const marked = record as unknown as RecordMark
    marked.#missing = missing
  }
}

/** Reads a record, or `null`. */
export function readRecord<D extends object>(answer: Reader): Record<D> | null {
  if (answer.skipNull()) return null
  const record = {
    collection: answer.name(),
    key: answer.value() as string,
    seq: answer.value() as number,
    revision: answer.value() as number,
    timestamp: Timestamp.fromMicros(answer.value() as number),
  } as Record<D>
  const schema = answer.value()
  const transaction = answer.value()
  const actor = answer.value()
  if (schema !== null) record.schema = schema as number
  if (transaction !== null) record.transaction = transaction as string
  if (actor !== null) record.actor = actor as string
  record.document = answer.document() as D
  new RecordMark(record)
  return record
}
