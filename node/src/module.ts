// Operations that need no open database: opening one, restoring and repairing, and receipts.

import { types } from 'node:util'
import { Database } from './database.js'
import { invalid } from './errors.js'
import {
  type Recovery,
  type RepairReport,
  readInfo,
  type RestoreReport,
  type VerifiedBackup,
} from './info.js'
import { warnOf } from './answers.js'
import { checkOptions, textOf, wholeOf } from './arguments.js'
import { type Answer, type Line, type Mode, type Waiting } from './line.js'
import { line as direct } from './direct.js'
import { root } from './native.js'
import { placeOf } from './queries.js'
import type { Checked as Verified, CheckOptions as Requirements } from './receipt.js'
import { type Document, readRecord, type Record } from './records.js'
import { Timestamp } from './timestamp.js'

/** Options for opening an embedded database. */
export interface OpenOptions {
  /** Create the database if it does not exist (default true). */
  create?: boolean
  /** Open without changing any file. This works on read-only media, and while another process writes. */
  readOnly?: boolean
  /** Defines when an acknowledged write is on disk: `sync` (default), `interval:<ms>` or `none`. */
  durability?: 'sync' | 'none' | `interval:${number}`
  /** Total memory for caches and buffers in MiB (default 256). */
  memoryMb?: number
  /** Trusted keys for verified reads: the text returned by `verifierKey`, or a file that contains it. */
  verifierKey?: string
  /** A file that stores the last checkpoint of each log, so that a rollback is detected. */
  state?: string
  /** How long to wait in milliseconds while another process has the database open for writing (default 0). */
  waitMs?: number
  /**
   * The master key of an encrypted database, or a file that contains it (default `BLOCKDB_MASTER_KEY`). A new database is
   * encrypted with it.
   */
  masterKey?: string
  /**
   * Lets several processes use the folder at the same time, such as the workers of `cluster` (default false). All of them need
   * this option. The first one serves the others, and another one takes over when it ends.
   */
  shared?: boolean
  /**
   * A folder or `s3://bucket/prefix` that gets each write within seconds. Opening fails if another database or copy uses it,
   * and `close` fails if the backup lacks writes.
   */
  backup?: string
  /** Lets a restored database continue the backup of its original. The error of `open` names the value. */
  backupTakeOver?: string
}

/** Options for connecting to a server. */
export interface ConnectOptions {
  /** Timeout of each call in milliseconds, including retries (default 30,000). */
  timeoutMs?: number
  /** As in `open`. */
  verifierKey?: string
  /** As in `open`. */
  state?: string
  /** The access token, or a file that contains it (default `BLOCKDB_TOKEN`). */
  token?: string
  /** The CA certificate of the server: a PEM file or its content (default `BLOCKDB_CA`). */
  ca?: string
  /**
   * With this option, all given nodes of a cluster answer reads in turn. The value is the required consistency:
   * `linearizable`, `session`, a maximum staleness such as `5s`, or `local`.
   */
  reads?: string
}

/** @internal */
export function openOn<M extends Mode>(
  line: Line<M>,
  path: string,
  options: OpenOptions & Waiting,
): Answer<M, Database<M>> {
  const args = () => {
    checkOptions(
      options,
      'create',
      'readOnly',
      'durability',
      'memoryMb',
      'verifierKey',
      'state',
      'waitMs',
      'masterKey',
      'shared',
      'backup',
      'backupTakeOver',
    )
    if (typeof path !== 'string') {
      throw invalid(`the folder of a database must be a string, found ${typeof path}`)
    }
    const { create, readOnly, durability, memoryMb, verifierKey, state } = options
    const { waitMs, masterKey, shared, backup, backupTakeOver } = options
    const keys = [verifierKey, state, waitMs, masterKey]
    return [path, create, readOnly, durability, memoryMb, ...keys, shared, backup, backupTakeOver]
  }
  const request = { handle: root, operation: 'open', with: args, options }
  return line.hold(request, handle => {
    // This does not block, because the database is already open.
    const recovery = direct.ask({ handle, operation: 'recovery' }, readInfo<Recovery | null>)
    for (const warning of recovery?.warnings ?? []) process.emitWarning(warning, 'RecoveryWarning')
    return new Database(line, handle, recovery)
  })
}

/** @internal */
export function connectOn(
  line: Line<'async'>,
  urls: string | string[],
  options: ConnectOptions & Pick<Waiting, 'signal'>,
): Promise<Database> {
  const { signal, ...rest } = options
  const args = () => {
    checkOptions(options, 'verifierKey', 'state', 'token', 'ca', 'reads')
    const { timeoutMs, verifierKey, state, token, ca, reads } = rest
    return [String(urls), timeoutMs, verifierKey, state, token, ca, reads]
  }
  const request = { handle: root, operation: 'connect', with: args, options: { signal } as Waiting }
  return line.hold(request, handle => new Database(line, handle, null))
}

/** Which state of a backup is restored. By default it is the newest one. */
export interface RestoreOptions {
  /** Restore the whole database as it was at this time (RFC 3339 or a `Date`). */
  at?: Date | string
  /** The last block to restore, by collection. */
  blocks?: { [collection: string]: number }
  /** The text that `db.erasures()` has returned. These records are erased again. */
  erasures?: string
  /** Bring back what was erased or purged after `at`. A backup that follows the log has it for a day. */
  undoRemovals?: boolean
}

/** @internal */
export function restoreOn<M extends Mode>(
  line: Line<M>,
  backup: string,
  folder: string,
  options: RestoreOptions & Waiting,
): Answer<M, RestoreReport> {
  const args = () => {
    checkOptions(options, 'blocks', 'at', 'erasures', 'undoRemovals')
    const blocks = Object.entries(options.blocks ?? {})
    return [
      textOf('backup', backup),
      textOf('folder', folder),
      placeOf(options.at),
      options.erasures,
      options.undoRemovals,
      ...blocks.flatMap(([name, block]) => [name, wholeOf(`blocks.${name}`, block)]),
    ]
  }
  return line.ask(
    { handle: root, operation: 'restore', with: args, options },
    readInfo<RestoreReport>,
  )
}

/** @internal */
export function verifyBackupOn<M extends Mode>(
  line: Line<M>,
  backup: string,
  options: Waiting,
): Answer<M, VerifiedBackup> {
  const args = () => {
    checkOptions(options)
    return [textOf('backup', backup)]
  }
  return line.ask(
    { handle: root, operation: 'verify_backup', with: args, options },
    readInfo<VerifiedBackup>,
  )
}

/** @internal */
export function repairOn<M extends Mode>(
  line: Line<M>,
  path: string,
  options: { collection?: string } & Waiting,
): Answer<M, RepairReport> {
  const args = () => {
    checkOptions(options, 'collection')
    return [textOf('path', path), options.collection]
  }
  return line.ask(
    { handle: root, operation: 'repair', with: args, options },
    readInfo<RepairReport>,
  )
}

/** Requirements for a receipt. */
export interface CheckOptions extends Requirements {
  /**
   * A PEM file with the certificate of a time-stamping authority. The receipt must have a time stamp of this authority.
   * Without any time stamp the error is `unverified`, and with an invalid one `integrity_violation`.
   */
  timestampAuthority?: string
}

/** The verified content of a receipt. A receipt never proves that a record is the newest revision of its key. */
export interface Checked<D extends object = Document> extends Verified<D> {
  /** With `timestampAuthority`: the earliest time before which, as the authority confirms, the record existed. */
  existedBefore?: Timestamp
}

/**
 * Checks a receipt offline against a trusted key, without a database or a network. It takes some hundred microseconds
 * and returns its result directly, in `blockdb` too. An invalid receipt throws `integrity_violation` with the reason.
 *
 * ```js
 * const { collection, record, bodyMatches } = check(receipt, { verifierKey: './auditor.key' })
 * ```
 */
export function check<D extends object = Document>(
  receipt: Uint8Array,
  options: CheckOptions,
): Checked<D> {
  const args = () => {
    if (!types.isUint8Array(receipt)) {
      throw invalid(`a receipt must be a Buffer or Uint8Array, found ${typeof receipt}`)
    }
    if (options === undefined) throw invalid('check needs options with a verifierKey')
    checkOptions(
      options,
      'verifierKey',
      'since',
      'origin',
      'key',
      'witnesses',
      'timestampAuthority',
      'collection',
    )
    const { verifierKey, since, origin, key, witnesses, timestampAuthority, collection } = options
    return [receipt, verifierKey, since, origin, key, witnesses, timestampAuthority, collection]
  }
  return direct.ask({ handle: root, operation: 'check', with: args }, answer => {
    const [origin, size, witnesses, bodyMatches, cose, block, since, replaces] = Array.from(
      { length: 8 },
      () => answer.value(),
    )
    const time = answer.value() as string | null
    const assessment = readInfo<Checked['assessment']>(answer)
    const record = readRecord<D>(answer) as Record<D>
    warnOf(assessment)
    const checked = {
      assessment,
      origin,
      collection: record.collection,
      record,
      size,
      witnesses,
      bodyMatches,
      cose,
    }
    const more = {
      ...(block !== null && { block }),
      ...(since !== null && { since }),
      ...(replaces !== null && { replaces }),
      ...(time !== null && { existedBefore: Timestamp.fromText(time) }),
    }
    return { ...checked, ...more } as Checked<D>
  })
}

/** Splits a receipt into files for third-party tools. Returns their contents by file name. */
export function unpack(receipt: Uint8Array): { [file: string]: Buffer } {
  return direct.ask({ handle: root, operation: 'unpack', with: () => [receipt] }, answer => {
    const files: { [file: string]: Buffer } = {}
    while (answer.left > 0) files[answer.value() as string] = answer.value() as Buffer
    return files
  })
}
