//! Puts the standard fields of a record and all its attributes into one object, so that queries find an attribute by
//! its name.
//!
//! If several have the same name, the first [`FieldSource`] keeps it. The others get their source as a
//! prefix, as in `resource.service.name`. If this name is taken too, the attribute is listed in
//! [`DUPLICATES_FIELD`]. No value is dropped.

use std::borrow::Cow;

use blockdb::{Document, Object, Result, Value};

use crate::cow_value::{self, CowValue};
use crate::values::{RESERVED_TYPE_TAGS, key_value_array};

/// The field that lists the attributes for which no name is left.
const DUPLICATES_FIELD: &str = "otel.duplicates";

/// The part of a request that a field comes from, in the order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FieldSource {
    /// A field that OTLP defines.
    Standard,
    /// An attribute of the record.
    Record,
    /// An attribute of the instrumentation scope.
    Scope,
    /// An attribute of the resource.
    Resource,
    /// An attribute that has got a prefix.
    Renamed,
}

#[derive(Clone, Debug)]
struct Entry<'a> {
    name: Cow<'a, str>,
    value: CowValue<'a>,
    source: FieldSource,
}

/// The fields of an object, whose names can still collide.
#[derive(Clone, Debug, Default)]
pub struct RecordFields<'a>(Vec<Entry<'a>>);

impl<'a> RecordFields<'a> {
    /// The fields of a record so far: those of its resource and its scope.
    pub fn inheriting(resource: &'a RecordFields<'_>, scope: &'a RecordFields<'_>) -> Self {
        /// Most records have fewer fields of their own.
        const OWN_FIELDS_CAPACITY: usize = 20;
        let mut entries =
            Vec::with_capacity(resource.0.len() + scope.0.len() + OWN_FIELDS_CAPACITY);
        entries.extend(resource.0.iter().map(Entry::as_borrowed));
        entries.extend(scope.0.iter().map(Entry::as_borrowed));
        RecordFields(entries)
    }

    /// Adds an attribute.
    pub fn add_attribute(
        &mut self,
        source: FieldSource,
        (name, value): (Cow<'a, str>, CowValue<'a>),
    ) {
        self.0.push(Entry { name, value, source });
    }

    /// Adds a field that OTLP defines.
    pub fn add_standard(&mut self, name: impl Into<Cow<'a, str>>, value: impl Into<Value>) {
        self.add_attribute(FieldSource::Standard, (name.into(), CowValue::Owned(value.into())));
    }

    /// Like [`RecordFields::add_standard`], but leaves out the number 0. In Protobuf it means that the field is not set.
    pub fn add_if_nonzero(&mut self, name: &'a str, value: impl Into<Value>) {
        match value.into() {
            Value::Int(0) => {}
            value => self.add_standard(name, value),
        }
    }

    /// Like [`RecordFields::add_if_nonzero`], for a text, which is not set if it is empty.
    pub fn add_if_nonempty(&mut self, name: &'a str, text: Cow<'a, str>) {
        if !text.is_empty() {
            self.add_attribute(FieldSource::Standard, (name.into(), text.into()));
        }
    }

    /// Returns the document. No attribute gets one of the `reserved` names, even if the record lacks this field.
    /// Otherwise an attribute `trace_id` could put a record into a trace.
    pub fn into_document(self, reserved: &[&str]) -> Result<Document> {
        cow_value::encode_document(
            self.resolve_collisions(reserved).into_iter().map(|entry| (entry.name, entry.value)),
        )
    }

    /// Like [`RecordFields::into_document`], for a part of a document.
    pub fn into_object(self, reserved: &[&str]) -> Object {
        self.resolve_collisions(reserved).into_iter().map(Entry::into_pair).collect()
    }

    /// The entries in canonical order, each with a name of its own.
    fn resolve_collisions(self, reserved: &[&str]) -> Vec<Entry<'a>> {
        let is_reserved = |entry: &Entry<'_>| {
            let name = &*entry.name;
            entry.source != FieldSource::Standard
                && (reserved.contains(&name)
                    || RESERVED_TYPE_TAGS.contains(&name)
                    || name == DUPLICATES_FIELD)
        };
        let mut entries = self.0;
        let displaced = take_displaced(&mut entries, is_reserved);
        if !displaced.is_empty() {
            entries.extend(displaced.into_iter().map(Entry::with_source_prefix));
            let duplicates = take_displaced(&mut entries, |_| false);
            if !duplicates.is_empty() {
                let value =
                    CowValue::Owned(key_value_array(duplicates.into_iter().map(Entry::into_pair)));
                entries.push(Entry {
                    name: DUPLICATES_FIELD.into(),
                    value,
                    source: FieldSource::Standard,
                });
                entries.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
            }
        }
        entries
    }
}

impl Entry<'_> {
    fn as_borrowed(&self) -> Entry<'_> {
        Entry {
            name: Cow::Borrowed(&self.name),
            value: self.value.as_borrowed(),
            source: self.source,
        }
    }

    fn into_pair(self) -> (String, Value) {
        (self.name.into_owned(), self.value.into_value())
    }

    fn with_source_prefix(self) -> Self {
        let prefix = match self.source {
            FieldSource::Resource => "resource",
            FieldSource::Scope => "scope",
            FieldSource::Standard | FieldSource::Record | FieldSource::Renamed => "attributes",
        };
        Entry {
            name: format!("{prefix}.{}", self.name).into(),
            source: FieldSource::Renamed,
            ..self
        }
    }

    /// Documents have shorter names first.
    fn sort_key(&self) -> (usize, &str, FieldSource) {
        (self.name.len(), &self.name, self.source)
    }
}

/// Sorts `entries`. Removes and returns those that cannot keep their names.
fn take_displaced<'a>(
    entries: &mut Vec<Entry<'a>>,
    is_reserved: impl Fn(&Entry<'a>) -> bool,
) -> Vec<Entry<'a>> {
    let mut displaced: Vec<_> = entries.extract_if(.., |entry| is_reserved(entry)).collect();
    entries.sort_by(|a, b| a.sort_key().cmp(&b.sort_key()));
    entries.dedup_by(|later, kept| {
        let is_taken = later.name == kept.name;
        if is_taken {
            let name = std::mem::take(&mut later.name);
            let value = std::mem::replace(&mut later.value, CowValue::Owned(Value::Null));
            displaced.push(Entry { name, value, source: later.source });
        }
        is_taken
    });
    displaced
}
