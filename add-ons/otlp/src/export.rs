//! Writes a request that exports logs, in binary Protobuf. The messages have only the fields of `logs.proto` that
//! BlockDB sends.
//!
//! Each record is encoded on its own, so the caller can stop at a size.

use blockdb::Timestamp;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, message};

/// The numbers of the fields that enclose the records.
const RESOURCE_LOGS_FIELD: u32 = 1;
const RESOURCE_FIELD: u32 = 1;
const SCOPE_LOGS_FIELD: u32 = 2;
const LOG_RECORDS_FIELD: u32 = 2;

/// `KeyValue`: an attribute of a record or a resource.
#[derive(Message)]
pub struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

/// Exactly one field is set.
#[derive(Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
    #[prost(int64, optional, tag = "3")]
    integer: Option<i64>,
}

#[derive(Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Attribute>,
}

/// A log record whose body is a text.
#[derive(Message)]
pub struct LogRecord {
    #[prost(fixed64, tag = "1")]
    time_unix_nano: u64,
    #[prost(message, optional, tag = "5")]
    body: Option<AnyValue>,
    #[prost(message, repeated, tag = "6")]
    attributes: Vec<Attribute>,
    #[prost(fixed64, tag = "11")]
    observed_time_unix_nano: u64,
    #[prost(string, tag = "12")]
    event_name: String,
}

impl Attribute {
    /// An attribute with a text.
    pub fn text(key: &str, text: &str) -> Attribute {
        let value = AnyValue { text: Some(text.to_owned()), integer: None };
        Attribute { key: key.to_owned(), value: Some(value) }
    }

    /// An attribute with a number below 2^63.
    pub fn count(key: &str, count: u64) -> Attribute {
        let value = AnyValue { text: None, integer: Some(count.cast_signed()) };
        Attribute { key: key.to_owned(), value: Some(value) }
    }
}

impl LogRecord {
    /// The record of an event that has happened at `time`, and was read at `observed_time`.
    pub fn new(
        event_name: String,
        time: Timestamp,
        observed_time: Timestamp,
        body: String,
        attributes: Vec<Attribute>,
    ) -> LogRecord {
        // In OTLP, 0 means that a time is unknown.
        let nanos = |time: Timestamp| u64::try_from(time.nanos()).unwrap_or(0);
        LogRecord {
            time_unix_nano: nanos(time),
            body: Some(AnyValue { text: Some(body), integer: None }),
            attributes,
            observed_time_unix_nano: nanos(observed_time),
            event_name,
        }
    }

    /// Appends it to the `records` for [`logs_request`].
    pub fn append_to(&self, records: &mut Vec<u8>) {
        message::encode(LOG_RECORDS_FIELD, self, records);
    }
}

/// The body of an `ExportLogsServiceRequest` with one resource. `records` come from [`LogRecord::append_to`].
pub fn logs_request(resource_attributes: Vec<Attribute>, records: &[u8]) -> Vec<u8> {
    let mut head = Vec::new();
    message::encode(RESOURCE_FIELD, &Resource { attributes: resource_attributes }, &mut head);
    begin_field(SCOPE_LOGS_FIELD, records.len(), &mut head);
    let mut request = Vec::new();
    begin_field(RESOURCE_LOGS_FIELD, head.len() + records.len(), &mut request);
    request.extend_from_slice(&head);
    request.extend_from_slice(records);
    request
}

fn begin_field(number: u32, length: usize, out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
}
