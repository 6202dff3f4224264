//! Medians, ratios and tables in Markdown. In every ratio, a value above 1 means that BlockDB is better.

use std::fmt::Write;

use crate::data;
use crate::engine::{Kind, Settings};
use crate::measure::Machine;
use crate::session::{Outcome, Session, name};
use crate::workload::{Measured, Workload};

const LOCK: &str = include_str!("../Cargo.lock");

/// Returns the complete report.
pub fn document(session: &Session, machine: &Machine, outcomes: &[Outcome]) -> String {
    format!(
        "# Benchmarks\n\n`cargo xtask bench --list` describes the workloads.\n\n{}\n{}\n{}\n{}\n{}",
        conditions(session, machine),
        speeds(&session.engines, outcomes),
        limits(&session.engines, outcomes),
        latencies(&session.engines, outcomes),
        resources(&session.engines, outcomes),
    )
}

/// Describes the conditions of the measurements in enough detail to repeat them.
pub fn conditions(session: &Session, machine: &Machine) -> String {
    let mut text = String::from("## Conditions\n\n| condition | in this run |\n|---|---|\n");
    let mut line = |what: &str, value: String| {
        let _ = writeln!(text, "| {what} | {value} |");
    };
    line("processor", format!("{}, {} cores", machine.processor, machine.cores));
    line("memory", format!("{:.0} GiB, page cache warm in every run", machine.memory_gib));
    line("system", format!("Linux {}", machine.kernel));
    line(
        "disk",
        format!(
            "{}; appending and syncing 4 KiB takes {:.0} us (p50) or {:.0} us (p99)",
            machine.file_system, machine.sync_us_p50, machine.sync_us_p99
        ),
    );
    line("data", format!("{} records, {}", grouped(session.records as f64), data::DESCRIPTION));
    line(
        "order",
        format!(
            "{} rounds per workload, in which the engines take turns. Each run is a separate \
             process. The tables show medians and the largest deviation of a round. Workloads \
             without a fixed size run for {} s",
            session.rounds, session.seconds
        ),
    );
    line(
        "memory budget",
        format!("{} MiB of caches and write buffers for every engine", session.memory_bytes >> 20),
    );
    line(
        "duplicates",
        "BlockDB and SQLite refuse existing keys in every write. RocksDB and fjall write without a \
         lookup, and rocksdb+check looks up each key before it writes"
            .to_owned(),
    );
    line(
        "checks",
        "every byte read is compared, and the database is verified after each run of BlockDB. The \
         measured time contains neither"
            .to_owned(),
    );
    let named = |engine: &Kind| format!("{} {}", engine.name(), version(*engine));
    line("versions", session.engines.iter().map(named).collect::<Vec<_>>().join(", "));
    let settings = Settings { memory_bytes: session.memory_bytes, readers: 1, is_unsynced: false };
    for engine in &session.engines {
        line(engine.name(), engine.options(&settings));
    }
    text
}

/// Returns the table of rates, or of times for workloads that open a database, with the ratios.
pub fn speeds(engines: &[Kind], outcomes: &[Outcome]) -> String {
    let mut head = vec!["workload".to_owned(), "unit".to_owned()];
    head.extend(engines.iter().map(|engine| engine.name().to_owned()));
    head.extend(["BlockDB / best peer", "BlockDB / RocksDB"].map(str::to_owned));
    let rows = outcomes.iter().map(|outcome| {
        let workload = outcome.workload;
        let median = |engine: Kind| median(outcome, engine, |m| figure(workload, m));
        let mut row = vec![name(workload), unit(workload).to_owned()];
        row.extend(engines.iter().map(|engine| {
            let cell = |median| format!("{} ±{:.0} %", grouped(median), spread(outcome, *engine));
            median(*engine).map_or(String::new(), cell)
        }));
        let ours = engines.iter().find(|engine| engine.is_ours()).and_then(|ours| median(*ours));
        let better = |a: f64, b: f64| if workload.is_time() { a.min(b) } else { a.max(b) };
        let peers = engines.iter().filter(|engine| !engine.is_ours());
        let best = peers.filter_map(|peer| median(*peer)).reduce(better);
        row.push(ratio(workload, ours, best));
        row.push(ratio(workload, ours, median(Kind::Rocksdb)));
        row
    });
    format!("## Speed\n\n{}", table(head, rows))
}

/// Returns the table that compares BlockDB with the limits of the machine.
pub fn limits(engines: &[Kind], outcomes: &[Outcome]) -> String {
    let head =
        ["records/s", "BlockDB", "bare write and sync", "BlockDB / bare write", "bare hashing"];
    let ours = engines.iter().find(|engine| engine.is_ours());
    let rows = outcomes.iter().filter(|outcome| !outcome.bare.is_empty()).map(|outcome| {
        let workload = outcome.workload;
        let own = ours.and_then(|ours| median(outcome, *ours, |m| figure(workload, m)));
        let writing = middle(outcome.bare.iter().map(|bare| bare.writing).collect());
        let hashing = middle(outcome.bare.iter().filter_map(|bare| bare.hashing).collect());
        let cell = |rate: Option<f64>| rate.map_or(String::new(), grouped);
        vec![name(workload), cell(own), cell(writing), ratio(workload, own, writing), cell(hashing)]
    });
    format!("## Limits\n\n{}", table(head.map(str::to_owned).to_vec(), rows))
}

/// Returns the table of latencies of single durable calls.
pub fn latencies(engines: &[Kind], outcomes: &[Outcome]) -> String {
    let head = ["workload", "engine", "p50, us", "p99, us"].map(str::to_owned).to_vec();
    let timed = outcomes.iter().filter(|outcome| {
        outcome.runs.values().flatten().any(|measured| measured.latency_us.is_some())
    });
    let mut rows = Vec::new();
    for outcome in timed {
        for engine in engines {
            let p50 = median(outcome, *engine, |m| m.latency_us.map_or(0.0, |l| l.p50));
            let p99 = median(outcome, *engine, |m| m.latency_us.map_or(0.0, |l| l.p99));
            rows.push(vec![
                name(outcome.workload),
                engine.name().to_owned(),
                p50.map(grouped).unwrap_or_default(),
                p99.map(grouped).unwrap_or_default(),
            ]);
        }
    }
    format!("## Latency of a durable call\n\n{}", table(head, rows.into_iter()))
}

/// Returns the table of background work, disk space, bytes written and memory, per workload and engine.
pub fn resources(engines: &[Kind], outcomes: &[Outcome]) -> String {
    let head = [
        "workload",
        "engine",
        "background work afterwards, s",
        "on disk, MB",
        "written, MB",
        "peak memory, MB",
    ];
    let mut rows = Vec::new();
    for outcome in outcomes.iter().filter(|outcome| !outcome.workload.is_time()) {
        for engine in engines {
            let of = |figure: fn(&Measured) -> f64| {
                median(outcome, *engine, figure).map_or(String::new(), tenths)
            };
            rows.push(vec![
                name(outcome.workload),
                engine.name().to_owned(),
                of(|m| m.background_seconds),
                of(|m| m.disk_bytes as f64 / 1e6),
                of(|m| m.written_bytes as f64 / 1e6),
                of(|m| m.memory_peak_bytes as f64 / 1e6),
            ]);
        }
    }
    let head = head.map(str::to_owned).to_vec();
    format!("## Space, writing and memory\n\n{}", table(head, rows.into_iter()))
}

/// Returns the main result of a workload.
pub fn figure(workload: Workload, measured: &Measured) -> f64 {
    match workload.is_time() {
        true => measured.seconds * 1e3,
        false => measured.records as f64 / measured.seconds,
    }
}

/// Returns the unit of that result.
pub fn unit(workload: Workload) -> &'static str {
    if workload.is_time() { "ms" } else { "records/s" }
}

fn ratio(workload: Workload, ours: Option<f64>, peer: Option<f64>) -> String {
    let ratio =
        |(ours, peer): (f64, f64)| if workload.is_time() { peer / ours } else { ours / peer };
    ours.zip(peer).map(ratio).map_or(String::new(), |ratio| format!("{ratio:.2}"))
}

fn figures(outcome: &Outcome, engine: Kind, figure: impl Fn(&Measured) -> f64) -> Vec<f64> {
    let runs = outcome.runs.get(&engine).map_or(&[][..], Vec::as_slice);
    runs.iter().map(figure).collect()
}

fn median(outcome: &Outcome, engine: Kind, figure: impl Fn(&Measured) -> f64) -> Option<f64> {
    middle(figures(outcome, engine, figure))
}

fn middle(mut figures: Vec<f64>) -> Option<f64> {
    figures.sort_by(f64::total_cmp);
    let upper = figures.get(figures.len() / 2)?;
    let lower = figures.get((figures.len() - 1) / 2)?;
    Some((upper + lower) / 2.0)
}

/// Returns the largest deviation of a round from the median, in percent.
fn spread(outcome: &Outcome, engine: Kind) -> f64 {
    let of = |m: &Measured| figure(outcome.workload, m);
    let Some(median) = median(outcome, engine, of) else { return 0.0 };
    let distances = figures(outcome, engine, of).into_iter().map(|f| (f - median).abs());
    distances.fold(0.0, f64::max) / median * 100.0
}

/// Returns the version of the engine itself. If a package wraps an engine, this is the part after the `+`.
fn version(engine: Kind) -> String {
    if engine == Kind::Sqlite {
        return rusqlite::version().to_owned();
    }
    let entry = format!("name = \"{}\"\nversion = \"", engine.package());
    let rest = LOCK.split_once(&entry).map(|(_, rest)| rest);
    let version = rest.and_then(|rest| rest.split('"').next()).unwrap_or("");
    version.rsplit('+').next().unwrap_or("").to_owned()
}

/// Formats a number with thousands separators, or with one decimal place if it is small.
pub fn grouped(number: f64) -> String {
    if number < 100.0 {
        return format!("{number:.1}");
    }
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn tenths(number: f64) -> String {
    format!("{number:.1}")
}

/// Formats a table with padded columns, so that it is readable without a renderer too.
fn table(head: Vec<String>, rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows: Vec<Vec<String>> = std::iter::once(head).chain(rows).collect();
    let columns = rows[0].len();
    let width =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for (place, row) in rows.iter().enumerate() {
        for (cell, &width) in row.iter().zip(&widths) {
            let _ = match place {
                0 => write!(text, "| {cell:<width$} "),
                _ => write!(text, "| {cell:>width$} "),
            };
        }
        text.push_str("|\n");
        if place == 0 {
            for width in &widths {
                let _ = write!(text, "|{:-<width$}:", "-", width = width + 1);
            }
            text.push_str("|\n");
        }
    }
    text
}

#[cfg(test)]
mod tests;
