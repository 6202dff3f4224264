//! The size and the number of events in the audit log, and data that errors and events must not show.

use std::sync::Arc;

use super::{Fixture, error_code};
use crate::access::audit_deduplication::DISTINCT_EVENTS_MAX;
use crate::access::{
    AUDIT_COLLECTION_NAME, AccessRequest, AuditEvent, AuditOutcome, CollectionPattern, Grant,
    NewTenant, NewToken, Permission,
};
use crate::document::Object;
use crate::error::Code;
use crate::host::non_blocking;
use crate::host::simulated::SimClock;
use crate::{Db, IndexOptions, OnError, doc};

const SECOND_US: i64 = 1_000_000;

impl Fixture {
    /// Creates a role with these permissions, and logs in with it.
    fn login_with_permissions(&self, name: &str, permissions: &[Permission]) -> Db {
        let grants = vec![Grant { may: permissions.to_vec(), on: CollectionPattern::all() }];
        self.db.manage_access(&AccessRequest::SetRole { name: name.to_owned(), grants }).unwrap();
        self.login(&self.create_token(name, &[name], &[]))
    }

    /// The events with the given value in a field.
    fn events_with(&self, field: &str, value: &str) -> Vec<Object> {
        let mut events = self.audit_events();
        events.retain(|event| event.get(field).and_then(|found| found.as_str()) == Some(value));
        events
    }
}

fn int_field(event: &Object, field: &str) -> i64 {
    event.get(field).and_then(|value| value.as_i64()).unwrap_or_default()
}

#[test]
fn errors_quote_records_only_for_callers_who_may_read_them() {
    let fixture = Fixture::new();
    let people = fixture.db.create_collection("people", Default::default()).unwrap();
    for (key, name) in [("key-1", "secret-a"), ("key-2", "secret-a"), ("key-3", "secret-b")] {
        people.insert((key, doc! { "name": name, "map": { "secret-c": 1 } })).unwrap();
    }
    let schema = doc! { "properties": {
        "name": { "enum": ["x"] }, "map": { "additionalProperties": false }
    } };
    let operator = fixture.login(&fixture.create_token("op", &["operator"], &[]));
    let schema_error = operator.collection("people").set_schema(&schema).unwrap_err();
    assert_eq!(schema_error.code(), Code::SchemaViolation);
    let error_text = format!("{schema_error} {:?}", schema_error.errors());
    assert!(!error_text.contains("secret") && !error_text.contains("key-"), "{error_text}");
    assert!(error_text.contains("enum") && error_text.contains("\"name\""), "{error_text}");
    let reading_operator =
        fixture.login_with_permissions("both", &[Permission::Configure, Permission::Read]);
    let error = reading_operator.collection("people").set_schema(&schema).unwrap_err();
    assert!(format!("{:?}", error.errors()).contains("key-1"), "{error:?}");

    let creator =
        fixture.login_with_permissions("creator", &[Permission::Create]).collection("people");
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    let index_error = creator.create_index("by_name", &["name"], unique.clone()).unwrap_err();
    let description = format!("{:?} {:?}", creator.describe().unwrap(), creator.indexes().unwrap());
    let error_text = format!("{index_error} {:?} {description}", index_error.errors());
    assert!(
        !error_text.contains("key-") && error_text.contains("permission `read`"),
        "{error_text}"
    );
    assert!(format!("{:?}", people.indexes().unwrap()).contains("key-1"));

    people.create_index("by_map", &["map"], IndexOptions::default()).unwrap();
    let mails = fixture.db.create_collection("mails", Default::default()).unwrap();
    mails.create_index("by_mail", &["mail"], unique).unwrap();
    mails.insert(("key-1", doc! { "mail": "a" })).unwrap();
    let writer = fixture.login_with_permissions("only-writes", &[Permission::Write]);
    let writer_mails = writer.collection("mails");
    let error = writer_mails.insert(("own", doc! { "mail": "a" })).unwrap_err();
    let options = crate::InsertMany { on_error: OnError::Skip, ..Default::default() };
    let items = [crate::KeyedDocument { key: None, document: doc! { "mail": "a" } }];
    let bulk_result = writer_mails.insert_many_with(items, options, &mut |_, _| {}).unwrap();
    let transaction = writer.begin(Default::default()).unwrap();
    let transaction_error =
        transaction.collection("mails").insert(("own", doc! { "mail": "a" })).unwrap_err();
    // It holds the lock of the value, for which the next inserts would wait.
    transaction.rollback();
    assert_eq!((error.code(), transaction_error.code()), (Code::DuplicateKey, Code::DuplicateKey));
    assert_eq!(bulk_result.errors[0].code, Code::DuplicateKey);
    assert_eq!(
        [error.reason(), transaction_error.reason(), bulk_result.errors[0].reason],
        [None; 3]
    );
    let guessed_items = [("key-1", doc! { "mail": "a" })];
    let rejection_cause = |collection: &crate::Collection| {
        collection.insert_many_with(guessed_items.clone(), options, &mut |_, _| {}).unwrap().causes
            [0]
        .cause
        .clone()
    };
    assert_eq!(
        (&*rejection_cause(&writer_mails), &*rejection_cause(&mails)),
        ("duplicate_key", "identical")
    );
    let error_text = format!("{error} {transaction_error} {bulk_result:?}");
    assert!(!error_text.contains("key-1"), "{error_text}");
    assert!(fixture.audit_events().iter().all(|event| !format!("{event:?}").contains("secret")));
}

#[test]
fn an_operation_that_fails_again_and_again_has_few_events() {
    let clock = SimClock::new(SECOND_US);
    let fixture = Fixture::simulated(&clock);
    let db = fixture.login(&fixture.create_token("app", &["writer"], &[]));
    db.create_collection("events", Default::default()).unwrap();
    for _ in 0..1500 {
        assert_eq!(
            error_code(db.create_collection("events", Default::default())),
            Code::CollectionExists
        );
    }
    assert_eq!(fixture.events_with("user", "app").len(), 4);
    clock.advance_us(61 * SECOND_US as u64);
    fixture.audit.flush_repeat_counts(false).unwrap();
    let events = fixture.events_with("user", "app");
    assert_eq!(events.iter().map(|event| int_field(event, "repeated")).sum::<i64>(), 1499);

    // A success after a failure is recorded.
    assert_eq!(
        error_code(db.collection("late").create_index("n", &["n"], Default::default())),
        Code::CollectionNotFound
    );
    fixture.db.create_collection("late", Default::default()).unwrap();
    db.collection("late").create_index("n", &["n"], Default::default()).unwrap();
    let late_events = fixture.events_with("object", "late");
    let outcomes: Vec<_> =
        late_events.iter().map(|event| event.get("outcome").unwrap().as_str().unwrap()).collect();
    assert_eq!(outcomes, ["begun", "failed", "done"]);
}

#[test]
fn events_are_short() {
    let fixture = Fixture::new();
    let long_name = "a".repeat(5_000_000);
    let db = fixture.login(&fixture.create_token("app", &["writer", "admin"], &[]));
    assert_eq!(
        error_code(db.create_collection(&long_name, Default::default())),
        Code::InvalidArgument
    );
    assert_eq!(
        error_code(db.manage_access(&AccessRequest::RevokeToken { name: long_name })),
        Code::NotFound
    );
    let events = fixture.db.collection(AUDIT_COLLECTION_NAME).scan(..).all().unwrap();
    assert!(events.iter().all(|event| event.document.len_bytes() < 3000), "{}", events.len());
}

#[test]
fn an_event_names_each_refused_call_until_its_user_has_caused_too_many() {
    let clock = SimClock::new(SECOND_US);
    let fixture = Fixture::simulated(&clock);
    let login = |name: &str| fixture.login(&fixture.create_token(name, &["reader"], &["own"]));
    let noisy_user_db = login("noisy");
    let other_user_db = login("other");
    let read = |db: &Db, name: &str| error_code(db.collection(name).get("1"));
    for index in 0..DISTINCT_EVENTS_MAX - 1 {
        assert_eq!(read(&noisy_user_db, &format!("c{index}")), Code::PermissionDenied);
    }
    assert_eq!(read(&noisy_user_db, "payroll"), Code::PermissionDenied);
    assert_eq!(read(&other_user_db, "secrets"), Code::PermissionDenied);
    for name in ["payroll", "secrets"] {
        assert_eq!(fixture.events_with("object", name).len(), 1, "{name}");
    }
    // From now on nothing is examined, so there is nothing to record but the number of these calls.
    assert_eq!(read(&noisy_user_db, "unseen"), Code::RateLimited);
    assert_eq!(read(&noisy_user_db, "own"), Code::RateLimited);
    assert_eq!(read(&other_user_db, "own"), Code::CollectionNotFound);
    clock.advance_us(61 * SECOND_US as u64);
    fixture.audit.flush_repeat_counts(false).unwrap();
    assert_eq!(read(&noisy_user_db, "own"), Code::CollectionNotFound);
    let throttle_summaries = fixture.events_with("operation", "any");
    assert_eq!(
        throttle_summaries.iter().map(|event| int_field(event, "repeated")).collect::<Vec<_>>(),
        [2]
    );
}

#[test]
fn personal_keys_are_not_in_the_audit_log() {
    let fixture = Fixture::new();
    let db = fixture.login(&fixture.create_token("app", &["writer", "reader"], &[]));
    let personal_options = crate::CollectionOptions::new().personal_keys(true);
    for (name, options) in [("pay.people", personal_options), ("pay.events", Default::default())] {
        let collection = fixture.db.create_collection(name, options).unwrap();
        collection.insert(("ada@x", doc! {})).unwrap();
        assert!(db.collection(name).get("ada@x").unwrap().is_some());
        let events: Vec<_> = fixture.events_with("object", name);
        let has_key = events.iter().any(|event| format!("{event:?}").contains("ada@x"));
        assert_eq!((events.is_empty(), has_key), (false, name == "pay.events"), "{events:?}");
    }
    fixture.db.drop_collection("pay.people", false).unwrap();
    assert_eq!(error_code(db.collection("pay.people").get("ada@x")), Code::CollectionNotFound);
    let events = fixture.events_with("object", "pay.people");
    assert!(!format!("{events:?}").contains("ada@x"), "{events:?}");
}

#[test]
fn events_name_the_folder_of_a_backup_and_the_index() {
    let fixture = Fixture::new();
    let db = fixture.login(&fixture.create_token("app", &["writer", "operator"], &[]));
    let events = db.create_collection("events", Default::default()).unwrap();
    events.create_index("by_n", &["n"], Default::default()).unwrap();
    events.drop_index("by_n").unwrap();
    let folder = fixture.dir.as_ref().unwrap().path().join("backup");
    db.backup(&folder).unwrap();
    // Each operation has an event for its start, and one for its end.
    assert_eq!(fixture.events_with("index", "by_n").len(), 4);
    assert_eq!(fixture.events_with("object", folder.to_str().unwrap()).len(), 2);
}

#[test]
fn events_do_not_fill_the_tenant_of_their_user() {
    let fixture = Fixture::new();
    let bytes_max = Some(Some(10_000));
    let tenant = NewTenant { name: "acme".to_owned(), bytes_max, ..Default::default() };
    fixture.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    let new_token = NewToken {
        name: "app".to_owned(),
        roles: vec!["writer".to_owned(), "eraser".to_owned()],
        tenant: Some("acme".to_owned()),
        ..NewToken::default()
    };
    let db = fixture.login(&fixture.issue_token(new_token).token);
    let table = fixture.registry.table().unwrap();
    let tenant: Arc<_> = table.tenants().next().unwrap().clone();
    let before = tenant.usage(fixture.db.database());
    for index in 0..20 {
        assert_eq!(
            error_code(db.drop_collection(&format!("acme.{index}"), false)),
            Code::CollectionNotFound
        );
    }
    let after = tenant.usage(fixture.db.database());
    assert_eq!((before.bytes, after.bytes), (0, 0));
    assert_eq!(fixture.events_with("tenant", "acme").len(), 40);
}

#[test]
fn a_transaction_and_collections_are_held_to_the_limits_of_the_tenant() {
    let fixture = Fixture::new();
    let tenant =
        NewTenant { name: "acme".to_owned(), records_max: Some(Some(10)), ..Default::default() };
    fixture.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    let new_token = NewToken {
        name: "app".to_owned(),
        roles: vec!["writer".to_owned()],
        tenant: Some("acme".to_owned()),
        ..NewToken::default()
    };
    let db = fixture.login(&fixture.issue_token(new_token).token);
    db.create_collection("acme.events", Default::default()).unwrap();
    let transaction = db.begin(Default::default()).unwrap();
    let inserted =
        (0..50).map_while(|n| transaction.collection("acme.events").insert(doc! { "n": n }).ok());
    assert_eq!(inserted.count(), 10);
    transaction.rollback();
    let mut operations = crate::OperationList::default();
    (0..11).for_each(|_| operations.insert("acme.events", doc! {}));
    assert_eq!(error_code(db.run(&operations, Default::default())), Code::StorageFull);
    assert_eq!(db.collection("acme.events").count().unwrap(), 0);

    let create = |index: i32| db.create_collection(&format!("acme.{index}"), Default::default());
    assert_eq!((0..50).map_while(|index| create(index).ok()).count(), 9);
    assert_eq!(error_code(create(99)), Code::StorageFull);
    let if_not_exists = crate::CollectionOptions::new().if_not_exists(true);
    db.create_collection("acme.events", if_not_exists).unwrap();
}

#[test]
fn a_thread_that_must_not_wait_leaves_refusals_and_counts_to_another_one() {
    let fixture = Fixture::simulated(&SimClock::new(SECOND_US));
    let event = AuditEvent::new(Some("app"), "get", AuditOutcome::Refused);
    assert!(non_blocking::try_non_blocking(|| fixture.audit.record_deduplicated(&event)).is_none());
    assert!(fixture.audit.record_deduplicated(&event).unwrap(), "the attempt does not count");
    let tenant =
        NewTenant { name: "acme".to_owned(), bytes_max: Some(Some(1000)), ..NewTenant::default() };
    fixture.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    let table = fixture.registry.table().unwrap();
    let tenant = table.tenants().next().unwrap();
    let quota = || tenant.cached_usage(fixture.db.database());
    assert!(non_blocking::try_non_blocking(quota).is_none());
    quota().unwrap();
    assert!(non_blocking::try_non_blocking(quota).is_some());
}

#[test]
fn a_token_has_expired_if_either_clock_is_past_its_end() {
    let clock = SimClock::new(1_790_000_000 * SECOND_US);
    let fixture = Fixture::simulated(&clock);
    let issue_for_an_hour = |name: &str| {
        let name = name.to_owned();
        let roles = vec!["reader".to_owned()];
        fixture.issue_token(NewToken {
            name,
            roles,
            expires_in_seconds: Some(3600),
            ..Default::default()
        })
    };
    let token = issue_for_an_hour("before").token;
    let open_session = fixture.login(&token);
    // The virtual machine was paused for two hours, and then the wall clock was set.
    clock.advance_wall_us(2 * 3600 * SECOND_US);
    assert_eq!(error_code(fixture.registry.authenticate(&token)), Code::Unauthenticated);
    assert_eq!(error_code(open_session.collections("").map(drop)), Code::Unauthenticated);
    fixture.registry.authenticate(&issue_for_an_hour("after").token).unwrap();
}

#[test]
fn a_verifier_key_names_only_the_collections_that_the_caller_sees() {
    let fixture = Fixture::new();
    for name in ["acme.events", "secret"] {
        let collection = fixture.db.create_collection(name, Default::default()).unwrap();
        collection.insert(doc! {}).unwrap();
        collection.checkpoint().unwrap();
    }
    let first_key_id = fixture.db.database().keys().recorded_key_pairs().unwrap()[0].log.id();
    fixture.db.rotate_key().unwrap();
    fixture.db.database().keys().revoke(first_key_id).unwrap();
    assert!(fixture.db.verifier_key().unwrap().contains("/secret+"));
    let db = fixture.login(&fixture.create_token("app", &["reader"], &["acme.*"]));
    let keys = db.verifier_key().unwrap();
    assert!(keys.contains("/acme.events+") && !keys.contains("secret"), "{keys}");
    // The key stays revoked for all other logs.
    assert!(keys.contains(" until 0"), "{keys}");
}
