//! Puts the standard fields of a record and all its attributes into one object, so that queries find an attribute by
//! its name.
//!
//! If several have the same name, the first [`Origin`] keeps it. The others get their origin as a prefix, as in
//! `resource.service.name`. If this name is taken too, the attribute is listed in [`DUPLICATES`]. No value is dropped.

use std::borrow::Cow;

use blockdb::{Document, Object, Result, Value};

use crate::held::{self, Held};
use crate::values::{TYPE_MARKS, list_of};

/// The field that lists the attributes for which no name is left.
const DUPLICATES: &str = "otel.duplicates";

/// The part of a request that a field comes from, in the order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A field that OTLP defines.
    Own,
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
    value: Held<'a>,
    origin: Origin,
}

/// The fields of an object, whose names can still collide.
#[derive(Clone, Debug, Default)]
pub struct Fields<'a>(Vec<Entry<'a>>);

impl<'a> Fields<'a> {
    /// The fields of a record so far: those of its resource and its scope.
    pub fn inheriting(resource: &'a Fields<'_>, scope: &'a Fields<'_>) -> Self {
        /// Most records have fewer fields of their own.
        const OWN_FIELDS: usize = 20;
        let mut entries = Vec::with_capacity(resource.0.len() + scope.0.len() + OWN_FIELDS);
        entries.extend(resource.0.iter().map(Entry::share));
        entries.extend(scope.0.iter().map(Entry::share));
        Fields(entries)
    }

    /// Adds an attribute.
    pub fn attribute(&mut self, origin: Origin, (name, value): (Cow<'a, str>, Held<'a>)) {
        self.0.push(Entry { name, value, origin });
    }

    /// Adds a field that OTLP defines.
    pub fn own(&mut self, name: impl Into<Cow<'a, str>>, value: impl Into<Value>) {
        self.attribute(Origin::Own, (name.into(), Held::Own(value.into())));
    }

    /// Like [`Fields::own`], but leaves out the number 0. In Protobuf it means that the field is not set.
    pub fn own_if_set(&mut self, name: &'a str, value: impl Into<Value>) {
        match value.into() {
            Value::Int(0) => {}
            value => self.own(name, value),
        }
    }

    /// Like [`Fields::own_if_set`], for a text, which is not set if it is empty.
    pub fn own_text(&mut self, name: &'a str, text: Cow<'a, str>) {
        if !text.is_empty() {
            self.attribute(Origin::Own, (name.into(), text.into()));
        }
    }

    /// Returns the document. No attribute gets one of the `reserved` names, even if the record lacks this field.
    /// Otherwise an attribute `trace_id` could put a record into a trace.
    pub fn into_document(self, reserved: &[&str]) -> Result<Document> {
        held::document(self.settle(reserved).into_iter().map(|entry| (entry.name, entry.value)))
    }

    /// Like [`Fields::into_document`], for a part of a document.
    pub fn into_object(self, reserved: &[&str]) -> Object {
        self.settle(reserved).into_iter().map(Entry::into_pair).collect()
    }

    /// The entries in canonical order, each with a name of its own.
    fn settle(self, reserved: &[&str]) -> Vec<Entry<'a>> {
        let is_reserved = |entry: &Entry<'_>| {
            let name = &*entry.name;
            entry.origin != Origin::Own
                && (reserved.contains(&name) || TYPE_MARKS.contains(&name) || name == DUPLICATES)
        };
        let mut entries = self.0;
        let displaced = take_displaced(&mut entries, is_reserved);
        if !displaced.is_empty() {
            entries.extend(displaced.into_iter().map(Entry::renamed));
            let left = take_displaced(&mut entries, |_| false);
            if !left.is_empty() {
                let value = Held::Own(list_of(left.into_iter().map(Entry::into_pair)));
                entries.push(Entry { name: DUPLICATES.into(), value, origin: Origin::Own });
                entries.sort_by(|a, b| a.order().cmp(&b.order()));
            }
        }
        entries
    }
}

impl Entry<'_> {
    fn share(&self) -> Entry<'_> {
        Entry { name: Cow::Borrowed(&self.name), value: self.value.share(), origin: self.origin }
    }

    fn into_pair(self) -> (String, Value) {
        (self.name.into_owned(), self.value.into_value())
    }

    fn renamed(self) -> Self {
        let prefix = match self.origin {
            Origin::Resource => "resource",
            Origin::Scope => "scope",
            Origin::Own | Origin::Record | Origin::Renamed => "attributes",
        };
        Entry { name: format!("{prefix}.{}", self.name).into(), origin: Origin::Renamed, ..self }
    }

    /// Documents have shorter names first.
    fn order(&self) -> (usize, &str, Origin) {
        (self.name.len(), &self.name, self.origin)
    }
}

/// Sorts `entries`. Removes and returns those that cannot keep their names.
fn take_displaced<'a>(
    entries: &mut Vec<Entry<'a>>,
    is_reserved: impl Fn(&Entry<'a>) -> bool,
) -> Vec<Entry<'a>> {
    let mut displaced: Vec<_> = entries.extract_if(.., |entry| is_reserved(entry)).collect();
    entries.sort_by(|a, b| a.order().cmp(&b.order()));
    entries.dedup_by(|later, kept| {
        let is_taken = later.name == kept.name;
        if is_taken {
            let name = std::mem::take(&mut later.name);
            let value = std::mem::replace(&mut later.value, Held::Own(Value::Null));
            displaced.push(Entry { name, value, origin: later.origin });
        }
        is_taken
    });
    displaced
}
