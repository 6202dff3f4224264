//! Inputs that are tables. The reader detects them at the beginning, and gives each row as a document in JSON. A dump of
//! PostgreSQL contains tables between other lines.

use std::collections::BTreeMap;
use std::path::Path;

use blockdb::unstable::text::strip_bom;
use blockdb::{Code, Error, Result};
use memchr::{memchr, memchr_iter};
use serde::de::IgnoredAny;

use super::{
    DocumentReader, RECORD_SEPARATOR, RecordsLocation, foreign_formats, strip_trailing_comma,
    too_long_error,
};
use crate::input::server_logs;
use crate::input::table::pg_copy::{self, CopyStatement};
use crate::input::table::{
    InputFormat, QuoteError, RowBoundary, RowOutcome, TableOptions, TableReader, TableSample,
    TableStructure, TypesByField,
};
use crate::input::workbook::Workbook;
use crate::option_names::{INPUT_FORMAT, RECORDS_AT_OPTION};

/// Length of the text from which columns and their types are determined.
const SAMPLE_BYTES: usize = 4 << 20;
/// Length of the text that is searched for signs of other formats.
const FORMAT_DETECTION_BYTES: usize = 4096;
/// Endings of compressed files.
const COMPRESSED_EXTENSIONS: [&str; 5] = [".gz", ".zst", ".xz", ".bz2", ".zip"];
/// Endings of tables.
const TABLE_EXTENSIONS: [&str; 3] = [".csv", ".tsv", ".tab"];

/// The note about joined files.
const HEADER_REPEATED_NOTE: &str = "rows that repeat the header are left out";

/// The kind of an input.
#[derive(Debug, Default)]
pub(super) enum InputKind {
    /// Nothing was read yet.
    #[default]
    Unknown,
    Json,
    Table,
    Dump(DumpProgress),
}

/// The progress in a dump.
#[derive(Clone, Debug, Default)]
pub(super) struct DumpProgress {
    /// The only table to be read.
    requested_table: Option<String>,
    /// The table that was read.
    table_read: Option<String>,
}

impl DocumentReader {
    /// Sets how tables are read. Call this before the first document is read.
    pub fn with_table_options(mut self, options: TableOptions) -> Self {
        // A compressed file has a mark at its end, so an incomplete one is an error.
        let may_grow = options.may_grow && !has_compressed_name(&self.input_name);
        self.table_options = TableOptions { may_grow, ..options };
        self
    }

    /// Whether the input is a table. Reads its beginning.
    pub fn is_table(&mut self) -> Result<bool> {
        if matches!(self.input_kind, InputKind::Unknown) {
            self.detect_input_kind()?;
        }
        Ok(!matches!(self.input_kind, InputKind::Json))
    }

    /// Whether each document of the table is in an object with its key.
    pub fn has_key_column(&self) -> bool {
        self.table.as_ref().is_some_and(|table| table.has_key_column())
    }

    /// The names of the table's columns.
    pub fn column_names(&self) -> Vec<String> {
        self.table.as_ref().map(|table| table.structure.column_names()).unwrap_or_default()
    }

    /// Whether an earlier import has read the same table with other options.
    pub fn was_read_with_other_options(&self) -> bool {
        self.table.as_ref().is_some_and(|table| table.structure.has_other_options)
    }

    /// The line of the last row, if it was not read because it may be incomplete.
    pub fn incomplete_row_line(&self) -> Option<u64> {
        self.incomplete_row_line
    }

    /// Takes the number of rows that were left out since the last call. The header does not count.
    pub fn take_left_out_count(&mut self) -> u64 {
        std::mem::take(&mut self.left_out_count)
    }

    /// Takes the cells of the row that was read last. Returns `None` if the row is malformed.
    pub fn take_cells(&mut self) -> Option<crate::input::RowCells> {
        self.table.as_mut()?.take_cells()
    }

    /// Takes the structure of the table that was begun.
    pub fn take_table_structure(&mut self) -> Option<TableStructure> {
        self.structure.take()
    }

    /// Takes the sentences for the user about the table that was begun.
    pub fn take_user_messages(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }

    /// Determines whether the input is a table.
    pub(super) fn detect_input_kind(&mut self) -> Result<()> {
        self.input_kind = InputKind::Json;
        if let Some(workbook) = self.workbook.take() {
            self.open_sheet(*workbook)?;
        }
        let declared_format = self.table_options.format;
        // A header can begin with a comma or a tab, which is skipped between documents.
        if self.first_byte()? == Some(b'`') && !self.skip_markdown_fence()? {
            self.skip_separators()?;
        }
        let Some(first) = self.first_byte()? else { return Ok(()) };
        // An array or object may be torn.
        let is_json = matches!(first, b'{' | b'[' | b'}' | b']' | RECORD_SEPARATOR);
        if declared_format == Some(InputFormat::Json) || (declared_format.is_none() && is_json) {
            return self.reject_table_options();
        }
        // The headings and cells of an export can look like any other format.
        let is_export = TableReader::is_export(&self.buffer[self.unread_offset..]);
        let declared_format = declared_format.or(is_export.then_some(InputFormat::Csv));
        if !self.fill_sample(declared_format.is_none())? {
            return self.reject_table_options();
        }
        self.unread_offset += self.buffer.len() - strip_bom(&self.buffer).len();
        let beginning = &self.buffer[self.unread_offset..];
        if pg_copy::is_dump(beginning) {
            pg_copy::check_line_ends(beginning)?;
            let requested_table = match &self.records_location {
                RecordsLocation::List(path) => Some(path.join(".")),
                _ => None,
            };
            self.input_kind = InputKind::Dump(DumpProgress { requested_table, table_read: None });
            self.is_line_delimited = Some(true);
            return Ok(());
        }
        let is_certainly_table = declared_format.is_some()
            || has_table_name(&self.input_name)
            || self.table_options.first_table_only_option().is_some();
        if declared_format.is_none() {
            let prefix = &beginning[..beginning.len().min(FORMAT_DETECTION_BYTES)];
            let log_format_error =
                server_logs::log_format_error(prefix).filter(|_| !is_certainly_table);
            if let Some(refusal) =
                log_format_error.or_else(|| foreign_formats::text_format_error(prefix))
            {
                return Err(refusal);
            }
        }
        if !self.begin_table(None, is_certainly_table)? {
            let refusal = if self.has_input_ended {
                foreign_formats::lone_header_error(&self.buffer[self.unread_offset..])
            } else {
                None
            };
            return refusal.map_or(Ok(()), Err);
        }
        self.input_kind = InputKind::Table;
        match &self.records_location {
            RecordsLocation::List(path) => Err(Error::invalid(format!(
                "{} is for JSON and dumps, but the input is a table; leave it out",
                RECORDS_AT_OPTION.with_value(path.join("."))
            ))),
            _ => Ok(()),
        }
    }

    /// Makes a sheet the source, as CSV.
    fn open_sheet(&mut self, workbook: Workbook) -> Result<()> {
        let options = &mut self.table_options;
        let location = std::mem::replace(&mut self.records_location, RecordsLocation::TopLevel);
        let text = workbook.into_csv(&location, options, &mut self.notes)?;
        options.format = Some(InputFormat::Csv);
        options.separator = Some(b',');
        options.may_grow = false;
        if let Some(file) = &mut options.whole {
            file.sheet = Some(text.clone());
        }
        self.source = Box::new(std::io::Cursor::new(text));
        self.has_input_ended = false;
        Ok(())
    }

    /// Returns an error if the user has chosen an option for tables, although the input is JSON.
    fn reject_table_options(&self) -> Result<()> {
        match self.table_options.first_table_only_option() {
            None => Ok(()),
            Some(option) => Err(Error::invalid(format!(
                "{option} is an option for tables, but the input is JSON; leave it out, or add {advice}",
                advice = INPUT_FORMAT.with_value("csv")
            ))),
        }
    }

    /// The first byte of the input that is not white space.
    pub(super) fn first_byte(&mut self) -> Result<Option<u8>> {
        loop {
            let text = strip_bom(&self.buffer[self.unread_offset..]).trim_ascii_start();
            if let Some(first) = text.first() {
                return Ok(Some(*first));
            }
            if !self.fill_buffer()? {
                return Ok(None);
            }
        }
    }

    /// Reads the text from which a table is determined. If `may_be_json`, returns false as soon as a line is a document: the
    /// lines before it are damaged then.
    fn fill_sample(&mut self, may_be_json: bool) -> Result<bool> {
        let mut searched_len = 0;
        while self.sample_length().is_none() {
            let text = &self.buffer[self.unread_offset..];
            if may_be_json && !pg_copy::is_dump(text) && has_document(text, &mut searched_len) {
                return Ok(false);
            }
            if !self.fill_buffer()? {
                break;
            }
        }
        let text = &self.buffer[self.unread_offset..];
        let last = text.get(searched_len..).unwrap_or_default();
        let is_json = may_be_json
            && !pg_copy::is_dump(text)
            && (begins_like_json(text) || (self.has_input_ended && is_document(last)));
        self.detect_code_page(is_json)?;
        Ok(!is_json)
    }

    /// Length of the text from which a table is determined. `None` if more input is necessary.
    fn sample_length(&self) -> Option<usize> {
        let text = &self.buffer[self.unread_offset..];
        let lines = self.table_options.lines_needed();
        let end = lines.and_then(|lines| memchr_iter(b'\n', text).nth(lines - 1));
        let is_long = text.len() >= SAMPLE_BYTES;
        end.map(|end| end + 1).or_else(|| is_long.then_some(SAMPLE_BYTES))
    }

    /// Begins a table at `unread_offset`. Returns false if the text is not a table.
    fn begin_table(
        &mut self,
        statement: Option<&CopyStatement>,
        is_certainly_table: bool,
    ) -> Result<bool> {
        let text = &self.buffer[self.unread_offset..];
        let length = self.sample_length().unwrap_or(text.len());
        let is_complete = !self.table_options.may_grow || text.ends_with(b"\n");
        let has_ended = self.has_input_ended && length == text.len() && is_complete;
        let text = &text[..length];
        let sample = TableSample { text, is_whole_table: has_ended, first_line: self.current_line };
        if let Some(file) = &mut self.table_options.whole {
            file.encoding = Some(self.encoding);
        }
        let begun = TableReader::begin(sample, &self.table_options, statement, is_certainly_table)?;
        let Some(mut table) = begun else { return Ok(false) };
        let length = table.structure.first_row_offset;
        self.notes.append(&mut table.notes);
        self.structure = Some(table.structure.clone());
        self.current_line += table.dialect().count_lines(&text[..length]);
        let count_rows = |text| {
            TableSample { text, is_whole_table: true, ..sample }.rows(table.dialect()).count()
                as u64
        };
        let has_header = table.structure.header_fields.as_ref().is_none_or(|it| !it.is_empty());
        self.left_out_count += count_rows(&text[..length]).saturating_sub(has_header.into());
        if let Some(end) = table.structure.end_offset.filter(|_| self.has_input_ended) {
            self.left_out_count += count_rows(text.get(end.max(length)..).unwrap_or_default());
            self.buffer.truncate(self.unread_offset + end.max(length));
        }
        self.unread_offset += length;
        // The encoding was checked.
        self.is_line_delimited = Some(true);
        self.table = Some(Box::new(table));
        Ok(true)
    }

    /// Reads the next row. The result is that of [`DocumentReader::next`].
    pub(super) fn next_row<T>(
        &mut self,
        read: &mut impl FnMut(&[u8]) -> Result<T>,
    ) -> Result<Option<(u64, Result<T>)>> {
        loop {
            let Some(mut table) = self.table.take() else {
                if self.next_table()? {
                    continue;
                } else {
                    return Ok(None);
                }
            };
            let row = self.read_row(&mut table, read)?;
            self.notes.append(&mut table.notes);
            if row.is_some() {
                self.table = Some(table);
                return Ok(row);
            }
        }
    }

    /// Reads the next row of `table`. Returns `None` at its end.
    fn read_row<T>(
        &mut self,
        table: &mut TableReader,
        read: &mut impl FnMut(&[u8]) -> Result<T>,
    ) -> Result<Option<(u64, Result<T>)>> {
        let dialect = table.dialect();
        loop {
            if self.unread_offset == self.buffer.len() && !self.fill_buffer()? {
                return Ok(None);
            }
            let text = &self.buffer[self.unread_offset..];
            let line_number = self.current_line;
            let is_complete = self.has_input_ended && !self.table_options.may_grow;
            let extent = match dialect.find_row_boundary(text, is_complete) {
                // The rest of the line was not read yet.
                RowBoundary::BadQuotes(_)
                    if !is_complete && memchr(dialect.line_end, text).is_none() =>
                {
                    RowBoundary::Incomplete
                }
                extent => extent,
            };
            let (next_offset, item) = match extent {
                RowBoundary::Complete { length, next_offset } if length > self.text_bytes_max => {
                    (next_offset, Some(Err(too_long_error())))
                }
                RowBoundary::Complete { length, next_offset } => {
                    match table.convert_row(line_number, &text[..length]) {
                        Ok(RowOutcome::Document(document)) => (next_offset, Some(read(document))),
                        Ok(RowOutcome::Empty) => (next_offset, None),
                        Ok(RowOutcome::Summary) => {
                            table.note_skipped_summary(line_number);
                            (next_offset, None)
                        }
                        Ok(RowOutcome::RepeatedHeader) => {
                            if !self.notes.iter().any(|note| note == HEADER_REPEATED_NOTE) {
                                self.notes.push(HEADER_REPEATED_NOTE.to_owned());
                            }
                            (next_offset, None)
                        }
                        Ok(RowOutcome::ReorderedHeader) => {
                            return Err(Error::invalid(format!(
                                "line {line_number} is a header with the columns in another order; if files were joined, \
                             name each of them instead"
                            )));
                        }
                        Ok(RowOutcome::End) => {
                            let lines = dialect.count_lines(&text[..next_offset]);
                            self.consume(next_offset, lines);
                            return Ok(None);
                        }
                        Err(error) => (next_offset, Some(Err(error))),
                    }
                }
                RowBoundary::Incomplete if text.len() > self.text_bytes_max => {
                    let cause = "the row exceeds the limit; a quote may not be closed";
                    return Err(
                        self.fatal_error_at_line(line_number, &Error::new(Code::TooLarge, cause))
                    );
                }
                RowBoundary::Incomplete if self.has_input_ended => {
                    self.incomplete_row_line = Some(line_number);
                    self.unread_offset = self.buffer.len();
                    return Ok(None);
                }
                RowBoundary::Incomplete => {
                    self.fill_rows(dialect.line_end)?;
                    continue;
                }
                RowBoundary::BadQuotes(_) if table.is_footer(line_of(text, dialect.line_end)) => {
                    table.note_skipped_summary(line_number);
                    (text.len().min(line_of(text, dialect.line_end).len() + 1), None)
                }
                RowBoundary::BadQuotes(quote_error) => {
                    let length = line_of(text, dialect.line_end).len();
                    // The row ends in this line if the mistake is there, and all of its quotes are closed.
                    let is_error_in_this_line = dialect.find_row_boundary(&text[..length], true)
                        == RowBoundary::BadQuotes(QuoteError::TextAfterQuote);
                    let has_paired_quotes =
                        memchr_iter(b'"', &text[..length]).count().is_multiple_of(2);
                    if !is_error_in_this_line || !has_paired_quotes {
                        return Err(self.fatal_error_at_line(line_number, &quote_error.to_error()));
                    }
                    // A state file has the hashes of the rows that earlier builds could read.
                    let options = &self.table_options;
                    let may_repair = options.recognises_amounts()
                        && options.whole.is_some()
                        && options.tables.is_none();
                    let repaired =
                        dialect.with_doubled_quotes(&text[..length]).filter(|_| may_repair);
                    let item = match repaired.map(|row| table.convert_row(line_number, &row)) {
                        Some(Ok(RowOutcome::Document(document))) => read(document),
                        _ => Err(quote_error.to_error()),
                    };
                    (text.len().min(length + 1), Some(item))
                }
            };
            let lines = dialect.count_lines(&text[..next_offset]);
            self.consume(next_offset, lines);
            if let Some(item) = item {
                return Ok(Some((line_number, item)));
            }
            self.left_out_count += 1;
        }
    }

    pub(super) fn consume(&mut self, length: usize, lines: u64) {
        self.unread_offset += length;
        self.current_line += lines;
    }

    /// Reads more input until the unread text has doubled, or may be complete.
    fn fill_rows(&mut self, line_end: u8) -> Result<()> {
        let target_len = (self.buffer.len() - self.unread_offset) * 2;
        while self.fill_buffer()? {
            if self.buffer.len() - self.unread_offset >= target_len
                || self.buffer.ends_with(&[line_end])
            {
                break;
            }
        }
        Ok(())
    }

    /// Moves to the next table of a dump. Returns false at the end of the input.
    fn next_table(&mut self) -> Result<bool> {
        let InputKind::Dump(dump) = &self.input_kind else { return Ok(false) };
        let DumpProgress { requested_table, table_read } = dump.clone();
        if requested_table.is_some() && table_read.is_some() {
            return Ok(false);
        }
        let mut created_tables = BTreeMap::new();
        while let Some((line_number, statement)) = self.next_statement(&mut created_tables)? {
            // Most dumps create all tables before the first row, so nothing was read yet.
            let is_wanted = |table: &&String| {
                requested_table.as_ref().is_none_or(|requested_table| {
                    pg_copy::matches_table_name(table, requested_table)
                })
            };
            let mut found = created_tables.keys().filter(is_wanted);
            if let (Some(first), Some(second)) = (found.next(), found.next()) {
                return Err(Error::invalid(format!(
                    "the dump has several tables, such as {first:?} and {second:?}; name one of them, for \
                     example with {advice}",
                    advice = RECORDS_AT_OPTION.with_value(first)
                )));
            }
            if let Some(table_read) = &table_read {
                let table = statement.table;
                return Err(Error::invalid(format!(
                    "the dump has several tables: {table:?} begins in line {line_number}, after {table_read:?}; name one \
                     of them, for example with {advice}",
                    advice = RECORDS_AT_OPTION.with_value(&table)
                )));
            }
            if requested_table.as_ref().is_some_and(|requested_table| {
                !pg_copy::matches_table_name(&statement.table, requested_table)
            }) {
                while self.next_line()?.is_some_and(|line| !pg_copy::is_end_of_data(&line)) {}
                continue;
            }
            let table_read = Some(statement.table.clone());
            self.input_kind = InputKind::Dump(DumpProgress { requested_table, table_read });
            self.fill_sample(false)?;
            return self.begin_table(Some(&statement), true);
        }
        match (table_read, requested_table) {
            (Some(_), _) => Ok(false),
            (None, Some(requested_table)) => {
                Err(Error::invalid(format!("the dump has no table {requested_table:?} with rows")))
            }
            (None, None) => Err(Error::invalid(
                "the dump has no rows in the format of COPY; make it without --inserts and --schema-only",
            )),
        }
    }

    /// The next statement before rows, and its line. Adds the tables that are created before it to `created_tables`, with the
    /// types of their columns.
    fn next_statement(
        &mut self,
        created_tables: &mut BTreeMap<String, TypesByField>,
    ) -> Result<Option<(u64, CopyStatement)>> {
        // The table whose columns are described in the following lines.
        let mut current_table_types = None;
        loop {
            let line_number = self.current_line;
            let Some(line) = self.next_line()? else { return Ok(None) };
            if let Some(mut statement) = CopyStatement::parse(&line) {
                statement.types = created_tables.get(&statement.table).cloned().unwrap_or_default();
                return Ok(Some((line_number, statement)));
            }
            if let Some(table) = pg_copy::parse_create_table(&line) {
                current_table_types = Some(created_tables.entry(table).or_default());
            } else if let Some((name, kind)) = pg_copy::parse_column_definition(&line) {
                if let Some((types, kind)) = current_table_types.as_deref_mut().zip(kind) {
                    types.insert(name, kind);
                }
            } else {
                current_table_types = None;
            }
        }
    }

    /// Takes a line of a dump, without its end. Returns `None` at the end of the input.
    fn next_line(&mut self) -> Result<Option<Vec<u8>>> {
        if self.unread_offset == self.buffer.len() && !self.fill_buffer()? {
            return Ok(None);
        }
        let Some(length) = self.line_length()? else {
            return Err(self.fatal_error_at_line(self.current_line, &too_long_error()));
        };
        let line =
            self.buffer[self.unread_offset..self.unread_offset + length].trim_ascii_end().to_vec();
        self.consume_line(length);
        Ok(Some(line))
    }
}

/// Whether a line of `text` from `searched_len` on is a document. Sets `searched_len` to the first incomplete line.
fn has_document(text: &[u8], searched_len: &mut usize) -> bool {
    while let Some(length) = memchr(b'\n', &text[*searched_len..]) {
        if is_document(&text[*searched_len..*searched_len + length]) {
            return true;
        }
        *searched_len += length + 1;
    }
    false
}

fn line_of(text: &[u8], line_end: u8) -> &[u8] {
    &text[..memchr(line_end, text).unwrap_or(text.len())]
}

fn is_document(line: &[u8]) -> bool {
    let line = strip_trailing_comma(line).trim_ascii_start();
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
fn has_compressed_name(name: &Path) -> bool {
    let name = name.to_string_lossy().to_lowercase();
    COMPRESSED_EXTENSIONS.iter().any(|ending| name.ends_with(ending))
}

/// Whether the name of the file ends like that of a table.
fn has_table_name(name: &Path) -> bool {
    let name = name.to_string_lossy().to_lowercase();
    let unpacked = COMPRESSED_EXTENSIONS.iter().find_map(|ending| name.strip_suffix(*ending));
    let name = unpacked.unwrap_or(&name);
    TABLE_EXTENSIONS.iter().any(|ending| name.ends_with(*ending))
}
