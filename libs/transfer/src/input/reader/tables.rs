//! Inputs that are tables. The reader detects them at the beginning, and gives each row as a document in JSON. A dump of
//! PostgreSQL contains tables between other lines.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::hosting::text::strip_bom;
use blockdb::{Code, Error, Result};
use memchr::{memchr, memchr_iter};
use serde::de::IgnoredAny;

use super::{Documents, Place, RECORD_SEPARATOR, format, too_long, without_comma};
use crate::advice::{FORMAT, RECORDS_AT};
use crate::input::logs;
use crate::input::table::copy::{self, Statement};
use crate::input::table::{
    Extent, Format, Found, Mistake, Sample, Structure, Table, TableOptions, Types,
};
use crate::input::workbook::Workbook;

/// Length of the text from which columns and their types are determined.
const SAMPLE_BYTES: usize = 4 << 20;
/// Length of the text that is searched for signs of other formats.
const SIGNS_BYTES: usize = 4096;
/// Endings of compressed files.
const PACKED: [&str; 5] = [".gz", ".zst", ".xz", ".bz2", ".zip"];
/// Endings of tables.
const TABLES: [&str; 3] = [".csv", ".tsv", ".tab"];

/// The note about joined files.
const HEADER_REPEATED: &str = "rows that repeat the header are left out";

/// The kind of an input.
#[derive(Debug, Default)]
pub(super) enum Layout {
    /// Nothing was read yet.
    #[default]
    Unknown,
    Json,
    Table,
    Dump(Dump),
}

/// The progress in a dump.
#[derive(Clone, Debug, Default)]
pub(super) struct Dump {
    /// The only table to be read.
    wanted: Option<String>,
    /// The table that was read.
    read: Option<String>,
}

impl Documents {
    /// Sets how tables are read. Call this before the first document is read.
    pub fn tables(mut self, options: TableOptions) -> Self {
        // A compressed file has a mark at its end, so an incomplete one is an error.
        let may_grow = options.may_grow && !has_packed_name(&self.name);
        self.table_options = TableOptions { may_grow, ..options };
        self
    }

    /// Whether the input is a table. Reads its beginning.
    pub fn is_table(&mut self) -> Result<bool> {
        if matches!(self.layout, Layout::Unknown) {
            self.find_layout()?;
        }
        Ok(!matches!(self.layout, Layout::Json))
    }

    /// Whether each document of the table is in an object with its key.
    pub fn has_keys(&self) -> bool {
        self.table.as_ref().is_some_and(|table| table.has_keys())
    }

    /// The names of the table's columns.
    pub fn column_names(&self) -> Vec<String> {
        self.table.as_ref().map(|table| table.structure.names()).unwrap_or_default()
    }

    /// Whether an earlier import has read the same table with other options.
    pub fn has_other_options(&self) -> bool {
        self.table.as_ref().is_some_and(|table| table.structure.has_other_options)
    }

    /// The line of the last row, if it was not read because it may be incomplete.
    pub fn waiting_row(&self) -> Option<u64> {
        self.waiting_row
    }

    /// Takes the cells of the row that was read last. Returns `None` if the row is malformed.
    pub fn take_cells(&mut self) -> Option<crate::input::Cells> {
        self.table.as_mut()?.take_cells()
    }

    /// Takes the structure of the table that was begun.
    pub fn take_structure(&mut self) -> Option<Structure> {
        self.structure.take()
    }

    /// Takes the sentences for the user about the table that was begun.
    pub fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }

    /// Determines whether the input is a table.
    pub(super) fn find_layout(&mut self) -> Result<()> {
        self.layout = Layout::Json;
        if let Some(workbook) = self.workbook.take() {
            self.open_sheet(*workbook)?;
        }
        let is_named = self.table_options.format;
        if self.first_byte()? == Some(b'`') {
            self.skip_space()?;
        }
        let Some(first) = self.first_byte()? else { return Ok(()) };
        // An array or object may be torn.
        let is_json = matches!(first, b'{' | b'[' | b'}' | b']' | RECORD_SEPARATOR);
        if is_named == Some(Format::Json) || (is_named.is_none() && is_json) {
            return self.check_options();
        }
        // The headings and cells of an export can look like any other format.
        let is_export = Table::is_export(&self.buffer[self.start..]);
        let is_named = is_named.or(is_export.then_some(Format::Csv));
        if !self.fill_sample(is_named.is_none())? {
            return self.check_options();
        }
        self.start += self.buffer.len() - strip_bom(&self.buffer).len();
        let beginning = &self.buffer[self.start..];
        if copy::is_dump(beginning) {
            copy::check_line_ends(beginning)?;
            let wanted = match &self.place {
                Place::List(path) => Some(path.join(".")),
                _ => None,
            };
            self.layout = Layout::Dump(Dump { wanted, read: None });
            self.has_lines = Some(true);
            return Ok(());
        }
        let is_certain = is_named.is_some()
            || has_table_name(&self.name)
            || self.table_options.only_for_tables().is_some();
        if is_named.is_none() {
            let signs = &beginning[..beginning.len().min(SIGNS_BYTES)];
            let log = logs::refusal(signs).filter(|_| !is_certain);
            if let Some(refusal) = log.or_else(|| format::text(signs)) {
                return Err(refusal);
            }
        }
        if !self.begin_table(None, is_certain)? {
            let refusal = match self.has_ended {
                true => format::lone_header(&self.buffer[self.start..]),
                false => None,
            };
            return refusal.map_or(Ok(()), Err);
        }
        self.layout = Layout::Table;
        match &self.place {
            Place::List(path) => Err(Error::invalid(format!(
                "{} is for JSON and dumps, but the input is a table; leave it out",
                RECORDS_AT.with(path.join("."))
            ))),
            _ => Ok(()),
        }
    }

    /// Makes a sheet the source, as CSV.
    fn open_sheet(&mut self, workbook: Workbook) -> Result<()> {
        let options = &mut self.table_options;
        let place = std::mem::replace(&mut self.place, Place::Values);
        let text = workbook.into_csv(&place, options, &mut self.notes)?;
        options.format = Some(Format::Csv);
        options.separator = Some(b',');
        options.may_grow = false;
        if let Some(whole) = &mut options.whole {
            whole.sheet = Some(text.clone());
        }
        self.source = Box::new(std::io::Cursor::new(text));
        self.has_ended = false;
        Ok(())
    }

    /// Returns an error if the user has chosen an option for tables, although the input is JSON.
    fn check_options(&self) -> Result<()> {
        match self.table_options.only_for_tables() {
            None => Ok(()),
            Some(option) => Err(Error::invalid(format!(
                "{option} is an option for tables, but the input is JSON; leave it out, or add {advice}",
                advice = FORMAT.with("csv")
            ))),
        }
    }

    /// The first byte of the input that is not white space.
    pub(super) fn first_byte(&mut self) -> Result<Option<u8>> {
        loop {
            let text = strip_bom(&self.buffer[self.start..]).trim_ascii_start();
            if let Some(first) = text.first() {
                return Ok(Some(*first));
            }
            if !self.fill()? {
                return Ok(None);
            }
        }
    }

    /// Reads the text from which a table is determined. If `may_be_json`, returns false as soon as a line is a document: the
    /// lines before it are damaged then.
    fn fill_sample(&mut self, may_be_json: bool) -> Result<bool> {
        let mut searched = 0;
        while self.sample_length().is_none() {
            let text = &self.buffer[self.start..];
            if may_be_json && !copy::is_dump(text) && has_document(text, &mut searched) {
                return Ok(false);
            }
            if !self.fill()? {
                break;
            }
        }
        let text = &self.buffer[self.start..];
        let last = text.get(searched..).unwrap_or_default();
        let is_json = may_be_json
            && !copy::is_dump(text)
            && (begins_like_json(text) || (self.has_ended && is_document(last)));
        self.detect_code_page(is_json)?;
        Ok(!is_json)
    }

    /// Length of the text from which a table is determined. `None` if more input is necessary.
    fn sample_length(&self) -> Option<usize> {
        let text = &self.buffer[self.start..];
        let lines = self.table_options.lines_needed();
        let end = lines.and_then(|lines| memchr_iter(b'\n', text).nth(lines - 1));
        let is_long = text.len() >= SAMPLE_BYTES;
        end.map(|end| end + 1).or_else(|| is_long.then_some(SAMPLE_BYTES))
    }

    /// Begins a table at `start`. Returns false if the text is not a table.
    fn begin_table(&mut self, statement: Option<&Statement>, is_certain: bool) -> Result<bool> {
        let text = &self.buffer[self.start..];
        let length = self.sample_length().unwrap_or(text.len());
        let is_complete = !self.table_options.may_grow || text.ends_with(b"\n");
        let has_ended = self.has_ended && length == text.len() && is_complete;
        let text = &text[..length];
        let sample = Sample { text, has_ended, line: self.line };
        if let Some(whole) = &mut self.table_options.whole {
            whole.encoding = Some(self.encoding);
        }
        let begun = Table::begin(sample, &self.table_options, statement, is_certain)?;
        let Some(mut table) = begun else { return Ok(false) };
        let length = table.structure.start;
        self.notes.append(&mut table.notes);
        self.structure = Some(table.structure.clone());
        self.line += table.dialect().lines(&text[..length]);
        if let Some(end) = table.structure.end.filter(|_| self.has_ended) {
            self.buffer.truncate(self.start + end.max(length));
        }
        self.start += length;
        // The encoding was checked.
        self.has_lines = Some(true);
        self.table = Some(Box::new(table));
        Ok(true)
    }

    /// Reads the next row. The result is that of [`Documents::next`].
    pub(super) fn next_row<T>(
        &mut self,
        read: &mut impl FnMut(&[u8]) -> Result<T>,
    ) -> Result<Option<(u64, Result<T>)>> {
        loop {
            let Some(mut table) = self.table.take() else {
                match self.next_table()? {
                    true => continue,
                    false => return Ok(None),
                }
            };
            let row = self.row(&mut table, read)?;
            self.notes.append(&mut table.notes);
            if row.is_some() {
                self.table = Some(table);
                return Ok(row);
            }
        }
    }

    /// Reads the next row of `table`. Returns `None` at its end.
    fn row<T>(
        &mut self,
        table: &mut Table,
        read: &mut impl FnMut(&[u8]) -> Result<T>,
    ) -> Result<Option<(u64, Result<T>)>> {
        let dialect = table.dialect();
        loop {
            if self.start == self.buffer.len() && !self.fill()? {
                return Ok(None);
            }
            let text = &self.buffer[self.start..];
            let number = self.line;
            let is_complete = self.has_ended && !self.table_options.may_grow;
            let extent = match dialect.extent(text, is_complete) {
                // The rest of the line was not read yet.
                Extent::Broken(_) if !is_complete && memchr(dialect.line_end, text).is_none() => {
                    Extent::Open
                }
                extent => extent,
            };
            let (next, item) = match extent {
                Extent::Whole { length, next } if length > self.text_bytes_max => {
                    (next, Some(Err(too_long())))
                }
                Extent::Whole { length, next } => match table.document(number, &text[..length]) {
                    Ok(Found::Document(document)) => (next, Some(read(document))),
                    Ok(Found::Nothing) => (next, None),
                    Ok(Found::Summary) => {
                        table.note_summary(number);
                        (next, None)
                    }
                    Ok(Found::Header) => {
                        if !self.notes.iter().any(|note| note == HEADER_REPEATED) {
                            self.notes.push(HEADER_REPEATED.to_owned());
                        }
                        (next, None)
                    }
                    Ok(Found::OtherHeader) => {
                        return Err(Error::invalid(format!(
                            "line {number} is a header with the columns in another order; if files were joined, \
                             name each of them instead"
                        )));
                    }
                    Ok(Found::End) => {
                        let lines = dialect.lines(&text[..next]);
                        self.consume(next, lines);
                        return Ok(None);
                    }
                    Err(error) => (next, Some(Err(error))),
                },
                Extent::Open if text.len() > self.text_bytes_max => {
                    let cause = "the row exceeds the limit; a quote may not be closed";
                    return Err(self.at_line(number, &Error::new(Code::TooLarge, cause)));
                }
                Extent::Open if self.has_ended => {
                    self.waiting_row = Some(number);
                    self.start = self.buffer.len();
                    return Ok(None);
                }
                Extent::Open => {
                    self.fill_rows(dialect.line_end)?;
                    continue;
                }
                Extent::Broken(_) if table.is_footer(line_of(text, dialect.line_end)) => {
                    table.note_summary(number);
                    (text.len().min(line_of(text, dialect.line_end).len() + 1), None)
                }
                Extent::Broken(mistake) => {
                    let length = line_of(text, dialect.line_end).len();
                    // The row ends in this line if the mistake is there, and all of its quotes are closed.
                    let is_here = dialect.extent(&text[..length], true)
                        == Extent::Broken(Mistake::TextAfterQuote);
                    let has_pairs = memchr_iter(b'"', &text[..length]).count().is_multiple_of(2);
                    if !is_here || !has_pairs {
                        return Err(self.at_line(number, &mistake.error()));
                    }
                    // A state file has the hashes of the rows that earlier builds could read.
                    let options = &self.table_options;
                    let may_repair =
                        options.interprets() && options.whole.is_some() && options.tables.is_none();
                    let repaired =
                        dialect.with_doubled_quotes(&text[..length]).filter(|_| may_repair);
                    let item = match repaired.map(|row| table.document(number, &row)) {
                        Some(Ok(Found::Document(document))) => read(document),
                        _ => Err(mistake.error()),
                    };
                    (text.len().min(length + 1), Some(item))
                }
            };
            let lines = dialect.lines(&text[..next]);
            self.consume(next, lines);
            if let Some(item) = item {
                return Ok(Some((number, item)));
            }
        }
    }

    pub(super) fn consume(&mut self, length: usize, lines: u64) {
        self.start += length;
        self.line += lines;
    }

    /// Reads more input until the unread text has doubled, or may be complete.
    fn fill_rows(&mut self, line_end: u8) -> Result<()> {
        let wanted = (self.buffer.len() - self.start) * 2;
        while self.fill()? {
            if self.buffer.len() - self.start >= wanted || self.buffer.ends_with(&[line_end]) {
                break;
            }
        }
        Ok(())
    }

    /// Moves to the next table of a dump. Returns false at the end of the input.
    fn next_table(&mut self) -> Result<bool> {
        let Layout::Dump(dump) = &self.layout else { return Ok(false) };
        let Dump { wanted, read } = dump.clone();
        if wanted.is_some() && read.is_some() {
            return Ok(false);
        }
        let mut created = BTreeMap::new();
        while let Some((number, statement)) = self.next_statement(&mut created)? {
            // Most dumps create all tables before the first row, so nothing was read yet.
            let is_wanted = |table: &&String| {
                wanted.as_ref().is_none_or(|wanted| copy::is_named(table, wanted))
            };
            let mut found = created.keys().filter(is_wanted);
            if let (Some(first), Some(second)) = (found.next(), found.next()) {
                return Err(Error::invalid(format!(
                    "the dump has several tables, such as {first:?} and {second:?}; name one of them, for \
                     example with {advice}",
                    advice = RECORDS_AT.with(first)
                )));
            }
            if let Some(read) = &read {
                let table = statement.table;
                return Err(Error::invalid(format!(
                    "the dump has several tables: {table:?} begins in line {number}, after {read:?}; name one \
                     of them, for example with {advice}",
                    advice = RECORDS_AT.with(&table)
                )));
            }
            if wanted.as_ref().is_some_and(|wanted| !copy::is_named(&statement.table, wanted)) {
                while self.next_line()?.is_some_and(|line| !copy::is_end(&line)) {}
                continue;
            }
            let read = Some(statement.table.clone());
            self.layout = Layout::Dump(Dump { wanted, read });
            self.fill_sample(false)?;
            return self.begin_table(Some(&statement), true);
        }
        match (read, wanted) {
            (Some(_), _) => Ok(false),
            (None, Some(wanted)) => {
                Err(Error::invalid(format!("the dump has no table {wanted:?} with rows")))
            }
            (None, None) => Err(Error::invalid(
                "the dump has no rows in the format of COPY; make it without --inserts and --schema-only",
            )),
        }
    }

    /// The next statement before rows, and its line. Adds the tables that are created before it to `created`, with the
    /// types of their columns.
    fn next_statement(
        &mut self,
        created: &mut BTreeMap<String, Types>,
    ) -> Result<Option<(u64, Statement)>> {
        // The table whose columns are described in the following lines.
        let mut open = None;
        loop {
            let number = self.line;
            let Some(line) = self.next_line()? else { return Ok(None) };
            if let Some(mut statement) = Statement::parse(&line) {
                statement.types = created.get(&statement.table).cloned().unwrap_or_default();
                return Ok(Some((number, statement)));
            }
            if let Some(table) = copy::created(&line) {
                open = Some(created.entry(table).or_default());
            } else if let Some((name, kind)) = copy::column(&line) {
                if let Some((types, kind)) = open.as_deref_mut().zip(kind) {
                    types.insert(name, kind);
                }
            } else {
                open = None;
            }
        }
    }

    /// Takes a line of a dump, without its end. Returns `None` at the end of the input.
    fn next_line(&mut self) -> Result<Option<Vec<u8>>> {
        if self.start == self.buffer.len() && !self.fill()? {
            return Ok(None);
        }
        let Some(length) = self.line_length()? else {
            return Err(self.at_line(self.line, &too_long()));
        };
        let line = self.buffer[self.start..self.start + length].trim_ascii_end().to_vec();
        self.take_line(length);
        Ok(Some(line))
    }
}

/// Whether a line of `text` from `searched` on is a document. Sets `searched` to the first incomplete line.
fn has_document(text: &[u8], searched: &mut usize) -> bool {
    while let Some(length) = memchr(b'\n', &text[*searched..]) {
        if is_document(&text[*searched..*searched + length]) {
            return true;
        }
        *searched += length + 1;
    }
    false
}

fn line_of(text: &[u8], line_end: u8) -> &[u8] {
    &text[..memchr(line_end, text).unwrap_or(text.len())]
}

fn is_document(line: &[u8]) -> bool {
    let line = without_comma(line).trim_ascii_start();
    // A text of several lines can contain the line `{}`.
    line.starts_with(b"{")
        && memchr(b'"', line).is_some()
        && serde_json::from_slice::<IgnoredAny>(line).is_ok()
}

/// Whether the text begins with the name of a JSON field, such as `"id":`, or with comments before a document.
fn begins_like_json(text: &[u8]) -> bool {
    let is_comment = |line: &&[u8]| line.starts_with(b"#") || line.starts_with(b"//");
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    let first = lines.find(|line| !line.is_empty() && !is_comment(line)).unwrap_or_default();
    if first.starts_with(b"{") || first.starts_with(b"[") {
        return true;
    }
    let Some(name) = first.strip_prefix(b"\"") else { return false };
    let end = memchr(b'"', name).map(|end| name[end + 1..].trim_ascii_start());
    end.is_some_and(|rest| rest.starts_with(b":"))
}

/// Whether the name of the file ends like that of a compressed one.
fn has_packed_name(name: &Path) -> bool {
    let name = name.to_string_lossy().to_lowercase();
    PACKED.iter().any(|ending| name.ends_with(ending))
}

/// Whether the name of the file ends like that of a table.
fn has_table_name(name: &Path) -> bool {
    let name = name.to_string_lossy().to_lowercase();
    let unpacked = PACKED.iter().find_map(|ending| name.strip_suffix(*ending));
    let name = unpacked.unwrap_or(&name);
    TABLES.iter().any(|ending| name.ends_with(*ending))
}
