//! The state of all nodes and their replicas, as they report it to the leader of group 0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::plan::{self, ClusterLayout, PlacementStep};
use crate::collection::name::is_reserved;
use crate::error::{Code, Error, Result};
use crate::shard::state::directory::{GroupRecord, ReplicaId, ShardDirectory, node_of};
use crate::sharding::fan_out::restore::describe_pending_restore;
use crate::sharding::rpc::calls::{CallContext, GroupCall, SHORT_CALL_TIMEOUT, messages};
use crate::sharding::rpc::router::{GroupRouter, lost_group_advice};
use crate::sharding::rpc::transport::{GroupChange, GroupMembership, NodeSelfReport};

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
        members: GroupMembership,
        /// The number of its collections, without reserved ones.
        collections: u64,
        /// The size of their documents.
        bytes: u64,
    }
    /// Transfers the leadership of a group.
    struct HandOver { to: ReplicaId, }
}

type NodeReport = (NodeSelfReport, BTreeMap<u32, ReplicaReport>);

impl GroupCall for Report {
    type Reply = NodeReport;
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<NodeReport> {
        let replicas = context.router.replicas().into_iter().map(|(group, replica)| {
            let shard = &replica.database.shard;
            let members = replica.raft.members();
            let state = shard.snapshot();
            let collections = state.names.keys().filter(|name| !is_reserved(name)).count() as u64;
            let bytes = state.collections.values().map(|view| view.body_bytes).sum();
            (
                group,
                ReplicaReport {
                    id: replica.id,
                    leads: shard.is_leader(),
                    members,
                    collections,
                    bytes,
                },
            )
        });
        Ok((context.router.transport.self_report(), replicas.collect()))
    }
}

impl GroupCall for HandOver {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        match context.replica.raft.members().caught_up.contains(&self.to) {
            true => context.replica.raft.change(GroupChange::TransferLeadership(self.to)),
            false => Err(Error::new(
                Code::Conflict,
                format!("node {} has not caught up", node_of(self.to)),
            )),
        }
    }
}

/// The state of a cluster.
#[derive(Debug)]
pub struct ClusterSurvey {
    /// The directory from before the nodes were asked.
    pub directory: Arc<ShardDirectory>,
    /// The nodes of the cluster, each with whether it may have replicas.
    pub members: BTreeMap<u64, bool>,
    /// The nodes whose clocks are known to be wrong.
    pub wrong_clocks: BTreeSet<u64>,
    /// The response of each node.
    pub reports: BTreeMap<u64, Result<NodeReport>>,
}

impl GroupRouter {
    /// Asks all nodes for their state.
    pub fn survey(self: &Arc<Self>) -> Result<ClusterSurvey> {
        let directory = self.directory();
        let members = self.transport.nodes()?;
        let calls: Vec<_> = members.keys().map(|node| (*node, 0, Report {})).collect();
        let reports = members.keys().copied().zip(self.call_each_at(&calls)).collect();
        Ok(ClusterSurvey {
            directory,
            members,
            wrong_clocks: self.transport.nodes_with_clock_skew(),
            reports,
        })
    }
}

impl ClusterSurvey {
    /// What a node has reported about itself. `None` if it has not answered.
    pub fn self_report(&self, node: u64) -> Option<&NodeSelfReport> {
        Some(&self.reports.get(&node)?.as_ref().ok()?.0)
    }

    /// Whether a node neither answers nor should have replicas. Nothing waits for such a node.
    pub fn is_abandoned(&self, node: u64) -> bool {
        self.self_report(node).is_none() && self.members.get(&node) != Some(&true)
    }

    /// Whether a group has a leader that most of its voters follow.
    pub fn has_quorum(&self, group: u32) -> bool {
        self.leader(group).is_some_and(|leader| leader.members.has_majority())
    }

    /// The nodes that should have voting replicas of a further group, but do not answer.
    pub fn unresponsive_nodes(&self, group: u32) -> Vec<u64> {
        let replicas = self.directory.groups.get(&group).into_iter().flat_map(|it| &it.replicas);
        replicas.copied().map(node_of).filter(|node| self.self_report(*node).is_none()).collect()
    }

    /// Whether all replicas of all further groups vote and have caught up, and none is about to move.
    pub fn are_groups_healthy(&self) -> bool {
        let is_healthy = |group_id: &u32| {
            let all_caught_up =
                |it: &ReplicaReport| it.members.voters.is_subset(&it.members.caught_up);
            self.has_desired_members(*group_id) && self.leader(*group_id).is_some_and(all_caught_up)
        };
        self.directory.groups.keys().all(is_healthy)
            && self.plan(false).all(|(_, step)| step.target().is_none())
    }

    /// The report of the replica of `group` on `node`.
    pub fn replica(&self, group: u32, node: u64) -> Option<&ReplicaReport> {
        let report = self.reports.get(&node)?.as_ref().ok()?.1.get(&group)?;
        let is_listed =
            |group_record: &Arc<GroupRecord>| group_record.replica_on(node) == Some(report.id);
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
    pub fn has_desired_members(&self, group_id: u32) -> bool {
        let (Some(group), Some(leader)) =
            (self.directory.groups.get(&group_id), self.leader(group_id))
        else {
            return false;
        };
        leader.members.is_exactly(&group.replicas)
    }

    /// The input of the planner.
    pub fn layout(&self) -> ClusterLayout {
        let nodes = self.members.iter().map(|(id, may_have_replicas)| {
            let self_report = self.self_report(*id);
            let node = plan::LayoutNode {
                region: self_report
                    .map(|self_report| self_report.region.clone())
                    .unwrap_or_default(),
                keeps_replicas: *may_have_replicas && !self.directory.policy.leaving.contains(id),
                is_responsive: self_report.is_some(),
                is_drained: self_report.is_some_and(|self_report| self_report.is_drained),
                has_wrong_clock: self.wrong_clocks.contains(id),
                leads_root: self.replica(0, *id).is_some_and(|root| root.leads),
            };
            (*id, node)
        });
        let groups = self.directory.groups.iter().map(|(id, group)| {
            let leader = self.leader(*id);
            let group = plan::LayoutGroup {
                replica_count: group.wanted as usize,
                nodes: group.replicas.iter().copied().map(node_of).collect(),
                leader: leader.map(|leader| node_of(leader.id)),
                leader_region: group.lead_in.clone(),
                bytes: leader.map_or(0, |leader| leader.bytes),
            };
            (*id, group)
        });
        ClusterLayout { nodes: nodes.collect(), groups: groups.collect() }
    }

    /// The remaining steps. With `rebalance`, they include those that balancing would take.
    pub fn plan(&self, rebalance: bool) -> impl Iterator<Item = (u32, PlacementStep)> + use<> {
        self.layout().plan(rebalance || self.directory.policy.is_balancing)
    }

    /// The problems of the groups, each with what solves it.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        // Report only the first problem that applies to each group.
        for (group_id, group) in self.directory.groups.iter().filter(|(_, group)| group.is_founded)
        {
            let nodes = || group.replicas.iter().copied().map(node_of);
            let silent: Vec<String> =
                self.unresponsive_nodes(*group_id).iter().map(u64::to_string).collect();
            if group.is_waiting {
                problems.push(format!(
                    "group {group_id} waits for its recovery, so its collections cannot be used: let all remaining nodes rejoin, then run \
                     `blockdb --db URL cluster recover`"
                ));
            } else if let Some(problem) = describe_pending_restore(*group_id, group) {
                problems.push(problem);
            } else if group.is_recovering() && silent.is_empty() {
                problems.push(format!("group {group_id} is being recovered"));
            } else if self.leader(*group_id).is_none() && silent.is_empty() {
                problems.push(format!(
                    "group {group_id} has no leader yet, although all its nodes respond: wait until its replicas have started and \
                     elected one. A replica that cannot start is listed as a problem of its node"
                ));
            } else if self.leader(*group_id).is_none() || 2 * silent.len() >= nodes().count() {
                let nodes = BTreeSet::from_iter(nodes());
                let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
                let needed = match &nodes[..] {
                    [only] => format!("node {only}"),
                    _ => format!("more than half of the nodes {}", nodes.join(", ")),
                };
                problems.push(format!(
                    "group {group_id} has no leader with a majority, so its collections cannot be used: {needed} must run. {}",
                    lost_group_advice(*group_id)
                ));
            } else if !silent.is_empty() {
                let replica_count = nodes().count();
                let running = nodes().count() - silent.len();
                let danger = match 2 * (running - 1) > replica_count {
                    true => "",
                    false => ", and cannot lose another one",
                };
                problems.push(format!(
                    "group {group_id} has {running} of {replica_count} replicas that respond{danger}: start node {}",
                    silent.join(" and node ")
                ));
            } else if group.replicas.len() < group.wanted as usize
                && self.plan(false).all(|(other, _)| other != *group_id)
            {
                problems.push(format!(
                    "group {group_id} has {} of {} replicas: add a node with `blockdb --db FOLDER serve --join ADDRESS`",
                    group.replicas.len(),
                    group.wanted
                ));
            }
        }
        // Add the unfinished removals of nodes, and the problems that the nodes report themselves.
        for node in
            self.directory.policy.leaving.iter().filter(|node| self.members.contains_key(node))
        {
            problems.push(format!(
                "node {node} is being removed, and keeps no replicas: finish this with `blockdb cluster remove {node}`, or undo it with \
                 `blockdb cluster balance`"
            ));
        }
        for (node, report) in &self.reports {
            let node_problems = report.iter().flat_map(|(self_report, _)| &self_report.problems);
            problems.extend(node_problems.map(|problem| format!("node {node}: {problem}")));
        }
        problems
    }
}
