// The parts of the server's answers that several views read. server/openapi.json describes them.

import type { JsonObject } from './json'

export interface StoredRecord {
  collection: string
  key: string
  seq: number
  revision: number
  timestamp: string
  transaction?: string
  actor?: string
  document: JsonObject
  /** The time of the question in the collection's zone. The console adds it. */
  eventTime?: string | null
}

export interface Page {
  records: StoredRecord[]
  next_cursor: string | null
  left_out?: LeftOut[]
}

/** Values that a query could not compare, or a misspelt field. */
export interface LeftOut {
  field: string
  message: string
}

/** A field in the newest records of a collection. */
export interface KnownField {
  path: string
  count: number
  types: Partial<Record<'text' | 'decimal' | 'time' | 'number' | 'boolean' | 'array', number>>
}

export interface KnownFields {
  records: number
  complete: boolean
  fields: KnownField[]
}

/** How the records of a collection are shown. */
export interface Presentation {
  time_field: string | null
  time_zone: string
  /** The fields that can be the time of a question. */
  times: string[]
  order: string[]
  decimals: Record<string, number>
}

export interface Collection {
  name: string
  description: string | null
  created_at: string
  last_changed_at: string | null
  keys: number
  records: number
  /** The number of leaves in its log. */
  size: number
  blocks: number
  holds: number
  settings: {
    revisions: boolean
    retain_min_days: number
    retain_max_days: number
    ended_field?: string | null
    time_field?: string | null
  }
}

/** One fault of a filter. */
export interface Violation {
  path: string
  rule: string
  found: string
}
