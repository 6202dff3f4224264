//! The order of all values, and an encoding whose bytes have the same order.
//!
//! ```text
//! missing = null < false < true < numbers < strings < binary < timestamps < arrays < objects
//! ```
//!
//! Numbers are ordered by value, integers and floats together and without rounding; -0.0 equals 0.
//! Strings and binary data are ordered bytewise, timestamps by time. Arrays are compared element by
//! element, and a prefix is smaller than the longer array. Objects are compared in the same way,
//! field by field in canonical order, first by name and then by value. NaN, which documents cannot
//! contain, is smaller than all numbers.
//!
//! An encoding consists of a tag and a payload (`docs/internals/format/index.md`). No encoding is a prefix of
//! another, so concatenated encodings compare like tuples. The descending encoding is the
//! complement of every byte, which preserves both properties.
//!
//! The design is that of the tuple layers of ordered key-value stores. Numbers use the common
//! mapping of IEEE 754 doubles to sortable integers.

mod decode;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use crate::document::{Object, Value};

pub use decode::decode;
#[doc(hidden)]
pub use decode::encoded_bytes;

/// The first byte of each encoding, in the order of the types. None is 0, which ends a sequence,
/// and none is 255, so that every encoding has a successor, ascending and descending.
#[doc(hidden)]
pub mod tag {
    pub const END: u8 = 0x00;
    pub const NULL: u8 = 0x08;
    pub const FALSE: u8 = 0x10;
    pub const TRUE: u8 = 0x11;
    pub const NUMBER: u8 = 0x18;
    pub const STRING: u8 = 0x20;
    pub const BINARY: u8 = 0x28;
    pub const TIMESTAMP: u8 = 0x30;
    pub const ARRAY: u8 = 0x38;
    /// Only in index keys: a whole array, stored as its digest.
    pub const ARRAY_DIGEST: u8 = 0x39;
    pub const OBJECT: u8 = 0x40;
}

/// Escapes the bytes 0 and 1 in strings and binary data, so that 0 can mark their end.
const ESCAPE: u8 = 0x01;
/// From this value on, floats cannot represent every integer, so an integer may be between two
/// floats.
const EXACT_INTEGERS_END: f64 = 9_007_199_254_740_992.0;
const SIGN_BIT: u64 = 1 << 63;

/// The total order of values. Numerically equal integers and floats are equal.
pub fn compare(a: &Value, b: &Value) -> Ordering {
    match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Int(a), Value::Int(b)) => a.cmp(b),
        (Value::Float(a), Value::Float(b)) => compare_floats(*a, *b),
        (Value::Int(a), Value::Float(b)) => compare_int_float(*a, *b),
        (Value::Float(a), Value::Int(b)) => compare_int_float(*b, *a).reverse(),
        (Value::String(a), Value::String(b)) => a.as_bytes().cmp(b.as_bytes()),
        (Value::Binary(a), Value::Binary(b)) => a.cmp(b),
        (Value::Timestamp(a), Value::Timestamp(b)) => a.cmp(b),
        (Value::Array(a), Value::Array(b)) => compare_arrays(a, b),
        (Value::Object(a), Value::Object(b)) => compare_objects(a, b),
        _ => type_rank(a).cmp(&type_rank(b)),
    }
}

/// Whether two values have the same type, so that `$gt` and similar operators can compare them.
#[doc(hidden)]
pub fn same_type(a: &Value, b: &Value) -> bool {
    type_rank(a) == type_rank(b)
}

fn type_rank(value: &Value) -> u8 {
    match value {
        Value::Null => tag::NULL,
        Value::Bool(_) => tag::FALSE,
        Value::Int(_) | Value::Float(_) => tag::NUMBER,
        Value::String(_) => tag::STRING,
        Value::Binary(_) => tag::BINARY,
        Value::Timestamp(_) => tag::TIMESTAMP,
        Value::Array(_) => tag::ARRAY,
        Value::Object(_) => tag::OBJECT,
    }
}

/// The smallest and the greatest tag of the values with which a scalar can be compared.
#[doc(hidden)]
pub fn type_tags(value: &Value) -> (u8, u8) {
    match type_rank(value) {
        tag::FALSE => (tag::FALSE, tag::TRUE),
        rank => (rank, rank),
    }
}

fn compare_floats(a: f64, b: f64) -> Ordering {
    a.partial_cmp(&b).unwrap_or_else(|| b.is_nan().cmp(&a.is_nan()))
}

/// Exact comparison: integers beyond 2^53 are not rounded to floats.
fn compare_int_float(int: i64, float: f64) -> Ordering {
    if float.is_nan() || float < i64::MIN as f64 {
        return Ordering::Greater;
    }
    if float >= -(i64::MIN as f64) {
        return Ordering::Less;
    }
    let floor = float.floor();
    int.cmp(&(floor as i64)).then(if float > floor { Ordering::Less } else { Ordering::Equal })
}

fn compare_arrays(a: &[Value], b: &[Value]) -> Ordering {
    let first_difference = a.iter().zip(b).map(|(a, b)| compare(a, b)).find(|order| order.is_ne());
    first_difference.unwrap_or_else(|| a.len().cmp(&b.len()))
}

fn compare_objects(a: &Object, b: &Object) -> Ordering {
    let fields = a.iter().zip(b.iter());
    let first_difference = fields
        .map(|((name_a, value_a), (name_b, value_b))| {
            name_a.as_bytes().cmp(name_b.as_bytes()).then_with(|| compare(value_a, value_b))
        })
        .find(|order| order.is_ne());
    first_difference.unwrap_or_else(|| a.len().cmp(&b.len()))
}

/// Appends the encoding of `value`. The bytes of two encodings have the same order as [`compare`],
/// or the reverse order if `is_descending` is set.
pub fn encode(value: &Value, is_descending: bool, out: &mut Vec<u8>) {
    let start = out.len();
    encode_ascending(value, out);
    if is_descending {
        complement(&mut out[start..]);
    }
}

/// Appends the encoding of a string without creating a [`Value`].
#[doc(hidden)]
pub fn encode_text(text: &str, is_descending: bool, out: &mut Vec<u8>) {
    let start = out.len();
    put_escaped_bytes(tag::STRING, text.as_bytes(), out);
    out.push(tag::END);
    if is_descending {
        complement(&mut out[start..]);
    }
}

/// The common prefix of the encodings of all strings that start with `prefix`, ascending.
#[doc(hidden)]
pub fn encode_prefix(prefix: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(prefix.len() + 1);
    put_escaped_bytes(tag::STRING, prefix.as_bytes(), &mut out);
    out
}

/// Converts an ascending encoding into a descending one, and vice versa.
#[doc(hidden)]
pub fn complement(bytes: &mut [u8]) {
    for byte in bytes {
        *byte = !*byte;
    }
}

fn encode_ascending(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Null => out.push(tag::NULL),
        Value::Bool(value) => out.push(if *value { tag::TRUE } else { tag::FALSE }),
        Value::Int(value) => {
            let (floor, distance) = split_floor_and_distance(*value);
            put_number(floor, distance, out);
        }
        Value::Float(value) => put_number(*value, 0, out),
        Value::String(text) => {
            put_escaped_bytes(tag::STRING, text.as_bytes(), out);
            out.push(tag::END);
        }
        Value::Binary(bytes) => {
            put_escaped_bytes(tag::BINARY, bytes, out);
            out.push(tag::END);
        }
        Value::Timestamp(time) => {
            out.push(tag::TIMESTAMP);
            out.extend_from_slice(&(time.micros() as u64 ^ SIGN_BIT).to_be_bytes());
        }
        Value::Array(items) => {
            out.push(tag::ARRAY);
            items.iter().for_each(|item| encode_ascending(item, out));
            out.push(tag::END);
        }
        Value::Object(object) => {
            out.push(tag::OBJECT);
            for (name, value) in object.iter() {
                put_escaped_bytes(tag::STRING, name.as_bytes(), out);
                out.push(tag::END);
                encode_ascending(value, out);
            }
            out.push(tag::END);
        }
    }
}

/// The greatest float that is not above the integer, and the distance between them. Floats from
/// 2^62 on are 1,024 apart, so the distance is at most 1,023.
fn split_floor_and_distance(int: i64) -> (f64, u16) {
    let nearest = int as f64;
    let floor = if compare_int_float(int, nearest).is_lt() { nearest.next_down() } else { nearest };
    (floor, (i128::from(int) - floor as i128) as u16)
}

/// Whether the encoding of this float is followed by two bytes for the distance of an integer above
/// it.
fn has_distance_suffix(floor: f64) -> bool {
    floor.abs() >= EXACT_INTEGERS_END
}

fn put_number(floor: f64, distance: u16, out: &mut Vec<u8>) {
    out.push(tag::NUMBER);
    out.extend_from_slice(&sortable_bits(floor).to_be_bytes());
    if has_distance_suffix(floor) {
        out.extend_from_slice(&distance.to_be_bytes());
    }
}

/// The bits of a float, converted so that integer order equals float order: the sign bit is set for
/// positive floats, and all bits are complemented for negative ones.
fn sortable_bits(float: f64) -> u64 {
    if float.is_nan() {
        return 0;
    }
    // Adding zero converts -0.0 to 0.0.
    let bits = (float + 0.0).to_bits();
    if bits & SIGN_BIT == 0 { bits | SIGN_BIT } else { !bits }
}

fn float_from_sortable_bits(bits: u64) -> f64 {
    match bits {
        0 => f64::NAN,
        _ if bits & SIGN_BIT == 0 => f64::from_bits(!bits),
        _ => f64::from_bits(bits & !SIGN_BIT),
    }
}

/// Appends a tag and `bytes` without an end mark. 0 is encoded as (1, 1) and 1 as (1, 2).
fn put_escaped_bytes(tag: u8, mut bytes: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    while let Some(offset) = memchr::memchr2(tag::END, ESCAPE, bytes) {
        out.extend_from_slice(&bytes[..offset]);
        out.extend_from_slice(&[ESCAPE, bytes[offset] + 1]);
        bytes = &bytes[offset + 1..];
    }
    out.extend_from_slice(bytes);
}
