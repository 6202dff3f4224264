//! The messages of an export request: the names of their fields in JSON, with their numbers and types in Protobuf.

use self::Kind::{Base64, Bool, Double, Enum, Fixed32, Fixed64, Hex, Int, List, One, Text, Uint32};
use crate::schema;

/// The type of a field.
#[derive(Clone, Copy)]
pub enum Kind {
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
    One(Message),
    List(Message),
}

/// A type of message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Message {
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
pub type Definition = (&'static str, u32, Kind);

const ATTRIBUTES: Kind = List(Message::KeyValue);

impl Message {
    /// The fields that are stored.
    pub fn fields(self) -> &'static [Definition] {
        match self {
            Message::LogsRequest => &[("resourceLogs", 1, List(Message::ResourceLogs))],
            Message::ResourceLogs => &[
                ("resource", 1, One(Message::Resource)),
                ("scopeLogs", 2, List(Message::ScopeLogs)),
                ("schemaUrl", 3, Text),
            ],
            Message::ScopeLogs => &[
                ("scope", 1, One(Message::Scope)),
                ("logRecords", 2, List(Message::LogRecord)),
                ("schemaUrl", 3, Text),
            ],
            Message::LogRecord => &[
                ("timeUnixNano", 1, Fixed64),
                ("severityNumber", 2, Enum(schema::severity_number)),
                ("severityText", 3, Text),
                ("body", 5, One(Message::AnyValue)),
                ("attributes", 6, ATTRIBUTES),
                ("droppedAttributesCount", 7, Uint32),
                ("flags", 8, Fixed32),
                ("traceId", 9, Hex),
                ("spanId", 10, Hex),
                ("observedTimeUnixNano", 11, Fixed64),
                ("eventName", 12, Text),
            ],
            Message::TracesRequest => &[("resourceSpans", 1, List(Message::ResourceSpans))],
            Message::ResourceSpans => &[
                ("resource", 1, One(Message::Resource)),
                ("scopeSpans", 2, List(Message::ScopeSpans)),
                ("schemaUrl", 3, Text),
            ],
            Message::ScopeSpans => &[
                ("scope", 1, One(Message::Scope)),
                ("spans", 2, List(Message::Span)),
                ("schemaUrl", 3, Text),
            ],
            Message::Span => &[
                ("traceId", 1, Hex),
                ("spanId", 2, Hex),
                ("traceState", 3, Text),
                ("parentSpanId", 4, Hex),
                ("name", 5, Text),
                ("kind", 6, Enum(schema::span_kind)),
                ("startTimeUnixNano", 7, Fixed64),
                ("endTimeUnixNano", 8, Fixed64),
                ("attributes", 9, ATTRIBUTES),
                ("droppedAttributesCount", 10, Uint32),
                ("events", 11, List(Message::Event)),
                ("droppedEventsCount", 12, Uint32),
                ("links", 13, List(Message::Link)),
                ("droppedLinksCount", 14, Uint32),
                ("status", 15, One(Message::Status)),
                ("flags", 16, Fixed32),
            ],
            Message::Event => &[
                ("timeUnixNano", 1, Fixed64),
                ("name", 2, Text),
                ("attributes", 3, ATTRIBUTES),
                ("droppedAttributesCount", 4, Uint32),
            ],
            Message::Link => &[
                ("traceId", 1, Hex),
                ("spanId", 2, Hex),
                ("traceState", 3, Text),
                ("attributes", 4, ATTRIBUTES),
                ("droppedAttributesCount", 5, Uint32),
                ("flags", 6, Fixed32),
            ],
            Message::Status => &[("message", 2, Text), ("code", 3, Enum(schema::status_code))],
            Message::Resource => {
                &[("attributes", 1, ATTRIBUTES), ("droppedAttributesCount", 2, Uint32)]
            }
            Message::Scope => &[
                ("name", 1, Text),
                ("version", 2, Text),
                ("attributes", 3, ATTRIBUTES),
                ("droppedAttributesCount", 4, Uint32),
            ],
            Message::KeyValue => &[("key", 1, Text), ("value", 2, One(Message::AnyValue))],
            Message::AnyValue => &[
                ("stringValue", 1, Text),
                ("boolValue", 2, Bool),
                ("intValue", 3, Int),
                ("doubleValue", 4, Double),
                ("arrayValue", 5, One(Message::Array)),
                ("kvlistValue", 6, One(Message::Map)),
                ("bytesValue", 7, Base64),
            ],
            Message::Array => &[("values", 1, List(Message::AnyValue))],
            Message::Map => &[("values", 1, ATTRIBUTES)],
        }
    }

    /// The field with this name. Some senders write `trace_id` for `traceId`. OTLP does not allow this, but ignoring
    /// such fields would lose their records without an error.
    pub fn field(self, name: &str) -> Option<&'static Definition> {
        let find =
            |name: &str| self.fields().iter().find(|field| field.0.eq_ignore_ascii_case(name));
        find(name).or_else(|| find(&name.replace('_', "")))
    }
}
