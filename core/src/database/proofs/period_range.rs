//! Finds the range of the log that proves a period, and the further leaves that a followed table needs.

use std::ops::{Range, RangeInclusive};

use super::encoded;
use crate::document::{Document, Timestamp};
use crate::error::{Code, Error, Result};
use crate::host::supervision;
use crate::ledger::{Slot, StoredLeaf};
use crate::proof::answer::followed::{Coverage, GAPS_KEY, committed};
use crate::proof::answer::{LogFacts, ShownLeaf};
use crate::proof::{LeafKind, Opening, period};
use crate::shard::state::View;

/// The newest leaves among which a proof looks for the one with the coverage. A busy table adds fewer while witnesses
/// sign.
const SEARCHED_LEAVES_MAX: usize = 200_000;

/// The times of a period.
pub(super) struct PeriodTimes {
    /// In microseconds since 1970.
    pub times: RangeInclusive<i64>,
    /// Whether they are those of PostgreSQL's commits.
    pub is_of_source: bool,
}

impl PeriodTimes {
    pub fn of(filter: &Document) -> Result<PeriodTimes> {
        let times = period::any_times_of(filter).ok_or_else(|| {
            Error::invalid("the proof of a period takes a filter with only a range of $time")
        })?;
        Ok(PeriodTimes { times, is_of_source: period::source_times_of(filter).is_some() })
    }

    /// The leaves of the period in `view`, with their two neighbours.
    pub fn range(&self, view: &View) -> Result<Range<u64>> {
        let mut first_seq = view.seq_at(*self.times.start())?;
        let mut after_seq = view.seq_at(self.times.end().saturating_add(1))?;
        if self.is_of_source {
            first_seq = first_seq.min(
                view.end_in_source(Timestamp::from_micros(self.times.start().saturating_sub(1)))?,
            );
            after_seq =
                after_seq.max(view.undated_at(Timestamp::from_micros(*self.times.end()))?.end);
        }
        let first_seq = first_seq.saturating_sub(1);
        Ok(first_seq..view.end_seq.min(after_seq.max(first_seq) + 1))
    }

    /// Whether a reader counts a record of the range as one of the period, unless its document shows otherwise.
    pub fn seems_to_have(&self, record: &StoredLeaf) -> bool {
        self.times.contains(&record.time_us)
            || self.is_of_source && record.time_us > *self.times.end()
    }

    /// Whether a record of the range is one of the period.
    pub fn has(&self, record: &StoredLeaf) -> Result<bool> {
        if !self.is_of_source {
            return Ok(self.seems_to_have(record));
        }
        let time = record.record_document().as_ref().map(committed).transpose()?.flatten();
        let is_row = record.key.as_deref() != Some(GAPS_KEY.as_bytes());
        Ok(is_row
            && time.map_or(self.seems_to_have(record), |it| self.times.contains(&it.micros())))
    }

    /// Whether the reader needs the document of a record to place it.
    pub fn needs_document(&self, record: &StoredLeaf, first_seq: u64) -> Result<bool> {
        let is_plain = || Ok::<_, Error>(self.seems_to_have(record) && self.has(record)?);
        Ok(self.is_of_source && record.seq > first_seq && !is_plain()?)
    }

    /// The position of the leaf with the coverage. Only the period of a source needs one.
    pub fn coverage_seq(&self, signed: &View) -> Result<Option<u64>> {
        match stated_coverage(signed)? {
            None if self.is_of_source => Err(Error::new(
                Code::PreconditionFailed,
                "no signed leaf states how far a follower of the collection has come",
            )),
            stated => Ok(stated.map(|it| it.seq)),
        }
    }
}

/// A leaf that states the coverage.
pub(super) struct StatedCoverage {
    pub seq: u64,
    pub time_us: i64,
    pub coverage: Coverage,
}

impl StatedCoverage {
    /// Whether it follows a period that ends at `end_us`, and a new leaf with the `current` coverage would add nothing
    /// to it.
    pub fn serves(&self, present: &Coverage, end_us: i64) -> bool {
        let needed = present.until.min(Some(Timestamp::from_micros(end_us)));
        self.coverage.until >= needed
            && self.time_us > end_us
            && Coverage { until: present.until, ..self.coverage.clone() } == *present
    }
}

/// The newest such leaf of a followed collection.
pub(super) fn stated_coverage(view: &View) -> Result<Option<StatedCoverage>> {
    if !view.descriptor.settings.is_followed() {
        return Ok(None);
    }
    let mut reader = view.collection.ledger.reader();
    for seq in
        (view.collection.ledger.archived_end()?..view.end_seq).rev().take(SEARCHED_LEAVES_MAX)
    {
        supervision::check()?;
        if let Some(leaf) = view.collection.look_with(&mut reader, seq)?
            && leaf.kind == LeafKind::Settings
            && let Some(coverage) =
                leaf.body().and_then(|body| LogFacts::of_leaf(leaf.kind, &body)?.coverage)
        {
            return Ok(Some(StatedCoverage { seq, time_us: leaf.time_us, coverage }));
        }
    }
    Ok(None)
}

/// The salt and the body of a leaf, unless it is erased.
pub(super) fn opening_of(leaf: &StoredLeaf) -> Option<Opening> {
    let Slot::Live { salt, .. } = &leaf.slot else { return None };
    Some(Opening { salt: *salt, body: leaf.body()?.to_vec() })
}

/// The leaf at `seq` with its body, unless it is erased.
pub(super) fn opened(view: &View, seq: u64) -> Result<Option<ShownLeaf>> {
    let leaf = view.collection.read(seq)?;
    let Some(opening) = opening_of(&leaf) else { return Ok(None) };
    Ok(Some(ShownLeaf { leaf: encoded(view, &leaf)?, opening: Some(opening) }))
}
