//! Metrics of a cluster, as this node knows them.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::engine::MetricWriter;
use crate::node::cluster::ClusterNode;
use crate::node::groups::RunningReplicas;

/// Reads the metrics from the node at each scrape.
#[derive(Debug)]
pub struct ClusterCollector {
    /// This node in group 0.
    pub cluster: Arc<ClusterNode>,
    /// Its replicas of further groups.
    pub replicas: RunningReplicas,
}

impl Collector for ClusterCollector {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut writer = MetricWriter(encoder);
        let status = self.cluster.status();
        writer.write_gauge(
            "cluster_leader",
            "Number of the node that leads, 0 if none is known",
            status.leader,
        )?;
        writer.write_gauge(
            "cluster_leads",
            "1 if this node leads",
            u64::from(status.leader == status.node),
        )?;
        writer.write_gauge(
            "cluster_term",
            "Term of the cluster; each election raises it",
            status.term,
        )?;
        writer.write_gauge(
            "cluster_problems",
            "Problems of the cluster",
            status.problems.len() as u64,
        )?;
        writer.write_gauge(
            "cluster_lease",
            "1 if this node has a lease for reads",
            u64::from(self.cluster.has_lease()),
        )?;
        let replication = self.cluster.replication_stats();
        writer.write_counter(
            "cluster_agreements",
            "Batches of writes that other nodes confirmed",
            replication.count,
        )?;
        let seconds = [([], replication.total_us as f64 / 1e6)].into_iter();
        let help = "Time that these confirmations took";
        writer.write_family::<0>(
            "cluster_agreement_seconds",
            help,
            MetricType::Counter,
            seconds,
        )?;
        // Only the leader knows these two.
        let ids: Vec<String> = status.nodes.iter().map(|node| node.node.to_string()).collect();
        let nodes = || ids.iter().map(|number| [("node", &**number)]).zip(&status.nodes);
        let lag_entries = nodes().filter_map(|(label, node)| Some((label, node.behind? as f64)));
        let help = "Log entries that a node has not applied";
        writer.write_family("cluster_behind_entries", help, MetricType::Gauge, lag_entries)?;
        let silence_seconds =
            nodes().filter_map(|(label, node)| Some((label, node.silent_ms? as f64 / 1e3)));
        let help = "Time since the last response of a node";
        writer.write_family("cluster_silent_seconds", help, MetricType::Gauge, silence_seconds)?;
        self.write_groups(&mut writer)
    }
}

impl ClusterCollector {
    /// The metrics of each further group of which this node has a running replica.
    fn write_groups(&self, writer: &mut MetricWriter<'_>) -> fmt::Result {
        let replicas = self.replicas.load();
        if replicas.is_empty() {
            return Ok(());
        }
        let ids: Vec<String> = replicas.keys().map(u32::to_string).collect();
        let labelled_replicas =
            || ids.iter().map(|number| [("group", &**number)]).zip(replicas.values());
        let leads = labelled_replicas()
            .map(|(label, replica)| (label, f64::from(replica.raft_node().is_leader())));
        writer.write_family(
            "group_leads",
            "1 if this node leads the group",
            MetricType::Gauge,
            leads,
        )?;
        let leases = labelled_replicas()
            .map(|(label, replica)| (label, f64::from(replica.raft_node().has_lease())));
        writer.write_family(
            "group_lease",
            "1 if this node has a lease for reads of the group",
            MetricType::Gauge,
            leases,
        )?;
        let leaderless_seconds = labelled_replicas().map(|(label, replica)| {
            (label, replica.raft_node().leader_contact().time_without_leader().as_secs_f64())
        });
        let help = "Time without contact to a leader of the group";
        writer.write_family("group_lost_seconds", help, MetricType::Gauge, leaderless_seconds)
    }
}
