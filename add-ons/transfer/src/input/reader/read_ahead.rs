//! Parses the lines or rows in the reader's buffer on several threads, before the reader reaches them.
//!
//! Workers keep only what they could parse. The reader handles everything else itself, in order: empty rows, headers and all
//! errors. No further input is read for the workers. So results, line numbers and messages are those of a reader without
//! workers, and a pipe's documents are not delayed.

use std::collections::VecDeque;
use std::ops::Range;

use blockdb::unstable::system::Workers;
use blockdb::{Document, Result};
use memchr::memchr_iter;

use super::{DocumentReader, strip_trailing_comma};
use crate::event_time::TimeDerivation;
use crate::input::table::{RowEncoder, TableSample};

/// The text that is parsed at a time. This bounds the memory of the results.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// The first rows are encoded before the import has decided, and may have to be converted again. So few are read ahead.
const EARLY_LINES: u64 = 3000;
const EARLY_CHUNK_BYTES_MAX: usize = 64 << 10;
/// The lines or rows of one task.
const TASK_LINES: usize = 128;
/// Parsing so much text takes several times as long as the start of a thread.
const WORKER_BYTES_MIN: usize = 32 << 10;

/// The results for the next lines or rows of one input.
pub struct ReadAhead<T> {
    workers: Workers,
    /// A copy of the lines of JSON that were parsed last.
    chunk: Vec<u8>,
    /// In the order of the input.
    parsed: VecDeque<ParsedLine<T>>,
    /// The first line that the workers have not seen.
    first_unseen_line: u64,
}

/// The result for a line or row.
struct ParsedLine<T> {
    /// The line in which it begins.
    line: u64,
    /// Its place in the text that the workers have got. That of a row includes the line end.
    byte_range: Range<usize>,
    result: T,
}

impl<T: Send> ReadAhead<T> {
    /// For an input of which nothing was parsed yet.
    pub fn new(workers: Workers) -> Self {
        ReadAhead { workers, chunk: Vec::new(), parsed: VecDeque::new(), first_unseen_line: 0 }
    }

    /// Reads the next row of a table without JSON in between, and returns its line and the result of `finish`. Returns `None`
    /// and consumes nothing if [`DocumentReader::next`] has to read the row.
    pub fn next_row(
        &mut self,
        input: &mut DocumentReader,
        derived_time: Option<&TimeDerivation>,
        finish: impl Fn(Document) -> Option<T> + Sync,
    ) -> Result<Option<(u64, T)>> {
        let Some(table) = input.table.as_deref() else { return Ok(None) };
        let dialect = table.dialect();
        if self.needs_next_chunk(input) {
            let text = unread_chunk(input);
            let mut start = 0;
            let rows = TableSample { text, is_whole_table: false, first_line: input.current_line }
                .rows(dialect);
            let rows: Vec<_> =
                rows.map(|row| (std::mem::replace(&mut start, row.next_offset), row)).collect();
            self.first_unseen_line =
                rows.last().map_or(input.current_line, |(_, row)| row.line) + 1;
            let tasks: Vec<_> = rows.chunks(TASK_LINES).collect();
            let encode = |encoder: &mut Option<RowEncoder<'_>>, task: usize| {
                let rows = tasks[task].iter().filter(|(_, row)| row.quote_error.is_none());
                let mut parsed = Vec::with_capacity(TASK_LINES);
                parsed.extend(rows.filter_map(|(start, row)| {
                    let result = finish(encoder.as_mut()?.encode(row.text)?)?;
                    Some(ParsedLine { line: row.line, byte_range: *start..row.next_offset, result })
                }));
                Ok(parsed)
            };
            let workers = self.workers.at_most(text.len() / WORKER_BYTES_MIN);
            // Each worker creates one encoder, and uses it for all of its tasks.
            let parsed =
                workers.map_with(tasks.len(), || RowEncoder::new(table, derived_time), encode)?;
            self.parsed.extend(parsed.into_iter().flatten());
        }
        let Some(row) = self.parsed.pop_front_if(|row| row.line == input.current_line) else {
            return Ok(None);
        };
        let length = row.byte_range.len();
        input.consume(length, dialect.count_lines(&input.buffer[input.unread_offset..][..length]));
        Ok(Some((row.line, row.result)))
    }

    /// Lets the workers call `parse` for the next lines of JSON, unless they have done so. [`ReadAhead::take`] returns the results.
    pub fn parse_lines(
        &mut self,
        input: &DocumentReader,
        parse: impl Fn(&[u8]) -> Option<T> + Sync,
    ) -> Result<()> {
        let is_line_delimited = input.is_line_delimited == Some(true) && !input.is_within_line;
        if !is_line_delimited || !self.needs_next_chunk(input) {
            return Ok(());
        }
        let text = unread_chunk(input);
        let mut start = 0;
        let lines = memchr_iter(b'\n', text).map(|end| std::mem::replace(&mut start, end + 1)..end);
        let lines: Vec<(u64, Range<usize>)> = (input.current_line..).zip(lines).collect();
        self.first_unseen_line = input.current_line + lines.len().max(1) as u64;
        let workers = self.workers.at_most(text.len() / WORKER_BYTES_MIN);
        if workers.count() == 1 || lines.len() <= TASK_LINES {
            return Ok(());
        }
        text.clone_into(&mut self.chunk);
        let parsed = workers.map_owned(lines.chunks(TASK_LINES), |lines| {
            let mut parsed = Vec::with_capacity(lines.len());
            parsed.extend(lines.iter().filter_map(|(line, bytes)| {
                let result = parse(object_in(&text[bytes.clone()])?)?;
                Some(ParsedLine { line: *line, byte_range: bytes.clone(), result })
            }));
            Ok(parsed)
        })?;
        self.parsed.extend(parsed.into_iter().flatten());
        Ok(())
    }

    /// The result of [`ReadAhead::parse_lines`] for the next line, if that line has exactly this text.
    pub fn take(&mut self, text: &[u8]) -> Option<T> {
        let chunk = &self.chunk;
        let has_text = |line: &mut ParsedLine<T>| {
            chunk.get(line.byte_range.clone()).and_then(object_in) == Some(text)
        };
        self.parsed.pop_front_if(has_text).map(|line| line.result)
    }

    /// Drops the results that `input` has passed. Returns whether it has passed all lines that the workers have seen.
    fn needs_next_chunk(&mut self, input: &DocumentReader) -> bool {
        while self.parsed.pop_front_if(|parsed| parsed.line < input.current_line).is_some() {}
        self.first_unseen_line <= input.current_line
    }
}

/// The beginning of the unread text. No line of it exceeds the limit for a document.
fn unread_chunk(input: &DocumentReader) -> &[u8] {
    let text = &input.buffer[input.unread_offset..];
    let bytes_max = if input.table.is_some() && input.current_line < EARLY_LINES {
        EARLY_CHUNK_BYTES_MAX
    } else {
        CHUNK_BYTES_MAX
    };
    &text[..text.len().min(bytes_max).min(input.text_bytes_max)]
}

/// The text of a line that looks like one whole object.
fn object_in(line: &[u8]) -> Option<&[u8]> {
    let text = strip_trailing_comma(line).trim_ascii_start();
    (text.starts_with(b"{") && text.ends_with(b"}")).then_some(text)
}
