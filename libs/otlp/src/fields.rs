//! Puts the own fields of a record and all its attributes into one object, so that queries find an attribute by its name.
//!
//! If several have the same name, the first [`Origin`] keeps it. The others get their origin as a prefix, as in
//! `resource.service.name`. If this name is taken too, the attribute is listed in [`DUPLICATES`]. No value is dropped.

use blockdb::{Object, Value};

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
struct Entry {
    name: String,
    value: Value,
    origin: Origin,
}

/// The fields of an object, whose names can still collide.
#[derive(Clone, Debug, Default)]
pub struct Fields(Vec<Entry>);

impl Fields {
    /// The fields of a record so far: those of its resource and its scope.
    pub fn inheriting(resource: &Fields, scope: &Fields) -> Fields {
        /// Most records have fewer fields of their own.
        const OWN_FIELDS: usize = 20;
        let mut entries = Vec::with_capacity(resource.0.len() + scope.0.len() + OWN_FIELDS);
        entries.extend_from_slice(&resource.0);
        entries.extend_from_slice(&scope.0);
        Fields(entries)
    }

    /// Adds an attribute.
    pub fn attribute(&mut self, origin: Origin, (name, value): (String, Value)) {
        self.0.push(Entry { name, value, origin });
    }

    /// Adds a field that OTLP defines.
    pub fn own(&mut self, name: &str, value: impl Into<Value>) {
        self.attribute(Origin::Own, (name.to_owned(), value.into()));
    }

    /// Like [`Fields::own`], but leaves out an empty text and the number 0. In Protobuf they mean that the field is not set.
    pub fn own_if_set(&mut self, name: &str, value: impl Into<Value>) {
        match value.into() {
            Value::Int(0) => {}
            Value::String(text) if text.is_empty() => {}
            value => self.own(name, value),
        }
    }

    /// Returns the object. No attribute gets one of the `reserved` names, even if the record lacks this field. Otherwise an
    /// attribute `trace_id` could put a record into a trace.
    pub fn into_object(self, reserved: &[&str]) -> Object {
        let is_reserved = |entry: &Entry| {
            let name = entry.name.as_str();
            entry.origin != Origin::Own
                && (reserved.contains(&name) || TYPE_MARKS.contains(&name) || name == DUPLICATES)
        };
        let mut entries = self.0;
        let displaced = take_displaced(&mut entries, is_reserved);
        if !displaced.is_empty() {
            entries.extend(displaced.into_iter().map(Entry::renamed));
            let left = take_displaced(&mut entries, |_| false);
            if !left.is_empty() {
                let value = list_of(left.into_iter().map(|entry| (entry.name, entry.value)));
                entries.push(Entry { name: DUPLICATES.to_owned(), value, origin: Origin::Own });
            }
        }
        let mut object = Object::with_capacity(entries.len());
        object.extend(entries.into_iter().map(|entry| (entry.name, entry.value)));
        object
    }
}

impl Entry {
    fn renamed(self) -> Entry {
        let prefix = match self.origin {
            Origin::Resource => "resource",
            Origin::Scope => "scope",
            Origin::Own | Origin::Record | Origin::Renamed => "attributes",
        };
        Entry { name: format!("{prefix}.{}", self.name), origin: Origin::Renamed, ..self }
    }

    /// Objects keep shorter names first. In this order, each field is appended to the object without a search.
    fn order(&self) -> (usize, &str, Origin) {
        (self.name.len(), &self.name, self.origin)
    }
}

/// Sorts `entries`. Removes and returns those that cannot keep their names.
fn take_displaced(entries: &mut Vec<Entry>, is_reserved: impl Fn(&Entry) -> bool) -> Vec<Entry> {
    let mut displaced: Vec<Entry> = entries.extract_if(.., |entry| is_reserved(entry)).collect();
    entries.sort_by(|a, b| a.order().cmp(&b.order()));
    entries.dedup_by(|later, kept| {
        let is_taken = later.name == kept.name;
        if is_taken {
            let (name, value) = (std::mem::take(&mut later.name), std::mem::take(&mut later.value));
            displaced.push(Entry { name, value, origin: later.origin });
        }
        is_taken
    });
    displaced
}
