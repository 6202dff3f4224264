//! The workloads, and how each runs on an engine. Every run has its own process, so that memory and bytes written
//! belong to that run alone. The time for checking the results is not measured.

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::data::{self, BenchRecord, KeyOrder, RandomIndexes, checksum};
use crate::engine::{Engine, EngineKind, EngineSettings, SYNCED_BATCH_RECORDS};
use crate::measure;

/// Share of the records, the newest ones, that hot reads use.
const HOT_PERCENT: u64 = 10;
const SCAN_RECORDS: usize = 100;
/// Share of the records in a database that is killed and then reopened during the measurement.
const KILLED_PERCENT: u64 = 10;
const PREPARE_BATCH_RECORDS: u64 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// One writer, every record durable before the next
    #[value(name = "write-1")]
    Write1,
    /// Eight writers, every record durable before its writer's next
    #[value(name = "write-8")]
    Write8,
    /// One writer, durable batches of 100
    #[value(name = "batch-100")]
    Batch100,
    /// One writer, durable batches of 1,000
    #[value(name = "batch-1000")]
    Batch1000,
    /// All records loaded, keys growing; only BlockDB syncs each batch
    IngestTime,
    /// All records loaded, keys growing; every engine syncs each batch of 1,000
    IngestSynced,
    /// All records loaded, keys growing; no engine waits for a sync before the end
    IngestUnsynced,
    /// All records loaded, keys scattered; only BlockDB syncs each batch
    IngestRandom,
    /// Point reads of the newest tenth, one thread
    #[value(name = "get-1")]
    Get1,
    /// Point reads of the newest tenth, two threads
    #[value(name = "get-2")]
    Get2,
    /// Point reads of all records, one thread
    GetAny,
    /// Every record in key order, repeatedly
    ScanAll,
    /// 100 records from a random key on
    #[value(name = "scan-100")]
    Scan100,
    /// Opening a database that was closed, and one read
    Reopen,
    /// Opening a database whose process was killed, and one read
    ReopenKilled,
}

/// The required content of the folder before a workload starts.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum InitialState {
    Empty,
    /// All records, loaded and closed. Workloads do not change them.
    Loaded,
    /// A tenth of the records, written in durable batches, then SIGKILL.
    Killed,
}

impl Workload {
    pub fn initial_state(self) -> InitialState {
        match self {
            Self::Get1 | Self::Get2 | Self::GetAny | Self::ScanAll | Self::Scan100 => {
                InitialState::Loaded
            }
            Self::Reopen => InitialState::Loaded,
            Self::ReopenKilled => InitialState::Killed,
            _ => InitialState::Empty,
        }
    }

    pub fn reader_count(self) -> usize {
        if self == Self::Get2 { 2 } else { 1 }
    }

    /// Returns the number of records that BlockDB makes durable together, if one thread writes them.
    pub fn durable_batch_records(self) -> Option<usize> {
        match self {
            Self::Write1 => Some(1),
            Self::Batch100 => Some(100),
            Self::Batch1000 | Self::IngestTime | Self::IngestSynced => Some(SYNCED_BATCH_RECORDS),
            _ => None,
        }
    }

    /// Returns true if the result is a time, where smaller is better, and false if it is a rate.
    pub fn is_measured_as_time(self) -> bool {
        matches!(self, Self::Reopen | Self::ReopenKilled)
    }
}

/// One run of a workload on an engine, with its size.
#[derive(Clone, Serialize, Deserialize)]
pub struct BenchmarkRun {
    pub engine: EngineKind,
    pub workload: Workload,
    pub dir: PathBuf,
    pub records: u64,
    /// Duration of workloads without a fixed end.
    pub seconds: f64,
    pub settings: EngineSettings,
}

/// The result of a run.
#[derive(Clone, Serialize, Deserialize)]
pub struct RunMeasurement {
    /// Records written or read, or 1 for opening.
    pub records: u64,
    pub seconds: f64,
    /// Time that the engine needed for background work after the measurement.
    pub background_seconds: f64,
    /// Latency of single durable calls, if the workload consists of them.
    pub latency_us: Option<Latency>,
    pub disk_bytes: u64,
    pub written_bytes: u64,
    pub memory_peak_bytes: u64,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Latency {
    pub p50: f64,
    pub p99: f64,
}

/// The counts and times collected during the measurement.
#[derive(Default)]
struct RunCounters {
    records: u64,
    seconds: f64,
    latencies_ns: Vec<u32>,
}

impl BenchmarkRun {
    /// Runs the workload in this process. Then closes the database, measures it and verifies it.
    pub fn measure(&self) -> Result<RunMeasurement> {
        let open_started = Instant::now();
        let engine = self.engine.open(&self.dir, &self.settings)?;
        let counters = self.run_workload(&*engine, open_started)?;
        let stopped = Instant::now();
        if self.workload.initial_state() == InitialState::Empty {
            engine.wait_for_background_work()?;
        }
        let background_seconds = stopped.elapsed().as_secs_f64();
        engine.close()?;
        self.finish_measurement(counters, background_seconds)
    }

    fn finish_measurement(
        &self,
        mut counters: RunCounters,
        background_seconds: f64,
    ) -> Result<RunMeasurement> {
        counters.latencies_ns.sort_unstable();
        let percentile = |percent| measure::percentile_us(&counters.latencies_ns, percent);
        let latency = Latency { p50: percentile(50), p99: percentile(99) };
        let measured = RunMeasurement {
            records: counters.records,
            seconds: counters.seconds,
            background_seconds,
            latency_us: (!counters.latencies_ns.is_empty()).then_some(latency),
            disk_bytes: measure::disk_bytes(&self.dir)?,
            written_bytes: measure::written_bytes()?,
            memory_peak_bytes: measure::memory_peak_bytes()?,
        };
        self.engine.verify(&self.dir, &self.settings)?;
        Ok(measured)
    }

    fn run_workload(&self, engine: &dyn Engine, open_started: Instant) -> Result<RunCounters> {
        match self.workload {
            Workload::Write1 => self.write(engine, 1),
            Workload::Write8 => self.write(engine, 8),
            Workload::Batch100 => self.write_batches(engine, 100),
            Workload::Batch1000 => self.write_batches(engine, 1_000),
            Workload::IngestTime | Workload::IngestSynced | Workload::IngestUnsynced => {
                self.ingest(engine, KeyOrder::Ascending)
            }
            Workload::IngestRandom => self.ingest(engine, KeyOrder::Random),
            Workload::Get1 => self.get(engine, 1, self.records * HOT_PERCENT / 100),
            Workload::Get2 => self.get(engine, 2, self.records * HOT_PERCENT / 100),
            Workload::GetAny => self.get(engine, 1, self.records),
            Workload::ScanAll => self.scan_all(engine),
            Workload::Scan100 => self.scan_ranges(engine),
            Workload::Reopen | Workload::ReopenKilled => self.reopen(engine, open_started),
        }
    }

    fn is_time_up(&self, started: Instant) -> bool {
        started.elapsed().as_secs_f64() >= self.seconds
    }

    fn write(&self, engine: &dyn Engine, threads: usize) -> Result<RunCounters> {
        let next = AtomicU64::new(0);
        let started = Instant::now();
        let latencies = in_threads(threads, || {
            let mut latencies = Vec::new();
            while !self.is_time_up(started) {
                let item = data::item(KeyOrder::Ascending, next.fetch_add(1, Ordering::Relaxed));
                let call_started = Instant::now();
                engine.put_durable(&item)?;
                latencies.push(measure::saturating_nanos(call_started.elapsed()));
            }
            Ok(latencies)
        })?
        .concat();
        let records = latencies.len() as u64;
        Ok(RunCounters {
            records,
            seconds: started.elapsed().as_secs_f64(),
            latencies_ns: latencies,
        })
    }

    fn write_batches(&self, engine: &dyn Engine, size: u64) -> Result<RunCounters> {
        let mut counters = RunCounters::default();
        let started = Instant::now();
        while !self.is_time_up(started) {
            let batch = make_batch(counters.records, size);
            let call_started = Instant::now();
            engine.put_batch_durable(&batch)?;
            counters.latencies_ns.push(measure::saturating_nanos(call_started.elapsed()));
            counters.records += size;
        }
        counters.seconds = started.elapsed().as_secs_f64();
        Ok(counters)
    }

    fn ingest(&self, engine: &dyn Engine, order: KeyOrder) -> Result<RunCounters> {
        let started = Instant::now();
        let mut items = (0..self.records).map(|index| data::item(order, index));
        match self.workload {
            Workload::IngestSynced => engine.ingest_synced(&mut items)?,
            _ => engine.ingest(&mut items)?,
        }
        let seconds = started.elapsed().as_secs_f64();
        Ok(RunCounters { records: self.records, seconds, ..RunCounters::default() })
    }

    /// Reads random records among the newest `hot_records`. Each of these is read once before the measurement.
    fn get(&self, engine: &dyn Engine, threads: usize, hot_records: u64) -> Result<RunCounters> {
        let first = self.records - hot_records;
        let mut reader = engine.reader()?;
        reader.scan(&data::key(KeyOrder::Ascending, first), usize::MAX, &mut |value| {
            std::hint::black_box(checksum(value));
        })?;
        for index in RandomIndexes::new(0, hot_records).take(hot_records as usize) {
            let found = reader.get(&data::key(KeyOrder::Ascending, first + index), &mut |_| ())?;
            ensure!(found, "record {} is missing", first + index);
        }
        drop(reader);

        let seed = AtomicU64::new(1);
        let started = Instant::now();
        let thread_results = in_threads(threads, || {
            let seed = seed.fetch_add(1, Ordering::Relaxed);
            let mut reader = engine.reader()?;
            let (mut reads, mut sum) = (0_u64, 0_u64);
            for index in RandomIndexes::new(seed, hot_records) {
                let key = data::key(KeyOrder::Ascending, first + index);
                let visit = &mut |value: &[u8]| sum = sum.wrapping_add(checksum(value));
                ensure!(reader.get(&key, visit)?, "record {} is missing", first + index);
                reads += 1;
                if reads.is_multiple_of(64) && self.is_time_up(started) {
                    break;
                }
            }
            Ok((seed, reads, sum))
        })?;
        let seconds = started.elapsed().as_secs_f64();
        for (seed, reads, sum) in &thread_results {
            let indexes = RandomIndexes::new(*seed, hot_records).take(*reads as usize);
            ensure!(
                *sum == expected_checksum(indexes.map(|index| first + index)),
                "wrong values were read"
            );
        }
        let records = thread_results.iter().map(|(_, reads, _)| reads).sum();
        Ok(RunCounters { records, seconds, ..RunCounters::default() })
    }

    fn scan_all(&self, engine: &dyn Engine) -> Result<RunCounters> {
        let expected = (self.records, expected_checksum(0..self.records));
        let mut reader = engine.reader()?;
        let mut scan_once = || -> Result<()> {
            let (mut records, mut sum) = (0_u64, 0_u64);
            reader.scan(b"", usize::MAX, &mut |value| {
                records += 1;
                sum = sum.wrapping_add(checksum(value));
            })?;
            ensure!(
                (records, sum) == expected,
                "the scan read {records} records, not all or wrong"
            );
            Ok(())
        };
        scan_once()?;
        let mut counters = RunCounters::default();
        let started = Instant::now();
        while counters.records == 0 || !self.is_time_up(started) {
            scan_once()?;
            counters.records += self.records;
        }
        counters.seconds = started.elapsed().as_secs_f64();
        Ok(counters)
    }

    fn scan_ranges(&self, engine: &dyn Engine) -> Result<RunCounters> {
        let start_key_count = self.records.saturating_sub(SCAN_RECORDS as u64) + 1;
        let mut reader = engine.reader()?;
        reader.scan(b"", usize::MAX, &mut |_| ())?;
        let (mut scans, mut records, mut sum) = (0_usize, 0_u64, 0_u64);
        let started = Instant::now();
        for index in RandomIndexes::new(1, start_key_count) {
            reader.scan(&data::key(KeyOrder::Ascending, index), SCAN_RECORDS, &mut |value| {
                records += 1;
                sum = sum.wrapping_add(checksum(value));
            })?;
            scans += 1;
            if self.is_time_up(started) {
                break;
            }
        }
        let seconds = started.elapsed().as_secs_f64();
        let ranges = RandomIndexes::new(1, start_key_count).take(scans);
        let read_indexes =
            ranges.flat_map(|first| first..self.records.min(first + SCAN_RECORDS as u64));
        ensure!(sum == expected_checksum(read_indexes), "wrong values were read");
        Ok(RunCounters { records, seconds, ..RunCounters::default() })
    }

    /// Completes the measurement of an opening, which ends with the first result of a read.
    fn reopen(&self, engine: &dyn Engine, open_started: Instant) -> Result<RunCounters> {
        let mut sum = 0;
        let key = data::key(KeyOrder::Ascending, 0);
        let found = engine.reader()?.get(&key, &mut |value| sum = checksum(value))?;
        let seconds = open_started.elapsed().as_secs_f64();
        ensure!(found && sum == checksum(&data::value(0)), "the first record is gone");
        if self.workload == Workload::ReopenKilled {
            let last = self.records_before_kill() - 1;
            let found = engine.reader()?.get(&data::key(KeyOrder::Ascending, last), &mut |_| ())?;
            ensure!(found, "a durable record was lost when the process was killed");
        }
        Ok(RunCounters { records: 1, seconds, ..RunCounters::default() })
    }

    fn records_before_kill(&self) -> u64 {
        (self.records * KILLED_PERCENT / 100).next_multiple_of(PREPARE_BATCH_RECORDS)
    }

    /// Prepares the initial state of a workload. For `InitialState::Killed` the engine stays open, and the parent process
    /// kills this process after it has printed a line.
    pub fn prepare(&self) -> Result<()> {
        let engine = self.engine.open(&self.dir, &self.settings)?;
        match self.workload.initial_state() {
            InitialState::Empty => {}
            InitialState::Loaded => {
                self.ingest(&*engine, KeyOrder::Ascending)?;
                engine.wait_for_background_work()?;
            }
            InitialState::Killed => {
                for first in (0..self.records_before_kill()).step_by(PREPARE_BATCH_RECORDS as usize)
                {
                    engine.put_batch_durable(&make_batch(first, PREPARE_BATCH_RECORDS))?;
                }
                println!("{READY_LINE}");
                std::thread::sleep(Duration::from_secs(60));
            }
        }
        engine.close()
    }
}

/// The line that a process prints when it can be killed.
pub const READY_LINE: &str = "ready to be killed";

fn make_batch(first: u64, size: u64) -> Vec<BenchRecord> {
    (first..first + size).map(|index| data::item(KeyOrder::Ascending, index)).collect()
}

fn expected_checksum(indexes: impl Iterator<Item = u64>) -> u64 {
    indexes.fold(0, |sum, index| sum.wrapping_add(checksum(&data::value(index))))
}

/// Runs the same work in several threads. Returns an error if one of them fails.
fn in_threads<T: Send>(threads: usize, work: impl Fn() -> Result<T> + Sync) -> Result<Vec<T>> {
    std::thread::scope(|scope| {
        let handles: Vec<_> = (0..threads).map(|_| scope.spawn(&work)).collect();
        handles
            .into_iter()
            .map(|thread| thread.join().ok().context("a thread of the benchmark panicked")?)
            .collect()
    })
}

/// Removes a folder if it exists.
pub fn remove_dir_if_exists(dir: &Path) -> Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
        _ => Ok(()),
    }
}
