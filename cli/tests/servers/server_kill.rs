//! Kills a server with SIGKILL under load, many times, while its clients retry. Every acknowledged write must exist
//! exactly once, and a feed must deliver each record exactly once.
//!
//! `BLOCKDB_KILLS` sets the number of kills (default 8), and `BLOCKDB_CLIENTS` the number of clients (default 32).

#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes and clocks.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockdb::internals::host::simulated::Dice;
use blockdb::{CollectionOptions, Db, VerifyOptions, doc};

use crate::shell::PATIENCE;
use crate::shell::server::Server;

fn variable(name: &str, default: u64) -> u64 {
    std::env::var(name).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

/// Number of clients that share a connection. Their inserts share gRPC calls.
const SHARING: u64 = 4;

/// Runs one client. It alternates between inserts without a key and new revisions of one key. Returns the number of
/// acknowledged writes of each kind.
fn write(db: &Db, client: u64, over: &AtomicBool) -> (u64, u64) {
    let (events, counters) = (db.collection("events"), db.collection("counters"));
    let (mut inserted, mut put) = (0, 0);
    while !over.load(Ordering::Relaxed) {
        events
            .insert(doc! { "client": client as i64, "n": inserted as i64 })
            .expect("repeated until it is done");
        inserted += 1;
        counters
            .put(&client.to_string(), doc! { "n": put as i64 }, Some(put))
            .expect("repeated, too");
        put += 1;
    }
    (inserted, put)
}

/// Connects to the server. Retries, because the server may be restarting.
fn connect(url: &str) -> Db {
    for _ in 0..2000 {
        match Db::connect(url) {
            Ok(db) => return db,
            Err(_) => std::thread::sleep(Duration::from_millis(10)),
        }
    }
    panic!("nobody answers at {url}");
}

#[test]
fn clients_of_a_killed_server_lose_nothing_and_do_nothing_twice() {
    let (kills, clients) = (variable("BLOCKDB_KILLS", 8), variable("BLOCKDB_CLIENTS", 32));
    let mut dice = Dice::new(variable("BLOCKDB_SEED", 1));
    let folder = tempfile::tempdir().unwrap();
    // Find a free port. The server uses the same one after each restart.
    let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let address = format!("127.0.0.1:{port}");
    let mut server = Server::start(folder.path(), &address);
    let url = server.url.clone();
    let db = connect(&url);
    db.create_collection("events", CollectionOptions::new()).unwrap();
    db.create_collection("counters", CollectionOptions::new().revisions(true)).unwrap();
    let over = AtomicBool::new(false);
    let dbs: Vec<Db> = (0..clients.div_ceil(SHARING)).map(|_| connect(&url)).collect();
    // The feed starts before the first record.
    let mut watch = db.collection("events").watch(None).unwrap();
    let (told, mut seen, _server) = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..clients)
            .map(|client| {
                scope.spawn({
                    let (db, over) = (&dbs[(client / SHARING) as usize], &over);
                    move || write(db, client, over)
                })
            })
            .collect();
        let watcher = scope.spawn({
            let (over, watch) = (&over, &mut watch);
            move || {
                let mut seen = Vec::new();
                loop {
                    let event = watch.next_within(Duration::from_millis(500)).expect("goes on");
                    match event {
                        Some(event) => seen.push(event.record.seq),
                        None if over.load(Ordering::Relaxed) => return seen,
                        None => {}
                    }
                }
            }
        });
        for _ in 0..kills {
            std::thread::sleep(Duration::from_millis(50 + dice.below(450)));
            server.kill();
            server = Server::start(folder.path(), &address);
        }
        std::thread::sleep(Duration::from_millis(300));
        over.store(true, Ordering::Relaxed);
        let told: Vec<_> = writers.into_iter().map(|writer| writer.join().unwrap()).collect();
        (told, watcher.join().unwrap(), server)
    });

    let mut found: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut seqs = Vec::new();
    for record in db.collection("events").changes(None, None).unwrap() {
        let record = record.unwrap();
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
    // The watcher ends at a pause, which can come before the last writes.
    while seen.last() < seqs.last() {
        let event = watch.next_within(PATIENCE).expect("the feed continues");
        seen.push(event.expect("the last records arrive").record.seq);
    }
    assert_eq!(seen, seqs, "a watcher missed something or saw it twice");
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
    assert!(report.is_clean(), "{:?}", report.faults);
    println!("{kills} kills, {clients} clients, {sum} writes, none lost, none doubled");
    assert!(sum > kills * clients, "they hardly wrote");
}
