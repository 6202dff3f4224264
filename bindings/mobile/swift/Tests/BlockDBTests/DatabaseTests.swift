import BlockDBNative
import Foundation
import Notes
import XCTest

@testable import BlockDB

private struct Photo: Codable, Equatable {
    var title: String
    var taken: Date
    var bytes: Data
    var ratio: Double
    var count: Int?
    var tags: [String: [Int]]
}

private struct Counter: Codable, Sendable {
    var n = 0
}

final class DatabaseTests: XCTestCase {
    func testNotesAreWrittenReadAndScanned() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true, ifNotExists: true)
            try await notes.put("n-1", Note(text: "hi"), expect: 0)
            try await notes.put("n-1", Note(text: "hi", done: true), expect: 1)
            let newest = try await notes.get("n-1")?.decode(Note.self)
            XCTAssertEqual(newest, Note(text: "hi", done: true))
            let conflict = await code { try await notes.put("n-1", Note(text: "no"), expect: 1) }
            XCTAssertEqual(conflict, "precondition_failed")
            var seen: [String] = []
            for try await record in notes.scan(prefix: "n-") { seen.append(record.key) }
            XCTAssertEqual(seen, ["n-1"])
        }
    }

    #if !os(iOS)
    func testAnotherProcessUsesTheSameFolder() async throws {
        try await temporary { folder in
            let db = try await Database.open("\(folder)/data", shared: true)
            let command = Process()
            command.executableURL = URL(fileURLWithPath: try XCTUnwrap(environment["BLOCKDB_COMMAND"]))
            command.arguments = ["--db", "\(folder)/data", "insert", "default", "{\"text\":\"there\"}"]
            try command.run()
            command.waitUntilExit()
            XCTAssertEqual(command.terminationStatus, 0)
            let count = try await db.collection("default").count()
            XCTAssertEqual(count, 1)
            try await db.close()
        }
    }
    #endif

    func testDocumentsComeBackAsTheyWentIn() async throws {
        try await withDatabase { db, _ in
            let photos = try await db.createCollection("photos")
            let document: Document = [
                "text": "ä \" \u{0} 𝄞", "int": .int(.min), "whole": 3.0, "small": .double(.leastNonzeroMagnitude), "yes": true, "nothing": nil,
                "list": [1, "two", [3]], "object": ["a": ["b": 1]], "bytes": .binary(Data([0, 255, 7])),
                "time": .timestamp(Timestamp(micros: 1_769_860_800_123_456)), "old": .timestamp(Timestamp(micros: -1)),
            ]
            try await photos.insert(document, key: "d")
            let found = try await photos.get("d")?.document
            XCTAssertEqual(found, document)
            let photo = Photo(
                title: "sea", taken: Timestamp(micros: 1_769_860_800_123_456).date, bytes: Data([1, 2]), ratio: 2,
                count: nil, tags: ["a": [1, 2]])
            try await photos.insert(photo, key: "p")
            let record = try await photos.get("p")!
            XCTAssertEqual(try record.decode(Photo.self), photo)
            XCTAssertEqual(try record.document["ratio"], 2.0)
            XCTAssertEqual(try record.document["taken"], .timestamp(Timestamp(micros: 1_769_860_800_123_456)))
            XCTAssertThrowsError(try record.decode(Note.self)) { XCTAssert("\($0)".contains("text"), "\($0)") }
            for refused in [["a": Double.nan], ["a": Double.infinity]] {
                let refusal = await code { try await photos.insert(refused) }
                XCTAssertEqual(refusal, "invalid_argument")
            }
            let price = await code { try await photos.insert(["price": Decimal.nan]) }
            XCTAssertEqual(price, "invalid_argument")
            let bill = ["price": Decimal(string: "9.99")!]
            _ = try await photos.insert(bill)
            let cheap = try await photos.findOne(["price": ["$lt": .decimal(20)]])
            XCTAssertEqual(try cheap?.document["price"], .string("9.99"))
            XCTAssertEqual(try cheap?.decode([String: Decimal].self), bill)
            let negative = await code { _ = try await photos.scan(limit: -1).all() }
            XCTAssertEqual(negative, "invalid_argument")
        }
    }

    func testLongAnswersComeInPagesAndInOrder() async throws {
        try await withDatabase { db, _ in
            let events = try await db.createCollection("events")
            let items = (1000..<4000).map { (key: "e-\($0)" as String?, document: ["n": $0]) }
            let result = try await events.insertMany(items)
            XCTAssertEqual(result.inserted, 3000)
            let keys = try await events.scan().all().map(\.key)
            XCTAssertEqual(keys, items.map { $0.key! })
            let half = try await events.find(["n": ["$gte": 2500]]).all().count
            XCTAssertEqual(half, 1500)
        }
    }

    func testASecondCloseDoesNothingAndOtherCallsFailWithClosed() async throws {
        try await withDatabase { db, folder in
            let notes = try await db.createCollection("notes")
            let locked = await code { _ = try await Database.open("\(folder)/data", durability: "none") }
            XCTAssertEqual(locked, "locked")
            try await Database.open("\(folder)/data").close()
            try await db.close()
            try await db.close()
            let closed = await code { try await notes.insert(Note(text: "late")) }
            XCTAssertEqual(closed, "closed")
            try await Database.open("\(folder)/data").close()
        }
    }

    func testACallThatWaitsForALockCanBeCancelledAtOnceAndLeavesNothing() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            try await notes.put("n-1", Note(text: "old"))
            let holder = try await db.begin()
            try await holder.collection("notes").put("n-1", Note(text: "held"))
            let waiter = Task { try await notes.put("n-1", Note(text: "waits"), expect: 1) }
            try await waitForLockWaiter(db)
            waiter.cancel()
            let result = await waiter.result
            XCTAssertThrowsError(try result.get()) { XCTAssert($0 is CancellationError) }
            try await holder.commit()
            let text = try await notes.get("n-1")?.decode(Note.self).text
            XCTAssertEqual(text, "held")
        }
    }

    func testConcurrentUpdatesTakeTurnsAndNoneIsLost() async throws {
        try await withDatabase { db, _ in
            let counters = try await db.createCollection("counters", revisions: true)
            try await withThrowingTaskGroup(of: Void.self) { group in
                for n in 0..<60 {
                    group.addTask {
                        _ = try await counters.update("c\(n % 3)", default: Counter()) { Counter(n: $0.n + 1) }
                    }
                }
                try await group.waitForAll()
            }
            let sums = try await counters.scan().all().map { try $0.decode(Counter.self).n }
            XCTAssertEqual(sums, [20, 20, 20])
            let last = try await db.transaction { tx in
                try await tx.collection("counters").findOne(["n": 20], sort: ["-$key"])?.key
            }
            XCTAssertEqual(last, "c2")
        }
    }

    func testAWatchReturnsCommittedRecordsAndEndsWhenItIsCancelled() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes")
            var watch = try await notes.watch().makeAsyncIterator()
            try await notes.insert(Note(text: "1"), key: "1")
            let heard = try await watch.next()?.key
            XCTAssertEqual(heard, "1")
            let (begun, begin) = AsyncStream<Void>.makeStream()
            let idle = Task {
                defer { begin.finish() }
                let feed = try await db.watch()
                begin.finish()
                for try await record in feed { XCTFail("the watch returned an unexpected record: \(record)") }
            }
            for await _ in begun {}
            // Nothing else ends this watch.
            idle.cancel()
            _ = await idle.result
        }
    }

    func testEveryReceiptHasTheExpectedResult() throws {
        let keys = try JSONDecoder().decode([String: String].self, from: Data(contentsOf: source("vectors/keys.json")))
        let cases = try String(contentsOf: source("vectors/receipt.jsonl"), encoding: .utf8)
        var verdicts = [true: 0, false: 0]
        for line in cases.split(separator: "\n") {
            let one = try Value.document(String(line))
            func text(_ name: String) -> String? { if case .string(let text)? = one[name] { text } else { nil } }
            func number(_ name: String) -> Int64? { if case .int(let number)? = one[name] { number } else { nil } }
            let receipt = text("receipt").flatMap { Data(base64Encoded: $0) } ?? Data(text("json")!.utf8)
            let checked = try? Database.check(
                receipt, verifierKey: keys[text("keys")!], since: text("since"), origin: text("origin"), key: text("key"),
                witnesses: number("witnesses_min") ?? 0)
            XCTAssertEqual(one["valid"], .bool(checked != nil), text("name")!)
            if let checked {
                XCTAssertEqual(one["expect"]?["seq"], .int(checked.record.seq), text("name")!)
                XCTAssertEqual(one["expect"]?["size"], .int(checked.size), text("name")!)
            }
            verdicts[checked != nil]! += 1
        }
        XCTAssert(verdicts[true]! >= 100 && verdicts[false]! >= 800, "\(verdicts)")
    }

    func testEveryCodeHasACaseOfItsOwn() {
        for code in errorCodes() { XCTAssertEqual(BlockDBError(code: code, detail: "why").code, code) }
    }

    /// Tests the example application of docs/guides/swift.md.
    func testADeviceSendsEachNoteToTheServerOnce() async throws {
        try await temporary { folder in
            let server = try await Server(folder: folder)
            let remote = try await Database.connect(server.url)
            let ledger = try await Ledger(folder: "\(folder)/device")
            for n in 0..<250 { try await ledger.write("n-\(n % 50)", Note(text: "text \(n)")) }
            let (first, second) = (try await ledger.sync(with: remote), try await ledger.sync(with: remote))
            XCTAssertEqual([first, second], [250, 0])
            try await ledger.db.close()
            let db = try await Database.open("\(folder)/device")
            try await db.collection("state").put("synced", ["seq": 0])
            try await db.close()
            let again = try await Ledger(folder: "\(folder)/device")
            let sent = try await again.sync(with: remote)
            XCTAssertEqual(sent, 0)
            let kept = try await remote.collection("changes").count()
            XCTAssertEqual(kept, 250)
            try await again.db.close()
            try await remote.close()
            withExtendedLifetime(server) {}
        }
    }
}
