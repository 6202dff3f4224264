//! The events, and their form in both formats.

use blockdb::{LogBound, Record, Timestamp};
use blockdb_otlp::export::{Attribute, LogRecord};
use serde::Serialize;
use serde_json::{Value, json};

use crate::settings::Format;

/// A leaf of a collection's log. The commit time distinguishes it from a leaf of a restored log with the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub seq: u64,
    pub time: Timestamp,
}

impl From<Position> for LogBound {
    fn from(Position { seq, time }: Position) -> LogBound {
        LogBound::Record { seq, time }
    }
}

/// One line or log record of a request.
#[derive(Debug)]
pub struct Event<'a> {
    pub collection: &'a str,
    pub position: Position,
    pub content: Content<'a>,
}

/// The kinds of events.
#[derive(Debug)]
pub enum Content<'a> {
    Record(&'a Record),
    Erasure {
        actor: Option<&'a str>,
        erased: ErasedRecords,
    },
    /// The destination has refused the event at this position. The notice contains nothing that a writer has chosen,
    /// and has another time, so it does not share the cause.
    Refusal {
        status: u16,
        time: Timestamp,
    },
}

/// The records that an erasure has removed.
#[derive(Debug, Serialize)]
pub struct ErasedRecords {
    /// Their number.
    pub records: u64,
    /// The first and the last sequence number of each range.
    pub positions: Vec<(u64, u64)>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keys: Option<Vec<ErasedKey>>,
}

/// The erased revisions of a key that is not personal.
#[derive(Debug, Serialize)]
pub struct ErasedKey {
    pub key: String,
    pub revisions: Vec<u64>,
}

impl Event<'_> {
    /// Appends the event to the events of a request.
    pub fn encode(&self, format: Format, now: Timestamp, out: &mut Vec<u8>) {
        match format {
            Format::Otlp => self.encode_log_record(now, out),
            Format::JsonLines => self.encode_line(out),
        }
    }

    fn kind(&self) -> &'static str {
        match self.content {
            Content::Record(_) => "record",
            Content::Erasure { .. } => "erasure",
            Content::Refusal { .. } => "refusal",
        }
    }

    /// The text by which a destination recognises an event that arrives again.
    fn id(&self) -> String {
        let suffix = if matches!(self.content, Content::Refusal { .. }) { "/refusal" } else { "" };
        format!("{}/{}{suffix}", self.collection, LogBound::from(self.position))
    }

    fn time(&self) -> Timestamp {
        match self.content {
            Content::Refusal { time, .. } => time,
            _ => self.position.time,
        }
    }

    fn actor(&self) -> Option<&str> {
        match self.content {
            Content::Record(record) => record.actor.as_deref(),
            Content::Erasure { actor, .. } => actor,
            Content::Refusal { .. } => None,
        }
    }

    /// The document of a record, or the details of a notice, in JSON.
    fn body(&self) -> String {
        match &self.content {
            Content::Record(record) => record.document.to_json(),
            Content::Erasure { erased, .. } => json!(erased).to_string(),
            Content::Refusal { status, .. } => json!({ "status": status }).to_string(),
        }
    }

    fn encode_line(&self, out: &mut Vec<u8>) {
        // Ids and the names of collections have no characters that JSON escapes.
        let kind = self.kind();
        let id = self.id();
        let fields = match &self.content {
            Content::Record(record) => record.to_json(),
            _ => {
                let collection = self.collection;
                let seq = self.position.seq;
                let time = self.time();
                let actor = self.actor().map(|name| format!(r#""actor":{},"#, Value::from(name)));
                let actor = actor.unwrap_or_default();
                let body = self.body();
                format!(
                    r#"{{"collection":"{collection}","seq":{seq},"timestamp":"{time}",{actor}"{kind}":{body}}}"#
                )
            }
        };
        out.extend_from_slice(format!(r#"{{"kind":"{kind}","id":"{id}","#).as_bytes());
        out.extend_from_slice(&fields.as_bytes()[1..]);
        out.push(b'\n');
    }

    fn encode_log_record(&self, now: Timestamp, out: &mut Vec<u8>) {
        let mut attributes = vec![
            Attribute::text("log.record.uid", &self.id()),
            // Many exporters of the Collector leave out the name of an event.
            Attribute::text("blockdb.kind", self.kind()),
            Attribute::text("blockdb.collection", self.collection),
            Attribute::count("blockdb.seq", self.position.seq),
        ];
        attributes.extend(self.actor().map(|actor| Attribute::text("blockdb.actor", actor)));
        if let Content::Record(record) = self.content {
            attributes.push(Attribute::text("blockdb.key", &record.key));
            attributes.push(Attribute::count("blockdb.revision", record.revision));
            let transaction = record.transaction.as_deref();
            attributes.extend(transaction.map(|id| Attribute::text("blockdb.transaction", id)));
        }
        let event_name = format!("blockdb.{}", self.kind());
        LogRecord::new(event_name, self.time(), now, self.body(), attributes).append_to(out);
    }
}
