//! The values that `doc!` accepts. `Value` converts from wide integers with `TryFrom`, which rules
//! out `From`. So the macro has a trait of its own, which panics as the macro does for NaN.

use super::Value;

/// An expression in `doc!`.
#[diagnostic::on_unimplemented(
    message = "a document cannot hold a value of the type `{Self}`",
    note = "convert it into a text, a number, a `Timestamp`, a `Vec` or an `Object`"
)]
pub trait Literal {
    /// Converts to a value. Panics for an integer beyond signed 64 bits.
    fn into_value(self) -> Value;
}

#[diagnostic::do_not_recommend]
impl<T: Into<Value>> Literal for T {
    fn into_value(self) -> Value {
        self.into()
    }
}

macro_rules! impl_literal_for_wide_integers {
    ($($source:ty)*) => {$(
        impl Literal for $source {
            #[track_caller]
            fn into_value(self) -> Value {
                Value::try_from(self).expect("an integer in a literal document fits into an i64")
            }
        }

        impl Literal for Option<$source> {
            fn into_value(self) -> Value {
                self.map_or(Value::Null, Literal::into_value)
            }
        }

        impl Literal for Vec<$source> {
            fn into_value(self) -> Value {
                Value::Array(self.into_iter().map(Literal::into_value).collect())
            }
        }
    )*};
}

impl_literal_for_wide_integers! { u64 usize isize i128 u128 }

#[cfg(test)]
mod tests {
    use crate::doc;

    #[test]
    fn a_literal_takes_integers_of_every_width() {
        let wide = doc! { "a": 1_u64, "b": [2_usize], "c": Some(3_u64), "d": vec![4_u128] };
        assert_eq!(wide, doc! { "a": 1, "b": [2], "c": Some(3), "d": vec![4] });
    }

    #[test]
    #[should_panic(expected = "beyond a 64-bit signed integer")]
    fn an_integer_beyond_64_signed_bits_is_not_wrapped() {
        drop(doc! { "n": u64::MAX });
    }
}
