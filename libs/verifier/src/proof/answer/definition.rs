//! The definition of a map, and the value and amount that a record has in it. A map is the sorted index from
//! which completeness proofs (answers) are made. The amount is the number in the field that the map sums up.

use minicbor::Encoder;

use super::Amount;
use crate::document::fields::decimal::Decimal;
use crate::document::fields::reading::to_unix_nanos;
use crate::document::fields::{FieldPath, PathValues, Target, order};
use crate::document::{DocumentRef, Value};
use crate::error::{Error, Result, check_limit};
use crate::limits::{INDEX_FIELDS_MAX, INDEX_VALUE_BYTES_MAX};

/// The fields by which a map is sorted, and the field that it sums up. The default is the map of the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MapDefinition {
    fields: Vec<Target>,
    sum_field: Option<FieldPath>,
}

impl MapDefinition {
    /// Parses the paths. `fields` can contain `$actor`, and have no directions.
    pub fn new(fields: &[&str], sum: Option<&str>) -> Result<MapDefinition> {
        check_limit("the number of fields of a map", fields.len(), INDEX_FIELDS_MAX)?;
        let parse = |text: &&str| match *text {
            "$actor" => Ok(Target::Actor),
            path => FieldPath::parse(path).map(Target::Field),
        };
        let fields: Vec<Target> = fields.iter().map(parse).collect::<Result<_>>()?;
        let is_repeated = (1..fields.len()).any(|index| fields[..index].contains(&fields[index]));
        if is_repeated || fields.is_empty() && sum.is_some() {
            return Err(Error::invalid(
                "a map needs different fields, and a sum needs at least one",
            ));
        }
        Ok(MapDefinition { fields, sum_field: sum.map(FieldPath::parse).transpose()? })
    }

    /// Whether this is the map of the keys.
    pub fn is_key_map(&self) -> bool {
        self.fields.is_empty()
    }

    /// The fields as they were written. The map of the keys has none.
    pub fn fields(&self) -> impl ExactSizeIterator<Item = &str> {
        self.fields.iter().map(Target::as_str)
    }

    /// The field that is summed up.
    pub fn sum(&self) -> Option<&str> {
        self.sum_field.as_ref().map(FieldPath::as_str)
    }

    /// This field, if it is a conversion such as `$number(amount)`. A conversion refuses no value.
    pub(super) fn converted_sum_field(&self) -> Option<&str> {
        self.sum_field.as_ref().filter(|path| path.conversion().is_some()).map(FieldPath::as_str)
    }

    /// The CBOR array `[fields, sum]`.
    pub fn encode(&self) -> Vec<u8> {
        let mut encoder = Encoder::new(Vec::new());
        let result = encoder.array(2).and_then(|it| it.encode(self.fields().collect::<Vec<_>>()));
        result.and_then(|it| it.encode(self.sum())).expect("writing to a vector cannot fail");
        encoder.into_writer()
    }

    /// Appends the value of a record in an index map. Fails with `invalid_argument` for an array, and with
    /// `too_large`.
    #[doc(hidden)]
    pub fn encode_value(
        &self,
        document: DocumentRef<'_>,
        actor: Option<&str>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        for target in &self.fields {
            let start = out.len();
            match target.field() {
                Some(path) => order::encode(&single_value(document, path)?, false, out),
                None => order::encode(&actor.into(), false, out),
            }
            let encoded_len = out.len() - start;
            if encoded_len > INDEX_VALUE_BYTES_MAX {
                let limit = format!("the encoded value of the field {target} in bytes");
                return Err(Error::too_large(
                    &limit,
                    encoded_len as u64,
                    INDEX_VALUE_BYTES_MAX as u64,
                ));
            }
        }
        Ok(())
    }

    /// The amount of a record. Fails with `invalid_argument` if it has another value there.
    #[doc(hidden)]
    pub fn amount(&self, document: DocumentRef<'_>) -> Result<Amount> {
        let Some(path) = &self.sum_field else { return Ok(Amount::default()) };
        let value = single_value(document, path)?;
        Amount::of(&value).ok_or_else(|| {
            Error::invalid(format!(
                "the field {path} is summed up, so it must be a number, decimal text or null, with at most 30 digits on each \
                 side of the point and 38 in all; found another {}",
                value.type_name()
            ))
        })
    }

    /// Fails if a record cannot be in this map.
    #[doc(hidden)]
    pub fn check_record_fits(&self, document: DocumentRef<'_>, actor: Option<&str>) -> Result<()> {
        self.encode_value(document, actor, &mut Vec::new())?;
        self.amount(document).map(drop)
    }
}

fn single_value(document: DocumentRef<'_>, path: &FieldPath) -> Result<Value> {
    match PathValues::in_document(document, path)? {
        PathValues::One(value) if value.as_array().is_none() => Ok(value.into_owned()),
        _ => Err(Error::invalid(format!(
            "the field {path} is an array or is inside one; a provable index needs one value for each record"
        ))),
    }
}

/// The kinds of values in one field of a map that queries also compare with operands of other types. Such matches are
/// outside the window of the operand, so an answer could not show them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueKinds(pub u8);

impl ValueKinds {
    /// Any text.
    pub const TEXT: u8 = 1;
    /// Decimal text.
    pub const DECIMAL_TEXT: u8 = 2;
    /// A time as text with an offset.
    pub const TIME_TEXT: u8 = 4;
    /// A number that can be a time since 1970.
    pub const TIME_NUMBER: u8 = 8;

    /// Adds the value of an entry to the kinds of each field. An entry without decodable values adds nothing.
    pub fn add(field_kinds: &mut [ValueKinds], mut encoded_values: &[u8]) {
        for ValueKinds(kinds) in field_kinds {
            let Some(value) = order::decode(&mut encoded_values, false) else { return };
            let bit_if_time = |bit: u8| if to_unix_nanos(&value).is_some() { bit } else { 0 };
            *kinds |= match &value {
                Value::String(text) if Decimal::parse(text).is_some() => {
                    Self::TEXT | Self::DECIMAL_TEXT
                }
                Value::String(_) => Self::TEXT | bit_if_time(Self::TIME_TEXT),
                Value::Int(_) | Value::Float(_) => bit_if_time(Self::TIME_NUMBER),
                _ => 0,
            };
        }
    }
}
