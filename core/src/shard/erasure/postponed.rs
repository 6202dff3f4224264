//! Erasures that a retention rule or a legal hold has postponed. Each request is a leaf of the collection's log, with
//! the positions of the records and the reason. It contains neither the subject nor keys. The hourly round of expiry
//! (`expiry.rs`) erases each record as soon as no rule protects it.
//!
//! The descriptor names the newest request, and each request ids the one before it. So a request adds a constant
//! number of bytes to the system collection, and it moves, is replicated and is backed up with its collection. When
//! all records are erased, the descriptor names no request any more.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::{CollectionId, Descriptor};
use crate::document::{Document, Object, Value};
use crate::error::Result;
use crate::ledger::{Slot, StoredLeaf};
use crate::proof::{Erasure, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::acts::{Act, add_own_leaf};
use crate::shard::commit::committer::Work;
use crate::shard::entry::{Actor, BatchBuilder};
use crate::shard::erasure::retention::{Retention, days_us};
use crate::shard::state::View;
use crate::shard::trace::Destroyed;
use crate::sorting::ColdSort;

/// The field of the leaf that contains the request.
const REQUEST: &str = "postponed_erasure";
/// The field with the position of the request before it.
const PREVIOUS: &str = "previous";

/// A postponed erasure.
struct Request {
    /// The position of its leaf.
    seq: u64,
    previous_seq: Option<u64>,
    positions: Positions,
    reason: String,
    /// The user who has ordered the erasure.
    actor: Actor,
}

impl Request {
    /// Returns `None` if the leaf is not a request.
    fn of(leaf: &StoredLeaf) -> Result<Option<Request>> {
        let (LeafKind::Settings, Slot::Live { body, .. }) = (leaf.kind, &leaf.slot) else {
            return Ok(None);
        };
        let body = Document::from_trusted(body.clone()).try_to_object()?;
        let Some(Value::Object(erasure)) = body.get(REQUEST) else { return Ok(None) };
        let Erasure { positions, reason, .. } =
            Erasure::from_document(&Document::from_value(erasure)?, leaf.seq)?;
        let previous_seq = body.get(PREVIOUS).and_then(Value::as_i64).map(i64::unsigned_abs);
        Ok(Some(Request {
            seq: leaf.seq,
            previous_seq: previous_seq.filter(|seq| *seq < leaf.seq),
            positions,
            reason,
            actor: leaf.actor.as_deref().map(Arc::from),
        }))
    }
}

/// Returns the requests of a collection that name a record which is not erased yet, the oldest first.
fn open_requests(view: &View) -> Result<Vec<Request>> {
    let mut requests = Vec::new();
    let mut next_seq = view.descriptor.postponed_seq;
    let mut reader = view.collection.ledger.reader();
    while let Some(seq) = next_seq {
        let leaf =
            if seq < view.end_seq { view.collection.look_with(&mut reader, seq)? } else { None };
        let Some(request) = leaf.as_ref().map(Request::of).transpose()?.flatten() else {
            // A restore up to an earlier block has removed the newest requests.
            requests.clear();
            for leaf in view.leaves(0) {
                requests.extend(Request::of(&leaf?)?);
            }
            break;
        };
        next_seq = request.previous_seq;
        requests.push(request);
    }
    let erased = view.collection.erasures.load_full();
    requests.retain(|request| request.positions.iter().any(|seq| !erased.contains(seq)));
    requests.cold_sort_by_key(|request| request.seq);
    Ok(requests)
}

/// The records whose erasure was postponed, and which are not erased yet.
pub fn postponed_positions(view: &View) -> Result<Positions> {
    let mut positions = Positions::default();
    open_requests(view)?.iter().for_each(|request| positions.add(&request.positions));
    positions.remove(&view.collection.erasures.load().positions);
    Ok(positions)
}

/// Logs that the records at `positions` are to be erased as soon as no rule protects them. A repetition logs nothing.
pub fn postpone(act: &Act<'_>, view: &View, mut positions: Positions, reason: &str) -> Result<()> {
    let state = act.shard.snapshot();
    let view = state.view_of(&view.collection, &view.descriptor.name)?;
    // Read the requests before taking the collection lock, because they can be archived. `act` excludes new ones.
    let requests = open_requests(view)?;
    let _gate = view.collection.gate.read();
    for request in requests.iter().filter(|request| request.reason == reason) {
        positions.remove(&request.positions);
    }
    if positions.is_empty() {
        return Ok(());
    }
    let records = positions.count();
    let erasure = Erasure { positions, records, keys: 0, reason: reason.to_owned() };
    let mut body = Object::new();
    body.insert(REQUEST, Value::Object(erasure.to_document()?.try_to_object()?));
    if let Some(previous) = requests.last() {
        body.insert(PREVIOUS, Value::Int(previous.seq as i64));
    }
    // The position of the leaf is only known when it is committed. If the process ends before the descriptor names
    // it, the call has failed, and its repetition logs the request again.
    view.collection.check_end()?;
    let mut batch = BatchBuilder::new(act.permit, None).by(act.actor().clone());
    batch.part(view.collection.id);
    add_own_leaf(&act.shard.env, &mut batch, LeafKind::Settings, &Document::from_value(&body)?);
    let committed = act.shard.commit(Work::Write(batch.finish()))?;
    name_newest(act, view, committed.first_seqs.first().copied())
}

fn name_newest(act: &Act<'_>, view: &View, postponed_seq: Option<u64>) -> Result<()> {
    act.record(&Descriptor { postponed_seq, ..Descriptor::clone(&view.descriptor) }, None)
}

/// Erases the records of a collection whose erasure was postponed, and which no rule protects any more.
pub fn erase_due(act: &Act<'_>, id: CollectionId) -> Result<()> {
    if act.shard.snapshot().live(id).is_none_or(|view| view.descriptor.postponed_seq.is_none()) {
        return Ok(());
    }
    let Some(times) = act.shard.clock().trusted_times() else { return Ok(()) };
    let find = |view: &View| {
        let retention = Retention::agreed(view, act.shard, times.minimum_us)?;
        let end_seq = first_too_young(view, times.minimum_us)?;
        let mut found = Vec::new();
        for request in open_requests(view)? {
            let due = due_of(view, &request.positions.within(0, end_seq), &retention)?;
            let with_key = |seq| Ok((seq, view.collection.read_leaf(seq)?.key.unwrap_or_default()));
            found.push((due.into_iter().map(with_key).collect::<Result<Vec<_>>>()?, request));
        }
        Ok(found)
    };
    // The rules stay as they are, because `act` excludes changes of settings and holds.
    let Some((view, found)) = act.read_collection(id, find)? else { return Ok(()) };
    let view = &view;
    let mut newest_open_seq = None;
    for (due, request) in found {
        if !due.is_empty() {
            erase(act, view, &due, &request)?;
        }
        if request.positions.iter().any(|seq| !view.collection.is_erased(seq)) {
            newest_open_seq = Some(request.seq);
        }
    }
    match newest_open_seq == view.descriptor.postponed_seq {
        true => Ok(()),
        false => name_newest(act, view, newest_open_seq),
    }
}

/// The number of records whose erasure was postponed, and which no rule of `view` protects at the time `now_us`.
/// Leaves out those that expire at this time anyway.
pub fn count_due(view: &View, shard: &Shard, now_us: i64) -> Result<u64> {
    let positions = postponed_positions(view)?;
    if positions.is_empty() {
        return Ok(0);
    }
    let positions = positions.within(0, first_too_young(view, now_us)?);
    let due = due_of(view, &positions, &Retention::agreed(view, shard, now_us)?)?;
    let first_seq = match view.descriptor.settings.retain_max_days {
        0 => 0,
        days => view.seq_at(now_us.saturating_sub(days_us(days)))?,
    };
    Ok(due.range(first_seq..).count() as u64)
}

/// The position from which the minimum age protects all records, so that they need not be read.
fn first_too_young(view: &View, now_us: i64) -> Result<u64> {
    match view.descriptor.settings.retain_min_days {
        0 => Ok(view.end_seq),
        days => view.seq_at(now_us.saturating_sub(days_us(days)).saturating_add(1)),
    }
}

/// The records at `positions` that may be erased now. The earlier revisions of a personal key are erased with them
/// (`read/keys.rs`).
fn due_of(view: &View, positions: &Positions, retention: &Retention<'_>) -> Result<BTreeSet<u64>> {
    let collection = &view.collection;
    let mut due = BTreeSet::new();
    'records: for seq in positions.iter() {
        let mut revisions = Vec::new();
        let mut next_seq = Some(seq);
        while let Some(seq) =
            next_seq.filter(|seq| !collection.is_erased(*seq) && !due.contains(seq))
        {
            let leaf = collection.read(seq)?;
            if !retention.permits(&leaf)? {
                continue 'records;
            }
            revisions.push(seq);
            next_seq = leaf.prev_seq.filter(|_| collection.has_personal_keys);
        }
        due.extend(revisions);
    }
    Ok(due)
}

/// Logs the erasure of the records `due`, given with their keys, with the reason and the user of the request.
fn erase(act: &Act<'_>, view: &View, due: &[(u64, Bytes)], request: &Request) -> Result<()> {
    let shard = act.shard;
    let collection = &view.collection;
    let _gate = collection.gate.write();
    let state = shard.snapshot();
    let Some(now) = state.live(collection.id) else { return Ok(()) };
    if state.two_phase.prepared_in(collection.id).is_some() {
        // Its records may become the newest revisions at any time. The next round tries again.
        return Ok(());
    }
    // A user can have erased some of them meanwhile.
    let positions: Positions =
        due.iter().map(|(seq, _)| *seq).filter(|seq| !collection.is_erased(*seq)).collect();
    if positions.is_empty() {
        return Ok(());
    }
    let mut keys = 0;
    for (seq, key) in due.iter().filter(|(seq, _)| positions.contains(*seq)) {
        keys += u64::from(collection.is_newest_of(key, *seq, now.end_seq)?);
    }
    collection.check_end()?;
    let records = positions.count();
    let reason = request.reason.clone();
    let erasure = Erasure { positions, records, keys, reason };
    let mut batch = BatchBuilder::new(act.permit, None).by(request.actor.clone());
    batch.part(collection.id);
    add_own_leaf(&shard.env, &mut batch, LeafKind::Erasure, &erasure.to_document()?);
    shard.commit(Work::Write(batch.finish()))?;
    shard.trace.note(&view.descriptor.name, Destroyed { records, collections: 0 });
    Ok(())
}
