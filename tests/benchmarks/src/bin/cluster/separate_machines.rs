//! Calculates how a cluster whose nodes have a machine each would compare with a single server. If the processors are the
//! limit, the busiest node limits the cluster.

use std::fmt;

use crate::median;
use crate::process::ResourceUsage;

/// The processor time of a call, and the calculated ratio. All values are medians of the rounds.
pub struct SeparateMachinesEstimate {
    pub single_server_us_per_call: f64,
    pub busiest_node_us_per_call: f64,
    /// Calls per second of the cluster, divided by those of the single server.
    pub ratio: f64,
    /// The smallest and the largest ratio of a round.
    ratio_range: (f64, f64),
}

/// Compares the resources of a call on each node of `cluster` with those on the node of `single`. Both have one item per
/// round. A round of the cluster is compared with that of the single server that follows it.
pub fn estimate(
    cluster: &[Vec<ResourceUsage>],
    single: &[Vec<ResourceUsage>],
) -> SeparateMachinesEstimate {
    let busiest_node_us =
        |nodes: &Vec<ResourceUsage>| nodes.iter().map(|node| node.processor_us).fold(0.0, f64::max);
    let (cluster, single): (Vec<f64>, Vec<f64>) = (
        cluster.iter().map(busiest_node_us).collect(),
        single.iter().map(busiest_node_us).collect(),
    );
    let ratios: Vec<f64> =
        single.iter().zip(&cluster).map(|(single, busiest_us)| single / busiest_us).collect();
    let range = ratios
        .iter()
        .fold((f64::MAX, 0.0_f64), |range, ratio| (range.0.min(*ratio), range.1.max(*ratio)));
    SeparateMachinesEstimate {
        single_server_us_per_call: median(single),
        busiest_node_us_per_call: median(cluster),
        ratio: median(ratios),
        ratio_range: range,
    }
}

impl fmt::Display for SeparateMachinesEstimate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SeparateMachinesEstimate {
            single_server_us_per_call: single_us,
            busiest_node_us_per_call: busiest_us,
            ratio,
            ratio_range: (low, high),
        } = self;
        write!(
            f,
            "single server {single_us:.1} us, busiest node {busiest_us:.1} us, cluster / single server {ratio:.2} \
             ({low:.2} to {high:.2})"
        )
    }
}
