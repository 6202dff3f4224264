//! The fields that name the person whom a document is about. A schema marks them with `"x-subject": true`.

use crate::document::{Object, Value};
use crate::error::{Error, Result};

/// The annotation.
const MARK: &str = "x-subject";

/// Returns the paths of the marked fields. A field can contain one value or an array of values, and it can be in the
/// objects of an array.
///
/// Fails if the annotation is at a place that conditions of queries cannot reach, because documents would not be found
/// then.
pub fn subject_paths(schema: &Object) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    add_marked(schema, "", &mut paths);
    match count_marks(&Value::Object(schema.clone())) == paths.len() {
        true => Ok(paths),
        false => Err(Error::invalid(format!(
            "{MARK:?} can mark fields in \"properties\", and the values of an array in \"items\"; the names of these \
             fields must not contain a dot or begin with \"$\""
        ))),
    }
}

fn add_marked(schema: &Object, prefix: &str, paths: &mut Vec<String>) {
    let Some(Value::Object(properties)) = schema.get("properties") else { return };
    for (name, property) in properties.iter() {
        let Value::Object(property) = property else { continue };
        if name.is_empty() || name.contains('.') || name.starts_with('$') {
            continue;
        }
        let path = format!("{prefix}{name}");
        let items = property.get("items").and_then(Value::as_object);
        if is_marked(property) {
            paths.push(path.clone());
        }
        if items.is_some_and(is_marked) {
            paths.push(path.clone());
        }
        for inner in std::iter::once(property).chain(items) {
            add_marked(inner, &format!("{path}."), paths);
        }
    }
}

fn is_marked(schema: &Object) -> bool {
    schema.get(MARK) == Some(&Value::Bool(true))
}

/// The number of marks at any place.
fn count_marks(value: &Value) -> usize {
    match value {
        Value::Array(values) => values.iter().map(count_marks).sum(),
        Value::Object(object) => {
            usize::from(is_marked(object))
                + object.iter().map(|(_, value)| count_marks(value)).sum::<usize>()
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doc;

    fn paths(schema: crate::document::Document) -> Result<Vec<String>> {
        subject_paths(&schema.try_to_object().unwrap())
    }

    #[test]
    fn marked_fields_are_found_in_objects_and_arrays() {
        let schema = doc! { "properties": {
            "customer": { "type": "string", "x-subject": true },
            "total": { "type": "number" },
            "delivery": { "properties": { "to": { "x-subject": true }, "from": { "x-subject": false } } },
            "members": { "type": "array", "items": { "x-subject": true } },
            "guests": { "items": { "properties": { "id": { "x-subject": true } } } }
        } };
        let mut found = paths(schema).unwrap();
        found.sort();
        assert_eq!(found, ["customer", "delivery.to", "guests.id", "members"]);
    }

    #[test]
    fn a_mark_that_no_query_can_reach_is_refused() {
        for schema in [
            doc! { "x-subject": true },
            doc! { "properties": { "a.b": { "x-subject": true } } },
            doc! { "properties": { "a": { "items": { "items": { "x-subject": true } } } } },
            doc! { "anyOf": [{ "properties": { "a": { "x-subject": true } } }] },
        ] {
            assert!(paths(schema.clone()).is_err(), "{schema:?}");
        }
    }
}
