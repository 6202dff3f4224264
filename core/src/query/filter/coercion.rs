//! Comparisons across types. Amounts and times often arrive as text, and times also as numbers since 1970. The operand
//! decides how a value is read:
//!
//! | operand | also compared with |
//! |---|---|
//! | a number in a range | decimal text |
//! | `{"$decimal": "12.50"}` | numbers and decimal text |
//! | a timestamp | times as text with an offset, and numbers since 1970 |
//! | a time as text with an offset, in a range | timestamps, such texts and such numbers, as moments |
//!
//! `interval/coercion.rs` computes the ranges of an index that can contain such values.

use std::cmp::Ordering;

use crate::document::{Object, Timestamp, Value};
use crate::query::decimal::{Decimal, NumberBuffer};
use crate::query::order::{compare, same_type};
use crate::query::reading::to_unix_nanos;

/// The only name of the object that marks a decimal operand.
pub(in super::super) const DECIMAL_TAG: &str = "$decimal";

/// The operand for a decimal. Equal decimals give equal operands.
pub(in super::super) fn decimal_operand(decimal: &Decimal<'_>) -> Value {
    Value::Object(Object::from_iter([(DECIMAL_TAG, decimal.to_plain_text(0))]))
}

/// The value of an object whose only name is `$decimal`.
pub(in super::super) fn decimal_object_value(operand: &Value) -> Option<&Value> {
    operand.as_object().filter(|object| object.len() == 1)?.get(DECIMAL_TAG)
}

/// The decimal of a valid decimal operand.
pub(in super::super) fn parse_decimal_operand(operand: &Value) -> Option<Decimal<'_>> {
    Decimal::parse(decimal_object_value(operand)?.as_str()?)
}

/// Replaces the decimals in a whole array or object by their text, which is how documents contain them.
pub(super) fn to_stored_form(value: &Value) -> Value {
    match (value, parse_decimal_operand(value).and(decimal_object_value(value))) {
        (_, Some(text)) => text.clone(),
        (Value::Array(items), _) => Value::Array(items.iter().map(to_stored_form).collect()),
        (Value::Object(object), _) => Value::Object(
            object.iter().map(|(name, value)| (name, to_stored_form(value))).collect(),
        ),
        _ => value.clone(),
    }
}

/// The order of a value and the operand of a range. `None` if they cannot be compared.
#[inline]
pub(in super::super) fn compare_coerced(value: &Value, operand: &Value) -> Option<Ordering> {
    let compare_same_type = || same_type(value, operand).then(|| compare(value, operand));
    match (value, operand) {
        (Value::Timestamp(timestamp), Value::Timestamp(time)) => Some(timestamp.cmp(time)),
        (Value::String(_), Value::Int(_) | Value::Float(_)) | (_, Value::Object(_)) => {
            compare_amounts(value, operand)
        }
        (_, Value::Timestamp(time)) => Some(to_unix_nanos(value)?.cmp(&time.nanos())),
        (_, Value::String(text)) => {
            let compare_times = |operand| Some(to_unix_nanos(value)?.cmp(&operand));
            Timestamp::nanos_of_text(text).and_then(compare_times).or_else(compare_same_type)
        }
        _ => compare_same_type(),
    }
}

/// The order of a value and an operand, if both are numbers or decimal text.
pub(super) fn compare_amounts(value: &Value, operand: &Value) -> Option<Ordering> {
    let mut value_buffer = NumberBuffer::default();
    let mut operand_buffer = NumberBuffer::default();
    // An index entry has such a float as an integer, and both must give the same result.
    let integer = match value {
        Value::Float(float) => Some(Value::Int(*float as i64)),
        _ => None,
    };
    let integer = integer.filter(|integer| compare(integer, value).is_eq());
    let parsed_value = Decimal::from_value(integer.as_ref().unwrap_or(value), &mut value_buffer)?;
    let operand =
        Decimal::from_value(decimal_object_value(operand).unwrap_or(operand), &mut operand_buffer)?;
    Some(parsed_value.compare(&operand))
}

/// Whether two values are equal, or are the same amount or the same instant.
pub(crate) fn is_same_in_other_notation(a: &Value, b: &Value) -> bool {
    let is_time = |it: &Value| {
        it.as_timestamp().is_some() || it.as_str().and_then(Timestamp::nanos_of_text).is_some()
    };
    a == b
        || compare_amounts(a, b).is_some_and(Ordering::is_eq)
        || is_time(a) && is_time(b) && to_unix_nanos(a) == to_unix_nanos(b)
}

/// Whether a value stands for one of the timestamps or decimals among the sorted `operands`.
#[inline]
pub(super) fn equals_any_coerced(value: &Value, operands: &[Value]) -> bool {
    // These operands are sorted after all other scalars.
    matches!(operands.last(), Some(Value::Timestamp(_) | Value::Array(_) | Value::Object(_)))
        && !matches!(value, Value::Timestamp(_))
        && coerces_to_any(value, operands)
}

fn coerces_to_any(value: &Value, operands: &[Value]) -> bool {
    let is_listed =
        |coerced: Value| operands.binary_search_by(|other| compare(other, &coerced)).is_ok();
    let time =
        to_unix_nanos(value).filter(|nanos| nanos % 1000 == 0).and_then(Timestamp::from_nanos);
    let decimal = || value.as_str().and_then(Decimal::parse);
    time.is_some_and(|time| is_listed(time.into()))
        || decimal().is_some_and(|decimal| is_listed(decimal_operand(&decimal)))
}
