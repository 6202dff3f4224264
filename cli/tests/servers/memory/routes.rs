//! Sends each request of `requests.rs` from 64 clients that do not read their responses, to a server with large documents.

use std::time::{Duration, Instant};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{CollectionOptions, Db, Document};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::{Request, Response};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::requests::{GRPC, READ_COLLECTION, Sample, WRITTEN_COLLECTION, all_requests};
use super::{Scale, peak_mib, start_server};

const CLIENTS: usize = 64;
/// A server that has used no processor for this time has done all that it can for its clients.
const IDLE_TIME: Duration = Duration::from_millis(60);

/// Sends `sample` on a connection of its own. Every second gRPC client asks for JSON.
async fn send(url: String, sample: Sample, client_number: usize) -> Option<Response<Incoming>> {
    let request = Request::builder()
        .method(&*sample.method)
        .uri(url + &sample.path)
        .header("content-type", &sample.media_type)
        .header("blockdb-documents", ["cbor", "json"][client_number % 2])
        .body(Full::<Bytes>::new(sample.body));
    let mut builder = Client::builder(TokioExecutor::new());
    builder.http2_only(sample.media_type == GRPC).http2_initial_stream_window_size(64 << 10);
    // A server that refuses a body can close the connection.
    builder.build_http().request(request.unwrap()).await.ok()
}

/// Whether a client that is alone, and that reads, gets at least `bytes_min`.
async fn has_large_response(url: String, sample: Sample, bytes_min: usize) -> bool {
    let Some(response) = send(url, sample, 0).await else { return false };
    let mut body = response.into_body();
    let mut bytes = 0;
    while bytes < bytes_min
        && let Some(Ok(frame)) = body.frame().await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
    bytes >= bytes_min
}

/// Returns when the server is idle, or after `time_max`. An early return only makes the test less strict.
fn await_idle(server: &ServerProcess, time_max: Duration) {
    let processor_ticks = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", server.id())).unwrap();
        stat.split(' ').skip(13).take(2).map(|it| it.parse::<u64>().unwrap()).sum::<u64>()
    };
    let began = Instant::now();
    let mut ticks = None;
    while ticks.replace(processor_ticks()) != ticks && began.elapsed() < time_max {
        wait::let_time_pass(IDLE_TIME);
    }
}

#[test]
fn no_route_takes_more_memory_than_the_formula_with_slow_clients_and_large_documents() {
    // The buffers of 64 connections need room in the short form too.
    let scale = Scale::current();
    let scale = Scale { database_mib: scale.database_mib.max(64), ..scale };
    let (text_bytes, time_max) = match scale.has_cap {
        true => ((16 << 20) - 64, Duration::from_secs(20)),
        false => (3 << 20, Duration::from_millis(600)),
    };
    let folder = tempfile::tempdir().unwrap();
    let (_cap, server) = start_server(folder.path(), &scale, 2);
    let mut rng = SeededRng::new(1);
    let text: String = (0..text_bytes / 16).map(|_| format!("{:016x}", rng.next_u64())).collect();
    let document = serde_json::json!({ "n": 1, "text": text });
    let db = Db::connect(&server.url).unwrap();
    let files = db.create_collection(READ_COLLECTION, Default::default()).unwrap();
    for key in ["k1", "k2", "k3"] {
        files.insert((key, Document::from_json(&document.to_string()).unwrap())).unwrap();
    }

    let runtime = Runtime::new().unwrap();
    let mut large_response_count = 0;
    // A text in `BLOCKDB_ROUTES` selects some paths, to examine a failure.
    let selection = std::env::var("BLOCKDB_ROUTES").unwrap_or_default();
    for sample in all_requests(&document).into_iter().filter(|it| it.path.contains(&selection)) {
        if sample.is_write {
            let options = CollectionOptions::new().if_not_exists(true).revisions(true);
            db.create_collection(WRITTEN_COLLECTION, options).unwrap();
        }
        let alone = has_large_response(server.url.clone(), sample.clone(), text_bytes);
        let is_large = runtime.block_on(alone);
        large_response_count += usize::from(is_large);

        // The set keeps the responses, and closes their connections when it is dropped.
        let mut clients = JoinSet::new();
        for number in 0..CLIENTS {
            clients.spawn_on(send(server.url.clone(), sample.clone(), number), runtime.handle());
        }
        await_idle(&server, time_max);
        let name = format!("{} {}", sample.method, sample.path);
        let peak = peak_mib(&server);
        println!("{peak} MiB after {name}, whose response is large: {is_large}");
        assert!(peak <= scale.formula_mib(), "{name} took {peak} of {} MiB", scale.formula_mib());
        assert_eq!(files.count().unwrap(), 3, "small calls run during {name}");
        drop(clients);
    }
    let count_min = if selection.is_empty() { 30 } else { 0 };
    assert!(large_response_count >= count_min, "only {large_response_count} have read a document");
}
