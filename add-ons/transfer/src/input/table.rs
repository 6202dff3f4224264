//! Tables: CSV, TSV and the text format of PostgreSQL's `COPY`. Each row becomes a document in JSON, so the reader passes
//! rows on like the documents of other inputs. Where no text in JSON is needed, `encoder.rs` makes the same documents directly.
//!
//! ```text
//!   sample ──▶ layout (separator, names) ──▶ survey, inference (a type per column) ──▶ structure
//!   row ──▶ rows (fields) ──▶ types (values in JSON) ──▶ document
//! ```
//!
//! All rows of a file determine the types. In a pipe, the beginning decides, and a later row that does not fit is
//! rejected alone.

mod cells;
mod currencies;
mod decimal_mark;
mod earlier_tables;
mod encoder;
mod full_scan;
mod header;
mod inference;
mod known_types;
mod layout;
pub mod number;
mod options;
pub mod pg_copy;
mod preamble;
mod ragged_rows;
mod repeated_header;
mod rows;
mod statement_sections;
mod structure;
mod summary_rows;
mod survey;
mod type_evidence;
mod types;
pub mod values;

use blockdb::unstable::text::strip_bom;
use blockdb::{Error, Result};

pub use cells::RowCells;
pub use earlier_tables::EarlierInputTables;
pub use encoder::RowEncoder;
pub use full_scan::RereadableFile;
pub use header::not_utf8_error;
pub use known_types::{StoredTypesRegistration, TypesByField};
pub use number::DecimalSeparator;
pub use options::{
    InputFormat, TableOptions, check_separator, declarable_type_by_name, parse_separator,
    parse_type,
};
pub use rows::{Dialect, QuoteError, RowBoundary, TableSample};
pub use structure::TableStructure;
pub use types::{Column, ColumnType, format_type_option, is_missing_value_marker};

use crate::input::{INVALID_BYTES_NOTE, MARKDOWN_FENCE, escape_stray_bytes};
use crate::spreadsheet::headings::{KEY_COLUMN, is_record_metadata_column};
use crate::spreadsheet::restore;

use pg_copy::CopyStatement;
use repeated_header::{HeaderMatch, HeaderMatcher};
use rows::{FieldNotation, NULL_MARKER, RowFields, RowSplitter};

use crate::option_names::{AS_IS_OPTION, INPUT_FORMAT};

/// Maximum number of columns that the note about a table lists.
const LISTED_COLUMNS_MAX: usize = 12;

/// Maximum number of totals and remarks that notes name.
const NAMED_SUMMARIES_MAX: usize = 5;

/// A table whose columns are known.
pub struct TableReader {
    splitter: RowSplitter,
    pub structure: TableStructure,
    /// The beginning of each field in JSON: the name and a colon. Empty if the column is left out.
    json_name_prefixes: Vec<Vec<u8>>,
    /// The column with the key, if `export` has written the table.
    key_column: Option<usize>,
    /// The header, unless rows are read as by an earlier build.
    header_matcher: Option<HeaderMatcher>,
    /// Whether the apostrophe before a formula is removed.
    strips_formula_guard: bool,
    /// Whether a cell that does not fit the type of its column is stored as text.
    keeps_mismatched_cells: bool,
    /// Whether the splitter has the cells of a row that fits the table.
    has_cells: bool,
    /// A copy of the columns that all [`RowCells`] of this table share. It is made for the first of them.
    shared_columns: Option<std::sync::Arc<[Column]>>,
    /// The number of totals and remarks that were left out.
    skipped_summary_count: usize,
    /// The document of the current row.
    document: Vec<u8>,
    /// Sentences for the user about the table.
    pub notes: Vec<String>,
}

/// The result of reading a row.
pub enum RowOutcome<'a> {
    /// The document in JSON. If the table has keys, it is in an object with its key.
    Document(&'a [u8]),
    /// The row is empty.
    Empty,
    /// The row is a total, or a remark below the table.
    Summary,
    /// The row repeats the header.
    RepeatedHeader,
    /// The row has the names of the header in another order.
    ReorderedHeader,
    /// The table ends before this row.
    End,
}

impl TableReader {
    /// Determines how the table is read, see [`TableStructure::determine`].
    pub fn begin(
        sample: TableSample<'_>,
        options: &TableOptions,
        copy_statement: Option<&CopyStatement>,
        is_certainly_table: bool,
    ) -> Result<Option<TableReader>> {
        let mut notes = Vec::new();
        let export_options =
            cells::options_for_exported_table(sample, options).filter(|_| copy_statement.is_none());
        let known_types = export_options.as_ref().map(|options| options.known.types());
        let options = export_options.as_ref().unwrap_or(options);
        let determined = TableStructure::determine(
            sample,
            options,
            copy_statement,
            is_certainly_table,
            &mut notes,
        )?;
        let Some(mut structure) = determined else { return Ok(None) };
        if let Some(known) = &known_types {
            cells::find_exported_types(&mut structure, sample, options, known);
        }
        let is_key = |column: &Column| column.name.as_deref() == Some(KEY_COLUMN);
        let may_be_export = !options.is_plain && copy_statement.is_none();
        let key_column = structure.columns.iter().position(is_key).filter(|_| may_be_export);
        if let Some(key_column) = key_column {
            // A key such as 12.50 must keep its digits.
            structure.columns[key_column].kind = ColumnType::Text;
            notes.push(format!(
                "the table is an export of BlockDB: its rows get the keys in $key, and $seq, $time and the like are \
                 left out; {AS_IS_OPTION} stores them as fields"
            ));
        }
        notes.insert(0, describe_columns(&structure.columns));
        let mut json_name_prefixes = Vec::new();
        for column in &structure.columns {
            let name = column.name.as_deref().unwrap_or_default();
            if key_column.is_some() && is_record_metadata_column(name) {
                json_name_prefixes.push(Vec::new());
                continue;
            }
            let name = serde_json::to_vec(name).map_err(|error| Error::invalid(error.to_string()));
            json_name_prefixes.push([name?.as_slice(), b":"].concat());
        }
        let splitter = RowSplitter::new(structure.dialect);
        let header_matcher = structure.header_fields.as_deref().map(HeaderMatcher::new);
        let strips_formula_guard =
            !options.is_plain && structure.dialect.notation != FieldNotation::PostgresText;
        let document = Vec::new();
        Ok(Some(TableReader {
            splitter,
            structure,
            json_name_prefixes,
            key_column,
            header_matcher,
            strips_formula_guard,
            keeps_mismatched_cells: options.keeps_all,
            has_cells: false,
            shared_columns: None,
            skipped_summary_count: 0,
            document,
            notes,
        }))
    }

    /// Whether [`TableReader::convert_row`] returns each document in an object together with its key.
    pub fn has_key_column(&self) -> bool {
        self.key_column.is_some()
    }

    /// The notation of the table.
    pub fn dialect(&self) -> Dialect {
        self.structure.dialect
    }

    /// Whether a line is a remark below the table.
    pub fn is_footer(&self, line: &[u8]) -> bool {
        self.structure.summaries.is_footer(line)
    }

    /// Reports that the row in `line` is left out.
    pub fn note_skipped_summary(&mut self, line: u64) {
        self.skipped_summary_count += 1;
        if self.skipped_summary_count <= NAMED_SUMMARIES_MAX {
            self.notes.push(format!(
                "line {line} is a total or a remark, and is left out; {AS_IS_OPTION} adds such lines"
            ));
        } else if self.skipped_summary_count == NAMED_SUMMARIES_MAX + 1 {
            self.notes.push("more totals or remarks are left out".to_owned());
        }
    }

    /// Converts the row in `line` to a document.
    pub fn convert_row(&mut self, line: u64, row: &[u8]) -> Result<RowOutcome<'_>> {
        // A continuation is a row that only continues a text of the row above it, to which it is appended.
        let continued = self.structure.continuations.range(..line).next_back();
        if continued.and_then(|(_, rows)| rows.last()).is_some_and(|last| line <= last.line) {
            return Ok(RowOutcome::Empty);
        }
        let notation = self.dialect().notation;
        if notation == FieldNotation::PostgresText && pg_copy::is_end_of_data(row) {
            return Ok(RowOutcome::End);
        }
        // With `structure.escapes`, invalid bytes are stored as text such as `\xFC`.
        let backslash = if notation == FieldNotation::PostgresText { r"\\" } else { r"\" };
        let escaped = escape_stray_bytes(row, backslash).filter(|_| self.structure.escapes);
        self.notes.extend(escaped.as_ref().map(|_| INVALID_BYTES_NOTE.to_owned()));
        let row = escaped.as_ref().map_or(row, String::as_bytes);
        // Each of several joined files can begin with a byte-order mark.
        let may_have_bom = self.header_matcher.is_some() && notation != FieldNotation::PostgresText;
        self.splitter.split(if may_have_bom { strip_bom(row) } else { row })?;
        for continuation in self.structure.continuations.get(&line).into_iter().flatten() {
            self.splitter.fields.append_to_field(continuation.column_index, &continuation.text);
        }
        let fields = &self.splitter.fields;
        if let Some(outcome) = self.classify_non_data_row(row, fields)? {
            return Ok(outcome);
        }
        self.has_cells = true;
        let mut document = std::mem::take(&mut self.document);
        let out = &mut document;
        out.clear();
        if let Some(column_index) = self.key_column {
            let key =
                fields.get(column_index).filter(|key| *key != NULL_MARKER).map(std::str::from_utf8);
            let key = key.transpose().map_err(|_| not_utf8_error())?;
            let key = key.map(|key| restore(key).unwrap_or(key));
            out.extend_from_slice(b"{\"key\":");
            let written = serde_json::to_writer(&mut *out, &key);
            written.map_err(|error| Error::invalid(error.to_string()))?;
            out.extend_from_slice(b",\"document\":");
        }
        let document_start = out.len();
        out.push(b'{');
        for (column_index, (column, name_prefix)) in
            self.structure.columns.iter().zip(&self.json_name_prefixes).enumerate()
        {
            let Some(value) = self.cell(fields, column_index)? else { continue };
            let field_start = out.len();
            if field_start > document_start + 1 {
                out.push(b',');
            }
            out.extend_from_slice(name_prefix);
            match column.write_json(value, out) {
                Ok(true) => {}
                Ok(false) => out.truncate(field_start),
                Err(_) if self.keeps_mismatched_cells => {
                    out.extend(serde_json::Value::from(value).to_string().bytes())
                }
                Err(error) => return Err(error),
            }
        }
        out.push(b'}');
        if self.key_column.is_some() {
            out.push(b'}');
        }
        self.document = document;
        Ok(RowOutcome::Document(&self.document))
    }

    /// The meaning of a row that has no document. Returns `None` if its `fields` are values of the columns.
    fn classify_non_data_row(
        &self,
        row: &[u8],
        fields: &RowFields,
    ) -> Result<Option<RowOutcome<'static>>> {
        let TableStructure { columns, header_width: width, dialect, .. } = &self.structure;
        match self.header_matcher.as_ref().map(|matcher| matcher.compare(fields)) {
            Some(HeaderMatch::Same) => return Ok(Some(RowOutcome::RepeatedHeader)),
            Some(HeaderMatch::Reordered) => return Ok(Some(RowOutcome::ReorderedHeader)),
            Some(HeaderMatch::None) | None => {}
        }
        // In a dump, such a row has missing values and empty texts.
        let is_dump_row =
            dialect.notation == FieldNotation::PostgresText && fields.len() == columns.len();
        if fields.len_without_trailing_blanks() == 0 && !is_dump_row {
            return Ok(Some(RowOutcome::Empty));
        }
        if self.structure.summaries.is_summary_row(row, fields) {
            return Ok(Some(RowOutcome::Summary));
        }
        if !fields.fits_table(columns.len(), self.structure.optional_field_count, *width) {
            if row.trim_ascii() == MARKDOWN_FENCE {
                return Ok(Some(RowOutcome::Empty));
            }
            return Err(field_count_error(fields.len(), columns.len()));
        }
        Ok(None)
    }

    /// The text of the cell at `column_index`. Returns `None` if the document gets no field for it.
    #[inline]
    fn cell<'f>(&self, fields: &'f RowFields, column_index: usize) -> Result<Option<&'f str>> {
        let dialect = self.dialect();
        let column = &self.structure.columns[column_index];
        let Some(value) =
            fields.get(column_index).filter(|_| !self.json_name_prefixes[column_index].is_empty())
        else {
            return Ok(None);
        };
        if value == NULL_MARKER && dialect.notation != FieldNotation::PostgresText {
            if dialect.separator != b'\t' {
                return Ok(None);
            }
            return Err(Error::invalid(format!(
                "\\N is a missing value in files of PostgreSQL and MySQL; read the file with {advice}",
                advice = INPUT_FORMAT.with_value("copy")
            )));
        }
        let value = std::str::from_utf8(value).map_err(|_| not_utf8_error())?;
        let value = match column.kind {
            ColumnType::Text if self.strips_formula_guard => restore(value).unwrap_or(value),
            _ => value,
        };
        match column.name {
            Some(_) => Ok(Some(value)),
            None if value.trim().is_empty() => Ok(None),
            None => Err(Error::invalid(format!(
                "column {} has a value, but no name in the header",
                column_index + 1
            ))),
        }
    }
}

/// A sentence with the columns and their types.
fn describe_columns(columns: &[Column]) -> String {
    let named = columns.iter().filter_map(|column| Some((column.name.as_ref()?, column.kind)));
    let listed: Vec<String> = named
        .take(LISTED_COLUMNS_MAX)
        .map(|(name, kind)| format!("{name} ({})", kind.name()))
        .collect();
    let more = match columns.len().saturating_sub(LISTED_COLUMNS_MAX) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    format!("the input is a table with the columns {}{more}", listed.join(", "))
}

/// The error for a row with another number of fields than the table.
fn field_count_error(found: usize, expected: usize) -> Error {
    Error::invalid(format!("the row has {found} fields, but the table has {expected} columns"))
}

#[cfg(test)]
mod tests;
