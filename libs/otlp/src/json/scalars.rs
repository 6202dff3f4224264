//! Converts the texts and numbers of JSON to fields of Protobuf.

use std::borrow::Cow;
use std::fmt;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use blockdb::hosting::text::unhex;
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{Deserializer, Visitor};

use super::messages::Kind;

const PADDING: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
/// The JSON form of Protobuf allows both alphabets.
const BASE64: [GeneralPurpose; 2] =
    [GeneralPurpose::new(&STANDARD, PADDING), GeneralPurpose::new(&URL_SAFE, PADDING)];

/// Appends the field `number` with the JSON value `json`. Returns `None` and appends nothing if it is not of this
/// `kind`.
pub fn put(out: &mut Vec<u8>, number: u32, kind: Kind, json: &str) -> Option<()> {
    let content = content_of(json);
    // Numbers can be written as text.
    let word = || str::from_utf8(&content).ok();
    match kind {
        Kind::Text => put_bytes(out, number, &content),
        Kind::Hex => put_bytes(out, number, &unhex(word()?)?),
        Kind::Base64 => {
            put_bytes(out, number, &BASE64.iter().find_map(|form| form.decode(&content).ok())?);
        }
        Kind::Bool => put_varint(out, number, word()?.parse::<bool>().ok()?.into()),
        Kind::Int => put_varint(out, number, integer::<i64>(word()?)? as u64),
        Kind::Uint32 => put_varint(out, number, integer::<u32>(word()?)?.into()),
        Kind::Enum(of_name) => {
            let word = word()?;
            put_varint(out, number, integer::<i32>(word).or_else(|| of_name(word))? as u64);
        }
        Kind::Fixed32 => put_fixed(out, number, &integer::<u32>(word()?)?.to_le_bytes()),
        Kind::Fixed64 => put_fixed(out, number, &integer::<u64>(word()?)?.to_le_bytes()),
        Kind::Double => put_fixed(out, number, &word()?.parse::<f64>().ok()?.to_le_bytes()),
        Kind::One(_) | Kind::List(_) => return None,
    }
    Some(())
}

/// Appends a field with a text, bytes or a message.
pub fn put_bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn put_varint(out: &mut Vec<u8>, number: u32, value: u64) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value, out);
}

fn put_fixed(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    let wire_type = if bytes.len() == 4 { WireType::ThirtyTwoBit } else { WireType::SixtyFourBit };
    encode_key(number, wire_type, out);
    out.extend_from_slice(bytes);
}

/// The bytes of a JSON string, or the JSON text of any other value.
pub fn content_of(json: &str) -> Cow<'_, [u8]> {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(text) if !text.contains('\\') => text.as_bytes().into(),
        // Unlike a string, bytes can contain half of a surrogate pair. JavaScript sends one if it cuts a text in an
        // emoji.
        Some(_) => match serde_json::Deserializer::from_str(json).deserialize_bytes(Unescaped) {
            Ok(bytes) => bytes.into(),
            Err(_) => json.as_bytes().into(),
        },
        None => json.as_bytes().into(),
    }
}

struct Unescaped;

impl Visitor<'_> for Unescaped {
    type Value = Vec<u8>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }
}

/// Parses a whole number exactly, also in forms such as `5.0` and `1.7e18`.
fn integer<N: TryFrom<i128>>(word: &str) -> Option<N> {
    if let Ok(number) = word.parse::<i128>() {
        return number.try_into().ok();
    }
    let (mantissa, exponent) = word.split_once(['e', 'E']).unwrap_or((word, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let zeros = exponent.parse::<u32>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
    let digits: i128 = format!("{whole}{fraction}").parse().ok()?;
    digits.checked_mul(10_i128.checked_pow(zeros)?)?.try_into().ok()
}
