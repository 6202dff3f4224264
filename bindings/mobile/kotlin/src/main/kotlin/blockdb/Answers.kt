package blockdb

import blockdb.ffi.NativeCheckedAnswer
import kotlinx.serialization.Serializable
import java.math.BigDecimal
import java.time.Instant
import java.time.temporal.ChronoUnit

/*
 * The results of answers, which prove that nothing was left out.
 */

/** The verified number of records, and the exact [sum] of a field (`null` if no sum was requested). */
@Serializable
data class VerifiedCount(val count: Long, val sum: Decimal?)

/** A revision in an answer whose document was erased. The leaf [erasureSeq] orders the erasure, and has the [reason]. */
@Serializable
data class ErasedRevision(val key: String, val seq: Long, val revision: Long, val erasureSeq: Long, val reason: String)

/**
 * The verified content of an answer. Unless [auditor] is set, or you have audited the statement yourself, its
 * completeness is the operator's signed word.
 *
 * @property origin origin of the log, `<name>/<database>/<collection>`
 * @property collection the collection; compare it with the requested one
 * @property filter the filter of the question; compare it with yours, or give yours to the check
 * @property form `records`, `history` or `totals`
 * @property asOfSeq the leaves after this one were ignored
 * @property records the records, in the order of their keys or of the index's fields. Totals have none
 * @property erasedRevisions the revisions of keys that belong to the result, but whose documents were erased
 * @property count number of [records], or the count of totals
 * @property sum the exact sum, if totals have one
 * @property sumField the field of this sum
 * @property covered the answer is complete for this many leaves of the log
 * @property time time of the last leaf that the statement covers
 * @property size size of the signed checkpoint in leaves. If it equals [covered], the answer is current for it
 * @property statementSeq position of the statement in the log
 * @property erased number of erased records of the whole collection. Indexes and personal keys leave them out
 * @property witnesses number of configured witnesses that cosigned the checkpoint. Witnesses do not audit
 * @property auditor the auditor who has built the maps again and has signed the statement, if the check has required one
 * @property since position of the answer's checkpoint relative to yours: `same`, `ahead` or `behind`
 * @property replaces which earlier log of this name the log replaces, and whether it continues it, in words
 * @property assessment what is proven and what is not. Its warnings also go to the logger `blockdb`
 */
@ConsistentCopyVisibility
data class CheckedAnswer internal constructor(
    val origin: String,
    val collection: String,
    val filter: Map<String, Any?>,
    val form: String,
    val asOfSeq: Long?,
    val records: List<Record>,
    val erasedRevisions: List<ErasedRevision>,
    val count: Long,
    val sum: BigDecimal?,
    val sumField: String?,
    val covered: Long,
    val time: Instant,
    val size: Long,
    val statementSeq: Long,
    val erased: Long,
    val witnesses: Long,
    val auditor: String?,
    val since: String?,
    val replaces: String?,
    val assessment: Assessment,
) {
    internal constructor(native: NativeCheckedAnswer) : this(
        native.origin,
        native.collection,
        fieldsOf(native.filter),
        native.form,
        native.asOfSeq,
        native.records.map(::Record),
        report<List<ErasedRevision>>(native.erasedRevisions),
        native.count,
        native.sum?.toBigDecimal(),
        native.sumField,
        native.covered,
        Instant.EPOCH.plus(native.timeUs, ChronoUnit.MICROS),
        native.size,
        native.statementSeq,
        native.erased,
        native.witnesses,
        native.auditor,
        native.since,
        native.replaces,
        assessed(native.assessment),
    )
}
