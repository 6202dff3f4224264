//! Moves collections between groups while they are in use. The leader of group 0 orders the steps
//! (`shard/placement/moving.rs`), and records the phase of each move in the directory. Each step can be repeated, so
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

use super::backlog::Backlog;
use crate::collection::{CollectionId, Descriptor};
use crate::error::{Code, Error, Result};
use crate::proof::LeafKind;
use crate::shard::background::departed::has_no_trace_of;
use crate::shard::placement::carried::CarriedLeaf;
use crate::shard::placement::moving::{Departure, MoveSource, MoveTarget, Order};
use crate::shard::state::directory::{Move, Phase, Placement, node_of};
use crate::sharding::messages::calls::{BRIEF, Call, CallContext, messages};
use crate::sharding::messages::hub::Hub;

/// How long a source keeps its files, so that running scans can end.
const GRACE: Duration = Duration::from_secs(5);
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
    struct Expect { order: Order, source: Descriptor, }
    /// Whether a replica has applied the entry `index`, and has no files of a collection.
    struct HasNoTrace { id: CollectionId, index: u64, }
    /// Lets the target fetch some blocks from the group `from`. Returns their size, and the descriptor of the arriving
    /// collection.
    struct Pull { order: Order, from: u32, }
    /// Ends the writes in the source.
    struct Stop { order: Order, target: Descriptor, }
    /// Lets the target fetch the last blocks, and continue the collection.
    struct Adopt { order: Order, from: u32, departure: Departure, }
    /// Cancels a move in the target. Returns false if it is too late.
    struct Withdraw { order: Order, }
    /// Continues the collection in the source.
    struct Resume { order: Order, }
    /// Deletes the collection in the source.
    struct Forget { order: Order, }
}

/// Implements [`GroupCall`] for steps that can be repeated.
macro_rules! steps {
    ($($call:ident -> $reply:ty: |$this:ident, $at:ident| $answer:expr;)*) => {$(
        impl Call for $call {
            type Reply = $reply;

            fn answer(&self, $at: &CallContext<'_>) -> Result<$reply> {
                let $this = self;
                $answer
            }
        }
    )*};
}

steps! {
    Describe -> Descriptor: |call, at| at.newest(|| MoveSource(at.shard()).describe(call.id));
    Size -> u64: |call, at| Ok(at.shard().current().collections.get(&call.id).map_or(0, |view| view.end_seq));
    Leaves -> Vec<CarriedLeaf>: |call, at| MoveSource(at.shard()).carry_leaves(call.id, call.first_seq);
    Expect -> (): |call, at| {
        if MoveTarget(at.shard()).has_forgotten(call.order.id)? {
            wait_for_deletion(at, call.order.id)?;
        }
        MoveTarget(at.shard()).expect(call.order, &call.source)
    };
    Pull -> (u64, Option<Descriptor>): |call, at| {
        let bytes = pull(at, call.order, call.from)?;
        Ok((bytes, MoveTarget(at.shard()).arriving(call.order.id).map(|view| Descriptor::clone(&view.descriptor))))
    };
    // A deposed leader must not be the reason to give up.
    Stop -> Departure: |call, at| at.newest(|| MoveSource(at.shard()).stop(call.order, &call.target));
    Adopt -> (): |call, at| at.newest(|| {
        let is_behind = || MoveTarget(at.shard()).arriving(call.order.id).is_some_and(|view| view.end_seq < call.departure.end.size);
        while is_behind() {
            if pull(at, call.order, call.from)? == 0 {
                return Err(Error::new(Code::Conflict, "the source has not sent its last block yet"));
            }
        }
        MoveTarget(at.shard()).adopt(call.order, &call.departure)
    });
    Withdraw -> bool: |call, at| MoveTarget(at.shard()).withdraw(call.order);
    Resume -> (): |call, at| MoveSource(at.shard()).resume(call.order);
    Forget -> (): |call, at| MoveSource(at.shard()).forget(call.order);
}

impl Call for HasNoTrace {
    type Reply = bool;
    const NEEDS_LEAD: bool = false;
    const WITHIN: Duration = BRIEF;

    fn answer(&self, at: &CallContext<'_>) -> Result<bool> {
        Ok(at.shard().current().applied >= self.index && has_no_trace_of(at.shard(), self.id))
    }
}

/// Waits until no replica of the group has files of a collection that comes back. They would need the old files to
/// replay their logs.
fn wait_for_deletion(at: &CallContext<'_>, id: CollectionId) -> Result<()> {
    // A replica deletes the files when all earlier records are in blocks, and only the leader can end blocks.
    at.shard().seal_all()?;
    let members = at.replica.lead.members();
    let group = at.shard().env.group;
    let question = HasNoTrace { id, index: at.shard().current().applied };
    for replica in members.voters.union(&members.learners) {
        let node = node_of(*replica);
        let look =
            || at.hub.call_at(node, group, &question).is_ok_and(|is_gone| is_gone).then_some(());
        at.hub.wait(BRIEF, look).ok_or_else(|| {
            let detail = format!("node {node} has not deleted the files that the collection had in group {group} before");
            Error::new(Code::Conflict, detail)
        })?;
    }
    Ok(())
}

/// Fetches at least one block, if the source has one, and logs the whole blocks among the fetched leaves. Returns
/// their size.
fn pull(at: &CallContext<'_>, order: Order, from: u32) -> Result<u64> {
    let Some(view) = MoveTarget(at.shard()).arriving(order.id) else { return Ok(0) };
    let mut leaves = Vec::<CarriedLeaf>::new();
    let mut ends = Vec::new();
    while ends.is_empty() {
        let first_seq = view.end_seq + leaves.len() as u64;
        let more = at.hub.try_call(from, &Leaves { id: order.id, first_seq })?;
        if more.is_empty() {
            return Ok(0);
        }
        for leaf in more {
            // An erased record has no opening either.
            if leaf.opening.is_none() && leaf.decode()?.kind == LeafKind::BlockHeader {
                ends.push(leaves.len() + 1);
            }
            leaves.push(leaf);
        }
    }
    let starts = std::iter::once(0).chain(ends.iter().copied());
    let blocks: Vec<&[CarriedLeaf]> =
        starts.zip(&ends).map(|(start, end)| &leaves[start..*end]).collect();
    MoveTarget(at.shard()).arrive(order, &blocks)?;
    leaves.iter().map(|leaf| Ok(leaf.logged_bytes()? as u64)).sum()
}

impl Hub {
    /// Takes the next step of the move of the collection `name`. Returns its placement afterwards. This node must lead
    /// group 0.
    pub(super) fn advance_move(self: &Arc<Self>, name: &str) -> Result<Option<Placement>> {
        let place = self.directory().places.get(name).cloned();
        let Some((place, moving)) = place.as_ref().and_then(|place| Some((place, place.moving?)))
        else {
            return Ok(place);
        };
        let running = RunningMove { hub: self, place, moving };
        if let Some(next) = running.step().or_else(|error| running.give_up(error).map(Some))? {
            self.replace_place(name, Some(place), next)?;
        }
        Ok(self.directory().places.get(name).cloned())
    }
}

/// The move of one collection, in the phase that the directory has recorded.
struct RunningMove<'a> {
    hub: &'a Arc<Hub>,
    place: &'a Placement,
    moving: Move,
}

impl RunningMove<'_> {
    /// Returns the next state of the placement, if the phase has ended.
    fn step(&self) -> Result<Option<Placement>> {
        let RunningMove { hub, place, moving: Move { from, to, phase } } = *self;
        let order = Order { id: place.id, stamp: place.stamp };
        let arrived = || Placement { group: to, failure: None, ..self.in_phase(Phase::Cleaning) };
        Ok(match phase {
            Phase::Copying => {
                let source = hub.try_call(from, &Describe { id: place.id })?;
                hub.try_call(to, &Expect { order, source })?;
                let (bytes, _) = hub.try_call(to, &Pull { order, from })?;
                (bytes < CAUGHT_UP_BYTES).then(|| self.in_phase(Phase::Switching))
            }
            Phase::Switching => {
                // The target has adopted the collection if it is not arriving any more. `Adopt` checks this.
                let target = match hub.try_call(to, &Pull { order, from })? {
                    (_, Some(target)) => target,
                    (_, None) => hub.try_call(from, &Describe { id: place.id })?,
                };
                let departure = hub.try_call(from, &Stop { order, target })?;
                hub.try_call(to, &Adopt { order, from, departure })?;
                Some(arrived())
            }
            // The best remaining replica of the target may lack the collection.
            Phase::Cleaning if hub.directory().groups.get(&to).is_some_and(|it| it.is_waiting) => {
                let detail = format!("group {to} waits for its recovery");
                return Err(Error::new(Code::Unavailable, detail));
            }
            Phase::Cleaning => {
                hub.try_call(from, &Forget { order })?;
                Some(Placement { moving: None, ..place.clone() })
            }
            Phase::Cancelling | Phase::Withdrawing if self.withdraw(order)? => {
                hub.try_call(from, &Resume { order })?;
                Some(Placement { moving: None, ..place.clone() })
            }
            Phase::Cancelling | Phase::Withdrawing => Some(arrived()),
        })
    }

    /// Cancels a move in its target. Returns false if it is too late.
    fn withdraw(&self, order: Order) -> Result<bool> {
        let may_be_skipped = self.moving.phase == Phase::Withdrawing && self.moving.to != 0;
        match self.hub.try_call(self.moving.to, &Withdraw { order }) {
            // Before the switch, the target cannot have taken over. It deletes its copy when it runs again
            // (`stray_copies.rs`).
            Err(error) if may_be_skipped && error.code() == Code::Unavailable => Ok(true),
            withdrawn => withdrawn,
        }
    }

    /// Returns the state that cancels the move after a failed step. Returns the error if the step has to be repeated.
    fn give_up(&self, error: Error) -> Result<Placement> {
        let phase = match self.moving.phase {
            Phase::Copying if is_final(&error) => Phase::Withdrawing,
            Phase::Switching if is_final(&error) => Phase::Cancelling,
            _ => return Err(error),
        };
        Ok(Placement { failure: Some(error.detail().to_owned()), ..self.in_phase(phase) })
    }

    fn in_phase(&self, phase: Phase) -> Placement {
        Placement { moving: Some(Move { phase, ..self.moving }), ..self.place.clone() }
    }
}

/// Whether a step would fail in the same way again.
fn is_final(error: &Error) -> bool {
    use Code::{Corrupt, IntegrityViolation, PreconditionFailed, TooLarge, Unsupported};
    [Corrupt, IntegrityViolation, PreconditionFailed, TooLarge, Unsupported].contains(&error.code())
}

/// Drives all moves while its node leads group 0.
#[derive(Debug, Default)]
pub struct Mover {
    /// When the source of each move may delete its files, in monotonic microseconds.
    cleaning: BTreeMap<String, u64>,
    /// The backlog of each move that is copying.
    backlogs: BTreeMap<String, Backlog>,
    /// The moves whose last step had a conflict. A single one only means that a caller has taken this step.
    overtaken: BTreeSet<String>,
    /// Why a move does not advance.
    pub obstacles: BTreeMap<String, String>,
}

impl Mover {
    /// Takes one step of each move. Returns whether the next call should follow at once.
    pub fn advance(&mut self, hub: &Arc<Hub>) -> bool {
        let directory = hub.directory();
        let is_moving = |name: &String| directory.moving.contains(name) && hub.root.shard.leads();
        self.obstacles.retain(|name, _| is_moving(name));
        let is_cleaning = |name: &String| {
            directory.places[name].moving.is_some_and(|it| it.phase == Phase::Cleaning)
        };
        self.cleaning.retain(|name, _| is_moving(name) && is_cleaning(name));
        self.backlogs.retain(|name, _| is_moving(name));
        let overtaken = std::mem::take(&mut self.overtaken);
        let mut is_busy = false;
        for name in directory.moving.iter().filter(|name| is_moving(name)) {
            if is_cleaning(name)
                && *self.cleaning.entry(name.clone()).or_insert(hub.after(GRACE)) > hub.now_us()
            {
                continue;
            }
            let mut advanced = hub.advance_move(name);
            // Lists and consistent snapshots wait while a collection is switching, so the other moves must not come
            // between.
            if advanced
                .as_ref()
                .is_ok_and(|place| place.as_ref().is_some_and(Placement::is_switching))
            {
                advanced = hub.advance_move(name);
            }
            is_busy |= advanced.is_ok();
            if advanced.as_ref().is_err_and(|error| error.code() == Code::Conflict) {
                self.overtaken.insert(name.clone());
                if !overtaken.contains(name) {
                    continue;
                }
            }
            let obstacle = advanced.and_then(|place| self.watch_backlog(hub, name, place));
            match obstacle.unwrap_or_else(|error| Some(error.detail().to_owned())) {
                None => self.obstacles.remove(name),
                Some(obstacle) => self.obstacles.insert(name.clone(), obstacle),
            };
        }
        is_busy
    }

    /// Returns a message for the operator if the target of a move falls behind the writers.
    fn watch_backlog(
        &mut self,
        hub: &Arc<Hub>,
        name: &str,
        place: Option<Placement>,
    ) -> Result<Option<String>> {
        let moving = place.and_then(|place| Some((place.id, place.moving?)));
        let Some((id, moving)) = moving.filter(|(_, moving)| moving.phase == Phase::Copying) else {
            self.backlogs.remove(name);
            return Ok(None);
        };
        let backlog = self.backlogs.entry(name.to_owned()).or_default();
        backlog.obstacle(hub.now_us(), || {
            let copied = hub.try_call(moving.to, &Size { id })?;
            Ok(hub.try_call(moving.from, &Size { id })?.saturating_sub(copied))
        })
    }
}
