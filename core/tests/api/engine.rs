//! The engine end to end through the public API, on real files.

#![allow(clippy::unwrap_used)] // A test says by failing what was wrong.

use blockdb::api::group_insert::{Insert, InsertOutcome, insert_each};
use blockdb::{
    Code, CollectionOptions, Db, Durability, InsertMany, Keyed, OnError, Options, RequestId,
    TransactionOptions, VerifyOptions, doc,
};

fn clean(db: &Db) {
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
    clean(&db);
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
    clean(&db);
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
        let mut lent = Vec::new();
        let lend = scan.for_each(|record| {
            lent.push(record.to_record());
            Ok(())
        });
        lend.unwrap();
        assert_eq!(lent, scan.all().unwrap());
    }
    let mut seen = 0;
    let stopped = notes.scan(..).for_each(|record| {
        seen += 1;
        if record.key == "0002" { Err(blockdb::Error::invalid("enough")) } else { Ok(()) }
    });
    assert_eq!((stopped.unwrap_err().detail(), seen), ("enough", 3));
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
    db.settle().unwrap();
    clean(&db);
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
    let same = events.insert(("a", doc! { "n": 1 })).unwrap_err();
    let other = events.insert(("a", doc! { "n": 2 })).unwrap_err();
    assert_eq!((same.code(), other.code()), (Code::DuplicateKey, Code::DuplicateKey));
    assert!(same.detail().contains("identical"), "{same}");
    assert!(other.detail().contains(&format!("seq {}", first.seq)), "{other}");
    let options = InsertMany { batch: 2, on_error: OnError::Skip };
    let items = ["b", "a", "c", "b"].map(|key| (key, doc! { "k": key }));
    let result = events.insert_many_with(items, options, &mut |_, _| {}).unwrap();
    assert_eq!((result.inserted, result.rejected), (2, 2));
    assert_eq!(result.errors.iter().map(|error| error.index).collect::<Vec<_>>(), [1, 3]);
    clean(&db);
}

#[test]
fn revisions_are_dense_and_all_readable() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("db")).unwrap();
    let notes = db.create_collection("notes", CollectionOptions::new().revisions(true)).unwrap();
    notes.put("a", doc! { "v": 1 }, Some(0)).unwrap();
    notes.put("a", doc! { "v": 2 }, Some(1)).unwrap();
    notes.put("a", doc! { "v": 3 }, None).unwrap();
    let late = notes.put("a", doc! { "v": 4 }, Some(2)).unwrap_err();
    assert_eq!(late.code(), Code::PreconditionFailed);
    assert_eq!(notes.get("a").unwrap().unwrap().revision, 3);
    assert_eq!(notes.get_revision("a", 1).unwrap().unwrap().document.to_json(), r#"{"v":1}"#);
    let history: Vec<u64> = notes.history("a").unwrap().iter().map(|r| r.revision).collect();
    assert_eq!(history, [1, 2, 3]);
    assert_eq!((notes.count().unwrap(), notes.scan(..).all().unwrap().len()), (1, 1));
    let plain = db.create_collection("plain", CollectionOptions::new()).unwrap();
    assert_eq!(plain.put("a", doc! {}, None).unwrap_err().code(), Code::Unsupported);
    clean(&db);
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
        for in_table in [false, true] {
            if in_table {
                db.rotate("notes").unwrap();
                db.settle().unwrap();
            }
            for _ in 0..2 {
                assert_eq!(notes.get("a").unwrap().unwrap().revision, revision);
            }
        }
        snapshots.push((revision, db.begin(TransactionOptions::read_only()).unwrap()));
        for (revision, snapshot) in snapshots.iter().rev().chain(&snapshots) {
            let seen = snapshot.collection("notes").get("a").unwrap().unwrap();
            assert_eq!(seen.revision, *revision);
        }
        // A flush of other records must not hide the cached one.
        notes.put("b", doc! {}, None).unwrap();
        db.rotate("notes").unwrap();
        db.settle().unwrap();
        assert_eq!(notes.get("a").unwrap().unwrap().revision, revision);
    }
    drop(snapshots);
    clean(&db);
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
    clean(&db);
    db.close().unwrap();
    let db = Db::open(&path).unwrap();
    assert_eq!(db.collections("").unwrap().len(), 1);
    // Three collections, and the signing keys.
    assert_eq!(db.collection("_system").count().unwrap(), 4);
    clean(&db);
}

#[test]
fn intervals_longer_than_the_clock_can_count_never_end() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path().join("db")).unwrap();
    let longest = |options: CollectionOptions| {
        options.set("seal_interval_ms", i64::MAX).set("flush_interval_ms", i64::MAX)
    };
    let events = db.create_collection("events", longest(CollectionOptions::new())).unwrap();
    events.insert(("a", doc! {})).unwrap();
    db.settle().unwrap();
    events.insert(("b", doc! {})).unwrap();
    assert_eq!(events.count().unwrap(), 2);
    clean(&db);
}

#[test]
fn a_second_writer_is_refused_and_a_reader_sees_sealed_records() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let db = Db::open(&path).unwrap();
    let options = CollectionOptions::new().seal_interval_ms(0);
    let events = db.create_collection("events", options).unwrap();
    events.insert(("a", doc! {})).unwrap();
    events.seal().unwrap();
    db.settle().unwrap();
    events.insert(("b", doc! {})).unwrap();
    let refused = Options::new().open_database(&path).unwrap_err();
    assert_eq!(refused.code(), Code::Locked);
    assert!(refused.detail().contains("process"), "{refused}");

    let reader = Options::new().read_only(true).open(&path).unwrap();
    let seen = reader.collection("events");
    assert!(seen.get("a").unwrap().is_some());
    assert!(seen.get("b").unwrap().is_none());
    assert_eq!(seen.insert(("c", doc! {})).unwrap_err().code(), Code::ReadOnly);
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
    let before = read_dir(&copy);
    let reader = Options::new().read_only(true).open(&copy).unwrap();
    assert_eq!(reader.collection("events").count().unwrap(), 1);
    clean(&reader);
    reader.close().unwrap();
    assert_eq!(read_dir(&copy), before);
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
    let seqs: Vec<u64> = events.changes(None, None).unwrap().map(|r| r.unwrap().seq).collect();
    assert!(seqs.is_sorted() && seqs.len() == 1600);
    clean(&db);
}

#[allow(clippy::disallowed_methods)] // A copy of a live folder stands for what a killed process leaves.
fn copy_dir(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        match entry.file_type().unwrap().is_dir() {
            true => copy_dir(&entry.path(), &to.join(entry.file_name())),
            false => drop(std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap()),
        }
    }
}

#[allow(clippy::disallowed_methods)] // The test compares files from outside.
fn read_dir(dir: &std::path::Path) -> Vec<(std::path::PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => files.extend(read_dir(&path)),
            false => files.push((path.clone(), std::fs::read(&path).unwrap())),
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
    let request = |number: u64| Some(RequestId::new([7; 16], number, 60));
    let before = events.insert_once(("before", doc! { "n": 1 }), &request(1).unwrap()).unwrap();
    let held = db.begin(Default::default()).unwrap();
    held.collection("events").insert(("held", doc! { "n": 2 })).unwrap();

    let insert = |key: &str, document, request| Insert {
        item: Keyed { key: (!key.is_empty()).then(|| key.to_owned()), document },
        request,
    };
    let inserts = vec![
        insert("one", doc! { "n": 1 }, None),
        insert("there", doc! { "n": 1 }, None),
        insert("", doc! { "n": 2 }, None),
        insert("one", doc! { "n": 1 }, None),
        insert("wrong", doc! { "n": "text" }, None),
        insert("before", doc! { "n": 1 }, request(1)),
        insert("named", doc! { "n": 3 }, Some(RequestId::new([8; 16], 1, 60))),
        insert("", doc! { "n": 4 }, Some(RequestId::new([8; 16], 2, 60))),
    ];
    let insert_all = |inserts: &[Insert]| {
        let inserts = inserts.iter().map(|insert| (Ok(insert.clone()), None));
        insert_each(db.database(), "events", inserts.collect(), &|| Ok(()))
    };
    let each = insert_all(&inserts);
    let done = each.iter().map(|each| match each {
        InsertOutcome::Done(Ok(record)) => Some(Ok(record.seq)),
        InsertOutcome::Done(Err(error)) => Some(Err(error.code())),
        InsertOutcome::Alone(_) => None,
    });
    // Three requests must be executed alone: one with the key of an earlier one, a repeated one, and one that
    // has to wait for the one before it on its lane.
    let done: Vec<Option<Result<u64, Code>>> = done.collect();
    let first = before.seq + 1;
    let exists = Some(Err(Code::DuplicateKey));
    let next = Some(Ok(first + 1));
    let violates = Some(Err(Code::SchemaViolation));
    let expected = [Some(Ok(first)), exists, next, None, violates, None, Some(Ok(first + 2)), None];
    assert_eq!(done, expected);
    for (each, insert) in each.into_iter().zip(inserts) {
        let InsertOutcome::Done(Ok(record)) = each else { continue };
        assert_eq!(events.get(&record.key).unwrap().unwrap(), record);
        assert_eq!(record.document, insert.item.document);
        if let Some(id) = insert.request {
            assert_eq!(events.insert_once(insert.item, &id).unwrap(), record);
        }
    }

    // No insert waits for a lock. All must be repeated alone, and nothing was written.
    let inserts = vec![insert("free", doc! {}, None), insert("held", doc! {}, None)];
    let each = insert_all(&inserts);
    assert!(each.iter().all(|each| matches!(each, InsertOutcome::Alone(_))), "{each:?}");
    assert!(events.get("free").unwrap().is_none());
    held.rollback();
    assert_eq!(events.count().unwrap(), 5);
    clean(&db);
}

#[test]
fn made_keys_follow_the_order_of_insertion_over_threads_and_openings() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let options = Options::new().durability(Durability::None);
    let mut written = Vec::new();
    for opening in 0..3 {
        let db = options.clone().open(&path).unwrap();
        let made = CollectionOptions::new().if_not_exists(true);
        let log = db.create_collection("log", made.clone()).unwrap();
        let other = db.create_collection("other", made).unwrap();
        for number in 0..50 {
            written.push(log.insert(doc! { "opening": opening, "n": number }).unwrap().key);
            // Other threads and collections draw from the same source.
            let insert = || other.insert(doc! {}).unwrap().key;
            written.push(std::thread::scope(|scope| scope.spawn(insert).join().unwrap()));
        }
        let batch = (0..2500).map(|number| doc! { "opening": opening, "n": 50 + number });
        log.insert_many(batch).unwrap();
        let last = log.changes(None, None).unwrap().last().unwrap().unwrap();
        written.push(last.key);
        db.close().unwrap();
    }
    assert!(written.windows(2).all(|pair| pair[0] < pair[1]));
    let db = options.open(&path).unwrap();
    let log = db.collection("log");
    let by_key: Vec<u64> = log.scan(..).into_iter().map(|record| record.unwrap().seq).collect();
    assert!(by_key.is_sorted() && by_key.len() == 3 * 2550);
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
