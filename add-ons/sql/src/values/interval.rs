//! Intervals. Months, days and the time are kept apart, because their lengths depend on the calendar. The rules are those of
//! PostgreSQL's `src/backend/utils/adt/timestamp.c` and `datetime.c`.

use std::fmt;
use std::sync::LazyLock;

use regex::Regex;

use crate::failure::SqlResult;
use crate::values::time::{DAY_US, HOUR_US, MINUTE_US, SECOND_US, format_time_of_day};
use crate::values::{ValueType, invalid_text_error, out_of_range_error};

#[derive(Clone, Copy, Debug, Default)]
pub struct Interval {
    pub months: i64,
    pub days: i64,
    pub micros: i64,
}

const fn interval_from_parts(months: i64, days: i64, micros: i64) -> Interval {
    Interval { months, days, micros }
}

const UNITS: [(&[&str], Interval); 9] = [
    (&["microsecond", "microseconds", "us"], interval_from_parts(0, 0, 1)),
    (&["millisecond", "milliseconds", "ms"], interval_from_parts(0, 0, 1000)),
    (&["second", "seconds", "sec", "secs", "s"], interval_from_parts(0, 0, SECOND_US)),
    (&["minute", "minutes", "min", "mins", "m"], interval_from_parts(0, 0, MINUTE_US)),
    (&["hour", "hours", "hr", "hrs", "h"], interval_from_parts(0, 0, HOUR_US)),
    (&["day", "days", "d"], interval_from_parts(0, 1, 0)),
    (&["week", "weeks", "w"], interval_from_parts(0, 7, 0)),
    (&["month", "months", "mon", "mons"], interval_from_parts(1, 0, 0)),
    (&["year", "years", "yr", "yrs", "y"], interval_from_parts(12, 0, 0)),
];

/// A sign, and then a time such as `1:30:00` or a number with a unit.
static PART_PATTERN: LazyLock<Regex> = LazyLock::new(|| {
    let time = r"([0-9]+):([0-5][0-9])(?::([0-5][0-9])(\.[0-9]+)?)?";
    Regex::new(&format!(r"^([+-]?)(?:{time}|([0-9]+)(\.[0-9]+)? *([a-z]+)) *"))
        .expect("the pattern is valid")
});

impl Interval {
    pub fn parse(text: &str) -> SqlResult<Interval> {
        let lower = text.trim_ascii().to_ascii_lowercase();
        let (parts, is_past) = lower.strip_suffix(" ago").map_or((&*lower, false), |it| (it, true));
        let interval = Interval::parse_parts(parts)
            .and_then(|it| it.checked_mul(if is_past { -1 } else { 1 }));
        interval
            .ok_or_else(|| invalid_text_error(text, ValueType::Interval, "1 month 2 days 03:30:00"))
    }

    fn parse_parts(mut rest: &str) -> Option<Interval> {
        let mut sum = Interval::default();
        loop {
            let captures = PART_PATTERN.captures(rest)?;
            let parse_amount = |whole: usize, fraction: Option<usize>, name: &str| {
                let whole = captures.get(whole).map_or(Ok(0), |it| it.as_str().parse()).ok()?;
                let fraction = fraction.and_then(|group| captures.get(group));
                let fraction = fraction.map_or(Ok(0.0), |it| it.as_str().parse()).ok()?;
                let (_, unit) = UNITS.iter().find(|(names, _)| names.contains(&name))?;
                unit.checked_mul(whole)?.checked_add(unit.fraction(fraction))
            };
            let part = match captures.get(8) {
                Some(name) => parse_amount(6, Some(7), name.as_str())?,
                None => parse_amount(2, None, "h")?
                    .checked_add(parse_amount(3, None, "m")?)?
                    .checked_add(parse_amount(4, Some(5), "s")?)?,
            };
            sum = sum.checked_add(part.checked_mul(if &captures[1] == "-" { -1 } else { 1 })?)?;
            rest = &rest[captures[0].len()..];
            if rest.is_empty() {
                return Some(sum);
            }
        }
    }

    /// A fraction of a unit. That of a year has whole months.
    fn fraction(self, fraction: f64) -> Interval {
        if self.months == 12 {
            return interval_from_parts((fraction * 12.0).round_ties_even() as i64, 0, 0);
        }
        let days = fraction * (self.months * 30 + self.days) as f64;
        let micros = days.fract() * DAY_US as f64 + fraction * self.micros as f64;
        interval_from_parts(0, days as i64, micros.round_ties_even() as i64)
    }

    pub fn checked_add(self, other: Interval) -> Option<Interval> {
        let (months, days) =
            (self.months.checked_add(other.months)?, self.days.checked_add(other.days)?);
        Some(interval_from_parts(months, days, self.micros.checked_add(other.micros)?))
    }

    fn checked_mul(self, factor: i64) -> Option<Interval> {
        let (months, days) = (self.months.checked_mul(factor)?, self.days.checked_mul(factor)?);
        Some(interval_from_parts(months, days, self.micros.checked_mul(factor)?))
    }

    pub fn negated(self) -> Interval {
        interval_from_parts(-self.months, -self.days, -self.micros)
    }

    /// A difference of two times: days of 24 hours, and the rest.
    pub fn from_micros(micros: i64) -> Interval {
        interval_from_parts(0, micros / DAY_US, micros % DAY_US)
    }

    /// Multiplies or divides each part. Fractions of months become days, and fractions of days become time.
    pub fn scaled(self, scale: impl Fn(f64) -> f64) -> SqlResult<Interval> {
        let round_to_six_decimals = |number: f64| (number * 1e6).round_ties_even() / 1e6;
        let (months, days) = (scale(self.months as f64), scale(self.days as f64));
        let days_from_months = round_to_six_decimals(months.fract() * 30.0);
        let seconds = round_to_six_decimals(
            (days.fract() + days_from_months - days_from_months.trunc()) * 86_400.0,
        );
        let whole_days = (seconds / 86_400.0).trunc();
        let micros = scale(self.micros as f64) + (seconds - whole_days * 86_400.0) * 1e6;
        let days = days.trunc() + whole_days + days_from_months.trunc();
        match [months, days, micros].iter().all(|part| part.abs() < i64::MAX as f64) {
            true => {
                Ok(interval_from_parts(months as i64, days as i64, micros.round_ties_even() as i64))
            }
            false => Err(out_of_range_error(ValueType::Interval)),
        }
    }

    /// The length by which intervals are compared: a month has 30 days, and a day has 24 hours.
    pub fn length_us(self) -> i128 {
        let days = i128::from(self.months) * 30 + i128::from(self.days);
        days * i128::from(DAY_US) + i128::from(self.micros)
    }
}

impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut words = Vec::new();
        // After a negative part, a positive one has a sign.
        let mut positive_sign = "";
        let parts = [(self.months / 12, "year"), (self.months % 12, "mon"), (self.days, "day")];
        for (count, name) in parts.into_iter().filter(|(count, _)| *count != 0) {
            let (sign, plural) =
                (if count > 0 { positive_sign } else { "" }, if count == 1 { "" } else { "s" });
            words.push(format!("{sign}{count} {name}{plural}"));
            positive_sign = if count < 0 { "+" } else { "" };
        }
        if self.micros != 0 || words.is_empty() {
            let sign = if self.micros < 0 { "-" } else { positive_sign };
            words.push(format!("{sign}{}", format_time_of_day(self.micros.saturating_abs())));
        }
        f.write_str(&words.join(" "))
    }
}
