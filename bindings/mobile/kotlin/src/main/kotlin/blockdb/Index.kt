package blockdb

/**
 * An index that [Database.createCollection] declares.
 *
 * @property name the name of the index
 * @property fields dotted paths; a leading `-` sorts in descending order
 * @property unique no two records may have the same values
 * @property sparse leave out records that have none of the fields
 * @property background do not wait until the index is built
 */
data class Index @JvmOverloads constructor(
    val name: String,
    val fields: List<String>,
    val unique: Boolean = false,
    val sparse: Boolean = false,
    val background: Boolean = false,
) {
    /** The index with the names of the engine. */
    internal fun arguments(): Map<String, Any?> =
        mapOf("name" to name, "fields" to fields, "unique" to unique, "sparse" to sparse, "background" to background)
}
