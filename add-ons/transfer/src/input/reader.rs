//! Splits an input into documents. Supported layouts are one document per line, several per line, documents printed
//! over several lines, items of an array, text sequences (RFC 7464), and concatenated files, each with its own
//! byte-order mark. The rows of a table are documents, too (`reader/tables.rs`).
//!
//! A document on its own line costs one search for the newline and one parse. Only if this parse fails, the reader
//! searches for the end of the document. Memory is bounded by the longest document.
//!
//! A document with a common mistake, such as `NaN`, is rejected alone, because its end can be found. If each document has
//! its own line, any other invalid line is rejected alone, too. In other layouts the following lines could be fragments
//! of the same document, so reading ends there.

mod bracket_tracker;
mod buffer;
mod lists;
mod read_ahead;
mod syntax_errors;
mod tables;

use std::io::{BufRead, BufReader, Cursor, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use blockdb::unstable::text::strip_bom;
use blockdb::{Code, Error, Result};
use serde::de::IgnoredAny;
use serde_json::Deserializer;

use super::compression::decompress;
use super::encoding::{Encoding, Transcoder};
use super::stall_detection::StallDetectingReader;
use super::table::{TableOptions, TableReader, TableStructure};
use super::workbook::Workbook;
use super::{DOCUMENT_TEXT_BYTES_MAX, READ_BUFFER_BYTES, foreign_formats, server_logs};

use tables::InputKind;

pub use lists::RecordsLocation;
pub use read_ahead::ReadAhead;

/// Begins each document of a text sequence (RFC 7464), which `jq --seq` writes.
const RECORD_SEPARATOR: u8 = 0x1E;

/// An iterator-like reader for the documents of an input.
pub struct DocumentReader {
    source: Box<dyn BufRead + Send>,
    input_name: PathBuf,
    buffer: Vec<u8>,
    /// Offset in the buffer of the first unread byte.
    unread_offset: usize,
    /// Line number of that byte, from 1.
    current_line: u64,
    has_input_ended: bool,
    text_bytes_max: usize,
    encoding: Encoding,
    /// Whether the caller specified the encoding, or a code page was detected.
    is_encoding_declared: bool,
    /// Line of the bracket that opened the current array.
    array_start_line: Option<u64>,
    /// Whether a part of the current line was already read.
    is_within_line: bool,
    /// Whether the last document ended in the line in which it began. `None` before the first document.
    is_line_delimited: Option<bool>,
    records_location: RecordsLocation,
    /// The detected format of an input whose documents are in a list within an object.
    list_format: Option<&'static str>,
    /// Number of open objects around the current array.
    enclosing_object_count: usize,
    input_kind: InputKind,
    /// The input, until one of its sheets has become the source.
    workbook: Option<Box<Workbook>>,
    /// Whether the input is a Parquet file of `export`, whose records can lack fields and types.
    pub is_parquet_export: bool,
    table_options: TableOptions,
    /// The table whose rows are read.
    table: Option<Box<TableReader>>,
    /// The structure of the table, until the caller takes it.
    structure: Option<TableStructure>,
    /// Sentences for the user about the table.
    notes: Vec<String>,
    /// The line of the last row, if it was not read because it may be incomplete.
    incomplete_row_line: Option<u64>,
    /// The number of rows that are not documents, until the caller takes it.
    left_out_count: u64,
    is_waiting: Arc<AtomicBool>,
}

/// The result of searching for the end of a document.
enum DocumentEnd {
    /// The length of the document.
    At(usize),
    /// The document exceeds the maximum length.
    TooLong,
    /// A syntax error: its line, counted from the beginning of the document, and its description.
    SyntaxError(usize, String),
}

impl DocumentReader {
    /// Reads documents from `raw`, which may be compressed. The encoding is detected unless it is given. Returns
    /// `invalid_argument` for a known unsupported format.
    pub fn new(
        raw: Box<dyn Read + Send>,
        name: &Path,
        encoding: Option<Encoding>,
    ) -> Result<DocumentReader> {
        let read_error = |error| Error::storage("read", name, error);
        let is_waiting = Arc::<AtomicBool>::default();
        let tracked_reader = Box::new(StallDetectingReader::new(raw, is_waiting.clone()));
        let mut source = decompress(tracked_reader, name)?;
        let mut first_bytes = Vec::new();
        while needs_more_bytes(&first_bytes) {
            let mut byte = [0];
            match source.read(&mut byte) {
                Ok(0) => break,
                Ok(_) => first_bytes.push(byte[0]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(read_error(error)),
            }
        }
        if Workbook::has_workbook_magic(&first_bytes) {
            let workbook = Workbook::read(Cursor::new(first_bytes).chain(source), name)?;
            let empty =
                DocumentReader::new(Box::new(std::io::empty()), name, Some(Encoding::detect(b"")))?;
            return Ok(DocumentReader { workbook: Some(Box::new(workbook)), ..empty });
        }
        #[cfg(feature = "parquet")]
        if super::parquet::has_parquet_magic(&first_bytes) {
            let rows = super::parquet::ParquetJsonReader::open(
                Cursor::new(first_bytes).chain(source),
                name,
            )?;
            let is_parquet_export = rows.is_export;
            return Ok(DocumentReader {
                is_parquet_export,
                ..DocumentReader::new(Box::new(rows), name, None)?
            });
        }
        if let Some(refusal) = foreign_formats::binary_format_error(&first_bytes) {
            return Err(refusal);
        }
        let is_encoding_declared = encoding.is_some();
        let encoding = encoding.unwrap_or_else(|| Encoding::detect(&first_bytes));
        let source = Cursor::new(first_bytes).chain(source);
        let source: Box<dyn BufRead + Send> = match encoding.is_utf8() {
            true => Box::new(source),
            false => Box::new(BufReader::with_capacity(
                READ_BUFFER_BYTES,
                Transcoder::new(source, encoding),
            )),
        };
        Ok(DocumentReader {
            source,
            input_name: name.to_owned(),
            buffer: Vec::new(),
            unread_offset: 0,
            current_line: 1,
            has_input_ended: false,
            text_bytes_max: DOCUMENT_TEXT_BYTES_MAX,
            encoding,
            is_encoding_declared,
            array_start_line: None,
            is_within_line: false,
            is_line_delimited: None,
            records_location: RecordsLocation::default(),
            list_format: None,
            enclosing_object_count: 0,
            input_kind: InputKind::default(),
            workbook: None,
            is_parquet_export: false,
            table_options: TableOptions::default(),
            table: None,
            structure: None,
            notes: Vec::new(),
            incomplete_row_line: None,
            left_out_count: 0,
            is_waiting,
        })
    }

    /// Whether a read waits for input. The value changes while documents are read.
    pub fn waiting_flag(&self) -> Arc<AtomicBool> {
        self.is_waiting.clone()
    }

    /// Whether the last document was an item of an array.
    pub fn is_in_array(&self) -> bool {
        self.array_start_line.is_some()
    }

    /// Whether the input begins with an object or an array.
    pub fn begins_with_json(&mut self) -> Result<bool> {
        Ok(matches!(self.first_byte()?, Some(b'{' | b'[')))
    }

    /// Whether the input was detected as UTF-16 without being declared as such.
    pub fn is_detected_utf16(&self) -> bool {
        !self.is_encoding_declared && !self.encoding.is_utf8()
    }

    /// Reads the next document with `read`, which may be called twice for the same text. Returns the line number and
    /// the result of `read`; an error in this result rejects only this document. Returns `None` at the end. An error
    /// of this method itself means that the rest of the input cannot be read.
    pub fn next<T>(
        &mut self,
        read: &mut impl FnMut(&[u8]) -> Result<T>,
    ) -> Result<Option<(u64, Result<T>)>> {
        if self.is_table()? {
            return self.next_row(read);
        }
        loop {
            let Some(first) = self.skip_separators()? else {
                return match self.array_start_line {
                    None => Ok(None),
                    Some(line) => Err(Error::invalid(format!(
                        "the input ends inside the array that begins in line {line}; it may be \
                         incomplete"
                    ))),
                };
            };
            if self.array_start_line.is_some() && first == b']' {
                self.array_start_line = None;
                self.is_within_line = true;
                self.unread_offset += 1;
                self.leave_nested_list()?;
            } else if self.array_start_line.is_none()
                && first == b'{'
                && self.enter_nested_list()?
            {
                self.array_start_line = Some(self.current_line);
                self.is_within_line = true;
            } else if self.array_start_line.is_none()
                && first == b'['
                && self.is_array_of_documents()?
            {
                self.array_start_line = Some(self.current_line);
                self.is_within_line = true;
                self.unread_offset += 1;
            } else {
                return self.read_document(read).map(Some);
            }
        }
    }

    /// Reads the value that begins at `unread_offset`, whether it is a document or not.
    fn read_document<T>(
        &mut self,
        read: &mut impl FnMut(&[u8]) -> Result<T>,
    ) -> Result<(u64, Result<T>)> {
        let line_number = self.current_line;
        let mut line_error = None;
        if !self.is_within_line
            && let Some(length) = self.line_length()?
        {
            let line = &self.buffer[self.unread_offset..self.unread_offset + length];
            match read(strip_trailing_comma(line)) {
                Ok(item) => {
                    self.consume_line(length);
                    self.is_line_delimited = Some(true);
                    return Ok((line_number, Ok(item)));
                }
                Err(error) => line_error = Some(error),
            }
        }
        let (relative_error_line, detail) = match self.find_end()? {
            DocumentEnd::At(length) => {
                if self.is_complete_document(length) || line_error.is_none() {
                    let item = read(&self.buffer[self.unread_offset..self.unread_offset + length]);
                    self.consume_within_line(length);
                    self.is_line_delimited = Some(self.current_line == line_number);
                    return Ok((line_number, item));
                }
                (1, "unexpected text after the document in the same line".to_owned())
            }
            DocumentEnd::TooLong
                if self.is_within_line || self.is_line_delimited == Some(false) =>
            {
                return Err(self.fatal_error_at_line(line_number, &too_long_error()));
            }
            DocumentEnd::TooLong => return self.reject_line(line_number, too_long_error()),
            DocumentEnd::SyntaxError(line, detail) => {
                if let Some(length) = self.malformed_document_len()? {
                    // `line_error` concerns only the first line.
                    let item = read(&self.buffer[self.unread_offset..self.unread_offset + length]);
                    self.consume_within_line(length);
                    self.is_line_delimited = Some(self.current_line == line_number);
                    return Ok((line_number, item));
                }
                (line, detail)
            }
        };
        let can_reject_line_alone = match self.is_line_delimited {
            is_line_delimited if self.is_within_line => {
                relative_error_line <= 1
                    && is_line_delimited == Some(true)
                    && self.array_start_line.is_none()
            }
            Some(true) => relative_error_line <= 1 || self.has_document_in_next_line()?,
            Some(false) => false,
            None => relative_error_line <= 1 && self.has_document_in_next_line()?,
        };
        let syntax_error = Error::invalid(format!("not JSON: {detail}"));
        if can_reject_line_alone {
            return self.reject_line(line_number, line_error.unwrap_or(syntax_error));
        }
        let text = &self.buffer[self.unread_offset..];
        if self.is_line_delimited.is_none()
            && let Some(refusal) = server_logs::log_format_error(text)
                .or_else(|| foreign_formats::text_format_error(text))
                .or_else(|| foreign_formats::plain_text_error(text))
        {
            return Err(refusal);
        }
        Err(self.fatal_error_at_line(line_number, &syntax_error))
    }

    /// Whether the text of this length at `unread_offset` is a complete document. It is followed by another
    /// document, the end of the line or the end of the array. Anything else means that the line is damaged.
    fn is_complete_document(&self, length: usize) -> bool {
        let mut rest = self.buffer[self.unread_offset + length..].iter();
        match rest.find(|byte| **byte == b'\n' || !is_document_separator(**byte)) {
            None | Some(b'\n' | b'{' | b'[') => true,
            Some(next) => *next == b']' && self.array_start_line.is_some(),
        }
    }

    /// The error that ends reading at line `line_number`.
    fn fatal_error_at_line(&self, line_number: u64, error: &Error) -> Error {
        let consequence = "the rest of the input cannot be split into documents";
        error.with_detail(format!("line {line_number}: {}; {consequence}", error.detail()))
    }

    /// Skips the rest of the line, and returns the error for it.
    fn reject_line<T>(&mut self, line_number: u64, error: Error) -> Result<(u64, Result<T>)> {
        loop {
            let rest = &self.buffer[self.unread_offset..];
            if let Some(length) = rest.iter().position(|byte| *byte == b'\n') {
                self.consume_line(length);
                break;
            }
            self.unread_offset = self.buffer.len();
            if !self.fill_buffer()? {
                break;
            }
        }
        self.is_line_delimited = Some(true);
        Ok((line_number, Err(error)))
    }

    /// Finds the end of the value at `unread_offset`, reading as much input as necessary.
    fn find_end(&mut self) -> Result<DocumentEnd> {
        loop {
            let text = &self.buffer[self.unread_offset..];
            let mut values = Deserializer::from_slice(text).into_iter::<IgnoredAny>();
            let error = match values.next() {
                Some(Ok(_)) if values.byte_offset() > self.text_bytes_max => {
                    return Ok(DocumentEnd::TooLong);
                }
                Some(Ok(_)) => return Ok(DocumentEnd::At(values.byte_offset())),
                Some(Err(error)) => error,
                None => return Ok(DocumentEnd::SyntaxError(1, "nothing was found".to_owned())),
            };
            if !error.is_eof() || (self.has_input_ended && text.len() <= self.text_bytes_max) {
                // serde_json assigns a newline within a string to the following line.
                let line = error.line() - usize::from(error.column() == 0 && error.line() > 1);
                return Ok(DocumentEnd::SyntaxError(
                    line,
                    syntax_errors::describe_syntax_error(text, &error),
                ));
            }
            if text.len() > self.text_bytes_max {
                return Ok(DocumentEnd::TooLong);
            }
            // Double the text before the next attempt, so that the total cost stays below twice that of the last
            // attempt. Try earlier if the brackets are closed, because a pipe may not deliver more.
            let target_len = text.len() * 2;
            self.fill_buffer_to(target_len)?;
        }
    }

    /// Whether the bracket at `unread_offset` opens an array of documents: it is followed by an object, or it is
    /// an empty array at the beginning of the input.
    fn is_array_of_documents(&mut self) -> Result<bool> {
        loop {
            let rest = &self.buffer[self.unread_offset + 1..];
            let is_within_limit = rest.len() <= self.text_bytes_max;
            match rest.iter().copied().find(|byte| !byte.is_ascii_whitespace()) {
                Some(next) => {
                    return Ok(next == b'{' || (next == b']' && self.is_line_delimited.is_none()));
                }
                None if is_within_limit && self.fill_buffer()? => {}
                None => return Ok(false),
            }
        }
    }

    /// Skips separators between documents. Returns the next byte without consuming it.
    fn skip_separators(&mut self) -> Result<Option<u8>> {
        loop {
            while let Some(byte) = self.buffer.get(self.unread_offset).copied() {
                match byte {
                    b'\n' => {
                        self.current_line += 1;
                        self.is_within_line = false;
                    }
                    // Treat the bytes of a byte-order mark individually. JSON values cannot begin with any of them.
                    byte if is_document_separator(byte) => {}
                    b'`' if self.skip_markdown_fence()? => continue,
                    byte => return Ok(Some(byte)),
                }
                self.unread_offset += 1;
            }
            if !self.fill_buffer()? {
                return Ok(None);
            }
        }
    }
}

/// Whether more bytes are needed to detect a binary format or UTF-16. A pipe may deliver one short document and then
/// block, so for JSON no more than two bytes are required.
fn needs_more_bytes(first_bytes: &[u8]) -> bool {
    let needed_len = match strip_bom(first_bytes).first().copied() {
        None => 1 + first_bytes.len(),
        Some(b'{' | b'[' | b'"' | b' ' | b'\t' | b'\r' | b'\n' | RECORD_SEPARATOR) => 2,
        // UTF-16.
        Some(0 | 0xFE | 0xFF) => foreign_formats::MAGIC_BYTES_MAX,
        // The header of a tar archive contains no line end.
        Some(_) if !first_bytes.contains(&b'\n') => foreign_formats::TAR_DETECTION_BYTES,
        Some(_) => foreign_formats::MAGIC_BYTES_MAX,
    };
    first_bytes.len() < needed_len
}

/// Whether `byte` may occur between two documents: white space, commas, record separators, and the bytes of a
/// byte-order mark.
fn is_document_separator(byte: u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, b',' | RECORD_SEPARATOR | 0xEF | 0xBB | 0xBF)
}

/// Removes the comma that separates the line from the next array item.
fn strip_trailing_comma(line: &[u8]) -> &[u8] {
    let line = line.trim_ascii_end();
    line.strip_suffix(b",").map_or(line, <[u8]>::trim_ascii_end)
}

fn too_long_error() -> Error {
    let detail =
        format!("the document exceeds the limit of {DOCUMENT_TEXT_BYTES_MAX} bytes of JSON");
    Error::new(Code::TooLarge, detail)
}

#[cfg(test)]
mod tests;
