import BlockDBNative
import Foundation

/// One revision of a document, with its key and its position in the collection's log. It is not `Encodable`, so that
/// no write stores these properties as a document. To store a record again, pass its `document`.
public struct Record: Hashable, Sendable {
    /// The collection's name.
    public let collection: String
    /// The key.
    public let key: String
    /// Sequence number. It orders and identifies the records of a collection, but does not count them. It is 0 for
    /// uncommitted writes that a transaction reads.
    public let seq: Int64
    /// Revision of the key, from 1.
    public let revision: Int64
    /// Commit time, according to the writer's clock.
    public let timestamp: Timestamp
    /// Version of the schema with which the document was checked.
    public let schema: Int64?
    /// Id of the transaction that wrote the record.
    public let transaction: String?
    /// Authenticated user who wrote the record.
    public let actor: String?
    /// The document as JSON text, with `{"$binary": …}` and `{"$timestamp": …}`.
    public let documentJSON: String
    /// Position after this record, if it is an item of a feed. Pass it as `after` to continue the feed.
    public let cursor: String?

    init(_ native: NativeRecord) {
        collection = native.collection
        key = native.key
        seq = native.seq
        revision = native.revision
        timestamp = Timestamp(micros: native.timestampUs)
        schema = native.schema
        transaction = native.transaction
        actor = native.actor
        documentJSON = native.document
        cursor = native.cursor
    }

    /// Compares all properties except `cursor`. A record is the same whether a feed or another call has returned it.
    public static func == (one: Record, other: Record) -> Bool {
        one.collection == other.collection && one.key == other.key && one.seq == other.seq
            && one.revision == other.revision && one.timestamp == other.timestamp && one.schema == other.schema
            && one.transaction == other.transaction && one.actor == other.actor && one.documentJSON == other.documentJSON
    }

    public func hash(into hasher: inout Hasher) {
        hasher.combine(collection)
        hasher.combine(key)
        hasher.combine(revision)
    }

    /// The document as values. It is parsed on each access.
    public var document: Document {
        get throws { try Value.document(documentJSON) }
    }

    /// Converts the document to a Decodable type.
    public func decode<T: Decodable>(_ type: T.Type = T.self) throws -> T {
        try Value.object(document).decode(type)
    }

    /// Like `decode`, for a record from before a property was added. The property gets its value in `defaults`, because Swift's
    /// decoding ignores the default values of a declaration. The first item of an array in `defaults` serves for all its items,
    /// and the value of the first key of a dictionary for all other keys.
    public func decode<T: Codable>(default defaults: T) throws -> T {
        try Value.object(document).decode(T.self, defaults: Value(defaults))
    }
}

/// A page of a result, and the cursor for the next page (nil after the last page).
public struct Page: Hashable, Sendable {
    public let records: [Record]
    public let nextCursor: String?
}

/// What a bulk insert does with a rejected item.
public enum OnError: Sendable {
    /// Throw an error. Nothing of the item's batch is stored.
    case stop
    /// Skip the item and continue.
    case skip
}

/// A position in a collection's log: a sequence number, or a time. Everything committed until the time precedes the
/// position.
public enum LogPlace: Hashable, Sendable, ExpressibleByIntegerLiteral {
    case seq(Int64)
    case time(Timestamp)

    public init(integerLiteral seq: Int64) { self = .seq(seq) }

    var word: String {
        switch self {
        case .seq(let seq): String(seq)
        case .time(let time): time.description
        }
    }
}

/// The verified content of a receipt: the record is in the log. A receipt never proves that a record is the newest of
/// its key.
public struct Checked: Hashable, Sendable {
    /// Origin of the log, `<name>/<database>/<collection>`.
    public let origin: String
    /// The collection. Compare it with the requested one.
    public let collection: String
    /// The record. Compare its key with the requested one. Its document is empty if the receipt omits it.
    public let record: Record
    /// Size of the signed checkpoint in leaves.
    public let size: Int64
    /// Number of configured witnesses that cosigned the checkpoint.
    public let witnesses: Int64
    /// Whether the receipt contains the document, and it matches the leaf.
    public let bodyMatches: Bool
    /// Result for the COSE receipt: `absent`, `path_holds` or `signed`.
    public let cose: String
    /// Id of the block, if the receipt proves it.
    public let block: Int64?
    /// Position of the receipt's checkpoint relative to yours: `same`, `ahead` or `behind`.
    public let since: String?
    /// Which earlier log of this name the log replaces, and whether it continues it, in words.
    public let replaces: String?
    /// What is proven and what is not. Its warnings also go to `Database.onWarning`.
    public let assessment: Assessment

    init(_ native: NativeChecked) throws {
        origin = native.origin
        collection = native.collection
        record = Record(native.record)
        size = native.size
        witnesses = native.witnesses
        bodyMatches = native.bodyMatches
        cose = native.cose
        block = native.block
        since = native.since
        replaces = native.replaces
        assessment = try assessed(native.assessment)
    }
}

/// Reads an assessment, and reports its warnings.
func assessed(_ json: String) throws -> Assessment {
    let assessment: Assessment = try report(json)
    for requirement in assessment.requirements where requirement.isWarning {
        Warnings.shared.warn(message: requirement.text)
    }
    return assessment
}
