//! The state of all nodes and their replicas, as they report it to the leader of group 0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::plan::{self, Layout, Step};
use crate::collection::name::is_reserved;
use crate::error::{Code, Error, Result};
use crate::shard::state::directory::{Directory, Group, ReplicaId, node_of};
use crate::sharding::messages::calls::{BRIEF, Call, CallContext, messages};
use crate::sharding::messages::hub::{Hub, if_lost};
use crate::sharding::messages::links::{Change, Members, NodeFacts};
use crate::sharding::whole::restoring::waiting;

messages! {
    /// Returns the state of a node, and of its replicas by group.
    struct Report {}
    /// The state of a replica.
    struct ReplicaReport {
        /// Its id.
        id: ReplicaId,
        /// Whether it leads its group.
        leads: bool,
        /// The members of the group.
        members: Members,
        /// The number of its collections, without reserved ones.
        collections: u64,
        /// The size of their documents.
        bytes: u64,
    }
    /// Transfers the leadership of a group.
    struct HandOver { to: ReplicaId, }
}

type NodeReport = (NodeFacts, BTreeMap<u32, ReplicaReport>);

impl Call for Report {
    type Reply = NodeReport;
    const NEEDS_LEAD: bool = false;
    const WITHIN: Duration = BRIEF;

    fn answer(&self, at: &CallContext<'_>) -> Result<NodeReport> {
        let replicas = at.hub.replicas().into_iter().map(|(group, replica)| {
            let shard = &replica.database.shard;
            let members = replica.lead.members();
            let state = shard.snapshot();
            let collections = state.names.keys().filter(|name| !is_reserved(name)).count() as u64;
            let bytes = state.collections.values().map(|view| view.body_bytes).sum();
            (
                group,
                ReplicaReport { id: replica.id, leads: shard.leads(), members, collections, bytes },
            )
        });
        Ok((at.hub.links.facts(), replicas.collect()))
    }
}

impl Call for HandOver {
    type Reply = ();

    fn answer(&self, at: &CallContext<'_>) -> Result<()> {
        match at.replica.lead.members().caught_up.contains(&self.to) {
            true => at.replica.lead.change(Change::HandOver(self.to)),
            false => Err(Error::new(
                Code::Conflict,
                format!("node {} has not caught up", node_of(self.to)),
            )),
        }
    }
}

/// The state of a cluster.
#[derive(Debug)]
pub struct Survey {
    /// The directory from before the nodes were asked.
    pub directory: Arc<Directory>,
    /// The nodes of the cluster, each with whether it may have replicas.
    pub members: BTreeMap<u64, bool>,
    /// The nodes whose clocks are known to be wrong.
    pub wrong_clocks: BTreeSet<u64>,
    /// The response of each node.
    pub reports: BTreeMap<u64, Result<NodeReport>>,
}

impl Hub {
    /// Asks all nodes for their state.
    pub fn survey(self: &Arc<Self>) -> Result<Survey> {
        let directory = self.directory();
        let members = self.links.nodes()?;
        let calls: Vec<_> = members.keys().map(|node| (*node, 0, Report {})).collect();
        let reports = members.keys().copied().zip(self.call_each_at(&calls)).collect();
        Ok(Survey { directory, members, wrong_clocks: self.links.wrong_clocks(), reports })
    }
}

impl Survey {
    /// What a node has reported about itself. `None` if it has not answered.
    pub fn facts(&self, node: u64) -> Option<&NodeFacts> {
        Some(&self.reports.get(&node)?.as_ref().ok()?.0)
    }

    /// Whether a node neither answers nor should have replicas. Nothing waits for such a node.
    pub fn is_given_up(&self, node: u64) -> bool {
        self.facts(node).is_none() && self.members.get(&node) != Some(&true)
    }

    /// Whether a group has a leader that most of its voters follow.
    pub fn works(&self, group: u32) -> bool {
        self.leader(group).is_some_and(|leader| leader.members.has_majority())
    }

    /// The nodes that should have voting replicas of a further group, but do not answer.
    pub fn silent(&self, group: u32) -> Vec<u64> {
        let replicas = self.directory.groups.get(&group).into_iter().flat_map(|it| &it.replicas);
        replicas.copied().map(node_of).filter(|node| self.facts(*node).is_none()).collect()
    }

    /// Whether all replicas of all further groups vote and have caught up, and none is about to move.
    pub fn are_groups_whole(&self) -> bool {
        let is_whole = |number: &u32| {
            let has_all = |it: &ReplicaReport| it.members.voters.is_subset(&it.members.caught_up);
            self.is_complete(*number) && self.leader(*number).is_some_and(has_all)
        };
        self.directory.groups.keys().all(is_whole)
            && self.plan(false).all(|(_, step)| step.target().is_none())
    }

    /// The report of the replica of `group` on `node`.
    pub fn replica(&self, group: u32, node: u64) -> Option<&ReplicaReport> {
        let report = self.reports.get(&node)?.as_ref().ok()?.1.get(&group)?;
        let is_listed = |listed: &Arc<Group>| listed.replica_on(node) == Some(report.id);
        (group == 0 || self.directory.groups.get(&group).is_some_and(is_listed)).then_some(report)
    }

    /// The report of the leader of `group`. A leader that has lost its majority has no replica that has caught up.
    pub fn leader(&self, group: u32) -> Option<&ReplicaReport> {
        let replicas = self.reports.keys().filter_map(|node| self.replica(group, *node));
        replicas
            .filter(|replica| replica.leads)
            .max_by_key(|replica| replica.members.caught_up.len())
    }

    /// Whether the members of a group are those that the directory wants.
    pub fn is_complete(&self, number: u32) -> bool {
        let (Some(group), Some(leader)) = (self.directory.groups.get(&number), self.leader(number))
        else {
            return false;
        };
        leader.members.are(&group.replicas)
    }

    /// The input of the planner.
    pub fn layout(&self) -> Layout {
        let nodes = self.members.iter().map(|(number, may_have)| {
            let facts = self.facts(*number);
            let node = plan::Node {
                region: facts.map(|facts| facts.region.clone()).unwrap_or_default(),
                keeps_replicas: *may_have && !self.directory.wishes.leaving.contains(number),
                answers: facts.is_some(),
                is_drained: facts.is_some_and(|facts| facts.is_drained),
                has_wrong_clock: self.wrong_clocks.contains(number),
                leads_root: self.replica(0, *number).is_some_and(|root| root.leads),
            };
            (*number, node)
        });
        let groups = self.directory.groups.iter().map(|(number, group)| {
            let leader = self.leader(*number);
            let group = plan::Group {
                wanted: group.wanted as usize,
                nodes: group.replicas.iter().copied().map(node_of).collect(),
                leader: leader.map(|leader| node_of(leader.id)),
                lead_in: group.lead_in.clone(),
                bytes: leader.map_or(0, |leader| leader.bytes),
            };
            (*number, group)
        });
        Layout { nodes: nodes.collect(), groups: groups.collect() }
    }

    /// The remaining steps. With `rebalance`, they include those that balancing would take.
    pub fn plan(&self, balances: bool) -> impl Iterator<Item = (u32, Step)> + use<> {
        self.layout().plan(balances || self.directory.wishes.is_balancing)
    }

    /// The problems of the groups, each with what solves it.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        // Report only the first problem that applies to each group.
        for (number, group) in self.directory.groups.iter().filter(|(_, group)| group.is_founded) {
            let nodes = || group.replicas.iter().copied().map(node_of);
            let silent: Vec<String> = self.silent(*number).iter().map(u64::to_string).collect();
            if group.is_waiting {
                problems.push(format!(
                    "group {number} waits for its recovery, so its collections cannot be used: let all remaining nodes rejoin, then run \
                     `blockdb --db URL cluster recover`"
                ));
            } else if let Some(problem) = waiting(*number, group) {
                problems.push(problem);
            } else if group.is_recovering() && silent.is_empty() {
                problems.push(format!("group {number} is being recovered"));
            } else if self.leader(*number).is_none() && silent.is_empty() {
                problems.push(format!(
                    "group {number} has no leader yet, although all its nodes respond: wait until its replicas have started and \
                     elected one. A replica that cannot start is listed as a problem of its node"
                ));
            } else if self.leader(*number).is_none() || 2 * silent.len() >= nodes().count() {
                let nodes = BTreeSet::from_iter(nodes());
                let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
                let needed = match &nodes[..] {
                    [only] => format!("node {only}"),
                    _ => format!("more than half of the nodes {}", nodes.join(", ")),
                };
                problems.push(format!(
                    "group {number} has no leader with a majority, so its collections cannot be used: {needed} must run. {}",
                    if_lost(*number)
                ));
            } else if !silent.is_empty() {
                let all = nodes().count();
                let running = nodes().count() - silent.len();
                let danger = match 2 * (running - 1) > all {
                    true => "",
                    false => ", and cannot lose another one",
                };
                problems.push(format!(
                    "group {number} has {running} of {all} replicas that respond{danger}: start node {}",
                    silent.join(" and node ")
                ));
            } else if group.replicas.len() < group.wanted as usize
                && self.plan(false).all(|(other, _)| other != *number)
            {
                problems.push(format!(
                    "group {number} has {} of {} replicas: add a node with `blockdb --db FOLDER serve --join ADDRESS`",
                    group.replicas.len(),
                    group.wanted
                ));
            }
        }
        // Add the unfinished removals of nodes, and the problems that the nodes report themselves.
        for node in
            self.directory.wishes.leaving.iter().filter(|node| self.members.contains_key(node))
        {
            problems.push(format!(
                "node {node} is being removed, and keeps no replicas: finish this with `blockdb cluster remove {node}`, or undo it with \
                 `blockdb cluster balance`"
            ));
        }
        for (node, report) in &self.reports {
            let own = report.iter().flat_map(|(facts, _)| &facts.problems);
            problems.extend(own.map(|problem| format!("node {node}: {problem}")));
        }
        problems
    }
}
