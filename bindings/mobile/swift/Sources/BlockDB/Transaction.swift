import BlockDBNative

/// A second name of `Transaction`, for files that also import SwiftUI or StoreKit.
public typealias DatabaseTransaction = Transaction

/// An open transaction. Its writes are not visible outside before the commit. When it is released without a commit,
/// it is rolled back.
public struct Transaction: Sendable {
    let native: NativeTransaction
    let calls: Calls

    init(_ native: NativeTransaction, _ calls: Calls) { (self.native, self.calls) = (native, calls) }

    /// Returns a collection within the transaction.
    public func collection(_ name: String = "default") -> TransactionCollection {
        TransactionCollection(native: native, calls: calls, name: name)
    }

    /// Commits all writes atomically. After `conflict`, `deadlock`, `lock_timeout` or `transaction_expired`, run the
    /// whole transaction again. If the error has `outcomeUnknown`, the writes may be stored.
    @discardableResult
    public func commit() async throws -> CommitInfo {
        try await calls.waiting(.endings(calls.endings)) { try committing { try report(native.commit()) } }
    }

    /// Rolls the transaction back. Further calls have no effect.
    public func rollback() async {
        // Wait for the rollback even in a cancelled task, so that the locks are released before the task continues.
        await withCheckedContinuation { continuation in
            calls.endings.async {
                native.rollback()
                continuation.resume()
            }
        }
    }

    /// Commits all writes. Returns the record that the transaction has written last under `key`.
    func commitRecord(_ collection: String, _ key: String) async throws -> Record {
        let written = try await calls.waiting(.endings(calls.endings)) {
            try committing { try native.commitRecord(collection: collection, key: key) }
        }
        return Record(written)
    }

    /// Returns the transaction for the next attempt after `error`; nil if the error is final.
    func nextAttempt(after error: any Error) async throws -> Transaction? {
        // A cancelled task ends with the function's own error, or else with the cancellation.
        let code = (error as? BlockDBError)?.code
        if code != nil { try Task.checkCancellation() }
        if error is CancellationError || Task.isCancelled { return nil }
        return try await calls.away { try native.nextAttempt(code: code) }.map { Transaction($0, calls) }
    }
}

/// Converts the name of a transaction or an update.
func nameOf(_ requestId: String?, _ request: (any Encodable & Sendable)?) throws -> NativeName {
    NativeName(requestId: requestId, request: try request.map { try Value.documentJSON($0) })
}

/// A collection within a transaction, including its uncommitted writes. These have no `seq` and no timestamp yet.
public struct TransactionCollection: Sendable {
    let native: NativeTransaction
    let calls: Calls
    /// Name of the collection.
    public let name: String

    /// See `Collection.insert`. Returns the key.
    @discardableResult
    public func insert(_ document: some Encodable, key: String? = nil) async throws -> String {
        let item = NativeItem(key: key, document: try Value.documentJSON(document))
        return try await calls.waiting { try native.insert(collection: name, item: item) }
    }

    /// See `Collection.put`. Returns the key. `expect` also counts uncommitted writes of the transaction.
    @discardableResult
    public func put(_ key: String, _ document: some Encodable, expect: Int64? = nil) async throws -> String {
        let text = try Value.documentJSON(document)
        return try await calls.waiting { try native.put(collection: name, key: key, document: text, expect: expect) }
    }

    /// See `Collection.get`.
    ///
    /// Use `forUpdate` if the transaction will change the record. It locks the key for writing, so that concurrent
    /// transactions take turns. Otherwise most of them run again.
    public func get(_ key: String, forUpdate: Bool = false) async throws -> Record? {
        try await calls.waiting { try native.get(collection: name, key: key, forUpdate: forUpdate) }.map(Record.init)
    }

    /// See `Collection.scan`.
    public func scan(
        prefix: String? = nil, start: String? = nil, end: String? = nil, limit: Int64? = nil, reverse: Bool = false
    ) -> Records {
        let range = NativeRange(
            prefix: prefix, start: start, end: end, limit: limit, reverse: reverse, asOf: nil)
        return Records { try native.scan(collection: name, range: range) }
    }

    /// See `Collection.find`.
    public func find(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], limit: Int64? = nil
    ) -> Records {
        Records { try native.find(collection: name, query: query(filter, sort, fields, limit)) }
    }

    /// See `Collection.findOne`.
    public func findOne(_ filter: Document, sort: [String] = []) async throws -> Record? {
        try await find(filter, sort: sort, limit: 1).first()
    }

    /// See `Collection.count`.
    public func count(_ filter: Document? = nil) async throws -> Int64 {
        let text = try filter.map { try Value.object($0).json() }
        return try await calls.waiting { try native.count(collection: name, matching: text) }
    }

    /// See `Collection.aggregate`.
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
        limit: Int64? = nil
    ) async throws -> [Document] {
        let query = try groups(filter, by, (per, time, timeZone), (sum, min, max, avg, distinct), sort, limit)
        return try await calls.waiting { try native.aggregate(collection: name, query: query) }.map { try Value.document($0) }
    }
}
