//! Hides records that are older than the maximum age of their collection. The leader erases them only once an hour
//! (`erasure/expiry.rs`), and a read-only handle never does. Until then, the views of readers treat them as erased.
//!
//! Hiding changes no state. So a hold that is set before the erasure still saves its records.

use std::ops::Range;
use std::sync::Arc;

use crate::collection::CollectionDescriptor;
use crate::disk::damage::none_if_corrupt;
use crate::error::Result;
use crate::host::supervision;
use crate::host::trusted_clock::TrustedTimes;
use crate::ledger::{LedgerBodySlot, LedgerReader, StoredLeaf};
use crate::proof::LeafKind;
use crate::shard::read::holds::ActiveHold;
use crate::shard::state::CollectionView;

const DAY_US: i64 = 86_400_000_000;
/// Reading a shorter run of erased records costs less than starting a new read after it.
const JUMP_LEAVES_MIN: u64 = 64;

/// A number of days in microseconds.
pub(crate) fn days_to_us(days: u64) -> i64 {
    i64::try_from(days).unwrap_or(i64::MAX).saturating_mul(DAY_US)
}

/// The records of a collection that have expired at one moment.
#[derive(Debug)]
pub struct ExpiryCutoff {
    /// The settings and holds from which this was computed.
    pub(in crate::shard) descriptor: Arc<CollectionDescriptor>,
    /// The times of the machine's clock at which readers may use it.
    pub(in crate::shard) valid_us: Range<i64>,
    /// Records with an earlier commit time have expired, unless they are held.
    time_us: i64,
    /// All earlier leaves are older than `time_us`, and no later one is. The range is empty unless it is archived or
    /// damaged. Only a reader that meets its records has to read them.
    unknown_seqs: Range<u64>,
    holds: Vec<ActiveHold>,
}

impl ExpiryCutoff {
    /// The records of `view` that have expired at `times`.
    pub(in crate::shard) fn new(
        view: &CollectionView,
        times: TrustedTimes,
        valid_us: Range<i64>,
    ) -> Result<Self> {
        let settings = &view.descriptor.settings;
        let mut time_us =
            times.time_for_expiry_us.saturating_sub(days_to_us(settings.retain_max_days));
        if settings.retain_min_days > 0 {
            let min_age_us = days_to_us(settings.retain_min_days);
            time_us = time_us.min(times.for_min_age_us.saturating_sub(min_age_us));
        }
        let holds = view.active_holds()?;
        let unknown_seqs = match view.seqs_around(time_us)? {
            _ if holds.iter().any(|hold| hold.covers_all) => 0..0,
            archived_seqs if archived_seqs.end != u64::MAX => archived_seqs,
            _ => none_if_corrupt(view.seq_at_time(time_us))?.map_or(0..view.end_seq, |it| it..it),
        };
        Ok(ExpiryCutoff {
            descriptor: view.descriptor.clone(),
            valid_us,
            time_us,
            unknown_seqs,
            holds,
        })
    }

    fn contains(&self, view: &CollectionView, seq: u64) -> Result<bool> {
        if self.holds.is_empty() {
            return Ok(seq < self.unknown_seqs.start
                || view.collection.read_leaf_without_body(seq)?.time_us < self.time_us);
        }
        // A revision of a personal key is erased only after the earlier ones (`keys.rs`), so their holds protect it too.
        let mut next_seq = Some(seq);
        while let Some(seq) = next_seq {
            let leaf = view.collection.read(seq)?;
            let (Some(key), LedgerBodySlot::Live { body, .. }) = (&leaf.key, &leaf.body_slot)
            else {
                break;
            };
            if leaf.time_us >= self.time_us {
                return Ok(false);
            }
            for hold in &self.holds {
                if hold.covers(&leaf, key, body)? {
                    return Ok(false);
                }
            }
            next_seq = leaf.prev_seq.filter(|_| view.collection.has_personal_keys);
        }
        Ok(true)
    }
}

impl CollectionView {
    /// No record from this position on has expired.
    #[inline]
    pub(in crate::shard) fn expired_end_seq(&self) -> u64 {
        self.expiry_cutoff.as_ref().map_or(0, |cutoff| cutoff.unknown_seqs.end)
    }

    /// Whether this view hides the record at `seq`.
    #[inline]
    pub fn is_expired(&self, seq: u64) -> Result<bool> {
        match &self.expiry_cutoff {
            Some(cutoff) if seq < cutoff.unknown_seqs.end => cutoff.contains(self, seq),
            _ => Ok(false),
        }
    }

    /// Removes the document of `leaf` if it is a record that has expired.
    #[inline]
    pub fn hide_if_expired(&self, leaf: StoredLeaf) -> Result<StoredLeaf> {
        let is_expired = leaf.kind == LeafKind::Record && self.is_expired(leaf.seq)?;
        Ok(if is_expired { leaf.into_erased() } else { leaf })
    }

    /// Shortens `seqs` by the expired records and the long runs of erased ones at its start, or with `is_reverse` at
    /// its end. Returns the number of leaves from there to the next such run.
    pub fn jump_over_removed(&self, seqs: &mut Range<u64>, is_reverse: bool) -> u64 {
        if let Some(cutoff) = self.expiry_cutoff.as_ref().filter(|it| it.holds.is_empty()) {
            seqs.start = seqs.start.max(cutoff.unknown_seqs.start.min(seqs.end));
        }
        let erasures = self.collection.erasures.load();
        let runs = erasures.positions.runs();
        let runs = &runs[runs.partition_point(|(_, last)| *last < seqs.start)..];
        let runs = &runs[..runs.partition_point(|(first, _)| *first < seqs.end)];
        let mut long_runs = (runs.iter())
            .filter(|(first, last)| last - first >= JUMP_LEAVES_MIN)
            .map(|(first, last)| *first..last.saturating_add(1));
        while let Some(run) = if is_reverse { long_runs.next_back() } else { long_runs.next() } {
            match is_reverse {
                false if run.start > seqs.start => return run.start - seqs.start,
                true if run.end < seqs.end => return seqs.end - run.end,
                false => seqs.start = run.end.min(seqs.end),
                true => seqs.end = run.start.max(seqs.start),
            }
        }
        seqs.end.saturating_sub(seqs.start)
    }

    /// Removes the positions of expired records from `seqs`.
    pub(super) fn remove_expired(&self, seqs: &mut Vec<u64>) -> Result<()> {
        if self.expiry_cutoff.is_some() {
            let mut kept = Vec::with_capacity(seqs.len());
            for seq in seqs.drain(..) {
                kept.extend((!self.is_expired(seq)?).then_some(seq));
            }
            *seqs = kept;
        }
        Ok(())
    }

    /// Counts the keys whose newest revision has expired, and is not erased yet.
    pub(super) fn expired_key_count(&self) -> Result<u64> {
        let mut count = 0;
        let mut from_seq = 0;
        let mut reader = self.collection.ledger.reader();
        while let Some(leaf) = self.next_expired(&mut reader, from_seq..self.end_seq)? {
            let key = leaf.key.unwrap_or_default();
            let is_newest = !self.descriptor.settings.revisions
                || self.collection.is_newest_revision_of(&key, leaf.seq, self.end_seq)?;
            count += u64::from(is_newest);
            from_seq = leaf.seq + 1;
        }
        Ok(count)
    }

    /// Returns the first record among `seqs` that has expired, and is not erased yet.
    pub(in crate::shard) fn next_expired(
        &self,
        reader: &mut LedgerReader,
        seqs: Range<u64>,
    ) -> Result<Option<StoredLeaf>> {
        let erasures = self.collection.erasures.load();
        let erased_runs = erasures.positions.runs();
        let mut seq = seqs.start;
        while seq < seqs.end.min(self.expired_end_seq()) {
            if erasures.contains(seq) {
                seq = erased_runs[erased_runs.partition_point(|(_, last)| *last < seq)].1 + 1;
                continue;
            }
            supervision::check_cancelled()?;
            // No reader gets a damaged record, and `verify` reports it.
            let leaf = none_if_corrupt(self.collection.try_read_with(reader, seq))?.flatten();
            if leaf.as_ref().is_some_and(|leaf| leaf.kind == LeafKind::Record)
                && self.is_expired(seq)?
            {
                return Ok(leaf);
            }
            seq += 1;
        }
        Ok(None)
    }
}
