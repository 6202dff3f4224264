//! An event time that an import computes, because a collection reads only one field in one notation.

use std::fmt::Write;

use blockdb::{Document, Result};
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::lenient_parser::{self, DateOrder};
use super::zones::parse_zone;
use crate::spreadsheet::value_to_text;

/// The field that gets the result, in ISO 8601.
pub const DERIVED_TIME_FIELD: &str = "_event_time";
const ISO_DATE_BYTES: usize = "2026-03-04".len();

/// The way from the fields of a document to its event time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TimeDerivation {
    /// The path of the date, and possibly those of the time of day and of the zone.
    pub fields: Vec<String>,
    /// Shows the order of day and month, and describes dates in rare notations.
    pub format: Option<String>,
    /// The zone that the header of the column names. The result then has an offset, so the collection's zone does not move it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
}

/// Computes event times, and reuses its memory.
pub struct EventTimeBuilder<'d> {
    format: Option<&'d str>,
    date_order: Option<DateOrder>,
    zone: Option<TimeZone>,
    text: String,
    /// The last date that had a plain time of day, as it was written and in ISO 8601. Most rows have the date of the row before.
    last_date: String,
    last_iso_date_prefix: String,
}

impl TimeDerivation {
    pub fn builder(&self) -> EventTimeBuilder<'_> {
        let format = self.format.as_deref();
        EventTimeBuilder {
            format,
            date_order: format.and_then(DateOrder::from_format),
            zone: self.zone.as_deref().and_then(parse_zone),
            text: String::new(),
            last_date: String::new(),
            last_iso_date_prefix: String::new(),
        }
    }

    /// The event time of a document, if it has one.
    pub fn event_time_of(&self, document: &Document) -> Result<Option<String>> {
        let values =
            self.fields.iter().map(|field| document.get(field)).collect::<Result<Vec<_>>>()?;
        let parts =
            values.iter().map(|value| value.as_ref().map(value_to_text).unwrap_or_default());
        Ok(self.builder().build_from_parts(parts).map(str::to_owned))
    }

    /// The document with its event time.
    pub fn add_to(&self, document: &Document) -> Result<Document> {
        let mut object = document.try_to_object()?;
        object.remove(DERIVED_TIME_FIELD);
        object.extend(
            self.event_time_of(document)?
                .map(|time| (DERIVED_TIME_FIELD, blockdb::Value::from(time))),
        );
        Document::from_value(&object)
    }
}

impl EventTimeBuilder<'_> {
    /// The time in the values of the fields. If they cannot be read together, the date alone counts.
    pub fn build_from_parts(
        &mut self,
        mut parts: impl Iterator<Item = impl AsRef<str>>,
    ) -> Option<&str> {
        let date = parts.next()?;
        let date = date.as_ref().trim();
        date.clone_into(&mut self.text);
        for part in parts {
            self.text.push(' ');
            self.text.push_str(part.as_ref().trim());
        }
        let has_iso_time_of_day = self.zone.is_none()
            && !date.is_empty()
            && date.len() <= ISO_DATE_BYTES
            && is_iso_time_of_day(&self.text[date.len()..]);
        if has_iso_time_of_day && date == self.last_date {
            self.text.replace_range(..=date.len(), &self.last_iso_date_prefix);
            return Some(&self.text);
        }
        let parse = |text: &str| {
            lenient_parser::parse(text, self.date_order)
                .or_else(|| lenient_parser::parse_with_format(text, self.format?))
        };
        let mut time = parse(&self.text).or_else(|| {
            let day = parse(date)?;
            parse(&format!("{day}{}", &self.text[date.len()..])).or(Some(day))
        })?;
        if let (Some(zone), Some(time_of_day), None) =
            (&self.zone, time.time_of_day, time.offset_seconds)
        {
            // In the gap before summer time, the offset before it gives the moment that the zone chooses.
            let local = time.date.to_datetime(time_of_day);
            let as_utc = TimeZone::UTC.to_timestamp(local).ok()?;
            let offset = as_utc.as_second() - zone.to_timestamp(local).ok()?.as_second();
            time.offset_seconds = i32::try_from(offset).ok();
        }
        self.text.clear();
        write!(self.text, "{time}").ok()?;
        if has_iso_time_of_day && time.time_of_day.is_some() && !date.contains(':') {
            date.clone_into(&mut self.last_date);
            self.text.get(..=ISO_DATE_BYTES)?.clone_into(&mut self.last_iso_date_prefix);
        }
        Some(&self.text)
    }
}

/// Whether a text is a space, and a time of day as ISO 8601 writes it.
fn is_iso_time_of_day(text: &str) -> bool {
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
        let time =
            TimeDerivation { fields: Vec::new(), format: Some("%m/%d/%Y".to_owned()), zone: None };
        let mut builder = time.builder();
        for date in ["", "03/04/2026", "3/5/26", "Pending", "20260306", "03/04/2026"] {
            for time_of_day in ["09:30:00", "23:59:59", "24:00:00", "9:30", "", "00:00:00"] {
                let parts = || [date, time_of_day].into_iter();
                assert_eq!(
                    builder.build_from_parts(parts()),
                    time.builder().build_from_parts(parts()),
                    "{date} {time_of_day}"
                );
            }
        }
    }
}
