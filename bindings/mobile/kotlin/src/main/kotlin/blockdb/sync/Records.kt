package blockdb.sync

import blockdb.Commit
import blockdb.Place
import blockdb.Record
import blockdb.crossing
import blockdb.ffi.NativeCommits
import blockdb.ffi.NativeDatabase
import blockdb.ffi.NativePage
import blockdb.ffi.NativeQuery
import blockdb.ffi.NativeWatch
import blockdb.operands
import blockdb.textOf

/** Records that are read on demand, in pages. Each iteration starts from the beginning and sees the newest state. */
class Records internal constructor(internal val begin: () -> NativePage) : Sequence<Record> {
    override fun iterator(): Iterator<Record> = iterator {
        val first = crossing(begin)
        yieldAll(first.records.asSequence().map(::Record))
        first.rest?.use { rest ->
            while (true) {
                val page = crossing { rest.nextPage() }
                if (page.isEmpty()) break
                yieldAll(page.asSequence().map(::Record))
            }
        }
    }
}

internal fun query(
    filter: Map<String, Any?>,
    sort: List<String>,
    fields: List<String>,
    limit: Long?,
    asOf: Place? = null,
    allRevisions: Boolean = false,
    skip: Long = 0,
): NativeQuery = NativeQuery(textOf(operands(filter)), sort, fields, skip, limit, asOf?.word, allRevisions)

/**
 * Records as they are committed. `hasNext` blocks until there is one. [close] can be called from any thread and also
 * ends a waiting call.
 */
class Watch internal constructor(private val native: NativeWatch) : Iterator<Record>, AutoCloseable {
    private var page = emptyList<Record>().iterator()

    override fun hasNext(): Boolean {
        if (!page.hasNext()) page = nextPage().iterator()
        return page.hasNext()
    }

    override fun next(): Record = if (hasNext()) page.next() else throw NoSuchElementException("the watch was closed")

    override fun close() = native.stop()

    /** Waits for records. Returns an empty list after [close]. */
    internal fun nextPage(): List<Record> = crossing { native.nextPage() }.map(::Record)
}

/** The commits of a feed, one after the other. [close] also ends a waiting call in another thread. */
class Commits internal constructor(private val native: NativeCommits) : AbstractIterator<Commit>(), AutoCloseable {
    override fun computeNext() {
        nextOrNull()?.let(::setNext) ?: done()
    }

    override fun close() = native.stop()

    internal fun nextOrNull(): Commit? = crossing { native.nextCommit() }?.let(::Commit)
}

/** Notices that the log of a collection has grown. A server reports this only to a [watch]. */
internal class Growth(
    private val native: NativeDatabase,
    private val name: String,
    private val watch: Watch?,
) : AutoCloseable {
    private var leaves = if (watch == null) crossing { native.awaitLeaves(name, null) } else null

    /** Waits for a change since the last call. Returns false if there will be none. */
    fun await(): Boolean {
        if (watch != null) return watch.nextPage().isNotEmpty()
        leaves = crossing { native.awaitLeaves(name, leaves) }
        return true
    }

    override fun close() {
        watch?.close()
    }
}
