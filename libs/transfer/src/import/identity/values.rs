//! The values of a row in a form that does not depend on the types of its columns, which a correction can change.

use blockdb::{Object, Value};

use crate::event_time::DERIVED_FIELD;
use crate::event_time::loose::{self, Order, WrittenTime};
use crate::input::{Decimal, begins_with_date, is_placeholder, number, time};
use crate::spreadsheet::text;

/// Separates names and values. UTF-8 does not have this byte.
const END: u8 = 0xFF;

/// The lengths of `3/4/26`, and of a date with microseconds.
const DATE_BYTES: std::ops::RangeInclusive<usize> = 6..=26;
/// The letters of a short month, and of `PM`.
const DATE_LETTERS_MAX: usize = 5;

/// Which spellings count as the same value. Each kind includes the earlier ones.
#[derive(Clone, Copy, PartialEq)]
pub enum Sameness {
    /// `7` and `"7"`, `3/4/26` and `03/04/2026`, or `1200.5` and `"$1,200.50"`. The versions `"1.1"` and `"1.10"` differ.
    Key,
    /// All spellings of a number, and of a missing value.
    Row,
    /// Dates with the same numbers, because a spreadsheet rewrites them.
    Edited,
}

/// The bytes that are hashed for these fields.
pub fn spell(fields: &Object, sameness: Sameness) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (name, value) in fields.iter().filter(|(name, _)| *name != DERIVED_FIELD) {
        let written = match value {
            Value::String(text)
                if sameness != Sameness::Key
                    && (text.trim().is_empty() || is_placeholder(text.trim())) =>
            {
                continue;
            }
            Value::String(text) => meaning(text.trim(), sameness).unwrap_or_else(|| text.clone()),
            Value::Null if sameness != Sameness::Key => continue,
            Value::Object(inner) => blockdb::hosting::text::hex(&spell(inner, sameness)),
            other => plain(other),
        };
        bytes.extend([name.as_bytes(), &[END], written.as_bytes(), &[END]].concat());
    }
    bytes
}

/// A whole float is written like an integer.
fn plain(value: &Value) -> String {
    match value {
        Value::Float(number) => number.to_string(),
        other => text(other).into_owned(),
    }
}

/// The spelling of a text that could also be stored with another type.
fn meaning(text: &str, sameness: Sameness) -> Option<String> {
    let amount = number::amount(text);
    if let Some(found) = amount.read(Decimal::Point).or_else(|| amount.read(Decimal::Comma)) {
        return number::value(&found.json)
            .filter(|_| found.is_amount || sameness != Sameness::Key)
            .map(|it| plain(&it));
    }
    if text.contains(':')
        && let Ok(time) = time::parse(text)
    {
        return Some(time.to_string());
    }
    if sameness == Sameness::Edited && !text.contains(char::is_alphabetic) && begins_with_date(text)
    {
        let numbers =
            text.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse::<u64>().ok());
        let mut numbers: Vec<u64> = numbers.map(|it| it % 2000).filter(|it| *it > 0).collect();
        numbers.sort_unstable();
        return Some(format!("{numbers:?}"));
    }
    // In a key, a short text with points could be a version.
    let may_be_date = sameness != Sameness::Key
        || text.contains('/')
        || text.split(['.', ' ']).any(|it| it.len() >= "2026".len());
    if may_be_date && let Some([by_day, by_month]) = readings(text) {
        return Some(format!("{by_day} {by_month}"));
    }
    if matches!(
        text.as_bytes(),
        [b'0'..=b'9', b':', _, _] | [b'0'..=b'9', b':', _, _, b':' | b' ', ..]
    ) && loose::is_clock(text)
    {
        return Some(format!("0{text}"));
    }
    ["true", "false"].into_iter().find(|it| text.eq_ignore_ascii_case(it)).map(str::to_owned)
}

/// The time in a text if its day is first, and if its month is. Both are equal if it has one reading. Returns `None` if the
/// text has more than a date and a time of day, because the readings would lose that.
pub fn readings(text: &str) -> Option<[WrittenTime; 2]> {
    let ends_like_time = text.ends_with(|it: char| it.is_ascii_digit() || it == 'M');
    let has_words = || {
        text.bytes().filter(u8::is_ascii_alphabetic).count() > DATE_LETTERS_MAX
            || text.contains(" of ")
    };
    if !DATE_BYTES.contains(&text.len()) || !ends_like_time || has_words() {
        return None;
    }
    let read = |order| {
        let time = loose::read(text, Some(order))?;
        let is_plain = time.offset_seconds.is_none() && time.clock.is_some() == text.contains(':');
        is_plain.then_some(WrittenTime {
            clock: time.clock.filter(|it| *it != jiff::civil::Time::midnight()),
            ..time
        })
    };
    let [by_day, by_month] = [Order::Day, Order::Month].map(read);
    Some([by_day.or(by_month)?, by_month.or(by_day)?])
}
