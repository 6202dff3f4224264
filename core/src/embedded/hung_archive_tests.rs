//! A bucket that hangs delays only the calls that need it. Each test lets a request hang until the other calls have ended, so it
//! depends on no speed.
#![allow(clippy::unwrap_used, reason = "the tests share their steps")]

use std::ops::Range;
use std::sync::{Arc, mpsc};

use blockdb_test_support::wait;

use crate::api::group_insert::{InsertOutcome, InsertWithRequestId, insert_into_collection};
use crate::archive::memory::MemoryStores;
use crate::disk::simulated::SimDisk;
use crate::host::simulated::SimClock;
use crate::host::{BackgroundMode, Host};
use crate::{
    ArchiveSettings, Code, CollectionOptions, Db, EraseOptions, IndexOptions, KeyedDocument,
    Options, Reason, Tuning, doc,
};

const DAY_US: u64 = 86_400_000_000;

/// A database with threads. The first records of `old` and `older` are archived, and `new` is empty.
struct Fixture {
    db: Db,
    clock: SimClock,
    stores: MemoryStores,
}

impl Fixture {
    fn new(collection_options: &CollectionOptions) -> Fixture {
        let clock = SimClock::new(1_700_000_000_000_000);
        let stores = MemoryStores::default();
        let host = Host::simulated(Arc::new(SimDisk::new()), clock.clone(), 1);
        let tuning = Tuning {
            ledger_segment_bytes: 4 << 10,
            flush_bytes_max: 16 << 10,
            ..Tuning::for_memory(4 << 20)
        };
        let options = Options::new().tuning(tuning).archive_stores(Arc::new(stores.clone()));
        let db = options
            .clone()
            .host(host.clone())
            .archive(immediate_archive_settings())
            .open("/db")
            .unwrap();
        db.create_collection("new", Default::default()).unwrap();
        for name in ["old", "older"] {
            let events =
                db.create_collection(name, collection_options.clone().block_records(5)).unwrap();
            events
                .create_index("by_n", &["n"], IndexOptions { unique: true, ..Default::default() })
                .unwrap();
            insert_numbers(&db, name, 0..7);
            // The last signed checkpoint of the crashed database ends among the archived leaves.
            events.prove("k1").unwrap();
            insert_numbers(&db, name, 7..200);
        }
        db.database().archive().move_due_segments(&mut || {}).unwrap();
        db.database()
            .shard
            .env
            .poison(&crate::Error::new(Code::StorageFailed, "the test ends this run"));
        db.close().unwrap_err();
        let host = Host { background_mode: BackgroundMode::Threads, ..host };
        Fixture { db: options.host(host).open("/db").unwrap(), clock, stores }
    }

    /// Succeeds if a request to the bucket hangs.
    fn check_hanging(&self) -> Result<(), ()> {
        if self.stores.state().blocked_request_count > 0 { Ok(()) } else { Err(()) }
    }

    /// Runs `blocked_call` until a request hangs, and then `other_calls`. Returns the result of `blocked_call`
    /// after the bucket has answered.
    fn while_hanging<T: Send>(
        &self,
        blocked_call: impl FnOnce() -> T + Send,
        other_calls: impl FnOnce() + Send,
    ) -> T {
        self.stores.set_hanging(true);
        std::thread::scope(|scope| {
            let blocked_call = scope.spawn(blocked_call);
            let (done_sender, done_receiver) = mpsc::channel();
            let is_hanging = wait::retry_within(wait::TIMEOUT, || self.check_hanging()).is_ok();
            scope.spawn(move || {
                other_calls();
                done_sender.send(())
            });
            let other_calls_result = done_receiver.recv_timeout(wait::TIMEOUT);
            self.stores.set_hanging(false);
            assert!(is_hanging, "the slow call needs the archive");
            other_calls_result.expect("the other calls end while the bucket hangs");
            blocked_call.join().unwrap()
        })
    }

    /// Needs the sealer, the table workers and the signing key, for a collection without archived segments.
    fn exercise_background_jobs(&self) {
        let collection = self.db.create_collection("another", Default::default()).unwrap();
        for round in 0..40 {
            insert_numbers(&self.db, "another", round * 10..round * 10 + 10);
            self.db.rotate_memtable("another").unwrap();
        }
        collection.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
        collection.prove("k399").unwrap();
        insert_numbers(&self.db, "old", 1000..1010);
    }
}

fn immediate_archive_settings() -> ArchiveSettings {
    ArchiveSettings { place: "s3://old".into(), after: "0s".into(), ..Default::default() }
}

fn insert_numbers(db: &Db, name: &str, numbers: Range<i64>) {
    numbers.for_each(|n| {
        drop(db.collection(name).insert((format!("k{n}"), doc! { "n": n })).unwrap())
    });
}

#[test]
fn grouped_inserts_return_archived_keys_and_values_for_an_individual_retry() {
    let fixture = Fixture::new(&CollectionOptions::new());
    let insert = |key: &str, n: i64| {
        let item = KeyedDocument { key: Some(key.to_owned()), document: doc! { "n": n } };
        (Ok(InsertWithRequestId { item, request: None }), None)
    };
    let other_calls = || {
        let inserts =
            vec![insert("k20", 20), insert("a", 500), insert("b", 21), insert("k199", 199)];
        let outcomes = insert_into_collection(fixture.db.database(), "old", inserts, &|| Ok(()));
        let is_expected = matches!(
            outcomes[..],
            [
                InsertOutcome::Alone(_),
                InsertOutcome::Done(Ok(_)),
                InsertOutcome::Alone(_),
                InsertOutcome::Done(Err(_))
            ]
        );
        assert!(is_expected, "{outcomes:?}");
    };
    fixture.while_hanging(|| fixture.db.collection("old").get("k5"), other_calls).unwrap();
}

#[test]
fn a_repeated_archived_key_delays_no_other_write_and_no_change_of_its_collection() {
    let fixture = Fixture::new(&CollectionOptions::new());
    let old = fixture.db.collection("old");
    let other_calls = || {
        old.configure(&[("block_records".into(), 6.into())]).unwrap();
        fixture.exercise_background_jobs();
    };
    let duplicate_result =
        fixture.while_hanging(|| old.insert(("k5", doc! { "n": 5 })), other_calls);
    assert_eq!(duplicate_result.unwrap_err().reason(), Some(Reason::IdenticalDocument));
}

#[test]
fn a_write_that_has_waited_for_the_archive_meets_the_rules_that_were_set_meanwhile() {
    let fixture =
        Fixture::new(&CollectionOptions::new().revisions(true).set("personal_keys", true));
    let old = fixture.db.collection("old");
    let revise = || old.put("k5", doc! { "n": 5, "new": 1 }, None);
    let create_index = || {
        let options = IndexOptions { background: true, ..Default::default() };
        old.create_index("by_new", &["new"], options).unwrap();
    };
    assert_eq!(fixture.while_hanging(revise, create_index).unwrap().revision, 2);
    fixture.db.wait_until_idle().unwrap();
    let index = old.indexes().unwrap().pop().unwrap();
    assert_eq!((&*index.name, &*index.state, index.entries), ("by_new", "ready", 201));
}

#[test]
fn an_erasure_that_waits_for_the_archive_sees_a_hold_that_was_placed_meanwhile() {
    let fixture = Fixture::new(&CollectionOptions::new());
    let old = fixture.db.collection("old");
    old.hold("first", &["k199"], None).unwrap();
    let erase =
        || old.erase(&["k5"], &EraseOptions { reason: "asked".into(), ..Default::default() });
    let hold = || old.hold("second", &[], None).unwrap();
    assert_eq!(fixture.while_hanging(erase, hold).unwrap_err().code(), Code::Retained);
}

#[test]
fn index_builds_over_archived_records_leave_the_table_workers_free() {
    let fixture = Fixture::new(&CollectionOptions::new());
    let start_index_build = |name| {
        let options = IndexOptions { background: true, ..Default::default() };
        fixture.db.collection(name).create_index("other", &["other"], options).unwrap();
    };
    let other_calls = || {
        start_index_build("older");
        fixture.exercise_background_jobs();
    };
    fixture.while_hanging(|| start_index_build("old"), other_calls);
    fixture.db.wait_until_idle().unwrap();
}

#[test]
fn a_signature_that_needs_archived_leaves_delays_neither_blocks_nor_other_signatures() {
    let fixture = Fixture::new(&CollectionOptions::new());
    let sign = || {
        fixture.clock.advance_us(61_000_000);
        fixture.db.database().shard.env.work_signal.notify();
    };
    fixture.while_hanging(sign, || fixture.exercise_background_jobs());
}

#[test]
fn the_expiry_of_archived_records_delays_neither_blocks_nor_other_operations() {
    let fixture = Fixture::new(&CollectionOptions::new().set("retain_max_days", 1));
    let shard = &fixture.db.database().shard;
    shard.signer.sign_all(shard).unwrap();
    let expire = || {
        fixture.clock.advance_us(2 * DAY_US);
        // A round that ends just after this jump has seen no expired record, and the next one is due an hour later.
        let _ = wait::retry_within(wait::TIMEOUT, || {
            fixture.check_hanging().inspect_err(|()| {
                fixture.clock.advance_us(DAY_US / 24);
                shard.env.work_signal.notify();
            })
        });
    };
    fixture.while_hanging(expire, || fixture.exercise_background_jobs());
}

#[test]
fn an_index_over_a_missing_object_fails_with_corrupt() {
    let fixture = Fixture::new(&CollectionOptions::new());
    fixture.stores.state().objects.clear();
    let error = fixture
        .db
        .collection("old")
        .create_index("other", &["other"], Default::default())
        .unwrap_err();
    assert_eq!((error.code(), error.reason()), (Code::Corrupt, None), "{error}");
}
