//! Entries of the systemd journal in JSON (systemd documentation "Journal Export Formats"). All values are texts. One
//! with control characters or other bytes is written as a list of its bytes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};

/// Converts lists of bytes to text, or to binary values if they are not UTF-8. Returns `None` if the entry has none.
pub fn convert_byte_lists(text: &[u8]) -> Option<String> {
    // Nearly all entries have only texts.
    memchr::memchr(b'[', text)?;
    let mut fields: Map<String, Value> = serde_json::from_slice(text).ok()?;
    let mut is_changed = false;
    for value in fields.values_mut() {
        if let Some(text) = byte_list_to_value(value) {
            *value = text;
            is_changed = true;
        } else if let Value::Array(items) = value {
            // A field that occurs several times.
            for item in items {
                if let Some(text) = byte_list_to_value(item) {
                    *item = text;
                    is_changed = true;
                }
            }
        }
    }
    is_changed.then(|| Value::Object(fields).to_string())
}

/// The text of a list of bytes. Returns `None` for any other value.
fn byte_list_to_value(value: &Value) -> Option<Value> {
    let items = value.as_array().filter(|items| !items.is_empty())?;
    let byte = |item: &Value| item.as_u64().and_then(|byte| u8::try_from(byte).ok());
    let bytes: Vec<u8> = items.iter().map(byte).collect::<Option<_>>()?;
    Some(match String::from_utf8(bytes) {
        Ok(text) => Value::String(text),
        Err(error) => json!({ "$binary": STANDARD.encode(error.as_bytes()) }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_bytes_become_text() {
        let found = convert_byte_lists(
            br#"{"MESSAGE":[27,91,49,109],"A":["x",[195,188]],"B":[255],"C":"[1]"}"#,
        );
        let expected = r#"{"MESSAGE":"\u001b[1m","A":["x","ü"],"B":{"$binary":"/w=="},"C":"[1]"}"#;
        assert_eq!(found.as_deref(), Some(expected));
        for text in [r#"{"MESSAGE":"[1]"}"#, r#"{"A":["x","y"]}"#, "nonsense["] {
            assert_eq!(convert_byte_lists(text.as_bytes()), None, "{text}");
        }
    }
}
