//! The block cache. It holds records and decompressed pieces of files, by file and offset. Its capacity in bytes is
//! part of the memory budget. All collections share it.
//!
//! ```text
//!   pools:    records │ frames │ tables │ tiles │ columns      ◀── shares ──┐
//!                ▼        ▼        ▼        ▼        ▼  evicted        PoolShares
//!   ghosts:    keys     keys     keys     keys     keys        ── missed hits ──┘
//! ```
//!
//! A *piece* is one cached value. Each [`CacheKind`] of pieces has a pool, and the cache learns how to divide its memory
//! among them. Each pool has *ghosts*: the keys of the pieces that it would hold with more memory. A miss that finds
//! a ghost is a *missed hit*. It earns its pool memory in proportion to the time that the miss costs. The other pools
//! pay equal parts of it. The ghosts of all pools cover the same number of bytes. So the shares converge to the point
//! where more memory would save each pool the same time. A pool also gets memory that others leave free.
//!
//! The shares never add up to more than the capacity. A hit of a small piece takes no part in any of this.
//! `docs/internals/decisions/cache.md` has the measurements.

mod columns;
mod ghosts;
mod key;
mod recent_keys;
mod sharded_pool;
mod shares;

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use bytes::Bytes;

use self::columns::ColumnPool;
use self::ghosts::GhostCache;
use self::key::weight_of;
pub use self::key::{CacheKey, CacheKeyHasher, CacheKind, ENTRY_OVERHEAD_BYTES};
pub use self::recent_keys::RecentKeys;
use self::sharded_pool::ShardedPool;
use self::shares::{BytesPerPool, PoolShares};
// As with the locks of `quick_cache`, no other lock of the engine is taken while this one is held.
use crate::host::locks::Mutex;
use crate::host::striped_counter::StripedCounter;

/// Lent memory changes in steps of this size, because each change locks all parts of the cache, and
/// may evict as many bytes.
const LENT_STEP_BYTES: u64 = 4 << 20;

/// The index of the pool of columns. The others come before it.
const COLUMN_POOL_INDEX: usize = CacheKind::Columns as usize;

/// The bytes that the ghosts of each pool cover in a cache of `capacity` bytes. More would underrate pools that lack
/// only a little memory, and fewer would have too few hits.
fn ghost_coverage_bytes(capacity: u64) -> u64 {
    capacity / 32
}

/// A concurrent cache of immutable blocks.
pub struct BlockCache {
    /// The pools of small pieces, indexed by `CacheKind`. Their own locks are taken after `budget`.
    pools: [ShardedPool; COLUMN_POOL_INDEX],
    /// The shares of the pools. A small piece locks this on a missed hit, and when its insert starts a rebalance.
    budget: Mutex<CacheBudget>,
    /// The number for the next file id. Ids are never reused, so the pieces of a replaced file
    /// cannot be found again.
    next_file_number: AtomicU64,
    /// The lookups that have found their piece, for the metrics.
    hits: StripedCounter,
    /// The calls of `get` that have found nothing. `get_without_counting_miss` does not count its misses.
    misses: StripedCounter,
    /// The admission filter: a full cache prefers pieces that were missed twice.
    recent_misses: RecentKeys,
    /// For each pool, the bytes that were inserted since its last rebalance.
    inserted_bytes: [AtomicU64; COLUMN_POOL_INDEX],
    /// The value of `inserted_bytes` at which the pools are measured. It is written under `budget`,
    /// and read without it.
    rebalance_threshold_bytes: AtomicU64,
    /// Whether seven eighths of the capacity were in use at the last measurement. It is written
    /// under `budget`, and read without it.
    is_full: AtomicBool,
    /// The memory that memtables do not need at the moment. It is written under `budget`, and
    /// `set_lent_bytes` compares it without the lock.
    lent_bytes: AtomicU64,
}

/// The capacity and its division. The pool of columns is here too, because its hits are too few to need shards.
#[derive(Debug)]
struct CacheBudget {
    /// The capacity without lent memory.
    base_capacity_bytes: u64,
    /// The shares that the pools should have. `apply_shares` resizes the pools to them.
    target_shares: PoolShares,
    /// The shares that the pools have at the moment.
    applied_shares: BytesPerPool,
    /// The free memory that each pool has even when it is full: up to a piece per shard.
    slack_bytes: BytesPerPool,
    /// The cached columns. They have no lock of their own.
    columns: ColumnPool,
}

impl std::fmt::Debug for BlockCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let budget = self.budget.lock();
        write!(f, "BlockCache({:?} of {:?} bytes)", self.used_bytes(&budget), budget.applied_shares)
    }
}

impl BlockCache {
    /// A cache of at most `capacity` bytes.
    pub fn new(capacity: u64) -> Self {
        let evicted_cold_keys = Arc::new(RecentKeys::new(capacity));
        let new_pool = |kind| {
            ShardedPool::new(
                kind,
                capacity,
                GhostCache::new(ghost_coverage_bytes(capacity)),
                evicted_cold_keys.clone(),
            )
        };
        let cache = BlockCache {
            pools: [CacheKind::Records, CacheKind::Frames, CacheKind::Tables, CacheKind::Tiles]
                .map(new_pool),
            budget: Mutex::new(CacheBudget {
                base_capacity_bytes: capacity,
                target_shares: PoolShares::new(capacity),
                applied_shares: BytesPerPool::default(),
                slack_bytes: BytesPerPool::default(),
                columns: ColumnPool::default(),
            }),
            next_file_number: AtomicU64::new(1),
            hits: StripedCounter::default(),
            misses: StripedCounter::default(),
            recent_misses: RecentKeys::new(capacity),
            inserted_bytes: Default::default(),
            rebalance_threshold_bytes: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            lent_bytes: AtomicU64::new(0),
        };
        cache.set_capacity(capacity);
        cache
    }

    /// A process-wide unique id for a file with pieces of this kind. File numbers on disk are only unique within a
    /// collection.
    pub fn new_file_id(&self, kind: CacheKind) -> u64 {
        kind.file_id(self.next_file_number.fetch_add(1, Relaxed))
    }

    /// The block at `key`, if cached.
    pub fn get(&self, key: CacheKey) -> Option<Bytes> {
        let cached = self.look_up(key);
        let counter = if cached.is_some() { &self.hits } else { &self.misses };
        counter.increment();
        cached
    }

    /// The block at `key`, if cached. A miss is not counted, because the caller then tries another
    /// way.
    pub fn get_without_counting_miss(&self, key: CacheKey) -> Option<Bytes> {
        let cached = self.look_up(key)?;
        self.hits.increment();
        Some(cached)
    }

    #[inline(always)]
    fn look_up(&self, key: CacheKey) -> Option<Bytes> {
        let Some(pool) = self.pools.get(CacheKind::from_key(key) as usize) else {
            return self.look_up_column(key);
        };
        let cached = pool.get(key);
        if cached.is_none() {
            self.learn_from_miss(pool, key);
        }
        cached
    }

    #[inline(never)]
    fn look_up_column(&self, key: CacheKey) -> Option<Bytes> {
        self.budget.lock().columns.get(key)
    }

    #[inline(never)]
    fn learn_from_miss(&self, pool: &ShardedPool, key: CacheKey) {
        let miss_cost_ns = pool.ghosts().ghost_hit_saving_ns(key);
        if miss_cost_ns > 0 {
            let mut budget = self.budget.lock();
            budget.target_shares.reward_missed_hit(CacheKind::from_key(key) as usize, miss_cost_ns);
            self.apply_shares(&mut budget);
        }
    }

    /// Whether the cache can take another block without evicting one.
    pub fn has_free_space(&self) -> bool {
        !self.is_full.load(Relaxed)
    }

    /// Records a miss of `key`. Returns whether `key` was also among the last `recent_count` misses. If so, a full
    /// cache should admit it.
    pub fn record_miss_and_check_repeat(&self, key: CacheKey, recent_count: u32) -> bool {
        self.recent_misses.record_and_check_repeat(key, recent_count)
    }

    /// Whether the piece at `key`, which was just missed, should be cached. A full cache takes a piece
    /// that was also missed recently, and one in eight of the others. So pieces that are needed once
    /// rarely replace others, and all that are needed often enter it.
    pub fn should_admit(&self, key: CacheKey) -> bool {
        if self.has_free_space() || self.record_miss_and_check_repeat(key, u32::MAX) {
            return true;
        }
        // The multiplication spreads the numbers evenly, also if a reader gets every second one.
        self.recent_misses.event_count().wrapping_mul(0x9e37_79b9) < u32::MAX / 8
    }

    /// Stores `block` under `key`. Readers of columns offer each piece that they have missed, because their pool
    /// decides itself what it takes.
    pub fn insert(&self, key: CacheKey, block: Bytes) {
        let index = CacheKind::from_key(key) as usize;
        let weight = weight_of(&block);
        let Some(pool) = self.pools.get(index) else { return self.insert_column(key, block) };
        let inserted_bytes = self.inserted_bytes[index].fetch_add(weight, Relaxed) + weight;
        if inserted_bytes >= self.rebalance_threshold_bytes.load(Relaxed) || pool.is_large(weight) {
            self.inserted_bytes[index].store(0, Relaxed);
            self.rebalance_before_insert(key, weight);
        }
        pool.insert(key, block);
    }

    /// Tries to grow the pool of `key` before a piece of this weight is inserted.
    #[inline(never)]
    fn rebalance_before_insert(&self, key: CacheKey, weight: u64) {
        let kind = CacheKind::from_key(key);
        let mut budget = self.budget.lock();
        let pool = &self.pools[kind as usize];
        let needed_bytes = weight * pool.shard_count();
        // Large pieces are too rare for the sampled ghosts, so each repeated miss counts as a missed hit. A piece
        // that would need most of the cache earns nothing.
        let recent_count = (ghost_coverage_bytes(budget.base_capacity_bytes) / weight)
            .clamp(16, u32::MAX.into()) as u32;
        if pool.is_large(weight)
            && needed_bytes < budget.target_shares.capacity() / 4 * 3
            && self.record_miss_and_check_repeat(key, recent_count)
        {
            budget.target_shares.reward_missed_hit(kind as usize, kind.miss_cost_ns(weight));
        }
        budget.slack_bytes[kind as usize] = needed_bytes;
        // Shards do not fill evenly, so a pool needs spare memory in order to evict nothing.
        let spare_bytes = budget.applied_shares[kind as usize] / 4 + 2 * needed_bytes;
        self.grant_free_memory(&mut budget, kind as usize, spare_bytes);
    }

    #[inline(never)]
    fn insert_column(&self, key: CacheKey, piece: Bytes) {
        let mut budget = self.budget.lock();
        let miss_cost_ns = budget.columns.ghost_hit_saving_ns(key);
        budget.target_shares.reward_missed_hit(COLUMN_POOL_INDEX, miss_cost_ns);
        budget.slack_bytes[COLUMN_POOL_INDEX] = weight_of(&piece);
        self.grant_free_memory(&mut budget, COLUMN_POOL_INDEX, weight_of(&piece));
        let share = budget.applied_shares[COLUMN_POOL_INDEX];
        budget.columns.insert(key, piece, share);
    }

    /// Measures the pools, and gives one of them up to `free_bytes_target` free bytes from the free memory of the
    /// others.
    fn grant_free_memory(
        &self,
        budget: &mut CacheBudget,
        pool_index: usize,
        free_bytes_target: u64,
    ) {
        let mut used = self.used_bytes(budget);
        for (used, slack) in used.iter_mut().zip(budget.slack_bytes) {
            *used += slack.min(*used);
        }
        budget.target_shares.grant_free_memory(pool_index, free_bytes_target, &used);
        self.apply_shares(budget);
        self.update_is_full(budget, &used);
    }

    fn update_is_full(&self, budget: &CacheBudget, used: &BytesPerPool) {
        let is_full = used.iter().sum::<u64>() >= budget.target_shares.capacity() / 8 * 7;
        self.is_full.store(is_full, Relaxed);
    }

    /// Gives the pools their shares. Those that shrink come first, so that the sum never exceeds the capacity.
    fn apply_shares(&self, budget: &mut CacheBudget) {
        let old_shares = budget.applied_shares;
        let shares = budget.target_shares.shares();
        let shrinking = (0..shares.len()).filter(|pool| shares[*pool] < old_shares[*pool]);
        let growing = (0..shares.len()).filter(|pool| shares[*pool] > old_shares[*pool]);
        for index in shrinking.chain(growing) {
            match self.pools.get(index) {
                Some(pool) => pool.set_capacity(shares[index]),
                None => budget.columns.shrink_to(shares[index]),
            }
        }
        budget.applied_shares = shares;
    }

    /// Removes all pieces of these files.
    pub fn evict_files(&self, file_ids: &[u64]) {
        self.pools.iter().for_each(|pool| pool.evict_files(file_ids));
        self.budget.lock().columns.evict_files(file_ids);
    }

    /// Changes the capacity in bytes, without lent memory. Excess entries are evicted immediately.
    pub fn set_capacity(&self, capacity: u64) {
        let mut budget = self.budget.lock();
        budget.base_capacity_bytes = capacity;
        budget.columns.set_ghost_coverage(ghost_coverage_bytes(capacity));
        self.pools
            .iter()
            .for_each(|pool| pool.ghosts().set_coverage(ghost_coverage_bytes(capacity)));
        self.resize(&mut budget);
    }

    /// Adds `bytes` to the capacity, instead of those that were lent before. If they are fewer, excess
    /// entries are evicted immediately.
    pub fn set_lent_bytes(&self, bytes: u64) {
        let bytes = bytes / LENT_STEP_BYTES * LENT_STEP_BYTES;
        if self.lent_bytes.load(Relaxed) == bytes {
            return;
        }
        let mut budget = self.budget.lock();
        self.lent_bytes.store(bytes, Relaxed);
        self.resize(&mut budget);
    }

    /// Applies a change of the capacity. Lent memory counts only up to half of `base_capacity_bytes`, which is the
    /// memory of all memtables in the same budget. So a reduced capacity takes effect at once, although
    /// memtables keep their earlier budget until the next opening.
    fn resize(&self, budget: &mut CacheBudget) {
        let lent_bytes = self.lent_bytes.load(Relaxed).min(budget.base_capacity_bytes / 2);
        let used = self.used_bytes(budget);
        budget.target_shares.resize(budget.base_capacity_bytes + lent_bytes, &used);
        self.rebalance_threshold_bytes.store(budget.target_shares.step_bytes(), Relaxed);
        self.apply_shares(budget);
        self.update_is_full(budget, &used);
    }

    fn used_bytes(&self, budget: &CacheBudget) -> BytesPerPool {
        let used = |pool| self.pools.get(pool).map_or(budget.columns.bytes(), ShardedPool::bytes);
        std::array::from_fn(used)
    }

    /// The memory in use, in bytes.
    pub fn bytes(&self) -> u64 {
        self.used_bytes(&self.budget.lock()).iter().sum()
    }

    /// Hits and misses since the start.
    pub fn hits_and_misses(&self) -> (u64, u64) {
        (self.hits.total(), self.misses.total())
    }
}
