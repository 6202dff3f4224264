//! The values that a path reaches in a document. At an array, the path continues in each element that is an object.
//! Filters, sorts, groups and indexes all get their values from this file, so they agree.

use std::borrow::Cow;

use super::FieldPath;
use crate::document::{DocumentRef, Object, Value};
use crate::error::Result;

/// The values at a path.
#[derive(Clone, Debug, PartialEq)]
pub enum Reached<'a> {
    /// The value of a path that leads only through objects. It is null if the field is missing, and also if the path leads
    /// through an array in which no object has a value.
    One(Cow<'a, Value>),
    /// The values in the objects of an array, in the order of the document. An object without the field gives null. At
    /// least one value is not null.
    Many(Vec<Cow<'a, Value>>),
}

impl<'a> Reached<'a> {
    /// A missing field.
    pub(super) const MISSING: Self = Reached::One(Cow::Borrowed(&Value::Null));

    /// The values at `path` in an object.
    pub fn in_object(object: &'a Object, path: &FieldPath) -> Self {
        let mut names = path.names();
        let mut found = names.next().and_then(|name| object.get(name));
        while let Some(value) = found {
            found = match (value, names.next()) {
                (_, None) => return Reached::One(Cow::Borrowed(value)),
                (Value::Object(inner), Some(name)) => inner.get(name),
                (Value::Array(_), Some(name)) => {
                    return Reached::in_array(value, std::iter::once(name).chain(names));
                }
                _ => None,
            };
        }
        Reached::MISSING
    }

    /// The values at `path` in an encoded document. Only the value is decoded, or the first array on the path.
    #[inline]
    pub fn in_document(document: DocumentRef<'_>, path: &FieldPath) -> Result<Self> {
        Ok(match document.follow(path.as_str())? {
            None => Reached::MISSING,
            Some((value, 0)) => Reached::One(Cow::Owned(value)),
            Some((array, left_bytes)) => {
                let rest = &path.as_str()[path.as_str().len() - left_bytes..];
                Reached::in_array(&array, rest.split('.')).into_owned()
            }
        })
    }

    fn in_array<'n>(array: &'a Value, names: impl Iterator<Item = &'n str> + Clone) -> Self {
        let mut values = Vec::new();
        collect(array, names, &mut values);
        match values.iter().all(|value| value.is_null()) {
            true => Reached::MISSING,
            false => Reached::Many(values),
        }
    }

    fn into_owned(self) -> Reached<'static> {
        let owned = |value: Cow<'_, Value>| Cow::Owned(value.into_owned());
        match self {
            Reached::One(value) => Reached::One(owned(value)),
            Reached::Many(values) => Reached::Many(values.into_iter().map(owned).collect()),
        }
    }

    /// All values. There is at least one.
    pub fn values(&self) -> &[Cow<'a, Value>] {
        match self {
            Reached::One(value) => std::slice::from_ref(value),
            Reached::Many(values) => values,
        }
    }

    /// Whether there is no value other than null.
    pub fn is_missing(&self) -> bool {
        matches!(self, Reached::One(value) if value.is_null())
    }

    /// The single value for a sort or a group. Values from the objects of an array form an array, without nulls.
    #[inline]
    pub fn into_value(self) -> Cow<'a, Value> {
        match self {
            Reached::One(value) => value,
            Reached::Many(values) => {
                let values = values.into_iter().filter(|value| !value.is_null());
                Cow::Owned(Value::Array(values.map(Cow::into_owned).collect()))
            }
        }
    }
}

/// Adds the values that `names` reach from `value`. The length of the path limits the recursion.
fn collect<'a, 'n>(
    value: &'a Value,
    names: impl Iterator<Item = &'n str> + Clone,
    values: &mut Vec<Cow<'a, Value>>,
) {
    let mut rest = names.clone();
    match (value, rest.next()) {
        (_, None) => values.push(Cow::Borrowed(value)),
        (Value::Object(object), Some(name)) => {
            collect(object.get(name).unwrap_or(&Value::Null), rest, values);
        }
        (Value::Array(elements), Some(_)) => {
            let before = values.len();
            for element in elements.iter().filter(|element| element.as_object().is_some()) {
                collect(element, names.clone(), values);
            }
            if values.len() == before {
                values.push(Cow::Borrowed(&Value::Null));
            }
        }
        _ => values.push(Cow::Borrowed(&Value::Null)),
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
        let reach = |path: &str| {
            let path = FieldPath::parse(path).unwrap();
            let reached = Reached::in_object(&object, &path);
            assert_eq!(
                Reached::in_document(document.borrowed(), &path).unwrap(),
                reached,
                "{path}"
            );
            let values = reached.values().iter().map(|value| value.clone().into_owned());
            let values = Value::Array(values.collect());
            doc! { "many": matches!(reached, Reached::Many(_)), "values": values }
        };
        assert_eq!(reach("o.p.n"), doc! { "many": false, "values": [1] });
        assert_eq!(reach("empty"), doc! { "many": false, "values": [[]] });
        assert_eq!(reach("o.list.n"), doc! { "many": true, "values": [2] });
        assert_eq!(reach("a.n"), doc! { "many": true, "values": [1, null, [3, 4]] });
        assert_eq!(reach("b.c.n"), doc! { "many": true, "values": [1, 2, 3, null, null] });
        for missing in ["x", "o.x", "o.p.n.x", "a.x", "a.0", "a.0.n", "a.n.x", "empty.n"] {
            assert_eq!(reach(missing), doc! { "many": false, "values": [null] }, "{missing}");
        }
    }
}
