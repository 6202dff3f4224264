//! The lock of a collection. Writers hold it shared from evaluation to acknowledgement, and administrative operations
//! hold it exclusively. While one of these waits, all further writers wait. So a writer must not hold it during a
//! request to the archive.

use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The lock of a collection.
#[derive(Debug, Default)]
pub struct Gate {
    /// Guards no data of its own. `shard/mod.rs` gives its position in the lock order.
    lock: RwLock<()>,
    /// How often it was held exclusively. The lock orders all accesses.
    closings: AtomicU64,
}

impl Gate {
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
        self.closings.fetch_add(1, Ordering::Relaxed);
        guard
    }

    /// Releases `guard` while `read` runs, and takes the lock again. If no thread has held it exclusively meanwhile,
    /// the effect is that of keeping it. Otherwise this returns `None`, and the caller has to repeat its checks.
    pub fn released<'g, T>(
        &'g self,
        held: RwLockReadGuard<'g, ()>,
        read: impl FnOnce() -> T,
    ) -> Option<(RwLockReadGuard<'g, ()>, T)> {
        let before = self.closings.load(Ordering::Relaxed);
        drop(held);
        let found = read();
        let held = self.read();
        (self.closings.load(Ordering::Relaxed) == before).then_some((held, found))
    }

    /// Whether the lock can be taken exclusively within `timeout`.
    #[cfg(all(test, not(explored)))]
    pub fn opens_within(&self, patience: std::time::Duration) -> bool {
        self.lock.try_write_for(patience).is_some()
    }
}
