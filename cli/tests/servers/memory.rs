//! Tests that a server stays within the formula of `docs/operate/deployment.md`, whatever its clients request. Each round
//! draws a mix of large requests and of readers that stall, and plays it with 2 and with 64 reported processors. Small
//! calls must succeed meanwhile.
//!
//! `cargo xtask soak memory` uses the default settings, larger requests and more rounds. It needs the right to create a
//! control group, in which the kernel ends a server that exceeds the formula.

#![cfg(target_os = "linux")] // It reads the memory of the server from `/proc`.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes.

mod machine;
mod requests;
mod routes;

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::Path;

use blockdb::{Db, doc};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};

use self::machine::{MemoryCap, processors_library};

/// The part of the formula that no setting changes.
const PROCESS_MIB: u64 = 100;
const JSON: &str = "application/json";
const NDJSON: &str = "application/x-ndjson";

/// The settings of the server, and the size of its load.
struct Scale {
    database_mib: u64,
    requests_mib: u64,
    /// Multiplies the sizes and the numbers of requests.
    factor: usize,
    /// Whether the kernel enforces the formula.
    has_cap: bool,
}

impl Scale {
    fn current() -> Scale {
        match std::env::var_os("BLOCKDB_FULL") {
            Some(_) => Scale { database_mib: 256, requests_mib: 256, factor: 4, has_cap: true },
            None => Scale { database_mib: 32, requests_mib: 64, factor: 1, has_cap: false },
        }
    }

    fn formula_mib(&self) -> u64 {
        self.database_mib + PROCESS_MIB + self.requests_mib
    }
}

/// A kind of request, and the status with which it ends if the server has room for it.
struct LargeRequest {
    path: &'static str,
    media_type: &'static str,
    body: String,
    status: u16,
}

fn large_requests(factor: usize) -> Vec<LargeRequest> {
    let post = |path, body: String, status| LargeRequest { path, media_type: JSON, body, status };
    let line = format!("{{\"document\":{{\"text\":\"{}\"}}}}\n", "x".repeat(100_000));
    let zeros = "0,".repeat(factor << 19);
    let names = "\"a\",".repeat(factor << 19);
    vec![
        post("collections/events/find", format!(r#"{{"sort":[{names}"a"]}}"#), 413),
        post(
            "collections/events/count",
            format!(r#"{{"filter":{{"a":{{"$in":[{zeros}0]}}}}}}"#),
            413,
        ),
        post("collections/events/find", r#"{"limit":1000}"#.to_owned(), 200),
        post("collections/events/evidence", format!(r#"{{"limit":{}}}"#, 30 * factor), 200),
        post("collections/events/aggregate", r#"{"by":["$key"]}"#.to_owned(), 200),
        post("collections/files/find", r#"{"sort":["-$seq"],"limit":4}"#.to_owned(), 200),
        post("collections/arrays/count", r#"{"filter":{"zeros":1}}"#.to_owned(), 200),
        post("collections/events/verify", "{}".to_owned(), 200),
        LargeRequest {
            path: "collections/imported/import",
            media_type: NDJSON,
            body: line.repeat(80 * factor),
            status: 200,
        },
    ]
}

/// Sends a request, and reads its response up to the status.
fn send(address: &str, path: &str, media_type: &str, body: &str) -> io::Result<(u16, TcpStream)> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(wait::TIMEOUT))?;
    let head = format!(
        "POST /v1/{path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
         content-type: {media_type}\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes())?;
    stream.write_all(body.as_bytes())?;
    let mut status_line = [0; 12];
    stream.read_exact(&mut status_line)?;
    Ok((str::from_utf8(&status_line[9..]).unwrap().parse().unwrap(), stream))
}

/// Sends `request`, and returns whether the server has refused it for now.
fn is_refused(address: &str, request: &LargeRequest) -> bool {
    // A server that refuses a body can close the connection before the client has sent all of it.
    let Ok((status, mut response)) = send(address, request.path, request.media_type, &request.body)
    else {
        return true;
    };
    if status != 429 {
        assert_eq!(status, request.status, "{}", request.path);
        io::copy(&mut response, &mut io::sink()).unwrap();
    }
    status == 429
}

/// The highest resident memory of the process so far, without the pages of its program.
fn peak_mib(server: &ServerProcess) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.id())).unwrap();
    let kib = |name: &str| -> u64 {
        let value = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        value.trim().trim_end_matches(" kB").parse().unwrap()
    };
    (kib("VmHWM:") - kib("RssFile:")) >> 10
}

/// Starts a server with the settings of `scale`. The cap must be dropped after the server, because only an empty group
/// can be removed.
fn start_server(
    folder: &Path,
    scale: &Scale,
    processors: u32,
) -> (Option<MemoryCap>, ServerProcess) {
    let database_mb = scale.database_mib.to_string();
    let requests_bytes = (scale.requests_mib << 20).to_string();
    let library = processors_library(folder, processors);
    let settings = [
        ("LD_PRELOAD", library.to_str().unwrap()),
        ("BLOCKDB_SERVER_MEMORY_MB", &database_mb[..]),
        ("BLOCKDB_LIMITS_BODIES_BYTES_MAX", &requests_bytes[..]),
    ];
    let cap = scale.has_cap.then(|| MemoryCap::new(scale.formula_mib()));
    let server = ServerProcess::start_with_env(folder, &[], &settings);
    cap.iter().for_each(|cap| cap.add(server.id()));
    (cap, server)
}

/// Runs one round on a new server, and returns its highest memory.
fn run_round(scale: &Scale, seed: u64, processors: u32) -> u64 {
    let folder = tempfile::tempdir().unwrap();
    let (_cap, server) = start_server(folder.path(), scale, processors);
    let address = server.url.strip_prefix("http://").unwrap();
    let db = Db::connect(&server.url).unwrap();
    let create = |name| db.create_collection(name, Default::default()).unwrap();
    let [events, _, small] = ["events", "imported", "small"].map(create);
    let files = (0..12).map(|_| doc! { "text": "x".repeat(1 << 20) });
    create("files").insert_many(files).unwrap();
    create("arrays").insert(doc! { "zeros": vec![0; scale.factor << 18] }).unwrap();
    // An export of these records does not fit into the buffers of a connection.
    events
        .insert_many((0..400 * scale.factor).map(|_| doc! { "text": "x".repeat(32 << 10) }))
        .unwrap();

    let requests = large_requests(scale.factor);
    let mut state = seed;
    let mut draw = || {
        // The linear congruential generator of Knuth's MMIX.
        state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        &requests[(state >> 33) as usize % requests.len()]
    };
    std::thread::scope(|scope| {
        let paths = ["collections/events/export", "collections/files/export"].into_iter().cycle();
        let stall = |path| scope.spawn(move || send(address, path, JSON, "{}").unwrap());
        let readers: Vec<_> = paths.take(64 * scale.factor).map(stall).collect();
        let mix = requests.iter().chain((0..24 * scale.factor).map(|_| draw()));
        let clients: Vec<_> = mix.map(|it| scope.spawn(move || is_refused(address, it))).collect();
        wait::retry_within(10 * wait::TIMEOUT, || {
            let record = small.insert(doc! {}).unwrap();
            assert!(small.get(&record.key).unwrap().is_some());
            clients.iter().all(|client| client.is_finished()).then_some(()).ok_or(())
        })
        .expect("all large requests end");
        let responses: Vec<_> = readers.into_iter().map(|it| it.join().unwrap()).collect();
        assert!(responses.iter().all(|(status, _)| [200, 429].contains(status)));
    });
    // No request is refused for good.
    for request in &requests {
        wait::until(request.path, || !is_refused(address, request));
    }
    peak_mib(&server)
}

#[test]
fn no_mix_of_requests_takes_more_memory_than_the_formula() {
    let scale = Scale::current();
    let formula_mib = scale.formula_mib();
    let campaign = TestCampaign::begin("memory", "no_mix_of_requests", 1).in_package("blockdb-cli");
    campaign.run_rounds(|campaign, seed| {
        campaign.run_case(&CaseId { seed, ..CaseId::default() }, || {
            let peaks_mib = [2, 64].map(|processors| run_round(&scale, seed, processors));
            let summary =
                format!("seed {seed}: the servers took {peaks_mib:?} of {formula_mib} MiB");
            println!("{summary}");
            if peaks_mib.iter().all(|peak| *peak <= formula_mib) { Ok(2) } else { Err(summary) }
        });
    });
}
