//! Reads on threads that serve many connections or an event loop, and so must not wait for the disk. [`try_non_blocking`] runs
//! a read that only uses data in memory. If it needs the disk or takes long, the caller has to run it again on another
//! thread.

use std::cell::Cell;
use std::io;

use crate::error::{Code, Error, Result};

/// The largest document that such a thread converts. Switching threads costs more than the conversion of smaller ones.
pub const NON_BLOCKING_BYTES_MAX: usize = 32 << 10;
/// The largest result of a query that such a thread executes.
pub const NON_BLOCKING_RECORDS_MAX: u64 = 100;
/// An attempt ends when it has examined this much data.
const BUDGET_BYTES: usize = 256 << 10;
/// A step of a read, such as an index entry, counts as this much data.
pub(super) const STEP_BYTES: usize = 128;

#[derive(Clone, Copy, PartialEq, Eq)]
enum AttemptState {
    /// The thread may wait.
    Inactive,
    Running,
    /// The read needs another thread.
    Failed,
}

thread_local! {
    static ATTEMPT_STATE: Cell<AttemptState> = const { Cell::new(AttemptState::Inactive) };
    static EXAMINED_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Runs `read` without waiting for the disk. Returns `None` if that is not possible.
pub fn try_non_blocking<T>(read: impl FnOnce() -> T) -> Option<T> {
    /// Ends the attempt, also after a panic.
    struct ResetOnDrop;
    impl Drop for ResetOnDrop {
        fn drop(&mut self) {
            ATTEMPT_STATE.set(AttemptState::Inactive);
        }
    }
    let _guard = ResetOnDrop;
    ATTEMPT_STATE.set(AttemptState::Running);
    EXAMINED_BYTES.set(0);
    let result = read();
    (ATTEMPT_STATE.get() == AttemptState::Running).then_some(result)
}

/// Whether the current thread must not wait.
pub fn is_attempt_active() -> bool {
    ATTEMPT_STATE.get() != AttemptState::Inactive
}

/// Whether the attempt of the current thread has failed, so that the read will run again.
#[inline]
pub fn needs_blocking_retry() -> bool {
    ATTEMPT_STATE.get() == AttemptState::Failed
}

/// Must be called before the thread waits for others or writes something, in operations that a non-blocking read can
/// reach. Ends the attempt as failed if there is one.
pub fn check_may_block() -> Result<()> {
    if is_attempt_active() {
        Err(Error::new(Code::Unavailable, fail_attempt().to_string()))
    } else {
        Ok(())
    }
}

/// Counts data that a query examines. Ends the attempt as failed if there is one, and it takes too long.
pub fn charge_examined_bytes(bytes: usize) -> Result<()> {
    if !is_attempt_active() {
        return Ok(());
    }
    EXAMINED_BYTES.set(EXAMINED_BYTES.get() + bytes);
    if EXAMINED_BYTES.get() > BUDGET_BYTES { check_may_block() } else { Ok(()) }
}

/// Ends the attempt as failed. The returned error only leads back to [`try_non_blocking`].
pub fn fail_attempt() -> io::Error {
    ATTEMPT_STATE.set(AttemptState::Failed);
    io::Error::new(io::ErrorKind::WouldBlock, "this thread must not wait for the disk")
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_failed_attempt_has_no_result() {
        assert!(!is_attempt_active());
        assert_eq!(try_non_blocking(is_attempt_active), Some(true));
        assert_eq!(try_non_blocking(|| fail_attempt().kind()), None);
        assert!(try_non_blocking(check_may_block).is_none());
        check_may_block().unwrap();
        assert!(!is_attempt_active());
    }
}
