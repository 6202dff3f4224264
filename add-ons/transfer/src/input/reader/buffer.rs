//! The buffer of the reader: fills it, converts code pages, and counts the lines that are consumed.

use std::io::{BufRead, BufReader, Cursor, ErrorKind, Read};

use blockdb::unstable::text::strip_bom;
use blockdb::{Error, Result};

use super::DocumentReader;
use super::bracket_tracker::BracketTracker;
use crate::input::encoding::Transcoder;
use crate::input::{READ_BUFFER_BYTES, code_page};

/// Capacity that the buffer keeps after a long document.
const RETAINED_BUFFER_BYTES: usize = 4 << 20;

impl DocumentReader {
    /// At least `length` bytes of the unread text, unless it ends or cannot be read. Also returns whether no more follow.
    pub(in crate::input) fn peek_unread(&mut self, length: usize) -> (&[u8], bool) {
        while self.buffer.len() - self.unread_offset < length
            && matches!(self.fill_buffer(), Ok(true))
        {}
        let text = &self.buffer[self.unread_offset..];
        (text, text.len() < length)
    }

    /// Leaves out `length` bytes of the unread text.
    pub(in crate::input) fn skip(&mut self, length: usize) {
        self.unread_offset += length;
    }

    /// The length of the line at `unread_offset` without the line end. Returns `None` if the line exceeds the
    /// maximum length of a document.
    pub(super) fn line_length(&mut self) -> Result<Option<usize>> {
        let mut searched = 0;
        loop {
            let rest = &self.buffer[self.unread_offset..];
            if let Some(found) = memchr::memchr(b'\n', &rest[searched..]) {
                return Ok(Some(searched + found).filter(|length| *length <= self.text_bytes_max));
            }
            searched = rest.len();
            if searched > self.text_bytes_max {
                return Ok(None);
            }
            if !self.fill_buffer()? {
                return Ok(Some(searched));
            }
        }
    }

    /// Reads until the unread text has the length `target_len`, or until it contains the end of the value at
    /// `unread_offset`. Returns false if there is no more input.
    pub(super) fn fill_buffer_to(&mut self, target_len: usize) -> Result<bool> {
        let mut brackets = BracketTracker::default();
        let mut scanned_len = self.buffer.len() - self.unread_offset;
        let is_open = brackets.find_end(&self.buffer[self.unread_offset..]).is_none();
        let mut has_read = false;
        while self.fill_buffer()? {
            has_read = true;
            let text = &self.buffer[self.unread_offset..];
            let has_end = is_open && brackets.find_end(&text[scanned_len..]).is_some();
            if has_end || text.len() >= target_len {
                break;
            }
            scanned_len = text.len();
        }
        Ok(has_read)
    }

    /// Consumes a line of this length and its line end.
    pub(super) fn consume_line(&mut self, length: usize) {
        let has_end = self.unread_offset + length < self.buffer.len();
        self.unread_offset += length + usize::from(has_end);
        self.current_line += u64::from(has_end);
        self.is_within_line = false;
    }

    /// Consumes a text that ends within a line.
    pub(super) fn consume_within_line(&mut self, length: usize) {
        let text = &self.buffer[self.unread_offset..self.unread_offset + length];
        self.current_line += memchr::memchr_iter(b'\n', text).count() as u64;
        self.unread_offset += length;
        self.is_within_line = true;
    }

    /// Reads more input into the buffer. Returns false at the end.
    pub(super) fn fill_buffer(&mut self) -> Result<bool> {
        if self.has_input_ended {
            return Ok(false);
        }
        self.buffer.drain(..self.unread_offset);
        self.unread_offset = 0;
        if self.buffer.len() < READ_BUFFER_BYTES {
            self.buffer.shrink_to(RETAINED_BUFFER_BYTES);
        }
        let length = self.buffer.len();
        let read_result = loop {
            match self.source.fill_buf() {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(bytes) => {
                    self.buffer.extend_from_slice(bytes);
                    break Ok(bytes.len());
                }
                Err(error) => break Err(error),
            }
        };
        let read_bytes = read_result.map_err(|error| {
            let operation = match self.current_line {
                1 => "reading the first line".to_owned(),
                line => format!("reading on after line {}", line - 1),
            };
            Error::storage(&operation, &self.input_name, error)
        })?;
        self.source.consume(read_bytes);
        self.has_input_ended = read_bytes == 0;
        let is_beginning = self.is_line_delimited.is_none() && length < READ_BUFFER_BYTES;
        if is_beginning
            && matches!(strip_bom(&self.buffer).trim_ascii_start().first(), Some(b'{' | b'['))
        {
            self.detect_code_page(true)?;
        }
        Ok(read_bytes > 0)
    }

    /// Converts the unread text and the rest of the input, if they are in a code page.
    pub(super) fn detect_code_page(&mut self, is_json: bool) -> Result<()> {
        if self.is_encoding_declared {
            return Ok(());
        }
        let text = &self.buffer[self.unread_offset..];
        let Some(encoding) =
            code_page::detect_code_page(text, is_json, self.has_input_ended, &self.table_options)?
        else {
            return Ok(());
        };
        self.notes.push(format!("the input is not UTF-8, and is read as {}", encoding.name()));
        let unread = self.buffer.split_off(self.unread_offset);
        let length = unread.len();
        let rest = std::mem::replace(&mut self.source, Box::new(std::io::empty()));
        let converted = Transcoder::new(Cursor::new(unread).chain(rest), encoding);
        self.source = Box::new(BufReader::with_capacity(READ_BUFFER_BYTES, converted));
        self.encoding = encoding;
        self.is_encoding_declared = true;
        // Callers keep offsets into the unread text, so it must not become shorter.
        let had_ended = std::mem::take(&mut self.has_input_ended);
        while (had_ended || self.buffer.len() - self.unread_offset < length)
            && self.fill_buffer()?
        {}
        Ok(())
    }
}
