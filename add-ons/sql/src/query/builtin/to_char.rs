//! `to_char` for times (PostgreSQL manual, section 9.8). Letters that are not a supported pattern are refused.

use chrono::{Datelike, NaiveDateTime, Timelike};

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::values::Value;

#[derive(Clone, Copy)]
enum FormatField {
    /// A number with so many digits.
    Number(usize, fn(NaiveDateTime) -> u32),
    /// A name in this format of `strftime`, padded to so many characters.
    Name(usize, &'static str),
    /// Its beginning would be read as another pattern.
    Unsupported,
}

/// Longer patterns are before their beginnings.
const FORMAT_FIELDS: [(&str, FormatField); 25] = [
    ("YYYY", FormatField::Number(4, |it| it.year().unsigned_abs())),
    ("YY", FormatField::Number(2, |it| it.year().unsigned_abs() % 100)),
    ("IYYY", FormatField::Number(4, |it| it.iso_week().year().unsigned_abs())),
    ("IW", FormatField::Number(2, |it| it.iso_week().week())),
    ("IDDD", FormatField::Unsupported),
    ("ID", FormatField::Number(1, |it| it.weekday().number_from_monday())),
    ("Q", FormatField::Number(1, |it| it.quarter())),
    ("MONTH", FormatField::Name(9, "%B")),
    ("MON", FormatField::Name(3, "%b")),
    ("MM", FormatField::Number(2, |it| it.month())),
    ("WW", FormatField::Number(2, |it| it.ordinal0() / 7 + 1)),
    ("DAY", FormatField::Name(9, "%A")),
    ("DY", FormatField::Name(3, "%a")),
    ("DDD", FormatField::Number(3, |it| it.ordinal())),
    ("DD", FormatField::Number(2, |it| it.day())),
    ("HH24", FormatField::Number(2, |it| it.hour())),
    ("HH12", FormatField::Number(2, |it| it.hour12().1)),
    ("HH", FormatField::Number(2, |it| it.hour12().1)),
    ("MI", FormatField::Number(2, |it| it.minute())),
    ("SSSS", FormatField::Unsupported),
    ("SS", FormatField::Number(2, |it| it.second())),
    ("MS", FormatField::Number(3, |it| it.nanosecond() / 1_000_000)),
    ("US", FormatField::Number(6, |it| it.nanosecond() / 1000)),
    ("AM", FormatField::Name(2, "%p")),
    ("PM", FormatField::Name(2, "%p")),
];

pub fn to_char(time: NaiveDateTime, pattern: &str) -> SqlResult<Value> {
    let (mut text, mut rest) = (String::new(), pattern);
    while let Some(first) = rest.chars().next() {
        let length = match first {
            '"' => {
                rest[1..].split_once('"').filter(|(it, _)| !it.contains('\\')).map(|(quoted, _)| {
                    text += quoted;
                    quoted.len() + 2
                })
            }
            '\\' | '%' => None,
            _ if first.is_ascii_alphabetic() => write_field(time, rest, &mut text),
            _ => {
                text.push(first);
                Some(first.len_utf8())
            }
        };
        let Some(length) = length else {
            let message = format!(
                "to_char does not support {rest:?} in {pattern:?}; use patterns such as \
                 'YYYY-MM-DD HH24:MI:SS', and put other letters in double quotes"
            );
            return Err(SqlError::new(sqlstate::NOT_SUPPORTED, message));
        };
        rest = &rest[length..];
    }
    Ok(Value::Text(text))
}

/// Writes the part with which `pattern` begins, and returns its length in the pattern.
fn write_field(time: NaiveDateTime, pattern: &str, text: &mut String) -> Option<usize> {
    // The prefix FM removes the padding.
    let fm_prefix_len = if pattern.starts_with("FM") || pattern.starts_with("fm") { 2 } else { 0 };
    let (word, (name, field)) = FORMAT_FIELDS.iter().find_map(|known| {
        let word = pattern.get(fm_prefix_len..fm_prefix_len + known.0.len())?;
        word.eq_ignore_ascii_case(known.0).then_some((word, *known))
    })?;
    let (is_upper, is_lower) = (word == name, word == name.to_ascii_lowercase());
    let padding_width =
        |width| if fm_prefix_len == 0 || matches!(name, "MS" | "US") { width } else { 0 };
    *text += &match field {
        FormatField::Number(width, number) if is_upper || is_lower => {
            format!("{:01$}", number(time), padding_width(width))
        }
        FormatField::Name(width, format) => {
            let formatted = format!("{:1$}", time.format(format).to_string(), padding_width(width));
            let is_capitalised = format != "%p" && word[1..] == name[1..].to_ascii_lowercase();
            match (is_upper, is_lower) {
                (true, _) => formatted.to_ascii_uppercase(),
                (_, true) => formatted.to_ascii_lowercase(),
                _ => is_capitalised.then_some(formatted)?,
            }
        }
        _ => return None,
    };
    Some(fm_prefix_len + name.len())
}
