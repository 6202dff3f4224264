//! The documents of log records and spans. The numbers of fields are those of `logs.proto` and `trace.proto` in
//! <https://github.com/open-telemetry/opentelemetry-proto>. Fields with other numbers are ignored, as Protobuf
//! demands.

use std::borrow::Cow;

use blockdb::unstable::text::hex;
use blockdb::{Document, Object, Result, Timestamp, Value};

use crate::fields::{FieldSource, RecordFields};
use crate::values::AnyValueReader;
use crate::wire::{self, WireField};

/// The prefix of the fields that keep a malformed id, time or number.
pub const INVALID_FIELD_PREFIX: &str = "otel.invalid.";
/// The field that every span has, and no log record.
pub const SPAN_START_FIELD: &str = "start_time_unix_nano";
/// The length of a trace id.
pub const TRACE_ID_BYTES: usize = 16;
const SPAN_ID_BYTES: usize = 8;

const RESERVED_LOG_FIELDS: &[&str] = &[
    "time",
    "time_unix_nano",
    "observed_time_unix_nano",
    "severity",
    "severity_number",
    "body",
    "event_name",
    "trace_id",
    "span_id",
    "flags",
    SPAN_START_FIELD,
];
const RESERVED_SPAN_FIELDS: &[&str] = &[
    "time",
    SPAN_START_FIELD,
    "end_time_unix_nano",
    "duration_ns",
    "name",
    "kind",
    "status",
    "status_message",
    "trace_id",
    "span_id",
    "parent_span_id",
    "trace_state",
    "flags",
    "events",
    "links",
];
const RESERVED_EVENT_FIELDS: &[&str] = &["time", "time_unix_nano", "name"];
const RESERVED_LINK_FIELDS: &[&str] = &["trace_id", "span_id", "trace_state", "flags"];

const DROPPED_ATTRIBUTES_FIELD: &str = "otel.dropped_attributes_count";
/// Each severity has four numbers, from 1 on.
const SEVERITIES: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];
const SPAN_KINDS: [&str; 6] =
    ["unspecified", "internal", "server", "client", "producer", "consumer"];
const STATUSES: [&str; 3] = ["unset", "ok", "error"];

/// Reads one record.
#[derive(Debug, Default)]
pub struct RecordReader {
    value_reader: AnyValueReader,
    /// When the record was complete, in nanoseconds since 1970. 0 if this is unknown.
    pub end_time_ns: u64,
    /// Whether an id has the wrong length.
    pub has_invalid_id: bool,
}

impl RecordReader {
    /// Reads a `LogRecord`. `fields` are those of its resource and scope.
    pub fn read_log<'a>(
        &mut self,
        message: &'a [u8],
        mut fields: RecordFields<'a>,
    ) -> Result<Document> {
        let mut time_ns = 0;
        let mut observed_ns = 0;
        let mut severity_number = 0;
        let mut severity = Cow::default();
        for field in wire::fields(message) {
            let field = field?;
            self.value_reader.count_value()?;
            match field.number {
                1 => time_ns = field.fixed64()?,
                2 => severity_number = field.varint()? as i32,
                3 => severity = field.text()?,
                5 => fields.add_attribute(
                    FieldSource::Standard,
                    ("body".into(), self.value_reader.read_value(field.bytes()?, 0)?),
                ),
                6 => self.read_attribute(&mut fields, field)?,
                7 => fields.add_if_nonzero(DROPPED_ATTRIBUTES_FIELD, field.varint()? as u32),
                8 => fields.add_if_nonzero("flags", field.fixed32()?),
                9 => self.read_id(&mut fields, "trace_id", field, TRACE_ID_BYTES)?,
                10 => self.read_id(&mut fields, "span_id", field, SPAN_ID_BYTES)?,
                11 => observed_ns = field.fixed64()?,
                12 => fields.add_if_nonempty("event_name", field.text()?),
                _ => {}
            }
        }
        if severity.is_empty() && (1..=24).contains(&severity_number) {
            severity = SEVERITIES[(severity_number as usize - 1) / 4].into();
        }
        fields.add_if_nonempty("severity", severity);
        fields.add_if_nonzero("severity_number", severity_number);
        fields.add_if_nonzero("time_unix_nano", lossless_integer(time_ns));
        fields.add_if_nonzero("observed_time_unix_nano", lossless_integer(observed_ns));
        add_time(&mut fields, if time_ns == 0 { observed_ns } else { time_ns });
        self.end_time_ns = if observed_ns == 0 { time_ns } else { observed_ns };
        fields.into_document(RESERVED_LOG_FIELDS)
    }

    /// Reads a `Span`. `fields` are those of its resource and scope.
    pub fn read_span<'a>(
        &mut self,
        message: &'a [u8],
        mut fields: RecordFields<'a>,
    ) -> Result<Document> {
        let mut start_ns = 0;
        let mut end_ns = 0;
        let mut kind = 0;
        let mut status = &[][..];
        let mut events = Vec::new();
        let mut links = Vec::new();
        for field in wire::fields(message) {
            let field = field?;
            self.value_reader.count_value()?;
            match field.number {
                1 => self.read_id(&mut fields, "trace_id", field, TRACE_ID_BYTES)?,
                2 => self.read_id(&mut fields, "span_id", field, SPAN_ID_BYTES)?,
                3 => fields.add_if_nonempty("trace_state", field.text()?),
                4 => self.read_id(&mut fields, "parent_span_id", field, SPAN_ID_BYTES)?,
                5 => fields.add_if_nonempty("name", field.text()?),
                6 => kind = field.varint()? as i32,
                7 => start_ns = field.fixed64()?,
                8 => end_ns = field.fixed64()?,
                9 => self.read_attribute(&mut fields, field)?,
                10 => fields.add_if_nonzero(DROPPED_ATTRIBUTES_FIELD, field.varint()? as u32),
                11 => events.push(self.read_event(field.bytes()?)?),
                12 => fields.add_if_nonzero("otel.dropped_events_count", field.varint()? as u32),
                13 => links.push(self.read_link(field.bytes()?)?),
                14 => fields.add_if_nonzero("otel.dropped_links_count", field.varint()? as u32),
                15 => status = field.bytes()?,
                16 => fields.add_if_nonzero("flags", field.fixed32()?),
                _ => {}
            }
        }
        fields.add_standard("kind", enum_name(&SPAN_KINDS, kind));
        add_status(&mut fields, status)?;
        add_time(&mut fields, start_ns);
        fields.add_standard(SPAN_START_FIELD, lossless_integer(start_ns));
        fields.add_if_nonzero("end_time_unix_nano", lossless_integer(end_ns));
        if start_ns > 0 && end_ns >= start_ns {
            fields.add_standard("duration_ns", lossless_integer(end_ns - start_ns));
        }
        for (name, list) in [("events", events), ("links", links)] {
            if !list.is_empty() {
                fields.add_standard(name, list);
            }
        }
        self.end_time_ns = end_ns.max(start_ns);
        fields.into_document(RESERVED_SPAN_FIELDS)
    }

    fn read_event(&mut self, message: &[u8]) -> Result<Object> {
        let mut fields = RecordFields::default();
        let mut time_ns = 0;
        for field in wire::fields(message) {
            let field = field?;
            self.value_reader.count_value()?;
            match field.number {
                1 => time_ns = field.fixed64()?,
                2 => fields.add_if_nonempty("name", field.text()?),
                3 => self.read_attribute(&mut fields, field)?,
                4 => fields.add_if_nonzero(DROPPED_ATTRIBUTES_FIELD, field.varint()? as u32),
                _ => {}
            }
        }
        add_time(&mut fields, time_ns);
        fields.add_if_nonzero("time_unix_nano", lossless_integer(time_ns));
        Ok(fields.into_object(RESERVED_EVENT_FIELDS))
    }

    fn read_link(&mut self, message: &[u8]) -> Result<Object> {
        let mut fields = RecordFields::default();
        for field in wire::fields(message) {
            let field = field?;
            self.value_reader.count_value()?;
            match field.number {
                1 => self.read_id(&mut fields, "trace_id", field, TRACE_ID_BYTES)?,
                2 => self.read_id(&mut fields, "span_id", field, SPAN_ID_BYTES)?,
                3 => fields.add_if_nonempty("trace_state", field.text()?),
                4 => self.read_attribute(&mut fields, field)?,
                5 => fields.add_if_nonzero(DROPPED_ATTRIBUTES_FIELD, field.varint()? as u32),
                6 => fields.add_if_nonzero("flags", field.fixed32()?),
                _ => {}
            }
        }
        Ok(fields.into_object(RESERVED_LINK_FIELDS))
    }

    fn read_attribute<'a>(
        &mut self,
        fields: &mut RecordFields<'a>,
        field: WireField<'a>,
    ) -> Result<()> {
        // The caller has counted the field, and its value is counted next.
        self.value_reader.value_count -= 1;
        fields.add_attribute(
            FieldSource::Record,
            self.value_reader.read_key_value(field.bytes()?, 0)?,
        );
        Ok(())
    }

    /// Adds an id in hexadecimal. An id that is empty or has only zeros means that there is none.
    fn read_id(
        &mut self,
        fields: &mut RecordFields<'_>,
        name: &'static str,
        field: WireField<'_>,
        id_bytes: usize,
    ) -> Result<()> {
        match field.bytes()? {
            id if id.iter().all(|byte| *byte == 0) => {}
            id if id.len() == id_bytes => fields.add_standard(name, hex(id)),
            id => {
                self.has_invalid_id = true;
                fields.add_standard(format!("{INVALID_FIELD_PREFIX}{name}"), hex(id));
            }
        }
        Ok(())
    }
}

fn add_status<'a>(fields: &mut RecordFields<'a>, message: &'a [u8]) -> Result<()> {
    let mut code = 0;
    let mut text = Cow::default();
    for field in wire::fields(message) {
        let field = field?;
        match field.number {
            2 => text = field.text()?,
            3 => code = field.varint()? as i32,
            _ => {}
        }
    }
    fields.add_standard("status", enum_name(&STATUSES, code));
    fields.add_if_nonempty("status_message", text);
    Ok(())
}

/// Adds the time for queries. It has microseconds. All times of OTLP are before the year 2555, so documents accept
/// them.
fn add_time(fields: &mut RecordFields<'_>, time_ns: u64) {
    if time_ns > 0 {
        fields.add_standard("time", Timestamp::from_micros((time_ns / 1000) as i64));
    }
}

/// An integer, or its digits if it is too large for one.
fn lossless_integer(number: u64) -> Value {
    i64::try_from(number).map_or_else(|_| Value::String(number.to_string()), Value::Int)
}

/// The name of a value of an enumeration, or its number if a later version of OTLP has added it.
fn enum_name(names: &[&str], number: i32) -> Value {
    let name = usize::try_from(number).ok().and_then(|index| names.get(index));
    name.map_or(number.into(), |name| (*name).into())
}
