package blockdb

import blockdb.sync.Database as BlockingDatabase
import java.io.File
import java.nio.file.Files
import java.nio.file.Path
import java.nio.file.attribute.PosixFilePermissions
import java.util.UUID
import java.util.concurrent.TimeUnit
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertTrue
import kotlin.time.TimeSource

/** Tests the use of system resources: bytes written, threads, file permissions, compaction. */
class MachineTest {
    /** On Linux, this file has the number of bytes that this process has written to disks. */
    private val counters = File("/proc/self/io")

    private fun writtenBytes(): Long =
        counters.readLines().single { it.startsWith("write_bytes: ") }.substringAfter(": ").toLong()

    @Test
    fun `a small durable insert writes 8 KiB at most`() {
        if (!counters.exists()) return
        // Temporary folders are often in memory, where Linux counts no written bytes. The folder of the command is on a
        // disk.
        val disk = Path.of(System.getenv("BLOCKDB_COMMAND")).toAbsolutePath().parent
        temporary(disk) { folder ->
            BlockingDatabase.open("$folder/db").use { db ->
                val notes = db.createCollection("notes", sealIntervalMs = 600_000)
                val before = writtenBytes()
                repeat(200) { notes.insert(Note("x".repeat(180))) }
                val each = (writtenBytes() - before) / 200
                assertTrue(each in 1L..8192L, "$each bytes")
            }
        }
    }

    @Test
    fun `opening fails at the limit of threads`() {
        // Only Linux is known to refuse threads in this way.
        if (!counters.exists()) return
        temporary { folder ->
            Files.setPosixFilePermissions(folder, PosixFilePermissions.fromString("rwxrwxrwx"))
            val java = Path.of(System.getProperty("java.home"), "bin", "java")
            val program = listOf("-cp", System.getProperty("java.class.path"), AtThreadLimit::class.java.name)
            // This garbage collector starts no threads later.
            val process = ProcessBuilder(listOf("$java", "-XX:+UseSerialGC") + program + "$folder")
                .redirectErrorStream(true).start()
            try {
                assertTrue(process.waitFor(TIMEOUT.inWholeSeconds, TimeUnit.SECONDS), "it hangs")
                val printed = process.inputStream.bufferedReader().readText()
                for (call in listOf("blocking", "suspending")) {
                    assertTrue(Regex("$call: .*unavailable: .*limit of threads") in printed, printed)
                }
            } finally {
                process.destroyForcibly()
            }
        }
    }

    @Test
    fun `writers are slowed while compaction is late`(): Unit = temporary { folder ->
        BlockingDatabase.open("$folder/db", durability = "none").use { db ->
            val notes = db.createCollection("notes", flushBytes = 4096)
            val begun = TimeSource.Monotonic.markNow()
            while ((db.stats()["slowdowns"] as Map<*, *>)["count"] == 0L) {
                assertTrue(begun.elapsedNow() < TIMEOUT)
                notes.insertMany(List(2000) { UUID.randomUUID().toString() to mapOf("n" to it) }, batch = 100)
            }
        }
    }

    @Test
    fun `files follow the umask, and signing keys are private`(): Unit = temporary { folder ->
        // Java cannot change the umask, but it creates files with it.
        val usual = Files.getPosixFilePermissions(Files.createFile(folder.resolve("plain")))
        val secret = PosixFilePermissions.fromString("rw-------")
        BlockingDatabase.open("$folder/db").use { db -> db.createCollection("notes").insert(Note("hi")) }
        val files = folder.resolve("db").toFile().walk().filter { it.isFile }.toList()
        assertTrue(files.any { it.extension == "key" })
        for (file in files) {
            val expected = if (file.extension == "key") secret else usual
            assertEquals(expected, Files.getPosixFilePermissions(file.toPath()), "$file")
        }
    }
}
