//! A cache that knows the future (Belady, IBM Systems Journal 5, 1966). It evicts the entry whose next use is
//! farthest away, which can be the new entry. For equal entries, no cache has more hits.
//!
//! For entries of different sizes and costs, the optimum is NP-hard. This cache then weighs the distance with
//! the bytes per saved time, so the optimum is at least as good as its result.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use blockdb::internals::lsm::cache::{CacheKey, CacheKind};

use crate::trace::{CacheAccess, ReplayStats};

/// The weight of an entry, and the time that a hit saves.
type CostClass = (u64, u64);

pub fn replay(trace: &[CacheAccess], capacity: u64) -> ReplayStats {
    let next_uses = next_uses(trace);
    // Cached pieces are named by the position of their next use.
    let mut cached = BTreeMap::<CostClass, BTreeSet<usize>>::new();
    // The dependents of an access are the following accesses that only its miss needs.
    let (mut stats, mut cached_bytes, mut dependents_to_skip) = (ReplayStats::default(), 0, 0);
    for (position, access) in trace.iter().enumerate() {
        let class = (
            access.cache_charge_bytes(),
            CacheKind::from_key(access.key).miss_cost_ns(access.bytes.into()),
        );
        let next_use_positions = cached.entry(class).or_default();
        let (is_cached, is_needed) =
            (next_use_positions.remove(&position), dependents_to_skip == 0);
        if is_cached {
            cached_bytes -= access.cache_charge_bytes();
        }
        if is_needed {
            stats.record_access(access, is_cached);
            dependents_to_skip = if is_cached { access.dependent_access_count } else { 0 };
        } else {
            dependents_to_skip -= 1;
        }
        if let Some(next) = next_uses[position].filter(|_| is_cached || is_needed) {
            next_use_positions.insert(next);
            cached_bytes += access.cache_charge_bytes();
        }
        while cached_bytes > capacity {
            let eviction_score = |(weight, saved_ns): &CostClass, uses: &BTreeSet<usize>| {
                uses.last().map(|next| (next - position) as u64 * weight * 1024 / saved_ns)
            };
            let victim = cached.iter_mut().max_by_key(|(class, uses)| eviction_score(class, uses));
            let ((weight, _), uses) = victim.expect("a piece is cached");
            uses.pop_last();
            cached_bytes -= weight;
        }
    }
    stats
}

/// For each access, the position of the next one with the same key.
fn next_uses(trace: &[CacheAccess]) -> Vec<Option<usize>> {
    let mut next_use_by_key = HashMap::<CacheKey, usize>::new();
    let backwards = trace.iter().enumerate().rev();
    let mut next: Vec<_> =
        backwards.map(|(position, access)| next_use_by_key.insert(access.key, position)).collect();
    next.reverse();
    next
}
