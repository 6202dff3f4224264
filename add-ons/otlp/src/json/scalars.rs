//! Converts the texts and numbers of JSON to fields of Protobuf.

use std::borrow::Cow;
use std::fmt;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use blockdb::unstable::text::unhex;
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{Deserializer, Visitor};

use super::messages::ProtoType;

const OPTIONAL_PADDING_CONFIG: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
/// The JSON form of Protobuf allows both alphabets.
const BASE64_DECODERS: [GeneralPurpose; 2] = [
    GeneralPurpose::new(&STANDARD, OPTIONAL_PADDING_CONFIG),
    GeneralPurpose::new(&URL_SAFE, OPTIONAL_PADDING_CONFIG),
];

/// Appends the field `field_number` with the JSON value `json`. Returns `None` and appends nothing if it is not of this
/// `kind`.
pub fn put_scalar(out: &mut Vec<u8>, field_number: u32, kind: ProtoType, json: &str) -> Option<()> {
    let content = unquote(json);
    // Numbers can be written as text.
    let text = || str::from_utf8(&content).ok();
    match kind {
        ProtoType::Text => put_bytes(out, field_number, &content),
        ProtoType::Hex => put_bytes(out, field_number, &unhex(text()?)?),
        ProtoType::Base64 => {
            put_bytes(
                out,
                field_number,
                &BASE64_DECODERS.iter().find_map(|decoder| decoder.decode(&content).ok())?,
            );
        }
        ProtoType::Bool => put_varint(out, field_number, text()?.parse::<bool>().ok()?.into()),
        ProtoType::Int => put_varint(out, field_number, parse_integer::<i64>(text()?)? as u64),
        ProtoType::Uint32 => put_varint(out, field_number, parse_integer::<u32>(text()?)?.into()),
        ProtoType::Enum(number_by_name) => {
            let text = text()?;
            put_varint(
                out,
                field_number,
                parse_integer::<i32>(text).or_else(|| number_by_name(text))? as u64,
            );
        }
        ProtoType::Fixed32 => {
            put_fixed(out, field_number, &parse_integer::<u32>(text()?)?.to_le_bytes())
        }
        ProtoType::Fixed64 => {
            put_fixed(out, field_number, &parse_integer::<u64>(text()?)?.to_le_bytes())
        }
        ProtoType::Double => {
            put_fixed(out, field_number, &text()?.parse::<f64>().ok()?.to_le_bytes())
        }
        ProtoType::Message(_) | ProtoType::RepeatedMessage(_) => return None,
    }
    Some(())
}

/// Appends a field with a text, bytes or a message.
pub fn put_bytes(out: &mut Vec<u8>, field_number: u32, bytes: &[u8]) {
    encode_key(field_number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn put_varint(out: &mut Vec<u8>, field_number: u32, value: u64) {
    encode_key(field_number, WireType::Varint, out);
    encode_varint(value, out);
}

fn put_fixed(out: &mut Vec<u8>, field_number: u32, bytes: &[u8]) {
    let wire_type = if bytes.len() == 4 { WireType::ThirtyTwoBit } else { WireType::SixtyFourBit };
    encode_key(field_number, wire_type, out);
    out.extend_from_slice(bytes);
}

/// The bytes of a JSON string, or the JSON text of any other value.
pub fn unquote(json: &str) -> Cow<'_, [u8]> {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(text) if !text.contains('\\') => text.as_bytes().into(),
        // Unlike a string, bytes can contain half of a surrogate pair. JavaScript sends one if it cuts a text in an
        // emoji.
        Some(_) => {
            match serde_json::Deserializer::from_str(json).deserialize_bytes(UnescapeVisitor) {
                Ok(bytes) => bytes.into(),
                Err(_) => json.as_bytes().into(),
            }
        }
        None => json.as_bytes().into(),
    }
}

struct UnescapeVisitor;

impl Visitor<'_> for UnescapeVisitor {
    type Value = Vec<u8>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }
}

/// Parses a whole number exactly, also in forms such as `5.0` and `1.7e18`.
fn parse_integer<N: TryFrom<i128>>(text: &str) -> Option<N> {
    if let Ok(number) = text.parse::<i128>() {
        return number.try_into().ok();
    }
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let zeros = exponent.parse::<u32>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    digits.checked_mul(10_i128.checked_pow(zeros)?)?.try_into().ok()
}
