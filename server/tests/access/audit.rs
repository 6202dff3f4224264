//! Tests of the audit log: administration needs it, and it counts repeated refusals.

use blockdb::internals::access::{AccessRequest, AccessResult, NewToken};
use blockdb::{Db, doc};
use blockdb_proto::v1;

use crate::serving::TestServer;

#[test]
fn administration_is_refused_while_the_audit_log_cannot_be_written() {
    let server = TestServer::with_auth(|_| {});
    let admin =
        server.connect_with_token(&server.issue_role_token("the-admin", "admin", "*")).unwrap();
    let writer = server.connect_with_token(&server.issue_role_token("app", "writer", "*")).unwrap();
    // This transaction has read the whole audit log, so no event can be added until it ends.
    let blocking_tx = server.db.begin(Default::default()).unwrap();
    blocking_tx.collection("_audit").scan(..).unwrap().for_each(|event| drop(event.unwrap()));
    let token_count = |db: &Db| match db.manage_access(&AccessRequest::Tokens {}).unwrap() {
        AccessResult::Tokens(tokens) => tokens.len(),
        other => panic!("{other:?}"),
    };
    let before = token_count(&server.db);
    let roles = vec!["reader".to_owned()];
    let new_token = NewToken { name: "late".to_owned(), roles, ..NewToken::default() };
    let error = admin.manage_access(&AccessRequest::CreateToken(new_token)).unwrap_err();
    assert!(error.detail().contains("the audit log cannot be written"), "{error}");
    assert_eq!(token_count(&server.db), before);
    // Documents can still be written.
    writer.collection("events").insert(doc! {}).unwrap();
    blocking_tx.rollback();
    writer.create_collection("late", Default::default()).unwrap();
}

#[test]
fn repeated_refusals_are_counted_when_the_server_ends() {
    let mut server = TestServer::with_auth(|_| {});
    let reader = server.connect_with_token(&server.issue_role_token("ada", "reader", "*")).unwrap();
    for _ in 0..5 {
        assert!(reader.create_collection("mine", Default::default()).is_err());
    }
    let db_path = server.dir().join("data");
    server.stop();
    let db = Db::open(db_path).unwrap();
    db.rotate_key().unwrap();
    let events = db.collection("_audit").scan(..).all().unwrap();
    assert!(events.last().unwrap().document.to_json().contains("rotate_key"));
    let repeat_count = |record: &blockdb::Record| {
        let repetitions = record.document.get("repeated").unwrap().and_then(|value| value.as_i64());
        repetitions.unwrap_or_default()
    };
    assert_eq!(events.iter().map(repeat_count).sum::<i64>(), 4);
}

#[test]
fn calls_without_a_token_are_recorded_with_their_number() {
    let mut server = TestServer::with_auth(|_| {});
    for _ in 0..50 {
        assert_eq!(server.send_raw_request("GET", "/v1/collections", "", "").0, 401);
    }
    let path = server.dir().join("data");
    server.stop();
    let events = Db::open(path).unwrap().collection("_audit").scan(..).all().unwrap();
    let refusal_events = events.iter().map(|event| event.document.to_json());
    let refusal_events: Vec<String> =
        refusal_events.filter(|event| event.contains("refused")).collect();
    assert!(
        refusal_events[0].contains("127.0.0.1") && refusal_events[0].contains("needs a token"),
        "{refusal_events:?}"
    );
    assert!(
        refusal_events.len() == 2 && refusal_events[1].contains(r#""repeated":49"#),
        "{refusal_events:?}"
    );
}

#[test]
fn a_shared_call_returns_no_receipt_that_is_forbidden_or_has_to_be_recorded() {
    // A shared call is one gRPC call with the requests of several callers, here `ProveEach`.
    let server =
        TestServer::with_auth(|config| config.auth.audited_reads = vec!["audited".to_owned()]);
    let names = ["events", "audited"];
    server.db.create_collection("audited", Default::default()).unwrap();
    server.db.collection("audited").insert(("e-1", doc! {})).unwrap();
    names.iter().for_each(|name| drop(server.db.collection(name).checkpoint().unwrap()));
    let receipts_returned = |token: String| -> Vec<bool> {
        let proofs = names.map(|name| v1::ProveRequest {
            collection: name.to_owned(),
            key: "e-1".to_owned(),
            ..Default::default()
        });
        let mut request = tonic::Request::new(v1::ProveEachRequest { proofs: proofs.into() });
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        let response =
            server.block_on(server.grpc_client().prove_each(request)).unwrap().into_inner();
        // Without a receipt, the caller has to request the proof alone.
        response.results.iter().map(|result| result.found.is_some()).collect()
    };
    assert_eq!(receipts_returned(server.issue_role_token("all", "auditor", "*")), [true, false]);
    assert_eq!(
        receipts_returned(server.issue_role_token("other", "auditor", "other")),
        [false, false]
    );
    assert_eq!(receipts_returned(server.issue_role_token("ops", "operator", "*")), [false, false]);

    let auditor =
        server.connect_with_token(&server.issue_role_token("seen", "auditor", "*")).unwrap();
    auditor.collection("audited").get_verified("e-1").unwrap();
    let events = server.audit_events();
    assert!(events.iter().any(|event| event["operation"] == "prove"), "{events:?}");
}
