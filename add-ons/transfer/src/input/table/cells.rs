//! The cells of a row as text, so that an import can compare them with a stored record, and the reading of tables that
//! `export` has written.

use std::ops::ControlFlow;
use std::sync::Arc;

use blockdb::unstable::text::strip_bom;
use blockdb::{Timestamp, Value};

use super::TableReader;
use super::full_scan::for_each_row_chunk;
use super::known_types::TypesByField;
use super::number::{self, DecimalSeparator};
use super::options::TableOptions;
use super::rows::{Dialect, FieldNotation, NULL_MARKER, RowSplitter, TableSample};
use super::structure::TableStructure;
use super::types::{Column, ColumnType};
use crate::spreadsheet::headings::KEY_COLUMN;
use crate::spreadsheet::{restore, value_to_text};

/// The separators with which spreadsheets save a table.
const SEPARATORS: [u8; 3] = *b",;\t";

/// The cells of a row.
#[derive(Debug)]
pub struct RowCells {
    pub columns: Arc<[Column]>,
    /// The text of each cell, without the apostrophe that protects it. `None` if the cell is empty.
    pub texts: Vec<Option<String>>,
    /// Whether the table distinguishes an empty text from a missing value.
    pub has_nulls: bool,
}

impl TableReader {
    /// Whether the first line of a text has the heading `$key`.
    pub fn is_export(beginning: &[u8]) -> bool {
        let line = strip_bom(beginning).split(|byte| b"\r\n".contains(byte)).next();
        let mut headings = line.unwrap_or_default().split(|byte| SEPARATORS.contains(byte));
        headings.any(|heading| heading == KEY_COLUMN.as_bytes())
    }

    /// Takes the cells of the row that was read last. Returns `None` if the row is malformed. A value that does not fit
    /// the type of its column is returned like others.
    pub fn take_cells(&mut self) -> Option<RowCells> {
        if !std::mem::take(&mut self.has_cells) {
            return None;
        }
        let TableStructure { columns, dialect, .. } = &self.structure;
        let has_nulls = dialect.notation == FieldNotation::PostgresText;
        let mut texts = Vec::with_capacity(columns.len());
        for (column_index, column) in columns.iter().enumerate() {
            let text = match self.splitter.fields.get(column_index) {
                Some(NULL_MARKER) if !has_nulls && dialect.separator == b'\t' => return None,
                Some(NULL_MARKER) if !has_nulls => None,
                Some(text) => Some(std::str::from_utf8(text).ok()?),
                None => None,
            };
            if column.name.is_none() && text.is_some_and(|text| !text.trim().is_empty()) {
                return None;
            }
            let unescaped = text.filter(|_| self.strips_formula_guard).and_then(restore);
            texts.push(unescaped.or(text).map(str::to_owned));
        }
        let columns = self.shared_columns.get_or_insert_with(|| columns.as_slice().into()).clone();
        Some(RowCells { columns, texts, has_nulls })
    }
}

/// The options for a table whose first row has the column `$key`. Nothing about such a table has to be guessed, so any
/// names and values can be read. Returns `None` for other tables.
pub fn options_for_exported_table(
    sample: TableSample<'_>,
    options: &TableOptions,
) -> Option<TableOptions> {
    if options.is_plain || options.header_line.is_some() || !options.columns.is_empty() {
        return None;
    }
    let (separator, line) = SEPARATORS.into_iter().find_map(|separator| {
        let notation = FieldNotation::Quoted;
        let dialect = Dialect { separator, line_end: b'\n', notation, skips_space: false };
        let row = sample.rows(dialect).next().filter(|row| row.quote_error.is_none())?;
        let mut splitter = RowSplitter::new(dialect);
        splitter.split(row.text).ok()?;
        let fields = &splitter.fields;
        let has_key = (0..fields.len())
            .any(|column_index| fields.get(column_index) == Some(KEY_COLUMN.as_bytes()));
        has_key.then_some((separator, row.line))
    })?;
    let separator = options.separator.unwrap_or(separator);
    let decimal = options.decimal.or((separator == b',').then_some(DecimalSeparator::Point));
    Some(TableOptions {
        separator: Some(separator),
        header_line: Some(line),
        decimal,
        is_export: true,
        remembered: Arc::default(),
        ..options.clone()
    })
}

/// Gives a column of an export the type of its values if all of them are numbers, or all are times, exactly as `export`
/// writes them. In other tables, `1.0` next to `0.25` is text. Columns with a `known` type keep it.
pub fn find_exported_types(
    structure: &mut TableStructure,
    sample: TableSample<'_>,
    options: &TableOptions,
    known: &TypesByField,
) {
    let dialect = structure.dialect;
    let is_undetermined = |column: &Column| {
        let is_known = column.name.as_ref().is_none_or(|name| known.contains_key(name));
        column.kind == ColumnType::Text && !column.is_declared && !is_known
    };
    // `None` until the first value.
    let mut column_types: Vec<Option<ColumnType>> = structure
        .columns
        .iter()
        .map(|column| (!is_undetermined(column)).then_some(ColumnType::Text))
        .collect();
    let mut splitter = RowSplitter::new(dialect);
    for_each_row_chunk(
        sample.skip_bytes(structure.first_row_offset, dialect),
        dialect,
        options,
        |rows, _| {
            for row in rows {
                if row.quote_error.is_some() || splitter.split(row.text).is_err() {
                    continue;
                }
                for (column_index, kind) in column_types.iter_mut().enumerate() {
                    if let Some(cell) = splitter
                        .fields
                        .get(column_index)
                        .filter(|_| *kind != Some(ColumnType::Text))
                    {
                        let cell_type = exported_type(&String::from_utf8_lossy(cell));
                        *kind = Some(if kind.is_none_or(|kind| kind == cell_type) {
                            cell_type
                        } else {
                            ColumnType::Text
                        });
                    }
                }
            }
            ControlFlow::Continue(())
        },
    );
    for (column, kind) in structure.columns.iter_mut().zip(column_types) {
        if let Some(kind) = kind.filter(|kind| *kind != ColumnType::Text) {
            column.kind = kind;
        }
    }
}

fn exported_type(cell: &str) -> ColumnType {
    match parse_exported_number(cell) {
        Some(_) => ColumnType::Number,
        None if Timestamp::parse(cell).is_ok_and(|time| time.to_string() == cell) => {
            ColumnType::Timestamp
        }
        None => ColumnType::Text,
    }
}

/// The number for which `export` writes exactly this cell.
fn parse_exported_number(cell: &str) -> Option<Value> {
    let float = || cell.parse::<f64>().ok().filter(|number| number.is_finite()).map(Value::Float);
    cell.parse::<i64>()
        .ok()
        .map(Value::Int)
        .or_else(float)
        .filter(|value| value_to_text(value) == cell)
}

impl Column {
    /// The number in a cell with a decimal point, if the cell and its table have a decimal comma.
    pub fn with_decimal_point(&self, cell: &str) -> Option<String> {
        let has_comma = self.decimal == DecimalSeparator::Comma && cell.contains(',');
        number::parse_any_notation(cell.trim(), DecimalSeparator::Comma).filter(|_| has_comma)
    }

    /// The number in a cell, if `export` would write it in this way, and the table has decimal points.
    pub fn parse_exported_number(&self, cell: &str) -> Option<Value> {
        parse_exported_number(cell)
            .filter(|_| self.decimal == DecimalSeparator::Point || !cell.contains('.'))
    }
}
