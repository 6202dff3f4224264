//! The timeout of the call that the current thread serves. A server sets it for each call, so that no call waits for a
//! lock longer than its client waits for the response.

use std::cell::Cell;

thread_local! {
    static LOCK_WAIT_MS_MAX: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// Calls `run`. Each operation in it waits at most `timeout_ms` for locks.
pub fn with_lock_timeout<T>(timeout_ms: u64, run: impl FnOnce() -> T) -> T {
    let _guard = RestoreOnDrop(LOCK_WAIT_MS_MAX.replace(timeout_ms));
    run()
}

/// Returns `timeout_ms`, or the limit of [`with_lock_timeout`] if that is shorter.
pub fn clamp_to_lock_timeout_ms(timeout_ms: u64) -> u64 {
    timeout_ms.min(LOCK_WAIT_MS_MAX.get())
}

/// Sets the earlier limit again, also after a panic.
struct RestoreOnDrop(u64);

impl Drop for RestoreOnDrop {
    fn drop(&mut self) {
        LOCK_WAIT_MS_MAX.set(self.0);
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn the_shorter_limit_holds_and_ends_with_the_call() {
        assert_eq!(clamp_to_lock_timeout_ms(30_000), 30_000);
        with_lock_timeout(50, || {
            assert_eq!((clamp_to_lock_timeout_ms(30_000), clamp_to_lock_timeout_ms(10)), (50, 10));
            with_lock_timeout(20, || assert_eq!(clamp_to_lock_timeout_ms(30_000), 20));
            assert_eq!(clamp_to_lock_timeout_ms(30_000), 50);
        });
        assert_eq!(clamp_to_lock_timeout_ms(30_000), 30_000);
    }
}
