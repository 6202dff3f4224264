import BlockDBNative
import Foundation

/// Why a result can differ from what the caller expects. The warnings of opening, backups and checks have only a message.
public struct Warning: Hashable, Sendable {
    /// `unfit_values` or `unknown_field`. For a followed table also `before_history`, `gap`, `migration`, `erased_revision`,
    /// `follower_behind` or `after_history`. For a declaration `earlier_schema`, `index_not_created` or
    /// `index_failed`, and for a `watch` `feed_interrupted`. Later versions can add more. It is empty if the warning has no code.
    public let code: String
    /// A sentence for people.
    public let message: String
    /// The field, or empty. It is `_change.gaps` for all that a history does not cover.
    public let field: String
    /// The number of records.
    public let count: Int64
    /// False if `count` is a lower bound.
    public let isExact: Bool
    /// The beginning of the period that a history does not cover, in RFC 3339 format.
    public let since: String?
    /// The end of that period.
    public let until: String?

    init(_ native: NativeWarning) {
        code = native.code
        message = native.message
        field = native.field
        count = native.count
        isExact = native.isExact
        since = native.since
        until = native.until
    }
}

extension Database {
    /// Gets the warnings of all databases, on any thread: those of opening, queries, backups and checks. By default it passes
    /// their messages to `onWarning`. The function must not call BlockDB.
    public static var warningHandler: @Sendable (Warning) -> Void {
        get { Warnings.shared.lock.withLock { Warnings.shared.warningHandler } }
        set { Warnings.shared.lock.withLock { Warnings.shared.warningHandler = newValue } }
    }

    /// Gets the message of each warning, unless the app has replaced `warningHandler`. By default the messages are written to
    /// standard error. The function must not call BlockDB.
    public static var onWarning: @Sendable (String) -> Void {
        get { Warnings.shared.lock.withLock { Warnings.shared.handler } }
        set { Warnings.shared.lock.withLock { Warnings.shared.handler = newValue } }
    }
}

/// Passes the warnings of the library and of this layer to the app.
final class Warnings: WarningSink, @unchecked Sendable {
    static let shared: Warnings = {
        let warnings = Warnings()
        setWarningSink(sink: warnings)
        return warnings
    }()

    fileprivate let lock = NSLock()
    fileprivate var handler: @Sendable (String) -> Void = {
        // An app may have no standard error.
        try? FileHandle.standardError.write(contentsOf: Data("blockdb: warning: \($0)\n".utf8))
    }
    fileprivate var warningHandler: @Sendable (Warning) -> Void = { Database.onWarning($0.message) }

    func warn(warning: NativeWarning) { Database.warningHandler(Warning(warning)) }

    func warn(message: String) {
        warn(warning: NativeWarning(code: "", message: message, field: "", count: 0, isExact: false, since: nil, until: nil))
    }
}
