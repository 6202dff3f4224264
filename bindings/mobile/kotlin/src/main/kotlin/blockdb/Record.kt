package blockdb

import blockdb.ffi.NativeItem
import blockdb.ffi.NativeRecord
import blockdb.ffi.mergeChange
import kotlinx.serialization.DeserializationStrategy
import kotlinx.serialization.KSerializer
import kotlinx.serialization.SerializationException
import kotlinx.serialization.SerializationStrategy
import kotlinx.serialization.json.JsonElement
import kotlinx.serialization.json.JsonObject
import kotlinx.serialization.json.JsonPrimitive
import kotlinx.serialization.serializer
import java.time.Instant

/**
 * One revision of a document, with its key and its position in the collection's log. A write that gets a record stores its
 * document.
 *
 * @property seq sequence number. It orders and identifies the records of a collection, but does not count them. It is 0
 * for uncommitted writes that a transaction reads
 * @property revision revision of the key, from 1
 * @property timestamp commit time, according to the writer's clock
 * @property schema version of the schema with which the document was checked
 * @property transaction id of the transaction that wrote the record
 * @property actor authenticated user who wrote the record
 * @property documentJson the document as JSON text, with `{"$binary": …}` and `{"$timestamp": …}`
 * @property cursor position after this record, if it is an item of a feed. Pass it as `after` to continue the feed
 */
@ConsistentCopyVisibility
data class Record internal constructor(
    val collection: String,
    val key: String,
    val seq: Long,
    val revision: Long,
    val timestamp: Instant,
    val schema: Long?,
    val transaction: String?,
    val actor: String?,
    val documentJson: String,
    val cursor: String?,
) {
    internal constructor(native: NativeRecord) : this(
        native.collection,
        native.key,
        native.seq,
        native.revision,
        Instant.EPOCH.plus(native.timestampUs, java.time.temporal.ChronoUnit.MICROS),
        native.schema,
        native.transaction,
        native.actor,
        native.document,
        native.cursor,
    )

    /** The document as a map of `String`, `Long`, `Double`, `Boolean`, `null`, `List`, `Map`, `ByteArray` and `Instant`. */
    val document: Map<String, Any?> by lazy { fieldsOf(documentJson) }

    /** Returns the document as a class marked `@Serializable`: `record.decode<Note>()`. */
    inline fun <reified T> decode(): T = decode(serializer<T>())

    /** [decode] with an explicit serializer. */
    fun <T> decode(deserializer: DeserializationStrategy<T>): T = try {
        format.decodeFromString(deserializer, documentJson)
    } catch (error: SerializationException) {
        throw BlockDBException.invalid("the document of key \"$key\" does not match the class: ${error.message}")
    }

    /** The properties that are compared. A record is the same whether a feed or another call has returned it. */
    private val stored: List<Any?>
        get() = listOf(collection, key, seq, revision, timestamp, schema, transaction, actor, documentJson)

    override fun equals(other: Any?): Boolean = other is Record && stored == other.stored

    override fun hashCode(): Int = stored.hashCode()

    /** Calls [change] with the document as its class. Returns the [ModelChange]. */
    @PublishedApi
    internal inline fun <reified T : Any> changed(change: (T) -> T): Any {
        val serializer = serializer<T>()
        val found = decode(serializer)
        val before = written(serializer, found)
        checkKind(found, before)
        return modelChange(before, written(serializer, change(found)), serializer)
    }

    /** Refuses a member of a sealed type that was decoded from another member, because writing it would change the kind. */
    @PublishedApi
    internal fun checkKind(found: Any, before: JsonElement) {
        val field = formOf(found.javaClass)?.kind?.keys?.single() ?: return
        val stored = document[field] as? String ?: return
        val read = ((before as? JsonObject)?.get(field) as? JsonPrimitive)?.content ?: return
        if (stored != read) throw BlockDBException.invalid(
            "the document of key \"$key\" has the $field \"$stored\", not \"$read\"; name the sealed type, as in update<Event>",
        )
    }

    @PublishedApi
    internal fun <T : Any> written(serializer: SerializationStrategy<T>, value: T): JsonElement =
        serialized(value, "", serializer)

    /** Refuses a change that the class would not read back, because it converts an unchanged stored field by a changed one. */
    @PublishedApi
    internal fun <T : Any> modelChange(before: JsonElement, after: JsonElement, serializer: KSerializer<T>): Any {
        val stored = withCurrentNames(format.parseToJsonElement(documentJson), serializer.descriptor)
        val change = ModelChange(stored.toString(), before.toString(), after.toString())
        val merged = crossing { mergeChange(change.stored, change.before, change.after) }
        fun readBack(text: String): JsonElement = written(serializer, copy(documentJson = text).decode(serializer))
        if (format.parseToJsonElement(merged) != after && readBack(merged) != readBack(change.after)) throw BlockDBException.invalid(
            "the class converts the document of key \"$key\", and would not read the change back; " +
                "store the converted document with put, or update without a class",
        )
        return change
    }
}

/** A stored document, and what its class writes for it before and after an update, as JSON. The engine merges them. */
internal class ModelChange(val stored: String, val before: String, val after: String)

/** A page of a result, and the cursor for the next page (`null` after the last page). */
data class Page(val records: List<Record>, val nextCursor: String?)

/** What a bulk insert does with a rejected item. */
enum class OnError {
    /** Throw an exception. Nothing of the item's batch is stored. */
    STOP,

    /** Skip the item and continue. */
    SKIP,
}

/** Converts an item of a bulk insert: a document, or a pair of key and document (`"n-1" to Note("hi")`). */
internal fun itemOf(item: Any): NativeItem = when (item) {
    is Pair<*, *> -> NativeItem(
        item.first as? String ?: throw BlockDBException.invalid("the key of an item must be a String"),
        textOf(item.second ?: throw BlockDBException.invalid("the document of an item is null")),
    )
    else -> NativeItem(null, textOf(item))
}
