//! Exact decimal numbers. Each result has as many decimals as in PostgreSQL (`src/backend/utils/adt/numeric.c`).

use std::fmt;

use num_bigint::{BigInt, Sign};

use crate::failure::SqlResult;
use crate::limits::NUMERIC_DIGITS_MAX;
use crate::values::{ValueType, division_by_zero_error, invalid_text_error, out_of_range_error};

/// The significant digits that a quotient or a root has at least.
const SIGNIFICANT_DIGITS_MIN: i64 = 16;

/// `digits` divided by ten to the power of `scale`.
#[derive(Clone, Debug, Default)]
pub struct Numeric {
    digits: BigInt,
    scale: u32,
}

fn power_of_ten(exponent: u32) -> BigInt {
    BigInt::from(10).pow(exponent)
}

/// The nearest integer to the quotient. Halves are rounded away from zero.
fn rounded_quotient(dividend: &BigInt, divisor: &BigInt) -> BigInt {
    let (abs_dividend, abs_divisor) = (dividend.magnitude(), divisor.magnitude());
    BigInt::from_biguint(
        dividend.sign() * divisor.sign(),
        (abs_dividend * 2_u32 + abs_divisor) / (abs_divisor * 2_u32),
    )
}

impl Numeric {
    pub fn new(digits: impl Into<BigInt>, scale: u32) -> Numeric {
        Numeric { digits: digits.into(), scale }
    }

    /// Reads digits with an optional sign, point and exponent.
    pub fn parse(text: &str) -> SqlResult<Numeric> {
        let invalid_error = || invalid_text_error(text, ValueType::Numeric, "-12.50");
        let number = text.trim_ascii();
        let (number, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let exponent = i64::from(exponent.parse::<i32>().map_err(|_| invalid_error())?);
        let unsigned = number.strip_prefix(['+', '-']).unwrap_or(number);
        let (integer_part, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        let digits = [integer_part, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(invalid_error());
        }
        let scale = fraction.len() as i64 - exponent;
        if digits.len() > 3 * NUMERIC_DIGITS_MAX as usize || scale.abs() > NUMERIC_DIGITS_MAX.into()
        {
            return Err(out_of_range_error(ValueType::Numeric));
        }
        let digits: BigInt = digits.parse().map_err(|_| invalid_error())?;
        Ok(Numeric::from_signed_scale(
            if number.starts_with('-') { -digits } else { digits },
            scale,
        ))
    }

    /// The decimal that a float prints as.
    pub fn from_float(number: f64) -> SqlResult<Numeric> {
        Numeric::parse(&format!("{number:e}"))
    }

    /// A negative scale adds zeros.
    fn from_signed_scale(digits: BigInt, scale: i64) -> Numeric {
        match u32::try_from(scale) {
            Ok(scale) => Numeric { digits, scale },
            Err(_) => {
                Numeric { digits: digits * power_of_ten(scale.unsigned_abs() as u32), scale: 0 }
            }
        }
    }

    pub fn is_in_range(&self) -> bool {
        // A digit has less than 3.4 bits.
        self.scale <= NUMERIC_DIGITS_MAX && self.digits.bits() <= u64::from(NUMERIC_DIGITS_MAX) * 7
    }

    pub fn scale(&self) -> u32 {
        self.scale
    }

    /// -1, 0 or 1.
    pub fn signum(&self) -> i64 {
        match self.digits.sign() {
            Sign::Minus => -1,
            Sign::NoSign => 0,
            Sign::Plus => 1,
        }
    }

    /// The digits without zeros at either end, and the power of ten of the first one.
    pub fn significant_digits(&self) -> (String, i64) {
        let digits = self.digits.magnitude().to_string();
        let exponent = digits.len() as i64 - 1 - i64::from(self.scale);
        (digits.trim_end_matches('0').to_owned(), exponent)
    }

    /// The digits in base 10,000 without zeros at either end, and the power of 10,000 of the first one.
    pub fn base_10000_digits(&self) -> (Vec<i16>, i64) {
        let (digits, exponent) = self.significant_digits();
        if digits.is_empty() {
            return (Vec::new(), 0);
        }
        let mut padded_digits = vec![0; 3 - exponent.rem_euclid(4) as usize];
        padded_digits.extend(digits.bytes().map(|digit| i16::from(digit - b'0')));
        padded_digits.resize(padded_digits.len().next_multiple_of(4), 0);
        let group = |four: &[i16]| four.iter().fold(0, |sum, digit| sum * 10 + digit);
        (padded_digits.chunks(4).map(group).collect(), exponent.div_euclid(4))
    }

    /// The digits of both numbers with the larger scale, and this scale.
    fn align_scales(&self, other: &Numeric) -> (BigInt, BigInt, u32) {
        let scale = self.scale.max(other.scale);
        let digits = |it: &Numeric| &it.digits * power_of_ten(scale - it.scale);
        (digits(self), digits(other), scale)
    }

    pub fn plus(&self, other: &Numeric) -> Numeric {
        let (left, right, scale) = self.align_scales(other);
        Numeric::new(left + right, scale)
    }

    pub fn minus(&self, other: &Numeric) -> Numeric {
        self.plus(&other.negated())
    }

    pub fn negated(&self) -> Numeric {
        Numeric::new(-&self.digits, self.scale)
    }

    pub fn abs(&self) -> Numeric {
        Numeric::new(self.digits.magnitude().clone(), self.scale)
    }

    pub fn times(&self, other: &Numeric) -> Numeric {
        Numeric::new(&self.digits * &other.digits, self.scale + other.scale)
    }

    /// The quotient, with the decimals of PostgreSQL's `select_div_scale`.
    pub fn divided_by(&self, divisor: &Numeric) -> SqlResult<Numeric> {
        if divisor.signum() == 0 {
            return Err(division_by_zero_error());
        }
        let ((dividend_digits, dividend_weight), (divisor_digits, divisor_weight)) =
            (self.base_10000_digits(), divisor.base_10000_digits());
        let weight = dividend_weight
            - divisor_weight
            - i64::from(dividend_digits.first() <= divisor_digits.first());
        let scale = (SIGNIFICANT_DIGITS_MIN - 4 * weight).max(self.scale.max(divisor.scale).into());
        let scale = scale.min(NUMERIC_DIGITS_MAX.into()) as u32;
        let (dividend, divisor, _) = self.align_scales(divisor);
        Ok(Numeric::new(rounded_quotient(&(dividend * power_of_ten(scale)), &divisor), scale))
    }

    /// The remainder, which has the sign of `self`.
    pub fn modulo(&self, divisor: &Numeric) -> SqlResult<Numeric> {
        let (left, right, scale) = self.align_scales(divisor);
        if divisor.signum() == 0 {
            Err(division_by_zero_error())
        } else {
            Ok(Numeric::new(left % right, scale))
        }
    }

    /// The decimals of `sqrt` of this number.
    pub fn sqrt_scale(&self) -> u32 {
        let digits_before_point = (self.base_10000_digits().1 + 1) * 2 - 1;
        (SIGNIFICANT_DIGITS_MIN - digits_before_point).max(self.scale.into()) as u32
    }

    /// The square root of the absolute value. `scale` is at least that of `self`.
    pub fn sqrt(&self, scale: u32) -> Numeric {
        let square = self.abs().digits * power_of_ten(2 * (scale + 1) - self.scale);
        Numeric::new(square.sqrt(), scale + 1).round(scale.into())
    }

    /// Rounds to so many decimals, or to tens, hundreds and so on if they are negative.
    pub fn round(&self, decimals: i64) -> Numeric {
        self.rescaled(decimals, rounded_quotient)
    }

    pub fn truncate(&self, decimals: i64) -> Numeric {
        self.rescaled(decimals, |digits, unit| digits / unit)
    }

    pub fn floor(&self) -> Numeric {
        let integer_part = self.truncate(0);
        if self.minus(&integer_part).signum() < 0 {
            integer_part.minus(&Numeric::new(1, 0))
        } else {
            integer_part
        }
    }

    fn rescaled(&self, decimals: i64, divide: fn(&BigInt, &BigInt) -> BigInt) -> Numeric {
        // Beyond this limit, the result is zero or out of range.
        let limit = 3 * i64::from(NUMERIC_DIGITS_MAX);
        let decimals = decimals.clamp(-limit, limit);
        let added_decimals = decimals - i64::from(self.scale);
        let unit = power_of_ten(added_decimals.unsigned_abs() as u32);
        let digits =
            if added_decimals < 0 { divide(&self.digits, &unit) } else { &self.digits * unit };
        Numeric::from_signed_scale(digits, decimals)
    }

    pub fn to_integer(&self) -> SqlResult<i64> {
        i64::try_from(self.round(0).digits).map_err(|_| out_of_range_error(ValueType::Bigint))
    }

    /// The nearest float, which can be infinite.
    pub fn to_float(&self) -> f64 {
        format!("{}e-{}", self.digits, self.scale)
            .parse()
            .expect("digits and an exponent are a float")
    }
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, scale) = (if self.signum() < 0 { "-" } else { "" }, self.scale as usize);
        let digits = format!("{:0width$}", self.digits.magnitude(), width = scale + 1);
        let (integer_part, fraction) = digits.split_at(digits.len() - scale);
        write!(f, "{sign}{integer_part}{}{fraction}", if scale > 0 { "." } else { "" })
    }
}
