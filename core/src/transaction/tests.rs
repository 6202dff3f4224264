//! Single operations next to transactions: they wait for locks and predicates, but never hold the
//! *gate*, which is the lock of the collection, while they wait.

use std::sync::Arc;

use blockdb_test_support::wait;

use super::locks::{Deadline, LockManager, LockMode, LockStats, ScanPredicate, lock_id_for_key};
use super::{BulkEncoder, WriteItem, check_batches};
use crate::collection::CollectionOptions;
use crate::disk::simulated::SimDisk;
use crate::doc;
use crate::document::Document;
use crate::error::Code;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::query::Filter;
use crate::shard::state::CollectionView;
use crate::{Collection, Db, IndexOptions, InsertMany, OnError, Options};

struct Fixture {
    db: Db,
    events: Collection,
    view: CollectionView,
    _dir: tempfile::TempDir,
}

fn new_fixture() -> Fixture {
    let dir = tempfile::tempdir().expect("a folder");
    let db = Db::open(dir.path().join("data")).expect("a database");
    let options = CollectionOptions::new().revisions(true);
    let events = db.create_collection("events", options).expect("a collection");
    let state = db.database().shard.snapshot();
    let view = state.by_name("events").expect("just made").clone();
    Fixture { db, events, view, _dir: dir }
}

impl Fixture {
    fn locks(&self) -> &LockManager {
        &self.db.database().locks
    }

    fn key_lock_id(&self, key: &str) -> u64 {
        lock_id_for_key(self.view.collection.id, key.as_bytes())
    }

    fn wait_for_waiter_count(&self, count: usize) {
        wait::until_ok(&format!("{count} calls wait"), || {
            let stats = self.locks().stats();
            if stats.waiting_owner_count == count { Ok(()) } else { Err(stats) }
        });
    }

    fn wait_for_free_collection_lock(&self) {
        wait::until("no thread holds the lock of the collection", || {
            self.view.collection.collection_lock.is_free()
        });
    }
}

#[test]
fn an_insert_waits_for_a_lock_without_holding_the_collection_lock() {
    let fixture = new_fixture();
    let mut owner = fixture.locks().new_owner();
    owner.lock(fixture.key_lock_id("k"), LockMode::Shared, Deadline::NEVER).expect("free");
    std::thread::scope(|scope| {
        let insert = scope.spawn(|| fixture.events.insert(("k", doc! {})));
        fixture.wait_for_waiter_count(1);
        fixture.wait_for_free_collection_lock();
        assert!(fixture.events.get("k").expect("readable").is_none());
        drop(owner);
        insert.join().expect("no panic").expect("inserted");
    });
    assert_eq!(fixture.locks().stats(), LockStats::default());
}

#[test]
fn an_insert_waits_for_a_predicate_without_holding_the_collection_lock() {
    let fixture = new_fixture();
    let mut owner = fixture.locks().new_owner();
    let covers = |key: &[u8], _: &Document| *key >= *b"m".as_slice();
    owner.add_predicate(fixture.view.collection.id, Arc::new(covers)).expect("no waiting writes");
    fixture.events.insert(("a", doc! {})).expect("not covered");
    std::thread::scope(|scope| {
        let insert = scope.spawn(|| fixture.events.insert(("z", doc! {})));
        fixture.wait_for_waiter_count(1);
        fixture.wait_for_free_collection_lock();
        drop(owner);
        insert.join().expect("no panic").expect("inserted");
    });
    assert_eq!(fixture.locks().stats(), LockStats::default());
}

#[test]
fn an_insert_that_is_aborted_in_a_cycle_retries_automatically() {
    let fixture = new_fixture();
    let mut keys = ["one", "two"];
    keys.sort_by_key(|key| fixture.key_lock_id(key));
    let [first, second] = keys;
    let mut owner = fixture.locks().new_owner();
    owner.lock(fixture.key_lock_id(second), LockMode::Exclusive, Deadline::NEVER).expect("free");
    std::thread::scope(|scope| {
        let insert =
            scope.spawn(|| fixture.events.insert_many([(first, doc! {}), (second, doc! {})]));
        fixture.wait_for_waiter_count(1);
        owner
            .lock(fixture.key_lock_id(first), LockMode::Exclusive, Deadline::NEVER)
            .expect("the older one");
        drop(owner);
        assert_eq!(insert.join().expect("no panic").expect("inserted").inserted, 2);
    });
    assert_eq!(fixture.locks().stats(), LockStats::default());
}

#[test]
fn on_a_host_with_one_thread_an_insert_that_would_wait_is_refused() {
    let host = Host::simulated(Arc::new(SimDisk::new()), SimClock::new(0), 1);
    let db = Options::new().host(host).open("/db").expect("a database");
    let events = db.create_collection("events", CollectionOptions::new()).expect("a collection");
    let id = db.database().shard.snapshot().by_name("events").expect("just made").collection.id;
    let mut owner = db.database().locks.new_owner();
    owner.lock(lock_id_for_key(id, b"k"), LockMode::Exclusive, Deadline::NEVER).expect("free");
    let error = events.insert(("k", doc! {})).expect_err("no thread can release the lock");
    assert_eq!(error.code(), Code::LockTimeout);
    let expected = "key \"k\" of collection \"events\"";
    assert!(error.detail().contains(expected), "{}", error.detail());
    let mut reader = db.database().locks.new_owner();
    reader
        .add_predicate(id, Arc::new(ScanPredicate::whole_collection()))
        .expect("no waiting writes");
    let error = events.insert(("l", doc! {})).expect_err("no thread can release the lock");
    assert!(error.detail().contains("key \"l\" of collection"), "{}", error.detail());
    reader.release();
    owner.release();
    events.insert(("k", doc! {})).expect("free");
}

#[test]
fn a_put_waits_for_readers_of_the_revision_that_it_replaces() {
    let fixture = new_fixture();
    fixture.events.put("k", doc! { "state": "open" }, None).expect("new");
    let open_state_filter = Filter::parse(&doc! { "state": "open" }.to_object()).expect("a filter");
    let mut reader = fixture.locks().new_owner();
    let predicate = ScanPredicate::whole_collection().with_filter(open_state_filter);
    reader
        .add_predicate(fixture.view.collection.id, Arc::new(predicate))
        .expect("no waiting writes");
    fixture
        .events
        .put("other", doc! { "state": "closed" }, None)
        .expect("never matched the filter");
    std::thread::scope(|scope| {
        let put = scope.spawn(|| fixture.events.put("k", doc! { "state": "closed" }, None));
        fixture.wait_for_waiter_count(1);
        drop(reader);
        assert_eq!(put.join().expect("no panic").expect("put").revision, 2);
    });
    assert_eq!(fixture.locks().stats(), LockStats::default());
}

#[test]
fn an_insert_that_waited_is_checked_by_a_unique_index_made_meanwhile() {
    let fixture = new_fixture();
    fixture.events.insert(("first", doc! { "n": 1 })).expect("new");
    let mut owner = fixture.locks().new_owner();
    owner.lock(fixture.key_lock_id("second"), LockMode::Exclusive, Deadline::NEVER).expect("free");
    std::thread::scope(|scope| {
        let second = scope.spawn(|| fixture.events.insert(("second", doc! { "n": 1 })));
        fixture.wait_for_waiter_count(1);
        let unique = IndexOptions { unique: true, ..IndexOptions::default() };
        fixture.events.create_index("by_n", &["n"], unique).expect("built while it waits");
        drop(owner);
        let error = second.join().expect("no panic").expect_err("not unique");
        assert_eq!(error.code(), Code::DuplicateKey);
    });
    let unique_lock_id = crate::shard::secondary_index::unique_lock_id;
    let index = fixture.view.collection.indexes.load()[0].clone();
    let document = doc! { "n": 2 }.to_object();
    let keys = index.fields.keys(&document).expect("short").keys;
    let mut owner = fixture.locks().new_owner();
    let lock = unique_lock_id(fixture.view.collection.id, index.id, &keys[0]);
    owner.lock(lock, LockMode::Exclusive, Deadline::NEVER).expect("free");
    std::thread::scope(|scope| {
        let third = scope.spawn(|| fixture.events.insert(("third", doc! { "n": 2 })));
        fixture.wait_for_waiter_count(1);
        fixture.wait_for_free_collection_lock();
        drop(owner);
        third.join().expect("no panic").expect("unique");
    });
    assert_eq!(fixture.locks().stats(), LockStats::default());
}

#[test]
fn batches_are_committed_together_up_to_the_size_of_one_batch() {
    let fixture = new_fixture();
    let shard = &fixture.db.database().shard;
    let document = doc! { "text": "x".repeat(12 << 20) };
    let batch = |name: &str, document_count: usize| {
        let mut encoder = BulkEncoder::new(shard, &fixture.view.collection, None, document_count);
        for number in 0..document_count {
            encoder.add(WriteItem { key: format!("{name}{number}"), document: document.clone() });
        }
        encoder.finish()
    };
    // Two times 36 MiB are more than the 64 MiB that a message between cluster nodes can contain.
    for (document_count, are_committed_together) in [(1, true), (3, false)] {
        let batches = vec![batch("a", document_count), batch("b", document_count)];
        let skip_policy =
            super::SkipPolicy { on_error: OnError::Stop, should_skip_identical: false };
        let checked = check_batches(shard, fixture.locks(), &fixture.view, batches, skip_policy);
        assert_eq!(checked.expect("no failure").is_ok(), are_committed_together);
    }
    assert_eq!(fixture.locks().stats(), LockStats::default());
}

#[test]
fn a_key_or_unique_value_that_occurs_twice_in_a_batch_is_accepted_once() {
    let fixture = new_fixture();
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    fixture.events.create_index("by_n", &["n"], unique).expect("an empty collection");
    let items = [("d", 1), ("b", 2), ("d", 3), ("a", 2), ("c", 4), ("b", 5)];
    let items = items.map(|(key, n)| (key, doc! { "n": n }));
    let options = InsertMany { on_error: OnError::Skip, ..InsertMany::default() };
    let result = fixture.events.insert_many_with(items, options, &mut |_, _| {}).expect("skipped");
    assert_eq!((result.inserted, result.rejected), (3, 3));
    let rejections: Vec<(u64, &str)> =
        result.errors.iter().map(|error| (error.index, &error.detail[..])).collect();
    assert_eq!(
        rejections,
        [
            (2, "key \"d\" occurs twice in the batch, with a different document"),
            (3, "key \"a\": unique index \"by_n\" on n holds the same values for key \"b\""),
            (5, "key \"b\" occurs twice in the batch, with a different document"),
        ]
    );
}
