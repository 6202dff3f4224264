// The result of a check, as `bindings/web/src/report.rs` writes it. Numbers from the data are texts.

export type Verdict =
  | 'proven'
  | 'warned'
  | 'open'
  | 'needs-key'
  | 'other-key'
  | 'other-query'
  | 'unclear'
  | 'other-history'
  | 'invalid'
  | 'unreadable'

/** What the reader requires of a file. */
export type Asked = Partial<Record<'collection' | 'since' | 'until' | 'time' | 'filter', string>>

/** All that the verdict says about one topic. */
export interface Line {
  topic: string
  rank: 'failed' | 'missing' | 'warning' | 'note' | 'proven'
  text: string
}

export interface Report {
  verdict: Verdict
  /** The reason for a failure, or the first warning, as the command prints it. */
  detail: string | null
  /** In the order of display. Empty without the user's key, and if the file is invalid. */
  lines: Line[]
  /** What holds for every such file. */
  footnote: string
  /** Why the user's text is not a list of verifier keys. */
  keyError: string | null
  /** Fingerprints of the user's keys. */
  givenKeys: string[]
  /** Fingerprints of the keys that have signed. */
  signers: string[]
  remarks: Remarks | null
  log: Log | null
  /** Empty unless all proofs are valid. */
  records: CheckedRecord[]
  /** The claim of a valid answer. `records` are then exactly its records. */
  complete: Complete | null
}

/** The question of an answer, and up to where it is complete. */
export interface Complete {
  /** Whether the records are a range of the log. `erased` then counts only those of this period. */
  isPeriod: boolean
  /** As JSON. */
  filter: string
  form: 'records' | 'history' | 'totals'
  /** The time of the last leaf that the statement covers. */
  time: string
  /** If set, the answer ignores the leaves after this position, and `time` does not apply. */
  earlierPosition: string | null
  /** The count of totals. */
  count: string | null
  sum: [field: string, amount: string] | null
  /** The number of erased records of the whole collection. */
  erased: string
  /** The first revisions of the result whose documents were erased, and the number of the others. */
  erasedRevisions: [key: string, revision: string, reason: string][]
  erasedUnlisted: number
  /** The user's witnesses that have signed the answer's checkpoint. */
  witnesses: string[]
}

/** The unsigned description in an evidence file. */
export interface Remarks {
  made_at: string
  filter: string
  sort: string[]
  limit: string | null
  as_of: string | null
  all_revisions: boolean
}

export interface Log {
  origin: string
  collection: string
  size: string
  root: string
  replaces: string | null
}

export interface CheckedRecord {
  key: string
  seq: string
  revision: string
  time: string
  actor: string | null
  transaction: string | null
  witnesses: [name: string, time: string | null][]
  hasStamp: boolean
  /** Rows, JSON for a large document, or null if the receipt has no document. */
  content: Row[] | string | null
  /** Only in the period of a followed table. */
  change?: Change
}

export interface Change {
  committed: string
  author: string | null
  /** The values are JSON. The list is null if the previous revision is erased. */
  columns:
    | [
        name: string,
        before: string | null,
        after: string | null,
        by: 'transaction' | 'migration' | 'unknown',
      ][]
    | null
  /** The columns that cannot be compared, because one of the two revisions lacks the value. */
  unknown: string[]
}

/** A value with the names of fields and the numbers of items that lead to it. */
export type Row = [path: (string | number)[], kind: Kind, text: string]

export type Kind = 'text' | 'literal' | 'bytes' | 'time'
