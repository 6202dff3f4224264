//! Estimates what more memory would save for small pieces. A piece is an entry of the cache.
//!
//! A *ghost* is the key of a piece that was evicted recently. The ghosts cover a fixed number of bytes. If a lookup
//! finds a ghost, a cache with so many more bytes would have had a hit. Only keys with certain hashes become ghosts,
//! and each of them represents the others (Waldspurger et al., "Efficient MRC construction with SHARDS", FAST 2015).
//!
//! A race between threads can lose a ghost, which only makes the estimate a little less exact.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::key::{CacheKey, CacheKind, ENTRY_OVERHEAD_BYTES, hash_cache_key};

/// The sample is the smallest one that has this many bytes: 64 frames, or about 600 records.
const SAMPLE_BYTES_MIN: u64 = 256 << 10;
/// Larger pieces do not become ghosts, because a few of them would be the whole sample.
pub const GHOST_ENTRY_BYTES_MAX: u64 = SAMPLE_BYTES_MIN / 4;
/// The sample has less than twice that size, so it leaves most of these slots free.
const SLOTS_MAX: u64 = 4096;

/// A slot contains a part of the hash, the length of the piece in KiB, and the clock at its eviction.
const TAG_MASK: u64 = !0 << 44;
const LENGTH_KIB_SHIFT: u32 = 32;
const LENGTH_KIB_MAX: u64 = (1 << 12) - 1;

/// A sample of the pieces that were evicted last.
#[derive(Debug)]
pub struct GhostCache {
    /// A hash table without locks, in which a new ghost overwrites the one in its slot. 0 means
    /// empty.
    slots: Box<[AtomicU64]>,
    /// The bytes of all sampled pieces that were evicted. It wraps around.
    evicted_bytes_clock: AtomicU32,
    /// One in 2^`sample_shift` keys is sampled.
    sample_shift: AtomicU32,
    /// A ghost ends when the clock has advanced by this much.
    sample_bytes: AtomicU32,
}

impl GhostCache {
    /// Ghosts that cover `bytes`.
    pub fn new(bytes: u64) -> GhostCache {
        let slot_count = (bytes / 64).clamp(64, SLOTS_MAX);
        let (clock, sample_shift, sample_bytes) = Default::default();
        let slots = (0..slot_count).map(|_| AtomicU64::new(0)).collect();
        let ghosts = GhostCache { slots, evicted_bytes_clock: clock, sample_shift, sample_bytes };
        ghosts.set_coverage(bytes);
        ghosts
    }

    /// Changes the number of bytes that the ghosts cover.
    pub fn set_coverage(&self, bytes: u64) {
        let shift = (bytes / SAMPLE_BYTES_MIN).max(1).ilog2();
        self.sample_shift.store(shift, Relaxed);
        self.sample_bytes.store((bytes >> shift) as u32, Relaxed);
    }

    /// Records the eviction of a piece.
    pub fn add(&self, key: CacheKey, bytes: u64) {
        if let Some((slot, tag)) =
            self.sampled_slot_and_tag(key).filter(|_| bytes <= GHOST_ENTRY_BYTES_MAX)
        {
            let clock =
                self.evicted_bytes_clock.fetch_add((bytes + ENTRY_OVERHEAD_BYTES) as u32, Relaxed);
            slot.store(tag | (bytes >> 10) << LENGTH_KIB_SHIFT | u64::from(clock), Relaxed);
        }
    }

    /// The time that the memory of the ghosts would have saved for a miss of `key`, and for the misses that it
    /// represents.
    #[inline]
    pub fn ghost_hit_saving_ns(&self, key: CacheKey) -> u64 {
        let Some((slot, tag)) = self.sampled_slot_and_tag(key) else { return 0 };
        let ghost = slot.load(Relaxed);
        let evicted_bytes_since = self.evicted_bytes_clock.load(Relaxed).wrapping_sub(ghost as u32);
        if ghost & TAG_MASK != tag || evicted_bytes_since > self.sample_bytes.load(Relaxed) {
            return 0;
        }
        let bytes = (ghost >> LENGTH_KIB_SHIFT & LENGTH_KIB_MAX) << 10;
        CacheKind::from_key(key).miss_cost_ns(bytes) << self.sample_shift.load(Relaxed)
    }

    /// The slot and the tag of a key in the sample. A tag is never 0, so an empty slot matches no key.
    #[inline]
    fn sampled_slot_and_tag(&self, key: CacheKey) -> Option<(&AtomicU64, u64)> {
        // The second hash makes the sample independent of the shard, which follows from the first one.
        let hash = hash_cache_key((hash_cache_key(key), 0));
        let shift = self.sample_shift.load(Relaxed);
        if hash.trailing_zeros() < shift {
            return None;
        }
        let slot = &self.slots[(hash >> shift) as usize % self.slots.len()];
        Some((slot, hash & TAG_MASK | 1 << 63))
    }
}
