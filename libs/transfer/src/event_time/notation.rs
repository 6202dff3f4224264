//! Finds the notation in which the values of a field are times.

use blockdb::hosting::collections::EventTime;
use blockdb::{Result, Value};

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

/// The notation that reads most values, and at least `needed`. `given` is the user's format.
pub fn find(
    field: &str,
    values: &[&Value],
    needed: usize,
    given: Option<&str>,
) -> Result<Option<Notation>> {
    let count = |format: Option<&str>| -> Result<usize> {
        let time = EventTime::new(field, format, None)?;
        let is_read = |value: &&&Value| {
            time.read(value)
                .is_some_and(|it| given.is_some() || PLAUSIBLE_US.contains(&it.micros()))
        };
        let is_promising =
            values.iter().step_by(values.len().div_ceil(PROBES).max(1)).any(|it| is_read(&it));
        Ok(if is_promising { values.iter().filter(is_read).count() } else { 0 })
    };
    let mut most = count(given)?;
    let mut best = given.map_or(Notation::Default, |it| Notation::Format(it.to_owned()));
    if given.is_some() || most == values.len() {
        return Ok((most >= needed).then_some(best));
    }
    let dates = DAYS.iter().flat_map(|day| CLOCKS.iter().map(move |clock| format!("{day}{clock}")));
    for format in dates.chain(COUNTS.into_iter().chain(OTHERS).map(str::to_owned)) {
        let read = count(Some(&format))?;
        if read > most {
            most = read;
            best = Notation::Format(format);
        } else if let Notation::Format(day_first) = &best
            && read == most
            && day_first.starts_with("%d")
            && format.starts_with("%m")
        {
            best = Notation::Ambiguous { day_first: day_first.clone(), month_first: format };
        }
    }
    Ok((most >= needed).then_some(best))
}
