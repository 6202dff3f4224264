//! Operators and functions for dates, times and intervals (PostgreSQL manual, section 9.9).

use chrono::{Datelike, Months, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta};

use crate::failure::{Failure, Outcome};
use crate::query::builtin::to_char::to_char;
use crate::query::builtin::{Arguments, Builtin, builtin, invalid};
use crate::values::Type::{Date, Float, Integer, Interval, Local, Moment, Numeric, Text, Time};
use crate::values::time::{
    DAY_US, HOUR_US, MINUTE_US, SECOND_US, micros, micros_of_day, of_micros,
};
use crate::values::{self, Value, Zone, division_by_zero, too_large};

pub const ALL: &[Builtin] = &[
    builtin("+", &[Date, Integer], Date, |a| add_days(a.time(0), a.integer(1))),
    builtin("+", &[Integer, Date], Date, |a| add_days(a.time(1), a.integer(0))),
    builtin("-", &[Date, Integer], Date, |a| add_days(a.time(0), -a.integer(1))),
    builtin("-", &[Date, Date], Integer, |a| {
        Ok(Value::Integer((a.time(0) - a.time(1)).num_days()))
    }),
    builtin("+", &[Date, Interval], Local, |a| add(a, a.time(0), a.interval(1))),
    builtin("+", &[Local, Interval], Local, |a| add(a, a.time(0), a.interval(1))),
    builtin("+", &[Moment, Interval], Moment, |a| add(a, a.time(0), a.interval(1))),
    builtin("+", &[Interval, Date], Local, |a| add(a, a.time(1), a.interval(0))),
    builtin("+", &[Interval, Local], Local, |a| add(a, a.time(1), a.interval(0))),
    builtin("+", &[Interval, Moment], Moment, |a| add(a, a.time(1), a.interval(0))),
    builtin("-", &[Date, Interval], Local, |a| add(a, a.time(0), a.interval(1).negated())),
    builtin("-", &[Local, Interval], Local, |a| add(a, a.time(0), a.interval(1).negated())),
    builtin("-", &[Moment, Interval], Moment, |a| add(a, a.time(0), a.interval(1).negated())),
    builtin("-", &[Local, Local], Interval, difference),
    builtin("-", &[Moment, Moment], Interval, difference),
    builtin("+", &[Interval, Interval], Interval, |a| sum(a.interval(0), a.interval(1))),
    builtin("-", &[Interval, Interval], Interval, |a| sum(a.interval(0), a.interval(1).negated())),
    builtin("-", &[Interval], Interval, |a| Ok(Value::Interval(a.interval(0).negated()))),
    builtin("*", &[Interval, Float], Interval, |a| {
        a.interval(0).scaled(|it| it * a.float(1)).map(Value::Interval)
    }),
    builtin("*", &[Float, Interval], Interval, |a| {
        a.interval(1).scaled(|it| it * a.float(0)).map(Value::Interval)
    }),
    builtin("/", &[Interval, Float], Interval, |a| match a.float(1) {
        0.0 => Err(division_by_zero()),
        divisor => a.interval(0).scaled(|it| it / divisor).map(Value::Interval),
    }),
    builtin("age", &[Local, Local], Interval, age),
    builtin("age", &[Moment, Moment], Interval, age),
    builtin("extract", &[Text, Date], Numeric, extract),
    builtin("extract", &[Text, Time], Numeric, extract),
    builtin("extract", &[Text, Local], Numeric, extract),
    builtin("extract", &[Text, Moment], Numeric, extract),
    builtin("extract", &[Text, Interval], Numeric, extract),
    builtin("date_part", &[Text, Date], Float, extract),
    builtin("date_part", &[Text, Time], Float, extract),
    builtin("date_part", &[Text, Local], Float, extract),
    builtin("date_part", &[Text, Moment], Float, extract),
    builtin("date_part", &[Text, Interval], Float, extract),
    builtin("date_trunc", &[Text, Local], Local, |a| {
        Ok(Value::Local(truncate(a.text(0), a.time(1))?.0))
    }),
    builtin("date_trunc", &[Text, Moment], Moment, |a| truncate_moment(a, a.zone)),
    builtin("date_trunc", &[Text, Moment, Text], Moment, |a| truncate_moment(a, &zone(a.text(2))?)),
    builtin("date_bin", &[Interval, Local, Local], Local, |a| bin(a).map(Value::Local)),
    builtin("date_bin", &[Interval, Moment, Moment], Moment, |a| bin(a).map(Value::Moment)),
    builtin("timezone", &[Text, Local], Moment, |a| {
        Ok(Value::Moment(zone(a.text(0))?.moment(a.time(1))))
    }),
    builtin("timezone", &[Text, Moment], Local, |a| {
        Ok(Value::Local(zone(a.text(0))?.local(a.time(1))))
    }),
    builtin("to_char", &[Local, Text], Text, |a| to_char(a.local(0), a.text(1))),
    builtin("to_char", &[Moment, Text], Text, |a| to_char(a.local(0), a.text(1))),
    builtin("to_timestamp", &[Float], Moment, |a| {
        // PostgreSQL rounds the microseconds since the year 2000.
        const START_S: i64 = 946_684_800;
        let since = ((a.float(0) - START_S as f64) * 1e6).round_ties_even() as i64;
        of_micros(since.saturating_add(START_S * SECOND_US)).map(Value::Moment)
    }),
    builtin("make_date", &[Integer, Integer, Integer], Date, |a| {
        let (year, month, day) = (a.integer(0), a.integer(1), a.integer(2));
        let date = NaiveDate::from_ymd_opt(year as i32, month as u32, day as u32);
        date.map(Value::Date)
            .ok_or_else(|| invalid(format!("there is no date {year}-{month}-{day}")))
    }),
    // These return rows. Their arrays are unnested.
    builtin("generate_series", &[Local, Local, Interval], values::Type::Array(&Local), series),
    builtin("generate_series", &[Moment, Moment, Interval], values::Type::Array(&Moment), series),
];

/// Abbreviations such as `CET` are refused, because PostgreSQL reads them as fixed offsets.
fn zone(name: &str) -> Outcome<Zone> {
    let known = if name.eq_ignore_ascii_case("utc") {
        Some("UTC")
    } else {
        name.contains('/').then_some(name)
    };
    known.and_then(|name| Zone::new(name).ok()).ok_or_else(|| {
        invalid(format!("invalid time zone {name:?}; use a name such as 'Europe/Zurich'"))
    })
}

fn later(time: NaiveDateTime, count: i64, unit_us: i64) -> Outcome<NaiveDateTime> {
    of_micros(micros(time).saturating_add(count.saturating_mul(unit_us)))
}

fn add_days(date: NaiveDateTime, days: i64) -> Outcome<Value> {
    Ok(Value::Date(later(date, days, DAY_US)?.date()))
}

/// Adds months, then days, then the time. With a zone, months and days keep the local time.
fn shifted(
    mut time: NaiveDateTime,
    interval: values::Interval,
    zone: Option<&Zone>,
) -> Outcome<NaiveDateTime> {
    let local = |time| zone.map_or(time, |zone| zone.local(time));
    let moment = |time| zone.map_or(time, |zone| zone.moment(time));
    if interval.months != 0 {
        let months = Months::new(interval.months.unsigned_abs() as u32);
        let moved = match interval.months {
            0.. => local(time).checked_add_months(months),
            _ => local(time).checked_sub_months(months),
        };
        time = moment(moved.filter(values::time::has_text).ok_or_else(|| too_large(Local))?);
    }
    if interval.days != 0 {
        time = moment(later(local(time), interval.days, DAY_US)?);
    }
    later(time, interval.micros, 1)
}

fn add(a: &Arguments, time: NaiveDateTime, interval: values::Interval) -> Outcome<Value> {
    match a.result {
        Moment => shifted(time, interval, Some(a.zone)).map(Value::Moment),
        _ => shifted(time, interval, None).map(Value::Local),
    }
}

fn series(a: &Arguments) -> Outcome<Value> {
    let (mut time, end, step) = (a.time(0), a.time(1), a.interval(2));
    let zone = matches!(a.value(0), Value::Moment(_)).then_some(a.zone);
    if step.length_us() == 0 {
        return Err(invalid("the step of generate_series is zero; use one such as '1 day'"));
    }
    let mut all = Vec::new();
    while if step.length_us() > 0 { time <= end } else { time >= end } {
        a.reserve(1, size_of::<Value>())?;
        all.push(if zone.is_some() { Value::Moment(time) } else { Value::Local(time) });
        time = shifted(time, step, zone)?;
    }
    Ok(Value::Array(all))
}

fn sum(left: values::Interval, right: values::Interval) -> Outcome<Value> {
    left.plus(right).map(Value::Interval).ok_or_else(|| too_large(Interval))
}

fn difference(a: &Arguments) -> Outcome<Value> {
    Ok(Value::Interval(values::Interval::of_micros(micros(a.time(0)) - micros(a.time(1)))))
}

/// Subtracts the local times part by part. A missing month has the days of the earlier time's month.
fn age(a: &Arguments) -> Outcome<Value> {
    let is_negative = a.time(0) < a.time(1);
    let (late, early) =
        if is_negative { (a.local(1), a.local(0)) } else { (a.local(0), a.local(1)) };
    let month = |time: NaiveDateTime| i64::from(time.year()) * 12 + i64::from(time.month());
    let time = micros_of_day(late.time()) - micros_of_day(early.time());
    let mut age = values::Interval {
        months: month(late) - month(early),
        days: i64::from(late.day()) - i64::from(early.day()) + time.div_euclid(DAY_US),
        micros: time.rem_euclid(DAY_US),
    };
    while age.days < 0 {
        age.days += i64::from(early.num_days_in_month());
        age.months -= 1;
    }
    Ok(Value::Interval(if is_negative { age.negated() } else { age }))
}

/// The name of a unit in lower case and in the singular.
fn unit(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    name.strip_suffix('s').unwrap_or(&name).to_owned()
}

fn unknown_unit(name: &str) -> Failure {
    invalid(format!("the unit {name:?} is not supported here; use one such as 'hour' or 'month'"))
}

fn extract(a: &Arguments) -> Outcome<Value> {
    let (name, value) = (unit(a.text(0)), a.value(1));
    let time_us = match value {
        Value::Interval(interval) => interval.micros,
        Value::Time(time) => micros_of_day(*time),
        _ => micros_of_day(a.local(1).time()),
    };
    if a.result == Float
        && let Some(sum) = sum_of_floats(&name, value, time_us)
    {
        return Value::of_float(sum);
    }
    let (digits, scale): (i128, u32) = match (name.as_str(), value) {
        ("microsecond", _) => ((time_us % MINUTE_US).into(), 0),
        ("millisecond", _) => ((time_us % MINUTE_US).into(), 3),
        ("second", _) => ((time_us % MINUTE_US).into(), 6),
        ("minute", _) => ((time_us / MINUTE_US % 60).into(), 0),
        ("hour", _) => ((time_us / HOUR_US).into(), 0),
        ("day", Value::Interval(it)) => (it.days.into(), 0),
        ("month", Value::Interval(it)) => ((it.months % 12).into(), 0),
        ("year", Value::Interval(it)) => ((it.months / 12).into(), 0),
        // Here a year has 365.25 days, and not 360.
        ("epoch", Value::Interval(it)) => {
            (it.length_us() + i128::from(it.months / 12) * i128::from(126 * HOUR_US), 6)
        }
        ("epoch", Value::Time(_)) => (time_us.into(), 6),
        ("epoch", Value::Date(_)) => ((micros(a.time(1)) / SECOND_US).into(), 0),
        ("epoch", _) => (micros(a.time(1)).into(), 6),
        (_, Value::Interval(_) | Value::Time(_)) => return Err(unknown_unit(a.text(0))),
        _ => (of_date(&name, a.local(1).date()).ok_or_else(|| unknown_unit(a.text(0)))?.into(), 0),
    };
    Value::Numeric(values::Numeric::new(digits, scale)).cast(a.result, a.zone)
}

/// For these results of `date_part`, PostgreSQL adds floats, which can change the last digit.
fn sum_of_floats(unit: &str, value: &Value, time_us: i64) -> Option<f64> {
    let (seconds, micros) =
        ((time_us % MINUTE_US / SECOND_US) as f64, (time_us % SECOND_US) as f64);
    match (unit, value) {
        ("second", _) => Some(seconds + micros / 1e6),
        ("millisecond", _) => Some(seconds * 1e3 + micros / 1e3),
        ("epoch", Value::Interval(it)) => {
            let days =
                [365.25 * (it.months / 12) as f64, 30.0 * (it.months % 12) as f64, it.days as f64];
            Some(days.into_iter().fold(time_us as f64 / 1e6, |sum, days| sum + days * 86_400.0))
        }
        _ => None,
    }
}

fn of_date(unit: &str, date: NaiveDate) -> Option<i64> {
    Some(match unit {
        "year" => date.year().into(),
        "isoyear" => date.iso_week().year().into(),
        "quarter" => date.quarter().into(),
        "month" => date.month().into(),
        "week" => date.iso_week().week().into(),
        "day" => date.day().into(),
        "doy" => date.ordinal().into(),
        "dow" => date.weekday().num_days_from_sunday().into(),
        "isodow" => date.weekday().number_from_monday().into(),
        _ => return None,
    })
}

/// The beginning of the unit, and whether the unit is a day or longer.
fn truncate(name: &str, time: NaiveDateTime) -> Outcome<(NaiveDateTime, bool)> {
    let within_day = |unit_us: i64| Ok((later(time, -micros(time).rem_euclid(unit_us), 1)?, false));
    let first_of =
        |month| NaiveDate::from_ymd_opt(time.year(), month, 1).expect("each month has a first day");
    let date = match unit(name).as_str() {
        "microsecond" => return within_day(1),
        "millisecond" => return within_day(1000),
        "second" => return within_day(SECOND_US),
        "minute" => return within_day(MINUTE_US),
        "hour" => return within_day(HOUR_US),
        "day" => time.date(),
        "week" => time.date() - TimeDelta::days(time.weekday().num_days_from_monday().into()),
        "month" => first_of(time.month()),
        "quarter" => first_of(time.quarter() * 3 - 2),
        "year" => first_of(1),
        _ => return Err(unknown_unit(name)),
    };
    Ok((date.and_time(NaiveTime::MIN), true))
}

/// An hour keeps its offset, so the repeated hour in autumn remains two hours.
fn truncate_moment(a: &Arguments, zone: &Zone) -> Outcome<Value> {
    let (start, is_date) = truncate(a.text(0), zone.local(a.time(1)))?;
    Ok(Value::Moment(if is_date { zone.moment(start) } else { start - zone.offset(a.time(1)) }))
}

fn bin(a: &Arguments) -> Outcome<NaiveDateTime> {
    let step_us = i64::try_from(a.interval(0).length_us()).unwrap_or(0);
    if step_us <= 0 || a.interval(0).months != 0 {
        let step = a.interval(0);
        return Err(invalid(format!(
            "the step of date_bin is {step}; use a positive one without months"
        )));
    }
    later(a.time(1), -(micros(a.time(1)) - micros(a.time(2))).rem_euclid(step_us), 1)
}
