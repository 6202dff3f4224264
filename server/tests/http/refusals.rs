//! Invalid requests. Each is rejected with a status, an error code and a message that names the fault, and the server
//! keeps running.

use std::io::Write;

use serde_json::json;

use crate::client::HttpResponse;
use crate::contract;
use crate::serving::TestServer;

const JSON: &str = "application/json";

#[test]
fn an_error_names_the_invalid_part_of_the_request() {
    let (server, _) = TestServer::start_with_events_collection();
    let deeply_nested_body =
        format!("{{\"document\": {{\"a\": {}{}}}}}", "[".repeat(5000), "]".repeat(5000));
    let long_key = format!("{{\"key\": \"{}\", \"document\": {{}}}}", "k".repeat(1025));
    let long_path = format!("/records/{}", "k".repeat(1025));
    for (method, path, body, status, expected_text) in [
        ("GET", "/records?limit=0", "", 400, "limit 0"),
        ("GET", "/records?limit=1001", "", 400, "1000"),
        ("GET", "/records?limit=ten", "", 400, "\"ten\""),
        ("GET", "/records?size=10", "", 400, "here are key, prefix"),
        ("GET", "/records?prefix=%FF", "", 400, "UTF-8"),
        ("GET", "/records?prefix=a&prefix=b", "", 400, "twice"),
        ("GET", "/records?reverse=yes", "", 400, "true or false"),
        ("GET", "/records/%FF", "", 400, "UTF-8"),
        ("GET", "/records/", "", 404, "openapi"),
        ("GET", "/records?key=a&prefix=b", "", 400, "key"),
        ("GET", "/changes?receipt=true", "", 400, "event-stream"),
        ("GET", "/nothing", "", 404, "openapi"),
        ("GET", "/changes?filter=%7B%22a%22:%7B%22$like%22:1%7D%7D", "", 400, "$like"),
        ("GET", "/changes?after=yesterday", "", 400, "yesterday"),
        ("DELETE", "/records/a", "", 405, "Allow"),
        ("GET", "/records", "{}", 400, "no body"),
        ("PUT", &long_path, "{}", 413, "1024"),
        ("POST", "/records", "", 400, "body"),
        ("POST", "/records", "{\"document\": {}} x", 400, "trailing"),
        ("POST", "/records", "{\"document\": {}, \"documents\": {}}", 400, "documents"),
        ("POST", "/records", "{\"key\": \"\", \"document\": {}}", 400, "the key is empty"),
        ("POST", "/records", &long_key, 413, "1024"),
        ("POST", "/records", "{\"document\": {\"n\": 9223372036854775808}}", 400, "field n"),
        ("POST", "/records", "{\"document\": {\"n\": 1e999}}", 400, "out of range"),
        ("POST", "/records", "{\"document\": {\"a\": 1, \"a\": 2}}", 400, "field a"),
        ("POST", "/records", "{\"document\": 7}", 400, "object"),
        ("POST", "/records", &deeply_nested_body, 413, "100"),
        ("POST", "/find", "{\"filter\": {\"$near\": 1}}", 400, "$near"),
        ("POST", "/find", "{\"cursor\": \"AAAA\"}", 400, "cursor"),
        ("POST", "/find", "{\"sort\": [\"-\"]}", 400, "sort"),
        ("PATCH", "", "{\"blocks\": 1}", 400, "block_records"),
    ] {
        let path = format!("/v1/collections/events{path}");
        let headers = if body.is_empty() { vec![] } else { vec![("content-type", JSON)] };
        let response = server.send(method, &path, &headers, body.as_bytes());
        let (code, detail) = response.expect_problem(status);
        assert!(detail.contains(expected_text), "{method} {path}: {code}: {detail}");
    }
}

#[test]
fn json_lines_cannot_be_combined_with_paging() {
    let (server, _) = TestServer::start_with_events_collection();
    for query in ["cursor=x", "limit=0"] {
        for path in ["/v1/collections", "/v1/collections/events/records"] {
            let response =
                server.get_with_accept(&format!("{path}?{query}"), "application/x-ndjson");
            assert_eq!(response.expect_problem(400).0, "invalid_argument", "{path} {query}");
        }
    }
}

fn insert(server: &TestServer, headers: &[(&str, &str)], body: &[u8]) -> HttpResponse {
    server.send("POST", "/v1/collections/events/records", headers, body)
}

#[test]
fn a_body_must_match_its_headers() {
    let (server, _) = TestServer::start_with_events_collection();
    let body = br#"{"document": {}}"#;
    assert!(insert(&server, &[], body).expect_problem(415).1.contains("Content-Type"));
    let form = ("content-type", "application/x-www-form-urlencoded");
    assert!(insert(&server, &[form], body).expect_problem(415).1.contains("x-www-form"));
    let json = ("content-type", "application/json; charset=utf-8");
    assert_eq!(insert(&server, &[json], body).status, 201);
    assert!(
        insert(&server, &[json], b"{\"document\": {\"a\": \"\xff\"}}")
            .expect_problem(400)
            .1
            .contains("UTF-8")
    );
}

#[test]
fn a_body_that_is_declared_too_long_is_refused_unread() {
    let (server, _) = TestServer::start_with_events_collection();
    let headers = [("content-type", JSON), ("content-length", "10737418240")];
    let mut connection =
        server.send_request_head("POST", "/v1/collections/events/records", &headers);
    connection.write_all(b"{").unwrap();
    let response = HttpResponse::read(connection);
    assert_eq!(response.expect_problem(413).0, "too_large");
}

#[test]
fn a_temporary_error_includes_a_retry_delay() {
    let (server, _) = TestServer::start_with_events_collection();
    server.db.close().unwrap();
    let response = server.get("/v1/collections/events");
    assert_eq!(response.header("retry-after"), Some("1"));
    assert_eq!(response.expect_problem(503).0, "unavailable");
}

#[test]
fn a_request_without_a_host_is_refused_unless_its_version_needs_none() {
    let server = TestServer::start_with_new_db(|_| {});
    let get = |version: &str, host: &str| {
        let head = format!("GET /v1/collections {version}\r\n{host}connection: close\r\n\r\n");
        server.send_raw(&head)
    };
    assert_eq!(get("HTTP/1.1", "host: localhost\r\n").status, 200);
    let (code, detail) = get("HTTP/1.1", "").expect_problem(400);
    assert_eq!(code, "invalid_argument");
    assert!(detail.contains("no `Host` header"), "{detail}");
    assert_eq!(get("HTTP/1.0", "").status, 200);
}

#[test]
fn a_request_that_is_refused_before_its_route_gets_a_complete_problem_document() {
    let server = TestServer::start_with_new_db(|_| {});
    let path = "/v1/collections/events/records";
    for (headers, status, code, title) in [
        ("host: db.example.com", 403, "permission_denied", "Permission denied"),
        ("host: localhost\r\ncontent-length: 10737418240", 413, "too_large", "Too large"),
    ] {
        let head = format!("POST {path} HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n");
        let response = server.send_raw(&head);
        contract::check(&server, "POST", path, &response);
        let problem = response.expect_json(status);
        assert_eq!(problem["type"], json!(format!("/#{code}")));
        assert_eq!((&problem["code"], &problem["title"]), (&json!(code), &json!(title)));
    }
}
