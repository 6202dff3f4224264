//! Scans and queries, as pages of one snapshot or as NDJSON.

use blockdb::{Collection, doc};
use blockdb_test_support::wait;
use serde_json::{Value, json};

use crate::client::HttpResponse;
use crate::serving::TestServer;

const RECORDS_PATH: &str = "/v1/collections/events/records";
const NDJSON: &str = "application/x-ndjson";

fn server_with_records(count: i64) -> (TestServer, Collection) {
    let (server, events) = TestServer::start_with_events_collection();
    let items = (0..count).map(|n| (format!("e-{n:04}"), doc! { "n": n, "odd": n % 2 == 1 }));
    events.insert_many(items).unwrap();
    (server, events)
}

fn page_keys(page: &Value) -> Vec<String> {
    let records = page["records"].as_array().unwrap();
    records.iter().map(|record| record["key"].as_str().unwrap().to_owned()).collect()
}

/// Follows the cursors of all pages. Returns all keys and the number of pages.
fn collect_pages(mut get_page: impl FnMut(Option<&str>) -> HttpResponse) -> (Vec<String>, usize) {
    let mut found_keys = Vec::new();
    let mut page_count = 0;
    let mut cursor = None;
    loop {
        let page = get_page(cursor.as_deref()).expect_json(200);
        found_keys.extend(page_keys(&page));
        page_count += 1;
        match page["next_cursor"].as_str() {
            Some(next) => cursor = Some(next.to_owned()),
            None => return (found_keys, page_count),
        }
    }
}

#[test]
fn pages_of_a_scan_show_one_snapshot() {
    let (server, events) = server_with_records(25);
    let (found_keys, page_count) = collect_pages(|cursor| {
        let cursor = cursor.map_or(String::new(), |cursor| format!("&cursor={cursor}"));
        let response = server.get(&format!("{RECORDS_PATH}?limit=10{cursor}"));
        events.insert(doc! {}).unwrap();
        response
    });
    let all: Vec<String> = (0..25).map(|n| format!("e-{n:04}")).collect();
    assert_eq!((found_keys, page_count), (all, 3));
}

#[test]
fn a_scan_keeps_to_its_bounds() {
    let (server, _) = server_with_records(30);
    let scan =
        |query: &str| page_keys(&server.get(&format!("{RECORDS_PATH}?{query}")).expect_json(200));
    assert_eq!(scan("prefix=e-001&limit=2"), ["e-0010", "e-0011"]);
    assert_eq!(scan("start=e-0028"), ["e-0028", "e-0029"]);
    assert_eq!(scan("end=e-0002&reverse=true"), ["e-0001", "e-0000"]);
    assert_eq!(scan("prefix=e-000&start=e-0008&end=e-0020"), ["e-0008", "e-0009"]);
    assert!(scan("start=e-0020&end=e-0010").is_empty());
    assert_eq!(scan("key=e-0003&key=nothing&key=e-0001"), ["e-0003", "e-0001"]);
    let lines = server.get_with_accept(&format!("{RECORDS_PATH}?start=e-0020&end=e-0010"), NDJSON);
    assert!(lines.ndjson_lines().is_empty());
}

#[test]
fn a_cursor_belongs_to_its_query() {
    let (server, _) = server_with_records(25);
    let first = server.get(&format!("{RECORDS_PATH}?limit=10")).expect_json(200);
    let cursor = first["next_cursor"].as_str().unwrap();
    let other_query_response =
        server.get(&format!("{RECORDS_PATH}?limit=10&prefix=e&cursor={cursor}"));
    assert!(other_query_response.expect_problem(400).1.contains("another query"));
    let forged = server.get(&format!("{RECORDS_PATH}?cursor={}", &cursor[1..]));
    assert_eq!(forged.expect_problem(400).0, "invalid_argument");
}

#[test]
fn a_query_is_paged_sorted_counted_and_explained() {
    let (server, _) = server_with_records(25);
    let find_path = "/v1/collections/events/find";
    let (found_keys, page_count) = collect_pages(|cursor| {
        let body = json!({
            "filter": { "odd": true },
            "sort": ["-n"],
            "fields": ["n"],
            "limit": 5,
            "cursor": cursor,
        });
        server.post(find_path, &body.to_string())
    });
    assert_eq!((found_keys.len(), page_count), (12, 3));
    assert_eq!((&*found_keys[0], &*found_keys[11]), ("e-0023", "e-0001"));
    let count_response =
        server.post("/v1/collections/events/count", r#"{"filter": {"odd": true}}"#);
    assert_eq!(count_response.expect_json(200), json!({ "count": 12 }));
    let plan =
        server.post(find_path, r#"{"filter": {"odd": true}, "explain": true}"#).expect_json(200);
    assert_eq!(plan["records_found"], 12);
    let limited_plan =
        server.post(find_path, r#"{"filter": {"odd": true}, "explain": true, "limit": 3}"#);
    assert_eq!(limited_plan.expect_json(200)["records_found"], 3);
    let headers = [("content-type", "application/json"), ("accept", NDJSON)];
    let lines =
        server.send("POST", find_path, &headers, br#"{"sort": "-n", "limit": 3}"#).ndjson_lines();
    assert_eq!(lines[2]["key"], "e-0022");
}

#[test]
fn records_are_grouped_with_counts_and_other_values() {
    let (server, _) = server_with_records(25);
    let path = "/v1/collections/events/aggregate";
    let groups = server.post(path, r#"{"by": ["odd"], "max": ["n"]}"#).expect_json(200);
    let expected = json!({ "groups": [
        { "by": { "odd": false }, "count": 13, "max": { "n": 24 } },
        { "by": { "odd": true }, "count": 12, "max": { "n": 23 } },
    ] });
    assert_eq!(groups, expected);
    assert_eq!(server.post(path, "").expect_json(200), json!({ "groups": [{ "count": 25 }] }));
    let (code, detail) =
        server.post(path, r#"{"per": "day", "time_zone": "Mars"}"#).expect_problem(400);
    assert_eq!(code, "invalid_argument");
    assert!(detail.contains("unknown time zone \"Mars\""), "{detail}");
}

#[test]
fn json_lines_return_all_records_without_a_limit() {
    let (server, events) = server_with_records(3000);
    let lines = server.get_with_accept(RECORDS_PATH, NDJSON).ndjson_lines();
    assert_eq!(lines.len(), 3000);
    assert_eq!(lines[2999]["document"]["n"], 2999);
    let changes = server
        .get_with_accept("/v1/collections/events/changes?filter=%7B%22odd%22:true%7D", NDJSON);
    assert_eq!(changes.ndjson_lines().len(), 1500);
    events.insert(doc! {}).unwrap();
    assert_eq!(server.get_with_accept("/v1/changes", NDJSON).ndjson_lines().len(), 3001);
}

#[test]
fn readers_that_disconnect_free_their_slots() {
    let server = TestServer::start_with_new_db(|_| {});
    let events = server.db.create_collection("events", Default::default()).unwrap();
    let text = "x".repeat(64 << 10);
    events.insert_many((0..256).map(|_| doc! { "text": text.clone() })).unwrap();
    // The test takes all permits and leaves one to each reader, so a single permit that is not freed fails it.
    let app = &server.app;
    let mut permits: Vec<_> = std::iter::from_fn(|| app.try_stream_permit().ok()).collect();
    for _ in 0..10 {
        drop(permits.pop());
        // The response is far larger than the buffers of a connection, so the stream is still open when its client
        // disconnects.
        let connection = server.send_request_head("GET", RECORDS_PATH, &[("accept", NDJSON)]);
        let mut reader = std::io::BufReader::new(connection);
        let (status, _) = crate::client::read_head(&mut reader);
        assert_eq!(status, 200);
        assert!(app.try_stream_permit().is_err(), "the reader has the last place");
        drop(reader);
        permits.push(wait::until_ok("the place is free again", || app.try_stream_permit()));
    }
}

#[test]
fn a_page_ends_after_the_record_with_which_it_has_8_mib() {
    let (server, events) = server_with_records(0);
    let text = "x".repeat(2 << 20);
    for n in 0..5 {
        events.insert((format!("{n}"), doc! { "text": text.clone() })).unwrap();
    }
    for path in [RECORDS_PATH, "/v1/collections/events/changes", "/v1/changes"] {
        let mut page = server.get(path).expect_json(200);
        let mut record_count = 0;
        loop {
            let records = page.get("records").or(page.get("events")).unwrap().as_array().unwrap();
            assert_eq!(records.len(), if record_count == 0 { 4 } else { 1 }, "{path}");
            record_count += records.len();
            let Some(cursor) = page["next_cursor"].as_str() else { break };
            page = server.get(&format!("{path}?cursor={cursor}")).expect_json(200);
        }
        assert_eq!(record_count, 5, "{path}");
    }
}

#[test]
fn changes_come_in_order_by_pages_of_one_snapshot() {
    let (server, events) = server_with_records(10);
    let changes_path = "/v1/collections/events/changes";
    let (found_keys, _) = collect_pages(|cursor| {
        let cursor = cursor.map_or(String::new(), |cursor| format!("&cursor={cursor}"));
        let response = server.get(&format!("{changes_path}?limit=4{cursor}"));
        events.put("e-0000", doc! { "later": true }, None).unwrap();
        response
    });
    assert_eq!(found_keys, (0..10).map(|n| format!("e-{n:04}")).collect::<Vec<_>>());
    let seq = events.get("e-0004").unwrap().unwrap().seq;
    let bounded_page =
        server.get(&format!("{changes_path}?after={seq}&until={}", seq + 2)).expect_json(200);
    assert_eq!(page_keys(&bounded_page), ["e-0005", "e-0006"]);
    let empty_page =
        server.get(&format!("{changes_path}?until=2001-01-01T00:00:00Z")).expect_json(200);
    assert!(page_keys(&empty_page).is_empty());
}

#[test]
fn changes_of_many_collections_resume_after_any_event() {
    let server = TestServer::start();
    for name in ["acme.a", "acme.b", "other"] {
        let collection = server.db.create_collection(name, Default::default()).unwrap();
        collection.insert_many((0..3).map(|n| doc! { "n": n })).unwrap();
    }
    let first = server.get("/v1/changes?prefix=acme.&limit=4").expect_json(200);
    assert_eq!(first["events"][3]["cursor"], first["next_cursor"]);
    let cursor = first["events"][1]["cursor"].as_str().unwrap();
    let rest = server.get(&format!("/v1/changes?prefix=acme.&cursor={cursor}")).expect_json(200);
    assert_eq!(rest["events"].as_array().unwrap().len(), 4);
    assert_eq!(rest["events"][0], first["events"][2]);
    assert!(rest["next_cursor"].is_null());
}

#[test]
fn reads_show_the_state_of_an_earlier_moment() {
    let (server, events) = server_with_records(2);
    let last = events.get("e-0001").unwrap().unwrap();
    events.insert(("later", doc! { "n": 9 })).unwrap();
    let time = last.timestamp.to_string();
    for (query, body) in [
        (format!("as_of_seq={}", last.seq), json!({ "as_of_seq": last.seq })),
        (format!("as_of={time}"), json!({ "as_of": time })),
    ] {
        let post = |action: &str| {
            server
                .post(&format!("/v1/collections/events/{action}"), &body.to_string())
                .expect_json(200)
        };
        assert_eq!(
            server.get(&format!("{RECORDS_PATH}/e-0001?{query}")).expect_json(200)["seq"],
            last.seq
        );
        assert_eq!(
            server.get(&format!("{RECORDS_PATH}/later?{query}")).expect_problem(404).0,
            "not_found"
        );
        assert_eq!(
            page_keys(&server.get(&format!("{RECORDS_PATH}?{query}")).expect_json(200)),
            ["e-0000", "e-0001"]
        );
        assert_eq!(page_keys(&post("find")), ["e-0000", "e-0001"]);
        assert_eq!(post("count"), json!({ "count": 2 }));
        assert_eq!(post("aggregate"), json!({ "groups": [{ "count": 2 }] }));
    }
}

#[test]
fn a_query_can_skip_records() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many((0..5).map(|n| blockdb::doc! { "n": n })).unwrap();
    let query = r#"{"sort": "-n", "skip": 3, "limit": 1}"#;
    let page = server.post("/v1/collections/events/find", query).expect_json(200);
    assert_eq!(page["records"][0]["document"]["n"], 1);
}
