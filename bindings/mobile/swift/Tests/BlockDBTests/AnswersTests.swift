import Foundation
import XCTest

@testable import BlockDB

private let customer: Document = ["customer": 17]

/// Runs `test` with a provable collection and the verifier key.
private func withPayments(_ test: (Collection, String) async throws -> Void) async throws {
    let db = try await Database.open(":memory:")
    let payments = try await db.createCollection("payments", provable: true)
    try await payments.createIndex("by_customer", fields: ["customer"])
    try await payments.makeProvable("by_customer", sum: "amount")
    try await test(payments, db.verifierKey())
    try await db.close()
}

/// The parts of answers that the scenarios cannot show: long sums and the options of the check.
final class AnswersTests: XCTestCase {
    func testASumHasMoreDigitsThanADecimal() async throws {
        try await withPayments { payments, key in
            let zeros = String(repeating: "0", count: 29)
            for amount in ["1\(zeros)", "0.\(zeros)1"] {
                let payment: Document = ["customer": 17, "amount": .string(amount)]
                try await payments.insert(payment)
            }
            let totals = try await payments.countVerified(customer, sum: "amount")
            XCTAssertEqual(totals, VerifiedCount(count: 2, sum: "1\(zeros).\(zeros)1"))
            let answer = try await payments.proveFind(customer, sum: "amount")
            let checked = try Database.checkAnswer(answer, verifierKey: key, filter: customer, sum: "amount")
            XCTAssertEqual(checked.sum, totals.sum)
            XCTAssertEqual(checked.filter, customer)
        }
    }

    func testTotalsDoNotPassForRecords() async throws {
        try await withPayments { payments, key in
            try await payments.insert(customer)
            let totals = try await payments.proveFind(customer, totals: true)
            let refused = await code { _ = try Database.checkAnswer(totals, verifierKey: key, filter: customer) }
            XCTAssertEqual(refused, "integrity_violation")
        }
    }

    func testAnAuditorNeedsAuditsWithTheStatement() async throws {
        try await withPayments { payments, key in
            try await payments.insert(customer)
            let answer = try await payments.proveFind(customer)
            let auditor = key.components(separatedBy: "\n")[0]
            let alone = await code { _ = try Database.checkAnswer(answer, verifierKey: key, auditor: auditor) }
            XCTAssertEqual(alone, "invalid_argument")
            let unsigned = await code {
                _ = try Database.checkAnswer(answer, verifierKey: key, auditor: auditor, audits: "")
            }
            XCTAssertEqual(unsigned, "unverified")
        }
    }
}
