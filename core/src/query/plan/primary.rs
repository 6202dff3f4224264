//! Plans that are available for every collection: reading by key, by key range, and from the
//! ledger, limited by the conditions on `$key`, `$seq` and `$time`.

use std::ops::Bound;

use super::super::filter::{CompareOp, ValueTest};
use super::super::{Filter, Sort, Target};
use super::conjunction::Conjunction;
use super::order::{self, OrderMatch, ScanOrder};
use super::{CandidatePlan, LedgerRange, PlannerStatistics, QueryAccessPath};
use crate::document::{Object, Value, validate_key};

pub(super) fn candidate_plans(
    filter: &Filter,
    sort: &Sort,
    statistics: &dyn PlannerStatistics,
) -> Vec<CandidatePlan> {
    let conditions = Conjunction::from_filter(filter);
    let mut candidates = Vec::new();
    candidates.extend(key_plan(&conditions, sort, statistics));
    candidates.push(ledger_plan(&conditions, sort, statistics));
    candidates
}

/// Reads by key: points if the filter lists keys, or a range if it limits them or the sort starts
/// with `$key`.
fn key_plan(
    conditions: &Conjunction<'_>,
    sort: &Sort,
    statistics: &dyn PlannerStatistics,
) -> Option<CandidatePlan> {
    let tests = conditions.interval_tests(&Target::Key);
    let sorts_by_key = sort.fields().first().is_some_and(|key| key.target == Target::Key);
    if tests.is_empty() && !sorts_by_key {
        return None;
    }
    // Keys are never arrays, so points and ranges guarantee every test on them.
    let used_conditions: Vec<usize> = tests.iter().map(|(position, _)| *position).collect();
    let tests: Vec<&ValueTest> = tests.iter().map(|(_, test)| *test).collect();
    let residual = conditions.residual(&used_conditions);
    let ScanOrder { order, reverse } = order::for_key_scan(sort);
    let (access, order, entry_count, reason) = match key_points(&tests) {
        Some(points) if points.is_empty() => {
            return Some(CandidatePlan::empty("no key matches all conditions on $key"));
        }
        Some(mut points) => {
            let entry_count = points.len() as u64;
            let order = if entry_count == 1 { OrderMatch::Sorted } else { order };
            if reverse {
                points.reverse();
            }
            (
                QueryAccessPath::Keys { keys: points },
                order,
                entry_count,
                "the filter lists the keys",
            )
        }
        None => {
            let Some((from, to)) = key_range(&tests) else {
                return Some(CandidatePlan::empty("no key matches all conditions on $key"));
            };
            let lower = if from.is_empty() { Bound::Unbounded } else { Bound::Included(from) };
            let upper = to.map_or(Bound::Unbounded, Bound::Excluded);
            let [lower_slice, upper_slice] =
                [&lower, &upper].map(|bound| bound.as_ref().map(|key: &Vec<u8>| key.as_slice()));
            let entry_count = statistics.estimate_key_range_entries(lower_slice, upper_slice);
            let reason =
                if tests.is_empty() { "keys in the requested order" } else { "a range of keys" };
            (QueryAccessPath::KeyRange { lower, upper, reverse }, order, entry_count, reason)
        }
    };
    Some(CandidatePlan {
        access,
        is_covered: !residual.needs_document(),
        residual,
        order,
        entry_count,
        index_name: None,
        conditions: explain_conditions(conditions, &used_conditions),
        reason: reason.to_owned(),
    })
}

/// The keys that pass all tests, sorted. Returns `None` if no test lists keys.
fn key_points(tests: &[&ValueTest]) -> Option<Vec<String>> {
    let operands = tests.iter().find_map(|test| match test {
        ValueTest::Equals(value) => Some(std::slice::from_ref(value)),
        ValueTest::In(values) => Some(values.as_slice()),
        _ => None,
    })?;
    let points = operands
        .iter()
        .filter_map(Value::as_str)
        .filter(|key| validate_key(key).is_ok() && tests.iter().all(|test| test.accepts_text(key)));
    Some(points.map(str::to_owned).collect())
}

/// The first key and the exclusive end of the keys. Returns `None` if no key can be between them.
fn key_range(tests: &[&ValueTest]) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
    let (mut from, mut to) = (Vec::new(), None::<Vec<u8>>);
    let successor = |key: &[u8]| [key, &[0]].concat();
    for test in tests {
        let (lower, upper) = match test {
            ValueTest::Compare(op, operand) => {
                let operand = operand.as_str()?.as_bytes();
                match op {
                    CompareOp::GreaterThan => (Some(successor(operand)), None),
                    CompareOp::AtLeast => (Some(operand.to_vec()), None),
                    CompareOp::LessThan => (None, Some(operand.to_vec())),
                    CompareOp::AtMost => (None, Some(successor(operand))),
                }
            }
            // UTF-8 text never contains the byte 255, so it marks the end of all keys with the
            // prefix.
            ValueTest::Prefix(prefix) => {
                let prefix = prefix.as_bytes();
                (Some(prefix.to_vec()), Some([prefix, &[u8::MAX]].concat()))
            }
            _ => continue,
        };
        from = from.max(lower.unwrap_or_default());
        to = match (to, upper) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
    }
    to.as_ref().is_none_or(|to| from < *to).then_some((from, to))
}

/// The part of the ledger that the conditions on `$seq` and `$time` leave.
pub(super) struct LedgerBounds {
    pub(super) range: LedgerRange,
    /// The conditions from which the range was computed.
    pub(super) used_conditions: Vec<usize>,
    /// Those conditions that the range guarantees. Times remain in the filter, because the range found for them may be
    /// inexact.
    pub(super) guaranteed_conditions: Vec<usize>,
}

impl LedgerBounds {
    /// Returns `None` if no record can match.
    pub(super) fn from_conditions(conditions: &Conjunction<'_>) -> Option<Self> {
        let seqs = IntegerBounds::from_tests(
            &conditions.interval_tests(&Target::Seq),
            0,
            i128::from(u64::MAX),
            floor_number,
        )?;
        let time_min = i128::from(i64::MIN);
        let time_max = i128::from(i64::MAX);
        let times = IntegerBounds::from_tests(
            &conditions.interval_tests(&Target::Time),
            time_min,
            time_max,
            floor_micros,
        )?;
        let range = LedgerRange {
            after_seq: seqs.exclusive_lower().and_then(|seq| u64::try_from(seq).ok()),
            until_seq: seqs.inclusive_upper().and_then(|seq| u64::try_from(seq).ok()),
            after_us: times.exclusive_lower().and_then(|us| i64::try_from(us).ok()),
            until_us: times.inclusive_upper().and_then(|us| i64::try_from(us).ok()),
        };
        Some(LedgerBounds {
            range,
            used_conditions: [seqs.used_conditions, times.used_conditions].concat(),
            guaranteed_conditions: seqs.guaranteed_conditions,
        })
    }
}

/// Reads the ledger, within the limits for sequence numbers and times in the filter.
fn ledger_plan(
    conditions: &Conjunction<'_>,
    sort: &Sort,
    statistics: &dyn PlannerStatistics,
) -> CandidatePlan {
    let Some(LedgerBounds { range, used_conditions, guaranteed_conditions }) =
        LedgerBounds::from_conditions(conditions)
    else {
        return CandidatePlan::empty("no record matches all conditions on $seq and $time");
    };
    let residual = conditions.residual(&guaranteed_conditions);
    let ScanOrder { order, reverse } = order::for_ledger_scan(sort);
    let is_bounded = range != LedgerRange::default();
    CandidatePlan {
        access: QueryAccessPath::Ledger { range, reverse },
        is_covered: !residual.needs_document(),
        residual,
        order,
        entry_count: statistics.estimate_ledger_records(&range),
        index_name: None,
        conditions: explain_conditions(conditions, &used_conditions),
        reason: if is_bounded { "a part of the ledger" } else { "all records" }.to_owned(),
    }
}

fn explain_conditions(conditions: &Conjunction<'_>, used: &[usize]) -> Vec<Object> {
    if used.is_empty() { Vec::new() } else { vec![conditions.explain(used)] }
}

/// Integers from `low` to `high` (both inclusive), within the possible range of the value.
struct IntegerBounds {
    domain_min: i128,
    domain_max: i128,
    low: i128,
    high: i128,
    /// The tests from which the bounds were computed.
    used_conditions: Vec<usize>,
    /// Those tests that the bounds guarantee completely.
    guaranteed_conditions: Vec<usize>,
}

/// The greatest integer that is not above an operand, and whether it equals the operand.
type FloorFn = fn(&Value) -> Option<(i128, bool)>;

fn floor_number(value: &Value) -> Option<(i128, bool)> {
    match value {
        Value::Int(int) => Some((i128::from(*int), true)),
        Value::Float(float) => Some((float.floor() as i128, float.fract() == 0.0)),
        _ => None,
    }
}

fn floor_micros(value: &Value) -> Option<(i128, bool)> {
    value.as_timestamp().map(|time| (i128::from(time.micros()), true))
}

impl IntegerBounds {
    /// The bounds that remain after all tests; `None` if no value remains.
    fn from_tests(
        tests: &[(usize, &ValueTest)],
        min: i128,
        max: i128,
        floor: FloorFn,
    ) -> Option<IntegerBounds> {
        let (low, high) = (min, max);
        let mut bounds = IntegerBounds {
            domain_min: min,
            domain_max: max,
            low,
            high,
            used_conditions: vec![],
            guaranteed_conditions: vec![],
        };
        for (position, test) in tests {
            let (low, high, is_exact) = match test {
                ValueTest::Equals(operand) => match floor(operand)? {
                    (integer, true) => (integer, integer, true),
                    (_, false) => return None,
                },
                ValueTest::In(values) => {
                    let integers = values.iter().filter_map(floor);
                    let integers: Vec<i128> = integers
                        .filter(|(_, is_integer)| *is_integer)
                        .map(|(integer, _)| integer)
                        .collect();
                    (*integers.iter().min()?, *integers.iter().max()?, false)
                }
                ValueTest::Compare(op, operand) => {
                    let (integer, is_integer) = floor(operand)?;
                    let next = integer.saturating_add(1);
                    match (op, is_integer) {
                        (CompareOp::AtLeast, true) => (integer, max, true),
                        (CompareOp::GreaterThan | CompareOp::AtLeast, _) => (next, max, true),
                        (CompareOp::LessThan, true) => (min, integer.saturating_sub(1), true),
                        (CompareOp::LessThan | CompareOp::AtMost, _) => (min, integer, true),
                    }
                }
                // Only fields of the document have the first three tests.
                ValueTest::Moment(..)
                | ValueTest::Bound(_)
                | ValueTest::InPeriods(_)
                | ValueTest::Mismatch(_)
                | ValueTest::Prefix(_)
                | ValueTest::Exists(_)
                | ValueTest::Contains(_)
                | ValueTest::ContainsFolded(_)
                | ValueTest::Matches(_)
                | ValueTest::ElemMatch(_) => continue,
            };
            bounds.low = bounds.low.max(low);
            bounds.high = bounds.high.min(high);
            bounds.used_conditions.push(*position);
            if is_exact {
                bounds.guaranteed_conditions.push(*position);
            }
        }
        (bounds.low <= bounds.high).then_some(bounds)
    }

    fn exclusive_lower(&self) -> Option<i128> {
        (self.low > self.domain_min).then(|| self.low - 1)
    }

    fn inclusive_upper(&self) -> Option<i128> {
        (self.high < self.domain_max).then_some(self.high)
    }
}
