import Foundation

@testable import BlockDB

/// The arguments of a command, by name.
struct Arguments {
    let fields: Document

    init(_ fields: Document) { self.fields = fields }

    var document: Document { object("document")! }
    var requestId: String? { text("request_id") }

    func text(_ name: String) -> String? { if case .string(let text)? = fields[name] { text } else { nil } }
    func number(_ name: String) -> Int64? { if case .int(let number)? = fields[name] { number } else { nil } }
    func flag(_ name: String) -> Bool? { if case .bool(let flag)? = fields[name] { flag } else { nil } }
    func bytes(_ name: String) -> Data? { if case .binary(let bytes)? = fields[name] { bytes } else { nil } }
    func object(_ name: String) -> Document? { fields[name]?.fields }
    func list(_ name: String) -> [Value] { if case .array(let items)? = fields[name] { items } else { [] } }
    func texts(_ name: String) -> [String] { list(name).compactMap { if case .string(let text) = $0 { text } else { nil } } }

    var collections: [String] { fields["on"] == nil ? ["*"] : texts("on") }

    var indexes: [Index] {
        list("indexes").map { Arguments($0.fields) }.map { index in
            Index(
                index.text("name")!, fields: index.texts("fields"), unique: index.flag("unique") ?? false,
                sparse: index.flag("sparse") ?? false)
        }
    }

    func place(_ name: String) -> LogPlace? {
        switch fields[name] {
        case .int(let seq)?: .seq(seq)
        case .timestamp(let time)?: .time(time)
        default: nil
        }
    }

    /// The moment in `as_of` or `as_of_seq`.
    var moment: LogPlace? {
        let time = text("as_of").flatMap { ISO8601DateFormatter().date(from: $0) }
        return number("as_of_seq").map(LogPlace.seq) ?? time.map { .time(Timestamp($0)) }
    }

    typealias Aggregate = (
        Document, [String], String?, String?, String?, [String], [String], [String], [String], [String], [String], Int64?
    ) async throws -> [Document]

    func aggregate(_ aggregate: Aggregate) async throws -> [Document] {
        try await aggregate(
            object("filter") ?? [:], texts("by"), text("per"), text("time"), text("time_zone"), texts("sum"), texts("min"),
            texts("max"), texts("avg"), texts("distinct"), texts("sort"), number("limit"))
    }

    func scan(_ scan: (String?, String?, String?, Int64?, Bool) -> Records) -> Records {
        scan(text("prefix"), text("start"), text("end"), number("limit"), flag("reverse") ?? false)
    }

    func find(_ find: (Document, [String], [String], Int64?) -> Records) -> Records {
        find(object("filter") ?? [:], texts("sort"), texts("fields"), number("limit"))
    }
}

extension Value {
    var fields: Document { if case .object(let fields) = self { fields } else { [:] } }
}
