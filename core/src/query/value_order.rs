//! The one order of sorts, minima, maxima and groups. Amounts and times are ordered by their meaning, in each notation.
//!
//! ```text
//! null < false < true < texts before "+" < amounts < times < other texts < binary < arrays < objects
//! ```
//!
//! A text keeps its place among the texts that are neither amounts nor times. Equal amounts and times in different
//! notations are ordered by their characters, so only identical texts are equal.
//!
//! A hexadecimal id that begins with a digit is placed among the amounts, by its length and its digits. Some such ids
//! have no letter, and so are amounts. This rule keeps all ids of one length in the order of their characters.
//!
//! Indexes, columns and maps have the *stored order* of [`order`](super::order), in which texts are compared by their
//! bytes. [`Notations`] shows whether both orders agree for the values of a field.

mod notations;
#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::cmp::Ordering;
use std::sync::Arc;

use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, TimeZone};

pub use self::notations::Notations;
use super::decimal::{Decimal, NUMBER_AND_TIME_TEXT_BOUNDS, NumberBuffer};
use super::event_time::{parse_local_time, utc_nanos};
use super::order::{self, tag};
use super::reading::NANOS_PER_SECOND;
use super::{EventTime, Target};
use crate::document::{Timestamp, Value};

// The first bytes of keys. They are between those that the stored order has for `true` and for texts.
const LOW_TEXT_TAG: u8 = 0x14;
const AMOUNT_TAG: u8 = 0x18;
const TIME_TAG: u8 = 0x1c;

/// How the values of one field are compared.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueOrder {
    /// As an index stores them.
    Stored,
    /// Amounts and times by their meaning. Days and times without an offset are in this zone.
    Meaning(TimeZone),
    /// As the event time. Other values count as null.
    EventTime(Arc<EventTime>),
}

/// What a text means for the order.
enum TextKind<'a> {
    /// It begins with a character before `+`, or is empty.
    Low,
    Amount(Decimal<'a>),
    HexId,
    Instant(i128),
    /// A day, or a time without an offset.
    LocalTime(DateTime),
    /// It begins like an amount, but is no amount, id or time.
    OtherNumeric,
    High,
}

impl TextKind<'_> {
    fn of(text: &str) -> TextKind<'_> {
        if text < NUMBER_AND_TIME_TEXT_BOUNDS.0 {
            TextKind::Low
        } else if text >= NUMBER_AND_TIME_TEXT_BOUNDS.1 {
            TextKind::High
        } else if let Some(decimal) = Decimal::parse(text) {
            TextKind::Amount(decimal)
        } else if let Some(nanos) = Timestamp::nanos_of_text(text) {
            TextKind::Instant(nanos)
        } else if let Some(time) = parse_local_time(text) {
            TextKind::LocalTime(time)
        } else if text.len() < i16::MAX as usize && text.bytes().all(|it| it.is_ascii_hexdigit()) {
            TextKind::HexId
        } else {
            TextKind::OtherNumeric
        }
    }
}

/// Whether the place of a text in the order can differ from that of its characters.
pub(super) fn is_numeric_text(text: &str) -> bool {
    (NUMBER_AND_TIME_TEXT_BOUNDS.0..NUMBER_AND_TIME_TEXT_BOUNDS.1).contains(&text)
}

/// Whether a text begins like an amount, but is sorted after all of them, as `10115-1234` and `1.2.3` are.
pub(super) fn is_sorted_apart(text: &str) -> bool {
    matches!(TextKind::of(text), TextKind::OtherNumeric)
}

impl ValueOrder {
    /// The order of `target` in a collection with this event time. Metadata such as `$key` has the stored order.
    pub fn of(target: &Target, event_time: Option<&Arc<EventTime>>) -> Self {
        match event_time {
            _ if target.field().is_none() => ValueOrder::Stored,
            Some(time) if time.sorts_as_time(target) => ValueOrder::EventTime(time.clone()),
            _ => ValueOrder::Meaning(event_time.map_or(TimeZone::UTC, |time| time.local_zone())),
        }
    }

    /// Compares two values.
    pub fn compare(&self, a: &Value, b: &Value) -> Ordering {
        let is_plain = |value: &Value| match value {
            Value::String(text) => !is_numeric_text(text),
            value => value.as_array().is_none(),
        };
        match self {
            ValueOrder::Stored => order::compare(a, b),
            ValueOrder::Meaning(_) if order::same_type(a, b) && is_plain(a) && is_plain(b) => {
                order::compare(a, b)
            }
            _ => self.key(a).cmp(&self.key(b)),
        }
    }

    fn key(&self, value: &Value) -> Vec<u8> {
        let mut key = Vec::with_capacity(64);
        self.encode(value, false, &mut key);
        key
    }

    /// Appends bytes that have this order, or the reverse one. No key is a prefix of another. Keys are never stored.
    pub fn encode(&self, value: &Value, is_descending: bool, out: &mut Vec<u8>) {
        let start = out.len();
        match self {
            ValueOrder::Stored => order::encode(value, false, out),
            ValueOrder::Meaning(zone) => encode_meaning(value, zone, out),
            ValueOrder::EventTime(time) => match time.to_nanos(value) {
                Some(nanos) => encode_time(nanos, out),
                None => out.push(tag::NULL),
            },
        }
        if is_descending {
            order::complement(&mut out[start..]);
        }
    }

    /// Like [`ValueOrder::encode`], ascending, for the first value of `stored`. Removes this value. Returns `None` if it is
    /// malformed.
    pub fn encode_stored(&self, stored: &mut &[u8], out: &mut Vec<u8>) -> Option<()> {
        match stored {
            // Such a text has the same key in both orders.
            [tag::STRING, b':'..=u8::MAX, ..] if !matches!(self, ValueOrder::EventTime(_)) => {
                out.extend_from_slice(stored.split_off(..order::encoded_bytes(stored, false)?)?)
            }
            _ => self.encode(&order::decode(stored, false)?, false, out),
        }
        Some(())
    }
}

/// Each amount and each time is followed by its text, or by the end mark if it is no text.
fn encode_meaning(value: &Value, zone: &TimeZone, out: &mut Vec<u8>) {
    match value {
        Value::String(text) => {
            match TextKind::of(text) {
                TextKind::Low => out.push(LOW_TEXT_TAG),
                TextKind::Amount(decimal) => encode_decimal(&decimal, out),
                TextKind::HexId => {
                    let digits = text.trim_start_matches('0');
                    let exponent = digits.len() as i32 - 1;
                    encode_amount(false, exponent, digits.trim_end_matches('0').bytes(), out);
                }
                TextKind::Instant(nanos) => encode_time(nanos, out),
                TextKind::LocalTime(time) => encode_time(ascending_nanos(time, zone), out),
                TextKind::OtherNumeric | TextKind::High => {}
            }
            order::encode_text(text, false, out);
        }
        Value::Int(_) | Value::Float(_) => {
            // A large float prints with fewer digits than the equal integer.
            let integer = value.as_f64().map(|float| Value::Int(float as i64));
            let number = integer.as_ref().filter(|it| order::compare(it, value).is_eq());
            let mut buffer = NumberBuffer::default();
            match Decimal::from_value(number.unwrap_or(value), &mut buffer) {
                Some(decimal) => encode_decimal(&decimal, out),
                None => out.push(AMOUNT_TAG),
            }
            out.push(tag::END);
        }
        Value::Timestamp(time) => {
            encode_time(time.nanos(), out);
            out.push(tag::END);
        }
        Value::Array(items) => {
            out.push(tag::ARRAY);
            items.iter().for_each(|item| encode_meaning(item, zone, out));
            out.push(tag::END);
        }
        Value::Null | Value::Bool(_) | Value::Binary(_) | Value::Object(_) => {
            order::encode(value, false, out)
        }
    }
}

fn encode_decimal(decimal: &Decimal<'_>, out: &mut Vec<u8>) {
    let exponent = if decimal.precision() == 0 { i32::from(i16::MIN) } else { decimal.first };
    encode_amount(decimal.is_negative, exponent, decimal.digits().map(|digit| b'0' + digit), out);
}

/// `digits` are characters without zeros at either end, and `exponent` is the position of the first one.
fn encode_amount(
    is_negative: bool,
    exponent: i32,
    digits: impl Iterator<Item = u8>,
    out: &mut Vec<u8>,
) {
    out.extend([AMOUNT_TAG, if is_negative { 1 } else { 2 }]);
    let start = out.len();
    out.extend(((exponent - i32::from(i16::MIN)) as u16).to_be_bytes());
    out.extend(digits);
    out.push(tag::END);
    if is_negative {
        order::complement(&mut out[start..]);
    }
}

fn encode_time(nanos: i128, out: &mut Vec<u8>) {
    // All times fit into 80 bits, also after adding this number, which makes them positive.
    const BIAS: i128 = 1 << 79;
    out.push(TIME_TAG);
    out.extend_from_slice(&(nanos + BIAS).to_be_bytes()[6..]);
}

/// The moment of a local time. A later local time is never earlier, so the times that a change of the clocks skips all
/// count as the moment of this change.
fn ascending_nanos(time: DateTime, zone: &TimeZone) -> i128 {
    let at_offset = |offset: jiff::tz::Offset| {
        utc_nanos(time) - i128::from(offset.seconds()) * NANOS_PER_SECOND
    };
    match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Fold { before: offset, .. } => {
            at_offset(offset)
        }
        AmbiguousOffset::Gap { after, .. } => jiff::Timestamp::from_nanosecond(at_offset(after))
            .ok()
            .and_then(|before_change| zone.following(before_change).next())
            .map_or(at_offset(after), |change| change.timestamp().as_nanosecond()),
    }
}
