//! Shared calls: inserts, reads and proofs of several callers in one gRPC call. Each has its own result.
//! Threads that share a client send such calls under load.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use blockdb::api::remote::status::decode_error;
use blockdb::api::remote::wire;
use blockdb::{Code, CollectionOptions, ConnectOptions, Db, Document, ProveOptions, doc};
use blockdb_proto::v1::insert_each_result::Result as Inserted;
use blockdb_proto::{Message, v1};
use blockdb_test_support::ports;
use bytes::Bytes;

use crate::serving::TestServer;

/// Serves a database with the collection `events`. Its schema adds `"kind": "plain"` to documents without a kind. `wrap_routes`
/// changes the routes of the server.
fn serve_with(wrap_routes: impl FnOnce(Router) -> Router) -> TestServer {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    let schema = doc! {
        "type": "object",
        "properties": {
            "n": { "type": "integer" },
            "kind": { "type": "string", "default": "plain" },
        },
    };
    let options = CollectionOptions::new().schema(schema.to_object());
    db.create_collection("events", options).unwrap();
    TestServer::start_grpc_at(db, ports::ANY_PORT_ADDRESS, wrap_routes).with_owned_dir(folder)
}

fn serve() -> TestServer {
    serve_with(|routes| routes)
}

impl TestServer {
    fn insert_each(&self, inserts: Vec<v1::InsertRequest>) -> Vec<v1::InsertEachResult> {
        let mut client = self.grpc_client();
        let request = v1::InsertEachRequest { inserts };
        self.block_on(client.insert_each(request)).unwrap().into_inner().results
    }

    fn get_each(&self, gets: Vec<v1::GetRequest>) -> v1::GetEachResponse {
        let mut client = self.grpc_client();
        self.block_on(client.get_each(v1::GetEachRequest { gets })).unwrap().into_inner()
    }
}

fn insert_request(key: &str, document: &Document) -> v1::InsertRequest {
    let mut slot_id = [0; 16];
    slot_id[..key.len()].copy_from_slice(key.as_bytes());
    let item = v1::Item { key: Some(key.to_owned()), document: Some(wire::document(document)) };
    v1::InsertRequest {
        collection: "events".to_owned(),
        item: Some(item),
        transaction: None,
        request: Some(v1::RequestId {
            lane: Bytes::copy_from_slice(&slot_id),
            number: 1,
            ..Default::default()
        }),
    }
}

fn get_request(collection: &str, key: &str) -> v1::GetRequest {
    let collection = collection.to_owned();
    let key = key.to_owned();
    v1::GetRequest { collection, key, ..Default::default() }
}

#[test]
fn each_insert_of_a_call_has_its_own_result() {
    let server = serve();
    server.db.collection("events").insert(("there", doc! { "n": 0 })).unwrap();
    let complete_document = doc! { "n": 1, "kind": "new" };
    let inserts = vec![
        insert_request("complete", &complete_document),
        insert_request("there", &complete_document),
        insert_request("wrong", &doc! { "n": "text" }),
        insert_request("short", &doc! { "n": 2 }),
        v1::InsertRequest { request: None, ..insert_request("nameless", &complete_document) },
        v1::InsertRequest {
            collection: "none".to_owned(),
            ..insert_request("elsewhere", &complete_document)
        },
    ];
    let results = server.insert_each(inserts);
    let outcomes = results.into_iter().map(|result| {
        let result = result.result?;
        Some(match result {
            Inserted::Record(record) => {
                Ok(record.document.map(|document| wire::decode_document(Some(document)).unwrap()))
            }
            Inserted::Status(status) => Err(decode_error(status).code()),
        })
    });
    let expected = vec![
        Some(Ok(None)),
        Some(Err(Code::DuplicateKey)),
        Some(Err(Code::SchemaViolation)),
        Some(Ok(Some(doc! { "n": 2, "kind": "plain" }))),
        Some(Err(Code::InvalidArgument)),
        // An error of the whole collection is left to a single insert.
        None,
    ];
    assert_eq!(outcomes.collect::<Vec<_>>(), expected);
    assert_eq!(server.db.collection("events").count().unwrap(), 3);
}

#[test]
fn inserts_that_would_wait_for_a_lock_are_left_to_their_clients() {
    let server = serve();
    let blocking_tx = server.db.begin(Default::default()).unwrap();
    blocking_tx.collection("events").insert(("held", doc! {})).unwrap();
    let inserts = vec![insert_request("free", &doc! {}), insert_request("held", &doc! {})];
    let results = server.insert_each(inserts.clone());
    assert!(results.iter().all(|entry| entry.result.is_none()), "{results:?}");
    blocking_tx.rollback();
    let results = server.insert_each(inserts.clone());
    assert!(results.iter().all(|entry| matches!(entry.result, Some(Inserted::Record(_)))));
    // A repeated insert has no second effect. Its result is that of the first one.
    let mut client = server.grpc_client();
    for (insert, result) in inserts.into_iter().zip(results) {
        let repeated = server.block_on(client.insert(insert)).unwrap().into_inner();
        let Some(Inserted::Record(first)) = result.result else { unreachable!("checked above") };
        assert_eq!((repeated.key, repeated.seq), (first.key, first.seq));
    }
    assert_eq!(server.db.collection("events").count().unwrap(), 2);
}

#[test]
fn each_read_of_a_call_has_its_own_result() {
    let server = serve();
    server.db.collection("events").insert(("there", doc! { "n": 7 })).unwrap();
    let gets = vec![
        get_request("events", "there"),
        get_request("events", "none"),
        get_request("none", "there"),
    ];
    let results = server.get_each(gets).results;
    let found: Vec<Option<Option<String>>> = results
        .into_iter()
        .map(|result| result.found.map(|found| found.record.map(|record| record.key)))
        .collect();
    assert_eq!(found, [Some(Some("there".to_owned())), Some(None), None]);
}

#[test]
fn the_answer_to_many_reads_ends_before_it_is_too_large() {
    let server = serve();
    let key = |n: usize| format!("{n:03}");
    let documents = (0..40).map(|n| (key(n), doc! { "text": "x".repeat(300_000) }));
    server.db.collection("events").insert_many(documents).unwrap();
    for count in [16, 40] {
        let response =
            server.get_each((0..count).map(|n| get_request("events", &key(n))).collect());
        assert!(response.encoded_len() < 4 << 20, "{}", response.encoded_len());
        let found = response.results.into_iter().filter_map(|entry| Some(entry.found?.record?.key));
        assert_eq!(found.collect::<Vec<_>>(), (0..13).map(key).collect::<Vec<_>>());
    }
}

#[test]
fn each_proof_of_a_call_has_its_own_result_and_none_waits_for_a_signature() {
    let server = serve();
    let options = CollectionOptions::new().seal_interval_ms(0);
    let rarely_sealed = server.db.create_collection("slow", options).unwrap();
    rarely_sealed.insert_many((0..40).map(|n| (n.to_string(), doc! { "n": n }))).unwrap();
    let checkpoint = rarely_sealed.checkpoint().unwrap();
    rarely_sealed.insert(("unsigned", doc! {})).unwrap();
    let prove_request = |collection: &str, key: &str| v1::ProveRequest {
        collection: collection.to_owned(),
        key: key.to_owned(),
        ..Default::default()
    };
    let mut proofs = vec![
        prove_request("slow", "unsigned"),
        prove_request("slow", "none"),
        prove_request("none", "1"),
    ];
    proofs.push(v1::ProveRequest { block: true, ..prove_request("slow", "1") });
    proofs.extend((0..40).map(|n| prove_request("slow", &n.to_string())));
    let mut client = server.grpc_client();
    let response = server.block_on(client.prove_each(v1::ProveEachRequest { proofs })).unwrap();
    let results = response.into_inner().results.into_iter();
    let found: Vec<_> = results.map(|result| Some(result.found?.receipt.to_vec())).collect();

    let with_block = ProveOptions { block: true, ..Default::default() };
    let mut expected =
        vec![None, None, None, Some(rarely_sealed.prove_with("1", &with_block).unwrap())];
    expected.extend((0..40).map(|n| Some(rarely_sealed.prove(&n.to_string()).unwrap())));
    assert_eq!(found, expected);
    assert_eq!(rarely_sealed.last_checkpoint().unwrap(), Some(checkpoint));
}

/// Inserts and reads with 16 threads that share one client. Each call must return its own record or error.
fn run_concurrent_workload(server: &TestServer) {
    let key = server.db.verifier_key().unwrap();
    let db = ConnectOptions::new().verifier_key(&key).connect(&server.url).unwrap();
    let events = db.collection("events");
    let missing_collection = db.collection("none");
    std::thread::scope(|scope| {
        for thread in 0..16 {
            let events = &events;
            let missing_collection = &missing_collection;
            scope.spawn(move || {
                for n in 0..20 {
                    let key = format!("{thread}-{n}");
                    let document = doc! { "n": n, "of": thread };
                    let record = events.insert((key.clone(), document.clone())).unwrap();
                    let document_with_defaults = doc! { "n": n, "of": thread, "kind": "plain" };
                    assert_eq!((&record.key, &record.document), (&key, &document_with_defaults));
                    if n % 4 == 0 {
                        // The first read usually waits for a signature, and the second one does not.
                        let verified = [(); 2].map(|()| events.get_verified(&key).unwrap());
                        assert_eq!(
                            verified.map(|it| it.document == document_with_defaults),
                            [true; 2]
                        );
                        let missing = events.get_verified(&format!("{key}?")).unwrap_err();
                        assert_eq!(missing.code(), Code::NotFound);
                    }
                    assert_eq!(events.get(&key).unwrap(), Some(record));
                    assert_eq!(events.get(&format!("{key}?")).unwrap(), None);
                    let duplicate_error = events.insert((key.clone(), document)).unwrap_err();
                    assert_eq!(duplicate_error.code(), Code::DuplicateKey);
                    assert!(duplicate_error.detail().contains(&key), "{duplicate_error}");
                    let schema_error = events.insert(doc! { "n": key.as_str() }).unwrap_err();
                    assert_eq!(schema_error.code(), Code::SchemaViolation);
                    assert!(schema_error.errors()[0].found.contains(&key), "{schema_error}");
                    let missing_collection_results = [
                        missing_collection.get("e").map(drop),
                        missing_collection.insert(doc! {}).map(drop),
                    ];
                    let codes = missing_collection_results.map(|result| result.unwrap_err().code());
                    assert_eq!(codes, [Code::CollectionNotFound; 2]);
                }
            });
        }
    });
    assert_eq!(server.db.collection("events").count().unwrap(), 16 * 20);
}

#[test]
fn threads_that_share_a_client_get_their_own_results() {
    let paths = Arc::new(Mutex::new(Vec::new()));
    let recorded_paths = paths.clone();
    let record_path = move |request: Request, next: Next| {
        recorded_paths.lock().unwrap().push(request.uri().path().to_owned());
        next.run(request)
    };
    let server = serve_with(|routes| routes.layer(from_fn(record_path)));
    run_concurrent_workload(&server);
    let paths = paths.lock().unwrap();
    for method in ["/InsertEach", "/GetEach", "/ProveEach"] {
        assert!(paths.iter().any(|path| path.ends_with(method)), "{method} was not called");
    }
}

#[test]
fn an_insert_that_waits_for_a_lock_delays_no_other_thread() {
    let server = serve();
    let db = Db::connect(&server.url).unwrap();
    let events = db.collection("events");
    let blocking_tx = server.db.begin(Default::default()).unwrap();
    blocking_tx.collection("events").insert(("held", doc! {})).unwrap();
    std::thread::scope(|scope| {
        let blocked_insert = scope.spawn(|| events.insert(("held", doc! { "n": 1 })));
        for n in 0..100 {
            events.insert((format!("free-{n}"), doc! {})).unwrap();
        }
        assert!(!blocked_insert.is_finished());
        blocking_tx.rollback();
        assert_eq!(blocked_insert.join().unwrap().unwrap().key, "held");
    });
    assert_eq!(events.count().unwrap(), 101);
}
