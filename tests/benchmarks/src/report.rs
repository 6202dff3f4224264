//! Medians, ratios and tables in Markdown. In every ratio, a value above 1 means that BlockDB is better.

use std::fmt::Write;

use crate::data;
use crate::engine::{EngineKind, EngineSettings};
use crate::measure::MachineInfo;
use crate::session::{Session, WorkloadResults, workload_name};
use crate::workload::{RunMeasurement, Workload};

const CARGO_LOCK: &str = include_str!("../Cargo.lock");

/// Returns the complete report.
pub fn format_report(
    session: &Session,
    machine: &MachineInfo,
    outcomes: &[WorkloadResults],
) -> String {
    format!(
        "# Benchmarks\n\n`cargo xtask bench --list` describes the workloads.\n\n{}\n{}\n{}\n{}\n{}",
        conditions_table(session, machine),
        speed_table(&session.engines, outcomes),
        limits_table(&session.engines, outcomes),
        latency_table(&session.engines, outcomes),
        resource_table(&session.engines, outcomes),
    )
}

/// Describes the conditions of the measurements in enough detail to repeat them.
pub fn conditions_table(session: &Session, machine: &MachineInfo) -> String {
    let mut text = String::from("## Conditions\n\n| condition | in this run |\n|---|---|\n");
    let mut add_row = |label: &str, value: String| {
        let _ = writeln!(text, "| {label} | {value} |");
    };
    add_row("processor", format!("{}, {} cores", machine.processor, machine.cores));
    add_row("memory", format!("{:.0} GiB, page cache warm in every run", machine.memory_gib));
    add_row("system", format!("Linux {}", machine.kernel));
    add_row(
        "disk",
        format!(
            "{}; appending and syncing 4 KiB takes {:.0} us (p50) or {:.0} us (p99)",
            machine.file_system, machine.sync_us_p50, machine.sync_us_p99
        ),
    );
    add_row(
        "data",
        format!(
            "{} records, {}",
            format_with_separators(session.record_count as f64),
            data::DESCRIPTION
        ),
    );
    add_row(
        "order",
        format!(
            "{} rounds per workload, in which the engines take turns. Each run is a separate \
             process. The tables show medians and the largest deviation of a round. Workloads \
             without a fixed size run for {} s",
            session.rounds, session.seconds
        ),
    );
    add_row(
        "memory budget",
        format!("{} MiB of caches and write buffers for every engine", session.memory_bytes >> 20),
    );
    add_row(
        "duplicates",
        "BlockDB and SQLite refuse existing keys in every write. RocksDB and fjall write without a \
         lookup, and rocksdb+check looks up each key before it writes"
            .to_owned(),
    );
    add_row(
        "checks",
        "every byte read is compared, and the database is verified after each run of BlockDB. The \
         measured time contains neither"
            .to_owned(),
    );
    let name_and_version =
        |engine: &EngineKind| format!("{} {}", engine.name(), engine_version(*engine));
    add_row(
        "versions",
        session.engines.iter().map(name_and_version).collect::<Vec<_>>().join(", "),
    );
    let settings =
        EngineSettings { memory_bytes: session.memory_bytes, readers: 1, is_unsynced: false };
    for engine in &session.engines {
        add_row(engine.name(), engine.describe_options(&settings));
    }
    text
}

/// Returns the table of rates, or of times for workloads that open a database, with the ratios.
pub fn speed_table(engines: &[EngineKind], outcomes: &[WorkloadResults]) -> String {
    let mut header_row = vec!["workload".to_owned(), "unit".to_owned()];
    header_row.extend(engines.iter().map(|engine| engine.name().to_owned()));
    header_row.extend(["BlockDB / best peer", "BlockDB / RocksDB"].map(str::to_owned));
    let rows = outcomes.iter().map(|outcome| {
        let workload = outcome.workload;
        let median = |engine: EngineKind| median(outcome, engine, |m| primary_metric(workload, m));
        let mut row = vec![workload_name(workload), unit(workload).to_owned()];
        row.extend(engines.iter().map(|engine| {
            let cell = |median| {
                format!(
                    "{} ±{:.0} %",
                    format_with_separators(median),
                    max_deviation_percent(outcome, *engine)
                )
            };
            median(*engine).map_or(String::new(), cell)
        }));
        let blockdb =
            engines.iter().find(|engine| engine.is_blockdb()).and_then(|blockdb| median(*blockdb));
        let better =
            |a: f64, b: f64| if workload.is_measured_as_time() { a.min(b) } else { a.max(b) };
        let peers = engines.iter().filter(|engine| !engine.is_blockdb());
        let best = peers.filter_map(|peer| median(*peer)).reduce(better);
        row.push(format_ratio(workload, blockdb, best));
        row.push(format_ratio(workload, blockdb, median(EngineKind::Rocksdb)));
        row
    });
    format!("## Speed\n\n{}", format_table(header_row, rows))
}

/// Returns the table that compares BlockDB with the limits of the machine.
pub fn limits_table(engines: &[EngineKind], outcomes: &[WorkloadResults]) -> String {
    let header_row =
        ["records/s", "BlockDB", "bare write and sync", "BlockDB / bare write", "bare hashing"];
    let blockdb = engines.iter().find(|engine| engine.is_blockdb());
    let rows =
        outcomes.iter().filter(|outcome| !outcome.hardware_limits.is_empty()).map(|outcome| {
            let workload = outcome.workload;
            let blockdb_rate = blockdb
                .and_then(|blockdb| median(outcome, *blockdb, |m| primary_metric(workload, m)));
            let write_rate = median_of_values(
                outcome.hardware_limits.iter().map(|limits| limits.writing).collect(),
            );
            let hash_rate = median_of_values(
                outcome.hardware_limits.iter().filter_map(|limits| limits.hashing).collect(),
            );
            let cell = |rate: Option<f64>| rate.map_or(String::new(), format_with_separators);
            vec![
                workload_name(workload),
                cell(blockdb_rate),
                cell(write_rate),
                format_ratio(workload, blockdb_rate, write_rate),
                cell(hash_rate),
            ]
        });
    format!("## Limits\n\n{}", format_table(header_row.map(str::to_owned).to_vec(), rows))
}

/// Returns the table of latencies of single durable calls.
pub fn latency_table(engines: &[EngineKind], outcomes: &[WorkloadResults]) -> String {
    let header_row = ["workload", "engine", "p50, us", "p99, us"].map(str::to_owned).to_vec();
    let outcomes_with_latency = outcomes.iter().filter(|outcome| {
        outcome.runs.values().flatten().any(|measured| measured.latency_us.is_some())
    });
    let mut rows = Vec::new();
    for outcome in outcomes_with_latency {
        for engine in engines {
            let p50 = median(outcome, *engine, |m| m.latency_us.map_or(0.0, |l| l.p50));
            let p99 = median(outcome, *engine, |m| m.latency_us.map_or(0.0, |l| l.p99));
            rows.push(vec![
                workload_name(outcome.workload),
                engine.name().to_owned(),
                p50.map(format_with_separators).unwrap_or_default(),
                p99.map(format_with_separators).unwrap_or_default(),
            ]);
        }
    }
    format!("## Latency of a durable call\n\n{}", format_table(header_row, rows.into_iter()))
}

/// Returns the table of background work, disk space, bytes written and memory, per workload and engine.
pub fn resource_table(engines: &[EngineKind], outcomes: &[WorkloadResults]) -> String {
    let header_row = [
        "workload",
        "engine",
        "background work afterwards, s",
        "on disk, MB",
        "written, MB",
        "peak memory, MB",
    ];
    let mut rows = Vec::new();
    for outcome in outcomes.iter().filter(|outcome| !outcome.workload.is_measured_as_time()) {
        for engine in engines {
            let median_cell = |metric: fn(&RunMeasurement) -> f64| {
                median(outcome, *engine, metric).map_or(String::new(), format_one_decimal)
            };
            rows.push(vec![
                workload_name(outcome.workload),
                engine.name().to_owned(),
                median_cell(|m| m.background_seconds),
                median_cell(|m| m.disk_bytes as f64 / 1e6),
                median_cell(|m| m.written_bytes as f64 / 1e6),
                median_cell(|m| m.memory_peak_bytes as f64 / 1e6),
            ]);
        }
    }
    let header_row = header_row.map(str::to_owned).to_vec();
    format!("## Space, writing and memory\n\n{}", format_table(header_row, rows.into_iter()))
}

/// Returns the main result of a workload.
pub fn primary_metric(workload: Workload, measured: &RunMeasurement) -> f64 {
    match workload.is_measured_as_time() {
        true => measured.seconds * 1e3,
        false => measured.records as f64 / measured.seconds,
    }
}

/// Returns the unit of that result.
pub fn unit(workload: Workload) -> &'static str {
    if workload.is_measured_as_time() { "ms" } else { "records/s" }
}

fn format_ratio(workload: Workload, blockdb: Option<f64>, peer: Option<f64>) -> String {
    let ratio = |(blockdb, peer): (f64, f64)| {
        if workload.is_measured_as_time() { peer / blockdb } else { blockdb / peer }
    };
    blockdb.zip(peer).map(ratio).map_or(String::new(), |ratio| format!("{ratio:.2}"))
}

fn metric_per_round(
    outcome: &WorkloadResults,
    engine: EngineKind,
    metric: impl Fn(&RunMeasurement) -> f64,
) -> Vec<f64> {
    let runs = outcome.runs.get(&engine).map_or(&[][..], Vec::as_slice);
    runs.iter().map(metric).collect()
}

fn median(
    outcome: &WorkloadResults,
    engine: EngineKind,
    metric: impl Fn(&RunMeasurement) -> f64,
) -> Option<f64> {
    median_of_values(metric_per_round(outcome, engine, metric))
}

fn median_of_values(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = values.get(values.len() / 2)?;
    let lower = values.get((values.len() - 1) / 2)?;
    Some((upper + lower) / 2.0)
}

/// Returns the largest deviation of a round from the median, in percent.
fn max_deviation_percent(outcome: &WorkloadResults, engine: EngineKind) -> f64 {
    let metric = |m: &RunMeasurement| primary_metric(outcome.workload, m);
    let Some(median) = median(outcome, engine, metric) else { return 0.0 };
    let distances =
        metric_per_round(outcome, engine, metric).into_iter().map(|f| (f - median).abs());
    distances.fold(0.0, f64::max) / median * 100.0
}

/// Returns the version of the engine itself. If a package wraps an engine, this is the part after the `+`.
fn engine_version(engine: EngineKind) -> String {
    if engine == EngineKind::Sqlite {
        return rusqlite::version().to_owned();
    }
    let entry = format!("name = \"{}\"\nversion = \"", engine.package_name());
    let rest = CARGO_LOCK.split_once(&entry).map(|(_, rest)| rest);
    let version = rest.and_then(|rest| rest.split('"').next()).unwrap_or("");
    version.rsplit('+').next().unwrap_or("").to_owned()
}

/// Formats a number with thousands separators, or with one decimal place if it is small.
pub fn format_with_separators(number: f64) -> String {
    if number < 100.0 {
        return format!("{number:.1}");
    }
    let digits = format!("{number:.0}");
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn format_one_decimal(number: f64) -> String {
    format!("{number:.1}")
}

/// Formats a table with padded columns, so that it is readable without a renderer too.
fn format_table(header_row: Vec<String>, rows: impl Iterator<Item = Vec<String>>) -> String {
    let rows: Vec<Vec<String>> = std::iter::once(header_row).chain(rows).collect();
    let columns = rows[0].len();
    let width =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for (index, row) in rows.iter().enumerate() {
        for (cell, &width) in row.iter().zip(&widths) {
            let _ = match index {
                0 => write!(text, "| {cell:<width$} "),
                _ => write!(text, "| {cell:>width$} "),
            };
        }
        text.push_str("|\n");
        if index == 0 {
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
