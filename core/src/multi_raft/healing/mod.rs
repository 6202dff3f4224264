//! A cluster replaces nodes that stay silent. The leader of group 0 records such a node as *gone*, and everything else
//! follows from this record:
//!
//! ```text
//!   silent ──▶ gone ──┬─▶ the plan moves its replicas to other nodes (`placement/plan.rs`)
//!                     └─▶ it loses its vote in group 0 ──▶ a light node copies group 0, and gets the vote
//! ```
//!
//! A gone node stays a member, and each step is an ordinary change of a Raft group. So a wrong guess costs only
//! copies: a node that returns is noted as present, catches up, and gets a vote and replicas like a new one. Only an
//! operator removes a node.
//!
//! The silence is measured by the leader's monotonic clock, and begins again with each leader. `actions.rs` has the
//! rules.

mod actions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use self::actions::{HealingAction, ObservedCluster, ObservedNode};
use crate::error::{Code, Error, Result};
use crate::multi_raft::placement::node_state_survey::ClusterSurvey;
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, SHORT_CALL_TIMEOUT, define_rpc_messages,
};
use crate::multi_raft::rpc::router::{GroupRouter, HostedReplica};
use crate::multi_raft::rpc::transport::{GroupChange, GroupMembership};
use crate::raft::membership::add_node::GROUP_0_VOTERS_MAX;
use crate::raft::membership::node_records::{self, NodeAbsence, NodeRecord, NodeRole};

define_rpc_messages! {
    /// Records that a node is drained for maintenance.
    struct AnnounceMaintenanceCall as "Announce" { node: u64, }
    /// Whether the replica of a node has all collections of its group.
    struct IsFullReplicaCall as "IsWhole" {}
}

impl GroupCall for AnnounceMaintenanceCall {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        let set_maintenance =
            |record: &mut NodeRecord| record.absence = Some(NodeAbsence::Maintenance);
        node_records::update(context.database(), self.node, set_maintenance)
    }
}

impl GroupCall for IsFullReplicaCall {
    type Reply = bool;
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<bool> {
        // Only a light replica, which stores just the system collection, has this catalog.
        Ok(context.shard().current_state().light_replica_catalog.is_none())
    }
}

impl GroupRouter {
    /// Tells the cluster that this node is about to stop for maintenance, so that it is not replaced.
    pub fn announce_maintenance(self: &Arc<Self>) -> Result<()> {
        self.call(0, &AnnounceMaintenanceCall { node: self.node_id })
    }

    fn group_zero_replica(&self) -> Result<Arc<HostedReplica>> {
        self.replica(0).ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))
    }
}

impl HealingAction {
    fn apply(self, router: &Arc<GroupRouter>, node_id: u64) -> Result<()> {
        let update_record = |change: &dyn Fn(&mut NodeRecord)| {
            node_records::update(&router.group_zero_database, node_id, change)
        };
        match self {
            HealingAction::SetAbsence(absence) => update_record(&|record| record.absence = absence),
            HealingAction::Demote => {
                router.group_zero_replica()?.raft.apply_change(GroupChange::Demote(node_id))
            }
            HealingAction::StartFullCopy => {
                update_record(&|record| record.role = NodeRole::Promoting)
            }
            HealingAction::MakeVoter if router.call_node(node_id, 0, &IsFullReplicaCall {})? => {
                update_record(&|record| record.role = NodeRole::Voter)
            }
            HealingAction::MakeVoter => Ok(()),
        }
    }
}

/// Watches the nodes while its own node leads group 0.
#[derive(Debug, Default)]
pub struct SilentNodeReplacer {
    /// When each silent node was first missed, in monotonic microseconds.
    silent_since_us: BTreeMap<u64, u64>,
    /// What the cluster does about silent nodes, or why it does nothing.
    pub problems: Vec<String>,
}

impl SilentNodeReplacer {
    /// Takes the steps that are due. A node is replaced after it was silent for `replace_after`, and never without
    /// one. Must be called every few seconds. After an error, the next round tries again.
    pub fn run_once(
        &mut self,
        router: &Arc<GroupRouter>,
        replace_after: Option<Duration>,
    ) -> Result<()> {
        let members = router.group_zero_replica()?.raft.members();
        if !router.group_zero_database.shard.is_leader() || !members.has_majority() {
            *self = SilentNodeReplacer::default();
            return Ok(());
        }
        // The records are read first. So a response from before a node was drained cannot end its maintenance.
        let records = node_records::load_for_applied_members(&router.group_zero_database)?;
        let is_healthy = |(node_id, record): (&u64, &NodeRecord)| {
            members.caught_up.contains(node_id) && record.absence.is_none()
        };
        let has_role = |role: NodeRole| records.values().any(|record| record.role == role);
        let may_promote_light = has_role(NodeRole::Promoting)
            || (has_role(NodeRole::Light) && members.voters.len() < GROUP_0_VOTERS_MAX);
        if records.iter().all(is_healthy) && !may_promote_light {
            *self = SilentNodeReplacer::default();
            return Ok(());
        }
        let survey = router.survey()?;
        let nodes = self.observe_nodes(records, &members, &survey, router.now_us());
        let cluster = ObservedCluster {
            nodes,
            are_groups_healthy: survey.are_groups_healthy(),
            replace_after,
        };
        self.problems = cluster.problems();
        let results =
            cluster.actions().into_iter().map(|(node, action)| action.apply(router, node));
        results.fold(Ok(()), Result::and)
    }

    fn observe_nodes(
        &mut self,
        records: BTreeMap<u64, NodeRecord>,
        members: &GroupMembership,
        survey: &ClusterSurvey,
        now_us: u64,
    ) -> BTreeMap<u64, ObservedNode> {
        // A node that follows the log still runs, even if it has missed the survey.
        let is_silent =
            |node: &u64| survey.self_report(*node).is_none() && !members.caught_up.contains(node);
        let with_silent_since =
            |node: &u64| (*node, self.silent_since_us.get(node).copied().unwrap_or(now_us));
        self.silent_since_us =
            records.keys().filter(|node| is_silent(node)).map(with_silent_since).collect();
        let observe_node = |(node_id, record): (u64, NodeRecord)| {
            let since_us = self.silent_since_us.get(&node_id);
            let observed_node = ObservedNode {
                record,
                is_voter: members.voters.contains(&node_id),
                silent_for: since_us.map(|since_us| Duration::from_micros(now_us - since_us)),
                is_drained: survey.self_report(node_id).map(|report| report.is_drained),
            };
            (node_id, observed_node)
        };
        records.into_iter().map(observe_node).collect()
    }
}
