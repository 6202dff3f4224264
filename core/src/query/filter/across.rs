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
use crate::query::decimal::{Decimal, Printed};
use crate::query::order::{compare, same_type};
use crate::query::reading::nanos;

/// The only name of the object that marks a decimal operand.
pub(in super::super) const DECIMAL: &str = "$decimal";

/// The operand for a decimal. Equal decimals give equal operands.
pub(in super::super) fn decimal_operand(decimal: &Decimal<'_>) -> Value {
    Value::Object(Object::from_iter([(DECIMAL, decimal.text(0))]))
}

/// The value of an object whose only name is `$decimal`.
pub(in super::super) fn marked(operand: &Value) -> Option<&Value> {
    operand.as_object().filter(|object| object.len() == 1)?.get(DECIMAL)
}

/// The decimal of a valid decimal operand.
pub(in super::super) fn decimal_of(operand: &Value) -> Option<Decimal<'_>> {
    Decimal::parse(marked(operand)?.as_str()?)
}

/// Replaces the decimals in a whole array or object by their text, which is how documents contain them.
pub(super) fn as_stored(value: &Value) -> Value {
    match (value, decimal_of(value).and(marked(value))) {
        (_, Some(text)) => text.clone(),
        (Value::Array(items), _) => Value::Array(items.iter().map(as_stored).collect()),
        (Value::Object(object), _) => {
            Value::Object(object.iter().map(|(name, value)| (name, as_stored(value))).collect())
        }
        _ => value.clone(),
    }
}

/// The order of a value and the operand of a range. `None` if they cannot be compared.
#[inline]
pub(in super::super) fn order(value: &Value, operand: &Value) -> Option<Ordering> {
    let plain = || same_type(value, operand).then(|| compare(value, operand));
    match (value, operand) {
        (Value::Timestamp(own), Value::Timestamp(time)) => Some(own.cmp(time)),
        (Value::String(_), Value::Int(_) | Value::Float(_)) | (_, Value::Object(_)) => {
            order_of_amounts(value, operand)
        }
        (_, Value::Timestamp(time)) => Some(nanos(value)?.cmp(&time.nanos())),
        (_, Value::String(text)) => {
            let moments = |operand| Some(nanos(value)?.cmp(&operand));
            Timestamp::nanos_of_text(text).and_then(moments).or_else(plain)
        }
        _ => plain(),
    }
}

fn order_of_amounts(value: &Value, operand: &Value) -> Option<Ordering> {
    let mut own_space = Printed::default();
    let mut operand_space = Printed::default();
    // An index entry has such a float as an integer, and both must give the same result.
    let whole = match value {
        Value::Float(float) => Some(Value::Int(*float as i64)),
        _ => None,
    };
    let whole = whole.filter(|whole| compare(whole, value).is_eq());
    let own = Decimal::of(whole.as_ref().unwrap_or(value), &mut own_space)?;
    let operand = Decimal::of(marked(operand).unwrap_or(operand), &mut operand_space)?;
    Some(own.compare(&operand))
}

/// Whether a value stands for one of the timestamps or decimals among the sorted `operands`.
#[inline]
pub(super) fn is_among(value: &Value, operands: &[Value]) -> bool {
    // These operands are sorted after all other scalars.
    matches!(operands.last(), Some(Value::Timestamp(_) | Value::Array(_) | Value::Object(_)))
        && !matches!(value, Value::Timestamp(_))
        && stands_for_one(value, operands)
}

fn stands_for_one(value: &Value, operands: &[Value]) -> bool {
    let is_listed = |read: Value| operands.binary_search_by(|other| compare(other, &read)).is_ok();
    let time = nanos(value).filter(|nanos| nanos % 1000 == 0).and_then(Timestamp::from_nanos);
    let decimal = || value.as_str().and_then(Decimal::parse);
    time.is_some_and(|time| is_listed(time.into()))
        || decimal().is_some_and(|decimal| is_listed(decimal_operand(&decimal)))
}
