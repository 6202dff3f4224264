package blockdb.sync

import blockdb.Place
import blockdb.operands
import blockdb.textOf

/** Describes the groups of `aggregate` as JSON, with the names of the engine. */
internal fun groups(
    filter: Map<String, Any?>,
    by: List<String>,
    per: String?,
    time: String?,
    timeZone: String?,
    sum: List<String>,
    min: List<String>,
    max: List<String>,
    avg: List<String>,
    distinct: List<String>,
    sort: List<String>,
    limit: Long?,
    asOf: Place? = null,
    allRevisions: Boolean = false,
): String = textOf(
    mapOf(
        "filter" to operands(filter),
        "by" to by,
        "per" to per,
        "time" to time,
        "time_zone" to timeZone,
        "sum" to sum,
        "min" to min,
        "max" to max,
        "avg" to avg,
        "distinct" to distinct,
        "sort" to sort,
        "limit" to limit,
        "as_of" to asOf?.word,
        "all_revisions" to allRevisions,
    ),
)
