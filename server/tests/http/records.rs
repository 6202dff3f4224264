//! Inserting, reading and updating single records.

use blockdb::{CollectionOptions, doc};
use blockdb_test_support::wait;
use serde_json::json;

use crate::serving::TestServer;

const JSON: (&str, &str) = ("content-type", "application/json");
const RECORDS_PATH: &str = "/v1/collections/events/records";

#[test]
fn an_inserted_record_is_found_at_its_location_header() {
    let (server, _) = TestServer::start_with_events_collection();
    let body = r#"{"key": "a/b ä?", "document": {"n": 9007199254740993, "f": 1.0}}"#;
    let response = server.post("/v1/collections/events/records", body);
    let record = response.expect_json(201);
    assert_eq!(record["key"], "a/b ä?");
    assert!(response.text().contains(r#""document":{"f":1.0,"n":9007199254740993}"#));
    let record_path = response.header("location").unwrap();
    assert_eq!(record_path, "/v1/collections/events/records/a%2Fb%20%C3%A4%3F");
    assert_eq!(server.get(record_path).expect_json(200), record);
    let duplicate_problem = server.post("/v1/collections/events/records", body).expect_problem(409);
    assert_eq!(duplicate_problem.0, "duplicate_key");
}

#[test]
fn a_problem_has_a_reason_only_if_its_error_has_one() {
    let (server, events) = TestServer::start_with_events_collection();
    events.insert(("a", doc! { "n": 1 })).unwrap();
    let reason = |body: &str, status| {
        server.post(RECORDS_PATH, body).expect_json(status).get("reason").cloned()
    };
    assert_eq!(reason(r#"{"key":"a","document":{"n":1}}"#, 409), Some(json!("identical_document")));
    assert_eq!(reason(r#"{"key":"a","document":{"n":2}}"#, 409), Some(json!("key_exists")));
    assert_eq!(reason(r#"{"key":"","document":{}}"#, 400), None);
}

#[test]
fn a_key_is_made_if_none_is_given() {
    let (server, events) = TestServer::start_with_events_collection();
    let record =
        server.post("/v1/collections/events/records", r#"{"document": {}}"#).expect_json(201);
    assert!(events.get(record["key"].as_str().unwrap()).unwrap().is_some());
}

#[test]
fn the_entity_tag_identifies_a_revision_and_guards_a_put() {
    let (server, _) = TestServer::start_with_events_collection();
    let record_path = "/v1/collections/events/records/e-1";
    let put =
        |condition: (&str, &str)| server.send("PUT", record_path, &[JSON, condition], b"{\"n\":1}");
    let first = put(("if-none-match", "*"));
    assert_eq!(first.status, 201);
    assert_eq!(put(("if-none-match", "*")).expect_problem(412).0, "precondition_failed");
    let second = put(("if-match", first.etag()));
    assert_eq!(second.expect_json(200)["revision"], 2);
    assert_ne!(first.etag(), second.etag());
    assert_eq!(put(("if-match", first.etag())).expect_problem(412).0, "precondition_failed");

    let get = |etag: &str| server.send("GET", record_path, &[("if-none-match", etag)], b"");
    let not_modified = get(&format!("\"another\", W/{}", second.etag()));
    assert_eq!(
        (not_modified.status, not_modified.etag(), not_modified.body.len()),
        (304, second.etag(), 0)
    );
    assert_eq!(get(first.etag()).expect_json(200)["revision"], 2);
    // A revision number does not identify the log, so it never matches in If-None-Match.
    assert_eq!(get("\"2\"").expect_json(200)["revision"], 2);
    let old = server.get(&format!("{record_path}?revision=1"));
    assert_eq!((old.expect_json(200)["revision"].as_u64(), old.etag()), (Some(1), first.etag()));
    assert_eq!(server.get(&format!("{record_path}?revision=3")).expect_problem(404).0, "not_found");
    let history = server.get(&format!("{record_path}/history")).expect_json(200);
    assert_eq!(history["records"].as_array().unwrap().len(), 2);
}

#[test]
fn a_put_is_guarded_by_a_revision_number_a_list_of_tags_or_a_star() {
    let (server, _) = TestServer::start_with_events_collection();
    let record_path = "/v1/collections/events/records/e-1";
    let put = |etag: &str| server.send("PUT", record_path, &[JSON, ("if-match", etag)], b"{}");
    assert_eq!(put("*").expect_problem(412).0, "precondition_failed", "there is no such key");
    let first = server.send("PUT", record_path, &[JSON], b"{}");
    assert_eq!(put("\"1\"").expect_json(200)["revision"], 2);
    assert_eq!(put("2").expect_json(200)["revision"], 3);
    assert_eq!(put("\"2\"").expect_problem(412).0, "precondition_failed");
    assert_eq!(put(&format!("{}, \"3\"", first.etag())).expect_json(200)["revision"], 4);
    assert_eq!(
        put(&format!("{}, \"3\"", first.etag())).expect_problem(412).0,
        "precondition_failed"
    );
    assert_eq!(put("*").expect_json(200)["revision"], 5);
    let weak = format!("W/{}", server.get(record_path).etag());
    assert_eq!(put(&weak).expect_problem(412).0, "precondition_failed", "weak tags guard nothing");
    assert_eq!(put("five").expect_problem(400).0, "invalid_argument");
}

#[test]
fn a_put_is_refused_if_the_newest_revision_is_one_that_it_excludes() {
    let (server, _) = TestServer::start_with_events_collection();
    let record_path = "/v1/collections/events/records/e-1";
    let put = |etags: &[&str]| {
        let etags = etags.iter().map(|etags| ("if-none-match", *etags));
        server.send("PUT", record_path, &[JSON].into_iter().chain(etags).collect::<Vec<_>>(), b"{}")
    };
    let first = put(&["\"9\""]);
    assert_eq!(first.expect_json(201)["revision"], 1);
    assert_eq!(put(&["\"1\""]).expect_problem(412).0, "precondition_failed");
    assert_eq!(put(&["\"9\""]).expect_json(200)["revision"], 2);
    assert_eq!(put(&[first.etag()]).expect_json(200)["revision"], 3);
    let newest = server.get(record_path).etag().to_owned();
    let weak = format!("W/{newest}");
    for excluded in [&[&*newest][..], &[&*weak], &["\"9\"", "\"3\""]] {
        let (code, detail) = put(excluded).expect_problem(412);
        assert_eq!(code, "precondition_failed");
        assert!(detail.contains("revision 3"), "{excluded:?}: {detail}");
    }
}

#[test]
fn a_read_is_refused_unless_the_record_has_a_tag_that_it_requires() {
    let (server, _) = TestServer::start_with_events_collection();
    let record_path = "/v1/collections/events/records/e-1";
    let old_etag = server.send("PUT", record_path, &[JSON], b"{\"n\":1}").etag().to_owned();
    let new_etag = server.send("PUT", record_path, &[JSON], b"{\"n\":2}").etag().to_owned();
    let list = format!("\"another\", {new_etag}");
    let weak = format!("W/{new_etag}");
    for method in ["GET", "HEAD"] {
        let read = |headers: &[(&str, &str)]| server.send(method, record_path, headers, b"").status;
        for (required, status) in [
            ("*", 200),
            (&*new_etag, 200),
            (&*list, 200),
            (&*old_etag, 412),
            (&*weak, 412),
            ("\"another\"", 412),
            ("another", 400),
        ] {
            assert_eq!(read(&[("if-match", required)]), status, "{method} {required}");
        }
        assert_eq!(
            read(&[("if-match", &old_etag), ("if-match", &new_etag)]),
            200,
            "two lines are one list"
        );
        // `If-Match` is evaluated first.
        assert_eq!(read(&[("if-none-match", "*")]), 304);
        assert_eq!(read(&[("if-none-match", &new_etag), ("if-match", &new_etag)]), 304);
        assert_eq!(read(&[("if-none-match", &new_etag), ("if-match", &old_etag)]), 412);
    }
    // An unsuccessful response does not depend on conditions.
    let missing =
        server.send("GET", &format!("{RECORDS_PATH}/none"), &[("if-match", &old_etag)], b"");
    assert_eq!(missing.expect_problem(404).0, "not_found");
    let earlier = format!("{record_path}?revision=1");
    assert_eq!(
        server.send("GET", &earlier, &[("if-match", &old_etag)], b"").expect_json(200)["revision"],
        1
    );
}

#[test]
fn no_tag_comes_again_after_a_collection_is_dropped_and_created() {
    let (server, _) = TestServer::start_with_events_collection();
    let record_path = "/v1/collections/events/records/e-1";
    let old = server.send("PUT", record_path, &[JSON], b"{\"is\":\"the old document\"}");
    server.db.drop_collection("events", false).unwrap();
    let options = CollectionOptions::new().revisions(true);
    server.db.create_collection("events", options).unwrap();
    let new = server.send("PUT", record_path, &[JSON], b"{\"is\":\"the new document\"}");
    let old_record = old.expect_json(201);
    let new_record = new.expect_json(201);
    assert_eq!(
        (&old_record["seq"], &old_record["revision"]),
        (&new_record["seq"], &new_record["revision"])
    );

    let read = server.send("GET", record_path, &[("if-none-match", old.etag())], b"");
    assert_eq!(read.expect_json(200)["document"]["is"], "the new document");
    let put = |etag: &str| server.send("PUT", record_path, &[JSON, ("if-match", etag)], b"{}");
    let problem = put(old.etag()).expect_problem(412);
    assert!(problem.1.contains("created again"), "{}", problem.1);
    assert_eq!(server.get(record_path).expect_json(200)["document"]["is"], "the new document");
    assert_eq!(put(new.etag()).expect_json(200)["revision"], 2);
}

#[test]
fn each_encoding_has_a_tag_of_its_own_and_each_guards_a_put() {
    let (server, _) = TestServer::start_with_events_collection();
    let record_path = "/v1/collections/events/records/e-1";
    let body = format!("{{\"note\":{:?}}}", "to be compressed ".repeat(20));
    server.send("PUT", record_path, &[JSON], body.as_bytes());
    let get = |headers: &[(&str, &str)]| server.send("GET", record_path, headers, b"");
    let mut tags = vec![get(&[]).etag().to_owned()];
    for coding in ["gzip", "zstd"] {
        let response = get(&[("accept-encoding", coding)]);
        assert_eq!((response.status, response.header("content-encoding")), (200, Some(coding)));
        let tag = response.etag().to_owned();
        assert!(!tags.contains(&tag), "{tag} is that of another encoding");
        let not_modified = get(&[("accept-encoding", coding), ("if-none-match", &tag)]);
        assert_eq!((not_modified.status, not_modified.etag()), (304, &*tag));
        assert_eq!(not_modified.header("content-encoding"), None);
        let headers = [("accept-encoding", coding), ("if-none-match", &*tag)];
        assert_eq!(server.send("HEAD", record_path, &headers, b"").status, 304, "{coding}");
        assert_eq!(get(&[("if-none-match", &tag)]).status, 200, "it is not the plain answer");
        tags.push(tag);
    }
    for (tag, revision) in tags.iter().zip(2..) {
        let conditional_put = server.send("PUT", record_path, &[JSON, ("if-match", tag)], b"{}");
        assert_eq!(conditional_put.status, if revision == 2 { 200 } else { 412 });
    }
    // Each tag alone is also accepted.
    for coding in ["gzip", "zstd"] {
        server.send("PUT", record_path, &[JSON], body.as_bytes());
        let tag = get(&[("accept-encoding", coding)]).etag().to_owned();
        assert!(tag.contains(coding), "{tag}");
        assert_eq!(server.send("PUT", record_path, &[JSON, ("if-match", &tag)], b"{}").status, 200);
    }
}

#[test]
fn the_answer_to_head_states_the_length_of_the_plain_answer() {
    let (server, _) = TestServer::start_with_events_collection();
    let record_path = "/v1/collections/events/records/e-1";
    let body = format!("{{\"note\":{:?}}}", "to be compressed ".repeat(20));
    server.send("PUT", record_path, &[JSON], body.as_bytes());
    let length = server.get(record_path).body.len().to_string();
    for coding in ["identity", "gzip"] {
        let head = server.send("HEAD", record_path, &[("accept-encoding", coding)], b"");
        assert_eq!((head.status, head.header("content-encoding")), (200, None), "{coding}");
        assert_eq!(head.header("content-length"), Some(&*length), "{coding}");
    }
}

#[test]
fn the_answer_to_head_states_no_length_if_it_is_unknown() {
    let server = TestServer::start_with_new_db(|_| {});
    let events = server.db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let record_path = format!("{RECORDS_PATH}/e-1");
    let length = server.get(&record_path).body.len().to_string();
    let receipt_path = format!("{record_path}/receipt");
    for (path, media, length) in [
        (&*record_path, "application/json", Some(&*length)),
        (&*receipt_path, "application/cbor", None),
        (RECORDS_PATH, "application/x-ndjson", None),
    ] {
        let head = server.send("HEAD", path, &[("accept", media)], b"");
        assert_eq!((head.status, head.header("content-type")), (200, Some(media)), "{path}");
        assert_eq!(head.header("content-length"), length, "{path}");
    }
}

#[test]
fn a_repeated_put_gets_its_first_answer_though_its_tag_is_no_longer_the_newest() {
    let (server, events) = TestServer::start_with_events_collection();
    let record_path = "/v1/collections/events/records/e-1";
    let first = server.send("PUT", record_path, &[JSON], b"{}");
    let headers = [JSON, ("if-match", first.etag()), ("idempotency-key", "once")];
    let second = server.send("PUT", record_path, &headers, b"{\"n\":2}");
    let repeated = server.send("PUT", record_path, &headers, b"{\"n\":2}");
    assert_eq!(second.expect_json(200), repeated.expect_json(200));
    assert_eq!(second.etag(), repeated.etag());
    assert_eq!(events.history("e-1").unwrap().len(), 2);
}

#[test]
fn a_request_that_is_repeated_while_it_runs_gets_the_first_answer() {
    let (server, events) = TestServer::start_with_events_collection();
    let blocking_tx = server.db.begin(Default::default()).unwrap();
    blocking_tx.collection("events").put("e-1", doc! {}, None).unwrap();
    let started_put_count = || events.stats().unwrap().operations["put"].count;
    let before = started_put_count();
    let record_path = "/v1/collections/events/records/e-1";
    let put =
        || server.send("PUT", record_path, &[JSON, ("idempotency-key", "once")], b"{\"n\":1}");
    std::thread::scope(|scope| {
        let requests = [scope.spawn(put), scope.spawn(put)];
        // One request waits for the lock of the transaction, and the other one for the first.
        wait::until("a request has begun", || started_put_count() > before);
        blocking_tx.rollback();
        let [one, other] =
            requests.map(|request_thread| request_thread.join().unwrap().expect_json(201));
        assert_eq!(one, other);
    });
    assert_eq!(events.history("e-1").unwrap().len(), 1);
}

#[test]
fn headers_are_interpreted_according_to_their_specifications() {
    let (server, events) = TestServer::start_with_events_collection();
    let record = b"{\"key\":\"plain\",\"document\":{}}";
    // This client accepts no uncompressed response, but gets one, because the write was executed.
    let no_identity_headers = [JSON, ("accept-encoding", "identity;q=0")];
    assert_eq!(server.send("POST", RECORDS_PATH, &no_identity_headers, record).status, 201);
    // The quotes around an idempotency key belong to the header syntax. The same key with another payload returns 422.
    for idempotency_key in ["\"n-1\"", "n-1"] {
        let headers = [JSON, ("idempotency-key", idempotency_key)];
        let named = b"{\"key\":\"named\",\"document\":{}}";
        assert_eq!(server.send("POST", RECORDS_PATH, &headers, named).status, 201);
        let other = b"{\"key\":\"other\",\"document\":{}}";
        assert_eq!(
            server.send("POST", RECORDS_PATH, &headers, other).expect_problem(422).0,
            "invalid_argument"
        );
    }
    // Quality 0 excludes a media type.
    let changes = "/v1/collections/events/changes";
    for (path, excluded) in
        [(RECORDS_PATH, "application/x-ndjson;q=0"), (changes, "text/event-stream; q=0.0")]
    {
        let response = server.get_with_accept(path, &format!("application/json, {excluded}"));
        assert_eq!(response.header("content-type"), Some("application/json"), "{path}");
        assert!(
            response.headers.contains(&("vary".to_owned(), "accept".to_owned())),
            "{response:?}"
        );
    }
    // The key `..` has a special meaning in a URL path, so its location names it in the query string.
    let dots = b"{\"key\":\"..\",\"document\":{}}";
    let record_path =
        server.send("POST", RECORDS_PATH, &[JSON], dots).header("location").unwrap().to_owned();
    assert_eq!(server.get(&record_path).expect_json(200)["records"][0]["key"], "..");
    // HEAD writes nothing. GET signs only if a record is not covered by the last signature.
    let checkpoint_path = "/v1/collections/events/checkpoint";
    let leaf_count = || events.stats().unwrap().leaves;
    let before = leaf_count();
    server.send("HEAD", checkpoint_path, &[], b"");
    server.send("HEAD", &format!("{RECORDS_PATH}/named/receipt"), &[], b"");
    assert_eq!(leaf_count(), before);
    assert_eq!(server.get(checkpoint_path).status, 200);
    let leaves_after_signing = leaf_count();
    assert_eq!(server.get(checkpoint_path).status, 200);
    assert_eq!(server.get(&format!("{RECORDS_PATH}/named/receipt")).status, 200);
    assert_eq!(leaf_count(), leaves_after_signing);
}

#[test]
fn a_put_needs_a_collection_with_revisions() {
    let server = TestServer::start();
    server.db.create_collection("fixed", Default::default()).unwrap();
    let record_path = "/v1/collections/fixed/records/k";
    assert_eq!(
        server.send("PUT", record_path, &[JSON], b"{}").expect_problem(409).0,
        "unsupported"
    );
}

#[test]
fn a_document_that_breaks_the_schema_gets_an_error_for_each_rule() {
    let (server, _) = TestServer::start_with_events_collection();
    let schema = r#"{"properties": {"n": {"type": "integer", "minimum": 3}}}"#;
    let schema_path = "/v1/collections/events/schema";
    let set_schema_response = server.send("PUT", schema_path, &[JSON], schema.as_bytes());
    assert_eq!(set_schema_response.expect_json(200), json!({ "version": 1 }));
    let refused = server.post("/v1/collections/events/records", r#"{"document": {"n": 1}}"#);
    let problem = refused.expect_json(422);
    assert_eq!(problem["errors"][0], json!({ "path": "n", "rule": "minimum", "found": "1" }));
}

#[test]
fn a_put_of_the_wrapper_that_post_takes_is_refused_with_the_right_form() {
    let (server, events) = TestServer::start_with_events_collection();
    let put = |path: &str, body: &str| server.send("PUT", path, &[JSON], body.as_bytes());
    let record_path = "/v1/collections/events/records/a";
    for wrapper in [r#"{"document": {"n": 1}}"#, r#"{"key": "a", "document": {"n": 1}}"#] {
        let (code, detail) = put(record_path, wrapper).expect_problem(400);
        assert_eq!(code, "invalid_argument");
        assert!(detail.contains("PUT takes the document itself"), "{detail}");
    }
    assert!(events.get("a").unwrap().is_none());
    let plain_documents = [r#"{"document":"a text"}"#, r#"{"document":{"n":1},"more":2}"#];
    for document in plain_documents {
        assert!(put(record_path, document).status < 300, "{document}");
    }
    // `as_is` stores the body as the document, although it looks like the wrapper.
    let as_is_response = put(&format!("{record_path}?as_is=true"), r#"{"document":{"n":1}}"#);
    assert_eq!(as_is_response.expect_json(200)["document"]["document"]["n"], 1);
}

#[test]
fn a_repeated_request_gets_409_while_the_first_one_is_running() {
    let (server, events) = TestServer::start_with_events_collection();
    // The first request waits for this lock.
    let blocking_tx = server.db.begin(Default::default()).unwrap();
    blocking_tx.collection("events").insert(("held", doc! {})).unwrap();
    let insert = || {
        let headers = [JSON, ("idempotency-key", "once")];
        let body = b"{\"key\":\"held\",\"document\":{\"n\":1}}";
        server.send("POST", "/v1/collections/events/records", &headers, body)
    };
    std::thread::scope(|scope| {
        let requests = [scope.spawn(insert), scope.spawn(insert)];
        wait::until("one request has ended", || requests.iter().any(|it| it.is_finished()));
        blocking_tx.rollback();
        let responses = requests.map(|request| request.join().unwrap());
        let [refused, succeeded] = match responses[0].status {
            201 => [&responses[1], &responses[0]],
            _ => [&responses[0], &responses[1]],
        };
        let (code, detail) = refused.expect_problem(409);
        assert_eq!(code, "conflict");
        assert!(detail.contains("still running"), "{detail}");
        assert_eq!(succeeded.status, 201);
        assert_eq!(insert().expect_json(201), succeeded.expect_json(201));
    });
    assert_eq!(events.count().unwrap(), 1);
}
