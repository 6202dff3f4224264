//! Waiting in tests. This is the only Rust file of the tests that sleeps; `xtask/tests/project/sleeps.rs` checks this.
//!
//! A test that sleeps until "the other side must be ready" fails when the machine is busy, and wastes time when it is not.
//! So a test names the condition that it needs, and continues as soon as the condition holds.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// How long a test waits for something that must happen. The limit only ends a test that hangs, so no test may pass or
/// fail because of its exact value.
pub const TIMEOUT: Duration = Duration::from_secs(120);

/// The first pause between two attempts. Each pause is twice as long as the one before it.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Many conditions start a process or send a request, and more frequent attempts would delay what they wait for.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Waits until `is_true` returns true. `condition` describes the condition, such as "the follower has caught up".
///
/// # Panics
/// After [`TIMEOUT`].
#[track_caller]
pub fn until(condition: &str, mut is_true: impl FnMut() -> bool) {
    until_some(condition, || is_true().then_some(()));
}

/// Waits until `find` returns a value, and returns it.
///
/// # Panics
/// After [`TIMEOUT`].
#[track_caller]
pub fn until_some<T>(condition: &str, mut find: impl FnMut() -> Option<T>) -> T {
    match retry_within(TIMEOUT, || find().ok_or(())) {
        Ok(found) => found,
        Err(()) => panic!("waited {TIMEOUT:?} in vain until {condition}"),
    }
}

/// Waits until `attempt` succeeds, and returns its value. The error should describe what the attempt has found.
///
/// # Panics
/// After [`TIMEOUT`], with the last error.
#[track_caller]
pub fn until_ok<T, E: Debug>(condition: &str, attempt: impl FnMut() -> Result<T, E>) -> T {
    match retry_within(TIMEOUT, attempt) {
        Ok(found) => found,
        Err(last) => panic!("waited {TIMEOUT:?} in vain until {condition}; last result: {last:?}"),
    }
}

/// Repeats `attempt` until it succeeds, and returns the last error after `timeout`. For callers that must not panic.
pub fn retry_within<T, E>(
    timeout: Duration,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let started = Instant::now();
    let mut pause = PAUSE_MIN;
    loop {
        // The clock is read first, so that one more attempt follows a long pause of the machine.
        let is_last = started.elapsed() >= timeout;
        let result = attempt();
        if result.is_ok() || is_last {
            return result;
        }
        std::thread::sleep(pause);
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// Lets at least `duration` pass, where time itself is the input of a test: a token expires, a mock responds late, or a
/// fault is injected at a random moment.
///
/// The test must also pass if this takes a minute longer, and if no other thread or process runs in the meantime. If it
/// needs something to have happened, it must use [`until`].
pub fn let_time_pass(duration: Duration) {
    std::thread::sleep(duration);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_ends_with_the_first_value() {
        let mut attempts = 0;
        let found = until_some("the third attempt", || {
            attempts += 1;
            (attempts >= 3).then_some(attempts)
        });
        assert_eq!((found, attempts), (3, 3));
    }

    #[test]
    fn a_wait_that_times_out_returns_the_last_error() {
        let mut attempts = 0;
        let result: Result<(), u32> = retry_within(Duration::from_millis(5), || {
            attempts += 1;
            Err(attempts)
        });
        assert_eq!(result, Err(attempts));
    }
}
