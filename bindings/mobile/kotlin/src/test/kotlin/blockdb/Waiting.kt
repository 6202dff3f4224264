// Waiting in tests. This is the only Kotlin file of the tests that sleeps.
//
// A test that sleeps until "the other side must be ready" fails when the machine is busy, and wastes time when it is
// not. So a test names the condition that it needs, and continues as soon as the condition holds.
// `tests/support/src/wait.rs` does the same for Rust.

package blockdb

import kotlinx.coroutines.delay
import java.util.concurrent.locks.LockSupport
import kotlin.time.Duration
import kotlin.time.Duration.Companion.milliseconds
import kotlin.time.Duration.Companion.seconds
import kotlin.time.TimeSource

/**
 * How long a test waits for something that must happen. The limit only ends a test that hangs, so no test may pass or
 * fail because of its exact value.
 */
internal val TIMEOUT: Duration = 120.seconds

/** A timeout for calls that must end for another reason. It is much longer than [TIMEOUT]. */
internal const val NEVER_MS: Long = 3_600_000

// The pause between two attempts doubles from the first of these values to the second.
private val PAUSE_MIN: Duration = 1.milliseconds
private val PAUSE_MAX: Duration = 50.milliseconds

/**
 * Waits until [isTrue] returns true, and fails after [TIMEOUT]. [what] describes the condition, such as "the writer
 * waits for the lock".
 */
internal suspend fun waitUntil(what: String, isTrue: suspend () -> Boolean) {
    val started = TimeSource.Monotonic.markNow()
    var pause = PAUSE_MIN
    while (true) {
        // The clock is read first, so that one more attempt follows a long pause of the machine.
        val isLast = started.elapsedNow() >= TIMEOUT
        if (isTrue()) return
        if (isLast) throw AssertionError("waited $TIMEOUT in vain until $what")
        delay(pause)
        pause = minOf(pause * 2, PAUSE_MAX)
    }
}

/**
 * Lets at least [duration] pass, where time itself is the input of a test: a transaction expires, or a call is cancelled
 * at a random moment.
 *
 * The test must also pass if this takes a minute longer, and if no other thread or process runs in the meantime. If it
 * needs something to have happened, it must use [waitUntil].
 */
internal suspend fun letTimePass(duration: Duration) {
    delay(duration)
}

/** Like [letTimePass], but blocks the thread. It is not rounded up to whole milliseconds. */
internal fun letTimePassBlocking(duration: Duration) {
    val end = TimeSource.Monotonic.markNow() + duration
    // The thread can be woken early.
    while (end.hasNotPassedNow()) LockSupport.parkNanos(-end.elapsedNow().inWholeNanoseconds)
}

/**
 * Waits until exactly [count] calls wait for a lock.
 *
 * Tests need no clock to show that such a call ends early. A transaction expires after 30 seconds, which is also how long
 * a call waits for a lock. So if the holder of the lock began before the call and can still commit after it, the call has
 * not waited for its whole time.
 */
internal suspend fun waitForLockWaiters(db: Database, count: Long = 1) {
    waitUntil("$count calls wait for a lock") { db.stats()["waiting_for_locks"] == count }
}
