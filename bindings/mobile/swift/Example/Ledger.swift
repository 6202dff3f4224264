import BlockDB
import Foundation

public struct Note: Codable, Hashable, Sendable {
    public var text: String
    public var done = false
    public var deletedAt: Date?

    public init(text: String, done: Bool = false) { (self.text, self.done) = (text, done) }
}

/// One change of a note, as the server keeps it.
public struct Change: Codable, Sendable {
    public let note: String
    public let revision: Int64
    public let content: Note
}

/// The notes of this device: all of them, with their history, whether or not there is a network.
public struct Ledger: Sendable {
    public let db: Database
    public let notes: DocumentCollection
    private let state: DocumentCollection

    public init(folder: String, masterKey: String? = nil) async throws {
        db = try await Database.open(folder, masterKey: masterKey)
        notes = try await db.createCollection("notes", revisions: true, ifNotExists: true, endedField: "deletedAt")
        state = try await db.createCollection("state", revisions: true, ifNotExists: true)
    }

    public func write(_ id: String, _ note: Note) async throws { try await notes.put(id, note) }

    public func delete(_ id: String) async throws {
        try await notes.update(id, default: Note(text: "")) { found in
            var note = found
            note.deletedAt = Date()
            return note
        }
    }

    /// The notes for the screen, again after each change.
    public func list() -> LiveResults { notes.live(sort: ["$key"]) }

    /// Sends the changes that the server lacks. One that was sent before is refused as a duplicate.
    public func sync(with server: Database) async throws -> Int64 {
        let log = try await server.createCollection("changes", ifNotExists: true)
        let device = try await notes.describe().id
        var sent: Int64 = 0
        while true {
            let synced = try await state.get("synced")?.decode([String: Int64].self)["seq"] ?? 0
            let changes = try await notes.changes(after: .seq(synced), limit: 100).all()
            guard let last = changes.last else { return sent }
            // After a restore, new changes can reuse a `seq`. The timestamp keeps their keys unique.
            let items = try changes.map { change in
                let content = try change.decode(default: Note(text: ""))
                return (
                    key: "\(device)/\(change.seq)@\(change.timestamp)" as String?,
                    document: Change(note: change.key, revision: change.revision, content: content)
                )
            }
            let result = try await log.insertMany(items, onError: .skip)
            if let refused = result.errors.first(where: { $0.code != "duplicate_key" }) {
                throw SyncError(detail: refused.detail)
            }
            sent += result.inserted
            try await state.put("synced", ["seq": last.seq])
        }
    }
}

/// The server refused a change.
public struct SyncError: Error {
    public let detail: String
}
