package blockdb

import blockdb.sync.Warnings
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.withContext
import kotlinx.serialization.SerializationStrategy
import java.time.Instant

/**
 * An open database, in this process or on a server. [open] and [connect] return the same API, which can be used from
 * any thread. Every call may throw a [BlockDBException].
 *
 * ```
 * Database.open(path).use { db ->
 *     val notes = db.createCollection("notes", revisions = true, ifNotExists = true)
 *     notes.put("n-1", Note("hi"), expect = 0)
 *     val note = notes.get("n-1")?.decode<Note>()
 *     notes.scan(prefix = "n-").collect { println(it.document) }
 * }
 * ```
 *
 * @property blocking the same database with blocking calls instead of coroutines
 */
class Database internal constructor(val blocking: blockdb.sync.Database) {
    private val calls = Calls()

    /**
     * The recovery report of opening; `null` for a database on a server. Its warnings are also logged to `blockdb`.
     */
    val recovery: Recovery? get() = blocking.recovery

    /**
     * Creates a collection with its [schema] and its [indexes], and returns when the indexes are ready. If it exists, the
     * call fails with `collection_exists`.
     *
     * With [ifNotExists], call it at each start. An existing collection with the same settings gets the indexes that it
     * lacks, and a new schema if [Collection.setSchema] accepts it. An earlier schema leaves the current one in place,
     * and [warningHandler] gets a warning.
     * [model] is the serializer of the stored class, such as `Note.serializer()`. A name in an index, in [keyField] or in
     * the schema that contradicts the class is then refused with `invalid_argument`.
     *
     * Omitted settings have BlockDB's defaults: a block has 1,024 records and is sealed after at most one second
     * ([sealIntervalMs] 0 disables this timer). With [personalKeys], erasing a record removes its key too. [endedField]
     * names the field that marks ended records, which `scan`, `find` and `count` leave out. [columns] names the fields
     * that always or never have columns, such as `action,-email`. With [provable], [Collection.proveFind] can answer
     * questions about keys.
     */
    suspend fun createCollection(
        name: String,
        revisions: Boolean? = null,
        keyField: String? = null,
        blockRecords: Long? = null,
        sealIntervalMs: Long? = null,
        compression: String? = null,
        flushBytes: Long? = null,
        flushIntervalMs: Long? = null,
        description: String? = null,
        schema: Map<String, Any?>? = null,
        ifNotExists: Boolean = false,
        personalKeys: Boolean? = null,
        endedField: String? = null,
        columns: String? = null,
        provable: Boolean? = null,
        indexes: List<Index> = emptyList(),
        model: SerializationStrategy<*>? = null,
    ): Collection = Collection(
        calls.waiting {
            blocking.createCollection(
                name, revisions, keyField, blockRecords, sealIntervalMs, compression,
                flushBytes, flushIntervalMs, description, schema, ifNotExists, personalKeys,
                endedField, columns, provable, indexes, model,
            )
        },
        calls,
    )

    /** Returns a handle on a collection without I/O. The first operation may throw `collection_not_found`. */
    fun collection(name: String = "default"): Collection = Collection(blocking.collection(name), calls)

    /** Returns the collections whose names begin with [prefix], sorted by name. */
    suspend fun collections(prefix: String = ""): List<CollectionInfo> = calls.away { blocking.collections(prefix) }

    /** Drops a collection: hides it and releases its name. [purge] deletes its data immediately. */
    suspend fun dropCollection(name: String, purge: Boolean = false): Tombstone =
        calls.inOrder(name, keys = null) { calls.waiting { blocking.dropCollection(name, purge) } }

    /**
     * Erases the records of all collections that are about one person, and returns a report. The schemas of the
     * collections mark the fields that identify a person with `"x-subject": true`. [reason] stays in the logs for ever,
     * so it must not contain personal data. If the call is interrupted, repeat it with the same reason.
     * The call also succeeds if nothing matches, so check `outcome`. [dryRun] only counts. The other arguments are
     * those of [exportSubject].
     */
    suspend fun eraseSubject(
        subject: String,
        reason: String,
        tenant: String? = null,
        on: List<String> = listOf("*"),
        allRevisions: Boolean = false,
        dryRun: Boolean = false,
    ): SubjectReport = calls.inOrder(collection = null, keys = null) {
        calls.waiting { blocking.eraseSubject(subject, reason, tenant, on, allRevisions, dryRun) }
    }

    /**
     * Returns the records of all collections that are about one person. [tenant] and [on] limit the search to a tenant,
     * and to collections or prefixes such as `shop.*`. [allRevisions] adds the revisions of the same keys that do not
     * name the person. If the result has a cursor, repeat the call with it to get more records.
     */
    suspend fun exportSubject(
        subject: String,
        tenant: String? = null,
        on: List<String> = listOf("*"),
        allRevisions: Boolean = false,
        cursor: String? = null,
    ): SubjectExport = calls.away { blocking.exportSubject(subject, tenant, on, allRevisions, cursor) }

    /**
     * Runs [body] in a transaction and commits it. An exception rolls the transaction back and is thrown, unless the
     * transaction was aborted: by a conflict, a deadlock or a restart of the server. Then [body] runs again, whichever
     * exception it has thrown, except for a cancellation. This continues until [timeoutMs] has passed since the first
     * attempt, and for at least six attempts.
     *
     * [body] must not have side effects outside the transaction. Use only the transaction inside it: writes through the
     * database are rejected with `invalid_argument`, and so are other calls that would wait for the transaction's locks.
     * [body] must not return a `Sequence`, an `Iterator`, a `Stream` or a cold `Flow`, because these run after the commit.
     */
    suspend fun <T> transaction(
        readOnly: Boolean = false,
        timeoutMs: Long = 30_000,
        lockTimeoutMs: Long = 30_000,
        body: suspend (Transaction) -> T,
    ): T = calls.together {
        transact({ begin(readOnly, timeoutMs, lockTimeoutMs) }) { tx -> tx.runAndCommit(body) }
    }

    /**
     * [transaction] that is safe to repeat. If [requestId] was committed, [body] does not run, and the call throws
     * [BlockDBException.DuplicateKey] with the reason `already_committed` and the first [BlockDBException.commit]. It throws the
     * same if another caller commits this name meanwhile.
     *
     * [request] is a document with the input of [body]. It binds the name: a call with this name and another request fails with
     * the reason `request_id_reused`.
     */
    suspend fun <T> transaction(
        requestId: String?,
        timeoutMs: Long = 30_000,
        lockTimeoutMs: Long = 30_000,
        request: Any? = null,
        body: suspend (Transaction) -> T,
    ): T = calls.together {
        transact({ begin(false, timeoutMs, lockTimeoutMs, requestId, request) }) { tx -> tx.runAndCommit(body) }
    }

    /**
     * Begins a transaction. End it with [Transaction.commit] or [Transaction.rollback]. If [requestId] was committed, this
     * call or the commit fails with the reason `already_committed`. See [transaction] for [request].
     */
    suspend fun begin(
        readOnly: Boolean = false,
        timeoutMs: Long = 30_000,
        lockTimeoutMs: Long = 30_000,
        requestId: String? = null,
        request: Any? = null,
    ): Transaction {
        val snapshot = request?.let(::snapshotOf)
        return calls.begin { blocking.begin(readOnly, timeoutMs, lockTimeoutMs, requestId, snapshot) }
    }

    /**
     * Runs a list of operations as one atomic transaction, with a single call. Each is a map with `op` (`insert`,
     * `put`, `update` or `get`), `collection`, `key`, `document` and `expect`. The result contains `transaction`, `timestamp`
     * and `results`, in the same order. See [Collection.insert] for [requestId].
     *
     * An `update` has `add` and `set` instead of `document`. Both are maps from the path of a field to a value. An amount in `add`
     * is a number or a `BigDecimal`, and is added exactly.
     */
    suspend fun run(operations: List<Map<String, Any?>>, timeoutMs: Long = 30_000, requestId: String? = null): Map<String, Any?> =
        calls.waiting { blocking.run(operations, timeoutMs, requestId) }

    /**
     * Returns changes of the collections whose names begin with [prefix], up to now. They begin [after] the `cursor` of an
     * item, or with the first record.
     */
    @JvmOverloads
    fun changes(prefix: String = "", after: String? = null): Flow<Record> =
        blocking.changes(prefix, after).flow(calls)

    /** Like [changes], but until [close]: returns changes from the moment the flow is collected, or [after] a cursor. */
    @JvmOverloads
    fun watch(prefix: String = "", after: String? = "now"): Flow<Record> =
        watched { blocking.watch(prefix, after) }

    /** Like [Collection.commits], for all collections whose names begin with [prefix]. */
    @JvmOverloads
    fun commits(
        prefix: String = "",
        after: String? = null,
        filter: Map<String, Any?>? = null,
        live: Boolean = false,
    ): Flow<Commit> = committed(live) { blocking.commits(prefix, after, filter, live) }

    /**
     * Re-hashes all data, or one [collection], and compares it with the stored hashes and signatures. Writes nothing.
     * [against] is an earlier checkpoint and [expect] an earlier receipt. After a cancellation, it stops at the next
     * block.
     */
    suspend fun verify(
        collection: String? = null,
        verifierKey: String? = null,
        against: String? = null,
        expect: ByteArray? = null,
        fromBlock: Long? = null,
    ): VerifyReport = calls.stoppable { blocking.verify(collection, verifierKey, against, expect, fromBlock, it) }

    /**
     * Checks that the logs contain the checkpoints in a folder, a bucket or a web server. Without [verifierKey], the
     * keys stored in the database are trusted. [endpoint] is the URL of an S3-compatible service. If a checkpoint
     * contradicts a log, it throws [BlockDBException.IntegrityViolation]. Both signed notes are then in a file whose
     * path begins with [evidence], by default `published` in the current folder. Packages for phones do not support it.
     */
    suspend fun verifyPublished(
        address: String,
        collection: String? = null,
        verifierKey: String? = null,
        endpoint: String? = null,
        evidence: String? = null,
    ): PublishedReport =
        calls.away { blocking.verifyPublished(address, collection, verifierKey, endpoint, evidence) }

    /** Returns statistics, with the names used in all interfaces. */
    suspend fun stats(): Map<String, Any?> = calls.away { blocking.stats() }

    /**
     * Writes a backup to the folder [dir], or adds new data to an existing one. The database remains usable. If
     * [BackupReport.referred] is not 0, a restore needs the archive. The logger `blockdb` gets a warning then.
     */
    suspend fun backup(dir: String): BackupReport = calls.away { blocking.backup(dir) }

    /**
     * Takes the ownership of the archive, or finds its unused objects. After [takeOver], other copies of this database
     * cannot change its objects. With [folder] and [clean], the objects in the folder of a copy that was given up
     * count as unused. [clean] finds the unused objects and reads all others. With [confirm], it deletes the unused
     * ones. Read the notes of the report first. In a cluster, all nodes must run. Packages for phones reach an archive
     * only through a server.
     */
    suspend fun archive(
        takeOver: Boolean = false,
        folder: String? = null,
        clean: Boolean = false,
        confirm: Boolean = false,
    ): ArchiveReport = calls.away { blocking.archive(takeOver, folder, clean, confirm) }

    /** Returns whether the files are encrypted, and how many are not yet. */
    suspend fun encryption(): EncryptionStatus = calls.away { blocking.encryption() }

    /** Returns the positions of all erased records, as a text for [restore]. It does not name any person. */
    suspend fun erasures(): String = calls.away { blocking.erasures() }

    /**
     * Encrypts the files while the database is in use. New files are encrypted from now on. The others follow in the
     * background, also after the next opening. The database must have been opened with a master key. A server uses its
     * own.
     */
    suspend fun encrypt(): EncryptionStatus = calls.away { blocking.encrypt() }

    /**
     * Replaces the master key by the newest one in its file. First add the new key to the end of the file:
     * `blockdb key master >> master.key`. The earlier one still opens earlier backups.
     */
    suspend fun rotateMasterKey(): EncryptionStatus = calls.away { blocking.rotateMasterKey() }

    /**
     * Counts the records older than `retainMaxDays`, and dropped collections that are due. [confirm] states that the
     * clock is right, and erases them now.
     */
    suspend fun expire(confirm: Boolean = false): ExpiryReport = calls.waiting { blocking.expire(confirm) }

    /** Returns the verifier keys for auditors, one per line. */
    suspend fun verifierKey(): String = calls.away { blocking.verifierKey() }

    /**
     * Returns the secret keys that sign the logs, for [restore]. No backup contains them. Protect the text like a master
     * key.
     */
    suspend fun signingKeys(): String = calls.away { blocking.signingKeys() }

    /**
     * Waits for the calls that were started, makes all data durable and releases the lock. Calls that are stuck behind an
     * open transaction fail after two seconds. Further calls have no effect.
     */
    suspend fun close(): Unit = withContext(NonCancellable) {
        calls.awaitStarted()
        loose.away(endings) { blocking.close() }
    }

    /** Runs [block] and then closes the database, even after an exception. */
    suspend inline fun <T> use(block: (Database) -> T): T {
        var failed: Throwable? = null
        try {
            return block(this)
        } catch (error: Throwable) {
            failed = error
            throw error
        } finally {
            closeAfter(failed)
        }
    }

    @PublishedApi
    internal suspend fun closeAfter(failed: Throwable?) = try {
        close()
    } catch (error: BlockDBException) {
        failed?.addSuppressed(error) ?: throw error
    }

    companion object {
        /**
         * Gets the warnings of all databases, also of blocking ones, on any thread. By default it sends their messages to
         * the logger `blockdb`. The function must not call BlockDB. If it throws, the logger gets the exception.
         */
        var warningHandler: (Warning) -> Unit
            get() = Warnings.handler
            set(value) {
                Warnings.handler = value
            }

        /**
         * Opens the database in the folder [path]. With [create], a missing database is created. [readOnly] changes
         * no file and works while another process writes. [durability] is `sync`, `interval:<ms>` or `none`.
         * [memoryMb] is the total budget for caches and buffers. [verifierKey] contains the trusted keys for verified
         * reads, as a line or a file. [state] is a file that stores the last checkpoint of each log. [waitMs] is how long
         * to wait while another process has the database open for writing. [masterKey] opens an encrypted database, and
         * encrypts a new one: the base64 of 32 bytes, or a file that contains it. With [shared] in all processes, several of
         * them can use the folder at the same time; Android does not need this.
         *
         * The path `:memory:` opens a new database in memory, for tests.
         */
        suspend fun open(
            path: String,
            create: Boolean = true,
            readOnly: Boolean = false,
            durability: String = "sync",
            memoryMb: Long = 32,
            verifierKey: String? = null,
            state: String? = null,
            waitMs: Long = 0,
            masterKey: String? = null,
            shared: Boolean = false,
        ): Database = Database(
            opening {
                blockdb.sync.Database.open(
                    path, create, readOnly, durability, memoryMb, verifierKey, state, waitMs, masterKey, shared,
                )
            },
        )

        /**
         * Connects to a server. [url] can contain several addresses, separated by commas; the first one that responds
         * is used. [token] is the access token, or a file that contains it. [ca] is the CA certificate of the server:
         * a PEM file or its content. The defaults are the environment variables `BLOCKDB_TOKEN` and `BLOCKDB_CA`.
         * With [reads], all given nodes of a cluster answer reads in turn. Its value is the required consistency:
         * `linearizable`, `session`, a maximum staleness such as `5s`, or `local`.
         */
        suspend fun connect(
            url: String,
            timeoutMs: Long = 30_000,
            verifierKey: String? = null,
            state: String? = null,
            token: String? = null,
            ca: String? = null,
            reads: String? = null,
        ): Database =
            Database(opening { blockdb.sync.Database.connect(url, timeoutMs, verifierKey, state, token, ca, reads) })

        /**
         * Checks a receipt offline, without a database or a network. [verifierKey] contains the trusted keys, as a
         * line or a file. Throws `integrity_violation` if the receipt is invalid or does not meet a requirement: the
         * log only grew since the checkpoint [since], has the origin [origin], the record has the [key], and at least
         * [witnesses] cosigned. It must be of [collection].
         */
        suspend fun check(
            receipt: ByteArray,
            verifierKey: String? = null,
            since: String? = null,
            origin: String? = null,
            key: String? = null,
            witnesses: Long = 0,
            collection: String? = null,
        ): Checked =
            loose.away { blockdb.sync.Database.check(receipt, verifierKey, since, origin, key, witnesses, collection) }

        /**
         * Checks an answer of [Collection.proveFind] offline. The arguments up to [witnesses] are those of [check]. With
         * [since], the answer must also be complete for all leaves of this checkpoint. It must be of [collection], and
         * complete up to [completeUntil].
         *
         * [filter] or [key], with [history], [totals], [sum] and [asOfSeq], is the question that you expect. The answer to
         * another one throws `integrity_violation`. [auditor] is the line with the key of an auditor who must have signed
         * the statement, and [audits] the text of the monitor's file. `unverified` means that something is missing: a
         * key, the last pages, a signature, or leaves of [since].
         */
        suspend fun checkAnswer(
            answer: ByteArray,
            verifierKey: String? = null,
            since: String? = null,
            origin: String? = null,
            key: String? = null,
            witnesses: Long = 0,
            filter: Map<String, Any?>? = null,
            history: Boolean = false,
            totals: Boolean = false,
            sum: String? = null,
            asOfSeq: Long? = null,
            auditor: String? = null,
            audits: String? = null,
            collection: String? = null,
            completeUntil: Instant? = null,
        ): CheckedAnswer = loose.away {
            blockdb.sync.Database.checkAnswer(
                answer, verifierKey, since, origin, key, witnesses,
                filter, history, totals, sum, asOfSeq, auditor, audits, collection, completeUntil,
            )
        }

        /**
         * Checks a file of [Collection.provePeriod] offline. A file of another period or [collection], or one that ends too early,
         * is `unverified`. The file [export] gets the proven records: JSON lines, or CSV by its name.
         */
        suspend fun checkPeriod(
            path: String,
            since: String? = null,
            until: String? = null,
            timeZone: String? = null,
            verifierKey: String? = null,
            collection: String? = null,
            export: String? = null,
        ): PeriodReport = loose.away {
            blockdb.sync.Database.checkPeriod(path, since, until, timeZone, verifierKey, collection, export)
        }

        /** Splits a receipt into files for third-party tools. Returns their contents by file name. */
        suspend fun unpack(receipt: ByteArray): Map<String, ByteArray> =
            loose.away { blockdb.sync.Database.unpack(receipt) }

        /**
         * Creates a database in the folder [to] from a backup. [blocks] maps collections to the last block to
         * restore. With [at], the whole database is restored as it was at this time.
         * [erasures] is a text that [Database.erasures] has returned: these records are erased again.
         * [masterKey] is that of an encrypted backup. With [signingKeys], a text that [Database.signingKeys] has returned,
         * the new database can make proofs.
         *
         * If records in the backup are damaged, it creates the database with all that is intact. Then it throws
         * [BlockDBException.Corrupt], which lists what is missing.
         */
        suspend fun restore(
            from: String,
            to: String,
            blocks: Map<String, Long> = emptyMap(),
            at: Instant? = null,
            erasures: String? = null,
            masterKey: String? = null,
            signingKeys: String? = null,
        ): RestoreReport =
            loose.whole { blockdb.sync.Database.restore(from, to, blocks, at, erasures, masterKey, signingKeys) }

        /**
         * Lists the states of [backup], and checks its data. [masterKey] is that of an encrypted backup. Damage is
         * returned in [VerifiedBackup.faults]. It is also marked in the backup, so that the next backup repairs it.
         */
        suspend fun verifyBackup(backup: String, masterKey: String? = null): VerifiedBackup =
            loose.whole { blockdb.sync.Database.verifyBackup(backup, masterKey) }

        /** Rebuilds tables, indexes and tiles from the ledgers. The database in [path] must be closed. */
        suspend fun repair(path: String, collection: String? = null, masterKey: String? = null): RepairReport =
            loose.whole { blockdb.sync.Database.repair(path, collection, masterKey) }
    }
}
