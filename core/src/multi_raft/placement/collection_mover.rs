//! Moves collections between groups while they are in use. The leader of group 0 orders the steps
//! (`shard/placement/move_steps.rs`), and records the phase of each move in the directory. Each step can be repeated, so
//! the next leader continues where this one has stopped. A move is *withdrawing* if it was cancelled while
//! copying, and *cancelling* if it was cancelled during the switch.
//!
//! ```text
//!   copying ──▶ switching ──▶ cleaning ──▶ done        writers wait only while the collection is switching
//!      │            └──▶ cancelling ──▶ cancelled
//!      └──▶ withdrawing ──▶ cancelled
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::move_backlog::MoveBacklog;
use crate::collection::{CollectionDescriptor, CollectionId};
use crate::error::{Code, Error, Result};
use crate::multi_raft::rpc::calls::{
    CallContext, GroupCall, SHORT_CALL_TIMEOUT, define_rpc_messages,
};
use crate::multi_raft::rpc::router::GroupRouter;
use crate::proof::LeafKind;
use crate::shard::background::move_cleanup::is_fully_deleted;
use crate::shard::placement::move_steps::{MoveHandoff, MoveSource, MoveTarget, MoveToken};
use crate::shard::placement::transfer::TransferLeaf;
use crate::shard::state::directory::{CollectionMove, MovePhase, Placement, replica_node_id};

/// How long a source keeps its files, so that running scans can end.
const CLEANUP_DELAY: Duration = Duration::from_secs(5);
/// A collection switches when the target lacks less than this of its blocks.
const CAUGHT_UP_BYTES: u64 = 1 << 20;

define_rpc_messages! {
    /// Returns the descriptor of a collection in its source.
    struct GetDescriptorCall as "Describe" { id: CollectionId, }
    /// Returns the number of leaves that a group has of a collection.
    struct GetLeafCountCall as "Size" { id: CollectionId, }
    /// Returns some leaves of a collection.
    struct ReadLeavesCall as "Leaves" { id: CollectionId, first_seq: u64, }
    /// Makes the target ready for a collection.
    struct PrepareMoveTargetCall as "Expect" { token: MoveToken, source: CollectionDescriptor, }
    /// Whether a replica has applied the entry `index`, and has no files of a collection.
    struct ConfirmFilesDeletedCall as "HasNoTrace" { id: CollectionId, index: u64, }
    /// Lets the target fetch some blocks from the group `source_group`. Returns their size, and the descriptor of the arriving
    /// collection.
    struct PullBlocksCall as "Pull" { token: MoveToken, source_group: u32, }
    /// Ends the writes in the source.
    struct StopWritesCall as "Stop" { token: MoveToken, target: CollectionDescriptor, }
    /// Lets the target fetch the last blocks, and continue the collection.
    struct AdoptCollectionCall as "Adopt" { token: MoveToken, source_group: u32, handoff: MoveHandoff, }
    /// Cancels a move in the target. Returns false if it is too late.
    struct CancelMoveCall as "Withdraw" { token: MoveToken, }
    /// Continues the collection in the source.
    struct ResumeWritesCall as "Resume" { token: MoveToken, }
    /// Deletes the collection in the source.
    struct DeleteFromSourceCall as "Forget" { token: MoveToken, }
}

/// Implements [`GroupCall`] for steps that can be repeated.
macro_rules! impl_idempotent_calls {
    ($($call:ident -> $reply:ty: |$this:ident, $at:ident| $answer:expr;)*) => {$(
        impl GroupCall for $call {
            type Reply = $reply;

            fn handle(&self, $at: &CallContext<'_>) -> Result<$reply> {
                let $this = self;
                $answer
            }
        }
    )*};
}

impl_idempotent_calls! {
    GetDescriptorCall -> CollectionDescriptor: |call, context| context.linearizable_read(|| MoveSource(context.shard()).descriptor(call.id));
    GetLeafCountCall -> u64: |call, context| Ok(context.shard().current_state().collections.get(&call.id).map_or(0, |view| view.end_seq));
    ReadLeavesCall -> Vec<TransferLeaf>: |call, context| MoveSource(context.shard()).read_leaves(call.id, call.first_seq);
    PrepareMoveTargetCall -> (): |call, context| {
        if MoveTarget(context.shard()).has_moved_away(call.token.id)? {
            wait_for_deletion(context, call.token.id)?;
        }
        MoveTarget(context.shard()).prepare(call.token, &call.source)
    };
    PullBlocksCall -> (u64, Option<CollectionDescriptor>): |call, context| {
        let bytes = pull_blocks(context, call.token, call.source_group)?;
        Ok((bytes, MoveTarget(context.shard()).view_if_moving_in(call.token.id).map(|view| CollectionDescriptor::clone(&view.descriptor))))
    };
    // A deposed leader must not be the reason to give up.
    StopWritesCall -> MoveHandoff: |call, context| context.linearizable_read(|| MoveSource(context.shard()).stop_writes(call.token, &call.target));
    AdoptCollectionCall -> (): |call, context| context.linearizable_read(|| {
        let is_behind = || MoveTarget(context.shard()).view_if_moving_in(call.token.id).is_some_and(|view| view.end_seq < call.handoff.tree_head.size);
        while is_behind() {
            if pull_blocks(context, call.token, call.source_group)? == 0 {
                return Err(Error::new(Code::Conflict, "the source has not sent its last block yet"));
            }
        }
        MoveTarget(context.shard()).finish_move_in(call.token, &call.handoff)
    });
    CancelMoveCall -> bool: |call, context| MoveTarget(context.shard()).cancel(call.token);
    ResumeWritesCall -> (): |call, context| MoveSource(context.shard()).resume(call.token);
    DeleteFromSourceCall -> (): |call, context| MoveSource(context.shard()).mark_moved(call.token);
}

impl GroupCall for ConfirmFilesDeletedCall {
    type Reply = bool;
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<bool> {
        Ok(context.shard().current_state().applied_index >= self.index
            && is_fully_deleted(context.shard(), self.id))
    }
}

/// Waits until no replica of the group has files of a collection that comes back. They would need the old files to
/// replay their logs.
fn wait_for_deletion(context: &CallContext<'_>, id: CollectionId) -> Result<()> {
    // A replica deletes the files when all earlier records are in blocks, and only the leader can end blocks.
    context.shard().seal_all()?;
    let members = context.replica.raft.members();
    let group = context.shard().env.group_id;
    let request =
        ConfirmFilesDeletedCall { id, index: context.shard().current_state().applied_index };
    for replica in members.voters.union(&members.learners) {
        let node = replica_node_id(*replica);
        let poll = || {
            context
                .router
                .call_node(node, group, &request)
                .is_ok_and(|is_deleted| is_deleted)
                .then_some(())
        };
        context.router.poll_until(SHORT_CALL_TIMEOUT, poll).ok_or_else(|| {
            let detail = format!("node {node} has not deleted the files that the collection had in group {group} before");
            Error::new(Code::Conflict, detail)
        })?;
    }
    Ok(())
}

/// Fetches at least one block, if the source has one, and logs the whole blocks among the fetched leaves. Returns
/// their size.
fn pull_blocks(context: &CallContext<'_>, token: MoveToken, source_group: u32) -> Result<u64> {
    let Some(view) = MoveTarget(context.shard()).view_if_moving_in(token.id) else {
        return Ok(0);
    };
    let mut leaves = Vec::<TransferLeaf>::new();
    let mut block_ends = Vec::new();
    while block_ends.is_empty() {
        let first_seq = view.end_seq + leaves.len() as u64;
        let fetched = context.router.call_without_election_wait(
            source_group,
            &ReadLeavesCall { id: token.id, first_seq },
        )?;
        if fetched.is_empty() {
            return Ok(0);
        }
        for leaf in fetched {
            // An erased record has no salted body either.
            if leaf.salted_body.is_none() && leaf.decode()?.kind == LeafKind::BlockHeader {
                block_ends.push(leaves.len() + 1);
            }
            leaves.push(leaf);
        }
    }
    let starts = std::iter::once(0).chain(block_ends.iter().copied());
    let blocks: Vec<&[TransferLeaf]> =
        starts.zip(&block_ends).map(|(start, end)| &leaves[start..*end]).collect();
    MoveTarget(context.shard()).append_blocks(token, &blocks)?;
    leaves.iter().map(|leaf| Ok(leaf.log_entry_size_bytes()? as u64)).sum()
}

impl GroupRouter {
    /// Takes the next step of the move of the collection `name`. Returns its placement afterwards. This node must lead
    /// group 0.
    pub(super) fn run_next_move_step(self: &Arc<Self>, name: &str) -> Result<Option<Placement>> {
        let placement = self.directory().placements.get(name).cloned();
        let Some((placement, active_move)) =
            placement.as_ref().and_then(|placement| Some((placement, placement.active_move?)))
        else {
            return Ok(placement);
        };
        let running_move = RunningMove { router: self, placement, active_move };
        if let Some(next) = running_move
            .run_step()
            .or_else(|error| running_move.cancel_after_error(error).map(Some))?
        {
            self.replace_placement(name, Some(placement), next)?;
        }
        Ok(self.directory().placements.get(name).cloned())
    }
}

/// The move of one collection, in the phase that the directory has recorded.
struct RunningMove<'a> {
    router: &'a Arc<GroupRouter>,
    placement: &'a Placement,
    active_move: CollectionMove,
}

impl RunningMove<'_> {
    /// Returns the next state of the placement, if the phase has ended.
    fn run_step(&self) -> Result<Option<Placement>> {
        let RunningMove { router, placement, active_move: CollectionMove { from, to, phase } } =
            *self;
        let token = MoveToken { id: placement.id, fencing_token: placement.fencing_token };
        let moved_placement = || Placement {
            group: to,
            failure: None,
            ..self.placement_in_phase(MovePhase::Cleaning)
        };
        Ok(match phase {
            MovePhase::Copying => {
                let source = router
                    .call_without_election_wait(from, &GetDescriptorCall { id: placement.id })?;
                router.call_without_election_wait(to, &PrepareMoveTargetCall { token, source })?;
                let (bytes, _) = router.call_without_election_wait(
                    to,
                    &PullBlocksCall { token, source_group: from },
                )?;
                (bytes < CAUGHT_UP_BYTES).then(|| self.placement_in_phase(MovePhase::Switching))
            }
            MovePhase::Switching => {
                // The target has adopted the collection if it is not arriving any more. `AdoptCollectionCall` checks this.
                let target = match router
                    .call_without_election_wait(to, &PullBlocksCall { token, source_group: from })?
                {
                    (_, Some(target)) => target,
                    (_, None) => router.call_without_election_wait(
                        from,
                        &GetDescriptorCall { id: placement.id },
                    )?,
                };
                let handoff =
                    router.call_without_election_wait(from, &StopWritesCall { token, target })?;
                router.call_without_election_wait(
                    to,
                    &AdoptCollectionCall { token, source_group: from, handoff },
                )?;
                Some(moved_placement())
            }
            // The best remaining replica of the target may lack the collection.
            MovePhase::Cleaning
                if router.directory().groups.get(&to).is_some_and(|it| it.awaits_recovery) =>
            {
                let detail = format!("group {to} waits for its recovery");
                return Err(Error::new(Code::Unavailable, detail));
            }
            MovePhase::Cleaning => {
                router.call_without_election_wait(from, &DeleteFromSourceCall { token })?;
                Some(Placement { active_move: None, ..placement.clone() })
            }
            MovePhase::Cancelling | MovePhase::CancellingCopy
                if self.cancel_in_target(token)? =>
            {
                router.call_without_election_wait(from, &ResumeWritesCall { token })?;
                Some(Placement { active_move: None, ..placement.clone() })
            }
            MovePhase::Cancelling | MovePhase::CancellingCopy => Some(moved_placement()),
        })
    }

    /// Cancels a move in its target. Returns false if it is too late.
    fn cancel_in_target(&self, token: MoveToken) -> Result<bool> {
        let may_be_skipped =
            self.active_move.phase == MovePhase::CancellingCopy && self.active_move.to != 0;
        match self.router.call_without_election_wait(self.active_move.to, &CancelMoveCall { token })
        {
            // Before the switch, the target cannot have taken over. It deletes its copy when it runs again
            // (`stray_copies.rs`).
            Err(error) if may_be_skipped && error.code() == Code::Unavailable => Ok(true),
            result => result,
        }
    }

    /// Returns the state that cancels the move after a failed step. Returns the error if the step has to be repeated.
    fn cancel_after_error(&self, error: Error) -> Result<Placement> {
        let phase = match self.active_move.phase {
            MovePhase::Copying if is_permanent(&error) => MovePhase::CancellingCopy,
            MovePhase::Switching if is_permanent(&error) => MovePhase::Cancelling,
            _ => return Err(error),
        };
        Ok(Placement { failure: Some(error.detail().to_owned()), ..self.placement_in_phase(phase) })
    }

    fn placement_in_phase(&self, phase: MovePhase) -> Placement {
        Placement {
            active_move: Some(CollectionMove { phase, ..self.active_move }),
            ..self.placement.clone()
        }
    }
}

/// Whether a step would fail in the same way again.
fn is_permanent(error: &Error) -> bool {
    use Code::{Corrupt, IntegrityViolation, PreconditionFailed, TooLarge, Unsupported};
    [Corrupt, IntegrityViolation, PreconditionFailed, TooLarge, Unsupported].contains(&error.code())
}

/// Drives all moves while its node leads group 0.
#[derive(Debug, Default)]
pub struct CollectionMover {
    /// When the source of each move may delete its files, in monotonic microseconds.
    cleanup_at_us: BTreeMap<String, u64>,
    /// The backlog of each move that is copying.
    backlogs: BTreeMap<String, MoveBacklog>,
    /// The moves whose last step had a conflict. A single one only means that a caller has taken this step.
    conflicted_moves: BTreeSet<String>,
    /// Why a move does not advance.
    pub stall_reasons: BTreeMap<String, String>,
}

impl CollectionMover {
    /// Takes one step of each move. Returns whether the next call should follow at once.
    pub fn advance(&mut self, router: &Arc<GroupRouter>) -> bool {
        let directory = router.directory();
        let is_moving = |name: &String| {
            directory.moving_collections.contains(name)
                && router.group_zero_database.shard.is_leader()
        };
        self.stall_reasons.retain(|name, _| is_moving(name));
        let is_cleaning = |name: &String| {
            directory.placements[name].active_move.is_some_and(|it| it.phase == MovePhase::Cleaning)
        };
        self.cleanup_at_us.retain(|name, _| is_moving(name) && is_cleaning(name));
        self.backlogs.retain(|name, _| is_moving(name));
        let previously_conflicted = std::mem::take(&mut self.conflicted_moves);
        let mut has_progressed = false;
        for name in directory.moving_collections.iter().filter(|name| is_moving(name)) {
            if is_cleaning(name)
                && *self
                    .cleanup_at_us
                    .entry(name.clone())
                    .or_insert(router.deadline_after(CLEANUP_DELAY))
                    > router.now_us()
            {
                continue;
            }
            let mut step_result = router.run_next_move_step(name);
            // Lists and consistent snapshots wait while a collection is switching, so the other moves must not come
            // between.
            if step_result
                .as_ref()
                .is_ok_and(|placement| placement.as_ref().is_some_and(Placement::is_switching))
            {
                step_result = router.run_next_move_step(name);
            }
            has_progressed |= step_result.is_ok();
            if step_result.as_ref().is_err_and(|error| error.code() == Code::Conflict) {
                self.conflicted_moves.insert(name.clone());
                if !previously_conflicted.contains(name) {
                    continue;
                }
            }
            let stall_reason = step_result
                .and_then(|placement| self.backlog_stall_reason(router, name, placement));
            match stall_reason.unwrap_or_else(|error| Some(error.detail().to_owned())) {
                None => self.stall_reasons.remove(name),
                Some(stall_reason) => self.stall_reasons.insert(name.clone(), stall_reason),
            };
        }
        has_progressed
    }

    /// Returns a message for the operator if the target of a move falls behind the writers.
    fn backlog_stall_reason(
        &mut self,
        router: &Arc<GroupRouter>,
        name: &str,
        placement: Option<Placement>,
    ) -> Result<Option<String>> {
        let active_move =
            placement.and_then(|placement| Some((placement.id, placement.active_move?)));
        let Some((id, active_move)) =
            active_move.filter(|(_, active_move)| active_move.phase == MovePhase::Copying)
        else {
            self.backlogs.remove(name);
            return Ok(None);
        };
        let backlog = self.backlogs.entry(name.to_owned()).or_default();
        backlog.stall_reason(router.now_us(), || {
            let copied_leaf_count =
                router.call_without_election_wait(active_move.to, &GetLeafCountCall { id })?;
            Ok(router
                .call_without_election_wait(active_move.from, &GetLeafCountCall { id })?
                .saturating_sub(copied_leaf_count))
        })
    }
}
