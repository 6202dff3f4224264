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
const CALLS: u64 = 200_000;
const TURN: u64 = 1_000;

fn document(number: u64) -> Document {
    doc! { "n": number as i64, "pad": "a document as small as those of transfers are in practice" }
}

/// Runs `call` on eight threads for `seconds`. Returns the records written per second.
fn rate(seconds: u64, call: impl Fn(u64, u64) -> blockdb::Result<u64> + Sync) -> Result<f64> {
    let (written, call) = (AtomicU64::new(0), &call);
    let started = Instant::now();
    let until = started + Duration::from_secs(seconds);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..THREADS)
            .map(|thread| {
                let written = &written;
                scope.spawn(move || {
                    for round in 0.. {
                        if Instant::now() >= until {
                            break;
                        }
                        written.fetch_add(call(thread, round)?, Ordering::Relaxed);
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
fn thread_ns() -> Result<u64> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    Ok(text.split(' ').next().context("schedstat has fields")?.parse()?)
}

fn key(kind: &str, round: usize, thread: u64, number: u64, at: u64) -> String {
    format!("{kind}{round}-{thread}-{number:08}-{at}")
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
        let many = rate(seconds, |thread, number| {
            let items = (0..4).map(|at| (key("m", round, thread, number, at), document(number)));
            db.collection(names[(number % 2) as usize]).insert_many(items).map(|done| done.inserted)
        })?;
        let transactions = rate(seconds, |thread, number| {
            db.transaction(|tx| {
                for at in 0..4 {
                    let key = key("t", round, thread, number, at);
                    tx.collection(names[(at % 2) as usize]).insert((&*key, document(number)))?;
                }
                Ok(4)
            })
        })?;
        rates[0].push(transactions);
        rates[1].push(many);
    }
    let [transactions, many] = rates.map(median);
    println!("| medians | transaction | without one |\n|---|---:|---:|");
    println!("| eight threads, durable, records per second | {transactions:.0} | {many:.0} |");
    db.close()?;

    let options = Options::new().durability(Durability::None);
    let db = options.open(folder.path().join("fast"))?;
    let events = db.create_collection("events", Default::default())?;
    let mut times = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        // Short turns let both use the same memtable under the same load of the machine.
        let (mut plain_ns, mut transaction_ns) = (0, 0);
        for turn in 0..CALLS / TURN {
            let numbers = turn * TURN..(turn + 1) * TURN;
            let begun = thread_ns()?;
            for number in numbers.clone() {
                events.insert((&*key("i", round, 0, number, 0), document(number)))?;
            }
            let between = thread_ns()?;
            for number in numbers {
                db.transaction(|tx| {
                    let key = key("x", round, 0, number, 0);
                    tx.collection("events").insert((&*key, document(number)))
                })?;
            }
            plain_ns += between - begun;
            transaction_ns += thread_ns()? - between;
        }
        let each = |ns: u64| ns as f64 / CALLS as f64 / 1000.0;
        times[0].push(each(transaction_ns));
        times[1].push(each(plain_ns));
    }
    let [transaction, plain] = times.map(median);
    println!("| one insert without a disk, processor time in us | {transaction:.1} | {plain:.1} |");
    db.close()?;
    Ok(())
}
