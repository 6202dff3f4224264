//! A pool for one kind of small pieces. `quick_cache` chooses what to evict: a new piece is *cold*, and is evicted
//! soon unless it is used again. Then it becomes *hot*.

use std::hash::BuildHasherDefault;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{Lifecycle, OptionsBuilder, Weighter};

use super::ghosts::{Ghosts, PIECE_BYTES_MAX};
use super::key::{CacheKey, Kind, PlaceHasher, weight_of};
use super::recent::RecentKeys;

/// Expected length of a piece. `quick_cache` uses fewer shards if they would have less than 32 pieces.
const ITEM_BYTES: u64 = 2 << 10;

/// One in this many bytes is for cold pieces. The capacity of a shard is always a multiple of it, because
/// `quick_cache` would otherwise round the hot part down with each new capacity.
const COLD_ONE_IN: u64 = 32;

/// The number of shards for pieces other than records. A shard refuses a piece that is larger than itself, and the
/// index of a table can have 200 KB.
const SHARDS_MAX: usize = 32;

#[derive(Clone)]
struct ByBytes;

impl Weighter<CacheKey, Bytes> for ByBytes {
    fn weight(&self, _: &CacheKey, piece: &Bytes) -> u64 {
        weight_of(piece)
    }
}

/// Records evicted pieces.
#[derive(Clone)]
struct Evictions {
    ghosts: Arc<Ghosts>,
    /// Pieces that never became hot. `quick_cache` can remember them itself, but it rounds their number down with each
    /// new capacity, until none is left.
    cold: Arc<RecentKeys>,
}

impl Lifecycle<CacheKey, Bytes> for Evictions {
    type RequestState = [Option<(CacheKey, Bytes)>; 2];

    fn on_evict_cold(&self, state: &mut Self::RequestState, key: CacheKey, piece: Bytes) {
        self.cold.note(key, 0);
        self.on_evict(state, key, piece);
    }

    fn on_evict(&self, state: &mut Self::RequestState, key: CacheKey, piece: Bytes) {
        self.ghosts.add(key, piece.len() as u64);
        // This frees the piece after the shard is unlocked.
        DefaultLifecycle::default().on_evict(state, key, piece);
    }
}

/// A concurrent cache of small pieces.
pub struct PiecePool {
    /// The cached pieces. Each shard of this cache has its own lock.
    pieces: Cache<CacheKey, Bytes, ByBytes, BuildHasherDefault<PlaceHasher>, Evictions>,
    /// Shares its state with the eviction hook of `pieces`.
    evictions: Evictions,
    /// The capacity of one shard. It is written under `BlockCache::budget`, and read without it.
    shard_bytes: AtomicU64,
}

impl PiecePool {
    /// A pool without capacity, for a cache of `cache_bytes`. All pools share the keys in `evicted_cold`.
    pub fn new(kind: Kind, cache_bytes: u64, ghosts: Ghosts, cold: Arc<RecentKeys>) -> Self {
        let shards = 4 * std::thread::available_parallelism().map_or(1, usize::from);
        let shards = if kind == Kind::Records { shards } else { shards.min(SHARDS_MAX) };
        let options = OptionsBuilder::new()
            .shards(shards)
            .estimated_items_capacity((cache_bytes / ITEM_BYTES).max(64) as usize)
            .weight_capacity(shards.next_power_of_two() as u64 * COLD_ONE_IN)
            .hot_allocation(1.0 - 1.0 / COLD_ONE_IN as f64)
            .ghost_allocation(0.0)
            .build()
            .expect("all options are given and valid");
        let evictions = Evictions { ghosts: Arc::new(ghosts), cold };
        let pieces = Cache::with_options(options, ByBytes, Default::default(), evictions.clone());
        PiecePool { pieces, evictions, shard_bytes: AtomicU64::new(0) }
    }

    /// The piece at `key`, if cached.
    #[inline]
    pub fn get(&self, key: CacheKey) -> Option<Bytes> {
        self.pieces.get(&key)
    }

    /// The pieces that were evicted last.
    pub fn ghosts(&self) -> &Ghosts {
        &self.evictions.ghosts
    }

    /// Stores `piece` under `key`. If it was recently evicted while it was cold, it counts as used again.
    pub fn insert(&self, key: CacheKey, piece: Bytes) {
        let is_back = self.evictions.cold.contains(key);
        self.pieces.insert(key, piece);
        if is_back {
            self.pieces.get(&key);
        }
    }

    /// Removes all pieces of these files.
    pub fn forget(&self, files: &[u64]) {
        self.pieces.retain(|(file, _), _| !files.contains(file));
    }

    /// Changes the capacity in bytes. Excess pieces are evicted immediately.
    pub fn set_capacity(&self, capacity: u64) {
        // No piece fits into the smallest shard.
        let shard_bytes = (capacity / self.shards() / COLD_ONE_IN).max(1) * COLD_ONE_IN;
        self.pieces.set_capacity(shard_bytes * self.shards());
        self.shard_bytes.store(shard_bytes, Relaxed);
    }

    /// Whether a piece of this weight cannot become a ghost, or takes much of a shard.
    pub fn is_large(&self, weight: u64) -> bool {
        weight > PIECE_BYTES_MAX.min(self.shard_bytes.load(Relaxed) / 4)
    }

    /// The number of shards. Each has the same part of the capacity.
    pub fn shards(&self) -> u64 {
        self.pieces.num_shards() as u64
    }

    /// The memory in use, in bytes. This locks all shards.
    pub fn bytes(&self) -> u64 {
        self.pieces.weight()
    }
}
