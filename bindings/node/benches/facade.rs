//! The calls of `node/benchmarks/calls.mjs` without JavaScript, with the same documents in the same order. The
//! difference between both results is the cost of the binding. Run it with `cargo bench -p blockdb-node`.
#![allow(clippy::disallowed_methods, reason = "it measures time")]

use std::hint::black_box;
use std::time::Instant;

use blockdb::{CollectionOptions, Db, Document, Durability, Options, Record, Result, doc};

const RECORD_COUNT: u64 = 200_000;
const SCAN_RUNS: usize = 5;

fn user_name(n: u64) -> String {
    format!("u{}", n * 7919 % 100_000)
}

/// A typical document of about 256 bytes of JSON.
fn document(n: u64) -> Document {
    doc! {
        "user": user_name(n),
        "action": "document.updated",
        "path": format!("/v1/projects/{n}/documents/{}", n * 31),
        "status": 200,
        "bytes": 1234 + n as i64,
        "durationMs": 12.5 + n as f64 / 7.0,
        "tags": ["web", "beta"],
        "client": { "ip": format!("192.168.7.{}", n % 255), "agent": "Mozilla/5.0 (X11; Linux x86_64)" },
        "ok": true,
        "note": null,
    }
}

fn key(n: u64) -> String {
    format!("k{:07}", n * 7919 % RECORD_COUNT)
}

fn measure_once(name: &str, count: u64, operation: impl FnMut() -> Result<()>) -> Result<()> {
    measure_median(name, 1, count, operation)
}

/// The median of several runs. The first runs are slower because of pending work from earlier writes.
fn measure_median(
    name: &str,
    runs: usize,
    count: u64,
    mut operation: impl FnMut() -> Result<()>,
) -> Result<()> {
    let mut durations_us = Vec::new();
    for _ in 0..runs {
        let started = Instant::now();
        operation()?;
        durations_us.push(started.elapsed().as_nanos() as f64 / count as f64 / 1000.0);
    }
    durations_us.sort_by(f64::total_cmp);
    println!("{name:<24} {:>8.2} us", durations_us[runs / 2]);
    Ok(())
}

fn main() -> Result<()> {
    let folder = std::env::temp_dir().join(format!("blockdb-facade-{}", std::process::id()));
    let db = open(&folder)?;
    let outcome = measure_calls(&db);
    db.close()?;
    std::fs::remove_dir_all(&folder)
        .map_err(|error| blockdb::Error::storage("remove folder", &folder, error))?;
    outcome
}

fn open(folder: &std::path::Path) -> Result<Db> {
    Options::new().durability(Durability::None).open(folder)
}

fn measure_calls(db: &Db) -> Result<()> {
    let single_inserts = db.create_collection("one", CollectionOptions::new())?;
    let bulk_inserts = db.create_collection("many", CollectionOptions::new())?;
    measure_once("insert", RECORD_COUNT, || {
        (0..RECORD_COUNT).try_for_each(|n| single_inserts.insert((key(n), document(n))).map(drop))
    })?;
    measure_once("get", RECORD_COUNT, || {
        (0..RECORD_COUNT)
            .try_for_each(|n| single_inserts.get(&key(n)).map(|record| drop(black_box(record))))
    })?;
    // These records fit into the processor's cache, so other programs that use memory have little influence.
    measure_once("get, 1,000 records", RECORD_COUNT, || {
        (0..RECORD_COUNT).try_for_each(|n| {
            single_inserts.get(&key(n % 1000)).map(|record| drop(black_box(record)))
        })
    })?;
    single_inserts.insert(("small", doc! { "n": 1 }))?;
    measure_once("get, one field", RECORD_COUNT, || {
        (0..RECORD_COUNT)
            .try_for_each(|_| single_inserts.get("small").map(|record| drop(black_box(record))))
    })?;
    single_inserts.create_index("by_user", &["user"], Default::default())?;
    measure_once("find, first", RECORD_COUNT / 10, || {
        let find = |n| single_inserts.find(doc! { "user": user_name(n) })?.first();
        (0..RECORD_COUNT / 10).try_for_each(|n| find(n).map(|record| drop(black_box(record))))
    })?;
    measure_once("insert_many", RECORD_COUNT, || {
        bulk_inserts.insert_many((0..RECORD_COUNT).map(|n| (key(n), document(n)))).map(drop)
    })?;
    measure_median("scan", SCAN_RUNS, RECORD_COUNT, || {
        bulk_inserts.scan(..).into_iter().try_for_each(|record| record.map(|r| drop(black_box(r))))
    })?;
    // JavaScript always decodes documents, so compare its scan with this one.
    measure_median("scan, as objects", SCAN_RUNS, RECORD_COUNT, || {
        let read = |record: Record| drop(black_box(record.document.to_object()));
        bulk_inserts.scan(..).into_iter().try_for_each(|record| record.map(read))
    })
}
