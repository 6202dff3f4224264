//! Operators and functions for numbers. An overflow is an error.

use crate::failure::{Failure, Outcome, state};
use crate::query::builtin::{Arguments, Builtin, builtin, invalid};
use crate::values::Type::{Bigint, Float, Integer, Numeric};
use crate::values::{self, Value, division_by_zero, too_large};

pub const ALL: &[Builtin] = &[
    builtin("+", &[Integer, Integer], Integer, |a| integers(a, i64::checked_add)),
    builtin("+", &[Bigint, Bigint], Bigint, |a| integers(a, i64::checked_add)),
    builtin("+", &[Numeric, Numeric], Numeric, |a| exact(a.numeric(0).plus(a.numeric(1)))),
    builtin("+", &[Float, Float], Float, |a| Value::of_float(a.float(0) + a.float(1))),
    builtin("-", &[Integer, Integer], Integer, |a| integers(a, i64::checked_sub)),
    builtin("-", &[Bigint, Bigint], Bigint, |a| integers(a, i64::checked_sub)),
    builtin("-", &[Numeric, Numeric], Numeric, |a| exact(a.numeric(0).minus(a.numeric(1)))),
    builtin("-", &[Float, Float], Float, |a| Value::of_float(a.float(0) - a.float(1))),
    builtin("*", &[Integer, Integer], Integer, |a| integers(a, i64::checked_mul)),
    builtin("*", &[Bigint, Bigint], Bigint, |a| integers(a, i64::checked_mul)),
    builtin("*", &[Numeric, Numeric], Numeric, |a| exact(a.numeric(0).times(a.numeric(1)))),
    builtin("*", &[Float, Float], Float, |a| Value::of_float(a.float(0) * a.float(1))),
    builtin("/", &[Integer, Integer], Integer, |a| divide(a, i64::checked_div)),
    builtin("/", &[Bigint, Bigint], Bigint, |a| divide(a, i64::checked_div)),
    builtin("/", &[Numeric, Numeric], Numeric, |a| exact(a.numeric(0).divided_by(a.numeric(1))?)),
    builtin("/", &[Float, Float], Float, |a| match a.float(1) {
        0.0 => Err(division_by_zero()),
        divisor => Value::of_float(a.float(0) / divisor),
    }),
    builtin("%", &[Integer, Integer], Integer, |a| divide(a, |x, y| Some(x.wrapping_rem(y)))),
    builtin("%", &[Bigint, Bigint], Bigint, |a| divide(a, |x, y| Some(x.wrapping_rem(y)))),
    builtin("%", &[Numeric, Numeric], Numeric, |a| exact(a.numeric(0).modulo(a.numeric(1))?)),
    builtin("&", &[Integer, Integer], Integer, |a| integers(a, |x, y| Some(x & y))),
    builtin("&", &[Bigint, Bigint], Bigint, |a| integers(a, |x, y| Some(x & y))),
    builtin("-", &[Integer], Integer, |a| integer(a, i64::checked_neg)),
    builtin("-", &[Bigint], Bigint, |a| integer(a, i64::checked_neg)),
    builtin("-", &[Numeric], Numeric, |a| exact(a.numeric(0).negated())),
    builtin("-", &[Float], Float, |a| Value::of_float(-a.float(0))),
    builtin("abs", &[Integer], Integer, |a| integer(a, i64::checked_abs)),
    builtin("abs", &[Bigint], Bigint, |a| integer(a, i64::checked_abs)),
    builtin("abs", &[Numeric], Numeric, |a| exact(a.numeric(0).abs())),
    builtin("abs", &[Float], Float, |a| Value::of_float(a.float(0).abs())),
    builtin("sign", &[Numeric], Numeric, |a| exact(values::Numeric::new(a.numeric(0).signum(), 0))),
    builtin("sign", &[Float], Float, |a| {
        Value::of_float(if a.float(0) == 0.0 { 0.0 } else { a.float(0).signum() })
    }),
    builtin("round", &[Numeric], Numeric, |a| exact(a.numeric(0).round(0))),
    builtin("round", &[Numeric, Integer], Numeric, |a| exact(a.numeric(0).round(a.integer(1)))),
    builtin("round", &[Float], Float, |a| Value::of_float(a.float(0).round_ties_even())),
    // PostgreSQL lacks this one. The float is rounded as the decimal that it prints as.
    builtin("round", &[Float, Integer], Numeric, |a| {
        exact(values::Numeric::of_float(a.float(0))?.round(a.integer(1)))
    }),
    builtin("trunc", &[Numeric], Numeric, |a| exact(a.numeric(0).truncate(0))),
    builtin("trunc", &[Numeric, Integer], Numeric, |a| exact(a.numeric(0).truncate(a.integer(1)))),
    builtin("trunc", &[Float], Float, |a| Value::of_float(a.float(0).trunc())),
    builtin("floor", &[Numeric], Numeric, |a| exact(a.numeric(0).floor())),
    builtin("floor", &[Float], Float, |a| Value::of_float(a.float(0).floor())),
    builtin("ceil", &[Numeric], Numeric, |a| exact(a.numeric(0).negated().floor().negated())),
    builtin("ceil", &[Float], Float, |a| Value::of_float(a.float(0).ceil())),
    builtin("sqrt", &[Numeric], Numeric, |a| match a.numeric(0) {
        number if number.signum() < 0 => Err(invalid(format!("{number} has no square root"))),
        number => exact(number.root(number.scale_of_root())),
    }),
    builtin("sqrt", &[Float], Float, |a| Value::of_float(a.float(0).sqrt())),
    builtin("^", &[Float, Float], Float, |a| Value::of_float(a.float(0).powf(a.float(1)))),
    builtin("exp", &[Float], Float, |a| Value::of_float(a.float(0).exp())),
    builtin("ln", &[Float], Float, |a| Value::of_float(a.float(0).ln())),
    builtin("log", &[Float], Float, |a| Value::of_float(a.float(0).log10())),
    // Without these, a `numeric` would become a float, and the result would have other digits than in PostgreSQL.
    builtin("^", &[Numeric, Numeric], Numeric, only_floats),
    builtin("exp", &[Numeric], Numeric, only_floats),
    builtin("ln", &[Numeric], Numeric, only_floats),
    builtin("log", &[Numeric], Numeric, only_floats),
];

fn exact(number: values::Numeric) -> Outcome<Value> {
    Ok(Value::Numeric(number))
}

fn integer(a: &Arguments, operation: fn(i64) -> Option<i64>) -> Outcome<Value> {
    operation(a.integer(0)).map(Value::Integer).ok_or_else(|| too_large(a.result))
}

fn integers(a: &Arguments, operation: fn(i64, i64) -> Option<i64>) -> Outcome<Value> {
    operation(a.integer(0), a.integer(1)).map(Value::Integer).ok_or_else(|| too_large(a.result))
}

fn divide(a: &Arguments, operation: fn(i64, i64) -> Option<i64>) -> Outcome<Value> {
    if a.integer(1) == 0 { Err(division_by_zero()) } else { integers(a, operation) }
}

fn only_floats(_: &Arguments) -> Outcome<Value> {
    let message =
        "power, exp, ln and log are not supported for numeric; cast the argument with ::float";
    Err(Failure::new(state::NOT_SUPPORTED, message))
}
