//! A server that asks witnesses over loopback connections.

use std::net::TcpListener;
use std::path::Path;

use blockdb::internals::host::Host;
use blockdb::proof::{CheckOptions, VerifierKeys};
use blockdb::{Collection, Db, check_with, doc};
use blockdb_audit::witness::{Witness, WitnessOptions, verifier_keys};
use blockdb_test_support::{ports, wait};
use tokio::runtime::Runtime;

use crate::serving::{TestServer, UNREACHABLE_TIMEOUT_MS, test_config};

/// A witness in the folder `dir`, which accepts the logs of `keys`.
fn start_witness(runtime: &Runtime, dir: &Path, name: &str, keys: &str, listen: &str) -> Witness {
    let accepted_logs_file = dir.join(format!("{name}.logs"));
    std::fs::write(&accepted_logs_file, keys).unwrap();
    let options = WitnessOptions {
        dir: dir.join(name),
        name: Some(name.to_owned()),
        logs: accepted_logs_file.to_str().unwrap().to_owned(),
        listen: listen.to_owned(),
    };
    runtime.block_on(Witness::start(&options, &Host::real())).unwrap()
}

/// The setting for a witness: its URL and its Ed25519 key.
fn witness_setting(witness: &Witness) -> String {
    format!("http://{} {}", witness.address(), witness.verifier_keys()[0])
}

/// Signs the log, and waits until the witness `name` has cosigned the checkpoint.
fn wait_for_cosignature(collection: &Collection, name: &str) {
    collection.checkpoint().unwrap();
    let signature_prefix = format!("\u{2014} {name} ");
    wait::until(&format!("{name} has signed"), || {
        collection.last_checkpoint().unwrap().unwrap().contains(&signature_prefix)
    });
}

/// Starts a server that waits for each answer of a witness for at most `timeout_ms`.
fn serve(db: &Db, witnesses: Vec<String>, policy: &str, timeout_ms: u32) -> TestServer {
    let mut config = test_config();
    config.health.interval_ms = 100;
    config.witness.witnesses = witnesses;
    config.witness.policy = policy.to_owned();
    config.witness.timeout_ms = timeout_ms;
    TestServer::start_with_all_services(db, config)
}

#[test]
fn a_server_gets_cosignatures_also_after_a_restart_of_the_witness() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let keys = db.verifier_key().unwrap();
    let first = start_witness(&runtime, dir.path(), "w1.example", &keys, &ports::reserve_address());
    let address = first.address();
    let key = first.verifier_keys()[0].to_string();
    let mut server = serve(&db, vec![witness_setting(&first)], "all", UNREACHABLE_TIMEOUT_MS);
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    wait_for_cosignature(&events, "w1.example");

    runtime.block_on(first.stop());
    events.insert(("e-2", doc! { "n": 2 })).unwrap();
    events.checkpoint().unwrap();
    let restarted = start_witness(&runtime, dir.path(), "w1.example", &keys, &address.to_string());
    assert_eq!(restarted.verifier_keys()[0].to_string(), key);
    wait_for_cosignature(&events, "w1.example");

    let keys = VerifierKeys::parse(&format!("{keys}\n{key}\n")).unwrap();
    let options = CheckOptions { witnesses_min: 1, ..CheckOptions::default() };
    for record in ["e-1", "e-2"] {
        check_with(&events.prove(record).unwrap(), &keys, options).unwrap();
    }
    let checkpoint_response = server.http_get("/v1/collections/events/tlog/checkpoint");
    assert!(checkpoint_response.contains("w1.example"), "{checkpoint_response}");
    let metrics = server.http_get("/metrics");
    assert!(metrics.contains("blockdb_witness_cosignatures_total{witness=\"w1.example\"}"));
    server.stop();
}

/// Runs `check` with a server that has a good, a refusing, an absent and a slow witness. `check` also gets the collection
/// `events`, and the listener of the slow witness.
fn with_bad_witnesses(timeout_ms: u32, check: impl FnOnce(&TestServer, &Collection, &TcpListener)) {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let keys = db.verifier_key().unwrap();
    let good = start_witness(&runtime, dir.path(), "good.example", &keys, ports::ANY_PORT_ADDRESS);
    let foreign_log_key =
        "blockdb.example/orders+b47e2f55+AQOhB7/zzhC+HXDdGOdLwJln5NYwm6UNXx3chmQSVTG4";
    let refusing = start_witness(
        &runtime,
        dir.path(),
        "refusing.example",
        foreign_log_key,
        ports::ANY_PORT_ADDRESS,
    );
    // This listener never answers, and nothing listens at the address of the other one.
    let slow = TcpListener::bind(ports::ANY_PORT_ADDRESS).unwrap();
    let absent_address = ports::reserve_address();
    let key_of = |name: &str| {
        let keys = verifier_keys(&dir.path().join(name), Some(name));
        keys.unwrap()[0].to_string()
    };
    let witness_settings = vec![
        format!("http://{} {}", slow.local_addr().unwrap(), key_of("slow.example")),
        format!("http://{absent_address} {}", key_of("absent.example")),
        witness_setting(&refusing),
        witness_setting(&good),
    ];
    let mut server = serve(&db, witness_settings, "1 of 4", timeout_ms);
    events.insert(doc! {}).unwrap();
    events.checkpoint().unwrap();
    check(&server, &events, &slow);
    server.stop();
}

#[test]
fn slow_absent_and_refusing_witnesses_delay_no_write() {
    with_bad_witnesses(UNREACHABLE_TIMEOUT_MS, |_, events, slow| {
        // This request stays without a response until all writes have ended.
        slow.set_nonblocking(true).unwrap();
        let _request = wait::until_ok("the server asks the slow witness", || slow.accept());
        for round in 0..5 {
            for number in 0..50 {
                events.insert(doc! { "round": round, "n": number }).unwrap();
            }
            wait_for_cosignature(events, "good.example");
        }
    });
}

#[test]
fn slow_absent_and_refusing_witnesses_are_named() {
    with_bad_witnesses(1000, |server, events, _| {
        wait_for_cosignature(events, "good.example");
        wait::until("the alert names the witness", || {
            let health = server.http_get("/health/ready");
            health.contains("\"witness\"") && health.contains("refusing.example refuses")
        });
        for name in ["slow", "absent", "refusing"] {
            let metric = format!("blockdb_witness_failures_total{{witness=\"{name}.example\"}}");
            wait::until(&format!("{metric} has risen"), || server.metric(&metric) > Some(0.0));
        }
    });
}

#[test]
fn a_witness_that_hangs_does_not_delay_the_next_checkpoints_of_others() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let keys = db.verifier_key().unwrap();
    let good = ["w1.example", "w2.example"]
        .map(|name| start_witness(&runtime, dir.path(), name, &keys, ports::ANY_PORT_ADDRESS));
    let hanging = TcpListener::bind(ports::ANY_PORT_ADDRESS).unwrap();
    let key = verifier_keys(&dir.path().join("w3.example"), Some("w3.example")).unwrap();
    let hanging_setting = format!("http://{} {}", hanging.local_addr().unwrap(), key[0]);
    let witness_settings = good.iter().map(witness_setting).chain([hanging_setting]).collect();
    // It hangs for longer than the test waits.
    let mut server = serve(&db, witness_settings, "2 of 3", UNREACHABLE_TIMEOUT_MS);
    for number in 0..3 {
        events.insert(doc! { "n": number }).unwrap();
        for name in ["w1.example", "w2.example"] {
            wait_for_cosignature(&events, name);
        }
    }
    server.stop();
}
