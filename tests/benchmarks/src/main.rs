//! Compares BlockDB with the engines that users could choose instead: RocksDB, fjall and SQLite. All use the same
//! records in the same session, with the same memory and durability.
//!
//! Run it with `cargo xtask bench`. It prints Markdown on stdout and its progress on stderr. It writes only databases
//! below `--dir` and the requested files.

mod data;
mod engine;
mod hardware_limits;
mod measure;
mod report;
mod session;
mod workload;

use anyhow::{Context, Result};
use clap::{Parser, Subcommand, ValueEnum};
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use engine::{EngineKind, EngineSettings};
use session::{ChildTask, Session, WorkloadResults, workload_name};
use workload::{BenchmarkRun, Workload};

/// Measures BlockDB and other engines in turn.
#[derive(Parser)]
#[command(name = "cargo xtask bench", bin_name = "cargo xtask bench")]
#[command(args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    hidden_command: Option<HiddenCommand>,
    /// Engines to measure (default: all)
    #[arg(long, value_enum, value_delimiter = ',')]
    engines: Vec<EngineKind>,
    /// Workloads to run (default: all)
    #[arg(long, value_enum, value_delimiter = ',')]
    workloads: Vec<Workload>,
    /// Number of records to load, scan and read
    #[arg(long, default_value_t = 1_000_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1_000..))]
    records: u64,
    /// Duration in seconds of workloads without a fixed end
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Runs of each workload on each engine
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
    /// Memory for caches and write buffers of each engine, in MiB
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(16..65_536))]
    memory_mb: u32,
    /// Folder for the databases (default: next to the program)
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Write the report to FILE too
    #[arg(long, value_name = "FILE")]
    markdown: Option<PathBuf>,
    /// Write the results of every round to FILE as JSON
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Only list workloads, engines and their options
    #[arg(long)]
    list: bool,
}

#[derive(Subcommand)]
enum HiddenCommand {
    /// One run in a separate process
    #[command(hide = true)]
    Child { task_json: String },
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    if let Some(HiddenCommand::Child { task_json }) = &arguments.hidden_command {
        return match serde_json::from_str(task_json)? {
            ChildTask::Prepare(run) => run.prepare(),
            ChildTask::Measure(run) => {
                println!("{}", serde_json::to_string(&run.measure()?)?);
                Ok(())
            }
        };
    }
    if arguments.list {
        return list(arguments.memory_mb);
    }
    compare(&arguments)
}

fn list(memory_mb: u32) -> Result<()> {
    println!("Workloads");
    for workload in Workload::value_variants() {
        let help = workload.to_possible_value().and_then(|v| v.get_help().map(|h| h.to_string()));
        println!("  {:<15} {}", workload_name(*workload), help.unwrap_or_default());
    }
    println!("Engines");
    let settings =
        EngineSettings { memory_bytes: (memory_mb as usize) << 20, readers: 1, is_unsynced: false };
    for engine in EngineKind::value_variants() {
        println!("  {:<14} {}", engine.name(), engine.describe_options(&settings));
    }
    Ok(())
}

fn compare(arguments: &Arguments) -> Result<()> {
    let session = build_session(arguments)?;
    std::fs::create_dir_all(&session.dir)?;
    let machine = measure::MachineInfo::measure(&session.dir)?;
    let outcomes = session.run(&mut print_time_row);
    workload::remove_dir_if_exists(&session.dir)?;
    let outcomes = outcomes?;

    let markdown = report::format_report(&session, &machine, &outcomes);
    println!("{markdown}");
    if let Some(path) = &arguments.markdown {
        std::fs::write(path, markdown).with_context(|| path.display().to_string())?;
    }
    if let Some(path) = &arguments.json {
        let json = results_to_json(&machine, &outcomes)?;
        std::fs::write(path, json).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

fn build_session(arguments: &Arguments) -> Result<Session> {
    let executable_dir = || -> Result<PathBuf> {
        let program = std::env::current_exe()?;
        Ok(program.parent().context("a program is in a folder")?.to_owned())
    };
    let dir = arguments.dir.clone().map_or_else(executable_dir, Ok)?;
    Ok(Session {
        engines: all_if_empty(&arguments.engines),
        workloads: all_if_empty(&arguments.workloads),
        rounds: usize::from(arguments.rounds),
        record_count: arguments.records,
        seconds: arguments.seconds,
        memory_bytes: (arguments.memory_mb as usize) << 20,
        // The folder is removed at the end, so it must not contain other files.
        dir: dir.join(format!("blockdb-bench-{}", std::process::id())),
    })
}

fn all_if_empty<T: ValueEnum + Copy>(selected: &[T]) -> Vec<T> {
    if selected.is_empty() { T::value_variants().to_vec() } else { selected.to_vec() }
}

fn print_time_row(run: &BenchmarkRun, round: usize, measured: &workload::RunMeasurement) {
    let score = report::format_with_separators(report::primary_metric(run.workload, measured));
    let unit = report::unit(run.workload);
    let (workload, engine) = (workload_name(run.workload), run.engine.name());
    eprintln!("round {}  {workload:<15} {engine:<14} {score:>12} {unit}", round + 1);
}

fn results_to_json(machine: &measure::MachineInfo, outcomes: &[WorkloadResults]) -> Result<String> {
    let mut runs = Vec::new();
    for outcome in outcomes {
        for (engine, rounds) in &outcome.runs {
            runs.push(serde_json::json!({
                "workload": workload_name(outcome.workload), "engine": engine.name(), "rounds": rounds,
            }));
        }
        if !outcome.hardware_limits.is_empty() {
            let workload = workload_name(outcome.workload);
            runs.push(serde_json::json!({ "workload": workload, "bare": outcome.hardware_limits }));
        }
    }
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let report = serde_json::json!({ "unix_seconds": seconds, "machine": machine, "runs": runs });
    Ok(serde_json::to_string_pretty(&report)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_command_line_is_well_formed() {
        Arguments::command().debug_assert();
    }
}
