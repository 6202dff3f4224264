//! Rights, tokens, tenants and the audit log of an embedded database, as a server uses them.

mod audit_events;
mod tenant_lives;
mod tenants;

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::disk::simulated::SimDisk;
use crate::document::Object;
use crate::error::Code;
use crate::host::Host;
use crate::host::simulated::SimClock;
use crate::{Db, InsertMany, KeyedDocument, OperationList, Options, TransactionOptions, doc};

struct Fixture {
    /// `None` with a simulated disk.
    dir: Option<tempfile::TempDir>,
    db: Db,
    registry: Arc<AccessRegistry>,
    audit: Arc<AuditLog>,
}

impl Fixture {
    fn new() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path().join("data")).unwrap();
        Fixture::from_db(Some(dir), db)
    }

    /// A database on a simulated disk, which is fast.
    fn simulated(clock: &SimClock) -> Fixture {
        let host = Host::simulated(Arc::new(SimDisk::new()), clock.clone(), 1);
        Fixture::from_db(None, Options::new().host(host).open("/db").unwrap())
    }

    fn from_db(dir: Option<tempfile::TempDir>, db: Db) -> Fixture {
        let registry = Arc::new(AccessRegistry::new(db.database()));
        let audit = Arc::new(AuditLog::new(db.database()));
        Fixture { dir, db, registry, audit }
    }

    fn issue_token(&self, new_token: NewToken) -> IssuedToken {
        match self.db.manage_access(&AccessRequest::CreateToken(new_token)).unwrap() {
            AccessResult::Issued(token) => token,
            other => panic!("{other:?}"),
        }
    }

    fn create_token(&self, name: &str, roles: &[&str], patterns: &[&str]) -> String {
        let patterns: Vec<_> =
            patterns.iter().map(|text| CollectionPattern::parse(text).unwrap()).collect();
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        self.issue_token(NewToken {
            name: name.to_owned(),
            roles,
            on: Some(patterns).filter(|patterns| !patterns.is_empty()),
            ..NewToken::default()
        })
        .token
    }

    fn login(&self, token: &str) -> Db {
        let principal = self.registry.authenticate(token).unwrap();
        let audit = self.audit.clone();
        let audited_reads = [CollectionPattern::parse("pay.*").unwrap()];
        let registry = self.registry.clone();
        let audited_reads = audited_reads.into();
        let guard = AccessGuard {
            principal,
            registry,
            client_address: None,
            audit_log: audit,
            audited_read_patterns: audited_reads,
            is_rechecked_by_leader: false,
        };
        self.db.with_access_guard(&Arc::new(guard))
    }

    fn audit_events(&self) -> Vec<Object> {
        let records = self.db.collection(AUDIT_COLLECTION_NAME).scan(..).all().unwrap();
        records.into_iter().map(|record| record.document.to_object()).collect()
    }
}

fn error_code<T: std::fmt::Debug>(result: crate::Result<T>) -> Code {
    result.unwrap_err().code()
}

#[test]
fn a_pattern_matches_names_and_intersects_with_other_patterns() {
    let pattern = |text: &str| CollectionPattern::parse(text).unwrap();
    assert!(
        pattern("acme.*").matches_name("acme.events") && !pattern("acme.*").matches_name("acmee")
    );
    assert!(pattern("*").matches_name("a") && !pattern("*").matches_name("_audit"));
    for (a, b, intersection) in [
        ("*", "acme.*", Some("acme.*")),
        ("acme.*", "acme.a*", Some("acme.a*")),
        ("acme.events", "acme.*", Some("acme.events")),
        ("acme.events", "acme.event", None),
        ("acme.event", "acme.event*", Some("acme.event")),
        ("a*", "b*", None),
    ] {
        assert_eq!(pattern(a).intersect(&pattern(b)), intersection.map(pattern), "{a} {b}");
        assert_eq!(pattern(b).intersect(&pattern(a)), intersection.map(pattern), "{b} {a}");
    }
    for invalid in ["", "_audit", "a**", "*a", "ä"] {
        assert_eq!(
            error_code(CollectionPattern::parse(invalid)),
            Code::InvalidArgument,
            "{invalid}"
        );
    }
}

#[test]
fn a_token_is_accepted_until_it_is_revoked_and_its_secret_is_stored_nowhere() {
    let fixture = Fixture::new();
    let token = fixture.create_token("app", &["writer"], &["acme.*"]);
    assert_eq!(&*fixture.registry.authenticate(&token).unwrap().name, "app");
    let secret = token.rsplit('_').next().unwrap();
    let records = fixture.db.collection("_system").scan(..).all().unwrap();
    assert!(records.iter().all(|record| !record.document.to_json().contains(secret)));

    let mut altered_token = token.clone();
    let changed_digit = if altered_token.pop() == Some('0') { '1' } else { '0' };
    altered_token.push(changed_digit);
    for invalid in [&altered_token, &token[..60], "", "Bearer", &token.to_uppercase()] {
        assert_eq!(
            error_code(fixture.registry.authenticate(invalid)),
            Code::Unauthenticated,
            "{invalid}"
        );
    }
    let duplicate = fixture.db.manage_access(&AccessRequest::CreateToken(NewToken {
        name: "app".to_owned(),
        roles: vec!["reader".to_owned()],
        ..NewToken::default()
    }));
    assert_eq!(error_code(duplicate), Code::InvalidArgument);

    fixture.db.manage_access(&AccessRequest::RevokeToken { name: "app".to_owned() }).unwrap();
    let error = fixture.registry.authenticate(&token).unwrap_err();
    assert!(error.detail().contains("revoked"), "{error}");
    fixture.create_token("app", &["reader"], &[]);
}

#[test]
fn an_expired_token_is_refused() {
    let fixture = Fixture::new();
    let new_token = NewToken {
        name: "short".to_owned(),
        roles: vec!["reader".to_owned()],
        expires_in_seconds: Some(0),
        ..NewToken::default()
    };
    let error = fixture.registry.authenticate(&fixture.issue_token(new_token).token).unwrap_err();
    assert!(error.detail().contains("expired"), "{error}");
}

#[test]
fn rights_hold_in_calls_transactions_lists_and_feeds() {
    let fixture = Fixture::new();
    for name in ["acme.events", "other"] {
        let collection = fixture.db.create_collection(name, Default::default()).unwrap();
        collection.insert(("1", doc! { "n": 1 })).unwrap();
    }
    let db = fixture.login(&fixture.create_token("app", &["writer"], &["acme.*"]));
    let record = db.collection("acme.events").insert(("2", doc! {})).unwrap();
    assert_eq!(record.actor.as_deref(), Some("app"));
    let stored = fixture.db.collection("acme.events").get("2").unwrap().unwrap();
    assert_eq!(stored.actor.as_deref(), Some("app"));

    // The error is the same for an existing and a missing collection.
    let refusal_text = |name: &str| {
        let error = db.collection(name).get("1").unwrap_err();
        assert_eq!(error.code(), Code::PermissionDenied);
        error.detail().replace(name, "")
    };
    assert_eq!(refusal_text("other"), refusal_text("missing"));
    assert_eq!(error_code(db.collection("_system").scan(..).all()), Code::PermissionDenied);
    assert_eq!(error_code(db.collection("_audit").insert(doc! {})), Code::PermissionDenied);
    assert_eq!(error_code(db.drop_collection("acme.events", false)), Code::PermissionDenied);
    assert_eq!(error_code(db.stats()), Code::PermissionDenied);

    let transaction = db.begin(TransactionOptions::default()).unwrap();
    transaction.collection("acme.events").insert(("3", doc! {})).unwrap();
    assert_eq!(error_code(transaction.collection("other").get("1")), Code::PermissionDenied);
    assert_eq!(error_code(transaction.collection("other").insert(doc! {})), Code::PermissionDenied);
    transaction.commit().unwrap();
    let written = fixture.db.collection("acme.events").get("3").unwrap().unwrap();
    assert_eq!(written.actor.as_deref(), Some("app"));

    let mut list = OperationList::default();
    list.insert("acme.events", KeyedDocument { key: Some("4".to_owned()), document: doc! {} });
    list.get("other", "1");
    assert_eq!(error_code(db.run(&list, Default::default())), Code::PermissionDenied);
    assert!(fixture.db.collection("acme.events").get("4").unwrap().is_none());

    let names: Vec<String> = db.collections("").unwrap().into_iter().map(|one| one.name).collect();
    assert_eq!(names, ["acme.events"]);
    let events: Vec<_> = db.changes("", None).unwrap().map(|event| event.unwrap()).collect();
    assert_eq!(events.len(), 3);
    assert!(events.iter().all(|event| event.record().unwrap().collection == "acme.events"));
}

#[test]
fn administrative_operations_and_refusals_are_in_the_audit_log() {
    let fixture = Fixture::new();
    let db = fixture.login(&fixture.create_token("ada", &["writer", "eraser"], &[]));
    let info = db.create_collection("pay.roll", Default::default()).unwrap().describe().unwrap();
    assert_eq!(info.created_by.as_deref(), Some("ada"));
    assert_eq!(
        error_code(db.create_collection("pay.roll", Default::default())),
        Code::CollectionExists
    );
    db.collection("pay.roll").get("x-1").unwrap();
    for _ in 0..5 {
        assert_eq!(error_code(db.backup("/nowhere")), Code::PermissionDenied);
    }
    db.drop_collection("pay.roll", true).unwrap();
    let lines: Vec<String> = fixture
        .audit_events()
        .iter()
        .map(|event| {
            let text = |name: &str| event.get(name).and_then(|value| value.as_str()).unwrap_or("-");
            let user = text("user");
            format!(
                "{user} {} {} {} {}",
                text("operation"),
                text("outcome"),
                text("object"),
                text("key")
            )
        })
        .collect();
    assert_eq!(
        lines,
        [
            "- create_token begun ada -",
            "- create_token done ada -",
            "ada create_collection begun pay.roll -",
            "ada create_collection done pay.roll -",
            "ada create_collection begun pay.roll -",
            "ada create_collection failed pay.roll -",
            "ada get begun pay.roll x-1",
            "ada backup refused - -",
            "ada purge_collection begun pay.roll -",
            "ada purge_collection done pay.roll -",
        ]
    );
    assert_eq!(
        error_code(fixture.db.drop_collection(AUDIT_COLLECTION_NAME, false)),
        Code::InvalidArgument
    );
    let auditor = fixture.login(&fixture.create_token("eve", &["auditor"], &[]));
    assert!(auditor.collection(AUDIT_COLLECTION_NAME).revisions(None, None).unwrap().count() > 5);
    auditor.collection(AUDIT_COLLECTION_NAME).prove(&first_audit_key(&fixture)).unwrap();
}

fn first_audit_key(fixture: &Fixture) -> String {
    fixture.db.collection(AUDIT_COLLECTION_NAME).scan(..).limit(1).all().unwrap().remove(0).key
}

#[test]
fn a_tenant_stays_below_its_prefix_and_its_limits() {
    let fixture = Fixture::new();
    let tenant =
        NewTenant { name: "acme".to_owned(), records_max: Some(Some(3)), ..Default::default() };
    fixture.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    let overlapping =
        NewTenant { name: "a".to_owned(), prefix: Some("ac".to_owned()), ..Default::default() };
    assert_eq!(
        error_code(fixture.db.manage_access(&AccessRequest::SetTenant(overlapping))),
        Code::InvalidArgument
    );
    let new_token = NewToken {
        name: "app".to_owned(),
        roles: vec!["writer".to_owned(), "operator".to_owned(), "auditor".to_owned()],
        tenant: Some("acme".to_owned()),
        ..NewToken::default()
    };
    let token = fixture.issue_token(new_token).token;
    let db = fixture.login(&token);
    assert_eq!(
        error_code(db.create_collection("events", Default::default())),
        Code::PermissionDenied
    );
    assert_eq!(error_code(db.stats()), Code::PermissionDenied);
    assert_eq!(error_code(db.verify(&Default::default(), &|_, _| {})), Code::PermissionDenied);
    assert_eq!(
        error_code(db.collection("_audit").revisions(None, None).map(drop)),
        Code::PermissionDenied
    );
    let events = db.create_collection("acme.events", Default::default()).unwrap();
    let error = events.insert_many((0..10).map(|n| doc! { "n": n })).unwrap_err();
    assert_eq!(error.code(), Code::StorageFull);
    assert!(error.detail().contains("3 items were inserted"), "{error}");
    assert_eq!(events.count().unwrap(), 3);

    // Changing other limits does not change the prefix.
    let tenant = |prefix: Option<&str>, bytes_max| {
        let name = "shop".to_owned();
        let prefix = prefix.map(str::to_owned);
        AccessRequest::SetTenant(NewTenant { name, prefix, bytes_max, ..Default::default() })
    };
    fixture.db.manage_access(&tenant(Some("store."), None)).unwrap();
    fixture.db.manage_access(&tenant(None, Some(Some(10_000)))).unwrap();
    let new_token = NewToken {
        name: "shop-app".to_owned(),
        roles: vec!["writer".to_owned()],
        tenant: Some("shop".to_owned()),
        ..NewToken::default()
    };
    let shop = fixture.login(&fixture.issue_token(new_token).token);
    let orders = shop.create_collection("store.orders", Default::default()).unwrap();
    let insert_result = orders.insert_many((0..100).map(|_| doc! { "text": "x".repeat(1000) }));
    assert_eq!(error_code(insert_result), Code::StorageFull);
    assert_eq!(orders.count().unwrap(), 9);

    fixture.db.manage_access(&AccessRequest::RemoveTenant { name: "acme".to_owned() }).unwrap();
    assert_eq!(error_code(fixture.registry.authenticate(&token)), Code::Unauthenticated);
}

#[test]
fn a_revocation_ends_running_calls() {
    let fixture = Fixture::new();
    let events = fixture.db.create_collection("events", Default::default()).unwrap();
    let revoke = |name: &str| {
        fixture.db.manage_access(&AccessRequest::RevokeToken { name: name.to_owned() }).unwrap();
    };
    let login = |name: &str| fixture.login(&fixture.create_token(name, &["writer"], &[]));

    let mut feed = login("feed").collection("events").watch(crate::LogBound::default()).unwrap();
    events.insert(doc! {}).unwrap();
    assert!(feed.next_within(Duration::from_secs(10)).unwrap().is_some());
    revoke("feed");
    events.insert(doc! {}).unwrap();
    assert_eq!(error_code(feed.next_within(Duration::from_secs(10))), Code::Unauthenticated);

    let items = (0..10_000).map(|n| {
        if n == 150 {
            revoke("import");
        }
        KeyedDocument { key: None, document: doc! {} }
    });
    let options = InsertMany { batch: 100, ..Default::default() };
    let import = login("import").collection("events");
    let import_result = import.insert_many_with(items, options, &mut |_, _| {});
    assert_eq!(error_code(import_result), Code::Unauthenticated);
    let count = events.count().unwrap();
    assert!(count < 1000, "{count}");

    let transaction = login("transaction").begin(Default::default()).unwrap();
    transaction.collection("events").insert(doc! {}).unwrap();
    revoke("transaction");
    assert_eq!(error_code(transaction.commit()), Code::Unauthenticated);
    assert_eq!(events.count().unwrap(), count);
}

#[test]
fn a_feed_never_leaves_out_changes_silently_for_lack_of_a_right() {
    let fixture = Fixture::new();
    let allow_following = |pattern: &str| {
        let on = CollectionPattern::parse(pattern).unwrap();
        let grants = vec![Grant { may: vec![Permission::Follow], on }];
        fixture
            .db
            .manage_access(&AccessRequest::SetRole { name: "copier".to_owned(), grants })
            .unwrap();
    };
    allow_following("shop.*");
    let users = fixture.db.create_collection("shop.users", Default::default()).unwrap();
    let db = fixture.login(&fixture.create_token("ada", &["copier"], &[]));
    assert_eq!(error_code(db.changes("bank.", None).map(drop)), Code::PermissionDenied);

    let mut feed = db.watch("shop.", None).unwrap();
    allow_following("shop.orders");
    users.insert(doc! {}).unwrap();
    assert_eq!(error_code(feed.next_within(Duration::ZERO)), Code::PermissionDenied);
    allow_following("shop.*");
    assert_eq!(error_code(feed.next_within(Duration::ZERO)), Code::PermissionDenied);
}

#[test]
fn own_roles_have_the_permissions_that_they_list() {
    let fixture = Fixture::new();
    let grants = vec![
        Grant { may: vec![Permission::Read], on: CollectionPattern::all() },
        Grant { may: vec![Permission::Write], on: CollectionPattern::parse("ledger").unwrap() },
    ];
    let set_role_request =
        |name: &str| AccessRequest::SetRole { name: name.to_owned(), grants: grants.clone() };
    fixture.db.manage_access(&set_role_request("clerk")).unwrap();
    assert_eq!(
        error_code(fixture.db.manage_access(&set_role_request("admin"))),
        Code::InvalidArgument
    );
    for name in ["ledger", "other"] {
        fixture.db.create_collection(name, Default::default()).unwrap();
    }
    let db = fixture.login(&fixture.create_token("ada", &["clerk"], &[]));
    db.collection("ledger").insert(doc! {}).unwrap();
    db.collection("other").count().unwrap();
    assert_eq!(error_code(db.collection("other").insert(doc! {})), Code::PermissionDenied);
}

#[test]
fn the_first_administrator_gets_a_private_file() {
    let fixture = Fixture::new();
    let path = ensure_administrator(fixture.db.database()).unwrap().unwrap();
    #[allow(clippy::disallowed_methods, reason = "the test reads the file as an operator does")]
    let token = std::fs::read_to_string(&path).unwrap();
    let vfs = &fixture.db.database().shard.env.host.vfs;
    assert_ne!(vfs.is_private(&path).unwrap(), Some(false));
    let admin = fixture.login(token.trim());
    admin.manage_access(&AccessRequest::Tokens {}).unwrap();
    assert_eq!(error_code(admin.drop_collection("x", true)), Code::PermissionDenied);
    assert!(ensure_administrator(fixture.db.database()).unwrap().is_none());
}
