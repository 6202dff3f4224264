//! The ranges of an index that can contain values which match only after a conversion to another type
//! (`filter/coercion.rs`). Their entries are not in the order of the converted values, so each one must be checked.

use super::{Interval, IntervalBound, for_comparison, for_time_comparison};
use crate::document::{Timestamp, Value};
use crate::query::decimal::{Decimal, NUMBER_AND_TIME_TEXT_BOUNDS};
use crate::query::event_time::{DAY_NANOS, split_local_time};
use crate::query::filter::type_mismatch::{
    TypeMismatch, bool_spellings, parse_bool, starts_like_number,
};
use crate::query::filter::{CompareOp, ValueTest, coercion};
use crate::query::order::{self, tag};
use crate::query::reading::{EPOCH_SECONDS, EPOCH_UNITS, NANOS_PER_SECOND};

/// The texts between which times in ISO 8601 format are expected.
const ISO_TIME_TEXT_BOUNDS: (&str, &str) = ("1900-", "2100-");

/// Sorted, disjoint intervals whose values may or may not pass the test. A value outside of them passes
/// exactly if it is in the intervals of [`super::for_value_test`].
pub(in super::super) fn recheck_intervals(test: &ValueTest) -> Vec<Interval> {
    let decimal_texts =
        || between(&NUMBER_AND_TIME_TEXT_BOUNDS.0.into(), &NUMBER_AND_TIME_TEXT_BOUNDS.1.into());
    let mut intervals = Vec::new();
    match test {
        ValueTest::Compare(_, Value::Int(_) | Value::Float(_)) => intervals.push(decimal_texts()),
        ValueTest::Compare(_, Value::Object(_)) => {
            let numbers = vec![tag::NUMBER];
            intervals.push(Interval::between(
                IntervalBound::before(numbers.clone()),
                IntervalBound::after(numbers),
            ));
            intervals.push(decimal_texts());
        }
        ValueTest::Bound(bound) if bound.compares_characters() => {}
        ValueTest::Bound(bound) => {
            if bound.operand.as_str().is_some() {
                intervals.push(for_comparison(bound.op, &bound.operand));
            }
            if bound.is_amount || bound.text_order.is_some() {
                intervals.extend([type_range(tag::NUMBER, tag::NUMBER), decimal_texts()]);
            }
            if let Some((nanos, _)) = bound.time {
                intervals.extend(one_sided_time_intervals(bound.op, nanos));
                intervals.extend(bound.is_amount.then(|| for_time_comparison(bound.op, nanos)));
            }
        }
        ValueTest::InPeriods(periods) => {
            let time = |nanos: i128| Timestamp::from_micros(nanos.div_euclid(1000) as i64).into();
            let timestamps = |(first, last): &(i128, i128)| between(&time(*first), &time(last + 1));
            intervals = recheck_intervals(&periods.exact);
            intervals.extend(periods.spans.iter().map(timestamps));
        }
        ValueTest::Moment(_, _, time) if time.has_time_format() => {
            intervals.push(type_range(tag::NUMBER, tag::STRING))
        }
        ValueTest::Moment(op, nanos, _) => intervals = one_sided_time_intervals(*op, *nanos),
        // Look for mismatches only where the tests themselves do not read the index.
        ValueTest::Mismatch(TypeMismatch::OutsideTestRanges(tests)) => {
            intervals = tests.iter().flat_map(unscanned_mismatch_intervals).collect()
        }
        ValueTest::Mismatch(TypeMismatch::IncomparableBy(tests))
            if tests.iter().all(is_range_of_numbers) =>
        {
            intervals =
                vec![type_range(tag::FALSE, tag::TRUE), type_range(tag::STRING, tag::OBJECT)];
        }
        ValueTest::Mismatch(_) => intervals.push(type_range(tag::FALSE, tag::OBJECT)),
        ValueTest::Compare(op, Value::Timestamp(time)) => {
            intervals = one_sided_time_intervals(*op, time.nanos())
        }
        ValueTest::Compare(op, operand @ Value::String(text)) => {
            if let Some(nanos) = Timestamp::nanos_of_text(text) {
                intervals = one_sided_time_intervals(*op, nanos);
                // Texts without an offset are compared by their bytes.
                intervals.push(for_comparison(*op, operand));
            }
        }
        _ => {
            let operands = test.equality_operands();
            let mut times = operands.iter().filter_map(Value::as_timestamp).map(Timestamp::nanos);
            if let Some(first) = times.next() {
                intervals = time_intervals(Some(first), Some(times.next_back().unwrap_or(first)));
            }
            if operands.iter().any(|operand| coercion::decimal_object_value(operand).is_some()) {
                intervals.push(decimal_texts());
            }
        }
    }
    merge_overlapping(intervals)
}

fn is_range_of_numbers(test: &ValueTest) -> bool {
    matches!(test, ValueTest::Compare(_, Value::Int(_) | Value::Float(_) | Value::Object(_)))
}

/// The values of the types from `first` to `last`.
fn type_range(first: u8, last: u8) -> Interval {
    Interval::between(IntervalBound::before(vec![first]), IntervalBound::after(vec![last]))
}

/// The intervals that a query with this test does not scan, but that can have values which the test cannot compare.
/// They have no entries if all values of the field have a suitable type.
fn unscanned_mismatch_intervals(test: &ValueTest) -> Vec<Interval> {
    let texts_outside = |(from, to): (&str, &str)| {
        let all_texts = type_range(tag::STRING, tag::STRING);
        let inside = between(&from.into(), &to.into());
        // The empty text is a missing value.
        [between(&"\0".into(), &from.into()), Interval::between(inside.upper, all_texts.upper)]
    };
    let mut intervals =
        vec![type_range(tag::FALSE, tag::TRUE), type_range(tag::BINARY, tag::BINARY)];
    let numbers = type_range(tag::NUMBER, tag::NUMBER);
    let timestamps = type_range(tag::TIMESTAMP, tag::TIMESTAMP);
    let mut invalid_times = intervals.clone();
    invalid_times.push(between(&f64::MIN.into(), &EPOCH_SECONDS.start.into()));
    invalid_times.extend(texts_outside(ISO_TIME_TEXT_BOUNDS));
    match test {
        ValueTest::Moment(_, _, time) if time.has_time_format() => {}
        ValueTest::Bound(bound) if bound.is_amount => {
            intervals.extend(bound.time.is_none().then_some(timestamps))
        }
        ValueTest::Bound(bound) if bound.time.is_some() => return invalid_times,
        ValueTest::Bound(bound) if bound.text_order.is_none() => {
            // A bound such as `2026/03/01` is not in the order of times.
            let (first, end) = ISO_TIME_TEXT_BOUNDS;
            let is_like_day = bound.operand.as_str().is_some_and(starts_with_year);
            intervals.extend([numbers, timestamps]);
            intervals.extend(is_like_day.then(|| between(&first.into(), &end.into())));
        }
        ValueTest::Moment(..) => return invalid_times,
        _ if is_range_of_numbers(test) => intervals
            .extend(texts_outside(NUMBER_AND_TIME_TEXT_BOUNDS).into_iter().chain([timestamps])),
        ValueTest::Compare(_, Value::String(text)) if starts_like_number(text) => {
            return vec![type_range(tag::FALSE, tag::OBJECT)];
        }
        ValueTest::Compare(_, Value::Bool(_) | Value::Binary(_)) => {
            return vec![type_range(tag::NUMBER, tag::STRING)];
        }
        ValueTest::Equals(_) | ValueTest::In(_) | ValueTest::InPeriods(_) => {
            let other_type = |operand: &Value| match operand {
                Value::Int(int) => super::point_interval(&int.to_string().into()),
                Value::Float(_) => Some(between(
                    &NUMBER_AND_TIME_TEXT_BOUNDS.0.into(),
                    &NUMBER_AND_TIME_TEXT_BOUNDS.1.into(),
                )),
                Value::String(text) if text.contains(':') && split_local_time(text).is_some() => {
                    Some(timestamps.clone())
                }
                Value::String(text) => super::point_interval(
                    &parse_bool(text).or_else(|| Decimal::parse(text)?.to_exact_number())?,
                ),
                _ => None,
            };
            let has_time = test.equality_operands().iter().any(|it| it.as_timestamp().is_some());
            let bool_texts =
                test.equality_operands().iter().filter_map(Value::as_bool).flat_map(bool_spellings);
            let other_type_intervals = test.equality_operands().iter().filter_map(other_type);
            let other_type_intervals = other_type_intervals
                .chain(bool_texts.filter_map(|text| super::point_interval(&text)));
            return other_type_intervals
                .chain(invalid_times.into_iter().filter(|_| has_time))
                .collect();
        }
        _ => intervals.extend([numbers, timestamps]),
    }
    intervals
}

/// Whether a text begins with four digits and a separator.
fn starts_with_year(text: &str) -> bool {
    text.find(|it: char| !it.is_alphanumeric()) == Some(4)
}

/// Sorts intervals, and merges those that overlap.
pub(in super::super) fn merge_overlapping(mut intervals: Vec<Interval>) -> Vec<Interval> {
    intervals.sort_by_cached_key(|interval| interval.lower.to_key(&[]));
    let mut out: Vec<Interval> = Vec::with_capacity(intervals.len());
    for interval in intervals {
        match out.last_mut() {
            Some(last) if interval.lower.cmp(&last.upper).is_lt() => {
                if interval.upper.cmp(&last.upper).is_gt() {
                    *last = Interval::between(last.lower.clone(), interval.upper);
                }
            }
            _ => out.push(interval),
        }
    }
    out
}

fn one_sided_time_intervals(op: CompareOp, nanos: i128) -> Vec<Interval> {
    match op {
        CompareOp::GreaterThan | CompareOp::AtLeast => time_intervals(Some(nanos), None),
        CompareOp::LessThan | CompareOp::AtMost => time_intervals(None, Some(nanos)),
    }
}

/// The numbers and texts that can stand for a moment from `first` to `last`, in nanoseconds since 1970.
fn time_intervals(first: Option<i128>, last: Option<i128>) -> Vec<Interval> {
    // Margins of a second cover the rounding of floats.
    let second = |nanos: i128| nanos.div_euclid(NANOS_PER_SECOND) as f64;
    // A number counts as a time only within `EPOCH_SECONDS`.
    let low = first.map_or(f64::MIN, second).max(EPOCH_SECONDS.start as f64) - 1.0;
    let high = last.map_or(f64::MAX, second).min(EPOCH_SECONDS.end as f64) + 2.0;
    let units = EPOCH_UNITS.iter().filter(|_| low < high).map(|unit| *unit as f64);
    let numbers = units.map(|unit| between(&(low * unit).into(), &(high * unit).into()));
    // A text begins with its local date, which differs from that in UTC by at most a day.
    let date = |nanos: Option<i128>, days: i128| {
        let time = Timestamp::from_nanos(nanos? + days * DAY_NANOS)?;
        Some(Value::from(&time.to_string()[.."YYYY-MM-DD".len()]))
    };
    let from = date(first, -1).unwrap_or_else(|| NUMBER_AND_TIME_TEXT_BOUNDS.0.into());
    let to = date(last, 2).unwrap_or_else(|| NUMBER_AND_TIME_TEXT_BOUNDS.1.into());
    numbers.chain([between(&from, &to)]).collect()
}

/// The values from `from`, which is included, to `to`, which is not.
fn between(from: &Value, to: &Value) -> Interval {
    let boundary = |value: &Value| {
        let mut bytes = Vec::new();
        order::encode(value, false, &mut bytes);
        IntervalBound::before(bytes)
    };
    Interval::between(boundary(from), boundary(to))
}
