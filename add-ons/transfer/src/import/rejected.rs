//! Reports rejected lines of an import with line number and reason. The number of messages is limited, so that the
//! first ones remain visible.

use std::fmt;
use std::sync::Arc;

use blockdb::{Code, Reason};

use crate::RejectedLine;
use crate::observer::MessageSink;

/// Maximum number of rejected lines that are reported individually.
pub const REPORTED_REJECTIONS_MAX: u64 = 100;

/// A line of an input. Lines are ordered as they are read.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct InputLine {
    /// Position of the file among the inputs.
    pub file_index: usize,
    /// The name of the file. `None` if there is only one input.
    pub name: Option<Arc<str>>,
    /// Line number, from 1. 0 means the whole file.
    pub number: u64,
}

impl InputLine {
    /// Describes the lines from this one to `last`.
    pub fn describe_range_to(&self, last: &InputLine) -> String {
        match &self.name {
            _ if self.file_index != last.file_index => format!("{self} to {last}"),
            _ if self.number == last.number => self.to_string(),
            None => format!("lines {} to {}", self.number, last.number),
            Some(name) => format!("{name}, lines {} to {}", self.number, last.number),
        }
    }
}

impl fmt::Display for InputLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.name, self.number) {
            (None, number) => write!(f, "line {number}"),
            (Some(name), 0) => f.write_str(name),
            (Some(name), number) => write!(f, "{name}, line {number}"),
        }
    }
}

/// A rejected line and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    pub line: InputLine,
    pub code: Code,
    pub reason: Option<Reason>,
    pub detail: String,
}

impl Rejection {
    pub fn new(line: InputLine, error: &blockdb::Error) -> Self {
        Rejection {
            line,
            code: error.code(),
            reason: error.reason(),
            detail: error.detail().to_owned(),
        }
    }

    /// The error of an import that stops at this line.
    pub fn to_error(&self) -> blockdb::Error {
        blockdb::Error::new(self.code, &self.detail)
            .with_reason(self.reason)
            .with_context(&self.line)
    }
}

/// Counts rejected lines and reports them.
pub struct RejectionReporter {
    messages: MessageSink,
    count: u64,
    reported_count: u64,
}

impl RejectionReporter {
    /// Creates an empty counter.
    pub fn new(messages: MessageSink) -> Self {
        RejectionReporter { messages, count: 0, reported_count: 0 }
    }

    /// Reports a note about the input, unless it was reported before.
    pub fn note(&mut self, sentence: &str) {
        self.messages.note(sentence);
    }

    /// Number of rejected lines so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Reports rejected lines. `count` is their total number; `rejections` contains those with details.
    pub fn report(&mut self, mut rejections: Vec<Rejection>, count: u64) {
        self.count += count;
        rejections.sort_by(|one, next| one.line.cmp(&next.line));
        let remaining_slots = REPORTED_REJECTIONS_MAX.saturating_sub(self.reported_count) as usize;
        rejections.truncate(remaining_slots);
        self.reported_count += rejections.len() as u64;
        for Rejection { line, code, reason, detail } in rejections {
            let file = line.name.as_deref().map(str::to_owned);
            let line = Some(line.number).filter(|number| *number > 0);
            self.messages.reject(RejectedLine { file, line, code, reason, detail });
        }
    }

    /// Reports the total number, if some lines were not reported individually.
    pub fn finish(&self) {
        let count = self.count;
        let reported_count = self.reported_count;
        if count > reported_count {
            self.messages.note(&format!(
                "{count} lines were rejected, of which {reported_count} are listed here"
            ));
        }
    }
}

/// Whether an error concerns a single item, so that the import can continue with the others.
pub fn is_item_error(code: Code) -> bool {
    matches!(
        code,
        Code::InvalidArgument
            | Code::DuplicateKey
            | Code::TooLarge
            | Code::SchemaViolation
            | Code::PreconditionFailed
            | Code::Unsupported
    )
}
