//! Reading a range of the ledger with the help of columns, stripe by stripe. A stripe gives rows that match and have
//! all wanted values, and the leaves for which columns cannot decide. Whatever no column covers is scanned.
//!
//! In a long range, workers select the rows of the next stripes in advance. Their results and errors take effect when
//! the reader reaches these stripes, so it sees the same as if it had read alone.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::ledger_scan::{LedgerScan, MatchConsumer, ScanFilter, ScanStep};
use super::row_selector::{RowSelector, SortBound, SpanSelection, StripeSpan};
use crate::error::Result;
use crate::host::supervision;
use crate::ledger::{LedgerReader, StoredLeaf};
use crate::query::column::{RowIndex, Stripe};
use crate::query::{Sort, Target};

/// The maximum number of stripes that are selected at a time. The scan holds their columns in memory.
const PREFETCH_STRIPES_MAX: usize = 16;
/// Selecting the rows of this many stripes is worth a thread.
const STRIPES_PER_WORKER: usize = 2;

/// The next part of a result.
pub(super) enum MatchChunk {
    /// A leaf.
    Leaf(StoredLeaf),
    /// Matching records, as rows of columns that have all wanted values.
    Rows(Box<Stripe>, Vec<RowIndex>),
}

/// The next step of a column scan.
pub(super) enum ColumnScanStep {
    /// A step among leaves.
    Leaves(ScanStep),
    /// See [`MatchChunk::Rows`].
    Rows(Box<Stripe>, Vec<RowIndex>),
}

/// What a query has read from columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnReads {
    /// The fields.
    pub fields: Vec<String>,
    /// The number of leaves that they covered.
    pub row_count: u64,
}

/// Iterates over a range of the ledger.
pub(super) struct ColumnScan {
    pub selector: Arc<RowSelector>,
    /// The leaves of the stripes that were not begun.
    remaining: Range<u64>,
    is_reverse: bool,
    /// Whether the stripes come in reverse order.
    is_newest_first: bool,
    sort_bound: Option<SortBound>,
    /// The selections that workers have computed for the next stripes.
    prefetched: VecDeque<Result<Option<SpanSelection>>>,
    /// The number of stripes whose columns were read.
    stripes_read: usize,
    /// Scans the leaves of a stripe if its columns do not narrow them down.
    scan: LedgerScan,
    /// The positions of the leaves that are read one by one.
    seqs_to_read: std::vec::IntoIter<u64>,
    reader: LedgerReader,
    /// Whether the current stripe lacks a column.
    lacks_column: bool,
    /// The number of leaves that were read in stripes that lack a column.
    uncovered_leaves: u64,
    pub reads: ColumnReads,
}

impl ColumnScan {
    /// `seqs` must be among the leaves of `selector`.
    pub fn new(selector: Arc<RowSelector>, seqs: Range<u64>, is_reverse: bool) -> Self {
        ColumnScan {
            reader: selector.view.collection.ledger.reader(),
            selector,
            remaining: seqs,
            is_reverse,
            is_newest_first: is_reverse,
            sort_bound: None,
            prefetched: VecDeque::new(),
            stripes_read: 0,
            scan: LedgerScan::new(0..0, is_reverse),
            seqs_to_read: Vec::new().into_iter(),
            lacks_column: false,
            uncovered_leaves: 0,
            reads: ColumnReads::default(),
        }
    }

    /// The leaves that were not begun, if they are read in ascending order.
    pub fn remaining_ascending(&self) -> Option<Range<u64>> {
        (!self.is_reverse && !self.is_newest_first).then(|| self.remaining.clone())
    }

    /// Continues with `seqs`, after `next` has returned `None`.
    pub fn continue_with(&mut self, seqs: Range<u64>) {
        self.remaining = seqs;
    }

    /// Returns the next rows that match, or the next step among leaves. If the selector has no `value_targets`,
    /// there are only leaves, and they come in order.
    #[inline]
    pub fn next(
        &mut self,
        scan_filter: &ScanFilter<'_>,
        consume: &mut Option<MatchConsumer<'_>>,
    ) -> Result<Option<ColumnScanStep>> {
        loop {
            let step = match self.seqs_to_read.next() {
                Some(seq) => {
                    let leaf = scan_filter.view.collection.read_leaf_with(&mut self.reader, seq)?;
                    Some(ScanStep::Candidate(leaf))
                }
                None => self.scan.next(scan_filter, consume)?,
            };
            if let Some(step) = step {
                if self.lacks_column {
                    self.uncovered_leaves +=
                        if let ScanStep::Skipped(count) = &step { *count } else { 1 };
                }
                return Ok(Some(ColumnScanStep::Leaves(step)));
            }
            if self.remaining.is_empty() {
                return Ok(None);
            }
            if let Some(rows) = self.begin_stripe(scan_filter)? {
                return Ok(Some(rows));
            }
        }
    }

    /// Records that the matches are sorted afterwards, and that those after the sort key `last_key` are not needed. Only
    /// the call before the first match has no key.
    pub fn set_sort_bound(&mut self, sort: &Sort, last_key: Option<&[u8]>) {
        let RowSelector { view, filter, value_targets, .. } = &*self.selector;
        match last_key {
            // Most sort fields grow with time, so this order finds the result first.
            None if value_targets.is_some() => {
                self.is_newest_first = sort.is_first_field_descending()
            }
            // Values that the filter cannot compare must be noticed in each stripe.
            Some(last_key)
                if view.mismatch_tracker.is_none() || !filter.can_have_type_mismatch() =>
            {
                self.sort_bound =
                    Some(SortBound { sort: sort.clone(), last_key: last_key.to_vec() });
            }
            _ => {}
        }
    }

    /// Returns some of the rows that `next` has just returned again, as leaves.
    pub fn requeue_as_records(&mut self, stripe: &Stripe, rows: &[RowIndex]) {
        let mut seqs: Vec<u64> =
            rows.iter().map(|row| stripe.seq(*row)).chain(&mut self.seqs_to_read).collect();
        seqs.sort_unstable();
        self.seqs_to_read = seqs.into_iter();
    }

    /// Goes to the next stripe, or to the next part of one that columns cover only partly.
    fn begin_stripe(&mut self, scan_filter: &ScanFilter<'_>) -> Result<Option<ColumnScanStep>> {
        supervision::check_cancelled_now()?;
        let span = self.selector.take_span(&mut self.remaining, self.is_newest_first);
        // The bound can have moved since a worker has read this stripe.
        let selection = match self.prefetched.pop_front() {
            _ if self.selector.can_skip(&span, self.sort_bound.as_ref()) => None,
            Some(selection) => selection?,
            None => self.select_from(&span, scan_filter)?,
        };
        let Some(SpanSelection { fields, may_have_type_mismatch, candidates }) = selection else {
            self.reads.add(self.selector.fields_of(&span), &span.seqs);
            return Ok(None);
        };
        self.stripes_read += usize::from(!fields.is_empty());
        self.lacks_column = fields.len() < self.selector.field_count();
        if let Some(tracker) =
            scan_filter.view.mismatch_tracker.as_ref().filter(|_| may_have_type_mismatch)
        {
            tracker.flag_mismatch();
        }
        let Some(mut candidates) = candidates else {
            self.scan.continue_with(span.seqs);
            return Ok(None);
        };
        self.reads.add(fields.iter(), &span.seqs);
        if self.is_reverse {
            candidates.undecided_seqs.reverse();
        }
        self.seqs_to_read = candidates.undecided_seqs.into_iter();
        Ok(candidates.stripe.map(|stripe| ColumnScanStep::Rows(stripe, candidates.matching_rows)))
    }

    /// Selects the rows of `span`. If the query has read enough stripes to suggest that it needs more, workers also
    /// select those of the next ones.
    fn select_from(
        &mut self,
        span: &StripeSpan,
        scan_filter: &ScanFilter<'_>,
    ) -> Result<Option<SpanSelection>> {
        let selector = &*self.selector;
        let bound = self.sort_bound.as_ref();
        let select = |span: &StripeSpan| selector.select(span, bound, scan_filter.sort_cutoff);
        let workers = scan_filter.view.collection.columns.workers();
        let prefetch_count = if scan_filter.sort_cutoff.is_some() {
            PREFETCH_STRIPES_MAX
        } else {
            self.stripes_read.min(PREFETCH_STRIPES_MAX)
        };
        let is_sequential = !scan_filter.may_parallelize || !span.has_columns;
        if is_sequential || workers.at_most(prefetch_count / STRIPES_PER_WORKER).count() == 1 {
            return select(span);
        }
        let mut spans = vec![span.clone()];
        let mut remaining = self.remaining.clone();
        while spans.len() < prefetch_count && !remaining.is_empty() {
            spans.push(selector.take_span(&mut remaining, self.is_newest_first));
        }
        let covered_count = spans.iter().filter(|span| span.has_columns).count();
        let selections =
            workers.at_most(covered_count / STRIPES_PER_WORKER).map(spans.len(), |index| {
                supervision::check_cancelled_now()?;
                Ok(select(&spans[index]))
            })?;
        self.prefetched = selections.into();
        self.prefetched.pop_front().expect("the first result is that of `span`")
    }
}

impl ColumnReads {
    fn add<'a>(&mut self, targets: impl Iterator<Item = &'a Target>, seqs: &Range<u64>) {
        self.row_count += seqs.end - seqs.start;
        for name in targets.map(Target::as_str) {
            if !self.fields.iter().any(|field| field == name) {
                self.fields.push(name.to_owned());
            }
        }
    }
}

impl Drop for ColumnScan {
    fn drop(&mut self) {
        self.selector.add_uncovered_leaves(self.uncovered_leaves);
    }
}
