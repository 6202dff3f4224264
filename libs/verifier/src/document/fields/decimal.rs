//! Decimal text, such as `-12.50`: its syntax, its exact order, and its relation to numbers. A float counts as the
//! decimal that it prints as, which is the shortest one that gives the same float.

use std::cmp::Ordering;

use crate::document::Value;
use crate::limits::DECIMAL_TEXT_BYTES_MAX;

/// Every decimal text and every time as text is at least the first of these texts, and below the second.
#[doc(hidden)]
pub const NUMBER_AND_TIME_TEXT_BOUNDS: (&str, &str) = ("+", ":");

/// A buffer for the text of a number.
#[doc(hidden)]
pub type NumberBuffer = [u8; 32];

/// A decimal number of any precision.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Decimal<'a> {
    pub is_negative: bool,
    /// The significant digits, in two parts. They neither begin nor end with 0, so zero has none.
    digit_parts: [&'a [u8]; 2],
    /// The power of ten of the first digit.
    pub first: i32,
    /// The number of decimals as written: 2 for `12.50`.
    pub scale: u16,
}

impl<'a> Decimal<'a> {
    /// Parses an optional sign, digits with an optional point, and an optional exponent. The exponent needs a sign, so
    /// that a hexadecimal name such as `12e345` is not a number.
    pub fn parse(text: &'a str) -> Option<Self> {
        (text.len() <= DECIMAL_TEXT_BYTES_MAX)
            .then(|| Decimal::parse_bytes(text.as_bytes(), false))?
    }

    /// Parses the digits and the exponent of a sum, which may be longer than any decimal text.
    pub fn parse_sum(text: &'a str) -> Option<Self> {
        Decimal::parse_bytes(text.as_bytes(), true)
    }

    /// The decimal of a number or of a decimal text.
    pub fn from_value(value: &'a Value, buffer: &'a mut NumberBuffer) -> Option<Self> {
        let mut rest = &mut buffer[..];
        match value {
            Value::String(text) => return Decimal::parse(text),
            Value::Int(int) => serde_json::to_writer(&mut rest, int).ok()?,
            Value::Float(float) => serde_json::to_writer(&mut rest, float).ok()?,
            _ => return None,
        }
        let length = size_of::<NumberBuffer>() - rest.len();
        Decimal::parse_bytes(&buffer[..length], true)
    }

    /// `is_engine_printed` is true for a text that the engine has printed. Its exponent may be longer, and may have no sign.
    fn parse_bytes(text: &'a [u8], is_engine_printed: bool) -> Option<Self> {
        let (sign, text) = split_sign(text);
        let (integer_part, rest) = split_digits(text);
        let (fraction, rest) = match rest {
            [b'.', rest @ ..] => Some(split_digits(rest))
                .filter(|(fraction_digits, _)| !fraction_digits.is_empty())?,
            _ if integer_part.is_empty() => return None,
            _ => (&[][..], rest),
        };
        let exponent = match rest {
            [] => 0,
            [b'e' | b'E', rest @ ..] => {
                let (sign, rest) = split_sign(rest);
                let (digits, rest) = split_digits(rest);
                let is_valid =
                    is_engine_printed || (sign.is_some() && (1..=3).contains(&digits.len()));
                if !is_valid || !rest.is_empty() {
                    return None;
                }
                let magnitude = digits
                    .iter()
                    .fold(0, |magnitude, digit| magnitude * 10 + i32::from(digit - b'0'));
                if sign == Some(b'-') { -magnitude } else { magnitude }
            }
            _ => return None,
        };
        let scale = u16::try_from(fraction.len() as i32 - exponent).unwrap_or(0);
        let integer_part = trim_leading_zeros(integer_part);
        let significant_fraction =
            if integer_part.is_empty() { trim_leading_zeros(fraction) } else { fraction };
        let first_digit_exponent = exponent + integer_part.len() as i32
            - 1
            - (fraction.len() - significant_fraction.len()) as i32;
        let significant_fraction = trim_trailing_zeros(significant_fraction);
        let parts = [
            if significant_fraction.is_empty() {
                trim_trailing_zeros(integer_part)
            } else {
                integer_part
            },
            significant_fraction,
        ];
        let is_zero = integer_part.is_empty() && significant_fraction.is_empty();
        let first_digit_exponent = if is_zero { 0 } else { first_digit_exponent };
        Some(Decimal {
            is_negative: sign == Some(b'-') && !is_zero,
            digit_parts: parts,
            first: first_digit_exponent,
            scale,
        })
    }

    /// The significant digits, each from 0 to 9.
    pub fn digits(&self) -> impl Iterator<Item = u8> + use<'a> {
        let [integer_part, fraction] = self.digit_parts;
        integer_part.iter().chain(fraction).map(|digit| digit - b'0')
    }

    /// The number of significant digits.
    pub fn precision(&self) -> usize {
        self.digit_parts[0].len() + self.digit_parts[1].len()
    }

    /// The power of ten of the last significant digit.
    pub fn last_digit_exponent(&self) -> i32 {
        self.first + 1 - self.precision() as i32
    }

    /// The order of the two numbers.
    pub fn compare(&self, other: &Decimal<'_>) -> Ordering {
        let magnitude = |it: &Decimal<'_>| (it.precision() > 0, it.first);
        let magnitude_order =
            magnitude(self).cmp(&magnitude(other)).then_with(|| self.digits().cmp(other.digits()));
        match (self.is_negative, other.is_negative) {
            (false, false) => magnitude_order,
            (true, true) => magnitude_order.reverse(),
            (is_negative, is_other_negative) => is_other_negative.cmp(&is_negative),
        }
    }

    /// The text without an exponent, with at least `scale` decimals. Equal numbers have the same text.
    pub fn to_plain_text(&self, scale: u16) -> String {
        let mut text = String::from(if self.is_negative { "-" } else { "" });
        let mut digits = self.digits();
        for power in (self.last_digit_exponent().min(-i32::from(scale))..=self.first.max(0)).rev() {
            if power == -1 {
                text.push('.');
            }
            let digit = if power > self.first { None } else { digits.next() };
            text.push(char::from(b'0' + digit.unwrap_or(0)));
        }
        text
    }

    /// The equal integer, or else the closest float. `None` if it is too large for a float.
    pub fn to_closest_number(&self) -> Option<Value> {
        let text = self.to_plain_text(0);
        let float = || text.parse().ok().filter(|float: &f64| float.is_finite()).map(Value::Float);
        text.parse().ok().map(Value::Int).or_else(float)
    }

    /// The integer or float that prints as this decimal, if there is one.
    pub fn to_exact_number(&self) -> Option<Value> {
        self.to_closest_number().filter(|number| {
            Decimal::from_value(number, &mut NumberBuffer::default())
                .is_some_and(|it| it.compare(self).is_eq())
        })
    }
}

fn split_sign(text: &[u8]) -> (Option<u8>, &[u8]) {
    match text {
        [sign @ (b'+' | b'-'), rest @ ..] => (Some(*sign), rest),
        _ => (None, text),
    }
}

fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

fn trim_leading_zeros(digits: &[u8]) -> &[u8] {
    &digits[digits.iter().take_while(|digit| **digit == b'0').count()..]
}

fn trim_trailing_zeros(digits: &[u8]) -> &[u8] {
    &digits[..digits.len() - digits.iter().rev().take_while(|digit| **digit == b'0').count()]
}
