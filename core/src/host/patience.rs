//! The timeout of the call that the current thread serves. A server sets it for each call, so that no call waits for a
//! lock longer than its client waits for the response.

use std::cell::Cell;

thread_local! {
    static WAIT_MS_MAX: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// Calls `run`. Each operation in it waits at most `timeout_ms` for locks.
pub fn within<T>(ms: u64, act: impl FnOnce() -> T) -> T {
    let _restored = Restored(WAIT_MS_MAX.replace(ms));
    act()
}

/// Returns `timeout_ms`, or the limit of [`with_limit`] if that is shorter.
pub fn limited(ms: u64) -> u64 {
    ms.min(WAIT_MS_MAX.get())
}

/// Sets the earlier limit again, also after a panic.
struct Restored(u64);

impl Drop for Restored {
    fn drop(&mut self) {
        WAIT_MS_MAX.set(self.0);
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn the_shorter_limit_holds_and_ends_with_the_call() {
        assert_eq!(limited(30_000), 30_000);
        within(50, || {
            assert_eq!((limited(30_000), limited(10)), (50, 10));
            within(20, || assert_eq!(limited(30_000), 20));
            assert_eq!(limited(30_000), 50);
        });
        assert_eq!(limited(30_000), 30_000);
    }
}
