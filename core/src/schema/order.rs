//! Equality and order of values in schemas, which are those of queries. `enum` searches its sorted values in this
//! order, and `minimum` and `maximum` compare numbers with it.

use std::cmp::Ordering;
use std::fmt;

use crate::document::Value;

pub(super) use crate::document::compare_names;
pub(super) use crate::document::fields::order::compare;

/// An integer or a float, compared by value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Number {
    Integer(i64),
    Float(f64),
}

impl Number {
    /// The number in a value; `None` for other types.
    pub(super) fn of(value: &Value) -> Option<Number> {
        match value {
            Value::Int(value) => Some(Number::Integer(*value)),
            Value::Float(value) => Some(Number::Float(*value)),
            _ => None,
        }
    }

    fn value(self) -> Value {
        match self {
            Number::Integer(value) => Value::Int(value),
            Number::Float(value) => Value::Float(value),
        }
    }

    /// The order by value.
    pub(super) fn compare(self, other: Number) -> Ordering {
        compare(&self.value(), &other.value())
    }

    /// The same number as a value of the other type, if that type contains it.
    pub(super) fn twin(self) -> Option<Value> {
        let twin = match self {
            Number::Integer(value) => Value::Float(value as f64),
            Number::Float(value) => Value::Int(value as i64),
        };
        compare(&self.value(), &twin).is_eq().then_some(twin)
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Number::Integer(value) => write!(f, "{value}"),
            Number::Float(value) => write!(f, "{value:?}"),
        }
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    #[test]
    fn integers_and_floats_compare_without_rounding() {
        let two_53 = 1_i64 << 53;
        let cases = [
            (Number::Integer(two_53 + 1), Number::Float(two_53 as f64), Ordering::Greater),
            (Number::Integer(i64::MAX), Number::Float(i64::MAX as f64), Ordering::Less),
            (Number::Integer(i64::MIN), Number::Float(i64::MIN as f64), Ordering::Equal),
            (Number::Integer(i64::MIN), Number::Float(-1e300), Ordering::Greater),
            (Number::Integer(-1), Number::Float(-1.5), Ordering::Greater),
            (Number::Integer(-1), Number::Float(-0.5), Ordering::Less),
            (Number::Integer(0), Number::Float(-0.0), Ordering::Equal),
            (Number::Integer(1), Number::Float(1.5), Ordering::Less),
            (Number::Float(-0.0), Number::Float(0.0), Ordering::Equal),
        ];
        for (a, b, order) in cases {
            assert_eq!((a.compare(b), b.compare(a)), (order, order.reverse()), "{a} {b}");
        }
    }

    #[test]
    fn a_number_converts_between_integer_and_float_only_if_it_is_exact() {
        assert_eq!(Number::Integer(3).twin(), Some(Value::Float(3.0)));
        assert_eq!(Number::Float(-3.0).twin(), Some(Value::Int(-3)));
        assert_eq!(Number::Integer((1 << 53) + 1).twin(), None);
        assert_eq!(Number::Integer(i64::MAX).twin(), None);
        for float in [0.5, 9.3e18, -1e300] {
            assert_eq!(Number::Float(float).twin(), None);
        }
    }
}
