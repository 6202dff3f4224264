//! The lock manager. Uncontended locks are taken and released in the lock table. This file contains
//! the slow path under the `wait_queues` mutex, where owners wait, deadlocks are broken, and released
//! locks are granted to the next owner.
//!
//! A predicate describes the records that a scan has read. An intent describes the write of a waiting writer.
//! Both are *entries* in a slot of the predicate table.
//!
//! Lock order of the manager's own mutexes: `wait_queues` first, then one at a time of the stripes of the lock
//! table, the slots, the waiters and the detached owners. Predicates are the only code of callers that runs
//! while one of them is held.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use super::deadlock::{WaitEdges, find_cycle_through};
use super::enclosing::EnclosingTransactions;
use super::offers::Offer;
use super::owner::{LockOwner, LockTarget};
use super::predicates::{PredicateEntryRef, PredicateSlotNumber, PredicateTable};
use super::table::{AcquireResult, LockEntry, LockTable};
use super::types::{Deadline, LockMode, OwnerId};
use super::wait_queues::{BlockedOn, QueuedRequest, WaitPurpose, WaitQueues, WaitsMutex};
use super::waiter::{WaitOutcome, Waiter};
use crate::error::{Code, Error, Result};
use crate::host::suspension;
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::{BackgroundMode, Clock, call_timeout, supervision};

/// All locks of a shard. Clones share the same locks.
#[derive(Clone, Debug)]
pub struct LockManager(pub(super) Arc<LockManagerInner>);

/// The locks and predicates of an owner. They remain when the owner is detached from its handle.
#[derive(Debug, Default)]
pub(super) struct HeldLocks {
    /// Locks. A lock that was taken away and granted again occurs twice, which has no effect.
    pub locks: Vec<u64>,
    /// Slots that contain its predicates and intents, without duplicates.
    pub predicate_slots: Vec<PredicateSlotNumber>,
}

impl HeldLocks {
    /// Records that the owner has entries in `slot`.
    pub fn add_predicate_slot(&mut self, slot: PredicateSlotNumber) {
        if !self.predicate_slots.contains(&slot) {
            self.predicate_slots.push(slot);
        }
    }
}

/// Result of a request that the fast path could not grant.
#[derive(Debug)]
pub(super) enum SlowPathResult {
    /// The owner is a new holder of the lock.
    Granted,
    /// The owner held the lock already.
    AlreadyHeld,
    /// The owner has to wait.
    Waiting(Box<LockWait>),
}

/// A wait that has begun. Pass it to [`LockManagerInner::finish_wait`], or to [`LockManagerInner::abandon_wait`].
#[derive(Debug)]
pub(super) struct LockWait {
    /// Its target.
    pub target: LockTarget,
    /// The lock that the owner gets. `None` if it waits for something else, or to upgrade a lock.
    pub lock_to_acquire: Option<u64>,
    waiter: Arc<Waiter>,
    deadline: Deadline,
    /// The transactions whose functions are suspended meanwhile.
    enclosing_transactions: Vec<OwnerId>,
}

#[derive(Debug)]
pub(super) struct LockManagerInner {
    /// The holders of all locks. It has a mutex for each stripe, so the fast path does not need
    /// `wait_queues`.
    pub(super) table: LockTable,
    /// The predicates of scans, and the intents of writers. They have a mutex for each slot.
    pub(super) predicates: PredicateTable,
    /// The monotonic clock of all deadlines.
    clock: Arc<dyn Clock>,
    /// With `BackgroundMode::Manual`, each wait fails at once, because no other thread could end it.
    background_mode: BackgroundMode,
    /// The queues of waiting owners, in which deadlocks are detected. This mutex comes first in the
    /// lock order.
    pub(super) wait_queues: WaitsMutex,
    /// The id of the next owner. A higher id means a younger owner.
    pub(super) next_owner_id: AtomicU64,
    /// The locks of prepared transactions, which have no handle. It is locked after `wait_queues`.
    pub(super) detached_locks: Mutex<HashMap<OwnerId, HeldLocks>>,
}

impl LockManager {
    /// Creates a manager without locks, whose deadlines use `clock`. With [`BackgroundMode::Manual`]
    /// there is only one thread, so no other thread could release a lock. Each wait then fails at
    /// once with `lock_timeout`.
    pub fn new(clock: Arc<dyn Clock>, background: BackgroundMode) -> Self {
        LockManager(Arc::new(LockManagerInner {
            table: LockTable::new(),
            predicates: PredicateTable::new(),
            clock,
            background_mode: background,
            wait_queues: WaitsMutex::default(),
            next_owner_id: AtomicU64::new(1),
            detached_locks: Mutex::default(),
        }))
    }

    /// Creates an owner. It is younger than all earlier ones.
    pub fn new_owner(&self) -> LockOwner {
        let id = self.0.next_owner_id.fetch_add(1, Ordering::Relaxed);
        LockOwner::new(self.0.clone(), OwnerId(id))
    }

    /// The deadline `ms` milliseconds from now, or earlier if the caller of this thread waits less long.
    pub fn deadline_in_ms(&self, ms: u64) -> Deadline {
        let now_us = self.0.clock.monotonic_us();
        Deadline::at_us(
            now_us.saturating_add(call_timeout::clamp_to_lock_timeout_ms(ms).saturating_mul(1000)),
        )
    }

    /// Ends all waits with `closed`, and refuses new ones. Locks can still be taken if they are free.
    pub fn abort_waits(&self) {
        let mut waits = self.0.wait_queues.lock();
        waits.is_closing = true;
        for owner in waits.waiting_owners() {
            self.0.end_if_closing(&mut waits, owner);
        }
    }

    /// Allows waits again after [`LockManager::abort_waits`], because the database stays open.
    pub fn allow_waits(&self) {
        self.0.wait_queues.lock().is_closing = false;
    }

    /// Whether [`LockManager::abort_waits`] was called.
    pub fn is_closing(&self) -> bool {
        self.0.wait_queues.lock().is_closing
    }
}

impl LockManagerInner {
    /// Requests a lock that the fast path reported as busy.
    pub fn lock_slow_path(
        &self,
        owner: OwnerId,
        lock: u64,
        mode: LockMode,
        offer: Option<Offer>,
        deadline: Deadline,
    ) -> SlowPathResult {
        let enclosing = EnclosingTransactions::blocked_by_call(self, owner);
        let mut waits = self.wait_queues.lock();
        let is_upgrade = match self.table.acquire_or_mark_waiting(owner, lock, mode) {
            AcquireResult::Granted => return SlowPathResult::Granted,
            AcquireResult::AlreadyHeld => return SlowPathResult::AlreadyHeld,
            AcquireResult::Busy { is_upgrade } => is_upgrade,
        };
        let waiter = self.enqueue(&mut waits, lock, QueuedRequest { owner, mode, is_upgrade });
        waiter.set_offer(offer);
        waits.add_waiting_call(&enclosing, owner);
        self.break_cycles(&mut waits, owner);
        self.end_if_closing(&mut waits, owner);
        let target = LockTarget::Lock(lock);
        let lock = (!is_upgrade).then_some(lock);
        SlowPathResult::Waiting(Box::new(LockWait {
            target,
            lock_to_acquire: lock,
            waiter,
            deadline,
            enclosing_transactions: enclosing,
        }))
    }

    /// Adds a request to the queue of a lock. It may be granted at once: an old reader can be first
    /// in the queue and compatible with the holders.
    pub fn enqueue(
        &self,
        waits: &mut WaitQueues,
        lock: u64,
        request: QueuedRequest,
    ) -> Arc<Waiter> {
        let waiter = waits.enqueue(lock, request);
        self.table.update_entry(lock, |entry| grant_queued(waits, lock, entry));
        waiter
    }

    /// Begins to wait until all `entries` are removed. Returns `None` if they already are.
    pub fn begin_wait_for_entries(
        &self,
        owner: OwnerId,
        mut entries: Vec<PredicateEntryRef>,
        purpose: WaitPurpose,
        target: LockTarget,
        deadline: Deadline,
    ) -> Option<Box<LockWait>> {
        let enclosing = EnclosingTransactions::blocked_by_call(self, owner);
        let mut waits = self.wait_queues.lock();
        // A thread that removes a watched entry needs the `waits` mutex next, so it cannot miss the
        // watcher that is added below.
        entries.retain(|entry| self.predicates.mark_watched(entry));
        if entries.is_empty() {
            return None;
        }
        let waiter = waits.begin_waiting_for_entries(owner, entries, purpose);
        waits.add_waiting_call(&enclosing, owner);
        self.break_cycles(&mut waits, owner);
        self.end_if_closing(&mut waits, owner);
        Some(Box::new(LockWait {
            target,
            lock_to_acquire: None,
            waiter,
            deadline,
            enclosing_transactions: enclosing,
        }))
    }

    /// Sleeps until the wait of `owner` has ended, and removes it from `current_wait`. Returns true if the
    /// wait was optional and was cancelled. A call that can wait without a thread gets an error
    /// instead of sleeping, and its wait stays in `current_wait`.
    pub fn finish_wait(
        &self,
        owner: OwnerId,
        current_wait: &mut Option<Box<LockWait>>,
    ) -> Result<bool> {
        let wait = current_wait.take().expect("the owner waits");
        let outcome = match (self.background_mode, suspension::current_call()) {
            (BackgroundMode::Manual, _) => None,
            (BackgroundMode::Threads, None) => self.sleep(&wait),
            (BackgroundMode::Threads, Some(call)) => {
                let outcome = wait.waiter.register_suspended_call(&call);
                let remaining_us = wait.deadline.remaining_us(self.clock.monotonic_us());
                if outcome.is_none() && remaining_us != Some(0) && !call.is_cancelled() {
                    *current_wait = Some(wait);
                    return Err(call.suspend(remaining_us.map(Duration::from_micros)));
                }
                outcome
            }
        };
        let outcome = outcome.map_or_else(|| self.cancel_wait(owner, &wait.waiter), Ok);
        if !wait.enclosing_transactions.is_empty() {
            self.wait_queues.lock().remove_waiting_call(&wait.enclosing_transactions, owner);
        }
        match outcome? {
            WaitOutcome::Granted => Ok(false),
            WaitOutcome::Skipped => Ok(true),
            WaitOutcome::DeadlockVictim(cycle) => Err(Error::new(Code::Deadlock, cycle)),
            WaitOutcome::Closing => {
                let detail = "the database is closing, so the call waits no longer for a lock";
                Err(Error::new(Code::Closed, detail))
            }
            WaitOutcome::SelfDeadlock(transaction) => Err(Error::invalid(format!(
                "the call waits for transaction {transaction}, whose function made the call and cannot \
                 end before it returns; inside a transaction make all calls through its own handle \
                 (`tx`), not through the database or a collection of it"
            ))),
        }
    }

    /// Blocks the thread until the wait has an outcome. Returns `None` at its deadline, or when its caller has
    /// cancelled it.
    fn sleep(&self, wait: &LockWait) -> Option<WaitOutcome> {
        const CANCEL_POLL_INTERVAL_US: u64 = 100_000;
        supervision::release_cpu_permit();
        let poll_interval_us =
            if suspension::can_be_cancelled() { CANCEL_POLL_INTERVAL_US } else { u64::MAX };
        loop {
            suspension::check_not_cancelled().ok()?;
            let slice_end =
                Deadline::at_us(self.clock.monotonic_us().saturating_add(poll_interval_us));
            let outcome = wait.waiter.wait(&*self.clock, slice_end.min(wait.deadline));
            if outcome.is_some() || wait.deadline <= slice_end {
                return outcome;
            }
        }
    }

    /// Ends the wait of `owner` if the database is about to close.
    fn end_if_closing(&self, waits: &mut WaitQueues, owner: OwnerId) {
        if waits.is_closing
            && let Some(blocked_on) = waits.end_wait(owner, WaitOutcome::Closing)
        {
            self.grant_next(waits, &blocked_on);
        }
    }

    /// Ends a wait that no call continues. Returns whether it was granted before.
    pub fn abandon_wait(&self, owner: OwnerId, wait: &LockWait) -> bool {
        let outcome = self.cancel_wait(owner, &wait.waiter);
        self.wait_queues.lock().remove_waiting_call(&wait.enclosing_transactions, owner);
        matches!(outcome, Ok(WaitOutcome::Granted))
    }

    /// Cancels a wait at its deadline, unless its outcome was delivered in the meantime.
    pub fn cancel_wait(&self, owner: OwnerId, waiter: &Waiter) -> Result<WaitOutcome> {
        let mut waits = self.wait_queues.lock();
        if let Some(outcome) = waiter.outcome() {
            return Ok(outcome);
        }
        let blockers = self.blockers(&waits, owner).unwrap_or_default().owners;
        let Some((_, blocked_on)) = waits.remove(owner) else {
            unreachable!("a wait without an outcome is listed");
        };
        self.grant_next(&mut waits, &blocked_on);
        Err(self.timeout_error(owner, &blocked_on, &blockers))
    }

    fn timeout_error(&self, owner: OwnerId, blocked_on: &BlockedOn, blockers: &[OwnerId]) -> Error {
        /// Blocking owners listed by id. The error gives only the number of the others.
        const OWNERS_LISTED_MAX: usize = 4;
        let detached = self.detached_locks.lock();
        let others = || blockers.iter().filter(|blocker| **blocker != owner);
        let blocker_names: Vec<String> = others()
            .take(OWNERS_LISTED_MAX)
            .map(|blocker| match detached.contains_key(blocker) {
                true => format!("{blocker} (prepared, undecided)"),
                false => blocker.to_string(),
            })
            .collect();
        let more_suffix = match others().count().saturating_sub(OWNERS_LISTED_MAX) {
            0 => String::new(),
            unlisted_count => format!(" and {unlisted_count} more"),
        };
        let resource = blocked_on.describe();
        let holders = blocker_names.join(", ");
        Error::new(
            Code::LockTimeout,
            format!(
                "transaction {owner} timed out waiting for {resource}, held by {holders}{more_suffix}"
            ),
        )
    }

    /// Grants the lock to the next owners after a waiter has left its queue.
    pub(super) fn grant_next(&self, waits: &mut WaitQueues, blocked_on: &BlockedOn) {
        if let BlockedOn::Lock { lock_id: lock, .. } = blocked_on {
            self.table.update_entry(*lock, |entry| grant_queued(waits, *lock, entry));
            self.break_holder_cycles(waits, *lock);
        }
    }

    /// Breaks the cycles that a grant of `lock` has closed. An owner does not wait when it gets a lock,
    /// but the function of its transaction can have made another call that waits, even for this lock.
    fn break_holder_cycles(&self, waits: &mut WaitQueues, lock: u64) {
        if waits.has_waiting_calls() {
            for holder in self.table.with_holders(lock, |holders| holders.owners().to_vec()) {
                self.break_cycles(waits, holder);
            }
        }
    }

    /// Breaks all cycles that the new wait of `start` has closed.
    fn break_cycles(&self, waits: &mut WaitQueues, start: OwnerId) {
        while let Some(cycle) = self.find_cycle(waits, start) {
            self.break_cycle(waits, &cycle);
        }
    }

    /// Finds a cycle that contains the wait of `owner`.
    pub fn find_cycle(&self, waits: &WaitQueues, owner: OwnerId) -> Option<Vec<OwnerId>> {
        find_cycle_through(owner, |owner| self.wait_edges(waits, owner))
    }

    /// Breaks a cycle by ending one wait. If a member's wait is optional, that wait is cancelled
    /// and no transaction fails. Otherwise the youngest waiting member is aborted. Members that do
    /// not wait themselves are transactions whose function made a call that waits.
    pub fn break_cycle(&self, waits: &mut WaitQueues, cycle: &[OwnerId]) {
        let yielding_owner = cycle.iter().copied().find(|owner| {
            matches!(
                waits.wait_target(*owner),
                Some(BlockedOn::Entries { purpose: WaitPurpose::YieldToWriters, .. })
            )
        });
        let waiting = cycle.iter().copied().filter(|owner| waits.wait_target(*owner).is_some());
        let youngest = waiting.max().expect("a cycle contains a wait");
        let enclosing =
            cycle.iter().find(|owner| waits.waiting_calls_of(**owner).contains(&youngest));
        let ended_wait = match (yielding_owner, enclosing.copied()) {
            (Some(owner), _) => waits.end_wait(owner, WaitOutcome::Skipped),
            (None, Some(enclosing)) => {
                waits.end_wait(youngest, WaitOutcome::SelfDeadlock(enclosing))
            }
            (None, None) => {
                let description = waits.describe_cycle(cycle, youngest);
                waits.end_wait(youngest, WaitOutcome::DeadlockVictim(description))
            }
        };
        let blocked_on = ended_wait.expect("the chosen member of the cycle waits");
        self.grant_next(waits, &blocked_on);
    }

    /// Returns the owners that must end before `owner` can end: its edges in the wait-for graph.
    fn wait_edges(&self, waits: &WaitQueues, owner: OwnerId) -> Option<WaitEdges> {
        let blockers = self.blockers(waits, owner);
        // A call whose wait has ended stays in this list until its thread runs.
        let calls =
            waits.waiting_calls_of(owner).iter().filter(|call| waits.wait_target(**call).is_some());
        let calls: Vec<OwnerId> = calls.copied().collect();
        if calls.is_empty() {
            return blockers;
        }
        // An asynchronous function can make a call in its transaction and one outside of it at the
        // same time, and ends after both.
        let mut owners = blockers.unwrap_or_default().owners;
        owners.extend(calls);
        owners.sort_unstable();
        owners.dedup();
        Some(WaitEdges { lock: None, owners, intermediate_writer: None })
    }

    /// Returns the owners that hold what `owner` waits for.
    fn blockers(&self, waits: &WaitQueues, owner: OwnerId) -> Option<WaitEdges> {
        match waits.wait_target(owner)? {
            BlockedOn::Lock { lock_id: lock, mode } => {
                let (owners, is_shared) = self.table.with_holders(*lock, |holders| {
                    (holders.owners().to_vec(), holders.is_shared())
                });
                // A reader that waits for a shared lock queues behind a writer. This writer is
                // always first in the queue, because a reader there would have been granted the
                // lock.
                let is_behind_writer = *mode == LockMode::Shared && is_shared;
                let via =
                    waits.first_queued(*lock).map(|first| first.owner).filter(|_| is_behind_writer);
                Some(WaitEdges { lock: Some(*lock), owners, intermediate_writer: via })
            }
            BlockedOn::Entries { remaining, .. } => {
                let mut owners: Vec<OwnerId> = remaining.iter().map(|entry| entry.owner).collect();
                owners.sort_unstable();
                owners.dedup();
                Some(WaitEdges { lock: None, owners, intermediate_writer: None })
            }
        }
    }

    /// Releases everything `owner` holds and grants it to waiting owners.
    pub fn release(&self, owner: OwnerId, held_locks: &mut HeldLocks) {
        let watched_entry_ids = self.predicates.remove(owner, &held_locks.predicate_slots, false);
        held_locks.locks.sort_unstable();
        let contended = self.table.release_sorted(owner, &held_locks.locks);
        if contended.is_empty() && watched_entry_ids.is_empty() {
            return;
        }
        let mut waits = self.wait_queues.lock();
        for lock in &contended {
            self.table.update_entry(*lock, |entry| {
                entry.holders.remove(owner);
                grant_queued(&mut waits, *lock, entry);
            });
        }
        watched_entry_ids.into_iter().for_each(|id| waits.on_entry_removed(id));
        contended.into_iter().for_each(|lock| self.break_holder_cycles(&mut waits, lock));
    }

    /// Removes the intents that `owner` registered while it waited.
    pub fn remove_intents(&self, owner: OwnerId, slots: &[PredicateSlotNumber]) {
        let watched_entry_ids = self.predicates.remove(owner, slots, true);
        if !watched_entry_ids.is_empty() {
            let mut waits = self.wait_queues.lock();
            watched_entry_ids.into_iter().for_each(|id| waits.on_entry_removed(id));
        }
    }
}

/// Grants a lock to the first owners in its queue.
fn grant_queued(waits: &mut WaitQueues, lock: u64, entry: &mut LockEntry) {
    entry.has_waiters = waits.grant(lock, &mut entry.holders);
}
