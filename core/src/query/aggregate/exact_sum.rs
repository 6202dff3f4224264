//! Exact sums of integers, floats and decimal text. A float counts as the decimal that it prints as, so 1.1 + 2.2
//! is 3.3. Nothing is rounded while values are added, so the result does not depend on the order of the records.

use std::fmt::Write;

use crate::document::Value;
use crate::query::column::numeric_text::{MILLIONTHS_PER_UNIT, decimal_text};
use crate::query::decimal::{Decimal, NumberBuffer};

/// Significant digits that every float keeps (IEEE 754, DBL_DIG).
const FLOAT_DIGITS: usize = 15;
/// The most decimals that a currency has (ISO 4217).
const CURRENCY_DECIMALS: i32 = 4;
/// The decimal digits in one limb of [`Limbs`].
const LIMB_DIGITS: i32 = 18;
const LIMB_BASE: i128 = 10_i128.pow(LIMB_DIGITS as u32);
/// The further limbs of a quotient. A count has at most 19 digits, so it keeps more digits than a float has.
const QUOTIENT_LIMBS: i32 = 3;

/// The sum of some numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct ExactSum {
    /// The number of numbers.
    count: u64,
    /// The sum of the integers. 2^63 numbers of 64 bits fit.
    integer_sum: i128,
    /// The sum of ordinary amounts among the floats, in millionths. They are added without being printed.
    millionths: i64,
    /// The sum of all other values.
    limb_sum: Limbs,
    /// The most decimals of a text.
    decimal_places_max: u16,
    has_floats: bool,
    has_decimal_texts: bool,
    /// Whether a float has so many digits that it is the rounded result of a computation, such as 1/3, and not an
    /// amount.
    has_rounded_floats: bool,
}

/// The sum does not fit into the type of the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SumOverflow;

/// Adds `amount` to `stored` without rounding. A text stays a text, and a number a number. The error is the cause.
pub(crate) fn add_exactly(stored: &Value, amount: &Value) -> Result<Value, &'static str> {
    const NO_EXACT_NUMBER: &str =
        "no number holds the sum exactly; store the field as decimal text";
    let mut sum = ExactSum::default();
    for (value, cause) in [
        (stored, "its value is neither a number nor a decimal text"),
        (amount, "the amount is neither a number nor a decimal text"),
    ] {
        if value.as_str() == Some("") || !sum.add(value) {
            return Err(cause);
        }
    }
    match (stored, sum.sum().map_err(|SumOverflow| NO_EXACT_NUMBER)?) {
        (Value::Int(_) | Value::Float(_), Value::String(text)) => {
            Decimal::parse(&text).and_then(|it| it.to_exact_number()).ok_or(NO_EXACT_NUMBER)
        }
        (_, sum) => Ok(sum),
    }
}

impl ExactSum {
    /// Adds a number or a decimal text. Returns false for other values.
    #[inline]
    pub fn add(&mut self, value: &Value) -> bool {
        match value {
            Value::Int(int) => self.integer_sum += i128::from(*int),
            Value::Float(float) if self.add_millionths(*float) => self.has_floats = true,
            // Logs write an empty text for a missing number.
            Value::String(text) if text.is_empty() => return true,
            _ if self.add_as_decimal(value) => {}
            _ => return false,
        }
        self.count += 1;
        true
    }

    /// Adds `count` integers with this sum.
    pub fn add_integers(&mut self, count: u64, sum: i128) {
        self.count += count;
        self.integer_sum += sum;
    }

    /// Adds `count` numbers of at most 15 digits, whose sum is given in millionths.
    pub fn add_amounts(&mut self, count: u64, millionths: i128, has_floats: bool) {
        self.add_integers(count, millionths / 1_000_000);
        self.has_floats |= has_floats;
        let fraction = (millionths % 1_000_000) as i64;
        match self.millionths.checked_add(fraction) {
            Some(sum) => self.millionths = sum,
            None => self.limb_sum.add(-1, i128::from(fraction) * (LIMB_BASE / 1_000_000)),
        }
    }

    /// Adds `count` decimal texts with at most `scale` decimals, whose sum is given in millionths.
    pub fn add_decimal_texts(&mut self, count: u64, millionths: i128, scale: u8) {
        self.add_amounts(count, millionths, false);
        self.has_decimal_texts = true;
        self.decimal_places_max = self.decimal_places_max.max(scale.into());
    }

    /// Adds the numbers of another sum.
    pub fn merge(&mut self, other: &ExactSum) {
        self.add_integers(other.count, other.integer_sum);
        self.add_amounts(0, other.millionths.into(), other.has_floats);
        for (limb_index, coefficient) in &other.limb_sum.0 {
            self.limb_sum.add(*limb_index, *coefficient);
        }
        self.decimal_places_max = self.decimal_places_max.max(other.decimal_places_max);
        self.has_decimal_texts |= other.has_decimal_texts;
        self.has_rounded_floats |= other.has_rounded_floats;
    }

    /// Adds a float if it prints with at most six decimals and 15 digits. No other decimal of 15 digits gives this
    /// float.
    fn add_millionths(&mut self, float: f64) -> bool {
        let millionths = (float * 1e6 + 0.5_f64.copysign(float)) as i64;
        let is_exact = float.abs() < 1e9 && millionths as f64 / 1e6 == float;
        let sum = self.millionths.checked_add(millionths).filter(|_| is_exact);
        self.millionths = sum.unwrap_or(self.millionths);
        sum.is_some()
    }

    fn add_as_decimal(&mut self, value: &Value) -> bool {
        let mut buffer = NumberBuffer::default();
        let Some(decimal) = Decimal::from_value(value, &mut buffer) else { return false };
        if matches!(value, Value::String(_)) {
            self.has_decimal_texts = true;
            self.decimal_places_max = self.decimal_places_max.max(decimal.scale);
        } else {
            self.has_floats = true;
            self.has_rounded_floats |= decimal.precision() > FLOAT_DIGITS
                && !(-CURRENCY_DECIMALS..=0).contains(&decimal.last_digit_exponent());
        }
        self.limb_sum.add_decimal(&decimal);
        true
    }

    /// The memory for the limbs.
    pub fn heap_bytes(&self) -> u64 {
        (self.limb_sum.0.capacity() * size_of::<(i32, i128)>()) as u64
    }

    /// A fast check that [`ExactSum::sum`] succeeds. It can return false although the sum fits.
    pub fn cannot_overflow(&self) -> bool {
        self.limb_sum.0.is_empty() && i64::try_from(self.integer_sum).is_ok()
    }

    /// The sum, or null if there are no values. It is an integer if all values are integers. It is decimal text if
    /// a value is, or if no float prints as the sum. Only a sum with floats that were rounded before is rounded,
    /// too.
    pub fn sum(&self) -> Result<Value, SumOverflow> {
        if self.count == 0 {
            return Ok(Value::Null);
        }
        if !self.has_floats && !self.has_decimal_texts {
            return i64::try_from(self.integer_sum).map(Value::Int).map_err(|_| SumOverflow);
        }
        if let Some(sum) = self.sum_of_millionths() {
            return Ok(sum);
        }
        let text = self.quotient_text(1, 0);
        let exact = Decimal::parse_sum(&text).ok_or(SumOverflow)?;
        if !self.has_decimal_texts {
            let float = parse_float(&text)?;
            let prints_as_sum = Decimal::from_value(&float, &mut NumberBuffer::default())
                .is_some_and(|printed| printed.compare(&exact).is_eq());
            if prints_as_sum || self.has_rounded_floats {
                return Ok(float);
            }
        }
        Ok(Value::String(exact.to_plain_text(self.decimal_places_max)))
    }

    /// The same as [`ExactSum::sum`] for ordinary amounts, without the limbs.
    fn sum_of_millionths(&self) -> Option<Value> {
        let integer_sum =
            i64::try_from(self.integer_sum).ok().filter(|_| self.limb_sum.0.is_empty())?;
        let sum = integer_sum.checked_mul(MILLIONTHS_PER_UNIT)?.checked_add(self.millionths)?;
        match self.has_decimal_texts {
            true => Some(decimal_text(sum, self.decimal_places_max.try_into().ok()?).into()),
            false => (sum.unsigned_abs() < 10_u64.pow(FLOAT_DIGITS as u32))
                .then(|| Value::Float(sum as f64 / MILLIONTHS_PER_UNIT as f64)),
        }
    }

    /// The float that is closest to the average. Null if there are no values.
    pub fn average(&self) -> Result<Value, SumOverflow> {
        match self.count {
            0 => Ok(Value::Null),
            count if self.has_floats || self.has_decimal_texts => {
                parse_float(&self.quotient_text(count, QUOTIENT_LIMBS))
            }
            count => Ok(Value::Float(self.integer_sum as f64 / count as f64)),
        }
    }

    /// The sum divided by `divisor`, as digits and an exponent. The division ends `extra_limb_count` after the last limb.
    fn quotient_text(&self, divisor: u64, extra_limb_count: i32) -> String {
        let mut combined = self.limb_sum.clone();
        combined.add(0, self.integer_sum);
        combined.add(-1, i128::from(self.millionths) * (LIMB_BASE / 1_000_000));
        let lowest_limb_index =
            combined.0.iter().map(|(limb_index, _)| *limb_index).min().unwrap_or(0)
                - extra_limb_count;
        let (sign, limbs) = match combined.propagate_carries(lowest_limb_index, 1) {
            Some(limbs) => ("", limbs),
            None => ("-", combined.propagate_carries(lowest_limb_index, -1).unwrap_or_default()),
        };
        let mut text = sign.to_owned();
        let mut remainder = 0;
        let divisor = i128::from(divisor);
        for limb in limbs.iter().rev() {
            let dividend = remainder * LIMB_BASE + limb;
            remainder = dividend % divisor;
            // Writing to a string cannot fail.
            let _ = write!(text, "{:018}", (dividend / divisor) as u64);
        }
        format!("{text}e{}", lowest_limb_index * LIMB_DIGITS)
    }
}

fn parse_float(text: &str) -> Result<Value, SumOverflow> {
    text.parse().ok().filter(|float: &f64| float.is_finite()).map(Value::Float).ok_or(SumOverflow)
}

/// A decimal number of any size. Each pair (index, coefficient) adds coefficient × 10^(18 × index). Nothing is
/// carried while values are added: each is below 10^18, so 2^63 of them fit into a limb.
#[derive(Clone, Debug, Default)]
struct Limbs(Vec<(i32, i128)>);

impl Limbs {
    fn add(&mut self, limb_index: i32, coefficient: i128) {
        match self.0.iter_mut().find(|(index, _)| *index == limb_index) {
            Some((_, sum)) => *sum += coefficient,
            None => {
                self.0.reserve_exact(1);
                self.0.push((limb_index, coefficient));
            }
        }
    }

    fn add_decimal(&mut self, decimal: &Decimal<'_>) {
        let sign = if decimal.is_negative { -1 } else { 1 };
        let mut coefficient = 0_i64;
        let last_exponent = decimal.last_digit_exponent();
        for (digit, power) in decimal.digits().zip((last_exponent..=decimal.first).rev()) {
            coefficient = coefficient * 10 + i64::from(digit);
            let power_in_limb = power.rem_euclid(LIMB_DIGITS);
            if power_in_limb == 0 || power == last_exponent {
                let limb_value = sign * coefficient * 10_i64.pow(power_in_limb as u32);
                self.add(power.div_euclid(LIMB_DIGITS), i128::from(limb_value));
                coefficient = 0;
            }
        }
    }

    /// The number times `sign` as limbs below 10^18, from the index `lowest_limb_index` upwards. `None` if it is negative.
    fn propagate_carries(&self, lowest_limb_index: i32, sign: i128) -> Option<Vec<i128>> {
        let highest_limb_index =
            self.0.iter().map(|(limb_index, _)| *limb_index).max().unwrap_or(lowest_limb_index);
        // Two more limbs take all that is carried from 128 bits.
        let mut limbs = vec![0; (highest_limb_index - lowest_limb_index) as usize + 3];
        for (limb_index, coefficient) in &self.0 {
            limbs[(limb_index - lowest_limb_index) as usize] = sign * coefficient;
        }
        let mut carry = 0;
        for limb in &mut limbs {
            let sum = *limb + carry;
            (*limb, carry) = (sum.rem_euclid(LIMB_BASE), sum.div_euclid(LIMB_BASE));
        }
        (carry == 0).then_some(limbs)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    fn sum_of(values: impl IntoIterator<Item = impl Into<Value>>) -> ExactSum {
        let mut total = ExactSum::default();
        values.into_iter().for_each(|value| assert!(total.add(&value.into())));
        total
    }

    #[test]
    fn integers_are_added_exactly_or_not_at_all() {
        assert_eq!(sum_of([i64::MAX, -1, 1]).sum(), Ok(Value::Int(i64::MAX)));
        assert_eq!(sum_of([i64::MAX, 1]).sum(), Err(SumOverflow));
        assert_eq!(sum_of([i64::MAX, 1, -1]).sum(), Ok(Value::Int(i64::MAX)));
        assert_eq!(sum_of([i64::MIN, i64::MIN]).average(), Ok(Value::Float(i64::MIN as f64)));
    }

    #[test]
    fn floats_of_all_sizes_are_added_exactly() {
        assert_eq!(sum_of([0.1; 10]).sum(), Ok(Value::Float(1.0)));
        assert_eq!(sum_of([1e300, 1e-300, -1e300]).sum(), Ok(Value::Float(1e-300)));
        let mixed = [Value::Int((1 << 53) + 1), Value::Float(0.5), Value::Int(-(1 << 53))];
        assert_eq!(sum_of(mixed).sum(), Ok(Value::Float(1.5)));
        assert_eq!(sum_of([f64::MAX, f64::MAX]).sum(), Err(SumOverflow));
        assert_eq!(sum_of([f64::MAX, f64::MAX]).average(), Ok(Value::Float(f64::MAX)));
        // The millionths of these do not fit into 64 bits.
        let sum = sum_of(std::iter::repeat_n(999_999_999.99, 10_000)).sum();
        assert_eq!(sum, Ok(Value::Float(9_999_999_999_900.0)));
    }

    #[test]
    fn amounts_from_columns_give_the_sum_of_their_values() {
        for (texts, millionths, scale) in
            [(["1.50", "-2.25"], -750_000, 2), (["1.5", "1.5"], 3_000_000, 1)]
        {
            let mut sum = ExactSum::default();
            sum.add_decimal_texts(2, millionths, scale);
            assert_eq!((sum.sum(), sum.average()), (sum_of(texts).sum(), sum_of(texts).average()));
        }
    }

    #[test]
    fn floats_of_different_sizes_need_memory() {
        assert_eq!(sum_of([1_i64, 2]).heap_bytes() + sum_of([19.99, -0.005]).heap_bytes(), 0);
        let floats = (-300..300).step_by(20).map(|exponent| 10_f64.powi(exponent));
        assert!(sum_of(floats).heap_bytes() >= 30 * 8);
    }

    #[test]
    fn other_values_are_not_numbers() {
        let mut total = ExactSum::default();
        assert!(!total.add(&Value::from("1,5")) && !total.add(&Value::Bool(true)));
        assert_eq!((total.sum(), total.average()), (Ok(Value::Null), Ok(Value::Null)));
    }
}
