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

use caches::{OnePool, replay};
use trace::Access;
use workloads::Model;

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
        let trace = trace::read(path)?;
        let blocks = trace.iter().map(|access| access.key).collect::<HashSet<_>>().len() as u64;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        compare(&name, &trace, blocks.div_ceil(4) * trace[0].weight());
    }
    if traces.is_empty() {
        for (name, write) in workloads::ALL {
            let mut model = Model::new(seed);
            write(&mut model);
            compare(name, &model.trace, cache_mb << 20);
        }
    }
    Ok(())
}

fn compare(name: &str, trace: &[Access], capacity: u64) {
    let scores = [
        replay(trace, OnePool::new(capacity)),
        replay(trace, BlockCache::new(capacity)),
        belady::replay(trace, capacity),
    ];
    let cells =
        scores.map(|score| format!("{} ({:.1})", score.miss_ns / 1_000_000, score.hit_percent()));
    println!("| {name} | {} |", cells.join(" | "));
}
