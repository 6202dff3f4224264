//! Writes documents as MongoDB Extended JSON v2 (relaxed), from which mongoimport and the MongoDB drivers restore
//! times and binary values.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use blockdb::{Document, Value};
use serde_json::{Value as Json, json};

/// Relaxed Extended JSON writes times in this range (1970 to 9999) as text.
const TEXT_DATE_RANGE_MS: std::ops::RangeInclusive<i64> = 0..=253_402_300_799_999;

/// One document on one line.
pub fn format_document(document: &Document) -> String {
    Json::Object(document.to_object().iter().map(encode_field).collect()).to_string()
}

fn encode_field((name, value): (&str, &Value)) -> (String, Json) {
    (name.to_owned(), encode_value(value))
}

fn encode_value(value: &Value) -> Json {
    match value {
        Value::Null => Json::Null,
        Value::Bool(value) => json!(value),
        Value::Int(value) => json!(value),
        Value::Float(value) => json!(value),
        Value::String(value) => json!(value),
        Value::Binary(value) => {
            json!({ "$binary": { "base64": BASE64_STANDARD.encode(value), "subType": "00" } })
        }
        Value::Timestamp(value) => {
            let ms = value.micros().div_euclid(1000);
            match TEXT_DATE_RANGE_MS.contains(&ms) {
                true => {
                    let text = value.to_string();
                    // MongoDB has no microseconds.
                    json!({ "$date": format!("{}Z", text.get(..23).unwrap_or(&text)) })
                }
                false => json!({ "$date": { "$numberLong": ms.to_string() } }),
            }
        }
        Value::Array(values) => values.iter().map(encode_value).collect(),
        Value::Object(object) => Json::Object(object.iter().map(encode_field).collect()),
    }
}
