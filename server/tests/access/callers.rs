//! Tests that callers of one server are separated: their transactions, their repeated requests, their rights and their
//! tenants.

use std::io::Read;

use blockdb::internals::access::{AccessRequest, NewTenant, NewToken};
use blockdb::{Code, doc};
use serde_json::json;

use crate::serving::Served;

#[test]
fn transactions_and_repeated_requests_belong_to_their_caller() {
    let served = Served::new(|_| {});
    let [ada, bob] = ["ada", "bob"].map(|name| served.token(name, "writer", "*"));
    let header = |token: &str| {
        format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\n")
    };
    let mut text = String::new();
    served
        .ask("POST", "/v1/transactions/begin", &header(&ada), "")
        .1
        .read_to_string(&mut text)
        .unwrap();
    let id = text.split("\"transaction\":\"").nth(1).unwrap().split('"').next().unwrap();
    let insert = json!([{ "op": "insert", "collection": "events", "document": {} }]).to_string();
    let operations = format!("/v1/transactions/{id}/operations");
    assert_eq!(served.ask("POST", &operations, &header(&bob), &insert).0, 409);
    assert_eq!(served.ask("GET", &format!("/v1/transactions/{id}"), &header(&bob), "").0, 404);
    assert_eq!(served.ask("POST", &operations, &header(&ada), &insert).0, 200);
    let commit = format!("/v1/transactions/{id}/commit");
    assert_eq!(served.ask("POST", &commit, &header(&ada), "").0, 200);
    assert_ne!(served.ask("POST", &commit, &header(&bob), "").0, 200);

    let before = served.db.collection("events").count().unwrap();
    for token in [&ada, &ada, &bob] {
        let header = format!("{}idempotency-key: 1\r\n", header(token));
        let body = json!({ "document": { "n": 5 } }).to_string();
        assert_eq!(served.ask("POST", "/v1/collections/events/records", &header, &body).0, 201);
    }
    assert_eq!(served.db.collection("events").count().unwrap(), before + 2);
}

#[test]
fn threads_that_share_a_client_have_the_rights_of_its_token() {
    let served = Served::new(|_| {});
    let reader = served.connect(&served.token("ada", "reader", "*")).unwrap();
    let writer = served.connect(&served.token("app", "writer", "*")).unwrap();
    let [reading, writing] = [&reader, &writer].map(|db| db.collection("events"));
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..10 {
                    let refused = reading.insert(doc! {}).unwrap_err();
                    assert_eq!(refused.code(), Code::PermissionDenied);
                    assert_eq!(reading.get("e-1").unwrap().unwrap().key, "e-1");
                    assert_eq!(writing.insert(doc! {}).unwrap().actor.as_deref(), Some("app"));
                }
            });
        }
    });
    assert_eq!(served.db.collection("events").count().unwrap(), 81);
}

#[test]
fn a_tenant_is_held_to_its_limits_and_sees_no_other() {
    let served = Served::new(|_| {});
    let tenant = NewTenant {
        name: "acme".to_owned(),
        requests_per_second: Some(20),
        feeds_max: Some(1),
        ..NewTenant::default()
    };
    served.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    let token = served.issue(NewToken {
        name: "acme-app".to_owned(),
        roles: vec!["writer".to_owned()],
        tenant: Some("acme".to_owned()),
        ..NewToken::default()
    });
    let header = format!("authorization: Bearer {token}\r\naccept: text/event-stream\r\n");
    let (status, first) = served.ask("GET", "/v1/changes", &header, "");
    assert_eq!(status, 200);
    assert_eq!(served.ask("GET", "/v1/changes", &header, "").0, 429, "a second feed");
    drop(first);
    let header = format!("authorization: Bearer {token}\r\n");
    let mut text = String::new();
    served.ask("GET", "/v1/collections", &header, "").1.read_to_string(&mut text).unwrap();
    assert!(!text.contains("events"), "{text}");
    let path = "/v1/collections/events";
    let refused = (0..60).filter(|_| served.ask("GET", path, &header, "").0 == 429).count();
    assert!(refused > 0, "60 requests at once");
    let operator = format!("authorization: Bearer {}\r\n", served.token("op", "operator", "*"));
    let mut text = String::new();
    served.ask("GET", "/metrics", &operator, "").1.read_to_string(&mut text).unwrap();
    assert!(text.contains(r#"blockdb_tenant_refused_total{tenant="acme"}"#), "{text}");
}
