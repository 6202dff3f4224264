//! Resources that several shards of one process share: the cache, the limits of memory and open files, and the signal
//! that wakes their workers. A shard that shares nothing has no [`SharedResources`].
//!
//! Shards share the budget of memtables, and that of records that are not in a ledger yet. While a budget is exceeded,
//! the shards that use most of it free memory, and their writers wait. A small part of the budget is reserved for each
//! shard. So a shard that cannot free memory, for example after a failure, does not stop the others.

use std::sync::Arc;

use crate::disk::pool::SharedFileLimit;
use crate::host::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::lsm::BlockCache;
use crate::shard::environment::foreground_load::ForegroundLoad;
use crate::shard::environment::{EventCount, Tuning};

/// The reserved part of a budget, for all shards together: one eighth.
const RESERVE_DIVISOR: u64 = 8;

/// Resources that several shards share.
#[derive(Debug)]
pub struct SharedResources {
    /// The one block cache of all shards.
    pub(in crate::shard) cache: Arc<BlockCache>,
    /// The common limit of the file pools, of which each shard has its own.
    pub(in crate::shard) file_limit: Arc<SharedFileLimit>,
    /// The load of all shards, because they share the processors and the disk.
    pub(in crate::shard) load: Arc<ForegroundLoad>,
    /// The memory of the memtables of all shards.
    total_memtable_usage: Arc<TotalUsage>,
    /// The memory of the pending records of all shards.
    total_pending_usage: Arc<TotalUsage>,
    /// Notified when one of the shards has work for its workers.
    pub(crate) work_signal: Arc<EventCount>,
    /// How often the memory was found to be full. The workers of all shards then try to free memory.
    shortage_count: AtomicU64,
    /// Whether the memtables exceeded their budget at the last check.
    is_over_budget: AtomicBool,
}

impl SharedResources {
    /// Creates the resources for shards with these sizes and limits.
    pub fn new(tuning: &Tuning) -> Self {
        SharedResources {
            cache: Arc::new(BlockCache::new(tuning.cache_bytes())),
            file_limit: Arc::new(SharedFileLimit::new(tuning.file_handles_max)),
            load: Arc::default(),
            total_memtable_usage: Arc::default(),
            total_pending_usage: Arc::default(),
            work_signal: Arc::default(),
            shortage_count: AtomicU64::new(0),
            is_over_budget: AtomicBool::new(false),
        }
    }

    /// Returns a counter for the memtables of one more shard.
    pub(in crate::shard) fn new_memtable_usage(&self) -> MemoryUsage {
        MemoryUsage::new_shared(&self.total_memtable_usage)
    }

    /// Returns a counter for the records of one more shard that are not in its ledger yet.
    pub(in crate::shard) fn new_pending_usage(&self) -> MemoryUsage {
        MemoryUsage::new_shared(&self.total_pending_usage)
    }

    /// Returns how often the memory was found to be full.
    pub(crate) fn memory_shortage_count(&self) -> u64 {
        self.shortage_count.load(Ordering::Acquire)
    }

    /// Wakes the workers of all shards, so that they try to free memory.
    pub(in crate::shard) fn report_memory_shortage(&self) {
        self.shortage_count.fetch_add(1, Ordering::AcqRel);
        self.work_signal.notify();
    }

    /// Records whether the memtables of all shards exceed their budget. The first time counts as a shortage, so that
    /// the shard with the largest memtables frees memory even if nothing is written there.
    pub(in crate::shard) fn set_over_budget(&self, is_over_budget: bool) {
        if self.is_over_budget.swap(is_over_budget, Ordering::AcqRel) != is_over_budget
            && is_over_budget
        {
            self.report_memory_shortage();
        }
    }
}

/// The memory that all shards use for one purpose.
#[derive(Debug, Default)]
struct TotalUsage {
    /// The sum of all `MemoryUsage::shard_bytes`. The counters are updated one after the other, so they can
    /// differ for a moment.
    bytes: AtomicU64,
    /// The number of shards that share the budget. Each `MemoryUsage` counts until it is dropped.
    shard_count: AtomicU64,
}

/// The memory that one shard uses for one purpose.
#[derive(Debug, Default)]
pub struct MemoryUsage {
    /// The part of this shard, which `drop` subtracts from the total.
    shard_bytes: AtomicU64,
    /// `None` if the shard has the budget for itself.
    total: Option<Arc<TotalUsage>>,
}

impl MemoryUsage {
    fn new_shared(total: &Arc<TotalUsage>) -> Self {
        total.shard_count.fetch_add(1, Ordering::Relaxed);
        MemoryUsage { shard_bytes: AtomicU64::new(0), total: Some(total.clone()) }
    }

    /// Adds `bytes`.
    pub fn add(&self, bytes: u64) {
        self.shard_bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Some(total) = &self.total {
            total.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Removes `bytes`, which were added before.
    pub fn remove(&self, bytes: u64) {
        // The counters wrap around, so this is a subtraction.
        self.add(bytes.wrapping_neg());
    }

    /// Returns the memory of this shard, in bytes.
    pub fn shard_bytes(&self) -> u64 {
        self.shard_bytes.load(Ordering::Relaxed)
    }

    /// Returns the memory of all shards with the same budget, in bytes.
    pub fn total_bytes(&self) -> u64 {
        match &self.total {
            Some(total) => total.bytes.load(Ordering::Relaxed),
            None => self.shard_bytes(),
        }
    }

    /// Whether writers of this shard have to wait because all shards together use more than `bytes_max`. A shard that
    /// only uses its reserve does not wait.
    pub fn must_stall(&self, bytes_max: u64) -> bool {
        self.total_bytes() > bytes_max
            && self.shard_bytes() > self.fair_share_bytes(bytes_max) / RESERVE_DIVISOR
    }

    /// Whether this shard uses so much that it has to free memory. If all shards together use more than `bytes_max`,
    /// this is true for at least one of them.
    pub fn must_flush(&self, bytes_max: u64) -> bool {
        self.total_bytes() > bytes_max && self.shard_bytes() >= self.fair_share_bytes(bytes_max)
    }

    /// An equal share of `bytes` for each shard. All of it if the shard has the budget for itself.
    fn fair_share_bytes(&self, bytes: u64) -> u64 {
        let shard_count =
            self.total.as_ref().map_or(1, |total| total.shard_count.load(Ordering::Relaxed));
        bytes / shard_count.max(1)
    }
}

impl Drop for MemoryUsage {
    fn drop(&mut self) {
        self.remove(self.shard_bytes());
        if let Some(total) = &self.total {
            total.shard_count.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_shard_with_its_own_budget_waits_exactly_when_it_exceeds_it() {
        let usage = MemoryUsage::default();
        usage.add(100);
        assert!(!usage.must_stall(100) && !usage.must_flush(100));
        usage.add(1);
        assert!(usage.must_stall(100) && usage.must_flush(100));
        usage.remove(1);
        assert_eq!((usage.shard_bytes(), usage.must_stall(100)), (100, false));
    }

    #[test]
    fn the_largest_shard_makes_room_and_small_ones_continue() {
        let resources = SharedResources::new(&Tuning::for_memory(1 << 20));
        let shards: Vec<MemoryUsage> = (0..4).map(|_| resources.new_memtable_usage()).collect();
        shards[0].add(990);
        assert!(shards.iter().all(|shard| !shard.must_stall(1000) && !shard.must_flush(1000)));
        // The reserve of each shard is 1000 / 4 / 8 bytes.
        shards[1].add(31);
        shards[2].add(32);
        let states = shards.iter().map(|shard| (shard.must_stall(1000), shard.must_flush(1000)));
        let expected = [(true, true), (false, false), (true, false), (false, false)];
        assert_eq!(states.collect::<Vec<_>>(), expected);
        shards[0].remove(100);
        assert!(!shards[2].must_stall(1000));
    }

    #[test]
    fn a_closed_shard_leaves_its_memory_to_the_others() {
        let resources = SharedResources::new(&Tuning::for_memory(1 << 20));
        let closed = resources.new_pending_usage();
        let open = resources.new_pending_usage();
        closed.add(700);
        open.add(400);
        assert_eq!((open.total_bytes(), open.must_stall(1000)), (1100, true));
        drop(closed);
        assert_eq!((open.total_bytes(), open.must_stall(400)), (400, false));
    }
}
