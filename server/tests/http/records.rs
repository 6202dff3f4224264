//! Inserting, reading and updating single records.

use blockdb::{CollectionOptions, doc};
use blockdb_test_support::wait;
use serde_json::json;

use crate::serving::Served;

const JSON: (&str, &str) = ("content-type", "application/json");
const RECORDS: &str = "/v1/collections/events/records";

#[test]
fn an_inserted_record_is_found_at_its_location_header() {
    let (server, _) = Served::with_events();
    let body = r#"{"key": "a/b ä?", "document": {"n": 9007199254740993, "f": 1.0}}"#;
    let answer = server.post("/v1/collections/events/records", body);
    let record = answer.json(201);
    assert_eq!(record["key"], "a/b ä?");
    assert!(answer.text().contains(r#""document":{"f":1.0,"n":9007199254740993}"#));
    let place = answer.header("location").unwrap();
    assert_eq!(place, "/v1/collections/events/records/a%2Fb%20%C3%A4%3F");
    assert_eq!(server.get(place).json(200), record);
    let again = server.post("/v1/collections/events/records", body).problem(409);
    assert_eq!(again.0, "duplicate_key");
}

#[test]
fn a_problem_has_a_reason_only_if_its_error_has_one() {
    let (server, events) = Served::with_events();
    events.insert(("a", doc! { "n": 1 })).unwrap();
    let reason =
        |body: &str, status| server.post(RECORDS, body).json(status).get("reason").cloned();
    assert_eq!(reason(r#"{"key":"a","document":{"n":1}}"#, 409), Some(json!("identical_document")));
    assert_eq!(reason(r#"{"key":"a","document":{"n":2}}"#, 409), Some(json!("key_exists")));
    assert_eq!(reason(r#"{"key":"","document":{}}"#, 400), None);
}

#[test]
fn a_key_is_made_if_none_is_given() {
    let (server, events) = Served::with_events();
    let record = server.post("/v1/collections/events/records", r#"{"document": {}}"#).json(201);
    assert!(events.get(record["key"].as_str().unwrap()).unwrap().is_some());
}

#[test]
fn the_entity_tag_identifies_a_revision_and_guards_a_put() {
    let (server, _) = Served::with_events();
    let place = "/v1/collections/events/records/e-1";
    let put = |condition: (&str, &str)| server.send("PUT", place, &[JSON, condition], b"{\"n\":1}");
    let first = put(("if-none-match", "*"));
    assert_eq!(first.status, 201);
    assert_eq!(put(("if-none-match", "*")).problem(412).0, "precondition_failed");
    let second = put(("if-match", first.tag()));
    assert_eq!(second.json(200)["revision"], 2);
    assert_ne!(first.tag(), second.tag());
    assert_eq!(put(("if-match", first.tag())).problem(412).0, "precondition_failed");

    let get = |held: &str| server.send("GET", place, &[("if-none-match", held)], b"");
    let held = get(&format!("\"another\", W/{}", second.tag()));
    assert_eq!((held.status, held.tag(), held.body.len()), (304, second.tag(), 0));
    assert_eq!(get(first.tag()).json(200)["revision"], 2);
    // A revision number does not identify the log, so it never matches in If-None-Match.
    assert_eq!(get("\"2\"").json(200)["revision"], 2);
    let old = server.get(&format!("{place}?revision=1"));
    assert_eq!((old.json(200)["revision"].as_u64(), old.tag()), (Some(1), first.tag()));
    assert_eq!(server.get(&format!("{place}?revision=3")).problem(404).0, "not_found");
    let history = server.get(&format!("{place}/history")).json(200);
    assert_eq!(history["records"].as_array().unwrap().len(), 2);
}

#[test]
fn a_put_is_guarded_by_a_revision_number_a_list_of_tags_or_a_star() {
    let (server, _) = Served::with_events();
    let place = "/v1/collections/events/records/e-1";
    let put = |held: &str| server.send("PUT", place, &[JSON, ("if-match", held)], b"{}");
    assert_eq!(put("*").problem(412).0, "precondition_failed", "there is no such key");
    let first = server.send("PUT", place, &[JSON], b"{}");
    assert_eq!(put("\"1\"").json(200)["revision"], 2);
    assert_eq!(put("2").json(200)["revision"], 3);
    assert_eq!(put("\"2\"").problem(412).0, "precondition_failed");
    assert_eq!(put(&format!("{}, \"3\"", first.tag())).json(200)["revision"], 4);
    assert_eq!(put(&format!("{}, \"3\"", first.tag())).problem(412).0, "precondition_failed");
    assert_eq!(put("*").json(200)["revision"], 5);
    let weak = format!("W/{}", server.get(place).tag());
    assert_eq!(put(&weak).problem(412).0, "precondition_failed", "weak tags guard nothing");
    assert_eq!(put("five").problem(400).0, "invalid_argument");
}

#[test]
fn a_put_is_refused_if_the_newest_revision_is_one_that_it_excludes() {
    let (server, _) = Served::with_events();
    let place = "/v1/collections/events/records/e-1";
    let put = |held: &[&str]| {
        let held = held.iter().map(|held| ("if-none-match", *held));
        server.send("PUT", place, &[JSON].into_iter().chain(held).collect::<Vec<_>>(), b"{}")
    };
    let first = put(&["\"9\""]);
    assert_eq!(first.json(201)["revision"], 1);
    assert_eq!(put(&["\"1\""]).problem(412).0, "precondition_failed");
    assert_eq!(put(&["\"9\""]).json(200)["revision"], 2);
    assert_eq!(put(&[first.tag()]).json(200)["revision"], 3);
    let newest = server.get(place).tag().to_owned();
    let weak = format!("W/{newest}");
    for excluded in [&[&*newest][..], &[&*weak], &["\"9\"", "\"3\""]] {
        let (code, detail) = put(excluded).problem(412);
        assert_eq!(code, "precondition_failed");
        assert!(detail.contains("revision 3"), "{excluded:?}: {detail}");
    }
}

#[test]
fn a_read_is_refused_unless_the_record_has_a_tag_that_it_requires() {
    let (server, _) = Served::with_events();
    let place = "/v1/collections/events/records/e-1";
    let old = server.send("PUT", place, &[JSON], b"{\"n\":1}").tag().to_owned();
    let new = server.send("PUT", place, &[JSON], b"{\"n\":2}").tag().to_owned();
    let list = format!("\"another\", {new}");
    let weak = format!("W/{new}");
    for method in ["GET", "HEAD"] {
        let read = |headers: &[(&str, &str)]| server.send(method, place, headers, b"").status;
        for (required, status) in [
            ("*", 200),
            (&*new, 200),
            (&*list, 200),
            (&*old, 412),
            (&*weak, 412),
            ("\"another\"", 412),
            ("another", 400),
        ] {
            assert_eq!(read(&[("if-match", required)]), status, "{method} {required}");
        }
        assert_eq!(read(&[("if-match", &old), ("if-match", &new)]), 200, "two lines are one list");
        // `If-Match` is evaluated first.
        assert_eq!(read(&[("if-none-match", "*")]), 304);
        assert_eq!(read(&[("if-none-match", &new), ("if-match", &new)]), 304);
        assert_eq!(read(&[("if-none-match", &new), ("if-match", &old)]), 412);
    }
    // An unsuccessful response does not depend on conditions.
    let missing = server.send("GET", &format!("{RECORDS}/none"), &[("if-match", &old)], b"");
    assert_eq!(missing.problem(404).0, "not_found");
    let earlier = format!("{place}?revision=1");
    assert_eq!(server.send("GET", &earlier, &[("if-match", &old)], b"").json(200)["revision"], 1);
}

#[test]
fn no_tag_comes_again_after_a_collection_is_dropped_and_created() {
    let (server, _) = Served::with_events();
    let place = "/v1/collections/events/records/e-1";
    let old = server.send("PUT", place, &[JSON], b"{\"is\":\"the old document\"}");
    server.db.drop_collection("events", false).unwrap();
    let options = CollectionOptions::new().revisions(true);
    server.db.create_collection("events", options).unwrap();
    let new = server.send("PUT", place, &[JSON], b"{\"is\":\"the new document\"}");
    let was = old.json(201);
    let is = new.json(201);
    assert_eq!((&was["seq"], &was["revision"]), (&is["seq"], &is["revision"]));

    let read = server.send("GET", place, &[("if-none-match", old.tag())], b"");
    assert_eq!(read.json(200)["document"]["is"], "the new document");
    let put = |held: &str| server.send("PUT", place, &[JSON, ("if-match", held)], b"{}");
    let refused = put(old.tag()).problem(412);
    assert!(refused.1.contains("created again"), "{}", refused.1);
    assert_eq!(server.get(place).json(200)["document"]["is"], "the new document");
    assert_eq!(put(new.tag()).json(200)["revision"], 2);
}

#[test]
fn each_encoding_has_a_tag_of_its_own_and_each_guards_a_put() {
    let (server, _) = Served::with_events();
    let place = "/v1/collections/events/records/e-1";
    let body = format!("{{\"note\":{:?}}}", "to be compressed ".repeat(20));
    server.send("PUT", place, &[JSON], body.as_bytes());
    let get = |headers: &[(&str, &str)]| server.send("GET", place, headers, b"");
    let mut tags = vec![get(&[]).tag().to_owned()];
    for coding in ["gzip", "zstd"] {
        let answer = get(&[("accept-encoding", coding)]);
        assert_eq!((answer.status, answer.header("content-encoding")), (200, Some(coding)));
        let tag = answer.tag().to_owned();
        assert!(!tags.contains(&tag), "{tag} is that of another encoding");
        let held = get(&[("accept-encoding", coding), ("if-none-match", &tag)]);
        assert_eq!((held.status, held.tag()), (304, &*tag));
        assert_eq!(held.header("content-encoding"), None);
        let headers = [("accept-encoding", coding), ("if-none-match", &*tag)];
        assert_eq!(server.send("HEAD", place, &headers, b"").status, 304, "{coding}");
        assert_eq!(get(&[("if-none-match", &tag)]).status, 200, "it is not the plain answer");
        tags.push(tag);
    }
    for (tag, revision) in tags.iter().zip(2..) {
        let guarded = server.send("PUT", place, &[JSON, ("if-match", tag)], b"{}");
        assert_eq!(guarded.status, if revision == 2 { 200 } else { 412 });
    }
    // Each tag alone is also accepted.
    for coding in ["gzip", "zstd"] {
        server.send("PUT", place, &[JSON], body.as_bytes());
        let tag = get(&[("accept-encoding", coding)]).tag().to_owned();
        assert!(tag.contains(coding), "{tag}");
        assert_eq!(server.send("PUT", place, &[JSON, ("if-match", &tag)], b"{}").status, 200);
    }
}

#[test]
fn the_answer_to_head_states_the_length_of_the_plain_answer() {
    let (server, _) = Served::with_events();
    let place = "/v1/collections/events/records/e-1";
    let body = format!("{{\"note\":{:?}}}", "to be compressed ".repeat(20));
    server.send("PUT", place, &[JSON], body.as_bytes());
    let length = server.get(place).body.len().to_string();
    for coding in ["identity", "gzip"] {
        let head = server.send("HEAD", place, &[("accept-encoding", coding)], b"");
        assert_eq!((head.status, head.header("content-encoding")), (200, None), "{coding}");
        assert_eq!(head.header("content-length"), Some(&*length), "{coding}");
    }
}

#[test]
fn the_answer_to_head_states_no_length_if_it_is_unknown() {
    let server = Served::fresh(|_| {});
    let events = server.db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let record = format!("{RECORDS}/e-1");
    let length = server.get(&record).body.len().to_string();
    let receipt = format!("{record}/receipt");
    for (path, media, length) in [
        (&*record, "application/json", Some(&*length)),
        (&*receipt, "application/cbor", None),
        (RECORDS, "application/x-ndjson", None),
    ] {
        let head = server.send("HEAD", path, &[("accept", media)], b"");
        assert_eq!((head.status, head.header("content-type")), (200, Some(media)), "{path}");
        assert_eq!(head.header("content-length"), length, "{path}");
    }
}

#[test]
fn a_repeated_put_gets_its_first_answer_though_its_tag_is_no_longer_the_newest() {
    let (server, events) = Served::with_events();
    let place = "/v1/collections/events/records/e-1";
    let first = server.send("PUT", place, &[JSON], b"{}");
    let headers = [JSON, ("if-match", first.tag()), ("idempotency-key", "once")];
    let second = server.send("PUT", place, &headers, b"{\"n\":2}");
    let again = server.send("PUT", place, &headers, b"{\"n\":2}");
    assert_eq!(second.json(200), again.json(200));
    assert_eq!(second.tag(), again.tag());
    assert_eq!(events.history("e-1").unwrap().len(), 2);
}

#[test]
fn a_request_that_is_repeated_while_it_runs_gets_the_first_answer() {
    let (server, events) = Served::with_events();
    let holder = server.db.begin(Default::default()).unwrap();
    holder.collection("events").put("e-1", doc! {}, None).unwrap();
    let begun = || events.stats().unwrap().operations["put"].count;
    let before = begun();
    let place = "/v1/collections/events/records/e-1";
    let put = || server.send("PUT", place, &[JSON, ("idempotency-key", "once")], b"{\"n\":1}");
    std::thread::scope(|scope| {
        let asked = [scope.spawn(put), scope.spawn(put)];
        // One request waits for the lock of the transaction, and the other one for the first.
        wait::until("a request has begun", || begun() > before);
        holder.rollback();
        let [one, other] = asked.map(|asked| asked.join().unwrap().json(201));
        assert_eq!(one, other);
    });
    assert_eq!(events.history("e-1").unwrap().len(), 1);
}

#[test]
fn headers_are_interpreted_according_to_their_specifications() {
    let (server, events) = Served::with_events();
    let record = b"{\"key\":\"plain\",\"document\":{}}";
    // This client accepts no uncompressed response, but gets one, because the write was executed.
    let picky = [JSON, ("accept-encoding", "identity;q=0")];
    assert_eq!(server.send("POST", RECORDS, &picky, record).status, 201);
    // The quotes around an idempotency key belong to the header syntax. The same key with another payload returns 422.
    for name in ["\"n-1\"", "n-1"] {
        let headers = [JSON, ("idempotency-key", name)];
        let named = b"{\"key\":\"named\",\"document\":{}}";
        assert_eq!(server.send("POST", RECORDS, &headers, named).status, 201);
        let other = b"{\"key\":\"other\",\"document\":{}}";
        assert_eq!(
            server.send("POST", RECORDS, &headers, other).problem(422).0,
            "invalid_argument"
        );
    }
    // Quality 0 excludes a media type.
    let changes = "/v1/collections/events/changes";
    for (path, excluded) in
        [(RECORDS, "application/x-ndjson;q=0"), (changes, "text/event-stream; q=0.0")]
    {
        let answer = server.get_as(path, &format!("application/json, {excluded}"));
        assert_eq!(answer.header("content-type"), Some("application/json"), "{path}");
        assert!(answer.headers.contains(&("vary".to_owned(), "accept".to_owned())), "{answer:?}");
    }
    // The key `..` has a special meaning in a URL path, so its location names it in the query string.
    let dots = b"{\"key\":\"..\",\"document\":{}}";
    let place = server.send("POST", RECORDS, &[JSON], dots).header("location").unwrap().to_owned();
    assert_eq!(server.get(&place).json(200)["records"][0]["key"], "..");
    // HEAD writes nothing. GET signs only if a record is not covered by the last signature.
    let checkpoint = "/v1/collections/events/checkpoint";
    let size = || events.stats().unwrap().leaves;
    let before = size();
    server.send("HEAD", checkpoint, &[], b"");
    server.send("HEAD", &format!("{RECORDS}/named/receipt"), &[], b"");
    assert_eq!(size(), before);
    assert_eq!(server.get(checkpoint).status, 200);
    let signed = size();
    assert_eq!(server.get(checkpoint).status, 200);
    assert_eq!(server.get(&format!("{RECORDS}/named/receipt")).status, 200);
    assert_eq!(size(), signed);
}

#[test]
fn a_put_needs_a_collection_with_revisions() {
    let server = Served::start();
    server.db.create_collection("fixed", Default::default()).unwrap();
    let place = "/v1/collections/fixed/records/k";
    assert_eq!(server.send("PUT", place, &[JSON], b"{}").problem(409).0, "unsupported");
}

#[test]
fn a_document_that_breaks_the_schema_gets_an_error_for_each_rule() {
    let (server, _) = Served::with_events();
    let schema = r#"{"properties": {"n": {"type": "integer", "minimum": 3}}}"#;
    let place = "/v1/collections/events/schema";
    let set = server.send("PUT", place, &[JSON], schema.as_bytes());
    assert_eq!(set.json(200), json!({ "version": 1 }));
    let refused = server.post("/v1/collections/events/records", r#"{"document": {"n": 1}}"#);
    let problem = refused.json(422);
    assert_eq!(problem["errors"][0], json!({ "path": "n", "rule": "minimum", "found": "1" }));
}

#[test]
fn a_put_of_the_wrapper_that_post_takes_is_refused_with_the_right_form() {
    let (server, events) = Served::with_events();
    let put = |path: &str, body: &str| server.send("PUT", path, &[JSON], body.as_bytes());
    let place = "/v1/collections/events/records/a";
    for wrapper in [r#"{"document": {"n": 1}}"#, r#"{"key": "a", "document": {"n": 1}}"#] {
        let (code, detail) = put(place, wrapper).problem(400);
        assert_eq!(code, "invalid_argument");
        assert!(detail.contains("PUT takes the document itself"), "{detail}");
    }
    assert!(events.get("a").unwrap().is_none());
    let fields = [r#"{"document":"a text"}"#, r#"{"document":{"n":1},"more":2}"#];
    for document in fields {
        assert!(put(place, document).status < 300, "{document}");
    }
    let same = put(&format!("{place}?as_is=true"), r#"{"document":{"n":1}}"#);
    assert_eq!(same.json(200)["document"]["document"]["n"], 1);
}

#[test]
fn a_repeated_request_gets_409_while_the_first_one_is_running() {
    let (server, events) = Served::with_events();
    // The first request waits for this lock.
    let holder = server.db.begin(Default::default()).unwrap();
    holder.collection("events").insert(("held", doc! {})).unwrap();
    let insert = || {
        let headers = [JSON, ("idempotency-key", "once")];
        let body = b"{\"key\":\"held\",\"document\":{\"n\":1}}";
        server.send("POST", "/v1/collections/events/records", &headers, body)
    };
    std::thread::scope(|scope| {
        let requests = [scope.spawn(insert), scope.spawn(insert)];
        wait::until("one request has ended", || requests.iter().any(|it| it.is_finished()));
        holder.rollback();
        let answers = requests.map(|request| request.join().unwrap());
        let [refused, done] = match answers[0].status {
            201 => [&answers[1], &answers[0]],
            _ => [&answers[0], &answers[1]],
        };
        let (code, detail) = refused.problem(409);
        assert_eq!(code, "conflict");
        assert!(detail.contains("still running"), "{detail}");
        assert_eq!(done.status, 201);
        assert_eq!(insert().json(201), done.json(201));
    });
    assert_eq!(events.count().unwrap(), 1);
}
