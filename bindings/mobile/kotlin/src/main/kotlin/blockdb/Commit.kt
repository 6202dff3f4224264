package blockdb

import blockdb.ffi.NativeCommit
import blockdb.ffi.NativeRemoval

/** What one transaction or batch has changed in the collections of a feed. */
class Commit internal constructor(native: NativeCommit) {
    /** What it has removed. Apply them before the [records]. */
    val removals: List<FeedRemoval> = native.removals.map(::FeedRemoval)

    /** What it has written. */
    val records: List<Record> = native.records.map(::Record)

    /** The `after` that continues with the next commit. */
    val cursor: String = native.cursor
}

/** Records that have left the database. A copy must delete them too. */
class FeedRemoval internal constructor(native: NativeRemoval) {
    /** `erasure`, `expiry`, `drop` or `purge`. */
    val kind: String = native.kind

    /** The name of their collection. */
    val collection: String = native.collection

    /** Whether all records of the collection are gone. Both lists are then empty. */
    val isWholeCollection: Boolean = native.isWholeCollection

    /** The ranges of their `seq`. */
    val positions: List<LongRange> = native.positions.map { it.first..it.last }

    /** The keys whose newest revision is among them, unless the keys are personal. */
    val goneKeys: List<String> = native.goneKeys
}
