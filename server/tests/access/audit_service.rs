//! The server as the audit log of a service with customers: shippers, full tenants, periods and downloads.

use std::io::Read;

use blockdb::internals::access::{AccessRequest, CollectionPattern, Grant, NewTenant, Permission};
use blockdb::{CollectionOptions, IndexOptions, doc};
use blockdb_test_support::wait;
use serde_json::{Value, json};

use crate::serving::TestServer;

const JSON: &str = "application/json";
const LINES: &str = "application/x-ndjson";

/// A client with a token that may do everything with records, and belongs to no tenant.
struct Backend {
    server: TestServer,
    token: String,
    operator_token: String,
}

struct Reply {
    status: u16,
    head: String,
    body: String,
}

impl Backend {
    fn new(server: TestServer) -> Backend {
        let token = server.issue_role_token("backend", "writer", "*");
        let operator_token = server.issue_role_token("operator", "operator", "*");
        Backend { server, token, operator_token }
    }

    fn send(&self, method: &str, path: &str, headers: &str, body: &str) -> Reply {
        let (status, mut reader) = self.server.send_raw_request(method, path, headers, body);
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        Reply { status, head: head.to_owned(), body: body.to_owned() }
    }

    fn post(&self, path: &str, media_type: &str, body: &str) -> Reply {
        let headers =
            format!("authorization: Bearer {}\r\ncontent-type: {media_type}\r\n", self.token);
        self.send("POST", &format!("/v1/collections/{path}"), &headers, body)
    }

    fn get_as_operator(&self, path: &str) -> String {
        self.send("GET", path, &format!("authorization: Bearer {}\r\n", self.operator_token), "")
            .body
    }

    fn has_metric(&self, line: &str) -> bool {
        self.get_as_operator("/metrics").lines().any(|it| it.trim_end_matches(".0") == line)
    }
}

#[test]
fn plain_documents_are_stored_once_as_lines_or_as_an_array() {
    let backend = Backend::new(TestServer::with_auth(|_| {}));
    let options = CollectionOptions::new().set("key_field", "id");
    let logs = backend.server.db.create_collection("logs", options).unwrap();
    let lines = "{\"id\": \"a\"}\n{\"id\": \"b\"}\n";
    for (media_type, status) in [(LINES, 400), (JSON, 415)] {
        let reply = backend.post("logs/import", media_type, lines);
        assert!(reply.status == status && reply.body.contains("plain=true"), "{}", reply.body);
    }
    let array = "[\n  {\"id\": \"b\"},\n  {\"id\": \"c\", \"document\": [1, \"]\"]}\n]";
    for (media_type, body) in [(LINES, lines), (JSON, lines), (JSON, array), (JSON, "[]")] {
        let reply = backend.post("logs/import?plain=true", media_type, body);
        assert_eq!(reply.status, 200, "{}", reply.body);
    }
    let keys: Vec<_> = logs.scan(..).all().unwrap().into_iter().map(|record| record.key).collect();
    assert_eq!(keys, ["a", "b", "c"]);
    assert!(backend.has_metric("blockdb_skipped_records_total 0"), "a repeat loses nothing");
}

#[test]
fn refused_lines_are_counted_and_a_broken_array_is_never_acknowledged() {
    let backend = Backend::new(TestServer::with_auth(|_| {}));
    let path = "events/import?plain=true&on_error=skip";
    let reply = backend.post(path, LINES, "{\"text\": \"\\ud83d\"}\n[INFO not JSON\n{}\n");
    let result: Value = serde_json::from_str(&reply.body).unwrap();
    assert_eq!((reply.status, &result["inserted"]), (200, &json!(3)));
    assert!(backend.has_metric("blockdb_skipped_records_total 1"));
    for body in [r#"[{"a": 1}, {"a": 2}"#, r#"[{"a": "1}, {"a": 2}, {"a": 3}]"#] {
        assert_eq!(backend.post(path, JSON, body).status, 400, "{body}");
    }
}

#[test]
fn a_shipper_that_may_not_read_repeats_its_lines_without_doubling_them() {
    let mut backend = Backend::new(TestServer::with_auth(|_| {}));
    let db = &backend.server.db;
    let grants = vec![Grant { may: vec![Permission::Write], on: CollectionPattern::all() }];
    db.manage_access(&AccessRequest::SetRole { name: "sender".to_owned(), grants }).unwrap();
    let logs = db.create_collection("logs", CollectionOptions::new().key_field("id")).unwrap();
    let unique = IndexOptions { unique: true, sparse: true, ..IndexOptions::default() };
    logs.create_index("by_n", &["n"], unique).unwrap();
    backend.token = backend.server.issue_role_token("shipper", "sender", "*");
    let lines = "{\"id\": \"a\", \"n\": 1}\n{\"id\": \"b\", \"n\": 1}\nping\n".repeat(2);
    for _ in 0..2 {
        let reply = backend.post("logs/import?plain=true&on_error=skip", LINES, &lines);
        assert_eq!((reply.status, logs.count().unwrap()), (200, 3), "{}", reply.body);
    }
}

#[test]
fn a_full_tenant_has_its_reason_metrics_and_alert_and_is_not_a_failure() {
    let backend = Backend::new(TestServer::with_auth(|config| config.health.interval_ms = 100));
    let db = &backend.server.db;
    db.create_collection("acme.events", Default::default()).unwrap().insert(doc! {}).unwrap();
    let tenant =
        NewTenant { name: "acme".to_owned(), records_max: Some(Some(1)), ..Default::default() };
    db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    for (path, media_type) in [("acme.events/records", JSON), ("acme.events/import", LINES)] {
        let reply = backend.post(path, media_type, r#"{"document": {}}"#);
        let problem: Value = serde_json::from_str(&reply.body).unwrap();
        assert_eq!((reply.status, &problem["reason"]), (507, &json!("tenant_full")));
    }
    assert!(backend.has_metric(r#"blockdb_tenant_refused_writes_total{tenant="acme"} 2"#));
    assert!(backend.has_metric(r#"blockdb_tenant_quota_used_ratio{tenant="acme"} 1"#));
    let refusals = r#"blockdb_requests_total{kind="write",protocol="http",outcome="refused"} 2"#;
    assert!(backend.has_metric(refusals));
    wait::until("the alert names the tenant", || {
        backend.get_as_operator("/health/ready").contains("has 1 records, and its limit is 1")
    });
}

#[test]
fn lines_that_are_stored_already_need_no_room_in_the_tenant() {
    let backend = Backend::new(TestServer::with_auth(|_| {}));
    let db = &backend.server.db;
    let options = CollectionOptions::new().set("key_field", "id");
    let events = db.create_collection("acme.events", options).unwrap();
    events.insert_many((0..20).map(|n| doc! { "id": format!("e-{n}") })).unwrap();
    let tenant =
        NewTenant { name: "acme".to_owned(), records_max: Some(Some(23)), ..Default::default() };
    db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    let lines =
        |count: u32| (0..count).map(|n| json!({ "id": format!("e-{n}") }).to_string() + "\n");
    for (count, status, stored) in [(22, 200, 22), (25, 507, 23)] {
        let reply =
            backend.post("acme.events/import?plain=true", LINES, &String::from_iter(lines(count)));
        assert_eq!((reply.status, events.count().unwrap()), (status, stored), "{}", reply.body);
    }
}

#[test]
fn all_routes_read_a_period_in_the_same_way() {
    let backend = Backend::new(TestServer::with_auth(|_| {}));
    let options = CollectionOptions::new().set("time_field", "étape");
    let bookings = backend.server.db.create_collection("bookings", options).unwrap();
    for (key, time) in [("march", "2020-03-31T12:00:00Z"), ("april", "2020-04-01T12:00:00Z")] {
        bookings.insert((key, doc! { "étape": time })).unwrap();
    }
    let by_event = r#"{"since": "2020-03-01", "until": "2020-03-31", "time": "étape"}"#;
    for route in ["find", "export"] {
        let reply = backend.post(&format!("bookings/{route}"), JSON, by_event);
        assert!(reply.body.contains("march") && !reply.body.contains("april"), "{}", reply.body);
        assert!(!reply.head.contains("blockdb-warnings"), "{}", reply.head);
    }
    assert_eq!(backend.post("bookings/count", JSON, by_event).body, r#"{"count":1}"#);
    assert!(backend.post("bookings/evidence", JSON, by_event).head.contains("blockdb-records: 1"));
    bookings.insert(("unreadable", doc! { "étape": "some day" })).unwrap();
    for route in ["find.ndjson", "export", "evidence"] {
        let reply = backend.post(&format!("bookings/{route}"), JSON, by_event);
        assert!(reply.head.contains("unfit_values"), "{route}: {}", reply.head);
    }
    for route in ["find", "count", "export", "evidence", "period"] {
        let path = format!("bookings/{route}");
        let reply = backend.post(&path, JSON, r#"{"since": "2020-03-01", "until": "2020-03-31"}"#);
        assert!(reply.status == 400 && reply.body.contains("ambiguous"), "{route}: {}", reply.body);
        let reply = backend.post(&path, JSON, r#"{"since": "2020-03-01", "time": "$time"}"#);
        assert!(reply.status == 200, "{route}: {}", reply.body);
    }
}

#[test]
fn pages_of_a_period_continue_although_its_beginning_moves() {
    let backend = Backend::new(TestServer::with_auth(|_| {}));
    backend.server.db.collection("events").insert(("e-2", doc! {})).unwrap();
    let page = |cursor: &Value| {
        let body = json!({ "since": "7d", "limit": 1, "cursor": cursor }).to_string();
        serde_json::from_str::<Value>(&backend.post("events/find", JSON, &body).body).unwrap()
    };
    let second = page(&page(&Value::Null)["next_cursor"]);
    assert_eq!(second["records"][0]["key"], "e-2", "{second}");
}

#[test]
fn one_download_is_one_event_in_the_audit_log() {
    let backend = Backend::new(TestServer::with_auth(|config| {
        config.auth.audited_reads = vec!["events".to_owned()];
    }));
    backend.server.db.collection("events").insert_many((0..20).map(|n| doc! { "n": n })).unwrap();
    for path in ["evidence", "export.csv", "period"] {
        let reply = backend.post(&format!("events/{path}"), JSON, r#"{"since": "2020-01-01"}"#);
        assert_eq!(reply.status, 200, "{}", reply.body);
    }
    let events = backend.server.audit_events();
    let reads = events.iter().filter(|event| event["object"] == "events");
    let operations: Vec<_> = reads.map(|event| event["operation"].as_str().unwrap()).collect();
    assert_eq!(operations, ["evidence", "export", "period"]);
}
