//! Converts JSON directly into canonical CBOR, for all imports. serde_json parses the text. Each
//! item is written immediately, and the fields of an object are sorted when the object ends.
//!
//! The parser returns floats without their text. `number` finds the numbers that a float cannot
//! represent, by their position among all numbers of the text. A second pass then finds the path of
//! the first one.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};

use super::encode::{
    check_depth, put_array_head, put_binary, put_bool, put_float, put_int, put_map_head, put_null,
    put_text, put_timestamp,
};
use super::mistake::explain_json_error;
use super::number::{integer_too_large_message, lossy_numbers, may_lose_digits};
use super::{
    // `$binary` and `$timestamp` are the reserved fields. An object with only one of them is such a value.
    BINARY_FIELD,
    InvalidValueError,
    TIMESTAMP_FIELD,
    Timestamp,
    check_field_name,
    not_an_object_error,
};
use crate::error::{Error, Result};

/// CBOR major type 5, in the upper bits of the first byte of a map.
const MAJOR_MAP: u8 = 5;
/// Most documents have no more fields in the objects that are open at once.
const INITIAL_FIELD_CAPACITY: usize = 32;

/// The treatment of decimals that a float cannot represent with all digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DecimalPolicy {
    /// They are refused.
    Refuse,
    /// They are rounded to the nearest float and counted.
    Round,
}

/// The canonical encoding of the JSON object `text`, and the number of rounded decimals.
pub(super) fn read_json(text: &[u8], decimal_policy: DecimalPolicy) -> Result<(Vec<u8>, u64)> {
    let text = crate::text::strip_bom(text);
    let mut writer = CborWriter::default();
    writer.convert_json(text)?;
    let mut rounded_count = 0;
    if writer.has_float && may_lose_digits(text, writer.has_zero_or_subnormal) {
        for lossy_number in lossy_numbers(text) {
            if lossy_number.is_integer || decimal_policy == DecimalPolicy::Refuse {
                let refused_number = Some((lossy_number.index, lossy_number.error_message()));
                CborWriter { refused_number, ..CborWriter::default() }.convert_json(text)?;
            }
            rounded_count += 1;
        }
    }
    // With spare capacity, a document would need a second allocation.
    writer.out.shrink_to_fit();
    match writer.out.first() {
        Some(first_byte) if first_byte >> 5 == MAJOR_MAP => Ok((writer.out, rounded_count)),
        _ => Err(not_an_object_error("another JSON value")),
    }
}

#[derive(Default)]
struct CborWriter {
    out: Vec<u8>,
    /// The fields of all objects that are currently being read, innermost last.
    fields: Vec<FieldSpan>,
    scratch: Vec<u8>,
    /// Count of numbers read so far.
    number_count: u64,
    /// Whether any number was read as a float. Only then can digits be lost.
    has_float: bool,
    /// Whether one of these floats is zero or subnormal, so that it has fewer digits.
    has_zero_or_subnormal: bool,
    /// The number to refuse, by its position, and the reason. The second pass finds its path.
    refused_number: Option<(u64, String)>,
    /// The error that has stopped the parser. Serde's own error type cannot carry its code and path.
    validation_error: Option<InvalidValueError>,
}

/// The position of a field in the output: its encoded name, then its value.
#[derive(Clone, Copy)]
struct FieldSpan {
    start: usize,
    value_start: usize,
    end: usize,
}

impl CborWriter {
    fn convert_json(&mut self, text: &[u8]) -> Result<()> {
        self.out.reserve(text.len());
        self.scratch.reserve(text.len());
        self.fields.reserve(INITIAL_FIELD_CAPACITY);
        // One check of the whole text is faster than one for each string.
        let json = std::str::from_utf8(text)
            .map_err(|utf8_error| crate::text::not_utf8_error(text, utf8_error))?;
        let mut parser = serde_json::Deserializer::from_str(json);
        let outcome = ItemVisitor { writer: self, depth: 0 }.deserialize(&mut parser);
        match (outcome.and_then(|()| parser.end()), self.validation_error.take()) {
            (Ok(()), None) => Ok(()),
            (_, Some(refusal)) => Err(refusal.into()),
            (Err(error), None) => {
                Err(Error::invalid(format!("not JSON: {}", explain_json_error(text, &error))))
            }
        }
    }

    /// Stores the refusal for the caller and returns an error that stops the parser.
    fn refuse<E: serde::de::Error>(&mut self, refusal: InvalidValueError) -> E {
        let error = E::custom(&refusal);
        self.validation_error = Some(refusal);
        error
    }

    fn refuse_on_error<E: serde::de::Error>(
        &mut self,
        outcome: Result<(), InvalidValueError>,
    ) -> Result<(), E> {
        outcome.map_err(|refusal| self.refuse(refusal))
    }

    /// Adds the container's segment to the path of a refusal that is being returned.
    fn add_path_segment<E>(&mut self, error: E, segment: impl FnOnce(&Self) -> String) -> E {
        if let Some(refusal) = self.validation_error.take() {
            let segment = segment(self);
            self.validation_error = Some(refusal.prepend_path_segment(&segment));
        }
        error
    }

    /// Counts a number. Refuses it if it is the one whose digits would be lost.
    fn count_number<E: serde::de::Error>(&mut self) -> Result<(), E> {
        let number_index = self.number_count;
        self.number_count += 1;
        match self.refused_number.take_if(|(refused, _)| *refused == number_index) {
            Some((_, detail)) => Err(self.refuse(InvalidValueError::new(detail))),
            None => Ok(()),
        }
    }

    /// Writes a head with `count` at `offset`, where one byte was reserved.
    fn put_container_head(
        &mut self,
        offset: usize,
        count: usize,
        encode_head: fn(&mut Vec<u8>, usize),
    ) {
        self.scratch.clear();
        encode_head(&mut self.scratch, count);
        if let [head_byte] = self.scratch[..] {
            self.out[offset] = head_byte;
        } else {
            self.out.splice(offset..=offset, self.scratch.iter().copied());
        }
    }

    /// The encoded name of a field.
    fn encoded_name(&self, field: &FieldSpan) -> &[u8] {
        &self.out[field.start..field.value_start]
    }

    /// Sorts the fields from `first_field_index` on into canonical order and writes the head of their object.
    /// The fields follow the reserved head byte at `head_offset`.
    fn finish_object(
        &mut self,
        head_offset: usize,
        first_field_index: usize,
    ) -> Result<(), InvalidValueError> {
        let mut all_fields = std::mem::take(&mut self.fields);
        let fields = &mut all_fields[first_field_index..];
        if !fields.is_sorted_by(|a, b| self.encoded_name(a) < self.encoded_name(b)) {
            fields.sort_unstable_by(|a, b| self.encoded_name(a).cmp(self.encoded_name(b)));
            if let Some(pair) =
                fields.windows(2).find(|p| self.encoded_name(&p[0]) == self.encoded_name(&p[1]))
            {
                let refusal = InvalidValueError::new("the field is given twice");
                return Err(refusal.prepend_path_segment(&decode_name(self.encoded_name(&pair[0]))));
            }
            self.scratch.clear();
            for field in fields.iter() {
                self.scratch.extend_from_slice(&self.out[field.start..field.end]);
            }
            self.out[head_offset + 1..].copy_from_slice(&self.scratch);
        }
        let count = fields.len();
        all_fields.truncate(first_field_index);
        self.fields = all_fields;
        self.put_container_head(head_offset, count, put_map_head);
        Ok(())
    }

    /// Replaces the head byte at `head_offset` by the value of the reserved field `name`.
    fn put_reserved_field_value(
        &mut self,
        head_offset: usize,
        name: &str,
        text: &str,
    ) -> Result<(), InvalidValueError> {
        self.out.truncate(head_offset);
        if name == BINARY_FIELD {
            put_binary(&mut self.out, &parse_binary(text)?);
            return Ok(());
        }
        put_timestamp(&mut self.out, parse_timestamp(text)?)
    }
}

/// Decodes the text of `$binary`.
pub(super) fn parse_binary(text: &str) -> Result<Vec<u8>, InvalidValueError> {
    STANDARD.decode(text).map_err(|error| {
        InvalidValueError::new(format!("not base64 of RFC 4648 with padding: {error}"))
    })
}

/// Parses the text of `$timestamp`.
pub(super) fn parse_timestamp(text: &str) -> Result<Timestamp, InvalidValueError> {
    Timestamp::parse(text).map_err(|error| InvalidValueError::new(error.detail()))
}

/// The text of an encoded name.
fn decode_name(encoded: &[u8]) -> String {
    minicbor::Decoder::new(encoded).str().unwrap_or_default().to_owned()
}

/// Reads one item in a container at level `depth` into the writer.
struct ItemVisitor<'w> {
    writer: &'w mut CborWriter,
    depth: usize,
}

impl<'de> DeserializeSeed<'de> for ItemVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ItemVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        put_null(&mut self.writer.out);
        Ok(())
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        put_bool(&mut self.writer.out, value);
        Ok(())
    }

    fn visit_i64<E: serde::de::Error>(self, value: i64) -> Result<(), E> {
        self.writer.count_number()?;
        put_int(&mut self.writer.out, value);
        Ok(())
    }

    fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<(), E> {
        match i64::try_from(value) {
            Ok(value) => self.visit_i64(value),
            Err(_) => Err(self
                .writer
                .refuse(InvalidValueError::new(integer_too_large_message(&value.to_string())))),
        }
    }

    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<(), E> {
        self.writer.has_float = true;
        self.writer.has_zero_or_subnormal |= value.abs() < f64::MIN_POSITIVE;
        self.writer.count_number()?;
        let outcome = put_float(&mut self.writer.out, value);
        self.writer.refuse_on_error(outcome)
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        put_text(&mut self.writer.out, value);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let ItemVisitor { writer, depth } = self;
        let depth = depth + 1;
        writer.refuse_on_error(check_depth(depth))?;
        let head_offset = writer.out.len();
        writer.out.push(0);
        let mut count = 0;
        loop {
            match items.next_element_seed(ItemVisitor { writer: &mut *writer, depth }) {
                Ok(Some(())) => count += 1,
                Ok(None) => break,
                Err(error) => return Err(writer.add_path_segment(error, |_| count.to_string())),
            }
        }
        writer.put_container_head(head_offset, count, put_array_head);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let ItemVisitor { writer, depth } = self;
        let depth = depth + 1;
        let head_offset = writer.out.len();
        writer.out.push(0);
        let first_field_index = writer.fields.len();
        loop {
            let start = writer.out.len();
            let Some(reserved_name) = map.next_key_seed(NameVisitor { writer: &mut *writer })?
            else {
                break;
            };
            if let Some(name) = reserved_name {
                return read_reserved_field(writer, map, head_offset, start, name);
            }
            writer.refuse_on_error(check_depth(depth))?;
            let value_start = writer.out.len();
            map.next_value_seed(ItemVisitor { writer: &mut *writer, depth }).map_err(|error| {
                writer
                    .add_path_segment(error, |writer| decode_name(&writer.out[start..value_start]))
            })?;
            writer.fields.push(FieldSpan { start, value_start, end: writer.out.len() });
        }
        writer.refuse_on_error(check_depth(depth))?;
        let outcome = writer.finish_object(head_offset, first_field_index);
        writer.refuse_on_error(outcome)
    }
}

/// Reads the text of the reserved field `name`, which must be the only field of its object.
fn read_reserved_field<'de, A: MapAccess<'de>>(
    writer: &mut CborWriter,
    mut map: A,
    head_offset: usize,
    field_start: usize,
    name: &'static str,
) -> Result<(), A::Error> {
    let is_first_field = field_start == head_offset + 1;
    let text: Option<String> = if is_first_field {
        map.next_value::<serde_json::Value>()?.as_str().map(str::to_owned)
    } else {
        None
    };
    match text {
        Some(text) if map.next_key::<String>()?.is_none() => {
            let outcome = writer.put_reserved_field_value(head_offset, name, &text);
            writer.refuse_on_error(outcome)
        }
        _ => {
            let refusal = check_field_name(name).err();
            Err(refusal.map_or_else(|| A::Error::custom(name), |refusal| writer.refuse(refusal)))
        }
    }
}

/// Reads a field name into the writer. A reserved name is returned instead.
struct NameVisitor<'w> {
    writer: &'w mut CborWriter,
}

impl<'de> DeserializeSeed<'de> for NameVisitor<'_> {
    type Value = Option<&'static str>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for NameVisitor<'_> {
    type Value = Option<&'static str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field name")
    }

    fn visit_str<E>(self, name: &str) -> Result<Self::Value, E> {
        match name {
            BINARY_FIELD => return Ok(Some(BINARY_FIELD)),
            TIMESTAMP_FIELD => return Ok(Some(TIMESTAMP_FIELD)),
            _ => put_text(&mut self.writer.out, name),
        }
        Ok(None)
    }
}
