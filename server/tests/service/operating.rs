//! Tests the operation of a server over real connections: connection limits, slow clients, health checks, metrics and
//! shutdown. Only the timeouts that a test is about are short.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use blockdb::{
    Code, CollectionOptions, Db, IndexOptions, Options, TransactionOptions, Tuning, doc,
};
use blockdb_test_support::{ports, wait};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::serving::{Served, config, without_timeouts};

/// How long records are written while the server verifies samples.
const WRITING: Duration = Duration::from_secs(2);

/// Whether the server closes the connection. Data that it sends before is discarded.
fn is_closed(stream: &mut TcpStream) -> bool {
    let mut rest = Vec::new();
    match stream.read_to_end(&mut rest) {
        Ok(_) => true,
        Err(error) => matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe),
    }
}

#[test]
fn connections_beyond_the_limit_get_the_reason_and_free_slots_are_reused() {
    let served = Served::fresh(|config| config.limits.connections_per_address_max = 3);
    let mut open: Vec<TcpStream> = (0..3).map(|_| served.stream()).collect();
    for stream in &mut open {
        write!(stream, "GET /health/live HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        assert!(stream.read(&mut [0; 512]).unwrap() > 0);
    }
    assert!(is_closed(&mut served.stream()), "the fourth connection");
    let refusal = served.fetch_if_open("/health/live");
    assert!(
        refusal.contains("503") && refusal.contains("connections_per_address_max"),
        "{refusal}"
    );
    open.pop();
    // The server needs a moment to notice a closed connection. This also applies to the connections of these requests.
    let get = |path: &str| {
        wait::until_ok("the free place is given again", || {
            let answer = served.fetch_if_open(path);
            if answer.contains("200 OK") { Ok(answer) } else { Err(answer) }
        })
    };
    get("/health/live");
    let figures = get("/metrics");
    assert!(figures.contains(r#"connections_lost_total{reason="too_many_of_address"}"#));
}

impl Served {
    /// Like [`Served::fetch`], but the server may close the connection without a response.
    fn fetch_if_open(&self, path: &str) -> String {
        let mut stream = self.stream();
        let mut answer = String::new();
        let _ =
            write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        let _ = stream.read_to_string(&mut answer);
        answer
    }
}

/// Waits until the server has counted `count` connections that it has closed for `reason`, and checks that there are no more.
fn expect_lost_connections(served: &Served, reason: &str, count: f64) {
    // The short timeouts must not end the connections that fetch the metric.
    served.server().reconfigure(config()).unwrap();
    let name = format!("blockdb_connections_lost_total{{reason=\"{reason}\"}}");
    // A connection is counted after its shutdown.
    wait::until("the connections are counted", || served.metric(&name) >= Some(count));
    assert_eq!(served.metric(&name), Some(count));
}

#[test]
fn slow_and_silent_clients_are_given_up_while_others_are_served() {
    let served = Served::fresh(|config| {
        config.limits.header_read_ms = 300;
        config.limits.idle_ms = 1500;
    });
    let begun = Instant::now();
    // `silent` sends nothing. `slow` does not finish its header. `quiet` sends one request and then nothing.
    let mut silent = served.stream();
    let mut quiet = served.stream();
    write!(quiet, "GET /health/live HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    let mut slow = served.stream();
    write!(slow, "GET /health/live HTTP/1.1\r\nhost: ").unwrap();
    let dribble = slow.try_clone().unwrap();
    let dribbling = std::thread::spawn(move || {
        // Single bytes must not extend the time for the header.
        wait::until("the server closes the connection", || (&dribble).write_all(b"x").is_err());
    });
    assert!(served.fetch("/health/live").contains("200 OK"));
    assert!(is_closed(&mut silent) && is_closed(&mut slow));
    let slow_ms = begun.elapsed().as_millis();
    assert!(is_closed(&mut quiet));
    let quiet_ms = begun.elapsed().as_millis();
    assert!(slow_ms >= 300 && quiet_ms >= 1500, "given up after {slow_ms} and {quiet_ms} ms");
    dribbling.join().unwrap();
    expect_lost_connections(&served, "slow_header", 2.0);
}

#[test]
fn a_client_that_never_reads_its_answers_is_disconnected() {
    let served = Served::fresh(|config| config.limits.idle_ms = 500);
    let mut deaf = served.stream();
    deaf.set_write_timeout(Some(wait::TIMEOUT)).unwrap();
    // These are far more requests than the buffers of a connection hold.
    let request = b"GET /metrics HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let refused = (0..5_000_000).find_map(|_| deaf.write_all(request).err());
    let refused = refused.expect("the server stops reading requests");
    let gone = [ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    assert!(gone.contains(&refused.kind()), "{refused}");
    expect_lost_connections(&served, "unread_answer", 1.0);
}

#[test]
fn http_2_is_served_on_the_same_port() {
    let served = Served::fresh(|_| {});
    let address = served.address;
    let status = served.block_on(async move {
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let executor = hyper_util::rt::TokioExecutor::new();
        let io = hyper_util::rt::TokioIo::new(stream);
        let (mut client, connection) =
            hyper::client::conn::http2::handshake(executor, io).await.unwrap();
        tokio::spawn(connection);
        let request = hyper::Request::get(format!("http://{address}/health/live"));
        let request = request.body(axum::body::Body::empty()).unwrap();
        client.send_request(request).await.unwrap().status()
    });
    assert_eq!(status, 200);
}

#[test]
fn a_body_that_does_not_come_is_a_timeout() {
    let served = Served::fresh(|config| config.limits.idle_ms = 300);
    served.db.create_collection("events", CollectionOptions::new()).unwrap();
    let mut stream = served.stream();
    let path = "/v1/collections/events/records";
    let headers = "host: localhost\r\ncontent-type: application/json\r\ncontent-length: 9";
    write!(stream, "POST {path} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b"HTTP/1.1 408");
}

#[test]
fn a_grpc_call_and_its_wait_for_a_lock_end_at_the_deadline_of_the_client() {
    let served = Served::fresh(|_| {});
    let options = CollectionOptions::new().revisions(true);
    let events = served.db.create_collection("events", options).unwrap();
    events.put("k", doc! { "n": 0 }, None).unwrap();
    let holder = served.db.begin(without_timeouts()).unwrap();
    holder.collection("events").put("k", doc! { "n": 1 }, None).unwrap();
    let mut body = b"\0\0\0\0\x11\x0a\x06events\x12\x01k\x1a\x04\x12\x02{}".to_vec();
    body[4] = (body.len() - 5) as u8;
    let address = served.address;
    let begun = Instant::now();
    let status = served.block_on(async move {
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let executor = hyper_util::rt::TokioExecutor::new();
        let io = hyper_util::rt::TokioIo::new(stream);
        let (mut client, connection) =
            hyper::client::conn::http2::handshake(executor, io).await.unwrap();
        tokio::spawn(connection);
        let request = hyper::Request::post(format!("http://{address}/blockdb.v1.BlockDB/Put"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("grpc-timeout", "300m")
            .body(axum::body::Body::from(body));
        let answer = client.send_request(request.unwrap()).await.unwrap();
        answer.headers()["grpc-status"].clone()
    });
    assert_eq!(status, "4", "DEADLINE_EXCEEDED");
    wait::until("the call waits no longer", || served.waiting_for_locks() == 0);
    // No setting changes the limit for the lock wait of a single write, which would also end this one.
    let lock_limit = Duration::from_millis(TransactionOptions::default().lock_timeout_ms);
    assert!(begun.elapsed() < lock_limit, "the call has waited after its deadline");
    // If the call still waited for the lock, it would write before the next call.
    holder.rollback();
    assert_eq!(events.put("k", doc! { "n": 2 }, Some(1)).unwrap().revision, 2);
}

#[test]
fn statistics_and_metrics_count_the_calls_that_wait_for_a_lock() {
    let served = Served::fresh(|_| {});
    let events = served.db.create_collection("events", Default::default()).unwrap();
    let client = Db::connect(&served.url).unwrap();
    let expect_waiting = |count: u32| {
        assert_eq!(client.stats().unwrap().waiting_for_locks, u64::from(count));
        assert_eq!(served.metric("blockdb_waiting_for_locks"), Some(f64::from(count)));
        let response = served.fetch("/v1/stats");
        let body = response.lines().last().unwrap();
        let stats: serde_json::Value = serde_json::from_str(body).unwrap();
        assert_eq!(stats["waiting_for_locks"], count);
    };
    let holder = served.db.begin(without_timeouts()).unwrap();
    holder.collection("events").insert(("held", doc! {})).unwrap();
    expect_waiting(0);
    let insert = std::thread::spawn(move || events.insert(("held", doc! {})));
    wait::until("the insert waits for the lock", || served.waiting_for_locks() > 0);
    expect_waiting(1);
    holder.rollback();
    insert.join().unwrap().unwrap();
    expect_waiting(0);
}

#[test]
fn reflection_lists_the_services_in_both_versions() {
    use tonic_reflection::pb::{v1, v1alpha};
    let served = Served::fresh(|_| {});
    let url = served.url.clone();
    let (newer, earlier) = served.block_on(async {
        let channel = tonic::transport::Channel::from_shared(url).unwrap().connect().await.unwrap();
        let mut client = v1::server_reflection_client::ServerReflectionClient::new(channel.clone());
        let request = v1::ServerReflectionRequest {
            host: String::new(),
            message_request: Some(v1::server_reflection_request::MessageRequest::ListServices(
                String::new(),
            )),
        };
        let newer = client.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
        let newer = newer.into_inner().message().await.unwrap().unwrap();
        let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(channel);
        let request = v1alpha::ServerReflectionRequest {
            host: String::new(),
            message_request: Some(
                v1alpha::server_reflection_request::MessageRequest::ListServices(String::new()),
            ),
        };
        let earlier = client.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
        (newer, earlier.into_inner().message().await.unwrap().unwrap())
    });
    for answer in [format!("{newer:?}"), format!("{earlier:?}")] {
        assert!(answer.contains("\"blockdb.v1.BlockDB\""), "{answer}");
        assert!(answer.contains("\"grpc.health.v1.Health\""), "{answer}");
        assert!(!answer.contains("blockdb.cluster"), "only nodes of a cluster serve it: {answer}");
    }
}

#[test]
fn a_disk_without_room_makes_the_server_unready_and_raises_the_alert() {
    let served = Served::fresh(|config| config.alerts.disk_free_bytes_min = i64::MAX as u64);
    let answer = served.fetch("/health/ready");
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    let body: serde_json::Value = serde_json::from_str(answer.lines().last().unwrap()).unwrap();
    assert_eq!(body["status"], "not_ready");
    assert_eq!(body["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(body["checks"]["disk_space"]["ok"], false);
    for check in ["read", "write", "verification"] {
        assert_eq!(body["checks"][check]["ok"], true, "{check}");
    }
    assert_eq!(body["alerts"][0]["alert"], "disk_space");
    let probed = served.fetch("/health/ready?exclude=disk_space");
    assert!(probed.starts_with("HTTP/1.1 200"), "{probed}");
    assert!(probed.contains(r#""alert":"disk_space""#), "{probed}");
    assert!(served.fetch("/health/live").starts_with("HTTP/1.1 200"));
    let figures = served.fetch("/metrics");
    assert!(figures.contains(r#"blockdb_alert{alert="disk_space",severity="critical"} 1"#));
}

#[test]
fn times_ahead_of_the_clock_are_reported_by_health_metrics_and_statistics() {
    // The last record in this database was written with a clock that was 100 years ahead.
    let ahead = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/ahead/db");
    let dir = tempfile::tempdir().unwrap();
    let copied = Command::new("cp").arg("-r").arg(ahead).arg(dir.path().join("data")).status();
    assert!(copied.unwrap().success());
    let served = Served::over(dir, |_| {});
    let answer = served.fetch("/health/ready");
    assert!(answer.starts_with("HTTP/1.1 200"), "writes continue: {answer}");
    assert!(answer.contains(r#""alert":"clock""#), "{answer}");
    assert!(answer.contains("days ahead of this machine's clock"), "{answer}");
    let figures = served.fetch("/metrics");
    let ahead_ms = figures.lines().find_map(|line| line.strip_prefix("blockdb_times_ahead_ms "));
    assert!(ahead_ms.unwrap().parse::<f64>().unwrap() > 0.0);
    let stats = served.fetch("/v1/stats");
    let stats: serde_json::Value = serde_json::from_str(stats.lines().last().unwrap()).unwrap();
    assert!(stats["times_ahead_ms"].as_i64().unwrap() > 0, "{stats}");
    assert!(stats["recovery"]["clock_ahead_ms"].as_i64().unwrap() < 0, "{stats}");
}

#[test]
fn a_flipped_byte_raises_an_alert_until_it_is_right_again_while_the_server_stays_ready() {
    let served = Served::fresh(|config| {
        config.health.interval_ms = 50;
        config.health.sample_interval_ms = 1;
    });
    let events = served.db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "note": "as it was written" })).unwrap();
    events.seal().unwrap();
    assert!(served.fetch("/health/ready").starts_with("HTTP/1.1 200"));
    assert_eq!(grpc_health(&served), ServingStatus::Serving);
    let id = events.describe().unwrap().id;
    let ledger = format!("data/collections/col_{id}/blockchain_000001.dat");
    let ledger = served.dir().join(ledger);
    let mut bytes = std::fs::read(&ledger).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&ledger, &bytes).unwrap();
    let answer = wait::until_ok("the alert is raised", || {
        let answer = served.fetch("/health/ready");
        if answer.contains(r#""alert":"integrity_failure""#) { Ok(answer) } else { Err(answer) }
    });
    assert!(answer.contains("blockchain_000001.dat"), "{answer}");
    // No other server could answer for the undamaged collections.
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert_eq!(grpc_health(&served), ServingStatus::Serving);

    bytes[middle] ^= 1;
    std::fs::write(&ledger, bytes).unwrap();
    wait::until_ok("the alert has ended", || {
        let answer = served.fetch("/health/ready");
        if answer.contains("integrity_failure") { Err(answer) } else { Ok(()) }
    });
}

/// Returns the first file in `dir` whose name begins with `prefix`, or the first file in the folder with such a name.
fn first_file(dir: &Path, prefix: &str) -> PathBuf {
    let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    let matching = entries.filter(|entry| entry.file_name().to_str().unwrap().starts_with(prefix));
    let first = matching.map(|entry| entry.path()).min();
    let first = first.unwrap_or_else(|| panic!("{} has no {prefix}", dir.display()));
    if first.is_dir() { first_file(&first, "") } else { first }
}

#[test]
fn a_flipped_bit_in_any_file_of_a_collection_is_reported_and_the_others_are_still_served() {
    // With this tuning, closing writes the tables and indexes of small collections too.
    let tuning = Tuning { close_flush_entries_min: 1, ..Tuning::for_memory(64 << 20) };
    let original = tempfile::tempdir().unwrap();
    let data = original.path().join("data");
    let db = Options::new().tuning(tuning).open(&data).unwrap();
    let damaged = db.create_collection("damaged", Default::default()).unwrap();
    damaged.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
    damaged.insert_many((0..600).map(|n| (format!("k-{n}"), doc! { "n": n }))).unwrap();
    damaged.checkpoint().unwrap();
    let folder = format!("col_{}", damaged.describe().unwrap().id);
    db.create_collection("other", Default::default()).unwrap().insert(("old", doc! {})).unwrap();
    db.close().unwrap();

    for kind in
        ["blockchain_", "tiles", "sstable_", "indexes", "MANIFEST", "checkpoint", "metadata.toml"]
    {
        let dir = tempfile::tempdir().unwrap();
        let copy = dir.path().join("data");
        assert!(Command::new("cp").arg("-r").arg(&data).arg(&copy).status().unwrap().success());
        let file = first_file(&copy.join("collections").join(&folder), kind);
        let mut bytes = std::fs::read(&file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        let mut served = Served::over(dir, |config| config.health.interval_ms = 200);

        // An alert names the file, also if the server has already rebuilt it.
        let names_file = |alert: &serde_json::Value| {
            let detail = alert["detail"].as_str().unwrap();
            detail.contains(&folder) && detail.contains(kind)
        };
        // The file for people is written again at each opening, without an alert.
        let is_rendered = kind == "metadata.toml";
        let answer = wait::until_ok(&format!("an alert names the file {kind}"), || {
            let answer = served.fetch("/health/ready");
            let body: serde_json::Value =
                serde_json::from_str(answer.lines().last().unwrap()).unwrap();
            let is_named = body["alerts"].as_array().unwrap().iter().any(names_file);
            if is_rendered || is_named { Ok(answer) } else { Err(answer) }
        });
        assert!(answer.starts_with("HTTP/1.1 200"), "{kind}: {answer}");

        let client = Db::connect(&served.url).unwrap();
        let other = client.collection("other");
        assert!(other.get("old").unwrap().is_some(), "{kind}");
        other.insert(("new", doc! {})).unwrap();
        assert_eq!(other.count().unwrap(), 2, "{kind}");
        client.close().unwrap();
        served.stop();
    }
}

/// Returns the gRPC health status, as a load balancer sees it.
fn grpc_health(served: &Served) -> ServingStatus {
    let answer = served.block_on(async {
        let channel = tonic::transport::Channel::from_shared(served.url.clone()).unwrap();
        let mut client = HealthClient::new(channel.connect().await.unwrap());
        client.check(HealthCheckRequest::default()).await.unwrap().into_inner()
    });
    answer.status()
}

#[test]
fn samples_report_no_fault_in_data_that_is_being_written_or_dropped() {
    let served = Served::fresh(|config| {
        config.health.interval_ms = 1;
        config.health.sample_interval_ms = 1;
        config.health.sample_records = 50;
    });
    let options =
        CollectionOptions::new().block_records(8).revisions(true).set("flush_bytes", 65_536);
    let is_enough = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for writer in 0..2 {
            let db = &served.db;
            let options = &options;
            let is_enough = &is_enough;
            scope.spawn(move || {
                for round in 0.. {
                    let name = format!("events-{writer}-{round}");
                    let events = db.create_collection(&name, options.clone()).unwrap();
                    events.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
                    for n in 0..300 {
                        events.put(&format!("k-{}", n % 50), doc! { "n": n }, None).unwrap();
                    }
                    if round % 2 == 0 {
                        db.drop_collection(&name, true).unwrap();
                    }
                    if is_enough.load(Ordering::Relaxed) {
                        break;
                    }
                }
            });
        }
        // The duration sets the amount of writes and samples.
        wait::let_time_pass(WRITING);
        let verified = wait::within(wait::TIMEOUT, || {
            served.metric("blockdb_verified_records_total").filter(|count| *count > 0.0).ok_or(())
        });
        is_enough.store(true, Ordering::Relaxed);
        assert!(verified.is_ok(), "no record was verified during the writes");
    });
    let answer = served.fetch("/health/ready");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert_eq!(served.metric("blockdb_verification_faults_total"), Some(0.0));
}

#[test]
fn the_server_ends_in_time_though_a_client_does_not_and_leaves_a_closed_database() {
    let mut served = Served::fresh(|config| {
        config.server.listen = ports::reserve_address();
        config.server.shutdown_ms = 300;
    });
    let events = served.db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let mut hanging = served.stream();
    write!(hanging, "POST /health/live HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n")
        .unwrap();
    let address = served.address;
    served.stop();
    assert!(TcpStream::connect(address).is_err());
    assert_eq!(served.db.stats().unwrap_err().code(), Code::Closed);
    let again = Db::open(served.dir().join("data")).unwrap();
    assert!(again.recovery().unwrap().clean);
    assert_eq!(again.collection("events").count().unwrap(), 1);
}

#[test]
fn a_reload_applies_the_settings_that_need_no_restart() {
    let served = Served::fresh(|_| {});
    let server = served.server();
    let mut config = config();
    assert_eq!(server.reconfigure(config.clone()).unwrap(), Vec::<String>::new());
    config.limits.connections_max = 1;
    config.server.memory_mb = 64;
    assert_eq!(server.reconfigure(config).unwrap(), ["server.memory_mb"]);
    let _only = served.stream();
    assert!(is_closed(&mut served.stream()), "the new cap is in force");
}

/// The names of all metrics in a text.
fn names(text: &str) -> Vec<&str> {
    let mut names: Vec<&str> = text
        .split(|char: char| !char.is_ascii_alphanumeric() && char != '_')
        .filter(|word| word.starts_with("blockdb_"))
        .collect();
    names.sort_unstable();
    names.dedup();
    names
}

#[test]
fn rules_and_dashboard_use_existing_metrics_and_few_collections_have_their_own() {
    let served = Served::fresh(|config| config.metrics.collections_max = 2);
    for (name, count) in [("large", 3), ("middle", 2), ("small", 1), ("smaller", 0)] {
        let collection = served.db.create_collection(name, Default::default()).unwrap();
        collection.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
        (0..count).for_each(|n| drop(collection.insert(doc! { "n": n }).unwrap()));
    }
    served.fetch("/health/ready");
    // A trailing slash is ignored.
    let figures = served.fetch("/metrics/");
    assert!(figures.contains("# EOF"), "{figures}");
    let of = |name: &str| {
        let figure = format!("blockdb_collection_records{{collection=\"{name}\"}} ");
        let line = figures.lines().find_map(|line| line.strip_prefix(&figure));
        line.map(|value| value.parse::<f64>().unwrap())
    };
    // The system collection is one of the two largest.
    assert!(of("_system").is_some() && of("(others)").is_some() && of("small").is_none());
    let there = names(&figures);
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operate");
    for file in ["alerts.yml", "dashboard.json"] {
        let text = std::fs::read_to_string(format!("{folder}/{file}")).unwrap();
        for name in names(&text) {
            // The first metric appears only after a lost connection. The others exist only in a cluster;
            // cli/tests/cluster/recovery.rs checks them.
            let late =
                name == "blockdb_connections_lost_total" || name.starts_with("blockdb_cluster_");
            assert!(late || there.contains(&name), "{file}: there is no {name}");
        }
    }
}

#[test]
fn scheduled_backups_are_made_shown_to_operators_and_started_by_clients() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("backup");
    let served = Served::fresh(|config| config.backup.place = place.to_str().unwrap().to_owned());
    // The next backup of the schedule is hours away.
    wait::until("the first backup is made", || served.metric("blockdb_backups_total") == Some(1.0));
    let health = served.fetch("/health/ready");
    assert!(health.contains(r#""failure":null"#) && health.contains(r#""last":"2"#), "{health}");

    served.db.collection("default").insert(("k", doc! {})).unwrap();
    let client = Db::connect(&served.url).unwrap();
    assert!(client.backup("").unwrap().blocks > 0);
    let state = client.stats().unwrap().backup.unwrap();
    assert!(state.failure.is_none() && state.last_at.as_ref() < Some(&state.next_at), "{state:?}");
    assert!(served.fetch("/metrics").contains("blockdb_backups_total 2"));
    let again = dir.path().join("again");
    blockdb::restore(&place, &again, &[]).unwrap();
    assert_eq!(Db::open(&again).unwrap().collection("default").count().unwrap(), 1);
}
