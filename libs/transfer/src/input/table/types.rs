//! Types of columns, and the conversion of their cells.

use std::borrow::Cow;

use blockdb::document::FlatValue;
use blockdb::{Error, Result, Value};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::number::{self, Decimal};
use crate::advice::column_type;
use crate::input::time;

/// Number of characters of a value that messages show.
const SHOWN_CHARS: usize = 40;
/// Words with which databases, R and spreadsheets write a missing value.
const MISSING: [&str; 7] = ["NULL", "NA", "N/A", "#N/A", "n.a.", "None", "Not available"];

/// Type of the values in a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Type {
    /// Text, exactly as it is in the cell.
    Text,
    /// Integers of 64 bits.
    Int,
    /// Floats of 64 bits, also for amounts with a currency sign.
    Float,
    /// True or false.
    Bool,
    /// Times with an offset.
    Timestamp,
    /// Integers and floats. A value with decimals is a float, as in JSON. This is the type of numbers if none is declared.
    Number,
}

impl Type {
    /// The name in messages.
    pub fn name(self) -> &'static str {
        match self {
            Type::Text => "text",
            Type::Int => "int",
            Type::Float => "float",
            Type::Bool => "bool",
            Type::Timestamp => "timestamp",
            Type::Number => "number",
        }
    }
}

/// The decimals that the numbers of a column have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Places {
    /// The same number of decimals in each value, as in 12.50 and 7.00.
    Fixed(usize),
    /// As few decimals as necessary, as in 12.5 and 0.125.
    Shortest,
    /// Any decimals, as in 12.5 and 19.90. Only a column that is known to have numbers can have both.
    Any,
}

/// A column of a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Column {
    /// `None` if the header has an empty field here, and no row has a value.
    pub name: Option<String>,
    pub kind: Type,
    /// Whether the user has declared the type. Then more notations are accepted.
    pub is_declared: bool,
    pub decimal: Decimal,
    pub places: Places,
    /// Whether a declared column reads amounts and words for a missing value, and another column of numbers reads marks
    /// between thousands. False in the state files of earlier builds, whose rows must be read as before.
    #[serde(default)]
    pub is_lenient: bool,
    /// Whether every column of numbers reads amounts, and dashes and words for a missing value. False in earlier state files.
    #[serde(default)]
    pub reads_amounts: bool,
    /// Whether a number can also have the other character before its decimals.
    #[serde(default)]
    pub mixes_decimals: bool,
    #[serde(skip)]
    pub findings: Findings,
}

/// What the values of a column show about later files.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    pub has_values: bool,
    /// Whether a number can only be read with the column's character before decimals.
    pub proves_decimal: bool,
    /// The number of decimals, if all numbers with decimals have the same.
    pub decimals: Option<usize>,
    pub currency: Option<&'static str>,
}

impl Column {
    /// Appends `value` in JSON. Returns false without a change if a column that is not text has no value.
    pub fn write(&self, value: &str, out: &mut Vec<u8>) -> Result<bool> {
        if self.kind == Type::Text {
            let written = serde_json::to_writer(&mut *out, value);
            written.map_err(|error| Error::invalid(error.to_string()))?;
            return Ok(true);
        }
        let value = value.trim();
        if self.lacks_value(value) {
            return Ok(false);
        }
        let json = match self.kind {
            Type::Text => None,
            Type::Int => self.amount(value).and_then(to_int).map(Cow::Owned),
            Type::Float => self.amount(value).map(to_float).map(Cow::Owned),
            Type::Number => self.number(value),
            Type::Bool => read_bool(value, self.is_declared).map(Cow::Borrowed),
            Type::Timestamp => Some(Cow::Owned(self.time(value)?)),
        };
        let json = json.ok_or_else(|| self.refused(value))?;
        out.extend_from_slice(json.as_bytes());
        Ok(true)
    }

    /// The value whose JSON [`Column::write`] appends. Returns `None` if that fails, or if a document would lose digits of it.
    #[inline]
    pub fn value<'c>(&self, cell: &'c str) -> Option<FlatValue<'c>> {
        let trimmed = if self.kind == Type::Text { cell } else { cell.trim() };
        let value = match self.kind {
            Type::Text => return Some(FlatValue::Text(cell)),
            _ if self.lacks_value(trimmed) => return Some(FlatValue::Missing),
            Type::Int => number::value(&to_int(self.amount(trimmed)?)?)?,
            Type::Float => {
                let json = to_float(self.amount(trimmed)?);
                number::value(&json).filter(|_| number::is_exact(&json))?
            }
            Type::Number => match number::cents(trimmed).filter(|it| {
                self.reads_amounts && it.decimal == self.decimal && self.places == Places::Any
            }) {
                Some(cents) => Value::Float(cents.value),
                None => number::value(&self.number(trimmed)?)?,
            },
            Type::Bool => Value::Bool(read_bool(trimmed, self.is_declared)? == "true"),
            Type::Timestamp => Value::Timestamp(time::parse_or_count(trimmed).ok()?),
        };
        Some(FlatValue::Owned(value))
    }

    /// Whether a trimmed cell has no value, in a column that is not text.
    fn lacks_value(&self, cell: &str) -> bool {
        cell.is_empty()
            || (self.is_declared && self.is_lenient && is_missing(cell))
            || (self.reads_amounts && is_placeholder(cell))
    }

    /// A number in any notation.
    fn amount(&self, value: &str) -> Option<String> {
        let amount = || self.is_lenient.then(|| number::amount(value).number);
        number::any(value, self.decimal).or_else(|| number::any(&amount()?, self.decimal))
    }

    /// A number or an amount, but not a code.
    fn number<'a>(&self, value: &'a str) -> Option<Cow<'a, str>> {
        self.plain(value).or_else(|| {
            if self.reads_amounts {
                let amount = number::amount(value);
                let other = || amount.read(self.decimal.other()).filter(|_| self.mixes_decimals);
                let found = amount.read(self.decimal).or_else(other)?;
                let is_meant = found.is_amount || found.is_grouped || self.places == Places::Any;
                return is_meant.then_some(Cow::Owned(found.json));
            }
            let digits = number::ungrouped(value, self.decimal).filter(|_| self.is_lenient)?;
            Some(Cow::Owned(self.plain(&digits)?.into_owned()))
        })
    }

    fn plain<'a>(&self, value: &'a str) -> Option<Cow<'a, str>> {
        let found = number::plain(value, self.decimal)?;
        let is_kept = match self.places {
            Places::Fixed(places) => !found.has_padding || found.decimals == places,
            Places::Shortest => !found.has_padding,
            Places::Any => true,
        };
        is_kept.then(|| number::json(value, self.decimal))
    }

    /// A time as BlockDB's JSON.
    fn time(&self, value: &str) -> Result<String> {
        let name = self.name.as_deref().unwrap_or_default();
        let time = time::parse_or_count(value).map_err(|error| {
            error.note(format!("with {}, all values are text", type_option(name, Type::Text)))
        })?;
        Ok(json!({ "$timestamp": time.to_string() }).to_string())
    }

    fn refused(&self, value: &str) -> Error {
        let name = self.name.as_deref().unwrap_or_default();
        let expected = match self.kind {
            Type::Int => "integers",
            Type::Bool => "only true and false",
            _ => "numbers",
        };
        let is_amount = number::any(&number::amount(value).number, self.decimal).is_some();
        let other = match self.kind == Type::Number && (is_amount || is_missing(value)) {
            true => format!("{} reads it, and ", type_option(name, Type::Float)),
            false => String::new(),
        };
        Error::invalid(format!(
            "the column {name:?} has {expected}, but this value is {:?}; correct it, or change the type for all later files: {other}with {}, all values are text",
            shown(value),
            type_option(name, Type::Text)
        ))
    }
}

/// Whether a value is a word for a missing value.
pub fn is_missing(value: &str) -> bool {
    MISSING.iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// Whether a cell stands for a missing number.
pub fn is_placeholder(cell: &str) -> bool {
    !cell.as_bytes().last().is_some_and(u8::is_ascii_digit)
        && (matches!(cell.trim_start_matches(['$', '€', '£', ' ']), "-" | "--" | "---" | "–" | "—")
            || is_missing(cell))
}

/// The option that declares the type of a column.
pub fn type_option(name: &str, kind: Type) -> String {
    column_type(name, kind.name())
}

/// The beginning of a value, for messages.
pub fn shown(value: &str) -> String {
    value.chars().take(SHOWN_CHARS).collect()
}

/// Converts a number in JSON to an integer. Returns `None` if it has other decimals than zeros, or three of them, because
/// 12.000 could mean twelve thousand.
fn to_int(number: String) -> Option<String> {
    let (whole, decimals) = number.split_once('.').unwrap_or((&number, ""));
    let is_whole = !number.contains('e') && decimals.bytes().all(|digit| digit == b'0');
    let is_whole = is_whole && decimals.len() != 3;
    // The text `-0` would become a float, because JSON distinguishes it from 0.
    whole.parse::<i64>().ok().filter(|_| is_whole).map(|number| number.to_string())
}

/// Adds a decimal to an integer, so that it is stored as a float.
fn to_float(number: String) -> String {
    if number.contains(['.', 'e']) { number } else { number + ".0" }
}

/// Reads a truth value. Notations other than true and false need a declared type.
pub fn read_bool(value: &str, is_declared: bool) -> Option<&'static str> {
    let is_one_of = |words: &[&str]| words.iter().any(|word| value.eq_ignore_ascii_case(word));
    if is_one_of(&["true"]) || (is_declared && is_one_of(&["t", "yes", "y", "1"])) {
        return Some("true");
    }
    let is_false = is_one_of(&["false"]) || (is_declared && is_one_of(&["f", "no", "n", "0"]));
    is_false.then_some("false")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(kind: Type, is_declared: bool, value: &str) -> Option<String> {
        let name = Some("a".to_owned());
        let places = Places::Fixed(2);
        let decimal = Decimal::Point;
        let is_lenient = is_declared;
        let column = Column {
            name,
            kind,
            is_declared,
            decimal,
            places,
            is_lenient,
            reads_amounts: false,
            mixes_decimals: false,
            findings: Findings::default(),
        };
        let mut out = Vec::new();
        column.write(value, &mut out).ok()?;
        Some(String::from_utf8(out).unwrap())
    }

    #[test]
    fn values_are_converted_to_the_type_of_their_column() {
        let time = r#"{"$timestamp":"2026-03-04T09:30:00.000000Z"}"#;
        let cases = [
            (Type::Text, " \"007\" ", Some(r#"" \"007\" ""#)),
            (Type::Int, "007", Some("7")),
            (Type::Int, "12.00", Some("12")),
            (Type::Int, "-0", Some("0")),
            (Type::Int, "12.5", None),
            (Type::Int, "12.000", None),
            (Type::Int, "9223372036854775808", None),
            (Type::Float, "12", Some("12.0")),
            (Type::Float, "1,200.50", Some("1200.50")),
            (Type::Bool, "Yes", Some("true")),
            (Type::Bool, "2", None),
            (Type::Timestamp, "2026-03-04T09:30:00Z", Some(time)),
            (Type::Timestamp, "2026-03-04 10:30:00+01", Some(time)),
            (Type::Timestamp, "2026-03-04 04:00:00.0-0530", Some(time)),
            (Type::Timestamp, "2026-03-04T09:30:00", None),
            (Type::Timestamp, "2026-03-04", None),
            (Type::Timestamp, " ", Some("")),
        ];
        for (kind, value, expected) in cases {
            assert_eq!(written(kind, true, value).as_deref(), expected, "{kind:?}: {value}");
        }
        assert_eq!(written(Type::Bool, false, "TRUE").as_deref(), Some("true"));
        assert_eq!(written(Type::Bool, false, "1"), None);
    }

    #[test]
    fn a_number_without_declared_type_keeps_its_digits() {
        for value in ["5", "12.50", "12.5", "-0.25"] {
            assert_eq!(written(Type::Number, false, value).as_deref(), Some(value));
        }
        for value in ["007", "12.500", "1,200.00", "n/a"] {
            assert_eq!(written(Type::Number, false, value), None, "{value}");
        }
    }
}
