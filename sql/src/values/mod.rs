//! The types and values of PostgreSQL, and their forms in Arrow.
//!
//! Arrow has no type for a number with its own count of decimals, and none for JSON. So a `numeric` is its text in a
//! `LargeBinary` array, and a `jsonb` is its text in a `BinaryView` array. No table and no function of DataFusion has these types.

mod arrays;
mod cast;
mod interval;
pub mod jsonb;
mod key;
mod numeric;
pub mod time;

use std::fmt;

use chrono::{NaiveDate, NaiveDateTime, NaiveTime};
use datafusion::arrow::datatypes::{DataType, IntervalUnit, TimeUnit};

pub use arrays::{array_of, read};
pub use interval::Interval;
pub use numeric::Numeric;
pub use time::Zone;

use crate::failure::{Failure, state};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Type {
    /// `NULL`, a quoted text or a parameter, whose use decides its type.
    Unknown,
    Boolean,
    Smallint,
    Integer,
    Bigint,
    Numeric,
    Float,
    Text,
    Bytes,
    Date,
    Time,
    /// `timestamp`: a time on a local clock.
    Local,
    /// `timestamptz`.
    Moment,
    Interval,
    Json,
    Array(&'static Type),
}

static ELEMENTS: [Type; 14] = {
    use Type::*;
    [
        Boolean, Smallint, Integer, Bigint, Numeric, Float, Text, Bytes, Date, Time, Local, Moment,
        Interval, Json,
    ]
};

/// In each list, a type is converted to the later ones without a cast.
const WIDENINGS: [&[Type]; 2] = [
    &[Type::Smallint, Type::Integer, Type::Bigint, Type::Numeric, Type::Float],
    &[Type::Date, Type::Local, Type::Moment],
];

impl Type {
    /// The type of an Arrow array, if SQL can compute with it.
    pub fn of(data_type: &DataType) -> Option<Type> {
        Some(match data_type {
            DataType::Null => Type::Unknown,
            DataType::Boolean => Type::Boolean,
            DataType::Int16 => Type::Smallint,
            DataType::Int32 => Type::Integer,
            DataType::Int64 | DataType::UInt32 | DataType::UInt64 => Type::Bigint,
            DataType::LargeBinary | DataType::Decimal128(..) => Type::Numeric,
            DataType::Float32 | DataType::Float64 => Type::Float,
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => Type::Text,
            DataType::Binary => Type::Bytes,
            DataType::Date32 => Type::Date,
            DataType::Time64(_) => Type::Time,
            DataType::Timestamp(_, None) => Type::Local,
            DataType::Timestamp(_, Some(_)) => Type::Moment,
            DataType::Interval(IntervalUnit::MonthDayNano) => Type::Interval,
            DataType::BinaryView => Type::Json,
            DataType::List(item) => Type::of(item.data_type())?.array()?,
            _ => return None,
        })
    }

    pub fn data_type(self, zone: &Zone) -> DataType {
        match self {
            Type::Unknown => DataType::Null,
            Type::Boolean => DataType::Boolean,
            Type::Smallint => DataType::Int16,
            Type::Integer => DataType::Int32,
            Type::Bigint => DataType::Int64,
            Type::Numeric => DataType::LargeBinary,
            Type::Float => DataType::Float64,
            Type::Text => DataType::Utf8,
            Type::Bytes => DataType::Binary,
            Type::Date => DataType::Date32,
            Type::Time => DataType::Time64(TimeUnit::Microsecond),
            Type::Local => DataType::Timestamp(TimeUnit::Microsecond, None),
            Type::Moment => DataType::Timestamp(TimeUnit::Microsecond, Some(zone.name())),
            Type::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
            Type::Json => DataType::BinaryView,
            Type::Array(element) => DataType::new_list(element.data_type(zone), true),
        }
    }

    /// The type of an array of this type. Arrays have one dimension.
    pub fn array(self) -> Option<Type> {
        ELEMENTS.iter().find(|element| **element == self.or_text()).map(Type::Array)
    }

    /// This type, or the one that an unknown value has if nothing decides it.
    pub fn or_text(self) -> Type {
        if self == Type::Unknown { Type::Text } else { self }
    }

    pub fn is_integer(self) -> bool {
        matches!(self, Type::Smallint | Type::Integer | Type::Bigint)
    }

    /// Whether DataFusion compares these values wrongly, so that it must compare their keys ([`Value::key`]).
    pub fn needs_key(self) -> bool {
        matches!(self, Type::Numeric | Type::Interval | Type::Json | Type::Array(_))
    }

    /// Whether a value is converted to `other` without a cast. The columns with JSON have the type `text`.
    pub fn widens_to(self, other: Type) -> bool {
        match (self, other) {
            (Type::Unknown, _) | (Type::Text, Type::Json) => true,
            (Type::Array(from), Type::Array(to)) => from.widens_to(*to),
            _ if self == other => true,
            _ => WIDENINGS
                .iter()
                .any(|all| all.iter().skip_while(|it| **it != self).any(|it| *it == other)),
        }
    }

    /// The type for the values of both types.
    pub fn with(self, other: Type) -> Result<Type, Failure> {
        match (self.widens_to(other), other.widens_to(self)) {
            (true, _) => Ok(other),
            (_, true) => Ok(self),
            _ => {
                let message = format!(
                    "the types {self} and {other} do not match; cast one of the values, as in amount::numeric"
                );
                Err(Failure::new(state::TYPE_MISMATCH, message))
            }
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Type::Unknown => "unknown",
            Type::Boolean => "boolean",
            Type::Smallint => "smallint",
            Type::Integer => "integer",
            Type::Bigint => "bigint",
            Type::Numeric => "numeric",
            Type::Float => "double precision",
            Type::Text => "text",
            Type::Bytes => "bytea",
            Type::Date => "date",
            Type::Time => "time",
            Type::Local => "timestamp",
            Type::Moment => "timestamptz",
            Type::Interval => "interval",
            Type::Json => "jsonb",
            Type::Array(element) => return write!(f, "{element}[]"),
        })
    }
}

#[derive(Clone, Debug)]
pub enum Value {
    Null,
    Boolean(bool),
    /// Of any size. The range is checked when it is put into an array.
    Integer(i64),
    Numeric(Numeric),
    Float(f64),
    Text(String),
    Bytes(Vec<u8>),
    Date(NaiveDate),
    Time(NaiveTime),
    Local(NaiveDateTime),
    /// In UTC.
    Moment(NaiveDateTime),
    Interval(Interval),
    /// As PostgreSQL prints it.
    Json(String),
    Array(Vec<Value>),
}

impl Value {
    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    /// The result of a computation. It must be finite.
    pub fn of_float(number: f64) -> Result<Value, Failure> {
        if number.is_finite() { Ok(Value::Float(number)) } else { Err(too_large(Type::Float)) }
    }
}

pub fn too_large(of: Type) -> Failure {
    Failure::new(state::OUT_OF_RANGE, format!("a value is out of the range of the type {of}"))
}

pub fn division_by_zero() -> Failure {
    Failure::new(state::DIVISION_BY_ZERO, "division by zero; write the divisor as nullif(x, 0)")
}

/// The error for a text that is not in a supported form.
fn unreadable(text: &str, of: Type, example: &str) -> Failure {
    let text: String = text.chars().take(100).collect();
    let message = format!("the text {text:?} cannot be read as {of}; write it like '{example}'");
    Failure::new(state::INVALID_TEXT, message)
}
