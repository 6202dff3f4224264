//! Tests that everything which leads to the loss of records needs the permission `erase`.

use blockdb::internals::access::{CollectionPattern, NewToken};
use blockdb::{Code, CollectionOptions, Db, Value};

use crate::serving::TestServer;

/// A token with several roles.
pub fn token_with_roles(server: &TestServer, roles: &[&str]) -> String {
    let name = format!("the-{}", roles.join("-"));
    let on = Some(vec![CollectionPattern::parse("*").unwrap()]);
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    server.issue_token(NewToken { name, roles, on, ..NewToken::default() })
}

fn http_status(server: &TestServer, token: &str, method: &str, path: &str, body: &str) -> u16 {
    let headers = format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\n");
    server.send_raw_request(method, path, &headers, body).0
}

#[test]
fn only_a_user_who_may_erase_sets_or_lowers_the_maximum_age() {
    let server = TestServer::with_auth(|_| {});
    let token = token_with_roles(&server, &["operator"]);
    let operator = server.connect_with_token(&token).unwrap();
    let operator_and_eraser =
        server.connect_with_token(&token_with_roles(&server, &["operator", "eraser"])).unwrap();
    let set_max_age = |db: &Db, days: i64| {
        let changes =
            [("retain_max_days".to_owned(), Value::Int(days)), ("confirm".to_owned(), true.into())];
        db.collection("events").configure(&changes).map(drop).map_err(|error| error.code())
    };
    assert_eq!(set_max_age(&operator, 90), Err(Code::PermissionDenied));
    assert_eq!(set_max_age(&operator_and_eraser, 90), Ok(()));
    assert_eq!(set_max_age(&operator, 89), Err(Code::PermissionDenied));
    let patch = |body| http_status(&server, &token, "PATCH", "/v1/collections/events", body);
    assert_eq!(patch(r#"{"retain_max_days": 89, "confirm": true}"#), 403);
    assert_eq!(patch(r#"{"retain_max_days": 91}"#), 200);
    assert_eq!(set_max_age(&operator, 0), Ok(()));
}

#[test]
fn a_writer_creates_no_collection_with_a_minimum_or_a_maximum_age() {
    let server = TestServer::with_auth(|_| {});
    let token = token_with_roles(&server, &["writer"]);
    let writer = server.connect_with_token(&token).unwrap();
    for (setting, role) in [("retain_min_days", "operator"), ("retain_max_days", "eraser")] {
        let options = || CollectionOptions::new().set(setting, 30).if_not_exists(true);
        let error = writer.create_collection(setting, options()).map(drop).unwrap_err();
        assert_eq!(error.code(), Code::PermissionDenied, "{error}");
        let body = format!(r#"{{"name": "new", "{setting}": 30}}"#);
        assert_eq!(http_status(&server, &token, "POST", "/v1/collections", &body), 403);
        let privileged_client =
            server.connect_with_token(&token_with_roles(&server, &["writer", role])).unwrap();
        privileged_client.create_collection(setting, options()).unwrap();
        // An application repeats this call at each start.
        writer.create_collection(setting, options()).unwrap();
    }
}

#[test]
fn dropping_and_purging_need_the_permission_to_erase() {
    let server = TestServer::with_auth(|_| {});
    let admin = token_with_roles(&server, &["admin"]);
    let role = r#"{"grants": [{"may": ["drop", "purge"]}]}"#;
    assert!(http_status(&server, &admin, "PUT", "/v1/access/roles/dropper", role) < 300);
    let dropper = server.connect_with_token(&token_with_roles(&server, &["dropper"])).unwrap();
    for purge in [false, true] {
        let error = dropper.drop_collection("events", purge).unwrap_err();
        assert!(error.detail().contains("the permission \"erase\""), "{error}");
    }
}
