//! The times and gaps of a collection that follows PostgreSQL. A revision can be stored long after its commit
//! there, but in the same order. So a binary search over the documents finds the state that the table had at
//! a time. A *gap* is a period whose changes can be missing. The record with `GAPS_KEY` lists all of them.

use std::ops::Range;

use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::ledger::StoredLeaf;
use crate::proof::answer::followed::{GAPS_KEY, Gap, source_commit_time};
use crate::shard::state::CollectionView;

/// How far PostgreSQL's clock may be ahead. Older leaves are not searched, because they can be in the archive.
const CLOCK_SKEW_US_MAX: i64 = 24 * 3_600_000_000;
/// The newest leaves in which [`CollectionView::last_source_commit_time`] looks for a revision. A whole log can be erased.
const SEARCHED_LEAVES_MAX: usize = 10_000;

impl CollectionView {
    /// Returns the end of the revisions that PostgreSQL had committed at `time`.
    pub fn end_seq_at_source_time(&self, time: Timestamp) -> Result<u64> {
        self.seqs_not_known_later_than(time).map(|undated_seqs| undated_seqs.start)
    }

    /// The leaves from [`CollectionView::end_seq_at_source_time`] to the first revision that is known to be later than `time`.
    pub fn seqs_not_known_later_than(&self, time: Timestamp) -> Result<Range<u64>> {
        let mut low = self.approximate_seq_at(time.micros().saturating_sub(CLOCK_SKEW_US_MAX))?;
        let mut high = self.end_seq;
        let mut first_later_seq = self.end_seq;
        while low < high {
            let middle = low + (high - low) / 2;
            match self.first_source_commit(middle..high)? {
                Some((seq, commit_time)) if commit_time <= time => low = seq + 1,
                found => {
                    (high, first_later_seq) =
                        (middle, found.map_or(first_later_seq, |(seq, _)| seq))
                }
            }
        }
        // The leaves in between have no such time, for example because they are erased.
        Ok(self.seq_at_time(time.micros().saturating_add(1))?.clamp(low, first_later_seq)
            ..first_later_seq)
    }

    /// Returns when PostgreSQL committed the newest revision. `None` for any other collection, and if the newest
    /// leaves have none.
    pub fn last_source_commit_time(&self) -> Result<Option<Timestamp>> {
        let end_seq = if self.descriptor.settings.is_followed() { self.end_seq } else { 0 };
        let newest_seqs = (0..end_seq).rev().take(SEARCHED_LEAVES_MAX);
        Ok(self.first_source_commit(newest_seqs)?.map(|(_, time)| time))
    }

    /// Refuses a revision of the record of gaps that drops or shortens one.
    #[inline]
    pub fn check_gaps_preserved(&self, key: &str, new_record: &Document) -> Result<()> {
        if self.descriptor.follower_journal.is_none() || key != GAPS_KEY {
            return Ok(());
        }
        let new_gaps = Gap::list_from_record(new_record)?;
        if self
            .latest_gaps_record()?
            .is_none_or(|(_, gaps)| gaps.iter().all(|gap| gap.is_preserved_in(&new_gaps)))
        {
            return Ok(());
        }
        let detail = format!(
            "{GAPS_KEY} lists the gaps of {}, and none can be taken back",
            self.descriptor.name
        );
        Err(Error::new(Code::PreconditionFailed, detail))
    }

    /// Returns the newest record that lists the gaps, and these gaps.
    pub fn latest_gaps_record(&self) -> Result<Option<(StoredLeaf, Vec<Gap>)>> {
        let is_followed = self.descriptor.settings.is_followed();
        let leaf = if is_followed { self.get(GAPS_KEY.as_bytes(), None)? } else { None };
        let Some((record, leaf)) = leaf.and_then(|leaf| Some((leaf.record_document()?, leaf)))
        else {
            return Ok(None);
        };
        Ok(Some((leaf, Gap::list_from_record(&record)?)))
    }

    fn first_source_commit(
        &self,
        seqs: impl Iterator<Item = u64>,
    ) -> Result<Option<(u64, Timestamp)>> {
        let mut reader = self.collection.ledger.reader();
        for seq in seqs {
            let leaf = self.collection.try_read_with(&mut reader, seq)?;
            if let Some(record) = leaf.and_then(|leaf| leaf.record_document())
                && let Some(time) = source_commit_time(&record)?
            {
                return Ok(Some((seq, time)));
            }
        }
        Ok(None)
    }
}
