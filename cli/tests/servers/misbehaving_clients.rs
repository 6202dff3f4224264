//! Tests a server under many misbehaving clients: idle connections, slow senders, a client that never reads, a body
//! that is declared as huge, and a deeply nested document. The server's memory must stay bounded, and normal clients
//! must still be served.
//!
//! `BLOCKDB_FULL=1` uses 1,000 idle connections, 64 busy clients and 500 slow senders. The default is a tenth of that.

#![cfg(target_os = "linux")] // It reads the memory of the server from `/proc`.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes and clocks.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use blockdb::{Db, doc};
use blockdb_test_support::server::ServerProcess;

/// Limit for the resident memory of the server. Its own budget is 256 MiB; the rest is for threads, connection buffers
/// and request bodies.
const RESIDENT_BYTES_MAX: u64 = 640 << 20;

fn scaled_count(full_count: usize) -> usize {
    if std::env::var_os("BLOCKDB_FULL").is_some() { full_count } else { full_count / 10 }
}

/// The median time of an insert followed by a read, with `client_count` concurrent clients.
fn median_latency(url: &str, client_count: usize) -> Duration {
    let mut times: Vec<Duration> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..client_count)
            .map(|client| {
                scope.spawn(move || {
                    let events = Db::connect(url).unwrap().collection("events");
                    let mut times = Vec::new();
                    for number in 0..30 {
                        let start_time = Instant::now();
                        let record = events.insert(doc! { "n": number }).expect("served");
                        assert!(events.get(&record.key).expect("served").is_some(), "{client}");
                        times.push(start_time.elapsed());
                    }
                    times
                })
            })
            .collect();
        threads.into_iter().flat_map(|client_thread| client_thread.join().unwrap()).collect()
    });
    times.sort_unstable();
    times[times.len() / 2]
}

#[test]
fn well_behaved_clients_are_served_while_others_misbehave() {
    let folder = tempfile::tempdir().unwrap();
    let limits = "[limits]\nconnections_max = 4000\nconnections_per_address_max = 4000\n";
    std::fs::write(folder.path().join("blockdb.toml"), limits).unwrap();
    let server = ServerProcess::start_with(folder.path(), &["--config", "blockdb.toml"]);
    let address = server.url.strip_prefix("http://").unwrap();
    let db = Db::connect(&server.url).unwrap();
    db.create_collection("events", Default::default()).unwrap();
    let baseline_latency = median_latency(&server.url, scaled_count(64).max(4));

    let connect = || TcpStream::connect(address).unwrap();
    let idle: Vec<TcpStream> = (0..scaled_count(1000)).map(|_| connect()).collect();
    let post_headers = |length: &str| {
        format!(
            "POST /v1/collections/events/records HTTP/1.1\r\nhost: localhost\r\n\
             content-type: application/json\r\ncontent-length: {length}\r\n\r\n"
        )
    };
    let slow: Vec<TcpStream> = (0..scaled_count(500))
        .map(|number| {
            let mut stream = connect();
            let request = post_headers("1000000");
            let sent = if number % 2 == 0 { &request[..40] } else { &request[..] };
            stream.write_all(sent.as_bytes()).unwrap();
            stream
        })
        .collect();
    // These clients request all records and read nothing.
    let large = (0..2000).map(|n| (format!("l-{n}"), doc! { "text": "x".repeat(20_000) }));
    db.collection("events").insert_many(large).unwrap();
    let non_readers: Vec<TcpStream> = (0..4)
        .map(|_| {
            let mut stream = connect();
            let request = "GET /v1/collections/events/records HTTP/1.1\r\nhost: localhost\r\n\
                           accept: application/x-ndjson\r\n\r\n";
            stream.write_all(request.as_bytes()).unwrap();
            stream
        })
        .collect();
    let response_status = |body: &[u8], length: &str| {
        let mut stream = connect();
        stream.write_all(post_headers(length).as_bytes()).unwrap();
        let _ = stream.write_all(body);
        let mut status_line_start = [0; 12];
        stream.read_exact(&mut status_line_start).unwrap();
        String::from_utf8(status_line_start[9..].to_vec()).unwrap()
    };
    assert_eq!(response_status(b"", "10737418240"), "413", "ten gigabytes are refused unread");
    let nested = format!("{{\"document\":{}{}}}", "[".repeat(200_000), "]".repeat(200_000));
    let status = response_status(nested.as_bytes(), &nested.len().to_string());
    assert_eq!(status, "413", "nesting has a limit");

    let loaded_latency = median_latency(&server.url, scaled_count(64).max(4));
    let resident_bytes = server.resident_bytes();
    println!(
        "{} idle, {} slow, {} deaf: {loaded_latency:?} beside {baseline_latency:?} alone, {} MiB",
        idle.len(),
        slow.len(),
        non_readers.len(),
        resident_bytes >> 20
    );
    assert!(resident_bytes < RESIDENT_BYTES_MAX, "{} MiB", resident_bytes >> 20);
    if std::env::var_os("BLOCKDB_FULL").is_some() {
        assert!(
            loaded_latency < baseline_latency * 5,
            "{loaded_latency:?} beside {baseline_latency:?} alone"
        );
    }
}
