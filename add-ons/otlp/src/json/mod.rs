//! Converts a request from JSON to Protobuf while it is parsed, so that both encodings result in the same documents.
//! The rules are those of OTLP, "JSON Protobuf Encoding".

mod messages;
mod scalars;

use std::borrow::Cow;
use std::fmt;

use blockdb::unstable::text::{escape_invalid_utf8, utf8_body};
use blockdb::{Error, Result};
use prost::encoding::{WireType, encode_key};
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use self::messages::{MessageType, ProtoType};
use self::scalars::{put_bytes, unquote};
use crate::Signal;
use crate::batch::check_record_count;
use crate::limits::DEPTH_MAX;
use crate::records::INVALID_FIELD_PREFIX;

/// The length of a message is known only at its end, so it gets a varint of this fixed size. That is enough for 32
/// GiB.
const LENGTH_VARINT_BYTES: usize = 5;
/// An error of the parser can quote a value of any length.
const ERROR_MESSAGE_CHARS_MAX: usize = 300;
/// The number of `stringValue` in `AnyValue`.
const STRING_VALUE_FIELD_NUMBER: u32 = 1;

/// A request in Protobuf.
#[derive(Default)]
pub struct ConvertedRequest {
    /// The encoded request.
    pub message: Vec<u8>,
    /// The first field whose value was malformed, and has become an attribute.
    pub invalid_field: Option<&'static str>,
    record_count: u64,
}

/// Converts the body of a request.
pub fn to_protobuf(signal: Signal, body: &[u8]) -> Result<ConvertedRequest> {
    let message_type = match signal {
        Signal::Logs => MessageType::LogsRequest,
        Signal::Traces => MessageType::TracesRequest,
    };
    // One byte that is not UTF-8 must not cost the whole request. It becomes `\xnn` in a string, and the parser refuses
    // it elsewhere. The keys of the records depend on this text, so another spelling would store a retry twice.
    let text = escape_invalid_utf8(utf8_body(body)?, |byte| format!(r"\\x{byte:02x}"));
    let mut out = ConvertedRequest::default();
    let mut parser = serde_json::Deserializer::from_str(&text);
    let parsed = parser.deserialize_map(MessageVisitor { out: &mut out, message_type, depth: 0 });
    check_record_count(out.record_count)?;
    parsed.and_then(|()| parser.end()).map_err(|error| {
        let detail: String = error.to_string().chars().take(ERROR_MESSAGE_CHARS_MAX).collect();
        Error::invalid(format!("the body is not valid OTLP in JSON: {detail}"))
    })?;
    Ok(out)
}

/// Converts the fields of one message.
struct MessageVisitor<'a> {
    out: &'a mut ConvertedRequest,
    message_type: MessageType,
    /// The number of arrays and maps of a value around it.
    depth: usize,
}

impl<'de> Visitor<'de> for MessageVisitor<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "an object with fields such as {}", self.message_type.fields()[0].0)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<&RawValue>()? {
            let name = unquote(name.get());
            let name: Cow<'_, str> = String::from_utf8_lossy(&name);
            let Some(&(name, field_number, field_type)) = self.message_type.field(&name) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let (ProtoType::Message(message_type) | ProtoType::RepeatedMessage(message_type)) =
                field_type
            else {
                let json = map.next_value::<&RawValue>()?.get();
                self.convert_scalar(name, field_number, field_type, json)
                    .map_err(de::Error::custom)?;
                continue;
            };
            let depth = self.depth
                + usize::from(matches!(message_type, MessageType::Array | MessageType::Map));
            if depth > DEPTH_MAX {
                let json = map.next_value::<&RawValue>()?.get();
                put_bytes(&mut self.out.message, STRING_VALUE_FIELD_NUMBER, json.as_bytes());
                continue;
            }
            let message_visitor = MessageVisitor { out: self.out, message_type, depth };
            let is_list = matches!(field_type, ProtoType::RepeatedMessage(_));
            map.next_value_seed(NestedVisitor { message_visitor, field_number, is_list })?;
        }
        Ok(())
    }
}

impl MessageVisitor<'_> {
    /// Converts a field that is not a message. A malformed value is kept as text, so that it costs no record.
    fn convert_scalar(
        &mut self,
        name: &'static str,
        field_number: u32,
        field_type: ProtoType,
        json: &str,
    ) -> Result<(), String> {
        let out = &mut self.out.message;
        if json == "null" || scalars::put_scalar(out, field_number, field_type, json).is_some() {
            return Ok(());
        }
        if self.message_type == MessageType::AnyValue {
            put_bytes(out, STRING_VALUE_FIELD_NUMBER, &unquote(json));
            return Ok(());
        }
        let Some(&(_, attributes_field_number, _)) = self.message_type.field("attributes") else {
            return Err(format!("invalid {name} {json}"));
        };
        let mut value = Vec::new();
        let mut attribute = Vec::new();
        put_bytes(&mut value, STRING_VALUE_FIELD_NUMBER, &unquote(json));
        put_bytes(&mut attribute, 1, format!("{INVALID_FIELD_PREFIX}{name}").as_bytes());
        put_bytes(&mut attribute, 2, &value);
        put_bytes(out, attributes_field_number, &attribute);
        self.out.invalid_field.get_or_insert(name);
        Ok(())
    }
}

/// Converts a field that is a message, a list of messages, or null.
struct NestedVisitor<'a> {
    message_visitor: MessageVisitor<'a>,
    field_number: u32,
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
            self.message_visitor.expecting(formatter)
        }
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        if !self.is_list {
            return Err(de::Error::invalid_type(de::Unexpected::Seq, &self));
        }
        let NestedVisitor {
            message_visitor: MessageVisitor { out, message_type, depth },
            field_number,
            ..
        } = self;
        loop {
            let item = NestedVisitor {
                message_visitor: MessageVisitor { out, message_type, depth },
                field_number,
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
        let MessageVisitor { out, message_type, depth } = self.message_visitor;
        if matches!(message_type, MessageType::LogRecord | MessageType::Span) {
            out.record_count += 1;
            check_record_count(out.record_count).map_err(de::Error::custom)?;
        }
        encode_key(self.field_number, WireType::LengthDelimited, &mut out.message);
        out.message.extend([0; LENGTH_VARINT_BYTES]);
        let start = out.message.len();
        MessageVisitor { out, message_type, depth }.visit_map(map)?;
        let length = (out.message.len() - start) as u64;
        for (index, byte) in out.message[start - LENGTH_VARINT_BYTES..start].iter_mut().enumerate()
        {
            let continuation_bit = if index + 1 < LENGTH_VARINT_BYTES { 0x80 } else { 0 };
            *byte = (length >> (7 * index)) as u8 & 0x7f | continuation_bit;
        }
        Ok(())
    }
}
