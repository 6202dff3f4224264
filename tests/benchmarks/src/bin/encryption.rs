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
use data::{KeyOrder, RandomIndexes};

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Many short rounds, because the speed of a shared machine changes within seconds.
const ROUNDS: u64 = 15;
const VALUE_FIELD: &str = "v";
/// The collections that are scanned. Their keys were inserted in ascending and in random order.
const ASCENDING_COLLECTION: &str = "growing";
const RANDOM_COLLECTION: &str = "random";
const INSERT_COLLECTION: &str = "written";
const RANGE_RECORDS: u64 = 100;

/// Returns the records per second. The numbers of the records begin with `first`.
type WorkloadFn = fn(&Db, first: u64, Duration) -> Result<f64>;

struct Workload {
    name: &'static str,
    memory_mb: u64,
    run: WorkloadFn,
}

/// The first four are the workloads `write-1`, `write-8`, `scan-all` and `scan-100` of the comparison of engines. In the
/// others, more records come from the files than from the cache.
const WORKLOADS: [Workload; 7] = [
    Workload { name: "durable inserts, 1 thread", memory_mb: 256, run: insert::<1> },
    Workload { name: "durable inserts, 8 threads", memory_mb: 256, run: insert::<8> },
    Workload { name: "scan of all records", memory_mb: 256, run: scan_ascending },
    Workload { name: "scans of 100 records", memory_mb: 256, run: scan_ranges },
    Workload { name: "scan of all records, 16 MiB of memory", memory_mb: 16, run: scan_ascending },
    Workload { name: "scan of random keys", memory_mb: 256, run: scan_random },
    Workload { name: "scan of random keys, 16 MiB of memory", memory_mb: 16, run: scan_random },
];

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let record_count: u64 = arguments.next().map_or(Ok(1_000_000), |word| word.parse())?;
    let seconds: f64 = arguments.next().map_or(Ok(1.0), |word| word.parse())?;
    let name_suffix = arguments.next().unwrap_or_default();
    let folder = tempfile::tempdir_in(".")?;
    let encrypted = Options::new().master_key(MasterKey::new(&MasterKey::generate()));
    let databases = [
        (Options::new(), folder.path().join("plain")),
        (encrypted, folder.path().join("encrypted")),
    ];
    for (db_index, (options, path)) in databases.iter().enumerate() {
        let db = populate_database(options, path, record_count)?;
        let is_encrypted = db.database().encryptor().status()?.is_encrypted;
        ensure!(is_encrypted == (db_index == 1), "unset BLOCKDB_MASTER_KEY");
        db.close()?;
    }
    println!("| records per second, medians | plain | encrypted | ratio, and its quartiles |");
    println!("|---|---:|---:|---:|");
    let mut run_count = 0;
    let selected_workloads =
        WORKLOADS.iter().filter(|workload| workload.name.ends_with(&name_suffix));
    for Workload { name, memory_mb, run } in selected_workloads {
        let (mut rates, mut ratios) = ([Vec::new(), Vec::new()], Vec::new());
        for round in 0..ROUNDS {
            let mut round_rates = [0.0; 2];
            for turn in 0..2 {
                let db_index = ((round + turn) % 2) as usize;
                let (options, path) = &databases[db_index];
                let db = options.clone().memory_mb(*memory_mb).open(path)?;
                // Each run has its own numbers.
                run_count += 1;
                let first_record_number = run_count << 32;
                round_rates[db_index] =
                    run(&db, first_record_number, Duration::try_from_secs_f64(seconds)?)?;
                db.close()?;
                rates[db_index].push(round_rates[db_index]);
            }
            ratios.push(round_rates[1] / round_rates[0]);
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

fn key(order: KeyOrder, number: u64) -> String {
    String::from_utf8_lossy(&data::key(order, number)).into_owned()
}

fn record(order: KeyOrder, number: u64) -> (String, Document) {
    (key(order, number), doc! { VALUE_FIELD: Value::Binary(data::value(number).to_vec()) })
}

fn populate_database(options: &Options, path: &Path, record_count: u64) -> Result<Db> {
    let db = options.open(path)?;
    db.create_collection(INSERT_COLLECTION, Default::default())?;
    for (name, order) in
        [(ASCENDING_COLLECTION, KeyOrder::Ascending), (RANDOM_COLLECTION, KeyOrder::Random)]
    {
        let all = (0..record_count).map(|number| record(order, number));
        db.create_collection(name, Default::default())?.insert_many(all)?;
    }
    db.wait_until_idle()?;
    Ok(db)
}

/// Inserts single records on some threads until the time is over.
fn insert<const THREADS: u64>(
    db: &Db,
    first_record_number: u64,
    duration: Duration,
) -> Result<f64> {
    let (written, deadline) = (AtomicU64::new(0), Instant::now() + duration);
    let started = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|thread| {
                let written = &written;
                scope.spawn(move || {
                    let collection = db.collection(INSERT_COLLECTION);
                    for number in (first_record_number + thread..).step_by(THREADS as usize) {
                        if Instant::now() >= deadline {
                            break;
                        }
                        collection.insert(record(KeyOrder::Random, number))?;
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
    Ok(written.load(Ordering::Relaxed) as f64 / started.elapsed().as_secs_f64())
}

fn scan_ascending(db: &Db, _first: u64, duration: Duration) -> Result<f64> {
    let collection = db.collection(ASCENDING_COLLECTION);
    measure_scan_rate(duration, || collection.scan(..))
}

fn scan_random(db: &Db, _first: u64, duration: Duration) -> Result<f64> {
    let collection = db.collection(RANDOM_COLLECTION);
    measure_scan_rate(duration, || collection.scan(..))
}

/// Scans short ranges that begin at random keys.
fn scan_ranges(db: &Db, first: u64, duration: Duration) -> Result<f64> {
    let collection = db.collection(ASCENDING_COLLECTION);
    let mut starts = RandomIndexes::new(first, collection.count()?);
    // As in the comparison of engines, one scan of all records fills the cache.
    measure_scan_rate(Duration::ZERO, || collection.scan(..))?;
    measure_scan_rate(duration, || {
        let start = key(KeyOrder::Ascending, starts.next().unwrap_or_default());
        collection.scan(start.as_str()..).limit(RANGE_RECORDS)
    })
}

/// Runs scans until the time is over, at least one, and reads every value.
fn measure_scan_rate(duration: Duration, mut scan: impl FnMut() -> Scan) -> Result<f64> {
    let (started, mut scanned) = (Instant::now(), 0u64);
    while scanned == 0 || started.elapsed() < duration {
        let (scanned_before, mut sum) = (scanned, 0u64);
        scan().for_each(|record| {
            let value = record.document.binary(VALUE_FIELD)?.unwrap_or_default();
            sum = sum.wrapping_add(data::checksum(value));
            scanned += 1;
            Ok(())
        })?;
        ensure!(scanned > scanned_before && sum != 0, "a scan returned no values");
    }
    Ok(scanned as f64 / started.elapsed().as_secs_f64())
}
