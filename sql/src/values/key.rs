//! Keys: bytes whose order and equality are those of the values in PostgreSQL. `1.0` and `1.00` have one key, and so have
//! `1 day` and `24 hours`. No key is the beginning of another one of its type.

use chrono::Datelike;

use crate::failure::Outcome;
use crate::values::jsonb::Node;
use crate::values::{Numeric, Value, time};

impl Value {
    pub fn key(&self) -> Outcome<Vec<u8>> {
        let mut key = Vec::new();
        self.write_key(&mut key)?;
        Ok(key)
    }

    fn write_key(&self, key: &mut Vec<u8>) -> Outcome<()> {
        match self {
            Value::Null => {}
            Value::Boolean(flag) => key.push(u8::from(*flag)),
            Value::Integer(number) => integer(*number, key),
            Value::Numeric(number) => numeric(number, key),
            Value::Float(number) => {
                // The same steps as in `f64::total_cmp`.
                let bits = (number + 0.0).to_bits().cast_signed();
                integer(if bits < 0 { bits ^ i64::MAX } else { bits }, key);
            }
            Value::Text(text) => bytes(text.as_bytes(), key),
            Value::Bytes(all) => bytes(all, key),
            Value::Date(date) => integer(date.num_days_from_ce().into(), key),
            Value::Time(time) => integer(time::micros_of_day(*time), key),
            Value::Local(time) | Value::Moment(time) => integer(time::micros(*time), key),
            Value::Interval(interval) => {
                key.extend((interval.length_us() ^ i128::MIN).to_be_bytes())
            }
            Value::Json(json) => match Node::parse(json)? {
                // At the top, an empty array is less than all other values.
                Node::Array(all) if all.is_empty() => key.push(0),
                other => node(&other, key),
            },
            Value::Array(all) => {
                for element in all {
                    key.push(if element.is_null() { 2 } else { 1 });
                    element.write_key(key)?;
                }
                key.push(0);
            }
        }
        Ok(())
    }
}

fn integer(number: i64, key: &mut Vec<u8>) {
    key.extend((number ^ i64::MIN).to_be_bytes());
}

fn bytes(all: &[u8], key: &mut Vec<u8>) {
    for byte in all {
        key.push(*byte);
        if *byte == 0 {
            key.push(1);
        }
    }
    key.extend([0, 0]);
}

fn numeric(number: &Numeric, key: &mut Vec<u8>) {
    key.push((number.signum() + 1) as u8);
    if number.signum() == 0 {
        return;
    }
    let (start, (digits, exponent)) = (key.len(), number.significant());
    integer(exponent, key);
    key.extend(digits.bytes().chain([0]));
    if number.signum() < 0 {
        key[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
}

/// The order of the PostgreSQL manual, section 8.14.4.
fn node(json: &Node, key: &mut Vec<u8>) {
    match json {
        Node::Null => key.push(1),
        Node::Text(text) => {
            key.push(2);
            bytes(text.as_bytes(), key);
        }
        Node::Number(number) => {
            key.push(3);
            numeric(number, key);
        }
        Node::Boolean(flag) => key.extend([4, u8::from(*flag)]),
        Node::Array(all) => {
            key.push(5);
            key.extend(all.len().to_be_bytes());
            all.iter().for_each(|element| node(element, key));
        }
        Node::Object(all) => {
            key.push(6);
            key.extend(all.len().to_be_bytes());
            for (name, value) in all {
                bytes(name.as_bytes(), key);
                node(value, key);
            }
        }
    }
}
