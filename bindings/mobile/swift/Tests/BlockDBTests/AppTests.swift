import Foundation
import XCTest

@testable import BlockDB

/// What apps do all the time: they cancel, close, show lists, and change their types.
final class AppTests: XCTestCase {
    /// Eight writers share two keys. Each cancels most of its writes at a random moment.
    func testContendedWritesThatAreCancelledNeverHangAndNeverFollowALaterOne() async throws {
        let count: Int64 = (environment["BLOCKDB_FULL"] == nil ? 2_000 : 100_000) / 8
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            let writers = (0..<Int64(8)).map { writer in
                Task {
                    var finished: [Int64] = []
                    for n in 0..<count {
                        let write = Task { try await notes.put("n-\(writer % 2)", ["writer": writer, "n": n]) }
                        try await letTimePass(.nanoseconds(Int.random(in: 0..<1_000_000)))
                        if Int.random(in: 0..<4) > 0 { write.cancel() }
                        do {
                            _ = try await write.value
                            finished.append(n)
                        } catch is CancellationError {}
                    }
                    return finished
                }
            }
            var finished: [[Int64]] = []
            for writer in writers { finished.append(try await writer.value) }
            let stored = try await notes.changes().all().map { try $0.decode([String: Int64].self) }
            for (writer, own) in finished.enumerated() {
                XCTAssertEqual(stored.filter { $0["writer"] == Int64(writer) }.map { $0["n"] }, own)
            }
            XCTAssertLessThan(stored.count, Int(count) * 8)
        }
    }

    func testALargeWriteThatIsCancelledDoesNotReplaceTheNextOne() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            for n in 0..<10 {
                let write = Task { try await notes.put("n-\(n)", ["text": String(repeating: "x", count: 300_000)]) }
                // Each round cancels the write at another moment.
                try await letTimePass(.milliseconds(n * 10))
                write.cancel()
                try await notes.put("n-\(n)", ["text": "new"])
                _ = await write.result
            }
            let new = try await notes.count(["text": "new"])
            XCTAssertEqual(new, 10)
        }
    }

    func testCloseAwaitsATransactionThatWasStarted() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            let (begun, begin) = AsyncStream<Void>.makeStream()
            let update = Task {
                try await notes.update("n") { _ in
                    begin.finish()
                    // The function is slow, so that `close` could pass it.
                    try await letTimePass(.milliseconds(200))
                    return ["n": 1]
                }
            }
            for await _ in begun {}
            try await db.close()
            let written = try await update.value
            XCTAssertEqual(written.revision, 1)
        }
    }

    func testALiveListShowsWritesAndErasuresAndEndsWithItsDatabase() async throws {
        try await withDatabase { db, folder in
            try FileManager.default.createDirectory(atPath: "\(folder)/served", withIntermediateDirectories: true)
            let server = try await Server(folder: "\(folder)/served")
            for db in [db, try await Database.connect(server.url)] {
                let notes = try await db.createCollection("notes", revisions: true)
                var screen = notes.live().makeAsyncIterator()
                var counts = [try await screen.next()?.count]
                try await notes.insertMany([(key: "a", document: ["n": 1]), (key: "b", document: ["n": 2])])
                counts.append(try await screen.next()?.count)
                _ = try await notes.erase(["a"], reason: "request")
                if db.recovery == nil { try await notes.put("b", ["n": 3]) }
                counts.append(try await screen.next()?.count)
                try await db.close()
                counts.append(try await screen.next()?.count)
                XCTAssertEqual(counts, [0, 2, 1, nil])
            }
            withExtendedLifetime(server) {}
        }
    }

    enum Event: Codable, Equatable {
        case paid(cents: Int), refunded(cents: Int), pair(Int, String), cancelled
    }

    struct Box<T: Codable & Equatable>: Codable, Equatable { let content: T }

    func testEnumsWithValuesAndGenericTypesAreReadBack() async throws {
        try await withDatabase { db, _ in
            for event in [Event.paid(cents: 500), .refunded(cents: 500), .pair(1, "a"), .cancelled] {
                let plain = try await db.collection().insert(event)
                let boxed = try await db.collection().insert(Box(content: [event]))
                XCTAssertEqual(try plain.decode(), event)
                XCTAssertEqual(try boxed.decode(), Box(content: [event]))
            }
        }
    }

    struct Item: Codable { var name = "" }

    struct Chore: Codable {
        var owner = Item()
        var items: [Item] = []
        var done = false
        var remark: String? = "new"
    }

    func testAnOlderRecordGetsDefaultsAndUpdateKeepsUnknownFields() async throws {
        try await withDatabase { db, _ in
            let chores = try await db.createCollection("chores", revisions: true)
            let (a, b): (Value, Value) = (["name": "a", "size": 1], ["name": "b", "size": 1])
            let old = try await chores.put("c", ["owner": a, "items": [a, b], "color": "red"] as Document)
            XCTAssertThrowsError(try old.decode(Chore.self))
            XCTAssertNil(try old.decode(default: Chore()).remark)
            let changed = try await chores.update("c", default: Chore()) {
                Chore(owner: Item(name: "b"), items: [$0.items[1]], done: $0.done, remark: $0.remark)
            }
            XCTAssertEqual(try changed.document, ["owner": b, "items": [b], "color": "red", "done": false])
        }
    }

    func testALongArrayIsEncodedInLinearTime() throws {
        let time = try ContinuousClock().measure { _ = try Value(["numbers": Array(0..<100_000)]) }
        XCTAssertLessThan(time, .seconds(15))
    }

    struct Sparse: Codable, Equatable {
        let readings: [Int?]
        let names: [String: String?]
        let boxed: Box<Double?>
    }

    func testOptionalValuesInArraysDictionariesAndGenericTypesAreReadBack() async throws {
        try await withDatabase { db, _ in
            let sparse = Sparse(readings: [1, nil], names: ["a": "Ada", "b": nil], boxed: Box(content: 0.5))
            let stored = try await db.collection().insert(sparse)
            XCTAssertEqual(try stored.decode(), sparse)
        }
    }

    func testItemsOfAnArrayGetTheDefaultsOfItsExample() async throws {
        try await withDatabase { db, _ in
            let old = try await db.collection().insert(["items": [[:], ["name": "a"]]] as Document)
            XCTAssertEqual(try old.decode(default: Chore(items: [Item(name: "new")])).items.map(\.name), ["new", "a"])
        }
    }

    private struct Tag: Codable, Hashable {
        var name: String
        var color: String?
    }

    func testUpdateDoesNotMoveFieldsBetweenTheItemsOfASet() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            let stored: [[String: String]] = (0..<20).map { n in
                n % 2 == 0 ? ["name": "\(n)", "color": "c\(n)"] : ["name": "\(n)", "unknown": "u\(n)"]
            }
            try await notes.put("n", ["tags": stored])
            let changed = try await notes.update("n", default: ["tags": Set<Tag>()]) { $0 }
            XCTAssertEqual(try changed.decode([String: Set<[String: String]>].self), ["tags": Set(stored)])
        }
    }

    private struct Price: Codable {
        var unit = "cent"
        var value = 0
        init(value: Int) { self.value = value }
        init(from decoder: any Decoder) throws {
            let fields = try decoder.container(keyedBy: CodingKeys.self)
            let factor = try fields.decode(String.self, forKey: .unit) == "euro" ? 100 : 1
            value = try fields.decode(Int.self, forKey: .value) * factor
        }
    }

    func testUpdateRefusesAChangeThatTheTypeWouldReadBackAsAnotherValue() async throws {
        try await withDatabase { db, _ in
            let prices = try await db.createCollection("prices", revisions: true)
            try await prices.put("p", ["unit": "euro", "value": 2] as Document)
            let refused = await code { try await prices.update("p", default: Price(value: 0)) { _ in Price(value: 250) } }
            XCTAssertEqual(refused, "invalid_argument")
            let price = try await prices.get("p")?.decode(Price.self)
            XCTAssertEqual(price?.value, 200)
        }
    }

    /// Skips an item that cannot be decoded.
    private struct Lenient: Decodable {
        let tag: Tag?
        init(from decoder: any Decoder) { tag = try? Tag(from: decoder) }
    }

    private struct Tags: Codable {
        var tags: [Tag] = []
        init() {}
        init(from decoder: any Decoder) throws {
            tags = try decoder.container(keyedBy: CodingKeys.self).decode([Lenient].self, forKey: .tags).compactMap(\.tag)
        }
    }

    func testUpdateKeepsTheFieldsOfItemsThatAWrapperDecodes() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            let stored = try await notes.put("n", ["tags": [["name": "a", "unknown": "1"], ["name": "b", "unknown": "2"]]])
            let changed = try await notes.update("n", default: Tags()) { $0 }
            XCTAssertEqual(try changed.document, try stored.document)
        }
    }

    func testValuesOfADictionaryGetTheDefaultsOfItsExample() async throws {
        try await withDatabase { db, _ in
            let old = try await db.collection().insert(["ada": ["color": "red"]])
            XCTAssertEqual(try old.decode(default: ["": Tag(name: "new")]), ["ada": Tag(name: "new", color: "red")])
        }
    }

    func testAnInfiniteDateIsRefusedWithAMessageForUsers() async throws {
        try await withDatabase { db, _ in
            do {
                try await db.collection().insert(["due": Date(timeIntervalSince1970: .infinity)])
                XCTFail("the invalid document was stored")
            } catch {
                XCTAssertTrue(error.localizedDescription.hasPrefix("invalid_argument: field due"), "\(error)")
            }
        }
    }

    /// Starts a task for each write, as a text field does.
    private actor Screen {
        func type(into notes: DocumentCollection) async throws {
            var writes: [Task<Record, any Error>] = []
            for n in 0..<Int64(60) {
                writes.append(Task { try await self.save(n, notes) })
            }
            for write in writes { _ = try await write.value }
        }

        private(set) var begun: [Int64] = []

        private func save(_ n: Int64, _ notes: DocumentCollection) async throws -> Record {
            begun.append(n)
            if n % 3 == 0 { return try await notes.update("n", default: ["n": n]) { _ in ["n": n] } }
            return try await notes.put("n", ["n": n])
        }
    }

    func testWritesOfOneKeyTakeEffectInTheOrderInWhichAnActorBeganThem() async throws {
        try await withDatabase { db, _ in
            let (notes, screen) = (try await db.createCollection("notes", revisions: true), Screen())
            try await screen.type(into: notes)
            let stored = try await notes.history("n").compactMap { try $0.decode([String: Int64].self)["n"] }
            let begun = await screen.begun
            XCTAssertEqual(stored, begun)
        }
    }

    func testInsertionsAndErasuresKeepTheirPlaceAmongTheWritesOfTheirKeys() async throws {
        try await AppTests.typeAndErase()
    }

    func testTheErasureOfAPersonAwaitsEarlierWrites() async throws {
        try await AppTests.writeAndErasePerson()
    }

    @MainActor
    private static func writeAndErasePerson() async throws {
        let db = try await Database.open(":memory:")
        let posts = try await db.createCollection("posts", revisions: true)
        _ = try await posts.setSchema(["properties": ["user": ["x-subject": true]]])
        let slow: @Sendable (Record?) async throws -> [String: String] = { _ in
            // The function is slow, so that a later write could pass it.
            try await letTimePass(.milliseconds(100))
            return ["user": "ada"]
        }
        var writes = [Task { _ = try await posts.update("p", slow) }]
        writes.append(Task { _ = try await posts.insert(["user": "ada"]) })
        writes.append(Task { _ = try await db.eraseSubject("ada", reason: "request") })
        for write in writes { try await write.value }
        let left = try await posts.count()
        XCTAssertEqual(left, 0)
        try await db.close()
    }

    func testABlockedEndingOfOneHandleDoesNotDelayAnother() async throws {
        let (stalled, other) = (try await Database.open(":memory:"), try await Database.open(":memory:"))
        let open = try await stalled.begin()
        open.calls.endings.suspend()
        let failure = await code { _ = try await other.begin().commit() }
        open.calls.endings.resume()
        XCTAssertNil(failure)
        await open.rollback()
        try await stalled.close()
        try await other.close()
    }

    @MainActor
    private static func typeAndErase() async throws {
        let db = try await Database.open(":memory:")
        let notes = try await db.createCollection("notes", revisions: true)
        var writes = [Task { _ = try await notes.insert(["text": String(repeating: "x", count: 100_000)], key: "a") }]
        for n in 0..<16 { writes.append(Task { _ = try await notes.put(n < 8 ? "a" : "b", ["text": "old"]) }) }
        writes.append(Task { _ = try await notes.erase(["b", "a", "b"], reason: "request", allRevisions: true) })
        writes.append(Task { _ = try await notes.put("b", ["text": "new"]) })
        for write in writes { try await write.value }
        let left = try await notes.changes().all().map { try $0.document }
        XCTAssertEqual(left, [["text": "new"]])

        writes = (0..<8).map { n in Task { _ = try await notes.put("c", ["n": n]) } }
        writes.append(Task { _ = try await db.dropCollection("notes") })
        for write in writes { try await write.value }
        try await db.close()
    }

    func testTheWarningOfAQueryGoesToTheApp() async throws {
        let (warnings, sink) = AsyncStream<String>.makeStream()
        let before = Database.onWarning
        Database.onWarning = { sink.yield($0) }
        defer { Database.onWarning = before }
        try await withDatabase { db, _ in
            try await db.collection().insertMany([["postage": "9,50"], ["postage": "10,00"]])
            _ = try await db.collection().find(sort: ["postage"]).all()
        }
        sink.finish()
        let isReported = await warnings.contains { $0.hasPrefix("\"postage\" is ordered by its characters") }
        XCTAssertTrue(isReported)
    }

    func testTheHandlerGetsTheCodeAndTheFieldOfAWarningOnceForEachCollection() async throws {
        let (warnings, sink) = AsyncStream<Warning>.makeStream()
        let before = Database.warningHandler
        Database.warningHandler = { sink.yield($0) }
        defer { Database.warningHandler = before }
        try await withDatabase { db, _ in
            for name in ["letters", "parcels"] {
                let collection = try await db.createCollection(name)
                try await collection.insertMany([["fee": "9,50"], ["fee": "10,00"]])
                _ = try await collection.find(sort: ["fee"]).all()
                _ = try await collection.find(sort: ["fee"]).all()
            }
        }
        sink.finish()
        var codes: [String] = []
        for await warning in warnings where warning.field == "fee" { codes.append(warning.code) }
        XCTAssertEqual(codes, ["unfit_values", "unfit_values"])
    }

    func testDifferencesHaveValuesAndEachArgumentSelectsThem() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            let due = Value.timestamp(Timestamp(micros: 0))
            let first = try await notes.put("a", ["dueAt": due])
            let second = try await notes.put("a", ["size": 1.0])
            try await notes.put("b", ["size": 2])

            let change = try await notes.diffRevisions("a")
            XCTAssertEqual(change.timestamp, second.timestamp)
            XCTAssertEqual(change.fields.map(\.before), [due, Optional<Value>.none])
            XCTAssertEqual(change.fields.map(\.after), [Optional<Value>.none, Value.double(1)])
            let added = try await notes.diffRevisions("a", from: 0, to: 1)
            XCTAssertEqual(added.fields.map(\.field), ["dueAt"])

            let between = try await notes.diff(after: .seq(first.seq), until: .seq(second.seq))
            XCTAssertEqual(between, [change])
            let selected = [try await notes.diff(), try await notes.diff(key: "b"), try await notes.diff(limit: 1)]
            XCTAssertEqual(selected.map { $0.compactMap(\.key) }, [["a", "b"], ["b"], ["a"]])
        }
    }
}
