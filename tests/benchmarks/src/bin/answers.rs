//! Measures what maps cost, and the answers that they give.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features --features blockdb \
//!     --bin answers -- writes | loads [RECORDS] | answers [RECORDS [FOLDER]]
//! ```
//!
//! `writes` and `loads` compare a provable collection with a plain one, in rounds that take turns. `answers` makes a loaded collection
//! provable, and asks it. FOLDER receives `absent.answer` and `verifier.key`, to measure a verifier in a browser.

#[path = "../data.rs"]
#[allow(dead_code, reason = "it is shared with the comparison of engines")]
mod data;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use blockdb::proof::VerifierKeys;
use blockdb::{Collection, CollectionOptions, Db, Document, Value, check_answer, doc};
use data::Order;

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROUNDS: usize = 7;
const ROUND: Duration = Duration::from_secs(2);
/// The first ten statements need not wait.
const STATEMENTS: u64 = 9;
const QUESTIONS: u64 = 1000;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let records = arguments.get(1).map_or(Ok(1_000_000), |word| word.parse())?;
    ensure!(records >= QUESTIONS, "there must be at least {QUESTIONS} records");
    match arguments.first().map(String::as_str) {
        Some("writes") => [1, 8].into_iter().try_for_each(writes),
        Some("loads") => {
            [Order::Time, Order::Random].into_iter().try_for_each(|it| loads(it, records))
        }
        Some("answers") => answers(records, arguments.get(2).map(Path::new)),
        _ => bail!("say writes, loads or answers"),
    }
}

fn key(order: Order, number: u64) -> String {
    String::from_utf8_lossy(&data::key(order, number)).into_owned()
}

fn record(order: Order, number: u64) -> (String, Document) {
    (key(order, number), doc! { "v": Value::Binary(data::value(number).to_vec()) })
}

/// The filter of a random key.
fn question(number: u64) -> Document {
    doc! { "$key": key(Order::Random, number) }
}

fn timed<T>(act: impl FnOnce() -> blockdb::Result<T>) -> Result<(T, f64)> {
    let begun = Instant::now();
    Ok((act()?, begun.elapsed().as_secs_f64()))
}

/// The median and the quartiles.
fn spread(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let [low, median, high] =
        [1, 2, 3].map(|quarter| values[((values.len() - 1) * quarter + 2) / 4]);
    format!("{median:.2} ({low:.2} to {high:.2})")
}

fn create(folder: &Path, is_provable: bool) -> Result<(Db, Collection)> {
    let db = Db::open(folder.join("db"))?;
    let events =
        db.create_collection("events", CollectionOptions::new().set("provable", is_provable))?;
    Ok((db, events))
}

/// Durable inserts into a plain collection, a provable one, and one that also gives a fresh answer each second.
fn writes(threads: u64) -> Result<()> {
    let folder = tempfile::tempdir_in(".")?;
    let sides = (0..3).map(|side| create(&folder.path().join(side.to_string()), side > 0));
    let (sides, next) = (sides.collect::<Result<Vec<_>>>()?, AtomicU64::new(0));
    let mut rates = [[0.0; 3]; ROUNDS];
    for (round, rates) in rates.iter_mut().enumerate() {
        for side in (0..3).map(|turn| (round + turn) % 3) {
            rates[side] = write_round(&sides[side].1, threads, side == 2, &next)?;
        }
    }
    let ratio = |side: usize| spread(rates.iter().map(|rates| rates[side] / rates[0]).collect());
    let plain = rates.iter().map(|rates| rates[0]).sum::<f64>() / ROUNDS as f64;
    println!(
        "{threads} writers: plain {plain:.0} per second; provable {}; with an answer each second {}",
        ratio(1),
        ratio(2)
    );
    sides.into_iter().try_for_each(|(db, _)| Ok(db.close()?))
}

fn write_round(events: &Collection, threads: u64, is_asked: bool, next: &AtomicU64) -> Result<f64> {
    let (begun, before) = (Instant::now(), next.load(Ordering::Relaxed));
    let write = || -> blockdb::Result<()> {
        while begun.elapsed() < ROUND {
            events.insert(record(Order::Random, next.fetch_add(1, Ordering::Relaxed)))?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..threads).map(|_| scope.spawn(write)).collect();
        for second in (0..ROUND.as_secs()).filter(|_| is_asked) {
            std::thread::sleep(
                Duration::from_millis(1000 * second + 300).saturating_sub(begun.elapsed()),
            );
            events.prove_find(question(second), &Default::default())?;
        }
        writers
            .into_iter()
            .try_for_each(|it| anyhow::Ok(it.join().map_err(|_| anyhow!("a writer panicked"))??))
    })?;
    Ok((next.load(Ordering::Relaxed) - before) as f64 / begun.elapsed().as_secs_f64())
}

/// Bulk loads, until the last record is acknowledged, and until the first answer.
fn loads(order: Order, records: u64) -> Result<()> {
    let (mut speeds, mut waits) = (Vec::new(), Vec::new());
    for round in 0..3 {
        let (mut loaded, mut answered) = ([0.0; 2], 0.0);
        for side in [round % 2, 1 - round % 2] {
            let folder = tempfile::tempdir_in(".")?;
            let (db, events) = create(folder.path(), side == 1)?;
            loaded[side] =
                timed(|| events.insert_many((0..records).map(|it| record(order, it))))?.1;
            if side == 1 {
                answered = timed(|| events.prove_find(question(0), &Default::default()))?.1;
            }
            db.close()?;
        }
        speeds.push(loaded[0] / loaded[1]);
        waits.push((loaded[1] + answered) / loaded[0]);
    }
    let name = if order == Order::Time { "growing" } else { "random" };
    println!(
        "{records} {name} keys: speed of the load {}; time until the first answer {}",
        spread(speeds),
        spread(waits)
    );
    Ok(())
}

/// Kilobytes of memory that the process has used at most, on Linux.
fn peak_memory() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?
        .trim()
        .strip_suffix(" kB")?
        .parse()
        .ok()
}

fn answers(records: u64, examples: Option<&Path>) -> Result<()> {
    let folder = tempfile::tempdir_in(".")?;
    let (db, events) = create(folder.path(), false)?;
    // Growing keys load fastest, and short documents need little space. Neither changes the size of a proof.
    events
        .insert_many((0..records).map(|it| (key(Order::Time, 2 * it), doc! { "n": it as i64 })))?;
    db.settle()?;
    let memory = peak_memory();
    let ((), built) =
        timed(|| events.configure(&[("provable".into(), true.into())]).and_then(|_| db.settle()))?;
    let bytes: u64 = events.describe()?.maps.iter().map(|map| map.bytes).sum();
    println!(
        "{records} records: {:.0} per second are built, {:.1} bytes each",
        records as f64 / built,
        bytes as f64 / records as f64
    );
    if let Some((before, after)) = memory.zip(peak_memory()) {
        println!(
            "peak memory: {} MiB before the build, {} MiB after it",
            before / 1024,
            after / 1024
        );
    }

    let mut fresh = Vec::new();
    for number in 0..STATEMENTS {
        events.insert(record(Order::Random, number))?;
        fresh.push(1000.0 * timed(|| events.prove_find(question(number), &Default::default()))?.1);
    }
    println!("an answer with a new statement: {} ms", spread(fresh));
    let keys = db.verifier_key()?;
    let trusted = VerifierKeys::parse(&keys)?;
    for (name, count) in [("newest", 1), ("absent", 0)] {
        let (mut all, mut making, mut checking) = (Vec::new(), Vec::new(), Vec::new());
        for number in 0..QUESTIONS {
            let filter =
                doc! { "$key": key(Order::Time, number * (records / QUESTIONS) * 2 + 1 - count) };
            let (answer, made) = timed(|| events.prove_find(filter, &Default::default()))?;
            let (checked, spent) = timed(|| check_answer(&answer, &trusted, Default::default()))?;
            ensure!(checked.count == count, "the answer for {} is wrong", checked.filter);
            making.push(1000.0 * made);
            checking.push(1000.0 * spent);
            all.push(answer);
        }
        let mean = all.iter().map(Vec::len).sum::<usize>() / all.len();
        let longest =
            all.iter().max_by_key(|it| it.len()).ok_or_else(|| anyhow!("nothing was asked"))?;
        println!(
            "{name}: {mean} bytes, at most {}; made in {} ms; checked in {} ms",
            longest.len(),
            spread(making),
            spread(checking)
        );
        if let Some(examples) = examples {
            std::fs::write(examples.join(format!("{name}.answer")), longest)?;
            std::fs::write(examples.join("verifier.key"), &keys)?;
        }
    }
    Ok(db.close()?)
}
