//! The column files that a query can use, and whether they are faster than an index.

use std::ops::Range;
use std::sync::Arc;

use crate::error::Result;
use crate::limits::NAMED_COLUMNS_MAX;
use crate::query::column::NumberRange;
use crate::query::{Filter, QueryAccessPath, QueryPlan, Target};
use crate::shard::columns::{ColumnFile, ColumnFileMap, field_id};
use crate::shard::state::CollectionView;

/// The approximate nanoseconds for a row of columns, an index entry, a record of a scan and a record by its position.
const ROW_NS: u64 = 5;
const ENTRY_NS: u64 = 100;
const SCANNED_NS: u64 = 600;
const RECORD_NS: u64 = 1500;

/// The columns that a query can use.
pub(super) struct UsableColumns {
    pub files: ColumnFileMap,
    /// The fields, each with its id.
    pub fields: Vec<(Target, u64)>,
    /// The leaves of a stripe.
    pub stripe_rows: u64,
}

impl UsableColumns {
    /// Returns `None` if columns cannot help a query with this filter that needs these values of its matches.
    pub fn new(view: &CollectionView, filter: &Filter, values: &[Target]) -> Result<Option<Self>> {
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
        Ok(Some(UsableColumns {
            files: view.collection.column_files()?,
            fields,
            stripe_rows: columns.stripe_rows(),
        }))
    }

    pub fn targets(&self) -> Vec<Target> {
        self.fields.iter().map(|(target, _)| target.clone()).collect()
    }

    /// The files of the stripe that begins at `first_seq`.
    pub fn stripe_files(&self, first_seq: u64) -> Vec<(&Target, &Arc<ColumnFile>)> {
        let files =
            self.fields.iter().map(|(target, id)| (target, self.files.get(&(*id, first_seq))));
        files.filter_map(|(target, file)| Some((target, file?))).collect()
    }

    /// The approximate time for the leaves `seqs`, in nanoseconds.
    fn cost_ns(&self, filter: &Filter, seqs: &Range<u64>) -> u64 {
        let stripes = (seqs.start / self.stripe_rows * self.stripe_rows..seqs.end)
            .step_by(self.stripe_rows as usize);
        let time_ns = |first_seq: u64| {
            let from = seqs.start.max(first_seq);
            let end = seqs.end.min(first_seq + self.stripe_rows);
            let files = self.stripe_files(first_seq);
            let has_all_values = files.len() == self.fields.len()
                && !files.iter().any(|(_, it)| it.has_omitted_values());
            let covered =
                covered_end(&files).filter(|_| has_all_values).unwrap_or(from).clamp(from, end);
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
    let is_conversion = |target: &Target| target.field().is_some_and(|it| it.reading().is_some());
    filter.excludes(|field| value_range(files, field, is_conversion(field)))
}

pub(super) fn value_range(
    files: &[(&Target, &Arc<ColumnFile>)],
    field: &Target,
    needs_all: bool,
) -> Option<NumberRange> {
    files.iter().find(|(target, _)| *target == field)?.1.range(needs_all)
}

impl CollectionView {
    /// Returns the plan of `without_indexes` if it is faster with columns than `plan`, which reads an index and
    /// perhaps the records of its entries. Requests missing columns if they would make it faster.
    pub(super) fn plan_for_columns(
        &self,
        plan: &QueryPlan,
        reads_records: bool,
        values: &[Target],
        without_indexes: impl FnOnce() -> QueryPlan,
    ) -> Result<Option<QueryPlan>> {
        if !matches!(plan.access, QueryAccessPath::Index { .. })
            || plan.estimate < self.collection.columns.rows_min()
        {
            return Ok(None);
        }
        let scan_plan = without_indexes();
        let QueryAccessPath::Ledger { range, .. } = &scan_plan.access else { return Ok(None) };
        if scan_plan.residual.needs_record() || values.contains(&Target::Key) {
            return Ok(None);
        }
        let Some(usable) = UsableColumns::new(self, &scan_plan.residual, values)? else {
            return Ok(None);
        };
        let (from_seq, end_seq) = self.seq_range(range)?;
        let index_ns =
            plan.estimate.saturating_mul(if reads_records { RECORD_NS } else { ENTRY_NS });
        if usable.cost_ns(&scan_plan.residual, &(from_seq..end_seq)) < index_ns {
            return Ok(Some(scan_plan));
        }
        if (end_seq - from_seq) * ROW_NS < index_ns {
            self.collection.request_columns(&usable.targets(), plan.estimate);
        }
        Ok(None)
    }
}
