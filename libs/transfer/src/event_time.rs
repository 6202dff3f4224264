//! Recognises the field that says when the events of a collection happened. Imports and the console use this one guess.

mod derived;
pub mod loose;
mod notation;
pub mod words;

use std::collections::BTreeMap;

use blockdb::hosting::collections::FieldPath;
use blockdb::{Object, Result, Value};

pub use derived::{DERIVED_FIELD, DerivedTime, TimeJoiner};
pub use notation::Notation;

use crate::input::begins_with_date;

/// The levels of objects in which a time is looked for.
const LEVELS_MAX: usize = 5;
/// The fields whose notation is looked for.
const FIELDS_MAX: usize = 16;
/// A longer text is not a time.
const TEXT_BYTES_MAX: usize = 80;
/// Parts of names, the most telling first.
const NAMES: [&str; 14] = [
    "eventtime",
    "timestamp",
    "timecreated",
    "creationtime",
    "published",
    "time",
    "date",
    "datum",
    "created",
    "日期",
    "时间",
    "fecha",
    "epoch",
    "stamp",
];
/// Whole names that are too short to be looked for as parts.
const SHORT_NAMES: [&str; 10] =
    ["at", "@t", "dt", "ts", "t", "when", "msec", "tsms", "tsns", "start"];
/// The names under which loggers write the time of a line. Its other times belong to the message.
const LOGGED: [&str; 8] =
    ["eventtime", "@timestamp", "timestamp", "time", "asctime", "ts", "@t", "t"];
/// Parts of the names of dates that follow or accompany an event.
const SECONDARY: &str = "valu valeur valor wertstellung settle update modif ingest stage observed enddate endtime initialdate finaldate statement period fromdate \
    acquir acquisition nabycia";
/// Parts of the names of dates on which no event was recorded, and of durations.
const UNRELATED: &str = "birth born geburt naissance due expir deadline maturity version duration elapsed uptime responsetime timeout monotonic exdividend";

/// A field whose values are times.
#[derive(Clone, Debug, PartialEq)]
pub struct Guess {
    pub field: String,
    pub notation: Notation,
    /// Whether only a [`DerivedTime`] reads all of them. The notation then only shows the order of day and month.
    pub is_loose: bool,
}

/// The values of some documents that could be times, by their paths.
pub struct Candidates<'d> {
    pub fields: BTreeMap<String, Vec<&'d Value>>,
    documents: usize,
}

fn letters(field: &str) -> String {
    field.to_lowercase().replace(['_', '-', ' '], "")
}

fn has_part(field: &str, parts: &str) -> bool {
    let letters = letters(field);
    parts.split(' ').any(|part| letters.contains(part))
}

/// Lower for a name that is more likely to be that of the event time. `None` if it says nothing.
fn rank(field: &str) -> Option<usize> {
    let letters = letters(field);
    let is_short = SHORT_NAMES.contains(&letters.as_str())
        || ["_at", "At", "_ts", ".ts"].iter().any(|it| field.ends_with(it));
    let place = NAMES.iter().position(|part| letters.contains(part));
    place.or(is_short.then_some(NAMES.len())).filter(|_| !letters.ends_with("id"))
}

impl<'d> Candidates<'d> {
    pub fn of(documents: &'d [Object]) -> Self {
        let mut found = BTreeMap::new();
        documents.iter().for_each(|document| collect(document, &mut Vec::new(), &mut found));
        let path = |(names, values): (Vec<&str>, _)| {
            (FieldPath::from_names(&names).as_str().to_owned(), values)
        };
        Candidates { fields: found.into_iter().map(path).collect(), documents: documents.len() }
    }

    /// The fields in which most documents have a time, the likeliest first. In a table with these `columns`, that is the first one.
    pub fn guesses(
        &self,
        columns: &[String],
        format: Option<&str>,
    ) -> impl Iterator<Item = Result<Guess>> {
        // Balances and remarks can outnumber the payments of a short statement.
        let needed = self.documents / if columns.is_empty() { 2 } else { 3 } + 1;
        // Only the name tells counts from times, and versions such as 1.2.30 from dates.
        let is_date = |value: &&Value| match value {
            Value::String(text) => {
                (text.len() >= "01.02.26".len() || text.contains('/'))
                    && begins_with_date(text.trim())
            }
            Value::Int(digits) => !columns.is_empty() && begins_with_date(&digits.to_string()),
            other => other.as_timestamp().is_some(),
        };
        let mut fields: Vec<_> = self
            .fields
            .iter()
            .filter(|(field, values)| {
                values.len() >= needed
                    && (format.is_some()
                        || rank(field).is_some()
                        || values.iter().take(FIELDS_MAX).any(is_date))
                    && !has_part(field, UNRELATED)
                    && FieldPath::parse(field).is_ok()
            })
            .collect();
        let columns: Vec<FieldPath> =
            columns.iter().map(|name| FieldPath::from_names([name])).collect();
        fields.sort_by_cached_key(|(field, values)| {
            let has_gaps = values.len() * 10 < self.documents * 9;
            let column = columns.iter().position(|it| it.as_str() == *field).unwrap_or(usize::MAX);
            // The beginning of a period is the same in each row.
            let is_constant =
                !columns.is_empty() && values.len() > 2 && values.iter().all(|it| *it == values[0]);
            // The next column can have the same days with their times.
            let next =
                columns.get(column.saturating_add(1)).and_then(|it| self.fields.get(it.as_str()));
            let extends = |(day, time): (&&Value, &&Value)| {
                day.as_str().zip(time.as_str()).is_some_and(|(day, time)| {
                    time.len() > day.len() && time.starts_with(day) && loose::is_date(time)
                })
            };
            let is_shortened = next.is_some_and(|next| {
                next.len() == values.len() && values.iter().zip(next).all(extends)
            });
            let is_unnamed = columns.is_empty() && rank(field).is_none();
            (
                has_gaps,
                is_unnamed,
                has_part(field, SECONDARY),
                is_constant,
                is_shortened,
                column,
                field.matches('.').count(),
                !LOGGED.contains(&letters(field).as_str()),
                rank(field),
                field.len(),
            )
        });
        fields.into_iter().take(FIELDS_MAX).filter_map(move |(field, values)| {
            notation::find(field, values, needed, format).transpose()
        })
    }

    /// Another column with other times in the same notation, whose name does not make it less likely.
    pub fn rival_of(&self, chosen: &Guess, columns: &[String]) -> Result<Option<String>> {
        for column in columns.iter().filter(|it| {
            words::names_date(it) && !has_part(it, SECONDARY) && !has_part(it, UNRELATED)
        }) {
            let values =
                self.fields.get(column).filter(|it| Some(*it) != self.fields.get(&chosen.field));
            let Some(values) = values else { continue };
            let guess = notation::find(column, values, self.documents / 2 + 1, None)?;
            if guess.is_some_and(|it| !it.is_loose && it.notation == chosen.notation) {
                return Ok(Some(column.clone()));
            }
        }
        Ok(None)
    }

    /// The field with the times of day for the days in `date`. It is the next column, or the only such field.
    pub fn clock_for(&self, date: &str, columns: &[String]) -> Option<&str> {
        let mut paths = columns.iter().map(|it| FieldPath::from_names([it]));
        let next = paths.find(|it| it.as_str() == date).and_then(|_| paths.next());
        let is_next = |field: &str| next.as_ref().is_some_and(|it| it.as_str() == field);
        let is_clock = |field: &str, value: &Value| {
            let text = crate::spreadsheet::text(value);
            let is_likely = match text.contains(':') {
                true => is_next(field) || words::names_clock(field),
                false => {
                    text.len() >= "093000".len()
                        && value.as_f64().is_none_or(|it| it.fract() == 0.0)
                        && is_next(field)
                        && words::names_clock(field)
                }
            };
            is_likely && loose::is_clock(&text)
        };
        let clocks = self.fields.iter().filter(|(field, values)| {
            !has_part(field, UNRELATED) && values.iter().all(|it| is_clock(field, it))
        });
        let clocks: Vec<&str> = clocks.map(|(field, _)| field.as_str()).collect();
        let only = clocks.first().filter(|it| clocks.len() == 1 && !has_part(it, SECONDARY));
        clocks.iter().find(|it| is_next(it)).or(only).copied()
    }

    /// A field that is called a time, for a message if nothing was guessed.
    pub fn unread(&self) -> Option<&str> {
        let is_time = |field: &str| {
            NAMES.contains(&letters(field).trim_start_matches('@')) || has_part(field, "日付 日期")
        };
        let found = self.fields.iter().find(|(field, values)| {
            is_time(field)
                && values.len() * 2 > self.documents
                && (values[0].as_str().is_some() || letters(field) == "date")
        });
        found.map(|(field, _)| field.as_str())
    }
}

/// The guess for a field that the user has named. Returns `None` if it has no time.
pub fn of_field(field: &str, values: &[Value], format: Option<&str>) -> Result<Option<Guess>> {
    notation::find(field, &Vec::from_iter(values), 1, format)
}

fn collect<'d>(
    object: &'d Object,
    names: &mut Vec<&'d str>,
    fields: &mut BTreeMap<Vec<&'d str>, Vec<&'d Value>>,
) {
    for (name, value) in object.iter() {
        names.push(name);
        match value {
            Value::Object(inner) if names.len() < LEVELS_MAX => collect(inner, names, fields),
            Value::String(text)
                if text.len() > TEXT_BYTES_MAX
                    || !text.contains(|it: char| it.is_ascii_digit()) => {}
            Value::String(_) | Value::Timestamp(_) | Value::Int(_) | Value::Float(_) => {
                match fields.get_mut(names) {
                    Some(values) => values.push(value),
                    None => drop(fields.insert(names.clone(), vec![value])),
                }
            }
            _ => {}
        }
        names.pop();
    }
}

#[cfg(test)]
mod tests {
    use blockdb::Document;

    use super::*;

    fn guess(documents: &[&str]) -> Option<Guess> {
        let objects: Vec<Object> =
            documents.iter().map(|it| Document::from_json(it).unwrap().to_object()).collect();
        Candidates::of(&objects).guesses(&[], None).next().transpose().unwrap()
    }

    #[test]
    fn the_time_of_events_is_distinguished_from_other_times_and_numbers() {
        for (document, field) in [
            (r#"{"born":"1990-01-01","eventTime":"2023-07-10T10:00:00Z"}"#, Some("eventTime")),
            (r#"{"id":1700000000,"log":{"time":1700000000.5}}"#, Some("log.time")),
            (
                r#"{"updated_at":"2027-01-01","created_at":"2026-03-04T10:00:00Z"}"#,
                Some("created_at"),
            ),
            (r#"{"Tag":"14.03.2026"}"#, Some("Tag")),
            (r#"{"update_id":1700000000,"v":"1.2.30","due_date":"2027-01-01"}"#, None),
            (r#"{"time":"Mar 14 04:47:44","date":46085}"#, None),
        ] {
            assert_eq!(guess(&[document]).map(|it| it.field).as_deref(), field, "{document}");
        }
    }

    #[test]
    fn usual_notations_need_no_decision() {
        for time in [
            "Sat Mar 14 04:47:44 2026",
            "Sat, 14 Mar 2026 04:47:44 GMT",
            "Mar 14, 2026 @ 04:47:44.123",
            "March 14, 2026",
            "May 14, 2026",
            "14-MAR-26",
            "3/14/2026, 4:47:44.123 PM",
            "1700000000",
            "/Date(1773463664000)/",
            "10/Oct/2020:13:55:36 -0700",
        ] {
            let found = guess(&[&format!(r#"{{"time":"{time}"}}"#)]).unwrap();
            assert!(matches!(found.notation, Notation::Format(_)), "{time}: {found:?}");
        }
    }

    #[test]
    fn one_date_can_show_the_order_of_day_and_month() {
        let rows = [r#"{"date":"03/04/2026"}"#, r#"{"date":"03/14/2026"}"#];
        assert!(matches!(guess(&rows[..1]).unwrap().notation, Notation::Ambiguous { .. }));
        assert_eq!(guess(&rows).unwrap().notation, Notation::Format("%m/%d/%Y".to_owned()));
    }
}
