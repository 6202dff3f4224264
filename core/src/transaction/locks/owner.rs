//! The handle of a transaction for its locks. Locks are never released one by one (strict two-phase
//! locking). Dropping the handle releases all of them.

use std::sync::Arc;

use super::manager::{Begun, Holdings, Inner, Wait};
use super::predicates::{
    Covered, EntryRef, Intent, Overtaken, Predicate, SlotNumber, Write, intent_of,
};
use super::terms::{Deadline, Mode, OwnerId};
use super::waits::Wish;
use crate::collection::CollectionId;
use crate::error::Result;

/// An owner of locks. Dropping it releases them.
#[derive(Debug)]
pub struct Owner {
    manager: Arc<Inner>,
    id: OwnerId,
    holdings: Holdings,
    /// Whether the next predicate is registered without waiting for earlier writers.
    go_ahead: bool,
    /// The target of the last wait that failed.
    missed: Option<Wanted>,
    /// The current wait. It outlasts a suspended call. The box keeps owners that never wait small, because each write
    /// moves one several times.
    wait: Option<Box<Wait>>,
}

/// The target of a wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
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
pub struct Blocked {
    by: Vec<EntryRef>,
    wish: Wish,
    wanted: Wanted,
    /// The blocked writes, to be registered as an intent during the wait.
    intent: Option<(CollectionId, Intent)>,
}

impl Blocked {
    /// The blocking transactions, in ascending order.
    pub fn owners(&self) -> Vec<OwnerId> {
        let mut owners: Vec<OwnerId> = self.by.iter().map(|entry| entry.owner).collect();
        owners.sort_unstable();
        owners.dedup();
        owners
    }
}

impl Owner {
    pub(super) fn new(manager: Arc<Inner>, id: OwnerId) -> Self {
        let holdings = Holdings::default();
        Owner { manager, id, holdings, go_ahead: false, missed: None, wait: None }
    }

    /// Its id, which is also its position in the order of starts.
    pub fn id(&self) -> OwnerId {
        self.id
    }

    /// Number of locks it holds.
    pub fn held_count(&self) -> usize {
        self.holdings.locks.len()
    }

    /// Its locks with their modes, in ascending order, for the log entry of a prepare. Those that were
    /// taken away (`prepared.rs`) are missing.
    pub fn locks(&self) -> Vec<(u64, Mode)> {
        let mode_of = |lock: &u64| self.manager.table.look(*lock, |held| held.mode_of(self.id));
        let held = self.holdings.locks.iter().filter_map(|lock| Some((*lock, mode_of(lock)?)));
        let mut held: Vec<(u64, Mode)> = held.collect();
        held.sort_unstable_by_key(|(lock, _)| *lock);
        held
    }

    /// The target of the last wait that failed. The caller knows the names of keys and collections,
    /// and can add them to the error.
    pub fn missed(&self) -> Option<&Wanted> {
        self.missed.as_ref()
    }

    /// Takes a lock, or upgrades a shared lock to exclusive. Does nothing if the owner holds the
    /// lock in this mode or a stronger one. Errors: `deadlock` if this owner was chosen to break a
    /// cycle, `lock_timeout` at `deadline`. After an error, the owner still holds its earlier
    /// locks.
    pub fn lock(&mut self, lock: u64, mode: Mode, deadline: Deadline) -> Result<()> {
        self.lock_sorted(&[lock], mode, deadline)
    }

    /// Takes many locks, always in ascending order. Owners that take all their locks with one such
    /// call cannot deadlock with each other. Errors are those of [`LockOwner::lock`]. After an error,
    /// the locks taken so far stay held.
    pub fn lock_all(&mut self, mut locks: Vec<u64>, mode: Mode, deadline: Deadline) -> Result<()> {
        locks.sort_unstable();
        locks.dedup();
        if !self.holdings.locks.is_empty() {
            return self.lock_sorted(&locks, mode, deadline);
        }
        // The owner has no locks yet, so all of these are new, and the vector can be stored as it
        // is.
        let done = self.manager.table.take_run(self.id, &locks, mode, |_| {});
        let left = locks.split_off(done);
        self.holdings.locks = locks;
        self.lock_sorted(&left, mode, deadline)
    }

    fn lock_sorted(&mut self, locks: &[u64], mode: Mode, deadline: Deadline) -> Result<()> {
        let mut left = locks;
        loop {
            let held = &mut self.holdings.locks;
            let note = |lock| held.push(lock);
            left = &left[self.manager.table.take_run(self.id, left, mode, note)..];
            let Some((busy, rest)) = left.split_first() else { return Ok(()) };
            match self.manager.lock_slowly(self.id, *busy, mode, deadline) {
                Begun::Granted => self.holdings.locks.push(*busy),
                Begun::Held => {}
                Begun::Waits(wait) => {
                    self.wait = Some(wait);
                    self.resume()?;
                }
            }
            left = rest;
        }
    }

    /// Continues the wait of this owner, if it has one. A call that was suspended (`host/suspension.rs`)
    /// does this first when it runs again. Errors are those of [`LockOwner::lock`].
    pub fn resume(&mut self) -> Result<()> {
        let Some(wait) = &self.wait else { return Ok(()) };
        let lock = wait.lock;
        let wanted = wait.wanted.clone();
        let waited = self.manager.finish(self.id, &mut self.wait);
        if self.wait.is_none() {
            match &waited {
                Ok(_) => self.holdings.locks.extend(lock),
                Err(_) => {
                    if !matches!(wanted, Wanted::Lock(_)) {
                        self.manager.withdraw(self.id, &self.holdings.slots);
                    }
                    self.missed = Some(wanted);
                }
            }
        }
        self.go_ahead |= waited?;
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
    ) -> Result<(), Blocked> {
        let go_ahead = std::mem::take(&mut self.go_ahead);
        match self.manager.predicates.add(self.id, collection, predicate, go_ahead) {
            Ok(slot) => {
                self.note_slot(slot);
                Ok(())
            }
            Err(Overtaken { by, firm }) => {
                let wish = if firm { Wish::Scan } else { Wish::Yield };
                Err(Blocked { by, wish, wanted: Wanted::Scan(collection), intent: None })
            }
        }
    }

    /// Whether `collection` may have predicates. If not, [`LockOwner::check_writes`] always succeeds.
    pub fn may_be_covered(&self, collection: CollectionId) -> bool {
        self.manager.predicates.any(collection)
    }

    /// Checks `writes` to `collection` against the predicates of other transactions. When a write
    /// replaces a document, list both the old and the new one, because a result changes when a
    /// document leaves it, too.
    ///
    /// The caller holds the collection's gate shared until the writes are committed. If this
    /// returns [`PredicateConflict`], the caller releases all its gates, calls [`LockOwner::wait_for`], and
    /// checks all its writes again.
    pub fn check_writes<'a>(
        &self,
        collection: CollectionId,
        writes: impl IntoIterator<Item = Write<'a>, IntoIter: Clone>,
    ) -> Result<(), Blocked> {
        match self.manager.predicates.covering(self.id, collection, writes) {
            None => Ok(()),
            Some(Covered { by, key, intent }) => Err(Blocked {
                by,
                wish: Wish::Write,
                wanted: Wanted::Write(collection, key),
                intent: Some((collection, intent)),
            }),
        }
    }

    /// Registers `writes` to `collection` that are about to be prepared. Until this owner is
    /// released, scans that cover them wait for the decision. The caller has
    /// [checked](LockOwner::check_writes) the writes and still holds the collection's gate shared.
    pub fn hold_writes<'a>(
        &mut self,
        collection: CollectionId,
        writes: impl IntoIterator<Item = Write<'a>>,
    ) {
        let intent = intent_of(writes);
        let slot = self.manager.predicates.intend(self.id, collection, intent, true);
        self.note_slot(slot);
    }

    /// Waits until the blocking entries are removed. New ones may have been added in the meantime,
    /// so the caller has to check again. Must not be called while a gate is held. Errors are those
    /// of [`LockOwner::lock`].
    pub fn wait_for(&mut self, blocked: Blocked, deadline: Deadline) -> Result<()> {
        if let Some((collection, intent)) = blocked.intent {
            let slot = self.manager.predicates.intend(self.id, collection, intent, false);
            self.note_slot(slot);
        }
        let Blocked { by, wish, wanted, .. } = blocked;
        self.wait = self.manager.watch_entries(self.id, by, wish, wanted, deadline);
        self.resume()
    }

    /// Sets the held locks, for tests that take locks directly in the table.
    #[cfg(test)]
    pub(super) fn set_held(&mut self, held: Vec<u64>) {
        self.holdings.locks = held;
    }

    pub(super) fn note_slot(&mut self, slot: SlotNumber) {
        self.holdings.note_slot(slot);
    }

    /// Releases everything, like dropping the owner.
    pub fn release(self) {}

    /// Releases everything but keeps the id, for a transaction that was aborted as a victim and is
    /// run again. With its old id it becomes the oldest at some time, is then first in every queue,
    /// and is no longer chosen as a victim. A new owner would be the youngest each time.
    pub fn restart(&mut self) {
        self.free();
        self.holdings = Holdings::default();
        self.go_ahead = false;
        self.missed = None;
    }

    /// Ends the wait of a suspended call that does not run again.
    pub fn abandon(&mut self) {
        if let Some(wait) = self.wait.take()
            && self.manager.abandon(self.id, &wait)
        {
            self.holdings.locks.extend(wait.lock);
        }
    }

    fn free(&mut self) {
        self.abandon();
        if !self.holdings.locks.is_empty() || !self.holdings.slots.is_empty() {
            self.manager.release(self.id, &mut self.holdings);
        }
    }

    /// Like [`LockOwner::detach`], but keeps only the exclusive locks. Shared locks and predicates are
    /// released. For a transaction that takes no more locks.
    pub fn detach_exclusive(mut self) -> OwnerId {
        let (exclusive, shared): (Vec<_>, Vec<_>) =
            self.locks().into_iter().partition(|(_, mode)| *mode == Mode::Exclusive);
        let locks_of = |held: Vec<(u64, Mode)>| held.into_iter().map(|(lock, _)| lock).collect();
        let slots = std::mem::take(&mut self.holdings.slots);
        self.manager.release(self.id, &mut Holdings { locks: locks_of(shared), slots });
        self.holdings.locks = locks_of(exclusive);
        self.detach()
    }

    /// Drops the handle but keeps everything held, for a prepared transaction. Only
    /// [`LockManager::release_detached`](super::LockManager::release_detached) releases it. A
    /// detached owner waits for nothing, so it is never part of a deadlock. Other owners wait for
    /// it until it is released or their deadline passes.
    pub fn detach(mut self) -> OwnerId {
        let holdings = std::mem::take(&mut self.holdings);
        self.manager.detached.lock().insert(self.id, holdings);
        self.id
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        self.free();
    }
}
