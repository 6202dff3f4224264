//! The conversion for each group of types.

use blockdb::{Error, Result, Timestamp, Value};

use super::{array, json};

/// How the values of a type are converted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueKind {
    /// `boolean`.
    Bool,
    /// Integers of up to 64 bits.
    Integer,
    /// `real` and `double precision`.
    Float,
    /// `money`. PostgreSQL stores a number of the smallest units.
    Money {
        /// The digits after the point in the currency of the database.
        decimals: u8,
    },
    /// `timestamp with time zone`.
    TimestampTz,
    /// `bytea`.
    Binary,
    /// `json` and `jsonb`.
    Json,
    /// An array with any number of dimensions.
    Array {
        /// The kind of the elements.
        element: Box<ValueKind>,
        /// The character between elements.
        delimiter: u8,
    },
    /// All other types, including `numeric`.
    Text,
}

impl ValueKind {
    /// The value whose text is `text`. Fails only for a text that PostgreSQL does not print for this
    /// type. The error does not quote it, because it can be confidential. Invalid UTF-8 stays binary.
    pub fn parse_value(&self, text: &[u8]) -> Result<Value> {
        let Ok(text) = std::str::from_utf8(text) else { return Ok(Value::Binary(text.to_vec())) };
        self.parse_text(text).ok_or_else(|| {
            let length = text.len();
            Error::invalid(format!(
                "PostgreSQL has sent {length} bytes that are an invalid {self:?} value"
            ))
        })
    }

    pub(super) fn parse_text(&self, text: &str) -> Option<Value> {
        let as_text = || Value::String(text.to_owned());
        Some(match self {
            ValueKind::Text => as_text(),
            ValueKind::Integer => Value::Int(text.parse().ok()?),
            ValueKind::Bool if text == "t" || text == "f" => Value::Bool(text == "t"),
            ValueKind::Bool => return None,
            ValueKind::Float => match text.parse::<f64>().ok()? {
                float if float.is_finite() => Value::Float(float),
                _ => as_text(),
            },
            ValueKind::Money { decimals } => {
                Value::String(parse_money(text, usize::from(*decimals))?)
            }
            ValueKind::TimestampTz => {
                Timestamp::parse_loosely(text).map_or_else(as_text, Value::Timestamp)
            }
            ValueKind::Binary => Value::Binary(parse_bytea(text)?),
            ValueKind::Json => json::parse(text).unwrap_or_else(as_text),
            ValueKind::Array { .. } if text.starts_with('[') => as_text(),
            ValueKind::Array { element, delimiter } => array::parse(text, element, *delimiter)?,
        })
    }
}

/// Converts `-$1,234.56`. In the locale C, the point is always before the last two digits.
fn parse_money(text: &str, decimals: usize) -> Option<String> {
    let (sign, digits) = text.split_once('$')?;
    let units: u64 = digits.replace([',', '.'], "").parse().ok()?;
    let digits = format!("{units:0width$}", width = decimals + 1);
    let (whole, fraction) = digits.split_at(digits.len() - decimals);
    Some(format!("{sign}{whole}{}{fraction}", if decimals == 0 { "" } else { "." }))
}

/// Converts `\x00ff`.
fn parse_bytea(text: &str) -> Option<Vec<u8>> {
    let (pairs, []) = text.strip_prefix("\\x")?.as_bytes().as_chunks() else { return None };
    let digit = |digit: u8| char::from(digit).to_digit(16);
    let mut bytes = Vec::with_capacity(pairs.len());
    for [high, low] in pairs {
        bytes.push(((digit(*high)? << 4) | digit(*low)?) as u8);
    }
    Some(bytes)
}
