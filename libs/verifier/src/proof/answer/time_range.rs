//! The spellings of a range of times. A reader asks for a period of a field, and a proof names the same period as its
//! map sorts it:
//!
//! | field of the map | the range in the proof |
//! |---|---|
//! | `$time(at)` | timestamps |
//! | `at`, with days or local times as text | days as text, if the period consists of whole days |
//! | `at`, with other values | timestamps |
//!
//! The maker and the checker of a proof both use [`ProvenQuery::spelled_for`], so they agree.

use super::query::equality_operand;
use super::{MapDefinition, ProvenQuery, ValueKinds};
use crate::document::fields::path::function_argument;
use crate::document::{Document, Object, Timestamp, Value};
use crate::error::{Code, Error, Result};

const MINUTE_US: i64 = 60_000_000;
const DAY_US: i64 = 86_400_000_000;
const DAY_BYTES: usize = "2026-03-01".len();
const DAY_AND_MINUTE_BYTES: usize = "2026-03-01T00:00".len();

/// A moment, and the offset from UTC with which it was written.
#[derive(Clone, Copy)]
struct OffsetTime {
    time_us: i64,
    offset_us: i64,
}

impl OffsetTime {
    /// Reads a timestamp, or a time as text with an offset and at most six decimals.
    fn read(operand: &Value) -> Option<OffsetTime> {
        if let Value::Timestamp(time) = operand {
            return Some(OffsetTime { time_us: time.micros(), offset_us: 0 });
        }
        let text = operand.as_str()?;
        let nanos = Timestamp::nanos_of_text(text).filter(|nanos| nanos % 1000 == 0)?;
        let time_us = Timestamp::from_nanos(nanos)?.micros();
        let local_minute =
            Timestamp::parse_loosely(&format!("{}Z", text.get(..DAY_AND_MINUTE_BYTES)?))?;
        let minute_us = time_us - time_us.rem_euclid(MINUTE_US);
        Some(OffsetTime { time_us, offset_us: local_minute.micros() - minute_us })
    }

    fn plus_us(self, micros: i64) -> OffsetTime {
        OffsetTime { time_us: self.time_us.saturating_add(micros), ..self }
    }

    fn to_timestamp(self) -> Option<Value> {
        Some(Timestamp::from_micros(self.time_us)).filter(|time| time.has_text()).map(Value::from)
    }

    /// The local day that begins at this moment.
    fn to_day(self) -> Option<Value> {
        let local = Timestamp::from_micros(self.time_us.saturating_add(self.offset_us));
        let is_midnight = local.has_text() && local.micros() % DAY_US == 0;
        is_midnight.then(|| local.to_string()[..DAY_BYTES].into())
    }
}

/// The moments that a condition selects. Both ends are included, and a missing one is open.
#[derive(Clone, Copy, Default)]
struct TimeRange {
    first: Option<OffsetTime>,
    last: Option<OffsetTime>,
}

impl TimeRange {
    /// `None` unless every query reads the condition as times. An equality with a text compares texts.
    fn read(condition: &Value) -> Option<TimeRange> {
        if let Some(operand) = equality_operand(condition) {
            let time = OffsetTime::read(operand).filter(|_| operand.as_str().is_none())?;
            return Some(TimeRange { first: Some(time), last: Some(time) });
        }
        let mut range = TimeRange::default();
        for (operator, operand) in condition.as_object().filter(|it| !it.is_empty())?.iter() {
            let (end, step_us) = match operator {
                "$gte" => (&mut range.first, 0),
                "$gt" => (&mut range.first, 1),
                "$lte" => (&mut range.last, 0),
                "$lt" => (&mut range.last, -1),
                _ => return None,
            };
            if end.replace(OffsetTime::read(operand)?.plus_us(step_us)).is_some() {
                return None;
            }
        }
        Some(range)
    }

    fn to_timestamps(self) -> Option<Value> {
        match (self.first, self.last) {
            (Some(first), Some(last)) if first.time_us == last.time_us => first.to_timestamp(),
            (first, last) => {
                to_condition([("$gte", first), ("$lte", last)], OffsetTime::to_timestamp)
            }
        }
    }

    /// The range ends before the next day, because the texts of its last day can continue with a time.
    fn to_days(self) -> Option<Value> {
        let end = self.last.map(|last| last.plus_us(1));
        to_condition([("$gte", self.first), ("$lt", end)], OffsetTime::to_day)
    }
}

fn to_condition(
    ends: [(&str, Option<OffsetTime>); 2],
    to_operand: fn(OffsetTime) -> Option<Value>,
) -> Option<Value> {
    let mut condition = Object::new();
    for (operator, time) in ends {
        if let Some(time) = time {
            condition.insert(operator, to_operand(time)?);
        }
    }
    Some(Value::Object(condition))
}

impl ProvenQuery {
    /// The fields whose conditions select times, whichever settings the collection has.
    #[doc(hidden)]
    pub fn time_fields(&self) -> Vec<String> {
        let filter = self.filter.to_object();
        let times = filter.iter().filter(|(_, condition)| TimeRange::read(condition).is_some());
        times.map(|(name, _)| name.to_owned()).collect()
    }

    /// The query with its ranges of times as a map sorts them, if its fields have values of these `kinds`. `None` if
    /// the map has no field for such a range, or cannot express it.
    #[doc(hidden)]
    pub fn spelled_for(&self, definition: &MapDefinition, kinds: &[ValueKinds]) -> Option<Self> {
        let mut filter = self.filter.to_object();
        let mut has_range = false;
        for (index, field) in definition.fields().enumerate() {
            let asked_field = match function_argument("$time", field) {
                Some(plain_field) if !filter.contains(field) => plain_field,
                _ => field,
            };
            let Some(range) = filter.get(asked_field).and_then(TimeRange::read) else { continue };
            // Times with an offset do not sort as text, because their offsets can differ.
            let relevant_kinds = ValueKinds::TEXT | ValueKinds::TIME_TEXT | ValueKinds::TIME_NUMBER;
            let has_local_times =
                kinds.get(index).is_some_and(|it| it.0 & relevant_kinds == ValueKinds::TEXT);
            let condition = if has_local_times { range.to_days() } else { range.to_timestamps() };
            filter.remove(asked_field);
            filter.insert(field, condition?);
            has_range = true;
        }
        let filter = Document::from_value(&filter).ok().filter(|_| has_range)?;
        Some(ProvenQuery { filter, ..*self })
    }

    /// Fails with `unverified` if a condition on `$time(…)` has an operand that is not a moment. The map has only
    /// timestamps and null there, so the proof would be empty, although a query can read the operand as a time.
    #[doc(hidden)]
    pub fn check_time_operands(&self) -> Result<()> {
        let filter = self.filter.to_object();
        let unreadable = filter.iter().find(|(field, condition)| {
            function_argument("$time", field).is_some()
                && equality_operand(condition) != Some(&Value::Null)
                && TimeRange::read(condition).is_none()
        });
        let Some((field, _)) = unreadable else { return Ok(()) };
        let detail = format!(
            "the condition on {field:?} is not a range of moments, so an index cannot prove it; write times with an offset, \
             such as {{\"$gte\": \"2026-03-01T00:00:00Z\", \"$lt\": \"2026-04-01T00:00:00Z\"}}"
        );
        Err(Error::new(Code::Unverified, detail))
    }
}
