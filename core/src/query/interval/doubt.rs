//! The ranges of an index that can contain values which match only after a conversion to another type
//! (`filter/across.rs`). Their entries are not in the order of the converted values, so each one must be checked.

use super::{Cut, Interval, side_of};
use crate::document::{Timestamp, Value};
use crate::query::decimal::{Decimal, TEXTS};
use crate::query::filter::unfit::{Unfit, flag_of, is_numeric, spellings};
use crate::query::filter::{Side, Test, across};
use crate::query::order::{self, tag};
use crate::query::reading::{EPOCH_SECONDS, EPOCH_UNITS, NANOS_PER_SECOND};
use crate::query::time::{DAY_NANOS, split_local};

/// The texts between which times in ISO 8601 format are expected.
const USUAL_YEARS: (&str, &str) = ("1900-", "2100-");

/// Sorted, disjoint intervals whose values may or may not pass the test. A value outside of them passes exactly if
/// it is in the intervals of [`super::for_test`].
pub(in super::super) fn doubtful(test: &Test) -> Vec<Interval> {
    let decimal_texts = || between(&TEXTS.0.into(), &TEXTS.1.into());
    let mut intervals = Vec::new();
    match test {
        Test::Side(_, Value::Int(_) | Value::Float(_)) => intervals.push(decimal_texts()),
        Test::Side(_, Value::Object(_)) => {
            let numbers = vec![tag::NUMBER];
            intervals.push(Interval::between(Cut::before(numbers.clone()), Cut::after(numbers)));
            intervals.push(decimal_texts());
        }
        Test::Moment(_, _, time) if time.has_format() => {
            intervals.push(types(tag::NUMBER, tag::STRING))
        }
        Test::Moment(side, nanos, _) => intervals = moments_on(*side, *nanos),
        Test::Unfit(Unfit::Elsewhere(tests)) => intervals = tests.iter().flat_map(unseen).collect(),
        Test::Unfit(Unfit::For(tests)) if tests.iter().all(is_range_of_numbers) => {
            intervals = vec![types(tag::FALSE, tag::TRUE), types(tag::STRING, tag::OBJECT)];
        }
        Test::Unfit(_) => intervals.push(types(tag::FALSE, tag::OBJECT)),
        Test::Side(side, Value::Timestamp(time)) => intervals = moments_on(*side, time.nanos()),
        Test::Side(side, operand @ Value::String(text)) => {
            if let Some(nanos) = Timestamp::nanos_of_text(text) {
                intervals = moments_on(*side, nanos);
                // Texts without an offset are compared by their bytes.
                intervals.push(side_of(*side, operand));
            }
        }
        _ => {
            let operands = test.listed();
            let mut times = operands.iter().filter_map(Value::as_timestamp).map(Timestamp::nanos);
            if let Some(first) = times.next() {
                intervals = moments(Some(first), Some(times.next_back().unwrap_or(first)));
            }
            if operands.iter().any(|operand| across::marked(operand).is_some()) {
                intervals.push(decimal_texts());
            }
        }
    }
    merged(intervals)
}

fn is_range_of_numbers(test: &Test) -> bool {
    matches!(test, Test::Side(_, Value::Int(_) | Value::Float(_) | Value::Object(_)))
}

/// The values of the types from `first` to `last`.
fn types(first: u8, last: u8) -> Interval {
    Interval::between(Cut::before(vec![first]), Cut::after(vec![last]))
}

/// The intervals that a query with this test does not scan, but that can have values which the test cannot compare.
/// They have no entries if all values of the field have a suitable type.
fn unseen(test: &Test) -> Vec<Interval> {
    let texts_outside = |(from, to): (&str, &str)| {
        let all = types(tag::STRING, tag::STRING);
        let inside = between(&from.into(), &to.into());
        // The empty text is a missing value.
        [between(&"\0".into(), &from.into()), Interval::between(inside.upper, all.upper)]
    };
    let mut intervals = vec![types(tag::FALSE, tag::TRUE), types(tag::BINARY, tag::BINARY)];
    let numbers = types(tag::NUMBER, tag::NUMBER);
    let timestamps = types(tag::TIMESTAMP, tag::TIMESTAMP);
    let mut of_moments = intervals.clone();
    of_moments.push(between(&f64::MIN.into(), &EPOCH_SECONDS.start.into()));
    of_moments.extend(texts_outside(USUAL_YEARS));
    match test {
        Test::Moment(_, _, time) if time.has_format() => {}
        Test::Moment(..) | Test::Side(_, Value::Timestamp(_)) => return of_moments,
        Test::Side(_, Value::String(text)) if Timestamp::nanos_of_text(text).is_some() => {
            return of_moments;
        }
        _ if is_range_of_numbers(test) => {
            intervals.extend(texts_outside(TEXTS).into_iter().chain([timestamps]))
        }
        Test::Side(_, Value::String(text)) if split_local(text).is_some() => {
            intervals.extend(texts_outside(USUAL_YEARS).into_iter().chain([numbers, timestamps]));
            // A date alone, or a time with another separator, sorts differently among the texts of this day.
            intervals.push(between(&text[..10].into(), &format!("{}U", &text[..10]).into()));
        }
        Test::Side(_, Value::String(text)) if is_numeric(text) => {
            return vec![types(tag::FALSE, tag::OBJECT)];
        }
        Test::Side(_, Value::Bool(_) | Value::Binary(_)) => {
            return vec![types(tag::NUMBER, tag::STRING)];
        }
        Test::Equals(_) | Test::In(_) => {
            let other_type = |operand: &Value| match operand {
                Value::Int(int) => super::point(&int.to_string().into()),
                Value::Float(_) => Some(between(&TEXTS.0.into(), &TEXTS.1.into())),
                Value::String(text) if split_local(text).is_some() => Some(timestamps.clone()),
                Value::String(text) => {
                    super::point(&flag_of(text).or_else(|| Decimal::parse(text)?.exact())?)
                }
                _ => None,
            };
            let has_time = test.listed().iter().any(|it| it.as_timestamp().is_some());
            let flags = test.listed().iter().filter_map(Value::as_bool).flat_map(spellings);
            let others = test.listed().iter().filter_map(other_type);
            let others = others.chain(flags.filter_map(|text| super::point(&text)));
            return others.chain(of_moments.into_iter().filter(|_| has_time)).collect();
        }
        _ => intervals.extend([numbers, timestamps]),
    }
    intervals
}

/// Sorts intervals, and merges those that overlap.
pub(in super::super) fn merged(mut intervals: Vec<Interval>) -> Vec<Interval> {
    intervals.sort_by_cached_key(|interval| interval.lower.under(&[]));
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

fn moments_on(side: Side, nanos: i128) -> Vec<Interval> {
    match side {
        Side::Above | Side::AtLeast => moments(Some(nanos), None),
        Side::Below | Side::AtMost => moments(None, Some(nanos)),
    }
}

/// The numbers and texts that can stand for a moment from `first` to `last`, in nanoseconds since 1970.
fn moments(first: Option<i128>, last: Option<i128>) -> Vec<Interval> {
    // Margins of a second cover the rounding of floats.
    let second = |nanos: i128| nanos.div_euclid(NANOS_PER_SECOND) as f64;
    let low = first.map_or(f64::MIN, second).max(EPOCH_SECONDS.start as f64) - 1.0;
    let high = last.map_or(f64::MAX, second).min(EPOCH_SECONDS.end as f64) + 2.0;
    let units = EPOCH_UNITS.iter().filter(|_| low < high).map(|unit| *unit as f64);
    let numbers = units.map(|unit| between(&(low * unit).into(), &(high * unit).into()));
    // A text begins with its local date, which differs from that in UTC by at most a day.
    let date = |nanos: Option<i128>, days: i128| {
        let time = Timestamp::from_nanos(nanos? + days * DAY_NANOS)?;
        Some(Value::from(&time.to_string()[.."YYYY-MM-DD".len()]))
    };
    let from = date(first, -1).unwrap_or_else(|| TEXTS.0.into());
    let to = date(last, 2).unwrap_or_else(|| TEXTS.1.into());
    numbers.chain([between(&from, &to)]).collect()
}

/// The values from `from`, which is included, to `to`, which is not.
fn between(from: &Value, to: &Value) -> Interval {
    let cut = |value: &Value| {
        let mut bytes = Vec::new();
        order::encode(value, false, &mut bytes);
        Cut::before(bytes)
    };
    Interval::between(cut(from), cut(to))
}
