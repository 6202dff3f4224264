//! Values that are text in JSON: hashes, bytes and times.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::document::Timestamp;
use crate::proof::Hash;
use crate::text::hex;

/// A hash, in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HexHash(pub Hash);

/// Bytes, in base64.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base64(pub Vec<u8>);

/// A time in microseconds since the epoch, in RFC 3339 format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rfc3339Time(pub i64);

/// Reads a hash of 64 hexadecimal digits.
pub fn unhex(text: &str) -> Option<Hash> {
    crate::text::unhex(text)?.try_into().ok()
}

/// Implements the conversions of `$type` to text and from text.
macro_rules! impl_text_serde {
    ($type:ident, $value:ident => $write:expr, $text:ident => $read:expr, $schema:expr) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let $value = &self.0;
                serializer.serialize_str(&$write)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let $text = &*String::deserialize(deserializer)?;
                let invalid = || D::Error::custom(format!("invalid value {:?}", $text));
                $read.map($type).ok_or_else(invalid)
            }
        }

        impl JsonSchema for $type {
            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn inline_schema() -> bool {
                true
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                $schema
            }
        }
    };
}

impl_text_serde!(
    HexHash,
    hash => hex(hash),
    text => unhex(text),
    json_schema!({ "type": "string", "pattern": "^[0-9a-f]{64}$" })
);
impl_text_serde!(
    Base64,
    bytes => STANDARD.encode(bytes),
    text => STANDARD.decode(text).ok(),
    json_schema!({ "type": "string", "contentEncoding": "base64" })
);
impl_text_serde!(
    Rfc3339Time,
    us => Timestamp::from_micros(*us).to_string(),
    text => Timestamp::parse(text).ok().map(Timestamp::micros),
    json_schema!({ "type": "string", "format": "date-time" })
);

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_they_are_written() {
        let hash = HexHash([0xa7; 32]);
        let bytes = Base64(vec![1, 2, 255]);
        let time = Rfc3339Time(1_767_225_600_000_001);
        let text = serde_json::to_string(&(hash, &bytes, time)).unwrap();
        assert!(text.contains(r#""AQL/","2026-01-01T00:00:00.000001Z""#), "{text}");
        let decoded: (HexHash, Base64, Rfc3339Time) = serde_json::from_str(&text).unwrap();
        assert_eq!(decoded, (hash, bytes, time));
        for invalid_json in ["\"a7\"", "\"äää\"", "7"] {
            assert!(serde_json::from_str::<HexHash>(invalid_json).is_err(), "{invalid_json}");
        }
    }
}
