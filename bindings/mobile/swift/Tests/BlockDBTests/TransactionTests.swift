import Foundation
import XCTest

@testable import BlockDB

/// Counts how often a transaction runs.
private actor Runs {
    private(set) var count = 0
    func add() { count += 1 }
}

/// An error of the application that hides its cause.
private struct TransferFailed: Error {}

/// Transactions that do not end with the commit of their first attempt.
final class TransactionTests: XCTestCase {
    func testATransactionThatHasExpiredIsNotReportedAsCommitted() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            let late = await code {
                try await db.transaction(timeoutMs: 50) { tx in
                    try await tx.collection("notes").put("n", ["n": 1])
                    try await letTimePass(.milliseconds(300))  // The transaction expires.
                }
            }
            XCTAssertEqual(late, "transaction_expired")
            let found = try await notes.get("n")
            XCTAssertNil(found)
        }
    }

    func testALockTimeoutThatIsCaughtIsNotReportedAsCommitted() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            let holder = try await db.begin()
            try await holder.collection("notes").put("held", ["n": 1])
            let caught = await code {
                try await db.transaction(lockTimeoutMs: 20) { tx in
                    let own = tx.collection("notes")
                    try await own.put("free", ["n": 2])
                    let refused = await code { try await own.put("held", ["n": 2]) }
                    XCTAssertEqual(refused, "lock_timeout")
                }
            }
            XCTAssertEqual(caught, "lock_timeout")
            try await holder.commit()
            let found = try await notes.get("free")
            XCTAssertNil(found)
        }
    }

    func testAWriteThroughTheDatabaseInsideAFunctionIsRejected() async throws {
        try await withDatabase { db, _ in try await rejectsOwnWrites(db) }
    }

    func testAWriteThroughAConnectionInsideAFunctionIsRejected() async throws {
        try await temporary { folder in
            let server = try await Server(folder: folder)
            let db = try await Database.connect(server.url)
            try await rejectsOwnWrites(db)
            try await db.close()
        }
    }

    func testATransactionSpansTheGroupsOfACluster() async throws {
        try await temporary { folder in
            let cluster = try await Cluster(folder: folder)
            defer { cluster.stop() }
            try cluster.run("cluster", "add-groups", "2")
            try cluster.run("create", "orders", "--group", "1")
            try cluster.run("create", "stock", "--group", "2")
            let db = try await Database.connect(cluster.urls)
            try await db.transaction { tx in
                try await tx.collection("orders").insert(["item": "lamp"], key: "first")
                try await tx.collection("stock").insert(["left": 4], key: "lamp")
            }
            for (name, key) in [("orders", "first"), ("stock", "lamp")] {
                var keys: [String] = []
                for try await record in db.collection(name).scan() { keys.append(record.key) }
                XCTAssertEqual(keys, [key])
            }
            try await db.close()
        }
    }

    private func rejectsOwnWrites(_ db: Database) async throws {
        let notes = try await db.createCollection("notes", revisions: true)
        // The commit fails if a call is rejected only after a wait; see `waitForLockWaiter`.
        let other = try await db.transaction { tx -> Task<Record, any Error> in
            try await tx.collection("notes").put("n", ["n": 1])
            let writes: [() async throws -> Void] = [
                { try await notes.put("n", ["n": 2]) },
                { try await notes.insert(["n": 2]) },
                { try await notes.insertMany([["n": 2]]) },
                { try await notes.update("other") { _ in ["n": 2] } },
                { _ = try await db.run([["op": "insert", "collection": "notes", "document": ["n": 2]]]) },
                { try await db.transaction { _ in } },
            ]
            for write in writes {
                do {
                    try await write()
                    XCTFail("the write was not rejected")
                } catch BlockDBError.invalidArgument(let failure) {
                    XCTAssertTrue(failure.detail.contains("inside of a transaction"), failure.detail)
                }
            }
            let found = try await notes.get("n")
            XCTAssertNil(found)
            // The function does not wait for this task, so the task may write.
            let other = Task { try await notes.put("n", ["n": 3]) }
            try await waitForLockWaiter(db)
            return other
        }
        let written = try await other.value
        XCTAssertEqual(written.revision, 2)
        let inUpdate = await code { try await notes.update("n") { _ in try await notes.insert(["n": 2]).document } }
        XCTAssertEqual(inUpdate, "invalid_argument")
        let count = try await notes.count()
        XCTAssertEqual(count, 1)
    }

    func testAFunctionThatReturnsLazyWritesCommitsNothing() async throws {
        try await withDatabase { db, _ in
            let notes = try await db.createCollection("notes", revisions: true)
            let refused = await code {
                _ = try await db.transaction { tx in
                    let own = tx.collection("notes")
                    try await own.put("n", ["n": 1])
                    return own.scan().map { try await own.put($0.key, ["n": 2]) }
                }
            }
            XCTAssertEqual(refused, "invalid_argument")
            let count = try await notes.count()
            XCTAssertEqual(count, 0)
        }
    }

    func testContendedTransactionsAllCommit() async throws {
        try await withDatabase { db, _ in
            let counters = try await db.createCollection("counters", revisions: true)
            try await counters.put("c", ["n": 0])
            try await withThrowingTaskGroup(of: Void.self) { group in
                for _ in 0..<20 {
                    group.addTask {
                        try await db.transaction { tx in
                            let counter = tx.collection("counters")
                            let n = try await counter.get("c")!.decode([String: Int].self)["n"]!
                            try await counter.put("c", ["n": n + 1])
                        }
                    }
                }
                try await group.waitForAll()
            }
            let counted = try await counters.get("c")!.decode([String: Int].self)["n"]
            XCTAssertEqual(counted, 20)
        }
    }

    /// Runs a transaction that loses a deadlock against an older one, and throws `replacement` instead of this error.
    /// Returns the number of attempts.
    private func deadlock(_ db: Database, throwing replacement: any Error) async throws -> Int {
        _ = try await db.createCollection("notes", revisions: true)
        let older = try await db.begin()
        try await older.collection("notes").put("a", ["n": 1])
        let runs = Runs()
        let younger = Task {
            try await db.transaction { tx in
                await runs.add()
                do {
                    for key in ["b", "a"] { try await tx.collection("notes").put(key, ["n": 2]) }
                } catch BlockDBError.deadlock {
                    throw replacement
                }
            }
        }
        try await waitForLockWaiter(db)
        try await older.collection("notes").put("b", ["n": 1])
        try await older.commit()
        try await younger.value
        return await runs.count
    }

    func testATransactionRunsAgainAfterADeadlockThatItHasWrapped() async throws {
        try await withDatabase { db, _ in
            let attempts = try await deadlock(db, throwing: TransferFailed())
            XCTAssertEqual(attempts, 2)
            let written = try await db.collection("notes").get("a")?.document
            XCTAssertEqual(written, ["n": 2])
        }
    }

    func testATransactionDoesNotRunAgainAfterACancellation() async throws {
        try await withDatabase { db, _ in
            let thrown = await code { _ = try await deadlock(db, throwing: CancellationError()) }
            XCTAssertEqual(thrown, "\(CancellationError())")
            let written = try await db.collection("notes").get("a")?.document
            XCTAssertEqual(written, ["n": 1])
        }
    }

    func testATransactionThatAlwaysConflictsIsGivenUpWhenItsTimeIsOver() async throws {
        try await withDatabase { db, _ in
            let (runs, begun) = (Runs(), Date())
            let last = await code {
                try await db.transaction(timeoutMs: 300) { (_: Transaction) async throws -> Void in
                    await runs.add()
                    throw BlockDBError(code: "conflict", detail: "once more", retryable: true)
                }
            }
            XCTAssertEqual(last, "conflict")
            XCTAssertGreaterThanOrEqual(Date().timeIntervalSince(begun), 0.3)
            let count = await runs.count
            XCTAssertGreaterThanOrEqual(count, 6)
        }
    }

    func testATransactionRunsMoreThanSixTimesBeforeItsTimeIsOver() async throws {
        try await withDatabase { db, _ in
            let runs = Runs()
            try await db.transaction(timeoutMs: 3_600_000) { (_: Transaction) async throws -> Void in
                await runs.add()
                let count = await runs.count
                if count < 8 { throw BlockDBError(code: "conflict", detail: "once more", retryable: true) }
            }
            let count = await runs.count
            XCTAssertEqual(count, 8)
        }
    }
}
