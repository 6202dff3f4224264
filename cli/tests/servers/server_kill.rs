//! Kills a server with SIGKILL under load, many times, while its clients retry. Every acknowledged write must exist
//! exactly once, and a feed must deliver each record exactly once.
//!
//! `BLOCKDB_KILLS` sets the number of kills (default 8), and `BLOCKDB_CLIENTS` the number of clients (default 32).

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes and clocks.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{CollectionOptions, ConnectOptions, Db, VerifyOptions, doc};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

fn env_u64(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Number of clients that share a connection. Their inserts share gRPC calls.
const CLIENTS_PER_CONNECTION: u64 = 4;
/// The key of the record that follows all records of the clients.
const LAST_KEY: &str = "last";

/// Runs one client. It alternates between inserts without a key and new revisions of one key. Returns the number of
/// acknowledged writes of each kind, and adds them to `acknowledged_count` meanwhile.
fn run_client(
    db: &Db,
    client_index: u64,
    acknowledged_count: &AtomicU64,
    should_stop: &AtomicBool,
) -> (u64, u64) {
    let events = db.collection("events");
    let counters = db.collection("counters");
    let mut insert_count = 0;
    let mut put_count = 0;
    while !should_stop.load(Ordering::Relaxed) {
        events
            .insert(doc! { "client": client_index as i64, "n": insert_count as i64 })
            .expect("repeated until it is done");
        insert_count += 1;
        counters
            .put(&client_index.to_string(), doc! { "n": put_count as i64 }, Some(put_count))
            .expect("repeated, too");
        put_count += 1;
        acknowledged_count.fetch_add(2, Ordering::Relaxed);
    }
    (insert_count, put_count)
}

/// Connects with a timeout that no restart of the server exceeds.
fn connect(url: &str) -> Db {
    ConnectOptions::new().timeout_ms(wait::TIMEOUT.as_millis() as u64).connect(url).unwrap()
}

#[test]
fn clients_of_a_killed_server_lose_nothing_and_do_nothing_twice() {
    let kill_count = env_u64("BLOCKDB_KILLS", 8);
    let client_count = env_u64("BLOCKDB_CLIENTS", 32);
    let mut rng = SeededRng::new(env_u64("BLOCKDB_SEED", 1));
    let folder = tempfile::tempdir().unwrap();
    let address = ports::reserve_address();
    let mut server = ServerProcess::start(folder.path(), &address);
    let url = server.url.clone();
    let db = connect(&url);
    db.create_collection("events", CollectionOptions::new()).unwrap();
    db.create_collection("counters", CollectionOptions::new().revisions(true)).unwrap();
    let should_stop = AtomicBool::new(false);
    let acknowledged_count = AtomicU64::new(0);
    let wait_for_writes = || {
        let before = acknowledged_count.load(Ordering::Relaxed);
        wait::until("the clients write", || {
            acknowledged_count.load(Ordering::Relaxed) > before + client_count
        });
    };
    let dbs: Vec<Db> =
        (0..client_count.div_ceil(CLIENTS_PER_CONNECTION)).map(|_| connect(&url)).collect();
    // The feed starts before the first record.
    let mut watch = db.collection("events").watch(None).unwrap();
    let (write_counts, watched_seqs, _server) = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..client_count)
            .map(|client_index| {
                let db = &dbs[(client_index / CLIENTS_PER_CONNECTION) as usize];
                let acknowledged_count = &acknowledged_count;
                let should_stop = &should_stop;
                scope.spawn(move || run_client(db, client_index, acknowledged_count, should_stop))
            })
            .collect();
        let watcher = scope.spawn(|| {
            let mut watched_seqs = Vec::new();
            loop {
                let event = watch.next_within(wait::TIMEOUT).expect("the feed continues");
                let record = event.expect("the next record arrives").into_record().unwrap();
                if record.key == LAST_KEY {
                    return watched_seqs;
                }
                watched_seqs.push(record.seq);
            }
        });
        for _ in 0..kill_count {
            wait_for_writes();
            // The moment of the kill is random.
            wait::let_time_pass(Duration::from_millis(rng.next_below(450)));
            server.kill();
            server = ServerProcess::start(folder.path(), &address);
        }
        wait_for_writes();
        should_stop.store(true, Ordering::Relaxed);
        let write_counts: Vec<_> =
            writers.into_iter().map(|writer| writer.join().unwrap()).collect();
        db.collection("events").insert((LAST_KEY, doc! {})).unwrap();
        (write_counts, watcher.join().unwrap(), server)
    });

    let mut numbers_by_client: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut seqs = Vec::new();
    for record in db.collection("events").revisions(None, None).unwrap() {
        let record = record.unwrap();
        if record.key == LAST_KEY {
            continue;
        }
        let field = |name| record.document.get(name).unwrap().unwrap().as_i64().unwrap() as u64;
        numbers_by_client.entry(field("client")).or_default().push(field("n"));
        seqs.push(record.seq);
    }
    let mut total_writes = 0;
    for (client_index, (insert_count, put_count)) in write_counts.into_iter().enumerate() {
        let stored_numbers = numbers_by_client.remove(&(client_index as u64)).unwrap_or_default();
        assert_eq!(
            stored_numbers,
            (0..insert_count).collect::<Vec<_>>(),
            "client {client_index}: lost or doubled"
        );
        let history = db.collection("counters").history(&client_index.to_string()).unwrap();
        assert_eq!(
            history.len() as u64,
            put_count,
            "client {client_index}: lost or doubled revisions"
        );
        total_writes += insert_count + put_count;
    }
    assert_eq!(watched_seqs, seqs, "a watcher missed something or saw it twice");
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    println!(
        "{kill_count} kills, {client_count} clients, {total_writes} writes, none lost, none doubled"
    );
    assert!(total_writes > kill_count * client_count, "they hardly wrote");
}
