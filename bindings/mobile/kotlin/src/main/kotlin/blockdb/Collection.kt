package blockdb

import blockdb.sync.Growth
import blockdb.sync.nameOf
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.distinctUntilChanged
import kotlinx.coroutines.flow.firstOrNull
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.flow.toList

/**
 * A handle on a collection. Creating it needs no I/O, and any thread can use it.
 *
 * Documents are maps of native values, or classes marked `@Serializable`. Filters are maps in the syntax of common
 * document databases (`mapOf("size" to mapOf("\$gte" to 1000))`).
 *
 * @property blocking the same collection with blocking calls instead of coroutines
 */
class Collection internal constructor(val blocking: blockdb.sync.Collection, internal val calls: Calls) {
    /** Name of the collection. */
    val name: String get() = blocking.name

    /**
     * Inserts a document under a new key. Without [key], the key is taken from the collection's `keyField`, or
     * generated. Fails with `duplicate_key` if it exists: records are never overwritten.
     *
     * [requestId] names this write, so that it is safe to repeat. A repeat stores nothing, and returns the
     * first result. Another write with this name fails with the reason `request_id_reused`.
     */
    suspend fun insert(document: Any, key: String? = null, requestId: String? = null): Record {
        val snapshot = snapshotOf(document)
        return calls.inOrder(name, listOfNotNull(key)) { calls.waiting { blocking.insert(snapshot, key, requestId) } }
    }

    /**
     * Appends the next revision of [key], or the first revision of a new key. The collection needs the setting
     * `revisions`. If [expect] is given, it must be the number of the newest revision (0: the key must not exist);
     * otherwise the call fails with `precondition_failed`. Calls of [insert], [put], [update] and [erase] that name
     * the same key take effect in the order in which they began. See [insert] for [requestId].
     */
    suspend fun put(key: String, document: Any, expect: Long? = null, requestId: String? = null): Record {
        val snapshot = snapshotOf(document)
        return calls.inOrder(name, listOf(key)) { calls.waiting { blocking.put(key, snapshot, expect, requestId) } }
    }

    /**
     * Changes a record: calls [change] with it (`null` if [key] does not exist), and appends the document that it returns.
     * Concurrent updates of a key take turns, so none is lost. After an abort, [change] runs again, as in
     * [Database.transaction].
     *
     * ```
     * notes.update("n-1") { found -> mapOf("text" to "change ${found?.revision ?: 0}") }
     * ```
     */
    suspend fun update(key: String, change: suspend (Record?) -> Any): Record = update(key, requestId = null, change = change)

    /**
     * [update] that is safe to repeat. If [requestId] was committed, [change] does not run, and the first result is returned.
     * See [Database.transaction] for [request].
     */
    suspend fun update(key: String, requestId: String?, request: Any? = null, change: suspend (Record?) -> Any): Record {
        val id = nameOf(requestId, request)
        return try {
            calls.inOrder(name, listOf(key)) { pass ->
                transact({ calls.begin { blocking.begin(id) } }) { tx ->
                    val own = tx.collection(name)
                    val found = own.get(key, forUpdate = true)
                    // Later writes now wait for the lock.
                    pass()
                    own.putUpdated(key, tx.run { change(found) })
                    tx.commitRecord(name, key)
                }
            }
        } catch (error: BlockDBException.DuplicateKey) {
            if (requestId == null || error.reason != "already_committed") throw error
            calls.away { blocking.recordOfUpdate(key, id) }
        }
    }

    /**
     * [update] for documents of a class marked `@Serializable`. If [key] does not exist, [change] gets [default].
     * Stored fields that the class lacks are kept. If a list has such fields, its items can be added, removed and reordered, but
     * a changed item is refused with `invalid_argument`. To change the member of a sealed type, write `update<Event>`.
     *
     * ```
     * counters.update("visits", Counter(0)) { Counter(it.n + 1) }
     * ```
     */
    suspend inline fun <reified D : Any> update(key: String, default: D, crossinline change: suspend (D) -> D): Record =
        update(key) { found -> found?.changed<D> { change(it) } ?: change(default) }

    /** [update] with a [default] and a [requestId]. */
    suspend inline fun <reified D : Any> update(
        key: String,
        default: D,
        requestId: String?,
        request: Any? = null,
        crossinline change: suspend (D) -> D,
    ): Record = update(key, requestId = requestId, request = request) { found -> found?.changed<D> { change(it) } ?: change(default) }

    /** Returns the newest revision of [key]. If there is none, inserts [document]. */
    suspend fun getOrInsert(key: String, document: Any): Record = get(key) ?: try {
        insert(document, key)
    } catch (error: BlockDBException.DuplicateKey) {
        // Another caller was faster. Without a record, the error is about a unique index.
        get(key) ?: throw error
    }

    /** Returns the first record that matches [filter], or `null`. */
    suspend fun findOne(filter: Map<String, Any?>, sort: List<String> = emptyList()): Record? =
        find(filter, sort, limit = 1).firstOrNull()

    /**
     * Inserts documents, or pairs of key and document (`"n-1" to Note("hi")`), in batches. Each batch is committed
     * atomically. After a failure, [BlockDBException.inserted] and [BlockDBException.unknownItems] show what is stored.
     */
    suspend fun insertMany(items: List<Any>, batch: Long = 1000, onError: OnError = OnError.STOP): BulkResult {
        val copy = items.toList()
        return calls.waiting { blocking.insertMany(copy, batch, onError) }
    }

    /**
     * Returns the newest revision of [key], or the given one; `null` if it does not exist. With [asOf], returns the revision
     * that was the newest one at this moment. Queries have the same argument.
     */
    suspend fun get(key: String, revision: Long? = null, asOf: Place? = null): Record? =
        calls.away { blocking.get(key, revision, asOf) }

    /** Returns the newest revisions of several keys as of one snapshot, in the given order. */
    suspend fun getMany(keys: List<String>): List<Record?> = calls.away { blocking.getMany(keys) }

    /** Returns all revisions of [key], oldest first. */
    suspend fun history(key: String): List<Record> = calls.away { blocking.history(key) }

    /** Returns records sorted by key: with [prefix], from [start] on, and before [end]. */
    fun scan(
        prefix: String? = null,
        start: String? = null,
        end: String? = null,
        limit: Long? = null,
        reverse: Boolean = false,
        asOf: Place? = null,
    ): Flow<Record> = blocking.scan(prefix, start, end, limit, reverse, asOf).flow(calls)

    /**
     * Returns the records that match [filter]. Without [sort] (`listOf("-amount", "\$seq")`), the order is
     * unspecified. [allRevisions] also searches the earlier revisions of each key. The first [skip] records are omitted,
     * and [limit] counts those after them.
     */
    fun find(
        filter: Map<String, Any?> = emptyMap(),
        sort: List<String> = emptyList(),
        fields: List<String> = emptyList(),
        limit: Long? = null,
        asOf: Place? = null,
        allRevisions: Boolean = false,
        skip: Long = 0,
    ): Flow<Record> = blocking.find(filter, sort, fields, limit, asOf, allRevisions, skip).flow(calls)

    /**
     * Returns one page of a result, from the beginning or after [cursor]. All pages show the same snapshot. The first page
     * begins after [skip] records.
     */
    suspend fun page(
        filter: Map<String, Any?> = emptyMap(),
        sort: List<String> = emptyList(),
        fields: List<String> = emptyList(),
        limit: Long = 100,
        cursor: String? = null,
        asOf: Place? = null,
        allRevisions: Boolean = false,
        skip: Long = 0,
    ): Page = calls.away { blocking.page(filter, sort, fields, limit, cursor, asOf, allRevisions, skip) }

    /** Runs a query. Returns its plan and the amount of data read. */
    suspend fun explain(
        filter: Map<String, Any?> = emptyMap(),
        sort: List<String> = emptyList(),
        fields: List<String> = emptyList(),
        limit: Long? = null,
        asOf: Place? = null,
        allRevisions: Boolean = false,
    ): Explain = calls.away { blocking.explain(filter, sort, fields, limit, asOf, allRevisions) }

    /** Returns the number of keys, or of records that match [filter]. */
    suspend fun count(filter: Map<String, Any?>? = null, asOf: Place? = null, allRevisions: Boolean = false): Long =
        calls.away { blocking.count(filter, asOf, allRevisions) }

    /**
     * Groups the records that match [filter]. Returns one map per group, with the number of records and other values.
     *
     * Records with equal values in the fields [by] form a group. [per] also forms a group for each `minute`, `hour`, `day`, `week`,
     * `month` or `year` of the field [time], by default the commit time, in [timeZone]. [sort] names values of the result,
     * such as `-count` or `sum.cents`.
     *
     * ```
     * events.aggregate(by = listOf("user"), sum = listOf("cents"))
     * // [{by={user=u1}, sum={cents=1500}, count=2}, …]
     * ```
     */
    suspend fun aggregate(
        filter: Map<String, Any?> = emptyMap(),
        by: List<String> = emptyList(),
        per: String? = null,
        time: String? = null,
        timeZone: String? = null,
        sum: List<String> = emptyList(),
        min: List<String> = emptyList(),
        max: List<String> = emptyList(),
        avg: List<String> = emptyList(),
        distinct: List<String> = emptyList(),
        sort: List<String> = emptyList(),
        limit: Long? = null,
        asOf: Place? = null,
        allRevisions: Boolean = false,
    ): List<Map<String, Any?>> = calls.away {
        blocking.aggregate(
            filter, by, per, time, timeZone, sum, min, max, avg, distinct, sort, limit, asOf, allRevisions,
        )
    }

    /** Returns all revisions of all records in sequence order, after [after] and up to [until] or the present. */
    fun changes(after: Place? = null, until: Place? = null, limit: Long? = null): Flow<Record> =
        blocking.changes(after, until, limit).flow(calls)

    /** [changes] after a sequence number. */
    fun changes(after: Long, limit: Long? = null): Flow<Record> = changes(Place(after), limit = limit)

    /** [changes] after the `cursor` of an item, or from the beginning if it is `null`. */
    // With a plain `String?` instead of the type parameter, `changes(after = null)` would be ambiguous.
    fun <Cursor : String?> changes(after: Cursor, until: Place? = null, limit: Long? = null): Flow<Record> =
        blocking.changes(after, until, limit).flow(calls)

    /** Returns records as they are committed, after [after] or from the moment the flow is collected, until `close`. */
    fun watch(after: Place? = null, filter: Map<String, Any?>? = null): Flow<Record> =
        watched { blocking.watch(after, filter) }

    /** [watch] after a sequence number. */
    fun watch(after: Long, filter: Map<String, Any?>? = null): Flow<Record> = watch(Place(after), filter)

    /** [watch] after the `cursor` of an item, `"start"` or `"now"`. A missing cursor is refused. */
    fun <Cursor : String?> watch(after: Cursor, filter: Map<String, Any?>? = null): Flow<Record> =
        watched { blocking.watch(after, filter) }

    /**
     * Returns whole transactions and batches with their removals, which keep a copy right. They begin [after] the
     * `cursor` of a commit, or at the start. They end with the present, unless they are [live].
     */
    fun commits(after: String? = null, filter: Map<String, Any?>? = null, live: Boolean = false): Flow<Commit> =
        committed(live) { blocking.commits(after, filter, live) }

    /**
     * Returns the result of [find], and then each new result: a list for a screen. It ends when the database is closed.
     * Through a server, an erasure shows only with the next write.
     */
    fun live(
        filter: Map<String, Any?> = emptyMap(),
        sort: List<String> = emptyList(),
        limit: Long? = null,
    ): Flow<List<Record>> = flow {
        // This begins before the first query, so that no write is missed.
        loose.away(release = Growth::close) { blocking.growth() }.use { growth ->
            do {
                emit(find(filter, sort, limit = limit).toList())
            } while (loose.waiting(writes = false) { growth.await() })
        }
    }.untilClosed().distinctUntilChanged()

    /** Seals pending records. Returns the newest block, or `null` if the log is empty. */
    suspend fun seal(): BlockInfo? = calls.away { blocking.seal() }

    /** Returns the header of a block. */
    suspend fun block(id: Long): BlockInfo = calls.away { blocking.block(id) }

    /** Seals pending records, signs the log and returns the checkpoint, a signed note (C2SP). */
    suspend fun checkpoint(): String = calls.away { blocking.checkpoint() }

    /**
     * Returns the receipt of a key. [Database.check] needs only the receipt and a verifier key. [since] is an earlier
     * checkpoint: the receipt then proves that the log only grew since then. [block] adds the header of the block,
     * [cose] a COSE receipt.
     */
    suspend fun prove(
        key: String,
        revision: Long? = null,
        since: String? = null,
        block: Boolean = false,
        cose: Boolean = false,
    ): ByteArray = calls.away { blocking.prove(key, revision, since, block, cose) }

    /** Returns the proof that the log of [toSize] leaves continues the one of [fromSize] (RFC 9162). */
    suspend fun consistency(fromSize: Long, toSize: Long): List<ByteArray> =
        calls.away { blocking.consistency(fromSize, toSize) }

    /**
     * Signs the log, asks witnesses to cosign the checkpoint, and stores their signatures. Each witness is its URL, a
     * space and its verifier key. [policy] is `all`, `any`, or a number. Fails with `unavailable` if fewer have signed,
     * and with `integrity_violation` if a witness has signed another history of the log. This process sends the
     * requests, also for a server's database. Packages for phones do not support it.
     */
    suspend fun askWitnesses(witnesses: List<String>, policy: String = "all"): Cosigned =
        calls.away { blocking.askWitnesses(witnesses, policy) }

    /**
     * Checks that the log contains everything that a checkpoint from another place has signed. [note] is the text of the
     * checkpoint, for example of a published one. The log must also continue the checkpoint that `state` remembers.
     * Fails with `integrity_violation` if the log was rolled back or rewritten, and with `unverified` without a verifier
     * key.
     */
    suspend fun verifyAgainst(note: String): AgainstReport = calls.away { blocking.verifyAgainst(note) }

    /**
     * Returns the newest revision of [key] after checking its proof. Fails with `unverified` without a verifier key.
     */
    suspend fun getVerified(key: String): Record = calls.away { blocking.getVerified(key) }

    /** Returns the records after [after] up to [until], after checking that all are proven and none is missing. */
    fun scanVerified(after: Long? = null, until: Long? = null): Flow<Record> =
        blocking.scanVerified(after, until).flow(calls)

    /**
     * Makes an index provable, and with it the collection. [sum] is the field that totals add up. From now on, a record
     * is refused if it has an array in a field of the index, or another value than an amount or `null` in [sum].
     */
    suspend fun makeProvable(index: String, sum: String? = null): IndexInfo = calls.away { blocking.makeProvable(index, sum) }

    /**
     * Returns an answer: all records of [filter], with the proof that nothing was left out. [Database.checkAnswer] needs
     * only the answer and a verifier key. The filter is a condition on `$key`, or has equalities on the first fields of a
     * provable index and at most one range or `$prefix` on the next one.
     *
     * [history] proves all revisions of one key. [totals] proves only the count and the sum; [sum] implies it, and names
     * the field. Leaves after [asOfSeq] are ignored. [since] is an earlier checkpoint, as in [prove]. [last] uses the last
     * statement that witnesses have cosigned, or else the last one: this writes nothing, and the answer can be older.
     */
    suspend fun proveFind(
        filter: Map<String, Any?>,
        history: Boolean = false,
        totals: Boolean = false,
        sum: String? = null,
        asOfSeq: Long? = null,
        since: String? = null,
        last: Boolean = false,
    ): ByteArray = calls.away { blocking.proveFind(filter, history, totals, sum, asOfSeq, since, last) }

    /**
     * Returns the records of [filter] as [proveFind] proves them, each page verified. The result is complete only if the
     * flow ends without an error. Erased revisions are left out. Fails with `unverified` without a verifier key.
     */
    fun findVerified(filter: Map<String, Any?>, history: Boolean = false, asOfSeq: Long? = null): Flow<Record> =
        blocking.findVerified(filter, history, asOfSeq).flow(calls)

    /** Returns the number of records of [filter], and the sum of their field [sum], verified like [findVerified]. */
    suspend fun countVerified(filter: Map<String, Any?>, sum: String? = null): VerifiedCount =
        calls.away { blocking.countVerified(filter, sum) }

    /** Returns identity, settings and size. */
    suspend fun describe(): CollectionInfo = calls.away { blocking.describe() }

    /** Returns statistics, with the names used in all interfaces. */
    suspend fun stats(): Map<String, Any?> = calls.away { blocking.stats() }

    /** Changes settings (`"sealIntervalMs" to 500`); `null` restores a default. */
    suspend fun configure(vararg settings: Pair<String, Any?>): CollectionInfo =
        calls.waiting { blocking.configure(*settings) }

    /** Sets the JSON Schema for new documents. Returns its version. */
    suspend fun setSchema(schema: Map<String, Any?>): Long = calls.waiting { blocking.setSchema(schema) }

    /**
     * Creates an index on [fields] (a leading `-` sorts in descending order). Waits until it is ready, unless
     * [background] is set.
     */
    suspend fun createIndex(
        name: String,
        fields: List<String>,
        unique: Boolean = false,
        sparse: Boolean = false,
        background: Boolean = false,
        ifNotExists: Boolean = false,
    ): IndexInfo = calls.waiting(writes = false) { blocking.createIndex(name, fields, unique, sparse, background, ifNotExists) }

    /** Drops an index. */
    suspend fun dropIndex(name: String): Unit = calls.waiting { blocking.dropIndex(name) }

    /** Returns the indexes with their build progress. */
    suspend fun indexes(): List<IndexInfo> = calls.away { blocking.indexes() }

    /**
     * Erases the documents of records for ever. Reading such a record fails with `erased`. Keys, times and hashes stay
     * in the log, so that all proofs remain valid. [reason] stays there too, so it must not contain personal data. A
     * key with several revisions needs the number of one as [revision], or [allRevisions]. If a retention rule or a
     * legal hold protects a record, the call fails with `retained` and nothing is erased. With [background], the call
     * returns before the documents are removed from the files.
     */
    suspend fun erase(
        keys: List<String>,
        reason: String,
        revision: Long? = null,
        allRevisions: Boolean = false,
        background: Boolean = false,
    ): EraseResult {
        val copy = keys.toList()
        return calls.inOrder(name, copy) { calls.waiting { blocking.erase(copy, reason, revision, allRevisions, background) } }
    }

    /**
     * Sets a legal hold: the records cannot be erased until it is released. It protects the records with these [keys],
     * and those that match [filter]. Without both, it protects all records.
     */
    suspend fun hold(name: String, keys: List<String> = emptyList(), filter: Map<String, Any?>? = null) {
        val copy = keys.toList()
        calls.waiting { blocking.hold(name, copy, filter) }
    }

    /** Releases a legal hold. It needs [confirm] if records then expire at once. */
    suspend fun release(name: String, confirm: Boolean = false): Unit = calls.waiting { blocking.release(name, confirm) }

    /** Returns the legal holds, the oldest first. */
    suspend fun holds(): List<HoldInfo> = calls.away { blocking.holds() }

    /** Returns how many records will be erased within the next [days] days, because of the setting `retainMaxDays`. */
    suspend fun due(days: Long = 0): DueRecords = calls.away { blocking.due(days) }

    /** Exports the log to the folder [dir] in the layout of C2SP tlog-tiles, for third-party tools. */
    suspend fun exportTlog(dir: String): TlogExport = calls.away { blocking.exportTlog(dir) }

    /**
     * Writes every revision and erasure of a period to a file, for [Database.checkPeriod]. [since] and [until] are days such as
     * `2026-03-01`, or times in RFC 3339, and both are included. With the reader's file as [verifierKey], the proof satisfies it.
     */
    suspend fun provePeriod(
        path: String,
        since: String? = null,
        until: String? = null,
        timeZone: String? = null,
        verifierKey: String? = null,
    ): PeriodReport = calls.away { blocking.provePeriod(path, since, until, timeZone, verifierKey) }

    /** [Database.verify] for this collection. */
    suspend fun verify(
        verifierKey: String? = null,
        against: String? = null,
        expect: ByteArray? = null,
        fromBlock: Long? = null,
    ): VerifyReport = calls.stoppable { blocking.verify(verifierKey, against, expect, fromBlock, it) }
}
