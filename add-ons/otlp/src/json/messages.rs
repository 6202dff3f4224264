//! The messages of an export request: the names of their fields in JSON, with their numbers and types in Protobuf.

use self::ProtoType::{
    Base64, Bool, Double, Enum, Fixed32, Fixed64, Hex, Int, Message, RepeatedMessage, Text, Uint32,
};
use crate::schema;

/// The type of a field.
#[derive(Clone, Copy)]
pub enum ProtoType {
    Text,
    Bool,
    Int,
    Uint32,
    Fixed32,
    Fixed64,
    Double,
    /// The bytes of an id.
    Hex,
    /// All other bytes.
    Base64,
    /// An enumeration, with the function that finds the number of a name.
    Enum(fn(&str) -> Option<i32>),
    Message(MessageType),
    RepeatedMessage(MessageType),
}

/// A type of message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum MessageType {
    LogsRequest,
    ResourceLogs,
    ScopeLogs,
    LogRecord,
    TracesRequest,
    ResourceSpans,
    ScopeSpans,
    Span,
    Event,
    Link,
    Status,
    Resource,
    Scope,
    KeyValue,
    AnyValue,
    Array,
    Map,
}

/// The name, number and type of a field.
pub type ProtoField = (&'static str, u32, ProtoType);

const ATTRIBUTES: ProtoType = RepeatedMessage(MessageType::KeyValue);

impl MessageType {
    /// The fields that are stored.
    pub fn fields(self) -> &'static [ProtoField] {
        match self {
            MessageType::LogsRequest => {
                &[("resourceLogs", 1, RepeatedMessage(MessageType::ResourceLogs))]
            }
            MessageType::ResourceLogs => &[
                ("resource", 1, Message(MessageType::Resource)),
                ("scopeLogs", 2, RepeatedMessage(MessageType::ScopeLogs)),
                ("schemaUrl", 3, Text),
            ],
            MessageType::ScopeLogs => &[
                ("scope", 1, Message(MessageType::Scope)),
                ("logRecords", 2, RepeatedMessage(MessageType::LogRecord)),
                ("schemaUrl", 3, Text),
            ],
            MessageType::LogRecord => &[
                ("timeUnixNano", 1, Fixed64),
                ("severityNumber", 2, Enum(schema::parse_severity_number)),
                ("severityText", 3, Text),
                ("body", 5, Message(MessageType::AnyValue)),
                ("attributes", 6, ATTRIBUTES),
                ("droppedAttributesCount", 7, Uint32),
                ("flags", 8, Fixed32),
                ("traceId", 9, Hex),
                ("spanId", 10, Hex),
                ("observedTimeUnixNano", 11, Fixed64),
                ("eventName", 12, Text),
            ],
            MessageType::TracesRequest => {
                &[("resourceSpans", 1, RepeatedMessage(MessageType::ResourceSpans))]
            }
            MessageType::ResourceSpans => &[
                ("resource", 1, Message(MessageType::Resource)),
                ("scopeSpans", 2, RepeatedMessage(MessageType::ScopeSpans)),
                ("schemaUrl", 3, Text),
            ],
            MessageType::ScopeSpans => &[
                ("scope", 1, Message(MessageType::Scope)),
                ("spans", 2, RepeatedMessage(MessageType::Span)),
                ("schemaUrl", 3, Text),
            ],
            MessageType::Span => &[
                ("traceId", 1, Hex),
                ("spanId", 2, Hex),
                ("traceState", 3, Text),
                ("parentSpanId", 4, Hex),
                ("name", 5, Text),
                ("kind", 6, Enum(schema::parse_span_kind)),
                ("startTimeUnixNano", 7, Fixed64),
                ("endTimeUnixNano", 8, Fixed64),
                ("attributes", 9, ATTRIBUTES),
                ("droppedAttributesCount", 10, Uint32),
                ("events", 11, RepeatedMessage(MessageType::Event)),
                ("droppedEventsCount", 12, Uint32),
                ("links", 13, RepeatedMessage(MessageType::Link)),
                ("droppedLinksCount", 14, Uint32),
                ("status", 15, Message(MessageType::Status)),
                ("flags", 16, Fixed32),
            ],
            MessageType::Event => &[
                ("timeUnixNano", 1, Fixed64),
                ("name", 2, Text),
                ("attributes", 3, ATTRIBUTES),
                ("droppedAttributesCount", 4, Uint32),
            ],
            MessageType::Link => &[
                ("traceId", 1, Hex),
                ("spanId", 2, Hex),
                ("traceState", 3, Text),
                ("attributes", 4, ATTRIBUTES),
                ("droppedAttributesCount", 5, Uint32),
                ("flags", 6, Fixed32),
            ],
            MessageType::Status => {
                &[("message", 2, Text), ("code", 3, Enum(schema::parse_status_code))]
            }
            MessageType::Resource => {
                &[("attributes", 1, ATTRIBUTES), ("droppedAttributesCount", 2, Uint32)]
            }
            MessageType::Scope => &[
                ("name", 1, Text),
                ("version", 2, Text),
                ("attributes", 3, ATTRIBUTES),
                ("droppedAttributesCount", 4, Uint32),
            ],
            MessageType::KeyValue => {
                &[("key", 1, Text), ("value", 2, Message(MessageType::AnyValue))]
            }
            MessageType::AnyValue => &[
                ("stringValue", 1, Text),
                ("boolValue", 2, Bool),
                ("intValue", 3, Int),
                ("doubleValue", 4, Double),
                ("arrayValue", 5, Message(MessageType::Array)),
                ("kvlistValue", 6, Message(MessageType::Map)),
                ("bytesValue", 7, Base64),
            ],
            MessageType::Array => &[("values", 1, RepeatedMessage(MessageType::AnyValue))],
            MessageType::Map => &[("values", 1, ATTRIBUTES)],
        }
    }

    /// The field with this name. Some senders write `trace_id` for `traceId`. OTLP does not allow this, but ignoring
    /// such fields would lose their records without an error.
    pub fn field(self, name: &str) -> Option<&'static ProtoField> {
        let find =
            |name: &str| self.fields().iter().find(|field| field.0.eq_ignore_ascii_case(name));
        find(name).or_else(|| find(&name.replace('_', "")))
    }
}
