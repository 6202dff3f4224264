//! Commands next to a program that does not share its folder. Each has all writes that were acknowledged before it, and no
//! record that is erased or has expired. `BLOCKDB_SEED` chooses the steps.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use blockdb::internals::host::simulated::SeededRng;
use blockdb::{CollectionOptions, Db, EraseOptions, doc};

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
