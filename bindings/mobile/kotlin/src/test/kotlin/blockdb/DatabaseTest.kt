package blockdb

import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.Job
import kotlinx.coroutines.async
import kotlinx.coroutines.awaitAll
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.flow.first
import kotlinx.coroutines.flow.take
import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withTimeout
import kotlinx.serialization.Serializable
import java.nio.file.Path
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertNotNull
import kotlin.test.assertNull
import kotlin.test.assertTrue
import kotlin.time.Duration.Companion.seconds
import kotlin.time.TimeSource

@Serializable
data class Note(val text: String, val done: Boolean = false)

@Serializable
data class Counter(val n: Long)

class DatabaseTest {
    private fun withDatabase(test: suspend CoroutineScope.(Database, Path) -> Unit): Unit = temporary { folder ->
        runBlocking { Database.open("$folder/data").use { db -> test(db, folder) } }
    }

    /** Writes to [notes] until a watch completes [heard]. A flow has no other sign that it has begun. */
    private suspend fun waitForWatch(notes: Collection, heard: Job) {
        waitUntil("the watch has heard a note") {
            notes.insert(Note("probe"))
            heard.isCompleted
        }
    }

    @Test
    fun `notes are written, read and scanned`() = withDatabase { db, _ ->
        val notes = db.createCollection("notes", revisions = true, ifNotExists = true)
        notes.put("n-1", Note("hi"), expect = 0)
        notes.put("n-1", Note("hi", done = true), expect = 1)
        assertEquals(Note("hi", done = true), notes.get("n-1")?.decode<Note>())
        assertEquals(Note("hi"), notes.get("n-1", revision = 1)?.decode<Note>())
        assertNull(notes.get("n-2"))
        assertEquals(listOf(1L, 2L), notes.history("n-1").map { it.revision })
        val conflict = assertFailsWith<BlockDBException.PreconditionFailed> { notes.put("n-1", Note("no"), expect = 1) }
        assertEquals("precondition_failed", conflict.code)
    }

    @Test
    fun `another process uses the same folder`() = temporary { folder ->
        runBlocking {
            Database.open("$folder/data", shared = true).use { db ->
                db.collection("default").insert(Note("here"))
                run(folder, "insert", "default", """{"text":"there"}""")
                assertEquals(2, db.collection("default").count())
            }
        }
    }

    @Test
    fun `long answers come in pages and in order`() = withDatabase { db, _ ->
        val events = db.createCollection("events")
        val items = (0 until 3000).map { "e-%04d".format(it) to mapOf("n" to it, "text" to "x".repeat(it % 300)) }
        assertEquals(3000, events.insertMany(items).inserted)
        assertEquals(items.map { it.first }, events.scan().toList().map { it.key })
        assertEquals(items.map { it.first }, events.blocking.scan().map { it.key }.toList())
        assertEquals("e-2999", events.scan(reverse = true).first().key)
        assertEquals(1500, events.find(mapOf("n" to mapOf("\$gte" to 1500))).toList().size)
        val seen = events.changes(limit = 10).toList()
        assertEquals(events.changes(after = seen.last().seq).first().key, items[10].first)
    }

    @Test
    fun `a second close does nothing, and other calls fail with closed`() = withDatabase { db, _ ->
        val notes = db.createCollection("notes")
        db.close()
        db.close()
        assertFailsWith<BlockDBException.Closed> { notes.insert(Note("late")) }
        assertFailsWith<BlockDBException.Closed> { notes.scan().toList() }
    }

    @Test
    fun `a folder can be opened again, and is free after the last close`() = withDatabase { db, folder ->
        val again = Database.open("$folder/data")
        db.close()
        again.createCollection("notes")
        assertFailsWith<BlockDBException.Locked> { Database.open("$folder/data", durability = "none") }
        again.close()
        Database.open("$folder/data", durability = "none").close()
    }

    @Test
    fun `a call that waits for a lock can be cancelled at once, and leaves nothing`() = withDatabase { db, _ ->
        val notes = db.createCollection("notes", revisions = true)
        notes.put("n-1", Note("old"))
        val holder = db.begin()
        holder.collection("notes").put("n-1", Note("held"))
        val waiter = launch(start = CoroutineStart.UNDISPATCHED) { notes.put("n-1", Note("waits"), expect = 1) }
        waitForLockWaiters(db)
        waiter.cancelAndJoin()
        waitForLockWaiters(db, 0)
        holder.commit()
        assertEquals("held", notes.get("n-1")?.decode<Note>()?.text)
        assertEquals(2, notes.history("n-1").size)
    }

    @Test
    fun `calls that wait for a lock do not delay other calls`() = withDatabase { db, _ ->
        val notes = db.createCollection("notes", revisions = true)
        val holder = db.begin()
        holder.collection("notes").put("n-1", Note("held"))
        val waiting = (0 until 300).map { n ->
            async(Dispatchers.Default, CoroutineStart.UNDISPATCHED) { notes.put("n-1", Note("$n")) }
        }
        // The first write waits for the lock, and the others wait for their turn behind it.
        waitForLockWaiters(db)
        assertNull(notes.get("n-2"))
        holder.collection("notes").put("n-2", Note("free"))
        assertTrue(waiting.all { it.isActive })
        holder.commit()
        waiting.awaitAll()
        assertEquals(301, notes.history("n-1").size)
    }

    @Test
    fun `concurrent updates take turns, and none is lost`() = withDatabase { db, _ ->
        val counters = db.createCollection("counters", revisions = true)
        val updates = (0 until 60).map { n ->
            async(Dispatchers.Default) { counters.update("c${n % 3}", Counter(0)) { Counter(it.n + 1) } }
        }
        updates.awaitAll()
        assertEquals(listOf(20L, 20L, 20L), counters.scan().toList().map { it.decode<Counter>().n })
        val next = counters.blocking.update("c1", Counter(0)) { Counter(it.n + 1) }
        assertEquals(21, next.decode<Counter>().n)
        db.transaction { tx ->
            val found = tx.collection("counters").findOne(mapOf("n" to 20), sort = listOf("-\$key"))
            assertEquals("c2", found?.key)
        }
        db.blocking.transaction { tx -> assertNull(tx.collection("counters").findOne(mapOf("n" to 5))) }
    }

    @Test
    fun `a transaction whose function throws leaves nothing`() = withDatabase { db, _ ->
        val counters = db.createCollection("counters", revisions = true)
        assertFailsWith<IllegalStateException> {
            db.transaction { tx ->
                tx.collection("counters").insert(mapOf("n" to 1), key = "d")
                error("changed my mind")
            }
        }
        assertNull(counters.get("d"))
    }

    @Test
    fun `a watch returns committed records, and ends when it is cancelled`() = withDatabase { db, _ ->
        val notes = db.createCollection("notes")
        val first = notes.insert(Note("0"), key = "0")
        val heard = async { notes.watch(after = first.seq).take(5).toList() }
        (1..5).forEach { notes.insert(Note("$it"), key = "$it") }
        assertEquals((1..5).map { "$it" }, withTimeout(TIMEOUT) { heard.await() }.map { it.key })

        val idleHasHeard = CompletableDeferred<Unit>()
        val idle = launch { db.watch().collect { idleHasHeard.complete(Unit) } }
        waitForWatch(notes, idleHasHeard)
        withTimeout(TIMEOUT) { idle.cancelAndJoin() }

        val blocked = notes.blocking.watch()
        val listenerThread = CompletableDeferred<Thread>()
        val listener = async(Dispatchers.IO) {
            listenerThread.complete(Thread.currentThread())
            blocked.hasNext()
        }
        waitUntil("the listener waits for a page") {
            listenerThread.await().stackTrace.any { it.methodName.startsWith("nextPage") }
        }
        blocked.close()
        assertEquals(false, withTimeout(TIMEOUT) { listener.await() })
    }

    @Test
    fun `closing ends all watches, here and through a server`() = withDatabase { db, folder ->
        val served = folder.resolve("served").toFile().apply { mkdir() }.toPath()
        Server(served).use { server ->
            for (open in listOf(db, Database.connect(server.url))) {
                val notes = open.createCollection("notes")
                val heard = CompletableDeferred<Unit>()
                val watching = async { runCatching { open.watch().collect { heard.complete(Unit) } } }
                waitForWatch(notes, heard)
                open.close()
                val ended = withTimeout(TIMEOUT) { watching.await() }
                assertTrue(ended.isSuccess, "$ended")
            }
        }
    }

    @Test
    fun `a receipt is valid only for a trusted key`() = withDatabase { db, _ ->
        val notes = db.createCollection("notes")
        notes.insert(Note("hi"), key = "n-1")
        val receipt = notes.prove("n-1")
        val checked = Database.check(receipt, verifierKey = db.verifierKey())
        assertEquals("notes" to "n-1", checked.collection to checked.record.key)
        assertTrue(checked.bodyMatches && checked.record.decode<Note>().text == "hi")
        receipt[receipt.size / 2] = (receipt[receipt.size / 2] + 1).toByte()
        assertFailsWith<BlockDBException.IntegrityViolation> { Database.check(receipt, verifierKey = db.verifierKey()) }
        assertFailsWith<BlockDBException.Unverified> { notes.getVerified("n-1") }
        assertTrue(db.verify().isClean)
    }

    @Test
    fun `a killed process loses no acknowledged write, and can start again at once`() = temporary { folder ->
        val java = Path.of(System.getProperty("java.home"), "bin", "java").toString()
        val writer = ProcessBuilder(java, "-cp", System.getProperty("java.class.path"), "blockdb.Writer", "$folder/data")
            .redirectError(ProcessBuilder.Redirect.INHERIT)
            .start()
        val acknowledged = writer.inputStream.bufferedReader().lineSequence().take(500).toList()
        writer.destroyForcibly().waitFor()
        assertEquals(500, acknowledged.size)
        runBlocking {
            Database.open("$folder/data").use { db ->
                val found = db.collection("notes").getMany(acknowledged)
                assertTrue(found.all { it != null })
            }
            val reopened = (1..5).minOf {
                val begun = TimeSource.Monotonic.markNow()
                val db = Database.open("$folder/data")
                assertNotNull(db.collection("notes").get("0"))
                begun.elapsedNow().also { db.close() }
            }
            println("reopened, with a first read, in $reopened")
            // An optimized library takes a few milliseconds. The limit allows for a debug build.
            if (isFullRun) assertTrue(reopened < 1.seconds, "reopening took $reopened")
        }
    }
}

/** Writes notes until it is killed, and prints the key of each acknowledged one. */
object Writer {
    @JvmStatic
    fun main(arguments: Array<String>) {
        val notes = blockdb.sync.Database.open(arguments[0]).createCollection("notes")
        for (n in generateSequence(0) { it + 1 }) println(notes.insert(Note("$n"), key = "$n").key)
    }
}
