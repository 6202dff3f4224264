package blockdb

import kotlinx.serialization.KSerializer
import kotlinx.serialization.SerialName
import kotlinx.serialization.Serializable
import kotlinx.serialization.SerializationException
import kotlinx.serialization.SerializationStrategy
import kotlinx.serialization.descriptors.PrimitiveKind
import kotlinx.serialization.descriptors.PrimitiveSerialDescriptor
import kotlinx.serialization.descriptors.SerialDescriptor
import kotlinx.serialization.descriptors.StructureKind
import kotlinx.serialization.encoding.Decoder
import kotlinx.serialization.encoding.Encoder
import kotlinx.serialization.json.Json
import kotlinx.serialization.json.JsonArray
import kotlinx.serialization.json.JsonElement
import kotlinx.serialization.json.JsonNull
import kotlinx.serialization.json.JsonObject
import kotlinx.serialization.json.JsonPrimitive
import java.math.BigDecimal
import java.time.Instant
import java.time.temporal.ChronoUnit
import java.util.Base64

/*
 * Documents are passed to the engine as JSON text. In Kotlin they are maps of native values, or classes marked
 * `@Serializable`. A record stands for its document. Supported values:
 *
 *   String, Long (and smaller), Double, Boolean, null, List, Map, ByteArray, Instant, BigDecimal
 */

/** A timestamp in a serializable class. A plain `Instant` has no serializer. */
typealias Timestamp = @Serializable(with = TimestampSerializer::class) Instant

/** Binary data in a serializable class. A plain `ByteArray` would be stored as a list of numbers. */
typealias Binary = @Serializable(with = BinarySerializer::class) ByteArray

/** An exact amount in a serializable class. A plain `BigDecimal` has no serializer. */
typealias Decimal = @Serializable(with = DecimalSerializer::class) BigDecimal

/** Format for classes: fields with default values are written, and unknown fields are ignored when reading. */
internal val format = Json {
    encodeDefaults = true
    ignoreUnknownKeys = true
}

private const val BINARY = "\$binary"
private const val DECIMAL = "\$decimal"
private const val TIMESTAMP = "\$timestamp"

/** Serializes an [Instant] as a timestamp with microseconds. */
object TimestampSerializer : KSerializer<Instant> {
    @Serializable
    @SerialName("blockdb.Timestamp")
    private class Form(@SerialName(TIMESTAMP) val text: String)

    override val descriptor: SerialDescriptor = Form.serializer().descriptor

    override fun serialize(encoder: Encoder, value: Instant) =
        encoder.encodeSerializableValue(Form.serializer(), Form(wordOf(value)))

    override fun deserialize(decoder: Decoder): Instant =
        Instant.parse(decoder.decodeSerializableValue(Form.serializer()).text)
}

/** Serializes a [ByteArray] as binary data. */
object BinarySerializer : KSerializer<ByteArray> {
    @Serializable
    @SerialName("blockdb.Binary")
    private class Form(@SerialName(BINARY) val text: String)

    override val descriptor: SerialDescriptor = Form.serializer().descriptor

    override fun serialize(encoder: Encoder, value: ByteArray) =
        encoder.encodeSerializableValue(Form.serializer(), Form(Base64.getEncoder().encodeToString(value)))

    override fun deserialize(decoder: Decoder): ByteArray =
        Base64.getDecoder().decode(decoder.decodeSerializableValue(Form.serializer()).text)
}

/** Serializes a [BigDecimal] as decimal text. */
object DecimalSerializer : KSerializer<BigDecimal> {
    override val descriptor: SerialDescriptor = PrimitiveSerialDescriptor("blockdb.Decimal", PrimitiveKind.STRING)

    override fun serialize(encoder: Encoder, value: BigDecimal) = encoder.encodeString(value.toPlainString())

    override fun deserialize(decoder: Decoder): BigDecimal {
        val text = decoder.decodeString()
        return text.toBigDecimalOrNull() ?: throw SerializationException("$text is not decimal text")
    }
}

/** Marks each [BigDecimal] in a filter, so that it is compared as a number and not as text. */
internal fun operands(filter: Map<*, *>): Map<*, *> = filter.mapValues { (_, value) -> operand(value) }

private fun operand(value: Any?): Any? = when (value) {
    is JsonElement -> value
    is BigDecimal -> mapOf(DECIMAL to value.toPlainString())
    is List<*> -> value.map(::operand)
    is Map<*, *> -> operands(value)
    else -> value
}

/** Formats a time with the engine's precision of microseconds. */
internal fun wordOf(time: Instant): String = time.truncatedTo(ChronoUnit.MICROS).toString()

/** Converts a document, filter or schema to JSON. */
internal fun textOf(document: Any): String = snapshotOf(document).toString()

/** Converts a document for a call that runs later. The caller may change a mutable one meanwhile. */
internal fun snapshotOf(document: Any): JsonElement = when (document) {
    is Map<*, *>, is JsonElement, is Record -> element(document, "")
    else -> serialized(document, "")
}

internal fun element(value: Any?, path: String): JsonElement = when (value) {
    null -> JsonNull
    is JsonElement -> value
    is Record -> format.parseToJsonElement(value.documentJson)
    is String -> JsonPrimitive(value)
    is Boolean -> JsonPrimitive(value)
    is Long, is Int, is Short, is Byte -> JsonPrimitive(value as Number)
    is Double, is Float -> finite(value as Number, path)
    is BigDecimal -> JsonPrimitive(value.toPlainString())
    is Instant -> JsonObject(mapOf(TIMESTAMP to JsonPrimitive(wordOf(value))))
    is ByteArray -> JsonObject(mapOf(BINARY to JsonPrimitive(Base64.getEncoder().encodeToString(value))))
    is List<*> -> JsonArray(value.mapIndexed { index, item -> element(item, "$path.$index") })
    is Map<*, *> -> JsonObject(value.entries.associate { (name, item) ->
        if (name !is String) throw refused(path, "a field name must be a String, found ${typeOf(name)}")
        name to element(item, if (path.isEmpty()) name else "$path.$name")
    })
    else -> serialized(value, path)
}

private fun finite(number: Number, path: String): JsonElement {
    val value = number.toDouble()
    if (!value.isFinite()) throw refused(path, "a document cannot contain $value")
    // Convert a Float by its decimal text, so that 0.1f becomes 0.1.
    return JsonPrimitive(if (number is Float) number.toString().toDouble() else value)
}

/** Converts an object of a class. Without its [declared] serializer, the class of the object decides. */
internal fun <T : Any> serialized(value: T, path: String, declared: SerializationStrategy<T>? = null): JsonElement {
    if (value == Unit) throw refused(path, "found Unit instead of a document; let the function return the new document")
    // An entry of an enum that has a body is of a class of its own.
    val form = formOf(value.javaClass.let { type -> type.superclass?.takeIf { it.isEnum } ?: type })
    // The serializer of an open class would drop the properties of a subclass.
    val isSubclass = form != null && declared != null && declared.descriptor.kind == StructureKind.CLASS &&
        declared.descriptor.serialName != form.serializer.descriptor.serialName
    val serializer = declared?.takeUnless { isSubclass } ?: form?.serializer ?: throw refused(path, advice(value))
    val written = try {
        format.encodeToJsonElement(serializer, value)
    } catch (error: SerializationException) {
        throw refused(path, error.message.orEmpty())
    }
    // A field of the class with the same name takes precedence.
    return if (written is JsonObject && form?.kind != null) JsonObject(form.kind + written) else written
}

private fun advice(value: Any): String = "a document cannot contain a ${typeOf(value)}; " + when (value) {
    is Number -> "use a Long, a Double or a BigDecimal"
    is java.time.temporal.Temporal, is java.util.Date -> "use an Instant"
    is Iterable<*>, is Array<*> -> "use a List"
    else -> "use a Map, or mark the class @Serializable"
}

private fun typeOf(value: Any?): String = if (value == null) "null" else value.javaClass.name

private fun refused(path: String, what: String): BlockDBException =
    BlockDBException.invalid(if (path.isEmpty()) what else "field ${path.removePrefix(".")}: $what")

/** Converts a document from the engine to a map of native values. */
internal fun fieldsOf(document: String): Map<String, Any?> {
    val fields = format.parseToJsonElement(document) as JsonObject
    return fields.mapValues { (_, value) -> native(value) }
}

private fun native(element: JsonElement): Any? = when (element) {
    is JsonNull -> null
    is JsonArray -> element.map(::native)
    is JsonObject -> marked(element) ?: element.mapValues { (_, value) -> native(value) }
    is JsonPrimitive -> when {
        element.isString -> element.content
        element.content == "true" -> true
        element.content == "false" -> false
        element.content.any { it in ".eE" } -> element.content.toDouble()
        else -> element.content.toLong()
    }
}

/** Converts an object with one of the two reserved names to its value. Returns `null` for other objects. */
private fun marked(fields: JsonObject): Any? {
    val (name, value) = fields.entries.singleOrNull() ?: return null
    return when (name) {
        TIMESTAMP -> Instant.parse((value as JsonPrimitive).content)
        BINARY -> Base64.getDecoder().decode((value as JsonPrimitive).content)
        else -> null
    }
}
