//! Prepared transactions: their locks outlive their handle and a restart, and only a decision
//! releases them.

use super::*;
use crate::collection::CollectionId;
use crate::doc;
use LockMode::{Exclusive, Shared};

#[test]
fn a_detached_owner_keeps_its_locks_until_it_is_released_by_id() {
    let manager = new_manager();
    let mut owner = owner_with_lock(&manager, 7, Exclusive);
    owner.lock(8, Shared, FAR_DEADLINE).expect("free");
    let id = owner.detach();
    assert_eq!((manager.detached_owners(), manager.stats().locks), (vec![id], 2));
    let mut other = manager.new_owner();
    let error = other.lock(7, Shared, manager.deadline_in_ms(10)).expect_err("prepared");
    assert_eq!(error.code(), Code::LockTimeout);
    let expected = format!("held by {id} (prepared, undecided)");
    assert!(error.detail().contains(&expected), "{}", error.detail());
    assert!(manager.release_detached(id));
    assert!(!manager.release_detached(id), "resolving twice does nothing");
    other.lock(7, Exclusive, FAR_DEADLINE).expect("free again");
}

#[test]
fn a_waiter_for_a_prepared_transaction_continues_when_it_is_resolved() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let id = owner_with_lock(&manager, 7, Exclusive).detach();
        // The last argument is the number of waiters that the manager must have once the request is made.
        let waiter =
            PendingRequest::start(scope, &manager, manager.new_owner(), lock_request(7, Shared), 1);
        manager.release_detached(id);
        drop(waiter.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn locks_adopted_at_recovery_hold_and_later_owners_are_younger() {
    let manager = new_manager();
    manager
        .adopt_prepared(OwnerId(41), &[(7, Exclusive), (8, Shared), (7, Exclusive)])
        .expect("free");
    manager.adopt_prepared(OwnerId(3), &[(8, Shared), (9, Exclusive)]).expect("free");
    assert_eq!(manager.detached_owners(), [OwnerId(3), OwnerId(41)]);
    let mut owner = manager.new_owner();
    assert!(owner.id() > OwnerId(41));
    owner.lock(8, Shared, FAR_DEADLINE).expect("compatible");
    for lock in [7, 9] {
        assert!(owner.lock(lock, Shared, manager.deadline_in_ms(0)).is_err());
    }
    assert!(manager.release_detached(OwnerId(41)) && manager.release_detached(OwnerId(3)));
    owner.lock(7, Exclusive, FAR_DEADLINE).expect("free");
    drop(owner);
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn contradicting_prepared_transactions_are_refused_whole() {
    let manager = new_manager();
    manager.adopt_prepared(OwnerId(1), &[(7, Exclusive)]).expect("free");
    for (id, locks) in [(1, vec![(9, Shared)]), (2, vec![(9, Exclusive), (7, Shared)])] {
        let error = manager.adopt_prepared(OwnerId(id), &locks).expect_err("contradicts");
        assert_eq!(error.code(), Code::Internal);
        assert_eq!((manager.stats().locks, manager.stats().prepared_owner_count), (1, 1));
    }
}

#[test]
fn a_transaction_prepared_by_another_node_takes_its_locks_from_calls() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let mut stale_owner = owner_with_lock(&manager, 7, Exclusive);
        stale_owner.lock_all(vec![8, 9], Shared, FAR_DEADLINE).expect("free");
        let waiting = PendingRequest::start(
            scope,
            &manager,
            manager.new_owner(),
            lock_request(7, Exclusive),
            1,
        );
        manager
            .adopt_prepared(OwnerId(50), &[(7, Exclusive), (8, Exclusive)])
            .expect("none is prepared");
        assert_eq!(stale_owner.locks(), [(9, Shared)]);
        let error = stale_owner.lock(8, Shared, manager.deadline_in_ms(0)).expect_err("prepared");
        assert_eq!(error.code(), Code::LockTimeout);
        drop(stale_owner);
        assert!(waiting.try_join().is_none());
        assert!(manager.release_detached(OwnerId(50)));
        drop(waiting.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_prepared_transaction_is_never_a_victim() {
    let (manager, clock) = manager_with_stopped_clock();
    std::thread::scope(|scope| {
        let mut prepared_owner = owner_with_lock(&manager, 1, Exclusive);
        prepared_owner.lock(2, Exclusive, FAR_DEADLINE).expect("free");
        let waiter = owner_with_lock(&manager, 3, Exclusive);
        let prepared_id = prepared_owner.detach();
        let short_deadline = manager.deadline_in_ms(30);
        let short_wait = move |owner: &mut LockOwner| owner.lock(1, Exclusive, short_deadline);
        let waiter = PendingRequest::start(scope, &manager, waiter, short_wait, 1);
        clock.advance_us(30_000);
        let (waiter, error) = waiter.expect_error();
        assert_eq!(error.code(), Code::LockTimeout, "no cycle: the prepared one waits for nothing");
        drop(waiter);
        assert!(manager.release_detached(prepared_id));
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_restart_takes_the_locks_that_a_prepare_has_logged() {
    let manager = new_manager();
    let mut owner = owner_with_lock(&manager, 9, Shared);
    owner.lock_all(vec![4, 2, 9], Exclusive, FAR_DEADLINE).expect("free");
    owner.lock(3, Shared, FAR_DEADLINE).expect("free");
    let logged_locks = owner.locks();
    assert_eq!(logged_locks, [(2, Exclusive), (3, Shared), (4, Exclusive), (9, Exclusive)]);
    let id = owner.detach();

    let restarted_manager = super::new_manager();
    restarted_manager.adopt_prepared(id, &logged_locks).expect("no other owner has locks");
    std::thread::scope(|scope| {
        let writers = [2, 3, 4, 9].map(|lock| (lock, restarted_manager.new_owner()));
        let mut waiter_count = 0;
        let writers = writers.map(|(lock, owner)| {
            assert!(owner.id() > id);
            waiter_count += 1;
            PendingRequest::start(
                scope,
                &restarted_manager,
                owner,
                lock_request(lock, Exclusive),
                waiter_count,
            )
        });
        let mut reader = restarted_manager.new_owner();
        let error =
            reader.lock(3, Shared, restarted_manager.deadline_in_ms(0)).expect_err("queued");
        assert_eq!(error.code(), Code::LockTimeout, "a writer waits before it");
        assert!(restarted_manager.release_detached(id));
        writers.into_iter().for_each(|writer| drop(writer.expect_granted()));
    });
    assert_eq!(restarted_manager.stats(), LockStats::default());
}

#[test]
fn a_scan_over_prepared_writes_waits_for_the_decision_also_after_a_restart() {
    let events = CollectionId([1; 16]);
    let (manager, restarted_manager) = (new_manager(), super::new_manager());
    let document = doc! { "n": 1 };
    let write = [(&b"k"[..], &document)];
    let mut owner = owner_with_lock(&manager, 7, Exclusive);
    owner.check_writes_against_predicates(events, write).expect("no predicates");
    owner.register_prepared_writes(events, write);
    let logged_locks = owner.locks();
    let id = owner.detach();
    restarted_manager.adopt_prepared(id, &logged_locks).expect("no other owner has locks");
    assert!(restarted_manager.adopt_prepared_writes(id, events, write));
    assert!(!restarted_manager.adopt_prepared_writes(OwnerId(77), events, write), "unknown id");

    for manager in [manager, restarted_manager] {
        std::thread::scope(|scope| {
            let unrelated_range = ScanPredicate::from_bounds(b"l".to_vec(), None);
            let mut reader = manager.new_owner();
            reader.add_predicate(events, Arc::new(unrelated_range)).expect("not over the write");
            let scan = |owner: &mut LockOwner| {
                while let Err(conflict) =
                    owner.add_predicate(events, Arc::new(ScanPredicate::whole_collection()))
                {
                    owner.wait_for(conflict, FAR_DEADLINE)?;
                }
                Ok(())
            };
            let waiting = PendingRequest::start(scope, &manager, reader, scan, 1);
            let mut impatient_reader = manager.new_owner();
            let conflict =
                impatient_reader.add_predicate(events, Arc::new(ScanPredicate::whole_collection()));
            let conflict = conflict.expect_err("prepared");
            assert_eq!(conflict.owners(), [id]);
            let error =
                impatient_reader.wait_for(conflict, manager.deadline_in_ms(0)).expect_err("soon");
            let expected = format!("prepared writes its scan covers, held by {id} (prepared");
            assert!(error.detail().contains(&expected), "{}", error.detail());
            assert!(waiting.try_join().is_none());
            assert!(manager.release_detached(id));
            drop(waiting.expect_granted());
        });
        assert_eq!(manager.stats(), LockStats::default());
    }
}

#[test]
fn a_scan_never_goes_ahead_of_prepared_writes_to_break_a_cycle() {
    let events = CollectionId([1; 16]);
    let manager = new_manager();
    let document = doc! {};
    std::thread::scope(|scope| {
        // The second reader's scan would close a cycle, so its optional wait for the writer is
        // cancelled. It must still wait for the prepared writes.
        let mut prepared = owner_with_lock(&manager, 9, Exclusive);
        prepared.register_prepared_writes(events, [(&b"p"[..], &document)]);
        let id = prepared.detach();
        let mut first = manager.new_owner();
        let range_over_k = ScanPredicate::from_bounds(b"k".to_vec(), Some(b"l".to_vec()));
        first.add_predicate(events, Arc::new(range_over_k)).expect("no writes in this range");
        let second = owner_with_lock(&manager, 7, Exclusive);
        let write = |owner: &mut LockOwner| {
            let document = doc! {};
            while let Err(conflict) =
                owner.check_writes_against_predicates(events, [(&b"k"[..], &document)])
            {
                owner.wait_for(conflict, FAR_DEADLINE)?;
            }
            Ok(())
        };
        let writer = PendingRequest::start(scope, &manager, manager.new_owner(), write, 1);
        let first = PendingRequest::start(scope, &manager, first, lock_request(7, Exclusive), 2);
        let scan = |owner: &mut LockOwner| {
            while let Err(conflict) =
                owner.add_predicate(events, Arc::new(ScanPredicate::whole_collection()))
            {
                owner.wait_for(conflict, FAR_DEADLINE)?;
            }
            Ok(())
        };
        let second = PendingRequest::start(scope, &manager, second, scan, 3);
        assert!(second.try_join().is_none());
        assert!(manager.release_detached(id));
        drop(second.expect_granted());
        drop(first.expect_granted());
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}
