//! What an import prints while it runs: notes, rejected lines and a progress bar on stderr, and acknowledgements on stdout.

use std::io::{ErrorKind, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use blockdb::{Error, Result};
use blockdb_transfer::{Observer, Progress, RejectedLine};
use indicatif::ProgressBar;
use serde_json::{Map, Value};

use crate::interrupt;
use crate::output::{OutputFormat, escape_control_chars, print_note, progress_bar};

/// A process has one handler of Ctrl-C, also if it repeats its import after a question.
static INTERRUPTED: OnceLock<Arc<AtomicBool>> = OnceLock::new();

/// The observer of the command's import.
#[derive(Debug)]
pub struct ImportConsole {
    format: OutputFormat,
    /// It is made at the first read, and only visible on a terminal.
    bar: OnceLock<ProgressBar>,
}

impl ImportConsole {
    pub fn new(format: OutputFormat) -> Self {
        ImportConsole { format, bar: OnceLock::new() }
    }

    /// From now on, Ctrl-C cancels the import instead of ending the process.
    pub fn watch_interrupts(&self) -> Result<()> {
        if INTERRUPTED.get().is_none() {
            let flag = interrupt::install_handler()?;
            INTERRUPTED.get_or_init(|| flag);
        }
        Ok(())
    }

    /// Removes the progress bar.
    pub fn clear_progress_bar(&self) {
        self.bar.get_or_init(ProgressBar::hidden).finish_and_clear();
    }

    /// Hides the progress bar while `print` runs.
    fn with_bar_suspended(&self, print: impl FnOnce()) {
        match self.bar.get() {
            Some(bar) => bar.suspend(print),
            None => print(),
        }
    }
}

impl Observer for ImportConsole {
    fn note(&self, sentence: &str) {
        self.with_bar_suspended(|| print_note(self.format, sentence));
    }

    fn rejected(&self, line: &RejectedLine) {
        let text = match self.format {
            OutputFormat::Json => to_json(line).to_string(),
            OutputFormat::Table => escape_control_chars(&line.to_string()),
        };
        // If stderr cannot be written, the line is still counted, and the exit status reports the failure.
        self.with_bar_suspended(|| drop(writeln!(std::io::stderr(), "{text}")));
    }

    fn reading(&self, progress: Progress) {
        let bar = self.bar.get_or_init(|| {
            let template = match progress.bytes_total {
                0 => "{spinner} {bytes} read, {bytes_per_sec}",
                _ => "{bar:30} {bytes} of {total_bytes} read, {bytes_per_sec}, {eta} left{msg}",
            };
            progress_bar(progress.bytes_total, template)
        });
        if progress.files > 1 {
            bar.set_message(format!(", file {} of {}", progress.file, progress.files));
        }
        bar.set_position(progress.bytes);
    }

    /// Prints the number immediately. If the reader has closed the pipe, the import continues.
    fn committed(&self, line: u64) -> Result<()> {
        let mut stdout = std::io::stdout().lock();
        match writeln!(stdout, "{line}").and_then(|()| stdout.flush()) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => {
                Err(Error::storage("write", Path::new("standard output"), error))
            }
            _ => Ok(()),
        }
    }

    fn is_cancelled(&self) -> bool {
        INTERRUPTED.get().is_some_and(|flag| flag.load(Ordering::Relaxed))
    }
}

fn to_json(rejected: &RejectedLine) -> Value {
    let mut object = Map::new();
    if let Some(file) = &rejected.file {
        object.insert("file".to_owned(), file.as_str().into());
    }
    if let Some(line) = rejected.line {
        object.insert("line".to_owned(), line.into());
    }
    object.insert("code".to_owned(), rejected.code.as_str().into());
    if let Some(reason) = rejected.reason {
        object.insert("reason".to_owned(), reason.as_str().into());
    }
    object.insert("detail".to_owned(), rejected.detail.as_str().into());
    Value::Object(object)
}
