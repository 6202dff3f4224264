import Foundation
import XCTest

@testable import BlockDB

/// Creates a database with `notes` notes and one more, as a killed writer leaves it. Returns its folder.
private func killed(_ folder: String, notes: Int) async throws -> String {
    let copy = "\(folder)/killed"
    let db = try await Database.open("\(folder)/db")
    let collection = try await db.createCollection("notes", sealIntervalMs: 0)
    let documents = (1...notes).map { ["n": $0] }
    try await collection.insertMany(documents)
    try await collection.insert(["n": 0], key: "last")
    try FileManager.default.copyItem(atPath: "\(folder)/db", toPath: copy)
    try await db.close()
    return copy
}

/// Runs `act`. Returns its result, and the text that was written to standard error meanwhile.
private func printed<T>(_ folder: String, _ act: () async throws -> T) async throws -> (T, String) {
    let url = URL(fileURLWithPath: "\(folder)/printed")
    try Data().write(to: url)
    let file = try FileHandle(forWritingTo: url)
    let usual = dup(STDERR_FILENO)
    dup2(file.fileDescriptor, STDERR_FILENO)
    defer {
        dup2(usual, STDERR_FILENO)
        close(usual)
        try? file.close()
    }
    let result = try await act()
    return (result, try String(contentsOf: url, encoding: .utf8))
}

/// How far commit times are ahead of the clock, in milliseconds.
private func timesAheadMs(_ db: Database) async throws -> Int64? {
    let stats = try await db.stats()
    guard case .int(let ahead)? = stats["times_ahead_ms"] else { return nil }
    return ahead
}

/// Opening a database after a kill, a damaged write, a wrong clock or a restore.
final class RecoveryTests: XCTestCase {
    func testADamagedLastWriteIsPrintedAndReportedInRecovery() async throws {
        try await temporary { folder in
            let path = try await killed(folder, notes: 1)
            let names = try FileManager.default.contentsOfDirectory(atPath: "\(path)/log")
            let newest = names.filter { $0.hasPrefix("wal_") }.max()!
            let log = URL(fileURLWithPath: "\(path)/log/\(newest)")
            var bytes = [UInt8](try Data(contentsOf: log))
            let last = bytes.lastIndex(where: { $0 != 0 })!
            bytes[last] ^= 0x80
            try Data(bytes).write(to: log)

            let (db, text) = try await printed(folder) { try await Database.open(path) }
            let recovery = try XCTUnwrap(db.recovery)
            XCTAssertTrue(recovery.damagedWrite)
            XCTAssertFalse(recovery.clean)
            XCTAssertGreaterThan(recovery.logBytesCut, 0)
            XCTAssertEqual(recovery.warnings.count, 1)
            let lines = recovery.warnings.map { "blockdb: warning: \($0)\n" }.joined()
            XCTAssertTrue(text.contains(lines), text)
            try await db.close()
        }
    }

    func testVerifyHashesTheRecordsThatAKilledWriterLeft() async throws {
        try await temporary { folder in
            let path = try await killed(folder, notes: 1500)
            let db = try await Database.open(path, readOnly: true)
            let count = try await db.collection("notes").count()
            XCTAssertEqual(count, 1501)
            let report = try await db.verify()
            let notes = report.collections.first(where: { $0.name == "notes" })
            XCTAssertEqual(notes?.records, 1501)
            try await db.close()
        }
    }

    /// `tests/ahead/db` was written with a clock that was a hundred years ahead.
    func testTimesAheadOfTheClockAreReportedUntilARestoreLeavesThemOut() async throws {
        try await temporary { folder in
            let written = try source("ahead/db").path
            try FileManager.default.copyItem(atPath: written, toPath: "\(folder)/ahead")
            let db = try await Database.open("\(folder)/ahead")
            let recovery = try XCTUnwrap(db.recovery)
            XCTAssertLessThan(recovery.clockAheadMs, 0)
            try await db.collection("events").insert(["n": 1])
            let ahead = try await timesAheadMs(db)
            XCTAssertGreaterThan(try XCTUnwrap(ahead), 0)
            try await db.backup(dir: "\(folder)/backup")
            try await db.close()

            try await Database.restore(from: "\(folder)/backup", to: "\(folder)/again", blocks: ["events": 1])
            let again = try await Database.open("\(folder)/again")
            try await again.collection("events").insert(["n": 1])
            let later = try await timesAheadMs(again)
            XCTAssertLessThan(try XCTUnwrap(later), 60_000)
            try await again.close()
        }
    }

    func testAReaderAcceptsAPlaceThatItDoesNotSeeYet() async throws {
        try await temporary { folder in
            let made = try await Database.open("\(folder)/db")
            _ = try await made.createCollection("notes")
            try await made.close()
            let db = try await Database.open("\(folder)/db")
            let reader = try await Database.open("\(folder)/db", readOnly: true)
            let newest = try await db.collection("notes").insert(["n": 1])
            let place = "\(newest.seq)@\(newest.timestamp)"
            let later = try await reader.collection("notes").changes(after: place).all()
            XCTAssertEqual(later.count, 0)
            try await reader.close()
            try await db.close()
        }
    }

    func testTheDamageOfABackupIsFoundAndThenRepaired() async throws {
        try await temporary { folder in
            let db = try await Database.open("\(folder)/db")
            let backup = "\(folder)/backup"
            try await db.backup(dir: backup)
            try FileManager.default.removeItem(atPath: "\(backup)/shard/0/restart")
            let damaged = try await Database.verifyBackup(backup)
            XCTAssertEqual(damaged.states.map { $0.isPartial }, [false])
            XCTAssertEqual(damaged.faults.count, 1)
            try await db.backup(dir: backup)
            let repaired = try await Database.verifyBackup(backup)
            XCTAssertTrue(repaired.faults.isEmpty)
            try await db.close()
        }
    }

    func testAPlaceIsRefusedAfterARestore() async throws {
        try await temporary { folder in
            let db = try await Database.open("\(folder)/db")
            let notes = try await db.createCollection("notes")
            try await db.backup(dir: "\(folder)/backup")
            let lost = try await notes.insert(["n": 0])
            let place = "\(lost.seq)@\(lost.timestamp)"
            try await db.close()

            try await Database.restore(from: "\(folder)/backup", to: "\(folder)/restored")
            let again = try await Database.open("\(folder)/restored")
            let restored = again.collection("notes")
            for n in 1...5 { try await restored.insert(["n": n]) }
            let changes = await code { _ = try await restored.changes(after: place).all() }
            XCTAssertEqual(changes, "precondition_failed")
            let watch = await code { _ = try await restored.watch(after: place) }
            XCTAssertEqual(watch, "precondition_failed")
            try await again.close()
        }
    }
}
