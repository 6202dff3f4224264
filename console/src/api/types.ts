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
}

export interface Page {
  records: StoredRecord[]
  next_cursor: string | null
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
  }
}

/** One fault of a filter. */
export interface Violation {
  path: string
  rule: string
  found: string
}
