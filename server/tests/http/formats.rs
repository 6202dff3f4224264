//! What generated clients need: an operation for each format, and schemas without unions.

use std::io::{BufRead, BufReader};

use blockdb::doc;
use blockdb::proof::VerifierKeys;

use crate::contract::document;
use crate::serving::Served;

const EVENTS: &str = "/v1/collections/events";

#[test]
fn the_extension_of_a_path_decides_the_format_whatever_the_client_accepts() {
    let (server, events) = Served::with_events();
    events.insert(("e-1", doc! {})).unwrap();
    let below = ["records", "changes", "records/e-1/history"].map(|it| format!("{EVENTS}/{it}"));
    for path in below.iter().map(String::as_str).chain(["/v1/collections", "/v1/changes"]) {
        let negotiated = server.get_as(path, "application/json, application/x-ndjson").lines();
        assert_eq!(negotiated.len(), 1, "{path}");
        for accept in ["application/json", "application/problem+json", "text/event-stream"] {
            assert_eq!(server.get_as(&format!("{path}.ndjson"), accept).lines().len(), 1, "{path}");
        }
    }
    assert_eq!(server.post(&format!("{EVENTS}/find.ndjson"), "{}").lines()[0]["key"], "e-1");
    assert_eq!(server.post(&format!("{EVENTS}/explain"), "{}").json(200)["records_found"], 1);
    let headers = [("content-type", "application/json"), ("accept", "text/csv")];
    let table = server.send("POST", &format!("{EVENTS}/export"), &headers, b"{}");
    assert_eq!(table.header("content-type"), Some("text/csv; charset=utf-8"));
    assert_eq!(server.post(&format!("{EVENTS}/export.csv"), "{}").text(), table.text());
    let feed = BufReader::new(server.begin("GET", &format!("{EVENTS}/changes.sse?after=0"), &[]));
    let event = feed.lines().map(Result::unwrap).find(|line| line.starts_with("data: "));
    assert!(event.unwrap().contains("\"e-1\""));
}

#[test]
fn a_receipt_in_json_is_valid_with_the_key_of_its_collection() {
    let (server, events) = Served::with_events();
    events.insert(("e-1", doc! {})).unwrap();
    let key = server.get("/v1/verifier-key?collection=events");
    assert!(key.text().starts_with(&format!("{}+", events.origin().unwrap())), "{}", key.text());
    let receipt = server.get(&format!("{EVENTS}/records/e-1/receipt.json?block=true"));
    assert_eq!(receipt.json(200)["v"], 1);
    let checked = blockdb::check(&receipt.body, &VerifierKeys::parse(key.text()).unwrap()).unwrap();
    assert_eq!(checked.record.key, "e-1");
    assert_eq!(
        server.get("/v1/verifier-key?collection=none").problem(404).0,
        "collection_not_found"
    );
}

#[test]
fn a_position_with_nanoseconds_is_rounded_down() {
    let (server, events) = Served::with_events();
    let committed_us = events.insert(("e-1", doc! {})).unwrap().timestamp.micros();
    let count = |route: &str, time_us: i64| {
        let time = blockdb::Timestamp::from_micros(time_us).to_string().replace('Z', "999Z");
        server.get(&format!("{EVENTS}/{route}={time}")).json(200)["records"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(count("records?as_of", committed_us - 1), 0);
    assert_eq!(count("records?as_of", committed_us), 1);
    assert_eq!(count("changes?after", committed_us - 1), 1);
    assert_eq!(count("changes?after", committed_us), 0);
}

#[test]
fn each_operation_has_one_type_of_result_and_json_has_a_name() {
    let paths = document(&Served::start())["paths"].as_object().unwrap();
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
    let mut left = vec![document(&Served::start())];
    while let Some(value) = left.pop() {
        if value["type"] == "integer" || value["type"][0] == "integer" {
            assert_eq!(value["format"], "int64", "{value}");
        }
        for members in ["anyOf", "oneOf"].into_iter().filter_map(|it| value[it].as_array()) {
            assert!(members.len() == 2 && members[1]["type"] == "null", "{value}");
        }
        left.extend(value.as_array().into_iter().flatten());
        left.extend(value.as_object().into_iter().flat_map(|fields| fields.values()));
    }
}
