package blockdb

import kotlinx.coroutines.flow.toList
import kotlinx.coroutines.runBlocking
import notes.Change
import notes.Ledger
import java.nio.file.Files
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertTrue

/** Tests the example application of docs/guides/kotlin.md. */
class ExampleTest {
    @Test
    fun `a device sends each note to the server once, also after an interruption`(): Unit = temporary { folder ->
        Server(folder).use { server ->
            runBlocking {
                val ledger = Ledger.open("$folder/device")
                repeat(250) { ledger.write("n-${it % 50}", notes.Note("text $it")) }
                Database.connect(server.url).use { remote ->
                    assertEquals(250, ledger.sync(remote))
                    assertEquals(0, ledger.sync(remote))
                    ledger.write("n-0", notes.Note("more"))
                    ledger.db.close()

                    // If the app is killed before it saves its progress, it sends all changes again. The server still
                    // stores each one once.
                    Database.open("$folder/device").use { db ->
                        db.collection("state").put("synced", mapOf("seq" to 0))
                    }
                    val again = Ledger.open("$folder/device")
                    assertEquals(1, again.sync(remote))
                    again.db.close()
                    val changes = remote.collection("changes").scan().toList().map { it.decode<Change>() }
                    assertEquals(251, changes.size)
                    assertEquals((1L..6L).toSet(), changes.filter { it.note == "n-0" }.map { it.revision }.toSet())
                }
            }
        }
    }

    @Test
    fun `the guides show the applications that are tested`() {
        fun shows(guide: String, example: String, from: String) {
            val source = Files.readString(sources.resolve("bindings/mobile/$example"))
            val shown = source.substring(source.indexOf(from)).trim()
            assertTrue(shown in Files.readString(sources.resolve("docs/guides/$guide")), "$guide does not show $example")
        }
        shows("kotlin.md", "kotlin/example/src/main/kotlin/notes/Ledger.kt", "@Serializable")
        shows("swift.md", "swift/Example/Ledger.swift", "public struct Note")
    }
}
