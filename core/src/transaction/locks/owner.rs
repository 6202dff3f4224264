//! The handle of a transaction for its locks. Locks are never released one by one (strict two-phase
//! locking). Dropping the handle releases all of them. A *gate* is the lock of a collection. An *intent*
//! lists the writes of a waiting writer, so that later scans wait for it.

use std::sync::Arc;

use super::manager::{HeldLocks, LockManagerInner, LockWait, SlowPathResult};
use super::offers::Offer;
use super::predicates::{
    BlockedWrites, EarlierWrites, PendingWrite, Predicate, PredicateEntryRef, PredicateSlotNumber,
    WriteIntent, to_write_intent,
};
use super::types::{Deadline, LockMode, OwnerId};
use super::wait_queues::WaitPurpose;
use crate::collection::CollectionId;
use crate::error::Result;
use crate::host::non_blocking;

/// An owner of locks. Dropping it releases them.
#[derive(Debug)]
pub struct LockOwner {
    manager: Arc<LockManagerInner>,
    id: OwnerId,
    held_locks: HeldLocks,
    /// Whether the next predicate is registered without waiting for earlier writers.
    skips_intents: bool,
    /// The target of the last wait that failed.
    failed_target: Option<LockTarget>,
    /// The current wait. It outlasts a suspended call. The box keeps owners that never wait small, because each write
    /// moves one several times.
    wait: Option<Box<LockWait>>,
}

/// The target of a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockTarget {
    /// A lock.
    Lock(u64),
    /// Write permission for a key of a collection, which the predicates of other transactions
    /// cover.
    Write(CollectionId, Box<[u8]>),
    /// Permission to scan a collection, which earlier or prepared writes have to precede.
    Scan(CollectionId),
}

/// The entries that must be removed before a write or a predicate can continue. Pass it to
/// [`LockOwner::wait_for`].
#[derive(Debug)]
#[must_use = "wait for the blocking entries, or end the transaction"]
pub struct PredicateConflict {
    blockers: Vec<PredicateEntryRef>,
    purpose: WaitPurpose,
    target: LockTarget,
    /// The blocked writes, to be registered as an intent during the wait.
    intent: Option<(CollectionId, WriteIntent)>,
}

impl PredicateConflict {
    /// The blocking transactions, in ascending order.
    pub fn owners(&self) -> Vec<OwnerId> {
        let mut owners: Vec<OwnerId> = self.blockers.iter().map(|entry| entry.owner).collect();
        owners.sort_unstable();
        owners.dedup();
        owners
    }
}

impl LockOwner {
    pub(super) fn new(manager: Arc<LockManagerInner>, id: OwnerId) -> Self {
        let held = HeldLocks::default();
        LockOwner {
            manager,
            id,
            held_locks: held,
            skips_intents: false,
            failed_target: None,
            wait: None,
        }
    }

    /// Its id, which is also its position in the order of starts.
    pub fn id(&self) -> OwnerId {
        self.id
    }

    /// Number of locks it holds.
    pub fn held_lock_count(&self) -> usize {
        self.held_locks.locks.len()
    }

    /// Its locks with their modes, in ascending order, for the log entry of a prepare. Those that were
    /// taken away (`prepared.rs`) are missing.
    pub fn locks(&self) -> Vec<(u64, LockMode)> {
        let mode_of =
            |lock: &u64| self.manager.table.with_holders(*lock, |holders| holders.mode_of(self.id));
        let held = self.held_locks.locks.iter().filter_map(|lock| Some((*lock, mode_of(lock)?)));
        let mut held: Vec<(u64, LockMode)> = held.collect();
        held.sort_unstable_by_key(|(lock, _)| *lock);
        held
    }

    /// The target of the last wait that failed. The caller knows the names of keys and collections,
    /// and can add them to the error.
    pub fn failed_wait_target(&self) -> Option<&LockTarget> {
        self.failed_target.as_ref()
    }

    /// Takes a lock, or upgrades a shared lock to exclusive. Does nothing if the owner holds the
    /// lock in this mode or a stronger one. Errors: `deadlock` if this owner was chosen to break a
    /// cycle, `lock_timeout` at `deadline`. After an error, the owner still holds its earlier
    /// locks.
    pub fn lock(&mut self, lock: u64, mode: LockMode, deadline: Deadline) -> Result<()> {
        self.lock_sorted(&[lock], mode, deadline)
    }

    /// Takes many locks, always in ascending order. Owners that take all their locks with one such
    /// call cannot deadlock with each other. Errors are those of [`LockOwner::lock`]. After an error,
    /// the locks taken so far stay held.
    pub fn lock_all(
        &mut self,
        mut locks: Vec<u64>,
        mode: LockMode,
        deadline: Deadline,
    ) -> Result<()> {
        locks.sort_unstable();
        locks.dedup();
        if !self.held_locks.locks.is_empty() {
            return self.lock_sorted(&locks, mode, deadline);
        }
        // The owner has no locks yet, so all of these are new, and the vector can be stored as it
        // is.
        let taken_count = self.manager.table.acquire_sorted(self.id, &locks, mode, |_| {});
        let remaining = locks.split_off(taken_count);
        self.held_locks.locks = locks;
        self.lock_sorted(&remaining, mode, deadline)
    }

    fn lock_sorted(&mut self, locks: &[u64], mode: LockMode, deadline: Deadline) -> Result<()> {
        let mut remaining = locks;
        loop {
            remaining = &remaining[self.lock_until_busy(remaining, mode)..];
            let Some((busy_lock, rest)) = remaining.split_first() else { return Ok(()) };
            self.lock_busy(*busy_lock, mode, None, deadline)?;
            remaining = rest;
        }
    }

    /// Takes the locks of a sorted list until one is busy, and never waits. Returns how many it has taken.
    pub fn lock_until_busy(&mut self, locks: &[u64], mode: LockMode) -> usize {
        let held = &mut self.held_locks.locks;
        self.manager.table.acquire_sorted(self.id, locks, mode, |lock| held.push(lock))
    }

    /// Waits for a lock that is probably busy. If its holder executes `offer`, the wait ends without the lock.
    pub fn lock_busy(
        &mut self,
        lock: u64,
        mode: LockMode,
        offer: Option<Offer>,
        deadline: Deadline,
    ) -> Result<()> {
        non_blocking::check_may_block()?;
        match self.manager.lock_slow_path(self.id, lock, mode, offer, deadline) {
            SlowPathResult::Granted => self.held_locks.locks.push(lock),
            SlowPathResult::AlreadyHeld => {}
            SlowPathResult::Waiting(wait) => {
                self.wait = Some(wait);
                self.resume_wait()?;
            }
        }
        Ok(())
    }

    /// Continues the wait of this owner, if it has one. A call that was suspended (`host/suspension.rs`)
    /// does this first when it runs again. Errors are those of [`LockOwner::lock`].
    pub fn resume_wait(&mut self) -> Result<()> {
        let Some(wait) = &self.wait else { return Ok(()) };
        let lock = wait.lock_to_acquire;
        let target = wait.target.clone();
        let result = self.manager.finish_wait(self.id, &mut self.wait);
        if self.wait.is_none() {
            match &result {
                Ok(is_skipped) => self.held_locks.locks.extend(lock.filter(|_| !is_skipped)),
                Err(_) => {
                    if !matches!(target, LockTarget::Lock(_)) {
                        self.manager.remove_intents(self.id, &self.held_locks.predicate_slots);
                    }
                    self.failed_target = Some(target);
                }
            }
        }
        self.skips_intents |= result?;
        Ok(())
    }

    /// Registers a range or filter of `collection` that is about to be read. The caller holds the
    /// collection's gate exclusively, and takes the snapshot to read from before it releases the
    /// gate.
    ///
    /// If earlier or prepared writes have to precede the scan, this returns [`PredicateConflict`]. The caller
    /// then releases the gate, calls [`LockOwner::wait_for`], and tries again.
    pub fn add_predicate(
        &mut self,
        collection: CollectionId,
        predicate: Arc<dyn Predicate>,
    ) -> Result<(), PredicateConflict> {
        let skips_intents = std::mem::take(&mut self.skips_intents);
        match self.manager.predicates.add(self.id, collection, predicate, skips_intents) {
            Ok(slot) => {
                self.add_predicate_slot(slot);
                Ok(())
            }
            Err(EarlierWrites { blockers, is_prepared }) => {
                let purpose = if is_prepared {
                    WaitPurpose::ScanAfterPrepared
                } else {
                    WaitPurpose::YieldToWriters
                };
                Err(PredicateConflict {
                    blockers,
                    purpose,
                    target: LockTarget::Scan(collection),
                    intent: None,
                })
            }
        }
    }

    /// Whether `collection` may have predicates. If not, [`LockOwner::check_writes_against_predicates`] always succeeds.
    pub fn may_conflict_with_predicates(&self, collection: CollectionId) -> bool {
        self.manager.predicates.may_have_predicates(collection)
    }

    /// Checks `writes` to `collection` against the predicates of other transactions. When a write
    /// replaces a document, list both the old and the new one, because a result changes when a
    /// document leaves it, too.
    ///
    /// The caller holds the collection's gate shared until the writes are committed. If this
    /// returns [`PredicateConflict`], the caller releases all its gates, calls [`LockOwner::wait_for`], and
    /// checks all its writes again.
    pub fn check_writes_against_predicates<'a>(
        &self,
        collection: CollectionId,
        writes: impl IntoIterator<Item = PendingWrite<'a>, IntoIter: Clone>,
    ) -> Result<(), PredicateConflict> {
        match self.manager.predicates.find_covering(self.id, collection, writes) {
            None => Ok(()),
            Some(BlockedWrites { blockers, key, intent }) => Err(PredicateConflict {
                blockers,
                purpose: WaitPurpose::Write,
                target: LockTarget::Write(collection, key),
                intent: Some((collection, intent)),
            }),
        }
    }

    /// Registers `writes` to `collection` that are about to be prepared. Until this owner is
    /// released, scans that cover them wait for the decision. The caller has
    /// [checked](LockOwner::check_writes) the writes and still holds the collection's gate shared.
    pub fn register_prepared_writes<'a>(
        &mut self,
        collection: CollectionId,
        writes: impl IntoIterator<Item = PendingWrite<'a>>,
    ) {
        let intent = to_write_intent(writes);
        let slot = self.manager.predicates.register_writes(self.id, collection, intent, true);
        self.add_predicate_slot(slot);
    }

    /// Waits until the blocking entries are removed. New ones may have been added in the meantime,
    /// so the caller has to check again. Must not be called while a gate is held. Errors are those
    /// of [`LockOwner::lock`].
    pub fn wait_for(&mut self, conflict: PredicateConflict, deadline: Deadline) -> Result<()> {
        if let Some((collection, intent)) = conflict.intent {
            let slot = self.manager.predicates.register_writes(self.id, collection, intent, false);
            self.add_predicate_slot(slot);
        }
        let PredicateConflict { blockers, purpose, target, .. } = conflict;
        self.wait =
            self.manager.begin_wait_for_entries(self.id, blockers, purpose, target, deadline);
        self.resume_wait()
    }

    /// Sets the held locks, for tests that take locks directly in the table.
    #[cfg(test)]
    pub(super) fn set_held_locks(&mut self, held: Vec<u64>) {
        self.held_locks.locks = held;
    }

    pub(super) fn add_predicate_slot(&mut self, slot: PredicateSlotNumber) {
        self.held_locks.add_predicate_slot(slot);
    }

    /// Releases everything, like dropping the owner.
    pub fn release(self) {}

    /// Releases everything but keeps the id, for a transaction that was aborted as a victim and is
    /// run again. With its old id it becomes the oldest at some time, is then first in every queue,
    /// and is no longer chosen as a victim. A new owner would be the youngest each time.
    pub fn restart_keeping_age(&mut self) {
        self.release_all();
        self.held_locks = HeldLocks::default();
        self.skips_intents = false;
        self.failed_target = None;
    }

    /// Ends the wait of a suspended call that does not run again.
    pub fn abandon_wait(&mut self) {
        if let Some(wait) = self.wait.take()
            && self.manager.abandon_wait(self.id, &wait)
        {
            self.held_locks.locks.extend(wait.lock_to_acquire);
        }
    }

    fn release_all(&mut self) {
        self.abandon_wait();
        if !self.held_locks.locks.is_empty() || !self.held_locks.predicate_slots.is_empty() {
            self.manager.release(self.id, &mut self.held_locks);
        }
    }

    /// Like [`LockOwner::detach`], but keeps only the exclusive locks. Shared locks and predicates are
    /// released. For a transaction that takes no more locks.
    pub fn detach_exclusive(mut self) -> OwnerId {
        let (exclusive, shared): (Vec<_>, Vec<_>) =
            self.locks().into_iter().partition(|(_, mode)| *mode == LockMode::Exclusive);
        let locks_of =
            |held: Vec<(u64, LockMode)>| held.into_iter().map(|(lock, _)| lock).collect();
        let slots = std::mem::take(&mut self.held_locks.predicate_slots);
        self.manager
            .release(self.id, &mut HeldLocks { locks: locks_of(shared), predicate_slots: slots });
        self.held_locks.locks = locks_of(exclusive);
        self.detach()
    }

    /// Drops the handle but keeps everything held, for a prepared transaction. Only
    /// [`LockManager::release_detached`](super::LockManager::release_detached) releases it. A
    /// detached owner waits for nothing, so it is never part of a deadlock. Other owners wait for
    /// it until it is released or their deadline passes.
    pub fn detach(mut self) -> OwnerId {
        let held = std::mem::take(&mut self.held_locks);
        self.manager.detached_locks.lock().insert(self.id, held);
        self.id
    }
}

impl Drop for LockOwner {
    fn drop(&mut self) {
        self.release_all();
    }
}
