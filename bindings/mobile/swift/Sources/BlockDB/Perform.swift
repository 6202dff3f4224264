import BlockDBNative

// Operations that the engine executes by their name. `core/src/api/operation` describes their arguments and answers.

/// The short operations that change something. A cancelled task awaits them like other writes.
private let writes: Set = [
    "database.create_collection", "database.drop_collection", "database.erase_subject", "database.expire",
    "collection.configure", "collection.set_schema", "collection.drop_index", "collection.hold", "collection.release",
]

/// Executes an operation such as `collection.due`. Returns the answer as JSON.
func answerOf(_ native: NativeDatabase, _ calls: Calls, _ operation: String, _ arguments: Document) async throws -> String {
    let text = try Value.object(arguments).json()
    let perform: @Sendable () throws -> String = { try native.perform(operation: operation, arguments: text) }
    // A cancelled task does not await an index build, but the build must not begin after its next call.
    if operation == "collection.create_index" { return try await calls.waiting(.calls, writes: false, perform) }
    return writes.contains(operation) ? try await calls.waiting(.calls, perform) : try await calls.away(.calls, perform)
}

/// Converts the field `name` of an answer. The field must not be null, and `T` must not be optional.
func partOf<T: Decodable>(_ answer: String, _ name: String) throws -> T {
    let fields = try Value.document(answer)
    let part: Value = fields[name] ?? .null
    return try report(part.json())
}

/// Checks that the argument `name` is not negative.
func natural(_ name: String, _ number: Int64) throws -> Value {
    guard number >= 0 else { throw invalid("\(name) cannot be negative, found \(number)") }
    return .int(number)
}
