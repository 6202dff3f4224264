//! Frame-of-reference encoding for columns of numbers and times. A code is the distance from the lowest number, in
//! steps that all distances share. So times in whole seconds need fewer bits than those in microseconds.

use super::FIRST_VALUE_CODE;
use super::numeric_text::{self, AMOUNT_DECIMALS_MAX, MILLIONTHS_PER_UNIT, TimeNotation};
use super::packed_codes::CODE_MAX;
use crate::disk::fields::BinaryField;
use crate::document::{Timestamp, Value};
use crate::query::filter::bounds::RangeBound;
use crate::query::reading::{NANOS_PER_SECOND, to_unix_nanos};
use crate::query::{EventTime, ValueOrder};

/// Amounts are below this. With six decimals they have at most 15 digits, which a float keeps.
const AMOUNT_LIMIT: f64 = 1e9;
const MINUTE_NANOS: i64 = 60_000_000_000;
/// The year 1973, in nanoseconds. Since then, each zone differs from UTC by whole minutes.
const WHOLE_MINUTE_OFFSETS_SINCE_NANOS: i64 = 94_694_400_000_000_000;

/// A mapping between values and 64-bit numbers. A higher number always means a higher amount or a later time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum NumberScale {
    /// The integer itself.
    Integers,
    /// A number in millionths. Whole amounts are either all integers or all floats.
    Amounts { whole_as_integers: bool },
    /// A timestamp in microseconds.
    Timestamps,
    /// A time as text.
    TimeTexts(TimeNotation),
    /// A decimal text in millionths. It is written with at least `decimals_min` decimals.
    DecimalTexts { decimals_min: u8 },
}

impl NumberScale {
    /// The scales on which `value` may be, in the order in which to try them.
    pub(super) fn candidates_for(value: &Value) -> Vec<NumberScale> {
        let amounts = |whole_as_integers| NumberScale::Amounts { whole_as_integers };
        let text = match value {
            Value::Int(_) | Value::Float(_) => {
                return vec![NumberScale::Integers, amounts(true), amounts(false)];
            }
            Value::Timestamp(_) => return vec![NumberScale::Timestamps],
            other => other.as_str().unwrap_or_default(),
        };
        // Some programs leave out the zeros at the end of a fraction.
        if let Some(detected) =
            TimeNotation::detect(text).filter(|it| it.parse_nanos(text).is_some())
        {
            return vec![
                NumberScale::TimeTexts(detected),
                NumberScale::TimeTexts(detected.with_fraction_digits_min(0)),
            ];
        }
        // A text of only digits is more often a name than an amount. A dictionary keeps the order of such texts.
        let decimals =
            text.split_once('.').and_then(|(_, fraction)| u8::try_from(fraction.len()).ok());
        let decimals = decimals.filter(|digits| *digits <= AMOUNT_DECIMALS_MAX).into_iter();
        decimals
            .flat_map(|decimals| [decimals, 2, 1, 0])
            .map(|digits| NumberScale::DecimalTexts { decimals_min: digits })
            .collect()
    }

    /// Whether the values can be added.
    pub(in super::super) fn is_summable(self) -> bool {
        !matches!(self, NumberScale::Timestamps | NumberScale::TimeTexts(_))
    }

    /// The number that stands for exactly this value, if there is one.
    #[inline]
    pub(super) fn to_number(self, value: &Value) -> Option<i64> {
        let number = match (self, value) {
            (NumberScale::Integers, Value::Int(int)) => return Some(*int),
            (NumberScale::Amounts { .. }, _) => {
                let amount = value.as_f64().filter(|amount| amount.abs() < AMOUNT_LIMIT)?;
                (amount * MILLIONTHS_PER_UNIT as f64).round() as i64
            }
            (NumberScale::Timestamps, Value::Timestamp(time)) => time.micros(),
            (NumberScale::TimeTexts(notation), Value::String(text)) => {
                return notation.parse_exact(text);
            }
            (NumberScale::DecimalTexts { .. }, Value::String(text)) => {
                numeric_text::parse_millionths(text)?
            }
            _ => return None,
        };
        super::is_identical(&self.to_value(number), value).then_some(number)
    }

    #[inline]
    pub(super) fn to_value(self, number: i64) -> Value {
        match self {
            NumberScale::Integers => Value::Int(number),
            NumberScale::Amounts { whole_as_integers: true }
                if number % MILLIONTHS_PER_UNIT == 0 =>
            {
                Value::Int(number / MILLIONTHS_PER_UNIT)
            }
            NumberScale::Amounts { .. } => Value::Float(number as f64 / MILLIONTHS_PER_UNIT as f64),
            NumberScale::Timestamps => Value::Timestamp(Timestamp::from_micros(number)),
            NumberScale::TimeTexts(notation) => notation.format(number).into(),
            NumberScale::DecimalTexts { decimals_min: digits } => {
                numeric_text::decimal_text(number, digits).into()
            }
        }
    }
}

/// The numbers that the codes of a column stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NumberRange {
    pub(in super::super) scale: NumberScale,
    lowest: i64,
    step: u64,
    /// The number of steps to the highest number.
    step_count: u64,
}

impl NumberRange {
    /// The codes for these numbers. `None` if there are none, or if they would need too many bits.
    pub(super) fn from_numbers(
        scale: NumberScale,
        numbers: impl Iterator<Item = i64> + Clone,
    ) -> Option<Self> {
        let lowest = numbers.clone().min()?;
        let highest = numbers.clone().max()?;
        let mut step = 0;
        let mut divider = ExactDivider::new(1);
        for distance in numbers.map(|number| number.abs_diff(lowest)) {
            if distance > 0 && (step == 0 || !divider.divides(distance)) {
                step = gcd(step, distance);
                divider = ExactDivider::new(step);
            }
        }
        let step = step.max(1);
        NumberRange { scale, lowest, step, step_count: highest.abs_diff(lowest) / step }.validate()
    }

    fn validate(self) -> Option<Self> {
        self.lowest.checked_add_unsigned(self.step_count.checked_mul(self.step)?)?;
        (self.step > 0 && self.step_count <= CODE_MAX - FIRST_VALUE_CODE).then_some(self)
    }

    /// The highest code.
    pub(in super::super) fn max_code(&self) -> u64 {
        FIRST_VALUE_CODE + self.step_count
    }

    /// A function from one of the numbers to its code.
    pub(super) fn encoder(&self) -> impl Fn(i64) -> u64 + use<> {
        let lowest = self.lowest;
        let divider = ExactDivider::new(self.step);
        move |number| FIRST_VALUE_CODE + divider.quotient(number.abs_diff(lowest))
    }

    #[inline]
    pub(in super::super) fn decode_number(&self, code: u64) -> i64 {
        self.lowest.wrapping_add_unsigned((code - FIRST_VALUE_CODE) * self.step)
    }

    pub(in super::super) fn decode_value(&self, code: u64) -> Value {
        self.scale.to_value(self.decode_number(code))
    }

    /// The sum of the numbers of `count` codes whose sum is `code_sum`.
    pub(in super::super) fn sum(&self, count: u32, code_sum: u128) -> i128 {
        let steps = code_sum - u128::from(count) * u128::from(FIRST_VALUE_CODE);
        i128::from(count) * i128::from(self.lowest) + (steps * u128::from(self.step)) as i128
    }

    /// The nanoseconds of one unit of the numbers, if all of them are times in the same unit.
    fn unit_nanos(&self) -> Option<i128> {
        let unit = |code| {
            Some(to_unix_nanos(&self.decode_value(code))? / i128::from(self.decode_number(code)))
        };
        match self.scale {
            NumberScale::Integers => {
                unit(FIRST_VALUE_CODE).filter(|low| Some(*low) == unit(self.max_code()))
            }
            NumberScale::Amounts { .. } | NumberScale::DecimalTexts { .. } => None,
            NumberScale::Timestamps => Some(1000),
            NumberScale::TimeTexts(notation) => notation.has_zone().then_some(1),
        }
    }

    /// A function from a code to its seconds since 1970, if all codes stand for times.
    pub(in super::super) fn seconds_decoder(&self) -> Option<impl Fn(u64) -> i64 + '_> {
        let units_per_second = i64::try_from(NANOS_PER_SECOND / self.unit_nanos()?).ok()?;
        let local_seconds = move |code| self.decode_number(code).div_euclid(units_per_second);
        let first_utc_seconds = i64::try_from(
            to_unix_nanos(&self.decode_value(FIRST_VALUE_CODE))?.div_euclid(NANOS_PER_SECOND),
        )
        .ok()?;
        let zone_offset_seconds = local_seconds(FIRST_VALUE_CODE) - first_utc_seconds;
        Some(move |code| local_seconds(code) - zone_offset_seconds)
    }

    /// A function from a code to a number for its minute, if the values are times of day without a zone. Null has
    /// its own.
    pub(in super::super) fn local_minute_decoder(&self) -> Option<impl Fn(u64) -> u64 + '_> {
        let is_local = matches!(self.scale, NumberScale::TimeTexts(it) if !it.has_zone() && !it.is_date_only());
        let minute =
            |code| (self.decode_number(code) / MINUTE_NANOS - self.lowest / MINUTE_NANOS) as u64;
        let decode = move |code| if code < FIRST_VALUE_CODE { 0 } else { 1 + minute(code) };
        (is_local && self.lowest >= WHOLE_MINUTE_OFFSETS_SINCE_NANOS).then_some(decode)
    }

    /// The most decimals that an amount needs.
    pub(in super::super) fn decimals_max(&self) -> u8 {
        numeric_text::decimal_places(self.lowest)
            .max(numeric_text::decimal_places((self.step % MILLIONTHS_PER_UNIT as u64) as i64))
    }

    /// Whether the encoded values have the order of the codes. As texts, `"9.00"` is after `"10.00"`, and `"…:00.5Z"`
    /// after `"…:00.55Z"`.
    pub(in super::super) fn has_stored_order(&self) -> bool {
        match self.scale {
            NumberScale::DecimalTexts { .. } => false,
            NumberScale::TimeTexts(notation) if notation.has_zone() => {
                let magnitudes = [self.lowest.unsigned_abs(), self.step * self.step_count.min(1)];
                magnitudes.iter().all(|it| notation.fits_min_digits(*it))
            }
            _ => true,
        }
    }

    /// Whether the codes have this order.
    pub(in super::super) fn has_order(&self, order: &ValueOrder) -> bool {
        match order {
            ValueOrder::Stored => self.has_stored_order(),
            ValueOrder::Meaning(_) => true,
            ValueOrder::EventTime(_) => false,
        }
    }

    /// Whether the values that `bound` accepts have consecutive codes.
    pub(in super::super) fn is_ordered_for_bound(&self, bound: &RangeBound) -> bool {
        match (self.scale, &bound.text_order, &bound.time) {
            (_, Some(order), _) => self.has_order(order),
            (NumberScale::Timestamps | NumberScale::TimeTexts(_), _, Some((_, times))) => {
                self.is_ordered_as_event_time(times)
            }
            (NumberScale::TimeTexts(_), ..) => self.has_stored_order(),
            _ if bound.is_amount => true,
            (NumberScale::DecimalTexts { .. }, ..) => bound.operand.as_str().is_none(),
            (.., time) => time.is_none() || self.unit_nanos().is_some(),
        }
    }

    /// Whether the values that are on one side of `operand` have consecutive codes. This is not so if some integers
    /// are read as seconds, and others as milliseconds.
    pub(in super::super) fn is_ordered_for_operand(&self, operand: &Value) -> bool {
        match (self.scale, operand) {
            (NumberScale::DecimalTexts { .. }, Value::String(_)) => false,
            (NumberScale::TimeTexts(_), Value::String(_)) => {
                self.has_stored_order() || to_unix_nanos(operand).is_some()
            }
            (NumberScale::TimeTexts(_) | NumberScale::DecimalTexts { .. }, _) => true,
            (_, Value::Timestamp(_) | Value::String(_)) => self.unit_nanos().is_some(),
            _ => true,
        }
    }

    /// Whether the values have the order of their codes as event times.
    pub(in super::super) fn is_ordered_as_event_time(&self, event_time: &EventTime) -> bool {
        let has_fixed_offset =
            || event_time.has_fixed_offset(self.lowest, self.decode_number(self.max_code()));
        let is_local = matches!(self.scale, NumberScale::TimeTexts(it) if it.is_date_only() || has_fixed_offset());
        !event_time.has_time_format() && (is_local || self.unit_nanos().is_some())
    }
}

/// Divides the multiples of a step without the processor's slow division (Granlund and Montgomery, "Division by
/// invariant integers using multiplication", section 9).
#[derive(Clone, Copy)]
struct ExactDivider {
    /// The step is an odd number, shifted by so many bits.
    shift: u32,
    /// The inverse of this odd number, modulo 2^64.
    inverse: u64,
    quotient_max: u64,
}

impl ExactDivider {
    /// `step` must not be 0.
    fn new(step: u64) -> Self {
        let shift = step.trailing_zeros();
        let odd = step >> shift;
        // An odd number is its own inverse in three bits. Each round of Newton's method doubles these bits.
        let improve = |it: u64, _| it.wrapping_mul(2_u64.wrapping_sub(odd.wrapping_mul(it)));
        ExactDivider { shift, inverse: (0..5).fold(odd, improve), quotient_max: u64::MAX / step }
    }

    /// The quotient of a multiple. Any other number gives more than `quotient_max`.
    #[inline]
    fn quotient(self, number: u64) -> u64 {
        number.wrapping_mul(self.inverse).rotate_right(self.shift)
    }

    #[inline]
    fn divides(self, number: u64) -> bool {
        self.quotient(number) <= self.quotient_max
    }
}

/// The greatest common divisor.
fn gcd(mut a: u64, mut b: u64) -> u64 {
    while a != 0 {
        (a, b) = (b % a, a);
    }
    b
}

impl BinaryField for NumberRange {
    fn encode_to(&self, out: &mut Vec<u8>) {
        match self.scale {
            NumberScale::Integers => 0_u8.encode_to(out),
            NumberScale::Amounts { whole_as_integers } => (1_u8, whole_as_integers).encode_to(out),
            NumberScale::Timestamps => 2_u8.encode_to(out),
            NumberScale::TimeTexts(notation) => (4_u8, notation).encode_to(out),
            NumberScale::DecimalTexts { decimals_min: digits } => (5_u8, digits).encode_to(out),
        }
        (self.lowest, self.step, self.step_count).encode_to(out);
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        let scale = match u8::decode_from(input)? {
            0 => NumberScale::Integers,
            1 => NumberScale::Amounts { whole_as_integers: BinaryField::decode_from(input)? },
            2 => NumberScale::Timestamps,
            4 => NumberScale::TimeTexts(BinaryField::decode_from(input)?),
            5 => NumberScale::DecimalTexts {
                decimals_min: u8::decode_from(input).filter(|it| *it <= AMOUNT_DECIMALS_MAX)?,
            },
            _ => return None,
        };
        let (lowest, step, step_count) = BinaryField::decode_from(input)?;
        NumberRange { scale, lowest, step, step_count }.validate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn multiples_are_recognised_and_divided() {
        for step in [1, 2, 3, 12, 250_000, 86_400_000_000_000, 1 << 63, u64::MAX] {
            let divider = ExactDivider::new(step);
            for quotient in [0, 1, 7, u64::MAX / step] {
                for offset in [0, 1, step / 2, step - 1] {
                    let number = quotient.wrapping_mul(step).wrapping_add(offset);
                    let actual = divider.divides(number).then(|| divider.quotient(number));
                    assert_eq!(actual, number.is_multiple_of(step).then_some(number / step));
                }
            }
        }
    }
}
