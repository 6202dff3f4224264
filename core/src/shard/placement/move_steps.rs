//! The steps that a group takes when a collection moves between groups. `multi_raft/placement/collection_mover.rs` orders them.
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
//! Each step has the same result if it runs twice. It has the fencing token of the record in the directory that ordered it. A
//! group stores the highest fencing token of each collection, and refuses lower ones. So a late message of an earlier leader
//! has no effect.

use crate::collection::{CollectionDescriptor, CollectionId, CollectionStatus, IndexState};
use crate::disk::fields::impl_binary_field;
use crate::document::{Document, Object, Value};
use crate::error::{Code, Error, Result, check_limit};
use crate::host::bugs::seeded_bug;
use crate::ledger::LedgerBodySlot;
use crate::limits::BATCH_BYTES_MAX;
use crate::proof;
use crate::shard::Shard;
use crate::shard::commit::admin_op::AdminOp;
use crate::shard::commit::committer::CommitWork;
use crate::shard::commit::throttle::throttle;
use crate::shard::entry::BatchBuilder;
use crate::shard::entry::idempotency::RequestResults;
use crate::shard::entry::signed::TreeHead;
use crate::shard::placement::transfer::{
    TransferBatch, TransferLeaf, advance_commit_time, check_clock_skew,
};
use crate::shard::state::{CollectionView, ShardState};

/// Leaves are read in portions of about this size.
const READ_CHUNK_BYTES_MAX: usize = 2 << 20;
const BLOCK_LIMIT_NAME: &str = "the size of a block that moves, in bytes";
/// How long a source waits for the transactions that are prepared in a collection, before writers continue.
const PREPARED_TIMEOUT_US: u64 = 500_000;

/// What identifies one step of a move: the collection, and the fencing token of the step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MoveToken {
    /// The collection.
    pub id: CollectionId,
    /// See [`Placement::fencing_token`](crate::shard::state::directory::Placement::fencing_token).
    pub fencing_token: u64,
}

/// The final state of a collection in its source.
#[derive(Clone, Debug, PartialEq)]
pub struct MoveHandoff {
    /// Its descriptor.
    pub descriptor: CollectionDescriptor,
    /// Size and root of its log.
    pub tree_head: TreeHead,
    /// The last checkpoint that was signed.
    pub signed_head: Option<TreeHead>,
    /// The stored results of the requests that have written to it.
    pub request_results: RequestResults,
    /// The time of the source's newest entry. Feeds may have passed it, so the target must use later times.
    pub time_us: i64,
}

impl_binary_field! {
    MoveToken { id, fencing_token }
    MoveHandoff { descriptor, tree_head, signed_head, request_results, time_us }
}

/// Fails unless the indexes of a collection are complete, and equal to those that its target has built.
pub fn check_indexes_ready(
    source: &CollectionDescriptor,
    target: &CollectionDescriptor,
) -> Result<()> {
    let maintained_index_ids = |descriptor: &CollectionDescriptor| -> Vec<u32> {
        let maintained_indexes =
            descriptor.indexes.iter().filter(|index| index.accepts_new_entries());
        maintained_indexes.map(|index| index.id).collect()
    };
    let is_building = source.indexes.iter().any(|index| index.state == IndexState::Building);
    match is_building || maintained_index_ids(source) != maintained_index_ids(target) {
        true => {
            Err(cannot_move_error("an index of the collection was being built, or was changed"))
        }
        false => Ok(()),
    }
}

/// The error for a move that has to be cancelled.
fn cannot_move_error(detail: impl Into<String>) -> Error {
    Error::new(Code::PreconditionFailed, detail)
}

/// The error for a step that a later one has overtaken.
fn stale_step_error(id: CollectionId) -> Error {
    Error::new(Code::Conflict, format!("collection {id}: this step of its move is outdated"))
}

fn stamp_key(id: CollectionId) -> String {
    format!("move/{id}")
}

fn view_with_status(
    state: &ShardState,
    id: CollectionId,
    status: CollectionStatus,
) -> Option<&CollectionView> {
    state.collections.get(&id).filter(|view| view.descriptor.status == status)
}

/// The group that a collection leaves.
#[derive(Clone, Copy, Debug)]
pub struct MoveSource<'a>(pub &'a Shard);

impl MoveSource<'_> {
    /// Returns the descriptor of a collection that is about to leave. Fails with `precondition_failed` if it was
    /// dropped.
    pub fn descriptor(self, id: CollectionId) -> Result<CollectionDescriptor> {
        let state = self.0.snapshot();
        let view = state
            .live_view(id)
            .or_else(|| view_with_status(&state, id, CollectionStatus::MovingOut));
        let view = view.ok_or_else(|| cannot_move_error("the collection was dropped"))?;
        Ok(CollectionDescriptor::clone(&view.descriptor))
    }

    /// Reads leaves of the ledger from `first_seq` on, with their bodies. Returns none at the end of the ledger.
    pub fn read_leaves(self, id: CollectionId, first_seq: u64) -> Result<Vec<TransferLeaf>> {
        let state = self.0.snapshot();
        let view = state.collections.get(&id);
        let view = view.filter(|view| view.descriptor.status.has_all_leaves());
        let not_found_error =
            || Error::new(Code::CollectionNotFound, format!("no collection {id}"));
        let ledger = &view.ok_or_else(not_found_error)?.collection.ledger;
        if ledger.position().end_seq <= first_seq {
            self.0.write_sealed_blocks()?;
        }
        let mut leaves = Vec::new();
        let mut bytes = 0;
        for leaf in ledger.iter(first_seq) {
            let leaf = TransferLeaf::from_stored(id, &leaf?)?;
            bytes += leaf.log_entry_size_bytes()?;
            leaves.push(leaf);
            if bytes >= READ_CHUNK_BYTES_MAX {
                break;
            }
        }
        Ok(leaves)
    }

    /// Ends all writes to a collection in its source, and signs its log. `target` is its descriptor in the target.
    pub fn stop_writes(
        self,
        token: MoveToken,
        target: &CollectionDescriptor,
    ) -> Result<MoveHandoff> {
        let Self(shard) = self;
        let admin_op = begin_step(shard, token)?;
        let id = token.id;
        let descriptor = self.descriptor(id)?;
        let collection = shard.collection(id)?;
        if descriptor.status == CollectionStatus::Live {
            check_indexes_ready(&descriptor, target)?;
            let _collection_guard = collection.collection_lock.write();
            self.wait_for_prepared_txns(id)?;
            shard.seal(id)?;
            shard.write_sealed_blocks()?;
            shard.signer.sign_if_possible(shard, &[id])?;
            record_step(&admin_op, token, Some((&descriptor, CollectionStatus::MovingOut)))?;
        }
        // A new leader may not have written the last block yet.
        shard.write_sealed_blocks()?;
        let state = shard.snapshot();
        let view = &state.collections[&id];
        let root = proof::root_at(&collection.ledger.tiles(), view.end_seq)?;
        let tree_head = TreeHead { size: view.end_seq, root };
        Ok(MoveHandoff {
            descriptor,
            tree_head,
            signed_head: view.last_signed_checkpoint,
            request_results: state.request_results.for_collection(id),
            time_us: state.last_time_us,
        })
    }

    /// Continues a collection in its source, after the target has [cancelled](MoveTarget::cancel) the move.
    pub fn resume(self, token: MoveToken) -> Result<()> {
        change_status(
            &begin_step(self.0, token)?,
            token,
            CollectionStatus::MovingOut,
            CollectionStatus::Live,
        )
    }

    /// Lets the replicas of the source delete a collection, after the target has adopted it.
    pub fn mark_moved(self, token: MoveToken) -> Result<()> {
        let admin_op = begin_step(self.0, token)?;
        // A recovery stops a collection without waiting for its transactions.
        self.wait_for_prepared_txns(token.id)?;
        change_status(&admin_op, token, CollectionStatus::MovingOut, CollectionStatus::Moved)
    }

    /// Deletes a collection whose move or drop this group has missed, because it was recovered from an older replica.
    /// Fails with `precondition_failed` if it is live, and has more than `records_max` records.
    pub fn abandon(self, token: MoveToken, records_max: u64) -> Result<()> {
        let admin_op = begin_step(self.0, token)?;
        if self.0.current_state().live_view(token.id).is_some() {
            let collection = self.0.collection(token.id)?;
            let _collection_guard = collection.collection_lock.write();
            if let Some(view) =
                self.0.snapshot().live_view(token.id).filter(|it| it.record_count > records_max)
            {
                let name = &view.descriptor.name;
                return Err(cannot_move_error(format!(
                    "collection {name:?} has got new records meanwhile; stop its writers, and try again"
                )));
            }
            self.0.seal(token.id)?;
            self.0.write_sealed_blocks()?;
            change_status(&admin_op, token, CollectionStatus::Live, CollectionStatus::MovingOut)?;
        }
        self.wait_for_prepared_txns(token.id)?;
        change_status(&admin_op, token, CollectionStatus::MovingOut, CollectionStatus::Moved)?;
        change_status(&admin_op, token, CollectionStatus::MovingIn, CollectionStatus::Moved)
    }

    /// Fails with `lock_timeout` if a transaction stays prepared in a collection.
    fn wait_for_prepared_txns(self, id: CollectionId) -> Result<()> {
        let deadline_us = self.0.env.host.clock.monotonic_us() + PREPARED_TIMEOUT_US;
        self.0.prepared_txn_barrier().wait_for_collection(id, deadline_us)
    }
}

/// The group that a collection moves to.
#[derive(Clone, Copy, Debug)]
pub struct MoveTarget<'a>(pub &'a Shard);

impl MoveTarget<'_> {
    /// Whether a collection has been in this group before, and has left it.
    pub fn has_moved_away(self, id: CollectionId) -> Result<bool> {
        let is_absent = self
            .0
            .current_state()
            .collections
            .get(&id)
            .is_none_or(|view| view.descriptor.status == CollectionStatus::Moved);
        Ok(is_absent && stored_fencing_token(self.0, id)?.is_some())
    }

    /// Makes the target ready for the blocks of a collection. If the collection [has moved
    /// away](MoveTarget::has_moved_away) from it before, all its replicas must have deleted their files.
    pub fn prepare(self, token: MoveToken, source: &CollectionDescriptor) -> Result<()> {
        let admin_op = begin_step(self.0, token)?;
        let status =
            self.0.current_state().collections.get(&token.id).map(|view| view.descriptor.status);
        match status {
            None => {}
            Some(CollectionStatus::MovingIn)
                if stored_fencing_token(self.0, token.id)? == Some(token.fencing_token) =>
            {
                return Ok(());
            }
            // The copy is from a move that was cancelled while this group was unreachable.
            Some(CollectionStatus::MovingIn) => {
                change_status(
                    &admin_op,
                    token,
                    CollectionStatus::MovingIn,
                    CollectionStatus::Moved,
                )?;
                return Err(stale_step_error(token.id));
            }
            Some(_) => return Err(stale_step_error(token.id)),
        }
        check_indexes_ready(source, source)?;
        let mut descriptor = source.clone();
        // The target indexes all records when they arrive.
        descriptor.clamp_index_backfills_to(0);
        record_step(&admin_op, token, Some((&descriptor, CollectionStatus::MovingIn)))
    }

    /// Returns the collection `id` if it is arriving.
    pub fn view_if_moving_in(self, id: CollectionId) -> Option<CollectionView> {
        view_with_status(&self.0.current_state(), id, CollectionStatus::MovingIn).cloned()
    }

    /// Logs whole blocks of an arriving collection. They must continue its log.
    pub fn append_blocks(self, token: MoveToken, blocks: &[&[TransferLeaf]]) -> Result<()> {
        let Self(shard) = self;
        let Some(first) = blocks.first().and_then(|block| block.first()) else { return Ok(()) };
        let view = self.view_if_moving_in(token.id).ok_or_else(|| stale_step_error(token.id))?;
        let leaves = blocks.iter().copied().flatten();
        // The blocks keep their times, and later commits of this group follow them.
        leaves
            .clone()
            .next_back()
            .map_or(Ok(()), |last| check_clock_skew(shard, last.decode()?.time_us))?;
        let bytes = leaves.map(TransferLeaf::log_entry_size_bytes).sum::<Result<usize>>()?;
        check_limit(BLOCK_LIMIT_NAME, bytes, BATCH_BYTES_MAX)?;
        throttle(shard, std::iter::once(&*view.collection), || bytes as u64)?;
        let admin_op = begin_step(shard, token)?;
        let first_seq = first.decode()?.seq;
        if self.view_if_moving_in(token.id).is_none_or(|view| view.end_seq != first_seq) {
            return Err(stale_step_error(token.id));
        }
        view.collection.check_appendable()?;
        // The descriptor must reach its ledger before these blocks do. Otherwise the next opening would find the
        // status `moved` of a collection that has come back, and take the new files for those that it has to delete.
        shard.seal(shard.env.system_collection_id)?;
        let mut transfer = TransferBatch::new(admin_op.permit);
        blocks.iter().try_for_each(|block| transfer.add_block(token.id, block))?;
        check_limit(BLOCK_LIMIT_NAME, transfer.size_bytes(), BATCH_BYTES_MAX)?;
        shard.commit(CommitWork::Transfer(transfer)).map(drop)
    }

    /// Continues a collection in its target. Fails with `integrity_violation` if its log differs from that of the
    /// source.
    pub fn finish_move_in(self, token: MoveToken, handoff: &MoveHandoff) -> Result<()> {
        let Self(shard) = self;
        let admin_op = begin_step(shard, token)?;
        let id = token.id;
        let Some(view) = self.view_if_moving_in(id) else {
            return if self.has_adopted(id) { Ok(()) } else { Err(stale_step_error(id)) };
        };
        let MoveHandoff { descriptor, tree_head, signed_head, request_results, time_us } = handoff;
        shard.write_sealed_blocks()?;
        let is_same = view.end_seq == tree_head.size
            && proof::root_at(&view.collection.ledger.tiles(), tree_head.size)? == tree_head.root;
        if !is_same && !seeded_bug!("adopt_without_position") {
            let detail = format!(
                "the copy of the log has {} leaves and differs from the original with {}; run `blockdb verify`",
                view.end_seq, tree_head.size
            );
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        if !request_results.is_empty() && !seeded_bug!("answers_left_behind") {
            let mut transfer = TransferBatch::new(admin_op.permit);
            transfer.add_request_results(request_results.clone());
            shard.commit(CommitWork::Transfer(transfer))?;
        }
        if let Some(signed_head) = signed_head {
            shard.commit(CommitWork::Sign(vec![(id, *signed_head)]))?;
        }
        advance_commit_time(shard, *time_us)?;
        let mut descriptor = descriptor.clone();
        descriptor.clamp_index_backfills_to(0);
        record_step(&admin_op, token, Some((&descriptor, CollectionStatus::Live)))?;
        shard.sealer.mark_unsigned(&shard.env, id);
        Ok(())
    }

    fn has_adopted(self, id: CollectionId) -> bool {
        self.0
            .current_state()
            .collections
            .get(&id)
            .is_some_and(|view| view.descriptor.status.is_owned_by_this_group())
    }

    /// Cancels a move in its target. Returns false if it is too late, because the target has adopted the collection.
    pub fn cancel(self, token: MoveToken) -> Result<bool> {
        let admin_op = begin_step(self.0, token)?;
        if self.has_adopted(token.id) {
            return Ok(false);
        }
        change_status(&admin_op, token, CollectionStatus::MovingIn, CollectionStatus::Moved)
            .map(|()| true)
    }
}

/// Records the fencing token, and changes the status of the collection if it is `from`.
fn change_status(
    admin_op: &AdminOp<'_>,
    token: MoveToken,
    from: CollectionStatus,
    to: CollectionStatus,
) -> Result<()> {
    let state = admin_op.shard.snapshot();
    let view = view_with_status(&state, token.id, from);
    record_step(admin_op, token, view.map(|view| (&*view.descriptor, to)))
}

/// Begins a step, unless a later one was taken.
fn begin_step(shard: &Shard, token: MoveToken) -> Result<AdminOp<'_>> {
    let admin_op = AdminOp::begin(shard)?;
    let is_stale =
        stored_fencing_token(shard, token.id)?.is_some_and(|stored| stored > token.fencing_token);
    if is_stale && !seeded_bug!("stale_place_accepted") {
        Err(stale_step_error(token.id))
    } else {
        Ok(admin_op)
    }
}

fn stored_fencing_token(shard: &Shard, id: CollectionId) -> Result<Option<u64>> {
    let state = shard.snapshot();
    let found =
        state.collections[&state.system_collection_id].get(stamp_key(id).as_bytes(), None)?;
    let Some(LedgerBodySlot::Live { body, .. }) = found.map(|leaf| leaf.body_slot) else {
        return Ok(None);
    };
    let record = Document::from_canonical(body)?.try_to_object()?;
    Ok(record.get("stamp").and_then(Value::as_i64).map(i64::unsigned_abs))
}

/// Logs the fencing token of a step, together with the descriptor and its new status if it has one.
fn record_step(
    admin_op: &AdminOp<'_>,
    token: MoveToken,
    status_change: Option<(&CollectionDescriptor, CollectionStatus)>,
) -> Result<()> {
    let mut batch = BatchBuilder::new(admin_op.permit, None);
    batch.begin_collection_part(admin_op.shard.env.system_collection_id);
    if let Some((descriptor, status)) = status_change {
        let descriptor = CollectionDescriptor { status, ..descriptor.clone() };
        admin_op.add_system_record(&mut batch, &descriptor.key(), &descriptor.to_document()?)?;
    }
    let record = Object::from_iter([("stamp", Value::Int(token.fencing_token as i64))]);
    admin_op.add_system_record(
        &mut batch,
        &stamp_key(token.id),
        &Document::from_value(&record)?,
    )?;
    admin_op.shard.commit(CommitWork::Write(batch.finish())).map(drop)
}
