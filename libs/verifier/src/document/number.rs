//! Finds numbers in JSON text that a document cannot represent: integers beyond 64 bits, and
//! decimals that lose digits as 64-bit floats.
//!
//! A decimal is accepted if the float, printed with the same number of digits, gives the same
//! digits. So every number that a program printed from a float is accepted, however it was rounded
//! or padded, but `12345678901234567.89` is not.
//!
//! Floats always preserve up to 15 significant digits (IEEE 754, DBL_DIG). Therefore the text is
//! only searched if it has a longer number, or one close to zero.

use std::io::Write;

use memchr::{memchr_iter, memchr2};

/// Significant digits that every normal float preserves.
const DIGITS_PRESERVED: usize = 15;
/// Length of the shortest number that may lose a digit: one more digit, and a decimal point.
const LOSSY_BYTES_MIN: usize = DIGITS_PRESERVED + 2;
/// Maximum number of significant digits in the exact decimal expansion of a float.
const EXACT_EXPANSION_DIGITS_MAX: usize = 767;
/// Maximum length of a number quoted in an error message.
const QUOTED_BYTES_MAX: usize = 40;

/// A number that a document cannot represent exactly.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct LossyNumber<'a> {
    /// Its index among the numbers of the text, starting at 0.
    pub index: u64,
    /// Whether it is an integer.
    pub is_integer: bool,
    token: &'a [u8],
}

impl LossyNumber<'_> {
    /// The error message for the number.
    pub fn error_message(&self) -> String {
        let quoted_number =
            String::from_utf8_lossy(&self.token[..self.token.len().min(QUOTED_BYTES_MAX)]);
        if self.is_integer {
            return integer_too_large_message(&quoted_number);
        }
        let value: f64 = parse(self.token).unwrap_or_default();
        format!(
            "a 64-bit float does not keep the digits of {quoted_number}, it would become {value:?}; write it \
             as a string, or as an integer in minor units such as cents"
        )
    }
}

/// The error message for the integer `quoted_number`.
pub(super) fn integer_too_large_message(quoted_number: &str) -> String {
    format!("an integer beyond 64 bits signed, found {quoted_number}; write it as a string")
}

/// Whether `text`, which must be valid JSON, may contain a number that a document cannot represent.
/// Nearly always false, after reading only every 16th byte. `has_zero_or_subnormal` must be true if a zero or
/// subnormal float was read.
pub(super) fn may_lose_digits(text: &[u8], has_zero_or_subnormal: bool) -> bool {
    (has_zero_or_subnormal && has_small_exponent(text)) || has_long_lossy_number(text)
}

/// All numbers of `text`, which must be valid JSON, that a document cannot represent.
pub(super) fn lossy_numbers(text: &[u8]) -> impl Iterator<Item = LossyNumber<'_>> {
    let mut offset = 0;
    let mut index = 0;
    std::iter::from_fn(move || {
        while let Some(byte) = text.get(offset) {
            match byte {
                b'"' => offset = string_end(text, offset),
                b'-' | b'0'..=b'9' => {
                    let token = number_token_at(text, offset);
                    offset += token.len();
                    index += 1;
                    if !is_representable(token) {
                        let is_integer = is_integer(token);
                        return Some(LossyNumber { index: index - 1, is_integer, token });
                    }
                }
                _ => offset += 1,
            }
        }
        None
    })
}

/// Searches for a long number that loses digits. This may also find digits inside strings; the
/// exact search by [`lossy_numbers`] then finds nothing.
fn has_long_lossy_number(text: &[u8]) -> bool {
    let mut offset = LOSSY_BYTES_MIN - 2;
    while let Some(byte) = text.get(offset) {
        let mut end = offset;
        if is_number_byte(byte) {
            let preceding_len =
                text[..offset].iter().rev().take_while(|byte| is_number_byte(byte)).count();
            let token = number_token_at(text, offset - preceding_len);
            end = offset - preceding_len + token.len();
            let is_in_string = text[..offset - preceding_len].ends_with(b"\"");
            if token.len() >= LOSSY_BYTES_MIN && !is_in_string && !is_representable(token) {
                return true;
            }
        }
        offset = end + LOSSY_BYTES_MIN - 1;
    }
    false
}

/// Whether the text has a negative exponent with three digits. Without one, a float can only be
/// zero or subnormal if the number is zero or long, and long numbers are found separately.
fn has_small_exponent(text: &[u8]) -> bool {
    memchr_iter(b'-', text).any(|offset| {
        let digits = text.get(offset + 1..offset + 4);
        matches!(text[..offset].last(), Some(b'e' | b'E'))
            && digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_digit))
    })
}

fn number_token_at(text: &[u8], start: usize) -> &[u8] {
    let length = text[start..].iter().take_while(|byte| is_number_byte(byte)).count();
    &text[start..start + length]
}

fn is_number_byte(byte: &u8) -> bool {
    matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E')
}

fn is_integer(token: &[u8]) -> bool {
    token.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'-'))
}

/// The offset after the string that starts at `start`.
fn string_end(text: &[u8], start: usize) -> usize {
    let mut offset = start + 1;
    while let Some(distance) = text.get(offset..).and_then(|rest| memchr2(b'"', b'\\', rest)) {
        offset += distance;
        if text[offset] == b'"' {
            return offset + 1;
        }
        offset += 2;
    }
    text.len()
}

fn parse<T: std::str::FromStr>(token: &[u8]) -> Option<T> {
    std::str::from_utf8(token).ok()?.parse().ok()
}

/// Whether a document can represent the number. False if `token` is not a number.
fn is_representable(token: &[u8]) -> bool {
    if is_integer(token) {
        return parse::<i64>(token).is_some();
    }
    match (Decimal::parse(token), parse::<f64>(token)) {
        (Some(decimal), Some(value)) => decimal.round_trips(value),
        _ => false,
    }
}

/// The absolute value of a decimal: its significant digits, without leading and trailing zeros.
struct Decimal<'a> {
    integer_part: &'a [u8],
    fraction: &'a [u8],
    /// The power of ten of the first digit.
    exponent: i64,
}

impl<'a> Decimal<'a> {
    fn parse(token: &'a [u8]) -> Option<Self> {
        let token = token.strip_prefix(b"-").unwrap_or(token);
        let end = token.iter().position(|byte| matches!(byte, b'e' | b'E')).unwrap_or(token.len());
        let exponent = match token.get(end + 1..) {
            // If the exponent exceeds 64 bits, the float is zero, or the parser has already refused
            // the number.
            Some(text) => parse(text).unwrap_or(i64::MIN / 2),
            None => 0,
        };
        let mantissa = &token[..end];
        let point_offset = mantissa.iter().position(|byte| *byte == b'.').unwrap_or(end);
        let mut integer_part = &mantissa[..point_offset];
        let mut fraction = mantissa.get(point_offset + 1..).unwrap_or_default();
        if !integer_part.iter().chain(fraction).all(u8::is_ascii_digit) {
            return None;
        }
        integer_part = trim_leading_zeros(integer_part);
        let first_digit_exponent = match integer_part.len() {
            0 => {
                let untrimmed_len = fraction.len();
                fraction = trim_leading_zeros(fraction);
                -1 - (untrimmed_len - fraction.len()) as i64
            }
            digits => digits as i64 - 1,
        };
        fraction = trim_trailing_zeros(fraction);
        if fraction.is_empty() {
            integer_part = trim_trailing_zeros(integer_part);
        }
        Some(Decimal {
            integer_part,
            fraction,
            exponent: exponent.saturating_add(first_digit_exponent),
        })
    }

    fn digit_count(&self) -> usize {
        self.integer_part.len() + self.fraction.len()
    }

    fn digits(&self) -> impl Iterator<Item = &u8> {
        self.integer_part.iter().chain(self.fraction)
    }

    fn has_same_digits(&self, text: &[u8]) -> bool {
        Decimal::parse(text).is_some_and(|other| {
            (self.exponent, self.digit_count()) == (other.exponent, other.digit_count())
                && self.digits().eq(other.digits())
        })
    }

    /// Whether `value`, the nearest float, gives the same digits.
    fn round_trips(&self, value: f64) -> bool {
        let length = self.digit_count();
        if length == 0 || (length <= DIGITS_PRESERVED && value.abs() >= f64::MIN_POSITIVE) {
            return true;
        }
        // The shortest digits that identify the float. Most programs print these, and so does
        // BlockDB.
        let mut shortest = [0; 32];
        let mut rest = &mut shortest[..];
        let is_formatted = write!(rest, "{value:e}").is_ok();
        let unused_bytes = rest.len();
        if is_formatted && self.has_same_digits(&shortest[..shortest.len() - unused_bytes]) {
            return true;
        }
        // After its last digit the exact expansion of a float has only zeros, while this decimal
        // ends with a non-zero digit.
        length <= EXACT_EXPANSION_DIGITS_MAX
            && (self.has_same_digits(format!("{value:.*e}", length - 1).as_bytes())
                || self.is_tie(value))
    }

    /// Whether `value` is exactly halfway between this decimal and its neighbour. In this case
    /// printf rounds to even, but JavaScript's `toFixed` rounds up.
    fn is_tie(&self, value: f64) -> bool {
        let exact = format!("{value:.*e}", EXACT_EXPANSION_DIGITS_MAX);
        let Some(exact) = Decimal::parse(exact.as_bytes()) else { return false };
        let mut digits: Vec<u8> = exact.digits().copied().collect();
        if digits.len() != self.digit_count() + 1 || digits.pop() != Some(b'5') {
            return false;
        }
        if exact.exponent == self.exponent && self.digits().eq(&digits) {
            return true;
        }
        let mut exponent = exact.exponent;
        match digits.iter().rposition(|digit| *digit != b'9') {
            Some(last) => {
                digits[last] += 1;
                digits[last + 1..].fill(b'0');
            }
            None => {
                digits = vec![b'1'];
                exponent += 1;
            }
        }
        exponent == self.exponent && self.digits().eq(trim_trailing_zeros(&digits))
    }
}

fn trim_leading_zeros(digits: &[u8]) -> &[u8] {
    &digits[digits.iter().take_while(|digit| **digit == b'0').count()..]
}

fn trim_trailing_zeros(digits: &[u8]) -> &[u8] {
    &digits[..digits.len() - digits.iter().rev().take_while(|digit| **digit == b'0').count()]
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_decimal_is_kept_if_its_float_printed_alike_gives_the_same_digits() {
        let representable = [
            "0.1",
            "12.5",
            "12.50",
            "12.500000000000000000000",
            "0.0",
            "-0.0",
            "0e999",
            "0.000e-999",
            "1e300",
            "1E+20",
            "1.0E20",
            "5e-324",
            "2.2250738585072014e-308",
            "1.7976931348623157e308",
            "0.30000000000000004",
            "0.1000000000000000055511151231257827",
            "0.10000000000000000555",
            "9007199254740992.0",
            "123456789012345680000.0",
            "123456789012345683968.0",
            "1e23",
            "99999999999999991611392.000000",
            "0.000000000000000000000000000000012345",
            "1125899906842624.2",
            "1125899906842624.3",
            "33.33333333333333",
        ];
        let lossy = [
            "12345678901234567.89",
            "9007199254740993.01",
            "9007199254740993.0",
            "1e-400",
            "99999999999999999999.99",
            "0.1000000000000000055",
            "1.2e-323",
            "1e-99999999999999999999",
            "123456789012345678901e-3",
            "2.2250738585072011e-308",
            "1125899906842624.4",
        ];
        for text in representable {
            assert!(is_representable(text.as_bytes()), "{text}");
            assert!(is_representable(format!("-{text}").replace("--", "-").as_bytes()), "-{text}");
        }
        for text in lossy {
            assert!(!is_representable(text.as_bytes()), "{text}");
            assert!(!is_representable(format!("-{text}").as_bytes()), "-{text}");
        }
    }

    #[test]
    fn long_digits_in_strings_are_not_treated_as_numbers() {
        let text = br#"{"a":"1 \" 12345678901234567.89","b":"99999999999999999999","c":[1,2.5]}"#;
        assert_eq!(lossy_numbers(text).count(), 0);
        assert!(!may_lose_digits(br#"{"card":"99999999999999999999"}"#, true));
        let text = br#"{"a\\":"x","b":[1,0.5,12345678901234567.89]}"#;
        assert!(may_lose_digits(text, false));
        assert_eq!(lossy_numbers(text).map(|loss| loss.index).collect::<Vec<_>>(), [2]);
    }

    proptest! {
        #[test]
        fn every_printed_form_of_a_float_keeps_its_digits(bits in any::<u64>(), places in 0_usize..40) {
            let value = f64::from_bits(bits);
            prop_assume!(value.is_finite());
            for text in [
                format!("{value:?}"),
                format!("{value:e}"),
                format!("{value:.17}"),
                format!("{value:.16e}"),
                format!("{value:.*}", places + 1),
                format!("{value:.*e}", places),
            ] {
                // With fewer digits the text may denote another float, which must preserve it as
                // well.
                prop_assert!(is_representable(text.as_bytes()) || is_integer(text.as_bytes()), "{}", text);
            }
        }

        #[test]
        fn a_number_that_loses_digits_is_found_at_any_position(before in 0_usize..40, after in 0_usize..40) {
            let text = format!("{{{}\"n\":1234567890123456.78{}}}", " ".repeat(before), " ".repeat(after));
            prop_assert!(may_lose_digits(text.as_bytes(), false), "{}", text);
            let text = format!("[{}1e-400]", " ".repeat(before));
            prop_assert!(may_lose_digits(text.as_bytes(), true) && !may_lose_digits(text.as_bytes(), false));
        }
    }
}
