// The options of `blockdb/pino`, and its buffer. A native thread writes the buffer to the database (`bindings/logs`).

import { existsSync } from 'node:fs'
import { hostname } from 'node:os'
import { resolve } from 'node:path'
import { optionalTextOf, optionalWholeOf, textOf } from './arguments.js'
import { line as direct } from './direct.js'
import { invalid } from './errors.js'
import type { Answer, Line, Mode } from './line.js'
import { type Handle, root } from './native.js'
import { documentOf } from './pino-line.js'
import { type Argument, Encoded } from './writer.js'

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
  /** As in `open`. If the program opens the folder too, both need the same value. */
  durability?: string
  /** As in `open`. If the program opens the folder too, both need the same value. */
  memoryMb?: number
}

const OPTIONS = [
  'db',
  'collection',
  'bufferMb',
  'token',
  'ca',
  'masterKey',
  'durability',
  'memoryMb',
]
/** pino adds these to the options of a transport. */
const OPTIONS_OF_PINO = ['$context', 'pinoWillSendConfig', 'levels', 'dedupe']

/** Checks the options. Returns them as the arguments of the native part. */
function argumentsOf(options: Options): Argument[] {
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
  const secrets = (['token', 'ca', 'masterKey'] as const).map(it => optionalTextOf(it, options[it]))
  const durability = optionalTextOf('durability', options.durability)
  const memoryMb = optionalWholeOf('memoryMb', options.memoryMb)
  if (db.includes('://') && (durability ?? memoryMb) !== undefined) {
    throw invalid(`durability and memoryMb are options of a folder, and ${db} is a server`)
  }
  const bytes = Math.min(Math.ceil(bufferMb * 2 ** 20), Number.MAX_SAFE_INTEGER)
  const place = db.includes('://') ? db : resolve(db)
  return [
    place,
    textOf('collection', collection),
    hostname(),
    bytes,
    ...secrets,
    durability,
    memoryMb,
  ]
}

export class Outbox {
  readonly #handle: Handle
  /** The beginning of a line whose end has not arrived. */
  #rest = ''

  constructor(options: Options) {
    const request = { handle: root, operation: 'outbox', with: () => argumentsOf(options) }
    this.#handle = direct.hold(request, handle => handle)
  }

  /** Adds a piece of pino's output. Yields whenever the caller must `flush` to make room. */
  *add(text: string): Generator<void, void, void> {
    const lines = text.split('\n')
    lines[0] = this.#rest + lines[0]
    this.#rest = lines.pop() as string
    for (const line of lines) {
      if (line.trim() === '') continue
      const args = [new Encoded(documentOf(line))]
      const request = { handle: this.#handle, operation: 'add', with: () => args }
      while (!direct.ask(request, answer => answer.value())) yield
    }
  }

  /**
   * Waits until the lines that were added so far are written. `flush` returns at once if an earlier call has waited in vain.
   * `end` closes the database, and prints the lines that are not stored.
   */
  wait<M extends Mode>(line: Line<M>, operation: 'flush' | 'end'): Answer<M, void> {
    return line.ask({ handle: this.#handle, operation }, () => {})
  }
}
