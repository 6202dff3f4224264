//! Each route obeys or refuses the headers that ask for a guarantee.

use blockdb::doc;

use crate::contract::openapi_document;
use crate::serving::TestServer;

const JSON: (&str, &str) = ("content-type", "application/json");

#[test]
fn a_route_refuses_the_conditions_and_parameters_that_it_does_not_declare() {
    let server = TestServer::start();
    for (path, methods) in openapi_document(&server)["paths"].as_object().unwrap() {
        let path = path.replace(['{', '}'], "");
        for (method, operation) in methods.as_object().unwrap() {
            let method = method.to_uppercase();
            let unknown = server.send(&method, &format!("{path}?unknown=1"), &[], b"");
            assert!(unknown.expect_problem(400).1.contains("unknown"), "{method} {path}");
            for header in ["If-Match", "If-None-Match", "Last-Event-ID"] {
                let mut parameters = operation["parameters"].as_array().unwrap().iter();
                let is_declared = parameters.any(|it| it["name"] == header);
                if is_declared || (header == "If-None-Match" && method == "GET") {
                    continue;
                }
                let (_, detail) =
                    server.send(&method, &path, &[(header, "1")], b"").expect_problem(400);
                assert!(detail.contains(&header.to_lowercase()), "{method} {path}: {detail}");
            }
        }
    }
}

#[test]
fn a_write_that_cannot_obey_an_idempotency_key_is_refused() {
    let (server, events) = TestServer::start_with_events_collection();
    let send = |method: &str, path: &str, body: &str| {
        server.send(method, path, &[JSON, ("idempotency-key", "once")], body.as_bytes())
    };
    let begin_response = send("POST", "/v1/transactions/begin", "").expect_json(201);
    let transaction =
        format!("/v1/transactions/{}", begin_response["transaction"].as_str().unwrap());
    let insert_operations = r#"[{"op": "insert", "collection": "events", "document": {}}]"#;
    let refused = send("POST", &format!("{transaction}/operations"), insert_operations);
    assert_eq!(send("POST", &format!("{transaction}/commit"), "").status, 200);
    for refused in [
        refused,
        send("POST", "/v1/collections", r#"{"name": "other"}"#),
        send("POST", "/v1/collections/events/import", ""),
        send("DELETE", "/v1/collections/events", ""),
    ] {
        assert!(refused.expect_problem(400).1.contains("idempotency-key"));
    }
    assert_eq!(events.count().unwrap(), 0);
    // Some libraries add the header to each POST. These requests can be repeated without it.
    send("POST", "/v1/collections/events/find", "{}").expect_json(200);
    send("POST", "/v1/collections", r#"{"name": "other", "if_not_exists": true}"#).expect_json(201);
}

#[test]
fn fields_of_a_page_are_refused_where_there_is_no_page() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(doc! {}).unwrap();
    for (route, body, field) in [
        ("evidence", r#"{"skip": 1}"#, "skip"),
        ("explain", r#"{"cursor": "c"}"#, "cursor"),
        ("find.ndjson", r#"{"cursor": "c"}"#, "cursor"),
    ] {
        let (_, detail) =
            server.post(&format!("/v1/collections/events/{route}"), body).expect_problem(400);
        assert!(detail.contains(field), "{detail}");
    }
}

#[test]
fn the_cursor_of_a_record_in_place_of_that_of_a_page_gets_advice() {
    let (server, events) = TestServer::start_with_events_collection();
    let cursor = events.insert(doc! {}).unwrap().cursor();
    let refused = server.get(&format!("/v1/collections/events/changes?cursor={cursor}"));
    assert!(refused.expect_problem(400).1.contains("`after`"));
}

#[test]
fn a_body_that_is_not_utf_8_is_refused() {
    let (server, _events) = TestServer::start_with_events_collection();
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    for (body, expected) in [
        (utf16("\u{FEFF}{\"document\":{}}"), "the body is UTF-16; send it as UTF-8"),
        (utf16("{\"document\":{}}"), "the body is UTF-16; send it as UTF-8"),
        (b"{\"key\":\"\xFC\"}".to_vec(), "the body is not UTF-8: byte 0xFC at position 8"),
    ] {
        let response = server.send("POST", "/v1/collections/events/records", &[JSON], &body);
        let (_, detail) = response.expect_problem(400);
        assert!(detail.contains(expected), "{detail}");
    }
}
