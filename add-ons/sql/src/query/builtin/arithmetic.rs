//! Operators and functions for numbers. An overflow is an error.

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::builtin::{Builtin, BuiltinArgs, builtin, invalid_parameter_error};
use crate::values::ValueType::{Bigint, Float, Integer, Numeric};
use crate::values::{self, Value, division_by_zero_error, out_of_range_error};

pub const FUNCTIONS: &[Builtin] = &[
    builtin("+", &[Integer, Integer], Integer, |args| checked_binary(args, i64::checked_add)),
    builtin("+", &[Bigint, Bigint], Bigint, |args| checked_binary(args, i64::checked_add)),
    builtin("+", &[Numeric, Numeric], Numeric, |args| {
        numeric_value(args.numeric(0).plus(args.numeric(1)))
    }),
    builtin("+", &[Float, Float], Float, |args| {
        Value::from_finite_float(args.float(0) + args.float(1))
    }),
    builtin("-", &[Integer, Integer], Integer, |args| checked_binary(args, i64::checked_sub)),
    builtin("-", &[Bigint, Bigint], Bigint, |args| checked_binary(args, i64::checked_sub)),
    builtin("-", &[Numeric, Numeric], Numeric, |args| {
        numeric_value(args.numeric(0).minus(args.numeric(1)))
    }),
    builtin("-", &[Float, Float], Float, |args| {
        Value::from_finite_float(args.float(0) - args.float(1))
    }),
    builtin("*", &[Integer, Integer], Integer, |args| checked_binary(args, i64::checked_mul)),
    builtin("*", &[Bigint, Bigint], Bigint, |args| checked_binary(args, i64::checked_mul)),
    builtin("*", &[Numeric, Numeric], Numeric, |args| {
        numeric_value(args.numeric(0).times(args.numeric(1)))
    }),
    builtin("*", &[Float, Float], Float, |args| {
        Value::from_finite_float(args.float(0) * args.float(1))
    }),
    builtin("/", &[Integer, Integer], Integer, |args| checked_division(args, i64::checked_div)),
    builtin("/", &[Bigint, Bigint], Bigint, |args| checked_division(args, i64::checked_div)),
    builtin("/", &[Numeric, Numeric], Numeric, |args| {
        numeric_value(args.numeric(0).divided_by(args.numeric(1))?)
    }),
    builtin("/", &[Float, Float], Float, |args| match args.float(1) {
        0.0 => Err(division_by_zero_error()),
        divisor => Value::from_finite_float(args.float(0) / divisor),
    }),
    builtin("%", &[Integer, Integer], Integer, |args| {
        checked_division(args, |x, y| Some(x.wrapping_rem(y)))
    }),
    builtin("%", &[Bigint, Bigint], Bigint, |args| {
        checked_division(args, |x, y| Some(x.wrapping_rem(y)))
    }),
    builtin("%", &[Numeric, Numeric], Numeric, |args| {
        numeric_value(args.numeric(0).modulo(args.numeric(1))?)
    }),
    builtin("&", &[Integer, Integer], Integer, |args| checked_binary(args, |x, y| Some(x & y))),
    builtin("&", &[Bigint, Bigint], Bigint, |args| checked_binary(args, |x, y| Some(x & y))),
    builtin("-", &[Integer], Integer, |args| checked_unary(args, i64::checked_neg)),
    builtin("-", &[Bigint], Bigint, |args| checked_unary(args, i64::checked_neg)),
    builtin("-", &[Numeric], Numeric, |args| numeric_value(args.numeric(0).negated())),
    builtin("-", &[Float], Float, |args| Value::from_finite_float(-args.float(0))),
    builtin("abs", &[Integer], Integer, |args| checked_unary(args, i64::checked_abs)),
    builtin("abs", &[Bigint], Bigint, |args| checked_unary(args, i64::checked_abs)),
    builtin("abs", &[Numeric], Numeric, |args| numeric_value(args.numeric(0).abs())),
    builtin("abs", &[Float], Float, |args| Value::from_finite_float(args.float(0).abs())),
    builtin("sign", &[Numeric], Numeric, |args| {
        numeric_value(values::Numeric::new(args.numeric(0).signum(), 0))
    }),
    builtin("sign", &[Float], Float, |args| {
        Value::from_finite_float(if args.float(0) == 0.0 { 0.0 } else { args.float(0).signum() })
    }),
    builtin("round", &[Numeric], Numeric, |args| numeric_value(args.numeric(0).round(0))),
    builtin("round", &[Numeric, Integer], Numeric, |args| {
        numeric_value(args.numeric(0).round(args.integer(1)))
    }),
    builtin("round", &[Float], Float, |args| {
        Value::from_finite_float(args.float(0).round_ties_even())
    }),
    // PostgreSQL lacks this one. The float is rounded as the decimal that it prints as.
    builtin("round", &[Float, Integer], Numeric, |args| {
        numeric_value(values::Numeric::from_float(args.float(0))?.round(args.integer(1)))
    }),
    builtin("trunc", &[Numeric], Numeric, |args| numeric_value(args.numeric(0).truncate(0))),
    builtin("trunc", &[Numeric, Integer], Numeric, |args| {
        numeric_value(args.numeric(0).truncate(args.integer(1)))
    }),
    builtin("trunc", &[Float], Float, |args| Value::from_finite_float(args.float(0).trunc())),
    builtin("floor", &[Numeric], Numeric, |args| numeric_value(args.numeric(0).floor())),
    builtin("floor", &[Float], Float, |args| Value::from_finite_float(args.float(0).floor())),
    builtin("ceil", &[Numeric], Numeric, |args| {
        numeric_value(args.numeric(0).negated().floor().negated())
    }),
    builtin("ceil", &[Float], Float, |args| Value::from_finite_float(args.float(0).ceil())),
    builtin("sqrt", &[Numeric], Numeric, |args| match args.numeric(0) {
        number if number.signum() < 0 => {
            Err(invalid_parameter_error(format!("{number} has no square root")))
        }
        number => numeric_value(number.sqrt(number.sqrt_scale())),
    }),
    builtin("sqrt", &[Float], Float, |args| Value::from_finite_float(args.float(0).sqrt())),
    builtin("^", &[Float, Float], Float, |args| {
        Value::from_finite_float(args.float(0).powf(args.float(1)))
    }),
    builtin("exp", &[Float], Float, |args| Value::from_finite_float(args.float(0).exp())),
    builtin("ln", &[Float], Float, |args| Value::from_finite_float(args.float(0).ln())),
    builtin("log", &[Float], Float, |args| Value::from_finite_float(args.float(0).log10())),
    // Without these, a `numeric` would become a float, and the result would have other digits than in PostgreSQL.
    builtin("^", &[Numeric, Numeric], Numeric, reject_numeric_argument),
    builtin("exp", &[Numeric], Numeric, reject_numeric_argument),
    builtin("ln", &[Numeric], Numeric, reject_numeric_argument),
    builtin("log", &[Numeric], Numeric, reject_numeric_argument),
];

fn numeric_value(number: values::Numeric) -> SqlResult<Value> {
    Ok(Value::Numeric(number))
}

fn checked_unary(args: &BuiltinArgs, operation: fn(i64) -> Option<i64>) -> SqlResult<Value> {
    operation(args.integer(0))
        .map(Value::Integer)
        .ok_or_else(|| out_of_range_error(args.result_type))
}

fn checked_binary(args: &BuiltinArgs, operation: fn(i64, i64) -> Option<i64>) -> SqlResult<Value> {
    operation(args.integer(0), args.integer(1))
        .map(Value::Integer)
        .ok_or_else(|| out_of_range_error(args.result_type))
}

fn checked_division(
    args: &BuiltinArgs,
    operation: fn(i64, i64) -> Option<i64>,
) -> SqlResult<Value> {
    if args.integer(1) == 0 {
        Err(division_by_zero_error())
    } else {
        checked_binary(args, operation)
    }
}

fn reject_numeric_argument(_: &BuiltinArgs) -> SqlResult<Value> {
    let message =
        "power, exp, ln and log are not supported for numeric; cast the argument with ::float";
    Err(SqlError::new(sqlstate::NOT_SUPPORTED, message))
}
