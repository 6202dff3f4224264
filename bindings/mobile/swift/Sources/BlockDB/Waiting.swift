import BlockDBNative
import Foundation

#if canImport(Glibc)
    import Glibc
#endif

// Every native call blocks, so it runs on a thread that may block. A call that has to wait for a lock or for news needs no
// thread meanwhile.
//
// If a task is cancelled during a read, it continues immediately. During a write, it continues when the write has happened
// or was dropped. So a cancelled write cannot follow a later one.

/// Threads for native calls.
enum Lane {
    /// Calls that may wait for other calls.
    case calls
    /// Commit, rollback and close release locks that other calls wait for. Each handle has a queue for them, so that they
    /// are never queued behind these calls, or behind the stalled server of another handle.
    case endings(DispatchQueue)
    /// A new thread, for opening a database. At the process's limit of threads, the call fails. On Linux, a queue would
    /// block the caller instead.
    case own

    private static let callsQueue = DispatchQueue(label: "blockdb.calls", attributes: .concurrent)

    func run(_ work: @escaping @Sendable () -> Void) throws {
        switch self {
        case .calls: Lane.callsQueue.async(execute: work)
        case .endings(let queue): queue.async(execute: work)
        case .own: try startThread(work)
        }
    }
}

/// Linux ends a process that writes to a closed connection, unless it handles or ignores this signal. A handler of the app
/// stays.
private let ignoresBrokenPipes: Bool = {
    #if os(Linux)
        if let handler = signal(SIGPIPE, SIG_IGN) { _ = signal(SIGPIPE, handler) }
    #endif
    return true
}()

/// Starts a thread. Throws `unavailable` if the system refuses it; Foundation's `Thread` would silently lose the work.
private func startThread(_ work: @escaping @Sendable () -> Void) throws {
    _ = ignoresBrokenPipes
    let given = Unmanaged.passRetained(Work(work))
    #if canImport(Darwin)
        var thread: pthread_t?
    #else
        var thread = pthread_t()
    #endif
    let failure = pthread_create(
        &thread, nil,
        { given in
            pthread_detach(pthread_self())
            // The pointer is optional only on Linux.
            Unmanaged<Work>.fromOpaque((given as UnsafeMutableRawPointer?)!).takeRetainedValue().run()
            return nil
        }, given.toOpaque())
    guard failure == 0 else {
        given.release()
        let reason = String(cString: strerror(failure))
        let detail = "cannot start a thread for the call; the limit of threads may be reached: \(reason)"
        throw BlockDBError(code: "unavailable", detail: detail, retryable: true)
    }
}

/// The work of a new thread.
private final class Work: Sendable {
    let run: @Sendable () -> Void
    init(_ run: @escaping @Sendable () -> Void) { self.run = run }
}

/// The calls that no `close` awaits: those without a database, and those of sequences.
let loose = Calls()

/// Runs the calls of one handle of a database, and knows those that have not ended.
final class Calls: @unchecked Sendable {
    /// Calls that make no progress for this time may wait for a transaction that never ends.
    private static let stuck = Duration.seconds(2)

    /// The queue of `Lane.endings`.
    let endings = DispatchQueue(label: "blockdb.endings")

    private let lock = NSLock()
    private var started = Set<Int>()
    private var last = 0
    /// Number of calls that are on a thread.
    private var running = 0
    /// The writes that have not passed on their turn, by collection and key.
    private var queues: [[String]: [Answer<Void>]] = [:]
    /// The writes with a place that have not ended, by their numbers, and the writes that await their end.
    private var writing: [Int: (collection: String?, waiters: [Answer<Void>])] = [:]

    /// The place of a write among the writes of its keys.
    struct Place: Sendable {
        /// Waits until the earlier writes have passed on their turn.
        let reach: @Sendable () async throws -> Void
        /// Lets the next writes of its keys begin. Further calls have no effect.
        let pass: @Sendable () -> Void
        /// Ends the write, and lets all writes begin that wait for it.
        let end: @Sendable () -> Void
    }

    /// Queues a write behind the earlier writes of `keys`. Threads would run them in any order, so that an older text could
    /// replace a newer one, or follow its erasure. Nil means all collections, or all keys. Such a write locks no key in advance,
    /// so it awaits the end of all earlier ones.
    func place(_ collection: String?, _ keys: [String]?) -> Place {
        // An earlier write may wait for the transaction whose function makes this call.
        guard Inside.transactions.isEmpty else { return Place(reach: {}, pass: {}, end: {}) }
        let number = begin()
        var ends: [Answer<Void>] = []
        // All queues are joined in one step, so that two writes cannot wait for each other.
        let turns: [(name: [String], turn: Answer<Void>)] = lock.withLock {
            let names: [[String]]
            if let collection, let keys {
                names = Set(keys).map { [collection, $0] }
            } else {
                names = queues.keys.filter { collection == nil || $0[0] == collection }
                for (earlier, write) in writing where collection == nil || write.collection == collection {
                    let waiter = Answer<Void>()
                    writing[earlier]?.waiters.append(waiter)
                    ends.append(waiter)
                }
            }
            writing[number] = (collection: collection, waiters: [])
            return names.map { name in
                let turn = Answer<Void>()
                if queues[name] == nil { turn.give(.success(())) }
                queues[name, default: []].append(turn)
                return (name, turn)
            }
        }
        let awaited: [Answer<Void>] = ends + turns.map { $0.turn }
        let pass: @Sendable () -> Void = {
            for (name, turn) in turns {
                let next: Answer<Void>? = self.lock.withLock {
                    self.queues[name]?.removeAll { $0 === turn }
                    if self.queues[name]?.isEmpty == true { self.queues[name] = nil }
                    return self.queues[name]?.first
                }
                next?.give(.success(()))
            }
        }
        return Place {
            try await withTaskCancellationHandler {
                for answer in awaited { try await answer.value() }
            } onCancel: {
                for answer in awaited { answer.give(.failure(CancellationError())) }
            }
        } pass: {
            pass()
        } end: {
            pass()
            self.end(number)
            let waiters: [Answer<Void>] = self.lock.withLock { self.writing.removeValue(forKey: number)?.waiters ?? [] }
            for waiter in waiters { waiter.give(.success(())) }
        }
    }

    /// Runs a call that changes a folder. A cancelled task awaits it, because its next call would find the folder locked.
    func whole<T: Sendable>(_ call: @escaping @Sendable () throws -> T) async throws -> T {
        try Task.checkCancellation()
        return try await Task { try await self.away(.calls, call) }.value
    }

    /// Runs a call that a cancelled task does not await.
    func away<T: Sendable>(_ lane: Lane = .calls, _ call: @escaping @Sendable () throws -> T) async throws -> T {
        let (answer, transactions, number) = (Answer<T>(), Inside.transactions, begin())
        run(lane, of: transactions, call) {
            self.end(number)
            answer.give($0)
        }
        return try await withTaskCancellationHandler {
            try await answer.value()
        } onCancel: {
            answer.give(.failure(CancellationError()))
        }
    }

    /// Runs a call that may have to wait for a lock or for news. After the wait, it runs again from its beginning. If the task
    /// is cancelled, the wait ends.
    func waiting<T: Sendable>(
        _ lane: Lane = .calls, writes: Bool = true, _ call: @escaping @Sendable () throws -> T
    ) async throws -> T {
        try Task.checkCancellation()
        let (answer, transactions, number, turn) = (Answer<T>(), Inside.transactions, begin(), NativeResumableCall())
        do {
            // The call begins inside the handler, so that it knows of each cancellation when `cancel()` returns.
            return try await withTaskCancellationHandler {
                complete(turn, lane, of: transactions, call) {
                    self.end(number)
                    answer.give($0)
                }
                return try await answer.value()
            } onCancel: {
                if !writes { answer.give(.failure(CancellationError())) }
                turn.cancel()
            }
        } catch {
            try Task.checkCancellation()
            throw error
        }
    }

    /// Runs a long call that stops soon after its task is cancelled.
    func stoppable<T: Sendable>(_ call: @escaping @Sendable (StopSign) throws -> T) async throws -> T {
        let stop = StopSign()
        defer { stop.raise() }
        return try await away { try call(stop) }
    }

    /// Notes that a call, or a transaction with its calls, has begun. Returns its number for `end`.
    func begin() -> Int {
        lock.withLock {
            last += 1
            started.insert(last)
            return last
        }
    }

    func end(_ number: Int) { lock.withLock { _ = started.remove(number) } }

    /// Waits for the calls that were started until now, unless they are stuck.
    func awaitStarted() async throws {
        var (open, progress) = (lock.withLock { started }, ContinuousClock.now)
        while !open.isEmpty && progress.duration(to: .now) < Calls.stuck {
            try await Task.sleep(for: .milliseconds(2))
            let (left, isRunning) = lock.withLock { (open.intersection(started), running > 0) }
            if isRunning || left.count < open.count { progress = .now }
            open = left
        }
    }

    private func complete<T: Sendable>(
        _ turn: NativeResumableCall, _ lane: Lane, of transactions: [NativeTransaction],
        _ call: @escaping @Sendable () throws -> T, _ done: @escaping @Sendable (Result<T, any Error>) -> Void
    ) {
        let once: @Sendable () throws -> T? = {
            turn.enter()
            let result = Result { try call() }
            return leaveTurn() ? .some(try result.get()) : .none
        }
        run(lane, of: transactions, once) { result in
            switch result {
            case .failure(let error): done(.failure(error))
            case .success(.some(let value)): done(.success(value))
            case .success(.none):
                Task {
                    await turn.ready()
                    self.complete(turn, lane, of: transactions, call, done)
                }
            }
        }
    }

    private func run<T: Sendable>(
        _ lane: Lane, of transactions: [NativeTransaction], _ call: @escaping @Sendable () throws -> T,
        _ done: @escaping @Sendable (Result<T, any Error>) -> Void
    ) {
        do {
            try lane.run {
                self.lock.withLock { self.running += 1 }
                let result = Result { try crossing { try Inside.call(of: transactions, call) } }
                self.lock.withLock { self.running -= 1 }
                done(result)
            }
        } catch {
            done(.failure(error))
        }
    }
}

/// Passes on the first of several results, whether the receiver is already waiting or not.
private final class Answer<T: Sendable>: @unchecked Sendable {
    private let lock = NSLock()
    private var result: Result<T, any Error>?
    private var waiting: CheckedContinuation<T, any Error>?

    /// Waits for the result, even if the task is cancelled.
    func value() async throws -> T { try await withCheckedThrowingContinuation { self.await($0) } }

    private func await(_ continuation: CheckedContinuation<T, any Error>) {
        lock.lock()
        let early = result
        if early == nil { waiting = continuation }
        lock.unlock()
        if let early { continuation.resume(with: early) }
    }

    func give(_ result: Result<T, any Error>) {
        lock.lock()
        let first = self.result == nil
        if first { self.result = result }
        let waiting = self.waiting
        self.waiting = nil
        lock.unlock()
        if first { waiting?.resume(with: result) }
    }
}
