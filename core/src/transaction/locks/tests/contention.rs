//! Many clients lock few keys, and all of them succeed in the end.

use std::collections::BTreeSet;
use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::host::simulated::SeededRng;

const KEYS: u64 = 10;

/// Counts of one run.
#[derive(Debug)]
#[expect(dead_code, reason = "printed")]
struct RetryStats {
    /// Number of retries after a deadlock, over all transactions.
    retries: u64,
    /// Transactions that needed more than five retries.
    often_retried: u64,
    /// The most retries of one transaction.
    retries_max: u64,
}

/// Runs `threads` threads, each of which executes its transactions one after the other. A transaction
/// locks three of the keys one by one in random order and yields in between. After a deadlock it is
/// retried with the same owner, so that it keeps its age.
fn run_contention(threads: u64, transactions_per_thread: u64, stack_bytes: usize) {
    let manager = new_manager();
    let holder_counts: Vec<AtomicU64> = (0..KEYS).map(|_| AtomicU64::new(0)).collect();
    let [finished_count, retries, often_retried, retries_max] = [0; 4].map(AtomicU64::new);
    let barrier = Barrier::new(threads as usize);
    let start = Instant::now();
    std::thread::scope(|scope| {
        for thread in 0..threads {
            let manager = &manager;
            let holder_counts = &holder_counts;
            let barrier = &barrier;
            let done = &finished_count;
            let retries = &retries;
            let often_retried = &often_retried;
            let retries_max = &retries_max;
            let client = move || {
                let mut rng = SeededRng::new(thread);
                barrier.wait();
                for _ in 0..transactions_per_thread {
                    let keys: [u64; 3] = std::array::from_fn(|_| rng.next_below(KEYS));
                    let mut owner = manager.new_owner();
                    let mut retry_count = 0;
                    while let Err(error) = run_transaction(&mut owner, holder_counts, keys) {
                        assert_eq!(error.code(), Code::Deadlock);
                        retry_count += 1;
                        owner.restart_keeping_age();
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                    retries.fetch_add(retry_count, Ordering::Relaxed);
                    often_retried.fetch_add(u64::from(retry_count > 5), Ordering::Relaxed);
                    retries_max.fetch_max(retry_count, Ordering::Relaxed);
                }
            };
            let builder = std::thread::Builder::new().stack_size(stack_bytes);
            builder.spawn_scoped(scope, client).expect("thread started");
        }
    });
    let stats = RetryStats {
        retries: retries.into_inner(),
        often_retried: often_retried.into_inner(),
        retries_max: retries_max.into_inner(),
    };
    let transaction_count = threads * transactions_per_thread;
    println!("{transaction_count} clients, {threads} threads: {:?}, {stats:?}", start.elapsed());
    assert_before_far_deadline(&manager);
    assert_eq!(finished_count.into_inner(), transaction_count);
    assert_eq!(manager.stats(), LockStats::default());
}

fn run_transaction(
    owner: &mut LockOwner,
    holder_counts: &[AtomicU64],
    keys: [u64; 3],
) -> Result<()> {
    for key in keys {
        // The highest bits choose the stripe of the lock table, so each key has its own.
        owner.lock(key << 58, LockMode::Exclusive, FAR_DEADLINE)?;
        std::thread::yield_now();
    }
    for key in BTreeSet::from(keys) {
        assert_eq!(holder_counts[key as usize].fetch_add(1, Ordering::SeqCst), 0, "two holders");
        holder_counts[key as usize].fetch_sub(1, Ordering::SeqCst);
    }
    Ok(())
}

#[test]
fn ten_thousand_clients_of_ten_keys_all_get_through() {
    run_contention(64, u64::from(crate::cases::case_count(160)), 1 << 20);
}

#[test]
#[ignore = "ten thousand threads"]
fn ten_thousand_clients_at_the_same_moment_all_get_through() {
    run_contention(10_000, 1, 64 << 10);
}
