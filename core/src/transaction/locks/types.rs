//! Basic types of the lock manager: owner ids, lock modes, deadlines and lock hashes.

use std::fmt;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::collection::CollectionId;

/// Identifies an owner of locks: a transaction, or a single operation as an implicit transaction.
/// Ids increase with each [`LockManager::new_owner`](super::LockManager::new_owner) and are never reused,
/// so the greatest id is the youngest owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OwnerId(pub u64);

impl fmt::Display for OwnerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The mode of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// Any number of owners may hold it.
    Shared,
    /// Only one owner may hold it.
    Exclusive,
}

impl fmt::Display for LockMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LockMode::Shared => "shared",
            LockMode::Exclusive => "exclusive",
        })
    }
}

/// Latest end of a wait, by the host's monotonic clock. Use `min` for the earlier of two deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deadline(u64);

impl Deadline {
    /// No deadline.
    pub const NEVER: Deadline = Deadline(u64::MAX);

    /// The time at which the monotonic clock shows `monotonic_us`.
    pub const fn at_us(monotonic_us: u64) -> Self {
        Deadline(monotonic_us)
    }

    /// The time on the monotonic clock, in microseconds. The greatest number means that there is no deadline.
    pub const fn as_us(self) -> u64 {
        self.0
    }

    /// Microseconds left at `now_us`: `None` without a deadline, zero once it has passed.
    pub fn remaining_us(self, now_us: u64) -> Option<u64> {
        (self != Deadline::NEVER).then(|| self.0.saturating_sub(now_us))
    }
}

/// Hashes `key` of `collection` to its lock. If two keys have the same hash, their transactions may
/// wait for each other without need. This has no other effect.
pub fn lock_id_for_key(collection: CollectionId, key: &[u8]) -> u64 {
    let seed = u64::from_le_bytes(collection.0[8..].try_into().expect("eight bytes"));
    xxh3_64_with_seed(key, seed)
}
