//! Finds the notation in which the values of a field are times.

use std::cmp::Ordering;

use blockdb::unstable::collections::EventTime;
use blockdb::{Result, Value};
use jiff::fmt::strtime::BrokenDownTime;

use super::TimeFieldGuess;
use super::lenient_parser::{self, DateOrder};
use crate::spreadsheet::value_to_text;

/// Other times have a year that was misread. These are 1980 and 2100, in microseconds.
const PLAUSIBLE_TIME_RANGE_US: std::ops::Range<i64> = 315_532_800_000_000..4_102_444_800_000_000;
/// Numbers since 1970, and dates without marks.
const NUMERIC_FORMATS: [&str; 3] = ["%Y%m%d", "%Y%m%d%H%M%S", "%s"];
/// A notation is tried on all values only if it reads one of so many.
const SAMPLE_VALUE_COUNT: usize = 5;
const DATE_FORMATS: &[&str] = &[
    "%d.%m.%Y",
    "%d/%m/%Y",
    "%m/%d/%Y",
    "%d-%m-%Y",
    "%m-%d-%Y",
    "%Y/%m/%d",
    "%d/%b/%Y",
    "%d-%b-%Y",
    "%d %b %Y",
    "%b %d, %Y",
    "%B %d, %Y",
    "%d %B %Y",
    "%a, %d %b %Y",
    "%Y.%m.%d",
    "%Y.%m.%d.",
    "%d-%b-%y",
    "%d %b %y",
    "%d.%m.%y",
    "%d/%m/%y",
    "%m/%d/%y",
    "%d-%m-%y",
    "%m-%d-%y",
    "%d/%b/%y",
    "%b %d %Y",
    "%b-%d-%Y",
    "%d%b%Y",
    "%d. %m. %Y",
    "%Y-%m-%d",
    "%Y年%m月%d日",
];
const TIME_OF_DAY_FORMATS: &[&str] = &[
    "",
    " %H:%M",
    " %H:%M:%S%.f",
    " %I:%M %p",
    " %I:%M:%S %p",
    " %H:%M:%S %z",
    ":%H:%M:%S %z",
    " %H:%M:%S GMT",
    ", %I:%M:%S%.f %p",
    " @ %H:%M:%S%.f",
    " %H:%M:%S UTC",
    " %H:%M:%S%.f %:z",
    " %H:%M:%S%.f %z UTC",
    ", %H:%M:%S",
    ", %H:%M",
    ", %I:%M %p",
];
/// Notations that do not consist of a day and then a time of day.
const OTHER_FORMATS: [&str; 4] =
    ["%a %b %d %H:%M:%S%.f %Y", "%a %b %d %H:%M:%S %z %Y", "%Y%m%dT%H%M%SZ", "/Date(%s)/"];

/// The notation of a field.
#[derive(Clone, Debug, PartialEq)]
pub enum TimeNotation {
    /// One that needs no `time_format`.
    Default,
    Format(String),
    /// No value shows the order of day and month.
    Ambiguous {
        day_first: String,
        month_first: String,
    },
}

/// A notation, and the number of values that it reads.
struct NotationMatch {
    notation: TimeNotation,
    count: usize,
}

/// The guess with the notation that reads most values, and at least `min_matches`. `user_format` is the user's format.
pub fn guess_notation(
    field: &str,
    values: &[&Value],
    min_matches: usize,
    user_format: Option<&str>,
) -> Result<Option<TimeFieldGuess>> {
    let exact = best_format(field, values, user_format)?;
    let lenient = (exact.count < values.len())
        .then(|| best_date_order(values, user_format))
        .filter(|it| it.count > exact.count);
    let needs_lenient_parsing = lenient.is_some();
    let NotationMatch { notation, count } = lenient.unwrap_or(exact);
    Ok((count >= min_matches).then(|| TimeFieldGuess {
        field: field.to_owned(),
        notation,
        needs_lenient_parsing,
    }))
}

fn best_format(field: &str, values: &[&Value], user_format: Option<&str>) -> Result<NotationMatch> {
    let can_parse = |time: &EventTime, value: &Value| {
        time.read(value).is_some_and(|it| {
            user_format.is_some() || PLAUSIBLE_TIME_RANGE_US.contains(&it.micros())
        })
    };
    let time = EventTime::new(field, user_format, None)?;
    let unparsed: Vec<&Value> = values.iter().copied().filter(|it| !can_parse(&time, it)).collect();
    let notation =
        user_format.map_or(TimeNotation::Default, |it| TimeNotation::Format(it.to_owned()));
    let mut best = NotationMatch { notation, count: values.len() - unparsed.len() };
    if user_format.is_some() || unparsed.is_empty() {
        return Ok(best);
    }
    let sample_values = || unparsed.iter().step_by(unparsed.len().div_ceil(SAMPLE_VALUE_COUNT));
    let date_formats = DATE_FORMATS.iter().filter(|date_format| {
        sample_values()
            .any(|it| BrokenDownTime::parse_prefix(date_format, value_to_text(it).trim()).is_ok())
    });
    let date_time_formats = date_formats.flat_map(|date_format| {
        TIME_OF_DAY_FORMATS.iter().map(move |time_format| format!("{date_format}{time_format}"))
    });
    for format in
        date_time_formats.chain(NUMERIC_FORMATS.into_iter().chain(OTHER_FORMATS).map(str::to_owned))
    {
        let time = EventTime::new(field, Some(&format), None)?;
        if !sample_values().any(|it| can_parse(&time, it)) {
            continue;
        }
        let count = values.iter().filter(|it| can_parse(&time, it)).count();
        if count > best.count {
            best = NotationMatch { notation: TimeNotation::Format(format), count };
        } else if let TimeNotation::Format(day_first) = &best.notation
            && count == best.count
            && day_first.starts_with("%d")
            && format.starts_with("%m")
        {
            best.notation =
                TimeNotation::Ambiguous { day_first: day_first.clone(), month_first: format };
        }
    }
    Ok(best)
}

fn best_date_order(values: &[&Value], user_format: Option<&str>) -> NotationMatch {
    let count = |order| {
        values.iter().filter_map(|it| lenient_parser::parse(&value_to_text(it), order)).count()
    };
    if let Some(format) = user_format {
        return NotationMatch {
            notation: TimeNotation::Format(format.to_owned()),
            count: count(DateOrder::from_format(format)),
        };
    }
    let [count_without_date_order, day_first_count, month_first_count] =
        [None, Some(DateOrder::DayFirst), Some(DateOrder::MonthFirst)].map(count);
    let [day_first, month_first] =
        [DateOrder::DayFirst, DateOrder::MonthFirst].map(|it| it.to_time_format().to_owned());
    let count = day_first_count.max(month_first_count);
    let notation = match day_first_count.cmp(&month_first_count) {
        _ if count_without_date_order == count => TimeNotation::Default,
        Ordering::Greater => TimeNotation::Format(day_first),
        Ordering::Less => TimeNotation::Format(month_first),
        Ordering::Equal => TimeNotation::Ambiguous { day_first, month_first },
    };
    NotationMatch { notation, count }
}
