//! Transactions leave no locks or predicates, however they end.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::collection::CollectionId;
use crate::doc;
use crate::document::Document;
use crate::host::simulated::SeededRng;

const THREADS: u64 = 8;
const KEYS: u64 = 60;
const COLLECTION: CollectionId = CollectionId([1; 16]);

/// Number of transactions by their kind of end.
#[derive(Debug, Default)]
struct EndingCounts {
    released: AtomicU64,
    dropped: AtomicU64,
    panicked: AtomicU64,
    prepared: AtomicU64,
    victims: AtomicU64,
    timed_out: AtomicU64,
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

fn hash_key(key: u64) -> u64 {
    key.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn any_mode(rng: &mut SeededRng) -> LockMode {
    if rng.chance(1, 2) { LockMode::Shared } else { LockMode::Exclusive }
}

/// Runs a few random steps of a transaction. Their order does not avoid deadlocks.
fn run_random_steps(
    manager: &LockManager,
    owner: &mut LockOwner,
    rng: &mut SeededRng,
) -> Result<()> {
    // One in ten transactions has a very short deadline. Most waits end with a grant or as victims.
    let deadline = match rng.chance(1, 10) {
        true => manager.deadline_in_ms(rng.below(2)),
        false => FAR_DEADLINE,
    };
    for _ in 0..rng.below(4) + 1 {
        match rng.below(8) {
            0..5 => owner.lock(hash_key(rng.below(KEYS)), any_mode(rng), deadline)?,
            5 => {
                let locks = (0..rng.below(12)).map(|_| hash_key(rng.below(KEYS))).collect();
                owner.lock_all(locks, any_mode(rng), deadline)?;
            }
            6 => {
                let low = rng.below(250) as u8;
                let covers = move |key: &[u8], _: &Document| (low..low + 5).contains(&key[0]);
                let predicate: Arc<dyn Predicate> = Arc::new(covers);
                while let Err(blocked) = owner.add_predicate(COLLECTION, predicate.clone()) {
                    owner.wait_for(blocked, deadline)?;
                }
            }
            _ => {
                let keys = [[rng.below(256) as u8], [rng.below(256) as u8]];
                let document = doc! {};
                let writes = || keys.iter().map(|key| (&key[..], &document));
                while let Err(blocked) = owner.check_writes(COLLECTION, writes()) {
                    owner.wait_for(blocked, deadline)?;
                }
            }
        }
        if rng.chance(1, 4) {
            std::thread::yield_now();
        }
    }
    Ok(())
}

fn end_randomly(
    manager: &LockManager,
    owner: LockOwner,
    rng: &mut SeededRng,
    counts: &EndingCounts,
) {
    match rng.below(8) {
        0..3 => {
            owner.release();
            count(&counts.released);
        }
        3..6 => {
            drop(owner);
            count(&counts.dropped);
        }
        6 => {
            let unwound = catch_unwind(AssertUnwindSafe(|| {
                let _owner = owner;
                resume_unwind(Box::new("a client's defect"));
            }));
            assert!(unwound.is_err());
            count(&counts.panicked);
        }
        _ => {
            let id = owner.detach();
            std::thread::yield_now();
            assert!(manager.release_detached(id));
            count(&counts.prepared);
        }
    }
}

#[test]
fn thousands_of_transactions_leave_no_lock_no_waiter_and_no_edge() {
    let transactions = u64::from(crate::cases::reduced_cases(5, 100_000));
    let manager = manager();
    let counts = EndingCounts::default();
    let start = Instant::now();
    std::thread::scope(|scope| {
        for thread in 0..THREADS {
            let manager = &manager;
            let counts = &counts;
            scope.spawn(move || {
                let mut rng = SeededRng::new(thread);
                for _ in 0..transactions / THREADS {
                    let mut owner = manager.begin();
                    match run_random_steps(manager, &mut owner, &mut rng)
                        .map_err(|error| error.code())
                    {
                        Ok(()) => end_randomly(manager, owner, &mut rng, counts),
                        Err(Code::Deadlock) => count(&counts.victims),
                        Err(Code::LockTimeout) => count(&counts.timed_out),
                        Err(other) => panic!("{other:?}"),
                    }
                }
            });
        }
    });
    println!("{:?}, {counts:?}", start.elapsed());
    assert_before_far_deadline(&manager);
    assert_eq!(manager.stats(), LockStats::default());
    let counters = [
        &counts.released,
        &counts.dropped,
        &counts.panicked,
        &counts.prepared,
        &counts.victims,
        &counts.timed_out,
    ];
    let ended: u64 = counters.iter().map(|counter| counter.load(Ordering::Relaxed)).sum();
    assert_eq!(ended, transactions);
    let fewest = transactions / 10_000;
    assert!(counters.iter().all(|counter| counter.load(Ordering::Relaxed) > fewest), "{counts:?}");
}

#[test]
fn no_owner_waits_while_the_database_closes_but_free_locks_can_be_taken() {
    let manager = manager();
    let mut holder = manager.begin();
    holder.lock(1, LockMode::Exclusive, FAR_DEADLINE).unwrap();
    std::thread::scope(|scope| {
        let take = |owner: &mut LockOwner| owner.lock(1, LockMode::Shared, FAR_DEADLINE);
        let waiting: Vec<_> = (1..=3)
            .map(|count| PendingRequest::start(scope, &manager, manager.begin(), take, count))
            .collect();
        manager.abort_waits();
        for request in waiting {
            assert_eq!(request.join().1.unwrap_err().code(), Code::Closed);
        }
    });
    let mut late = manager.begin();
    assert_eq!(late.lock(1, LockMode::Shared, FAR_DEADLINE).unwrap_err().code(), Code::Closed);
    late.lock(2, LockMode::Shared, FAR_DEADLINE).unwrap();
    manager.allow_waits();
    assert!(!manager.is_closing());
    drop((holder, late));
    assert_eq!(manager.stats(), LockStats::default());
}
