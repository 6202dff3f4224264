@file:OptIn(ExperimentalSerializationApi::class, InternalSerializationApi::class)

package blockdb

import kotlinx.serialization.ExperimentalSerializationApi
import kotlinx.serialization.InternalSerializationApi
import kotlinx.serialization.KSerializer
import kotlinx.serialization.SealedClassSerializer
import kotlinx.serialization.SerializationException
import kotlinx.serialization.descriptors.SerialDescriptor
import kotlinx.serialization.descriptors.elementDescriptors
import kotlinx.serialization.encoding.Decoder
import kotlinx.serialization.encoding.Encoder
import kotlinx.serialization.json.JsonArray
import kotlinx.serialization.json.JsonClassDiscriminator
import kotlinx.serialization.json.JsonElement
import kotlinx.serialization.json.JsonNames
import kotlinx.serialization.json.JsonObject
import kotlinx.serialization.json.JsonPrimitive
import kotlinx.serialization.serializer
import kotlinx.serialization.serializerOrNull
import java.util.concurrent.ConcurrentHashMap

/*
 * Writes objects of classes marked `@Serializable` so that they are read back as their declared type. A write knows only the
 * class of the object: `insert(Paid(500))` does not mention the sealed type `Event`, and a list or a map hides all types.
 */

/**
 * How the objects of a class are written.
 *
 * @property kind the field that distinguishes the members of a sealed type; `null` for other classes
 */
internal class ClassForm(val serializer: KSerializer<Any?>, val kind: Map<String, JsonElement>?)

private val forms = ConcurrentHashMap<Class<*>, ClassForm>()

/** Returns `null` if the class is not serializable. */
internal fun formOf(type: Class<*>): ClassForm? = forms[type] ?: serializerOf(type)?.let { serializer ->
    // A sealed type with a serializer of its own distinguishes its members in its own way.
    val sealed = ancestors(type).map { serializerOf(it) }.filterIsInstance<SealedClassSerializer<*>>().firstOrNull()
    val kind = sealed?.descriptor?.let { mapOf(kindFieldOf(it) to JsonPrimitive(serializer.descriptor.serialName)) }
    ClassForm(serializer, kind).also { forms[type] = it }
}

/** Returns the name of the field that distinguishes the members of a sealed type. */
internal fun kindFieldOf(sealed: SerialDescriptor): String =
    sealed.annotations.filterIsInstance<JsonClassDiscriminator>().firstOrNull()?.discriminator ?: "type"

private fun ancestors(type: Class<*>): List<Class<*>> =
    (listOfNotNull<Class<*>>(type.superclass) + type.interfaces).flatMap { listOf(it) + ancestors(it) }

@Suppress("UNCHECKED_CAST")
private fun serializerOf(type: Class<*>): KSerializer<Any?>? {
    if (type.typeParameters.isEmpty()) return serializerOrNull(type) as KSerializer<Any?>?
    // Only the classes of applications have such a companion. Sets and pairs would not be read back as they were written.
    if (type.declaredFields.none { it.name == "Companion" }) return null
    return try {
        serializer(type.kotlin, type.typeParameters.map { ByValue }, false)
    } catch (unmarked: SerializationException) {
        null
    }
}

/** Writes the value of a type parameter like a value in a map. */
private object ByValue : KSerializer<Any?> {
    override val descriptor: SerialDescriptor = JsonElement.serializer().descriptor

    override fun serialize(encoder: Encoder, value: Any?) =
        encoder.encodeSerializableValue(JsonElement.serializer(), element(value, ""))

    override fun deserialize(decoder: Decoder): Any? = decoder.decodeSerializableValue(JsonElement.serializer())
}

/** The names that `@JsonNames` gives to the properties of a class and of the classes in it: pairs of field and other name. */
internal fun aliasesOf(
    type: SerialDescriptor,
    seen: MutableSet<SerialDescriptor> = HashSet(),
): List<Pair<String, String>> {
    if (!seen.add(type)) return emptyList()
    val own = (0 until type.elementsCount).flatMap { index ->
        val names = type.getElementAnnotations(index).filterIsInstance<JsonNames>().flatMap { it.names.asList() }
        names.map { type.getElementName(index) to it }
    }
    return own + type.elementDescriptors.flatMap { aliasesOf(it, seen) }
}

/**
 * Returns [after] with the fields of [stored] that a class has not read. [before] is what the class has made of [stored]. An item
 * of a list keeps such fields if it has not changed. A field with one of the [aliases] was read, and would hide the new value.
 */
internal fun withUnknown(
    stored: JsonElement?,
    before: JsonElement?,
    after: JsonElement,
    aliases: List<Pair<String, String>>,
): JsonElement = when {
    stored is JsonObject && before is JsonObject && after is JsonObject -> {
        val read = before.keys + aliases.filter { it.first in before || it.first in after }.map { it.second }
        val changed = after.mapValues { (name, value) ->
            val old = stored[name] ?: aliases.filter { it.first == name }.firstNotNullOfOrNull { stored[it.second] }
            withUnknown(old, before[name], value, aliases)
        }
        JsonObject(stored - read + changed)
    }
    stored is JsonArray && before is JsonArray && after is JsonArray && stored.size == before.size -> {
        val items = before.indices.groupByTo(HashMap()) { before[it] }.mapValues { it.value.iterator() }
        val origins = reordered(stored, before) ?: stored
        JsonArray(after.map { item ->
            items[item]?.takeIf { it.hasNext() }?.let { withUnknown(origins[it.next()], item, item, aliases) } ?: item
        })
    }
    else -> after
}

/** Returns the items of [stored] in the order of [before], for classes that sort a list. `null` if an item has no counterpart. */
private fun reordered(stored: JsonArray, before: JsonArray): List<JsonElement>? {
    val left = ArrayDeque(stored)
    return before.map { item -> left.removeAt(left.indexOfFirst { agree(it, item) }.takeIf { it >= 0 } ?: return null) }
}

/** Whether the fields that both have are equal. Lists are not compared. */
private fun agree(stored: JsonElement, read: JsonElement): Boolean =
    if (stored is JsonObject && read is JsonObject) read.all { (name, value) -> stored[name]?.let { agree(it, value) } ?: true }
    else read is JsonArray || stored == read
