//! Tests of legal holds on a server with users.

use blockdb::internals::access::{NewToken, Pattern};
use blockdb::{Collection, HoldInfo, doc};

use crate::retention::token_with;
use crate::serving::Served;

#[test]
fn keys_and_filters_of_holds_are_shown_only_to_users_who_may_read() {
    let served = Served::new(|_| {});
    let operator = served.connect(&served.token("ops", "operator", "*")).unwrap();
    let roles = vec!["operator".to_owned(), "reader".to_owned()];
    let on = vec![Pattern::parse("*").unwrap()];
    let officer = NewToken { name: "officer".to_owned(), roles, on, ..NewToken::default() };
    let officer = served.connect(&served.issue(officer)).unwrap();
    let events = operator.collection("events");
    events.hold("case-7", &["e-1"], Some(&doc! { "n": 1 })).unwrap();
    let hold = |events: &Collection| events.holds().unwrap().remove(0);

    let HoldInfo { name, keys, filter, is_hidden, .. } = hold(&events);
    assert_eq!((&*name, keys.len(), filter.is_some(), is_hidden), ("case-7", 0, false, true));
    let HoldInfo { name, keys, filter, is_hidden, .. } = hold(&officer.collection("events"));
    assert_eq!((&*name, keys.len(), filter.is_some(), is_hidden), ("case-7", 1, true, false));
    assert_eq!(hold(&events).records, None);
    assert!(hold(&officer.collection("events")).records.is_some());
}

#[test]
fn the_audit_log_names_the_hold() {
    let served = Served::new(|_| {});
    let officer = served.connect(&token_with(&served, &["operator", "eraser"])).unwrap();
    let events = officer.collection("events");
    events.hold("case-7", &["e-1"], None).unwrap();
    events.release("case-7").unwrap();
    let named = served.events().into_iter().filter(|event| event["hold"] == "case-7");
    let named: Vec<_> = named.filter(|event| event["outcome"] == "done").collect();
    let named: Vec<_> = named.iter().map(|event| event["operation"].clone()).collect();
    assert_eq!(named, ["hold", "release"]);
}
