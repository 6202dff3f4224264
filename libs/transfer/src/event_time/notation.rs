//! Finds the notation in which the values of a field are times.

use std::cmp::Ordering;

use blockdb::hosting::collections::EventTime;
use blockdb::{Result, Value};
use jiff::fmt::strtime::BrokenDownTime;

use super::Guess;
use super::loose::{self, Order};
use crate::spreadsheet::text;

/// Other times have a year that was misread. These are 1980 and 2100, in microseconds.
const PLAUSIBLE_US: std::ops::Range<i64> = 315_532_800_000_000..4_102_444_800_000_000;
/// Numbers since 1970, and dates without marks.
const COUNTS: [&str; 3] = ["%Y%m%d", "%Y%m%d%H%M%S", "%s"];
/// A notation is tried on all values only if it reads one of so many.
const PROBES: usize = 5;
const DAYS: &[&str] = &[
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
const CLOCKS: &[&str] = &[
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
const OTHERS: [&str; 4] =
    ["%a %b %d %H:%M:%S%.f %Y", "%a %b %d %H:%M:%S %z %Y", "%Y%m%dT%H%M%SZ", "/Date(%s)/"];

/// The notation of a field.
#[derive(Clone, Debug, PartialEq)]
pub enum Notation {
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
struct Fit {
    notation: Notation,
    count: usize,
}

/// The guess with the notation that reads most values, and at least `needed`. `given` is the user's format.
pub fn find(
    field: &str,
    values: &[&Value],
    needed: usize,
    given: Option<&str>,
) -> Result<Option<Guess>> {
    let exact = best_format(field, values, given)?;
    let loose = (exact.count < values.len())
        .then(|| best_order(values, given))
        .filter(|it| it.count > exact.count);
    let is_loose = loose.is_some();
    let Fit { notation, count } = loose.unwrap_or(exact);
    Ok((count >= needed).then(|| Guess { field: field.to_owned(), notation, is_loose }))
}

fn best_format(field: &str, values: &[&Value], given: Option<&str>) -> Result<Fit> {
    let reads = |time: &EventTime, value: &Value| {
        time.read(value).is_some_and(|it| given.is_some() || PLAUSIBLE_US.contains(&it.micros()))
    };
    let time = EventTime::new(field, given, None)?;
    let unread: Vec<&Value> = values.iter().copied().filter(|it| !reads(&time, it)).collect();
    let notation = given.map_or(Notation::Default, |it| Notation::Format(it.to_owned()));
    let mut best = Fit { notation, count: values.len() - unread.len() };
    if given.is_some() || unread.is_empty() {
        return Ok(best);
    }
    let probes = || unread.iter().step_by(unread.len().div_ceil(PROBES));
    let days = DAYS.iter().filter(|day| {
        probes().any(|it| BrokenDownTime::parse_prefix(day, text(it).trim()).is_ok())
    });
    let dates = days.flat_map(|day| CLOCKS.iter().map(move |clock| format!("{day}{clock}")));
    for format in dates.chain(COUNTS.into_iter().chain(OTHERS).map(str::to_owned)) {
        let time = EventTime::new(field, Some(&format), None)?;
        if !probes().any(|it| reads(&time, it)) {
            continue;
        }
        let count = values.iter().filter(|it| reads(&time, it)).count();
        if count > best.count {
            best = Fit { notation: Notation::Format(format), count };
        } else if let Notation::Format(day_first) = &best.notation
            && count == best.count
            && day_first.starts_with("%d")
            && format.starts_with("%m")
        {
            best.notation =
                Notation::Ambiguous { day_first: day_first.clone(), month_first: format };
        }
    }
    Ok(best)
}

fn best_order(values: &[&Value], given: Option<&str>) -> Fit {
    let count = |order| values.iter().filter_map(|it| loose::read(&text(it), order)).count();
    if let Some(format) = given {
        return Fit {
            notation: Notation::Format(format.to_owned()),
            count: count(Order::of(format)),
        };
    }
    let [plain, by_day, by_month] = [None, Some(Order::Day), Some(Order::Month)].map(count);
    let [day_first, month_first] = [Order::Day, Order::Month].map(|it| it.format().to_owned());
    let count = by_day.max(by_month);
    let notation = match by_day.cmp(&by_month) {
        _ if plain == count => Notation::Default,
        Ordering::Greater => Notation::Format(day_first),
        Ordering::Less => Notation::Format(month_first),
        Ordering::Equal => Notation::Ambiguous { day_first, month_first },
    };
    Fit { notation, count }
}
