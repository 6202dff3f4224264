//! The steps that a group takes when a collection moves between groups. `sharding/placement/mover.rs` orders them.
//!
//! ```text
//!   source:  live ──────────────────── stop_writes ──▶ leaving ─────── mark_moved ──▶ moved
//!              │ blocks                                  │ last blocks, signature, results of requests
//!              ▼                                         ▼
//!   target: prepare ──▶ arriving ─────────────────────── adopt ──▶ live
//! ```
//!
//! The collection keeps its id, its origin and all leaves. The source signs its last checkpoint when it stops, and the
//! target signs nothing before it has adopted this one. So no two checkpoints can contradict each other.
//!
//! Each step has the same result if it runs twice. It has the stamp of the record in the directory that ordered it. A
//! group stores the highest stamp of each collection, and refuses lower ones. So a late message of an earlier leader
//! has no effect.

use crate::collection::{CollectionId, Descriptor, IndexState, Status};
use crate::disk::fields::fields;
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result, check_limit};
use crate::host::bugs::bug;
use crate::ledger::Slot;
use crate::limits::BATCH_BYTES_MAX;
use crate::proof;
use crate::shard::Shard;
use crate::shard::commit::acts::Act;
use crate::shard::commit::committer::Work;
use crate::shard::commit::throttle::throttle;
use crate::shard::entry::BatchBuilder;
use crate::shard::entry::requests::Requests;
use crate::shard::entry::signed::Signed;
use crate::shard::placement::carried::{Carried, CarriedLeaf, advance_to, check_time};
use crate::shard::state::{ShardState, View};

/// Leaves are read in portions of about this size.
const LEAVES_BYTES_MAX: usize = 2 << 20;
const BLOCK_SIZE: &str = "the size of a block that moves, in bytes";
/// How long a source waits for the transactions that are prepared in a collection, before writers continue.
const PREPARED_WITHIN_US: u64 = 500_000;

/// The fencing token of one step of a move: the collection, and the stamp of the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    /// The collection.
    pub id: CollectionId,
    /// See [`Placement::stamp`](crate::shard::state::directory::Placement::stamp).
    pub stamp: u64,
}

/// The final state of a collection in its source.
#[derive(Clone, Debug, PartialEq)]
pub struct Departure {
    /// Its descriptor.
    pub descriptor: Descriptor,
    /// Size and root of its log.
    pub end: Signed,
    /// The last checkpoint that was signed.
    pub signed: Option<Signed>,
    /// The stored results of the requests that have written to it.
    pub answers: Requests,
    /// The time of the source's newest entry. Feeds may have passed it, so the target must use later times.
    pub time_us: i64,
}

fields! {
    Order { id, stamp }
    Departure { descriptor, end, signed, answers, time_us }
}

/// Fails unless the indexes of a collection are complete, and equal to those that its target has built.
pub fn check_indexes(source: &Descriptor, target: &Descriptor) -> Result<()> {
    let live = |descriptor: &Descriptor| -> Vec<u32> {
        let live = descriptor.indexes.iter().filter(|index| index.is_live());
        live.map(|index| index.id).collect()
    };
    let is_building = source.indexes.iter().any(|index| index.state == IndexState::Building);
    match is_building || live(source) != live(target) {
        true => Err(impossible("an index of the collection was being built, or was changed")),
        false => Ok(()),
    }
}

/// The error for a move that has to be cancelled.
fn impossible(detail: impl Into<String>) -> Error {
    Error::new(Code::PreconditionFailed, detail)
}

/// The error for a step that a later one has overtaken.
fn outdated(id: CollectionId) -> Error {
    Error::new(Code::Conflict, format!("collection {id}: this step of its move is outdated"))
}

fn stamp_key(id: CollectionId) -> String {
    format!("move/{id}")
}

fn with_status(state: &ShardState, id: CollectionId, status: Status) -> Option<&View> {
    state.collections.get(&id).filter(|view| view.descriptor.status == status)
}

/// The group that a collection leaves.
#[derive(Clone, Copy, Debug)]
pub struct MoveSource<'a>(pub &'a Shard);

impl MoveSource<'_> {
    /// Returns the descriptor of a collection that is about to leave. Fails with `precondition_failed` if it was
    /// dropped.
    pub fn describe(self, id: CollectionId) -> Result<Descriptor> {
        let state = self.0.snapshot();
        let view = state.live(id).or_else(|| with_status(&state, id, Status::Leaving));
        let view = view.ok_or_else(|| impossible("the collection was dropped"))?;
        Ok(Descriptor::clone(&view.descriptor))
    }

    /// Reads leaves of the ledger from `first_seq` on, with their bodies. Returns none at the end of the ledger.
    pub fn carry_leaves(self, id: CollectionId, first_seq: u64) -> Result<Vec<CarriedLeaf>> {
        let state = self.0.snapshot();
        let view = state.collections.get(&id);
        let view = view.filter(|view| view.descriptor.status.is_complete());
        let missing = || Error::new(Code::CollectionNotFound, format!("no collection {id}"));
        let ledger = &view.ok_or_else(missing)?.collection.ledger;
        if ledger.position().end_seq <= first_seq {
            self.0.write_blocks()?;
        }
        let mut leaves = Vec::new();
        let mut bytes = 0;
        for leaf in ledger.iter(first_seq, true) {
            let leaf = CarriedLeaf::of(id, &leaf?)?;
            bytes += leaf.logged_bytes()?;
            leaves.push(leaf);
            if bytes >= LEAVES_BYTES_MAX {
                break;
            }
        }
        Ok(leaves)
    }

    /// Ends all writes to a collection in its source, and signs its log. `target` is its descriptor in the target.
    pub fn stop(self, order: Order, target: &Descriptor) -> Result<Departure> {
        let Self(shard) = self;
        let act = begin_step(shard, order)?;
        let id = order.id;
        let descriptor = self.describe(id)?;
        let collection = shard.collection(id)?;
        if descriptor.status == Status::Live {
            check_indexes(&descriptor, target)?;
            let _gate = collection.gate.write();
            self.await_prepared(id)?;
            shard.seal(id)?;
            shard.write_blocks()?;
            shard.signing.sign_if_possible(shard, &[id])?;
            record_step(&act, order, Some((&descriptor, Status::Leaving)))?;
        }
        // A new leader may not have written the last block yet.
        shard.write_blocks()?;
        let state = shard.snapshot();
        let view = &state.collections[&id];
        let root = proof::root_at(&collection.ledger.tiles(), view.end_seq)?;
        let end = Signed { size: view.end_seq, root };
        Ok(Departure {
            descriptor,
            end,
            signed: view.signed,
            answers: state.requests.about(id),
            time_us: state.last_time_us,
        })
    }

    /// Continues a collection in its source, after the target has [cancelled](MoveTarget::cancel) the move.
    pub fn resume(self, order: Order) -> Result<()> {
        change(&begin_step(self.0, order)?, order, Status::Leaving, Status::Live)
    }

    /// Lets the replicas of the source delete a collection, after the target has adopted it.
    pub fn forget(self, order: Order) -> Result<()> {
        let act = begin_step(self.0, order)?;
        // A recovery stops a collection without waiting for its transactions.
        self.await_prepared(order.id)?;
        change(&act, order, Status::Leaving, Status::Moved)
    }

    /// Deletes a collection whose move or drop this group has missed, because it was recovered from an older replica.
    /// Fails with `precondition_failed` if it is live, and has more than `records_max` records.
    pub fn abandon(self, order: Order, records_max: u64) -> Result<()> {
        let act = begin_step(self.0, order)?;
        if self.0.current().live(order.id).is_some() {
            let collection = self.0.collection(order.id)?;
            let _gate = collection.gate.write();
            if let Some(view) =
                self.0.snapshot().live(order.id).filter(|it| it.records > records_max)
            {
                let name = &view.descriptor.name;
                return Err(impossible(format!(
                    "collection {name:?} has got new records meanwhile; stop its writers, and try again"
                )));
            }
            self.0.seal(order.id)?;
            self.0.write_blocks()?;
            change(&act, order, Status::Live, Status::Leaving)?;
        }
        self.await_prepared(order.id)?;
        change(&act, order, Status::Leaving, Status::Moved)?;
        change(&act, order, Status::Arriving, Status::Moved)
    }

    /// Fails with `lock_timeout` if a transaction stays prepared in a collection.
    fn await_prepared(self, id: CollectionId) -> Result<()> {
        let end_us = self.0.env.host.clock.monotonic_us() + PREPARED_WITHIN_US;
        self.0.readers().settled_collection(id, end_us)
    }
}

/// The group that a collection moves to.
#[derive(Clone, Copy, Debug)]
pub struct MoveTarget<'a>(pub &'a Shard);

impl MoveTarget<'_> {
    /// Whether a collection has been in this group before, and has left it.
    pub fn has_forgotten(self, id: CollectionId) -> Result<bool> {
        let is_absent = self
            .0
            .current()
            .collections
            .get(&id)
            .is_none_or(|view| view.descriptor.status == Status::Moved);
        Ok(is_absent && stamp_of(self.0, id)?.is_some())
    }

    /// Makes the target ready for the blocks of a collection. If the collection [has moved
    /// away](MoveTarget::has_moved_away) from it before, all its replicas must have deleted their files.
    pub fn expect(self, order: Order, source: &Descriptor) -> Result<()> {
        let act = begin_step(self.0, order)?;
        let status = self.0.current().collections.get(&order.id).map(|view| view.descriptor.status);
        match status {
            None => {}
            Some(Status::Arriving) if stamp_of(self.0, order.id)? == Some(order.stamp) => {
                return Ok(());
            }
            // The copy is from a move that was cancelled while this group was unreachable.
            Some(Status::Arriving) => {
                change(&act, order, Status::Arriving, Status::Moved)?;
                return Err(outdated(order.id));
            }
            Some(_) => return Err(outdated(order.id)),
        }
        check_indexes(source, source)?;
        let mut descriptor = source.clone();
        // The target indexes all records when they arrive.
        descriptor.cut_indexes(0);
        record_step(&act, order, Some((&descriptor, Status::Arriving)))
    }

    /// Returns the collection `id` if it is arriving.
    pub fn arriving(self, id: CollectionId) -> Option<View> {
        with_status(&self.0.current(), id, Status::Arriving).cloned()
    }

    /// Logs whole blocks of an arriving collection. They must continue its log.
    pub fn arrive(self, order: Order, blocks: &[&[CarriedLeaf]]) -> Result<()> {
        let Self(shard) = self;
        let Some(first) = blocks.first().and_then(|block| block.first()) else { return Ok(()) };
        let view = self.arriving(order.id).ok_or_else(|| outdated(order.id))?;
        let leaves = blocks.iter().copied().flatten();
        // The blocks keep their times, and later commits of this group follow them.
        leaves
            .clone()
            .next_back()
            .map_or(Ok(()), |last| check_time(shard, last.decode()?.time_us))?;
        let bytes = leaves.map(CarriedLeaf::logged_bytes).sum::<Result<usize>>()?;
        check_limit(BLOCK_SIZE, bytes, BATCH_BYTES_MAX)?;
        throttle(shard, std::iter::once(&*view.collection), || bytes as u64)?;
        let act = begin_step(shard, order)?;
        let first_seq = first.decode()?.seq;
        if self.arriving(order.id).is_none_or(|view| view.end_seq != first_seq) {
            return Err(outdated(order.id));
        }
        view.collection.check_end()?;
        // The descriptor must reach its ledger before these blocks do. Otherwise the next opening would find the
        // status `moved` of a collection that has come back, and take the new files for those that it has to delete.
        shard.seal(shard.env.database_id)?;
        let mut carried = Carried::new(act.permit);
        blocks.iter().try_for_each(|block| carried.add_block(order.id, block))?;
        check_limit(BLOCK_SIZE, carried.bytes(), BATCH_BYTES_MAX)?;
        shard.commit(Work::Carry(carried)).map(drop)
    }

    /// Continues a collection in its target. Fails with `integrity_violation` if its log differs from that of the
    /// source.
    pub fn adopt(self, order: Order, departure: &Departure) -> Result<()> {
        let Self(shard) = self;
        let act = begin_step(shard, order)?;
        let id = order.id;
        let Some(view) = self.arriving(id) else {
            return if self.has_adopted(id) { Ok(()) } else { Err(outdated(id)) };
        };
        let Departure { descriptor, end, signed, answers, time_us } = departure;
        shard.write_blocks()?;
        let is_same = view.end_seq == end.size
            && proof::root_at(&view.collection.ledger.tiles(), end.size)? == end.root;
        if !is_same && !bug!("adopt_without_position") {
            let detail = format!(
                "the copy of the log has {} leaves and differs from the original with {}; run `blockdb verify`",
                view.end_seq, end.size
            );
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        if !answers.is_empty() && !bug!("answers_left_behind") {
            let mut carried = Carried::new(act.permit);
            carried.add_answers(answers.clone());
            shard.commit(Work::Carry(carried))?;
        }
        if let Some(signed) = signed {
            shard.commit(Work::Sign(vec![(id, *signed)]))?;
        }
        advance_to(shard, *time_us)?;
        let mut descriptor = descriptor.clone();
        descriptor.cut_indexes(0);
        record_step(&act, order, Some((&descriptor, Status::Live)))?;
        shard.sealer.note_unsigned(&shard.env, id);
        Ok(())
    }

    fn has_adopted(self, id: CollectionId) -> bool {
        self.0.current().collections.get(&id).is_some_and(|view| view.descriptor.status.is_own())
    }

    /// Cancels a move in its target. Returns false if it is too late, because the target has adopted the collection.
    pub fn withdraw(self, order: Order) -> Result<bool> {
        let act = begin_step(self.0, order)?;
        if self.has_adopted(order.id) {
            return Ok(false);
        }
        change(&act, order, Status::Arriving, Status::Moved).map(|()| true)
    }
}

/// Records the stamp, and changes the status of the collection if it is `from`.
fn change(act: &Act<'_>, order: Order, from: Status, to: Status) -> Result<()> {
    let state = act.shard.snapshot();
    let view = with_status(&state, order.id, from);
    record_step(act, order, view.map(|view| (&*view.descriptor, to)))
}

/// Begins a step, unless a later one was taken.
fn begin_step(shard: &Shard, order: Order) -> Result<Act<'_>> {
    let act = Act::begin(shard)?;
    let is_late = stamp_of(shard, order.id)?.is_some_and(|stamp| stamp > order.stamp);
    if is_late && !bug!("stale_place_accepted") { Err(outdated(order.id)) } else { Ok(act) }
}

fn stamp_of(shard: &Shard, id: CollectionId) -> Result<Option<u64>> {
    let state = shard.snapshot();
    let found = state.collections[&state.system].get(stamp_key(id).as_bytes(), None)?;
    let Some(Slot::Live { body, .. }) = found.map(|leaf| leaf.slot) else { return Ok(None) };
    let record = Document::from_canonical(body)?.try_to_object()?;
    Ok(record.get("stamp").and_then(Value::as_i64).map(i64::unsigned_abs))
}

/// Logs the stamp of a step, together with the descriptor and its new status if it has one.
fn record_step(act: &Act<'_>, order: Order, changed: Option<(&Descriptor, Status)>) -> Result<()> {
    let mut batch = BatchBuilder::new(act.permit, None);
    batch.part(act.shard.env.database_id);
    if let Some((descriptor, status)) = changed {
        let descriptor = Descriptor { status, ..descriptor.clone() };
        act.add_system_record(&mut batch, &descriptor.key(), &descriptor.to_document()?)?;
    }
    let record = Object::from_iter([("stamp", Value::Int(order.stamp as i64))]);
    act.add_system_record(&mut batch, &stamp_key(order.id), &Document::from_value(&record)?)?;
    act.shard.commit(Work::Write(batch.finish())).map(drop)
}
