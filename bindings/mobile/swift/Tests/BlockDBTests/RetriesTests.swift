import XCTest

@testable import BlockDB

/// Request ids and outages, as far as the scenarios cannot show them.
final class RetriesTests: XCTestCase {
    private struct Counter: Codable { let n: Int64 }

    /// The error that a call throws.
    private func failure(_ call: () async throws -> Void) async throws -> BlockDBError {
        var thrown: BlockDBError?
        do { try await call() } catch let error as BlockDBError { thrown = error }
        return try XCTUnwrap(thrown)
    }

    func testTheFunctionOfACommittedTransactionDoesNotRunAgain() async throws {
        try await withDatabase { db, _ in
            _ = try await db.createCollection("payments")
            let request = Counter(n: 1)
            let key = try await db.transaction(requestId: "t-1", request: request) { try await $0.collection("payments").insert(request) }
            let error = try await failure { try await db.transaction(requestId: "t-1", request: request) { _ in XCTFail("it has run") } }
            XCTAssertEqual(error.reason, "already_committed")
            XCTAssertEqual(error.commit?.records.map(\.key), [key])
            let reused = try await failure { try await db.transaction(requestId: "t-1", request: ["n": 2]) { _ in XCTFail("it has run") } }
            XCTAssertEqual(reused.reason, "request_id_reused")
        }
    }

    func testARepeatedUpdateReturnsTheFirstRecord() async throws {
        try await withDatabase { db, _ in
            let counters = try await db.createCollection("counters", revisions: true)
            let first = try await counters.update("visits", default: Counter(n: 0), requestId: "v-1") { Counter(n: $0.n + 1) }
            let again = try await counters.update("visits", default: Counter(n: 0), requestId: "v-1") { Counter(n: $0.n + 1) }
            XCTAssertEqual(again, first)
        }
    }

    func testARefusedBulkInsertHasTheNumberOfStoredRecords() async throws {
        try await withDatabase { db, _ in
            let events = try await db.createCollection("events")
            let items = ["a", "b", "c", "a"].map { (key: $0 as String?, document: Counter(n: 1)) }
            let error = try await failure { try await events.insertMany(items, batch: 2) }
            XCTAssertEqual(error.inserted, 2)
            XCTAssertFalse(error.outcomeUnknown)
        }
    }

    func testAWriteWithoutAnAnswerIsNotRetryable() async throws {
        try await temporary { folder in
            let server = try await Server(folder: folder)
            var connected: Database?
            try await waitUntil("the server responds in time") { () async throws -> Bool in
                connected = try? await Database.connect(server.url, timeoutMs: 1000)
                return connected != nil
            }
            let db = try XCTUnwrap(connected)
            server.freeze()
            let error = try await failure { try await db.collection().insert(Counter(n: 1)) }
            XCTAssertTrue(error.outcomeUnknown && !error.retryable, "\(error)")
            try await db.close()
            withExtendedLifetime(server) {}
        }
    }
}
