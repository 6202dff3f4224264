package blockdb

import kotlinx.coroutines.CoroutineStart
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.async
import kotlinx.coroutines.cancelAndJoin
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.flow.produceIn
import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withTimeout
import java.nio.file.Path
import java.util.concurrent.CopyOnWriteArrayList
import kotlin.random.Random
import kotlin.test.Test
import kotlin.test.assertContains
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertTrue
import kotlin.time.Duration.Companion.milliseconds
import kotlin.time.Duration.Companion.minutes
import kotlin.time.Duration.Companion.nanoseconds

/** What apps do all the time: they cancel, close, open again, and show lists. */
class AppTest {
    private fun test(body: suspend (Path) -> Unit): Unit =
        temporary { folder -> runBlocking(Dispatchers.IO) { withTimeout(15.minutes) { body(folder) } } }

    private suspend fun Database.notes() = createCollection("notes", revisions = true, ifNotExists = true)

    /** The sum of these statistics of transactions. */
    private suspend fun Database.countTransactions(vararg names: String): Long {
        val counts = stats()["transactions"] as Map<*, *>
        return names.map { counts[it] as Long }.sum()
    }

    /** Eight writers share two keys. Each cancels most of its writes at a random moment. */
    private suspend fun contend(db: Database, writes: Int) {
        val notes = db.notes()
        val finished = coroutineScope {
            List(8) { writer ->
                async {
                    (0 until writes / 8).filter { n ->
                        val write = async { notes.put("n-${writer % 2}", mapOf("writer" to writer, "n" to n)) }
                        letTimePassBlocking(Random.nextLong(1_000_000).nanoseconds)
                        if (Random.nextInt(4) > 0) write.cancelAndJoin() else write.join()
                        !write.isCancelled
                    }
                }
            }.map { it.await() }
        }
        val stored = notes.changes().toList().groupBy({ it.document["writer"] }) { (it.document["n"] as Long).toInt() }
        for ((writer, own) in finished.withIndex()) {
            val order = stored.getValue(writer.toLong())
            assertEquals(order.toSortedSet().toList(), order, "no write follows a later one")
            assertTrue(order.toSet().containsAll(own) && own.size < writes / 8)
        }
    }

    @Test
    fun `contended writes that are cancelled never hang, and never follow a later one`() = test { folder ->
        val writes = if (isFullRun) 100_000 else 2_000
        Database.open("$folder/db").use { contend(it, writes) }
    }

    @Test
    fun `a large write that is cancelled does not replace the next one`() = test { folder ->
        Database.open("$folder/db").use { db ->
            val notes = db.notes()
            repeat(20) { n ->
                coroutineScope {
                    val large = mapOf("text" to "x".repeat(300_000))
                    launch(start = CoroutineStart.UNDISPATCHED) { notes.put("n-$n", large) }.cancelAndJoin()
                }
                notes.put("n-$n", mapOf("text" to "new"))
            }
        }
        Database.open("$folder/db").use { assertEquals(20, it.notes().count(mapOf("text" to "new"))) }
    }

    @Test
    fun `a write that its client cancels while it waits in the server has no effect`() = test { folder ->
        Server(folder).use { server ->
            Database.connect(server.url).use { db ->
                val notes = db.notes()
                val holder = db.begin().apply { collection("notes").put("n", mapOf("by" to "holder")) }
                coroutineScope {
                    val write = launch { notes.put("n", mapOf("by" to "cancelled")) }
                    waitForLockWaiters(db)
                    write.cancelAndJoin()
                }
                waitForLockWaiters(db, 0)
                holder.commit()
                notes.put("n", mapOf("by" to "later"))
                assertEquals(listOf("holder", "later"), notes.history("n").map { it.document["by"] })
            }
        }
    }

    @Test
    fun `a transaction on a server commits nothing after a cancelled write`() = test { folder ->
        Server(folder).use { server ->
            Database.connect(server.url).use { db ->
                val notes = db.notes()
                val holder = db.begin().apply { collection("notes").put("n", mapOf("by" to "holder")) }
                val tx = db.begin().apply { collection("notes").put("m", mapOf("by" to "early")) }
                coroutineScope {
                    val write = launch { tx.collection("notes").put("n", mapOf("by" to "cancelled")) }
                    waitForLockWaiters(db)
                    write.cancelAndJoin()
                }
                holder.commit()
                val refused = assertFailsWith<BlockDBException.InvalidArgument> { tx.commit() }
                assertContains(refused.message.orEmpty(), "nothing was committed")
                assertEquals(listOf("holder"), notes.changes().toList().map { it.document["by"] })
            }
        }
    }

    @Test
    fun `a cancelled erasure stops waiting for its lock`() = test { folder ->
        Database.open("$folder/db").use { db ->
            val notes = db.notes().apply { put("n", mapOf("by" to "first")) }
            val holder = db.begin().apply { collection("notes").put("n", mapOf("by" to "holder")) }
            coroutineScope {
                val erasure = launch { notes.erase(listOf("n"), "request", allRevisions = true) }
                waitForLockWaiters(db)
                erasure.cancelAndJoin()
            }
            holder.commit()
            assertEquals(2, notes.history("n").size)
        }
    }

    @Test
    fun `close awaits the calls that were started and ends watches, and open awaits close`() = test { folder ->
        repeat(10) { round ->
            val db = Database.open("$folder/db")
            val notes = db.notes()
            coroutineScope {
                launch { notes.watch().collect {} }
                launch { notes.live().collect {} }
                repeat(5) { launch(start = CoroutineStart.UNDISPATCHED) { notes.put("n", mapOf("n" to it)) } }
                launch(start = CoroutineStart.UNDISPATCHED) { notes.update("n") { mapOf("n" to 5) } }
                launch { db.close() }
                // Each round opens the folder at another moment of the close.
                letTimePassBlocking((round * 3).milliseconds)
                launch { Database.open("$folder/db").close() }
            }
        }
        Database.open("$folder/db").use { assertEquals(60, it.notes().history("n").size) }
    }

    @Test
    fun `close does not wait for a transaction that never ends`() = test { folder ->
        val db = Database.open("$folder/db")
        val notes = db.notes()
        val holder = db.begin().apply { collection("notes").put("n", mapOf("n" to 1)) }
        coroutineScope {
            launch(start = CoroutineStart.UNDISPATCHED) {
                assertFailsWith<BlockDBException.Closed> { notes.put("n", mapOf("n" to 2)) }
            }
            db.close()
        }
        holder.rollback()
    }

    @Test
    fun `a live list misses no write at its start, and shows erasures`() = test { folder ->
        Server(folder).use { server ->
            for (db in listOf(Database.open("$folder/db"), Database.connect(server.url))) coroutineScope {
                val notes = db.notes()
                repeat(20) { n ->
                    val screen = notes.live().produceIn(this)
                    notes.put("n-$n", mapOf("n" to n))
                    do {
                        val shown = screen.receive()
                    } while (shown.size <= n)
                    screen.cancel()
                }
                val screen = notes.live().produceIn(this)
                assertEquals(20, screen.receive().size)
                notes.erase(listOf("n-0"), reason = "request")
                if (db.recovery == null) notes.put("n-1", mapOf("n" to 0))
                assertEquals(19, screen.receive().size)
                db.close()
            }
        }
    }

    @Test
    fun `writes of one key take effect in the order in which they were launched`() = test { folder ->
        Database.open("$folder/db").use { db ->
            val notes = db.notes()
            coroutineScope {
                for (n in 0L until 60) launch(start = CoroutineStart.UNDISPATCHED) {
                    if (n % 3 == 0L) notes.update("n") { mapOf("n" to n) } else notes.put("n", mapOf("n" to n))
                }
            }
            assertEquals((0L until 60).toList(), notes.history("n").map { it.document["n"] })
        }
    }

    @Test
    fun `insertions and erasures keep their place among the writes of their keys`() = test { _ ->
        Database.open(":memory:").use { db ->
            val notes = db.notes()
            suspend fun launched(vararg writes: List<suspend () -> Any>) = coroutineScope {
                writes.toList().flatten().forEach { write -> launch(start = CoroutineStart.UNDISPATCHED) { write() } }
            }
            fun typing(key: String) = List(8) { n -> suspend { notes.put(key, Note("$n")) } }

            val insert = suspend { notes.insert(Note("x".repeat(100_000)), "a") }
            val erase = suspend { notes.erase(listOf("b", "a", "b"), reason = "request", allRevisions = true) }
            val renew = suspend { notes.put("b", Note("new")) }
            launched(listOf(insert), typing("a"), typing("b"), listOf(erase, renew))
            assertEquals(listOf(Note("new")), notes.changes().toList().map { it.decode<Note>() })

            val schema = mapOf("properties" to mapOf("user" to mapOf("x-subject" to true)))
            val posts = db.createCollection("posts", revisions = true).apply { setSchema(schema) }
            val posting = List(8) { suspend { posts.put("p", mapOf("user" to "ada")) } }
            launched(posting, listOf(suspend { db.eraseSubject("ada", reason = "request") }))
            assertEquals(0, posts.count())

            // The function of an update is slow, so that a later write could pass it.
            val slow = suspend {
                letTimePass(100.milliseconds)
                mapOf("user" to "ada")
            }
            val unnamed = suspend { posts.insert(mapOf("user" to "ada", "text" to "x".repeat(100_000))) }
            for (write in listOf(suspend { posts.update("q") { slow() } }, unnamed)) {
                launched(listOf(write, suspend { db.eraseSubject("ada", reason = "request") }))
                assertEquals(0, posts.count())
            }

            val recreate = suspend { db.dropCollection("notes").also { db.notes() } }
            launched(typing("c"), listOf(suspend { notes.update("d") { slow() } }, recreate))
            assertEquals(0, db.notes().count())
        }
    }

    @Test
    fun `an erasure takes its keys as they were at the call`() = test { _ ->
        Database.open(":memory:").use { db ->
            val notes = db.notes()
            notes.put("kept", Note("b"))
            val selection = mutableListOf("erased")
            coroutineScope {
                launch(start = CoroutineStart.UNDISPATCHED) { notes.update("erased") { Note("a") } }
                launch(start = CoroutineStart.UNDISPATCHED) { notes.erase(selection, reason = "request") }
                selection[0] = "kept"
            }
            assertEquals(listOf("kept"), notes.scan().toList().map { it.key })
        }
    }

    @Test
    fun `a write stores its document as it was at the call`() = test { _ ->
        Database.open(":memory:").use { db ->
            val notes = db.notes()
            val form = mutableMapOf<String, Long>()
            coroutineScope {
                for (n in 0L until 5) {
                    form["n"] = n
                    launch(start = CoroutineStart.UNDISPATCHED) { notes.put("n", form) }
                }
                form.clear()
            }
            assertEquals((0L until 5).toList(), notes.history("n").map { it.document["n"] })
        }
    }

    @Test
    fun `a transaction that is cancelled at its beginning does not stay open`() = test { folder ->
        Database.open("$folder/db").use { db ->
            val notes = db.notes()
            val endedBefore = db.countTransactions("committed", "rolled_back", "failed")
            coroutineScope {
                repeat(20) { launch(start = CoroutineStart.UNDISPATCHED) { notes.update("n") { Note("") } }.cancelAndJoin() }
            }
            // A transaction that stayed open would be counted as expired instead.
            waitUntil("all transactions have ended") {
                db.countTransactions("committed", "rolled_back", "failed") >= endedBefore + 20
            }
            assertEquals(0L, db.countTransactions("active", "expired"))
        }
    }

    @Test
    fun `a backup or a restore that was cancelled does not lock out the next call`() = test { folder ->
        Database.open("$folder/db").use { db ->
            db.notes().insertMany(List(500) { Note("$it") })
            coroutineScope { launch(start = CoroutineStart.UNDISPATCHED) { db.backup("$folder/backup") }.cancelAndJoin() }
            db.backup("$folder/backup")
        }
        coroutineScope {
            launch(start = CoroutineStart.UNDISPATCHED) { Database.restore("$folder/backup", "$folder/new") }.cancelAndJoin()
        }
        Database.open("$folder/new", create = false).use { assertEquals(500, it.notes().count()) }
    }

    @Test
    fun `the warning of a query goes to the logger`() = test { _ ->
        val warnings = warningsOf {
            Database.open(":memory:").use { db ->
                db.notes().insertMany(listOf("9,50", "10,00").map { mapOf("postage" to it) })
                db.notes().find(sort = listOf("postage")).toList()
            }
        }
        assertContains(warnings, "\"postage\" is ordered by its characters")
    }

    @Test
    fun `the handler gets the code and the field of a warning once for each collection`() = test { _ ->
        val warnings = CopyOnWriteArrayList<Warning>()
        val before = Database.warningHandler
        Database.warningHandler = { warnings.add(it) }
        try {
            Database.open(":memory:").use { db ->
                for (name in listOf("letters", "parcels")) {
                    val collection = db.createCollection(name)
                    collection.insertMany(listOf("9,50", "10,00").map { mapOf("fee" to it) })
                    collection.find(sort = listOf("fee")).toList()
                    collection.find(sort = listOf("fee")).toList()
                }
            }
        } finally {
            Database.warningHandler = before
        }
        val found = warnings.filter { it.field == "fee" }
        assertEquals(listOf("unfit_values", "unfit_values"), found.map { it.code })
        assertContains(found[0].message, "is ordered by its characters")
    }
}
