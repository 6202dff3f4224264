//! Time zones, and times as text.

use std::sync::{Arc, LazyLock};

use chrono::{
    DateTime, Datelike, MappedLocalTime, NaiveDate, NaiveDateTime, NaiveTime, Offset, TimeDelta,
    TimeZone,
};
use datafusion::arrow::array::timezone::Tz;
use datafusion::arrow::datatypes::DataType;
use regex::Regex;

use crate::failure::Outcome;
use crate::values::{Type, too_large, unreadable};

pub const SECOND_US: i64 = 1_000_000;
pub const MINUTE_US: i64 = 60 * SECOND_US;
pub const HOUR_US: i64 = 60 * MINUTE_US;
pub const DAY_US: i64 = 24 * HOUR_US;

#[derive(Clone, Debug)]
pub struct Zone {
    name: Arc<str>,
    rules: Tz,
}

impl Zone {
    pub fn new(name: &str) -> Outcome<Zone> {
        Ok(Zone { name: name.into(), rules: name.parse()? })
    }

    /// The zone in which the values of an array are shown.
    pub fn of(data_type: &DataType) -> Outcome<Zone> {
        match data_type {
            DataType::Timestamp(_, Some(name)) => Zone::new(name),
            DataType::List(item) => Zone::of(item.data_type()),
            _ => Zone::new("UTC"),
        }
    }

    pub fn name(&self) -> Arc<str> {
        self.name.clone()
    }

    /// How far the local time is ahead of UTC.
    pub fn offset(&self, moment: NaiveDateTime) -> TimeDelta {
        let offset = self.rules.offset_from_utc_datetime(&with_rules(moment));
        TimeDelta::seconds(offset.fix().local_minus_utc().into())
    }

    pub fn local(&self, moment: NaiveDateTime) -> NaiveDateTime {
        moment + self.offset(moment)
    }

    /// As in PostgreSQL, a repeated local time is the later moment, and a skipped one has the offset before the change.
    pub fn moment(&self, local: NaiveDateTime) -> NaiveDateTime {
        match self.rules.offset_from_local_datetime(&with_rules(local)) {
            MappedLocalTime::Single(offset) | MappedLocalTime::Ambiguous(_, offset) => {
                local - offset.fix()
            }
            MappedLocalTime::None => local - self.offset(local - TimeDelta::days(1)),
        }
    }
}

/// The table of changes ends with the year 2099. A later time gets an earlier year with the same calendar.
fn with_rules(time: NaiveDateTime) -> NaiveDateTime {
    if time.year() < 2100 {
        return time;
    }
    let is_same =
        |it: &NaiveDateTime| it.weekday() == time.weekday() && it.ordinal() == time.ordinal();
    (2060..2100).filter_map(|year| time.with_year(year)).find(is_same).unwrap_or(time)
}

/// Whether the year has four digits and no era.
pub fn has_text(time: &impl Datelike) -> bool {
    (1..=9999).contains(&time.year())
}

/// Microseconds since 1970.
pub fn micros(time: NaiveDateTime) -> i64 {
    time.and_utc().timestamp_micros()
}

/// The time so many microseconds after the start of 1970. It is far enough from the ends of the type to add offsets.
pub fn of_micros(micros: i64) -> Outcome<NaiveDateTime> {
    let time = DateTime::from_timestamp_micros(micros).map(|it| it.naive_utc());
    time.filter(|it| it.year().abs() < 100_000).ok_or_else(|| too_large(Type::Local))
}

/// The microseconds since midnight.
pub fn micros_of_day(time: NaiveTime) -> i64 {
    (time - NaiveTime::MIN).num_microseconds().expect("a day has few microseconds")
}

/// Hours, minutes and seconds, and a fraction without zeros at its end.
pub fn clock(micros: i64) -> String {
    let (hours, minutes, seconds) =
        (micros / HOUR_US, micros / MINUTE_US % 60, micros / SECOND_US % 60);
    let fraction = format!(".{:06}", micros % SECOND_US);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{hours:02}:{minutes:02}:{seconds:02}{fraction}")
}

pub fn local_text(time: NaiveDateTime) -> String {
    format!("{} {}", time.date(), clock(micros_of_day(time.time())))
}

/// The offset has minutes and seconds only if they are not zero.
pub fn moment_text(moment: NaiveDateTime, zone: &Zone) -> String {
    let offset = zone.offset(moment);
    let sign = if offset < TimeDelta::zero() { '-' } else { '+' };
    let size = clock(offset.num_seconds().abs() * SECOND_US);
    format!("{}{sign}{}", local_text(moment + offset), size.trim_end_matches(":00"))
}

static FORM: LazyLock<Regex> = LazyLock::new(|| {
    let date = "(?:([0-9]{4})-([0-9]{1,2})-([0-9]{1,2}))?";
    let time = r"(?:(?:^|T| +)([0-9]{1,2}):([0-9]{2})(?::([0-9]{2})(\.[0-9]+)?)?)?";
    let offset = "( *(?:Z|UTC)|(?: *([+-]))(0[0-9]|1[0-5])(?::([0-5][0-9])(?::([0-5][0-9]))?|([0-5][0-9]))?)?";
    Regex::new(&format!("(?i)^{date}{time}{offset}$")).expect("the pattern is valid")
});

/// Reads a time in the form of ISO 8601. Returns the local time as it is written, and its offset if it has one.
pub fn parse(text: &str, of: Type) -> Outcome<(NaiveDateTime, Option<TimeDelta>)> {
    let read = || {
        let found = FORM.captures(text.trim_ascii())?;
        let number = |place: usize| found.get(place).and_then(|it| it.as_str().parse::<u32>().ok());
        let or_zero = |place| number(place).unwrap_or(0);
        let date = match number(1) {
            Some(year) => NaiveDate::from_ymd_opt(year as i32, number(2)?, number(3)?)?,
            None => Some(NaiveDate::default()).filter(|_| of == Type::Time)?,
        };
        if of == Type::Time {
            number(4)?;
        }
        let time = date.and_hms_opt(or_zero(4), or_zero(5), or_zero(6))?;
        let fraction: f64 = found.get(7).map_or(Ok(0.0), |it| it.as_str().parse()).ok()?;
        let exact = time + TimeDelta::microseconds((fraction * 1e6).round_ties_even() as i64);
        let offset = found.get(8).map(|_| {
            let seconds = or_zero(10) * 3600 + (or_zero(11) + or_zero(13)) * 60 + or_zero(12);
            let is_west = found.get(9).is_some_and(|sign| sign.as_str() == "-");
            TimeDelta::seconds(i64::from(seconds) * if is_west { -1 } else { 1 })
        });
        Some((if of == Type::Date { time } else { exact }, offset))
    };
    read().ok_or_else(|| unreadable(text, of, "2026-03-01 09:00:00+01"))
}
