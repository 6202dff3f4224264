//! Estimates the cost of each candidate and selects the cheapest. The unit is reading one index entry
//! during a scan. Only the ratios matter.
//!
//! The number of matches is estimated from a candidate without remaining conditions. If there is none,
//! it is the smallest estimate over all candidates, each reduced by a guess for its remaining
//! conditions.
//!
//! If the order is right and there is a limit, only the share of entries that contains enough matches is
//! read. A *run* is a sequence of records that the access path leaves unordered among themselves. Its length
//! is assumed to be the square root of the number of entries. For a count, matches are not fetched.

use super::super::filter::{FilterNode, ValueTest};
use super::order::OrderMatch;
use super::{
    CandidatePlan, PartialSort, PlannerStatistics, QueryAccessPath, QueryPlan, RunGrouping,
};

/// Reading a record by its sequence number: finding its position in the ledger, decompressing a
/// frame, decoding the document.
const FETCH_RECORD_COST: f64 = 20.0;
/// Reading the next record in a ledger scan, with and without its document.
const SCAN_RECORD_COST: f64 = 4.0;
const SCAN_LEAF_COST: f64 = 2.0;
/// Searching the texts of a record for words.
const WORD_SEARCH_COST: f64 = 2.0;
/// The assumed share of the entries with a prefix that belong to rare words. They are read whatever the limit is.
const RARE_WORD_FRACTION: f64 = 0.1;
/// Starting a range or looking up a key, which searches every table.
const SEEK_COST: f64 = 5.0;
/// Starting a ledger scan. It is as expensive as several hundred records, so that small collections
/// prefer an index. All plans are fast for them, and the plan then stays the same when the
/// collection grows.
const SCAN_START_COST: f64 = 2000.0;
/// Sorting one record, per doubling of the number of records.
const SORT_STEP_COST: f64 = 0.1;

/// The use of the matches.
#[derive(Clone, Copy)]
pub(super) enum QueryGoal {
    /// They are returned, up to a limit.
    Fetch { limit: Option<u64> },
    /// They are counted.
    Count,
}

pub(super) fn cheapest(
    candidates: Vec<CandidatePlan>,
    goal: QueryGoal,
    statistics: &dyn PlannerStatistics,
) -> QueryPlan {
    cheapest_with_cost(candidates, goal, statistics).1
}

/// Returns the cheapest plan and its cost.
pub(super) fn cheapest_with_cost(
    candidates: Vec<CandidatePlan>,
    goal: QueryGoal,
    statistics: &dyn PlannerStatistics,
) -> (f64, QueryPlan) {
    let match_count = estimate_matches(&candidates, statistics);
    let mut best: Option<(CostEstimate, CandidatePlan)> = None;
    for candidate in candidates {
        let estimate = estimate_cost(&candidate, match_count, goal);
        // If costs are equal, keep the first candidate, so that plans are stable.
        if best.as_ref().is_none_or(|(best, _)| estimate.total < best.total) {
            best = Some((estimate, candidate));
        }
    }
    match best {
        Some((estimate, candidate)) => {
            (estimate.total, into_plan(candidate, estimate.entries_read))
        }
        None => (0.0, into_plan(CandidatePlan::empty("there is nothing to read"), 0.0)),
    }
}

/// The approximate number of matching records; see the module documentation.
fn estimate_matches(candidates: &[CandidatePlan], statistics: &dyn PlannerStatistics) -> f64 {
    let exact_candidates =
        candidates.iter().filter(|candidate| candidate.residual.matches_everything());
    let estimated_counts = candidates
        .iter()
        .map(|candidate| candidate.entry_count as f64 * selectivity(&candidate.residual.0));
    let exact_count =
        exact_candidates.map(|candidate| candidate.entry_count).min().map(|entries| entries as f64);
    exact_count.unwrap_or_else(|| estimated_counts.fold(statistics.record_count() as f64, f64::min))
}

struct CostEstimate {
    total: f64,
    /// The number of entries or records read.
    entries_read: f64,
}

fn estimate_cost(candidate: &CandidatePlan, match_count: f64, goal: QueryGoal) -> CostEstimate {
    let entries = candidate.entry_count as f64;
    let match_count = match_count.min(entries);
    let returned_count = match goal {
        QueryGoal::Fetch { limit: Some(limit) } => match_count.min(limit as f64),
        QueryGoal::Fetch { limit: None } | QueryGoal::Count => match_count,
    };
    let read_fraction = if match_count > 0.0 { returned_count / match_count } else { 1.0 };
    // The number of records whose document is needed, to check conditions or to sort or return a
    // match.
    let fetch_count = |entries_read: f64, matching: f64| match (candidate.is_covered, goal) {
        (true, QueryGoal::Count) => 0.0,
        (true, QueryGoal::Fetch { .. }) => matching,
        (false, _) => entries_read,
    };
    let (entries_read, fetched_count, sorted_count) = match candidate.order {
        OrderMatch::Sorted => {
            (entries * read_fraction, fetch_count(entries * read_fraction, returned_count), 0.0)
        }
        OrderMatch::SortedExceptWithinRuns(PartialSort {
            grouping: RunGrouping::SingleRun,
            ..
        }) => (entries, fetch_count(entries * read_fraction, returned_count), entries),
        OrderMatch::SortedExceptWithinRuns(_) => {
            let entries_read = (entries * read_fraction + entries.sqrt()).min(entries);
            (entries_read, fetch_count(entries * read_fraction, returned_count), entries_read)
        }
        OrderMatch::Unsorted => (entries, fetch_count(entries, match_count), match_count),
    };
    let access_cost = match &candidate.access {
        QueryAccessPath::NoPossibleMatch => 0.0,
        QueryAccessPath::Ledger { .. } => {
            let scan_cost =
                if candidate.residual.needs_document() { SCAN_RECORD_COST } else { SCAN_LEAF_COST };
            let word_search_cost =
                if candidate.residual.searches_words() { WORD_SEARCH_COST } else { 0.0 };
            SCAN_START_COST + entries_read * (scan_cost + word_search_cost)
        }
        QueryAccessPath::Keys { .. } => {
            entries_read * SEEK_COST + fetched_count * FETCH_RECORD_COST
        }
        QueryAccessPath::KeyRange { .. } => {
            SEEK_COST + entries_read + fetched_count * FETCH_RECORD_COST
        }
        QueryAccessPath::Index { ranges, .. } => {
            ranges.len() as f64 * SEEK_COST + entries_read + fetched_count * FETCH_RECORD_COST
        }
        QueryAccessPath::Words { lookup, prefix_entry_count: prefix_entries, .. } => {
            let startup_cost = *prefix_entries as f64 * RARE_WORD_FRACTION;
            startup_cost
                + lookup.range_count() as f64 * (SEEK_COST + entries_read)
                + fetched_count * FETCH_RECORD_COST
        }
    };
    let total = access_cost + sorted_count * (sorted_count + 1.0).log2() * SORT_STEP_COST;
    CostEstimate { total, entries_read }
}

fn into_plan(candidate: CandidatePlan, entries_read: f64) -> QueryPlan {
    let partial_sort = if let OrderMatch::SortedExceptWithinRuns(partial_sort) = candidate.order {
        Some(partial_sort)
    } else {
        None
    };
    let estimate = entries_read.ceil() as u64;
    let reason = match candidate.access {
        QueryAccessPath::NoPossibleMatch => candidate.reason,
        _ => {
            let limit_note =
                if estimate < candidate.entry_count { ", until the limit is reached" } else { "" };
            let order = describe_order(candidate.order);
            let unit = unit_name(&candidate.access, estimate);
            format!("{}; {order}about {estimate} {unit} to read{limit_note}", candidate.reason)
        }
    };
    QueryPlan {
        access: candidate.access,
        residual_filter: candidate.residual,
        is_sorted: candidate.order == OrderMatch::Sorted,
        partial_sort,
        is_covered: candidate.is_covered,
        estimated_read_count: estimate,
        reason,
        index_name: candidate.index_name,
        conditions: candidate.conditions,
    }
}

fn describe_order(order: OrderMatch) -> &'static str {
    match order {
        OrderMatch::Sorted => "",
        OrderMatch::SortedExceptWithinRuns(PartialSort {
            grouping: RunGrouping::SingleRun,
            ..
        }) => "entries are sorted before records are read; ",
        OrderMatch::SortedExceptWithinRuns(_) => "records with equal values are sorted; ",
        OrderMatch::Unsorted => "all matches are sorted; ",
    }
}

fn unit_name(access: &QueryAccessPath, count: u64) -> &'static str {
    match (access, count) {
        (QueryAccessPath::Index { .. } | QueryAccessPath::Words { .. }, 1) => "entry",
        (QueryAccessPath::Index { .. } | QueryAccessPath::Words { .. }, _) => "entries",
        (_, 1) => "record",
        _ => "records",
    }
}

/// The assumed share of records that a filter accepts.
fn selectivity(node: &FilterNode) -> f64 {
    match node {
        FilterNode::And(nodes) => nodes.iter().map(selectivity).product::<f64>().max(0.001),
        FilterNode::Or(nodes) => nodes.iter().map(selectivity).sum::<f64>().min(1.0),
        FilterNode::Not(node) => (1.0 - selectivity(node)).max(0.001),
        FilterNode::Words(..) => 0.1,
        FilterNode::Zone(_) => 1.0,
        FilterNode::Condition(_, test) => match test {
            ValueTest::Equals(_) | ValueTest::Prefix(_) | ValueTest::Exists(false) => 0.1,
            ValueTest::Contains(_)
            | ValueTest::ContainsFolded(_)
            | ValueTest::Matches(_)
            | ValueTest::ElemMatch(_) => 0.1,
            ValueTest::In(_) | ValueTest::InPeriods(_) => {
                (0.1 * test.equality_operands().len() as f64).min(0.5)
            }
            ValueTest::Compare(..) | ValueTest::Bound(_) | ValueTest::Moment(..) => 0.3,
            ValueTest::Mismatch(_) => 0.1,
            ValueTest::Exists(true) => 0.9,
        },
    }
}
