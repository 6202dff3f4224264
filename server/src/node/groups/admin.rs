//! The calls of operators that concern groups. The leader of group 0 answers them.

use std::sync::Arc;

use blockdb::unstable::node::groups::{
    ClusterSurvey, GroupRouter, MovePhase, NewGroups, PlacementPolicy, ReplicaAllocator,
    replica_node_id,
};
use blockdb::{Code, Error, Result};
use blockdb_proto::cluster::{
    AddGroupsRequest, GroupStatus, GroupsResponse, MoveRequest, PlaceStatus, PlannedStep,
};

use super::GroupManager;

/// The most steps of a plan that are shown.
const STEPS_MAX: usize = 1_000;

impl GroupManager {
    /// Returns the state of all groups, with the placement of `collection`.
    pub async fn status(&self, collection: Option<String>) -> Result<GroupsResponse> {
        let stall_reasons = self.move_stall_reasons.lock().clone();
        self.run_blocking(move |router| {
            collection.iter().try_for_each(|name| router.check_exists(name))?;
            // A survey is the state that all nodes report, with the directory that maps collections to groups.
            let survey = router.survey()?;
            let mut status = groups_status(&survey);
            let other_moving_collections = survey
                .directory
                .moving_collections
                .iter()
                .filter(|name| Some(*name) != collection.as_ref());
            for name in collection.iter().chain(other_moving_collections) {
                let stall_reason = stall_reasons.get(name).cloned().unwrap_or_default();
                status.places.push(PlaceStatus {
                    obstacle: stall_reason,
                    ..placement_status(&survey, name)
                });
            }
            Ok(status)
        })
        .await
    }

    /// Adds groups.
    pub async fn add_groups(&self, request: AddGroupsRequest) -> Result<GroupsResponse> {
        let AddGroupsRequest { count, replicas, lead_in: leader_region, election_ms } = request;
        self.apply_admin_change(None, move |router| {
            router
                .add_groups(&NewGroups {
                    count,
                    replica_count: replicas,
                    leader_region,
                    election_ms,
                })
                .map(drop)
        })
        .await
    }

    /// Begins or cancels a move.
    pub async fn move_collection(&self, request: MoveRequest) -> Result<GroupsResponse> {
        let MoveRequest { collection, group } = request;
        let change = self.apply_admin_change(Some(collection.clone()), move |router| match group {
            Some(group) => router.begin_move(&collection, group),
            None => router.cancel_move(&collection),
        });
        change.await
    }

    /// Begins or ends the balancing of replicas. Nodes whose removal was given up get their shares too.
    pub async fn set_balancing(&self, is_on: bool) -> Result<GroupsResponse> {
        self.require_secondary_groups_if(is_on)?;
        let change = move |policy: &mut PlacementPolicy| {
            policy.is_balancing = is_on;
            if is_on {
                policy.draining_nodes.clear();
            }
        };
        self.apply_admin_change(None, move |router| router.update_placement_policy(change)).await
    }

    /// Sets whether new collections are spread over the groups.
    pub async fn set_spreading(&self, is_on: bool) -> Result<GroupsResponse> {
        self.require_secondary_groups_if(is_on)?;
        self.apply_admin_change(None, move |router| {
            router.update_placement_policy(|policy| policy.spreads_collections = is_on)
        })
        .await
    }

    /// Fails with `conflict` while the node `node` has replicas. They begin to move to other nodes.
    pub async fn decommission(&self, node: u64) -> Result<()> {
        let remaining_groups = if self.has_secondary_groups() {
            self.run_blocking(move |router| ReplicaAllocator::new(router)?.begin_decommission(node))
                .await?
        } else {
            Vec::new()
        };
        self.admin_request_signal.notify_waiters();
        if remaining_groups.is_empty() {
            return Ok(());
        }
        let remaining_groups: Vec<String> = remaining_groups.iter().map(u32::to_string).collect();
        let detail = format!(
            "node {node} is removed when its replicas have moved to other nodes; left are those of group {}",
            remaining_groups.join(", ")
        );
        Err(Error::new(Code::Conflict, detail))
    }

    fn require_secondary_groups_if(&self, is_needed: bool) -> Result<()> {
        if is_needed && !self.has_secondary_groups() {
            Err(Error::new(
                Code::PreconditionFailed,
                "the cluster has only group 0; add others with `blockdb cluster add-groups`",
            ))
        } else {
            Ok(())
        }
    }

    async fn apply_admin_change(
        &self,
        collection: Option<String>,
        change: impl FnOnce(&Arc<GroupRouter>) -> Result<()> + Send + 'static,
    ) -> Result<GroupsResponse> {
        self.run_blocking(change).await?;
        self.admin_request_signal.notify_waiters();
        self.status(collection).await
    }
}

fn groups_status(survey: &ClusterSurvey) -> GroupsResponse {
    let planned_steps = |should_rebalance: bool| -> Vec<PlannedStep> {
        survey
            .plan(should_rebalance)
            .take(STEPS_MAX)
            .map(|(group, step)| PlannedStep { group, step: step.to_string() })
            .collect()
    };
    let (plan, balanced_plan, policy) =
        (planned_steps(false), planned_steps(true), &survey.directory.policy);
    let self_reports =
        survey.reports.iter().filter_map(|(node, report)| Some((*node, &report.as_ref().ok()?.0)));
    let group_ids = std::iter::once(0).chain(survey.directory.groups.keys().copied());
    let groups = group_ids.map(|group_id| {
        let status = group_status(survey, group_id);
        GroupStatus {
            is_complete: status.is_complete && plan.iter().all(|step| step.group != group_id),
            ..status
        }
    });
    GroupsResponse {
        groups: groups.collect(),
        places: Vec::new(),
        plan,
        balanced_plan,
        is_balancing: policy.is_balancing,
        spreads: policy.spreads_collections,
        regions: self_reports
            .filter(|(_, self_report)| !self_report.region.is_empty())
            .map(|(node, self_report)| (node, self_report.region.clone()))
            .collect(),
        problems: survey.problems(),
    }
}

fn group_status(survey: &ClusterSurvey, group_id: u32) -> GroupStatus {
    let leader = survey.leader_report(group_id);
    let group_record = survey.directory.groups.get(&group_id);
    let nodes = |ids: &mut dyn Iterator<Item = &u64>| {
        let mut nodes: Vec<u64> = ids.copied().map(replica_node_id).collect();
        nodes.sort_unstable();
        nodes
    };
    let members = leader.map(|leader| leader.members.clone()).unwrap_or_default();
    // Without a leader it is not known which replicas vote.
    let is_voter = |id: &&u64| leader.is_none() || members.voters.contains(id);
    let (voters, joining) = match group_record {
        Some(group) => (
            nodes(&mut group.replicas.iter().filter(is_voter)),
            nodes(&mut group.replicas.iter().filter(|id| !is_voter(id))),
        ),
        None => (nodes(&mut members.voters.iter()), nodes(&mut members.learners.iter())),
    };
    let is_silent = |node: &u64| survey.self_report(*node).is_none();
    let silent: Vec<u64> = voters.iter().copied().filter(is_silent).collect();
    let is_recovering = group_record.is_some_and(|group| group.is_recovering());
    GroupStatus {
        group: group_id,
        leader: leader.map_or(0, |leader| replica_node_id(leader.id)),
        voters,
        joining,
        leaving: group_record
            .map(|group| nodes(&mut group.leaving_replicas.iter()))
            .unwrap_or_default(),
        is_complete: silent.is_empty()
            && !is_recovering
            // A group `is_founded` once its first replica has become a leader.
            && group_record.map_or(leader.is_some(), |group| {
                group.is_bootstrapped && group.leaving_replicas.is_empty() && survey.has_desired_members(group_id)
            }),
        collections: leader.map_or(0, |leader| leader.collection_count),
        bytes: leader.map_or(0, |leader| leader.document_bytes),
        lead_in: group_record.and_then(|group| group.leader_region.clone()),
        silent,
        is_recovering,
    }
}

fn placement_status(survey: &ClusterSurvey, name: &str) -> PlaceStatus {
    let placement = survey.directory.placements.get(name);
    let moving = placement.and_then(|placement| placement.active_move);
    let phase = moving.map_or("", |moving| match moving.phase {
        MovePhase::Copying => "copying",
        MovePhase::Switching => "switching",
        MovePhase::Cleaning => "cleaning",
        MovePhase::Cancelling | MovePhase::CancellingCopy => "cancelling",
    });
    PlaceStatus {
        collection: name.to_owned(),
        group: survey.directory.group_of(name),
        moves_to: moving
            .filter(|moving| moving.phase != MovePhase::Cleaning)
            .map(|moving| moving.to),
        phase: phase.to_owned(),
        obstacle: String::new(),
        failure: placement.and_then(|placement| placement.failure.clone()).unwrap_or_default(),
    }
}
