//! Keys: bytes whose order and equality are those of the values in PostgreSQL. `1.0` and `1.00` have one key, and so have
//! `1 day` and `24 hours`. No key is the beginning of another one of its type.

use chrono::Datelike;

use crate::failure::SqlResult;
use crate::values::jsonb::JsonNode;
use crate::values::{Numeric, Value, time};

impl Value {
    pub fn comparison_key(&self) -> SqlResult<Vec<u8>> {
        let mut key = Vec::new();
        self.write_key(&mut key)?;
        Ok(key)
    }

    fn write_key(&self, key: &mut Vec<u8>) -> SqlResult<()> {
        match self {
            Value::Null => {}
            Value::Boolean(flag) => key.push(u8::from(*flag)),
            Value::Integer(number) => write_integer_key(*number, key),
            Value::Numeric(number) => write_numeric_key(number, key),
            Value::Float(number) => {
                // The same steps as in `f64::total_cmp`.
                let bits = (number + 0.0).to_bits().cast_signed();
                write_integer_key(if bits < 0 { bits ^ i64::MAX } else { bits }, key);
            }
            Value::Text(text) => write_bytes_key(text.as_bytes(), key),
            Value::Bytes(bytes) => write_bytes_key(bytes, key),
            Value::Date(date) => write_integer_key(date.num_days_from_ce().into(), key),
            Value::Time(time) => write_integer_key(time::micros_of_day(*time), key),
            Value::Timestamp(time) | Value::TimestampTz(time) => {
                write_integer_key(time::to_unix_micros(*time), key)
            }
            Value::Interval(interval) => {
                key.extend((interval.length_us() ^ i128::MIN).to_be_bytes())
            }
            Value::Json(json) => match JsonNode::parse(json)? {
                // At the top, an empty array is less than all other values.
                JsonNode::Array(items) if items.is_empty() => key.push(0),
                other => write_json_key(&other, key),
            },
            Value::Array(items) => {
                for element in items {
                    key.push(if element.is_null() { 2 } else { 1 });
                    element.write_key(key)?;
                }
                key.push(0);
            }
        }
        Ok(())
    }
}

fn write_integer_key(number: i64, key: &mut Vec<u8>) {
    key.extend((number ^ i64::MIN).to_be_bytes());
}

fn write_bytes_key(data: &[u8], key: &mut Vec<u8>) {
    for byte in data {
        key.push(*byte);
        if *byte == 0 {
            key.push(1);
        }
    }
    key.extend([0, 0]);
}

fn write_numeric_key(number: &Numeric, key: &mut Vec<u8>) {
    key.push((number.signum() + 1) as u8);
    if number.signum() == 0 {
        return;
    }
    let (start, (digits, exponent)) = (key.len(), number.significant_digits());
    write_integer_key(exponent, key);
    key.extend(digits.bytes().chain([0]));
    if number.signum() < 0 {
        key[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

/// The order of the PostgreSQL manual, section 8.14.4.
fn write_json_key(json: &JsonNode, key: &mut Vec<u8>) {
    match json {
        JsonNode::Null => key.push(1),
        JsonNode::Text(text) => {
            key.push(2);
            write_bytes_key(text.as_bytes(), key);
        }
        JsonNode::Number(number) => {
            key.push(3);
            write_numeric_key(number, key);
        }
        JsonNode::Boolean(flag) => key.extend([4, u8::from(*flag)]),
        JsonNode::Array(members) => {
            key.push(5);
            key.extend(members.len().to_be_bytes());
            members.iter().for_each(|element| write_json_key(element, key));
        }
        JsonNode::Object(members) => {
            key.push(6);
            key.extend(members.len().to_be_bytes());
            for (name, value) in members {
                write_bytes_key(name.as_bytes(), key);
                write_json_key(value, key);
            }
        }
    }
}
