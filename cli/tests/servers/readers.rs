//! Commands next to a program that does not share its folder. Each has all writes that were acknowledged before it, and no
//! record that is erased or has expired. `BLOCKDB_SEED` chooses the steps.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{CollectionOptions, Db, EraseOptions, Options, TransactionOptions, doc};

use crate::operator::open_with_clock_ahead;
use crate::shell::Shell;

/// The keys that a command prints.
fn printed_keys(shell: &Shell, arguments: &str) -> BTreeSet<String> {
    let records = shell.run_json(arguments, 0);
    records.iter().map(|record| record["key"].as_str().unwrap().to_owned()).collect()
}

fn check_commands(shell: &Shell, rng: &mut SeededRng, keys: &BTreeSet<String>) {
    match rng.next_below(4) {
        0 => assert_eq!(shell.run_ok("blockdb count events").trim(), keys.len().to_string()),
        1 => assert_eq!(printed_keys(shell, "scan events"), *keys),
        2 => assert_eq!(printed_keys(shell, "find events"), *keys),
        _ => assert_eq!(printed_keys(shell, "export events -"), *keys),
    }
}

#[test]
fn commands_have_all_acknowledged_writes_and_nothing_erased_or_expired() {
    let seed = std::env::var("BLOCKDB_SEED").map_or(1, |text| text.parse().unwrap());
    let mut rng = SeededRng::new(seed);
    let shell = Shell::new();
    // For the writer, these records stay young.
    let db = open_with_clock_ahead(&shell.path("data"), -3);
    let settings = CollectionOptions::new().set("retain_max_days", 1);
    let events = db.create_collection("events", settings).unwrap();
    events.insert_many(["expired", "held"].map(|key| (key, doc! {}))).unwrap();
    events.hold("case", &["held"], None).unwrap();
    let mut keys = BTreeSet::from(["held".to_owned()]);
    (0..4).for_each(|_| check_commands(&shell, &mut rng, &keys));
    db.close().unwrap();
    check_commands(&shell, &mut rng, &keys);

    let db = Db::open(shell.path("data")).unwrap();
    let events = db.collection("events");
    let noise = db.create_collection("noise", Default::default()).unwrap();
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        // These writes end blocks and extend the WAL while the commands read.
        scope.spawn(|| {
            let write = |_| noise.insert(doc! { "text": "x".repeat(200) }).map(drop).unwrap();
            (0..3000).take_while(|_| !is_done.load(Ordering::Relaxed)).for_each(write);
        });
        for step in 0..30 {
            let erasable = keys.iter().find(|key| *key != "held").cloned();
            match erasable.filter(|_| rng.chance(1, 3)) {
                Some(key) => {
                    let options = EraseOptions { reason: "asked".to_owned(), ..Default::default() };
                    assert!(events.erase(&[&key], &options).unwrap().is_removed);
                    keys.remove(&key);
                }
                None => {
                    keys.insert(events.insert((format!("e-{step}"), doc! {})).unwrap().key);
                }
            }
            check_commands(&shell, &mut rng, &keys);
        }
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn a_scan_and_a_transaction_continue_in_the_files_that_an_erasure_has_rewritten() {
    let shell = Shell::new();
    let lines = (0..3000).map(|n| format!("{{\"id\": \"k{n:04}\", \"text\": \"{n:0200}\"}}\n"));
    shell.write("in.jsonl", lines.collect::<String>());
    shell.run_ok("blockdb import events in.jsonl --key-field id");
    let db = Options::new().read_only(true).open(shell.path("data")).unwrap();
    let mut scan = db.collection("events").scan(..).iter().unwrap();
    scan.next().unwrap().unwrap();
    let transaction =
        db.begin(TransactionOptions { read_only: true, ..Default::default() }).unwrap();
    for key in ["k1500", "k2500"] {
        shell.run_ok(&format!("blockdb erase events {key} --reason asked --yes"));
        // Without its open file, the reader gets the new one.
        db.database().shard.env.file_pool.close_unused();
        assert!(transaction.collection("events").get("k2999").unwrap().is_some());
    }
    assert_eq!(scan.map(Result::unwrap).count(), 2997);
}

#[test]
fn a_reader_outlasts_writers_that_start_and_end() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events");
    let events =
        Options::new().read_only(true).open(shell.path("data")).unwrap().collection("events");
    std::thread::scope(|scope| {
        let writers = scope.spawn(|| {
            shell.run_ok("for n in $(seq 30); do blockdb insert events '{}' || exit; done")
        });
        let mut last_count = 0;
        while !writers.is_finished() {
            let count = events.count().unwrap();
            assert!(count >= std::mem::replace(&mut last_count, count));
        }
    });
    assert_eq!(events.count().unwrap(), 30);
}

#[test]
fn a_command_sets_its_hold_before_it_erases_expired_records() {
    let shell = Shell::new();
    let db = open_with_clock_ahead(&shell.path("data"), -3);
    let events =
        db.create_collection("events", CollectionOptions::new().set("retain_max_days", 1)).unwrap();
    events.insert_many(["expired", "held"].map(|key| (key, doc! {}))).unwrap();
    db.close().unwrap();
    shell.run_ok("blockdb hold set events case --key held");
    assert_eq!(printed_keys(&shell, "scan events"), BTreeSet::from(["held".to_owned()]));
    assert!(shell.run_ok("blockdb verify").contains("expired"));
}
