// Transactions, which commit all their writes atomically.

import {
  type Answer,
  type BoundNaming,
  type Found,
  getOrInsertSteps,
  type Given,
  type Line,
  type Mode,
  type Options,
  type Request,
  type Source,
  type Steps,
  type Waiting,
} from './line.js'
import { checkChange, checkOptions, keyOf, optionalWholeOf, textOf } from './arguments.js'
import type { Collection } from './collection.js'
import { line as direct } from './direct.js'
import { BlockDBError, invalid } from './errors.js'
import { settling, unreadQueries } from './functions.js'
import { type CommitInfo, readInfo } from './info.js'
import { countdown, type Terms } from './limits.js'
import { changeArguments, type Origin, originOf } from './merge.js'
import {
  checkedMerge,
  documentOf,
  listed,
  type Model,
  modelled,
  modelOf,
  queried,
  readCommitted,
  revisionOf,
} from './models.js'
import type { Handle, Inside } from './native.js'
import {
  type AggregateOptions,
  aggregateArguments,
  type Filter,
  type FindOptions,
  findArguments,
  type Group,
  type Order,
  type Part,
  readGroups,
  type ScanOptions,
  scanArguments,
} from './queries.js'
import type { Reader } from './reader.js'
import {
  type Document,
  type Item,
  readRecord,
  type Record,
  RecordMark,
  type Writable,
} from './records.js'
import { type Argument, Encoded } from './writer.js'

/** Options of a transaction. */
export interface TransactionOptions extends BoundNaming {
  /** Read from a snapshot without locks. Writes are rejected. */
  readOnly?: boolean
  /**
   * Time after which an open transaction is rolled back, in milliseconds (default 30,000, at most one hour). If it is given,
   * it also limits the waits for a server that does not respond.
   */
  timeoutMs?: number
  /** Maximum time that a call waits for a lock, in milliseconds (default 30,000). */
  lockTimeoutMs?: number
  /** Aborting this signal ends the call with an `AbortError`. With `begin`, it does not apply to the later calls. */
  signal?: AbortSignal
}

/** The record that `update` changes. */
interface Updated<D extends object> {
  found: Record<D> | null
  /** It is set if `found` lacks a stored field, or has converted a value. */
  origin: Origin | undefined
}

/** The transactions that have begun a write. */
const writing = new WeakSet<Handle>()

/** An open transaction. Without `commit`, it is rolled back. */
export class Transaction<M extends Mode = 'async'> {
  readonly #line: Line<M>
  readonly #handle: Handle
  readonly #database: Handle
  /** The records that `update` has read and not yet written. */
  readonly #updating = new Set<string>()
  readonly #terms: Terms
  #mayCommit = true

  /** @internal */
  constructor(line: Line<M>, handle: Handle, database: Handle, terms: Terms) {
    this.#terms = terms.renewed()
    this.#database = database
    this.#line = line
    this.#handle = handle
  }

  /** The transaction's id, which is also stored in its records. */
  get id(): string {
    // The call does not block.
    return direct.ask({ handle: this.#handle, operation: 'id' }, answer => answer.value() as string)
  }

  /** Returns a collection within the transaction, including the transaction's uncommitted writes. */
  collection<D extends object = Document, I = D>(
    name?: string,
    model?: Model<D, I>,
  ): TransactionCollection<D, M, I>
  /** A handle of a collection brings its own model: `tx.collection(orders)`. */
  collection<D extends object, I>(handle: Collection<D, M, I>): TransactionCollection<D, M, I>
  collection(
    given: string | Collection<any, M, any> = 'default',
    model?: Model<any, any>,
  ): TransactionCollection<any, M, any> {
    const [name, own] = typeof given === 'object' ? [given.name, given.model] : [given, undefined]
    const its = (typeof given === 'object' && given.database) || this.#database
    if (its !== this.#database && !its.isSameDatabase(this.#database)) {
      throw invalid(
        `the collection "${name}" comes from another database than the transaction; ` +
          'take both from the same database, or pass the name',
      )
    }
    return new TransactionCollection(
      this.#line,
      this.#handle,
      this.#terms,
      this.#updating,
      textOf('name', name),
      modelOf(model) ?? own,
    )
  }

  /** @internal */
  get handle(): Handle {
    return this.#handle
  }

  /** Commits all writes atomically. `db.transaction` does this after its function, so the function must not. */
  commit(): Answer<M, CommitInfo> {
    const args = () => {
      if (this.#mayCommit) return []
      throw invalid(
        'db.transaction commits when its function returns; remove commit(), or use db.begin()',
      )
    }
    const request = committing(this.#handle, this.#terms, null, args)
    return this.#line.ask(request, readInfo<CommitInfo>)
  }

  /** @internal Lets `commit` fail from now on, because the transaction belongs to a function. */
  refuseCommit(): void {
    this.#mayCommit = false
  }

  /** @internal Commits the transaction of a function. Returns `value`. */
  commitWith<T>(value: T): Answer<M, T> {
    return this.#line.ask(committing(this.#handle, this.#terms), () => value)
  }

  /** Rolls the transaction back. Further calls have no effect. */
  rollback(): Answer<M, void> {
    return this.#rollBack(undefined)
  }

  /** Rolls the transaction back, and returns `result`. */
  #rollBack<T>(result: T): Answer<M, T> {
    const { limit, endPatienceMs: patienceMs } = this.#terms
    const request = { handle: this.#handle, operation: 'rollback', limit, patienceMs }
    const ask = () => this.#line.ask(request, () => result)
    if (patienceMs === undefined) return ask()
    function* steps(): Steps<T> {
      try {
        return yield ask()
      } catch (error) {
        // The transaction has expired by now. An error here would hide that of a commit, in `finally` or `await using`.
        if ((error as BlockDBError).code !== 'timeout') throw error
        return result
      }
    }
    return this.#line.sequence(this.#handle, steps())
  }

  /** Returns the request that ends this attempt, and begins the next one. */
  #restarting(operation: string, args: Argument[] = []): Request {
    const { limit, beginPatienceMs: patienceMs } = this.#terms
    return { handle: this.#handle, operation, with: () => args, limit, patienceMs }
  }

  #successor(handle: Handle): Transaction<M> {
    return new Transaction(this.#line, handle, this.#database, this.#terms)
  }

  /** Restarts the transaction after `conflict` or `deadlock`. It keeps its age, so that it now has priority. */
  again(): Answer<M, Transaction<M>> {
    return this.#line.hold(this.#restarting('again'), handle => this.#successor(handle))
  }

  /**
   * @internal Returns the transaction for the next attempt after `error`, or `null` if the error is final. This
   * transaction is rolled back in both cases.
   */
  nextAttempt(error: unknown): Answer<M, Transaction<M> | null> {
    if ((error as Error | undefined)?.name === 'AbortError') return this.#rollBack(null)
    const code = error instanceof BlockDBError ? error.code : undefined
    const request = this.#restarting('next_attempt', [code])
    return this.#line.holdAny(request, handle => handle && this.#successor(handle))
  }

  /** @internal Returns the list of transactions for the requests of this transaction's function. */
  inside(outer: Inside): Inside {
    return outer.with(this.#handle)
  }

  /** @internal Marks the current thread as running the transaction's function, or ends this mark. */
  mark(operation: 'enter' | 'leave'): Answer<M, void> {
    return this.#line.ask({ handle: this.#handle, operation }, () => {})
  }

  /** Rolls back an uncommitted transaction at the end of an `await using` scope. */
  [Symbol.asyncDispose](): Answer<M, void> {
    return this.rollback()
  }

  /** The same for `using` in `blockdb/sync`. The transaction cannot be used afterwards. */
  [Symbol.dispose](): void {
    this.#handle.release()
  }
}

/** Returns the request for a commit. Without writes, its outcome cannot be unknown. */
function committing(
  handle: Handle,
  { write, limit, endPatienceMs: patienceMs }: Terms,
  collection: string | null = null,
  args: () => Argument[] = () => [],
): Request {
  const own = writing.has(handle) ? write : undefined
  return { handle, operation: 'commit', collection, with: args, write: own, limit, patienceMs }
}

/** A collection within a transaction. */
export class TransactionCollection<D extends object = Document, M extends Mode = 'async', I = D> {
  readonly #line: Line<M>
  readonly #handle: Handle
  readonly #model: Model<D, unknown> | undefined
  readonly #read: (answer: Reader) => Record<D> | null
  readonly #terms: Terms
  readonly #updating: Set<string>
  /** The document of the last `put` or `update`. */
  #lastDocument: unknown
  readonly name: string

  /** @internal */
  constructor(
    line: Line<M>,
    handle: Handle,
    terms: Terms,
    updating: Set<string>,
    name: string,
    model?: Model<D, I>,
  ) {
    this.#terms = terms
    this.#updating = updating
    this.#model = model
    this.#read = modelled(model)
    this.#line = line
    this.#handle = handle
    this.name = name
  }

  #request(operation: string, args: () => Argument[], options?: Options): Request {
    const { limit, patienceMs } = this.#terms
    const [handle, collection] = [this.#handle, this.name]
    const isInTransaction = true
    return {
      handle,
      operation,
      collection,
      with: args,
      options,
      limit,
      patienceMs,
      isInTransaction,
    }
  }

  /** Writes one record, and returns its key. */
  #write(request: Request): Answer<M, string> {
    writing.add(this.#handle)
    return this.#line.ask(request, answer => answer.value() as string)
  }

  #found<T>(request: (limit?: number) => Request, read: (answer: Reader) => T): Found<M, T> {
    const begin = (limit?: number) => {
      unreadQueries.delete(query)
      return request(limit)
    }
    const query: Found<M, T> = this.#line.found(begin, read)
    unreadQueries.set(query, this.#handle)
    return query
  }

  /** Inserts a document under a new key. Returns the key. */
  insert(document: Writable<D, I>, options: { key?: string } & Waiting = {}): Answer<M, string> {
    const request = this.#request(
      'insert',
      () => {
        checkOptions(options, 'key')
        return [options.key && keyOf(options.key), new Encoded(documentOf(this.#model, document))]
      },
      options,
    )
    return this.#write(request)
  }

  /** Appends the next revision. Returns the key. `expect` also counts uncommitted writes of the transaction. */
  put(
    key: string,
    document: Writable<D, I>,
    options: { expect?: number } & Waiting = {},
  ): Answer<M, string> {
    const request = this.#request(
      'put',
      () => {
        checkOptions(options, 'expect')
        keyOf(key)
        this.#lastDocument = revisionOf(this.#model, document)
        return [key, new Encoded(this.#lastDocument), optionalWholeOf('expect', options.expect)]
      },
      options,
    )
    return this.#write(request)
  }

  /**
   * Inserts documents, or pairs of key and document. Returns the keys. If an item fails, the earlier ones stay in the
   * transaction, as after single inserts.
   */
  insertMany(items: Source<M, Item<D, I>>, options: Waiting = {}): Answer<M, string[]> {
    return this.#line.sequence(this.#handle, this.#insertManySteps(items, options))
  }

  *#insertManySteps(items: Source<M, unknown>, options: Waiting): Steps<string[]> {
    checkOptions(options)
    return yield this.#line.map(items, item => {
      const [key, document] = Array.isArray(item) ? item : [undefined, item]
      return this.insert(document, { ...options, key })
    })
  }

  /** Changes a record, like `Collection.update`. Returns the key. */
  update(
    key: string,
    change: (document: D) => Given<M, D | Record<D> | void>,
    options: { default?: D; expect?: number } & Waiting = {},
  ): Answer<M, string> {
    const place = `${this.name} ${String(key)}`
    return this.#line.sequence(this.#handle, this.#updateSteps(place, key, change, options), place)
  }

  *#updateSteps(
    place: string,
    key: string,
    change: (document: D) => unknown,
    options: { default?: D; expect?: number } & Waiting,
  ): Steps<string> {
    checkOptions(options, 'default', 'expect')
    checkChange(change)
    const { default: initial, expect } = options
    const waiting = countdown(options)
    if (this.#updating.has(place)) {
      throw invalid(
        `the transaction is already updating "${key}" in "${this.name}", so one of the changes ` +
          'would be lost; run the updates of a key one after the other',
      )
    }
    this.#updating.add(place)
    try {
      const { found, origin }: Updated<D> = yield this.#getToUpdate(key, waiting())
      const document = found?.document ?? structuredClone(initial)
      if (document === undefined) {
        throw new BlockDBError('not_found', `there is no key "${key}" in "${this.name}"`)
      }
      const settle = settling(document)
      const changed = settle(yield change(document))
      // A returned record has its own stored fields. With another revision than `expect`, `put` fails.
      const isExpected = (expect ?? found?.revision) === found?.revision
      if (origin === undefined || RecordMark.isOn(changed) || !isExpected) {
        return yield this.put(key, changed, { ...waiting(), expect })
      }
      return yield this.#putChange(key, origin, changed, waiting())
    } finally {
      this.#updating.delete(place)
    }
  }

  #getToUpdate(key: string, options: Waiting): Answer<M, Updated<D>> {
    const request = this.#request('get', () => [keyOf(key), true], options)
    return this.#line.ask(request, answer => {
      const found = this.#read(answer)
      const stored = readRecord(answer.exact())
      return { found, origin: originOf(stored?.document, found?.document) }
    })
  }

  #putChange(key: string, origin: Origin, changed: D, options: Waiting): Answer<M, string> {
    const args = () => {
      const after = documentOf(this.#model, changed)
      if (this.#model !== undefined) checkedMerge(this.#model, origin, after)
      this.#lastDocument = after
      return [key, ...changeArguments(origin, after)]
    }
    return this.#write(this.#request('put_change', args, options))
  }

  /** Returns the newest revision of a key, and locks the key. If there is none, inserts the document. */
  getOrInsert(key: string, document: Writable<D, I>, options: Waiting = {}): Answer<M, Record<D>> {
    const waiting = countdown(options)
    const get = () => {
      checkOptions(options)
      return this.get(key, { ...waiting(), forUpdate: true })
    }
    const insert = () => this.insert(document, { ...waiting(), key })
    function* steps(): Steps<Record<D>> {
      const found = yield* getOrInsertSteps<Record<D> | string>(get, insert)
      return typeof found === 'string' ? yield get() : found
    }
    return this.#line.sequence(this.#handle, steps())
  }

  /**
   * Returns the newest revision, or `null`. Use `forUpdate` if the transaction will change the record. It locks the key for
   * writing, so that concurrent transactions take turns. Otherwise most of them run again.
   */
  get(key: string, options: { forUpdate?: boolean } & Waiting = {}): Answer<M, Record<D> | null> {
    const args = () => {
      checkOptions(options, 'forUpdate')
      return [keyOf(key), options.forUpdate]
    }
    return this.#line.ask(this.#request('get', args, options), this.#read)
  }

  /** @internal Commits the transaction. Returns the record that it has written last under `key`. */
  commit(key: string): Answer<M, Record<D>> {
    const request = committing(this.#handle, this.#terms, this.name, () => [key])
    return this.#line.ask(request, answer => readCommitted(answer, this.#model, this.#lastDocument))
  }

  /** Returns records sorted by key. */
  scan(options: ScanOptions & Waiting = {}): Found<M, Record<D>> {
    const request = (limit?: number) =>
      this.#request('scan', () => scanArguments(options, limit), options)
    return this.#found(request, listed(this.#model) as (answer: Reader) => Record<D>)
  }

  /** Returns the records that match a filter. */
  find<S extends string>(
    filter?: Filter<D, S>,
    options?: FindOptions<D> & { fields?: undefined } & Waiting,
  ): Found<M, Record<D>>
  /** With `fields`, the documents have only those fields. */
  find<S extends string>(
    filter?: Filter<D, S>,
    options?: FindOptions<D> & Waiting,
  ): Found<M, Record<Part<D>>>
  find<S extends string>(
    filter: Filter<D, S> = {},
    options: FindOptions<D> & Waiting = {},
  ): Found<M, Record<any>> {
    return this.#find(filter, options, listed(this.#model))
  }

  #find(
    filter: object = {},
    options: FindOptions<D> & Waiting,
    read: (answer: Reader) => Record<D> | null,
  ): Found<M, Record<D>> {
    const request = (limit?: number) =>
      this.#request('find', () => findArguments(filter, options, limit), options)
    return this.#found(request, queried(read, this.#model, options.fields))
  }

  /** Returns the first record that matches a filter, or `null`. */
  findOne<S extends string>(
    filter: Filter<D, S>,
    options: { sort?: Order<D> | Order<D>[] } & Waiting = {},
  ): Answer<M, Record<D> | null> {
    return this.#find(filter, options, this.#read).first() as Answer<M, Record<D> | null>
  }

  /** Returns the number of keys, or of records that match a filter. */
  count<S extends string>(filter?: Filter<D, S>, options: Waiting = {}): Answer<M, number> {
    const args = () => {
      checkOptions(options, 'timeoutMs')
      return [filter && new Encoded(filter, true)]
    }
    return this.#line.ask(this.#request('count', args, options), answer => answer.value() as number)
  }

  /** Groups records, like `Collection.aggregate`. */
  aggregate<S extends string>(options: AggregateOptions<D, S> & Waiting = {}): Answer<M, Group[]> {
    const request = this.#request(
      'aggregate',
      () => aggregateArguments(options, arguments[1]),
      options,
    )
    return this.#line.ask(request, readGroups)
  }
}
