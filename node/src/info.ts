// Reports about databases, collections, blocks and long operations. The native part returns them as JSON with the
// field names of the engine. This module converts names to camelCase and times to timestamps.
// `generated.ts` has the types that the OpenAPI document describes.

import { FOREIGN, TIMES, type VerifyReport as Findings } from './generated.js'
import type { Reader } from './reader.js'
import { Timestamp } from './timestamp.js'

export type * from './generated.js'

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
  /** The field that says when an event happened. Queries read its values as times. */
  timeField?: string | null
  /** The notation of these times, such as `%d.%m.%Y`, if it is not ISO 8601. */
  timeFormat?: string | null
  /** The zone of those times that have no offset. The default is UTC. */
  timeZone?: string | null
  /** Fields that always have columns, such as `action,user`. A leading `-` forbids a field, and `-*` all others. */
  columns?: string | null
  /** Whether it can prove that an answer is complete (default false). */
  provable?: boolean
  /** Not stored. Confirms a change that erases records at once, hides held records, or sets a minimum above ten years. */
  confirm?: boolean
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

/** The result of a restore. */
export interface RestoreReport {
  /** The time of the restored state. */
  time: Timestamp
  /** Sentences about what is left out, and what was erased, purged or revoked since. */
  since: string[]
  collections: { name: string; records: number; blocks: number; leaves: number; root: string }[]
  /** With the option `erasures`: how many records were erased again, and sentences about what was not applied. */
  erasures?: { records: number; notApplied: string[] }
}

/** The result of the verification of a backup. */
export interface VerifiedBackup {
  /** The backup that was read: the given one, or its successor after `restore --replace`. */
  place: string
  /** Its states, oldest first. A partial one lacks the collections of some groups. */
  states: { time: Timestamp; isPartial: boolean }[]
  /** The id of the master key that it needs, if it is encrypted. */
  masterKey: string | null
  /** The first fault of each damaged file or object. Empty if the backup is intact. */
  faults: Findings['faults']
  /** Why the damage could not be marked. The next backup repairs only marked damage. */
  notMarked: string | null
}

/** The result of a repair. */
export interface RepairReport {
  /** `corrected` counts the wrong bytes in the ledger that were corrected. */
  collections: { name: string; records: number; indexes: number; corrected: number; lost: Lost[] }[]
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

/** Statistics; `docs/operate/monitoring.md` explains them. */
export type Stats = { [figure: string]: any }

/** Decodes a report. */
export function readInfo<T>(answer: Reader): T {
  return infoOf(JSON.parse(answer.value() as string))
}

/** Converts a report that is parsed already. */
export function infoOf<T>(parsed: unknown): T {
  return ours(parsed) as T
}

/** The outcome of a verification. */
export interface VerifyReport extends Findings {
  /** Whether no fault was found, and everything that the caller has asked for is proven. Without keys and files, a server's claim is enough. */
  isClean: boolean
}

export function readVerification(answer: Reader): VerifyReport {
  const report = readInfo<Findings>(answer)
  for (const { isWarning, text } of report.assessment?.requirements ?? []) {
    if (isWarning) process.emitWarning(text, 'ProofWarning')
  }
  const standing = report.assessment?.standing
  return { ...report, isClean: standing === 'proven' || standing === 'claimed' }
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
