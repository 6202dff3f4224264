//! The plan that reads a word index. The conditions with `$words` become one [`WordLookup`]. Its records come in the
//! order of the ledger, so the plan has the same orders and the same bounds as a scan.

use super::super::filter::FilterNode;
use super::super::index_key::OVERSIZED_VALUES_KEY;
use super::super::interval::ByteRange;
use super::super::words::{WordFields, WordLookup};
use super::super::{Filter, Sort};
use super::conjunction::Conjunction;
use super::order::{self, ScanOrder};
use super::primary::LedgerBounds;
use super::{CandidatePlan, PlannerIndex, PlannerStatistics, QueryAccessPath};
use crate::host::bugs::seeded_bug;
use crate::sorting::SizeOptimizedSort;

/// The entries of a prefix are read at once, while a single key skips to the next candidate. So a prefix is left to
/// the check of the records if it has this many times more entries than another condition. That is the cost of a
/// record.
const PREFIX_ENTRIES_PER_RECORD_MAX: u64 = 20;

/// A lookup whose records include all matches of a condition, with its estimated size.
struct LookupEstimate {
    lookup: WordLookup,
    /// Whether all of them match.
    is_exact: bool,
    /// Their approximate number.
    record_count: u64,
    /// The approximate number of entries with the prefixes of `lookup`.
    prefix_entries: u64,
}

/// Returns `None` if no condition limits the index.
pub(super) fn candidate_plan(
    filter: &Filter,
    sort: &Sort,
    index: &PlannerIndex<'_>,
    fields: &WordFields,
    statistics: &dyn PlannerStatistics,
) -> Option<CandidatePlan> {
    let planner = WordPlanner { index_id: index.id, fields, statistics };
    let nodes = filter.0.conjuncts().iter().enumerate();
    let planned = nodes.filter_map(|(position, node)| Some((position, planner.plan_node(node)?)));
    let (used_conditions, parts): (Vec<usize>, Vec<LookupEstimate>) =
        drop_costly_parts(planned.collect()).unzip();
    let exact_conditions = used_conditions
        .iter()
        .zip(&parts)
        .filter(|(_, part)| part.is_exact && !index.has_oversized_values);
    let exact_conditions: Vec<usize> = exact_conditions.map(|(position, _)| *position).collect();
    let mut estimate = LookupEstimate::intersection(parts)?;
    if index.has_oversized_values && !seeded_bug!("long_text_not_searched") {
        let oversized_values_estimate =
            planner.estimate(WordLookup::Key(OVERSIZED_VALUES_KEY.to_vec()));
        estimate = LookupEstimate::union(vec![estimate, oversized_values_estimate]);
    }

    let conditions = Conjunction::from_filter(filter);
    let ledger_bounds = LedgerBounds::from_conditions(&conditions)?;
    let residual =
        conditions.residual(&[exact_conditions, ledger_bounds.guaranteed_conditions].concat());
    let ScanOrder { order, reverse } = order::for_ledger_scan(sort);
    let LookupEstimate { lookup, record_count, prefix_entries, .. } = estimate;
    Some(CandidatePlan {
        entry_count: record_count.min(statistics.estimate_ledger_records(&ledger_bounds.range)),
        access: QueryAccessPath::Words {
            index_id: index.id,
            lookup,
            prefix_entry_count: prefix_entries,
            range: ledger_bounds.range,
            reverse,
        },
        is_covered: residual.matches_everything(),
        residual,
        order,
        index_name: Some(index.name.to_owned()),
        conditions: vec![
            conditions.explain(&[used_conditions, ledger_bounds.used_conditions].concat()),
        ],
        reason: format!("index {}: it lists the records with these words", index.name),
    })
}

/// Leaves out the parts of a conjunction whose prefixes cost more than they save. The smallest part always remains.
fn drop_costly_parts<T>(
    parts: Vec<(T, LookupEstimate)>,
) -> impl Iterator<Item = (T, LookupEstimate)> {
    let records_min = parts.iter().map(|(_, part)| part.record_count).min().unwrap_or(0);
    let entries_max = records_min.saturating_mul(PREFIX_ENTRIES_PER_RECORD_MAX);
    let is_cheap = move |part: &LookupEstimate| {
        part.record_count == records_min || part.prefix_entries <= entries_max
    };
    parts.into_iter().filter(move |(_, part)| is_cheap(part))
}

struct WordPlanner<'a> {
    index_id: usize,
    fields: &'a WordFields,
    statistics: &'a dyn PlannerStatistics,
}

impl WordPlanner<'_> {
    /// Returns `None` if a match of `node` need not have any particular key.
    fn plan_node(&self, node: &FilterNode) -> Option<LookupEstimate> {
        match node {
            FilterNode::Words(path, phrase) if self.fields.includes(path.as_ref()) => {
                let (lookup, is_exact) = phrase.index_lookup()?;
                let mut estimate = self.estimate(lookup);
                let is_only_field =
                    self.fields.covers_exactly(path.as_ref()) || seeded_bug!("words_of_any_field");
                estimate.is_exact &=
                    (is_exact || seeded_bug!("phrase_not_checked")) && is_only_field;
                Some(estimate)
            }
            FilterNode::And(nodes) => {
                let parts = nodes.iter().filter_map(|node| self.plan_node(node));
                LookupEstimate::intersect_cheap_parts(parts, nodes.len())
            }
            FilterNode::Or(nodes) => {
                let parts: Option<Vec<_>> = nodes.iter().map(|it| self.plan_node(it)).collect();
                parts.map(LookupEstimate::union)
            }
            _ => None,
        }
    }

    fn estimate(&self, lookup: WordLookup) -> LookupEstimate {
        let estimate_entries = |from: &[u8], to: &[u8]| {
            self.statistics.estimate_range_entries(self.index_id, from, to)
        };
        let (record_count, prefix_entries) = match lookup {
            WordLookup::Key(ref key) => (estimate_entries(key, &[key, &[0][..]].concat()), 0),
            WordLookup::Prefix(ref prefix) => {
                let range = ByteRange::from_prefix(prefix);
                let entries = estimate_entries(&range.from, &range.to);
                (entries, entries)
            }
            WordLookup::All(parts) => {
                let count = parts.len();
                let parts = parts.into_iter().map(|part| self.estimate(part));
                return LookupEstimate::intersect_cheap_parts(parts, count)
                    .expect("a conjunction has a part");
            }
            WordLookup::Any(parts) => {
                return LookupEstimate::union(
                    parts.into_iter().map(|it| self.estimate(it)).collect(),
                );
            }
        };
        LookupEstimate { lookup, is_exact: true, record_count, prefix_entries }
    }
}

impl LookupEstimate {
    /// The lookup for a conjunction of `count` conditions, from those `parts` that are worth reading.
    fn intersect_cheap_parts(
        parts: impl Iterator<Item = LookupEstimate>,
        count: usize,
    ) -> Option<Self> {
        let cheap_parts = drop_costly_parts(parts.map(|part| ((), part)).collect());
        let cheap_parts: Vec<LookupEstimate> = cheap_parts.map(|((), part)| part).collect();
        let has_all_conditions = cheap_parts.len() == count;
        LookupEstimate::intersection(cheap_parts).map(|intersection| LookupEstimate {
            is_exact: intersection.is_exact && has_all_conditions,
            ..intersection
        })
    }

    /// The intersection, with the smallest part first. `None` without parts.
    fn intersection(mut parts: Vec<LookupEstimate>) -> Option<Self> {
        parts.size_optimized_sort_by_key(|part| part.record_count);
        let records = parts.first()?.record_count;
        Some(LookupEstimate::combine(parts, records, WordLookup::all))
    }

    /// The union.
    fn union(parts: Vec<LookupEstimate>) -> Self {
        let records = parts.iter().map(|part| part.record_count).fold(0, u64::saturating_add);
        LookupEstimate::combine(parts, records, WordLookup::any)
    }

    fn combine(
        parts: Vec<LookupEstimate>,
        record_count: u64,
        join: fn(Vec<WordLookup>) -> WordLookup,
    ) -> Self {
        LookupEstimate {
            is_exact: parts.iter().all(|part| part.is_exact),
            record_count,
            prefix_entries: parts.iter().map(|it| it.prefix_entries).fold(0, u64::saturating_add),
            lookup: join(parts.into_iter().map(|part| part.lookup).collect()),
        }
    }
}
