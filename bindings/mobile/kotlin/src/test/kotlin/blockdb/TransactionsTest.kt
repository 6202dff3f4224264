package blockdb

import blockdb.sync.Database as BlockingDatabase
import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Deferred
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.async
import kotlinx.coroutines.awaitAll
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.flow.asFlow
import kotlinx.coroutines.flow.emitAll
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withContext
import kotlin.streams.asStream
import kotlin.test.Test
import kotlin.test.assertContains
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertNull
import kotlin.test.assertTrue
import kotlin.time.Duration.Companion.milliseconds
import kotlin.time.measureTime

/** Transactions that do not end with the commit of their first attempt. */
class TransactionsTest {
    private fun withNotes(test: suspend CoroutineScope.(Database, Collection) -> Unit): Unit = temporary { folder ->
        runBlocking {
            Database.open("$folder/data").use { db -> test(db, db.createCollection("notes", revisions = true)) }
        }
    }

    @Test
    fun `a transaction that has expired is not reported as committed`() = withNotes { db, notes ->
        assertFailsWith<BlockDBException.TransactionExpired> {
            db.transaction(timeoutMs = 50) { tx ->
                tx.collection("notes").put("n", Note("late"))
                letTimePass(300.milliseconds) // The transaction expires.
            }
        }
        assertFailsWith<BlockDBException.TransactionExpired> {
            db.blocking.transaction(timeoutMs = 50) { tx ->
                tx.collection("notes").put("n", Note("late"))
                letTimePassBlocking(300.milliseconds) // The transaction expires.
            }
        }
        assertNull(notes.get("n"))
    }

    @Test
    fun `a lock timeout that is caught is not reported as committed`() = withNotes { db, notes ->
        val holder = db.begin()
        holder.collection("notes").put("held", Note("a"))
        assertFailsWith<BlockDBException.LockTimeout> {
            db.transaction(lockTimeoutMs = 20) { tx ->
                val own = tx.collection("notes")
                own.put("free", Note("b"))
                assertFailsWith<BlockDBException.LockTimeout> { own.put("held", Note("b")) }
            }
        }
        holder.commit()
        assertNull(notes.get("free"))
    }

    private inline fun assertRefused(call: () -> Unit) {
        val refused = assertFailsWith<BlockDBException.InvalidArgument> { call() }
        assertContains(refused.detail, "inside of a transaction")
    }

    private val insertion = listOf(mapOf("op" to "insert", "collection" to "notes", "document" to Note("outside")))

    private fun refusesBlockingWrites(db: BlockingDatabase) {
        val notes = db.collection("notes")
        db.transaction { tx ->
            tx.collection("notes").put("b", Note("inside"))
            assertRefused { notes.put("b", Note("outside")) }
            assertRefused { notes.insert(Note("outside")) }
            assertRefused { notes.insertMany(listOf(Note("outside"))) }
            assertRefused { notes.update("other") { Note("outside") } }
            assertRefused { db.run(insertion) }
            assertRefused { db.transaction { } }
        }
        assertRefused { notes.update("b") { notes.insert(Note("outside")) } }
    }

    private suspend fun CoroutineScope.refusesWrites(db: Database, notes: Collection) {
        lateinit var other: Deferred<Record>
        // The commit fails if a call is refused only after a wait; see `waitForLockWaiters`.
        db.transaction { tx ->
            val own = tx.collection("notes")
            own.put("n", Note("inside"))
            assertRefused { notes.put("n", Note("outside")) }
            assertRefused { notes.insert(Note("outside")) }
            assertRefused { notes.insertMany(listOf(Note("outside"))) }
            assertRefused { notes.update("other") { Note("outside") } }
            assertRefused { db.run(insertion) }
            assertRefused { db.transaction { } }
            // The function waits for these coroutines, too.
            coroutineScope {
                async { own.put("m", Note("inside")) }
                async(Dispatchers.Default) { assertRefused { notes.insert(Note("outside")) } }
            }
            // Another call is refused only if it would wait for the transaction.
            assertNull(notes.get("n"))
            val waiting = assertFailsWith<BlockDBException.InvalidArgument> { notes.erase(listOf("n"), reason = "request") }
            assertContains(waiting.detail, "own handle")
            // This coroutine belongs to the test. The function does not wait for it, so it may write.
            other = this@refusesWrites.async { notes.put("n", Note("later")) }
            waitForLockWaiters(db)
            assertTrue(other.isActive)
        }
        assertEquals(2L, other.await().revision)
        assertRefused { notes.update("n") { notes.insert(Note("outside")) } }
        refusesBlockingWrites(db.blocking)
        assertEquals(listOf("n", "m", "n", "b"), notes.changes().toList().map { it.key })
    }

    @Test
    fun `a write through the database inside a function is refused`() = withNotes { db, notes -> refusesWrites(db, notes) }

    @Test
    fun `a write through a connection inside a function is refused`(): Unit = temporary { folder ->
        Server(folder).use { server ->
            runBlocking {
                Database.connect(server.url).use { db -> refusesWrites(db, db.createCollection("notes", revisions = true)) }
            }
        }
    }

    @Test
    fun `a function that returns lazy writes commits nothing`() = withNotes { db, notes ->
        val lazyForms = listOf<(Sequence<String>) -> Any>({ it }, { it.iterator() }, { it.asStream() }, { it.asFlow() })
        for (lazyForm in lazyForms) {
            val refused = assertFailsWith<BlockDBException.InvalidArgument> {
                db.blocking.transaction { tx ->
                    tx.collection("notes").put("first", Note("a"))
                    lazyForm(sequenceOf("second").map { tx.collection("notes").put(it, Note("b")) })
                }
            }
            assertContains(refused.detail, "lazy sequence")
        }
        assertFailsWith<BlockDBException.InvalidArgument> {
            db.transaction { tx ->
                tx.collection("notes").put("first", Note("a"))
                flow { emit(tx.collection("notes").put("second", Note("b"))) }
            }
        }
        assertEquals(0, notes.count())
    }

    @Test
    fun `a flow can emit the records of a transaction`() = withNotes { db, notes ->
        notes.put("n", Note("a"))
        val records = flow<Record> {
            db.transaction(readOnly = true) { tx -> emitAll(tx.collection("notes").scan()) }
        }
        assertEquals(listOf("n"), records.toList().map { it.key })
    }

    @Test
    fun `contended functions all commit`() = withNotes { db, notes ->
        notes.put("n", mapOf("n" to 0))
        val runs = (1..20).map {
            async(Dispatchers.Default) {
                db.transaction { tx ->
                    val own = tx.collection("notes")
                    val n = own.get("n")!!.document["n"] as Long
                    own.put("n", mapOf("n" to n + 1))
                }
            }
        }
        runs.awaitAll()
        assertEquals(20L, notes.get("n")!!.document["n"])
    }

    /** Runs [write], which must lock the key `b` and then `a`. An older transaction locks them in the other order. */
    private suspend fun deadlock(db: Database, write: suspend () -> Unit): Result<Unit> = coroutineScope {
        val older = db.begin()
        older.collection("notes").put("a", Note("older"))
        val younger = async { runCatching { write() } }
        waitForLockWaiters(db)
        older.collection("notes").put("b", Note("older"))
        older.commit()
        younger.await()
    }

    /** Writes the keys `b` and `a`. Throws the result of [wrap] instead of a deadlock. */
    private inline fun writeBoth(wrap: (Exception) -> Exception, put: (String) -> Unit) = try {
        listOf("b", "a").forEach(put)
    } catch (error: BlockDBException.Deadlock) {
        throw wrap(error)
    }

    @Test
    fun `a function runs again after a deadlock that it has wrapped`() = withNotes { db, notes ->
        var wrapped = 0
        fun wrap(error: Exception): Exception = IllegalStateException("attempt ${++wrapped} has failed", error)
        deadlock(db) {
            db.transaction { tx -> writeBoth(::wrap) { tx.collection("notes").put(it, Note("suspending")) } }
        }.getOrThrow()
        deadlock(db) {
            withContext(Dispatchers.IO) {
                db.blocking.transaction { tx -> writeBoth(::wrap) { tx.collection("notes").put(it, Note("blocking")) } }
            }
        }.getOrThrow()
        assertEquals(2, wrapped)
        assertEquals(listOf("older", "suspending", "older", "blocking"), notes.history("a").map { it.decode<Note>().text })
    }

    @Test
    fun `a function does not run again after a cancellation or an interrupt`() = withNotes { db, notes ->
        for (stop in listOf(CancellationException("stop"), InterruptedException("stop"))) {
            val result = deadlock(db) {
                db.transaction { tx -> writeBoth({ stop }) { tx.collection("notes").put(it, Note("stopped")) } }
            }
            assertTrue(stop.javaClass.isInstance(result.exceptionOrNull()), "$result")
            assertEquals("older", notes.get("a")?.decode<Note>()?.text)
        }
    }

    @Test
    fun `a function that always conflicts is given up when its time is over`() = withNotes { db, _ ->
        var runs = 0
        val took = measureTime {
            assertFailsWith<BlockDBException.Conflict> {
                db.transaction<Unit>(timeoutMs = 300) {
                    runs++
                    throw BlockDBException.of("conflict", "once more", retryable = true)
                }
            }
        }
        assertTrue(took >= 300.milliseconds && runs >= 6, "$runs runs in $took")
    }

    @Test
    fun `a function runs more than six times before its time is over`() = withNotes { db, _ ->
        var runs = 0
        db.transaction<Unit>(timeoutMs = NEVER_MS) {
            runs++
            if (runs < 8) {
                throw BlockDBException.of("conflict", "once more", retryable = true)
            }
        }
        assertEquals(8, runs)
    }
}
