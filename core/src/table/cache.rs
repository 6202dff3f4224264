//! The block cache. It holds decompressed table blocks and ledger frames by file and offset. Its
//! capacity in bytes is part of the memory budget. All collections share it.

use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use bytes::Bytes;
use quick_cache::Weighter;
use quick_cache::sync::{Cache, DefaultLifecycle};

use crate::host::striped::StripedCounter;
use crate::host::sync::Mutex;

/// The key of a cached piece: a file id from [`BlockCache::new_file_id`] and an offset in that
/// file.
pub type CacheKey = (u64, u64);

/// Memory per entry in addition to its bytes: key, hash table slot, reference count.
const ENTRY_OVERHEAD_BYTES: u64 = 96;

/// Expected length of an entry. Frames have 4 KiB, half tiles 1 KiB. The cache remembers half as
/// many evicted keys as it expects entries. A piece that is read again while its key is remembered
/// is kept longer.
const ITEM_BYTES: u64 = 2 << 10;

#[derive(Clone)]
struct ByBytes;

impl Weighter<CacheKey, Bytes> for ByBytes {
    fn weight(&self, _: &CacheKey, block: &Bytes) -> u64 {
        block.len() as u64 + ENTRY_OVERHEAD_BYTES
    }
}

/// Hashes a [`CacheKey`] by folded multiplication. The default hasher protects against chosen keys,
/// but these keys are chosen by the engine. Its time would be wasted, because each lookup hashes
/// three keys.
#[derive(Clone, Copy, Debug, Default)]
struct PlaceHasher(u64);

impl Hasher for PlaceHasher {
    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.write_u64(u64::from(byte));
        }
    }

    #[inline]
    fn write_u64(&mut self, value: u64) {
        // An odd constant with evenly distributed bits: the golden ratio in 64 bits.
        let product = u128::from(self.0 ^ value) * u128::from(0x9e37_79b9_7f4a_7c15_u64);
        self.0 = (product as u64) ^ ((product >> 64) as u64).rotate_left(32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The cache remembers one miss for this many bytes of its capacity, about as many as it could hold
/// frames.
const BYTES_PER_MISS: u64 = 4 << 10;

/// The fill level is measured after this many inserts, because it locks all parts of the cache.
const INSERTS_PER_CHECK: u64 = 64;

/// Lent memory changes in steps of this size, because each change locks all parts of the cache, and
/// may evict as many bytes.
const LENT_STEP_BYTES: u64 = 4 << 20;

type Blocks = Cache<CacheKey, Bytes, ByBytes, BuildHasherDefault<PlaceHasher>>;

/// A concurrent cache of immutable blocks.
pub struct BlockCache {
    blocks: Blocks,
    next_file: AtomicU64,
    hits: StripedCounter,
    misses: StripedCounter,
    /// Blocks that were missed lately, at places that follow from their hashes: half of the hash, and
    /// the number of the miss.
    recent_misses: Box<[AtomicU64]>,
    missed: AtomicU32,
    inserts: AtomicU64,
    is_full: AtomicBool,
    /// The capacity without lent memory.
    own_bytes: Mutex<u64>,
    lent_bytes: AtomicU64,
}

impl std::fmt::Debug for BlockCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "BlockCache({} of {} bytes)", self.blocks.weight(), self.blocks.capacity())
    }
}

impl BlockCache {
    /// A cache of at most `capacity` bytes.
    pub fn new(capacity: u64) -> Self {
        let items = (capacity / ITEM_BYTES).max(64) as usize;
        let remembered = (capacity / BYTES_PER_MISS).clamp(64, 1 << 20);
        BlockCache {
            blocks: Cache::with(
                items,
                capacity,
                ByBytes,
                BuildHasherDefault::default(),
                DefaultLifecycle::default(),
            ),
            next_file: AtomicU64::new(1),
            hits: StripedCounter::default(),
            misses: StripedCounter::default(),
            recent_misses: (0..remembered).map(|_| AtomicU64::new(0)).collect(),
            missed: AtomicU32::new(0),
            inserts: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
            own_bytes: Mutex::new(capacity),
            lent_bytes: AtomicU64::new(0),
        }
    }

    /// A process-wide unique id. File numbers on disk are only unique within a collection.
    pub fn new_file_id(&self) -> u64 {
        self.next_file.fetch_add(1, Ordering::Relaxed)
    }

    /// The block at `key`, if cached.
    pub fn get(&self, key: CacheKey) -> Option<Bytes> {
        let found = self.blocks.get(&key);
        let counter = if found.is_some() { &self.hits } else { &self.misses };
        counter.count();
        found
    }

    /// The block at `key`, if cached. A miss is not counted, because the caller then tries another
    /// way.
    pub fn find(&self, key: CacheKey) -> Option<Bytes> {
        let found = self.blocks.get(&key)?;
        self.hits.count();
        Some(found)
    }

    /// Whether the cache can take another block without evicting one.
    pub fn has_room(&self) -> bool {
        !self.is_full.load(Ordering::Relaxed)
    }

    /// Notes that the block at `key` was needed and is not cached. Returns whether it was also among
    /// the last `misses` ones. Then it is worth a place in a full cache.
    pub fn is_missed_again(&self, key: CacheKey, misses: u32) -> bool {
        let mut hasher = PlaceHasher::default();
        hasher.write_u64(key.0);
        hasher.write_u64(key.1);
        let hash = hasher.finish();
        let number = self.missed.fetch_add(1, Ordering::Relaxed);
        let place = &self.recent_misses[hash as usize % self.recent_misses.len()];
        let before = place.swap(hash >> 32 << 32 | u64::from(number), Ordering::Relaxed);
        before >> 32 == hash >> 32 && number.wrapping_sub(before as u32) <= misses
    }

    /// Whether the piece at `key`, which was just missed, should be cached. A full cache takes a piece
    /// that was also missed lately, and one in eight of the others. So pieces that are needed once
    /// rarely replace others, and all that are needed often enter it.
    pub fn is_wanted(&self, key: CacheKey) -> bool {
        if self.has_room() || self.is_missed_again(key, u32::MAX) {
            return true;
        }
        // The multiplication spreads the numbers evenly, also if a reader gets every second one.
        self.missed.load(Ordering::Relaxed).wrapping_mul(0x9e37_79b9) < u32::MAX / 8
    }

    /// Stores `block` under `key`.
    pub fn insert(&self, key: CacheKey, block: Bytes) {
        self.blocks.insert(key, block);
        if self.inserts.fetch_add(1, Ordering::Relaxed).is_multiple_of(INSERTS_PER_CHECK) {
            self.check_fill();
        }
    }

    /// Removes all pieces of these files.
    pub fn forget(&self, files: &[u64]) {
        self.blocks.retain(|(file, _), _| !files.contains(file));
    }

    fn check_fill(&self) {
        let is_full = self.blocks.weight() >= self.blocks.capacity() / 8 * 7;
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Changes the capacity in bytes, without lent memory. Excess entries are evicted immediately.
    pub fn set_capacity(&self, capacity: u64) {
        let mut own_bytes = self.own_bytes.lock();
        *own_bytes = capacity;
        self.resize(capacity);
    }

    /// Adds `bytes` to the capacity, instead of those that were lent before. If they are fewer, excess
    /// entries are evicted immediately.
    pub fn lend(&self, bytes: u64) {
        let bytes = bytes / LENT_STEP_BYTES * LENT_STEP_BYTES;
        if self.lent_bytes.load(Ordering::Relaxed) == bytes {
            return;
        }
        let own_bytes = self.own_bytes.lock();
        self.lent_bytes.store(bytes, Ordering::Relaxed);
        self.resize(*own_bytes);
    }

    /// Applies a change of the capacity. Lent memory counts only up to half of `own_bytes`, which is the
    /// memory of all memtables in the same budget. So a reduced capacity takes effect at once, although
    /// memtables keep their earlier budget until the next opening.
    fn resize(&self, own_bytes: u64) {
        let lent_bytes = self.lent_bytes.load(Ordering::Relaxed).min(own_bytes / 2);
        self.blocks.set_capacity(own_bytes + lent_bytes);
        self.check_fill();
    }

    /// The memory in use, in bytes.
    pub fn bytes(&self) -> u64 {
        self.blocks.weight()
    }

    /// Hits and misses since the start.
    pub fn hits_and_misses(&self) -> (u64, u64) {
        (self.hits.total(), self.misses.total())
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_missed_again_unless_many_others_were_missed_since() {
        let cache = BlockCache::new(1 << 20);
        assert!(!cache.is_missed_again((1, 64), 10));
        assert!(cache.is_missed_again((1, 64), 10));
        for offset in 0..10 {
            cache.is_missed_again((2, offset), 10);
        }
        assert!(!cache.is_missed_again((1, 64), 10));
        for offset in 0..100_000 {
            cache.is_missed_again((2, offset), 10);
        }
        assert!(!cache.is_missed_again((1, 64), u32::MAX), "only recent misses are remembered");
    }

    #[test]
    fn a_cache_has_room_until_it_is_full() {
        let cache = BlockCache::new(1 << 20);
        assert!(cache.has_room());
        for offset in 0..1000 {
            cache.insert((2, offset), vec![0u8; 4096].into());
        }
        assert!(!cache.has_room());
        cache.set_capacity(8 << 20);
        assert!(cache.has_room());
    }

    #[test]
    fn a_full_cache_admits_mainly_blocks_that_were_missed_twice() {
        let cache = BlockCache::new(1 << 20);
        assert!((0..1000).all(|offset| cache.is_wanted((1, offset))));
        (0..1000).for_each(|offset| cache.insert((2, offset), vec![0u8; 4096].into()));
        let taken = (0..10_000).filter(|offset| cache.is_wanted((3, *offset))).count();
        assert!((1000..1600).contains(&taken), "{taken}");
        cache.is_wanted((4, 0));
        assert!(cache.is_wanted((4, 0)));
    }

    #[test]
    fn lent_memory_is_used_and_given_back() {
        let cache = BlockCache::new(16 << 20);
        let fill = |file| {
            (0..8000).for_each(|offset| cache.insert((file, offset), vec![0u8; 4096].into()));
            cache.bytes() >> 20
        };
        assert!(fill(1) <= 16);
        cache.lend((9 << 20) - 1);
        assert!((22..=24).contains(&fill(2)), "eight of them, which are two steps");
        cache.lend(0);
        assert!(cache.bytes() <= 16 << 20);
    }

    #[test]
    fn a_smaller_cache_gets_less_lent_memory() {
        let cache = BlockCache::new(16 << 20);
        cache.lend(8 << 20);
        (0..8000).for_each(|offset| cache.insert((1, offset), vec![0u8; 4096].into()));
        cache.set_capacity(4 << 20);
        assert!(cache.bytes() <= 6 << 20);
    }
}
