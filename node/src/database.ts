// A database in this process or on a server, with the same operations.

import { checkOptions, namesOf, only, textOf } from './arguments.js'
import { Collection } from './collection.js'
import { declarationOf, emitDeclarationWarnings } from './declaration.js'
import {
  type ArchiveReport,
  type BackupReport,
  type CollectionInfo,
  type Dropped,
  type EncryptionStatus,
  type ExpiryReport,
  type PublishedReport,
  readInfo,
  readVerification,
  type Recovery,
  type Settings,
  type Stats,
  type SubjectExport,
  type SubjectReport,
  type VerifyReport,
} from './info.js'
import { type Limit, Terms } from './limits.js'
import {
  type Answer,
  boundName,
  type Following,
  type Replayed,
  type Given,
  type Line,
  type Mode,
  type Naming,
  type Waiting,
  writeOf,
} from './line.js'
import { isModel, type Model } from './models.js'
import type { Handle } from './native.js'
import {
  type IndexOptions,
  type PublishedOptions,
  type SubjectOptions,
  verifyArguments,
  type VerifyOptions,
} from './options.js'
import {
  type Operation,
  operationArguments,
  type OperationResults,
  readResults,
} from './operations.js'
import { type Named, performing, readAnswer } from './perform.js'
import { type IndexFields, type KeyField } from './queries.js'
import type { Reader } from './reader.js'
import { type FeedEvent, readEvent } from './events.js'
import {
  changesArguments,
  type ChangesOptions,
  type FeedOptions,
  watchArguments,
  type WatchOptions,
} from './feed-options.js'
import type { Document } from './records.js'
import { Transaction, type TransactionOptions } from './transaction.js'
import {
  exportArguments,
  type ExportOptions,
  type ExportReport,
  importArguments,
  type ImportOptions,
  type ImportPreview,
  type ImportReport,
  readPreview,
} from './transfer.js'
import { type Argument } from './writer.js'

/** What to do with the archive of a database. A call needs `takeOver` or `clean`. */
export interface ArchiveOptions {
  /** Make this database the owner of its objects. Other copies of it cannot change them any more. */
  takeOver?: boolean
  /** With `takeOver` and `clean`: the folder of a copy that was given up, as the notes name it. Its objects count as unused. */
  folder?: string
  /** Find the unused objects, and read all others. */
  clean?: boolean
  /** With `clean`: delete the unused objects. Read the `notes` of a report without it first. */
  confirm?: boolean
}

/** Settings and schema of a collection. */
export interface CollectionOptions extends Settings {
  /** JSON Schema for new documents, see `docs/guides/schema.md`. `z.toJSONSchema` makes one from a type of zod. */
  schema?: object
  /** Accept an existing collection with the same settings, and give it the schema and the indexes that it lacks. */
  ifNotExists?: boolean
}

/** The options of `createCollection`. */
export interface Declaration<
  D extends object = Document,
  S = string,
  J = S,
> extends CollectionOptions {
  /** The indexes by their names: the fields as `createIndex` takes them, or options with the fields. */
  indexes?: { [name: string]: IndexFields<D, S, J> | DeclaredIndex<D, S, J> }
}

/** An index with options, in the declaration of a collection. */
export interface DeclaredIndex<D extends object = Document, S = string, J = S> extends Omit<
  IndexOptions,
  'ifNotExists'
> {
  fields: IndexFields<D, S, J>
}

/** `T`, without being a source of its inference. The built-in `NoInfer` needs TypeScript 5.4. */
type NotInferred<T> = [T][T extends unknown ? 0 : never]

/** An open database, returned by `open` or `connect`. */
export class Database<M extends Mode = 'async'> {
  readonly #line: Line<M>
  readonly #handle: Handle
  /** The recovery report of opening. `null` for a database on a server or in another process; see `stats` there. */
  readonly recovery: Recovery | null

  /** @internal */
  constructor(line: Line<M>, handle: Handle, recovery: Recovery | null) {
    this.#line = line
    this.#handle = handle
    this.recovery = recovery
  }

  #ask<T>(
    operation: string,
    read: (answer: Reader) => T,
    args?: () => Argument[],
    options?: Waiting,
  ): Answer<M, T> {
    return this.#line.ask({ handle: this.#handle, operation, with: args, options }, read)
  }

  /** Executes an operation of the engine by its name. Returns the answer, or its part `field`. */
  #perform<T>(
    operation: string,
    options: Waiting,
    args?: () => Named,
    field?: string,
  ): Answer<M, T> {
    const request = performing(
      this.#handle,
      `database.${operation}`,
      args ?? only(options, () => ({})),
      options,
    )
    return this.#line.ask(request, answer => readAnswer<T>(answer, field))
  }

  /**
   * Creates a collection, and waits for its indexes. `model` is the type of its documents, as in `collection`. Fails with
   * `collection_exists` if it exists, unless `ifNotExists` is set and it has the settings that the call names.
   *
   * With `ifNotExists`, call it at each start. An existing collection gets a new schema if `setSchema` accepts it, and the
   * indexes that it lacks. An earlier schema of the collection leaves the current one in place. No index is dropped. A
   * process warning named `DeclarationWarning` reports each part of the declaration that is not applied.
   */
  createCollection<
    D extends object = Document,
    I = D,
    S extends string = string,
    J extends string = string,
  >(
    name: string,
    model: Model<D, I>,
    options?: Declaration<NotInferred<D>, S, J> & {
      keyField?: KeyField<NotInferred<D>, S> | null
    } & Waiting,
  ): Answer<M, Collection<D, M, I>>
  createCollection<D extends object = Document>(
    name: string,
    options?: Declaration<NotInferred<D>, never> & Waiting,
  ): Answer<M, Collection<D, M>>
  createCollection(
    name: string,
    first: Model<object, unknown> | (Declaration<any> & Waiting) = {},
    second: Declaration<any> & Waiting = {},
  ): Answer<M, Collection<object, M, unknown>> {
    const [model, options] = isModel(first) ? [first, second] : [undefined, first]
    const args = () => declarationOf(name, model, options)
    const request = performing(this.#handle, 'database.create_collection', args, options)
    return this.#line.ask(request, answer => {
      emitDeclarationWarnings(answer)
      return this.collection(name, model)
    })
  }

  /**
   * Returns a handle on a collection without I/O. The first operation fails with `collection_not_found` if the
   * collection does not exist. Only `default` is created by the first write. `model` is the type of its documents, for
   * example an object type of zod: `db.collection('events', Event)`.
   */
  collection<D extends object = Document, I = D>(
    name = 'default',
    model?: Model<D, I>,
  ): Collection<D, M, I> {
    const begin = (options: TransactionOptions, limit?: Limit) =>
      this.#begin(options, limit, 'begin_update')
    return new Collection<D, M, I>(this.#line, this.#handle, textOf('name', name), begin, model)
  }

  /** Returns the collections whose names begin with `prefix`. */
  collections(options: { prefix?: string } & Waiting = {}): Answer<M, CollectionInfo[]> {
    return this.#ask(
      'collections',
      readInfo<CollectionInfo[]>,
      () => {
        checkOptions(options, 'prefix')
        return [options.prefix ?? '']
      },
      options,
    )
  }

  /** Hides a collection and releases its name. `purge` deletes its documents immediately; its proofs are kept. */
  dropCollection(name: string, options: { purge?: boolean } & Waiting = {}): Answer<M, Dropped> {
    return this.#perform('drop_collection', options, () => {
      checkOptions(options, 'purge')
      return { collection: textOf('name', name), purge: options.purge }
    })
  }

  /**
   * Reads files into a collection, which is created if it does not exist. `files` are files, folders or patterns on this
   * machine, with JSON in any layout, CSV, or the exports of other databases. The report has `notes` about what was
   * guessed or converted. The first rejected document ends the import with its error, unless `onError` is `'skip'`.
   * Earlier batches stay stored, also after `signal` has aborted the call. With `state`, the next call continues there.
   *
   * ```js
   * const { inserted, notes } = await db.importFiles('sales', 'sales.csv', { keyField: 'number' })
   * ```
   */
  importFiles(
    name: string,
    files: string | string[],
    options: ImportOptions & Waiting = {},
  ): Answer<M, ImportReport> {
    const args = () => importArguments(name, files, options)
    const request = { handle: this.#handle, operation: 'import_files', with: args, options }
    return this.#line.ask({ ...request, write: 'unnamed' }, readInfo<ImportReport>)
  }

  /** Reads files like `importFiles`, but stores nothing. It does not check the schema, nor whether keys exist. */
  previewImport(
    name: string,
    files: string | string[],
    options: ImportOptions & Waiting = {},
  ): Answer<M, ImportPreview> {
    const args = () => importArguments(name, files, options)
    return this.#ask('preview_import', readPreview, args, options)
  }

  /**
   * Writes the records of a collection to a file on this machine, by default all revisions as JSON lines. An existing file
   * is replaced when the export is complete. A name that ends with `.gz` or `.zst` compresses it.
   */
  exportFile(
    name: string,
    path: string,
    options: ExportOptions & Waiting = {},
  ): Answer<M, ExportReport> {
    const args = () => exportArguments(name, path, options)
    return this.#ask('export_file', readInfo<ExportReport>, args, options)
  }

  /**
   * Erases the records of all collections that are about one person, and returns a report. The schemas of the
   * collections mark the fields that identify a person with `"x-subject": true`. `reason` stays in the logs for ever, so
   * it must not contain personal data. If the call is interrupted, repeat it with the same reason.
   * The call also succeeds if nothing matches, so check `outcome`. `dryRun` only counts.
   */
  eraseSubject(
    subject: string,
    options: { reason: string; dryRun?: boolean } & SubjectOptions & Waiting,
  ): Answer<M, SubjectReport> {
    return this.#perform('erase_subject', options, () => {
      checkOptions(options, 'reason', 'dryRun', 'tenant', 'on', 'allRevisions')
      return {
        subject: textOf('subject', subject),
        reason: textOf('reason', options?.reason),
        tenant: options.tenant,
        on: namesOf('on', options.on),
        all_revisions: options.allRevisions,
        dry_run: options.dryRun,
      }
    })
  }

  /**
   * Returns the records of all collections that are about one person. If the result has a `cursor`, repeat the call with
   * it to get more records.
   */
  exportSubject(
    subject: string,
    options: { cursor?: string | null } & SubjectOptions & Waiting = {},
  ): Answer<M, SubjectExport> {
    return this.#perform('export_subject', options, () => {
      checkOptions(options, 'cursor', 'tenant', 'on', 'allRevisions')
      return {
        subject: textOf('subject', subject),
        tenant: options.tenant,
        on: namesOf('on', options.on),
        all_revisions: options.allRevisions,
        cursor: options.cursor,
      }
    })
  }

  /**
   * Runs a function in a transaction and commits it. If a conflict, a deadlock or a restart of the server aborts the
   * transaction, the function runs again, whatever it has thrown. This continues until `timeoutMs` has passed since the
   * first attempt, but at least six times. Otherwise an error rolls the transaction back and is thrown.
   *
   * If a transaction with the same `requestId` has committed, the call fails with the reason `already_committed`, and does
   * not run the function. The error has the first `commit`. `signal` ends the whole call. `timeoutMs` applies to each attempt.
   *
   * Use only `tx` inside the function: a write through `db` is rejected with `invalid_argument`, and so is a read that
   * would wait for the transaction's locks. If the function returns an iterator, it is read before the commit, and must not
   * have more than 10,000 items.
   *
   * ```js
   * await db.transaction(async tx => {
   *   await tx.collection('accounts').update('ada', it => ({ ...it, cents: it.cents - 200 }))
   *   await tx.collection('transfers').insert({ payer: 'ada', cents: 200 })
   * })
   * ```
   */
  transaction<T>(
    body: (tx: Transaction<M>) => Given<M, T>,
    options: TransactionOptions = {},
  ): Answer<M, T> {
    return this.#line.transact(
      limit => this.#begin(options, limit),
      body,
      (tx, value: T) => tx.commitWith(value),
      stoppingOf(options),
    )
  }

  /**
   * Begins a transaction. End it with `commit` or `rollback`. If a transaction with the same `requestId` has committed, this
   * call or the commit fails with the reason `already_committed`.
   */
  begin(options: TransactionOptions = {}): Answer<M, Transaction<M>> {
    return this.#begin(options)
  }

  #begin(
    options: TransactionOptions,
    limit?: Limit,
    operation: 'begin' | 'begin_update' = 'begin',
  ): Answer<M, Transaction<M>> {
    const terms = this.#termsOf(options, limit)
    const request = {
      handle: this.#handle,
      operation,
      with: () => [...begun(options, 'request'), ...boundName(options)],
      options: stoppingOf(options),
      limit,
      patienceMs: terms.beginPatienceMs,
    }
    const held = (handle: Handle) => new Transaction(this.#line, handle, this.#handle, terms)
    return this.#line.hold(request, held)
  }

  #termsOf(options: TransactionOptions, limit?: Limit): Terms {
    // An embedded database always ends a transaction at its timeout.
    const isLimited = typeof options?.timeoutMs === 'number' && !this.#handle.isEmbedded()
    return new Terms(writeOf(options), limit, isLimited ? options.timeoutMs : undefined)
  }

  /**
   * Runs a list of operations as one transaction, with a single request. A repeat with the same `requestId` returns the
   * first results of the writes, and reads again.
   *
   * ```js
   * await db.run([
   *   { op: 'update', collection: 'accounts', key: 'ada', add: { cents: -200 } },
   *   { op: 'update', collection: 'accounts', key: 'bob', add: { cents: 200 } },
   * ], { requestId: 't-1' })
   * ```
   */
  run(
    operations: Operation[],
    options: Omit<TransactionOptions, 'request'> = {},
  ): Answer<M, OperationResults> {
    const { write, patienceMs } = this.#termsOf(options)
    const isRead = Array.isArray(operations) && operations.every(each => each?.op === 'get')
    const request = {
      handle: this.#handle,
      operation: 'run',
      with: () => [...begun(options), options.requestId, ...operations.flatMap(operationArguments)],
      options: stoppingOf(options),
      write: isRead ? undefined : write,
      patienceMs,
    }
    return this.#line.ask(request, readResults)
  }

  /** Returns the events of the collections whose names begin with `prefix`, up to the present. */
  changes(options: FeedOptions & ChangesOptions & Waiting = {}): Replayed<M, FeedEvent> {
    const request = (limit?: number) =>
      this.#feed('changes', options, () => changesArguments(options, limit, 'prefix'))
    return this.#line.replayed(request, readEvent<Document>)
  }

  /** Like `changes`, but without end: returns events from now on, or after `after`. */
  watch(options: FeedOptions & WatchOptions & Waiting = {}): Following<M, FeedEvent> {
    const request = this.#feed('watch', options, () => watchArguments(options, 'prefix'))
    return this.#line.following(request, readEvent<Document>)
  }

  #feed(operation: string, options: FeedOptions & Waiting, others: () => Argument[]) {
    const args = () => {
      const checked = others()
      return [options.prefix ?? '', ...checked]
    }
    return { handle: this.#handle, operation, with: args, options }
  }

  /**
   * Re-hashes all data and compares it with the stored hashes and signatures. With `verifierKey`, `against` or `expect`,
   * this process reads the logs of a server itself. Otherwise a `ProofWarning` says that the report is the server's claim.
   */
  verify(options: VerifyOptions & { collection?: string } & Waiting = {}): Answer<M, VerifyReport> {
    const args = () => verifyArguments(options.collection, options, 'collection')
    return this.#ask('verify', readVerification, args, options)
  }

  /**
   * Checks that the logs contain the checkpoints in a folder, a bucket or a web server. Fails with `not_found` if there
   * is no checkpoint of this database, and with `integrity_violation` if one contradicts a log.
   */
  verifyPublished(
    address: string,
    options: PublishedOptions & Waiting = {},
  ): Answer<M, PublishedReport> {
    const args = () => {
      checkOptions(options, 'collection', 'verifierKey', 'endpoint', 'evidence')
      const { collection, verifierKey, endpoint, evidence } = options
      return [textOf('address', address), collection, verifierKey, endpoint, evidence]
    }
    return this.#ask('verify_published', readInfo<PublishedReport>, args, options)
  }

  /** Returns the statistics of the database. */
  stats(options: Waiting = {}): Answer<M, Stats> {
    return this.#perform('stats', options)
  }

  /**
   * Writes a backup to a folder, or adds new data to an existing one. The database remains usable. A process warning
   * named `BackupWarning` reports that the backup only refers to archived records, so that a restore needs the archive.
   */
  backup(folder: string, options: Waiting = {}): Answer<M, BackupReport> {
    return this.#ask(
      'backup',
      readBackup,
      only(options, () => [textOf('folder', folder)]),
      options,
    )
  }

  /** Takes the ownership of the archive, or finds and deletes its unused objects. In a cluster, all nodes must run. */
  archive(options: ArchiveOptions & Waiting = {}): Answer<M, ArchiveReport> {
    return this.#perform('archive', options, () => {
      checkOptions(options, 'takeOver', 'folder', 'clean', 'confirm')
      const { takeOver, folder, clean, confirm } = options
      return { take_over: takeOver, folder, clean, confirm }
    })
  }

  /** Returns the positions of all erased records, as a text for the option `erasures` of `restore`. It names nobody. */
  erasures(options: Waiting = {}): Answer<M, string> {
    return this.#perform('erasures', options, undefined, 'text')
  }

  /** Returns whether the files are encrypted, and how many are not yet. */
  encryption(options: Waiting = {}): Answer<M, EncryptionStatus> {
    return this.#perform('encryption', options)
  }

  /**
   * Encrypts the files while the database is in use. New files are encrypted from now on. The others follow in the
   * background, also after the next opening. The database must have been opened with a master key. A server uses its own.
   */
  encrypt(options: Waiting = {}): Answer<M, EncryptionStatus> {
    return this.#perform('encrypt', options)
  }

  /**
   * Replaces the master key by the newest one in its file. First add the new key to the end of the file:
   * `blockdb key master >> master.key`. The earlier one still opens earlier backups.
   */
  rotateMasterKey(options: Waiting = {}): Answer<M, EncryptionStatus> {
    return this.#perform('rotate_master_key', options)
  }

  /**
   * Counts the records older than `retainMaxDays`, and dropped collections that are due. `confirm` states that the clock
   * is right, and erases them now.
   */
  expire(options: { confirm?: boolean } & Waiting = {}): Answer<M, ExpiryReport> {
    return this.#perform('expire', options, () => {
      checkOptions(options, 'confirm')
      return { confirm: options.confirm }
    })
  }

  /** Returns the verifier keys for auditors, one per line. */
  verifierKey(options: Waiting = {}): Answer<M, string> {
    return this.#perform('verifier_key', options, undefined, 'lines')
  }

  /** Makes all data durable and closes the database, after the writes that were started. Further calls have no effect. */
  close(): Answer<M, void> {
    return this.#ask('close', () => {})
  }

  /** Closes the database at the end of the scope: `await using db = await open(path)`. */
  [Symbol.asyncDispose](): Answer<M, void> {
    return this.close()
  }

  /** The same for `blockdb/sync`: `using db = open(path)`. */
  [Symbol.dispose](): void {
    this.close()
  }
}

/** Checks the options of a transaction, and returns its first arguments. */
function begun(options: TransactionOptions, ...more: string[]): Argument[] {
  checkOptions(options, 'readOnly', 'timeoutMs', 'lockTimeoutMs', 'requestId', ...more)
  return [options.readOnly, options.timeoutMs, options.lockTimeoutMs]
}

/** Returns the options that decide how an abort ends a transaction. The engine enforces its `timeoutMs`. */
function stoppingOf(options: TransactionOptions): Waiting & Naming {
  return { signal: options?.signal, requestId: options?.requestId } as Waiting & Naming
}

/** Decodes the report of a backup, and emits its warning. */
function readBackup(answer: Reader): BackupReport {
  const report = readInfo<BackupReport>(answer)
  const warning = answer.value() as string | null
  if (warning !== null) process.emitWarning(warning, 'BackupWarning')
  return report
}
