//! What columns cost durable writes. Two processes write, one with the default settings and one without columns. They take turns several times a
//! second, because the speed of a machine drifts by more than the cost. The one that waits is stopped, with all its workers.
//! Its clock runs on, which lengthens both the steps of its worker and the pauses after them.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use blockdb::{CollectionOptions, Db};

use crate::events::Event;

const TIME_SLICE: Duration = Duration::from_millis(200);
/// The turns of each process. The worker pauses for some seconds after a stripe, and a run must contain several pauses.
const TIME_SLICE_COUNT: u32 = 200;
/// The events repeat after this number.
const DISTINCT_EVENT_COUNT: u64 = 10_000_000;
/// The title of each load, its number of writers, and the records of a call.
const LOADS: [(&str, u64, u64); 2] = [("eight writers", 8, 1), ("batches of 100", 1, 100)];

/// What a process has achieved.
struct WriteResult {
    record_count: u64,
    /// The 99th percentile of the time of a call.
    p99_us: u64,
}

/// Prints a table with the rates, and one with the 99th percentiles.
pub fn compare() -> Result<()> {
    let mut rate_rows = Vec::new();
    let mut latency_rows = Vec::new();
    for (title, ..) in LOADS {
        // With the value `-*`, the setting `columns` allows no columns. The empty value is the default.
        let writers = [WriterProcess::start(title, "-*")?, WriterProcess::start(title, "")?];
        let started = Instant::now();
        for writer in (0..TIME_SLICE_COUNT).flat_map(|_| &writers) {
            writer.signal("-CONT")?;
            std::thread::sleep(TIME_SLICE);
            writer.signal("-STOP")?;
        }
        let seconds = started.elapsed().as_secs_f64() / 2.0;
        let [without_columns, with_columns] = writers.map(WriterProcess::finish);
        let results = [without_columns?, with_columns?];
        rate_rows
            .push(table_row(title, results.each_ref().map(|it| it.record_count as f64 / seconds)));
        latency_rows.push(table_row(title, results.each_ref().map(|it| it.p99_us as f64)));
    }
    print_table("durable inserts per second", &rate_rows);
    print_table("99th percentile of a call, in µs", &latency_rows);
    Ok(())
}

fn table_row(title: &str, [without_columns, with_columns]: [f64; 2]) -> String {
    let ratio = with_columns / without_columns;
    format!("| {title} | {without_columns:.0} | {with_columns:.0} | {ratio:.2} |")
}

fn print_table(heading: &str, rows: &[String]) {
    println!("| {heading} | without columns | default settings | ratio |\n|---|---:|---:|---:|");
    println!("{}\n", rows.join("\n"));
}

/// A process that runs [`run_writer`].
struct WriterProcess {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl WriterProcess {
    /// Returns when the process has opened its database and is stopped.
    fn start(load: &str, columns: &str) -> Result<WriterProcess> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["writer", load, columns]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn()?;
        let output = BufReader::new(process.stdout.take().context("the output of a writer")?);
        let mut writer = WriterProcess { process, output };
        writer.read_line()?;
        writer.signal("-STOP")?;
        Ok(writer)
    }

    fn signal(&self, signal: &str) -> Result<()> {
        let status =
            Command::new("kill").args([signal, &self.process.id().to_string()]).status()?;
        ensure!(status.success(), "`kill {signal}` has failed");
        Ok(())
    }

    fn read_line(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.output.read_line(&mut line)? > 0, "a writer has failed");
        Ok(line)
    }

    /// Ends the process.
    fn finish(mut self) -> Result<WriteResult> {
        drop(self.process.stdin.take());
        self.signal("-CONT")?;
        let record_count = self.read_line()?.trim().parse()?;
        let p99_us = self.read_line()?.trim().parse()?;
        ensure!(self.process.wait()?.success(), "a writer has failed");
        Ok(WriteResult { record_count, p99_us })
    }
}

/// Prints a line, writes until its input ends, and prints the number of records and the 99th percentile of a call.
pub fn run_writer(folder: &Path, load: &str, columns: &str) -> Result<()> {
    let (_, writer_count, batch_records) =
        *LOADS.iter().find(|it| it.0 == load).context("a known load")?;
    let db = Db::open(folder.join("db"))?;
    let options = CollectionOptions::new().set("columns", columns);
    let (events, should_stop) =
        (&db.create_collection("events", options)?, &AtomicBool::new(false));
    // Returns the time of each call.
    let write = move |writer: u64| -> Result<Vec<Duration>> {
        let mut call_times = Vec::new();
        while !should_stop.load(Ordering::Relaxed) {
            let written = call_times.len() as u64 * batch_records;
            let first_event_number = written * writer_count + writer * batch_records;
            let event = |number: u64| {
                Event::new(number % DISTINCT_EVENT_COUNT, DISTINCT_EVENT_COUNT).into_document()
            };
            let mut documents = (first_event_number..first_event_number + batch_records).map(event);
            let started = Instant::now();
            match batch_records {
                1 => documents.try_for_each(|document| events.insert(document).map(drop))?,
                _ => drop(events.insert_many(documents)?),
            }
            call_times.push(started.elapsed());
        }
        Ok(call_times)
    };
    println!("ready");
    let call_times: Vec<Vec<Duration>> = std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..writer_count).map(|number| scope.spawn(move || write(number))).collect();
        let wait_result = std::io::stdin().read_to_end(&mut Vec::new());
        should_stop.store(true, Ordering::Relaxed);
        wait_result?;
        let join_results = threads.into_iter().map(|thread| thread.join());
        join_results
            .map(|it| it.map_err(|_| anyhow!("a writer has failed"))?)
            .collect::<Result<_>>()
    })?;
    let mut call_times = call_times.concat();
    println!("{}", call_times.len() as u64 * batch_records);
    // The other process has had its turn during these calls.
    call_times.retain(|time| *time < TIME_SLICE);
    call_times.sort_unstable();
    let p99 =
        call_times.get(call_times.len() * 99 / 100).context("a call that has ended in time")?;
    println!("{}", p99.as_micros());
    Ok(db.close()?)
}
