package blockdb

import kotlinx.coroutines.ExperimentalCoroutinesApi
import kotlinx.coroutines.Job
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.currentCoroutineContext
import kotlinx.coroutines.job
import java.util.concurrent.ConcurrentHashMap

/**
 * The transactions whose functions a coroutine runs, outermost first. The engine rejects their writes through the database,
 * and other calls that would wait for their locks. It knows only threads, so each call marks the thread that it runs on.
 *
 * Coroutines that a function starts and waits for belong to the function, too. Other coroutines may write.
 */
internal class Inside private constructor(private val transactions: List<blockdb.sync.Transaction>) {
    /** Runs a call of the function on this thread. */
    fun <T> run(call: () -> T): T = run(0, call)

    private fun <T> run(index: Int, call: () -> T): T =
        if (index == transactions.size) call() else transactions[index].run { run(index + 1, call) }

    companion object {
        /**
         * The running functions by their jobs. They are not elements of the coroutine's context, because a function
         * could not emit the values of a flow then: `flow` refuses values from another context.
         */
        private val functions = ConcurrentHashMap<Job, Inside>()

        /** Returns the transactions of the current coroutine, or `null` if it runs no function. */
        @OptIn(ExperimentalCoroutinesApi::class)
        suspend fun current(): Inside? {
            if (functions.isEmpty()) return null
            return generateSequence(currentCoroutineContext()[Job]) { it.parent }.firstNotNullOfOrNull { functions[it] }
        }

        /** Runs the function of [transaction]. */
        suspend fun <T> function(transaction: blockdb.sync.Transaction, body: suspend () -> T): T {
            val own = Inside(current()?.transactions.orEmpty() + transaction)
            return coroutineScope {
                val job = coroutineContext.job
                functions[job] = own
                job.invokeOnCompletion { functions.remove(job) }
                body()
            }
        }
    }
}
