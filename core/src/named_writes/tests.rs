//! Tests of what the database stores of a name, and of repetitions in special collections and after partial restores.

use std::sync::Arc;

use super::NAMES_COLLECTION;
use crate::disk::simulated::SimDisk;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::{
    Code, CollectionOptions, Db, EraseOptions, OperationList, Options, Reason, RequestId,
    TransactionOptions, doc,
};

fn id(name: &str) -> RequestId {
    RequestId::from_name(name).unwrap()
}

fn options(disk: &SimDisk, seed: u64) -> Options {
    let clock = SimClock::new(1_700_000_000_000_000 + seed as i64 * 1_000_000);
    Options::new().host(Host::simulated(Arc::new(disk.clone()), clock, seed))
}

/// A database with the collections `payments` and `notes`.
fn open(disk: &SimDisk, seed: u64) -> Db {
    let db = options(disk, seed).open("/db").unwrap();
    for name in ["payments", "notes"] {
        db.create_collection(name, CollectionOptions::new()).unwrap();
    }
    db
}

/// The keys and documents of all names.
fn stored_names(db: &Db) -> Vec<String> {
    let records = db.collection(NAMES_COLLECTION).scan(..).all().unwrap();
    let names = records.into_iter().filter(|record| record.key != "secret");
    names.map(|record| format!("{} {}", record.key, record.document.to_json())).collect()
}

#[test]
fn a_name_is_stored_as_a_keyed_hash_without_the_key_and_the_document_of_its_write() {
    let [first, second] = [1, 2].map(|seed| {
        let disk = SimDisk::new();
        let db = open(&disk, seed);
        let item = ("the-key", doc! { "text": "the-content" });
        db.collection("payments").insert_once(item, &id("the-name")).unwrap();
        let is_in_a_file = |text: &[u8]| {
            let has_text = |bytes: Vec<u8>| bytes.windows(text.len()).any(|it| it == text);
            disk.files().iter().any(|path| has_text(disk.read_file(path)))
        };
        assert!(is_in_a_file(b"the-content"));
        assert!(!is_in_a_file(b"the-name") && !is_in_a_file(&id("the-name").lane));
        let [name] = <[String; 1]>::try_from(stored_names(&db)).unwrap();
        assert!(!name.contains("the-"), "{name}");
        name
    });
    assert_ne!(first[..32], second[..32], "each database has its own secret");
}

#[test]
fn the_names_are_in_no_list_or_feed_and_no_caller_can_change_them() {
    let db = open(&SimDisk::new(), 1);
    db.collection("payments").insert_once(doc! {}, &id("a")).unwrap();
    assert_eq!(db.collections("").unwrap().len(), 2);
    assert_eq!(db.changes("", None).unwrap().count(), 1);
    let names = db.collection(NAMES_COLLECTION);
    let erasure = EraseOptions { reason: "request 1".to_owned(), ..EraseOptions::default() };
    assert!(names.insert(doc! {}).is_err());
    assert!(db.transaction(|tx| tx.collection(NAMES_COLLECTION).insert(doc! {})).is_err());
    assert!(names.erase(&["secret"], &erasure).is_err());
    assert!(db.drop_collection(NAMES_COLLECTION, true).is_err());
    assert_eq!(names.count().unwrap(), 2);
}

#[test]
fn a_transaction_without_writes_leaves_its_name_free() {
    let db = open(&SimDisk::new(), 1);
    for options in [TransactionOptions::read_only(), TransactionOptions::default()] {
        let tx = db.begin_once(options, &id("a")).unwrap();
        assert_eq!(tx.collection("payments").get("p-1").unwrap(), None);
        tx.commit().unwrap();
    }
    db.collection("payments").insert_once(doc! {}, &id("a")).unwrap();
    assert_eq!(stored_names(&db).len(), 1);
}

#[test]
fn a_named_write_creates_the_default_collection() {
    let default = open(&SimDisk::new(), 1).collection("default");
    let first = default.insert_once(doc! {}, &id("a")).unwrap();
    assert_eq!(default.insert_once(doc! {}, &id("a")).unwrap(), first);
}

#[test]
fn a_soft_delete_and_the_write_before_it_can_be_repeated() {
    let db = open(&SimDisk::new(), 1);
    let options = CollectionOptions::new().revisions(true).set("ended_field", "closed");
    let accounts = db.create_collection("accounts", options).unwrap();
    let write_all = || {
        let opened = accounts.insert_once(("a", doc! {}), &id("open"));
        let close = |_| Ok(doc! { "closed": true });
        let closed = accounts.update_once("a", None, &id("close"), close);
        let noted = accounts.put_once("a", doc! { "closed": true, "n": 1 }, None, &id("note"));
        [opened, closed, noted].map(Result::unwrap)
    };
    assert_eq!(write_all(), write_all());
    assert_eq!(accounts.history("a").unwrap().len(), 3);
}

#[test]
fn an_erasure_of_one_record_hides_the_whole_commit() {
    let db = open(&SimDisk::new(), 1);
    let mut list = OperationList::default();
    list.insert("payments", ("p-1", doc! {}));
    list.insert("notes", ("n-1", doc! {}));
    let run = || db.run_once(&list, TransactionOptions::default(), &id("a"));
    run().unwrap();
    let erasure = EraseOptions { reason: "request 1".to_owned(), ..EraseOptions::default() };
    db.collection("notes").erase(&["n-1"], &erasure).unwrap();
    let error = run().unwrap_err();
    assert_eq!(error.reason(), Some(Reason::AlreadyCommitted));
    assert!(!error.detail().contains("-1"), "{error}");
}

#[test]
fn a_restore_of_earlier_blocks_frees_a_name_only_if_it_leaves_out_all_of_its_records() {
    let disk = SimDisk::new();
    let db = open(&disk, 1);
    let payments = db.collection("payments");
    payments.insert(doc! {}).unwrap();
    let last_block = payments.seal().unwrap().unwrap().id;
    let mut list = OperationList::default();
    list.insert("payments", doc! {});
    list.insert("notes", doc! {});
    db.run_once(&list, TransactionOptions::default(), &id("both")).unwrap();
    payments.insert_once(doc! {}, &id("one")).unwrap();
    db.backup("/backup").unwrap();

    options(&disk, 2).restore("/backup", "/restored", &[("payments", last_block)]).unwrap();
    let db = options(&disk, 3).open("/restored").unwrap();
    let payments = db.collection("payments");
    let error = db.run_once(&list, TransactionOptions::default(), &id("both")).unwrap_err();
    assert_eq!(error.code(), Code::NotFound, "{error}");
    let again = payments.insert_once(doc! {}, &id("one")).unwrap();
    assert_eq!(payments.insert_once(doc! {}, &id("one")).unwrap(), again);
    assert_eq!(payments.count().unwrap(), 2);
}

/// Makes each kind of write under the ids from `id`. Returns whether the function was a repetition.
fn write_each_kind(db: &Db, id: impl Fn(&str) -> RequestId) -> bool {
    db.collection("payments").insert_once(doc! { "n": 1 }, &id("insert")).unwrap();
    let mut list = OperationList::default();
    list.insert("payments", doc! { "n": 2 });
    list.insert("notes", doc! { "n": 3 });
    db.run_once(&list, TransactionOptions::default(), &id("list")).unwrap();
    let function =
        db.transaction_once(&id("function"), |tx| tx.collection("notes").insert(doc! {}));
    function.is_err_and(|error| error.reason() == Some(Reason::AlreadyCommitted))
}

#[test]
fn names_that_were_stored_as_expiring_results_outlast_a_restore() {
    let disk = SimDisk::new();
    let db = open(&disk, 1);
    let of_token = |name: &str| id(name).of_token("shop");
    let expiring = |name: &str| RequestId { name: None, ..of_token(name) };
    assert!(!write_each_kind(&db, expiring));
    db.collection("notes").insert_once(("n-1", doc! {}), &expiring("erased")).unwrap();
    db.collection("notes").insert_once(doc! {}, &RequestId::expiring("", "no name")).unwrap();
    db.collection("notes").insert_once(doc! {}, &id("first after the upgrade")).unwrap();
    assert_eq!(stored_names(&db).len(), 5);
    let erasure = EraseOptions { reason: "request 1".to_owned(), ..EraseOptions::default() };
    db.collection("notes").erase(&["n-1"], &erasure).unwrap();
    db.backup("/backup").unwrap();

    options(&disk, 2).restore("/backup", "/restored", &[]).unwrap();
    let db = options(&disk, 3).open("/restored").unwrap();
    assert!(db.database().shard.snapshot().request_results.is_empty());
    assert!(write_each_kind(&db, of_token));
    let payments = db.collection("payments");
    let reason =
        |name| payments.insert_once(doc! { "n": 9 }, &of_token(name)).unwrap_err().reason();
    assert_eq!(reason("insert"), Some(Reason::RequestIdReused));
    assert_eq!(reason("function"), Some(Reason::RequestIdReused));
    assert_eq!(reason("erased"), Some(Reason::AlreadyCommitted));
    assert_eq!(payments.count().unwrap(), 2);
    assert_eq!(db.collection("notes").count().unwrap(), 4);
}

#[test]
fn names_that_were_stored_as_expiring_results_become_records_once_when_a_folder_is_opened() {
    let dir = tempfile::tempdir().unwrap();
    let open = || Db::open(dir.path().join("data")).unwrap();
    let db = open();
    let payments = db.create_collection("payments", CollectionOptions::new()).unwrap();
    payments.insert_once(doc! {}, &RequestId { name: None, ..id("a") }).unwrap();
    db.close().unwrap();
    for _ in 0..2 {
        let db = open();
        assert_eq!(stored_names(&db).len(), 1);
        db.close().unwrap();
    }
}

#[test]
fn an_update_and_another_call_that_race_under_one_name_are_not_both_stored() {
    let db = open(&SimDisk::new(), 1);
    let update = db.begin_once(TransactionOptions::default(), &id("a").of_update()).unwrap();
    update.collection("notes").insert(doc! {}).unwrap();
    db.collection("payments").insert_once(doc! {}, &id("a")).unwrap();
    assert_eq!(update.commit().unwrap_err().reason(), Some(Reason::RequestIdReused));
    assert_eq!(db.collection("notes").count().unwrap(), 0);
}
