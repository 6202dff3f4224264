//! Tests of erasing by person, of legal holds, and of retention periods.

use std::sync::Arc;
use std::time::Duration;

use blockdb_test_support::wait;

use super::SubjectOutcome;
use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::{Code, CollectionOptions, Db, EraseOptions, Options, doc};

const DAY_US: u64 = 86_400_000_000;

fn open() -> (Db, SimClock) {
    let clock = SimClock::new(0);
    let host = Host::simulated(Arc::new(SimDisk::new()), clock.clone(), 1);
    (Options::new().host(host).open("/db").unwrap(), clock)
}

fn erase_options(reason: &str) -> EraseOptions {
    EraseOptions { reason: reason.to_owned(), ..EraseOptions::default() }
}

#[test]
fn an_erasure_covers_the_transaction_that_it_waits_for_and_no_later_update_can_copy_the_person() {
    for personal_keys in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        let schema = doc! { "properties": { "owner": { "x-subject": true } } }.to_object();
        let options = || CollectionOptions::new().schema(schema.clone());
        let account_options = options().revisions(true).personal_keys(personal_keys);
        let accounts = db.create_collection("accounts", account_options).unwrap();
        let journal = db.create_collection("journal", options()).unwrap();
        accounts.insert(("a", doc! { "owner": "ada", "cents": 0 })).unwrap();
        let deposit = db.begin(Default::default()).unwrap();
        deposit.collection("accounts").put("a", doc! { "owner": "ada", "cents": 1 }, None).unwrap();
        deposit.collection("journal").insert(doc! { "owner": "ada" }).unwrap();
        let waiting_count = || db.database().locks.stats().waiting_owner_count;
        std::thread::scope(|scope| {
            let erasure = scope.spawn(|| db.erase_subject("ada", "request 17"));
            wait::until("the erasure waits", || waiting_count() == 1);
            let next_update =
                scope.spawn(|| db.transaction(|tx| tx.collection("accounts").get_for_update("a")));
            wait::until("the update waits", || waiting_count() == 2);
            deposit.commit().unwrap();
            match next_update.join().unwrap() {
                Ok(record) => assert_eq!(record, None),
                Err(error) => assert_eq!(error.code(), Code::Erased),
            }
            let report = erasure.join().unwrap().unwrap();
            assert_eq!(
                (report.outcome, report.found, report.records()),
                (SubjectOutcome::Erased, 3, 3)
            );
        });
        assert_eq!(journal.count().unwrap(), 0);
    }
}

#[test]
fn everything_about_a_person_is_erased_and_reported() {
    let (db, _) = open();
    let schema = doc! { "properties": { "customer": { "x-subject": true } } };
    let subject_options = || CollectionOptions::new().schema(schema.try_to_object().unwrap());
    let orders = db.create_collection("orders", subject_options()).unwrap();
    let letters = db.create_collection("letters", subject_options().revisions(true)).unwrap();
    let other = db.create_collection("other", Default::default()).unwrap();
    orders.insert(("1", doc! { "customer": "ada", "total": 5 })).unwrap();
    orders.insert(("2", doc! { "customer": "bob", "total": 6 })).unwrap();
    letters.put("l", doc! { "customer": "ada" }, None).unwrap();
    letters.put("l", doc! { "customer": "bob" }, None).unwrap();
    other.insert(("1", doc! { "customer": "ada" })).unwrap();

    let report = db.erase_subject("ada", "request 17").unwrap();
    assert_eq!(report.records(), 2);
    assert_eq!(report.not_searched, ["other"]);
    assert_eq!(orders.get("1").unwrap_err().code(), Code::Erased);
    assert!(orders.get("2").unwrap().is_some());
    assert_eq!(letters.history("l").unwrap().len(), 1, "only the older revision is about ada");
    let text = report.to_string();
    assert!(text.contains("request 17") && !text.contains("ada"), "{text}");

    // A repetition finds nothing, and its report has the same erasures.
    let second_report = db.erase_subject("ada", "request 17").unwrap();
    assert_eq!(second_report.collections, report.collections);
}

#[test]
fn a_mark_finds_a_field_with_dots_in_each_form_that_a_query_finds() {
    let schemas = [
        doc! { "properties": { "a.b.c": { "x-subject": true } } },
        doc! { "properties": { "a": { "properties": { "b.c": { "x-subject": true } } } } },
        doc! { "properties": { "a.b": { "properties": { "c": { "x-subject": true } } } } },
        doc! { "properties": { "a": { "properties": { "b": { "properties": { "c": { "x-subject": true } } } } } } },
    ];
    let documents = [
        doc! { "a.b.c": "ada" },
        doc! { "a": { "b.c": "ada" } },
        doc! { "a.b": { "c": "ada" } },
        doc! { "a": [{ "b": { "c": ["ada"] } }] },
        doc! { "a": "ada", "a.b": "ada", "a.b.c.d": "ada", "a.bc": "ada", "b.c": "ada", "c": "ada" },
        doc! { "x": { "a.b.c": "ada" }, "a": { "x": { "b.c": "ada" }, "c": "ada" } },
    ];
    for schema in schemas {
        let (db, _) = open();
        let subject_options = CollectionOptions::new().schema(schema.try_to_object().unwrap());
        let logs = db.create_collection("logs", subject_options).unwrap();
        for document in &documents {
            logs.insert(document.clone()).unwrap();
        }
        let count_matches = || logs.find(doc! { "a.b.c": "ada" }).unwrap().iter().unwrap().count();
        assert_eq!(count_matches(), 4);
        assert_eq!(db.erase_subject("ada", "request 1").unwrap().records(), 4, "{schema:?}");
        assert_eq!(count_matches(), 0);
    }
}

#[test]
fn a_subject_matches_only_the_number_that_is_written_the_same() {
    let (db, _) = open();
    let schema = doc! { "properties": { "customer": { "x-subject": true } } };
    let subject_options = CollectionOptions::new().schema(schema.try_to_object().unwrap());
    let orders = db.create_collection("orders", subject_options).unwrap();
    orders.insert(("text", doc! { "customer": "007" })).unwrap();
    orders.insert(("number", doc! { "customer": 7 })).unwrap();
    assert_eq!(db.erase_subject("+7", "request 1").unwrap().records(), 0);
    assert_eq!(db.erase_subject("007", "request 2").unwrap().records(), 1);
    assert!(orders.get("number").unwrap().is_some());
    assert_eq!(db.erase_subject("7", "request 3").unwrap().records(), 1);
}

#[test]
fn a_report_names_dropped_collections_that_still_have_their_documents() {
    let (db, _) = open();
    for (name, purge) in [("old", false), ("old", false), ("purged", true)] {
        let collection = db.create_collection(name, Default::default()).unwrap();
        collection.insert(doc! { "customer": "ada" }).unwrap();
        db.drop_collection(name, purge).unwrap();
    }
    let report = db.erase_subject("ada", "request 17").unwrap();
    assert_eq!(report.not_searched, ["old (dropped)"]);
    assert!(report.to_string().contains("old (dropped)"));
}

#[test]
fn a_legal_hold_prevents_erasing_and_dropping() {
    let (db, _) = open();
    let invoices = db.create_collection("invoices", Default::default()).unwrap();
    for key in ["a", "b", "c"] {
        invoices.insert((key, doc! { "name": key })).unwrap();
    }
    invoices.hold("case 7", &["a"], Some(&doc! { "name": "b" })).unwrap();
    for key in ["a", "b"] {
        let error = invoices.erase(&[key], &erase_options("request")).unwrap_err();
        assert_eq!(error.code(), Code::Retained, "{error}");
    }
    assert_eq!(invoices.erase(&["c"], &erase_options("request")).unwrap().records, 1);
    assert_eq!(db.drop_collection("invoices", true).unwrap_err().code(), Code::Retained);
    assert_eq!(invoices.holds().unwrap().len(), 1);
    invoices.release("case 7").unwrap();
    assert_eq!(invoices.erase(&["a", "b"], &erase_options("request")).unwrap().records, 2);
    db.drop_collection("invoices", true).unwrap();
}

#[test]
fn records_are_kept_for_the_minimum_and_erased_after_the_maximum() {
    let (db, clock) = open();
    let options = CollectionOptions::new().set("retain_min_days", 10).set("retain_max_days", 20);
    let logs = db.create_collection("logs", options).unwrap();
    logs.insert(("old", doc! {})).unwrap();
    let error = logs.erase(&["old"], &erase_options("request")).unwrap_err();
    assert_eq!(error.code(), Code::Retained, "{error}");
    let lower_minimum = [("retain_min_days".to_owned(), crate::Value::Int(1))];
    assert_eq!(
        db.database().configure("logs", &lower_minimum, &None).unwrap_err().code(),
        Code::Retained
    );

    clock.advance_us(15 * DAY_US);
    logs.insert(("new", doc! {})).unwrap();
    assert_eq!(logs.due(4).unwrap().records, 0);
    assert_eq!(logs.due(6).unwrap().records, 1);
    clock.advance_us(6 * DAY_US);
    let shard = &db.database().shard;
    // The duration is the time for which dropped collections are retained.
    shard.purger.expire_and_purge(shard, Duration::from_secs(16 * 24 * 3600)).unwrap();
    assert_eq!(logs.get("old").unwrap_err().code(), Code::Erased);
    assert!(logs.get("new").unwrap().is_some());
}

#[test]
fn subjects_holds_and_soft_deleted_records_are_found_in_arrays_of_objects() {
    let (db, _) = open();
    let guest = doc! { "properties": { "name": { "x-subject": true } } }.to_object();
    let schema = doc! { "properties": { "guests": { "items": guest } } }.to_object();
    let options = CollectionOptions::new().schema(schema).set("ended_field", "guests.left");
    let visits = db.create_collection("visits", options).unwrap();
    visits.insert(("1", doc! { "guests": [{ "name": "bob" }, { "name": "ada" }] })).unwrap();
    visits.insert(("2", doc! { "guests": [{ "name": "ada" }, { "name": "eve" }] })).unwrap();
    visits.insert(("3", doc! { "guests": [{ "name": "bob", "left": true }] })).unwrap();
    assert_eq!((visits.count().unwrap(), visits.scan(..).all().unwrap().len()), (2, 2));
    visits.hold("case 7", &[], Some(&doc! { "guests.name": "eve" })).unwrap();
    let report = db.erase_subject("ada", "request 17").unwrap();
    assert_eq!((report.records(), report.collections[0].retained), (1, 1));
    assert_eq!(visits.get("1").unwrap_err().code(), Code::Erased);
}
