import Foundation
import Notes
import XCTest

@testable import BlockDB

private func publish(_ note: String, in place: String) throws {
    let lines = note.components(separatedBy: "\n")
    let log = "\(place)/\(lines[0])"
    let size = String(repeating: "0", count: 20 - lines[1].count) + lines[1]
    try FileManager.default.createDirectory(atPath: log, withIntermediateDirectories: true)
    try Data(note.utf8).write(to: URL(fileURLWithPath: "\(log)/\(size).checkpoint"))
}

/// Compares databases with the checkpoints in a folder.
final class PublishedTests: XCTestCase {
    func testALogContainsItsPublishedCheckpointAndAForkDoesNot() async throws {
        try await temporary { (folder: String) async throws -> Void in
            let audit = "\(folder)/audit"
            try FileManager.default.createDirectory(atPath: audit, withIntermediateDirectories: true)
            let empty = try await Database.open("\(folder)/data")
            let missing = await code { _ = try await empty.verifyPublished(audit) }
            XCTAssertEqual(missing, "not_found")
            try await empty.close()
            try FileManager.default.copyItem(atPath: "\(folder)/data", toPath: "\(folder)/fork")

            let db = try await Database.open("\(folder)/data")
            _ = try await db.collection("default").insert(Note(text: "here"))
            let note = try await db.collection("default").checkpoint()
            try publish(note, in: audit)
            let key = try await db.verifierKey()
            let found = try await db.verifyPublished(audit, collection: "default", verifierKey: key)
            XCTAssertEqual(found, PublishedReport(checkpoints: 1, logs: 1, notChecked: []))
            try await db.close()

            let fork = try await Database.open("\(folder)/fork")
            _ = try await fork.collection("default").insert(Note(text: "there"))
            _ = try await fork.collection("default").checkpoint()
            let refused = await code { _ = try await fork.verifyPublished(audit, evidence: "\(folder)/found") }
            XCTAssertEqual(refused, "integrity_violation")
            XCTAssertTrue(FileManager.default.fileExists(atPath: "\(folder)/found.evidence-1"))
            try await fork.close()
        }
    }
}
