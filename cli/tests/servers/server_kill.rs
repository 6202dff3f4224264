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

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Number of clients that share a connection. Their inserts share gRPC calls.
const SHARING: u64 = 4;
/// The key of the record that follows all records of the clients.
const LAST_KEY: &str = "last";

/// Runs one client. It alternates between inserts without a key and new revisions of one key. Returns the number of
/// acknowledged writes of each kind, and adds them to `acknowledged` meanwhile.
fn write(db: &Db, client: u64, acknowledged: &AtomicU64, over: &AtomicBool) -> (u64, u64) {
    let events = db.collection("events");
    let counters = db.collection("counters");
    let mut inserted = 0;
    let mut put = 0;
    while !over.load(Ordering::Relaxed) {
        events
            .insert(doc! { "client": client as i64, "n": inserted as i64 })
            .expect("repeated until it is done");
        inserted += 1;
        counters
            .put(&client.to_string(), doc! { "n": put as i64 }, Some(put))
            .expect("repeated, too");
        put += 1;
        acknowledged.fetch_add(2, Ordering::Relaxed);
    }
    (inserted, put)
}

/// Connects with a timeout that no restart of the server exceeds.
fn connect(url: &str) -> Db {
    ConnectOptions::new().timeout_ms(wait::TIMEOUT.as_millis() as u64).connect(url).unwrap()
}

#[test]
fn clients_of_a_killed_server_lose_nothing_and_do_nothing_twice() {
    let kills = variable("BLOCKDB_KILLS", 8);
    let clients = variable("BLOCKDB_CLIENTS", 32);
    let mut dice = SeededRng::new(variable("BLOCKDB_SEED", 1));
    let folder = tempfile::tempdir().unwrap();
    let address = ports::reserve_address();
    let mut server = ServerProcess::start(folder.path(), &address);
    let url = server.url.clone();
    let db = connect(&url);
    db.create_collection("events", CollectionOptions::new()).unwrap();
    db.create_collection("counters", CollectionOptions::new().revisions(true)).unwrap();
    let over = AtomicBool::new(false);
    let acknowledged = AtomicU64::new(0);
    let wait_for_writes = || {
        let before = acknowledged.load(Ordering::Relaxed);
        wait::until("the clients write", || {
            acknowledged.load(Ordering::Relaxed) > before + clients
        });
    };
    let dbs: Vec<Db> = (0..clients.div_ceil(SHARING)).map(|_| connect(&url)).collect();
    // The feed starts before the first record.
    let mut watch = db.collection("events").watch(None).unwrap();
    let (told, seen, _server) = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..clients)
            .map(|client| {
                let db = &dbs[(client / SHARING) as usize];
                let acknowledged = &acknowledged;
                let over = &over;
                scope.spawn(move || write(db, client, acknowledged, over))
            })
            .collect();
        let watcher = scope.spawn(|| {
            let mut seen = Vec::new();
            loop {
                let event = watch.next_within(wait::TIMEOUT).expect("the feed continues");
                let record = event.expect("the next record arrives").record;
                if record.key == LAST_KEY {
                    return seen;
                }
                seen.push(record.seq);
            }
        });
        for _ in 0..kills {
            wait_for_writes();
            // The moment of the kill is random.
            wait::let_time_pass(Duration::from_millis(dice.below(450)));
            server.kill();
            server = ServerProcess::start(folder.path(), &address);
        }
        wait_for_writes();
        over.store(true, Ordering::Relaxed);
        let told: Vec<_> = writers.into_iter().map(|writer| writer.join().unwrap()).collect();
        db.collection("events").insert((LAST_KEY, doc! {})).unwrap();
        (told, watcher.join().unwrap(), server)
    });

    let mut found: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut seqs = Vec::new();
    for record in db.collection("events").changes(None, None).unwrap() {
        let record = record.unwrap();
        if record.key == LAST_KEY {
            continue;
        }
        let field = |name| record.document.get(name).unwrap().unwrap().as_i64().unwrap() as u64;
        found.entry(field("client")).or_default().push(field("n"));
        seqs.push(record.seq);
    }
    let mut sum = 0;
    for (client, (inserted, put)) in told.into_iter().enumerate() {
        let mine = found.remove(&(client as u64)).unwrap_or_default();
        assert_eq!(mine, (0..inserted).collect::<Vec<_>>(), "client {client}: lost or doubled");
        let history = db.collection("counters").history(&client.to_string()).unwrap();
        assert_eq!(history.len() as u64, put, "client {client}: lost or doubled revisions");
        sum += inserted + put;
    }
    assert_eq!(seen, seqs, "a watcher missed something or saw it twice");
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    println!("{kills} kills, {clients} clients, {sum} writes, none lost, none doubled");
    assert!(sum > kills * clients, "they hardly wrote");
}
