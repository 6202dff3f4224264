//! Translates one value of a search query into a filter. Syntax from other products that would silently match
//! something else gets its usual meaning, an error or a hint.

use std::net::IpAddr;

use blockdb::unstable::collections::{Phrase, QUOTES, Target, WORDS_OPERATOR};
use blockdb::{Document, Error, Object, Result, Timestamp, Value};

use super::{join_filters, single_field_object};
use crate::input::{DecimalSeparator, number};

/// The filter for `word` after a field and an operator of filters.
pub(super) fn condition_filter(field: &str, operator: &str, word: &str) -> Result<Object> {
    // Notes about types advise operands such as {"$decimal":"12.5"}.
    if ["{\"$decimal\":", "{\"$timestamp\":"].iter().any(|it| word.starts_with(it)) {
        let operand =
            Document::from_json(&format!("{{\"v\":{word}}}"))?.get("v")?.unwrap_or_default();
        let operator = match operator {
            WORDS_OPERATOR | "$in" => "$eq",
            "$nin" => "$ne",
            other => other,
        };
        return Ok(single_field_object(field, single_field_object(operator, operand)));
    }
    let text = word.trim_matches(QUOTES);
    let scalar = parse_scalar(word);
    let target = Target::parse(field)?;
    let operands: Vec<Value> = match target {
        Target::Time => vec![Timestamp::parse(text)?.into()],
        Target::Seq | Target::Revision => vec![scalar.clone().unwrap_or_else(|| text.into())],
        Target::Field(_) => scalar.iter().cloned().chain([text.into()]).collect(),
        _ => vec![text.into()],
    };
    let field_filter = |operator: &str, operand: Value| {
        single_field_object(field, single_field_object(operator, operand))
    };
    let either = |first, second| join_filters("$or", vec![first, second]);
    // A conversion is a path such as `$number(…)` or `$time(…)`.
    let is_unconverted_field = target.field().is_some_and(|it| it.conversion().is_none());
    let is_unquoted = word == text;
    let words_filter =
        |word: &str| filter_for_spellings(word, |it| field_filter(WORDS_OPERATOR, it.into()));
    let equality_filter = || field_filter("$eq", text.into());
    let wildcard_filter = |start, end| {
        filter_for_spellings(word, |it| field_filter("$regex", wildcard_regex(start, it, end)))
    };
    let means_missing_value =
        is_unconverted_field && (text.is_empty() || word.eq_ignore_ascii_case("null"));
    Ok(match (operator, scalar) {
        ("$nin", _) => single_field_object("$not", condition_filter(field, "$in", word)?),
        ("$not", _) => single_field_object("$not", condition_filter(field, "$regex", word)?),
        ("$in", _) if means_missing_value => {
            field_filter("$in", Value::Array(vec![Value::Null, text.into()]))
        }
        (WORDS_OPERATOR | "$in", _) if word == "*" => field_filter("$exists", true.into()),
        ("$in", _) if is_unquoted && text.contains('*') => wildcard_filter("^", "$"),
        ("$in", _) if is_unquoted && is_network(text) => {
            either(field_filter("$cidr", text.into()), equality_filter())
        }
        // A time belongs to the day of the query's zone, whichever day its text names.
        (WORDS_OPERATOR | "$in", _) if is_unconverted_field && is_iso_date(text) => {
            let day = Object::from_iter([("$gte", text), ("$lte", text)]);
            let mut other_texts = words_filter(text);
            other_texts.insert(format!("$time({field})"), Value::Null);
            either(single_field_object(field, day), other_texts)
        }
        ("$in", _) => field_filter("$in", Value::Array(operands)),
        (WORDS_OPERATOR, _) if !is_unconverted_field || Phrase::parse_all(word).is_empty() => {
            field_filter("$in", Value::Array(operands))
        }
        (WORDS_OPERATOR, _) if is_unquoted && has_inner_star(text) => {
            wildcard_filter(r"(?i)(^|[\W_])", r"($|[\W_])")
        }
        (WORDS_OPERATOR, None) => words_filter(word),
        // `status:5` must not find the numbers 5.25 and -5.
        (WORDS_OPERATOR, Some(scalar)) => either(
            field_filter("$eq", scalar),
            single_field_object(
                field,
                Object::from_iter([(WORDS_OPERATOR, word), ("$prefix", "")]),
            ),
        ),
        ("$regex", _) => field_filter("$regex", text.into()),
        (_, None) if is_unquoted && text.parse::<IpAddr>().is_ok() => {
            return Err(Error::invalid("addresses have no order; name a network: 10.0.0.0/8"));
        }
        (_, None) if is_unquoted && is_informal_range_bound(text) => {
            return Err(Error::invalid(format!(
                "{text} is neither a number nor a date; write it like 1200.50 or 2026-03-14T09:30, or put a text into quotes"
            )));
        }
        _ => field_filter(operator, operands.into_iter().next().unwrap_or_default()),
    })
}

/// The filter for the event time, if `word` is all of a year, month, day, hour or minute. It can end with a star.
pub(super) fn period_filter(field: &str, operator: &str, word: &str) -> Option<Object> {
    let text = word.trim_matches(QUOTES).trim_end_matches(['*', '-', ':']).replace(' ', "T");
    let (lower_suffix, upper_suffix) = match text.len() {
        _ if ![WORDS_OPERATOR, "$in", "$nin"].contains(&operator) => return None,
        4 => ("-01", "-12"),
        7 | 10 => ("", ""),
        13 => (":00", ":59:59.999999999"),
        16 => ("", ":59.999999999"),
        _ => return None,
    };
    let padded_time = format!("{text}{}", &"YYYY-01-01T00:00"[text.len()..]);
    padded_time
        .parse::<jiff::civil::DateTime>()
        .ok()
        .filter(|_| padded_time.get(4..5) == Some("-"))?;
    let limits =
        [("$gte", format!("{text}{lower_suffix}")), ("$lte", format!("{text}{upper_suffix}"))];
    let range_filter = single_field_object(field, Object::from_iter(limits));
    Some(if operator == "$nin" { single_field_object("$not", range_filter) } else { range_filter })
}

/// Joins the filters that `search` makes for each meaning of an operand of `$words`.
pub(super) fn filter_for_spellings(word: &str, search: impl Fn(&str) -> Object) -> Object {
    let text = word.trim_matches(QUOTES);
    match text {
        // In `2026-03-14T09:30`, the day does not end with a word.
        _ if is_iso_date(text) => search(&format!("{text}*")),
        // Other products, and JSON, need each backslash twice.
        _ if text.trim_start_matches('\\').contains(r"\\") => {
            join_filters("$or", vec![search(word), search(&word.replace(r"\\", r"\"))])
        }
        _ => search(word),
    }
}

/// A sentence that may explain why a condition finds nothing.
pub(super) fn condition_hint(field: &str, operator: &str, word: &str) -> Option<String> {
    let is_symbol = |it: char| !it.is_alphabetic() && it != '*';
    match operator {
        "$regex" if word.starts_with('/') => Some("a pattern needs no / around it".to_owned()),
        WORDS_OPERATOR | "$in" if word.contains(',') && !word.contains(QUOTES) => {
            Some(format!("{word} was searched as one value; for several, use OR"))
        }
        "$in" if word.contains(char::is_alphabetic) && parse_scalar(word).is_none() => {
            Some(format!("= needs the whole value in its exact case; {field}:{word} does not"))
        }
        WORDS_OPERATOR | "$in" if word.contains(is_symbol) && parse_scalar(word).is_none() => {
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
        _ if is_iso_date(word) => Some(format!("for the events of a day, write FIELD:{word}")),
        _ if has_inner_star(word) => {
            Some(format!("a * inside of a word is only a wildcard in a query for FIELD:{word}"))
        }
        _ => None,
    }
}

/// A number or a boolean, unless it is in quotes.
fn parse_scalar(word: &str) -> Option<Value> {
    let json = Document::from_json(&format!("{{\"v\":{}}}", word.to_lowercase()))
        .and_then(|it| it.get("v"));
    let json_scalar = json
        .ok()
        .flatten()
        .filter(|it| matches!(it, Value::Int(_) | Value::Float(_) | Value::Bool(_)));
    json_scalar.or_else(|| <[Value; 1]>::try_from(possible_amounts(word)).ok().map(|[only]| only))
}

/// The digits of a word such as `1.200`, if its points separate thousands.
pub(super) fn strip_thousands_separators(word: &str) -> Option<String> {
    let parsed_amount = number::strip_accounting_notation(word).parse(DecimalSeparator::Comma)?;
    (parsed_amount.has_thousands_marks && parsed_amount.decimal_places == 0)
        .then_some(parsed_amount.json)
}

/// The numbers that an amount such as `67.50`, `87,99` or `$1,200` can mean.
pub(super) fn possible_amounts(word: &str) -> Vec<Value> {
    let amount = number::strip_accounting_notation(word);
    let interpretations = [DecimalSeparator::Point, DecimalSeparator::Comma]
        .into_iter()
        .filter_map(|it| amount.parse(it));
    // `1,2` is rather a list, and `10.100.200.250` an address.
    let likely_interpretations =
        interpretations.filter(|it| it.has_amount_notation || it.decimal_places > 1);
    let mut values: Vec<Value> =
        likely_interpretations.filter_map(|it| number::value_from_json(&it.json)).collect();
    values.dedup();
    values
}

/// The regular expression in which each star of `text` matches any characters.
fn wildcard_regex(start: &str, text: &str, end: &str) -> Value {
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
fn is_informal_range_bound(text: &str) -> bool {
    let amount = text.trim_start_matches(['-', '$', '€', '£']);
    let digits = amount.trim_end_matches(|it: char| it.is_alphabetic() || it == '%');
    let is_amount = starts_with_digit(digits)
        && digits.chars().all(|it| it.is_ascii_digit() || ".,_".contains(it));
    is_amount && (digits != text || text.contains([',', '_']))
        || hour_digit_count(text) == Some(1)
        || ["now", "today", "yesterday"]
            .contains(&text.split(['-', '+', '/', '(']).next().unwrap_or(text))
}

/// Whether a value begins with the rest of an operator, as after the `=` of `=>400`. `<b>` is a value.
pub(super) fn starts_with_operator(word: &str) -> bool {
    let is_tag = |rest: &str| rest.starts_with(|it: char| it.is_alphabetic() || it == '/');
    word.starts_with(['=', '!']) || word.strip_prefix(['<', '>']).is_some_and(|rest| !is_tag(rest))
}

/// The length of the hour, if a text begins like `9:30` or `09:30`.
pub(super) fn hour_digit_count(text: &str) -> Option<usize> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (matches!(digits, 1 | 2) && text[digits..].starts_with(':')).then_some(digits)
}

/// Whether a text is like `2026-03-14`.
pub(super) fn is_iso_date(text: &str) -> bool {
    text.len() == 10 && text.get(4..5) == Some("-") && text.parse::<jiff::civil::Date>().is_ok()
}

pub(super) fn starts_with_digit(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_digit())
}
