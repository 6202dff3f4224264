//! Runs the lock manager in thousands of thread schedules (`crate::schedules`). Only tests about
//! deadlines use deadlines. In all others, a lost wakeup or an undetected cycle makes the schedule
//! hang, which the test reports.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

use shuttle::thread;

use super::super::*;
use crate::collection::CollectionId;
use crate::doc;
use crate::document::Document;
use crate::error::{Code, Result};
use crate::host::{BackgroundMode, Clock};
use crate::schedules::explore;
use LockMode::{Exclusive, Shared};

const COLLECTION: CollectionId = CollectionId([1; 16]);

/// A clock that advances by one microsecond with each reading.
#[derive(Debug, Default)]
struct TickingClock(AtomicU64);

impl Clock for TickingClock {
    fn wall_us(&self) -> i64 {
        0
    }

    fn monotonic_us(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

fn manager() -> LockManager {
    LockManager::new(Arc::new(TickingClock::default()), BackgroundMode::Threads)
}

/// Runs all threads of one schedule to their end, and checks that no locks remain.
fn run<T: Send + 'static>(
    manager: &LockManager,
    threads: Vec<Box<dyn FnOnce(LockManager) -> T + Send>>,
) -> Vec<T> {
    let started: Vec<_> = threads
        .into_iter()
        .map(|work| {
            let manager = manager.clone();
            thread::spawn(move || work(manager))
        })
        .collect();
    let results = started.into_iter().map(|thread| thread.join().expect("no panic")).collect();
    assert_eq!(manager.stats(), LockStats::default());
    results
}

/// Counts the holders of a lock. Writers count as a thousand.
#[derive(Clone, Default)]
struct CriticalSection(Arc<AtomicI64>);

impl CriticalSection {
    fn visit(&self, mode: LockMode) {
        let weight = if mode == Exclusive { 1000 } else { 1 };
        let before = self.0.fetch_add(weight, Ordering::SeqCst);
        assert!(before == 0 || (mode == Shared && before < 1000), "{mode} with {before}");
        thread::yield_now();
        self.0.fetch_sub(weight, Ordering::SeqCst);
    }
}

#[test]
fn readers_writers_and_upgrades_exclude_each_other_in_every_schedule() {
    explore(2000, || {
        let manager = manager();
        let section = CriticalSection::default();
        let visit = |mode: LockMode, then: Option<LockMode>| {
            let section = section.clone();
            let work = move |manager: LockManager| {
                let mut owner = manager.begin();
                owner.lock(7, mode, Deadline::NEVER).expect("no cycle with one lock");
                section.visit(mode);
                match then.map(|then| (then, owner.lock(7, then, Deadline::NEVER))) {
                    Some((then, Ok(()))) => section.visit(then),
                    Some((_, Err(error))) => assert_eq!(error.code(), Code::Deadlock),
                    None => {}
                }
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) + Send>
        };
        let threads = vec![
            visit(Shared, None),
            visit(Exclusive, None),
            visit(Shared, Some(Exclusive)),
            visit(Shared, Some(Exclusive)),
            visit(Exclusive, Some(Shared)),
        ];
        run(&manager, threads);
    });
}

/// InsertOutcome owner takes two locks of a ring. Returns which of them were aborted.
fn ring(manager: &LockManager, parties: u64) -> Vec<(OwnerId, bool)> {
    let owners: Vec<LockOwner> = (0..parties).map(|_| manager.begin()).collect();
    let threads = (0..).zip(owners).map(|(position, mut owner)| {
        let work = move |_: LockManager| {
            let taken = owner
                .lock(position, Exclusive, Deadline::NEVER)
                .and_then(|()| owner.lock((position + 1) % parties, Exclusive, Deadline::NEVER));
            if let Err(error) = &taken {
                assert_eq!(error.code(), Code::Deadlock);
            }
            (owner.id(), taken.is_err())
        };
        Box::new(work) as Box<dyn FnOnce(LockManager) -> (OwnerId, bool) + Send>
    });
    run(manager, threads.collect())
}

#[test]
fn a_cycle_closes_at_most_once_and_aborts_its_youngest_member_in_every_schedule() {
    for parties in [2, 3, 5] {
        explore(600, move || {
            let results = ring(&manager(), parties);
            let victims: Vec<OwnerId> =
                results.iter().filter(|(_, victim)| *victim).map(|(id, _)| *id).collect();
            let youngest = results.iter().map(|(id, _)| *id).max();
            assert!(victims.len() <= 1 && victims.iter().all(|id| Some(*id) == youngest));
        });
    }
}

#[test]
fn deadlines_timeouts_and_grants_may_race_in_every_schedule() {
    explore(1500, || {
        let manager = manager();
        let section = CriticalSection::default();
        let threads = (0..4u64).map(|number| {
            let section = section.clone();
            let work = move |manager: LockManager| {
                let mut owner = manager.begin();
                let deadline = match number {
                    0 => Deadline::NEVER,
                    _ => Deadline::at_us(4 * number),
                };
                let mode = if number == 2 { Shared } else { Exclusive };
                match owner.lock(7, mode, deadline) {
                    Ok(()) => section.visit(mode),
                    Err(error) => assert_eq!(error.code(), Code::LockTimeout),
                }
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) + Send>
        });
        run(&manager, threads.collect());
    });
}

fn everything() -> Arc<dyn Predicate> {
    Arc::new(|_: &[u8], _: &Document| true)
}

/// Registers a predicate and reads while holding the gate, as a scan does.
fn scan(
    owner: &mut LockOwner,
    gate: &shuttle::sync::RwLock<()>,
    read: impl FnOnce(),
) -> Result<()> {
    let mut read = Some(read);
    loop {
        let guard = gate.write().expect("no panic");
        match owner.add_predicate(COLLECTION, everything()) {
            Ok(()) => {
                read.take().expect("once")();
                return Ok(());
            }
            Err(blocked) => {
                drop(guard);
                owner.wait_for(blocked, Deadline::NEVER)?;
            }
        }
    }
}

/// Checks and writes while holding the gate, as a commit does.
fn write(
    owner: &mut LockOwner,
    gate: &shuttle::sync::RwLock<()>,
    commit: impl FnOnce(),
) -> Result<()> {
    let guard = checked(owner, gate)?;
    commit();
    drop(guard);
    Ok(())
}

/// Checks and registers writes while holding the gate, as a prepare does.
fn prepare(owner: &mut LockOwner, gate: &shuttle::sync::RwLock<()>) -> Result<()> {
    let guard = checked(owner, gate)?;
    owner.register_prepared_writes(COLLECTION, [(&b"k"[..], &doc! {})]);
    drop(guard);
    Ok(())
}

fn checked<'a>(
    owner: &mut LockOwner,
    gate: &'a shuttle::sync::RwLock<()>,
) -> Result<shuttle::sync::RwLockReadGuard<'a, ()>> {
    let document = doc! {};
    loop {
        let guard = gate.read().expect("no panic");
        match owner.check_writes(COLLECTION, [(&b"k"[..], &document)]) {
            Ok(()) => return Ok(guard),
            Err(blocked) => {
                drop(guard);
                owner.wait_for(blocked, Deadline::NEVER)?;
            }
        }
    }
}

#[test]
fn a_scanned_range_stays_unchanged_until_its_reader_ends_in_every_schedule() {
    explore(2000, || {
        let manager = manager();
        let gate = Arc::new(shuttle::sync::RwLock::new(()));
        let records = Arc::new(AtomicU64::new(0));
        let threads = (0..5u64).map(|number| {
            let gate = gate.clone();
            let records = records.clone();
            let work = move |manager: LockManager| -> Result<()> {
                let mut owner = manager.begin();
                let read_count = || records.load(Ordering::SeqCst);
                let add = || {
                    records.fetch_add(1, Ordering::SeqCst);
                };
                match number {
                    0 | 1 => {
                        // Scan twice.
                        let mut first = 0;
                        let mut second = 0;
                        scan(&mut owner, &gate, || first = read_count())?;
                        thread::yield_now();
                        scan(&mut owner, &gate, || second = read_count())?;
                        assert_eq!(first, second, "a phantom");
                        assert_eq!(first, read_count(), "a phantom");
                    }
                    2 => {
                        // Scan, then write depending on the result.
                        let mut seen = 0;
                        scan(&mut owner, &gate, || seen = read_count())?;
                        owner.lock(7, Exclusive, Deadline::NEVER)?;
                        write(&mut owner, &gate, || {
                            assert_eq!(seen, read_count(), "a phantom");
                            add();
                        })?;
                    }
                    3 => {
                        // Prepare, and commit later without another check.
                        owner.lock(7, Exclusive, Deadline::NEVER)?;
                        prepare(&mut owner, &gate)?;
                        let id = owner.detach();
                        thread::yield_now();
                        add();
                        assert!(manager.release_detached(id));
                    }
                    _ => {
                        owner.lock(7, Exclusive, Deadline::NEVER)?;
                        write(&mut owner, &gate, add)?;
                    }
                }
                Ok(())
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) -> Result<()> + Send>
        });
        let results = run(&manager, threads.collect());
        assert!(results.iter().any(Result::is_ok), "every transaction was aborted");
        for error in results.into_iter().filter_map(Result::err) {
            assert_eq!(error.code(), Code::Deadlock);
        }
    });
}

#[test]
fn a_transaction_that_retries_with_its_original_age_succeeds_in_every_schedule() {
    explore(1000, || {
        let manager = manager();
        let section = CriticalSection::default();
        let threads = [[0, 1], [1, 0], [1, 2], [2, 0]].map(|locks| {
            let section = section.clone();
            let work = move |manager: LockManager| {
                let mut owner = manager.begin();
                let transaction = |owner: &mut LockOwner| -> Result<()> {
                    for lock in locks {
                        owner.lock(lock, Exclusive, Deadline::NEVER)?;
                    }
                    // Any two of these pairs share a lock.
                    section.visit(Exclusive);
                    Ok(())
                };
                let mut tries = 0;
                while let Err(error) = transaction(&mut owner) {
                    assert_eq!(error.code(), Code::Deadlock);
                    tries += 1;
                    assert!(tries < 10, "at most three others can be older");
                    owner.restart();
                }
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) + Send>
        });
        run(&manager, threads.into_iter().collect());
    });
}

#[test]
fn no_false_deadlock_is_detected_in_any_schedule() {
    explore(1500, || {
        let manager = manager();
        let threads = (0..5u64).map(|number| {
            let work = move |manager: LockManager| {
                let mut owner = manager.begin();
                // All take their locks in ascending order, so no cycle can form. Some requests time
                // out, and their owners continue.
                for lock in 0..3 {
                    let mode = if (number + lock) % 3 == 0 { Exclusive } else { Shared };
                    let deadline = match (number * 3 + lock) % 4 {
                        0 => Deadline::at_us(8 * number),
                        _ => Deadline::NEVER,
                    };
                    let result = owner.lock(lock, mode, deadline);
                    let code = result.err().map(|error| error.code());
                    assert!(matches!(code, None | Some(Code::LockTimeout)), "{code:?}");
                }
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) + Send>
        });
        run(&manager, threads.collect());
    });
}

#[test]
fn transactions_of_every_kind_end_and_leave_nothing_in_every_schedule() {
    explore(1500, || {
        let manager = manager();
        let gate = Arc::new(shuttle::sync::RwLock::new(()));
        let threads = (0..5u64).map(|number| {
            let gate = gate.clone();
            let work = move |manager: LockManager| -> Result<()> {
                let mut owner = manager.begin();
                match number {
                    0 => {
                        owner.lock(1, Exclusive, Deadline::NEVER)?;
                        owner.lock(2, Shared, Deadline::NEVER)?;
                        let id = owner.detach();
                        thread::yield_now();
                        assert!(manager.release_detached(id));
                        return Ok(());
                    }
                    1 => {
                        owner.lock(2, Shared, Deadline::NEVER)?;
                        scan(&mut owner, &gate, || {})?;
                        owner.lock(2, Exclusive, Deadline::NEVER)?;
                    }
                    2 => {
                        owner.lock(2, Shared, Deadline::NEVER)?;
                        owner.lock(3, Exclusive, Deadline::NEVER)?;
                        write(&mut owner, &gate, || {})?;
                    }
                    3 => {
                        scan(&mut owner, &gate, || {})?;
                        owner.lock(3, Shared, Deadline::at_us(60))?;
                        owner.lock(1, Shared, Deadline::NEVER)?;
                    }
                    _ => {
                        owner.lock_all(vec![3, 1, 2], Exclusive, Deadline::NEVER)?;
                        write(&mut owner, &gate, || {})?;
                    }
                }
                Ok(())
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) -> Result<()> + Send>
        });
        for end in run(&manager, threads.collect()) {
            let code = end.err().map(|error| error.code());
            assert!(matches!(code, None | Some(Code::Deadlock | Code::LockTimeout)), "{code:?}");
        }
    });
}

#[test]
fn a_suspended_call_that_is_cancelled_while_its_lock_is_released_never_hangs() {
    use crate::host::suspension::{self, ResumableCall, repeatable};
    explore(500, || {
        let manager = manager();
        let mut holder = manager.begin();
        holder.lock(7, Exclusive, Deadline::NEVER).unwrap();
        // Like a write outside of transactions, the call keeps its owner while it waits.
        let call = ResumableCall::new(thread::yield_now);
        let wait = || {
            let mut owner = manager.begin();
            owner.lock(7, Exclusive, Deadline::NEVER).unwrap_err();
            suspension::stash(owner);
        };
        assert!(call.run(|| repeatable(wait)).is_none());
        let cancel = move |_| {
            call.cancel();
            drop(call);
        };
        let next =
            |manager: LockManager| manager.begin().lock(7, Exclusive, Deadline::NEVER).unwrap();
        run(&manager, vec![Box::new(move |_| drop(holder)), Box::new(cancel), Box::new(next)]);
    });
}
