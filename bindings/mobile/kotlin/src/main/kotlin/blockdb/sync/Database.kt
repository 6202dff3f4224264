package blockdb.sync

import blockdb.ArchiveReport
import blockdb.BackupReport
import blockdb.BlockDBException
import blockdb.Checked
import blockdb.CheckedAnswer
import blockdb.CollectionInfo
import blockdb.EncryptionStatus
import blockdb.ExpiryReport
import blockdb.Index
import blockdb.PeriodReport
import blockdb.PublishedReport
import blockdb.Recovery
import blockdb.RepairReport
import blockdb.RestoreReport
import blockdb.SubjectExport
import blockdb.SubjectReport
import blockdb.Tombstone
import blockdb.VerifiedBackup
import blockdb.VerifyReport
import blockdb.committing
import blockdb.crossing
import blockdb.ffi.NativeDatabase
import blockdb.ffi.NativeOptions
import blockdb.ffi.NativePeriod
import blockdb.ffi.NativeQuestion
import blockdb.ffi.ReceiptOptions
import blockdb.ffi.StopSign
import blockdb.ffi.checkAnswerOffline
import blockdb.ffi.checkPeriodOffline
import blockdb.ffi.checkReceipt
import blockdb.ffi.connectDatabase
import blockdb.ffi.openDatabase
import blockdb.ffi.repairDatabase
import blockdb.ffi.restoreDatabase
import blockdb.ffi.unpackReceipt
import blockdb.ffi.verifyDatabaseBackup
import blockdb.fieldsOf
import blockdb.operands
import blockdb.report
import blockdb.storedPaths
import blockdb.textOf
import blockdb.wordOf
import kotlinx.serialization.SerializationStrategy
import java.time.Instant

/**
 * [blockdb.Database] with blocking calls: the same names and results, without coroutines. Never call it on the main
 * thread of an app.
 */
class Database internal constructor(private val native: NativeDatabase) : AutoCloseable {
    /** See [blockdb.Database.recovery]. */
    val recovery: Recovery? = crossing { native.recovery() }?.let { report<Recovery>(it) }

    /** Executes an operation of the engine on this database. Returns the answer as JSON. */
    private fun perform(operation: String, vararg arguments: Pair<String, Any?>): String =
        answerOf(native, "database.$operation", mapOf(*arguments))

    /** See [blockdb.Database.createCollection]. */
    @JvmOverloads
    fun createCollection(
        name: String,
        revisions: Boolean? = null,
        keyField: String? = null,
        blockRecords: Long? = null,
        sealIntervalMs: Long? = null,
        compression: String? = null,
        flushBytes: Long? = null,
        flushIntervalMs: Long? = null,
        description: String? = null,
        schema: Map<String, Any?>? = null,
        ifNotExists: Boolean = false,
        personalKeys: Boolean? = null,
        endedField: String? = null,
        columns: String? = null,
        provable: Boolean? = null,
        indexes: List<Index> = emptyList(),
        model: SerializationStrategy<*>? = null,
    ): Collection {
        val settings = mapOf(
            "revisions" to revisions,
            "key_field" to keyField,
            "block_records" to blockRecords,
            "seal_interval_ms" to sealIntervalMs,
            "compression" to compression,
            "flush_bytes" to flushBytes,
            "flush_interval_ms" to flushIntervalMs,
            "description" to description,
            "personal_keys" to personalKeys,
            "ended_field" to endedField,
            "columns" to columns,
            "provable" to provable,
        )
        val given = settings.filterValues { it != null }
        perform(
            "create_collection",
            "name" to name,
            "settings" to given,
            "schema" to schema,
            "if_not_exists" to ifNotExists,
            "indexes" to indexes.map(Index::arguments),
            "model_fields" to model?.descriptor?.let(::storedPaths),
        )
        return collection(name)
    }

    /** See [blockdb.Database.collection]. */
    fun collection(name: String = "default"): Collection = Collection(native, name)

    /** See [blockdb.Database.collections]. */
    fun collections(prefix: String = ""): List<CollectionInfo> = report(crossing { native.collections(prefix) })

    /** See [blockdb.Database.dropCollection]. */
    fun dropCollection(name: String, purge: Boolean = false): Tombstone =
        report(perform("drop_collection", "collection" to name, "purge" to purge))

    /** See [blockdb.Database.eraseSubject]. */
    @JvmOverloads
    fun eraseSubject(
        subject: String,
        reason: String,
        tenant: String? = null,
        on: List<String> = listOf("*"),
        allRevisions: Boolean = false,
        dryRun: Boolean = false,
    ): SubjectReport =
        report(
            perform(
                "erase_subject",
                "subject" to subject,
                "reason" to reason,
                "tenant" to tenant,
                "on" to on,
                "all_revisions" to allRevisions,
                "dry_run" to dryRun,
            )
        )

    /** See [blockdb.Database.exportSubject]. */
    fun exportSubject(
        subject: String,
        tenant: String? = null,
        on: List<String> = listOf("*"),
        allRevisions: Boolean = false,
        cursor: String? = null,
    ): SubjectExport =
        report(
            perform(
                "export_subject",
                "subject" to subject,
                "tenant" to tenant,
                "on" to on,
                "all_revisions" to allRevisions,
                "cursor" to cursor,
            )
        )

    /** See [blockdb.Database.begin]. */
    @JvmOverloads
    fun begin(
        readOnly: Boolean = false,
        timeoutMs: Long = 30_000,
        lockTimeoutMs: Long = 30_000,
        requestId: String? = null,
        request: Any? = null,
    ): Transaction = Transaction(crossing { native.begin(readOnly, timeoutMs, lockTimeoutMs, nameOf(requestId, request)) })

    /** See [blockdb.Database.transaction]. */
    fun <T> transaction(
        readOnly: Boolean = false,
        timeoutMs: Long = 30_000,
        lockTimeoutMs: Long = 30_000,
        body: (Transaction) -> T,
    ): T = transact({ begin(readOnly, timeoutMs, lockTimeoutMs) }) { tx -> tx.runAndCommit(body) }

    /** See [blockdb.Database.transaction]. */
    @JvmOverloads
    fun <T> transaction(
        requestId: String?,
        timeoutMs: Long = 30_000,
        lockTimeoutMs: Long = 30_000,
        request: Any? = null,
        body: (Transaction) -> T,
    ): T = transact({ begin(false, timeoutMs, lockTimeoutMs, requestId, request) }) { tx -> tx.runAndCommit(body) }

    /** See [blockdb.Database.run]. */
    @JvmOverloads
    fun run(operations: List<Map<String, Any?>>, timeoutMs: Long = 30_000, requestId: String? = null): Map<String, Any?> {
        val list = operations.joinToString(",", "[", "]") { textOf(it) }
        return fieldsOf(committing { native.run(list, timeoutMs, requestId) })
    }

    /** See [blockdb.Database.changes]. */
    @JvmOverloads
    fun changes(prefix: String = "", after: String? = null): Records =
        Records { native.changes(prefix, after) }

    /** See [blockdb.Database.watch]. */
    @JvmOverloads
    fun watch(prefix: String = "", after: String? = "now"): Watch =
        Watch(crossing { native.watch(prefix, after ?: "") })

    /** See [blockdb.Database.commits]. */
    @JvmOverloads
    fun commits(
        prefix: String = "",
        after: String? = null,
        filter: Map<String, Any?>? = null,
        live: Boolean = false,
    ): Commits = Commits(crossing { native.commits(prefix, true, after, filter?.let { textOf(operands(it)) }, live) })

    /** See [blockdb.Database.verify]. */
    fun verify(
        collection: String? = null,
        verifierKey: String? = null,
        against: String? = null,
        expect: ByteArray? = null,
        fromBlock: Long? = null,
    ): VerifyReport = StopSign().use { verify(collection, verifierKey, against, expect, fromBlock, it) }

    internal fun verify(
        collection: String?,
        verifierKey: String?,
        against: String?,
        expect: ByteArray?,
        fromBlock: Long?,
        stop: StopSign,
    ): VerifyReport = report(crossing { native.verify(collection, verifierKey, against, expect, fromBlock, stop) })

    /** See [blockdb.Database.verifyPublished]. */
    fun verifyPublished(
        address: String,
        collection: String? = null,
        verifierKey: String? = null,
        endpoint: String? = null,
        evidence: String? = null,
    ): PublishedReport =
        report(crossing { native.verifyPublished(address, collection, verifierKey, endpoint, evidence) })

    /** See [blockdb.Database.stats]. */
    fun stats(): Map<String, Any?> = fieldsOf(perform("stats"))

    /** See [blockdb.Database.backup]. */
    fun backup(dir: String): BackupReport = report(crossing { native.backup(dir) })

    /** See [blockdb.Database.archive]. */
    fun archive(
        takeOver: Boolean = false,
        folder: String? = null,
        clean: Boolean = false,
        confirm: Boolean = false,
    ): ArchiveReport =
        report(perform("archive", "take_over" to takeOver, "folder" to folder, "clean" to clean, "confirm" to confirm))

    /** See [blockdb.Database.encryption]. */
    fun encryption(): EncryptionStatus = report(perform("encryption"))

    /** See [blockdb.Database.erasures]. */
    fun erasures(): String = report(partOf(perform("erasures"), "text"))

    /** See [blockdb.Database.encrypt]. */
    fun encrypt(): EncryptionStatus = report(perform("encrypt"))

    /** See [blockdb.Database.rotateMasterKey]. */
    fun rotateMasterKey(): EncryptionStatus = report(perform("rotate_master_key"))

    /** See [blockdb.Database.expire]. */
    fun expire(confirm: Boolean = false): ExpiryReport = report(perform("expire", "confirm" to confirm))

    /** See [blockdb.Database.verifierKey]. */
    fun verifierKey(): String = report(partOf(perform("verifier_key"), "lines"))

    /** See [blockdb.Database.signingKeys]. */
    fun signingKeys(): String = crossing { native.signingKeys() }

    /** Makes all data durable and releases the lock. Calls of other threads may fail with `closed`. */
    override fun close() = crossing { native.shut() }

    companion object {
        /** See [blockdb.Database.open]. */
        fun open(
            path: String,
            create: Boolean = true,
            readOnly: Boolean = false,
            durability: String = "sync",
            memoryMb: Long = 32,
            verifierKey: String? = null,
            state: String? = null,
            waitMs: Long = 0,
            masterKey: String? = null,
            shared: Boolean = false,
        ): Database {
            val options =
                NativeOptions(create, readOnly, durability, memoryMb, verifierKey, state, waitMs, masterKey, shared)
            usePlatform()
            val database = Database(crossing { openDatabase(path, options) })
            database.recovery?.warnings?.forEach { Warnings.warn(it) }
            return database
        }

        /** See [blockdb.Database.connect]. */
        fun connect(
            url: String,
            timeoutMs: Long = 30_000,
            verifierKey: String? = null,
            state: String? = null,
            token: String? = null,
            ca: String? = null,
            reads: String? = null,
        ): Database {
            usePlatform()
            val trusted = ca ?: if (isAndroid && "https://" in url) authorities() else null
            return Database(crossing { connectDatabase(url, timeoutMs, verifierKey, state, token, trusted, reads) })
        }

        /** See [blockdb.Database.check]. */
        fun check(
            receipt: ByteArray,
            verifierKey: String? = null,
            since: String? = null,
            origin: String? = null,
            key: String? = null,
            witnesses: Long = 0,
            collection: String? = null,
        ): Checked {
            val expected = ReceiptOptions(verifierKey, since, origin, key, witnesses, collection)
            return Checked(crossing { checkReceipt(receipt, expected) })
        }

        /** See [blockdb.Database.checkAnswer]. */
        fun checkAnswer(
            answer: ByteArray,
            verifierKey: String? = null,
            since: String? = null,
            origin: String? = null,
            key: String? = null,
            witnesses: Long = 0,
            filter: Map<String, Any?>? = null,
            history: Boolean = false,
            totals: Boolean = false,
            sum: String? = null,
            asOfSeq: Long? = null,
            auditor: String? = null,
            audits: String? = null,
            collection: String? = null,
            completeUntil: Instant? = null,
        ): CheckedAnswer {
            val expected = ReceiptOptions(verifierKey, since, origin, key, witnesses, collection)
            val question = NativeQuestion(filter?.let { textOf(operands(it)) }, history, totals, sum, asOfSeq)
            val until = completeUntil?.let(::wordOf)
            return CheckedAnswer(crossing { checkAnswerOffline(answer, expected, question, auditor, audits, until) })
        }

        /** See [blockdb.Database.checkPeriod]. */
        fun checkPeriod(
            path: String,
            since: String? = null,
            until: String? = null,
            timeZone: String? = null,
            verifierKey: String? = null,
            collection: String? = null,
            export: String? = null,
        ): PeriodReport {
            val period = NativePeriod(since, until, timeZone, verifierKey)
            return report(crossing { checkPeriodOffline(path, period, collection, export) })
        }

        /** See [blockdb.Database.unpack]. */
        fun unpack(receipt: ByteArray): Map<String, ByteArray> = crossing { unpackReceipt(receipt) }

        /** See [blockdb.Database.restore]. */
        @JvmOverloads
        fun restore(
            from: String,
            to: String,
            blocks: Map<String, Long> = emptyMap(),
            at: Instant? = null,
            erasures: String? = null,
            masterKey: String? = null,
            signingKeys: String? = null,
        ): RestoreReport =
            report(crossing { restoreDatabase(from, to, blocks, at?.let(::wordOf), erasures, masterKey, signingKeys) })

        /** See [blockdb.Database.verifyBackup]. */
        @JvmOverloads
        fun verifyBackup(backup: String, masterKey: String? = null): VerifiedBackup =
            report(crossing { verifyDatabaseBackup(backup, masterKey) })

        /** See [blockdb.Database.repair]. */
        @JvmOverloads
        fun repair(path: String, collection: String? = null, masterKey: String? = null): RepairReport =
            report(crossing { repairDatabase(path, collection, masterKey) })
    }
}
