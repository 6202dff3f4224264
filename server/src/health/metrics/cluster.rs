//! Metrics of a cluster, as this node knows them.

use std::fmt;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;

use super::engine::Page;
use crate::node::cluster::Cluster;
use crate::node::groups::Replicas;

/// Reads the metrics from the node at each scrape.
#[derive(Debug)]
pub struct Figures {
    /// This node in group 0.
    pub cluster: Arc<Cluster>,
    /// Its replicas of further groups.
    pub replicas: Replicas,
}

impl Collector for Figures {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut page = Page(encoder);
        let status = self.cluster.status();
        page.gauge(
            "cluster_leader",
            "Number of the node that leads, 0 if none is known",
            status.leader,
        )?;
        page.gauge(
            "cluster_leads",
            "1 if this node leads",
            u64::from(status.leader == status.node),
        )?;
        page.gauge("cluster_term", "Term of the cluster; each election raises it", status.term)?;
        page.gauge("cluster_problems", "Problems of the cluster", status.problems.len() as u64)?;
        page.gauge(
            "cluster_lease",
            "1 if this node has a lease for reads",
            u64::from(self.cluster.has_lease()),
        )?;
        let agreements = self.cluster.agreements();
        page.count(
            "cluster_agreements",
            "Batches of writes that other nodes confirmed",
            agreements.count,
        )?;
        let seconds = [([], agreements.total_us as f64 / 1e6)].into_iter();
        let about = "Time that these confirmations took";
        page.family::<0>("cluster_agreement_seconds", about, MetricType::Counter, seconds)?;
        // Only the leader knows these two.
        let numbers: Vec<String> = status.nodes.iter().map(|node| node.node.to_string()).collect();
        let nodes = || numbers.iter().map(|number| [("node", &**number)]).zip(&status.nodes);
        let behind = nodes().filter_map(|(label, node)| Some((label, node.behind? as f64)));
        let about = "Log entries that a node lacks";
        page.family("cluster_behind_entries", about, MetricType::Gauge, behind)?;
        let silent =
            nodes().filter_map(|(label, node)| Some((label, node.silent_ms? as f64 / 1e3)));
        let about = "Time since the last response of a node";
        page.family("cluster_silent_seconds", about, MetricType::Gauge, silent)?;
        self.groups(&mut page)
    }
}

impl Figures {
    /// The metrics of each further group of which this node has a running replica.
    fn groups(&self, page: &mut Page<'_>) -> fmt::Result {
        let replicas = self.replicas.load();
        if replicas.is_empty() {
            return Ok(());
        }
        let numbers: Vec<String> = replicas.keys().map(u32::to_string).collect();
        let all = || numbers.iter().map(|number| [("group", &**number)]).zip(replicas.values());
        let leads = all().map(|(label, replica)| (label, f64::from(replica.cluster().leads())));
        page.family("group_leads", "1 if this node leads the group", MetricType::Gauge, leads)?;
        let leases =
            all().map(|(label, replica)| (label, f64::from(replica.cluster().has_lease())));
        page.family(
            "group_lease",
            "1 if this node has a lease for reads of the group",
            MetricType::Gauge,
            leases,
        )?;
        let lost =
            all().map(|(label, replica)| (label, replica.cluster().contact().lost().as_secs_f64()));
        let about = "Time without contact to a leader of the group";
        page.family("group_lost_seconds", about, MetricType::Gauge, lost)
    }
}
