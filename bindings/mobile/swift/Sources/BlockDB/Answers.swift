import BlockDBNative
import Foundation

// Answers, which prove that nothing was left out.

extension Collection {
    /// Makes an index provable, and with it the collection. `sum` is the field that totals add up. From now on, a record
    /// is refused if it has an array in a field of the index, or another value than an amount or null in `sum`.
    @discardableResult
    public func makeProvable(_ index: String, sum: String? = nil) async throws -> IndexInfo {
        var arguments: Document = ["collection": .string(name), "index": .string(index)]
        arguments["sum"] = sum.map(Value.string)
        return try report(await answerOf(native, calls, "collection.make_provable", arguments))
    }

    /// Returns an answer: all records of `filter`, with the proof that nothing was left out. `Database.checkAnswer` needs
    /// only the answer and a verifier key. The filter is a condition on `$key`, or has equalities on the first fields of a
    /// provable index and at most one range or `$prefix` on the next one.
    ///
    /// `history` proves all revisions of one key. `totals` proves only the count and the sum; `sum` implies it, and names
    /// the field. Leaves after `asOfSeq` are ignored. `since` is an earlier checkpoint, as in `prove`. `last` uses the last
    /// statement that witnesses have cosigned, or else the last one: this writes nothing, and the answer can be older.
    public func proveFind(
        _ filter: Document,
        history: Bool = false,
        totals: Bool = false,
        sum: String? = nil,
        asOfSeq: Int64? = nil,
        since: String? = nil,
        last: Bool = false
    ) async throws -> Data {
        let text = try Value.object(filter).json()
        let question = NativeQuestion(filter: text, history: history, totals: totals, sum: sum, asOfSeq: asOfSeq)
        return try await calls.away { try native.proveFind(collection: name, question: question, since: since, last: last) }
    }

    /// Returns the records of `filter` as `proveFind` proves them, each page verified. The result is complete only if the
    /// sequence ends without an error. Erased revisions are left out. Fails with `unverified` without a verifier key.
    public func findVerified(_ filter: Document, history: Bool = false, asOfSeq: Int64? = nil) -> Records {
        Records {
            try native.findVerified(collection: name, matching: Value.object(filter).json(), history: history, asOfSeq: asOfSeq)
        }
    }

    /// Returns the number of records of `filter`, and the sum of their field `sum`, verified like `findVerified`.
    public func countVerified(_ filter: Document, sum: String? = nil) async throws -> VerifiedCount {
        let text = try Value.object(filter).json()
        return try await calls.away { try report(native.countVerified(collection: name, matching: text, sum: sum)) }
    }
}

extension Database {
    /// Checks an answer of `Collection.proveFind` offline. The arguments up to `witnesses` are those of `check`. With
    /// `since`, the answer must also be complete for all leaves of this checkpoint. It must be of `collection`, and
    /// complete up to `completeUntil`.
    ///
    /// `filter` or `key`, with `history`, `totals`, `sum` and `asOfSeq`, is the question that you expect. The answer to
    /// another one throws `integrity_violation`. `auditor` is the line with the key of an auditor who must have signed the
    /// statement, and `audits` the text of the monitor's file. `unverified` means that something is missing: a key, the
    /// last pages, a signature, or leaves of `since`.
    public static func checkAnswer(
        _ answer: Data,
        verifierKey: String? = nil,
        since: String? = nil,
        origin: String? = nil,
        key: String? = nil,
        witnesses: Int64 = 0,
        filter: Document? = nil,
        history: Bool = false,
        totals: Bool = false,
        sum: String? = nil,
        asOfSeq: Int64? = nil,
        auditor: String? = nil,
        audits: String? = nil,
        collection: String? = nil,
        completeUntil: Timestamp? = nil
    ) throws -> CheckedAnswer {
        let expected = ReceiptOptions(
            verifierKey: verifierKey, since: since, origin: origin, key: key, witnesses: witnesses, collection: collection)
        let text = try filter.map { try Value.object($0).json() }
        let question = NativeQuestion(filter: text, history: history, totals: totals, sum: sum, asOfSeq: asOfSeq)
        let checked = try crossing {
            try checkAnswerOffline(
                answer: answer, options: expected, question: question, auditor: auditor, audits: audits,
                completeUntil: completeUntil?.description)
        }
        return try CheckedAnswer(checked)
    }
}

/// The verified number of records, and the sum of a field.
public struct VerifiedCount: Codable, Hashable, Sendable {
    /// Number of records.
    public let count: Int64
    /// The exact sum as decimal text, because it can have more digits than a `Decimal`. Nil if no sum was requested.
    public let sum: String?
}

/// A revision in an answer whose document was erased. The leaf `erasureSeq` orders the erasure, and has the `reason`.
public struct ErasedRevision: Codable, Hashable, Sendable {
    public let key: String
    public let seq: Int64
    public let revision: Int64
    public let erasureSeq: Int64
    public let reason: String
}

/// The verified content of an answer. Unless `auditor` is set, or you have audited the statement yourself, its
/// completeness is the operator's signed word.
public struct CheckedAnswer: Hashable, Sendable {
    /// Origin of the log, `<name>/<database>/<collection>`.
    public let origin: String
    /// The collection. Compare it with the requested one.
    public let collection: String
    /// The filter of the question. Compare it with yours, or give yours to the check.
    public let filter: Document
    /// `records`, `history` or `totals`.
    public let form: String
    /// The leaves after this one were ignored.
    public let asOfSeq: Int64?
    /// The records, in the order of their keys or of the index's fields. Totals have none.
    public let records: [Record]
    /// The revisions of keys that belong to the result, but whose documents were erased.
    public let erasedRevisions: [ErasedRevision]
    /// Number of `records`, or the count of totals.
    public let count: Int64
    /// The exact sum as decimal text, if totals have one.
    public let sum: String?
    /// The field of this sum.
    public let sumField: String?
    /// The answer is complete for this many leaves of the log.
    public let covered: Int64
    /// Time of the last leaf that the statement covers.
    public let time: Timestamp
    /// Size of the signed checkpoint in leaves. If it equals `covered`, the answer is current for it.
    public let size: Int64
    /// Position of the statement in the log.
    public let statementSeq: Int64
    /// Number of erased records of the whole collection. Indexes and personal keys leave them out.
    public let erased: Int64
    /// Number of configured witnesses that cosigned the checkpoint. Witnesses do not audit.
    public let witnesses: Int64
    /// The auditor who has built the maps again and has signed the statement, if the check has required one.
    public let auditor: String?
    /// Position of the answer's checkpoint relative to yours: `same`, `ahead` or `behind`.
    public let since: String?
    /// Which earlier log of this name the log replaces, and whether it continues it, in words.
    public let replaces: String?
    /// What is proven and what is not. Its warnings also go to `Database.onWarning`.
    public let assessment: Assessment

    init(_ native: NativeCheckedAnswer) throws {
        origin = native.origin
        collection = native.collection
        filter = try Value.document(native.filter)
        form = native.form
        asOfSeq = native.asOfSeq
        records = native.records.map(Record.init)
        erasedRevisions = try report(native.erasedRevisions)
        count = native.count
        sum = native.sum
        sumField = native.sumField
        covered = native.covered
        time = Timestamp(micros: native.timeUs)
        size = native.size
        statementSeq = native.statementSeq
        erased = native.erased
        witnesses = native.witnesses
        auditor = native.auditor
        since = native.since
        replaces = native.replaces
        assessment = try assessed(native.assessment)
    }
}
