//! Converts between numbers and the amounts and times that documents have as text. A column uses such a number only
//! if it gives the same text again.

use jiff::SignedDuration;
use jiff::civil::DateTime;

use crate::disk::fields::Field;
use crate::document::Timestamp;

/// Amounts are stored in millionths.
pub(in super::super) const MILLION: i64 = 1_000_000;
pub(super) const AMOUNT_DIGITS: u8 = 6;
const NANO_DIGITS: u8 = 9;
const DAY_BYTES: usize = "2026-01-31".len();
/// The length of a time without a fraction and a zone.
pub(super) const SECOND_BYTES: usize = "2026-01-31T12:00:00".len();
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The decimals that so many millionths need.
pub(in super::super) fn decimals(millionths: i64) -> u8 {
    needed_digits(millionths.unsigned_abs(), AMOUNT_DIGITS)
}

/// How many of the last `digits` of a number are left without the zeros at their end.
fn needed_digits(mut number: u64, mut digits: u8) -> u8 {
    while digits > 0 && number.is_multiple_of(10) {
        (number, digits) = (number / 10, digits - 1);
    }
    digits
}

/// The text of so many millionths, with at least `fewest` decimals.
pub(in super::super) fn decimal_text(millionths: i64, fewest: u8) -> String {
    let mut text = String::with_capacity(24);
    let size = millionths.unsigned_abs();
    let whole = size / MILLION as u64;
    text.extend((millionths < 0).then_some('-'));
    push_digits(&mut text, whole, whole.checked_ilog10().unwrap_or(0) as usize + 1);
    push_fraction(&mut text, size % MILLION as u64, AMOUNT_DIGITS, fewest);
    text
}

/// The millionths of a text such as `-12.50`.
pub(super) fn millionths(text: &str) -> Option<i64> {
    let (sign, size) = text.strip_prefix('-').map_or((1, text), |size| (-1, size));
    let (whole, rest) = split_digits(size.as_bytes());
    let whole = number(whole)?.checked_mul(MILLION)?;
    Some(sign * whole.checked_add(fraction(rest, AMOUNT_DIGITS)?.0)?)
}

/// How times are written: `2026-01-31`, `2026-01-31 12:00:00` or `2026-01-31T12:00:00.250+01:00`. Their numbers are
/// the nanoseconds since 1970 of the clock that they show, so the zone is only a part of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct Notation {
    /// The character before the hour. 0 for a day without a time.
    separator: u8,
    /// The fewest decimals of the second. Further ones are written unless they are zeros.
    digits: u8,
    /// The end of the text, filled with zeros.
    zone: [u8; 6],
}

impl Notation {
    /// The notation that a text may have.
    pub(super) fn of(text: &str) -> Option<Notation> {
        let bytes = text.as_bytes();
        let mut zone = [0; 6];
        if bytes.len() == DAY_BYTES {
            return Some(Notation { separator: 0, digits: 0, zone });
        }
        let after_seconds = bytes.get(SECOND_BYTES..)?;
        let end = fraction(after_seconds, NANO_DIGITS)?.1;
        zone.get_mut(..end.len())?.copy_from_slice(end);
        let digits = (after_seconds.len() - end.len()).saturating_sub(1) as u8;
        let is_time = end.is_empty() || Timestamp::nanos_of_text(text).is_some();
        Notation { separator: bytes[DAY_BYTES], digits, zone }.checked().filter(|_| is_time)
    }

    /// The notation of RFC 3339, with `Z` or an offset.
    pub(super) fn of_rfc_3339(digits: u8, offset_minutes: Option<i16>) -> Option<Notation> {
        let zone = offset_minutes.map_or("Z".to_owned(), |offset| {
            let sign = if offset < 0 { '-' } else { '+' };
            let size = offset.unsigned_abs();
            format!("{sign}{:02}:{:02}", size / 60, size % 60)
        });
        Notation::of(&format!("1970-01-01T00:00:00{zone}"))?.with_digits(digits).checked()
    }

    pub(super) fn with_digits(self, digits: u8) -> Notation {
        Notation { digits, ..self }
    }

    fn checked(self) -> Option<Notation> {
        let is_known = matches!(self.separator, 0 | b' ' | b'T') && self.zone.is_ascii();
        (is_known && self.digits <= NANO_DIGITS).then_some(self)
    }

    pub(in super::super) fn is_day(self) -> bool {
        self.separator == 0
    }

    pub(in super::super) fn has_zone(self) -> bool {
        self.zone[0] != 0
    }

    /// Whether the fraction of a time needs no more than the minimum number of decimals.
    pub(super) fn has_fewest_digits(self, nanos: u64) -> bool {
        needed_digits(nanos, NANO_DIGITS) <= self.digits
    }

    pub(super) fn number(self, text: &str) -> Option<i64> {
        let bytes = text.as_bytes();
        let two = |at: usize| Some(number(bytes.get(at..at + 2)?)? as i8);
        let clock = |at: usize| if self.is_day() { Some(0) } else { two(at) };
        let nanos = fraction(bytes.get(SECOND_BYTES..).unwrap_or(&[]), NANO_DIGITS)?.0 as i32;
        let year = number(bytes.get(..4)?)? as i16;
        let time = DateTime::new(year, two(5)?, two(8)?, clock(11)?, clock(14)?, clock(17)?, nanos);
        time.ok()?.duration_since(EPOCH).as_nanos().try_into().ok()
    }

    /// The [`Notation::number`] of a text, if [`Notation::text`] gives exactly this text again.
    pub(super) fn exact_number(self, text: &str) -> Option<i64> {
        let number = self.number(text)?;
        // The number has confirmed all digits up to the second.
        let mut layout = *b"0000-00-00T00:00:00";
        layout[DAY_BYTES] = self.separator;
        let layout = if self.is_day() { &layout[..DAY_BYTES] } else { &layout[..] };
        let (start, end) = text.as_bytes().split_at_checked(layout.len())?;
        let has_marks = layout.iter().zip(start).all(|(mark, byte)| *mark == b'0' || mark == byte);
        if !has_marks || (self.is_day() && !end.is_empty()) {
            return None;
        }
        let (nanos, zone) = fraction(end, NANO_DIGITS)?;
        let shown = usize::from(needed_digits(nanos as u64, NANO_DIGITS).max(self.digits));
        let fraction_bytes = if shown == 0 { 0 } else { 1 + shown };
        let own_zone = self.zone.iter().take_while(|byte| **byte != 0);
        (end.len() - zone.len() == fraction_bytes && own_zone.eq(zone)).then_some(number)
    }

    pub(super) fn text(self, nanos: i64) -> String {
        // Nanoseconds in 64 bits reach from the year 1677 to 2262.
        let time = EPOCH.saturating_add(SignedDuration::from_nanos(nanos));
        let mut text = String::with_capacity(35);
        push_digits(&mut text, time.year() as u64, 4);
        let hour = (self.separator, time.hour());
        let minute = (b':', time.minute());
        let parts = [(b'-', time.month()), (b'-', time.day()), hour, minute, (b':', time.second())];
        for (mark, part) in parts.into_iter().take_while(|(mark, _)| *mark != 0) {
            text.push(mark.into());
            push_digits(&mut text, part as u64, 2);
        }
        push_fraction(&mut text, time.subsec_nanosecond() as u64, NANO_DIGITS, self.digits);
        text.extend(self.zone.into_iter().take_while(|byte| *byte != 0).map(char::from));
        text
    }
}

impl Field for Notation {
    fn put(&self, out: &mut Vec<u8>) {
        (self.separator, self.digits, self.zone).put(out);
    }

    fn take(from: &mut &[u8]) -> Option<Self> {
        let (separator, digits, zone) = Field::take(from)?;
        Notation { separator, digits, zone }.checked()
    }
}

fn split_digits(text: &[u8]) -> (&[u8], &[u8]) {
    text.split_at(text.iter().take_while(|byte| byte.is_ascii_digit()).count())
}

fn number(digits: &[u8]) -> Option<i64> {
    let add = |number: i64, digit: &u8| number * 10 + i64::from(digit - b'0');
    (digits.len() <= 18 && digits.iter().all(u8::is_ascii_digit))
        .then(|| digits.iter().fold(0, add))
}

/// Takes a point and at most `width` digits, if the text begins with a point. Returns them filled to this width,
/// and the rest.
fn fraction(text: &[u8], width: u8) -> Option<(i64, &[u8])> {
    let Some(after_point) = text.strip_prefix(b".") else { return Some((0, text)) };
    let (digits, rest) = split_digits(after_point);
    let missing = usize::from(width).checked_sub(digits.len())?;
    Some((number(digits)? * 10_i64.pow(missing as u32), rest))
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

/// Appends a fraction of `width` digits. Zeros at its end are only written to reach `fewest` digits.
fn push_fraction(text: &mut String, fraction: u64, width: u8, fewest: u8) {
    let shown = needed_digits(fraction, width).max(fewest);
    if shown > 0 {
        text.push('.');
        let end = text.len() + usize::from(shown);
        push_digits(text, fraction, width.into());
        text.truncate(end);
        text.extend((width..shown).map(|_| '0'));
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
        let notations: Vec<Notation> = texts.iter().filter_map(|it| Notation::of(it)).collect();
        for text in ["2026-01-31", "1969-12-31T23:59:59.25Z"] {
            for at in 0..text.len() {
                let changed = |new: &str| format!("{}{new}{}", &text[..at], &text[at + 1..]);
                texts.extend(["", " ", "6", "\0"].map(changed));
            }
        }
        for notation in notations {
            for text in &texts {
                let expected = notation.number(text).filter(|it| notation.text(*it) == *text);
                assert_eq!(notation.exact_number(text), expected, "{text:?} in {notation:?}");
            }
        }
    }
}
