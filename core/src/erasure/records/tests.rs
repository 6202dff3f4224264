//! Tests of erasures in a whole database: what readers find, what the files contain, and what a crash leaves.

mod personal;

use std::path::PathBuf;
use std::sync::Arc;

use super::*;
use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::{Code, CollectionOptions, Db, Options, doc};

/// A text that occurs only in erased documents.
const SECRET_TEXT: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4";

fn open(disk: &SimDisk, clock: &SimClock, seed: u64) -> Db {
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), seed);
    Options::new().host(host).open("/db").unwrap()
}

/// Settings with which files show texts as they are.
fn uncompressed_options() -> CollectionOptions {
    CollectionOptions::new().set("compression", "none")
}

fn erase(db: &Db, name: &str, keys: &[&str], revisions: ErasedRevisions) -> Result<ErasedRecords> {
    let options = EraseOptions { revisions, reason: "request 17".to_owned(), in_background: false };
    db.database().eraser().erase(name, keys, &options, WriteCaller::default())
}

/// The files that contain [`SECRET_TEXT`].
fn files_with_secret(disk: &SimDisk) -> Vec<PathBuf> {
    let has_secret = |bytes: Vec<u8>| {
        bytes.windows(SECRET_TEXT.len()).any(|part| part == SECRET_TEXT.as_bytes())
    };
    disk.files().into_iter().filter(|file| has_secret(disk.read_file(file))).collect()
}

#[test]
fn a_cancelled_erasure_erases_nothing() {
    let db = open(&SimDisk::new(), &SimClock::new(0), 1);
    let users = db.create_collection("users", uncompressed_options()).unwrap();
    users.insert(("a", doc! { "mail": "a@x" })).unwrap();
    let call = crate::host::suspension::ResumableCall::new(|| {});
    call.cancel();
    let erased = call.run(|| erase(&db, "users", &["a"], ErasedRevisions::All)).unwrap();
    assert_eq!(erased.unwrap_err().code(), Code::Timeout);
    assert!(users.get("a").unwrap().is_some());
}

#[test]
fn an_erased_record_is_gone_from_all_reads_and_files() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = open(&disk, &clock, 1);
    let users = db.create_collection("users", uncompressed_options()).unwrap();
    users
        .create_index(
            "by_mail",
            &["mail"],
            crate::IndexOptions { unique: true, ..Default::default() },
        )
        .unwrap();
    for (key, mail) in [("a", "a@x"), ("b", SECRET_TEXT), ("c", "c@x")] {
        users.insert((key, doc! { "mail": mail, "text": mail })).unwrap();
    }
    assert!(!files_with_secret(&disk).is_empty());
    let receipt = users.prove("b").unwrap();
    let erased = erase(&db, "users", &["b"], ErasedRevisions::Only).unwrap();
    assert_eq!((erased.records, erased.is_removed), (1, true));
    let check = |db: &Db| {
        let users = db.collection("users");
        assert_eq!(users.get("b").unwrap_err().code(), Code::Erased);
        let keys =
            |records: crate::Records| records.map(|record| record.unwrap().key).collect::<Vec<_>>();
        assert_eq!(keys(users.scan(..).iter().unwrap()), ["a", "c"]);
        assert_eq!(users.count().unwrap(), 2);
        assert_eq!(users.history("b").unwrap(), []);
        let by_mail = users.find(doc! { "mail": SECRET_TEXT }).unwrap();
        assert_eq!(by_mail.count().unwrap(), 0);
        let report = db.verify(&Default::default(), &|_, _| ()).unwrap();
        assert_eq!(report.faults, []);
    };
    check(&db);
    assert_eq!(files_with_secret(&disk), Vec::<PathBuf>::new());
    // The key stays taken, and the value of the unique index is free.
    let error = users.insert(("b", doc! {})).unwrap_err();
    assert_eq!(error.code(), Code::DuplicateKey, "{error}");
    users.insert(("d", doc! { "mail": SECRET_TEXT })).unwrap();
    let keys = crate::proof::VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    assert!(crate::check(&receipt, &keys).unwrap().body_matches, "old receipts stay valid");
    let later_receipt = users.prove("b").unwrap();
    assert!(!crate::check(&later_receipt, &keys).unwrap().body_matches);
    db.close().unwrap();
    check_after_reopen(&disk, &clock);
}

fn check_after_reopen(disk: &SimDisk, clock: &SimClock) {
    let db = open(disk, clock, 2);
    let users = db.collection("users");
    assert_eq!(users.get("b").unwrap_err().code(), Code::Erased);
    assert_eq!(users.count().unwrap(), 3);
    assert_eq!(users.find(doc! { "mail": SECRET_TEXT }).unwrap().count().unwrap(), 1);
    assert_eq!(db.verify(&Default::default(), &|_, _| ()).unwrap().faults, []);
}

#[test]
fn revisions_are_erased_one_by_one_or_together() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = open(&disk, &clock, 1);
    let users = db.create_collection("users", uncompressed_options().revisions(true)).unwrap();
    for number in 1..=3 {
        users.put("a", doc! { "number": number }, None).unwrap();
    }
    users.put("b", doc! {}, None).unwrap();
    let error = erase(&db, "users", &["a"], ErasedRevisions::Only).unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert_eq!(
        erase(&db, "users", &["x"], ErasedRevisions::All).unwrap_err().code(),
        Code::NotFound
    );
    assert_eq!(erase(&db, "users", &["a"], ErasedRevisions::One(2)).unwrap().records, 1);
    assert_eq!(users.get("a").unwrap().unwrap().revision, 3);
    let revisions = users.history("a").unwrap();
    assert_eq!(revisions.iter().map(|record| record.revision).collect::<Vec<_>>(), [1, 3]);
    assert_eq!(erase(&db, "users", &["a"], ErasedRevisions::One(3)).unwrap().records, 1);
    assert_eq!(
        users.get("a").unwrap_err().code(),
        Code::Erased,
        "an older revision is not the newest"
    );
    assert_eq!(users.count().unwrap(), 1);
    assert_eq!(users.put("a", doc! { "number": 4 }, None).unwrap().revision, 4);
    assert_eq!(users.count().unwrap(), 2);
    assert_eq!(erase(&db, "users", &["a", "b"], ErasedRevisions::All).unwrap().records, 3);
    assert_eq!(erase(&db, "users", &["a", "b"], ErasedRevisions::All).unwrap().records, 0);
    assert_eq!(users.count().unwrap(), 0);
    assert_eq!(db.verify(&Default::default(), &|_, _| ()).unwrap().faults, []);
    db.close().unwrap();
    let db = open(&disk, &clock, 2);
    assert_eq!(db.collection("users").count().unwrap(), 0);
}
