//! A pool for one kind of small pieces. `quick_cache` chooses what to evict: a new piece is *cold*, and is
//! evicted soon unless it is used again. Then it becomes *hot*. A *ghost* is what is remembered of an evicted
//! piece: its key and its length.

use std::hash::BuildHasherDefault;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{Lifecycle, OptionsBuilder, Weighter};

use super::ghosts::{GHOST_ENTRY_BYTES_MAX, GhostCache};
use super::key::{CacheKey, CacheKeyHasher, CacheKind, weight_of};
use super::recent_keys::RecentKeys;

/// Expected length of a piece. `quick_cache` uses fewer shards if they would have less than 32 pieces.
const EXPECTED_ENTRY_BYTES: u64 = 2 << 10;

/// One in this many bytes is for cold pieces. The capacity of a shard is always a multiple of it, because
/// `quick_cache` would otherwise round the hot part down with each new capacity.
const COLD_SHARE_DIVISOR: u64 = 32;

/// The number of shards for pieces other than records. A shard refuses a piece that is larger than itself, and the
/// index of a table can have 200 KB.
const SHARDS_MAX: usize = 32;

#[derive(Clone)]
struct ByteWeighter;

impl Weighter<CacheKey, Bytes> for ByteWeighter {
    fn weight(&self, _: &CacheKey, piece: &Bytes) -> u64 {
        weight_of(piece)
    }
}

/// Records evicted pieces.
#[derive(Clone)]
struct EvictionHook {
    ghosts: Arc<GhostCache>,
    /// Pieces that never became hot. `quick_cache` can remember them itself, but it rounds their number down with each
    /// new capacity, until none is left.
    evicted_cold_keys: Arc<RecentKeys>,
}

impl Lifecycle<CacheKey, Bytes> for EvictionHook {
    type RequestState = [Option<(CacheKey, Bytes)>; 2];

    fn on_evict_cold(&self, state: &mut Self::RequestState, key: CacheKey, piece: Bytes) {
        self.evicted_cold_keys.record_and_check_repeat(key, 0);
        self.on_evict(state, key, piece);
    }

    fn on_evict(&self, state: &mut Self::RequestState, key: CacheKey, piece: Bytes) {
        self.ghosts.add(key, piece.len() as u64);
        // This frees the piece after the shard is unlocked.
        DefaultLifecycle::default().on_evict(state, key, piece);
    }
}

/// A concurrent cache of small pieces.
pub struct ShardedPool {
    /// The cached pieces. Each shard of this cache has its own lock.
    entries: Cache<CacheKey, Bytes, ByteWeighter, BuildHasherDefault<CacheKeyHasher>, EvictionHook>,
    /// Shares its state with the eviction hook of `entries`.
    eviction_hook: EvictionHook,
    /// The capacity of one shard. It is written under `BlockCache::budget`, and read without it.
    shard_bytes: AtomicU64,
}

impl ShardedPool {
    /// A pool without capacity, for a cache of `cache_bytes`. All pools share the keys in `evicted_cold_keys`.
    pub fn new(
        kind: CacheKind,
        cache_bytes: u64,
        ghosts: GhostCache,
        evicted_cold_keys: Arc<RecentKeys>,
    ) -> Self {
        let shards = 4 * std::thread::available_parallelism().map_or(1, usize::from);
        let shards = if kind == CacheKind::Records { shards } else { shards.min(SHARDS_MAX) };
        let options = OptionsBuilder::new()
            .shards(shards)
            .estimated_items_capacity((cache_bytes / EXPECTED_ENTRY_BYTES).max(64) as usize)
            .weight_capacity(shards.next_power_of_two() as u64 * COLD_SHARE_DIVISOR)
            .hot_allocation(1.0 - 1.0 / COLD_SHARE_DIVISOR as f64)
            .ghost_allocation(0.0)
            .build()
            .expect("all options are given and valid");
        let eviction_hook = EvictionHook { ghosts: Arc::new(ghosts), evicted_cold_keys };
        let pieces =
            Cache::with_options(options, ByteWeighter, Default::default(), eviction_hook.clone());
        ShardedPool { entries: pieces, eviction_hook, shard_bytes: AtomicU64::new(0) }
    }

    /// The piece at `key`, if cached.
    #[inline]
    pub fn get(&self, key: CacheKey) -> Option<Bytes> {
        self.entries.get(&key)
    }

    /// The pieces that were evicted last.
    pub fn ghosts(&self) -> &GhostCache {
        &self.eviction_hook.ghosts
    }

    /// Stores `piece` under `key`. If it was recently evicted while it was cold, it counts as used again.
    pub fn insert(&self, key: CacheKey, piece: Bytes) {
        let was_evicted_cold = self.eviction_hook.evicted_cold_keys.contains(key);
        self.entries.insert(key, piece);
        if was_evicted_cold {
            self.entries.get(&key);
        }
    }

    /// Removes all pieces of these files.
    pub fn evict_files(&self, file_ids: &[u64]) {
        self.entries.retain(|(file, _), _| !file_ids.contains(file));
    }

    /// Changes the capacity in bytes. Excess pieces are evicted immediately.
    pub fn set_capacity(&self, capacity: u64) {
        // No piece fits into the smallest shard.
        let shard_bytes =
            (capacity / self.shard_count() / COLD_SHARE_DIVISOR).max(1) * COLD_SHARE_DIVISOR;
        self.entries.set_capacity(shard_bytes * self.shard_count());
        self.shard_bytes.store(shard_bytes, Relaxed);
    }

    /// Whether a piece of this weight cannot become a ghost, or takes much of a shard.
    pub fn is_large(&self, weight: u64) -> bool {
        weight > GHOST_ENTRY_BYTES_MAX.min(self.shard_bytes.load(Relaxed) / 4)
    }

    /// The number of shards. Each has the same part of the capacity.
    pub fn shard_count(&self) -> u64 {
        self.entries.num_shards() as u64
    }

    /// The memory in use, in bytes. This locks all shards.
    pub fn bytes(&self) -> u64 {
        self.entries.weight()
    }
}
