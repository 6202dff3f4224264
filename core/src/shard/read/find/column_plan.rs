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
const COLUMN_ROW_COST_NS: u64 = 5;
const INDEX_ENTRY_COST_NS: u64 = 100;
const SCANNED_RECORD_COST_NS: u64 = 600;
const RECORD_LOOKUP_COST_NS: u64 = 1500;

/// The columns that a query can use.
pub(super) struct UsableColumns {
    pub files: ColumnFileMap,
    /// The fields or record properties that the query uses, each with the id of its column.
    pub fields: Vec<(Target, u64)>,
    /// The leaves of a stripe.
    pub stripe_rows: u64,
    /// The ids of the columns that lack a default, each with the first leaf that needs none.
    first_complete_seqs: Vec<(u64, u64)>,
}

impl UsableColumns {
    /// Returns `None` if columns cannot help a query with this filter that needs these values of its matches.
    pub fn new(
        view: &CollectionView,
        filter: &Filter,
        value_targets: &[Target],
    ) -> Result<Option<Self>> {
        let columns = &view.collection.columns;
        if view.end_seq < columns.min_leaves_for_columns() {
            return Ok(None);
        }
        let mut fields: Vec<(Target, u64)> = Vec::new();
        for target in filter.column_targets().iter().chain(value_targets) {
            let id = field_id(target.as_str());
            if fields.len() < NAMED_COLUMNS_MAX
                && fields.iter().all(|(_, known_id)| *known_id != id)
            {
                fields.push((target.clone(), id));
            }
        }
        if fields.is_empty() {
            return Ok(None);
        }
        let mut first_complete_seqs = Vec::new();
        for default in view.added_defaults() {
            let is_affected =
                |target: &Target| target.field().is_some_and(|it| default.affects(it));
            let affected = fields.iter().filter(|(target, _)| is_affected(target));
            first_complete_seqs.extend(affected.map(|(_, id)| (*id, default.since_seq)));
        }
        Ok(Some(UsableColumns {
            first_complete_seqs,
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
        let lacks_default = |id: &u64| {
            self.first_complete_seqs.iter().any(|(other, seq)| other == id && first_seq < *seq)
        };
        let complete_fields = self.fields.iter().filter(|(_, id)| !lacks_default(id));
        let files = complete_fields.map(|(target, id)| (target, self.files.get(&(*id, first_seq))));
        files.filter_map(|(target, file)| Some((target, file?))).collect()
    }

    /// The approximate time for the leaves `seqs`, in nanoseconds.
    fn cost_ns(&self, filter: &Filter, seqs: &Range<u64>) -> u64 {
        let stripes = (seqs.start / self.stripe_rows * self.stripe_rows..seqs.end)
            .step_by(self.stripe_rows as usize);
        let stripe_cost_ns = |first_seq: u64| {
            let from = seqs.start.max(first_seq);
            let end = seqs.end.min(first_seq + self.stripe_rows);
            let files = self.stripe_files(first_seq);
            let has_all_values = files.len() == self.fields.len()
                && !files.iter().any(|(_, it)| it.has_omitted_values());
            let covered_end_seq =
                common_end_seq(&files).filter(|_| has_all_values).unwrap_or(from).clamp(from, end);
            let row_ns =
                if filter_excludes_stripe(filter, &files) { 0 } else { COLUMN_ROW_COST_NS };
            (covered_end_seq - from) * row_ns + (end - covered_end_seq) * SCANNED_RECORD_COST_NS
        };
        stripes.map(stripe_cost_ns).sum()
    }
}

/// The end of the leaves that all of these files have.
pub(super) fn common_end_seq(files: &[(&Target, &Arc<ColumnFile>)]) -> Option<u64> {
    files.iter().map(|(_, file)| file.seqs.end).min()
}

pub(super) fn filter_excludes_stripe(
    filter: &Filter,
    files: &[(&Target, &Arc<ColumnFile>)],
) -> bool {
    // A query has to detect the values that a conversion such as `$time(at)` has made null.
    let is_conversion =
        |target: &Target| target.field().is_some_and(|it| it.conversion().is_some());
    filter.excludes_stripe(|field| value_range(files, field, is_conversion(field)))
}

pub(super) fn value_range(
    files: &[(&Target, &Arc<ColumnFile>)],
    field: &Target,
    needs_all_values: bool,
) -> Option<NumberRange> {
    files.iter().find(|(target, _)| *target == field)?.1.number_range(needs_all_values)
}

impl CollectionView {
    /// Returns the plan of `plan_without_indexes` if it is faster with columns than `plan`, which reads an index and
    /// perhaps the records of its entries. Requests missing columns if they would make it faster.
    pub(super) fn faster_column_scan_plan(
        &self,
        plan: &QueryPlan,
        reads_records: bool,
        value_targets: &[Target],
        plan_without_indexes: impl FnOnce() -> QueryPlan,
    ) -> Result<Option<QueryPlan>> {
        if !matches!(plan.access, QueryAccessPath::Index { .. })
            || plan.estimated_read_count < self.collection.columns.min_leaves_for_columns()
        {
            return Ok(None);
        }
        let scan_plan = plan_without_indexes();
        let QueryAccessPath::Ledger { range, .. } = &scan_plan.access else { return Ok(None) };
        if scan_plan.residual_filter.needs_record() || value_targets.contains(&Target::Key) {
            return Ok(None);
        }
        let Some(usable_columns) =
            UsableColumns::new(self, &scan_plan.residual_filter, value_targets)?
        else {
            return Ok(None);
        };
        let (from_seq, end_seq) = self.seq_range(range)?;
        let index_ns = plan.estimated_read_count.saturating_mul(if reads_records {
            RECORD_LOOKUP_COST_NS
        } else {
            INDEX_ENTRY_COST_NS
        });
        if usable_columns.cost_ns(&scan_plan.residual_filter, &(from_seq..end_seq)) < index_ns {
            return Ok(Some(scan_plan));
        }
        if (end_seq - from_seq) * COLUMN_ROW_COST_NS < index_ns {
            self.collection.request_columns(&usable_columns.targets(), plan.estimated_read_count);
        }
        Ok(None)
    }
}
