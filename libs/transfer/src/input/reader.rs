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

mod ahead;
mod buffer;
mod lists;
mod mistakes;
mod nesting;
mod tables;

use std::io::{BufRead, BufReader, Cursor, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use blockdb::hosting::text::strip_bom;
use blockdb::{Code, Error, Result};
use serde::de::IgnoredAny;
use serde_json::Deserializer;

use super::encoding::{Encoding, Transcoder};
use super::packing::unpack;
use super::table::{Structure, Table, TableOptions};
use super::watched::Watched;
use super::workbook::Workbook;
use super::{DOCUMENT_TEXT_BYTES_MAX, READ_BYTES, format, logs};

use tables::Layout;

pub use ahead::ReadAhead;
pub use lists::Place;

/// Begins each document of a text sequence (RFC 7464), which `jq --seq` writes.
const RECORD_SEPARATOR: u8 = 0x1E;

/// An iterator-like reader for the documents of an input.
pub struct Documents {
    source: Box<dyn BufRead + Send>,
    name: PathBuf,
    buffer: Vec<u8>,
    /// Offset in the buffer of the first unread byte.
    start: usize,
    /// Line number of that byte, from 1.
    line: u64,
    has_ended: bool,
    text_bytes_max: usize,
    encoding: Encoding,
    /// Whether the caller specified the encoding, or a code page was detected.
    is_declared: bool,
    /// Line of the bracket that opened the current array.
    array: Option<u64>,
    /// Whether a part of the current line was already read.
    is_within_line: bool,
    /// Whether the last document ended in the line in which it began. `None` before the first document.
    has_lines: Option<bool>,
    place: Place,
    /// The detected format of an input whose documents are in a list within an object.
    format: Option<&'static str>,
    /// Number of open objects around the current array.
    objects_around: usize,
    layout: Layout,
    /// The input, until one of its sheets has become the source.
    workbook: Option<Box<Workbook>>,
    /// Whether the input is a Parquet file of `export`, whose records can lack fields and types.
    pub is_parquet_export: bool,
    table_options: TableOptions,
    /// The table whose rows are read.
    table: Option<Box<Table>>,
    /// The structure of the table, until the caller takes it.
    structure: Option<Structure>,
    /// Sentences for the user about the table.
    notes: Vec<String>,
    /// The line of the last row, if it was not read because it may be incomplete.
    waiting_row: Option<u64>,
    is_waiting: Arc<AtomicBool>,
}

/// The result of searching for the end of a document.
enum End {
    /// The length of the document.
    At(usize),
    /// The document exceeds the maximum length.
    TooLong,
    /// A syntax error: its line, counted from the beginning of the document, and its description.
    Broken(usize, String),
}

impl Documents {
    /// Reads documents from `raw`, which may be compressed. The encoding is detected unless it is given. Returns
    /// `invalid_argument` for a known unsupported format.
    pub fn new(
        raw: Box<dyn Read + Send>,
        name: &Path,
        encoding: Option<Encoding>,
    ) -> Result<Documents> {
        let failed = |error| Error::storage("read", name, error);
        let is_waiting = Arc::<AtomicBool>::default();
        let watched = Box::new(Watched::new(raw, is_waiting.clone()));
        let mut source = unpack(watched, name)?;
        let mut first = Vec::new();
        while needs_more(&first) {
            let mut byte = [0];
            match source.read(&mut byte) {
                Ok(0) => break,
                Ok(_) => first.push(byte[0]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(failed(error)),
            }
        }
        if Workbook::begins(&first) {
            let workbook = Workbook::read(Cursor::new(first).chain(source), name)?;
            let empty = Documents::new(Box::new(std::io::empty()), name, Some(Encoding::of(b"")))?;
            return Ok(Documents { workbook: Some(Box::new(workbook)), ..empty });
        }
        #[cfg(feature = "parquet")]
        if super::parquet::begins(&first) {
            let rows = super::parquet::JsonRows::open(Cursor::new(first).chain(source), name)?;
            let is_parquet_export = rows.is_export;
            return Ok(Documents {
                is_parquet_export,
                ..Documents::new(Box::new(rows), name, None)?
            });
        }
        if let Some(refusal) = format::binary(&first) {
            return Err(refusal);
        }
        let is_declared = encoding.is_some();
        let encoding = encoding.unwrap_or_else(|| Encoding::of(&first));
        let source = Cursor::new(first).chain(source);
        let source: Box<dyn BufRead + Send> = match encoding.is_utf8() {
            true => Box::new(source),
            false => {
                Box::new(BufReader::with_capacity(READ_BYTES, Transcoder::new(source, encoding)))
            }
        };
        Ok(Documents {
            source,
            name: name.to_owned(),
            buffer: Vec::new(),
            start: 0,
            line: 1,
            has_ended: false,
            text_bytes_max: DOCUMENT_TEXT_BYTES_MAX,
            encoding,
            is_declared,
            array: None,
            is_within_line: false,
            has_lines: None,
            place: Place::default(),
            format: None,
            objects_around: 0,
            layout: Layout::default(),
            workbook: None,
            is_parquet_export: false,
            table_options: TableOptions::default(),
            table: None,
            structure: None,
            notes: Vec::new(),
            waiting_row: None,
            is_waiting,
        })
    }

    /// Whether a read waits for input. The value changes while documents are read.
    pub fn is_waiting(&self) -> Arc<AtomicBool> {
        self.is_waiting.clone()
    }

    /// Whether the last document was an item of an array.
    pub fn is_in_array(&self) -> bool {
        self.array.is_some()
    }

    /// Whether the input begins with an object or an array.
    pub fn begins_with_json(&mut self) -> Result<bool> {
        Ok(matches!(self.first_byte()?, Some(b'{' | b'[')))
    }

    /// Whether the input was detected as UTF-16 without being declared as such.
    pub fn is_converted(&self) -> bool {
        !self.is_declared && !self.encoding.is_utf8()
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
            let Some(first) = self.skip_space()? else {
                return match self.array {
                    None => Ok(None),
                    Some(line) => Err(Error::invalid(format!(
                        "the input ends inside the array that begins in line {line}; it may be \
                         incomplete"
                    ))),
                };
            };
            if self.array.is_some() && first == b']' {
                self.array = None;
                self.is_within_line = true;
                self.start += 1;
                self.leave_list()?;
            } else if self.array.is_none() && first == b'{' && self.enter_list()? {
                self.array = Some(self.line);
                self.is_within_line = true;
            } else if self.array.is_none() && first == b'[' && self.is_array_of_documents()? {
                self.array = Some(self.line);
                self.is_within_line = true;
                self.start += 1;
            } else {
                return self.document(read).map(Some);
            }
        }
    }

    /// Reads the value that begins at `start`, whether it is a document or not.
    fn document<T>(
        &mut self,
        read: &mut impl FnMut(&[u8]) -> Result<T>,
    ) -> Result<(u64, Result<T>)> {
        let number = self.line;
        let mut refused = None;
        if !self.is_within_line
            && let Some(length) = self.line_length()?
        {
            let line = &self.buffer[self.start..self.start + length];
            match read(without_comma(line)) {
                Ok(item) => {
                    self.take_line(length);
                    self.has_lines = Some(true);
                    return Ok((number, Ok(item)));
                }
                Err(error) => refused = Some(error),
            }
        }
        let (line, detail) = match self.find_end()? {
            End::At(length) => {
                if self.is_whole(length) || refused.is_none() {
                    let item = read(&self.buffer[self.start..self.start + length]);
                    self.take(length);
                    self.has_lines = Some(self.line == number);
                    return Ok((number, item));
                }
                (1, "unexpected text after the document in the same line".to_owned())
            }
            End::TooLong if self.is_within_line || self.has_lines == Some(false) => {
                return Err(self.at_line(number, &too_long()));
            }
            End::TooLong => return self.reject_line(number, too_long()),
            End::Broken(line, detail) => {
                if let Some(length) = self.length_despite_mistake()? {
                    // `refused` concerns only the first line.
                    let item = read(&self.buffer[self.start..self.start + length]);
                    self.take(length);
                    self.has_lines = Some(self.line == number);
                    return Ok((number, item));
                }
                (line, detail)
            }
        };
        let is_alone = match self.has_lines {
            has_lines if self.is_within_line => {
                line <= 1 && has_lines == Some(true) && self.array.is_none()
            }
            Some(true) => line <= 1 || self.has_document_in_next_line()?,
            Some(false) => false,
            None => line <= 1 && self.has_document_in_next_line()?,
        };
        let broken = Error::invalid(format!("not JSON: {detail}"));
        if is_alone {
            return self.reject_line(number, refused.unwrap_or(broken));
        }
        let text = &self.buffer[self.start..];
        if self.has_lines.is_none()
            && let Some(refusal) =
                logs::refusal(text).or_else(|| format::text(text)).or_else(|| format::plain(text))
        {
            return Err(refusal);
        }
        Err(self.at_line(number, &broken))
    }

    /// Whether the text of this length at `start` is a complete document. It is followed by another document, the end of
    /// the line or the end of the array. Anything else means that the line is damaged.
    fn is_whole(&self, length: usize) -> bool {
        let mut rest = self.buffer[self.start + length..].iter();
        match rest.find(|byte| **byte == b'\n' || !is_between(**byte)) {
            None | Some(b'\n' | b'{' | b'[') => true,
            Some(next) => *next == b']' && self.array.is_some(),
        }
    }

    /// The error that ends reading at line `number`.
    fn at_line(&self, number: u64, error: &Error) -> Error {
        let which = "the rest of the input cannot be split into documents";
        error.reworded(format!("line {number}: {}; {which}", error.detail()))
    }

    /// Skips the rest of the line, and returns the error for it.
    fn reject_line<T>(&mut self, number: u64, error: Error) -> Result<(u64, Result<T>)> {
        loop {
            let rest = &self.buffer[self.start..];
            if let Some(length) = rest.iter().position(|byte| *byte == b'\n') {
                self.take_line(length);
                break;
            }
            self.start = self.buffer.len();
            if !self.fill()? {
                break;
            }
        }
        self.has_lines = Some(true);
        Ok((number, Err(error)))
    }

    /// Finds the end of the value at `start`, reading as much input as necessary.
    fn find_end(&mut self) -> Result<End> {
        loop {
            let text = &self.buffer[self.start..];
            let mut values = Deserializer::from_slice(text).into_iter::<IgnoredAny>();
            let error = match values.next() {
                Some(Ok(_)) if values.byte_offset() > self.text_bytes_max => {
                    return Ok(End::TooLong);
                }
                Some(Ok(_)) => return Ok(End::At(values.byte_offset())),
                Some(Err(error)) => error,
                None => return Ok(End::Broken(1, "nothing was found".to_owned())),
            };
            if !error.is_eof() || (self.has_ended && text.len() <= self.text_bytes_max) {
                // serde_json assigns a newline within a string to the following line.
                let line = error.line() - usize::from(error.column() == 0 && error.line() > 1);
                return Ok(End::Broken(line, mistakes::describe(text, &error)));
            }
            if text.len() > self.text_bytes_max {
                return Ok(End::TooLong);
            }
            // Double the text before the next attempt, so that the total cost stays below twice that of the last
            // attempt. Try earlier if the brackets are closed, because a pipe may not deliver more.
            let wanted = text.len() * 2;
            self.fill_to(wanted)?;
        }
    }

    /// Whether the bracket at `start` opens an array of documents: it is followed by an object, or it is an empty
    /// array at the beginning of the input.
    fn is_array_of_documents(&mut self) -> Result<bool> {
        loop {
            let rest = &self.buffer[self.start + 1..];
            let is_bounded = rest.len() <= self.text_bytes_max;
            match rest.iter().copied().find(|byte| !byte.is_ascii_whitespace()) {
                Some(next) => {
                    return Ok(next == b'{' || (next == b']' && self.has_lines.is_none()));
                }
                None if is_bounded && self.fill()? => {}
                None => return Ok(false),
            }
        }
    }

    /// Skips separators between documents. Returns the next byte without consuming it.
    fn skip_space(&mut self) -> Result<Option<u8>> {
        loop {
            while let Some(byte) = self.buffer.get(self.start).copied() {
                match byte {
                    b'\n' => {
                        self.line += 1;
                        self.is_within_line = false;
                    }
                    // Treat the bytes of a byte-order mark individually. JSON values cannot begin with any of them.
                    byte if is_between(byte) => {}
                    b'`' if self.take_fence()? => continue,
                    byte => return Ok(Some(byte)),
                }
                self.start += 1;
            }
            if !self.fill()? {
                return Ok(None);
            }
        }
    }
}

/// Whether more bytes are needed to detect a binary format or UTF-16. A pipe may deliver one short document and then
/// block, so for JSON no more than two bytes are required.
fn needs_more(first: &[u8]) -> bool {
    let wanted = match strip_bom(first).first().copied() {
        None => 1 + first.len(),
        Some(b'{' | b'[' | b'"' | b' ' | b'\t' | b'\r' | b'\n' | RECORD_SEPARATOR) => 2,
        // UTF-16.
        Some(0 | 0xFE | 0xFF) => format::FIRST_BYTES,
        // The header of a tar archive contains no line end.
        Some(_) if !first.contains(&b'\n') => format::TAR_BYTES,
        Some(_) => format::FIRST_BYTES,
    };
    first.len() < wanted
}

/// Whether `byte` may occur between two documents: white space, commas, record separators, and the bytes of a
/// byte-order mark.
fn is_between(byte: u8) -> bool {
    byte.is_ascii_whitespace() || matches!(byte, b',' | RECORD_SEPARATOR | 0xEF | 0xBB | 0xBF)
}

/// Removes the comma that separates the line from the next array item.
fn without_comma(line: &[u8]) -> &[u8] {
    let line = line.trim_ascii_end();
    line.strip_suffix(b",").map_or(line, <[u8]>::trim_ascii_end)
}

fn too_long() -> Error {
    let detail =
        format!("the document exceeds the limit of {DOCUMENT_TEXT_BYTES_MAX} bytes of JSON");
    Error::new(Code::TooLarge, detail)
}

#[cfg(test)]
mod tests;
