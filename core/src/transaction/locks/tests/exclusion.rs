//! Compatibility of lock modes, and the order in which waiting owners are served.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};

use super::*;
use crate::collection::CollectionId;
use crate::host::Clock;
use LockMode::{Exclusive, Shared};

fn try_lock_error_code(
    manager: &LockManager,
    owner: &mut LockOwner,
    lock: u64,
    mode: LockMode,
) -> Option<Code> {
    let immediate_deadline = manager.deadline_in_ms(0);
    owner.lock(lock, mode, immediate_deadline).err().map(|error| error.code())
}

#[test]
fn shared_locks_are_compatible_and_exclusive_locks_are_not() {
    let manager = new_manager();
    for (held, requested, is_compatible) in [
        (Shared, Shared, true),
        (Shared, Exclusive, false),
        (Exclusive, Shared, false),
        (Exclusive, Exclusive, false),
    ] {
        let first = owner_with_lock(&manager, 7, held);
        let mut second = manager.new_owner();
        let expected = (!is_compatible).then_some(Code::LockTimeout);
        assert_eq!(
            try_lock_error_code(&manager, &mut second, 7, requested),
            expected,
            "{held} {requested}"
        );
        assert_eq!(try_lock_error_code(&manager, &mut second, 8, requested), None, "another lock");
        drop(first);
        assert_eq!(
            try_lock_error_code(&manager, &mut second, 7, requested),
            None,
            "freed by the drop"
        );
    }
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_held_lock_is_granted_again_and_released_once() {
    let manager = new_manager();
    let mut owner = owner_with_lock(&manager, 7, Exclusive);
    for mode in [Shared, Exclusive, Shared] {
        assert_eq!(try_lock_error_code(&manager, &mut owner, 7, mode), None);
    }
    assert_eq!((owner.held_lock_count(), manager.stats().locks), (1, 1));
    let mut other = manager.new_owner();
    assert!(try_lock_error_code(&manager, &mut other, 7, Shared).is_some(), "still exclusive");
    owner.release();
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn the_only_reader_upgrades_at_once_even_if_others_wait() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let mut reader = owner_with_lock(&manager, 7, Shared);
        // The last argument is the number of owners that wait once this request does. `start` returns only then.
        let writer = PendingRequest::start(
            scope,
            &manager,
            manager.new_owner(),
            lock_request(7, Exclusive),
            1,
        );
        assert_eq!(try_lock_error_code(&manager, &mut reader, 7, Exclusive), None);
        assert!(writer.try_join().is_none());
        assert_eq!(reader.held_lock_count(), 1);
        drop(reader);
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn an_upgrade_waits_for_other_readers_and_precedes_all_waiters() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let first_reader = owner_with_lock(&manager, 7, Shared);
        let second_reader = owner_with_lock(&manager, 7, Shared);
        let writer = PendingRequest::start(
            scope,
            &manager,
            manager.new_owner(),
            lock_request(7, Exclusive),
            1,
        );
        let upgrade =
            PendingRequest::start(scope, &manager, first_reader, lock_request(7, Exclusive), 2);
        drop(second_reader);
        let first_reader = upgrade.expect_granted();
        assert!(writer.try_join().is_none());
        drop(first_reader);
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn waiters_are_served_in_the_order_in_which_they_began() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let mut holder = owner_with_lock(&manager, 7, Exclusive);
        let mut waiting = std::collections::VecDeque::new();
        for waiter_count in 1..=12 {
            let owner = manager.new_owner();
            waiting.push_back(PendingRequest::start(
                scope,
                &manager,
                owner,
                lock_request(7, Exclusive),
                waiter_count,
            ));
        }
        while let Some(next) = waiting.pop_front() {
            drop(holder);
            holder = next.expect_granted();
            assert!(waiting.iter().all(|later| later.try_join().is_none()), "served out of order");
        }
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn an_older_transaction_precedes_younger_ones_that_asked_earlier() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let holder = owner_with_lock(&manager, 7, Exclusive);
        let [old, middle, young] = [(); 3].map(|()| manager.new_owner());
        let middle = PendingRequest::start(scope, &manager, middle, lock_request(7, Exclusive), 1);
        let young = PendingRequest::start(scope, &manager, young, lock_request(7, Exclusive), 2);
        let old = PendingRequest::start(scope, &manager, old, lock_request(7, Exclusive), 3);
        drop(holder);
        let old = old.expect_granted();
        assert!(middle.try_join().is_none() && young.try_join().is_none());
        drop(old);
        let middle = middle.expect_granted();
        assert!(young.try_join().is_none());
        drop(middle);
        drop(young.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn readers_do_not_overtake_a_writer_and_are_granted_together_after_it() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let first = owner_with_lock(&manager, 7, Shared);
        let writer = PendingRequest::start(
            scope,
            &manager,
            manager.new_owner(),
            lock_request(7, Exclusive),
            1,
        );
        let readers: Vec<PendingRequest> = (2..=6)
            .map(|waiter_count| {
                PendingRequest::start(
                    scope,
                    &manager,
                    manager.new_owner(),
                    lock_request(7, Shared),
                    waiter_count,
                )
            })
            .collect();
        assert!(readers.iter().all(|reader| reader.try_join().is_none()));
        drop(first);
        let writer = writer.expect_granted();
        wait_for_waiter_count(&manager, 5);
        drop(writer);
        let granted_readers: Vec<LockOwner> =
            readers.into_iter().map(PendingRequest::expect_granted).collect();
        assert_eq!(granted_readers.len(), 5);
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_wait_ends_at_its_deadline_and_unblocks_later_waiters() {
    let (manager, clock) = manager_with_stopped_clock();
    std::thread::scope(|scope| {
        let reader = owner_with_lock(&manager, 7, Shared);
        let short_deadline = manager.deadline_in_ms(50);
        let short_wait = move |owner: &mut LockOwner| owner.lock(7, Exclusive, short_deadline);
        let writer = PendingRequest::start(scope, &manager, manager.new_owner(), short_wait, 1);
        let queued_reader =
            PendingRequest::start(scope, &manager, manager.new_owner(), lock_request(7, Shared), 2);
        clock.advance_us(50_000);
        let (mut writer, error) = writer.expect_error();
        assert_eq!(error.code(), Code::LockTimeout);
        let holder_text = format!("held by {}", reader.id());
        assert!(error.detail().contains(&holder_text), "{}", error.detail());
        drop(queued_reader.expect_granted());
        assert_eq!(writer.held_lock_count(), 0);
        drop(reader);
        assert_eq!(
            try_lock_error_code(&manager, &mut writer, 7, Exclusive),
            None,
            "it may try again"
        );
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn on_a_host_with_one_thread_no_wait_hangs() {
    let clock = SimClock::new(0);
    let manager = LockManager::new(Arc::new(clock.clone()), BackgroundMode::Manual);
    let _holder = owner_with_lock(&manager, 7, Exclusive);
    let mut other = manager.new_owner();
    let error = other.lock(7, Shared, Deadline::NEVER).expect_err("cannot be granted");
    assert_eq!((error.code(), clock.monotonic_us()), (Code::LockTimeout, 0));
    assert_eq!(manager.stats().waiting_owner_count, 0);
}

#[test]
fn a_batch_takes_each_lock_once_and_continues_after_a_busy_one() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let lock_for_key = |number: u64| number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let blocker = owner_with_lock(&manager, lock_for_key(500), Exclusive);
        let batch = move |owner: &mut LockOwner| {
            let locks = (0..1000).chain(0..1000).map(lock_for_key).collect();
            owner.lock_all(locks, Exclusive, FAR_DEADLINE)?;
            Ok(())
        };
        let batch_request = PendingRequest::start(scope, &manager, manager.new_owner(), batch, 1);
        drop(blocker);
        let owner = batch_request.expect_granted();
        assert_eq!((owner.held_lock_count(), manager.stats().locks), (1000, 1000));
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn overlapping_batches_exclude_each_other_and_never_deadlock() {
    let manager = new_manager();
    let holder_counts: Vec<AtomicU64> = (0..8).map(|_| AtomicU64::new(0)).collect();
    let lock_id = |index: u64| lock_id_for_key(CollectionId([7; 16]), &index.to_le_bytes());
    std::thread::scope(|scope| {
        for thread in 0..4u64 {
            let manager = &manager;
            let holder_counts = &holder_counts;
            scope.spawn(move || {
                for round in 0..2000u64 {
                    let indexes = [(thread + round) % 8, (thread * 3 + round * 5) % 8, round % 8];
                    let mut owner = manager.new_owner();
                    let locks = indexes.iter().map(|index| lock_id(*index)).collect();
                    owner.lock_all(locks, Exclusive, FAR_DEADLINE).expect("no cycle");
                    for index in indexes.iter().collect::<HashSet<_>>() {
                        let before = holder_counts[*index as usize].fetch_add(1, Ordering::SeqCst);
                        assert_eq!(before, 0, "two holders of one lock");
                    }
                    for index in indexes.iter().collect::<HashSet<_>>() {
                        holder_counts[*index as usize].fetch_sub(1, Ordering::SeqCst);
                    }
                }
            });
        }
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn thousands_may_read_one_key_and_each_leaves_by_itself() {
    let manager = new_manager();
    let mut readers: Vec<LockOwner> = (0..crate::cases::case_count(10_000))
        .map(|_| owner_with_lock(&manager, 7, Shared))
        .collect();
    let mut writer = manager.new_owner();
    while let Some(reader) = readers.pop() {
        assert!(try_lock_error_code(&manager, &mut writer, 7, Exclusive).is_some());
        drop(reader);
        let middle = readers.len() / 2;
        drop((!readers.is_empty()).then(|| readers.swap_remove(middle)));
    }
    assert_eq!(try_lock_error_code(&manager, &mut writer, 7, Exclusive), None);
}
