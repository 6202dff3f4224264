package blockdb

import blockdb.ffi.NativeWarning

/**
 * Why a result can differ from what the caller expects. [Database.warningHandler] gets it. The warnings of opening, backups
 * and checks have only a message.
 *
 * @property code `unfit_values` or `unknown_field`. For a followed table also `before_history`, `gap`, `migration`,
 * `erased_revision`, `follower_behind` or `after_history`. For a declaration `earlier_schema`,
 * `index_not_created` or `index_failed`, and for a `watch` `feed_interrupted`. Later versions can add more. It is empty if the
 * warning has no code
 * @property message a sentence for people
 * @property field the field, or empty. It is `_change.gaps` for all that a history does not cover
 * @property count number of records
 * @property isExact false if [count] is a lower bound
 * @property since beginning of the period that a history does not cover, in RFC 3339 format
 * @property until end of that period
 */
@ConsistentCopyVisibility
data class Warning internal constructor(
    val code: String,
    val message: String,
    val field: String,
    val count: Long,
    val isExact: Boolean,
    val since: String?,
    val until: String?,
) {
    internal constructor(native: NativeWarning) : this(
        native.code,
        native.message,
        native.field,
        native.count,
        native.isExact,
        native.since,
        native.until,
    )

    internal constructor(message: String) : this("", message, "", 0L, false, null, null)
}
