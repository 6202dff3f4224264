//! Decides what a cluster does about nodes that are silent or have returned. This is a pure function of their
//! states. A *light* node stores only the system collection of group 0, and does not vote in that group.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::database::recovery_report::format_duration;
use crate::raft::membership::add_node::GROUP_0_VOTERS_MAX;
use crate::raft::membership::node_records::{NodeAbsence, NodeRecord, NodeRole};

/// No vote is taken from one of so few voters. Two voters can lose none either, and the third one may return.
const VOTERS_MIN: usize = 3;

/// What the leader of group 0 knows about a node.
#[derive(Clone, Debug, Default)]
pub struct ObservedNode {
    pub record: NodeRecord,
    /// Whether it votes in group 0.
    pub is_voter: bool,
    /// For how long it has not answered. `None` if it answers.
    pub silent_for: Option<Duration>,
    /// Whether it is drained. `None` if it has not said so.
    pub is_drained: Option<bool>,
}

/// The state of a cluster.
#[derive(Clone, Debug, Default)]
pub struct ObservedCluster {
    pub nodes: BTreeMap<u64, ObservedNode>,
    /// Whether each further group has all its replicas, and they answer. Then any one node can pause.
    pub are_groups_healthy: bool,
    /// For how long a node may be silent. `None` if no node is ever replaced.
    pub replace_after: Option<Duration>,
}

/// One step for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealingAction {
    /// Record why it is absent, or that it is not.
    SetAbsence(Option<NodeAbsence>),
    /// Take its vote in group 0.
    Demote,
    /// Let this light node copy all data of group 0.
    StartFullCopy,
    /// Let it vote, if it has completed this copy.
    MakeVoter,
}

impl ObservedCluster {
    /// The steps that are due. At most one of them changes the voters.
    pub fn actions(&self) -> Vec<(u64, HealingAction)> {
        let is_mass_outage = self.mass_outage_nodes().is_some();
        let action_for = |node: &ObservedNode| match (node.record.absence, node.is_drained) {
            (None, _) if self.is_silent_too_long(node) && !is_mass_outage => {
                Some(HealingAction::SetAbsence(Some(NodeAbsence::Gone)))
            }
            _ if node.silent_for.is_some() => None,
            (None | Some(NodeAbsence::Gone), Some(true)) => {
                Some(HealingAction::SetAbsence(Some(NodeAbsence::Maintenance)))
            }
            (Some(NodeAbsence::Gone), _) | (Some(_), Some(false)) => {
                Some(HealingAction::SetAbsence(None))
            }
            _ => (node.record.role == NodeRole::Promoting).then_some(HealingAction::MakeVoter),
        };
        let node_actions =
            self.nodes.iter().filter_map(|(node_id, node)| Some((*node_id, action_for(node)?)));
        let voter_change = || self.next_demotion().or_else(|| self.next_full_copy());
        node_actions
            .chain((self.replace_after.is_some() && !is_mass_outage).then(voter_change).flatten())
            .collect()
    }

    /// What the cluster does about silent nodes, or why it does nothing.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (node_id, node) in self.nodes.iter().filter(|(_, node)| node.silent_for.is_some()) {
            let removal_advice =
                format!("If it is lost for good, run `blockdb cluster remove {node_id}`");
            match node.record.absence {
                Some(NodeAbsence::Gone) => problems.push(format!(
                    "node {node_id} is gone, so other nodes take its replicas and its vote, as far as there are enough of them. \
                     It gets its share again if it returns. {removal_advice}"
                )),
                Some(NodeAbsence::Maintenance) if self.is_silent_too_long(node) => problems.push(format!(
                    "node {node_id} is not replaced, because it was drained for maintenance. {removal_advice}"
                )),
                _ => {}
            }
        }
        let awaits_replacement =
            |node: &ObservedNode| node.record.absence.is_none() && self.is_silent_too_long(node);
        if let Some((silent_nodes, replace_after)) =
            self.mass_outage_nodes().zip(self.replace_after)
            && self.nodes.values().any(awaits_replacement)
        {
            let silent_nodes: Vec<String> = silent_nodes.iter().map(u64::to_string).collect();
            problems.push(format!(
                "no node is replaced after {} of silence, because many are silent at once (nodes {}), and the cause may be the \
                 network: start them, or remove each lost one with `blockdb cluster remove NODE`",
                format_duration(replace_after.as_millis() as i64),
                silent_nodes.join(", ")
            ));
        }
        problems
    }

    fn is_silent_too_long(&self, node: &ObservedNode) -> bool {
        node.silent_for
            .zip(self.replace_after)
            .is_some_and(|(silence, replace_after)| silence >= replace_after)
    }

    /// The silent nodes, if they are several and more than a quarter. Nodes that were replaced earlier do not count.
    fn mass_outage_nodes(&self) -> Option<Vec<u64>> {
        let present_nodes =
            || self.nodes.iter().filter(|(_, node)| !node.record.is_permanently_absent());
        let silent = present_nodes().filter(|(_, node)| node.silent_for.is_some());
        let silent: Vec<u64> = silent.map(|(node_id, _)| *node_id).collect();
        (silent.len() > 1 && silent.len() * 4 > present_nodes().count()).then_some(silent)
    }

    fn next_demotion(&self) -> Option<(u64, HealingAction)> {
        let voters = || self.nodes.iter().filter(|(_, node)| node.is_voter);
        let gone = voters()
            .find(|(_, node)| node.record.is_permanently_absent() && node.silent_for.is_some())?;
        (voters().count() > VOTERS_MIN).then_some((*gone.0, HealingAction::Demote))
    }

    /// A node that copies group 0 stops its other replicas meanwhile. So one does this at a time, and only if no group
    /// needs it.
    fn next_full_copy(&self) -> Option<(u64, HealingAction)> {
        let present_nodes =
            || self.nodes.iter().filter(|(_, node)| !node.record.is_permanently_absent());
        let count_with_role = |matches_role: fn(NodeRole) -> bool| {
            present_nodes().filter(|(_, it)| matches_role(it.record.role)).count()
        };
        let is_ready = |node: &ObservedNode| {
            node.record.role == NodeRole::Light
                && node.record.absence.is_none()
                && node.is_drained == Some(false)
        };
        let is_copy_due = self.are_groups_healthy
            && count_with_role(NodeRole::is_or_becomes_voter) < GROUP_0_VOTERS_MAX
            && count_with_role(|role| role == NodeRole::Promoting) == 0;
        present_nodes()
            .find(|(_, node)| is_copy_due && is_ready(node))
            .map(|(node_id, _)| (*node_id, HealingAction::StartFullCopy))
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    const REPLACE_AFTER: Duration = Duration::from_secs(600);
    const GONE: HealingAction = HealingAction::SetAbsence(Some(NodeAbsence::Gone));

    /// A healthy cluster whose first nodes vote. The others are light.
    fn healthy_cluster(voter_count: u64, light_count: u64) -> ObservedCluster {
        let node = |node_id: u64| {
            let role = if node_id <= voter_count { NodeRole::Voter } else { NodeRole::Light };
            let record = NodeRecord { role, ..NodeRecord::default() };
            ObservedNode {
                record,
                is_voter: node_id <= voter_count,
                silent_for: None,
                is_drained: Some(false),
            }
        };
        let nodes =
            (1..=voter_count + light_count).map(|node_id| (node_id, node(node_id))).collect();
        ObservedCluster { nodes, are_groups_healthy: true, replace_after: Some(REPLACE_AFTER) }
    }

    impl ObservedCluster {
        fn node_mut(&mut self, node_id: u64) -> &mut ObservedNode {
            self.nodes.get_mut(&node_id).unwrap()
        }

        fn set_silent_for(&mut self, node_id: u64, duration: Duration) {
            let node = self.node_mut(node_id);
            node.silent_for = Some(duration);
            node.is_drained = None;
        }

        fn restart(&mut self, node_id: u64) {
            let node = self.node_mut(node_id);
            node.silent_for = None;
            node.is_drained = Some(false);
        }

        /// Takes all steps, and returns them.
        fn heal(&mut self) -> Vec<(u64, HealingAction)> {
            let mut applied = Vec::new();
            while let Some(&(node_id, action)) = self.actions().first() {
                let node = self.node_mut(node_id);
                match action {
                    HealingAction::SetAbsence(absence) => node.record.absence = absence,
                    HealingAction::Demote => node.is_voter = false,
                    HealingAction::StartFullCopy => node.record.role = NodeRole::Promoting,
                    HealingAction::MakeVoter => {
                        (node.record.role, node.is_voter) = (NodeRole::Voter, true)
                    }
                }
                applied.push((node_id, action));
            }
            applied
        }
    }

    #[test]
    fn voters_that_vanish_one_after_another_lose_their_votes_until_three_are_left() {
        let mut cluster = healthy_cluster(7, 0);
        for node_id in [7, 6, 5, 4] {
            cluster.set_silent_for(node_id, REPLACE_AFTER - Duration::from_secs(1));
            assert_eq!(cluster.heal(), []);
            cluster.set_silent_for(node_id, REPLACE_AFTER);
            assert_eq!(cluster.heal(), [(node_id, GONE), (node_id, HealingAction::Demote)]);
        }
        cluster.set_silent_for(3, REPLACE_AFTER);
        assert_eq!(cluster.heal(), [(3, GONE)]);
        assert_eq!(cluster.problems().len(), 5);
        cluster.restart(3);
        assert_eq!(cluster.heal(), [(3, HealingAction::SetAbsence(None))]);
    }

    #[test]
    fn a_light_node_takes_the_vote_when_no_group_needs_it() {
        let mut cluster = ObservedCluster { are_groups_healthy: false, ..healthy_cluster(5, 2) };
        cluster.set_silent_for(2, REPLACE_AFTER);
        assert_eq!(cluster.heal(), [(2, GONE), (2, HealingAction::Demote)]);
        cluster.are_groups_healthy = true;
        assert_eq!(
            cluster.heal(),
            [(6, HealingAction::StartFullCopy), (6, HealingAction::MakeVoter)]
        );
    }

    #[test]
    fn one_light_node_copies_at_a_time_unless_it_is_gone() {
        let mut cluster = healthy_cluster(3, 2);
        cluster.node_mut(4).record.role = NodeRole::Promoting;
        cluster.set_silent_for(4, REPLACE_AFTER / 2);
        assert_eq!(cluster.heal(), []);
        cluster.set_silent_for(4, REPLACE_AFTER);
        assert_eq!(
            cluster.heal(),
            [(4, GONE), (5, HealingAction::StartFullCopy), (5, HealingAction::MakeVoter)]
        );
    }

    #[test]
    fn nothing_begins_while_many_nodes_are_silent() {
        let mut cluster = healthy_cluster(5, 2);
        cluster.set_silent_for(1, REPLACE_AFTER / 2);
        cluster.set_silent_for(7, Duration::ZERO);
        assert_eq!(cluster.problems(), Vec::<String>::new());
        cluster.set_silent_for(1, REPLACE_AFTER);
        assert_eq!(cluster.heal(), []);
        let problems = cluster.problems();
        assert!(problems[0].contains("10 minutes") && problems[0].contains("(nodes 1, 7)"));
        cluster.restart(7);
        assert_eq!(cluster.heal()[0], (1, GONE));

        let mut large = healthy_cluster(5, 95);
        (76..=100).for_each(|node_id| large.set_silent_for(node_id, REPLACE_AFTER));
        assert_eq!(large.actions().len(), 25);
        large.set_silent_for(75, REPLACE_AFTER);
        assert_eq!(large.actions(), []);
    }

    #[test]
    fn a_drained_node_is_not_replaced_until_it_has_started_again() {
        let mut cluster = healthy_cluster(5, 0);
        cluster.node_mut(5).is_drained = Some(true);
        assert_eq!(
            cluster.heal(),
            [(5, HealingAction::SetAbsence(Some(NodeAbsence::Maintenance)))]
        );
        // It follows the log, but has not reported.
        cluster.node_mut(5).is_drained = None;
        assert_eq!(cluster.heal(), []);
        cluster.set_silent_for(5, REPLACE_AFTER * 9);
        assert_eq!(cluster.heal(), []);
        assert!(cluster.problems()[0].contains("drained for maintenance"));
        cluster.restart(5);
        assert_eq!(cluster.heal(), [(5, HealingAction::SetAbsence(None))]);
    }

    #[test]
    fn without_a_time_no_node_is_replaced_but_returns_are_noted() {
        let mut cluster = ObservedCluster { replace_after: None, ..healthy_cluster(4, 1) };
        cluster.set_silent_for(1, REPLACE_AFTER * 9);
        cluster.node_mut(2).record.absence = Some(NodeAbsence::Gone);
        assert_eq!(cluster.heal(), [(2, HealingAction::SetAbsence(None))]);
        assert_eq!(cluster.problems(), Vec::<String>::new());
    }
}
