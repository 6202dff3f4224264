//! A row of a table as a change to a document. A table has no types, and cannot tell null, an empty text and a missing
//! field apart. So a cell changes its field only if it differs from the cell that `export` writes for the field, and
//! fields without a column are kept.

use std::sync::{Arc, OnceLock};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use blockdb::{Document, Error, Object, Result, Value};

use super::parse::{Parse, read_document};
use super::times::Times;
use crate::advice::for_command_or;
use crate::event_time::DerivedTime;
use crate::input::{Cells, Column, Type, time, type_option};
use crate::spreadsheet::headings::{Headings, KEY, Names, REVISION, is_attribute};
use crate::spreadsheet::text;

/// Number of digits that a spreadsheet keeps of a number.
const SPREADSHEET_DIGITS: usize = 15;
/// The largest relative error of a number that a spreadsheet saves as it shows it, such as `1.23457E+18`.
const SHOWN_ERROR_MAX: f64 = 1e-5;

/// The properties of a table that all of its rows share.
#[derive(Debug)]
pub struct Sheet {
    columns: Arc<[Column]>,
    /// The headings of the columns with fields.
    headings: Headings,
    /// The place of each of these columns in a row.
    places: Vec<usize>,
    /// The place of the column with the key: `$key`, or else the key field.
    key: Option<usize>,
    revision: Option<usize>,
    /// Whether the table has the column `$key`.
    is_export: bool,
    /// Whether a heading such as `address.city` creates an object.
    nests: bool,
    has_nulls: bool,
    rounds: bool,
    times: Option<Arc<Times>>,
    derived_time: Arc<OnceLock<DerivedTime>>,
}

impl Sheet {
    pub fn new(cells: &Cells, is_export: bool, parse: &Parse) -> Self {
        let names = cells.columns.iter().enumerate();
        let names = names.filter_map(|(place, column)| Some((place, column.name.as_deref()?)));
        let place =
            |wanted: &str| names.clone().find(|(_, name)| *name == wanted).map(|(at, _)| at);
        let key = if is_export { Some(KEY) } else { parse.key_field.as_deref() };
        let fields = names.clone().filter(|(_, name)| !(is_export && is_attribute(name)));
        let (places, texts): (Vec<usize>, Vec<String>) =
            fields.map(|(place, name)| (place, name.to_owned())).unzip();
        Sheet {
            columns: cells.columns.clone(),
            headings: Headings::new(texts),
            places,
            key: key.and_then(place),
            revision: place(REVISION).filter(|_| is_export),
            is_export,
            nests: is_export || parse.expands_dots,
            has_nulls: cells.has_nulls,
            rounds: parse.rounds,
            times: parse.times.clone(),
            derived_time: parse.derived_time.clone(),
        }
    }

    /// The value of a cell. `like` is a value whose type the cell keeps if it can. Returns `None` for a missing value.
    fn value(&self, column: &Column, cell: &str, like: Option<&Value>) -> Result<Option<Value>> {
        let trimmed = cell.trim();
        let value = match like.filter(|_| !column.is_declared) {
            Some(Value::String(stored)) if !stored.is_empty() => Some(Value::from(cell)),
            Some(Value::Int(_) | Value::Float(_)) => column.exported_number(trimmed),
            Some(Value::Bool(_)) => trimmed.to_ascii_lowercase().parse().ok().map(Value::Bool),
            Some(Value::Timestamp(_)) => time::parse(trimmed).ok().map(Value::Timestamp),
            Some(like @ (Value::Binary(_) | Value::Array(_) | Value::Object(_))) => {
                self.compound(column, trimmed, like)?
            }
            _ => None,
        };
        let is_number = self.is_export && column.kind == Type::Number;
        if let Some(value) = value.or_else(|| column.exported_number(trimmed).filter(|_| is_number))
        {
            return Ok(Some(value));
        }
        let mut json = Vec::new();
        if !column.write(cell, &mut json)? {
            return Ok(None);
        }
        self.parse(&json).map(Some)
    }

    /// Reads a cell as base64 or JSON. In an export, other text is refused, because it would replace a whole list.
    fn compound(&self, column: &Column, cell: &str, like: &Value) -> Result<Option<Value>> {
        let (value, notation) = match like {
            Value::Binary(_) => (BASE64_STANDARD.decode(cell).ok().map(Value::Binary), "base64"),
            _ => {
                let is_json = serde_json::from_str::<serde::de::IgnoredAny>(cell).is_ok();
                (is_json.then(|| self.parse(cell.as_bytes())).transpose()?, "JSON")
            }
        };
        if value.is_none() && self.is_export {
            let name = column.name.as_deref().unwrap_or_default();
            return Err(Error::invalid(format!(
                "the field {name:?} has a value of type {}, but its cell is not {notation}; correct the \
                 cell, or store it as text with {}",
                like.type_name(),
                type_option(name, Type::Text)
            )));
        }
        Ok(value)
    }

    /// Parses one value in JSON.
    fn parse(&self, json: &[u8]) -> Result<Value> {
        let json = [&b"{\"cell\":"[..], json, &b"}"[..]].concat();
        let (document, _) = read_document(&json, self.rounds)?;
        Ok(document.try_to_object()?.remove("cell").unwrap_or_default())
    }

    /// Whether a cell is the one that `export` writes for the stored value.
    fn is_untouched(&self, column: &Column, cell: Option<&str>, stored: Option<&Value>) -> bool {
        match (cell, stored) {
            (None, None | Some(Value::Null)) => true,
            (Some(_), None | Some(Value::Null)) => false,
            (None, Some(stored)) => !self.has_nulls && text(stored).is_empty(),
            // A declared type converts the values of another program's table.
            (Some(cell), Some(stored)) => {
                (self.is_export || !column.is_declared) && text(stored) == cell
            }
        }
    }

    /// The new value of a field whose cell was edited. `None` if the cell is another notation of the stored value.
    fn changed(
        &self,
        column: &Column,
        cell: &str,
        stored: &Value,
        value: Value,
    ) -> Result<Option<Value>> {
        let value = match (stored, value) {
            // An amount that is stored as text keeps its point.
            (Value::String(old), Value::String(new)) if is_decimal(old) && old.contains('.') => {
                Value::String(column.with_point(&new).unwrap_or(new))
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
            Value::Int(_) => self.is_export,
            Value::String(old) => {
                let is_shown = value.as_str().is_some() && cell.contains("E+");
                (self.is_export || is_shown) && is_decimal(old)
            }
            _ => false,
        };
        if may_be_rounded && is_rounded(&text(stored), cell) {
            let name = column.name.as_deref().unwrap_or_default();
            let old = text(stored);
            return Err(Error::invalid(format!(
                "the column {name:?} has {cell} instead of {old}, as if a spreadsheet had rounded it; \
                 remove the column from the table, or change the record with {advice}",
                advice = for_command_or("blockdb put", "put")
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
fn is_rounded(stored: &str, cell: &str) -> bool {
    let digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '+', '.', ','], "").trim_matches('0').len()
    };
    let is_near =
        |new: f64| stored.parse().is_ok_and(|old: f64| (new / old - 1.0).abs() < SHOWN_ERROR_MAX);
    let is_cut = cell.contains("E+")
        || (digits(stored) > SPREADSHEET_DIGITS && digits(cell) <= SPREADSHEET_DIGITS);
    is_cut && cell.trim().replace(',', ".").parse().is_ok_and(is_near)
}

/// A row of a table.
#[derive(Debug)]
pub struct Row {
    sheet: Arc<Sheet>,
    cells: Vec<Option<String>>,
    /// Why the row cannot become a new document. It can still change a stored one, if the wrong cell is untouched.
    pub fault: Option<Error>,
}

impl Row {
    pub fn new(sheet: Arc<Sheet>, cells: Cells) -> Self {
        Row { sheet, cells: cells.texts, fault: None }
    }

    /// Whether the table has the column `$key`.
    pub fn is_export(&self) -> bool {
        self.sheet.is_export
    }

    /// Whether the table has a column with this heading.
    pub fn has_column(&self, heading: &str) -> bool {
        self.sheet.headings.texts().iter().any(|text| text == heading)
    }

    /// The memory that the cells need.
    pub fn len_bytes(&self) -> usize {
        let texts: usize = self.cells.iter().flatten().map(String::len).sum();
        texts + self.cells.len() * size_of::<String>()
    }

    /// The cell with the key.
    pub fn key(&self) -> Option<String> {
        self.cells[self.sheet.key?].clone()
    }

    /// The number in the column `$revision`.
    pub fn revision(&self) -> Result<Option<u64>> {
        let cell = self.sheet.revision.and_then(|place| self.cells[place].as_deref());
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
    pub fn apply(&self, stored: &Document, examples: &[Object]) -> Result<Document> {
        let sheet = &*self.sheet;
        let mut object = stored.try_to_object()?;
        let edits = self.edits(&object, examples)?;
        if edits.is_empty() {
            return Ok(stored.clone());
        }
        // Fields are removed first, so that an object can take the place of another value.
        for (names, _) in edits.iter().filter(|(_, value)| value.is_none()) {
            remove(&mut object, names);
        }
        for (names, value) in edits {
            if let Some(value) = value
                && !set(&mut object, &names, value)
            {
                return Err(Error::invalid(format!(
                    "the field {:?} cannot be set, because a value that is not an object has its path; \
                     empty one of the two cells",
                    names.join(".")
                )));
            }
        }
        let mut document = Document::from_value(&object)?;
        if let Some(time) = sheet.derived_time.get() {
            document = time.add_to(&document)?;
        }
        match &sheet.times {
            Some(times) => times.convert(document),
            None => Ok(document),
        }
    }

    /// The fields that the row changes, each with its new value. `None` removes the field.
    fn edits(&self, object: &Object, examples: &[Object]) -> Result<Vec<(Names, Option<Value>)>> {
        let sheet = &*self.sheet;
        let found: Vec<_> =
            (0..sheet.places.len()).map(|field| sheet.headings.locate(field, object)).collect();
        let mut edits = Vec::new();
        for (field, place) in sheet.places.iter().enumerate() {
            let column = &sheet.columns[*place];
            let cell = self.cells[*place].as_deref();
            let stored = found[field].as_ref().map(|(_, value)| *value);
            if sheet.is_untouched(column, cell, stored) {
                continue;
            }
            let Some((names, stored)) = &found[field] else {
                let listed = sheet.headings.in_arrays(field, object);
                if listed.is_none_or(|listed| cell != Some(&*text(&listed))) {
                    edits.extend(self.addition(field, cell.unwrap_or_default(), examples)?);
                }
                continue;
            };
            let Some(cell) = cell else {
                // The cell of an object is empty if its fields have columns.
                let is_within =
                    |inner: &[String]| inner.len() > names.len() && inner.starts_with(names);
                let has_columns = stored.as_object().is_some()
                    && found.iter().flatten().any(|(inner, _)| is_within(inner));
                if !has_columns {
                    edits.push((names.to_vec(), None));
                }
                continue;
            };
            match sheet.value(column, cell, Some(*stored))? {
                None => edits.push((names.to_vec(), None)),
                Some(value) => {
                    let changed = sheet.changed(column, cell, stored, value)?;
                    edits.extend(changed.map(|value| (names.to_vec(), Some(value))));
                }
            }
        }
        Ok(edits)
    }

    /// The edit for a cell whose field the document lacks.
    fn addition(
        &self,
        field: usize,
        cell: &str,
        examples: &[Object],
    ) -> Result<Option<(Names, Option<Value>)>> {
        let sheet = &*self.sheet;
        let example = examples.iter().find_map(|example| sheet.headings.locate(field, example));
        let names = match &example {
            Some((names, _)) => names.to_vec(),
            None if sheet.nests => sheet.headings.names(field).to_vec(),
            None => vec![sheet.headings.texts()[field].clone()],
        };
        // The type of the column already follows stored texts, numbers and times.
        let like = example.map(|(_, value)| value).filter(|value| match value {
            Value::Array(_) => cell.starts_with('['),
            Value::Object(_) => cell.starts_with('{'),
            Value::Binary(_) => BASE64_STANDARD.decode(cell).is_ok(),
            _ => false,
        });
        let value = sheet.value(&sheet.columns[sheet.places[field]], cell, like)?;
        Ok(value.map(|value| (names, Some(value))))
    }
}

/// Removes a field, and the objects that are empty without it.
fn remove(object: &mut Object, names: &[String]) {
    let [name, rest @ ..] = names else { return };
    if !rest.is_empty() {
        let Some(Value::Object(inner)) = object.get_mut(name) else { return };
        remove(inner, rest);
        if !inner.is_empty() {
            return;
        }
    }
    object.remove(name);
}

/// Sets a field, and creates the objects around it. Returns false if another value has the place of such an object.
fn set(object: &mut Object, names: &[String], value: Value) -> bool {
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
        Some(Value::Object(inner)) => set(inner, rest, value),
        _ => false,
    }
}
