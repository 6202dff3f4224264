//! Transactions leave no locks or predicates, however they end.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::collection::CollectionId;
use crate::doc;
use crate::document::Document;
use crate::host::simulated::SeededRng;

const THREAD_COUNT: u64 = 8;
const KEY_COUNT: u64 = 60;
const COLLECTION: CollectionId = CollectionId([1; 16]);

/// Number of transactions by their kind of end.
#[derive(Debug, Default)]
struct EndingCounts {
    released: AtomicU64,
    dropped: AtomicU64,
    panicked: AtomicU64,
    detached: AtomicU64,
    deadlock_victims: AtomicU64,
    timed_out: AtomicU64,
}

fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

fn lock_for_key(key: u64) -> u64 {
    key.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn random_mode(rng: &mut SeededRng) -> LockMode {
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
        true => manager.deadline_in_ms(rng.next_below(2)),
        false => FAR_DEADLINE,
    };
    for _ in 0..rng.next_below(4) + 1 {
        match rng.next_below(8) {
            0..5 => {
                owner.lock(lock_for_key(rng.next_below(KEY_COUNT)), random_mode(rng), deadline)?
            }
            5 => {
                let locks = (0..rng.next_below(12))
                    .map(|_| lock_for_key(rng.next_below(KEY_COUNT)))
                    .collect();
                owner.lock_all(locks, random_mode(rng), deadline)?;
            }
            6 => {
                let range_start = rng.next_below(250) as u8;
                let covers = move |key: &[u8], _: &Document| {
                    (range_start..range_start + 5).contains(&key[0])
                };
                let predicate: Arc<dyn Predicate> = Arc::new(covers);
                while let Err(conflict) = owner.add_predicate(COLLECTION, predicate.clone()) {
                    owner.wait_for(conflict, deadline)?;
                }
            }
            _ => {
                let keys = [[rng.next_below(256) as u8], [rng.next_below(256) as u8]];
                let document = doc! {};
                let writes = || keys.iter().map(|key| (&key[..], &document));
                while let Err(conflict) =
                    owner.check_writes_against_predicates(COLLECTION, writes())
                {
                    owner.wait_for(conflict, deadline)?;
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
    match rng.next_below(8) {
        0..3 => {
            owner.release();
            increment(&counts.released);
        }
        3..6 => {
            drop(owner);
            increment(&counts.dropped);
        }
        6 => {
            let unwound = catch_unwind(AssertUnwindSafe(|| {
                let _owner = owner;
                resume_unwind(Box::new("a client's defect"));
            }));
            assert!(unwound.is_err());
            increment(&counts.panicked);
        }
        _ => {
            let id = owner.detach();
            std::thread::yield_now();
            assert!(manager.release_detached(id));
            increment(&counts.detached);
        }
    }
}

#[test]
fn thousands_of_transactions_leave_no_lock_no_waiter_and_no_edge() {
    let transactions = u64::from(crate::cases::reduced_case_count(5, 100_000));
    let manager = new_manager();
    let counts = EndingCounts::default();
    let start = Instant::now();
    std::thread::scope(|scope| {
        for thread in 0..THREAD_COUNT {
            let manager = &manager;
            let counts = &counts;
            scope.spawn(move || {
                let mut rng = SeededRng::new(thread);
                for _ in 0..transactions / THREAD_COUNT {
                    let mut owner = manager.new_owner();
                    match run_random_steps(manager, &mut owner, &mut rng)
                        .map_err(|error| error.code())
                    {
                        Ok(()) => end_randomly(manager, owner, &mut rng, counts),
                        Err(Code::Deadlock) => increment(&counts.deadlock_victims),
                        Err(Code::LockTimeout) => increment(&counts.timed_out),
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
        &counts.detached,
        &counts.deadlock_victims,
        &counts.timed_out,
    ];
    let ended_count: u64 = counters.iter().map(|counter| counter.load(Ordering::Relaxed)).sum();
    assert_eq!(ended_count, transactions);
    let min_count = transactions / 10_000;
    assert!(
        counters.iter().all(|counter| counter.load(Ordering::Relaxed) > min_count),
        "{counts:?}"
    );
}

#[test]
fn no_owner_waits_while_the_database_closes_but_free_locks_can_be_taken() {
    let manager = new_manager();
    let mut holder = manager.new_owner();
    holder.lock(1, LockMode::Exclusive, FAR_DEADLINE).unwrap();
    std::thread::scope(|scope| {
        let acquire = |owner: &mut LockOwner| owner.lock(1, LockMode::Shared, FAR_DEADLINE);
        let pending_requests: Vec<_> = (1..=3)
            .map(|waiter_count| {
                PendingRequest::start(scope, &manager, manager.new_owner(), acquire, waiter_count)
            })
            .collect();
        manager.abort_waits();
        for request in pending_requests {
            assert_eq!(request.join().1.unwrap_err().code(), Code::Closed);
        }
    });
    let mut late_owner = manager.new_owner();
    assert_eq!(
        late_owner.lock(1, LockMode::Shared, FAR_DEADLINE).unwrap_err().code(),
        Code::Closed
    );
    late_owner.lock(2, LockMode::Shared, FAR_DEADLINE).unwrap();
    manager.allow_waits();
    assert!(!manager.is_closing());
    drop((holder, late_owner));
    assert_eq!(manager.stats(), LockStats::default());
}
