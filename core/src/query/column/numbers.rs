//! Frame-of-reference encoding for columns of numbers and times. A code is the distance from the lowest number, in
//! steps that all distances share. So times in whole seconds need fewer bits than those in microseconds.

use super::FIRST;
use super::codes::CODE_MAX;
use super::texts::{self, AMOUNT_DIGITS, MILLION, Notation, SECOND_BYTES};
use crate::disk::fields::Field;
use crate::document::{Timestamp, Value};
use crate::query::EventTime;
use crate::query::reading::{NANOS_PER_SECOND, nanos};

/// Amounts are below this. With six decimals they have at most 15 digits, which a float keeps.
const AMOUNTS_END: f64 = 1e9;
const MINUTE_NANOS: i64 = 60_000_000_000;
/// The year 1973, in nanoseconds. Since then, each zone differs from UTC by whole minutes.
const WHOLE_MINUTES_FROM: i64 = 94_694_400_000_000_000;

/// A mapping between values and 64-bit numbers. A higher number always means a higher amount or a later time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Scale {
    /// The integer itself.
    Integers,
    /// A number in millionths. Whole amounts are either all integers or all floats.
    Amounts { are_whole_ones_integers: bool },
    /// A timestamp in microseconds.
    Timestamps,
    /// A time as text.
    Times(Notation),
    /// A decimal text in millionths. It is written with at least `digits` decimals.
    Decimals { digits: u8 },
}

impl Scale {
    /// The scales on which `value` may be, in the order in which to try them.
    pub(super) fn for_value(value: &Value) -> Vec<Scale> {
        let amounts = |are_whole_ones_integers| Scale::Amounts { are_whole_ones_integers };
        let text = match value {
            Value::Int(_) | Value::Float(_) => {
                return vec![Scale::Integers, amounts(true), amounts(false)];
            }
            Value::Timestamp(_) => return vec![Scale::Timestamps],
            other => other.as_str().unwrap_or_default(),
        };
        // Some programs leave out the zeros at the end of a fraction.
        if let Some(own) = Notation::of(text).filter(|it| it.number(text).is_some()) {
            return vec![Scale::Times(own), Scale::Times(own.with_digits(0))];
        }
        // A text of only digits is more often a name than an amount. A dictionary keeps the order of such texts.
        let own = text.split_once('.').and_then(|(_, fraction)| u8::try_from(fraction.len()).ok());
        let own = own.filter(|digits| *digits <= AMOUNT_DIGITS).into_iter();
        own.flat_map(|own| [own, 2, 1, 0]).map(|digits| Scale::Decimals { digits }).collect()
    }

    /// Whether the values can be added.
    pub(in super::super) fn has_amounts(self) -> bool {
        !matches!(self, Scale::Timestamps | Scale::Times(_))
    }

    /// The number that stands for exactly this value, if there is one.
    #[inline]
    pub(super) fn number(self, value: &Value) -> Option<i64> {
        let number = match (self, value) {
            (Scale::Integers, Value::Int(int)) => return Some(*int),
            (Scale::Amounts { .. }, _) => {
                let amount = value.as_f64().filter(|amount| amount.abs() < AMOUNTS_END)?;
                (amount * MILLION as f64).round() as i64
            }
            (Scale::Timestamps, Value::Timestamp(time)) => time.micros(),
            (Scale::Times(notation), Value::String(text)) => return notation.exact_number(text),
            (Scale::Decimals { .. }, Value::String(text)) => texts::millionths(text)?,
            _ => return None,
        };
        super::is_same(&self.value(number), value).then_some(number)
    }

    #[inline]
    pub(super) fn value(self, number: i64) -> Value {
        match self {
            Scale::Integers => Value::Int(number),
            Scale::Amounts { are_whole_ones_integers: true } if number % MILLION == 0 => {
                Value::Int(number / MILLION)
            }
            Scale::Amounts { .. } => Value::Float(number as f64 / MILLION as f64),
            Scale::Timestamps => Value::Timestamp(Timestamp::from_micros(number)),
            Scale::Times(notation) => notation.text(number).into(),
            Scale::Decimals { digits } => texts::decimal_text(number, digits).into(),
        }
    }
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
        let lowest = numbers.clone().min()?;
        let highest = numbers.clone().max()?;
        let mut step = 0;
        let mut multiples = Multiples::of(1);
        for distance in numbers.map(|number| number.abs_diff(lowest)) {
            if distance > 0 && (step == 0 || !multiples.contain(distance)) {
                step = divisor(step, distance);
                multiples = Multiples::of(step);
            }
        }
        let step = step.max(1);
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

    /// A function from one of the numbers to its code.
    pub(super) fn coder(&self) -> impl Fn(i64) -> u64 + use<> {
        let lowest = self.lowest;
        let multiples = Multiples::of(self.step);
        move |number| FIRST + multiples.quotient(number.abs_diff(lowest))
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
            Scale::Amounts { .. } | Scale::Decimals { .. } => None,
            Scale::Timestamps => Some(1000),
            Scale::Times(notation) => notation.has_zone().then_some(1),
        }
    }

    /// A function from a code to its seconds since 1970, if all codes stand for times.
    pub(in super::super) fn seconds(&self) -> Option<impl Fn(u64) -> i64 + '_> {
        let per_second = i64::try_from(NANOS_PER_SECOND / self.unit_nanos()?).ok()?;
        let shown = move |code| self.number(code).div_euclid(per_second);
        let first = i64::try_from(nanos(&self.value(FIRST))?.div_euclid(NANOS_PER_SECOND)).ok()?;
        let offset = shown(FIRST) - first;
        Some(move |code| shown(code) - offset)
    }

    /// A function from a code to a number for its minute, if the values are times of day without a zone. Null has
    /// its own.
    pub(in super::super) fn local_minute(&self) -> Option<impl Fn(u64) -> u64 + '_> {
        let is_local = matches!(self.scale, Scale::Times(it) if !it.has_zone() && !it.is_day());
        let minute = |code| (self.number(code) / MINUTE_NANOS - self.lowest / MINUTE_NANOS) as u64;
        let of_code = move |code| if code < FIRST { 0 } else { 1 + minute(code) };
        (is_local && self.lowest >= WHOLE_MINUTES_FROM).then_some(of_code)
    }

    /// The most decimals that an amount needs.
    pub(in super::super) fn decimals_max(&self) -> u8 {
        texts::decimals(self.lowest).max(texts::decimals((self.step % MILLION as u64) as i64))
    }

    /// How many leading bytes of the encoded values have the order of the codes. `None` if all bytes have it. As
    /// texts, `"9.00"` is after `"10.00"`, and `"…:00.5Z"` after `"…:00.55Z"`.
    pub(in super::super) fn ordered_bytes(&self) -> Option<usize> {
        match self.scale {
            Scale::Decimals { .. } => Some(1),
            Scale::Times(notation) if notation.has_zone() => {
                let sizes = [self.lowest.unsigned_abs(), self.step * self.steps.min(1)];
                let is_fixed = sizes.iter().all(|it| notation.has_fewest_digits(*it));
                (!is_fixed).then_some(1 + SECOND_BYTES)
            }
            _ => None,
        }
    }

    /// Whether the values that are on one side of `operand` have consecutive codes. This is not so if some integers
    /// are read as seconds, and others as milliseconds.
    pub(in super::super) fn is_ordered_for(&self, operand: &Value) -> bool {
        match (self.scale, operand) {
            (Scale::Decimals { .. }, Value::String(_)) => false,
            (Scale::Times(_), Value::String(_)) => {
                self.ordered_bytes().is_none() || nanos(operand).is_some()
            }
            (Scale::Times(_) | Scale::Decimals { .. }, _) => true,
            (_, Value::Timestamp(_) | Value::String(_)) => self.unit_nanos().is_some(),
            _ => true,
        }
    }

    /// Whether the values have the order of their codes as event times.
    pub(in super::super) fn is_ordered_as(&self, time: &EventTime) -> bool {
        let is_steady = || time.has_one_offset(self.lowest, self.number(self.highest()));
        let is_local = matches!(self.scale, Scale::Times(it) if it.is_day() || is_steady());
        !time.has_format() && (is_local || self.unit_nanos().is_some())
    }
}

/// Divides the multiples of a step without the processor's slow division (Granlund and Montgomery, "Division by
/// invariant integers using multiplication", section 9).
#[derive(Clone, Copy)]
struct Multiples {
    /// The step is an odd number, shifted by so many bits.
    shift: u32,
    /// The inverse of this odd number, modulo 2^64.
    inverse: u64,
    quotient_max: u64,
}

impl Multiples {
    /// `step` must not be 0.
    fn of(step: u64) -> Self {
        let shift = step.trailing_zeros();
        let odd = step >> shift;
        // An odd number is its own inverse in three bits. Each round of Newton's method doubles these bits.
        let improve = |it: u64, _| it.wrapping_mul(2_u64.wrapping_sub(odd.wrapping_mul(it)));
        Multiples { shift, inverse: (0..5).fold(odd, improve), quotient_max: u64::MAX / step }
    }

    /// The quotient of a multiple. Any other number gives more than `quotient_max`.
    #[inline]
    fn quotient(self, number: u64) -> u64 {
        number.wrapping_mul(self.inverse).rotate_right(self.shift)
    }

    #[inline]
    fn contain(self, number: u64) -> bool {
        self.quotient(number) <= self.quotient_max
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
            Scale::Times(notation) => (4_u8, notation).put(out),
            Scale::Decimals { digits } => (5_u8, digits).put(out),
        }
        (self.lowest, self.step, self.steps).put(out);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let mut offset_minutes = None;
        let scale = match u8::take(from)? {
            0 => Scale::Integers,
            1 => Scale::Amounts { are_whole_ones_integers: Field::take(from)? },
            2 => Scale::Timestamps,
            // The first version of the files counts these times in UTC.
            3 => {
                let (digits, offset): (u8, Option<u16>) = Field::take(from)?;
                offset_minutes = offset.map(u16::cast_signed);
                Scale::Times(Notation::of_rfc_3339(digits, offset_minutes)?)
            }
            4 => Scale::Times(Field::take(from)?),
            5 => Scale::Decimals { digits: u8::take(from).filter(|it| *it <= AMOUNT_DIGITS)? },
            _ => return None,
        };
        let (lowest, step, steps): (i64, _, _) = Field::take(from)?;
        let lowest = lowest.checked_add(i64::from(offset_minutes.unwrap_or(0)) * MINUTE_NANOS)?;
        Numbers { scale, lowest, step, steps }.checked()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiples_are_recognised_and_divided() {
        for step in [1, 2, 3, 12, 250_000, 86_400_000_000_000, 1 << 63, u64::MAX] {
            let multiples = Multiples::of(step);
            for quotient in [0, 1, 7, u64::MAX / step] {
                for offset in [0, 1, step / 2, step - 1] {
                    let number = quotient.wrapping_mul(step).wrapping_add(offset);
                    let found = multiples.contain(number).then(|| multiples.quotient(number));
                    assert_eq!(found, number.is_multiple_of(step).then_some(number / step));
                }
            }
        }
    }
}
