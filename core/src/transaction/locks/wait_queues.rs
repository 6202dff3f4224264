//! All waits: the queue of each contended lock, and the owners that wait for predicate entries. An *owner*
//! is a transaction or a single operation. A *predicate entry* is a registered scan, or a waiting or prepared
//! write that scans must respect. One mutex protects all waits. It is taken only when an owner has to wait,
//! or when a lock or an entry with waiters is released.
//!
//! The edges of the wait-for graph are not stored. They are computed from these queues and from the
//! holders in the table, so they cannot be out of date.

use std::collections::{HashMap, VecDeque};
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};

use super::predicates::PredicateEntryRef;
use super::table::LockHolders;
use super::types::{LockMode, OwnerId};
use super::waiter::{WaitOutcome, Waiter};
use crate::host::suspension::ResumableCall;
use crate::host::sync::{Mutex, MutexGuard};

/// The reason why an owner waits for entries of the predicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitPurpose {
    /// It writes documents that predicates of others cover.
    Write,
    /// Its scan covers prepared writes.
    ScanAfterPrepared,
    /// Its scan covers writes that wait. This wait is optional: it only keeps a stream of scans
    /// from starving a writer.
    YieldToWriters,
}

/// The target of a wait. An owner waits for one thing at a time.
#[derive(Clone, Debug)]
pub(super) enum BlockedOn {
    /// A lock.
    Lock {
        /// The lock.
        lock_id: u64,
        /// The requested mode.
        mode: LockMode,
    },
    /// Entries of the predicates.
    Entries {
        /// The entries that still exist.
        remaining: Vec<PredicateEntryRef>,
        /// The reason for the wait.
        purpose: WaitPurpose,
    },
}

impl BlockedOn {
    /// Describes the target for error messages.
    pub fn describe(&self) -> String {
        match self {
            BlockedOn::Lock { lock_id: lock, mode } => format!("{mode} lock {lock:016x}"),
            BlockedOn::Entries { purpose: WaitPurpose::Write, .. } => {
                "a scan that covers what it writes".to_owned()
            }
            BlockedOn::Entries { purpose: WaitPurpose::ScanAfterPrepared, .. } => {
                "prepared writes its scan covers".to_owned()
            }
            BlockedOn::Entries { purpose: WaitPurpose::YieldToWriters, .. } => {
                "earlier writes its scan covers".to_owned()
            }
        }
    }
}

/// A request in the queue of a lock.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueuedRequest {
    /// The waiting owner.
    pub owner: OwnerId,
    /// The requested mode.
    pub mode: LockMode,
    /// Whether the owner already holds the lock in shared mode.
    pub is_upgrade: bool,
}

#[derive(Debug)]
struct Wait {
    waiter: Arc<Waiter>,
    blocked_on: BlockedOn,
}

/// The `waits` mutex. Suspended calls whose waits end under it are woken after it is released. Waking
/// runs code of the caller, and can drop the last reference to a cancelled call, whose owner then
/// needs this mutex.
#[derive(Debug, Default)]
pub(super) struct WaitsMutex(Mutex<WaitQueues>);

impl WaitsMutex {
    pub fn lock(&self) -> WaitsGuard<'_> {
        WaitsGuard { waits: self.0.lock(), calls_to_wake: WakeOnDrop(Vec::new()) }
    }
}

/// The guard of the `waits` mutex. Its fields are dropped in this order, so calls are woken after the unlock.
pub(super) struct WaitsGuard<'a> {
    waits: MutexGuard<'a, WaitQueues>,
    calls_to_wake: WakeOnDrop,
}

impl Deref for WaitsGuard<'_> {
    type Target = WaitQueues;

    fn deref(&self) -> &WaitQueues {
        &self.waits
    }
}

impl DerefMut for WaitsGuard<'_> {
    fn deref_mut(&mut self) -> &mut WaitQueues {
        &mut self.waits
    }
}

impl Drop for WaitsGuard<'_> {
    fn drop(&mut self) {
        self.calls_to_wake.0 = std::mem::take(&mut self.waits.calls_to_wake);
    }
}

/// Wakes its calls when it is dropped.
struct WakeOnDrop(Vec<Weak<ResumableCall>>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.iter().filter_map(Weak::upgrade).for_each(|call| call.wake());
    }
}

/// All waits, queues and watchers.
/// The mutex `WaitsMutex` guards them.
#[derive(Debug, Default)]
pub(super) struct WaitQueues {
    /// The one wait of each blocked owner.
    waiting: HashMap<OwnerId, Wait>,
    /// The requests for each contended lock. Upgrades come first, and then the others by the age of
    /// their owners.
    queues: HashMap<u64, VecDeque<QueuedRequest>>,
    /// For the id of each entry of the predicates, the owners that wait for its removal.
    watchers: HashMap<u64, Vec<OwnerId>>,
    /// Transactions whose function made calls that wait, with the owners of these calls. An
    /// asynchronous function can make several calls at the same time.
    waiting_calls_by_transaction: HashMap<OwnerId, Vec<OwnerId>>,
    /// Suspended calls whose waits have ended since the mutex was locked.
    calls_to_wake: Vec<Weak<ResumableCall>>,
    /// Whether the database is about to close, so that no owner waits any more.
    pub is_closing: bool,
}

impl WaitQueues {
    /// The owners that wait.
    pub fn waiting_owners(&self) -> Vec<OwnerId> {
        self.waiting.keys().copied().collect()
    }

    /// The waiters in the queue of `lock`, from the first one on.
    pub fn waiters_for(&self, lock: u64) -> impl Iterator<Item = &Waiter> {
        let requests = self.queues.get(&lock).into_iter().flatten();
        requests.map(|request| &*self.waiting[&request.owner].waiter)
    }

    /// Records that the functions of the `enclosing` transactions are suspended while `caller` waits.
    pub fn add_waiting_call(&mut self, enclosing: &[OwnerId], caller: OwnerId) {
        for owner in enclosing {
            self.waiting_calls_by_transaction.entry(*owner).or_default().push(caller);
        }
    }

    /// Records that the call of `caller` no longer suspends the functions of these transactions.
    pub fn remove_waiting_call(&mut self, enclosing: &[OwnerId], caller: OwnerId) {
        for owner in enclosing {
            let Some(callers) = self.waiting_calls_by_transaction.get_mut(owner) else { continue };
            callers.retain(|other| *other != caller);
            if callers.is_empty() {
                self.waiting_calls_by_transaction.remove(owner);
            }
        }
    }

    /// Whether the function of any transaction made a call that waits.
    pub fn has_waiting_calls(&self) -> bool {
        !self.waiting_calls_by_transaction.is_empty()
    }

    /// The owners of the waiting calls that the function of transaction `owner` made.
    pub fn waiting_calls_of(&self, owner: OwnerId) -> &[OwnerId] {
        self.waiting_calls_by_transaction.get(&owner).map_or(&[], Vec::as_slice)
    }

    /// Adds a request to the queue of a lock. Upgrades come first, in the order of their arrival.
    /// All others are ordered by the age of their owners.
    pub fn enqueue(&mut self, lock: u64, request: QueuedRequest) -> Arc<Waiter> {
        let queue = self.queues.entry(lock).or_default();
        let goes_before = |queued: &&QueuedRequest| match request.is_upgrade {
            true => !queued.is_upgrade,
            false => !queued.is_upgrade && queued.owner > request.owner,
        };
        let overtaken_count = queue.iter().rev().take_while(goes_before).count();
        queue.insert(queue.len() - overtaken_count, request);
        self.begin_wait(request.owner, BlockedOn::Lock { lock_id: lock, mode: request.mode })
    }

    /// Begins to wait until all entries in `remaining` are removed.
    pub fn begin_waiting_for_entries(
        &mut self,
        owner: OwnerId,
        remaining: Vec<PredicateEntryRef>,
        purpose: WaitPurpose,
    ) -> Arc<Waiter> {
        for entry in &remaining {
            self.watchers.entry(entry.id).or_default().push(owner);
        }
        self.begin_wait(owner, BlockedOn::Entries { remaining, purpose })
    }

    fn begin_wait(&mut self, owner: OwnerId, blocked_on: BlockedOn) -> Arc<Waiter> {
        let waiter = Arc::new(Waiter::default());
        let previous = self.waiting.insert(owner, Wait { waiter: waiter.clone(), blocked_on });
        debug_assert!(previous.is_none(), "an owner waits for one thing at a time");
        waiter
    }

    /// The target that `owner` waits for.
    pub fn wait_target(&self, owner: OwnerId) -> Option<&BlockedOn> {
        self.waiting.get(&owner).map(|wait| &wait.blocked_on)
    }

    /// The first request in the queue of `lock`.
    pub fn first_queued(&self, lock: u64) -> Option<QueuedRequest> {
        self.queues.get(&lock)?.front().copied()
    }

    /// Removes `owner` from its queue or from the watched entries. The caller then has to check
    /// whether requests behind it in the queue can be granted.
    pub fn remove(&mut self, owner: OwnerId) -> Option<(Arc<Waiter>, BlockedOn)> {
        let Wait { waiter, blocked_on } = self.waiting.remove(&owner)?;
        match &blocked_on {
            BlockedOn::Lock { lock_id: lock, .. } => {
                if let Some(queue) = self.queues.get_mut(lock) {
                    queue.retain(|queued| queued.owner != owner);
                }
            }
            BlockedOn::Entries { remaining, .. } => {
                for entry in remaining {
                    self.unwatch(entry.id, owner);
                }
            }
        }
        Some((waiter, blocked_on))
    }

    fn unwatch(&mut self, id: u64, owner: OwnerId) {
        if let Some(watchers) = self.watchers.get_mut(&id) {
            watchers.retain(|watcher| *watcher != owner);
            if watchers.is_empty() {
                self.watchers.remove(&id);
            }
        }
    }

    /// Grants a lock to the first requests in its queue that are compatible with its holders.
    /// Returns whether requests remain in the queue.
    pub fn grant(&mut self, lock: u64, holders: &mut LockHolders) -> bool {
        let Some(queue) = self.queues.get_mut(&lock) else { return false };
        while let Some(first) = queue.front() {
            if !holders.is_compatible(first.owner, first.mode) {
                return true;
            }
            holders.add(first.owner, first.mode);
            if let Some(wait) = self.waiting.remove(&first.owner) {
                self.calls_to_wake.extend(wait.waiter.deliver(WaitOutcome::Granted));
            }
            queue.pop_front();
        }
        self.queues.remove(&lock);
        false
    }

    /// Updates the waits after an entry of the predicates was removed.
    pub fn on_entry_removed(&mut self, id: u64) {
        for owner in self.watchers.remove(&id).unwrap_or_default() {
            let Some(wait) = self.waiting.get_mut(&owner) else { continue };
            let BlockedOn::Entries { remaining, .. } = &mut wait.blocked_on else { continue };
            remaining.retain(|entry| entry.id != id);
            if remaining.is_empty() {
                self.end_wait(owner, WaitOutcome::Granted);
            }
        }
    }

    /// Ends a wait with `outcome`. Returns the target of the wait.
    pub fn end_wait(&mut self, owner: OwnerId, outcome: WaitOutcome) -> Option<BlockedOn> {
        let (waiter, blocked_on) = self.remove(owner)?;
        self.calls_to_wake.extend(waiter.deliver(outcome));
        Some(blocked_on)
    }

    /// Number of waiting owners, queues and watched entries. All are zero when no owner waits.
    pub fn wait_queue_and_watch_counts(&self) -> [usize; 3] {
        [self.waiting.len(), self.queues.len(), self.watchers.len()]
    }

    /// Describes a deadlock for its error message: each member, and the target it waits for.
    pub fn describe_cycle(&self, cycle: &[OwnerId], victim: OwnerId) -> String {
        /// Members listed one by one. The message gives only the number of the others.
        const MEMBERS_LISTED_MAX: usize = 16;
        let next_members = cycle.iter().cycle().skip(1);
        let edges: Vec<String> = cycle
            .iter()
            .zip(next_members)
            .take(MEMBERS_LISTED_MAX)
            .map(|(owner, next)| {
                let target = self.wait_target(*owner).map(BlockedOn::describe);
                let target = target.unwrap_or_else(|| "a call made by its own function".to_owned());
                format!("{owner} waits for {next} ({target})")
            })
            .collect();
        let more_suffix = match cycle.len().saturating_sub(MEMBERS_LISTED_MAX) {
            0 => String::new(),
            unlisted_count => format!(", and {unlisted_count} more"),
        };
        format!(
            "deadlock among {} transactions: {}{more_suffix}; transaction {victim} is the victim because \
             it is the youngest; run it again from its beginning",
            cycle.len(),
            edges.join(", "),
        )
    }
}
