//! A column file never changes, so it is older than revisions and erasures. Results must not show this, and no erased value may
//! stay in it. `queries.rs` compares results from columns with SQLite.

use std::path::PathBuf;
use std::sync::Arc;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{
    Collection, CollectionOptions, Db, EraseOptions, ErasedRevisions, Options, Tuning, doc,
};

/// Creates 600 records in three stripes, which are short with this memory budget. Twelve records have the
/// kind 7.
fn create_filled_database(disk: &SimDisk) -> (Db, Collection) {
    let tuning = Tuning { ledger_segment_bytes: 32 << 10, ..Tuning::for_memory(4 << 20) };
    let host = Host::simulated(Arc::new(disk.clone()), SimClock::new(0), 1);
    let db = Options::new().host(host).tuning(tuning).open("/db").expect("it opens");
    let options = CollectionOptions::new().revisions(true).set("columns", "kind,name");
    let events = db.create_collection("events", options).expect("a collection");
    let event = |n: i64| {
        let name = format!("name-{n:04}");
        (format!("k{n}"), doc! { "kind": n % 50, "name": name })
    };
    events.insert_many((0..600).map(event)).expect("inserted");
    db.wait_until_idle().expect("the columns are made");
    (db, events)
}

/// Counts the records of kind 7, which must happen in the column.
fn count_kind_7(events: &Collection) -> u64 {
    let find = events.find(doc! { "kind": 7 }).expect("a filter");
    assert_eq!(find.explain().expect("a plan").plan["columns"], serde_json::json!(["kind"]));
    find.count().expect("it succeeds")
}

fn erase(events: &Collection, key: &str, in_background: bool) {
    let revisions = ErasedRevisions::All;
    let reason = "request 17".to_owned();
    events.erase(&[key], &EraseOptions { revisions, reason, in_background }).expect("erased");
}

#[test]
fn a_replaced_revision_is_not_counted() {
    let (_db, events) = create_filled_database(&SimDisk::new());
    assert_eq!(count_kind_7(&events), 12);
    events.put("k57", doc! { "kind": 8 }, None).unwrap();
    assert_eq!(count_kind_7(&events), 11);
}

#[test]
fn an_erased_record_is_not_counted_while_its_column_waits_for_the_removal() {
    let (_db, events) = create_filled_database(&SimDisk::new());
    erase(&events, "k57", true);
    assert_eq!(count_kind_7(&events), 11);
}

#[test]
fn an_erased_value_is_in_no_column() {
    let disk = SimDisk::new();
    let is_in_column = || {
        let is_column = |file: &PathBuf| file.parent().is_some_and(|dir| dir.ends_with("columns"));
        let contains_name =
            |file: PathBuf| disk.read_file(&file).windows(9).any(|it| it == b"name-0123");
        disk.files().into_iter().filter(is_column).any(contains_name)
    };
    let (_db, events) = create_filled_database(&disk);
    assert!(is_in_column());
    erase(&events, "k123", false);
    assert!(!is_in_column());
}
