//! The files of the console, and the routes that it needs.

use blockdb::hosting::text::hex;
use blockdb::proof::{Checkpoint, Note, Receipt, TlogProof, hash_leaf};
use blockdb::{EraseOptions, ErasedRevisions, Timestamp, doc};
use serde_json::{Value, json};

use crate::serving::Served;

#[test]
fn each_file_has_a_policy_and_a_tag() {
    let server = Served::start();
    for path in ["", "/console.js", "/console.css", "/checker.html"] {
        let answer = server.get(&format!("/console{path}"));
        assert_eq!(answer.status, 200, "{path}");
        let policy = answer.header("content-security-policy").unwrap();
        assert!(
            policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"),
            "{policy}"
        );
        assert_eq!(answer.header("x-content-type-options"), Some("nosniff"));
        assert_eq!(answer.header("referrer-policy"), Some("no-referrer"));
        let again = format!(
            "GET /console{path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\nif-none-match: {}\r\n\r\n",
            answer.tag()
        );
        assert_eq!(server.send_text(&again).status, 304);
    }
    assert!(server.get("/").text().contains(r#"href="/console""#));
}

#[test]
fn the_drawn_path_is_that_of_the_receipt_and_asking_for_it_seals_nothing() {
    let (server, events) = Served::with_events();
    let records: Vec<_> = (0..11).map(|n| events.insert(doc! { "n": n }).unwrap()).collect();
    let checkpoint = Note::parse(&events.checkpoint().unwrap()).unwrap();
    let checkpoint = Checkpoint::parse_text(checkpoint.text()).unwrap();
    let path = |seq: u64| server.get(&format!("/v1/collections/events/inclusion?seq={seq}"));
    for record in records {
        let drawn = path(record.seq).json(200);
        let receipt = Receipt::decode(&events.prove(&record.key).unwrap()).unwrap();
        let steps = drawn["path"].as_array().unwrap();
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
        assert_eq!(drawn["leaf_hash"], hex(&hash_leaf(&receipt.leaf)));
        assert_eq!(steps.last().unwrap()["parent"], hex(&checkpoint.root));
        assert_eq!((&drawn["size"], &drawn["signed"]), (&json!(checkpoint.size), &json!(true)));
    }
    assert_eq!(path(1000).problem(404).0, "not_found");
    server.get("/v1/collections/events/inclusion").problem(400);

    let newer = events.insert(doc! { "n": 11 }).unwrap();
    path(newer.seq);
    server.get("/v1/collections/events/trust").json(200);
    let last = Note::parse(&events.last_checkpoint().unwrap().unwrap()).unwrap();
    assert_eq!(Checkpoint::parse_text(last.text()).unwrap(), checkpoint);
}

#[test]
fn unusual_hours_are_found_by_the_time_of_the_documents() {
    let (server, events) = Served::with_events();
    let hours = (0..240).chain([230; 150]);
    events.insert_many(hours.map(|hour: i64| doc! { "at": 1_767_571_200 + 3600 * hour })).unwrap();
    let ask = |body: Value| server.post("/v1/collections/events/unusual", &body.to_string());
    let episode = json!({
        "from": "2026-01-14T14:00:00.000000Z", "to": "2026-01-14T15:00:00.000000Z",
        "seen": 151, "usual": 1, "strong": true,
    });
    let found = ask(json!({ "time": "at" })).json(200);
    let judged = |time: &str, hours: u64, episodes: Value| {
        json!({
            "time": time, "judged_hours": hours, "left_out": 0, "untimed": 0, "notes": [],
            "episodes": episodes,
        })
    };
    assert_eq!(found, judged("at", 48, json!([episode])));
    assert_eq!(ask(json!({})).json(200), judged("$time", 0, json!([])));
    ask(json!({ "time": "ta" })).problem(400);
    ask(json!({ "since": "2026-01-12T00:00:00Z", "until": "2026-01-11T00:00:00Z" })).problem(400);
    ask(json!({ "since": "soon" })).problem(400);

    events.configure(&[("time_field".to_owned(), "at".into())]).unwrap();
    assert_eq!(ask(json!({})).json(200), found);
    assert_eq!(ask(json!({ "time": "$time" })).json(200), judged("$time", 0, json!([])));
    events.insert_many([doc! { "ok": true }, doc! { "ok": "True" }]).unwrap();
    let partial = ask(json!({ "filter": { "ok": true }, "time": "$time" })).json(200);
    let note = &partial["notes"][0];
    assert_eq!((&note["field"], &note["count"]), (&json!("ok"), &json!(1)));
    assert_eq!(ask(json!({})).json(200)["untimed"], 2);
    let counted = server.post("/v1/collections/events/count", r#"{"filter": {"OK": true}}"#);
    let message = r#"no record has a field "OK"; did you mean "ok"?"#;
    assert_eq!(counted.json(200)["left_out"][0]["message"], message);
}

#[test]
fn fields_are_described_and_a_typed_query_becomes_a_filter() {
    let (server, events) = Served::with_events();
    events.insert_many([doc! { "a": { "b": "1.50" } }, doc! { "a": { "b": 2 } }]).unwrap();
    let field = json!({ "path": "a.b", "count": 2, "types": { "decimal": 1, "number": 1 } });
    let described = server.get("/v1/collections/events/fields").json(200);
    assert_eq!(described, json!({ "records": 2, "complete": true, "fields": [field] }));
    let ask = |query: &str| {
        server.post("/v1/collections/events/filter", &json!({ "query": query }).to_string())
    };
    let expected = json!({ "filter": { "a.b": { "$gt": 1 } }, "hints": [], "warnings": [] });
    assert_eq!(ask("a.b > 1").json(200), expected);
    assert!(ask("-a.c:1").json(200)["warnings"][0].is_string());
    ask("a.b >").problem(400);
}

#[test]
fn the_layout_names_the_event_time_and_its_values_are_read_in_the_zone() {
    let (server, events) = Served::with_events();
    events.insert(doc! { "ts": 1_688_983_200, "day": "10.07.2023" }).unwrap();
    let layout = || server.get("/v1/collections/events/layout").json(200);
    assert_eq!(layout()["time_field"], "ts");
    let settings =
        [("time_field", "day"), ("time_format", "%d.%m.%Y"), ("time_zone", "Europe/Berlin")];
    events.configure(&settings.map(|(name, value)| (name.to_owned(), value.into()))).unwrap();
    assert_eq!(layout()["times"], json!(["day", "ts"]));
    let body = json!({ "field": "day", "values": ["10.07.2023", 1_688_983_200, "soon"] });
    let read = server.post("/v1/collections/events/times", &body.to_string()).json(200);
    assert_eq!(read["times"], json!(["2023-07-10", "2023-07-10 12:00:00+02:00", null]));
}

#[test]
fn an_export_has_the_matches_of_its_moment_and_no_formulas() {
    let (server, events) = Served::with_events();
    let first = events.put("a", doc! { "text": "=1+1", "n": i64::MAX }, None).unwrap();
    events.put("a", doc! { "text": "later", "n": 2 }, None).unwrap();
    events.put("b", doc! { "text": "other", "n": 0 }, None).unwrap();
    let export = |format: &str, body: Value| {
        server.post(&format!("/v1/collections/events/export?format={format}"), &body.to_string())
    };
    let table = export("csv", json!({ "as_of_seq": first.seq, "fields": ["text", "n"] }));
    assert_eq!(table.text(), "\u{FEFF}text,n\n'=1+1,9223372036854775807\n");
    assert_eq!(table.header("content-disposition"), Some(r#"attachment; filename="events.csv""#));

    let texts = |body: Value| -> Vec<Value> {
        let lines = export("jsonl", body).lines();
        lines.iter().filter_map(|line| Some(line.get("document")?["text"].clone())).collect()
    };
    let filter = json!({ "n": { "$gt": 0 } });
    assert_eq!(texts(json!({ "filter": filter })), ["later"]);
    assert_eq!(texts(json!({ "filter": filter, "all_revisions": true })), ["=1+1", "later"]);
    let time = first.timestamp.to_string();
    assert_eq!(texts(json!({ "all_revisions": true, "as_of": time })), ["=1+1"]);

    export("xlsx", json!({})).problem(400);
    export("jsonl", json!({ "fields": ["n"] })).problem(400);
    export("csv", json!({ "filter": { "n": { "$near": 1 } } })).problem(400);
    let missing = server.post("/v1/collections/missing/export", "{}");
    assert_eq!(missing.problem(404).0, "collection_not_found");
}

#[test]
fn reads_of_a_time_before_the_history_of_a_followed_table_warn() {
    let (server, events) = Served::with_events();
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
    let (_, detail) = post("evidence", json!({ "as_of": "2018-01-01T00:00:00Z" })).problem(404);
    assert!(detail.contains("only begins at"), "{detail}");
    let january = json!({ "$time(_change.time)": {
        "$gte": { "$timestamp": "2020-01-01T00:00:00Z" },
        "$lt": { "$timestamp": "2020-02-01T00:00:00Z" },
    } });
    for route in ["find", "count", "aggregate"] {
        let response = post(route, json!({ "filter": january })).json(200);
        assert_eq!(response["left_out"][0]["code"], "before_history", "{route}");
    }
}

#[test]
fn a_long_export_is_complete() {
    let (server, events) = Served::with_events();
    events.insert_many((0..2_000).map(|n| doc! { "n": n, "text": "x".repeat(100) })).unwrap();
    let table = server.post("/v1/collections/events/export?format=csv", "{}");
    assert!(table.is_whole);
    assert_eq!(table.text().lines().count(), 2_001);
}

#[test]
fn a_verification_in_lines_ends_with_its_report_and_becomes_a_fact() {
    let (server, events) = Served::with_events();
    events.insert(doc! { "n": 1 }).unwrap();
    events.checkpoint().unwrap();
    let states = || -> Vec<Value> {
        let trust = server.get("/v1/collections/events/trust").json(200);
        trust["facts"].as_array().unwrap().iter().map(|fact| fact["state"].clone()).collect()
    };
    assert_eq!(states(), ["complete", "missing", "unknown", "unknown", "unknown"]);
    let accept = [("accept", "application/x-ndjson")];
    let lines = server.send("POST", "/v1/verify", &accept, b"").lines();
    assert_eq!(lines.last().unwrap()["report"]["faults"], json!([]));
    assert_eq!(states(), ["complete", "missing", "unknown", "complete", "unknown"]);
    events.insert(doc! { "n": 2 }).unwrap();
    assert_eq!(states(), ["partial", "missing", "unknown", "partial", "unknown"]);
}

#[test]
fn removals_are_counted_for_a_collection_and_for_a_key_without_their_reasons() {
    let (server, events) = Served::with_events();
    for key in ["a", "a", "b", "c"] {
        events.put(key, doc! { "n": 1 }, None).unwrap();
    }
    for key in ["a", "c"] {
        let revisions = ErasedRevisions::All;
        let reason = format!("request of {key}");
        events.erase(&[key], &EraseOptions { revisions, reason, in_background: true }).unwrap();
    }
    let listed = |query: &str| {
        server.get(&format!("/v1/collections/events/removals{query}")).json(200)["removals"].take()
    };
    assert_eq!((&listed("")[0]["records"], &listed("")[0]["reason"]), (&json!(3), &Value::Null));
    assert_eq!(listed("?key=a")[0]["records"], 2);
    assert_eq!(listed("?key=b"), json!([]));
}
