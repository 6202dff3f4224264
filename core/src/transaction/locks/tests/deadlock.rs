//! Deadlocks: each cycle is found when it closes, and aborts only its youngest member.

use std::sync::Barrier;

use super::*;
use crate::error::Error;
use LockMode::{Exclusive, Shared};

/// Each of `owner_count` owners holds a lock and requests that of its successor, in the order of
/// `arrivals`, so that the last request closes a ring. Returns the owners and their errors, by
/// position in the ring.
fn run_deadlock_ring(owner_count: usize, arrivals: &[usize]) -> (Vec<OwnerId>, Vec<Option<Error>>) {
    let manager = new_manager();
    let owners: Vec<LockOwner> = (0..owner_count)
        .map(|position| owner_with_lock(&manager, position as u64, Exclusive))
        .collect();
    let ids = owners.iter().map(LockOwner::id).collect();
    let mut owners: Vec<Option<LockOwner>> = owners.into_iter().map(Some).collect();
    let mut outcomes: Vec<Option<Error>> = (0..owner_count).map(|_| None).collect();
    std::thread::scope(|scope| {
        let mut requests: Vec<(usize, PendingRequest)> = Vec::new();
        for (order, position) in arrivals.iter().enumerate() {
            let next = (position + 1) % owner_count;
            let owner = owners[*position].take().expect("each arrives once");
            let expected_waiters = (order + 1).min(owner_count - 1);
            let request = PendingRequest::start(
                scope,
                &manager,
                owner,
                lock_request(next as u64, Exclusive),
                // The last request closes the ring, so that one of the waits ends at once.
                expected_waiters,
            );
            requests.push((*position, request));
        }
        while !requests.is_empty() {
            let (index, (owner, result)) = wait::until_some("a request in the ring ends", || {
                let mut all = requests.iter().enumerate();
                all.find_map(|(index, (_, request))| Some((index, request.try_join()?)))
            });
            let (position, _) = requests.remove(index);
            outcomes[position] = result.err();
            drop(owner);
        }
    });
    assert_eq!(manager.stats(), LockStats::default());
    (ids, outcomes)
}

#[test]
fn a_cycle_of_two_to_ten_aborts_only_its_youngest_member_in_any_order_of_waits() {
    for owner_count in 2..=10 {
        for rotation in 0..owner_count {
            let mut arrivals: Vec<usize> = (0..owner_count).collect();
            arrivals.rotate_left(rotation);
            let (ids, outcomes) = run_deadlock_ring(owner_count, &arrivals);
            let victims: Vec<OwnerId> = ids
                .iter()
                .zip(&outcomes)
                .filter_map(|(id, outcome)| outcome.as_ref().map(|_| *id))
                .collect();
            assert_eq!(victims, [*ids.last().expect("two or more")], "{owner_count} parties");
            let error = outcomes.into_iter().flatten().next().expect("one victim");
            assert_eq!(error.code(), Code::Deadlock);
            for pair in ids.windows(2) {
                let expected = format!("{} waits for {}", pair[0], pair[1]);
                assert!(error.detail().contains(&expected), "{}", error.detail());
            }
        }
    }
}

/// A ring of `owner_count` owners that send their requests at the same time. Returns the number of
/// victims, and the time until the last victim was aborted. The clock of the manager stands still, so no
/// timer takes part.
fn run_concurrent_ring(owner_count: u64) -> (usize, Duration) {
    let (manager, _clock) = manager_with_stopped_clock();
    let barrier = Barrier::new(owner_count as usize);
    let owners: Vec<LockOwner> =
        (0..owner_count).map(|position| owner_with_lock(&manager, position, Exclusive)).collect();
    let outcomes: Vec<Option<Duration>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..)
            .zip(owners)
            .map(|(position, mut owner)| {
                let barrier = &barrier;
                scope.spawn(move || {
                    barrier.wait();
                    let start = Instant::now();
                    let next = (position + 1) % owner_count;
                    let error = owner.lock(next, Exclusive, FAR_DEADLINE).err()?;
                    assert_eq!(error.code(), Code::Deadlock);
                    Some(start.elapsed())
                })
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
    });
    assert_eq!(manager.stats(), LockStats::default());
    let durations: Vec<Duration> = outcomes.into_iter().flatten().collect();
    (durations.len(), durations.into_iter().max().unwrap_or_default())
}

#[test]
fn rings_of_two_to_ten_are_resolved_without_a_timer_by_one_victim_each() {
    for owner_count in 2..=10 {
        let victims: Vec<usize> = (0..20).map(|_| run_concurrent_ring(owner_count).0).collect();
        assert_eq!(victims, [1; 20], "{owner_count} parties");
    }
}

#[test]
#[ignore = "a measurement, which needs an idle machine"]
fn rings_of_two_to_ten_are_resolved_within_100_ms() {
    for owner_count in 2..=10 {
        let mut durations: Vec<Duration> =
            (0..20).map(|_| run_concurrent_ring(owner_count).1).collect();
        durations.sort();
        println!(
            "{owner_count} parties: {:?} at the most, {:?} in the middle",
            durations[19], durations[10]
        );
        assert!(durations[10] < Duration::from_millis(100), "{durations:?}");
    }
}

#[test]
fn of_two_readers_that_both_upgrade_the_younger_is_aborted() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let older = owner_with_lock(&manager, 7, Shared);
        let younger = owner_with_lock(&manager, 7, Shared);
        // The last argument is the number of waiters that the manager must have once the request is made.
        let first = PendingRequest::start(scope, &manager, younger, lock_request(7, Exclusive), 1);
        let second = PendingRequest::start(scope, &manager, older, lock_request(7, Exclusive), 1);
        let (younger, error) = first.expect_error();
        assert_eq!(error.code(), Code::Deadlock);
        assert!(second.try_join().is_none(), "the victim still holds its shared lock");
        drop(younger);
        drop(second.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_wait_that_closes_two_cycles_aborts_itself_or_one_victim_in_each() {
    for closer_is_oldest in [true, false] {
        let manager = new_manager();
        std::thread::scope(|scope| {
            let oldest_owner = owner_with_lock(&manager, 1, Exclusive);
            let readers =
                [owner_with_lock(&manager, 7, Shared), owner_with_lock(&manager, 7, Shared)];
            let youngest_owner = owner_with_lock(&manager, 2, Exclusive);
            let (cycle_closer, lock) =
                if closer_is_oldest { (&oldest_owner, 1) } else { (&youngest_owner, 2) };
            let closer_id = cycle_closer.id();
            let mut waiter_count = 0;
            let waiting = readers.map(|reader| {
                waiter_count += 1;
                PendingRequest::start(
                    scope,
                    &manager,
                    reader,
                    lock_request(lock, Shared),
                    waiter_count,
                )
            });
            let (cycle_closer, bystander) = if closer_is_oldest {
                (oldest_owner, youngest_owner)
            } else {
                (youngest_owner, oldest_owner)
            };
            let expected_waiters = if closer_is_oldest { 1 } else { 2 };
            let writer = PendingRequest::start(
                scope,
                &manager,
                cycle_closer,
                lock_request(7, Exclusive),
                expected_waiters,
            );
            if closer_is_oldest {
                for reader in waiting {
                    assert_eq!(reader.expect_error().1.code(), Code::Deadlock);
                }
                assert_eq!(writer.expect_granted().id(), closer_id);
            } else {
                let (cycle_closer, error) = writer.expect_error();
                assert_eq!((error.code(), cycle_closer.id()), (Code::Deadlock, closer_id));
                drop(cycle_closer);
                waiting.into_iter().for_each(|reader| drop(reader.expect_granted()));
            }
            drop(bystander);
        });
        assert_eq!(manager.stats(), LockStats::default());
    }
}

#[test]
fn a_reader_behind_a_writer_in_a_queue_may_close_a_cycle_over_it() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        // The old reader waits for a lock of the second reader. A writer waits for the old reader.
        // The second reader queues behind the writer.
        let old = owner_with_lock(&manager, 7, Shared);
        let writer = manager.new_owner();
        let second = owner_with_lock(&manager, 8, Exclusive);
        let second_id = second.id();
        let old = PendingRequest::start(scope, &manager, old, lock_request(8, Exclusive), 1);
        let writer = PendingRequest::start(scope, &manager, writer, lock_request(7, Exclusive), 2);
        let second = PendingRequest::start(scope, &manager, second, lock_request(7, Shared), 2);
        let (second, error) = second.expect_error();
        assert_eq!((error.code(), second.id()), (Code::Deadlock, second_id));
        assert!(error.detail().contains("among 3 transactions"), "{}", error.detail());
        drop(second);
        drop(old.expect_granted());
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_batch_and_an_interactive_transaction_may_meet_in_a_cycle() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let interactive = owner_with_lock(&manager, 9, Exclusive);
        let batch = |owner: &mut LockOwner| owner.lock_all(vec![9, 3], Exclusive, FAR_DEADLINE);
        let batch = PendingRequest::start(scope, &manager, manager.new_owner(), batch, 1);
        let interactive =
            PendingRequest::start(scope, &manager, interactive, lock_request(3, Exclusive), 1);
        let (batch, error) = batch.expect_error();
        assert_eq!((error.code(), batch.held_lock_count()), (Code::Deadlock, 1));
        drop(batch);
        drop(interactive.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_victim_can_continue_and_is_chosen_again_in_the_next_cycle() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let first = owner_with_lock(&manager, 1, Exclusive);
        let mut second = owner_with_lock(&manager, 2, Exclusive);
        let first = PendingRequest::start(scope, &manager, first, lock_request(2, Exclusive), 1);
        for _ in 0..3 {
            let error = second.lock(1, Exclusive, FAR_DEADLINE).expect_err("a cycle each time");
            assert_eq!(error.code(), Code::Deadlock);
            assert!(first.try_join().is_none());
        }
        drop(second);
        drop(first.expect_granted());
    });
}

#[test]
fn a_wait_that_timed_out_leaves_no_edge_behind() {
    let (manager, clock) = manager_with_stopped_clock();
    std::thread::scope(|scope| {
        let first = owner_with_lock(&manager, 1, Exclusive);
        let second = owner_with_lock(&manager, 2, Exclusive);
        let short_deadline = manager.deadline_in_ms(20);
        let short_wait = move |owner: &mut LockOwner| owner.lock(2, Exclusive, short_deadline);
        let first = PendingRequest::start(scope, &manager, first, short_wait, 1);
        clock.advance_us(20_000);
        let (first, error) = first.expect_error();
        assert_eq!(error.code(), Code::LockTimeout);
        let second = PendingRequest::start(scope, &manager, second, lock_request(1, Exclusive), 1);
        assert!(second.try_join().is_none(), "it waits, but the first owner no longer does");
        drop(first);
        drop(second.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_function_that_waits_for_its_transaction_is_refused_while_the_transaction_waits_as_well() {
    let manager = new_manager();
    let transaction = owner_with_lock(&manager, 1, Exclusive);
    let other = owner_with_lock(&manager, 2, Exclusive);
    let id = transaction.id();
    let function_manager = manager.clone();
    std::thread::scope(|scope| {
        // An asynchronous function makes both calls at the same time.
        let inside_request =
            PendingRequest::start(scope, &manager, transaction, lock_request(2, Exclusive), 1);
        let call = move |owner: &mut LockOwner| {
            function_manager.enter_transaction(id);
            let result = owner.lock(1, Exclusive, FAR_DEADLINE);
            function_manager.leave_transaction(id);
            result
        };
        let outside_request = PendingRequest::start(scope, &manager, manager.new_owner(), call, 1);
        let (_, error) = outside_request.expect_error();
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
        drop(other);
        drop(inside_request.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_function_that_waits_behind_its_transaction_is_refused_when_the_transaction_gets_the_lock() {
    let manager = new_manager();
    let other = owner_with_lock(&manager, 1, Exclusive);
    let transaction = manager.new_owner();
    let id = transaction.id();
    let function_manager = manager.clone();
    std::thread::scope(|scope| {
        // An asynchronous function requests the same lock inside and outside of its transaction.
        let inside_request =
            PendingRequest::start(scope, &manager, transaction, lock_request(1, Exclusive), 1);
        let call = move |owner: &mut LockOwner| {
            function_manager.enter_transaction(id);
            let result = owner.lock(1, Exclusive, FAR_DEADLINE);
            function_manager.leave_transaction(id);
            result
        };
        let outside_request = PendingRequest::start(scope, &manager, manager.new_owner(), call, 2);
        drop(other);
        let transaction = inside_request.expect_granted();
        let (_, error) = outside_request.expect_error();
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
        drop(transaction);
    });
    assert_eq!(manager.stats(), LockStats::default());
}
