//! An event time that an import computes, because a collection reads only one field in one notation.

use std::fmt::Write;

use blockdb::{Document, Result};
use serde::{Deserialize, Serialize};

use super::loose::{self, Order};
use crate::spreadsheet::text;

/// The field that gets the result, in ISO 8601.
pub const DERIVED_FIELD: &str = "_event_time";
const DAY_BYTES: usize = "2026-03-04".len();

/// The way from the fields of a document to its event time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DerivedTime {
    /// The path of the date, and possibly those of the time of day and of the zone.
    pub fields: Vec<String>,
    /// Shows the order of day and month, and describes dates in rare notations.
    pub format: Option<String>,
}

/// Computes event times, and reuses its memory.
pub struct TimeJoiner<'d> {
    format: Option<&'d str>,
    order: Option<Order>,
    text: String,
    /// The last date that had a plain time of day, as it was written and in ISO 8601. Most rows have the date of the row before.
    last_date: String,
    last_day: String,
}

impl DerivedTime {
    pub fn joiner(&self) -> TimeJoiner<'_> {
        let format = self.format.as_deref();
        TimeJoiner {
            format,
            order: format.and_then(Order::of),
            text: String::new(),
            last_date: String::new(),
            last_day: String::new(),
        }
    }

    /// The event time of a document, if it has one.
    pub fn of(&self, document: &Document) -> Result<Option<String>> {
        let values =
            self.fields.iter().map(|field| document.get(field)).collect::<Result<Vec<_>>>()?;
        let parts = values.iter().map(|value| value.as_ref().map(text).unwrap_or_default());
        Ok(self.joiner().join(parts).map(str::to_owned))
    }

    /// The document with its event time.
    pub fn add_to(&self, document: &Document) -> Result<Document> {
        let mut object = document.try_to_object()?;
        object.remove(DERIVED_FIELD);
        object.extend(self.of(document)?.map(|time| (DERIVED_FIELD, blockdb::Value::from(time))));
        Document::from_value(&object)
    }
}

impl TimeJoiner<'_> {
    /// The time in the values of the fields. If they cannot be read together, the date alone counts.
    pub fn join(&mut self, mut parts: impl Iterator<Item = impl AsRef<str>>) -> Option<&str> {
        let date = parts.next()?;
        let date = date.as_ref().trim();
        date.clone_into(&mut self.text);
        for part in parts {
            self.text.push(' ');
            self.text.push_str(part.as_ref().trim());
        }
        let has_plain_clock =
            !date.is_empty() && date.len() <= DAY_BYTES && is_plain_clock(&self.text[date.len()..]);
        if has_plain_clock && date == self.last_date {
            self.text.replace_range(..=date.len(), &self.last_day);
            return Some(&self.text);
        }
        let read = |text: &str| {
            loose::read(text, self.order).or_else(|| loose::read_as(text, self.format?))
        };
        let time = read(&self.text).or_else(|| {
            let day = read(date)?;
            read(&format!("{day}{}", &self.text[date.len()..])).or(Some(day))
        })?;
        self.text.clear();
        write!(self.text, "{time}").ok()?;
        if has_plain_clock && time.clock.is_some() && !date.contains(':') {
            date.clone_into(&mut self.last_date);
            self.text.get(..=DAY_BYTES)?.clone_into(&mut self.last_day);
        }
        Some(&self.text)
    }
}

/// Whether a text is a space, and a time of day as ISO 8601 writes it.
fn is_plain_clock(text: &str) -> bool {
    match *text.as_bytes() {
        [b' ', tens, ones, b':', b'0'..=b'5', b'0'..=b'9', b':', b'0'..=b'5', b'0'..=b'9'] => {
            matches!([tens, ones], [b'0' | b'1', b'0'..=b'9'] | [b'2', b'0'..=b'3'])
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_does_not_depend_on_the_rows_before_it() {
        let time = DerivedTime { fields: Vec::new(), format: Some("%m/%d/%Y".to_owned()) };
        let mut joiner = time.joiner();
        for date in ["", "03/04/2026", "3/5/26", "Pending", "20260306", "03/04/2026"] {
            for clock in ["09:30:00", "23:59:59", "24:00:00", "9:30", "", "00:00:00"] {
                let parts = || [date, clock].into_iter();
                assert_eq!(joiner.join(parts()), time.joiner().join(parts()), "{date} {clock}");
            }
        }
    }
}
