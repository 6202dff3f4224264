//! Executing a query plan on a snapshot. It reads the records of the plan's access path, checks the remaining
//! conditions, and sorts the matches if they do not come in order.
//!
//! Memory is bounded. It holds one batch of records, the runs of equal index fields that have to be sorted, and, if no
//! index provides the order, the sort keys.
//!
//! ```text
//!   plan ──► index entries ────────► records in batches, by position ──► newest? ──► filter ─┐
//!            or records themselves  ─────────────────────────────────────────────────────────┤
//!            or columns (`column_scan.rs`) ──► rows that match, and records that may ────────┤
//!                                                       ◄── order, limit, cursor ◄───────────┘
//! ```
//!
//! Several workers share a long range of the ledger. For counts and groups, each takes whole chunks
//! (`MatchIter::fold_parallel`). Where the order matters, they work ahead of one reader (`ledger_scan.rs`,
//! `column_scan.rs`).

mod aggregate;
mod ambiguous_bounds;
mod column_plan;
mod column_scan;
mod index_scan;
mod leaf_record;
mod ledger_scan;
mod matches;
mod postings;
mod residual_filter;
mod revisions;
mod row_selector;
mod sort;
mod superseded_revisions;
mod type_mismatches;

use std::ops::Bound;
use std::sync::Arc;

pub use self::column_scan::ColumnReads;
use self::matches::MatchIter;
pub(crate) use self::matches::to_encoded_record;
use self::revisions::RevisionIter;
use self::sort::{SortedRecords, sort_key};
pub use self::type_mismatches::TypeMismatchTracker;
use crate::error::Result;
use crate::host::sync::atomic::Ordering;
use crate::ledger::StoredLeaf;
use crate::query::{
    self, Filter, Notations, PlannerIndex, PlannerStatistics, QueryAccessPath, QueryPlan, Sort,
};
use crate::shard::read::KeyRange;
use crate::shard::secondary_index::SecondaryIndex;
use crate::shard::state::CollectionView;

/// Maximum number of records that are resolved together.
const BATCH_RECORDS_MAX: usize = 128;

/// A parsed query.
#[derive(Clone, Debug)]
pub struct ShardQuery {
    /// Condition that records must match.
    pub filter: Filter,
    /// Requested order.
    pub sort: Sort,
    /// Maximum number of results.
    pub limit: Option<u64>,
    /// Sequence number of the last record on the previous page.
    pub after_seq: Option<u64>,
}

/// Numbers of items read to answer a query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadCounts {
    /// Index entries.
    pub entry_count: u64,
    /// Records.
    pub record_count: u64,
}

/// Estimates for the query planner.
struct PlannerStats<'a> {
    view: &'a CollectionView,
    indexes: &'a [Arc<SecondaryIndex>],
}

impl PlannerStatistics for PlannerStats<'_> {
    fn record_count(&self) -> u64 {
        self.view.record_count
    }

    fn estimate_range_entries(&self, index: usize, from: &[u8], to: &[u8]) -> u64 {
        let Some(index) = self.indexes.get(index) else { return u64::MAX };
        let (lower, upper) = (Bound::Included(from), Bound::Excluded(to));
        // An unreadable table is only estimated as expensive here. If the plan uses it, reading it returns the error.
        index.tables.load().estimate_entries(lower, upper).unwrap_or(u64::MAX)
    }

    fn has_entries(&self, index: usize, from: &[u8], to: &[u8]) -> bool {
        let Some(index) = self.indexes.get(index) else { return true };
        let (lower, upper) = (Bound::Included(from), Bound::Excluded(to));
        // An error counts as an entry. If the plan reads this range, it returns the error.
        index.tables.load().scan(lower, upper, self.view.end_seq, false).next().is_some()
    }

    fn notations(&self, index: usize, field_index: usize) -> Notations {
        // After an error, the plan does not rely on the order of the index. If it reads the same entries, it returns the error.
        let notations = self.indexes.get(index).and_then(|it| it.notations(field_index).ok());
        notations.unwrap_or(Notations::UNKNOWN)
    }

    fn estimate_key_range_entries(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> u64 {
        self.view.collection.tables.load().estimate_entries(lower, upper).unwrap_or(u64::MAX)
    }
}

impl CollectionView {
    /// Returns the indexes that queries on this snapshot may use.
    fn ready_indexes(&self) -> Vec<Arc<SecondaryIndex>> {
        let open_indexes = self.collection.indexes.load();
        let ready = self.descriptor.indexes.iter().filter(|index| index.is_ready());
        // An earlier state can have fewer defaults than the entries.
        let has_same_defaults = |index: &SecondaryIndex| {
            let defaults = self.added_defaults().iter();
            defaults.filter(|it| it.affects_index(&index.fields)).eq(&index.added_defaults)
        };
        ready
            .filter_map(|index| open_indexes.iter().find(|open_index| open_index.id == index.id))
            .filter(|index| index.is_complete() && !index.is_outdated() && has_same_defaults(index))
            .cloned()
            .collect()
    }

    /// Chooses a plan for a query. Returns the plan and the index it uses.
    pub fn plan(&self, query: &ShardQuery) -> Result<(QueryPlan, Option<Arc<SecondaryIndex>>)> {
        let (mut plan, index) = self.plan_with_ready_indexes(|planner_indexes, estimates| {
            query::plan(&query.filter, &query.sort, query.limit, planner_indexes, estimates)
        })?;
        if self.shows_all_revisions {
            revisions::adjust_order_for_revisions(&mut plan, &query.sort);
        }
        if !plan.is_sorted && plan.partial_sort.is_none() && query.limit.is_some() {
            let scan_plan =
                || query::plan(&query.filter, &query.sort, query.limit, &[], &self.planner_stats());
            if let Some(scan_plan) =
                self.faster_column_scan_plan(&plan, true, &query.sort.targets(), scan_plan)?
            {
                return Ok((scan_plan, None));
            }
        }
        Ok((plan, index))
    }

    /// The estimates for a plan without indexes.
    fn planner_stats(&self) -> PlannerStats<'_> {
        PlannerStats { view: self, indexes: &[] }
    }

    fn plan_with_ready_indexes(
        &self,
        choose_plan: impl FnOnce(&[PlannerIndex<'_>], &dyn PlannerStatistics) -> QueryPlan,
    ) -> Result<(QueryPlan, Option<Arc<SecondaryIndex>>)> {
        let indexes = self.ready_indexes();
        let mut planner_indexes = Vec::with_capacity(indexes.len());
        for (id, index) in indexes.iter().enumerate() {
            let has_arrays = index.has_arrays(self.end_seq)?;
            planner_indexes.push(PlannerIndex {
                name: &index.name,
                id,
                fields: &index.fields,
                unique: index.is_unique && !self.is_historical && !self.shows_all_revisions,
                sparse: index.is_sparse,
                has_arrays,
                has_oversized_values: has_arrays && index.has_oversized_values(self.end_seq)?,
                entry_count: index.tables.load().entry_count(),
            });
        }
        let estimates = PlannerStats { view: self, indexes: &indexes };
        let plan = choose_plan(&planner_indexes, &estimates);
        let used_index = match &plan.access {
            QueryAccessPath::Index { index_id: index_position, .. }
            | QueryAccessPath::Words { index_id: index_position, .. } => {
                indexes.get(*index_position).cloned()
            }
            _ => None,
        };
        Ok((plan, used_index))
    }

    /// Plans and executes a query.
    pub fn find(&self, query: &ShardQuery) -> Result<QueryExecution> {
        let (plan, index) = self.plan(query)?;
        self.execute_plan(query, &plan, index)
    }

    /// Executes a query with the plan and index that [`CollectionView::plan`] returned.
    pub fn execute_plan(
        &self,
        query: &ShardQuery,
        plan: &QueryPlan,
        index: Option<Arc<SecondaryIndex>>,
    ) -> Result<QueryExecution> {
        record_index_use(index.as_deref());
        let resume_leaf = query.after_seq.map(|seq| self.collection.read(seq)).transpose()?;
        let after_key =
            resume_leaf.as_ref().map(|it| sort_key(&query.sort, self.added_defaults(), it));
        let after_key = after_key.transpose()?;
        let value_targets = (!plan.is_sorted).then(|| query.sort.targets());
        let matches = MatchIter::new(
            self,
            plan,
            index,
            resume_leaf.as_ref(),
            query.limit,
            value_targets.as_deref(),
        )?;
        let source = match matches.is_in_order {
            true => {
                let skip_through = after_key.map(|key| (query.sort.clone(), key));
                ResultSource::Direct { matches, skip_through }
            }
            false => ResultSource::Sorted(SortedRecords::new(
                self,
                matches,
                &query.sort,
                query.limit,
                after_key.as_deref(),
            )?),
        };
        let mismatch_tracker = self
            .mismatch_tracker
            .clone()
            .inspect(|mismatch_tracker| mismatch_tracker.restart_sampling());
        Ok(QueryExecution {
            source,
            remaining: query.limit,
            view_with_defaults: (!self.added_defaults().is_empty()).then(|| Box::new(self.clone())),
            mismatch_sampling: mismatch_tracker.map(|it| (it, query.sort.clone())),
        })
    }

    /// Returns the number of matching records. For all records of an earlier moment, reads all keys.
    pub fn count(&self, filter: &Filter) -> Result<u64> {
        if filter.matches_everything() && self.shows_all_revisions {
            return RevisionIter::in_range(self, KeyRange::all()).count_entries();
        }
        if filter.matches_everything() {
            return match self.is_historical {
                true => self.scan(&KeyRange::all()).count_keys(),
                false => Ok(self.readable_key_count().saturating_sub(self.expired_key_count()?)),
            };
        }
        let (plan, index) = self.plan_with_ready_indexes(|planner_indexes, estimates| {
            query::plan_count(filter, planner_indexes, estimates)
        })?;
        // A plan is covered if its remaining conditions can be checked without the documents.
        let reads_records = !plan.is_covered || self.hides_old_revisions();
        let scan_plan = || query::plan_count(filter, &[], &self.planner_stats());
        let scan_plan = self.faster_column_scan_plan(&plan, reads_records, &[], scan_plan)?;
        let (plan, index) = scan_plan.map_or((plan, index), |scan_plan| (scan_plan, None));
        record_index_use(index.as_deref());
        MatchIter::new(self, &plan, index, None, None, Some(&[]))?.count()
    }
}

fn record_index_use(index: Option<&SecondaryIndex>) {
    if let Some(index) = index {
        index.query_count.fetch_add(1, Ordering::Relaxed);
    }
}

#[allow(clippy::large_enum_variant, reason = "a query has only one")]
enum ResultSource {
    // The matches come in order.
    Direct { matches: MatchIter, skip_through: Option<(Sort, Vec<u8>)> },
    Sorted(SortedRecords),
}

/// Iterates over the results of a query. Records are read on demand.
pub struct QueryExecution {
    source: ResultSource,
    remaining: Option<u64>,
    /// The state that is read, if older records have defaults in it.
    view_with_defaults: Option<Box<CollectionView>>,
    mismatch_sampling: Option<(Arc<TypeMismatchTracker>, Sort)>,
}

impl QueryExecution {
    /// Whether the limit is reached.
    pub fn is_at_limit(&self) -> bool {
        self.remaining == Some(0)
    }

    /// Omits up to `count` of the first results, if their index entries show that they match. Returns their number.
    pub fn skip_entries(&mut self, count: u64) -> Result<u64> {
        let ResultSource::Direct { matches, skip_through: None } = &mut self.source else {
            return Ok(0);
        };
        if count == 0 || !matches.is_decided_by_entries() {
            return Ok(0);
        }
        let skipped_count = matches.skip_entries(count.min(self.remaining.unwrap_or(count)))?;
        self.remaining = self.remaining.map(|remaining| remaining - skipped_count);
        matches.set_limit(self.remaining);
        Ok(skipped_count)
    }

    /// Returns how many index entries and records were read so far.
    pub fn read_counts(&self) -> ReadCounts {
        match &self.source {
            ResultSource::Direct { matches, .. } => matches.read_counts,
            ResultSource::Sorted(sorted) => sorted.read_counts,
        }
    }

    /// Returns what was read from columns so far.
    pub fn column_reads(&self) -> ColumnReads {
        match &self.source {
            ResultSource::Direct { matches, .. } => matches.column_reads(),
            ResultSource::Sorted(sorted) => sorted.column_reads.clone(),
        }
    }

    fn next_result(&mut self) -> Result<Option<StoredLeaf>> {
        if self.remaining == Some(0) {
            return Ok(None);
        }
        let defaults =
            self.view_with_defaults.as_ref().map_or(&[][..], |view| view.added_defaults());
        let mut leaf = match &mut self.source {
            ResultSource::Sorted(sorted) => sorted.next()?,
            ResultSource::Direct { matches, skip_through } => loop {
                let leaf = matches.next_record()?;
                match (&leaf, &*skip_through) {
                    (Some(candidate), Some((sort, after_key)))
                        if sort_key(sort, defaults, candidate)? <= *after_key => {}
                    _ => {
                        *skip_through = None;
                        break leaf;
                    }
                }
            },
        };
        if let Some(leaf) = &mut leaf {
            self.view_with_defaults.as_ref().map_or(Ok(()), |view| view.fill_defaults(leaf))?;
            if let Some((mismatch_tracker, sort)) = &self.mismatch_sampling {
                sort::sample_sort_field_mismatches(mismatch_tracker, sort, leaf)?;
            }
            self.remaining = self.remaining.map(|remaining| remaining - 1);
        }
        Ok(leaf)
    }
}

impl Iterator for QueryExecution {
    type Item = Result<StoredLeaf>;

    fn next(&mut self) -> Option<Self::Item> {
        let result = self.next_result();
        if result.is_err() {
            self.remaining = Some(0);
        }
        result.transpose()
    }
}
