package blockdb

import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.runBlocking
import java.time.Instant
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith

/** Records as the argument of a write, and as items of a feed. */
class RecordsTest {
    private fun withNotes(test: suspend (Database, Collection) -> Unit): Unit = runBlocking {
        Database.open(":memory:").use { db -> test(db, db.createCollection("notes", revisions = true)) }
    }

    @Test
    fun `each write stores the document of a record`(): Unit = withNotes { db, notes ->
        val record = notes.put("n", mapOf("share" to 2.0, "at" to Instant.EPOCH, "tags" to listOf("a")))
        notes.insert(record)
        notes.put("n", record)
        notes.update("n") { checkNotNull(it) }
        notes.insertMany(listOf(record, "m" to record))
        db.transaction { tx -> tx.collection("notes").put("n", record) }
        db.run(listOf(mapOf("op" to "put", "collection" to "notes", "key" to "n", "document" to record)))
        assertEquals(List(8) { record.document }, notes.changes().toList().map { it.document })
    }

    @Test
    fun `each feed continues after the cursor of its item`(): Unit = withNotes { db, notes ->
        val first = notes.put("a", Note("first"))
        val second = notes.put("b", Note("second"))
        val item = notes.changes(after = null).first()
        assertEquals(first, item)
        assertEquals(listOf(second), notes.changes(after = item.cursor).toList())
        assertEquals(second, notes.watch(after = item.cursor).first())

        val cursor = db.changes("notes").first().cursor
        assertEquals(listOf(second), db.changes("notes", after = cursor).toList())
        assertEquals(second, db.watch("notes", after = cursor).first())
    }

    @Test
    fun `commits are whole and name what was erased, and a missing cursor is refused`(): Unit = withNotes { db, notes ->
        val first = notes.put("a", Note("first"))
        notes.insertMany(listOf(mapOf("text" to "one"), mapOf("text" to "two")))
        val (single, batch) = notes.commits().toList()
        assertEquals(listOf(first), single.records)
        assertEquals(2, batch.records.size)

        notes.erase(listOf("a"), "request 17")
        val removal = db.commits("notes", after = batch.cursor, live = true).first().removals.single()
        assertEquals(listOf("a"), removal.goneKeys)
        assertEquals(listOf(first.seq..first.seq), removal.positions)

        val missing: String? = null
        assertFailsWith<BlockDBException.InvalidArgument> { notes.watch(after = missing).first() }
        assertFailsWith<BlockDBException.InvalidArgument> { db.watch(after = missing).first() }
    }

    @Test
    fun `a negative skip is refused`(): Unit = withNotes { _, notes ->
        val refused = assertFailsWith<BlockDBException.InvalidArgument> { notes.find(skip = -1).toList() }
        assertEquals("skip cannot be negative, found -1", refused.detail)
    }
}
