//! Erasing records that are older than the maximum age of their collection (`retention.rs`). The leader does this once
//! an hour, in steps, and logs each step like any other erasure.
//!
//! A step looks for expired records while others write. Writers of the collection wait only while the erasure is
//! logged. Between two steps, the thread does its other work.
//!
//! Expired records are erased without the locks of their keys, because there can be millions. A transaction that has
//! read one of them may find it erased when it reads it again.

use crate::collection::CollectionId;
use crate::error::{Code, Result};
use crate::host::sync::Mutex;
use crate::host::sync::atomic::{AtomicU64, Ordering};
use crate::host::trusted::TrustedTimes;
use crate::proof::assessment::removals::expiry_reason;
use crate::proof::{Erasure, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::acts::{Act, add_own_leaf};
use crate::shard::commit::committer::Work;
use crate::shard::entry::BatchBuilder;
use crate::shard::erasure::postponed;
use crate::shard::erasure::retention::{Retention, days_us};
use crate::shard::state::View;
use crate::shard::trace::Destroyed;

/// Leaves that one step examines.
const LEAVES_AT_ONCE: u64 = 20_000;

/// The state of the job that erases expired records.
#[derive(Default)]
pub(in crate::shard) struct Expiring {
    /// The number of collections whose records expire. It is updated when a descriptor is applied.
    count: AtomicU64,
    /// The collection that the last step has examined, and where to continue in it. `None` between two rounds.
    last: Mutex<Option<(CollectionId, Option<u64>)>>,
}

impl Expiring {
    /// Updates the number after the settings of one collection have changed.
    pub fn note(&self, before: bool, now: bool) {
        match (before, now) {
            (false, true) => drop(self.count.fetch_add(1, Ordering::AcqRel)),
            (true, false) => drop(self.count.fetch_sub(1, Ordering::AcqRel)),
            _ => {}
        }
    }

    /// Whether any collection has records that expire.
    pub fn is_any(&self) -> bool {
        self.count.load(Ordering::Acquire) > 0
    }

    /// Whether a round through all collections has begun and not ended.
    pub fn is_in_round(&self) -> bool {
        self.last.lock().is_some()
    }

    /// Ends the round. The next one begins with the first collection.
    pub fn end_round(&self) {
        *self.last.lock() = None;
    }

    /// Erases expired records of one collection, unless a hold covers them. Returns false at the end of a round
    /// through all collections.
    pub fn erase_some(&self, act: &Act<'_>) -> Result<bool> {
        let state = act.shard.snapshot();
        let last = *self.last.lock();
        let is_due = |id: &CollectionId| match last {
            Some((last, Some(_))) => *id >= last,
            Some((last, None)) => *id > last,
            None => true,
        };
        let ids = state.names.values().copied();
        let awaits = |id| state.live(id).is_some_and(|view| view.descriptor.awaits_expiry());
        let Some(id) = ids.filter(|id| is_due(id) && awaits(*id)).min() else {
            self.end_round();
            return Ok(false);
        };
        let from_seq = last.filter(|(last, _)| *last == id).and_then(|(_, seq)| seq).unwrap_or(0);
        if from_seq == 0 {
            match postponed::erase_due(act, id) {
                Err(error) if error.code() == Code::Corrupt => {
                    act.shard.env.pool.damages().note(&error);
                }
                // The next round tries again.
                Err(error) if act.shard.env.archive.has_caused(&error) => {}
                erased => erased?,
            }
        }
        let next_seq = match erase_expired_of(act, id, from_seq) {
            // An error would disable the writes of all collections.
            Err(error) if error.code() == Code::Corrupt => {
                act.shard.env.pool.damages().note(&error);
                None
            }
            Err(error) if act.shard.env.archive.has_caused(&error) => None,
            next_seq => next_seq?,
        };
        *self.last.lock() = Some((id, next_seq));
        Ok(true)
    }
}

/// Expired records of a collection.
struct Expired {
    positions: Positions,
    records: u64,
    /// The records among them that are the newest revisions of their keys, in ascending order.
    newest: Vec<u64>,
    /// Where to continue. `None` if no later record has expired.
    next_seq: Option<u64>,
}

impl Expired {
    /// Finds expired records from `from_seq` on.
    fn find(shard: &Shard, view: &View, from_seq: u64, times: TrustedTimes) -> Result<Self> {
        let collection = &view.collection;
        let settings = &view.descriptor.settings;
        let end_seq =
            view.seq_at(times.maximum_us.saturating_sub(days_us(settings.retain_max_days)))?;
        let retention = Retention::agreed(view, shard, times.minimum_us)?;
        let erased = collection.erasures.load_full();
        let mut found = Expired {
            positions: Positions::default(),
            records: 0,
            newest: Vec::new(),
            next_seq: None,
        };
        let mut reader = collection.ledger.reader();
        let mut seq = from_seq;
        for _ in 0..LEAVES_AT_ONCE {
            if seq >= end_seq {
                return Ok(found);
            }
            if erased.contains(seq) {
                // Skip the run of erased records without reading them.
                let runs = erased.positions.runs();
                seq = runs[runs.partition_point(|(_, last)| *last < seq)].1 + 1;
                continue;
            }
            match collection.look_with(&mut reader, seq) {
                Ok(Some(leaf)) if leaf.kind == LeafKind::Record => {
                    // The earlier revisions of a personal key must be erased first (`read/keys.rs`).
                    let is_kept =
                        |before| !erased.contains(before) && !found.positions.contains(before);
                    let must_wait =
                        collection.has_personal_keys && leaf.prev_seq.is_some_and(is_kept);
                    if !must_wait && retention.permits(&leaf)? {
                        found.positions.push_last(seq);
                        found.records += 1;
                        let key = leaf.key.unwrap_or_default();
                        if !settings.revisions
                            || collection.is_newest_of(&key, seq, view.end_seq)?
                        {
                            found.newest.push(seq);
                        }
                    }
                }
                // Headers between two erased records keep the run together.
                Ok(Some(leaf)) if leaf.kind == LeafKind::BlockHeader => {
                    if found.positions.last().is_some_and(|last| last + 1 == seq) {
                        found.positions.push_last(seq);
                    }
                }
                Ok(_) => {}
                // The other records can be erased. `verify` reports the damage.
                Err(error) if error.code() == Code::Corrupt => reader = collection.ledger.reader(),
                Err(error) => return Err(error),
            }
            seq += 1;
        }
        found.next_seq = Some(seq);
        Ok(found)
    }

    /// The number of keys that have no readable newest revision after the erasure. `view` is the view in which the
    /// records were found, and `current` the newest one.
    fn keys(&self, view: &View, now: &View) -> Result<u64> {
        let mut keys = self.newest.len() as u64;
        if !view.descriptor.settings.revisions {
            return Ok(keys);
        }
        for seq in view.end_seq..now.end_seq {
            let leaf = match now.collection.read_leaf(seq) {
                // The header of a block that is not written yet cannot be read.
                Err(error) if error.code() == Code::Corrupt && error.place().is_none() => continue,
                leaf => leaf?,
            };
            let is_next = |prev_seq| self.newest.binary_search(&prev_seq).is_ok();
            keys -= u64::from(leaf.prev_seq.is_some_and(is_next));
        }
        Ok(keys)
    }
}

/// Erases the next expired records of a collection from `from_seq` on. Returns where to continue, or `None` at the
/// end.
fn erase_expired_of(act: &Act<'_>, id: CollectionId, from_seq: u64) -> Result<Option<u64>> {
    let shard = act.shard;
    let Some(times) = shard.clock().trusted_times() else { return Ok(None) };
    let find = |view: &View| {
        let expires = view.descriptor.settings.retain_max_days > 0;
        expires.then(|| Expired::find(shard, view, from_seq, times)).transpose()
    };
    let Some((view, Some(expired))) = act.read_collection(id, find)? else { return Ok(None) };
    let (view, collection) = (&view, &view.collection);
    if expired.records == 0 {
        return Ok(expired.next_seq);
    }
    // The rules are those with which the records were found, because `act` excludes changes of settings and holds.
    let _gate = collection.gate.write();
    let state = shard.snapshot();
    let Some(now) = state.live(id) else { return Ok(None) };
    if state.two_phase.prepared_in(id).is_some() {
        // Its records may become the newest revisions at any time. They do not hold the collection lock.
        return Ok(None);
    }
    let erased = collection.erasures.load_full();
    let mut runs = expired.positions.runs().iter();
    if runs.any(|(first, last)| erased.positions.meets(*first, last + 1)) {
        // A user has erased some of them meanwhile.
        return Ok(Some(from_seq));
    }
    collection.check_end()?;
    let keys = expired.keys(view, now)?;
    let reason = expiry_reason(view.descriptor.settings.retain_max_days);
    let Expired { positions, records, next_seq, .. } = expired;
    let erasure = Erasure { positions, records, keys, reason };
    let mut batch = BatchBuilder::new(act.permit, None);
    batch.part(id);
    add_own_leaf(&shard.env, &mut batch, LeafKind::Erasure, &erasure.to_document()?);
    shard.commit(Work::Write(batch.finish()))?;
    shard.trace.note(&view.descriptor.name, Destroyed { records, collections: 0 });
    Ok(next_seq)
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
