package blockdb

import blockdb.ffi.StopSign
import kotlinx.coroutines.runBlocking
import kotlin.test.Test
import kotlin.test.assertTrue
import kotlin.time.Duration
import kotlin.time.Duration.Companion.microseconds
import kotlin.time.measureTime

/**
 * Measures the cost of a call into the native library, without the work of the engine. A scan pays it once per page.
 * Only the full run measures it, because it needs a quiet machine.
 */
class OverheadTest {
    private inline fun median(call: () -> Unit): Duration {
        repeat(3_000) { call() }
        return List(3_001) { measureTime { call() } }.sorted()[1_500]
    }

    @Test
    fun `a call costs some microseconds`(): Unit = temporary { folder ->
        if (!isFullRun) return@temporary
        runBlocking {
            Database.open("$folder/data").use { db ->
                val notes = db.createCollection("notes")
                notes.insert(Note("hi"), key = "n-1")
                val sign = StopSign()
                val bare = median { sign.raise() }
                val blocking = median { notes.blocking.get("n-1") }
                val suspending = median { notes.get("n-1") }
                println("a bare call $bare, get $blocking, from a coroutine $suspending")
                // Ten times the cost on a quiet machine. A call that copies or loads too much exceeds this limit.
                assertTrue(bare < 100.microseconds && suspending < 1000.microseconds)
            }
        }
    }
}
