//! Databases written by released formats must stay readable, with all records unchanged. They can be encrypted, and
//! records can be erased from them. A golden database is a folder `tests/golden/<name>/db`. The expected records are in
//! `expected.jsonl` next to it. `cargo xtask golden --write NAME` creates a new one. Existing ones are never changed.

#![allow(clippy::disallowed_methods)] // The test copies folders of the checkout.

use std::path::{Path, PathBuf};

use blockdb::proof::VerifierKeys;
use blockdb::{
    Code, CollectionOptions, Db, EraseOptions, ErasedRevisions, FieldChanges, IndexOptions,
    MasterKey, OperationList, Options, Reason, RequestId, Result, Tuning, Value, VerifyOptions,
    check, doc,
};

fn golden_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden")
}

/// Returns every revision of every record as JSON lines, by collection and sequence number.
fn dump_records(db: &Db) -> String {
    let mut text = String::new();
    let mut names: Vec<String> =
        db.collections("").expect("they are listed").into_iter().map(|info| info.name).collect();
    names.push("_system".to_owned());
    for name in names {
        for record in db.collection(&name).revisions(None, None).expect("it is there") {
            text.push_str(&record.expect("a record can be read").to_json());
            text.push('\n');
        }
    }
    text
}

/// Creates a database with every kind of file and leaf. Without `is_closed`, it has the state after a kill, in which only
/// the log contains the newest records.
fn write_golden_db(folder: &Path, is_closed: bool) {
    let mut tuning = Tuning::for_memory(4 << 20);
    tuning.close_flush_entries_min = 8;
    tuning.ledger_segment_bytes = 4096;
    tuning.log_segment_bytes = 64 << 10;
    let temp_dir = tempfile::tempdir().expect("a temporary folder");
    let path = temp_dir.path().join("db");
    let db = Options::new().tuning(tuning).open(&path).expect("it opens");
    let settings = CollectionOptions::new().block_records(7).revisions(true).seal_interval_ms(0);
    let events = db.create_collection("events", settings).expect("it is made");
    for number in 0..40 {
        let document = doc! {
            "n": number, "f": 0.5, "t": format!("text {number}"), "b": Value::Binary(vec![0, 255]),
            "a": [1, null, "x"], "o": { "deep": true },
        };
        events.insert((format!("e-{number:02}"), document)).expect("it is inserted");
    }
    events.put("e-07", doc! { "again": 7 }, Some(1)).expect("it is put");
    // Leaf frames contain the commitments to long documents.
    events.insert(("long", doc! { "long": "long text ".repeat(300) })).expect("it is inserted");
    // Freezes the memtable, and waits until it is flushed and no background work is left.
    db.rotate_memtable("events").expect("it rotates");
    db.wait_until_idle().expect("it settles");
    events
        .configure(&[("description".to_owned(), Value::String("golden".to_owned()))])
        .expect("it is configured");
    let schema = doc! {
        "type": "object",
        "properties": { "n": { "type": "integer" }, "again": { "type": "integer" } },
    };
    events.set_schema(&schema).expect("the documents fit it");
    for (name, fields, unique) in [("by_n", ["n", "-f"], false), ("by_a", ["a", "t"], false)] {
        let options = IndexOptions { unique, ..IndexOptions::default() };
        events.create_index(name, &fields, options).expect("it is built");
    }
    events.insert(("e-90", doc! { "n": 90, "a": ["y"] })).expect("it is inserted");
    db.rotate_memtable("events").expect("it rotates");
    db.wait_until_idle().expect("it settles");
    for (name, purge) in [("dropped", false), ("purged", true)] {
        let doomed = db.create_collection(name, CollectionOptions::new()).expect("it is made");
        doomed.insert(("d", doc! { "n": 1 })).expect("it is inserted");
        doomed.insert(("long", doc! { "long": "x".repeat(3000) })).expect("it is inserted");
        db.drop_collection(name, purge).expect("it is dropped");
    }
    let plain = CollectionOptions::new().set("compression", "none").seal_interval_ms(0);
    let plain = db.create_collection("plain", plain).expect("it is made");
    plain.insert(("ключ", doc! { "name": "Ада" })).expect("it is inserted");
    db.create_collection("named", CollectionOptions::new().revisions(true)).expect("it is made");
    assert_eq!(write_with_names(&db).expect("they are written"), 0);
    std::fs::create_dir_all(folder).expect("a folder can be made");
    std::fs::write(folder.join("expected.jsonl"), dump_records(&db)).expect("it is written");
    if is_closed {
        db.close().expect("it closes");
    }
    copy_dir(&path, &folder.join("db"));
}

/// Makes each kind of named write. Returns how many of the transactions were repetitions.
fn write_with_names(db: &Db) -> Result<u64> {
    let named = db.collection("named");
    let id = |name: &str| RequestId::named("", name);
    named.insert_once(doc! { "n": 1 }, &id("insert"))?;
    named.insert_once(("of a tenant", doc! { "n": 2 }), &id("insert").of_tenant("acme/0"))?;
    named.put_once("a", doc! { "n": 3 }, Some(0), &id("put"))?;
    let request = doc! { "n": 4 };
    named.update_once("a", None, &id("update").bound_to(&request), |_| Ok(request.clone()))?;
    let mut list = OperationList::default();
    list.insert("named", doc! { "n": 5 });
    list.put("named", "b", doc! { "n": 6 }, Some(0));
    list.update("named", "a", FieldChanges { add: doc! { "n": 1 }, set: doc! { "m": "x" } }, None);
    list.get("named", "a");
    db.run_once(&list, Default::default(), &id("list"))?;
    let mut repetitions = 0;
    for id in [id("function"), id("bound function").bound_to(&request)] {
        match db.transaction_once(&id, |tx| tx.collection("named").insert(doc! {})) {
            Err(error) if error.reason() == Some(Reason::AlreadyCommitted) => repetitions += 1,
            result => drop(result?),
        }
    }
    Ok(repetitions)
}

fn copy_dir(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a folder can be made");
    for entry in std::fs::read_dir(from).expect("a folder can be listed").flatten() {
        let target = to.join(entry.file_name());
        match entry.file_type().map(|kind| kind.is_dir()) {
            Ok(true) => copy_dir(&entry.path(), &target),
            _ => drop(std::fs::copy(entry.path(), target).expect("a file can be copied")),
        }
    }
}

/// Checks that a database contains the expected records, maybe followed by others, and that all its data is valid.
fn check_contents(db: &Db, expected: &str, context: &str) {
    assert!(dump_records(db).starts_with(expected), "{context}");
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{context}: {:?}", report.faults);
}

/// Erases all revisions of a record, and removes them from the expected ones. An earlier receipt stays valid.
fn erase(db: &Db, key: &str, expected: &mut String) {
    let events = db.collection("events");
    let keys = VerifierKeys::parse(&db.verifier_key().expect("it signs")).expect("valid keys");
    let receipt = events.prove(key).expect("a receipt");
    let revisions = ErasedRevisions::All;
    let reason = "request 17".to_owned();
    let options = EraseOptions { revisions, reason, in_background: false };
    let erased = events.erase(&[key], &options).expect("it is erased");
    assert!(erased.records > 0 && erased.is_removed, "{erased:?}");
    assert_eq!(events.get(key).expect_err("it is gone").code(), Code::Erased);
    assert!(check(&receipt, &keys).expect("a valid receipt").body_matches);
    let erased_line_prefix = format!(r#"{{"collection":"events","key":"{key}","#);
    let others =
        expected.split_inclusive('\n').filter(|line| !line.starts_with(&erased_line_prefix));
    *expected = others.collect();
}

fn check_golden(name: &str) {
    let folder = golden_dir().join(name);
    let mut expected = std::fs::read_to_string(folder.join("expected.jsonl")).expect("it is there");
    let temp_dir = tempfile::tempdir().expect("a temporary folder");
    let path = temp_dir.path().join("db");
    copy_dir(&folder.join("db"), &path);
    let write_options = Options::new().create(false);
    for options in [Options::new().read_only(true), write_options.clone()] {
        let db = options.open(&path).unwrap_or_else(|error| panic!("{name}: {error}"));
        // An opening for writing purges collections that were dropped long ago, and records the purge.
        check_contents(&db, &expected, name);
        db.close().expect("it closes");
    }
    let db = write_options.open(&path).expect("it opens again");
    // The hashes of names and requests are a part of the format.
    if expected.contains(r#"{"collection":"named","#) {
        assert_eq!(write_with_names(&db).expect("they are repeated"), 2, "{name}");
    }
    check_contents(&db, &expected, &format!("{name}, after a writer"));
    erase(&db, "e-07", &mut expected);
    check_contents(&db, &expected, &format!("{name}, without a record"));
    db.close().expect("it closes");

    let options = write_options.clone().master_key(MasterKey::new(&MasterKey::generate()));
    for key in ["e-20", "long"] {
        let db = options.open(&path).expect("it opens with a master key");
        let status = db.database().encryptor().encrypt(&mut |_| {}).expect("it is encrypted");
        assert_eq!((status.is_encrypted, status.files_left), (true, 0), "{name}");
        check_contents(&db, &expected, &format!("{name}, encrypted"));
        // Older formats have no long document.
        if db.collection("events").get(key).expect("readable").is_some() {
            erase(&db, key, &mut expected);
        }
        check_contents(&db, &expected, &format!("{name}, encrypted, without {key}"));
        db.close().expect("it closes");
    }
    let open_error = write_options.open(&path).expect_err("it opens without its master key");
    assert!(open_error.detail().contains("BLOCKDB_MASTER_KEY"), "{open_error}");
    let db = options.open(&path).expect("it opens with its master key");
    db.collection("events").insert(("new", doc! {})).expect("it takes new records");
}

#[test]
fn golden_databases_open_with_every_record_as_it_was() {
    if let Ok(name) = std::env::var("BLOCKDB_GOLDEN_WRITE") {
        for (suffix, is_closed) in [("closed", true), ("killed", false)] {
            let folder = golden_dir().join(format!("{name}-{suffix}"));
            assert!(
                !folder.exists(),
                "{} exists; a golden database is never changed",
                folder.display()
            );
            write_golden_db(&folder, is_closed);
        }
    }
    let mut count = 0;
    for entry in std::fs::read_dir(golden_dir()).expect("there are golden databases").flatten() {
        check_golden(&entry.file_name().to_string_lossy());
        count += 1;
    }
    assert!(count >= 2, "there are {count} golden databases");
}
