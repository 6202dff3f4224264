//! Measurements. Run them by hand in a release build with `--ignored --nocapture`. They print times
//! and check none.

use std::collections::HashSet;
use std::hint::black_box;

use super::*;
use crate::collection::CollectionId;
use crate::doc;
use crate::host::locks::Mutex;

fn measure(label: &str, ops_per_round: usize, mut work: impl FnMut()) {
    const ROUNDS: usize = 2000;
    let mut best_ns = f64::INFINITY;
    for _ in 0..5 {
        let start = Instant::now();
        (0..ROUNDS).for_each(|_| work());
        let ns = start.elapsed().as_nanos() as f64 / (ROUNDS * ops_per_round) as f64;
        best_ns = best_ns.min(ns);
    }
    println!("{label}: {best_ns:.0} ns");
}

/// Baseline: the cheapest possible locks, which are sets of hashes without modes or queues.
#[derive(Default)]
struct BaselineLocks([Mutex<HashSet<u64>>; 32]);

impl BaselineLocks {
    fn acquire(&self, mut locks: Vec<u64>) -> Vec<u64> {
        locks.sort_unstable();
        locks.dedup();
        for lock in &locks {
            assert!(self.0[(lock >> 59) as usize].lock().insert(*lock));
        }
        locks
    }

    fn release(&self, locks: Vec<u64>) {
        for lock in locks {
            self.0[(lock >> 59) as usize].lock().remove(&lock);
        }
    }
}

#[test]
#[ignore = "a measurement"]
fn uncontended_locks() {
    let manager = new_manager();
    for count in [1u64, 4, 10, 100, 1000] {
        let mut next_key = 0;
        let mut keys = || -> Vec<u64> {
            next_key += count;
            let keys = next_key..next_key + count;
            keys.map(|key| lock_id_for_key(CollectionId([7; 16]), &key.to_le_bytes())).collect()
        };
        measure(&format!("batch of {count}, hashing, a key"), count as usize, || {
            black_box(keys());
        });
        measure(&format!("batch of {count}, hashed, taken, freed, a key"), count as usize, || {
            let mut owner = manager.new_owner();
            owner.lock_all(keys(), LockMode::Exclusive, Deadline::NEVER).expect("free");
            black_box(owner.held_lock_count());
        });
        let baseline_locks = BaselineLocks::default();
        measure(
            &format!("batch of {count}, the same with plain sets, a key"),
            count as usize,
            || {
                baseline_locks.release(black_box(baseline_locks.acquire(keys())));
            },
        );
        measure(&format!("batch of {count}, one by one, a key"), count as usize, || {
            let mut owner = manager.new_owner();
            for key in keys() {
                owner.lock(key, LockMode::Shared, Deadline::NEVER).expect("free");
            }
        });
    }
    let owner = manager.new_owner();
    let document = doc! {};
    measure("check of a write without predicates", 1, || {
        let writes = [(&b"k"[..], &document)];
        black_box(owner.check_writes_against_predicates(CollectionId([7; 16]), writes))
            .expect("none");
    });
    measure("begin and drop", 1, || drop(black_box(manager.new_owner())));
}
