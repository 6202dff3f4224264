import BlockDBNative

// `update`: a transaction that reads one record, calls a function, and appends the result.

/// The result of the function of an update, as JSON.
private enum Updated: Sendable {
    case document(String)
    /// A stored document, and what its type writes for it before and after the function. The engine merges them.
    case model(stored: String, before: String, after: String)
}

extension Collection {
    /// Changes a record: calls `change` with it (nil if `key` does not exist), and appends the document that it returns.
    /// Concurrent updates of a key take turns, so none is lost. After an abort, `change` runs again, as in
    /// `Database.transaction`. If `requestId` was committed, `change` does not run, and the first result is returned.
    /// See `Database.transaction` for `request`.
    @discardableResult
    public func update<D: Encodable & Sendable>(
        _ key: String, requestId: String? = nil, request: (any Encodable & Sendable)? = nil,
        isolation: isolated (any Actor)? = #isolation, _ change: @Sendable (Record?) async throws -> D
    ) async throws -> Record {
        try await runUpdate(key, nameOf(requestId, request), isolation) { found in
            .document(try Value.documentJSON(await change(found)))
        }
    }

    /// `update` for documents of a `Codable` type. If `key` does not exist, `change` gets `default`. It also gives
    /// the values of properties that an older record lacks. Stored fields that the type lacks are kept. If an array has such
    /// fields, its items can be added, removed and reordered, but a changed item is refused with `invalid_argument`.
    @discardableResult
    public func update<D: Codable & Sendable>(
        _ key: String, default missing: D, requestId: String? = nil, request: (any Encodable & Sendable)? = nil,
        isolation: isolated (any Actor)? = #isolation, _ change: @Sendable (D) async throws -> D
    ) async throws -> Record {
        try await runUpdate(key, nameOf(requestId, request), isolation) { found in
            guard let found else { return .document(try Value.documentJSON(await change(missing))) }
            let model = try found.decode(default: missing)
            let before = try Value.documentJSON(model)
            let after = try Value.documentJSON(await change(model))
            // A type can convert an unchanged stored field by a changed one.
            let merged = try crossing { try mergeChange(stored: found.documentJSON, before: before, after: after) }
            let defaults = try Value(missing)
            let readBack = try [merged, after].map { try Value(Value.parsed($0).decode(D.self, defaults: defaults)).unordered }
            guard readBack[0] == readBack[1] else {
                throw invalid(
                    "the type converts the document of key \"\(key)\", and would not read the change back; "
                        + "store the converted document with put, or update without a type")
            }
            return .model(stored: found.documentJSON, before: before, after: after)
        }
    }

    /// Runs an update after the earlier writes of its key. A repeat returns the first result.
    private func runUpdate(
        _ key: String, _ id: NativeName, _ isolation: isolated (any Actor)?, _ change: @Sendable (Record?) async throws -> Updated
    ) async throws -> Record {
        let (number, place) = (calls.begin(), calls.place(name, [key]))
        defer {
            place.end()
            calls.end(number)
        }
        try await place.reach()
        do {
            return try await commitUpdate(key, id, place, change)
        } catch let error as BlockDBError where error.reason == "already_committed" && id.requestId != nil {
            return Record(try await calls.away { try committing { try native.recordOfUpdate(collection: name, key: key, name: id) } })
        }
    }

    /// Runs the transaction of an update, and runs it again after an abort.
    private func commitUpdate(
        _ key: String, _ id: NativeName, _ place: Calls.Place, _ change: @Sendable (Record?) async throws -> Updated
    ) async throws -> Record {
        var open = Transaction(try await calls.away { try native.beginUpdate(name: id) }, calls)
        while true {
            do {
                let own = open.collection(name)
                let found = try await own.get(key, forUpdate: true)
                // Later writes now wait for the lock.
                place.pass()
                try await own.putUpdated(key, Inside.function(of: open) { _ in try await change(found) })
                return try await open.commitRecord(name, key)
            } catch {
                await open.rollback()
                guard let next = try await open.nextAttempt(after: error) else { throw error }
                open = next
            }
        }
    }
}

extension Value {
    /// The value with its arrays in a fixed order, because equal sets are encoded in different orders.
    fileprivate var unordered: Value {
        switch self {
        case .array(let items): .array(items.map(\.unordered).sorted { $0.hashValue < $1.hashValue })
        case .object(let fields): .object(fields.mapValues(\.unordered))
        default: self
        }
    }
}

extension TransactionCollection {
    /// Appends what the function of an update has returned.
    fileprivate func putUpdated(_ key: String, _ updated: Updated) async throws {
        _ = try await calls.waiting { () throws -> String in
            switch updated {
            case .document(let text): try native.put(collection: name, key: key, document: text, expect: nil)
            case .model(let stored, let before, let after):
                try native.putChange(collection: name, key: key, stored: stored, before: before, after: after)
            }
        }
    }
}
