//! What a small durable insert costs the disk, as the system counts it for this process.

#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // A test reads the system's counters itself.

use blockdb::{Collection, CollectionOptions, Db, doc};

const INSERT_COUNT: u64 = 500;
const BYTES_PER_INSERT_MAX: u64 = 8 << 10;

/// Bytes that this process has had written to disks.
fn written_bytes() -> u64 {
    let counters = std::fs::read_to_string("/proc/self/io").unwrap();
    let line = counters.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap();
    line.parse().unwrap()
}

/// Inserts documents of 200 bytes one by one; returns the bytes written for each.
fn bytes_per_insert(events: &Collection) -> u64 {
    let before = written_bytes();
    for _ in 0..INSERT_COUNT {
        events.insert(doc! { "note": "x".repeat(190) }).unwrap();
    }
    (written_bytes() - before) / INSERT_COUNT
}

#[test]
fn a_small_durable_insert_writes_8_kib_at_most() {
    let _guard = crate::run_exclusively();
    // Folders for temporary files are often in memory, where nothing is counted.
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let db = Db::open(dir.path().join("data")).unwrap();
    // Blocks that end while it is counted would be counted, too.
    let options = CollectionOptions::new().set("seal_interval_ms", 600_000);
    let events = db.create_collection("events", options).unwrap();
    let fresh_log_bytes = bytes_per_insert(&events);
    println!("{fresh_log_bytes} bytes for each insert");
    assert!(
        fresh_log_bytes <= BYTES_PER_INSERT_MAX,
        "{fresh_log_bytes} bytes for each insert into a new log"
    );
    // Large writes leave larger units in the system's cache, and use up segments, which are used again.
    for _ in 0..60 {
        events.insert_many((0..1000).map(|_| doc! { "note": "x".repeat(400) })).unwrap();
    }
    db.wait_until_idle().unwrap();
    let after_bulk_load_bytes = bytes_per_insert(&events);
    println!("{after_bulk_load_bytes} bytes for each insert after a bulk load");
    assert!(
        after_bulk_load_bytes <= BYTES_PER_INSERT_MAX,
        "{after_bulk_load_bytes} bytes for each insert after a bulk load"
    );
    db.close().unwrap();
}
