//! Finds out whether dates such as `03/04/2026` begin with the day, the month or the year.

use std::collections::BTreeSet;

use blockdb::{Code, Error, InsertMany, Object, Result, Value};
use jiff::civil::Date;

use super::time::InputSample;
use crate::event_time::date_words;
use crate::event_time::lenient_parser::{self, DateOrder};
use crate::import::run::ImportRequest;
use crate::input::{DecimalSeparator, has_day_first_word, number};
use crate::spreadsheet::value_to_text;

/// The days that a monthly bank statement spans at most.
const BANK_STATEMENT_DAYS_MAX: i64 = 45;
/// So many sorted days are a sign if they are also close together, and so many in any case.
const SORTED_DAYS_MIN: usize = 5;
const SORTED_DAYS_CONCLUSIVE: usize = 8;
/// Currencies of countries that write the day first.
const DAY_FIRST_CURRENCIES: [&str; 7] = ["£", "GBP", "₹", "INR", "Rs", "AUD", "NZD"];
/// So many days with different payments are not those of one regular payment.
const VARIED_DAYS_MIN: usize = 3;

fn parse_date(value: &Value, order: DateOrder) -> Option<Date> {
    lenient_parser::parse(&value_to_text(value), Some(order)).map(|it| it.date)
}

/// Whether the day is first, if only one order reads the value.
fn is_day_first_by_value(value: &Value) -> Option<bool> {
    let is_day_first = parse_date(value, DateOrder::DayFirst).is_some();
    (is_day_first != parse_date(value, DateOrder::MonthFirst).is_some()).then_some(is_day_first)
}

fn days_between(first: Date, last: Date) -> i64 {
    last.duration_since(first).as_hours() / 24
}

/// The days of an input in one order.
#[derive(Default)]
struct DateSeries {
    dates: BTreeSet<Date>,
    last_added: Option<Date>,
    has_increase: bool,
    has_decrease: bool,
}

impl DateSeries {
    fn from_values(values: &[Value], order: DateOrder) -> Self {
        let mut series = DateSeries::default();
        values.iter().for_each(|it| series.add(it, order));
        series
    }

    fn add(&mut self, value: &Value, order: DateOrder) {
        let Some(day) = parse_date(value, order) else { return };
        let last = self.last_added.replace(day).unwrap_or(day);
        self.has_increase |= day > last;
        self.has_decrease |= day < last;
        self.dates.insert(day);
    }

    fn span_days(&self) -> i64 {
        self.dates
            .first()
            .zip(self.dates.last())
            .map_or(0, |(first, last)| days_between(*first, *last))
    }

    /// Whether these are the days of one statement. Even distances could also be those of a monthly or quarterly payment,
    /// and a few days of January could be the first days of months.
    fn fits_one_bank_statement(&self) -> bool {
        let gaps: Vec<i64> = self
            .dates
            .iter()
            .zip(self.dates.iter().skip(1))
            .map(|(one, next)| days_between(*one, *next))
            .collect();
        let has_enough_dates = gaps.len() > 2 || self.dates.iter().any(|it| it.month() > 1);
        has_enough_dates
            && self.span_days() <= BANK_STATEMENT_DAYS_MAX
            && gaps.iter().any(|gap| *gap != gaps[0])
    }

    /// Whether all are the same day of their months, in enough months.
    fn is_monthly(&self) -> bool {
        self.dates.len() >= VARIED_DAYS_MIN
            && self.dates.iter().all(|it| Some(it.day()) == self.last_added.map(Date::day))
    }

    /// Whether these days are likelier than the `other` reading of the same dates. Regular payments are often due on the first
    /// day of a month.
    fn is_likelier_than(&self, other: &DateSeries) -> bool {
        let may_be_regular = other.dates.iter().all(|it| it.day() == 1);
        (self.fits_one_bank_statement() && !may_be_regular) || self.is_better_sorted_than(other)
    }

    /// Whether these days are sorted and close together, and the others are not.
    fn is_better_sorted_than(&self, other: &DateSeries) -> bool {
        self.dates.len() >= SORTED_DAYS_MIN
            && self.has_increase != self.has_decrease
            && other.has_increase
            && other.has_decrease
            && (self.span_days() < other.span_days() || self.dates.len() >= SORTED_DAYS_CONCLUSIVE)
    }
}

/// Whether the day is first, if the distances between the days or their order show it.
fn is_day_first_by_pattern(day_first: &DateSeries, month_first: &DateSeries) -> Option<bool> {
    let fits_day = day_first.is_likelier_than(month_first);
    (fits_day != month_first.is_likelier_than(day_first)).then_some(fits_day)
}

/// Whether only one order of day and month reads some of the dates.
pub fn has_proof(values: &[Value]) -> bool {
    values.iter().any(|it| is_day_first_by_value(it).is_some())
}

pub fn exchange_day_and_month(format: &str) -> String {
    format.replace("%d", "%D").replace("%m", "%d").replace("%D", "%m")
}

/// Whether the dates of one file suggest the other order of day and month than `order`.
pub fn suggests_other_order(values: &[Value], order: DateOrder) -> bool {
    let is_day_first = order == DateOrder::DayFirst;
    let votes: BTreeSet<bool> = values.iter().filter_map(is_day_first_by_value).collect();
    let [day_first, month_first] =
        [DateOrder::DayFirst, DateOrder::MonthFirst].map(|it| DateSeries::from_values(values, it));
    let by_pattern = || is_day_first_by_pattern(&day_first, &month_first);
    !votes.contains(&is_day_first)
        && votes.first().copied().or_else(by_pattern) == Some(!is_day_first)
}

/// Whether dates with three short numbers span years, but less than one if the year is first.
pub fn may_begin_with_year(values: &[Value]) -> bool {
    let span = |order| DateSeries::from_values(values, order).span_days();
    values.iter().all(|it| parse_date(it, DateOrder::Year).is_some())
        && span(DateOrder::Year) < 365
        && span(DateOrder::DayFirst) >= 365
}

/// Whether such dates begin with the year for certain: otherwise unrelated payments would be years apart, and on one day of the month.
pub fn begins_with_year(input: &InputSample<'_>, values: &[Value]) -> bool {
    let by_year = DateSeries::from_values(values, DateOrder::Year);
    by_year.has_increase != by_year.has_decrease
        && DateSeries::from_values(values, DateOrder::DayFirst).is_monthly()
        && has_varied_payments(input)
}

/// Whether a table has amounts, and most rows have words of their own. A rent or a monthly report repeats its words, except for the month.
fn has_varied_payments(input: &InputSample<'_>) -> bool {
    let has_amounts =
        input.columns.iter().any(|it| number::is_money_field_name(it) || it == "Change");
    let row_words = |document: &Object| {
        let texts = document.iter().filter_map(|(_, value)| value.as_str());
        let is_word = |it: &&str| {
            it.chars().all(char::is_alphabetic) && date_words::parse_month(it).is_none()
        };
        texts.flat_map(str::split_whitespace).filter(is_word).collect::<String>()
    };
    let distinct_text_count = BTreeSet::from_iter(input.documents.iter().map(row_words)).len();
    has_amounts
        && distinct_text_count >= VARIED_DAYS_MIN
        && distinct_text_count * 2 > input.documents.len()
}

/// Whether the language, the currency or the zone in a table shows a country that writes the day first.
fn is_day_first_by_country(input: &InputSample<'_>, dates: &[Value]) -> Option<bool> {
    // A program with American settings writes 4/2/19, whatever the currency is.
    if dates
        .iter()
        .filter_map(Value::as_str)
        .any(|it| matches!(it.as_bytes(), [_, b'/', _, b'/', _, _]))
    {
        return None;
    }
    let columns = &input.table?.columns;
    if columns
        .iter()
        .any(|it| it.findings.proves_decimal_mark && it.decimal == DecimalSeparator::Comma)
    {
        return Some(true);
    }
    let mut country_hints: BTreeSet<&str> =
        columns.iter().filter_map(|it| it.findings.currency).collect();
    country_hints
        .extend(input.columns.iter().flat_map(|name| name.split([' ', '(', ')', '.', '_'])));
    let has_dollars = country_hints.contains("$") || country_hints.contains("USD");
    let is_in_each_row = |words: &[&str]| {
        input.documents.iter().all(|it| {
            it.iter().any(|(_, value)| value.as_str().is_some_and(|it| words.contains(&it)))
        })
    };
    if is_in_each_row(&["USD"]) {
        return is_in_each_row(&["PST", "PDT", "EST", "EDT"]).then_some(false);
    }
    let has_words = input
        .columns
        .iter()
        .any(|it| has_day_first_word(it) || it.eq_ignore_ascii_case("sort code"));
    (!has_dollars
        && (has_words
            || DAY_FIRST_CURRENCIES.iter().any(|it| country_hints.contains(it))
            || is_in_each_row(&DAY_FIRST_CURRENCIES)))
    .then_some(true)
}

impl ImportRequest {
    /// Whether the dates in `field` begin with the day. Returns `None` if nothing shows it.
    pub(super) fn is_day_first(
        &self,
        input: &InputSample<'_>,
        field: &str,
    ) -> Result<Option<bool>> {
        if let Some(is_day_first) = input.table.and_then(|it| it.is_day_first) {
            return Ok(Some(is_day_first));
        }
        // A sort code such as 20-11-45 is not a date.
        let has_year =
            |it: &str| it.contains('/') || (it.contains('-') && it.len() >= "03-04-2026".len());
        let values = input.documents.iter().flat_map(|it| it.iter()).map(|(_, value)| value);
        let day_first_votes: BTreeSet<bool> = values
            .filter(|it| it.as_str().is_some_and(has_year))
            .filter_map(is_day_first_by_value)
            .collect();
        if !day_first_votes.is_empty() {
            return Ok(day_first_votes.first().copied().filter(|_| day_first_votes.len() == 1));
        }
        // All dates of a single table were seen already, so a long one is not read again if its country decides.
        let by_country = is_day_first_by_country(input, &input.values(field)?);
        let fills_first_batch = input.items.len() >= InsertMany::default().batch;
        if by_country.is_some()
            && fills_first_batch
            && input.lookahead.is_none_or(|it| it.paths.len() == 1)
        {
            return Ok(by_country);
        }
        let mut day_first_series = DateSeries::default();
        let mut month_first_series = DateSeries::default();
        for item in input
            .lookahead
            .iter()
            .flat_map(|lookahead| lookahead.paths.iter().flat_map(|path| lookahead.items(path)))
        {
            if self.messages.observer.is_cancelled() {
                return Err(Error::new(Code::Unavailable, "the import was interrupted"));
            }
            let Some(value) = item.document.get(field)? else { continue };
            if let Some(is_day_first) = is_day_first_by_value(&value) {
                return Ok(Some(is_day_first));
            }
            day_first_series.add(&value, DateOrder::DayFirst);
            month_first_series.add(&value, DateOrder::MonthFirst);
        }
        let by_date_pattern = is_day_first_by_pattern(&day_first_series, &month_first_series);
        Ok(match (by_date_pattern, by_country) {
            (Some(one), Some(other)) if one != other => None,
            (one, other) => one.or(other),
        })
    }
}
