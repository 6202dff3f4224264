//! Every list of records arrives whole at gRPC clients that accept messages of up to 4 MiB, which is their default. Only
//! a single large record needs more. `long_lists.rs` tests other lists.

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use blockdb::api::remote::wire;
use blockdb::{
    CollectionOptions, ConnectOptions, Db, KeyedDocument, OperationList, OperationResult, Reads,
    Record, TransactionOptions, doc,
};
use blockdb_proto::v1::block_db_client::BlockDbClient;
use blockdb_proto::{Message, v1};
use blockdb_test_support::ports;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::serving::TestServer;

type Client = BlockDbClient<Channel>;

/// The default limit of gRPC clients.
const DEFAULT_MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Serves a database with an empty collection `events`. `wrap_routes` changes the routes of the server.
fn serve_with(wrap_routes: impl FnOnce(Router) -> Router) -> TestServer {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    db.create_collection("events", CollectionOptions::new().revisions(true)).unwrap();
    TestServer::start_grpc_at(db, ports::ANY_PORT_ADDRESS, wrap_routes).with_owned_dir(folder)
}

fn serve() -> TestServer {
    serve_with(|routes| routes)
}

impl TestServer {
    /// Inserts a document of each of these sizes, and returns their keys.
    fn insert_documents_of_sizes(&self, sizes: &[usize]) -> Vec<String> {
        let keys: Vec<String> = (0..sizes.len()).map(|n| format!("e-{n:03}")).collect();
        let documents = sizes.iter().map(|size| doc! { "text": "x".repeat(*size) });
        let events = self.db.collection("events");
        events.insert_many(keys.iter().cloned().zip(documents)).unwrap();
        keys
    }

    /// Appends revisions of about 900 kB to a key.
    fn append_large_revisions(&self, key: &str, revisions: usize) {
        for _ in 0..revisions {
            let document = doc! { "text": "y".repeat(900_000) };
            self.db.collection("events").put(key, document, None).unwrap();
        }
    }
}

/// The size of a message, and the number of its items.
type BytesAndItems = (usize, usize);

async fn message_sizes<T: Message>(
    response: Response<Streaming<T>>,
    count_items: fn(&T) -> usize,
) -> Vec<BytesAndItems> {
    let mut stream = response.into_inner();
    let mut sizes = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        sizes.push((message.encoded_len(), count_items(&message)));
    }
    sizes
}

fn list_of_get_operations(keys: &[String]) -> OperationList {
    let mut list = OperationList::default();
    keys.iter().for_each(|key| list.get("events", key));
    list
}

/// Reads all records of `events` with each call that returns several. Returns the messages of each call.
async fn read_all(client: &mut Client, keys: &[String]) -> Vec<(&'static str, Vec<BytesAndItems>)> {
    let collection = "events".to_owned();
    let count_records: fn(&v1::Records) -> usize = |message| message.records.len();
    let mut sizes_by_call = Vec::new();

    let request = v1::ScanRequest { collection: collection.clone(), ..Default::default() };
    sizes_by_call
        .push(("Scan", message_sizes(client.scan(request).await.unwrap(), count_records).await));
    let request = v1::FindRequest { collection: collection.clone(), ..Default::default() };
    sizes_by_call.push((
        "Find",
        message_sizes(client.find(request.clone()).await.unwrap(), count_records).await,
    ));
    let changes = v1::ChangesRequest { collection: collection.clone(), ..Default::default() };
    sizes_by_call.push((
        "Changes",
        message_sizes(client.changes(changes).await.unwrap(), count_records).await,
    ));
    let scope = Some(v1::feed_request::Scope::Prefix(collection.clone()));
    let feed = v1::FeedRequest { scope, ..Default::default() };
    let feed = client.feed(feed).await.unwrap();
    sizes_by_call.push(("Feed", message_sizes(feed, |message| message.events.len()).await));
    let operations = list_of_get_operations(keys).to_json();
    let list = v1::TransactRequest { operations, ..Default::default() };
    let results = client.transact_in_parts(list).await.unwrap();
    sizes_by_call
        .push(("TransactInParts", message_sizes(results, |message| message.results.len()).await));

    let mut messages = Vec::new();
    let mut cursor = None;
    loop {
        let request = v1::FindPageRequest { query: Some(request.clone()), limit: 1000, cursor };
        let page = client.find_page(request).await.unwrap().into_inner();
        messages.push((page.encoded_len(), page.records.len()));
        cursor = page.next_cursor;
        if cursor.is_none() {
            break;
        }
    }
    sizes_by_call.push(("FindPage", messages));

    let mut messages = Vec::new();
    let mut cursor = None;
    let mut found_count = 0;
    while found_count < keys.len() {
        let collection = collection.clone();
        let keys = keys[found_count..].to_vec();
        // With `in_parts`, the server may return the beginning of the list, and a cursor for the rest.
        let request = v1::GetManyRequest { collection, keys, in_parts: true, cursor };
        let part = client.get_many(request).await.unwrap().into_inner();
        messages.push((part.encoded_len(), part.found.len()));
        assert!(part.found.iter().all(|entry| entry.record.is_some()));
        found_count += part.found.len();
        cursor = part.next_cursor;
    }
    sizes_by_call.push(("GetMany", messages));
    sizes_by_call
}

/// The leaves of `events` with their proofs.
async fn prove_all(client: &mut Client) -> Vec<BytesAndItems> {
    let request = v1::ProveRangeRequest { collection: "events".to_owned(), ..Default::default() };
    message_sizes(client.prove_range(request).await.unwrap(), |message| message.leaves.len()).await
}

fn total_items(messages: &[BytesAndItems]) -> usize {
    messages.iter().map(|(_, items)| items).sum()
}

#[test]
fn every_list_arrives_whole_with_the_default_limit() {
    let server = serve();
    let keys = server.insert_documents_of_sizes(&[700_000; 15]);
    server.db.collection("events").seal().unwrap();
    let leaf_count = server.db.collection("events").describe().unwrap().size;
    let mut client = server.grpc_client();
    server.block_on(async {
        for (call, messages) in read_all(&mut client, &keys).await {
            assert_eq!(total_items(&messages), keys.len(), "{call}");
            assert!(messages.len() > 2, "{call}: {messages:?}");
        }
        assert_eq!(total_items(&prove_all(&mut client).await) as u64, leaf_count);
    });
}

#[test]
fn a_record_that_is_too_large_for_the_default_limit_arrives_alone() {
    let server = serve();
    let keys = server.insert_documents_of_sizes(&[10, 3 << 20, 2 << 20, 5 << 20, 10, 10]);
    server.db.collection("events").seal().unwrap();
    let mut client = server.grpc_client().max_decoding_message_size(usize::MAX);
    server.block_on(async {
        let mut calls = read_all(&mut client, &keys).await;
        calls.push(("ProveRange", prove_all(&mut client).await));
        for (call, messages) in calls {
            let is_large = |message: &&BytesAndItems| message.0 > DEFAULT_MESSAGE_BYTES_MAX;
            let large: Vec<_> = messages.iter().filter(is_large).collect();
            assert!(matches!(large[..], [(_, 1)]), "{call}: {messages:?}");
        }
    });
}

#[test]
fn pages_in_json_are_small_enough_too() {
    let server = serve();
    // JSON needs two bytes for each quotation mark.
    let documents = (0..9).map(|n| doc! { "n": n, "text": "\"".repeat(900_000) });
    server.db.collection("events").insert_many(documents).unwrap();
    let mut client = server.grpc_client();
    server.block_on(async {
        let query = v1::FindRequest { collection: "events".to_owned(), ..Default::default() };
        let mut seqs = Vec::new();
        let mut cursor = None;
        loop {
            let page = v1::FindPageRequest { query: Some(query.clone()), limit: 1000, cursor };
            let mut request = Request::new(page);
            request.metadata_mut().insert("blockdb-documents", "json".parse().unwrap());
            let page = client.find_page(request).await.unwrap().into_inner();
            seqs.extend(page.records.iter().map(|record| record.seq));
            cursor = page.next_cursor;
            if cursor.is_none() {
                break;
            }
        }
        assert_eq!(seqs.len(), 9);
        assert!(seqs.is_sorted());
    });
}

fn history_request(in_parts: bool, key: &str, cursor: Option<String>) -> v1::HistoryRequest {
    let collection = "events".to_owned();
    let key = key.to_owned();
    v1::HistoryRequest { collection, key, in_parts, cursor }
}

fn get_many_request(in_parts: bool, keys: &[String], cursor: Option<String>) -> v1::GetManyRequest {
    let collection = "events".to_owned();
    let keys = keys.to_vec();
    v1::GetManyRequest { collection, keys, in_parts, cursor }
}

#[test]
fn the_parts_of_a_list_show_one_state() {
    let server = serve();
    let keys = server.insert_documents_of_sizes(&[900_000; 9]);
    server.append_large_revisions("long", 8);
    let mut client = server.grpc_client();
    server.block_on(async {
        let first =
            client.get_many(get_many_request(true, &keys, None)).await.unwrap().into_inner();
        let first_part_count = first.found.len();
        assert!(first_part_count < keys.len());
        keys.iter().for_each(|key| server.append_large_revisions(key, 1));
        let request = get_many_request(true, &keys[first_part_count..], first.next_cursor.clone());
        let second = client.get_many(request).await.unwrap().into_inner();
        let revision = |entry: &v1::GetResponse| entry.record.as_ref().unwrap().revision;
        assert!(first.found.iter().chain(&second.found).all(|entry| revision(entry) == 1));
        let newest =
            client.get_many(get_many_request(true, &keys[first_part_count..], None)).await.unwrap();
        assert!(newest.into_inner().found.iter().all(|entry| revision(entry) == 2));

        let mut revisions = Vec::new();
        let mut cursor = None;
        loop {
            let part =
                client.history(history_request(true, "long", cursor)).await.unwrap().into_inner();
            revisions.extend(part.records.iter().map(|record| record.revision));
            cursor = part.next_cursor;
            if cursor.is_none() {
                break;
            }
            if revisions.len() < 8 {
                server.append_large_revisions("long", 1);
            }
        }
        let newest = server.db.collection("events").get("long").unwrap().unwrap().revision;
        assert_eq!(revisions, (1..=newest).collect::<Vec<_>>());
    });
}

#[test]
fn a_cursor_of_another_log_or_list_is_refused() {
    let server = serve();
    let keys = server.insert_documents_of_sizes(&[900_000; 9]);
    server.append_large_revisions("long", 8);
    let mut client = server.grpc_client();
    server.block_on(async {
        let found =
            client.get_many(get_many_request(true, &keys, None)).await.unwrap().into_inner();
        let records =
            client.history(history_request(true, "long", None)).await.unwrap().into_inner();
        let result =
            client.history(history_request(true, "e-000", records.next_cursor.clone())).await;
        assert_eq!(result.unwrap_err().code(), Code::InvalidArgument);
        let result = client.get_many(get_many_request(true, &keys, Some("none".to_owned()))).await;
        assert_eq!(result.unwrap_err().code(), Code::InvalidArgument);

        server.db.drop_collection("events", false).unwrap();
        server.db.create_collection("events", Default::default()).unwrap();
        let result = client.get_many(get_many_request(true, &keys, found.next_cursor)).await;
        assert_eq!(result.unwrap_err().code(), Code::FailedPrecondition);
        let result = client.history(history_request(true, "long", records.next_cursor)).await;
        assert_eq!(result.unwrap_err().code(), Code::FailedPrecondition);
    });
}

#[test]
fn a_client_that_does_not_accept_parts_gets_the_whole_list() {
    let server = serve();
    let keys = server.insert_documents_of_sizes(&[900_000; 9]);
    server.append_large_revisions("long", 8);
    let mut client = server.grpc_client().max_decoding_message_size(usize::MAX);
    server.block_on(async {
        let found =
            client.get_many(get_many_request(false, &keys, None)).await.unwrap().into_inner();
        assert_eq!((found.found.len(), found.next_cursor), (9, None));
        let records =
            client.history(history_request(false, "long", None)).await.unwrap().into_inner();
        assert_eq!((records.records.len(), records.next_cursor), (8, None));
        let operations = list_of_get_operations(&keys).to_json();
        let list = v1::TransactRequest { operations, ..Default::default() };
        assert_eq!(client.transact(list).await.unwrap().into_inner().results.len(), 9);
    });
}

#[test]
fn the_own_client_puts_long_lists_together() {
    let server = serve();
    let mut keys = server.insert_documents_of_sizes(&[900_000; 14]);
    server.append_large_revisions("e-000", 8);
    keys.insert(7, "none".to_owned());
    let events = server.db.collection("events");
    let remote = Db::connect(&server.url).unwrap();
    let key_refs: Vec<&str> = keys.iter().map(String::as_str).collect();
    let found: Vec<Option<Record>> = events.get_many(&key_refs).unwrap();
    assert_eq!(remote.collection("events").get_many(&key_refs).unwrap(), found);
    let history = remote.collection("events").history("e-000").unwrap();
    assert_eq!(history, events.history("e-000").unwrap());
    assert_eq!(history.len(), 9);
    let page = |db: &Db| db.collection("events").find(doc! {}).unwrap().page(9, None).unwrap();
    assert_eq!(page(&remote).records.len(), 9);
    // A cursor has the number of leaves, which grows when a block ends.
    assert_eq!(page(&remote).records, page(&server.db).records);
    assert!(page(&remote).next_cursor.is_some());
    let run_result = remote.run(&list_of_get_operations(&keys), Default::default()).unwrap();
    let found: Vec<OperationResult> = found.into_iter().map(OperationResult::Read).collect();
    assert_eq!(run_result.results, found);
}

#[test]
fn a_commit_returns_all_its_records_or_none() {
    let server = serve();
    let remote = Db::connect(&server.url).unwrap();
    // Their keys alone exceed the default limit.
    let keys: Vec<String> = (0..4300).map(|n| format!("{n:04}{}", "k".repeat(1000))).collect();
    let options = TransactionOptions::default().timeout_ms(300_000);
    let transaction = remote.begin(options).unwrap();
    for key in &keys {
        transaction.collection("events").insert((key.clone(), doc! {})).unwrap();
    }
    let id = transaction.id();
    let commit_info = transaction.commit().unwrap();
    assert!(commit_info.records.iter().map(|record| &record.key).eq(&keys));

    // The server returns the result of a repeated commit again.
    let mut client = server.grpc_client();
    let request = v1::CommitRequest { transaction: id, ..Default::default() };
    server.block_on(async {
        let parts = client.commit_in_parts(request.clone()).await.unwrap();
        let parts = message_sizes(parts, |message| message.records.len()).await;
        assert_eq!((parts.len(), total_items(&parts)), (2, keys.len()));
        let error = client.commit(request.clone()).await.unwrap_err();
        assert_eq!(error.code(), Code::OutOfRange);
        let request = v1::CommitRequest { without_records: true, ..request };
        let without_records = client.commit(request).await.unwrap().into_inner();
        assert_eq!(
            (without_records.timestamp, without_records.records.len()),
            (commit_info.timestamp, 0)
        );
    });
}

/// A server that lacks this gRPC method.
fn serve_without(method: &str) -> TestServer {
    let unimplemented = || async { Status::unimplemented("").into_http::<Body>() };
    serve_with(|routes| routes.route(&format!("/blockdb.v1.BlockDB/{method}"), post(unimplemented)))
}

#[test]
fn the_client_refuses_a_server_before_version_0_3() {
    let server = serve_without("FindCommit");
    for reads in [Reads::Linearizable, Reads::Local] {
        let error = ConnectOptions::new().reads(reads).connect(&server.url).unwrap_err();
        assert_eq!(error.code(), blockdb::Code::Unsupported);
        assert!(error.detail().contains("older than BlockDB 0.3"), "{error}");
    }
}

#[test]
fn an_operation_that_the_server_does_not_know_advises_its_upgrade() {
    let server = serve_without("Perform");
    let error = Db::connect(&server.url).unwrap().verifier_key().unwrap_err();
    assert_eq!(error.code(), blockdb::Code::Unsupported);
    assert!(error.detail().contains("upgrade the server first"), "{error}");
}

#[test]
fn items_that_arrive_slowly_are_stored_and_reported_before_their_batch_is_full() {
    let server = serve();
    let mut client = server.grpc_client();
    let (sender, receiver) = tokio::sync::mpsc::unbounded_channel();
    let options = v1::InsertManyOptions { collection: "events".to_owned(), ..Default::default() };
    sender
        .send(v1::InsertManyRequest { options: Some(options), items: Vec::new(), pause: false })
        .unwrap();
    server.block_on(async {
        let responses = client.insert_many(UnboundedReceiverStream::new(receiver)).await;
        let mut responses = responses.unwrap().into_inner();
        for count in 1..=3 {
            let items = vec![wire::encode_item(&KeyedDocument { key: None, document: doc! {} })];
            sender.send(v1::InsertManyRequest { options: None, items, pause: false }).unwrap();
            let response = responses.message().await.unwrap().unwrap();
            assert_eq!((response.items, response.done), (count, false));
        }
    });
    assert_eq!(server.db.collection("events").count().unwrap(), 3);
}
