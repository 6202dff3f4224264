//! Tests of legal holds on a server with users.

use blockdb::internals::access::{CollectionPattern, NewToken};
use blockdb::{Collection, HoldInfo, doc};

use crate::retention::token_with_roles;
use crate::serving::TestServer;

#[test]
fn keys_and_filters_of_holds_are_shown_only_to_users_who_may_read() {
    let server = TestServer::with_auth(|_| {});
    let operator =
        server.connect_with_token(&server.issue_role_token("ops", "operator", "*")).unwrap();
    let roles = vec!["operator".to_owned(), "reader".to_owned()];
    let on = Some(vec![CollectionPattern::parse("*").unwrap()]);
    let officer = NewToken { name: "officer".to_owned(), roles, on, ..NewToken::default() };
    let officer = server.connect_with_token(&server.issue_token(officer)).unwrap();
    let events = operator.collection("events");
    events.hold("case-7", &["e-1"], Some(&doc! { "n": 1 })).unwrap();
    let first_hold = |events: &Collection| events.holds().unwrap().remove(0);

    let HoldInfo { name, keys, filter, is_hidden, .. } = first_hold(&events);
    // The keys and the filter are left out, because the caller may not read records.
    assert_eq!((&*name, keys.len(), filter.is_some(), is_hidden), ("case-7", 0, false, true));
    let HoldInfo { name, keys, filter, is_hidden, .. } = first_hold(&officer.collection("events"));
    assert_eq!((&*name, keys.len(), filter.is_some(), is_hidden), ("case-7", 1, true, false));
    assert_eq!(first_hold(&events).records, None);
    assert!(first_hold(&officer.collection("events")).records.is_some());
}

#[test]
fn the_audit_log_names_the_hold() {
    let server = TestServer::with_auth(|_| {});
    let officer =
        server.connect_with_token(&token_with_roles(&server, &["operator", "eraser"])).unwrap();
    let events = officer.collection("events");
    events.hold("case-7", &["e-1"], None).unwrap();
    events.release("case-7").unwrap();
    let hold_events = server.audit_events().into_iter().filter(|event| event["hold"] == "case-7");
    let hold_events: Vec<_> = hold_events.filter(|event| event["outcome"] == "done").collect();
    let hold_events: Vec<_> = hold_events.iter().map(|event| event["operation"].clone()).collect();
    assert_eq!(hold_events, ["hold", "release"]);
}
