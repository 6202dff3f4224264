//! Calls per second of many clients. The figures for separate machines are calculated: if processors are the limit, a cluster
//! answers as many calls as its busiest node has time for. They are given for one core per node.

use std::time::Duration;

use anyhow::Result;

use super::cluster::Cluster;
use super::load::insert;
use super::table::Row;
use crate::{ROUNDS, SHARING, median, rate, separate};

/// How clients choose their collection.
#[derive(Clone, Copy)]
enum Choice {
    /// The clients of a connection write to the same collection, so their inserts share calls.
    ByConnection,
    /// The clients of a connection write to different collections.
    Mixed,
}

/// A cluster with one collection in each further group, and three nodes that have the same collections in group 0.
struct Pair {
    clusters: [Cluster; 2],
    collections: Vec<String>,
}

impl Pair {
    /// Starts the clusters. The first one has `count` nodes and as many further groups, with three replicas each.
    fn start(count: u32) -> Result<Pair> {
        let clusters = [Cluster::of_nodes(count as usize)?, Cluster::start()?];
        clusters[0].add_groups(count)?;
        let collections: Vec<String> = (1..=count).map(|group| format!("in-{group}")).collect();
        for (group, name) in (1..).zip(&collections) {
            clusters[0].create(name, group, Default::default())?;
            clusters[1].create(name, 0, Default::default())?;
        }
        Ok(Pair { clusters, collections })
    }

    /// Returns the rows with the writes per second, and with the calculation for separate machines.
    fn write(&self, length: Duration, clients: usize, choice: Choice) -> Result<[Row; 2]> {
        let Pair { clusters, collections } = self;
        let connections = [clusters[0].connections(clients)?, clusters[1].connections(clients)?];
        let (mut rates, mut used) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
        for _ in 0..ROUNDS {
            for (at, cluster) in clusters.iter().enumerate() {
                let write = |client: usize| {
                    let chosen = match choice {
                        Choice::ByConnection => client / SHARING,
                        Choice::Mixed => client,
                    };
                    insert(
                        &connections[at][client / SHARING],
                        &collections[chosen % collections.len()],
                    )
                };
                let (rate, each) = rate(length, &cluster.nodes, clients, write)?;
                rates[at].push(rate);
                used[at].push(each);
            }
        }
        let [several, one] = rates.map(median);
        let calculated = separate::ratio(&used[0], &used[1]);
        let mixed = match choice {
            Choice::ByConnection => "",
            Choice::Mixed => ", mixed on each connection",
        };
        let name =
            format!("writes, {} groups and nodes, {clients} clients{mixed}", collections.len());
        let separate = format!("{name}: separate machines");
        Ok([
            Row::new(name, "calls/s", several).peer("1 group", one),
            Row::new(separate, "calls/s per core", 1e6 / calculated.busiest_us)
                .peer("1 group", 1e6 / calculated.single_us),
        ])
    }
}

/// Compares three groups on three nodes with one group.
pub fn three_groups(length: Duration) -> Result<Vec<Row>> {
    let (pair, mut rows) = (Pair::start(3)?, Vec::new());
    for clients in [64, 192] {
        rows.extend(pair.write(length, clients, Choice::ByConnection)?);
    }
    rows.extend(pair.write(length, 192, Choice::Mixed)?);
    Ok(rows)
}

/// Compares clusters with more nodes than replicas with three nodes and one group.
pub fn more_nodes(length: Duration) -> Result<Vec<Row>> {
    let mut rows = Vec::new();
    for count in [6, 12] {
        rows.extend(Pair::start(count)?.write(length, 384, Choice::ByConnection)?);
    }
    Ok(rows)
}
