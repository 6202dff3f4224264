//! What the caller learns while an import or an export runs, and how the caller stops it.

use std::collections::HashSet;
use std::fmt::{self, Debug};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use blockdb::unstable::system::Host;
use blockdb::{Code, Error, Reason, Result, Warning};
use serde::Serialize;

/// Maximum number of notes, and of rejected lines, that are added to the message of an error.
const ERROR_NOTES_MAX: usize = 10;

/// Callbacks of an import or an export. By default they do nothing. They must return quickly, and [`Observer::reading`] is
/// called on another thread than the others.
///
/// An [`AtomicBool`] is an observer that cancels the call when it is set.
pub trait Observer: Debug + Send + Sync {
    /// Receives a sentence about a guess, a conversion or something that was left out. Each comes once.
    fn note(&self, _sentence: &str) {}

    /// Receives a warning of the engine, such as that a history does not cover the exported time. By default, its message
    /// goes to [`Observer::note`].
    fn warning(&self, warning: &Warning) {
        self.note(&warning.message);
    }

    /// Receives each of the first 100 lines that an import rejects.
    fn rejected(&self, _line: &RejectedLine) {}

    /// Receives the progress of an import after each read from its input.
    fn reading(&self, _progress: Progress) {}

    /// With [`ImportOptions::acks`](crate::ImportOptions::acks), receives the number of the last line of each batch when
    /// the batch is durable. An error ends the import.
    fn committed(&self, _line: u64) -> Result<()> {
        Ok(())
    }

    /// Receives the number of records that an export has written, after every 1,000.
    fn on_records_exported(&self, _records: u64) {}

    /// Whether to end the call with `unavailable`. An import ends after its current batch.
    fn is_cancelled(&self) -> bool {
        false
    }
}

impl Observer for AtomicBool {
    fn is_cancelled(&self) -> bool {
        self.load(Ordering::Relaxed)
    }
}

/// How far an import has read. Compressed files count with their size on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Progress {
    /// Bytes that were read.
    pub bytes: u64,
    /// Bytes of all files. 0 if the length is unknown, as for a pipe.
    pub bytes_total: u64,
    /// Number of the current file, from 1.
    pub file: usize,
    /// Number of files.
    pub files: usize,
}

/// A document, a row or a whole file that an import has rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct RejectedLine {
    /// The file. `None` if the caller has named a single one.
    pub file: Option<String>,
    /// The line in which the document begins, from 1. `None` if the whole file is rejected.
    pub line: Option<u64>,
    /// The error code.
    pub code: Code,
    /// The reason of the error, if it has one.
    pub reason: Option<Reason>,
    /// The error message.
    pub detail: String,
}

impl fmt::Display for RejectedLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.file, self.line) {
            (None, line) => write!(f, "line {}", line.unwrap_or_default()),
            (Some(file), None) => f.write_str(file),
            (Some(file), Some(line)) => write!(f, "{file}, line {line}"),
        }?;
        write!(f, ": {}: {}", self.code, self.detail)
    }
}

/// Passes the messages of one call to its observer, and keeps them for the report. Clones share them.
#[derive(Clone, Debug)]
pub struct MessageSink {
    pub observer: Arc<dyn Observer>,
    collected: Arc<Mutex<CollectedMessages>>,
    started_us: u64,
    host: Host,
}

#[derive(Debug, Default)]
struct CollectedMessages {
    notes: Vec<String>,
    seen_notes: HashSet<String>,
    rejected_lines: Vec<RejectedLine>,
}

impl MessageSink {
    /// Begins a call.
    pub fn new(observer: Option<Arc<dyn Observer>>) -> Self {
        let observer = observer.unwrap_or_else(|| Arc::new(AtomicBool::new(false)));
        let host = Host::real();
        MessageSink {
            observer,
            collected: Arc::default(),
            started_us: host.clock.monotonic_us(),
            host,
        }
    }

    /// Reports a note, unless it was reported before.
    pub fn note(&self, sentence: &str) {
        if self.keep_if_new(sentence) {
            self.observer.note(sentence);
        }
    }

    /// Reports a warning of the engine, unless it was reported before. The report lists its message as a note.
    pub fn warn(&self, warning: &Warning) {
        if self.keep_if_new(&warning.message) {
            self.observer.warning(warning);
        }
    }

    /// Adds a sentence to the notes. Returns false if they have it already.
    fn keep_if_new(&self, sentence: &str) -> bool {
        let mut collected = self.lock();
        let is_new = collected.seen_notes.insert(sentence.to_owned());
        if is_new {
            collected.notes.push(sentence.to_owned());
        }
        is_new
    }

    /// Reports a rejected line.
    pub fn reject(&self, line: RejectedLine) {
        self.observer.rejected(&line);
        self.lock().rejected_lines.push(line);
    }

    /// The notes so far.
    pub fn notes(&self) -> Vec<String> {
        self.lock().notes.clone()
    }

    /// The rejected lines so far.
    pub fn rejected_lines(&self) -> Vec<RejectedLine> {
        self.lock().rejected_lines.clone()
    }

    /// Seconds since the call began, to the millisecond.
    pub fn elapsed_seconds(&self) -> f64 {
        ((self.host.clock.monotonic_us() - self.started_us) / 1000) as f64 / 1000.0
    }

    /// Adds the first messages to the error that has ended the call, because its caller gets no report.
    pub fn attach_to_error(&self, mut error: Error) -> Error {
        let collected = self.lock();
        for line in collected.rejected_lines.iter().take(ERROR_NOTES_MAX) {
            error = error.note(format!("rejected: {line}"));
        }
        for sentence in collected.notes.iter().take(ERROR_NOTES_MAX) {
            error = error.note(format!("note: {sentence}"));
        }
        match collected.notes.len().saturating_sub(ERROR_NOTES_MAX) {
            0 => error,
            more => error.note(format!("{more} more notes are left out")),
        }
    }

    fn lock(&self) -> MutexGuard<'_, CollectedMessages> {
        self.collected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
