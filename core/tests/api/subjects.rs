//! Tests finding, exporting and erasing the records about a person, called the subject. The keyword
//! `x-subject` in a schema marks the fields that identify one.
#![allow(clippy::unwrap_used, reason = "a test, its helpers included")]

mod marks;
mod postponed;

use std::sync::Arc;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{
    Code, Collection, CollectionOptions, Db, EraseOptions, Options, SubjectExport, SubjectOptions,
    SubjectOutcome, doc,
};

const ADA: &str = "ada@example.org";

fn simulated_options(disk: &SimDisk, clock: &SimClock, seed: u64) -> Options {
    Options::new().host(Host::simulated(Arc::new(disk.clone()), clock.clone(), seed))
}

fn open_db() -> Db {
    simulated_options(&SimDisk::new(), &SimClock::new(0), 1).open("/db").unwrap()
}

/// Options of a collection whose field `mail` is marked.
fn subject_marked_options() -> CollectionOptions {
    let schema = doc! { "properties": { "mail": { "x-subject": true } } };
    CollectionOptions::new().schema(schema.to_object())
}

/// Puts one revision for each address.
fn put_revisions(collection: &Collection, key: &str, addresses: &[&str]) {
    for address in addresses {
        collection.put(key, doc! { "mail": *address }, None).unwrap();
    }
}

fn revision_numbers(collection: &Collection, key: &str) -> Vec<u64> {
    collection.history(key).unwrap().iter().map(|record| record.revision).collect()
}

/// The keys of the records that an export returns.
fn exported_keys(db: &Db, subject: &str) -> Vec<String> {
    let records = db.export_subject(subject, &SubjectOptions::default()).unwrap().records;
    records.into_iter().map(|record| record.key).collect()
}

#[test]
fn revisions_that_do_not_name_the_person_stay_and_are_reported() {
    let db = open_db();
    let cars = db.create_collection("cars", subject_marked_options().revisions(true)).unwrap();
    put_revisions(&cars, "sold", &["bob@example.org", ADA, "eve@example.org"]);
    put_revisions(&cars, "own", &[ADA]);
    cars.put("own", doc! { "name": "Ada" }, None).unwrap();
    put_revisions(&cars, "other", &["bob@example.org", "eve@example.org"]);
    let export = db.export_subject(ADA, &SubjectOptions::default()).unwrap();
    assert_eq!((export.records.len(), export.other_revisions), (2, 3));

    let report = db.erase_subject(ADA, "request 1").unwrap();
    let collection_report = &report.collections[0];
    assert_eq!((report.records(), collection_report.other_revisions), (2, 3));
    assert_eq!(collection_report.other_revision_keys, ["own", "sold"]);
    assert_eq!(
        (revision_numbers(&cars, "sold"), revision_numbers(&cars, "own")),
        (vec![1, 3], vec![2])
    );
    // Another request with the same reason must not take these revisions along.
    let all_revisions = SubjectOptions { all_revisions: true, ..SubjectOptions::default() };
    let repeated_report =
        db.erase_subject_with("joe@example.org", "request 1", &all_revisions).unwrap();
    assert_eq!(
        (repeated_report.outcome, &repeated_report.collections),
        (SubjectOutcome::Repeated, &report.collections)
    );
}

#[test]
fn all_revisions_of_a_key_are_erased_on_request() {
    let db = open_db();
    let users = db.create_collection("users", subject_marked_options().revisions(true)).unwrap();
    put_revisions(&users, "u1", &["ada@old.example", ADA]);
    users.put("u1", doc! { "name": "Ada" }, None).unwrap();
    put_revisions(&users, "u2", &["bob@example.org"]);
    let all_revisions = SubjectOptions { all_revisions: true, ..SubjectOptions::default() };
    assert_eq!(db.export_subject(ADA, &all_revisions).unwrap().records.len(), 3);
    let report = db.erase_subject_with(ADA, "request 1", &all_revisions).unwrap();
    assert_eq!((report.records(), report.collections[0].other_revisions), (3, 0));
    assert_eq!((revision_numbers(&users, "u1"), revision_numbers(&users, "u2")), (vec![], vec![1]));
}

#[test]
fn a_dry_run_counts_what_the_erasure_then_does() {
    let db = open_db();
    let options = subject_marked_options().revisions(true).personal_keys(true);
    let cars = db.create_collection("cars", options).unwrap();
    put_revisions(&cars, "sold", &["bob@example.org", ADA, "eve@example.org"]);
    put_revisions(&cars, "held", &[ADA]);
    cars.hold("case 7", &["held"], None).unwrap();
    let log_size = cars.describe().unwrap().size;
    let dry_run = SubjectOptions { dry_run: true, ..SubjectOptions::default() };
    let preview = db.erase_subject_with(ADA, "", &dry_run).unwrap();
    assert_eq!(cars.describe().unwrap().size, log_size);
    let report = db.erase_subject(ADA, "request 1").unwrap();
    assert_eq!((preview.erasable(), preview.records(), report.records()), (2, 0, 2));
    for report in [preview, report] {
        assert_eq!(report.outcome, SubjectOutcome::PartlyRetained);
        let other_revisions = report.collections[0].other_revisions;
        assert_eq!((report.retained(), report.earlier_revisions, other_revisions), (1, 1, 1));
    }
}

#[test]
fn only_addresses_match_in_any_letter_case() {
    let db = open_db();
    let users = db.create_collection("users", subject_marked_options()).unwrap();
    let values = ["Ada@Example.ORG", "JÖRG@example.org", "cus_Ab1", "cus_aB1", "kim@example.org"];
    for value in values {
        users.insert((value, doc! { "mail": value })).unwrap();
    }
    assert_eq!(exported_keys(&db, ADA), [values[0]]);
    assert_eq!(exported_keys(&db, "jörg@example.org"), [values[1]]);
    assert!(exported_keys(&db, "\u{212a}im@example.org").is_empty());
    let report = db.erase_subject("cus_Ab1", "request 1").unwrap();
    assert_eq!((report.records(), report.collections[0].other_case), (1, 1));
    assert_eq!(db.erase_subject("nobody", "request 2").unwrap().outcome, SubjectOutcome::NotFound);
}

#[test]
fn records_that_only_mention_the_person_stay_and_are_counted() {
    let db = open_db();
    let schema = doc! { "properties": { "mail": { "x-subject": true } } };
    let options = CollectionOptions::new().schema(schema.to_object()).personal_keys(true);
    let users = db.create_collection("users", options).unwrap();
    for (key, document) in [
        ("exact", doc! { "mail": ADA }),
        ("named", doc! { "mail": "Ada <ada@example.org>" }),
        ("list", doc! { "mail": "bob@example.org, ada@example.org" }),
        ("object", doc! { "mail": { "work": [ADA] } }),
        (ADA, doc! {}),
        ("other", doc! { "mail": "nada@example.org" }),
    ] {
        users.insert((key, document)).unwrap();
    }
    let report = db.erase_subject(ADA, "request 1").unwrap();
    assert_eq!((report.records(), report.collections[0].mentions), (1, 4));
    assert!(report.to_string().contains("within a marked field, which stay: 4"), "{report}");
    assert_eq!(users.count().unwrap(), 5);
}

#[test]
fn keys_that_stay_are_reported_and_a_reason_must_not_name_the_person() {
    let db = open_db();
    let plain = db.create_collection("plain", subject_marked_options().key_field("mail")).unwrap();
    let personal = subject_marked_options().key_field("mail").personal_keys(true);
    let personal = db.create_collection("personal", personal).unwrap();
    let prefixed = db.create_collection("prefixed", subject_marked_options()).unwrap();
    plain.insert(doc! { "mail": ADA }).unwrap();
    personal.insert(doc! { "mail": ADA }).unwrap();
    prefixed.insert(("cart/ada@example.org", doc! { "mail": ADA })).unwrap();
    prefixed.insert(("17", doc! { "mail": ADA })).unwrap();

    let reason = "mail from Ada@example.org.".to_owned();
    let erase_subject_error = db.erase_subject(ADA, &reason).unwrap_err();
    let erase_key_error =
        personal.erase(&[ADA], &EraseOptions { reason, ..Default::default() }).unwrap_err();
    for error in [erase_subject_error, erase_key_error] {
        assert!(error.code() == Code::InvalidArgument && !error.detail().contains('@'), "{error}");
    }
    db.erase_subject("17", "request 2026-17").unwrap();
    let report = db.erase_subject(ADA, "request 1").unwrap();
    let lasting_key_counts: Vec<u64> =
        report.collections.iter().map(|collection_report| collection_report.lasting_keys).collect();
    assert_eq!((report.records(), lasting_key_counts), (4, vec![0, 1, 1]));
}

#[test]
fn a_large_export_has_each_record_on_one_page() {
    let first = open_db();
    let second = open_db();
    let text = "x".repeat(3 << 20);
    for (db, name) in [(&first, "a"), (&second, "b"), (&first, "c")] {
        let collection = db.create_collection(name, subject_marked_options()).unwrap();
        for key in ["1", "2"] {
            collection.insert((key, doc! { "mail": ADA, "text": text.as_str() })).unwrap();
        }
    }
    // The two databases answer like two groups of a cluster.
    let mut options = SubjectOptions::default();
    let mut pages = Vec::new();
    while pages.is_empty() || options.cursor.is_some() {
        let parts = [&first, &second].map(|db| db.export_subject(ADA, &options).unwrap());
        let page = SubjectExport::combined(parts.into()).unwrap();
        pages.push(
            page.records
                .iter()
                .map(|it| format!("{}{} ", it.collection, it.key))
                .collect::<String>(),
        );
        options.cursor = page.cursor;
    }
    assert_eq!(pages, ["a1 a2 b1 b2 c1 ", "c2 "]);
}

#[test]
fn white_space_and_decomposed_letters_do_not_hide_a_record() {
    let db = open_db();
    let users = db.create_collection("users", subject_marked_options()).unwrap();
    users.insert(("space", doc! { "mail": " ada@example.org\t" })).unwrap();
    users.insert(("composed", doc! { "mail": "jos\u{e9}@example.org" })).unwrap();
    users.insert(("decomposed", doc! { "mail": "JOSE\u{301}@example.org" })).unwrap();
    for subject in [ADA, "\u{feff}ada@example.org\r"] {
        assert_eq!(exported_keys(&db, subject), ["space"]);
    }
    for subject in ["jos\u{e9}@example.org", "jose\u{301}@example.org"] {
        assert_eq!(exported_keys(&db, subject), ["composed", "decomposed"]);
    }
    assert_eq!(db.erase_subject(" \r", "request 1").unwrap_err().code(), Code::InvalidArgument);
}
