//! Encodes values canonically with minicbor. The library writes the shortest heads, [`put_float`]
//! the shortest floats, and [`Object`] ensures the field order. Values that CBOR allows but
//! documents do not (NaN, infinities, reserved names, excessive nesting) are refused here.

use minicbor::Encoder;
use minicbor::data::Tag;

use super::{InvalidValueError, Object, Timestamp, Value, check_field_name};
use crate::limits::DOCUMENT_DEPTH_MAX;

/// The tag of RFC 9581 for a time as a map.
pub(super) const TIMESTAMP_TAG: u64 = 1001;
/// Map key of the whole seconds since the epoch.
pub(super) const SECONDS_KEY: i64 = 1;
/// Map key of the remaining microseconds.
pub(super) const MICROS_KEY: i64 = -6;

const VEC_WRITE_CANNOT_FAIL: &str = "writing to a vector cannot fail";

/// The length of the encoding of `object`, which is at nesting level `depth`. Containers that are
/// nested too deeply count as empty, because [`encode_object`] refuses them.
pub(super) fn encoded_object_len(object: &Object, depth: usize) -> usize {
    if depth > DOCUMENT_DEPTH_MAX {
        return 0;
    }
    let field_len = |(name, value): (&str, &Value)| {
        encoded_string_len(name.len()) + encoded_value_len(value, depth)
    };
    encoded_head_len(object.len() as u64) + object.iter().map(field_len).sum::<usize>()
}

fn encoded_value_len(value: &Value, depth: usize) -> usize {
    match value {
        Value::Null | Value::Bool(_) => 1,
        Value::Int(value) => encoded_int_len(*value),
        Value::Float(value) => 1 + shortest_float_len(*value),
        Value::String(text) => encoded_string_len(text.len()),
        Value::Binary(bytes) => encoded_string_len(bytes.len()),
        Value::Timestamp(time) => {
            let (seconds, micros) = time.seconds_and_micros();
            // The tag, the head of the map, and its two keys.
            encoded_head_len(TIMESTAMP_TAG) + 3 + encoded_int_len(seconds) + encoded_int_len(micros)
        }
        Value::Array(_) if depth >= DOCUMENT_DEPTH_MAX => 0,
        Value::Array(items) => {
            let items_bytes = items.iter().map(|item| encoded_value_len(item, depth + 1));
            encoded_head_len(items.len() as u64) + items_bytes.sum::<usize>()
        }
        Value::Object(object) => encoded_object_len(object, depth + 1),
    }
}

/// The length of a text or binary value with its head.
fn encoded_string_len(payload_bytes: usize) -> usize {
    encoded_head_len(payload_bytes as u64) + payload_bytes
}

/// The length of an integer. CBOR stores a negative number `n` as `-1 - n`.
fn encoded_int_len(value: i64) -> usize {
    encoded_head_len(if value < 0 { !value } else { value } as u64)
}

/// The length of the shortest head, RFC 8949 section 3.
pub(super) fn encoded_head_len(number: u64) -> usize {
    match number {
        0..=0x17 => 1,
        0x18..=0xff => 2,
        0x100..=0xffff => 3,
        0x1_0000..=0xffff_ffff => 5,
        _ => 9,
    }
}

/// Appends `object`, which is at nesting level `depth`.
pub(super) fn encode_object(
    object: &Object,
    out: &mut Vec<u8>,
    depth: usize,
) -> Result<(), InvalidValueError> {
    check_depth(depth)?;
    put_map_head(out, object.len());
    for (name, value) in object.iter() {
        check_field_name(name)?;
        put_text(out, name);
        encode_value(value, out, depth).map_err(|refusal| refusal.prepend_path_segment(name))?;
    }
    Ok(())
}

/// Appends `value`, which is in a container at level `depth`.
pub(super) fn encode_value(
    value: &Value,
    out: &mut Vec<u8>,
    depth: usize,
) -> Result<(), InvalidValueError> {
    match value {
        Value::Null => put_null(out),
        Value::Bool(value) => put_bool(out, *value),
        Value::Int(value) => put_int(out, *value),
        Value::Float(value) => put_float(out, *value)?,
        Value::String(value) => put_text(out, value),
        Value::Binary(value) => put_binary(out, value),
        Value::Timestamp(value) => put_timestamp(out, *value)?,
        Value::Array(items) => {
            check_depth(depth + 1)?;
            put_array_head(out, items.len());
            for (index, item) in items.iter().enumerate() {
                encode_value(item, out, depth + 1)
                    .map_err(|refusal| refusal.prepend_path_segment(&index.to_string()))?;
            }
        }
        Value::Object(object) => encode_object(object, out, depth + 1)?,
    }
    Ok(())
}

pub(super) fn check_depth(depth: usize) -> Result<(), InvalidValueError> {
    if depth > DOCUMENT_DEPTH_MAX { Err(InvalidValueError::too_deep_error()) } else { Ok(()) }
}

pub(super) fn put_null(out: &mut Vec<u8>) {
    Encoder::new(out).null().expect(VEC_WRITE_CANNOT_FAIL);
}

pub(super) fn put_bool(out: &mut Vec<u8>, value: bool) {
    Encoder::new(out).bool(value).expect(VEC_WRITE_CANNOT_FAIL);
}

#[inline]
pub(super) fn put_int(out: &mut Vec<u8>, value: i64) {
    Encoder::new(out).i64(value).expect(VEC_WRITE_CANNOT_FAIL);
}

#[inline]
pub(super) fn put_text(out: &mut Vec<u8>, text: &str) {
    // Most texts are short, and the library needs three calls for each. The heads are those of RFC 8949, section 3.1.
    match u8::try_from(text.len()) {
        Ok(length @ 0..=0x17) => out.push(0x60 | length),
        Ok(length) => out.extend_from_slice(&[0x78, length]),
        Err(_) => {
            Encoder::new(out).str(text).expect(VEC_WRITE_CANNOT_FAIL);
            return;
        }
    }
    out.extend_from_slice(text.as_bytes());
}

pub(super) fn put_binary(out: &mut Vec<u8>, bytes: &[u8]) {
    Encoder::new(out).bytes(bytes).expect(VEC_WRITE_CANNOT_FAIL);
}

pub(super) fn put_array_head(out: &mut Vec<u8>, item_count: usize) {
    Encoder::new(out).array(item_count as u64).expect(VEC_WRITE_CANNOT_FAIL);
}

pub(super) fn put_map_head(out: &mut Vec<u8>, field_count: usize) {
    Encoder::new(out).map(field_count as u64).expect(VEC_WRITE_CANNOT_FAIL);
}

pub(super) fn put_float(out: &mut Vec<u8>, value: f64) -> Result<(), InvalidValueError> {
    if !value.is_finite() {
        return Err(InvalidValueError::new(format!("{value} is not a number a document can hold")));
    }
    let mut encoder = Encoder::new(out);
    match shortest_float_len(value) {
        2 => encoder.f16(value as f32).expect(VEC_WRITE_CANNOT_FAIL),
        4 => encoder.f32(value as f32).expect(VEC_WRITE_CANNOT_FAIL),
        _ => encoder.f64(value).expect(VEC_WRITE_CANNOT_FAIL),
    };
    Ok(())
}

/// The length of the shortest float (half, single or double precision) that represents a finite
/// `value` exactly.
pub(super) fn shortest_float_len(value: f64) -> usize {
    let single = value as f32;
    if f64::from(single) != value {
        8
    } else if half::f16::from_f32(single).to_f32() != single {
        4
    } else {
        2
    }
}

pub(super) fn put_timestamp(out: &mut Vec<u8>, time: Timestamp) -> Result<(), InvalidValueError> {
    // Only the years 0 to 9999 have a text in RFC 3339.
    if !time.has_text() {
        return Err(InvalidValueError::new(format!("{time} is outside the years 0 to 9999")));
    }
    let (seconds, micros) = time.seconds_and_micros();
    Encoder::new(out)
        .tag(Tag::new(TIMESTAMP_TAG))
        .and_then(|encoder| encoder.map(2))
        .and_then(|encoder| encoder.i64(SECONDS_KEY)?.i64(seconds))
        .and_then(|encoder| encoder.i64(MICROS_KEY)?.i64(micros))
        .expect(VEC_WRITE_CANNOT_FAIL);
    Ok(())
}
