//! Transactions over HTTP.

use blockdb::doc;
use blockdb_test_support::wait;
use serde_json::json;

use crate::client::CALLS_MAX;
use crate::serving::Served;

const TRANSACTIONS: &str = "/v1/transactions";

#[test]
fn a_list_of_operations_is_done_whole_or_not_at_all() {
    let (server, events) = Served::with_events();
    let list = json!([
        { "op": "insert", "collection": "events", "key": "a", "document": { "n": 1 } },
        { "op": "put", "collection": "events", "key": "a", "document": { "n": 2 }, "expect": 1 },
        { "op": "get", "collection": "events", "key": "a" },
        { "op": "get", "collection": "events", "key": "b" },
    ]);
    let done = server.post(TRANSACTIONS, &list.to_string()).json(200);
    assert_eq!(done["results"][1]["revision"], 2);
    assert_eq!(done["results"][2]["document"], json!({ "n": 2 }));
    assert!(done["results"][3].is_null());
    let list = json!([
        { "op": "insert", "collection": "events", "key": "b", "document": {} },
        { "op": "insert", "collection": "events", "key": "a", "document": {} },
    ]);
    let (code, detail) = server.post(TRANSACTIONS, &list.to_string()).problem(409);
    assert_eq!(code, "duplicate_key");
    assert!(detail.contains("operation 1"), "{detail}");
    assert_eq!(events.get("b").unwrap(), None);
}

#[test]
fn a_put_without_revisions_has_the_status_of_a_single_put() {
    let server = Served::start();
    server.db.create_collection("fixed", Default::default()).unwrap();
    let put = json!([{ "op": "put", "collection": "fixed", "key": "k", "document": {} }]);
    let begun = server.post(&format!("{TRANSACTIONS}/begin"), "");
    let operations = format!("{}/operations", begun.header("location").unwrap());
    for path in [TRANSACTIONS, &operations] {
        assert_eq!(server.post(path, &put.to_string()).problem(409).0, "unsupported", "{path}");
    }
}

#[test]
fn a_request_can_read_more_than_the_server_holds_in_memory() {
    const LENGTH: usize = 14 << 20;
    let (server, events) = Served::with_events();
    events.insert(("large", doc! { "text": "x".repeat(LENGTH) })).unwrap();
    let get = json!({ "op": "get", "collection": "events", "key": "large" });
    let gets = json!([get, get, get, get, get]).to_string();
    let read = |path: &str| {
        let answer = server.post(path, &gets);
        assert!(answer.is_whole);
        let done = answer.json(200);
        let texts = done["results"].as_array().unwrap().iter();
        let lengths = texts.map(|result| result["document"]["text"].as_str().unwrap().len());
        assert_eq!(lengths.collect::<Vec<_>>(), [LENGTH; 5]);
    };
    read(TRANSACTIONS);
    let begun = server.post(&format!("{TRANSACTIONS}/begin"), "");
    read(&format!("{}/operations", begun.header("location").unwrap()));
}

#[test]
fn operations_that_were_carried_out_are_not_refused_if_too_many_streams_are_open() {
    let server = Served::fresh(|_| {});
    let events = server.db.create_collection("events", Default::default()).unwrap();
    events.insert(("large", doc! { "text": "x".repeat(5 << 20) })).unwrap();
    let app = &server.app;
    let places: Vec<_> = std::iter::from_fn(|| app.try_stream_permit().ok()).collect();
    let free_in_queue = || {
        let permits: Vec<_> = std::iter::from_fn(|| app.reserve_queue_slots(1).ok()).collect();
        permits.len()
    };
    let queue_length = free_in_queue();
    let operations = json!([
        { "op": "insert", "collection": "events", "key": "new", "document": {} },
        { "op": "get", "collection": "events", "key": "large" },
    ]);
    let operations = operations.to_string();
    std::thread::scope(|scope| {
        let answer = scope.spawn(|| server.post(TRANSACTIONS, &operations));
        wait::until("the record is stored", || events.get("new").unwrap().is_some());
        // The server needs a stream when the call has left the queue for the database.
        wait::until("the operations have ended", || free_in_queue() == queue_length);
        // A client can repeat a read without an effect.
        let list = server.get("/v1/collections/events/records?key=large");
        assert_eq!(list.problem(429).0, "rate_limited");
        assert!(!answer.is_finished(), "the response waits for a stream");
        drop(places);
        let results = answer.join().unwrap().json(200)["results"].as_array().map(Vec::len);
        assert_eq!(results, Some(2));
    });
}

#[test]
fn a_transaction_accepts_operations_and_is_committed_once() {
    let (server, events) = Served::with_events();
    let begun = server.post(&format!("{TRANSACTIONS}/begin"), "");
    let place = begun.header("location").unwrap().to_owned();
    begun.json(201);
    let operations = json!([
        { "op": "insert", "collection": "events", "key": "a", "document": { "n": 1 } },
        { "op": "insert", "collection": "events", "key": "b", "document": { "n": 2 } },
        { "op": "get", "collection": "events", "key": "a" },
        { "op": "scan", "collection": "events", "prefix": "", "limit": 1 },
        { "op": "find", "collection": "events", "filter": { "n": 2 }, "sort": ["-n"] },
        { "op": "count", "collection": "events" },
        { "op": "aggregate", "collection": "events", "sum": ["n"] },
    ]);
    let done = server.post(&format!("{place}/operations"), &operations.to_string()).json(200);
    let results = &done["results"];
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
    assert_eq!(server.get(&place).json(200)["state"], "active");
    let committed = server.post(&format!("{place}/commit"), "").json(200);
    assert_eq!(committed["records"].as_array().unwrap().len(), 2);
    assert_eq!(events.count().unwrap(), 2);
    assert_eq!(server.get(&place).json(200)["state"], "committed");
    let again = server.post(&format!("{place}/commit"), "").json(200);
    assert_eq!(again, committed, "who got no answer asks again");
    let late = server.post(&format!("{place}/operations"), "[]").json(400);
    assert_eq!(late["retryable"], false, "run again, it would be there twice");
}

#[test]
fn a_transaction_that_is_rolled_back_leaves_nothing() {
    let (server, events) = Served::with_events();
    let begun = server.post(&format!("{TRANSACTIONS}/begin?timeout_ms=600000"), "").json(201);
    let place = format!("{TRANSACTIONS}/{}", begun["transaction"].as_str().unwrap());
    let insert = r#"[{"op": "insert", "collection": "events", "document": {}}]"#;
    server.post(&format!("{place}/operations"), insert).json(200);
    assert_eq!(server.post(&format!("{place}/rollback"), "").status, 204);
    assert_eq!(server.get(&place).json(200)["state"], "rolled_back");
    let late = server.post(&format!("{place}/operations"), insert).problem(409);
    assert_eq!(late.0, "transaction_expired");
    assert_eq!(events.count().unwrap(), 0);
    assert_eq!(server.get(&format!("{TRANSACTIONS}/unknown")).problem(404).0, "not_found");
}

#[test]
fn a_commit_after_the_timeout_is_refused_and_nothing_is_stored() {
    let (server, events) = Served::with_events();
    let begun = server.post(&format!("{TRANSACTIONS}/begin?timeout_ms=50"), "").json(201);
    let place = format!("{TRANSACTIONS}/{}", begun["transaction"].as_str().unwrap());
    // On a slow machine, the transaction can expire before this call.
    let insert = r#"[{"op": "insert", "collection": "events", "document": {}}]"#;
    server.post(&format!("{place}/operations"), insert);
    wait::until("the transaction has expired", || {
        server.get(&place).json(200)["state"] != "active"
    });
    let late = server.post(&format!("{place}/commit"), "").problem(409);
    assert_eq!(late.0, "transaction_expired");
    assert_eq!(events.count().unwrap(), 0);
}

#[test]
fn a_commit_does_not_queue_behind_requests_that_wait_for_it() {
    let (server, events) = Served::with_events();
    let begun = server.post(&format!("{TRANSACTIONS}/begin"), "");
    let place = begun.header("location").unwrap().to_owned();
    let insert = r#"[{"op": "insert", "collection": "events", "key": "a", "document": {}}]"#;
    server.post(&format!("{place}/operations"), insert).json(200);
    let record = r#"{"key": "a", "document": {}}"#;
    std::thread::scope(|scope| {
        // More calls than the server runs at once.
        let waiting: Vec<_> = (0..CALLS_MAX + 4)
            .map(|_| scope.spawn(|| server.post("/v1/collections/events/records", record)))
            .collect();
        let inserts = || events.stats().unwrap().operations["insert"].count as usize;
        wait::until("the waiting requests have all permits", || inserts() > CALLS_MAX);
        server.post(&format!("{place}/commit"), "").json(200);
        // A commit in the queue would run only after one of these requests had failed with `lock_timeout`.
        for refused in waiting {
            assert_eq!(refused.join().unwrap().problem(409).0, "duplicate_key");
        }
    });
}

#[test]
fn a_repeated_commit_has_its_records_in_the_order_of_the_writes() {
    let (server, _events) = Served::with_events();
    server.db.create_collection("other", Default::default()).unwrap();
    let begun = server.post(&format!("{TRANSACTIONS}/begin"), "").json(201);
    let path = format!("{TRANSACTIONS}/{}", begun["transaction"].as_str().unwrap());
    let insert = |name| json!({ "op": "insert", "collection": name, "document": {} });
    let writes = json!(["events", "other", "events"].map(insert));
    server.post(&format!("{path}/operations"), &writes.to_string()).json(200);
    let commit = || server.post(&format!("{path}/commit"), "").json(200);
    let first = commit();
    assert_eq!(first["records"][1]["collection"], "other");
    assert_eq!(commit(), first);
}
