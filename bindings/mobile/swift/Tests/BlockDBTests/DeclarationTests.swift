import XCTest

@testable import BlockDB

/// A collection is declared with its schema and its indexes.
final class DeclarationTests: XCTestCase {
    func testAnIndexWithAMisspeltNameIsRefused() async throws {
        try await withDatabase { db, _ in
            let schema: Document = ["properties": ["email": ["type": "string"]]]
            do {
                _ = try await db.createCollection("users", schema: schema, indexes: [Index("by_email", fields: ["emial"])])
                XCTFail("the index was accepted")
            } catch BlockDBError.invalidArgument(let failure) {
                XCTAssertTrue(failure.detail.contains("did you mean \"email\"?"), failure.detail)
            }
        }
    }

    func testTheErrorOfAUniqueValueNamesTheFieldAndTheIndex() async throws {
        try await withDatabase { db, _ in
            let users = try await db.createCollection("users", indexes: [Index("by_email", fields: ["email"], unique: true)])
            try await users.insert(["email": "ada@example.org"])
            do {
                try await users.insert(["email": "ada@example.org"])
                XCTFail("the duplicate was stored")
            } catch BlockDBError.duplicateKey(let failure) {
                XCTAssertEqual(failure.errors, [Violation(path: "email", rule: "unique", found: "by_email")])
            }
        }
    }
}
