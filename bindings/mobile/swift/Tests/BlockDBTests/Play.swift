import Foundation

@testable import BlockDB

/// The content of a variable.
private enum Held {
    case value(Value)
    case transaction(Transaction)
    case feed(Watch.Iterator)
}

/// The result of a command.
private enum Answer {
    case nothing
    case value(Value)
    case values([Value])
    case changes([Record])
    case held(Held)
}

/// The model `order` of the scenarios.
private struct Order: Codable {
    struct Customer: Codable { let name: String }

    struct Line: Codable {
        let sku: String
        let count: Int64
    }

    let status: String
    let customer: Customer
    let lines: [Line]
}

/// Runs the commands of a scenario.
final class Play {
    private let db: Database
    private let verifierKey: String
    private let folder: String
    private var variables: [String: Held] = [:]

    init(db: Database, verifierKey: String, folder: String) {
        (self.db, self.verifierKey, self.folder) = (db, verifierKey, folder)
    }

    /// Executes a command and returns its output lines.
    func answer(_ command: Command) async throws -> [Value] {
        let answer: Answer
        do {
            answer = try await call(command, Arguments(try filled(command.arguments)))
        } catch let error as BlockDBError {
            if command.fields.first == "code" {
                let all: Document = [
                    "reason": error.reason.map(Value.string) ?? .null, "outcome_unknown": .bool(error.outcomeUnknown),
                    "retryable": .bool(error.retryable), "commit": try error.commit.map(valueOf) ?? .null,
                ]
                let (code, others) = (Value.string("! \(error.code)"), Array(command.fields.dropFirst()))
                return others.isEmpty ? [code] : [code, shown(.object(all), others)]
            }
            let kind = error.code + (error.reason.map { "/" + $0 } ?? "")
            return [.string("! \(kind) \(error.detail)")] + (try error.errors.map { try Value($0) })
        }
        switch answer {
        case .nothing: return []
        case .held(let held):
            variables[command.variable!] = held
            return []
        case .value(let value):
            guard let variable = command.variable else { return [shown(value, command.fields)] }
            variables[variable] = .value(value)
            return []
        case .changes(let items):
            guard let variable = command.variable else { return try items.map { shown(try $0.shown, command.fields) } }
            variables[variable] = .value(try items.last?.shownWithCursor ?? .null)
            return []
        case .values(let values):
            return command.variable == nil ? values.map { shown($0, command.fields) } : []
        }
    }

    private func shown(_ value: Value, _ fields: [String]) -> Value {
        fields.isEmpty ? value : .object(Dictionary(uniqueKeysWithValues: fields.map { ($0, field(value, $0)) }))
    }

    private func filled(_ arguments: Document) throws -> Document {
        var filled = try withDocument(arguments).mapValues(resolved)
        for name in ["items", "operations"] {
            guard case .array(let items)? = filled[name] else { continue }
            filled[name] = .array(try items.map { .object(try withDocument($0.fields)) })
        }
        return filled
    }

    /// Replaces the name of a record in `document` by its document, because Swift does not take a record in a write.
    private func withDocument(_ arguments: Document) throws -> Document {
        guard case .string(let name)? = arguments["document"] else { return arguments }
        let held = try resolved(.string(name))
        return arguments.merging(["document": name.contains(".") ? held : field(held, "document")]) { $1 }
    }

    /// Replaces the name of a variable by its value.
    private func resolved(_ value: Value) throws -> Value {
        guard case .string(let text) = value, text.hasPrefix("$") else { return value }
        let name = text.dropFirst()
        if name.hasPrefix("DIR/") { return .string("\(folder)/\(name.dropFirst(4))") }
        let parts = name.split(separator: ".", maxSplits: 1).map(String.init)
        guard case .value(let held)? = variables[parts[0]] else { throw Unreadable(line: "no value \(text)") }
        return parts.count == 1 ? held : field(held, parts[1])
    }

    private func call(_ command: Command, _ a: Arguments) async throws -> Answer {
        let parts = command.target.split(separator: ".").map(String.init)
        switch (parts[0], variables[parts[0]]) {
        case ("db", _): return try await ofDatabase(command.operation, a)
        case ("blockdb", _): return try await ofModule(command.operation, a)
        case (_, .feed(var feed)?):
            let record = try await feed.next()
            variables[parts[0]] = .feed(feed)
            return .value(try record?.shownWithCursor ?? .null)
        case (_, .transaction(let transaction)?) where parts.count == 2:
            return try await within(transaction.collection(parts[1]), command.operation, a)
        case (_, .transaction(let transaction)?):
            if command.operation == "commit" { return .value(try valueOf(try await transaction.commit())) }
            await transaction.rollback()
            return .nothing
        default: return try await ofCollection(db.collection(command.target), command.operation, a)
        }
    }

    private func ofModule(_ operation: String, _ a: Arguments) async throws -> Answer {
        switch operation {
        case "check":
            let checked = try Database.check(
                a.bytes("receipt")!, verifierKey: a.text("verifier_key") ?? verifierKey, since: a.text("since"))
            return .value(
                [
                    "collection": .string(checked.collection), "record": try checked.record.shown,
                    "size": .int(checked.size), "witnesses": .int(checked.witnesses),
                    "body_matches": .bool(checked.bodyMatches), "cose": .string(checked.cose),
                    "block": checked.block.map(Value.int) ?? .null, "since": checked.since.map(Value.string) ?? .null,
                    "replaces": .bool(checked.replaces != nil),
                ])
        case "check_answer":
            let checked = try Database.checkAnswer(
                a.bytes("answer")!, verifierKey: a.text("verifier_key") ?? verifierKey, since: a.text("since"),
                origin: a.text("origin"), key: a.text("key"), witnesses: a.number("witnesses") ?? 0,
                filter: a.object("filter"), history: a.flag("history") ?? false, totals: a.flag("totals") ?? false,
                sum: a.text("sum"), asOfSeq: a.number("as_of_seq"), auditor: a.text("auditor"), audits: a.text("audits"))
            return .value(try checked.shown)
        case "unpack":
            // `unpack` returns a dictionary. Scenarios list the files in this order.
            let found = try Database.unpack(a.bytes("receipt")!)
            let known = ["leaf.bin", "proof.tlog-proof", "body.bin", "salt.bin"]
            return .values(known.filter { found[$0] != nil }.map(Value.string))
        case "restore":
            let time = a.text("at").flatMap { Timestamp($0) }
            let report = try await Database.restore(
                from: a.text("from")!, to: a.text("to")!, at: time, erasures: a.text("erasures"))
            return .value(.int(Int64(report.collections.count)))
        default: throw Unreadable(line: "the module has no \(operation)")
        }
    }

    private func ofDatabase(_ operation: String, _ a: Arguments) async throws -> Answer {
        switch operation {
        case "create_collection":
            _ = try await db.createCollection(
                a.text("name")!, revisions: a.flag("revisions"), keyField: a.text("key_field"),
                blockRecords: a.number("block_records"), sealIntervalMs: a.number("seal_interval_ms"),
                compression: a.text("compression"), flushBytes: a.number("flush_bytes"),
                flushIntervalMs: a.number("flush_interval_ms"), description: a.text("description"),
                schema: a.object("schema"), indexes: a.indexes, ifNotExists: a.flag("if_not_exists") ?? false,
                personalKeys: a.flag("personal_keys"), endedField: a.text("ended_field"),
                columns: a.text("columns"), provable: a.flag("provable"))
            return .nothing
        case "collections":
            return .values(try await db.collections(prefix: a.text("prefix") ?? "").map(valueOf))
        case "drop_collection":
            return .value(try valueOf(try await db.dropCollection(a.text("name")!, purge: a.flag("purge") ?? false)))
        case "erase_subject":
            let report = try await db.eraseSubject(
                a.text("subject")!, reason: a.text("reason")!, tenant: a.text("tenant"), on: a.collections,
                allRevisions: a.flag("all_revisions") ?? false, dryRun: a.flag("dry_run") ?? false)
            return .value(try valueOf(report))
        case "export_subject":
            let page = try await db.exportSubject(
                a.text("subject")!, tenant: a.text("tenant"), on: a.collections,
                allRevisions: a.flag("all_revisions") ?? false, cursor: a.text("cursor"))
            return .value(try valueOf(page))
        case "run":
            let done = try await db.run(a.list("operations").map { $0.fields }, requestId: a.requestId)
            guard case .array(let results)? = done["results"] else { throw Unreadable(line: "no results") }
            return .values(results.map(withoutTimes))
        case "begin":
            let begun = try await db.begin(
                readOnly: a.flag("read_only") ?? false, timeoutMs: a.number("timeout_ms") ?? 30_000,
                lockTimeoutMs: a.number("lock_timeout_ms") ?? 30_000, requestId: a.requestId, request: a.object("request"))
            return .held(.transaction(begun))
        case "changes":
            let prefix = a.text("prefix") ?? ""
            return .changes(try await db.changes(prefix: prefix, after: a.text("after")).all())
        case "watch":
            let prefix = a.text("prefix") ?? ""
            let watch = try await db.watch(prefix: prefix, after: a.text("after") ?? "now")
            return .held(.feed(watch.makeAsyncIterator()))
        case "verify":
            return .value(
                try valueOf(
                    try await db.verify(
                        collection: a.text("collection"), against: a.text("against"), expect: a.bytes("expect"))))
        case "stats": return .value(.object(try await db.stats()))
        case "backup": return .value(try valueOf(try await db.backup(dir: a.text("dir")!)))
        case "expire": return .value(try valueOf(try await db.expire(confirm: a.flag("confirm") ?? false)))
        case "archive":
            let report = try await db.archive(
                takeOver: a.flag("take_over") ?? false, folder: a.text("folder"), clean: a.flag("clean") ?? false,
                confirm: a.flag("confirm") ?? false)
            return .value(try valueOf(report))
        case "encryption": return .value(try valueOf(try await db.encryption()))
        case "encrypt": return .value(try valueOf(try await db.encrypt()))
        case "rotate_master_key": return .value(try valueOf(try await db.rotateMasterKey()))
        case "erasures": return .value(.string(try await db.erasures()))
        case "verifier_key": return .value(.string(try await db.verifierKey()))
        case "close":
            try await db.close()
            return .nothing
        default: throw Unreadable(line: "databases have no \(operation)")
        }
    }

    private func ofCollection(_ on: Collection, _ operation: String, _ a: Arguments) async throws -> Answer {
        switch operation {
        case "insert": return .value(try await on.insert(a.document, key: a.text("key"), requestId: a.requestId).shown)
        case "put":
            return .value(try await on.put(a.text("key")!, a.document, expect: a.number("expect"), requestId: a.requestId).shown)
        case "update": return .value(try await updated(on, a).shown)
        case "get_or_insert": return .value(try await on.getOrInsert(a.text("key")!, a.document).shown)
        case "find_one": return .value(try await on.findOne(a.object("filter")!)?.shown ?? .null)
        case "insert_many":
            let items = a.list("items").map { item in
                let item = Arguments(item.fields)
                return (key: item.text("key"), document: item.document)
            }
            let skips = a.text("on_error") == "skip"
            return .value(
                try valueOf(
                    try await on.insertMany(items, batch: a.number("batch") ?? 1000, onError: skips ? .skip : .stop)))
        case "get":
            if let moment = a.moment {
                return .value(try await on.get(a.text("key")!, asOf: moment)?.shown ?? .null)
            }
            return .value(try await on.get(a.text("key")!, revision: a.number("revision"))?.shown ?? .null)
        case "get_many": return .values(try await on.getMany(a.texts("keys")).map { try $0?.shown ?? .null })
        case "history": return .values(try await on.history(a.text("key")!).map { try $0.shown })
        case "scan":
            if let moment = a.moment { return try await records(on.scan(asOf: moment)) }
            return try await records(a.scan(on.scan))
        case "find" where a.number("skip") != nil:
            let found = on.find(
                a.object("filter") ?? [:], sort: a.texts("sort"), fields: a.texts("fields"), skip: a.number("skip")!,
                limit: a.number("limit"), asOf: a.moment, allRevisions: a.flag("all_revisions") ?? false)
            return try await records(found)
        case "page" where a.number("skip") != nil:
            let page = try await on.page(
                a.object("filter") ?? [:], sort: a.texts("sort"), fields: a.texts("fields"), skip: a.number("skip")!,
                limit: a.number("limit") ?? 100, cursor: a.text("cursor"), asOf: a.moment,
                allRevisions: a.flag("all_revisions") ?? false)
            return .value(try page.shown)
        case "find" where a.flag("all_revisions") == true:
            let found = on.find(a.object("filter") ?? [:], sort: a.texts("sort"), asOf: a.moment, allRevisions: true)
            return try await records(found)
        case "page" where a.flag("all_revisions") == true:
            let page = try await on.page(limit: a.number("limit") ?? 100, cursor: a.text("cursor"), allRevisions: true)
            return .value(try page.shown)
        case "explain" where a.flag("all_revisions") == true:
            return .value(try valueOf(try await on.explain(a.object("filter") ?? [:], allRevisions: true)))
        case "count" where a.flag("all_revisions") == true:
            return .value(.int(try await on.count(a.object("filter"), asOf: a.moment, allRevisions: true)))
        case "aggregate" where a.flag("all_revisions") == true:
            return .values(try await on.aggregate(by: a.texts("by"), allRevisions: true).map(Value.object))
        case "find":
            if let moment = a.moment {
                return try await records(on.find(a.object("filter") ?? [:], asOf: moment))
            }
            return try await records(a.find(on.find))
        case "page":
            let page = try await on.page(
                a.object("filter") ?? [:], sort: a.texts("sort"), fields: a.texts("fields"),
                limit: a.number("limit") ?? 100, cursor: a.text("cursor"))
            return .value(try page.shown)
        case "explain": return .value(try valueOf(try await on.explain(a.object("filter") ?? [:])))
        case "count":
            if let moment = a.moment {
                return .value(.int(try await on.count(a.object("filter"), asOf: moment)))
            }
            return .value(.int(try await on.count(a.object("filter"))))
        case "aggregate":
            if let moment = a.moment {
                let groups = try await on.aggregate(a.object("filter") ?? [:], by: a.texts("by"), asOf: moment)
                return .values(groups.map(Value.object))
            }
            return .values(try await a.aggregate(on.aggregate).map(Value.object))
        case "changes":
            let limit = a.number("limit")
            if let cursor = a.text("after") { return .changes(try await on.changes(after: cursor, limit: limit).all()) }
            return .changes(try await on.changes(after: a.place("after"), until: a.place("until"), limit: limit).all())
        case "watch":
            let filter = a.object("filter")
            let watch =
                if let cursor = a.text("after") { try await on.watch(after: cursor, filter: filter) }
                else { try await on.watch(after: a.place("after"), filter: filter) }
            return .held(.feed(watch.makeAsyncIterator()))
        case "seal": return .value(try await on.seal().map(valueOf) ?? .null)
        case "block": return .value(try valueOf(try await on.block(a.number("id")!)))
        case "checkpoint": return .value(.string(try await on.checkpoint()))
        case "prove":
            let receipt = try await on.prove(
                a.text("key")!, revision: a.number("revision"), since: a.text("since"),
                block: a.flag("block") ?? false, cose: a.flag("cose") ?? false)
            return .value(.binary(receipt))
        case "consistency":
            let path = try await on.consistency(fromSize: a.number("from_size")!, toSize: a.number("to_size")!)
            return .values(path.map { .string($0.map { String(format: "%02x", $0) }.joined()) })
        case "ask_witnesses":
            let asked = try await on.askWitnesses(a.texts("witnesses"), policy: a.text("policy") ?? "all")
            return .value(try valueOf(asked))
        case "verify_against": return .value(try valueOf(try await on.verifyAgainst(a.text("note")!)))
        case "get_verified": return .value(try await on.getVerified(a.text("key")!).shown)
        case "scan_verified":
            return try await records(on.scanVerified(after: a.number("after"), until: a.number("until")))
        case "make_provable": return .value(try valueOf(try await on.makeProvable(a.text("index")!, sum: a.text("sum"))))
        case "prove_find":
            let answer = try await on.proveFind(
                a.object("filter")!, history: a.flag("history") ?? false, totals: a.flag("totals") ?? false,
                sum: a.text("sum"), asOfSeq: a.number("as_of_seq"), since: a.text("since"), last: a.flag("last") ?? false)
            return .value(.binary(answer))
        case "find_verified":
            let found = on.findVerified(
                a.object("filter")!, history: a.flag("history") ?? false, asOfSeq: a.number("as_of_seq"))
            return try await records(found)
        case "count_verified":
            return .value(try valueOf(try await on.countVerified(a.object("filter")!, sum: a.text("sum"))))
        case "describe": return .value(try valueOf(try await on.describe()))
        case "stats": return .value(.object(try await on.stats()))
        case "configure": return .value(try valueOf(try await on.configure(a.fields)))
        case "set_schema": return .value(.int(try await on.setSchema(a.object("schema")!)))
        case "create_index":
            return .value(
                try valueOf(
                    try await on.createIndex(
                        a.text("name")!, fields: a.texts("fields"), unique: a.flag("unique") ?? false,
                        sparse: a.flag("sparse") ?? false, ifNotExists: a.flag("if_not_exists") ?? false)))
        case "drop_index":
            try await on.dropIndex(a.text("name")!)
            return .nothing
        case "indexes": return .values(try await on.indexes().map(valueOf))
        case "erase":
            return .value(
                try valueOf(
                    try await on.erase(
                        a.texts("keys"), reason: a.text("reason")!, revision: a.number("revision"),
                        allRevisions: a.flag("all_revisions") ?? false, background: a.flag("background") ?? false)))
        case "hold":
            try await on.hold(a.text("name")!, keys: a.texts("keys"), filter: a.object("filter"))
            return .nothing
        case "release":
            try await on.release(a.text("name")!, confirm: a.flag("confirm") ?? false)
            return .nothing
        case "holds": return .values(try await on.holds().map(valueOf))
        case "due": return .value(try valueOf(try await on.due(days: a.number("days") ?? 0)))
        case "export_tlog": return .value(try valueOf(try await on.exportTlog(dir: a.text("dir")!)))
        case "verify":
            return .value(try valueOf(try await on.verify(against: a.text("against"), expect: a.bytes("expect"))))
        default: throw Unreadable(line: "collections have no \(operation)")
        }
    }

    /// Changes a record. The function sets the fields in `set`.
    private func updated(_ on: Collection, _ a: Arguments) async throws -> Record {
        let (key, initial, set, request) = (a.text("key")!, a.object("default"), a.object("set")!, a.object("request"))
        if a.text("model") == "order" {
            let empty = Order(status: "", customer: .init(name: ""), lines: [])
            return try await on.update(key, default: empty, requestId: a.requestId, request: request) { order in
                try Value.object(Value(order).fields.merging(set) { $1 }).decode(Order.self)
            }
        }
        return try await on.update(key, requestId: a.requestId, request: request) { found -> Document in
            let before = try found?.document ?? initial ?? [:]
            return before.merging(set) { $1 }
        }
    }

    private func within(_ on: TransactionCollection, _ operation: String, _ a: Arguments) async throws -> Answer {
        switch operation {
        case "insert": return .value(.string(try await on.insert(a.document, key: a.text("key"))))
        case "put":
            return .value(.string(try await on.put(a.text("key")!, a.document, expect: a.number("expect"))))
        case "get":
            let found = try await on.get(a.text("key")!, forUpdate: a.flag("for_update") ?? false)
            return .value(try found?.shown ?? .null)
        case "scan": return try await records(a.scan(on.scan))
        case "find" where a.number("skip") != nil:
            let found = on.find(
                a.object("filter") ?? [:], sort: a.texts("sort"), fields: a.texts("fields"), skip: a.number("skip")!,
                limit: a.number("limit"))
            return try await records(found)
        case "find": return try await records(a.find(on.find))
        case "count": return .value(.int(try await on.count(a.object("filter"))))
        case "aggregate": return .values(try await a.aggregate(on.aggregate).map(Value.object))
        default: throw Unreadable(line: "collections of a transaction have no \(operation)")
        }
    }

    private func records(_ records: Records) async throws -> Answer {
        .values(try await records.all().prefix(1000).map { try $0.shown })
    }
}

extension Record {
    /// The record without the fields that differ between runs.
    fileprivate var shown: Value {
        get throws {
            var fields: Document = [
                "collection": .string(collection), "key": .string(key), "seq": .int(seq), "revision": .int(revision),
                "document": .object(try document),
            ]
            fields["schema"] = schema.map(Value.int)
            return .object(fields)
        }
    }

    fileprivate var shownWithCursor: Value {
        get throws {
            var fields = try shown.fields
            fields["cursor"] = cursor.map(Value.string)
            return .object(fields)
        }
    }
}

extension Page {
    fileprivate var shown: Value {
        get throws {
            ["records": .array(try records.map { try $0.shown }), "next_cursor": nextCursor.map(Value.string) ?? .null]
        }
    }
}

extension CheckedAnswer {
    /// The result without the fields that differ between runs.
    fileprivate var shown: Value {
        get throws {
            var fields: Document = [
                "collection": .string(collection), "filter": .object(filter), "form": .string(form), "count": .int(count),
                "covered": .int(covered), "size": .int(size), "statement_seq": .int(statementSeq), "erased": .int(erased),
                "witnesses": .int(witnesses),
            ]
            fields["records"] = Value.array(try records.map { try $0.shown })
            fields["erased_revisions"] = Value.array(try erasedRevisions.map(valueOf))
            fields["as_of_seq"] = asOfSeq.map(Value.int)
            fields["sum"] = sum.map(Value.string)
            fields["sum_field"] = sumField.map(Value.string)
            fields["auditor"] = auditor.map(Value.string)
            fields["since"] = since.map(Value.string)
            fields["replaces"] = Value.bool(replaces != nil)
            return .object(fields)
        }
    }
}

private func withoutTimes(_ value: Value) -> Value {
    guard case .object(var fields) = value, fields["document"] != nil else { return value }
    // A record written by the same transaction has no sequence number yet.
    fields["seq"] = fields["seq"] ?? 0
    return .object(fields.filter { !["timestamp", "transaction", "actor"].contains($0.key) })
}

/// Converts a report to a value with the field names of the engine.
private func valueOf(_ report: some Encodable) throws -> Value { spelled(try Value(report)) }

private func spelled(_ value: Value) -> Value {
    switch value {
    case .object(let fields):
        .object(Document(fields.map { (snakeCase($0.key), spelled($0.value)) }, uniquingKeysWith: { $1 }))
    case .array(let items): .array(items.map(spelled))
    default: value
    }
}

/// Returns one field. `a.b` names a field of a nested object, and `#name` the length of a list.
private func field(_ value: Value, _ name: String) -> Value {
    if name.hasPrefix("#") {
        guard case .array(let items) = field(value, String(name.dropFirst())) else { return .int(0) }
        return .int(Int64(items.count))
    }
    return name.split(separator: ".").reduce(value) { found, part in found[String(part)] ?? .null }
}
