//! Tests of versions and paginated histories after the erasure of personal keys, and of non-blocking queries.
//! A personal key is a record key that is erased together with its documents.

use super::pagination::Revisions;
use super::version::{self, KnownRevision, PutCondition};
use crate::host::non_blocking::try_non_blocking;
use crate::{
    Code, Collection, CollectionOptions, Db, Document, EraseOptions, ErasedRevisions, doc,
};

fn create_people_db() -> (Db, Collection) {
    let db = Db::open(":memory:").unwrap();
    let options = CollectionOptions::new().personal_keys(true).revisions(true);
    let people = db.create_collection("people", options).unwrap();
    (db, people)
}

fn erase_key_a(people: &Collection, revisions: ErasedRevisions) {
    let options = EraseOptions { revisions, reason: "request 17".to_owned(), in_background: false };
    people.erase(&["a"], &options).unwrap();
}

fn numbered_document(number: i64) -> Document {
    doc! { "number": number }
}

#[test]
fn the_version_of_an_erased_record_does_not_match_a_new_one_with_the_same_key() {
    let (db, people) = create_people_db();
    let newest_version = || {
        let found = version::get(db.database(), "people", "a", None).unwrap();
        KnownRevision::Version(found.unwrap().1)
    };
    let put = |condition: PutCondition| {
        let document = numbered_document(2);
        version::put_if(db.database(), "people", "a", document, &condition, None, &None)
    };
    people.put("a", numbered_document(1), None).unwrap();
    let old_version = newest_version();
    erase_key_a(&people, ErasedRevisions::All);
    for is_recreated in [false, true] {
        if is_recreated {
            assert_eq!(people.put("a", numbered_document(1), None).unwrap().revision, 1);
        }
        let error = put(PutCondition::OneOf(vec![old_version])).unwrap_err();
        assert_eq!(error.code(), Code::PreconditionFailed, "{error}");
    }
    assert_eq!(put(PutCondition::OneOf(vec![old_version, newest_version()])).unwrap().revision, 2);
    assert_eq!(put(PutCondition::NoneOf(vec![old_version])).unwrap().revision, 3);
}

#[test]
fn a_history_that_is_read_in_parts_continues_after_an_erased_revision() {
    let (db, people) = create_people_db();
    for number in 1..=3 {
        people.put("a", numbered_document(number), None).unwrap();
    }
    let read =
        |cursor: Option<&str>| Revisions::of_key(db.database(), "people", "a", cursor).unwrap();
    let mut revisions = read(None);
    let first = revisions.next().unwrap().unwrap();
    let cursor = revisions.cursor_of(first.seq, first.timestamp.micros());
    let remaining = || {
        let remaining = read(Some(&cursor)).map(|record| record.unwrap().revision);
        remaining.collect::<Vec<_>>()
    };
    assert_eq!(remaining(), [2, 3]);
    erase_key_a(&people, ErasedRevisions::One(1));
    assert_eq!(remaining(), [2, 3]);
    erase_key_a(&people, ErasedRevisions::All);
    assert!(remaining().is_empty());
}

#[test]
fn only_a_short_query_by_an_index_is_answered_without_blocking_and_counted() {
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.create_index("by_user", &["user"], Default::default()).unwrap();
    events.insert_many((0..30_000).map(|n| doc! { "user": n % 10 })).unwrap();
    events.insert(doc! { "user": 10, "text": "x".repeat(300_000) }).unwrap();
    assert_eq!(events.find(doc! { "user": 1 }).unwrap().all().unwrap().len(), 3000);
    let non_blocking_count = |filter: Document, limit: u64| {
        try_non_blocking(|| events.find(filter)?.limit(limit).all()).map(|all| all.unwrap().len())
    };
    assert_eq!(non_blocking_count(doc! { "user": 1 }, 100), Some(100));
    assert_eq!(non_blocking_count(doc! { "user": 1 }, 101), None);
    assert_eq!(non_blocking_count(doc! { "other": 1 }, 1), None);
    assert_eq!(non_blocking_count(doc! { "user": 1, "other": 1 }, 1), None);
    assert_eq!(non_blocking_count(doc! { "user": 10 }, 1), None);
    assert_eq!(non_blocking_count(doc! { "user": 11, "text": { "$regex": "x" } }, 1), None);
    assert_eq!(events.stats().unwrap().operations["find"].count, 2);
}
