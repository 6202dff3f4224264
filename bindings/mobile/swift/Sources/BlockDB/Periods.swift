import BlockDBNative
import Foundation

// Period files: every revision and erasure of a period, with the proof that none is missing.

extension Collection {
    /// Writes the period file for `Database.checkPeriod`. `since` and `until` are days such as `2026-03-01`, or times in
    /// RFC 3339, and both are included. With the reader's file as `verifierKey`, the proof satisfies it.
    public func provePeriod(
        _ path: String,
        since: String? = nil,
        until: String? = nil,
        timeZone: String? = nil,
        verifierKey: String? = nil
    ) async throws -> PeriodReport {
        let period = NativePeriod(since: since, until: until, timeZone: timeZone, verifierKey: verifierKey)
        return try await calls.away { try report(native.provePeriod(collection: name, path: path, period: period)) }
    }
}

extension Database {
    /// Checks a period file offline, and blocks until its end. A file of another period or `collection`, or one that ends
    /// too early, throws `unverified`. The file `export` gets the proven records: JSON lines, or CSV by its name.
    public static func checkPeriod(
        _ path: String,
        since: String? = nil,
        until: String? = nil,
        timeZone: String? = nil,
        verifierKey: String? = nil,
        collection: String? = nil,
        export: String? = nil
    ) throws -> PeriodReport {
        let period = NativePeriod(since: since, until: until, timeZone: timeZone, verifierKey: verifierKey)
        let checked = try crossing {
            try checkPeriodOffline(path: path, period: period, collection: collection, exportPath: export)
        }
        return try report(checked)
    }
}

/// What a period file contains.
public struct PeriodReport: Codable, Hashable, Sendable {
    /// The collection.
    public let collection: String
    /// The number of revisions with a document.
    public let records: Int64
    /// The number of erased ones.
    public let erased: Int64
    /// The file is complete up to this time.
    public let time: String
    /// What limits the file, such as an erasure or an early end.
    public let warnings: [String]
    /// The verdict of a check. A file that was only made has none.
    public let assessment: Assessment?
}
