//! Decodes encoded values. A number without a fraction becomes an integer if it fits, so a decoded
//! value equals the original but may have the other number type. Invalid bytes return `None`, and
//! the recursion is bounded by the nesting limit of documents.

use super::{ESCAPE, SIGN_BIT, complement, float_from_sortable_bits, has_distance_suffix, tag};
use crate::document::{Object, Timestamp, Value};
use crate::limits::DOCUMENT_DEPTH_MAX;

/// Removes one encoding from the front of `bytes` and returns its value. Returns `None` if the
/// bytes are invalid.
pub fn decode(bytes: &mut &[u8], is_descending: bool) -> Option<Value> {
    let mut reader = Reader { bytes, xor_mask: if is_descending { 0xFF } else { 0 } };
    let value = reader.read_value(0)?;
    *bytes = reader.bytes;
    Some(value)
}

/// The length of the encoding at the front of `bytes`.
#[doc(hidden)]
pub fn encoded_bytes(bytes: &[u8], is_descending: bool) -> Option<usize> {
    let mut rest = bytes;
    decode(&mut rest, is_descending)?;
    Some(bytes.len() - rest.len())
}

struct Reader<'a> {
    bytes: &'a [u8],
    /// 0xFF for a descending encoding, in which every byte is complemented, and otherwise 0.
    xor_mask: u8,
}

impl Reader<'_> {
    fn read_byte(&mut self) -> Option<u8> {
        let (first, rest) = self.bytes.split_first()?;
        self.bytes = rest;
        Some(first ^ self.xor_mask)
    }

    fn read_bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.bytes.split_first_chunk::<N>()?;
        let mut head = *head;
        if self.xor_mask != 0 {
            complement(&mut head);
        }
        self.bytes = rest;
        Some(head)
    }

    fn read_value(&mut self, depth: usize) -> Option<Value> {
        let tag = self.read_byte()?;
        self.read_tagged_value(tag, depth)
    }

    fn read_tagged_value(&mut self, tag: u8, depth: usize) -> Option<Value> {
        if depth > DOCUMENT_DEPTH_MAX {
            return None;
        }
        Some(match tag {
            tag::NULL => Value::Null,
            tag::FALSE => Value::Bool(false),
            tag::TRUE => Value::Bool(true),
            tag::NUMBER => self.read_number()?,
            tag::STRING => Value::String(String::from_utf8(self.read_escaped_bytes()?).ok()?),
            tag::BINARY => Value::Binary(self.read_escaped_bytes()?),
            tag::TIMESTAMP => {
                let micros = u64::from_be_bytes(self.read_bytes()?) ^ SIGN_BIT;
                Value::Timestamp(Timestamp::from_micros(micros as i64))
            }
            tag::ARRAY => self.read_array(depth)?,
            tag::OBJECT => self.read_object(depth)?,
            _ => return None,
        })
    }

    fn read_number(&mut self) -> Option<Value> {
        // A number is stored as the greatest float that is not above it. Floats from 2^53 on are followed by
        // the distance of the integer above them.
        let floor = float_from_sortable_bits(u64::from_be_bytes(self.read_bytes()?));
        let distance_above_floor =
            if has_distance_suffix(floor) { u16::from_be_bytes(self.read_bytes()?) } else { 0 };
        let is_in_i64_range = floor >= i64::MIN as f64 && floor < -(i64::MIN as f64);
        if is_in_i64_range && floor.fract() == 0.0 {
            return (floor as i64).checked_add(i64::from(distance_above_floor)).map(Value::Int);
        }
        (distance_above_floor == 0).then_some(Value::Float(floor))
    }

    fn read_escaped_bytes(&mut self) -> Option<Vec<u8>> {
        let len_before_first_escape =
            memchr::memchr2(tag::END ^ self.xor_mask, ESCAPE ^ self.xor_mask, self.bytes)?;
        let mut out: Vec<u8> =
            self.bytes[..len_before_first_escape].iter().map(|byte| byte ^ self.xor_mask).collect();
        self.bytes = &self.bytes[len_before_first_escape..];
        loop {
            match self.read_byte()? {
                tag::END => return Some(out),
                ESCAPE => match self.read_byte()? {
                    byte @ 1..=2 => out.push(byte - 1),
                    _ => return None,
                },
                byte => out.push(byte),
            }
        }
    }

    fn read_array(&mut self, depth: usize) -> Option<Value> {
        let mut items = Vec::new();
        loop {
            match self.read_byte()? {
                tag::END => return Some(Value::Array(items)),
                tag => items.push(self.read_tagged_value(tag, depth + 1)?),
            }
        }
    }

    fn read_object(&mut self, depth: usize) -> Option<Value> {
        let mut object = Object::new();
        loop {
            match self.read_byte()? {
                tag::END => return Some(Value::Object(object)),
                tag::STRING => {
                    let name = String::from_utf8(self.read_escaped_bytes()?).ok()?;
                    if object.insert(name, self.read_value(depth + 1)?).is_some() {
                        return None;
                    }
                }
                _ => return None,
            }
        }
    }
}
