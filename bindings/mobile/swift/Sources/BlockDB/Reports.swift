// Reports about a database. Times are RFC 3339 strings and hashes are hexadecimal, as in all other interfaces.

/// Parses a report. Field names are the same in all interfaces, in the notation of each language.
func report<T: Decodable>(_ json: String, as type: T.Type = T.self) throws -> T {
    try Value.parsed(json).decode(type, spelling: snakeCase)
}

/// Converts a name to the engine's notation, for example `sealIntervalMs` to `seal_interval_ms`.
func snakeCase(_ name: String) -> String {
    name.reduce(into: "") { $0 += $1.isUppercase ? "_" + $1.lowercased() : String($1) }
}

/// A collection. `size` is the number of leaves of its Merkle log, `head` the hash of the newest block. `lastChangedAt` is
/// the time of the newest record or change of settings, and nil if nothing was written yet. `holds` is the number of legal
/// holds.
public struct CollectionInfo: Codable, Hashable, Sendable {
    public let name: String
    public let id: String
    public let description: String?
    public let createdAt: String
    public let keys: Int64
    public let records: Int64
    public let size: Int64
    public let blocks: Int64
    public let head: String?
    public let holds: Int64
    public let settings: SettingsInfo
    public let schema: SchemaInfo?
    public let indexes: [IndexInfo]
    public let lastChangedAt: String?
}

/// The settings of a collection. Nobody can erase a record for `retainMinDays`. After `retainMaxDays`, records are erased
/// by themselves; 0 means never. `endedField` marks ended records, which `scan`, `find` and `count` leave out.
public struct SettingsInfo: Codable, Hashable, Sendable {
    public let blockRecords: Int64
    public let sealIntervalMs: Int64
    public let revisions: Bool
    public let keyField: String?
    public let compression: String
    public let flushBytes: Int64
    public let flushIntervalMs: Int64
    public let retainMinDays: Int64
    public let retainMaxDays: Int64
    public let endedField: String?
}

/// A version of a collection's schema, with the source as it was set.
public struct SchemaInfo: Codable, Hashable, Sendable {
    public let version: Int64
    public let setAt: String
    public let source: Value
}

/// An index. `state` is `building`, `ready` or `failed`. `built` is the share of existing records that are indexed,
/// from 0 to 1.
public struct IndexInfo: Codable, Hashable, Sendable {
    public let name: String
    public let fields: [String]
    public let unique: Bool
    public let sparse: Bool
    public let state: String
    public let built: Double
    public let entries: Int64
    public let bytes: Int64
    public let uses: Int64
    public let createdAt: String
    public let errors: [Violation]?
}

/// A sealed block. It contains `count` leaves, starting with `firstSeq`.
public struct BlockInfo: Codable, Hashable, Sendable {
    public let id: Int64
    public let previousHash: String
    public let firstSeq: Int64
    public let count: Int64
    public let merkleRoot: String
    public let timestamp: String
    public let hash: String
}

/// The final state of a dropped collection: size and root hash of its log.
public struct Tombstone: Codable, Hashable, Sendable {
    public let droppedAt: String
    public let size: Int64
    public let root: String
    /// Whether no file of the database contains the documents any more. In a cluster, the nodes remove them from their
    /// logs in the background.
    public let erased: Bool
}

/// A checkpoint as a C2SP signed note, the names of the witnesses that have signed it, and the others with their reasons.
public struct Cosigned: Codable, Hashable, Sendable {
    public let note: String
    public let witnesses: [String]
    public let failures: [WitnessFailure]
}

/// The log `origin` has `logSize` signed leaves. It contains the `size` leaves of a checkpoint from another place.
public struct AgainstReport: Codable, Hashable, Sendable {
    public let origin: String
    public let size: Int64
    public let logSize: Int64
}

/// `logs` logs contain `checkpoints` published checkpoints. `notChecked` describes what was not compared.
public struct PublishedReport: Codable, Hashable, Sendable {
    public let checkpoints: Int64
    public let logs: Int64
    public let notChecked: [String]
}

/// Why a witness has not signed a checkpoint.
public struct WitnessFailure: Codable, Hashable, Sendable {
    public let witness: String
    public let code: String
    public let detail: String
}

/// The result of an erasure. `seq` is the position of the leaf that names the records, and nil if there was nothing to
/// erase.
public struct EraseResult: Codable, Hashable, Sendable {
    /// Number of records that the call has erased. Those that were erased before are not counted.
    public let records: Int64
    public let seq: Int64?
    /// Whether no file of this node contains the documents any more. Otherwise they are removed in the background.
    public let isRemoved: Bool
}

/// The report of erasing all records about a person. It does not name the person. `notSearched` lists the collections
/// whose schema marks no field with `x-subject`, and dropped ones that still have their documents.
public struct SubjectReport: Codable, Hashable, Sendable {
    public let reason: String
    public let madeAt: String
    public let collections: [ErasedFrom]
    public let notSearched: [String]

    /// Number of erased records in all collections.
    public var records: Int64 { collections.flatMap(\.erasures).reduce(0) { $0 + $1.records } }
}

/// The erasures in one collection. `retained` is the number of records that a retention rule or a legal hold still
/// protects. `isRemoved` is that of `EraseResult`.
public struct ErasedFrom: Codable, Hashable, Sendable {
    public let collection: String
    public let erasures: [ErasureEntry]
    public let retained: Int64
    public let isRemoved: Bool
}

/// An erasure in the log of a collection. `seq` is the position of its leaf, which can be proved.
public struct ErasureEntry: Codable, Hashable, Sendable {
    public let seq: Int64
    public let time: String
    public let records: Int64
}

/// A legal hold. It protects the records with these `keys`, and those that match the `filter`. Both are left out if the
/// caller may not read the records, and `isHidden` is true then.
public struct HoldInfo: Codable, Hashable, Sendable {
    public let name: String
    public let setAt: String
    public let keys: [String]
    public let filter: Value?
    public let isHidden: Bool
}

/// Number of records that expire soon. A legal hold protects `held` others of the same age. `firstAt` is the time at
/// which the first of them expires or has expired.
public struct DueRecords: Codable, Hashable, Sendable {
    public let records: Int64
    public let held: Int64
    public let firstAt: String?
}

/// The result of a bulk insert. `errors` contains the first 100 rejected items.
public struct BulkResult: Codable, Hashable, Sendable {
    public let inserted: Int64
    public let rejected: Int64
    public let errors: [BulkError]
    public let firstSeq: Int64?
    public let lastSeq: Int64?
}

/// A rejected item. `index` is its position among the items.
public struct BulkError: Codable, Hashable, Sendable {
    public let index: Int64
    public let code: String
    public let detail: String
}

/// The result of a commit. `timestamp` is nil if nothing was written. `records` has the order of the writes.
public struct CommitInfo: Codable, Hashable, Sendable {
    public let transaction: String
    public let timestamp: String?
    public let records: [WrittenInfo]
}

/// The position of a record written by a transaction.
public struct WrittenInfo: Codable, Hashable, Sendable {
    public let collection: String
    public let key: String
    public let seq: Int64
    public let revision: Int64
}

/// The plan of a query, and the amount of data it read.
public struct Explain: Codable, Hashable, Sendable {
    public let access: String
    public let index: String?
    public let entriesRead: Int64
    public let recordsRead: Int64
    public let recordsFound: Int64
    public let plan: Value
}

/// The result of a verification: the `faults` with their locations, and the parts in `notChecked`. `erasedBy` is the erasure
/// of the record in the given receipt, and nil if the record was not erased.
public struct VerifyReport: Codable, Hashable, Sendable {
    public let collections: [VerifiedCollection]
    public let faults: [Fault]
    public let notChecked: [String]
    public let interrupted: Interrupted?
    public let erasedBy: ErasedBy?
    public let seconds: Double
    public let recordsPerSecond: Double

    /// Whether no fault was found.
    public var isClean: Bool { faults.isEmpty }
}

/// The erasure of a record. `seq` is the position of the leaf that orders it.
public struct ErasedBy: Codable, Hashable, Sendable {
    public let seq: Int64
    public let time: String
    public let reason: String
}

/// The data found in one collection. A valid signature covers `signedSize` leaves.
public struct VerifiedCollection: Codable, Hashable, Sendable {
    public let name: String
    public let status: String
    public let blocks: Int64
    public let leaves: Int64
    public let signedSize: Int64?
    public let records: Int64
    public let bytes: Int64
    public let tableEntries: Int64
    public let indexEntries: Int64
    public let root: String
    public let head: String?
}

/// A fault found by a verification, and its location.
public struct Fault: Codable, Hashable, Sendable {
    public let file: String
    public let offset: Int64?
    public let collection: String?
    public let block: Int64?
    public let seq: Int64?
    public let what: String
}

/// The position at which a verification was interrupted.
public struct Interrupted: Codable, Hashable, Sendable {
    public let collection: String
    public let fromBlock: Int64
}

/// The recovery report of opening a database. `recordsReplayed` is the number of records restored from the log
/// because they were not in a block yet. `logBytesCut` is the length of an unfinished write that was removed from
/// `logFile` at `logOffset`. With `damagedWrite`, this write had its full length but a wrong checksum. `clockAheadMs`
/// is the system clock minus the last commit time. `warnings` describe problems that need attention.
public struct Recovery: Codable, Hashable, Sendable {
    public let created: Bool
    public let clean: Bool
    public let entriesReplayed: Int64
    public let recordsReplayed: Int64
    public let logBytesCut: Int64
    public let logFile: String?
    public let logOffset: Int64?
    public let damagedWrite: Bool
    public let clockAheadMs: Int64
    public let warnings: [String]
}

/// The content of a backup, and how many `blocks` and `bytes` were copied.
public struct BackupReport: Codable, Hashable, Sendable {
    public let collections: Int64
    public let records: Int64
    public let blocks: Int64
    public let bytes: Int64
}

/// Whether the files of a database are encrypted. `masterKey` is the id of the master key. `filesLeft` files with `bytesLeft`
/// bytes are not encrypted yet. Each node of a cluster has its own files.
public struct EncryptionStatus: Codable, Hashable, Sendable {
    public let isEncrypted: Bool
    public let masterKey: String?
    public let filesLeft: Int64
    public let bytesLeft: Int64
}

/// The result of a restore.
public struct RestoreReport: Codable, Hashable, Sendable {
    public let collections: [RestoredCollection]
}

/// A restored collection.
public struct RestoredCollection: Codable, Hashable, Sendable {
    public let name: String
    public let records: Int64
    public let blocks: Int64
    public let leaves: Int64
    public let root: String
}

/// The result of a repair.
public struct RepairReport: Codable, Hashable, Sendable {
    public let collections: [RepairedCollection]
}

/// A repaired collection.
public struct RepairedCollection: Codable, Hashable, Sendable {
    public let name: String
    public let records: Int64
    public let indexes: Int64
    public let lost: [Lost]
}

/// Damaged leaves that a repair could not recover. `keys` lists their records, as far as they are known.
public struct Lost: Codable, Hashable, Sendable {
    public let firstSeq: Int64
    public let leaves: Int64
    public let keys: [String]
    public let file: String
    public let offset: Int64?
    public let what: String
}

/// The result of exporting a log.
public struct TlogExport: Codable, Hashable, Sendable {
    public let size: Int64
    public let tiles: Int64
    public let bundles: Int64
    public let filesKept: Int64
    public let bytes: Int64
}
