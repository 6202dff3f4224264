//! Operators and functions for dates, times and intervals (PostgreSQL manual, section 9.9).

use chrono::{Datelike, Months, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta};

use crate::failure::{SqlError, SqlResult};
use crate::query::builtin::to_char::to_char;
use crate::query::builtin::{Builtin, BuiltinArgs, builtin, invalid_parameter_error};
use crate::values::ValueType::{
    Date, Float, Integer, Interval, Numeric, Text, Time, Timestamp, TimestampTz,
};
use crate::values::time::{
    DAY_US, HOUR_US, MINUTE_US, SECOND_US, from_unix_micros, micros_of_day, to_unix_micros,
};
use crate::values::{self, SqlTimeZone, Value, division_by_zero_error, out_of_range_error};

pub const FUNCTIONS: &[Builtin] = &[
    builtin("+", &[Date, Integer], Date, |args| add_days(args.time(0), args.integer(1))),
    builtin("+", &[Integer, Date], Date, |args| add_days(args.time(1), args.integer(0))),
    builtin("-", &[Date, Integer], Date, |args| add_days(args.time(0), -args.integer(1))),
    builtin("-", &[Date, Date], Integer, |args| {
        Ok(Value::Integer((args.time(0) - args.time(1)).num_days()))
    }),
    builtin("+", &[Date, Interval], Timestamp, |args| {
        add_interval_value(args, args.time(0), args.interval(1))
    }),
    builtin("+", &[Timestamp, Interval], Timestamp, |args| {
        add_interval_value(args, args.time(0), args.interval(1))
    }),
    builtin("+", &[TimestampTz, Interval], TimestampTz, |args| {
        add_interval_value(args, args.time(0), args.interval(1))
    }),
    builtin("+", &[Interval, Date], Timestamp, |args| {
        add_interval_value(args, args.time(1), args.interval(0))
    }),
    builtin("+", &[Interval, Timestamp], Timestamp, |args| {
        add_interval_value(args, args.time(1), args.interval(0))
    }),
    builtin("+", &[Interval, TimestampTz], TimestampTz, |args| {
        add_interval_value(args, args.time(1), args.interval(0))
    }),
    builtin("-", &[Date, Interval], Timestamp, |args| {
        add_interval_value(args, args.time(0), args.interval(1).negated())
    }),
    builtin("-", &[Timestamp, Interval], Timestamp, |args| {
        add_interval_value(args, args.time(0), args.interval(1).negated())
    }),
    builtin("-", &[TimestampTz, Interval], TimestampTz, |args| {
        add_interval_value(args, args.time(0), args.interval(1).negated())
    }),
    builtin("-", &[Timestamp, Timestamp], Interval, difference),
    builtin("-", &[TimestampTz, TimestampTz], Interval, difference),
    builtin("+", &[Interval, Interval], Interval, |args| {
        add_intervals(args.interval(0), args.interval(1))
    }),
    builtin("-", &[Interval, Interval], Interval, |args| {
        add_intervals(args.interval(0), args.interval(1).negated())
    }),
    builtin("-", &[Interval], Interval, |args| Ok(Value::Interval(args.interval(0).negated()))),
    builtin("*", &[Interval, Float], Interval, |args| {
        args.interval(0).scaled(|it| it * args.float(1)).map(Value::Interval)
    }),
    builtin("*", &[Float, Interval], Interval, |args| {
        args.interval(1).scaled(|it| it * args.float(0)).map(Value::Interval)
    }),
    builtin("/", &[Interval, Float], Interval, |args| match args.float(1) {
        0.0 => Err(division_by_zero_error()),
        divisor => args.interval(0).scaled(|it| it / divisor).map(Value::Interval),
    }),
    builtin("age", &[Timestamp, Timestamp], Interval, age),
    builtin("age", &[TimestampTz, TimestampTz], Interval, age),
    builtin("extract", &[Text, Date], Numeric, extract),
    builtin("extract", &[Text, Time], Numeric, extract),
    builtin("extract", &[Text, Timestamp], Numeric, extract),
    builtin("extract", &[Text, TimestampTz], Numeric, extract),
    builtin("extract", &[Text, Interval], Numeric, extract),
    builtin("date_part", &[Text, Date], Float, extract),
    builtin("date_part", &[Text, Time], Float, extract),
    builtin("date_part", &[Text, Timestamp], Float, extract),
    builtin("date_part", &[Text, TimestampTz], Float, extract),
    builtin("date_part", &[Text, Interval], Float, extract),
    builtin("date_trunc", &[Text, Timestamp], Timestamp, |args| {
        Ok(Value::Timestamp(truncate_to_unit(args.text(0), args.time(1))?.0))
    }),
    builtin("date_trunc", &[Text, TimestampTz], TimestampTz, |args| {
        truncate_timestamptz(args, args.zone)
    }),
    builtin("date_trunc", &[Text, TimestampTz, Text], TimestampTz, |args| {
        truncate_timestamptz(args, &parse_zone(args.text(2))?)
    }),
    builtin("date_bin", &[Interval, Timestamp, Timestamp], Timestamp, |args| {
        date_bin(args).map(Value::Timestamp)
    }),
    builtin("date_bin", &[Interval, TimestampTz, TimestampTz], TimestampTz, |args| {
        date_bin(args).map(Value::TimestampTz)
    }),
    builtin("timezone", &[Text, Timestamp], TimestampTz, |args| {
        Ok(Value::TimestampTz(parse_zone(args.text(0))?.local_to_utc(args.time(1))))
    }),
    builtin("timezone", &[Text, TimestampTz], Timestamp, |args| {
        Ok(Value::Timestamp(parse_zone(args.text(0))?.utc_to_local(args.time(1))))
    }),
    builtin("to_char", &[Timestamp, Text], Text, |args| to_char(args.local_time(0), args.text(1))),
    builtin("to_char", &[TimestampTz, Text], Text, |args| {
        to_char(args.local_time(0), args.text(1))
    }),
    builtin("to_timestamp", &[Float], TimestampTz, |args| {
        // PostgreSQL rounds the microseconds since the year 2000.
        const YEAR_2000_UNIX_SECONDS: i64 = 946_684_800;
        let micros_since_2000 =
            ((args.float(0) - YEAR_2000_UNIX_SECONDS as f64) * 1e6).round_ties_even() as i64;
        from_unix_micros(micros_since_2000.saturating_add(YEAR_2000_UNIX_SECONDS * SECOND_US))
            .map(Value::TimestampTz)
    }),
    builtin("make_date", &[Integer, Integer, Integer], Date, |args| {
        let (year, month, day) = (args.integer(0), args.integer(1), args.integer(2));
        let date = NaiveDate::from_ymd_opt(year as i32, month as u32, day as u32);
        date.map(Value::Date).ok_or_else(|| {
            invalid_parameter_error(format!("there is no date {year}-{month}-{day}"))
        })
    }),
    // These return rows. Their arrays are unnested.
    builtin(
        "generate_series",
        &[Timestamp, Timestamp, Interval],
        values::ValueType::Array(&Timestamp),
        generate_series,
    ),
    builtin(
        "generate_series",
        &[TimestampTz, TimestampTz, Interval],
        values::ValueType::Array(&TimestampTz),
        generate_series,
    ),
];

/// Abbreviations such as `CET` are refused, because PostgreSQL reads them as fixed offsets.
fn parse_zone(name: &str) -> SqlResult<SqlTimeZone> {
    let accepted_name = if name.eq_ignore_ascii_case("utc") {
        Some("UTC")
    } else {
        name.contains('/').then_some(name)
    };
    accepted_name.and_then(|name| SqlTimeZone::new(name).ok()).ok_or_else(|| {
        invalid_parameter_error(format!(
            "invalid time zone {name:?}; use a name such as 'Europe/Zurich'"
        ))
    })
}

fn add_units(time: NaiveDateTime, count: i64, unit_us: i64) -> SqlResult<NaiveDateTime> {
    from_unix_micros(to_unix_micros(time).saturating_add(count.saturating_mul(unit_us)))
}

fn add_days(date: NaiveDateTime, days: i64) -> SqlResult<Value> {
    Ok(Value::Date(add_units(date, days, DAY_US)?.date()))
}

/// Adds months, then days, then the time. With a zone, months and days keep the local time.
fn add_interval(
    mut time: NaiveDateTime,
    interval: values::Interval,
    zone: Option<&SqlTimeZone>,
) -> SqlResult<NaiveDateTime> {
    let to_local = |time| zone.map_or(time, |zone| zone.utc_to_local(time));
    let to_utc = |time| zone.map_or(time, |zone| zone.local_to_utc(time));
    if interval.months != 0 {
        let months = Months::new(interval.months.unsigned_abs() as u32);
        let moved = match interval.months {
            0.. => to_local(time).checked_add_months(months),
            _ => to_local(time).checked_sub_months(months),
        };
        time = to_utc(
            moved
                .filter(values::time::has_four_digit_year)
                .ok_or_else(|| out_of_range_error(Timestamp))?,
        );
    }
    if interval.days != 0 {
        time = to_utc(add_units(to_local(time), interval.days, DAY_US)?);
    }
    add_units(time, interval.micros, 1)
}

fn add_interval_value(
    args: &BuiltinArgs,
    time: NaiveDateTime,
    interval: values::Interval,
) -> SqlResult<Value> {
    match args.result_type {
        TimestampTz => add_interval(time, interval, Some(args.zone)).map(Value::TimestampTz),
        _ => add_interval(time, interval, None).map(Value::Timestamp),
    }
}

fn generate_series(args: &BuiltinArgs) -> SqlResult<Value> {
    let (mut time, end, step) = (args.time(0), args.time(1), args.interval(2));
    let zone = matches!(args.value(0), Value::TimestampTz(_)).then_some(args.zone);
    if step.length_us() == 0 {
        return Err(invalid_parameter_error(
            "the step of generate_series is zero; use one such as '1 day'",
        ));
    }
    let mut elements = Vec::new();
    while if step.length_us() > 0 { time <= end } else { time >= end } {
        args.reserve_memory(1, size_of::<Value>())?;
        elements.push(if zone.is_some() {
            Value::TimestampTz(time)
        } else {
            Value::Timestamp(time)
        });
        time = add_interval(time, step, zone)?;
    }
    Ok(Value::Array(elements))
}

fn add_intervals(left: values::Interval, right: values::Interval) -> SqlResult<Value> {
    left.checked_add(right).map(Value::Interval).ok_or_else(|| out_of_range_error(Interval))
}

fn difference(args: &BuiltinArgs) -> SqlResult<Value> {
    Ok(Value::Interval(values::Interval::from_micros(
        to_unix_micros(args.time(0)) - to_unix_micros(args.time(1)),
    )))
}

/// Subtracts the local times part by part. A missing month has the days of the earlier time's month.
fn age(args: &BuiltinArgs) -> SqlResult<Value> {
    let is_negative = args.time(0) < args.time(1);
    let (late, early) = if is_negative {
        (args.local_time(1), args.local_time(0))
    } else {
        (args.local_time(0), args.local_time(1))
    };
    let month_number = |time: NaiveDateTime| i64::from(time.year()) * 12 + i64::from(time.month());
    let time_diff_us = micros_of_day(late.time()) - micros_of_day(early.time());
    let mut age = values::Interval {
        months: month_number(late) - month_number(early),
        days: i64::from(late.day()) - i64::from(early.day()) + time_diff_us.div_euclid(DAY_US),
        micros: time_diff_us.rem_euclid(DAY_US),
    };
    while age.days < 0 {
        age.days += i64::from(early.num_days_in_month());
        age.months -= 1;
    }
    Ok(Value::Interval(if is_negative { age.negated() } else { age }))
}

/// The name of a unit in lower case and in the singular.
fn normalize_unit(name: &str) -> String {
    let name = name.to_ascii_lowercase();
    name.strip_suffix('s').unwrap_or(&name).to_owned()
}

fn unknown_unit_error(name: &str) -> SqlError {
    invalid_parameter_error(format!(
        "the unit {name:?} is not supported here; use one such as 'hour' or 'month'"
    ))
}

fn extract(args: &BuiltinArgs) -> SqlResult<Value> {
    let (name, value) = (normalize_unit(args.text(0)), args.value(1));
    let time_us = match value {
        Value::Interval(interval) => interval.micros,
        Value::Time(time) => micros_of_day(*time),
        _ => micros_of_day(args.local_time(1).time()),
    };
    if args.result_type == Float
        && let Some(float_result) = date_part_as_float(&name, value, time_us)
    {
        return Value::from_finite_float(float_result);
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
        ("epoch", Value::Date(_)) => ((to_unix_micros(args.time(1)) / SECOND_US).into(), 0),
        ("epoch", _) => (to_unix_micros(args.time(1)).into(), 6),
        (_, Value::Interval(_) | Value::Time(_)) => return Err(unknown_unit_error(args.text(0))),
        _ => (
            extract_from_date(&name, args.local_time(1).date())
                .ok_or_else(|| unknown_unit_error(args.text(0)))?
                .into(),
            0,
        ),
    };
    Value::Numeric(values::Numeric::new(digits, scale)).cast(args.result_type, args.zone)
}

/// For these results of `date_part`, PostgreSQL adds floats, which can change the last digit.
fn date_part_as_float(unit: &str, value: &Value, time_us: i64) -> Option<f64> {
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

fn extract_from_date(unit: &str, date: NaiveDate) -> Option<i64> {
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
fn truncate_to_unit(name: &str, time: NaiveDateTime) -> SqlResult<(NaiveDateTime, bool)> {
    let within_day =
        |unit_us: i64| Ok((add_units(time, -to_unix_micros(time).rem_euclid(unit_us), 1)?, false));
    let first_day_of_month =
        |month| NaiveDate::from_ymd_opt(time.year(), month, 1).expect("each month has a first day");
    let date = match normalize_unit(name).as_str() {
        "microsecond" => return within_day(1),
        "millisecond" => return within_day(1000),
        "second" => return within_day(SECOND_US),
        "minute" => return within_day(MINUTE_US),
        "hour" => return within_day(HOUR_US),
        "day" => time.date(),
        "week" => time.date() - TimeDelta::days(time.weekday().num_days_from_monday().into()),
        "month" => first_day_of_month(time.month()),
        "quarter" => first_day_of_month(time.quarter() * 3 - 2),
        "year" => first_day_of_month(1),
        _ => return Err(unknown_unit_error(name)),
    };
    Ok((date.and_time(NaiveTime::MIN), true))
}

/// An hour keeps its offset, so the repeated hour in autumn remains two hours.
fn truncate_timestamptz(args: &BuiltinArgs, zone: &SqlTimeZone) -> SqlResult<Value> {
    let (start, is_day_or_longer) =
        truncate_to_unit(args.text(0), zone.utc_to_local(args.time(1)))?;
    Ok(Value::TimestampTz(if is_day_or_longer {
        zone.local_to_utc(start)
    } else {
        start - zone.utc_offset(args.time(1))
    }))
}

fn date_bin(args: &BuiltinArgs) -> SqlResult<NaiveDateTime> {
    let step_us = i64::try_from(args.interval(0).length_us()).unwrap_or(0);
    if step_us <= 0 || args.interval(0).months != 0 {
        let step = args.interval(0);
        return Err(invalid_parameter_error(format!(
            "the step of date_bin is {step}; use a positive one without months"
        )));
    }
    add_units(
        args.time(1),
        -(to_unix_micros(args.time(1)) - to_unix_micros(args.time(2))).rem_euclid(step_us),
        1,
    )
}
