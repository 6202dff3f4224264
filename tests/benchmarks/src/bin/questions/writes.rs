//! What columns cost durable writes. Two processes write, one with columns and one without. They take turns several times a
//! second, because the speed of a machine drifts by more than the cost. The one that waits is stopped, with all its workers.

use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use blockdb::{CollectionOptions, Db};

use crate::events::Event;

const FIVE_COLUMN_FIELDS: &str = "at,user,action,outcome,cents";
const TIME_SLICE: Duration = Duration::from_millis(200);
/// The turns of each process. The worker rests for about 15 seconds after a stripe, and a run must contain several rests.
const TIME_SLICE_COUNT: u32 = 200;
/// The events repeat after this number.
const DISTINCT_EVENT_COUNT: u64 = 10_000_000;
/// The title of each load, its number of writers, and the records of a call.
const LOADS: [(&str, u64, u64); 2] = [("eight writers", 8, 1), ("batches of 100", 1, 100)];

/// Prints a table with the rates.
pub fn compare() -> Result<()> {
    println!(
        "| durable inserts per second | without columns | with five | ratio |\n|---|---:|---:|---:|"
    );
    for (title, ..) in LOADS {
        // With the value `-*`, the setting `columns` allows no columns.
        let writers =
            [WriterProcess::start(title, "-*")?, WriterProcess::start(title, FIVE_COLUMN_FIELDS)?];
        let started = Instant::now();
        for writer in (0..TIME_SLICE_COUNT).flat_map(|_| &writers) {
            writer.signal("-CONT")?;
            std::thread::sleep(TIME_SLICE);
            writer.signal("-STOP")?;
        }
        let seconds = started.elapsed().as_secs_f64() / 2.0;
        let [without_columns, with_columns] = writers.map(WriterProcess::finish);
        let (without_columns, with_columns) =
            (without_columns? as f64 / seconds, with_columns? as f64 / seconds);
        println!(
            "| {title} | {without_columns:.0} | {with_columns:.0} | {:.2} |",
            with_columns / without_columns
        );
    }
    Ok(())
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

    /// Ends the process. Returns the number of its records.
    fn finish(mut self) -> Result<u64> {
        drop(self.process.stdin.take());
        self.signal("-CONT")?;
        let written = self.read_line()?.trim().parse()?;
        ensure!(self.process.wait()?.success(), "a writer has failed");
        Ok(written)
    }
}

/// Prints a line, writes until its input ends, and prints the number of records.
pub fn run_writer(folder: &Path, load: &str, columns: &str) -> Result<()> {
    let (_, writer_count, batch_records) =
        *LOADS.iter().find(|it| it.0 == load).context("a known load")?;
    let db = Db::open(folder.join("db"))?;
    let options = CollectionOptions::new().set("columns", columns);
    let (events, should_stop) =
        (&db.create_collection("events", options)?, &AtomicBool::new(false));
    let write = move |writer: u64| -> Result<u64> {
        let mut written = 0;
        while !should_stop.load(Ordering::Relaxed) {
            let first_event_number = written * writer_count + writer * batch_records;
            let event = |number: u64| {
                Event::new(number % DISTINCT_EVENT_COUNT, DISTINCT_EVENT_COUNT).into_document()
            };
            let mut documents = (first_event_number..first_event_number + batch_records).map(event);
            match batch_records {
                1 => documents.try_for_each(|document| events.insert(document).map(drop))?,
                _ => drop(events.insert_many(documents)?),
            }
            written += batch_records;
        }
        Ok(written)
    };
    println!("ready");
    let total: u64 = std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..writer_count).map(|number| scope.spawn(move || write(number))).collect();
        let wait_result = std::io::stdin().read_to_end(&mut Vec::new());
        should_stop.store(true, Ordering::Relaxed);
        wait_result?;
        let join_results = threads.into_iter().map(|thread| thread.join());
        join_results.map(|it| it.map_err(|_| anyhow!("a writer has failed"))?).sum::<Result<_>>()
    })?;
    println!("{total}");
    Ok(db.close()?)
}
