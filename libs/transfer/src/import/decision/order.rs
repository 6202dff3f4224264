//! Finds out whether dates such as `03/04/2026` begin with the day, the month or the year.

use std::collections::BTreeSet;

use blockdb::{Code, Error, InsertMany, Object, Result, Value};
use jiff::civil::Date;

use super::time::Beginning;
use crate::event_time::loose::{self, Order};
use crate::event_time::words;
use crate::import::run::Request;
use crate::input::{Decimal, number};
use crate::spreadsheet::text;

/// The days that a monthly statement spans at most.
const STATEMENT_DAYS: i64 = 45;
/// So many sorted days are a sign if they are also close together, and so many in any case.
const SORTED_DAYS_MIN: usize = 5;
const SORTED_DAYS_SURE: usize = 8;
/// Currencies of countries that write the day first.
const DAY_FIRST: [&str; 7] = ["£", "GBP", "₹", "INR", "Rs", "AUD", "NZD"];
/// Words in the headers of such countries. Portuguese is missing, because a large bank of Brazil has written the month first.
const DAY_FIRST_WORDS: &str = "datum buchungstag betrag bedrag dato fecha importo libellé montant tarih tanggal narration chq дата";
/// So many days with different payments are not those of one regular payment.
const VARIED_DAYS_MIN: usize = 3;

fn day(value: &Value, order: Order) -> Option<Date> {
    loose::read(&text(value), Some(order)).map(|it| it.date)
}

/// Whether the day is first, if only one order reads the value.
fn shown_by(value: &Value) -> Option<bool> {
    let is_day_first = day(value, Order::Day).is_some();
    (is_day_first != day(value, Order::Month).is_some()).then_some(is_day_first)
}

fn distance(first: Date, last: Date) -> i64 {
    last.duration_since(first).as_hours() / 24
}

/// The days of an input in one order.
#[derive(Default)]
struct Days {
    all: BTreeSet<Date>,
    last: Option<Date>,
    rises: bool,
    falls: bool,
}

impl Days {
    fn of(values: &[Value], order: Order) -> Self {
        let mut days = Days::default();
        values.iter().for_each(|it| days.add(it, order));
        days
    }

    fn add(&mut self, value: &Value, order: Order) {
        let Some(day) = day(value, order) else { return };
        let last = self.last.replace(day).unwrap_or(day);
        self.rises |= day > last;
        self.falls |= day < last;
        self.all.insert(day);
    }

    fn span(&self) -> i64 {
        self.all.first().zip(self.all.last()).map_or(0, |(first, last)| distance(*first, *last))
    }

    /// Whether these are the days of one statement. Even distances could also be those of a monthly or quarterly payment,
    /// and a few days of January could be the first days of months.
    fn are_of_statement(&self) -> bool {
        let gaps: Vec<i64> = self
            .all
            .iter()
            .zip(self.all.iter().skip(1))
            .map(|(one, next)| distance(*one, *next))
            .collect();
        let are_enough = gaps.len() > 2 || self.all.iter().any(|it| it.month() > 1);
        are_enough && self.span() <= STATEMENT_DAYS && gaps.iter().any(|gap| *gap != gaps[0])
    }

    /// Whether all are the same day of their months, in enough months.
    fn are_monthly(&self) -> bool {
        self.all.len() >= VARIED_DAYS_MIN
            && self.all.iter().all(|it| Some(it.day()) == self.last.map(Date::day))
    }

    /// Whether these days are sorted and close together, and the others are not.
    fn are_neater_than(&self, other: &Days) -> bool {
        self.all.len() >= SORTED_DAYS_MIN
            && self.rises != self.falls
            && other.rises
            && other.falls
            && (self.span() < other.span() || self.all.len() >= SORTED_DAYS_SURE)
    }
}

/// Whether dates with three short numbers span years, but less than one if the year is first.
pub fn may_begin_with_year(values: &[Value]) -> bool {
    let span = |order| Days::of(values, order).span();
    values.iter().all(|it| day(it, Order::Year).is_some())
        && span(Order::Year) < 365
        && span(Order::Day) >= 365
}

/// Whether such dates begin with the year for certain: otherwise unrelated payments would be years apart, and on one day of the month.
pub fn begins_with_year(input: &Beginning<'_>, values: &[Value]) -> bool {
    let by_year = Days::of(values, Order::Year);
    by_year.rises != by_year.falls
        && Days::of(values, Order::Day).are_monthly()
        && has_varied_payments(input)
}

/// Whether a table has amounts, and most rows have words of their own. A rent or a monthly report repeats its words, except for the month.
fn has_varied_payments(input: &Beginning<'_>) -> bool {
    let has_amounts = input.columns.iter().any(|it| number::names_money(it) || it == "Change");
    let wording = |document: &Object| {
        let texts = document.iter().filter_map(|(_, value)| value.as_str());
        let is_word = |it: &&str| it.chars().all(char::is_alphabetic) && words::month(it).is_none();
        texts.flat_map(str::split_whitespace).filter(is_word).collect::<String>()
    };
    let count = BTreeSet::from_iter(input.documents.iter().map(wording)).len();
    has_amounts && count >= VARIED_DAYS_MIN && count * 2 > input.documents.len()
}

/// Whether the language, the currency or the zone in a table shows a country that writes the day first.
fn shown_by_country(input: &Beginning<'_>, dates: &[Value]) -> Option<bool> {
    // A program with American settings writes 4/2/19, whatever the currency is.
    if dates
        .iter()
        .filter_map(Value::as_str)
        .any(|it| matches!(it.as_bytes(), [_, b'/', _, b'/', _, _]))
    {
        return None;
    }
    let columns = &input.table?.columns;
    if columns.iter().any(|it| it.findings.proves_decimal && it.decimal == Decimal::Comma) {
        return Some(true);
    }
    let mut signs: BTreeSet<&str> = columns.iter().filter_map(|it| it.findings.currency).collect();
    signs.extend(input.columns.iter().flat_map(|name| name.split([' ', '(', ')', '.', '_'])));
    let has_dollars = signs.contains("$") || signs.contains("USD");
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
        .any(|it| number::has_word(it, DAY_FIRST_WORDS) || it.eq_ignore_ascii_case("sort code"));
    (!has_dollars
        && (has_words
            || DAY_FIRST.iter().any(|it| signs.contains(it))
            || is_in_each_row(&DAY_FIRST)))
    .then_some(true)
}

impl Request {
    /// Whether the dates in `field` begin with the day. Returns `None` if nothing shows it.
    pub(super) fn is_day_first(&self, input: &Beginning<'_>, field: &str) -> Result<Option<bool>> {
        if let Some(is_day_first) = input.table.and_then(|it| it.is_day_first) {
            return Ok(Some(is_day_first));
        }
        // A sort code such as 20-11-45 is not a date.
        let has_year =
            |it: &str| it.contains('/') || (it.contains('-') && it.len() >= "03-04-2026".len());
        let values = input.documents.iter().flat_map(|it| it.iter()).map(|(_, value)| value);
        let in_fields: BTreeSet<bool> =
            values.filter(|it| it.as_str().is_some_and(has_year)).filter_map(shown_by).collect();
        if !in_fields.is_empty() {
            return Ok(in_fields.first().copied().filter(|_| in_fields.len() == 1));
        }
        // All dates of a single table were seen already, so a long one is not read again if its country decides.
        let by_country = shown_by_country(input, &input.values(field)?);
        let is_long = input.items.len() >= InsertMany::default().batch;
        if by_country.is_some() && is_long && input.glance.is_none_or(|it| it.paths.len() == 1) {
            return Ok(by_country);
        }
        let mut by_day = Days::default();
        let mut by_month = Days::default();
        for item in input
            .glance
            .iter()
            .flat_map(|glance| glance.paths.iter().flat_map(|path| glance.items(path)))
        {
            if self.messages.observer.is_cancelled() {
                return Err(Error::new(Code::Unavailable, "the import was interrupted"));
            }
            let Some(value) = item.document.get(field)? else { continue };
            if let Some(is_day_first) = shown_by(&value) {
                return Ok(Some(is_day_first));
            }
            by_day.add(&value, Order::Day);
            by_month.add(&value, Order::Month);
        }
        let fits_day = by_day.are_of_statement() || by_day.are_neater_than(&by_month);
        let fits_month = by_month.are_of_statement() || by_month.are_neater_than(&by_day);
        let by_days = (fits_day != fits_month).then_some(fits_day);
        // Unrelated payments hardly fall on the same day of each month.
        let is_one_monthly = by_day.are_monthly() != by_month.are_monthly()
            && by_day.span().min(by_month.span()) <= STATEMENT_DAYS;
        let by_days = by_days
            .or((is_one_monthly && has_varied_payments(input)).then_some(by_month.are_monthly()));
        Ok(match (by_days, by_country) {
            (Some(one), Some(other)) if one != other => None,
            (one, other) => one.or(other),
        })
    }
}
