package blockdb

import blockdb.ffi.NativeFailure
import blockdb.ffi.errorCodes
import blockdb.ffi.operations
import kotlin.reflect.KClass
import kotlin.reflect.full.memberFunctions
import kotlin.test.Test
import kotlin.test.assertEquals
import kotlin.test.assertTrue

/** The package has a method for every operation and a type for every error code of the engine. */
class CompletenessTest {
    private fun missing(of: Map<String, Set<KClass<*>>>) = operations().filterNot { operation ->
        val (on, name) = operation.split(".")
        val method = name.replace(Regex("_(.)")) { it.groupValues[1].uppercase() }
        of.getValue(on).any { type -> type.memberFunctions.any { it.name == method } }
    }

    @Test
    fun `every operation is there, suspending and blocking`() {
        val suspending = mapOf(
            "database" to setOf(Database::class),
            "collection" to setOf(Collection::class),
            "transaction" to setOf(Transaction::class, TransactionCollection::class),
        )
        val blocking = mapOf(
            "database" to setOf(blockdb.sync.Database::class),
            "collection" to setOf(blockdb.sync.Collection::class),
            "transaction" to setOf(blockdb.sync.Transaction::class, blockdb.sync.TransactionCollection::class),
        )
        assertEquals(emptyList(), missing(suspending))
        assertEquals(emptyList(), missing(blocking))
        assertTrue(operations().size > 40)
    }

    @Test
    fun `every code has a type of its own`() {
        val types = errorCodes().associateWith { code ->
            BlockDBException.of(NativeFailure.Failed(code, "why", false, emptyList(), null)).javaClass.simpleName
        }
        for ((code, type) in types) assertEquals(code, snakeCase(type).removePrefix("_"))
    }
}
