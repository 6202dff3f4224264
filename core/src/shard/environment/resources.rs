//! Resources that several shards of one process share: the cache, the limits of memory and open files, and the signal
//! that wakes their workers. A shard that shares nothing has no [`Resources`].
//!
//! Shards share the budget of memtables, and that of records that are not in a ledger yet. While a budget is exceeded,
//! the shards that use most of it free memory, and their writers wait. A small part of the budget is reserved for each
//! shard. So a shard that cannot free memory, for example after a failure, does not stop the others.

use std::sync::Arc;

use crate::disk::pool::SharedHandles;
use crate::host::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::lsm::BlockCache;
use crate::shard::environment::{Signal, Tuning};

/// The reserved part of a budget, for all shards together: one eighth.
const RESERVED_PART: u64 = 8;

/// Resources that several shards share.
#[derive(Debug)]
pub struct Resources {
    /// The one block cache of all shards.
    pub(in crate::shard) cache: Arc<BlockCache>,
    /// The common limit of the file pools, of which each shard has its own.
    pub(in crate::shard) handles: Arc<SharedHandles>,
    /// The memory of the memtables of all shards.
    memtables: Arc<Total>,
    /// The memory of the pending records of all shards.
    pending: Arc<Total>,
    /// Notified when one of the shards has work for its workers.
    pub(crate) work: Arc<Signal>,
    /// How often the memory was found to be full. The workers of all shards then try to free memory.
    shortages: AtomicU64,
    /// Whether the memtables exceeded their budget at the last check.
    is_short: AtomicBool,
}

impl Resources {
    /// Creates the resources for shards with these sizes and limits.
    pub fn new(tuning: &Tuning) -> Self {
        Resources {
            cache: Arc::new(BlockCache::new(tuning.cache_bytes())),
            handles: Arc::new(SharedHandles::new(tuning.file_handles_max)),
            memtables: Arc::default(),
            pending: Arc::default(),
            work: Arc::default(),
            shortages: AtomicU64::new(0),
            is_short: AtomicBool::new(false),
        }
    }

    /// Returns a counter for the memtables of one more shard.
    pub(in crate::shard) fn memtables(&self) -> Usage {
        Usage::shared(&self.memtables)
    }

    /// Returns a counter for the records of one more shard that are not in its ledger yet.
    pub(in crate::shard) fn pending(&self) -> Usage {
        Usage::shared(&self.pending)
    }

    /// Returns how often the memory was found to be full.
    pub(crate) fn shortages(&self) -> u64 {
        self.shortages.load(Ordering::Acquire)
    }

    /// Wakes the workers of all shards, so that they try to free memory.
    pub(in crate::shard) fn note_shortage(&self) {
        self.shortages.fetch_add(1, Ordering::AcqRel);
        self.work.notify();
    }

    /// Records whether the memtables of all shards exceed their budget. The first time counts as a shortage, so that
    /// the shard with the largest memtables frees memory even if nothing is written there.
    pub(in crate::shard) fn note_level(&self, is_short: bool) {
        if self.is_short.swap(is_short, Ordering::AcqRel) != is_short && is_short {
            self.note_shortage();
        }
    }
}

/// The memory that all shards use for one purpose.
#[derive(Debug, Default)]
struct Total {
    /// The sum of all `Usage::own_bytes`. The counters are updated one after the other, so they can
    /// differ for a moment.
    bytes: AtomicU64,
    /// The number of shards that share the budget. Each `Usage` counts until it is dropped.
    shards: AtomicU64,
}

/// The memory that one shard uses for one purpose.
#[derive(Debug, Default)]
pub struct Usage {
    /// The part of this shard, which `drop` subtracts from the total.
    own_bytes: AtomicU64,
    /// `None` if the shard has the budget for itself.
    all: Option<Arc<Total>>,
}

impl Usage {
    fn shared(all: &Arc<Total>) -> Self {
        all.shards.fetch_add(1, Ordering::Relaxed);
        Usage { own_bytes: AtomicU64::new(0), all: Some(all.clone()) }
    }

    /// Adds `bytes`.
    pub fn add(&self, bytes: u64) {
        self.own_bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Some(all) = &self.all {
            all.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Removes `bytes`, which were added before.
    pub fn remove(&self, bytes: u64) {
        // The counters wrap around, so this is a subtraction.
        self.add(bytes.wrapping_neg());
    }

    /// Returns the memory of this shard, in bytes.
    pub fn own_bytes(&self) -> u64 {
        self.own_bytes.load(Ordering::Relaxed)
    }

    /// Returns the memory of all shards with the same budget, in bytes.
    pub fn total_bytes(&self) -> u64 {
        match &self.all {
            Some(all) => all.bytes.load(Ordering::Relaxed),
            None => self.own_bytes(),
        }
    }

    /// Whether writers of this shard have to wait because all shards together use more than `bytes_max`. A shard that
    /// only uses its reserve does not wait.
    pub fn is_over(&self, bytes_max: u64) -> bool {
        self.total_bytes() > bytes_max && self.own_bytes() > self.share(bytes_max) / RESERVED_PART
    }

    /// Whether this shard uses so much that it has to free memory. If all shards together use more than `bytes_max`,
    /// this is true for at least one of them.
    pub fn is_large(&self, bytes_max: u64) -> bool {
        self.total_bytes() > bytes_max && self.own_bytes() >= self.share(bytes_max)
    }

    /// An equal share of `bytes` for each shard. All of it if the shard has the budget for itself.
    fn share(&self, bytes: u64) -> u64 {
        let shards = self.all.as_ref().map_or(1, |all| all.shards.load(Ordering::Relaxed));
        bytes / shards.max(1)
    }
}

impl Drop for Usage {
    fn drop(&mut self) {
        self.remove(self.own_bytes());
        if let Some(all) = &self.all {
            all.shards.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn a_shard_with_its_own_budget_waits_exactly_when_it_exceeds_it() {
        let usage = Usage::default();
        usage.add(100);
        assert!(!usage.is_over(100) && !usage.is_large(100));
        usage.add(1);
        assert!(usage.is_over(100) && usage.is_large(100));
        usage.remove(1);
        assert_eq!((usage.own_bytes(), usage.is_over(100)), (100, false));
    }

    #[test]
    fn the_largest_shard_makes_room_and_small_ones_continue() {
        let resources = Resources::new(&Tuning::for_memory(1 << 20));
        let shards: Vec<Usage> = (0..4).map(|_| resources.memtables()).collect();
        shards[0].add(990);
        assert!(shards.iter().all(|shard| !shard.is_over(1000) && !shard.is_large(1000)));
        // The reserve of each shard is 1000 / 4 / 8 bytes.
        shards[1].add(31);
        shards[2].add(32);
        let states = shards.iter().map(|shard| (shard.is_over(1000), shard.is_large(1000)));
        let expected = [(true, true), (false, false), (true, false), (false, false)];
        assert_eq!(states.collect::<Vec<_>>(), expected);
        shards[0].remove(100);
        assert!(!shards[2].is_over(1000));
    }

    #[test]
    fn a_closed_shard_leaves_its_memory_to_the_others() {
        let resources = Resources::new(&Tuning::for_memory(1 << 20));
        let closed = resources.pending();
        let open = resources.pending();
        closed.add(700);
        open.add(400);
        assert_eq!((open.total_bytes(), open.is_over(1000)), (1100, true));
        drop(closed);
        assert_eq!((open.total_bytes(), open.is_over(400)), (400, false));
    }
}
