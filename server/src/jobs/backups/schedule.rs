//! When the next backup is due.

use blockdb::unstable::text::duration::{self, DAYS, HOURS, MINUTES};
use blockdb::{Error, Result};
use jiff::Timestamp;
use jiff::civil::Time;
use jiff::tz::TimeZone;

/// The shortest interval. Each backup ends the blocks of all collections.
const INTERVAL_US_MIN: i64 = 60 * SECOND_US;
const SECOND_US: i64 = 1_000_000;

/// Times of backups.
#[derive(Clone, Debug, PartialEq)]
pub enum BackupCadence {
    /// So many microseconds after the last one.
    IntervalUs(i64),
    /// Every day at this time.
    Daily(Time, TimeZone),
}

impl BackupCadence {
    /// Parses `6h`, `03:30` or `03:30 Europe/Berlin`.
    pub fn parse(text: &str) -> Result<BackupCadence> {
        let invalid_error = |reason: &str| {
            Error::invalid(format!(
                "invalid schedule {text:?}: {reason}; use an interval, as 6h, or a time, as 03:30 or 03:30 Europe/Berlin"
            ))
        };
        let mut words = text.split_whitespace();
        let first = words.next().unwrap_or_default();
        let zone = words.next();
        if words.next().is_some() {
            return Err(invalid_error("it has too many parts"));
        }
        if let Some((hour, minute)) = first.split_once(':') {
            let number = |digits: &str| {
                let is_number = digits.len() == 2 && digits.bytes().all(|it| it.is_ascii_digit());
                digits.parse::<i8>().ok().filter(|_| is_number)
            };
            let time = number(hour).zip(number(minute));
            let time = time.and_then(|(hour, minute)| Time::new(hour, minute, 0, 0).ok());
            let time = time.ok_or_else(|| invalid_error("the time of day is invalid"))?;
            let zone = match zone {
                None => TimeZone::UTC,
                Some(name) => {
                    TimeZone::get(name).map_err(|_| invalid_error("the time zone is unknown"))?
                }
            };
            return Ok(BackupCadence::Daily(time, zone));
        }
        if zone.is_some() {
            return Err(invalid_error("an interval has no time zone"));
        }
        let interval = duration::parse_duration(first, &[MINUTES, HOURS, DAYS]);
        let interval_us = interval.map(|it| i64::try_from(it.as_micros()).unwrap_or(i64::MAX));
        match interval_us {
            Some(interval_us) if interval_us >= INTERVAL_US_MIN => {
                Ok(BackupCadence::IntervalUs(interval_us))
            }
            Some(_) => Err(invalid_error("the interval is too short")),
            None => Err(invalid_error("the interval needs a number and m, h or d")),
        }
    }

    /// When the backup after the one of `last_us` is due. Both are microseconds since 1970.
    pub fn next_us(&self, last_us: i64) -> i64 {
        match self {
            BackupCadence::IntervalUs(interval_us) => last_us.saturating_add(*interval_us),
            BackupCadence::Daily(time, zone) => {
                let next = next_daily(last_us, *time, zone);
                // Only times outside of the calendar have none.
                next.unwrap_or_else(|| last_us.saturating_add(24 * 3600 * SECOND_US))
            }
        }
    }
}

/// The first `time` of a day after `last_us`. A time that is skipped when clocks change is replaced by one shortly
/// after.
fn next_daily(last_us: i64, time: Time, zone: &TimeZone) -> Option<i64> {
    let last = Timestamp::from_microsecond(last_us).ok()?;
    let mut date = last.to_zoned_datetime(zone.clone()).date();
    loop {
        let next = date.to_datetime(time).to_zoned_datetime(zone.clone()).ok()?.timestamp();
        if next > last {
            return Some(next.as_microsecond());
        }
        date = date.tomorrow().ok()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next_backup_time(schedule: &str, last: &str) -> String {
        let last_us = blockdb::Timestamp::parse(last).unwrap().micros();
        let next_us = BackupCadence::parse(schedule).unwrap().next_us(last_us);
        blockdb::Timestamp::from_micros(next_us).to_string()[..16].to_owned()
    }

    #[test]
    fn the_next_backup_follows_an_interval_or_the_clock_of_a_time_zone() {
        for (schedule, last, expected) in [
            ("6h", "2026-03-01T22:00:00Z", "2026-03-02T04:00"),
            ("30m", "2026-03-01T22:00:00Z", "2026-03-01T22:30"),
            ("2d", "2026-02-28T22:00:00Z", "2026-03-02T22:00"),
            ("03:30", "2026-03-01T03:29:59Z", "2026-03-01T03:30"),
            ("03:30", "2026-03-01T03:30:00Z", "2026-03-02T03:30"),
            ("03:30 Europe/Berlin", "2026-03-01T12:00:00Z", "2026-03-02T02:30"),
            // Clocks change on 2026-03-29 from 02:00 to 03:00.
            ("03:30 Europe/Berlin", "2026-03-28T12:00:00Z", "2026-03-29T01:30"),
            ("02:30 Europe/Berlin", "2026-03-28T12:00:00Z", "2026-03-29T01:30"),
            ("02:30 Europe/Berlin", "2026-03-29T01:30:00Z", "2026-03-30T00:30"),
        ] {
            assert_eq!(next_backup_time(schedule, last), expected, "{schedule} after {last}");
        }
    }

    #[test]
    fn an_invalid_schedule_is_refused_with_its_text() {
        for text in ["", "6", "h", "0h", "-1h", "6 h", "25:00", "3:30", "03:30 Nowhere", "6h UTC"] {
            let error = BackupCadence::parse(text).unwrap_err();
            assert!(error.detail().contains(&format!("{text:?}")), "{error}");
        }
    }
}
