//! The values that arrow-pg does not know, or writes differently than PostgreSQL.

use bytes::{Buf, BufMut};
use datafusion::arrow::datatypes::DataType;
use pgwire::api::Type as PgType;

use crate::failure::{Failure, Outcome, state};
use crate::values::{Numeric, Type, Value, Zone};

/// The sign of a negative `numeric` in the binary format (`numeric_send` in PostgreSQL's `numeric.c`).
const NEGATIVE: u16 = 0x4000;

/// The type for the client, if arrow-pg does not know it.
pub fn own_type(data_type: &DataType) -> Option<PgType> {
    match Type::of(data_type)? {
        Type::Numeric => Some(PgType::NUMERIC),
        Type::Json => Some(PgType::JSONB),
        Type::Array(Type::Numeric) => Some(PgType::NUMERIC_ARRAY),
        Type::Array(Type::Json) => Some(PgType::JSONB_ARRAY),
        _ => None,
    }
}

/// Whether [`encode`] writes the values of this column.
pub fn is_own(data_type: &DataType, is_binary: bool) -> bool {
    match Type::of(data_type) {
        _ if is_binary => own_type(data_type).is_some(),
        Some(Type::Float) => *data_type == DataType::Float64,
        Some(of) => of.needs_key() || matches!(of, Type::Time | Type::Local | Type::Moment),
        None => false,
    }
}

/// The bytes of a value that is not null.
pub fn encode(value: &Value, of: &PgType, is_binary: bool, zone: &Zone) -> Vec<u8> {
    let mut bytes = Vec::new();
    match value {
        Value::Numeric(number) if is_binary => {
            let (groups, weight) = number.groups();
            let sign = if number.signum() < 0 { NEGATIVE } else { 0 };
            for part in [groups.len() as u16, weight as u16, sign, number.scale() as u16] {
                bytes.put_u16(part);
            }
            groups.into_iter().for_each(|group| bytes.put_i16(group));
        }
        // The first byte is the version of the format.
        Value::Json(json) if is_binary => bytes.extend([1].into_iter().chain(json.bytes())),
        Value::Array(all) if is_binary => {
            let element = if *of == PgType::JSONB_ARRAY { PgType::JSONB } else { PgType::NUMERIC };
            // The dimensions, whether there are nulls, the type, and the length and first index of the dimension.
            let header =
                [1, all.iter().any(Value::is_null).into(), element.oid(), all.len() as u32, 1];
            header.into_iter().for_each(|part| bytes.put_u32(part));
            for value in all {
                let own = (!value.is_null()).then(|| encode(value, &element, true, zone));
                bytes.put_i32(own.as_ref().map_or(-1, |own| own.len() as i32));
                bytes.extend(own.into_iter().flatten());
            }
        }
        _ => bytes = value.text(zone).into_bytes(),
    }
    bytes
}

/// The text of a `numeric` parameter in the binary format.
pub fn numeric_text(mut bytes: &[u8]) -> Outcome<String> {
    let parts: Vec<u16> = std::iter::from_fn(|| bytes.try_get_u16().ok()).collect();
    match &parts[..] {
        [count, weight, sign @ (0 | NEGATIVE), scale, groups @ ..]
            if usize::from(*count) == groups.len()
                && groups.iter().all(|it| *it < 10_000)
                && bytes.is_empty() =>
        {
            let digits: String = groups.iter().map(|group| format!("{group:04}")).collect();
            let exponent = 4 * (i32::from(weight.cast_signed()) + 1 - i32::from(*count));
            let sign = if *sign == NEGATIVE { "-" } else { "" };
            let number = Numeric::parse(&format!("{sign}0{digits}e{exponent}"))?;
            Ok(number.truncate((*scale).into()).to_string())
        }
        _ => Err(Failure::new(state::INVALID_TEXT, "a numeric parameter is not a finite number")),
    }
}
