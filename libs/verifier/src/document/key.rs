//! Keys of records: strings of 1 to 1,024 bytes, compared bytewise and never normalised.

use super::Value;
use crate::error::{Error, Result, check_limit};
use crate::limits::KEY_BYTES_MAX;

/// Returns `invalid_argument` for an empty key and `too_large` for one longer than
/// [`KEY_BYTES_MAX`].
pub fn validate_key(key: &str) -> Result<()> {
    if key.is_empty() {
        return Err(Error::invalid(format!("the key is empty; use 1 to {KEY_BYTES_MAX} bytes")));
    }
    check_limit("the length of a key in bytes", key.len(), KEY_BYTES_MAX)
}

/// The key from the value of the `key_field`: a string unchanged, an integer in decimal.
pub fn key_from_value(value: &Value) -> Result<String> {
    let key = match value {
        Value::String(text) => text.clone(),
        Value::Int(number) => number.to_string(),
        other => {
            let actual_type = other.type_name();
            let detail = format!("a key must be a string or an integer, found {actual_type}");
            return Err(Error::invalid(detail));
        }
    };
    validate_key(&key)?;
    Ok(key)
}
