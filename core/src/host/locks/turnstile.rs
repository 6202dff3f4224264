//! Makes a lock of the standard library fair in the long run.
//!
//! A running thread takes a free lock before a waiting thread has woken up. This is fast. But a job that releases a lock
//! between its steps, to let others in, would keep it to its end. So waiting threads form a line, and if the first one has
//! waited for too long, new threads join the line instead of overtaking it. Go's `sync.Mutex` has the same rule.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LockResult, PoisonError, TryLockError, TryLockResult};
use std::time::{SystemTime, UNIX_EPOCH};

/// How long other threads may overtake the first one in the line.
const OVERTAKING_US_MAX: u64 = 500;
/// A thread tries this often before it joins an empty line, because most locks are held for less time than a wakeup takes.
const ATTEMPTS_MAX: u32 = 10;
/// After these attempts the thread spins. After the later ones it yields, because the holder may need its processor.
const SPINNING_ATTEMPTS: u32 = 3;
/// The value of [`Turnstile::waiting_since_us`] for an empty line.
const EMPTY_LINE: u64 = 0;

/// The line in front of one lock. It only decides the order of the threads. The lock itself excludes them.
#[derive(Debug, Default)]
pub struct Turnstile {
    /// Held by the first thread in the line, while it waits for the lock.
    line: std::sync::Mutex<()>,
    /// When this thread became the first one.
    waiting_since_us: AtomicU64,
}

impl Turnstile {
    pub const fn new() -> Self {
        Turnstile { line: std::sync::Mutex::new(()), waiting_since_us: AtomicU64::new(EMPTY_LINE) }
    }

    /// Takes the lock with `try_lock`, unless a waiting thread must get it first.
    #[inline]
    pub fn try_acquire<G>(&self, try_lock: impl FnOnce() -> TryLockResult<G>) -> Option<G> {
        let since_us = self.waiting_since_us.load(Ordering::Relaxed);
        if since_us != EMPTY_LINE && now_us().abs_diff(since_us) > OVERTAKING_US_MAX {
            return None;
        }
        guard_of(try_lock())
    }

    /// Takes the lock with `try_lock`, or waits for it with `lock`.
    #[inline]
    pub fn acquire<G>(
        &self,
        try_lock: impl Fn() -> TryLockResult<G>,
        lock: impl FnOnce() -> LockResult<G>,
    ) -> G {
        self.try_acquire(&try_lock).unwrap_or_else(|| self.acquire_contended(&try_lock, lock))
    }

    #[cold]
    fn acquire_contended<G>(
        &self,
        try_lock: &impl Fn() -> TryLockResult<G>,
        lock: impl FnOnce() -> LockResult<G>,
    ) -> G {
        for attempt in 0..ATTEMPTS_MAX {
            if self.has_waiters() {
                break;
            }
            pause_after(attempt);
            if let Some(guard) = self.try_acquire(try_lock) {
                return guard;
            }
        }
        let _first_in_line = self.line.lock().unwrap_or_else(PoisonError::into_inner);
        self.waiting_since_us.store(now_us(), Ordering::Relaxed);
        let guard = lock().unwrap_or_else(PoisonError::into_inner);
        self.waiting_since_us.store(EMPTY_LINE, Ordering::Relaxed);
        guard
    }

    fn has_waiters(&self) -> bool {
        self.waiting_since_us.load(Ordering::Relaxed) != EMPTY_LINE
    }
}

/// The guard of a successful attempt, also if an earlier holder has panicked.
#[inline]
pub fn guard_of<G>(attempt: TryLockResult<G>) -> Option<G> {
    match attempt {
        Ok(guard) => Some(guard),
        Err(TryLockError::Poisoned(poisoned)) => Some(poisoned.into_inner()),
        Err(TryLockError::WouldBlock) => None,
    }
}

fn pause_after(attempt: u32) {
    if attempt < SPINNING_ATTEMPTS {
        (0..2 << attempt).for_each(|_| std::hint::spin_loop());
    } else {
        std::thread::yield_now();
    }
}

/// The wall time, because an `Instant` does not fit into an atomic. If it jumps, overtaking only ends early.
#[allow(clippy::disallowed_methods, reason = "real threads wait for real time")]
fn now_us() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    since_epoch.as_micros() as u64
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use blockdb_test_support::wait;

    use super::*;

    #[test]
    fn a_thread_that_takes_a_lock_again_at_once_comes_after_one_that_has_waited_long() {
        let turnstile = Turnstile::new();
        let holders = std::sync::Mutex::new(Vec::new());
        let acquire = || turnstile.acquire(|| holders.try_lock(), || holders.lock());
        for _ in 0..100 {
            std::thread::scope(|scope| {
                let first_step = acquire();
                scope.spawn(|| acquire().push("waiter"));
                wait::until("the waiter must not be overtaken any longer", || {
                    turnstile.try_acquire(|| Ok(())).is_none()
                });
                drop(first_step);
                acquire().push("second step");
            });
            assert_eq!(std::mem::take(&mut *acquire()), ["waiter", "second step"]);
        }
    }
}
