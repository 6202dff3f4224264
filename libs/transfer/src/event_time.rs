//! Recognises the field that says when the events of a collection happened, and offers the settings that read it.

use std::collections::BTreeMap;

use blockdb::hosting::collections::{EventTime, FieldPath};
use blockdb::{Collection, Object, Result, Timestamp, Value};

/// The newest records that are examined.
const RECORDS_MAX: u64 = 1000;
/// The levels of objects in which a time is looked for.
const LEVELS_MAX: usize = 3;
/// One of so many records may lack a time.
const RECORDS_PER_EXCEPTION: usize = 10;
/// Other times are numbers that only look like one, or have a year that was misread. They are 1980 and 2100, in microseconds.
const PLAUSIBLE_US: std::ops::Range<i64> = 315_532_800_000_000..4_102_444_800_000_000;
/// The length of `1.3.26`.
const DATE_CHARS_MIN: usize = 6;
/// The length of `14.03.2026 09:30`. Durations are shorter.
const MOMENT_CHARS_MIN: usize = 16;
/// Parts of names, the most telling first.
const NAMES: [&str; 8] =
    ["eventtime", "timestamp", "timecreated", "creationtime", "time", "date", "datum", "created"];
/// Whole names that are too short to be looked for as parts.
const SHORT_NAMES: [&str; 4] = ["at", "ts", "t", "when"];
/// Parts of the names of dates on which no event was recorded.
const OTHER_DATES: [&str; 3] = ["birth", "due", "expir"];
/// The years 1980 to 2099 as the numbers of days that spreadsheets store.
const SPREADSHEET_DAYS: std::ops::Range<f64> = 29_221.0..73_051.0;
const DAYS: [&str; 20] = [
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
];
const CLOCKS: [&str; 10] = [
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
];
/// Notations that do not consist of a day and then a time of day.
const OTHERS: [&str; 4] =
    ["%a %b %d %H:%M:%S%.f %Y", "%a %b %d %H:%M:%S %z %Y", "%Y%m%dT%H%M%SZ", "/Date(%s)/"];

/// A sentence with the command that sets the event time. `None` if the collection has one, or no field looks like one. `configure` is the
/// command up to its settings, and `quote` protects a word from the shell.
pub fn offer(
    collection: &Collection,
    configure: &str,
    quote: impl Fn(&str) -> String,
) -> Result<Option<String>> {
    if collection.describe()?.settings.time_field.is_some() {
        return Ok(None);
    }
    let records = collection.find(Object::new())?.sort("-$seq")?.limit(RECORDS_MAX).all()?;
    let mut fields = BTreeMap::new();
    for record in &records {
        collect(&record.document.try_to_object()?, &mut Vec::new(), &mut fields);
    }
    // Even a short table can have a row with units or totals.
    let exceptions =
        if records.len() > 2 { records.len().div_ceil(RECORDS_PER_EXCEPTION) } else { 0 };
    let needed = records.len() - exceptions;
    let mut fields: Vec<_> =
        fields.into_iter().filter(|(_, values)| values.len() >= needed).collect();
    fields.sort_by_key(|(field, _)| (rank(field), field.len()));
    for (field, values) in &fields {
        // Many numbers are of the size of a time.
        if rank(field) > NAMES.len()
            && values[0].as_str().is_none()
            && values[0].as_timestamp().is_none()
        {
            continue;
        }
        let formats = formats_of(field, values, needed)?;
        let command = |format: &Option<String>| {
            let format = format.as_ref().map(|format| format!(" time_format={}", quote(format)));
            format!("{configure} time_field={}{}", quote(field), format.unwrap_or_default())
        };
        let how = match &formats[..] {
            [] => continue,
            [only] => format!(": {}", command(only)),
            [day_first, month_first, ..] => format!(
                ", say whether its dates begin with the day: {}; or with the month: {}",
                command(day_first),
                command(month_first)
            ),
        };
        let zone = match has_offset(field, formats[0].as_deref(), &values[0])? {
            true => "",
            false => "; add time_zone=ZONE unless its times are in UTC",
        };
        return Ok(Some(format!(
            "{field:?} looks like the time of the events. To use it in queries instead of the time of the import{how}{zone}"
        )));
    }
    // Other names are also those of durations, such as `response_time`.
    let is_time = |field: &str| NAMES.contains(&field.to_lowercase().trim_start_matches('@'));
    let is_days = |value: &Value| value.as_f64().is_some_and(|it| SPREADSHEET_DAYS.contains(&it));
    if let Some((field, _)) = fields.iter().find(|it| is_time(&it.0) && it.1.iter().all(is_days)) {
        return Ok(Some(format!(
            "{field:?} has numbers, so queries use the time of the import. If they are days of a spreadsheet, format them as dates there"
        )));
    }
    let is_long = |value: &Value| value.as_str().is_some_and(|it| it.len() >= DATE_CHARS_MIN);
    let is_moment = |text: &str| text.len() >= MOMENT_CHARS_MIN && text.contains(':');
    let unread = fields.iter().find(|(field, values)| {
        is_time(field) && is_long(&values[0])
            || rank(field) < NAMES.len() && values[0].as_str().is_some_and(is_moment)
    });
    Ok(unread.map(|(field, _)| {
        format!(
            "the notation of {field:?} is unknown, so queries use the time of the import. If it has year, month and day, \
             describe it as for strftime: {configure} time_field={} time_format=FORMAT",
            quote(field)
        )
    }))
}

/// Adds the values that could be times, by their paths.
fn collect(object: &Object, names: &mut Vec<String>, fields: &mut BTreeMap<String, Vec<Value>>) {
    for (name, value) in object.iter() {
        names.push(name.to_owned());
        match value {
            Value::Object(inner) if names.len() < LEVELS_MAX => collect(inner, names, fields),
            Value::String(text) if !text.contains(|it: char| it.is_ascii_digit()) => {}
            Value::String(_) | Value::Timestamp(_) | Value::Int(_) | Value::Float(_) => {
                let path = FieldPath::from_names(&*names).as_str().to_owned();
                fields.entry(path).or_default().push(value.clone());
            }
            _ => {}
        }
        names.pop();
    }
}

/// Lower for a name that is more likely to be that of the event time. Above the length of [`NAMES`] if it says nothing.
fn rank(field: &str) -> usize {
    let name = field.to_lowercase();
    let letters = name.replace(['_', '-', ' '], "");
    let is_short = SHORT_NAMES.contains(&name.as_str()) || name.ends_with("_at");
    let is_other = OTHER_DATES.iter().any(|part| letters.contains(part));
    NAMES
        .iter()
        .position(|part| letters.contains(part))
        .map(|position| if is_other { NAMES.len() } else { position })
        .unwrap_or(NAMES.len() + usize::from(!is_short))
}

/// The formats that read most values, and at least `needed`. `None` is the default notation.
fn formats_of(field: &str, values: &[Value], needed: usize) -> Result<Vec<Option<String>>> {
    // A path beyond the limits cannot be a setting.
    if FieldPath::parse(field).is_err() {
        return Ok(Vec::new());
    }
    // Only the name tells counts from times, and versions such as 1.2.3 from dates with a short year.
    let is_named = rank(field) <= NAMES.len();
    let days = DAYS.iter().filter(|day| is_named || !day.ends_with("%y"));
    let others = days.flat_map(|day| CLOCKS.map(|clock| format!("{day}{clock}")));
    let counts = ["%s", "%Y%m%d", "%Y%m%d%H%M%S"].into_iter().filter(|_| is_named).chain(OTHERS);
    let (mut best, mut most) = (Vec::new(), needed);
    for format in [None].into_iter().chain(others.chain(counts.map(str::to_owned)).map(Some)) {
        let time = EventTime::new(field, format.as_deref(), None)?;
        let is_plausible = |time: Timestamp| PLAUSIBLE_US.contains(&time.micros());
        let unread = values.iter().filter(|value| !time.read(value).is_some_and(is_plausible));
        let read = values.len() - unread.take(values.len() - most + 1).count();
        if read > most {
            (best, most) = (Vec::new(), read);
        }
        // The name of May is also its abbreviation.
        if read == most && !best.contains(&format.as_ref().map(|it| it.replace("%B", "%b"))) {
            if format.is_none() {
                return Ok(vec![None]);
            }
            best.push(format);
        }
    }
    Ok(best)
}

/// Whether a value is the same moment in every zone.
fn has_offset(field: &str, format: Option<&str>, value: &Value) -> Result<bool> {
    let read = |zone| EventTime::new(field, format, Some(zone)).map(|time| time.read(value));
    Ok(read("UTC")? == read("Asia/Tokyo")?)
}

#[cfg(test)]
mod tests {
    use blockdb::{Db, Document};

    use super::*;

    fn offered(documents: &[&str]) -> String {
        let db = Db::open(":memory:").unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert_many(documents.iter().map(|it| Document::from_json(it).unwrap())).unwrap();
        offer(&events, "configure", |word| format!("<{word}>")).unwrap().unwrap_or_default()
    }

    #[test]
    fn the_time_of_events_is_recognised_in_usual_notations() {
        for (document, end) in [
            (
                r#"{"born":"1990-01-01","eventTime":"2023-07-10T10:00:00Z"}"#,
                "time_field=<eventTime>",
            ),
            (r#"{"id":1700000000,"log":{"time":1700000000.5}}"#, "time_field=<log.time>"),
            (
                r#"{"due_date":"2027-01-01","created_at":"2026-03-04T10:00:00Z"}"#,
                "time_field=<created_at>",
            ),
            (r#"{"Event Time":"14 mars 2026 04:47"}"#, "time_format=FORMAT"),
            (r#"{"date":46085}"#, "format them as dates there"),
            (r#"{"x":"3/14/2026, 4:47:44.123 PM"}"#, "its times are in UTC"),
            (r#"{"ts":"1700000000"}"#, "time_format=<%s>"),
            (r#"{"TimeCreated":"/Date(1773463664000)/"}"#, "time_format=</Date(%s)/>"),
            (r#"{"time":"Mar 14 04:47:44"}"#, "time_field=<time> time_format=FORMAT"),
            (r#"{"x":"10/Oct/2020:13:55:36 -0700"}"#, "time_format=<%d/%b/%Y:%H:%M:%S %z>"),
            (
                r#"{"Tag":"14.03.2026"}"#,
                "<%d.%m.%Y>; add time_zone=ZONE unless its times are in UTC",
            ),
        ] {
            assert!(offered(&[document]).ends_with(end), "{}", offered(&[document]));
        }
        assert_eq!(offered(&[r#"{"id":1700000000,"version":"1.2.3"}"#]), "");
    }

    #[test]
    fn notations_with_names_of_months_need_no_decision() {
        for time in [
            "Sat Mar 14 04:47:44 2026",
            "Sat, 14 Mar 2026 04:47:44 GMT",
            "Mar 14, 2026 @ 04:47:44.123",
            "March 14, 2026",
            "May 14, 2026",
            "14-MAR-26",
        ] {
            let offer = offered(&[&format!(r#"{{"time":"{time}"}}"#)]);
            assert!(
                offer.contains("import: configure time_field=<time> time_format=<%"),
                "{offer}"
            );
        }
    }

    #[test]
    fn a_total_does_not_hide_the_dates_of_a_short_table() {
        let rows = [r#"{"date":"2026-03-04"}"#, r#"{"date":"2026-03-05"}"#, r#"{"date":"Total"}"#];
        assert!(offered(&rows).contains("time_field=<date>;"));
    }

    #[test]
    fn the_user_decides_if_day_and_month_are_ambiguous() {
        let both = offered(&[r#"{"date":"03/04/2026"}"#]);
        assert!(
            both.contains("<%d/%m/%Y>; or with the month") && both.contains("<%m/%d/%Y>"),
            "{both}"
        );
        let one = offered(&[r#"{"date":"03/04/2026"}"#, r#"{"date":"03/14/2026"}"#]);
        assert!(one.contains("<%m/%d/%Y>") && !one.contains("%d/%m"), "{one}");
    }
}
