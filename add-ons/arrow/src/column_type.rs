//! The types of columns, and how they follow from the values of documents.

use std::sync::Arc;

use arrow_schema::{DataType, Field, TimeUnit};
use minicbor::Decoder;
use minicbor::data::Type;
use minicbor::decode::Error as Malformed;

use crate::field_map::FieldMap;
use crate::mismatch::ColumnMismatch;

/// Maximum number of different fields of nested objects at one place. Objects with more are maps with data as names.
pub(crate) const NESTED_FIELDS_MAX: usize = 1000;
/// Maximum depth of nested columns. pyarrow accepts 64 levels.
pub(crate) const DEPTH_MAX: usize = 32;

/// The type of a value in a document. Its names are those of `blockdb::Value::type_name`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueType {
    Null,
    Boolean,
    Integer,
    Float,
    String,
    Binary,
    Timestamp,
    Array,
    Object,
}

impl ValueType {
    /// The type of the next value.
    pub fn peek(decoder: &Decoder<'_>) -> Result<ValueType, Malformed> {
        Ok(match decoder.datatype()? {
            Type::Null => ValueType::Null,
            Type::Bool => ValueType::Boolean,
            Type::F16 | Type::F32 | Type::F64 => ValueType::Float,
            Type::String => ValueType::String,
            Type::Bytes => ValueType::Binary,
            Type::Tag => ValueType::Timestamp,
            Type::Array => ValueType::Array,
            Type::Map => ValueType::Object,
            _ => ValueType::Integer,
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            ValueType::Null => "null",
            ValueType::Boolean => "boolean",
            ValueType::Integer => "integer",
            ValueType::Float => "float",
            ValueType::String => "string",
            ValueType::Binary => "binary",
            ValueType::Timestamp => "timestamp",
            ValueType::Array => "array",
            ValueType::Object => "object",
        }
    }
}

/// The type of a column, of the items of an array, or of a field of an object.
#[derive(Clone, Debug)]
pub(crate) enum ColumnType {
    /// All values so far are null.
    Null,
    Boolean,
    /// `fits_float` is false if a float cannot represent one of the values.
    Integer {
        fits_float: bool,
    },
    Float,
    String,
    Binary,
    Timestamp,
    Array(Box<ColumnType>),
    Object(FieldMap<ColumnType>),
    /// Any values, as JSON text.
    Json,
}

impl ColumnType {
    fn from_value_type(value_type: ValueType) -> ColumnType {
        match value_type {
            ValueType::Null => ColumnType::Null,
            ValueType::Boolean => ColumnType::Boolean,
            ValueType::Integer => ColumnType::Integer { fits_float: true },
            ValueType::Float => ColumnType::Float,
            ValueType::String => ColumnType::String,
            ValueType::Binary => ColumnType::Binary,
            ValueType::Timestamp => ColumnType::Timestamp,
            ValueType::Array => ColumnType::Array(Box::new(ColumnType::Null)),
            ValueType::Object => ColumnType::Object(FieldMap::default()),
        }
    }

    pub fn name(&self) -> &'static str {
        match self {
            ColumnType::Null => "null",
            ColumnType::Boolean => "boolean",
            ColumnType::Integer { .. } => "integer",
            ColumnType::Float => "float",
            ColumnType::String => "string",
            ColumnType::Binary => "binary",
            ColumnType::Timestamp => "timestamp",
            ColumnType::Array(_) => "array",
            ColumnType::Object(_) => "object",
            ColumnType::Json => "json",
        }
    }

    /// Extends the type so that it includes the next value, and moves behind the value. After an error, the type is
    /// incomplete.
    pub fn widen(&mut self, decoder: &mut Decoder<'_>, depth: usize) -> Result<(), ColumnMismatch> {
        let value_type = ValueType::peek(decoder)?;
        if matches!(self, ColumnType::Null) {
            *self = ColumnType::from_value_type(value_type);
        }
        if matches!(self, ColumnType::Integer { fits_float: true })
            && value_type == ValueType::Float
        {
            *self = ColumnType::Float;
        }
        if depth > DEPTH_MAX {
            return Err(ColumnMismatch::IrregularNesting);
        }
        match (&mut *self, value_type) {
            (ColumnType::Integer { fits_float }, ValueType::Integer) => {
                *fits_float &= to_exact_float(decoder.i64()?).is_some();
            }
            (ColumnType::Float, ValueType::Integer) => {
                to_exact_float(decoder.i64()?).ok_or(ColumnMismatch::InexactFloat)?;
            }
            (ColumnType::Array(items), ValueType::Array) => {
                for _ in 0..definite_len(decoder.array()?)? {
                    items
                        .widen(decoder, depth + 1)
                        .map_err(ColumnMismatch::into_parent_mismatch)?;
                }
            }
            (ColumnType::Object(fields), ValueType::Object) => {
                for _ in 0..definite_len(decoder.map()?)? {
                    let name = decoder.str()?;
                    let index = match fields.index_of(name) {
                        Some(index) => index,
                        None if fields.len() == NESTED_FIELDS_MAX => {
                            return Err(ColumnMismatch::IrregularNesting);
                        }
                        None => fields.add(name, ColumnType::Null),
                    };
                    fields
                        .value_mut(index)
                        .widen(decoder, depth + 1)
                        .map_err(ColumnMismatch::into_parent_mismatch)?;
                }
            }
            (ColumnType::Json, _)
            | (_, ValueType::Null)
            | (ColumnType::Boolean, ValueType::Boolean)
            | (ColumnType::Float, ValueType::Float)
            | (ColumnType::String, ValueType::String)
            | (ColumnType::Binary, ValueType::Binary)
            | (ColumnType::Timestamp, ValueType::Timestamp) => decoder.skip()?,
            (ColumnType::Integer { fits_float: false }, ValueType::Float) => {
                return Err(ColumnMismatch::InexactFloat);
            }
            (column_type, value_type) => {
                return Err(ColumnMismatch::Type {
                    expected: column_type.name(),
                    found: value_type.name(),
                });
            }
        }
        Ok(())
    }

    /// Whether all objects have fields. Some readers refuse columns of objects without fields.
    pub fn has_no_empty_object(&self) -> bool {
        match self {
            ColumnType::Array(items) => items.has_no_empty_object(),
            ColumnType::Object(fields) => {
                fields.len() > 0
                    && fields.iter().all(|(_, column_type)| column_type.has_no_empty_object())
            }
            _ => true,
        }
    }

    /// Sorts the fields of nested objects, so that tables of different records have the same order.
    pub fn sort_fields(&mut self) {
        match self {
            ColumnType::Array(items) => items.sort_fields(),
            ColumnType::Object(fields) => {
                fields.values_mut().for_each(ColumnType::sort_fields);
                fields.sort();
            }
            _ => {}
        }
    }

    pub fn data_type(&self) -> DataType {
        match self {
            ColumnType::Null => DataType::Null,
            ColumnType::Boolean => DataType::Boolean,
            ColumnType::Integer { .. } => DataType::Int64,
            ColumnType::Float => DataType::Float64,
            ColumnType::String | ColumnType::Json => DataType::Utf8,
            ColumnType::Binary => DataType::Binary,
            ColumnType::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            ColumnType::Array(items) => DataType::List(Arc::new(item_field(items.data_type()))),
            ColumnType::Object(fields) => {
                let fields = fields.iter();
                DataType::Struct(
                    fields
                        .map(|(name, column_type)| nullable_field(name, column_type.data_type()))
                        .collect(),
                )
            }
        }
    }
}

/// A column, or a field of a nested object. Every field can be missing.
pub(crate) fn nullable_field(name: &str, data_type: DataType) -> Field {
    Field::new(name, data_type, true)
}

/// The items of an array, with the name that pyarrow uses.
pub(crate) fn item_field(data_type: DataType) -> Field {
    nullable_field("item", data_type)
}

/// The float with the same value, if there is one.
pub(crate) fn to_exact_float(integer: i64) -> Option<f64> {
    let float = integer as f64;
    (float as i128 == i128::from(integer)).then_some(float)
}

/// The length of an array or object. Documents have no indefinite lengths.
pub(crate) fn definite_len(length: Option<u64>) -> Result<u64, Malformed> {
    length.ok_or_else(|| Malformed::message("an indefinite length"))
}
