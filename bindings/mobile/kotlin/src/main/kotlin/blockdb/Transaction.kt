package blockdb

import blockdb.sync.checkNotLazy
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.ensureActive
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.firstOrNull
import kotlinx.coroutines.isActive
import kotlinx.coroutines.withContext

/** An open transaction. Its writes are not visible outside before the commit. */
class Transaction internal constructor(private val blocking: blockdb.sync.Transaction, private val calls: Calls) {
    /** Returns a collection within the transaction. */
    fun collection(name: String = "default"): TransactionCollection =
        TransactionCollection(blocking.collection(name), calls)

    /**
     * Commits all writes atomically. After `conflict`, `deadlock`, `lock_timeout` or `transaction_expired`, run the
     * whole transaction again. If the error has [BlockDBException.outcomeUnknown], the writes may be stored.
     */
    suspend fun commit(): CommitInfo = calls.waiting(endings) { blocking.commit() }

    /** Rolls the transaction back. Further calls have no effect. */
    suspend fun rollback(): Unit = calls.away(endings) { blocking.rollback() }

    /** Commits all writes. Returns the record that the transaction has written last under [key]. */
    internal suspend fun commitRecord(collection: String, key: String): Record =
        calls.waiting(endings) { blocking.commitRecord(collection, key) }

    /** Runs the transaction's function. Meanwhile, its writes through the database are rejected. */
    internal suspend fun <T> run(body: suspend (Transaction) -> T): T = Inside.function(blocking) { body(this) }

    /** Runs the transaction's function, and commits. */
    internal suspend fun <T> runAndCommit(body: suspend (Transaction) -> T): T = run(body).also(::checkNotLazy).also { commit() }

    /** Returns the transaction for the next attempt after [error]; `null` if the error is final. */
    internal suspend fun nextAttempt(error: Throwable): Transaction? {
        // A cancelled coroutine ends with the function's own error, or else with the cancellation.
        if (error is BlockDBException) currentCoroutineContext().ensureActive()
        if (!currentCoroutineContext().isActive) return null
        val next = calls.away<blockdb.sync.Transaction?>(release = { it?.rollback() }) { blocking.nextAttempt(error) }
        return next?.let { Transaction(it, calls) }
    }
}

/** Begins a transaction. It is rolled back if the coroutine is cancelled meanwhile. */
internal suspend fun Calls.begin(call: () -> blockdb.sync.Transaction): Transaction =
    Transaction(away(release = blockdb.sync.Transaction::rollback, call = call), this)

/** Runs [attempt], which ends with a commit, and runs it again in a new transaction if the transaction was aborted. */
internal suspend fun <T> transact(begin: suspend () -> Transaction, attempt: suspend (Transaction) -> T): T {
    var open = begin()
    while (true) {
        try {
            return attempt(open)
        } catch (error: Throwable) {
            withContext(NonCancellable) { open.rollback() }
            open = open.nextAttempt(error) ?: throw error
        }
    }
}

/** A collection within a transaction, including its uncommitted writes. These have no `seq` and no timestamp yet. */
class TransactionCollection internal constructor(
    private val blocking: blockdb.sync.TransactionCollection,
    private val calls: Calls,
) {
    /** Name of the collection. */
    val name: String get() = blocking.name

    /** See [Collection.insert]. Returns the key. */
    suspend fun insert(document: Any, key: String? = null): String = calls.waiting { blocking.insert(document, key) }

    /** See [Collection.put]. Returns the key. [expect] also counts uncommitted writes of the transaction. */
    suspend fun put(key: String, document: Any, expect: Long? = null): String =
        calls.waiting { blocking.put(key, document, expect) }

    /** Appends what the function of an update has returned. */
    internal suspend fun putUpdated(key: String, result: Any): String = calls.waiting { blocking.putUpdated(key, result) }

    /**
     * See [Collection.get]. Use [forUpdate] if the transaction will change the record. It locks the key for writing, so that
     * concurrent transactions take turns. Otherwise most of them run again.
     */
    suspend fun get(key: String, forUpdate: Boolean = false): Record? =
        calls.waiting { blocking.get(key, forUpdate) }

    /** See [Collection.scan]. */
    fun scan(
        prefix: String? = null,
        start: String? = null,
        end: String? = null,
        limit: Long? = null,
        reverse: Boolean = false,
    ): Flow<Record> = blocking.scan(prefix, start, end, limit, reverse).flow(calls)

    /** See [Collection.find]. */
    fun find(
        filter: Map<String, Any?> = emptyMap(),
        sort: List<String> = emptyList(),
        fields: List<String> = emptyList(),
        limit: Long? = null,
        skip: Long = 0,
    ): Flow<Record> = blocking.find(filter, sort, fields, limit, skip).flow(calls)

    /** See [Collection.findOne]. */
    suspend fun findOne(filter: Map<String, Any?>, sort: List<String> = emptyList()): Record? =
        find(filter, sort, limit = 1).firstOrNull()

    /** See [Collection.count]. */
    suspend fun count(filter: Map<String, Any?>? = null): Long = calls.waiting { blocking.count(filter) }

    /** See [Collection.aggregate]. */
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
    ): List<Map<String, Any?>> = calls.waiting {
        blocking.aggregate(filter, by, per, time, timeZone, sum, min, max, avg, distinct, sort, limit)
    }
}
