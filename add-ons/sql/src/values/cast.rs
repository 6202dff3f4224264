//! Casts, and the texts of values. They depend only on the value, because a parameter arrives as a text or as a value.

use chrono::NaiveTime;

use crate::failure::{SqlError, SqlResult, sqlstate};
use crate::query::array_literal;
use crate::values::jsonb::JsonNode;
use crate::values::{
    Interval, Numeric, SqlTimeZone, Value, ValueType, invalid_text_error, out_of_range_error, time,
};

impl ValueType {
    /// Whether [`Value::cast`] converts values of this type to `to`.
    pub fn can_cast_to(self, to: ValueType) -> bool {
        let is_number = |it: ValueType| it.casts_implicitly_to(ValueType::Float);
        match (self, to) {
            (ValueType::Array(from), ValueType::Array(to)) => from.can_cast_to(*to),
            (ValueType::Text, _) | (_, ValueType::Text) => true,
            (ValueType::Boolean, ValueType::Integer)
            | (ValueType::Integer | ValueType::Json, ValueType::Boolean) => true,
            (
                ValueType::Timestamp | ValueType::TimestampTz,
                ValueType::Date | ValueType::Time | ValueType::Timestamp,
            ) => true,
            (ValueType::Time, ValueType::Interval) => true,
            _ => {
                self.casts_implicitly_to(to)
                    || (is_number(to) && (is_number(self) || self == ValueType::Json))
            }
        }
    }
}

impl Value {
    /// The text that a client gets. Null is empty.
    pub fn to_text(&self, zone: &SqlTimeZone) -> String {
        match self {
            Value::Null => String::new(),
            Value::Boolean(flag) => (if *flag { "t" } else { "f" }).to_owned(),
            Value::Integer(number) => number.to_string(),
            Value::Numeric(number) => number.to_string(),
            Value::Float(number) => float_text(*number),
            Value::Text(text) | Value::Json(text) => text.clone(),
            Value::Bytes(bytes) => format!("\\x{}", hex::encode(bytes)),
            Value::Date(date) => date.to_string(),
            Value::Time(time) => time::format_time_of_day(time::micros_of_day(*time)),
            Value::Timestamp(time) => time::format_timestamp(*time),
            Value::TimestampTz(time) => time::format_timestamptz(*time, zone),
            Value::Interval(interval) => interval.to_string(),
            Value::Array(elements) => {
                let elements: Vec<_> = elements.iter().map(|it| it.element_text(zone)).collect();
                format!("{{{}}}", elements.join(","))
            }
        }
    }

    fn element_text(&self, zone: &SqlTimeZone) -> String {
        let text = self.to_text(zone);
        let is_special = |c| matches!(c, '{' | '}' | ',' | '"' | '\\' | ' ' | '\t'..='\r');
        if self.is_null() {
            "NULL".to_owned()
        } else if text.is_empty() || text.eq_ignore_ascii_case("null") || text.contains(is_special)
        {
            format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
        } else {
            text
        }
    }

    pub fn cast(&self, to: ValueType, zone: &SqlTimeZone) -> SqlResult<Value> {
        Ok(match (self, to) {
            (Value::Null, _) => Value::Null,
            (Value::Boolean(flag), ValueType::Text) => Value::Text(flag.to_string()),
            (_, ValueType::Text) => Value::Text(self.to_text(zone)),
            (Value::Text(text), _) => parse_as(text, to, zone)?,
            (Value::Boolean(flag), ValueType::Integer) => Value::Integer((*flag).into()),
            (Value::Integer(number), ValueType::Boolean) => Value::Boolean(*number != 0),
            (Value::Integer(number), ValueType::Numeric) => {
                Value::Numeric(Numeric::new(*number, 0))
            }
            (Value::Integer(number), ValueType::Float) => Value::Float(*number as f64),
            (Value::Numeric(number), ValueType::Float) => {
                Value::from_finite_float(number.to_float())?
            }
            (Value::Numeric(number), _) if to.is_integer() => Value::Integer(number.to_integer()?),
            (Value::Float(number), ValueType::Numeric) => {
                // PostgreSQL keeps the 15 digits that every float has.
                let digits = format!("{number:.14e}");
                let (digits, exponent) =
                    digits.split_once('e').ok_or_else(|| out_of_range_error(to))?;
                Value::Numeric(Numeric::parse(&format!(
                    "{}e{exponent}",
                    digits.trim_end_matches('0')
                ))?)
            }
            (Value::Float(number), _) if to.is_integer() => {
                let rounded = number.is_finite().then_some(number.round_ties_even() as i128);
                Value::Integer(
                    rounded
                        .and_then(|it| it.try_into().ok())
                        .ok_or_else(|| out_of_range_error(to))?,
                )
            }
            (Value::Date(date), ValueType::Timestamp | ValueType::TimestampTz) => {
                Value::Timestamp(date.and_time(NaiveTime::MIN)).cast(to, zone)?
            }
            (Value::Time(time), ValueType::Interval) => {
                Value::Interval(Interval::from_micros(time::micros_of_day(*time)))
            }
            (Value::Timestamp(time), ValueType::Date) => Value::Date(time.date()),
            (Value::Timestamp(time), ValueType::Time) => Value::Time(time.time()),
            (Value::Timestamp(time), ValueType::TimestampTz) => {
                Value::TimestampTz(zone.local_to_utc(*time))
            }
            (
                Value::TimestampTz(time),
                ValueType::Date | ValueType::Time | ValueType::Timestamp,
            ) => Value::Timestamp(zone.utc_to_local(*time)).cast(to, zone)?,
            (Value::Json(json), _) if to != ValueType::Json => match JsonNode::parse(json)? {
                JsonNode::Boolean(flag) if to == ValueType::Boolean => Value::Boolean(flag),
                JsonNode::Number(number) if to != ValueType::Boolean => {
                    Value::Numeric(number).cast(to, zone)?
                }
                other => {
                    let found = other.type_name();
                    let message =
                        format!("a JSON {found} cannot be cast to {to}; read it with ->>");
                    return Err(SqlError::new(sqlstate::INVALID_PARAMETER, message));
                }
            },
            (Value::Array(elements), ValueType::Array(element)) => Value::Array(
                elements.iter().map(|it| it.cast(*element, zone)).collect::<SqlResult<_>>()?,
            ),
            // The value has this type already.
            _ => self.clone(),
        })
    }
}

/// The shortest text that gives the float again.
fn float_text(number: f64) -> String {
    let mut scientific = format!("{number:e}");
    // A large float is whole, so its shortest text can lie halfway to its neighbour. PostgreSQL then prints more digits.
    if number.abs() > 1e15 {
        let exact_decimal = |it: f64| Numeric::parse(&format!("{it:.3}")).ok();
        let is_halfway = |text: &str, neighbour| {
            let sum = exact_decimal(number)?.plus(&exact_decimal(neighbour)?);
            Some(Numeric::parse(text).ok()?.times(&Numeric::new(2, 0)).minus(&sum).signum() == 0)
        };
        let is_unambiguous = |text: &String| {
            let neighbours = [number.next_down(), number.next_up()];
            text.parse() == Ok(number)
                && !neighbours.into_iter().any(|it| is_halfway(text, it) == Some(true))
        };
        if !is_unambiguous(&scientific) {
            let longer =
                (0..17).map(|decimals| format!("{number:.decimals$e}")).find(is_unambiguous);
            scientific = longer.unwrap_or(scientific);
        }
    }
    match scientific
        .split_once('e')
        .and_then(|(digits, it)| Some((digits, it.parse::<i32>().ok()?)))
    {
        Some((digits, exponent)) if !(-4..15).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ => number.to_string().replace("inf", "Infinity"),
    }
}

fn parse_as(text: &str, to: ValueType, zone: &SqlTimeZone) -> SqlResult<Value> {
    let (trimmed, invalid_text_error) =
        (text.trim_ascii(), |example| invalid_text_error(text, to, example));
    Ok(match to {
        ValueType::Unknown | ValueType::Text => Value::Text(text.to_owned()),
        ValueType::Boolean => match trimmed.to_ascii_lowercase().as_str() {
            "t" | "true" | "y" | "yes" | "on" | "1" => Value::Boolean(true),
            "f" | "false" | "n" | "no" | "off" | "0" => Value::Boolean(false),
            _ => return Err(invalid_text_error("true")),
        },
        ValueType::Smallint | ValueType::Integer | ValueType::Bigint => {
            Value::Integer(trimmed.parse().map_err(|_| invalid_text_error("-12"))?)
        }
        ValueType::Numeric => Value::Numeric(Numeric::parse(text)?),
        ValueType::Float => {
            Value::from_finite_float(trimmed.parse().map_err(|_| invalid_text_error("-12.5"))?)?
        }
        ValueType::Bytes => Value::Bytes(match text.strip_prefix("\\x") {
            Some(digits) => hex::decode(digits).map_err(|_| invalid_text_error("\\x00ff"))?,
            None if text.contains('\\') => return Err(invalid_text_error("\\x00ff")),
            None => text.into(),
        }),
        // Only a `timestamptz` regards the offset.
        ValueType::Date | ValueType::Time | ValueType::Timestamp | ValueType::TimestampTz => {
            match time::parse(text, to)? {
                (local, Some(offset)) if to == ValueType::TimestampTz => {
                    Value::TimestampTz(local - offset)
                }
                (local, _) => Value::Timestamp(local).cast(to, zone)?,
            }
        }
        ValueType::Interval => Value::Interval(Interval::parse(text)?),
        ValueType::Json => Value::Json(JsonNode::parse(text)?.to_string()),
        ValueType::Array(_) => {
            let texts = array_literal::parse(text)?
                .into_iter()
                .map(|it| it.map_or(Value::Null, Value::Text));
            Value::Array(texts.collect()).cast(to, zone)?
        }
    })
}
