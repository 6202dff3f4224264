//! The mutex.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::PoisonError;

use super::turnstile::Turnstile;

/// A mutex without poisoning.
#[derive(Default)]
pub struct Mutex<T> {
    turnstile: Turnstile,
    inner: std::sync::Mutex<T>,
}

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub const fn new(value: T) -> Self {
        Mutex { turnstile: Turnstile::new(), inner: std::sync::Mutex::new(value) }
    }

    /// Waits until this thread has the mutex.
    #[inline]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        MutexGuard { mutex: self, inner: Some(self.lock_inner()) }
    }

    /// Locks the mutex, unless another thread holds it or is about to get it.
    #[inline]
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        let inner = self.turnstile.try_acquire(|| self.inner.try_lock())?;
        Some(MutexGuard { mutex: self, inner: Some(inner) })
    }

    /// The value. No other thread can use it, so this takes no lock.
    pub fn get_mut(&mut self) -> &mut T {
        self.inner.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the value.
    pub fn into_inner(self) -> T {
        self.inner.into_inner().unwrap_or_else(PoisonError::into_inner)
    }

    #[inline]
    fn lock_inner(&self) -> std::sync::MutexGuard<'_, T> {
        self.turnstile.acquire(|| self.inner.try_lock(), || self.inner.lock())
    }
}

impl<T: fmt::Debug> fmt::Debug for Mutex<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(formatter)
    }
}

/// Holds a [`Mutex`] until it is dropped.
#[derive(Debug)]
#[must_use = "the mutex is released at once if the guard is not kept"]
pub struct MutexGuard<'a, T> {
    mutex: &'a Mutex<T>,
    /// `None` only during [`MutexGuard::unlocked`].
    inner: Option<std::sync::MutexGuard<'a, T>>,
}

impl<T> MutexGuard<'_, T> {
    /// Releases the mutex while `work` runs, and locks it again. After a panic of `work`, the guard can only be dropped.
    pub fn unlocked<R>(guard: &mut Self, work: impl FnOnce() -> R) -> R {
        guard.inner = None;
        let result = work();
        guard.inner = Some(guard.mutex.lock_inner());
        result
    }
}

impl<T> Deref for MutexGuard<'_, T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        self.inner.as_ref().expect("a guard holds its mutex outside `unlocked`")
    }
}

impl<T> DerefMut for MutexGuard<'_, T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut T {
        self.inner.as_mut().expect("a guard holds its mutex outside `unlocked`")
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_mutex_stays_usable_after_a_panic_of_its_holder() {
        let count = Mutex::new(0);
        let panic = std::panic::catch_unwind(|| {
            let mut count = count.lock();
            *count += 1;
            panic!("a defect");
        });
        assert!(panic.is_err());
        assert_eq!(count.try_lock().as_deref(), Some(&1));
        assert_eq!(*count.lock(), 1);
    }

    #[test]
    fn others_can_lock_only_during_unlocked() {
        let mutex = Mutex::new(());
        let mut guard = mutex.lock();
        assert!(MutexGuard::unlocked(&mut guard, || mutex.try_lock().is_some()));
        assert!(mutex.try_lock().is_none());
    }
}
