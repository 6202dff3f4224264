import BlockDBNative
import Foundation

/// An open database, in this process or on a server. `open` and `connect` return the same API, which can be used from
/// any task. Every call may throw a `BlockDBError`, or `CancellationError` if its task is cancelled.
///
/// ```swift
/// let db = try await Database.open(path)
/// let notes = try await db.createCollection("notes", revisions: true, ifNotExists: true)
/// try await notes.put("n-1", Note(text: "hi"), expect: 0)
/// let note = try await notes.get("n-1")?.decode(Note.self)
/// for try await record in notes.scan(prefix: "n-") { print(record.key) }
/// try await db.close()
/// ```
public final class Database: Sendable {
    let native: NativeDatabase
    private let calls: Calls
    /// The recovery report of opening; nil for a database on a server. Its warnings also go to `onWarning`.
    public let recovery: Recovery?

    init(_ native: NativeDatabase, _ calls: Calls = Calls()) throws {
        (self.native, self.calls) = (native, calls)
        _ = Warnings.shared
        recovery = try crossing { try native.recovery() }.map { try report($0) }
    }

    /// Executes an operation of the engine on this database. Returns the answer as JSON.
    @discardableResult
    private func perform(_ operation: String, _ arguments: Document = [:]) async throws -> String {
        try await answerOf(native, calls, "database.\(operation)", arguments)
    }

    /// Opens the database in the folder `path`. With `create`, a missing database is created. `readOnly` changes no
    /// file and works while another process writes. `durability` is `sync`, `interval:<ms>` or `none`. `memoryMb` is
    /// the total budget for caches and buffers. `verifierKey` contains the trusted keys for verified reads, as a line
    /// or a file. `state` is a file that stores the last checkpoint of each log. `waitMs` is how long to wait while
    /// another process has the database open for writing. `masterKey` opens an encrypted database, and encrypts a new
    /// one: the base64 of 32 bytes, or a file that contains it. With `shared` in all processes, several of them can use the
    /// folder at the same time; iOS does not need this.
    ///
    /// The path `:memory:` opens a new database in memory, for tests.
    public static func open(
        _ path: String,
        create: Bool = true,
        readOnly: Bool = false,
        durability: String = "sync",
        memoryMb: Int64 = 32,
        verifierKey: String? = nil,
        state: String? = nil,
        waitMs: Int64 = 0,
        masterKey: String? = nil,
        shared: Bool = false
    ) async throws -> Database {
        let options = NativeOptions(
            create: create, readOnly: readOnly, durability: durability, memoryMb: memoryMb,
            verifierKey: verifierKey, state: state, waitMs: waitMs, masterKey: masterKey, shared: shared)
        let database = try Database(await loose.away(.own) { try openDatabase(path: path, options: options) })
        for warning in database.recovery?.warnings ?? [] { Warnings.shared.warn(message: warning) }
        return database
    }

    /// Connects to a server. `url` can contain several addresses, separated by commas; the first one that responds is
    /// used. `token` is the access token, or a file that contains it. `ca` is the CA certificate of the server: a PEM
    /// file or its content. The defaults are the environment variables `BLOCKDB_TOKEN` and `BLOCKDB_CA`. With
    /// `reads`, all given nodes of a cluster answer reads in turn. Its value is the required consistency:
    /// `linearizable`, `session`, a maximum staleness such as `5s`, or `local`.
    public static func connect(
        _ url: String, timeoutMs: Int64 = 30_000, verifierKey: String? = nil, state: String? = nil,
        token: String? = nil, ca: String? = nil, reads: String? = nil
    ) async throws -> Database {
        try Database(
            await loose.away(.own) {
                try connectDatabase(
                    urls: url, timeoutMs: timeoutMs, verifierKey: verifierKey, state: state, token: token, ca: ca,
                    reads: reads)
            })
    }

    /// Creates a collection with its `schema` and its `indexes`, and returns when the indexes are ready.
    ///
    /// With `ifNotExists`, call it at each start. An existing collection with the same settings gets the indexes that it
    /// lacks, and a new schema if `Collection.setSchema` accepts it. An earlier schema leaves the current one in place,
    /// and `warningHandler` gets a warning.
    /// An index on a name that contradicts the schema is refused with `invalid_argument`.
    ///
    /// Omitted settings have BlockDB's defaults: a block has 1,024 records and is sealed after at most one second
    /// (`sealIntervalMs` 0 disables this timer). With `personalKeys`, erasing a record removes its key too.
    /// `endedField` names the field that marks ended records, which `scan`, `find` and `count` leave out.
    /// `columns` names the fields that always or never have columns, such as `action,-email`.
    /// With `provable`, `Collection.proveFind` can answer questions about keys.
    public func createCollection(
        _ name: String,
        revisions: Bool? = nil,
        keyField: String? = nil,
        blockRecords: Int64? = nil,
        sealIntervalMs: Int64? = nil,
        compression: String? = nil,
        flushBytes: Int64? = nil,
        flushIntervalMs: Int64? = nil,
        description: String? = nil,
        schema: Document? = nil,
        indexes: [Index] = [],
        ifNotExists: Bool = false,
        personalKeys: Bool? = nil,
        endedField: String? = nil,
        columns: String? = nil,
        provable: Bool? = nil
    ) async throws -> Collection {
        var settings: Document = [:]
        settings["revisions"] = revisions.map(Value.bool)
        settings["key_field"] = keyField.map(Value.string)
        settings["block_records"] = blockRecords.map(Value.int)
        settings["seal_interval_ms"] = sealIntervalMs.map(Value.int)
        settings["compression"] = compression.map(Value.string)
        settings["flush_bytes"] = flushBytes.map(Value.int)
        settings["flush_interval_ms"] = flushIntervalMs.map(Value.int)
        settings["description"] = description.map(Value.string)
        settings["personal_keys"] = personalKeys.map(Value.bool)
        settings["ended_field"] = endedField.map(Value.string)
        settings["columns"] = columns.map(Value.string)
        settings["provable"] = provable.map(Value.bool)
        var arguments: Document = [
            "name": .string(name),
            "settings": .object(settings),
            "indexes": .array(indexes.map { .object($0.arguments) }),
            "if_not_exists": .bool(ifNotExists),
        ]
        arguments["schema"] = schema.map(Value.object)
        try await perform("create_collection", arguments)
        return collection(name)
    }

    /// Returns a handle on a collection without I/O. The first operation may throw `collection_not_found`.
    public func collection(_ name: String = "default") -> Collection {
        Collection(native: native, calls: calls, name: name)
    }

    /// Returns the collections whose names begin with `prefix`, sorted by name.
    public func collections(prefix: String = "") async throws -> [CollectionInfo] {
        let native = native
        return try await calls.away { try report(native.collections(prefix: prefix)) }
    }

    /// Drops a collection: hides it and releases its name. `purge` deletes its data immediately.
    @discardableResult
    public func dropCollection(
        _ name: String, purge: Bool = false, isolation: isolated (any Actor)? = #isolation
    ) async throws -> Tombstone {
        let place = calls.place(name, nil)
        defer { place.end() }
        try await place.reach()
        return try report(await perform("drop_collection", ["collection": .string(name), "purge": .bool(purge)]))
    }

    /// Erases the records of all collections that are about one person, and returns a report. The schemas of the
    /// collections mark the fields that identify a person with `"x-subject": true`. `reason` stays in the logs for
    /// ever, so it must not contain personal data. If the call is interrupted, repeat it with the same reason.
    /// The call also succeeds if nothing matches, so check `outcome`. `dryRun` only counts. The other arguments are
    /// those of `exportSubject`.
    public func eraseSubject(
        _ subject: String, reason: String, tenant: String? = nil, on: [String] = ["*"], allRevisions: Bool = false,
        dryRun: Bool = false, isolation: isolated (any Actor)? = #isolation
    ) async throws -> SubjectReport {
        let place = calls.place(nil, nil)
        defer { place.end() }
        try await place.reach()
        var arguments: Document = [
            "subject": .string(subject), "reason": .string(reason), "on": .array(on.map(Value.string)),
            "all_revisions": .bool(allRevisions), "dry_run": .bool(dryRun),
        ]
        arguments["tenant"] = tenant.map(Value.string)
        return try report(await perform("erase_subject", arguments))
    }

    /// Returns the records of all collections that are about one person. `tenant` and `on` limit the search to a
    /// tenant, and to collections or prefixes such as `shop.*`. `allRevisions` adds the revisions of the same keys that
    /// do not name the person. If the result has a cursor, repeat the call with it to get more records.
    public func exportSubject(
        _ subject: String, tenant: String? = nil, on: [String] = ["*"], allRevisions: Bool = false,
        cursor: String? = nil
    ) async throws -> SubjectExport {
        var arguments: Document = [
            "subject": .string(subject), "on": .array(on.map(Value.string)), "all_revisions": .bool(allRevisions),
        ]
        arguments["tenant"] = tenant.map(Value.string)
        arguments["cursor"] = cursor.map(Value.string)
        return try report(await perform("export_subject", arguments))
    }

    /// Runs `body` in a transaction and commits it. An error rolls the transaction back and is thrown, unless the
    /// transaction was aborted: by a conflict, a deadlock or a restart of the server. Then `body` runs again, whichever
    /// error it has thrown, except for a cancellation. This continues until `timeoutMs` has passed since the first
    /// attempt, and for at least six attempts.
    ///
    /// `body` must not have side effects outside the transaction. Use only the transaction inside it: writes through the
    /// database are rejected with `invalid_argument`, and so are other calls that would wait for the transaction's locks.
    /// `body` must not return an `AsyncSequence`, because it would be read after the commit.
    ///
    /// With `requestId`, the call is safe to repeat. If this name was committed, `body` does not run, and the call
    /// throws `duplicateKey` with the reason `already_committed` and the first `commit`. It throws the same if another caller
    /// commits it meanwhile. `request` is a document with the input of `body`. It binds the name: a call with this name and
    /// another request fails with the reason `request_id_reused`. It must not contain a `Set`, whose order changes.
    public func transaction<T: Sendable>(
        readOnly: Bool = false,
        timeoutMs: Int64 = 30_000,
        lockTimeoutMs: Int64 = 30_000,
        requestId: String? = nil,
        request: (any Encodable & Sendable)? = nil,
        _ body: @Sendable (Transaction) async throws -> T
    ) async throws -> T {
        let number = calls.begin()
        defer { calls.end(number) }
        var open = try await begin(
            readOnly: readOnly, timeoutMs: timeoutMs, lockTimeoutMs: lockTimeoutMs, requestId: requestId, request: request)
        while true {
            do {
                let value = try await Inside.function(of: open, body)
                if value is any AsyncSequence {
                    throw invalid(
                        "the function has returned a lazy sequence, which would be read after the commit; nothing was committed; "
                            + "read it inside the function, for example with for try await")
                }
                try await open.commit()
                return value
            } catch {
                await open.rollback()
                guard let next = try await open.nextAttempt(after: error) else { throw error }
                open = next
            }
        }
    }

    /// Begins a transaction. End it with `commit` or `rollback`. If `requestId` was committed, this call or the commit fails
    /// with the reason `already_committed`. See `transaction` for `request`.
    public func begin(
        readOnly: Bool = false, timeoutMs: Int64 = 30_000, lockTimeoutMs: Int64 = 30_000, requestId: String? = nil,
        request: (any Encodable & Sendable)? = nil
    ) async throws -> Transaction {
        let (native, name) = (native, try nameOf(requestId, request))
        return Transaction(
            try await calls.away {
                try native.begin(readOnly: readOnly, timeoutMs: timeoutMs, lockTimeoutMs: lockTimeoutMs, name: name)
            }, calls)
    }

    /// Runs a list of operations as one atomic transaction, with a single call. Each has `op` (`insert`, `put`, `update`
    /// or `get`), `collection`, `key`, `document` and `expect`. The result contains `transaction`, `timestamp` and
    /// `results`, in the same order. See `Collection.insert` for `requestId`.
    ///
    /// An `update` has `add` and `set` instead of `document`. Both are objects with a value for the path of each field. An amount
    /// in `add` is a number or a decimal text, and is added exactly.
    public func run(_ operations: [Document], timeoutMs: Int64 = 30_000, requestId: String? = nil) async throws -> Document {
        let (native, list) = (native, try Value.array(operations.map(Value.object)).json())
        return try await calls.waiting {
            try committing { try Value.document(native.run(operations: list, timeoutMs: timeoutMs, requestId: requestId)) }
        }
    }

    /// Returns changes of the collections whose names begin with `prefix`, up to now. They begin `after` the `cursor` of an
    /// item, or with the first record.
    public func changes(prefix: String = "", after: String? = nil) -> Records {
        let native = native
        return Records { try native.changes(prefix: prefix, cursor: after) }
    }

    /// Like `changes`, but without end: returns changes from now on, or `after` a cursor.
    public func watch(prefix: String = "", after: String? = "now") async throws -> Watch {
        let native = native
        return Watch(try await calls.away { try native.watch(prefix: prefix, cursor: after ?? "") })
    }

    /// Like `Collection.commits`, for all collections whose names begin with `prefix`.
    public func commits(
        prefix: String = "", after: String? = nil, filter: Document? = nil, live: Bool = false
    ) async throws -> Commits {
        let (native, text) = (native, try filter.map { try Value.object($0).json() })
        let feed = try await calls.away {
            try native.commits(name: prefix, isPrefix: true, after: after, matching: text, isLive: live)
        }
        return Commits(native: feed)
    }

    /// Re-hashes all data, or one `collection`, and compares it with the stored hashes and signatures. Writes
    /// nothing. `against` is an earlier checkpoint and `expect` an earlier receipt. After a cancellation, it stops at
    /// the next block.
    public func verify(
        collection: String? = nil,
        verifierKey: String? = nil,
        against: String? = nil,
        expect: Data? = nil,
        fromBlock: Int64? = nil
    ) async throws -> VerifyReport {
        let native = native
        return try await calls.stoppable { stop in
            try report(
                native.verify(
                    collection: collection, verifierKey: verifierKey, against: against, expect: expect,
                    fromBlock: fromBlock, stop: stop))
        }
    }

    /// Checks that the logs contain the checkpoints in a folder, a bucket or a web server. Without `verifierKey`, the
    /// keys stored in the database are trusted. `endpoint` is the URL of an S3-compatible service. If a checkpoint
    /// contradicts a log, it fails with `integrity_violation`. Both signed notes are then in a file whose path begins
    /// with `evidence`, by default `published` in the current folder. Packages for phones do not support it.
    public func verifyPublished(
        _ address: String,
        collection: String? = nil,
        verifierKey: String? = nil,
        endpoint: String? = nil,
        evidence: String? = nil
    ) async throws -> PublishedReport {
        let native = native
        return try await calls.away {
            try report(
                native.verifyPublished(
                    address: address, collection: collection, verifierKey: verifierKey, endpoint: endpoint,
                    evidence: evidence))
        }
    }

    /// Returns statistics, with the names used in all interfaces.
    public func stats() async throws -> Document {
        try Value.document(await perform("stats"))
    }

    /// Writes a backup to the folder `dir`, or adds new data to an existing one. The database remains usable. If
    /// `referred` in the report is not 0, a restore needs the archive. `onWarning` gets a warning then.
    @discardableResult
    public func backup(dir: String) async throws -> BackupReport {
        let native = native
        return try await calls.away { try report(native.backup(path: dir)) }
    }

    /// Takes the ownership of the archive, or finds its unused objects. After `takeOver`, other copies of this database
    /// cannot change its objects. With `folder` and `clean`, the objects in the folder of a copy that was given up
    /// count as unused. `clean` finds the unused objects and reads all others. With `confirm`, it deletes the
    /// unused ones. Read the notes of the report first. In a cluster, all nodes must run. Packages for phones reach an
    /// archive only through a server.
    @discardableResult
    public func archive(
        takeOver: Bool = false, folder: String? = nil, clean: Bool = false, confirm: Bool = false
    ) async throws -> ArchiveReport {
        var arguments: Document = ["take_over": .bool(takeOver), "clean": .bool(clean), "confirm": .bool(confirm)]
        arguments["folder"] = folder.map(Value.string)
        return try report(await perform("archive", arguments))
    }

    /// Returns whether the files are encrypted, and how many are not yet.
    public func encryption() async throws -> EncryptionStatus {
        try report(await perform("encryption"))
    }

    /// Returns the positions of all erased records, as a text for `restore`. It does not name any person.
    public func erasures() async throws -> String {
        try partOf(await perform("erasures"), "text")
    }

    /// Encrypts the files while the database is in use. New files are encrypted from now on. The others follow in the
    /// background, also after the next opening. The database must have been opened with a master key. A server uses its
    /// own.
    @discardableResult
    public func encrypt() async throws -> EncryptionStatus {
        try report(await perform("encrypt"))
    }

    /// Replaces the master key by the newest one in its file. First add the new key to the end of the file:
    /// `blockdb key master >> master.key`. The earlier one still opens earlier backups.
    @discardableResult
    public func rotateMasterKey() async throws -> EncryptionStatus {
        try report(await perform("rotate_master_key"))
    }

    /// Counts the records older than `retainMaxDays`, and dropped collections that are due. `confirm` states that the
    /// clock is right, and erases them now.
    @discardableResult
    public func expire(confirm: Bool = false) async throws -> ExpiryReport {
        try report(await perform("expire", ["confirm": .bool(confirm)]))
    }

    /// Returns the verifier keys for auditors, one per line.
    public func verifierKey() async throws -> String {
        try partOf(await perform("verifier_key"), "lines")
    }

    /// Returns the secret keys that sign the logs, for `restore`. No backup contains them. Protect the text like a master key.
    public func signingKeys() async throws -> String {
        let native = native
        return try await calls.away { try native.signingKeys() }
    }

    /// Waits for the calls that were started, makes all data durable and releases the lock. Calls that are stuck behind an
    /// open transaction fail after two seconds. Further calls have no effect.
    public func close() async throws {
        // A task of its own is not cancelled with the caller's.
        let closing = Task { [native, calls] in
            try await calls.awaitStarted()
            try await loose.away(.endings(calls.endings)) { try native.shut() }
        }
        try await closing.value
    }

    /// Checks a receipt offline, without a database or a network. `verifierKey` contains the trusted keys, as a line
    /// or a file. Throws `integrity_violation` if the receipt is invalid or does not meet a requirement: the log only
    /// grew since the checkpoint `since`, has the origin `origin`, the record has the `key`, and at least `witnesses`
    /// cosigned.
    public static func check(
        _ receipt: Data,
        verifierKey: String? = nil,
        since: String? = nil,
        origin: String? = nil,
        key: String? = nil,
        witnesses: Int64 = 0,
        collection: String? = nil
    ) throws -> Checked {
        let expected = ReceiptOptions(
            verifierKey: verifierKey, since: since, origin: origin, key: key, witnesses: witnesses, collection: collection)
        return try Checked(crossing { try checkReceipt(receipt: receipt, options: expected) })
    }

    /// Splits a receipt into files for third-party tools. Returns their contents by file name.
    public static func unpack(_ receipt: Data) throws -> [String: Data] {
        try crossing { try unpackReceipt(receipt: receipt) }
    }

    /// Creates a database in the folder `to` from a backup. `blocks` maps collections to the last block to restore. With
    /// `at`, the whole database is restored as it was at this time. `erasures` is a text that
    /// ``erasures()`` has returned: these records are erased again.
    ///
    /// If records in the backup are damaged, it creates the database with all that is intact. Then it fails with
    /// `corrupt`, and the error lists what is missing.
    ///
    /// `masterKey` is that of an encrypted backup. With `signingKeys`, a text that `signingKeys()` has returned, the new
    /// database can make proofs.
    @discardableResult
    public static func restore(
        from backup: String, to path: String, blocks: [String: Int64] = [:], at time: Timestamp? = nil,
        erasures: String? = nil, masterKey: String? = nil, signingKeys: String? = nil
    ) async throws -> RestoreReport {
        let word = time?.description
        return try await loose.whole {
            try report(
                restoreDatabase(
                    backup: backup, path: path, blocks: blocks, at: word, erasures: erasures, masterKey: masterKey,
                    signingKeys: signingKeys))
        }
    }

    /// Lists the states of `backup`, and checks its data. `masterKey` is that of an encrypted backup. Damage is returned
    /// in `faults`. It is also marked in the backup, so that the next backup repairs it.
    public static func verifyBackup(_ backup: String, masterKey: String? = nil) async throws -> VerifiedBackup {
        try await loose.whole { try report(verifyDatabaseBackup(backup: backup, masterKey: masterKey)) }
    }

    /// Rebuilds tables, indexes and tiles from the ledgers. The database in `path` must be closed.
    @discardableResult
    public static func repair(
        _ path: String, collection: String? = nil, masterKey: String? = nil
    ) async throws -> RepairReport {
        try await loose.whole { try report(repairDatabase(path: path, collection: collection, masterKey: masterKey)) }
    }
}
