//! Measures the cost of maps and of the completeness proofs that they give.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features --features blockdb \
//!     --bin answers -- writes | loads [RECORDS] | answers [RECORDS [FOLDER]]
//! ```
//!
//! A completeness proof ("answer") shows that the result of a query lacks no record. A provable
//! collection keeps Merkle indexes ("maps") for such proofs.
//!
//! `writes` and `loads` compare a provable collection with a plain one, in rounds that take turns. `answers`
//! makes a loaded collection provable, and queries it. FOLDER receives `absent.answer` and `verifier.key`, to
//! measure a verifier in a browser.

#[path = "../data.rs"]
#[allow(dead_code, reason = "it is shared with the comparison of engines")]
mod data;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail, ensure};
use blockdb::proof::VerifierKeys;
use blockdb::{Collection, CollectionOptions, Db, Document, Value, check_answer, doc};
use data::KeyOrder;

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROUNDS: usize = 7;
const ROUND_DURATION: Duration = Duration::from_secs(2);
/// The first ten map commitments are not delayed.
const MAP_COMMITMENT_COUNT: u64 = 9;
const QUERY_COUNT: u64 = 1000;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let record_count = arguments.get(1).map_or(Ok(1_000_000), |word| word.parse())?;
    ensure!(record_count >= QUERY_COUNT, "there must be at least {QUERY_COUNT} records");
    match arguments.first().map(String::as_str) {
        Some("writes") => [1, 8].into_iter().try_for_each(measure_writes),
        Some("loads") => [KeyOrder::Ascending, KeyOrder::Random]
            .into_iter()
            .try_for_each(|it| measure_bulk_loads(it, record_count)),
        Some("answers") => measure_proofs(record_count, arguments.get(2).map(Path::new)),
        _ => bail!("say writes, loads or answers"),
    }
}

fn key(order: KeyOrder, number: u64) -> String {
    String::from_utf8_lossy(&data::key(order, number)).into_owned()
}

fn record(order: KeyOrder, number: u64) -> (String, Document) {
    (key(order, number), doc! { "v": Value::Binary(data::value(number).to_vec()) })
}

/// The filter of a random key.
fn key_filter(number: u64) -> Document {
    doc! { "$key": key(KeyOrder::Random, number) }
}

fn measure_cpu_ms<T>(operation: impl FnOnce() -> blockdb::Result<T>) -> Result<(T, f64)> {
    let started = Instant::now();
    Ok((operation()?, started.elapsed().as_secs_f64()))
}

/// The median and the quartiles.
fn format_quartiles(mut values: Vec<f64>) -> String {
    values.sort_by(f64::total_cmp);
    let [low, median, high] =
        [1, 2, 3].map(|quarter| values[((values.len() - 1) * quarter + 2) / 4]);
    format!("{median:.2} ({low:.2} to {high:.2})")
}

fn create_database(folder: &Path, is_provable: bool) -> Result<(Db, Collection)> {
    let db = Db::open(folder.join("db"))?;
    let events =
        db.create_collection("events", CollectionOptions::new().set("provable", is_provable))?;
    Ok((db, events))
}

/// Durable inserts into a plain collection, a provable one, and one that also gives a fresh answer each second.
fn measure_writes(threads: u64) -> Result<()> {
    let folder = tempfile::tempdir_in(".")?;
    let databases = (0..3)
        .map(|variant| create_database(&folder.path().join(variant.to_string()), variant > 0));
    let (variants, next_record_number) =
        (databases.collect::<Result<Vec<_>>>()?, AtomicU64::new(0));
    let mut rates = [[0.0; 3]; ROUNDS];
    for (round, rates) in rates.iter_mut().enumerate() {
        for variant in (0..3).map(|position| (round + position) % 3) {
            rates[variant] =
                write_round(&variants[variant].1, threads, variant == 2, &next_record_number)?;
        }
    }
    let ratio = |variant: usize| {
        format_quartiles(rates.iter().map(|rates| rates[variant] / rates[0]).collect())
    };
    let plain = rates.iter().map(|rates| rates[0]).sum::<f64>() / ROUNDS as f64;
    println!(
        "{threads} writers: plain {plain:.0} per second; provable {}; with an answer each second {}",
        ratio(1),
        ratio(2)
    );
    variants.into_iter().try_for_each(|(db, _)| Ok(db.close()?))
}

fn write_round(
    events: &Collection,
    threads: u64,
    should_prove: bool,
    next_record_number: &AtomicU64,
) -> Result<f64> {
    let (started, before) = (Instant::now(), next_record_number.load(Ordering::Relaxed));
    let write = || -> blockdb::Result<()> {
        while started.elapsed() < ROUND_DURATION {
            events.insert(record(
                KeyOrder::Random,
                next_record_number.fetch_add(1, Ordering::Relaxed),
            ))?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..threads).map(|_| scope.spawn(write)).collect();
        for second in (0..ROUND_DURATION.as_secs()).filter(|_| should_prove) {
            std::thread::sleep(
                Duration::from_millis(1000 * second + 300).saturating_sub(started.elapsed()),
            );
            events.prove_find(key_filter(second), &Default::default())?;
        }
        writers
            .into_iter()
            .try_for_each(|it| anyhow::Ok(it.join().map_err(|_| anyhow!("a writer panicked"))??))
    })?;
    Ok((next_record_number.load(Ordering::Relaxed) - before) as f64
        / started.elapsed().as_secs_f64())
}

/// Bulk loads, until the last record is acknowledged, and until the first answer.
fn measure_bulk_loads(order: KeyOrder, records: u64) -> Result<()> {
    let (mut speed_ratios, mut first_proof_ratios) = (Vec::new(), Vec::new());
    for round in 0..3 {
        let (mut load_seconds, mut first_proof_seconds) = ([0.0; 2], 0.0);
        for variant in [round % 2, 1 - round % 2] {
            let folder = tempfile::tempdir_in(".")?;
            let (db, events) = create_database(folder.path(), variant == 1)?;
            load_seconds[variant] =
                measure_cpu_ms(|| events.insert_many((0..records).map(|it| record(order, it))))?.1;
            if variant == 1 {
                first_proof_seconds =
                    measure_cpu_ms(|| events.prove_find(key_filter(0), &Default::default()))?.1;
            }
            db.close()?;
        }
        speed_ratios.push(load_seconds[0] / load_seconds[1]);
        first_proof_ratios.push((load_seconds[1] + first_proof_seconds) / load_seconds[0]);
    }
    let name = if order == KeyOrder::Ascending { "growing" } else { "random" };
    println!(
        "{records} {name} keys: speed of the load {}; time until the first answer {}",
        format_quartiles(speed_ratios),
        format_quartiles(first_proof_ratios)
    );
    Ok(())
}

/// Kilobytes of memory that the process has used at most, on Linux.
fn peak_memory_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))?
        .trim()
        .strip_suffix(" kB")?
        .parse()
        .ok()
}

fn measure_proofs(records: u64, examples_dir: Option<&Path>) -> Result<()> {
    let folder = tempfile::tempdir_in(".")?;
    let (db, events) = create_database(folder.path(), false)?;
    // Growing keys load fastest, and short documents need little space. Neither changes the size of a proof.
    events.insert_many(
        (0..records).map(|it| (key(KeyOrder::Ascending, 2 * it), doc! { "n": it as i64 })),
    )?;
    db.wait_until_idle()?;
    let peak_before_kib = peak_memory_kib();
    let ((), build_seconds) = measure_cpu_ms(|| {
        events.configure(&[("provable".into(), true.into())]).and_then(|_| db.wait_until_idle())
    })?;
    let bytes: u64 = events.describe()?.maps.iter().map(|map| map.bytes).sum();
    println!(
        "{records} records: {:.0} per second are built, {:.1} bytes each",
        records as f64 / build_seconds,
        bytes as f64 / records as f64
    );
    if let Some((before, after)) = peak_before_kib.zip(peak_memory_kib()) {
        println!(
            "peak memory: {} MiB before the build, {} MiB after it",
            before / 1024,
            after / 1024
        );
    }

    let mut fresh_proof_ms = Vec::new();
    for number in 0..MAP_COMMITMENT_COUNT {
        events.insert(record(KeyOrder::Random, number))?;
        fresh_proof_ms.push(
            1000.0
                * measure_cpu_ms(|| events.prove_find(key_filter(number), &Default::default()))?.1,
        );
    }
    println!("an answer with a new statement: {} ms", format_quartiles(fresh_proof_ms));
    let verifier_key_text = db.verifier_key()?;
    let trusted_keys = VerifierKeys::parse(&verifier_key_text)?;
    for (name, expected_match_count) in [("newest", 1), ("absent", 0)] {
        let (mut proofs, mut prove_ms, mut verify_ms) = (Vec::new(), Vec::new(), Vec::new());
        for number in 0..QUERY_COUNT {
            let filter = doc! { "$key": key(KeyOrder::Ascending, number * (records / QUERY_COUNT) * 2 + 1 - expected_match_count) };
            let (proof, prove_seconds) =
                measure_cpu_ms(|| events.prove_find(filter, &Default::default()))?;
            let (checked, verify_seconds) =
                measure_cpu_ms(|| check_answer(&proof, &trusted_keys, Default::default()))?;
            ensure!(
                checked.count == expected_match_count,
                "the answer for {} is wrong",
                checked.filter
            );
            prove_ms.push(1000.0 * prove_seconds);
            verify_ms.push(1000.0 * verify_seconds);
            proofs.push(proof);
        }
        let mean = proofs.iter().map(Vec::len).sum::<usize>() / proofs.len();
        let longest =
            proofs.iter().max_by_key(|it| it.len()).ok_or_else(|| anyhow!("nothing was asked"))?;
        println!(
            "{name}: {mean} bytes, at most {}; made in {} ms; checked in {} ms",
            longest.len(),
            format_quartiles(prove_ms),
            format_quartiles(verify_ms)
        );
        if let Some(examples_dir) = examples_dir {
            std::fs::write(examples_dir.join(format!("{name}.answer")), longest)?;
            std::fs::write(examples_dir.join("verifier.key"), &verifier_key_text)?;
        }
    }
    Ok(db.close()?)
}
