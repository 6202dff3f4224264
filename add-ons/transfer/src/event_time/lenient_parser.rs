//! Reads times that no single `time_format` describes: mixed notations, months in other languages, and abbreviated zones.

use std::fmt;

use jiff::civil::{Date, Time};
use jiff::tz::TimeZoneDatabase;

use super::{TIME_TEXT_BYTES_MAX, date_words};

/// Other years were misread.
const PLAUSIBLE_YEARS: std::ops::Range<u32> = 1980..2100;

/// The words before a time of day in Chinese, Japanese and Korean, with the first hour of their half of the day.
const CJK_AM_PM_PREFIXES: [(&str, i8); 6] =
    [("上午", 0), ("下午", 12), ("午前", 0), ("午後", 12), ("오전", 0), ("오후", 12)];

/// The first of the three numbers of a date such as `03/04/26`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DateOrder {
    DayFirst,
    MonthFirst,
    Year,
}

impl DateOrder {
    /// The order in a `time_format`. `None` if its dates cannot be misread.
    pub fn from_format(format: &str) -> Option<DateOrder> {
        let day = format.find("%d")?;
        let month = format.find("%m")?;
        match format.get(..2)? {
            "%Y" => None,
            "%y" => Some(DateOrder::Year),
            _ if day < month => Some(DateOrder::DayFirst),
            _ => Some(DateOrder::MonthFirst),
        }
    }

    /// A `time_format` with this order.
    pub fn to_time_format(self) -> &'static str {
        match self {
            DateOrder::DayFirst => "%d/%m/%Y",
            DateOrder::MonthFirst => "%m/%d/%Y",
            DateOrder::Year => "%y/%m/%d",
        }
    }
}

/// The parts that a text has. Formatting it gives ISO 8601.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ParsedTime {
    pub date: Date,
    pub time_of_day: Option<Time>,
    pub offset_seconds: Option<i32>,
}

impl fmt::Display for ParsedTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(time_of_day) = self.time_of_day else { return self.date.fmt(f) };
        self.date.to_datetime(time_of_day).fmt(f)?;
        let Some(offset) = self.offset_seconds else { return Ok(()) };
        let sign = if offset < 0 { '-' } else { '+' };
        write!(f, "{sign}{:02}:{:02}", offset.abs() / 3600, offset.abs() / 60 % 60)
    }
}

/// Reads a text exactly as `format` describes it.
pub fn parse_with_format(text: &str, format: &str) -> Option<ParsedTime> {
    let parts = jiff::fmt::strtime::parse(format, text).ok()?;
    // `%Y` also reads two digits.
    let time = parts.to_datetime().ok().filter(|it| it.year() >= 100)?;
    Some(ParsedTime {
        date: time.date(),
        time_of_day: parts.hour().map(|_| time.time()),
        offset_seconds: parts.offset().map(|it| it.seconds()),
    })
}

/// Reads a text in any common notation. Without `order`, only dates that need none are read.
pub fn parse(text: &str, order: Option<DateOrder>) -> Option<ParsedTime> {
    if text.len() > TIME_TEXT_BYTES_MAX {
        return None;
    }
    let mut scanner = Scanner::new(text);
    let date = scanner.take_date(order)?;
    scanner.skip_fillers();
    // A second date, as in `04/17/2023 as of 04/15/2023`, is the value date.
    if scanner.rest.starts_with("as of ") {
        scanner.rest = "";
    }
    if scanner.time_of_day.is_none() && !scanner.rest.is_empty() {
        scanner.take_time_and_zone()?;
        scanner.skip_fillers();
    }
    if scanner.rest.contains('/') {
        let zone = TimeZoneDatabase::bundled().get(scanner.rest.trim_end_matches(']')).ok()?;
        let moment =
            zone.to_timestamp(date.to_datetime(scanner.time_of_day.unwrap_or_default())).ok()?;
        scanner.offset_seconds.get_or_insert(zone.to_offset(moment).seconds());
    } else if !scanner.rest.is_empty() && scanner.offset_seconds.is_none() {
        return None;
    }
    Some(ParsedTime {
        date,
        time_of_day: scanner.time_of_day,
        offset_seconds: scanner.offset_seconds,
    })
}

/// Whether a text is a date in some order. Digits alone could be an id.
pub fn is_date(text: &str) -> bool {
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    text.len() > "1.2.30".len()
        && (3..text.len()).contains(&digits)
        && [DateOrder::DayFirst, DateOrder::MonthFirst]
            .into_iter()
            .any(|it| parse(text, Some(it)).is_some())
}

/// Whether a text is only a time of day.
pub fn is_time_of_day(text: &str) -> bool {
    let mut scanner = Scanner::new(text);
    scanner.take_time_and_zone().is_some()
        && scanner.time_of_day.is_some()
        && (scanner.rest.is_empty() || date_words::is_filler(scanner.rest))
}

#[derive(Clone, Copy)]
enum DatePart {
    /// One or two digits.
    ShortNumber(u32),
    Year(u32),
    Month(u32),
}

struct Scanner<'t> {
    rest: &'t str,
    time_of_day: Option<Time>,
    offset_seconds: Option<i32>,
}

fn date_of(year: u32, month: u32, day: u32) -> Option<Date> {
    // POSIX has this rule for `%y`.
    let century = match year {
        0..69 => 2000,
        69..100 => 1900,
        _ => 0,
    };
    let year = Some(century + year).filter(|it| PLAUSIBLE_YEARS.contains(it))?;
    Date::new(year as i16, month as i8, day as i8).ok()
}

impl<'t> Scanner<'t> {
    fn new(text: &'t str) -> Self {
        Scanner {
            rest: text.trim().trim_start_matches(['\'', '"', '=', '[', '`']),
            time_of_day: None,
            offset_seconds: None,
        }
    }

    /// The number of digits that follow.
    fn peek_digit_count(&self) -> usize {
        self.rest.bytes().take_while(u8::is_ascii_digit).count()
    }

    /// Takes up to `digits_max` digits.
    fn take_number(&mut self, digits_max: usize) -> Option<u32> {
        let (digits, rest) = self.rest.split_at(self.peek_digit_count().min(digits_max));
        self.rest = rest;
        digits.parse().ok()
    }

    /// The letters that follow.
    fn peek_word(&self) -> &'t str {
        &self.rest[..self.rest.find(|it: char| !it.is_alphabetic()).unwrap_or(self.rest.len())]
    }

    fn skip_word(&mut self) {
        self.rest = self.rest[self.peek_word().len()..].trim_start();
    }

    /// Takes one of these marks, if a digit follows it.
    fn take_separator(&mut self, separators: &[u8]) -> bool {
        let is_present =
            matches!(self.rest.as_bytes(), [mark, b'0'..=b'9', ..] if separators.contains(mark));
        self.rest = &self.rest[usize::from(is_present)..];
        is_present
    }

    /// Skips punctuation, and words that add nothing to a date, such as weekdays and "at".
    fn skip_fillers(&mut self) {
        loop {
            self.rest = self.rest.trim_start_matches(|it: char| {
                !it.is_alphanumeric() || matches!(it, '年' | '月' | '日' | '년' | '월' | '일')
            });
            if !date_words::is_filler(self.peek_word()) {
                return;
            }
            self.skip_word();
        }
    }

    fn take_date(&mut self, order: Option<DateOrder>) -> Option<Date> {
        use DatePart::{Month, ShortNumber, Year};
        if matches!(self.peek_digit_count(), 8 | 12 | 14) {
            return self.take_compact_date(order);
        }
        // A sign begins an amount.
        if !self.rest.starts_with(char::is_alphanumeric) {
            return None;
        }
        let first = self.take_date_part(true)?;
        let order = order.or(self.rest.starts_with('.').then_some(DateOrder::DayFirst));
        let second = self.take_date_part(false)?;
        let third = self.take_date_part(matches!(first, Month(_)))?;
        match ([first, second, third], order) {
            ([Year(year), ShortNumber(month) | Month(month), ShortNumber(day)], _)
            | ([ShortNumber(day), Month(month), ShortNumber(year) | Year(year)], _)
            | ([Month(month), ShortNumber(day), ShortNumber(year) | Year(year)], _) => {
                date_of(year, month, day)
            }
            ([ShortNumber(year), ShortNumber(month), ShortNumber(day)], Some(DateOrder::Year))
            | (
                [ShortNumber(day), ShortNumber(month), ShortNumber(year) | Year(year)],
                Some(DateOrder::DayFirst),
            )
            | (
                [ShortNumber(month), ShortNumber(day), ShortNumber(year) | Year(year)],
                Some(DateOrder::MonthFirst),
            ) => date_of(year, month, day),
            _ => None,
        }
    }

    /// Takes a date of eight digits.
    fn take_compact_date(&mut self, order: Option<DateOrder>) -> Option<Date> {
        let first_four_digits = self.take_number(4)?;
        let last_four_digits = self.take_number(4)?;
        // Such a number is an amount.
        if matches!(self.rest.as_bytes(), [b'.' | b',', b'0'..=b'9', ..]) {
            return None;
        }
        match order {
            _ if PLAUSIBLE_YEARS.contains(&first_four_digits)
                && !PLAUSIBLE_YEARS.contains(&last_four_digits) =>
            {
                date_of(first_four_digits, last_four_digits / 100, last_four_digits % 100)
            }
            Some(DateOrder::DayFirst) if PLAUSIBLE_YEARS.contains(&last_four_digits) => {
                date_of(last_four_digits, first_four_digits % 100, first_four_digits / 100)
            }
            Some(DateOrder::MonthFirst) if PLAUSIBLE_YEARS.contains(&last_four_digits) => {
                date_of(last_four_digits, first_four_digits / 100, first_four_digits % 100)
            }
            _ => None,
        }
    }

    /// Takes a day, a month or a year. The command `date` writes the time of day before the year.
    fn take_date_part(&mut self, may_follow_time_of_day: bool) -> Option<DatePart> {
        self.skip_fillers();
        match self.peek_digit_count() {
            0 => {
                let month = date_words::parse_month(self.peek_word())?;
                self.skip_word();
                Some(DatePart::Month(month))
            }
            digits @ (1 | 2) if may_follow_time_of_day && self.rest[digits..].starts_with(':') => {
                self.take_time_and_zone()?;
                self.take_date_part(false)
            }
            1 | 2 => self.take_number(2).map(DatePart::ShortNumber),
            4 => self.take_number(4).map(DatePart::Year),
            _ => None,
        }
    }

    fn take_time_and_zone(&mut self) -> Option<()> {
        if self.peek_digit_count() > 0 {
            self.time_of_day = Some(self.take_time_of_day()?);
        } else if let Some((word, hours)) =
            CJK_AM_PM_PREFIXES.iter().find(|(word, _)| self.rest.starts_with(word))
        {
            self.rest = self.rest[word.len()..].trim_start();
            let time_of_day = self.take_time_of_day()?;
            self.time_of_day =
                Some(time_of_day.with().hour(time_of_day.hour() % 12 + hours).build().ok()?);
        }
        // OFX writes `[-5:EST]`.
        if let Some((hours, _)) = self.rest.strip_prefix('[').and_then(|it| it.split_once(':')) {
            self.offset_seconds = Some(i32::from(hours.parse::<i8>().ok()?) * 3600);
            return Some(());
        }
        self.rest = self.rest.trim_start_matches([' ', '(']);
        let word = self.peek_word();
        if let Some(zone) = date_words::find_zone(word) {
            self.offset_seconds = Some(i32::from(zone.offset_hours) * 3600);
            self.skip_word();
        } else if word.len() <= 4 && word.ends_with('T') {
            // The zone of the collection decides what another abbreviation means.
            self.skip_word();
        }
        let sign = if self.rest.starts_with('-') { -1 } else { 1 };
        if self.take_separator(b"+-") {
            let hours = self.take_number(2).filter(|it| *it <= 14)?;
            self.take_separator(b":");
            let minutes = self.take_number(2).unwrap_or(0);
            self.offset_seconds = Some(sign * (hours * 3600 + minutes * 60) as i32);
        }
        Some(())
    }

    fn take_time_of_day(&mut self) -> Option<Time> {
        let is_compact = matches!(self.peek_digit_count(), 4 | 6);
        let mut hour = self.take_number(2)?;
        if !is_compact && !self.take_separator(b":.h") {
            return None;
        }
        let minute = self.take_number(2)?;
        let has_seconds = (is_compact && self.peek_digit_count() > 0) || self.take_separator(b":.");
        let second = if has_seconds { self.take_number(2)? } else { 0 };
        let mut nanos = 0;
        // After a colon, the number counts milliseconds.
        let digits_min = if self.rest.starts_with(':') { 3 } else { 1 };
        if has_seconds && self.take_separator(b".,:") {
            let digits = self.peek_digit_count().clamp(digits_min, 9);
            nanos = self.take_number(9)? * 10_u32.pow(9 - digits as u32);
        }
        self.rest = self.rest.trim_start();
        for (mark, hours) in
            [("am", 0), ("pm", 12), ("a.m.", 0), ("p.m.", 12), ("a. m.", 0), ("p. m.", 12)]
        {
            if let Some((word, rest)) = self.rest.split_at_checked(mark.len())
                && word.eq_ignore_ascii_case(mark)
                && !rest.starts_with(char::is_alphabetic)
            {
                hour = hour % 12 + hours;
                self.rest = rest;
            }
        }
        Time::new(hour as i8, minute as i8, second as i8, nanos as i32).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_in_common_notations() {
        for (text, expected) in [
            ("4 de março de 2026", "2026-03-04"),
            ("March 4th, 2026 at 12:05 a.m.", "2026-03-04T00:05:00"),
            ("Wed Mar  4 18:21:58 CET 2026", "2026-03-04T18:21:58+01:00"),
            ("03/04/2026 as of 03/02/2026", "2026-03-04"),
            ("3/4/26 6:50 PM PST", "2026-03-04T18:50:00-08:00"),
            ("20260304;093000", "2026-03-04T09:30:00"),
            ("20260304120000[-5:EST]", "2026-03-04T12:00:00-05:00"),
            ("2026-03-04 17:41:44,747 America/Chicago", "2026-03-04T17:41:44.747-06:00"),
            ("2026-03-04 09:30:00 +0530 IST", "2026-03-04T09:30:00+05:30"),
            ("2026년 3월 4일", "2026-03-04"),
        ] {
            assert_eq!(
                parse(text, Some(DateOrder::MonthFirst)).map(|it| it.to_string()).as_deref(),
                Some(expected),
                "{text}"
            );
        }
    }

    #[test]
    fn amounts_addresses_and_sentences_are_not_dates() {
        for text in [
            "1,200.50",
            "20260304.50",
            "10.1.20.7",
            "1.2.3",
            "09:30:15",
            "03/04/2026 rent",
            "Mar 14 04:47:44",
        ] {
            assert!(!is_date(text), "{text}");
        }
    }
}
