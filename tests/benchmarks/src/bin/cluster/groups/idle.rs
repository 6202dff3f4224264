//! The cost of empty groups that no client uses. The same nodes are measured before and after the groups are added.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::cluster::Cluster;
use super::table::ResultRow;
use crate::ROUNDS;
use crate::process::ServerProcess;

const GROUPS: u32 = 64;
/// Time for the nodes to finish the work of their start, or of founding groups.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const MIB: f64 = 1024.0 * 1024.0;

/// What idle nodes use.
struct IdleUsage {
    /// The share of one core that the busiest node uses.
    cpu_percent: f64,
    /// The memory of each node.
    memory_mib: Vec<f64>,
}

pub fn measure(duration: Duration) -> Result<Vec<ResultRow>> {
    let cluster = Cluster::start()?;
    // Linux counts processor time in steps of 10 ms, so one long period is more exact than several rounds.
    let duration = duration * ROUNDS as u32;
    let before = measure_idle_usage(&cluster.nodes, duration)?;
    cluster.add_groups(GROUPS)?;
    let after = measure_idle_usage(&cluster.nodes, duration)?;
    let added =
        after.memory_mib.iter().zip(&before.memory_mib).map(|(after, before)| after - before);
    let replica_mib = largest(added) / f64::from(GROUPS);
    let name = format!("{GROUPS} idle groups");
    Ok(vec![
        ResultRow::new(format!("{name}: busiest node"), "% of a core", after.cpu_percent)
            .with_baseline("1 group", before.cpu_percent),
        ResultRow::new(
            format!("{name}: memory of the largest node"),
            "MiB",
            largest(after.memory_mib),
        )
        .with_baseline("1 group", largest(before.memory_mib)),
        ResultRow::new(format!("{name}: added memory per replica"), "MiB", replica_mib),
    ])
}

fn measure_idle_usage(nodes: &[ServerProcess], duration: Duration) -> Result<IdleUsage> {
    let processor_times_us =
        || nodes.iter().map(ServerProcess::cpu_time_us).collect::<Result<Vec<_>>>();
    std::thread::sleep(SETTLE_TIME);
    let (before, started) = (processor_times_us()?, Instant::now());
    std::thread::sleep(duration);
    let busiest_us =
        largest(processor_times_us()?.iter().zip(before).map(|(after, before)| after - before));
    let processor_percent = 100.0 * busiest_us / (started.elapsed().as_secs_f64() * 1e6);
    let memory_mib = nodes.iter().map(|node| Ok(node.resident_bytes()? / MIB));
    Ok(IdleUsage { cpu_percent: processor_percent, memory_mib: memory_mib.collect::<Result<_>>()? })
}

fn largest(values: impl IntoIterator<Item = f64>) -> f64 {
    values.into_iter().fold(0.0, f64::max)
}
