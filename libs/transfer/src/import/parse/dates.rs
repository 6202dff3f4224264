//! Rewrites the event times of a file that has another notation than the records of its collection. A collection has one
//! `time_format`, and changing it would change the times of these records.

use blockdb::{CollectionInfo, Document, Result, Value};
use jiff::fmt::strtime;

use crate::event_time::DERIVED_FIELD;
use crate::event_time::loose::{self, Order};
use crate::{ImportOptions, OnExisting};

/// The notations of the event time in a file and in its collection.
#[derive(Clone, Debug)]
pub struct DateRewrite {
    field: String,
    from: String,
    to: Option<String>,
}

impl DateRewrite {
    /// Returns `None` unless the options name a notation, and the collection has records.
    pub fn of(options: &ImportOptions, info: Option<&CollectionInfo>) -> Option<Self> {
        let settings = &info.filter(|it| it.records > 0)?.settings;
        let field = settings.time_field.clone().filter(|own| {
            own != DERIVED_FIELD && options.time_field.as_ref().is_none_or(|it| it == own)
        })?;
        let from = options.time_format.clone().filter(|it| {
            Some(it) != settings.time_format.as_ref() || options.on_existing != OnExisting::Revise
        })?;
        Some(DateRewrite { field: field.replace('\\', ""), from, to: settings.time_format.clone() })
    }

    /// Whether the notations differ. Otherwise only the dates that do not fit are rewritten.
    pub fn is_other(&self) -> bool {
        self.to.as_ref() != Some(&self.from)
    }

    pub fn apply(&self, document: Document) -> Result<Document> {
        let mut object = document.try_to_object()?;
        self.apply_within(&mut object, &self.field);
        Document::from_value(&object)
    }

    fn apply_within(&self, object: &mut blockdb::Object, path: &str) {
        if let Some(value) = object.get_mut(path) {
            if let Some(text) = self.rewritten(crate::spreadsheet::text(value).trim()) {
                *value = text.into();
            }
        } else if let Some((name, rest)) = path.split_once('.')
            && let Some(Value::Object(inner)) = object.get_mut(name)
        {
            self.apply_within(inner, rest);
        }
    }

    /// A time in the collection's notation. If that would lose a part of it, in ISO 8601, which every collection reads.
    fn rewritten(&self, text: &str) -> Option<String> {
        let written = match loose::read_as(text, &self.from) {
            Some(_) if !self.is_other() => return None,
            exact => exact.or_else(|| loose::read(text, Order::of(&self.from)))?,
        };
        let time = written.date.to_datetime(written.clock.unwrap_or_default());
        let own =
            self.to.as_ref().filter(|_| written.offset_seconds.is_none()).and_then(|format| {
                let text = strtime::format(format, time).ok()?;
                (strtime::parse(format, &text).ok()?.to_datetime().ok()? == time).then_some(text)
            });
        own.or_else(|| Some(written.to_string()))
    }
}
