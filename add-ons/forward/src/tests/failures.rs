//! Destinations that fail, and events that cannot be delivered.

use blockdb::doc;

use super::*;

#[test]
fn a_refused_record_is_replaced_by_a_notice_and_blocks_no_other() {
    let fixture = Fixture::new();
    let events = fixture.create("events");
    insert_keys(&events, &["a", "poison", "poison-2", "b"]);
    fixture.behave(|body| if contains(body, "poison") { refused(400) } else { accepted() });
    fixture.run(&mut fixture.start(), 1);
    assert_eq!(fixture.keys(), ["a", "refusal", "refusal", "b"]);
    assert_eq!((fixture.counts().delivered, fixture.counts().refused), (2, 2));
    let seq = events.get("poison").unwrap().unwrap().seq;
    fixture.assert_note(&format!("has refused seq {seq} of events with status 400"));
    assert!(fixture.progress.status().last_loss.is_some());
}

#[test]
fn a_destination_that_refuses_everything_loses_nothing_whenever_it_recovers() {
    for refusal_count in 1..12 {
        let fixture = Fixture::new();
        insert_keys(&fixture.create("events"), &["a", "b", "c"]);
        let mut requests = 0..;
        fixture.behave(move |_| match requests.next() < Some(refusal_count) {
            true => refused(400),
            false => accepted(),
        });
        fixture.run(&mut fixture.start(), 30);
        let mut keys = fixture.keys();
        keys.retain(|key| key != "refusal");
        assert_eq!(keys, ["a", "b", "c"]);
        assert_eq!(fixture.counts().refused, 0);
        assert!(fixture.progress.status().failures.is_empty());
    }
}

#[test]
fn requests_shrink_to_the_size_that_the_destination_accepts() {
    let fixture = Fixture::new();
    let items = (0..1000).map(|number| (format!("k{number}"), doc! {}));
    fixture.create("events").insert_many(items).unwrap();
    fixture.behave(|body| if body.len() > 20_000 { refused(413) } else { accepted() });
    fixture.run(&mut fixture.start(), 1);
    assert_eq!(fixture.keys().len(), 1000);
    assert!(fixture.inbox.lock().request_count < 30);
}

#[test]
fn a_destination_that_is_away_gets_few_requests_and_causes_one_warning_and_a_lag() {
    let fixture = Fixture::new();
    let first = fixture.create("events").insert(("a", doc! {})).unwrap();
    fixture.behave(|_| failed());
    let mut forwarder = fixture.start();
    fixture.run(&mut forwarder, 120);
    assert!((8..16).contains(&fixture.inbox.lock().request_count));
    assert_eq!(fixture.notes.lock().iter().filter(|note| note.contains("wait")).count(), 1);
    assert_eq!(fixture.progress.status().oldest_pending, Some(first.timestamp));

    fixture.behave(|_| accepted());
    fixture.run(&mut forwarder, 31);
    assert_eq!(fixture.keys(), ["a"]);
    assert_eq!(fixture.progress.status().oldest_pending, None);
    fixture.assert_note("accepts events again");
}

#[test]
fn no_request_is_sent_before_the_time_that_the_destination_has_asked_for() {
    let fixture = Fixture::new();
    insert_keys(&fixture.create("events"), &["a"]);
    let retry_after = Some(Duration::from_secs(90));
    fixture.behave(move |_| {
        (Outcome::Failed { reason: "429".to_owned(), message: String::new(), retry_after }, false)
    });
    let mut forwarder = fixture.start();
    fixture.run(&mut forwarder, 89);
    assert_eq!(fixture.inbox.lock().request_count, 1);
    fixture.run(&mut forwarder, 2);
    assert_eq!(fixture.inbox.lock().request_count, 2);
}

#[test]
fn a_partial_success_is_reported_and_not_repeated() {
    let fixture = Fixture::new();
    insert_keys(&fixture.create("events"), &["a", "b", "c"]);
    fixture.behave(|_| (Outcome::Accepted { rejected: 1, message: "too old".to_owned() }, true));
    fixture.run(&mut fixture.start(), 10);
    assert_eq!(fixture.inbox.lock().request_count, 1);
    assert_eq!((fixture.counts().delivered, fixture.counts().refused), (2, 1));
    fixture.assert_note("has rejected 1 of 3");
}

#[test]
fn a_collection_that_comes_and_goes_while_no_forwarder_runs_is_reported_once() {
    let fixture = Fixture::new();
    fixture.start().stop();
    insert_keys(&fixture.create("brief"), &["a"]);
    fixture.db.drop_collection("brief", false).unwrap();
    for _ in 0..2 {
        let mut forwarder = fixture.start();
        fixture.run(&mut forwarder, 1);
        forwarder.stop();
    }
    fixture.assert_note("brief was dropped; if it had records, they were not delivered");
    assert_eq!(fixture.counts().dropped_collections, 1);
}

#[test]
fn a_failure_ends_when_the_events_that_wait_are_dropped() {
    let fixture = Fixture::new();
    insert_keys(&fixture.create("events"), &["a"]);
    fixture.behave(|_| failed());
    let mut forwarder = fixture.start();
    fixture.run(&mut forwarder, 1);
    fixture.db.drop_collection("events", false).unwrap();
    fixture.run(&mut forwarder, 1);
    assert!(fixture.progress.status().failures.is_empty());
    fixture.assert_note("events was dropped, and its records were not delivered");
}

#[test]
fn a_backlog_arrives_in_the_order_of_time_over_all_collections_also_after_an_outage() {
    for error_count in [0, 5, 6, 7, 8] {
        let fixture = Fixture::new();
        let collections = ["one", "two", "three"].map(|name| fixture.create(name));
        let text = "x".repeat(100_000);
        let keys: Vec<String> = (0..30).map(|number| format!("k{number}")).collect();
        for (number, key) in keys.iter().enumerate() {
            collections[number * number % 7 % 3]
                .insert((key.as_str(), doc! { "text": &*text }))
                .unwrap();
        }
        let mut requests = 0..;
        fixture.behave(
            move |_| if requests.next() < Some(error_count) { erred() } else { accepted() },
        );
        fixture.run(&mut fixture.start(), 30);
        assert_eq!(Vec::from_iter(fixture.keys().into_iter().filter(|it| it != "refusal")), keys);
    }
}

#[test]
fn an_event_that_always_gets_an_error_waits_alone_and_is_named() {
    let fixture = Fixture::new();
    let comments = fixture.create("comments");
    insert_keys(&comments, &["poison", "later"]);
    fixture.create("logins").insert_many((0..2000).map(|_| doc! {})).unwrap();
    fixture.behave(|body| if contains(body, "poison") { erred() } else { accepted() });
    let mut forwarder = fixture.start();
    fixture.run(&mut forwarder, 1);
    assert_eq!(fixture.counts().delivered, 2000);
    let seq = comments.get("poison").unwrap().unwrap().seq;
    fixture.assert_note(&format!("responds to seq {seq} of comments with status 500"));
    fixture.run(&mut forwarder, 60);
    assert!(fixture.inbox.lock().request_count < 30);

    fixture.behave(|_| accepted());
    fixture.run(&mut forwarder, 11);
    assert!(fixture.keys().ends_with(&["poison", "later"].map(str::to_owned)));
    assert!(fixture.progress.status().failures.is_empty());
}
