//! A common limit of open files for several pools.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};

use crate::disk::Vfs;
use crate::disk::pool::FilePool;
use crate::host::sync::Mutex;
use crate::sorting::SizeOptimizedSort;

/// The pools that have a common limit.
#[derive(Debug)]
pub struct SharedFileLimit {
    /// The number of handles in all pools above which idle ones are closed.
    capacity: usize,
    /// The pools under this limit. The lock is released before a pool is locked.
    pools: Mutex<Vec<Weak<FilePool>>>,
}

impl SharedFileLimit {
    /// Creates a limit of about `capacity` handles.
    pub fn new(capacity: usize) -> Self {
        SharedFileLimit { capacity, pools: Mutex::default() }
    }

    /// Creates a pool for files of `vfs` under this limit.
    pub fn new_pool(self: &Arc<Self>, vfs: Arc<dyn Vfs>) -> Arc<FilePool> {
        let unshared_pool = FilePool::new(vfs, self.capacity);
        let pool = Arc::new(FilePool { shared_limit: Some(self.clone()), ..unshared_pool });
        let mut pools = self.pools.lock();
        pools.retain(|pool| pool.strong_count() > 0);
        pools.push(Arc::downgrade(&pool));
        pool
    }

    /// Closes idle handles until at most `open_max` are open. Pools with more open files close more of them, beginning
    /// with the least recently used ones.
    pub(super) fn close_idle(&self, open_max: usize) {
        let pools: Vec<Arc<FilePool>> =
            self.pools.lock().iter().filter_map(Weak::upgrade).collect();
        let mut pools: Vec<(usize, Arc<FilePool>)> =
            pools.into_iter().map(|pool| (pool.open_count(), pool)).collect();
        let total: usize = pools.iter().map(|(open_count, _)| open_count).sum();
        let excess = total.saturating_sub(open_max);
        pools.size_optimized_sort_by_key(|(open_count, _)| Reverse(*open_count));
        let mut remaining = excess;
        for (open_count, pool) in pools {
            if remaining == 0 {
                break;
            }
            let close_count = (excess * open_count).div_ceil(total).min(remaining);
            pool.close_own_idle_down_to(open_count - close_count);
            remaining -= close_count;
        }
    }
}
