//! Reads on threads that serve many connections or an event loop, and so must not wait for the disk. [`attempt`] runs
//! a read that only uses data in memory. If it needs the disk or takes long, the caller has to run it again on another
//! thread.

use std::cell::Cell;
use std::io;

use crate::error::{Code, Error, Result};

/// The largest document that such a thread converts. Switching threads costs more than the conversion of smaller ones.
pub const NON_BLOCKING_BYTES_MAX: usize = 32 << 10;
/// The largest limit of a query that such a thread executes.
pub const NON_BLOCKING_RECORDS_MAX: u64 = 100;
/// An attempt ends when it has examined this much data.
const BUDGET_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// The thread may wait.
    None,
    Running,
    /// The read needs another thread.
    Failed,
}

thread_local! {
    static ATTEMPT: Cell<Attempt> = const { Cell::new(Attempt::None) };
    static SPENT_BYTES: Cell<usize> = const { Cell::new(0) };
}

/// Runs `read` without waiting for the disk. Returns `None` if that is not possible.
pub fn attempt<T>(read: impl FnOnce() -> T) -> Option<T> {
    /// Ends the attempt, also after a panic.
    struct ResetOnDrop;
    impl Drop for ResetOnDrop {
        fn drop(&mut self) {
            ATTEMPT.set(Attempt::None);
        }
    }
    let _guard = ResetOnDrop;
    ATTEMPT.set(Attempt::Running);
    SPENT_BYTES.set(0);
    let result = read();
    (ATTEMPT.get() == Attempt::Running).then_some(result)
}

/// Whether the current thread must not wait.
pub fn is_active() -> bool {
    ATTEMPT.get() != Attempt::None
}

/// Whether the attempt of the current thread has failed, so that the read will run again.
#[inline]
pub fn has_failed() -> bool {
    ATTEMPT.get() == Attempt::Failed
}

/// Must be called before the thread waits for others or writes something, in operations that a non-blocking read can
/// reach. Ends the attempt as failed if there is one.
pub fn check_may_block() -> Result<()> {
    if is_active() {
        Err(Error::new(Code::Unavailable, fail_attempt().to_string()))
    } else {
        Ok(())
    }
}

/// Counts data that a query examines. Ends the attempt as failed if there is one, and it takes too long.
pub fn spend_budget(bytes: usize) -> Result<()> {
    if !is_active() {
        return Ok(());
    }
    SPENT_BYTES.set(SPENT_BYTES.get() + bytes);
    if SPENT_BYTES.get() > BUDGET_BYTES { check_may_block() } else { Ok(()) }
}

/// Ends the attempt as failed. The returned error only leads back to [`attempt`].
pub fn fail_attempt() -> io::Error {
    ATTEMPT.set(Attempt::Failed);
    io::Error::new(io::ErrorKind::WouldBlock, "this thread must not wait for the disk")
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn a_failed_attempt_has_no_result() {
        assert!(!is_active());
        assert_eq!(attempt(is_active), Some(true));
        assert_eq!(attempt(|| fail_attempt().kind()), None);
        assert!(attempt(check_may_block).is_none());
        check_may_block().unwrap();
        assert!(!is_active());
    }
}
