//! `bench`: measures BlockDB on this machine. The temporary database is created next to the real one, so that both
//! use the same disk, which determines the speed of durable writes.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use blockdb::{Code, Collection, Db, Document, Error, Result, VerifyOptions, doc};
use clap::Args;
use indicatif::HumanCount;
use serde::Serialize;

use crate::args::Cli;
use crate::exit::CommandResult;
use crate::output::{Output, print_note};
use crate::stopwatch::Stopwatch;

const THREADS: u64 = 8;
const BATCH_RECORDS: u64 = 1000;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  blockdb bench
  blockdb --db /srv/data --output json bench

The temporary database is created next to the folder given by --db, and deleted afterwards. With
--db :memory: it is in memory.")]
pub struct BenchCommand {
    /// Duration of each measurement in seconds
    #[arg(long, default_value_t = 2.0, value_name = "N")]
    seconds: f64,
}

/// Result of one measurement.
#[derive(Debug, Serialize)]
struct Measurement {
    test: &'static str,
    records: u64,
    records_per_second: f64,
    /// Median latency of a call in microseconds; absent for bulk measurements.
    #[serde(skip_serializing_if = "Option::is_none")]
    median_us: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    p99_us: Option<u64>,
}

/// A measurement with the SHA-256 implementation in use, because a slow one explains low rates.
#[derive(Serialize)]
struct MeasurementRow<'a> {
    #[serde(flatten)]
    measured: Measurement,
    sha256: &'a str,
}

impl BenchCommand {
    pub fn run(&self, cli: &Cli, output: &mut Output) -> CommandResult {
        let duration = Duration::try_from_secs_f64(self.seconds)
            .map_err(|_| Error::invalid("--seconds must be a positive number, such as 2"))?;
        let parent_dir = cli.db.parent().filter(|dir| !dir.as_os_str().is_empty());
        let parent_dir = parent_dir.unwrap_or(Path::new("."));
        let folder = tempfile::Builder::new()
            .prefix("blockdb-bench-")
            .tempdir_in(parent_dir)
            .map_err(|error| Error::storage("make a temporary folder", parent_dir, error))?;
        let db = match cli.is_in_memory() {
            true => Db::open(&cli.db)?,
            false => Db::open(folder.path().join("data"))?,
        };
        let sha256_backend = db.stats()?.sha256;
        let estimated_seconds = self.seconds * 4.5;
        print_note(
            output.format(),
            &format!("measuring for about {estimated_seconds:.0} s; SHA-256 by {sha256_backend}"),
        );
        let measurements = measure(&db, duration)?.into_iter();
        let measurements: Vec<_> = measurements
            .map(|measurement| MeasurementRow { measured: measurement, sha256: &sha256_backend })
            .collect();
        db.close()?;
        // Some file systems of Windows do not delete a folder while its files are open.
        drop(db);
        output.write_list(
            &measurements,
            &["", "records/s", "median us", "99 % us"],
            |MeasurementRow { measured: measurement, .. }| {
                let latency = |us: Option<u64>| us.map_or("-".to_owned(), |us| us.to_string());
                let rate = HumanCount(measurement.records_per_second as u64).to_string();
                vec![
                    measurement.test.to_owned(),
                    rate,
                    latency(measurement.median_us),
                    latency(measurement.p99_us),
                ]
            },
        )?;
        folder.close().map_err(|error| Error::storage("remove", parent_dir, error).into())
    }
}

fn measure(db: &Db, duration: Duration) -> Result<Vec<Measurement>> {
    let next_number = AtomicU64::new(0);
    let records = db.create_collection("records", Default::default())?;
    let insert = |records: &Collection| {
        let number = next_number.fetch_add(1, Ordering::Relaxed);
        records.insert((key(number), document(number))).map(|_| 1)
    };
    let mut measurements = vec![
        measure_calls("durable inserts, 1 thread", &records, 1, duration, &insert)?,
        measure_calls("durable inserts, 8 threads", &records, THREADS, duration, &insert)?,
    ];
    let mut bulk = measure_calls("bulk inserts of 1,000", &records, 1, duration, &|records| {
        let first = next_number.fetch_add(BATCH_RECORDS, Ordering::Relaxed);
        let items = (first..first + BATCH_RECORDS).map(|number| (key(number), document(number)));
        records.insert_many(items).map(|result| result.inserted)
    })?;
    bulk.median_us = None;
    bulk.p99_us = None;
    measurements.push(bulk);
    // Reads are measured after all writes are sealed and the background work has ended.
    db.wait_until_idle()?;
    let count = next_number.load(Ordering::Relaxed);
    let reads = AtomicU64::new(0);
    measurements.push(measure_calls(
        "point reads, 8 threads",
        &records,
        THREADS,
        duration,
        &|records| {
            // The stride is prime, so the reads spread over all keys for most record counts.
            let number = reads.fetch_add(1, Ordering::Relaxed).wrapping_mul(7_919) % count;
            match records.get(&key(number))? {
                Some(_) => Ok(1),
                None => Err(Error::new(Code::Internal, "a record that was written is missing")),
            }
        },
    )?);
    let stopwatch = Stopwatch::start();
    let report = db.verify_as_given(&VerifyOptions::default(), &|_, _| {})?;
    if let Some(fault) = report.faults.first() {
        return Err(Error::new(Code::IntegrityViolation, fault.what.clone()));
    }
    let verified_count = report.collections.iter().map(|collection| collection.records).sum();
    measurements.push(summarize("verify", verified_count, stopwatch.elapsed(), Vec::new()));
    Ok(measurements)
}

fn key(number: u64) -> String {
    format!("k-{number:012}")
}

fn document(number: u64) -> Document {
    doc! {
        "user": format!("u-{}", number % 1000),
        "amount_cents": (number % 100_000) as i64,
        "note": "a text of the length of a typical event"
    }
}

/// Calls `call` repeatedly for `duration` on each of `threads` threads. `call` returns the number of records it
/// processed.
fn measure_calls(
    test: &'static str,
    records: &Collection,
    threads: u64,
    duration: Duration,
    call: &(dyn Fn(&Collection) -> Result<u64> + Sync),
) -> Result<Measurement> {
    let stopwatch = Stopwatch::start();
    let run = || -> Result<(u64, Vec<u64>)> {
        let mut count = 0;
        let mut latencies = Vec::new();
        // A thread can start after the time is over.
        while latencies.is_empty() || stopwatch.elapsed() < duration {
            let start = stopwatch.elapsed();
            count += call(records)?;
            latencies.push((stopwatch.elapsed() - start).as_micros() as u64);
        }
        Ok((count, latencies))
    };
    let results: Vec<Result<(u64, Vec<u64>)>> = thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(run)).collect();
        let on_panic = |_| Err(Error::new(Code::Internal, "a benchmark thread panicked"));
        workers.into_iter().map(|thread| thread.join().unwrap_or_else(on_panic)).collect()
    });
    let elapsed = stopwatch.elapsed();
    let mut count = 0;
    let mut latencies = Vec::new();
    for result in results {
        let (thread_records, thread_latencies) = result?;
        count += thread_records;
        latencies.extend(thread_latencies);
    }
    Ok(summarize(test, count, elapsed, latencies))
}

fn summarize(
    test: &'static str,
    records: u64,
    elapsed: Duration,
    mut latencies: Vec<u64>,
) -> Measurement {
    latencies.sort_unstable();
    let percentile = |percent: usize| latencies.get(latencies.len() * percent / 100).copied();
    let records_per_second = (records as f64 / elapsed.as_secs_f64().max(1e-9)).round();
    Measurement {
        test,
        records,
        records_per_second,
        median_us: percentile(50),
        p99_us: percentile(99),
    }
}
