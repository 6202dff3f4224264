//! What columns cost durable writes. Databases with and without them take turns.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use blockdb::{CollectionOptions, Db};

use crate::events::Event;

const FIVE_FIELDS: &str = "at,user,action,outcome,cents";
const ROUNDS: usize = 3;
/// The worker makes the columns of a stripe in less than a second, and then rests for about 20. A run must contain both.
const RUN: Duration = Duration::from_secs(30);
/// The events repeat after this number.
const EVENTS: u64 = 10_000_000;

/// Prints a table with the medians.
pub fn compare(folder: &Path) -> Result<()> {
    println!(
        "| durable inserts per second | without columns | with five | ratio |\n|---|---:|---:|---:|"
    );
    for (title, writers, batch) in [("eight writers", 8, 1), ("batches of 100", 1, 100)] {
        let mut rates = [Vec::new(), Vec::new()];
        for round in 0..ROUNDS {
            for at in [round % 2, 1 - round % 2] {
                rates[at].push(rate(folder, ["-*", FIVE_FIELDS][at], writers, batch)?);
            }
        }
        let [without, with] = rates.map(|mut rates| {
            rates.sort_by(f64::total_cmp);
            rates[ROUNDS / 2]
        });
        println!("| {title} | {without:.0} | {with:.0} | {:.2} |", with / without);
    }
    Ok(())
}

fn rate(folder: &Path, columns: &str, writers: u64, batch: u64) -> Result<f64> {
    let folder = tempfile::tempdir_in(folder)?;
    let db = Db::open(folder.path().join("db"))?;
    let events =
        &db.create_collection("events", CollectionOptions::new().set("columns", columns))?;
    let started = Instant::now();
    let write = move |writer: u64| -> Result<u64> {
        let mut written = 0;
        while started.elapsed() < RUN {
            let first = written * writers + writer * batch;
            let event = |at: u64| Event::new(at % EVENTS, EVENTS).document();
            let mut documents = (first..first + batch).map(event);
            match batch {
                1 => documents.try_for_each(|document| events.insert(document).map(drop))?,
                _ => drop(events.insert_many(documents)?),
            }
            written += batch;
        }
        Ok(written)
    };
    let total: u64 = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..writers).map(|at| scope.spawn(move || write(at))).collect();
        let ended = threads.into_iter().map(|thread| thread.join());
        ended.map(|it| it.map_err(|_| anyhow!("a writer has failed"))?).sum::<Result<_>>()
    })?;
    let rate = total as f64 / started.elapsed().as_secs_f64();
    db.close()?;
    Ok(rate)
}
