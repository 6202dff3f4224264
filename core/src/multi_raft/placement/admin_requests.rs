//! The requests of operators to add groups and to move collections. The leader of group 0 records each in the
//! directory, and `allocator.rs` and `collection_mover.rs` carry it out.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::collection_mover::GetDescriptorCall;
use super::plan::{self, PlacementStep, REPLICAS_PER_NODE_MAX};
use crate::collection::name::{is_reserved_name, validate_collection_name};
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::router::{GroupRouter, lost_group_advice};
use crate::shard::placement::move_steps::check_indexes_ready;
use crate::shard::state::directory::{CollectionMove, GroupRecord, MovePhase, Placement};

/// The number of replicas of a group, unless the operator names another one.
pub(in crate::multi_raft) const REPLICAS_DEFAULT: u32 = 3;
/// The most replicas of one group.
const REPLICAS_MAX: u32 = 7;
/// The shortest and the longest time without a heartbeat until an election, in milliseconds.
const ELECTION_MS_RANGE: std::ops::RangeInclusive<u32> = 100..=60_000;

/// The groups that an operator adds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewGroups {
    /// How many.
    pub count: u32,
    /// The number of replicas of each. By default 3, or as many as there are nodes.
    pub replica_count: Option<u32>,
    /// The region in which each should have its leader.
    pub leader_region: Option<String>,
    /// See [`GroupRecord::election_ms`].
    pub election_ms: Option<u32>,
}

impl GroupRouter {
    /// Records new groups, and returns their numbers. They can be used as soon as they are bootstrapped.
    pub fn add_groups(self: &Arc<Self>, request: &NewGroups) -> Result<Vec<u32>> {
        let survey = self.survey()?;
        // A node that is known to be down blocks only the first groups.
        let must_respond = |node: u64| {
            survey.directory.groups.is_empty() || !survey.is_down_and_excluded_from_placement(node)
        };
        for (node, report) in survey.reports.iter().filter(|(node, _)| must_respond(**node)) {
            if let Err(error) = report {
                let detail = format!("all nodes must run; node {node}: {}", error.detail());
                return Err(Error::new(Code::PreconditionFailed, detail));
            }
        }
        let mut layout = survey.layout();
        let replica_count = check_new_groups(request, &layout)?;
        let first_group_id = survey.directory.last_group_number + 1;
        let group_ids: Vec<u32> = (first_group_id..first_group_id + request.count).collect();
        let planned_group = plan::LayoutGroup {
            replica_count: replica_count as usize,
            leader_region: request.leader_region.clone(),
            ..plan::LayoutGroup::default()
        };
        layout.groups.extend(group_ids.iter().map(|group_id| (*group_id, planned_group.clone())));
        let mut replicas = BTreeMap::<u32, Vec<u64>>::new();
        // `false` leaves out the steps that only balance the load.
        for (group_id, step) in layout.plan(false) {
            if let PlacementStep::Add(node) = step {
                replicas.entry(group_id).or_default().push(node);
            }
        }
        for (offset, group_id) in group_ids.iter().enumerate() {
            let nodes = replicas
                .get(group_id)
                .ok_or_else(|| Error::invalid("no node has room for another replica"))?;
            let mut group = GroupRecord {
                replication_factor: replica_count,
                leader_region: request.leader_region.clone(),
                election_ms: request.election_ms,
                ..GroupRecord::default()
            };
            // The first replica becomes the leader, so the nodes take turns. This one leads group 0 already.
            let first_node_index = nodes
                .iter()
                .position(|node| *node == self.node_id)
                .map_or(0, |local_index| local_index + 1);
            let rotated_nodes =
                nodes.iter().cycle().skip(first_node_index + offset).take(nodes.len());
            let bootstrap_node =
                rotated_nodes.min_by_key(|node| survey.nodes_with_wrong_clock.contains(node));
            group.add_replica(*bootstrap_node.expect("the plan has given the group a node"));
            self.replace_group(*group_id, None, group)?;
        }
        Ok(group_ids)
    }

    /// Records that the collection `name` moves to the group `target_group`. Does nothing if it is there, or on its way.
    pub fn begin_move(self: &Arc<Self>, name: &str, target_group: u32) -> Result<()> {
        // Check that the collection may move, and that the target group exists.
        validate_collection_name(name)?;
        if is_reserved_name(name) {
            return Err(Error::invalid(format!(
                "collection {name:?} belongs to the database, and cannot move"
            )));
        }
        if !self.directory().bootstrapped_groups().contains(&target_group) {
            return Err(Error::new(
                Code::NotFound,
                format!("the cluster has no group {target_group}; see `blockdb cluster groups`"),
            ));
        }
        // Complete an earlier move that has settled. One that is still running excludes a different
        // move.
        let source_group = self.locate_collection_group(name)?;
        let mut current_placement = self.directory().placements.get(name).cloned();
        if current_placement.as_ref().is_some_and(|placement| {
            placement.active_move.is_some() && placement.is_settled_in_group()
        }) && source_group != target_group
        {
            current_placement = self.run_next_move_step(name)?;
        }
        match current_placement
            .as_ref()
            .filter(|placement| !placement.is_settled_in_group())
            .and_then(|placement| placement.active_move)
        {
            Some(active_move)
                if active_move.to == target_group
                    && matches!(active_move.phase, MovePhase::Copying | MovePhase::Switching) =>
            {
                return Ok(());
            }
            Some(active_move) => return Err(already_moving_error(name, active_move.to)),
            None => {}
        }
        // Check that both groups and the indexes of the collection are ready.
        let descriptor = match current_placement.as_ref().filter(|_| source_group != 0) {
            Some(placement) => self.call(source_group, &GetDescriptorCall { id: placement.id })?,
            None => (*self.group_zero_database.shard.snapshot().by_name(name)?.descriptor).clone(),
        };
        if source_group == target_group {
            return Ok(());
        }
        let is_recovering =
            |group: &u32| self.directory().groups.get(group).is_some_and(|it| it.is_recovering());
        if let Some(group) = [source_group, target_group].into_iter().find(is_recovering) {
            let detail = format!("group {group} is being recovered; try again in a moment");
            return Err(Error::new(Code::Conflict, detail));
        }
        self.find_leader(target_group)
            .map_err(|error| error.note("the collection stays where it is"))?;
        // The target has built no indexes yet, so only those of the source are checked.
        check_indexes_ready(&descriptor, &descriptor)
            .map_err(|error| error.note("move it when the index is ready"))?;
        // Record the move in the directory, unless the entry has changed meanwhile. `replace_placement` assigns the
        // fencing token.
        let placement = Placement {
            id: descriptor.id,
            log_generation: descriptor.log_generation(),
            has_personal_keys: descriptor.settings.personal_keys,
            group: source_group,
            fencing_token: 0,
            active_move: Some(CollectionMove {
                from: source_group,
                to: target_group,
                phase: MovePhase::Copying,
            }),
            failure: None,
        };
        let is_idle = current_placement.as_ref().is_none_or(|placement| {
            placement.active_move.is_none() && placement.group == source_group
        });
        if is_idle && self.replace_placement(name, current_placement.as_ref(), placement)? {
            Ok(())
        } else {
            Err(already_moving_error(name, target_group))
        }
    }

    /// Fails with `collection_not_found` if group 0 lacks the collection `name`, and the directory names no
    /// other group.
    pub fn check_exists(&self, name: &str) -> Result<()> {
        match self.group_zero_database.shard.current_state().by_name(name) {
            Err(error) if error.code() == Code::CollectionNotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Cancels the move of the collection `name`, if its target is still copying it.
    pub fn cancel_move(&self, name: &str) -> Result<()> {
        let placement = self.directory().placements.get(name).cloned();
        let copying = placement.as_ref().and_then(|placement| {
            Some((placement, placement.active_move.filter(|it| it.phase == MovePhase::Copying)?))
        });
        let too_late_error = || {
            Error::new(
                Code::PreconditionFailed,
                format!("collection {name:?} is not being copied to another group"),
            )
        };
        let switching =
            placement.as_ref().filter(|it| it.is_switching()).and_then(|it| it.active_move);
        if let Some(CollectionMove { to, .. }) = switching.filter(|it| it.to != 0) {
            let reason = format!("only group {to} knows whether it has taken over");
            return Err(too_late_error().note(format!("{reason}. {}", lost_group_advice(to))));
        }
        let (placement, active_move) = copying.ok_or_else(too_late_error)?;
        let withdrawn_move =
            Some(CollectionMove { phase: MovePhase::CancellingCopy, ..active_move });
        let next = Placement {
            active_move: withdrawn_move,
            failure: Some("it was cancelled".to_owned()),
            ..placement.clone()
        };
        if self.replace_placement(name, Some(placement), next)? {
            Ok(())
        } else {
            Err(too_late_error())
        }
    }

    /// Moves a new collection to the working group with the fewest collections.
    pub(in crate::multi_raft) fn place_new_collection(self: &Arc<Self>, name: &str) -> Result<()> {
        let survey = self.survey()?;
        let directory = self.directory();
        let is_available =
            |it: &u32| survey.has_quorum(*it) && !directory.groups[it].is_recovering();
        let available = directory.bootstrapped_groups().into_iter().skip(1).filter(is_available);
        let mut counts: BTreeMap<u32, usize> = available.map(|group| (group, 0)).collect();
        for placement in directory.placements.values() {
            counts
                .entry(placement.active_move.map_or(placement.group, |active_move| active_move.to))
                .and_modify(|count| *count += 1);
        }
        let Some((target_group, _)) = counts.into_iter().min_by_key(|(_, count)| *count) else {
            return Ok(());
        };
        self.begin_move(name, target_group)?;
        // The caller is about to write. After a failed step the mover continues, and reports what is in the way.
        while self.run_next_move_step(name).is_ok_and(|placement| {
            placement.is_some_and(|placement| !placement.is_settled_in_group())
        }) {}
        Ok(())
    }
}

fn already_moving_error(name: &str, to: u32) -> Error {
    Error::new(
        Code::Conflict,
        format!("collection {name:?} is moving to group {to}; wait for the end of this move"),
    )
}

/// Checks that the nodes can have new groups. Returns the number of replicas of each.
fn check_new_groups(request: &NewGroups, layout: &plan::ClusterLayout) -> Result<u32> {
    let nodes: Vec<&plan::LayoutNode> =
        layout.nodes.values().filter(|node| node.should_host_replicas).collect();
    let replica_count = request.replica_count.unwrap_or(REPLICAS_DEFAULT);
    let replicas_max = REPLICAS_MAX.min(nodes.len() as u32);
    if request.replica_count.is_some_and(|replicas| !(1..=replicas_max).contains(&replicas)) {
        return Err(Error::invalid(format!(
            "a group of this cluster can have 1 to {replicas_max} replicas, not {replica_count}"
        )));
    }
    let used_replica_count: usize =
        layout.groups.values().map(|group| group.replica_count.min(nodes.len())).sum();
    let new_group_capacity = (nodes.len() * REPLICAS_PER_NODE_MAX)
        .saturating_sub(used_replica_count)
        / (replica_count as usize).min(nodes.len()).max(1);
    if !(1..=new_group_capacity).contains(&(request.count as usize)) {
        return Err(Error::invalid(format!(
            "the nodes have room for {new_group_capacity} more groups, not {}: each node has at most {REPLICAS_PER_NODE_MAX} replicas",
            request.count
        )));
    }
    if let Some(region) = request
        .leader_region
        .as_ref()
        .filter(|region| nodes.iter().all(|node| node.region != **region))
    {
        return Err(Error::invalid(format!(
            "no node is in the region {region:?}; start one with `serve --region {region}`"
        )));
    }
    match request.election_ms.filter(|election_ms| !ELECTION_MS_RANGE.contains(election_ms)) {
        Some(invalid_ms) => Err(Error::invalid(format!(
            "election_ms must be between 100 and 60000, not {invalid_ms}"
        ))),
        None => Ok(replica_count),
    }
}
