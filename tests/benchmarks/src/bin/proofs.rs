//! The cost of proofs: creating proofs for random leaves of a large collection, checking them, verified reads and
//! scans, `verify`, and the effect of a constant load of proofs on the latency of writes.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --bin proofs [RECORDS]
//! ```
//!
//! Without an argument the collection has a million records of 256 bytes. Everything runs on one thread. It is measured
//! in many short turns, and the program prints their median and best value. Times are processor times of the thread, so
//! that other load on the machine does not count. Only writes are measured in elapsed time.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use blockdb::proof::{CheckOptions, VerifiedCheckpoint, VerifierKeys};
use blockdb::{Collection, Db, Document, Options, Value, VerifyOptions, doc};
use rustix::time::{ClockId, clock_gettime};

/// The allocator of the command and of the Python module.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Calls per sample, which take one or two milliseconds.
const CALLS_PER_SAMPLE: usize = 250;
/// Samples per result.
const SAMPLE_COUNT: usize = 200;
/// Number of receipts checked in rotation. They do not fit into the processor's cache.
const RECEIPT_COUNT: usize = 5_000;
/// Single writes per turn, and number of turns with and without a load of proofs.
const WRITES_PER_TURN: usize = 100;
const WRITE_TURNS: usize = 30;

fn key(number: u64) -> String {
    format!("{number:016x}")
}

fn document(number: u64) -> Document {
    let mut bytes = vec![0u8; 256];
    let mut state = number.wrapping_mul(0x2545_f491_4f6c_dd1d) | 1;
    for chunk in bytes[..128].chunks_mut(8) {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        chunk.copy_from_slice(&state.to_le_bytes());
    }
    doc! { "v": Value::Binary(bytes) }
}

/// Returns pseudo-random numbers below `count` (SplitMix64), the same in every run. Multiples of a constant are
/// unsuitable: they are spread evenly and would reach every tile much too soon.
fn scramble(count: u64) -> impl Iterator<Item = u64> {
    (1u64..).map(move |step| {
        let mut mixed = step.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % count
    })
}

/// Returns the processor time of this thread in microseconds.
fn thread_cpu_us() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 * 1e6 + time.tv_nsec as f64 / 1e3
}

/// Returns the time of one call in microseconds, for each sample.
fn sample_call_us(mut call: impl FnMut() -> Result<()>) -> Result<Vec<f64>> {
    let take_sample = |_| {
        let started_us = thread_cpu_us();
        for _ in 0..CALLS_PER_SAMPLE {
            call()?;
        }
        Ok((thread_cpu_us() - started_us) / CALLS_PER_SAMPLE as f64)
    };
    (0..SAMPLE_COUNT).map(take_sample).collect()
}

fn sorted(mut values: Vec<f64>) -> Vec<f64> {
    values.sort_by(f64::total_cmp);
    values
}

/// Prints a row with times.
fn print_time_row(label: &str, samples_us: Vec<f64>) {
    let samples_us = sorted(samples_us);
    let (median, best) = (samples_us[samples_us.len() / 2], samples_us[0]);
    println!("| {label}, us | {median:.1} | {best:.1} |");
}

/// Prints a row with rates.
fn print_rate_row(label: &str, samples_us: Vec<f64>) {
    let samples_us = sorted(samples_us);
    let (median, best) = (1e6 / samples_us[samples_us.len() / 2], 1e6 / samples_us[0]);
    println!("| {label}, per second | {median:.0} | {best:.0} |");
}

/// Creates proofs for random leaves, new ones in each turn. The first turns read tiles that no earlier proof has
/// needed.
fn measure_proof_creation(db: &Db) -> Result<()> {
    let database = db.database();
    let size =
        database.prover().last_checkpoint("records")?.expect("signed after loading").tree_head.size;
    let view = database.shard.snapshot().by_name("records")?.clone();
    let tiles = view.collection.ledger.tiles();
    let mut leaves = scramble(size);
    for pass in ["first", "second", "third", "fourth"] {
        let samples_us = sample_call_us(|| {
            let leaf = leaves.next().expect("no end");
            std::hint::black_box(blockdb::proof::inclusion_path(
                &tiles.proof_source(),
                leaf,
                size,
            )?);
            Ok(())
        })?;
        print_time_row(&format!("creating a proof, {pass} 50,000"), samples_us);
    }
    Ok(())
}

/// Creates receipts, and checks them without the database.
fn read_field(
    records: &Collection,
    count: u64,
    keys: &VerifierKeys,
    signed_checkpoint: &str,
) -> Result<()> {
    let mut numbers = scramble(count);
    let mut receipts: Vec<Vec<u8>> = Vec::new();
    let samples_us = sample_call_us(|| {
        receipts.push(records.prove(&key(numbers.next().expect("no end")))?);
        Ok(())
    })?;
    print_time_row("creating a whole receipt", samples_us);
    receipts.truncate(RECEIPT_COUNT);
    let body_bytes = document(0).as_bytes().len();
    let largest = receipts.iter().map(Vec::len).max().unwrap_or(0);
    println!("| the largest receipt without its document, bytes | {} | |", largest - body_bytes);
    let mut receipt_cycle = receipts.iter().cycle();
    let samples_us = sample_call_us(|| {
        std::hint::black_box(blockdb::check(receipt_cycle.next().expect("no end"), keys)?);
        Ok(())
    })?;
    print_time_row("checking a receipt", samples_us);
    let known_checkpoint = VerifiedCheckpoint::verify(signed_checkpoint, keys)?;
    let samples_us = sample_call_us(|| {
        let options = CheckOptions { known: Some(&known_checkpoint), ..Default::default() };
        let receipt = receipt_cycle.next().expect("no end");
        std::hint::black_box(blockdb::proof::check(receipt, keys, options)?);
        Ok(())
    })?;
    print_time_row("checking a receipt whose checkpoint is known", samples_us);
    Ok(())
}

/// Verified reads. The proof is checked each time, but the signature of the checkpoint was verified before.
fn measure_verified_reads(records: &Collection, count: u64) -> Result<()> {
    for (range_label, range) in [("10,000", 10_000), ("100,000", 100_000), ("all", count)] {
        let range = range.min(count);
        let mut numbers = scramble(range);
        let mut number = || numbers.next().expect("no end");
        // The records that fit into the cache are read before the measurement.
        for number in 0..range.min(100_000) {
            records.get_verified(&key(number))?;
        }
        let verified_samples_us =
            sample_call_us(|| Ok(records.get_verified(&key(number())).map(drop)?))?;
        print_rate_row(&format!("verified reads among {range_label} records"), verified_samples_us);
        let plain_samples_us = sample_call_us(|| Ok(records.get(&key(number())).map(drop)?))?;
        print_rate_row(&format!("plain reads among {range_label} records"), plain_samples_us);
    }
    let end = count.min(1_000_000);
    let (started_us, mut scanned) = (thread_cpu_us(), 0u64);
    for record in records.scan_verified(None, Some(end))? {
        record?;
        scanned += 1;
    }
    let rate = scanned as f64 * 1e6 / (thread_cpu_us() - started_us);
    println!("| records of a verified scan, per second | {rate:.0} | |");
    Ok(())
}

/// Reads and hashes the whole collection on one thread.
fn measure_verify(db: &Db, count: u64) -> Result<()> {
    let mut samples_us = Vec::new();
    for _ in 0..(20_000_000 / count).clamp(1, 5) {
        let started_us = thread_cpu_us();
        let options =
            VerifyOptions { collection: Some("records".into()), threads: 1, ..Default::default() };
        let report = db.verify(&options, &|_, _| {})?;
        anyhow::ensure!(report.is_clean(), "{:?}", report.faults);
        samples_us.push((thread_cpu_us() - started_us) / count as f64);
    }
    print_rate_row("records of `verify`", samples_us);
    Ok(())
}

/// The work of the other thread while inserts are measured.
const BACKGROUND_LOADS: [&str; 4] = [
    "alone",
    "next to a thread that only counts",
    "next to proofs of another database",
    "next to proofs",
];

/// Measures single durable inserts in four situations: alone, next to a thread that only uses the processor, and next
/// to threads that create proofs of another database or of the same one. The situations alternate, so that other disk
/// activity affects all of them equally. Proofs of another database share only the machine with the writes. The
/// additional delay from proofs of the same database is therefore the time for which they block writes.
fn insert_and_measure_latency(
    db: &Db,
    records: &Collection,
    other_records: &Collection,
    count: u64,
) -> Result<()> {
    let latency_collection = db.collection("latency");
    let (background_load_index, stop, proof_count) =
        (AtomicUsize::new(0), AtomicBool::new(false), AtomicU64::new(0));
    let mut samples_us = BACKGROUND_LOADS.map(|_| Vec::new());
    std::thread::scope(|scope| {
        let prover = scope.spawn(|| {
            let mut numbers = scramble(count);
            while !stop.load(Ordering::Relaxed) {
                match background_load_index.load(Ordering::Relaxed) {
                    0 => std::thread::sleep(Duration::from_micros(100)),
                    1 => {
                        std::hint::black_box((0..10_000u64).map(std::hint::black_box).sum::<u64>());
                    }
                    2 => {
                        other_records.prove(&key(numbers.next().expect("no end")))?;
                    }
                    _ => {
                        records.prove(&key(numbers.next().expect("no end")))?;
                        proof_count.fetch_add(1, Ordering::Relaxed);
                    }
                }
            }
            Ok::<(), blockdb::Error>(())
        });
        let mut write = |turn: usize| -> Result<()> {
            background_load_index.store(turn % BACKGROUND_LOADS.len(), Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(5));
            for number in 0..WRITES_PER_TURN {
                let started = Instant::now();
                latency_collection
                    .insert((&*format!("{turn:04}-{number:04}"), document(number as u64)))?;
                samples_us[turn % BACKGROUND_LOADS.len()]
                    .push(started.elapsed().as_secs_f64() * 1e6);
            }
            Ok(())
        };
        let write_result = (0..BACKGROUND_LOADS.len() * WRITE_TURNS).try_for_each(&mut write);
        stop.store(true, Ordering::Relaxed);
        prover.join().map_err(|_| anyhow::anyhow!("the prover panicked"))??;
        write_result
    })?;
    println!("\n| a durable insert, us | p50 | p99 |\n|---|---:|---:|");
    for (label, samples_us) in BACKGROUND_LOADS.into_iter().zip(samples_us) {
        let samples_us = sorted(samples_us);
        let (p50, p99) =
            (samples_us[samples_us.len() / 2], samples_us[samples_us.len() * 99 / 100]);
        println!("| {label} | {p50:.0} | {p99:.0} |");
    }
    println!("\nproofs made meanwhile: {}", proof_count.load(Ordering::Relaxed));
    Ok(())
}

fn main() -> Result<()> {
    let count: u64 = std::env::args().nth(1).map_or(Ok(1_000_000), |word| word.parse())?;
    anyhow::ensure!(count > 0, "a collection of no records proves nothing");
    let folder = tempfile::tempdir_in(".")?;
    let path = folder.path().join("db");
    let db = Db::open(&path)?;
    let records = db.create_collection("records", Default::default())?;
    db.create_collection("latency", Default::default())?;
    let started = Instant::now();
    records.insert_many((0..count).map(|number| (key(number), document(number))))?;
    db.wait_until_idle()?;
    println!("{count} records of 256 bytes, loaded in {:.1} s", started.elapsed().as_secs_f64());
    let started = Instant::now();
    let signed_checkpoint = records.checkpoint()?;
    println!(
        "checkpoint: {:.2} ms, {} bytes",
        started.elapsed().as_secs_f64() * 1e3,
        signed_checkpoint.len()
    );
    let verifier_key = db.verifier_key()?;
    let keys = VerifierKeys::parse(&verifier_key)?;
    db.close()?;

    let db = Options::new().verifier_key(&verifier_key).open(&path)?;
    let records = db.collection("records");
    println!("\n| one thread | median | best |\n|---|---:|---:|");
    measure_proof_creation(&db)?;
    read_field(&records, count, &keys, &signed_checkpoint)?;
    measure_verified_reads(&records, count)?;
    measure_verify(&db, count)?;
    let other_db = Db::open(folder.path().join("other"))?;
    let other_records = other_db.create_collection("records", Default::default())?;
    other_records.insert_many((0..count).map(|number| (key(number), document(number))))?;
    other_db.wait_until_idle()?;
    other_records.checkpoint()?;
    insert_and_measure_latency(&db, &records, &other_records, count)?;
    db.close()?;
    Ok(())
}
