package blockdb.sync

import blockdb.AgainstReport
import blockdb.BlockDBException
import blockdb.BlockInfo
import blockdb.BulkResult
import blockdb.CollectionInfo
import blockdb.Cosigned
import blockdb.DueRecords
import blockdb.EraseResult
import blockdb.Explain
import blockdb.HoldInfo
import blockdb.IndexInfo
import blockdb.OnError
import blockdb.Page
import blockdb.PeriodReport
import blockdb.Place
import blockdb.Record
import blockdb.TlogExport
import blockdb.VerifiedCount
import blockdb.VerifyReport
import blockdb.committing
import blockdb.crossing
import blockdb.ffi.NativeDatabase
import blockdb.ffi.NativeErasure
import blockdb.ffi.NativeItem
import blockdb.ffi.NativeName
import blockdb.ffi.NativePeriod
import blockdb.ffi.NativeQuestion
import blockdb.ffi.NativeRange
import blockdb.ffi.StopSign
import blockdb.fieldsOf
import blockdb.itemOf
import blockdb.operands
import blockdb.report
import blockdb.snakeCase
import blockdb.textOf

/** [blockdb.Collection] with blocking calls: the same names and results, without coroutines. */
class Collection internal constructor(internal val native: NativeDatabase, val name: String) {
    /** Executes an operation of the engine on this collection. Returns the answer as JSON. */
    private fun perform(operation: String, vararg arguments: Pair<String, Any?>): String =
        answerOf(native, "collection.$operation", mapOf("collection" to name, *arguments))

    /** See [blockdb.Collection.insert]. */
    @JvmOverloads
    fun insert(document: Any, key: String? = null, requestId: String? = null): Record {
        val item = NativeItem(key, textOf(document))
        return Record(committing { native.insert(name, item, requestId) })
    }

    /** See [blockdb.Collection.put]. */
    @JvmOverloads
    fun put(key: String, document: Any, expect: Long? = null, requestId: String? = null): Record {
        val text = textOf(document)
        return Record(committing { native.put(name, key, text, expect, requestId) })
    }

    /** See [blockdb.Collection.update]. */
    fun update(key: String, change: (Record?) -> Any): Record = update(key, requestId = null, change = change)

    /** See [blockdb.Collection.update]. */
    @JvmOverloads
    fun update(key: String, requestId: String?, request: Any? = null, change: (Record?) -> Any): Record {
        val id = nameOf(requestId, request)
        return try {
            transact({ begin(id) }) { tx ->
                val own = tx.collection(name)
                val found = own.get(key, forUpdate = true)
                own.putUpdated(key, tx.run { change(found) })
                tx.commitRecord(name, key)
            }
        } catch (error: BlockDBException.DuplicateKey) {
            if (requestId == null || error.reason != "already_committed") throw error
            recordOfUpdate(key, id)
        }
    }

    /** See [blockdb.Collection.update]. */
    inline fun <reified D : Any> update(key: String, default: D, crossinline change: (D) -> D): Record =
        update(key) { found -> found?.changed<D> { change(it) } ?: change(default) }

    /** See [blockdb.Collection.update]. */
    inline fun <reified D : Any> update(
        key: String,
        default: D,
        requestId: String?,
        request: Any? = null,
        crossinline change: (D) -> D,
    ): Record = update(key, requestId = requestId, request = request) { found -> found?.changed<D> { change(it) } ?: change(default) }

    /** Begins the transaction of an update. */
    internal fun begin(id: NativeName): Transaction = Transaction(crossing { native.beginUpdate(id) })

    /** Returns the record that the committed update with this [id] has written. */
    internal fun recordOfUpdate(key: String, id: NativeName): Record = Record(committing { native.recordOfUpdate(name, key, id) })

    /** Begins to notice changes. */
    internal fun growth(): Growth = Growth(native, name, if (native.isEmbedded()) null else watch())

    /** See [blockdb.Collection.getOrInsert]. */
    fun getOrInsert(key: String, document: Any): Record = get(key) ?: try {
        insert(document, key)
    } catch (error: BlockDBException.DuplicateKey) {
        // Another caller was faster. Without a record, the error is about a unique index.
        get(key) ?: throw error
    }

    /** See [blockdb.Collection.findOne]. */
    fun findOne(filter: Map<String, Any?>, sort: List<String> = emptyList()): Record? =
        find(filter, sort, limit = 1).firstOrNull()

    /** See [blockdb.Collection.insertMany]. */
    fun insertMany(items: List<Any>, batch: Long = 1000, onError: OnError = OnError.STOP): BulkResult {
        val given = items.map(::itemOf)
        return report(committing { native.insertMany(name, given, batch, onError == OnError.SKIP) })
    }

    /** See [blockdb.Collection.get]. */
    fun get(key: String, revision: Long? = null, asOf: Place? = null): Record? =
        crossing { native.get(name, key, revision, asOf?.word) }?.let(::Record)

    /** See [blockdb.Collection.getMany]. */
    fun getMany(keys: List<String>): List<Record?> = crossing { native.getMany(name, keys) }.map { it?.let(::Record) }

    /** See [blockdb.Collection.history]. */
    fun history(key: String): List<Record> = crossing { native.history(name, key) }.map(::Record)

    /** See [blockdb.Collection.scan]. */
    fun scan(
        prefix: String? = null,
        start: String? = null,
        end: String? = null,
        limit: Long? = null,
        reverse: Boolean = false,
        asOf: Place? = null,
    ): Records = Records { native.scan(name, NativeRange(prefix, start, end, limit, reverse, asOf?.word)) }

    /** See [blockdb.Collection.find]. */
    @JvmOverloads
    fun find(
        filter: Map<String, Any?> = emptyMap(),
        sort: List<String> = emptyList(),
        fields: List<String> = emptyList(),
        limit: Long? = null,
        asOf: Place? = null,
        allRevisions: Boolean = false,
        skip: Long = 0,
    ): Records {
        val asked = query(filter, sort, fields, limit, asOf, allRevisions, skip)
        return Records { native.find(name, asked) }
    }

    /** See [blockdb.Collection.page]. */
    @JvmOverloads
    fun page(
        filter: Map<String, Any?> = emptyMap(),
        sort: List<String> = emptyList(),
        fields: List<String> = emptyList(),
        limit: Long = 100,
        cursor: String? = null,
        asOf: Place? = null,
        allRevisions: Boolean = false,
        skip: Long = 0,
    ): Page {
        val asked = query(filter, sort, fields, null, asOf, allRevisions, skip)
        val page = crossing { native.page(name, asked, limit, cursor) }
        return Page(page.records.map(::Record), page.nextCursor)
    }

    /** See [blockdb.Collection.explain]. */
    @JvmOverloads
    fun explain(
        filter: Map<String, Any?> = emptyMap(),
        sort: List<String> = emptyList(),
        fields: List<String> = emptyList(),
        limit: Long? = null,
        asOf: Place? = null,
        allRevisions: Boolean = false,
    ): Explain {
        val asked = query(filter, sort, fields, limit, asOf, allRevisions)
        return report(crossing { native.explain(name, asked) })
    }

    /** See [blockdb.Collection.count]. */
    @JvmOverloads
    fun count(filter: Map<String, Any?>? = null, asOf: Place? = null, allRevisions: Boolean = false): Long {
        val text = filter?.let { textOf(operands(it)) }
        return crossing { native.count(name, text, asOf?.word, allRevisions) }
    }

    /** See [blockdb.Collection.aggregate]. */
    @JvmOverloads
    fun aggregate(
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
    ): List<Map<String, Any?>> {
        val query =
            groups(filter, by, per, time, timeZone, sum, min, max, avg, distinct, sort, limit, asOf, allRevisions)
        return crossing { native.aggregate(name, query) }.map(::fieldsOf)
    }

    /** See [blockdb.Collection.changes]. */
    fun changes(after: Place? = null, until: Place? = null, limit: Long? = null): Records =
        Records { native.changesOf(name, after?.word, until?.word, limit) }

    /** See [blockdb.Collection.changes]. */
    @JvmName("changesAfter")
    fun <Cursor : String?> changes(after: Cursor, until: Place? = null, limit: Long? = null): Records =
        changes(after?.let { Place(it) }, until, limit)

    /** See [blockdb.Collection.watch]. */
    fun watch(after: Place? = null, filter: Map<String, Any?>? = null): Watch {
        val text = filter?.let { textOf(operands(it)) }
        return Watch(crossing { native.watchOf(name, after?.word, text) })
    }

    /** See [blockdb.Collection.watch]. */
    @JvmName("watchAfter")
    fun <Cursor : String?> watch(after: Cursor, filter: Map<String, Any?>? = null): Watch =
        watch(Place(after ?: ""), filter)

    /** See [blockdb.Collection.commits]. */
    fun commits(after: String? = null, filter: Map<String, Any?>? = null, live: Boolean = false): Commits =
        Commits(crossing { native.commits(name, false, after, filter?.let { textOf(operands(it)) }, live) })

    /** See [blockdb.Collection.seal]. */
    fun seal(): BlockInfo? = report<BlockInfo?>(partOf(perform("seal"), "block"))

    /** See [blockdb.Collection.block]. */
    fun block(id: Long): BlockInfo = report(perform("block", "block" to natural("id", id)))

    /** See [blockdb.Collection.checkpoint]. */
    fun checkpoint(): String = report(partOf(perform("checkpoint"), "note"))

    /** See [blockdb.Collection.prove]. */
    fun prove(
        key: String,
        revision: Long? = null,
        since: String? = null,
        block: Boolean = false,
        cose: Boolean = false,
    ): ByteArray = crossing { native.prove(name, key, revision, since, block, cose) }

    /** See [blockdb.Collection.consistency]. */
    fun consistency(fromSize: Long, toSize: Long): List<ByteArray> =
        crossing { native.consistency(name, fromSize, toSize) }

    /** See [blockdb.Collection.askWitnesses]. */
    fun askWitnesses(witnesses: List<String>, policy: String = "all"): Cosigned =
        report(crossing { native.askWitnesses(name, witnesses, policy) })

    /** See [blockdb.Collection.verifyAgainst]. */
    fun verifyAgainst(note: String): AgainstReport = report(crossing { native.verifyAgainst(name, note) })

    /** See [blockdb.Collection.getVerified]. */
    fun getVerified(key: String): Record = Record(crossing { native.getVerified(name, key) })

    /** See [blockdb.Collection.scanVerified]. */
    fun scanVerified(after: Long? = null, until: Long? = null): Records =
        Records { native.scanVerified(name, after, until) }

    /** See [blockdb.Collection.makeProvable]. */
    fun makeProvable(index: String, sum: String? = null): IndexInfo =
        report(perform("make_provable", "index" to index, "sum" to sum))

    /** See [blockdb.Collection.proveFind]. */
    fun proveFind(
        filter: Map<String, Any?>,
        history: Boolean = false,
        totals: Boolean = false,
        sum: String? = null,
        asOfSeq: Long? = null,
        since: String? = null,
        last: Boolean = false,
    ): ByteArray {
        val question = NativeQuestion(textOf(operands(filter)), history, totals, sum, asOfSeq)
        return crossing { native.proveFind(name, question, since, last) }
    }

    /** See [blockdb.Collection.findVerified]. */
    fun findVerified(filter: Map<String, Any?>, history: Boolean = false, asOfSeq: Long? = null): Records {
        val text = textOf(operands(filter))
        return Records { native.findVerified(name, text, history, asOfSeq) }
    }

    /** See [blockdb.Collection.countVerified]. */
    fun countVerified(filter: Map<String, Any?>, sum: String? = null): VerifiedCount {
        val text = textOf(operands(filter))
        return report(crossing { native.countVerified(name, text, sum) })
    }

    /** See [blockdb.Collection.describe]. */
    fun describe(): CollectionInfo = report(perform("describe"))

    /** See [blockdb.Collection.stats]. */
    fun stats(): Map<String, Any?> = fieldsOf(perform("stats"))

    /** See [blockdb.Collection.configure]. */
    fun configure(vararg settings: Pair<String, Any?>): CollectionInfo {
        val changes = settings.associate { (setting, value) -> snakeCase(setting) to value }
        return report(perform("configure", "changes" to changes))
    }

    /** See [blockdb.Collection.setSchema]. */
    fun setSchema(schema: Map<String, Any?>): Long =
        report(partOf(perform("set_schema", "schema" to schema), "version"))

    /** See [blockdb.Collection.createIndex]. */
    fun createIndex(
        name: String,
        fields: List<String>,
        unique: Boolean = false,
        sparse: Boolean = false,
        background: Boolean = false,
        ifNotExists: Boolean = false,
    ): IndexInfo {
        val answer = perform(
            "create_index",
            "name" to name,
            "fields" to fields,
            "unique" to unique,
            "sparse" to sparse,
            "background" to background,
            "if_not_exists" to ifNotExists,
        )
        return report(answer)
    }

    /** See [blockdb.Collection.dropIndex]. */
    fun dropIndex(name: String) {
        perform("drop_index", "index" to name)
    }

    /** See [blockdb.Collection.indexes]. */
    fun indexes(): List<IndexInfo> = report(partOf(perform("indexes"), "indexes"))

    /** See [blockdb.Collection.erase]. */
    fun erase(
        keys: List<String>,
        reason: String,
        revision: Long? = null,
        allRevisions: Boolean = false,
        background: Boolean = false,
    ): EraseResult {
        val wanted = NativeErasure(reason, revision, allRevisions, background)
        return report(crossing { native.erase(name, keys, wanted) })
    }

    /** See [blockdb.Collection.hold]. */
    fun hold(name: String, keys: List<String> = emptyList(), filter: Map<String, Any?>? = null) {
        perform("hold", "name" to name, "keys" to keys, "filter" to filter?.let(::operands))
    }

    /** See [blockdb.Collection.release]. */
    @JvmOverloads
    fun release(name: String, confirm: Boolean = false) {
        perform("release", "hold" to name, "confirm" to confirm)
    }

    /** See [blockdb.Collection.holds]. */
    fun holds(): List<HoldInfo> = report(partOf(perform("holds"), "holds"))

    /** See [blockdb.Collection.due]. */
    fun due(days: Long = 0): DueRecords = report(perform("due", "days" to natural("days", days)))

    /** See [blockdb.Collection.provePeriod]. */
    fun provePeriod(
        path: String,
        since: String? = null,
        until: String? = null,
        timeZone: String? = null,
        verifierKey: String? = null,
    ): PeriodReport = report(crossing { native.provePeriod(name, path, NativePeriod(since, until, timeZone, verifierKey)) })

    /** See [blockdb.Collection.exportTlog]. */
    fun exportTlog(dir: String): TlogExport = report(crossing { native.exportTlog(name, dir) })

    /** See [blockdb.Collection.verify]. */
    fun verify(
        verifierKey: String? = null,
        against: String? = null,
        expect: ByteArray? = null,
        fromBlock: Long? = null,
    ): VerifyReport = StopSign().use { verify(verifierKey, against, expect, fromBlock, it) }

    internal fun verify(
        verifierKey: String?,
        against: String?,
        expect: ByteArray?,
        fromBlock: Long?,
        stop: StopSign,
    ): VerifyReport = report(crossing { native.verify(name, verifierKey, against, expect, fromBlock, stop) })
}
