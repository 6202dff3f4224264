//! The cache of columns. A piece is one cached part of a column. A query reads the pieces in order, and the
//! next one does so again. If they do not all fit, evicting the least recently used piece always evicts the
//! one that is needed next.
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

use super::key::{CacheKey, CacheKeyHasher, CacheKind, weight_of};

/// The pool remembers the last use of one other piece for this many bytes of its ghosts.
const GHOST_BYTES_PER_HISTORY_ENTRY: u64 = 1 << 10;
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
struct LruList<V> {
    /// The time of the last use and the value of each key.
    values: HashMap<CacheKey, (u64, V), BuildHasherDefault<CacheKeyHasher>>,
    uses_by_time: BTreeMap<u64, LastUse>,
    /// The sum of the weights of all entries, in bytes.
    weight: u64,
}

impl<V> LruList<V> {
    fn add(&mut self, last_use: LastUse, value: V) {
        self.weight += last_use.weight;
        self.uses_by_time.insert(last_use.time, last_use);
        self.values.insert(last_use.key, (last_use.time, value));
    }

    fn remove(&mut self, key: CacheKey) -> Option<(LastUse, V)> {
        let (time, value) = self.values.remove(&key)?;
        let last_use = self.uses_by_time.remove(&time).expect("each value has a use");
        self.weight -= last_use.weight;
        Some((last_use, value))
    }

    fn remove_oldest(&mut self) -> Option<LastUse> {
        let key = self.uses_by_time.first_key_value()?.1.key;
        self.remove(key).map(|(last_use, _)| last_use)
    }

    /// Whether `weight` more fits into `capacity` without the pieces that were last used before `time`.
    fn can_admit(&self, weight: u64, capacity: u64, time: u64) -> bool {
        let excess = (self.weight + weight).saturating_sub(capacity);
        let mut freed = 0;
        excess == 0
            || self.uses_by_time.range(..time).any(|(_, older)| {
                freed += older.weight;
                freed >= excess
            })
    }
}

/// A cache of large pieces. A key is in at most one of its tiers.
#[derive(Debug, Default)]
pub struct ColumnPool {
    cached: LruList<Bytes>,
    ghosts: LruList<()>,
    /// The last uses of recent pieces that are neither cached nor ghosts.
    history: LruList<()>,
    /// The amount of additional memory whose benefit [`ColumnPool::ghost_hit_saving_ns`] estimates.
    ghost_coverage_bytes: u64,
    /// Logical time: the number of hits and inserts so far.
    clock: u64,
}

impl ColumnPool {
    /// Changes the number of bytes that the ghosts cover.
    pub fn set_ghost_coverage(&mut self, bytes: u64) {
        self.ghost_coverage_bytes = bytes;
    }

    fn ghost_capacity_bytes(&self) -> u64 {
        self.ghost_coverage_bytes.max(GHOST_BYTES_MIN)
    }

    /// The piece at `key`, if cached.
    pub fn get(&mut self, key: CacheKey) -> Option<Bytes> {
        let (last_use, piece) = self.cached.remove(key)?;
        self.clock += 1;
        self.cached.add(LastUse { time: self.clock, ..last_use }, piece.clone());
        Some(piece)
    }

    /// The time that the memory of the ghosts would have saved for a miss of `key`.
    pub fn ghost_hit_saving_ns(&self, key: CacheKey) -> u64 {
        let ghost =
            self.ghosts.values.get(&key).and_then(|(time, ())| self.ghosts.uses_by_time.get(time));
        let miss_cost_ns =
            ghost.map_or(0, |last_use| CacheKind::Columns.miss_cost_ns(last_use.weight));
        miss_cost_ns * self.ghost_coverage_bytes / self.ghost_capacity_bytes()
    }

    /// Stores `piece` under `key`, unless `capacity` is taken by pieces that are used more often.
    pub fn insert(&mut self, key: CacheKey, piece: Bytes, capacity: u64) {
        // Two threads can miss the same piece.
        let previous_use = self.cached.remove(key).map(|(last_use, _)| (last_use, ()));
        let previous_use =
            previous_use.or_else(|| self.ghosts.remove(key)).or_else(|| self.history.remove(key));
        let previous_use_time = previous_use.map_or(0, |(last_use, ())| last_use.time);
        self.clock += 1;
        let last_use = LastUse { key, time: self.clock, weight: weight_of(&piece) };
        if self.cached.can_admit(last_use.weight, capacity, previous_use_time) {
            self.cached.add(last_use, piece);
        } else if self.ghosts.can_admit(
            last_use.weight,
            self.ghost_capacity_bytes(),
            previous_use_time,
        ) {
            self.ghosts.add(last_use, ());
        } else {
            self.history.add(last_use, ());
        }
        self.shrink_to(capacity);
    }

    /// Evicts the least recently used pieces until the others fit into `capacity`.
    pub fn shrink_to(&mut self, capacity: u64) {
        while self.cached.weight > capacity
            && let Some(last_use) = self.cached.remove_oldest()
        {
            self.ghosts.add(last_use, ());
        }
        while self.ghosts.weight > self.ghost_capacity_bytes()
            && let Some(last_use) = self.ghosts.remove_oldest()
        {
            self.history.add(last_use, ());
        }
        while self.history.values.len() as u64
            > self.ghost_capacity_bytes() / GHOST_BYTES_PER_HISTORY_ENTRY
        {
            self.history.remove_oldest();
        }
    }

    /// Removes all pieces of these files.
    pub fn evict_files(&mut self, file_ids: &[u64]) {
        let keys = self.cached.values.keys().filter(|(file, _)| file_ids.contains(file));
        for key in keys.copied().collect::<Vec<_>>() {
            self.cached.remove(key);
        }
    }

    /// The memory in use, in bytes.
    pub fn bytes(&self) -> u64 {
        self.cached.weight
    }
}
