//! All waits: the queue of each contended lock, and the owners that wait for entries of the
//! predicates. One mutex protects them. It is taken only when an owner has to wait, or when a lock
//! or an entry with waiters is released.
//!
//! The edges of the wait-for graph are not stored. They are computed from these queues and from the
//! holders in the table, so they cannot be out of date.

use std::collections::{HashMap, VecDeque};
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};

use super::predicates::EntryRef;
use super::table::Holders;
use super::terms::{Mode, OwnerId};
use super::waiter::{Outcome, Waiter};
use crate::host::suspension::Resumable;
use crate::host::sync::{Mutex, MutexGuard};

/// The reason why an owner waits for entries of the predicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wish {
    /// It writes documents that predicates of others cover.
    Write,
    /// Its scan covers prepared writes.
    Scan,
    /// Its scan covers writes that wait. This wait is optional: it only keeps a stream of scans
    /// from starving a writer.
    Yield,
}

/// The target of a wait. An owner waits for one thing at a time.
#[derive(Clone, Debug)]
pub(super) enum On {
    /// A lock.
    Lock {
        /// The lock.
        lock: u64,
        /// The requested mode.
        mode: Mode,
    },
    /// Entries of the predicates.
    Entries {
        /// The entries that still exist.
        left: Vec<EntryRef>,
        /// The reason for the wait.
        wish: Wish,
    },
}

impl On {
    /// Describes the target for error messages.
    pub fn told(&self) -> String {
        match self {
            On::Lock { lock, mode } => format!("{mode} lock {lock:016x}"),
            On::Entries { wish: Wish::Write, .. } => "a scan that covers what it writes".to_owned(),
            On::Entries { wish: Wish::Scan, .. } => "prepared writes its scan covers".to_owned(),
            On::Entries { wish: Wish::Yield, .. } => "earlier writes its scan covers".to_owned(),
        }
    }
}

/// A request in the queue of a lock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Queued {
    /// The waiting owner.
    pub owner: OwnerId,
    /// The requested mode.
    pub mode: Mode,
    /// Whether the owner already holds the lock in shared mode.
    pub upgrade: bool,
}

#[derive(Debug)]
struct Wait {
    waiter: Arc<Waiter>,
    on: On,
}

/// The `waits` mutex. Suspended calls whose waits end under it are woken after it is released. Waking
/// runs code of the caller, and can drop the last reference to a cancelled call, whose owner then
/// needs this mutex.
#[derive(Debug, Default)]
pub(super) struct SharedWaits(Mutex<Waits>);

impl SharedWaits {
    pub fn lock(&self) -> LockedWaits<'_> {
        LockedWaits { waits: self.0.lock(), woken: Woken(Vec::new()) }
    }
}

/// The guard of the `waits` mutex. Its fields are dropped in this order, so calls are woken after the unlock.
pub(super) struct LockedWaits<'a> {
    waits: MutexGuard<'a, Waits>,
    woken: Woken,
}

impl Deref for LockedWaits<'_> {
    type Target = Waits;

    fn deref(&self) -> &Waits {
        &self.waits
    }
}

impl DerefMut for LockedWaits<'_> {
    fn deref_mut(&mut self) -> &mut Waits {
        &mut self.waits
    }
}

impl Drop for LockedWaits<'_> {
    fn drop(&mut self) {
        self.woken.0 = std::mem::take(&mut self.waits.woken);
    }
}

/// Wakes its calls when it is dropped.
struct Woken(Vec<Weak<Resumable>>);

impl Drop for Woken {
    fn drop(&mut self) {
        self.0.iter().filter_map(Weak::upgrade).for_each(|call| call.wake());
    }
}

/// All waits, queues and watchers.
/// The mutex `WaitsMutex` guards them.
#[derive(Debug, Default)]
pub(super) struct Waits {
    /// The one wait of each blocked owner.
    waiting: HashMap<OwnerId, Wait>,
    /// The requests for each contended lock. Upgrades come first, and then the others by the age of
    /// their owners.
    queues: HashMap<u64, VecDeque<Queued>>,
    /// For the id of each entry of the predicates, the owners that wait for its removal.
    watchers: HashMap<u64, Vec<OwnerId>>,
    /// Transactions whose function made calls that wait, with the owners of these calls. An
    /// asynchronous function can make several calls at the same time.
    suspended: HashMap<OwnerId, Vec<OwnerId>>,
    /// Suspended calls whose waits have ended since the mutex was locked.
    woken: Vec<Weak<Resumable>>,
    /// Whether the database is about to close, so that no owner waits any more.
    pub is_closing: bool,
}

impl Waits {
    /// The owners that wait.
    pub fn owners(&self) -> Vec<OwnerId> {
        self.waiting.keys().copied().collect()
    }

    /// Records that the functions of the `enclosing` transactions are suspended while `caller` waits.
    pub fn suspend(&mut self, running: &[OwnerId], caller: OwnerId) {
        for owner in running {
            self.suspended.entry(*owner).or_default().push(caller);
        }
    }

    /// Records that the call of `caller` no longer suspends the functions of these transactions.
    pub fn resume(&mut self, running: &[OwnerId], caller: OwnerId) {
        for owner in running {
            let Some(callers) = self.suspended.get_mut(owner) else { continue };
            callers.retain(|known| *known != caller);
            if callers.is_empty() {
                self.suspended.remove(owner);
            }
        }
    }

    /// Whether the function of any transaction made a call that waits.
    pub fn has_suspended(&self) -> bool {
        !self.suspended.is_empty()
    }

    /// The owners of the waiting calls that the function of transaction `owner` made.
    pub fn suspended_by(&self, owner: OwnerId) -> &[OwnerId] {
        self.suspended.get(&owner).map_or(&[], Vec::as_slice)
    }

    /// Adds a request to the queue of a lock. Upgrades come first, in the order of their arrival.
    /// All others are ordered by the age of their owners.
    pub fn queue(&mut self, lock: u64, request: Queued) -> Arc<Waiter> {
        let queue = self.queues.entry(lock).or_default();
        let goes_before = |queued: &&Queued| match request.upgrade {
            true => !queued.upgrade,
            false => !queued.upgrade && queued.owner > request.owner,
        };
        let behind = queue.iter().rev().take_while(goes_before).count();
        queue.insert(queue.len() - behind, request);
        self.begin(request.owner, On::Lock { lock, mode: request.mode })
    }

    /// Begins to wait until all entries in `remaining` are removed.
    pub fn watch(&mut self, owner: OwnerId, left: Vec<EntryRef>, wish: Wish) -> Arc<Waiter> {
        for entry in &left {
            self.watchers.entry(entry.id).or_default().push(owner);
        }
        self.begin(owner, On::Entries { left, wish })
    }

    fn begin(&mut self, owner: OwnerId, on: On) -> Arc<Waiter> {
        let waiter = Arc::new(Waiter::default());
        let before = self.waiting.insert(owner, Wait { waiter: waiter.clone(), on });
        debug_assert!(before.is_none(), "an owner waits for one thing at a time");
        waiter
    }

    /// The target that `owner` waits for.
    pub fn on(&self, owner: OwnerId) -> Option<&On> {
        self.waiting.get(&owner).map(|wait| &wait.on)
    }

    /// The first request in the queue of `lock`.
    pub fn first(&self, lock: u64) -> Option<Queued> {
        self.queues.get(&lock)?.front().copied()
    }

    /// Removes `owner` from its queue or from the watched entries. The caller then has to check
    /// whether requests behind it in the queue can be granted.
    pub fn remove(&mut self, owner: OwnerId) -> Option<(Arc<Waiter>, On)> {
        let Wait { waiter, on } = self.waiting.remove(&owner)?;
        match &on {
            On::Lock { lock, .. } => {
                if let Some(queue) = self.queues.get_mut(lock) {
                    queue.retain(|queued| queued.owner != owner);
                }
            }
            On::Entries { left, .. } => {
                for entry in left {
                    self.unwatch(entry.id, owner);
                }
            }
        }
        Some((waiter, on))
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
    pub fn grant(&mut self, lock: u64, holders: &mut Holders) -> bool {
        let Some(queue) = self.queues.get_mut(&lock) else { return false };
        while let Some(first) = queue.front() {
            if !holders.admit(first.owner, first.mode) {
                return true;
            }
            holders.add(first.owner, first.mode);
            if let Some(wait) = self.waiting.remove(&first.owner) {
                self.woken.extend(wait.waiter.deliver(Outcome::Granted));
            }
            queue.pop_front();
        }
        self.queues.remove(&lock);
        false
    }

    /// Updates the waits after an entry of the predicates was removed.
    pub fn entry_gone(&mut self, id: u64) {
        for owner in self.watchers.remove(&id).unwrap_or_default() {
            let Some(wait) = self.waiting.get_mut(&owner) else { continue };
            let On::Entries { left, .. } = &mut wait.on else { continue };
            left.retain(|entry| entry.id != id);
            if left.is_empty() {
                self.end(owner, Outcome::Granted);
            }
        }
    }

    /// Ends a wait with `outcome`. Returns the target of the wait.
    pub fn end(&mut self, owner: OwnerId, outcome: Outcome) -> Option<On> {
        let (waiter, on) = self.remove(owner)?;
        self.woken.extend(waiter.deliver(outcome));
        Some(on)
    }

    /// Number of waiting owners, queues and watched entries. All are zero when no owner waits.
    pub fn sizes(&self) -> [usize; 3] {
        [self.waiting.len(), self.queues.len(), self.watchers.len()]
    }

    /// Describes a deadlock for its error message: each member, and the target it waits for.
    pub fn describe(&self, cycle: &[OwnerId], victim: OwnerId) -> String {
        /// Members listed one by one. The message gives only the number of the others.
        const MEMBERS_TOLD: usize = 16;
        let next = cycle.iter().cycle().skip(1);
        let told: Vec<String> = cycle
            .iter()
            .zip(next)
            .take(MEMBERS_TOLD)
            .map(|(owner, next)| {
                let what = self.on(*owner).map(On::told);
                let what = what.unwrap_or_else(|| "a call made by its own function".to_owned());
                format!("{owner} waits for {next} ({what})")
            })
            .collect();
        let more = match cycle.len().saturating_sub(MEMBERS_TOLD) {
            0 => String::new(),
            more => format!(", and {more} more"),
        };
        format!(
            "deadlock among {} transactions: {}{more}; transaction {victim} is the victim because \
             it is the youngest; run it again from its beginning",
            cycle.len(),
            told.join(", "),
        )
    }
}
