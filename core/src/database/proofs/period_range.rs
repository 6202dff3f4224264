//! Finds the range of the log that proves a period, and the further leaves that a followed table needs.

use std::ops::{Range, RangeInclusive};

use super::encode_leaf;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::proof::answer::followed::{Coverage, GAPS_KEY, source_commit_time};
use crate::proof::answer::{DisclosedLeaf, LogFacts};
use crate::proof::{LeafKind, Opening, period};
use crate::shard::state::CollectionView;

/// The newest leaves among which a proof looks for the one with the coverage. A busy table adds fewer while witnesses
/// sign.
const SEARCHED_LEAVES_MAX: usize = 200_000;

/// The times of a period.
pub(super) struct PeriodTimes {
    /// In microseconds since 1970.
    pub range_us: RangeInclusive<i64>,
    /// Whether they are those of the commits in the source of a followed collection.
    pub is_source_time: bool,
}

impl PeriodTimes {
    pub fn from_filter(filter: &Document) -> Result<PeriodTimes> {
        let times = period::period_time_range(filter).ok_or_else(|| {
            Error::invalid("the proof of a period takes a filter with only a range of $time")
        })?;
        Ok(PeriodTimes {
            range_us: times,
            is_source_time: period::source_time_range(filter).is_some(),
        })
    }

    /// The leaves of the period in `view`, with their two neighbours.
    pub fn leaf_range(&self, view: &CollectionView) -> Result<Range<u64>> {
        let mut first_seq = view.seq_at_time(*self.range_us.start())?;
        let mut after_seq = view.seq_at_time(self.range_us.end().saturating_add(1))?;
        if self.is_source_time {
            first_seq = first_seq.min(view.end_seq_at_source_time(Timestamp::from_micros(
                self.range_us.start().saturating_sub(1),
            ))?);
            after_seq = after_seq.max(
                view.seqs_not_known_later_than(Timestamp::from_micros(*self.range_us.end()))?.end,
            );
        }
        let first_seq = first_seq.saturating_sub(1);
        Ok(first_seq..view.end_seq.min(after_seq.max(first_seq) + 1))
    }

    /// Whether a reader counts a record of the range as one of the period, unless its document shows otherwise.
    pub fn may_contain(&self, record: &StoredLeaf) -> bool {
        self.range_us.contains(&record.time_us)
            || self.is_source_time && record.time_us > *self.range_us.end()
    }

    /// Whether a record of the range is one of the period.
    pub fn contains(&self, record: &StoredLeaf) -> Result<bool> {
        if !self.is_source_time {
            return Ok(self.may_contain(record));
        }
        let time = record.record_document().as_ref().map(source_commit_time).transpose()?.flatten();
        let is_row = record.key.as_deref() != Some(GAPS_KEY.as_bytes());
        Ok(is_row
            && time.map_or(self.may_contain(record), |it| self.range_us.contains(&it.micros())))
    }

    /// Whether the reader needs the document of a record to place it.
    pub fn needs_document(&self, record: &StoredLeaf, first_seq: u64) -> Result<bool> {
        let is_unambiguous = || Ok::<_, Error>(self.may_contain(record) && self.contains(record)?);
        Ok(self.is_source_time && record.seq > first_seq && !is_unambiguous()?)
    }

    /// The position of the leaf with the coverage. Only the period of a source needs one.
    pub fn coverage_seq(&self, signed_view: &CollectionView) -> Result<Option<u64>> {
        match find_coverage_leaf(signed_view)? {
            None if self.is_source_time => Err(Error::new(
                Code::PreconditionFailed,
                "no signed leaf states how far a follower of the collection has come",
            )),
            coverage_leaf => Ok(coverage_leaf.map(|it| it.seq)),
        }
    }
}

/// A leaf that states the coverage.
pub(super) struct CoverageLeaf {
    pub seq: u64,
    pub time_us: i64,
    pub coverage: Coverage,
}

impl CoverageLeaf {
    /// Whether it follows a period that ends at `end_us`, and a new leaf with the `current` coverage would add nothing
    /// to it.
    pub fn is_sufficient(&self, current: &Coverage, end_us: i64) -> bool {
        let needed_until = current.until.min(Some(Timestamp::from_micros(end_us)));
        self.coverage.until >= needed_until
            && self.time_us > end_us
            && Coverage { until: current.until, ..self.coverage.clone() } == *current
    }
}

/// The newest such leaf of a followed collection.
pub(super) fn find_coverage_leaf(view: &CollectionView) -> Result<Option<CoverageLeaf>> {
    if !view.descriptor.settings.is_followed() {
        return Ok(None);
    }
    let mut reader = view.collection.ledger.reader();
    for seq in
        (view.collection.ledger.archived_end_seq()?..view.end_seq).rev().take(SEARCHED_LEAVES_MAX)
    {
        supervision::check_cancelled()?;
        if let Some(leaf) = view.collection.try_read_with(&mut reader, seq)?
            && leaf.kind == LeafKind::Settings
            && let Some(coverage) =
                leaf.body().and_then(|body| LogFacts::from_leaf(leaf.kind, &body)?.coverage)
        {
            return Ok(Some(CoverageLeaf { seq, time_us: leaf.time_us, coverage }));
        }
    }
    Ok(None)
}

/// The salt and the body of a leaf, unless it is erased.
pub(super) fn salt_and_body(leaf: &StoredLeaf) -> Option<Opening> {
    let LedgerBodySlot::Live { salt, .. } = &leaf.body_slot else { return None };
    Some(Opening { salt: *salt, body: leaf.body()?.to_vec() })
}

/// The leaf at `seq` with its body, unless it is erased.
pub(super) fn leaf_with_body(view: &CollectionView, seq: u64) -> Result<Option<DisclosedLeaf>> {
    let leaf = view.collection.read(seq)?;
    let Some(opening) = salt_and_body(&leaf) else { return Ok(None) };
    Ok(Some(DisclosedLeaf { leaf: encode_leaf(view, &leaf)?, opening: Some(opening) }))
}
