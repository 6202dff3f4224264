//! Equality and order of values in schemas, which are those of queries. `enum` searches its sorted values in this
//! order, and `minimum` and `maximum` compare numbers with it.

use std::cmp::Ordering;
use std::fmt;

use crate::document::Value;

pub(super) use crate::document::compare_names;
pub(super) use crate::document::fields::order::compare;

/// An integer or a float, compared by value.
#[derive(Clone, Copy, Debug)]
pub(super) enum SchemaNumber {
    Integer(i64),
    Float(f64),
}

impl SchemaNumber {
    /// The number in a value; `None` for other types.
    pub(super) fn from_value(value: &Value) -> Option<SchemaNumber> {
        match value {
            Value::Int(value) => Some(SchemaNumber::Integer(*value)),
            Value::Float(value) => Some(SchemaNumber::Float(*value)),
            _ => None,
        }
    }

    pub(super) fn to_value(self) -> Value {
        match self {
            SchemaNumber::Integer(value) => Value::Int(value),
            SchemaNumber::Float(value) => Value::Float(value),
        }
    }

    /// The order by value.
    pub(super) fn compare(self, other: SchemaNumber) -> Ordering {
        compare(&self.to_value(), &other.to_value())
    }

    /// The same number as a value of the other type, if that type contains it.
    pub(super) fn to_other_number_type(self) -> Option<Value> {
        let converted = match self {
            SchemaNumber::Integer(value) => Value::Float(value as f64),
            SchemaNumber::Float(value) => Value::Int(value as i64),
        };
        compare(&self.to_value(), &converted).is_eq().then_some(converted)
    }
}

impl fmt::Display for SchemaNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaNumber::Integer(value) => write!(f, "{value}"),
            SchemaNumber::Float(value) => write!(f, "{value:?}"),
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn integers_and_floats_compare_without_rounding() {
        let two_53 = 1_i64 << 53;
        let cases = [
            (
                SchemaNumber::Integer(two_53 + 1),
                SchemaNumber::Float(two_53 as f64),
                Ordering::Greater,
            ),
            (SchemaNumber::Integer(i64::MAX), SchemaNumber::Float(i64::MAX as f64), Ordering::Less),
            (
                SchemaNumber::Integer(i64::MIN),
                SchemaNumber::Float(i64::MIN as f64),
                Ordering::Equal,
            ),
            (SchemaNumber::Integer(i64::MIN), SchemaNumber::Float(-1e300), Ordering::Greater),
            (SchemaNumber::Integer(-1), SchemaNumber::Float(-1.5), Ordering::Greater),
            (SchemaNumber::Integer(-1), SchemaNumber::Float(-0.5), Ordering::Less),
            (SchemaNumber::Integer(0), SchemaNumber::Float(-0.0), Ordering::Equal),
            (SchemaNumber::Integer(1), SchemaNumber::Float(1.5), Ordering::Less),
            (SchemaNumber::Float(-0.0), SchemaNumber::Float(0.0), Ordering::Equal),
        ];
        for (a, b, order) in cases {
            assert_eq!((a.compare(b), b.compare(a)), (order, order.reverse()), "{a} {b}");
        }
    }

    #[test]
    fn a_number_converts_between_integer_and_float_only_if_it_is_exact() {
        assert_eq!(SchemaNumber::Integer(3).to_other_number_type(), Some(Value::Float(3.0)));
        assert_eq!(SchemaNumber::Float(-3.0).to_other_number_type(), Some(Value::Int(-3)));
        assert_eq!(SchemaNumber::Integer((1 << 53) + 1).to_other_number_type(), None);
        assert_eq!(SchemaNumber::Integer(i64::MAX).to_other_number_type(), None);
        for float in [0.5, 9.3e18, -1e300] {
            assert_eq!(SchemaNumber::Float(float).to_other_number_type(), None);
        }
    }
}
