//! Casts, and the texts of values. They depend only on the value, because a parameter arrives as a text or as a value.

use chrono::NaiveTime;

use crate::failure::{Failure, Outcome, state};
use crate::query::list;
use crate::values::jsonb::Node;
use crate::values::{Interval, Numeric, Type, Value, Zone, time, too_large, unreadable};

impl Type {
    /// Whether [`Value::cast`] converts values of this type to `to`.
    pub fn casts_to(self, to: Type) -> bool {
        let is_number = |it: Type| it.widens_to(Type::Float);
        match (self, to) {
            (Type::Array(from), Type::Array(to)) => from.casts_to(*to),
            (Type::Text, _) | (_, Type::Text) => true,
            (Type::Boolean, Type::Integer) | (Type::Integer | Type::Json, Type::Boolean) => true,
            (Type::Local | Type::Moment, Type::Date | Type::Time | Type::Local) => true,
            (Type::Time, Type::Interval) => true,
            _ => self.widens_to(to) || (is_number(to) && (is_number(self) || self == Type::Json)),
        }
    }
}

impl Value {
    /// The text that a client gets. Null is empty.
    pub fn text(&self, zone: &Zone) -> String {
        match self {
            Value::Null => String::new(),
            Value::Boolean(flag) => (if *flag { "t" } else { "f" }).to_owned(),
            Value::Integer(number) => number.to_string(),
            Value::Numeric(number) => number.to_string(),
            Value::Float(number) => float_text(*number),
            Value::Text(text) | Value::Json(text) => text.clone(),
            Value::Bytes(bytes) => format!("\\x{}", hex::encode(bytes)),
            Value::Date(date) => date.to_string(),
            Value::Time(time) => time::clock(time::micros_of_day(*time)),
            Value::Local(time) => time::local_text(*time),
            Value::Moment(time) => time::moment_text(*time, zone),
            Value::Interval(interval) => interval.to_string(),
            Value::Array(all) => {
                let all: Vec<_> = all.iter().map(|it| it.element_text(zone)).collect();
                format!("{{{}}}", all.join(","))
            }
        }
    }

    fn element_text(&self, zone: &Zone) -> String {
        let text = self.text(zone);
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

    pub fn cast(&self, to: Type, zone: &Zone) -> Outcome<Value> {
        Ok(match (self, to) {
            (Value::Null, _) => Value::Null,
            (Value::Boolean(flag), Type::Text) => Value::Text(flag.to_string()),
            (_, Type::Text) => Value::Text(self.text(zone)),
            (Value::Text(text), _) => parse(text, to, zone)?,
            (Value::Boolean(flag), Type::Integer) => Value::Integer((*flag).into()),
            (Value::Integer(number), Type::Boolean) => Value::Boolean(*number != 0),
            (Value::Integer(number), Type::Numeric) => Value::Numeric(Numeric::new(*number, 0)),
            (Value::Integer(number), Type::Float) => Value::Float(*number as f64),
            (Value::Numeric(number), Type::Float) => Value::of_float(number.to_float())?,
            (Value::Numeric(number), _) if to.is_integer() => Value::Integer(number.to_integer()?),
            (Value::Float(number), Type::Numeric) => {
                // PostgreSQL keeps the 15 digits that every float has.
                let digits = format!("{number:.14e}");
                let (digits, exponent) = digits.split_once('e').ok_or_else(|| too_large(to))?;
                Value::Numeric(Numeric::parse(&format!(
                    "{}e{exponent}",
                    digits.trim_end_matches('0')
                ))?)
            }
            (Value::Float(number), _) if to.is_integer() => {
                let whole = Some(number.round_ties_even() as i128).filter(|_| number.is_finite());
                Value::Integer(
                    whole.and_then(|it| it.try_into().ok()).ok_or_else(|| too_large(to))?,
                )
            }
            (Value::Date(date), Type::Local | Type::Moment) => {
                Value::Local(date.and_time(NaiveTime::MIN)).cast(to, zone)?
            }
            (Value::Time(time), Type::Interval) => {
                Value::Interval(Interval::of_micros(time::micros_of_day(*time)))
            }
            (Value::Local(time), Type::Date) => Value::Date(time.date()),
            (Value::Local(time), Type::Time) => Value::Time(time.time()),
            (Value::Local(time), Type::Moment) => Value::Moment(zone.moment(*time)),
            (Value::Moment(time), Type::Date | Type::Time | Type::Local) => {
                Value::Local(zone.local(*time)).cast(to, zone)?
            }
            (Value::Json(json), _) if to != Type::Json => match Node::parse(json)? {
                Node::Boolean(flag) if to == Type::Boolean => Value::Boolean(flag),
                Node::Number(number) if to != Type::Boolean => {
                    Value::Numeric(number).cast(to, zone)?
                }
                other => {
                    let found = other.type_name();
                    let message =
                        format!("a JSON {found} cannot be cast to {to}; read it with ->>");
                    return Err(Failure::new(state::INVALID_PARAMETER, message));
                }
            },
            (Value::Array(all), Type::Array(element)) => {
                Value::Array(all.iter().map(|it| it.cast(*element, zone)).collect::<Outcome<_>>()?)
            }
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
        let exact = |it: f64| Numeric::parse(&format!("{it:.3}")).ok();
        let is_halfway = |text: &str, neighbour| {
            let sum = exact(number)?.plus(&exact(neighbour)?);
            Some(Numeric::parse(text).ok()?.times(&Numeric::new(2, 0)).minus(&sum).signum() == 0)
        };
        let is_clear = |text: &String| {
            let neighbours = [number.next_down(), number.next_up()];
            text.parse() == Ok(number)
                && !neighbours.into_iter().any(|it| is_halfway(text, it) == Some(true))
        };
        if !is_clear(&scientific) {
            let longer = (0..17).map(|decimals| format!("{number:.decimals$e}")).find(is_clear);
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

fn parse(text: &str, to: Type, zone: &Zone) -> Outcome<Value> {
    let (word, invalid) = (text.trim_ascii(), |example| unreadable(text, to, example));
    Ok(match to {
        Type::Unknown | Type::Text => Value::Text(text.to_owned()),
        Type::Boolean => match word.to_ascii_lowercase().as_str() {
            "t" | "true" | "y" | "yes" | "on" | "1" => Value::Boolean(true),
            "f" | "false" | "n" | "no" | "off" | "0" => Value::Boolean(false),
            _ => return Err(invalid("true")),
        },
        Type::Smallint | Type::Integer | Type::Bigint => {
            Value::Integer(word.parse().map_err(|_| invalid("-12"))?)
        }
        Type::Numeric => Value::Numeric(Numeric::parse(text)?),
        Type::Float => Value::of_float(word.parse().map_err(|_| invalid("-12.5"))?)?,
        Type::Bytes => Value::Bytes(match text.strip_prefix("\\x") {
            Some(digits) => hex::decode(digits).map_err(|_| invalid("\\x00ff"))?,
            None if text.contains('\\') => return Err(invalid("\\x00ff")),
            None => text.into(),
        }),
        // Only a `timestamptz` regards the offset.
        Type::Date | Type::Time | Type::Local | Type::Moment => match time::parse(text, to)? {
            (local, Some(offset)) if to == Type::Moment => Value::Moment(local - offset),
            (local, _) => Value::Local(local).cast(to, zone)?,
        },
        Type::Interval => Value::Interval(Interval::parse(text)?),
        Type::Json => Value::Json(Node::parse(text)?.to_string()),
        Type::Array(_) => {
            let texts =
                list::parse(text)?.into_iter().map(|it| it.map_or(Value::Null, Value::Text));
            Value::Array(texts.collect()).cast(to, zone)?
        }
    })
}
