//! The option `expand_dots`: converts field names that contain a dot, such as `service.name` in logs, to nested objects.

use blockdb::unstable::limits::DOCUMENT_DEPTH_MAX;
use blockdb::{Error, Object, Result, Value};

/// Converts `{"a.b": 1}` to `{"a": {"b": 1}}`, at any depth. Returns an error if two fields would get the same path.
pub fn expand(object: Object) -> Result<Object> {
    expand_object(object, 1)
}

/// Expands an object at depth `level` of the document.
fn expand_object(object: Object, level: usize) -> Result<Object> {
    let mut expanded = Object::with_capacity(object.len());
    for (name, value) in object {
        let names: Vec<&str> = match is_dotted(&name) {
            true => name.split('.').collect(),
            false => vec![&name],
        };
        let level = level + names.len();
        if level > DOCUMENT_DEPTH_MAX + 1 {
            let limit = "the depth of a document";
            return Err(Error::too_large(limit, level as u64 - 1, DOCUMENT_DEPTH_MAX as u64));
        }
        let value = expand_value(value, level)?;
        if !insert_at_path(&mut expanded, &names, value) {
            return Err(Error::invalid(format!(
                "cannot convert the field {name:?} to an object: another field has its path"
            )));
        }
    }
    Ok(expanded)
}

fn expand_value(value: Value, level: usize) -> Result<Value> {
    match value {
        Value::Object(object) => expand_object(object, level).map(Value::Object),
        Value::Array(items) => {
            let items = items.into_iter().map(|item| expand_value(item, level + 1));
            items.collect::<Result<_>>().map(Value::Array)
        }
        value => Ok(value),
    }
}

/// Stores `value` at the path `names`. Objects with the same path are merged. Returns false if the path is occupied
/// by anything else.
fn insert_at_path(object: &mut Object, names: &[&str], value: Value) -> bool {
    let [name, rest @ ..] = names else { return false };
    if !rest.is_empty() {
        if !object.contains(name) {
            object.insert(*name, Object::new());
        }
        return match object.get_mut(name) {
            Some(Value::Object(inner)) => insert_at_path(inner, rest, value),
            _ => false,
        };
    }
    match (object.get_mut(name), value) {
        (None, value) => {
            object.insert(*name, value);
            true
        }
        (Some(Value::Object(existing)), Value::Object(fields)) => {
            fields.into_iter().all(|(name, value)| insert_at_path(existing, &[&name], value))
        }
        (Some(_), _) => false,
    }
}

/// Whether `name` consists of non-empty names joined by dots.
fn is_dotted(name: &str) -> bool {
    name.contains('.') && !name.split('.').any(str::is_empty)
}

#[cfg(test)]
mod tests {
    use blockdb::Document;

    use super::*;

    fn expanded(text: &str) -> Result<String> {
        let object = Document::from_json(text)?.try_to_object()?;
        Ok(Document::try_from(expand(object)?)?.to_json())
    }

    #[test]
    fn dotted_names_become_objects_and_meet_in_one() {
        let cases = [
            (r#"{"a.b":1}"#, r#"{"a":{"b":1}}"#),
            (r#"{"a.b":1,"a.c.d":2,"a":{"e":3}}"#, r#"{"a":{"b":1,"e":3,"c":{"d":2}}}"#),
            (r#"{"l":[{"a.b":1},2]}"#, r#"{"l":[{"a":{"b":1}},2]}"#),
            (r#"{"a.b":{"c":1},"a":{"b":{"d.e":2}}}"#, r#"{"a":{"b":{"c":1,"d":{"e":2}}}}"#),
            (r#"{".":1,"a..b":2,"a.":3,"1.5":4}"#, r#"{".":1,"1":{"5":4},"a.":3,"a..b":2}"#),
        ];
        for (text, expected) in cases {
            let actual = expanded(text).unwrap();
            let expected = Document::from_json(expected).unwrap();
            assert_eq!(actual, expected.to_json(), "{text}");
        }
    }

    #[test]
    fn a_dotted_name_that_conflicts_with_another_field_is_an_error() {
        for text in [r#"{"a":1,"a.b":2}"#, r#"{"a.b":1,"a":{"b":2}}"#, r#"{"a.b.c":1,"a.b":[]}"#] {
            let error = expanded(text).unwrap_err();
            assert!(error.detail().contains("another field has its path"), "{text}: {error}");
        }
    }

    #[test]
    fn a_name_of_too_many_parts_is_refused() {
        let name = vec!["a"; 100_000].join(".");
        let error = expanded(&format!("{{{name:?}:1}}")).unwrap_err();
        assert!(error.detail().contains("depth"), "{error}");
    }
}
