package blockdb

import blockdb.sync.Watch
import kotlinx.coroutines.flow.Flow
import kotlinx.coroutines.flow.take
import kotlinx.coroutines.flow.toList
import kotlinx.serialization.ExperimentalSerializationApi
import kotlinx.serialization.Serializable
import kotlinx.serialization.json.Json
import kotlinx.serialization.json.JsonNamingStrategy
import kotlinx.serialization.serializer
import java.lang.reflect.InvocationTargetException
import java.nio.file.Path
import java.time.Instant
import java.util.Base64
import java.util.HexFormat
import kotlin.reflect.KFunction
import kotlin.reflect.KParameter
import kotlin.reflect.KTypeParameter
import kotlin.reflect.KVisibility
import kotlin.reflect.full.callSuspendBy
import kotlin.reflect.full.instanceParameter
import kotlin.reflect.full.memberFunctions

/**
 * Runs the commands of a scenario on a database of either interface. It finds operations and arguments by name through
 * reflection, so the test fails if a name differs from the other languages.
 */
internal class Play(private val db: Any, private val module: Any, private val verifierKey: String, private val folder: Path) {
    private val variables = mutableMapOf<String, Any?>()

    /** Executes a command and returns its output lines. */
    suspend fun answer(command: Command): List<Any?> = try {
        val answer = call(command, filled(command.arguments))
        // Sequences and flows run only when they are read. Read them here, so that their errors are caught.
        val values = when (answer) {
            is Unit, is Collection, is blockdb.sync.Collection -> emptyList()
            is Flow<*> -> answer.take(1000).toList()
            is Sequence<*> -> answer.take(1000).toList()
            is List<*> -> answer
            else -> listOf(answer)
        }
        if (command.variable == null) {
            values.map { shown(it, command.fields) }
        } else {
            variables[command.variable] = if (command.operation == "changes") values.lastOrNull() else answer
            emptyList()
        }
    } catch (error: BlockDBException) {
        if (command.fields.firstOrNull() == "code") {
            val all = mapOf(
                "reason" to error.reason, "outcome_unknown" to error.outcomeUnknown, "retryable" to error.retryable,
                "commit" to shown(error.commit),
            )
            listOfNotNull("! ${error.code}", command.fields.drop(1).associateWith { field(all, it) }.ifEmpty { null })
        } else {
            val kind = listOfNotNull(error.code, error.reason).joinToString("/")
            listOf("! $kind ${error.detail}") + error.errors.map { comparable(shown(it)) }
        }
    }

    private fun shown(value: Any?, fields: List<String>): Any? =
        comparable(if (fields.isEmpty()) shown(value) else fields.associateWith { fieldOf(value, it) })

    private fun fieldOf(value: Any?, name: String): Any? =
        if (value is Record && name == "cursor") value.cursor else field(shown(value), name)

    private fun filled(arguments: Map<String, Any?>): Map<String, Any?> = arguments.mapValues { (name, value) ->
        if (name == "items" || name == "operations") (value as List<*>).map { withDocument(it as Map<*, *>) } else resolved(value)
    }

    private fun withDocument(item: Map<*, *>): Map<*, *> =
        item.mapValues { (name, value) -> if (name == "document") resolved(value) else value }

    /** Replaces the name of a variable by its value. */
    private fun resolved(value: Any?): Any? {
        val name = (value as? String)?.takeIf { it.startsWith("$") }?.drop(1) ?: return value
        if (name.startsWith("DIR/")) return folder.resolve(name.removePrefix("DIR/")).toString()
        val (variable, field) = name.split(".", limit = 2).let { it[0] to it.getOrNull(1) }
        val held = variables.getValue(variable)
        return if (field == null) held else fieldOf(held, field)
    }

    private suspend fun call(command: Command, arguments: Map<String, Any?>): Any? {
        val (first, second) = command.target.split(".").let { it[0] to it.getOrNull(1) }
        val operation = command.operation
        val held = variables[first]
        return when {
            first == "blockdb" -> ofModule(operation, arguments)
            first == "db" && operation == "watch" -> called(blocking(db), operation, arguments)
            first == "db" && operation == "run" -> (called(db, operation, arguments) as Map<*, *>)["results"]
            first == "db" -> called(db, operation, arguments)
            // Feeds use the blocking interface, which subscribes when the feed is created. A flow subscribes when it is
            // collected.
            held is Watch -> loose.away { held.next() }
            held != null && second != null -> called(collection(held, second), operation, arguments)
            held != null -> called(held, operation, arguments)
            operation == "watch" -> called(collection(blocking(db), first), operation, arguments)
            operation == "update" -> updated(collection(db, first), arguments)
            operation == "consistency" -> (called(collection(db, first), operation, arguments) as List<*>)
                .map { HexFormat.of().formatHex(it as ByteArray) }
            else -> called(collection(db, first), operation, arguments)
        }
    }

    private fun blocking(of: Any): Any = (of as? Database)?.blocking ?: of

    private suspend fun collection(of: Any, name: String): Any = called(of, "collection", mapOf("name" to name))!!

    private suspend fun ofModule(operation: String, arguments: Map<String, Any?>): Any? = when (operation) {
        "check", "check_answer" -> called(module, operation, mapOf("verifier_key" to verifierKey) + arguments)
        "unpack" -> (called(module, operation, arguments) as Map<*, *>).keys.sortedBy { PARTS.indexOf(it) }
        "restore" -> (called(module, operation, arguments) as RestoreReport).collections.size.toLong()
        else -> called(module, operation, arguments)
    }

    private suspend fun called(on: Any, operation: String, arguments: Map<String, Any?>): Any? {
        if (operation == "configure") {
            val settings = arguments.map { (name, value) -> camelCase(name) to value }.toTypedArray()
            return if (on is Collection) on.configure(*settings) else (on as blockdb.sync.Collection).configure(*settings)
        }
        val overloads = on::class.memberFunctions.filter { it.name == camelCase(operation) && it.visibility == KVisibility.PUBLIC }
        val function = overloads.singleOrNull() ?: overloads.find { takesAfter(it, arguments["after"]) }
            ?: error("${on::class} has no $operation")
        val given = arguments.entries.associate { (name, value) ->
            val own = setOf(camelCase(name), camelCase(name.replace("as_of_seq", "as_of")))
            val parameter = function.parameters.find { it.name in own } ?: error("$operation takes no $name")
            parameter to fitting(value, parameter)
        }
        return try {
            function.callSuspendBy(given + (function.instanceParameter!! to on))
        } catch (thrown: InvocationTargetException) {
            throw thrown.targetException
        }
    }

    /** Whether this overload of a feed is the one for [after]: a cursor is passed as text, and other positions as a [Place]. */
    private fun takesAfter(function: KFunction<*>, after: Any?): Boolean {
        val type = function.parameters.find { it.name == "after" }?.type?.classifier
        return if (after is String) type is KTypeParameter else type == Place::class
    }

    /** Changes a record. The function sets the fields in `set`. */
    private suspend fun updated(on: Any, arguments: Map<String, Any?>): Record {
        val key = arguments.getValue("key") as String
        val default = arguments["default"] as Map<*, *>?
        val fields = arguments.getValue("set") as Map<*, *>
        val requestId = arguments["request_id"] as String?
        val request = arguments["request"]
        if (arguments["model"] == "order") {
            val empty = Order("", Customer(""), emptyList())
            fun replace(order: Order): Order = format.decodeFromString(textOf(fieldsOf(textOf(order)) + fields))
            return when (on) {
                is Collection -> on.update(key, empty, requestId, request) { replace(it) }
                else -> (on as blockdb.sync.Collection).update(key, empty, requestId, request) { replace(it) }
            }
        }
        fun change(found: Record?): Any = checkNotNull(found?.document ?: default) + fields
        return when (on) {
            is Collection -> on.update(key, requestId = requestId, request = request) { change(it) }
            else -> (on as blockdb.sync.Collection).update(key, requestId = requestId, request = request) { change(it) }
        }
    }

    private fun fitting(value: Any?, parameter: KParameter): Any? = when (parameter.type.classifier) {
        Place::class -> when (value) {
            is Long -> Place(value)
            is String -> Place(value)
            else -> Place(value as Instant)
        }
        Instant::class -> Instant.parse(value as String)
        OnError::class -> OnError.valueOf((value as String).uppercase())
        List::class -> when (parameter.name) {
            "items" -> (value as List<*>).map { item(it as Map<*, *>) }
            "indexes" -> (value as List<*>).map { index(it as Map<*, *>) }
            else -> value
        }
        else -> value
    }

    private fun index(index: Map<*, *>): Index = Index(
        index["name"] as String,
        (index["fields"] as List<*>).map { it as String },
        unique = index["unique"] == true,
        sparse = index["sparse"] == true,
    )

    private fun item(item: Map<*, *>): Any = item["key"]?.let { it to item["document"] } ?: item["document"]!!

    private fun camelCase(name: String) = name.replace(Regex("_(.)")) { it.groupValues[1].uppercase() }
}

/** The model `order` of the scenarios. */
@Serializable
private class Order(val status: String, val customer: Customer, val lines: List<OrderLine>)

@Serializable
private class Customer(val name: String)

@Serializable
private class OrderLine(val sku: String, val count: Long)

/** The order in which scenarios list the files of a receipt. `unpack` returns them in a map. */
private val PARTS = listOf("leaf.bin", "proof.tlog-proof", "body.bin", "salt.bin")

private val OWN = setOf("collection", "key", "seq", "revision", "schema", "document")

/** A record without the fields that differ between runs. */
private fun shown(record: Record): Map<String, Any?> = buildMap {
    put("collection", record.collection)
    put("key", record.key)
    put("seq", record.seq)
    put("revision", record.revision)
    record.schema?.let { put("schema", it) }
    put("document", record.document)
}

private fun shown(value: Any?): Any? = when (value) {
    is Record -> shown(value)
    is Page -> mapOf("records" to value.records.map(::shown), "next_cursor" to value.nextCursor)
    is Checked -> mapOf(
        "collection" to value.collection, "record" to shown(value.record), "size" to value.size,
        "witnesses" to value.witnesses, "body_matches" to value.bodyMatches, "cose" to value.cose,
        "block" to value.block, "since" to value.since, "replaces" to (value.replaces != null),
    )
    is CheckedAnswer -> mapOf(
        "collection" to value.collection, "filter" to value.filter, "form" to value.form, "as_of_seq" to value.asOfSeq,
        "records" to value.records.map(::shown), "erased_revisions" to value.erasedRevisions.map(::shown),
        "count" to value.count, "sum" to value.sum?.toPlainString(), "sum_field" to value.sumField,
        "covered" to value.covered, "size" to value.size, "statement_seq" to value.statementSeq,
        "erased" to value.erased, "witnesses" to value.witnesses, "auditor" to value.auditor, "since" to value.since,
        "replaces" to (value.replaces != null),
    )
    // A record that a list of operations has read. A record written by the same list has no sequence number yet.
    is Map<*, *> -> if ("document" in value && "revision" in value) mapOf("seq" to 0L) + value.filterKeys { it in OWN } else value
    null, is String, is Number, is Boolean, is ByteArray, is List<*> -> value
    else -> fieldsOf(reports.encodeToString(serializer(value.javaClass), value))
}

/** Encodes reports with the field names of the engine. */
@OptIn(ExperimentalSerializationApi::class)
private val reports = Json {
    namingStrategy = JsonNamingStrategy.SnakeCase
    encodeDefaults = true
}

/** Returns one field. `a.b` names a field of a nested object, and `#name` the length of a list. */
private fun field(value: Any?, name: String): Any? = when {
    name.startsWith("#") -> ((field(value, name.drop(1)) as? List<*>)?.size ?: 0).toLong()
    else -> name.split(".").fold(value) { found, part -> (found as? Map<*, *>)?.get(part) }
}

/** Converts a value so that `==` compares contents, because byte arrays are compared by identity. */
internal fun comparable(value: Any?): Any? = when (value) {
    is ByteArray -> mapOf("\$binary" to Base64.getEncoder().encodeToString(value))
    is List<*> -> value.map(::comparable)
    is Map<*, *> -> value.mapValues { (_, item) -> comparable(item) }
    else -> value
}
