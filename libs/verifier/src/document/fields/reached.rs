//! The values that a path reaches in a document. At an array, the path continues in each element that is an object.
//! Filters, sorts, groups and indexes all get their values from this file, so they agree.
//!
//! If dots can be parts of names, the first interpretation that finds a value other than null is used
//! (`document/path_route.rs`). Each object of an array decides this for itself.

use std::borrow::Cow;

use super::FieldPath;
use crate::document::{DocumentRef, Object, Route, Value, decode};
use crate::error::Result;

/// The values at a path.
#[derive(Clone, Debug, PartialEq)]
pub enum PathValues<'a> {
    /// The value of a path that leads only through objects. It is null if the field is missing, and also if the path
    /// leads through an array in which no object has a value.
    One(Cow<'a, Value>),
    /// The values in the objects of an array, in the order of the document. An object without the field gives null. At
    /// least one value is not null.
    Many(Vec<Cow<'a, Value>>),
}

impl<'a> PathValues<'a> {
    /// A missing field.
    #[doc(hidden)]
    pub const MISSING: Self = PathValues::One(Cow::Borrowed(&Value::Null));

    /// The values at `path` in an object.
    pub fn in_object(object: &'a Object, path: &FieldPath) -> Self {
        let found = path.routes().find_map(|route| PathValues::follow_route(object, route));
        found.map_or(PathValues::MISSING, |found| found.apply_conversion(path))
    }

    /// The values at `path` in an encoded document. Nothing else is decoded.
    #[inline]
    pub fn in_document(document: DocumentRef<'_>, path: &FieldPath) -> Result<Self> {
        for route in path.routes() {
            if let Some(found) = decode::values_at(document.as_bytes(), route, 1)? {
                return Ok(found.apply_conversion(path));
            }
        }
        Ok(PathValues::MISSING)
    }

    /// Like [`PathValues::in_document`], but only if `path` leads through an array and has one value for each of its
    /// objects. Also returns the length of the beginning of `path` that names the array.
    #[doc(hidden)]
    pub fn in_one_array(
        document: DocumentRef<'_>,
        path: &FieldPath,
    ) -> Result<Option<(usize, Self)>> {
        if path.is_plain_dotted_path() {
            decode::values_in_one_array(document.as_bytes(), path.as_str())
        } else {
            Ok(None)
        }
    }

    /// The values at the end of `remaining_path`; `None` if all are null. The length of the route limits the recursion.
    fn follow_route(object: &'a Object, remaining_path: Route<'_>) -> Option<Self> {
        remaining_path.next_name_splits().find_map(|(name, rest)| match (object.get(name)?, rest) {
            (Value::Null, _) => None,
            (value, None) => Some(PathValues::One(Cow::Borrowed(value))),
            (Value::Object(inner), Some(rest)) => PathValues::follow_route(inner, rest),
            (Value::Array(elements), Some(rest)) => PathValues::in_array(elements, rest),
            (_, Some(_)) => None,
        })
    }

    fn in_array(elements: &'a [Value], route: Route<'_>) -> Option<Self> {
        let mut values = Vec::new();
        for object in elements.iter().filter_map(Value::as_object) {
            PathValues::follow_route(object, route)
                .unwrap_or(PathValues::MISSING)
                .append_to(&mut values);
        }
        PathValues::from_array_values(values)
    }

    pub(in crate::document) fn append_to(self, values: &mut Vec<Cow<'a, Value>>) {
        match self {
            PathValues::One(value) => values.push(value),
            PathValues::Many(inner) => values.extend(inner),
        }
    }

    pub(in crate::document) fn from_array_values(values: Vec<Cow<'a, Value>>) -> Option<Self> {
        values.iter().any(|value| !value.is_null()).then_some(PathValues::Many(values))
    }

    /// Applies the conversion of `path`, if it is `$number(…)` or `$time(…)`.
    #[inline]
    fn apply_conversion(self, path: &FieldPath) -> Self {
        let Some(coercion) = path.conversion() else { return self };
        match self {
            PathValues::One(value) => PathValues::One(Cow::Owned(coercion.coerce(&value))),
            PathValues::Many(values) => {
                let values = values.iter().map(|value| Cow::Owned(coercion.coerce(value)));
                PathValues::from_array_values(values.collect()).unwrap_or(PathValues::MISSING)
            }
        }
    }

    /// All values. There is at least one.
    pub fn values(&self) -> &[Cow<'a, Value>] {
        match self {
            PathValues::One(value) => std::slice::from_ref(value),
            PathValues::Many(values) => values,
        }
    }

    /// Whether there is no value other than null.
    pub fn is_missing(&self) -> bool {
        matches!(self, PathValues::One(value) if value.is_null())
    }

    /// Whether these values of a collection's `ended_field` soft-delete the record. Null and `false` do not.
    pub fn marks_soft_delete(&self) -> bool {
        let no = Value::Bool(false);
        let says_no =
            |value: &Value| *value == no || value.as_array().is_some_and(|it| it.contains(&no));
        !self.is_missing() && !self.values().iter().any(|value| says_no(value))
    }

    /// The single value for a sort or a group. Values from the objects of an array form an array, without nulls.
    #[inline]
    pub fn into_value(self) -> Cow<'a, Value> {
        match self {
            PathValues::One(value) => value,
            PathValues::Many(values) => {
                let values = values.into_iter().filter(|value| !value.is_null());
                Cow::Owned(Value::Array(values.map(Cow::into_owned).collect()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc;

    #[test]
    fn a_path_continues_in_the_objects_of_arrays() {
        let document = doc! {
            "o": { "p": { "n": 1 }, "list": [{ "n": 2 }] },
            "a": [{ "n": 1 }, 7, [{ "n": 8 }], { "m": 2 }, { "n": [3, 4] }],
            "b": [{ "c": [{ "n": 1 }, { "n": 2 }] }, { "c": { "n": 3 } }, { "c": [] }, { "c": 5 }],
            "empty": [],
        };
        let object = document.to_object();
        let values_at = |path: &str| {
            let path = FieldPath::parse(path).unwrap();
            let path_values = PathValues::in_object(&object, &path);
            assert_eq!(
                PathValues::in_document(document.borrowed(), &path).unwrap(),
                path_values,
                "{path}"
            );
            let values = path_values.values().iter().map(|value| value.clone().into_owned());
            let values = Value::Array(values.collect());
            doc! { "many": matches!(path_values, PathValues::Many(_)), "values": values }
        };
        assert_eq!(values_at("o.p.n"), doc! { "many": false, "values": [1] });
        assert_eq!(values_at("empty"), doc! { "many": false, "values": [[]] });
        assert_eq!(values_at("o.list.n"), doc! { "many": true, "values": [2] });
        assert_eq!(values_at("a.n"), doc! { "many": true, "values": [1, null, [3, 4]] });
        assert_eq!(values_at("b.c.n"), doc! { "many": true, "values": [1, 2, 3, null, null] });
        for missing in ["x", "o.x", "o.p.n.x", "a.x", "a.0", "a.0.n", "a.n.x", "empty.n"] {
            assert_eq!(values_at(missing), doc! { "many": false, "values": [null] }, "{missing}");
        }
    }
}
