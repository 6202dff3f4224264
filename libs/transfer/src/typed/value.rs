//! The meaning of one typed value. People bring the habits of other products, so a value that would silently find
//! something else gets its usual meaning, an error or a hint.

use std::net::IpAddr;

use blockdb::hosting::collections::{Phrase, QUOTES, Target, WORDS_OPERATOR};
use blockdb::{Document, Error, Object, Result, Timestamp, Value};

use super::{joined, one};
use crate::input::{Decimal, number};

/// The filter for `word` after a field and an operator of filters.
pub(super) fn condition(field: &str, operator: &str, word: &str) -> Result<Object> {
    // Notes about types advise operands such as {"$decimal":"12.5"}.
    if ["{\"$decimal\":", "{\"$timestamp\":"].iter().any(|it| word.starts_with(it)) {
        let operand =
            Document::from_json(&format!("{{\"v\":{word}}}"))?.get("v")?.unwrap_or_default();
        let operator = match operator {
            WORDS_OPERATOR | "$in" => "$eq",
            "$nin" => "$ne",
            other => other,
        };
        return Ok(one(field, one(operator, operand)));
    }
    let text = word.trim_matches(QUOTES);
    let scalar = scalar(word);
    let target = Target::parse(field)?;
    let operands: Vec<Value> = match target {
        Target::Time => vec![Timestamp::parse(text)?.into()],
        Target::Seq | Target::Revision => vec![scalar.clone().unwrap_or_else(|| text.into())],
        Target::Field(_) => scalar.iter().cloned().chain([text.into()]).collect(),
        _ => vec![text.into()],
    };
    let is = |operator: &str, operand: Value| one(field, one(operator, operand));
    let either = |first, second| joined("$or", vec![first, second]);
    let is_text = target.field().is_some_and(|it| it.reading().is_none());
    let is_bare = word == text;
    let has_words = |word: &str| spellings(word, |it| is(WORDS_OPERATOR, it.into()));
    let equal = || is("$eq", text.into());
    let like = |start, end| spellings(word, |it| is("$regex", pattern(start, it, end)));
    let is_missing = is_text && (text.is_empty() || word.eq_ignore_ascii_case("null"));
    Ok(match (operator, scalar) {
        ("$nin", _) => one("$not", condition(field, "$in", word)?),
        ("$not", _) => one("$not", condition(field, "$regex", word)?),
        ("$in", _) if is_missing => is("$in", Value::Array(vec![Value::Null, text.into()])),
        (WORDS_OPERATOR | "$in", _) if word == "*" => is("$exists", true.into()),
        ("$in", _) if is_bare && text.contains('*') => like("^", "$"),
        ("$in", _) if is_bare && is_network(text) => either(is("$cidr", text.into()), equal()),
        // With `$eq`, the query counts the timestamps that it cannot compare with a day.
        (WORDS_OPERATOR | "$in", _) if is_text && is_day(text) => either(equal(), has_words(text)),
        ("$in", _) => is("$in", Value::Array(operands)),
        (WORDS_OPERATOR, _) if !is_text || Phrase::parse_all(word).is_empty() => {
            is("$in", Value::Array(operands))
        }
        (WORDS_OPERATOR, _) if is_bare && has_inner_star(text) => {
            like(r"(?i)(^|[\W_])", r"($|[\W_])")
        }
        (WORDS_OPERATOR, None) => has_words(word),
        // `status:5` must not find the numbers 5.25 and -5.
        (WORDS_OPERATOR, Some(scalar)) => either(
            is("$eq", scalar),
            one(field, Object::from_iter([(WORDS_OPERATOR, word), ("$prefix", "")])),
        ),
        ("$regex", _) => is("$regex", text.into()),
        (_, None) if is_bare && text.parse::<IpAddr>().is_ok() => {
            return Err(Error::invalid("addresses have no order; name a network: 10.0.0.0/8"));
        }
        (_, None) if is_bare && is_loose_limit(text) => {
            return Err(Error::invalid(format!(
                "{text} is neither a number nor a date; write it like 1200.50 or 2026-03-14T09:30, or put a text into quotes"
            )));
        }
        _ => is(operator, operands.into_iter().next().unwrap_or_default()),
    })
}

/// The filter for the event time, if `word` is all of a year, month, day, hour or minute. It can end with a star.
pub(super) fn period(field: &str, operator: &str, word: &str) -> Option<Object> {
    let text = word.trim_matches(QUOTES).trim_end_matches(['*', '-', ':']).replace(' ', "T");
    let (first, last) = match text.len() {
        _ if ![WORDS_OPERATOR, "$in", "$nin"].contains(&operator) => return None,
        4 => ("-01", "-12"),
        7 | 10 => ("", ""),
        13 => (":00", ":59:59.999999999"),
        16 => ("", ":59.999999999"),
        _ => return None,
    };
    let whole = format!("{text}{}", &"YYYY-01-01T00:00"[text.len()..]);
    whole.parse::<jiff::civil::DateTime>().ok().filter(|_| whole.get(4..5) == Some("-"))?;
    let limits = [("$gte", format!("{text}{first}")), ("$lte", format!("{text}{last}"))];
    let inside = one(field, Object::from_iter(limits));
    Some(if operator == "$nin" { one("$not", inside) } else { inside })
}

/// Joins the filters that `search` makes for each meaning of an operand of `$words`.
pub(super) fn spellings(word: &str, search: impl Fn(&str) -> Object) -> Object {
    let text = word.trim_matches(QUOTES);
    match text {
        // In `2026-03-14T09:30`, the day does not end with a word.
        _ if is_day(text) => search(&format!("{text}*")),
        // Other products, and JSON, need each backslash twice.
        _ if text.trim_start_matches('\\').contains(r"\\") => {
            joined("$or", vec![search(word), search(&word.replace(r"\\", r"\"))])
        }
        _ => search(word),
    }
}

/// A sentence that may explain why a condition finds nothing.
pub(super) fn hint(field: &str, operator: &str, word: &str) -> Option<String> {
    let is_sign = |it: char| !it.is_alphabetic() && it != '*';
    match operator {
        "$regex" if word.starts_with('/') => Some("a pattern needs no / around it".to_owned()),
        WORDS_OPERATOR | "$in" if word.contains(',') && !word.contains(QUOTES) => {
            Some(format!("{word} was searched as one value; for several, use OR"))
        }
        "$in" if word.contains(char::is_alphabetic) && scalar(word).is_none() => {
            Some(format!("= needs the whole value in its exact case; {field}:{word} does not"))
        }
        WORDS_OPERATOR | "$in" if word.contains(is_sign) && scalar(word).is_none() => {
            Some(format!(
                "{word} was searched as it is written; * is the only wildcard, patterns need =~, and ranges need >= and <="
            ))
        }
        _ => None,
    }
}

/// A sentence that may explain why a search for `word` in all texts finds nothing.
pub fn word_hint(word: &str) -> Option<String> {
    match () {
        _ if ["or", "and", "not", "in", "is", "like", "contains", "between"]
            .contains(&word.to_lowercase().as_str()) =>
        {
            Some(format!("{word} was searched as a word; a query has OR, AND and NOT in capitals"))
        }
        _ if is_day(word) => Some(format!("for the events of a day, write FIELD:{word}")),
        _ if has_inner_star(word) => {
            Some(format!("a * inside of a word is only a wildcard in a query for FIELD:{word}"))
        }
        _ => None,
    }
}

/// A number or a boolean, unless it is in quotes.
fn scalar(word: &str) -> Option<Value> {
    let json = Document::from_json(&format!("{{\"v\":{}}}", word.to_lowercase()))
        .and_then(|it| it.get("v"));
    let plain = json
        .ok()
        .flatten()
        .filter(|it| matches!(it, Value::Int(_) | Value::Float(_) | Value::Bool(_)));
    plain.or_else(|| <[Value; 1]>::try_from(amounts(word)).ok().map(|[only]| only))
}

/// The digits of a word such as `1.200`, if its points separate thousands.
pub(super) fn thousands(word: &str) -> Option<String> {
    let found = number::amount(word).read(Decimal::Comma)?;
    (found.is_grouped && found.decimals == 0).then_some(found.json)
}

/// The numbers that an amount such as `67.50`, `87,99` or `$1,200` can mean.
pub(super) fn amounts(word: &str) -> Vec<Value> {
    let amount = number::amount(word);
    let readings = [Decimal::Point, Decimal::Comma].into_iter().filter_map(|it| amount.read(it));
    // `1,2` is rather a list, and `10.100.200.250` an address.
    let likely = readings.filter(|it| it.is_amount || it.decimals > 1);
    let mut values: Vec<Value> = likely.filter_map(|it| number::value(&it.json)).collect();
    values.dedup();
    values
}

/// The regular expression in which each star of `text` matches any characters.
fn pattern(start: &str, text: &str, end: &str) -> Value {
    let translated = text.chars().map(|character| match character {
        '*' => "(?s:.*)".to_owned(),
        _ if r"\.+?()|[]{}^$".contains(character) => format!("\\{character}"),
        _ => character.to_string(),
    });
    format!("{start}{}{end}", translated.collect::<String>()).into()
}

fn has_inner_star(text: &str) -> bool {
    text.trim_matches(QUOTES).trim_matches('*').contains('*')
}

/// As in `$words`, `0.0.0.0/0` is a text.
fn is_network(text: &str) -> bool {
    text.split_once('/').is_some_and(|(address, bits)| {
        address.parse::<IpAddr>().is_ok() && bits.parse::<u8>().is_ok_and(|bits| bits > 0)
    })
}

/// Whether the limit of a range is like `100,000`, `5k`, `$20`, `9:30` or `now-1h`. Its characters would be compared.
fn is_loose_limit(text: &str) -> bool {
    let amount = text.trim_start_matches(['-', '$', '€', '£']);
    let digits = amount.trim_end_matches(|it: char| it.is_alphabetic() || it == '%');
    let is_amount = starts_with_digit(digits)
        && digits.chars().all(|it| it.is_ascii_digit() || ".,_".contains(it));
    is_amount && (digits != text || text.contains([',', '_']))
        || hour_digits(text) == Some(1)
        || ["now", "today", "yesterday"]
            .contains(&text.split(['-', '+', '/', '(']).next().unwrap_or(text))
}

/// Whether a value begins with the rest of an operator, as after the `=` of `=>400`. `<b>` is a value.
pub(super) fn starts_with_operator(word: &str) -> bool {
    let is_tag = |rest: &str| rest.starts_with(|it: char| it.is_alphabetic() || it == '/');
    word.starts_with(['=', '!']) || word.strip_prefix(['<', '>']).is_some_and(|rest| !is_tag(rest))
}

/// The length of the hour, if a text begins like `9:30` or `09:30`.
pub(super) fn hour_digits(text: &str) -> Option<usize> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (matches!(digits, 1 | 2) && text[digits..].starts_with(':')).then_some(digits)
}

/// Whether a text is like `2026-03-14`.
pub(super) fn is_day(text: &str) -> bool {
    text.len() == 10 && text.get(4..5) == Some("-") && text.parse::<jiff::civil::Date>().is_ok()
}

pub(super) fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
}
