//! Reports rejected lines of an import with line number and reason. The number of messages is limited, so that the
//! first ones remain visible.

use std::collections::HashSet;
use std::fmt;
use std::io::Write;
use std::sync::Arc;

use blockdb::Code;
use indicatif::ProgressBar;
use serde_json::{Map, Value};

use crate::output::{Format, note, printable};

/// Maximum number of rejected lines that are reported individually.
pub const TOLD_MAX: u64 = 100;

/// A line of an input. Lines are ordered as they are read.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct InputLine {
    /// Position of the file among the inputs.
    pub file: usize,
    /// The name of the file. `None` if there is only one input.
    pub name: Option<Arc<str>>,
    /// Line number, from 1. 0 means the whole file.
    pub number: u64,
}

impl InputLine {
    /// Describes the lines from this one to `last`.
    pub fn to(&self, last: &InputLine) -> String {
        match &self.name {
            _ if self.file != last.file => format!("{self} to {last}"),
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
    pub detail: String,
}

impl Rejection {
    pub fn new(line: InputLine, error: &blockdb::Error) -> Self {
        Rejection { line, code: error.code(), detail: error.detail().to_owned() }
    }
}

/// Counts rejected lines and reports them.
pub struct Rejected {
    format: Format,
    progress: ProgressBar,
    count: u64,
    told: u64,
    /// Notes that were printed.
    notes: HashSet<String>,
}

impl Rejected {
    /// Creates an empty counter. `progress` is hidden while a message is printed.
    pub fn new(format: Format, progress: ProgressBar) -> Self {
        Rejected { format, progress, count: 0, told: 0, notes: HashSet::new() }
    }

    /// Prints a note about the input, unless it was printed before.
    pub fn note(&mut self, sentence: &str) {
        if self.notes.insert(sentence.to_owned()) {
            self.progress.suspend(|| note(self.format, sentence));
        }
    }

    /// Number of rejected lines so far.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Reports rejected lines. `count` is their total number; `known` contains those with details.
    pub fn tell(&mut self, mut known: Vec<Rejection>, count: u64) {
        self.count += count;
        known.sort_by(|one, next| one.line.cmp(&next.line));
        let room = TOLD_MAX.saturating_sub(self.told) as usize;
        known.truncate(room);
        if known.is_empty() {
            return;
        }
        self.told += known.len() as u64;
        let format = self.format;
        self.progress.suspend(|| known.iter().for_each(|rejection| tell_one(format, rejection)));
    }

    /// Prints the total number, if some lines were not reported individually.
    pub fn finish(&self) {
        if self.count > self.told {
            let sentence = format!(
                "{} lines were rejected, of which {} are listed here",
                self.count, self.told
            );
            note(self.format, &sentence);
        }
    }
}

fn tell_one(format: Format, rejection: &Rejection) {
    let Rejection { line, code, detail } = rejection;
    let mut stderr = std::io::stderr().lock();
    // If stderr cannot be written, the line is still counted, and the exit status reports the failure.
    let _ = match format {
        Format::Json => writeln!(stderr, "{}", to_json(rejection)),
        Format::Table => {
            let sentence = format!("{line}: {}: {detail}", code.as_str());
            writeln!(stderr, "{}", printable(&sentence))
        }
    };
}

fn to_json(rejection: &Rejection) -> Value {
    let mut object = Map::new();
    if let Some(name) = &rejection.line.name {
        object.insert("file".to_owned(), (&**name).into());
    }
    if rejection.line.number > 0 {
        object.insert("line".to_owned(), rejection.line.number.into());
    }
    object.insert("code".to_owned(), rejection.code.as_str().into());
    object.insert("detail".to_owned(), (&*rejection.detail).into());
    Value::Object(object)
}

/// Whether an error concerns a single item, so that the import can continue with the others.
pub fn is_about_item(code: Code) -> bool {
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
