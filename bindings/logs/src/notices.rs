//! Reports about lines that were not stored as they are: documents in the log, and messages on the standard error.

use std::io::{ErrorKind, Write};
use std::time::Duration;

use blockdb::{Document, Object, Result, Value};

use crate::LogTarget;
use crate::lenient_json::escape_invalid_bytes;

/// The text of a refused line is cut at this size, so that its notice fits into a document.
const REFUSED_TEXT_BYTES_MAX: usize = 8 << 20;
/// pino's number of the level `error`.
const PINO_ERROR_LEVEL: i64 = 50;
/// The pause while the pipe of the standard error is full.
const FULL_PIPE_DELAY: Duration = Duration::from_millis(1);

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

/// The fields of the document that is stored instead of a refused line.
pub fn substitute_fields(line: &[u8], reason: &str) -> Object {
    let beginning = &line[..line.len().min(REFUSED_TEXT_BYTES_MAX + 1)];
    let mut text = escape_invalid_bytes(beginning, r"\x");
    let mut fields = Object::new();
    if text.len() > REFUSED_TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(REFUSED_TEXT_BYTES_MAX));
        fields.insert("truncated", true);
    }
    fields.insert("refused", Object::from_iter([("reason", reason), ("line", &*text)]));
    fields
}

/// Prints a line on the standard error. Node makes its pipes non-blocking, so `write_all` would stop at a full one.
pub fn print_line(text: &str) {
    let line = format!("{text}\n");
    let mut rest = line.as_bytes();
    let mut stderr = std::io::stderr().lock();
    while !rest.is_empty() {
        match stderr.write(rest).map_err(|error| error.kind()) {
            Ok(length @ 1..) => rest = &rest[length..],
            Err(ErrorKind::Interrupted) => {}
            #[allow(clippy::disallowed_methods, reason = "no simulation has a standard error")]
            Err(ErrorKind::WouldBlock) => std::thread::sleep(FULL_PIPE_DELAY),
            // Without a standard error, there is no other place for the line.
            Ok(0) | Err(_) => return,
        }
    }
}

impl LogTarget {
    pub(crate) fn warn(&self, message: &str) {
        let name = match self.logger {
            LoggerKind::Python => "blockdb.logging",
            LoggerKind::Pino => "blockdb/pino",
        };
        print_line(&format!("{name}: {message}"));
    }

    pub(crate) fn dropped_notice(&self, dropped: &DroppedLines) -> Result<Document> {
        let mut details = Object::new();
        details.insert("lines", dropped.line_count as i64);
        details.insert("since", dropped.first_time.clone());
        details.insert("until", dropped.last_time.clone());
        let message =
            format!("{} lines were dropped, because the buffer was full", dropped.line_count);
        self.notice(dropped.first_time.clone(), &message, Object::from_iter([("dropped", details)]))
    }

    pub(crate) fn refused_notice(&self, line: &Document, reason: &str) -> Result<Document> {
        let fields = substitute_fields(line.to_json().as_bytes(), reason);
        self.notice(line_time(line)?, "the collection refused a line", fields)
    }

    /// Adds the fields of a line of the logger to `fields`.
    fn notice(&self, time: Value, message: &str, mut fields: Object) -> Result<Document> {
        let (field_names, level) = match self.logger {
            LoggerKind::Python => (["message", "logger", "host", "process"], Value::from("ERROR")),
            LoggerKind::Pino => (["msg", "name", "hostname", "pid"], Value::Int(PINO_ERROR_LEVEL)),
        };
        let process_id = Value::Int(std::process::id().into());
        let values = [message.into(), "blockdb".into(), self.host_name.as_str().into(), process_id];
        fields.extend(field_names.into_iter().zip(values));
        fields.insert("time", time);
        fields.insert("level", level);
        Document::from_value(&fields)
    }
}
