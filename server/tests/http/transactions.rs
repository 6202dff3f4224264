//! Transactions over HTTP.

use blockdb::doc;
use blockdb_test_support::wait;
use serde_json::json;

use crate::client::CALLS_MAX;
use crate::serving::TestServer;

const TRANSACTIONS_PATH: &str = "/v1/transactions";

#[test]
fn a_list_of_operations_is_done_whole_or_not_at_all() {
    let (server, events) = TestServer::start_with_events_collection();
    let list = json!([
        { "op": "insert", "collection": "events", "key": "a", "document": { "n": 1 } },
        { "op": "put", "collection": "events", "key": "a", "document": { "n": 2 }, "expect": 1 },
        { "op": "get", "collection": "events", "key": "a" },
        { "op": "get", "collection": "events", "key": "b" },
    ]);
    let result = server.post(TRANSACTIONS_PATH, &list.to_string()).expect_json(200);
    assert_eq!(result["results"][1]["revision"], 2);
    assert_eq!(result["results"][2]["document"], json!({ "n": 2 }));
    assert!(result["results"][3].is_null());
    let list = json!([
        { "op": "insert", "collection": "events", "key": "b", "document": {} },
        { "op": "insert", "collection": "events", "key": "a", "document": {} },
    ]);
    let (code, detail) = server.post(TRANSACTIONS_PATH, &list.to_string()).expect_problem(409);
    assert_eq!(code, "duplicate_key");
    assert!(detail.contains("operation 1"), "{detail}");
    assert_eq!(events.get("b").unwrap(), None);
}

#[test]
fn a_put_without_revisions_has_the_status_of_a_single_put() {
    let server = TestServer::start();
    server.db.create_collection("fixed", Default::default()).unwrap();
    let put = json!([{ "op": "put", "collection": "fixed", "key": "k", "document": {} }]);
    let begin_response = server.post(&format!("{TRANSACTIONS_PATH}/begin"), "");
    let operations_path = format!("{}/operations", begin_response.header("location").unwrap());
    for path in [TRANSACTIONS_PATH, &operations_path] {
        assert_eq!(
            server.post(path, &put.to_string()).expect_problem(409).0,
            "unsupported",
            "{path}"
        );
    }
}

#[test]
fn a_request_can_read_more_than_the_server_holds_in_memory() {
    const TEXT_BYTES: usize = 14 << 20;
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(("large", doc! { "text": "x".repeat(TEXT_BYTES) })).unwrap();
    let get = json!({ "op": "get", "collection": "events", "key": "large" });
    let gets = json!([get, get, get, get, get]).to_string();
    let check_large_reads = |path: &str| {
        let response = server.post(path, &gets);
        assert!(response.is_complete);
        let response_json = response.expect_json(200);
        let texts = response_json["results"].as_array().unwrap().iter();
        let lengths = texts.map(|result| result["document"]["text"].as_str().unwrap().len());
        assert_eq!(lengths.collect::<Vec<_>>(), [TEXT_BYTES; 5]);
    };
    check_large_reads(TRANSACTIONS_PATH);
    let begin_response = server.post(&format!("{TRANSACTIONS_PATH}/begin"), "");
    check_large_reads(&format!("{}/operations", begin_response.header("location").unwrap()));
}

#[test]
fn operations_that_were_carried_out_are_not_refused_if_too_many_streams_are_open() {
    let server = TestServer::start_with_new_db(|_| {});
    let events = server.db.create_collection("events", Default::default()).unwrap();
    events.insert(("large", doc! { "text": "x".repeat(5 << 20) })).unwrap();
    let app = &server.app;
    let stream_permits: Vec<_> = std::iter::from_fn(|| app.try_stream_permit().ok()).collect();
    let free_queue_slots = || {
        let permits: Vec<_> = std::iter::from_fn(|| app.reserve_queue_slots(1).ok()).collect();
        permits.len()
    };
    let initial_free_queue_slots = free_queue_slots();
    let operations = json!([
        { "op": "insert", "collection": "events", "key": "new", "document": {} },
        { "op": "get", "collection": "events", "key": "large" },
    ]);
    let operations = operations.to_string();
    std::thread::scope(|scope| {
        let response = scope.spawn(|| server.post(TRANSACTIONS_PATH, &operations));
        wait::until("the record is stored", || events.get("new").unwrap().is_some());
        // The server needs a stream when the call has left the queue for the database.
        wait::until("the operations have ended", || free_queue_slots() == initial_free_queue_slots);
        // A client can repeat a read without an effect.
        let list = server.get("/v1/collections/events/records?key=large");
        assert_eq!(list.expect_problem(429).0, "rate_limited");
        assert!(!response.is_finished(), "the response waits for a stream");
        drop(stream_permits);
        let results = response.join().unwrap().expect_json(200)["results"].as_array().map(Vec::len);
        assert_eq!(results, Some(2));
    });
}

#[test]
fn a_transaction_accepts_operations_and_is_committed_once() {
    let (server, events) = TestServer::start_with_events_collection();
    let begin_response = server.post(&format!("{TRANSACTIONS_PATH}/begin"), "");
    let tx_path = begin_response.header("location").unwrap().to_owned();
    begin_response.expect_json(201);
    let operations = json!([
        { "op": "insert", "collection": "events", "key": "a", "document": { "n": 1 } },
        { "op": "insert", "collection": "events", "key": "b", "document": { "n": 2 } },
        { "op": "get", "collection": "events", "key": "a" },
        { "op": "scan", "collection": "events", "prefix": "", "limit": 1 },
        { "op": "find", "collection": "events", "filter": { "n": 2 }, "sort": ["-n"] },
        { "op": "count", "collection": "events" },
        { "op": "aggregate", "collection": "events", "sum": ["n"] },
    ]);
    let result =
        server.post(&format!("{tx_path}/operations"), &operations.to_string()).expect_json(200);
    let results = &result["results"];
    assert_eq!(results[0], json!({ "collection": "events", "key": "a" }));
    assert_eq!(results[2]["document"], json!({ "n": 1 }));
    assert_eq!(
        (&results[3]["has_more"], &results[3]["records"][0]["key"]),
        (&json!(true), &json!("a"))
    );
    assert_eq!(results[4]["records"][0]["key"], "b");
    assert_eq!(results[5], json!({ "count": 2 }));
    assert_eq!(results[6], json!({ "groups": [{ "sum": { "n": 3 }, "count": 2 }] }));
    assert_eq!(events.count().unwrap(), 0, "nobody else sees it yet");
    assert_eq!(server.get(&tx_path).expect_json(200)["state"], "active");
    let committed = server.post(&format!("{tx_path}/commit"), "").expect_json(200);
    assert_eq!(committed["records"].as_array().unwrap().len(), 2);
    assert_eq!(events.count().unwrap(), 2);
    assert_eq!(server.get(&tx_path).expect_json(200)["state"], "committed");
    let repeated_commit = server.post(&format!("{tx_path}/commit"), "").expect_json(200);
    assert_eq!(repeated_commit, committed, "who got no answer asks again");
    let late_problem = server.post(&format!("{tx_path}/operations"), "[]").expect_json(400);
    assert_eq!(late_problem["retryable"], false, "run again, it would be there twice");
}

#[test]
fn a_transaction_that_is_rolled_back_leaves_nothing() {
    let (server, events) = TestServer::start_with_events_collection();
    let begin_response =
        server.post(&format!("{TRANSACTIONS_PATH}/begin?timeout_ms=600000"), "").expect_json(201);
    let tx_path =
        format!("{TRANSACTIONS_PATH}/{}", begin_response["transaction"].as_str().unwrap());
    let insert = r#"[{"op": "insert", "collection": "events", "document": {}}]"#;
    server.post(&format!("{tx_path}/operations"), insert).expect_json(200);
    assert_eq!(server.post(&format!("{tx_path}/rollback"), "").status, 204);
    assert_eq!(server.get(&tx_path).expect_json(200)["state"], "rolled_back");
    let late_problem = server.post(&format!("{tx_path}/operations"), insert).expect_problem(409);
    assert_eq!(late_problem.0, "transaction_expired");
    assert_eq!(events.count().unwrap(), 0);
    assert_eq!(
        server.get(&format!("{TRANSACTIONS_PATH}/unknown")).expect_problem(404).0,
        "not_found"
    );
}

#[test]
fn a_commit_after_the_timeout_is_refused_and_nothing_is_stored() {
    let (server, events) = TestServer::start_with_events_collection();
    let begin_response =
        server.post(&format!("{TRANSACTIONS_PATH}/begin?timeout_ms=50"), "").expect_json(201);
    let tx_path =
        format!("{TRANSACTIONS_PATH}/{}", begin_response["transaction"].as_str().unwrap());
    // On a slow machine, the transaction can expire before this call.
    let insert = r#"[{"op": "insert", "collection": "events", "document": {}}]"#;
    server.post(&format!("{tx_path}/operations"), insert);
    wait::until("the transaction has expired", || {
        server.get(&tx_path).expect_json(200)["state"] != "active"
    });
    let late_problem = server.post(&format!("{tx_path}/commit"), "").expect_problem(409);
    assert_eq!(late_problem.0, "transaction_expired");
    assert_eq!(events.count().unwrap(), 0);
}

#[test]
fn a_commit_does_not_queue_behind_requests_that_wait_for_it() {
    let (server, events) = TestServer::start_with_events_collection();
    let begin_response = server.post(&format!("{TRANSACTIONS_PATH}/begin"), "");
    let tx_path = begin_response.header("location").unwrap().to_owned();
    let insert = r#"[{"op": "insert", "collection": "events", "key": "a", "document": {}}]"#;
    server.post(&format!("{tx_path}/operations"), insert).expect_json(200);
    let record = r#"{"key": "a", "document": {}}"#;
    std::thread::scope(|scope| {
        // More calls than the server runs at once.
        let blocked_requests: Vec<_> = (0..CALLS_MAX + 4)
            .map(|_| scope.spawn(|| server.post("/v1/collections/events/records", record)))
            .collect();
        let started_insert_count = || events.stats().unwrap().operations["insert"].count as usize;
        wait::until("the waiting requests have all permits", || started_insert_count() > CALLS_MAX);
        server.post(&format!("{tx_path}/commit"), "").expect_json(200);
        // A commit in the queue would run only after one of these requests had failed with `lock_timeout`.
        for request in blocked_requests {
            assert_eq!(request.join().unwrap().expect_problem(409).0, "duplicate_key");
        }
    });
}

#[test]
fn a_repeated_commit_has_its_records_in_the_order_of_the_writes() {
    let (server, _events) = TestServer::start_with_events_collection();
    server.db.create_collection("other", Default::default()).unwrap();
    let begin_response = server.post(&format!("{TRANSACTIONS_PATH}/begin"), "").expect_json(201);
    let path = format!("{TRANSACTIONS_PATH}/{}", begin_response["transaction"].as_str().unwrap());
    let insert = |name| json!({ "op": "insert", "collection": name, "document": {} });
    let writes = json!(["events", "other", "events"].map(insert));
    server.post(&format!("{path}/operations"), &writes.to_string()).expect_json(200);
    let commit = || server.post(&format!("{path}/commit"), "").expect_json(200);
    let first = commit();
    assert_eq!(first["records"][1]["collection"], "other");
    assert_eq!(commit(), first);
}
