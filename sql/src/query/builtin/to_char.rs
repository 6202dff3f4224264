//! `to_char` for times (PostgreSQL manual, section 9.8). Letters that are not a supported pattern are refused.

use chrono::{Datelike, NaiveDateTime, Timelike};

use crate::failure::{Failure, Outcome, state};
use crate::values::Value;

#[derive(Clone, Copy)]
enum Part {
    /// A number with so many digits.
    Number(usize, fn(NaiveDateTime) -> u32),
    /// A name in this format of `strftime`, padded to so many characters.
    Name(usize, &'static str),
    /// Its beginning would be read as another pattern.
    Refused,
}

/// Longer patterns are before their beginnings.
const PARTS: [(&str, Part); 25] = [
    ("YYYY", Part::Number(4, |it| it.year().unsigned_abs())),
    ("YY", Part::Number(2, |it| it.year().unsigned_abs() % 100)),
    ("IYYY", Part::Number(4, |it| it.iso_week().year().unsigned_abs())),
    ("IW", Part::Number(2, |it| it.iso_week().week())),
    ("IDDD", Part::Refused),
    ("ID", Part::Number(1, |it| it.weekday().number_from_monday())),
    ("Q", Part::Number(1, |it| it.quarter())),
    ("MONTH", Part::Name(9, "%B")),
    ("MON", Part::Name(3, "%b")),
    ("MM", Part::Number(2, |it| it.month())),
    ("WW", Part::Number(2, |it| it.ordinal0() / 7 + 1)),
    ("DAY", Part::Name(9, "%A")),
    ("DY", Part::Name(3, "%a")),
    ("DDD", Part::Number(3, |it| it.ordinal())),
    ("DD", Part::Number(2, |it| it.day())),
    ("HH24", Part::Number(2, |it| it.hour())),
    ("HH12", Part::Number(2, |it| it.hour12().1)),
    ("HH", Part::Number(2, |it| it.hour12().1)),
    ("MI", Part::Number(2, |it| it.minute())),
    ("SSSS", Part::Refused),
    ("SS", Part::Number(2, |it| it.second())),
    ("MS", Part::Number(3, |it| it.nanosecond() / 1_000_000)),
    ("US", Part::Number(6, |it| it.nanosecond() / 1000)),
    ("AM", Part::Name(2, "%p")),
    ("PM", Part::Name(2, "%p")),
];

pub fn to_char(time: NaiveDateTime, pattern: &str) -> Outcome<Value> {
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
            _ if first.is_ascii_alphabetic() => write_part(time, rest, &mut text),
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
            return Err(Failure::new(state::NOT_SUPPORTED, message));
        };
        rest = &rest[length..];
    }
    Ok(Value::Text(text))
}

/// Writes the part with which `pattern` begins, and returns its length in the pattern.
fn write_part(time: NaiveDateTime, pattern: &str, text: &mut String) -> Option<usize> {
    // The prefix FM removes the padding.
    let start = if pattern.starts_with("FM") || pattern.starts_with("fm") { 2 } else { 0 };
    let (word, (name, part)) = PARTS.iter().find_map(|known| {
        let word = pattern.get(start..start + known.0.len())?;
        word.eq_ignore_ascii_case(known.0).then_some((word, *known))
    })?;
    let (is_upper, is_lower) = (word == name, word == name.to_ascii_lowercase());
    let padded = |width| if start == 0 || matches!(name, "MS" | "US") { width } else { 0 };
    *text += &match part {
        Part::Number(width, number) if is_upper || is_lower => {
            format!("{:01$}", number(time), padded(width))
        }
        Part::Name(width, format) => {
            let shown = format!("{:1$}", time.format(format).to_string(), padded(width));
            let is_capitalised = format != "%p" && word[1..] == name[1..].to_ascii_lowercase();
            match (is_upper, is_lower) {
                (true, _) => shown.to_ascii_uppercase(),
                (_, true) => shown.to_ascii_lowercase(),
                _ => is_capitalised.then_some(shown)?,
            }
        }
        _ => return None,
    };
    Some(start + name.len())
}
