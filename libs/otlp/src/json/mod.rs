//! Converts a request from JSON to Protobuf while it is parsed, so that both encodings result in the same documents.
//! The rules are those of OTLP, "JSON Protobuf Encoding".

mod messages;
mod scalars;

use std::borrow::Cow;
use std::fmt;

use blockdb::{Error, Result};
use prost::encoding::{WireType, encode_key};
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use self::messages::{MessageType, ProtoField, ProtoType};
use self::scalars::{put_bytes, unquote};
use crate::Signal;
use crate::batch::check_record_count;
use crate::limits::DEPTH_MAX;
use crate::records::INVALID_PREFIX;

/// The length of a message is known only at its end, so it gets a varint of this fixed size. That is enough for 32
/// GiB.
const LENGTH_BYTES: usize = 5;
/// An error of the parser can quote a value of any length.
const MESSAGE_CHARS_MAX: usize = 300;
/// The number of `stringValue` in `AnyValue`.
const STRING_VALUE: u32 = 1;

/// A request in Protobuf.
#[derive(Default)]
pub struct ConvertedRequest {
    /// The encoded request.
    pub message: Vec<u8>,
    /// The first field whose value was malformed, and has become an attribute.
    pub invalid_field: Option<&'static str>,
    records: u64,
}

/// Converts the body of a request.
pub fn to_protobuf(signal: Signal, body: &[u8]) -> Result<ConvertedRequest> {
    let message = match signal {
        Signal::Logs => MessageType::LogsRequest,
        Signal::Traces => MessageType::TracesRequest,
    };
    // One byte that is not UTF-8 must not cost the whole request.
    let text = blockdb::hosting::text::decode(body).unwrap_or_else(|_| escape_invalid(body).into());
    let mut out = ConvertedRequest::default();
    let mut parser = serde_json::Deserializer::from_str(&text);
    let parsed = parser.deserialize_map(MessageVisitor { out: &mut out, message, depth: 0 });
    check_record_count(out.records)?;
    parsed.and_then(|()| parser.end()).map_err(|error| {
        let what: String = error.to_string().chars().take(MESSAGE_CHARS_MAX).collect();
        Error::invalid(format!("the body is not valid OTLP in JSON: {what}"))
    })?;
    Ok(out)
}

/// Writes each byte that is not UTF-8 as `\xNN` in a string of JSON. Outside a string, the parser refuses it.
fn escape_invalid(body: &[u8]) -> String {
    let mut text = String::with_capacity(body.len());
    for chunk in body.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("\\\\x{byte:02x}")));
    }
    text
}

/// Converts the fields of one message.
struct MessageVisitor<'a> {
    out: &'a mut ConvertedRequest,
    message: MessageType,
    /// The number of arrays and maps of a value around it.
    depth: usize,
}

impl<'de> Visitor<'de> for MessageVisitor<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "an object with fields such as {}", self.message.fields()[0].0)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<&RawValue>()? {
            let name = unquote(name.get());
            let name: Cow<'_, str> = String::from_utf8_lossy(&name);
            let Some(&(name, number, kind)) = self.message.field(&name) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let (ProtoType::One(message) | ProtoType::List(message)) = kind else {
                let json = map.next_value::<&RawValue>()?.get();
                self.convert_scalar((name, number, kind), json).map_err(de::Error::custom)?;
                continue;
            };
            let depth =
                self.depth + usize::from(matches!(message, MessageType::Array | MessageType::Map));
            if depth > DEPTH_MAX {
                let json = map.next_value::<&RawValue>()?.get();
                put_bytes(&mut self.out.message, STRING_VALUE, json.as_bytes());
                continue;
            }
            let object = MessageVisitor { out: self.out, message, depth };
            let is_list = matches!(kind, ProtoType::List(_));
            map.next_value_seed(NestedVisitor { object, number, is_list })?;
        }
        Ok(())
    }
}

impl MessageVisitor<'_> {
    /// Converts a field that is not a message. A malformed value is kept as text, so that it costs no record.
    fn convert_scalar(
        &mut self,
        (name, number, kind): ProtoField,
        json: &str,
    ) -> Result<(), String> {
        let out = &mut self.out.message;
        if json == "null" || scalars::put_scalar(out, number, kind, json).is_some() {
            return Ok(());
        }
        if self.message == MessageType::AnyValue {
            put_bytes(out, STRING_VALUE, &unquote(json));
            return Ok(());
        }
        let Some(&(_, attributes, _)) = self.message.field("attributes") else {
            return Err(format!("invalid {name} {json}"));
        };
        let mut value = Vec::new();
        let mut pair = Vec::new();
        put_bytes(&mut value, STRING_VALUE, &unquote(json));
        put_bytes(&mut pair, 1, format!("{INVALID_PREFIX}{name}").as_bytes());
        put_bytes(&mut pair, 2, &value);
        put_bytes(out, attributes, &pair);
        self.out.invalid_field.get_or_insert(name);
        Ok(())
    }
}

/// Converts a field that is a message, a list of messages, or null.
struct NestedVisitor<'a> {
    object: MessageVisitor<'a>,
    number: u32,
    is_list: bool,
}

impl<'de> DeserializeSeed<'de> for NestedVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for NestedVisitor<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_list {
            formatter.write_str("an array")
        } else {
            self.object.expecting(formatter)
        }
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        if !self.is_list {
            return Err(de::Error::invalid_type(de::Unexpected::Seq, &self));
        }
        let NestedVisitor { object: MessageVisitor { out, message, depth }, number, .. } = self;
        loop {
            let item = NestedVisitor {
                object: MessageVisitor { out, message, depth },
                number,
                is_list: false,
            };
            if items.next_element_seed(item)?.is_none() {
                return Ok(());
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        if self.is_list {
            return Err(de::Error::invalid_type(de::Unexpected::Map, &self));
        }
        let MessageVisitor { out, message, depth } = self.object;
        if matches!(message, MessageType::LogRecord | MessageType::Span) {
            out.records += 1;
            check_record_count(out.records).map_err(de::Error::custom)?;
        }
        encode_key(self.number, WireType::LengthDelimited, &mut out.message);
        out.message.extend([0; LENGTH_BYTES]);
        let start = out.message.len();
        MessageVisitor { out, message, depth }.visit_map(map)?;
        let length = (out.message.len() - start) as u64;
        for (at, byte) in out.message[start - LENGTH_BYTES..start].iter_mut().enumerate() {
            let continues = if at + 1 < LENGTH_BYTES { 0x80 } else { 0 };
            *byte = (length >> (7 * at)) as u8 & 0x7f | continues;
        }
        Ok(())
    }
}
