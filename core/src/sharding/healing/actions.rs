//! Decides what a cluster does about nodes that are silent or have returned. This is a pure function of their states.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::database::opening::span;
use crate::raft::membership::joining::VOTERS_MAX;
use crate::raft::membership::records::{Absence, NodeRecord, Role};

/// No vote is taken from one of so few voters. Two voters can lose none either, and the third one may return.
const VOTERS_MIN: usize = 3;

/// What the leader of group 0 knows about a node.
#[derive(Clone, Debug, Default)]
pub struct NodeState {
    pub record: NodeRecord,
    /// Whether it votes in group 0.
    pub votes: bool,
    /// For how long it has not answered. `None` if it answers.
    pub silence: Option<Duration>,
    /// Whether it is drained. `None` if it has not said so.
    pub is_drained: Option<bool>,
}

/// The state of a cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterState {
    pub nodes: BTreeMap<u64, NodeState>,
    /// Whether each further group has all its replicas, and they answer. Then any one node can pause.
    pub are_groups_whole: bool,
    /// For how long a node may be silent. `None` if no node is ever replaced.
    pub patience: Option<Duration>,
}

/// One step for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Record why it is absent, or that it is not.
    Note(Option<Absence>),
    /// Take its vote in group 0.
    Demote,
    /// Let this light node copy all data of group 0.
    Fill,
    /// Let it vote, if it has completed this copy.
    Enrol,
}

impl ClusterState {
    /// The steps that are due. At most one of them changes the voters.
    pub fn actions(&self) -> Vec<(u64, Action)> {
        let is_held = self.vanished().is_some();
        let of_node = |node: &NodeState| match (node.record.absence, node.is_drained) {
            (None, _) if self.is_overdue(node) && !is_held => {
                Some(Action::Note(Some(Absence::Gone)))
            }
            _ if node.silence.is_some() => None,
            (None | Some(Absence::Gone), Some(true)) => {
                Some(Action::Note(Some(Absence::Maintenance)))
            }
            (Some(Absence::Gone), _) | (Some(_), Some(false)) => Some(Action::Note(None)),
            _ => (node.record.role == Role::Filling).then_some(Action::Enrol),
        };
        let each = self.nodes.iter().filter_map(|(number, node)| Some((*number, of_node(node)?)));
        let of_votes = || self.demotion().or_else(|| self.filling());
        each.chain((self.patience.is_some() && !is_held).then(of_votes).flatten()).collect()
    }

    /// What the cluster does about silent nodes, or why it does nothing.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (number, node) in self.nodes.iter().filter(|(_, node)| node.silence.is_some()) {
            let remove = format!("If it is lost for good, run `blockdb cluster remove {number}`");
            match node.record.absence {
                Some(Absence::Gone) => problems.push(format!(
                    "node {number} is gone, so other nodes take its replicas and its vote, as far as there are enough of them. \
                     It gets its share again if it returns. {remove}"
                )),
                Some(Absence::Maintenance) if self.is_overdue(node) => problems.push(format!(
                    "node {number} is not replaced, because it was drained for maintenance. {remove}"
                )),
                _ => {}
            }
        }
        let is_due = |node: &NodeState| node.record.absence.is_none() && self.is_overdue(node);
        if let Some((vanished, patience)) = self.vanished().zip(self.patience)
            && self.nodes.values().any(is_due)
        {
            let vanished: Vec<String> = vanished.iter().map(u64::to_string).collect();
            problems.push(format!(
                "no node is replaced after {} of silence, because many are silent at once (nodes {}), and the cause may be the \
                 network: start them, or remove each lost one with `blockdb cluster remove NODE`",
                span(patience.as_millis() as i64),
                vanished.join(", ")
            ));
        }
        problems
    }

    fn is_overdue(&self, node: &NodeState) -> bool {
        node.silence.zip(self.patience).is_some_and(|(silence, patience)| silence >= patience)
    }

    /// The silent nodes, if they are several and more than a quarter. Nodes that were replaced earlier do not count.
    fn vanished(&self) -> Option<Vec<u64>> {
        let expected = || self.nodes.iter().filter(|(_, node)| !node.record.is_gone());
        let silent = expected().filter(|(_, node)| node.silence.is_some());
        let silent: Vec<u64> = silent.map(|(number, _)| *number).collect();
        (silent.len() > 1 && silent.len() * 4 > expected().count()).then_some(silent)
    }

    fn demotion(&self) -> Option<(u64, Action)> {
        let voters = || self.nodes.iter().filter(|(_, node)| node.votes);
        let gone = voters().find(|(_, node)| node.record.is_gone() && node.silence.is_some())?;
        (voters().count() > VOTERS_MIN).then_some((*gone.0, Action::Demote))
    }

    /// A node that copies group 0 stops its other replicas meanwhile. So one does this at a time, and only if no group
    /// needs it.
    fn filling(&self) -> Option<(u64, Action)> {
        let expected = || self.nodes.iter().filter(|(_, node)| !node.record.is_gone());
        let count =
            |has: fn(Role) -> bool| expected().filter(|(_, it)| has(it.record.role)).count();
        let is_ready = |node: &NodeState| {
            node.record.role == Role::Light
                && node.record.absence.is_none()
                && node.is_drained == Some(false)
        };
        let is_due = self.are_groups_whole
            && count(Role::wants_vote) < VOTERS_MAX
            && count(|role| role == Role::Filling) == 0;
        expected()
            .find(|(_, node)| is_due && is_ready(node))
            .map(|(number, _)| (*number, Action::Fill))
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(600);
    const GONE: Action = Action::Note(Some(Absence::Gone));

    /// A healthy cluster whose first nodes vote. The others are light.
    fn nodes(voters: u64, light: u64) -> ClusterState {
        let node = |number: u64| {
            let role = if number <= voters { Role::Voter } else { Role::Light };
            let record = NodeRecord { role, ..NodeRecord::default() };
            NodeState { record, votes: number <= voters, silence: None, is_drained: Some(false) }
        };
        let nodes = (1..=voters + light).map(|number| (number, node(number))).collect();
        ClusterState { nodes, are_groups_whole: true, patience: Some(PATIENCE) }
    }

    impl ClusterState {
        fn node(&mut self, number: u64) -> &mut NodeState {
            self.nodes.get_mut(&number).unwrap()
        }

        fn silence(&mut self, number: u64, time: Duration) {
            let node = self.node(number);
            node.silence = Some(time);
            node.is_drained = None;
        }

        fn restart(&mut self, number: u64) {
            let node = self.node(number);
            node.silence = None;
            node.is_drained = Some(false);
        }

        /// Takes all steps, and returns them.
        fn heal(&mut self) -> Vec<(u64, Action)> {
            let mut taken = Vec::new();
            while let Some(&(number, action)) = self.actions().first() {
                let node = self.node(number);
                match action {
                    Action::Note(absence) => node.record.absence = absence,
                    Action::Demote => node.votes = false,
                    Action::Fill => node.record.role = Role::Filling,
                    Action::Enrol => (node.record.role, node.votes) = (Role::Voter, true),
                }
                taken.push((number, action));
            }
            taken
        }
    }

    #[test]
    fn voters_that_vanish_one_after_another_lose_their_votes_until_three_are_left() {
        let mut cluster = nodes(7, 0);
        for number in [7, 6, 5, 4] {
            cluster.silence(number, PATIENCE - Duration::from_secs(1));
            assert_eq!(cluster.heal(), []);
            cluster.silence(number, PATIENCE);
            assert_eq!(cluster.heal(), [(number, GONE), (number, Action::Demote)]);
        }
        cluster.silence(3, PATIENCE);
        assert_eq!(cluster.heal(), [(3, GONE)]);
        assert_eq!(cluster.problems().len(), 5);
        cluster.restart(3);
        assert_eq!(cluster.heal(), [(3, Action::Note(None))]);
    }

    #[test]
    fn a_light_node_takes_the_vote_when_no_group_needs_it() {
        let mut cluster = ClusterState { are_groups_whole: false, ..nodes(5, 2) };
        cluster.silence(2, PATIENCE);
        assert_eq!(cluster.heal(), [(2, GONE), (2, Action::Demote)]);
        cluster.are_groups_whole = true;
        assert_eq!(cluster.heal(), [(6, Action::Fill), (6, Action::Enrol)]);
    }

    #[test]
    fn one_light_node_copies_at_a_time_unless_it_is_gone() {
        let mut cluster = nodes(3, 2);
        cluster.node(4).record.role = Role::Filling;
        cluster.silence(4, PATIENCE / 2);
        assert_eq!(cluster.heal(), []);
        cluster.silence(4, PATIENCE);
        assert_eq!(cluster.heal(), [(4, GONE), (5, Action::Fill), (5, Action::Enrol)]);
    }

    #[test]
    fn nothing_begins_while_many_nodes_are_silent() {
        let mut cluster = nodes(5, 2);
        cluster.silence(1, PATIENCE / 2);
        cluster.silence(7, Duration::ZERO);
        assert_eq!(cluster.problems(), Vec::<String>::new());
        cluster.silence(1, PATIENCE);
        assert_eq!(cluster.heal(), []);
        let problems = cluster.problems();
        assert!(problems[0].contains("10 minutes") && problems[0].contains("(nodes 1, 7)"));
        cluster.restart(7);
        assert_eq!(cluster.heal()[0], (1, GONE));

        let mut large = nodes(5, 95);
        (76..=100).for_each(|number| large.silence(number, PATIENCE));
        assert_eq!(large.actions().len(), 25);
        large.silence(75, PATIENCE);
        assert_eq!(large.actions(), []);
    }

    #[test]
    fn a_drained_node_is_not_replaced_until_it_has_started_again() {
        let mut cluster = nodes(5, 0);
        cluster.node(5).is_drained = Some(true);
        assert_eq!(cluster.heal(), [(5, Action::Note(Some(Absence::Maintenance)))]);
        // It follows the log, but has not reported.
        cluster.node(5).is_drained = None;
        assert_eq!(cluster.heal(), []);
        cluster.silence(5, PATIENCE * 9);
        assert_eq!(cluster.heal(), []);
        assert!(cluster.problems()[0].contains("drained for maintenance"));
        cluster.restart(5);
        assert_eq!(cluster.heal(), [(5, Action::Note(None))]);
    }

    #[test]
    fn without_a_time_no_node_is_replaced_but_returns_are_noted() {
        let mut cluster = ClusterState { patience: None, ..nodes(4, 1) };
        cluster.silence(1, PATIENCE * 9);
        cluster.node(2).record.absence = Some(Absence::Gone);
        assert_eq!(cluster.heal(), [(2, Action::Note(None))]);
        assert_eq!(cluster.problems(), Vec::<String>::new());
    }
}
