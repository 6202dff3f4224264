//! Tests that everything which leads to the loss of records needs the permission `erase`.

use blockdb::internals::access::{NewToken, Pattern};
use blockdb::{Code, CollectionOptions, Db, Value};

use crate::serving::Served;

/// A token with several roles.
pub fn token_with(served: &Served, roles: &[&str]) -> String {
    let name = format!("the-{}", roles.join("-"));
    let on = vec![Pattern::parse("*").unwrap()];
    let roles = roles.iter().map(|role| (*role).to_owned()).collect();
    served.issue(NewToken { name, roles, on, ..NewToken::default() })
}

fn http(served: &Served, token: &str, method: &str, path: &str, body: &str) -> u16 {
    let headers = format!("authorization: Bearer {token}\r\ncontent-type: application/json\r\n");
    served.ask(method, path, &headers, body).0
}

#[test]
fn only_a_user_who_may_erase_sets_or_lowers_the_maximum_age() {
    let served = Served::new(|_| {});
    let token = token_with(&served, &["operator"]);
    let operator = served.connect(&token).unwrap();
    let both = served.connect(&token_with(&served, &["operator", "eraser"])).unwrap();
    let set = |db: &Db, days: i64| {
        let changes =
            [("retain_max_days".to_owned(), Value::Int(days)), ("confirm".to_owned(), true.into())];
        db.collection("events").configure(&changes).map(drop).map_err(|error| error.code())
    };
    assert_eq!(set(&operator, 90), Err(Code::PermissionDenied));
    assert_eq!(set(&both, 90), Ok(()));
    assert_eq!(set(&operator, 89), Err(Code::PermissionDenied));
    let patch = |body| http(&served, &token, "PATCH", "/v1/collections/events", body);
    assert_eq!(patch(r#"{"retain_max_days": 89, "confirm": true}"#), 403);
    assert_eq!(patch(r#"{"retain_max_days": 91}"#), 200);
    assert_eq!(set(&operator, 0), Ok(()));
}

#[test]
fn a_writer_creates_no_collection_with_a_minimum_or_a_maximum_age() {
    let served = Served::new(|_| {});
    let token = token_with(&served, &["writer"]);
    let writer = served.connect(&token).unwrap();
    for (setting, role) in [("retain_min_days", "operator"), ("retain_max_days", "eraser")] {
        let options = || CollectionOptions::new().set(setting, 30).if_not_exists(true);
        let refused = writer.create_collection(setting, options()).map(drop).unwrap_err();
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
        let body = format!(r#"{{"name": "new", "{setting}": 30}}"#);
        assert_eq!(http(&served, &token, "POST", "/v1/collections", &body), 403);
        let allowed = served.connect(&token_with(&served, &["writer", role])).unwrap();
        allowed.create_collection(setting, options()).unwrap();
        // An application repeats this call at each start.
        writer.create_collection(setting, options()).unwrap();
    }
}

#[test]
fn dropping_and_purging_need_the_permission_to_erase() {
    let served = Served::new(|_| {});
    let admin = token_with(&served, &["admin"]);
    let role = r#"{"grants": [{"may": ["drop", "purge"]}]}"#;
    assert!(http(&served, &admin, "PUT", "/v1/access/roles/dropper", role) < 300);
    let dropper = served.connect(&token_with(&served, &["dropper"])).unwrap();
    for purge in [false, true] {
        let refused = dropper.drop_collection("events", purge).unwrap_err();
        assert!(refused.detail().contains("the permission \"erase\""), "{refused}");
    }
}
