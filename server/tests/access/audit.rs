//! Tests of the audit log: administration needs it, and it counts repeated refusals.

use blockdb::internals::access::{AccessRequest, AccessResponse, NewToken};
use blockdb::{Db, doc};
use blockdb_proto::v1;

use crate::serving::Served;

#[test]
fn administration_is_refused_while_the_audit_log_cannot_be_written() {
    let served = Served::new(|_| {});
    let admin = served.connect(&served.token("the-admin", "admin", "*")).unwrap();
    let writer = served.connect(&served.token("app", "writer", "*")).unwrap();
    // This transaction has read the whole audit log, so no event can be added until it ends.
    let reading = served.db.begin(Default::default()).unwrap();
    reading.collection("_audit").scan(..).unwrap().for_each(|event| drop(event.unwrap()));
    let tokens = |db: &Db| match db.manage_access(&AccessRequest::Tokens {}).unwrap() {
        AccessResponse::Tokens(tokens) => tokens.len(),
        other => panic!("{other:?}"),
    };
    let before = tokens(&served.db);
    let roles = vec!["reader".to_owned()];
    let new = NewToken { name: "late".to_owned(), roles, ..NewToken::default() };
    let error = admin.manage_access(&AccessRequest::CreateToken(new)).unwrap_err();
    assert!(error.detail().contains("the audit log cannot be written"), "{error}");
    assert_eq!(tokens(&served.db), before);
    // Documents can still be written.
    writer.collection("events").insert(doc! {}).unwrap();
    reading.rollback();
    writer.create_collection("late", Default::default()).unwrap();
}

#[test]
fn repeated_refusals_are_counted_when_the_server_ends() {
    let mut served = Served::new(|_| {});
    let reader = served.connect(&served.token("ada", "reader", "*")).unwrap();
    for _ in 0..5 {
        assert!(reader.create_collection("mine", Default::default()).is_err());
    }
    let db = served.dir().join("data");
    served.stop();
    let db = Db::open(db).unwrap();
    db.rotate_key().unwrap();
    let events = db.collection("_audit").scan(..).all().unwrap();
    assert!(events.last().unwrap().document.to_json().contains("rotate_key"));
    let repeated = |record: &blockdb::Record| {
        let number = record.document.get("repeated").unwrap().and_then(|value| value.as_i64());
        number.unwrap_or_default()
    };
    assert_eq!(events.iter().map(repeated).sum::<i64>(), 4);
}

#[test]
fn calls_without_a_token_are_recorded_with_their_number() {
    let mut served = Served::new(|_| {});
    for _ in 0..50 {
        assert_eq!(served.ask("GET", "/v1/collections", "", "").0, 401);
    }
    let path = served.dir().join("data");
    served.stop();
    let events = Db::open(path).unwrap().collection("_audit").scan(..).all().unwrap();
    let refused = events.iter().map(|event| event.document.to_json());
    let refused: Vec<String> = refused.filter(|event| event.contains("refused")).collect();
    assert!(
        refused[0].contains("127.0.0.1") && refused[0].contains("needs a token"),
        "{refused:?}"
    );
    assert!(refused.len() == 2 && refused[1].contains(r#""repeated":49"#), "{refused:?}");
}

#[test]
fn a_shared_call_returns_no_receipt_that_is_forbidden_or_has_to_be_recorded() {
    let served = Served::new(|config| config.auth.audited_reads = vec!["audited".to_owned()]);
    let names = ["events", "audited"];
    served.db.create_collection("audited", Default::default()).unwrap();
    served.db.collection("audited").insert(("e-1", doc! {})).unwrap();
    names.iter().for_each(|name| drop(served.db.collection(name).checkpoint().unwrap()));
    let receipts = |token: String| -> Vec<bool> {
        let proofs = names.map(|name| v1::ProveRequest {
            collection: name.to_owned(),
            key: "e-1".to_owned(),
            ..Default::default()
        });
        let mut request = tonic::Request::new(v1::ProveEachRequest { proofs: proofs.into() });
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        let answer = served.block_on(served.client().prove_each(request)).unwrap().into_inner();
        answer.results.iter().map(|result| result.found.is_some()).collect()
    };
    assert_eq!(receipts(served.token("all", "auditor", "*")), [true, false]);
    assert_eq!(receipts(served.token("other", "auditor", "other")), [false, false]);
    assert_eq!(receipts(served.token("ops", "operator", "*")), [false, false]);

    let auditor = served.connect(&served.token("seen", "auditor", "*")).unwrap();
    auditor.collection("audited").get_verified("e-1").unwrap();
    let events = served.events();
    assert!(events.iter().any(|event| event["operation"] == "prove"), "{events:?}");
}
