//! Tenants that change or return, those that an earlier release has stored, and the cost of many tokens.

use std::sync::Arc;

use super::{Fixture, error_code};
use crate::access::{AccessRegistry, AccessRequest, AccessResult, NewTenant, NewToken};
use crate::error::Code;
use crate::host::simulated::SimClock;
use crate::shard::commit::admin_op::AdminOp;
use crate::{Document, doc};

const SECOND_US: u64 = 1_000_000;

impl Fixture {
    /// Stores a record of the system collection, as version 0.2 would.
    fn store_as_earlier_release(&self, clock: &SimClock, key: &str, body: Document) {
        clock.advance_us(SECOND_US);
        let admin_op = AdminOp::begin_access_change(&self.db.database().shard).unwrap();
        admin_op.commit_system_record(key, &body).unwrap();
        clock.advance_us(SECOND_US);
    }

    fn create_tenant_token(&self, name: &str, role: &str) -> String {
        let roles = vec![role.to_owned()];
        let tenant = Some("acme".to_owned());
        self.issue_token(NewToken { name: name.to_owned(), roles, tenant, ..NewToken::default() })
            .token
    }

    fn set_acme(&self, records_max: Option<u64>) {
        let tenant = NewTenant {
            name: "acme".to_owned(),
            records_max: Some(records_max),
            ..NewTenant::default()
        };
        self.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    }

    /// The warnings of a running server, which must equal those after a start.
    fn tenant_warnings(&self) -> Vec<String> {
        let database = self.db.database();
        let warnings = self.registry.table().unwrap().tenant_warnings(database);
        assert_eq!(
            AccessRegistry::new(database).table().unwrap().tenant_warnings(database),
            warnings
        );
        warnings
    }
}

fn old_tenant(is_removed: bool) -> Document {
    doc! { "prefix": "acme.", "removed": is_removed }
}

#[test]
fn limits_of_an_earlier_release_only_warn_for_other_writers_until_they_are_set_again() {
    let clock = SimClock::new(0);
    let fixture = Fixture::simulated(&clock);
    let limited = doc! { "prefix": "acme.", "records_max": 2, "removed": false };
    fixture.store_as_earlier_release(&clock, "tenant/acme", limited);
    let backend = fixture.login(&fixture.create_token("backend", &["writer"], &[]));
    let events = backend.create_collection("acme.events", Default::default()).unwrap();
    events.insert_many((0..5).map(|n| doc! { "n": n })).unwrap();
    clock.advance_us(2 * SECOND_US);
    events.insert(doc! {}).unwrap();
    let own = fixture.login(&fixture.create_tenant_token("app", "writer"));
    assert_eq!(error_code(own.collection("acme.events").insert(doc! {})), Code::StorageFull);
    let warnings = fixture.tenant_warnings();
    assert!(warnings[0].contains("has 6 records") && warnings[0].contains("only its own tokens"));
    fixture.set_acme(Some(2));
    assert_eq!(error_code(events.insert(doc! {})), Code::StorageFull);
}

#[test]
fn tokens_that_have_passed_to_a_later_tenant_are_named_until_they_are_revoked() {
    let clock = SimClock::new(0);
    let fixture = Fixture::simulated(&clock);
    fixture.store_as_earlier_release(&clock, "tenant/acme", old_tenant(false));
    fixture.create_tenant_token("former", "reader");
    for is_removed in [true, false, false] {
        fixture.store_as_earlier_release(&clock, "tenant/acme", old_tenant(is_removed));
    }
    fixture.create_tenant_token("present", "reader");
    for _ in 0..2 {
        let warnings = fixture.tenant_warnings();
        assert!(warnings[0].contains(": former;") && warnings.len() == 1, "{warnings:?}");
        fixture.set_acme(None);
    }
    fixture.db.manage_access(&AccessRequest::RevokeToken { name: "former".to_owned() }).unwrap();
    assert_eq!(fixture.tenant_warnings(), [""; 0]);
}

#[test]
fn a_tenant_that_an_earlier_release_has_removed_does_not_return_to_its_tokens() {
    let clock = SimClock::new(0);
    let fixture = Fixture::simulated(&clock);
    fixture.set_acme(None);
    let token = fixture.create_tenant_token("former", "reader");
    fixture.store_as_earlier_release(&clock, "tenant/acme", old_tenant(true));
    fixture.set_acme(None);
    assert_eq!(error_code(fixture.registry.authenticate(&token)), Code::Unauthenticated);
}

#[test]
fn a_tenant_gets_the_collections_of_an_earlier_one_only_on_request() {
    let fixture = Fixture::simulated(&SimClock::new(0));
    let set = |name: &str, prefix: &str, take_over| {
        let (name, prefix) = (name.to_owned(), Some(prefix.to_owned()));
        let tenant = NewTenant { name, prefix, take_over, ..NewTenant::default() };
        fixture.db.manage_access(&AccessRequest::SetTenant(tenant))
    };
    fixture.db.create_collection("acme.events", Default::default()).unwrap();
    set("acme", "acme.", false).expect("no tenant has had this collection");
    set("acme", "acme.", false).expect("it is its own");
    set("acme", "moved.", false).unwrap();
    fixture.db.manage_access(&AccessRequest::RemoveTenant { name: "acme".to_owned() }).unwrap();
    for (name, prefix) in
        [("acme", "acme."), ("globex", "acme."), ("globex", "ac"), ("globex", "acme.e")]
    {
        let error = set(name, prefix, false).unwrap_err();
        assert!(error.detail().contains("earlier tenant \"acme\": acme.events"), "{error}");
    }
    set("globex", "moved.", false).expect("the earlier tenant has left nothing there");
    set("acme", "acme.", true).unwrap();
}

#[test]
fn the_limits_of_a_tenant_stay_unless_they_are_named() {
    let fixture = Fixture::simulated(&SimClock::new(0));
    let limits_after = |json: &str| {
        let request = AccessRequest::SetTenant(serde_json::from_str(json).unwrap());
        let Ok(AccessResult::Tenants(tenants)) = fixture.db.manage_access(&request) else {
            panic!("no tenants after {json}");
        };
        (tenants[0].records_max, tenants[0].requests_per_second)
    };
    assert_eq!(limits_after(r#"{"name": "acme", "requests_per_second": 5}"#), (None, Some(5)));
    assert_eq!(limits_after(r#"{"name": "acme", "records_max": 20}"#), (Some(20), Some(5)));
    assert_eq!(limits_after(r#"{"name": "acme", "requests_per_second": null}"#), (Some(20), None));
}

#[test]
fn a_token_for_an_empty_list_of_collections_is_refused() {
    let fixture = Fixture::simulated(&SimClock::new(0));
    let roles = vec!["reader".to_owned()];
    let token =
        NewToken { name: "app".to_owned(), roles, on: Some(Vec::new()), ..NewToken::default() };
    let error = fixture.db.manage_access(&AccessRequest::CreateToken(token)).unwrap_err();
    assert!(error.detail().contains("\"*\" for all"), "{error}");
    for list in ["[]", "null"] {
        let json = format!(r#"{{"name": "app", "roles": ["reader"], "on": {list}}}"#);
        let error = serde_json::from_str::<NewToken>(&json).unwrap_err();
        assert!(error.to_string().contains("\"*\" for all"), "{error}");
    }
}

#[test]
fn a_new_token_leaves_the_others_as_they_are_in_memory() {
    let fixture = Fixture::simulated(&SimClock::new(0));
    let first = fixture.create_token("first", &["reader"], &[]);
    let before = fixture.registry.authenticate(&first).unwrap();
    let second = fixture.create_token("second", &["reader"], &[]);
    fixture.registry.authenticate(&second).unwrap();
    assert!(Arc::ptr_eq(&before, &fixture.registry.authenticate(&first).unwrap()));
}

#[test]
fn the_feed_of_the_audit_log_needs_the_permission_audit() {
    let fixture = Fixture::simulated(&SimClock::new(0));
    let events_for = |role: &str, prefix: &str| {
        let db = fixture.login(&fixture.create_token(&format!("{role}{prefix}"), &[role], &[]));
        db.changes(prefix, None).map(Iterator::count)
    };
    assert!(events_for("auditor", "_audit").unwrap() > 0);
    assert_eq!(events_for("auditor", "").unwrap(), 0);
    assert_eq!(error_code(events_for("reader", "_audit")), Code::PermissionDenied);
}
