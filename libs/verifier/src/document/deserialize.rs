//! Conversion from values to serde types, and deserialization of value types. A timestamp can be
//! read as a string if the type expects one. Binary data can be read as bytes or as a sequence of
//! numbers.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, SeqDeserializer, StringDeserializer};
use serde::de::{
    self, Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess,
    IntoDeserializer, MapAccess, SeqAccess, VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

use super::from_json::{parse_binary, parse_timestamp};
use super::{BINARY_FIELD, Document, InvalidValueError, Object, TIMESTAMP_FIELD, Timestamp, Value};
use crate::error::Result;

/// Converts a value into a serde type.
pub(super) fn from_value<T: DeserializeOwned>(value: Value) -> Result<T> {
    T::deserialize(ValueDeserializer(value)).map_err(Into::into)
}

impl de::Error for InvalidValueError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        InvalidValueError::new(message.to_string())
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ValueVisitor)
    }
}

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::Object(object) => Ok(object),
            other => {
                let actual_type = other.type_name();
                Err(de::Error::custom(format!("expected an object, found {actual_type}")))
            }
        }
    }
}

/// Deserializes through values, for types that contain a document. For JSON text, use
/// [`Document::from_json`] (with `serde_json::value::RawValue`): it is faster and detects integers
/// that are too large.
impl<'de> Deserialize<'de> for Document {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let object = Object::deserialize(deserializer)?;
        Document::from_value(&object).map_err(|error| de::Error::custom(error.detail()))
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::Timestamp(time) => Ok(time),
            // Other types of times write nanoseconds. Reading them changes no stored value.
            Value::String(text) => match Timestamp::parse_loosely(&text) {
                Some(time) => Ok(time),
                None => parse_timestamp(&text).map_err(de::Error::custom),
            },
            other => {
                let actual_type = other.type_name();
                Err(de::Error::custom(format!("expected a timestamp, found {actual_type}")))
            }
        }
    }
}

struct ValueVisitor;

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value of a document")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        Value::deserialize(deserializer)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, inner: D) -> Result<Value, D::Error> {
        Value::deserialize(inner)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Int(value))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Value, E> {
        Value::try_from(value).map_err(|error| E::custom(error.detail()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Value::Float(value))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<Value, E> {
        Ok(Value::Binary(value.to_vec()))
    }

    fn visit_byte_buf<E>(self, value: Vec<u8>) -> Result<Value, E> {
        Ok(Value::Binary(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut array = Vec::with_capacity(items.size_hint().unwrap_or(0).min(1024));
        while let Some(item) = items.next_element()? {
            array.push(item);
        }
        Ok(Value::Array(array))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut fields: Vec<(String, Value)> = Vec::new();
        while let Some(field) = map.next_entry()? {
            fields.push(field);
        }
        match &fields[..] {
            [(name, Value::String(text))] if name == BINARY_FIELD => {
                parse_binary(text).map(Value::Binary)
            }
            [(name, Value::String(text))] if name == TIMESTAMP_FIELD => {
                parse_timestamp(text).map(Value::Timestamp)
            }
            _ => Object::from_fields(fields).map(Value::Object),
        }
        .map_err(de::Error::custom)
    }
}

/// Deserializes the fields of an object. Errors get the name of their field.
struct FieldAccess {
    fields: std::vec::IntoIter<(String, Value)>,
    current: Option<(String, Value)>,
}

impl FieldAccess {
    fn new(object: Object) -> Self {
        FieldAccess { fields: object.into_iter(), current: None }
    }
}

impl<'de> MapAccess<'de> for FieldAccess {
    type Error = InvalidValueError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, InvalidValueError> {
        self.current = self.fields.next();
        match &self.current {
            Some((name, _)) => seed.deserialize(FieldNameDeserializer(name.clone())).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(
        &mut self,
        seed: V,
    ) -> Result<V::Value, InvalidValueError> {
        let field = self.current.take();
        let (name, value) =
            field.ok_or_else(|| InvalidValueError::new("a value without a field name"))?;
        seed.deserialize(ValueDeserializer(value))
            .map_err(|error| error.prepend_path_segment(&name))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.fields.len())
    }
}

/// A field name as the key of a map: a string, or the number that it represents.
struct FieldNameDeserializer(String);

macro_rules! deserialize_parsed_field_names {
    ($($method:ident $visit:ident;)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, InvalidValueError> {
            match self.0.parse() {
                Ok(number) => visitor.$visit(number),
                Err(_) => visitor.visit_string(self.0),
            }
        })*
    };
}

impl<'de> Deserializer<'de> for FieldNameDeserializer {
    type Error = InvalidValueError;

    deserialize_parsed_field_names! {
        deserialize_i8 visit_i64; deserialize_i16 visit_i64; deserialize_i32 visit_i64;
        deserialize_i64 visit_i64; deserialize_u8 visit_u64; deserialize_u16 visit_u64;
        deserialize_u32 visit_u64; deserialize_u64 visit_u64; deserialize_bool visit_bool;
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, InvalidValueError> {
        visitor.visit_string(self.0)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(
        self,
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        visitor.visit_some(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        let name_of_variant: StringDeserializer<InvalidValueError> = self.0.into_deserializer();
        name_of_variant.deserialize_enum(name, variants, visitor)
    }

    forward_to_deserialize_any! {
        i128 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct
        map struct identifier ignored_any
    }
}

/// Deserializes a value.
struct ValueDeserializer(Value);

impl<'de> IntoDeserializer<'de, InvalidValueError> for ValueDeserializer {
    type Deserializer = ValueDeserializer;

    fn into_deserializer(self) -> ValueDeserializer {
        self
    }
}

impl<'de> Deserializer<'de> for ValueDeserializer {
    type Error = InvalidValueError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, InvalidValueError> {
        match self.0 {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(value),
            Value::Int(value) => visitor.visit_i64(value),
            Value::Float(value) => visitor.visit_f64(value),
            Value::String(value) => visitor.visit_string(value),
            Value::Binary(value) => visitor.visit_byte_buf(value),
            Value::Timestamp(value) => {
                let tagged = Object::from_iter([(TIMESTAMP_FIELD, value.to_string())]);
                visitor.visit_map(FieldAccess::new(tagged))
            }
            Value::Array(items) => {
                let items: Vec<_> = items.into_iter().map(ValueDeserializer).collect();
                visit_items(items, visitor)
            }
            Value::Object(object) => visitor.visit_map(FieldAccess::new(object)),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, InvalidValueError> {
        match self.0 {
            Value::Timestamp(value) => visitor.visit_string(value.to_string()),
            other => ValueDeserializer(other).deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(
        self,
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, InvalidValueError> {
        match self.0 {
            Value::Binary(bytes) => visit_items(bytes, visitor),
            other => ValueDeserializer(other).deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(
        self,
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        match self.0 {
            Value::Null => visitor.visit_none(),
            other => visitor.visit_some(ValueDeserializer(other)),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        match self.0 {
            Value::String(variant) => {
                FieldNameDeserializer(variant).deserialize_enum(name, variants, visitor)
            }
            Value::Object(object) => {
                visitor.visit_enum(VariantDeserializer(FieldAccess::new(object)))
            }
            other => {
                let actual_type = other.type_name();
                Err(InvalidValueError::new(format!(
                    "expected a variant of {name}, found {actual_type}"
                )))
            }
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char bytes byte_buf unit unit_struct
        tuple_struct map struct identifier ignored_any
    }
}

fn visit_items<'de, T, V>(items: Vec<T>, visitor: V) -> Result<V::Value, InvalidValueError>
where
    T: IntoDeserializer<'de, InvalidValueError>,
    V: Visitor<'de>,
{
    let mut access = SeqDeserializer::new(items.into_iter());
    let value = visitor.visit_seq(&mut access)?;
    access.end()?;
    Ok(value)
}

/// An enum variant with its payload, encoded as an object with one field.
struct VariantDeserializer(FieldAccess);

impl<'de> EnumAccess<'de> for VariantDeserializer {
    type Error = InvalidValueError;
    type Variant = VariantPayload;

    fn variant_seed<V: DeserializeSeed<'de>>(
        mut self,
        seed: V,
    ) -> Result<(V::Value, VariantPayload), InvalidValueError> {
        let variant = self.0.next_key_seed(seed)?;
        match (variant, self.0.current, self.0.fields.len()) {
            (Some(variant), Some((_, value)), 0) => Ok((variant, VariantPayload(value))),
            _ => {
                Err(InvalidValueError::new("a variant with its payload is an object of one field"))
            }
        }
    }
}

struct VariantPayload(Value);

impl<'de> VariantAccess<'de> for VariantPayload {
    type Error = InvalidValueError;

    fn unit_variant(self) -> Result<(), InvalidValueError> {
        Deserialize::deserialize(ValueDeserializer(self.0))
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(
        self,
        seed: T,
    ) -> Result<T::Value, InvalidValueError> {
        seed.deserialize(ValueDeserializer(self.0))
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        ValueDeserializer(self.0).deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, InvalidValueError> {
        match self.0 {
            Value::Object(object) => Deserializer::deserialize_any(
                MapAccessDeserializer::new(FieldAccess::new(object)),
                visitor,
            ),
            other => Err(InvalidValueError::new(format!(
                "expected an object, found {}",
                other.type_name()
            ))),
        }
    }
}
