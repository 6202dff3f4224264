//! Makes a recovered group and the directory agree. The directory records which group has each collection.
//! The replica that continues the group may have missed that a collection has arrived or left, and a
//! collection must never be in two groups. The directory is right, because `directory_repair.rs` has
//! corrected a recovered one:
//! - The group deletes the collections that the directory places elsewhere.
//! - The directory frees the names of those that the group lacks.

use std::sync::Arc;

use super::loss_assessment::move_involves_group;
use crate::collection::name::is_reserved_name;
use crate::collection::{CollectionId, CollectionStatus};
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::calls::{CallContext, GroupCall, define_rpc_messages};
use crate::multi_raft::rpc::router::GroupRouter;
use crate::shard::placement::move_steps::{MoveSource, MoveToken};
use crate::shard::state::directory::{
    CollectionMove, GroupRecord, GroupRecoveryRecord, MovePhase, Placement,
};

define_rpc_messages! {
    /// Lets the group follow the directory. Returns its collections.
    struct ReconcileGroupCall as "Reconcile" {}
}

impl GroupCall for ReconcileGroupCall {
    type Reply = Vec<CollectionId>;

    fn handle(&self, context: &CallContext<'_>) -> Result<Self::Reply> {
        // The state is older than the directory. So a late call cannot touch a collection that has arrived after the
        // recovery.
        let state = context.linearizable_read(|| Ok(context.shard().snapshot()))?;
        let directory = context.router.newest_directory()?;
        let group = context.shard().env.group_id;
        if !directory.groups.get(&group).is_some_and(|it| it.is_recovering()) {
            return Err(Error::new(
                Code::Conflict,
                format!("group {group} is not being recovered"),
            ));
        }
        let source = MoveSource(context.shard());
        for (id, view) in state.collections.iter() {
            let name = &view.descriptor.name;
            let status = view.descriptor.status;
            let is_live_or_moving = matches!(
                status,
                CollectionStatus::Live | CollectionStatus::MovingOut | CollectionStatus::MovingIn
            );
            if !is_live_or_moving || is_reserved_name(name) {
                continue;
            }
            let placement = directory.placements.get(name);
            let token = MoveToken {
                id: *id,
                fencing_token: context.router.highest_fencing_token(placement),
            };
            match (
                placement.is_some_and(|placement| (placement.id, placement.group) == (*id, group)),
                status,
            ) {
                (true, CollectionStatus::Live) => {}
                (true, CollectionStatus::MovingOut) => source.resume(token)?,
                _ => source.abandon(token, u64::MAX)?,
            }
        }
        let state = context.linearizable_read(|| Ok(context.shard().snapshot()))?;
        let hosted_collections = state
            .collections
            .iter()
            .filter(|(_, view)| view.descriptor.status.is_owned_by_this_group());
        Ok(hosted_collections.map(|(id, _)| *id).collect())
    }
}

impl GroupRouter {
    /// Takes the next steps of all recoveries. This node must lead group 0. After an error, the next call tries again.
    pub fn finish_recoveries(self: &Arc<Self>) -> Result<()> {
        let directory = self.directory();
        let recovering =
            directory.groups.iter().filter(|(_, it)| it.is_recovering() && it.is_bootstrapped);
        recovering
            .map(|(group_id, group)| self.reconcile(*group_id, group))
            .fold(Ok(()), Result::and)
    }

    fn reconcile(self: &Arc<Self>, group_id: u32, group: &GroupRecord) -> Result<()> {
        self.cancel_moves_of(group_id)?;
        let directory = self.directory();
        let has_pending_move = |placement: &Placement| {
            move_involves_group(placement, group_id)
                || placement.active_move.is_some_and(|it| it.to == group_id)
        };
        if group.awaits_recovery
            || directory
                .moving_collections
                .iter()
                .any(|name| has_pending_move(&directory.placements[name]))
        {
            return Ok(());
        }
        let hosted_ids: std::collections::BTreeSet<_> = self
            .call_without_election_wait(group_id, &ReconcileGroupCall {})?
            .into_iter()
            .collect();
        for (name, placement) in &directory.placements {
            let is_lost = placement.group == group_id && !hosted_ids.contains(&placement.id);
            let freed_placement = || Placement { group: 0, ..placement.clone() };
            if is_lost && !self.replace_placement(name, Some(placement), freed_placement())? {
                return Ok(());
            }
        }
        let recovery = group.recovery.clone().map(|it| GroupRecoveryRecord { is_done: true, ..it });
        self.replace_group(group_id, Some(group), GroupRecord { recovery, ..group.clone() })
    }

    /// Cancels the moves from and to a group. The mover ends them when the group answers.
    pub(super) fn cancel_moves_of(&self, group: u32) -> Result<()> {
        let directory = self.directory();
        for (name, placement) in
            directory.moving_collections.iter().map(|name| (name, &directory.placements[name]))
        {
            let moving = placement.active_move.filter(|_| move_involves_group(placement, group));
            // A move is withdrawn before its source has stopped the writes, and cancelled after that.
            let cancelled = moving.and_then(|moving| match moving.phase {
                MovePhase::Copying => {
                    Some(CollectionMove { phase: MovePhase::CancellingCopy, ..moving })
                }
                MovePhase::Switching => {
                    Some(CollectionMove { phase: MovePhase::Cancelling, ..moving })
                }
                _ => None,
            });
            let failure = Some(format!("group {group} was recovered"));
            let next = Placement { active_move: cancelled, failure, ..placement.clone() };
            if cancelled.is_some() && !self.replace_placement(name, Some(placement), next)? {
                let detail = format!("the move of {name:?} has advanced meanwhile; try again");
                return Err(Error::new(Code::Conflict, detail));
            }
        }
        Ok(())
    }
}
