//! Calculates how a cluster whose nodes have a machine each would compare with a single server. If the processors are the
//! limit, the busiest node limits the cluster.

use std::fmt;

use crate::median;
use crate::process::Used;

/// The processor time of a call, and the calculated ratio. All values are medians of the rounds.
pub struct Ratio {
    pub single_us: f64,
    pub busiest_us: f64,
    /// Calls per second of the cluster, divided by those of the single server.
    pub ratio: f64,
    /// The smallest and the largest ratio of a round.
    range: (f64, f64),
}

/// Compares the resources of a call on each node of `cluster` with those on the node of `single`. Both have one item per
/// round. A round of the cluster is compared with that of the single server that follows it.
pub fn ratio(cluster: &[Vec<Used>], single: &[Vec<Used>]) -> Ratio {
    let busiest = |nodes: &Vec<Used>| nodes.iter().map(|one| one.processor_us).fold(0.0, f64::max);
    let (cluster, single): (Vec<f64>, Vec<f64>) =
        (cluster.iter().map(busiest).collect(), single.iter().map(busiest).collect());
    let ratios: Vec<f64> =
        single.iter().zip(&cluster).map(|(single, busy)| single / busy).collect();
    let range = ratios
        .iter()
        .fold((f64::MAX, 0.0_f64), |range, ratio| (range.0.min(*ratio), range.1.max(*ratio)));
    Ratio { single_us: median(single), busiest_us: median(cluster), ratio: median(ratios), range }
}

impl fmt::Display for Ratio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ratio { single_us, busiest_us, ratio, range: (low, high) } = self;
        write!(
            f,
            "single server {single_us:.1} us, busiest node {busiest_us:.1} us, cluster / single server {ratio:.2} \
             ({low:.2} to {high:.2})"
        )
    }
}
