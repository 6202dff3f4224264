//! Measures what an archive costs durable writes. Two databases take turns: one moves each closed segment to PLACE at
//! once, and the other has no archive. Each round continues the last one, so the first database is never without work.
//!
//! ```console
//! $ cargo run --release -p blockdb-storage --example archive_writes -- PLACE [THREADS] [SECONDS]
//! ```
#![allow(clippy::disallowed_methods, reason = "a benchmark needs the real clock")]

use std::error::Error;
use std::path::Path;
use std::time::{Duration, Instant};

use blockdb::{ArchiveSettings, Options, Value, doc};

const ROUNDS: u64 = 9;
/// Half of each document cannot be compressed.
const DOCUMENT_BYTES: usize = 500;

/// Inserts records for `duration`, and returns their number per second and the archived bytes.
fn run_round(
    options: &Options,
    dir: &Path,
    threads: u64,
    duration: Duration,
) -> blockdb::Result<(f64, u64)> {
    let db = options.open(dir)?;
    let (events, started_at) = (db.collection("events"), Instant::now());
    let initial_count = events.count()?;
    let random = blockdb::unstable::system::Host::real().random;
    let write = || {
        while started_at.elapsed() < duration {
            let mut value = vec![0; DOCUMENT_BYTES];
            random.fill(&mut value[..DOCUMENT_BYTES / 2]);
            events.insert(doc! { "value": Value::Binary(value) })?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..threads).map(|_| scope.spawn(write)).collect();
        writers
            .into_iter()
            .try_for_each(|writer| -> blockdb::Result<()> { writer.join().expect("no panic") })
    })?;
    let rate = (events.count()? - initial_count) as f64 / started_at.elapsed().as_secs_f64();
    let archived_bytes = events.describe()?.archive.map_or(0, |archive| archive.bytes);
    db.close().map(|()| (rate, archived_bytes))
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let place = arguments.next().ok_or("name a folder, or s3://bucket/prefix")?;
    let threads: u64 = arguments.next().map_or(Ok(8), |word| word.parse())?;
    let duration =
        Duration::try_from_secs_f64(arguments.next().map_or(Ok(4.0), |word| word.parse())?)?;
    let settings = ArchiveSettings { place, after: "0s".into(), ..Default::default() };
    blockdb_storage::probe_archive(&settings)?;
    let variants = [Options::new(), blockdb_storage::options().archive(settings)];
    let folder = tempfile::tempdir_in(".")?;
    for (variant, options) in variants.iter().enumerate() {
        let db = options.open(folder.path().join(variant.to_string()))?;
        db.create_collection("events", Default::default())?;
        db.close()?;
    }
    let (mut ratios, mut mean_rates, mut archived_bytes) = (Vec::new(), [0.0; 2], 0);
    for round in 0..ROUNDS {
        let mut rates = [0.0; 2];
        for turn in 0..2 {
            let variant = ((round + turn) % 2) as usize;
            let (rate, bytes) = run_round(
                &variants[variant],
                &folder.path().join(variant.to_string()),
                threads,
                duration,
            )?;
            (rates[variant], archived_bytes) = (rate, archived_bytes.max(bytes));
            mean_rates[variant] += rate / ROUNDS as f64;
        }
        ratios.push(rates[1] / rates[0]);
    }
    ratios.sort_by(f64::total_cmp);
    let [low, median, high] = [1, 2, 3].map(|quarter| ratios[(ratios.len() - 1) * quarter / 4]);
    println!(
        "{threads} threads: {:.0} durable inserts per second without an archive, {:.0} with it",
        mean_rates[0], mean_rates[1]
    );
    println!(
        "ratio {median:.2} ({low:.2} to {high:.2}); {} MB were archived",
        archived_bytes / 1_000_000
    );
    Ok(())
}
