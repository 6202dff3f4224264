//! The values that arrow-pg does not know, or writes differently than PostgreSQL.

use bytes::{Buf, BufMut};
use datafusion::arrow::datatypes::DataType;
use pgwire::api::Type as PgType;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::values::{Numeric, SqlTimeZone, Value, ValueType};

/// The sign of a negative `numeric` in the binary format (`numeric_send` in PostgreSQL's `numeric.c`).
const NUMERIC_SIGN_NEGATIVE: u16 = 0x4000;

/// The type for the client, if arrow-pg does not know it.
pub fn custom_pg_type(data_type: &DataType) -> Option<PgType> {
    match ValueType::from_arrow(data_type)? {
        ValueType::Numeric => Some(PgType::NUMERIC),
        ValueType::Json => Some(PgType::JSONB),
        ValueType::Array(ValueType::Numeric) => Some(PgType::NUMERIC_ARRAY),
        ValueType::Array(ValueType::Json) => Some(PgType::JSONB_ARRAY),
        _ => None,
    }
}

/// Whether [`encode`] writes the values of this column.
pub fn needs_custom_encoding(data_type: &DataType, is_binary: bool) -> bool {
    match ValueType::from_arrow(data_type) {
        _ if is_binary => custom_pg_type(data_type).is_some(),
        Some(ValueType::Float) => *data_type == DataType::Float64,
        Some(sql_type) => {
            sql_type.needs_sort_key()
                || matches!(
                    sql_type,
                    ValueType::Time | ValueType::Timestamp | ValueType::TimestampTz
                )
        }
        None => false,
    }
}

/// The bytes of a value that is not null.
pub fn encode(value: &Value, pg_type: &PgType, is_binary: bool, zone: &SqlTimeZone) -> Vec<u8> {
    let mut bytes = Vec::new();
    match value {
        Value::Numeric(number) if is_binary => {
            let (groups, weight) = number.base_10000_digits();
            let sign = if number.signum() < 0 { NUMERIC_SIGN_NEGATIVE } else { 0 };
            for part in [groups.len() as u16, weight as u16, sign, number.scale() as u16] {
                bytes.put_u16(part);
            }
            groups.into_iter().for_each(|group| bytes.put_i16(group));
        }
        // The first byte is the version of the format.
        Value::Json(json) if is_binary => bytes.extend([1].into_iter().chain(json.bytes())),
        Value::Array(elements) if is_binary => {
            let element_type =
                if *pg_type == PgType::JSONB_ARRAY { PgType::JSONB } else { PgType::NUMERIC };
            // The dimensions, whether there are nulls, the type, and the length and first index of the dimension.
            let header = [
                1,
                elements.iter().any(Value::is_null).into(),
                element_type.oid(),
                elements.len() as u32,
                1,
            ];
            header.into_iter().for_each(|part| bytes.put_u32(part));
            for value in elements {
                let encoded = (!value.is_null()).then(|| encode(value, &element_type, true, zone));
                bytes.put_i32(encoded.as_ref().map_or(-1, |encoded| encoded.len() as i32));
                bytes.extend(encoded.into_iter().flatten());
            }
        }
        _ => bytes = value.to_text(zone).into_bytes(),
    }
    bytes
}

/// The text of a `numeric` parameter in the binary format.
pub fn decode_binary_numeric(mut bytes: &[u8]) -> SqlResult<String> {
    let parts: Vec<u16> = std::iter::from_fn(|| bytes.try_get_u16().ok()).collect();
    match &parts[..] {
        [count, weight, sign @ (0 | NUMERIC_SIGN_NEGATIVE), scale, groups @ ..]
            if usize::from(*count) == groups.len()
                && groups.iter().all(|it| *it < 10_000)
                && bytes.is_empty() =>
        {
            let digits: String = groups.iter().map(|group| format!("{group:04}")).collect();
            let exponent = 4 * (i32::from(weight.cast_signed()) + 1 - i32::from(*count));
            let sign = if *sign == NUMERIC_SIGN_NEGATIVE { "-" } else { "" };
            let number = Numeric::parse(&format!("{sign}0{digits}e{exponent}"))?;
            Ok(number.truncate((*scale).into()).to_string())
        }
        _ => {
            Err(SqlError::new(sqlstate::INVALID_TEXT, "a numeric parameter is not a finite number"))
        }
    }
}
