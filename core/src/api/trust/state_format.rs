//! The text format of state files and evidence files, see `docs/internals/format/state.md`: a header line, the notes
//! byte for byte, and an end line. A line before each note contains the number of its lines.
//!
//! The parser is strict, so that a truncated or changed file is not mistaken for one that never contained a
//! log. It checks only this format. The signatures of the notes are verified elsewhere.

use std::path::Path;

use crate::error::{Code, Error, Result};
use crate::limits::TRUST_ORIGINS_MAX;
use crate::proof::LogName;

/// The header line of a state file begins with this.
pub(super) const STATE_MAGIC: &str = "blockdb-state";
/// The header line of an evidence file begins with this.
pub(super) const EVIDENCE_MAGIC: &str = "blockdb-evidence";
/// The format version of both files.
const VERSION: u64 = 1;
/// The line before each note begins with this. The number of the note's lines follows.
const NOTE_PREFIX: &str = "checkpoint ";
/// The last line.
const END_LINE: &str = "end";

/// A note and its position in the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StoredNote<'a> {
    /// The line on which the note begins, counted from 1. The line before it contains the number of its
    /// lines.
    pub first_line_number: usize,
    /// The number of its lines.
    pub line_count: usize,
    /// The note's first line, which is the origin of its log.
    pub origin: &'a str,
    /// The text of the note.
    pub note: &'a str,
}

/// Formats a file with these notes.
pub(super) fn render<'a>(magic: &str, notes: impl Iterator<Item = &'a str>) -> String {
    let mut text = format!("{magic} {VERSION}\n");
    for note in notes {
        text.push_str(NOTE_PREFIX);
        text.push_str(&line_count(note).to_string());
        text.push('\n');
        text.push_str(note);
    }
    text.push_str(END_LINE);
    text.push('\n');
    text
}

/// Returns the size of a state file with these notes, in bytes.
pub(super) fn rendered_bytes<'a>(notes: impl Iterator<Item = &'a str>) -> u64 {
    let header_len = |note: &str| NOTE_PREFIX.len() + line_count(note).to_string().len() + 1;
    let notes_bytes: usize = notes.map(|note| header_len(note) + note.len()).sum();
    (render(STATE_MAGIC, std::iter::empty()).len() + notes_bytes) as u64
}

fn line_count(note: &str) -> usize {
    note.bytes().filter(|byte| *byte == b'\n').count()
}

/// Parses a state file. Its notes must be in ascending order of their origins.
pub(super) fn parse<'a>(bytes: &'a [u8], path: &Path) -> Result<Vec<StoredNote<'a>>> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let valid_len = error.valid_up_to();
        let line = 1 + bytes[..valid_len].iter().filter(|byte| **byte == b'\n').count();
        Error::corrupt(path, valid_len as u64, format!("line {line} is not UTF-8"))
    })?;
    let mut lines = StateLines { text, offset: 0, line_number: 0, line_start: 0, path };
    check_header(&mut lines)?;
    let mut notes: Vec<StoredNote<'a>> = Vec::new();
    loop {
        let line = lines.next_line("a line `end`")?;
        if line == END_LINE {
            break;
        }
        let Some(count) = line.strip_prefix(NOTE_PREFIX).and_then(parse_decimal) else {
            return Err(
                lines.corruption_error("expected `checkpoint` and a number of lines, or `end`")
            );
        };
        if notes.len() == TRUST_ORIGINS_MAX {
            let limit_name = format!("the number of logs in {}", path.display());
            let max = TRUST_ORIGINS_MAX as u64;
            return Err(Error::too_large(&limit_name, max + 1, max));
        }
        let stored = take_note(&mut lines, count)?;
        if notes.last().is_some_and(|last| last.origin >= stored.origin) {
            return Err(
                lines.corruption_error("the checkpoints are not in the order of their origins")
            );
        }
        notes.push(stored);
    }
    if lines.offset != text.len() {
        return Err(lines.corruption_error("unexpected text after the line `end`"));
    }
    Ok(notes)
}

/// Whether `text` begins like a state file.
pub fn is_state_file(text: &str) -> bool {
    text.strip_prefix(STATE_MAGIC).is_some_and(|rest| rest.starts_with(' '))
}

/// The note with which the owner of a state file compares the next checkpoint of `origin`: that of this log, or else that
/// of the newest log with its name. Its signature is not verified.
pub fn trusted_note_in_state_file(text: &str, path: &Path, origin: &str) -> Result<Option<String>> {
    let log = LogName::of(origin);
    let notes = parse(text.as_bytes(), path)?.into_iter();
    let notes = notes.filter(|stored| LogName::of(stored.origin).name == log.name);
    let trusted = notes.max_by_key(|it| (it.origin == origin, LogName::of(it.origin).number));
    Ok(trusted.map(|stored| stored.note.to_owned()))
}

/// The notes of a state file. Their signatures are not verified.
pub fn notes_in_state_file(bytes: &[u8], path: &Path) -> Result<Vec<String>> {
    Ok(parse(bytes, path)?.iter().map(|stored| stored.note.to_owned()).collect())
}

fn check_header(lines: &mut StateLines<'_, '_>) -> Result<()> {
    let header = lines.next_line("a header")?;
    let version = header.strip_prefix(STATE_MAGIC).and_then(|rest| rest.strip_prefix(' '));
    match version.and_then(parse_decimal) {
        Some(VERSION) => Ok(()),
        Some(newer) if newer > VERSION => Err(Error::new(
            Code::Unsupported,
            format!(
                "{} is a state file of version {newer}, this build supports version {VERSION}",
                lines.path.display()
            ),
        )),
        _ => {
            Err(lines
                .corruption_error(format!("not a state file; expected `{STATE_MAGIC} {VERSION}`")))
        }
    }
}

fn take_note<'a>(lines: &mut StateLines<'a, '_>, count: u64) -> Result<StoredNote<'a>> {
    let start = lines.offset;
    let line = lines.line_number + 1;
    let origin = match count {
        0 => return Err(lines.corruption_error("a checkpoint must have at least one line")),
        _ => lines.next_line("a checkpoint")?,
    };
    for _ in 1..count {
        lines.next_line("the rest of a checkpoint")?;
    }
    // Every line has at least one byte, so `count` fits.
    Ok(StoredNote {
        first_line_number: line,
        line_count: count as usize,
        origin,
        note: &lines.text[start..lines.offset],
    })
}

/// Parses a decimal number. Signs and leading zeros are not allowed.
fn parse_decimal(text: &str) -> Option<u64> {
    let number: u64 = text.parse().ok()?;
    (number.to_string() == text).then_some(number)
}

/// The lines of a file, with their numbers and offsets.
struct StateLines<'a, 'p> {
    text: &'a str,
    offset: usize,
    /// Number of the line that was read last, and the offset at which it begins.
    line_number: usize,
    line_start: usize,
    path: &'p Path,
}

impl<'a> StateLines<'a, '_> {
    fn next_line(&mut self, expected: &str) -> Result<&'a str> {
        self.line_number += 1;
        self.line_start = self.offset;
        let rest = &self.text[self.offset..];
        let Some(end) = rest.find('\n') else {
            return Err(self.corruption_error(match rest {
                "" => format!("the file ends, expected {expected}"),
                _ => "the line has no newline".to_owned(),
            }));
        };
        self.offset += end + 1;
        Ok(&rest[..end])
    }

    /// Returns the error `corrupt` for the line that was read last.
    fn corruption_error(&self, detail: impl AsRef<str>) -> Error {
        let detail = format!("line {}: {}", self.line_number, detail.as_ref());
        Error::corrupt(self.path, self.line_start as u64, detail)
    }
}
