package blockdb

import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.runBlocking
import kotlinx.serialization.Serializable
import java.math.BigDecimal
import java.time.Instant
import java.time.LocalDate
import kotlin.test.Test
import kotlin.test.assertContentEquals
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertTrue

@Serializable
data class Photo(val title: String, val taken: Timestamp, val bytes: Binary, val ratio: Double, val tags: List<String> = emptyList())

class DocumentsTest {
    private fun withPhotos(test: suspend (Collection) -> Unit): Unit = temporary { folder ->
        runBlocking { Database.open("$folder/data").use { db -> test(db.createCollection("photos")) } }
    }

    @Test
    fun `maps come back as they went in`() = withPhotos { photos ->
        val document = mapOf(
            "text" to "ä \" \u0000 𝄞", "long" to Long.MIN_VALUE, "whole" to 3.0, "small" to 5e-324, "yes" to true,
            "nothing" to null, "list" to listOf(1L, "two", listOf(3L)), "object" to mapOf("a" to mapOf("b" to 1L)),
            "time" to Instant.parse("2026-01-31T12:00:00.123456Z"),
        )
        photos.insert(document + ("bytes" to byteArrayOf(0, -1, 7)), key = "p-1")
        val found = photos.get("p-1")!!.document
        assertEquals(document, found - "bytes")
        assertContentEquals(byteArrayOf(0, -1, 7), found["bytes"] as ByteArray)
    }

    @Test
    fun `a class comes back as it went in, and its times and bytes are those of BlockDB`() = withPhotos { photos ->
        val photo = Photo("sea", Instant.parse("2026-01-31T12:00:00.123456Z"), byteArrayOf(1, 2), 2.0)
        photos.insert(photo, key = "p-1")
        val record = photos.get("p-1")!!
        val decoded = record.decode<Photo>()
        assertEquals(photo, decoded.copy(bytes = photo.bytes))
        assertContentEquals(photo.bytes, decoded.bytes)
        assertTrue(record.document["taken"] is Instant && record.document["bytes"] is ByteArray)
        assertEquals(2.0, record.document["ratio"])
        val error = assertFailsWith<BlockDBException.InvalidArgument> { record.decode<List<String>>() }
        assertTrue("p-1" in error.detail, error.detail)
    }

    @Serializable
    data class Bill(val price: Decimal)

    @Test
    fun `a BigDecimal is stored as text and compared as a number`() = withPhotos { photos ->
        photos.insert(mapOf("price" to BigDecimal("9.99")), key = "p-1")
        photos.insert(Bill(BigDecimal("100.00")), key = "p-2")
        assertEquals("9.99", photos.get("p-1")!!.document["price"])
        assertEquals(Bill(BigDecimal("100.00")), photos.get("p-2")!!.decode<Bill>())
        assertEquals(1, photos.count(mapOf("price" to BigDecimal("100"))))
        assertEquals("p-2", photos.findOne(mapOf("price" to mapOf("\$gt" to BigDecimal("20"))))?.key)
    }

    @Test
    fun `an unsupported value is refused with its path and advice`() = withPhotos { photos ->
        val refused = mapOf(
            java.math.BigInteger.ONE to "BigDecimal",
            LocalDate.of(2026, 1, 31) to "Instant",
            setOf(1) to "List",
            Double.NaN to "NaN",
            Any() to "@Serializable",
            mapOf(1 to 2) to "field name",
        )
        for ((value, advice) in refused) {
            val document = mapOf("a" to listOf(mapOf("b" to value)))
            val error = assertFailsWith<BlockDBException.InvalidArgument> { photos.insert(document) }
            assertTrue(advice in error.detail && "a.0.b" in error.detail, error.detail)
        }
        assertFailsWith<BlockDBException.InvalidArgument> { photos.insert(mapOf("\$binary" to 1)) }
        assertFailsWith<BlockDBException.InvalidArgument> { photos.insert(mapOf("a" to 1), key = "") }
        assertFailsWith<BlockDBException.InvalidArgument> { photos.scan(limit = -1).toList() }
        assertEquals(0, photos.count())
    }
}
