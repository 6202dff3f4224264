package blockdb

import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.flow.single
import kotlinx.coroutines.launch
import kotlinx.coroutines.runBlocking
import kotlinx.coroutines.withTimeout
import kotlinx.serialization.Serializable
import java.math.BigDecimal
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertFalse
import kotlin.test.assertNull
import kotlin.test.assertTrue
import kotlin.test.fail

/** Request ids and outages, as far as the scenarios cannot show them. */
class RetriesTest {
    @Serializable
    data class Counter(val n: Long)

    private fun inMemory(test: suspend (Database) -> Unit): Unit = runBlocking { Database.open(":memory:").use { test(it) } }

    @Test
    fun `the function of a committed transaction does not run again`(): Unit = inMemory { db ->
        val payments = db.createCollection("payments")
        val request = Counter(1)
        val key = db.transaction("t-1", request = request) { tx -> tx.collection("payments").insert(request) }
        val refusals = listOf(
            assertFailsWith<BlockDBException.DuplicateKey> { db.transaction<Unit>("t-1", request = request) { fail("it has run") } },
            assertFailsWith<BlockDBException.DuplicateKey> { db.blocking.transaction<Unit>("t-1", request = request) { fail("it has run") } },
        )
        assertEquals(listOf("already_committed", "already_committed"), refusals.map { it.reason })
        assertEquals(listOf(key, key), refusals.map { it.commit?.records?.single()?.key })
        val reused = assertFailsWith<BlockDBException> { db.transaction<Unit>("t-1", request = Counter(2)) { fail("it has run") } }
        assertEquals("request_id_reused", reused.reason)
        assertEquals(1, payments.count())
    }

    @Test
    fun `a function that fails after the commit of its twin gets this commit`(): Unit = inMemory { db ->
        db.createCollection("payments")
        val twin = db.begin(requestId = "t-1").apply { collection("payments").insert(Counter(1)) }
        var first: CommitInfo? = null
        val refused = assertFailsWith<BlockDBException.DuplicateKey> {
            db.transaction<Unit>("t-1") {
                first = twin.commit()
                error("the balance is too low")
            }
        }
        assertEquals(checkNotNull(first), refused.commit)
    }

    @Test
    fun `a list adds a BigDecimal exactly`(): Unit = inMemory { db ->
        val accounts = db.createCollection("accounts", revisions = true)
        accounts.insert(mapOf("balance" to BigDecimal("12.50")), "ada")
        db.run(listOf(mapOf("op" to "update", "collection" to "accounts", "key" to "ada", "add" to mapOf("balance" to BigDecimal("-2.40")))))
        assertEquals(mapOf("balance" to "10.10"), accounts.get("ada")?.document)
    }

    @Test
    fun `a repeated update returns the first record without running its function`(): Unit = inMemory { db ->
        val counters = db.createCollection("counters", revisions = true)
        val first = counters.update("visits", Counter(0), requestId = "v-1") { Counter(it.n + 1) }
        counters.update("visits", Counter(0)) { Counter(it.n + 1) }
        assertEquals(first, counters.update("visits", Counter(0), requestId = "v-1") { fail("it has run") })
        assertEquals(first, counters.blocking.update("visits", Counter(0), requestId = "v-1") { fail("it has run") })
    }

    @Test
    fun `a refused bulk insert has the number of stored records`(): Unit = inMemory { db ->
        val items = listOf("a", "b", "c", "a").map { it to Counter(1) }
        val refused = assertFailsWith<BlockDBException.DuplicateKey> { db.createCollection("events").insertMany(items, batch = 2) }
        assertEquals(2, refused.inserted)
        assertFalse(refused.outcomeUnknown)
        assertNull(refused.cursor)
    }

    @Test
    fun `a write without an answer is retryable only with a request id`() = temporary { folder ->
        run(folder, "create", "payments")
        Server(folder).use { server ->
            runBlocking {
                // Each write needs a connection that was open before the server has stopped.
                val (unnamed, named) = List(2) { connectWithShortTimeout(server) }
                server.freeze()
                for ((db, requestId) in listOf(unnamed to null, named to "p-1")) {
                    val error = db.use { assertFailsWith<BlockDBException> { it.collection("payments").insert(Counter(1), requestId = requestId) } }
                    assertTrue(error.outcomeUnknown, "$error")
                    assertEquals(requestId != null, error.retryable, "$error")
                }
            }
        }
    }

    @Test
    fun `a feed outlasts an outage with a warning`() = temporary { folder ->
        run(folder, "create", "events")
        run(folder, "insert", "events", "{}")
        val (before, warned) = Database.warningHandler to CompletableDeferred<Unit>()
        Database.warningHandler = { if (it.code == "feed_interrupted") warned.complete(Unit) }
        try {
            Server(folder).use { server ->
                runBlocking {
                    connectWithShortTimeout(server).use { db ->
                        val feed = launch { db.collection("events").watch(after = 0).collect { server.close() } }
                        withTimeout(TIMEOUT) { warned.await() }
                        assertTrue(feed.isActive)
                        feed.cancel()
                    }
                }
            }
        } finally {
            Database.warningHandler = before
        }
    }

    @Test
    fun `the error of a feed has its cursor`() = temporary { folder ->
        run(folder, "create", "events")
        run(folder, "insert", "events", "{}")
        runBlocking {
            Database.open("$folder/data").use { db ->
                val events = db.collection("events")
                var cursor: String? = "no record was received"
                val error = assertFailsWith<BlockDBException> {
                    events.watch(after = 0).collect {
                        cursor = it.cursor
                        db.dropCollection("events")
                    }
                }
                val drop = db.commits("events", after = cursor).single()
                assertEquals(drop.cursor, error.cursor)
            }
        }
    }

    /** Tries again if a busy machine needs longer than the timeout to connect. */
    private suspend fun connectWithShortTimeout(server: Server): Database {
        var db: Database? = null
        waitUntil("the server responds in time") {
            db = runCatching { Database.connect(server.url, timeoutMs = 1000) }.getOrNull()
            db != null
        }
        return checkNotNull(db)
    }
}
