//! Reading a range of the ledger with the help of columns, stripe by stripe. A stripe gives rows that match and have all
//! wanted values, and the leaves for which columns cannot decide. Whatever no column covers is scanned.

use std::ops::Range;
use std::sync::Arc;

use super::matches::{Leaves, between};
use super::replaced::Replaced;
use crate::collection::query::column::{Numbers, Row, Selection, Stripe};
use crate::collection::query::{Access, Filter, Plan, Sort, Target};
use crate::error::Result;
use crate::host::bugs::bug;
use crate::host::supervision;
use crate::ledger::{LedgerReader, StoredLeaf};
use crate::limits::NAMED_COLUMNS_MAX;
use crate::shard::columns::{ColumnFile, Files, field_id};
use crate::shard::state::View;

/// A stripe is scanned if more than one of so many records must be read. Each frame would be decompressed anyway.
const SCANNED_FROM_ONE_IN: usize = 16;

/// The approximate nanoseconds for a row of columns, an index entry, a record of a scan and a record by its position.
const ROW_NS: u64 = 5;
const ENTRY_NS: u64 = 100;
const SCANNED_NS: u64 = 600;
const RECORD_NS: u64 = 1500;

/// The next part of a result.
pub(super) enum Part {
    /// A leaf.
    Leaf(StoredLeaf),
    /// Matching records, as rows of columns that have all wanted values.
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

/// The columns that a query can use.
struct Usable {
    files: Files,
    /// The fields, each with its id.
    fields: Vec<(Target, u64)>,
    rows: u64,
}

impl Usable {
    /// Returns `None` if columns cannot help a query with this filter that needs these values of its matches.
    fn new(view: &View, filter: &Filter, values: &[Target]) -> Result<Option<Self>> {
        let columns = &view.collection.columns;
        if view.end_seq < columns.rows_min() {
            return Ok(None);
        }
        let mut fields: Vec<(Target, u64)> = Vec::new();
        for target in filter.targets().iter().chain(values) {
            let id = field_id(target.as_str());
            if fields.len() < NAMED_COLUMNS_MAX && fields.iter().all(|(_, known)| *known != id) {
                fields.push((target.clone(), id));
            }
        }
        if fields.is_empty() {
            return Ok(None);
        }
        Ok(Some(Usable {
            files: view.collection.column_files()?,
            fields,
            rows: columns.stripe_rows(),
        }))
    }

    fn targets(&self) -> Vec<Target> {
        self.fields.iter().map(|(target, _)| target.clone()).collect()
    }

    /// The files of the stripe that begins at `first_seq`.
    fn of_stripe(&self, first_seq: u64) -> Vec<(&Target, &Arc<ColumnFile>)> {
        let files =
            self.fields.iter().map(|(target, id)| (target, self.files.get(&(*id, first_seq))));
        files.filter_map(|(target, file)| Some((target, file?))).collect()
    }

    /// The approximate time for the leaves `seqs`, in nanoseconds.
    fn time_ns(&self, filter: &Filter, seqs: &Range<u64>) -> u64 {
        let stripes = (seqs.start / self.rows * self.rows..seqs.end).step_by(self.rows as usize);
        let time_ns = |first_seq: u64| {
            let (from, end) = (seqs.start.max(first_seq), seqs.end.min(first_seq + self.rows));
            let files = self.of_stripe(first_seq);
            let is_whole =
                files.len() == self.fields.len() && !files.iter().any(|(_, it)| it.has_others());
            let covered = covered_end(&files).filter(|_| is_whole).unwrap_or(from).clamp(from, end);
            let row_ns = if is_excluded(filter, &files) { 0 } else { ROW_NS };
            (covered - from) * row_ns + (end - covered) * SCANNED_NS
        };
        stripes.map(time_ns).sum()
    }
}

/// The end of the leaves that all of these files have.
fn covered_end(files: &[(&Target, &Arc<ColumnFile>)]) -> Option<u64> {
    files.iter().map(|(_, file)| file.seqs.end).min()
}

fn is_excluded(filter: &Filter, files: &[(&Target, &Arc<ColumnFile>)]) -> bool {
    // A query has to notice the values that a reading such as `$time(at)` has made null.
    let is_reading = |target: &Target| target.field().is_some_and(|it| it.reading().is_some());
    filter.excludes(|wanted| range_of(files, wanted, is_reading(wanted)))
}

fn range_of(
    files: &[(&Target, &Arc<ColumnFile>)],
    wanted: &Target,
    needs_all: bool,
) -> Option<Numbers> {
    files.iter().find(|(target, _)| *target == wanted)?.1.range(needs_all)
}

impl View {
    /// Returns the plan of `without_indexes` if it is faster with columns than `plan`, which reads an index and perhaps the
    /// records of its entries. Asks for the columns if they would be.
    pub(super) fn plan_for_columns(
        &self,
        plan: &Plan,
        reads_records: bool,
        values: &[Target],
        without_indexes: impl FnOnce() -> Plan,
    ) -> Result<Option<Plan>> {
        if !matches!(plan.access, Access::Index { .. })
            || plan.estimate < self.collection.columns.rows_min()
        {
            return Ok(None);
        }
        let other = without_indexes();
        let Access::Ledger { range, .. } = &other.access else { return Ok(None) };
        if other.residual.needs_record() || values.contains(&Target::Key) {
            return Ok(None);
        }
        let Some(usable) = Usable::new(self, &other.residual, values)? else { return Ok(None) };
        let (from_seq, end_seq) = self.stretch(range)?;
        let index_ns =
            plan.estimate.saturating_mul(if reads_records { RECORD_NS } else { ENTRY_NS });
        if usable.time_ns(&other.residual, &(from_seq..end_seq)) < index_ns {
            return Ok(Some(other));
        }
        if (end_seq - from_seq) * ROW_NS < index_ns {
            self.collection.ask_for_columns(&usable.targets(), plan.estimate);
        }
        Ok(None)
    }
}

/// Iterates over a range of the ledger.
pub(super) struct Sweep {
    view: View,
    filter: Filter,
    /// The values that the caller needs of a match. `None` if it needs the record.
    values: Option<Vec<Target>>,
    usable: Usable,
    /// The leaves of the stripes that were not begun.
    left: Range<u64>,
    reverse: bool,
    /// Whether the stripes come in reverse order.
    newest_first: bool,
    /// A sort, and the key after which it needs no records.
    bound: Option<(Sort, Vec<u8>)>,
    /// The leaves of a stripe that are scanned, or the positions of those that are read.
    scanned: Option<Leaves>,
    picked: std::vec::IntoIter<u64>,
    reader: LedgerReader,
    replaced: Option<Replaced>,
    /// Whether the current stripe lacks a column, and the leaves that were read in such stripes.
    lacks_column: bool,
    missed: u64,
    pub reads: ColumnReads,
}

impl Sweep {
    /// Returns `None` if columns cannot help.
    pub fn new(
        view: &View,
        seqs: Range<u64>,
        reverse: bool,
        filter: &Filter,
        values: Option<&[Target]>,
    ) -> Result<Option<Self>> {
        let values =
            values.filter(|values| !values.contains(&Target::Key) && !filter.needs_record());
        let usable = Usable::new(view, filter, values.unwrap_or_default())?;
        Ok(usable.map(|usable| Sweep {
            view: view.clone(),
            filter: filter.clone(),
            values: values.map(<[Target]>::to_vec),
            usable,
            left: seqs,
            reverse,
            newest_first: reverse,
            bound: None,
            scanned: None,
            picked: Vec::new().into_iter(),
            reader: view.collection.ledger.reader(),
            replaced: None,
            lacks_column: false,
            missed: 0,
            reads: ColumnReads::default(),
        }))
    }

    /// Returns the next rows that match, or the next leaf that may match. Without `values`, there are only leaves, and they
    /// come in order.
    #[inline]
    pub fn next(&mut self) -> Result<Option<Part>> {
        loop {
            let leaf = match &mut self.scanned {
                Some(leaves) => leaves.next(),
                None => self
                    .picked
                    .next()
                    .map(|seq| self.view.collection.read_with(&mut self.reader, seq)),
            };
            if let Some(leaf) = leaf {
                self.missed += u64::from(self.lacks_column);
                return leaf.map(|leaf| Some(Part::Leaf(leaf)));
            }
            if self.left.is_empty() {
                return Ok(None);
            }
            if let Some(rows) = self.begin_stripe()? {
                return Ok(Some(rows));
            }
        }
    }

    /// Notes that the matches are sorted afterwards, and that those after the sort key `last` are not needed. Only the call
    /// before the first match has no key.
    pub fn note_sort(&mut self, sort: &Sort, last: Option<&[u8]>) {
        match last {
            // Most sort fields grow with time, so this order finds the result first.
            None if self.values.is_some() => self.newest_first = sort.begins_descending(),
            // Values that the filter cannot compare must be noticed in each stripe.
            Some(last) if self.view.doubts.is_none() || !self.filter.can_doubt() => {
                self.bound = Some((sort.clone(), last.to_vec()));
            }
            _ => {}
        }
    }

    /// Whether the ranges of these files show that no record is needed.
    fn skips(&self, files: &[(&Target, &Arc<ColumnFile>)]) -> bool {
        let range = |wanted: &Target, needs_all| range_of(files, wanted, needs_all);
        is_excluded(&self.filter, files)
            || self.bound.as_ref().is_some_and(|(sort, last)| sort.excludes(last, range))
    }

    /// Returns some of the rows that `next` has just returned again, as leaves.
    pub fn read_records(&mut self, stripe: &Stripe, rows: &[Row]) {
        let mut seqs: Vec<u64> =
            rows.iter().map(|row| stripe.seq(*row)).chain(&mut self.picked).collect();
        seqs.sort_unstable();
        self.picked = seqs.into_iter();
    }

    /// Goes to the next stripe, or to the next part of one that columns cover only partly.
    fn begin_stripe(&mut self) -> Result<Option<Part>> {
        supervision::check_now()?;
        let (rows, all) = (self.usable.rows, self.left.clone());
        let first_seq = if self.newest_first { all.end - 1 } else { all.start } / rows * rows;
        let mut seqs = all.start.max(first_seq)..all.end.min(first_seq + rows);
        let files = self.usable.of_stripe(first_seq);
        let covered = covered_end(&files).unwrap_or(first_seq);
        if seqs.start < covered && covered < seqs.end {
            seqs = if self.newest_first { covered..seqs.end } else { seqs.start..covered };
        }
        self.left = if self.newest_first { all.start..seqs.start } else { seqs.end..all.end };
        self.scanned = None;
        let mut stripe = Stripe { first_seq, columns: Vec::new() };
        if seqs.end <= covered {
            // The range of a file is known after it was read once. So the others may not be needed.
            let mut unread = files.iter();
            while !self.skips(&files)
                && let Some((target, file)) = unread.next()
            {
                stripe
                    .columns
                    .extend(self.view.collection.column(file)?.map(|it| ((*target).clone(), it)));
            }
            if self.skips(&files) {
                self.reads.add(files.iter().map(|(target, _)| *target), &seqs);
                return Ok(None);
            }
        }
        self.lacks_column = stripe.columns.len() < self.usable.fields.len();
        let is_sparse = |it: &Selection| it.unsure.len() * SCANNED_FROM_ONE_IN <= rows as usize;
        let Some(Selection { sure, mut unsure }) =
            self.select(&stripe, &seqs, all)?.filter(is_sparse)
        else {
            self.scanned = Some(between(&self.view, seqs, self.reverse));
            return Ok(None);
        };
        self.reads.add(stripe.columns.iter().map(|(target, _)| target), &seqs);
        if self.reverse {
            unsure.reverse();
        }
        self.picked = unsure.into_iter().map(|row| stripe.seq(row)).collect::<Vec<_>>().into_iter();
        Ok((!sure.is_empty()).then(|| Part::Rows(Box::new(stripe), sure)))
    }

    /// The rows among `seqs` that may match. `None` if the stripe has no columns. `all` are these and all further leaves.
    fn select(
        &mut self,
        stripe: &Stripe,
        seqs: &Range<u64>,
        all: Range<u64>,
    ) -> Result<Option<Selection>> {
        if stripe.columns.is_empty() {
            return Ok(None);
        }
        let rows = stripe.records(seqs);
        if let Some(doubts) = self.view.doubts.as_ref().filter(|doubts| !doubts.is_raised())
            && self.filter.doubts_columns(stripe, &rows)?
        {
            doubts.raise();
        }
        let mut selection = self.filter.narrow(stripe, rows)?;
        let Some(values) = &self.values else {
            selection.doubt(|_| true);
            return Ok(Some(selection));
        };
        stripe.require(values, &mut selection);
        let erased = self.view.collection.erasures.load().positions.within(seqs.start, seqs.end);
        if !erased.is_empty() && !bug!("column_counts_erased") {
            selection.sure.retain(|row| !erased.contains(stripe.seq(*row)));
        }
        if self.view.hides_old_revisions() && self.replaced.is_none() && !selection.sure.is_empty()
        {
            let replaced = Replaced::among(&self.view, &self.usable.files, all)?;
            self.missed += replaced.scanned;
            self.replaced = Some(replaced);
        }
        let replaced = self.replaced.as_ref().filter(|_| !bug!("column_counts_replaced"));
        if let Some(replaced) = replaced.filter(|replaced| !replaced.is_empty()) {
            selection.sure.retain(|row| !replaced.contains(stripe.seq(*row)));
        }
        Ok(Some(selection))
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
        // A query with a limit ends when its caller stops.
        self.view.collection.ask_for_columns(&self.usable.targets(), self.missed);
    }
}
