//! Projection: returns only the fields of a document that a query names.

use std::collections::BTreeMap;

use super::Target;
use crate::document::{Object, Value};
use crate::error::{Result, check_limit};
use crate::limits::PROJECTION_FIELDS_MAX;

/// The fields of a document to return. An empty list returns all fields.
///
/// `$key` and the other own values are part of every record. They are allowed here but have no effect;
/// if only they are named, the document is empty.
///
/// ```
/// use blockdb::collection::query::Projection;
/// use blockdb::doc;
///
/// let fields = Projection::parse(&["name".into(), "size.w".into()])?;
/// let document = doc! { "name": "x", "size": { "w": 1, "h": 2 }, "tags": [] };
/// let shown = fields.apply(&document.to_object());
/// assert_eq!(shown, doc! { "name": "x", "size": { "w": 1 } }.to_object());
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Projection {
    all: bool,
    names: Names,
}

/// The selected fields of one object. `None` selects the whole value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Names(BTreeMap<String, Option<Names>>);

impl Projection {
    /// Returns the whole document.
    pub fn all() -> Self {
        Projection { all: true, names: Names::default() }
    }

    /// Parses paths. Returns `invalid_argument` with the invalid path.
    pub fn parse(fields: &[String]) -> Result<Self> {
        check_limit("the number of fields to show", fields.len(), PROJECTION_FIELDS_MAX)?;
        let mut names = Names::default();
        for text in fields {
            let target = Target::parse(text)
                .map_err(|error| error.note("it was given as a field to show"))?;
            if let Some(path) = target.field() {
                names.add(&path.names().collect::<Vec<_>>());
            }
        }
        Ok(Projection { all: fields.is_empty(), names })
    }

    /// Whether the whole document is returned.
    pub fn is_all(&self) -> bool {
        self.all
    }

    /// Whether any part of the document is returned.
    pub fn needs_document(&self) -> bool {
        self.all || !self.names.0.is_empty()
    }

    /// The document with only the selected fields. An object without selected or existing fields is
    /// omitted. Of an array on a path, all objects are kept, unless none has a selected field.
    pub fn apply(&self, document: &Object) -> Object {
        if self.all { document.clone() } else { self.names.apply(document) }
    }
}

impl Names {
    /// If a field and a field inside it are both selected, the outer one is returned completely.
    fn add(&mut self, path: &[&str]) {
        match path {
            [] => {}
            [last] => drop(self.0.insert((*last).to_owned(), None)),
            [first, rest @ ..] => {
                let inner =
                    self.0.entry((*first).to_owned()).or_insert_with(|| Some(Names::default()));
                if let Some(inner) = inner {
                    inner.add(rest);
                }
            }
        }
    }

    fn apply(&self, object: &Object) -> Object {
        let mut shown = Object::new();
        for (name, inner) in &self.0 {
            match (object.get(name), inner) {
                (Some(value), None) => drop(shown.insert(name.as_str(), value)),
                (Some(Value::Object(object)), Some(inner)) => {
                    let inner = inner.apply(object);
                    if !inner.is_empty() {
                        shown.insert(name.as_str(), inner);
                    }
                }
                (Some(Value::Array(elements)), Some(inner)) => {
                    let objects = elements.iter().filter_map(Value::as_object);
                    let objects: Vec<Object> = objects.map(|object| inner.apply(object)).collect();
                    if objects.iter().any(|object| !object.is_empty()) {
                        let elements = objects.into_iter().map(Value::Object).collect();
                        shown.insert(name.as_str(), Value::Array(elements));
                    }
                }
                _ => {}
            }
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc;

    fn show(fields: &[&str]) -> Object {
        let fields: Vec<String> = fields.iter().map(|field| (*field).to_owned()).collect();
        let document = doc! { "a": { "b": 1, "c": { "d": null } }, "e": [{ "f": 1, "h": 2 }, 3, { "h": 4 }], "g": "x" };
        Projection::parse(&fields).unwrap().apply(&document.to_object())
    }

    #[test]
    fn only_named_fields_are_shown() {
        assert_eq!(show(&["g", "a.b"]), doc! { "g": "x", "a": { "b": 1 } }.to_object());
        assert_eq!(
            show(&["a.c.d", "a.b.x", "q"]),
            doc! { "a": { "c": { "d": null } } }.to_object()
        );
        for fields in [["a", "a.b"], ["a.b", "a"]] {
            let whole = doc! { "a": { "b": 1, "c": { "d": null } } };
            assert_eq!(show(&fields), whole.to_object());
        }
    }

    #[test]
    fn the_objects_of_an_array_are_shown_with_the_named_fields() {
        assert_eq!(show(&["e.f"]), doc! { "e": [{ "f": 1 }, {}] }.to_object());
        assert_eq!(show(&["e.x", "g.x"]), Object::new());
    }

    #[test]
    fn an_empty_field_list_shows_all_fields_and_built_in_fields_alone_show_none() {
        assert_eq!(show(&[]).len(), 3);
        assert_eq!(show(&["$key", "$seq", "$time"]), Object::new());
        let own = Projection::parse(&["$seq".into()]).unwrap();
        assert!(!own.needs_document() && !own.is_all());
    }

    #[test]
    fn a_faulty_field_is_named() {
        for (field, named) in [("$id", "\"$id\""), ("a..b", "\"a..b\""), ("-a.", "\"-a.\"")] {
            let error = Projection::parse(&[field.into()]).unwrap_err();
            assert!(error.detail().contains(named), "{error}");
        }
    }
}
