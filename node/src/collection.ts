// A collection: the operations on its records, log and settings. They are the same for embedded databases and
// servers, and in `blockdb` and `blockdb/sync`.

import {
  type FindVerifiedOptions,
  proveFindArguments,
  type ProveFindOptions,
  type VerifiedCount,
} from './answers.js'
import {
  checkOptions,
  keyOf,
  keysOf,
  limitOf,
  namesOf,
  only,
  optionalTextOf,
  optionalWholeOf,
  textOf,
  wholeOf,
} from './arguments.js'
import { type Change, readChange } from './changes.js'
import {
  type Answer,
  type BoundNaming,
  type Following,
  type Replayed,
  type Found,
  getOrInsertSteps,
  type Given,
  type Line,
  type Mode,
  type Naming,
  type Options,
  type Request,
  type Source,
  type Steps,
  type Waiting,
  type Write,
  writeOf,
} from './line.js'
import { checkIndexFields, schemaOf } from './declaration.js'
import { line as direct } from './direct.js'
import { invalid } from './errors.js'
import {
  type AgainstReport,
  type BlockInfo,
  type CollectionInfo,
  type Cosigned,
  type DueRecords,
  type EraseResult,
  type Explain,
  type HoldInfo,
  type IndexInfo,
  readInfo,
  readVerification,
  type Settings,
  type Stats,
  type TlogExport,
  type VerifyReport,
} from './info.js'
import { countdown } from './limits.js'
import type { Handle } from './native.js'
import {
  documentOf,
  type Model,
  listed,
  modelled,
  modelOf,
  parsedOrRefused,
  queried,
  readCommitted,
  revisionOf,
} from './models.js'
import {
  type EraseOptions,
  type IndexOptions,
  type ProveOptions,
  settingsOf,
  verifyArguments,
  type VerifyOptions,
} from './options.js'
import { indexFieldsOf } from './paths.js'
import { periodArguments, type PeriodOptions, type PeriodReport, readPeriod } from './periods.js'
import { type Named, performing, readAnswer } from './perform.js'
import {
  type AggregateOptions,
  aggregateArguments,
  type Field,
  type Filter,
  type FindOptions,
  findArguments,
  type Group,
  type IndexFields,
  MOMENT,
  type Moment,
  momentOf,
  type Order,
  type Page,
  type Part,
  type Place,
  placeOf,
  readGroups,
  type ScanOptions,
  scanArguments,
  SEARCH,
  type SearchOptions,
} from './queries.js'
import { type FeedEvent, type FeedRecord, itemOf, readEvent, type Removal } from './events.js'
import type { Reader } from './reader.js'
import {
  type BulkResult,
  type Document,
  type Item,
  readRecord,
  type Record,
  type Writable,
} from './records.js'
import { hideInChange } from './shown.js'
import { type Begin, update } from './update.js'
import {
  changesArguments,
  type ChangesOptions,
  watchArguments,
  type WatchOptions,
} from './feed-options.js'
import { type Argument, Encoded } from './writer.js'

const PAGE_RECORDS_DEFAULT = 100

/** A handle on a collection, returned by `db.collection(name)` or `db.createCollection(name)`. */
export class Collection<D extends object = Document, M extends Mode = 'async', I = D> {
  readonly #line: Line<M>
  readonly #handle: Handle
  readonly #model: Model<D, unknown> | undefined
  readonly #begin: Begin<M>
  /** Reads a record whose document may have a model. */
  readonly #read: (answer: Reader) => Record<D> | null
  /** Reads one of several records. */
  readonly #readListed: (answer: Reader) => Record<D> | null
  readonly name: string

  /** @internal `begin` begins a transaction of the database. */
  constructor(line: Line<M>, handle: Handle, name: string, begin: Begin<M>, model?: Model<D, I>) {
    this.#line = line
    this.#handle = handle
    this.#begin = begin
    this.#model = modelOf(model)
    this.#read = modelled(this.#model)
    this.#readListed = listed(this.#model)
    this.name = name
  }

  /** @internal */
  get model(): Model<D, unknown> | undefined {
    return this.#model
  }

  /** @internal The handle of the database. */
  get database(): Handle {
    return this.#handle
  }

  #ask<T>(
    operation: string,
    read: (answer: Reader) => T,
    args?: () => Argument[],
    options?: Options,
    write?: Write,
  ): Answer<M, T> {
    return this.#line.ask(this.#request(operation, args, options, write), read)
  }

  /** Executes an operation of the engine by its name. Returns the answer, or its part `field`. */
  #perform<T>(
    operation: string,
    options: Options,
    args?: () => Named,
    field?: string,
  ): Answer<M, T> {
    const own = args ?? only(options, () => ({}))
    const all = () => ({ collection: this.name, ...own() })
    const request = performing(this.#handle, `collection.${operation}`, all, options)
    return this.#line.ask(request, answer => readAnswer<T>(answer, field))
  }

  #request(operation: string, args?: () => Argument[], options?: Options, write?: Write): Request {
    return { handle: this.#handle, operation, collection: this.name, with: args, options, write }
  }

  #found(
    operation: string,
    args: (limit?: number) => Argument[],
    options: Options,
    read = this.#reader(options),
  ): Found<M, Record<D>> {
    const request = (limit?: number) => this.#request(operation, () => args(limit), options)
    return this.#line.found(request, read)
  }

  /** Like `#found`, with the warnings of a verified read. */
  #foundVerified(operation: string, args: () => Argument[], options: Options): Found<M, Record<D>> {
    const afterPage = () => this.#warned(undefined)
    const request = () => ({ ...this.#request(operation, args, options), afterPage })
    return this.#line.found(request, this.#reader(options))
  }

  /** Emits the new warnings of verified reads, and returns `result`. The call does not block. */
  #warned<T>(result: T): T {
    for (const text of direct.ask(this.#request('take_proof_warnings'), readInfo<string[]>)) {
      process.emitWarning(text, 'ProofWarning')
    }
    return result
  }

  /** Returns the function that reads the records of a query. */
  #reader(options: Options, readWhole = this.#readListed): Reads<Record<D>> {
    return queried(readWhole, this.#model, options['fields'])
  }

  #readEvent(answer: Reader): FeedEvent<D> {
    const event = readEvent<D>(answer)
    if (this.#model && event.record) parsedOrRefused(this.#model, event.record)
    return event
  }

  /**
   * Inserts a document under a new key: the given key, or the one in the collection's `keyField`.
   * Without that setting, the default is a new UUIDv7.
   * Fails with `duplicate_key` if the key exists. A repeat with the same `requestId` returns the first record.
   */
  insert(
    document: Writable<D, I>,
    options: { key?: string } & Naming & Waiting = {},
  ): Answer<M, Record<D>> {
    let written: unknown
    return this.#ask(
      'insert',
      answer => readCommitted(answer, this.#model, written),
      () => {
        checkOptions(options, 'key', 'requestId')
        const key = options.key && keyOf(options.key)
        written = documentOf(this.#model, document)
        return [key, new Encoded(written), options.requestId]
      },
      options,
      writeOf(options),
    )
  }

  /**
   * Appends the next revision of a key, or the first revision of a new key. The collection needs the setting
   * `revisions`. If `expect` is given, it must be the number of the newest revision; 0 means that the key must not
   * exist. A repeat with the same `requestId` returns the first record.
   */
  put(
    key: string,
    document: Writable<D, I>,
    options: { expect?: number } & Naming & Waiting = {},
  ): Answer<M, Record<D>> {
    let written: unknown
    return this.#ask(
      'put',
      answer => readCommitted(answer, this.#model, written),
      () => {
        checkOptions(options, 'expect', 'requestId')
        keyOf(key)
        written = revisionOf(this.#model, document)
        const expect = optionalWholeOf('expect', options.expect)
        return [key, new Encoded(written), expect, options.requestId]
      },
      options,
      writeOf(options),
    )
  }

  /**
   * Changes a record: calls `change` with its document, and appends the result. The function returns the new document, or
   * changes the given one and returns nothing. Concurrent updates of a key take turns, so none is lost. If the key does
   * not exist, the function gets `default`; without it, the call fails with `not_found`. The function can run
   * again, as in `db.transaction`. `expect` works as in `put`. A repeat with the same `requestId` returns the first
   * record, and does not run the function. `request` binds the name to what the function does. `timeoutMs` and `signal` limit the whole call, with the function.
   *
   * The fields that the model lacks are kept. A value that is equal before and after the function keeps its stored form,
   * even if the model converts or masks it. To store the model's values, `put` the document.
   *
   * ```js
   * await counters.update('visits', counter => ({ n: counter.n + 1 }), { default: { n: 0 } })
   * ```
   */
  update(
    key: string,
    change: (document: D) => Given<M, D | Record<D> | void>,
    options: { default?: D; expect?: number } & BoundNaming & Waiting = {},
  ): Answer<M, Record<D>> {
    return update(this.#line, this.#begin, this, key, change, options)
  }

  /** Returns the newest revision of a key. If there is none, inserts the document. */
  getOrInsert(key: string, document: Writable<D, I>, options: Waiting = {}): Answer<M, Record<D>> {
    const args = only(options, () => [keyOf(key)])
    const waiting = countdown(options)
    const get = () => this.#ask('get', this.#read, args, waiting())
    const insert = () => this.insert(document, { ...waiting(), key })
    return this.#line.sequence(this.#handle, getOrInsertSteps<Record<D>>(get, insert))
  }

  /** Returns the first record that matches a filter, or `null`. */
  findOne<S extends string>(
    filter: Filter<D, S>,
    options: { sort?: Order<D> | Order<D>[] } & Waiting = {},
  ): Answer<M, Record<D> | null> {
    return this.#find(filter, options, this.#read).first() as Answer<M, Record<D> | null>
  }

  /**
   * Inserts many documents, or pairs of key and document, in batches. Each batch is committed atomically. The first
   * rejected item ends the insert, and nothing of its batch is stored. With `onError: 'skip'`, rejected items are
   * skipped. If `items` throws an error, the items that precede it are inserted. Without `batch`, the items of a slow
   * stream are stored within a second. `timeoutMs` limits each wait for the database, and not the whole call. The
   * `inserted` and `unknownItems` of an error report how far the insert has come.
   */
  insertMany(
    items: Source<M, Item<D, I>>,
    options: { batch?: number; onError?: 'stop' | 'skip' } & Waiting = {},
  ): Answer<M, BulkResult> {
    const request = this.#request(
      'insert_many',
      () => {
        checkOptions(options, 'batch', 'onError')
        const { onError = 'stop' } = options
        if (onError !== 'stop' && onError !== 'skip')
          throw invalid("onError must be 'stop' or 'skip'")
        return [options.batch, onError === 'skip']
      },
      options,
    )
    return this.#line.insertMany(request, items, this.#model)
  }

  /** Returns the newest revision of a key, or the given one; `null` if it does not exist. */
  get(
    key: string,
    options: { revision?: number } & Moment & Waiting = {},
  ): Answer<M, Record<D> | null> {
    return this.#ask(
      'get',
      this.#read,
      () => {
        checkOptions(options, 'revision', ...MOMENT)
        return [keyOf(key), options.revision, momentOf(options)]
      },
      options,
    )
  }

  /** Returns the newest revisions of several keys as of one snapshot, in the given order. */
  getMany(keys: string[], options: Waiting = {}): Answer<M, (Record<D> | null)[]> {
    return this.#ask(
      'get_many',
      readAll(this.#readListed),
      only(options, () => [keysOf(keys)]),
      options,
    )
  }

  /** Returns all revisions of a key, oldest first. */
  history(key: string, options: Waiting = {}): Answer<M, Record<D>[]> {
    return this.#ask(
      'history',
      readAll(this.#readListed as Reads<Record<D>>),
      only(options, () => [keyOf(key)]),
      options,
    )
  }

  /**
   * Returns the keys that differ between two moments, in key order, and then erasures. By default the moments are the
   * beginning and the present. The whole result is in memory, so give `key` or `limit` for a large collection. Fields
   * that the model hides are left out, as in `diffRevisions`.
   * A changed field stays even if the model shows both values alike. In a revision that the model refuses, a text that
   * passes through a transform is shown as `**********`.
   */
  diff(
    options: { after?: Place; until?: Place; key?: string; limit?: number } & Waiting = {},
  ): Answer<M, Change[]> {
    const args = () => {
      checkOptions(options, 'after', 'until', 'key', 'limit')
      return [placeOf(options.after), placeOf(options.until), options.key, limitOf(options.limit)]
    }
    const ask = (waiting: Waiting) => this.#ask('diff', readAll(readChange), args, waiting)
    return this.#shown(ask, options)
  }

  /** Compares two revisions of a key: by default the newest one and the one before it. 0 is the state before the first. */
  diffRevisions(
    key: string,
    options: { from?: number; to?: number } & Waiting = {},
  ): Answer<M, Change> {
    const args = () => {
      checkOptions(options, 'from', 'to')
      return [keyOf(key), optionalWholeOf('from', options.from), optionalWholeOf('to', options.to)]
    }
    const ask = (waiting: Waiting) => this.#ask('diff_revisions', readChange, args, waiting)
    return this.#shown(ask, options)
  }

  /** Returns the changes of `ask` without the fields that the model hides. */
  #shown<T extends Change | Change[]>(
    ask: (waiting: Waiting) => Answer<M, T>,
    options: Waiting,
  ): Answer<M, T> {
    const model = this.#model
    if (model === undefined) return ask(options)
    const waiting = countdown(options)
    const get = (key: string, revision: number) =>
      this.#ask('get', readRecord, () => [key, revision, undefined], waiting())
    const steps = function* (): Steps<T> {
      const changes: Change | Change[] = yield ask(waiting())
      for (const change of [changes].flat()) yield* hideInChange(change, model, get)
      return changes as T
    }
    return this.#line.sequence(this.#handle, steps())
  }

  /** Returns records sorted by key. */
  scan(options: ScanOptions & Waiting = {}): Found<M, Record<D>> {
    return this.#found('scan', limit => scanArguments(options, limit), options)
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
    return this.#find(filter, options, this.#readListed)
  }

  #find(
    filter: object = {},
    options: FindOptions<D> & Waiting,
    read: Reads<Record<D> | null>,
  ): Found<M, Record<D>> {
    const args = (limit?: number) => findArguments(filter, options, limit)
    return this.#found('find', args, options, this.#reader(options, read))
  }

  /**
   * Returns a page of matching records, for callers that pass pages on. `limit` is 100 by default, and at most 1,000. All
   * pages show the same snapshot. `skip` applies to the first page.
   */
  page<S extends string>(
    filter?: Filter<D, S>,
    options?: FindOptions<D> & { fields?: undefined; cursor?: string | null } & Waiting,
  ): Answer<M, Page<D>>
  /** With `fields`, the documents have only those fields. */
  page<S extends string>(
    filter?: Filter<D, S>,
    options?: FindOptions<D> & { cursor?: string | null } & Waiting,
  ): Answer<M, Page<Part<D>>>
  page<S extends string>(
    filter: Filter<D, S> = {},
    options: FindOptions<D> & { cursor?: string | null } & Waiting = {},
  ): Answer<M, Page<any>> {
    const read = (answer: Reader) => {
      const nextCursor = answer.value() as string | null
      return { records: readAll(this.#reader(options))(answer), nextCursor }
    }
    return this.#ask(
      'page',
      read,
      () => {
        checkOptions(options, 'skip', 'limit', 'cursor', 'sort', 'fields', ...SEARCH)
        const { limit = PAGE_RECORDS_DEFAULT, cursor, ...rest } = options
        return [...findArguments(filter, rest), limitOf(limit), cursor]
      },
      options,
    )
  }

  /** Runs a query. Returns its plan and the amount of data read. */
  explain<S extends string>(
    filter: Filter<D, S> = {},
    options: FindOptions<D> & Waiting = {},
  ): Answer<M, Explain> {
    return this.#ask('explain', readInfo<Explain>, () => findArguments(filter, options), options)
  }

  /** Returns the number of keys, or of records that match a filter. */
  count<S extends string>(
    filter?: Filter<D, S>,
    options: SearchOptions & Waiting = {},
  ): Answer<M, number> {
    return this.#ask(
      'count',
      readValue<number>,
      () => {
        checkOptions(options, ...SEARCH)
        return [filter && new Encoded(filter, true), momentOf(options), options.allRevisions]
      },
      options,
    )
  }

  /**
   * Groups records, and returns the number of records and other values of each group.
   *
   * ```js
   * await events.aggregate({ by: 'user', sum: 'cents', sort: '-sum.cents', limit: 10 })
   * // [{ by: { user: 'u1' }, count: 2, sum: { cents: 1500 } }, …]
   * ```
   */
  aggregate<S extends string>(options: AggregateOptions<D, S> & Waiting = {}): Answer<M, Group[]> {
    const args = () => aggregateArguments(options, arguments[1])
    return this.#ask('aggregate', readGroups, args, options)
  }

  /** Returns all revisions and removals in commit order, up to the present. Pass the `cursor` of one as `after` to continue. */
  changes<S extends string>(
    options: ChangesOptions<D, S> & Waiting = {},
  ): Replayed<M, FeedRecord<D> | Removal> {
    return this.#line.replayed(
      limit => this.#request('changes', () => changesArguments(options, limit), options),
      answer => itemOf(this.#readEvent(answer)),
    )
  }

  /** Like `changes`, but without end: returns events from now on, or after `after`. */
  watch<S extends string>(options: WatchOptions<D, S> & Waiting = {}): Following<M, FeedEvent<D>> {
    const request = this.#request('watch', () => watchArguments(options), options)
    return this.#line.following(request, answer => this.#readEvent(answer))
  }

  /** Seals pending records and waits for the block. Returns the newest block, or `null` if the log is empty. */
  seal(options: Waiting = {}): Answer<M, BlockInfo | null> {
    return this.#perform('seal', options, undefined, 'block')
  }

  /** Returns the header of a block. */
  block(id: number, options: Waiting = {}): Answer<M, BlockInfo> {
    return this.#perform(
      'block',
      options,
      only(options, () => ({ block: wholeOf('id', id) })),
    )
  }

  /** Seals pending records, signs the log and returns the checkpoint, a C2SP signed note. */
  checkpoint(options: Waiting = {}): Answer<M, string> {
    return this.#perform('checkpoint', options, undefined, 'note')
  }

  /** Returns the receipt of a record. `check` needs only the receipt and a verifier key. */
  prove(key: string, options: ProveOptions & Waiting = {}): Answer<M, Buffer> {
    return this.#ask(
      'prove',
      readValue<Buffer>,
      () => {
        checkOptions(options, 'revision', 'since', 'block', 'cose')
        return [keyOf(key), options.revision, options.since, options.block, options.cose]
      },
      options,
    )
  }

  /** Returns the proof that the log of `toSize` leaves continues the one of `fromSize` (RFC 9162 section 2.1.4). */
  consistency(
    fromSize: number,
    toSize: number,
    options: Waiting = {},
  ): Answer<M, { heldSize: number; path: Buffer[] }> {
    const read = (answer: Reader) => ({
      heldSize: answer.value() as number,
      path: readAll(readValue<Buffer>)(answer),
    })
    const args = only(options, () => [wholeOf('fromSize', fromSize), wholeOf('toSize', toSize)])
    return this.#ask('consistency', read, args, options)
  }

  /**
   * Signs the log, asks witnesses to cosign the checkpoint, and stores their signatures. Each witness is its URL, a space
   * and its verifier key. `policy` is `all`, `any`, or a number; the default is `all`. Fails with `unavailable` if fewer
   * have signed, and with `integrity_violation` if a witness has signed another history of the log. This process sends
   * the requests, also for a server's database.
   */
  askWitnesses(
    witnesses: string | string[],
    options: { policy?: string } & Waiting = {},
  ): Answer<M, Cosigned> {
    return this.#ask(
      'ask_witnesses',
      readInfo<Cosigned>,
      () => {
        checkOptions(options, 'policy')
        return [namesOf('witnesses', witnesses), options.policy]
      },
      options,
    )
  }

  /**
   * Checks that the log contains everything that a checkpoint from another place has signed. `note` is the text of the
   * checkpoint, for example of a published one. The log must also continue the checkpoint that `state` remembers. Fails
   * with `integrity_violation` if the log was rolled back or rewritten. Needs a `verifierKey`.
   */
  verifyAgainst(note: string, options: Waiting = {}): Answer<M, AgainstReport> {
    const args = only(options, () => [textOf('note', note)])
    return this.#ask('verify_against', readInfo<AgainstReport>, args, options)
  }

  /** Returns the newest revision of a key after checking the proof that it is in the log. Needs a `verifierKey`. */
  getVerified(key: string, options: Waiting = {}): Answer<M, Record<D>> {
    return this.#ask(
      'get_verified',
      answer => this.#warned((this.#read as Reads<Record<D>>)(answer)),
      only(options, () => [keyOf(key)]),
      options,
    )
  }

  /**
   * Returns records in sequence order after checking their proofs, and that none between `after` and `until` is
   * missing.
   */
  scanVerified(options: { after?: number; until?: number } & Waiting = {}): Found<M, Record<D>> {
    return this.#foundVerified(
      'scan_verified',
      () => {
        checkOptions(options, 'after', 'until')
        const { after, until } = options
        return [optionalWholeOf('after', after), optionalWholeOf('until', until)]
      },
      options,
    )
  }

  /**
   * Makes an index provable, and with it the collection. Totals add up the field `sum`. From now on, a record is refused
   * if it has an array in a field of the index, or another value than an amount or `null` in `sum`.
   */
  makeProvable(index: string, options: { sum?: Field<D> } & Waiting = {}): Answer<M, IndexInfo> {
    return this.#perform('make_provable', options, () => {
      checkOptions(options, 'sum')
      return { index: textOf('index', index), sum: optionalTextOf('sum', options.sum) }
    })
  }

  /**
   * Returns an answer: the records of a filter or their totals, with the proof that nothing was left out. `checkAnswer`
   * needs only the answer and a verifier key. The filter is a condition on `$key`. Or it has equalities on the first
   * fields of a provable index, and at most one range or `$prefix` on the next one. Fails with `precondition_failed` if
   * the collection cannot prove it.
   */
  proveFind<S extends string>(
    filter: Filter<D, S>,
    options: ProveFindOptions<D> & Waiting = {},
  ): Answer<M, Buffer> {
    const args = () => proveFindArguments(filter, options)
    return this.#ask('prove_find', readValue<Buffer>, args, options)
  }

  /**
   * Returns the records of a filter as `proveFind` proves them, and verifies that none is changed or left out. The result
   * is complete only if the iteration ends without an error. Erased records are left out. Needs a `verifierKey`.
   */
  findVerified<S extends string>(
    filter: Filter<D, S>,
    options: FindVerifiedOptions & Waiting = {},
  ): Found<M, Record<D>> {
    return this.#foundVerified(
      'find_verified',
      () => {
        checkOptions(options, 'history', 'asOfSeq')
        return [new Encoded(filter, true), options.history, options.asOfSeq]
      },
      options,
    )
  }

  /** Returns the number of the records of a filter, and the sum of their field `sum`, verified like `findVerified`. */
  countVerified<S extends string>(
    filter: Filter<D, S>,
    options: { sum?: Field<D> } & Waiting = {},
  ): Answer<M, VerifiedCount> {
    return this.#ask(
      'count_verified',
      answer => this.#warned(readInfo<VerifiedCount>(answer)),
      () => {
        checkOptions(options, 'sum')
        return [new Encoded(filter, true), optionalTextOf('sum', options.sum)]
      },
      options,
    )
  }

  /** Returns identity, settings and size. */
  describe(options: Waiting = {}): Answer<M, CollectionInfo> {
    return this.#perform('describe', options)
  }

  /** Returns the statistics of the collection. */
  stats(options: Waiting = {}): Answer<M, Stats> {
    return this.#perform('stats', options)
  }

  /** Changes settings of the collection. */
  configure(settings: Settings, options: Waiting = {}): Answer<M, CollectionInfo> {
    return this.#perform(
      'configure',
      options,
      only(options, () => ({ changes: settingsOf(settings) })),
    )
  }

  /** Sets the JSON Schema for new documents (see `docs/guides/schema.md`). Returns its version. */
  setSchema(schema: object, options: Waiting = {}): Answer<M, number> {
    return this.#perform(
      'set_schema',
      options,
      only(options, () => ({ schema: schemaOf(schema) })),
      'version',
    )
  }

  /**
   * Creates an index and waits until it is ready. `fields` are dotted paths, in an array or separated by commas. A leading
   * `-` sorts in descending order.
   */
  createIndex<S extends string>(
    name: string,
    fields: IndexFields<D, S>,
    options: IndexOptions & Waiting = {},
  ): Answer<M, IndexInfo> {
    return this.#perform('create_index', options, () => {
      checkOptions(options, 'unique', 'sparse', 'background', 'ifNotExists')
      const names = indexFieldsOf(fields)
      checkIndexFields(this.#model, names, options.unique === true)
      return {
        name: textOf('name', name),
        fields: names,
        unique: options.unique,
        sparse: options.sparse,
        background: options.background,
        if_not_exists: options.ifNotExists,
      }
    })
  }

  dropIndex(name: string, options: Waiting = {}): Answer<M, void> {
    return this.#perform(
      'drop_index',
      options,
      only(options, () => ({ index: textOf('name', name) })),
    )
  }

  /** Returns the indexes with their build progress. */
  indexes(options: Waiting = {}): Answer<M, IndexInfo[]> {
    return this.#perform('indexes', options, undefined, 'indexes')
  }

  /**
   * Erases the documents of records for ever. Reading such a record fails with `erased`. Keys, times and hashes stay in
   * the log, so that all proofs remain valid. If a retention rule or a legal hold protects a record, the call fails
   * with `retained` and nothing is erased.
   */
  erase(keys: string | string[], options: EraseOptions & Waiting): Answer<M, EraseResult> {
    return this.#ask(
      'erase',
      readInfo<EraseResult>,
      () => {
        checkOptions(options, 'reason', 'revision', 'allRevisions', 'background')
        return [
          keysOf(typeof keys === 'string' ? [keys] : keys),
          textOf('reason', options?.reason),
          options.revision,
          options.allRevisions,
          options.background,
        ]
      },
      options,
      'unnamed',
    )
  }

  /**
   * Sets a legal hold: nobody can erase the records until it is released. Without `keys` and `filter`, it protects all
   * records.
   */
  hold<S extends string>(
    name: string,
    options: { keys?: string[]; filter?: Filter<D, S> } & Waiting = {},
  ): Answer<M, void> {
    return this.#perform('hold', options, () => {
      checkOptions(options, 'keys', 'filter')
      const { keys, filter } = options
      return {
        name: textOf('name', name),
        keys: keys && keysOf(keys),
        filter: filter && new Encoded(filter, true),
      }
    })
  }

  /** Releases a legal hold. It needs `confirm` if records then expire at once. */
  release(name: string, options: { confirm?: boolean } & Waiting = {}): Answer<M, void> {
    return this.#perform('release', options, () => {
      checkOptions(options, 'confirm')
      return { hold: textOf('name', name), confirm: options.confirm }
    })
  }

  /** Returns the legal holds, the oldest first. */
  holds(options: Waiting = {}): Answer<M, HoldInfo[]> {
    return this.#perform('holds', options, undefined, 'holds')
  }

  /** Returns how many records will be erased within the next `days` days, because of the setting `retainMaxDays`. */
  due(days = 0, options: Waiting = {}): Answer<M, DueRecords> {
    return this.#perform(
      'due',
      options,
      only(options, () => ({ days: wholeOf('days', days) })),
    )
  }

  /** Re-hashes the collection and compares it with the stored hashes and signatures. Writes nothing. */
  verify(options: VerifyOptions & Waiting = {}): Answer<M, VerifyReport> {
    const request = {
      handle: this.#handle,
      operation: 'verify',
      with: () => verifyArguments(this.name, options),
      options,
    }
    return this.#line.ask(request, readVerification)
  }

  /** Writes every revision and erasure of a period to a file, with the proof that none is missing. `checkPeriod` checks it. */
  provePeriod(path: string, options: PeriodOptions & Waiting = {}): Answer<M, PeriodReport> {
    return this.#ask('prove_period', readPeriod, () => periodArguments(path, options), options)
  }

  /** Exports the log to a folder on this machine, in the layout of C2SP tlog-tiles. */
  exportTlog(folder: string, options: Waiting = {}): Answer<M, TlogExport> {
    return this.#ask(
      'export_tlog',
      readInfo<TlogExport>,
      only(options, () => [textOf('folder', folder)]),
      options,
    )
  }
}

type Reads<T> = (answer: Reader) => T

function readValue<T>(answer: Reader): T {
  return answer.value() as T
}

/** Reads items to the end of the response. */
function readAll<T>(read: Reads<T>): Reads<T[]> {
  return answer => {
    const all: T[] = []
    while (answer.left > 0) all.push(read(answer))
    return all
  }
}
