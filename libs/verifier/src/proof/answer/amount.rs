//! Amounts and their exact sums. Both count in units of 10^-30, so that integers, floats and decimal text add up
//! without rounding.

use std::fmt;

use crate::document::Value;
use crate::document::fields::decimal::{Decimal, NumberBuffer};

/// The digits that an amount can have before its point, and after it.
const DECIMAL_PLACES: i32 = 30;
/// The significant digits of an amount. They fit into 127 bits.
const DIGITS_MAX: usize = 38;
/// The largest power of ten below 2^64.
const LIMB_DIGITS: u32 = 19;

/// The value that one record adds to a sum: `digits` times ten to the `power`, in units.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The significant digits, with the sign.
    pub digits: i128,
    /// The power of ten of the last one.
    pub power: u8,
}

impl Amount {
    /// The amount of a number or a decimal text; 0 for null. `None` for other values, and beyond the limits.
    pub fn of(value: &Value) -> Option<Amount> {
        if value.is_null() {
            return Some(Amount::default());
        }
        let mut buffer = NumberBuffer::default();
        let decimal = Decimal::from_value(value, &mut buffer)?;
        let first_digit_exponent = decimal.first;
        if decimal.precision() > DIGITS_MAX || first_digit_exponent >= DECIMAL_PLACES {
            return None;
        }
        let power = u8::try_from(decimal.last_digit_exponent() + DECIMAL_PLACES).ok()?;
        let digits =
            decimal.digits().fold(0, |significand, digit| significand * 10 + i128::from(digit));
        Some(Amount { digits: if decimal.is_negative { -digits } else { digits }, power })
    }
}

/// A number of units, modulo 2^256. It prints as a decimal without an exponent, such as `-12.5`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum([u64; 4]);

impl Sum {
    /// The sum with these big-endian bytes.
    pub fn from_bytes(bytes: &[u8; 32]) -> Sum {
        let words = bytes.as_chunks().0;
        Sum([3, 2, 1, 0].map(|index| u64::from_be_bytes(words[index])))
    }

    /// Its big-endian bytes.
    pub fn to_bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        for (word, limb) in bytes.as_chunks_mut().0.iter_mut().zip(self.0.iter().rev()) {
            *word = limb.to_be_bytes();
        }
        bytes
    }

    fn from_amount(amount: Amount) -> Sum {
        let magnitude = amount.digits.unsigned_abs();
        let mut limbs = [magnitude as u64, (magnitude >> 64) as u64, 0, 0];
        let mut remaining_power = amount.power.into();
        while remaining_power > 0 && magnitude > 0 {
            let step = LIMB_DIGITS.min(remaining_power);
            let mut carry = 0;
            for limb in &mut limbs {
                carry += u128::from(*limb) * 10_u128.pow(step);
                (*limb, carry) = (carry as u64, carry >> 64);
            }
            remaining_power -= step;
        }
        if amount.digits < 0 { Sum(limbs).negated() } else { Sum(limbs) }
    }

    fn plus(mut self, other: Sum) -> Sum {
        let mut carry = 0;
        for (limb, other) in self.0.iter_mut().zip(other.0) {
            carry += u128::from(*limb) + u128::from(other);
            (*limb, carry) = (carry as u64, carry >> 64);
        }
        self
    }

    fn negated(self) -> Sum {
        Sum(self.0.map(|limb| !limb)).plus(Sum([1, 0, 0, 0]))
    }
}

impl fmt::Display for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_negative = self.0[3] >> 63 == 1;
        let mut limbs = if is_negative { self.negated() } else { *self }.0;
        let mut digits = Vec::new();
        while limbs != [0; 4] || digits.len() <= DECIMAL_PLACES as usize {
            let mut remainder = 0;
            for limb in limbs.iter_mut().rev() {
                remainder = remainder << 64 | u128::from(*limb);
                (*limb, remainder) = ((remainder / 10) as u64, remainder % 10);
            }
            digits.push(char::from(b'0' + remainder as u8));
        }
        digits.insert(DECIMAL_PLACES as usize, '.');
        let text: String = digits.into_iter().rev().collect();
        let text = text.trim_end_matches('0').trim_end_matches('.');
        write!(f, "{}{text}", if is_negative { "-" } else { "" })
    }
}

/// A count of records and the sum of their amounts. Both wrap around.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The count.
    pub count: u64,
    /// The sum.
    pub sum: Sum,
}

impl Totals {
    /// These totals with one more entry. A tombstone subtracts its record again.
    pub fn with_entry(self, amount: Amount, is_tombstone: bool) -> Totals {
        let entry_totals = Totals { count: 1, sum: Sum::from_amount(amount) };
        if is_tombstone { self.minus(entry_totals) } else { self.plus(entry_totals) }
    }

    /// Adds `other`.
    pub fn plus(self, other: Totals) -> Totals {
        Totals { count: self.count.wrapping_add(other.count), sum: self.sum.plus(other.sum) }
    }

    /// Subtracts `other`.
    pub fn minus(self, other: Totals) -> Totals {
        self.plus(Totals { count: other.count.wrapping_neg(), sum: other.sum.negated() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum_text(values: &[Value]) -> String {
        let add = |totals: Totals, value| totals.with_entry(Amount::of(value).unwrap(), false);
        let sum = values.iter().fold(Totals::default(), add).sum;
        assert_eq!(Sum::from_bytes(&sum.to_bytes()), sum);
        sum.to_string()
    }

    #[test]
    fn amounts_of_all_forms_add_up_exactly() {
        assert_eq!(sum_text(&[]), "0");
        assert_eq!(sum_text(&[0.1.into(), 0.2.into(), Value::Null, (-0.0).into()]), "0.3");
        assert_eq!(sum_text(&["-12.50".into(), 2.into(), "1E+3".into()]), "989.5");
        assert_eq!(sum_text(&[i64::MIN.into(), i64::MIN.into()]), "-18446744073709551616");
        assert_eq!(
            sum_text(&["1e+29".into(), "-1e-30".into()]),
            format!("{}.{}", "9".repeat(29), "9".repeat(30))
        );
        assert_eq!(sum_text(&[100.into(), "-100.05".into()]), "-0.05");
    }

    #[test]
    fn other_values_are_not_amounts() {
        let long = format!("{}.{}", "1".repeat(20), "1".repeat(19));
        for value in
            [true.into(), "1,200".into(), "".into(), 1e30.into(), 1e-31.into(), long.into()]
        {
            assert_eq!(Amount::of(&value), None, "{value:?}");
        }
    }
}
