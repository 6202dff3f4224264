//! The parameters of a prepared statement: their types, and their values in text or binary format.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_pg::datatypes::df::deserialize_parameters;
use arrow_pg::datatypes::into_pg_type;
use bytes::Bytes;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{ParamValues, ScalarValue};
use datafusion::sql::sqlparser::ast::DataType as SqlType;
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;
use pgwire::api::Type;
use pgwire::api::portal::Portal;
use pgwire::api::stmt::StoredStatement;
use pgwire::messages::extendedquery::Bind;

use crate::failure::{Failure, Outcome, state};
use crate::port::cursor::is_binary;
use crate::query::Parameter;

/// The type of each of `count` parameters, as far as the client has named it.
pub fn declared(oids: &[u32], count: usize) -> Outcome<Vec<Option<Type>>> {
    let of_oid = |place: usize| match oids.get(place).copied() {
        None | Some(0) => Ok(None),
        Some(oid) if oid == Type::UNKNOWN.oid() => Ok(None),
        Some(oid) => Type::from_oid(oid).map(Some).ok_or_else(|| unsupported(&oid)),
    };
    (0..count.max(oids.len())).map(of_oid).collect()
}

/// Fills in the missing types. A parameter whose uses do not show a type is text, as in PostgreSQL.
pub fn complete(declared: Vec<Option<Type>>, inferred: &HashMap<String, DataType>) -> Vec<Type> {
    let complete = |(number, declared): (usize, Option<Type>)| {
        let inferred = || into_pg_type(inferred.get(&format!("${number}"))?).ok();
        let inferred = || inferred().filter(|found| sql_type(found).is_ok());
        declared.or_else(inferred).unwrap_or(Type::TEXT)
    };
    (1..).zip(declared).map(complete).collect()
}

/// The type to which the statement casts a parameter.
pub fn sql_type(of: &Type) -> Outcome<SqlType> {
    let name = match *of {
        Type::BOOL => "BOOLEAN",
        // Drivers choose the smallest type for a value, so arithmetic would overflow depending on it.
        Type::INT2 | Type::INT4 | Type::INT8 | Type::OID => "BIGINT",
        Type::FLOAT4 | Type::FLOAT8 | Type::NUMERIC => "DOUBLE",
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME => "TEXT",
        Type::UUID | Type::JSON | Type::JSONB => "TEXT",
        Type::BYTEA => "BYTEA",
        Type::DATE => "DATE",
        Type::TIME => "TIME",
        Type::TIMESTAMP => "TIMESTAMP(6)",
        Type::TIMESTAMPTZ => "TIMESTAMP(6) WITH TIME ZONE",
        Type::INTERVAL => "INTERVAL",
        Type::BOOL_ARRAY => "BOOLEAN[]",
        Type::INT2_ARRAY | Type::INT4_ARRAY | Type::INT8_ARRAY => "BIGINT[]",
        Type::FLOAT4_ARRAY | Type::FLOAT8_ARRAY => "DOUBLE[]",
        Type::TEXT_ARRAY | Type::VARCHAR_ARRAY => "TEXT[]",
        _ => return Err(unsupported(of)),
    };
    Ok(Parser::new(&PostgreSqlDialect {}).try_with_sql(name)?.parse_data_type()?)
}

fn unsupported(name: &dyn std::fmt::Display) -> Failure {
    let message = format!("parameters of the type {name} are not supported; pass a text");
    Failure::new(state::NOT_SUPPORTED, message)
}

/// The values of a `Bind` message.
pub fn values(bind: &Bind, types: &[Type]) -> Outcome<Vec<Parameter>> {
    if bind.parameters.len() != types.len() {
        let (found, expected) = (bind.parameters.len(), types.len());
        let message = format!("the statement has {expected} parameters, but {found} were sent");
        return Err(Failure::new(state::PROTOCOL_VIOLATION, message));
    }
    let formats = is_binary(&bind.parameter_format_codes, types.len())?;
    let parameter = |((bytes, of), is_binary): ((&Option<Bytes>, &Type), bool)| {
        let value = bytes.as_ref().map_or(Ok(ScalarValue::Null), |it| value(it, of, is_binary))?;
        if *of == Type::NUMERIC {
            check_exact(&value)?;
        }
        Ok(Parameter { value, sql_type: sql_type(of)? })
    };
    bind.parameters.iter().zip(types).zip(formats).map(parameter).collect()
}

fn value(bytes: &Bytes, of: &Type, is_binary: bool) -> Outcome<ScalarValue> {
    let is_array = matches!(of.kind(), postgres_types::Kind::Array(_));
    let is_text = matches!(*of, Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME);
    // The cast in the statement parses a text.
    if is_text || !(is_binary || is_array || matches!(*of, Type::BYTEA | Type::INTERVAL)) {
        return std::str::from_utf8(bytes)
            .map(ScalarValue::from)
            .map_err(|_| Failure::new(state::INVALID_CHARACTER, "a parameter is not valid UTF-8"));
    }
    let statement = Arc::new(StoredStatement::new(String::new(), (), vec![Some(of.clone())]));
    let bind = Bind::new(None, None, vec![is_binary.into()], vec![Some(bytes.clone())], Vec::new());
    let values = deserialize_parameters(&Portal::try_new(&bind, statement)?, &[None])?;
    let ParamValues::List(mut values) = values else { return Err(unsupported(of)) };
    Ok(match values.pop().ok_or_else(|| unsupported(of))?.value {
        // arrow-pg drops the zone, so the cast would read the time as a local one.
        ScalarValue::TimestampMicrosecond(micros, None) if *of == Type::TIMESTAMPTZ => {
            ScalarValue::TimestampMicrosecond(micros, Some("UTC".into()))
        }
        value => value,
    })
}

/// A `numeric` becomes a float, as a literal with a point does. A large integer would then equal its neighbours.
fn check_exact(value: &ScalarValue) -> Outcome<()> {
    const EXACT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    match value.cast_to(&DataType::Float64)? {
        ScalarValue::Float64(Some(number)) if number.abs() >= EXACT_MAX => {
            let message =
                format!("the numeric parameter {value} is too large; pass it as a bigint");
            Err(Failure::new(state::OUT_OF_RANGE, message))
        }
        _ => Ok(()),
    }
}
