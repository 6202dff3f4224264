//! Finds the rows of one stripe that match a filter, and the leaves for which its columns cannot decide. Stripes do
//! not depend on each other, so several workers share the selector of a query.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::replaced::Replaced;
use super::sorted::Cutoff;
use super::usable::{Usable, covered_end, is_excluded, range_of};
use crate::error::Result;
use crate::host::bugs::bug;
use crate::query::column::{Row, Selection, Stripe};
use crate::query::{Filter, Sort, Target};
use crate::shard::state::View;

/// A stripe is scanned if more than one of this many records must be read. Each frame would be decompressed anyway.
const SCANNED_FROM_ONE_IN: usize = 16;

/// The leaves of one stripe that a query reads. If columns cover only some of them, the others are a span of their
/// own.
#[derive(Clone)]
pub(super) struct Span {
    pub seqs: Range<u64>,
    /// Whether a column has these leaves.
    pub is_covered: bool,
    /// The first leaf of the stripe.
    first_seq: u64,
    /// These leaves, and all that the query reads after them.
    remaining: Range<u64>,
}

/// A sort, and the key after which it needs no records.
pub(super) struct Bound {
    pub sort: Sort,
    pub last: Vec<u8>,
}

/// The result of evaluating the filter on the columns of a span.
pub(super) struct Selected {
    /// The fields whose columns were read.
    pub fields: Vec<Target>,
    /// Whether one of them may have a value that the filter cannot compare.
    pub is_doubtful: bool,
    /// `None` if the leaves must be scanned.
    pub narrowed: Option<Narrowed>,
}

/// The leaves of a span that may match.
pub(super) struct Narrowed {
    /// The columns, if they have all wanted values of a match.
    pub stripe: Option<Box<Stripe>>,
    /// The rows of these matches, without some that a sort does not need.
    pub sure: Vec<Row>,
    /// The leaves that must be read, in ascending order.
    pub unsure: Vec<u64>,
}

/// Selects rows for one query.
pub(super) struct Selector {
    /// The snapshot that the query reads.
    pub view: View,
    /// The filter of the query, which is evaluated on the columns as far as possible.
    pub filter: Filter,
    /// The values that the caller needs of a match. `None` if it needs the record.
    pub values: Option<Vec<Target>>,
    /// The column files that could serve the query when it began.
    usable: Usable,
    /// All leaves that the query reads, over all stripes.
    seqs: Range<u64>,
    /// The records that later revisions replace. The first worker that needs them computes them under this lock.
    replaced: Mutex<Option<Arc<Replaced>>>,
    /// The leaves that were read for lack of a column.
    missed: AtomicU64,
}

impl Selector {
    /// For a query that reads the leaves `seqs`. Returns `None` if columns cannot help.
    pub fn new(
        view: &View,
        seqs: Range<u64>,
        filter: &Filter,
        values: Option<&[Target]>,
    ) -> Result<Option<Self>> {
        let values =
            values.filter(|values| !values.contains(&Target::Key) && !filter.needs_record());
        let usable = Usable::new(view, filter, values.unwrap_or_default())?;
        Ok(usable.map(|usable| Selector {
            view: view.clone(),
            filter: filter.clone(),
            values: values.map(<[Target]>::to_vec),
            usable,
            seqs,
            replaced: Mutex::new(None),
            missed: AtomicU64::new(0),
        }))
    }

    /// The number of fields whose columns the query can use.
    pub fn field_count(&self) -> usize {
        self.usable.fields.len()
    }

    /// Those of them that have a column in the stripe of `span`.
    pub fn fields_of(&self, span: &Span) -> impl Iterator<Item = &Target> {
        self.usable.of_stripe(span.first_seq).into_iter().map(|(target, _)| target)
    }

    /// Records that so many leaves were read for lack of a column.
    pub fn note_missed(&self, leaves: u64) {
        self.missed.fetch_add(leaves, Ordering::Relaxed);
    }

    /// Removes and returns the first span of `unread`, or its last one. `unread` must not be empty.
    pub fn take_span(&self, left: &mut Range<u64>, newest_first: bool) -> Span {
        let rows = self.usable.rows;
        let first_seq = if newest_first { left.end - 1 } else { left.start } / rows * rows;
        let mut seqs = left.start.max(first_seq)..left.end.min(first_seq + rows);
        let covered = covered_end(&self.usable.of_stripe(first_seq)).unwrap_or(first_seq);
        if seqs.start < covered && covered < seqs.end {
            seqs = if newest_first { covered..seqs.end } else { seqs.start..covered };
        }
        *left = if newest_first { left.start..seqs.start } else { seqs.end..left.end };
        let remaining =
            if newest_first { self.seqs.start..seqs.end } else { seqs.start..self.seqs.end };
        Span { is_covered: seqs.end <= covered, seqs, first_seq, remaining }
    }

    /// Whether the known ranges of the columns show that no record of `span` is needed.
    pub fn skips(&self, span: &Span, bound: Option<&Bound>) -> bool {
        let files = self.usable.of_stripe(span.first_seq);
        let range = |wanted: &Target, needs_all| range_of(&files, wanted, needs_all);
        span.is_covered
            && (is_excluded(&self.filter, &files)
                || bound.is_some_and(|bound| bound.sort.excludes(&bound.last, range)))
    }

    /// Reads the columns of `span`. Returns `None` if their ranges show that no record is needed.
    pub fn select(
        &self,
        span: &Span,
        bound: Option<&Bound>,
        cutoff: Option<Cutoff<'_>>,
    ) -> Result<Option<Selected>> {
        let mut stripe = Stripe { first_seq: span.first_seq, columns: Vec::new() };
        let files = self.usable.of_stripe(span.first_seq);
        // The range of a file is known after it was read once. So the others may not be needed.
        for (target, file) in files.into_iter().filter(|_| span.is_covered) {
            if self.skips(span, bound) {
                return Ok(None);
            }
            stripe
                .columns
                .extend(self.view.collection.column(file)?.map(|it| (target.clone(), it)));
        }
        if self.skips(span, bound) {
            return Ok(None);
        }
        let fields: Vec<Target> = stripe.columns.iter().map(|(target, _)| target.clone()).collect();
        if fields.is_empty() {
            return Ok(Some(Selected { fields, is_doubtful: false, narrowed: None }));
        }
        let rows = stripe.records(&span.seqs);
        let is_doubtful = self.view.doubts.as_ref().is_some_and(|doubts| !doubts.is_raised())
            && self.filter.doubts_columns(&stripe, &rows)?;
        let Selection { mut sure, unsure } = self.matches(&stripe, span, rows)?;
        if unsure.len() * SCANNED_FROM_ONE_IN > self.usable.rows as usize {
            return Ok(Some(Selected { fields, is_doubtful, narrowed: None }));
        }
        let unsure = unsure.into_iter().map(|row| stripe.seq(row)).collect();
        let stripe = (!sure.is_empty()).then(|| Box::new(stripe));
        if let Some((stripe, cutoff)) = stripe.as_ref().zip(cutoff) {
            cutoff.narrow(stripe, &mut sure)?;
        }
        Ok(Some(Selected {
            fields,
            is_doubtful,
            narrowed: Some(Narrowed { stripe, sure, unsure }),
        }))
    }

    /// Those of `rows` that may match.
    fn matches(&self, stripe: &Stripe, span: &Span, rows: Vec<Row>) -> Result<Selection> {
        let mut selection = self.filter.narrow(stripe, rows)?;
        let Some(values) = &self.values else {
            selection.doubt(|_| true);
            return Ok(selection);
        };
        stripe.require(values, &mut selection);
        let erasures = &self.view.collection.erasures;
        let erased = erasures.load().positions.within(span.seqs.start, span.seqs.end);
        if !erased.is_empty() && !bug!("column_counts_erased") {
            selection.sure.retain(|row| !erased.contains(stripe.seq(*row)));
        }
        if self.view.hides_old_revisions() && !selection.sure.is_empty() {
            let replaced = self.replaced_among(&span.remaining)?;
            if !replaced.is_empty() && !bug!("column_counts_replaced") {
                selection.sure.retain(|row| !replaced.contains(stripe.seq(*row)));
            }
        }
        Ok(selection)
    }

    /// The replaced records among at least `seqs`. They are found again only if the worker of a later stripe was
    /// first.
    fn replaced_among(&self, seqs: &Range<u64>) -> Result<Arc<Replaced>> {
        let mut known = self.replaced.lock();
        if let Some(replaced) = known.as_ref().filter(|replaced| replaced.covers(seqs)) {
            return Ok(replaced.clone());
        }
        let replaced = Replaced::among(&self.view, &self.usable.files, seqs.clone())?;
        self.note_missed(replaced.scanned);
        Ok(known.insert(Arc::new(replaced)).clone())
    }
}

impl Drop for Selector {
    fn drop(&mut self) {
        // A query with a limit ends when its caller stops.
        self.view.collection.ask_for_columns(&self.usable.targets(), *self.missed.get_mut());
    }
}
