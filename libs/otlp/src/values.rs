//! Converts the values of attributes and bodies (`AnyValue` in `common.proto`). Each has a form that a document can
//! contain.

use std::borrow::Cow;

use blockdb::{Error, Object, Result, Value};

use crate::held::Held;
use crate::limits::{DEPTH_MAX, VALUES_MAX};
use crate::wire;

/// Documents cannot have fields with these names, because they mark types in JSON.
pub const TYPE_MARKS: [&str; 2] = ["$binary", "$timestamp"];

/// Reads the values of one record, resource or scope, and limits their number.
#[derive(Debug, Default)]
pub struct Values {
    /// The number of values so far.
    pub count: u64,
}

impl Values {
    /// Counts one more value. Fails with `too_large` at the limit.
    pub fn count_one(&mut self) -> Result<()> {
        self.count += 1;
        match self.count <= VALUES_MAX {
            true => Ok(()),
            false => {
                Err(Error::too_large("the number of values in a record", self.count, VALUES_MAX))
            }
        }
    }

    /// Reads a `KeyValue` inside `depth` arrays and maps.
    pub fn pair<'a>(
        &mut self,
        message: &'a [u8],
        depth: usize,
    ) -> Result<(Cow<'a, str>, Held<'a>)> {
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
        Ok((name, self.any(value, depth)?))
    }

    /// Reads an `AnyValue` inside `depth` arrays and maps.
    pub fn any<'a>(&mut self, message: &'a [u8], depth: usize) -> Result<Held<'a>> {
        self.count_one()?;
        let mut value = Held::Own(Value::Null);
        for field in wire::fields(message) {
            let field = field?;
            value = match field.number {
                1 => field.text()?.into(),
                2 => Held::Own(Value::Bool(field.varint()? != 0)),
                3 => Held::Own(Value::Int(field.varint()? as i64)),
                4 => Held::Own(float(f64::from_bits(field.fixed64()?))),
                5 if depth < DEPTH_MAX => Held::Own(self.array(field.bytes()?, depth + 1)?),
                6 if depth < DEPTH_MAX => Held::Own(self.map(field.bytes()?, depth + 1)?),
                5..=7 => Held::Own(Value::Binary(field.bytes()?.to_vec())),
                _ => continue,
            };
        }
        Ok(value)
    }

    fn array(&mut self, message: &[u8], depth: usize) -> Result<Value> {
        let items = wire::repeated(message, 1).map(|item| Ok(self.any(item?, depth)?.into_value()));
        items.collect::<Result<_>>().map(Value::Array)
    }

    fn map(&mut self, message: &[u8], depth: usize) -> Result<Value> {
        let pairs = wire::repeated(message, 1).map(|pair| {
            let (name, value) = self.pair(pair?, depth)?;
            Ok((name.into_owned(), value.into_value()))
        });
        pairs.collect::<Result<_>>().map(map)
    }
}

/// Numbers that are not finite become the texts that the JSON form of Protobuf has for them.
fn float(value: f64) -> Value {
    match value {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        _ if value.is_nan() => "NaN".into(),
        _ => Value::Float(value),
    }
}

/// An object, or a list of pairs if a name is repeated or reserved.
fn map(pairs: Vec<(String, Value)>) -> Value {
    let mut names: Vec<&str> = pairs.iter().map(|(name, _)| name.as_str()).collect();
    names.sort_unstable();
    let is_repeated = names.windows(2).any(|two| two[0] == two[1]);
    match is_repeated || names.iter().any(|name| TYPE_MARKS.contains(name)) {
        true => list_of(pairs),
        false => Value::Object(pairs.into_iter().collect()),
    }
}

/// An array of objects with the fields `key` and `value`.
pub fn list_of(pairs: impl IntoIterator<Item = (String, Value)>) -> Value {
    let object =
        |(name, value)| Object::from_iter([("key", Value::String(name)), ("value", value)]);
    Value::Array(pairs.into_iter().map(|pair| Value::Object(object(pair))).collect())
}
