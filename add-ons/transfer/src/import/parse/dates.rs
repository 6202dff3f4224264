//! Rewrites the event times of a file that has another notation than the records of its collection. A collection has one
//! `time_format`, and changing it would change the times of these records.

use blockdb::{CollectionInfo, Document, Result, Value};
use jiff::fmt::strtime;

use crate::event_time::DERIVED_TIME_FIELD;
use crate::event_time::lenient_parser::{self, DateOrder};
use crate::{ImportOptions, OnExisting};

/// The notations of the event time in a file and in its collection.
#[derive(Clone, Debug)]
pub struct DateRewrite {
    field: String,
    source_format: String,
    target_format: Option<String>,
}

impl DateRewrite {
    /// Returns `None` unless the options name a notation, and the collection has records.
    pub fn from_options(options: &ImportOptions, info: Option<&CollectionInfo>) -> Option<Self> {
        let settings = &info.filter(|it| it.records > 0)?.settings;
        let field = settings.time_field.clone().filter(|stored_field| {
            stored_field != DERIVED_TIME_FIELD
                && options.time_field.as_ref().is_none_or(|it| it == stored_field)
        })?;
        let source_format = options.time_format.clone().filter(|it| {
            Some(it) != settings.time_format.as_ref() || options.on_existing != OnExisting::Revise
        })?;
        Some(DateRewrite {
            field: field.replace('\\', ""),
            source_format,
            target_format: settings.time_format.clone(),
        })
    }

    /// Whether the notations differ. Otherwise only the dates that do not fit are rewritten.
    pub fn formats_differ(&self) -> bool {
        self.target_format.as_ref() != Some(&self.source_format)
    }

    pub fn apply(&self, document: Document) -> Result<Document> {
        let mut object = document.try_to_object()?;
        self.apply_within(&mut object, &self.field);
        Document::from_value(&object)
    }

    fn apply_within(&self, object: &mut blockdb::Object, path: &str) {
        if let Some(value) = object.get_mut(path) {
            if let Some(text) = self.rewrite_date(crate::spreadsheet::value_to_text(value).trim()) {
                *value = text.into();
            }
        } else if let Some((name, rest)) = path.split_once('.')
            && let Some(Value::Object(inner)) = object.get_mut(name)
        {
            self.apply_within(inner, rest);
        }
    }

    /// A time in the collection's notation. If that would lose a part of it, in ISO 8601, which every collection reads.
    fn rewrite_date(&self, text: &str) -> Option<String> {
        let parsed = match lenient_parser::parse_with_format(text, &self.source_format) {
            Some(_) if !self.formats_differ() => return None,
            exact_match => exact_match.or_else(|| {
                lenient_parser::parse(text, DateOrder::from_format(&self.source_format))
            })?,
        };
        let time = parsed.date.to_datetime(parsed.time_of_day.unwrap_or_default());
        let in_target_format = self
            .target_format
            .as_ref()
            .filter(|_| parsed.offset_seconds.is_none())
            .and_then(|format| {
                let text = strtime::format(format, time).ok()?;
                (strtime::parse(format, &text).ok()?.to_datetime().ok()? == time).then_some(text)
            });
        in_target_format.or_else(|| Some(parsed.to_string()))
    }
}
