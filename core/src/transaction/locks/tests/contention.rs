//! Many clients lock few keys, and all of them succeed in the end.

use std::collections::BTreeSet;
use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::host::simulated::Dice;

const KEYS: u64 = 10;

/// Counts of one run.
#[derive(Debug)]
#[expect(dead_code, reason = "printed")]
struct Contest {
    /// Number of retries after a deadlock, over all transactions.
    again: u64,
    /// Transactions that needed more than five retries.
    often: u64,
    /// The most retries of one transaction.
    again_max: u64,
}

/// Runs `threads` threads that execute `clients` transactions each, one after the other. A
/// transaction locks three of the keys one by one in random order and yields in between. After a
/// deadlock it is retried with the same owner, so that it keeps its age.
fn contend(threads: u64, clients: u64, stack_bytes: usize) {
    let manager = manager();
    let inside: Vec<AtomicU64> = (0..KEYS).map(|_| AtomicU64::new(0)).collect();
    let [done, again, often, again_max] = [0; 4].map(AtomicU64::new);
    let barrier = Barrier::new(threads as usize);
    let start = Instant::now();
    std::thread::scope(|scope| {
        for thread in 0..threads {
            let manager = &manager;
            let inside = &inside;
            let barrier = &barrier;
            let done = &done;
            let again = &again;
            let often = &often;
            let again_max = &again_max;
            let client = move || {
                let mut dice = Dice::new(thread);
                barrier.wait();
                for _ in 0..clients {
                    let keys: [u64; 3] = std::array::from_fn(|_| dice.below(KEYS));
                    let mut owner = manager.begin();
                    let mut tries = 0;
                    while let Err(error) = transaction(&mut owner, inside, keys) {
                        assert_eq!(error.code(), Code::Deadlock);
                        tries += 1;
                        owner.restart();
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                    again.fetch_add(tries, Ordering::Relaxed);
                    often.fetch_add(u64::from(tries > 5), Ordering::Relaxed);
                    again_max.fetch_max(tries, Ordering::Relaxed);
                }
            };
            let builder = std::thread::Builder::new().stack_size(stack_bytes);
            builder.spawn_scoped(scope, client).expect("thread started");
        }
    });
    let contest = Contest {
        again: again.into_inner(),
        often: often.into_inner(),
        again_max: again_max.into_inner(),
    };
    let clients = threads * clients;
    println!("{clients} clients, {threads} threads: {:?}, {contest:?}", start.elapsed());
    assert_before_some_day(&manager);
    assert_eq!(done.into_inner(), clients);
    assert_eq!(manager.figures(), LockFigures::default());
}

fn transaction(owner: &mut Owner, inside: &[AtomicU64], keys: [u64; 3]) -> Result<()> {
    for key in keys {
        owner.lock(key << 58, Mode::Exclusive, SOME_DAY)?;
        std::thread::yield_now();
    }
    for key in BTreeSet::from(keys) {
        assert_eq!(inside[key as usize].fetch_add(1, Ordering::SeqCst), 0, "two holders");
        inside[key as usize].fetch_sub(1, Ordering::SeqCst);
    }
    Ok(())
}

#[test]
fn ten_thousand_clients_of_ten_keys_all_get_through() {
    contend(64, u64::from(crate::cases::cases(160)), 1 << 20);
}

#[test]
#[ignore = "ten thousand threads"]
fn ten_thousand_clients_at_the_same_moment_all_get_through() {
    contend(10_000, 1, 64 << 10);
}
