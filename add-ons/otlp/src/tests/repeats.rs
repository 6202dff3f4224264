//! Each record of a request is stored once, or counted as rejected.

use blockdb::{CollectionOptions, EraseOptions, IndexOptions, doc};

use super::*;

/// Returns the result without the number of repeated records.
fn send_logs(db: &Db, request: &[u8]) -> IngestOutcome {
    IngestOutcome {
        duplicates: 0,
        ..ingest_request(db, Signal::Logs, Encoding::Protobuf, request).unwrap()
    }
}

fn timed_log_record(body: &str) -> LogRecord {
    LogRecord { time_unix_nano: 1, ..super::log_record(body) }
}

fn log_count(db: &Db) -> u64 {
    db.collection("logs").describe().unwrap().records
}

#[test]
fn equal_lines_are_all_kept_and_concurrent_repeats_add_nothing() {
    let (db, dir) = open_temp_db();
    let request = logs_request(Vec::new(), vec![timed_log_record("same"); 200]);
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| assert_eq!(send_logs(&db, &request), IngestOutcome::default()));
        }
    });
    db.close().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    assert_eq!((send_logs(&db, &request), log_count(&db)), (IngestOutcome::default(), 200));
    send_logs(&db, &logs_request(Vec::new(), vec![timed_log_record("same"); 3]));
    assert_eq!(log_count(&db), 203);
}

#[test]
fn a_repeat_is_counted_and_is_stored_on_request_or_without_times() {
    let (db, _dir) = open_temp_db();
    let timed = logs_request(Vec::new(), vec![timed_log_record("same"); 2]);
    let send_and_count_duplicates = |request| {
        ingest_request(&db, Signal::Logs, Encoding::Protobuf, request).unwrap().duplicates
    };
    assert_eq!(
        [send_and_count_duplicates(&timed), send_and_count_duplicates(&timed), log_count(&db)],
        [0, 2, 2]
    );
    let batch =
        OtlpBatch::read(Signal::Logs, Encoding::Protobuf, &timed).unwrap().keep_duplicates();
    crate::store_batch(&db.collection("logs"), db.database(), batch).unwrap();
    let untimed = logs_request(Vec::new(), vec![super::log_record("door opened")]);
    assert_eq!(
        [send_and_count_duplicates(&untimed), send_and_count_duplicates(&untimed), log_count(&db)],
        [0, 0, 6]
    );
    let newest = db.collection("logs").scan(..).all().unwrap().pop().unwrap().document;
    assert!(newest.get("time").unwrap().is_some(), "{newest:?}");
}

#[test]
fn a_repeat_completes_a_half_stored_request_and_adds_no_revision() {
    let (db, _dir) = open_temp_db();
    let collection =
        db.create_collection("logs", CollectionOptions::new().revisions(true)).unwrap();
    let request = logs_request(Vec::new(), vec![timed_log_record("same"); 10]);
    let mut partial_batch = OtlpBatch::read(Signal::Logs, Encoding::Protobuf, &request).unwrap();
    partial_batch.documents.truncate(4);
    crate::store_batch(&collection, db.database(), partial_batch).unwrap();
    assert_eq!((send_logs(&db, &request), log_count(&db)), (IngestOutcome::default(), 10));
}

#[test]
fn a_repeat_does_not_bring_back_an_erased_record() {
    let (db, _dir) = open_temp_db();
    let request =
        logs_request(Vec::new(), vec![timed_log_record("secret"), timed_log_record("other")]);
    send_logs(&db, &request);
    let collection = db.collection("logs");
    let key = collection.scan(..).first().unwrap().unwrap().key;
    let options = EraseOptions { reason: "request".to_owned(), ..EraseOptions::default() };
    collection.erase(&[&key], &options).unwrap();
    assert_eq!(
        (send_logs(&db, &request), collection.count().unwrap()),
        (IngestOutcome::default(), 1)
    );
}

#[test]
fn a_key_confirms_no_guess_without_the_secret() {
    let request =
        logs_request(Vec::new(), vec![timed_log_record("failed login of ada@example.org")]);
    let key_in_new_database = || {
        let (db, _dir) = open_temp_db();
        send_logs(&db, &request);
        db.collection("logs").scan(..).first().unwrap().unwrap().key
    };
    assert_ne!(key_in_new_database(), key_in_new_database());
}

#[test]
fn keys_are_in_the_order_of_requests_and_of_their_records() {
    let (db, _dir) = open_temp_db();
    for second in [16, 2] {
        let record = |n: u64| LogRecord {
            time_unix_nano: second * 1_000_000_000 + n,
            ..timed_log_record("")
        };
        send_logs(&db, &logs_request(Vec::new(), (0..12).map(record).collect()));
    }
    let records = db.collection("logs").scan(..).all().unwrap();
    let times: Vec<_> = records
        .iter()
        .map(|it| it.document.get("time_unix_nano").unwrap().unwrap().as_i64())
        .collect();
    assert!(times.len() == 24 && times.is_sorted(), "{times:?}");
}

#[test]
fn records_that_the_rules_of_a_collection_refuse_are_counted_each_time_and_kept_as_text() {
    let schema = doc! { "properties": { "body": { "maxLength": 1 }, "site": { "default": "x" } } };
    let cases = [
        (CollectionOptions::new().schema(schema.to_object()), false, 1, "maxLength"),
        (CollectionOptions::new().key_field("body"), false, 3, "key field"),
        (CollectionOptions::new(), true, 1, "unique index"),
    ];
    for (options, unique, rejected_count, reason) in cases {
        let (db, _dir) = open_temp_db();
        let collection = db.create_collection("logs", options).unwrap();
        collection
            .create_index(
                "by_body",
                &["body"],
                IndexOptions { unique, sparse: true, ..Default::default() },
            )
            .unwrap();
        for _ in 0..2 {
            let outcome = send_logs(
                &db,
                &logs_request(
                    Vec::new(),
                    vec![timed_log_record("a"), timed_log_record("a"), timed_log_record("long")],
                ),
            );
            assert_eq!((outcome.rejected, log_count(&db)), (rejected_count, 3), "{outcome:?}");
            let refusal_notices =
                collection.find(doc! { "refused.line": { "$exists": true } }).unwrap();
            assert_eq!(
                (outcome.kept_as_text, refusal_notices.count().unwrap()),
                (rejected_count, rejected_count)
            );
            assert!(outcome.message.as_ref().unwrap().contains(reason), "{outcome:?}");
        }
    }
}

#[test]
fn a_collection_with_earlier_records_gets_the_index_of_traces_once() {
    let (db, _dir) = open_temp_db();
    let collection = db.create_collection("logs", CollectionOptions::new()).unwrap();
    collection.insert(blockdb::doc! { "message": "earlier" }).unwrap();
    send_logs(&db, &logs_request(Vec::new(), vec![timed_log_record("a")]));
    collection.drop_index(crate::trace::TRACE_INDEX_NAME).unwrap();
    send_logs(&db, &logs_request(Vec::new(), vec![timed_log_record("b")]));
    assert!(collection.indexes().unwrap().is_empty());
}
