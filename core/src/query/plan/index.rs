//! Plans that read one index. Conditions on its leading fields become ranges of keys.
//!
//! The fields are processed in order. Equalities and lists become points, and the points of one
//! field are combined with those of all fields before it. The first field with a wider condition,
//! or without one, ends the ranges.
//!
//! For an index with arrays, only one condition per field is used: the entries of a record contain
//! different elements, and two conditions may be satisfied by two different elements. A sparse
//! index is used only if the filter refuses all records that the index omits. Records with too many
//! values for an index have the overflow key, and every plan for this index checks them.
//!
//! Some conditions also match values of other types, such as a range of numbers and decimal text.
//! The planner looks whether the index has such values. Only then are they read and checked.

use super::super::filter::{Node, Test};
use super::super::index_key::OVERFLOW_KEY;
use super::super::interval::{self, ByteRange, Interval};
use super::super::{FieldPath, Filter, Sort, Target};
use super::conjunction::Conjunction;
use super::order::{self, Directed, Entries, Order};
use super::{Access, Draft, IndexStat, RunBy, Runs, Statistics};
use crate::document::{Object, Value};
use crate::limits::{PLAN_RANGES_BYTES_MAX, PLAN_RANGES_MAX};
use crate::sorting::ColdSort;

/// Limit for the values examined over all disjunctions and indexes. It keeps planning within
/// milliseconds for any filter. Further disjunctions are checked for each record.
pub(super) const CHOICE_WORK_MAX: usize = 100_000;
/// Limit for the branches of a disjunction that are listed for users.
const SHOWN_BRANCHES_MAX: usize = 20;
/// Limit for the ranges whose entries are counted. If there are more, a sample of this size is
/// counted.
const COUNTED_RANGES_MAX: usize = 64;

pub(super) fn drafts(
    filter: &Filter,
    sort: &Sort,
    index: &IndexStat<'_>,
    statistics: &dyn Statistics,
    work: &mut usize,
) -> Vec<Draft> {
    let targets: Vec<&Target> = index.fields.fields().iter().map(|field| &field.target).collect();
    if index.sparse && filter.may_match_missing(&targets) {
        return Vec::new();
    }
    let conditions = Conjunction::of(filter);
    let draft = |mut walk: Walk, mut residual, explained| {
        if index.has_overflow {
            walk.add_overflow();
            residual = filter.clone();
        }
        draft(index, walk, residual, explained, sort, statistics)
    };
    let mut drafts: Vec<Draft> = walks(index, &conditions, statistics)
        .into_iter()
        .filter_map(|walk| {
            let residual = conditions.without(&walk.exact);
            let explained = vec![conditions.shown(&walk.used)];
            draft(walk, residual, explained)
        })
        .collect();
    // Each disjunction gives one more candidate, as long as the budget lasts.
    for (place, branches) in conditions.choices() {
        let needed = branches.len().saturating_mul(conditions.values());
        let Some(left) = work.checked_sub(needed) else { continue };
        *work = left;
        if let Some(DisjunctionBounds { walk, is_exact, explained }) =
            union(index, &conditions, place, branches, statistics)
        {
            let residual = if is_exact { Filter::all() } else { filter.clone() };
            drafts.extend(draft(walk, residual, explained));
        }
    }
    drafts
}

/// The ranges of an index that remain after applying conditions on its leading fields.
#[derive(Clone)]
struct Walk {
    ranges: Vec<ByteRange>,
    /// The number of leading fields with a condition.
    fields: usize,
    /// For each field, whether all entries that can match have the same value.
    pinned: Vec<bool>,
    /// The conditions from which the ranges were computed.
    used: Vec<usize>,
    /// Those conditions that the ranges guarantee completely.
    exact: Vec<usize>,
}

/// The bounds of a scan. For an index with arrays, there may be several that differ in the last condition.
fn walks(
    index: &IndexStat<'_>,
    conditions: &Conjunction<'_>,
    statistics: &dyn Statistics,
) -> Vec<Walk> {
    let fields = index.fields.fields();
    let per_field: Vec<Vec<Narrowing>> =
        fields.iter().map(|field| narrowings(index, conditions, &field.target)).collect();
    let mut walk = Walk {
        ranges: Vec::new(),
        fields: 0,
        // An entry with another value cannot match, whatever the position of the field.
        pinned: per_field
            .iter()
            .map(|ways| !index.holds_arrays && ways.iter().any(Narrowing::is_one))
            .collect(),
        used: Vec::new(),
        exact: Vec::new(),
    };
    let mut prefixes: Vec<Vec<u8>> = vec![Vec::new()];
    for (at, (field, mut ways)) in fields.iter().zip(per_field).enumerate() {
        for way in &mut ways {
            way.resolve(|interval| {
                let mut ranges = prefixes.iter().map(|it| interval.range(it, field.descending));
                ranges.any(|range| statistics.has_entries(index.id, &range.from, &range.to))
            });
        }
        if let Some(points) = ways.iter().find(|way| way.points && way.fits(&prefixes)) {
            walk.fields = at + 1;
            walk.pinned[at] |= points.is_one();
            walk.used.extend(&points.used);
            walk.exact.extend(&points.exact);
            prefixes = points.under(&prefixes, field.descending);
            continue;
        }
        let wider: Vec<Narrowing> = ways
            .into_iter()
            .filter_map(|way| way.wider(&prefixes))
            .filter(|way| way.fits(&prefixes))
            .collect();
        if wider.is_empty() {
            break;
        }
        walk.fields = at + 1;
        return wider.iter().map(|way| walk.ended(way, &prefixes, field.descending)).collect();
    }
    walk.ranges = prefixes.iter().map(|prefix| ByteRange::of_prefix(prefix)).collect();
    vec![walk]
}

impl Walk {
    /// Adds the records whose values are not in the index.
    fn add_overflow(&mut self) {
        self.ranges.push(ByteRange::of_prefix(OVERFLOW_KEY));
        self.ranges = interval::union(std::mem::take(&mut self.ranges));
        self.pinned.fill(false);
    }

    /// Completes the bounds with intervals of the next field after each prefix.
    fn ended(&self, way: &Narrowing, prefixes: &[Vec<u8>], descending: bool) -> Walk {
        let mut walk = self.clone();
        walk.used.extend(&way.used);
        walk.exact.extend(&way.exact);
        for prefix in prefixes {
            let ranges = way.intervals.iter().map(|interval| interval.range(prefix, descending));
            match descending {
                false => walk.ranges.extend(ranges),
                true => walk.ranges.extend(ranges.rev()),
            }
        }
        walk
    }
}

/// The values of a field that remain after one or more conditions.
struct Narrowing {
    intervals: Vec<Interval>,
    /// Whether every interval is a single value.
    points: bool,
    used: Vec<usize>,
    exact: Vec<usize>,
    /// Values of other types that may match too, until [`Narrowing::resolve`] is called.
    doubt: Option<Doubt>,
    /// Whether `intervals` include such values.
    is_widened: bool,
}

/// The values of other types that may match.
struct Doubt {
    /// An interval with all of them.
    hull: Interval,
    /// The intervals with all values that may match, of any type.
    possible: Vec<Interval>,
}

impl Doubt {
    /// `None` if no value of another type can pass all tests.
    fn of(tests: &[&Test]) -> Option<Doubt> {
        let doubtful: Vec<Vec<Interval>> = tests.iter().map(|it| interval::doubtful(it)).collect();
        let all = Some(interval::merged(doubtful.concat())).filter(|all| !all.is_empty())?;
        let mut possible = vec![Interval::everything()];
        for (test, doubtful) in tests.iter().zip(doubtful) {
            let own = interval::merged([interval::of_test(test), doubtful].concat());
            possible = interval::intersect(&possible, &own);
        }
        Some(Doubt { hull: Interval::hull(&interval::intersect(&all, &possible))?, possible })
    }
}

/// The remaining values of a field: for all conditions together, or for an index with arrays one
/// result per condition, those with the fewest points first.
fn narrowings(
    index: &IndexStat<'_>,
    conditions: &Conjunction<'_>,
    target: &Target,
) -> Vec<Narrowing> {
    let mut tests = conditions.tests(target);
    if index.sparse && index.holds_arrays && target.field().is_some_and(FieldPath::is_nested) {
        // A sparse index has no entry for an element without the field, even if other elements have it.
        tests.retain(|(_, test)| !test.accepts(&Value::Null));
    }
    if tests.is_empty() {
        return Vec::new();
    }
    if index.holds_arrays {
        let single = |(place, test): &(usize, &Test)| {
            // An array that contains null has an entry for null, although the field exists.
            let exact = if matches!(test, Test::Exists(false)) { vec![] } else { vec![*place] };
            Narrowing::new(&[*test], vec![*place], exact)
        };
        let mut ways: Vec<Narrowing> = tests.iter().map(single).collect();
        ways.cold_sort_by_key(|way| (!way.points, way.intervals.len()));
        return ways;
    }
    let (places, tests): (Vec<usize>, Vec<&Test>) = tests.into_iter().unzip();
    vec![Narrowing::new(&tests, places.clone(), places)]
}

impl Narrowing {
    fn new(tests: &[&Test], used: Vec<usize>, exact: Vec<usize>) -> Self {
        let each = tests.iter().map(|test| interval::of_test(test));
        let intervals = each.reduce(|a, b| interval::intersect(&a, &b)).unwrap_or_default();
        let points = intervals.iter().all(Interval::is_point);
        Narrowing { intervals, points, used, exact, doubt: Doubt::of(tests), is_widened: false }
    }

    /// Adds the values of other types if the index has any. The conditions must then be checked.
    fn resolve(&mut self, has_entries: impl FnOnce(&Interval) -> bool) {
        if let Some(doubt) = self.doubt.take().filter(|doubt| has_entries(&doubt.hull)) {
            self.intervals = doubt.possible;
            self.points = false;
            self.is_widened = true;
            self.exact.clear();
        }
    }

    /// The intervals for the last bounded field. Those of different types stay apart, because many entries can be
    /// between them.
    fn wider(self, prefixes: &[Vec<u8>]) -> Option<Self> {
        if self.is_widened && self.fits(prefixes) { Some(self) } else { self.joined() }
    }

    /// Joins the intervals into one, which is then less exact than the conditions.
    fn joined(mut self) -> Option<Self> {
        if self.intervals.len() > 1 {
            self.exact.clear();
        }
        self.points = false;
        self.intervals = vec![Interval::hull(&self.intervals)?];
        Some(self)
    }

    /// Whether only one value remains.
    fn is_one(&self) -> bool {
        self.points && self.intervals.len() == 1 && self.doubt.is_none()
    }

    /// Whether the intervals below all prefixes stay within the limits.
    fn fits(&self, prefixes: &[Vec<u8>]) -> bool {
        let count = self.intervals.len().saturating_mul(prefixes.len());
        let own: usize = self.intervals.iter().map(Interval::bytes).sum();
        let before: usize = prefixes.iter().map(Vec::len).sum();
        let bytes = own
            .saturating_mul(prefixes.len())
            .saturating_add(before.saturating_mul(self.intervals.len()));
        count <= PLAN_RANGES_MAX && bytes <= PLAN_RANGES_BYTES_MAX
    }

    /// The points below each prefix, in index order.
    fn under(&self, prefixes: &[Vec<u8>], descending: bool) -> Vec<Vec<u8>> {
        let mut out = Vec::with_capacity(prefixes.len() * self.intervals.len());
        for prefix in prefixes {
            let first = out.len();
            out.extend(self.intervals.iter().map(|point| point.extend(prefix, descending)));
            if descending {
                out[first..].reverse();
            }
        }
        out
    }
}

/// The plan for a scan within `bounds`. Returns `None` if it neither limits the entries, nor sorts them, nor
/// decides conditions without documents.
fn draft(
    index: &IndexStat<'_>,
    walk: Walk,
    residual: Filter,
    conditions: Vec<Object>,
    sort: &Sort,
    statistics: &dyn Statistics,
) -> Option<Draft> {
    if walk.ranges.is_empty() {
        let how = format!("no value of index {} matches all conditions", index.name);
        return Some(Draft::nothing(&how));
    }
    let entries = Entries {
        fields: index.fields,
        pinned: &walk.pinned,
        // Earlier versions did not reach all values of a nested path, so old records may share one.
        unique: index.unique && !index.fields.is_nested(),
        arrays: index.holds_arrays,
    };
    let Directed { order, reverse } = order::of_index(&entries, sort);
    let in_order = matches!(order, Order::Sorted | Order::Runs(Runs { by: RunBy::Fields(_), .. }));
    let covered = residual.is_all() || (!index.holds_arrays && residual.decided_by(index.fields));
    let sorts = in_order && !sort.is_empty();
    let decides = covered && !residual.is_all();
    if walk.fields == 0 && !sorts && !decides {
        return None;
    }
    let all_pinned = walk.pinned.iter().all(|pinned| *pinned);
    Some(Draft {
        how: how(index, &walk, sorts, decides),
        entries: count(index, &walk.ranges, statistics),
        access: Access::Index {
            index: index.id,
            ranges: walk.ranges,
            reverse,
            // A record has one entry per key, and only one entry in total if no field is an array.
            distinct: index.holds_arrays && !all_pinned,
        },
        residual,
        order,
        covered,
        index_name: Some(index.name.to_owned()),
        conditions: if walk.fields == 0 { Vec::new() } else { conditions },
    })
}

fn how(index: &IndexStat<'_>, walk: &Walk, sorts: bool, decides: bool) -> String {
    let names: Vec<&str> =
        index.fields.fields()[..walk.fields].iter().map(|field| field.target.as_str()).collect();
    let mut reasons = Vec::new();
    if !names.is_empty() {
        reasons.push(format!("conditions on {} limit it", names.join(", ")));
    }
    if sorts {
        reasons.push("it has the requested order".to_owned());
    }
    if decides {
        reasons.push("its entries are enough for all other conditions".to_owned());
    }
    format!("index {}: {}", index.name, reasons.join("; "))
}

/// The approximate number of entries in `ranges`.
fn count(index: &IndexStat<'_>, ranges: &[ByteRange], statistics: &dyn Statistics) -> u64 {
    if *ranges == [ByteRange::of_prefix(&[])] {
        return index.entries;
    }
    let step = ranges.len().div_ceil(COUNTED_RANGES_MAX).max(1);
    let sample = ranges.iter().step_by(step);
    let counted: Vec<u64> =
        sample.map(|range| statistics.range_entries(index.id, &range.from, &range.to)).collect();
    let sum = counted.iter().fold(0_u128, |sum, count| sum + u128::from(*count));
    let all = sum * ranges.len() as u128 / counted.len().max(1) as u128;
    u64::try_from(all).unwrap_or(u64::MAX)
}

/// The union of the index ranges of all branches of an `$or`.
struct DisjunctionBounds {
    walk: Walk,
    /// Whether the ranges guarantee the whole filter.
    is_exact: bool,
    /// The conditions of the first branches, for `explain`.
    explained: Vec<Object>,
}

/// The ranges of a disjunction, if every branch limits the index.
fn union(
    index: &IndexStat<'_>,
    conditions: &Conjunction<'_>,
    place: usize,
    branches: &[Node],
    statistics: &dyn Statistics,
) -> Option<DisjunctionBounds> {
    let mut all = Walk {
        ranges: Vec::new(),
        fields: index.fields.fields().len(),
        pinned: vec![false; index.fields.fields().len()],
        used: Vec::new(),
        exact: Vec::new(),
    };
    let mut exact = true;
    let mut bytes = 0;
    let mut shown = Vec::new();
    for branch in branches {
        let chosen = conditions.choosing(place, branch);
        let walk = walks(index, &chosen, statistics).into_iter().next()?;
        if walk.fields == 0 {
            return None;
        }
        all.fields = all.fields.min(walk.fields);
        exact &= chosen.is_all_of(&walk.exact);
        bytes += walk.ranges.iter().map(|range| range.from.len() + range.to.len()).sum::<usize>();
        all.ranges.extend(walk.ranges);
        if all.ranges.len() > PLAN_RANGES_MAX || bytes > 2 * PLAN_RANGES_BYTES_MAX {
            return None;
        }
        if shown.len() < SHOWN_BRANCHES_MAX {
            shown.push(chosen.shown(&walk.used));
        }
    }
    all.ranges = interval::union(all.ranges);
    Some(DisjunctionBounds { walk: all, is_exact: exact, explained: shown })
}
