//! What generated clients need: an operation for each format, and schemas without unions.

use std::io::{BufRead, BufReader};

use blockdb::doc;
use blockdb::proof::VerifierKeys;

use crate::contract::openapi_document;
use crate::serving::TestServer;

const EVENTS_PATH: &str = "/v1/collections/events";

#[test]
fn the_extension_of_a_path_decides_the_format_whatever_the_client_accepts() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(("e-1", doc! {})).unwrap();
    let collection_paths =
        ["records", "changes", "records/e-1/history"].map(|it| format!("{EVENTS_PATH}/{it}"));
    for path in
        collection_paths.iter().map(String::as_str).chain(["/v1/collections", "/v1/changes"])
    {
        let negotiated_lines =
            server.get_with_accept(path, "application/json, application/x-ndjson").ndjson_lines();
        assert_eq!(negotiated_lines.len(), 1, "{path}");
        for accept in ["application/json", "application/problem+json", "text/event-stream"] {
            assert_eq!(
                server.get_with_accept(&format!("{path}.ndjson"), accept).ndjson_lines().len(),
                1,
                "{path}"
            );
        }
    }
    assert_eq!(
        server.post(&format!("{EVENTS_PATH}/find.ndjson"), "{}").ndjson_lines()[0]["key"],
        "e-1"
    );
    assert_eq!(
        server.post(&format!("{EVENTS_PATH}/explain"), "{}").expect_json(200)["records_found"],
        1
    );
    let headers = [("content-type", "application/json"), ("accept", "text/csv")];
    let csv = server.send("POST", &format!("{EVENTS_PATH}/export"), &headers, b"{}");
    assert_eq!(csv.header("content-type"), Some("text/csv; charset=utf-8"));
    assert_eq!(server.post(&format!("{EVENTS_PATH}/export.csv"), "{}").text(), csv.text());
    let feed = BufReader::new(server.send_request_head(
        "GET",
        &format!("{EVENTS_PATH}/changes.sse?after=0"),
        &[],
    ));
    let event = feed.lines().map(Result::unwrap).find(|line| line.starts_with("data: "));
    assert!(event.unwrap().contains("\"e-1\""));
}

#[test]
fn a_receipt_in_json_is_valid_with_the_key_of_its_collection() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(("e-1", doc! {})).unwrap();
    let key = server.get("/v1/verifier-key?collection=events");
    assert!(key.text().starts_with(&format!("{}+", events.origin().unwrap())), "{}", key.text());
    let receipt = server.get(&format!("{EVENTS_PATH}/records/e-1/receipt.json?block=true"));
    assert_eq!(receipt.expect_json(200)["v"], 1);
    let checked_receipt =
        blockdb::check(&receipt.body, &VerifierKeys::parse(key.text()).unwrap()).unwrap();
    assert_eq!(checked_receipt.record.key, "e-1");
    assert_eq!(
        server.get("/v1/verifier-key?collection=none").expect_problem(404).0,
        "collection_not_found"
    );
}

#[test]
fn a_position_with_nanoseconds_is_rounded_down() {
    let (server, events) = TestServer::start_with_events_collection();
    let committed_us = events.insert(("e-1", doc! {})).unwrap().timestamp.micros();
    let count_records = |route: &str, time_us: i64| {
        let time = blockdb::Timestamp::from_micros(time_us).to_string().replace('Z', "999Z");
        server.get(&format!("{EVENTS_PATH}/{route}={time}")).expect_json(200)["records"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(count_records("records?as_of", committed_us - 1), 0);
    assert_eq!(count_records("records?as_of", committed_us), 1);
    assert_eq!(count_records("changes?after", committed_us - 1), 1);
    assert_eq!(count_records("changes?after", committed_us), 0);
}

#[test]
fn each_operation_has_one_type_of_result_and_json_has_a_name() {
    let paths = openapi_document(&TestServer::start())["paths"].as_object().unwrap();
    for operation in paths.values().flat_map(|methods| methods.as_object().unwrap().values()) {
        let name = &operation["operationId"];
        let replies = operation["responses"].as_object().unwrap().values();
        let contents = replies.filter_map(|reply| reply["content"].as_object()).flatten();
        let mut schemas: Vec<_> = contents.map(|(media, it)| (media, &it["schema"])).collect();
        schemas.dedup();
        assert!(schemas.len() <= 1, "{name}: {schemas:?}");
        assert!(
            schemas.iter().all(|(_, it)| it["$ref"].is_string() || it["type"] == "string"),
            "{name}"
        );
    }
}

#[test]
fn no_schema_is_a_union_and_all_integers_have_64_bits() {
    let mut pending = vec![openapi_document(&TestServer::start())];
    while let Some(value) = pending.pop() {
        if value["type"] == "integer" || value["type"][0] == "integer" {
            assert_eq!(value["format"], "int64", "{value}");
        }
        for members in ["anyOf", "oneOf"].into_iter().filter_map(|it| value[it].as_array()) {
            assert!(members.len() == 2 && members[1]["type"] == "null", "{value}");
        }
        pending.extend(value.as_array().into_iter().flatten());
        pending.extend(value.as_object().into_iter().flat_map(|fields| fields.values()));
    }
}
