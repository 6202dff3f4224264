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

pub use arrays::{array_from_values, values_from_array};
pub use interval::Interval;
pub use numeric::Numeric;
pub use time::SqlTimeZone;

use crate::failure::{SqlError, sqlstate};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ValueType {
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
    Timestamp,
    /// `timestamptz`.
    TimestampTz,
    Interval,
    Json,
    Array(&'static ValueType),
}

static ARRAY_ELEMENT_TYPES: [ValueType; 14] = {
    use ValueType::*;
    [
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
        Timestamp,
        TimestampTz,
        Interval,
        Json,
    ]
};

/// In each list, a type is converted to the later ones without a cast.
const IMPLICIT_CAST_CHAINS: [&[ValueType]; 2] = [
    &[
        ValueType::Smallint,
        ValueType::Integer,
        ValueType::Bigint,
        ValueType::Numeric,
        ValueType::Float,
    ],
    &[ValueType::Date, ValueType::Timestamp, ValueType::TimestampTz],
];

impl ValueType {
    /// The type of an Arrow array, if SQL can compute with it.
    pub fn from_arrow(data_type: &DataType) -> Option<ValueType> {
        Some(match data_type {
            DataType::Null => ValueType::Unknown,
            DataType::Boolean => ValueType::Boolean,
            DataType::Int16 => ValueType::Smallint,
            DataType::Int32 => ValueType::Integer,
            DataType::Int64 | DataType::UInt32 | DataType::UInt64 => ValueType::Bigint,
            DataType::LargeBinary | DataType::Decimal128(..) => ValueType::Numeric,
            DataType::Float32 | DataType::Float64 => ValueType::Float,
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => ValueType::Text,
            DataType::Binary => ValueType::Bytes,
            DataType::Date32 => ValueType::Date,
            DataType::Time64(_) => ValueType::Time,
            DataType::Timestamp(_, None) => ValueType::Timestamp,
            DataType::Timestamp(_, Some(_)) => ValueType::TimestampTz,
            DataType::Interval(IntervalUnit::MonthDayNano) => ValueType::Interval,
            DataType::BinaryView => ValueType::Json,
            DataType::List(item) => ValueType::from_arrow(item.data_type())?.array_type()?,
            _ => return None,
        })
    }

    pub fn to_arrow(self, zone: &SqlTimeZone) -> DataType {
        match self {
            ValueType::Unknown => DataType::Null,
            ValueType::Boolean => DataType::Boolean,
            ValueType::Smallint => DataType::Int16,
            ValueType::Integer => DataType::Int32,
            ValueType::Bigint => DataType::Int64,
            ValueType::Numeric => DataType::LargeBinary,
            ValueType::Float => DataType::Float64,
            ValueType::Text => DataType::Utf8,
            ValueType::Bytes => DataType::Binary,
            ValueType::Date => DataType::Date32,
            ValueType::Time => DataType::Time64(TimeUnit::Microsecond),
            ValueType::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
            ValueType::TimestampTz => DataType::Timestamp(TimeUnit::Microsecond, Some(zone.name())),
            ValueType::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
            ValueType::Json => DataType::BinaryView,
            ValueType::Array(element) => DataType::new_list(element.to_arrow(zone), true),
        }
    }

    /// The type of an array of this type. Arrays have one dimension.
    pub fn array_type(self) -> Option<ValueType> {
        ARRAY_ELEMENT_TYPES
            .iter()
            .find(|element| **element == self.unknown_to_text())
            .map(ValueType::Array)
    }

    /// This type, or the one that an unknown value has if nothing decides it.
    pub fn unknown_to_text(self) -> ValueType {
        if self == ValueType::Unknown { ValueType::Text } else { self }
    }

    pub fn is_integer(self) -> bool {
        matches!(self, ValueType::Smallint | ValueType::Integer | ValueType::Bigint)
    }

    /// Whether DataFusion compares these values wrongly, so that it must compare their keys ([`Value::comparison_key`]).
    pub fn needs_sort_key(self) -> bool {
        matches!(
            self,
            ValueType::Numeric | ValueType::Interval | ValueType::Json | ValueType::Array(_)
        )
    }

    /// Whether a value is converted to `other` without a cast. The columns with JSON have the type `text`.
    pub fn casts_implicitly_to(self, other: ValueType) -> bool {
        match (self, other) {
            (ValueType::Unknown, _) | (ValueType::Text, ValueType::Json) => true,
            (ValueType::Array(from), ValueType::Array(to)) => from.casts_implicitly_to(*to),
            _ if self == other => true,
            _ => IMPLICIT_CAST_CHAINS
                .iter()
                .any(|chain| chain.iter().skip_while(|it| **it != self).any(|it| *it == other)),
        }
    }

    /// The type for the values of both types.
    pub fn common_type(self, other: ValueType) -> Result<ValueType, SqlError> {
        match (self.casts_implicitly_to(other), other.casts_implicitly_to(self)) {
            (true, _) => Ok(other),
            (_, true) => Ok(self),
            _ => {
                let message = format!(
                    "the types {self} and {other} do not match; cast one of the values, as in amount::numeric"
                );
                Err(SqlError::new(sqlstate::TYPE_MISMATCH, message))
            }
        }
    }
}

impl fmt::Display for ValueType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ValueType::Unknown => "unknown",
            ValueType::Boolean => "boolean",
            ValueType::Smallint => "smallint",
            ValueType::Integer => "integer",
            ValueType::Bigint => "bigint",
            ValueType::Numeric => "numeric",
            ValueType::Float => "double precision",
            ValueType::Text => "text",
            ValueType::Bytes => "bytea",
            ValueType::Date => "date",
            ValueType::Time => "time",
            ValueType::Timestamp => "timestamp",
            ValueType::TimestampTz => "timestamptz",
            ValueType::Interval => "interval",
            ValueType::Json => "jsonb",
            ValueType::Array(element) => return write!(f, "{element}[]"),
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
    Timestamp(NaiveDateTime),
    /// In UTC.
    TimestampTz(NaiveDateTime),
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
    pub fn from_finite_float(number: f64) -> Result<Value, SqlError> {
        if number.is_finite() {
            Ok(Value::Float(number))
        } else {
            Err(out_of_range_error(ValueType::Float))
        }
    }
}

pub fn out_of_range_error(sql_type: ValueType) -> SqlError {
    SqlError::new(
        sqlstate::OUT_OF_RANGE,
        format!("a value is out of the range of the type {sql_type}"),
    )
}

pub fn division_by_zero_error() -> SqlError {
    SqlError::new(sqlstate::DIVISION_BY_ZERO, "division by zero; write the divisor as nullif(x, 0)")
}

/// The error for a text that is not in a supported form.
fn invalid_text_error(text: &str, sql_type: ValueType, example: &str) -> SqlError {
    let text: String = text.chars().take(100).collect();
    let message =
        format!("the text {text:?} cannot be read as {sql_type}; write it like '{example}'");
    SqlError::new(sqlstate::INVALID_TEXT, message)
}
