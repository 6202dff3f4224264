import BlockDBNative

/// The difference of one key. Position, time, actor and transaction are those of its last revision, or of the erasure.
public struct KeyChange: Decodable, Hashable, Sendable {
    public let collection: String
    /// Nil for erased records with personal keys.
    public let key: String?
    /// `added`, `changed`, `ended` or `erased`.
    public let change: String
    /// The earlier revision; nil for a new key and for an erasure.
    public let fromRevision: Int64?
    /// The later revision; nil for an erasure.
    public let revision: Int64?
    public let seq: Int64
    public let timestamp: Timestamp
    public let actor: String?
    public let transaction: String?
    /// The fields that differ, sorted by name.
    public let fields: [FieldChange]
    /// The revisions that the erasure names, or that are missing in the comparison.
    public let erasedRevisions: [Int64]?
    /// The columns of a followed table that cannot be compared, because a revision lacks the value.
    public let unknownFields: [String]?
}

/// A field with two different values. Objects are compared field by field, and arrays as a whole.
public struct FieldChange: Decodable, Hashable, Sendable {
    /// The path, as a filter takes it.
    public let field: String
    /// The earlier value; nil if the field was missing or null.
    public let before: Value?
    /// The later value; nil if the field is missing or null.
    public let after: Value?
    /// The last revision that changed this field. `timestamp` and `actor` belong to it.
    public let revision: Int64
    public let timestamp: Timestamp
    public let actor: String?
    /// True if a migration of a followed table has changed it, and otherwise nil. It then has no actor.
    public let migrated: Bool?
}

extension Collection {
    /// Returns the keys that differ between two moments, in key order, and then erasures. By default the moments are the
    /// beginning and the present. The whole result is in memory, so give `key` or `limit` for a large collection.
    public func diff(
        after: LogPlace? = nil, until: LogPlace? = nil, key: String? = nil, limit: Int64? = nil
    ) async throws -> [KeyChange] {
        let changes = try await calls.away {
            try native.diff(collection: name, after: after?.word, until: until?.word, key: key, limit: limit)
        }
        return try changes.map { try report($0, as: KeyChange.self) }
    }

    /// Compares two revisions of `key`: by default the newest one and the one before it. 0 is the state before the first.
    public func diffRevisions(_ key: String, from: Int64? = nil, to: Int64? = nil) async throws -> KeyChange {
        try await calls.away { try report(native.diffRevisions(collection: name, key: key, earlier: from, later: to)) }
    }
}
