//! Imports of records as NDJSON, and the lines of log shippers.

use std::io::Write;

use blockdb::{Collection, CollectionOptions, EraseOptions, ErasedRevisions, IndexOptions, doc};
use blockdb_test_support::wait;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use crate::client::HttpResponse;
use crate::serving::TestServer;

const NDJSON: (&str, &str) = ("content-type", "application/x-ndjson");

fn import(server: &TestServer, query: &str, lines: &str) -> HttpResponse {
    let path = format!("/v1/collections/events/import{query}");
    server.send("POST", &path, &[NDJSON], lines.as_bytes())
}

fn ndjson_records(count: usize) -> String {
    (0..count).map(|n| format!("{{\"key\":\"k{n}\",\"document\":{{\"n\":{n}}}}}\n")).collect()
}

fn record_count(events: &Collection) -> u64 {
    events.count().unwrap()
}

#[test]
fn lines_are_inserted_in_batches() {
    let (server, events) = TestServer::start_with_events_collection();
    let result = import(&server, "", &ndjson_records(2500)).expect_json(200);
    assert_eq!((&result["inserted"], &result["rejected"]), (&json!(2500), &json!(0)));
    assert_eq!(record_count(&events), 2500);
    assert_eq!(events.get("k2499").unwrap().unwrap().seq, result["last_seq"].as_u64().unwrap());
}

#[test]
fn refused_lines_are_skipped_and_reported_with_their_position() {
    let (server, events) = TestServer::start_with_events_collection();
    let text = "{\"key\":\"a\",\"document\":{}}\n\nnonsense\n{\"key\":\"a\",\"document\":{\"n\":1}}\n\
                {\"key\":\"\",\"document\":{}}\n{\"document\":{},\"extra\":1}\n{\"document\":{}}";
    let result = import(&server, "?on_error=skip&batch=2", text).expect_json(200);
    assert_eq!((&result["inserted"], &result["rejected"]), (&json!(2), &json!(4)));
    let reported_errors: Vec<(u64, &str)> = result["errors"]
        .as_array()
        .unwrap()
        .iter()
        .map(|error| (error["index"].as_u64().unwrap(), error["code"].as_str().unwrap()))
        .collect();
    let invalid_code = "invalid_argument";
    assert_eq!(
        reported_errors,
        [(1, invalid_code), (2, "duplicate_key"), (3, invalid_code), (4, invalid_code)]
    );
    let detail = result["errors"][3]["detail"].as_str().unwrap();
    assert!(detail.contains("extra"), "{detail}");
    assert_eq!(record_count(&events), 2);
}

#[test]
fn the_first_refused_line_ends_an_import_and_leaves_nothing_of_its_batch() {
    let (server, events) = TestServer::start_with_events_collection();
    let text = ndjson_records(25) + "{\"document\": [1]}\n" + &ndjson_records(1);
    let (code, detail) = import(&server, "?batch=10", &text).expect_problem(400);
    assert_eq!(code, "invalid_argument");
    assert!(detail.contains("item 25") && detail.contains("20 items"), "{detail}");
    assert_eq!(record_count(&events), 20);
}

#[test]
fn lines_of_joined_files_keep_no_byte_order_mark() {
    let (server, events) = TestServer::start_with_events_collection();
    let text = "\u{FEFF}{\"key\":\"a\",\"document\":{\"n\":1}}\n\u{FEFF}{\"key\":\"b\",\"document\":{}}\n\u{FEFF}\n";
    assert_eq!(import(&server, "", text).expect_json(200)["inserted"], 2);
    assert_eq!(events.get("a").unwrap().unwrap().document.to_json(), "{\"n\":1}");
    let text = "\u{FEFF}{\"key\":\"c\",\"document\":{}}";
    server.post("/v1/collections/events/records", text).expect_json(201);
    assert_eq!(record_count(&events), 3);
}

#[test]
fn a_decimal_that_no_float_keeps_is_refused() {
    let (server, events) = TestServer::start_with_events_collection();
    let text = "{\"key\":\"a\",\"document\":{\"sum\":12345678901234567.89}}";
    for (code, detail) in [
        import(&server, "", text).expect_problem(400),
        server.post("/v1/collections/events/records", text).expect_problem(400),
    ] {
        assert_eq!(code, "invalid_argument");
        assert!(detail.contains("field sum: ") && detail.contains("minor units"), "{detail}");
    }
    assert_eq!(record_count(&events), 0);
}

#[test]
fn a_compressed_body_is_taken() {
    let (server, events) = TestServer::start_with_events_collection();
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(ndjson_records(100).as_bytes()).unwrap();
    let body = encoder.finish().unwrap();
    let path = "/v1/collections/events/import";
    let response = server.send("POST", path, &[NDJSON, ("content-encoding", "gzip")], &body);
    assert_eq!(response.expect_json(200)["inserted"], 100);
    assert_eq!(record_count(&events), 100);
    let response = server.send("POST", path, &[NDJSON, ("content-encoding", "br")], &body);
    assert!(response.expect_problem(415).1.contains("gzip"));
}

#[test]
fn a_compression_is_known_by_all_its_names_and_a_refusal_lists_the_known_ones() {
    let (server, events) = TestServer::start_with_events_collection();
    let plain = b"{\"document\":{}}\n";
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain).unwrap();
    let compressed = encoder.finish().unwrap();
    let path = "/v1/collections/events/import";
    let import = |coding: &str, body: &[u8]| {
        server.send("POST", path, &[NDJSON, ("content-encoding", coding)], body)
    };
    for (coding, body) in [
        ("gzip", &*compressed),
        ("GZIP", &*compressed),
        ("x-gzip", &*compressed),
        ("identity", &plain[..]),
        ("Identity", &plain[..]),
    ] {
        assert_eq!(import(coding, body).expect_json(200)["inserted"], 1, "{coding}");
    }
    assert_eq!(record_count(&events), 5);
    let refused = import("br", &compressed);
    assert_eq!((refused.status, refused.header("accept-encoding")), (415, Some("gzip, identity")));
}

#[test]
fn an_interrupted_body_leaves_only_whole_batches() {
    let (server, events) = TestServer::start_with_events_collection();
    let headers = [NDJSON, ("content-length", "1000000")];
    let path = "/v1/collections/events/import?batch=10";
    let initial_free_streams = server.free_stream_permits();
    let mut connection = server.send_request_head("POST", path, &headers);
    connection.write_all(ndjson_records(25).as_bytes()).unwrap();
    drop(connection);
    // The complete batches are committed. The client has disconnected and gets no result, so follow the feed to learn
    // when.
    let mut feed = events.watch(Some(blockdb::LogPosition::Seq(0))).unwrap();
    for _ in 0..20 {
        feed.next().unwrap().unwrap();
    }
    wait::until("the import has ended", || server.free_stream_permits() == initial_free_streams);
    assert_eq!(record_count(&events), 20);
}

#[test]
fn lines_that_arrive_slowly_are_stored_before_the_body_ends() {
    let (server, events) = TestServer::start_with_events_collection();
    let text = ndjson_records(3);
    let headers = [NDJSON, ("content-length", &text.len().to_string())];
    let mut connection =
        server.send_request_head("POST", "/v1/collections/events/import", &headers);
    let mut feed = events.watch(Some(blockdb::LogPosition::Seq(0))).unwrap();
    for line in text.split_inclusive('\n') {
        connection.write_all(line.as_bytes()).unwrap();
        assert!(feed.next_within(wait::TIMEOUT).unwrap().is_some());
    }
    assert_eq!(HttpResponse::read(connection).expect_json(200)["inserted"], 3);
}

#[test]
fn many_records_take_no_idempotency_key() {
    let (server, _) = TestServer::start_with_events_collection();
    let headers = [NDJSON, ("idempotency-key", "x")];
    let path = "/v1/collections/events/import";
    let response = server.send("POST", path, &headers, ndjson_records(1).as_bytes());
    assert_eq!(response.expect_problem(400).0, "invalid_argument");
}

#[test]
fn a_repeated_import_stores_the_rest_and_stops_at_a_changed_record() {
    let (server, events) = TestServer::start_with_events_collection();
    let send = |text: &str| {
        server.send("POST", "/v1/collections/events/import?batch=10", &[NDJSON], text.as_bytes())
    };
    send(&ndjson_records(25)).expect_json(200);
    let result = send(&ndjson_records(60)).expect_json(200);
    assert_eq!((&result["inserted"], &result["errors"]), (&json!(35), &json!([])));
    assert_eq!(result["causes"], json!([{ "cause": "identical", "count": 25 }]));
    let problem = send(&(ndjson_records(75) + "{\"key\":\"k3\",\"document\":{}}")).expect_json(409);
    assert_eq!((&problem["item"], &problem["inserted"]), (&json!(75), &json!(10)));
    assert_eq!(record_count(&events), 70);
}

#[test]
fn lines_for_the_route_of_one_record_are_refused_with_the_right_route() {
    let (server, events) = TestServer::start_with_events_collection();
    for query in ["", "?batch=10&on_error=skip"] {
        let path = format!("/v1/collections/events/records{query}");
        let response = server.send("POST", &path, &[NDJSON], ndjson_records(1).as_bytes());
        assert!(response.expect_problem(415).1.contains("POST …/import"), "{query}");
    }
    assert_eq!(record_count(&events), 0);
}

#[test]
fn other_forms_of_records_get_advice() {
    let (server, _) = TestServer::start_with_events_collection();
    let array = server.post("/v1/collections/events/records", "[{\"document\":{}}]");
    assert!(array.expect_problem(400).1.contains("/import"));
    let exported = import(&server, "", "{\"collection\":\"events\",\"document\":{}}");
    assert!(exported.expect_problem(400).1.contains("without other fields"));
}

#[test]
fn all_members_of_joined_gzip_files_are_imported_and_a_cut_one_is_an_error() {
    let (server, _) = TestServer::start_with_events_collection();
    let mut body = Vec::new();
    for part in ndjson_records(5000).as_bytes().chunks(70_000) {
        let mut encoder = GzEncoder::new(&mut body, Compression::fast());
        encoder.write_all(part).unwrap();
        encoder.finish().unwrap();
    }
    let headers = [NDJSON, ("content-encoding", "gzip")];
    let send = |body: &[u8]| server.send("POST", "/v1/collections/events/import", &headers, body);
    assert_eq!(send(&body).expect_json(200)["inserted"], 5000);
    for invalid_body in
        [&body[..body.len() - 4], &body[..100], &body[..3], b"this is not compressed"]
    {
        assert_eq!(send(invalid_body).expect_json(400)["reason"], "body_incomplete");
    }
}

/// Starts a server whose collection `logs` has the key field `id`.
fn start_for_shipper(options: CollectionOptions) -> (TestServer, Collection) {
    let (server, _) = TestServer::start_with_events_collection();
    let logs = server.db.create_collection("logs", options.key_field("id")).unwrap();
    (server, logs)
}

fn ship(server: &TestServer, lines: impl AsRef<[u8]>) -> HttpResponse {
    let path = "/v1/collections/logs/import?plain=true&on_error=skip";
    server.send("POST", path, &[NDJSON], lines.as_ref())
}

/// The documents in the order in which they were stored.
fn documents(logs: &Collection) -> Vec<Value> {
    let mut records = logs.scan(..).all().unwrap();
    records.sort_by_key(|record| record.seq);
    records.iter().map(|it| serde_json::from_str(&it.document.to_json()).unwrap()).collect()
}

#[test]
fn a_value_of_a_shipper_that_no_document_can_contain_becomes_text() {
    let (server, logs) = start_for_shipper(CollectionOptions::new());
    let cases: [(&[u8], Value); 6] = [
        (b"12345678901234567890", json!("12345678901234567890")),
        (b"12345678901234567.89", json!("12345678901234567.89")),
        (br#""cut \ud83d""#, json!(r"cut \ud83d")),
        (b"\"cut \xf0\x9f\"", json!(r"cut \xf0\x9f")),
        (br#"1, "v": 2"#, json!([1, 2])),
        (br#"{"$binary": 1}"#, json!({ "_$binary": 1 })),
    ];
    for (id, (value, expected)) in cases.into_iter().enumerate() {
        let line = [format!("{{\"id\": {id}, \"v\": ").as_bytes(), value, b"}"].concat();
        let strict =
            server.send("POST", "/v1/collections/logs/import?plain=true", &[NDJSON], &line);
        assert_eq!(strict.status, 400, "{expected}");
        for inserted in [1, 0] {
            assert_eq!(ship(&server, &line).expect_json(200)["inserted"], inserted, "{expected}");
        }
        assert_eq!(documents(&logs)[id], json!({ "id": id, "v": expected }));
    }
    let deep = format!("{{\"id\": \"deep\", \"v\": {}{}}}", "[".repeat(300), "]".repeat(300));
    assert_eq!(ship(&server, deep).expect_json(200)["rejected"], 0);
    assert!(logs.get("deep").unwrap().is_some());
}

#[test]
fn a_refused_line_of_a_shipper_is_stored_once_as_text_in_its_place() {
    let schema = doc! { "properties": { "n": { "type": "integer" } } };
    let (server, logs) = start_for_shipper(CollectionOptions::new().schema(schema.to_object()));
    let unique = IndexOptions { unique: true, sparse: true, ..IndexOptions::default() };
    logs.create_index("by_n", &["n"], unique).unwrap();
    let refused = [
        r#"{"id": "a", "n": 2}"#,
        r#"{"id": "b", "n": 1}"#,
        r#"{"id": "c", "n": "one"}"#,
        r#"{"id": null}"#,
        r#"{"id": ""}"#,
        "[1]",
        "ping",
        "ping",
    ];
    let accepted = r#"{"id": "a", "n": 1}"#;
    let lines = format!("started\n{accepted}\n{}\n{accepted}\n", refused.join("\n"));
    let result = ship(&server, &lines).expect_json(200);
    assert_eq!((&result["inserted"], &result["errors"][1]["index"]), (&json!(10), &json!(2)));
    assert_eq!(ship(&server, &lines).expect_json(200)["inserted"], 0);

    let stored = documents(&logs);
    let texts: Vec<_> = stored.iter().map(|it| it["refused"]["line"].as_str()).collect();
    assert_eq!(texts[..2], [Some("started"), None]);
    assert_eq!(texts[2..], refused.map(Some));
    let reason = stored[4]["refused"]["reason"].as_str().unwrap();
    assert!(reason.contains("integer") && !reason.contains("inserted"), "{reason}");
}

#[test]
fn equal_lines_of_a_shipper_without_any_id_are_different_events() {
    let (server, logs) = start_for_shipper(CollectionOptions::new());
    for _ in 0..2 {
        ship(&server, b"{}\nping \xff").expect_json(200);
    }
    let stored = documents(&logs);
    assert_eq!((stored.len(), &stored[2]), (4, &json!({})));
    assert_eq!(stored[3]["refused"]["line"], r"ping \xff");
}

#[test]
fn more_refused_lines_than_a_response_lists_are_all_stored() {
    let (server, logs) = start_for_shipper(CollectionOptions::new());
    let lines: String =
        (0..1250).map(|n| format!("{{\"id\": {}, \"n\": {n}}}\n", n % 1100)).collect();
    let result = ship(&server, &lines).expect_json(200);
    assert_eq!(
        (&result["rejected"], result["errors"].as_array().unwrap().len()),
        (&json!(150), 100)
    );
    assert_eq!(record_count(&logs), 1250);
}

#[test]
fn the_beginning_of_a_line_that_is_too_large_is_stored() {
    let (server, logs) = start_for_shipper(CollectionOptions::new());
    let line_of = |mib: usize| format!("{{\"text\": \"{}\"}}\n", "x".repeat(mib << 20));
    ship(&server, line_of(17) + &line_of(65) + "{}").expect_json(200);
    let stored = documents(&logs);
    assert_eq!(stored.len(), 3);
    for substitute in &stored[..2] {
        assert_eq!(substitute["truncated"], true);
        assert!(substitute["refused"]["line"].as_str().unwrap().starts_with("{\"text\": \"xx"));
    }
}

#[test]
fn a_shipper_gets_an_error_and_stores_nothing_if_the_collection_refuses_substitutes() {
    let schema = doc! { "required": ["user"] };
    let (server, logs) = start_for_shipper(CollectionOptions::new().schema(schema.to_object()));
    let (_, detail) = ship(&server, "{\"user\": \"ada\"}\n{}\n").expect_problem(400);
    assert!(detail.contains("item 1") && detail.contains("\"refused\""), "{detail}");
    assert_eq!(record_count(&logs), 0);
}

#[test]
fn a_repeated_line_of_a_shipper_does_not_bring_back_an_erased_record() {
    let (server, logs) = start_for_shipper(CollectionOptions::new());
    let line = r#"{"id": "a", "user": "ada"}"#;
    ship(&server, line).expect_json(200);
    let (revisions, reason) = (ErasedRevisions::All, "request".to_owned());
    logs.erase(&["a"], &EraseOptions { revisions, reason, in_background: true }).unwrap();
    assert_eq!(ship(&server, line).expect_json(200)["inserted"], 0);
}
