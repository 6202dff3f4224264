//! Corrects a recovered directory by what the further groups have. The directory records which group has
//! each collection. The node that has continued group 0 may have missed that groups were added, and that
//! collections were created, moved or dropped. So several groups can have a copy of one collection, and
//! `copy_choice.rs` decides which copies continue.
//!
//! This happens before a waiting group is recovered. So the directory is right when this group follows it
//! (`reconcile.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::copy_choice::{CollectionCopy, CopyCandidate, CopyChoice, DeletedCopy};
use super::loss_assessment::RecoveryPlan;
use crate::collection::CollectionId;
use crate::database::GROUPS_FOLDER;
use crate::database::recovery::SHARD_NUMBER;
use crate::disk::if_exists::list_if_exists;
use crate::error::{Code, Error, Result};
use crate::multi_raft::placement::admin_requests::REPLICAS_DEFAULT;
use crate::multi_raft::placement::collection_mover::ResumeWritesCall;
use crate::multi_raft::placement::node_state_survey::ClusterSurvey;
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::GroupRouter;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::placement::move_steps::{MoveSource, MoveToken};
use crate::shard::restart_point::{ParentDatabase, RestartPoint};
use crate::shard::state::directory::{DirectoryRecord, GroupRecord, Placement};

define_rpc_messages! {
    /// Lists a group as waiting for its recovery, unless the directory has a record of it.
    struct RegisterWaitingGroupCall as "Enlist" { group: u32, }
    /// Returns the copies that a running group has.
    struct ListCollectionCopiesCall as "Copies" {}
    /// Deletes a copy, unless it has more than `records_max` records.
    struct AbandonCopyCall as "Abandon" { token: MoveToken, records_max: u64, }
}

impl GroupCall for RegisterWaitingGroupCall {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        let admin_op = AdminOp::begin(context.shard())?;
        let state = context.shard().snapshot();
        let key = DirectoryRecord::group_key(self.group);
        if state.collections[&state.system_collection_id].get(key.as_bytes(), None)?.is_some() {
            return Ok(());
        }
        let replica_count = REPLICAS_DEFAULT;
        // The group has had a leader, so it has data.
        let group = GroupRecord {
            replication_factor: replica_count,
            is_bootstrapped: true,
            awaits_recovery: true,
            ..GroupRecord::default()
        };
        DirectoryRecord::Group(self.group, group).commit(&admin_op)
    }
}

impl GroupCall for ListCollectionCopiesCall {
    type Reply = Vec<CollectionCopy>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        context.linearizable_read(|| {
            Ok(CollectionCopy::list(context.shard().env.group_id, &context.shard().snapshot()))
        })
    }
}

impl GroupCall for AbandonCopyCall {
    type Reply = ();

    fn handle(&self, context: &CallContext<'_>) -> Result<()> {
        MoveSource(context.shard()).abandon(self.token, self.records_max)
    }
}

impl GroupRouter {
    /// Reports the groups of which this node has kept a replica, and which the recovered group 0 lacks. Must succeed
    /// once after each start.
    pub fn register_unknown_groups(self: &Arc<Self>) -> Result<()> {
        let env = &self.group_zero_database.shard.env;
        let state = self.group_zero_database.shard.snapshot();
        if state.collections[&state.system_collection_id].descriptor.recovery_leaf_seq.is_none() {
            return Ok(());
        }
        let vfs = &*env.host.vfs;
        let directory = self.directory();
        let folders = list_if_exists(vfs, &env.dir.join(GROUPS_FOLDER))?;
        let groups = folders.iter().filter_map(|it| it.name.parse::<u32>().ok());
        for group in groups.filter(|group| !directory.groups.contains_key(group)) {
            // The folder may have an incomplete copy, or a group of another database.
            let expected_parent =
                Some(ParentDatabase { database_id: env.system_collection_id, group });
            let stored_restart_point =
                RestartPoint::load(vfs, &self.group_zero_database.group_dir(group), SHARD_NUMBER)?;
            if stored_restart_point.is_some_and(|(_, restart_point)| {
                restart_point.member_state.is_some()
                    && restart_point.parent_database == expected_parent
            }) {
                self.call(0, &RegisterWaitingGroupCall { group })?;
            }
        }
        Ok(())
    }
}

impl RecoveryPlan {
    /// Compares the copies `group_copies` of this waiting group, and the placements that name this group, with all
    /// other copies.
    pub(super) fn choose_copies(
        &self,
        router: &Arc<GroupRouter>,
        survey: &ClusterSurvey,
        group_copies: &[CollectionCopy],
    ) -> Result<Vec<CopyChoice>> {
        let group = self.group;
        let directory = &survey.directory;
        let restore_generation = router.group_zero_database.restore_generation();
        let placed_here =
            directory.placements.iter().filter(|(_, placement)| placement.group == group);
        let names = group_copies.iter().map(|it| &it.name).chain(placed_here.map(|(name, _)| name));
        let mut candidates: BTreeMap<String, Vec<CopyCandidate>> =
            names.map(|name| (name.clone(), Vec::new())).collect();
        let mut add_and_choose = |copies: Vec<CollectionCopy>,
                                  is_group_running: bool|
         -> Vec<CopyChoice> {
            for copy in copies {
                if let Some(same_name) = candidates.get_mut(&copy.name) {
                    same_name.push(CopyCandidate::new(copy, is_group_running, restore_generation));
                }
            }
            let choices = candidates.iter();
            choices
                .map(|(name, same_name_candidates)| {
                    CopyChoice::new(name, directory.placements.get(name), same_name_candidates)
                })
                .collect()
        };

        let mut waiting_copies = group_copies.to_vec();
        let mut running_groups = Vec::new();
        for other_group in directory
            .bootstrapped_groups()
            .into_iter()
            .skip(1)
            .filter(|other_group| *other_group != group)
        {
            if directory.groups[&other_group].awaits_recovery {
                let plan = Self::query_nodes(router, survey, other_group)?;
                waiting_copies
                    .extend(plan.best_replica().into_iter().flat_map(|(_, it)| it.copies.clone()));
            } else {
                running_groups.push(other_group);
            }
        }
        add_and_choose(waiting_copies, false);
        let choices = add_and_choose(router.call(0, &ListCollectionCopiesCall {})?, true);
        // The groups that were just recovered may still be starting, so they are only asked if their copies can
        // matter.
        if choices.iter().all(CopyChoice::changes_nothing) {
            return Ok(choices);
        }
        let reason = "its collections must be compared with those of the waiting groups";
        let copies = router
            .broadcast_to_leaders(&running_groups, &ListCollectionCopiesCall {})
            .map_err(|error| error.note(reason))?;
        Ok(add_and_choose(copies.concat(), true))
    }
}

impl CopyChoice {
    /// Carries out this choice. The waiting groups delete their copies when they are recovered. Without
    /// `accepts_loss`, this fails if a copy has got new records since the choice. It can be repeated after a
    /// crash, with a new choice.
    pub(super) fn execute(&self, router: &Arc<GroupRouter>, accepts_loss: bool) -> Result<()> {
        let CopyChoice { name, placement: old_placement, .. } = self;
        let conflict_message =
            || format!("the group of collection {name:?} has changed meanwhile; try again");
        let correct_placement = |old_placement: Option<&Placement>, next| {
            let is_replaced = router.replace_placement(name, old_placement, next)?;
            is_replaced.then_some(()).ok_or_else(|| Error::new(Code::Conflict, conflict_message()))
        };
        // The placement comes first, so that no client finds the name free in between.
        if let Some(next) = self.next_placement() {
            correct_placement(old_placement.as_ref(), next)?;
        }
        let placement = router.directory().placements.get(name).cloned();
        let move_token = |id: CollectionId| MoveToken {
            id,
            fencing_token: router.highest_fencing_token(placement.as_ref()),
        };
        for DeletedCopy { candidate, .. } in
            self.deleted_copies.iter().filter(|it| it.candidate.is_group_running)
        {
            let copy = &candidate.copy;
            let records_max = if accepts_loss { u64::MAX } else { copy.record_count };
            let result = router
                .call(copy.group, &AbandonCopyCall { token: move_token(copy.id), records_max });
            let has_grown = result.as_ref().is_err_and(|it| it.code() == Code::PreconditionFailed);
            if let Some(placement) = placement.as_ref().filter(|_| has_grown) {
                // The operator must be able to export the new records.
                let previous_placement =
                    old_placement.clone().unwrap_or(Placement { group: 0, ..placement.clone() });
                correct_placement(Some(placement), previous_placement)?;
            }
            result?;
        }
        if placement.as_ref().is_some_and(|placement| placement.active_move.is_some()) {
            return Ok(());
        }
        // No mover ends a move that the new placement has replaced. Further groups delete their stray copies by
        // themselves.
        let unfinished_move =
            old_placement.as_ref().filter(|it| it.active_move.is_some_and(|it| it.to == 0));
        let winner_group_and_id: BTreeSet<_> =
            self.winner.iter().map(|it| (it.copy.group, it.copy.id)).collect();
        if let Some(arriving) =
            unfinished_move.filter(|it| !winner_group_and_id.contains(&(0, it.id)))
        {
            router.call(
                0,
                &AbandonCopyCall { token: move_token(arriving.id), records_max: u64::MAX },
            )?;
        }
        match self.winner.as_ref().filter(|it| it.is_group_running && it.copy.is_moving_out) {
            Some(winner) => router
                .call(winner.copy.group, &ResumeWritesCall { token: move_token(winner.copy.id) }),
            None => Ok(()),
        }
    }
}
