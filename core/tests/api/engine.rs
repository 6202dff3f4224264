//! The engine end to end through the public API, on real files.

#![allow(clippy::unwrap_used)] // A test says by failing what was wrong.

use blockdb::api::group_insert::{InsertOutcome, InsertWithRequestId, insert_into_collection};
use blockdb::{
    Code, CollectionOptions, Db, Durability, InsertMany, KeyedDocument, OnError, Options,
    RequestId, TransactionOptions, VerifyOptions, doc,
};

fn assert_verifies_clean(db: &Db) {
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:#?}", report.faults);
}

#[test]
fn records_survive_closing_and_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let db = Db::open(&path).unwrap();
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    for number in 0..3000 {
        events.insert((format!("k-{number:05}"), doc! { "n": number })).unwrap();
    }
    assert_eq!(events.count().unwrap(), 3000);
    assert_verifies_clean(&db);
    db.close().unwrap();
    assert_eq!(events.count().unwrap_err().code(), Code::Closed);

    let db = Db::open(&path).unwrap();
    assert!(db.recovery().unwrap().clean);
    let events = db.collection("events");
    assert_eq!(events.count().unwrap(), 3000);
    let record = events.get("k-01234").unwrap().unwrap();
    assert_eq!(record.document.to_json(), r#"{"n":1234}"#);
    let keys: Vec<String> =
        events.scan("k-0001".."k-00020").into_iter().map(|r| r.unwrap().key).collect();
    assert_eq!(keys.len(), 10);
    assert!(keys.is_sorted());
    assert_verifies_clean(&db);
}

#[test]
fn a_function_gets_the_records_that_the_iterator_returns() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("db")).unwrap();
    let notes = db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
    // The keys are not in the order of insertion, and the last ones are not in a block yet.
    let items = (0..3000u64).map(|n| (format!("{:04}", n * 7 % 3000), doc! { "n": n as i64 }));
    notes.insert_many(items).unwrap();
    notes.seal().unwrap();
    notes.put("0100", doc! { "n": -1 }, None).unwrap();
    notes.insert(("9999", doc! {})).unwrap();
    for scan in [
        notes.scan(..),
        notes.scan("0050".."0150").reverse(true),
        notes.scan_prefix("01").limit(7),
        notes.scan(..).limit(0),
    ] {
        let mut visited_records = Vec::new();
        let result = scan.for_each(|record| {
            visited_records.push(record.to_record());
            Ok(())
        });
        result.unwrap();
        assert_eq!(visited_records, scan.all().unwrap());
    }
    let mut visited_count = 0;
    let stopped = notes.scan(..).for_each(|record| {
        visited_count += 1;
        if record.key == "0002" { Err(blockdb::Error::invalid("enough")) } else { Ok(()) }
    });
    assert_eq!((stopped.unwrap_err().detail(), visited_count), ("enough", 3));
}

#[test]
fn the_address_of_a_server_is_refused_as_a_folder() {
    let error = Db::open("http://127.0.0.1:7420").unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.detail().contains("connect"), "{error}");
}

#[test]
fn an_unclosed_database_recovers_what_was_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let db = Db::open(&path).unwrap();
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    let items = (0..5000).map(|number| (format!("{number:06}"), doc! { "n": number }));
    events.insert_many(items).unwrap();
    let copy = dir.path().join("copy");
    copy_dir(&path, &copy);
    db.close().unwrap();

    let db = Db::open(&copy).unwrap();
    assert!(!db.recovery().unwrap().clean);
    assert_eq!(db.collection("events").count().unwrap(), 5000);
    db.wait_until_idle().unwrap();
    assert_verifies_clean(&db);
}

#[test]
fn a_sealed_block_is_readable_right_after_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let db = Db::open(&path).unwrap();
    db.create_collection("events", CollectionOptions::new()).unwrap();
    // After this, the database replaces no files while they are copied.
    db.close().unwrap();
    let db = Db::open(&path).unwrap();
    let events = db.collection("events");
    let items = (0..20_000).map(|number| (format!("{number:06}"), doc! { "n": number }));
    events.insert_many(items).unwrap();
    let newest = events.seal().unwrap().unwrap();
    let copy = dir.path().join("copy");
    copy_dir(&path, &copy);

    // No checkpoint contains these blocks, so they are written again while the database is open.
    let db = Db::open(&copy).unwrap();
    let events = db.collection("events");
    assert_eq!(events.block(newest.id).unwrap(), newest);
    assert_eq!(events.block(newest.id + 1).unwrap_err().code(), Code::NotFound);
}

#[test]
fn duplicates_are_refused_with_distinct_errors() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("db")).unwrap();
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    let first = events.insert(("a", doc! { "n": 1 })).unwrap();
    let identical_error = events.insert(("a", doc! { "n": 1 })).unwrap_err();
    let different_error = events.insert(("a", doc! { "n": 2 })).unwrap_err();
    assert_eq!(
        (identical_error.code(), different_error.code()),
        (Code::DuplicateKey, Code::DuplicateKey)
    );
    assert!(identical_error.detail().contains("identical"), "{identical_error}");
    assert!(different_error.detail().contains(&format!("seq {}", first.seq)), "{different_error}");
    let options = InsertMany { batch: 2, on_error: OnError::Skip };
    let items = ["b", "a", "c", "b"].map(|key| (key, doc! { "k": key }));
    let result = events.insert_many_with(items, options, &mut |_, _| {}).unwrap();
    assert_eq!((result.inserted, result.rejected), (2, 2));
    assert_eq!(result.errors.iter().map(|error| error.index).collect::<Vec<_>>(), [1, 3]);
    assert_verifies_clean(&db);
}

#[test]
fn revisions_are_dense_and_all_readable() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("db")).unwrap();
    let notes = db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
    notes.put("a", doc! { "v": 1 }, Some(0)).unwrap();
    notes.put("a", doc! { "v": 2 }, Some(1)).unwrap();
    notes.put("a", doc! { "v": 3 }, None).unwrap();
    let stale_put_error = notes.put("a", doc! { "v": 4 }, Some(2)).unwrap_err();
    assert_eq!(stale_put_error.code(), Code::PreconditionFailed);
    assert_eq!(notes.get("a").unwrap().unwrap().revision, 3);
    assert_eq!(notes.get_revision("a", 1).unwrap().unwrap().document.to_json(), r#"{"v":1}"#);
    let history: Vec<u64> = notes.history("a").unwrap().iter().map(|r| r.revision).collect();
    assert_eq!(history, [1, 2, 3]);
    assert_eq!((notes.count().unwrap(), notes.scan(..).all().unwrap().len()), (1, 1));
    let plain = db.create_collection("plain", CollectionOptions::new()).unwrap();
    assert_eq!(plain.put("a", doc! {}, None).unwrap_err().code(), Code::Unsupported);
    assert_verifies_clean(&db);
}

#[test]
fn a_cached_record_is_replaced_by_its_next_revision() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("db")).unwrap();
    let notes = db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
    let mut snapshots = Vec::new();
    for revision in 1..=3u64 {
        notes.put("a", doc! { "v": revision as i64 }, None).unwrap();
        // A record is cached by key when its block is in the ledger. The second read finds it.
        for is_flushed in [false, true] {
            if is_flushed {
                db.rotate_memtable("notes").unwrap();
                db.wait_until_idle().unwrap();
            }
            for _ in 0..2 {
                assert_eq!(notes.get("a").unwrap().unwrap().revision, revision);
            }
        }
        snapshots.push((revision, db.begin(TransactionOptions::read_only()).unwrap()));
        for (revision, snapshot) in snapshots.iter().rev().chain(&snapshots) {
            let record = snapshot.collection("notes").get("a").unwrap().unwrap();
            assert_eq!(record.revision, *revision);
        }
        // A flush of other records must not hide the cached one.
        notes.put("b", doc! {}, None).unwrap();
        db.rotate_memtable("notes").unwrap();
        db.wait_until_idle().unwrap();
        assert_eq!(notes.get("a").unwrap().unwrap().revision, revision);
    }
    drop(snapshots);
    assert_verifies_clean(&db);
}

#[test]
fn a_dropped_name_is_free_and_shares_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let db = Db::open(&path).unwrap();
    for purge in [false, true] {
        let events = db.create_collection("events", CollectionOptions::new()).unwrap();
        events.insert(("a", doc! { "purge": purge })).unwrap();
        let tombstone = db.drop_collection("events", purge).unwrap();
        assert!(tombstone.size >= 3);
        assert_eq!(events.get("a").unwrap_err().code(), Code::CollectionNotFound);
    }
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    assert_eq!(events.get("a").unwrap(), None);
    assert_verifies_clean(&db);
    db.close().unwrap();
    let db = Db::open(&path).unwrap();
    assert_eq!(db.collections("").unwrap().len(), 1);
    // Three collections, and the signing keys.
    assert_eq!(db.collection("_system").count().unwrap(), 4);
    assert_verifies_clean(&db);
}

#[test]
fn intervals_longer_than_the_clock_can_count_never_end() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("db")).unwrap();
    let with_max_intervals = |options: CollectionOptions| {
        options.set("seal_interval_ms", i64::MAX).set("flush_interval_ms", i64::MAX)
    };
    let events =
        db.create_collection("events", with_max_intervals(CollectionOptions::new())).unwrap();
    events.insert(("a", doc! {})).unwrap();
    db.wait_until_idle().unwrap();
    events.insert(("b", doc! {})).unwrap();
    assert_eq!(events.count().unwrap(), 2);
    assert_verifies_clean(&db);
}

#[test]
fn a_second_writer_is_refused_and_a_reader_sees_all_records() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let db = Db::open(&path).unwrap();
    let options = CollectionOptions::new().seal_interval_ms(0);
    let events = db.create_collection("events", options).unwrap();
    events.insert(("a", doc! {})).unwrap();
    events.seal().unwrap();
    db.wait_until_idle().unwrap();
    events.insert(("b", doc! {})).unwrap();
    let error = Options::new().open_database(&path).unwrap_err();
    assert_eq!(error.code(), Code::Locked);
    assert!(error.detail().contains("process"), "{error}");

    let reader = Options::new().read_only(true).open(&path).unwrap();
    let reader_events = reader.collection("events");
    assert!(reader_events.get("a").unwrap().is_some());
    assert!(reader_events.get("b").unwrap().is_some());
    assert_eq!(reader_events.insert(("c", doc! {})).unwrap_err().code(), Code::ReadOnly);
}

#[test]
fn opening_read_only_changes_no_byte() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let db = Db::open(&path).unwrap();
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    events.insert(("a", doc! { "n": 1 })).unwrap();
    let copy = dir.path().join("copy");
    copy_dir(&path, &copy);
    let before = read_all_files(&copy);
    let reader = Options::new().read_only(true).open(&copy).unwrap();
    assert_eq!(reader.collection("events").count().unwrap(), 1);
    assert_verifies_clean(&reader);
    reader.close().unwrap();
    assert_eq!(read_all_files(&copy), before);
    let missing = Options::new().read_only(true).open(dir.path().join("no")).unwrap_err();
    assert_eq!(missing.code(), Code::NotFound);
}

#[test]
fn many_writers_each_see_their_own_writes() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let db = Db::open(&path).unwrap();
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    std::thread::scope(|scope| {
        for thread in 0..8 {
            let events = events.clone();
            scope.spawn(move || {
                for number in 0..200 {
                    let key = format!("{thread}-{number}");
                    events.insert((key.clone(), doc! { "n": number })).unwrap();
                    assert!(events.get(&key).unwrap().is_some());
                }
            });
        }
    });
    assert_eq!(events.count().unwrap(), 1600);
    let seqs: Vec<u64> = events.revisions(None, None).unwrap().map(|r| r.unwrap().seq).collect();
    assert!(seqs.is_sorted() && seqs.len() == 1600);
    assert_verifies_clean(&db);
}

#[allow(clippy::disallowed_methods)] // A copy of a live folder stands for what a killed process leaves.
fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_dir() {
            copy_dir(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

#[allow(clippy::disallowed_methods)] // The test compares files from outside.
fn read_all_files(dir: &std::path::Path) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(read_all_files(&path))
        } else {
            files.push((path.clone(), std::fs::read(&path).unwrap()))
        }
    }
    files.sort();
    files
}

#[test]
fn grouped_inserts_have_the_same_effects_and_results_as_single_ones() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("db")).unwrap();
    let schema = doc! { "type": "object", "properties": { "n": { "type": "integer" } } };
    let options = CollectionOptions::new().schema(schema.to_object());
    let events = db.create_collection("events", options).unwrap();
    events.insert(("there", doc! { "n": 0 })).unwrap();
    let request_id = |number: u64| Some(RequestId::new([7; 16], number, 60));
    let earlier_record =
        events.insert_once(("before", doc! { "n": 1 }), &request_id(1).unwrap()).unwrap();
    let locking_transaction = db.begin(Default::default()).unwrap();
    locking_transaction.collection("events").insert(("held", doc! { "n": 2 })).unwrap();

    let insert = |key: &str, document, request| InsertWithRequestId {
        item: KeyedDocument { key: (!key.is_empty()).then(|| key.to_owned()), document },
        request,
    };
    let inserts = vec![
        insert("one", doc! { "n": 1 }, None),
        insert("there", doc! { "n": 1 }, None),
        insert("", doc! { "n": 2 }, None),
        insert("one", doc! { "n": 1 }, None),
        insert("wrong", doc! { "n": "text" }, None),
        insert("before", doc! { "n": 1 }, request_id(1)),
        insert("named", doc! { "n": 3 }, Some(RequestId::new([8; 16], 1, 60))),
        insert("", doc! { "n": 4 }, Some(RequestId::new([8; 16], 2, 60))),
    ];
    let insert_all = |inserts: &[InsertWithRequestId]| {
        let inserts = inserts.iter().map(|insert| (Ok(insert.clone()), None));
        insert_into_collection(db.database(), "events", inserts.collect(), &|| Ok(()))
    };
    let outcomes = insert_all(&inserts);
    let results = outcomes.iter().map(|outcome| match outcome {
        InsertOutcome::Done(Ok(record)) => Some(Ok(record.seq)),
        InsertOutcome::Done(Err(error)) => Some(Err(error.code())),
        InsertOutcome::Alone(_) => None,
    });
    // Three requests must be executed alone: one with the key of an earlier one, a repeated one, and one that
    // has to wait for the one before it in its request slot.
    let results: Vec<Option<Result<u64, Code>>> = results.collect();
    let first_seq = earlier_record.seq + 1;
    let duplicate_result = Some(Err(Code::DuplicateKey));
    let second_result = Some(Ok(first_seq + 1));
    let violation_result = Some(Err(Code::SchemaViolation));
    let expected = [
        Some(Ok(first_seq)),
        duplicate_result,
        second_result,
        None,
        violation_result,
        None,
        Some(Ok(first_seq + 2)),
        None,
    ];
    assert_eq!(results, expected);
    for (outcome, insert) in outcomes.into_iter().zip(inserts) {
        let InsertOutcome::Done(Ok(record)) = outcome else { continue };
        assert_eq!(events.get(&record.key).unwrap().unwrap(), record);
        assert_eq!(record.document, insert.item.document);
        if let Some(id) = insert.request {
            assert_eq!(events.insert_once(insert.item, &id).unwrap(), record);
        }
    }

    // No insert waits for a lock. All must be repeated alone, and nothing was written.
    let inserts = vec![insert("free", doc! {}, None), insert("held", doc! {}, None)];
    let outcomes = insert_all(&inserts);
    assert!(
        outcomes.iter().all(|outcome| matches!(outcome, InsertOutcome::Alone(_))),
        "{outcomes:?}"
    );
    assert!(events.get("free").unwrap().is_none());
    locking_transaction.rollback();
    assert_eq!(events.count().unwrap(), 5);
    assert_verifies_clean(&db);
}

#[test]
fn made_keys_follow_the_order_of_insertion_over_threads_and_openings() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let options = Options::new().durability(Durability::None);
    let mut written_keys = Vec::new();
    for opening in 0..3 {
        let db = options.clone().open(&path).unwrap();
        let collection_options = CollectionOptions::new().if_not_exists(true);
        let log = db.create_collection("log", collection_options.clone()).unwrap();
        let other = db.create_collection("other", collection_options).unwrap();
        for number in 0..50 {
            written_keys.push(log.insert(doc! { "opening": opening, "n": number }).unwrap().key);
            // Other threads and collections draw from the same source.
            let insert = || other.insert(doc! {}).unwrap().key;
            written_keys.push(std::thread::scope(|scope| scope.spawn(insert).join().unwrap()));
        }
        let batch = (0..2500).map(|number| doc! { "opening": opening, "n": 50 + number });
        log.insert_many(batch).unwrap();
        let last = log.revisions(None, None).unwrap().last().unwrap().unwrap();
        written_keys.push(last.key);
        db.close().unwrap();
    }
    assert!(written_keys.windows(2).all(|pair| pair[0] < pair[1]));
    let db = options.open(&path).unwrap();
    let log = db.collection("log");
    let seqs_in_key_order: Vec<u64> =
        log.scan(..).into_iter().map(|record| record.unwrap().seq).collect();
    assert!(seqs_in_key_order.is_sorted() && seqs_in_key_order.len() == 3 * 2550);
}

#[test]
fn the_error_for_a_locked_database_names_the_holder_and_gives_advice() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path()).unwrap();
    let error = Options::new().open_database(dir.path()).unwrap_err();
    assert_eq!(error.code(), Code::Locked);
    assert!(error.detail().contains("which is this process: use the handle"), "{error}");
    db.close().unwrap();
}
