//! The types of columns, and how they follow from the values of documents.

use std::sync::Arc;

use arrow_schema::{DataType, Field, TimeUnit};
use minicbor::Decoder;
use minicbor::data::Type;
use minicbor::decode::Error as Malformed;

use crate::misfit::Misfit;
use crate::named::Named;

/// Maximum number of different fields of nested objects at one place. Objects with more are maps with data as names.
pub(crate) const FIELDS_MAX: usize = 1000;
/// Maximum depth of nested columns. pyarrow accepts 64 levels.
pub(crate) const DEPTH_MAX: usize = 32;

/// The type of a value in a document. Its names are those of `blockdb::Value::type_name`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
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

impl Found {
    /// The type of the next value.
    pub fn next(decoder: &Decoder<'_>) -> Result<Found, Malformed> {
        Ok(match decoder.datatype()? {
            Type::Null => Found::Null,
            Type::Bool => Found::Boolean,
            Type::F16 | Type::F32 | Type::F64 => Found::Float,
            Type::String => Found::String,
            Type::Bytes => Found::Binary,
            Type::Tag => Found::Timestamp,
            Type::Array => Found::Array,
            Type::Map => Found::Object,
            _ => Found::Integer,
        })
    }

    pub fn name(self) -> &'static str {
        match self {
            Found::Null => "null",
            Found::Boolean => "boolean",
            Found::Integer => "integer",
            Found::Float => "float",
            Found::String => "string",
            Found::Binary => "binary",
            Found::Timestamp => "timestamp",
            Found::Array => "array",
            Found::Object => "object",
        }
    }
}

/// The type of a column, of the items of an array, or of a field of an object.
#[derive(Clone, Debug)]
pub(crate) enum Kind {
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
    Array(Box<Kind>),
    Object(Named<Kind>),
    /// Any values, as JSON text.
    Json,
}

impl Kind {
    fn of(found: Found) -> Kind {
        match found {
            Found::Null => Kind::Null,
            Found::Boolean => Kind::Boolean,
            Found::Integer => Kind::Integer { fits_float: true },
            Found::Float => Kind::Float,
            Found::String => Kind::String,
            Found::Binary => Kind::Binary,
            Found::Timestamp => Kind::Timestamp,
            Found::Array => Kind::Array(Box::new(Kind::Null)),
            Found::Object => Kind::Object(Named::default()),
        }
    }

    pub fn name(&self) -> &'static str {
        match self {
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::Integer { .. } => "integer",
            Kind::Float => "float",
            Kind::String => "string",
            Kind::Binary => "binary",
            Kind::Timestamp => "timestamp",
            Kind::Array(_) => "array",
            Kind::Object(_) => "object",
            Kind::Json => "json",
        }
    }

    /// Extends the type so that it includes the next value, and moves behind the value. After an error, the type is
    /// incomplete.
    pub fn include(&mut self, decoder: &mut Decoder<'_>, depth: usize) -> Result<(), Misfit> {
        let found = Found::next(decoder)?;
        if matches!(self, Kind::Null) {
            *self = Kind::of(found);
        }
        if matches!(self, Kind::Integer { fits_float: true }) && found == Found::Float {
            *self = Kind::Float;
        }
        if depth > DEPTH_MAX {
            return Err(Misfit::Irregular);
        }
        match (&mut *self, found) {
            (Kind::Integer { fits_float }, Found::Integer) => {
                *fits_float &= exact_float(decoder.i64()?).is_some();
            }
            (Kind::Float, Found::Integer) => {
                exact_float(decoder.i64()?).ok_or(Misfit::Inexact)?;
            }
            (Kind::Array(items), Found::Array) => {
                for _ in 0..definite(decoder.array()?)? {
                    items.include(decoder, depth + 1).map_err(Misfit::within)?;
                }
            }
            (Kind::Object(fields), Found::Object) => {
                for _ in 0..definite(decoder.map()?)? {
                    let name = decoder.str()?;
                    let place = match fields.place(name) {
                        Some(place) => place,
                        None if fields.len() == FIELDS_MAX => return Err(Misfit::Irregular),
                        None => fields.add(name, Kind::Null),
                    };
                    fields.at(place).include(decoder, depth + 1).map_err(Misfit::within)?;
                }
            }
            (Kind::Json, _)
            | (_, Found::Null)
            | (Kind::Boolean, Found::Boolean)
            | (Kind::Float, Found::Float)
            | (Kind::String, Found::String)
            | (Kind::Binary, Found::Binary)
            | (Kind::Timestamp, Found::Timestamp) => decoder.skip()?,
            (Kind::Integer { fits_float: false }, Found::Float) => return Err(Misfit::Inexact),
            (kind, found) => {
                return Err(Misfit::Type { expected: kind.name(), found: found.name() });
            }
        }
        Ok(())
    }

    /// Whether all objects have fields. Some readers refuse columns of objects without fields.
    pub fn has_fields(&self) -> bool {
        match self {
            Kind::Array(items) => items.has_fields(),
            Kind::Object(fields) => {
                fields.len() > 0 && fields.iter().all(|(_, kind)| kind.has_fields())
            }
            _ => true,
        }
    }

    /// Sorts the fields of nested objects, so that tables of different records have the same order.
    pub fn sort(&mut self) {
        match self {
            Kind::Array(items) => items.sort(),
            Kind::Object(fields) => {
                fields.values_mut().for_each(Kind::sort);
                fields.sort();
            }
            _ => {}
        }
    }

    pub fn data_type(&self) -> DataType {
        match self {
            Kind::Null => DataType::Null,
            Kind::Boolean => DataType::Boolean,
            Kind::Integer { .. } => DataType::Int64,
            Kind::Float => DataType::Float64,
            Kind::String | Kind::Json => DataType::Utf8,
            Kind::Binary => DataType::Binary,
            Kind::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into())),
            Kind::Array(items) => DataType::List(Arc::new(item_field(items.data_type()))),
            Kind::Object(fields) => {
                let fields = fields.iter();
                DataType::Struct(fields.map(|(name, kind)| field(name, kind.data_type())).collect())
            }
        }
    }
}

/// A column, or a field of a nested object. Every field can be missing.
pub(crate) fn field(name: &str, data_type: DataType) -> Field {
    Field::new(name, data_type, true)
}

/// The items of an array, with the name that pyarrow uses.
pub(crate) fn item_field(data_type: DataType) -> Field {
    field("item", data_type)
}

/// The float with the same value, if there is one.
pub(crate) fn exact_float(integer: i64) -> Option<f64> {
    let float = integer as f64;
    (float as i128 == i128::from(integer)).then_some(float)
}

/// The length of an array or object. Documents have no indefinite lengths.
pub(crate) fn definite(length: Option<u64>) -> Result<u64, Malformed> {
    length.ok_or_else(|| Malformed::message("an indefinite length"))
}
