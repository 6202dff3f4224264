//! The cost of transactions. Eight threads commit transactions of four inserts into two collections. They are compared
//! with eight threads that call `insert_many` with four records. Both are durable and run in alternating rounds. The
//! program also measures the processor time of an uncontended transaction with one insert, and of a plain insert,
//! without waiting for a disk.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --bin transactions [SECONDS]
//! ```

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use blockdb::{Db, Document, Durability, Options, doc};

const THREADS: u64 = 8;
const ROUNDS: usize = 3;
const CALLS_PER_ROUND: u64 = 200_000;
const CALLS_PER_SAMPLE: u64 = 1_000;

fn document(number: u64) -> Document {
    doc! { "n": number as i64, "pad": "a document as small as those of transfers are in practice" }
}

/// Runs `call` on eight threads for `seconds`. Returns the records written per second.
fn measure_rate(
    seconds: u64,
    call: impl Fn(u64, u64) -> blockdb::Result<u64> + Sync,
) -> Result<f64> {
    let (written, call) = (AtomicU64::new(0), &call);
    let started = Instant::now();
    let deadline = started + Duration::from_secs(seconds);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|thread| {
                let written = &written;
                scope.spawn(move || {
                    for call_number in 0.. {
                        if Instant::now() >= deadline {
                            break;
                        }
                        written.fetch_add(call(thread, call_number)?, Ordering::Relaxed);
                    }
                    Ok::<(), blockdb::Error>(())
                })
            })
            .collect();
        for thread in threads {
            thread.join().map_err(|_| anyhow::anyhow!("a thread panicked"))??;
        }
        anyhow::Ok(())
    })?;
    Ok(written.load(Ordering::Relaxed) as f64 / started.elapsed().as_secs_f64())
}

/// Returns the processor time of this thread in nanoseconds.
fn thread_cpu_ns() -> Result<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    Ok(text.split(' ').next().context("schedstat has fields")?.parse()?)
}

fn key(prefix: &str, round: usize, thread: u64, number: u64, index: u64) -> String {
    format!("{prefix}{round}-{thread}-{number:08}-{index}")
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn main() -> Result<()> {
    let seconds = std::env::args().nth(1).map_or(Ok(4), |word| word.parse())?;
    let folder = tempfile::tempdir_in(".")?;
    let db = Db::open(folder.path().join("durable"))?;
    let names = ["orders", "events"];
    for name in names {
        db.create_collection(name, Default::default())?;
    }
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        let insert_many_rate = measure_rate(seconds, |thread, number| {
            let items =
                (0..4).map(|index| (key("m", round, thread, number, index), document(number)));
            db.collection(names[(number % 2) as usize])
                .insert_many(items)
                .map(|report| report.inserted)
        })?;
        let transaction_rate = measure_rate(seconds, |thread, number| {
            db.transaction(|tx| {
                for index in 0..4 {
                    let key = key("t", round, thread, number, index);
                    tx.collection(names[(index % 2) as usize]).insert((&*key, document(number)))?;
                }
                Ok(4)
            })
        })?;
        rates[0].push(transaction_rate);
        rates[1].push(insert_many_rate);
    }
    let [transactions, insert_many_rate] = rates.map(median);
    println!("| medians | transaction | without one |\n|---|---:|---:|");
    println!(
        "| eight threads, durable, records per second | {transactions:.0} | {insert_many_rate:.0} |"
    );
    db.close()?;

    let options = Options::new().durability(Durability::None);
    let db = options.open(folder.path().join("fast"))?;
    let events = db.create_collection("events", Default::default())?;
    let mut cpu_us_per_call = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        // Short turns let both use the same memtable under the same load of the machine.
        let (mut plain_ns, mut transaction_ns) = (0, 0);
        for turn in 0..CALLS_PER_ROUND / CALLS_PER_SAMPLE {
            let numbers = turn * CALLS_PER_SAMPLE..(turn + 1) * CALLS_PER_SAMPLE;
            let started_ns = thread_cpu_ns()?;
            for number in numbers.clone() {
                events.insert((&*key("i", round, 0, number, 0), document(number)))?;
            }
            let midpoint_ns = thread_cpu_ns()?;
            for number in numbers {
                db.transaction(|tx| {
                    let key = key("x", round, 0, number, 0);
                    tx.collection("events").insert((&*key, document(number)))
                })?;
            }
            plain_ns += midpoint_ns - started_ns;
            transaction_ns += thread_cpu_ns()? - midpoint_ns;
        }
        let us_per_call = |ns: u64| ns as f64 / CALLS_PER_ROUND as f64 / 1000.0;
        cpu_us_per_call[0].push(us_per_call(transaction_ns));
        cpu_us_per_call[1].push(us_per_call(plain_ns));
    }
    let [transaction_us, plain_insert_us] = cpu_us_per_call.map(median);
    println!(
        "| one insert without a disk, processor time in us | {transaction_us:.1} | {plain_insert_us:.1} |"
    );
    db.close()?;
    Ok(())
}
