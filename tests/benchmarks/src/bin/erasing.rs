//! Erases many records of a large collection while writers continue: first with one call, then with one call for each
//! record, whose documents are removed in the background. The program prints how long this takes, and how fast the
//! writers are meanwhile. Before that, it prints how many bytes the erasure of a single record writes (only on Linux).
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features --features blockdb \
//!     --bin erasing [RECORDS] [ERASED]
//! ```

#[path = "../data.rs"]
#[allow(dead_code, reason = "it is shared with the comparison of engines")]
mod data;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use blockdb::{Code, Collection, Db, Document, EraseOptions, IndexOptions, Value, doc};
use data::KeyOrder;

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const WRITERS: u64 = 4;
/// How long the writers are measured alone.
const BASELINE_DURATION: Duration = Duration::from_secs(5);
const PHASES: [&str; 3] = ["none", "one call", "single calls"];

/// The work of the writers during one phase.
#[derive(Default)]
struct WriterStats {
    inserted_count: AtomicU64,
    longest_us: AtomicU64,
}

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let records: u64 = arguments.next().map_or(Ok(1_000_000), |word| word.parse())?;
    let erase_count: u64 = arguments.next().map_or(Ok(10_000), |word| word.parse())?;
    ensure!(
        erase_count > 0 && records >= 2 * erase_count,
        "there must be at least twice as many records"
    );
    let folder = tempfile::tempdir_in(".")?;
    let db = Db::open(folder.path().join("db"))?;
    let events = db.create_collection("events", Default::default())?;
    events.create_index("by_n", &["n"], IndexOptions::default())?;
    events.insert_many((0..records).map(record))?;
    db.wait_until_idle()?;
    let singly_erased_count = erase_single_records(&events, records, erase_count)?;

    let (phase, is_done) = (AtomicUsize::new(0), AtomicBool::new(false));
    let phase_stats: [WriterStats; PHASES.len()] = Default::default();
    let mut phase_durations = [BASELINE_DURATION; PHASES.len()];
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let (events, phase_stats, phase, is_done) =
                    (&events, &phase_stats, &phase, &is_done);
                scope.spawn(move || {
                    insert_and_measure_latency(
                        events,
                        records + writer,
                        phase_stats,
                        phase,
                        is_done,
                    )
                })
            })
            .collect();
        std::thread::sleep(BASELINE_DURATION);
        let mut erase_all = || {
            phase.store(1, Ordering::Relaxed);
            phase_durations[1] = erase_in_one_call(&events, records, erase_count)?;
            phase.store(2, Ordering::Relaxed);
            phase_durations[2] = erase_one_by_one(&events, records, erase_count)?;
            anyhow::Ok(())
        };
        let result = erase_all();
        // The writers must end also if this has failed.
        is_done.store(true, Ordering::Relaxed);
        for writer in writers {
            writer.join().map_err(|_| anyhow!("a writer panicked"))??;
        }
        result
    })?;

    println!(
        "{erase_count} of {records} records are erased twice, while {WRITERS} writers insert single records:\n"
    );
    println!("| erasure | seconds | inserts per second | longest insert, ms |");
    println!("|---|---:|---:|---:|");
    for ((name, time), phase_stats) in PHASES.iter().zip(phase_durations).zip(&phase_stats) {
        let seconds = time.as_secs_f64();
        let rate = phase_stats.inserted_count.load(Ordering::Relaxed) as f64 / seconds;
        let longest_ms = phase_stats.longest_us.load(Ordering::Relaxed) as f64 / 1000.0;
        println!("| {name} | {seconds:.2} | {rate:.0} | {longest_ms:.0} |");
    }
    let written: u64 = phase_stats
        .iter()
        .map(|phase_stats| phase_stats.inserted_count.load(Ordering::Relaxed))
        .sum();
    ensure!(
        events.count()? == records - 2 * erase_count - singly_erased_count + written,
        "the number of records is wrong"
    );
    let report = db.verify(&Default::default(), &|_, _| {})?;
    ensure!(report.is_clean(), "verify found faults: {:?}", report.faults);
    Ok(db.close()?)
}

fn key(number: u64) -> String {
    String::from_utf8_lossy(&data::key(KeyOrder::Random, number)).into_owned()
}

fn record(number: u64) -> (String, Document) {
    let value = Value::Binary(data::value(number).to_vec());
    (key(number), doc! { "n": number as i64, "v": value })
}

/// Inserts records until `is_done`.
fn insert_and_measure_latency(
    events: &Collection,
    first_number: u64,
    phase_stats: &[WriterStats],
    phase: &AtomicUsize,
    is_done: &AtomicBool,
) -> blockdb::Result<()> {
    for number in (first_number..).step_by(WRITERS as usize) {
        if is_done.load(Ordering::Relaxed) {
            break;
        }
        let started = Instant::now();
        events.insert(record(number))?;
        let WriterStats { inserted_count: written, longest_us } =
            &phase_stats[phase.load(Ordering::Relaxed)];
        written.fetch_add(1, Ordering::Relaxed);
        longest_us.fetch_max(started.elapsed().as_micros() as u64, Ordering::Relaxed);
    }
    Ok(())
}

/// The keys of records that are spread over the whole collection. `interleave_offset` is 0 or 1.
fn spread_keys(records: u64, erase_count: u64, interleave_offset: u64) -> Vec<String> {
    let step = records / (2 * erase_count);
    (0..erase_count).map(|number| key((2 * number + interleave_offset) * step)).collect()
}

fn erase_options(in_background: bool) -> EraseOptions {
    EraseOptions { reason: "benchmark".to_owned(), in_background, ..EraseOptions::default() }
}

/// Bytes that this process has passed to the system for writing.
fn written_bytes() -> Option<u64> {
    let counters = std::fs::read_to_string("/proc/self/io").ok()?;
    counters.lines().find_map(|line| line.strip_prefix("wchar: "))?.parse().ok()
}

/// Erases up to ten records, one by one, and prints the most bytes that one call has written. Returns their number.
fn erase_single_records(events: &Collection, records: u64, erase_count: u64) -> Result<u64> {
    // They are between the records of `spread_keys`.
    let step = records / (2 * erase_count);
    let count = if step > 1 && written_bytes().is_some() { erase_count.min(10) } else { 0 };
    let mut bytes_max = 0;
    for number in 0..count {
        let key = key(number * (2 * erase_count / count) * step + 1);
        let before = written_bytes().unwrap_or(0);
        ensure!(
            events.erase(&[key.as_str()], &erase_options(false))?.is_removed,
            "{key} is in a file"
        );
        bytes_max = bytes_max.max(written_bytes().unwrap_or(before) - before);
    }
    if count > 0 {
        println!("| erasure | most MB written |\n|---|---:|");
        println!("| one record | {:.1} |\n", bytes_max as f64 / 1e6);
    }
    Ok(count)
}

/// Erases records with one call, which returns when no file has their documents any more.
fn erase_in_one_call(events: &Collection, records: u64, erase_count: u64) -> Result<Duration> {
    let keys = spread_keys(records, erase_count, 0);
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    let started = Instant::now();
    let report = events.erase(&keys, &erase_options(false))?;
    ensure!(report.records == erase_count && report.is_removed, "the result is {report:?}");
    Ok(started.elapsed())
}

/// Erases each record with its own call, and then waits until no file has their documents any more.
fn erase_one_by_one(events: &Collection, records: u64, erase_count: u64) -> Result<Duration> {
    let keys = spread_keys(records, erase_count, 1);
    let started = Instant::now();
    for key in &keys {
        ensure!(
            events.erase(&[key.as_str()], &erase_options(true))?.records == 1,
            "{key} was not erased"
        );
    }
    // An erasure that names no new record removes the documents of all earlier ones.
    let last = keys.last().map_or("", String::as_str);
    ensure!(
        events.erase(&[last], &erase_options(false))?.is_removed,
        "the documents are still in files"
    );
    let elapsed = started.elapsed();
    let error = events.get(last).err();
    ensure!(error.is_some_and(|error| error.code() == Code::Erased), "{last} is readable");
    Ok(elapsed)
}
