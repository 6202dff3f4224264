//! Collections and indexes, and features of all responses: compression and links to error descriptions.

use serde_json::json;

use crate::serving::TestServer;

const JSON: (&str, &str) = ("content-type", "application/json");

#[test]
fn a_collection_lives_from_create_to_drop() {
    let server = TestServer::start();
    let body =
        r#"{"name": "acme.a", "revisions": true, "key_field": "id", "schema": {"type": "object"}}"#;
    let created = server.post("/v1/collections", body);
    assert_eq!(created.header("location"), Some("/v1/collections/acme.a"));
    let info = created.expect_json(201);
    assert_eq!(
        (&info["settings"]["key_field"], &info["schema"]["version"]),
        (&json!("id"), &json!(1))
    );
    assert_eq!(server.post("/v1/collections", body).expect_problem(409).0, "collection_exists");
    let idempotent_body = body.replace("{\"name\"", "{\"if_not_exists\": true, \"name\"");
    assert_eq!(server.post("/v1/collections", &idempotent_body).expect_json(200), info);

    let path = "/v1/collections/acme.a";
    let changed =
        server.send("PATCH", path, &[JSON], br#"{"block_records": 16, "key_field": null}"#);
    let settings = &changed.expect_json(200)["settings"];
    assert_eq!((&settings["block_records"], &settings["key_field"]), (&json!(16), &json!(null)));
    server.get(&format!("{path}/stats")).expect_json(200);
    server.get("/v1/stats").expect_json(200);
    let dropped = server.send("DELETE", &format!("{path}?purge=true"), &[], b"").expect_json(200);
    assert!(dropped["size"].as_u64().unwrap() > 0);
    assert_eq!(server.get(path).expect_problem(404).0, "collection_not_found");
}

#[test]
fn collections_are_listed_by_pages() {
    let server = TestServer::start();
    for name in ["acme.a", "acme.b", "acme.c", "other"] {
        server.db.create_collection(name, Default::default()).unwrap();
    }
    let first = server.get("/v1/collections?prefix=acme.&limit=2").expect_json(200);
    assert_eq!(first["collections"][1]["name"], "acme.b");
    let cursor = first["next_cursor"].as_str().unwrap();
    let rest =
        server.get(&format!("/v1/collections?prefix=acme.&cursor={cursor}")).expect_json(200);
    assert_eq!(rest["collections"].as_array().unwrap().len(), 1);
    assert!(rest["next_cursor"].is_null());
    assert_eq!(
        server.get_with_accept("/v1/collections", "application/x-ndjson").ndjson_lines().len(),
        4
    );
}

#[test]
fn an_index_is_made_listed_and_dropped() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many((0..2).map(|_| blockdb::doc! { "n": 1 })).unwrap();
    let indexes = "/v1/collections/events/indexes";
    let created = server.post(indexes, r#"{"name": "by_n", "fields": ["-n"]}"#);
    assert_eq!(created.expect_json(201)["state"], "ready");
    assert_eq!(server.get(indexes).expect_json(200)["indexes"][0]["name"], "by_n");
    let unique = server.post(indexes, r#"{"name": "one", "fields": ["n"], "unique": true}"#);
    assert_eq!(unique.expect_problem(409).0, "duplicate_key");
    let path = format!("{indexes}/by_n");
    assert_eq!(server.send("DELETE", &path, &[], b"").status, 204);
    assert_eq!(server.send("DELETE", &path, &[], b"").expect_problem(404).0, "not_found");
}

#[test]
fn answers_are_compressed_for_clients_that_accept_it() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many((0..100).map(|n| blockdb::doc! { "n": n })).unwrap();
    let headers = [("accept-encoding", "gzip")];
    let response = server.send("GET", "/v1/collections/events/records", &headers, b"");
    assert_eq!(response.header("content-encoding"), Some("gzip"));
    let plain = server.get("/v1/collections/events/records");
    assert!(response.body.len() * 4 < plain.body.len());
}

#[test]
fn the_html_page_explains_every_error_that_links_to_it() {
    let server = TestServer::start();
    let page = server.get("/");
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    let problem = server.get("/v1/collections/none").expect_json(404);
    assert_eq!(problem["type"], "/#collection_not_found");
    assert!(page.text().contains("id=\"collection_not_found\""));
    assert!(!page.text().contains("<script"));
}

#[test]
fn a_declaration_adds_an_index_to_an_existing_collection() {
    let (server, _events) = TestServer::start_with_events_collection();
    let declaration = r#"{"name": "events", "if_not_exists": true, "indexes": [{"name": "by_n", "fields": ["n"]}]}"#;
    let info = server.post("/v1/collections", declaration).expect_json(200);
    assert_eq!(info["indexes"][0]["state"], "ready");
    let misspelt = declaration.replace("fields", "feilds");
    assert!(server.post("/v1/collections", &misspelt).expect_problem(400).1.contains("feilds"));
}

#[test]
fn the_declaration_of_an_earlier_schema_returns_a_warning() {
    let server = TestServer::start();
    let declare = |title: &str, status| {
        let body = json!({ "name": "users", "if_not_exists": true, "schema": { "title": title } });
        server.post("/v1/collections", &body.to_string()).expect_json(status)
    };
    declare("old", 201);
    assert!(declare("new", 200).get("warnings").is_none());
    assert_eq!(declare("old", 200)["warnings"][0]["code"], "earlier_schema");
}
