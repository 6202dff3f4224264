import XCTest

@testable import BlockDB

/// Records as the argument of a write, and as items of a feed.
final class RecordTests: XCTestCase {
    func testARecordDoesNotCompileAsTheDocumentOfAWrite() {
        XCTAssertFalse(Record.self is any Encodable.Type)
    }

    func testEachFeedContinuesAfterTheCursorOfItsItem() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes")
            let first = try await notes.insert(["n": 1])
            let second = try await notes.insert(["n": 2])
            let item = try await notes.changes(after: nil).first()
            XCTAssertEqual(item, first)

            let cursor = try await db.changes(prefix: "notes").first()?.cursor
            let feeds = [
                notes.changes(after: item?.cursor), db.changes(prefix: "notes", after: cursor),
            ]
            for feed in feeds {
                let rest = try await feed.all()
                XCTAssertEqual(rest, [second])
            }
            let watches = [try await notes.watch(after: item?.cursor), try await db.watch(prefix: "notes", after: cursor)]
            for watch in watches {
                var items = watch.makeAsyncIterator()
                let next = try await items.next()
                XCTAssertEqual(next, second)
            }
        }
    }
}
