//! The lock of a collection. Writers hold it shared from evaluation to acknowledgement, and administrative operations
//! hold it exclusively. While one of these waits, all further writers wait. So a writer must not hold it during a
//! request to the archive.

use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The lock of a collection.
#[derive(Debug, Default)]
pub struct CollectionLock {
    /// Guards no data of its own. `shard/mod.rs` gives its position in the lock order.
    lock: RwLock<()>,
    /// How often it was held exclusively. The lock orders all accesses.
    exclusive_count: AtomicU64,
}

impl CollectionLock {
    /// Takes the lock shared.
    #[inline]
    pub fn read(&self) -> RwLockReadGuard<'_, ()> {
        self.lock.read()
    }

    /// Takes the lock shared, unless a thread holds it exclusively or waits for that.
    #[inline]
    pub fn try_read(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.lock.try_read()
    }

    /// Takes the lock exclusively.
    pub fn write(&self) -> RwLockWriteGuard<'_, ()> {
        let guard = self.lock.write();
        self.exclusive_count.fetch_add(1, Ordering::Relaxed);
        guard
    }

    /// Releases `guard` while `read` runs, and takes the lock again. If no thread has held it exclusively meanwhile,
    /// the effect is that of keeping it. Otherwise this returns `None`, and the caller has to repeat its checks.
    pub fn run_unlocked<'g, T>(
        &'g self,
        guard: RwLockReadGuard<'g, ()>,
        read: impl FnOnce() -> T,
    ) -> Option<(RwLockReadGuard<'g, ()>, T)> {
        let previous_count = self.exclusive_count.load(Ordering::Relaxed);
        drop(guard);
        let result = read();
        let guard = self.read();
        (self.exclusive_count.load(Ordering::Relaxed) == previous_count).then_some((guard, result))
    }

    /// Whether no thread holds the lock.
    #[cfg(all(test, not(schedule_exploration)))]
    pub fn is_free(&self) -> bool {
        self.lock.is_free()
    }
}
