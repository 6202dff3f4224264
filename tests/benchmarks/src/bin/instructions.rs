//! Runs a number of single inserts, reads or scanned records, so that a tool can count their instructions. Other
//! programs on the machine do not change this count, so it shows regressions that measured times would hide.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features \
//!     --features blockdb --bin instructions -- OPERATION COUNT
//! ```
//!
//! The operations are `insert`, `get` (records in the cache), `get-any` (most records are not in the cache), `scan`, and
//! `scan-100` (scans of 100 records from random keys, most of which are not in the cache).
//! The preparation is the same for each COUNT. So two runs with N and 2 N differ by the instructions of N operations.
//! `docs/internals/measuring.md` has the commands.
//!
//! Everything runs on one thread, with a simulated clock and random numbers from a seed. No background work runs during
//! the operations.

#[path = "../data.rs"]
#[allow(dead_code, reason = "it is shared with the comparison of engines")]
mod data;

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use blockdb::internals::disk::real::RealVfs;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::{Collection, Db, Document, Options, Record, Value, doc};
use data::{KeyOrder, RandomIndexes};

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const COLLECTION: &str = "bench";
const VALUE_FIELD: &str = "v";
/// Records in the database before the operations begin.
const RECORDS: u64 = 20_000;
/// With this budget, no background work becomes urgent before [`INSERTS_MAX`] records are inserted.
const MEMORY_MB: u64 = 1024;
const INSERTS_MAX: u64 = 200_000;
/// The smallest budget. Its cache has space for less than a quarter of the records.
const MEMORY_MB_MIN: u64 = 4;
const SEED: u64 = 7;
const START_US: i64 = 1_767_225_600_000_000;

fn main() -> Result<()> {
    let usage = "usage: instructions insert|get|get-any|scan|scan-100 COUNT";
    let mut arguments = std::env::args().skip(1);
    let operation = arguments.next().context(usage)?;
    let count: u64 = arguments.next().context(usage)?.parse().context(usage)?;
    let run = match &*operation {
        "insert" => insert,
        "get" | "get-any" => get_request,
        "scan" => scan,
        "scan-100" => scan_100,
        _ => bail!("{usage}"),
    };
    let is_uncached = matches!(&*operation, "get-any" | "scan-100");
    let memory_mb = if is_uncached { MEMORY_MB_MIN } else { MEMORY_MB };
    let folder = tempfile::tempdir_in(".")?;
    let path = folder.path().join("db");
    populate_database(&path)?;
    let db = open(&path, memory_mb)?;
    run(&db.collection(COLLECTION), count)?;
    // Closing would write the blocks and tables of the inserted records. This is background work.
    std::mem::forget(db);
    Ok(())
}

fn open(path: &Path, memory_mb: u64) -> Result<Db> {
    let host = Host::simulated(Arc::new(RealVfs::new()), SimClock::new(START_US), SEED);
    Ok(Options::new().memory_mb(memory_mb).host(host).open(path)?)
}

fn populate_database(path: &Path) -> Result<()> {
    let db = open(path, MEMORY_MB)?;
    let bench = db.create_collection(COLLECTION, Default::default())?;
    bench.insert_many((0..RECORDS).map(record))?;
    Ok(db.close()?)
}

fn key(index: u64) -> String {
    String::from_utf8(data::key(KeyOrder::Ascending, index).to_vec()).expect("keys are ASCII")
}

fn record(index: u64) -> (String, Document) {
    (key(index), doc! { VALUE_FIELD: Value::Binary(data::value(index).to_vec()) })
}

/// Reads the field of a record, as a program would do.
fn read_field(record: &Record) -> Result<()> {
    ensure!(
        record.document.get(VALUE_FIELD)?.is_some(),
        "record {:?} has lost its field",
        record.key
    );
    Ok(())
}

fn insert(bench: &Collection, count: u64) -> Result<()> {
    ensure!(count <= INSERTS_MAX, "COUNT is {count}; use at most {INSERTS_MAX} for inserts");
    for index in RECORDS..RECORDS + count {
        bench.insert(record(index))?;
    }
    Ok(())
}

/// Reads each record once to fill the cache, then `count` random records.
fn get_request(bench: &Collection, count: u64) -> Result<()> {
    for index in (0..RECORDS).chain(RandomIndexes::new(SEED, RECORDS).take(count as usize)) {
        read_field(&bench.get(&key(index))?.context("a record is missing")?)?;
    }
    Ok(())
}

/// Scans the collection once to fill the cache, then again until `count` more records are read.
fn scan(bench: &Collection, count: u64) -> Result<()> {
    let mut remaining_records = RECORDS + count;
    while remaining_records > 0 {
        for record in bench.scan(..).limit(remaining_records) {
            read_field(&record?)?;
            remaining_records -= 1;
        }
    }
    Ok(())
}

/// Reads `count` records in scans of 100 that begin at random keys, without a copy of the documents.
fn scan_100(bench: &Collection, count: u64) -> Result<()> {
    let mut remaining_records = count;
    for index in RandomIndexes::new(SEED, RECORDS - 100) {
        if remaining_records == 0 {
            break;
        }
        let limit = remaining_records.min(100);
        let mut read_count = 0;
        let first = key(index);
        bench.scan(first.as_str()..).limit(limit).for_each(|record| {
            read_count += u64::from(record.document.binary(VALUE_FIELD)?.is_some());
            Ok(())
        })?;
        ensure!(read_count == limit, "a scan returned {read_count} of {limit} records");
        remaining_records -= limit;
    }
    Ok(())
}
