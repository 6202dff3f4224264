package blockdb.sync

import blockdb.BlockDBException
import blockdb.CommitInfo
import blockdb.ModelChange
import blockdb.Record
import blockdb.committing
import blockdb.crossing
import blockdb.ffi.NativeItem
import blockdb.ffi.NativeName
import blockdb.ffi.NativeRange
import blockdb.ffi.NativeTransaction
import blockdb.fieldsOf
import blockdb.operands
import blockdb.report
import blockdb.textOf
import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.SharedFlow
import java.util.stream.BaseStream

/** [blockdb.Transaction] with blocking calls: the same names and results, without coroutines. */
class Transaction internal constructor(private val native: NativeTransaction) {
    /** Returns a collection within the transaction. */
    fun collection(name: String = "default"): TransactionCollection = TransactionCollection(native, name)

    /** See [blockdb.Transaction.commit]. */
    fun commit(): CommitInfo = report(committing { native.commit() })

    /** See [blockdb.Transaction.rollback]. */
    fun rollback() = native.rollback()

    /** Commits all writes. Returns the record that the transaction has written last under [key]. */
    internal fun commitRecord(collection: String, key: String): Record =
        Record(committing { native.commitRecord(collection, key) })

    /** Returns the transaction for the next attempt after [error]; `null` if the error is final. */
    internal fun nextAttempt(error: Throwable): Transaction? {
        if (!isOrdinary(error)) return null
        val code = (error as? BlockDBException)?.code
        try {
            return crossing { native.nextAttempt(code) }?.let(::Transaction)
        } catch (failure: BlockDBException) {
            failure.addSuppressed(error)
            throw failure
        }
    }

    /** Runs the transaction's function on this thread. Meanwhile, its writes through the database are rejected. */
    internal fun <T> run(body: (Transaction) -> T): T {
        native.enter()
        try {
            return body(this)
        } finally {
            native.leave()
        }
    }

    /** Runs the transaction's function, and commits. */
    internal fun <T> runAndCommit(body: (Transaction) -> T): T = run(body).also(::checkNotLazy).also { commit() }
}

/** Converts the name of a transaction or an update. */
internal fun nameOf(requestId: String?, request: Any?): NativeName = NativeName(requestId, request?.let(::textOf))

/** Refuses a lazy result of a transaction's function. Its code would run after the commit, so its writes would be missing. */
internal fun checkNotLazy(result: Any?) {
    val isLazy = result is Sequence<*> || result is Iterator<*> || result is BaseStream<*, *> ||
        (result is Flow<*> && result !is SharedFlow<*>)
    if (isLazy) throw BlockDBException.invalid(
        "the function has returned a lazy sequence, which would be read after the commit; nothing was committed; " +
            "read it inside the function, for example with toList()",
    )
}

/** False for a cancellation, an interrupt, and an `Error` such as a lack of memory. A function never runs again after these. */
private fun isOrdinary(error: Throwable): Boolean = when (error) {
    is CancellationException, is InterruptedException, is Error -> false
    else -> !Thread.currentThread().isInterrupted
}

/** Runs [attempt], which ends with a commit, and runs it again in a new transaction if the transaction was aborted. */
internal fun <T> transact(begin: () -> Transaction, attempt: (Transaction) -> T): T {
    var open = begin()
    while (true) {
        try {
            return attempt(open)
        } catch (error: Throwable) {
            open.rollback()
            open = open.nextAttempt(error) ?: throw error
        }
    }
}

/** [blockdb.TransactionCollection] with blocking calls. */
class TransactionCollection internal constructor(private val native: NativeTransaction, val name: String) {
    /** See [blockdb.TransactionCollection.insert]. */
    fun insert(document: Any, key: String? = null): String {
        val item = NativeItem(key, textOf(document))
        return crossing { native.insert(name, item) }
    }

    /** See [blockdb.TransactionCollection.put]. */
    fun put(key: String, document: Any, expect: Long? = null): String {
        val text = textOf(document)
        return crossing { native.put(name, key, text, expect) }
    }

    /** Appends what the function of an update has returned: a document, or a [ModelChange]. */
    internal fun putUpdated(key: String, result: Any): String {
        if (result !is ModelChange) return put(key, result)
        return crossing { native.putChange(name, key, result.stored, result.before, result.after) }
    }

    /** See [blockdb.TransactionCollection.get]. */
    fun get(key: String, forUpdate: Boolean = false): Record? =
        crossing { native.get(name, key, forUpdate) }?.let(::Record)

    /** See [blockdb.TransactionCollection.scan]. */
    fun scan(
        prefix: String? = null,
        start: String? = null,
        end: String? = null,
        limit: Long? = null,
        reverse: Boolean = false,
    ): Records = Records { native.scan(name, NativeRange(prefix, start, end, limit, reverse, null)) }

    /** See [blockdb.TransactionCollection.find]. */
    @JvmOverloads
    fun find(
        filter: Map<String, Any?> = emptyMap(),
        sort: List<String> = emptyList(),
        fields: List<String> = emptyList(),
        limit: Long? = null,
        skip: Long = 0,
    ): Records = query(filter, sort, fields, limit, skip = skip).let { asked -> Records { native.find(name, asked) } }

    /** See [blockdb.TransactionCollection.findOne]. */
    fun findOne(filter: Map<String, Any?>, sort: List<String> = emptyList()): Record? =
        find(filter, sort, limit = 1).firstOrNull()

    /** See [blockdb.TransactionCollection.count]. */
    fun count(filter: Map<String, Any?>? = null): Long {
        val text = filter?.let { textOf(operands(it)) }
        return crossing { native.count(name, text) }
    }

    /** See [blockdb.Collection.aggregate]. */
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
    ): List<Map<String, Any?>> {
        val query = groups(filter, by, per, time, timeZone, sum, min, max, avg, distinct, sort, limit)
        return crossing { native.aggregate(name, query) }.map(::fieldsOf)
    }
}
