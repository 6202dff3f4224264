//! An event time that an import computes, because a collection reads only one field in one notation.

use std::fmt::Write;

use blockdb::{Document, Result};
use serde::{Deserialize, Serialize};

use super::loose::{self, Order};
use crate::spreadsheet::text;

/// The field that gets the result, in ISO 8601.
pub const DERIVED_FIELD: &str = "_event_time";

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
}

impl DerivedTime {
    pub fn joiner(&self) -> TimeJoiner<'_> {
        let format = self.format.as_deref();
        TimeJoiner { format, order: format.and_then(Order::of), text: String::new() }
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
        let read = |text: &str| {
            loose::read(text, self.order).or_else(|| loose::read_as(text, self.format?))
        };
        let time = read(&self.text).or_else(|| {
            let day = read(date)?;
            read(&format!("{day}{}", &self.text[date.len()..])).or(Some(day))
        })?;
        self.text.clear();
        write!(self.text, "{time}").ok()?;
        Some(&self.text)
    }
}
