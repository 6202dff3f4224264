//! Eleven questions of an investigator about audit events, in BlockDB, SQLite and DuckDB. All have the same records in one
//! run, and must give the same answers. The times are processor time. BlockDB has its default settings, so it makes its
//! columns by itself.
//!
//! ```console
//! $ pip install duckdb
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --bin questions [RECORDS | writes]
//! ```

mod events;
mod other_engines;
mod queries;
mod writes;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use blockdb::{Collection, Db};
use rustix::time::{ClockId, clock_gettime};

use crate::events::Event;
use crate::queries::{BenchmarkQuery, IndexSet};

/// The allocator of the command.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Each question is asked this many times, and the fastest answer counts.
const ROUNDS: usize = 3;

/// The time of an answer in milliseconds, and its rows.
struct TimedRows {
    cpu_ms: f64,
    rows: Vec<String>,
}

impl TimedRows {
    fn new(ms: f64, mut rows: Vec<String>) -> Self {
        rows.sort();
        TimedRows { cpu_ms: ms, rows }
    }
}

/// Returns the milliseconds that all threads work during `operation`, and its result.
fn measure_cpu_ms<T>(operation: impl FnOnce() -> Result<T>) -> Result<(f64, T)> {
    let now_ms = || {
        let time = clock_gettime(ClockId::ProcessCPUTime);
        time.tv_sec as f64 * 1e3 + time.tv_nsec as f64 / 1e6
    };
    let started_ms = now_ms();
    let result = operation()?;
    Ok((now_ms() - started_ms, result))
}

fn fastest_of_rounds<T>(mut run_query: impl FnMut() -> Result<T>) -> Result<(f64, T)> {
    let rounds = (0..ROUNDS).map(|_| measure_cpu_ms(&mut run_query)).collect::<Result<Vec<_>>>()?;
    rounds.into_iter().min_by(|a, b| a.0.total_cmp(&b.0)).context("at least one round")
}

/// The length of the files below `path` that have this extension, or of all of them.
fn total_file_bytes(path: &Path, extension: Option<&str>) -> Result<f64> {
    if path.is_dir() {
        return std::fs::read_dir(path)?
            .map(|entry| total_file_bytes(&entry?.path(), extension))
            .sum();
    }
    let is_included =
        extension.is_none_or(|expected| path.extension().is_some_and(|it| it == expected));
    Ok(if is_included { path.metadata()?.len() as f64 } else { 0.0 })
}

/// The most memory that this process has used, in MB.
fn peak_mb() -> Result<f64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
    Ok(peak.context("the peak of memory")?.trim().parse::<f64>()? * 1024.0 / 1e6)
}

/// Asks BlockDB. Returns each answer with the time of the first one, and prints what columns and words cost.
fn measure_blockdb(
    folder: &Path,
    record_count: u64,
    queries: &[BenchmarkQuery],
) -> Result<Vec<(f64, TimedRows)>> {
    let db = Db::open(folder)?;
    let events = db.create_collection("events", Default::default())?;
    events.insert_many(
        (0..record_count).map(|number| Event::new(number, record_count).into_document()),
    )?;
    db.wait_until_idle()?;
    let (count, collection_bytes) =
        (record_count as f64, total_file_bytes(&folder.join("collections"), None)?);
    println!("| cost | bytes per record | microseconds per record |\n|---|---:|---:|");
    println!("| the collection | {:.1} | |", collection_bytes / count);
    let (mut results, mut indexes) = (Vec::new(), IndexSet::None);
    let mut column_build_ms = 0.0;
    for query in queries {
        if query.indexes != indexes {
            indexes = query.indexes;
            let before = total_file_bytes(folder, Some("idx"))?;
            let (ms, title) = measure_cpu_ms(|| make_indexes(&db, &events, indexes))?;
            let added_bytes = total_file_bytes(folder, Some("idx"))? - before;
            println!("| {title} | {:.1} | {:.1} |", added_bytes / count, ms * 1e3 / count);
        }
        let (first_ms, _) = measure_cpu_ms(|| query.execute(&events))?;
        query.execute(&events)?;
        column_build_ms += measure_cpu_ms(|| Ok(db.wait_until_idle()?))?.0;
        let (ms, documents) = fastest_of_rounds(|| query.execute(&events))?;
        let rows =
            documents.iter().map(|document| query.format_row(document)).collect::<Result<_>>()?;
        results.push((first_ms, TimedRows::new(ms, rows)));
    }
    let column_bytes = total_file_bytes(folder, Some("col"))?;
    println!(
        "| columns of five fields | {:.1} | {:.1} |",
        column_bytes / count,
        column_build_ms * 1e3 / count
    );
    println!(
        "\nThe columns have {:.1} % of the collection's size.",
        column_bytes / collection_bytes * 100.0
    );
    println!("The process has used up to {:.0} MB, with a budget of 268 MB.\n", peak_mb()?);
    db.close()?;
    Ok(results)
}

fn make_indexes(db: &Db, events: &Collection, indexes: IndexSet) -> Result<&'static str> {
    let (title, fields): (_, &[&str]) = match indexes {
        IndexSet::None => ("", &[]),
        IndexSet::FieldIndexes => ("indexes on user and time", &["user", "at"]),
        IndexSet::WordIndex => ("word index on the message", &["$words(message)"]),
    };
    for field in fields {
        let name: String = field.chars().filter(char::is_ascii_lowercase).collect();
        events.create_index(&name, &[field], Default::default())?;
    }
    // Merging their tables would count as the time of a question.
    db.wait_until_idle()?;
    Ok(title)
}

fn main() -> Result<()> {
    let folder = tempfile::tempdir_in(std::env::current_exe()?.parent().context("a folder")?)?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let record_count = match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["writes"] => return writes::compare(),
        ["writer", load, columns] => return writes::run_writer(folder.path(), load, columns),
        [word, ..] => word.parse().context("the number of records, or `writes`")?,
        [] => 1_000_000,
    };
    println!("{record_count} records; {}\n", other_engines::versions()?);
    let queries = queries::benchmark_queries();
    let blockdb_results = measure_blockdb(&folder.path().join("blockdb"), record_count, &queries)?;
    let sqlite = other_engines::measure_sqlite(folder.path(), record_count, &queries)?;
    let duckdb = other_engines::measure_duckdb(folder.path(), record_count, &queries)?;
    println!(
        "| milliseconds | first answer | BlockDB | SQLite | DuckDB |\n|---|---:|---:|---:|---:|"
    );
    let mut log_ratios = Vec::new();
    for (index, query) in queries.iter().enumerate() {
        let (title, (first_ms, blockdb_result), sqlite, duckdb) =
            (query.title, &blockdb_results[index], &sqlite[index], &duckdb[index]);
        ensure!(
            blockdb_result.rows == sqlite.rows && blockdb_result.rows == duckdb.rows,
            "{title}: the answers differ"
        );
        println!(
            "| {title} | {first_ms:.2} | {:.2} | {:.2} | {:.2} |",
            blockdb_result.cpu_ms, sqlite.cpu_ms, duckdb.cpu_ms
        );
        log_ratios.extend(
            query.is_group_or_range_query.then(|| (blockdb_result.cpu_ms / duckdb.cpu_ms).ln()),
        );
    }
    let mean = (log_ratios.iter().sum::<f64>() / log_ratios.len() as f64).exp();
    println!("\nGroups and ranges take {mean:.2} of the time of DuckDB, as a geometric mean.");
    Ok(())
}
