//! Reading a range of the ledger with the help of columns, stripe by stripe. A stripe gives rows that match and have
//! all wanted values, and the leaves for which columns cannot decide. Whatever no column covers is scanned.
//!
//! In a long range, workers select the rows of the next stripes in advance. Their results and errors take effect when
//! the reader reaches these stripes, so it sees the same as if it had read alone.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::scan::{Scan, Scanned, Sieve};
use super::selector::{Bound, Selected, Selector, Span};
use crate::error::Result;
use crate::host::supervision;
use crate::ledger::{LedgerReader, StoredLeaf};
use crate::query::column::{Row, Stripe};
use crate::query::{Sort, Target};

/// The maximum number of stripes that are selected at a time. The scan holds their columns in memory.
const AHEAD_MAX: usize = 16;
/// Selecting the rows of this many stripes is worth a thread.
const STRIPES_PER_WORKER: usize = 2;

/// The next part of a result.
pub(super) enum Part {
    /// A leaf.
    Leaf(StoredLeaf),
    /// Matching records, as rows of columns that have all wanted values.
    Rows(Box<Stripe>, Vec<Row>),
}

/// The next step of a column scan.
pub(super) enum Swept {
    /// A step among leaves.
    Leaves(Scanned),
    /// See [`Part::Rows`].
    Rows(Box<Stripe>, Vec<Row>),
}

/// What a query has read from columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnReads {
    /// The fields.
    pub fields: Vec<String>,
    /// The number of leaves that they covered.
    pub rows: u64,
}

/// Iterates over a range of the ledger.
pub(super) struct Sweep {
    pub selector: Arc<Selector>,
    /// The leaves of the stripes that were not begun.
    left: Range<u64>,
    reverse: bool,
    /// Whether the stripes come in reverse order.
    newest_first: bool,
    bound: Option<Bound>,
    /// The selections that workers have computed for the next stripes.
    ahead: VecDeque<Result<Option<Selected>>>,
    /// The number of stripes whose columns were read.
    selected: usize,
    /// Scans the leaves of a stripe if its columns do not narrow them down.
    scan: Scan,
    /// The positions of the leaves that are read one by one.
    picked: std::vec::IntoIter<u64>,
    reader: LedgerReader,
    /// Whether the current stripe lacks a column.
    lacks_column: bool,
    /// The number of leaves that were read in stripes that lack a column.
    missed: u64,
    pub reads: ColumnReads,
}

impl Sweep {
    /// `seqs` must be among the leaves of `selector`.
    pub fn new(selector: Arc<Selector>, seqs: Range<u64>, reverse: bool) -> Self {
        Sweep {
            reader: selector.view.collection.ledger.reader(),
            selector,
            left: seqs,
            reverse,
            newest_first: reverse,
            bound: None,
            ahead: VecDeque::new(),
            selected: 0,
            scan: Scan::new(0..0, reverse),
            picked: Vec::new().into_iter(),
            lacks_column: false,
            missed: 0,
            reads: ColumnReads::default(),
        }
    }

    /// The leaves that were not begun, if they are read in ascending order.
    pub fn left_ascending(&self) -> Option<Range<u64>> {
        (!self.reverse && !self.newest_first).then(|| self.left.clone())
    }

    /// Continues with `seqs`, after `next` has returned `None`.
    pub fn continue_with(&mut self, seqs: Range<u64>) {
        self.left = seqs;
    }

    /// Returns the next rows that match, or the next step among leaves. Without `values`, there are only leaves, and
    /// they come in order.
    #[inline]
    pub fn next(&mut self, sieve: &Sieve<'_>) -> Result<Option<Swept>> {
        loop {
            let step = match self.picked.next() {
                Some(seq) => {
                    let leaf = sieve.view.collection.read_with(&mut self.reader, seq)?;
                    Some(Scanned::Candidate(leaf))
                }
                None => self.scan.next(sieve)?,
            };
            if let Some(step) = step {
                if self.lacks_column {
                    self.missed += if let Scanned::Passed(count) = &step { *count } else { 1 };
                }
                return Ok(Some(Swept::Leaves(step)));
            }
            if self.left.is_empty() {
                return Ok(None);
            }
            if let Some(rows) = self.begin_stripe(sieve)? {
                return Ok(Some(rows));
            }
        }
    }

    /// Records that the matches are sorted afterwards, and that those after the sort key `last` are not needed. Only
    /// the call before the first match has no key.
    pub fn note_sort(&mut self, sort: &Sort, last: Option<&[u8]>) {
        let Selector { view, filter, values, .. } = &*self.selector;
        match last {
            // Most sort fields grow with time, so this order finds the result first.
            None if values.is_some() => self.newest_first = sort.begins_descending(),
            // Values that the filter cannot compare must be noticed in each stripe.
            Some(last) if view.doubts.is_none() || !filter.can_doubt() => {
                self.bound = Some(Bound { sort: sort.clone(), last: last.to_vec() });
            }
            _ => {}
        }
    }

    /// Returns some of the rows that `next` has just returned again, as leaves.
    pub fn read_records(&mut self, stripe: &Stripe, rows: &[Row]) {
        let mut seqs: Vec<u64> =
            rows.iter().map(|row| stripe.seq(*row)).chain(&mut self.picked).collect();
        seqs.sort_unstable();
        self.picked = seqs.into_iter();
    }

    /// Goes to the next stripe, or to the next part of one that columns cover only partly.
    fn begin_stripe(&mut self, sieve: &Sieve<'_>) -> Result<Option<Swept>> {
        supervision::check_now()?;
        let span = self.selector.take_span(&mut self.left, self.newest_first);
        // The bound can have moved since a worker has read this stripe.
        let selected = match self.ahead.pop_front() {
            _ if self.selector.skips(&span, self.bound.as_ref()) => None,
            Some(selected) => selected?,
            None => self.select_from(&span, sieve)?,
        };
        let Some(Selected { fields, is_doubtful, narrowed }) = selected else {
            self.reads.add(self.selector.fields_of(&span), &span.seqs);
            return Ok(None);
        };
        self.selected += usize::from(!fields.is_empty());
        self.lacks_column = fields.len() < self.selector.field_count();
        if let Some(doubts) = sieve.view.doubts.as_ref().filter(|_| is_doubtful) {
            doubts.raise();
        }
        let Some(mut narrowed) = narrowed else {
            self.scan.continue_with(span.seqs);
            return Ok(None);
        };
        self.reads.add(fields.iter(), &span.seqs);
        if self.reverse {
            narrowed.unsure.reverse();
        }
        self.picked = narrowed.unsure.into_iter();
        Ok(narrowed.stripe.map(|stripe| Swept::Rows(stripe, narrowed.sure)))
    }

    /// Selects the rows of `span`. If the query has read enough stripes to suggest that it needs more, workers also
    /// select those of the next ones.
    fn select_from(&mut self, span: &Span, sieve: &Sieve<'_>) -> Result<Option<Selected>> {
        let selector = &*self.selector;
        let bound = self.bound.as_ref();
        let select = |span: &Span| selector.select(span, bound, sieve.cutoff);
        let workers = sieve.view.collection.columns.workers();
        let count = if sieve.cutoff.is_some() { AHEAD_MAX } else { self.selected.min(AHEAD_MAX) };
        let is_alone = !sieve.is_shared || !span.is_covered;
        if is_alone || workers.at_most(count / STRIPES_PER_WORKER).count() == 1 {
            return select(span);
        }
        let mut spans = vec![span.clone()];
        let mut left = self.left.clone();
        while spans.len() < count && !left.is_empty() {
            spans.push(selector.take_span(&mut left, self.newest_first));
        }
        let covered = spans.iter().filter(|span| span.is_covered).count();
        let selected = workers.at_most(covered / STRIPES_PER_WORKER).map(spans.len(), |at| {
            supervision::check_now()?;
            Ok(select(&spans[at]))
        })?;
        self.ahead = selected.into();
        self.ahead.pop_front().expect("the first result is that of `span`")
    }
}

impl ColumnReads {
    fn add<'a>(&mut self, targets: impl Iterator<Item = &'a Target>, seqs: &Range<u64>) {
        self.rows += seqs.end - seqs.start;
        for name in targets.map(Target::as_str) {
            if !self.fields.iter().any(|known| known == name) {
                self.fields.push(name.to_owned());
            }
        }
    }
}

impl Drop for Sweep {
    fn drop(&mut self) {
        self.selector.note_missed(self.missed);
    }
}
