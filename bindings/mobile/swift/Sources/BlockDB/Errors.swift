import BlockDBNative
import Foundation

/// Any error of BlockDB, with one case per error code.
///
/// ```swift
/// do {
///     try await notes.insert(Note(text: "hi"), key: "n-1")
/// } catch BlockDBError.duplicateKey(let failure) {
///     print(failure.detail)
/// }
/// ```
public enum BlockDBError: Error, Hashable, Sendable {
    /// An argument is invalid; the detail contains its name.
    case invalidArgument(Failure)
    /// The call had no valid credentials.
    case unauthenticated(Failure)
    /// The user does not have the required permission.
    case permissionDenied(Failure)
    /// The database was opened read-only.
    case readOnly(Failure)
    /// The record, block, index or database does not exist.
    case notFound(Failure)
    /// The collection does not exist.
    case collectionNotFound(Failure)
    /// The key already exists; records are never overwritten. With the reason `already_committed`, the `requestId` was committed.
    case duplicateKey(Failure)
    /// A collection with this name already exists.
    case collectionExists(Failure)
    /// A retention rule or a legal hold forbids the operation.
    case retained(Failure)
    /// A concurrent transaction changed data that this one read.
    case conflict(Failure)
    /// This transaction was rolled back to resolve a deadlock.
    case deadlock(Failure)
    /// A lock was not released in time.
    case lockTimeout(Failure)
    /// The transaction exceeded its timeout.
    case transactionExpired(Failure)
    /// The record was erased; its position in the log and all proofs remain.
    case erased(Failure)
    /// The newest revision is not the expected one, or a cursor belongs to another log.
    case preconditionFailed(Failure)
    /// A limit is exceeded; the detail describes it.
    case tooLarge(Failure)
    /// The document violates the collection's schema.
    case schemaViolation(Failure)
    /// The caller sends too much or reads too slowly; try again later.
    case rateLimited(Failure)
    /// A proof, signature or hash chain is invalid.
    case integrityViolation(Failure)
    /// Stored data is damaged; the detail contains file and offset.
    case corrupt(Failure)
    /// The disk failed. Reopen the database to recover all acknowledged writes.
    case storageFailed(Failure)
    /// A bug in the engine.
    case `internal`(Failure)
    /// The collection or this build does not support the operation.
    case unsupported(Failure)
    /// Another node is the leader.
    case notLeader(Failure)
    /// The operation is not possible at the moment.
    case unavailable(Failure)
    /// No response in time. It is unknown whether the operation took effect.
    case timeout(Failure)
    /// The disk is full. Reads still work, and writes continue when there is space again.
    case storageFull(Failure)
    /// Another process has the database open.
    case locked(Failure)
    /// The handle was closed.
    case closed(Failure)
    /// No verifier key is configured, so the result cannot be verified.
    case unverified(Failure)

    /// Details of an error.
    public struct Failure: Hashable, Sendable {
        /// A message that describes the error and possible solutions.
        public let detail: String
        /// See `BlockDBError.retryable`.
        public let retryable: Bool
        /// The violated rules, if the error concerns a schema or a filter.
        public let errors: [Violation]
        /// The stable cause, where a code has several, for example `unique_value`. Most errors have none.
        public let reason: String?
        /// See `BlockDBError.outcomeUnknown`.
        public let outcomeUnknown: Bool
        /// See `BlockDBError.inserted`.
        public let inserted: Int64?
        /// See `BlockDBError.unknownItems`.
        public let unknownItems: Range<Int64>?
        /// See `BlockDBError.cursor`.
        public let cursor: String?
        /// See `BlockDBError.commit`.
        public let commit: CommitInfo?
    }

    private var parts: (code: String, failure: Failure) {
        switch self {
        case .invalidArgument(let failure): ("invalid_argument", failure)
        case .unauthenticated(let failure): ("unauthenticated", failure)
        case .permissionDenied(let failure): ("permission_denied", failure)
        case .readOnly(let failure): ("read_only", failure)
        case .notFound(let failure): ("not_found", failure)
        case .collectionNotFound(let failure): ("collection_not_found", failure)
        case .duplicateKey(let failure): ("duplicate_key", failure)
        case .collectionExists(let failure): ("collection_exists", failure)
        case .retained(let failure): ("retained", failure)
        case .conflict(let failure): ("conflict", failure)
        case .deadlock(let failure): ("deadlock", failure)
        case .lockTimeout(let failure): ("lock_timeout", failure)
        case .transactionExpired(let failure): ("transaction_expired", failure)
        case .erased(let failure): ("erased", failure)
        case .preconditionFailed(let failure): ("precondition_failed", failure)
        case .tooLarge(let failure): ("too_large", failure)
        case .schemaViolation(let failure): ("schema_violation", failure)
        case .rateLimited(let failure): ("rate_limited", failure)
        case .integrityViolation(let failure): ("integrity_violation", failure)
        case .corrupt(let failure): ("corrupt", failure)
        case .storageFailed(let failure): ("storage_failed", failure)
        case .internal(let failure): ("internal", failure)
        case .unsupported(let failure): ("unsupported", failure)
        case .notLeader(let failure): ("not_leader", failure)
        case .unavailable(let failure): ("unavailable", failure)
        case .timeout(let failure): ("timeout", failure)
        case .storageFull(let failure): ("storage_full", failure)
        case .locked(let failure): ("locked", failure)
        case .closed(let failure): ("closed", failure)
        case .unverified(let failure): ("unverified", failure)
        }
    }

    /// The stable error code, the same in all interfaces, for example `duplicate_key`.
    public var code: String { parts.code }

    /// The stable cause, where a code has several, for example `unique_value`. Most errors have none.
    public var reason: String? { parts.failure.reason }

    /// A message that describes the error and possible solutions.
    public var detail: String { parts.failure.detail }

    /// Whether it is safe to repeat the call, or the whole transaction, and the repeat can succeed. It is false if the outcome
    /// is unknown and the write had no `requestId`, and for an `insertMany` that has stored items.
    public var retryable: Bool { parts.failure.retryable }

    /// The violated rules, if the error concerns a schema or a filter.
    public var errors: [Violation] { parts.failure.errors }

    /// Whether a write was sent and got no definite answer, so that it may be stored.
    public var outcomeUnknown: Bool { parts.failure.outcomeUnknown }

    /// The number of records that a failed `insertMany` is known to have stored.
    public var inserted: Int64? { parts.failure.inserted }

    /// The indexes of the items that an interrupted `insertMany` may have stored. Earlier items are stored or skipped,
    /// and later ones are not stored. The range can be empty.
    public var unknownItems: Range<Int64>? { parts.failure.unknownItems }

    /// The position of a `watch` that has failed. Pass it as `after` to continue.
    public var cursor: String? { parts.failure.cursor }

    /// The first commit, if a transaction fails with the reason `already_committed`. It is nil after an erasure.
    public var commit: CommitInfo? { parts.failure.commit }

    init(
        code: String, detail: String, retryable: Bool = false, errors: [Violation] = [], reason: String? = nil,
        outcomeUnknown: Bool = false, inserted: Int64? = nil, unknownItems: Range<Int64>? = nil, cursor: String? = nil,
        commit: CommitInfo? = nil
    ) {
        let failure = Failure(
            detail: detail, retryable: retryable, errors: errors, reason: reason, outcomeUnknown: outcomeUnknown,
            inserted: inserted, unknownItems: unknownItems, cursor: cursor, commit: commit)
        switch code {
        case "invalid_argument": self = .invalidArgument(failure)
        case "unauthenticated": self = .unauthenticated(failure)
        case "permission_denied": self = .permissionDenied(failure)
        case "read_only": self = .readOnly(failure)
        case "not_found": self = .notFound(failure)
        case "collection_not_found": self = .collectionNotFound(failure)
        case "duplicate_key": self = .duplicateKey(failure)
        case "collection_exists": self = .collectionExists(failure)
        case "retained": self = .retained(failure)
        case "conflict": self = .conflict(failure)
        case "deadlock": self = .deadlock(failure)
        case "lock_timeout": self = .lockTimeout(failure)
        case "transaction_expired": self = .transactionExpired(failure)
        case "erased": self = .erased(failure)
        case "precondition_failed": self = .preconditionFailed(failure)
        case "too_large": self = .tooLarge(failure)
        case "schema_violation": self = .schemaViolation(failure)
        case "rate_limited": self = .rateLimited(failure)
        case "integrity_violation": self = .integrityViolation(failure)
        case "corrupt": self = .corrupt(failure)
        case "storage_failed": self = .storageFailed(failure)
        case "unsupported": self = .unsupported(failure)
        case "not_leader": self = .notLeader(failure)
        case "unavailable": self = .unavailable(failure)
        case "timeout": self = .timeout(failure)
        case "storage_full": self = .storageFull(failure)
        case "locked": self = .locked(failure)
        case "closed": self = .closed(failure)
        case "unverified": self = .unverified(failure)
        default: self = .internal(failure)
        }
    }
}

extension BlockDBError: CustomStringConvertible, LocalizedError {
    public var description: String { "\(code): \(detail)" }
    public var errorDescription: String? { description }
}

/// A violated rule of a schema, a filter or a document, with the dotted path of the field.
public struct Violation: Codable, Hashable, Sendable {
    public let path: String
    public let rule: String
    public let found: String
}

/// Runs a native call, and converts its errors to `BlockDBError`.
func crossing<T>(_ call: () throws -> T) throws -> T {
    do {
        return try call()
    } catch NativeFailure.Failed(
        let code, let detail, let retryable, let errors, let reason, let outcomeUnknown, let inserted, let items, let cursor,
        let commit
    ) {
        let errors = errors.map { Violation(path: $0.path, rule: $0.rule, found: $0.found) }
        throw BlockDBError(
            code: code, detail: detail, retryable: retryable, errors: errors, reason: reason, outcomeUnknown: outcomeUnknown,
            inserted: inserted, unknownItems: items.map { $0.start..<$0.end }, cursor: cursor,
            commit: try commit.map { try report($0, as: CommitInfo.self) })
    } catch let error as BlockDBError {
        throw error
    } catch {
        throw BlockDBError(code: "internal", detail: "\(error)")
    }
}

/// Runs a native call that commits records, and reads its result. Only an error of the engine shows whether they are stored.
func committing<T>(_ call: () throws -> T) throws -> T {
    do {
        return try call()
    } catch let error as NativeFailure {
        throw error
    } catch {
        throw BlockDBError(code: "internal", detail: "\(error); the write may be stored", outcomeUnknown: true)
    }
}
