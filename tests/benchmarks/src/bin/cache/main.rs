//! Replays traces against the engine's cache, one that does not learn, and one that knows the future. It prints the share of
//! hits, and the time that the misses cost by the engine's estimates. It measures no time, so its results do not depend on
//! the speed of the machine.
//!
//! ```console
//! $ cargo run --release --manifest-path tests/benchmarks/Cargo.toml --bin cache [-- TRACE...]
//! ```

mod belady;
mod caches;
mod trace;
mod workloads;

use std::collections::HashSet;
use std::path::PathBuf;

use anyhow::Result;
use blockdb::internals::lsm::cache::BlockCache;
use clap::Parser;

use caches::{SinglePoolCache, replay};
use trace::CacheAccess;
use workloads::TraceGenerator;

/// Compares designs of the cache.
#[derive(Parser)]
struct Arguments {
    /// Files with one block number per line. The cache holds a quarter of their blocks (default: models of the engine)
    traces: Vec<PathBuf>,
    /// The capacity of the cache for the models, in MiB
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u64).range(1..65_536))]
    cache_mb: u64,
    /// The seed of the models
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

fn main() -> Result<()> {
    let Arguments { traces, cache_mb, seed } = Arguments::parse();
    println!("| misses, ms (hits, %) | one pool | learning | Belady |");
    println!("|---|---:|---:|---:|");
    for path in &traces {
        let trace = trace::read_trace_file(path)?;
        let block_count =
            trace.iter().map(|access| access.key).collect::<HashSet<_>>().len() as u64;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        compare(&name, &trace, block_count.div_ceil(4) * trace[0].cache_charge_bytes());
    }
    if traces.is_empty() {
        for (name, generate_trace) in workloads::WORKLOADS {
            let mut generator = TraceGenerator::new(seed);
            generate_trace(&mut generator);
            compare(name, &generator.trace, cache_mb << 20);
        }
    }
    Ok(())
}

fn compare(name: &str, trace: &[CacheAccess], capacity_bytes: u64) {
    let all_stats = [
        replay(trace, SinglePoolCache::new(capacity_bytes)),
        replay(trace, BlockCache::new(capacity_bytes)),
        belady::replay(trace, capacity_bytes),
    ];
    let cells = all_stats
        .map(|stats| format!("{} ({:.1})", stats.miss_ns / 1_000_000, stats.hit_percent()));
    println!("| {name} | {} |", cells.join(" | "));
}
