package blockdb

import blockdb.ffi.NativeResumableCall
import blockdb.ffi.StopSign
import blockdb.ffi.leaveTurn
import blockdb.sync.Commits
import blockdb.sync.Records
import blockdb.sync.Watch
import kotlinx.coroutines.CancellationException
import kotlinx.coroutines.CompletableDeferred
import kotlinx.coroutines.CompletableJob
import kotlinx.coroutines.CoroutineDispatcher
import kotlinx.coroutines.CoroutineScope
import kotlinx.coroutines.Dispatchers
import kotlinx.coroutines.Job
import kotlinx.coroutines.NonCancellable
import kotlinx.coroutines.SupervisorJob
import kotlinx.coroutines.async
import kotlinx.coroutines.completeWith
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.ensureActive
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.catch
import kotlinx.coroutines.flow.flow
import kotlinx.coroutines.joinAll
import kotlinx.coroutines.launch
import kotlinx.coroutines.withContext
import kotlinx.coroutines.withTimeoutOrNull
import java.util.concurrent.ConcurrentHashMap
import java.util.concurrent.atomic.AtomicInteger
import kotlin.concurrent.thread

/*
 * Every native call blocks, so it runs on a thread that may block. A call that has to wait for a lock or for news needs no
 * thread meanwhile.
 *
 * If a coroutine is cancelled during a read, it continues immediately. During a write, it continues when the write has
 * happened or was dropped. So a cancelled write cannot follow a later one.
 */

/** Maximum number of simultaneous calls. Further calls are queued. */
private val threads = Dispatchers.IO.limitedParallelism(256)

/**
 * Commit, rollback and close release locks that other calls wait for. They have their own threads, so that they are
 * never queued behind these calls.
 */
internal val endings: CoroutineDispatcher = Dispatchers.IO.limitedParallelism(16)

private val scope = CoroutineScope(SupervisorJob())

/** Calls that make no progress for this time may wait for a transaction that never ends. */
private const val STUCK_MS = 2_000L

/** Runs the calls of one handle of a database, and knows those that have not ended. */
internal class Calls {
    private val started: MutableSet<Job> = ConcurrentHashMap.newKeySet()

    /** Number of calls that are on a thread. */
    private val running = AtomicInteger()

    /** The writes that have not passed on their turn, by collection and key. A job completes when its write is the first. */
    private val queues = HashMap<Pair<String, String>, LinkedHashSet<CompletableJob>>()

    /** The writes of [inOrder] that have not ended, with their collections. The lock of [queues] protects it. */
    private val writing = HashMap<Job, String?>()

    /** Runs a call that a cancelled coroutine does not await. Its result is then passed to [release]. */
    suspend fun <T> away(on: CoroutineDispatcher = threads, release: ((T) -> Unit)? = null, call: () -> T): T {
        val inside = Inside.current()
        val work = note(scope.async(on) { run(inside, call) })
        try {
            return work.await()
        } catch (cancelled: CancellationException) {
            // The caller has gone, and gets no error either.
            if (release != null) note(scope.launch(endings) { runCatching { release(work.await()) } })
            throw cancelled
        }
    }

    /** Runs a call that changes a folder. A cancelled coroutine awaits it, because its next call would find the folder locked. */
    suspend fun <T> whole(call: () -> T): T {
        currentCoroutineContext().ensureActive()
        return withContext(NonCancellable) { away(call = call) }.also { currentCoroutineContext().ensureActive() }
    }

    /**
     * Runs [write] after the earlier writes of [keys]. Threads would run them in any order, so that an older text could replace
     * a newer one, or follow its erasure. The next writes of these keys begin when this one ends or calls its argument.
     * `null` means all collections, or all keys. Such a write locks no key in advance, so it awaits the end of all earlier ones.
     */
    suspend fun <T> inOrder(collection: String?, keys: List<String>?, write: suspend (pass: () -> Unit) -> T): T = together {
        // An earlier write may wait for the transaction whose function makes this call.
        if (Inside.current() != null) return@together write {}
        val (end, earlier) = Job() to ArrayList<Job>()
        // All queues are joined in one step, so that two writes cannot wait for each other.
        val turns = synchronized(queues) {
            if (keys == null) earlier.addAll(writing.filterValues { collection == null || it == collection }.keys)
            writing[end] = collection
            val names =
                if (collection != null && keys != null) keys.distinct().map { collection to it }
                else queues.keys.filter { collection == null || it.first == collection }
            names.associateWith { name ->
                val queue = queues.getOrPut(name) { LinkedHashSet() }
                Job().also { turn ->
                    if (queue.isEmpty()) turn.complete()
                    queue.add(turn)
                }
            }
        }
        val pass = { turns.forEach { (name, turn) -> leave(name, turn)?.complete() } }
        try {
            (earlier + turns.values).joinAll()
            write(pass)
        } finally {
            pass()
            synchronized(queues) { writing.remove(end) }
            end.complete()
        }
    }

    /** Removes a write from a queue, if it is still there. Returns the first write that remains. */
    private fun leave(name: Pair<String, String>, turn: CompletableJob): CompletableJob? = synchronized(queues) {
        queues[name]?.remove(turn)
        queues[name]?.firstOrNull().also { if (it == null) queues.remove(name) }
    }

    /**
     * Runs a call that may have to wait for a lock or for news. After the wait, it runs again from its beginning. If the
     * coroutine is cancelled, the wait ends.
     */
    suspend fun <T> waiting(on: CoroutineDispatcher = threads, writes: Boolean = true, call: () -> T): T {
        currentCoroutineContext().ensureActive()
        val (inside, turn) = Inside.current() to NativeResumableCall()
        val work = note(scope.async(on) { complete(turn, inside, call) })
        try {
            return work.await().getOrThrow()
        } catch (cancelled: CancellationException) {
            turn.cancel()
            if (writes) withContext(NonCancellable) { work.join() }
            throw cancelled
        } finally {
            work.invokeOnCompletion { turn.close() }
        }
    }

    private suspend fun <T> complete(turn: NativeResumableCall, inside: Inside?, call: () -> T): Result<T> {
        while (true) {
            turn.enter()
            val result = runCatching { run(inside, call) }
            if (leaveTurn()) return result
            turn.ready()
        }
    }

    /** Runs a long call that stops soon after its coroutine is cancelled. */
    suspend fun <T> stoppable(call: (StopSign) -> T): T = StopSign().use { stop ->
        try {
            away { call(stop) }
        } finally {
            stop.raise()
        }
    }

    /** Lets [awaitStarted] also wait between the calls of [body]. */
    suspend fun <T> together(body: suspend () -> T): T {
        val whole = note(Job())
        try {
            return body()
        } finally {
            whole.complete()
        }
    }

    /** Waits for the calls that were started until now, unless they are stuck. */
    suspend fun awaitStarted() = withContext(endings) {
        val open = started.toMutableList()
        while (withTimeoutOrNull(STUCK_MS) { open.joinAll() } == null) {
            if (!open.removeAll { it.isCompleted } && running.get() == 0) break
        }
    }

    private fun <J : Job> note(job: J): J {
        started.add(job)
        job.invokeOnCompletion { started.remove(job) }
        return job
    }

    private fun <T> run(inside: Inside?, call: () -> T): T {
        running.incrementAndGet()
        try {
            return if (inside == null) call() else inside.run(call)
        } finally {
            running.decrementAndGet()
        }
    }
}

/** The calls that no `close` awaits: those without a database, and waits for news. */
internal val loose = Calls()

/**
 * Runs a call that opens a database on a thread of its own, and fails if the system refuses this thread. A dispatcher
 * counts refused threads like running ones, so the call could wait forever for one of them.
 */
internal suspend fun <T : AutoCloseable> opening(call: () -> T): T {
    val opened = CompletableDeferred<T>()
    try {
        thread(isDaemon = true, name = "blockdb-open") { opened.completeWith(runCatching(call)) }
    } catch (refused: OutOfMemoryError) {
        val detail = "cannot start a thread for the call; the limit of threads may be reached: ${refused.message}"
        throw BlockDBException.of("unavailable", detail, retryable = true)
    }
    try {
        return opened.await()
    } catch (cancelled: CancellationException) {
        // The caller gets neither the database nor an error, and the folder must not stay locked.
        scope.launch(endings) { runCatching { opened.await().close() } }
        throw cancelled
    }
}

/** Converts records to a flow that reads them on other threads. */
internal fun Records.flow(calls: Calls): Flow<Record> = flow {
    val first = calls.waiting(writes = false) { crossing(begin) }
    first.records.forEach { emit(Record(it)) }
    first.rest?.use { rest ->
        while (true) {
            val page = calls.away { crossing { rest.nextPage() } }
            if (page.isEmpty()) break
            page.forEach { emit(Record(it)) }
        }
    }
}

/** Returns records as they are committed, from the moment the flow is collected until the database is closed. */
internal fun watched(begin: () -> Watch): Flow<Record> = flow {
    loose.away(release = Watch::close, call = begin).use { watch ->
        while (true) {
            val page = loose.waiting(writes = false) { watch.nextPage() }
            if (page.isEmpty()) break
            page.forEach { emit(it) }
        }
    }
}.untilClosed()

/** Returns the commits of a feed that begins when the flow is collected. */
internal fun committed(isLive: Boolean, begin: () -> Commits): Flow<Commit> {
    val all = flow {
        loose.away(release = Commits::close, call = begin).use { commits ->
            while (true) emit(loose.waiting(writes = false) { commits.nextOrNull() } ?: break)
        }
    }
    return if (isLive) all.untilClosed() else all
}

/** Ends the flow when its database is closed. An exception would end an app. */
internal fun <T> Flow<T>.untilClosed(): Flow<T> = catch { if (it !is BlockDBException.Closed) throw it }
