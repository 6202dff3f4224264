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

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::port::cursor::binary_format_flags;
use crate::port::encoding::decode_binary_numeric;
use crate::query::BoundParameter;

/// The type of each of `count` parameters, as far as the client has named it.
pub fn declared_types(oids: &[u32], count: usize) -> SqlResult<Vec<Option<Type>>> {
    let type_at = |index: usize| match oids.get(index).copied() {
        None | Some(0) => Ok(None),
        Some(oid) if oid == Type::UNKNOWN.oid() => Ok(None),
        Some(oid) => Type::from_oid(oid).map(Some).ok_or_else(|| unsupported_type_error(&oid)),
    };
    (0..count.max(oids.len())).map(type_at).collect()
}

/// The types of lists. Their elements are those of [`sql_type`].
const ARRAY_TYPES: [Type; 21] = [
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
pub fn fill_types_from_casts(
    declared: Vec<Option<Type>>,
    casts: Option<&HashMap<usize, SqlType>>,
) -> Vec<Option<Type>> {
    let type_from_cast = |number| match casts?.get(&number)?.to_string().to_lowercase().as_str() {
        "oid[]" => Some(Type::OID_ARRAY),
        "oid" => Some(Type::OID),
        "smallint" => Some(Type::INT2),
        "integer" => Some(Type::INT4),
        "boolean" => Some(Type::BOOL),
        _ => None,
    };
    (1..).zip(declared).map(|(number, known)| known.or_else(|| type_from_cast(number))).collect()
}

/// The type of a parameter whose values the plan has as `data_type`.
fn pg_type_from_arrow(data_type: &DataType) -> Option<Type> {
    let DataType::List(element) = data_type else { return into_pg_type(data_type).ok() };
    let kind = Kind::Array(pg_type_from_arrow(element.data_type())?);
    ARRAY_TYPES.into_iter().find(|list| *list.kind() == kind)
}

/// Fills in the missing types. A parameter whose uses do not show a type is text, as in PostgreSQL.
pub fn fill_missing_types(
    declared: Vec<Option<Type>>,
    inferred: &HashMap<String, DataType>,
) -> Vec<Type> {
    let complete_type = |(number, declared): (usize, Option<Type>)| {
        let inferred = || pg_type_from_arrow(inferred.get(&format!("${number}"))?);
        let inferred = || inferred().filter(|found| sql_type(found).is_ok());
        declared.or_else(inferred).unwrap_or(Type::TEXT)
    };
    (1..).zip(declared).map(complete_type).collect()
}

/// The type to which the statement casts a parameter.
pub fn sql_type(pg_type: &Type) -> SqlResult<SqlType> {
    if let Kind::Array(element) = pg_type.kind() {
        let element = Box::new(sql_type(element)?);
        return Ok(SqlType::Array(ArrayElemTypeDef::SquareBracket(element, None)));
    }
    let name = match *pg_type {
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
        _ => return Err(unsupported_type_error(pg_type)),
    };
    Ok(Parser::new(&PostgreSqlDialect {}).try_with_sql(name)?.parse_data_type()?)
}

fn unsupported_type_error(name: &dyn std::fmt::Display) -> SqlError {
    let message = format!("parameters of the type {name} are not supported; pass a text");
    SqlError::new(sqlstate::NOT_SUPPORTED, message)
}

/// The values of a `Bind` message.
pub fn decode_values(bind: &Bind, types: &[Type]) -> SqlResult<Vec<BoundParameter>> {
    if bind.parameters.len() != types.len() {
        let (found, expected) = (bind.parameters.len(), types.len());
        let message = format!("the statement has {expected} parameters, but {found} were sent");
        return Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, message));
    }
    let formats = binary_format_flags(&bind.parameter_format_codes, types.len())?;
    let decode_parameter = |((bytes, pg_type), is_binary): ((&Option<Bytes>, &Type), bool)| {
        let value = bytes
            .as_ref()
            .map_or(Ok(ScalarValue::Null), |it| decode_value(it, pg_type, is_binary))?;
        Ok(BoundParameter { value, sql_type: sql_type(pg_type)? })
    };
    bind.parameters.iter().zip(types).zip(formats).map(decode_parameter).collect()
}

fn decode_value(bytes: &Bytes, pg_type: &Type, is_binary: bool) -> SqlResult<ScalarValue> {
    if let (Kind::Array(element), true) = (pg_type.kind(), is_binary) {
        return decode_binary_array(bytes.clone(), element);
    }
    if is_binary && *pg_type == Type::NUMERIC {
        return decode_binary_numeric(bytes).map(ScalarValue::from);
    }
    let is_text = matches!(*pg_type, Type::TEXT | Type::VARCHAR | Type::BPCHAR | Type::NAME);
    // The cast in the statement parses a text.
    if is_text || !(is_binary || *pg_type == Type::BYTEA) {
        return std::str::from_utf8(bytes).map(ScalarValue::from).map_err(|_| {
            SqlError::new(sqlstate::INVALID_CHARACTER, "a parameter is not valid UTF-8")
        });
    }
    let statement = Arc::new(StoredStatement::new(String::new(), (), vec![Some(pg_type.clone())]));
    let bind = Bind::new(None, None, vec![is_binary.into()], vec![Some(bytes.clone())], Vec::new());
    let values = deserialize_parameters(&Portal::try_new(&bind, statement)?, &[None])?;
    let ParamValues::List(mut values) = values else { return Err(unsupported_type_error(pg_type)) };
    Ok(match values.pop().ok_or_else(|| unsupported_type_error(pg_type))?.value {
        // arrow-pg drops the zone, so the cast would read the time as a local one.
        ScalarValue::TimestampMicrosecond(micros, None) if *pg_type == Type::TIMESTAMPTZ => {
            ScalarValue::TimestampMicrosecond(micros, Some("UTC".into()))
        }
        value => value,
    })
}

/// A list in the binary format: the number of dimensions, a flag, the type, the length and first index of each dimension,
/// and each element after its length (`array_recv` in PostgreSQL's `arrayfuncs.c`).
fn decode_binary_array(mut bytes: Bytes, element_type: &Type) -> SqlResult<ScalarValue> {
    let invalid_array_error = || {
        let message = format!("a parameter is not a list of {element_type} with one dimension");
        SqlError::new(sqlstate::INVALID_TEXT, message)
    };
    let read_i32 = |bytes: &mut Bytes| bytes.try_get_i32().map_err(|_| invalid_array_error());
    let (dimensions, _, oid) =
        (read_i32(&mut bytes)?, read_i32(&mut bytes)?, read_i32(&mut bytes)?);
    let (count, _) = match dimensions {
        0 => (0, 1),
        1 => (read_i32(&mut bytes)?, read_i32(&mut bytes)?),
        _ => return Err(invalid_array_error()),
    };
    if oid.cast_unsigned() != element_type.oid() || count < 0 {
        return Err(invalid_array_error());
    }
    let mut values = Vec::new();
    for _ in 0..count {
        values.push(match usize::try_from(read_i32(&mut bytes)?) {
            Ok(length) if length > bytes.len() => return Err(invalid_array_error()),
            Ok(length) => decode_value(&bytes.split_to(length), element_type, true)?,
            Err(_) => ScalarValue::Null,
        });
    }
    if !bytes.is_empty() {
        return Err(invalid_array_error());
    }
    // The cast in the statement gives the type to a list without values.
    let first = values.iter().find(|value| !value.is_null());
    let arrow_element_type = first.map_or(DataType::Utf8, ScalarValue::data_type);
    let values = values.iter().map(|value| value.cast_to(&arrow_element_type));
    let values = values.collect::<Result<Vec<_>, _>>()?;
    Ok(ScalarValue::List(ScalarValue::new_list_nullable(&values, &arrow_element_type)))
}
