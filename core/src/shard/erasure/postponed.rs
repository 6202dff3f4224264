//! Erasures that a retention rule or a legal hold has postponed. Each request is a leaf of the collection's log, with
//! the positions of the records and the reason. It contains neither the subject nor keys. The hourly round of expiry
//! (`expiry.rs`) erases each record as soon as no rule protects it.
//!
//! The descriptor points to the newest request, and each request to the one before it. So a request adds a
//! constant number of bytes to the system collection, and it moves, is replicated and is backed up with its
//! collection. When all records are erased, the descriptor points to no request any more.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::{CollectionDescriptor, CollectionId};
use crate::document::{Document, Object, Value};
use crate::error::Result;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::proof::{Erasure, LeafKind, Positions};
use crate::shard::commit::admin_op::{AdminOp, add_admin_leaf};
use crate::shard::commit::committer::CommitWork;
use crate::shard::entry::{Actor, BatchBuilder};
use crate::shard::erasure::retention::RetentionChecker;
use crate::shard::read::expired::days_to_us;
use crate::shard::retention_stats::DeletionCounts;
use crate::shard::state::CollectionView;
use crate::sorting::SizeOptimizedSort;

/// The field of the leaf that contains the request.
pub(crate) const REQUEST_FIELD: &str = "postponed_erasure";
/// The field with the position of the request before it.
const PREVIOUS_FIELD: &str = "previous";

/// A postponed erasure.
struct PostponedErasure {
    /// The position of its leaf.
    seq: u64,
    previous_seq: Option<u64>,
    positions: Positions,
    reason: String,
    /// The user who has ordered the erasure.
    actor: Actor,
}

impl PostponedErasure {
    /// Returns `None` if the leaf is not a request.
    fn from_leaf(leaf: &StoredLeaf) -> Result<Option<PostponedErasure>> {
        let (LeafKind::Settings, LedgerBodySlot::Live { body, .. }) = (leaf.kind, &leaf.body_slot)
        else {
            return Ok(None);
        };
        let body = Document::from_trusted(body.clone()).try_to_object()?;
        let Some(Value::Object(erasure)) = body.get(REQUEST_FIELD) else { return Ok(None) };
        let Erasure { positions, reason, .. } =
            Erasure::from_document(&Document::from_value(erasure)?, leaf.seq)?;
        let previous_seq = body.get(PREVIOUS_FIELD).and_then(Value::as_i64).map(i64::unsigned_abs);
        Ok(Some(PostponedErasure {
            seq: leaf.seq,
            previous_seq: previous_seq.filter(|seq| *seq < leaf.seq),
            positions,
            reason,
            actor: leaf.actor.as_deref().map(Arc::from),
        }))
    }
}

/// Returns the requests of a collection that name a record which is not erased yet, the oldest first.
fn unfinished_requests(view: &CollectionView) -> Result<Vec<PostponedErasure>> {
    let mut requests = Vec::new();
    let mut next_seq = view.descriptor.postponed_erasure_seq;
    let mut reader = view.collection.ledger.reader();
    while let Some(seq) = next_seq {
        let leaf = if seq < view.end_seq {
            view.collection.try_read_with(&mut reader, seq)?
        } else {
            None
        };
        let Some(request) = leaf.as_ref().map(PostponedErasure::from_leaf).transpose()?.flatten()
        else {
            // A restore up to an earlier block has removed the newest requests.
            requests.clear();
            for leaf in view.leaves_from(0) {
                requests.extend(PostponedErasure::from_leaf(&leaf?)?);
            }
            break;
        };
        next_seq = request.previous_seq;
        requests.push(request);
    }
    let erased = view.collection.erasures.load_full();
    requests.retain(|request| request.positions.iter().any(|seq| !erased.contains(seq)));
    requests.size_optimized_sort_by_key(|request| request.seq);
    Ok(requests)
}

/// The records whose erasure was postponed, and which are not erased yet.
pub fn postponed_positions(view: &CollectionView) -> Result<Positions> {
    let mut positions = Positions::default();
    unfinished_requests(view)?.iter().for_each(|request| positions.add(&request.positions));
    positions.remove(&view.collection.erasures.load().positions);
    Ok(positions)
}

/// Logs that the records at `positions` are to be erased as soon as no rule protects them. A repetition logs nothing.
pub fn postpone_erasure(
    admin_op: &AdminOp<'_>,
    view: &CollectionView,
    mut positions: Positions,
    reason: &str,
) -> Result<()> {
    let state = admin_op.shard.snapshot();
    let view = state.live_view_of(&view.collection, &view.descriptor.name)?;
    // Read the requests before taking the collection lock, because they can be archived. `admin_op` excludes new ones.
    let requests = unfinished_requests(view)?;
    let _collection_guard = view.collection.collection_lock.read();
    for request in requests.iter().filter(|request| request.reason == reason) {
        positions.remove(&request.positions);
    }
    if positions.is_empty() {
        return Ok(());
    }
    let record_count = positions.count();
    // A request does not know yet how many keys lose their newest revision.
    let erasure = Erasure { positions, records: record_count, keys: 0, reason: reason.to_owned() };
    let mut body = Object::new();
    body.insert(REQUEST_FIELD, Value::Object(erasure.to_document()?.try_to_object()?));
    if let Some(previous) = requests.last() {
        body.insert(PREVIOUS_FIELD, Value::Int(previous.seq as i64));
    }
    // The position of the leaf is only known when it is committed. If the process ends before the descriptor names
    // it, the call has failed, and its repetition logs the request again.
    view.collection.check_appendable()?;
    let mut batch = BatchBuilder::new(admin_op.permit, None).with_actor(admin_op.actor().clone());
    batch.begin_collection_part(view.collection.id);
    add_admin_leaf(
        &admin_op.shard.env,
        &mut batch,
        LeafKind::Settings,
        &Document::from_value(&body)?,
    );
    let committed = admin_op.shard.commit(CommitWork::Write(batch.finish()))?;
    set_postponed_seq(admin_op, view, committed.first_seqs.first().copied())
}

fn set_postponed_seq(
    admin_op: &AdminOp<'_>,
    view: &CollectionView,
    postponed_erasure_seq: Option<u64>,
) -> Result<()> {
    admin_op.commit_descriptor(
        &CollectionDescriptor {
            postponed_erasure_seq,
            ..CollectionDescriptor::clone(&view.descriptor)
        },
        None,
    )
}

/// Erases the records of a collection whose erasure was postponed, and which no rule protects any more.
pub fn erase_due_records(admin_op: &AdminOp<'_>, id: CollectionId) -> Result<()> {
    if admin_op
        .shard
        .snapshot()
        .live_view(id)
        .is_none_or(|view| view.descriptor.postponed_erasure_seq.is_none())
    {
        return Ok(());
    }
    let Some(trusted_times) = admin_op.shard.clock_guard().trusted_times() else { return Ok(()) };
    let find_due_records = |view: &CollectionView| {
        let retention = RetentionChecker::at_time(view, trusted_times.for_min_age_us)?;
        let protected_from_seq = first_protected_seq(view, trusted_times.for_min_age_us)?;
        let mut due_by_request = Vec::new();
        for request in unfinished_requests(view)? {
            let due_records = erasable_seqs(
                view,
                &request.positions.restricted_to(0, protected_from_seq),
                &retention,
            )?;
            let with_key = |seq| {
                Ok((seq, view.collection.read_leaf_without_body(seq)?.key.unwrap_or_default()))
            };
            due_by_request.push((
                due_records.into_iter().map(with_key).collect::<Result<Vec<_>>>()?,
                request,
            ));
        }
        Ok(due_by_request)
    };
    // The rules stay as they are, because `admin_op` excludes changes of settings and holds.
    let Some((view, due_by_request)) = admin_op.read_collection(id, find_due_records)? else {
        return Ok(());
    };
    let view = &view;
    let mut newest_unfinished_seq = None;
    for (due_records, request) in due_by_request {
        if !due_records.is_empty() {
            commit_erasure(admin_op, view, &due_records, &request)?;
        }
        if request.positions.iter().any(|seq| !view.collection.is_erased(seq)) {
            newest_unfinished_seq = Some(request.seq);
        }
    }
    if newest_unfinished_seq == view.descriptor.postponed_erasure_seq {
        Ok(())
    } else {
        set_postponed_seq(admin_op, view, newest_unfinished_seq)
    }
}

/// The number of records whose erasure was postponed, and which no rule of `view` protects at the time `now_us`.
/// Leaves out those that expire at this time anyway.
pub fn count_unprotected_postponed_records(view: &CollectionView, now_us: i64) -> Result<u64> {
    let positions = postponed_positions(view)?;
    if positions.is_empty() {
        return Ok(0);
    }
    let positions = positions.restricted_to(0, first_protected_seq(view, now_us)?);
    let due_seqs = erasable_seqs(view, &positions, &RetentionChecker::at_time(view, now_us)?)?;
    let first_unexpired_seq = match view.descriptor.settings.retain_max_days {
        0 => 0,
        days => view.seq_at_time(now_us.saturating_sub(days_to_us(days)))?,
    };
    Ok(due_seqs.range(first_unexpired_seq..).count() as u64)
}

/// The position from which the minimum age protects all records, so that they need not be read.
fn first_protected_seq(view: &CollectionView, now_us: i64) -> Result<u64> {
    match view.descriptor.settings.retain_min_days {
        0 => Ok(view.end_seq),
        days => view.seq_at_time(now_us.saturating_sub(days_to_us(days)).saturating_add(1)),
    }
}

/// The records at `positions` that may be erased now. The earlier revisions of a personal key are erased with them
/// (`read/keys.rs`).
fn erasable_seqs(
    view: &CollectionView,
    positions: &Positions,
    retention: &RetentionChecker<'_>,
) -> Result<BTreeSet<u64>> {
    let collection = &view.collection;
    let mut erasable = BTreeSet::new();
    'records: for seq in positions.iter() {
        let mut revisions = Vec::new();
        let mut next_seq = Some(seq);
        while let Some(seq) =
            next_seq.filter(|seq| !collection.is_erased(*seq) && !erasable.contains(seq))
        {
            let leaf = collection.read(seq)?;
            if !retention.may_erase(&leaf)? {
                continue 'records;
            }
            revisions.push(seq);
            next_seq = leaf.prev_seq.filter(|_| collection.has_personal_keys);
        }
        erasable.extend(revisions);
    }
    Ok(erasable)
}

/// Logs the erasure of the records `due_records`, given with their keys, with the reason and the user of the request.
fn commit_erasure(
    admin_op: &AdminOp<'_>,
    view: &CollectionView,
    due_records: &[(u64, Bytes)],
    request: &PostponedErasure,
) -> Result<()> {
    let shard = admin_op.shard;
    let collection = &view.collection;
    let _collection_guard = collection.collection_lock.write();
    let state = shard.snapshot();
    let Some(current) = state.live_view(collection.id) else { return Ok(()) };
    if state.two_phase.any_prepared_in(collection.id).is_some() {
        // Its records may become the newest revisions at any time. The next round tries again.
        return Ok(());
    }
    // A user can have erased some of them meanwhile.
    let positions: Positions =
        due_records.iter().map(|(seq, _)| *seq).filter(|seq| !collection.is_erased(*seq)).collect();
    if positions.is_empty() {
        return Ok(());
    }
    let mut key_count = 0;
    for (seq, key) in due_records.iter().filter(|(seq, _)| positions.contains(*seq)) {
        key_count += u64::from(collection.is_newest_revision_of(key, *seq, current.end_seq)?);
    }
    collection.check_appendable()?;
    let record_count = positions.count();
    let reason = request.reason.clone();
    let erasure = Erasure { positions, records: record_count, keys: key_count, reason };
    let mut batch = BatchBuilder::new(admin_op.permit, None).with_actor(request.actor.clone());
    batch.begin_collection_part(collection.id);
    add_admin_leaf(&shard.env, &mut batch, LeafKind::Erasure, &erasure.to_document()?);
    shard.commit(CommitWork::Write(batch.finish()))?;
    shard
        .retention_stats
        .record(&view.descriptor.name, DeletionCounts { records: record_count, collections: 0 });
    Ok(())
}
