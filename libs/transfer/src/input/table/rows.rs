//! Splits the text of a table into rows, and rows into fields.
//!
//! The crate `csv-core` parses rows with quotes inside of fields. It accepts any text, so the quotes are checked before. Otherwise a forgotten
//! quote would join the following rows to one field.

use blockdb::{Error, Result};
use csv_core::{ReadRecordResult, Reader, ReaderBuilder, Terminator};
use memchr::{memchr, memchr_iter, memchr2, memrchr};
use serde::{Deserialize, Serialize};

use super::copy;
use crate::advice::NO_QUOTES;

/// Number of fields for which a row has room at first.
const FIELDS_EXPECTED: usize = 64;
/// How PostgreSQL and MySQL write a missing value.
pub const NULL: &[u8] = b"\\N";

/// Notation of the fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notation {
    /// Fields can be in quotes (RFC 4180).
    Quoted,
    /// Quotes are part of the values.
    Plain,
    /// The text format of PostgreSQL's `COPY`: a backslash begins a special character.
    Escaped,
}

/// The characters that separate rows and fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dialect {
    pub separator: u8,
    /// The last byte of a row: a newline, or a carriage return in files of old Macs.
    pub line_end: u8,
    pub notation: Notation,
    /// Whether spaces after a separator are not part of the next field.
    pub skips_space: bool,
}

/// The result of searching for the end of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extent {
    /// Length of the row, and the offset of the next one.
    Whole { length: usize, next: usize },
    /// The row may continue after the end of the text.
    Open,
    /// The quotes are wrong, so the end is unknown.
    Broken(Mistake),
}

/// A mistake in the quotes of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// The input ends within a quoted field.
    NotClosed,
    /// Text follows the closing quote of a field.
    TextAfterQuote,
}

impl Mistake {
    pub fn error(self) -> Error {
        let cause = match self {
            Mistake::NotClosed => "a field begins with a quote that is never closed",
            Mistake::TextAfterQuote => "text follows the closing quote of a field",
        };
        Error::invalid(format!(
            "{cause}; double the quotes within a quoted field, or use {NO_QUOTES} if quotes are part of the \
             values"
        ))
    }
}

impl Dialect {
    /// Finds the end of the row at the beginning of `text`. After the end of the input, the last row needs no line end.
    pub fn extent(self, text: &[u8], has_ended: bool) -> Extent {
        let line = match self.notation {
            Notation::Escaped => copy::unescaped(self.line_end, text).next(),
            Notation::Quoted | Notation::Plain => memchr(self.line_end, text),
        };
        let first = &text[..line.unwrap_or(text.len())];
        if self.notation == Notation::Quoted
            && let Some(quote) = memchr(b'"', first)
        {
            let field = memrchr(self.separator, &first[..quote]).map_or(0, |before| before + 1);
            return self.quoted_extent(text, field, has_ended);
        }
        match line {
            Some(end) => self.whole(text, end),
            None if has_ended => self.whole(text, text.len()),
            None => Extent::Open,
        }
    }

    fn quoted_extent(self, text: &[u8], mut at: usize, has_ended: bool) -> Extent {
        // Each round begins at the first byte of a field, which is `at`.
        loop {
            if self.skips_space {
                at += text[at..].iter().take_while(|byte| **byte == b' ').count();
            }
            if text.get(at) == Some(&b'"') {
                at = match after_quotes(text, at + 1, has_ended) {
                    Ok(after) => after,
                    Err(extent) => return extent,
                };
                at += text[at..].iter().take_while(|byte| self.is_blank(**byte)).count();
                let padding = text[at..].iter().take_while(|byte| self.is_padding(**byte)).count();
                let is_end = match text.get(at + padding) {
                    None if !has_ended => return Extent::Open,
                    None => true,
                    Some(next) => {
                        *next == self.line_end || (padding == 0 && *next == self.separator)
                    }
                };
                if !is_end {
                    return Extent::Broken(Mistake::TextAfterQuote);
                }
            }
            match memchr2(self.separator, self.line_end, &text[at..]) {
                Some(found) if text[at + found] == self.separator => at += found + 1,
                Some(found) => return self.whole(text, at + found),
                None if has_ended => return self.whole(text, text.len()),
                None => return Extent::Open,
            }
        }
    }

    /// The extent of a row whose line end is at `end`.
    fn whole(self, text: &[u8], end: usize) -> Extent {
        // MySQL does not escape a carriage return at the end of a value.
        let padding_max = if self.notation == Notation::Escaped { 1 } else { end };
        let last = text[..end].iter().rev().take(padding_max);
        let length = end - last.take_while(|byte| self.is_padding(**byte)).count();
        Extent::Whole { length, next: text.len().min(end + 1) }
    }

    /// Whether a byte before the line end belongs to it. Python on Windows writes two carriage returns before the newline,
    /// unless the file is opened with `newline=""`.
    fn is_padding(self, byte: u8) -> bool {
        matches!(byte, b'\r' | b'\n') && byte != self.line_end
    }

    /// Whether a byte can follow a closing quote. Some banks write a tab there, so that spreadsheets keep the digits.
    fn is_blank(self, byte: u8) -> bool {
        matches!(byte, b'\t' | b' ') && byte != self.separator
    }

    /// Doubles the quotes inside of the quoted fields of a line, which some banks forget. Returns `None` if a field is not closed.
    pub fn with_doubled_quotes(self, line: &[u8]) -> Option<Vec<u8>> {
        let line = line.trim_ascii_end();
        let mut doubled = Vec::with_capacity(line.len());
        let mut is_quoted = false;
        for (at, byte) in line.iter().enumerate() {
            doubled.push(*byte);
            match byte {
                b'"' if !is_quoted => is_quoted = at == 0 || line[at - 1] == self.separator,
                b'"' if line.get(at + 1).is_none_or(|it| *it == self.separator) => {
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
    pub fn lines(self, text: &[u8]) -> u64 {
        memchr_iter(self.line_end, text).count() as u64
    }
}

/// The offset after the closing quote of the field whose content begins at `at`.
fn after_quotes(text: &[u8], mut at: usize, has_ended: bool) -> std::result::Result<usize, Extent> {
    loop {
        match memchr(b'"', &text[at..]) {
            Some(found) => at += found + 1,
            None if has_ended => return Err(Extent::Broken(Mistake::NotClosed)),
            None => return Err(Extent::Open),
        }
        match text.get(at) {
            // A doubled quote is part of the field.
            Some(b'"') => at += 1,
            None if !has_ended => return Err(Extent::Open),
            _ => return Ok(at),
        }
    }
}

/// The fields of one row.
#[derive(Debug, Default)]
pub struct Fields {
    /// The values, one after the other.
    text: Vec<u8>,
    /// The offset of the end of each value. Only the first `count` are valid.
    ends: Vec<usize>,
    count: usize,
    /// Whether each value is missing. Only filled if the notation distinguishes missing values from empty ones.
    missing: Vec<bool>,
}

impl Fields {
    pub fn len(&self) -> usize {
        self.count
    }

    /// The value at `place`. `None` if the field is missing or empty.
    pub fn get(&self, place: usize) -> Option<&[u8]> {
        let end = *self.ends[..self.count].get(place)?;
        let start = if place == 0 { 0 } else { self.ends[place - 1] };
        let value = &self.text[start..end];
        let is_missing = self.missing.get(place).copied().unwrap_or(value.is_empty());
        (!is_missing).then_some(value)
    }

    /// Number of fields up to the last one with text.
    pub fn filled(&self) -> usize {
        let has_text =
            |place: &usize| self.get(*place).is_some_and(|value| !value.trim_ascii().is_empty());
        (0..self.count).rev().find(has_text).map_or(0, |last| last + 1)
    }

    /// Whether the row fits a table with these `columns`, of which the last are `optional`.
    /// `width` includes fields at the end that have no name and no value.
    pub fn fit(&self, columns: usize, optional: usize, width: usize) -> bool {
        (columns - optional..=width).contains(&self.len()) && self.filled() <= columns
    }

    /// The trimmed text of each field.
    pub fn texts(&self) -> Vec<String> {
        let text =
            |place| String::from_utf8_lossy(self.get(place).unwrap_or_default()).trim().to_owned();
        (0..self.count).map(text).collect()
    }

    /// Appends a space and `text` to the field at `place`, if the row has it.
    pub fn append(&mut self, place: usize, text: &str) {
        let Some(&end) = self.ends[..self.count].get(place) else { return };
        self.text.splice(end..end, b" ".iter().copied().chain(text.bytes()));
        self.ends[place..self.count].iter_mut().for_each(|end| *end += 1 + text.len());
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
pub struct Splitter {
    pub dialect: Dialect,
    pub fields: Fields,
    /// Built when a row needs it, because this takes as long as splitting hundreds of rows.
    reader: Option<Reader>,
    /// The row without the spaces after separators.
    packed: Vec<u8>,
}

impl Splitter {
    pub fn new(dialect: Dialect) -> Self {
        Splitter { dialect, fields: Fields::default(), reader: None, packed: Vec::new() }
    }

    /// Splits a row, whose end was found with [`Dialect::extent`].
    pub fn split(&mut self, row: &[u8]) -> Result<()> {
        if self.dialect.notation == Notation::Escaped {
            return copy::split(row, self.dialect.separator, &mut self.fields);
        }
        let has_tab = self.dialect.is_blank(b'\t') && memchr(b'\t', row).is_some();
        if !self.dialect.skips_space && !has_tab {
            self.parse(row);
            return Ok(());
        }
        let mut packed = std::mem::take(&mut self.packed);
        packed.clear();
        self.dialect.pack(row, &mut packed);
        self.parse(&packed);
        self.packed = packed;
        Ok(())
    }

    /// Splits a row in which quotes only enclose whole fields. Returns `None` for any other row.
    fn parse_simple(&mut self, mut row: &[u8]) -> Option<()> {
        let Dialect { separator, notation, .. } = self.dialect;
        let Fields { text, ends, count, .. } = &mut self.fields;
        text.clear();
        ends.clear();
        while !row.is_empty() || !ends.is_empty() {
            let (field, rest) = match row {
                [b'"', inner @ ..] if notation == Notation::Quoted => {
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
        let Fields { text, ends, count, .. } = &mut self.fields;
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
                let (result, read, written, ended) =
                    reader.read_record(part, &mut text[length..], &mut ends[*count..]);
                part = &part[read..];
                length += written;
                *count += ended;
                if result == ReadRecordResult::OutputEndsFull {
                    ends.resize(ends.len() * 2, 0);
                }
            }
        }
    }
}

impl Dialect {
    /// Copies a row without the spaces after separators and the tabs after quotes. Quoted fields keep theirs.
    fn pack(self, row: &[u8], out: &mut Vec<u8>) {
        let mut is_start = true;
        let mut is_quoted = false;
        let mut is_within = false;
        for byte in row {
            let is_after_quote = !is_start && is_quoted && !is_within;
            if (is_start && *byte == b' ' && self.skips_space)
                || (is_after_quote && self.is_blank(*byte))
            {
                continue;
            }
            if is_start {
                is_quoted = *byte == b'"' && self.notation == Notation::Quoted;
                is_within = false;
            }
            if is_quoted && *byte == b'"' {
                is_within = !is_within;
            }
            is_start = *byte == self.separator && !is_within;
            out.push(*byte);
        }
    }
}

/// A row of a [`Sample`].
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    /// The line in which the row begins.
    pub line: u64,
    pub text: &'a [u8],
    /// The offset of the next row.
    pub next: usize,
    /// The mistake in the quotes of this line, if any.
    pub mistake: Option<Mistake>,
}

/// The trimmed fields of a row.
pub struct TextRow {
    pub line: u64,
    pub cells: Vec<String>,
}

impl TextRow {
    /// Number of cells with text.
    pub fn filled(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }
}

/// The beginning of a table.
#[derive(Clone, Copy, Debug)]
pub struct Sample<'a> {
    pub text: &'a [u8],
    /// Whether this is the whole table.
    pub has_ended: bool,
    /// The number of the first line.
    pub line: u64,
}

impl<'a> Sample<'a> {
    /// The sample after its first `length` bytes.
    pub fn after(self, length: usize, dialect: Dialect) -> Self {
        let line = self.line + dialect.lines(&self.text[..length]);
        Sample { text: &self.text[length..], line, ..self }
    }

    /// The well-formed rows that are not empty.
    pub fn cells(self, dialect: Dialect) -> impl Iterator<Item = TextRow> {
        let mut splitter = Splitter::new(dialect);
        self.rows(dialect).filter_map(move |row| {
            splitter.split(row.text).ok().filter(|()| row.mistake.is_none())?;
            (splitter.fields.filled() > 0)
                .then(|| TextRow { line: row.line, cells: splitter.fields.texts() })
        })
    }

    /// The complete rows. After a mistake in the quotes, the next line is taken for a row.
    pub fn rows(self, dialect: Dialect) -> impl Iterator<Item = Row<'a>> {
        let mut at = 0;
        let mut line = self.line;
        std::iter::from_fn(move || {
            let rest = self.text.get(at..).filter(|rest| !rest.is_empty())?;
            let (length, next, mistake) = match dialect.extent(rest, self.has_ended) {
                Extent::Whole { length, next } => (length, next, None),
                Extent::Open => return None,
                Extent::Broken(mistake) => {
                    let length = memchr(dialect.line_end, rest).unwrap_or(rest.len());
                    (length, rest.len().min(length + 1), Some(mistake))
                }
            };
            let row = Row { line, text: &rest[..length], next: at + next, mistake };
            at += next;
            line += dialect.lines(&rest[..next]);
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
        notation: Notation::Quoted,
        skips_space: false,
    };

    fn fields(dialect: Dialect, row: &str) -> Vec<String> {
        let mut splitter = Splitter::new(dialect);
        // The memory of an earlier row must not change the result.
        splitter.split(b"an,earlier,row").unwrap();
        splitter.split(row.as_bytes()).unwrap();
        let value = |place| splitter.fields.get(place).unwrap_or_default().to_vec();
        (0..splitter.fields.len()).map(|place| String::from_utf8(value(place)).unwrap()).collect()
    }

    #[test]
    fn a_row_ends_where_its_quotes_allow() {
        let whole = |length, next| Extent::Whole { length, next };
        let cases = [
            ("a,b\nc", false, whole(3, 4)),
            ("a,b\r\nc", false, whole(3, 5)),
            ("a,b", false, Extent::Open),
            ("a,b", true, whole(3, 3)),
            ("\"a\nb\",c\n", false, whole(7, 8)),
            ("\"a\"\"\nb\"\r\n", false, whole(7, 9)),
            ("a,\"b\"", false, Extent::Open),
            ("a,\"b\"", true, whole(5, 5)),
            ("a,\"b\"\r", false, Extent::Open),
            ("5\" pipe,b\n", false, whole(9, 10)),
            ("\"a", true, Extent::Broken(Mistake::NotClosed)),
            ("\"a\" b,c\n", false, Extent::Broken(Mistake::TextAfterQuote)),
            ("\"\",\"\"\n", false, whole(5, 6)),
        ];
        for (text, has_ended, expected) in cases {
            assert_eq!(CSV.extent(text.as_bytes(), has_ended), expected, "{text:?}");
        }
        let mac = Dialect { line_end: b'\r', ..CSV };
        assert_eq!(mac.extent(b"a,\"b\"\rc", false), whole(5, 6));
        let spaced = Dialect { skips_space: true, ..CSV };
        assert_eq!(spaced.extent(b"a, \"b\n\"\n", false), whole(7, 8));
    }

    #[test]
    fn fields_are_split_at_separators_outside_of_quotes() {
        assert_eq!(fields(CSV, "a,\"b,\"\"c\"\"\n\",,5\" x"), ["a", "b,\"c\"\n", "", "5\" x"]);
        assert_eq!(fields(CSV, "a"), ["a"]);
        assert_eq!(fields(CSV, ",").len(), 2);
        assert_eq!(fields(CSV, &",".repeat(1000)).len(), 1001);
        let spaced = Dialect { skips_space: true, ..CSV };
        assert_eq!(fields(spaced, "a, b c, \"d, \"\" e\",  f"), ["a", "b c", "d, \" e", "f"]);
        let plain = Dialect { notation: Notation::Plain, ..CSV };
        assert_eq!(fields(plain, "\"a,b\""), ["\"a", "b\""]);
        let mac = Dialect { line_end: b'\r', ..CSV };
        assert_eq!(fields(mac, "a,b"), ["a", "b"]);
    }
}
