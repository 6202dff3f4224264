//! Reads the fields of a Protobuf message without copying them (<https://protobuf.dev/programming-guides/encoding>).

use std::borrow::Cow;
use std::fmt::Display;

use blockdb::unstable::text::escape_invalid_utf8;
use blockdb::{Error, Result};
use prost::encoding::decode_varint;

/// One field of a message.
#[derive(Clone, Copy, Debug)]
pub struct WireField<'a> {
    /// Its number in the definition of the message.
    pub number: u64,
    content: Content<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Content<'a> {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    Bytes(&'a [u8]),
}

/// The fields of `message` in their order. The iterator ends after an error.
pub fn fields(mut message: &[u8]) -> impl Iterator<Item = Result<WireField<'_>>> {
    std::iter::from_fn(move || {
        (!message.is_empty()).then(|| next_field(&mut message).inspect_err(|_| message = &[]))
    })
}

/// The contents of the fields with this number, which must be messages, text or bytes.
pub fn repeated_field(message: &[u8], number: u64) -> impl Iterator<Item = Result<&[u8]>> {
    fields(message).filter_map(move |field| match field {
        Ok(field) => (field.number == number).then(|| field.bytes()),
        Err(error) => Some(Err(error)),
    })
}

fn next_field<'a>(rest: &mut &'a [u8]) -> Result<WireField<'a>> {
    let truncated_error = || malformed_error("a field is longer than its message");
    let key = decode_varint(rest).map_err(malformed_error)?;
    let number = key >> 3;
    let content = match key & 7 {
        _ if number == 0 => return Err(malformed_error("a field has the number 0")),
        0 => Content::Varint(decode_varint(rest).map_err(malformed_error)?),
        1 => Content::Fixed64(u64::from_le_bytes(take_array(rest).ok_or_else(truncated_error)?)),
        2 => {
            let length = usize::try_from(decode_varint(rest).map_err(malformed_error)?);
            let bytes = length.ok().and_then(|length| rest.split_off(..length));
            Content::Bytes(bytes.ok_or_else(truncated_error)?)
        }
        5 => Content::Fixed32(u32::from_le_bytes(take_array(rest).ok_or_else(truncated_error)?)),
        other => return Err(malformed_error(format!("field {number} has the wire type {other}"))),
    };
    Ok(WireField { number, content })
}

fn take_array<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

#[cold]
fn malformed_error(detail: impl Display) -> Error {
    Error::invalid(format!(
        "the body is not valid OTLP in Protobuf: {detail}; check the path, Content-Type and Content-Encoding"
    ))
}

impl<'a> WireField<'a> {
    /// The content of a message, a text or bytes.
    pub fn bytes(self) -> Result<&'a [u8]> {
        if let Content::Bytes(bytes) = self.content {
            Ok(bytes)
        } else {
            Err(self.wrong_type_error())
        }
    }

    /// The value of an integer, a boolean or an enumeration.
    pub fn varint(self) -> Result<u64> {
        if let Content::Varint(value) = self.content {
            Ok(value)
        } else {
            Err(self.wrong_type_error())
        }
    }

    /// The bits of a `fixed64` or a `double`.
    pub fn fixed64(self) -> Result<u64> {
        if let Content::Fixed64(value) = self.content {
            Ok(value)
        } else {
            Err(self.wrong_type_error())
        }
    }

    /// The value of a `fixed32`.
    pub fn fixed32(self) -> Result<u32> {
        if let Content::Fixed32(value) = self.content {
            Ok(value)
        } else {
            Err(self.wrong_type_error())
        }
    }

    /// The value of a `string`. A byte that is not UTF-8 becomes `\xnn`.
    pub fn text(self) -> Result<Cow<'a, str>> {
        Ok(escape_invalid_utf8(self.bytes()?, |byte| format!(r"\x{byte:02x}")))
    }

    fn wrong_type_error(self) -> Error {
        malformed_error(format!("field {} has the wrong type", self.number))
    }
}
