//! Owners without a handle, for the prepared transactions of two-phase commit. Their locks outlive
//! the handle that took them. When a restart finds a prepared transaction, recovery takes its locks
//! again and registers its writes for scans.
//!
//! **Locks that are taken away.** A replica also takes the locks of what another leader prepares. Its
//! own calls can still hold such a lock: those from before it lost the lead, and those that have not
//! noticed it yet. The log cannot wait for them, so they lose the lock. This is safe, because nothing
//! that they have evaluated can be logged. Each call takes its permit before it asks for its locks
//! (`shard/epoch.rs`), and this permit is not valid any more.
//!
//! A prepare logs locks ([`LockOwner::locks`](super::LockOwner::locks)) but no predicates, because a
//! predicate is a function and cannot be serialized. They are not needed after the prepare if the
//! coordinator follows one rule: no participant logs its prepare before all participants hold all
//! their locks and have checked all their writes. The position of the transaction in the serial
//! order is then fixed, and others may change what it has read.

use super::manager::{HeldLocks, LockManager};
use super::predicates::{PendingWrite, to_write_intent};
use super::types::{LockMode, OwnerId};
use crate::collection::CollectionId;
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::sync::atomic::Ordering;

impl LockManager {
    /// Takes the locks of a transaction that was not prepared by a call on this manager. Owners with
    /// a handle lose these locks. Owners that begin later are younger.
    ///
    /// Fails without taking any lock if `id` is already adopted or another prepared transaction holds
    /// one of the locks. Two prepared transactions never hold the same lock, so such a conflict means
    /// that the log is wrong.
    pub fn adopt_prepared(&self, id: OwnerId, locks: &[(u64, LockMode)]) -> Result<()> {
        self.0.next_owner_id.fetch_max(id.0.saturating_add(1), Ordering::Relaxed);
        // The holders of contended locks change only under this mutex.
        let _waits = self.0.wait_queues.lock();
        let is_prepared = |owner: &OwnerId| self.0.detached_locks.lock().contains_key(owner);
        if is_prepared(&id) {
            let detail = format!("transaction {id} is prepared twice");
            return Err(Error::new(Code::Internal, detail));
        }
        for (lock, mode) in locks {
            let conflicting = self.0.table.with_holders(*lock, |holders| {
                match holders.is_compatible(id, *mode) {
                    true => Vec::new(),
                    false => holders.owners().to_vec(),
                }
            });
            if conflicting
                .iter()
                .any(|owner| is_prepared(owner) || seeded_bug!("locks_of_old_epoch"))
            {
                return Err(Error::new(
                    Code::Internal,
                    format!(
                        "lock {lock:016x} of prepared transaction {id} is already held by another"
                    ),
                ));
            }
        }
        let mut held_locks = HeldLocks::default();
        for (lock, mode) in locks {
            if self.0.table.force_acquire(id, *lock, *mode) {
                held_locks.locks.push(*lock);
            }
        }
        self.0.detached_locks.lock().insert(id, held_locks);
        Ok(())
    }

    /// Registers the writes of an adopted transaction to `collection`, as
    /// [`LockOwner::register_prepared_writes`](super::LockOwner::register_prepared_writes) does. Returns false if
    /// there is no detached owner `id`.
    pub fn adopt_prepared_writes<'a>(
        &self,
        id: OwnerId,
        collection: CollectionId,
        writes: impl IntoIterator<Item = PendingWrite<'a>>,
    ) -> bool {
        let mut detached = self.0.detached_locks.lock();
        let Some(held_locks) = detached.get_mut(&id) else { return false };
        // `true` registers the writes as prepared, so that scans which cover them must wait.
        held_locks.add_predicate_slot(self.0.predicates.register_writes(
            id,
            collection,
            to_write_intent(writes),
            true,
        ));
        true
    }

    /// Releases everything a detached owner holds. Returns false if there is no such owner, so that
    /// resolving a transaction twice has no effect.
    pub fn release_detached(&self, id: OwnerId) -> bool {
        let removed = self.0.detached_locks.lock().remove(&id);
        match removed {
            Some(mut held_locks) => {
                self.0.release(id, &mut held_locks);
                true
            }
            None => false,
        }
    }

    /// The ids of all detached owners, in ascending order.
    pub fn detached_owners(&self) -> Vec<OwnerId> {
        let mut ids: Vec<OwnerId> = self.0.detached_locks.lock().keys().copied().collect();
        ids.sort_unstable();
        ids
    }
}
