//! The column files that a query can use, and whether they are faster than an index.

use std::ops::Range;
use std::sync::Arc;

use crate::error::Result;
use crate::limits::NAMED_COLUMNS_MAX;
use crate::query::column::Numbers;
use crate::query::{Access, Filter, Plan, Target};
use crate::shard::columns::{ColumnFile, Files, field_id};
use crate::shard::state::View;

/// The approximate nanoseconds for a row of columns, an index entry, a record of a scan and a record by its position.
const ROW_NS: u64 = 5;
const ENTRY_NS: u64 = 100;
const SCANNED_NS: u64 = 600;
const RECORD_NS: u64 = 1500;

/// The columns that a query can use.
pub(super) struct Usable {
    pub files: Files,
    /// The fields, each with its id.
    pub fields: Vec<(Target, u64)>,
    /// The leaves of a stripe.
    pub rows: u64,
}

impl Usable {
    /// Returns `None` if columns cannot help a query with this filter that needs these values of its matches.
    pub fn new(view: &View, filter: &Filter, values: &[Target]) -> Result<Option<Self>> {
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

    pub fn targets(&self) -> Vec<Target> {
        self.fields.iter().map(|(target, _)| target.clone()).collect()
    }

    /// The files of the stripe that begins at `first_seq`.
    pub fn of_stripe(&self, first_seq: u64) -> Vec<(&Target, &Arc<ColumnFile>)> {
        let files =
            self.fields.iter().map(|(target, id)| (target, self.files.get(&(*id, first_seq))));
        files.filter_map(|(target, file)| Some((target, file?))).collect()
    }

    /// The approximate time for the leaves `seqs`, in nanoseconds.
    fn time_ns(&self, filter: &Filter, seqs: &Range<u64>) -> u64 {
        let stripes = (seqs.start / self.rows * self.rows..seqs.end).step_by(self.rows as usize);
        let time_ns = |first_seq: u64| {
            let from = seqs.start.max(first_seq);
            let end = seqs.end.min(first_seq + self.rows);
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
pub(super) fn covered_end(files: &[(&Target, &Arc<ColumnFile>)]) -> Option<u64> {
    files.iter().map(|(_, file)| file.seqs.end).min()
}

pub(super) fn is_excluded(filter: &Filter, files: &[(&Target, &Arc<ColumnFile>)]) -> bool {
    // A query has to detect the values that a conversion such as `$time(at)` has made null.
    let is_reading = |target: &Target| target.field().is_some_and(|it| it.reading().is_some());
    filter.excludes(|wanted| range_of(files, wanted, is_reading(wanted)))
}

pub(super) fn range_of(
    files: &[(&Target, &Arc<ColumnFile>)],
    wanted: &Target,
    needs_all: bool,
) -> Option<Numbers> {
    files.iter().find(|(target, _)| *target == wanted)?.1.range(needs_all)
}

impl View {
    /// Returns the plan of `without_indexes` if it is faster with columns than `plan`, which reads an index and
    /// perhaps the records of its entries. Requests missing columns if they would make it faster.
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
