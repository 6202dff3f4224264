//! Tests of authentication: tokens of the database, and requests without a token.

use std::io::Read;

use blockdb::internals::access::{AccessRequest, AccessResult, NewToken};
use blockdb::{Code, ConnectOptions, Db, Result, doc};
use serde_json::Value;

use crate::serving::TestServer;

fn error_code(result: Result<Db>) -> Code {
    result.map(drop).unwrap_err().code()
}

#[test]
fn invalid_tokens_are_refused_and_recorded_while_others_are_served() {
    let server = TestServer::with_auth(|_| {});
    let valid_token = server.issue_role_token("app", "writer", "*");
    let db = server.connect_with_token(&valid_token).unwrap();
    let revoked = server.issue_role_token("old", "writer", "*");
    server.db.manage_access(&AccessRequest::RevokeToken { name: "old".to_owned() }).unwrap();
    let expired = server.issue_token(NewToken {
        name: "late".to_owned(),
        roles: vec!["writer".to_owned()],
        expires_in_seconds: Some(0),
        ..NewToken::default()
    });
    let other_server_token = TestServer::with_auth(|_| {}).issue_role_token("app", "writer", "*");
    for token in [&revoked, &expired, &other_server_token] {
        assert_eq!(error_code(server.connect_with_token(token)), Code::Unauthenticated);
    }
    assert_eq!(error_code(ConnectOptions::new().connect(&server.url)), Code::Unauthenticated);
    for header in [
        String::new(),
        format!("authorization: Bearer {}\r\n", &valid_token[..40]),
        format!("authorization: Basic {valid_token}\r\n"),
        format!("authorization: Bearer {valid_token}\r\nauthorization: Bearer {valid_token}\r\n"),
        "authorization: Bearer eyJhbGciOiJub25lIn0.e30.\r\n".to_owned(),
    ] {
        let (status, mut response_reader) =
            server.send_raw_request("GET", "/v1/collections", &header, "");
        let mut text = String::new();
        response_reader.read_to_string(&mut text).unwrap();
        assert_eq!(status, 401, "{header}");
        assert!(
            text.contains("www-authenticate: Bearer") && !text.contains(&valid_token[30..]),
            "{text}"
        );
    }
    db.collection("events").insert(doc! {}).unwrap();
    server.db.manage_access(&AccessRequest::RevokeToken { name: "app".to_owned() }).unwrap();
    let error = db.collection("events").insert(doc! {}).unwrap_err();
    assert_eq!(error.code(), Code::Unauthenticated, "a revocation takes effect at once");
    let events = server.audit_events();
    let was_login_refused = |user: &str| {
        let is_refused_login =
            |event: &&Value| event["operation"] == "login" && event["outcome"] == "refused";
        events.iter().filter(is_refused_login).any(|event| event["user"] == user)
    };
    assert!(was_login_refused("old") && was_login_refused("late"), "{events:?}");
    assert!(events.iter().all(|event| !event.to_string().contains(&valid_token[30..])));
}

#[test]
fn without_a_token_only_health_is_answered() {
    let server = TestServer::with_auth(|_| {});
    for (path, expected) in [
        ("/health/live", 200),
        ("/health/ready", 200),
        ("/metrics", 401),
        ("/health/cluster", 401),
        ("/openapi.json", 401),
        ("/", 401),
        ("/v1/stats", 401),
    ] {
        let (status, mut response_reader) = server.send_raw_request("GET", path, "", "");
        let mut text = String::new();
        response_reader.read_to_string(&mut text).unwrap();
        assert_eq!(status, expected, "{path}");
        assert!(!text.contains("disk_space"), "details are for operators: {text}");
    }
    let header = |role: &str| {
        format!("authorization: Bearer {}\r\n", server.issue_role_token(role, role, "*"))
    };
    let reader_header = header("reader");
    let operator_header = header("operator");
    assert_eq!(server.send_raw_request("GET", "/metrics", &reader_header, "").0, 403);
    assert_eq!(server.send_raw_request("GET", "/metrics", &operator_header, "").0, 200);
    let mut text = String::new();
    server
        .send_raw_request("GET", "/health/ready", &operator_header, "")
        .1
        .read_to_string(&mut text)
        .unwrap();
    assert!(text.contains("disk_space"), "{text}");
}

#[test]
fn the_first_start_writes_the_token_of_an_administrator() {
    let server = TestServer::with_auth(|_| {});
    let path = server.dir().join("data/global_metadata/admin.token");
    let admin = server.connect_with_token(path.to_str().unwrap()).unwrap();
    let new_token = NewToken {
        name: "app".to_owned(),
        roles: vec!["writer".to_owned()],
        ..NewToken::default()
    };
    let AccessResult::Issued(issued) =
        admin.manage_access(&AccessRequest::CreateToken(new_token)).unwrap()
    else {
        panic!("no token");
    };
    let app = server.connect_with_token(&issued.token).unwrap();
    let record = app.collection("events").insert(doc! { "n": 2 }).unwrap();
    assert_eq!(record.actor.as_deref(), Some("app"));
    let receipt = app.collection("events").prove(&record.key).unwrap();
    let keys = blockdb::proof::VerifierKeys::parse(&app.verifier_key().unwrap()).unwrap();
    let proven = blockdb::check(&receipt, &keys).unwrap().record;
    assert_eq!(proven.actor.as_deref(), Some("app"), "the receipt proves who wrote the record");
    assert_eq!(
        app.manage_access(&AccessRequest::Tokens {}).unwrap_err().code(),
        Code::PermissionDenied
    );
}
