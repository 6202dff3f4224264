//! The console and its routes on a server with tokens.

use std::io::Read;

use blockdb::internals::access::{AccessRequest, NewTenant, NewToken};
use blockdb_test_support::wait;
use serde_json::{Value, json};

use crate::serving::TestServer;

/// The status and the body. A request with a body is a POST.
fn send_request(server: &TestServer, token: &str, path: &str, body: &str) -> (u16, String) {
    let headers = format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\n");
    let (status, mut response_reader) =
        server.send_raw_request(if body.is_empty() { "GET" } else { "POST" }, path, &headers, body);
    let mut bytes = Vec::new();
    response_reader.read_to_end(&mut bytes).unwrap();
    // A period file is binary.
    let text = String::from_utf8_lossy(&bytes);
    (status, text.split_once("\r\n\r\n").unwrap().1.to_owned())
}

fn get_json(server: &TestServer, token: &str, path: &str) -> Value {
    let (status, body) = send_request(server, token, path, "");
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

#[test]
fn only_the_files_need_no_token_and_a_browser_is_led_to_them() {
    let server = TestServer::with_auth(|_| {});
    let status = |path: &str, headers: &str| server.send_raw_request("GET", path, headers, "").0;
    assert_eq!((status("/console/", ""), status("/console/console.js", "")), (200, 200));
    assert_eq!((status("/", "accept: text/html,*/*\r\n"), status("/", "")), (303, 401));
    for path in ["/consoles", "/v1/access/self", "/v1/collections/events/trust", "/health/groups"] {
        assert_eq!(status(path, ""), 401, "{path}");
    }
}

#[test]
fn a_caller_learns_the_own_permissions_and_each_route_demands_its_own() {
    let server = TestServer::with_auth(|_| {});
    let tenant = NewTenant { name: "acme".to_owned(), ..NewTenant::default() };
    server.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    server.db.create_collection("acme.orders", Default::default()).unwrap();
    let roles = vec!["reader".to_owned()];
    let tenant = Some("acme".to_owned());
    let reader =
        server.issue_token(NewToken { name: "ada".into(), roles, tenant, ..NewToken::default() });
    let auditor = server.issue_role_token("eve", "auditor", "*");
    let operator = server.issue_role_token("ole", "operator", "*");

    let ada = get_json(&server, &reader, "/v1/access/self");
    assert_eq!(
        (&ada["name"], &ada["tenant"], &ada["may"]),
        (&json!("ada"), &json!("acme"), &json!([]))
    );
    let orders = json!({ "name": "acme.orders", "may": ["read", "follow", "prove"] });
    assert_eq!(ada["collections"], json!([orders]));
    let eve = get_json(&server, &auditor, "/v1/access/self");
    assert_eq!(eve["may"], json!(["read", "follow", "prove", "verify", "audit"]));
    let audit = json!({ "name": "_audit", "may": ["read", "follow", "prove", "verify"] });
    assert_eq!(eve["collections"][2], audit);

    for (path, body, statuses) in [
        ("/v1/collections/events/trust", "", [403, 200, 200]),
        ("/v1/collections/events/inclusion?seq=1", "", [403, 200, 403]),
        ("/v1/collections/events/period", r#"{"since": "1d"}"#, [403, 200, 403]),
        ("/v1/collections/events/export", "{}", [403, 200, 403]),
        ("/v1/collections/events/export", r#"{"all_revisions": true}"#, [403, 200, 403]),
        ("/v1/collections/acme.orders/export.csv", "{}", [200, 200, 403]),
        ("/v1/collections/events/unusual", "{}", [403, 200, 403]),
        ("/v1/collections/events/filter", r#"{"query": "a:b"}"#, [403, 200, 403]),
        ("/v1/collections/acme.orders/unusual", "{}", [200, 200, 403]),
        ("/v1/collections/acme.orders/removals", "", [200, 200, 403]),
        ("/v1/auditor-file", "", [200, 200, 403]),
        ("/health/groups", "", [403, 403, 404]),
    ] {
        let actual_statuses =
            [&reader, &auditor, &operator].map(|token| send_request(&server, token, path, body).0);
        assert_eq!(actual_statuses, statuses, "{path} {body}");
    }
}

#[test]
fn background_jobs_appear_in_the_trust_report() {
    let dir = tempfile::tempdir().unwrap();
    let server = TestServer::with_auth(|config| {
        config.publish.place = dir.path().join("audit").to_str().unwrap().to_owned();
        config.publish.interval_ms = 50;
        config.backup.place = dir.path().join("backup").to_str().unwrap().to_owned();
    });
    let auditor = server.issue_role_token("eve", "auditor", "*");
    wait::until("all jobs have covered the collection", || {
        let facts = &get_json(&server, &auditor, "/v1/collections/events/trust")["facts"];
        [0, 2, 3, 4]
            .iter()
            .all(|&index| facts[index]["state"] == "complete" && facts[index]["at"].is_string())
    });
    // Both destinations are on the file system of the database.
    let trust = get_json(&server, &auditor, "/v1/collections/events/trust");
    // "claimed" rests on the word of the server, and "open" means neither proven nor refuted.
    let standings =
        [0, 2, 3, 4].map(|index| &trust["assessment"]["requirements"][index]["standing"]);
    assert_eq!(standings, ["claimed", "open", "claimed", "open"]);
}
