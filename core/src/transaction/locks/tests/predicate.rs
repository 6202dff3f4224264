//! Predicates: no other transaction can write into a range or filter that was read.

use super::*;
use crate::collection::CollectionId;
use crate::doc;
use crate::document::Document;
use LockMode::Exclusive;

const EVENTS: CollectionId = CollectionId([1; 16]);
/// Has the same slot as `EVENTS`.
const ORDERS: CollectionId = CollectionId([65; 16]);

fn range(from: &'static str, to: &'static str) -> Arc<dyn Predicate> {
    Arc::new(move |key: &[u8], _: &Document| key >= from.as_bytes() && key < to.as_bytes())
}

fn owner_with_scan(manager: &LockManager, from: &'static str, to: &'static str) -> LockOwner {
    let mut owner = manager.begin();
    owner.add_predicate(EVENTS, range(from, to)).expect("no waiting writes");
    owner
}

fn check(
    owner: &LockOwner,
    collection: CollectionId,
    keys: &[&str],
) -> Result<(), PredicateConflict> {
    let document = doc! {};
    owner.check_writes(collection, keys.iter().map(|key| (key.as_bytes(), &document)))
}

/// Checks writes as a writer does: check, wait, and check again.
fn write_request(key: &'static str) -> impl FnOnce(&mut LockOwner) -> Result<()> + Send {
    move |owner| {
        while let Err(blocked) = check(owner, EVENTS, &[key]) {
            owner.wait_for(blocked, FAR_DEADLINE)?;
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
        while let Err(blocked) = owner.add_predicate(EVENTS, range(from, to)) {
            owner.wait_for(blocked, FAR_DEADLINE)?;
        }
        Ok(())
    }
}

#[test]
fn a_write_is_blocked_by_predicates_of_others_over_it_and_by_nothing_else() {
    let manager = manager();
    let reader = owner_with_scan(&manager, "b", "d");
    let writer = manager.begin();
    let second_reader = owner_with_scan(&manager, "a", "c");
    let blocked = check(&writer, EVENTS, &["x", "c"]).expect_err("covered");
    assert_eq!(blocked.owners(), [reader.id()]);
    let blocked = check(&writer, EVENTS, &["b"]).expect_err("covered twice");
    assert_eq!(blocked.owners(), [reader.id(), second_reader.id()]);
    assert!(check(&writer, EVENTS, &["d", "x"]).is_ok(), "outside the range");
    assert!(check(&writer, ORDERS, &["b"]).is_ok(), "another collection");
    assert!(check(&reader, EVENTS, &["c"]).is_ok(), "its own predicate");
    drop((reader, second_reader));
    assert!(check(&writer, EVENTS, &["b"]).is_ok());
    drop(writer);
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_predicate_may_ask_for_the_document() {
    let manager = manager();
    let mut reader = manager.begin();
    let wanted = doc! { "user": "u1" };
    let filter = move |_: &[u8], document: &Document| *document == wanted;
    reader.add_predicate(EVENTS, Arc::new(filter)).expect("no waiting writes");
    let writer = manager.begin();
    let other = doc! { "user": "u2" };
    let same = doc! { "user": "u1" };
    assert!(writer.check_writes(EVENTS, [(&b"k"[..], &other)]).is_ok());
    assert!(writer.check_writes(EVENTS, [(&b"k"[..], &same)]).is_err());
}

#[test]
fn a_blocked_writer_continues_when_the_last_reader_has_ended() {
    let manager = manager();
    std::thread::scope(|scope| {
        let one = owner_with_scan(&manager, "a", "c");
        let two = owner_with_scan(&manager, "b", "d");
        let writer = PendingRequest::start(scope, &manager, manager.begin(), write_request("b"), 1);
        drop(one);
        until_waiting(&manager, 1);
        assert!(writer.try_join().is_none());
        drop(two);
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_writer_does_not_wait_for_a_reader_that_has_already_ended() {
    let manager = manager();
    let reader = owner_with_scan(&manager, "a", "c");
    let mut writer = manager.begin();
    let blocked = check(&writer, EVENTS, &["b"]).expect_err("covered");
    drop(reader);
    writer.wait_for(blocked, FAR_DEADLINE).expect("no longer blocked");
}

#[test]
fn a_blocked_write_times_out_and_forgets_its_intent() {
    let manager = manager();
    let reader = owner_with_scan(&manager, "a", "c");
    let mut writer = manager.begin();
    let blocked = check(&writer, EVENTS, &["b"]).expect_err("covered");
    let error = writer.wait_for(blocked, manager.deadline_in_ms(20)).expect_err("too late");
    assert_eq!(error.code(), Code::LockTimeout);
    assert!(error.detail().contains(&format!("held by {}", reader.id())), "{}", error.detail());
    assert_eq!(manager.stats().predicates, 1, "only that of the reader");
}

#[test]
fn a_writer_that_waits_is_not_overtaken_by_new_scans() {
    let manager = manager();
    std::thread::scope(|scope| {
        let first = owner_with_scan(&manager, "a", "c");
        let writer = PendingRequest::start(scope, &manager, manager.begin(), write_request("b"), 1);
        let elsewhere = owner_with_scan(&manager, "x", "z");
        let later =
            PendingRequest::start(scope, &manager, manager.begin(), scan_request("a", "z"), 2);
        drop(first);
        let writer = writer.expect_granted();
        assert!(later.try_join().is_none(), "it waits until the write is committed");
        drop(writer);
        drop((later.expect_granted(), elsewhere));
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_reader_that_already_blocks_a_writer_can_scan_again() {
    let manager = manager();
    std::thread::scope(|scope| {
        let mut reader = owner_with_scan(&manager, "a", "c");
        let writer = PendingRequest::start(scope, &manager, manager.begin(), write_request("b"), 1);
        reader.add_predicate(EVENTS, range("a", "z")).expect("the writer waits for it anyway");
        drop(reader);
        drop(writer.expect_granted());
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn an_optional_wait_that_would_close_a_cycle_is_cancelled_without_a_victim() {
    let manager = manager();
    std::thread::scope(|scope| {
        // The writer waits for the first reader, and the first reader for a lock of the second one.
        // The second reader would wait for the writer, but this wait is optional.
        let first = owner_with_scan(&manager, "a", "c");
        let second = owner_with_lock(&manager, 7, Exclusive);
        let writer = PendingRequest::start(scope, &manager, manager.begin(), write_request("b"), 1);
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
    let manager = manager();
    std::thread::scope(|scope| {
        let first = owner_with_scan(&manager, "a", "c");
        let second = owner_with_lock(&manager, 7, Exclusive);
        let writer = PendingRequest::start(scope, &manager, manager.begin(), write_request("b"), 1);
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
    let manager = manager();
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
    let manager = manager();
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
    let manager = manager();
    std::thread::scope(|scope| {
        let first = owner_with_scan(&manager, "a", "c");
        let both = |owner: &mut LockOwner| {
            while let Err(blocked) = check(owner, EVENTS, &["b", "m"]) {
                owner.wait_for(blocked, FAR_DEADLINE)?;
            }
            Ok(())
        };
        let writer = PendingRequest::start(scope, &manager, manager.begin(), both, 1);
        let later =
            PendingRequest::start(scope, &manager, manager.begin(), scan_request("m", "n"), 2);
        let mut ahead = manager.begin();
        ahead.add_predicate(EVENTS, range("x", "z")).expect("not over the writes");
        assert_eq!(manager.stats().predicates, 3, "two predicates and one intent");
        drop(first);
        let writer = writer.expect_granted();
        assert_eq!(manager.stats().predicates, 2);
        assert!(later.try_join().is_none());
        drop(writer);
        drop((later.expect_granted(), ahead));
    });
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_predicate_that_panics_affects_no_other_owner() {
    let manager = manager();
    let broken = |_: &[u8], _: &Document| -> bool { std::panic::resume_unwind(Box::new("broken")) };
    let mut reader = manager.begin();
    reader.add_predicate(EVENTS, Arc::new(broken)).expect("no waiting writes");
    let writer = manager.begin();
    let unwound = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        let _blocked = check(&writer, EVENTS, &["b"]);
    }));
    assert!(unwound.is_err());
    let mut other = owner_with_scan(&manager, "a", "c");
    other.lock(7, Exclusive, FAR_DEADLINE).expect("free");
    drop(reader);
    assert_eq!(check(&writer, EVENTS, &["b"]).expect_err("covered").owners(), [other.id()]);
    drop((other, writer));
    assert_eq!(manager.stats(), LockStats::default());
}

#[test]
fn a_failed_wait_reports_what_it_waited_for() {
    let manager = manager();
    let reader = owner_with_scan(&manager, "a", "c");
    let holder = owner_with_lock(&manager, 7, Exclusive);
    let mut writer = manager.begin();
    assert_eq!(writer.failed_target(), None);
    let soon = manager.deadline_in_ms(0);
    writer.lock_all(vec![5, 7, 9], Exclusive, soon).expect_err("held");
    assert_eq!(writer.failed_target(), Some(&LockTarget::Lock(7)));
    let blocked = check(&writer, EVENTS, &["x", "b", "a"]).expect_err("covered");
    writer.wait_for(blocked, soon).expect_err("covered");
    assert_eq!(writer.failed_target(), Some(&LockTarget::Write(EVENTS, b"b"[..].into())));
    writer.restart();
    assert_eq!(writer.failed_target(), None);
    drop((reader, holder));
}

#[test]
fn a_writer_that_waits_again_announces_its_writes_only_once() {
    let manager = manager();
    let reader = owner_with_scan(&manager, "a", "c");
    let mut writer = manager.begin();
    let blocked = [(); 2].map(|()| check(&writer, EVENTS, &["b"]).expect_err("covered"));
    drop(reader);
    for blocked in blocked {
        writer.wait_for(blocked, FAR_DEADLINE).expect("no longer blocked");
        assert_eq!(manager.stats().predicates, 1);
    }
}
