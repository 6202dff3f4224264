//! Converts the values of attributes and bodies (`AnyValue` in `common.proto`). Each has a form that a document can
//! contain.

use std::borrow::Cow;

use blockdb::{Error, Object, Result, Value};

use crate::cow_value::CowValue;
use crate::limits::{DEPTH_MAX, VALUES_MAX};
use crate::wire;

/// Documents cannot have fields with these names, because they mark types in JSON.
pub const RESERVED_TYPE_TAGS: [&str; 2] = ["$binary", "$timestamp"];

/// Reads the values of one record, resource or scope, and limits their number.
#[derive(Debug, Default)]
pub struct AnyValueReader {
    /// The number of values so far.
    pub value_count: u64,
}

impl AnyValueReader {
    /// Counts one more value. Fails with `too_large` at the limit.
    pub fn count_value(&mut self) -> Result<()> {
        self.value_count += 1;
        match self.value_count <= VALUES_MAX {
            true => Ok(()),
            false => Err(Error::too_large(
                "the number of values in a record",
                self.value_count,
                VALUES_MAX,
            )),
        }
    }

    /// Reads a `KeyValue` inside `depth` arrays and maps.
    pub fn read_key_value<'a>(
        &mut self,
        message: &'a [u8],
        depth: usize,
    ) -> Result<(Cow<'a, str>, CowValue<'a>)> {
        let mut name = Cow::default();
        let mut value = &[][..];
        for field in wire::fields(message) {
            let field = field?;
            match field.number {
                1 => name = field.text()?,
                2 => value = field.bytes()?,
                _ => {}
            }
        }
        Ok((name, self.read_value(value, depth)?))
    }

    /// Reads an `AnyValue` inside `depth` arrays and maps.
    pub fn read_value<'a>(&mut self, message: &'a [u8], depth: usize) -> Result<CowValue<'a>> {
        self.count_value()?;
        let mut value = CowValue::Owned(Value::Null);
        for field in wire::fields(message) {
            let field = field?;
            value = match field.number {
                1 => field.text()?.into(),
                2 => CowValue::Owned(Value::Bool(field.varint()? != 0)),
                3 => CowValue::Owned(Value::Int(field.varint()? as i64)),
                4 => CowValue::Owned(float_value(f64::from_bits(field.fixed64()?))),
                5 if depth < DEPTH_MAX => {
                    CowValue::Owned(self.read_array(field.bytes()?, depth + 1)?)
                }
                6 if depth < DEPTH_MAX => {
                    CowValue::Owned(self.read_map(field.bytes()?, depth + 1)?)
                }
                5..=7 => CowValue::Owned(Value::Binary(field.bytes()?.to_vec())),
                _ => continue,
            };
        }
        Ok(value)
    }

    fn read_array(&mut self, message: &[u8], depth: usize) -> Result<Value> {
        let items = wire::repeated_field(message, 1)
            .map(|item| Ok(self.read_value(item?, depth)?.into_value()));
        items.collect::<Result<_>>().map(Value::Array)
    }

    fn read_map(&mut self, message: &[u8], depth: usize) -> Result<Value> {
        let pairs = wire::repeated_field(message, 1).map(|pair| {
            let (name, value) = self.read_key_value(pair?, depth)?;
            Ok((name.into_owned(), value.into_value()))
        });
        pairs.collect::<Result<_>>().map(object_or_pairs)
    }
}

/// Numbers that are not finite become the texts that the JSON form of Protobuf has for them.
fn float_value(value: f64) -> Value {
    match value {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        _ if value.is_nan() => "NaN".into(),
        _ => Value::Float(value),
    }
}

/// An object, or a list of pairs if a name is repeated or reserved.
fn object_or_pairs(pairs: Vec<(String, Value)>) -> Value {
    let mut names: Vec<&str> = pairs.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    let is_repeated = names.windows(2).any(|pair| pair[0] == pair[1]);
    match is_repeated || names.iter().any(|name| RESERVED_TYPE_TAGS.contains(name)) {
        true => key_value_array(pairs),
        false => Value::Object(pairs.into_iter().collect()),
    }
}

/// An array of objects with the fields `key` and `value`.
pub fn key_value_array(pairs: impl IntoIterator<Item = (String, Value)>) -> Value {
    let object =
        |(name, value)| Object::from_iter([("key", Value::String(name)), ("value", value)]);
    Value::Array(pairs.into_iter().map(|pair| Value::Object(object(pair))).collect())
}
