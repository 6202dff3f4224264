package blockdb

import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.runBlocking
import kotlinx.serialization.SerialName
import kotlinx.serialization.Serializable
import kotlinx.serialization.json.JsonElement
import kotlinx.serialization.serializer
import kotlin.test.Test
import kotlin.test.assertContains
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertNull

/** A collection is declared with its class and its indexes. */
class DeclarationTest {
    @Serializable
    data class User(@SerialName("mail_address") val mailAddress: String)

    @Serializable
    data class Line(val price: Decimal)

    @JvmInline
    @Serializable
    value class Lines(val items: List<Line?>)

    @Serializable
    class Order(val lines: Lines, val payer: User?, val at: Timestamp?, val tags: Map<String, Line>, val extra: JsonElement)

    @Serializable
    sealed interface Payment

    @Serializable
    class Card(val payer: User, val details: Line) : Payment

    @Serializable
    class Cash(val cents: Long, val details: Map<String, String>) : Payment

    @Serializable
    class Chain(val next: Chain?)

    private fun inMemory(test: suspend (Database) -> Unit): Unit = runBlocking { Database.open(":memory:").use { test(it) } }

    @Test
    fun `an index on a name that the class does not store is refused`(): Unit = inMemory { db ->
        val refused = assertFailsWith<BlockDBException.InvalidArgument> {
            db.createCollection("users", model = User.serializer(), indexes = listOf(Index("by_mail", listOf("mailAddress"))))
        }
        assertContains(refused.detail, "did you mean \"mail_address\"?")
        assertEquals(emptyList(), db.collections("users"))
    }

    @Test
    fun `the error of a unique value names the field and the index`(): Unit = inMemory { db ->
        val byMail = Index("by_mail", listOf("mail_address"), unique = true)
        val users = db.createCollection("users", model = User.serializer(), indexes = listOf(byMail))
        users.insert(User("ada@example.org"))
        val refused = assertFailsWith<BlockDBException.DuplicateKey> { users.insert(User("ada@example.org")) }
        assertEquals(listOf(Violation("mail_address", "unique", "by_mail")), refused.errors)
        assertEquals(1, users.scan().toList().size)
    }

    @Test
    fun `an earlier schema gives a warning`(): Unit = inMemory { db ->
        val (first, second) = listOf("a", "b").map { mapOf("properties" to mapOf(it to mapOf("type" to "string"))) }
        suspend fun declare(schema: Map<String, Any?>) = warningsOf { db.createCollection("users", schema = schema, ifNotExists = true) }
        assertEquals("", declare(first) + declare(second))
        assertContains(declare(first), "version 2")
    }

    @Test
    fun `the stored names reach into lists and nested classes, but not into values or maps`() {
        val paths = listOf("lines.price", "payer.mail_address", "at", "tags", "extra")
        assertEquals(paths, storedPaths(Order.serializer().descriptor))
        assertEquals(listOf("next.next.next.next"), storedPaths(Chain.serializer().descriptor))
        assertNull(storedPaths(serializer<Map<String, Long>>().descriptor))
    }

    @Test
    fun `a sealed type stores its kind and the names of all its members`() {
        val paths = storedPaths(Payment.serializer().descriptor)
        assertEquals(setOf("type", "payer.mail_address", "details", "cents"), paths?.toSet())
    }
}
