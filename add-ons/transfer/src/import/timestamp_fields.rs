//! Times in the documents of an import. JSON has no type for them, so most programs write texts. If the schema of the
//! collection asks for a timestamp, such a text is converted.

use blockdb::{Document, Object, Result, Value};
use serde_json::Value as Schema;

use crate::input::time;

/// Maximum number of references from one part of a schema to the next.
const REFERENCES_MAX: usize = 16;

/// The places of timestamps in the documents of a collection.
#[derive(Debug)]
pub struct TimestampFields(Schema);

impl TimestampFields {
    /// Returns `None` if the schema asks for no timestamp.
    pub fn from_schema(schema: &Schema) -> Option<Self> {
        has_timestamp(schema).then(|| TimestampFields(schema.clone()))
    }

    /// Converts each text with a time for which the schema asks for a timestamp. Any other value is left to the schema.
    pub fn convert(&self, document: Document) -> Result<Document> {
        let mut object = document.try_to_object()?;
        match self.convert_fields(&self.0, &mut object) {
            true => object.try_into(),
            false => Ok(document),
        }
    }

    /// Returns whether a value was converted.
    fn convert_fields(&self, schema: &Schema, object: &mut Object) -> bool {
        let Some(properties) = self.resolve(schema).get("properties") else { return false };
        let mut is_changed = false;
        for (name, value) in object.iter_mut() {
            if let Some(schema) = properties.get(name) {
                is_changed |= self.convert_value(schema, value);
            }
        }
        is_changed
    }

    fn convert_value(&self, schema: &Schema, value: &mut Value) -> bool {
        let schema = self.resolve(schema);
        match value {
            Value::String(text) => {
                let is_wanted = schema.get("format").is_some_and(|format| format == "timestamp");
                let time = is_wanted.then(|| time::parse(text).ok()).flatten();
                time.map(|time| *value = Value::Timestamp(time)).is_some()
            }
            Value::Object(object) => self.convert_fields(schema, object),
            Value::Array(items) => {
                let Some(schema) = schema.get("items") else { return false };
                let mut is_changed = false;
                for item in items {
                    is_changed |= self.convert_value(schema, item);
                }
                is_changed
            }
            _ => false,
        }
    }

    /// Follows references, and choices between one schema and null.
    fn resolve<'a>(&'a self, mut schema: &'a Schema) -> &'a Schema {
        for _ in 0..REFERENCES_MAX {
            let pointer = schema.get("$ref").and_then(Schema::as_str);
            let choices = schema.get("anyOf").and_then(Schema::as_array);
            let is_null = |schema: &&Schema| schema.get("type").is_some_and(|kind| kind == "null");
            let next = match (pointer, choices.map(Vec::as_slice)) {
                (Some(pointer), _) => {
                    pointer.strip_prefix('#').and_then(|pointer| self.0.pointer(pointer))
                }
                (None, Some([one, other])) if is_null(&other) => Some(one),
                (None, Some([other, one])) if is_null(&other) => Some(one),
                _ => None,
            };
            match next {
                Some(next) => schema = next,
                None => break,
            }
        }
        schema
    }
}

fn has_timestamp(schema: &Schema) -> bool {
    match schema {
        Schema::Object(fields) => {
            fields.get("format").is_some_and(|format| format == "timestamp")
                || fields.values().any(has_timestamp)
        }
        Schema::Array(items) => items.iter().any(has_timestamp),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn texts_become_timestamps_where_the_schema_asks_for_them() {
        let schema = json!({
            "properties": {
                "at": { "format": "timestamp" },
                "log": { "items": { "$ref": "#/$defs/entry" } },
                "end": { "anyOf": [{ "format": "timestamp" }, { "type": "null" }] },
            },
            "$defs": { "entry": { "properties": { "at": { "format": "timestamp" } } } },
        });
        let times = TimestampFields::from_schema(&schema).unwrap();
        let convert = |text: &str| -> serde_json::Value {
            let document = times.convert(Document::from_json(text).unwrap()).unwrap();
            serde_json::from_str(&document.to_json()).unwrap()
        };
        let text = "2026-03-04T10:30:00+01:00";
        let time = json!({ "$timestamp": "2026-03-04T09:30:00.000000Z" });
        let input = json!({ "at": text, "end": text, "note": text, "log": [{ "at": text }, 1] });
        let expected = json!({ "at": time, "end": time, "note": text, "log": [{ "at": time }, 1] });
        assert_eq!(convert(&input.to_string()), expected);
        for text in [r#"{"at":"yesterday"}"#, r#"{"at":5}"#, r#"{"end":null}"#] {
            assert_eq!(convert(text).to_string(), text);
        }
        assert!(
            TimestampFields::from_schema(&json!({ "properties": { "at": { "type": "string" } } }))
                .is_none()
        );
    }
}
