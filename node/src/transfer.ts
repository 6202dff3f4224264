// Options and reports of importing and exporting files. The engine checks the options, and rejects unknown ones.

import { checkOptions, namesOf, textOf } from './arguments.js'
import { type Code, invalid, type Reason } from './errors.js'
import type { Waiting } from './line.js'
import type { Filter, Moment, Place } from './queries.js'
import type { Reader } from './reader.js'
import { type Argument, Encoded } from './writer.js'

/** The options of `importFiles`. */
export interface ImportOptions {
  /** The field that contains the key. By default it is that of the collection, or else keys are generated. */
  keyField?: string
  /** What to do with a document whose key exists (default: `reject`). */
  onExisting?: 'reject' | 'skip' | 'revise'
  /** Whether a rejected document ends the import with its error (default), or is listed in the report. */
  onError?: 'stop' | 'skip'
  /** Mark records as ended whose keys are not in the input. Needs `onExisting: 'revise'`. */
  markMissing?: boolean
  /** Number of records that `markMissing` may end (default: half of them). */
  missingMax?: number
  /** A file that remembers how far each input is stored. The next import with it continues there. */
  state?: string
  /** Number of documents per commit (default: 1,000). */
  batch?: number
  /** The field with the list of documents, if the input is an object around it, or a sheet. */
  recordsAt?: string
  /** Read the input as an export of BlockDB, even if it is not detected as one. */
  records?: boolean
  /** Store every document unchanged, even if the input is a known export format. */
  asIs?: boolean
  /** Round decimals that a number cannot represent, instead of rejecting them. */
  roundDecimals?: boolean
  /** Store values that would be rejected in another form, mostly as text. */
  keepAll?: boolean
  /** The field with the time of the events, if another one is recognised. `$time` means none. */
  timeField?: string
  /** The notation of these times, such as `%d/%m/%Y`, if it is not recognised. */
  timeFormat?: string
  /** The zone of times without an offset. The default is UTC. */
  timeZone?: string
  /** Convert field names that contain a dot to nested objects. */
  expandDots?: boolean
  /** A field whose text is a JSON object, such as `log` of Docker. It is stored as an object. */
  unpack?: string
  /** Text fields that each document gets, such as `{ account: 'checking' }`. */
  addFields?: { [name: string]: string }
  /** The encoding, such as `windows-1252`, if it is neither UTF-8 nor UTF-16. */
  encoding?: string
  /** The format of the input, if it is not detected. */
  format?: 'json' | 'csv' | 'tsv' | 'copy'
  /** For tables: the types of columns. `*` stands for all others. */
  types?: { [column: string]: 'text' | 'int' | 'float' | 'debit' | 'bool' | 'timestamp' }
  /** For tables: the character between the fields. */
  separator?: string
  /** For tables: the character before the decimals of a number. */
  decimal?: 'point' | 'comma'
  /** For tables: the line of the header, from 1, if it is not the first row. 0 if there is none. */
  header?: number
  /** For tables: the names of the columns. With `header`, they replace those of the header. */
  columns?: string[]
  /** For tables: read quotes as part of the values. */
  noQuotes?: boolean
}

/** The options of `exportFile`. With `asOf` or `asOfSeq`, the file has one record per key, as with `newest`. */
export interface ExportOptions extends Moment {
  /** The format. By default, `.csv` and `.parquet` in the name choose it, or else `jsonl`. */
  format?: 'jsonl' | 'csv' | 'parquet'
  /** The columns of a table: one name or an array of fields, `$key`, `$seq`, `$revision`, `$time` and the like. */
  fields?: string | string[]
  /** Write only the documents, without key, revision and time. */
  documents?: boolean
  /** Write only the documents, as MongoDB Extended JSON. */
  extendedJson?: boolean
  /** Write only records that match this filter. */
  filter?: Filter
  /** Write only the newest revision of each key, without ended records. */
  newest?: boolean
  /** Write all revisions, also to a table or with a filter. */
  allRevisions?: boolean
  /** Write only records after this position, such as `next` of an earlier export. */
  after?: Place | null
  /** Write only records from this time on. It can also be `yesterday`, `2h` or `2026-03-03`. */
  since?: Date | string
  /** Write only records up to this time, the end of this day, or this sequence number. */
  until?: Place
  /** The field of the period, or `$time` for the commit time. A collection with an event time needs it. */
  time?: string
  /** The time zone in which days begin, such as `Europe/Zurich` (default: `UTC`). */
  timeZone?: string
  /** Write all records that are not damaged, and then fail with `corrupt` if some are. */
  skipDamaged?: boolean
}

/** A document, a row or a whole file that an import has rejected. */
export interface RejectedLine {
  /** `null` if the call names a single file. */
  file: string | null
  /** The line in which the document begins, from 1. `null` if the whole file is rejected. */
  line: number | null
  code: Code
  reason: Reason | null
  detail: string
}

/** The result of an import. */
export interface ImportReport {
  /** The sum of `inserted`, `revised`, `unchanged`, `leftOut` and `rejected`. */
  read: number
  /** Rows of tables that are not records, such as titles, empty rows and totals. */
  leftOut: number
  /** New records. With `onExisting: 'reject'`, also the later revisions in an export. */
  inserted: number
  /** Documents that became the next revision of an existing key. */
  revised: number
  /** Documents that changed nothing, because their keys exist or their records were erased. */
  unchanged: number
  /** Records that `markMissing` has ended. */
  ended: number
  /** Documents and files that `onError: 'skip'` has left out. */
  rejected: number
  /** Decimals that `roundDecimals` has rounded. */
  rounded: number
  /** The first 100 rejected lines. */
  errors: RejectedLine[]
  /** Sentences about guesses and conversions, such as the types of columns. */
  notes: string[]
  seconds: number
}

/** The documents of an input, as an import would store them. */
export interface ImportPreview {
  documents: number
  /** Rows of tables that are not records, such as titles, empty rows and totals. */
  leftOut: number
  rejected: number
  /** The formats of the files, in words. */
  formats: string[]
  keyField: string | null
  /** Whether the input has keys. Otherwise they are generated. */
  hasKeys: boolean
  /** Documents whose key occurs earlier in the input. */
  repeatedKeys: number
  /** Records that `markMissing` would end. `null` without this option. */
  ended: number | null
  /** The first 1,000 fields, with the number of documents that have them, and of values of each type. */
  fields: { name: string; documents: number; types: { [type: string]: number } }[]
  hasMoreFields: boolean
  /** The first three documents as in JSON, so a time is `{ $timestamp: … }`. */
  first: { key: string | null; document: { [field: string]: unknown } }[]
  /** The first 100 rejected lines. */
  errors: RejectedLine[]
  notes: string[]
}

/** The result of an export. */
export interface ExportReport {
  exported: number
  /** Pass it as `after` to export only later records. `null` for the state of one moment. */
  next: string | null
  /** Sentences about things that may be unintended, such as a field that no document has. */
  notes: string[]
  seconds: number
}

/** @internal */
export function importArguments(name: string, files: unknown, options: Waiting): Argument[] {
  const list = namesOf('files', files)
  if (list === undefined) throw invalid('files must be a string or an array of strings')
  return [textOf('name', name), encoded(options), list]
}

/** @internal */
export function exportArguments(name: string, path: string, options: Waiting): Argument[] {
  return [textOf('name', name), encoded(options), textOf('path', path)]
}

function encoded(all: Waiting): Encoded {
  const { signal, timeoutMs, ...options } = all
  checkOptions(typeof all === 'object' ? { signal, timeoutMs } : all)
  const given = Object.entries(options).filter(([, value]) => value !== undefined)
  const described = given.map(([name, value]) => [name, name === 'types' ? shown(value) : value])
  return new Encoded(Object.fromEntries(described), true)
}

/** Replaces classes such as `Number` by text. The engine rejects it, and lists the names of the types. */
function shown(types: unknown): unknown {
  if (typeof types !== 'object' || types === null) return types
  const classes = Object.entries(types).filter(([, type]) => typeof type === 'function')
  if (classes.length === 0) return types
  const texts = classes.map(([column, type]) => [column, `class ${type.name}`])
  return { ...types, ...Object.fromEntries(texts) }
}

/** @internal Unlike `readInfo`, it leaves the names in documents as they are. */
export function readPreview(answer: Reader): ImportPreview {
  const preview = JSON.parse(answer.value() as string)
  const { key_field, has_keys, repeated_keys, has_more_fields, left_out, ...others } = preview
  return {
    ...others,
    keyField: key_field,
    hasKeys: has_keys,
    repeatedKeys: repeated_keys,
    hasMoreFields: has_more_fields,
    leftOut: left_out,
  }
}
