//! Reports about lines that were not stored as they are: documents in the log, and messages on the standard error.

use std::io::Write;

use blockdb::{Document, Object, Result, Value};

use crate::LogTarget;

/// The text of a refused line is cut at this size, so that its notice fits into a document.
const REFUSED_TEXT_BYTES_MAX: usize = 8 << 20;
/// pino's number of the level `error`.
const PINO_ERROR_LEVEL: i64 = 50;

/// A logger. Notices have the fields of its lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoggerKind {
    /// Python's `logging`.
    Python,
    /// pino, for Node.
    Pino,
}

/// Lines that were dropped one after the other.
#[derive(Debug)]
pub struct DroppedLines {
    pub line_count: u64,
    /// The time of the first one.
    pub first_time: Value,
    /// The time of the last one.
    pub last_time: Value,
}

/// The field `time` of a line.
pub fn line_time(line: &Document) -> Result<Value> {
    Ok(line.get("time")?.unwrap_or(Value::Null))
}

impl LogTarget {
    pub(crate) fn warn(&self, message: &str) {
        let name = match self.logger {
            LoggerKind::Python => "blockdb.logging",
            LoggerKind::Pino => "blockdb/pino",
        };
        // Without a standard error, there is no other place for the message.
        let _ = std::io::stderr().write_all(format!("{name}: {message}\n").as_bytes());
    }

    pub(crate) fn dropped_notice(&self, dropped: &DroppedLines) -> Result<Document> {
        let mut details = Object::new();
        details.insert("lines", dropped.line_count as i64);
        details.insert("since", dropped.first_time.clone());
        details.insert("until", dropped.last_time.clone());
        let message =
            format!("{} lines were dropped, because the buffer was full", dropped.line_count);
        self.notice(dropped.first_time.clone(), &message, "dropped", details)
    }

    pub(crate) fn refused_notice(&self, line: &Document, reason: &str) -> Result<Document> {
        let mut text = line.to_json();
        text.truncate(text.floor_char_boundary(REFUSED_TEXT_BYTES_MAX));
        let details = Object::from_iter([("reason", reason), ("line", &*text)]);
        self.notice(line_time(line)?, "the collection refused a line", "refused", details)
    }

    fn notice(
        &self,
        time: Value,
        message: &str,
        details_field: &str,
        details: Object,
    ) -> Result<Document> {
        let (field_names, level) = match self.logger {
            LoggerKind::Python => (["message", "logger", "host", "process"], Value::from("ERROR")),
            LoggerKind::Pino => (["msg", "name", "hostname", "pid"], Value::Int(PINO_ERROR_LEVEL)),
        };
        let process_id = Value::Int(std::process::id().into());
        let values = [message.into(), "blockdb".into(), self.host_name.as_str().into(), process_id];
        let mut fields: Object = field_names.into_iter().zip(values).collect();
        fields.insert("time", time);
        fields.insert("level", level);
        fields.insert(details_field, details);
        Document::from_value(&fields)
    }
}
