@file:OptIn(ExperimentalSerializationApi::class, InternalSerializationApi::class)

package blockdb

import kotlinx.serialization.ExperimentalSerializationApi
import kotlinx.serialization.InternalSerializationApi
import kotlinx.serialization.KSerializer
import kotlinx.serialization.SealedClassSerializer
import kotlinx.serialization.SerializationException
import kotlinx.serialization.descriptors.PolymorphicKind
import kotlinx.serialization.descriptors.SerialDescriptor
import kotlinx.serialization.descriptors.StructureKind
import kotlinx.serialization.descriptors.elementDescriptors
import kotlinx.serialization.descriptors.elementNames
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

/** Returns [stored] with the current names of its fields. [type] also reads a field under the old names in `@JsonNames`. */
internal fun withCurrentNames(stored: JsonElement, type: SerialDescriptor): JsonElement = when {
    type.isInline -> withCurrentNames(stored, type.getElementDescriptor(0))
    stored is JsonArray && type.kind == StructureKind.LIST ->
        JsonArray(stored.map { withCurrentNames(it, type.getElementDescriptor(0)) })
    stored !is JsonObject -> stored
    type.kind == StructureKind.MAP -> JsonObject(stored.mapValues { withCurrentNames(it.value, type.getElementDescriptor(1)) })
    type.kind == StructureKind.CLASS -> JsonObject(stored.entries.associate { (name, value) ->
        val index = propertyIndexOf(name, type) ?: return@associate name to value
        type.getElementName(index) to withCurrentNames(value, type.getElementDescriptor(index))
    })
    else -> {
        val kind = (stored[kindFieldOf(type)] as? JsonPrimitive)?.content
        membersOf(type)?.find { it.serialName == kind }?.let { withCurrentNames(stored, it) } ?: stored
    }
}

/** Returns the index of the property of a class that reads the field [name]. */
private fun propertyIndexOf(name: String, type: SerialDescriptor): Int? =
    type.getElementIndex(name).takeIf { it >= 0 } ?: (0 until type.elementsCount).find { index ->
        type.getElementAnnotations(index).any { it is JsonNames && name in it.names }
    }

/** Returns the members of a sealed type. `null` for other types, and for a sealed type with a serializer of its own. */
internal fun membersOf(type: SerialDescriptor): Iterable<SerialDescriptor>? {
    if (type.kind != PolymorphicKind.SEALED || type.elementNames.toList() != listOf("type", "value")) return null
    return type.getElementDescriptor(1).elementDescriptors
}
