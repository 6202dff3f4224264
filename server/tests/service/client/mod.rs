//! Work that a client does itself: it verifies records, names its requests for retries, and resumes feeds. The
//! `conformance` tests show that a server returns the same results as an embedded database.

mod call_streams;
mod cancelling;
mod connections;
mod outages;
mod outcomes;
mod restarts;
mod sequential_calls;

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::IntoResponse;
use blockdb::api::transaction::EnclosingTransactions;
use blockdb::{
    Code, CollectionOptions, ConnectOptions, Db, Document, EraseOptions, Error, Result,
    TransactionOptions, Value, aio, doc,
};
use blockdb_test_support::{ports, wait};
use tokio::runtime::Handle;
use tokio::task::{block_in_place, spawn_blocking};

use crate::serving::{TestServer, copy_folder};

/// Prepares a test with a client whose timeout is short. On a busy machine any call can exceed that timeout, so this repeats
/// `read` as an application would. Other errors fail the test.
fn repeat_after_timeouts<T>(mut read: impl FnMut() -> Result<T>) -> T {
    wait::until_ok("the server responds in time", || {
        read().inspect_err(|error| {
            assert!(matches!(error.code(), Code::Timeout | Code::Unavailable), "{error}");
        })
    })
}

/// Connects a client whose calls end after `timeout_ms`.
fn connect_with_timeout(urls: &str, timeout_ms: u64) -> Db {
    repeat_after_timeouts(|| ConnectOptions::new().timeout_ms(timeout_ms).connect(urls))
}

#[test]
fn a_client_verifies_proofs_locally() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert_many((0..3000).map(|n| (format!("e-{n}"), doc! { "n": n }))).unwrap();
    let verifier_key = db.verifier_key().unwrap();
    let server = TestServer::start_grpc(db);
    let connect = |key: &str, checkpoint_state_file: &str| {
        let options = ConnectOptions::new().verifier_key(key);
        options.state(folder.path().join(checkpoint_state_file)).connect(&server.url).unwrap()
    };
    let trusted_events = connect(&verifier_key, "state").collection("events");
    assert_eq!(trusted_events.get_verified("e-7").unwrap().document, doc! { "n": 7 });
    assert_eq!(trusted_events.get_verified("none").unwrap_err().code().as_str(), "not_found");
    let all: Vec<_> =
        trusted_events.scan_verified(None, None).unwrap().collect::<Result<_>>().unwrap();
    assert_eq!(all.len(), 3000);
    let range =
        trusted_events.scan_verified(Some(10), Some(20)).unwrap().collect::<Result<Vec<_>>>();
    assert_eq!(
        range.unwrap().iter().map(|r| r.seq).collect::<Vec<_>>(),
        (11..=20).collect::<Vec<_>>()
    );
    // A client that trusts the key of another database, and has no state about this one.
    let other_key = Db::open(folder.path().join("other")).unwrap().verifier_key().unwrap();
    let untrusted_events = connect(&other_key, "doubt").collection("events");
    assert_eq!(
        untrusted_events.get_verified("e-7").unwrap_err().code().as_str(),
        "integrity_violation"
    );
}

/// A request for the first three leaves of `events`, as a gRPC message.
const THREE_LEAVES_REQUEST: &[u8] = b"\0\0\0\0\x0a\x0a\x06events\x18\x03";

#[test]
fn a_verified_scan_notices_that_a_server_leaves_out_records() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path()).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert_many((0..9).map(|n| (format!("e-{n}"), doc! { "n": n }))).unwrap();
    let key = db.verifier_key().unwrap();
    let scan = |server: &TestServer, until| {
        let db = ConnectOptions::new().verifier_key(&key).connect(&server.url)?;
        db.collection("events").scan_verified(None, until)?.collect::<Result<Vec<_>>>()
    };
    // One server answers with an empty stream, and one with fewer leaves than requested.
    for substitute_request in [None, Some(THREE_LEAVES_REQUEST)] {
        let omit_records = move |request: Request, next: Next| async move {
            if !request.uri().path().ends_with("/ProveRange") {
                return next.run(request).await;
            }
            match substitute_request {
                Some(substitute_request) => {
                    let (request_parts, _) = request.into_parts();
                    next.run(Request::from_parts(request_parts, Body::from(substitute_request)))
                        .await
                }
                None => {
                    let response_headers =
                        [("content-type", "application/grpc"), ("grpc-status", "0")];
                    response_headers.into_response()
                }
            }
        };
        let server = TestServer::start_grpc_at(db.clone(), ports::ANY_PORT_ADDRESS, |routes| {
            routes.layer(from_fn(omit_records))
        });
        for until in [None, Some(7)] {
            let error = scan(&server, until).unwrap_err();
            assert_eq!(error.code().as_str(), "integrity_violation", "{error}");
            assert!(error.detail().contains("are missing"), "{error}");
        }
    }
    let honest = TestServer::start_grpc(db.clone());
    assert_eq!(scan(&honest, None).unwrap().len(), 9);
    assert!(scan(&honest, Some(0)).unwrap().is_empty());
}

#[test]
fn a_request_that_is_repeated_has_one_effect() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("data");
    let db = Db::open(&path).unwrap();
    let options = CollectionOptions::new().revisions(true);
    let events = db.create_collection("events", options).unwrap();
    let id = |name: &str| blockdb::RequestId::named("tests", name);
    let first = events.insert_once(doc! { "n": 1 }, &id("a")).unwrap();
    let put = events.put_once("k", doc! { "n": 2 }, None, &id("b")).unwrap();
    assert_eq!(events.insert_once(doc! { "n": 1 }, &id("a")).unwrap(), first);
    let mismatch_error = events.insert_once(doc! { "n": 9 }, &id("a")).unwrap_err();
    assert_eq!(mismatch_error.code().as_str(), "invalid_argument");
    // The requests are also remembered after a crash and after a close.
    for should_close in [false, true] {
        if should_close {
            db.close().unwrap();
        }
        let copy = folder.path().join(format!("copy-{should_close}"));
        copy_folder(&path, &copy);
        let db = Db::open(&copy).unwrap();
        let events = db.collection("events");
        assert_eq!(events.insert_once(doc! { "n": 1 }, &id("a")).unwrap(), first);
        assert_eq!(events.put_once("k", doc! { "n": 2 }, None, &id("b")).unwrap(), put);
        assert_eq!(events.history("k").unwrap().len(), 1);
    }
}

#[test]
fn a_write_does_not_wait_for_an_earlier_one_that_got_no_answer() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    let server = TestServer::start_grpc(db.clone());
    // The second write must end within this time too, because its delay is what the test looks for.
    let remote = connect_with_timeout(&server.url, 4000);
    let events = remote.collection("events");
    let blocking_tx = db.begin(TransactionOptions::default()).unwrap();
    blocking_tx.collection("events").insert(("held", doc! {})).unwrap();
    // The server still waits for the lock when the client gives up.
    let error = events.insert(("held", doc! {})).unwrap_err();
    assert_eq!(error.code().as_str(), "timeout");
    events.insert(("free", doc! {})).unwrap();
}

#[test]
fn a_backup_may_take_longer_than_the_timeout_of_calls() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    let delay_backup = |request: Request, next: Next| async move {
        if request.uri().path().ends_with("/Backup") {
            // The server responds after the timeout of the client.
            spawn_blocking(|| wait::let_time_pass(Duration::from_millis(1500))).await.unwrap();
        }
        next.run(request).await
    };
    let server = TestServer::start_grpc_at(db, ports::ANY_PORT_ADDRESS, |routes| {
        routes.layer(from_fn(delay_backup))
    });
    let remote = connect_with_timeout(&server.url, 1000);
    remote.backup(folder.path().join("backup")).unwrap();
}

#[test]
fn a_feed_that_loses_its_server_before_the_first_event_misses_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("before", doc! {})).unwrap();
    let address = ports::reserve_address();
    let server = TestServer::start_grpc_at(db.clone(), &address, |routes| routes);
    let remote = Db::connect(&server.url).unwrap();
    let feeds = [remote.collection("events").watch(None), remote.watch("ev", None)];
    server.kill();
    events.insert(("meanwhile", doc! {})).unwrap();
    let _server = TestServer::start_grpc_at(db.clone(), &address, |routes| routes);
    events.insert(("after", doc! {})).unwrap();
    for feed in feeds {
        let mut feed = feed.unwrap();
        for key in ["meanwhile", "after"] {
            let event = feed.next_within(wait::TIMEOUT).unwrap().unwrap();
            assert_eq!(event.into_record().unwrap().key, key);
        }
    }
}

#[test]
fn a_closed_client_fails_with_closed_and_the_server_keeps_running() {
    let folder = tempfile::tempdir().unwrap();
    let server = TestServer::start_grpc(Db::open(folder.path().join("data")).unwrap());
    let db = Db::connect(&server.url).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut feed = events.watch(None).unwrap();
    db.close().unwrap();
    db.close().unwrap();
    assert_eq!(events.count().unwrap_err().code().as_str(), "closed");
    assert_eq!(feed.next_within(Duration::ZERO).unwrap_err().code().as_str(), "closed");
    assert_eq!(Db::connect(&server.url).unwrap().collection("events").count().unwrap(), 0);
}

#[test]
fn a_transaction_that_has_expired_or_lost_a_lock_is_not_reported_as_committed() {
    let folder = tempfile::tempdir().unwrap();
    let server = TestServer::start_grpc(Db::open(folder.path().join("data")).unwrap());
    let db = Db::connect(&server.url).unwrap();
    let notes = db.create_collection("notes", Default::default()).unwrap();
    let expired_result = db.transaction_with(TransactionOptions::default().timeout_ms(100), |tx| {
        // On a slow machine, the transaction can expire before this call.
        let insert_result = tx.collection("notes").insert(("late", doc! {}));
        // The function takes longer than the transaction may.
        wait::let_time_pass(Duration::from_millis(300));
        insert_result.map(drop)
    });
    assert_eq!(expired_result.unwrap_err().code().as_str(), "transaction_expired");

    let blocking_tx = db.begin(TransactionOptions::default()).unwrap();
    blocking_tx.collection("notes").insert(("held", doc! {})).unwrap();
    let lock_timeout_result =
        db.transaction_with(TransactionOptions::default().lock_timeout_ms(30), |tx| {
            tx.collection("notes").insert(("free", doc! {}))?;
            let error = tx.collection("notes").insert(("held", doc! {})).unwrap_err();
            assert_eq!(error.code().as_str(), "lock_timeout");
            Ok(())
        });
    assert_eq!(lock_timeout_result.unwrap_err().code().as_str(), "lock_timeout");
    blocking_tx.rollback();
    assert_eq!(notes.count().unwrap(), 0);
}

#[test]
fn a_call_that_would_wait_for_its_own_transaction_is_refused_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let server = TestServer::start_grpc(Db::open(folder.path().join("data")).unwrap());
    let db = Db::connect(&server.url).unwrap();
    let options = CollectionOptions::new().revisions(true);
    let notes = db.create_collection("notes", options).unwrap();
    let tx_result = db.transaction(|tx| {
        tx.collection("notes").put("n", doc! { "n": 1 }, None)?;
        assert!(
            notes.put("other", doc! {}, None).unwrap_err().detail().contains("not a part of it")
        );
        // A log handler may write, unless it would wait for the transaction.
        let log_handler = EnclosingTransactions::current().allowing_writes();
        for result in log_handler.clone().run_within(|| {
            [
                notes.put("n", doc! { "n": 2 }, None).map(drop),
                notes.insert(("n", doc! { "n": 2 })).map(drop),
                notes.insert_many([("n".to_owned(), doc! { "n": 2 })]).map(drop),
                db.transaction(|inner| inner.collection("notes").get("n").map(drop)),
            ]
        }) {
            let error = result.unwrap_err();
            assert_eq!(error.code().as_str(), "invalid_argument", "{error}");
            assert!(error.detail().contains("its own handle (`tx`)"), "{error}");
        }
        // Calls that need no lock of the transaction are executed.
        assert_eq!(notes.get("n")?, None);
        log_handler.run_within(|| notes.put("other", doc! {}, None))?;
        tx.collection("notes").put("n", doc! { "n": 3 }, None)
    });
    tx_result.unwrap();
    assert_eq!(notes.get("n").unwrap().unwrap().document, doc! { "n": 3 });
    notes.put("n", doc! { "n": 4 }, None).unwrap();
}

/// Runs `check` with an embedded database, and with one on a server.
fn with_embedded_and_remote<F: Future<Output = ()>>(check: impl Fn(aio::Db) -> F) {
    let folder = tempfile::tempdir().unwrap();
    let server = TestServer::start_grpc(Db::open(folder.path().join("served")).unwrap());
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let embedded = aio::Db::open(folder.path().join("embedded")).await.unwrap();
        let remote = aio::Db::connect(&server.url).await.unwrap();
        for db in [embedded, remote] {
            check(db.clone()).await;
            db.close().await.unwrap();
        }
    });
}

#[test]
fn an_awaited_transaction_that_has_expired_is_not_reported_as_committed() {
    with_embedded_and_remote(|db| async move {
        let notes = db.create_collection("notes", Default::default()).await.unwrap();
        let options = TransactionOptions::default().timeout_ms(100);
        let expiring_tx_future = db.transaction_with(options, |tx| async move {
            // On a slow machine, the transaction can expire before this call.
            let insert_result = tx.insert("notes", ("late", doc! {})).await;
            // The function takes longer than the transaction may.
            wait::let_time_pass(Duration::from_millis(300));
            insert_result.map(drop)
        });
        assert_eq!(expiring_tx_future.await.unwrap_err().code().as_str(), "transaction_expired");
        assert_eq!(notes.count().await.unwrap(), 0);
    });
}

#[test]
fn an_awaited_write_through_the_database_is_refused_inside_a_transaction() {
    with_embedded_and_remote(|db| async move { assert_outside_writes_are_refused(&db).await });
}

async fn assert_outside_writes_are_refused(db: &aio::Db) {
    let options = CollectionOptions::new().revisions(true);
    let notes = &db.create_collection("notes", options).await.unwrap();
    let assert_refused = |error: Error| {
        assert_eq!(error.code().as_str(), "invalid_argument", "{error}");
        assert!(error.detail().contains("not a part of it"), "{error}");
    };
    let tx_result = db.transaction(|tx| async move {
        tx.put("notes", "n", doc! { "n": 1 }, None).await?;
        assert_refused(notes.put("n", doc! { "n": 2 }, None).await.unwrap_err());
        let nested = db.transaction(|inner| async move { inner.get("notes", "n").await });
        assert_refused(nested.await.unwrap_err());
        let (inside_tx_result, outside_tx_result) = tokio::join!(
            tx.put("notes", "m", doc! { "n": 1 }, None),
            notes.put("n", doc! { "n": 2 }, None),
        );
        inside_tx_result?;
        assert_refused(outside_tx_result.unwrap_err());
        assert_refused(notes.put("other", doc! {}, None).await.unwrap_err());
        assert_eq!(notes.count().await?, 0);
        // The transaction does not wait for another task, so that task may wait.
        let other = notes.clone();
        let task = tokio::spawn(async move { other.put("n", doc! { "n": 3 }, None).await });
        let lock_waiter_count =
            || Handle::current().block_on(db.stats()).unwrap().waiting_for_locks;
        block_in_place(|| wait::until("the task waits for the lock", || lock_waiter_count() == 1));
        assert!(!task.is_finished());
        Ok(task)
    });
    let task = tx_result.await.unwrap();
    assert_eq!(task.await.unwrap().unwrap().revision, 2);
}

/// The document of a counter after the next count.
async fn increment(counter: Document) -> Result<Document> {
    let n = counter.get("n")?.as_ref().and_then(Value::as_i64).unwrap_or_default();
    Ok(doc! { "n": n + 1 })
}

#[test]
fn awaited_updates_take_turns_and_lose_nothing() {
    with_embedded_and_remote(|db| async move {
        let options = CollectionOptions::new().revisions(true);
        let counters = db.create_collection("counters", options).await.unwrap();
        let not_found_error = counters.update("visits", increment).await.unwrap_err();
        assert_eq!(not_found_error.code().as_str(), "not_found", "{not_found_error}");
        let update = |_| {
            let counters = counters.clone();
            tokio::spawn(async move {
                counters.update_or("visits", doc! { "n": 0 }, increment).await.unwrap().revision
            })
        };
        let updates: Vec<_> = (0..60).map(update).collect();
        let mut revisions = Vec::new();
        for update in updates {
            revisions.push(update.await.unwrap());
        }
        revisions.sort_unstable();
        assert_eq!(revisions, (1..=60).collect::<Vec<u64>>());
        assert_eq!(counters.get("visits").await.unwrap().unwrap().document, doc! { "n": 60 });
    });
}

#[test]
fn awaited_calls_have_the_results_of_the_blocking_ones() {
    with_embedded_and_remote(|db| async move {
        let options = CollectionOptions::new().revisions(true);
        let notes = db.create_collection("notes", options).await.unwrap();
        let first = notes.get_or_insert("a", doc! { "n": 1 }).await.unwrap();
        assert_eq!(notes.get_or_insert("a", doc! { "n": 2 }).await.unwrap(), first);
        assert_eq!(notes.find_one(doc! { "n": 1 }).await.unwrap(), Some(first));
        assert_eq!(notes.find_one(doc! { "n": 2 }).await.unwrap(), None);

        let tx = db.begin(TransactionOptions::default()).await.unwrap();
        assert_eq!(
            tx.get_for_update("notes", "a").await.unwrap().unwrap().document,
            doc! { "n": 1 }
        );
        tx.put("notes", "b", doc! { "n": 2 }, None).await.unwrap();
        assert_eq!((tx.count("notes").await.unwrap(), notes.count().await.unwrap()), (2, 1));
        assert_eq!(tx.scan_prefix("notes", "b").await.unwrap().len(), 1);
        assert_eq!(tx.commit().await.unwrap().records.len(), 1);

        let changes = db.changes("", None).all().await.unwrap();
        assert_eq!(
            changes.iter().map(|it| &*it.record().unwrap().key).collect::<Vec<_>>(),
            ["a", "b"]
        );
        let erase_options = EraseOptions { reason: "request 1".to_owned(), ..Default::default() };
        assert_eq!(notes.erase(&["a"], &erase_options).await.unwrap().records, 1);
        assert!(db.verify(&Default::default()).await.unwrap().is_clean());
    });
}
