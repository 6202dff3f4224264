//! Tests who may export and erase the records about a person, and in which collections.

use blockdb::internals::access::{AccessRequest, NewTenant, NewToken};
use blockdb::{Code, CollectionOptions, Db, SubjectOptions, SubjectOutcome, doc};

use crate::serving::Served;

const ADA: &str = "ada@example.org";
const NAMES: [&str; 3] = ["acme.orders", "acme.users", "globex.users"];

/// A server with two tenants. Each collection has one record about the same person.
fn with_tenants() -> Served {
    let served = Served::new(|_| {});
    for name in ["acme", "globex"] {
        let tenant = NewTenant { name: name.to_owned(), ..NewTenant::default() };
        served.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    }
    let schema = doc! { "properties": { "mail": { "x-subject": true } } }.to_object();
    for name in NAMES {
        let options = CollectionOptions::new().revisions(true).schema(schema.clone());
        let collection = served.db.create_collection(name, options).unwrap();
        collection.put("k", doc! { "name": "Ada" }, None).unwrap();
        collection.put("k", doc! { "mail": ADA }, None).unwrap();
    }
    served.db.create_collection("globex.secret", Default::default()).unwrap();
    served
}

fn of_acme(served: &Served, role: &str) -> Db {
    let name = role.to_owned();
    let roles = vec![role.to_owned()];
    let tenant = Some("acme".to_owned());
    served.connect(&served.issue(NewToken { name, roles, tenant, ..NewToken::default() })).unwrap()
}

fn tenant(name: &str) -> SubjectOptions {
    SubjectOptions { tenant: Some(name.to_owned()), ..SubjectOptions::default() }
}

/// The collections in which `db` finds the person.
fn found_by(db: &Db) -> Vec<String> {
    let records = db.export_subject(ADA, &SubjectOptions::default()).unwrap().records;
    records.into_iter().map(|record| record.collection).collect()
}

#[test]
fn a_tenant_exports_and_erases_only_its_own_records() {
    let served = with_tenants();
    let reader = of_acme(&served, "reader");
    let eraser = of_acme(&served, "eraser");
    assert_eq!(found_by(&reader), NAMES[..2]);
    let refusals = [
        eraser.export_subject(ADA, &SubjectOptions::default()).map(drop),
        reader.erase_subject(ADA, "request 1").map(drop),
        reader.export_subject(ADA, &tenant("globex")).map(drop),
        eraser.erase_subject_with(ADA, "request 1", &tenant("globex")).map(drop),
        eraser.erase_subject_with(ADA, "request 1", &tenant("unknown")).map(drop),
    ];
    for refused in refusals {
        assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    }

    let report = eraser.erase_subject(ADA, "request 1").unwrap();
    assert_eq!((report.outcome, report.records()), (SubjectOutcome::Erased, 2));
    assert_eq!(report.on, ["acme.*"]);
    assert!(!report.to_string().contains("globex"), "{report}");
    let users = &report.collections[1];
    assert_eq!((users.other_revisions, users.other_revision_keys.len()), (1, 0), "it may not read");
    assert_eq!(found_by(&served.db), ["globex.users"]);
    let events = serde_json::to_string(&served.events()).unwrap();
    assert!(events.contains("erase_subject") && !events.contains(ADA), "{events}");
}

#[test]
fn a_token_for_some_collections_erases_in_these() {
    let served = with_tenants();
    let eraser = served.connect(&served.token("one", "eraser", "acme.users")).unwrap();
    assert_eq!(eraser.erase_subject(ADA, "request 1").unwrap().on, ["acme.users"]);
    assert_eq!(found_by(&served.db), ["acme.orders", "globex.users"]);
}

#[test]
fn an_administrator_can_name_one_tenant() {
    let served = with_tenants();
    let eraser = served.connect(&served.token("all", "eraser", "*")).unwrap();
    let unknown = eraser.erase_subject_with(ADA, "request 1", &tenant("globe")).unwrap_err();
    assert_eq!(unknown.code(), Code::NotFound);
    let outside = SubjectOptions { on: vec!["acme.*".to_owned()], ..tenant("globex") };
    let outside = eraser.erase_subject_with(ADA, "request 1", &outside).unwrap_err();
    assert_eq!(outside.code(), Code::InvalidArgument);
    let report = eraser.erase_subject_with(ADA, "request 1", &tenant("globex")).unwrap();
    assert_eq!(report.not_searched, ["globex.secret"]);
    assert_eq!(found_by(&served.db), NAMES[..2]);
}
