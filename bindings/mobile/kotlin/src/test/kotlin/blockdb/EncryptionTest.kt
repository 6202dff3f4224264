package blockdb

import kotlinx.coroutines.runBlocking
import java.io.File
import java.util.Base64
import kotlin.random.Random
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertFalse
import kotlin.test.assertTrue

/** Databases with a master key. */
class EncryptionTest {
    private val marked = "7qXw-Zk3vBn9-hT5mRc1"

    private fun newKey(): String = Base64.getEncoder().encodeToString(Random.nextBytes(32))

    /** Creates a database with the marked text. Returns whether one of its files shows the text. */
    private suspend fun isReadable(path: String, key: String?): Boolean {
        Database.open(path, masterKey = key).use { db ->
            db.createCollection("notes", compression = "none").insert(Note(marked))
        }
        return File(path).walk().any { it.isFile && marked in it.readText(Charsets.ISO_8859_1) }
    }

    @Test
    fun `no file shows a document, and a wrong master key is refused`(): Unit = temporary { folder ->
        runBlocking {
            val key = newKey()
            assertTrue(isReadable("$folder/plain", null))
            assertFalse(isReadable("$folder/data", key))
            val refused = assertFailsWith<BlockDBException> { Database.open("$folder/data", masterKey = newKey()) }
            assertTrue("wrong master key" in refused.message.orEmpty(), refused.message)
            Database.open("$folder/data", masterKey = key).use { db ->
                assertEquals(1L, db.collection("notes").count())
            }
        }
    }
}
