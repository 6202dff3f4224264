/// An index that `Database.createCollection` declares.
public struct Index: Hashable, Sendable {
    /// The name of the index.
    public let name: String
    /// Dotted paths. A leading `-` sorts in descending order.
    public let fields: [String]
    /// No two records may have the same values.
    public let unique: Bool
    /// Leave out records that have none of the fields.
    public let sparse: Bool
    /// Do not wait until the index is built.
    public let background: Bool

    public init(_ name: String, fields: [String], unique: Bool = false, sparse: Bool = false, background: Bool = false) {
        self.name = name
        self.fields = fields
        self.unique = unique
        self.sparse = sparse
        self.background = background
    }

    /// The index with the names of the engine.
    var arguments: Document {
        [
            "name": .string(name),
            "fields": .array(fields.map(Value.string)),
            "unique": .bool(unique),
            "sparse": .bool(sparse),
            "background": .bool(background),
        ]
    }
}
