//! Items of DynamoDB, as scans and exports contain them (Amazon DynamoDB API, `AttributeValue`). Each value is an object
//! with one field, which names the type: `{"N": "12.5"}`.

use blockdb::{Document, Error, Result};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::Fields;

/// The field around each item in an export to S3.
const ITEM: &str = "Item";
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
pub fn is_item(fields: &Fields<'_>) -> bool {
    let inner = match fields.get(ITEM) {
        Some(item) if fields.len() == 1 => serde_json::from_str::<Fields<'_>>(item.get()).ok(),
        _ => None,
    };
    let fields = inner.as_ref().unwrap_or(fields);
    !fields.is_empty() && fields.values().all(|value| is_typed(value))
}

fn is_typed(value: &RawValue) -> bool {
    let fields = serde_json::from_str::<Fields<'_>>(value.get()).ok();
    let only = fields.as_ref().filter(|fields| fields.len() == 1).and_then(|f| f.first_key_value());
    only.is_some_and(|(name, value)| {
        let starts = TYPES.iter().find(|(kind, _)| kind == name).map(|(_, starts)| starts);
        starts.is_some_and(|starts| value.get().starts_with(|first| starts.contains(first)))
    })
}

/// Converts an item to a document in BlockDB's JSON.
pub fn convert(text: &[u8]) -> Result<String> {
    let mut fields: Map<String, Value> = serde_json::from_slice(text)
        .map_err(|error| Error::invalid(format!("expected an item of DynamoDB: {error}")))?;
    if let (1, Some(Value::Object(item))) = (fields.len(), fields.get_mut(ITEM)) {
        fields = std::mem::take(item);
    }
    object(fields).map(|item| item.to_string())
}

/// Converts the values of an object. The depth is limited, because serde_json parses at most 128 levels.
fn object(fields: Map<String, Value>) -> Result<Value> {
    let mut converted = Map::with_capacity(fields.len());
    for (name, value) in fields {
        let value = typed(value).map_err(|error| error.note(format!("in {name:?}")))?;
        converted.insert(name, value);
    }
    Ok(Value::Object(converted))
}

/// The value in an object that names its type.
fn typed(value: Value) -> Result<Value> {
    let mut fields = match value {
        Value::Object(fields) if fields.len() == 1 => fields.into_iter(),
        _ => return Err(unknown()),
    };
    let (kind, value) = fields.next().ok_or_else(unknown)?;
    match (kind.as_str(), value) {
        ("S", value @ Value::String(_)) | ("BOOL", value @ Value::Bool(_)) => Ok(value),
        ("N", Value::String(text)) => Ok(number(text)),
        ("B", value @ Value::String(_)) => Ok(json!({ "$binary": value })),
        ("NULL", _) => Ok(Value::Null),
        ("M", Value::Object(fields)) => object(fields),
        ("L", Value::Array(items)) => list(items, typed),
        ("SS", value @ Value::Array(_)) => Ok(value),
        ("NS", Value::Array(items)) => list(items, |item| match item {
            Value::String(text) => Ok(number(text)),
            _ => Err(unknown()),
        }),
        ("BS", Value::Array(items)) => list(items, |item| Ok(json!({ "$binary": item }))),
        _ => Err(unknown()),
    }
}

fn list(items: Vec<Value>, convert: impl FnMut(Value) -> Result<Value>) -> Result<Value> {
    items.into_iter().map(convert).collect::<Result<_>>().map(Value::Array)
}

/// A number, or text if a document cannot contain the number with all digits. DynamoDB keeps 38 of them.
fn number(text: String) -> Value {
    let is_kept = Document::from_json(&format!("{{\"n\":{text}}}")).is_ok();
    let is_number = text.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    match serde_json::from_str(&text) {
        Ok(number) if is_kept && is_number => number,
        _ => Value::String(text),
    }
}

fn unknown() -> Error {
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
