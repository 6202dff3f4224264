//! Splits the text of a table into rows, and rows into fields.
//!
//! The crate `csv-core` parses rows with quotes inside of fields. It accepts any text, so the quotes are checked before. Otherwise a forgotten
//! quote would join the following rows to one field.

use blockdb::{Error, Result};
use csv_core::{ReadRecordResult, Reader, ReaderBuilder, Terminator};
use memchr::{memchr, memchr_iter, memchr2, memrchr};
use serde::{Deserialize, Serialize};

use super::pg_copy;
use crate::option_names::NO_QUOTES;

/// Number of fields for which a row has room at first.
const FIELDS_EXPECTED: usize = 64;
/// How PostgreSQL and MySQL write a missing value.
pub const NULL_MARKER: &[u8] = b"\\N";

/// Notation of the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldNotation {
    /// Fields can be in quotes (RFC 4180).
    Quoted,
    /// Quotes are part of the values.
    Plain,
    /// The text format of PostgreSQL's `COPY`: a backslash begins a special character.
    #[serde(rename = "Escaped")]
    PostgresText,
}

/// The characters that separate rows and fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dialect {
    pub separator: u8,
    /// The last byte of a row: a newline, or a carriage return in files of old Macs.
    pub line_end: u8,
    pub notation: FieldNotation,
    /// Whether spaces after a separator are not part of the next field.
    pub skips_space: bool,
}

/// The result of searching for the end of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowBoundary {
    /// Length of the row, and the offset of the next one.
    Complete { length: usize, next_offset: usize },
    /// The row may continue after the end of the text.
    Incomplete,
    /// The quotes are wrong, so the end is unknown.
    BadQuotes(QuoteError),
}

/// A mistake in the quotes of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuoteError {
    /// The input ends within a quoted field.
    NotClosed,
    /// Text follows the closing quote of a field.
    TextAfterQuote,
}

impl QuoteError {
    pub fn to_error(self) -> Error {
        let cause = match self {
            QuoteError::NotClosed => "a field begins with a quote that is never closed",
            QuoteError::TextAfterQuote => "text follows the closing quote of a field",
        };
        Error::invalid(format!(
            "{cause}; double the quotes within a quoted field, or use {NO_QUOTES} if quotes are part of the \
             values"
        ))
    }
}

impl Dialect {
    /// Finds the end of the row at the beginning of `text`. After the end of the input, the last row needs no line end.
    pub fn find_row_boundary(self, text: &[u8], is_end_of_input: bool) -> RowBoundary {
        let line_end_offset = match self.notation {
            FieldNotation::PostgresText => pg_copy::unescaped_offsets(self.line_end, text).next(),
            FieldNotation::Quoted | FieldNotation::Plain => memchr(self.line_end, text),
        };
        let first_line = &text[..line_end_offset.unwrap_or(text.len())];
        if self.notation == FieldNotation::Quoted
            && let Some(quote) = memchr(b'"', first_line)
        {
            let field_start =
                memrchr(self.separator, &first_line[..quote]).map_or(0, |before| before + 1);
            return self.quoted_extent(text, field_start, is_end_of_input);
        }
        match line_end_offset {
            Some(end) => self.complete_extent(text, end),
            None if is_end_of_input => self.complete_extent(text, text.len()),
            None => RowBoundary::Incomplete,
        }
    }

    fn quoted_extent(self, text: &[u8], mut offset: usize, is_end_of_input: bool) -> RowBoundary {
        // Each round begins at the first byte of a field, which is `offset`.
        loop {
            if self.skips_space {
                offset += text[offset..].iter().take_while(|byte| **byte == b' ').count();
            }
            if text.get(offset) == Some(&b'"') {
                offset = match offset_after_closing_quote(text, offset + 1, is_end_of_input) {
                    Ok(after) => after,
                    Err(extent) => return extent,
                };
                offset += text[offset..]
                    .iter()
                    .take_while(|byte| self.is_blank_after_quote(**byte))
                    .count();
                let padding = text[offset..]
                    .iter()
                    .take_while(|byte| self.is_line_end_padding(**byte))
                    .count();
                let is_end = match text.get(offset + padding) {
                    None if !is_end_of_input => return RowBoundary::Incomplete,
                    None => true,
                    Some(next) => {
                        *next == self.line_end || (padding == 0 && *next == self.separator)
                    }
                };
                if !is_end {
                    return RowBoundary::BadQuotes(QuoteError::TextAfterQuote);
                }
            }
            match memchr2(self.separator, self.line_end, &text[offset..]) {
                Some(found) if text[offset + found] == self.separator => offset += found + 1,
                Some(found) => return self.complete_extent(text, offset + found),
                None if is_end_of_input => return self.complete_extent(text, text.len()),
                None => return RowBoundary::Incomplete,
            }
        }
    }

    /// The extent of a row whose line end is at `end`.
    fn complete_extent(self, text: &[u8], end: usize) -> RowBoundary {
        // MySQL does not escape a carriage return at the end of a value.
        let padding_max = if self.notation == FieldNotation::PostgresText { 1 } else { end };
        let last = text[..end].iter().rev().take(padding_max);
        let length = end - last.take_while(|byte| self.is_line_end_padding(**byte)).count();
        RowBoundary::Complete { length, next_offset: text.len().min(end + 1) }
    }

    /// Whether a byte before the line end belongs to it. Python on Windows writes two carriage returns before the newline,
    /// unless the file is opened with `newline=""`.
    fn is_line_end_padding(self, byte: u8) -> bool {
        matches!(byte, b'\r' | b'\n') && byte != self.line_end
    }

    /// Whether a byte can follow a closing quote. Some banks write a tab there, so that spreadsheets keep the digits.
    fn is_blank_after_quote(self, byte: u8) -> bool {
        matches!(byte, b'\t' | b' ') && byte != self.separator
    }

    /// Doubles the quotes inside of the quoted fields of a line, which some banks forget. Returns `None` if a field is not closed.
    pub fn with_doubled_quotes(self, line: &[u8]) -> Option<Vec<u8>> {
        let line = line.trim_ascii_end();
        let mut doubled = Vec::with_capacity(line.len());
        let mut is_quoted = false;
        for (offset, byte) in line.iter().enumerate() {
            doubled.push(*byte);
            match byte {
                b'"' if !is_quoted => is_quoted = offset == 0 || line[offset - 1] == self.separator,
                b'"' if line.get(offset + 1).is_none_or(|it| *it == self.separator) => {
                    is_quoted = false
                }
                b'"' => {
                    // Others write a backslash before the quote.
                    if doubled.ends_with(b"\\\"") {
                        doubled.remove(doubled.len() - 2);
                    }
                    doubled.push(b'"');
                }
                _ => {}
            }
        }
        (!is_quoted).then_some(doubled)
    }

    /// Number of line ends in `text`.
    pub fn count_lines(self, text: &[u8]) -> u64 {
        memchr_iter(self.line_end, text).count() as u64
    }
}

/// The offset after the closing quote of the field whose content begins at `offset`.
fn offset_after_closing_quote(
    text: &[u8],
    mut offset: usize,
    is_end_of_input: bool,
) -> std::result::Result<usize, RowBoundary> {
    loop {
        match memchr(b'"', &text[offset..]) {
            Some(found) => offset += found + 1,
            None if is_end_of_input => return Err(RowBoundary::BadQuotes(QuoteError::NotClosed)),
            None => return Err(RowBoundary::Incomplete),
        }
        match text.get(offset) {
            // A doubled quote is part of the field.
            Some(b'"') => offset += 1,
            None if !is_end_of_input => return Err(RowBoundary::Incomplete),
            _ => return Ok(offset),
        }
    }
}

/// The fields of one row.
#[derive(Debug, Default)]
pub struct RowFields {
    /// The values, one after the other.
    text: Vec<u8>,
    /// The offset of the end of each value. Only the first `count` are valid.
    ends: Vec<usize>,
    count: usize,
    /// Whether each value is missing. Only filled if the notation distinguishes missing values from empty ones.
    missing: Vec<bool>,
}

impl RowFields {
    pub fn len(&self) -> usize {
        self.count
    }

    /// The value at `index`. `None` if the field is missing or empty.
    pub fn get(&self, index: usize) -> Option<&[u8]> {
        let end = *self.ends[..self.count].get(index)?;
        let start = if index == 0 { 0 } else { self.ends[index - 1] };
        let value = &self.text[start..end];
        let is_missing = self.missing.get(index).copied().unwrap_or(value.is_empty());
        (!is_missing).then_some(value)
    }

    /// Number of fields up to the last one with text.
    pub fn len_without_trailing_blanks(&self) -> usize {
        let has_text =
            |index: &usize| self.get(*index).is_some_and(|value| !value.trim_ascii().is_empty());
        (0..self.count).rev().find(has_text).map_or(0, |last| last + 1)
    }

    /// Whether the row fits a table with these `column_count`, of which the last are `optional_count`.
    /// `width` includes fields at the end that have no name and no value.
    pub fn fits_table(&self, column_count: usize, optional_count: usize, width: usize) -> bool {
        (column_count - optional_count..=width).contains(&self.len())
            && self.len_without_trailing_blanks() <= column_count
    }

    /// The trimmed text of each field.
    pub fn texts(&self) -> Vec<String> {
        let text =
            |index| String::from_utf8_lossy(self.get(index).unwrap_or_default()).trim().to_owned();
        (0..self.count).map(text).collect()
    }

    /// Appends a space and `text` to the field at `index`, if the row has it.
    pub fn append_to_field(&mut self, index: usize, text: &str) {
        let Some(&end) = self.ends[..self.count].get(index) else { return };
        self.text.splice(end..end, b" ".iter().copied().chain(text.bytes()));
        self.ends[index..self.count].iter_mut().for_each(|end| *end += 1 + text.len());
    }

    /// Removes all fields.
    pub fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
        self.missing.clear();
        self.count = 0;
    }

    /// Adds a field, whose value `write` appends. `None` stands for a missing value.
    pub fn push(&mut self, write: Option<impl FnOnce(&mut Vec<u8>) -> Result<()>>) -> Result<()> {
        self.missing.push(write.is_none());
        if let Some(write) = write {
            write(&mut self.text)?;
        }
        self.ends.push(self.text.len());
        self.count += 1;
        Ok(())
    }
}

/// Splits rows into fields. It reuses its memory for each row.
pub struct RowSplitter {
    pub dialect: Dialect,
    pub fields: RowFields,
    /// Built when a row needs it, because this takes as long as splitting hundreds of rows.
    reader: Option<Reader>,
    /// The row without the spaces after separators.
    stripped_row: Vec<u8>,
}

impl RowSplitter {
    pub fn new(dialect: Dialect) -> Self {
        RowSplitter {
            dialect,
            fields: RowFields::default(),
            reader: None,
            stripped_row: Vec::new(),
        }
    }

    /// Splits a row, whose end was found with [`Dialect::find_row_boundary`].
    pub fn split(&mut self, row: &[u8]) -> Result<()> {
        if self.dialect.notation == FieldNotation::PostgresText {
            return pg_copy::split_row(row, self.dialect.separator, &mut self.fields);
        }
        let has_tab = self.dialect.is_blank_after_quote(b'\t') && memchr(b'\t', row).is_some();
        if !self.dialect.skips_space && !has_tab {
            self.parse(row);
            return Ok(());
        }
        let mut stripped_row = std::mem::take(&mut self.stripped_row);
        stripped_row.clear();
        self.dialect.strip_padding(row, &mut stripped_row);
        self.parse(&stripped_row);
        self.stripped_row = stripped_row;
        Ok(())
    }

    /// Splits a row in which quotes only enclose whole fields. Returns `None` for any other row.
    fn parse_simple(&mut self, mut row: &[u8]) -> Option<()> {
        let Dialect { separator, notation, .. } = self.dialect;
        let RowFields { text, ends, count, .. } = &mut self.fields;
        text.clear();
        ends.clear();
        while !row.is_empty() || !ends.is_empty() {
            let (field, rest) = match row {
                [b'"', inner @ ..] if notation == FieldNotation::Quoted => {
                    let length = memchr(b'"', inner)?;
                    (&inner[..length], &inner[length + 1..])
                }
                _ => row.split_at(memchr(separator, row).unwrap_or(row.len())),
            };
            text.extend_from_slice(field);
            ends.push(text.len());
            if rest.is_empty() {
                break;
            }
            row = rest.strip_prefix(&[separator])?;
        }
        *count = ends.len();
        Some(())
    }

    fn parse(&mut self, row: &[u8]) {
        if self.parse_simple(row).is_some() {
            return;
        }
        let Dialect { separator, line_end, .. } = self.dialect;
        let reader = self.reader.get_or_insert_with(|| {
            ReaderBuilder::new().delimiter(separator).terminator(Terminator::Any(line_end)).build()
        });
        let RowFields { text, ends, count, .. } = &mut self.fields;
        // The parser needs a free byte even if it writes nothing.
        if text.len() < row.len() + 1 {
            text.resize(row.len() + 1, 0);
        }
        if ends.len() < FIELDS_EXPECTED {
            ends.resize(FIELDS_EXPECTED, 0);
        }
        *count = 0;
        let mut length = 0;
        for mut part in [row, &[self.dialect.line_end][..]] {
            while !part.is_empty() {
                let (result, read, written, ended_field_count) =
                    reader.read_record(part, &mut text[length..], &mut ends[*count..]);
                part = &part[read..];
                length += written;
                *count += ended_field_count;
                if result == ReadRecordResult::OutputEndsFull {
                    ends.resize(ends.len() * 2, 0);
                }
            }
        }
    }
}

impl Dialect {
    /// Copies a row without the spaces after separators and the tabs after quotes. Quoted fields keep theirs.
    fn strip_padding(self, row: &[u8], out: &mut Vec<u8>) {
        let mut is_field_start = true;
        let mut is_quoted_field = false;
        let mut is_inside_quotes = false;
        for byte in row {
            let is_after_quote = !is_field_start && is_quoted_field && !is_inside_quotes;
            if (is_field_start && *byte == b' ' && self.skips_space)
                || (is_after_quote && self.is_blank_after_quote(*byte))
            {
                continue;
            }
            if is_field_start {
                is_quoted_field = *byte == b'"' && self.notation == FieldNotation::Quoted;
                is_inside_quotes = false;
            }
            if is_quoted_field && *byte == b'"' {
                is_inside_quotes = !is_inside_quotes;
            }
            is_field_start = *byte == self.separator && !is_inside_quotes;
            out.push(*byte);
        }
    }
}

/// A row of a [`TableSample`].
#[derive(Clone, Copy, Debug)]
pub struct RawRow<'a> {
    /// The line in which the row begins.
    pub line: u64,
    pub text: &'a [u8],
    /// The offset of the next row.
    pub next_offset: usize,
    /// The mistake in the quotes of this line, if any.
    pub quote_error: Option<QuoteError>,
}

/// The trimmed fields of a row.
pub struct TextRow {
    pub line: u64,
    pub cells: Vec<String>,
}

impl TextRow {
    /// Number of cells with text.
    pub fn nonempty_count(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }
}

/// The beginning of a table.
#[derive(Clone, Copy, Debug)]
pub struct TableSample<'a> {
    pub text: &'a [u8],
    /// Whether this is the whole table.
    pub is_whole_table: bool,
    /// The number of the first line.
    pub first_line: u64,
}

impl<'a> TableSample<'a> {
    /// The sample after its first `length` bytes.
    pub fn skip_bytes(self, length: usize, dialect: Dialect) -> Self {
        let line = self.first_line + dialect.count_lines(&self.text[..length]);
        TableSample { text: &self.text[length..], first_line: line, ..self }
    }

    /// The well-formed rows that are not empty.
    pub fn text_rows(self, dialect: Dialect) -> impl Iterator<Item = TextRow> {
        let mut splitter = RowSplitter::new(dialect);
        self.rows(dialect).filter_map(move |row| {
            splitter.split(row.text).ok().filter(|()| row.quote_error.is_none())?;
            (splitter.fields.len_without_trailing_blanks() > 0)
                .then(|| TextRow { line: row.line, cells: splitter.fields.texts() })
        })
    }

    /// The complete rows. After a mistake in the quotes, the next line is taken for a row.
    pub fn rows(self, dialect: Dialect) -> impl Iterator<Item = RawRow<'a>> {
        let mut offset = 0;
        let mut line = self.first_line;
        std::iter::from_fn(move || {
            let rest = self.text.get(offset..).filter(|rest| !rest.is_empty())?;
            let (length, next_offset, quote_error) =
                match dialect.find_row_boundary(rest, self.is_whole_table) {
                    RowBoundary::Complete { length, next_offset: next } => (length, next, None),
                    RowBoundary::Incomplete => return None,
                    RowBoundary::BadQuotes(quote_error) => {
                        let length = memchr(dialect.line_end, rest).unwrap_or(rest.len());
                        (length, rest.len().min(length + 1), Some(quote_error))
                    }
                };
            let row = RawRow {
                line,
                text: &rest[..length],
                next_offset: offset + next_offset,
                quote_error,
            };
            offset += next_offset;
            line += dialect.count_lines(&rest[..next_offset]);
            Some(row)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CSV: Dialect = Dialect {
        separator: b',',
        line_end: b'\n',
        notation: FieldNotation::Quoted,
        skips_space: false,
    };

    fn fields(dialect: Dialect, row: &str) -> Vec<String> {
        let mut splitter = RowSplitter::new(dialect);
        // The memory of an earlier row must not change the result.
        splitter.split(b"an,earlier,row").unwrap();
        splitter.split(row.as_bytes()).unwrap();
        let value = |index| splitter.fields.get(index).unwrap_or_default().to_vec();
        (0..splitter.fields.len()).map(|index| String::from_utf8(value(index)).unwrap()).collect()
    }

    #[test]
    fn a_row_ends_where_its_quotes_allow() {
        let complete = |length, next| RowBoundary::Complete { length, next_offset: next };
        let cases = [
            ("a,b\nc", false, complete(3, 4)),
            ("a,b\r\nc", false, complete(3, 5)),
            ("a,b", false, RowBoundary::Incomplete),
            ("a,b", true, complete(3, 3)),
            ("\"a\nb\",c\n", false, complete(7, 8)),
            ("\"a\"\"\nb\"\r\n", false, complete(7, 9)),
            ("a,\"b\"", false, RowBoundary::Incomplete),
            ("a,\"b\"", true, complete(5, 5)),
            ("a,\"b\"\r", false, RowBoundary::Incomplete),
            ("5\" pipe,b\n", false, complete(9, 10)),
            ("\"a", true, RowBoundary::BadQuotes(QuoteError::NotClosed)),
            ("\"a\" b,c\n", false, RowBoundary::BadQuotes(QuoteError::TextAfterQuote)),
            ("\"\",\"\"\n", false, complete(5, 6)),
        ];
        for (text, has_ended, expected) in cases {
            assert_eq!(CSV.find_row_boundary(text.as_bytes(), has_ended), expected, "{text:?}");
        }
        let mac = Dialect { line_end: b'\r', ..CSV };
        assert_eq!(mac.find_row_boundary(b"a,\"b\"\rc", false), complete(5, 6));
        let spaced = Dialect { skips_space: true, ..CSV };
        assert_eq!(spaced.find_row_boundary(b"a, \"b\n\"\n", false), complete(7, 8));
    }

    #[test]
    fn fields_are_split_at_separators_outside_of_quotes() {
        assert_eq!(fields(CSV, "a,\"b,\"\"c\"\"\n\",,5\" x"), ["a", "b,\"c\"\n", "", "5\" x"]);
        assert_eq!(fields(CSV, "a"), ["a"]);
        assert_eq!(fields(CSV, ",").len(), 2);
        assert_eq!(fields(CSV, &",".repeat(1000)).len(), 1001);
        let spaced = Dialect { skips_space: true, ..CSV };
        assert_eq!(fields(spaced, "a, b c, \"d, \"\" e\",  f"), ["a", "b c", "d, \" e", "f"]);
        let plain = Dialect { notation: FieldNotation::Plain, ..CSV };
        assert_eq!(fields(plain, "\"a,b\""), ["\"a", "b\""]);
        let mac = Dialect { line_end: b'\r', ..CSV };
        assert_eq!(fields(mac, "a,b"), ["a", "b"]);
    }
}
