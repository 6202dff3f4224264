//! Time zones, and times as text.

use std::sync::{Arc, LazyLock};

use chrono::{
    DateTime, Datelike, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime, Offset, TimeDelta,
    TimeZone,
};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::datatypes::DataType;
use regex::Regex;

use crate::failure::SqlResult;
use crate::values::{ValueType, invalid_text_error, out_of_range_error};

pub const SECOND_US: i64 = 1_000_000;
pub const MINUTE_US: i64 = 60 * SECOND_US;
pub const HOUR_US: i64 = 60 * MINUTE_US;
pub const DAY_US: i64 = 24 * HOUR_US;

#[derive(Clone, Debug)]
pub struct SqlTimeZone {
    name: Arc<str>,
    rules: Tz,
}

impl SqlTimeZone {
    pub fn new(name: &str) -> SqlResult<SqlTimeZone> {
        Ok(SqlTimeZone { name: name.into(), rules: name.parse()? })
    }

    /// The zone in which the values of an array are shown.
    pub fn from_arrow_type(data_type: &DataType) -> SqlResult<SqlTimeZone> {
        match data_type {
            DataType::Timestamp(_, Some(name)) => SqlTimeZone::new(name),
            DataType::List(item) => SqlTimeZone::from_arrow_type(item.data_type()),
            _ => SqlTimeZone::new("UTC"),
        }
    }

    pub fn name(&self) -> Arc<str> {
        self.name.clone()
    }

    /// How far the local time is ahead of UTC.
    pub fn utc_offset(&self, utc_time: NaiveDateTime) -> TimeDelta {
        let offset = self.rules.offset_from_utc_datetime(&map_to_year_with_zone_rules(utc_time));
        TimeDelta::seconds(offset.fix().local_minus_utc().into())
    }

    pub fn utc_to_local(&self, utc_time: NaiveDateTime) -> NaiveDateTime {
        utc_time + self.utc_offset(utc_time)
    }

    /// As in PostgreSQL, a repeated local time is the later moment, and a skipped one has the offset before the change.
    pub fn local_to_utc(&self, local: NaiveDateTime) -> NaiveDateTime {
        match self.rules.offset_from_local_datetime(&map_to_year_with_zone_rules(local)) {
            MappedLocalTime::Single(offset) | MappedLocalTime::Ambiguous(_, offset) => {
                local - offset.fix()
            }
            MappedLocalTime::None => local - self.utc_offset(local - TimeDelta::days(1)),
        }
    }
}

/// The table of changes ends with the year 2099. A later time gets an earlier year with the same calendar.
fn map_to_year_with_zone_rules(time: NaiveDateTime) -> NaiveDateTime {
    if time.year() < 2100 {
        return time;
    }
    let has_same_calendar =
        |it: &NaiveDateTime| it.weekday() == time.weekday() && it.ordinal() == time.ordinal();
    (2060..2100).filter_map(|year| time.with_year(year)).find(has_same_calendar).unwrap_or(time)
}

/// Whether the year has four digits and no era.
pub fn has_four_digit_year(time: &impl Datelike) -> bool {
    (1..=9999).contains(&time.year())
}

/// Microseconds since 1970.
pub fn to_unix_micros(time: NaiveDateTime) -> i64 {
    time.and_utc().timestamp_micros()
}

/// The time so many microseconds after the start of 1970. It is far enough from the ends of the type to add offsets.
pub fn from_unix_micros(micros: i64) -> SqlResult<NaiveDateTime> {
    let time = DateTime::from_timestamp_micros(micros).map(|it| it.naive_utc());
    time.filter(|it| it.year().abs() < 100_000)
        .ok_or_else(|| out_of_range_error(ValueType::Timestamp))
}

/// The microseconds since midnight.
pub fn micros_of_day(time: NaiveTime) -> i64 {
    (time - NaiveTime::MIN).num_microseconds().expect("a day has few microseconds")
}

/// Hours, minutes and seconds, and a fraction without zeros at its end.
pub fn format_time_of_day(micros: i64) -> String {
    let (hours, minutes, seconds) =
        (micros / HOUR_US, micros / MINUTE_US % 60, micros / SECOND_US % 60);
    let fraction = format!(".{:06}", micros % SECOND_US);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{hours:02}:{minutes:02}:{seconds:02}{fraction}")
}

pub fn format_timestamp(time: NaiveDateTime) -> String {
    format!("{} {}", time.date(), format_time_of_day(micros_of_day(time.time())))
}

/// The offset has minutes and seconds only if they are not zero.
pub fn format_timestamptz(utc_time: NaiveDateTime, zone: &SqlTimeZone) -> String {
    let offset = zone.utc_offset(utc_time);
    let sign = if offset < TimeDelta::zero() { '-' } else { '+' };
    let offset_text = format_time_of_day(offset.num_seconds().abs() * SECOND_US);
    format!("{}{sign}{}", format_timestamp(utc_time + offset), offset_text.trim_end_matches(":00"))
}

static ISO_8601_PATTERN: LazyLock<Regex> = LazyLock::new(|| {
    let date = "(?:([0-9]{4})-([0-9]{1,2})-([0-9]{1,2}))?";
    let time = r"(?:(?:^|T| +)([0-9]{1,2}):([0-9]{2})(?::([0-9]{2})(\.[0-9]+)?)?)?";
    let offset = "( *(?:Z|UTC)|(?: *([+-]))(0[0-9]|1[0-5])(?::([0-5][0-9])(?::([0-5][0-9]))?|([0-5][0-9]))?)?";
    Regex::new(&format!("(?i)^{date}{time}{offset}$")).expect("the pattern is valid")
});

/// Reads a time in the form of ISO 8601. Returns the local time as it is written, and its offset if it has one.
pub fn parse(text: &str, sql_type: ValueType) -> SqlResult<(NaiveDateTime, Option<TimeDelta>)> {
    let try_parse = || {
        let captures = ISO_8601_PATTERN.captures(text.trim_ascii())?;
        let number = |group_index: usize| {
            captures.get(group_index).and_then(|it| it.as_str().parse::<u32>().ok())
        };
        let number_or_zero = |group_index| number(group_index).unwrap_or(0);
        let date = match number(1) {
            Some(year) => NaiveDate::from_ymd_opt(year as i32, number(2)?, number(3)?)?,
            None => (sql_type == ValueType::Time).then(NaiveDate::default)?,
        };
        if sql_type == ValueType::Time {
            number(4)?;
        }
        let time = date.and_hms_opt(number_or_zero(4), number_or_zero(5), number_or_zero(6))?;
        let fraction: f64 = captures.get(7).map_or(Ok(0.0), |it| it.as_str().parse()).ok()?;
        let time_with_fraction =
            time + TimeDelta::microseconds((fraction * 1e6).round_ties_even() as i64);
        let offset = captures.get(8).map(|_| {
            let seconds = number_or_zero(10) * 3600
                + (number_or_zero(11) + number_or_zero(13)) * 60
                + number_or_zero(12);
            let is_west = captures.get(9).is_some_and(|sign| sign.as_str() == "-");
            TimeDelta::seconds(i64::from(seconds) * if is_west { -1 } else { 1 })
        });
        Some((if sql_type == ValueType::Date { time } else { time_with_fraction }, offset))
    };
    try_parse().ok_or_else(|| invalid_text_error(text, sql_type, "2026-03-01 09:00:00+01"))
}
