//! Decides what a cluster does about nodes that are silent or have returned. This is a pure function of their states.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::membership::joining::VOTERS_MAX;
use crate::cluster::membership::records::{Absence, NodeRecord, Role};
use crate::database::opening::span;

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
pub struct Patient {
    pub nodes: BTreeMap<u64, NodeState>,
    /// Whether each further group has all its replicas, and they answer. Then any one node can pause.
    pub are_groups_whole: bool,
    /// For how long a node may be silent. `None` if no node is ever replaced.
    pub patience: Option<Duration>,
}

/// One step for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cure {
    /// Record why it is absent, or that it is not.
    Note(Option<Absence>),
    /// Take its vote in group 0.
    Demote,
    /// Let this light node copy all data of group 0.
    Fill,
    /// Let it vote, if it has completed this copy.
    Enrol,
}

impl Patient {
    /// The steps that are due. At most one of them changes the voters.
    pub fn cures(&self) -> Vec<(u64, Cure)> {
        let is_held = self.vanished().is_some();
        let of_node = |node: &NodeState| match (node.record.absence, node.is_drained) {
            (None, _) if self.is_overdue(node) && !is_held => Some(Cure::Note(Some(Absence::Gone))),
            _ if node.silence.is_some() => None,
            (None | Some(Absence::Gone), Some(true)) => {
                Some(Cure::Note(Some(Absence::Maintenance)))
            }
            (Some(Absence::Gone), _) | (Some(_), Some(false)) => Some(Cure::Note(None)),
            _ => (node.record.role == Role::Filling).then_some(Cure::Enrol),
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

    fn demotion(&self) -> Option<(u64, Cure)> {
        let voters = || self.nodes.iter().filter(|(_, node)| node.votes);
        let gone = voters().find(|(_, node)| node.record.is_gone() && node.silence.is_some())?;
        (voters().count() > VOTERS_MIN).then_some((*gone.0, Cure::Demote))
    }

    /// A node that copies group 0 stops its other replicas meanwhile. So one does this at a time, and only if no group needs it.
    fn filling(&self) -> Option<(u64, Cure)> {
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
            .map(|(number, _)| (*number, Cure::Fill))
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(600);
    const GONE: Cure = Cure::Note(Some(Absence::Gone));

    /// A healthy cluster whose first nodes vote. The others are light.
    fn cluster(voters: u64, light: u64) -> Patient {
        let node = |number: u64| {
            let role = if number <= voters { Role::Voter } else { Role::Light };
            let record = NodeRecord { role, ..NodeRecord::default() };
            NodeState { record, votes: number <= voters, silence: None, is_drained: Some(false) }
        };
        let nodes = (1..=voters + light).map(|number| (number, node(number))).collect();
        Patient { nodes, are_groups_whole: true, patience: Some(PATIENCE) }
    }

    impl Patient {
        fn node(&mut self, number: u64) -> &mut NodeState {
            self.nodes.get_mut(&number).unwrap()
        }

        fn silence(&mut self, number: u64, time: Duration) {
            let node = self.node(number);
            (node.silence, node.is_drained) = (Some(time), None);
        }

        fn restart(&mut self, number: u64) {
            let node = self.node(number);
            (node.silence, node.is_drained) = (None, Some(false));
        }

        /// Takes all steps, and returns them.
        fn heal(&mut self) -> Vec<(u64, Cure)> {
            let mut taken = Vec::new();
            while let Some(&(number, cure)) = self.cures().first() {
                let node = self.node(number);
                match cure {
                    Cure::Note(absence) => node.record.absence = absence,
                    Cure::Demote => node.votes = false,
                    Cure::Fill => node.record.role = Role::Filling,
                    Cure::Enrol => (node.record.role, node.votes) = (Role::Voter, true),
                }
                taken.push((number, cure));
            }
            taken
        }
    }

    #[test]
    fn voters_that_vanish_one_after_another_lose_their_votes_until_three_are_left() {
        let mut patient = cluster(7, 0);
        for number in [7, 6, 5, 4] {
            patient.silence(number, PATIENCE - Duration::from_secs(1));
            assert_eq!(patient.heal(), []);
            patient.silence(number, PATIENCE);
            assert_eq!(patient.heal(), [(number, GONE), (number, Cure::Demote)]);
        }
        patient.silence(3, PATIENCE);
        assert_eq!(patient.heal(), [(3, GONE)]);
        assert_eq!(patient.problems().len(), 5);
        patient.restart(3);
        assert_eq!(patient.heal(), [(3, Cure::Note(None))]);
    }

    #[test]
    fn a_light_node_takes_the_vote_when_no_group_needs_it() {
        let mut patient = Patient { are_groups_whole: false, ..cluster(5, 2) };
        patient.silence(2, PATIENCE);
        assert_eq!(patient.heal(), [(2, GONE), (2, Cure::Demote)]);
        patient.are_groups_whole = true;
        assert_eq!(patient.heal(), [(6, Cure::Fill), (6, Cure::Enrol)]);
    }

    #[test]
    fn one_light_node_copies_at_a_time_unless_it_is_gone() {
        let mut patient = cluster(3, 2);
        patient.node(4).record.role = Role::Filling;
        patient.silence(4, PATIENCE / 2);
        assert_eq!(patient.heal(), []);
        patient.silence(4, PATIENCE);
        assert_eq!(patient.heal(), [(4, GONE), (5, Cure::Fill), (5, Cure::Enrol)]);
    }

    #[test]
    fn nothing_begins_while_many_nodes_are_silent() {
        let mut patient = cluster(5, 2);
        patient.silence(1, PATIENCE / 2);
        patient.silence(7, Duration::ZERO);
        assert_eq!(patient.problems(), Vec::<String>::new());
        patient.silence(1, PATIENCE);
        assert_eq!(patient.heal(), []);
        let problems = patient.problems();
        assert!(problems[0].contains("10 minutes") && problems[0].contains("(nodes 1, 7)"));
        patient.restart(7);
        assert_eq!(patient.heal()[0], (1, GONE));

        let mut large = cluster(5, 95);
        (76..=100).for_each(|number| large.silence(number, PATIENCE));
        assert_eq!(large.cures().len(), 25);
        large.silence(75, PATIENCE);
        assert_eq!(large.cures(), []);
    }

    #[test]
    fn a_drained_node_is_not_replaced_until_it_has_started_again() {
        let mut patient = cluster(5, 0);
        patient.node(5).is_drained = Some(true);
        assert_eq!(patient.heal(), [(5, Cure::Note(Some(Absence::Maintenance)))]);
        // It follows the log, but has not reported.
        patient.node(5).is_drained = None;
        assert_eq!(patient.heal(), []);
        patient.silence(5, PATIENCE * 9);
        assert_eq!(patient.heal(), []);
        assert!(patient.problems()[0].contains("drained for maintenance"));
        patient.restart(5);
        assert_eq!(patient.heal(), [(5, Cure::Note(None))]);
    }

    #[test]
    fn without_a_time_no_node_is_replaced_but_returns_are_noted() {
        let mut patient = Patient { patience: None, ..cluster(4, 1) };
        patient.silence(1, PATIENCE * 9);
        patient.node(2).record.absence = Some(Absence::Gone);
        assert_eq!(patient.heal(), [(2, Cure::Note(None))]);
        assert_eq!(patient.problems(), Vec::<String>::new());
    }
}
