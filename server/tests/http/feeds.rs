//! Feeds as server-sent events.

use std::io::BufReader;
use std::net::TcpStream;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::VerifierKeys;
use blockdb::{CollectionOptions, doc};
use blockdb_test_support::wait;
use serde_json::Value;

use crate::client::{Answer, read_chunk, read_head};
use crate::serving::Served;

/// A client of an event stream.
struct Events {
    reader: BufReader<TcpStream>,
    text: String,
    /// The value that a browser would send as `Last-Event-ID` when it reconnects.
    last_id: String,
}

#[derive(Debug)]
struct Event {
    id: String,
    name: String,
    data: Value,
}

impl Events {
    fn open(server: &Served, path: &str, last_id: &str) -> Events {
        let headers = [("accept", "text/event-stream"), ("last-event-id", last_id)];
        let mut reader = BufReader::new(server.begin("GET", path, &headers));
        let (status, headers) = read_head(&mut reader);
        let media = headers.iter().find(|(name, _)| name == "content-type").unwrap();
        assert_eq!((status, &*media.1), (200, "text/event-stream"));
        assert!(headers.iter().any(|(name, value)| name == "x-accel-buffering" && value == "no"));
        Events { reader, text: String::new(), last_id: last_id.to_owned() }
    }

    fn next(&mut self) -> Event {
        loop {
            if let Some(event) = self.hear() {
                return event;
            }
        }
    }

    /// Reads one block of the stream. Returns `None` for a keep-alive comment and for a block that has only an id.
    fn hear(&mut self) -> Option<Event> {
        let (block, rest) = loop {
            match self.text.split_once("\n\n") {
                Some((block, rest)) => break (block.to_owned(), rest.to_owned()),
                None => {
                    let chunk = read_chunk(&mut self.reader).expect("the feed goes on");
                    self.text.push_str(str::from_utf8(&chunk).unwrap());
                }
            }
        };
        self.text = rest;
        let field = |name: &str| {
            let mut lines = block.lines().filter_map(|line| line.split_once(": "));
            lines.find(|(field, _)| *field == name).map(|(_, value)| value.to_owned())
        };
        if let Some(id) = field("id") {
            self.last_id = id;
        }
        let data = serde_json::from_str(&field("data")?).unwrap();
        Some(Event { id: self.last_id.clone(), name: field("event").unwrap_or_default(), data })
    }
}

const CHANGES: &str = "/v1/collections/events/changes";

#[test]
fn a_feed_resumes_after_the_last_event_without_gap_or_duplicate() {
    let (server, events) = Served::with_events();
    events.insert(("before", doc! {})).unwrap();
    let mut feed = Events::open(&server, CHANGES, "");
    for n in 0..3 {
        events.insert((format!("e-{n}"), doc! { "n": n })).unwrap();
    }
    let first = feed.next();
    assert_eq!(first.data["key"], "e-0");
    assert_eq!(feed.next().data["key"], "e-1");
    drop(feed);
    events.insert(("e-3", doc! {})).unwrap();
    let mut feed = Events::open(&server, CHANGES, &first.id);
    for n in 1..4 {
        assert_eq!(feed.next().data["key"], format!("e-{n}"));
    }
}

#[test]
fn a_client_that_disconnects_before_the_first_event_misses_nothing() {
    let (server, events) = Served::with_events();
    events.insert(("before", doc! {})).unwrap();
    for path in [CHANGES, "/v1/changes"] {
        let mut feed = Events::open(&server, path, "");
        while feed.last_id.is_empty() {
            feed.hear();
        }
        events.insert((format!("meanwhile {path}"), doc! {})).unwrap();
        let mut again = Events::open(&server, path, &feed.last_id);
        assert_eq!(again.next().data["key"], format!("meanwhile {path}"));
    }
}

#[test]
fn an_event_of_another_log_is_refused_by_every_parameter_that_takes_one() {
    let (server, events) = Served::with_events();
    events.insert(("e-1", doc! {})).unwrap();
    let event = Events::open(&server, &format!("{CHANGES}?after=0"), "").next();
    let number = event.data["seq"].to_string();
    let place = format!("{number}@{}", event.data["timestamp"].as_str().unwrap());
    events.insert(("e-2", doc! {})).unwrap();
    // In the same log, a feed resumes after the event.
    for path in [CHANGES, "/v1/changes"] {
        assert_eq!(Events::open(&server, path, &event.id).next().data["key"], "e-2");
    }
    for after in [&event.id, &number, &place] {
        let page = server.get(&format!("{CHANGES}?after={after}")).json(200);
        assert_eq!(page["records"][0]["key"], "e-2", "{after}");
    }
    let page = server.get(&format!("/v1/changes?cursor={}", event.id)).json(200);
    assert_eq!(page["events"][0]["record"]["key"], "e-2");

    server.db.drop_collection("events", false).unwrap();
    server.db.create_collection("events", Default::default()).unwrap();
    for key in ["new-1", "new-2", "new-3"] {
        events.insert((key, doc! {})).unwrap();
    }
    let refused = |answer: Answer| {
        let (code, detail) = answer.problem(412);
        assert_eq!(code, "precondition_failed");
        assert!(detail.contains("start again"), "{detail}");
    };
    for after in [&event.id, &place, "99"] {
        refused(server.get(&format!("{CHANGES}?after={after}")));
        let headers = [("accept", "text/event-stream"), ("last-event-id", after)];
        refused(server.send("GET", CHANGES, &headers, b""));
    }
    let page = server.get(&format!("/v1/changes?cursor={}", event.id)).json(200);
    assert_eq!(page["events"].as_array().unwrap().len(), 3, "the feed of all has one order");
}

#[test]
fn a_feed_shows_only_records_that_match_its_filter() {
    let (server, events) = Served::with_events();
    events.insert_many((0..100).map(|n| doc! { "n": n })).unwrap();
    let filter = "%7B%22n%22:%7B%22$gte%22:98%7D%7D";
    let mut feed = Events::open(&server, &format!("{CHANGES}?after=0&filter={filter}"), "");
    assert_eq!(feed.next().data["document"]["n"], 98);
    assert_eq!(feed.next().data["document"]["n"], 99);
}

#[test]
fn each_event_can_carry_its_receipt() {
    let (server, events) = Served::with_events();
    let mut feed = Events::open(&server, &format!("{CHANGES}?receipt=true"), "");
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let event = feed.next();
    let receipt = STANDARD.decode(event.data["receipt"].as_str().unwrap()).unwrap();
    let keys = VerifierKeys::parse(&server.db.verifier_key().unwrap()).unwrap();
    let checked = blockdb::check(&receipt, &keys).unwrap();
    assert_eq!((&*checked.record.key, checked.body_matches), ("e-1", true));
}

#[test]
fn head_makes_no_receipts() {
    let server = Served::start();
    // Only a receipt ends a block.
    let options = CollectionOptions::new().seal_interval_ms(0);
    let events = server.db.create_collection("events", options).unwrap();
    events.insert(("e-1", doc! {})).unwrap();
    let leaves = || events.stats().unwrap().leaves;
    let before = leaves();
    let handles = || Arc::strong_count(&server.app.engine);
    let without_feed = handles();
    let watch = events.watch(None).unwrap();
    assert!(handles() > without_feed, "a feed holds a handle of the database");
    drop(watch);
    let path = format!("{CHANGES}?after=0&receipt=true");
    let headers = [("accept", "text/event-stream")];
    assert_eq!(server.send("HEAD", &path, &headers, b"").status, 200);
    // The feed reads its events after the response has begun.
    wait::until("the feed has ended", || handles() == without_feed);
    assert_eq!(leaves(), before);
}

#[test]
fn one_feed_follows_existing_and_future_collections() {
    let server = Served::start();
    let a = server.db.create_collection("acme.a", Default::default()).unwrap();
    let mut feed = Events::open(&server, "/v1/changes?prefix=acme.", "");
    a.insert(("1", doc! {})).unwrap();
    let first = feed.next();
    let b = server.db.create_collection("acme.b", Default::default()).unwrap();
    b.insert(("2", doc! {})).unwrap();
    assert_eq!(feed.next().data["collection"], "acme.b");
    let mut again = Events::open(&server, "/v1/changes?prefix=acme.", &first.id);
    assert_eq!(again.next().data["key"], "2");
}

#[test]
fn a_feed_reports_why_it_ends() {
    let (server, events) = Served::with_events();
    let mut feed = Events::open(&server, CHANGES, "");
    events.insert(doc! {}).unwrap();
    feed.next();
    server.db.drop_collection("events", false).unwrap();
    let last = feed.next();
    assert_eq!((&*last.name, &last.data["code"]), ("error", &"collection_not_found".into()));
    assert_eq!(read_chunk(&mut feed.reader), Some(Vec::new()), "it ends whole");
}

#[test]
fn each_item_of_a_feed_has_a_cursor_for_after() {
    let (server, events) = Served::with_events();
    events.insert_many(["a", "b"].map(|key| (key, blockdb::doc! {}))).unwrap();
    for (path, list) in [("/v1/collections/events/changes", "records"), ("/v1/changes", "events")] {
        let all = server.get(path).json(200);
        let cursor = all[list][0]["cursor"].as_str().unwrap();
        let rest = server.get(&format!("{path}?after={cursor}")).json(200);
        assert_eq!(rest[list].as_array().unwrap()[..], all[list].as_array().unwrap()[1..]);
    }
}
