package blockdb

import blockdb.ffi.NativeFailure
import blockdb.ffi.NativeTurn
import blockdb.ffi.StopSign
import blockdb.ffi.leaveTurn
import blockdb.sync.Records
import blockdb.sync.Watch
import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.CoroutineDispatcher
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.SupervisorJob
import kotlinx.coroutines.async
import kotlinx.coroutines.completeWith
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.flow
import kotlin.concurrent.thread

/*
 * Every native call blocks, so it runs on a thread that may block. If a coroutine is cancelled, it continues
 * immediately, but its native call still runs to its end. A write therefore happens completely or not at all.
 *
 * Calls that may have to wait for a lock or for news are the exception (`waiting`). They need no thread meanwhile, and have
 * no effect if they are cancelled then.
 */

/** Maximum number of simultaneous calls. Further calls are queued. */
private val calls = Dispatchers.IO.limitedParallelism(256)

/**
 * Commit, rollback and close release locks that other calls wait for. They have their own threads, so that they are
 * never queued behind these calls.
 */
internal val endings: CoroutineDispatcher = Dispatchers.IO.limitedParallelism(16)

private val scope = CoroutineScope(SupervisorJob())

internal suspend fun <T> away(on: CoroutineDispatcher = calls, call: () -> T): T {
    val inside = Inside.current()
    return scope.async(on) { if (inside == null) call() else inside.run(call) }.await()
}

/** Runs a call that may have to wait for a lock or for news. After the wait, it runs again from its beginning. */
internal suspend fun <T> waiting(on: CoroutineDispatcher = calls, call: () -> T): T {
    val turn = NativeTurn()
    try {
        while (true) {
            away(on) { turn.run(call) }?.let { return it.getOrThrow() }
            turn.ready()
        }
    } finally {
        turn.close()
    }
}

/** Returns `null` if the call has to wait. */
private fun <T> NativeTurn.run(call: () -> T): Result<T>? {
    enter()
    val result = runCatching(call)
    return if (leaveTurn()) result else null
}

/**
 * Runs a call that opens a database on a thread of its own, and fails if the system refuses this thread. A dispatcher
 * counts refused threads like running ones, so the call could wait forever for one of them.
 */
internal suspend fun <T> opening(call: () -> T): T {
    val opened = CompletableDeferred<T>()
    try {
        thread(isDaemon = true, name = "blockdb-open") { opened.completeWith(runCatching(call)) }
    } catch (refused: OutOfMemoryError) {
        val detail = "cannot start a thread for the call; the limit of threads may be reached: ${refused.message}"
        throw BlockDBException.of(NativeFailure.Failed("unavailable", detail, true, emptyList(), null))
    }
    return opened.await()
}

/** Runs a long call that stops soon after its coroutine is cancelled. */
internal suspend fun <T> stoppable(call: (StopSign) -> T): T = StopSign().use { stop ->
    try {
        away { call(stop) }
    } finally {
        stop.raise()
    }
}

/** Converts records to a flow that reads them on other threads. */
internal fun Records.flow(): Flow<Record> = flow {
    val first = waiting { crossing(begin) }
    first.records.forEach { emit(Record(it)) }
    first.rest?.use { rest ->
        while (true) {
            val page = away { crossing { rest.nextPage() } }
            if (page.isEmpty()) break
            page.forEach { emit(Record(it)) }
        }
    }
}

/** Returns records as they are committed, from the moment the flow is collected. */
internal fun watched(begin: () -> Watch): Flow<Record> = flow {
    away(call = begin).use { watch ->
        while (true) {
            val page = waiting { watch.nextPage() }
            if (page.isEmpty()) break
            page.forEach { emit(it) }
        }
    }
}
