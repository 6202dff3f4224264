//! Inserts, reads and proofs of several callers in one gRPC call. Each has its own result. Threads that share a client send
//! such calls under load.

use std::sync::{Arc, Mutex};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::routing::post;
use blockdb::api::remote::status::decode_error;
use blockdb::api::remote::wire;
use blockdb::{Code, CollectionOptions, ConnectOptions, Db, Document, ProveOptions, doc};
use blockdb_proto::v1::insert_each_result::Result as Inserted;
use blockdb_proto::{Message, v1};
use blockdb_test_support::ports;
use bytes::Bytes;
use tonic::Status;

use crate::serving::Served;

/// Serves a database with the collection `events`. Its schema adds `"kind": "plain"` to documents without a kind. `change`
/// changes the routes of the server.
fn serve_with(change: impl FnOnce(Router) -> Router) -> Served {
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
    Served::grpc_at(db, ports::ANY, change).owning(folder)
}

fn serve() -> Served {
    serve_with(|routes| routes)
}

impl Served {
    fn insert_each(&self, inserts: Vec<v1::InsertRequest>) -> Vec<v1::InsertEachResult> {
        let mut client = self.client();
        let request = v1::InsertEachRequest { inserts };
        self.block_on(client.insert_each(request)).unwrap().into_inner().results
    }

    fn get_each(&self, gets: Vec<v1::GetRequest>) -> v1::GetEachResponse {
        let mut client = self.client();
        self.block_on(client.get_each(v1::GetEachRequest { gets })).unwrap().into_inner()
    }
}

fn insert(key: &str, document: &Document) -> v1::InsertRequest {
    let mut lane = [0; 16];
    lane[..key.len()].copy_from_slice(key.as_bytes());
    let item = v1::Item { key: Some(key.to_owned()), document: Some(wire::document(document)) };
    v1::InsertRequest {
        collection: "events".to_owned(),
        item: Some(item),
        transaction: None,
        request: Some(v1::RequestId { lane: Bytes::copy_from_slice(&lane), number: 1 }),
    }
}

fn get(collection: &str, key: &str) -> v1::GetRequest {
    let collection = collection.to_owned();
    let key = key.to_owned();
    v1::GetRequest { collection, key, ..Default::default() }
}

#[test]
fn each_insert_of_a_call_has_its_own_result() {
    let served = serve();
    served.db.collection("events").insert(("there", doc! { "n": 0 })).unwrap();
    let complete = doc! { "n": 1, "kind": "new" };
    let inserts = vec![
        insert("complete", &complete),
        insert("there", &complete),
        insert("wrong", &doc! { "n": "text" }),
        insert("short", &doc! { "n": 2 }),
        v1::InsertRequest { request: None, ..insert("nameless", &complete) },
        v1::InsertRequest { collection: "none".to_owned(), ..insert("elsewhere", &complete) },
    ];
    let results = served.insert_each(inserts);
    let told = results.into_iter().map(|result| {
        let result = result.result?;
        Some(match result {
            Inserted::Record(record) => {
                Ok(record.document.map(|document| wire::read_document(Some(document)).unwrap()))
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
        // `Insert` returns the error of a whole collection.
        None,
    ];
    assert_eq!(told.collect::<Vec<_>>(), expected);
    assert_eq!(served.db.collection("events").count().unwrap(), 3);
}

#[test]
fn inserts_that_would_wait_for_a_lock_are_left_to_their_clients() {
    let served = serve();
    let holder = served.db.begin(Default::default()).unwrap();
    holder.collection("events").insert(("held", doc! {})).unwrap();
    let inserts = vec![insert("free", &doc! {}), insert("held", &doc! {})];
    let results = served.insert_each(inserts.clone());
    assert!(results.iter().all(|one| one.result.is_none()), "{results:?}");
    holder.rollback();
    let results = served.insert_each(inserts.clone());
    assert!(results.iter().all(|one| matches!(one.result, Some(Inserted::Record(_)))));
    // A repeated insert has no second effect. Its result is that of the first one.
    let mut client = served.client();
    for (insert, result) in inserts.into_iter().zip(results) {
        let again = served.block_on(client.insert(insert)).unwrap().into_inner();
        let Some(Inserted::Record(first)) = result.result else { unreachable!("checked above") };
        assert_eq!((again.key, again.seq), (first.key, first.seq));
    }
    assert_eq!(served.db.collection("events").count().unwrap(), 2);
}

#[test]
fn each_read_of_a_call_has_its_own_result() {
    let served = serve();
    served.db.collection("events").insert(("there", doc! { "n": 7 })).unwrap();
    let gets = vec![get("events", "there"), get("events", "none"), get("none", "there")];
    let results = served.get_each(gets).results;
    let found: Vec<Option<Option<String>>> = results
        .into_iter()
        .map(|result| result.found.map(|found| found.record.map(|record| record.key)))
        .collect();
    assert_eq!(found, [Some(Some("there".to_owned())), Some(None), None]);
}

#[test]
fn the_answer_to_many_reads_ends_before_it_is_too_large() {
    let served = serve();
    let key = |n: usize| format!("{n:03}");
    let documents = (0..40).map(|n| (key(n), doc! { "text": "x".repeat(300_000) }));
    served.db.collection("events").insert_many(documents).unwrap();
    for count in [16, 40] {
        let answer = served.get_each((0..count).map(|n| get("events", &key(n))).collect());
        assert!(answer.encoded_len() < 4 << 20, "{}", answer.encoded_len());
        let found = answer.results.into_iter().filter_map(|one| Some(one.found?.record?.key));
        assert_eq!(found.collect::<Vec<_>>(), (0..13).map(key).collect::<Vec<_>>());
    }
}

#[test]
fn each_proof_of_a_call_has_its_own_result_and_none_waits_for_a_signature() {
    let served = serve();
    let options = CollectionOptions::new().seal_interval_ms(0);
    let slow = served.db.create_collection("slow", options).unwrap();
    slow.insert_many((0..40).map(|n| (n.to_string(), doc! { "n": n }))).unwrap();
    let note = slow.checkpoint().unwrap();
    slow.insert(("unsigned", doc! {})).unwrap();
    let proof = |collection: &str, key: &str| v1::ProveRequest {
        collection: collection.to_owned(),
        key: key.to_owned(),
        ..Default::default()
    };
    let mut proofs = vec![proof("slow", "unsigned"), proof("slow", "none"), proof("none", "1")];
    proofs.push(v1::ProveRequest { block: true, ..proof("slow", "1") });
    proofs.extend((0..40).map(|n| proof("slow", &n.to_string())));
    let mut client = served.client();
    let answer = served.block_on(client.prove_each(v1::ProveEachRequest { proofs })).unwrap();
    let results = answer.into_inner().results.into_iter();
    let found: Vec<_> = results.map(|result| Some(result.found?.receipt.to_vec())).collect();

    let with_block = ProveOptions { block: true, ..Default::default() };
    let mut expected = vec![None, None, None, Some(slow.prove_with("1", &with_block).unwrap())];
    expected.extend((0..40).map(|n| Some(slow.prove(&n.to_string()).unwrap())));
    assert_eq!(found, expected);
    assert_eq!(slow.last_checkpoint().unwrap(), Some(note));
}

/// Inserts and reads with 16 threads that share one client. Each call must return its own record or error.
fn work_with_threads(served: &Served) {
    let key = served.db.verifier_key().unwrap();
    let db = ConnectOptions::new().verifier_key(&key).connect(&served.url).unwrap();
    let events = db.collection("events");
    let none = db.collection("none");
    std::thread::scope(|scope| {
        for thread in 0..16 {
            let events = &events;
            let none = &none;
            scope.spawn(move || {
                for n in 0..20 {
                    let key = format!("{thread}-{n}");
                    let document = doc! { "n": n, "of": thread };
                    let record = events.insert((key.clone(), document.clone())).unwrap();
                    let complete = doc! { "n": n, "of": thread, "kind": "plain" };
                    assert_eq!((&record.key, &record.document), (&key, &complete));
                    if n % 4 == 0 {
                        // The first read usually waits for a signature, and the second one does not.
                        let verified = [(); 2].map(|()| events.get_verified(&key).unwrap());
                        assert_eq!(verified.map(|it| it.document == complete), [true; 2]);
                        let missing = events.get_verified(&format!("{key}?")).unwrap_err();
                        assert_eq!(missing.code(), Code::NotFound);
                    }
                    assert_eq!(events.get(&key).unwrap(), Some(record));
                    assert_eq!(events.get(&format!("{key}?")).unwrap(), None);
                    let again = events.insert((key.clone(), document)).unwrap_err();
                    assert_eq!(again.code(), Code::DuplicateKey);
                    assert!(again.detail().contains(&key), "{again}");
                    let wrong = events.insert(doc! { "n": key.as_str() }).unwrap_err();
                    assert_eq!(wrong.code(), Code::SchemaViolation);
                    assert!(wrong.errors()[0].found.contains(&key), "{wrong}");
                    let nowhere = [none.get("e").map(drop), none.insert(doc! {}).map(drop)];
                    let codes = nowhere.map(|result| result.unwrap_err().code());
                    assert_eq!(codes, [Code::CollectionNotFound; 2]);
                }
            });
        }
    });
    assert_eq!(served.db.collection("events").count().unwrap(), 16 * 20);
}

#[test]
fn threads_that_share_a_client_get_their_own_results() {
    let paths = Arc::new(Mutex::new(Vec::new()));
    let seen = paths.clone();
    let note = move |request: Request, next: Next| {
        seen.lock().unwrap().push(request.uri().path().to_owned());
        next.run(request)
    };
    let served = serve_with(|routes| routes.layer(from_fn(note)));
    work_with_threads(&served);
    let paths = paths.lock().unwrap();
    for method in ["/InsertEach", "/GetEach", "/ProveEach"] {
        assert!(paths.iter().any(|path| path.ends_with(method)), "{method} was not called");
    }
}

#[test]
fn a_server_without_shared_calls_is_asked_for_them_once() {
    let asked = Arc::new(Mutex::new(0));
    let seen = asked.clone();
    let unknown = move || {
        *seen.lock().unwrap() += 1;
        async { Status::unimplemented("").into_http::<Body>() }
    };
    let served = serve_with(|routes| {
        let routes = routes.route("/blockdb.v1.BlockDB/InsertEach", post(unknown.clone()));
        let routes = routes.route("/blockdb.v1.BlockDB/ProveEach", post(unknown.clone()));
        routes.route("/blockdb.v1.BlockDB/GetEach", post(unknown))
    });
    work_with_threads(&served);
    // A slow answer can let a second call begin.
    let asked = *asked.lock().unwrap();
    assert!((1..15).contains(&asked), "{asked} calls");
}

#[test]
fn an_insert_that_waits_for_a_lock_delays_no_other_thread() {
    let served = serve();
    let db = Db::connect(&served.url).unwrap();
    let events = db.collection("events");
    let holder = served.db.begin(Default::default()).unwrap();
    holder.collection("events").insert(("held", doc! {})).unwrap();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| events.insert(("held", doc! { "n": 1 })));
        for n in 0..100 {
            events.insert((format!("free-{n}"), doc! {})).unwrap();
        }
        assert!(!waiting.is_finished());
        holder.rollback();
        assert_eq!(waiting.join().unwrap().unwrap().key, "held");
    });
    assert_eq!(events.count().unwrap(), 101);
}
