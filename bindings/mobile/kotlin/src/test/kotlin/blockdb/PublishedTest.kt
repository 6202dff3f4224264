package blockdb

import kotlinx.coroutines.runBlocking
import java.nio.file.Files
import java.nio.file.Path
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertFailsWith
import kotlin.test.assertTrue

/** Compares databases with the checkpoints in a folder. */
class PublishedTest {
    private fun publish(place: Path, note: String) {
        val (origin, size) = note.lines()
        val log = Files.createDirectories(place.resolve(origin))
        log.resolve("${size.padStart(20, '0')}.checkpoint").toFile().writeText(note)
    }

    @Test
    fun `a log contains its published checkpoint, and a fork does not`(): Unit = temporary { folder ->
        val audit = Files.createDirectory(folder.resolve("audit"))
        runBlocking {
            Database.open("$folder/data").use { db ->
                db.createCollection("notes")
                assertFailsWith<BlockDBException.NotFound> { db.verifyPublished("$audit") }
            }
            folder.resolve("data").toFile().copyRecursively(folder.resolve("fork").toFile())
            Database.open("$folder/data").use { db ->
                db.collection("notes").insert(Note("here"))
                publish(audit, db.collection("notes").checkpoint())
                val found = db.verifyPublished("$audit", collection = "notes", verifierKey = db.verifierKey())
                assertEquals(PublishedReport(1, 1, emptyList()), found)
            }
            Database.open("$folder/fork").use { db ->
                db.collection("notes").insert(Note("there"))
                db.collection("notes").checkpoint()
                assertFailsWith<BlockDBException.IntegrityViolation> {
                    db.verifyPublished("$audit", evidence = "$folder/found")
                }
            }
        }
        assertTrue(Files.exists(folder.resolve("found.evidence-1")))
    }

    @Test
    fun `a client compares the logs of a server`(): Unit = temporary { folder ->
        Server(folder).use { server ->
            runBlocking {
                Database.connect(server.url).use { db ->
                    val notes = db.createCollection("notes")
                    for (text in listOf("first", "second")) {
                        notes.insert(Note(text))
                        publish(folder.resolve("audit"), notes.checkpoint())
                    }
                    assertEquals(2L, db.verifyPublished("$folder/audit").checkpoints)
                }
            }
        }
    }
}
