//! Projection: returns only the fields of a document that a query names.

use super::{FieldPath, Target};
use crate::document::{Object, Route, Value};
use crate::error::{Result, check_limit};
use crate::limits::PROJECTION_FIELDS_MAX;

/// The fields of a document to return. An empty list returns all fields.
///
/// `$key` and the other metadata are part of every record. They are allowed here but have no effect. If only they
/// are named, the document is empty.
///
/// ```
/// use blockdb::internals::query::Projection;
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
    selects_all: bool,
    paths: Vec<FieldPath>,
}

impl Projection {
    /// Returns the whole document.
    pub fn all() -> Self {
        Projection { selects_all: true, paths: Vec::new() }
    }

    /// Parses paths. Returns `invalid_argument` with the invalid path.
    pub fn parse(fields: &[String]) -> Result<Self> {
        check_limit("the number of fields to show", fields.len(), PROJECTION_FIELDS_MAX)?;
        let mut paths = Vec::new();
        for text in fields {
            let target = Target::parse(text)
                .map_err(|error| error.note("it was given as a field to show"))?;
            paths.extend(target.field().cloned());
        }
        Ok(Projection { selects_all: fields.is_empty(), paths })
    }

    /// Whether the whole document is returned.
    pub fn is_all(&self) -> bool {
        self.selects_all
    }

    /// Whether any part of the document is returned.
    pub fn needs_document(&self) -> bool {
        self.selects_all || !self.paths.is_empty()
    }

    /// The document with only the selected fields. An object without selected or existing fields is
    /// omitted. Of an array on a path, all objects are kept, unless none has a selected field.
    ///
    /// If a path can mean several fields of the document, all of them are kept. `$number(…)` and `$time(…)` select the
    /// stored value. So each path reaches the same values in the result as in the document.
    pub fn apply(&self, document: &Object) -> Object {
        if self.selects_all {
            return document.clone();
        }
        let routes: Vec<Route<'_>> = self.paths.iter().flat_map(FieldPath::routes).collect();
        select_fields(document, &routes)
    }
}

/// The fields of `object` that `routes` lead to. The length of the routes limits the recursion.
fn select_fields(object: &Object, routes: &[Route<'_>]) -> Object {
    let mut projected = Object::new();
    let mut nested = Vec::new();
    for (name, rest) in routes.iter().flat_map(|route| route.next_name_splits()) {
        match (object.get(name), rest) {
            (Some(value), None) => drop(projected.insert(name, value)),
            (Some(value), Some(rest)) => nested.push((name, value, rest)),
            (None, _) => {}
        }
    }
    nested.sort_by_key(|(name, ..)| *name);
    for same_field in nested.chunk_by(|a, b| a.0 == b.0) {
        let (name, value, _) = same_field[0];
        // If a field and a field inside it are both selected, the outer one is returned completely.
        if projected.contains(name) {
            continue;
        }
        let routes: Vec<Route<'_>> = same_field.iter().map(|(.., rest)| *rest).collect();
        match value {
            Value::Object(object) => {
                let inner = select_fields(object, &routes);
                if !inner.is_empty() {
                    projected.insert(name, inner);
                }
            }
            Value::Array(elements) => {
                let objects = elements.iter().filter_map(Value::as_object);
                let objects: Vec<Object> =
                    objects.map(|object| select_fields(object, &routes)).collect();
                if objects.iter().any(|object| !object.is_empty()) {
                    let elements = objects.into_iter().map(Value::Object).collect();
                    projected.insert(name, Value::Array(elements));
                }
            }
            _ => {}
        }
    }
    projected
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::doc;

    fn project(fields: &[&str]) -> Object {
        let fields: Vec<String> = fields.iter().map(|field| (*field).to_owned()).collect();
        let document = doc! { "a": { "b": 1, "c": { "d": null } }, "e": [{ "f": 1, "h": 2 }, 3, { "h": 4 }], "g": "x" };
        Projection::parse(&fields).unwrap().apply(&document.to_object())
    }

    #[test]
    fn only_named_fields_are_shown() {
        assert_eq!(project(&["g", "a.b"]), doc! { "g": "x", "a": { "b": 1 } }.to_object());
        assert_eq!(
            project(&["a.c.d", "a.b.x", "q"]),
            doc! { "a": { "c": { "d": null } } }.to_object()
        );
        for fields in [["a", "a.b"], ["a.b", "a"]] {
            let expected = doc! { "a": { "b": 1, "c": { "d": null } } };
            assert_eq!(project(&fields), expected.to_object());
        }
    }

    #[test]
    fn the_objects_of_an_array_are_shown_with_the_named_fields() {
        assert_eq!(project(&["e.f"]), doc! { "e": [{ "f": 1 }, {}] }.to_object());
        assert_eq!(project(&["e.x", "g.x"]), Object::new());
    }

    #[test]
    fn an_empty_field_list_shows_all_fields_and_built_in_fields_alone_show_none() {
        assert_eq!(project(&[]).len(), 3);
        assert_eq!(project(&["$key", "$seq", "$time"]), Object::new());
        let metadata_only = Projection::parse(&["$seq".into()]).unwrap();
        assert!(!metadata_only.needs_document() && !metadata_only.is_all());
    }

    #[test]
    fn a_faulty_field_is_named() {
        for (field, expected_text) in [("$id", "\"$id\""), ("", "\"\"")] {
            let error = Projection::parse(&[field.into()]).unwrap_err();
            assert!(error.detail().contains(expected_text), "{error}");
        }
    }
}
