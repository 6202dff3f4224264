//! Converts MongoDB Extended JSON, versions 1 and 2, canonical and relaxed (MongoDB specification "Extended JSON").
//! Objects that encode a typed value are replaced by that value. Objects of types that BlockDB does not support
//! remain unchanged.

use std::fmt;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::document::mistake::explain_json_error;
use blockdb::unstable::limits::DOCUMENT_DEPTH_MAX;
use blockdb::unstable::text::hex;
use blockdb::{Error, Result, Timestamp};
use memchr::memmem::Finder;
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::json;
use serde_json::value::RawValue;

use crate::input::time;

/// BSON binary subtypes: generic bytes and UUID (BSON specification).
const SUBTYPE_GENERIC: &str = "00";
const SUBTYPE_UUID: &str = "04";

/// Finds the beginning of a name such as `$date`. It is prepared once, because every document is searched.
static DOLLAR_NAME_FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"$"));

/// Converts `text` to BlockDB's JSON. Returns `None` if it contains no Extended JSON value.
pub fn convert(text: &[u8]) -> Result<Option<String>> {
    if DOLLAR_NAME_FINDER.find(text).is_none() {
        return Ok(None);
    }
    let text = match serde_json::from_slice::<&RawValue>(text) {
        Ok(text) => text,
        // The conversion to a document reports it.
        Err(_) if std::str::from_utf8(text).is_err() => return Ok(None),
        Err(error) => {
            return Err(Error::invalid(format!("not JSON: {}", explain_json_error(text, &error))));
        }
    };
    let mut converter =
        Converter { out: String::with_capacity(text.get().len()), is_changed: false };
    converter.convert_value(text.get(), 1)?;
    Ok(converter.is_changed.then_some(converter.out))
}

/// The fields of an object in their order. Repeated names are kept, so that the engine can reject them.
struct Fields<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> std::result::Result<Self, D::Error> {
        struct FieldsVisitor;
        impl<'de> Visitor<'de> for FieldsVisitor {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(
                self,
                mut map: A,
            ) -> std::result::Result<Self::Value, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Fields(fields))
            }
        }
        deserializer.deserialize_map(FieldsVisitor)
    }
}

struct Converter {
    out: String,
    is_changed: bool,
}

impl Converter {
    fn convert_value(&mut self, text: &str, depth: usize) -> Result<()> {
        let malformed_error =
            |error: serde_json::Error| Error::invalid(format!("not JSON: {error}"));
        // The engine rejects documents that are nested too deeply.
        match text.as_bytes().first() {
            Some(b'{') if depth <= DOCUMENT_DEPTH_MAX => {
                let Fields(fields) = serde_json::from_str(text).map_err(malformed_error)?;
                if let Some(value) = convert_typed_value(&fields)? {
                    self.out += &value;
                    self.is_changed = true;
                    return Ok(());
                }
                self.out.push('{');
                for (index, (name, value)) in fields.iter().enumerate() {
                    let comma = if index > 0 { "," } else { "" };
                    self.out += &format!("{comma}{}:", json!(name));
                    self.convert_value(value.get(), depth + 1)?;
                }
                self.out.push('}');
            }
            Some(b'[') if depth <= DOCUMENT_DEPTH_MAX => {
                let items: Vec<&RawValue> = serde_json::from_str(text).map_err(malformed_error)?;
                self.out.push('[');
                for (index, item) in items.iter().enumerate() {
                    self.out += if index > 0 { "," } else { "" };
                    self.convert_value(item.get(), depth + 1)?;
                }
                self.out.push(']');
            }
            _ => self.out += text,
        }
        Ok(())
    }
}

/// The value encoded by an object with these fields, as BlockDB writes it. Returns `None` for an ordinary object.
fn convert_typed_value(fields: &[(String, &RawValue)]) -> Result<Option<String>> {
    let text = |index: usize| serde_json::from_str::<String>(fields[index].1.get()).ok();
    let names: Vec<&str> = fields.iter().map(|(name, _)| name.as_str()).collect();
    let value = match names[..] {
        ["$oid" | "$numberDecimal" | "$uuid" | "$symbol"] => {
            text(0).map(|text| json!(text).to_string())
        }
        ["$numberInt" | "$numberLong"] => {
            text(0).and_then(|text| text.parse::<i64>().ok()).map(|number| number.to_string())
        }
        ["$numberDouble"] => {
            let Some(text) = text(0) else { return Ok(None) };
            let number = text.parse::<f64>().ok().filter(|number| number.is_finite());
            let number = number.ok_or_else(|| {
                Error::invalid(format!(
                    "$numberDouble is {text:?}, but a document can only contain finite numbers"
                ))
            })?;
            Some(json!(number).to_string())
        }
        ["$date"] => {
            parse_date(fields[0].1.get()).map(|time| json!({ "$timestamp": time }).to_string())
        }
        ["$binary"] => {
            #[derive(Deserialize)]
            #[serde(rename_all = "camelCase", deny_unknown_fields)]
            struct Binary {
                base64: String,
                sub_type: String,
            }
            let binary = serde_json::from_str::<Binary>(fields[0].1.get()).ok();
            binary.map(|binary| convert_binary(&binary.base64, &binary.sub_type))
        }
        // Extended JSON version 1.
        ["$binary", "$type"] => {
            text(0).zip(text(1)).map(|(base64, subtype)| convert_binary(&base64, &subtype))
        }
        // A BSON timestamp of the replication log: a second, and a counter within it.
        ["$timestamp"] if fields[0].1.get().starts_with('{') => Some(fields[0].1.get().to_owned()),
        _ => None,
    };
    Ok(value)
}

/// Parses the value of a `$date`: text, or milliseconds since 1970.
fn parse_date(value: &str) -> Option<String> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Date {
        Text(String),
        Millis(i64),
        Long {
            #[serde(rename = "$numberLong")]
            millis: String,
        },
    }
    let millis = match serde_json::from_str(value).ok()? {
        // Version 1 writes the UTC offset without a colon.
        Date::Text(text) => return time::parse(&text).ok().map(|time| time.to_string()),
        Date::Millis(millis) => millis,
        Date::Long { millis } => millis.parse().ok()?,
    };
    let time = Timestamp::from_micros(millis.checked_mul(1000)?);
    (Timestamp::MIN..=Timestamp::MAX).contains(&time).then(|| time.to_string())
}

/// Converts a binary value. Subtypes other than generic and UUID are stored together with the bytes.
fn convert_binary(base64: &str, subtype: &str) -> String {
    let subtype = format!("{subtype:0>2}");
    let value = json!({ "$binary": base64 });
    match (subtype.as_str(), STANDARD.decode(base64)) {
        (SUBTYPE_GENERIC, _) => value.to_string(),
        (SUBTYPE_UUID, Ok(bytes)) if bytes.len() == 16 => {
            let digits = hex(&bytes);
            let parts = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]);
            json!(parts.join("-")).to_string()
        }
        _ => json!({ "bytes": value, "subType": subtype }).to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_that_blockdb_has_becomes_a_value_of_it() {
        let cases = [
            (r#"{"$oid":"65e5a1b2c3d4e5f60718293a"}"#, r#""65e5a1b2c3d4e5f60718293a""#),
            (r#"{"$numberInt":"3"}"#, "3"),
            (r#"{"$numberLong":"9007199254740993"}"#, "9007199254740993"),
            (r#"{"$numberDouble":"12"}"#, "12.0"),
            (r#"{"$numberDecimal":"12.50"}"#, r#""12.50""#),
            (
                r#"{"$date":{"$numberLong":"1772616600000"}}"#,
                r#"{"$timestamp":"2026-03-04T09:30:00.000000Z"}"#,
            ),
            (r#"{"$date":1772616600500}"#, r#"{"$timestamp":"2026-03-04T09:30:00.500000Z"}"#),
            (
                r#"{"$date":"2026-03-04T09:30:00.5-0500"}"#,
                r#"{"$timestamp":"2026-03-04T14:30:00.500000Z"}"#,
            ),
            (
                r#"{"$date":"2026-03-04 09:30:00Z"}"#,
                r#"{"$timestamp":"2026-03-04T09:30:00.000000Z"}"#,
            ),
            (r#"{"$binary":{"base64":"aGVsbG8=","subType":"00"}}"#, r#"{"$binary":"aGVsbG8="}"#),
            (r#"{"$binary":"aGVsbG8=","$type":"0"}"#, r#"{"$binary":"aGVsbG8="}"#),
            (
                r#"{"$binary":{"base64":"AAECAwQFBgcICQoLDA0ODw==","subType":"04"}}"#,
                r#""00010203-0405-0607-0809-0a0b0c0d0e0f""#,
            ),
            (r#"{"$timestamp":{"t":1,"i":2}}"#, r#"{"t":1,"i":2}"#),
        ];
        for (value, expected) in cases {
            let found = convert(format!(r#"{{"a":[1.50, {value}]}}"#).as_bytes()).unwrap();
            assert_eq!(found.unwrap(), format!(r#"{{"a":[1.50,{expected}]}}"#));
        }
        assert!(convert(br#"{"a":{"$numberDouble":"NaN"}}"#).is_err());
        let error = convert(br#"{"a":{"$numberInt":"3"},}"#).unwrap_err();
        assert!(error.detail().starts_with("not JSON: found \"}\" at column 25; "), "{error}");
    }

    #[test]
    fn documents_that_are_not_extended_json_stay_unchanged() {
        for text in [
            r#"{"a":{"$binary":"aGVsbG8="},"b":{"$timestamp":"2026-03-04T09:30:00Z"}}"#,
            r#"{"filter":{"name":{"$regex":"^a"},"n":{"$gt":1}}}"#,
            r#"{"a":{"$oid":5},"b":{"$date":"soon"},"c":"$x"}"#,
            r#"{"$schema":"x"}"#,
        ] {
            assert_eq!(convert(text.as_bytes()).unwrap(), None, "{text}");
        }
    }
}
