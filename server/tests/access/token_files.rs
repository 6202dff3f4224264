//! A client whose token is in a file reads this file again after a refusal.
#![allow(clippy::disallowed_methods, reason = "a file of the operator's, not the database's")]

use blockdb::internals::access::AccessRequest;
use blockdb::{Code, Db, doc};

use crate::serving::TestServer;

type Call = fn(&Db) -> blockdb::Result<()>;

/// One call for each way in which the client reaches the server.
const CALLS: [(&str, Call); 6] = [
    ("get", |db| db.collection("events").get("e-1").map(drop)),
    ("insert", |db| db.collection("events").insert(doc! {}).map(drop)),
    ("scan", |db| db.collection("events").scan(..).all().map(drop)),
    ("insert_many", |db| db.collection("events").insert_many([doc! {}]).map(drop)),
    ("transaction", |db| db.transaction(|tx| tx.collection("events").insert(doc! {})).map(drop)),
    ("describe", |db| db.collection("events").describe().map(drop)),
];

#[test]
fn each_kind_of_call_continues_with_the_new_token_in_the_file() {
    let server = TestServer::with_auth(|_| {});
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("app.token");
    let store_token = |name: &str| {
        std::fs::write(&path, server.issue_role_token(name, "writer", "*")).unwrap();
    };
    let revoke = |name: &str| {
        server.db.manage_access(&AccessRequest::RevokeToken { name: name.to_owned() }).unwrap();
    };
    store_token("first");
    let client = server.connect_with_token(path.to_str().unwrap()).unwrap();
    let mut current_name = "first";
    for (name, call) in CALLS {
        call(&client).unwrap();
        store_token(name);
        revoke(current_name);
        current_name = name;
        call(&client).unwrap_or_else(|error| panic!("{name}: {error}"));
    }
    assert_eq!(server.db.collection("events").count().unwrap(), 1 + 2 * 3);

    revoke(current_name);
    for (name, call) in CALLS {
        let error = call(&client).unwrap_err();
        assert_eq!(
            (error.code(), error.outcome_unknown()),
            (Code::Unauthenticated, false),
            "{name}"
        );
    }
}

#[test]
fn a_feed_continues_with_the_new_token_in_the_file() {
    let server = TestServer::with_auth(|_| {});
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("app.token");
    let store_token = |name: &str| {
        std::fs::write(&path, server.issue_role_token(name, "writer", "*")).unwrap();
    };
    let revoke_and_insert = |name: &str| {
        server.db.manage_access(&AccessRequest::RevokeToken { name: name.to_owned() }).unwrap();
        server.db.collection("events").insert((name, doc! {})).unwrap();
    };
    store_token("first");
    let client = server.connect_with_token(path.to_str().unwrap()).unwrap();
    let mut feed = client.collection("events").watch(None).unwrap();

    store_token("second");
    revoke_and_insert("first");
    assert_eq!(feed.next().unwrap().unwrap().into_record().unwrap().key, "first");

    revoke_and_insert("second");
    assert_eq!(feed.next().unwrap().unwrap_err().code(), Code::Unauthenticated);
}
