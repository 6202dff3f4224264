//! Tests that callers of one server are separated: their transactions, their repeated requests, their rights and their
//! tenants.

use std::io::Read;

use blockdb::internals::access::{AccessRequest, NewTenant, NewToken};
use blockdb::{Code, doc};
use serde_json::json;

use crate::serving::TestServer;

#[test]
fn transactions_and_repeated_requests_belong_to_their_caller() {
    let server = TestServer::with_auth(|_| {});
    let [ada, bob] = ["ada", "bob"].map(|name| server.issue_role_token(name, "writer", "*"));
    let headers_for = |token: &str| {
        format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\n")
    };
    let mut text = String::new();
    server
        .send_raw_request("POST", "/v1/transactions/begin", &headers_for(&ada), "")
        .1
        .read_to_string(&mut text)
        .unwrap();
    let transaction_id =
        text.split("\"transaction\":\"").nth(1).unwrap().split('"').next().unwrap();
    let insert = json!([{ "op": "insert", "collection": "events", "document": {} }]).to_string();
    let operations_path = format!("/v1/transactions/{transaction_id}/operations");
    assert_eq!(
        server.send_raw_request("POST", &operations_path, &headers_for(&bob), &insert).0,
        409
    );
    assert_eq!(
        server
            .send_raw_request(
                "GET",
                &format!("/v1/transactions/{transaction_id}"),
                &headers_for(&bob),
                ""
            )
            .0,
        404
    );
    assert_eq!(
        server.send_raw_request("POST", &operations_path, &headers_for(&ada), &insert).0,
        200
    );
    let commit_path = format!("/v1/transactions/{transaction_id}/commit");
    assert_eq!(server.send_raw_request("POST", &commit_path, &headers_for(&ada), "").0, 200);
    assert_ne!(server.send_raw_request("POST", &commit_path, &headers_for(&bob), "").0, 200);

    let count_before = server.db.collection("events").count().unwrap();
    for (token, n) in [(&ada, 5), (&ada, 5), (&bob, 6)] {
        let headers = format!("{}idempotency-key: 1\r\n", headers_for(token));
        let body = json!({ "document": { "n": n } }).to_string();
        assert_eq!(
            server.send_raw_request("POST", "/v1/collections/events/records", &headers, &body).0,
            201
        );
    }
    assert_eq!(server.db.collection("events").count().unwrap(), count_before + 2);
}

#[test]
fn threads_that_share_a_client_have_the_rights_of_its_token() {
    let server = TestServer::with_auth(|_| {});
    let reader = server.connect_with_token(&server.issue_role_token("ada", "reader", "*")).unwrap();
    let writer = server.connect_with_token(&server.issue_role_token("app", "writer", "*")).unwrap();
    let [reader_events, writer_events] = [&reader, &writer].map(|db| db.collection("events"));
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..10 {
                    let error = reader_events.insert(doc! {}).unwrap_err();
                    assert_eq!(error.code(), Code::PermissionDenied);
                    assert_eq!(reader_events.get("e-1").unwrap().unwrap().key, "e-1");
                    assert_eq!(
                        writer_events.insert(doc! {}).unwrap().actor.as_deref(),
                        Some("app")
                    );
                }
            });
        }
    });
    assert_eq!(server.db.collection("events").count().unwrap(), 81);
}

#[test]
fn a_tenant_is_held_to_its_limits_and_sees_no_other() {
    let server = TestServer::with_auth(|_| {});
    let tenant = NewTenant {
        name: "acme".to_owned(),
        requests_per_second: Some(Some(20)),
        feeds_max: Some(Some(1)),
        ..NewTenant::default()
    };
    server.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    let token = server.issue_token(NewToken {
        name: "acme-app".to_owned(),
        roles: vec!["writer".to_owned()],
        tenant: Some("acme".to_owned()),
        ..NewToken::default()
    });
    let header = format!("authorization: Bearer {token}\r\naccept: text/event-stream\r\n");
    let (status, first_feed) = server.send_raw_request("GET", "/v1/changes", &header, "");
    assert_eq!(status, 200);
    assert_eq!(server.send_raw_request("GET", "/v1/changes", &header, "").0, 429, "a second feed");
    drop(first_feed);
    let header = format!("authorization: Bearer {token}\r\n");
    let mut text = String::new();
    server
        .send_raw_request("GET", "/v1/collections", &header, "")
        .1
        .read_to_string(&mut text)
        .unwrap();
    assert!(!text.contains("events"), "{text}");
    let path = "/v1/collections/events";
    let refused_count =
        (0..60).filter(|_| server.send_raw_request("GET", path, &header, "").0 == 429).count();
    assert!(refused_count > 0, "60 requests at once");
    let operator_header =
        format!("authorization: Bearer {}\r\n", server.issue_role_token("op", "operator", "*"));
    let mut text = String::new();
    server
        .send_raw_request("GET", "/metrics", &operator_header, "")
        .1
        .read_to_string(&mut text)
        .unwrap();
    assert!(text.contains(r#"blockdb_tenant_refused_total{tenant="acme"}"#), "{text}");
}
