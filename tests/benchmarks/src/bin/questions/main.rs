//! Eleven questions of an investigator about audit events, in BlockDB, SQLite and DuckDB. All have the same records in one
//! run, and must give the same answers. The times are processor time. BlockDB has its default settings, so it makes its
//! columns by itself.
//!
//! ```console
//! $ pip install duckdb
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --bin questions [RECORDS | writes]
//! ```

mod asked;
mod events;
mod peers;
mod writes;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use blockdb::{Collection, Db};
use rustix::time::{ClockId, clock_gettime};

use crate::asked::{Indexes, Question};
use crate::events::Event;

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Each question is asked this many times, and the fastest answer counts.
const ROUNDS: usize = 3;

/// The time of an answer in milliseconds, and its rows.
struct Answer {
    ms: f64,
    rows: Vec<String>,
}

impl Answer {
    fn new(ms: f64, mut rows: Vec<String>) -> Self {
        rows.sort();
        Answer { ms, rows }
    }
}

/// Returns the milliseconds that all threads work during `act`, and its result.
fn timed<T>(act: impl FnOnce() -> Result<T>) -> Result<(f64, T)> {
    let now_ms = || {
        let time = clock_gettime(ClockId::ProcessCPUTime);
        time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6
    };
    let started_ms = now_ms();
    let result = act()?;
    Ok((now_ms() - started_ms, result))
}

fn fastest<T>(mut ask: impl FnMut() -> Result<T>) -> Result<(f64, T)> {
    let rounds = (0..ROUNDS).map(|_| timed(&mut ask)).collect::<Result<Vec<_>>>()?;
    rounds.into_iter().min_by(|a, b| a.0.total_cmp(&b.0)).context("at least one round")
}

/// The length of the files below `path` that have this extension, or of all of them.
fn bytes(path: &Path, extension: Option<&str>) -> Result<f64> {
    if path.is_dir() {
        return std::fs::read_dir(path)?.map(|entry| bytes(&entry?.path(), extension)).sum();
    }
    let counts = extension.is_none_or(|wanted| path.extension().is_some_and(|it| it == wanted));
    Ok(if counts { path.metadata()?.len() as f64 } else { 0.0 })
}

/// The most memory that this process has used, in MB.
fn peak_mb() -> Result<f64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    Ok(peak.context("the peak of memory")?.trim().parse::<f64>()? * 1024.0 / 1e6)
}

/// Asks BlockDB. Returns each answer with the time of the first one, and prints what columns and words cost.
fn own(folder: &Path, total: u64, questions: &[Question]) -> Result<Vec<(f64, Answer)>> {
    let db = Db::open(folder)?;
    let events = db.create_collection("events", Default::default())?;
    events.insert_many((0..total).map(|number| Event::new(number, total).document()))?;
    db.settle()?;
    let (count, collection_bytes) = (total as f64, bytes(&folder.join("collections"), None)?);
    println!("| cost | bytes per record | microseconds per record |\n|---|---:|---:|");
    println!("| the collection | {:.1} | |", collection_bytes / count);
    let (mut answers, mut indexes) = (Vec::new(), Indexes::None);
    let mut columns_ms = 0.0;
    for question in questions {
        if question.indexes != indexes {
            indexes = question.indexes;
            let before = bytes(folder, Some("idx"))?;
            let (ms, title) = timed(|| make_indexes(&db, &events, indexes))?;
            let grown = bytes(folder, Some("idx"))? - before;
            println!("| {title} | {:.1} | {:.1} |", grown / count, ms * 1e3 / count);
        }
        let (first_ms, _) = timed(|| question.ask(&events))?;
        question.ask(&events)?;
        columns_ms += timed(|| Ok(db.settle()?))?.0;
        let (ms, found) = fastest(|| question.ask(&events))?;
        let rows = found.iter().map(|one| question.row(one)).collect::<Result<_>>()?;
        answers.push((first_ms, Answer::new(ms, rows)));
    }
    let column_bytes = bytes(folder, Some("col"))?;
    println!(
        "| columns of five fields | {:.1} | {:.1} |",
        column_bytes / count,
        columns_ms * 1e3 / count
    );
    println!(
        "\nThe columns have {:.1} % of the collection's size.",
        column_bytes / collection_bytes * 100.0
    );
    println!("The process has used up to {:.0} MB, with a budget of 268 MB.\n", peak_mb()?);
    db.close()?;
    Ok(answers)
}

fn make_indexes(db: &Db, events: &Collection, indexes: Indexes) -> Result<&'static str> {
    let (title, fields): (_, &[&str]) = match indexes {
        Indexes::None => ("", &[]),
        Indexes::Fields => ("indexes on user and time", &["user", "at"]),
        Indexes::Words => ("word index on the message", &["$words(message)"]),
    };
    for field in fields {
        let name: String = field.chars().filter(char::is_ascii_lowercase).collect();
        events.create_index(&name, &[field], Default::default())?;
    }
    // Merging their tables would count as the time of a question.
    db.settle()?;
    Ok(title)
}

fn main() -> Result<()> {
    let folder = tempfile::tempdir_in(std::env::current_exe()?.parent().context("a folder")?)?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let total = match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["writes"] => return writes::compare(),
        ["writer", load, columns] => return writes::write(folder.path(), load, columns),
        [word, ..] => word.parse().context("the number of records, or `writes`")?,
        [] => 1_000_000,
    };
    println!("{total} records; {}\n", peers::versions()?);
    let questions = asked::questions();
    let own = own(&folder.path().join("blockdb"), total, &questions)?;
    let sqlite = peers::sqlite(folder.path(), total, &questions)?;
    let duckdb = peers::duckdb(folder.path(), total, &questions)?;
    println!(
        "| milliseconds | first answer | BlockDB | SQLite | DuckDB |\n|---|---:|---:|---:|---:|"
    );
    let mut logarithms = Vec::new();
    for (at, question) in questions.iter().enumerate() {
        let (title, (first_ms, own), sqlite, duckdb) =
            (question.title, &own[at], &sqlite[at], &duckdb[at]);
        ensure!(own.rows == sqlite.rows && own.rows == duckdb.rows, "{title}: the answers differ");
        println!(
            "| {title} | {first_ms:.2} | {:.2} | {:.2} | {:.2} |",
            own.ms, sqlite.ms, duckdb.ms
        );
        logarithms.extend(question.is_report.then(|| (own.ms / duckdb.ms).ln()));
    }
    let mean = (logarithms.iter().sum::<f64>() / logarithms.len() as f64).exp();
    println!("\nGroups and ranges take {mean:.2} of the time of DuckDB, as a geometric mean.");
    Ok(())
}
