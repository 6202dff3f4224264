//! The values of a row in a form that does not depend on the types of its columns, which a correction can change.

use blockdb::{Document, Object, Result, Value};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::event_time::DERIVED_TIME_FIELD;
use crate::event_time::lenient_parser::{self, DateOrder, ParsedTime};
use crate::input::{DecimalSeparator, begins_with_date, is_missing_value_marker, number, time};
use crate::spreadsheet::value_to_text;

/// Separates names and values. UTF-8 does not have this byte.
const FIELD_TERMINATOR: u8 = 0xFF;

/// The lengths of `3/4/26`, and of a date with microseconds.
const DATE_TEXT_LENGTHS: std::ops::RangeInclusive<usize> = 6..=26;
/// The letters of a short month, and of `PM`.
const DATE_LETTERS_MAX: usize = 5;

/// Which spellings count as the same value. Each kind includes the earlier ones.
#[derive(Clone, Copy, PartialEq)]
pub enum ValueEquivalence {
    /// `7` and `"7"`, `3/4/26` and `03/04/2026`, or `1200.5` and `"$1,200.50"`. The versions `"1.1"` and `"1.10"` differ.
    Key,
    /// All spellings of a number, and of a missing value.
    Row,
    /// Dates with the same numbers, because a spreadsheet rewrites them.
    EditedRow,
}

/// Hashes of the texts in a row that look like numbers. [`canonical_bytes`] has only their numbers, so that a text can equal a
/// stored number. But two texts such as `$5` and `€5`, or `1.1` and `1.10`, are different.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct NumberTexts {
    names: u32,
    pub values: u32,
}

impl NumberTexts {
    pub fn of(fields: &Object) -> Self {
        let mut texts = NumberTexts::default();
        texts.add(fields);
        texts
    }

    /// Whether two rows with the same canonical bytes have different texts in the same fields.
    pub fn contradicts(self, other: NumberTexts) -> bool {
        self.names == other.names && self.values != other.values
    }

    fn add(&mut self, fields: &Object) {
        let hash = |text: &str, seed: u32| xxh3_64_with_seed(text.as_bytes(), seed.into()) as u32;
        for (name, value) in fields.iter() {
            match value {
                Value::Object(inner) => self.add(inner),
                Value::String(text) if is_number(text.trim()) => {
                    self.names = hash(name, self.names);
                    self.values = hash(text.trim(), self.values);
                }
                _ => {}
            }
        }
    }
}

fn is_number(text: &str) -> bool {
    let amount = number::strip_accounting_notation(text);
    [DecimalSeparator::Point, DecimalSeparator::Comma]
        .into_iter()
        .any(|it| amount.parse(it).is_some())
}

/// The values that a document has in the `fields` of a key.
pub fn key_values(document: &Document, fields: &[String]) -> Result<Object> {
    let mut values = Object::new();
    for field in fields {
        values.extend(document.get(field)?.map(|value| (field.as_str(), value)));
    }
    Ok(values)
}

/// The bytes that are hashed for these fields.
pub fn canonical_bytes(fields: &Object, equivalence: ValueEquivalence) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (name, value) in fields.iter().filter(|(name, _)| *name != DERIVED_TIME_FIELD) {
        let canonical = match value {
            Value::String(text)
                if equivalence != ValueEquivalence::Key
                    && (text.trim().is_empty() || is_missing_value_marker(text.trim())) =>
            {
                continue;
            }
            Value::String(text) => {
                canonical_text(text.trim(), equivalence).unwrap_or_else(|| text.clone())
            }
            Value::Null if equivalence != ValueEquivalence::Key => continue,
            Value::Object(inner) => {
                blockdb::unstable::text::hex(&canonical_bytes(inner, equivalence))
            }
            other => plain_text(other),
        };
        bytes.extend(
            [name.as_bytes(), &[FIELD_TERMINATOR], canonical.as_bytes(), &[FIELD_TERMINATOR]]
                .concat(),
        );
    }
    bytes
}

/// A whole float is written like an integer.
fn plain_text(value: &Value) -> String {
    match value {
        Value::Float(number) => number.to_string(),
        other => value_to_text(other).into_owned(),
    }
}

/// The spelling of a text that could also be stored with another type.
fn canonical_text(text: &str, equivalence: ValueEquivalence) -> Option<String> {
    let amount = number::strip_accounting_notation(text);
    if let Some(parsed_number) =
        amount.parse(DecimalSeparator::Point).or_else(|| amount.parse(DecimalSeparator::Comma))
    {
        return number::value_from_json(&parsed_number.json)
            .filter(|_| parsed_number.has_amount_notation || equivalence != ValueEquivalence::Key)
            .map(|it| plain_text(&it));
    }
    if text.contains(':')
        && let Ok(time) = time::parse(text)
    {
        return Some(time.to_string());
    }
    if equivalence == ValueEquivalence::EditedRow
        && !text.contains(char::is_alphabetic)
        && begins_with_date(text)
    {
        let numbers =
            text.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse::<u64>().ok());
        let mut numbers: Vec<u64> = numbers.map(|it| it % 2000).filter(|it| *it > 0).collect();
        numbers.sort_unstable();
        return Some(format!("{numbers:?}"));
    }
    // In a key, a short text with points could be a version.
    let may_be_date = equivalence != ValueEquivalence::Key
        || text.contains('/')
        || text.split(['.', ' ']).any(|it| it.len() >= "2026".len());
    if may_be_date && let Some([day_first, month_first]) = parse_in_both_orders(text) {
        return Some(format!("{day_first} {month_first}"));
    }
    if matches!(
        text.as_bytes(),
        [b'0'..=b'9', b':', _, _] | [b'0'..=b'9', b':', _, _, b':' | b' ', ..]
    ) && lenient_parser::is_time_of_day(text)
    {
        return Some(format!("0{text}"));
    }
    ["true", "false"].into_iter().find(|it| text.eq_ignore_ascii_case(it)).map(str::to_owned)
}

/// The time in a text if its day is first, and if its month is. Both are equal if it has one reading. Returns `None` if the
/// text has more than a date and a time of day, because the readings would lose that.
pub fn parse_in_both_orders(text: &str) -> Option<[ParsedTime; 2]> {
    let ends_like_time = text.ends_with(|it: char| it.is_ascii_digit() || it == 'M');
    let has_words = || {
        text.bytes().filter(u8::is_ascii_alphabetic).count() > DATE_LETTERS_MAX
            || text.contains(" of ")
    };
    if !DATE_TEXT_LENGTHS.contains(&text.len()) || !ends_like_time || has_words() {
        return None;
    }
    let parse_in_order = |order| {
        let time = lenient_parser::parse(text, Some(order))?;
        let is_plain =
            time.offset_seconds.is_none() && time.time_of_day.is_some() == text.contains(':');
        is_plain.then_some(ParsedTime {
            time_of_day: time.time_of_day.filter(|it| *it != jiff::civil::Time::midnight()),
            ..time
        })
    };
    let [day_first, month_first] = [DateOrder::DayFirst, DateOrder::MonthFirst].map(parse_in_order);
    Some([day_first.or(month_first)?, month_first.or(day_first)?])
}
