//! A consumer reads a log, stores its position and continues there later. If the log has been replaced since, the
//! position must be rejected, because the result could lack records.

#![allow(clippy::disallowed_methods)] // The threads and time of a test are outside the engine.

use std::path::Path;
use std::time::Duration;

use blockdb::{Code, Collection, Db, LogBound, LogPosition, Options, Record, Result, doc};

fn insert(events: &Collection, keys: &[&str]) -> Vec<Record> {
    let insert = |key: &&str| events.insert((*key, doc! {})).expect("inserted");
    keys.iter().map(insert).collect()
}

fn keys(records: impl Iterator<Item = Result<Record>>) -> Vec<String> {
    records.map(|record| record.expect("readable").key).collect()
}

/// Checks the error code, and that the message contains the way to start again.
fn assert_refused<T>(result: Result<T>) {
    let error = result.err().expect("the place is of another log");
    assert_eq!(error.code(), Code::PreconditionFailed, "{error}");
    assert!(error.detail().contains("start again after"), "{error}");
}

/// Returns every form of position that a consumer can store after the record `key`: positions in the log and its
/// cursor.
fn resume_positions(db: &Db, events: &Collection, key: &str) -> (Vec<LogBound>, String) {
    let record = events.get(key).expect("readable").expect("there");
    let event = db.changes("", None).expect("a feed").map(|event| event.expect("readable"));
    let cursor = event.last().expect("an event").cursor;
    let position_texts = [LogBound::from(&record).to_string(), cursor.clone()];
    (position_texts.map(|text| LogBound::parse(&text).expect("a place")).to_vec(), cursor)
}

/// Returns a database and its restored copy. The backup contains `old`. The original then wrote `lost-*` and `read`.
fn original_and_restored(dir: &Path) -> (Db, Db) {
    let db = Db::open(dir.join("db")).expect("opens");
    let events = db.create_collection("events", Default::default()).expect("made");
    insert(&events, &["old"]);
    db.backup(dir.join("backup")).expect("a backup");
    insert(&events, &["lost-1", "lost-2", "lost-3", "lost-4", "lost-5", "read"]);
    blockdb::restore(dir.join("backup"), dir.join("restored"), &[]).expect("restored");
    let restored_db = Db::open(dir.join("restored")).expect("opens");
    (db, restored_db)
}

#[test]
fn a_restored_log_refuses_positions_after_its_backup_and_accepts_earlier_ones() {
    let dir = tempfile::tempdir().expect("a folder");
    let (db, restored_db) = original_and_restored(dir.path());
    let events = db.collection("events");
    let (positions, cursor) = resume_positions(&db, &events, "read");
    let bare_seq = LogPosition::Seq(events.get("read").expect("readable").expect("there").seq);
    let restored = restored_db.collection("events");
    // The position is tested while the restored log is shorter, and again once it is longer.
    for new_keys in
        [&["new-0"][..], &["new-1", "new-2", "new-3", "new-4", "new-5", "new-6", "new-7"]]
    {
        insert(&restored, new_keys);
        if new_keys.len() == 1 {
            assert_refused(restored.revisions(Some(bare_seq), None));
            assert_refused(restored.watch(Some(bare_seq)));
        }
        for position in &positions {
            assert_refused(restored.revisions(*position, None));
            assert_refused(restored.revisions(None, *position));
            assert_refused(restored.watch(*position));
        }
        assert_refused(restored_db.changes("", Some(&cursor)));
        assert_refused(restored_db.watch("", Some(&cursor)));
    }
    let (positions, _) = resume_positions(&restored_db, &restored, "old");
    assert_eq!(keys(restored.revisions(positions[0], None).expect("common"))[0], "new-0");
    // A position of the original database still works there.
    insert(&events, &["later"]);
    let later = db
        .changes("", Some(&cursor))
        .expect("its own")
        .map(|event| Ok(event?.into_record().unwrap()));
    assert_eq!(keys(later), ["later"]);
}

#[test]
fn the_cursor_of_a_page_is_refused_in_the_restored_log() {
    let dir = tempfile::tempdir().expect("a folder");
    let (db, restored_db) = original_and_restored(dir.path());
    let read_page = |db: &Db, cursor: Option<&str>| {
        db.collection("events").find(doc! {}).expect("a query").page(2, cursor)
    };
    let cursor = read_page(&db, None).expect("a page").next_cursor.expect("there are more");
    // The restored log becomes longer than the original.
    insert(&restored_db.collection("events"), &["a", "b", "c", "d", "e", "f", "g", "h"]);
    let error = read_page(&restored_db, Some(&cursor)).expect_err("the cursor is of another log");
    assert_eq!(error.code(), Code::InvalidArgument, "{error}");
    assert_eq!(read_page(&db, Some(&cursor)).expect("its own log").records.len(), 2);
}

#[test]
fn a_position_of_a_dropped_collection_is_refused_in_its_successor() {
    let dir = tempfile::tempdir().expect("a folder");
    let db = Db::open(dir.path()).expect("opens");
    let events = db.create_collection("events", Default::default()).expect("made");
    insert(&events, &["a", "b"]);
    let (positions, cursor) = resume_positions(&db, &events, "b");
    for purge in [false, true] {
        db.drop_collection("events", purge).expect("dropped");
        db.create_collection("events", Default::default()).expect("made again");
        insert(&events, &["c", "d", "e"]);
        for position in &positions {
            assert_refused(events.revisions(*position, None));
            assert_refused(events.watch(*position));
        }
        // A feed of all collections returns the drops and the new records.
        let all = db.changes("", Some(&cursor)).expect("one order");
        let mut commits = blockdb::commits(all).map(|commit| commit.expect("a commit"));
        assert!(commits.next().expect("the drop").removals[0].is_whole_collection());
        assert_eq!(keys(commits.flat_map(|commit| commit.records).map(Ok)), ["c", "d", "e"]);
    }
}

#[test]
fn a_position_in_every_form_resumes_after_its_record() {
    let dir = tempfile::tempdir().expect("a folder");
    let db = Db::open(dir.path()).expect("opens");
    let events = db.create_collection("events", Default::default()).expect("made");
    events.insert_many((0..3).map(|n| (format!("e-{n}"), doc! {}))).expect("one batch, one time");
    let mut feed = events.watch(Some(LogPosition::Seq(0))).expect("a feed");
    let event = feed.next_within(Duration::from_secs(5)).expect("a feed").expect("e-0");
    let record = event.record().unwrap();
    for position in
        [record.seq.to_string(), LogBound::from(record).to_string(), event.cursor.clone()]
    {
        let bound = LogBound::parse(&position).expect("a place");
        assert_eq!(
            keys(events.revisions(bound, None).expect("its log")),
            ["e-1", "e-2"],
            "{position}"
        );
    }
    // Positions that name a record can also start a feed of many collections.
    for cursor in [LogBound::from(record).to_string(), event.cursor.clone()] {
        let all = db
            .changes("", Some(&cursor))
            .expect("a feed")
            .map(|event| Ok(event?.into_record().unwrap()));
        assert_eq!(keys(all), ["e-1", "e-2"], "{cursor}");
    }
    assert_eq!(
        db.changes("", Some("1")).err().expect("no collection").code(),
        Code::InvalidArgument
    );
}

/// Creates a database with `events`, closes it and opens it again. Read-only processes then see the collection while
/// this one writes.
fn create_and_reopen(dir: &Path, options: blockdb::CollectionOptions) -> Db {
    let db = Db::open(dir).expect("opens");
    insert(&db.create_collection("events", options).expect("made"), &["before"]);
    db.close().expect("closes");
    Db::open(dir).expect("opens again")
}

#[test]
fn a_read_only_process_continues_at_positions_that_are_not_sealed_yet() {
    let dir = tempfile::tempdir().expect("a folder");
    let options = blockdb::CollectionOptions::new().seal_interval_ms(0);
    let db = create_and_reopen(dir.path(), options);
    let events = db.collection("events");
    let reader = Options::new().read_only(true).open(dir.path()).expect("opens beside");
    let reader_events = reader.collection("events");
    let newest = insert(&events, &["a", "b"]).remove(1);
    for position in [LogBound::from(Some(LogPosition::Seq(newest.seq))), LogBound::from(&newest)] {
        assert_eq!(
            keys(reader_events.revisions(position, None).expect("a known position")),
            [""; 0]
        );
    }
    let position = LogBound::from(&newest).to_string();
    assert_eq!(reader.changes("", Some(&position)).expect("a known position").count(), 0);
    let mut feed = reader_events.watch(&newest).expect("a known position");
    insert(&events, &["c"]);
    events.seal().expect("sealed");
    let event = feed.next_within(Duration::from_secs(20)).expect("a feed").expect("it comes");
    assert_eq!(event.into_record().unwrap().key, "c");
    assert_refused(reader_events.revisions(Some(LogPosition::Seq(99)), None));
    assert_refused(reader.changes("", Some("99@2026-01-31T12:00:00Z")));
}

#[test]
fn a_watch_on_a_database_opened_read_only_follows_the_process_that_writes() {
    let dir = tempfile::tempdir().expect("a folder");
    let db = create_and_reopen(dir.path(), Default::default());
    let events = db.collection("events");
    let reader = Options::new().read_only(true).open(dir.path()).expect("opens beside");
    let mut collection_feed = reader.collection("events").watch(None).expect("a feed");
    let mut database_feed = reader.watch("", None).expect("a feed");
    assert!(collection_feed.next_within(Duration::ZERO).expect("a feed").is_none());
    for key in ["a", "b"] {
        insert(&events, &[key]);
        for feed in [&mut collection_feed, &mut database_feed] {
            let event =
                feed.next_within(Duration::from_secs(20)).expect("a feed").expect("it comes");
            assert_eq!(event.into_record().unwrap().key, key);
        }
    }
    reader.close().expect("it closes");
    assert_eq!(
        collection_feed.next_within(Duration::ZERO).expect_err("closed").code(),
        Code::Closed
    );
}
