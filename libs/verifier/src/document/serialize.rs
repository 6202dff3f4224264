//! Conversion from serde types to values, and serialization of value types. Types see the same
//! structure as in JSON: string keys, enums tagged by their variant, `{"$timestamp": …}` and
//! `{"$binary": …}`. The last two always become [`Value::Timestamp`] and [`Value::Binary`].

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::ser::{self, Serialize, SerializeMap, Serializer};

use super::from_json::{parse_binary, parse_timestamp};
use super::{BINARY_FIELD, Document, InvalidValueError, Object, TIMESTAMP_FIELD, Timestamp, Value};

/// Converts any serde type into a value.
pub(super) fn to_value<T: Serialize + ?Sized>(value: &T) -> Result<Value, InvalidValueError> {
    value.serialize(ValueSerializer)
}

impl ser::Error for InvalidValueError {
    fn custom<T: std::fmt::Display>(message: T) -> Self {
        InvalidValueError::new(message.to_string())
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serialize_reserved_field(serializer, TIMESTAMP_FIELD, &self.to_string())
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Value::Null => serializer.serialize_unit(),
            Value::Bool(value) => serializer.serialize_bool(*value),
            Value::Int(value) => serializer.serialize_i64(*value),
            Value::Float(value) => serializer.serialize_f64(*value),
            Value::String(value) => serializer.serialize_str(value),
            Value::Binary(value) => {
                serialize_reserved_field(serializer, BINARY_FIELD, &STANDARD.encode(value))
            }
            Value::Timestamp(value) => value.serialize(serializer),
            Value::Array(items) => items.serialize(serializer),
            Value::Object(object) => object.serialize(serializer),
        }
    }
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl Serialize for Document {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.try_to_object().map_err(ser::Error::custom)?.serialize(serializer)
    }
}

fn serialize_reserved_field<S: Serializer>(
    serializer: S,
    field: &str,
    text: &str,
) -> Result<S::Ok, S::Error> {
    let mut map = serializer.serialize_map(Some(1))?;
    map.serialize_entry(field, text)?;
    map.end()
}

struct ValueSerializer;

/// Collects the items of an array or of an enum variant's payload.
struct ArraySerializer {
    items: Vec<Value>,
    variant: Option<&'static str>,
}

/// Collects the fields of an object or of an enum variant's payload.
struct ObjectSerializer {
    fields: Vec<(String, Value)>,
    pending_name: Option<String>,
    variant: Option<&'static str>,
}

impl ArraySerializer {
    fn new(length: Option<usize>, variant: Option<&'static str>) -> Self {
        ArraySerializer { items: Vec::with_capacity(length.unwrap_or(0).min(1024)), variant }
    }

    fn push<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), InvalidValueError> {
        let item = to_value(item)
            .map_err(|error| error.prepend_path_segment(&self.items.len().to_string()))?;
        self.items.push(item);
        Ok(())
    }

    fn finish(self) -> Result<Value, InvalidValueError> {
        Ok(wrap_in_variant(self.variant, Value::Array(self.items)))
    }
}

impl ObjectSerializer {
    fn new(length: Option<usize>, variant: Option<&'static str>) -> Self {
        let fields = Vec::with_capacity(length.unwrap_or(0).min(1024));
        ObjectSerializer { fields, pending_name: None, variant }
    }

    fn push<T: Serialize + ?Sized>(
        &mut self,
        name: String,
        value: &T,
    ) -> Result<(), InvalidValueError> {
        let value = to_value(value).map_err(|error| error.prepend_path_segment(&name))?;
        self.fields.push((name, value));
        Ok(())
    }

    fn finish(self) -> Result<Value, InvalidValueError> {
        let value = match &self.fields[..] {
            [(name, Value::String(text))] if name == BINARY_FIELD => {
                Value::Binary(parse_binary(text)?)
            }
            [(name, Value::String(text))] if name == TIMESTAMP_FIELD => {
                Value::Timestamp(parse_timestamp(text)?)
            }
            _ => Value::Object(Object::from_fields(self.fields)?),
        };
        Ok(wrap_in_variant(self.variant, value))
    }
}

fn wrap_in_variant(variant: Option<&'static str>, value: Value) -> Value {
    match variant {
        Some(variant) => Value::Object(Object::from_iter([(variant, value)])),
        None => value,
    }
}

fn int_value<T: TryInto<i64> + Copy + std::fmt::Display>(
    value: T,
) -> Result<Value, InvalidValueError> {
    let out_of_range_error =
        |_| InvalidValueError::new(format!("{value} is beyond a 64-bit signed integer"));
    value.try_into().map(Value::Int).map_err(out_of_range_error)
}

macro_rules! serialize_integer_methods {
    ($($method:ident $source:ty;)*) => {
        $(fn $method(self, value: $source) -> Result<Value, InvalidValueError> {
            int_value(value)
        })*
    };
}

impl Serializer for ValueSerializer {
    type Ok = Value;
    type Error = InvalidValueError;
    type SerializeSeq = ArraySerializer;
    type SerializeTuple = ArraySerializer;
    type SerializeTupleStruct = ArraySerializer;
    type SerializeTupleVariant = ArraySerializer;
    type SerializeMap = ObjectSerializer;
    type SerializeStruct = ObjectSerializer;
    type SerializeStructVariant = ObjectSerializer;

    serialize_integer_methods! {
        serialize_i8 i8; serialize_i16 i16; serialize_i32 i32; serialize_i64 i64;
        serialize_u8 u8; serialize_u16 u16; serialize_u32 u32; serialize_u64 u64;
        serialize_i128 i128; serialize_u128 u128;
    }

    fn serialize_bool(self, value: bool) -> Result<Value, InvalidValueError> {
        Ok(Value::Bool(value))
    }

    fn serialize_f32(self, value: f32) -> Result<Value, InvalidValueError> {
        Ok(Value::Float(value.into()))
    }

    fn serialize_f64(self, value: f64) -> Result<Value, InvalidValueError> {
        Ok(Value::Float(value))
    }

    fn serialize_char(self, value: char) -> Result<Value, InvalidValueError> {
        Ok(value.into())
    }

    fn serialize_str(self, value: &str) -> Result<Value, InvalidValueError> {
        Ok(value.into())
    }

    fn serialize_bytes(self, value: &[u8]) -> Result<Value, InvalidValueError> {
        Ok(Value::Binary(value.to_vec()))
    }

    fn serialize_none(self) -> Result<Value, InvalidValueError> {
        Ok(Value::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<Value, InvalidValueError> {
        to_value(value)
    }

    fn serialize_unit(self) -> Result<Value, InvalidValueError> {
        Ok(Value::Null)
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<Value, InvalidValueError> {
        Ok(Value::Null)
    }

    fn serialize_unit_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
    ) -> Result<Value, InvalidValueError> {
        Ok(variant.into())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<Value, InvalidValueError> {
        to_value(value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<Value, InvalidValueError> {
        let value = to_value(value).map_err(|error| error.prepend_path_segment(variant))?;
        Ok(wrap_in_variant(Some(variant), value))
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<ArraySerializer, InvalidValueError> {
        Ok(ArraySerializer::new(length, None))
    }

    fn serialize_tuple(self, length: usize) -> Result<ArraySerializer, InvalidValueError> {
        Ok(ArraySerializer::new(Some(length), None))
    }

    fn serialize_tuple_struct(
        self,
        _: &'static str,
        length: usize,
    ) -> Result<ArraySerializer, InvalidValueError> {
        Ok(ArraySerializer::new(Some(length), None))
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<ArraySerializer, InvalidValueError> {
        Ok(ArraySerializer::new(Some(length), Some(variant)))
    }

    fn serialize_map(self, length: Option<usize>) -> Result<ObjectSerializer, InvalidValueError> {
        Ok(ObjectSerializer::new(length, None))
    }

    fn serialize_struct(
        self,
        _: &'static str,
        length: usize,
    ) -> Result<ObjectSerializer, InvalidValueError> {
        Ok(ObjectSerializer::new(Some(length), None))
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        length: usize,
    ) -> Result<ObjectSerializer, InvalidValueError> {
        Ok(ObjectSerializer::new(Some(length), Some(variant)))
    }
}

macro_rules! impl_serialize_items {
    ($($trait:ident $method:ident;)*) => {
        $(impl ser::$trait for ArraySerializer {
            type Ok = Value;
            type Error = InvalidValueError;

            fn $method<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), InvalidValueError> {
                self.push(item)
            }

            fn end(self) -> Result<Value, InvalidValueError> {
                self.finish()
            }
        })*
    };
}

impl_serialize_items! {
    SerializeSeq serialize_element;
    SerializeTuple serialize_element;
    SerializeTupleStruct serialize_field;
    SerializeTupleVariant serialize_field;
}

macro_rules! impl_serialize_fields {
    ($($trait:ident;)*) => {
        $(impl ser::$trait for ObjectSerializer {
            type Ok = Value;
            type Error = InvalidValueError;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), InvalidValueError> {
                self.push(name.to_owned(), value)
            }

            fn end(self) -> Result<Value, InvalidValueError> {
                self.finish()
            }
        })*
    };
}

impl_serialize_fields! { SerializeStruct; SerializeStructVariant; }

impl SerializeMap for ObjectSerializer {
    type Ok = Value;
    type Error = InvalidValueError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), InvalidValueError> {
        self.pending_name = Some(match to_value(key)? {
            Value::String(name) => name,
            Value::Int(number) => number.to_string(),
            Value::Bool(value) => value.to_string(),
            other => {
                let actual_type = other.type_name();
                return Err(InvalidValueError::new(format!(
                    "{actual_type} cannot be a field name"
                )));
            }
        });
        Ok(())
    }

    fn serialize_value<T: Serialize + ?Sized>(
        &mut self,
        value: &T,
    ) -> Result<(), InvalidValueError> {
        let name = self
            .pending_name
            .take()
            .ok_or_else(|| InvalidValueError::new("a value without a field name"))?;
        self.push(name, value)
    }

    fn end(self) -> Result<Value, InvalidValueError> {
        self.finish()
    }
}
