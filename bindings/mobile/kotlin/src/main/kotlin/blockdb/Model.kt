@file:OptIn(ExperimentalSerializationApi::class)

package blockdb

import kotlinx.serialization.ExperimentalSerializationApi
import kotlinx.serialization.descriptors.PolymorphicKind
import kotlinx.serialization.descriptors.SerialDescriptor
import kotlinx.serialization.descriptors.StructureKind
import kotlinx.serialization.descriptors.elementDescriptors
import kotlinx.serialization.descriptors.elementNames
import kotlinx.serialization.descriptors.nonNullOriginal
import kotlinx.serialization.serializer

/*
 * Lists the names under which a class stores its properties. The engine checks the other names of a declaration against them.
 */

/** Deeper fields are not listed, because a class can contain itself. The engine accepts any name below a listed path. */
private const val DEPTH_MAX: Int = 4

/** These are classes for the serializer, but single values in a document. */
private val VALUES: Set<SerialDescriptor> = setOf(TimestampSerializer.descriptor, BinarySerializer.descriptor)

private class Field(val name: String, val type: SerialDescriptor)

/** Returns the dotted paths of the fields that [type] stores. Returns `null` if it has no fixed names, as for a map. */
internal fun storedPaths(type: SerialDescriptor): List<String>? = pathsIn(listOf(type), depth = 1)

/** Returns the paths in a value that has one of [types]. Members of a sealed type can give one name several types. */
private fun pathsIn(types: List<SerialDescriptor>, depth: Int): List<String>? {
    val fields = types.flatMap { fieldsIn(it.nonNullOriginal) ?: return null }
    return fields.groupBy(Field::name, Field::type).flatMap { (name, inner) ->
        val below = if (depth < DEPTH_MAX) pathsIn(inner, depth + 1) else null
        if (below.isNullOrEmpty()) listOf(name) else below.map { "$name.$it" }
    }
}

/** Returns the fields of a class, or of the items of a list. Returns `null` for all other values. */
private fun fieldsIn(type: SerialDescriptor): List<Field>? = when {
    type in VALUES -> null
    type.isInline || type.kind == StructureKind.LIST -> fieldsIn(type.getElementDescriptor(0).nonNullOriginal)
    type.kind == StructureKind.CLASS || type.kind == StructureKind.OBJECT ->
        type.elementNames.zip(type.elementDescriptors, ::Field)
    type.kind == PolymorphicKind.SEALED -> fieldsOfMembers(type)
    else -> null
}

private fun fieldsOfMembers(sealed: SerialDescriptor): List<Field>? {
    val members = membersOf(sealed) ?: return null
    val kind = Field(kindFieldOf(sealed), serializer<String>().descriptor)
    return listOf(kind) + members.flatMap { fieldsIn(it) ?: return null }
}
