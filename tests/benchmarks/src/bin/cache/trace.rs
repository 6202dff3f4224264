//! A trace is the sequence of cache entries that the engine looks up.

use std::path::Path;

use anyhow::{Context, Result};
use blockdb::internals::lsm::cache::{CacheKey, CacheKind, ENTRY_OVERHEAD_BYTES};

/// The time to find a record in tables and ledger if all their pieces are cached. Their misses are counted separately.
const RECORD_SEARCH_NS: u64 = 1500;
/// The length of a frame or a table block.
pub const BLOCK_BYTES: u32 = 4 << 10;

/// When the engine offers a missed piece to a full cache.
#[derive(Clone, Copy)]
pub enum CacheAdmission {
    Always,
    /// A record: `BlockCache::should_admit`.
    IfShouldAdmit,
    /// A frame, if it was also among this many most recent misses.
    IfMissedAgain(u32),
    /// A frame of a long scan. It is only cached while there is free space.
    Never,
}

/// One lookup.
#[derive(Clone, Copy)]
pub struct CacheAccess {
    pub key: CacheKey,
    pub bytes: u32,
    pub admission: CacheAdmission,
    /// The number of following accesses that only a miss of this one needs.
    pub dependent_access_count: u8,
}

impl CacheAccess {
    pub fn new(kind: CacheKind, file: u64, offset: u64, bytes: u32) -> CacheAccess {
        let key = (kind.file_id(file), offset);
        CacheAccess { key, bytes, admission: CacheAdmission::Always, dependent_access_count: 0 }
    }

    /// The memory of its piece in a cache.
    pub fn cache_charge_bytes(&self) -> u64 {
        u64::from(self.bytes) + ENTRY_OVERHEAD_BYTES
    }

    /// The time for a miss, without the misses of its dependents.
    pub fn miss_ns(&self) -> u64 {
        match CacheKind::from_key(self.key) {
            CacheKind::Records => RECORD_SEARCH_NS,
            kind => kind.miss_cost_ns(self.bytes.into()),
        }
    }
}

/// Reads a file with one block number per line, as table blocks. Other lines are marks, and are left out.
pub fn read_trace_file(path: &Path) -> Result<Vec<CacheAccess>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
    let numbers = text.lines().filter_map(|line| line.trim().parse().ok());
    let trace: Vec<_> = numbers
        .map(|block_number| CacheAccess::new(CacheKind::Tables, 1, block_number, BLOCK_BYTES))
        .collect();
    anyhow::ensure!(!trace.is_empty(), "{} has no line with a number", path.display());
    Ok(trace)
}

/// The result of a replay.
#[derive(Default)]
pub struct ReplayStats {
    hits: u64,
    lookups: u64,
    pub miss_ns: u64,
}

impl ReplayStats {
    pub fn record_access(&mut self, access: &CacheAccess, is_hit: bool) {
        self.lookups += 1;
        match is_hit {
            true => self.hits += 1,
            false => self.miss_ns += access.miss_ns(),
        }
    }

    pub fn hit_percent(&self) -> f64 {
        100.0 * self.hits as f64 / self.lookups as f64
    }
}
