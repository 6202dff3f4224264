//! The columns of a table: chosen by the caller, declared by the schema of a collection, or inferred from documents.

use blockdb::{Error, Record, Result};
use minicbor::Decoder;
use serde_json::Value;

use crate::column::ColumnBuilder;
use crate::column_type::{ColumnType, DEPTH_MAX, NESTED_FIELDS_MAX, ValueType, definite_len};
use crate::field_map::FieldMap;
use crate::mismatch::ColumnMismatch;

/// Columns for the attributes of a record. They come first.
pub(crate) const BUILT_IN_COLUMNS: [&str; 6] =
    ["$key", "$seq", "$time", "$revision", "$actor", "$transaction"];
/// Maximum number of columns. Each one needs memory for every row, also if few records have the field.
const COLUMNS_MAX: usize = 10_000;
/// The types that a caller can choose.
const TYPE_NAMES: &str =
    "boolean, integer, float, string, binary, timestamp, json, or one of these with [] for arrays";

/// The columns of a table and their types.
///
/// ```
/// use blockdb_arrow::Columns;
///
/// assert!(Columns::with_chosen_types([("payload", "json"), ("tags", "string[]")]).is_ok());
/// assert!(Columns::with_chosen_types([("amount", "decimal")]).is_err());
/// ```
#[derive(Clone, Debug, Default)]
pub struct Columns {
    fields: FieldMap<ColumnSpec>,
    /// Refuse irregular nested values instead of converting them to JSON text.
    refuses_irregular_nesting: bool,
    /// Convert a field with values of different types to JSON text instead of refusing it.
    converts_mixed_types_to_json: bool,
}

#[derive(Clone, Debug)]
struct ColumnSpec {
    column_type: ColumnType,
    /// The caller has chosen the type, so documents do not change it.
    is_chosen: bool,
}

impl Columns {
    /// Columns with types that the caller has chosen. Other fields of the documents become columns, too.
    pub fn with_chosen_types<'a>(
        types: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Result<Columns> {
        let mut fields = FieldMap::default();
        for (name, type_name) in types {
            if BUILT_IN_COLUMNS.contains(&name) {
                let detail = format!("the type of the column {name} cannot be chosen; remove it");
                return Err(Error::invalid(detail));
            }
            let column_type = match type_name.strip_suffix("[]") {
                Some(items) => parse_type(items).map(|items| ColumnType::Array(Box::new(items))),
                None => parse_type(type_name),
            };
            let column_type = column_type.ok_or_else(|| {
                Error::invalid(format!(
                    "invalid type {type_name:?} of the field {name}: use {TYPE_NAMES}"
                ))
            })?;
            let column = ColumnSpec { column_type, is_chosen: true };
            match fields.index_of(name) {
                Some(index) => *fields.value_mut(index) = column,
                None => {
                    fields.add(name, column);
                }
            }
        }
        Ok(Columns { fields, ..Columns::default() })
    }

    /// Adds the fields that a JSON Schema declares with a type. `selected` are the fields that the documents have, or
    /// nothing if they have all.
    pub fn with_schema(mut self, schema: &Value, selected: &[String]) -> Columns {
        for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
            let is_selected = selected.is_empty() || selected.contains(name);
            let is_new =
                self.fields.index_of(name).is_none() && !BUILT_IN_COLUMNS.contains(&name.as_str());
            let column_type = type_from_schema(schema, 1);
            if is_selected && is_new && !matches!(column_type, ColumnType::Null) {
                self.fields.add(name, ColumnSpec { column_type, is_chosen: false });
            }
        }
        self
    }

    /// Refuses nested values that do not fit into one column, instead of converting them to JSON text. This is for
    /// tables that are joined later.
    pub fn refusing_mixed_nested_values(self) -> Columns {
        Columns { refuses_irregular_nesting: true, ..self }
    }

    /// Converts a field with values of different types to JSON text, instead of refusing it.
    pub fn lenient(self) -> Columns {
        Columns { converts_mixed_types_to_json: true, ..self }
    }

    /// Adds a column for a field, also if no document has it. The documents determine its type.
    pub fn add(&mut self, name: &str) {
        if self.fields.index_of(name).is_none() && !BUILT_IN_COLUMNS.contains(&name) {
            self.fields.add(name, ColumnSpec { column_type: ColumnType::Null, is_chosen: false });
        }
    }

    /// Extends the columns so that the record fits.
    pub fn widen_for_record(&mut self, record: &Record) -> Result<()> {
        let mut field = "";
        let result = self.widen_for_document(record.document.as_bytes(), &mut field);
        result.map_err(|mismatch| mismatch.into_error(&record.key, field))
    }

    /// `field` becomes the field that is being read.
    fn widen_for_document<'d>(
        &mut self,
        document: &'d [u8],
        field: &mut &'d str,
    ) -> std::result::Result<(), ColumnMismatch> {
        let mut decoder = Decoder::new(document);
        for _ in 0..definite_len(decoder.map()?)? {
            let name = decoder.str()?;
            *field = name;
            let index = match self.fields.index_of(name) {
                Some(index) => index,
                None if BUILT_IN_COLUMNS.contains(&name) => {
                    return Err(ColumnMismatch::NoColumn(ValueType::peek(&decoder)?.name()));
                }
                None if self.fields.len() >= COLUMNS_MAX => {
                    return Err(ColumnMismatch::TooManyColumns(COLUMNS_MAX));
                }
                None => self
                    .fields
                    .add(name, ColumnSpec { column_type: ColumnType::Null, is_chosen: false }),
            };
            let column = self.fields.value_mut(index);
            if column.is_chosen {
                decoder.skip()?;
                continue;
            }
            let value_start = decoder.position();
            let result = column.column_type.widen(&mut decoder, 1);
            let becomes_json = match result {
                Err(ColumnMismatch::IrregularNesting) => !self.refuses_irregular_nesting,
                Err(ColumnMismatch::Type { .. } | ColumnMismatch::InexactFloat) => {
                    self.converts_mixed_types_to_json
                }
                _ => false,
            };
            if becomes_json {
                column.column_type = ColumnType::Json;
                decoder.set_position(value_start);
                decoder.skip()?;
            } else {
                result?;
            }
        }
        Ok(())
    }

    /// Ends the inference.
    pub(crate) fn finish_inference(&mut self) {
        for column in self.fields.values_mut() {
            if !self.refuses_irregular_nesting && !column.column_type.has_no_empty_object() {
                column.column_type = ColumnType::Json;
            }
            column.column_type.sort_fields();
        }
    }

    pub(crate) fn types(&self) -> impl Iterator<Item = (&str, &ColumnType)> {
        self.fields.iter().map(|(name, column)| (name, &column.column_type))
    }

    /// Empty columns for a batch.
    pub(crate) fn new_builders(&self) -> FieldMap<ColumnBuilder> {
        self.fields.map(|column| ColumnBuilder::new(&column.column_type))
    }
}

fn parse_type(type_name: &str) -> Option<ColumnType> {
    Some(match type_name {
        "boolean" => ColumnType::Boolean,
        "integer" => ColumnType::Integer { fits_float: true },
        "float" => ColumnType::Float,
        "string" => ColumnType::String,
        "binary" => ColumnType::Binary,
        "timestamp" => ColumnType::Timestamp,
        "json" => ColumnType::Json,
        _ => return None,
    })
}

/// The type that a JSON Schema declares (docs/guides/schema.md), or `Null` if it allows several or depends on the
/// value.
fn type_from_schema(schema: &Value, depth: usize) -> ColumnType {
    if depth > DEPTH_MAX {
        return ColumnType::Null;
    }
    match schema["format"].as_str() {
        Some("binary") => return ColumnType::Binary,
        Some("timestamp") => return ColumnType::Timestamp,
        _ => {}
    }
    let types = match &schema["type"] {
        Value::Array(types) => types.as_slice(),
        single_type => std::slice::from_ref(single_type),
    };
    let mut types = types.iter().filter_map(Value::as_str).filter(|type_name| *type_name != "null");
    let (Some(type_name), None) = (types.next(), types.next()) else { return ColumnType::Null };
    match type_name {
        "boolean" => ColumnType::Boolean,
        "integer" => ColumnType::Integer { fits_float: true },
        "number" => ColumnType::Float,
        "string" => ColumnType::String,
        "array" => ColumnType::Array(Box::new(type_from_schema(&schema["items"], depth + 1))),
        "object" => {
            let mut fields = FieldMap::default();
            let properties = schema["properties"].as_object().into_iter().flatten();
            for (name, schema) in properties.take(NESTED_FIELDS_MAX) {
                fields.add(name, type_from_schema(schema, depth + 1));
            }
            ColumnType::Object(fields)
        }
        _ => ColumnType::Null,
    }
}
