// Builds the records of verdicts.

import type { Record } from '../../src/record.js'
import { Timestamp } from '../../src/timestamp.js'

/** The fields of a record, in the order in which `encode_record` in `bindings/web/src/call.rs` writes them. */
export type RecordFields<D> = [
  key: string,
  seq: number,
  revision: number,
  micros: number | bigint,
  schema: number | null,
  transaction: string | null,
  actor: string | null,
  document: D,
]

export function recordOf<D extends object>(collection: string, fields: RecordFields<D>): Record<D> {
  const [key, seq, revision, micros, schema, transaction, actor, document] = fields
  return {
    collection,
    key,
    seq,
    revision,
    timestamp: Timestamp.fromMicros(micros),
    ...(schema !== null && { schema }),
    ...(transaction !== null && { transaction }),
    ...(actor !== null && { actor }),
    document,
  }
}
