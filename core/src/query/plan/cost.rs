//! Estimates the cost of each candidate and selects the cheapest. The unit is reading one index entry
//! during a scan. Only the ratios matter.
//!
//! The number of matches is estimated from a candidate without remaining conditions. If there is none,
//! it is the smallest estimate over all candidates, each reduced by a guess for its remaining
//! conditions.
//!
//! If the order is right and there is a limit, only the share of entries that contains enough
//! matches is read. The length of a run is assumed to be the square root of the number of entries.
//! For a count, matches are not fetched.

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
    let matches = estimate_matches(&candidates, statistics);
    let mut best: Option<(CostEstimate, CandidatePlan)> = None;
    for candidate in candidates {
        let costs = estimate_cost(&candidate, matches, goal);
        // If costs are equal, keep the first candidate, so that plans are stable.
        if best.as_ref().is_none_or(|(best, _)| costs.total < best.total) {
            best = Some((costs, candidate));
        }
    }
    match best {
        Some((costs, candidate)) => (costs.total, into_plan(candidate, costs.entries_read)),
        None => (0.0, into_plan(CandidatePlan::nothing("there is nothing to read"), 0.0)),
    }
}

/// The approximate number of matching records; see the module documentation.
fn estimate_matches(candidates: &[CandidatePlan], statistics: &dyn PlannerStatistics) -> f64 {
    let exact = candidates.iter().filter(|candidate| candidate.residual.is_all());
    let guessed = candidates
        .iter()
        .map(|candidate| candidate.entries as f64 * selectivity(&candidate.residual.0));
    let exact_count = exact.map(|candidate| candidate.entries).min().map(|entries| entries as f64);
    exact_count.unwrap_or_else(|| guessed.fold(statistics.records() as f64, f64::min))
}

struct CostEstimate {
    total: f64,
    /// The number of entries or records read.
    entries_read: f64,
}

fn estimate_cost(candidate: &CandidatePlan, matches: f64, goal: QueryGoal) -> CostEstimate {
    let entries = candidate.entries as f64;
    let matches = matches.min(entries);
    let returned = match goal {
        QueryGoal::Fetch { limit: Some(limit) } => matches.min(limit as f64),
        QueryGoal::Fetch { limit: None } | QueryGoal::Count => matches,
    };
    let read_fraction = if matches > 0.0 { returned / matches } else { 1.0 };
    // The number of records whose document is needed, to check conditions or to sort or return a
    // match.
    let fetched = |entries_read: f64, matching: f64| match (candidate.covered, goal) {
        (true, QueryGoal::Count) => 0.0,
        (true, QueryGoal::Fetch { .. }) => matching,
        (false, _) => entries_read,
    };
    let (entries_read, records, sorted) = match candidate.order {
        OrderMatch::Sorted => {
            (entries * read_fraction, fetched(entries * read_fraction, returned), 0.0)
        }
        OrderMatch::Runs(PartialSort { grouping: RunGrouping::All, .. }) => {
            (entries, fetched(entries * read_fraction, returned), entries)
        }
        OrderMatch::Runs(_) => {
            let entries_read = (entries * read_fraction + entries.sqrt()).min(entries);
            (entries_read, fetched(entries * read_fraction, returned), entries_read)
        }
        OrderMatch::Unsorted => (entries, fetched(entries, matches), matches),
    };
    let access_cost = match &candidate.access {
        QueryAccessPath::Nothing => 0.0,
        QueryAccessPath::Ledger { .. } => {
            let next =
                if candidate.residual.needs_document() { SCAN_RECORD_COST } else { SCAN_LEAF_COST };
            let search = if candidate.residual.searches_words() { WORD_SEARCH_COST } else { 0.0 };
            SCAN_START_COST + entries_read * (next + search)
        }
        QueryAccessPath::Keys { .. } => entries_read * SEEK_COST + records * FETCH_RECORD_COST,
        QueryAccessPath::KeyRange { .. } => SEEK_COST + entries_read + records * FETCH_RECORD_COST,
        QueryAccessPath::Index { ranges, .. } => {
            ranges.len() as f64 * SEEK_COST + entries_read + records * FETCH_RECORD_COST
        }
        QueryAccessPath::Words { lookup, prefix_entries, .. } => {
            let start = *prefix_entries as f64 * RARE_WORD_FRACTION;
            start
                + lookup.range_count() as f64 * (SEEK_COST + entries_read)
                + records * FETCH_RECORD_COST
        }
    };
    let total = access_cost + sorted * (sorted + 1.0).log2() * SORT_STEP_COST;
    CostEstimate { total, entries_read }
}

fn into_plan(candidate: CandidatePlan, read: f64) -> QueryPlan {
    let partial_sort = if let OrderMatch::Runs(partial_sort) = candidate.order {
        Some(partial_sort)
    } else {
        None
    };
    let estimate = read.ceil() as u64;
    let reason = match candidate.access {
        QueryAccessPath::Nothing => candidate.reason,
        _ => {
            let limit_note =
                if estimate < candidate.entries { ", until the limit is reached" } else { "" };
            let order = describe_order(candidate.order);
            let unit = unit_name(&candidate.access, estimate);
            format!("{}; {order}about {estimate} {unit} to read{limit_note}", candidate.reason)
        }
    };
    QueryPlan {
        access: candidate.access,
        residual: candidate.residual,
        sorted: candidate.order == OrderMatch::Sorted,
        partial_sort,
        covered: candidate.covered,
        estimate,
        reason,
        index_name: candidate.index_name,
        conditions: candidate.conditions,
    }
}

fn describe_order(order: OrderMatch) -> &'static str {
    match order {
        OrderMatch::Sorted => "",
        OrderMatch::Runs(PartialSort { grouping: RunGrouping::All, .. }) => {
            "entries are sorted before records are read; "
        }
        OrderMatch::Runs(_) => "records with equal values are sorted; ",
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
        FilterNode::Condition(_, test) => match test {
            ValueTest::Equals(_) | ValueTest::Prefix(_) | ValueTest::Exists(false) => 0.1,
            ValueTest::Contains(_)
            | ValueTest::ContainsFolded(_)
            | ValueTest::Matches(_)
            | ValueTest::ElemMatch(_) => 0.1,
            ValueTest::In(values) => (0.1 * values.len() as f64).min(0.5),
            ValueTest::Compare(..) | ValueTest::Moment(..) => 0.3,
            ValueTest::Mismatch(_) => 0.1,
            ValueTest::Exists(true) => 0.9,
        },
    }
}
