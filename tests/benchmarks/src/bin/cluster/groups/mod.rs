//! Measures clusters with several Raft groups, and prints one Markdown table. Each part starts its own clusters,
//! which share this machine with the clients. Values have 256 bytes.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --no-default-features --features server \
//!     --bin cluster -- groups [--seconds SECONDS] [--move-mb MB] [PART]...
//! ```
//!
//! If a part fails, the others still run, and the exit code is 1.

mod cluster;
mod idle;
mod load;
mod moving;
mod table;
mod throughput;
mod transactions;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};

/// Measures clusters with several Raft groups
#[derive(Parser)]
#[command(bin_name = "cluster groups")]
struct Arguments {
    /// The parts to run [default: all]
    parts: Vec<Part>,
    /// The length of a round
    #[arg(long, default_value_t = 1.0)]
    seconds: f64,
    /// The size of the values in the collection that moves
    #[arg(long, default_value_t = 64)]
    move_mb: usize,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// Writes to three groups, compared with one group
    Writes,
    /// Processor time and memory of 64 idle groups
    Idle,
    /// A transaction over two groups, compared with one within a group
    Transactions,
    /// The longest pause of a writer while its collection moves
    Move,
    /// The time until keys are free after the node of their coordinator is killed
    Coordinator,
    /// The start of a read-only transaction over three groups
    Cut,
    /// Writes to 6 and 12 groups on as many nodes, compared with one group on three
    Nodes,
}

/// Runs the parts that `arguments` name. The first argument is the word `groups`.
pub fn run(arguments: &[String]) -> Result<()> {
    let Arguments { parts, seconds, move_mb } = Arguments::parse_from(arguments);
    ensure!(seconds > 0.0, "a round cannot take {seconds} seconds; use a positive number");
    let round_duration = Duration::try_from_secs_f64(seconds)?;
    let parts = if parts.is_empty() { Part::value_variants() } else { &parts };
    let (mut rows, mut failed_parts) = (Vec::new(), Vec::new());
    for part in parts {
        let started = Instant::now();
        let measured = match part {
            Part::Writes => throughput::measure_three_groups(round_duration),
            Part::Idle => idle::measure(round_duration),
            Part::Transactions => transactions::measure_latency(round_duration),
            Part::Move => moving::measure(round_duration, move_mb),
            Part::Coordinator => transactions::measure_coordinator_loss(),
            Part::Cut => transactions::measure_consistent_cut(round_duration),
            Part::Nodes => throughput::measure_more_nodes(round_duration),
        };
        let name = format!("{part:?}").to_lowercase();
        match measured {
            Ok(measured) => {
                eprintln!("{name}: done in {:.0} s", started.elapsed().as_secs_f64());
                rows.extend(measured);
            }
            Err(error) => {
                eprintln!("{name}: failed: {error:#}");
                failed_parts.push(name);
            }
        }
    }
    table::print(&rows);
    ensure!(failed_parts.is_empty(), "these parts have failed: {}", failed_parts.join(", "));
    Ok(())
}
