import BlockDBNative

/// Queries on the state of an earlier moment: a time, or the sequence number of a record. The state includes everything
/// committed until then, except for documents that were erased since.
extension Collection {
    /// Returns the revision of `key` that was the newest one at this moment; nil if the key did not exist.
    public func get(_ key: String, asOf: LogPlace) async throws -> Record? {
        try await calls.away { try native.get(collection: name, key: key, revision: nil, asOf: asOf.word) }.map(Record.init)
    }

    /// `scan` of the state at this moment.
    public func scan(
        prefix: String? = nil, start: String? = nil, end: String? = nil, limit: Int64? = nil, reverse: Bool = false,
        asOf: LogPlace
    ) -> Records {
        let range = NativeRange(
            prefix: prefix, start: start, end: end, limit: limit, reverse: reverse, asOf: asOf.word)
        return Records { try native.scan(collection: name, range: range) }
    }

    /// `find` in the state at this moment.
    public func find(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], limit: Int64? = nil, asOf: LogPlace
    ) -> Records {
        Records { try native.find(collection: name, query: query(filter, sort, fields, limit, asOf)) }
    }

    /// `page` of the state at this moment.
    public func page(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], limit: Int64 = 100, cursor: String? = nil,
        asOf: LogPlace
    ) async throws -> Page {
        try await page(of: query(filter, sort, fields, nil, asOf), limit, cursor)
    }

    /// `count` in the state at this moment.
    public func count(_ filter: Document? = nil, asOf: LogPlace) async throws -> Int64 {
        let text = try filter.map { try Value.object($0).json() }
        return try await calls.away {
            try native.count(collection: name, matching: text, asOf: asOf.word, allRevisions: false)
        }
    }

    /// `aggregate` of the state at this moment.
    public func aggregate(
        _ filter: Document = [:],
        by: [String] = [],
        per: String? = nil,
        time: String? = nil,
        timeZone: String? = nil,
        sum: [String] = [],
        min: [String] = [],
        max: [String] = [],
        avg: [String] = [],
        distinct: [String] = [],
        sort: [String] = [],
        limit: Int64? = nil,
        asOf: LogPlace
    ) async throws -> [Document] {
        let query = try groups(filter, by, (per, time, timeZone), (sum, min, max, avg, distinct), sort, limit, asOf)
        return try await calls.away { try native.aggregate(collection: name, query: query) }.map { try Value.document($0) }
    }
}
