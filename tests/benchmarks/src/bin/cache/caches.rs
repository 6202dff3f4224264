//! The engine's cache, and one that does not divide its memory.

use std::hash::BuildHasherDefault;

use blockdb::internals::lsm::cache::{
    BlockCache, CacheKey, CacheKeyHasher, ENTRY_OVERHEAD_BYTES, RecentKeys,
};
use quick_cache::Weighter;
use quick_cache::sync::DefaultLifecycle;

use crate::trace::{CacheAccess, CacheAdmission, ReplayStats};

/// The content of all pieces.
static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

/// A cache under test. The methods are those of [`BlockCache`].
pub trait SimulatedCache {
    fn contains(&self, key: CacheKey) -> bool;
    fn insert(&mut self, key: CacheKey, bytes: u32);
    fn has_free_space(&self) -> bool;
    fn record_repeated_miss(&self, key: CacheKey, recent_count: u32) -> bool;
    fn should_admit(&self, key: CacheKey) -> bool;
}

pub fn replay(trace: &[CacheAccess], mut cache: impl SimulatedCache) -> ReplayStats {
    let (mut stats, mut position) = (ReplayStats::default(), 0);
    while let Some(access) = trace.get(position) {
        let is_hit = cache.contains(access.key);
        stats.record_access(access, is_hit);
        if is_hit {
            // Only a miss needs these following accesses, so a hit skips them.
            position += usize::from(access.dependent_access_count);
        } else if is_admitted(&cache, access) {
            cache.insert(access.key, access.bytes);
        }
        position += 1;
    }
    stats
}

fn is_admitted(cache: &impl SimulatedCache, access: &CacheAccess) -> bool {
    match access.admission {
        CacheAdmission::Always => true,
        CacheAdmission::IfShouldAdmit => cache.should_admit(access.key),
        CacheAdmission::IfMissedAgain(recent_count) => {
            cache.has_free_space() || cache.record_repeated_miss(access.key, recent_count)
        }
        CacheAdmission::Never => cache.has_free_space(),
    }
}

impl SimulatedCache for BlockCache {
    fn contains(&self, key: CacheKey) -> bool {
        self.get(key).is_some()
    }

    fn insert(&mut self, key: CacheKey, bytes: u32) {
        BlockCache::insert(self, key, ZEROS[..bytes as usize].into());
    }

    fn has_free_space(&self) -> bool {
        BlockCache::has_free_space(self)
    }

    fn record_repeated_miss(&self, key: CacheKey, recent_count: u32) -> bool {
        BlockCache::record_miss_and_check_repeat(self, key, recent_count)
    }

    fn should_admit(&self, key: CacheKey) -> bool {
        BlockCache::should_admit(self, key)
    }
}

#[derive(Clone)]
struct ByteWeighter;

impl Weighter<CacheKey, u32> for ByteWeighter {
    fn weight(&self, _: &CacheKey, bytes: &u32) -> u64 {
        u64::from(*bytes) + ENTRY_OVERHEAD_BYTES
    }
}

/// All kinds in one `quick_cache` with its default options, behind the engine's rules of admission.
pub struct SinglePoolCache {
    entries:
        quick_cache::sync::Cache<CacheKey, u32, ByteWeighter, BuildHasherDefault<CacheKeyHasher>>,
    recent_misses: RecentKeys,
    insert_count: u64,
    is_full: bool,
}

impl SinglePoolCache {
    pub fn new(capacity: u64) -> SinglePoolCache {
        let (items, lifecycle) = ((capacity / 2048).max(64) as usize, DefaultLifecycle::default());
        let hasher = BuildHasherDefault::default();
        let entries =
            quick_cache::sync::Cache::with(items, capacity, ByteWeighter, hasher, lifecycle);
        SinglePoolCache {
            entries,
            recent_misses: RecentKeys::new(capacity),
            insert_count: 0,
            is_full: false,
        }
    }
}

impl SimulatedCache for SinglePoolCache {
    fn contains(&self, key: CacheKey) -> bool {
        self.entries.get(&key).is_some()
    }

    fn insert(&mut self, key: CacheKey, bytes: u32) {
        self.entries.insert(key, bytes);
        if self.insert_count.is_multiple_of(64) {
            self.is_full = self.entries.weight() >= self.entries.capacity() / 8 * 7;
        }
        self.insert_count += 1;
    }

    fn has_free_space(&self) -> bool {
        !self.is_full
    }

    fn record_repeated_miss(&self, key: CacheKey, recent_count: u32) -> bool {
        self.recent_misses.record_and_check_repeat(key, recent_count)
    }

    fn should_admit(&self, key: CacheKey) -> bool {
        self.has_free_space()
            || self.record_repeated_miss(key, u32::MAX)
            // One in eight of the other entries is admitted. The multiplication spreads the miss numbers evenly.
            || self.recent_misses.event_count().wrapping_mul(0x9e37_79b9) < u32::MAX / 8
    }
}
