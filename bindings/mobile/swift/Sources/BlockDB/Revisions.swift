import BlockDBNative

/// Queries that search all revisions of each key, not only the newest one. With `asOf`, they search those that were
/// committed up to this moment. Erased documents are missing.
extension Collection {
    /// `find` in all revisions.
    public func find(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], limit: Int64? = nil,
        asOf: LogPlace? = nil, allRevisions: Bool
    ) -> Records {
        Records { try native.find(collection: name, query: query(filter, sort, fields, limit, asOf, allRevisions)) }
    }

    /// `page` of all revisions.
    public func page(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], limit: Int64 = 100, cursor: String? = nil,
        asOf: LogPlace? = nil, allRevisions: Bool
    ) async throws -> Page {
        try await page(of: query(filter, sort, fields, nil, asOf, allRevisions), limit, cursor)
    }

    /// `explain` for a query in all revisions.
    public func explain(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], limit: Int64? = nil,
        asOf: LogPlace? = nil, allRevisions: Bool
    ) async throws -> Explain {
        let asked = try query(filter, sort, fields, limit, asOf, allRevisions)
        return try await calls.away { try report(native.explain(collection: name, query: asked)) }
    }

    /// `count` in all revisions.
    public func count(_ filter: Document? = nil, asOf: LogPlace? = nil, allRevisions: Bool) async throws -> Int64 {
        let text = try filter.map { try Value.object($0).json() }
        return try await calls.away {
            try native.count(collection: name, matching: text, asOf: asOf?.word, allRevisions: allRevisions)
        }
    }

    /// `aggregate` of all revisions.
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
        asOf: LogPlace? = nil,
        allRevisions: Bool
    ) async throws -> [Document] {
        let query = try groups(
            filter, by, (per, time, timeZone), (sum, min, max, avg, distinct), sort, limit, asOf, allRevisions)
        return try await calls.away { try native.aggregate(collection: name, query: query) }.map { try Value.document($0) }
    }
}
