// The differences that `diff` and `diffRevisions` return.

import { printable } from './json.js'
import type { Reader } from './reader.js'
import type { Document, Value } from './records.js'
import { Timestamp } from './timestamp.js'

/** The difference of one key. Position, time, actor and transaction are those of its last revision, or of the erasure. */
export interface Change {
  collection: string
  /** `null` for erased records with personal keys. */
  key: string | null
  change: 'added' | 'changed' | 'ended' | 'erased'
  /** The earlier revision; `null` for a new key and for an erasure. */
  fromRevision: number | null
  /** The later revision; `null` for an erasure. */
  revision: number | null
  seq: number
  timestamp: Timestamp
  actor: string | null
  transaction: string | null
  /** The fields that differ, sorted by name. */
  fields: FieldChange[]
  /** The columns of a followed table that cannot be compared, because a revision lacks the value. */
  unknownFields?: string[]
  /** The revisions that the erasure names, or that are missing in the comparison. */
  erasedRevisions: number[]
}

/** A field with two different values. Objects are compared field by field, and arrays as a whole. */
export interface FieldChange {
  /** The path, as a filter takes it. */
  field: string
  /** The earlier value. It is missing if the field was added. */
  before?: Value
  /** The later value. It is missing if the field was removed. */
  after?: Value
  /** The last revision that changed this field. `timestamp` and `actor` belong to it. */
  revision: number
  timestamp: Timestamp
  actor: string | null
  /** Set if a migration of a followed table has changed it. It then has no actor. */
  migrated?: true
}

/** @internal */
export function readChange(answer: Reader): Change {
  const timed = (given: Document) => ({
    ...given,
    timestamp: Timestamp.fromText(given['timestamp']),
  })
  const given = answer.value() as Document
  const { from_revision, erased_revisions = [], unknown_fields, fields, ...rest } = given
  const renamed = {
    fromRevision: from_revision,
    erasedRevisions: erased_revisions,
    ...(unknown_fields && { unknownFields: unknown_fields }),
  }
  return printable({ ...timed(rest), ...renamed, fields: fields.map(timed) }) as Change
}
