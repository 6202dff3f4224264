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
use crate::raft::membership::add_node::VOTERS_MAX;
use crate::raft::membership::node_records::{self, NodeAbsence, NodeRecord, NodeRole};
use crate::sharding::placement::survey::ClusterSurvey;
use crate::sharding::rpc::calls::{CallContext, GroupCall, SHORT_CALL_TIMEOUT, messages};
use crate::sharding::rpc::router::{GroupRouter, HostedReplica};
use crate::sharding::rpc::transport::{GroupChange, GroupMembership};

messages! {
    /// Records that a node is drained for maintenance.
    struct Announce { node: u64, }
    /// Whether the replica of a node has all collections of its group.
    /// Nodes also infer the level of an earlier program from this call (`raft/peer/feature_level.rs`).
    struct IsWhole {}
}

impl GroupCall for Announce {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        let set_maintenance =
            |record: &mut NodeRecord| record.absence = Some(NodeAbsence::Maintenance);
        node_records::update(context.database(), self.node, set_maintenance)
    }
}

impl GroupCall for IsWhole {
    type Reply = bool;
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<bool> {
        Ok(context.shard().current().light_catalog.is_none())
    }
}

impl GroupRouter {
    /// Tells the cluster that this node is about to stop for maintenance, so that it is not replaced.
    pub fn announce_maintenance(self: &Arc<Self>) -> Result<()> {
        match self.call(0, &Announce { node: self.node }) {
            // A leader of an earlier version replaces no nodes.
            Err(error) if error.code() == Code::Unsupported => Ok(()),
            result => result,
        }
    }

    fn root_replica(&self) -> Result<Arc<HostedReplica>> {
        self.replica(0).ok_or_else(|| Error::new(Code::Closed, "the node has stopped"))
    }
}

impl HealingAction {
    fn apply(self, router: &Arc<GroupRouter>, node_id: u64) -> Result<()> {
        let change =
            |change: &dyn Fn(&mut NodeRecord)| node_records::update(&router.root, node_id, change);
        match self {
            HealingAction::SetAbsence(absence) => change(&|record| record.absence = absence),
            HealingAction::Demote => {
                router.root_replica()?.raft.change(GroupChange::Demote(node_id))
            }
            HealingAction::StartFullCopy => change(&|record| record.role = NodeRole::Promoting),
            HealingAction::MakeVoter if router.call_at(node_id, 0, &IsWhole {})? => {
                change(&|record| record.role = NodeRole::Voter)
            }
            HealingAction::MakeVoter => Ok(()),
        }
    }
}

/// Watches the nodes while its own node leads group 0.
#[derive(Debug, Default)]
pub struct Healer {
    /// When each silent node was first missed, in monotonic microseconds.
    silent_since_us: BTreeMap<u64, u64>,
    /// What the cluster does about silent nodes, or why it does nothing.
    pub problems: Vec<String>,
}

impl Healer {
    /// Takes the steps that are due. A node is replaced after it was silent for `replace_after`, and never without
    /// one. Must be called every few seconds. After an error, the next round tries again.
    pub fn run_once(
        &mut self,
        router: &Arc<GroupRouter>,
        replace_after: Option<Duration>,
    ) -> Result<()> {
        let members = router.root_replica()?.raft.members();
        if !router.root.shard.is_leader() || !members.has_majority() {
            *self = Healer::default();
            return Ok(());
        }
        // The records are read first. So a response from before a node was drained cannot end its maintenance.
        let records = node_records::for_applied_members(&router.root)?;
        let is_healthy = |(node_id, record): (&u64, &NodeRecord)| {
            members.caught_up.contains(node_id) && record.absence.is_none()
        };
        let has_role = |role: NodeRole| records.values().any(|record| record.role == role);
        let may_promote_light = has_role(NodeRole::Promoting)
            || (has_role(NodeRole::Light) && members.voters.len() < VOTERS_MAX);
        if records.iter().all(is_healthy) && !may_promote_light {
            *self = Healer::default();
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
        let applied =
            cluster.actions().into_iter().map(|(node, action)| action.apply(router, node));
        applied.fold(Ok(()), Result::and)
    }

    fn observe_nodes(
        &mut self,
        records: BTreeMap<u64, NodeRecord>,
        members: &GroupMembership,
        survey: &ClusterSurvey,
        now_us: u64,
    ) -> BTreeMap<u64, ObservedNode> {
        // A node of an earlier version may follow the log without knowing the request of the survey.
        let is_silent =
            |node: &u64| survey.self_report(*node).is_none() && !members.caught_up.contains(node);
        let since = |node: &u64| (*node, self.silent_since_us.get(node).copied().unwrap_or(now_us));
        self.silent_since_us = records.keys().filter(|node| is_silent(node)).map(since).collect();
        let state = |(node_id, record): (u64, NodeRecord)| {
            let since_us = self.silent_since_us.get(&node_id);
            let state = ObservedNode {
                record,
                is_voter: members.voters.contains(&node_id),
                silent_for: since_us.map(|since_us| Duration::from_micros(now_us - since_us)),
                is_drained: survey.self_report(node_id).map(|report| report.is_drained),
            };
            (node_id, state)
        };
        records.into_iter().map(state).collect()
    }
}
