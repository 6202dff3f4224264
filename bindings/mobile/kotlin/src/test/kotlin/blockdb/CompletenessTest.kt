package blockdb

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

    /** The parameters of a function, and whether its body reads them. [text] begins with their parenthesis. */
    private fun parameters(text: String): Map<String, Boolean> {
        val depths = text.runningFold(0) { depth, letter -> depth + if (letter == '(') 1 else if (letter == ')') -1 else 0 }
        val end = depths.drop(1).indexOf(0)
        val outer = text.take(end).filterIndexed { at, _ -> depths[at] == 1 }
        // A name before a colon or an equals sign is a label, and one after a dot is a member.
        val read = Regex("""(?<![.\w"])\w+\b(?!:| = )""").findAll(text, end).map { it.value }.toSet()
        return Regex("""(\w+): (?!isolated)""").findAll(outer).map { it.groupValues[1] }.associateWith { it in read }
    }

    @Test
    fun `every argument of every operation is read, in Kotlin and in Swift`() {
        val names = operations().map { it.substringAfter(".") }.toSet()
        for (folder in listOf("kotlin/src/main", "swift/Sources")) {
            val files = sources.resolve("bindings/mobile/$folder").toFile().walk().filter { it.isFile }
            // The body of a function ends at an empty line.
            val all = files.flatMap { it.readText().split("\n\n") }.flatMap { text ->
                val found = Regex("""(?:fun|func) (?:<[^>]*> )?(\w+)(?:<[^>]*>)?\(""").find(text)
                val name = found?.groupValues?.get(1).orEmpty()
                if (found == null || snakeCase(name) !in names) emptyList()
                else parameters(text.substring(found.range.last)).map { "$name(${it.key})" to it.value }
            }.toList()
            assertEquals(emptyList(), all.filterNot { it.second }.map { it.first }, folder)
            assertTrue(all.size > 150, "$folder: ${all.size}")
        }
    }

    @Test
    fun `every code has a type of its own`() {
        val types = errorCodes().associateWith { code ->
            BlockDBException.of(code, "why").javaClass.simpleName
        }
        for ((code, type) in types) assertEquals(code, snakeCase(type).removePrefix("_"))
    }
}
