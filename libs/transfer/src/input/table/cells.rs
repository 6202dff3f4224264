//! The cells of a row as text, so that an import can compare them with a stored record, and the reading of tables that
//! `export` has written.

use std::ops::ControlFlow;
use std::sync::Arc;

use blockdb::hosting::text::strip_bom;
use blockdb::{Timestamp, Value};

use super::Table;
use super::known::Types;
use super::number::{self, Decimal};
use super::options::TableOptions;
use super::rows::{Dialect, NULL, Notation, Sample, Splitter};
use super::structure::Structure;
use super::types::{Column, Type};
use super::whole::each_part;
use crate::spreadsheet::headings::KEY;
use crate::spreadsheet::{restore, text};

/// The separators with which spreadsheets save a table.
const SEPARATORS: [u8; 3] = [b',', b';', b'\t'];

/// The cells of a row.
#[derive(Debug)]
pub struct Cells {
    pub columns: Arc<[Column]>,
    /// The text of each cell, without the apostrophe that protects it. `None` if the cell is empty.
    pub texts: Vec<Option<String>>,
    /// Whether the table distinguishes an empty text from a missing value.
    pub has_nulls: bool,
}

impl Table {
    /// Whether the first line of a text has the heading `$key`.
    pub fn is_export(beginning: &[u8]) -> bool {
        let line = strip_bom(beginning).split(|byte| b"\r\n".contains(byte)).next();
        let mut headings = line.unwrap_or_default().split(|byte| SEPARATORS.contains(byte));
        headings.any(|heading| heading == KEY.as_bytes())
    }

    /// Takes the cells of the row that was read last. Returns `None` if the row is malformed. A value that does not fit
    /// the type of its column is returned like others.
    pub fn take_cells(&mut self) -> Option<Cells> {
        if !std::mem::take(&mut self.has_cells) {
            return None;
        }
        let Structure { columns, dialect, .. } = &self.structure;
        let has_nulls = dialect.notation == Notation::Escaped;
        let mut texts = Vec::with_capacity(columns.len());
        for (place, column) in columns.iter().enumerate() {
            let text = match self.splitter.fields.get(place) {
                Some(NULL) if !has_nulls && dialect.separator == b'\t' => return None,
                Some(NULL) if !has_nulls => None,
                Some(text) => Some(std::str::from_utf8(text).ok()?),
                None => None,
            };
            if column.name.is_none() && text.is_some_and(|text| !text.trim().is_empty()) {
                return None;
            }
            let restored = text.filter(|_| self.restores).and_then(restore);
            texts.push(restored.or(text).map(str::to_owned));
        }
        let columns = self.shared_columns.get_or_insert_with(|| columns.as_slice().into()).clone();
        Some(Cells { columns, texts, has_nulls })
    }
}

/// The options for a table whose first row has the column `$key`. Nothing about such a table has to be guessed, so any
/// names and values can be read. Returns `None` for other tables.
pub fn options_of_export(sample: Sample<'_>, options: &TableOptions) -> Option<TableOptions> {
    if options.is_plain || options.header.is_some() || !options.columns.is_empty() {
        return None;
    }
    let (separator, line) = SEPARATORS.into_iter().find_map(|separator| {
        let notation = Notation::Quoted;
        let dialect = Dialect { separator, line_end: b'\n', notation, skips_space: false };
        let row = sample.rows(dialect).next().filter(|row| row.mistake.is_none())?;
        let mut splitter = Splitter::new(dialect);
        splitter.split(row.text).ok()?;
        let fields = &splitter.fields;
        let has_key = (0..fields.len()).any(|place| fields.get(place) == Some(KEY.as_bytes()));
        has_key.then_some((separator, row.line))
    })?;
    let separator = options.separator.unwrap_or(separator);
    let decimal = options.decimal.or((separator == b',').then_some(Decimal::Point));
    Some(TableOptions {
        separator: Some(separator),
        header: Some(line),
        decimal,
        is_export: true,
        remembered: Arc::default(),
        ..options.clone()
    })
}

/// Gives a column of an export the type of its values if all of them are numbers, or all are times, exactly as `export`
/// writes them. In other tables, `1.0` next to `0.25` is text. Columns with a `known` type keep it.
pub fn find_exported_types(
    structure: &mut Structure,
    sample: Sample<'_>,
    options: &TableOptions,
    known: &Types,
) {
    let dialect = structure.dialect;
    let is_open = |column: &Column| {
        let is_known = column.name.as_ref().is_none_or(|name| known.contains_key(name));
        column.kind == Type::Text && !column.is_declared && !is_known
    };
    // `None` until the first value.
    let mut kinds: Vec<Option<Type>> =
        structure.columns.iter().map(|column| (!is_open(column)).then_some(Type::Text)).collect();
    let mut splitter = Splitter::new(dialect);
    each_part(sample.after(structure.start, dialect), dialect, options, |rows, _| {
        for row in rows {
            if row.mistake.is_some() || splitter.split(row.text).is_err() {
                continue;
            }
            for (place, kind) in kinds.iter_mut().enumerate() {
                if let Some(cell) = splitter.fields.get(place).filter(|_| *kind != Some(Type::Text))
                {
                    let found = exported_type(&String::from_utf8_lossy(cell));
                    *kind = Some(if kind.is_none_or(|kind| kind == found) {
                        found
                    } else {
                        Type::Text
                    });
                }
            }
        }
        ControlFlow::Continue(())
    });
    for (column, kind) in structure.columns.iter_mut().zip(kinds) {
        if let Some(kind) = kind.filter(|kind| *kind != Type::Text) {
            column.kind = kind;
        }
    }
}

fn exported_type(cell: &str) -> Type {
    match exported_number(cell) {
        Some(_) => Type::Number,
        None if Timestamp::parse(cell).is_ok_and(|time| time.to_string() == cell) => {
            Type::Timestamp
        }
        None => Type::Text,
    }
}

/// The number for which `export` writes exactly this cell.
fn exported_number(cell: &str) -> Option<Value> {
    let float = || cell.parse::<f64>().ok().filter(|number| number.is_finite()).map(Value::Float);
    cell.parse::<i64>().ok().map(Value::Int).or_else(float).filter(|value| text(value) == cell)
}

impl Column {
    /// The number in a cell with a decimal point, if the cell and its table have a decimal comma.
    pub fn with_point(&self, cell: &str) -> Option<String> {
        let has_comma = self.decimal == Decimal::Comma && cell.contains(',');
        number::any(cell.trim(), Decimal::Comma).filter(|_| has_comma)
    }

    /// The number in a cell, if `export` would write it in this way, and the table has decimal points.
    pub fn exported_number(&self, cell: &str) -> Option<Value> {
        exported_number(cell).filter(|_| self.decimal == Decimal::Point || !cell.contains('.'))
    }
}
