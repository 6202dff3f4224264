//! Reports about lines that were not stored as they are: documents in the log, and messages on the standard error.

use std::io::Write;

use blockdb::{Document, Object, Result, Value};

use crate::LogTarget;

/// The text of a refused line is cut at this size, so that its notice fits into a document.
const TEXT_BYTES_MAX: usize = 8 << 20;
/// pino's number of the level `error`.
const PINO_ERROR: i64 = 50;

/// A logger. Notices have the fields of its lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logger {
    /// Python's `logging`.
    Python,
    /// pino, for Node.
    Pino,
}

/// Lines that were dropped one after the other.
#[derive(Debug)]
pub struct Dropped {
    pub lines: u64,
    /// The time of the first one.
    pub since: Value,
    /// The time of the last one.
    pub until: Value,
}

/// The field `time` of a line.
pub fn time_of(line: &Document) -> Result<Value> {
    Ok(line.get("time")?.unwrap_or(Value::Null))
}

impl LogTarget {
    pub(crate) fn warn(&self, message: &str) {
        let name = match self.logger {
            Logger::Python => "blockdb.logging",
            Logger::Pino => "blockdb/pino",
        };
        // Without a standard error, there is no other place for the message.
        let _ = std::io::stderr().write_all(format!("{name}: {message}\n").as_bytes());
    }

    pub(crate) fn dropped_notice(&self, dropped: &Dropped) -> Result<Document> {
        let mut details = Object::new();
        details.insert("lines", dropped.lines as i64);
        details.insert("since", dropped.since.clone());
        details.insert("until", dropped.until.clone());
        let message = format!("{} lines were dropped, because the buffer was full", dropped.lines);
        self.notice(dropped.since.clone(), &message, "dropped", details)
    }

    pub(crate) fn refused_notice(&self, line: &Document, reason: &str) -> Result<Document> {
        let mut text = line.to_json();
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        let details = Object::from_iter([("reason", reason), ("line", &*text)]);
        self.notice(time_of(line)?, "the collection refused a line", "refused", details)
    }

    fn notice(&self, time: Value, message: &str, name: &str, details: Object) -> Result<Document> {
        let (names, level) = match self.logger {
            Logger::Python => (["message", "logger", "host", "process"], Value::from("ERROR")),
            Logger::Pino => (["msg", "name", "hostname", "pid"], Value::Int(PINO_ERROR)),
        };
        let process = Value::Int(std::process::id().into());
        let values = [message.into(), "blockdb".into(), self.host.as_str().into(), process];
        let mut fields: Object = names.into_iter().zip(values).collect();
        fields.insert("time", time);
        fields.insert("level", level);
        fields.insert(name, details);
        Document::from_value(&fields)
    }
}
