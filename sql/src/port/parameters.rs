//! The parameters of a prepared statement: their types, and their values in text or binary format.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_pg::datatypes::df::deserialize_parameters;
use arrow_pg::datatypes::into_pg_type;
use bytes::{Buf, Bytes};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{ParamValues, ScalarValue};
use datafusion::sql::sqlparser::ast::{ArrayElemTypeDef, DataType as SqlType};
use datafusion::sql::sqlparser::dialect::PostgreSqlDialect;
use datafusion::sql::sqlparser::parser::Parser;
use pgwire::api::Type;
use pgwire::api::portal::Portal;
use pgwire::api::stmt::StoredStatement;
use pgwire::messages::extendedquery::Bind;
use postgres_types::Kind;

use crate::failure::{Failure, Outcome, state};
use crate::port::cursor::is_binary;
use crate::port::encoding::numeric_text;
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

/// The types of lists. Their elements are those of [`sql_type`].
const LISTS: [Type; 21] = [
    Type::BOOL_ARRAY,
    Type::INT2_ARRAY,
    Type::INT4_ARRAY,
    Type::INT8_ARRAY,
    Type::OID_ARRAY,
    Type::FLOAT4_ARRAY,
    Type::FLOAT8_ARRAY,
    Type::NUMERIC_ARRAY,
    Type::TEXT_ARRAY,
    Type::VARCHAR_ARRAY,
    Type::BPCHAR_ARRAY,
    Type::NAME_ARRAY,
    Type::UUID_ARRAY,
    Type::JSON_ARRAY,
    Type::JSONB_ARRAY,
    Type::BYTEA_ARRAY,
    Type::DATE_ARRAY,
    Type::TIME_ARRAY,
    Type::TIMESTAMP_ARRAY,
    Type::TIMESTAMPTZ_ARRAY,
    Type::INTERVAL_ARRAY,
];

/// Adds the types that only the casts in the text show. The plan has no type `oid`, and lacks the parts of a catalogue
/// query that cannot have rows.
pub fn with_casts(
    declared: Vec<Option<Type>>,
    casts: Option<&HashMap<usize, SqlType>>,
) -> Vec<Option<Type>> {
    let of_cast = |number| match casts?.get(&number)?.to_string().to_lowercase().as_str() {
        "oid[]" => Some(Type::OID_ARRAY),
        "oid" => Some(Type::OID),
        "smallint" => Some(Type::INT2),
        "integer" => Some(Type::INT4),
        "boolean" => Some(Type::BOOL),
        _ => None,
    };
    (1..).zip(declared).map(|(number, known)| known.or_else(|| of_cast(number))).collect()
}

/// The type of a parameter whose values the plan has as `of`.
fn of_plan(of: &DataType) -> Option<Type> {
    let DataType::List(element) = of else { return into_pg_type(of).ok() };
    let kind = Kind::Array(of_plan(element.data_type())?);
    LISTS.into_iter().find(|list| *list.kind() == kind)
}

/// Fills in the missing types. A parameter whose uses do not show a type is text, as in PostgreSQL.
pub fn complete(declared: Vec<Option<Type>>, inferred: &HashMap<String, DataType>) -> Vec<Type> {
    let complete = |(number, declared): (usize, Option<Type>)| {
        let inferred = || of_plan(inferred.get(&format!("${number}"))?);
        let inferred = || inferred().filter(|found| sql_type(found).is_ok());
        declared.or_else(inferred).unwrap_or(Type::TEXT)
    };
    (1..).zip(declared).map(complete).collect()
}

/// The type to which the statement casts a parameter.
pub fn sql_type(of: &Type) -> Outcome<SqlType> {
    if let Kind::Array(element) = of.kind() {
        let element = Box::new(sql_type(element)?);
        return Ok(SqlType::Array(ArrayElemTypeDef::SquareBracket(element, None)));
    }
    let name = match *of {
        Type::BOOL => "BOOLEAN",
        // Drivers choose the smallest type for a value, so arithmetic would overflow depending on it.
        Type::INT2 | Type::INT4 | Type::INT8 | Type::OID => "BIGINT",
        Type::FLOAT4 | Type::FLOAT8 => "DOUBLE",
        Type::NUMERIC => "NUMERIC",
        Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME => "TEXT",
        Type::UUID | Type::JSON | Type::JSONB => "TEXT",
        Type::BYTEA => "BYTEA",
        Type::DATE => "DATE",
        Type::TIME => "TIME",
        Type::TIMESTAMP => "TIMESTAMP(6)",
        Type::TIMESTAMPTZ => "TIMESTAMP(6) WITH TIME ZONE",
        Type::INTERVAL => "INTERVAL",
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
        Ok(Parameter { value, sql_type: sql_type(of)? })
    };
    bind.parameters.iter().zip(types).zip(formats).map(parameter).collect()
}

fn value(bytes: &Bytes, of: &Type, is_binary: bool) -> Outcome<ScalarValue> {
    if let (Kind::Array(element), true) = (of.kind(), is_binary) {
        return list(bytes.clone(), element);
    }
    if is_binary && *of == Type::NUMERIC {
        return numeric_text(bytes).map(ScalarValue::from);
    }
    let is_text = matches!(*of, Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME);
    // The cast in the statement parses a text.
    if is_text || !(is_binary || *of == Type::BYTEA) {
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

/// A list in the binary format: the number of dimensions, a flag, the type, the length and first index of each dimension,
/// and each element after its length (`array_recv` in PostgreSQL's `arrayfuncs.c`).
fn list(mut bytes: Bytes, of: &Type) -> Outcome<ScalarValue> {
    let invalid = || {
        let message = format!("a parameter is not a list of {of} with one dimension");
        Failure::new(state::INVALID_TEXT, message)
    };
    let number = |bytes: &mut Bytes| bytes.try_get_i32().map_err(|_| invalid());
    let (dimensions, _, oid) = (number(&mut bytes)?, number(&mut bytes)?, number(&mut bytes)?);
    let (count, _) = match dimensions {
        0 => (0, 1),
        1 => (number(&mut bytes)?, number(&mut bytes)?),
        _ => return Err(invalid()),
    };
    if oid.cast_unsigned() != of.oid() || count < 0 {
        return Err(invalid());
    }
    let mut values = Vec::new();
    for _ in 0..count {
        values.push(match usize::try_from(number(&mut bytes)?) {
            Ok(length) if length > bytes.len() => return Err(invalid()),
            Ok(length) => value(&bytes.split_to(length), of, true)?,
            Err(_) => ScalarValue::Null,
        });
    }
    if !bytes.is_empty() {
        return Err(invalid());
    }
    // The cast in the statement gives the type to a list without values.
    let first = values.iter().find(|value| !value.is_null());
    let element = first.map_or(DataType::Utf8, ScalarValue::data_type);
    let values = values.iter().map(|value| value.cast_to(&element));
    let values = values.collect::<Result<Vec<_>, _>>()?;
    Ok(ScalarValue::List(ScalarValue::new_list_nullable(&values, &element)))
}
