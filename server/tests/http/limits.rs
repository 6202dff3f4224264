//! The limits of the configuration for clients that stop reading, and for large bodies.

use std::io::Write;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use blockdb::{Db, doc};
use blockdb_test_support::wait;
use flate2::Compression;
use flate2::write::GzEncoder;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::runtime::Runtime;

use crate::client::HttpResponse;
use crate::serving::{self, TestServer};

const RECORDS_PATH: &str = "/v1/collections/events/records";
const NDJSON: &str = "application/x-ndjson";
const IDLE_MS: u32 = 1000;

/// Inserts more data than the buffers of a connection hold. The records are small, because the server prepares several
/// records ahead, and only then starts to wait for the client.
fn insert_large_dataset(server: &TestServer) {
    let events = server.db.create_collection("events", Default::default()).unwrap();
    let text = "x".repeat(64 << 10);
    events.insert_many((0..384).map(|_| doc! { "text": text.clone() })).unwrap();
}

/// Waits until the server has given up the client. `initial_free_streams` is the number of free streams before the request.
fn wait_until_client_dropped(server: &TestServer, initial_free_streams: usize) {
    wait::until("the server ends the stream", || {
        server.free_stream_permits() == initial_free_streams
    });
}

#[test]
fn over_http_1_an_answer_that_is_not_read_in_time_lacks_its_last_chunk() {
    let server = TestServer::start_with_new_db(|config| config.limits.idle_ms = IDLE_MS);
    insert_large_dataset(&server);
    let initial_free_streams = server.free_stream_permits();
    let connection = server.send_request_head("GET", RECORDS_PATH, &[("accept", NDJSON)]);
    assert!(connection.peek(&mut [0]).unwrap() > 0, "the answer has begun");
    // The response keeps the limit it started with. The connection gets a longer one; otherwise the server would
    // close the connection before the response ends.
    // A whole reload would also replace the permits of streams, which the test counts.
    server.server().context().config.store(Arc::new(serving::test_config()));
    wait_until_client_dropped(&server, initial_free_streams);
    let response = HttpResponse::read(connection);
    assert_eq!(response.status, 200);
    assert!(!response.is_complete);
}

#[test]
fn over_http_2_an_answer_that_is_not_read_in_time_is_reset() {
    let server = TestServer::start_with_new_db(|config| config.limits.idle_ms = IDLE_MS);
    insert_large_dataset(&server);
    let initial_free_streams = server.free_stream_permits();
    let runtime = Runtime::new().unwrap();
    let response = runtime.block_on(async {
        let stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
        let executor = TokioExecutor::new();
        let io = TokioIo::new(stream);
        let (mut client, connection) =
            hyper::client::conn::http2::handshake(executor, io).await.unwrap();
        tokio::spawn(connection);
        let request = hyper::Request::get(format!("http://{}{RECORDS_PATH}", server.address));
        let request = request.header("accept", NDJSON).body(Body::empty()).unwrap();
        client.send_request(request).await.unwrap()
    });
    assert_eq!(response.status(), 200);
    wait_until_client_dropped(&server, initial_free_streams);
    assert!(runtime.block_on(to_bytes(Body::new(response.into_body()), usize::MAX)).is_err());
}

#[test]
fn over_grpc_an_answer_that_is_not_read_in_time_ends_with_an_error() {
    let server = TestServer::start_with_new_db(|config| config.limits.idle_ms = IDLE_MS);
    insert_large_dataset(&server);
    let initial_free_streams = server.free_stream_permits();
    let mut client = server.grpc_client();
    let request =
        blockdb_proto::v1::ScanRequest { collection: "events".into(), ..Default::default() };
    let mut messages = server.block_on(client.scan(request)).unwrap().into_inner();
    server.server().context().config.store(Arc::new(serving::test_config()));
    wait_until_client_dropped(&server, initial_free_streams);
    let final_message = std::iter::repeat_with(|| server.block_on(messages.message()))
        .find(|message| !matches!(message, Ok(Some(_))));
    assert_eq!(final_message.unwrap().unwrap_err().code(), tonic::Code::ResourceExhausted);
}

#[test]
fn a_client_continues_a_slow_loop_in_the_same_snapshot() {
    let server = TestServer::start_with_new_db(|config| config.limits.idle_ms = IDLE_MS);
    insert_large_dataset(&server);
    let local = server.db.collection("events");
    let keys: Vec<String> = local.scan(..).all().unwrap().into_iter().map(|it| it.key).collect();
    let reversed: Vec<String> = keys.iter().rev().cloned().collect();
    let initial_free_streams = server.free_stream_permits();

    // Each read has its own client, because the streams of a connection share its buffers.
    let events = || Db::connect(&server.url).unwrap().collection("events");
    let find_all = || events().find(doc! {}).unwrap();
    let mut reads = [
        (events().scan(..).reverse(true).limit(380).iter(), &reversed[..380]),
        (find_all().iter(), &keys[..]),
        (find_all().sort("-$key").unwrap().skip(2).limit(380).iter(), &reversed[2..382]),
        (events().revisions(None, None), &keys[..]),
    ];
    let mut feed = events().watch(0).unwrap();
    wait_until_client_dropped(&server, initial_free_streams);

    local.insert(("later", doc! {})).unwrap();
    for (records, expected) in &mut reads {
        let found: Vec<String> = records.as_mut().unwrap().map(|it| it.unwrap().key).collect();
        assert_eq!(found, *expected);
    }
    let feed_keys =
        feed.by_ref().take(keys.len() + 1).map(|event| event.unwrap().into_record().unwrap().key);
    assert!(feed_keys.eq(keys.iter().cloned().chain(["later".to_owned()])));
}

#[test]
fn the_server_waits_for_a_slow_loop_in_an_open_transaction() {
    let server = TestServer::start_with_new_db(|config| config.limits.idle_ms = IDLE_MS);
    insert_large_dataset(&server);
    let initial_free_streams = server.free_stream_permits();
    let remote = Db::connect(&server.url).unwrap();
    let tx = remote.begin(serving::tx_options_without_timeouts()).unwrap();
    let records = tx.collection("events").scan(..).unwrap();

    // The server gives up a stream that has begun later, so the time of the first one is over too.
    let _later = Db::connect(&server.url).unwrap().collection("events").scan(..).iter().unwrap();
    wait_until_client_dropped(&server, initial_free_streams - 1);
    assert_eq!(records.map(Result::unwrap).count(), 384);
}

#[test]
fn the_limit_for_a_body_applies_to_its_decompressed_size() {
    let server = TestServer::start_with_new_db(|config| config.limits.body_bytes_max = 1000);
    server.db.create_collection("events", Default::default()).unwrap();
    let insert = |length: usize| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        write!(encoder, "{{\"document\":{{\"text\":\"{}\"}}}}", "x".repeat(length)).unwrap();
        let body = encoder.finish().unwrap();
        assert!(body.len() < 1000, "compressed, it is within the limit");
        let headers = [("content-type", "application/json"), ("content-encoding", "gzip")];
        server.send("POST", RECORDS_PATH, &headers, &body)
    };
    assert_eq!(insert(900).status, 201);
    let (code, detail) = insert(10_000).expect_problem(413);
    assert_eq!(code, "too_large");
    assert!(detail.contains("limited to 1000"), "{detail}");
}

#[test]
fn a_compressed_line_is_refused_at_the_limit_and_not_at_its_end() {
    const LINE_MIB: usize = 65;
    let (server, events) = TestServer::start_with_events_collection();
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(b"{\"document\":{}}\n").unwrap();
    let part = vec![b'x'; 1 << 20];
    (0..LINE_MIB).for_each(|_| encoder.write_all(&part).unwrap());
    let headers = [("content-type", NDJSON), ("content-encoding", "gzip")];
    // In a larger batch, the first line would only be stored if the second one came slowly.
    let path = "/v1/collections/events/import?batch=1";
    let response = server.send("POST", path, &headers, &encoder.finish().unwrap());
    let (code, detail) = response.expect_problem(413);
    assert_eq!(code, "too_large");
    // The message contains the length that the server had read when it refused the line.
    let (_, rest) = detail.split_once("limited to 67108864, found ").expect(&detail);
    let found: String = rest.chars().take_while(char::is_ascii_digit).collect();
    assert!(found.parse::<usize>().unwrap() < (LINE_MIB << 20), "{detail}");
    assert_eq!(events.count().unwrap(), 1);
}

#[test]
fn a_larger_limit_for_bodies_than_64_mib_acts_like_64_mib_and_the_log_says_so() {
    let mut config = serving::test_config();
    assert_eq!(config.warnings(), [""; 0]);
    config.limits.body_bytes_max = 200 << 20;
    config.validate().unwrap();
    assert_eq!(config.limits.effective_body_bytes_max(), 64 << 20);
    assert_eq!(
        config.warnings(),
        ["limits.body_bytes_max is 209715200, but a body has at most 67108864 bytes"]
    );
}
