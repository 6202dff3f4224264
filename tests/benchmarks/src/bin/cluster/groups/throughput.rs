//! Calls per second of many clients. The figures for separate machines are calculated: if processors are the limit, a cluster
//! answers as many calls as its busiest node has time for. They are given for one core per node.

use std::time::Duration;

use anyhow::Result;

use super::cluster::Cluster;
use super::load::insert;
use super::table::ResultRow;
use crate::{CLIENTS_PER_CONNECTION, ROUNDS, measure_rate, median, separate_machines};

/// How clients choose their collection.
#[derive(Clone, Copy)]
enum CollectionChoice {
    /// The clients of a connection write to the same collection, so their inserts share calls.
    ByConnection,
    /// The clients of a connection write to different collections.
    Mixed,
}

/// A cluster with one collection in each further group, and three nodes that have the same collections in group 0.
struct ClusterPair {
    clusters: [Cluster; 2],
    collections: Vec<String>,
}

impl ClusterPair {
    /// Starts the clusters. The first one has `group_count` nodes and as many further groups, with three replicas each.
    fn start(group_count: u32) -> Result<ClusterPair> {
        let clusters = [Cluster::start_with_nodes(group_count as usize)?, Cluster::start()?];
        clusters[0].add_groups(group_count)?;
        let collections: Vec<String> =
            (1..=group_count).map(|group| format!("in-{group}")).collect();
        for (group, name) in (1..).zip(&collections) {
            clusters[0].create_collection_in_group(name, group, Default::default())?;
            clusters[1].create_collection_in_group(name, 0, Default::default())?;
        }
        Ok(ClusterPair { clusters, collections })
    }

    /// Returns the rows with the writes per second, and with the calculation for separate machines.
    fn measure_writes(
        &self,
        round_duration: Duration,
        clients: usize,
        choice: CollectionChoice,
    ) -> Result<[ResultRow; 2]> {
        let ClusterPair { clusters, collections } = self;
        let connections = [clusters[0].connections(clients)?, clusters[1].connections(clients)?];
        let (mut rates, mut node_usage) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
        for _ in 0..ROUNDS {
            for (cluster_index, cluster) in clusters.iter().enumerate() {
                let write = |client: usize| {
                    let chosen = match choice {
                        CollectionChoice::ByConnection => client / CLIENTS_PER_CONNECTION,
                        CollectionChoice::Mixed => client,
                    };
                    insert(
                        &connections[cluster_index][client / CLIENTS_PER_CONNECTION],
                        &collections[chosen % collections.len()],
                    )
                };
                let (rate, round_usage) =
                    measure_rate(round_duration, &cluster.nodes, clients, write)?;
                rates[cluster_index].push(rate);
                node_usage[cluster_index].push(round_usage);
            }
        }
        let [multi_group_rate, single_group_rate] = rates.map(median);
        let estimate = separate_machines::estimate(&node_usage[0], &node_usage[1]);
        let mixed_suffix = match choice {
            CollectionChoice::ByConnection => "",
            CollectionChoice::Mixed => ", mixed on each connection",
        };
        let name = format!(
            "writes, {} groups and nodes, {clients} clients{mixed_suffix}",
            collections.len()
        );
        let separate_machines_name = format!("{name}: separate machines");
        Ok([
            ResultRow::new(name, "calls/s", multi_group_rate)
                .with_baseline("1 group", single_group_rate),
            ResultRow::new(
                separate_machines_name,
                "calls/s per core",
                1e6 / estimate.busiest_node_us_per_call,
            )
            .with_baseline("1 group", 1e6 / estimate.single_server_us_per_call),
        ])
    }
}

/// Compares three groups on three nodes with one group.
pub fn measure_three_groups(round_duration: Duration) -> Result<Vec<ResultRow>> {
    let (pair, mut rows) = (ClusterPair::start(3)?, Vec::new());
    for clients in [64, 192] {
        rows.extend(pair.measure_writes(
            round_duration,
            clients,
            CollectionChoice::ByConnection,
        )?);
    }
    rows.extend(pair.measure_writes(round_duration, 192, CollectionChoice::Mixed)?);
    Ok(rows)
}

/// Compares clusters with more nodes than replicas with three nodes and one group.
pub fn measure_more_nodes(round_duration: Duration) -> Result<Vec<ResultRow>> {
    let mut rows = Vec::new();
    for node_count in [6, 12] {
        rows.extend(ClusterPair::start(node_count)?.measure_writes(
            round_duration,
            384,
            CollectionChoice::ByConnection,
        )?);
    }
    Ok(rows)
}
