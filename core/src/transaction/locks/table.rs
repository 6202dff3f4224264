//! Fast path of the lock table: 64 stripes, each a small map with its own mutex. It grants free
//! locks and releases uncontended ones. For contended locks it returns `Busy`, and the caller takes
//! the slow path under the `waits` mutex.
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

use super::terms::{Mode, OwnerId};
use crate::host::sync::Mutex;

const STRIPES: usize = 64;
/// Capacity that an empty stripe keeps. The capacity that a large batch needed beyond that is
/// freed.
const STRIPE_PLACES_KEPT: usize = 256;

/// The holders of one lock.
#[derive(Debug, Default)]
pub(super) enum Holders {
    /// No holder. Exists only until the lock is granted to the next owner or removed.
    #[default]
    Free,
    /// One holder.
    One(OwnerId, Mode),
    /// Two or more shared holders in ascending order. The order makes the cycle search
    /// deterministic, and allows a binary search among thousands of readers of one key.
    Many(Vec<OwnerId>),
}

impl Holders {
    /// The mode in which `owner` holds the lock.
    pub fn mode_of(&self, owner: OwnerId) -> Option<Mode> {
        match self {
            Holders::One(holder, mode) if *holder == owner => Some(*mode),
            Holders::Many(holders) => holders.binary_search(&owner).ok().map(|_| Mode::Shared),
            _ => None,
        }
    }

    /// Whether `owner` may hold the lock in `mode` together with the current holders.
    pub fn admit(&self, owner: OwnerId, mode: Mode) -> bool {
        match self {
            Holders::Free => true,
            Holders::One(holder, held) => {
                *holder == owner || (mode, *held) == (Mode::Shared, Mode::Shared)
            }
            Holders::Many(_) => mode == Mode::Shared,
        }
    }

    /// Adds `owner`, which must be compatible with the holders, or upgrades its lock.
    pub fn add(&mut self, owner: OwnerId, mode: Mode) {
        match self {
            Holders::Free => *self = Holders::One(owner, mode),
            Holders::One(holder, held) if *holder == owner => *held = mode,
            Holders::One(holder, _) => {
                *self = Holders::Many(vec![owner.min(*holder), owner.max(*holder)]);
            }
            Holders::Many(holders) => {
                if let Err(place) = holders.binary_search(&owner) {
                    holders.insert(place, owner);
                }
            }
        }
    }

    /// Removes `owner` from the holders.
    pub fn remove(&mut self, owner: OwnerId) {
        match self {
            Holders::One(holder, _) if *holder == owner => *self = Holders::Free,
            Holders::Many(holders) => {
                holders.retain(|holder| *holder != owner);
                if let [last] = holders[..] {
                    *self = Holders::One(last, Mode::Shared);
                }
            }
            _ => {}
        }
    }

    /// All holders, in ascending order.
    pub fn owners(&self) -> &[OwnerId] {
        match self {
            Holders::Free => &[],
            Holders::One(holder, _) => std::slice::from_ref(holder),
            Holders::Many(holders) => holders,
        }
    }

    /// Whether the lock is held in shared mode.
    pub fn are_shared(&self) -> bool {
        matches!(self, Holders::One(_, Mode::Shared) | Holders::Many(_))
    }
}

/// One lock.
#[derive(Debug, Default)]
pub(super) struct Entry {
    /// Its holders.
    pub holders: Holders,
    /// Whether an owner waits for it.
    pub queued: bool,
}

/// Result of a lock request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// The owner is a new holder.
    Granted,
    /// The owner held the lock already. If it asked for a stronger mode, the lock was upgraded.
    /// There is nothing more to release later.
    Held,
    /// The owner has to wait.
    Busy {
        /// Whether the owner holds the lock shared. Such a request goes before all others.
        upgrade: bool,
    },
}

impl Entry {
    /// Decides a request without carrying it out. If other owners wait, a new owner never gets the
    /// lock here, because its position in the queue is decided under the `waits` mutex.
    fn answer(&self, owner: OwnerId, mode: Mode) -> Answer {
        match self.holders.mode_of(owner) {
            Some(held) if held == Mode::Exclusive || mode == Mode::Shared => Answer::Held,
            Some(_) if self.holders.admit(owner, mode) => Answer::Held,
            Some(_) => Answer::Busy { upgrade: true },
            None if !self.queued && self.holders.admit(owner, mode) => Answer::Granted,
            None => Answer::Busy { upgrade: false },
        }
    }

    fn take(&mut self, owner: OwnerId, mode: Mode) -> Answer {
        let answer = self.answer(owner, mode);
        let stronger = mode == Mode::Exclusive || answer == Answer::Granted;
        if stronger && !matches!(answer, Answer::Busy { .. }) {
            self.holders.add(owner, mode);
        }
        answer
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

type Locks = HashMap<u64, Entry, BuildHasherDefault<LockHasher>>;

/// Aligned to a cache line, so that threads that use neighbouring stripes do not slow each other
/// down (false sharing).
#[derive(Debug, Default)]
#[repr(align(64))]
struct Stripe(Mutex<Locks>);

/// All locks that are held, by stripe.
#[derive(Debug)]
pub(super) struct Table {
    stripes: Vec<Stripe>,
}

fn stripe_of(lock: u64) -> usize {
    (lock >> 58) as usize % STRIPES
}

/// Returns the range of consecutive locks from `start` on that are in the same stripe. `locks` is
/// sorted.
fn run(locks: &[u64], start: usize) -> Range<usize> {
    let stripe = stripe_of(locks[start]);
    let rest = &locks[start..];
    let count = rest.iter().take_while(|lock| stripe_of(**lock) == stripe).count();
    start..start + count
}

impl Table {
    /// Creates an empty table.
    pub fn new() -> Self {
        Table { stripes: (0..STRIPES).map(|_| Stripe::default()).collect() }
    }

    fn stripe(&self, lock: u64) -> &Mutex<Locks> {
        &self.stripes[stripe_of(lock)].0
    }

    /// Takes the locks of a sorted list until one is busy. Calls `on_acquired` for each lock that the owner did not
    /// hold before. Returns the number of locks processed.
    pub fn take_run(
        &self,
        owner: OwnerId,
        locks: &[u64],
        mode: Mode,
        mut taken: impl FnMut(u64),
    ) -> usize {
        let mut done = 0;
        while done < locks.len() {
            let run = run(locks, done);
            let mut stripe = self.stripe(locks[done]).lock();
            stripe.reserve(run.len());
            for lock in &locks[run] {
                match stripe.entry(*lock) {
                    Place::Vacant(place) => {
                        let holders = Holders::One(owner, mode);
                        place.insert(Entry { holders, queued: false });
                        taken(*lock);
                    }
                    Place::Occupied(mut place) => match place.get_mut().take(owner, mode) {
                        Answer::Granted => taken(*lock),
                        Answer::Held => {}
                        Answer::Busy { .. } => return done,
                    },
                }
                done += 1;
            }
        }
        done
    }

    /// Takes one lock, or marks it as queued. The caller holds the `waits` mutex.
    pub fn take_or_queue(&self, owner: OwnerId, lock: u64, mode: Mode) -> Answer {
        let mut stripe = self.stripe(lock).lock();
        let entry = stripe.entry(lock).or_default();
        let answer = entry.take(owner, mode);
        entry.queued |= matches!(answer, Answer::Busy { .. });
        answer
    }

    /// Takes a lock without waiting. Holders that are not compatible lose it. Returns whether `owner` did not hold it
    /// before. The caller holds the `waits` mutex.
    pub fn seize(&self, owner: OwnerId, lock: u64, mode: Mode) -> bool {
        let mut stripe = self.stripe(lock).lock();
        let holders = &mut stripe.entry(lock).or_default().holders;
        let before = holders.mode_of(owner);
        if before == Some(Mode::Exclusive) {
            return false;
        }
        if !holders.admit(owner, mode) {
            *holders = Holders::Free;
        }
        holders.add(owner, mode);
        before.is_none()
    }

    /// Releases the locks of a sorted list for which no owner waits. Returns the others.
    pub fn release_run(&self, owner: OwnerId, locks: &[u64]) -> Vec<u64> {
        let mut contended = Vec::new();
        let mut done = 0;
        while done < locks.len() {
            let run = run(locks, done);
            done = run.end;
            let mut stripe = self.stripe(locks[run.start]).lock();
            for lock in &locks[run] {
                let Place::Occupied(mut place) = stripe.entry(*lock) else { continue };
                let entry = place.get_mut();
                if entry.queued {
                    contended.push(*lock);
                    continue;
                }
                entry.holders.remove(owner);
                if matches!(entry.holders, Holders::Free) {
                    place.remove();
                }
            }
            if stripe.is_empty() && stripe.capacity() > STRIPE_PLACES_KEPT {
                stripe.shrink_to(STRIPE_PLACES_KEPT);
            }
        }
        contended
    }

    /// Changes one lock, and removes it if it has no holder afterwards. The caller holds the
    /// `waits` mutex.
    pub fn edit(&self, lock: u64, change: impl FnOnce(&mut Entry)) {
        let mut stripe = self.stripe(lock).lock();
        let Place::Occupied(mut place) = stripe.entry(lock) else { return };
        change(place.get_mut());
        if matches!(place.get().holders, Holders::Free) {
            place.remove();
        }
    }

    /// Calls `inspect` with the holders of one lock.
    pub fn look<T>(&self, lock: u64, look: impl FnOnce(&Holders) -> T) -> T {
        let stripe = self.stripe(lock).lock();
        look(stripe.get(&lock).map_or(&Holders::Free, |entry| &entry.holders))
    }

    /// Number of locks held.
    pub fn len(&self) -> usize {
        self.stripes.iter().map(|stripe| stripe.0.lock().len()).sum()
    }
}
