package blockdb

import blockdb.sync.Database as BlockingDatabase
import java.nio.file.Path
import java.util.logging.Handler
import java.util.logging.LogRecord
import java.util.logging.Logger
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertNotNull
import kotlin.test.assertTrue

/** Opening a database after a kill, a damaged write, a wrong clock or a restore. */
class RecoveryTest {
    /** Creates a database with [notes] notes and one more, as a killed writer leaves it. Returns its folder. */
    private fun killed(folder: Path, notes: Int): Path {
        val copy = folder.resolve("killed")
        BlockingDatabase.open("$folder/db").use { db ->
            val collection = db.createCollection("notes", sealIntervalMs = 0)
            collection.insertMany((1..notes).map { Note("$it") })
            collection.insert(Note("last"), key = "last")
            folder.resolve("db").toFile().copyRecursively(copy.toFile())
        }
        return copy
    }

    /** Returns the messages that are logged as `blockdb` while [act] runs. */
    private fun logged(act: () -> Unit): List<String> {
        val messages = mutableListOf<String>()
        val handler = object : Handler() {
            override fun publish(record: LogRecord) {
                messages += record.message
            }

            override fun flush() = Unit

            override fun close() = Unit
        }
        val logger = Logger.getLogger("blockdb")
        logger.addHandler(handler)
        try {
            act()
        } finally {
            logger.removeHandler(handler)
        }
        return messages
    }

    @Test
    fun `a damaged last write is logged and reported by recovery`(): Unit = temporary { folder ->
        val path = killed(folder, notes = 1)
        val logs = path.resolve("log").toFile().listFiles().orEmpty().filter { it.name.startsWith("wal_") }
        val log = logs.maxBy { it.name }
        val bytes = log.readBytes()
        val last = bytes.indexOfLast { it != 0.toByte() }
        bytes[last] = (bytes[last].toInt() xor 0x80).toByte()
        log.writeBytes(bytes)
        lateinit var recovery: Recovery
        val messages = logged { BlockingDatabase.open("$path").use { recovery = assertNotNull(it.recovery) } }
        assertTrue(recovery.damagedWrite && recovery.logBytesCut > 0, "$recovery")
        assertEquals(1, messages.size)
        assertEquals(recovery.warnings, messages)
    }

    @Test
    fun `verify hashes the records that a killed writer left`(): Unit = temporary { folder ->
        BlockingDatabase.open("${killed(folder, notes = 1500)}", readOnly = true).use { db ->
            assertEquals(1501L, db.collection("notes").count())
            assertEquals(1501L, db.verify().collections.single { it.name == "notes" }.records)
        }
    }

    /** `tests/ahead/db` was written with a clock that was a hundred years ahead. */
    @Test
    fun `times ahead of the clock are reported until a restore leaves them out`(): Unit = temporary { folder ->
        sources.resolve("tests/ahead/db").toFile().copyRecursively(folder.resolve("ahead").toFile())
        BlockingDatabase.open("$folder/ahead").use { db ->
            assertTrue(assertNotNull(db.recovery).clockAheadMs < 0)
            db.collection("events").insert(mapOf("n" to 1))
            assertTrue((db.stats()["times_ahead_ms"] as Long) > 0)
            db.backup("$folder/backup")
        }
        BlockingDatabase.restore("$folder/backup", "$folder/again", mapOf("events" to 1L))
        BlockingDatabase.open("$folder/again").use { db ->
            db.collection("events").insert(mapOf("n" to 1))
            assertTrue((db.stats()["times_ahead_ms"] as Long) < 60_000)
        }
    }

    @Test
    fun `a reader accepts a place that it does not see yet`(): Unit = temporary { folder ->
        BlockingDatabase.open("$folder/db").use { it.createCollection("notes") }
        BlockingDatabase.open("$folder/db").use { db ->
            BlockingDatabase.open("$folder/db", readOnly = true).use { reader ->
                val newest = db.collection("notes").insert(Note("new"))
                val place = Place("${newest.seq}@${newest.timestamp}")
                assertTrue(reader.collection("notes").changes(after = place).toList().isEmpty())
            }
        }
    }

    @Test
    fun `the damage of a backup is found and then repaired`(): Unit = temporary { folder ->
        BlockingDatabase.open("$folder/db").use { db ->
            val backup = "$folder/backup"
            db.backup(backup)
            assertEquals(listOf(false), BlockingDatabase.verifyBackup(backup).states.map { it.isPartial })
            assertTrue(Path.of("$backup/shard/0/restart").toFile().delete())
            assertTrue(BlockingDatabase.verifyBackup(backup).faults.single().file.endsWith("restart"))
            db.backup(backup)
            assertTrue(BlockingDatabase.verifyBackup(backup).faults.isEmpty())
        }
    }

    @Test
    fun `a place is refused after a restore`(): Unit = temporary { folder ->
        val place = BlockingDatabase.open("$folder/db").use { db ->
            val notes = db.createCollection("notes")
            db.backup("$folder/backup")
            val lost = notes.insert(Note("lost"))
            Place("${lost.seq}@${lost.timestamp}")
        }
        BlockingDatabase.restore("$folder/backup", "$folder/restored")
        BlockingDatabase.open("$folder/restored").use { db ->
            val notes = db.collection("notes")
            repeat(5) { notes.insert(Note("$it")) }
            assertFailsWith<BlockDBException.PreconditionFailed> { notes.changes(after = place).toList() }
            assertFailsWith<BlockDBException.PreconditionFailed> { notes.watch(after = place) }
        }
    }
}
