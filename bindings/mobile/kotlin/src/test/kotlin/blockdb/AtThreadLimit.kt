package blockdb

import blockdb.sync.Database as BlockingDatabase
import com.sun.jna.NativeLibrary
import kotlinx.coroutines.runBlocking

/** A process for Linux that opens a database at its limit of threads, and prints the errors. */
internal object AtThreadLimit {
    private const val RLIMIT_NPROC = 6
    private const val NOBODY = 65534

    @JvmStatic
    fun main(arguments: Array<String>) {
        val folder = arguments.single()
        // Loads all classes that the errors need. The other user may have no access to them.
        attempt("$folder/none", create = false)
        BlockDBException.of("unavailable", "", retryable = true)

        check(system("setrlimit", RLIMIT_NPROC, longArrayOf(1, 1)) == 0)
        // The limit does not hold for root.
        if (system("getuid") == 0) check(system("setuid", NOBODY) == 0)
        attempt("$folder/db", create = true)
        // An orderly exit can need threads.
        Runtime.getRuntime().halt(0)
    }

    private fun system(function: String, vararg arguments: Any): Int =
        NativeLibrary.getProcess().getFunction(function).invokeInt(arguments)

    private fun attempt(path: String, create: Boolean) {
        val blocking = runCatching { BlockingDatabase.open(path, create = create) }
        println("blocking: ${blocking.exceptionOrNull()}")
        val suspending = runCatching { runBlocking { Database.open(path, create = create) } }
        println("suspending: ${suspending.exceptionOrNull()}")
    }
}
