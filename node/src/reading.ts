// Refuses the calls that a generator cannot make while `lazy.ts` reads it before the commit. A feed would wait with the
// locks held. A call outside the transaction would miss its writes, and silently return the old state.

import { AsyncLocalStorage } from 'node:async_hooks'
import { invalid } from './errors.js'
import type { Mode, Request } from './line.js'
import type { Transaction } from './transaction.js'
import type { Argument } from './writer.js'

/** Operations whose first argument is a collection. */
const COLLECTION_FIRST = ['import_files', 'preview_import', 'export_file', 'verify']
/** Operations whose result does not depend on any record. After `begin`, the calls of the new transaction are checked. */
const INDEPENDENT = [
  'begin',
  'close',
  'take_proof_warnings',
  'database.create_collection',
  'database.encryption',
  'database.verifier_key',
]

/** The readings that the current code belongs to, also in code that a generator has started. */
const storage = new AsyncLocalStorage<Reading[]>()
/** The number of readings that are not over. While it is zero, a check does nothing else. */
let readingCount = 0

/** The reading of the result of one transaction. The caller must call `end`. */
export class Reading {
  isOver = false
  #refusal: Error | undefined

  constructor(readonly transaction: Transaction<Mode>) {
    readingCount++
  }

  /** Runs code, and checks its calls. */
  run<T>(read: () => T): T {
    return storage.run([...current(), this], read)
  }

  refuse(detail: string): never {
    this.#refusal = invalid(detail)
    throw this.#refusal
  }

  /** Ends the checks. Throws a refusal again, because the generator may have caught it. */
  end(): void {
    this.isOver = true
    // An enabled storage slows down all promises of the process.
    if (--readingCount === 0) storage.disable()
    if (this.#refusal !== undefined) throw this.#refusal
  }
}

function current(): Reading[] {
  return storage.getStore()?.filter(reading => !reading.isOver) ?? []
}

/** Refuses to wait for a feed during a reading. */
export function checkFeed(): void {
  if (readingCount === 0) return
  current()[0]?.refuse(
    'the returned generator reads a feed, which would wait before the commit with the locks held; ' +
      'create the generator after the transaction',
  )
}

/** Refuses a request if a generator makes it, and if it would miss the writes of this generator's transaction. */
export function checkRequest(request: Request, args: Argument[] | undefined): void {
  if (readingCount === 0 || request.isUnchecked) return
  const { handle, operation, database = handle } = request
  if (INDEPENDENT.includes(operation === 'perform' ? String(args?.[0]) : operation)) return
  const collection = request.collection ?? collectionIn(operation, args ?? [])
  for (const reading of current()) {
    const { transaction } = reading
    if (handle === transaction.handle || !transaction.hasWritten(database, collection)) continue
    const used = collection === undefined ? 'the database' : `the collection "${collection}"`
    reading.refuse(
      `the returned generator uses ${used} outside its transaction, and would miss the ` +
        'uncommitted writes; use tx, or create the generator after the transaction',
    )
  }
}

/** Returns the collection that the arguments name, or `undefined` for an operation on the whole database. */
function collectionIn(operation: string, args: Argument[]): string | undefined {
  if (COLLECTION_FIRST.includes(operation)) return args[0] as string | undefined
  if (operation !== 'perform') return undefined
  // The path of the operation is followed by pairs of name and value.
  const place = args.findIndex((name, index) => index % 2 === 1 && name === 'collection')
  return place < 0 ? undefined : (args[place + 1] as string | undefined)
}
