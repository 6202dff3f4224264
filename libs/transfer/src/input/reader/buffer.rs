//! The buffer of the reader: fills it, converts code pages, and counts the lines that are consumed.

use std::io::{BufRead, BufReader, Cursor, ErrorKind, Read};

use blockdb::hosting::text::strip_bom;
use blockdb::{Error, Result};

use super::Documents;
use super::nesting::Nesting;
use crate::input::encoding::Transcoder;
use crate::input::{READ_BYTES, code_page};

/// Capacity that the buffer keeps after a long document.
const BUFFER_BYTES_KEPT: usize = 4 << 20;

impl Documents {
    /// At least `length` bytes of the unread text, unless it ends or cannot be read. Also returns whether no more follow.
    pub(in crate::input) fn unread(&mut self, length: usize) -> (&[u8], bool) {
        while self.buffer.len() - self.start < length && matches!(self.fill(), Ok(true)) {}
        let text = &self.buffer[self.start..];
        (text, text.len() < length)
    }

    /// Leaves out `length` bytes of the unread text.
    pub(in crate::input) fn skip(&mut self, length: usize) {
        self.start += length;
    }

    /// The length of the line at `start` without the line end. Returns `None` if the line exceeds the maximum length
    /// of a document.
    pub(super) fn line_length(&mut self) -> Result<Option<usize>> {
        let mut searched = 0;
        loop {
            let rest = &self.buffer[self.start..];
            if let Some(found) = memchr::memchr(b'\n', &rest[searched..]) {
                return Ok(Some(searched + found).filter(|length| *length <= self.text_bytes_max));
            }
            searched = rest.len();
            if searched > self.text_bytes_max {
                return Ok(None);
            }
            if !self.fill()? {
                return Ok(Some(searched));
            }
        }
    }

    /// Reads until the unread text has the length `wanted`, or until it contains the end of the value at `start`. Returns
    /// false if there is no more input.
    pub(super) fn fill_to(&mut self, wanted: usize) -> Result<bool> {
        let mut nesting = Nesting::default();
        let mut followed = self.buffer.len() - self.start;
        let is_open = nesting.end_in(&self.buffer[self.start..]).is_none();
        let mut has_read = false;
        while self.fill()? {
            has_read = true;
            let text = &self.buffer[self.start..];
            let has_end = is_open && nesting.end_in(&text[followed..]).is_some();
            if has_end || text.len() >= wanted {
                break;
            }
            followed = text.len();
        }
        Ok(has_read)
    }

    /// Consumes a line of this length and its line end.
    pub(super) fn take_line(&mut self, length: usize) {
        let has_end = self.start + length < self.buffer.len();
        self.start += length + usize::from(has_end);
        self.line += u64::from(has_end);
        self.is_within_line = false;
    }

    /// Consumes a text that ends within a line.
    pub(super) fn take(&mut self, length: usize) {
        let text = &self.buffer[self.start..self.start + length];
        self.line += memchr::memchr_iter(b'\n', text).count() as u64;
        self.start += length;
        self.is_within_line = true;
    }

    /// Reads more input into the buffer. Returns false at the end.
    pub(super) fn fill(&mut self) -> Result<bool> {
        if self.has_ended {
            return Ok(false);
        }
        self.buffer.drain(..self.start);
        self.start = 0;
        if self.buffer.len() < READ_BYTES {
            self.buffer.shrink_to(BUFFER_BYTES_KEPT);
        }
        let length = self.buffer.len();
        let read = loop {
            match self.source.fill_buf() {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(bytes) => {
                    self.buffer.extend_from_slice(bytes);
                    break Ok(bytes.len());
                }
                Err(error) => break Err(error),
            }
        };
        let read = read.map_err(|error| {
            let operation = match self.line {
                1 => "reading the first line".to_owned(),
                line => format!("reading on after line {}", line - 1),
            };
            Error::storage(&operation, &self.name, error)
        })?;
        self.source.consume(read);
        self.has_ended = read == 0;
        let is_beginning = self.has_lines.is_none() && length < READ_BYTES;
        if is_beginning
            && matches!(strip_bom(&self.buffer).trim_ascii_start().first(), Some(b'{' | b'['))
        {
            self.detect_code_page(true)?;
        }
        Ok(read > 0)
    }

    /// Converts the unread text and the rest of the input, if they are in a code page.
    pub(super) fn detect_code_page(&mut self, is_json: bool) -> Result<()> {
        if self.is_declared {
            return Ok(());
        }
        let text = &self.buffer[self.start..];
        let Some(encoding) = code_page::detect(text, is_json, self.has_ended, &self.table_options)?
        else {
            return Ok(());
        };
        self.notes.push(format!("the input is not UTF-8, and is read as {}", encoding.name()));
        let unread = self.buffer.split_off(self.start);
        let length = unread.len();
        let rest = std::mem::replace(&mut self.source, Box::new(std::io::empty()));
        let converted = Transcoder::new(Cursor::new(unread).chain(rest), encoding);
        self.source = Box::new(BufReader::with_capacity(READ_BYTES, converted));
        self.encoding = encoding;
        self.is_declared = true;
        // Callers keep offsets into the unread text, so it must not become shorter.
        let had_ended = std::mem::take(&mut self.has_ended);
        while (had_ended || self.buffer.len() - self.start < length) && self.fill()? {}
        Ok(())
    }
}
