//! Rewrites the event times of a file that has another notation than the records of its collection. A collection has one
//! `time_format`, and changing it would change the times of these records.

use blockdb::{CollectionInfo, Document, Result, Value};
use jiff::fmt::strtime;

use crate::ImportOptions;

/// The notations of the event time in a file and in its collection.
#[derive(Clone, Debug)]
pub struct DateRewrite {
    field: String,
    from: String,
    to: Option<String>,
}

impl DateRewrite {
    /// Returns `None` unless the options name another notation than that of stored records.
    pub fn of(options: &ImportOptions, info: Option<&CollectionInfo>) -> Option<Self> {
        let settings = &info.filter(|it| it.records > 0)?.settings;
        let field = settings
            .time_field
            .clone()
            .filter(|own| options.time_field.as_ref().is_none_or(|it| it == own))?;
        let from =
            options.time_format.clone().filter(|it| Some(it) != settings.time_format.as_ref())?;
        Some(DateRewrite { field: field.replace('\\', ""), from, to: settings.time_format.clone() })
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
        let parts = strtime::parse(&self.from, text).ok()?;
        if parts.offset().is_some() {
            return Some(parts.to_timestamp().ok()?.to_string());
        }
        let time = parts.to_datetime().ok()?;
        let own = self.to.as_ref().and_then(|format| {
            let text = strtime::format(format, time).ok()?;
            (strtime::parse(format, &text).ok()?.to_datetime().ok()? == time).then_some(text)
        });
        own.or_else(|| {
            Some(if parts.hour().is_some() { time.to_string() } else { time.date().to_string() })
        })
    }
}
