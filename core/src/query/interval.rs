//! Intervals of encoded values, and the corresponding key ranges of an index.
//!
//! A *boundary* of an interval is a position before or after all keys with a given prefix. No encoding is a prefix
//! of another, so a boundary is always between two values. It stays correct when further fields follow, and it can
//! be reversed by complementing its bytes for descending fields.

mod coercion;

use std::cmp::Ordering;

use super::filter::{CompareOp, ValueTest};
use super::index_key::encode_value;
use super::order::{self, tag};
use crate::document::{Timestamp, Value};
use crate::limits::INDEX_VALUE_BYTES_MAX;
use crate::sorting::SizeOptimizedSort;

pub(super) use coercion::{merge_overlapping, recheck_intervals};

/// A half-open range of index keys without their sequence numbers: `from` is included, `to` is not.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteRange {
    /// The first key.
    pub from: Vec<u8>,
    /// The end of the range, excluded.
    pub to: Vec<u8>,
}

impl ByteRange {
    /// All keys that start with `prefix`.
    pub(super) fn from_prefix(prefix: &[u8]) -> Self {
        ByteRange { from: prefix.to_vec(), to: prefix_successor(prefix.to_vec()) }
    }

    /// Whether the range can contain no key.
    pub fn is_empty(&self) -> bool {
        self.from >= self.to
    }

    /// Whether the range contains `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.from.as_slice() <= key && key < self.to.as_slice()
    }
}

/// The smallest byte string that is greater than all strings with this prefix. No encoding starts
/// with 255, so that byte is greater than all of them.
fn prefix_successor(mut prefix: Vec<u8>) -> Vec<u8> {
    while let Some(last) = prefix.pop() {
        if last < u8::MAX {
            prefix.push(last + 1);
            return prefix;
        }
    }
    vec![u8::MAX]
}

/// Sorts ranges and merges those that overlap or touch.
pub(super) fn union(mut ranges: Vec<ByteRange>) -> Vec<ByteRange> {
    ranges.retain(|range| !range.is_empty());
    ranges.size_optimized_sort();
    let mut merged_ranges: Vec<ByteRange> = Vec::with_capacity(ranges.len());
    for range in ranges {
        match merged_ranges.last_mut() {
            Some(last) if range.from <= last.to => {
                if range.to > last.to {
                    last.to = range.to;
                }
            }
            _ => merged_ranges.push(range),
        }
    }
    merged_ranges
}

/// A position before or after everything that starts with `bytes`. Empty `bytes` mean the start or
/// the end of all values.
#[derive(Clone, Debug, PartialEq, Eq)]
struct IntervalBound {
    bytes: Vec<u8>,
    is_after: bool,
}

impl IntervalBound {
    fn before(bytes: Vec<u8>) -> Self {
        IntervalBound { bytes, is_after: false }
    }

    fn after(bytes: Vec<u8>) -> Self {
        IntervalBound { bytes, is_after: true }
    }

    /// The boundary as an index key: the smallest key after it, if the earlier fields have the encoding `prefix`.
    fn to_key(&self, prefix: &[u8]) -> Vec<u8> {
        let bytes = [prefix, &self.bytes].concat();
        if self.is_after { prefix_successor(bytes) } else { bytes }
    }

    /// The same position in the descending encoding.
    fn to_descending(&self) -> Self {
        let mut bytes = self.bytes.clone();
        order::complement(&mut bytes);
        IntervalBound { bytes, is_after: !self.is_after }
    }

    fn cmp(&self, other: &IntervalBound) -> Ordering {
        self.to_key(&[]).cmp(&other.to_key(&[]))
    }
}

/// The values between two boundaries, or a single value (a point).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Interval {
    lower: IntervalBound,
    upper: IntervalBound,
    /// Whether the interval contains only one value, whose whole encoding is in `lower`.
    is_point: bool,
}

impl Interval {
    /// All values.
    pub(super) fn everything() -> Self {
        Interval {
            lower: IntervalBound::before(vec![]),
            upper: IntervalBound::after(vec![]),
            is_point: false,
        }
    }

    fn between(lower: IntervalBound, upper: IntervalBound) -> Self {
        Interval { lower, upper, is_point: false }
    }

    fn point(bytes: Vec<u8>) -> Self {
        Interval {
            lower: IntervalBound::before(bytes.clone()),
            upper: IntervalBound::after(bytes),
            is_point: true,
        }
    }

    /// Whether the interval is a single value.
    pub(super) fn is_point(&self) -> bool {
        self.is_point
    }

    /// The approximate memory of its bounds.
    pub(super) fn memory_bytes(&self) -> usize {
        self.lower.bytes.len().max(self.upper.bytes.len())
    }

    /// Appends the value of a point to `prefix`.
    pub(super) fn append_point(&self, prefix: &[u8], descending: bool) -> Vec<u8> {
        let mut out = [prefix, &self.lower.bytes].concat();
        if descending {
            order::complement(&mut out[prefix.len()..]);
        }
        out
    }

    /// The range of keys in this interval that start with `prefix`.
    pub(super) fn key_range(&self, prefix: &[u8], descending: bool) -> ByteRange {
        match descending {
            false => ByteRange { from: self.lower.to_key(prefix), to: self.upper.to_key(prefix) },
            true => ByteRange {
                from: self.upper.to_descending().to_key(prefix),
                to: self.lower.to_descending().to_key(prefix),
            },
        }
    }

    /// The values in both intervals.
    fn intersection(&self, other: &Interval) -> Option<Interval> {
        let lower = if self.lower.cmp(&other.lower).is_ge() { &self.lower } else { &other.lower };
        let upper = if self.upper.cmp(&other.upper).is_le() { &self.upper } else { &other.upper };
        if lower.cmp(upper).is_ge() {
            return None;
        }
        // If one interval is a point, return it unchanged. The same position can also be written as
        // "after the previous value", whose bytes differ from the encoding of the point.
        let point = [self, other].into_iter().find(|interval| interval.is_point);
        Some(match point {
            Some(point) => point.clone(),
            None => Interval::between(lower.clone(), upper.clone()),
        })
    }

    /// The smallest interval that contains all `intervals`, which must be sorted.
    pub(super) fn hull(intervals: &[Interval]) -> Option<Interval> {
        let (first, last) = (intervals.first()?, intervals.last()?);
        match intervals.len() {
            1 => Some(first.clone()),
            _ => Some(Interval::between(first.lower.clone(), last.upper.clone())),
        }
    }
}

/// The intersection of two lists of sorted, disjoint intervals. The result is sorted and disjoint
/// too.
pub(super) fn intersect(a: &[Interval], b: &[Interval]) -> Vec<Interval> {
    let (mut a, mut b) = (a.iter().peekable(), b.iter().peekable());
    let mut out = Vec::new();
    while let (Some(first), Some(second)) = (a.peek(), b.peek()) {
        out.extend(first.intersection(second));
        match first.upper.cmp(&second.upper) {
            Ordering::Less => drop(a.next()),
            Ordering::Greater => drop(b.next()),
            Ordering::Equal => drop((a.next(), b.next())),
        }
    }
    out
}

/// The indexed values that a test accepts, as sorted, disjoint intervals. For an index without arrays, this is
/// equivalent to the test. For an index with arrays, every record that passes the test has an entry in these
/// intervals, and every record with such an entry passes the test, except for `$exists: false`. Neither holds for
/// the values in the [`recheck_intervals`].
pub(super) fn for_value_test(test: &ValueTest) -> Vec<Interval> {
    match test {
        ValueTest::Equals(value) => point_interval(value).into_iter().collect(),
        ValueTest::In(values) => {
            let mut points: Vec<Interval> = values.iter().filter_map(point_interval).collect();
            // In an index, arrays are stored by their digest, so their order differs from that of
            // the list.
            points.size_optimized_sort_by(|a, b| a.lower.bytes.cmp(&b.lower.bytes));
            points
        }
        ValueTest::InPeriods(periods) => for_value_test(&periods.exact),
        ValueTest::Bound(bound) => match &bound.time {
            Some((nanos, _)) if !bound.is_amount => vec![for_time_comparison(bound.op, *nanos)],
            _ => vec![for_comparison(bound.op, &bound.operand)],
        },
        ValueTest::Compare(_, Value::Object(_)) | ValueTest::Mismatch(_) => Vec::new(),
        ValueTest::Moment(op, nanos, _) => vec![for_time_comparison(*op, *nanos)],
        ValueTest::Compare(op, operand) => {
            match operand.as_str().and_then(Timestamp::nanos_of_text) {
                Some(nanos) => vec![for_time_comparison(*op, nanos)],
                None => vec![for_comparison(*op, operand)],
            }
        }
        ValueTest::Prefix(prefix) => {
            let bytes = truncate_bound(order::encode_prefix(prefix));
            vec![Interval::between(
                IntervalBound::before(bytes.clone()),
                IntervalBound::after(bytes),
            )]
        }
        ValueTest::Exists(true) => {
            vec![Interval::between(
                IntervalBound::after(vec![tag::NULL]),
                IntervalBound::after(vec![]),
            )]
        }
        ValueTest::Exists(false) => vec![Interval::point(vec![tag::NULL])],
        ValueTest::Contains(_)
        | ValueTest::ContainsFolded(_)
        | ValueTest::Matches(_)
        | ValueTest::ElemMatch(_) => {
            vec![Interval::everything()]
        }
    }
}

/// The interval of one value. Returns `None` if no index can contain it because it is too long.
fn point_interval(value: &Value) -> Option<Interval> {
    let mut bytes = Vec::new();
    encode_value(value, &mut bytes);
    (bytes.len() <= INDEX_VALUE_BYTES_MAX).then(|| Interval::point(bytes))
}

fn for_comparison(op: CompareOp, operand: &Value) -> Interval {
    let mut bytes = Vec::new();
    order::encode(operand, false, &mut bytes);
    let bytes = truncate_bound(bytes);
    let (first, last) = order::type_tags(operand);
    let (first, last) = (IntervalBound::before(vec![first]), IntervalBound::after(vec![last]));
    match op {
        CompareOp::GreaterThan => Interval::between(IntervalBound::after(bytes), last),
        CompareOp::AtLeast => Interval::between(IntervalBound::before(bytes), last),
        CompareOp::LessThan => Interval::between(first, IntervalBound::before(bytes)),
        CompareOp::AtMost => Interval::between(first, IntervalBound::after(bytes)),
    }
}

/// The timestamps on one side of a moment, which may be between two of them.
fn for_time_comparison(op: CompareOp, nanos: i128) -> Interval {
    let op = match op {
        _ if nanos % 1000 == 0 => op,
        CompareOp::GreaterThan | CompareOp::AtLeast => CompareOp::GreaterThan,
        CompareOp::LessThan | CompareOp::AtMost => CompareOp::AtMost,
    };
    for_comparison(op, &Timestamp::from_micros(nanos.div_euclid(1000) as i64).into())
}

/// Truncates a bound. It stays longer than any index value, so its order relative to them is
/// unchanged.
fn truncate_bound(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.truncate(INDEX_VALUE_BYTES_MAX + 1);
    bytes
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(value: &Value, descending: bool) -> Vec<u8> {
        let mut out = Vec::new();
        encode_value(value, &mut out);
        if descending {
            order::complement(&mut out);
        }
        out
    }

    fn scalar() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Bool),
            (-2..3_i64).prop_map(Value::Int),
            (-4..5_i64).prop_map(|halves| Value::Float(halves as f64 / 2.0)),
            Just(Value::Float(1.0_f64.next_up())),
            "[\0\u{1}ab]{0,3}".prop_map(Value::String),
            prop::collection::vec(prop_oneof![Just(0), Just(1), Just(255)], 0..3)
                .prop_map(Value::Binary),
            (-1..2_i64).prop_map(|us| Value::Timestamp(Timestamp::from_micros(us))),
        ]
    }

    fn value_test_strategy() -> impl Strategy<Value = ValueTest> {
        let op = prop_oneof![
            Just(CompareOp::GreaterThan),
            Just(CompareOp::AtLeast),
            Just(CompareOp::LessThan),
            Just(CompareOp::AtMost)
        ];
        let operand = scalar().prop_filter("null has no sides", |value| !value.is_null());
        prop_oneof![
            scalar().prop_map(ValueTest::Equals),
            prop::collection::btree_set("[ab]{0,2}", 2..5)
                .prop_map(|texts| ValueTest::In(texts.into_iter().map(Value::from).collect())),
            (op, operand).prop_map(|(op, operand)| ValueTest::Compare(op, operand)),
            "[\0\u{1}ab]{0,2}".prop_map(ValueTest::Prefix),
            any::<bool>().prop_map(ValueTest::Exists),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(crate::cases::case_count(3000)))]

        #[test]
        fn a_value_is_in_the_ranges_of_exactly_the_tests_that_it_passes(
            tests in prop::collection::vec(value_test_strategy(), 1..4),
            preceding_value in scalar(),
            value in scalar(),
            following_value in scalar(),
            descending in any::<bool>(),
        ) {
            let mut intervals = vec![Interval::everything()];
            for test in &tests {
                intervals = intersect(&intervals, &for_value_test(test));
            }
            let prefix = encoded(&preceding_value, !descending);
            let key = [&prefix, &*encoded(&value, descending), &encoded(&following_value, false)].concat();
            let passes = tests.iter().all(|test| test.accepts(&value));
            let ranges: Vec<ByteRange> =
                intervals.iter().map(|interval| interval.key_range(&prefix, descending)).collect();
            let containing_range_count = ranges.iter().filter(|range| range.contains(&key)).count();
            prop_assert_eq!(containing_range_count, usize::from(passes), "{:?}", ranges);
            for interval in intervals.iter().filter(|interval| interval.is_point()) {
                let point = ByteRange::from_prefix(&interval.append_point(&prefix, descending));
                prop_assert_eq!(point, interval.key_range(&prefix, descending));
            }
            if let Some(hull) = Interval::hull(&intervals) {
                prop_assert!(!passes || hull.key_range(&prefix, descending).contains(&key));
            }
        }
    }

    #[test]
    fn a_range_above_a_value_contains_the_next_possible_value() {
        let next = Value::Float(1.0_f64.next_up());
        for (before, value) in [(false.into(), true.into()), (Value::Int(1), next)] {
            let above = for_value_test(&ValueTest::Compare(CompareOp::GreaterThan, before));
            let point = for_value_test(&ValueTest::Equals(value));
            assert_eq!(intersect(&above, &point), point);
            assert_eq!(intersect(&point, &above), point);
        }
    }

    #[test]
    fn operands_longer_than_index_values_keep_their_place() {
        let long = "b".repeat(3000);
        assert!(for_value_test(&ValueTest::Equals(Value::from(long.as_str()))).is_empty());
        let above = &for_value_test(&ValueTest::Compare(
            CompareOp::GreaterThan,
            Value::from(long.as_str()),
        ))[0];
        let range = above.key_range(&[], false);
        assert!(range.from.len() <= INDEX_VALUE_BYTES_MAX + 1);
        assert!(range.contains(&encoded(&Value::from("c"), false)));
        assert!(!range.contains(&encoded(&Value::from("b".repeat(1000)), false)));
    }

    #[test]
    fn ranges_that_touch_are_joined() {
        let range = |from: &[u8], to: &[u8]| ByteRange { from: from.to_vec(), to: to.to_vec() };
        let ranges =
            vec![range(&[5], &[7]), range(&[1], &[3]), range(&[3], &[4]), range(&[9], &[9])];
        assert_eq!(union(ranges), [range(&[1], &[4]), range(&[5], &[7])]);
        assert_eq!(ByteRange::from_prefix(&[1, 255]), range(&[1, 255], &[2]));
        assert_eq!(ByteRange::from_prefix(&[]), range(&[], &[255]));
    }
}
