// Reports about databases, collections, blocks and long operations. The native part returns them as JSON with the
// field names of the engine. This module converts names to camelCase and times to timestamps.

import type { Reader } from './reader.js'
import { Timestamp } from './timestamp.js'

/** Identity, settings and size of a collection. */
export interface CollectionInfo {
  name: string
  /** A UUID. */
  id: string
  description: string | null
  createdAt: Timestamp
  /** When a record or a change of settings was last written; `null` if nothing was written yet. */
  lastChangedAt: Timestamp | null
  /** Number of keys. */
  keys: number
  /** Number of records, counting all revisions. */
  records: number
  /** Number of leaves of its Merkle log. */
  size: number
  /** Number of sealed blocks. */
  blocks: number
  /** Hash of the newest block header in hexadecimal. */
  head: string | null
  /** Number of legal holds. */
  holds: number
  settings: Required<Omit<Settings, 'personalKeys' | 'endedField'>> & Pick<Settings, 'endedField'>
  schema: { version: number; setAt: Timestamp; source: object } | null
  indexes: IndexInfo[]
}

/** The settings of a collection. `null` restores a default. */
export interface Settings {
  /** Number of records after which a block is sealed (default 1,024). */
  blockRecords?: number | null
  /** Time after which pending records are sealed, in milliseconds (default 1,000; 0 disables the timer). */
  sealIntervalMs?: number | null
  /** Whether keys can have more than one revision (default false). This can be turned on, but not off. */
  revisions?: boolean
  /** The document field that contains the key. */
  keyField?: string | null
  compression?: 'lz4' | 'none' | null
  /** Size of new records in memory at which they are flushed to a table. */
  flushBytes?: number | null
  /** Time after which new records are flushed, in milliseconds. */
  flushIntervalMs?: number | null
  /** A description for users. */
  description?: string | null
  /** Days for which nobody can erase a record (default 0). The number can only be raised. */
  retainMinDays?: number
  /** Days after which records are erased by themselves (default 0, which means never). */
  retainMaxDays?: number | null
  /** Whether `erase` removes keys too (default false). Only for new collections. */
  personalKeys?: boolean
  /** The field that marks ended records. `scan`, `find` and `count` leave them out. */
  endedField?: string | null
}

/** A secondary index. */
export interface IndexInfo {
  name: string
  /** Dotted paths. A leading `-` means descending order. */
  fields: string[]
  unique: boolean
  sparse: boolean
  state: 'building' | 'ready' | 'failed'
  /** Build progress, from 0 to 1: the share of existing records that are indexed. */
  built: number
  entries: number
  bytes: number
  /** Number of queries that used the index since the database was opened. */
  uses: number
  createdAt: Timestamp
}

/** A sealed block. Hashes are in hexadecimal. */
export interface BlockInfo {
  id: number
  previousHash: string
  firstSeq: number
  count: number
  merkleRoot: string
  timestamp: Timestamp
  hash: string
}

/** The plan of a query, and the amount of data it read. */
export interface Explain {
  access: 'nothing' | 'ledger' | 'keys' | 'key range' | 'index'
  index: string | null
  entriesRead: number
  recordsRead: number
  recordsFound: number
  plan: object
}

/** The result of a verification. */
export interface VerifyReport {
  collections: { name: string; [figure: string]: unknown }[]
  /** The faults with their locations. Empty if there are none. */
  faults: {
    file: string
    offset: number | null
    collection: string | null
    block: number | null
    seq: number | null
    what: string
  }[]
  /** Descriptions of the parts that were not checked. */
  notChecked: string[]
  /** The position at which the run was interrupted. */
  interrupted: { collection: string; fromBlock: number } | null
  /** The erasure of the record in the receipt `expect`; `null` if the record was not erased. */
  erasedBy: { seq: number; time: Timestamp; reason: string } | null
  seconds: number
  recordsPerSecond: number
}

/** The recovery report of opening a database. */
export interface Recovery {
  created: boolean
  /** Whether the database was closed properly. */
  clean: boolean
  entriesReplayed: number
  /** Number of records restored from the log because they were not in a block yet. */
  recordsReplayed: number
  /** Length of an unfinished write that was removed from the end of the log, followed by its position. */
  logBytesCut: number
  logFile: string | null
  logOffset: number | null
  /** Whether this write had its full length but a wrong checksum. */
  damagedWrite: boolean
  /** System clock minus the last commit time; negative if the clock is behind. */
  clockAheadMs: number
  /** Messages about problems that need attention. Each is also emitted as a warning of the process. */
  warnings: string[]
}

/** The final state of a dropped collection. */
export interface Dropped {
  droppedAt: Timestamp
  size: number
  root: string
  /**
   * Whether no file of the database contains the documents any more. In a cluster, the nodes remove them from their
   * logs in the background.
   */
  erased: boolean
}

/** A checkpoint with the signatures of witnesses. */
export interface Cosigned {
  /** The checkpoint as a C2SP signed note. */
  note: string
  /** The names of the witnesses that have signed it. */
  witnesses: string[]
  /** The other witnesses, and why they have not. */
  failures: { witness: string; code: string; detail: string }[]
}

/** The log contains everything that a checkpoint from another place has signed. */
export interface AgainstReport {
  /** The origin of the log. */
  origin: string
  /** Number of leaves of the checkpoint. */
  size: number
  /** Number of signed leaves of the log. */
  logSize: number
}

/** The logs contain all published checkpoints that were compared. */
export interface PublishedReport {
  /** Number of published checkpoints that the logs contain. */
  checkpoints: number
  /** Number of logs with published checkpoints. */
  logs: number
  /** Sentences that describe what was not compared. */
  notChecked: string[]
}

/** The result of an erasure. */
export interface EraseResult {
  /** Number of records that the call has erased. Those that were erased before are not counted. */
  records: number
  /** The position of the leaf that names them; `null` if there was nothing to erase. */
  seq: number | null
  /** Whether no file of this node contains the documents any more. Otherwise they are removed in the background. */
  isRemoved: boolean
}

/** The report of erasing all records about a person. It does not name the person. */
export interface SubjectReport {
  reason: string
  madeAt: Timestamp
  /** The collections whose schema marks the subject. */
  collections: {
    collection: string
    /** The erasures in its log. `seq` is the position of a leaf, which can be proved. */
    erasures: { seq: number; time: Timestamp; records: number }[]
    /** Number of records that a retention rule or a legal hold still protects. */
    retained: number
    /** As in `EraseResult`. */
    isRemoved: boolean
  }[]
  /**
   * The other collections, because no field of their schema is marked with `x-subject`. Dropped collections whose
   * documents are still in the files follow as `NAME (dropped)`.
   */
  notSearched: string[]
}

/** A legal hold. It protects the records with these keys, and those that match the filter. */
export interface HoldInfo {
  name: string
  setAt: Timestamp
  keys: string[]
  filter: object | null
  /** Whether keys and filter are left out, because the caller may not read the records. */
  isHidden: boolean
}

/** Number of records that expire soon. */
export interface DueRecords {
  /** Number of records that will be erased. */
  records: number
  /** Number of others of the same age that a legal hold protects. */
  held: number
  /** When the first of them expires or has expired. */
  firstAt: Timestamp | null
}

/** The content of a backup, and the number of bytes copied. */
export interface BackupReport {
  collections: number
  records: number
  blocks: number
  bytes: number
}

/** Whether the files of a database are encrypted. Each node of a cluster has its own files. */
export interface EncryptionStatus {
  /** Whether new files are encrypted. */
  isEncrypted: boolean
  /** The id of the master key. */
  masterKey: string | null
  /** Number of files that are not encrypted yet, and their length. */
  filesLeft: number
  bytesLeft: number
}

/** The result of a restore. */
export interface RestoreReport {
  collections: { name: string; records: number; blocks: number; leaves: number; root: string }[]
}

/** The result of a repair. */
export interface RepairReport {
  collections: { name: string; records: number; indexes: number; lost: Lost[] }[]
}

/** Damaged leaves that a repair could not recover. `keys` lists their records, as far as they are known. */
export interface Lost {
  firstSeq: number
  leaves: number
  keys: string[]
  file: string
  offset: number | null
  what: string
}

/** The result of exporting a log. */
export interface TlogExport {
  size: number
  tiles: number
  bundles: number
  filesKept: number
  bytes: number
}

/** Statistics; `docs/operations.md` explains them. */
export type Stats = { [figure: string]: any }

/** The result of a commit. */
export interface CommitInfo {
  /** The transaction's id, which is also stored in its records. */
  transaction: string
  /** Commit time; `null` if nothing was written. */
  timestamp: Timestamp | null
  records: Written[]
}

/** The position of a record written by a transaction. */
export interface Written {
  collection: string
  key: string
  seq: number
  revision: number
}

/** Fields with data of the user or the query planner, whose names are not converted. */
const FOREIGN = new Set(['source', 'plan', 'filter'])
/** Fields that contain a time. */
const TIMES = new Set([
  'timestamp',
  'time',
  'created_at',
  'last_changed_at',
  'set_at',
  'dropped_at',
  'made_at',
  'first_at',
  'last_at',
  'next_at',
])

/** Decodes a report. */
export function readInfo<T>(answer: Reader): T {
  return ours(JSON.parse(answer.value() as string)) as T
}

function ours(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(ours)
  if (typeof value !== 'object' || value === null) return value
  const fields = Object.entries(value).map(([name, field]) => {
    if (FOREIGN.has(name)) return [name, field]
    if (TIMES.has(name) && typeof field === 'string')
      return [camelCase(name), Timestamp.fromText(field)]
    return [camelCase(name), ours(field)]
  })
  return Object.fromEntries(fields)
}

function camelCase(name: string): string {
  return name.replace(/_([a-z0-9])/g, (_, letter: string) => letter.toUpperCase())
}

/** Converts a name to the engine's notation. */
export function snakeCase(name: string): string {
  return name.replace(/[A-Z]/g, letter => `_${letter.toLowerCase()}`)
}
