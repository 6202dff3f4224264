//! Tests the operation of a server over real connections: connection limits, slow clients, health checks, metrics and
//! shutdown. Only the timeouts that a test is about are short.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use blockdb::api::access::{AccessRequest, NewTenant};
use blockdb::{
    Code, CollectionOptions, Db, IndexOptions, Options, TransactionOptions, Tuning, doc,
};
use blockdb_test_support::{ports, wait};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use crate::serving::{TestServer, test_config, tx_options_without_timeouts};

/// How long records are written while the server verifies samples.
const WRITE_DURATION: Duration = Duration::from_secs(2);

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
    let server =
        TestServer::start_with_new_db(|config| config.limits.connections_per_address_max = 3);
    let mut open_connections: Vec<TcpStream> = (0..3).map(|_| server.connect_tcp()).collect();
    for stream in &mut open_connections {
        write!(stream, "GET /health/live HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        assert!(stream.read(&mut [0; 512]).unwrap() > 0);
    }
    assert!(is_closed(&mut server.connect_tcp()), "the fourth connection");
    let refusal = server.fetch_if_open("/health/live");
    assert!(
        refusal.contains("503") && refusal.contains("connections_per_address_max"),
        "{refusal}"
    );
    open_connections.pop();
    // The server needs a moment to notice a closed connection. This also applies to the connections of these requests.
    let get = |path: &str| {
        wait::until_ok("the free place is given again", || {
            let response = server.fetch_if_open(path);
            if response.contains("200 OK") { Ok(response) } else { Err(response) }
        })
    };
    get("/health/live");
    let metrics = get("/metrics");
    assert!(metrics.contains(r#"connections_lost_total{reason="too_many_of_address"}"#));
}

impl TestServer {
    /// Like [`TestServer::http_get`], but the server may close the connection without a response.
    fn fetch_if_open(&self, path: &str) -> String {
        let mut stream = self.connect_tcp();
        let mut response = String::new();
        let _ =
            write!(stream, "GET {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n");
        let _ = stream.read_to_string(&mut response);
        response
    }
}

/// Waits until the server has counted `count` connections that it has closed for `reason`, and checks that there are no more.
fn expect_lost_connections(server: &TestServer, reason: &str, count: f64) {
    // The short timeouts must not end the connections that fetch the metric.
    server.server().reconfigure(test_config()).unwrap();
    let name = format!("blockdb_connections_lost_total{{reason=\"{reason}\"}}");
    // A connection is counted after its shutdown.
    wait::until("the connections are counted", || server.metric(&name) >= Some(count));
    assert_eq!(server.metric(&name), Some(count));
}

#[test]
fn slow_and_silent_clients_are_given_up_while_others_are_served() {
    let server = TestServer::start_with_new_db(|config| {
        config.limits.header_read_ms = 300;
        config.limits.idle_ms = 1500;
    });
    let started_at = Instant::now();
    // `silent` sends nothing. `slow` does not finish its header. `quiet` sends one request and then nothing.
    let mut silent = server.connect_tcp();
    let mut quiet = server.connect_tcp();
    write!(quiet, "GET /health/live HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
    let mut slow = server.connect_tcp();
    write!(slow, "GET /health/live HTTP/1.1\r\nhost: ").unwrap();
    let trickle_stream = slow.try_clone().unwrap();
    let trickle_thread = std::thread::spawn(move || {
        // Single bytes must not extend the time for the header.
        wait::until("the server closes the connection", || {
            (&trickle_stream).write_all(b"x").is_err()
        });
    });
    assert!(server.http_get("/health/live").contains("200 OK"));
    assert!(is_closed(&mut silent) && is_closed(&mut slow));
    let slow_ms = started_at.elapsed().as_millis();
    assert!(is_closed(&mut quiet));
    let quiet_ms = started_at.elapsed().as_millis();
    assert!(slow_ms >= 300 && quiet_ms >= 1500, "given up after {slow_ms} and {quiet_ms} ms");
    trickle_thread.join().unwrap();
    expect_lost_connections(&server, "slow_header", 2.0);
}

#[test]
fn a_client_that_never_reads_its_answers_is_disconnected() {
    let server = TestServer::start_with_new_db(|config| config.limits.idle_ms = 500);
    let mut non_reading_client = server.connect_tcp();
    non_reading_client.set_write_timeout(Some(wait::TIMEOUT)).unwrap();
    // These are far more requests than the buffers of a connection hold.
    let request = b"GET /metrics HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let write_error = (0..5_000_000).find_map(|_| non_reading_client.write_all(request).err());
    let write_error = write_error.expect("the server stops reading requests");
    let disconnect_kinds = [ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
    assert!(disconnect_kinds.contains(&write_error.kind()), "{write_error}");
    expect_lost_connections(&server, "unread_answer", 1.0);
}

#[test]
fn http_2_is_served_on_the_same_port() {
    let server = TestServer::start_with_new_db(|_| {});
    let address = server.address;
    let status = server.block_on(async move {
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
    let server = TestServer::start_with_new_db(|config| config.limits.idle_ms = 300);
    server.db.create_collection("events", CollectionOptions::new()).unwrap();
    let mut stream = server.connect_tcp();
    let path = "/v1/collections/events/records";
    let headers = "host: localhost\r\ncontent-type: application/json\r\ncontent-length: 9";
    write!(stream, "POST {path} HTTP/1.1\r\n{headers}\r\n\r\n").unwrap();
    let mut response = [0; 12];
    stream.read_exact(&mut response).unwrap();
    assert_eq!(&response, b"HTTP/1.1 408");
}

#[test]
fn a_grpc_call_and_its_wait_for_a_lock_end_at_the_deadline_of_the_client() {
    let server = TestServer::start_with_new_db(|_| {});
    let options = CollectionOptions::new().revisions(true);
    let events = server.db.create_collection("events", options).unwrap();
    events.put("k", doc! { "n": 0 }, None).unwrap();
    let blocking_tx = server.db.begin(tx_options_without_timeouts()).unwrap();
    blocking_tx.collection("events").put("k", doc! { "n": 1 }, None).unwrap();
    let mut body = b"\0\0\0\0\x11\x0a\x06events\x12\x01k\x1a\x04\x12\x02{}".to_vec();
    body[4] = (body.len() - 5) as u8;
    let address = server.address;
    let started_at = Instant::now();
    let status = server.block_on(async move {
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
        let response = client.send_request(request.unwrap()).await.unwrap();
        response.headers()["grpc-status"].clone()
    });
    assert_eq!(status, "4", "DEADLINE_EXCEEDED");
    wait::until("the call waits no longer", || server.lock_waiter_count() == 0);
    // No setting changes the limit for the lock wait of a single write, which would also end this one.
    let lock_limit = Duration::from_millis(TransactionOptions::default().lock_timeout_ms);
    assert!(started_at.elapsed() < lock_limit, "the call has waited after its deadline");
    // If the call still waited for the lock, it would write before the next call.
    blocking_tx.rollback();
    assert_eq!(events.put("k", doc! { "n": 2 }, Some(1)).unwrap().revision, 2);
}

#[test]
fn statistics_and_metrics_count_the_calls_that_wait_for_a_lock() {
    let server = TestServer::start_with_new_db(|_| {});
    let events = server.db.create_collection("events", Default::default()).unwrap();
    let client = Db::connect(&server.url).unwrap();
    let expect_waiting = |count: u32| {
        assert_eq!(client.stats().unwrap().waiting_for_locks, u64::from(count));
        assert_eq!(server.metric("blockdb_waiting_for_locks"), Some(f64::from(count)));
        let response = server.http_get("/v1/stats");
        let body = response.lines().last().unwrap();
        let stats: serde_json::Value = serde_json::from_str(body).unwrap();
        assert_eq!(stats["waiting_for_locks"], count);
    };
    let blocking_tx = server.db.begin(tx_options_without_timeouts()).unwrap();
    blocking_tx.collection("events").insert(("held", doc! {})).unwrap();
    expect_waiting(0);
    let insert = std::thread::spawn(move || events.insert(("held", doc! {})));
    wait::until("the insert waits for the lock", || server.lock_waiter_count() > 0);
    expect_waiting(1);
    blocking_tx.rollback();
    insert.join().unwrap().unwrap();
    expect_waiting(0);
}

#[test]
fn reflection_lists_the_services_in_both_versions() {
    use tonic_reflection::pb::{v1, v1alpha};
    let server = TestServer::start_with_new_db(|_| {});
    let url = server.url.clone();
    let (v1_response, v1alpha_response) = server.block_on(async {
        let channel = tonic::transport::Channel::from_shared(url).unwrap().connect().await.unwrap();
        let mut client = v1::server_reflection_client::ServerReflectionClient::new(channel.clone());
        let request = v1::ServerReflectionRequest {
            host: String::new(),
            message_request: Some(v1::server_reflection_request::MessageRequest::ListServices(
                String::new(),
            )),
        };
        let v1_response =
            client.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
        let v1_response = v1_response.into_inner().message().await.unwrap().unwrap();
        let mut client = v1alpha::server_reflection_client::ServerReflectionClient::new(channel);
        let request = v1alpha::ServerReflectionRequest {
            host: String::new(),
            message_request: Some(
                v1alpha::server_reflection_request::MessageRequest::ListServices(String::new()),
            ),
        };
        let v1alpha_response =
            client.server_reflection_info(tokio_stream::iter([request])).await.unwrap();
        (v1_response, v1alpha_response.into_inner().message().await.unwrap().unwrap())
    });
    for response in [format!("{v1_response:?}"), format!("{v1alpha_response:?}")] {
        assert!(response.contains("\"blockdb.v1.BlockDB\""), "{response}");
        assert!(response.contains("\"grpc.health.v1.Health\""), "{response}");
        assert!(
            !response.contains("blockdb.cluster"),
            "only nodes of a cluster serve it: {response}"
        );
    }
}

#[test]
fn a_disk_without_room_makes_the_server_unready_and_raises_the_alert() {
    let server =
        TestServer::start_with_new_db(|config| config.alerts.disk_free_bytes_min = i64::MAX as u64);
    let response = server.http_get("/health/ready");
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    let body: serde_json::Value = serde_json::from_str(response.lines().last().unwrap()).unwrap();
    assert_eq!(body["status"], "not_ready");
    assert_eq!(body["version"], env!("CARGO_PKG_VERSION"));
    assert_eq!(body["checks"]["disk_space"]["ok"], false);
    for check in ["read", "write", "verification"] {
        assert_eq!(body["checks"][check]["ok"], true, "{check}");
    }
    assert_eq!(body["alerts"][0]["alert"], "disk_space");
    let response_without_disk_check = server.http_get("/health/ready?exclude=disk_space");
    assert!(
        response_without_disk_check.starts_with("HTTP/1.1 200"),
        "{response_without_disk_check}"
    );
    assert!(
        response_without_disk_check.contains(r#""alert":"disk_space""#),
        "{response_without_disk_check}"
    );
    assert!(server.http_get("/health/live").starts_with("HTTP/1.1 200"));
    let metrics = server.http_get("/metrics");
    assert!(metrics.contains(r#"blockdb_alert{alert="disk_space",severity="critical"} 1"#));
}

#[test]
fn times_ahead_of_the_clock_are_reported_by_health_metrics_and_statistics() {
    // The last record in this database was written with a clock that was 100 years ahead.
    let fixture_path = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/ahead/db");
    let dir = tempfile::tempdir().unwrap();
    let copied =
        Command::new("cp").arg("-r").arg(fixture_path).arg(dir.path().join("data")).status();
    assert!(copied.unwrap().success());
    let server = TestServer::start_in_dir(dir, |_| {});
    let response = server.http_get("/health/ready");
    assert!(response.starts_with("HTTP/1.1 200"), "writes continue: {response}");
    assert!(response.contains(r#""alert":"clock""#), "{response}");
    assert!(response.contains("days ahead of this machine's clock"), "{response}");
    let metrics = server.http_get("/metrics");
    let ahead_ms = metrics.lines().find_map(|line| line.strip_prefix("blockdb_times_ahead_ms "));
    assert!(ahead_ms.unwrap().parse::<f64>().unwrap() > 0.0);
    let stats = server.http_get("/v1/stats");
    let stats: serde_json::Value = serde_json::from_str(stats.lines().last().unwrap()).unwrap();
    assert!(stats["times_ahead_ms"].as_i64().unwrap() > 0, "{stats}");
    assert!(stats["recovery"]["clock_ahead_ms"].as_i64().unwrap() < 0, "{stats}");
}

#[test]
fn a_flipped_byte_raises_an_alert_until_it_is_right_again_while_the_server_stays_ready() {
    let server = TestServer::start_with_new_db(|config| {
        config.health.interval_ms = 50;
        config.health.sample_interval_ms = 1;
    });
    let events = server.db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "note": "as it was written" })).unwrap();
    events.seal().unwrap();
    assert!(server.http_get("/health/ready").starts_with("HTTP/1.1 200"));
    assert_eq!(grpc_health(&server), ServingStatus::Serving);
    let id = events.describe().unwrap().id;
    let ledger_name = format!("data/collections/col_{id}/blockchain_000001.dat");
    let ledger_path = server.dir().join(ledger_name);
    let mut bytes = std::fs::read(&ledger_path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&ledger_path, &bytes).unwrap();
    let response = wait::until_ok("the alert is raised", || {
        let response = server.http_get("/health/ready");
        if response.contains(r#""alert":"integrity_failure""#) {
            Ok(response)
        } else {
            Err(response)
        }
    });
    assert!(response.contains("blockchain_000001.dat"), "{response}");
    // No other server could answer for the undamaged collections.
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert_eq!(grpc_health(&server), ServingStatus::Serving);

    bytes[middle] ^= 1;
    std::fs::write(&ledger_path, bytes).unwrap();
    wait::until_ok("the alert has ended", || {
        let response = server.http_get("/health/ready");
        if response.contains("integrity_failure") { Err(response) } else { Ok(()) }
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
    let collection_folder = format!("col_{}", damaged.describe().unwrap().id);
    db.create_collection("other", Default::default()).unwrap().insert(("old", doc! {})).unwrap();
    db.close().unwrap();

    for file_prefix in
        ["blockchain_", "tiles", "sstable_", "indexes", "MANIFEST", "checkpoint", "metadata.toml"]
    {
        let dir = tempfile::tempdir().unwrap();
        let copy = dir.path().join("data");
        assert!(Command::new("cp").arg("-r").arg(&data).arg(&copy).status().unwrap().success());
        let file = first_file(&copy.join("collections").join(&collection_folder), file_prefix);
        let mut bytes = std::fs::read(&file).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        let mut server = TestServer::start_in_dir(dir, |config| config.health.interval_ms = 200);

        // An alert names the file, also if the server has already rebuilt it.
        let names_file = |alert: &serde_json::Value| {
            let detail = alert["detail"].as_str().unwrap();
            detail.contains(&collection_folder) && detail.contains(file_prefix)
        };
        // The file for people is written again at each opening, without an alert.
        let is_regenerated = file_prefix == "metadata.toml";
        let response = wait::until_ok(&format!("an alert names the file {file_prefix}"), || {
            let response = server.http_get("/health/ready");
            let body: serde_json::Value =
                serde_json::from_str(response.lines().last().unwrap()).unwrap();
            let is_named = body["alerts"].as_array().unwrap().iter().any(names_file);
            if is_regenerated || is_named { Ok(response) } else { Err(response) }
        });
        assert!(response.starts_with("HTTP/1.1 200"), "{file_prefix}: {response}");

        let client = Db::connect(&server.url).unwrap();
        let other = client.collection("other");
        assert!(other.get("old").unwrap().is_some(), "{file_prefix}");
        other.insert(("new", doc! {})).unwrap();
        assert_eq!(other.count().unwrap(), 2, "{file_prefix}");
        client.close().unwrap();
        server.stop();
    }
}

/// Returns the gRPC health status, as a load balancer sees it.
fn grpc_health(server: &TestServer) -> ServingStatus {
    let response = server.block_on(async {
        let channel = tonic::transport::Channel::from_shared(server.url.clone()).unwrap();
        let mut client = HealthClient::new(channel.connect().await.unwrap());
        client.check(HealthCheckRequest::default()).await.unwrap().into_inner()
    });
    response.status()
}

#[test]
fn samples_report_no_fault_in_data_that_is_being_written_or_dropped() {
    let server = TestServer::start_with_new_db(|config| {
        config.health.interval_ms = 1;
        config.health.sample_interval_ms = 1;
        config.health.sample_records = 50;
    });
    let options =
        CollectionOptions::new().block_records(8).revisions(true).set("flush_bytes", 65_536);
    let should_stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for writer in 0..2 {
            let db = &server.db;
            let options = &options;
            let should_stop = &should_stop;
            scope.spawn(move || {
                for round in 0.. {
                    let name = format!("events-{writer}-{round}");
                    let events = db.create_collection(&name, options.clone()).unwrap();
                    events.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
                    for n in 0..300 {
                        events.put(&format!("k-{}", n % 50), doc! { "n": n }, None).unwrap();
                    }
                    if round % 2 == 0 {
                        // The flag also purges the collection: its documents are deleted at once.
                        db.drop_collection(&name, true).unwrap();
                    }
                    if should_stop.load(Ordering::Relaxed) {
                        break;
                    }
                }
            });
        }
        // The duration sets the amount of writes and samples.
        wait::let_time_pass(WRITE_DURATION);
        let verified = wait::retry_within(wait::TIMEOUT, || {
            server.metric("blockdb_verified_records_total").filter(|count| *count > 0.0).ok_or(())
        });
        should_stop.store(true, Ordering::Relaxed);
        assert!(verified.is_ok(), "no record was verified during the writes");
    });
    let response = server.http_get("/health/ready");
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    assert_eq!(server.metric("blockdb_verification_faults_total"), Some(0.0));
}

#[test]
fn the_server_ends_in_time_though_a_client_does_not_and_leaves_a_closed_database() {
    let mut server = TestServer::start_with_new_db(|config| {
        config.server.listen = ports::reserve_address();
        config.server.shutdown_ms = 300;
    });
    let events = server.db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let mut hanging = server.connect_tcp();
    write!(hanging, "POST /health/live HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n")
        .unwrap();
    let address = server.address;
    server.stop();
    assert!(TcpStream::connect(address).is_err());
    assert_eq!(server.db.stats().unwrap_err().code(), Code::Closed);
    let reopened = Db::open(server.dir().join("data")).unwrap();
    assert!(reopened.recovery().unwrap().clean);
    assert_eq!(reopened.collection("events").count().unwrap(), 1);
}

#[test]
fn a_reload_applies_the_settings_that_need_no_restart() {
    let test_server = TestServer::start_with_new_db(|_| {});
    let server = test_server.server();
    let mut config = test_config();
    assert_eq!(server.reconfigure(config.clone()).unwrap(), Vec::<String>::new());
    config.limits.connections_max = 1;
    config.server.memory_mb = 64;
    assert_eq!(server.reconfigure(config).unwrap(), ["server.memory_mb"]);
    let _only_connection = test_server.connect_tcp();
    assert!(is_closed(&mut test_server.connect_tcp()), "the new cap is in force");
}

/// The names of all metrics in a text.
fn metric_names(text: &str) -> Vec<&str> {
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
    let server = TestServer::start_with_new_db(|config| config.metrics.collections_max = 2);
    for (name, count) in [("large", 3), ("middle", 2), ("small", 1), ("smaller", 0)] {
        let collection = server.db.create_collection(name, Default::default()).unwrap();
        collection.create_index("by_n", &["n"], IndexOptions::default()).unwrap();
        (0..count).for_each(|n| drop(collection.insert(doc! { "n": n }).unwrap()));
    }
    let tenant = NewTenant { name: "acme".to_owned(), ..NewTenant::default() };
    server.db.manage_access(&AccessRequest::SetTenant(tenant)).unwrap();
    server.http_get("/health/ready");
    // A trailing slash is ignored.
    let metrics = server.http_get("/metrics/");
    assert!(metrics.contains("# EOF"), "{metrics}");
    let record_count_of = |name: &str| {
        let metric_prefix = format!("blockdb_collection_records{{collection=\"{name}\"}} ");
        let line = metrics.lines().find_map(|line| line.strip_prefix(&metric_prefix));
        line.map(|value| value.parse::<f64>().unwrap())
    };
    // The system collection is one of the two largest.
    assert!(
        record_count_of("_system").is_some()
            && record_count_of("(others)").is_some()
            && record_count_of("small").is_none()
    );
    let page = include_str!("../../../docs/reference/metrics.md");
    for description in metrics.lines().filter_map(|line| line.strip_prefix("# HELP ")) {
        let (name, _) = description.split_once(' ').unwrap();
        assert!(page.contains(&format!("| `{name}` |")), "the page of metrics lacks {name}");
    }
    let exported_names = metric_names(&metrics);
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operate");
    for file in ["alerts.yml", "dashboard.json"] {
        let text = std::fs::read_to_string(format!("{folder}/{file}")).unwrap();
        for name in metric_names(&text) {
            // The first metric appears only after a lost connection. The others exist only in a cluster;
            // cli/tests/cluster/recovery.rs checks them.
            let is_conditional =
                name == "blockdb_connections_lost_total" || name.starts_with("blockdb_cluster_");
            assert!(is_conditional || exported_names.contains(&name), "{file}: there is no {name}");
        }
    }
}

#[test]
fn scheduled_backups_are_made_shown_to_operators_and_started_by_clients() {
    let dir = tempfile::tempdir().unwrap();
    let backup_dir = dir.path().join("backup");
    let server = TestServer::start_with_new_db(|config| {
        config.backup.place = backup_dir.to_str().unwrap().to_owned()
    });
    // The next backup of the schedule is hours away.
    wait::until("the first backup is made", || server.metric("blockdb_backups_total") == Some(1.0));
    let health = server.http_get("/health/ready");
    assert!(health.contains(r#""failure":null"#) && health.contains(r#""last":"2"#), "{health}");

    server.db.collection("default").insert(("k", doc! {})).unwrap();
    let client = Db::connect(&server.url).unwrap();
    assert!(client.backup("").unwrap().blocks > 0);
    let backup_status = client.stats().unwrap().backup.unwrap();
    assert!(
        backup_status.failure.is_none()
            && backup_status.last_at.as_ref() < Some(&backup_status.next_at),
        "{backup_status:?}"
    );
    assert!(server.http_get("/metrics").contains("blockdb_backups_total 2"));
    let restore_dir = dir.path().join("again");
    blockdb_storage::restore(
        &blockdb::Options::new(),
        &backup_dir,
        &restore_dir,
        &Default::default(),
    )
    .unwrap();
    assert_eq!(Db::open(&restore_dir).unwrap().collection("default").count().unwrap(), 1);
}
