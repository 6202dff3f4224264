//! Takes the locks of a transaction, within its limits.

use crate::error::{Code, Error, Result, check_limit};
use crate::host::sync::atomic::Ordering;
use crate::limits::TRANSACTION_LOCKS_MAX;
use crate::shard::state::CollectionView;
use crate::transaction::locks::{Deadline, LockMode, lock_id_for_key};
use crate::transaction::session::{SessionInner, TransactionSession};

impl TransactionSession {
    pub(in crate::transaction) fn lock_deadline(&self) -> Deadline {
        self.deadline.min(self.locks.deadline_in_ms(self.lock_timeout_ms.load(Ordering::Relaxed)))
    }

    pub(super) fn lock(
        &self,
        inner: &mut SessionInner,
        view: &CollectionView,
        key: &[u8],
        mode: LockMode,
    ) -> Result<()> {
        self.track_movable_collection_read(inner, view);
        let lock = lock_id_for_key(view.collection.id, key);
        self.lock_all(inner, vec![lock], mode).map_err(|error| with_locked_key(error, view, key))
    }

    pub(in crate::transaction) fn lock_all(
        &self,
        inner: &mut SessionInner,
        lock_ids: Vec<u64>,
        mode: LockMode,
    ) -> Result<()> {
        let lock_count = inner.owner.held_lock_count() + lock_ids.len();
        check_limit(
            "the number of keys and unique values locked by a transaction",
            lock_count,
            TRANSACTION_LOCKS_MAX,
        )?;
        inner.charge_memory(inner.size_bytes, lock_count)?;
        if inner.guests.is_empty() {
            return inner.owner.lock_all(lock_ids, mode, self.lock_deadline());
        }
        // The transaction does not wait for the locks of a guest.
        match lock_ids.iter().all(|lock| inner.owner.lock_until_busy(&[*lock], mode) == 1) {
            true => Ok(()),
            false => Err(Error::new(Code::LockTimeout, "another transaction holds the lock")),
        }
    }
}

/// Adds the key to an error of the wait for its lock.
pub(super) fn with_locked_key(error: Error, view: &CollectionView, key: &[u8]) -> Error {
    let key = String::from_utf8_lossy(key);
    error.note(format!("while locking key {key:?} of collection {:?}", view.descriptor.name))
}
