// Transactions, which commit all their writes atomically.

import type { Answer, Found, Line, Mode, Options, Waiting } from './line.js'
import { checkOptions, keyOf, optionalWholeOf, textOf } from './arguments.js'
import type { Collection } from './collection.js'
import { BlockDBError, invalid } from './errors.js'
import { type CommitInfo, readInfo } from './info.js'
import { documentOf, type Model, modelled, modelOf } from './models.js'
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
import { type Document, readRecord, type Record } from './records.js'
import { type Argument, Encoded } from './writer.js'

/** Options of a transaction. */
export interface TransactionOptions {
  /** Read from a snapshot without locks. Writes are rejected. */
  readOnly?: boolean
  /** Time after which an open transaction is rolled back, in milliseconds (default 30,000, at most one hour). */
  timeoutMs?: number
  /** Maximum time that a call waits for a lock, in milliseconds (default 30,000). */
  lockTimeoutMs?: number
}

/** An open transaction. Without `commit`, it is rolled back. */
export class Transaction<M extends Mode = 'async'> {
  readonly #line: Line<M>
  readonly #handle: Handle
  readonly #database: Handle

  /** @internal */
  constructor(line: Line<M>, handle: Handle, database: Handle) {
    this.#database = database
    this.#line = line
    this.#handle = handle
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
      textOf('name', name),
      modelOf(model) ?? own,
    )
  }

  /** @internal */
  get handle(): Handle {
    return this.#handle
  }

  /** Commits all writes atomically. */
  commit(): Answer<M, CommitInfo> {
    return this.#line.ask({ handle: this.#handle, operation: 'commit' }, readInfo<CommitInfo>)
  }

  /** Rolls the transaction back. Further calls have no effect. */
  rollback(): Answer<M, void> {
    return this.#line.ask({ handle: this.#handle, operation: 'rollback' }, () => {})
  }

  /** Restarts the transaction after `conflict` or `deadlock`. It keeps its age, so that it now has priority. */
  again(): Answer<M, Transaction<M>> {
    const request = { handle: this.#handle, operation: 'again' }
    return this.#line.hold(request, handle => new Transaction(this.#line, handle, this.#database))
  }

  /**
   * @internal Returns the transaction for the next attempt after `error`, or `null` if the error is final. This
   * transaction is rolled back in both cases.
   */
  retry(error: unknown): Answer<M, Transaction<M> | null> {
    const code = error instanceof BlockDBError ? error.code : undefined
    const request = { handle: this.#handle, operation: 'retry', with: () => [code] }
    return this.#line.holdAny(
      request,
      handle => handle && new Transaction(this.#line, handle, this.#database),
    )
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

/** A collection within a transaction. */
export class TransactionCollection<D extends object = Document, M extends Mode = 'async', I = D> {
  readonly #line: Line<M>
  readonly #handle: Handle
  readonly #model: Model<D, unknown> | undefined
  readonly #read: (answer: Reader) => Record<D> | null
  readonly name: string

  /** @internal */
  constructor(line: Line<M>, handle: Handle, name: string, model?: Model<D, I>) {
    this.#model = model
    this.#read = modelled(model)
    this.#line = line
    this.#handle = handle
    this.name = name
  }

  #request(operation: string, args: () => Argument[], options?: Options) {
    return { handle: this.#handle, operation, collection: this.name, with: args, options }
  }

  /** Inserts a document under a new key. Returns the key. */
  insert(document: D | I, options: { key?: string } & Waiting = {}): Answer<M, string> {
    const request = this.#request(
      'insert',
      () => {
        checkOptions(options, 'key')
        return [options.key && keyOf(options.key), new Encoded(documentOf(this.#model, document))]
      },
      options,
    )
    return this.#line.ask(request, answer => answer.value() as string)
  }

  /** Appends the next revision. Returns the key. `expect` also counts uncommitted writes of the transaction. */
  put(
    key: string,
    document: D | I,
    options: { expect?: number } & Waiting = {},
  ): Answer<M, string> {
    const request = this.#request(
      'put',
      () => {
        checkOptions(options, 'expect')
        return [
          keyOf(key),
          new Encoded(documentOf(this.#model, document)),
          optionalWholeOf('expect', options.expect),
        ]
      },
      options,
    )
    return this.#line.ask(request, answer => answer.value() as string)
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
    const request = this.#request('commit', () => [key])
    return this.#line.ask(request, this.#read as (answer: Reader) => Record<D>)
  }

  /** Returns records sorted by key. */
  scan(options: ScanOptions & Waiting = {}): Found<M, Record<D>> {
    const request = (limit?: number) =>
      this.#request('scan', () => scanArguments(options, limit), options)
    return this.#line.found(request, this.#read as (answer: Reader) => Record<D>)
  }

  /** Returns the records that match a filter. */
  find(
    filter?: Filter<D>,
    options?: FindOptions<D> & { fields?: undefined } & Waiting,
  ): Found<M, Record<D>>
  /** With `fields`, the documents have only those fields. */
  find(filter?: Filter<D>, options?: FindOptions<D> & Waiting): Found<M, Record<Part<D>>>
  find(filter: Filter<D> = {}, options: FindOptions<D> & Waiting = {}): Found<M, Record<any>> {
    const request = (limit?: number) =>
      this.#request('find', () => findArguments(filter, options, limit), options)
    // A part of a document has no model.
    const read = options.fields === undefined ? this.#read : readRecord<D>
    return this.#line.found(request, read as (answer: Reader) => Record<D>)
  }

  /** Returns the first record that matches a filter, or `null`. */
  findOne(
    filter: Filter<D>,
    options: { sort?: Order<D> | Order<D>[] } & Waiting = {},
  ): Answer<M, Record<D> | null> {
    return this.find(filter, options).first() as Answer<M, Record<D> | null>
  }

  /** Returns the number of keys, or of records that match a filter. */
  count(filter?: Filter<D>, options: Waiting = {}): Answer<M, number> {
    const args = () => {
      checkOptions(options, 'timeoutMs')
      return [filter && new Encoded(filter, true)]
    }
    return this.#line.ask(this.#request('count', args, options), answer => answer.value() as number)
  }

  /** Groups records, like `Collection.aggregate`. */
  aggregate(options: AggregateOptions<D> & Waiting = {}): Answer<M, Group[]> {
    const request = this.#request(
      'aggregate',
      () => aggregateArguments(options, arguments[1]),
      options,
    )
    return this.#line.ask(request, readGroups)
  }
}
