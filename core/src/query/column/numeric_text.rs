//! Converts between numbers and the amounts and times that documents have as text. A column uses such a number only
//! if it gives the same text again.

use jiff::SignedDuration;
use jiff::civil::DateTime;

use crate::disk::fields::BinaryField;
use crate::document::Timestamp;

/// Amounts are stored in millionths.
pub(in super::super) const MILLIONTHS_PER_UNIT: i64 = 1_000_000;
pub(super) const AMOUNT_DECIMALS_MAX: u8 = 6;
const NANO_DIGITS: u8 = 9;
const DATE_BYTES: usize = "2026-01-31".len();
/// The length of a time without a fraction and a zone.
const DATE_TIME_BYTES: usize = "2026-01-31T12:00:00".len();
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The decimals that so many millionths need.
pub(in super::super) fn decimal_places(millionths: i64) -> u8 {
    significant_digit_count(millionths.unsigned_abs(), AMOUNT_DECIMALS_MAX)
}

/// How many of the last `digits` of a number are left without the zeros at their end.
fn significant_digit_count(mut number: u64, mut digits: u8) -> u8 {
    while digits > 0 && number.is_multiple_of(10) {
        (number, digits) = (number / 10, digits - 1);
    }
    digits
}

/// The text of so many millionths, with at least `digits_min` decimals.
pub(in super::super) fn decimal_text(millionths: i64, digits_min: u8) -> String {
    let mut text = String::with_capacity(24);
    let magnitude = millionths.unsigned_abs();
    let integer_part = magnitude / MILLIONTHS_PER_UNIT as u64;
    text.extend((millionths < 0).then_some('-'));
    push_digits(&mut text, integer_part, integer_part.checked_ilog10().unwrap_or(0) as usize + 1);
    push_fraction(
        &mut text,
        magnitude % MILLIONTHS_PER_UNIT as u64,
        AMOUNT_DECIMALS_MAX,
        digits_min,
    );
    text
}

/// The millionths of a text such as `-12.50`.
pub(super) fn parse_millionths(text: &str) -> Option<i64> {
    let (sign, magnitude) = text.strip_prefix('-').map_or((1, text), |magnitude| (-1, magnitude));
    let (integer_part, rest) = split_digits(magnitude.as_bytes());
    let integer_part = parse_digits(integer_part)?.checked_mul(MILLIONTHS_PER_UNIT)?;
    Some(sign * integer_part.checked_add(parse_fraction(rest, AMOUNT_DECIMALS_MAX)?.0)?)
}

/// How times are written: `2026-01-31`, `2026-01-31 12:00:00` or `2026-01-31T12:00:00.250+01:00`. Their numbers are
/// the nanoseconds since 1970 of the clock that they show, so the zone is only a part of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct TimeNotation {
    /// The character before the hour. 0 for a day without a time.
    separator: u8,
    /// The fewest decimals of the second. Further ones are written unless they are zeros.
    fraction_digits_min: u8,
    /// The end of the text, filled with zeros.
    zone: [u8; 6],
}

impl TimeNotation {
    /// The notation that a text may have.
    pub(super) fn detect(text: &str) -> Option<TimeNotation> {
        let bytes = text.as_bytes();
        let mut zone = [0; 6];
        if bytes.len() == DATE_BYTES {
            return Some(TimeNotation { separator: 0, fraction_digits_min: 0, zone });
        }
        let after_seconds = bytes.get(DATE_TIME_BYTES..)?;
        let zone_text = parse_fraction(after_seconds, NANO_DIGITS)?.1;
        zone.get_mut(..zone_text.len())?.copy_from_slice(zone_text);
        let digits = (after_seconds.len() - zone_text.len()).saturating_sub(1) as u8;
        let is_valid_time = zone_text.is_empty() || Timestamp::nanos_of_text(text).is_some();
        TimeNotation { separator: bytes[DATE_BYTES], fraction_digits_min: digits, zone }
            .filter_valid()
            .filter(|_| is_valid_time)
    }

    pub(super) fn with_fraction_digits_min(self, digits: u8) -> TimeNotation {
        TimeNotation { fraction_digits_min: digits, ..self }
    }

    fn filter_valid(self) -> Option<TimeNotation> {
        let is_known = matches!(self.separator, 0 | b' ' | b'T') && self.zone.is_ascii();
        (is_known && self.fraction_digits_min <= NANO_DIGITS).then_some(self)
    }

    pub(in super::super) fn is_date_only(self) -> bool {
        self.separator == 0
    }

    pub(in super::super) fn has_zone(self) -> bool {
        self.zone[0] != 0
    }

    /// Whether the fraction of a time needs no more than the minimum number of decimals.
    pub(super) fn fits_min_digits(self, nanos: u64) -> bool {
        significant_digit_count(nanos, NANO_DIGITS) <= self.fraction_digits_min
    }

    pub(super) fn parse_nanos(self, text: &str) -> Option<i64> {
        let bytes = text.as_bytes();
        let two_digits = |offset: usize| Some(parse_digits(bytes.get(offset..offset + 2)?)? as i8);
        let clock_field =
            |offset: usize| if self.is_date_only() { Some(0) } else { two_digits(offset) };
        let nanos =
            parse_fraction(bytes.get(DATE_TIME_BYTES..).unwrap_or(&[]), NANO_DIGITS)?.0 as i32;
        let year = parse_digits(bytes.get(..4)?)? as i16;
        let time = DateTime::new(
            year,
            two_digits(5)?,
            two_digits(8)?,
            clock_field(11)?,
            clock_field(14)?,
            clock_field(17)?,
            nanos,
        );
        time.ok()?.duration_since(EPOCH).as_nanos().try_into().ok()
    }

    /// The [`TimeNotation::parse_nanos`] of a text, if [`TimeNotation::format`] gives exactly this text again.
    pub(super) fn parse_exact(self, text: &str) -> Option<i64> {
        let number = self.parse_nanos(text)?;
        // The number has confirmed all digits up to the second.
        let mut layout = *b"0000-00-00T00:00:00";
        layout[DATE_BYTES] = self.separator;
        let layout = if self.is_date_only() { &layout[..DATE_BYTES] } else { &layout[..] };
        let (date_time_text, suffix) = text.as_bytes().split_at_checked(layout.len())?;
        let has_separators = layout
            .iter()
            .zip(date_time_text)
            .all(|(separator, byte)| *separator == b'0' || separator == byte);
        if !has_separators || (self.is_date_only() && !suffix.is_empty()) {
            return None;
        }
        let (nanos, zone) = parse_fraction(suffix, NANO_DIGITS)?;
        let digit_count = usize::from(
            significant_digit_count(nanos as u64, NANO_DIGITS).max(self.fraction_digits_min),
        );
        let fraction_bytes = if digit_count == 0 { 0 } else { 1 + digit_count };
        let expected_zone = self.zone.iter().take_while(|byte| **byte != 0);
        (suffix.len() - zone.len() == fraction_bytes && expected_zone.eq(zone)).then_some(number)
    }

    pub(super) fn format(self, nanos: i64) -> String {
        // Nanoseconds in 64 bits reach from the year 1677 to 2262.
        let time = EPOCH.saturating_add(SignedDuration::from_nanos(nanos));
        let mut text = String::with_capacity(35);
        push_digits(&mut text, time.year() as u64, 4);
        let hour = (self.separator, time.hour());
        let minute = (b':', time.minute());
        let parts = [(b'-', time.month()), (b'-', time.day()), hour, minute, (b':', time.second())];
        for (separator, part) in parts.into_iter().take_while(|(separator, _)| *separator != 0) {
            text.push(separator.into());
            push_digits(&mut text, part as u64, 2);
        }
        push_fraction(
            &mut text,
            time.subsec_nanosecond() as u64,
            NANO_DIGITS,
            self.fraction_digits_min,
        );
        text.extend(self.zone.into_iter().take_while(|byte| *byte != 0).map(char::from));
        text
    }
}

impl BinaryField for TimeNotation {
    fn encode_to(&self, out: &mut Vec<u8>) {
        (self.separator, self.fraction_digits_min, self.zone).encode_to(out);
    }

    fn decode_from(input: &mut &[u8]) -> Option<Self> {
        let (separator, digits, zone) = BinaryField::decode_from(input)?;
        TimeNotation { separator, fraction_digits_min: digits, zone }.filter_valid()
    }
}

fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

fn parse_digits(digits: &[u8]) -> Option<i64> {
    let append_digit = |number: i64, digit: &u8| number * 10 + i64::from(digit - b'0');
    (digits.len() <= 18 && digits.iter().all(u8::is_ascii_digit))
        .then(|| digits.iter().fold(0, append_digit))
}

/// Takes a point and at most `width` digits, if the text begins with a point. Returns them filled to this width,
/// and the rest.
fn parse_fraction(text: &[u8], width: u8) -> Option<(i64, &[u8])> {
    let Some(after_point) = text.strip_prefix(b".") else { return Some((0, text)) };
    let (digits, rest) = split_digits(after_point);
    let padding_digits = usize::from(width).checked_sub(digits.len())?;
    Some((parse_digits(digits)? * 10_i64.pow(padding_digits as u32), rest))
}

/// Appends the last `count` digits of a number. There are at most 20.
#[inline]
fn push_digits(text: &mut String, mut number: u64, count: usize) {
    let mut digits = [0; 20];
    for digit in digits[..count].iter_mut().rev() {
        (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
    }
    digits[..count].iter().for_each(|digit| text.push(char::from(digit & 0x7f)));
}

/// Appends a fraction of `width` digits. Zeros at its end are only written to reach `digits_min` digits.
fn push_fraction(text: &mut String, fraction: u64, width: u8, digits_min: u8) {
    let digit_count = significant_digit_count(fraction, width).max(digits_min);
    if digit_count > 0 {
        text.push('.');
        let end = text.len() + usize::from(digit_count);
        push_digits(text, fraction, width.into());
        text.truncate(end);
        text.extend((width..digit_count).map(|_| '0'));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_exact_if_its_number_gives_the_same_text() {
        let mut texts = vec!["2026-01-31".to_owned()];
        for fraction in ["", ".", ".0", ".5", ".50", ".000", ".123456789", ".1234567890"] {
            for zone in ["", "Z", "+01:00", "Z\0"] {
                texts.push(format!("2026-01-31T12:00:59{fraction}{zone}"));
            }
        }
        let notations: Vec<TimeNotation> =
            texts.iter().filter_map(|it| TimeNotation::detect(it)).collect();
        for text in ["2026-01-31", "1969-12-31T23:59:59.25Z"] {
            for offset in 0..text.len() {
                let changed =
                    |new: &str| format!("{}{new}{}", &text[..offset], &text[offset + 1..]);
                texts.extend(["", " ", "6", "\0"].map(changed));
            }
        }
        for notation in notations {
            for text in &texts {
                let expected =
                    notation.parse_nanos(text).filter(|it| notation.format(*it) == *text);
                assert_eq!(notation.parse_exact(text), expected, "{text:?} in {notation:?}");
            }
        }
    }
}
