//! The commits and removals of feeds, and feeds on a disk whose reads fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::disk::simulated::{DiskFault, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{
    Code, CollectionOptions, Commit, Db, EraseOptions, ErasedRevisions, FeedQuery, LogBound,
    Options, RemovalKind, doc,
};

#[test]
fn a_watch_skips_no_event_after_a_failed_read() {
    let disk = SimDisk::new();
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(1_700_000_000_000_000), 1);
    let open = || Options::new().host(host.clone()).open("/data").unwrap();
    let keys: Vec<String> = (0..40).map(|number| format!("key{number}")).collect();
    let db = open();
    let options = CollectionOptions::default().block_records(5);
    let events = db.create_collection("events", options).unwrap();
    for key in &keys {
        events.insert((key.as_str(), doc! {})).unwrap();
    }
    db.close().unwrap();

    // Each run starts with an empty cache, and a later read fails.
    disk.set_reads_can_fail(true);
    for reads_before_failure in 0.. {
        let db = open();
        let mut watch = db.collection("events").watch(0u64).unwrap();
        let failing_read = disk.op_count() + reads_before_failure;
        disk.fail_at_op(failing_read, DiskFault::Once(std::io::ErrorKind::Other));
        let pages = (0..3).flat_map(|_| watch.next_batch(Duration::ZERO).unwrap_or_default());
        let received: Vec<String> =
            pages.map(|event| event.into_record().unwrap().key.to_string()).collect();
        assert_eq!(received, keys, "after {reads_before_failure} reads");

        let has_failed = disk.op_count() > failing_read;
        disk.clear_faults();
        db.close().unwrap();
        if !has_failed {
            assert!(reads_before_failure > 0, "the watch reads from the disk");
            break;
        }
    }
}

fn all_commits(db: &Db, after: Option<&str>) -> blockdb::Result<Vec<Commit>> {
    blockdb::commits(db.changes("", after)?).collect()
}

#[test]
fn concurrent_transactions_arrive_whole_and_alone() {
    const THREADS: i64 = 4;
    const TRANSFERS: i64 = 50;
    let db = Db::open(":memory:").unwrap();
    for name in ["debits", "credits"] {
        db.create_collection(name, Default::default()).unwrap();
    }
    let watch = db.watch("", None).unwrap();
    let transfer = |number: i64| {
        db.transaction(|tx| {
            tx.collection("debits").insert(doc! { "number": number })?;
            tx.collection("credits").insert(doc! { "number": number }).map(drop)
        })
    };
    let live: Vec<Commit> = std::thread::scope(|scope| {
        for thread in 0..THREADS {
            scope.spawn(move || {
                (0..TRANSFERS).for_each(|it| transfer(thread * TRANSFERS + it).unwrap())
            });
        }
        blockdb::commits(watch).take((THREADS * TRANSFERS) as usize).map(Result::unwrap).collect()
    });
    for commit in &live {
        let [first, second] = &commit.records[..] else { panic!("{commit:?}") };
        assert_eq!(first.document, second.document);
    }
    assert_eq!(all_commits(&db, None).unwrap(), live);
    assert_eq!(all_commits(&db, Some(&live[16].cursor)).unwrap(), live[17..]);
}

#[test]
fn a_replay_does_not_end_with_an_older_revision_of_an_erased_key() {
    let db = Db::open(":memory:").unwrap();
    let rights =
        db.create_collection("rights", CollectionOptions::default().revisions(true)).unwrap();
    for key in ["ada", "bo"] {
        rights.put(key, doc! { "admin": true }, None).unwrap();
        rights.put(key, doc! { "admin": false }, None).unwrap();
    }
    for (key, revision) in [("ada", 2), ("bo", 1)] {
        let revisions = ErasedRevisions::One(revision);
        let options =
            EraseOptions { reason: "request 17".to_owned(), revisions, ..Default::default() };
        rights.erase(&[key], &options).unwrap();
    }
    let mut view = BTreeMap::new();
    for Commit { removals, records, .. } in all_commits(&db, None).unwrap() {
        view.retain(|key, _| !removals.iter().any(|it| it.gone_keys.contains(key)));
        view.extend(records.into_iter().map(|it| (it.key, it.revision)));
    }
    assert_eq!(view, BTreeMap::from([("bo".to_owned(), 2)]));
}

#[test]
fn a_removal_passes_any_filter_and_has_no_personal_key() {
    let db = Db::open(":memory:").unwrap();
    let users =
        db.create_collection("users", CollectionOptions::default().personal_keys(true)).unwrap();
    let record = users.insert(("ada@example.com", doc! { "plan": "free" })).unwrap();
    let options = EraseOptions { reason: "request 17".to_owned(), ..Default::default() };
    users.erase(&["ada@example.com"], &options).unwrap();
    db.drop_collection("users", false).unwrap();
    let query = FeedQuery::prefix("").filter(doc! { "plan": "paid" }).unwrap();
    let kinds =
        blockdb::commits(db.changes_with(&query).unwrap()).flat_map(|it| it.unwrap().removals);
    assert_eq!(kinds.map(|it| it.kind).collect::<Vec<_>>(), [RemovalKind::Drop]);

    let users =
        db.create_collection("users", CollectionOptions::default().personal_keys(true)).unwrap();
    let mut watch = db.watch_with(&query).unwrap();
    users.insert(("ada@example.com", record.document)).unwrap();
    users.erase(&["ada@example.com"], &options).unwrap();
    let json = watch.next().unwrap().unwrap().to_json();
    assert!(json.contains(r#""positions":[[1,1]]"#) && !json.contains("ada"), "{json}");
}

#[test]
fn an_empty_cursor_is_refused() {
    let db = Db::open(":memory:").unwrap();
    let error = db.watch("", Some("")).unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.detail().contains("start") && error.detail().contains("now"), "{error}");
}

#[test]
fn a_feed_that_was_away_during_a_drop_gets_it_before_its_error() {
    let db = Db::open(":memory:").unwrap();
    db.create_collection("notes", Default::default()).unwrap().insert(doc! {}).unwrap();
    let cursor = all_commits(&db, None).unwrap().remove(0).cursor;
    db.drop_collection("notes", true).unwrap();
    let query = FeedQuery::collection("notes").after(LogBound::parse(&cursor).unwrap());
    let live = Box::new(db.watch_with(&query).unwrap());
    for events in [db.changes_with(&query).unwrap(), live] {
        let mut commits = blockdb::commits(events);
        assert_eq!(commits.next().unwrap().unwrap().removals[0].kind, RemovalKind::Purge);
        assert_eq!(commits.next().unwrap().unwrap_err().code(), Code::CollectionNotFound);
    }
}
