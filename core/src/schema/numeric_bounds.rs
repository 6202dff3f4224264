//! Bounds of numbers and counts, and the test for multiples.

use std::cmp::Ordering;
use std::fmt;

use super::value_order::SchemaNumber;
use crate::document::Value;
use crate::document::fields::decimal::{self, NumberBuffer};

/// A bound of a number: `minimum`, `maximum` or their exclusive forms.
#[derive(Clone, Copy, Debug)]
pub(super) struct NumberBound {
    pub(super) number: SchemaNumber,
    /// Whether the bound itself is excluded.
    pub(super) is_exclusive: bool,
}

impl NumberBound {
    /// Orders two lower bounds. The greater one is stricter.
    pub(super) fn compare_minimum(self, other: NumberBound) -> Ordering {
        self.number.compare(other.number).then(self.is_exclusive.cmp(&other.is_exclusive))
    }

    /// Orders two upper bounds. The smaller one is stricter.
    pub(super) fn compare_maximum(self, other: NumberBound) -> Ordering {
        self.number.compare(other.number).then(other.is_exclusive.cmp(&self.is_exclusive))
    }

    /// The stricter of two lower bounds.
    pub(super) fn stricter_minimum(
        one: Option<NumberBound>,
        other: Option<NumberBound>,
    ) -> Option<NumberBound> {
        NumberBound::pick_stricter(one, other, |one, other| one.compare_minimum(other).is_ge())
    }

    /// The stricter of two upper bounds.
    pub(super) fn stricter_maximum(
        one: Option<NumberBound>,
        other: Option<NumberBound>,
    ) -> Option<NumberBound> {
        NumberBound::pick_stricter(one, other, |one, other| one.compare_maximum(other).is_le())
    }

    fn pick_stricter(
        one: Option<NumberBound>,
        other: Option<NumberBound>,
        is_tighter: impl Fn(NumberBound, NumberBound) -> bool,
    ) -> Option<NumberBound> {
        match (one, other) {
            (Some(one), Some(other)) if is_tighter(one, other) => Some(one),
            (one, None) => one,
            (_, other) => other,
        }
    }

    /// Whether `value` is a number or a decimal text that violates this lower bound.
    pub(super) fn is_violated_as_minimum_by(self, value: &Value) -> bool {
        self.order_of(value).is_some_and(|it| it.is_lt() || (self.is_exclusive && it.is_eq()))
    }

    /// Whether `value` is a number or a decimal text that violates this upper bound.
    pub(super) fn is_violated_as_maximum_by(self, value: &Value) -> bool {
        self.order_of(value).is_some_and(|it| it.is_gt() || (self.is_exclusive && it.is_eq()))
    }

    /// The side of the bound on which `value` is. `None` if it is neither a number nor a decimal text.
    fn order_of(self, value: &Value) -> Option<Ordering> {
        let Value::String(text) = value else {
            return Some(SchemaNumber::from_value(value)?.compare(self.number));
        };
        let (bound, mut buffer) = (self.number.to_value(), NumberBuffer::default());
        let bound = decimal::Decimal::from_value(&bound, &mut buffer)?;
        Some(decimal::Decimal::parse(text)?.compare(&bound))
    }

    /// The keyword of a lower bound.
    pub(super) fn minimum_keyword(self) -> &'static str {
        if self.is_exclusive { "exclusiveMinimum" } else { "minimum" }
    }

    /// The keyword of an upper bound.
    pub(super) fn maximum_keyword(self) -> &'static str {
        if self.is_exclusive { "exclusiveMaximum" } else { "maximum" }
    }
}

impl fmt::Display for NumberBound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.number, if self.is_exclusive { " (excluded)" } else { "" })
    }
}

/// The allowed number of items, fields, code points or bytes. The default allows any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CountRange {
    pub(super) min: u64,
    /// `u64::MAX` without an upper bound.
    pub(super) max: u64,
}

impl Default for CountRange {
    fn default() -> Self {
        CountRange::ANY
    }
}

impl CountRange {
    /// Any number.
    pub(super) const ANY: CountRange = CountRange { min: 0, max: u64::MAX };

    /// The counts that both allow.
    pub(super) fn intersect(self, other: CountRange) -> CountRange {
        CountRange { min: self.min.max(other.min), max: self.max.min(other.max) }
    }
}

/// A number as decimal digits and a power of ten, taken from its shortest text. `multipleOf` refers
/// to that text: 19.99 is a multiple of 0.01, although their nearest binary fractions are not.
#[derive(Clone, Copy, Debug)]
struct Decimal {
    digits: u128,
    exponent: i32,
}

impl Decimal {
    fn from_number(number: SchemaNumber) -> Decimal {
        let (digits, exponent) = match number {
            SchemaNumber::Integer(value) => (u128::from(value.unsigned_abs()), 0),
            SchemaNumber::Float(value) => {
                let text = format!("{:e}", value.abs());
                let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
                let fraction_len =
                    mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len());
                let digits = mantissa.replace('.', "").parse().unwrap_or_default();
                (digits, exponent.parse::<i32>().unwrap_or_default() - fraction_len as i32)
            }
        };
        Decimal { digits, exponent }
    }
}

/// Whether `number` is an integer multiple of `divisor`, which must be greater than 0.
pub(super) fn is_multiple(number: SchemaNumber, divisor: SchemaNumber) -> bool {
    let number = Decimal::from_number(number);
    let divisor = Decimal::from_number(divisor);
    if number.digits == 0 {
        return true;
    }
    // Both have at most 19 digits, so the product of two remainders fits into 128 bits.
    let shift = number.exponent - divisor.exponent;
    match u32::try_from(shift) {
        Ok(shift) => {
            let power = (0..shift).fold(1 % divisor.digits, |power, _| power * 10 % divisor.digits);
            ((number.digits % divisor.digits) * power).is_multiple_of(divisor.digits)
        }
        // The shift exceeds the number of digits, so `divisor` is greater than `number`.
        Err(_) if shift < -19 => false,
        Err(_) => number.digits.is_multiple_of(divisor.digits * 10_u128.pow(shift.unsigned_abs())),
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn multiples_are_those_of_the_written_decimals() {
        let float = SchemaNumber::Float;
        let integer = SchemaNumber::Integer;
        for (number, divisor) in [
            (float(19.99), float(0.01)),
            (float(0.3), float(0.1)),
            (integer(0), float(1e300)),
            (float(1e300), integer(7_000_000_000_000_000_000)),
            (integer(i64::MIN), integer(2)),
            (float(4.0), integer(2)),
            (integer(-9), float(1.5)),
            (float(1e22), float(1e-300)),
        ] {
            // 10^300 is not divisible by 7.
            let expected = !matches!(divisor, SchemaNumber::Integer(7_000_000_000_000_000_000));
            assert_eq!(is_multiple(number, divisor), expected, "{number} {divisor}");
        }
        for (number, divisor) in [
            (float(19.995), float(0.01)),
            (integer(5), integer(2)),
            (float(0.5), integer(1)),
            (float(1e-300), float(1e300)),
            (integer(i64::MAX), integer(2)),
        ] {
            assert!(!is_multiple(number, divisor), "{number} {divisor}");
        }
    }

    #[test]
    fn an_excluded_number_is_the_tighter_bound() {
        let bound = |number, exclusive| {
            Some(NumberBound { number: SchemaNumber::Integer(number), is_exclusive: exclusive })
        };
        let stricter_minimum =
            NumberBound::stricter_minimum(bound(1, false), bound(1, true)).unwrap();
        let stricter_maximum =
            NumberBound::stricter_maximum(bound(1, true), bound(1, false)).unwrap();
        assert!(stricter_minimum.is_exclusive && stricter_maximum.is_exclusive);
        assert!(
            stricter_minimum.is_violated_as_minimum_by(&Value::Float(1.0))
                && !stricter_minimum.is_violated_as_minimum_by(&Value::Float(1.5))
        );
        assert!(
            stricter_maximum.is_violated_as_maximum_by(&Value::Int(1))
                && !stricter_maximum.is_violated_as_maximum_by(&Value::Int(0))
        );
    }
}
