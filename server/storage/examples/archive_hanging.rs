//! Measures what a bucket that hangs costs the writers that do not need it. Rounds with and without such a bucket take
//! turns. While it hangs, one more thread repeats the insert of an archived key, in the collection of the other
//! writers.
//!
//! ```console
//! $ cargo run --release -p blockdb-storage --example archive_hanging -- [THREADS] [SECONDS]
//! ```
#![allow(clippy::disallowed_methods, reason = "a benchmark needs the real clock")]

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use blockdb::internals::archive::memory::MemoryStores;
use blockdb::{ArchiveSettings, Code, Db, Options, Value, doc};

const ROUNDS: usize = 9;
const DOCUMENT_BYTES: usize = 500;
/// These fill more than one segment.
const OLD_RECORD_COUNT: u64 = 40_000;

fn document() -> blockdb::Document {
    let mut value = vec![0; DOCUMENT_BYTES];
    blockdb::internals::host::Host::real().random.fill(&mut value);
    doc! { "value": Value::Binary(value) }
}

/// Inserts new records for `duration`, and returns their number per second.
fn measure_insert_rate(db: &Db, threads: u64, duration: Duration) -> blockdb::Result<f64> {
    let (events, started_at, document) = (db.collection("events"), Instant::now(), document());
    let initial_count = events.count()?;
    let write = || -> blockdb::Result<()> {
        while started_at.elapsed() < duration {
            events.insert(document.clone())?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..threads).map(|_| scope.spawn(write)).collect();
        writers.into_iter().try_for_each(|writer| writer.join().expect("no panic"))
    })?;
    Ok((events.count()? - initial_count) as f64 / started_at.elapsed().as_secs_f64())
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let threads: u64 = arguments.next().map_or(Ok(8), |word| word.parse())?;
    let duration =
        Duration::try_from_secs_f64(arguments.next().map_or(Ok(3.0), |word| word.parse())?)?;
    let (stores, folder) = (MemoryStores::default(), tempfile::tempdir_in(".")?);
    let options = Options::new().archive_stores(Arc::new(stores.clone()));
    let settings =
        ArchiveSettings { place: "s3://old".into(), after: "0s".into(), ..Default::default() };
    let db = options.clone().archive(settings).open(folder.path())?;
    let events = db.create_collection("events", Default::default())?;
    events.insert_many((0..OLD_RECORD_COUNT).map(|n| (format!("old-{n}"), document())))?;
    db.database().archive().move_due_segments(&mut || {})?;
    db.close()?;

    let (mut ratios, mut mean_rates) = (Vec::new(), [0.0; 2]);
    for round in 0..ROUNDS {
        let mut rates = [0.0; 2];
        for is_hanging in [round % 2 == 0, round % 2 == 1] {
            // After an opening, no cache has the archived record. Without settings, no further segment moves.
            let db = options.open(folder.path())?;
            stores.set_hanging(is_hanging);
            let insert_duplicate = || db.collection("events").insert(("old-5", document())).err();
            let (rate, blocked_requests, insert_error) = std::thread::scope(|scope| {
                let duplicate_inserter = scope.spawn(insert_duplicate);
                let rate = measure_insert_rate(&db, threads, duration);
                let blocked_requests = stores.state().blocked_request_count;
                stores.set_hanging(false);
                (rate, blocked_requests, duplicate_inserter.join().expect("no panic"))
            });
            if is_hanging != (blocked_requests > 0)
                || insert_error.is_none_or(|error| error.code() != Code::DuplicateKey)
            {
                return Err(
                    "the repeated insert has not waited for the bucket, or was not refused".into(),
                );
            }
            rates[usize::from(is_hanging)] = rate?;
            db.close()?;
        }
        mean_rates = [0, 1].map(|variant| mean_rates[variant] + rates[variant] / ROUNDS as f64);
        ratios.push(rates[1] / rates[0]);
    }
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quarter| ratios[(ROUNDS - 1) * quarter / 4]);
    println!(
        "{threads} threads: {:.0} durable inserts per second, {:.0} while the bucket hangs",
        mean_rates[0], mean_rates[1]
    );
    println!("ratio {median:.2} ({low:.2} to {high:.2})");
    Ok(())
}
