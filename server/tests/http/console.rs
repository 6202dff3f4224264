//! The files of the console, and the routes that it needs.

use blockdb::proof::{Checkpoint, Note, Receipt, TlogProof, hash_leaf};
use blockdb::unstable::text::hex;
use blockdb::{EraseOptions, ErasedRevisions, Timestamp, doc};
use serde_json::{Value, json};

use crate::serving::TestServer;

#[test]
fn each_file_has_a_policy_and_a_tag() {
    let server = TestServer::start();
    for path in ["", "/console.js", "/console.css", "/checker.html"] {
        let response = server.get(&format!("/console{path}"));
        assert_eq!(response.status, 200, "{path}");
        let policy = response.header("content-security-policy").unwrap();
        assert!(
            policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"),
            "{policy}"
        );
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"));
        assert_eq!(response.header("referrer-policy"), Some("no-referrer"));
        let conditional_request = format!(
            "GET /console{path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nif-none-match: {}\r\n\r\n",
            response.etag()
        );
        assert_eq!(server.send_raw(&conditional_request).status, 304);
    }
    assert!(server.get("/").text().contains(r#"href="/console""#));
}

#[test]
fn the_inclusion_path_matches_the_receipt_and_requesting_it_seals_nothing() {
    let (server, events) = TestServer::start_with_events_collection();
    let records: Vec<_> = (0..11).map(|n| events.insert(doc! { "n": n }).unwrap()).collect();
    let checkpoint = Note::parse(&events.checkpoint().unwrap()).unwrap();
    let checkpoint = Checkpoint::parse_text(checkpoint.text()).unwrap();
    let get_inclusion =
        |seq: u64| server.get(&format!("/v1/collections/events/inclusion?seq={seq}"));
    for record in records {
        let inclusion = get_inclusion(record.seq).expect_json(200);
        let receipt = Receipt::decode(&events.prove(&record.key).unwrap()).unwrap();
        let steps = inclusion["path"].as_array().unwrap();
        let hashes: Vec<_> = steps.iter().map(|step| step["hash"].as_str().unwrap()).collect();
        assert_eq!(
            hashes,
            TlogProof::parse(&receipt.proof)
                .unwrap()
                .path
                .iter()
                .map(|hash| hex(hash))
                .collect::<Vec<_>>()
        );
        assert_eq!(inclusion["leaf_hash"], hex(&hash_leaf(&receipt.leaf)));
        assert_eq!(steps.last().unwrap()["parent"], hex(&checkpoint.root));
        assert_eq!(
            (&inclusion["size"], &inclusion["signed"]),
            (&json!(checkpoint.size), &json!(true))
        );
    }
    assert_eq!(get_inclusion(1000).expect_problem(404).0, "not_found");
    server.get("/v1/collections/events/inclusion").expect_problem(400);

    let newer = events.insert(doc! { "n": 11 }).unwrap();
    get_inclusion(newer.seq);
    server.get("/v1/collections/events/trust").expect_json(200);
    let last = Note::parse(&events.last_checkpoint().unwrap().unwrap()).unwrap();
    assert_eq!(Checkpoint::parse_text(last.text()).unwrap(), checkpoint);
}

#[test]
fn unusual_hours_are_found_by_the_time_of_the_documents() {
    let (server, events) = TestServer::start_with_events_collection();
    let hours = (0..240).chain([230; 150]);
    events.insert_many(hours.map(|hour: i64| doc! { "at": 1_767_571_200 + 3600 * hour })).unwrap();
    let post_unusual =
        |body: Value| server.post("/v1/collections/events/unusual", &body.to_string());
    // An episode is a period in which the number of records is unusual.
    let episode = json!({
        "from": "2026-01-14T14:00:00.000000Z", "to": "2026-01-14T15:00:00.000000Z",
        "seen": 151, "usual": 1, "strong": true,
    });
    let report = post_unusual(json!({ "time": "at" })).expect_json(200);
    let expected_report = |time: &str, hours: u64, episodes: Value| {
        json!({
            "time": time, "judged_hours": hours, "left_out": 0, "untimed": 0, "notes": [],
            "episodes": episodes,
        })
    };
    assert_eq!(report, expected_report("at", 48, json!([episode])));
    assert_eq!(post_unusual(json!({})).expect_json(200), expected_report("$time", 0, json!([])));
    post_unusual(json!({ "time": "ta" })).expect_problem(400);
    post_unusual(json!({ "since": "2026-01-12T00:00:00Z", "until": "2026-01-11T00:00:00Z" }))
        .expect_problem(400);
    post_unusual(json!({ "since": "soon" })).expect_problem(400);

    events.configure(&[("time_field".to_owned(), "at".into())]).unwrap();
    assert_eq!(post_unusual(json!({})).expect_json(200), report);
    assert_eq!(
        post_unusual(json!({ "time": "$time" })).expect_json(200),
        expected_report("$time", 0, json!([]))
    );
    events.insert_many([doc! { "ok": true }, doc! { "ok": "True" }]).unwrap();
    let partial =
        post_unusual(json!({ "filter": { "ok": true }, "time": "$time" })).expect_json(200);
    let note = &partial["notes"][0];
    assert_eq!((&note["field"], &note["count"]), (&json!("ok"), &json!(1)));
    assert_eq!(post_unusual(json!({})).expect_json(200)["untimed"], 2);
    let count_response = server.post("/v1/collections/events/count", r#"{"filter": {"OK": true}}"#);
    let message = r#"no record has a field "OK"; did you mean "ok"?"#;
    assert_eq!(count_response.expect_json(200)["left_out"][0]["message"], message);
}

#[test]
fn fields_are_described_and_a_typed_query_becomes_a_filter() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many([doc! { "a": { "b": "1.50" } }, doc! { "a": { "b": 2 } }]).unwrap();
    let field = json!({ "path": "a.b", "count": 2, "types": { "decimal": 1, "number": 1 } });
    let described = server.get("/v1/collections/events/fields").expect_json(200);
    assert_eq!(described, json!({ "records": 2, "complete": true, "fields": [field] }));
    let post_query = |query: &str| {
        server.post("/v1/collections/events/filter", &json!({ "query": query }).to_string())
    };
    let expected = json!({ "filter": { "a.b": { "$gt": 1 } }, "hints": [], "warnings": [] });
    assert_eq!(post_query("a.b > 1").expect_json(200), expected);
    assert!(post_query("-a.c:1").expect_json(200)["warnings"][0].is_string());
    post_query("a.b >").expect_problem(400);
}

#[test]
fn the_layout_names_the_event_time_and_its_values_are_read_in_the_zone() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(doc! { "ts": 1_688_983_200, "day": "10.07.2023" }).unwrap();
    let layout = || server.get("/v1/collections/events/layout").expect_json(200);
    assert_eq!(layout()["time_field"], "ts");
    let settings =
        [("time_field", "day"), ("time_format", "%d.%m.%Y"), ("time_zone", "Europe/Berlin")];
    events.configure(&settings.map(|(name, value)| (name.to_owned(), value.into()))).unwrap();
    assert_eq!(layout()["times"], json!(["day", "ts"]));
    let body = json!({ "field": "day", "values": ["10.07.2023", 1_688_983_200, "soon"] });
    let read = server.post("/v1/collections/events/times", &body.to_string()).expect_json(200);
    assert_eq!(read["times"], json!(["2023-07-10", "2023-07-10 12:00:00+02:00", null]));
}

#[test]
fn an_export_has_the_matches_of_its_moment_and_no_formulas() {
    let (server, events) = TestServer::start_with_events_collection();
    let first = events.put("a", doc! { "text": "=1+1", "n": i64::MAX }, None).unwrap();
    events.put("a", doc! { "text": "later", "n": 2 }, None).unwrap();
    events.put("b", doc! { "text": "other", "n": 0 }, None).unwrap();
    let export = |ending: &str, body: Value| {
        server.post(&format!("/v1/collections/events/export{ending}"), &body.to_string())
    };
    let csv = export(".csv", json!({ "as_of_seq": first.seq, "fields": ["text", "n"] }));
    assert_eq!(csv.text(), "\u{FEFF}text,n\n'=1+1,9223372036854775807\n");
    assert_eq!(csv.header("content-disposition"), Some(r#"attachment; filename="events.csv""#));

    let texts = |body: Value| -> Vec<Value> {
        let lines = export("", body).ndjson_lines();
        lines.iter().filter_map(|line| Some(line.get("document")?["text"].clone())).collect()
    };
    let filter = json!({ "n": { "$gt": 0 } });
    assert_eq!(texts(json!({ "filter": filter })), ["later"]);
    assert_eq!(texts(json!({ "filter": filter, "all_revisions": true })), ["=1+1", "later"]);
    let time = first.timestamp.to_string();
    assert_eq!(texts(json!({ "all_revisions": true, "as_of": time })), ["=1+1"]);

    export("?format=csv", json!({})).expect_problem(400);
    export("", json!({ "fields": ["n"] })).expect_problem(400);
    export(".csv", json!({ "filter": { "n": { "$near": 1 } } })).expect_problem(400);
    let missing = server.post("/v1/collections/missing/export", "{}");
    assert_eq!(missing.expect_problem(404).0, "collection_not_found");
}

#[test]
fn reads_of_a_time_before_the_history_of_a_followed_table_warn() {
    let (server, events) = TestServer::start_with_events_collection();
    events.configure(&[("ended_field".into(), "_change.ended".into())]).unwrap();
    let committed = Timestamp::parse("2019-01-01T00:00:00Z").unwrap();
    events.put("a", doc! { "_change": { "time": committed } }, None).unwrap();
    let post = |route: &str, body: Value| {
        server.post(&format!("/v1/collections/events/{route}"), &body.to_string())
    };
    for route in ["export", "evidence"] {
        let file = post(route, json!({ "as_of": "2020-01-01T00:00:00Z" }));
        let warnings: Value =
            serde_json::from_str(file.header("blockdb-warnings").expect(route)).unwrap();
        assert_eq!(warnings[0]["code"], "before_history", "{route}");
        assert_eq!(post(route, json!({})).header("blockdb-warnings"), None, "{route}");
    }
    let (_, detail) =
        post("evidence", json!({ "as_of": "2018-01-01T00:00:00Z" })).expect_problem(404);
    assert!(detail.contains("only begins at"), "{detail}");
    let january = json!({ "$time(_change.time)": {
        "$gte": { "$timestamp": "2020-01-01T00:00:00Z" },
        "$lt": { "$timestamp": "2020-02-01T00:00:00Z" },
    } });
    for route in ["find", "count", "aggregate"] {
        let response = post(route, json!({ "filter": january })).expect_json(200);
        assert_eq!(response["left_out"][0]["code"], "before_history", "{route}");
    }
}

#[test]
fn a_long_export_is_complete() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert_many((0..2_000).map(|n| doc! { "n": n, "text": "x".repeat(100) })).unwrap();
    let csv = server.post("/v1/collections/events/export.csv", "{}");
    assert!(csv.is_complete);
    assert_eq!(csv.text().lines().count(), 2_001);
}

#[test]
fn an_ndjson_verification_ends_with_its_report_and_updates_the_trust_report() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(doc! { "n": 1 }).unwrap();
    events.checkpoint().unwrap();
    let states = || -> Vec<Value> {
        let trust = server.get("/v1/collections/events/trust").expect_json(200);
        trust["facts"].as_array().unwrap().iter().map(|fact| fact["state"].clone()).collect()
    };
    // Each fact states how far one protection, such as signatures or verification, covers the collection.
    assert_eq!(states(), ["complete", "missing", "unknown", "unknown", "unknown"]);
    let accept = [("accept", "application/x-ndjson")];
    let lines = server.send("POST", "/v1/verify", &accept, b"").ndjson_lines();
    assert_eq!(lines.last().unwrap()["report"]["faults"], json!([]));
    assert_eq!(states(), ["complete", "missing", "unknown", "complete", "unknown"]);
    events.insert(doc! { "n": 2 }).unwrap();
    assert_eq!(states(), ["partial", "missing", "unknown", "partial", "unknown"]);
}

#[test]
fn removals_are_counted_for_a_collection_and_for_a_key_without_their_reasons() {
    let (server, events) = TestServer::start_with_events_collection();
    for key in ["a", "a", "b", "c"] {
        events.put(key, doc! { "n": 1 }, None).unwrap();
    }
    for key in ["a", "c"] {
        let revisions = ErasedRevisions::All;
        let reason = format!("request of {key}");
        events.erase(&[key], &EraseOptions { revisions, reason, in_background: true }).unwrap();
    }
    let list_removals = |query: &str| {
        server.get(&format!("/v1/collections/events/removals{query}")).expect_json(200)["removals"]
            .take()
    };
    assert_eq!(
        (&list_removals("")[0]["records"], &list_removals("")[0]["reason"]),
        (&json!(3), &Value::Null)
    );
    assert_eq!(list_removals("?key=a")[0]["records"], 2);
    assert_eq!(list_removals("?key=b"), json!([]));
}
