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
use crate::schedules::explore_schedules;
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

fn new_manager() -> LockManager {
    LockManager::new(Arc::new(TickingClock::default()), BackgroundMode::Threads)
}

/// Runs all threads of one schedule to their end, and checks that no locks remain.
fn run_threads<T: Send + 'static>(
    manager: &LockManager,
    threads: Vec<Box<dyn FnOnce(LockManager) -> T + Send>>,
) -> Vec<T> {
    let handles: Vec<_> = threads
        .into_iter()
        .map(|work| {
            let manager = manager.clone();
            thread::spawn(move || work(manager))
        })
        .collect();
    let results = handles.into_iter().map(|thread| thread.join().expect("no panic")).collect();
    assert_eq!(manager.stats(), LockStats::default());
    results
}

/// Counts the holders of a lock. Writers count as a thousand.
#[derive(Clone, Default)]
struct CriticalSection(Arc<AtomicI64>);

impl CriticalSection {
    fn enter_and_leave(&self, mode: LockMode) {
        let weight = if mode == Exclusive { 1000 } else { 1 };
        let before = self.0.fetch_add(weight, Ordering::SeqCst);
        assert!(before == 0 || (mode == Shared && before < 1000), "{mode} with {before}");
        thread::yield_now();
        self.0.fetch_sub(weight, Ordering::SeqCst);
    }
}

#[test]
fn readers_writers_and_upgrades_exclude_each_other_in_every_schedule() {
    explore_schedules(2000, || {
        let manager = new_manager();
        let section = CriticalSection::default();
        let make_thread = |mode: LockMode, second_mode: Option<LockMode>| {
            let section = section.clone();
            let work = move |manager: LockManager| {
                let mut owner = manager.new_owner();
                owner.lock(7, mode, Deadline::NEVER).expect("no cycle with one lock");
                section.enter_and_leave(mode);
                match second_mode
                    .map(|second_mode| (second_mode, owner.lock(7, second_mode, Deadline::NEVER)))
                {
                    Some((second_mode, Ok(()))) => section.enter_and_leave(second_mode),
                    Some((_, Err(error))) => assert_eq!(error.code(), Code::Deadlock),
                    None => {}
                }
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) + Send>
        };
        let threads = vec![
            make_thread(Shared, None),
            make_thread(Exclusive, None),
            make_thread(Shared, Some(Exclusive)),
            make_thread(Shared, Some(Exclusive)),
            make_thread(Exclusive, Some(Shared)),
        ];
        run_threads(&manager, threads);
    });
}

/// Each owner takes two locks of a ring. Returns which of them were aborted.
fn run_deadlock_ring(manager: &LockManager, owner_count: u64) -> Vec<(OwnerId, bool)> {
    let owners: Vec<LockOwner> = (0..owner_count).map(|_| manager.new_owner()).collect();
    let threads = (0..).zip(owners).map(|(position, mut owner)| {
        let work = move |_: LockManager| {
            let lock_result = owner.lock(position, Exclusive, Deadline::NEVER).and_then(|()| {
                owner.lock((position + 1) % owner_count, Exclusive, Deadline::NEVER)
            });
            if let Err(error) = &lock_result {
                assert_eq!(error.code(), Code::Deadlock);
            }
            (owner.id(), lock_result.is_err())
        };
        Box::new(work) as Box<dyn FnOnce(LockManager) -> (OwnerId, bool) + Send>
    });
    run_threads(manager, threads.collect())
}

#[test]
fn a_cycle_closes_at_most_once_and_aborts_its_youngest_member_in_every_schedule() {
    for owner_count in [2, 3, 5] {
        explore_schedules(600, move || {
            let results = run_deadlock_ring(&new_manager(), owner_count);
            let victims: Vec<OwnerId> =
                results.iter().filter(|(_, is_victim)| *is_victim).map(|(id, _)| *id).collect();
            let youngest = results.iter().map(|(id, _)| *id).max();
            assert!(victims.len() <= 1 && victims.iter().all(|id| Some(*id) == youngest));
        });
    }
}

#[test]
fn deadlines_timeouts_and_grants_may_race_in_every_schedule() {
    explore_schedules(1500, || {
        let manager = new_manager();
        let section = CriticalSection::default();
        let threads = (0..4u64).map(|thread_index| {
            let section = section.clone();
            let work = move |manager: LockManager| {
                let mut owner = manager.new_owner();
                let deadline = match thread_index {
                    0 => Deadline::NEVER,
                    _ => Deadline::at_us(4 * thread_index),
                };
                let mode = if thread_index == 2 { Shared } else { Exclusive };
                match owner.lock(7, mode, deadline) {
                    Ok(()) => section.enter_and_leave(mode),
                    Err(error) => assert_eq!(error.code(), Code::LockTimeout),
                }
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) + Send>
        });
        run_threads(&manager, threads.collect());
    });
}

fn match_all_predicate() -> Arc<dyn Predicate> {
    Arc::new(|_: &[u8], _: &Document| true)
}

/// Registers a predicate and reads while holding the gate, as a scan does.
/// The gate stands for the lock of the collection: exclusive for a scan, shared for a write.
fn scan(
    owner: &mut LockOwner,
    gate: &shuttle::sync::RwLock<()>,
    read: impl FnOnce(),
) -> Result<()> {
    let mut read = Some(read);
    loop {
        let guard = gate.write().expect("no panic");
        match owner.add_predicate(COLLECTION, match_all_predicate()) {
            Ok(()) => {
                read.take().expect("once")();
                return Ok(());
            }
            Err(conflict) => {
                drop(guard);
                owner.wait_for(conflict, Deadline::NEVER)?;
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
    let guard = lock_gate_and_check_writes(owner, gate)?;
    commit();
    drop(guard);
    Ok(())
}

/// Checks and registers writes while holding the gate, as a prepare does.
fn prepare(owner: &mut LockOwner, gate: &shuttle::sync::RwLock<()>) -> Result<()> {
    let guard = lock_gate_and_check_writes(owner, gate)?;
    owner.register_prepared_writes(COLLECTION, [(&b"k"[..], &doc! {})]);
    drop(guard);
    Ok(())
}

fn lock_gate_and_check_writes<'a>(
    owner: &mut LockOwner,
    gate: &'a shuttle::sync::RwLock<()>,
) -> Result<shuttle::sync::RwLockReadGuard<'a, ()>> {
    let document = doc! {};
    loop {
        let guard = gate.read().expect("no panic");
        match owner.check_writes_against_predicates(COLLECTION, [(&b"k"[..], &document)]) {
            Ok(()) => return Ok(guard),
            Err(conflict) => {
                drop(guard);
                owner.wait_for(conflict, Deadline::NEVER)?;
            }
        }
    }
}

#[test]
fn a_scanned_range_stays_unchanged_until_its_reader_ends_in_every_schedule() {
    explore_schedules(2000, || {
        let manager = new_manager();
        let gate = Arc::new(shuttle::sync::RwLock::new(()));
        let record_count = Arc::new(AtomicU64::new(0));
        let threads = (0..5u64).map(|thread_index| {
            let gate = gate.clone();
            let records = record_count.clone();
            let work = move |manager: LockManager| -> Result<()> {
                let mut owner = manager.new_owner();
                let read_count = || records.load(Ordering::SeqCst);
                let add_record = || {
                    records.fetch_add(1, Ordering::SeqCst);
                };
                match thread_index {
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
                        let mut scanned_count = 0;
                        scan(&mut owner, &gate, || scanned_count = read_count())?;
                        owner.lock(7, Exclusive, Deadline::NEVER)?;
                        write(&mut owner, &gate, || {
                            assert_eq!(scanned_count, read_count(), "a phantom");
                            add_record();
                        })?;
                    }
                    3 => {
                        // Prepare, and commit later without another check.
                        owner.lock(7, Exclusive, Deadline::NEVER)?;
                        prepare(&mut owner, &gate)?;
                        let id = owner.detach();
                        thread::yield_now();
                        add_record();
                        assert!(manager.release_detached(id));
                    }
                    _ => {
                        owner.lock(7, Exclusive, Deadline::NEVER)?;
                        write(&mut owner, &gate, add_record)?;
                    }
                }
                Ok(())
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) -> Result<()> + Send>
        });
        let results = run_threads(&manager, threads.collect());
        assert!(results.iter().any(Result::is_ok), "every transaction was aborted");
        for error in results.into_iter().filter_map(Result::err) {
            assert_eq!(error.code(), Code::Deadlock);
        }
    });
}

#[test]
fn a_transaction_that_retries_with_its_original_age_succeeds_in_every_schedule() {
    explore_schedules(1000, || {
        let manager = new_manager();
        let section = CriticalSection::default();
        let threads = [[0, 1], [1, 0], [1, 2], [2, 0]].map(|locks| {
            let section = section.clone();
            let work = move |manager: LockManager| {
                let mut owner = manager.new_owner();
                let transaction = |owner: &mut LockOwner| -> Result<()> {
                    for lock in locks {
                        owner.lock(lock, Exclusive, Deadline::NEVER)?;
                    }
                    // Any two of these pairs share a lock.
                    section.enter_and_leave(Exclusive);
                    Ok(())
                };
                let mut retry_count = 0;
                while let Err(error) = transaction(&mut owner) {
                    assert_eq!(error.code(), Code::Deadlock);
                    retry_count += 1;
                    assert!(retry_count < 10, "at most three others can be older");
                    owner.restart_keeping_age();
                }
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) + Send>
        });
        run_threads(&manager, threads.into_iter().collect());
    });
}

#[test]
fn no_false_deadlock_is_detected_in_any_schedule() {
    explore_schedules(1500, || {
        let manager = new_manager();
        let threads = (0..5u64).map(|thread_index| {
            let work = move |manager: LockManager| {
                let mut owner = manager.new_owner();
                // All take their locks in ascending order, so no cycle can form. Some requests time
                // out, and their owners continue.
                for lock in 0..3 {
                    let mode = if (thread_index + lock) % 3 == 0 { Exclusive } else { Shared };
                    let deadline = match (thread_index * 3 + lock) % 4 {
                        0 => Deadline::at_us(8 * thread_index),
                        _ => Deadline::NEVER,
                    };
                    let result = owner.lock(lock, mode, deadline);
                    let code = result.err().map(|error| error.code());
                    assert!(matches!(code, None | Some(Code::LockTimeout)), "{code:?}");
                }
            };
            Box::new(work) as Box<dyn FnOnce(LockManager) + Send>
        });
        run_threads(&manager, threads.collect());
    });
}

#[test]
fn transactions_of_every_kind_end_and_leave_nothing_in_every_schedule() {
    explore_schedules(1500, || {
        let manager = new_manager();
        let gate = Arc::new(shuttle::sync::RwLock::new(()));
        let threads = (0..5u64).map(|thread_index| {
            let gate = gate.clone();
            let work = move |manager: LockManager| -> Result<()> {
                let mut owner = manager.new_owner();
                match thread_index {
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
        for result in run_threads(&manager, threads.collect()) {
            let code = result.err().map(|error| error.code());
            assert!(matches!(code, None | Some(Code::Deadlock | Code::LockTimeout)), "{code:?}");
        }
    });
}

#[test]
fn a_suspended_call_that_is_cancelled_while_its_lock_is_released_never_hangs() {
    use crate::host::suspension::{self, ResumableCall, run_suspendable};
    explore_schedules(500, || {
        let manager = new_manager();
        let mut holder = manager.new_owner();
        holder.lock(7, Exclusive, Deadline::NEVER).unwrap();
        // Like a write outside of transactions, the call keeps its owner while it waits.
        let call = ResumableCall::new(thread::yield_now);
        let wait = || {
            let mut owner = manager.new_owner();
            owner.lock(7, Exclusive, Deadline::NEVER).unwrap_err();
            suspension::keep_until_resumed(owner);
        };
        assert!(call.run(|| run_suspendable(wait)).is_none());
        let cancel = move |_| {
            call.cancel();
            drop(call);
        };
        let next_locker =
            |manager: LockManager| manager.new_owner().lock(7, Exclusive, Deadline::NEVER).unwrap();
        run_threads(
            &manager,
            vec![Box::new(move |_| drop(holder)), Box::new(cancel), Box::new(next_locker)],
        );
    });
}
