package blockdb

import kotlinx.serialization.ExperimentalSerializationApi
import kotlinx.serialization.Serializable
import kotlinx.serialization.json.Json
import kotlinx.serialization.json.JsonElement
import kotlinx.serialization.json.JsonNamingStrategy

/*
 * Reports about a database. Times are RFC 3339 strings and hashes are hexadecimal, as in all other interfaces.
 */

/** Reports have the same field names in all interfaces, in the notation of each language. */
@OptIn(ExperimentalSerializationApi::class)
internal val reportJson = Json {
    namingStrategy = JsonNamingStrategy.SnakeCase
    ignoreUnknownKeys = true
    explicitNulls = false
}

internal inline fun <reified T> report(text: String): T = reportJson.decodeFromString<T>(text)

/** A violated rule of a schema, a filter or a document, with the dotted path of the field. */
@Serializable
data class Violation(val path: String, val rule: String, val found: String)

/**
 * A collection. [size] is the number of leaves of its Merkle log, [head] the hash of the newest block. [lastChangedAt] is
 * the time of the newest record or change of settings, and null if nothing was written yet. [holds] is the number of
 * legal holds.
 */
@Serializable
data class CollectionInfo(
    val name: String,
    val id: String,
    val description: String?,
    val createdAt: String,
    val keys: Long,
    val records: Long,
    val size: Long,
    val blocks: Long,
    val head: String?,
    val holds: Long,
    val settings: SettingsInfo,
    val schema: SchemaInfo?,
    val indexes: List<IndexInfo>,
    val lastChangedAt: String? = null,
)

/**
 * The settings of a collection. Nobody can erase a record for [retainMinDays]. After [retainMaxDays], records are erased
 * by themselves; 0 means never. [endedField] marks ended records, which `scan`, `find` and `count` leave out.
 */
@Serializable
data class SettingsInfo(
    val blockRecords: Long,
    val sealIntervalMs: Long,
    val revisions: Boolean,
    val keyField: String?,
    val compression: String,
    val flushBytes: Long,
    val flushIntervalMs: Long,
    val retainMinDays: Long,
    val retainMaxDays: Long,
    val endedField: String? = null,
)

/** A version of a collection's schema, with the source as it was set. */
@Serializable
data class SchemaInfo(val version: Long, val setAt: String, val source: JsonElement)

/**
 * An index. [state] is `building`, `ready` or `failed`. [built] is the share of existing records that are indexed,
 * from 0 to 1.
 */
@Serializable
data class IndexInfo(
    val name: String,
    val fields: List<String>,
    val unique: Boolean,
    val sparse: Boolean,
    val state: String,
    val built: Double,
    val entries: Long,
    val bytes: Long,
    val uses: Long,
    val createdAt: String,
    val errors: List<Violation> = emptyList(),
)

/** A sealed block. It contains [count] leaves, starting with [firstSeq]. */
@Serializable
data class BlockInfo(
    val id: Long,
    val previousHash: String,
    val firstSeq: Long,
    val count: Long,
    val merkleRoot: String,
    val timestamp: String,
    val hash: String,
)

/**
 * The final state of a dropped collection: size and root hash of its log. [erased] is true if no file of the database
 * contains the documents any more. In a cluster, the nodes remove them from their logs in the background.
 */
@Serializable
data class Tombstone(
    val droppedAt: String,
    val size: Long,
    val root: String,
    val erased: Boolean = false,
)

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

/**
 * The result of an erasure. [records] is the number of records that the call has erased, without those that were erased
 * before. [seq] is the position of the leaf that names them, and null if there was nothing to erase. [isRemoved] is
 * true if no file of this node contains the documents any more. Otherwise they are removed in the background.
 */
@Serializable
data class EraseResult(val records: Long, val seq: Long?, val isRemoved: Boolean)

/**
 * The report of erasing all records about a person. It does not name the person. [notSearched] lists the collections
 * whose schema marks no field with `x-subject`, and dropped ones that still have their documents.
 */
@Serializable
data class SubjectReport(
    val reason: String,
    val madeAt: String,
    val collections: List<ErasedFrom>,
    val notSearched: List<String>,
) {
    /** Number of erased records in all collections. */
    val records: Long get() = collections.sumOf { found -> found.erasures.sumOf { it.records } }
}

/**
 * The erasures in one collection. [retained] is the number of records that a retention rule or a legal hold still
 * protects. [isRemoved] is that of [EraseResult].
 */
@Serializable
data class ErasedFrom(
    val collection: String,
    val erasures: List<ErasureEntry>,
    val retained: Long,
    val isRemoved: Boolean,
)

/** An erasure in the log of a collection. [seq] is the position of its leaf, which can be proved. */
@Serializable
data class ErasureEntry(val seq: Long, val time: String, val records: Long)

/**
 * A legal hold. It protects the records with these [keys], and those that match the [filter]. Both are left out if the
 * caller may not read the records, and [isHidden] is true then.
 */
@Serializable
data class HoldInfo(
    val name: String,
    val setAt: String,
    val keys: List<String>,
    val filter: JsonElement?,
    val isHidden: Boolean,
)

/**
 * Number of records that expire soon. A legal hold protects [held] others of the same age. [firstAt] is the time at
 * which the first of them expires or has expired.
 */
@Serializable
data class DueRecords(val records: Long, val held: Long, val firstAt: String?)

/** The result of a bulk insert. [errors] contains the first 100 rejected items. */
@Serializable
data class BulkResult(
    val inserted: Long,
    val rejected: Long,
    val errors: List<BulkError>,
    val firstSeq: Long?,
    val lastSeq: Long?,
)

/** A rejected item. [index] is its position among the items. */
@Serializable
data class BulkError(val index: Long, val code: String, val detail: String)

/** The result of a commit. [timestamp] is `null` if nothing was written. [records] has the order of the writes. */
@Serializable
data class CommitInfo(val transaction: String, val timestamp: String?, val records: List<WrittenInfo>)

/** The position of a record written by a transaction. */
@Serializable
data class WrittenInfo(val collection: String, val key: String, val seq: Long, val revision: Long)

/** The plan of a query, and the amount of data it read. */
@Serializable
data class Explain(
    val access: String,
    val index: String?,
    val entriesRead: Long,
    val recordsRead: Long,
    val recordsFound: Long,
    val plan: JsonElement,
)

/**
 * The result of a verification: the [faults] with their locations, and the parts that were [notChecked]. [erasedBy] is
 * the erasure of the record in the given receipt, and null if the record was not erased.
 */
@Serializable
data class VerifyReport(
    val collections: List<VerifiedCollection>,
    val faults: List<Fault>,
    val notChecked: List<String>,
    val interrupted: Interrupted?,
    val erasedBy: ErasedBy?,
    val seconds: Double,
    val recordsPerSecond: Double,
) {
    /** Whether no fault was found. */
    val isClean: Boolean get() = faults.isEmpty()
}

/** The erasure of a record. [seq] is the position of the leaf that orders it. */
@Serializable
data class ErasedBy(val seq: Long, val time: String, val reason: String)

/** The data found in one collection. A valid signature covers [signedSize] leaves. */
@Serializable
data class VerifiedCollection(
    val name: String,
    val status: String,
    val blocks: Long,
    val leaves: Long,
    val signedSize: Long?,
    val records: Long,
    val bytes: Long,
    val tableEntries: Long,
    val indexEntries: Long,
    val root: String,
    val head: String?,
)

/** A fault found by a verification, and its location. */
@Serializable
data class Fault(
    val file: String,
    val offset: Long?,
    val collection: String?,
    val block: Long?,
    val seq: Long?,
    val what: String,
)

/** The position at which a verification was interrupted. */
@Serializable
data class Interrupted(val collection: String, val fromBlock: Long)

/**
 * The recovery report of opening a database. [recordsReplayed] is the number of records restored from the log because
 * they were not in a block yet. [logBytesCut] is the length of an unfinished write that was removed from [logFile] at
 * [logOffset]. With [damagedWrite], this write had its full length but a wrong checksum. [clockAheadMs] is the system
 * clock minus the last commit time. [warnings] describe problems that need attention.
 */
@Serializable
data class Recovery(
    val created: Boolean,
    val clean: Boolean,
    val entriesReplayed: Long,
    val recordsReplayed: Long,
    val logBytesCut: Long,
    val logFile: String?,
    val logOffset: Long?,
    val damagedWrite: Boolean,
    val clockAheadMs: Long,
    val warnings: List<String>,
)

/** The content of a backup, and how many [blocks] and [bytes] were copied. */
@Serializable
data class BackupReport(val collections: Long, val records: Long, val blocks: Long, val bytes: Long)

/**
 * Whether the files of a database are encrypted. [masterKey] is the id of the master key. [filesLeft] files with
 * [bytesLeft] bytes are not encrypted yet. Each node of a cluster has its own files.
 */
@Serializable
data class EncryptionStatus(
    val isEncrypted: Boolean,
    val masterKey: String?,
    val filesLeft: Long,
    val bytesLeft: Long,
)

/** The result of a restore. */
@Serializable
data class RestoreReport(val collections: List<RestoredCollection>)

/** A restored collection. */
@Serializable
data class RestoredCollection(
    val name: String,
    val records: Long,
    val blocks: Long,
    val leaves: Long,
    val root: String,
)

/** The result of a repair. */
@Serializable
data class RepairReport(val collections: List<RepairedCollection>)

/** A repaired collection. */
@Serializable
data class RepairedCollection(val name: String, val records: Long, val indexes: Long, val lost: List<Lost> = emptyList())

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
