import Foundation

// Converts Codable types to documents. `Date` and `Timestamp` are stored as timestamps, `Data` as binary, and
// `Decimal` as decimal text.

extension Value {
    /// Converts any Encodable to a value. Throws `invalid_argument` with the name of a field that cannot be stored.
    init(_ value: some Encodable) throws {
        let place = Place()
        do {
            try place.encode(value, [])
        } catch EncodingError.invalidValue(_, let context) {
            throw invalid("field \(context.codingPath.dotted): \(context.debugDescription)")
        }
        self = place.value
    }

    /// Converts a map or a Codable struct to the JSON text of a document.
    static func documentJSON(_ document: some Encodable) throws -> String {
        let value = try Value(document)
        guard case .object = value else { throw invalid("a document must have fields, found \(type(of: document))") }
        return try value.json()
    }
}

extension [any CodingKey] {
    var dotted: String { map { $0.intValue.map(String.init) ?? $0.stringValue }.joined(separator: ".") }
}

/// A value that is being built.
private final class Place {
    // These are not the cases of an enum, because taking a collection out of its case would copy it for each new item.
    private var single: Value?
    private var items: [Place]?
    private var fields: [String: Place] = [:]

    var value: Value { single ?? items.map { .array($0.map(\.value)) } ?? .object(fields.mapValues(\.value)) }

    var count: Int { items?.count ?? 0 }

    func beginArray() { if items == nil { (single, items) = (nil, []) } }

    func field(_ name: String) -> Place {
        (single, items) = (nil, nil)
        let place = fields[name] ?? Place()
        fields[name] = place
        return place
    }

    func append() -> Place {
        let place = Place()
        beginArray()
        items?.append(place)
        return place
    }

    func set(_ value: Value) { (single, items) = (value, nil) }

    func encode<T: Encodable>(_ value: T, _ path: [any CodingKey]) throws {
        func refuse(_ why: String) -> EncodingError {
            .invalidValue(value, .init(codingPath: path, debugDescription: why))
        }
        switch value {
        case let value as Value: set(value)
        case let text as String: set(.string(text))
        case let flag as Bool: set(.bool(flag))
        case let date as Date: set(.timestamp(Timestamp(date)))
        case let time as Timestamp: set(.timestamp(time))
        case let bytes as Data: set(.binary(bytes))
        case let url as URL: set(.string(url.absoluteString))
        case let number as Decimal:
            guard number.isFinite else { throw refuse("a document cannot contain \(number)") }
            set(.string(number.description))
        case let number as any BinaryInteger:
            guard let number = Int64(exactly: number) else { throw refuse("the integer exceeds 64 bits") }
            set(.int(number))
        case let number as Double:
            guard number.isFinite else { throw refuse("a document cannot contain \(number)") }
            set(.double(number))
        case let number as Float:
            // Convert a Float by its decimal text, so that 0.1 stays 0.1.
            guard number.isFinite, let exact = Double(number.description) else { throw refuse("\(number) is invalid") }
            set(.double(exact))
        default: try value.encode(to: Writer(place: self, codingPath: path))
        }
    }
}

private struct Writer: Encoder {
    let place: Place
    let codingPath: [any CodingKey]
    let userInfo: [CodingUserInfoKey: Any] = [:]

    func container<Key: CodingKey>(keyedBy type: Key.Type) -> KeyedEncodingContainer<Key> {
        KeyedEncodingContainer(FieldWriter(place: place, codingPath: codingPath))
    }

    func unkeyedContainer() -> any UnkeyedEncodingContainer {
        place.beginArray()
        return ItemWriter(place: place, codingPath: codingPath)
    }

    func singleValueContainer() -> any SingleValueEncodingContainer { ValueWriter(place: place, codingPath: codingPath) }
}

private struct FieldWriter<Key: CodingKey>: KeyedEncodingContainerProtocol {
    let place: Place
    let codingPath: [any CodingKey]

    func encodeNil(forKey key: Key) { place.field(key.stringValue).set(.null) }

    func encode<T: Encodable>(_ value: T, forKey key: Key) throws {
        try place.field(key.stringValue).encode(value, codingPath + [key])
    }

    func nestedContainer<Nested: CodingKey>(keyedBy type: Nested.Type, forKey key: Key) -> KeyedEncodingContainer<Nested> {
        Writer(place: place.field(key.stringValue), codingPath: codingPath + [key]).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) -> any UnkeyedEncodingContainer {
        Writer(place: place.field(key.stringValue), codingPath: codingPath + [key]).unkeyedContainer()
    }

    func superEncoder() -> any Encoder { Writer(place: place.field("super"), codingPath: codingPath) }

    func superEncoder(forKey key: Key) -> any Encoder {
        Writer(place: place.field(key.stringValue), codingPath: codingPath + [key])
    }
}

private struct ItemWriter: UnkeyedEncodingContainer {
    let place: Place
    let codingPath: [any CodingKey]
    var count: Int { place.count }

    private var next: Writer { Writer(place: place.append(), codingPath: codingPath + [Position(place.count - 1)]) }

    func encodeNil() { place.append().set(.null) }

    func encode<T: Encodable>(_ value: T) throws {
        let next = next
        try next.place.encode(value, next.codingPath)
    }

    func nestedContainer<Nested: CodingKey>(keyedBy type: Nested.Type) -> KeyedEncodingContainer<Nested> {
        next.container(keyedBy: type)
    }

    func nestedUnkeyedContainer() -> any UnkeyedEncodingContainer { next.unkeyedContainer() }

    func superEncoder() -> any Encoder { next }
}

private struct ValueWriter: SingleValueEncodingContainer {
    let place: Place
    let codingPath: [any CodingKey]

    func encodeNil() { place.set(.null) }

    func encode<T: Encodable>(_ value: T) throws { try place.encode(value, codingPath) }
}

/// The index of an item in an array.
struct Position: CodingKey {
    let intValue: Int?
    var stringValue: String { String(intValue ?? 0) }

    init(_ index: Int) { intValue = index }
    init?(intValue: Int) { self.intValue = intValue }
    init?(stringValue: String) { nil }
}

extension Value: Encodable {
    /// Used only by other coders. BlockDB's own encoder takes the value directly.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        switch self {
        case .null: try container.encodeNil()
        case .bool(let value): try container.encode(value)
        case .int(let value): try container.encode(value)
        case .double(let value): try container.encode(value)
        case .string(let value): try container.encode(value)
        case .binary(let value): try container.encode(value)
        case .timestamp(let value): try container.encode(value)
        case .array(let value): try container.encode(value)
        case .object(let value): try container.encode(value)
        }
    }
}

extension Timestamp: Encodable {
    /// Used only by other coders: RFC 3339.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(description)
    }
}
