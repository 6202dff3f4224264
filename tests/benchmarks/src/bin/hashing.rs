//! The cost of hashing: time per record of all operations that hash in batches, with several SHA-256 implementations in
//! turn.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features \
//!     --features blockdb --bin hashing -- 300000 avx512 avx2 portable [PROGRAM]
//! ```
//!
//! The first argument is the number of records. Each further argument is the name of a SHA-256 implementation, as in
//! the environment variable `BLOCKDB_SHA256`, or the path of another build of this program, for example from an earlier
//! commit. Every measurement runs in a separate process.

#[path = "../data.rs"]
#[allow(dead_code, reason = "it is shared with the comparison of engines")]
mod data;

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use blockdb::{Db, Document, Value, VerifyOptions, doc};
use data::KeyOrder;
use rustix::time::{ClockId, clock_gettime};

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROUNDS: usize = 3;
const BATCH_RECORDS: u64 = 1_000;
/// The tests in the order in which they run on one folder. A test may need the data that the previous one left.
const TESTS: [&str; 6] =
    ["load, growing keys", "verify", "load, random keys", "batches of 1,000", "", "reopen, killed"];
/// The test that writes records and then waits to be killed.
const KILLED_TEST_INDEX: usize = 4;

fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let first = arguments.next().context("the number of records is missing")?;
    let remaining_arguments: Vec<String> = arguments.collect();
    if let Some(test) = first.strip_prefix("test=") {
        return run_test(
            test.parse()?,
            remaining_arguments[0].parse()?,
            Path::new(&remaining_arguments[1]),
        );
    }
    let records: u64 = first.parse()?;
    let mut wall_and_cpu_us: BTreeMap<(usize, usize), Vec<[f64; 2]>> = BTreeMap::new();
    let mut implementation_names = vec![String::new(); remaining_arguments.len()];
    for round in 0..ROUNDS {
        for turn in 0..remaining_arguments.len() {
            let variant_index = (turn + round) % remaining_arguments.len();
            for (test, time, implementation_name) in
                measure(&remaining_arguments[variant_index], records)?
            {
                wall_and_cpu_us.entry((test, variant_index)).or_default().push(time);
                implementation_names[variant_index] = implementation_name;
            }
        }
    }
    println!(
        "| microseconds per record, by the clock / of processor time | {} |",
        implementation_names.join(" | ")
    );
    println!("|---|{}", "---:|".repeat(implementation_names.len()));
    for (test, name) in TESTS.iter().enumerate().filter(|(test, _)| *test != KILLED_TEST_INDEX) {
        let cells = (0..implementation_names.len()).map(|variant| {
            let median = |clock_index: usize| {
                let mut times: Vec<f64> = wall_and_cpu_us[&(test, variant)]
                    .iter()
                    .map(|time| time[clock_index])
                    .collect();
                times.sort_by(f64::total_cmp);
                times[times.len() / 2]
            };
            format!("{:.2} / {:.2}", median(0), median(1))
        });
        println!("| {name} | {} |", cells.collect::<Vec<_>>().join(" | "));
    }
    Ok(())
}

/// Runs all tests with an implementation or a program. Returns the index of each test, its times, and the
/// implementation used.
fn measure(variant: &str, records: u64) -> Result<Vec<(usize, [f64; 2], String)>> {
    let current_program = std::env::current_exe()?;
    let is_program = variant.contains('/');
    let folder = tempfile::tempdir_in(".")?;
    let mut measured = Vec::new();
    for (test, name) in TESTS.iter().enumerate() {
        let mut command =
            Command::new(if is_program { Path::new(variant) } else { &current_program });
        command.arg(format!("test={test}")).arg(records.to_string()).arg(folder.path());
        if !is_program {
            command.env("BLOCKDB_SHA256", variant);
        }
        let mut child = command.stdout(Stdio::piped()).spawn()?;
        let mut line = String::new();
        BufReader::new(child.stdout.take().context("it is piped")?).read_line(&mut line)?;
        if test == KILLED_TEST_INDEX {
            child.kill()?;
            child.wait()?;
            continue;
        }
        ensure!(child.wait()?.success(), "{variant}: {name:?} failed");
        let mut words = line.trim().splitn(3, ' ');
        let mut number = || anyhow::Ok(words.next().context("a number is missing")?.parse()?);
        let time = [number()?, number()?];
        let name = words.next().unwrap_or(variant).to_owned();
        eprintln!("{name}: {}: {:.2} / {:.2} us", TESTS[test], time[0], time[1]);
        measured.push((test, time, name));
    }
    Ok(measured)
}

/// Runs one test. Prints its elapsed and its processor time per record, and the implementation.
fn run_test(test: usize, records: u64, folder: &Path) -> Result<()> {
    let (started, cpu_time_before) = (Instant::now(), processor_time());
    let (db, count) = match test {
        0 => (populate_database(&folder.join("growing"), KeyOrder::Ascending, records)?, records),
        1 => {
            let db = Db::open(folder.join("growing"))?;
            let report = db.verify(&VerifyOptions::default(), &|_, _| {})?;
            ensure!(report.is_clean(), "verify found faults: {:?}", report.faults);
            (db, records)
        }
        2 => (populate_database(&folder.join("random"), KeyOrder::Random, records)?, records),
        3 => (load_in_batches(&folder.join("batches"), records)?, records),
        KILLED_TEST_INDEX => {
            let _open = load_in_batches(&folder.join("killed"), records / 10)?;
            println!("ready to be killed");
            std::thread::sleep(Duration::from_secs(60));
            return Ok(());
        }
        _ => {
            let db = Db::open(folder.join("killed"))?;
            let key = record(KeyOrder::Ascending, records / 10 - 1).0;
            ensure!(db.collection("bench").get(&key)?.is_some(), "a durable record was lost");
            (db, records / 10)
        }
    };
    let (wall_time, cpu_time) = (started.elapsed(), processor_time() - cpu_time_before);
    let us_per_record = |time: Duration| time.as_secs_f64() * 1e6 / count as f64;
    // Old builds with only one implementation do not report its name.
    let stats = serde_json::to_value(db.stats()?)?;
    let implementation = stats["sha256"].as_str().unwrap_or("one by one, before");
    println!("{} {} {implementation}", us_per_record(wall_time), us_per_record(cpu_time));
    Ok(db.close()?)
}

fn populate_database(dir: &Path, order: KeyOrder, records: u64) -> Result<Db> {
    let db = Db::open(dir)?;
    let bench = db.create_collection("bench", Default::default())?;
    bench.insert_many((0..records).map(|index| record(order, index)))?;
    bench.seal()?;
    Ok(db)
}

fn load_in_batches(dir: &Path, records: u64) -> Result<Db> {
    let db = Db::open(dir)?;
    let bench = db.create_collection("bench", Default::default())?;
    for first in (0..records).step_by(BATCH_RECORDS as usize) {
        let end = records.min(first + BATCH_RECORDS);
        bench.insert_many((first..end).map(|index| record(KeyOrder::Ascending, index)))?;
    }
    Ok(db)
}

fn record(order: KeyOrder, index: u64) -> (String, Document) {
    let item = data::item(order, index);
    let key = item.key.iter().copied().map(char::from).collect();
    (key, doc! { "v": Value::Binary(item.value.to_vec()) })
}

/// Returns the processor time of all threads of this process.
fn processor_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec as u32)
}
