// Writes batches of lines to a collection. Writing a batch again stores none of its lines twice.

import { existsSync, writeSync } from 'node:fs'
import { hostname } from 'node:os'
import { resolve } from 'node:path'
import type { Database } from './database.js'
import { BlockDBError, invalid } from './errors.js'
import { connect, open } from './index.js'
import { type Fields, fit } from './pino-line.js'
import type { BulkResult } from './records.js'

/** Options of the transport and of `durable`. */
export interface Options {
  /** A folder, which is opened with `shared`, or the address of a server. */
  db: string
  /** The collection (default `logs`). It is created if it is missing. */
  collection?: string
  /** The lines that wait in memory while the database is away, in MiB (default 64). Further ones are dropped and counted. */
  bufferMb?: number
  /** As in `connect`. */
  token?: string
  /** As in `connect`. */
  ca?: string
  /** As in `open`. */
  masterKey?: string
}

export type Settings = Options & { collection: string; bufferMb: number }
export type Keyed = [key: string, document: Fields]

/** The longest wait for the database. At the end of the process, pino waits ten seconds for a transport. */
export const TIMEOUT_MS = 5000
/** pino's number of the level `error`. */
const ERROR_LEVEL = 50
const OPTIONS = ['db', 'collection', 'bufferMb', 'token', 'ca', 'masterKey']
/** pino adds these to the options of a transport. */
const OPTIONS_OF_PINO = ['$context', 'pinoWillSendConfig', 'levels', 'dedupe']

/** Checks the options, and adds the defaults. */
export function settingsOf(options: Options): Settings {
  const { db, collection = 'logs', bufferMb = 64 } = options ?? {}
  for (const name of Object.keys(options ?? {})) {
    if (OPTIONS.includes(name) || OPTIONS_OF_PINO.includes(name)) continue
    throw invalid(`blockdb/pino has no option ${name}; use ${OPTIONS.join(', ')}`)
  }
  if (typeof db !== 'string' || db === '' || db === ':memory:') {
    throw invalid(`db must be a folder or the address of a server, got ${JSON.stringify(db)}`)
  }
  if (/^[^/\\]+:\d{1,5}$/.test(db) && !existsSync(db)) {
    const advice = `write http://${db}, or ./${db} for a folder`
    throw invalid(`${db} looks like the address of a server; ${advice}`)
  }
  if (typeof bufferMb !== 'number' || !(bufferMb > 0)) {
    throw invalid(`bufferMb must be a number above 0, got ${JSON.stringify(bufferMb)}`)
  }
  return { ...options, db: isServer(db) ? db : resolve(db), collection, bufferMb }
}

export function isServer(db: string): boolean {
  return db.includes('://')
}

/** Prints on the standard error. `process.stderr` of a worker needs the main thread, which may wait or end. */
export function warn(message: string): void {
  try {
    writeSync(2, `blockdb/pino: ${message}\n`)
  } catch {
    // Without a standard error, there is no other place for the message.
  }
}

/** A line of the transport itself. */
export function notice(time: unknown, msg: string, fields: Fields): Fields {
  const origin = { level: ERROR_LEVEL, name: 'blockdb', pid: process.pid, hostname: hostname() }
  return fit({ time, msg, ...origin, ...fields })
}

export class Store {
  #db: Database | undefined
  #hasWarned = false

  constructor(readonly settings: Settings) {}

  /**
   * Stores the lines. A line that the collection refuses is stored as text in a notice. `isRepeat` means that an earlier
   * attempt may have stored some of them.
   */
  async write(lines: Keyed[], isRepeat: boolean): Promise<void> {
    const notices: Keyed[] = []
    for (const [[key, line], reason] of await this.#insert(lines, isRepeat)) {
      if (!this.#hasWarned) {
        warn(`'${this.settings.collection}' refused a line; it is kept as text: ${reason}`)
      }
      this.#hasWarned = true
      const text = JSON.stringify(line, (_, it) => (typeof it === 'bigint' ? String(it) : it))
      const refused = { reason, line: text }
      notices.push([
        `${key}-refused`,
        notice(line.time, 'the collection refused a line', { refused }),
      ])
    }
    for (const [[, { refused }]] of await this.#insert(notices, isRepeat)) {
      const { reason, line } = refused as Fields
      warn(`this line is not stored (${reason}): ${line}`)
    }
  }

  /** Closes the database. The next write opens it again. */
  async close(): Promise<void> {
    const db = this.#db
    this.#db = undefined
    await db?.close().catch(error => warn(`cannot close the database: ${error.message}`))
  }

  /** Inserts the lines, and returns the refused ones with the reasons. */
  async #insert(lines: Keyed[], isRepeat: boolean): Promise<[Keyed, string][]> {
    if (lines.length === 0) return []
    let result
    try {
      result = await this.#insertMany(lines)
    } catch (error) {
      if (!(error instanceof BlockDBError && error.code === 'too_large')) throw error
      // The server has a lower limit for requests.
      if (lines.length === 1) return [[lines[0], error.detail]]
      const first = await this.#insert(lines.slice(0, lines.length >> 1), true)
      return first.concat(await this.#insert(lines.slice(lines.length >> 1), true))
    }

    const { errors, rejected } = result
    const refused = (isRepeat ? await this.#withoutStored(errors) : errors).map(
      ({ index, detail }): [Keyed, string] => [lines[index], detail],
    )
    if (rejected === errors.length) return refused
    // A result lists only the first errors, so the other lines are sent again in parts.
    const listed = errors.length
    for (let start = errors[listed - 1].index + 1; start < lines.length; start += listed) {
      refused.push(...(await this.#insert(lines.slice(start, start + listed), true)))
    }
    return refused
  }

  /** Leaves out the lines that were rejected because their own key exists. */
  async #withoutStored(errors: BulkResult['errors']): Promise<BulkResult['errors']> {
    const stored: (string | null)[] = ['key_exists', 'identical_document', 'key_erased']
    // A token without the permission `read` gets no reason. Then only a collection without a unique index leaves no doubt.
    if (errors.some(({ code, reason }) => code === 'duplicate_key' && reason === null)) {
      const indexes = await this.#db?.collection(this.settings.collection).indexes()
      if (indexes?.every(index => !index.unique)) stored.push(null)
    }
    return errors.filter(({ code, reason }) => code !== 'duplicate_key' || !stored.includes(reason))
  }

  async #insertMany(lines: Keyed[]): Promise<BulkResult> {
    const { db: place, collection, token, ca, masterKey } = this.settings
    const db = (this.#db ??= await (isServer(place)
      ? connect(place, { token, ca, timeoutMs: TIMEOUT_MS })
      : open(place, { shared: true, masterKey })))
    const insert = () => db.collection<Fields>(collection).insertMany(lines, { onError: 'skip' })
    try {
      return await insert()
    } catch (error) {
      if (!(error instanceof BlockDBError && error.code === 'collection_not_found')) throw error
      // Only now, so that a token needs no permission to create an existing collection.
      await db.createCollection(collection, { ifNotExists: true })
      return await insert()
    }
  }
}
