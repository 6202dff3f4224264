// Reports about a database. Times are RFC 3339 strings and hashes are hexadecimal, as in all other interfaces.
// `Generated.swift` has the reports that the OpenAPI document describes. This file has their members and the other reports.

/// Parses a report. Field names are the same in all interfaces, in the notation of each language.
func report<T: Decodable>(_ json: String, as type: T.Type = T.self) throws -> T {
    try Value.parsed(json).decode(type, spelling: snakeCase)
}

/// Converts a name to the engine's notation, for example `sealIntervalMs` to `seal_interval_ms`.
func snakeCase(_ name: String) -> String {
    name.reduce(into: "") { $0 += $1.isUppercase ? "_" + $1.lowercased() : String($1) }
}

extension SubjectReport {
    /// Number of erased records in all collections.
    public var records: Int64 { collections.flatMap(\.erasures).reduce(0) { $0 + $1.records } }
}

extension VerifyReport {
    /// Whether no fault was found, and everything that the caller has asked for is proven.
    public var isClean: Bool { assessment?.standing == "proven" || assessment?.standing == "claimed" }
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

/// The result of a restore.
public struct RestoreReport: Codable, Hashable, Sendable {
    public let collections: [RestoredCollection]
    /// Sentences about what is left out, and what was erased, purged or revoked since.
    public let since: [String]
}

/// A restored collection.
public struct RestoredCollection: Codable, Hashable, Sendable {
    public let name: String
    public let records: Int64
    public let blocks: Int64
    public let leaves: Int64
    public let root: String
}

/// The result of the verification of a backup.
public struct VerifiedBackup: Codable, Hashable, Sendable {
    /// The backup that was read: the given one, or its successor after `restore --replace`.
    public let place: String
    /// Its states, oldest first.
    public let states: [BackupState]
    /// The id of the master key that it needs, if it is encrypted.
    public let masterKey: String?
    /// The first fault of each damaged file or object. Empty if the backup is intact.
    public let faults: [Fault]
    /// Why the damage could not be marked. The next backup repairs only marked damage.
    public let notMarked: String?
}

/// One state of the database in a backup.
public struct BackupState: Codable, Hashable, Sendable {
    public let time: String
    /// Whether it lacks the collections of some groups.
    public let isPartial: Bool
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
    /// The number of wrong bytes in the ledger that were corrected.
    public let corrected: Int64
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
