//! Distinguishes values from the names of columns, so that a row of data does not become a header.

use std::net::{IpAddr, SocketAddr};

use super::number::{self, DecimalSeparator};
use super::types::parse_bool;
use crate::event_time::{date_words, lenient_parser};

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

const WEEKDAYS: [&str; 7] =
    ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
/// Words in the headers of countries that write the day first. Portuguese is missing, because a large bank of Brazil has written the month first.
const DAY_FIRST_WORDS: &str = "datum buchungstag betrag bedrag dato fecha importo libellé montant tarih tanggal narration chq дата";
/// Marks after a number: percent, and credit and debit in the statements of banks.
const NUMBER_SUFFIXES: [&str; 3] = ["%", "CR", "DR"];

/// Whether a field is a number, an amount or a truth value, or begins with a date, a time or a network address.
pub fn is_data_value(text: &str) -> bool {
    let text = text.trim();
    let number_text =
        NUMBER_SUFFIXES.iter().find_map(|mark| text.strip_suffix(mark)).unwrap_or(text);
    let number_text = number::strip_accounting_notation(number_text.trim_end()).number;
    let is_number =
        |decimal_separator| number::parse_any_notation(&number_text, decimal_separator).is_some();
    let first_word = text.split(' ').next().unwrap_or_default();
    let is_type_declared = false;
    is_number(DecimalSeparator::Point)
        || is_number(DecimalSeparator::Comma)
        || parse_bool(text, is_type_declared).is_some()
        || begins_with_date(text)
        || (text.starts_with(|c: char| c.is_ascii_digit()) && has_time_of_day(first_word))
        || is_network_address(first_word)
}

/// Whether the name of a column is in the language of a country that writes the day first. Most of them write a decimal comma.
pub fn has_day_first_word(name: &str) -> bool {
    number::has_word(name, DAY_FIRST_WORDS)
}

/// Whether some columns include a date and a sum of money.
pub fn has_payment_columns<'n>(mut names: impl Iterator<Item = &'n String> + Clone) -> bool {
    names.clone().any(|it| date_words::is_date_name(it))
        && names.any(|it| number::is_money_field_name(it))
}

/// Whether a name contains a time with seconds, a network address or a quoted text, like a part of a line in a log.
pub fn looks_like_log_line(name: &str) -> bool {
    let words = || name.split([' ', '=', '(', ')']);
    has_time_of_day(name) && name.matches(':').count() > 1
        || words().any(is_network_address)
        || (name.matches('"').count() > 1 && words().count() > 3)
}

/// Whether the text contains hours and minutes, such as `9:30`.
pub fn has_time_of_day(text: &str) -> bool {
    text.as_bytes().windows(4).any(|it| matches!(it, [b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9']))
}

/// Whether a word is the English name of a month, or its first three or more letters.
pub fn is_month(word: &str) -> bool {
    is_abbreviation_of_any(&MONTHS, word)
}

fn is_abbreviation_of_any(names: &[&str], word: &str) -> bool {
    let word = word.to_ascii_lowercase();
    word.len() >= 3 && names.iter().any(|name| name.starts_with(&word))
}

/// Whether the text begins with day, month and year in any order, such as `3/4/26`, `2026-03-04T09:30` or `4 Mar 2026`.
pub fn begins_with_date(text: &str) -> bool {
    // Most ids, amounts and texts have too few numbers.
    let mut numbers = text.as_bytes().split(|it| !it.is_ascii_digit()).filter(|it| !it.is_empty());
    let Some(first) = numbers.next() else { return false };
    let has_enough_numbers = first.len() >= "20260304".len()
        || (numbers.next().is_some()
            && (numbers.next().is_some() || text.contains(char::is_alphabetic)));
    has_enough_numbers && (begins_with_english_date(text) || lenient_parser::is_date(text))
}

fn begins_with_english_date(text: &str) -> bool {
    if text.len() == "20260304".len()
        && text.starts_with("20")
        && jiff::civil::Date::strptime("%Y%m%d", text).is_ok()
    {
        return true;
    }
    // SAS and some banks write 04MAR2026.
    let is_digit = |character: char| character.is_ascii_digit();
    if text.starts_with(is_digit)
        && text.ends_with(is_digit)
        && is_month(text.trim_matches(is_digit))
    {
        return true;
    }
    let parts =
        text.split(['-', '/', '.', ' ', ',', '年', '月', '日']).filter(|part| !part.is_empty());
    let mut parts = parts.skip_while(|part| is_abbreviation_of_any(&WEEKDAYS, part));
    let (Some(first), Some(second), Some(third)) = (parts.next(), parts.next(), parts.next())
    else {
        return false;
    };
    let third = third.split(['T', ':']).next().unwrap_or_default();
    let is_number = |part: &str| {
        matches!(part.len(), 1 | 2 | 4) && part.bytes().all(|byte| byte.is_ascii_digit())
    };
    let has_date_start = match (is_number(first), is_number(second)) {
        // The number of a question, such as 1.2.3, does not end with a year.
        (true, true) => first.len() == 4 || third.len() > 1,
        (true, false) => is_month(second),
        (false, true) => is_month(first),
        (false, false) => false,
    };
    has_date_start && is_number(third)
}

fn is_network_address(word: &str) -> bool {
    word.parse::<IpAddr>().is_ok() || word.parse::<SocketAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_and_amounts_are_values_in_every_notation() {
        let values = "3/4/26|2026/03/04|18.09.2017|04-Mar-26|March 4, 2026|2026-03-04T09:30:00Z|09:30|1,100.00|\
                      1.100,00|($8.00)|-£5|12,50 €|8.00-|007|5%|192.0.2.1|TRUE|Wed, 4 Mar 2026|04MAR2026|8.50 DR";
        for text in values.split('|') {
            assert!(is_data_value(text), "{text}");
        }
        let names =
            "Date|No.|$|%|EUR|Amount ($)|Q1 2026|May|1.2.3 Age|2nd|Sales until 12:00|E5|-|$key";
        for text in names.split('|') {
            assert!(!is_data_value(text) && !looks_like_log_line(text), "{text}");
        }
    }
}
