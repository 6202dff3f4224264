//! Deadlocks: each cycle is found when it closes, and aborts only its youngest member.

use std::sync::Barrier;

use super::*;
use crate::error::Error;
use Mode::{Exclusive, Shared};

/// Each of `parties` owners holds a lock and requests that of its successor, in the order of
/// `arrivals`, so that the last request closes a ring. Returns the owners and their errors, by
/// position in the ring.
fn ring(parties: usize, arrivals: &[usize]) -> (Vec<OwnerId>, Vec<Option<Error>>) {
    let manager = manager();
    let owners: Vec<Owner> =
        (0..parties).map(|place| holding(&manager, place as u64, Exclusive)).collect();
    let ids = owners.iter().map(Owner::id).collect();
    let mut owners: Vec<Option<Owner>> = owners.into_iter().map(Some).collect();
    let mut ends: Vec<Option<Error>> = (0..parties).map(|_| None).collect();
    std::thread::scope(|scope| {
        let mut takings: Vec<(usize, Taking)> = Vec::new();
        for (order, place) in arrivals.iter().enumerate() {
            let next = (place + 1) % parties;
            let owner = owners[*place].take().expect("each arrives once");
            let all_but_last = (order + 1).min(parties - 1);
            let taking = Taking::start(
                scope,
                &manager,
                owner,
                taking(next as u64, Exclusive),
                // The last request closes the ring, so that one of the waits ends at once.
                all_but_last,
            );
            takings.push((*place, taking));
        }
        while !takings.is_empty() {
            let (index, (owner, result)) = wait::until_some("a request in the ring ends", || {
                let mut all = takings.iter().enumerate();
                all.find_map(|(index, (_, taking))| Some((index, taking.is_over()?)))
            });
            let (place, _) = takings.remove(index);
            ends[place] = result.err();
            drop(owner);
        }
    });
    assert_eq!(manager.figures(), LockFigures::default());
    (ids, ends)
}

#[test]
fn a_cycle_of_two_to_ten_aborts_only_its_youngest_member_in_any_order_of_waits() {
    for parties in 2..=10 {
        for last in 0..parties {
            let mut arrivals: Vec<usize> = (0..parties).collect();
            arrivals.rotate_left(last);
            let (ids, ends) = ring(parties, &arrivals);
            let victims: Vec<OwnerId> =
                ids.iter().zip(&ends).filter_map(|(id, end)| end.as_ref().map(|_| *id)).collect();
            assert_eq!(victims, [*ids.last().expect("two or more")], "{parties} parties");
            let error = ends.into_iter().flatten().next().expect("one victim");
            assert_eq!(error.code(), Code::Deadlock);
            for pair in ids.windows(2) {
                let told = format!("{} waits for {}", pair[0], pair[1]);
                assert!(error.detail().contains(&told), "{}", error.detail());
            }
        }
    }
}

/// A ring of `parties` owners that send their requests at the same time. Returns the number of
/// victims, and the time until the last victim was aborted. The clock of the manager stands still, so no
/// timer takes part.
fn free_ring(parties: u64) -> (usize, Duration) {
    let (manager, _clock) = with_stopped_clock();
    let barrier = Barrier::new(parties as usize);
    let owners: Vec<Owner> =
        (0..parties).map(|place| holding(&manager, place, Exclusive)).collect();
    let ends: Vec<Option<Duration>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..)
            .zip(owners)
            .map(|(place, mut owner)| {
                let barrier = &barrier;
                scope.spawn(move || {
                    barrier.wait();
                    let start = Instant::now();
                    let next = (place + 1) % parties;
                    let error = owner.lock(next, Exclusive, SOME_DAY).err()?;
                    assert_eq!(error.code(), Code::Deadlock);
                    Some(start.elapsed())
                })
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
    });
    assert_eq!(manager.figures(), LockFigures::default());
    let took: Vec<Duration> = ends.into_iter().flatten().collect();
    (took.len(), took.into_iter().max().unwrap_or_default())
}

#[test]
fn rings_of_two_to_ten_are_resolved_without_a_timer_by_one_victim_each() {
    for parties in 2..=10 {
        let victims: Vec<usize> = (0..20).map(|_| free_ring(parties).0).collect();
        assert_eq!(victims, [1; 20], "{parties} parties");
    }
}

#[test]
#[ignore = "a measurement, which needs an idle machine"]
fn rings_of_two_to_ten_are_resolved_within_100_ms() {
    for parties in 2..=10 {
        let mut took: Vec<Duration> = (0..20).map(|_| free_ring(parties).1).collect();
        took.sort();
        println!("{parties} parties: {:?} at the most, {:?} in the middle", took[19], took[10]);
        assert!(took[10] < Duration::from_millis(100), "{took:?}");
    }
}

#[test]
fn of_two_readers_that_both_upgrade_the_younger_is_aborted() {
    let manager = manager();
    std::thread::scope(|scope| {
        let older = holding(&manager, 7, Shared);
        let younger = holding(&manager, 7, Shared);
        let first = Taking::start(scope, &manager, younger, taking(7, Exclusive), 1);
        let second = Taking::start(scope, &manager, older, taking(7, Exclusive), 1);
        let (younger, error) = first.refused();
        assert_eq!(error.code(), Code::Deadlock);
        assert!(second.is_over().is_none(), "the victim still holds its shared lock");
        drop(younger);
        drop(second.granted());
    });
    assert_eq!(manager.figures(), LockFigures::default());
}

#[test]
fn a_wait_that_closes_two_cycles_aborts_itself_or_one_victim_in_each() {
    for wanted_is_oldest in [true, false] {
        let manager = manager();
        std::thread::scope(|scope| {
            let early = holding(&manager, 1, Exclusive);
            let readers = [holding(&manager, 7, Shared), holding(&manager, 7, Shared)];
            let late = holding(&manager, 2, Exclusive);
            let (closer, lock) = if wanted_is_oldest { (&early, 1) } else { (&late, 2) };
            let closer_id = closer.id();
            let mut place = 0;
            let waiting = readers.map(|reader| {
                place += 1;
                Taking::start(scope, &manager, reader, taking(lock, Shared), place)
            });
            let (closer, other) = if wanted_is_oldest { (early, late) } else { (late, early) };
            let left = if wanted_is_oldest { 1 } else { 2 };
            let writer = Taking::start(scope, &manager, closer, taking(7, Exclusive), left);
            if wanted_is_oldest {
                for reader in waiting {
                    assert_eq!(reader.refused().1.code(), Code::Deadlock);
                }
                assert_eq!(writer.granted().id(), closer_id);
            } else {
                let (closer, error) = writer.refused();
                assert_eq!((error.code(), closer.id()), (Code::Deadlock, closer_id));
                drop(closer);
                waiting.into_iter().for_each(|reader| drop(reader.granted()));
            }
            drop(other);
        });
        assert_eq!(manager.figures(), LockFigures::default());
    }
}

#[test]
fn a_reader_behind_a_writer_in_a_queue_may_close_a_cycle_over_it() {
    let manager = manager();
    std::thread::scope(|scope| {
        // The old reader waits for a lock of the second reader. A writer waits for the old reader.
        // The second reader queues behind the writer.
        let old = holding(&manager, 7, Shared);
        let writer = manager.begin();
        let second = holding(&manager, 8, Exclusive);
        let second_id = second.id();
        let old = Taking::start(scope, &manager, old, taking(8, Exclusive), 1);
        let writer = Taking::start(scope, &manager, writer, taking(7, Exclusive), 2);
        let second = Taking::start(scope, &manager, second, taking(7, Shared), 2);
        let (second, error) = second.refused();
        assert_eq!((error.code(), second.id()), (Code::Deadlock, second_id));
        assert!(error.detail().contains("among 3 transactions"), "{}", error.detail());
        drop(second);
        drop(old.granted());
        drop(writer.granted());
    });
    assert_eq!(manager.figures(), LockFigures::default());
}

#[test]
fn a_batch_and_an_interactive_transaction_may_meet_in_a_cycle() {
    let manager = manager();
    std::thread::scope(|scope| {
        let interactive = holding(&manager, 9, Exclusive);
        let batch = |owner: &mut Owner| owner.lock_all(vec![9, 3], Exclusive, SOME_DAY);
        let batch = Taking::start(scope, &manager, manager.begin(), batch, 1);
        let interactive = Taking::start(scope, &manager, interactive, taking(3, Exclusive), 1);
        let (batch, error) = batch.refused();
        assert_eq!((error.code(), batch.held_count()), (Code::Deadlock, 1));
        drop(batch);
        drop(interactive.granted());
    });
    assert_eq!(manager.figures(), LockFigures::default());
}

#[test]
fn a_victim_can_continue_and_is_chosen_again_in_the_next_cycle() {
    let manager = manager();
    std::thread::scope(|scope| {
        let one = holding(&manager, 1, Exclusive);
        let mut two = holding(&manager, 2, Exclusive);
        let one = Taking::start(scope, &manager, one, taking(2, Exclusive), 1);
        for _ in 0..3 {
            let error = two.lock(1, Exclusive, SOME_DAY).expect_err("a cycle each time");
            assert_eq!(error.code(), Code::Deadlock);
            assert!(one.is_over().is_none());
        }
        drop(two);
        drop(one.granted());
    });
}

#[test]
fn a_wait_that_timed_out_leaves_no_edge_behind() {
    let (manager, clock) = with_stopped_clock();
    std::thread::scope(|scope| {
        let one = holding(&manager, 1, Exclusive);
        let two = holding(&manager, 2, Exclusive);
        let soon = manager.deadline_in_ms(20);
        let impatient = move |owner: &mut Owner| owner.lock(2, Exclusive, soon);
        let one = Taking::start(scope, &manager, one, impatient, 1);
        clock.advance_us(20_000);
        let (one, error) = one.refused();
        assert_eq!(error.code(), Code::LockTimeout);
        let two = Taking::start(scope, &manager, two, taking(1, Exclusive), 1);
        assert!(two.is_over().is_none(), "it waits, but the first owner no longer does");
        drop(one);
        drop(two.granted());
    });
    assert_eq!(manager.figures(), LockFigures::default());
}

#[test]
fn a_function_that_waits_for_its_transaction_is_refused_while_the_transaction_waits_as_well() {
    let manager = manager();
    let own = holding(&manager, 1, Exclusive);
    let other = holding(&manager, 2, Exclusive);
    let id = own.id();
    let function = manager.clone();
    std::thread::scope(|scope| {
        // An asynchronous function makes both calls at the same time.
        let inside = Taking::start(scope, &manager, own, taking(2, Exclusive), 1);
        let call = move |owner: &mut Owner| {
            function.enter(id);
            let taken = owner.lock(1, Exclusive, SOME_DAY);
            function.leave(id);
            taken
        };
        let outside = Taking::start(scope, &manager, manager.begin(), call, 1);
        let (_, error) = outside.refused();
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
        drop(other);
        drop(inside.granted());
    });
    assert_eq!(manager.figures(), LockFigures::default());
}

#[test]
fn a_function_that_waits_behind_its_transaction_is_refused_when_the_transaction_gets_the_lock() {
    let manager = manager();
    let other = holding(&manager, 1, Exclusive);
    let own = manager.begin();
    let id = own.id();
    let function = manager.clone();
    std::thread::scope(|scope| {
        // An asynchronous function requests the same lock inside and outside of its transaction.
        let inside = Taking::start(scope, &manager, own, taking(1, Exclusive), 1);
        let call = move |owner: &mut Owner| {
            function.enter(id);
            let taken = owner.lock(1, Exclusive, SOME_DAY);
            function.leave(id);
            taken
        };
        let outside = Taking::start(scope, &manager, manager.begin(), call, 2);
        drop(other);
        let own = inside.granted();
        let (_, error) = outside.refused();
        assert_eq!(error.code(), Code::InvalidArgument, "{error}");
        drop(own);
    });
    assert_eq!(manager.figures(), LockFigures::default());
}
