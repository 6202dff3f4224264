//! Tests who may export and erase the records about a person, and in which collections.

use blockdb::internals::access::{AccessRequest, NewTenant, NewToken};
use blockdb::{Code, CollectionOptions, Db, SubjectOptions, SubjectOutcome, doc};

use crate::serving::TestServer;

const ADA: &str = "ada@example.org";
const COLLECTION_NAMES: [&str; 3] = ["acme.orders", "acme.users", "globex.users"];

/// A server with two tenants. Each collection has one record about the same person.
fn server_with_tenants() -> TestServer {
    let server = TestServer::with_auth(|_| {});
    for name in ["acme", "globex"] {
        let tenant = NewTenant { name: name.to_owned(), ..NewTenant::default() };
        server.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    }
    let schema = doc! { "properties": { "mail": { "x-subject": true } } }.to_object();
    for name in COLLECTION_NAMES {
        let options = CollectionOptions::new().revisions(true).schema(schema.clone());
        let collection = server.db.create_collection(name, options).unwrap();
        collection.put("k", doc! { "name": "Ada" }, None).unwrap();
        collection.put("k", doc! { "mail": ADA }, None).unwrap();
    }
    server.db.create_collection("globex.secret", Default::default()).unwrap();
    server
}

fn connect_as_acme(server: &TestServer, role: &str) -> Db {
    let name = role.to_owned();
    let roles = vec![role.to_owned()];
    let tenant = Some("acme".to_owned());
    server
        .connect_with_token(&server.issue_token(NewToken {
            name,
            roles,
            tenant,
            ..NewToken::default()
        }))
        .unwrap()
}

fn tenant_options(name: &str) -> SubjectOptions {
    SubjectOptions { tenant: Some(name.to_owned()), ..SubjectOptions::default() }
}

/// The collections in which `db` finds the person.
fn collections_with_subject(db: &Db) -> Vec<String> {
    let records = db.export_subject(ADA, &SubjectOptions::default()).unwrap().records;
    records.into_iter().map(|record| record.collection).collect()
}

#[test]
fn a_tenant_exports_and_erases_only_its_own_records() {
    let server = server_with_tenants();
    let reader = connect_as_acme(&server, "reader");
    let eraser = connect_as_acme(&server, "eraser");
    assert_eq!(collections_with_subject(&reader), COLLECTION_NAMES[..2]);
    let refusals = [
        eraser.export_subject(ADA, &SubjectOptions::default()).map(drop),
        reader.erase_subject(ADA, "request 1").map(drop),
        reader.export_subject(ADA, &tenant_options("globex")).map(drop),
        eraser.erase_subject_with(ADA, "request 1", &tenant_options("globex")).map(drop),
        eraser.erase_subject_with(ADA, "request 1", &tenant_options("unknown")).map(drop),
    ];
    for result in refusals {
        assert_eq!(result.unwrap_err().code(), Code::PermissionDenied);
    }

    let report = eraser.erase_subject(ADA, "request 1").unwrap();
    assert_eq!((report.outcome, report.records()), (SubjectOutcome::Erased, 2));
    assert_eq!(report.on, ["acme.*"]);
    assert!(!report.to_string().contains("globex"), "{report}");
    let users = &report.collections[1];
    assert_eq!((users.other_revisions, users.other_revision_keys.len()), (1, 0), "it may not read");
    assert_eq!(collections_with_subject(&server.db), ["globex.users"]);
    let events = serde_json::to_string(&server.audit_events()).unwrap();
    assert!(events.contains("erase_subject") && !events.contains(ADA), "{events}");
}

#[test]
fn a_token_for_some_collections_erases_in_these() {
    let server = server_with_tenants();
    let eraser =
        server.connect_with_token(&server.issue_role_token("one", "eraser", "acme.users")).unwrap();
    assert_eq!(eraser.erase_subject(ADA, "request 1").unwrap().on, ["acme.users"]);
    assert_eq!(collections_with_subject(&server.db), ["acme.orders", "globex.users"]);
}

#[test]
fn an_administrator_can_name_one_tenant() {
    let server = server_with_tenants();
    let eraser = server.connect_with_token(&server.issue_role_token("all", "eraser", "*")).unwrap();
    let unknown_tenant_error =
        eraser.erase_subject_with(ADA, "request 1", &tenant_options("globe")).unwrap_err();
    assert_eq!(unknown_tenant_error.code(), Code::NotFound);
    let outside_tenant_options =
        SubjectOptions { on: Some(vec!["acme.*".to_owned()]), ..tenant_options("globex") };
    let outside_tenant_error =
        eraser.erase_subject_with(ADA, "request 1", &outside_tenant_options).unwrap_err();
    assert_eq!(outside_tenant_error.code(), Code::InvalidArgument);
    let report = eraser.erase_subject_with(ADA, "request 1", &tenant_options("globex")).unwrap();
    assert_eq!(report.not_searched, ["globex.secret"]);
    assert_eq!(collections_with_subject(&server.db), COLLECTION_NAMES[..2]);
}
