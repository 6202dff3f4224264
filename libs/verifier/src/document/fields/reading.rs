//! A *reading* is a type conversion: the number or the time that a value of another type represents. `$number(PATH)`
//! and `$time(PATH)` apply one to a field. Indexes store the results, so the rules are part of the format
//! (`docs/internals/format/index.md`).

use std::ops::Range;

use super::decimal::Decimal;
use crate::document::{Timestamp, Value};

/// The seconds since 1970 that a number can stand for: from March 1973 to November 2286. In this span, the size of a
/// number determines its unit.
#[doc(hidden)]
pub const EPOCH_SECONDS: Range<i64> = 100_000_000..10_000_000_000;
/// The units of such numbers, as their count per second.
#[doc(hidden)]
pub const EPOCH_UNITS: [i64; 4] = [1, 1000, 1_000_000, 1_000_000_000];
#[doc(hidden)]
pub const NANOS_PER_SECOND: i128 = 1_000_000_000;

/// A conversion of stored values to numbers or to times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Coercion {
    /// Numbers, and decimal text such as `-12.50`. Text with more digits than a number has becomes the closest float.
    Number,
    /// Timestamps, times as text with an offset, and seconds, milliseconds, microseconds or nanoseconds since 1970,
    /// also as decimal text.
    Time,
}

impl Coercion {
    /// The number or the timestamp; null if the value cannot be read. An array is read element by element.
    pub fn coerce(self, value: &Value) -> Value {
        match (self, value) {
            (_, Value::Array(items)) => {
                Value::Array(items.iter().map(|item| self.coerce(item)).collect())
            }
            (Coercion::Number, Value::Int(_) | Value::Float(_)) => value.clone(),
            (Coercion::Number, Value::String(text)) => Decimal::parse(text)
                .and_then(|decimal| decimal.to_closest_number())
                .unwrap_or_default(),
            (Coercion::Number, _) => Value::Null,
            (Coercion::Time, _) => {
                let nanos =
                    to_unix_nanos(value).or_else(|| to_unix_nanos(&Coercion::Number.coerce(value)));
                nanos.and_then(Timestamp::from_nanos).into()
            }
        }
    }
}

/// The moment of a timestamp, of a time as text with an offset, or of a number since 1970, in nanoseconds since 1970.
#[doc(hidden)]
pub fn to_unix_nanos(value: &Value) -> Option<i128> {
    let units_per_second = |integer_part: i64| {
        EPOCH_UNITS
            .into_iter()
            .find(|per_second| EPOCH_SECONDS.contains(&(integer_part / per_second)))
    };
    let (integer_part, fraction) = match value {
        Value::Timestamp(time) => return Some(time.nanos()),
        Value::String(text) => return Timestamp::nanos_of_text(text),
        Value::Int(int) => (*int, 0.0),
        Value::Float(float) if *float < i64::MAX as f64 => (*float as i64, float.fract()),
        _ => return None,
    };
    let unit_nanos = NANOS_PER_SECOND / i128::from(units_per_second(integer_part)?);
    // A float of this size is only precise to a microsecond.
    let micros = (fraction * unit_nanos as f64 / 1000.0).round() as i128;
    Some(i128::from(integer_part) * unit_nanos + micros * 1000)
}
