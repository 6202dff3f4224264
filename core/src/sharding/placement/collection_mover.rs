//! Moves collections between groups while they are in use. The leader of group 0 orders the steps
//! (`shard/placement/move_steps.rs`), and records the phase of each move in the directory. Each step can be repeated, so
//! the next leader continues where this one has stopped.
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
use crate::collection::{CollectionId, Descriptor};
use crate::error::{Code, Error, Result};
use crate::proof::LeafKind;
use crate::shard::background::move_cleanup::is_fully_deleted;
use crate::shard::placement::move_steps::{MoveHandoff, MoveSource, MoveTarget, MoveToken};
use crate::shard::placement::transfer::TransferLeaf;
use crate::shard::state::directory::{CollectionMove, MovePhase, Placement, node_of};
use crate::sharding::rpc::calls::{CallContext, GroupCall, SHORT_CALL_TIMEOUT, messages};
use crate::sharding::rpc::router::GroupRouter;

/// How long a source keeps its files, so that running scans can end.
const CLEANUP_DELAY: Duration = Duration::from_secs(5);
/// A collection switches when the target lacks less than this of its blocks.
const CAUGHT_UP_BYTES: u64 = 1 << 20;

messages! {
    /// Returns the descriptor of a collection in its source.
    struct Describe { id: CollectionId, }
    /// Returns the number of leaves that a group has of a collection.
    struct Size { id: CollectionId, }
    /// Returns some leaves of a collection.
    struct Leaves { id: CollectionId, first_seq: u64, }
    /// Makes the target ready for a collection.
    struct Expect { order: MoveToken, source: Descriptor, }
    /// Whether a replica has applied the entry `index`, and has no files of a collection.
    struct HasNoTrace { id: CollectionId, index: u64, }
    /// Lets the target fetch some blocks from the group `from`. Returns their size, and the descriptor of the arriving
    /// collection.
    struct Pull { order: MoveToken, from: u32, }
    /// Ends the writes in the source.
    struct Stop { order: MoveToken, target: Descriptor, }
    /// Lets the target fetch the last blocks, and continue the collection.
    struct Adopt { order: MoveToken, from: u32, departure: MoveHandoff, }
    /// Cancels a move in the target. Returns false if it is too late.
    struct Withdraw { order: MoveToken, }
    /// Continues the collection in the source.
    struct Resume { order: MoveToken, }
    /// Deletes the collection in the source.
    struct Forget { order: MoveToken, }
}

/// Implements [`GroupCall`] for steps that can be repeated.
macro_rules! steps {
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

steps! {
    Describe -> Descriptor: |call, at| at.linearizable_read(|| MoveSource(at.shard()).describe(call.id));
    Size -> u64: |call, at| Ok(at.shard().current().collections.get(&call.id).map_or(0, |view| view.end_seq));
    Leaves -> Vec<TransferLeaf>: |call, at| MoveSource(at.shard()).read_leaves(call.id, call.first_seq);
    Expect -> (): |call, at| {
        if MoveTarget(at.shard()).has_moved_away(call.order.id)? {
            wait_for_deletion(at, call.order.id)?;
        }
        MoveTarget(at.shard()).prepare(call.order, &call.source)
    };
    Pull -> (u64, Option<Descriptor>): |call, at| {
        let bytes = pull_blocks(at, call.order, call.from)?;
        Ok((bytes, MoveTarget(at.shard()).arriving_view(call.order.id).map(|view| Descriptor::clone(&view.descriptor))))
    };
    // A deposed leader must not be the reason to give up.
    Stop -> MoveHandoff: |call, at| at.linearizable_read(|| MoveSource(at.shard()).stop_writes(call.order, &call.target));
    Adopt -> (): |call, at| at.linearizable_read(|| {
        let is_behind = || MoveTarget(at.shard()).arriving_view(call.order.id).is_some_and(|view| view.end_seq < call.departure.tree_head.size);
        while is_behind() {
            if pull_blocks(at, call.order, call.from)? == 0 {
                return Err(Error::new(Code::Conflict, "the source has not sent its last block yet"));
            }
        }
        MoveTarget(at.shard()).adopt(call.order, &call.departure)
    });
    Withdraw -> bool: |call, at| MoveTarget(at.shard()).cancel(call.order);
    Resume -> (): |call, at| MoveSource(at.shard()).resume(call.order);
    Forget -> (): |call, at| MoveSource(at.shard()).mark_moved(call.order);
}

impl GroupCall for HasNoTrace {
    type Reply = bool;
    const NEEDS_LEADER: bool = false;
    const TIMEOUT: Duration = SHORT_CALL_TIMEOUT;

    fn handle(&self, context: &CallContext<'_>) -> Result<bool> {
        Ok(context.shard().current().applied >= self.index
            && is_fully_deleted(context.shard(), self.id))
    }
}

/// Waits until no replica of the group has files of a collection that comes back. They would need the old files to
/// replay their logs.
fn wait_for_deletion(context: &CallContext<'_>, id: CollectionId) -> Result<()> {
    // A replica deletes the files when all earlier records are in blocks, and only the leader can end blocks.
    context.shard().seal_all()?;
    let members = context.replica.raft.members();
    let group = context.shard().env.group;
    let request = HasNoTrace { id, index: context.shard().current().applied };
    for replica in members.voters.union(&members.learners) {
        let node = node_of(*replica);
        let poll = || {
            context.router.call_at(node, group, &request).is_ok_and(|is_gone| is_gone).then_some(())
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
fn pull_blocks(context: &CallContext<'_>, move_request: MoveToken, from: u32) -> Result<u64> {
    let Some(view) = MoveTarget(context.shard()).arriving_view(move_request.id) else {
        return Ok(0);
    };
    let mut leaves = Vec::<TransferLeaf>::new();
    let mut block_ends = Vec::new();
    while block_ends.is_empty() {
        let first_seq = view.end_seq + leaves.len() as u64;
        let fetched = context.router.try_call(from, &Leaves { id: move_request.id, first_seq })?;
        if fetched.is_empty() {
            return Ok(0);
        }
        for leaf in fetched {
            // An erased record has no opening either.
            if leaf.salted_body.is_none() && leaf.decode()?.kind == LeafKind::BlockHeader {
                block_ends.push(leaves.len() + 1);
            }
            leaves.push(leaf);
        }
    }
    let starts = std::iter::once(0).chain(block_ends.iter().copied());
    let blocks: Vec<&[TransferLeaf]> =
        starts.zip(&block_ends).map(|(start, end)| &leaves[start..*end]).collect();
    MoveTarget(context.shard()).append_blocks(move_request, &blocks)?;
    leaves.iter().map(|leaf| Ok(leaf.logged_bytes()? as u64)).sum()
}

impl GroupRouter {
    /// Takes the next step of the move of the collection `name`. Returns its placement afterwards. This node must lead
    /// group 0.
    pub(super) fn advance_move(self: &Arc<Self>, name: &str) -> Result<Option<Placement>> {
        let placement = self.directory().placements.get(name).cloned();
        let Some((placement, progress)) =
            placement.as_ref().and_then(|placement| Some((placement, placement.moving?)))
        else {
            return Ok(placement);
        };
        let running = RunningMove { router: self, placement, progress };
        if let Some(next) =
            running.step().or_else(|error| running.cancel_after_error(error).map(Some))?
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
    progress: CollectionMove,
}

impl RunningMove<'_> {
    /// Returns the next state of the placement, if the phase has ended.
    fn step(&self) -> Result<Option<Placement>> {
        let RunningMove { router, placement, progress: CollectionMove { from, to, phase } } = *self;
        let move_request = MoveToken { id: placement.id, stamp: placement.stamp };
        let moved_placement =
            || Placement { group: to, failure: None, ..self.in_phase(MovePhase::Cleaning) };
        Ok(match phase {
            MovePhase::Copying => {
                let source = router.try_call(from, &Describe { id: placement.id })?;
                router.try_call(to, &Expect { order: move_request, source })?;
                let (bytes, _) = router.try_call(to, &Pull { order: move_request, from })?;
                (bytes < CAUGHT_UP_BYTES).then(|| self.in_phase(MovePhase::Switching))
            }
            MovePhase::Switching => {
                // The target has adopted the collection if it is not arriving any more. `Adopt` checks this.
                let target = match router.try_call(to, &Pull { order: move_request, from })? {
                    (_, Some(target)) => target,
                    (_, None) => router.try_call(from, &Describe { id: placement.id })?,
                };
                let departure = router.try_call(from, &Stop { order: move_request, target })?;
                router.try_call(to, &Adopt { order: move_request, from, departure })?;
                Some(moved_placement())
            }
            // The best remaining replica of the target may lack the collection.
            MovePhase::Cleaning
                if router.directory().groups.get(&to).is_some_and(|it| it.is_waiting) =>
            {
                let detail = format!("group {to} waits for its recovery");
                return Err(Error::new(Code::Unavailable, detail));
            }
            MovePhase::Cleaning => {
                router.try_call(from, &Forget { order: move_request })?;
                Some(Placement { moving: None, ..placement.clone() })
            }
            MovePhase::Cancelling | MovePhase::Withdrawing if self.withdraw(move_request)? => {
                router.try_call(from, &Resume { order: move_request })?;
                Some(Placement { moving: None, ..placement.clone() })
            }
            MovePhase::Cancelling | MovePhase::Withdrawing => Some(moved_placement()),
        })
    }

    /// Cancels a move in its target. Returns false if it is too late.
    fn withdraw(&self, move_request: MoveToken) -> Result<bool> {
        let may_be_skipped = self.progress.phase == MovePhase::Withdrawing && self.progress.to != 0;
        match self.router.try_call(self.progress.to, &Withdraw { order: move_request }) {
            // Before the switch, the target cannot have taken over. It deletes its copy when it runs again
            // (`stray_copies.rs`).
            Err(error) if may_be_skipped && error.code() == Code::Unavailable => Ok(true),
            withdrawn => withdrawn,
        }
    }

    /// Returns the state that cancels the move after a failed step. Returns the error if the step has to be repeated.
    fn cancel_after_error(&self, error: Error) -> Result<Placement> {
        let phase = match self.progress.phase {
            MovePhase::Copying if is_permanent(&error) => MovePhase::Withdrawing,
            MovePhase::Switching if is_permanent(&error) => MovePhase::Cancelling,
            _ => return Err(error),
        };
        Ok(Placement { failure: Some(error.detail().to_owned()), ..self.in_phase(phase) })
    }

    fn in_phase(&self, phase: MovePhase) -> Placement {
        Placement {
            moving: Some(CollectionMove { phase, ..self.progress }),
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
    conflicted: BTreeSet<String>,
    /// Why a move does not advance.
    pub stall_reasons: BTreeMap<String, String>,
}

impl CollectionMover {
    /// Takes one step of each move. Returns whether the next call should follow at once.
    pub fn advance(&mut self, router: &Arc<GroupRouter>) -> bool {
        let directory = router.directory();
        let is_moving =
            |name: &String| directory.moving.contains(name) && router.root.shard.is_leader();
        self.stall_reasons.retain(|name, _| is_moving(name));
        let is_cleaning = |name: &String| {
            directory.placements[name].moving.is_some_and(|it| it.phase == MovePhase::Cleaning)
        };
        self.cleanup_at_us.retain(|name, _| is_moving(name) && is_cleaning(name));
        self.backlogs.retain(|name, _| is_moving(name));
        let conflicted = std::mem::take(&mut self.conflicted);
        let mut is_busy = false;
        for name in directory.moving.iter().filter(|name| is_moving(name)) {
            if is_cleaning(name)
                && *self
                    .cleanup_at_us
                    .entry(name.clone())
                    .or_insert(router.deadline_after(CLEANUP_DELAY))
                    > router.now_us()
            {
                continue;
            }
            let mut step_result = router.advance_move(name);
            // Lists and consistent snapshots wait while a collection is switching, so the other moves must not come
            // between.
            if step_result
                .as_ref()
                .is_ok_and(|placement| placement.as_ref().is_some_and(Placement::is_switching))
            {
                step_result = router.advance_move(name);
            }
            is_busy |= step_result.is_ok();
            if step_result.as_ref().is_err_and(|error| error.code() == Code::Conflict) {
                self.conflicted.insert(name.clone());
                if !conflicted.contains(name) {
                    continue;
                }
            }
            let stall_reason =
                step_result.and_then(|placement| self.watch_backlog(router, name, placement));
            match stall_reason.unwrap_or_else(|error| Some(error.detail().to_owned())) {
                None => self.stall_reasons.remove(name),
                Some(stall_reason) => self.stall_reasons.insert(name.clone(), stall_reason),
            };
        }
        is_busy
    }

    /// Returns a message for the operator if the target of a move falls behind the writers.
    fn watch_backlog(
        &mut self,
        router: &Arc<GroupRouter>,
        name: &str,
        placement: Option<Placement>,
    ) -> Result<Option<String>> {
        let progress = placement.and_then(|placement| Some((placement.id, placement.moving?)));
        let Some((id, progress)) =
            progress.filter(|(_, progress)| progress.phase == MovePhase::Copying)
        else {
            self.backlogs.remove(name);
            return Ok(None);
        };
        let backlog = self.backlogs.entry(name.to_owned()).or_default();
        backlog.stall_reason(router.now_us(), || {
            let copied = router.try_call(progress.to, &Size { id })?;
            Ok(router.try_call(progress.from, &Size { id })?.saturating_sub(copied))
        })
    }
}
