import BlockDBNative

/// A transaction whose function is running. The engine rejects its writes through the database, and other calls that would
/// wait for its locks. It knows only threads, so each call marks the thread that it runs on.
struct Inside: Sendable {
    /// The functions that the current task was started in, outermost first.
    private static let functions = TaskLocal<[Inside]>(wrappedValue: [])

    private let transaction: NativeTransaction
    /// The task that runs the function. Tasks that the function starts inherit `functions`. They may write and wait
    /// for locks, because the function can end before them.
    private let task: Int?

    /// Runs the function of `transaction`.
    static func function<T: Sendable>(
        of transaction: Transaction, _ body: @Sendable (Transaction) async throws -> T
    ) async throws -> T {
        let own = Inside(transaction: transaction.native, task: currentTask())
        return try await functions.withValue(functions.get() + [own]) { try await body(transaction) }
    }

    /// The transactions whose functions the current task runs.
    static var transactions: [NativeTransaction] {
        let task = currentTask()
        return functions.get().filter { $0.task == task }.map { $0.transaction }
    }

    /// Runs a call that the functions of `transactions` make on this thread.
    static func call<T>(of transactions: [NativeTransaction], _ call: () throws -> T) rethrows -> T {
        for transaction in transactions { transaction.enter() }
        defer { for transaction in transactions { transaction.leave() } }
        return try call()
    }
}

/// Identifies the current task as long as it runs.
private func currentTask() -> Int? { withUnsafeCurrentTask { $0?.hashValue } }
