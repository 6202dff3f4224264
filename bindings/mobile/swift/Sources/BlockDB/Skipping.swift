import BlockDBNative

/// Queries that omit the first `skip` records of their result, as for numbered pages.
extension Collection {
    /// `find` without the first `skip` records. `limit` counts the records after them.
    public func find(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], skip: Int64, limit: Int64? = nil,
        asOf: LogPlace? = nil, allRevisions: Bool = false
    ) -> Records {
        Records {
            try native.find(collection: name, query: query(filter, sort, fields, limit, asOf, allRevisions, skip: skip))
        }
    }

    /// `page`, where the first page begins after `skip` records.
    public func page(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], skip: Int64, limit: Int64 = 100,
        cursor: String? = nil, asOf: LogPlace? = nil, allRevisions: Bool = false
    ) async throws -> Page {
        try await page(of: query(filter, sort, fields, nil, asOf, allRevisions, skip: skip), limit, cursor)
    }
}

extension TransactionCollection {
    /// `find` without the first `skip` records.
    public func find(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], skip: Int64, limit: Int64? = nil
    ) -> Records {
        Records { try native.find(collection: name, query: query(filter, sort, fields, limit, skip: skip)) }
    }
}
