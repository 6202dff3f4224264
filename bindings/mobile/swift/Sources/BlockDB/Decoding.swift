import Foundation

// Converts documents to Codable types. Encoding.swift does the reverse.

extension Value {
    /// Converts the value to any Decodable type. Throws `invalid_argument` with the name of a field that does not
    /// match. `spelling` converts the name of a property to that of its field. `defaults` has the values of missing
    /// fields that are not optional.
    func decode<T: Decodable>(
        _ type: T.Type, defaults: Value? = nil, spelling: @escaping (String) -> String = { $0 }
    ) throws -> T {
        do {
            return try Reading(value: self, codingPath: [], spelling: spelling, defaults: defaults).decode(type)
        } catch let error as DecodingError {
            throw invalid(error.sentence)
        }
    }
}

/// Marks dictionaries, whose field names are data.
private protocol Mapping {}
extension Dictionary: Mapping {}

extension DecodingError {
    fileprivate var sentence: String {
        switch self {
        case .keyNotFound(let key, let context): "the field \((context.codingPath + [key]).dotted) is missing"
        case .typeMismatch(_, let context), .valueNotFound(_, let context), .dataCorrupted(let context):
            "field \(context.codingPath.dotted): \(context.debugDescription)"
        @unknown default: "\(self)"
        }
    }
}

private struct Reading: Decoder {
    let value: Value
    let codingPath: [any CodingKey]
    let spelling: (String) -> String
    var defaults: Value?
    let userInfo: [CodingUserInfoKey: Any] = [:]

    func mismatch<T>(_ type: T.Type) -> DecodingError {
        .typeMismatch(type, .init(codingPath: codingPath, debugDescription: "\(value) is not of type \(type)"))
    }

    func decode<T: Decodable>(_ type: T.Type) throws -> T {
        let found: Any? =
            switch (type, value) {
            case (is Value.Type, _): value
            case (is String.Type, .string(let text)): text
            case (is URL.Type, .string(let text)): URL(string: text)
            case (is Bool.Type, .bool(let flag)): flag
            case (is Date.Type, .timestamp(let time)): time.date
            case (is Timestamp.Type, .timestamp(let time)): time
            case (is Timestamp.Type, .string(let text)): Timestamp(text).flatMap { $0.description == text ? $0 : nil }
            case (is Data.Type, .binary(let bytes)): bytes
            case (is Double.Type, .double(let number)): number
            case (is Double.Type, .int(let number)): Double(exactly: number)
            case (is Decimal.Type, .string(let text)): Double(text).flatMap { _ in Decimal(string: text) }
            case (is Decimal.Type, .double(let number)): Decimal(string: number.description)
            case (is Decimal.Type, .int(let number)): Decimal(number)
            case (is Float.Type, .double(let number)): Float(number)
            case (is Float.Type, .int(let number)): Float(exactly: number)
            case (let integer as any FixedWidthInteger.Type, .int(let number)): integer.init(exactly: number)
            default: nil
            }
        // If `T` is optional, a missing `found` would be a `T` too.
        if let found, let found = found as? T { return found }
        let isPlain = type is String.Type || type is Bool.Type || type is any Numeric.Type
        if isPlain || type is URL.Type || type is Date.Type || type is Timestamp.Type || type is Data.Type {
            throw mismatch(type)
        }
        var reading = self
        if type is any Mapping.Type, case .object(let fields) = value, case .object(let examples)? = defaults,
            let example = examples.min(by: { $0.key < $1.key })?.value
        {
            reading.defaults = .object(examples.merging(fields.mapValues { _ in example }) { own, _ in own })
        }
        return try type.init(from: reading)
    }

    func container<Key: CodingKey>(keyedBy type: Key.Type) throws -> KeyedDecodingContainer<Key> {
        guard case .object(let fields) = value else { throw mismatch(Document.self) }
        return KeyedDecodingContainer(FieldReader(fields: fields, codingPath: codingPath, spelling: spelling, defaults: defaults))
    }

    func unkeyedContainer() throws -> any UnkeyedDecodingContainer {
        guard case .array(let items) = value else { throw mismatch([Value].self) }
        var reader = ItemReader(items: items, codingPath: codingPath, spelling: spelling)
        if case .array(let examples)? = defaults { reader.defaults = examples.first }
        return reader
    }

    func singleValueContainer() -> any SingleValueDecodingContainer { ValueReader(reading: self) }
}

private struct FieldReader<Key: CodingKey>: KeyedDecodingContainerProtocol {
    let fields: Document
    let codingPath: [any CodingKey]
    let spelling: (String) -> String
    let defaults: Value?
    var allKeys: [Key] { fields.keys.compactMap(Key.init(stringValue:)) }

    private func reading(_ key: any CodingKey) throws -> Reading {
        let fallback = defaults?[key.stringValue]
        guard let value = fields[spelling(key.stringValue)] ?? fallback else {
            throw DecodingError.keyNotFound(key, .init(codingPath: codingPath, debugDescription: "missing"))
        }
        return Reading(value: value, codingPath: codingPath + [key], spelling: spelling, defaults: fallback)
    }

    func contains(_ key: Key) -> Bool { fields[spelling(key.stringValue)] != nil }

    func decodeNil(forKey key: Key) throws -> Bool { try reading(key).value == .null }

    func decode<T: Decodable>(_ type: T.Type, forKey key: Key) throws -> T { try reading(key).decode(type) }

    func nestedContainer<Nested: CodingKey>(
        keyedBy type: Nested.Type, forKey key: Key
    ) throws -> KeyedDecodingContainer<Nested> {
        try reading(key).container(keyedBy: type)
    }

    func nestedUnkeyedContainer(forKey key: Key) throws -> any UnkeyedDecodingContainer {
        try reading(key).unkeyedContainer()
    }

    func superDecoder() throws -> any Decoder {
        Reading(value: fields["super"] ?? .null, codingPath: codingPath, spelling: spelling)
    }

    func superDecoder(forKey key: Key) throws -> any Decoder { try reading(key) }
}

private struct ItemReader: UnkeyedDecodingContainer {
    let items: [Value]
    let codingPath: [any CodingKey]
    let spelling: (String) -> String
    var defaults: Value?
    var currentIndex = 0
    var count: Int? { items.count }
    var isAtEnd: Bool { currentIndex == items.count }

    private func reading() throws -> Reading {
        let path = codingPath + [Position(currentIndex)]
        guard !isAtEnd else {
            throw DecodingError.valueNotFound(Value.self, .init(codingPath: path, debugDescription: "the list has ended"))
        }
        return Reading(value: items[currentIndex], codingPath: path, spelling: spelling, defaults: defaults)
    }

    private mutating func taking<T>(_ take: (Reading) throws -> T) throws -> T {
        let taken = try take(reading())
        currentIndex += 1
        return taken
    }

    mutating func decodeNil() throws -> Bool {
        guard try reading().value == .null else { return false }
        currentIndex += 1
        return true
    }

    mutating func decode<T: Decodable>(_ type: T.Type) throws -> T { try taking { try $0.decode(type) } }

    mutating func nestedContainer<Nested: CodingKey>(keyedBy type: Nested.Type) throws -> KeyedDecodingContainer<Nested> {
        try taking { try $0.container(keyedBy: type) }
    }

    mutating func nestedUnkeyedContainer() throws -> any UnkeyedDecodingContainer {
        try taking { try $0.unkeyedContainer() }
    }

    mutating func superDecoder() throws -> any Decoder { try taking { $0 } }
}

private struct ValueReader: SingleValueDecodingContainer {
    let reading: Reading
    var codingPath: [any CodingKey] { reading.codingPath }

    func decodeNil() -> Bool { reading.value == .null }

    func decode<T: Decodable>(_ type: T.Type) throws -> T { try reading.decode(type) }
}

extension Value: Decodable {
    /// Used only by other coders. BlockDB's own decoder takes the value directly.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        if container.decodeNil() {
            self = .null
        } else if let flag = try? container.decode(Bool.self) {
            self = .bool(flag)
        } else if let number = try? container.decode(Int64.self) {
            self = .int(number)
        } else if let number = try? container.decode(Double.self) {
            self = .double(number)
        } else if let text = try? container.decode(String.self) {
            self = .string(text)
        } else if let items = try? container.decode([Value].self) {
            self = .array(items)
        } else {
            self = .object(try container.decode(Document.self))
        }
    }
}

extension Timestamp: Decodable {
    /// Used only by other coders: RFC 3339 in UTC with microseconds.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        guard let time = Timestamp(try container.decode(String.self)) else {
            throw DecodingError.dataCorruptedError(in: container, debugDescription: "invalid timestamp")
        }
        self = time
    }
}
