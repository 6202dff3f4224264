//! The state of all nodes and their replicas, as they report it to the leader of group 0.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::plan::{self, ClusterLayout, PlacementStep};
use crate::collection::name::is_reserved_name;
use crate::error::{Code, Error, Result};
use crate::multi_raft::fan_out::restore::describe_pending_restore;
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, SHORT_CALL_TIMEOUT, define_rpc_messages,
};
use crate::multi_raft::rpc::router::{GroupRouter, lost_group_advice};
use crate::multi_raft::rpc::transport::{GroupChange, GroupMembership, NodeSelfReport};
use crate::shard::state::directory::{GroupRecord, ReplicaId, ShardDirectory, replica_node_id};

define_rpc_messages! {
    /// Returns the state of a node, and of its replicas by group.
    struct ReportNodeStateCall as "Report" {}
    /// The state of a replica.
    struct ReplicaReport {
        /// Its id.
        id: ReplicaId,
        /// Whether it leads its group.
        is_leader: bool,
        /// The members of the group.
        members: GroupMembership,
        /// The number of its collections, without reserved ones.
        collection_count: u64,
        /// The size of their documents.
        document_bytes: u64,
    }
    /// Transfers the leadership of a group.
    struct TransferLeadershipCall as "HandOver" { to: ReplicaId, }
}

type NodeReport = (NodeSelfReport, BTreeMap<u32, ReplicaReport>);

impl GroupCall for ReportNodeStateCall {
    type Reply = NodeReport;
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<NodeReport> {
        let replicas = context.router.replicas().into_iter().map(|(group, replica)| {
            let shard = &replica.database.shard;
            let members = replica.raft.members();
            let state = shard.snapshot();
            let collection_count =
                state.ids_by_name.keys().filter(|name| !is_reserved_name(name)).count() as u64;
            let document_bytes = state.collections.values().map(|view| view.body_bytes).sum();
            (
                group,
                ReplicaReport {
                    id: replica.id,
                    is_leader: shard.is_leader(),
                    members,
                    collection_count,
                    document_bytes,
                },
            )
        });
        Ok((context.router.transport.self_report(), replicas.collect()))
    }
}

impl GroupCall for TransferLeadershipCall {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        if context.replica.raft.members().caught_up.contains(&self.to) {
            context.replica.raft.apply_change(GroupChange::TransferLeadership(self.to))
        } else {
            Err(Error::new(
                Code::Conflict,
                format!("node {} has not caught up", replica_node_id(self.to)),
            ))
        }
    }
}

/// The state of a cluster.
#[derive(Debug)]
pub struct ClusterSurvey {
    /// The directory from before the nodes were asked.
    pub directory: Arc<ShardDirectory>,
    /// The nodes of the cluster, each with whether it may have replicas.
    pub may_host_replicas_by_node: BTreeMap<u64, bool>,
    /// The nodes whose clocks are known to be wrong.
    pub nodes_with_wrong_clock: BTreeSet<u64>,
    /// The response of each node.
    pub reports: BTreeMap<u64, Result<NodeReport>>,
}

impl GroupRouter {
    /// Asks all nodes for their state.
    pub fn survey(self: &Arc<Self>) -> Result<ClusterSurvey> {
        let directory = self.directory();
        let may_host_replicas_by_node = self.transport.nodes_with_hosting_flag()?;
        let calls: Vec<_> = may_host_replicas_by_node
            .keys()
            .map(|node| (*node, 0, ReportNodeStateCall {}))
            .collect();
        let reports =
            may_host_replicas_by_node.keys().copied().zip(self.call_nodes(&calls)).collect();
        Ok(ClusterSurvey {
            directory,
            may_host_replicas_by_node,
            nodes_with_wrong_clock: self.transport.nodes_with_clock_skew(),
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
    pub fn is_down_and_excluded_from_placement(&self, node: u64) -> bool {
        self.self_report(node).is_none() && self.may_host_replicas_by_node.get(&node) != Some(&true)
    }

    /// Whether a group has a leader that most of its voters follow.
    pub fn has_quorum(&self, group: u32) -> bool {
        self.leader_report(group).is_some_and(|leader| leader.members.has_majority())
    }

    /// The nodes that should have voting replicas of a group other than 0, but do not answer.
    pub fn unresponsive_nodes(&self, group: u32) -> Vec<u64> {
        let replicas = self.directory.groups.get(&group).into_iter().flat_map(|it| &it.replicas);
        replicas
            .copied()
            .map(replica_node_id)
            .filter(|node| self.self_report(*node).is_none())
            .collect()
    }

    /// Whether all replicas of all groups other than 0 vote and have caught up, and none is about to move.
    pub fn are_groups_healthy(&self) -> bool {
        let is_healthy = |group_id: &u32| {
            let all_caught_up =
                |it: &ReplicaReport| it.members.voters.is_subset(&it.members.caught_up);
            self.has_desired_members(*group_id)
                && self.leader_report(*group_id).is_some_and(all_caught_up)
        };
        self.directory.groups.keys().all(is_healthy)
            && self.plan(false).all(|(_, step)| step.receiving_node().is_none())
    }

    /// The report of the replica of `group` on `node`.
    pub fn replica(&self, group: u32, node: u64) -> Option<&ReplicaReport> {
        let report = self.reports.get(&node)?.as_ref().ok()?.1.get(&group)?;
        let is_listed =
            |group_record: &Arc<GroupRecord>| group_record.replica_on(node) == Some(report.id);
        (group == 0 || self.directory.groups.get(&group).is_some_and(is_listed)).then_some(report)
    }

    /// The report of the leader of `group`. A leader that has lost its majority has no replica that has caught up.
    pub fn leader_report(&self, group: u32) -> Option<&ReplicaReport> {
        let replicas = self.reports.keys().filter_map(|node| self.replica(group, *node));
        replicas
            .filter(|replica| replica.is_leader)
            .max_by_key(|replica| replica.members.caught_up.len())
    }

    /// Whether the members of a group are those that the directory wants.
    pub fn has_desired_members(&self, group_id: u32) -> bool {
        let (Some(group), Some(leader)) =
            (self.directory.groups.get(&group_id), self.leader_report(group_id))
        else {
            return false;
        };
        leader.members.has_exactly_voters(&group.replicas)
    }

    /// The input of the planner.
    pub fn layout(&self) -> ClusterLayout {
        let nodes = self.may_host_replicas_by_node.iter().map(|(id, may_have_replicas)| {
            let self_report = self.self_report(*id);
            let node = plan::LayoutNode {
                region: self_report
                    .map(|self_report| self_report.region.clone())
                    .unwrap_or_default(),
                should_host_replicas: *may_have_replicas
                    && !self.directory.policy.draining_nodes.contains(id),
                is_responsive: self_report.is_some(),
                // A drained node was prepared for maintenance, and must not lead.
                is_drained: self_report.is_some_and(|self_report| self_report.is_drained),
                has_wrong_clock: self.nodes_with_wrong_clock.contains(id),
                leads_group_zero: self
                    .replica(0, *id)
                    .is_some_and(|group_zero_replica| group_zero_replica.is_leader),
            };
            (*id, node)
        });
        let groups = self.directory.groups.iter().map(|(id, group)| {
            let leader = self.leader_report(*id);
            let group = plan::LayoutGroup {
                replica_count: group.replication_factor as usize,
                nodes: group.replicas.iter().copied().map(replica_node_id).collect(),
                leader: leader.map(|leader| replica_node_id(leader.id)),
                leader_region: group.leader_region.clone(),
                bytes: leader.map_or(0, |leader| leader.document_bytes),
            };
            (*id, group)
        });
        ClusterLayout { nodes: nodes.collect(), groups: groups.collect() }
    }

    /// The remaining steps. With `should_rebalance`, they include those that balancing would take.
    pub fn plan(
        &self,
        should_rebalance: bool,
    ) -> impl Iterator<Item = (u32, PlacementStep)> + use<> {
        self.layout().plan(should_rebalance || self.directory.policy.is_balancing)
    }

    /// The problems of the groups, each with what solves it.
    pub fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        // Report only the first problem of each group.
        for (group_id, group) in
            self.directory.groups.iter().filter(|(_, group)| group.is_bootstrapped)
        {
            let nodes = || group.replicas.iter().copied().map(replica_node_id);
            let unresponsive_nodes: Vec<String> =
                self.unresponsive_nodes(*group_id).iter().map(u64::to_string).collect();
            if group.awaits_recovery {
                problems.push(format!(
                    "group {group_id} waits for its recovery, so its collections cannot be used: let all remaining nodes rejoin, then run \
                     `blockdb --db URL cluster recover`"
                ));
            } else if let Some(problem) = describe_pending_restore(*group_id, group) {
                problems.push(problem);
            } else if group.is_recovering() && unresponsive_nodes.is_empty() {
                problems.push(format!("group {group_id} is being recovered"));
            } else if self.leader_report(*group_id).is_none() && unresponsive_nodes.is_empty() {
                problems.push(format!(
                    "group {group_id} has no leader yet, although all its nodes respond: wait until its replicas have started and \
                     elected one. A replica that cannot start is listed as a problem of its node"
                ));
            } else if self.leader_report(*group_id).is_none()
                || 2 * unresponsive_nodes.len() >= nodes().count()
            {
                let nodes = BTreeSet::from_iter(nodes());
                let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
                let required_nodes = match &nodes[..] {
                    [only] => format!("node {only}"),
                    _ => format!("more than half of the nodes {}", nodes.join(", ")),
                };
                problems.push(format!(
                    "group {group_id} has no leader with a majority, so its collections cannot be used: {required_nodes} must run. {}",
                    lost_group_advice(*group_id)
                ));
            } else if !unresponsive_nodes.is_empty() {
                let replica_count = nodes().count();
                let running_count = nodes().count() - unresponsive_nodes.len();
                let warning = if 2 * (running_count - 1) > replica_count {
                    ""
                } else {
                    ", and cannot lose another one"
                };
                problems.push(format!(
                    "group {group_id} has {running_count} of {replica_count} replicas that respond{warning}: start node {}",
                    unresponsive_nodes.join(" and node ")
                ));
            } else if group.replicas.len() < group.replication_factor as usize
                && self.plan(false).all(|(step_group_id, _)| step_group_id != *group_id)
            {
                problems.push(format!(
                    "group {group_id} has {} of {} replicas: add a node with `blockdb cluster invite` or `blockdb --db FOLDER serve --join ADDRESS`",
                    group.replicas.len(),
                    group.replication_factor
                ));
            }
        }
        // Add the unfinished removals of nodes, and the problems that the nodes report themselves.
        for node in self
            .directory
            .policy
            .draining_nodes
            .iter()
            .filter(|node| self.may_host_replicas_by_node.contains_key(node))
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
