package blockdb

import kotlinx.serialization.ExperimentalSerializationApi
import kotlinx.serialization.Serializable
import kotlinx.serialization.json.Json
import kotlinx.serialization.json.JsonNamingStrategy

/*
 * Reports about a database. Times are RFC 3339 strings and hashes are hexadecimal, as in all other interfaces.
 * `Generated.kt` has the reports that the OpenAPI document describes. This file has their members and the other reports.
 */

/** Reports have the same field names in all interfaces, in the notation of each language. */
@OptIn(ExperimentalSerializationApi::class)
internal val reportJson = Json {
    namingStrategy = JsonNamingStrategy.SnakeCase
    ignoreUnknownKeys = true
    explicitNulls = false
}

internal inline fun <reified T> report(text: String): T = reportJson.decodeFromString<T>(text)

/** The computed properties of [SubjectReport]. */
sealed interface SubjectReportMembers {
    val collections: List<ErasedFrom>

    /** Number of erased records in all collections. */
    val records: Long get() = collections.sumOf { found -> found.erasures.sumOf { it.records } }
}

/** The computed properties of [VerifyReport]. */
sealed interface VerifyReportMembers {
    val faults: List<Fault>
    val notCompared: NotCompared?
    val assessment: Assessment?

    /** Whether no fault was found, and everything that the caller has asked for is proven. */
    val isClean: Boolean
        get() = faults.isEmpty() && notCompared == null && (assessment?.standing ?: "proven") in setOf("proven", "claimed")
}

/**
 * A checkpoint as a C2SP signed note, the names of the [witnesses] that have signed it, and the others with their reasons.
 */
@Serializable
data class Cosigned(val note: String, val witnesses: List<String>, val failures: List<WitnessFailure>)

/** The log [origin] has [logSize] signed leaves. It contains the [size] leaves of a checkpoint from another place. */
@Serializable
data class AgainstReport(val origin: String, val size: Long, val logSize: Long)

/** [logs] logs contain [checkpoints] published checkpoints. [notChecked] describes what was not compared. */
@Serializable
data class PublishedReport(val checkpoints: Long, val logs: Long, val notChecked: List<String>)

/** Why a witness has not signed a checkpoint. */
@Serializable
data class WitnessFailure(val witness: String, val code: String, val detail: String)

/** The result of a restore. [since] names what is left out, and what was erased, purged or revoked since. */
@Serializable
data class RestoreReport(val collections: List<RestoredCollection>, val since: List<String> = emptyList())

/** A restored collection. */
@Serializable
data class RestoredCollection(
    val name: String,
    val records: Long,
    val blocks: Long,
    val leaves: Long,
    val root: String,
)

/** The result of the verification of a backup. */
@Serializable
data class VerifiedBackup(
    /** The backup that was read: the given one, or its successor after `restore --replace`. */
    val place: String,
    /** Its states, oldest first. */
    val states: List<BackupState>,
    /** The id of the master key that it needs, if it is encrypted. */
    val masterKey: String?,
    /** The first fault of each damaged file or object. Empty if the backup is intact. */
    val faults: List<Fault>,
    /** Why the damage could not be marked. The next backup repairs only marked damage. */
    val notMarked: String?,
)

/** One state of the database in a backup. A partial one lacks the collections of some groups. */
@Serializable
data class BackupState(val time: String, val isPartial: Boolean)

/** The result of a repair. */
@Serializable
data class RepairReport(val collections: List<RepairedCollection>)

/** A repaired collection. */
@Serializable
data class RepairedCollection(
    val name: String,
    val records: Long,
    val indexes: Long,
    val lost: List<Lost> = emptyList(),
    /** The number of wrong bytes in the ledger that were corrected. */
    val corrected: Long = 0,
)

/** Damaged leaves that a repair could not recover. [keys] lists their records, as far as they are known. */
@Serializable
data class Lost(
    val firstSeq: Long,
    val leaves: Long,
    val keys: List<String>,
    val file: String,
    val offset: Long?,
    val what: String,
)

/** The result of exporting a log. */
@Serializable
data class TlogExport(val size: Long, val tiles: Long, val bundles: Long, val filesKept: Long, val bytes: Long)

/** What a period file contains. */
@Serializable
data class PeriodReport(
    /** The collection. */
    val collection: String,
    /** The number of revisions with a document. */
    val records: Long,
    /** The number of erased ones. */
    val erased: Long,
    /** The file is complete up to this time. */
    val time: String,
    /** What limits the file, such as an erasure or an early end. */
    val warnings: List<String>,
    /** The verdict of a check. A file that was only made has none. */
    val assessment: Assessment? = null,
)
