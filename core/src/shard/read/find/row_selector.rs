//! Finds the rows of one stripe that match a filter, and the leaves for which its columns cannot decide. Stripes do
//! not depend on each other, so several workers share the selector of a query.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::column_plan::{UsableColumns, common_end_seq, filter_excludes_stripe, value_range};
use super::sort::SortCutoff;
use super::superseded_revisions::SupersededRecords;
use crate::error::Result;
use crate::host::bugs::seeded_bug;
use crate::query::column::{RowIndex, RowSelection, Stripe};
use crate::query::{Filter, Sort, Target};
use crate::shard::state::CollectionView;

/// A stripe is scanned if more than one of this many records must be read. Each frame would be decompressed anyway.
const FULL_SCAN_DIVISOR: usize = 16;

/// The leaves of one stripe that a query reads. If columns cover only some of them, the others are a span of their
/// own.
#[derive(Clone)]
pub(super) struct StripeSpan {
    pub seqs: Range<u64>,
    /// Whether a column has these leaves.
    pub has_columns: bool,
    /// The first leaf of the stripe.
    first_seq: u64,
    /// These leaves, and all that the query reads after them.
    remaining_seqs: Range<u64>,
}

/// A sort, and the key after which it needs no records.
pub(super) struct SortBound {
    pub sort: Sort,
    pub last_key: Vec<u8>,
}

/// The result of evaluating the filter on the columns of a span.
pub(super) struct SpanSelection {
    /// The fields whose columns were read.
    pub fields: Vec<Target>,
    /// Whether one of them may have a value that the filter cannot compare.
    pub may_have_type_mismatch: bool,
    /// `None` if the leaves must be scanned.
    pub candidates: Option<SpanCandidates>,
}

/// The leaves of a span that may match.
pub(super) struct SpanCandidates {
    /// The columns, if they have all wanted values of a match.
    pub stripe: Option<Box<Stripe>>,
    /// The rows of these matches, without some that a sort does not need.
    pub matching_rows: Vec<RowIndex>,
    /// The leaves that must be read, in ascending order.
    pub undecided_seqs: Vec<u64>,
}

/// Selects rows for one query.
pub(super) struct RowSelector {
    /// The snapshot that the query reads.
    pub view: CollectionView,
    /// The filter of the query, which is evaluated on the columns as far as possible.
    pub filter: Filter,
    /// The values that the caller needs of a match. `None` if it needs the record.
    pub value_targets: Option<Vec<Target>>,
    /// The column files that could serve the query when it began.
    columns: UsableColumns,
    /// All leaves that the query reads, over all stripes.
    seqs: Range<u64>,
    /// The records that later revisions replace. `None` if the query does not hide them.
    superseded: Option<Arc<SupersededRecords>>,
    /// The leaves that were read for lack of a column.
    uncovered_leaf_count: AtomicU64,
}

impl RowSelector {
    /// For a query that reads the leaves `seqs`. Returns `None` if columns cannot help.
    pub fn new(
        view: &CollectionView,
        seqs: Range<u64>,
        filter: &Filter,
        value_targets: Option<&[Target]>,
        superseded: Option<Arc<SupersededRecords>>,
    ) -> Result<Option<Self>> {
        let value_targets = value_targets.filter(|value_targets| {
            !value_targets.contains(&Target::Key) && !filter.needs_record()
        });
        let columns = UsableColumns::new(view, filter, value_targets.unwrap_or_default())?;
        Ok(columns.map(|columns| RowSelector {
            view: view.clone(),
            filter: filter.clone(),
            value_targets: value_targets.map(<[Target]>::to_vec),
            columns,
            seqs,
            superseded,
            uncovered_leaf_count: AtomicU64::new(0),
        }))
    }

    /// The number of fields whose columns the query can use.
    pub fn field_count(&self) -> usize {
        self.columns.fields.len()
    }

    /// Those of them that have a column in the stripe of `span`.
    pub fn fields_of(&self, span: &StripeSpan) -> impl Iterator<Item = &Target> {
        self.columns.stripe_files(span.first_seq).into_iter().map(|(target, _)| target)
    }

    /// Records that so many leaves were read for lack of a column.
    pub fn add_uncovered_leaves(&self, leaf_count: u64) {
        self.uncovered_leaf_count.fetch_add(leaf_count, Ordering::Relaxed);
    }

    /// Removes and returns the first span of `unread`, or its last one. `unread` must not be empty.
    pub fn take_span(&self, unread: &mut Range<u64>, newest_first: bool) -> StripeSpan {
        let stripe_rows = self.columns.stripe_rows;
        let first_seq =
            if newest_first { unread.end - 1 } else { unread.start } / stripe_rows * stripe_rows;
        let mut seqs = unread.start.max(first_seq)..unread.end.min(first_seq + stripe_rows);
        let covered_end_seq =
            common_end_seq(&self.columns.stripe_files(first_seq)).unwrap_or(first_seq);
        if seqs.start < covered_end_seq && covered_end_seq < seqs.end {
            seqs =
                if newest_first { covered_end_seq..seqs.end } else { seqs.start..covered_end_seq };
        }
        *unread = if newest_first { unread.start..seqs.start } else { seqs.end..unread.end };
        let remaining =
            if newest_first { self.seqs.start..seqs.end } else { seqs.start..self.seqs.end };
        StripeSpan {
            has_columns: seqs.end <= covered_end_seq,
            seqs,
            first_seq,
            remaining_seqs: remaining,
        }
    }

    /// Whether the known ranges of the columns show that no record of `span` is needed.
    pub fn can_skip(&self, span: &StripeSpan, bound: Option<&SortBound>) -> bool {
        let files = self.columns.stripe_files(span.first_seq);
        let value_range_of =
            |target: &Target, needs_all_values| value_range(&files, target, needs_all_values);
        span.has_columns
            && (filter_excludes_stripe(&self.filter, &files)
                || bound.is_some_and(|bound| {
                    bound.sort.excludes_stripe(&bound.last_key, value_range_of)
                }))
    }

    /// Reads the columns of `span`. Returns `None` if their ranges show that no record is needed.
    pub fn select(
        &self,
        span: &StripeSpan,
        bound: Option<&SortBound>,
        cutoff: Option<SortCutoff<'_>>,
    ) -> Result<Option<SpanSelection>> {
        let mut stripe = Stripe { first_seq: span.first_seq, columns: Vec::new() };
        let files = self.columns.stripe_files(span.first_seq);
        // The range of a file is known after it was read once. So the others may not be needed.
        for (target, file) in files.into_iter().filter(|_| span.has_columns) {
            if self.can_skip(span, bound) {
                return Ok(None);
            }
            stripe
                .columns
                .extend(self.view.collection.column(file)?.map(|it| (target.clone(), it)));
        }
        if self.can_skip(span, bound) {
            return Ok(None);
        }
        let fields: Vec<Target> = stripe.columns.iter().map(|(target, _)| target.clone()).collect();
        if fields.is_empty() {
            return Ok(Some(SpanSelection {
                fields,
                may_have_type_mismatch: false,
                candidates: None,
            }));
        }
        let rows = stripe.record_rows(&span.seqs);
        let may_have_type_mismatch =
            self.view.mismatch_tracker.as_ref().is_some_and(|tracker| !tracker.has_mismatch())
                && self.filter.may_have_type_mismatch_in(&stripe, &rows)?;
        let RowSelection { matched: mut matching, undecided } =
            self.select_matching_rows(&stripe, span, rows)?;
        if undecided.len() * FULL_SCAN_DIVISOR > self.columns.stripe_rows as usize {
            return Ok(Some(SpanSelection { fields, may_have_type_mismatch, candidates: None }));
        }
        let undecided = undecided.into_iter().map(|row| stripe.seq(row)).collect();
        let stripe = (!matching.is_empty()).then(|| Box::new(stripe));
        if let Some((stripe, cutoff)) = stripe.as_ref().zip(cutoff) {
            cutoff.prune_rows(stripe, &mut matching)?;
        }
        Ok(Some(SpanSelection {
            fields,
            may_have_type_mismatch,
            candidates: Some(SpanCandidates {
                stripe,
                matching_rows: matching,
                undecided_seqs: undecided,
            }),
        }))
    }

    /// Those of `rows` that may match.
    fn select_matching_rows(
        &self,
        stripe: &Stripe,
        span: &StripeSpan,
        rows: Vec<RowIndex>,
    ) -> Result<RowSelection> {
        let mut selection = self.filter.select_candidate_rows(stripe, rows)?;
        let Some(value_targets) = &self.value_targets else {
            selection.mark_undecided(|_| true);
            return Ok(selection);
        };
        stripe.mark_rows_without_values(value_targets, &mut selection);
        // Only its record shows whether an old row is held.
        let expired_end_seq = self.view.expired_end_seq();
        if span.seqs.start < expired_end_seq {
            selection.mark_undecided(|row| stripe.seq(row) < expired_end_seq);
        }
        let erasures = &self.view.collection.erasures;
        let erased = erasures.load().positions.restricted_to(span.seqs.start, span.seqs.end);
        if !erased.is_empty() && !seeded_bug!("column_counts_erased") {
            selection.matched.retain(|row| !erased.contains(stripe.seq(*row)));
        }
        if let Some(superseded) = self.superseded.as_ref().filter(|_| !selection.matched.is_empty())
        {
            let superseded = superseded.among(&self.view, &span.remaining_seqs)?;
            if !superseded.is_empty() && !seeded_bug!("column_counts_replaced") {
                selection.matched.retain(|row| !superseded.contains(stripe.seq(*row)));
            }
        }
        Ok(selection)
    }
}

impl Drop for RowSelector {
    fn drop(&mut self) {
        // A query with a limit ends when its caller stops.
        let scanned_count = self.superseded.as_ref().map_or(0, |it| it.scanned_leaf_count());
        let read_count = *self.uncovered_leaf_count.get_mut() + scanned_count;
        self.view.collection.request_columns(&self.columns.targets(), read_count);
    }
}
