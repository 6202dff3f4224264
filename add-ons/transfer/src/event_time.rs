//! Recognises the field that says when the events of a collection happened. Imports and the console use this one guess.

pub mod date_words;
mod derived;
pub mod lenient_parser;
mod notation;
mod setting_notes;
pub mod zones;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use blockdb::unstable::collections::{EventTime, FieldPath};
use blockdb::{Object, Result, Value};

pub use derived::{DERIVED_TIME_FIELD, EventTimeBuilder, TimeDerivation};
pub use notation::TimeNotation;
pub use setting_notes::event_time_setting_notes;

use crate::input::begins_with_date;
use crate::spreadsheet::value_to_text;

/// The levels of objects in which a time is looked for.
const NESTING_DEPTH_MAX: usize = 5;
/// The fields whose notation is looked for.
const CANDIDATE_FIELDS_MAX: usize = 16;
/// A longer text is not a time.
const TIME_TEXT_BYTES_MAX: usize = 80;
/// Parts of names, the most telling first.
const TIME_NAME_PARTS: [&str; 14] = [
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
const SHORT_TIME_NAMES: [&str; 10] =
    ["at", "@t", "dt", "ts", "t", "when", "msec", "tsms", "tsns", "start"];
/// The names under which loggers write the time of a line. Its other times belong to the message.
const LOGGER_TIME_NAMES: [&str; 8] =
    ["eventtime", "@timestamp", "timestamp", "time", "asctime", "ts", "@t", "t"];
/// Parts of the names of dates that follow or accompany an event.
const SECONDARY_DATE_NAME_PARTS: &str = "valu valeur valor wertstellung settle update modif ingest stage observed enddate endtime initialdate finaldate statement period fromdate \
    acquir acquisition nabycia";
/// Parts of the names of dates on which no event was recorded, and of durations.
const UNRELATED_NAME_PARTS: &str = "birth born geburt naissance due expir deadline maturity version duration hours length elapsed uptime responsetime timeout monotonic exdividend";

/// A field whose values are times.
#[derive(Clone, Debug, PartialEq)]
pub struct TimeFieldGuess {
    pub field: String,
    pub notation: TimeNotation,
    /// Whether only a [`TimeDerivation`] reads all of them. The notation then only shows the order of day and month.
    pub needs_lenient_parsing: bool,
}

/// What speaks against a field as the event time, the weightiest reason first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Objections {
    is_often_missing: bool,
    /// Tables have their dates under names in any language, so there this counts later.
    lacks_time_name_in_json: bool,
    /// Programs that copy tables add columns such as `_fivetran_synced`.
    is_added_column: bool,
    is_secondary: bool,
    is_constant: bool,
    lacks_date_name: bool,
    next_column_adds_time: bool,
    /// Whether a column's name has more than the usual word for the time of a row.
    has_qualified_name: bool,
    /// Among secondary dates: fewer different values, and then the end of a period.
    secondary_order: (Reverse<usize>, bool),
    column: usize,
    depth: usize,
    lacks_logger_name: bool,
    name_rank: Option<usize>,
    /// For nested fields: the objects that an event refers to were created before it.
    earliest_time: Reverse<Option<i64>>,
    name_length: usize,
}

/// The values of some documents that could be times, by their paths.
pub struct TimeFieldCandidates<'d> {
    pub fields: BTreeMap<String, Vec<&'d Value>>,
    document_count: usize,
}

fn normalize_name(field: &str) -> String {
    field.to_lowercase().replace(['_', '-', ' '], "")
}

fn name_contains_any(field: &str, parts: &str) -> bool {
    let normalized = normalize_name(field);
    parts.split(' ').any(|part| normalized.contains(part))
}

/// Lower for a name that is more likely to be that of the event time. `None` if it says nothing.
fn name_rank(field: &str) -> Option<usize> {
    let normalized = normalize_name(field);
    let is_short = SHORT_TIME_NAMES.contains(&normalized.as_str())
        || ["_at", "At", "_ts", ".ts"].iter().any(|it| field.ends_with(it));
    let position = TIME_NAME_PARTS.iter().position(|part| normalized.contains(part));
    position.or(is_short.then_some(TIME_NAME_PARTS.len())).filter(|_| !normalized.ends_with("id"))
}

impl<'d> TimeFieldCandidates<'d> {
    pub fn from_documents(documents: &'d [Object]) -> Self {
        let mut values_by_path = BTreeMap::new();
        documents.iter().for_each(|document| {
            collect_candidate_values(document, &mut Vec::new(), &mut values_by_path)
        });
        let path = |(names, values): (Vec<&str>, _)| {
            (FieldPath::from_names(&names).as_str().to_owned(), values)
        };
        TimeFieldCandidates {
            fields: values_by_path.into_iter().map(path).collect(),
            document_count: documents.len(),
        }
    }

    /// The fields in which most documents have a time, the likeliest first. `columns` are those of a table.
    pub fn likely_time_fields(
        &self,
        columns: &[String],
        format: Option<&str>,
    ) -> impl Iterator<Item = Result<TimeFieldGuess>> {
        // Balances and remarks can outnumber the payments of a short statement.
        let min_matches = self.document_count / if columns.is_empty() { 2 } else { 3 } + 1;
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
                values.len() >= min_matches
                    && (format.is_some()
                        || name_rank(field).is_some()
                        || values.iter().take(CANDIDATE_FIELDS_MAX).any(is_date))
                    && !name_contains_any(field, UNRELATED_NAME_PARTS)
                    && FieldPath::parse(field).is_ok()
            })
            .collect();
        let columns: Vec<FieldPath> =
            columns.iter().map(|name| FieldPath::from_names([name])).collect();
        fields.sort_by_cached_key(|(field, values)| self.objections(field, values, &columns));
        fields.into_iter().take(CANDIDATE_FIELDS_MAX).filter_map(move |(field, values)| {
            notation::guess_notation(field, values, min_matches, format).transpose()
        })
    }

    fn objections(&self, field: &str, values: &[&Value], columns: &[FieldPath]) -> Objections {
        let is_table = !columns.is_empty();
        let name = normalize_name(field);
        let has_logger_name = LOGGER_TIME_NAMES.contains(&name.as_str());
        let column = columns.iter().position(|it| it.as_str() == field).unwrap_or(usize::MAX);
        let distinct_count =
            values.iter().map(|it| value_to_text(it)).collect::<HashSet<_>>().len();
        // Two rows of a statement can have the same day, and the lines of a log the same second.
        let is_export_of_one_day = name == "date" && !value_to_text(values[0]).contains(':');
        let is_constant = distinct_count == 1
            && !is_export_of_one_day
            && if is_table { values.len() > 2 } else { values.len() > 1 && !has_logger_name };
        // The next column can have the same days with their times.
        let next =
            columns.get(column.saturating_add(1)).and_then(|it| self.fields.get(it.as_str()));
        let time_extends_day = |(day, time): (&&Value, &&Value)| {
            day.as_str().zip(time.as_str()).is_some_and(|(day, time)| {
                time.len() > day.len() && time.starts_with(day) && lenient_parser::is_date(time)
            })
        };
        let is_secondary = name_contains_any(field, SECONDARY_DATE_NAME_PARTS);
        let depth = field.matches('.').count();
        let earliest_time =
            EventTime::new(field, None, None).ok().filter(|_| depth > 0).and_then(|time| {
                values.iter().filter_map(|it| time.read(it)).map(|it| it.micros()).min()
            });
        Objections {
            is_often_missing: values.len() * 10 < self.document_count * 9,
            lacks_time_name_in_json: !is_table && name_rank(field).is_none(),
            is_added_column: is_table && field.starts_with('_') && !has_logger_name,
            is_secondary,
            is_constant,
            lacks_date_name: name_rank(field).is_none() && !date_words::is_date_name(field),
            next_column_adds_time: next.is_some_and(|next| {
                next.len() == values.len() && values.iter().zip(next).all(time_extends_day)
            }),
            has_qualified_name: is_table && !has_logger_name && name != "date",
            secondary_order: match is_secondary {
                true => (Reverse(distinct_count), name.ends_with("end")),
                false => Default::default(),
            },
            column: if field == DERIVED_TIME_FIELD { 0 } else { column.saturating_add(1) },
            depth,
            lacks_logger_name: !has_logger_name,
            name_rank: name_rank(field),
            earliest_time: Reverse(earliest_time),
            name_length: field.len(),
        }
    }

    /// The other fields that can be the event time, unless they have the same values as the `chosen` ones.
    pub fn alternatives(
        &self,
        chosen: &[String],
        columns: &[String],
    ) -> Result<Vec<TimeFieldGuess>> {
        let is_other = |guess: &TimeFieldGuess| {
            chosen.iter().all(|it| self.fields.get(it) != self.fields.get(&guess.field))
        };
        self.likely_time_fields(columns, None)
            .filter(|it| it.as_ref().map_or(true, is_other))
            .collect()
    }

    /// The field with the times of day for the days in `date`. It is the next column, or the only such field.
    pub fn find_time_of_day_field(&self, date: &str, columns: &[String]) -> Option<&str> {
        let mut paths = columns.iter().map(|it| FieldPath::from_names([it]));
        let next = paths.find(|it| it.as_str() == date).and_then(|_| paths.next());
        let is_next = |field: &str| next.as_ref().is_some_and(|it| it.as_str() == field);
        let is_time_of_day = |field: &str, value: &Value| {
            let text = value_to_text(value);
            let is_likely = match text.contains(':') {
                true => is_next(field) || date_words::is_time_of_day_name(field),
                false => {
                    text.len() >= "093000".len()
                        && value.as_f64().is_none_or(|it| it.fract() == 0.0)
                        && is_next(field)
                        && date_words::is_time_of_day_name(field)
                }
            };
            is_likely && lenient_parser::is_time_of_day(&text)
        };
        let time_of_day_fields = self.fields.iter().filter(|(field, values)| {
            !name_contains_any(field, UNRELATED_NAME_PARTS)
                && values.iter().all(|it| is_time_of_day(field, it))
        });
        let time_of_day_fields: Vec<&str> =
            time_of_day_fields.map(|(field, _)| field.as_str()).collect();
        let only = time_of_day_fields.first().filter(|it| {
            time_of_day_fields.len() == 1 && !name_contains_any(it, SECONDARY_DATE_NAME_PARTS)
        });
        time_of_day_fields.iter().find(|it| is_next(it)).or(only).copied()
    }

    /// A field that is called a time, for a message if nothing was guessed.
    pub fn unparsed_time_field(&self) -> Option<&str> {
        let is_time = |field: &str| {
            TIME_NAME_PARTS.contains(&normalize_name(field).trim_start_matches('@'))
                || name_contains_any(field, "日付 日期")
        };
        let found = self.fields.iter().find(|(field, values)| {
            is_time(field)
                && values.len() * 2 > self.document_count
                && (values[0].as_str().is_some() || normalize_name(field) == "date")
        });
        found.map(|(field, _)| field.as_str())
    }
}

/// The guess for a field that the user has named. Returns `None` if it has no time.
pub fn guess_for_field(
    field: &str,
    values: &[Value],
    format: Option<&str>,
) -> Result<Option<TimeFieldGuess>> {
    notation::guess_notation(field, &Vec::from_iter(values), 1, format)
}

fn collect_candidate_values<'d>(
    object: &'d Object,
    names: &mut Vec<&'d str>,
    fields: &mut BTreeMap<Vec<&'d str>, Vec<&'d Value>>,
) {
    for (name, value) in object.iter() {
        names.push(name);
        match value {
            Value::Object(inner) if names.len() < NESTING_DEPTH_MAX => {
                collect_candidate_values(inner, names, fields)
            }
            Value::String(text)
                if text.len() > TIME_TEXT_BYTES_MAX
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

    fn guess(documents: &[&str]) -> Option<TimeFieldGuess> {
        let objects: Vec<Object> =
            documents.iter().map(|it| Document::from_json(it).unwrap().to_object()).collect();
        TimeFieldCandidates::from_documents(&objects)
            .likely_time_fields(&[], None)
            .next()
            .transpose()
            .unwrap()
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
            (
                r#"{"repo":{"created_at":"2019-05-15T15:19:25Z"},"comment":{"created_at":"2026-01-15T10:00:00Z"}}"#,
                Some("comment.created_at"),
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
            assert!(matches!(found.notation, TimeNotation::Format(_)), "{time}: {found:?}");
        }
    }

    #[test]
    fn one_date_can_show_the_order_of_day_and_month() {
        let rows = [r#"{"date":"03/04/2026"}"#, r#"{"date":"03/14/2026"}"#];
        assert!(matches!(guess(&rows[..1]).unwrap().notation, TimeNotation::Ambiguous { .. }));
        assert_eq!(guess(&rows).unwrap().notation, TimeNotation::Format("%m/%d/%Y".to_owned()));
    }
}
