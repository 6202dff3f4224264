//! A value in a document, and conversions from Rust types. Integers and floats are distinct, even
//! if they are numerically equal.

use std::borrow::Cow;
use std::time::SystemTime;

use bytes::Bytes;

use super::{Object, Timestamp};
use crate::error::{Error, Result};

/// A value of a field.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value {
    /// Null.
    #[default]
    Null,
    /// True or false.
    Bool(bool),
    /// A 64-bit signed integer.
    Int(i64),
    /// An IEEE 754 double. Documents accept only finite values.
    Float(f64),
    /// UTF-8 text. It is never normalised.
    String(String),
    /// Bytes.
    Binary(Vec<u8>),
    /// A time in microseconds, UTC.
    Timestamp(Timestamp),
    /// Values in order.
    Array(Vec<Value>),
    /// Named values in canonical order.
    Object(Object),
}

impl Value {
    /// The name of the type in documentation and messages.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Int(_) => "integer",
            Value::Float(_) => "float",
            Value::String(_) => "string",
            Value::Binary(_) => "binary",
            Value::Timestamp(_) => "timestamp",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        }
    }

    /// Whether this is null.
    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    /// The boolean; `None` for other types.
    pub fn as_bool(&self) -> Option<bool> {
        if let Value::Bool(value) = self { Some(*value) } else { None }
    }

    /// The integer; `None` for other types.
    pub fn as_i64(&self) -> Option<i64> {
        if let Value::Int(value) = self { Some(*value) } else { None }
    }

    /// The number as a float. Integers beyond 2^53 are rounded.
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Value::Int(value) => Some(*value as f64),
            Value::Float(value) => Some(*value),
            _ => None,
        }
    }

    /// The text; `None` for other types.
    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(value) = self { Some(value) } else { None }
    }

    /// The bytes of binary data; `None` for other types.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        if let Value::Binary(value) = self { Some(value) } else { None }
    }

    /// The time; `None` for other types.
    pub fn as_timestamp(&self) -> Option<Timestamp> {
        if let Value::Timestamp(value) = self { Some(*value) } else { None }
    }

    /// The items of an array; `None` for other types.
    pub fn as_array(&self) -> Option<&[Value]> {
        if let Value::Array(value) = self { Some(value) } else { None }
    }

    /// The object; `None` for other types.
    pub fn as_object(&self) -> Option<&Object> {
        if let Value::Object(value) = self { Some(value) } else { None }
    }
}

macro_rules! impl_from_for_value {
    ($($source:ty => |$name:ident| $value:expr;)*) => {
        $(impl From<$source> for Value {
            fn from($name: $source) -> Self {
                $value
            }
        })*
    };
}

impl_from_for_value! {
    () => |_unit| Value::Null;
    bool => |value| Value::Bool(value);
    i8 => |value| Value::Int(value.into());
    i16 => |value| Value::Int(value.into());
    i32 => |value| Value::Int(value.into());
    i64 => |value| Value::Int(value);
    u8 => |value| Value::Int(value.into());
    u16 => |value| Value::Int(value.into());
    u32 => |value| Value::Int(value.into());
    f32 => |value| Value::Float(value.into());
    f64 => |value| Value::Float(value);
    char => |value| Value::String(value.into());
    &str => |value| Value::String(value.to_owned());
    &String => |value| Value::String(value.clone());
    String => |value| Value::String(value);
    Cow<'_, str> => |value| Value::String(value.into_owned());
    Bytes => |value| Value::Binary(value.into());
    Timestamp => |value| Value::Timestamp(value);
    SystemTime => |value| Value::Timestamp(value.into());
    Object => |value| Value::Object(value);
    &Value => |value| value.clone();
}

/// Creates the text with hyphens in lower case, which serde and keys use too.
#[cfg(feature = "uuid")]
impl From<uuid::Uuid> for Value {
    fn from(id: uuid::Uuid) -> Self {
        Value::String(id.to_string())
    }
}

macro_rules! impl_try_from_for_value {
    ($($source:ty)*) => {
        $(
            /// Returns `invalid_argument` for values beyond signed 64 bits.
            impl TryFrom<$source> for Value {
                type Error = Error;

                fn try_from(value: $source) -> Result<Self> {
                    i64::try_from(value).map(Value::Int).map_err(|_| {
                        Error::invalid(format!("{value} is beyond a 64-bit signed integer"))
                    })
                }
            }
        )*
    };
}

impl_try_from_for_value! { u64 usize isize i128 u128 }

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Value::Null, Into::into)
    }
}

/// Creates an array. For binary data, use `Value::Binary` or convert from [`Bytes`].
impl<T: Into<Value>> From<Vec<T>> for Value {
    fn from(items: Vec<T>) -> Self {
        Value::Array(items.into_iter().map(Into::into).collect())
    }
}

impl<T: Into<Value>, const N: usize> From<[T; N]> for Value {
    fn from(items: [T; N]) -> Self {
        Value::Array(items.into_iter().map(Into::into).collect())
    }
}

impl<T: Clone + Into<Value>> From<&[T]> for Value {
    fn from(items: &[T]) -> Self {
        Value::Array(items.iter().cloned().map(Into::into).collect())
    }
}
