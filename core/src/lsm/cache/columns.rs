//! The pool of columns. A query reads the pieces of a column in order, and the next one does so again. If they do not
//! all fit, evicting the least recently used piece always evicts the one that is needed next.
//!
//! So a piece replaces only pieces that were not used since its own previous use. This is the rule of LIRS (Jiang and
//! Zhang, SIGMETRICS 2002). A sweep that is too long keeps a fixed part of its pieces, and a new sweep replaces an
//! old one in its second round.
//!
//! Pieces that are refused or evicted become *ghosts* by the same rule. A ghost has only a key. So a piece is a ghost
//! if a larger pool would contain it.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasherDefault;

use bytes::Bytes;

use super::key::{CacheKey, Kind, PlaceHasher, weight_of};

/// The pool remembers the last use of one other piece for this many bytes of its ghosts.
const GHOST_BYTES_PER_USE: u64 = 1 << 10;
/// The ghosts of a small cache have this many bytes, so that the largest pieces fit. Their hits count less instead.
const GHOST_BYTES_MIN: u64 = 2 << 20;

/// One use of a piece.
#[derive(Clone, Copy, Debug)]
struct LastUse {
    key: CacheKey,
    /// The number of uses of all pieces up to this one.
    time: u64,
    weight: u64,
}

/// Pieces in the order of their last use.
#[derive(Debug, Default)]
struct Tier<V> {
    values: HashMap<CacheKey, (u64, V), BuildHasherDefault<PlaceHasher>>,
    uses: BTreeMap<u64, LastUse>,
    weight: u64,
}

impl<V> Tier<V> {
    fn add(&mut self, used: LastUse, value: V) {
        self.weight += used.weight;
        self.uses.insert(used.time, used);
        self.values.insert(used.key, (used.time, value));
    }

    fn remove(&mut self, key: CacheKey) -> Option<(LastUse, V)> {
        let (time, value) = self.values.remove(&key)?;
        let used = self.uses.remove(&time).expect("each value has a use");
        self.weight -= used.weight;
        Some((used, value))
    }

    fn remove_oldest(&mut self) -> Option<LastUse> {
        let key = self.uses.first_key_value()?.1.key;
        self.remove(key).map(|(used, _)| used)
    }

    /// Whether `weight` more fits into `capacity` without the pieces that were last used before `time`.
    fn admits(&self, weight: u64, capacity: u64, time: u64) -> bool {
        let excess = (self.weight + weight).saturating_sub(capacity);
        let mut freed = 0;
        excess == 0
            || self.uses.range(..time).any(|(_, older)| {
                freed += older.weight;
                freed >= excess
            })
    }
}

/// A cache of large pieces. A key is in at most one of its tiers.
#[derive(Debug, Default)]
pub struct ColumnPool {
    cached: Tier<Bytes>,
    ghosts: Tier<()>,
    /// The last uses of recent pieces that are neither cached nor ghosts.
    others: Tier<()>,
    /// The amount of additional memory whose benefit [`ColumnPool::ghost_hit_ns`] estimates.
    covered_bytes: u64,
    time: u64,
}

impl ColumnPool {
    /// Changes the number of bytes that the ghosts cover.
    pub fn cover(&mut self, bytes: u64) {
        self.covered_bytes = bytes;
    }

    fn ghost_bytes(&self) -> u64 {
        self.covered_bytes.max(GHOST_BYTES_MIN)
    }

    /// The piece at `key`, if cached.
    pub fn get(&mut self, key: CacheKey) -> Option<Bytes> {
        let (used, piece) = self.cached.remove(key)?;
        self.time += 1;
        self.cached.add(LastUse { time: self.time, ..used }, piece.clone());
        Some(piece)
    }

    /// The time that the memory of the ghosts would have saved for a miss of `key`.
    pub fn missed_ns(&self, key: CacheKey) -> u64 {
        let ghost = self.ghosts.values.get(&key).and_then(|(time, ())| self.ghosts.uses.get(time));
        let missed_ns = ghost.map_or(0, |used| Kind::Columns.miss_ns(used.weight));
        missed_ns * self.covered_bytes / self.ghost_bytes()
    }

    /// Stores `piece` under `key`, unless `capacity` is taken by pieces that are used more often.
    pub fn insert(&mut self, key: CacheKey, piece: Bytes, capacity: u64) {
        // Two threads can miss the same piece.
        let before = self.cached.remove(key).map(|(used, _)| (used, ()));
        let before = before.or_else(|| self.ghosts.remove(key)).or_else(|| self.others.remove(key));
        let before = before.map_or(0, |(used, ())| used.time);
        self.time += 1;
        let used = LastUse { key, time: self.time, weight: weight_of(&piece) };
        if self.cached.admits(used.weight, capacity, before) {
            self.cached.add(used, piece);
        } else if self.ghosts.admits(used.weight, self.ghost_bytes(), before) {
            self.ghosts.add(used, ());
        } else {
            self.others.add(used, ());
        }
        self.shrink_to(capacity);
    }

    /// Evicts the least recently used pieces until the others fit into `capacity`.
    pub fn shrink_to(&mut self, capacity: u64) {
        while self.cached.weight > capacity
            && let Some(used) = self.cached.remove_oldest()
        {
            self.ghosts.add(used, ());
        }
        while self.ghosts.weight > self.ghost_bytes()
            && let Some(used) = self.ghosts.remove_oldest()
        {
            self.others.add(used, ());
        }
        while self.others.values.len() as u64 > self.ghost_bytes() / GHOST_BYTES_PER_USE {
            self.others.remove_oldest();
        }
    }

    /// Removes all pieces of these files.
    pub fn forget(&mut self, files: &[u64]) {
        let keys = self.cached.values.keys().filter(|(file, _)| files.contains(file));
        for key in keys.copied().collect::<Vec<_>>() {
            self.cached.remove(key);
        }
    }

    /// The memory in use, in bytes.
    pub fn bytes(&self) -> u64 {
        self.cached.weight
    }
}
