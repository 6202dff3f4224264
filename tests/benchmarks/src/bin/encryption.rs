//! The cost of encryption at rest. Durable inserts and scans run in a plain and in an encrypted database, which take turns.
//! The program prints the speed of both and their ratio.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features --features blockdb \
//!     --bin encryption [RECORDS] [SECONDS] [NAME]
//! ```
//!
//! With NAME, only the workloads whose names end with it run. Each run opens the database again.

#[path = "../data.rs"]
#[allow(dead_code, reason = "it is shared with the comparison of engines")]
mod data;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use blockdb::{Db, Document, MasterKey, Options, Scan, Value, doc};
use data::{Numbers, Order};

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Many short rounds, because the speed of a shared machine changes within seconds.
const ROUNDS: u64 = 15;
const FIELD: &str = "v";
/// The collections that are scanned. Their keys were inserted in ascending and in random order.
const GROWING: &str = "growing";
const RANDOM: &str = "random";
const WRITTEN: &str = "written";
const RANGE_RECORDS: u64 = 100;

/// Returns the records per second. The numbers of the records begin with `first`.
type Run = fn(&Db, first: u64, Duration) -> Result<f64>;

struct Workload {
    name: &'static str,
    memory_mb: u64,
    run: Run,
}

/// The first four are the workloads `write-1`, `write-8`, `scan-all` and `scan-100` of the comparison of engines. In the
/// others, more records come from the files than from the cache.
const WORKLOADS: [Workload; 7] = [
    Workload { name: "durable inserts, 1 thread", memory_mb: 256, run: insert::<1> },
    Workload { name: "durable inserts, 8 threads", memory_mb: 256, run: insert::<8> },
    Workload { name: "scan of all records", memory_mb: 256, run: scan_growing },
    Workload { name: "scans of 100 records", memory_mb: 256, run: scan_ranges },
    Workload { name: "scan of all records, 16 MiB of memory", memory_mb: 16, run: scan_growing },
    Workload { name: "scan of random keys", memory_mb: 256, run: scan_random },
    Workload { name: "scan of random keys, 16 MiB of memory", memory_mb: 16, run: scan_random },
];

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let records: u64 = arguments.next().map_or(Ok(1_000_000), |word| word.parse())?;
    let seconds: f64 = arguments.next().map_or(Ok(1.0), |word| word.parse())?;
    let ending = arguments.next().unwrap_or_default();
    let folder = tempfile::tempdir_in(".")?;
    let encrypted = Options::new().master_key(MasterKey::new(&MasterKey::generate()));
    let databases = [
        (Options::new(), folder.path().join("plain")),
        (encrypted, folder.path().join("encrypted")),
    ];
    for (number, (options, path)) in databases.iter().enumerate() {
        let db = load(options, path, records)?;
        let is_encrypted = db.database().encryptor().status()?.is_encrypted;
        ensure!(is_encrypted == (number == 1), "unset BLOCKDB_MASTER_KEY");
        db.close()?;
    }
    println!("| records per second, medians | plain | encrypted | ratio, and its quartiles |");
    println!("|---|---:|---:|---:|");
    let mut runs = 0;
    let chosen = WORKLOADS.iter().filter(|workload| workload.name.ends_with(&ending));
    for Workload { name, memory_mb, run } in chosen {
        let (mut rates, mut ratios) = ([Vec::new(), Vec::new()], Vec::new());
        for round in 0..ROUNDS {
            let mut pair = [0.0; 2];
            for turn in 0..2 {
                let number = ((round + turn) % 2) as usize;
                let (options, path) = &databases[number];
                let db = options.clone().memory_mb(*memory_mb).open(path)?;
                // Each run has its own numbers.
                runs += 1;
                let first = runs << 32;
                pair[number] = run(&db, first, Duration::try_from_secs_f64(seconds)?)?;
                db.close()?;
                rates[number].push(pair[number]);
            }
            ratios.push(pair[1] / pair[0]);
        }
        let [plain, encrypted] = rates.map(|mut rates| median(&mut rates));
        let ratio = median(&mut ratios);
        let (low, high) = (ratios[ratios.len() / 4], ratios[ratios.len() * 3 / 4]);
        println!("| {name} | {plain:.0} | {encrypted:.0} | {ratio:.2} ({low:.2} to {high:.2}) |");
    }
    Ok(())
}

/// Sorts the values, and returns the one in the middle.
fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn key(order: Order, number: u64) -> String {
    String::from_utf8_lossy(&data::key(order, number)).into_owned()
}

fn record(order: Order, number: u64) -> (String, Document) {
    (key(order, number), doc! { FIELD: Value::Binary(data::value(number).to_vec()) })
}

fn load(options: &Options, path: &Path, records: u64) -> Result<Db> {
    let db = options.open(path)?;
    db.create_collection(WRITTEN, Default::default())?;
    for (name, order) in [(GROWING, Order::Time), (RANDOM, Order::Random)] {
        let all = (0..records).map(|number| record(order, number));
        db.create_collection(name, Default::default())?.insert_many(all)?;
    }
    db.settle()?;
    Ok(db)
}

/// Inserts single records on some threads until the time is over.
fn insert<const THREADS: u64>(db: &Db, first: u64, time: Duration) -> Result<f64> {
    let (written, until) = (AtomicU64::new(0), Instant::now() + time);
    let begun = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|thread| {
                let written = &written;
                scope.spawn(move || {
                    let collection = db.collection(WRITTEN);
                    for number in (first + thread..).step_by(THREADS as usize) {
                        if Instant::now() >= until {
                            break;
                        }
                        collection.insert(record(Order::Random, number))?;
                        written.fetch_add(1, Ordering::Relaxed);
                    }
                    Ok::<(), blockdb::Error>(())
                })
            })
            .collect();
        for thread in threads {
            thread.join().map_err(|_| anyhow!("a thread panicked"))??;
        }
        anyhow::Ok(())
    })?;
    Ok(written.load(Ordering::Relaxed) as f64 / begun.elapsed().as_secs_f64())
}

fn scan_growing(db: &Db, _first: u64, time: Duration) -> Result<f64> {
    let collection = db.collection(GROWING);
    repeat(time, || collection.scan(..))
}

fn scan_random(db: &Db, _first: u64, time: Duration) -> Result<f64> {
    let collection = db.collection(RANDOM);
    repeat(time, || collection.scan(..))
}

/// Scans short ranges that begin at random keys.
fn scan_ranges(db: &Db, first: u64, time: Duration) -> Result<f64> {
    let collection = db.collection(GROWING);
    let mut starts = Numbers::new(first, collection.count()?);
    // As in the comparison of engines, one scan of all records fills the cache.
    repeat(Duration::ZERO, || collection.scan(..))?;
    repeat(time, || {
        let start = key(Order::Time, starts.next().unwrap_or_default());
        collection.scan(start.as_str()..).limit(RANGE_RECORDS)
    })
}

/// Runs scans until the time is over, at least one, and reads every value.
fn repeat(time: Duration, mut scan: impl FnMut() -> Scan) -> Result<f64> {
    let (begun, mut scanned) = (Instant::now(), 0u64);
    while scanned == 0 || begun.elapsed() < time {
        let (before, mut sum) = (scanned, 0u64);
        scan().for_each(|record| {
            let value = record.document.binary(FIELD)?.unwrap_or_default();
            sum = sum.wrapping_add(data::checksum(value));
            scanned += 1;
            Ok(())
        })?;
        ensure!(scanned > before && sum != 0, "a scan returned no values");
    }
    Ok(scanned as f64 / begun.elapsed().as_secs_f64())
}
