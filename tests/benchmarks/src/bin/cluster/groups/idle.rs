//! The cost of empty groups that no client uses. The same nodes are measured before and after the groups are added.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::cluster::Cluster;
use super::table::Row;
use crate::ROUNDS;
use crate::process::Process;

const GROUPS: u32 = 64;
/// Time for the nodes to finish the work of their start, or of founding groups.
const SETTLING: Duration = Duration::from_secs(1);
const MIB: f64 = 1024.0 * 1024.0;

/// What idle nodes use.
struct Idle {
    /// The share of one core that the busiest node uses.
    processor_percent: f64,
    /// The memory of each node.
    memory_mib: Vec<f64>,
}

pub fn measure(length: Duration) -> Result<Vec<Row>> {
    let cluster = Cluster::start()?;
    // Linux counts processor time in steps of 10 ms, so one long period is more exact than several rounds.
    let length = length * ROUNDS as u32;
    let before = watch(&cluster.nodes, length)?;
    cluster.add_groups(GROUPS)?;
    let after = watch(&cluster.nodes, length)?;
    let added =
        after.memory_mib.iter().zip(&before.memory_mib).map(|(after, before)| after - before);
    let replica_mib = largest(added) / f64::from(GROUPS);
    let name = format!("{GROUPS} idle groups");
    Ok(vec![
        Row::new(format!("{name}: busiest node"), "% of a core", after.processor_percent)
            .peer("1 group", before.processor_percent),
        Row::new(format!("{name}: memory of the largest node"), "MiB", largest(after.memory_mib))
            .peer("1 group", largest(before.memory_mib)),
        Row::new(format!("{name}: added memory per replica"), "MiB", replica_mib),
    ])
}

fn watch(nodes: &[Process], length: Duration) -> Result<Idle> {
    let times_us = || nodes.iter().map(Process::processor_us).collect::<Result<Vec<_>>>();
    std::thread::sleep(SETTLING);
    let (before, begun) = (times_us()?, Instant::now());
    std::thread::sleep(length);
    let busiest_us = largest(times_us()?.iter().zip(before).map(|(after, before)| after - before));
    let processor_percent = 100.0 * busiest_us / (begun.elapsed().as_secs_f64() * 1e6);
    let memory_mib = nodes.iter().map(|node| Ok(node.resident_bytes()? / MIB));
    Ok(Idle { processor_percent, memory_mib: memory_mib.collect::<Result<_>>()? })
}

fn largest(values: impl IntoIterator<Item = f64>) -> f64 {
    values.into_iter().fold(0.0, f64::max)
}
