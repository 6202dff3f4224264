//! The leader of group 0 records where the replicas of all groups should be, as `plan.rs` decides it. The nodes and
//! the leaders of the groups follow these records (`local_replicas.rs`). So a new leader of group 0 needs nothing but
//! the directory to continue.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::node_state_survey::{ClusterSurvey, ReplicaReport, TransferLeadershipCall};
use super::plan::PlacementStep;
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::router::{GroupRouter, lost_group_advice};
use crate::multi_raft::rpc::transport::GroupMembership;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::state::directory::{
    DirectoryRecord, GroupRecord, PlacementPolicy, replica_node_id,
};

/// Only one group of at least this size gets new replicas at a time, so that copies do not use all of the network.
const LARGE_GROUP_BYTES: u64 = 16 << 20;
/// Number of steps that one round looks at.
const STEPS_PER_ROUND_MAX: usize = 256;

/// Decides which nodes get and lose replicas, from one survey. Its node must lead group 0.
#[derive(Debug)]
pub struct ReplicaAllocator<'a> {
    router: &'a Arc<GroupRouter>,
    /// The state on which it decides.
    pub survey: ClusterSurvey,
}

impl<'a> ReplicaAllocator<'a> {
    /// Asks all nodes for their state.
    pub fn new(router: &'a Arc<GroupRouter>) -> Result<Self> {
        Ok(Self { router, survey: router.survey()? })
    }

    /// Takes the steps that are possible now. Returns whether further ones are waiting.
    pub fn apply_plan(&self) -> Result<bool> {
        let Self { router, survey } = self;
        // Bring the record of each group up to date, and find the groups that are still changing.
        let mut groups: BTreeMap<u32, GroupRecord> = BTreeMap::new();
        let mut changing_groups = BTreeSet::new();
        for (group_id, group) in &survey.directory.groups {
            let updated_group = with_surveyed_progress(survey, *group_id, group);
            if !updated_group.is_bootstrapped
                || updated_group.is_recovering()
                || !survey.has_desired_members(*group_id)
            {
                changing_groups.insert(*group_id);
            }
            groups.insert(*group_id, updated_group);
        }
        // Take each step of the plan that its group can take now.
        let is_large = |group_id: &u32| {
            survey
                .leader_report(*group_id)
                .is_some_and(|leader| leader.document_bytes >= LARGE_GROUP_BYTES)
        };
        let mut is_copying_large = changing_groups.iter().any(is_large);
        let mut has_steps = false;
        let mut transfer_result = Ok(());
        let mut modified_groups = BTreeSet::new();
        // With `false`, the plan balances the replicas only if the policy asks for it.
        for (group_id, step) in survey.plan(false).take(STEPS_PER_ROUND_MAX) {
            has_steps = true;
            let group =
                groups.get_mut(&group_id).expect("the plan has the groups of the directory");
            // A group without a majority keeps its replicas, because their nodes may return.
            let has_quorum = survey.has_quorum(group_id);
            let is_lost = |node: u64| {
                !survey.may_host_replicas_by_node.contains_key(&node)
                    || (has_quorum && survey.is_down_and_excluded_from_placement(node))
            };
            // A change that waits for a lost node would never end.
            let is_urgent = matches!(step, PlacementStep::Move(from, _) | PlacementStep::Remove(from) if is_lost(from));
            let can_change = has_quorum
                && !changing_groups.contains(&group_id)
                && (!modified_groups.contains(&group_id) || matches!(step, PlacementStep::Add(_)));
            let may_copy =
                !is_copying_large || !is_large(&group_id) || modified_groups.contains(&group_id);
            match step {
                PlacementStep::TransferLeadership(to) if can_change => {
                    let target_replica = group.replica_on(to).unwrap_or_default();
                    transfer_result = transfer_result.and(router.call_without_election_wait(
                        group_id,
                        &TransferLeadershipCall { to: target_replica },
                    ));
                }
                PlacementStep::TransferLeadership(_) => continue,
                // `assign_restores` chooses its only replica.
                _ if group.pending_restore().is_some() => continue,
                _ if group.is_bootstrapped && (is_urgent || (can_change && may_copy)) => {
                    apply_step(group, step);
                    is_copying_large |= is_large(&group_id);
                }
                _ => continue,
            }
            modified_groups.insert(group_id);
        }
        // Store the changed groups, and end the balancing if nothing is left to do.
        for (group_id, updated_group) in groups {
            let previous_group = survey.directory.groups.get(&group_id).map(|group| &**group);
            router.replace_group(group_id, previous_group, updated_group)?;
        }
        let is_busy = has_steps || !changing_groups.is_empty();
        let all_reported = survey.reports.iter().all(|(node, report)| {
            report.is_ok() || survey.is_down_and_excluded_from_placement(*node)
        });
        router.update_placement_policy(|policy| {
            policy
                .draining_nodes
                .retain(|node| survey.may_host_replicas_by_node.contains_key(node));
            // An operator may have asked for it after the survey.
            policy.is_balancing &=
                is_busy || !all_reported || !survey.directory.policy.is_balancing;
        })?;
        transfer_result.map(|()| is_busy)
    }

    /// Begins to balance the replicas if a node has none, and would get some. It is new, or has returned.
    pub fn rebalance_to_empty_nodes(&self) -> Result<()> {
        let Self { router, survey } = self;
        let layout = survey.layout();
        let has_no_replicas =
            |node: &u64| layout.groups.values().all(|group| !group.nodes.contains(node));
        let mut targets = survey.plan(true).filter_map(|(_, step)| step.receiving_node());
        if layout.nodes.keys().any(has_no_replicas) && targets.any(|node| has_no_replicas(&node)) {
            router.update_placement_policy(|policy| policy.is_balancing = true)
        } else {
            Ok(())
        }
    }

    /// Chooses a node for each group that waits for its restore and has none, or whose node is gone.
    pub fn assign_restores(&self) -> Result<()> {
        let Self { router, survey } = self;
        let usable_nodes: Vec<u64> = survey.layout().usable_nodes().map(|(node, _)| node).collect();
        for (group_id, group) in &survey.directory.groups {
            let Some(pending_restore) = group.pending_restore() else { continue };
            let needs_node = match group.replicas.first() {
                Some(id) => survey.is_down_and_excluded_from_placement(replica_node_id(*id)),
                None => usable_nodes.len() >= pending_restore.running_nodes_min as usize,
            };
            // The newest directory has the groups that this round has assigned. The leader has group 0 for certain.
            let directory = router.directory();
            let load = |node: &u64| {
                let groups = directory.groups.values().filter(|it| it.replica_on(*node).is_some());
                (groups.count(), *node == router.node_id)
            };
            if let Some(node) = usable_nodes.iter().copied().min_by_key(load).filter(|_| needs_node)
            {
                let mut next = GroupRecord { replicas: Vec::new(), ..GroupRecord::clone(group) };
                next.add_replica(node);
                router.replace_group(*group_id, Some(group), next)?;
            }
        }
        Ok(())
    }

    /// Prepares the removal of a node. Returns the groups whose replicas have to move away from it first. A node that
    /// does not answer has none, unless a group needs it for its majority.
    pub fn begin_decommission(&self, node: u64) -> Result<Vec<u32>> {
        let Self { router, survey } = self;
        let hosted_groups =
            || survey.directory.groups.iter().filter(|(_, group)| group.replica_on(node).is_some());
        if survey.reports.get(&node).is_none_or(Result::is_err) {
            let has_majority = |leader: &ReplicaReport| {
                let GroupMembership { voters, caught_up, .. } = &leader.members;
                let other_caught_up_voters =
                    voters.intersection(caught_up).filter(|id| replica_node_id(**id) != node);
                2 * other_caught_up_voters.count() > voters.len()
            };
            let needs_this_node = |(group_id, group): &(&u32, &Arc<GroupRecord>)| {
                let has_data = group.is_bootstrapped && group.pending_restore().is_none();
                has_data && !survey.leader_report(**group_id).is_some_and(has_majority)
            };
            return match hosted_groups().find(needs_this_node) {
                None => Ok(Vec::new()),
                Some((group_id, _)) => Err(Error::new(
                    Code::PreconditionFailed,
                    format!(
                        "node {node} has a replica of group {group_id}, which has no majority without it: start its nodes first. {}",
                        lost_group_advice(*group_id)
                    ),
                )),
            };
        }
        let layout = survey.layout();
        let other_node_count = layout
            .nodes
            .iter()
            .filter(|(node_id, other)| **node_id != node && other.should_host_replicas)
            .count();
        let keeps_replica =
            |group: &GroupRecord| group.replicas.iter().any(|id| replica_node_id(*id) == node);
        if let Some((group_id, group)) = hosted_groups()
            .find(|(_, group)| keeps_replica(group) && group.replicas.len() > other_node_count)
        {
            return Err(Error::new(
                Code::PreconditionFailed,
                format!(
                    "group {group_id} has {} replicas, and only {other_node_count} nodes would be left for them: add a node first",
                    group.replicas.len()
                ),
            ));
        }
        router.update_placement_policy(|policy| policy.draining_nodes.extend([node]))?;
        Ok(hosted_groups().map(|(group_id, _)| *group_id).collect())
    }
}

impl GroupRouter {
    /// Records the next state of a group, if it differs. Fails with `conflict` if the group is not `expected` any
    /// more.
    pub(in crate::multi_raft) fn replace_group(
        &self,
        group_id: u32,
        expected: Option<&GroupRecord>,
        next: GroupRecord,
    ) -> Result<()> {
        if expected == Some(&next) {
            return Ok(());
        }
        let admin_op = AdminOp::begin(&self.group_zero_database.shard)?;
        let directory = self.directory();
        let is_id_taken = expected.is_none() && group_id <= directory.last_group_number;
        if is_id_taken || directory.groups.get(&group_id).map(|group| &**group) != expected {
            return Err(Error::new(
                Code::Conflict,
                format!("group {group_id} was changed meanwhile; try again"),
            ));
        }
        DirectoryRecord::Group(group_id, next).commit(&admin_op)
    }

    /// Changes the placement goals that operators have set. This node must lead group 0.
    pub fn update_placement_policy(&self, change: impl Fn(&mut PlacementPolicy)) -> Result<()> {
        let changed_policy = || {
            let current_policy = self.directory().policy.clone();
            let mut next = current_policy.clone();
            change(&mut next);
            (next != current_policy).then_some(next)
        };
        // Most calls change nothing, and must not wait for other administrative operations.
        if changed_policy().is_none() {
            return Ok(());
        }
        let admin_op = AdminOp::begin(&self.group_zero_database.shard)?;
        changed_policy().map_or(Ok(()), |next| DirectoryRecord::Policy(next).commit(&admin_op))
    }
}

/// Returns the record of a group, updated with the progress that the survey shows.
fn with_surveyed_progress(
    survey: &ClusterSurvey,
    group_id: u32,
    group: &GroupRecord,
) -> GroupRecord {
    let mut next = group.clone();
    let leader = survey.leader_report(group_id);
    next.is_bootstrapped |= leader.is_some();
    let is_member = |id: &u64| survey.may_host_replicas_by_node.contains_key(&replica_node_id(*id));
    if survey.has_desired_members(group_id) {
        // These are the replicas that are removed as soon as all others vote.
        next.leaving_replicas.clear();
    } else if !next.is_bootstrapped && !next.replicas.iter().any(is_member) {
        // It has no data yet, so another node can begin it.
        next.replicas.clear();
        if let Some((node, _)) = survey.layout().usable_nodes().next() {
            next.add_replica(node);
        }
    } else if let Some(leader) = leader.filter(|_| !next.replicas.iter().any(is_member)) {
        // A node has recovered the cluster alone while its replica was leaving.
        next.leaving_replicas.retain(|id| *id != leader.id);
        next.replicas.push(leader.id);
    }
    next
}

/// Changes the replicas of a group. A node whose earlier replica is still leaving gets a new one in a later round.
fn apply_step(group: &mut GroupRecord, step: PlacementStep) {
    if let Some(to) = step.receiving_node()
        && group.replica_on(to).is_none()
    {
        group.add_replica(to);
    }
    if let PlacementStep::Remove(from) | PlacementStep::Move(from, _) = step
        && group.replicas.len() > 1
    {
        group.remove_replica(from);
    }
}
