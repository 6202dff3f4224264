package blockdb.sync

import blockdb.BlockDBException
import blockdb.crossing
import blockdb.ffi.NativeDatabase
import blockdb.format
import blockdb.textOf
import kotlinx.serialization.json.JsonObject

/*
 * Operations that the engine executes by their name. `core/src/api/operation` describes their arguments and answers.
 */

/** Executes an operation such as `collection.due`. Returns the answer as JSON. */
internal fun answerOf(native: NativeDatabase, operation: String, arguments: Map<String, Any?>): String {
    val text = textOf(arguments)
    return crossing { native.perform(operation, text) }
}

/** Returns the field [name] of an answer as JSON. */
internal fun partOf(answer: String, name: String): String =
    (format.parseToJsonElement(answer) as JsonObject).getValue(name).toString()

/** Checks that the argument [name] is not negative. */
internal fun natural(name: String, number: Long): Long {
    if (number < 0) throw BlockDBException.invalid("$name cannot be negative, found $number")
    return number
}
