//! The engine's cache, and one that does not divide its memory.

use std::hash::BuildHasherDefault;

use blockdb::internals::lsm::cache::{
    BlockCache, CacheKey, CacheKeyHasher, ENTRY_OVERHEAD_BYTES, RecentKeys,
};
use quick_cache::Weighter;
use quick_cache::sync::DefaultLifecycle;

use crate::trace::{Access, Admission, Score};

/// The content of all pieces.
static ZEROS: [u8; 1 << 20] = [0; 1 << 20];

/// A cache under test. The methods are those of [`BlockCache`].
pub trait Cache {
    fn has(&self, key: CacheKey) -> bool;
    fn insert(&mut self, key: CacheKey, bytes: u32);
    fn has_room(&self) -> bool;
    fn is_missed_again(&self, key: CacheKey, misses: u32) -> bool;
    fn is_wanted(&self, key: CacheKey) -> bool;
}

pub fn replay(trace: &[Access], mut cache: impl Cache) -> Score {
    let (mut score, mut at) = (Score::default(), 0);
    while let Some(access) = trace.get(at) {
        let is_hit = cache.has(access.key);
        score.count(access, is_hit);
        if is_hit {
            at += usize::from(access.dependents);
        } else if is_admitted(&cache, access) {
            cache.insert(access.key, access.bytes);
        }
        at += 1;
    }
    score
}

fn is_admitted(cache: &impl Cache, access: &Access) -> bool {
    match access.admission {
        Admission::Always => true,
        Admission::IfWanted => cache.is_wanted(access.key),
        Admission::IfMissedAgain(misses) => {
            cache.has_room() || cache.is_missed_again(access.key, misses)
        }
        Admission::Never => cache.has_room(),
    }
}

impl Cache for BlockCache {
    fn has(&self, key: CacheKey) -> bool {
        self.get(key).is_some()
    }

    fn insert(&mut self, key: CacheKey, bytes: u32) {
        BlockCache::insert(self, key, ZEROS[..bytes as usize].into());
    }

    fn has_room(&self) -> bool {
        BlockCache::has_free_space(self)
    }

    fn is_missed_again(&self, key: CacheKey, misses: u32) -> bool {
        BlockCache::record_repeated_miss(self, key, misses)
    }

    fn is_wanted(&self, key: CacheKey) -> bool {
        BlockCache::should_admit(self, key)
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<CacheKey, u32> for ByBytes {
    fn weight(&self, _: &CacheKey, bytes: &u32) -> u64 {
        u64::from(*bytes) + ENTRY_OVERHEAD_BYTES
    }
}

/// All kinds in one `quick_cache` with its default options, behind the engine's rules of admission.
pub struct OnePool {
    pieces: quick_cache::sync::Cache<CacheKey, u32, ByBytes, BuildHasherDefault<CacheKeyHasher>>,
    recent_misses: RecentKeys,
    inserts: u64,
    is_full: bool,
}

impl OnePool {
    pub fn new(capacity: u64) -> OnePool {
        let (items, lifecycle) = ((capacity / 2048).max(64) as usize, DefaultLifecycle::default());
        let hasher = BuildHasherDefault::default();
        let pieces = quick_cache::sync::Cache::with(items, capacity, ByBytes, hasher, lifecycle);
        OnePool { pieces, recent_misses: RecentKeys::new(capacity), inserts: 0, is_full: false }
    }
}

impl Cache for OnePool {
    fn has(&self, key: CacheKey) -> bool {
        self.pieces.get(&key).is_some()
    }

    fn insert(&mut self, key: CacheKey, bytes: u32) {
        self.pieces.insert(key, bytes);
        if self.inserts.is_multiple_of(64) {
            self.is_full = self.pieces.weight() >= self.pieces.capacity() / 8 * 7;
        }
        self.inserts += 1;
    }

    fn has_room(&self) -> bool {
        !self.is_full
    }

    fn is_missed_again(&self, key: CacheKey, misses: u32) -> bool {
        self.recent_misses.record(key, misses)
    }

    fn is_wanted(&self, key: CacheKey) -> bool {
        self.has_room()
            || self.is_missed_again(key, u32::MAX)
            || self.recent_misses.event_count().wrapping_mul(0x9e37_79b9) < u32::MAX / 8
    }
}
