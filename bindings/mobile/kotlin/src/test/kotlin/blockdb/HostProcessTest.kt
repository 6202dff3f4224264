package blockdb

import blockdb.sync.Database as BlockingDatabase
import kotlinx.coroutines.runBlocking
import java.io.File
import java.nio.file.Path
import java.util.concurrent.TimeUnit
import kotlin.concurrent.thread
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertTrue

/** The library is a guest in its process, and must not crash it. */
class HostProcessTest {
    @Test
    fun `the thread that first loads the library can end`() {
        // Only Linux shows when a thread has really ended.
        if (!File("/proc/thread-self").exists()) return
        temporary { folder ->
            val java = Path.of(System.getProperty("java.home"), "bin", "java")
            val program = listOf("-cp", System.getProperty("java.class.path"), ThreadsInTurn::class.java.name)
            val printed = folder.resolve("printed").toFile()
            val process = ProcessBuilder(listOf("$java") + program + "$folder/db")
                .redirectOutput(printed).redirectError(ProcessBuilder.Redirect.INHERIT).start()
            try {
                assertTrue(process.waitFor(TIMEOUT.inWholeSeconds, TimeUnit.SECONDS), "it hangs")
                assertEquals(0, process.exitValue(), printed.readText())
                assertEquals(listOf("1", "2", "3", "4", "5"), printed.readLines())
            } finally {
                process.destroyForcibly()
            }
        }
    }
}

/** A process whose threads insert a record one after another, and print the count. The first one loads the library. */
internal object ThreadsInTurn {
    @JvmStatic
    fun main(arguments: Array<String>) {
        repeat(5) {
            var task = File("")
            thread {
                task = File("/proc/thread-self").canonicalFile
                BlockingDatabase.open(arguments.single(), durability = "none").use { db ->
                    db.collection().insert(mapOf("n" to 1))
                    println(db.collection().count())
                }
            }.join()
            // `join` returns before the system can give the id of the thread to the next one.
            runBlocking { waitUntil("the thread has ended") { !task.exists() } }
        }
    }
}
