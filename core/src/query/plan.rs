//! The query planner. It selects what to read (an index, a key range or a part of the ledger), in
//! which direction, and which conditions remain to be checked.
//!
//! ```text
//!  filter ─▶ conjunction ─┬─ primary   key points, key range, ledger
//!                         ├─ words     per word index: the keys of the words
//!                         └─ index     per index: equality prefix, lists as points, one range,
//!                                 │    then the order of the remaining entries
//!                                 ▼
//!                           cost::cheapest  of these candidates, by statistics ─▶ QueryPlan
//! ```
//!
//! Every candidate plan is correct: executing its [`QueryAccessPath`], [`QueryPlan::residual_filter`], [`QueryPlan::is_sorted`] and
//! [`QueryPlan::partial_sort`] gives the same records. Estimates are used only to choose between candidates, so a wrong estimate
//! costs time but never changes the result.

mod conjunction;
mod cost;
mod explain;
mod index;
#[cfg(test)]
mod model;
mod order;
mod primary;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
mod words;

use std::ops::Bound;

pub use super::interval::ByteRange;
use super::words::WordLookup;
use super::{Filter, IndexFields, Notations, Sort};
use crate::document::Object;

use cost::QueryGoal;
use order::OrderMatch;

/// An index that the planner may use. It must be complete for the snapshot of the query.
#[derive(Clone, Copy, Debug)]
pub struct PlannerIndex<'a> {
    /// Its name, for `explain`.
    pub name: &'a str,
    /// The id that the caller uses for the index. It is returned in [`QueryAccessPath::Index`].
    pub id: usize,
    /// Its fields.
    pub fields: &'a IndexFields,
    /// Whether the index is unique. Values in the objects of arrays may still be repeated, because earlier versions
    /// did not check them.
    pub unique: bool,
    /// Whether records without any of the fields are omitted.
    pub sparse: bool,
    /// Whether any entry may come from an array. False must be certain, because the order and
    /// completeness of results depend on it. True for a word index, in which a record also has several entries.
    pub has_arrays: bool,
    /// Whether a record may have the [`OVERSIZED_VALUES_KEY`](super::index_key::OVERSIZED_VALUES_KEY) instead of its values. False
    /// must be certain.
    pub has_oversized_values: bool,
    /// The approximate number of entries.
    pub entry_count: u64,
}

/// The amount of data. The numbers are estimates, and need not be exact.
pub trait PlannerStatistics {
    /// The number of records.
    fn record_count(&self) -> u64;

    /// The number of index entries in a range of keys.
    fn estimate_range_entries(&self, index_id: usize, from: &[u8], to: &[u8]) -> u64;

    /// Whether a range of keys has an index entry. Unlike the estimates, false must be certain.
    fn has_entries(&self, index_id: usize, from: &[u8], to: &[u8]) -> bool;

    /// The notations of the values in one field of an index. They must include those of all entries.
    fn notations(&self, index_id: usize, field_index: usize) -> Notations;

    /// The number of record keys in a range.
    fn estimate_key_range_entries(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> u64;

    /// The number of records in a range of the ledger.
    fn estimate_ledger_records(&self, range: &LedgerRange) -> u64 {
        let first = range.after_seq.map_or(0, |seq| seq.saturating_add(1));
        let last = range.until_seq.unwrap_or(u64::MAX);
        self.record_count().min(last.saturating_sub(first).saturating_add(1))
    }
}

/// A range of the ledger. As everywhere, `after` is exclusive and `until` inclusive. Commit times
/// never decrease with sequence numbers, so times can bound the range too. The filter checks the
/// times again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerRange {
    /// Only sequence numbers greater than this one.
    pub after_seq: Option<u64>,
    /// Only sequence numbers up to this one.
    pub until_seq: Option<u64>,
    /// Only commit times after this one, in microseconds since the epoch.
    pub after_us: Option<i64>,
    /// Only commit times up to this one.
    pub until_us: Option<i64>,
}

/// The data that a plan reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryAccessPath {
    /// No data, because no record can match.
    NoPossibleMatch,
    /// Records in sequence order.
    Ledger {
        /// The range of the ledger.
        range: LedgerRange,
        /// Whether to read from newest to oldest.
        reverse: bool,
    },
    /// Single records by key.
    Keys {
        /// The keys, in reading order.
        keys: Vec<String>,
    },
    /// Records in key order.
    KeyRange {
        /// The lower bound.
        lower: Bound<Vec<u8>>,
        /// The upper bound.
        upper: Bound<Vec<u8>>,
        /// Whether to read in descending order.
        reverse: bool,
    },
    /// Entries of an index.
    Index {
        /// The id of the [`PlannerIndex`].
        index_id: usize,
        /// Ranges of keys, ascending and disjoint.
        ranges: Vec<ByteRange>,
        /// Whether to read in descending order, starting with the last range.
        reverse: bool,
        /// Whether the same record may occur several times. Only the first occurrence counts.
        needs_deduplication: bool,
    },
    /// The records that a word index selects, in sequence order.
    Words {
        /// The id of the [`PlannerIndex`].
        index_id: usize,
        /// The keys of the records.
        lookup: WordLookup,
        /// The approximate number of entries with the prefixes of `lookup`. Many of them are read before the first
        /// record.
        prefix_entry_count: u64,
        /// The range of the ledger.
        range: LedgerRange,
        /// Whether to read from newest to oldest.
        reverse: bool,
    },
}

/// The definition of a run: consecutive records that must be ordered among themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunGrouping {
    /// All records form one run.
    SingleRun,
    /// Index entries with equal values in this many leading fields; see
    /// [`IndexFields::prefix_len`].
    Fields(usize),
    /// Records with the same commit time.
    Time,
}

/// The access provides the requested order, except inside runs. Reading each run completely and
/// ordering it by sequence number, which needs no document, gives the requested order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartialSort {
    /// The definition of a run.
    pub grouping: RunGrouping,
    /// Whether a run is ordered by descending sequence number.
    pub newest_first: bool,
}

/// The selected way to execute a query.
#[derive(Clone, Debug, PartialEq)]
pub struct QueryPlan {
    /// The data to read.
    pub access: QueryAccessPath,
    /// The conditions to check for each record; [`Filter::all`] if there are none.
    pub residual_filter: Filter,
    /// Whether records are read in the requested order, or no order was requested.
    pub is_sorted: bool,
    /// How to order records without a full sort. The caller may ignore this and sort by
    /// [`super::Sort`] instead.
    pub partial_sort: Option<PartialSort>,
    /// Whether `residual` can be checked without the document: for an index with
    /// [`super::IndexEntry`] only, otherwise with the record's metadata.
    pub is_covered: bool,
    /// The approximate number of entries or records to read.
    pub estimated_read_count: u64,
    /// The reason for this plan, as text.
    pub reason: String,
    /// The name of the index.
    pub index_name: Option<String>,
    /// The conditions that the access guarantees, in the filter's syntax, for users: one object per
    /// branch of an `$or`. Only the first ones are listed if there are many.
    pub conditions: Vec<Object>,
}

/// A possible plan.
struct CandidatePlan {
    access: QueryAccessPath,
    residual: Filter,
    order: OrderMatch,
    is_covered: bool,
    /// The number of entries or records in the whole access.
    entry_count: u64,
    index_name: Option<String>,
    conditions: Vec<Object>,
    /// The reason for this access, as text.
    reason: String,
}

/// Selects the plan that probably reads the least data.
pub fn plan(
    filter: &Filter,
    sort: &Sort,
    limit: Option<u64>,
    indexes: &[PlannerIndex<'_>],
    statistics: &dyn PlannerStatistics,
) -> QueryPlan {
    let candidates = candidate_plans(filter, sort, indexes, statistics);
    cost::cheapest(candidates, QueryGoal::Fetch { limit }, statistics)
}

/// Selects the plan for a count. Documents are not read if the access can decide the filter without
/// them.
pub fn plan_count(
    filter: &Filter,
    indexes: &[PlannerIndex<'_>],
    statistics: &dyn PlannerStatistics,
) -> QueryPlan {
    let candidates = candidate_plans(filter, &Sort::default(), indexes, statistics);
    cost::cheapest(candidates, QueryGoal::Count, statistics)
}

/// Selects the plan for values of all matching records. Also returns whether the values are read from index entries
/// and not from records. This needs an index for which `covers_values` returns true, and a filter that its entries can
/// decide.
pub fn plan_value_read(
    filter: &Filter,
    covers_values: &dyn Fn(&IndexFields) -> bool,
    indexes: &[PlannerIndex<'_>],
    statistics: &dyn PlannerStatistics,
) -> (QueryPlan, bool) {
    let candidates = candidate_plans(filter, &Sort::default(), indexes, statistics);
    let (cost, plan) =
        cost::cheapest_with_cost(candidates, QueryGoal::Fetch { limit: None }, statistics);
    let mut work_budget = index::DISJUNCTION_VALUES_EXAMINED_MAX;
    let covering_indexes =
        indexes.iter().filter(|index| !index.has_arrays && covers_values(index.fields));
    let covered: Vec<CandidatePlan> = covering_indexes
        .flat_map(|index| {
            let order = Sort::from_index(index.fields);
            index::candidate_plans(filter, &order, index, statistics, &mut work_budget)
        })
        .filter(|candidate| candidate.is_covered && candidate.order == OrderMatch::Sorted)
        .collect();
    if covered.is_empty() {
        return (plan, false);
    }
    let (index_only_cost, index_only_plan) =
        cost::cheapest_with_cost(covered, QueryGoal::Count, statistics);
    if index_only_cost < cost { (index_only_plan, true) } else { (plan, false) }
}

/// All plans worth comparing. Reading the whole ledger is always included, unless the filter cannot
/// match.
fn candidate_plans(
    filter: &Filter,
    sort: &Sort,
    indexes: &[PlannerIndex<'_>],
    statistics: &dyn PlannerStatistics,
) -> Vec<CandidatePlan> {
    if filter.rejects_all() {
        return vec![CandidatePlan::empty("the filter accepts no record")];
    }
    let mut candidates = primary::candidate_plans(filter, sort, statistics);
    let mut work_budget = index::DISJUNCTION_VALUES_EXAMINED_MAX;
    for index in indexes {
        match index.fields.word_fields() {
            Some(fields) => {
                candidates.extend(words::candidate_plan(filter, sort, index, fields, statistics))
            }
            None => candidates.extend(index::candidate_plans(
                filter,
                sort,
                index,
                statistics,
                &mut work_budget,
            )),
        }
    }
    candidates
}

impl CandidatePlan {
    fn empty(reason: &str) -> Self {
        CandidatePlan {
            access: QueryAccessPath::NoPossibleMatch,
            residual: Filter::all(),
            order: OrderMatch::Sorted,
            is_covered: true,
            entry_count: 0,
            index_name: None,
            conditions: Vec::new(),
            reason: reason.to_owned(),
        }
    }
}
