//! Remembers the keys of the last events, such as misses, in eight bytes each.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};

use super::key::{CacheKey, hash_cache_key};

/// One key is remembered for this many bytes of the cache, about as many as it could hold frames.
const BYTES_PER_KEY: u64 = 4 << 10;

/// Recent keys. A key is forgotten when another one needs its slot.
#[derive(Debug)]
pub struct RecentKeys {
    /// Half of the hash of a key, and the number of its event. The slot follows from the hash.
    slots: Box<[AtomicU64]>,
    /// The number of the next event. It wraps around.
    event_count: AtomicU32,
}

impl RecentKeys {
    /// The table for a cache of `capacity` bytes.
    pub fn new(capacity: u64) -> RecentKeys {
        let slot_count = (capacity / BYTES_PER_KEY).clamp(64, 1 << 20);
        let slots = (0..slot_count).map(|_| AtomicU64::new(0)).collect();
        RecentKeys { slots, event_count: AtomicU32::new(0) }
    }

    /// Records an event of `key`. Returns whether one of the last `recent_count` events had this key too.
    pub fn record_and_check_repeat(&self, key: CacheKey, recent_count: u32) -> bool {
        let hash = hash_cache_key(key);
        let event_number = self.event_count.fetch_add(1, Relaxed);
        let previous = self.slot(hash).swap(hash >> 32 << 32 | u64::from(event_number), Relaxed);
        previous >> 32 == hash >> 32 && event_number.wrapping_sub(previous as u32) <= recent_count
    }

    /// Whether `key` is remembered.
    pub fn contains(&self, key: CacheKey) -> bool {
        let hash = hash_cache_key(key);
        self.slot(hash).load(Relaxed) >> 32 == hash >> 32
    }

    /// The number of events. It wraps around.
    pub fn event_count(&self) -> u32 {
        self.event_count.load(Relaxed)
    }

    fn slot(&self, hash: u64) -> &AtomicU64 {
        &self.slots[hash as usize % self.slots.len()]
    }
}
