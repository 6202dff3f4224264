// The result of a check, as `bindings/web/src/report.rs` writes it. Numbers from the data are texts.

export type Verdict =
  'proven' | 'needs-key' | 'needs-witnesses' | 'other-key' | 'invalid' | 'unreadable'

export interface Report {
  verdict: Verdict
  /** The reason for a failure, as the command prints it. */
  detail: string | null
  /** Why the user's text is not a list of verifier keys. */
  keyError: string | null
  /** Fingerprints of the user's keys. */
  givenKeys: string[]
  /** Fingerprints of the keys that have signed. */
  signers: string[]
  /** The hash of the HTML around the data of an evidence file. */
  pageHash: string | null
  remarks: Remarks | null
  log: Log | null
  /** Empty unless all proofs are valid. */
  records: CheckedRecord[]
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
}

/** A value with the names of fields and the numbers of items that lead to it. */
export type Row = [path: (string | number)[], kind: Kind, text: string]

export type Kind = 'text' | 'literal' | 'bytes' | 'time'
