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
use crate::host::trusted_clock::TrustedTimes;
use crate::proof::assessment::removals::expiry_reason;
use crate::proof::{Erasure, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::commit::admin_op::{AdminOp, add_admin_leaf};
use crate::shard::commit::committer::CommitWork;
use crate::shard::entry::BatchBuilder;
use crate::shard::erasure::postponed;
use crate::shard::erasure::retention::{RetentionChecker, days_us};
use crate::shard::retention_stats::DeletionCounts;
use crate::shard::state::CollectionView;

/// Leaves that one step examines.
const LEAVES_PER_STEP: u64 = 20_000;

/// The state of the job that erases expired records.
#[derive(Default)]
pub(in crate::shard) struct RecordExpiry {
    /// The number of collections whose records expire. It is updated when a descriptor is applied.
    collection_count: AtomicU64,
    /// The collection that the last step has examined, and where to continue in it. `None` between two rounds.
    cursor: Mutex<Option<(CollectionId, Option<u64>)>>,
}

impl RecordExpiry {
    /// Updates the number after the settings of one collection have changed.
    pub fn update_count(&self, was_expiring: bool, is_expiring: bool) {
        match (was_expiring, is_expiring) {
            (false, true) => drop(self.collection_count.fetch_add(1, Ordering::AcqRel)),
            (true, false) => drop(self.collection_count.fetch_sub(1, Ordering::AcqRel)),
            _ => {}
        }
    }

    /// Whether any collection has records that expire.
    pub fn has_collections(&self) -> bool {
        self.collection_count.load(Ordering::Acquire) > 0
    }

    /// Whether a round through all collections has begun and not ended.
    pub fn is_in_round(&self) -> bool {
        self.cursor.lock().is_some()
    }

    /// Ends the round. The next one begins with the first collection.
    pub fn end_round(&self) {
        *self.cursor.lock() = None;
    }

    /// Erases expired records of one collection, unless a hold covers them. Returns false at the end of a round
    /// through all collections.
    pub fn run_step(&self, admin_op: &AdminOp<'_>) -> Result<bool> {
        let state = admin_op.shard.snapshot();
        let last = *self.cursor.lock();
        let is_due = |id: &CollectionId| match last {
            Some((last, Some(_))) => *id >= last,
            Some((last, None)) => *id > last,
            None => true,
        };
        let ids = state.names.values().copied();
        let awaits_expiry = |id| state.live(id).is_some_and(|view| view.descriptor.awaits_expiry());
        let Some(id) = ids.filter(|id| is_due(id) && awaits_expiry(*id)).min() else {
            self.end_round();
            return Ok(false);
        };
        let from_seq = last.filter(|(last, _)| *last == id).and_then(|(_, seq)| seq).unwrap_or(0);
        if from_seq == 0 {
            match postponed::erase_due(admin_op, id) {
                Err(error) if error.code() == Code::Corrupt => {
                    admin_op.shard.env.pool.damages().report(&error);
                }
                // The next round tries again.
                Err(error) if admin_op.shard.env.archive.is_cause_of(&error) => {}
                erased => erased?,
            }
        }
        let next_seq = match erase_expired(admin_op, id, from_seq) {
            // An error would disable the writes of all collections.
            Err(error) if error.code() == Code::Corrupt => {
                admin_op.shard.env.pool.damages().report(&error);
                None
            }
            Err(error) if admin_op.shard.env.archive.is_cause_of(&error) => None,
            next_seq => next_seq?,
        };
        *self.cursor.lock() = Some((id, next_seq));
        Ok(true)
    }
}

/// Expired records of a collection.
struct ExpiredRecords {
    positions: Positions,
    records: u64,
    /// The records among them that are the newest revisions of their keys, in ascending order.
    newest_seqs: Vec<u64>,
    /// Where to continue. `None` if no later record has expired.
    next_seq: Option<u64>,
}

impl ExpiredRecords {
    /// Finds expired records from `from_seq` on.
    fn find(
        shard: &Shard,
        view: &CollectionView,
        from_seq: u64,
        times: TrustedTimes,
    ) -> Result<Self> {
        let collection = &view.collection;
        let settings = &view.descriptor.settings;
        let end_seq = view
            .seq_at_time(times.for_max_age_us.saturating_sub(days_us(settings.retain_max_days)))?;
        let retention = RetentionChecker::at_time(view, shard, times.for_min_age_us)?;
        let erased = collection.erasures.load_full();
        let mut expired = ExpiredRecords {
            positions: Positions::default(),
            records: 0,
            newest_seqs: Vec::new(),
            next_seq: None,
        };
        let mut reader = collection.ledger.reader();
        let mut seq = from_seq;
        for _ in 0..LEAVES_PER_STEP {
            if seq >= end_seq {
                return Ok(expired);
            }
            if erased.contains(seq) {
                // Skip the run of erased records without reading them.
                let runs = erased.positions.runs();
                seq = runs[runs.partition_point(|(_, last)| *last < seq)].1 + 1;
                continue;
            }
            match collection.try_read_with(&mut reader, seq) {
                Ok(Some(leaf)) if leaf.kind == LeafKind::Record => {
                    // The earlier revisions of a personal key must be erased first (`read/keys.rs`).
                    let is_kept =
                        |before| !erased.contains(before) && !expired.positions.contains(before);
                    let must_wait =
                        collection.has_personal_keys && leaf.prev_seq.is_some_and(is_kept);
                    if !must_wait && retention.may_erase(&leaf)? {
                        expired.positions.push_last(seq);
                        expired.records += 1;
                        let key = leaf.key.unwrap_or_default();
                        if !settings.revisions
                            || collection.is_newest_of(&key, seq, view.end_seq)?
                        {
                            expired.newest_seqs.push(seq);
                        }
                    }
                }
                // Headers between two erased records keep the run together.
                Ok(Some(leaf)) if leaf.kind == LeafKind::BlockHeader => {
                    if expired.positions.last().is_some_and(|last| last + 1 == seq) {
                        expired.positions.push_last(seq);
                    }
                }
                Ok(_) => {}
                // The other records can be erased. `verify` reports the damage.
                Err(error) if error.code() == Code::Corrupt => reader = collection.ledger.reader(),
                Err(error) => return Err(error),
            }
            seq += 1;
        }
        expired.next_seq = Some(seq);
        Ok(expired)
    }

    /// The number of keys that have no readable newest revision after the erasure. `view` is the view in which the
    /// records were found, and `current` the newest one.
    fn erased_key_count(&self, view: &CollectionView, current: &CollectionView) -> Result<u64> {
        let mut keys = self.newest_seqs.len() as u64;
        if !view.descriptor.settings.revisions {
            return Ok(keys);
        }
        for seq in view.end_seq..current.end_seq {
            let leaf = match current.collection.read_leaf(seq) {
                // The header of a block that is not written yet cannot be read.
                Err(error) if error.code() == Code::Corrupt && error.place().is_none() => continue,
                leaf => leaf?,
            };
            let supersedes_expired = |prev_seq| self.newest_seqs.binary_search(&prev_seq).is_ok();
            keys -= u64::from(leaf.prev_seq.is_some_and(supersedes_expired));
        }
        Ok(keys)
    }
}

/// Erases the next expired records of a collection from `from_seq` on. Returns where to continue, or `None` at the
/// end.
fn erase_expired(admin_op: &AdminOp<'_>, id: CollectionId, from_seq: u64) -> Result<Option<u64>> {
    let shard = admin_op.shard;
    let Some(times) = shard.clock().trusted_times() else { return Ok(None) };
    let find = |view: &CollectionView| {
        let expires = view.descriptor.settings.retain_max_days > 0;
        expires.then(|| ExpiredRecords::find(shard, view, from_seq, times)).transpose()
    };
    let Some((view, Some(expired))) = admin_op.read_collection(id, find)? else { return Ok(None) };
    let (view, collection) = (&view, &view.collection);
    if expired.records == 0 {
        return Ok(expired.next_seq);
    }
    // The rules are those with which the records were found, because `admin_op` excludes changes of settings and holds.
    let _collection_guard = collection.collection_lock.write();
    let state = shard.snapshot();
    let Some(current) = state.live(id) else { return Ok(None) };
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
    collection.check_appendable()?;
    let keys = expired.erased_key_count(view, current)?;
    let reason = expiry_reason(view.descriptor.settings.retain_max_days);
    let ExpiredRecords { positions, records, next_seq, .. } = expired;
    let erasure = Erasure { positions, records, keys, reason };
    let mut batch = BatchBuilder::new(admin_op.permit, None);
    batch.begin_part(id);
    add_admin_leaf(&shard.env, &mut batch, LeafKind::Erasure, &erasure.to_document()?);
    shard.commit(CommitWork::Write(batch.finish()))?;
    shard.retention_stats.record(&view.descriptor.name, DeletionCounts { records, collections: 0 });
    Ok(next_seq)
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests;
