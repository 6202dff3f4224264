//! Every list of records arrives whole at gRPC clients that accept messages of up to 4 MiB, which is their default. Only
//! a single large record needs more. `long_lists.rs` tests other lists.

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use blockdb::api::remote::wire;
use blockdb::{
    CollectionOptions, Db, Keyed, OperationList, OperationResult, Record, TransactionOptions, doc,
};
use blockdb_proto::v1::block_db_client::BlockDbClient;
use blockdb_proto::{Message, v1};
use blockdb_test_support::ports;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::serving::Served;

type Client = BlockDbClient<Channel>;

/// The default limit of gRPC clients.
const ACCEPTED_BYTES: usize = 4 << 20;

/// Serves a database with an empty collection `events`. `change` changes the routes of the server.
fn serve_with(change: impl FnOnce(Router) -> Router) -> Served {
    let folder = tempfile::tempdir().unwrap();
    let db = Db::open(folder.path().join("data")).unwrap();
    db.create_collection("events", CollectionOptions::new().revisions(true)).unwrap();
    Served::grpc_at(db, ports::ANY, change).owning(folder)
}

fn serve() -> Served {
    serve_with(|routes| routes)
}

impl Served {
    /// Inserts a document of each of these sizes, and returns their keys.
    fn fill(&self, sizes: &[usize]) -> Vec<String> {
        let keys: Vec<String> = (0..sizes.len()).map(|n| format!("e-{n:03}")).collect();
        let documents = sizes.iter().map(|size| doc! { "text": "x".repeat(*size) });
        let events = self.db.collection("events");
        events.insert_many(keys.iter().cloned().zip(documents)).unwrap();
        keys
    }

    /// Appends revisions of about 900 kB to a key.
    fn revise(&self, key: &str, revisions: usize) {
        for _ in 0..revisions {
            let document = doc! { "text": "y".repeat(900_000) };
            self.db.collection("events").put(key, document, None).unwrap();
        }
    }
}

/// The size of a message, and the number of its items.
type Size = (usize, usize);

async fn sizes<T: Message>(answer: Response<Streaming<T>>, items: fn(&T) -> usize) -> Vec<Size> {
    let mut stream = answer.into_inner();
    let mut sizes = Vec::new();
    while let Some(message) = stream.message().await.unwrap() {
        sizes.push((message.encoded_len(), items(&message)));
    }
    sizes
}

fn get_all(keys: &[String]) -> OperationList {
    let mut list = OperationList::default();
    keys.iter().for_each(|key| list.get("events", key));
    list
}

/// Reads all records of `events` with each call that returns several. Returns the messages of each call.
async fn read_all(client: &mut Client, keys: &[String]) -> Vec<(&'static str, Vec<Size>)> {
    let collection = "events".to_owned();
    let records: fn(&v1::Records) -> usize = |message| message.records.len();
    let mut all = Vec::new();

    let request = v1::ScanRequest { collection: collection.clone(), ..Default::default() };
    all.push(("Scan", sizes(client.scan(request).await.unwrap(), records).await));
    let request = v1::FindRequest { collection: collection.clone(), ..Default::default() };
    all.push(("Find", sizes(client.find(request.clone()).await.unwrap(), records).await));
    let changes = v1::ChangesRequest { collection: collection.clone(), ..Default::default() };
    all.push(("Changes", sizes(client.changes(changes).await.unwrap(), records).await));
    let scope = Some(v1::feed_request::Scope::Prefix(collection.clone()));
    let feed = v1::FeedRequest { scope, ..Default::default() };
    let feed = client.feed(feed).await.unwrap();
    all.push(("Feed", sizes(feed, |message| message.events.len()).await));
    let operations = get_all(keys).to_json();
    let list = v1::TransactRequest { operations, ..Default::default() };
    let results = client.transact_in_parts(list).await.unwrap();
    all.push(("TransactInParts", sizes(results, |message| message.results.len()).await));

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
    all.push(("FindPage", messages));

    let mut messages = Vec::new();
    let mut cursor = None;
    let mut found = 0;
    while found < keys.len() {
        let collection = collection.clone();
        let keys = keys[found..].to_vec();
        let request = v1::GetManyRequest { collection, keys, in_parts: true, cursor };
        let part = client.get_many(request).await.unwrap().into_inner();
        messages.push((part.encoded_len(), part.found.len()));
        assert!(part.found.iter().all(|one| one.record.is_some()));
        found += part.found.len();
        cursor = part.next_cursor;
    }
    all.push(("GetMany", messages));
    all
}

/// The leaves of `events` with their proofs.
async fn prove_all(client: &mut Client) -> Vec<Size> {
    let request = v1::ProveRangeRequest { collection: "events".to_owned(), ..Default::default() };
    sizes(client.prove_range(request).await.unwrap(), |message| message.leaves.len()).await
}

fn items(messages: &[Size]) -> usize {
    messages.iter().map(|(_, items)| items).sum()
}

#[test]
fn every_list_arrives_whole_with_the_default_limit() {
    let served = serve();
    let keys = served.fill(&[700_000; 15]);
    served.db.collection("events").seal().unwrap();
    let leaves = served.db.collection("events").describe().unwrap().size;
    let mut client = served.client();
    served.block_on(async {
        for (call, messages) in read_all(&mut client, &keys).await {
            assert_eq!(items(&messages), keys.len(), "{call}");
            assert!(messages.len() > 2, "{call}: {messages:?}");
        }
        assert_eq!(items(&prove_all(&mut client).await) as u64, leaves);
    });
}

#[test]
fn a_record_that_is_too_large_for_the_default_limit_arrives_alone() {
    let served = serve();
    let keys = served.fill(&[10, 3 << 20, 2 << 20, 5 << 20, 10, 10]);
    served.db.collection("events").seal().unwrap();
    let mut client = served.client().max_decoding_message_size(usize::MAX);
    served.block_on(async {
        let mut calls = read_all(&mut client, &keys).await;
        calls.push(("ProveRange", prove_all(&mut client).await));
        for (call, messages) in calls {
            let is_large = |message: &&Size| message.0 > ACCEPTED_BYTES;
            let large: Vec<_> = messages.iter().filter(is_large).collect();
            assert!(matches!(large[..], [(_, 1)]), "{call}: {messages:?}");
        }
    });
}

#[test]
fn pages_in_json_are_small_enough_too() {
    let served = serve();
    // JSON needs two bytes for each quotation mark.
    let documents = (0..9).map(|n| doc! { "n": n, "text": "\"".repeat(900_000) });
    served.db.collection("events").insert_many(documents).unwrap();
    let mut client = served.client();
    served.block_on(async {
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

fn history(in_parts: bool, key: &str, cursor: Option<String>) -> v1::HistoryRequest {
    let collection = "events".to_owned();
    let key = key.to_owned();
    v1::HistoryRequest { collection, key, in_parts, cursor }
}

fn get_many(in_parts: bool, keys: &[String], cursor: Option<String>) -> v1::GetManyRequest {
    let collection = "events".to_owned();
    let keys = keys.to_vec();
    v1::GetManyRequest { collection, keys, in_parts, cursor }
}

#[test]
fn the_parts_of_a_list_show_one_state() {
    let served = serve();
    let keys = served.fill(&[900_000; 9]);
    served.revise("long", 8);
    let mut client = served.client();
    served.block_on(async {
        let first = client.get_many(get_many(true, &keys, None)).await.unwrap().into_inner();
        let count = first.found.len();
        assert!(count < keys.len());
        keys.iter().for_each(|key| served.revise(key, 1));
        let request = get_many(true, &keys[count..], first.next_cursor.clone());
        let second = client.get_many(request).await.unwrap().into_inner();
        let revision = |one: &v1::GetResponse| one.record.as_ref().unwrap().revision;
        assert!(first.found.iter().chain(&second.found).all(|one| revision(one) == 1));
        let newest = client.get_many(get_many(true, &keys[count..], None)).await.unwrap();
        assert!(newest.into_inner().found.iter().all(|one| revision(one) == 2));

        let mut revisions = Vec::new();
        let mut cursor = None;
        loop {
            let part = client.history(history(true, "long", cursor)).await.unwrap().into_inner();
            revisions.extend(part.records.iter().map(|record| record.revision));
            cursor = part.next_cursor;
            if cursor.is_none() {
                break;
            }
            if revisions.len() < 8 {
                served.revise("long", 1);
            }
        }
        let newest = served.db.collection("events").get("long").unwrap().unwrap().revision;
        assert_eq!(revisions, (1..=newest).collect::<Vec<_>>());
    });
}

#[test]
fn a_cursor_of_another_log_or_list_is_refused() {
    let served = serve();
    let keys = served.fill(&[900_000; 9]);
    served.revise("long", 8);
    let mut client = served.client();
    served.block_on(async {
        let found = client.get_many(get_many(true, &keys, None)).await.unwrap().into_inner();
        let records = client.history(history(true, "long", None)).await.unwrap().into_inner();
        let refused = client.history(history(true, "e-000", records.next_cursor.clone())).await;
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);
        let refused = client.get_many(get_many(true, &keys, Some("none".to_owned()))).await;
        assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);

        served.db.drop_collection("events", false).unwrap();
        served.db.create_collection("events", Default::default()).unwrap();
        let refused = client.get_many(get_many(true, &keys, found.next_cursor)).await;
        assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
        let refused = client.history(history(true, "long", records.next_cursor)).await;
        assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
    });
}

#[test]
fn a_client_that_does_not_accept_parts_gets_the_whole_list() {
    let served = serve();
    let keys = served.fill(&[900_000; 9]);
    served.revise("long", 8);
    let mut client = served.client().max_decoding_message_size(usize::MAX);
    served.block_on(async {
        let found = client.get_many(get_many(false, &keys, None)).await.unwrap().into_inner();
        assert_eq!((found.found.len(), found.next_cursor), (9, None));
        let records = client.history(history(false, "long", None)).await.unwrap().into_inner();
        assert_eq!((records.records.len(), records.next_cursor), (8, None));
        let operations = get_all(&keys).to_json();
        let list = v1::TransactRequest { operations, ..Default::default() };
        assert_eq!(client.transact(list).await.unwrap().into_inner().results.len(), 9);
    });
}

#[test]
fn the_own_client_puts_long_lists_together() {
    let served = serve();
    let mut keys = served.fill(&[900_000; 14]);
    served.revise("e-000", 8);
    keys.insert(7, "none".to_owned());
    let events = served.db.collection("events");
    let remote = Db::connect(&served.url).unwrap();
    let wanted: Vec<&str> = keys.iter().map(String::as_str).collect();
    let found: Vec<Option<Record>> = events.get_many(&wanted).unwrap();
    assert_eq!(remote.collection("events").get_many(&wanted).unwrap(), found);
    let history = remote.collection("events").history("e-000").unwrap();
    assert_eq!(history, events.history("e-000").unwrap());
    assert_eq!(history.len(), 9);
    let page = |db: &Db| db.collection("events").find(doc! {}).unwrap().page(9, None).unwrap();
    assert_eq!(page(&remote).records.len(), 9);
    assert_eq!(page(&remote), page(&served.db));
    let done = remote.run(&get_all(&keys), Default::default()).unwrap();
    let found: Vec<OperationResult> = found.into_iter().map(OperationResult::Read).collect();
    assert_eq!(done.results, found);
}

#[test]
fn a_commit_returns_all_its_records_or_none() {
    let served = serve();
    let remote = Db::connect(&served.url).unwrap();
    // Their keys alone exceed the default limit.
    let keys: Vec<String> = (0..4300).map(|n| format!("{n:04}{}", "k".repeat(1000))).collect();
    let options = TransactionOptions::default().timeout_ms(300_000);
    let transaction = remote.begin(options).unwrap();
    for key in &keys {
        transaction.collection("events").insert((key.clone(), doc! {})).unwrap();
    }
    let id = transaction.id();
    let done = transaction.commit().unwrap();
    assert!(done.records.iter().map(|record| &record.key).eq(&keys));

    // The server returns the result of a repeated commit again.
    let mut client = served.client();
    let request = v1::CommitRequest { transaction: id, ..Default::default() };
    served.block_on(async {
        let parts = client.commit_in_parts(request.clone()).await.unwrap();
        let parts = sizes(parts, |message| message.records.len()).await;
        assert_eq!((parts.len(), items(&parts)), (2, keys.len()));
        let whole = client.commit(request.clone()).await.unwrap_err();
        assert_eq!(whole.code(), Code::OutOfRange);
        let request = v1::CommitRequest { without_records: true, ..request };
        let brief = client.commit(request).await.unwrap().into_inner();
        assert_eq!((brief.timestamp, brief.records.len()), (done.timestamp, 0));
    });
}

#[test]
fn the_client_works_with_servers_that_send_everything_in_one_message() {
    let unknown = || async { Status::unimplemented("").into_http::<Body>() };
    let earlier = |routes: Router| {
        let routes = routes.route("/blockdb.v1.BlockDB/TransactInParts", post(unknown));
        let routes = routes.route("/blockdb.v1.BlockDB/Perform", post(unknown));
        routes.route("/blockdb.v1.BlockDB/CommitInParts", post(unknown))
    };
    let served = serve_with(earlier);
    let keys = served.fill(&[10; 3]);
    let remote = Db::connect(&served.url).unwrap();
    assert_eq!(remote.run(&get_all(&keys), Default::default()).unwrap().results.len(), 3);
    let transaction = remote.begin(Default::default()).unwrap();
    transaction.collection("events").insert(("new", doc! {})).unwrap();
    assert_eq!(transaction.commit().unwrap().records.len(), 1);
    // Other operations need a server that executes them by their name.
    let error = remote.verifier_key().unwrap_err();
    assert_eq!(error.code(), blockdb::Code::Unsupported);
    assert!(error.detail().contains("upgrade the server first"), "{error}");
}

#[test]
fn items_that_arrive_slowly_are_stored_and_reported_before_their_batch_is_full() {
    let served = serve();
    let mut client = served.client();
    let (give, take) = tokio::sync::mpsc::unbounded_channel();
    let options = v1::InsertManyOptions { collection: "events".to_owned(), ..Default::default() };
    give.send(v1::InsertManyRequest { options: Some(options), items: Vec::new(), pause: false })
        .unwrap();
    served.block_on(async {
        let answers = client.insert_many(UnboundedReceiverStream::new(take)).await;
        let mut answers = answers.unwrap().into_inner();
        for count in 1..=3 {
            let items = vec![wire::item(&Keyed { key: None, document: doc! {} })];
            give.send(v1::InsertManyRequest { options: None, items, pause: false }).unwrap();
            let answer = answers.message().await.unwrap().unwrap();
            assert_eq!((answer.items, answer.done), (count, false));
        }
    });
    assert_eq!(served.db.collection("events").count().unwrap(), 3);
}
