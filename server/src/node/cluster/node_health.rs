//! Finds problems in the health reports of the nodes, such as wrong clocks. A node reports its health when another
//! node compares the ledgers (`divergence_check.rs`).
//!
//! A node with a wrong clock can still be elected, because an election must not depend on clocks. It is not given the
//! leadership of further groups, destroys records only by the time of the majority, and its commit times follow the
//! majority if they differ by more than a minute.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arc_swap::ArcSwap;
use blockdb::unstable::format_duration;
use blockdb_proto::cluster::NodeReport;

/// Larger differences between clocks are a problem. Synchronised clocks differ by milliseconds. The limit is far above
/// the error of a measurement, which is half of [`ROUND_TRIP_US_MAX`] at most.
const CLOCK_SKEW_MS_MAX: i64 = 5_000;
/// The clock of a node is not measured if its response takes longer, because the result would be too inexact.
const ROUND_TRIP_US_MAX: i64 = 1_000_000;

/// The last known health of the other nodes.
pub type PeerHealthMap = Arc<ArcSwap<BTreeMap<u64, NodeHealth>>>;

/// The health of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeHealth {
    /// By how much the clock of the node is ahead of the clock of this one. `None` if it was not measured.
    clock_offset_ms: Option<i64>,
    /// Whether the node was prepared for maintenance, so that it does not lead.
    is_drained: bool,
    /// Version of the program. Empty if it is unknown.
    version: String,
    /// Problems that the node has found in its own health checks.
    problems: Vec<String>,
    /// Its report on required safeguards such as tokens and backups, as JSON. Empty before its first check.
    pub protections_json: String,
}

impl NodeHealth {
    /// The health of this node.
    pub fn local(is_drained: bool, problems: Vec<String>) -> Self {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        NodeHealth {
            clock_offset_ms: Some(0),
            is_drained,
            version,
            problems,
            protections_json: String::new(),
        }
    }

    /// The health that another node has reported. The request was sent at `sent_us` and answered at `received_us`,
    /// according to the clock of this node.
    pub fn from_report(report: NodeReport, sent_us: i64, received_us: i64) -> Self {
        let round_trip_us = received_us - sent_us;
        let is_round_trip_short = (0..=ROUND_TRIP_US_MAX).contains(&round_trip_us);
        // The other node has read its clock between the two times, so the middle has the smallest possible error.
        let offset_us = report.time_us.saturating_sub(sent_us + round_trip_us / 2);
        let clock_offset_ms = is_round_trip_short.then_some(offset_us / 1_000);
        let NodeReport { drained: is_drained, version, problems, protections, .. } = report;
        NodeHealth { clock_offset_ms, is_drained, version, problems, protections_json: protections }
    }
}

/// Returns the problems that the health of the nodes shows, each with a solution. `leader` is the number of the
/// leader.
pub fn health_problems(health_by_node: &BTreeMap<u64, NodeHealth>, leader: u64) -> Vec<String> {
    let mut problems = clock_problems(health_by_node, leader);
    let drained = health_by_node.iter().filter(|(_, health)| health.is_drained);
    problems.extend(drained.map(|(node, _)| {
        format!(
            "node {node} is drained and will not lead: stop it for maintenance, and start it again with `blockdb --db FOLDER serve`"
        )
    }));
    let self_reported =
        health_by_node.iter().flat_map(|(node, it)| it.problems.iter().map(move |it| (node, it)));
    problems.extend(self_reported.map(|(node, problem)| format!("node {node}: {problem}")));
    problems.extend(mixed_versions_problem(health_by_node));
    problems
}

fn mixed_versions_problem(health_by_node: &BTreeMap<u64, NodeHealth>) -> Option<String> {
    let with_version = || health_by_node.iter().filter(|(_, health)| !health.version.is_empty());
    let versions: BTreeSet<&str> = with_version().map(|(_, it)| it.version.as_str()).collect();
    let nodes: Vec<String> =
        with_version().map(|(node, it)| format!("{node}: {}", it.version)).collect();
    (versions.len() > 1).then(|| {
        format!(
            "the nodes run different versions ({}): complete the upgrade, one node after the other",
            nodes.join(", ")
        )
    })
}

/// The measured clocks, each with its node.
fn clock_offsets(health_by_node: &BTreeMap<u64, NodeHealth>) -> impl Iterator<Item = (u64, i64)> {
    health_by_node.iter().filter_map(|(node, it)| Some((*node, it.clock_offset_ms?)))
}

/// The two clocks in the middle, which belong to the majority if there is one. They are the same if the number of
/// clocks is odd.
fn median_offsets_ms(health_by_node: &BTreeMap<u64, NodeHealth>) -> Option<(i64, i64)> {
    let mut sorted: Vec<i64> =
        clock_offsets(health_by_node).map(|(_, clock_offset_ms)| clock_offset_ms).collect();
    sorted.sort_unstable();
    Some((sorted[sorted.len().checked_sub(1)? / 2], sorted[sorted.len() / 2]))
}

/// The nodes whose clocks are far from the middle, each with its distance in milliseconds.
pub fn skewed_clocks(
    health_by_node: &BTreeMap<u64, NodeHealth>,
) -> impl Iterator<Item = (u64, i64)> {
    let (low_ms, high_ms) = median_offsets_ms(health_by_node).unwrap_or_default();
    let skew =
        move |(node, offset_ms): (u64, i64)| (node, offset_ms - offset_ms.clamp(low_ms, high_ms));
    clock_offsets(health_by_node).map(skew).filter(|(_, skew_ms)| skew_ms.abs() > CLOCK_SKEW_MS_MAX)
}

fn clock_problems(health_by_node: &BTreeMap<u64, NodeHealth>, leader: u64) -> Vec<String> {
    let (low_ms, high_ms) = median_offsets_ms(health_by_node).unwrap_or_default();
    if high_ms - low_ms > CLOCK_SKEW_MS_MAX {
        let ahead = clock_offsets(health_by_node)
            .filter(|(_, clock_offset_ms)| *clock_offset_ms >= high_ms);
        let ahead: Vec<String> = ahead.map(|(node, _)| node.to_string()).collect();
        return vec![format!(
            "half of the clocks are {} ahead of the others (node {}): synchronise the clocks of all nodes, for example \
             with chrony, and restart the nodes whose clocks were wrong",
            format_duration(high_ms - low_ms),
            ahead.join(", ")
        )];
    }
    let problem = |(node, skew_ms): (u64, i64)| {
        let skew = format!(
            "{} {} those of most nodes",
            format_duration(skew_ms.abs()),
            if skew_ms > 0 { "ahead of" } else { "behind" }
        );
        // A running node follows a large correction of its clock only slowly.
        let solution = "synchronise the clock, for example with chrony, and restart the node";
        match node == leader {
            true => format!(
                "the clock of node {node} is {skew}, and new records can get their times from it, because the node leads: \
                 transfer the lead with `blockdb cluster transfer-leader`, then {solution}"
            ),
            false => format!("the clock of node {node} is {skew}: {solution}"),
        }
    };
    skewed_clocks(health_by_node).map(problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_US: i64 = 1_790_000_000_000_000;

    /// The health of nodes 1, 2 and so on, whose clocks are ahead of one clock by these times.
    fn health_with_offsets(offsets_ms: &[i64]) -> BTreeMap<u64, NodeHealth> {
        let health = |clock_offset_ms: &i64| NodeHealth {
            clock_offset_ms: Some(*clock_offset_ms),
            ..NodeHealth::default()
        };
        (1..).zip(offsets_ms.iter().map(health)).collect()
    }

    #[test]
    fn a_clock_is_compared_with_the_middle_of_the_exchange() {
        let clock_offset_ms = |time_us: i64, round_trip_us: i64| {
            let report = NodeReport { time_us, ..NodeReport::default() };
            NodeHealth::from_report(report, NOW_US, NOW_US + round_trip_us).clock_offset_ms
        };
        assert_eq!(clock_offset_ms(NOW_US + 100_000, 200_000), Some(0));
        assert_eq!(clock_offset_ms(NOW_US + 7_100_000, 200_000), Some(7_000));
        assert_eq!(clock_offset_ms(NOW_US - 7_000_000, 0), Some(-7_000));
        // The exchange is too long, or the own clock was set back meanwhile.
        assert_eq!(clock_offset_ms(NOW_US, ROUND_TRIP_US_MAX + 1), None);
        assert_eq!(clock_offset_ms(NOW_US, -1), None);
        // A node can send any number.
        assert!(clock_offset_ms(i64::MIN, 0).unwrap() < 0);
    }

    #[test]
    fn a_clock_is_a_problem_if_it_differs_from_most_others_by_more_than_the_limit() {
        for in_sync in [&[0][..], &[0, 5_000], &[0, -5_000, 5_000], &[0, 0, 3_000, 3_000]] {
            assert_eq!(
                health_problems(&health_with_offsets(in_sync), 1),
                Vec::<String>::new(),
                "{in_sync:?}"
            );
        }
        let cases: [(&[i64], u64, &str); 3] = [
            (&[0, 0, 5_001], 3, "5 seconds ahead of"),
            (&[0, -7_200_000, 10], 2, "2 hours behind"),
            // The differences are measured from node 1, whose clock is the wrong one.
            (&[0, 60_000, 60_000, 60_010], 1, "60 seconds behind"),
        ];
        for (clocks, skewed_node, skew) in cases {
            let problems = health_problems(&health_with_offsets(clocks), 9);
            let expected =
                format!("the clock of node {skewed_node} is {skew} those of most nodes: ");
            assert_eq!(problems.len(), 1, "{problems:?}");
            assert!(problems[0].starts_with(&expected), "{problems:?}");
            let health_by_node = health_with_offsets(clocks);
            assert!(skewed_clocks(&health_by_node).map(|(node, _)| node).eq([skewed_node]));
        }
    }

    #[test]
    fn a_leader_with_a_wrong_clock_is_to_transfer_the_lead_first() {
        let clocks = health_with_offsets(&[0, -10_000, -10_000]);
        let command = "`blockdb cluster transfer-leader`, then synchronise";
        assert!(health_problems(&clocks, 1)[0].contains(command));
        assert!(!health_problems(&clocks, 2)[0].contains(command));
    }

    #[test]
    fn a_node_that_reports_that_it_is_drained_is_listed() {
        let drained = NodeReport { drained: true, ..NodeReport::default() };
        let reported = |report| {
            NodeHealth::from_report(NodeReport { time_us: NOW_US, ..report }, NOW_US, NOW_US)
        };
        let health_by_node = BTreeMap::from([
            (1, NodeHealth::local(false, Vec::new())),
            (2, reported(drained)),
            (3, reported(NodeReport::default())),
        ]);
        let problems = health_problems(&health_by_node, 1);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].starts_with("node 2 is drained"), "{problems:?}");
    }

    #[test]
    fn a_problem_that_a_node_has_found_itself_is_listed() {
        let problems_of = |problem: &str| vec![problem.to_owned()];
        let full = NodeReport {
            time_us: NOW_US,
            problems: problems_of("the disk is full"),
            ..Default::default()
        };
        let health_by_node = BTreeMap::from([
            (1, NodeHealth::local(false, problems_of("a damaged file"))),
            (2, NodeHealth::from_report(full, NOW_US, NOW_US)),
        ]);
        assert_eq!(
            health_problems(&health_by_node, 1),
            ["node 1: a damaged file", "node 2: the disk is full"]
        );
    }

    #[test]
    fn different_versions_are_listed_unless_they_are_unknown() {
        let with_versions = |versions: [&str; 3]| {
            let health =
                |version: &str| NodeHealth { version: version.to_owned(), ..NodeHealth::default() };
            let health_by_node: BTreeMap<u64, NodeHealth> =
                (1..).zip(versions.map(health)).collect();
            health_problems(&health_by_node, 1)
        };
        assert_eq!(with_versions(["1.2.0", "1.2.0", ""]), Vec::<String>::new());
        let problems = with_versions(["1.2.0", "1.3.0", ""]);
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].contains("(1: 1.2.0, 2: 1.3.0)"), "{problems:?}");
    }

    #[test]
    fn no_node_is_blamed_if_half_of_the_clocks_differ_from_the_others() {
        let cases: [(&[i64], &str); 2] =
            [(&[0, 10_000], "(node 2)"), (&[9_000, 0, 0, 9_000], "(node 1, 4)")];
        for (clocks, ahead) in cases {
            let problems = health_problems(&health_with_offsets(clocks), 1);
            assert_eq!(problems.len(), 1, "{problems:?}");
            assert!(problems[0].contains(ahead), "{problems:?}");
            assert!(!problems[0].contains("transfer-leader"), "{problems:?}");
        }
    }
}
