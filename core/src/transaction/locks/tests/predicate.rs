//! Predicates: no other transaction can write into a range or filter that was read. A blocked writer
//! announces its writes as an *intent*, which new scans wait for. The last argument of
//! `PendingRequest::start` is the number of owners that wait once the request has started.

use super::*;
use crate::collection::CollectionId;
use crate::doc;
use crate::document::Document;
use LockMode::Exclusive;

const EVENTS: CollectionId = CollectionId([1; 16]);
/// Has the same slot as `EVENTS`.
const ORDERS: CollectionId = CollectionId([65; 16]);

fn range_predicate(from: &'static str, to: &'static str) -> Arc<dyn Predicate> {
    Arc::new(move |key: &[u8], _: &Document| key >= from.as_bytes() && key < to.as_bytes())
}

fn owner_with_scan(manager: &LockManager, from: &'static str, to: &'static str) -> LockOwner {
    let mut owner = manager.new_owner();
    owner.add_predicate(EVENTS, range_predicate(from, to)).expect("no waiting writes");
    owner
}

fn check_key_writes(
    owner: &LockOwner,
    collection: CollectionId,
    keys: &[&str],
) -> Result<(), PredicateConflict> {
    let document = doc! {};
    owner.check_writes_against_predicates(
        collection,
        keys.iter().map(|key| (key.as_bytes(), &document)),
    )
}

/// Checks writes as a writer does: check, wait, and check again.
fn write_request(key: &'static str) -> impl FnOnce(&mut LockOwner) -> Result<()> + Send {
    move |owner| {
        while let Err(conflict) = check_key_writes(owner, EVENTS, &[key]) {
            owner.wait_for(conflict, FAR_DEADLINE)?;
        }
        Ok(())
    }
}

/// Registers a predicate as a reader does: register, wait, and register again.
fn scan_request(
    from: &'static str,
    to: &'static str,
) -> impl FnOnce(&mut LockOwner) -> Result<()> + Send {
    move |owner| {
        while let Err(conflict) = owner.add_predicate(EVENTS, range_predicate(from, to)) {
            owner.wait_for(conflict, FAR_DEADLINE)?;
        }
        Ok(())
    }
}

#[test]
fn a_write_is_blocked_by_predicates_of_others_over_it_and_by_nothing_else() {
    let manager = new_manager();
    let reader = owner_with_scan(&manager, "b", "d");
    let writer = manager.new_owner();
    let second_reader = owner_with_scan(&manager, "a", "c");
    let conflict = check_key_writes(&writer, EVENTS, &["x", "c"]).expect_err("covered");
    assert_eq!(conflict.owners(), [reader.id()]);
    let conflict = check_key_writes(&writer, EVENTS, &["b"]).expect_err("covered twice");
    assert_eq!(conflict.owners(), [reader.id(), second_reader.id()]);
    assert!(check_key_writes(&writer, EVENTS, &["d", "x"]).is_ok(), "outside the range");
    assert!(check_key_writes(&writer, ORDERS, &["b"]).is_ok(), "another collection");
    assert!(check_key_writes(&reader, EVENTS, &["c"]).is_ok(), "its own predicate");
    drop((reader, second_reader));
    assert!(check_key_writes(&writer, EVENTS, &["b"]).is_ok());
    drop(writer);
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_predicate_may_ask_for_the_document() {
    let manager = new_manager();
    let mut reader = manager.new_owner();
    let matching_document = doc! { "user": "u1" };
    let filter = move |_: &[u8], document: &Document| *document == matching_document;
    reader.add_predicate(EVENTS, Arc::new(filter)).expect("no waiting writes");
    let writer = manager.new_owner();
    let other = doc! { "user": "u2" };
    let same = doc! { "user": "u1" };
    assert!(writer.check_writes_against_predicates(EVENTS, [(&b"k"[..], &other)]).is_ok());
    assert!(writer.check_writes_against_predicates(EVENTS, [(&b"k"[..], &same)]).is_err());
}

#[test]
fn a_blocked_writer_continues_when_the_last_reader_has_ended() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let first_reader = owner_with_scan(&manager, "a", "c");
        let second_reader = owner_with_scan(&manager, "b", "d");
        let writer =
            PendingRequest::start(scope, &manager, manager.new_owner(), write_request("b"), 1);
        drop(first_reader);
        wait_for_waiter_count(&manager, 1);
        assert!(writer.try_join().is_none());
        drop(second_reader);
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_writer_does_not_wait_for_a_reader_that_has_already_ended() {
    let manager = new_manager();
    let reader = owner_with_scan(&manager, "a", "c");
    let mut writer = manager.new_owner();
    let conflict = check_key_writes(&writer, EVENTS, &["b"]).expect_err("covered");
    drop(reader);
    writer.wait_for(conflict, FAR_DEADLINE).expect("no longer blocked");
}

#[test]
fn a_blocked_write_times_out_and_forgets_its_intent() {
    let manager = new_manager();
    let reader = owner_with_scan(&manager, "a", "c");
    let mut writer = manager.new_owner();
    let conflict = check_key_writes(&writer, EVENTS, &["b"]).expect_err("covered");
    let error = writer.wait_for(conflict, manager.deadline_in_ms(20)).expect_err("too late");
    assert_eq!(error.code(), Code::LockTimeout);
    assert!(error.detail().contains(&format!("held by {}", reader.id())), "{}", error.detail());
    assert_eq!(manager.stats().predicates, 1, "only that of the reader");
}

#[test]
fn a_writer_that_waits_is_not_overtaken_by_new_scans() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let first = owner_with_scan(&manager, "a", "c");
        let writer =
            PendingRequest::start(scope, &manager, manager.new_owner(), write_request("b"), 1);
        let unrelated_reader = owner_with_scan(&manager, "x", "z");
        let later_scan =
            PendingRequest::start(scope, &manager, manager.new_owner(), scan_request("a", "z"), 2);
        drop(first);
        let writer = writer.expect_granted();
        assert!(later_scan.try_join().is_none(), "it waits until the write is committed");
        drop(writer);
        drop((later_scan.expect_granted(), unrelated_reader));
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_reader_that_already_blocks_a_writer_can_scan_again() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let mut reader = owner_with_scan(&manager, "a", "c");
        let writer =
            PendingRequest::start(scope, &manager, manager.new_owner(), write_request("b"), 1);
        reader
            .add_predicate(EVENTS, range_predicate("a", "z"))
            .expect("the writer waits for it anyway");
        drop(reader);
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn an_optional_wait_that_would_close_a_cycle_is_cancelled_without_a_victim() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        // The writer waits for the first reader, and the first reader for a lock of the second one.
        // The second reader would wait for the writer, but this wait is optional.
        let first = owner_with_scan(&manager, "a", "c");
        let second = owner_with_lock(&manager, 7, Exclusive);
        let writer =
            PendingRequest::start(scope, &manager, manager.new_owner(), write_request("b"), 1);
        let first = PendingRequest::start(scope, &manager, first, lock_request(7, Exclusive), 2);
        let second = PendingRequest::start(scope, &manager, second, scan_request("a", "c"), 2);
        drop(second.expect_granted());
        drop(first.expect_granted());
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn an_optional_wait_is_cancelled_when_another_owner_closes_the_cycle_later() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let first = owner_with_scan(&manager, "a", "c");
        let second = owner_with_lock(&manager, 7, Exclusive);
        let writer =
            PendingRequest::start(scope, &manager, manager.new_owner(), write_request("b"), 1);
        let second = PendingRequest::start(scope, &manager, second, scan_request("a", "c"), 2);
        let first = PendingRequest::start(scope, &manager, first, lock_request(7, Exclusive), 2);
        drop(second.expect_granted());
        drop(first.expect_granted());
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn two_that_scan_and_write_into_each_others_range_are_a_cycle() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let older = owner_with_scan(&manager, "a", "c");
        let younger = owner_with_scan(&manager, "a", "c");
        let older = PendingRequest::start(scope, &manager, older, write_request("b"), 1);
        let younger = PendingRequest::start(scope, &manager, younger, write_request("b"), 1);
        let (younger, error) = younger.expect_error();
        assert_eq!(error.code(), Code::Deadlock);
        assert!(error.detail().contains("a scan that covers"), "{}", error.detail());
        drop(younger);
        drop(older.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_cycle_may_mix_predicates_keys_and_upgrades() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let mut scanner = owner_with_scan(&manager, "a", "c");
        scanner.lock(7, LockMode::Shared, FAR_DEADLINE).expect("free");
        let mut reader = owner_with_lock(&manager, 7, LockMode::Shared);
        reader.lock(8, Exclusive, FAR_DEADLINE).expect("free");
        let writer = owner_with_lock(&manager, 9, Exclusive);
        // The reader upgrades 7 and waits for the scanner. The scanner waits for 9, which the
        // writer holds. The writer waits for the range of the scanner, which closes the cycle.
        let reader = PendingRequest::start(scope, &manager, reader, lock_request(7, Exclusive), 1);
        let scanner =
            PendingRequest::start(scope, &manager, scanner, lock_request(9, LockMode::Shared), 2);
        let writer = PendingRequest::start(scope, &manager, writer, write_request("b"), 2);
        let (writer, error) = writer.expect_error();
        assert_eq!(error.code(), Code::Deadlock);
        drop(writer);
        drop(scanner.expect_granted());
        drop(reader.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_waiting_writer_announces_all_its_writes() {
    let manager = new_manager();
    std::thread::scope(|scope| {
        let first = owner_with_scan(&manager, "a", "c");
        let write_both_keys = |owner: &mut LockOwner| {
            while let Err(conflict) = check_key_writes(owner, EVENTS, &["b", "m"]) {
                owner.wait_for(conflict, FAR_DEADLINE)?;
            }
            Ok(())
        };
        let writer =
            PendingRequest::start(scope, &manager, manager.new_owner(), write_both_keys, 1);
        let later_scan =
            PendingRequest::start(scope, &manager, manager.new_owner(), scan_request("m", "n"), 2);
        let mut unrelated_reader = manager.new_owner();
        unrelated_reader
            .add_predicate(EVENTS, range_predicate("x", "z"))
            .expect("not over the writes");
        assert_eq!(manager.stats().predicates, 3, "two predicates and one intent");
        drop(first);
        let writer = writer.expect_granted();
        assert_eq!(manager.stats().predicates, 2);
        assert!(later_scan.try_join().is_none());
        drop(writer);
        drop((later_scan.expect_granted(), unrelated_reader));
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_predicate_that_panics_affects_no_other_owner() {
    let manager = new_manager();
    let panicking_predicate =
        |_: &[u8], _: &Document| -> bool { std::panic::resume_unwind(Box::new("broken")) };
    let mut reader = manager.new_owner();
    reader.add_predicate(EVENTS, Arc::new(panicking_predicate)).expect("no waiting writes");
    let writer = manager.new_owner();
    let unwound = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let _blocked = check_key_writes(&writer, EVENTS, &["b"]);
    }));
    assert!(unwound.is_err());
    let mut other = owner_with_scan(&manager, "a", "c");
    other.lock(7, Exclusive, FAR_DEADLINE).expect("free");
    drop(reader);
    assert_eq!(
        check_key_writes(&writer, EVENTS, &["b"]).expect_err("covered").owners(),
        [other.id()]
    );
    drop((other, writer));
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_failed_wait_reports_what_it_waited_for() {
    let manager = new_manager();
    let reader = owner_with_scan(&manager, "a", "c");
    let holder = owner_with_lock(&manager, 7, Exclusive);
    let mut writer = manager.new_owner();
    assert_eq!(writer.failed_wait_target(), None);
    let short_deadline = manager.deadline_in_ms(0);
    writer.lock_all(vec![5, 7, 9], Exclusive, short_deadline).expect_err("held");
    assert_eq!(writer.failed_wait_target(), Some(&LockTarget::Lock(7)));
    let conflict = check_key_writes(&writer, EVENTS, &["x", "b", "a"]).expect_err("covered");
    writer.wait_for(conflict, short_deadline).expect_err("covered");
    assert_eq!(writer.failed_wait_target(), Some(&LockTarget::Write(EVENTS, b"b"[..].into())));
    writer.restart_keeping_age();
    assert_eq!(writer.failed_wait_target(), None);
    drop((reader, holder));
}

#[test]
fn a_writer_that_waits_again_announces_its_writes_only_once() {
    let manager = new_manager();
    let reader = owner_with_scan(&manager, "a", "c");
    let mut writer = manager.new_owner();
    let conflicts =
        [(); 2].map(|()| check_key_writes(&writer, EVENTS, &["b"]).expect_err("covered"));
    drop(reader);
    for conflict in conflicts {
        writer.wait_for(conflict, FAR_DEADLINE).expect("no longer blocked");
        assert_eq!(manager.stats().predicates, 1);
    }
}
