//! Items of DynamoDB, as scans and exports contain them (Amazon DynamoDB API, `AttributeValue`). Each value is an object
//! with one field, which names the type: `{"N": "12.5"}`.

use blockdb::{Document, Error, Result};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::RawFields;

/// The field around each item in an export to S3.
const ITEM_WRAPPER_FIELD: &str = "Item";
/// The names of the types, and the first characters of their values in JSON.
const TYPES: [(&str, &str); 10] = [
    ("S", "\""),
    ("N", "\""),
    ("B", "\""),
    ("BOOL", "tf"),
    ("NULL", "t"),
    ("M", "{"),
    ("L", "["),
    ("SS", "["),
    ("NS", "["),
    ("BS", "["),
];

/// Whether an object with these fields is an item.
pub fn is_item(fields: &RawFields<'_>) -> bool {
    let inner = match fields.get(ITEM_WRAPPER_FIELD) {
        Some(item) if fields.len() == 1 => serde_json::from_str::<RawFields<'_>>(item.get()).ok(),
        _ => None,
    };
    let fields = inner.as_ref().unwrap_or(fields);
    !fields.is_empty() && fields.values().all(|value| is_typed(value))
}

fn is_typed(value: &RawValue) -> bool {
    let fields = serde_json::from_str::<RawFields<'_>>(value.get()).ok();
    let only_field =
        fields.as_ref().filter(|fields| fields.len() == 1).and_then(|f| f.first_key_value());
    only_field.is_some_and(|(name, value)| {
        let first_chars =
            TYPES.iter().find(|(kind, _)| kind == name).map(|(_, first_chars)| first_chars);
        first_chars
            .is_some_and(|first_chars| value.get().starts_with(|first| first_chars.contains(first)))
    })
}

/// Converts an item to a document in BlockDB's JSON.
pub fn convert(text: &[u8]) -> Result<String> {
    let mut fields: Map<String, Value> = serde_json::from_slice(text)
        .map_err(|error| Error::invalid(format!("expected an item of DynamoDB: {error}")))?;
    if let (1, Some(Value::Object(item))) = (fields.len(), fields.get_mut(ITEM_WRAPPER_FIELD)) {
        fields = std::mem::take(item);
    }
    convert_object(fields).map(|item| item.to_string())
}

/// Converts the values of an object. The depth is limited, because serde_json parses at most 128 levels.
fn convert_object(fields: Map<String, Value>) -> Result<Value> {
    let mut converted = Map::with_capacity(fields.len());
    for (name, value) in fields {
        let value =
            convert_typed_value(value).map_err(|error| error.note(format!("in {name:?}")))?;
        converted.insert(name, value);
    }
    Ok(Value::Object(converted))
}

/// The value in an object that names its type.
fn convert_typed_value(value: Value) -> Result<Value> {
    let mut fields = match value {
        Value::Object(fields) if fields.len() == 1 => fields.into_iter(),
        _ => return Err(unknown_type_error()),
    };
    let (kind, value) = fields.next().ok_or_else(unknown_type_error)?;
    match (kind.as_str(), value) {
        ("S", value @ Value::String(_)) | ("BOOL", value @ Value::Bool(_)) => Ok(value),
        ("N", Value::String(text)) => Ok(convert_number(text)),
        ("B", value @ Value::String(_)) => Ok(json!({ "$binary": value })),
        ("NULL", _) => Ok(Value::Null),
        ("M", Value::Object(fields)) => convert_object(fields),
        ("L", Value::Array(items)) => convert_list(items, convert_typed_value),
        ("SS", value @ Value::Array(_)) => Ok(value),
        ("NS", Value::Array(items)) => convert_list(items, |item| match item {
            Value::String(text) => Ok(convert_number(text)),
            _ => Err(unknown_type_error()),
        }),
        ("BS", Value::Array(items)) => convert_list(items, |item| Ok(json!({ "$binary": item }))),
        _ => Err(unknown_type_error()),
    }
}

fn convert_list(items: Vec<Value>, convert: impl FnMut(Value) -> Result<Value>) -> Result<Value> {
    items.into_iter().map(convert).collect::<Result<_>>().map(Value::Array)
}

/// A number, or text if a document cannot contain the number with all digits. DynamoDB keeps 38 of them.
fn convert_number(text: String) -> Value {
    let is_representable = Document::from_json(&format!("{{\"n\":{text}}}")).is_ok();
    let is_number = text.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    match serde_json::from_str(&text) {
        Ok(number) if is_representable && is_number => number,
        _ => Value::String(text),
    }
}

fn unknown_type_error() -> Error {
    Error::invalid("expected a value with the type of DynamoDB, such as {\"S\": \"text\"}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_converted() {
        let item = r#"{"a":{"S":"x"},"b":{"N":"12.5"},"c":{"N":"12345678901234567890123"},
            "d":{"B":"AAE="},"e":{"BOOL":true},"f":{"NULL":true},"g":{"M":{"h":{"L":[{"N":"1"}]}}},
            "i":{"SS":["y"]},"j":{"NS":["1","2"]},"k":{"BS":["AAE="]}}"#;
        let expected = json!({
            "a": "x", "b": 12.5, "c": "12345678901234567890123", "d": { "$binary": "AAE=" }, "e": true,
            "f": null, "g": { "h": [1] }, "i": ["y"], "j": [1, 2], "k": [{ "$binary": "AAE=" }],
        });
        for text in [item.to_owned(), format!("{{\"Item\":{item}}}")] {
            let found: Value = serde_json::from_str(&convert(text.as_bytes()).unwrap()).unwrap();
            assert_eq!(found, expected);
        }
        assert!(convert(br#"{"a":{"S":"x"},"b":1}"#).is_err());
    }
}
