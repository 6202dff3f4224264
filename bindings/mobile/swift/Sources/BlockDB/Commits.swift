import BlockDBNative

/// What one transaction or batch has changed in the collections of a feed.
public struct Commit: Sendable {
    /// What it has removed. Apply them before the records.
    public let removals: [FeedRemoval]
    /// What it has written.
    public let records: [Record]
    /// The `after` that continues with the next commit.
    public let cursor: String

    init(_ native: NativeCommit) {
        removals = native.removals.map(FeedRemoval.init)
        records = native.records.map(Record.init)
        cursor = native.cursor
    }
}

/// Records that have left the database. A copy must delete them too.
public struct FeedRemoval: Sendable {
    /// `erasure`, `expiry`, `drop` or `purge`.
    public let kind: String
    /// The name of their collection.
    public let collection: String
    /// Whether all records of the collection are gone. Both lists are then empty.
    public let isWholeCollection: Bool
    /// The ranges of their `seq`.
    public let positions: [ClosedRange<Int64>]
    /// The keys whose newest revision is among them, unless the keys are personal.
    public let goneKeys: [String]

    init(_ native: NativeRemoval) {
        kind = native.kind
        collection = native.collection
        isWholeCollection = native.isWholeCollection
        positions = native.positions.map { $0.first...$0.last }
        goneKeys = native.goneKeys
    }
}

/// The commits of a feed. A live one ends when its task is cancelled, or when the database is closed.
public struct Commits: AsyncSequence, AsyncIteratorProtocol, Sendable {
    public typealias Element = Commit

    let native: NativeCommits

    public func makeAsyncIterator() -> Commits { self }

    public mutating func next() async throws -> Commit? {
        let native = native
        let found: NativeCommit? = try await withTaskCancellationHandler {
            try await loose.waiting(writes: false) { try native.nextCommit() }
        } onCancel: {
            native.stop()
        }
        return found.map(Commit.init)
    }
}
