//! Plans that read one index. Conditions on its leading fields become ranges of keys.
//!
//! The fields are processed in order. Equalities and lists become points, and the points of one
//! field are combined with those of all fields before it. The first field with a wider condition,
//! or without one, ends the ranges.
//!
//! For an index with arrays, only one condition per field is used: the entries of a record contain
//! different elements, and two conditions may be satisfied by two different elements. A sparse
//! index is used only if the filter refuses all records that the index omits. Records with too many values
//! for an index are stored under `OVERSIZED_VALUES_KEY`, and every plan for this index checks them.
//!
//! Some conditions also match values of other types, such as a range of numbers and decimal text.
//! The planner looks whether the index has such values. Only then are they read and checked.

use super::super::filter::{FilterNode, ValueTest};
use super::super::index_key::OVERSIZED_VALUES_KEY;
use super::super::interval::{self, ByteRange, Interval};
use super::super::{FieldPath, Filter, Notations, Sort, Target};
use super::conjunction::Conjunction;
use super::order::{self, IndexScanInfo, OrderMatch, ScanOrder};
use super::{
    CandidatePlan, PartialSort, PlannerIndex, PlannerStatistics, QueryAccessPath, RunGrouping,
};
use crate::document::{Object, Value};
use crate::limits::{PLAN_RANGES_BYTES_MAX, PLAN_RANGES_MAX};
use crate::sorting::SizeOptimizedSort;

/// Limit for the values examined over all disjunctions and indexes. It keeps planning within
/// milliseconds for any filter. Further disjunctions are checked for each record.
pub(super) const DISJUNCTION_VALUES_EXAMINED_MAX: usize = 100_000;
/// Limit for the branches of a disjunction that are listed for users.
const SHOWN_BRANCHES_MAX: usize = 20;
/// Limit for the ranges whose entries are counted. If there are more, a sample of this size is
/// counted.
const COUNTED_RANGES_MAX: usize = 64;

pub(super) fn candidate_plans(
    filter: &Filter,
    sort: &Sort,
    index: &PlannerIndex<'_>,
    statistics: &dyn PlannerStatistics,
    work_budget: &mut usize,
) -> Vec<CandidatePlan> {
    let targets: Vec<&Target> = index.fields.fields().iter().map(|field| &field.target).collect();
    if index.sparse && filter.may_match_missing(&targets) {
        return Vec::new();
    }
    let conditions = Conjunction::from_filter(filter);
    let make_candidate = |mut bounds: IndexBounds, mut residual, explain_conditions| {
        if index.has_oversized_values {
            bounds.add_oversized_values_range();
            residual = filter.clone();
        }
        candidate_plan(index, bounds, residual, explain_conditions, sort, statistics)
    };
    let mut candidates: Vec<CandidatePlan> = index_bounds(index, &conditions, statistics)
        .into_iter()
        .filter_map(|bounds| {
            let residual = conditions.residual(&bounds.guaranteed_conditions);
            let explain_conditions = vec![conditions.explain(&bounds.used_conditions)];
            make_candidate(bounds, residual, explain_conditions)
        })
        .collect();
    // Each disjunction gives one more candidate, as long as the budget lasts.
    for (position, branches) in conditions.disjunctions() {
        let needed_work = branches.len().saturating_mul(conditions.operand_count());
        let Some(remaining) = work_budget.checked_sub(needed_work) else { continue };
        *work_budget = remaining;
        if let Some(DisjunctionBounds { bounds, is_exact, explain_conditions }) =
            disjunction_bounds(index, &conditions, position, branches, statistics)
        {
            let residual = if is_exact { Filter::all() } else { filter.clone() };
            candidates.extend(make_candidate(bounds, residual, explain_conditions));
        }
    }
    candidates
}

/// The ranges of an index that remain after applying conditions on its leading fields.
#[derive(Clone)]
struct IndexBounds {
    ranges: Vec<ByteRange>,
    /// The number of leading fields with a condition.
    bounded_field_count: usize,
    /// For each field, whether all entries that can match have the same value.
    is_constant: Vec<bool>,
    /// The conditions from which the ranges were computed.
    used_conditions: Vec<usize>,
    /// Those conditions that the ranges guarantee completely.
    guaranteed_conditions: Vec<usize>,
}

/// The bounds of a scan. For an index with arrays, there may be several that differ in the last condition.
fn index_bounds(
    index: &PlannerIndex<'_>,
    conditions: &Conjunction<'_>,
    statistics: &dyn PlannerStatistics,
) -> Vec<IndexBounds> {
    let fields = index.fields.fields();
    let per_field: Vec<Vec<FieldBounds>> =
        (0..fields.len()).map(|field| field_bounds(index, conditions, field, statistics)).collect();
    let mut bounds = IndexBounds {
        ranges: Vec::new(),
        bounded_field_count: 0,
        // An entry with another value cannot match, whatever the position of the field.
        is_constant: per_field
            .iter()
            .map(|alternatives| {
                !index.has_arrays && alternatives.iter().any(FieldBounds::is_single_value)
            })
            .collect(),
        used_conditions: Vec::new(),
        guaranteed_conditions: Vec::new(),
    };
    let mut prefixes: Vec<Vec<u8>> = vec![Vec::new()];
    for (field_index, (field, mut alternatives)) in fields.iter().zip(per_field).enumerate() {
        for alternative in &mut alternatives {
            alternative.widen_if_needed(|interval| {
                let mut ranges = prefixes.iter().map(|it| interval.key_range(it, field.descending));
                ranges.any(|range| statistics.has_entries(index.id, &range.from, &range.to))
            });
        }
        if let Some(points) = alternatives
            .iter()
            .find(|alternative| alternative.is_all_points && alternative.fits_limits(&prefixes))
        {
            bounds.bounded_field_count = field_index + 1;
            bounds.is_constant[field_index] |= points.is_single_value();
            bounds.used_conditions.extend(&points.used_conditions);
            bounds.guaranteed_conditions.extend(&points.guaranteed_conditions);
            prefixes = points.extend_prefixes(&prefixes, field.descending);
            continue;
        }
        let final_alternatives: Vec<FieldBounds> = alternatives
            .into_iter()
            .filter_map(|alternative| alternative.into_final_ranges(&prefixes))
            .filter(|alternative| alternative.fits_limits(&prefixes))
            .collect();
        if final_alternatives.is_empty() {
            break;
        }
        bounds.bounded_field_count = field_index + 1;
        return final_alternatives
            .iter()
            .map(|alternative| bounds.with_last_field(alternative, &prefixes, field.descending))
            .collect();
    }
    bounds.ranges = prefixes.iter().map(|prefix| ByteRange::from_prefix(prefix)).collect();
    vec![bounds]
}

impl IndexBounds {
    /// Adds the records whose values are not in the index.
    fn add_oversized_values_range(&mut self) {
        self.ranges.push(ByteRange::from_prefix(OVERSIZED_VALUES_KEY));
        self.ranges = interval::union(std::mem::take(&mut self.ranges));
        self.is_constant.fill(false);
    }

    /// Completes the bounds with intervals of the next field after each prefix.
    fn with_last_field(
        &self,
        field_bounds: &FieldBounds,
        prefixes: &[Vec<u8>],
        descending: bool,
    ) -> IndexBounds {
        let mut bounds = self.clone();
        bounds.used_conditions.extend(&field_bounds.used_conditions);
        bounds.guaranteed_conditions.extend(&field_bounds.guaranteed_conditions);
        for prefix in prefixes {
            let ranges = field_bounds
                .intervals
                .iter()
                .map(|interval| interval.key_range(prefix, descending));
            match descending {
                false => bounds.ranges.extend(ranges),
                true => bounds.ranges.extend(ranges.rev()),
            }
        }
        bounds
    }
}

/// The values of a field that remain after one or more conditions.
struct FieldBounds {
    intervals: Vec<Interval>,
    /// Whether every interval is a single value.
    is_all_points: bool,
    /// The positions of the conditions from which the intervals were computed.
    used_conditions: Vec<usize>,
    /// The positions of those conditions that the intervals guarantee completely.
    guaranteed_conditions: Vec<usize>,
    /// Values of other types that may match too, until [`FieldBounds::widen_if_needed`] is called.
    coerced: Option<CoercedValues>,
    /// Whether `intervals` include such values.
    is_widened: bool,
}

/// The values of other types that may match.
struct CoercedValues {
    /// An interval with all of them.
    hull: Interval,
    /// The intervals with all values that may match, of any type.
    candidate_intervals: Vec<Interval>,
}

impl CoercedValues {
    /// `None` if no value of another type can pass all tests.
    fn for_tests(tests: &[&ValueTest], notations: &dyn Fn() -> Notations) -> Option<CoercedValues> {
        let recheck_intervals = |test: &&ValueTest| match test {
            ValueTest::Bound(bound) if bound.agrees_with_characters(notations) => Vec::new(),
            test => interval::recheck_intervals(test),
        };
        let to_recheck: Vec<Vec<Interval>> = tests.iter().map(recheck_intervals).collect();
        let recheck_union = Some(interval::merge_overlapping(to_recheck.concat()))
            .filter(|recheck_union| !recheck_union.is_empty())?;
        let mut possible = vec![Interval::everything()];
        for (test, to_recheck) in tests.iter().zip(to_recheck) {
            let test_intervals =
                interval::merge_overlapping([interval::for_value_test(test), to_recheck].concat());
            possible = interval::intersect(&possible, &test_intervals);
        }
        Some(CoercedValues {
            hull: Interval::hull(&interval::intersect(&recheck_union, &possible))?,
            candidate_intervals: possible,
        })
    }
}

/// The remaining values of a field: for all conditions together, or for an index with arrays one
/// result per condition, those with the fewest points first.
fn field_bounds(
    index: &PlannerIndex<'_>,
    conditions: &Conjunction<'_>,
    field_index: usize,
    statistics: &dyn PlannerStatistics,
) -> Vec<FieldBounds> {
    let target = &index.fields.fields()[field_index].target;
    let notations = || statistics.notations(index.id, field_index);
    let mut tests = conditions.interval_tests(target);
    if index.sparse && index.has_arrays && target.field().is_some_and(FieldPath::is_nested) {
        // A sparse index has no entry for an element without the field, even if other elements have it.
        tests.retain(|(_, test)| !test.accepts(&Value::Null));
    }
    if tests.is_empty() {
        return Vec::new();
    }
    if index.has_arrays {
        let bounds_for_test = |(position, test): &(usize, &ValueTest)| {
            // An array that contains null has an entry for null, although the field exists.
            let guaranteed =
                if matches!(test, ValueTest::Exists(false)) { vec![] } else { vec![*position] };
            FieldBounds::new(&[*test], vec![*position], guaranteed, &notations)
        };
        let mut alternatives: Vec<FieldBounds> = tests.iter().map(bounds_for_test).collect();
        alternatives.size_optimized_sort_by_key(|alternative| {
            (!alternative.is_all_points, alternative.intervals.len())
        });
        return alternatives;
    }
    let (positions, tests): (Vec<usize>, Vec<&ValueTest>) = tests.into_iter().unzip();
    vec![FieldBounds::new(&tests, positions.clone(), positions, &notations)]
}

impl FieldBounds {
    fn new(
        tests: &[&ValueTest],
        used: Vec<usize>,
        guaranteed: Vec<usize>,
        notations: &dyn Fn() -> Notations,
    ) -> Self {
        let intervals_per_test = tests.iter().map(|test| interval::for_value_test(test));
        let intervals =
            intervals_per_test.reduce(|a, b| interval::intersect(&a, &b)).unwrap_or_default();
        let is_all_points = intervals.iter().all(Interval::is_point);
        FieldBounds {
            intervals,
            is_all_points,
            used_conditions: used,
            guaranteed_conditions: guaranteed,
            coerced: CoercedValues::for_tests(tests, notations),
            is_widened: false,
        }
    }

    /// Adds the values of other types if the index has any. The conditions must then be checked.
    fn widen_if_needed(&mut self, has_entries: impl FnOnce(&Interval) -> bool) {
        if let Some(coerced) = self.coerced.take().filter(|coerced| has_entries(&coerced.hull)) {
            self.intervals = coerced.candidate_intervals;
            self.is_all_points = false;
            self.is_widened = true;
            self.guaranteed_conditions.clear();
        }
    }

    /// The intervals for the last bounded field. Those of different types stay apart, because many entries can be
    /// between them.
    fn into_final_ranges(self, prefixes: &[Vec<u8>]) -> Option<Self> {
        if self.is_widened && self.fits_limits(prefixes) { Some(self) } else { self.into_hull() }
    }

    /// Joins the intervals into one, which is then less exact than the conditions.
    fn into_hull(mut self) -> Option<Self> {
        if self.intervals.len() > 1 {
            self.guaranteed_conditions.clear();
        }
        self.is_all_points = false;
        self.intervals = vec![Interval::hull(&self.intervals)?];
        Some(self)
    }

    /// Whether only one value remains.
    fn is_single_value(&self) -> bool {
        self.is_all_points && self.intervals.len() == 1 && self.coerced.is_none()
    }

    /// Whether the intervals below all prefixes stay within the limits.
    fn fits_limits(&self, prefixes: &[Vec<u8>]) -> bool {
        let count = self.intervals.len().saturating_mul(prefixes.len());
        let interval_bytes: usize = self.intervals.iter().map(Interval::memory_bytes).sum();
        let prefix_bytes: usize = prefixes.iter().map(Vec::len).sum();
        let bytes = interval_bytes
            .saturating_mul(prefixes.len())
            .saturating_add(prefix_bytes.saturating_mul(self.intervals.len()));
        count <= PLAN_RANGES_MAX && bytes <= PLAN_RANGES_BYTES_MAX
    }

    /// The points below each prefix, in index order.
    fn extend_prefixes(&self, prefixes: &[Vec<u8>], descending: bool) -> Vec<Vec<u8>> {
        let mut out = Vec::with_capacity(prefixes.len() * self.intervals.len());
        for prefix in prefixes {
            let first = out.len();
            out.extend(self.intervals.iter().map(|point| point.append_point(prefix, descending)));
            if descending {
                out[first..].reverse();
            }
        }
        out
    }
}

/// The plan for a scan within `bounds`. Returns `None` if it neither limits the entries, nor sorts them, nor
/// decides conditions without documents.
fn candidate_plan(
    index: &PlannerIndex<'_>,
    bounds: IndexBounds,
    residual: Filter,
    conditions: Vec<Object>,
    sort: &Sort,
    statistics: &dyn PlannerStatistics,
) -> Option<CandidatePlan> {
    if bounds.ranges.is_empty() {
        let reason = format!("no value of index {} matches all conditions", index.name);
        return Some(CandidatePlan::empty(&reason));
    }
    let scan_info = IndexScanInfo {
        fields: index.fields,
        is_constant: &bounds.is_constant,
        // Earlier versions did not reach all values of a nested path, so old records may share one.
        unique: index.unique && !index.fields.has_nested_paths(),
        has_arrays: index.has_arrays,
        keeps_order: &|field_index| statistics.notations(index.id, field_index).keeps_order(),
    };
    let ScanOrder { order, reverse } = order::for_index_scan(&scan_info, sort);
    let in_order = matches!(
        order,
        OrderMatch::Sorted
            | OrderMatch::SortedExceptWithinRuns(PartialSort {
                grouping: RunGrouping::Fields(_),
                ..
            })
    );
    let covered = residual.matches_everything()
        || (!index.has_arrays && residual.is_covered_by(index.fields));
    let provides_order = in_order && !sort.is_empty();
    let covers_residual = covered && !residual.matches_everything();
    if bounds.bounded_field_count == 0 && !provides_order && !covers_residual {
        return None;
    }
    let all_constant = bounds.is_constant.iter().all(|is_constant| *is_constant);
    Some(CandidatePlan {
        reason: describe_access(index, &bounds, provides_order, covers_residual),
        entry_count: estimate_entries(index, &bounds.ranges, statistics),
        access: QueryAccessPath::Index {
            index_id: index.id,
            ranges: bounds.ranges,
            reverse,
            // A record has one entry per key, and only one entry in total if no field is an array.
            needs_deduplication: index.has_arrays && !all_constant,
        },
        residual,
        order,
        is_covered: covered,
        index_name: Some(index.name.to_owned()),
        conditions: if bounds.bounded_field_count == 0 { Vec::new() } else { conditions },
    })
}

fn describe_access(
    index: &PlannerIndex<'_>,
    bounds: &IndexBounds,
    provides_order: bool,
    covers_residual: bool,
) -> String {
    let names: Vec<&str> = index.fields.fields()[..bounds.bounded_field_count]
        .iter()
        .map(|field| field.target.as_str())
        .collect();
    let mut reasons = Vec::new();
    if !names.is_empty() {
        reasons.push(format!("conditions on {} limit it", names.join(", ")));
    }
    if provides_order {
        reasons.push("it has the requested order".to_owned());
    }
    if covers_residual {
        reasons.push("its entries are enough for all other conditions".to_owned());
    }
    format!("index {}: {}", index.name, reasons.join("; "))
}

/// The approximate number of entries in `ranges`.
fn estimate_entries(
    index: &PlannerIndex<'_>,
    ranges: &[ByteRange],
    statistics: &dyn PlannerStatistics,
) -> u64 {
    if *ranges == [ByteRange::from_prefix(&[])] {
        return index.entry_count;
    }
    let step = ranges.len().div_ceil(COUNTED_RANGES_MAX).max(1);
    let sample = ranges.iter().step_by(step);
    let sampled_counts: Vec<u64> = sample
        .map(|range| statistics.estimate_range_entries(index.id, &range.from, &range.to))
        .collect();
    let sum = sampled_counts.iter().fold(0_u128, |sum, count| sum + u128::from(*count));
    let estimate = sum * ranges.len() as u128 / sampled_counts.len().max(1) as u128;
    u64::try_from(estimate).unwrap_or(u64::MAX)
}

/// The union of the index ranges of all branches of an `$or`.
struct DisjunctionBounds {
    bounds: IndexBounds,
    /// Whether the ranges guarantee the whole filter.
    is_exact: bool,
    /// The conditions of the first branches, for `explain`.
    explain_conditions: Vec<Object>,
}

/// The ranges of a disjunction, if every branch limits the index.
fn disjunction_bounds(
    index: &PlannerIndex<'_>,
    conditions: &Conjunction<'_>,
    position: usize,
    branches: &[FilterNode],
    statistics: &dyn PlannerStatistics,
) -> Option<DisjunctionBounds> {
    let mut combined = IndexBounds {
        ranges: Vec::new(),
        bounded_field_count: index.fields.fields().len(),
        is_constant: vec![false; index.fields.fields().len()],
        used_conditions: Vec::new(),
        guaranteed_conditions: Vec::new(),
    };
    let mut is_exact = true;
    let mut bytes = 0;
    let mut explained = Vec::new();
    for branch in branches {
        let branch_conditions = conditions.with_branch(position, branch);
        let bounds = index_bounds(index, &branch_conditions, statistics).into_iter().next()?;
        if bounds.bounded_field_count == 0 {
            return None;
        }
        combined.bounded_field_count = combined.bounded_field_count.min(bounds.bounded_field_count);
        is_exact &= branch_conditions.is_fully_guaranteed(&bounds.guaranteed_conditions);
        bytes += bounds.ranges.iter().map(|range| range.from.len() + range.to.len()).sum::<usize>();
        combined.ranges.extend(bounds.ranges);
        if combined.ranges.len() > PLAN_RANGES_MAX || bytes > 2 * PLAN_RANGES_BYTES_MAX {
            return None;
        }
        if explained.len() < SHOWN_BRANCHES_MAX {
            explained.push(branch_conditions.explain(&bounds.used_conditions));
        }
    }
    combined.ranges = interval::union(combined.ranges);
    Some(DisjunctionBounds { bounds: combined, is_exact, explain_conditions: explained })
}
