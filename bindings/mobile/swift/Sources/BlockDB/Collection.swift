import BlockDBNative
import Foundation

/// A second name of `Collection`, for files that also use the protocol of Swift.
public typealias DocumentCollection = Collection

/// A handle on a collection. Creating it needs no I/O, and any task can use it.
///
/// Documents are `Document` values or any `Codable` type. Filters have the syntax of common document databases:
/// `["size": ["$gte": 1000], "tags": "steel"]`.
public struct Collection: Sendable {
    let native: NativeDatabase
    let calls: Calls
    /// Name of the collection.
    public let name: String

    /// Executes an operation of the engine on this collection. Returns the answer as JSON.
    @discardableResult
    private func perform(_ operation: String, _ arguments: Document = [:]) async throws -> String {
        var all = arguments
        all["collection"] = Value.string(name)
        return try await answerOf(native, calls, "collection.\(operation)", all)
    }

    /// Inserts a document under a new key. Without `key`, the key is taken from the collection's `keyField`, or
    /// generated. Fails with `duplicate_key` if it exists: records are never overwritten.
    ///
    /// `requestId` names this write, so that it is safe to repeat. A repeat stores nothing, and returns the
    /// first result. Another write with this name fails with the reason `request_id_reused`.
    @discardableResult
    public func insert(
        _ document: some Encodable, key: String? = nil, requestId: String? = nil,
        isolation: isolated (any Actor)? = #isolation
    ) async throws -> Record {
        let item = NativeItem(key: key, document: try Value.documentJSON(document))
        let place = calls.place(name, key.map { [$0] } ?? [])
        defer { place.end() }
        try await place.reach()
        let written = try await calls.waiting {
            try committing { try native.insert(collection: name, item: item, requestId: requestId) }
        }
        return Record(written)
    }

    /// Appends the next revision of `key`, or the first revision of a new key. The collection needs the setting
    /// `revisions`. If `expect` is given, it must be the number of the newest revision (0: the key must not exist);
    /// otherwise the call fails with `precondition_failed`. Calls of `insert`, `put`, `update` and `erase` that name
    /// the same key take effect in the order in which an actor began them. See `insert` for `requestId`.
    @discardableResult
    public func put(
        _ key: String, _ document: some Encodable, expect: Int64? = nil, requestId: String? = nil,
        isolation: isolated (any Actor)? = #isolation
    ) async throws -> Record {
        let (text, place) = (try Value.documentJSON(document), calls.place(name, [key]))
        defer { place.end() }
        try await place.reach()
        let written = try await calls.waiting {
            try committing { try native.put(collection: name, key: key, document: text, expect: expect, requestId: requestId) }
        }
        return Record(written)
    }

    /// Returns the newest revision of `key`. If there is none, inserts `document`.
    public func getOrInsert(_ key: String, _ document: some Encodable) async throws -> Record {
        if let found = try await get(key) { return found }
        do {
            return try await insert(document, key: key)
        } catch BlockDBError.duplicateKey(let failure) {
            // Another caller was faster. Without a record, the error is about a unique index.
            guard let found = try await get(key) else { throw BlockDBError.duplicateKey(failure) }
            return found
        }
    }

    /// Returns the first record that matches `filter`, or nil.
    public func findOne(_ filter: Document, sort: [String] = []) async throws -> Record? {
        try await find(filter, sort: sort, limit: 1).first()
    }

    /// Inserts documents in batches. Each batch is committed atomically. After a failure, `inserted` and `unknownItems` of the
    /// error show what is stored.
    @discardableResult
    public func insertMany(
        _ documents: [some Encodable], batch: Int64 = 1000, onError: OnError = .stop
    ) async throws -> BulkResult {
        let items = try documents.map { NativeItem(key: nil, document: try Value.documentJSON($0)) }
        return try await insert(items, batch, onError)
    }

    /// Like `insertMany` for documents, but with their keys.
    @discardableResult
    public func insertMany(
        _ items: [(key: String?, document: some Encodable)], batch: Int64 = 1000, onError: OnError = .stop
    ) async throws -> BulkResult {
        let items = try items.map { NativeItem(key: $0.key, document: try Value.documentJSON($0.document)) }
        return try await insert(items, batch, onError)
    }

    private func insert(_ items: [NativeItem], _ batch: Int64, _ onError: OnError) async throws -> BulkResult {
        try await calls.waiting {
            try committing { try report(native.insertMany(collection: name, items: items, batch: batch, skip: onError == .skip)) }
        }
    }

    /// Returns the newest revision of `key`, or the given one; nil if it does not exist.
    public func get(_ key: String, revision: Int64? = nil) async throws -> Record? {
        try await calls.away { try native.get(collection: name, key: key, revision: revision, asOf: nil) }.map(Record.init)
    }

    /// Returns the newest revisions of several keys as of one snapshot, in the given order.
    public func getMany(_ keys: [String]) async throws -> [Record?] {
        try await calls.away { try native.getMany(collection: name, keys: keys) }.map { $0.map(Record.init) }
    }

    /// Returns all revisions of `key`, oldest first.
    public func history(_ key: String) async throws -> [Record] {
        try await calls.away { try native.history(collection: name, key: key) }.map(Record.init)
    }

    /// Returns records sorted by key: with `prefix`, from `start` on, and before `end`.
    public func scan(
        prefix: String? = nil, start: String? = nil, end: String? = nil, limit: Int64? = nil, reverse: Bool = false
    ) -> Records {
        let range = NativeRange(
            prefix: prefix, start: start, end: end, limit: limit, reverse: reverse, asOf: nil)
        return Records { try native.scan(collection: name, range: range) }
    }

    /// Returns the records that match `filter`. Without `sort` (`["-amount", "$seq"]`), the order is unspecified.
    public func find(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], limit: Int64? = nil
    ) -> Records {
        Records { try native.find(collection: name, query: query(filter, sort, fields, limit)) }
    }

    /// Returns one page of a result, from the beginning or after `cursor`. All pages show the same snapshot.
    public func page(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], limit: Int64 = 100, cursor: String? = nil
    ) async throws -> Page {
        try await page(of: query(filter, sort, fields, nil), limit, cursor)
    }

    /// Executes the query of all forms of `page`.
    func page(of asked: NativeQuery, _ limit: Int64, _ cursor: String?) async throws -> Page {
        let page = try await calls.away { try native.page(collection: name, query: asked, limit: limit, cursor: cursor) }
        return Page(records: page.records.map(Record.init), nextCursor: page.nextCursor)
    }

    /// Runs a query. Returns its plan and the amount of data read.
    public func explain(
        _ filter: Document = [:], sort: [String] = [], fields: [String] = [], limit: Int64? = nil
    ) async throws -> Explain {
        let asked = try query(filter, sort, fields, limit)
        return try await calls.away { try report(native.explain(collection: name, query: asked)) }
    }

    /// Returns the number of keys, or of records that match `filter`.
    public func count(_ filter: Document? = nil) async throws -> Int64 {
        let text = try filter.map { try Value.object($0).json() }
        return try await calls.away { try native.count(collection: name, matching: text, asOf: nil, allRevisions: false) }
    }

    /// Groups the records that match `filter`. Returns one document per group, with the number of records and other values.
    ///
    /// Records with equal values in the fields `by` form a group. `per` also forms a group for each `minute`, `hour`, `day`, `week`,
    /// `month` or `year` of the field `time`, by default the commit time, in `timeZone`. `sort` names values of the result,
    /// such as `-count` or `sum.cents`.
    ///
    /// ```swift
    /// try await events.aggregate(by: ["user"], sum: ["cents"])
    /// // [["by": ["user": "u1"], "sum": ["cents": 1500], "count": 2], …]
    /// ```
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
        return try await calls.away { try native.aggregate(collection: name, query: query) }.map { try Value.document($0) }
    }

    /// Returns all revisions of all records in sequence order, after `after` and up to `until` or the present.
    public func changes(after: LogPlace? = nil, until: LogPlace? = nil, limit: Int64? = nil) -> Records {
        Records { try native.changesOf(collection: name, after: after?.word, until: until?.word, limit: limit) }
    }

    /// `changes` after the `cursor` of an item, or from the beginning if it is nil. A cursor identifies its log: with
    /// another log, it is rejected with `precondition_failed`.
    @_disfavoredOverload  // Otherwise `changes(after: nil)` would be ambiguous.
    public func changes(after place: String?, limit: Int64? = nil) -> Records {
        Records { try native.changesOf(collection: name, after: place, until: nil, limit: limit) }
    }

    /// `watch` after the `cursor` of an item, `"start"` or `"now"`. A missing cursor is refused.
    @_disfavoredOverload
    public func watch(after place: String?, filter: Document? = nil) async throws -> Watch {
        let text = try filter.map { try Value.object($0).json() }
        return Watch(try await calls.away { try native.watchOf(collection: name, after: place ?? "", matching: text) })
    }

    /// Returns whole transactions and batches with their removals, which keep a copy right. They begin `after` the
    /// `cursor` of a commit, or at the start. They end with the present, unless they are `live`.
    public func commits(after: String? = nil, filter: Document? = nil, live: Bool = false) async throws -> Commits {
        let text = try filter.map { try Value.object($0).json() }
        let feed = try await calls.away {
            try native.commits(name: name, isPrefix: false, after: after, matching: text, isLive: live)
        }
        return Commits(native: feed)
    }

    /// Returns records as they are committed, after `after` or from now on, without end.
    public func watch(after: LogPlace? = nil, filter: Document? = nil) async throws -> Watch {
        let text = try filter.map { try Value.object($0).json() }
        return Watch(try await calls.away { try native.watchOf(collection: name, after: after?.word, matching: text) })
    }

    /// Seals pending records. Returns the newest block, or nil if the log is empty.
    @discardableResult
    public func seal() async throws -> BlockInfo? {
        let sealed: NewestBlock = try report(await perform("seal"))
        return sealed.block
    }

    /// Returns the header of a block.
    public func block(_ id: Int64) async throws -> BlockInfo {
        try report(await perform("block", ["block": natural("id", id)]))
    }

    /// Seals pending records, signs the log and returns the checkpoint, a signed note (C2SP).
    public func checkpoint() async throws -> String {
        try partOf(await perform("checkpoint"), "note")
    }

    /// Returns the receipt of a key. `Database.check` needs only the receipt and a verifier key. `since` is an
    /// earlier checkpoint: the receipt then proves that the log only grew since then. `block` adds the header of the
    /// block, `cose` a COSE receipt.
    public func prove(
        _ key: String, revision: Int64? = nil, since: String? = nil, block: Bool = false, cose: Bool = false
    ) async throws -> Data {
        try await calls.away {
            try native.prove(collection: name, key: key, revision: revision, since: since, block: block, cose: cose)
        }
    }

    /// Returns the proof that the log of `toSize` leaves continues the one of `fromSize` (RFC 9162).
    public func consistency(fromSize: Int64, toSize: Int64) async throws -> [Data] {
        try await calls.away { try native.consistency(collection: name, fromSize: fromSize, toSize: toSize) }
    }

    /// Signs the log, asks witnesses to cosign the checkpoint, and stores their signatures. Each witness is its URL, a
    /// space and its verifier key. `policy` is `all`, `any`, or a number. Fails with `unavailable` if fewer have signed,
    /// and with `integrity_violation` if a witness has signed another history of the log. This process sends the
    /// requests, also for a server's database. Packages for phones do not support it.
    @discardableResult
    public func askWitnesses(_ witnesses: [String], policy: String = "all") async throws -> Cosigned {
        try await calls.away { try report(native.askWitnesses(collection: name, witnesses: witnesses, policy: policy)) }
    }

    /// Checks that the log contains everything that a checkpoint from another place has signed. `note` is the text of the
    /// checkpoint, for example of a published one. The log must also continue the checkpoint that `state` remembers.
    /// Fails with `integrity_violation` if the log was rolled back or rewritten, and with `unverified` without a verifier
    /// key.
    @discardableResult
    public func verifyAgainst(_ note: String) async throws -> AgainstReport {
        try await calls.away { try report(native.verifyAgainst(collection: name, note: note)) }
    }

    /// Returns the newest revision of `key` after checking its proof. Fails with `unverified` without a verifier key.
    public func getVerified(_ key: String) async throws -> Record {
        Record(try await calls.away { try native.getVerified(collection: name, key: key) })
    }

    /// Returns the records after `after` up to `until`, after checking that all are proven and none is missing.
    public func scanVerified(after: Int64? = nil, until: Int64? = nil) -> Records {
        Records { try native.scanVerified(collection: name, after: after, until: until) }
    }

    /// Returns identity, settings and size.
    public func describe() async throws -> CollectionInfo {
        try report(await perform("describe"))
    }

    /// Returns statistics, with the names used in all interfaces.
    public func stats() async throws -> Document {
        try Value.document(await perform("stats"))
    }

    /// Changes settings (`["sealIntervalMs": 500]`); null restores a default.
    @discardableResult
    public func configure(_ settings: Document) async throws -> CollectionInfo {
        let spelled = Document(settings.map { (snakeCase($0.key), $0.value) }, uniquingKeysWith: { $1 })
        return try report(await perform("configure", ["changes": .object(spelled)]))
    }

    /// Sets the JSON Schema for new documents. Returns its version.
    @discardableResult
    public func setSchema(_ schema: Document) async throws -> Int64 {
        try partOf(await perform("set_schema", ["schema": .object(schema)]), "version")
    }

    /// Creates an index on `fields` (a leading `-` sorts in descending order). Waits until it is ready, unless
    /// `background` is set.
    @discardableResult
    public func createIndex(
        _ index: String,
        fields: [String],
        unique: Bool = false,
        sparse: Bool = false,
        background: Bool = false,
        ifNotExists: Bool = false
    ) async throws -> IndexInfo {
        var arguments = Index(index, fields: fields, unique: unique, sparse: sparse, background: background).arguments
        arguments["if_not_exists"] = .bool(ifNotExists)
        return try report(await perform("create_index", arguments))
    }

    /// Drops an index.
    public func dropIndex(_ index: String) async throws {
        try await perform("drop_index", ["index": .string(index)])
    }

    /// Returns the indexes with their build progress.
    public func indexes() async throws -> [IndexInfo] {
        try partOf(await perform("indexes"), "indexes")
    }

    /// Erases the documents of records for ever. Reading such a record fails with `erased`. Keys, times and hashes stay
    /// in the log, so that all proofs remain valid. `reason` stays there too, so it must not contain personal data. A
    /// key with several revisions needs the number of one as `revision`, or `allRevisions`. If a retention rule or a
    /// legal hold protects a record, the call fails with `retained` and nothing is erased. With `background`, the call
    /// returns before the documents are removed from the files.
    @discardableResult
    public func erase(
        _ keys: [String],
        reason: String,
        revision: Int64? = nil,
        allRevisions: Bool = false,
        background: Bool = false,
        isolation: isolated (any Actor)? = #isolation
    ) async throws -> EraseResult {
        let place = calls.place(name, keys)
        defer { place.end() }
        try await place.reach()
        let wanted = NativeErasure(
            reason: reason, revision: revision, allRevisions: allRevisions, background: background)
        return try await calls.waiting { try report(native.erase(collection: name, keys: keys, wanted: wanted)) }
    }

    /// Sets a legal hold: the records cannot be erased until it is released. It protects the records with these `keys`,
    /// and those that match `filter`. Without both, it protects all records.
    public func hold(_ hold: String, keys: [String] = [], filter: Document? = nil) async throws {
        var arguments: Document = ["name": .string(hold), "keys": .array(keys.map(Value.string))]
        arguments["filter"] = filter.map(Value.object)
        try await perform("hold", arguments)
    }

    /// Releases a legal hold. It needs `confirm` if records then expire at once.
    public func release(_ hold: String, confirm: Bool = false) async throws {
        try await perform("release", ["hold": .string(hold), "confirm": .bool(confirm)])
    }

    /// Returns the legal holds, the oldest first.
    public func holds() async throws -> [HoldInfo] {
        try partOf(await perform("holds"), "holds")
    }

    /// Returns how many records will be erased within the next `days` days, because of the setting `retainMaxDays`.
    public func due(days: Int64 = 0) async throws -> DueRecords {
        try report(await perform("due", ["days": natural("days", days)]))
    }

    /// Exports the log to the folder `dir` in the layout of C2SP tlog-tiles, for third-party tools.
    @discardableResult
    public func exportTlog(dir: String) async throws -> TlogExport {
        try await calls.away { try report(native.exportTlog(collection: name, path: dir)) }
    }

    /// `Database.verify` for this collection.
    public func verify(
        verifierKey: String? = nil, against: String? = nil, expect: Data? = nil, fromBlock: Int64? = nil
    ) async throws -> VerifyReport {
        try await Database(native, calls).verify(
            collection: name, verifierKey: verifierKey, against: against, expect: expect, fromBlock: fromBlock)
    }
}

/// The answer of `seal`.
private struct NewestBlock: Codable {
    let block: BlockInfo?
}

func query(
    _ filter: Document, _ sort: [String], _ fields: [String], _ limit: Int64?, _ asOf: LogPlace? = nil,
    _ allRevisions: Bool = false, skip: Int64 = 0
) throws -> NativeQuery {
    NativeQuery(
        filter: try Value.object(filter).json(), sort: sort, fields: fields, skip: skip, limit: limit, asOf: asOf?.word,
        allRevisions: allRevisions)
}
