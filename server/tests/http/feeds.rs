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

use crate::client::{HttpResponse, read_chunk, read_head};
use crate::serving::TestServer;

/// A client of an event stream.
struct SseClient {
    reader: BufReader<TcpStream>,
    buffer: String,
    /// The value that a browser would send as `Last-Event-ID` when it reconnects.
    last_id: String,
}

#[derive(Debug)]
struct SseEvent {
    id: String,
    name: String,
    data: Value,
}

impl SseClient {
    fn open(server: &TestServer, path: &str, last_id: &str) -> SseClient {
        let headers = [("accept", "text/event-stream"), ("last-event-id", last_id)];
        let mut reader = BufReader::new(server.send_request_head("GET", path, &headers));
        let (status, headers) = read_head(&mut reader);
        let content_type = headers.iter().find(|(name, _)| name == "content-type").unwrap();
        assert_eq!((status, &*content_type.1), (200, "text/event-stream"));
        assert!(headers.iter().any(|(name, value)| name == "x-accel-buffering" && value == "no"));
        SseClient { reader, buffer: String::new(), last_id: last_id.to_owned() }
    }

    fn next_event(&mut self) -> SseEvent {
        loop {
            if let Some(event) = self.read_block() {
                return event;
            }
        }
    }

    /// Reads one block of the stream. Returns `None` for a keep-alive comment and for a block that has only an id.
    fn read_block(&mut self) -> Option<SseEvent> {
        let (block, rest) = loop {
            match self.buffer.split_once("\n\n") {
                Some((block, rest)) => break (block.to_owned(), rest.to_owned()),
                None => {
                    let chunk = read_chunk(&mut self.reader).expect("the feed goes on");
                    self.buffer.push_str(str::from_utf8(&chunk).unwrap());
                }
            }
        };
        self.buffer = rest;
        let field = |name: &str| {
            let mut lines = block.lines().filter_map(|line| line.split_once(": "));
            lines.find(|(field, _)| *field == name).map(|(_, value)| value.to_owned())
        };
        if let Some(id) = field("id") {
            self.last_id = id;
        }
        let data = serde_json::from_str(&field("data")?).unwrap();
        Some(SseEvent { id: self.last_id.clone(), name: field("event").unwrap_or_default(), data })
    }
}

const CHANGES_PATH: &str = "/v1/collections/events/changes";

#[test]
fn a_feed_resumes_after_the_last_event_without_gap_or_duplicate() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(("before", doc! {})).unwrap();
    let mut feed = SseClient::open(&server, CHANGES_PATH, "");
    for n in 0..3 {
        events.insert((format!("e-{n}"), doc! { "n": n })).unwrap();
    }
    let first = feed.next_event();
    assert_eq!(first.data["key"], "e-0");
    assert_eq!(feed.next_event().data["key"], "e-1");
    drop(feed);
    events.insert(("e-3", doc! {})).unwrap();
    let mut feed = SseClient::open(&server, CHANGES_PATH, &first.id);
    for n in 1..4 {
        assert_eq!(feed.next_event().data["key"], format!("e-{n}"));
    }
}

#[test]
fn a_client_that_disconnects_before_the_first_event_misses_nothing() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(("before", doc! {})).unwrap();
    for path in [CHANGES_PATH, "/v1/changes"] {
        let mut feed = SseClient::open(&server, path, "");
        while feed.last_id.is_empty() {
            feed.read_block();
        }
        events.insert((format!("meanwhile {path}"), doc! {})).unwrap();
        let mut resumed_feed = SseClient::open(&server, path, &feed.last_id);
        assert_eq!(resumed_feed.next_event().data["key"], format!("meanwhile {path}"));
    }
}

#[test]
fn an_event_of_another_log_is_refused_by_every_parameter_that_takes_one() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(("e-1", doc! {})).unwrap();
    let event = SseClient::open(&server, &format!("{CHANGES_PATH}?after=0"), "").next_event();
    let seq = event.data["seq"].to_string();
    let position = format!("{seq}@{}", event.data["timestamp"].as_str().unwrap());
    events.insert(("e-2", doc! {})).unwrap();
    // In the same log, a feed resumes after the event.
    for path in [CHANGES_PATH, "/v1/changes"] {
        assert_eq!(SseClient::open(&server, path, &event.id).next_event().data["key"], "e-2");
    }
    for after in [&event.id, &seq, &position] {
        let page = server.get(&format!("{CHANGES_PATH}?after={after}")).expect_json(200);
        assert_eq!(page["records"][0]["key"], "e-2", "{after}");
    }
    let page = server.get(&format!("/v1/changes?cursor={}", event.id)).expect_json(200);
    assert_eq!(page["events"][0]["record"]["key"], "e-2");

    server.db.drop_collection("events", false).unwrap();
    server.db.create_collection("events", Default::default()).unwrap();
    for key in ["new-1", "new-2", "new-3"] {
        events.insert((key, doc! {})).unwrap();
    }
    let assert_refused = |response: HttpResponse| {
        let (code, detail) = response.expect_problem(412);
        assert_eq!(code, "precondition_failed");
        assert!(detail.contains("start again"), "{detail}");
    };
    for after in [&event.id, &position, "99"] {
        assert_refused(server.get(&format!("{CHANGES_PATH}?after={after}")));
        let headers = [("accept", "text/event-stream"), ("last-event-id", after)];
        assert_refused(server.send("GET", CHANGES_PATH, &headers, b""));
    }
    let page = server.get(&format!("/v1/changes?cursor={}", event.id)).expect_json(200);
    assert_eq!(page["events"][0]["removal"]["kind"], "drop");
    assert_eq!(page["events"].as_array().unwrap().len(), 4, "the feed of all has one order");
}

#[test]
fn a_feed_shows_only_records_that_match_its_filter() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many((0..100).map(|n| doc! { "n": n })).unwrap();
    let filter = "%7B%22n%22:%7B%22$gte%22:98%7D%7D";
    let mut feed = SseClient::open(&server, &format!("{CHANGES_PATH}?after=0&filter={filter}"), "");
    assert_eq!(feed.next_event().data["document"]["n"], 98);
    assert_eq!(feed.next_event().data["document"]["n"], 99);
}

#[test]
fn each_event_can_carry_its_receipt() {
    let (server, events) = TestServer::start_with_events_collection();
    let mut feed = SseClient::open(&server, &format!("{CHANGES_PATH}?receipt=true"), "");
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let event = feed.next_event();
    let receipt = STANDARD.decode(event.data["receipt"].as_str().unwrap()).unwrap();
    let keys = VerifierKeys::parse(&server.db.verifier_key().unwrap()).unwrap();
    let checked = blockdb::check(&receipt, &keys).unwrap();
    assert_eq!((&*checked.record.key, checked.body_matches), ("e-1", true));
}

#[test]
fn head_makes_no_receipts() {
    let server = TestServer::start();
    // Only a receipt ends a block.
    let options = CollectionOptions::new().seal_interval_ms(0);
    let events = server.db.create_collection("events", options).unwrap();
    events.insert(("e-1", doc! {})).unwrap();
    let leaf_count = || events.stats().unwrap().leaves;
    let before = leaf_count();
    let handle_count = || Arc::strong_count(&server.app.unrestricted_engine);
    let handles_without_feed = handle_count();
    let watch = events.watch(None).unwrap();
    assert!(handle_count() > handles_without_feed, "a feed holds a handle of the database");
    drop(watch);
    let path = format!("{CHANGES_PATH}?after=0&receipt=true");
    let headers = [("accept", "text/event-stream")];
    assert_eq!(server.send("HEAD", &path, &headers, b"").status, 200);
    // The feed reads its events after the response has begun.
    wait::until("the feed has ended", || handle_count() == handles_without_feed);
    assert_eq!(leaf_count(), before);
}

#[test]
fn one_feed_follows_existing_and_future_collections() {
    let server = TestServer::start();
    let a = server.db.create_collection("acme.a", Default::default()).unwrap();
    let mut feed = SseClient::open(&server, "/v1/changes?prefix=acme.", "");
    a.insert(("1", doc! {})).unwrap();
    let first = feed.next_event();
    let b = server.db.create_collection("acme.b", Default::default()).unwrap();
    b.insert(("2", doc! {})).unwrap();
    assert_eq!(feed.next_event().data["collection"], "acme.b");
    let mut resumed_feed = SseClient::open(&server, "/v1/changes?prefix=acme.", &first.id);
    assert_eq!(resumed_feed.next_event().data["key"], "2");
}

#[test]
fn a_feed_reports_why_it_ends() {
    let (server, events) = TestServer::start_with_events_collection();
    let mut feed = SseClient::open(&server, CHANGES_PATH, "");
    events.insert(doc! {}).unwrap();
    feed.next_event();
    server.db.drop_collection("events", false).unwrap();
    assert_eq!(feed.next_event().name, "removal");
    let last = feed.next_event();
    assert_eq!((&*last.name, &last.data["code"]), ("error", &"collection_not_found".into()));
    assert_eq!(read_chunk(&mut feed.reader), Some(Vec::new()), "it ends whole");
}

#[test]
fn each_item_of_a_feed_has_a_cursor_for_after() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many(["a", "b"].map(|key| (key, blockdb::doc! {}))).unwrap();
    for (path, list_field) in
        [("/v1/collections/events/changes", "records"), ("/v1/changes", "events")]
    {
        let all = server.get(path).expect_json(200);
        let cursor = all[list_field][0]["cursor"].as_str().unwrap();
        let rest = server.get(&format!("{path}?after={cursor}")).expect_json(200);
        assert_eq!(
            rest[list_field].as_array().unwrap()[..],
            all[list_field].as_array().unwrap()[1..]
        );
    }
}
