//! The documents of log records and spans. The numbers of fields are those of `logs.proto` and `trace.proto` in
//! <https://github.com/open-telemetry/opentelemetry-proto>. Fields with other numbers are ignored, as Protobuf
//! demands.

use std::borrow::Cow;

use blockdb::hosting::text::hex;
use blockdb::{Document, Object, Result, Timestamp, Value};

use crate::fields::{Fields, Origin};
use crate::values::Values;
use crate::wire::{self, Field};

/// The prefix of the fields that keep a malformed id, time or number.
pub const INVALID: &str = "otel.invalid.";
/// The field that every span has, and no log record.
pub const SPAN_START: &str = "start_time_unix_nano";
/// The length of a trace id.
pub const TRACE_ID_BYTES: usize = 16;
const SPAN_ID_BYTES: usize = 8;

const LOG_NAMES: &[&str] = &[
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
    SPAN_START,
];
const SPAN_NAMES: &[&str] = &[
    "time",
    SPAN_START,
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
const EVENT_NAMES: &[&str] = &["time", "time_unix_nano", "name"];
const LINK_NAMES: &[&str] = &["trace_id", "span_id", "trace_state", "flags"];

const DROPPED_ATTRIBUTES: &str = "otel.dropped_attributes_count";
/// Each severity has four numbers, from 1 on.
const SEVERITIES: [&str; 6] = ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"];
const KINDS: [&str; 6] = ["unspecified", "internal", "server", "client", "producer", "consumer"];
const STATUSES: [&str; 3] = ["unset", "ok", "error"];

/// Reads one record.
#[derive(Debug, Default)]
pub struct RecordReader {
    values: Values,
    /// When the record was complete, in nanoseconds since 1970. 0 if this is unknown.
    pub ended_ns: u64,
    /// Whether an id has the wrong length.
    pub has_invalid_id: bool,
}

impl RecordReader {
    /// Reads a `LogRecord`. `fields` are those of its resource and scope.
    pub fn log<'a>(&mut self, message: &'a [u8], mut fields: Fields<'a>) -> Result<Document> {
        let mut time_ns = 0;
        let mut observed_ns = 0;
        let mut level = 0;
        let mut severity = Cow::default();
        for field in wire::fields(message) {
            let field = field?;
            self.values.count_one()?;
            match field.number {
                1 => time_ns = field.fixed64()?,
                2 => level = field.varint()? as i32,
                3 => severity = field.text()?,
                5 => fields
                    .attribute(Origin::Own, ("body".into(), self.values.any(field.bytes()?, 0)?)),
                6 => self.attribute(&mut fields, field)?,
                7 => fields.own_if_set(DROPPED_ATTRIBUTES, field.varint()? as u32),
                8 => fields.own_if_set("flags", field.fixed32()?),
                9 => self.id(&mut fields, "trace_id", field, TRACE_ID_BYTES)?,
                10 => self.id(&mut fields, "span_id", field, SPAN_ID_BYTES)?,
                11 => observed_ns = field.fixed64()?,
                12 => fields.own_text("event_name", field.text()?),
                _ => {}
            }
        }
        if severity.is_empty() && (1..=24).contains(&level) {
            severity = SEVERITIES[(level as usize - 1) / 4].into();
        }
        fields.own_text("severity", severity);
        fields.own_if_set("severity_number", level);
        fields.own_if_set("time_unix_nano", exact(time_ns));
        fields.own_if_set("observed_time_unix_nano", exact(observed_ns));
        add_time(&mut fields, if time_ns == 0 { observed_ns } else { time_ns });
        self.ended_ns = if observed_ns == 0 { time_ns } else { observed_ns };
        fields.into_document(LOG_NAMES)
    }

    /// Reads a `Span`. `fields` are those of its resource and scope.
    pub fn span<'a>(&mut self, message: &'a [u8], mut fields: Fields<'a>) -> Result<Document> {
        let mut start_ns = 0;
        let mut end_ns = 0;
        let mut kind = 0;
        let mut status = &[][..];
        let mut events = Vec::new();
        let mut links = Vec::new();
        for field in wire::fields(message) {
            let field = field?;
            self.values.count_one()?;
            match field.number {
                1 => self.id(&mut fields, "trace_id", field, TRACE_ID_BYTES)?,
                2 => self.id(&mut fields, "span_id", field, SPAN_ID_BYTES)?,
                3 => fields.own_text("trace_state", field.text()?),
                4 => self.id(&mut fields, "parent_span_id", field, SPAN_ID_BYTES)?,
                5 => fields.own_text("name", field.text()?),
                6 => kind = field.varint()? as i32,
                7 => start_ns = field.fixed64()?,
                8 => end_ns = field.fixed64()?,
                9 => self.attribute(&mut fields, field)?,
                10 => fields.own_if_set(DROPPED_ATTRIBUTES, field.varint()? as u32),
                11 => events.push(self.event(field.bytes()?)?),
                12 => fields.own_if_set("otel.dropped_events_count", field.varint()? as u32),
                13 => links.push(self.link(field.bytes()?)?),
                14 => fields.own_if_set("otel.dropped_links_count", field.varint()? as u32),
                15 => status = field.bytes()?,
                16 => fields.own_if_set("flags", field.fixed32()?),
                _ => {}
            }
        }
        fields.own("kind", named(&KINDS, kind));
        add_status(&mut fields, status)?;
        add_time(&mut fields, start_ns);
        fields.own(SPAN_START, exact(start_ns));
        fields.own_if_set("end_time_unix_nano", exact(end_ns));
        if start_ns > 0 && end_ns >= start_ns {
            fields.own("duration_ns", exact(end_ns - start_ns));
        }
        for (name, list) in [("events", events), ("links", links)] {
            if !list.is_empty() {
                fields.own(name, list);
            }
        }
        self.ended_ns = end_ns.max(start_ns);
        fields.into_document(SPAN_NAMES)
    }

    fn event(&mut self, message: &[u8]) -> Result<Object> {
        let mut fields = Fields::default();
        let mut time_ns = 0;
        for field in wire::fields(message) {
            let field = field?;
            self.values.count_one()?;
            match field.number {
                1 => time_ns = field.fixed64()?,
                2 => fields.own_text("name", field.text()?),
                3 => self.attribute(&mut fields, field)?,
                4 => fields.own_if_set(DROPPED_ATTRIBUTES, field.varint()? as u32),
                _ => {}
            }
        }
        add_time(&mut fields, time_ns);
        fields.own_if_set("time_unix_nano", exact(time_ns));
        Ok(fields.into_object(EVENT_NAMES))
    }

    fn link(&mut self, message: &[u8]) -> Result<Object> {
        let mut fields = Fields::default();
        for field in wire::fields(message) {
            let field = field?;
            self.values.count_one()?;
            match field.number {
                1 => self.id(&mut fields, "trace_id", field, TRACE_ID_BYTES)?,
                2 => self.id(&mut fields, "span_id", field, SPAN_ID_BYTES)?,
                3 => fields.own_text("trace_state", field.text()?),
                4 => self.attribute(&mut fields, field)?,
                5 => fields.own_if_set(DROPPED_ATTRIBUTES, field.varint()? as u32),
                6 => fields.own_if_set("flags", field.fixed32()?),
                _ => {}
            }
        }
        Ok(fields.into_object(LINK_NAMES))
    }

    fn attribute<'a>(&mut self, fields: &mut Fields<'a>, field: Field<'a>) -> Result<()> {
        // The caller has counted the field, and its value is counted next.
        self.values.count -= 1;
        fields.attribute(Origin::Record, self.values.pair(field.bytes()?, 0)?);
        Ok(())
    }

    /// Adds an id in hexadecimal. An id that is empty or has only zeros means that there is none.
    fn id(
        &mut self,
        fields: &mut Fields<'_>,
        name: &'static str,
        field: Field<'_>,
        bytes: usize,
    ) -> Result<()> {
        match field.bytes()? {
            id if id.iter().all(|byte| *byte == 0) => {}
            id if id.len() == bytes => fields.own(name, hex(id)),
            id => {
                self.has_invalid_id = true;
                fields.own(format!("{INVALID}{name}"), hex(id));
            }
        }
        Ok(())
    }
}

fn add_status<'a>(fields: &mut Fields<'a>, message: &'a [u8]) -> Result<()> {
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
    fields.own("status", named(&STATUSES, code));
    fields.own_text("status_message", text);
    Ok(())
}

/// Adds the time for queries. It has microseconds. All times of OTLP are before the year 2555, so documents accept
/// them.
fn add_time(fields: &mut Fields<'_>, time_ns: u64) {
    if time_ns > 0 {
        fields.own("time", Timestamp::from_micros((time_ns / 1000) as i64));
    }
}

/// An integer, or its digits if it is too large for one.
fn exact(number: u64) -> Value {
    i64::try_from(number).map_or_else(|_| Value::String(number.to_string()), Value::Int)
}

/// The name of a value of an enumeration, or its number if a later version of OTLP has added it.
fn named(names: &[&str], number: i32) -> Value {
    let name = usize::try_from(number).ok().and_then(|at| names.get(at));
    name.map_or(number.into(), |name| (*name).into())
}
