//! Erasing records that are older than the maximum age of their collection (`retention.rs`). The leader does this once
//! an hour, in steps, and logs each step like any other erasure.
//!
//! A step looks for expired records while others write. Writers of the collection wait only while the erasure is
//! logged. Between two steps, the thread does its other work.
//!
//! Expired records are erased without the locks of their keys, because there can be millions. A transaction that has
//! read one of them may find it erased when it reads it again.

use std::ops::Range;
use std::sync::Arc;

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
use crate::shard::erasure::retention::RetentionChecker;
use crate::shard::read::expired::{ExpiryCutoff, days_to_us};
use crate::shard::retention_stats::DeletionCounts;
use crate::shard::state::CollectionView;

/// Leaves that one step examines.
const LEAVES_PER_STEP: u64 = 20_000;

/// How long readers share one cutoff, in microseconds. It includes the records that expire within this time.
const CUTOFF_VALIDITY_US: i64 = 1_000_000;

impl Shard {
    /// Returns `view` without the records that have expired, for a reader. All who erase or check records use the plain view.
    #[inline]
    pub fn without_expired(&self, mut view: CollectionView) -> Result<CollectionView> {
        if view.descriptor.settings.retain_max_days > 0 {
            view.expiry_cutoff = self.cutoff_for_readers(view.collection.id)?;
        }
        Ok(view)
    }

    fn cutoff_for_readers(&self, id: CollectionId) -> Result<Option<Arc<ExpiryCutoff>>> {
        // The newest rules also apply to earlier states.
        let state = self.current_state();
        let has_max_age = |view: &&CollectionView| view.descriptor.settings.retain_max_days > 0;
        let Some(view) = state.live_view(id).filter(has_max_age) else { return Ok(None) };
        let now_us = self.env.host.clock.wall_us();
        let shared_cutoff = view.collection.expiry_cutoff.load_full().filter(|cutoff| {
            cutoff.valid_us.contains(&now_us) && Arc::ptr_eq(&cutoff.descriptor, &view.descriptor)
        });
        if shared_cutoff.is_some() {
            return Ok(shared_cutoff);
        }
        let Some(mut times) = self.clock_guard().trusted_times() else { return Ok(None) };
        times.time_for_expiry_us = times.time_for_expiry_us.saturating_add(CUTOFF_VALIDITY_US);
        times.for_min_age_us = times.for_min_age_us.saturating_add(CUTOFF_VALIDITY_US);
        let valid_us = now_us..now_us.saturating_add(CUTOFF_VALIDITY_US);
        let cutoff = Arc::new(ExpiryCutoff::new(view, times, valid_us)?);
        view.collection.expiry_cutoff.store(Some(cutoff.clone()));
        Ok(Some(cutoff))
    }

    /// Whether a record among `seqs` has expired by now, and is not erased yet.
    pub fn has_expired_among(&self, view: &CollectionView, seqs: Range<u64>) -> Result<bool> {
        if seqs.start >= self.without_expired(view.clone())?.expired_end_seq() {
            return Ok(false);
        }
        let Some(times) = self.clock_guard().trusted_times() else { return Ok(false) };
        let expiry_cutoff = Some(Arc::new(ExpiryCutoff::new(view, times, 0..0)?));
        let view = CollectionView { expiry_cutoff, ..view.clone() };
        Ok(view.next_expired(&mut view.collection.ledger.reader(), seqs)?.is_some())
    }

    /// Erases the expired records of one collection now.
    pub fn erase_expired_now(&self, id: CollectionId) -> Result<()> {
        let admin_op = AdminOp::begin(self)?;
        let mut next_seq = Some(0);
        while let Some(from_seq) = next_seq {
            next_seq = erase_expired(&admin_op, id, from_seq)?;
        }
        Ok(())
    }
}

/// The state of the job that erases expired records.
#[derive(Default)]
pub(in crate::shard) struct RecordExpiry {
    /// The number of collections whose records expire. It is updated when a descriptor is applied.
    expiring_collection_count: AtomicU64,
    /// The collection that the last step has examined, and where to continue in it. `None` between two rounds.
    cursor: Mutex<Option<(CollectionId, Option<u64>)>>,
}

impl RecordExpiry {
    /// Updates the number after the settings of one collection have changed.
    pub fn update_expiring_collection_count(&self, was_expiring: bool, is_expiring: bool) {
        match (was_expiring, is_expiring) {
            (false, true) => drop(self.expiring_collection_count.fetch_add(1, Ordering::AcqRel)),
            (true, false) => drop(self.expiring_collection_count.fetch_sub(1, Ordering::AcqRel)),
            _ => {}
        }
    }

    /// Whether any collection has records that expire.
    pub fn has_expiring_collections(&self) -> bool {
        self.expiring_collection_count.load(Ordering::Acquire) > 0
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
        let cursor = *self.cursor.lock();
        let is_ahead_of_cursor = |id: &CollectionId| match cursor {
            Some((cursor_id, Some(_))) => *id >= cursor_id,
            Some((cursor_id, None)) => *id > cursor_id,
            None => true,
        };
        let ids = state.ids_by_name.values().copied();
        let awaits_expiry =
            |id| state.live_view(id).is_some_and(|view| view.descriptor.needs_expiry());
        let Some(id) = ids.filter(|id| is_ahead_of_cursor(id) && awaits_expiry(*id)).min() else {
            self.end_round();
            return Ok(false);
        };
        let from_seq =
            cursor.filter(|(cursor_id, _)| *cursor_id == id).and_then(|(_, seq)| seq).unwrap_or(0);
        if from_seq == 0 {
            match postponed::erase_due_records(admin_op, id) {
                Err(error) if error.code() == Code::Corrupt => {
                    admin_op.shard.env.file_pool.damage_registry().report(&error);
                }
                // The next round tries again.
                Err(error) if admin_op.shard.env.archive.is_likely_cause_of(&error) => {}
                result => result?,
            }
        }
        let next_seq = match erase_expired(admin_op, id, from_seq) {
            // An error would disable the writes of all collections.
            Err(error) if error.code() == Code::Corrupt => {
                admin_op.shard.env.file_pool.damage_registry().report(&error);
                None
            }
            Err(error) if admin_op.shard.env.archive.is_likely_cause_of(&error) => None,
            next_seq => next_seq?,
        };
        *self.cursor.lock() = Some((id, next_seq));
        Ok(true)
    }
}

/// Expired records of a collection.
struct ExpiredRecords {
    positions: Positions,
    record_count: u64,
    /// The records among them that are the newest revisions of their keys, in ascending order.
    newest_revision_seqs: Vec<u64>,
    /// Where to continue. `None` if no later record has expired.
    next_seq: Option<u64>,
}

impl ExpiredRecords {
    /// Finds expired records from `from_seq` on.
    fn find(view: &CollectionView, from_seq: u64, times: TrustedTimes) -> Result<Self> {
        let collection = &view.collection;
        let settings = &view.descriptor.settings;
        let end_seq = view.seq_at_time(
            times.time_for_expiry_us.saturating_sub(days_to_us(settings.retain_max_days)),
        )?;
        let retention = RetentionChecker::at_time(view, times.for_min_age_us)?;
        let erasures = collection.erasures.load_full();
        let mut expired = ExpiredRecords {
            positions: Positions::default(),
            record_count: 0,
            newest_revision_seqs: Vec::new(),
            next_seq: None,
        };
        let mut reader = collection.ledger.reader();
        let mut seq = from_seq;
        for _ in 0..LEAVES_PER_STEP {
            if seq >= end_seq {
                return Ok(expired);
            }
            if erasures.contains(seq) {
                // Skip the run of erased records without reading them.
                let runs = erasures.positions.runs();
                seq = runs[runs.partition_point(|(_, last)| *last < seq)].1 + 1;
                continue;
            }
            match collection.try_read_with(&mut reader, seq) {
                Ok(Some(leaf)) if leaf.kind == LeafKind::Record => {
                    // The earlier revisions of a personal key must be erased first (`read/keys.rs`).
                    let is_not_erased = |prev_seq| {
                        !erasures.contains(prev_seq) && !expired.positions.contains(prev_seq)
                    };
                    let must_wait =
                        collection.has_personal_keys && leaf.prev_seq.is_some_and(is_not_erased);
                    if !must_wait && retention.may_erase(&leaf)? {
                        expired.positions.push_last(seq);
                        expired.record_count += 1;
                        let key = leaf.key.unwrap_or_default();
                        if !settings.revisions
                            || collection.is_newest_revision_of(&key, seq, view.end_seq)?
                        {
                            expired.newest_revision_seqs.push(seq);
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
        let mut key_count = self.newest_revision_seqs.len() as u64;
        if !view.descriptor.settings.revisions {
            return Ok(key_count);
        }
        for seq in view.end_seq..current.end_seq {
            let leaf = match current.collection.read_leaf_without_body(seq) {
                // The header of a block that is not written yet cannot be read. That error names no file.
                Err(error)
                    if error.code() == Code::Corrupt && error.file_and_offset().is_none() =>
                {
                    continue;
                }
                leaf => leaf?,
            };
            let supersedes_expired =
                |prev_seq| self.newest_revision_seqs.binary_search(&prev_seq).is_ok();
            key_count -= u64::from(leaf.prev_seq.is_some_and(supersedes_expired));
        }
        Ok(key_count)
    }
}

/// Erases the next expired records of a collection from `from_seq` on. Returns where to continue, or `None` at the
/// end.
fn erase_expired(admin_op: &AdminOp<'_>, id: CollectionId, from_seq: u64) -> Result<Option<u64>> {
    let shard = admin_op.shard;
    let Some(times) = shard.clock_guard().trusted_times() else { return Ok(None) };
    let find_expired = |view: &CollectionView| {
        let has_max_age = view.descriptor.settings.retain_max_days > 0;
        has_max_age.then(|| ExpiredRecords::find(view, from_seq, times)).transpose()
    };
    let Some((view, Some(expired))) = admin_op.read_collection(id, find_expired)? else {
        return Ok(None);
    };
    let (view, collection) = (&view, &view.collection);
    if expired.record_count == 0 {
        return Ok(expired.next_seq);
    }
    // The rules are those with which the records were found, because `admin_op` excludes changes of settings and holds.
    let _collection_guard = collection.collection_lock.write();
    let state = shard.snapshot();
    let Some(current) = state.live_view(id) else { return Ok(None) };
    if state.two_phase.any_prepared_in(id).is_some() {
        // Its records may become the newest revisions at any time. They do not hold the collection lock.
        return Ok(None);
    }
    let erasures = collection.erasures.load_full();
    let mut runs = expired.positions.runs().iter();
    if runs.any(|(first, last)| erasures.positions.overlaps(*first, last + 1)) {
        // A user has erased some of them meanwhile.
        return Ok(Some(from_seq));
    }
    collection.check_appendable()?;
    let key_count = expired.erased_key_count(view, current)?;
    let reason = expiry_reason(view.descriptor.settings.retain_max_days);
    let ExpiredRecords { positions, record_count, next_seq, .. } = expired;
    let erasure = Erasure { positions, records: record_count, keys: key_count, reason };
    let mut batch = BatchBuilder::new(admin_op.permit, None);
    batch.begin_collection_part(id);
    add_admin_leaf(&shard.env, &mut batch, LeafKind::Erasure, &erasure.to_document()?);
    shard.commit(CommitWork::Write(batch.finish()))?;
    shard
        .retention_stats
        .record(&view.descriptor.name, DeletionCounts { records: record_count, collections: 0 });
    Ok(next_seq)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
