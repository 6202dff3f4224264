//! A row of a table as a change to a document. A table has no types, and cannot tell null, an empty text and a missing
//! field apart. So a cell changes its field only if it differs from the cell that `export` writes for the field, and
//! fields without a column are kept.

use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use blockdb::{Document, Error, Object, Result, Timestamp, Value};

use super::identity::added_fields;
use super::parse::{ParseOptions, read_document};
use super::timestamp_fields::TimestampFields;
use crate::event_time::TimeDerivation;
use crate::input::{Column, ColumnType, RowCells, format_type_option, time};
use crate::option_names::cli_or_library_text;
use crate::spreadsheet::headings::{
    FieldNamePath, Headings, KEY_COLUMN, REVISION_COLUMN, is_record_metadata_column,
};
use crate::spreadsheet::value_to_text;

/// Number of digits that a spreadsheet keeps of a number.
const SPREADSHEET_DIGITS: usize = 15;
/// The largest relative error of a number that a spreadsheet saves as it shows it, such as `1.23457E+18`.
const DISPLAY_ROUNDING_ERROR_MAX: f64 = 1e-5;

/// The properties of a table that all of its rows share.
#[derive(Debug)]
pub struct RowSchema {
    columns: Arc<[Column]>,
    /// The headings of the columns with fields.
    headings: Headings,
    /// The place of each of these columns in a row.
    field_column_indices: Vec<usize>,
    /// The place of the column with the key: `$key`, or else the key field.
    key_column: Option<usize>,
    revision_column: Option<usize>,
    /// Whether the table has the column `$key`.
    is_blockdb_export: bool,
    /// Whether a heading such as `address.city` creates an object.
    nests_dotted_names: bool,
    /// Whether the table distinguishes an empty text from a missing value.
    has_nulls: bool,
    rounds_decimals: bool,
    timestamp_fields: Option<Arc<TimestampFields>>,
    derived_time: Arc<OnceLock<TimeDerivation>>,
    added_fields: Vec<(String, String)>,
}

impl RowSchema {
    pub fn new(cells: &RowCells, is_export: bool, options: &ParseOptions) -> Self {
        let names = cells.columns.iter().enumerate();
        let names = names
            .filter_map(|(column_index, column)| Some((column_index, column.name.as_deref()?)));
        let column_index =
            |wanted: &str| names.clone().find(|(_, name)| *name == wanted).map(|(index, _)| index);
        let key = if is_export { Some(KEY_COLUMN) } else { options.key_field.as_deref() };
        let fields =
            names.clone().filter(|(_, name)| !(is_export && is_record_metadata_column(name)));
        let (field_column_indices, texts): (Vec<usize>, Vec<String>) =
            fields.map(|(column_index, name)| (column_index, name.to_owned())).unzip();
        RowSchema {
            columns: cells.columns.clone(),
            headings: Headings::new(texts),
            field_column_indices,
            key_column: key.and_then(column_index),
            revision_column: column_index(REVISION_COLUMN).filter(|_| is_export),
            is_blockdb_export: is_export,
            nests_dotted_names: is_export || options.expands_dots,
            has_nulls: cells.has_nulls,
            rounds_decimals: options.rounds_decimals,
            timestamp_fields: options.timestamp_fields.clone(),
            derived_time: options.derived_event_time.clone(),
            added_fields: options.added_fields.clone(),
        }
    }

    /// The value of a cell. `type_hint` is a value whose type the cell keeps if it can. Returns `None` for a missing value.
    fn parse_cell(
        &self,
        column: &Column,
        cell: &str,
        type_hint: Option<&Value>,
    ) -> Result<Option<Value>> {
        let trimmed = cell.trim();
        let value = match type_hint.filter(|_| !column.is_declared) {
            Some(Value::String(stored)) if !stored.is_empty() => Some(Value::from(cell)),
            Some(Value::Int(_) | Value::Float(_)) => column.parse_exported_number(trimmed),
            Some(Value::Bool(_)) => trimmed.to_ascii_lowercase().parse().ok().map(Value::Bool),
            Some(Value::Timestamp(_)) => time::parse(trimmed).ok().map(Value::Timestamp),
            Some(type_hint @ (Value::Binary(_) | Value::Array(_) | Value::Object(_))) => {
                self.parse_compound_cell(column, trimmed, type_hint)?
            }
            _ => None,
        };
        let is_number = self.is_blockdb_export && column.kind == ColumnType::Number;
        if let Some(value) =
            value.or_else(|| column.parse_exported_number(trimmed).filter(|_| is_number))
        {
            return Ok(Some(value));
        }
        let mut json = Vec::new();
        if !column.write_json(cell, &mut json)? {
            return Ok(None);
        }
        self.parse_json_value(&json).map(Some)
    }

    /// Reads a cell as base64 or JSON. In an export, other text is refused, because it would replace a whole list.
    fn parse_compound_cell(
        &self,
        column: &Column,
        cell: &str,
        type_hint: &Value,
    ) -> Result<Option<Value>> {
        let (value, notation) = match type_hint {
            Value::Binary(_) => (BASE64_STANDARD.decode(cell).ok().map(Value::Binary), "base64"),
            _ => {
                let is_json = serde_json::from_str::<serde::de::IgnoredAny>(cell).is_ok();
                (is_json.then(|| self.parse_json_value(cell.as_bytes())).transpose()?, "JSON")
            }
        };
        if value.is_none() && self.is_blockdb_export {
            let name = column.name.as_deref().unwrap_or_default();
            return Err(Error::invalid(format!(
                "the field {name:?} has a value of type {}, but its cell is not {notation}; correct the \
                 cell, or store it as text with {}",
                type_hint.type_name(),
                format_type_option(name, ColumnType::Text)
            )));
        }
        Ok(value)
    }

    /// Parses one value in JSON.
    fn parse_json_value(&self, json: &[u8]) -> Result<Value> {
        let json = [&b"{\"cell\":"[..], json, &b"}"[..]].concat();
        let (document, _) = read_document(&json, self.rounds_decimals)?;
        Ok(document.try_to_object()?.remove("cell").unwrap_or_default())
    }

    /// Whether a cell is the one that `export` writes for the stored value.
    fn is_untouched(&self, column: &Column, cell: Option<&str>, stored: Option<&Value>) -> bool {
        match (cell, stored) {
            (None, None | Some(Value::Null)) => true,
            (Some(_), None | Some(Value::Null)) => false,
            (None, Some(stored)) => !self.has_nulls && value_to_text(stored).is_empty(),
            // A declared type converts the values of another program's table.
            (Some(cell), Some(stored)) => {
                let text = value_to_text(stored);
                // An export writes times with the offset of its chosen zone.
                let is_same_moment = |nanos| Timestamp::nanos_of_text(&text) == Some(nanos);
                (self.is_blockdb_export || !column.is_declared) && text == cell
                    || self.is_blockdb_export
                        && Timestamp::nanos_of_text(cell).is_some_and(is_same_moment)
            }
        }
    }

    /// The new value of a field whose cell was edited. `None` if the cell is another notation of the stored value.
    fn edited_value(
        &self,
        column: &Column,
        cell: &str,
        stored: &Value,
        value: Value,
    ) -> Result<Option<Value>> {
        let value = match (stored, value) {
            // An amount that is stored as text keeps its point.
            (Value::String(old), Value::String(new)) if is_decimal(old) && old.contains('.') => {
                Value::String(column.with_decimal_point(&new).unwrap_or(new))
            }
            (_, value) if column.is_declared => value,
            // Spreadsheets write 12.0 as 12.
            (Value::Float(_), Value::Int(new)) if new.unsigned_abs() <= 1 << 53 => {
                Value::Float(new as f64)
            }
            (Value::Int(old), Value::Float(new))
                if old.unsigned_abs() <= 1 << 53 && *old as f64 == new =>
            {
                return Ok(None);
            }
            (_, value) => value,
        };
        if value == *stored {
            return Ok(None);
        }
        let may_be_rounded = match stored {
            Value::Int(_) => self.is_blockdb_export,
            Value::String(old) => {
                let is_scientific = value.as_str().is_some() && cell.contains("E+");
                (self.is_blockdb_export || is_scientific) && is_decimal(old)
            }
            _ => false,
        };
        if may_be_rounded && is_rounded_by_spreadsheet(&value_to_text(stored), cell) {
            let name = column.name.as_deref().unwrap_or_default();
            let old = value_to_text(stored);
            return Err(Error::invalid(format!(
                "the column {name:?} has {cell} instead of {old}, as if a spreadsheet had rounded it; \
                 remove the column from the table, or change the record with {advice}",
                advice = cli_or_library_text("blockdb put", "put")
            )));
        }
        Ok(Some(value))
    }
}

/// Whether a text has only digits, with a sign and a decimal point at most.
fn is_decimal(text: &str) -> bool {
    let digits = text.strip_prefix(['-', '+']).unwrap_or(text).replacen('.', "", 1);
    !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a cell has the first digits of a number that is too long for a spreadsheet.
fn is_rounded_by_spreadsheet(stored: &str, cell: &str) -> bool {
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '+', '.', ','], "").trim_matches('0').len()
    };
    let is_near = |new: f64| {
        stored.parse().is_ok_and(|old: f64| (new / old - 1.0).abs() < DISPLAY_ROUNDING_ERROR_MAX)
    };
    let is_truncated = cell.contains("E+")
        || (digits(stored) > SPREADSHEET_DIGITS && digits(cell) <= SPREADSHEET_DIGITS);
    is_truncated && cell.trim().replace(',', ".").parse().is_ok_and(is_near)
}

/// A row of a table.
#[derive(Debug)]
pub struct TableRow {
    schema: Arc<RowSchema>,
    cells: Vec<Option<String>>,
    /// Why the row cannot become a new document. It can still change a stored one, if the wrong cell is untouched.
    pub conversion_error: Option<Error>,
}

impl TableRow {
    pub fn new(schema: Arc<RowSchema>, cells: RowCells) -> Self {
        TableRow { schema, cells: cells.texts, conversion_error: None }
    }

    /// Whether the table has the column `$key`.
    pub fn is_export(&self) -> bool {
        self.schema.is_blockdb_export
    }

    /// Whether the table has a column with this heading.
    pub fn has_column(&self, heading: &str) -> bool {
        self.schema.headings.texts().iter().any(|text| text == heading)
    }

    /// The cell in the column with this heading, unless it is empty.
    pub fn cell(&self, heading: &str) -> Option<&str> {
        let column =
            self.schema.columns.iter().position(|it| it.name.as_deref() == Some(heading))?;
        self.cells.get(column)?.as_deref()
    }

    /// The memory that the cells need.
    pub fn len_bytes(&self) -> usize {
        let text_bytes: usize = self.cells.iter().flatten().map(String::len).sum();
        text_bytes + self.cells.len() * size_of::<String>()
    }

    /// The cell with the key.
    pub fn key(&self) -> Option<String> {
        self.cells[self.schema.key_column?].clone()
    }

    /// The number in the column `$revision`.
    pub fn revision(&self) -> Result<Option<u64>> {
        let cell = self
            .schema
            .revision_column
            .and_then(|column_index| self.cells[column_index].as_deref());
        let Some(cell) = cell else { return Ok(None) };
        match cell.trim().parse::<u64>() {
            Ok(revision) if revision > 0 => Ok(Some(revision)),
            _ => Err(Error::invalid(format!(
                "the column $revision has {cell:?}; keep the number that export wrote, and leave it empty in a \
                 new row"
            ))),
        }
    }

    /// The document `stored` with the changes of this row. `examples` are other documents of the collection. They show
    /// where a new field belongs, and whether it is a list.
    pub fn apply_to_document(&self, stored: &Document, examples: &[Object]) -> Result<Document> {
        let schema = &*self.schema;
        let mut object = stored.try_to_object()?;
        let edits = self.edits(&object, examples)?;
        if edits.is_empty() {
            return added_fields::add_to(stored.clone(), &schema.added_fields);
        }
        // Fields are removed first, so that an object can take the place of another value.
        for (names, _) in edits.iter().filter(|(_, value)| value.is_none()) {
            remove_path(&mut object, names);
        }
        for (names, value) in edits {
            if let Some(value) = value
                && !set_path(&mut object, &names, value)
            {
                return Err(Error::invalid(format!(
                    "the field {:?} cannot be set, because a value that is not an object has its path; \
                     empty one of the two cells",
                    names.join(".")
                )));
            }
        }
        let mut document =
            added_fields::add_to(Document::from_value(&object)?, &schema.added_fields)?;
        if let Some(time) = schema.derived_time.get() {
            document = time.add_to(&document)?;
        }
        match &schema.timestamp_fields {
            Some(timestamp_fields) => timestamp_fields.convert(document),
            None => Ok(document),
        }
    }

    /// The fields that the row changes, each with its new value. `None` removes the field.
    fn edits(
        &self,
        object: &Object,
        examples: &[Object],
    ) -> Result<Vec<(FieldNamePath, Option<Value>)>> {
        let schema = &*self.schema;
        let stored_fields: Vec<_> = (0..schema.field_column_indices.len())
            .map(|field_index| schema.headings.find_field(field_index, object))
            .collect();
        let mut edits = Vec::new();
        for (field_index, column_index) in schema.field_column_indices.iter().enumerate() {
            let column = &schema.columns[*column_index];
            let cell = self.cells[*column_index].as_deref();
            let stored = stored_fields[field_index].as_ref().map(|(_, value)| *value);
            if schema.is_untouched(column, cell, stored) {
                continue;
            }
            let Some((names, stored)) = &stored_fields[field_index] else {
                let array_values = schema.headings.values_in_arrays(field_index, object);
                if array_values
                    .is_none_or(|array_values| cell != Some(&*value_to_text(&array_values)))
                {
                    edits.extend(self.edit_for_new_field(
                        field_index,
                        cell.unwrap_or_default(),
                        examples,
                    )?);
                }
                continue;
            };
            let Some(cell) = cell else {
                // The cell of an object is empty if its fields have columns.
                let is_within =
                    |inner: &[String]| inner.len() > names.len() && inner.starts_with(names);
                let has_columns = stored.as_object().is_some()
                    && stored_fields.iter().flatten().any(|(inner, _)| is_within(inner));
                if !has_columns {
                    edits.push((names.to_vec(), None));
                }
                continue;
            };
            match schema.parse_cell(column, cell, Some(*stored))? {
                None => edits.push((names.to_vec(), None)),
                Some(value) => {
                    let changed = schema.edited_value(column, cell, stored, value)?;
                    edits.extend(changed.map(|value| (names.to_vec(), Some(value))));
                }
            }
        }
        Ok(edits)
    }

    /// The edit for a cell whose field the document lacks.
    fn edit_for_new_field(
        &self,
        field_index: usize,
        cell: &str,
        examples: &[Object],
    ) -> Result<Option<(FieldNamePath, Option<Value>)>> {
        let schema = &*self.schema;
        let example =
            examples.iter().find_map(|example| schema.headings.find_field(field_index, example));
        let names = match &example {
            Some((names, _)) => names.to_vec(),
            None if schema.nests_dotted_names => schema.headings.field_path(field_index).to_vec(),
            None => vec![schema.headings.texts()[field_index].clone()],
        };
        // The type of the column already follows stored texts, numbers and times.
        let type_hint = example.map(|(_, value)| value).filter(|value| match value {
            Value::Array(_) => cell.starts_with('['),
            Value::Object(_) => cell.starts_with('{'),
            Value::Binary(_) => BASE64_STANDARD.decode(cell).is_ok(),
            _ => false,
        });
        let value = schema.parse_cell(
            &schema.columns[schema.field_column_indices[field_index]],
            cell,
            type_hint,
        )?;
        Ok(value.map(|value| (names, Some(value))))
    }
}

/// Removes a field, and the objects that are empty without it.
fn remove_path(object: &mut Object, names: &[String]) {
    let [name, rest @ ..] = names else { return };
    if !rest.is_empty() {
        let Some(Value::Object(inner)) = object.get_mut(name) else { return };
        remove_path(inner, rest);
        if !inner.is_empty() {
            return;
        }
    }
    object.remove(name);
}

/// Sets a field, and creates the objects around it. Returns false if another value has the place of such an object.
fn set_path(object: &mut Object, names: &[String], value: Value) -> bool {
    let [name, rest @ ..] = names else { return false };
    if rest.is_empty() {
        object.insert(name.as_str(), value);
        return true;
    }
    // These values have an empty cell.
    if object.get(name).is_none_or(|value| value.is_null() || value.as_str() == Some("")) {
        object.insert(name.as_str(), Object::new());
    }
    match object.get_mut(name) {
        Some(Value::Object(inner)) => set_path(inner, rest, value),
        _ => false,
    }
}
