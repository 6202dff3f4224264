// Waiting in tests. This is the only Swift file of the tests that sleeps.
//
// A test that sleeps until "the other side must be ready" fails when the machine is busy, and wastes time when it is
// not. So a test names the condition that it needs, and continues as soon as the condition holds.
// `tests/support/src/wait.rs` does the same for Rust.

import Foundation

@testable import BlockDB

/// How many seconds a test waits for something that must happen. The limit only ends a test that hangs, so no test may
/// pass or fail because of its exact value.
let timeoutSeconds: TimeInterval = 120

struct WaitedInVain: Error {
    let until: String
}

/// Waits until `isTrue` returns true, and throws after `timeoutSeconds`. `what` describes the condition, such as "the
/// writer waits for the lock".
func waitUntil(_ what: String, _ isTrue: () async throws -> Bool) async throws {
    let started = Date()
    var pauseMs = 1
    while true {
        // The clock is read first, so that one more attempt follows a long pause of the machine.
        let isLast = Date().timeIntervalSince(started) >= timeoutSeconds
        let hasHappened = try await isTrue()
        if hasHappened { return }
        if isLast { throw WaitedInVain(until: what) }
        try await Task.sleep(for: .milliseconds(pauseMs))
        pauseMs = min(pauseMs * 2, 50)
    }
}

/// Lets at least `duration` pass, where time itself is the input of a test: a transaction expires, or a call is cancelled
/// at a random moment.
///
/// The test must also pass if this takes a minute longer, and if no other thread or process runs in the meantime. If it
/// needs something to have happened, it must use `waitUntil`.
func letTimePass(_ duration: Duration) async throws {
    try await Task.sleep(for: duration)
}

/// Waits until a call waits for a lock.
///
/// Tests need no clock to show that such a call ends early. A transaction expires after 30 seconds, which is also how long
/// a call waits for a lock. So if the holder of the lock began before the call and can still commit after it, the call has
/// not waited for its whole time.
func waitForLockWaiter(_ db: Database) async throws {
    try await waitUntil("a call waits for a lock") { () async throws -> Bool in
        let stats = try await db.stats()
        guard case .int(let count)? = stats["waiting_for_locks"] else { return false }
        return count == 1
    }
}
