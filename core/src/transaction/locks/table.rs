//! Fast path of the lock table: 64 lock stripes (unrelated to the stripes of columns), each a small map with
//! its own mutex. It grants free locks and releases uncontended ones. For contended locks it returns `Busy`,
//! and the caller takes the slow path under the `waits` mutex.
//!
//! Invariants:
//! - A lock is in its map exactly as long as it has a holder.
//! - `has_waiters` is true while an owner waits for the lock. It changes only under the `waits` mutex.
//! - While `has_waiters` is true, the holders change only under the `waits` mutex. A thread that has
//!   this mutex therefore sees a consistent state of all contended locks.

use std::collections::HashMap;
use std::collections::hash_map::Entry as Place;
use std::hash::{BuildHasherDefault, Hasher};
use std::ops::Range;

use super::types::{LockMode, OwnerId};
use crate::host::sync::Mutex;

const STRIPE_COUNT: usize = 64;
/// Capacity that an empty stripe keeps. The capacity that a large batch needed beyond that is
/// freed.
const STRIPE_IDLE_CAPACITY: usize = 256;

/// The holders of one lock.
#[derive(Debug, Default)]
pub(super) enum LockHolders {
    /// No holder. Exists only until the lock is granted to the next owner or removed.
    #[default]
    Free,
    /// One holder.
    One(OwnerId, LockMode),
    /// Two or more shared holders in ascending order. The order makes the cycle search
    /// deterministic, and allows a binary search among thousands of readers of one key.
    Many(Vec<OwnerId>),
}

impl LockHolders {
    /// The mode in which `owner` holds the lock.
    pub fn mode_of(&self, owner: OwnerId) -> Option<LockMode> {
        match self {
            LockHolders::One(holder, mode) if *holder == owner => Some(*mode),
            LockHolders::Many(holders) => {
                holders.binary_search(&owner).ok().map(|_| LockMode::Shared)
            }
            _ => None,
        }
    }

    /// Whether `owner` may hold the lock in `mode` together with the current holders.
    pub fn is_compatible(&self, owner: OwnerId, mode: LockMode) -> bool {
        match self {
            LockHolders::Free => true,
            LockHolders::One(holder, held_mode) => {
                *holder == owner || (mode, *held_mode) == (LockMode::Shared, LockMode::Shared)
            }
            LockHolders::Many(_) => mode == LockMode::Shared,
        }
    }

    /// Adds `owner`, which must be compatible with the holders, or upgrades its lock.
    pub fn add(&mut self, owner: OwnerId, mode: LockMode) {
        match self {
            LockHolders::Free => *self = LockHolders::One(owner, mode),
            LockHolders::One(holder, held_mode) if *holder == owner => *held_mode = mode,
            LockHolders::One(holder, _) => {
                *self = LockHolders::Many(vec![owner.min(*holder), owner.max(*holder)]);
            }
            LockHolders::Many(holders) => {
                if let Err(index) = holders.binary_search(&owner) {
                    holders.insert(index, owner);
                }
            }
        }
    }

    /// Removes `owner` from the holders.
    pub fn remove(&mut self, owner: OwnerId) {
        match self {
            LockHolders::One(holder, _) if *holder == owner => *self = LockHolders::Free,
            LockHolders::Many(holders) => {
                holders.retain(|holder| *holder != owner);
                if let [last] = holders[..] {
                    *self = LockHolders::One(last, LockMode::Shared);
                }
            }
            _ => {}
        }
    }

    /// All holders, in ascending order.
    pub fn owners(&self) -> &[OwnerId] {
        match self {
            LockHolders::Free => &[],
            LockHolders::One(holder, _) => std::slice::from_ref(holder),
            LockHolders::Many(holders) => holders,
        }
    }

    /// Whether the lock is held in shared mode.
    pub fn is_shared(&self) -> bool {
        matches!(self, LockHolders::One(_, LockMode::Shared) | LockHolders::Many(_))
    }
}

/// One lock.
#[derive(Debug, Default)]
pub(super) struct LockEntry {
    /// Its holders.
    pub holders: LockHolders,
    /// Whether an owner waits for it.
    pub has_waiters: bool,
}

/// Result of a lock request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AcquireResult {
    /// The owner is a new holder.
    Granted,
    /// The owner held the lock already. If it asked for a stronger mode, the lock was upgraded.
    /// There is nothing more to release later.
    AlreadyHeld,
    /// The owner has to wait.
    Busy {
        /// Whether the owner holds the lock shared. Such a request goes before all others.
        is_upgrade: bool,
    },
}

impl LockEntry {
    /// Decides a request without carrying it out. If other owners wait, a new owner never gets the
    /// lock here, because its position in the queue is decided under the `waits` mutex.
    fn decide_request(&self, owner: OwnerId, mode: LockMode) -> AcquireResult {
        match self.holders.mode_of(owner) {
            Some(held_mode) if held_mode == LockMode::Exclusive || mode == LockMode::Shared => {
                AcquireResult::AlreadyHeld
            }
            Some(_) if self.holders.is_compatible(owner, mode) => AcquireResult::AlreadyHeld,
            Some(_) => AcquireResult::Busy { is_upgrade: true },
            None if !self.has_waiters && self.holders.is_compatible(owner, mode) => {
                AcquireResult::Granted
            }
            None => AcquireResult::Busy { is_upgrade: false },
        }
    }

    fn try_acquire(&mut self, owner: OwnerId, mode: LockMode) -> AcquireResult {
        let result = self.decide_request(owner, mode);
        let may_change_holders = mode == LockMode::Exclusive || result == AcquireResult::Granted;
        if may_change_holders && !matches!(result, AcquireResult::Busy { .. }) {
            self.holders.add(owner, mode);
        }
        result
    }
}

/// Hasher for locks, which are hashes already. All locks of a stripe have the same highest bits,
/// and the map uses these bits to tell entries apart. So the hasher mixes lower bits into them.
#[derive(Debug, Default)]
struct LockHasher(u64);

impl Hasher for LockHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64(u64::from(*byte)));
    }

    fn write_u64(&mut self, lock: u64) {
        self.0 = lock ^ (lock << 32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

type LockMap = HashMap<u64, LockEntry, BuildHasherDefault<LockHasher>>;

/// Aligned to a cache line, so that threads that use neighbouring stripes do not slow each other
/// down (false sharing).
#[derive(Debug, Default)]
#[repr(align(64))]
struct LockStripe(Mutex<LockMap>);

/// All locks that are held, by stripe.
#[derive(Debug)]
pub(super) struct LockTable {
    stripes: Vec<LockStripe>,
}

fn stripe_of(lock: u64) -> usize {
    (lock >> 58) as usize % STRIPE_COUNT
}

/// Returns the range of consecutive locks from `start` on that are in the same stripe. `locks` is
/// sorted.
fn same_stripe_range(locks: &[u64], start: usize) -> Range<usize> {
    let stripe = stripe_of(locks[start]);
    let rest = &locks[start..];
    let count = rest.iter().take_while(|lock| stripe_of(**lock) == stripe).count();
    start..start + count
}

impl LockTable {
    /// Creates an empty table.
    pub fn new() -> Self {
        LockTable { stripes: (0..STRIPE_COUNT).map(|_| LockStripe::default()).collect() }
    }

    fn stripe(&self, lock: u64) -> &Mutex<LockMap> {
        &self.stripes[stripe_of(lock)].0
    }

    /// Takes the locks of a sorted list until one is busy. Calls `on_acquired` for each lock that the owner did not
    /// hold before. Returns the number of locks processed.
    pub fn acquire_sorted(
        &self,
        owner: OwnerId,
        locks: &[u64],
        mode: LockMode,
        mut on_acquired: impl FnMut(u64),
    ) -> usize {
        let mut processed_count = 0;
        while processed_count < locks.len() {
            let run = same_stripe_range(locks, processed_count);
            let mut stripe = self.stripe(locks[processed_count]).lock();
            stripe.reserve(run.len());
            for lock in &locks[run] {
                match stripe.entry(*lock) {
                    Place::Vacant(slot) => {
                        let holders = LockHolders::One(owner, mode);
                        slot.insert(LockEntry { holders, has_waiters: false });
                        on_acquired(*lock);
                    }
                    Place::Occupied(mut slot) => match slot.get_mut().try_acquire(owner, mode) {
                        AcquireResult::Granted => on_acquired(*lock),
                        AcquireResult::AlreadyHeld => {}
                        AcquireResult::Busy { .. } => return processed_count,
                    },
                }
                processed_count += 1;
            }
        }
        processed_count
    }

    /// Takes one lock, or marks it as queued. The caller holds the `waits` mutex.
    pub fn acquire_or_mark_waiting(
        &self,
        owner: OwnerId,
        lock: u64,
        mode: LockMode,
    ) -> AcquireResult {
        let mut stripe = self.stripe(lock).lock();
        let entry = stripe.entry(lock).or_default();
        let result = entry.try_acquire(owner, mode);
        entry.has_waiters |= matches!(result, AcquireResult::Busy { .. });
        result
    }

    /// Takes a lock without waiting. Holders that are not compatible lose it. Returns whether `owner` did not hold it
    /// before. The caller holds the `waits` mutex.
    pub fn force_acquire(&self, owner: OwnerId, lock: u64, mode: LockMode) -> bool {
        let mut stripe = self.stripe(lock).lock();
        let holders = &mut stripe.entry(lock).or_default().holders;
        let old_mode = holders.mode_of(owner);
        if old_mode == Some(LockMode::Exclusive) {
            return false;
        }
        if !holders.is_compatible(owner, mode) {
            *holders = LockHolders::Free;
        }
        holders.add(owner, mode);
        old_mode.is_none()
    }

    /// Releases the locks of a sorted list for which no owner waits. Returns the others.
    pub fn release_sorted(&self, owner: OwnerId, locks: &[u64]) -> Vec<u64> {
        let mut contended = Vec::new();
        let mut processed_count = 0;
        while processed_count < locks.len() {
            let run = same_stripe_range(locks, processed_count);
            processed_count = run.end;
            let mut stripe = self.stripe(locks[run.start]).lock();
            for lock in &locks[run] {
                let Place::Occupied(mut slot) = stripe.entry(*lock) else { continue };
                let entry = slot.get_mut();
                if entry.has_waiters {
                    contended.push(*lock);
                    continue;
                }
                entry.holders.remove(owner);
                if matches!(entry.holders, LockHolders::Free) {
                    slot.remove();
                }
            }
            if stripe.is_empty() && stripe.capacity() > STRIPE_IDLE_CAPACITY {
                stripe.shrink_to(STRIPE_IDLE_CAPACITY);
            }
        }
        contended
    }

    /// Changes one lock, and removes it if it has no holder afterwards. The caller holds the
    /// `waits` mutex.
    pub fn update_entry(&self, lock: u64, change: impl FnOnce(&mut LockEntry)) {
        let mut stripe = self.stripe(lock).lock();
        let Place::Occupied(mut slot) = stripe.entry(lock) else { return };
        change(slot.get_mut());
        if matches!(slot.get().holders, LockHolders::Free) {
            slot.remove();
        }
    }

    /// Calls `inspect` with the holders of one lock.
    pub fn with_holders<T>(&self, lock: u64, inspect: impl FnOnce(&LockHolders) -> T) -> T {
        let stripe = self.stripe(lock).lock();
        inspect(stripe.get(&lock).map_or(&LockHolders::Free, |entry| &entry.holders))
    }

    /// Whether an owner may wait for `lock`.
    pub fn has_waiters(&self, lock: u64) -> bool {
        self.stripe(lock).lock().get(&lock).is_some_and(|entry| entry.has_waiters)
    }

    /// Number of locks held.
    pub fn len(&self) -> usize {
        self.stripes.iter().map(|stripe| stripe.0.lock().len()).sum()
    }
}
