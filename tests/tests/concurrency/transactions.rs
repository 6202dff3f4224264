//! The behaviour of transactions for their callers. A transaction sees its own writes, and no other client does before
//! the commit. After a refused call the transaction stays open; any other failure leaves no changes. After its end it
//! holds no locks.

use std::sync::Arc;

use blockdb::api::transaction::EnclosingTransactions;
use blockdb::internals::host::simulated::SimClock;
use blockdb::internals::host::{BackgroundMode, Host};
use blockdb::{
    Code, Collection, CollectionOptions, Db, Durability, IndexOptions, OperationList, Options,
    Record, TransactionOptions, TransactionState, Value, doc,
};
use blockdb_test_support::wait;

struct Fixture {
    _folder: tempfile::TempDir,
    db: Db,
    notes: Collection,
    events: Collection,
}

fn new_fixture() -> Fixture {
    fixture_with(Options::new().durability(Durability::Sync))
}

/// A fixture whose timeouts pass only when the test advances the clock.
fn with_stopped_clock(background: BackgroundMode) -> (Fixture, SimClock) {
    let clock = SimClock::new(1_700_000_000_000_000);
    let host = Host { clock: Arc::new(clock.clone()), background_mode: background, ..Host::real() };
    (fixture_with(Options::new().host(host)), clock)
}

fn fixture_with(options: Options) -> Fixture {
    let folder = tempfile::tempdir().expect("a folder");
    let db = options.open(folder.path().join("db")).expect("it opens");
    let revisions = CollectionOptions::new().revisions(true);
    let notes = db.create_collection("notes", revisions).expect("it is made");
    let events = db.create_collection("events", CollectionOptions::new()).expect("it is made");
    Fixture { _folder: folder, db, notes, events }
}

impl Fixture {
    fn begin(&self) -> blockdb::Transaction {
        self.db.begin(TransactionOptions::default()).expect("it begins")
    }

    fn wait_for_a_waiter(&self) {
        let waiting = || self.db.stats().expect("figures").waiting_for_locks;
        wait::until("a call waits for a lock", || waiting() == 1);
    }

    /// Checks that no locks are held and that all stored data verifies.
    fn check_and_close(self) {
        assert_eq!(self.db.stats().expect("figures").transactions.active, 0);
        let lock_stats = self.db.database().locks.stats();
        assert_eq!(lock_stats, Default::default(), "everything was freed");
        self.db.wait_until_idle().expect("it settles");
        let report = self.db.verify(&Default::default(), &|_, _| {}).expect("verify runs");
        assert!(report.is_clean(), "{:?}", report.faults);
        self.db.close().expect("it closes");
    }
}

fn n_field(record: &Record) -> i64 {
    match record.document.get("n").expect("whole") {
        Some(Value::Int(n)) => n,
        other => panic!("{other:?}"),
    }
}

fn keys(records: Vec<Record>) -> Vec<String> {
    records.into_iter().map(|record| record.key).collect()
}

#[test]
fn only_the_transaction_itself_sees_its_writes_before_the_commit() {
    let fixture = new_fixture();
    for (key, n) in [("b", 2), ("d", 4), ("f", 6)] {
        fixture.notes.put(key, doc! { "n": n }, None).expect("put");
    }
    fixture.notes.create_index("by_n", &["n"], IndexOptions::default()).expect("an index");
    let tx = fixture.begin();
    let notes = tx.collection("notes");
    notes.insert(("c", doc! { "n": 30 })).expect("inserted");
    notes.put("d", doc! { "n": 1 }, Some(1)).expect("put");
    notes.put("d", doc! { "n": 5 }, Some(2)).expect("put again");
    notes.put("g", doc! { "n": 7 }, Some(0)).expect("a new key");

    let own_write = notes.get("d").expect("a read").expect("it is there");
    assert_eq!((own_write.seq, own_write.revision, n_field(&own_write)), (0, 3, 5));
    assert!(!own_write.to_json().contains("timestamp"), "{}", own_write.to_json());
    let all =
        || notes.scan(..).expect("a scan").collect::<blockdb::Result<Vec<_>>>().expect("read");
    assert_eq!(keys(all()), ["b", "c", "d", "f", "g"]);
    let mut range = blockdb::internals::shard::read::KeyRange::prefix(b"");
    range.reverse = true;
    let reversed = notes.scan_range(range, Some(3)).expect("a scan");
    assert_eq!(keys(reversed.collect::<blockdb::Result<_>>().expect("read")), ["g", "f", "d"]);

    let find = |filter| notes.find(filter).expect("a query");
    let sorted = find(doc! { "n": { "$gt": 2 } }).sort("-n").expect("a sort");
    assert_eq!(keys(sorted.clone().all().expect("read")), ["c", "g", "f", "d"]);
    assert_eq!(keys(sorted.limit(2).all().expect("read")), ["c", "g"]);
    assert_eq!(find(doc! { "n": 4 }).count().expect("a count"), 0, "its revision was replaced");
    assert_eq!(find(doc! { "n": 4 }).all().expect("read").len(), 0);
    assert_eq!(notes.count().expect("a count"), 5);
    let newest = find(doc! {}).sort("-$seq").expect("a sort").limit(1).all().expect("read");
    assert_eq!(keys(newest), ["g"], "its own writes are the newest");

    assert_eq!(fixture.notes.count().expect("a count"), 3);
    assert_eq!(n_field(&fixture.notes.get("d").expect("a read").expect("there")), 4);
    let commit = tx.commit().expect("it commits");
    let written: Vec<(&str, u64)> =
        commit.records.iter().map(|record| (record.key.as_str(), record.revision)).collect();
    assert_eq!(written, [("c", 1), ("d", 2), ("d", 3), ("g", 1)]);

    let history = fixture.notes.history("d").expect("a history");
    assert_eq!(history.iter().map(n_field).collect::<Vec<_>>(), [4, 1, 5]);
    let ids: Vec<_> = history.iter().map(|record| record.transaction.clone()).collect();
    assert_eq!(ids, [None, Some(commit.transaction.clone()), Some(commit.transaction)]);
    assert_eq!(history[1].timestamp, history[2].timestamp, "one moment for all");
    let find = fixture.notes.find(doc! { "n": { "$in": [1, 4, 5] } }).expect("a query");
    assert_eq!(keys(find.all().expect("read")), ["d"], "the index finds the newest alone");
    fixture.check_and_close();
}

#[test]
fn a_refused_call_has_no_effect_and_leaves_the_transaction_open() {
    let fixture = new_fixture();
    fixture.events.insert(("taken", doc! { "n": 1 })).expect("inserted");
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    fixture.events.create_index("by_n", &["n"], unique).expect("an index");
    let tx = fixture.begin();
    let events = tx.collection("events");
    let error_code = |result: blockdb::Result<String>| result.expect_err("it is refused").code();
    assert_eq!(error_code(events.insert(("taken", doc! { "n": 2 }))), Code::DuplicateKey);
    assert_eq!(error_code(events.insert(("other", doc! { "n": 1 }))), Code::DuplicateKey);
    assert_eq!(error_code(events.put("taken", doc! {}, None)), Code::Unsupported);
    assert_eq!(error_code(events.insert(("", doc! {}))), Code::InvalidArgument);
    events.insert(("fine", doc! { "n": 3 })).expect("inserted");
    assert_eq!(error_code(events.insert(("fine", doc! { "n": 4 }))), Code::DuplicateKey);
    assert_eq!(error_code(events.insert(("again", doc! { "n": 3 }))), Code::DuplicateKey);
    let notes = tx.collection("notes");
    assert_eq!(error_code(notes.put("x", doc! {}, Some(1))), Code::PreconditionFailed);
    assert_eq!(error_code(tx.collection("none").insert(doc! {})), Code::CollectionNotFound);
    assert_eq!(tx.state(), TransactionState::Active);
    assert_eq!(tx.commit().expect("it commits").records.len(), 1);
    assert_eq!(fixture.events.count().expect("a count"), 2);
    fixture.check_and_close();
}

#[test]
fn a_key_that_moves_its_unique_value_frees_it_within_the_same_transaction() {
    let fixture = new_fixture();
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    fixture.notes.create_index("by_n", &["n"], unique).expect("an index");
    fixture.notes.put("a", doc! { "n": 1 }, None).expect("put");
    fixture.notes.put("b", doc! { "n": 2 }, None).expect("put");
    let swapped = fixture.db.transaction(|tx| {
        let notes = tx.collection("notes");
        notes.put("a", doc! { "n": 3 }, None)?;
        notes.put("b", doc! { "n": 1 }, None)?;
        notes.put("a", doc! { "n": 2 }, None)?;
        let taken = notes.put("c", doc! { "n": 1 }, None).expect_err("b holds it now");
        Ok(taken.code())
    });
    assert_eq!(swapped.expect("it commits"), Code::DuplicateKey);
    let keys_with_n =
        |n: i64| keys(fixture.notes.find(doc! { "n": n }).expect("a query").all().expect("read"));
    assert_eq!(
        (keys_with_n(1), keys_with_n(2), keys_with_n(3)),
        (vec!["b".into()], vec!["a".into()], vec![])
    );
    fixture.check_and_close();
}

#[test]
fn a_rolled_back_or_dropped_transaction_stores_nothing() {
    let fixture = new_fixture();
    let tx = fixture.begin();
    tx.collection("events").insert(("e", doc! {})).expect("inserted");
    tx.rollback();
    assert_eq!(tx.state(), TransactionState::RolledBack);
    let error = tx.collection("events").get("e").expect_err("it has ended");
    assert_eq!(error.code(), Code::InvalidArgument, "{error}");
    assert_eq!(tx.commit().expect_err("it has ended").code(), Code::InvalidArgument);
    let tx = fixture.begin();
    tx.collection("events").insert(("e", doc! {})).expect("nobody holds it");
    drop(tx);
    let panicked = std::thread::scope(|scope| {
        let panicking = scope.spawn(|| {
            let tx = fixture.begin();
            tx.collection("events").insert(("e", doc! {})).expect("nobody holds it");
            panic!("on purpose");
        });
        panicking.join().is_err()
    });
    assert!(panicked);
    assert_eq!(fixture.events.count().expect("a count"), 0);
    fixture.events.insert(("e", doc! {})).expect("nobody holds it");
    fixture.check_and_close();
}

#[test]
fn an_expired_transaction_ends_automatically() {
    let (fixture, clock) = with_stopped_clock(BackgroundMode::Threads);
    let tx = fixture.db.begin(TransactionOptions::default().timeout_ms(50)).expect("it begins");
    tx.collection("events").insert(("e", doc! {})).expect("inserted");
    std::thread::scope(|scope| {
        let insert = scope.spawn(|| fixture.events.insert(("e", doc! {})));
        fixture.wait_for_a_waiter();
        clock.advance_us(51_000);
        insert.join().expect("no panic").expect("it waits for the other's end, no longer");
    });
    assert_eq!(tx.state(), TransactionState::RolledBack);
    let error = tx.collection("events").get("e").expect_err("it has ended");
    assert_eq!(error.code(), Code::TransactionExpired);
    assert_eq!(tx.commit().expect_err("it has ended").code(), Code::TransactionExpired);
    assert_eq!(fixture.db.stats().expect("figures").transactions.expired, 1);
    for (timeout_ms, code) in [(0, Code::InvalidArgument), (3_600_001, Code::TooLarge)] {
        let options = TransactionOptions::default().timeout_ms(timeout_ms);
        assert_eq!(fixture.db.begin(options).expect_err("refused").code(), code);
    }
    fixture.check_and_close();
}

#[test]
fn a_call_waits_for_a_lock_no_longer_than_it_may_and_then_ends_its_transaction() {
    let fixture = new_fixture();
    let first = fixture.begin();
    first.collection("events").insert(("e", doc! {})).expect("inserted");
    let options = TransactionOptions::default().lock_timeout_ms(30);
    let second = fixture.db.begin(options).expect("it begins");
    let error = second.collection("events").insert(("e", doc! {})).expect_err("it is held");
    assert_eq!(error.code(), Code::LockTimeout);
    assert!(error.detail().contains(r#"key "e" of collection "events""#), "{error}");
    assert_eq!(second.commit().expect_err("it has ended").code(), Code::LockTimeout);
    let short = TransactionOptions::default().timeout_ms(40);
    let third = fixture.db.begin(short).expect("it begins");
    let error = third.collection("events").get("e").expect_err("it is held");
    assert_eq!(error.code(), Code::TransactionExpired, "{error}");
    first.commit().expect("it commits");
    fixture.check_and_close();
}

#[test]
fn a_read_only_transaction_reads_its_beginning_locks_nothing_and_writes_nothing() {
    let fixture = new_fixture();
    fixture.notes.put("a", doc! { "n": 1 }, None).expect("put");
    let reader = fixture.db.begin(TransactionOptions::read_only()).expect("it begins");
    let writer = fixture.begin();
    writer.collection("notes").put("a", doc! { "n": 2 }, None).expect("put");
    writer.collection("notes").put("b", doc! { "n": 3 }, None).expect("put");
    writer.commit().expect("it waits for no reader");
    let notes = reader.collection("notes");
    assert_eq!(n_field(&notes.get("a").expect("a read").expect("there")), 1);
    assert_eq!(notes.scan(..).expect("a scan").count(), 1);
    assert_eq!(notes.find(doc! { "n": { "$gt": 1 } }).expect("a query").count().expect("count"), 0);
    assert_eq!(notes.count().expect("a count"), 1);
    let error = notes.put("a", doc! {}, None).expect_err("it only reads");
    assert_eq!(error.code(), Code::ReadOnly);
    assert_eq!(reader.commit().expect("it ends").timestamp, None);
    fixture.check_and_close();
}

#[test]
fn the_model_of_a_collection_may_change_while_a_transaction_is_open() {
    let fixture = new_fixture();
    let schema = |required: &str| {
        doc! { "type": "object", "required": [required], "properties": { "n": { "type": "integer", "minimum": 0 } } }
    };
    fixture.events.insert(("old", doc! { "n": 1 })).expect("inserted");
    let tx = fixture.begin();
    tx.collection("events").insert(("e", doc! { "n": 5 })).expect("inserted");
    fixture.events.create_index("by_n", &["n"], IndexOptions::default()).expect("an index");
    let commit = tx.commit().expect("its record is indexed as the index wants it");
    assert_eq!(commit.records.len(), 1);
    let found = fixture.events.find(doc! { "n": 5 }).expect("a query");
    assert_eq!(found.explain().expect("a plan").index.as_deref(), Some("by_n"));
    assert_eq!(keys(found.all().expect("read")), ["e"]);

    let other = fixture.db.create_collection("checked", CollectionOptions::new()).expect("made");
    let tx = fixture.begin();
    tx.collection("checked").insert(("e", doc! { "m": 5 })).expect("inserted");
    other.set_schema(&schema("n")).expect("a schema");
    let error = tx.commit().expect_err("it does not fit the schema");
    assert_eq!(error.code(), Code::Conflict, "{error}");
    assert_eq!(other.count().expect("a count"), 0);

    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    other.insert(("first", doc! { "n": 1 })).expect("inserted");
    let tx = fixture.begin();
    tx.collection("checked").insert(("second", doc! { "n": 1 })).expect("inserted");
    other.create_index("by_n", &["n"], unique).expect("an index");
    assert_eq!(tx.commit().expect_err("not unique any more").code(), Code::Conflict);

    let tx = fixture.begin();
    tx.collection("checked").insert(("third", doc! { "n": 3 })).expect("inserted");
    tx.collection("events").insert(("third", doc! { "n": 3 })).expect("inserted");
    fixture.db.drop_collection("checked", false).expect("dropped");
    assert_eq!(tx.commit().expect_err("it is gone").code(), Code::CollectionNotFound);
    assert!(fixture.events.get("third").expect("a read").is_none(), "all or nothing");
    fixture.check_and_close();
}

#[test]
fn a_transaction_beyond_a_limit_gets_an_error_that_names_the_limit() {
    let fixture = new_fixture();
    let tx = fixture.begin();
    let body = "x".repeat(15 << 20);
    let events = tx.collection("events");
    let error = (0..5)
        .find_map(|n| events.insert((&*format!("k{n}"), doc! { "body": body.as_str() })).err())
        .expect("64 MiB are reached");
    assert_eq!(error.code(), Code::TooLarge);
    assert!(error.detail().contains("the size of a transaction in bytes"), "{error}");
    assert_eq!(tx.commit().expect("what fits stays").records.len(), 4);
    fixture.check_and_close();
}

#[test]
fn a_closed_database_refuses_calls_of_open_transactions() {
    let fixture = new_fixture();
    let tx = fixture.begin();
    tx.collection("events").insert(("e", doc! {})).expect("inserted");
    fixture.db.close().expect("it closes");
    assert_eq!(tx.collection("events").get("e").expect_err("closed").code(), Code::Closed);
    assert_eq!(tx.commit().expect_err("closed").code(), Code::Closed);
}

#[test]
fn a_function_is_run_again_until_it_has_no_conflict() {
    let fixture = new_fixture();
    fixture.notes.put("n", doc! { "n": 0 }, None).expect("put");
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..25 {
                    let counted = fixture.db.transaction(|tx| {
                        let notes = tx.collection("notes");
                        let n = n_field(&notes.get("n")?.expect("it is there"));
                        notes.put("n", doc! { "n": n + 1 }, None)
                    });
                    counted.expect("it counts");
                }
            });
        }
    });
    assert_eq!(n_field(&fixture.notes.get("n").expect("a read").expect("there")), 200);
    let error =
        fixture.db.transaction(|_| -> blockdb::Result<()> { Err(blockdb::Error::invalid("mine")) });
    assert_eq!(error.expect_err("its own error").detail(), "mine");
    fixture.check_and_close();
}

#[test]
fn a_function_that_always_conflicts_fails_at_its_timeout() {
    let (fixture, clock) = with_stopped_clock(BackgroundMode::Manual);
    let mut runs = 0;
    let options = TransactionOptions::default().timeout_ms(300);
    let result = fixture.db.transaction_with(options, |_| -> blockdb::Result<()> {
        runs += 1;
        clock.advance_us(30_000);
        Err(blockdb::Error::new(Code::Conflict, "once more"))
    });
    assert_eq!(result.expect_err("it never commits").detail(), "once more");
    assert_eq!(runs, 10, "each run takes a tenth of the timeout");
    fixture.check_and_close();
}

#[test]
fn a_write_through_the_database_is_refused_inside_a_transaction() {
    let fixture = new_fixture();
    fixture.notes.put("n", doc! { "n": 0 }, None).expect("put");
    let result = fixture.db.transaction(|tx| {
        let notes = tx.collection("notes");
        notes.put("n", doc! { "n": 1 }, None)?;
        let many = (0..3).map(|n| (format!("many-{n}"), doc! {}));
        let mut list = OperationList::default();
        list.insert("events", doc! {});
        for refused in [
            fixture.notes.put("n", doc! { "n": 2 }, None).map(drop),
            fixture.notes.update_or("other", doc! {}, Ok).map(drop),
            fixture.events.insert(doc! {}).map(drop),
            fixture.events.insert_many(many).map(drop),
            fixture.db.run(&list, TransactionOptions::default()).map(drop),
            fixture.db.transaction(|inner| inner.collection("notes").get("n").map(drop)),
        ] {
            let error = refused.expect_err("a rollback would not take it back");
            assert_eq!(error.code(), Code::InvalidArgument, "{error}");
            assert!(error.detail().contains("`tx"), "{error}");
        }
        // Reads succeed, and so do writes to another database.
        assert_eq!(n_field(&fixture.notes.get("n")?.expect("there")), 0);
        fixture.db.begin(TransactionOptions::read_only())?.collection("notes").get("n")?;
        Db::open(":memory:")?.collection("default").insert(doc! {})?;
        notes.put("n", doc! { "n": 3 }, None)
    });
    result.expect("the transaction goes on");
    assert_eq!(fixture.events.count().expect("a count"), 0);
    assert_eq!(n_field(&fixture.notes.get("n").expect("a read").expect("there")), 3);
    fixture.notes.put("n", doc! { "n": 4 }, None).expect("nothing is in the way any more");
    fixture.check_and_close();
}

#[test]
fn a_log_handler_can_write_inside_a_transaction_unless_it_would_wait_for_it() {
    let fixture = new_fixture();
    let result = fixture.db.transaction(|tx| {
        let notes = tx.collection("notes");
        notes.put("n", doc! { "n": 1 }, None)?;
        notes.find(doc! { "n": 7 })?.count()?;
        let many = (0..3).map(|n| (format!("many-{n}"), doc! { "n": 7 }));
        for refused in as_log_handler(|| {
            [
                fixture.notes.put("n", doc! { "n": 2 }, None).map(drop),
                fixture.notes.insert(("covered by the scan", doc! { "n": 7 })).map(drop),
                fixture.notes.insert_many(many).map(drop),
            ]
        }) {
            let error = refused.expect_err("it waits for itself");
            assert_eq!(error.code(), Code::InvalidArgument, "{error}");
            assert!(error.detail().contains("its own handle (`tx`)"), "{error}");
        }
        as_log_handler(|| fixture.events.insert(("e", doc! {})))?;
        Err::<(), _>(blockdb::Error::new(Code::NotFound, "rolled back"))
    });
    assert_eq!(result.expect_err("the function has failed").detail(), "rolled back");
    let counts = [&fixture.notes, &fixture.events].map(|it| it.count().expect("a count"));
    assert_eq!(counts, [0, 1]);
    fixture.check_and_close();
}

fn as_log_handler<T>(write: impl FnOnce() -> T) -> T {
    EnclosingTransactions::current().allowing_writes().run_within(write)
}

#[test]
fn a_cycle_of_waits_over_a_call_of_a_transaction_is_broken() {
    let fixture = new_fixture();
    for key in ["a", "b"] {
        fixture.notes.put(key, doc! { "n": 0 }, None).expect("put");
    }
    // Either call can be the victim. A timeout would show that the cycle was not found.
    let check = |result: blockdb::Result<()>| {
        if let Err(error) = result {
            assert!(matches!(error.code(), Code::Deadlock | Code::InvalidArgument), "{error}");
        }
    };
    let (locked_sender, locked_receiver) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let fixture = &fixture;
        scope.spawn(move || {
            let tx = fixture.begin();
            tx.collection("notes").put("b", doc! { "n": 1 }, None).expect("free");
            locked_sender.send(()).expect("awaited");
            // This call waits for the other transaction, whose function waits for this one.
            check(tx.collection("notes").put("a", doc! { "n": 1 }, None).map(drop));
            tx.rollback();
        });
        check(fixture.db.transaction(|tx| {
            tx.collection("notes").put("a", doc! { "n": 2 }, None)?;
            locked_receiver.recv().expect("the other holds b");
            as_log_handler(|| fixture.notes.put("b", doc! { "n": 2 }, None)).map(drop)
        }));
    });
    fixture.check_and_close();
}

#[test]
fn threads_that_serve_transactions_of_others_wait_for_them() {
    let fixture = new_fixture();
    fixture.notes.put("n", doc! { "n": 0 }, None).expect("put");
    // One thread begins the transaction and writes, and another thread ends it, as in a server.
    let tx = fixture.begin();
    tx.collection("notes").put("n", doc! { "n": 1 }, None).expect("put");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            fixture.wait_for_a_waiter();
            tx.commit_by_ref().expect("committed");
        });
        assert_eq!(fixture.notes.put("n", doc! { "n": 2 }, None).expect("in its turn").revision, 3);
    });
    drop(tx);
    fixture.check_and_close();
}

#[test]
fn no_lock_is_left_after_transactions_that_ended_in_every_way() {
    let rounds = if blockdb_tests::is_debug_build() { 500 } else { 12_500 };
    // The test concerns locks and not the disk.
    let fixture = fixture_with(Options::new().durability(Durability::None));
    fixture.notes.create_index("by_m", &["m"], IndexOptions::default()).expect("an index");
    std::thread::scope(|scope| {
        for worker in 0..8u64 {
            let fixture = &fixture;
            scope.spawn(move || {
                for round in 0..rounds as u64 {
                    let options = match round % 7 {
                        6 => TransactionOptions::default().timeout_ms(1),
                        5 => TransactionOptions::default().lock_timeout_ms(1),
                        _ => TransactionOptions::default(),
                    };
                    let tx = fixture.db.begin(options).expect("it begins");
                    let notes = tx.collection("notes");
                    let key = |n: u64| format!("{}", (worker * 31 + round * 7 + n) % 20);
                    // Each of these calls may be aborted to break a deadlock, or may time out.
                    let _ = notes.get(&key(0));
                    let _ = notes.put(&key(1), doc! { "n": 1 }, None);
                    if round % 5 == 0 {
                        let _ = notes.find(doc! { "m": 2 }).expect("a query").count();
                    }
                    match round % 4 {
                        0 => drop(tx.commit()),
                        1 => tx.rollback(),
                        2 => drop(tx),
                        _ => {
                            let _ = notes.put(&key(2), doc! { "n": 2 }, None);
                            drop(tx.commit());
                        }
                    }
                }
            });
        }
    });
    let stats = fixture.db.stats().expect("figures").transactions;
    println!("{stats:?}");
    let ended =
        stats.committed + stats.rolled_back + stats.expired + stats.deadlocks + stats.failed;
    assert_eq!(ended, 8 * rounds as u64);
    assert!(stats.committed > 0 && stats.rolled_back > 0, "{stats:?}");
    fixture.check_and_close();
}
