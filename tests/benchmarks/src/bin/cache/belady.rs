//! A cache that knows the future (Belady, IBM Systems Journal 5, 1966). It evicts the piece whose next use is farthest
//! away, which can be the new piece. For equal pieces, no cache has more hits.
//!
//! For pieces of different sizes and costs, the optimum is NP-hard. This cache then weighs the distance with the bytes
//! per saved time, so the optimum is at least as good as its result.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use blockdb::internals::lsm::cache::{CacheKey, CacheKind};

use crate::trace::{Access, Score};

/// The weight of a piece, and the time that a hit saves.
type Class = (u64, u64);

pub fn replay(trace: &[Access], capacity: u64) -> Score {
    let next_uses = next_uses(trace);
    // Cached pieces are named by the position of their next use.
    let mut cached = BTreeMap::<Class, BTreeSet<usize>>::new();
    let (mut score, mut bytes, mut skipped) = (Score::default(), 0, 0);
    for (now, access) in trace.iter().enumerate() {
        let class =
            (access.weight(), CacheKind::from_key(access.key).miss_cost_ns(access.bytes.into()));
        let uses = cached.entry(class).or_default();
        let (is_cached, is_needed) = (uses.remove(&now), skipped == 0);
        if is_cached {
            bytes -= access.weight();
        }
        if is_needed {
            score.count(access, is_cached);
            skipped = if is_cached { access.dependents } else { 0 };
        } else {
            skipped -= 1;
        }
        if let Some(next) = next_uses[now].filter(|_| is_cached || is_needed) {
            uses.insert(next);
            bytes += access.weight();
        }
        while bytes > capacity {
            let waste = |(weight, saved_ns): &Class, uses: &BTreeSet<usize>| {
                uses.last().map(|next| (next - now) as u64 * weight * 1024 / saved_ns)
            };
            let worst = cached.iter_mut().max_by_key(|(class, uses)| waste(class, uses));
            let ((weight, _), uses) = worst.expect("a piece is cached");
            uses.pop_last();
            bytes -= weight;
        }
    }
    score
}

/// For each access, the position of the next one with the same key.
fn next_uses(trace: &[Access]) -> Vec<Option<usize>> {
    let mut later = HashMap::<CacheKey, usize>::new();
    let backwards = trace.iter().enumerate().rev();
    let mut next: Vec<_> = backwards.map(|(at, access)| later.insert(access.key, at)).collect();
    next.reverse();
    next
}
