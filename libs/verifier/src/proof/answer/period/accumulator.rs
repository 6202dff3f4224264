//! Decides what the verified leaves of a period prove. Both forms of its proof pass their leaves through here, in the
//! order of the log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Range, RangeInclusive};

use super::{Period, period_time_range, record_document, source_time_range};
use crate::document::{Document, Timestamp};
use crate::error::Result;
use crate::proof::answer::followed::{Coverage, GAPS_KEY, Gap, source_commit_time};
use crate::proof::answer::{LogFacts, ProvenQuery};
use crate::proof::{Erasure, LeafKind, LeafRef, Removals, integrity_error};

/// Neighbouring records share one time within this span. It only decides whether their erasure is called an expiry.
const RUN_TIME_SPAN_US_MAX: i64 = 60_000_000;

/// Neighbouring records whose documents are not in the proof.
#[derive(Clone, Copy, Debug)]
struct UndisclosedRun {
    last_seq: u64,
    time_us: i64,
}

/// The findings about the leaves so far. Only records without a document need memory.
#[derive(Debug)]
pub(super) struct PeriodAccumulator {
    query: ProvenQuery,
    times: RangeInclusive<i64>,
    /// The leaves that are shown without a gap.
    seqs: Range<u64>,
    range_first_time_us: i64,
    /// The time of the last leaf of `seqs`.
    range_last_time_us: i64,
    /// The position after the last leaf of all, and the time of that leaf.
    next_seq: u64,
    latest_leaf_time_us: i64,
    /// The records of the period that no erasure has named.
    record_count: u64,
    /// The records without a document, by the first position of each run.
    undisclosed_runs: BTreeMap<u64, UndisclosedRun>,
    /// The erased records of the period.
    erased: Removals,
    /// The erasures of earlier records that were made in the period.
    erased_earlier: Removals,
    undisclosed_erasures: u64,
    /// The time of the first leaf in the range that marks a restore or a recovery.
    restored_us: Option<i64>,
    gaps: Vec<Gap>,
    /// Whether `times` are those of the commits in the source.
    uses_source_times: bool,
    /// Whether the range has a revision that the source committed after the period.
    has_later_commit: bool,
    /// What the last leaf with such facts states, and its position.
    coverage: Option<Coverage>,
    coverage_seq: u64,
}

impl PeriodAccumulator {
    pub fn new(query: &ProvenQuery) -> Result<PeriodAccumulator> {
        let times = period_time_range(&query.filter);
        Ok(PeriodAccumulator {
            query: query.clone(),
            times: times.ok_or_else(|| integrity_error("its filter is not a range of $time"))?,
            seqs: 0..0,
            range_first_time_us: i64::MIN,
            range_last_time_us: i64::MIN,
            next_seq: 0,
            latest_leaf_time_us: i64::MIN,
            record_count: 0,
            undisclosed_runs: BTreeMap::new(),
            erased: Removals::default(),
            erased_earlier: Removals::default(),
            undisclosed_erasures: 0,
            restored_us: None,
            gaps: Vec::new(),
            uses_source_times: source_time_range(&query.filter).is_some(),
            has_later_commit: false,
            coverage: None,
            coverage_seq: 0,
        })
    }

    /// Adds the next leaf with its verified body. Returns whether it is a record of the period.
    pub fn add(&mut self, leaf: &LeafRef<'_>, body: Option<&[u8]>) -> Result<bool> {
        let is_in_range = self.extend_range(leaf)?;
        let mut is_in_period = is_in_range && self.times.contains(&leaf.time_us);
        match (leaf.kind, body) {
            (LeafKind::Erasure, Some(body)) => self.add_erasure(leaf, body, is_in_period)?,
            (LeafKind::Erasure, None) => self.undisclosed_erasures += u64::from(is_in_period),
            (LeafKind::Record, Some(body)) if leaf.key_and_document(body)?.0 == GAPS_KEY => {
                self.gaps = Gap::list_from_record(&record_document(leaf, body)?)?;
                is_in_period &= !self.uses_source_times;
            }
            (LeafKind::Record, _) if self.uses_source_times && is_in_range => {
                let time = body
                    .map(|it| source_commit_time(&record_document(leaf, it)?))
                    .transpose()?
                    .flatten()
                    .map(|it| it.micros());
                self.has_later_commit |= time > Some(*self.times.end());
                // Only its document can show that a record which was stored since the beginning is not of the period.
                is_in_period =
                    time.map_or(leaf.time_us >= *self.times.start(), |it| self.times.contains(&it));
            }
            (LeafKind::Settings, Some(body)) => {
                if let Some(coverage) =
                    LogFacts::from_leaf(leaf.kind, &body.to_vec().into()).and_then(|it| it.coverage)
                {
                    self.coverage = Some(coverage);
                    self.coverage_seq = leaf.seq;
                }
            }
            _ => {}
        }
        let is_period_record = is_in_period && leaf.kind == LeafKind::Record;
        self.record_count += u64::from(is_period_record);
        Ok(is_period_record)
    }

    /// Returns whether `leaf` continues the range. It ends at a gap, at a record after `as_of_seq`, or with the first
    /// leaf after the period.
    fn extend_range(&mut self, leaf: &LeafRef<'_>) -> Result<bool> {
        if leaf.seq < self.next_seq {
            return Err(integrity_error("its leaves are not in the order of the log"));
        }
        if leaf.time_us < self.latest_leaf_time_us {
            return Err(integrity_error("the times of the log decrease"));
        }
        self.next_seq = leaf.seq + 1;
        self.latest_leaf_time_us = leaf.time_us;
        // The revisions that the changes of a followed table replace precede the range.
        let is_before_range = self.uses_source_times
            && self.record_count == 0
            && !self.has_later_commit
            && leaf.time_us < *self.times.start();
        if self.seqs.is_empty() || is_before_range {
            if leaf.seq > 0 && leaf.time_us >= *self.times.start() {
                return Err(integrity_error(
                    "its first leaf is not before the period, so records can be missing",
                ));
            }
            self.seqs.start = leaf.seq;
            self.range_first_time_us = leaf.time_us;
        } else {
            let is_after_as_of_seq = leaf.kind == LeafKind::Record
                && self.query.as_of_seq.is_some_and(|seq| leaf.seq > seq);
            if self.has_passed_period_end() || leaf.seq != self.seqs.end || is_after_as_of_seq {
                return Ok(false);
            }
            // Such a leaf begins a new log generation, after a restore or a recovery.
            if leaf.kind == LeafKind::Incarnation {
                self.restored_us.get_or_insert(leaf.time_us);
            }
        }
        self.seqs.end = leaf.seq + 1;
        self.range_last_time_us = leaf.time_us;
        Ok(true)
    }

    fn has_passed_period_end(&self) -> bool {
        self.range_last_time_us > *self.times.end()
            && (self.has_later_commit || !self.uses_source_times)
    }

    /// Notes that the proof has no document for `record`, which was just added.
    pub fn add_undisclosed(&mut self, record: &LeafRef<'_>) {
        if let Some(run) = self.undisclosed_runs.values_mut().next_back()
            && run.last_seq + 1 == record.seq
            && record.time_us.saturating_sub(run.time_us) <= RUN_TIME_SPAN_US_MAX
        {
            run.last_seq = record.seq;
        } else {
            self.undisclosed_runs.insert(
                record.seq,
                UndisclosedRun { last_seq: record.seq, time_us: record.time_us },
            );
        }
    }

    /// The records without a document that no erasure has named.
    pub fn undisclosed_seqs(&self) -> impl Iterator<Item = u64> + '_ {
        self.undisclosed_runs.iter().flat_map(|(first_seq, run)| *first_seq..=run.last_seq)
    }

    fn add_erasure(&mut self, leaf: &LeafRef<'_>, body: &[u8], is_in_period: bool) -> Result<()> {
        let mut erasure =
            Erasure::from_document(&Document::from_canonical(body.to_vec().into())?, leaf.seq)?;
        let mut erased_in_period = 0;
        let mut youngest_us = None;
        for &(first, last) in erasure.positions.runs() {
            while let Some((&start, &run)) = self.undisclosed_runs.range(..=last).next_back()
                && run.last_seq >= first
            {
                self.undisclosed_runs.remove(&start);
                if start < first {
                    self.undisclosed_runs
                        .insert(start, UndisclosedRun { last_seq: first - 1, ..run });
                }
                if run.last_seq > last {
                    self.undisclosed_runs.insert(last + 1, run);
                }
                erased_in_period += run.last_seq.min(last) - start.max(first) + 1;
                youngest_us = youngest_us.max(Some(run.time_us));
            }
        }
        self.record_count -= erased_in_period;

        let time_and_actor = (leaf.time_us, leaf.actor);
        let erased_elsewhere = erasure.records.saturating_sub(erased_in_period);
        if erased_in_period > 0 {
            erasure.records = erased_in_period;
            // `None` means that the retention setting is unknown. The function gives the time of an erased record.
            self.erased.add_erasure(&erasure, time_and_actor, None, |_| youngest_us);
        }
        if is_in_period && erasure.positions.first().is_some_and(|seq| seq <= self.seqs.start) {
            erasure.records = erased_elsewhere;
            // The proof lacks the times of these records, so their stated age is taken. The verdict says so.
            self.erased_earlier.add_erasure(&erasure, time_and_actor, None, |_| Some(i64::MIN));
        }
        Ok(())
    }

    /// The result. The caller must account for [`PeriodAccumulator::undisclosed_seqs`].
    pub fn finish(mut self) -> Result<Period> {
        if self.seqs.is_empty() {
            return Err(integrity_error("it has no leaf"));
        }
        let first = Timestamp::from_micros(*self.times.start());
        let last = Timestamp::from_micros(*self.times.end());
        let mut is_closed = self.has_passed_period_end();
        // The leaf after the range can have the same time as the last one.
        let mut time_us =
            if is_closed { last.micros() } else { self.range_last_time_us.saturating_sub(1) };
        if self.uses_source_times {
            let coverage =
                self.coverage.as_ref().filter(|_| is_closed || self.coverage_seq < self.seqs.end);
            let coverage = coverage.ok_or_else(|| {
                integrity_error("it does not state how far the follower has come")
            })?;
            time_us = time_us.min(last.micros()).min(coverage.until.map_or(0, |it| it.micros()));
            is_closed = time_us == last.micros();
            self.gaps.clone_from(&coverage.gaps);
        }
        self.gaps.retain(|gap| gap.overlaps(first, last));
        Ok(Period {
            question: self.query,
            seqs: self.seqs,
            time_us,
            is_closed,
            coverage: self.coverage,
            earlier: BTreeMap::new(),
            records: BTreeSet::new(),
            count: self.record_count,
            erased: self.erased,
            erased_earlier: self.erased_earlier,
            unopened_erasures: self.undisclosed_erasures,
            replaced: 0,
            replaced_later: 0,
            began_us: Some(self.range_first_time_us).filter(|it| *it >= first.micros()),
            cut_us: self.restored_us,
            gaps: self.gaps,
        })
    }
}
