//! Periods of time in a named time zone. The rules of all time zones are compiled in, so results do not depend on the
//! machine.

use std::borrow::Cow;
use std::str::FromStr;
use std::sync::Arc;

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::document::{Timestamp, Value};
use crate::error::{Error, Result};
use crate::query::event_time::{EventTime, find_zone};
use crate::query::reading::{Coercion, NANOS_PER_SECOND, to_unix_nanos};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const MINUTE_SECONDS: i64 = 60;
const HOUR_SECONDS: i64 = 3600;
const DAY_SECONDS: i64 = 24 * HOUR_SECONDS;

/// The length of a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Period {
    /// An hour.
    Hour,
    /// A day.
    Day,
    /// A week, from Monday.
    Week,
    /// A month.
    Month,
    /// A year.
    Year,
}

impl JsonSchema for Period {
    fn schema_name() -> Cow<'static, str> {
        "Period".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "enum": ["hour", "day", "week", "month", "year"] })
    }
}

impl FromStr for Period {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Ok(match text {
            "hour" => Period::Hour,
            "day" => Period::Day,
            "week" => Period::Week,
            "month" => Period::Month,
            "year" => Period::Year,
            _ => {
                let detail = format!("invalid period {text:?}; use hour, day, week, month or year");
                return Err(Error::invalid(detail));
            }
        })
    }
}

/// A [`Period`], or a minute.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum PeriodUnit {
    Minute,
    Hour,
    Day,
    Week,
    Month,
    Year,
}

impl PeriodUnit {
    /// The same period. `None` for a minute.
    pub fn to_period(self) -> Option<Period> {
        let all = [Period::Hour, Period::Day, Period::Week, Period::Month, Period::Year];
        all.into_iter().find(|period| PeriodUnit::from(*period) == self)
    }
}

impl From<Period> for PeriodUnit {
    fn from(period: Period) -> Self {
        match period {
            Period::Hour => PeriodUnit::Hour,
            Period::Day => PeriodUnit::Day,
            Period::Week => PeriodUnit::Week,
            Period::Month => PeriodUnit::Month,
            Period::Year => PeriodUnit::Year,
        }
    }
}

impl JsonSchema for PeriodUnit {
    fn schema_name() -> Cow<'static, str> {
        "Unit".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "enum": ["minute", "hour", "day", "week", "month", "year"] })
    }
}

/// The beginning of a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PeriodStart {
    /// Seconds since 1970-01-01T00:00:00: for minutes and hours in UTC, for longer periods in local time.
    pub seconds: i64,
    /// For minutes and hours, the offset of local time from UTC in seconds; otherwise 0. It distinguishes the two equal hours at the
    /// end of summer time.
    pub utc_offset_seconds: i64,
}

/// Divides time into periods.
#[derive(Clone, Debug)]
pub(super) struct Calendar {
    unit: PeriodUnit,
    zone: TimeZone,
    /// Reads the values, if they are the event time of their collection.
    pub event_time: Option<Arc<EventTime>>,
}

impl Calendar {
    /// The periods of the time zone `zone_name`.
    pub fn new(period: impl Into<PeriodUnit>, zone_name: &str) -> Result<Self> {
        Ok(Calendar { unit: period.into(), zone: find_zone(zone_name)?, event_time: None })
    }

    /// The period that contains the time `value`: a timestamp, a text in ISO 8601 format, or another value of
    /// [`Coercion::Time`]. A text without an offset is a local time. Returns `None` for other values.
    pub fn period_start(&self, value: &Value) -> Option<PeriodStart> {
        if let Some(event_time) = &self.event_time {
            // A day without a time of day must not become the previous day in another zone.
            let nanos = match self.unit {
                PeriodUnit::Minute | PeriodUnit::Hour => event_time.to_nanos(value)?,
                _ => event_time.to_nanos_with_date_zone(value, &self.zone)?,
            };
            return Some(
                self.period_start_at_seconds(nanos.div_euclid(NANOS_PER_SECOND).try_into().ok()?),
            );
        }
        let parse_iso_text = || self.parse_nanos(value.as_str()?);
        let converted = || Coercion::Time.coerce(value).as_timestamp().map(Timestamp::nanos);
        let nanos = to_unix_nanos(value).or_else(parse_iso_text).or_else(converted)?;
        Some(self.period_start_at_seconds(i64::try_from(nanos.div_euclid(NANOS_PER_SECOND)).ok()?))
    }

    /// Whether the periods are shorter than a day.
    pub fn is_shorter_than_day(&self) -> bool {
        matches!(self.unit, PeriodUnit::Minute | PeriodUnit::Hour)
    }

    /// Whether a value without a period belongs to the group of null. Otherwise it is an error.
    pub fn belongs_to_null_group(&self, value: &Value) -> bool {
        value.is_null() || self.event_time.is_some()
    }

    /// The nanoseconds since 1970 of a text in ISO 8601 format.
    fn parse_nanos(&self, text: &str) -> Option<i128> {
        if let Ok(time) = text.parse::<jiff::Timestamp>() {
            return Some(time.as_nanosecond());
        }
        // The parser of local times ignores the time zone in a text such as `2026-01-31T12:00[Asia/Tokyo]`.
        let local = text.parse::<DateTime>().ok().filter(|_| !text.contains('['))?;
        if let Ok(time) = self.zone.to_timestamp(local) {
            return Some(time.as_nanosecond());
        }
        // The timestamps of the library end before the last day of the year 9999.
        let offset = self.zone.to_offset(jiff::Timestamp::MAX).seconds();
        let nanos = local.duration_since(EPOCH).as_nanos() - i128::from(offset) * NANOS_PER_SECOND;
        (local.year() == 9999).then_some(nanos)
    }

    fn period_start_at_seconds(&self, seconds: i64) -> PeriodStart {
        let (first, last) = (jiff::Timestamp::MIN, jiff::Timestamp::MAX);
        let clamped = seconds.clamp(first.as_second(), last.as_second());
        let utc_offset = self.zone.to_offset(jiff::Timestamp::from_second(clamped).unwrap_or(last));
        let utc_offset_seconds = i64::from(utc_offset.seconds());
        let local_seconds = seconds + utc_offset_seconds;
        let days = local_seconds.div_euclid(DAY_SECONDS);
        let seconds = match self.unit {
            PeriodUnit::Minute | PeriodUnit::Hour => {
                let period_seconds =
                    if self.unit == PeriodUnit::Hour { HOUR_SECONDS } else { MINUTE_SECONDS };
                return PeriodStart {
                    seconds: local_seconds
                        - local_seconds.rem_euclid(period_seconds)
                        - utc_offset_seconds,
                    utc_offset_seconds,
                };
            }
            PeriodUnit::Day => days * DAY_SECONDS,
            // 1970-01-01 was a Thursday.
            PeriodUnit::Week => (days - (days + 3).rem_euclid(7)) * DAY_SECONDS,
            PeriodUnit::Month => {
                civil_time(local_seconds).first_of_month().duration_since(EPOCH).as_secs()
            }
            PeriodUnit::Year => {
                civil_time(local_seconds).first_of_year().duration_since(EPOCH).as_secs()
            }
        };
        PeriodStart {
            seconds: seconds.div_euclid(DAY_SECONDS) * DAY_SECONDS,
            utc_offset_seconds: 0,
        }
    }

    /// The first second after `seconds` that may belong to another period. `None` outside of the years that have rules.
    pub fn next_boundary(&self, seconds: i64) -> Option<i64> {
        let time = jiff::Timestamp::from_second(seconds).ok()?;
        let period_seconds = match self.unit {
            PeriodUnit::Minute => MINUTE_SECONDS,
            PeriodUnit::Hour => HOUR_SECONDS,
            PeriodUnit::Day | PeriodUnit::Week | PeriodUnit::Month | PeriodUnit::Year => {
                DAY_SECONDS
            }
        };
        let local_seconds = seconds + i64::from(self.zone.to_offset(time).seconds());
        let end = seconds + period_seconds - local_seconds.rem_euclid(period_seconds);
        let next_transition = self.zone.following(time).next().map(|it| it.timestamp().as_second());
        Some(next_transition.map_or(end, |next_transition| next_transition.min(end)))
    }

    /// The period as text: `2026`, `2026-01`, `2026-01-05`, or `2026-01-05T13:00:00+01:00`. A week is written as its Monday.
    pub fn format(&self, start: PeriodStart) -> String {
        let local_start = civil_time(start.seconds + start.utc_offset_seconds);
        let year = local_start.year();
        let month = local_start.month();
        let day = local_start.day();
        match self.unit {
            PeriodUnit::Year => format!("{year:04}"),
            PeriodUnit::Month => format!("{year:04}-{month:02}"),
            PeriodUnit::Week | PeriodUnit::Day => format!("{year:04}-{month:02}-{day:02}"),
            PeriodUnit::Minute | PeriodUnit::Hour => {
                let hour = local_start.hour();
                let minute = local_start.minute();
                let sign = if start.utc_offset_seconds < 0 { '-' } else { '+' };
                let minutes = start.utc_offset_seconds.abs() / 60;
                let offset = format!("{sign}{:02}:{:02}", minutes / 60, minutes % 60);
                format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:00{offset}")
            }
        }
    }
}

/// Date and time, `seconds` after 1970. A local time after the year 9999 has no text, so it counts as the end of this year.
fn civil_time(seconds: i64) -> DateTime {
    EPOCH.checked_add(SignedDuration::from_secs(seconds)).unwrap_or(DateTime::MAX)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    fn period_text(period: Period, zone: &str, time: &str) -> String {
        let calendar = Calendar::new(period, zone).unwrap();
        let time = Value::Timestamp(Timestamp::parse(time).unwrap());
        calendar.format(calendar.period_start(&time).unwrap())
    }

    #[test]
    fn a_period_begins_in_its_time_zone() {
        for (period, zone, time, expected) in [
            (Period::Year, "UTC", "2025-12-31T23:30:00Z", "2025"),
            (Period::Year, "Europe/Zurich", "2025-12-31T23:30:00Z", "2026"),
            (Period::Month, "America/New_York", "2026-03-01T04:59:59Z", "2026-02"),
            (Period::Week, "UTC", "2026-01-04T23:59:59Z", "2025-12-29"),
            (Period::Week, "UTC", "2026-01-05T00:00:00Z", "2026-01-05"),
            (Period::Week, "UTC", "1969-12-28T12:00:00Z", "1969-12-22"),
            (Period::Day, "Asia/Kolkata", "2026-01-04T18:30:00Z", "2026-01-05"),
            (Period::Hour, "Asia/Kolkata", "2026-01-04T18:29:00Z", "2026-01-04T23:00:00+05:30"),
            (Period::Hour, "UTC", "1969-12-31T23:59:59.5Z", "1969-12-31T23:00:00+00:00"),
            (Period::Year, "Europe/Zurich", "9999-12-31T23:59:59Z", "9999"),
        ] {
            assert_eq!(period_text(period, zone, time), expected, "{period:?} {zone} {time}");
        }
    }

    #[test]
    fn the_hour_that_is_repeated_when_summer_time_ends_is_two_periods() {
        let hours = ["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z"]
            .map(|time| period_text(Period::Hour, "Europe/Zurich", time));
        assert_eq!(hours, ["2026-10-25T02:00:00+02:00", "2026-10-25T02:00:00+01:00"]);
    }

    #[test]
    fn texts_are_times_with_an_offset_or_local_times() {
        let calendar = Calendar::new(Period::Hour, "Europe/Zurich").unwrap();
        let hour =
            |text: &str| calendar.period_start(&text.into()).map(|start| calendar.format(start));
        let expected = Some("2026-07-01T10:00:00+02:00".to_owned());
        for time in ["2026-07-01T08:15:00.123456789Z", "2026-07-01T10:15:00", "2026-07-01 10:15"] {
            assert_eq!(hour(time), expected, "{time}");
        }
        assert_eq!(hour("2026-07-01"), Some("2026-07-01T00:00:00+02:00".to_owned()));
        let before_midnight = "1969-12-31T22:59:59.5Z";
        assert_eq!(hour(before_midnight), Some("1969-12-31T23:00:00+01:00".to_owned()));
        for other in ["", "yesterday", "2026", "2026-13-01", "2026-07-01T10:15[Asia/Tokyo]"] {
            assert_eq!(hour(other), None, "{other}");
        }
        assert_eq!(calendar.period_start(&Value::Int(20_260_131)), None);
    }

    #[test]
    fn an_unknown_time_zone_is_named() {
        let error = Calendar::new(Period::Day, "Europe/Bern").unwrap_err();
        assert!(error.detail().contains("\"Europe/Bern\""), "{error}");
        assert_eq!("week".parse::<Period>().unwrap(), Period::Week);
        assert!("decade".parse::<Period>().is_err());
    }
}
