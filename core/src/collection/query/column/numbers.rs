//! Columns of numbers and times. They need no list of their values: a code is the distance from the lowest number, in steps
//! that all distances share. So times in whole seconds need fewer bits than those in microseconds.

use std::fmt::Write;

use jiff::SignedDuration;
use jiff::civil::DateTime;

use super::FIRST;
use super::codes::CODE_MAX;
use crate::collection::query::reading::{NANOS_PER_SECOND, nanos};
use crate::disk::fields::Field;
use crate::document::{Timestamp, Value};

/// The numbers of [`Scale::Amounts`] for 1.
pub(in super::super) const MILLION: i64 = 1_000_000;
/// Amounts are below this. With six decimals they have at most 15 digits, which a float keeps.
const AMOUNTS_END: f64 = 1e9;
/// The decimals of a second in nanoseconds.
const DIGITS_MAX: u8 = 9;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The value that a number stands for. A higher number always stands for a higher value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Scale {
    /// The integer itself.
    Integers,
    /// So many millionths. Whole amounts are either all integers or all floats.
    Amounts { are_whole_ones_integers: bool },
    /// A timestamp in microseconds.
    Timestamps,
    /// A time in nanoseconds, as text: `2026-01-31T12:00:00.250+01:00` has 3 digits and an offset of 60 minutes. Without an
    /// offset, the text ends with `Z`.
    Texts { digits: u8, offset_minutes: Option<i16> },
}

impl Scale {
    /// The scales on which `value` may be, in the order in which to try them.
    pub(super) fn for_value(value: &Value) -> Vec<Scale> {
        let amounts = |are_whole_ones_integers| Scale::Amounts { are_whole_ones_integers };
        match value {
            Value::Int(_) | Value::Float(_) => vec![Scale::Integers, amounts(true), amounts(false)],
            Value::Timestamp(_) => vec![Scale::Timestamps],
            Value::String(text) => Scale::of_text(text).into_iter().collect(),
            _ => Vec::new(),
        }
    }

    fn of_text(text: &str) -> Option<Scale> {
        let after_seconds = text.get("2026-01-31T12:00:00".len()..)?;
        let fraction = after_seconds.strip_prefix('.').unwrap_or(after_seconds);
        let zone = fraction.trim_start_matches(|digit: char| digit.is_ascii_digit());
        let digits =
            u8::try_from(fraction.len() - zone.len()).ok().filter(|it| *it <= DIGITS_MAX)?;
        let Some((hours, minutes)) = zone.split_once(':') else {
            return (zone == "Z").then_some(Scale::Texts { digits, offset_minutes: None });
        };
        let sign = if hours.starts_with('-') { -1 } else { 1 };
        let (hours, minutes) = (hours.parse::<i8>().ok()?, minutes.parse::<u8>().ok()?);
        let offset_minutes = Some(i16::from(hours) * 60 + sign * i16::from(minutes));
        Some(Scale::Texts { digits, offset_minutes })
    }

    /// The number that stands for exactly this value, if there is one.
    pub(super) fn number(self, value: &Value) -> Option<i64> {
        let number = match (self, value) {
            (Scale::Integers, Value::Int(int)) => *int,
            (Scale::Amounts { .. }, _) => {
                let amount = value.as_f64().filter(|amount| amount.abs() < AMOUNTS_END)?;
                (amount * MILLION as f64).round() as i64
            }
            (Scale::Timestamps, Value::Timestamp(time)) => time.micros(),
            (Scale::Texts { .. }, Value::String(_)) => nanos(value)?.try_into().ok()?,
            _ => return None,
        };
        super::is_same(&self.value(number), value).then_some(number)
    }

    fn value(self, number: i64) -> Value {
        match self {
            Scale::Integers => Value::Int(number),
            Scale::Amounts { are_whole_ones_integers: true } if number % MILLION == 0 => {
                Value::Int(number / MILLION)
            }
            Scale::Amounts { .. } => Value::Float(number as f64 / MILLION as f64),
            Scale::Timestamps => Value::Timestamp(Timestamp::from_micros(number)),
            Scale::Texts { digits, offset_minutes } => text(number, digits, offset_minutes).into(),
        }
    }
}

fn text(nanos: i64, digits: u8, offset_minutes: Option<i16>) -> String {
    let offset = SignedDuration::from_mins(offset_minutes.unwrap_or(0).into());
    // Nanoseconds in 64 bits reach from the year 1677 to 2262.
    let local = EPOCH.saturating_add(SignedDuration::from_nanos(nanos) + offset);
    let mut text = String::with_capacity(35);
    // Writing to a string cannot fail.
    let _ = write!(text, "{local:.*}", usize::from(digits));
    let _ = match offset_minutes {
        None => write!(text, "Z"),
        Some(offset) => {
            let sign = if offset < 0 { '-' } else { '+' };
            write!(
                text,
                "{sign}{:02}:{:02}",
                offset.unsigned_abs() / 60,
                offset.unsigned_abs() % 60
            )
        }
    };
    text
}

/// The numbers that the codes of a column stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Numbers {
    pub(in super::super) scale: Scale,
    lowest: i64,
    step: u64,
    /// The number of steps to the highest number.
    steps: u64,
}

impl Numbers {
    /// The codes for these numbers. `None` if there are none, or if they would need too many bits.
    pub(super) fn of(scale: Scale, numbers: impl Iterator<Item = i64> + Clone) -> Option<Self> {
        let (lowest, highest) = (numbers.clone().min()?, numbers.clone().max()?);
        let step = numbers.fold(0, |step, number| divisor(step, number.abs_diff(lowest))).max(1);
        Numbers { scale, lowest, step, steps: highest.abs_diff(lowest) / step }.checked()
    }

    fn checked(self) -> Option<Self> {
        self.lowest.checked_add_unsigned(self.steps.checked_mul(self.step)?)?;
        (self.step > 0 && self.steps <= CODE_MAX - FIRST).then_some(self)
    }

    /// The highest code.
    pub(in super::super) fn highest(&self) -> u64 {
        FIRST + self.steps
    }

    pub(super) fn code(&self, number: i64) -> u64 {
        FIRST + number.abs_diff(self.lowest) / self.step
    }

    #[inline]
    pub(in super::super) fn number(&self, code: u64) -> i64 {
        self.lowest.wrapping_add_unsigned((code - FIRST) * self.step)
    }

    pub(in super::super) fn value(&self, code: u64) -> Value {
        self.scale.value(self.number(code))
    }

    /// The sum of the numbers of `count` codes whose sum is `codes`.
    pub(in super::super) fn sum(&self, count: u32, codes: u128) -> i128 {
        let steps = codes - u128::from(count) * u128::from(FIRST);
        i128::from(count) * i128::from(self.lowest) + (steps * u128::from(self.step)) as i128
    }

    /// The nanoseconds of one unit of the numbers, if all of them are times in the same unit.
    fn unit_nanos(&self) -> Option<i128> {
        let unit = |code| Some(nanos(&self.value(code))? / i128::from(self.number(code)));
        match self.scale {
            Scale::Integers => unit(FIRST).filter(|low| Some(*low) == unit(self.highest())),
            Scale::Amounts { .. } => None,
            Scale::Timestamps => Some(1000),
            Scale::Texts { .. } => Some(1),
        }
    }

    /// A function from a code to its seconds since 1970, if all codes stand for times.
    pub(in super::super) fn seconds(&self) -> Option<impl Fn(u64) -> i64 + '_> {
        let per_second = i64::try_from(NANOS_PER_SECOND / self.unit_nanos()?).ok()?;
        Some(move |code| self.number(code).div_euclid(per_second))
    }

    /// Whether the values that are on one side of `operand` have consecutive codes. This is not so if some integers are read
    /// as seconds, and others as milliseconds.
    pub(in super::super) fn is_ordered_for(&self, operand: &Value) -> bool {
        !matches!(operand, Value::Timestamp(_) | Value::String(_)) || self.unit_nanos().is_some()
    }
}

/// The greatest common divisor.
fn divisor(mut a: u64, mut b: u64) -> u64 {
    while a != 0 {
        (a, b) = (b % a, a);
    }
    b
}

impl Field for Numbers {
    fn put(&self, out: &mut Vec<u8>) {
        match self.scale {
            Scale::Integers => 0_u8.put(out),
            Scale::Amounts { are_whole_ones_integers } => (1_u8, are_whole_ones_integers).put(out),
            Scale::Timestamps => 2_u8.put(out),
            Scale::Texts { digits, offset_minutes } => {
                (3_u8, digits, offset_minutes.map(i16::cast_unsigned)).put(out);
            }
        }
        (self.lowest, self.step, self.steps).put(out);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let scale = match u8::take(from)? {
            0 => Scale::Integers,
            1 => Scale::Amounts { are_whole_ones_integers: Field::take(from)? },
            2 => Scale::Timestamps,
            3 => Scale::Texts {
                digits: u8::take(from).filter(|digits| *digits <= DIGITS_MAX)?,
                offset_minutes: <Option<u16> as Field>::take(from)?.map(u16::cast_signed),
            },
            _ => return None,
        };
        let (lowest, step, steps) = Field::take(from)?;
        Numbers { scale, lowest, step, steps }.checked()
    }
}
