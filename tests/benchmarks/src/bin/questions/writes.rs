//! What columns cost durable writes. Databases with and without them take turns.

use std::path::Path;
use std::time::Instant;

use anyhow::{Result, anyhow};
use blockdb::{CollectionOptions, Db};

use crate::events::Event;

const FIVE_FIELDS: &str = "at,user,action,outcome,cents";
const ROUNDS: usize = 7;

/// Prints a table with the medians.
pub fn compare(folder: &Path) -> Result<()> {
    println!(
        "| durable inserts per second | without columns | with five | ratio |\n|---|---:|---:|---:|"
    );
    let loads = [("eight writers", 8, 1, 140_000), ("batches of 100", 1, 100, 400_000)];
    for (title, writers, batch, total) in loads {
        let mut rates = [Vec::new(), Vec::new()];
        for round in 0..ROUNDS {
            for at in [round % 2, 1 - round % 2] {
                rates[at].push(rate(folder, ["-*", FIVE_FIELDS][at], (writers, batch, total))?);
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

fn rate(folder: &Path, columns: &str, (writers, batch, total): (u64, u64, u64)) -> Result<f64> {
    let folder = tempfile::tempdir_in(folder)?;
    let db = Db::open(folder.path().join("db"))?;
    let events =
        &db.create_collection("events", CollectionOptions::new().set("columns", columns))?;
    let write = move |writer: u64| -> Result<()> {
        for first in (writer * batch..total).step_by((writers * batch) as usize) {
            let mut documents = (first..first + batch).map(|at| Event::new(at, total).document());
            match batch {
                1 => documents.try_for_each(|document| events.insert(document).map(drop))?,
                _ => drop(events.insert_many(documents)?),
            }
        }
        Ok(())
    };
    let started = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..writers).map(|at| scope.spawn(move || write(at))).collect();
        threads
            .into_iter()
            .try_for_each(|it| it.join().map_err(|_| anyhow!("a writer has failed"))?)
    })?;
    let rate = total as f64 / started.elapsed().as_secs_f64();
    db.close()?;
    Ok(rate)
}
