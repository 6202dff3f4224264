package blockdb

import java.time.Instant

/**
 * The difference of one key. Position, time, actor and transaction are those of its last revision, or of the erasure.
 *
 * @property key `null` for erased records with personal keys
 * @property change `added`, `changed`, `ended` or `erased`
 * @property fromRevision the earlier revision; `null` for a new key and for an erasure
 * @property revision the later revision; `null` for an erasure
 * @property fields the fields that differ, sorted by name
 * @property erasedRevisions the revisions that the erasure names, or that are missing in the comparison
 * @property unknownFields the columns of a followed table that cannot be compared, because a revision lacks the value
 */
data class KeyChange(
    val collection: String,
    val key: String?,
    val change: String,
    val fromRevision: Long?,
    val revision: Long?,
    val seq: Long,
    val timestamp: Instant,
    val actor: String?,
    val transaction: String?,
    val fields: List<FieldChange>,
    val erasedRevisions: List<Long>,
    val unknownFields: List<String> = emptyList(),
)

/**
 * A field with two different values. Objects are compared field by field, and arrays as a whole.
 *
 * @property field the path, as a filter takes it
 * @property before the earlier value; `null` also if the field was added
 * @property after the later value; `null` also if the field was removed
 * @property revision the last revision that changed this field. [timestamp] and [actor] belong to it
 */
data class FieldChange(
    val field: String,
    val before: Any?,
    val after: Any?,
    val revision: Long,
    val timestamp: Instant,
    val actor: String?,
    /** Whether a migration of a followed table has changed it. It then has no actor. */
    val migrated: Boolean = false,
)

/**
 * Returns the keys that differ between two moments, in key order, and then erasures. By default the moments are the
 * beginning and the present. The whole result is in memory, so give [key] or [limit] for a large collection.
 */
suspend fun Collection.diff(
    after: Place? = null,
    until: Place? = null,
    key: String? = null,
    limit: Long? = null,
): List<KeyChange> = calls.away { blocking.diff(after, until, key, limit) }

/** Compares two revisions of [key]: by default the newest one and the one before it. 0 is the state before the first. */
suspend fun Collection.diffRevisions(key: String, from: Long? = null, to: Long? = null): KeyChange =
    calls.away { blocking.diffRevisions(key, from, to) }

/** `diff` without a coroutine. */
fun blockdb.sync.Collection.diff(
    after: Place? = null,
    until: Place? = null,
    key: String? = null,
    limit: Long? = null,
): List<KeyChange> = crossing { native.diff(name, after?.word, until?.word, key, limit) }.map { changeOf(it) }

/** `diffRevisions` without a coroutine. */
fun blockdb.sync.Collection.diffRevisions(key: String, from: Long? = null, to: Long? = null): KeyChange =
    changeOf(crossing { native.diffRevisions(name, key, from, to) })

private fun changeOf(text: String): KeyChange {
    val given = fieldsOf(text)
    return KeyChange(
        given["collection"] as String,
        given["key"] as String?,
        given["change"] as String,
        given["from_revision"] as Long?,
        given["revision"] as Long?,
        given["seq"] as Long,
        Instant.parse(given["timestamp"] as String),
        given["actor"] as String?,
        given["transaction"] as String?,
        (given["fields"] as List<*>).map { fieldChangeOf(it as Map<*, *>) },
        (given["erased_revisions"] as List<*>?)?.map { it as Long } ?: emptyList(),
        (given["unknown_fields"] as List<*>?)?.map { it as String } ?: emptyList(),
    )
}

private fun fieldChangeOf(given: Map<*, *>): FieldChange = FieldChange(
    given["field"] as String,
    given["before"],
    given["after"],
    given["revision"] as Long,
    Instant.parse(given["timestamp"] as String),
    given["actor"] as String?,
    given["migrated"] == true,
)
