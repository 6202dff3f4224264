//! What a server still does while its memory budget is full, and while calls wait for a lock.

use blockdb::doc;
use blockdb_test_support::wait;

use crate::serving::{self, TestServer};

const EVENTS_PATH: &str = "/v1/collections/events";

#[test]
fn slow_readers_leave_room_to_imports_and_to_small_responses() {
    let server = TestServer::start_with_new_db(|_| {});
    let events = server.db.create_collection("events", Default::default()).unwrap();
    events.insert(("large", doc! { "text": "x".repeat(2 << 20) })).unwrap();
    events.insert(("medium", doc! { "text": "x".repeat(100 << 10) })).unwrap();
    let downloads: Vec<_> = std::iter::from_fn(|| server.app.try_stream_permit().ok()).collect();

    let headers = [("content-type", "application/x-ndjson")];
    let line = br#"{"key":"small","document":{}}"#;
    server.send("POST", &format!("{EVENTS_PATH}/import"), &headers, line).expect_json(200);
    let read = |route: &str, key: &str| {
        let body = format!(r#"{{"filter":{{"$key":"{key}"}}}}"#);
        server.post(&format!("{EVENTS_PATH}/{route}"), &body)
    };
    assert_eq!(read("find", "large").status, 200);
    drop(downloads);

    let unread_responses = server.app.caller_permits().memory().count(1 << 30);
    assert_eq!(read("find", "small").status, 200);
    assert_eq!(read("find", "medium").expect_problem(429).0, "rate_limited");
    drop(unread_responses);
    assert_eq!(read("find", "medium").status, 200);
}

#[test]
fn inserts_that_wait_for_a_lock_leave_the_queue_to_other_calls() {
    const QUEUE_PLACES: u32 = 8;
    let server = TestServer::start_with_new_db(|config| {
        config.limits.calls_max = 2;
        config.limits.queue_max = QUEUE_PLACES - 2;
    });
    server.db.create_collection("events", Default::default()).unwrap();
    std::thread::scope(|scope| {
        let transaction = server.db.begin(serving::tx_options_without_timeouts()).unwrap();
        transaction.collection("events").insert(("k", doc! {})).unwrap();
        // Each insert needs a place for a moment, so a burst of them can be refused.
        let status_with_retries = |route: &str, body: &str| {
            wait::until_some("the call is admitted", || {
                Some(server.post(&format!("{EVENTS_PATH}/{route}"), body).status)
                    .filter(|it| *it != 429)
            })
        };
        let insert = move || status_with_retries("records", r#"{"key":"k","document":{}}"#);
        let inserts: Vec<_> = (0..3 * QUEUE_PLACES).map(|_| scope.spawn(insert)).collect();
        wait::until("a quarter of the places wait for the lock", || {
            server.lock_waiter_count() >= 2
        });
        for _ in 0..20 {
            assert_eq!(status_with_retries("count", "{}"), 200);
        }
        assert_eq!(server.lock_waiter_count(), 2);
        transaction.commit().unwrap();
        for insert in inserts {
            assert_eq!(insert.join().unwrap(), 409);
        }
    });
}

#[test]
fn a_transaction_without_room_is_refused_and_its_function_runs_again() {
    let server = TestServer::start_with_new_db(|config| config.limits.bodies_bytes_max = 64 << 20);
    server.db.create_collection("events", Default::default()).unwrap();
    let client = blockdb::Db::connect(&server.url).unwrap();
    let write = |transaction: &blockdb::Transaction, mib: usize| {
        let events = transaction.collection("events");
        (0..mib).try_for_each(|_| events.insert(doc! { "text": "x".repeat(1 << 20) }).map(drop))
    };
    let first = client.begin(serving::tx_options_without_timeouts()).unwrap();
    write(&first, 28).unwrap();
    let mut first = Some(first);
    let mut refusals = Vec::new();
    client
        .transaction(|transaction| {
            write(transaction, 6).inspect_err(|error| {
                refusals.push(error.code());
                first.take().into_iter().for_each(|first| drop(first.commit().unwrap()));
            })
        })
        .unwrap();
    assert_eq!(refusals, [blockdb::Code::Conflict]);
    assert_eq!(client.collection("events").count().unwrap(), 28 + 6);
}

#[test]
fn a_scan_of_the_largest_documents_runs_with_the_smallest_budget() {
    let server = TestServer::start_with_new_db(|config| config.limits.bodies_bytes_max = 64 << 20);
    let files = server.db.create_collection("files", Default::default()).unwrap();
    files.insert_many((0..2).map(|_| doc! { "text": "x".repeat(15 << 20) })).unwrap();
    let client = blockdb::Db::connect(&server.url).unwrap();
    assert_eq!(client.collection("files").scan(..).all().unwrap().len(), 2);
}
