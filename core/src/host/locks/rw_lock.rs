//! The readers-writer lock.

use std::fmt;
use std::sync::{PoisonError, RwLockReadGuard, RwLockWriteGuard};

use super::turnstile::{Turnstile, guard_of};

/// A readers-writer lock without poisoning. While a writer waits, further readers wait too. So a thread must not take it
/// twice.
#[derive(Default)]
pub struct RwLock<T> {
    turnstile: Turnstile,
    inner: std::sync::RwLock<T>,
}

impl<T> RwLock<T> {
    /// An unlocked lock.
    pub const fn new(value: T) -> Self {
        RwLock { turnstile: Turnstile::new(), inner: std::sync::RwLock::new(value) }
    }

    /// Waits until this thread has the lock shared.
    #[inline]
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        self.turnstile.acquire(|| self.inner.try_read(), || self.inner.read())
    }

    /// Takes the lock shared, unless a writer holds it or waits for it.
    #[inline]
    pub fn try_read(&self) -> Option<RwLockReadGuard<'_, T>> {
        guard_of(self.inner.try_read())
    }

    /// Waits until this thread has the lock exclusively.
    #[inline]
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        self.turnstile.acquire(|| self.inner.try_write(), || self.inner.write())
    }

    /// The value. No other thread can use it, so this takes no lock.
    pub fn get_mut(&mut self) -> &mut T {
        self.inner.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the value.
    pub fn into_inner(self) -> T {
        self.inner.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether no thread holds the lock.
    #[cfg(all(test, not(schedule_exploration)))]
    pub fn is_free(&self) -> bool {
        guard_of(self.inner.try_write()).is_some()
    }
}

impl<T: fmt::Debug> fmt::Debug for RwLock<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(formatter)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use blockdb_test_support::wait;

    use super::*;

    #[test]
    fn a_waiting_writer_comes_before_later_readers() {
        let lock = RwLock::new("old");
        std::thread::scope(|scope| {
            let first_reader = lock.read();
            scope.spawn(|| *lock.write() = "new");
            wait::until("the writer waits", || lock.try_read().is_none());
            let later_reader = scope.spawn(|| *lock.read());
            drop(first_reader);
            assert_eq!(later_reader.join().unwrap(), "new");
        });
    }
}
