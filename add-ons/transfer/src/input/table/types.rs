//! Types of columns, and the conversion of their cells.

use std::borrow::Cow;

use blockdb::document::FlatValue;
use blockdb::{Error, Result, Value};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::number::{self, DecimalSeparator};
use crate::input::time;
use crate::option_names::{KEEP_ALL_OPTION, column_type_option};

/// Number of characters of a value that messages show.
const SHOWN_CHARS: usize = 40;
/// Words with which databases, R and spreadsheets write a missing value.
const MISSING_VALUE_WORDS: [&str; 7] =
    ["NULL", "NA", "N/A", "#N/A", "n.a.", "None", "Not available"];

/// Type of the values in a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ColumnType {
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
    /// Floats for the amounts of a card statement: charges are positive, and amounts with `CR` are negative.
    Debit,
}

impl ColumnType {
    /// The name in messages.
    pub fn name(self) -> &'static str {
        match self {
            ColumnType::Text => "text",
            ColumnType::Int => "int",
            ColumnType::Float => "float",
            ColumnType::Bool => "bool",
            ColumnType::Timestamp => "timestamp",
            ColumnType::Number => "number",
            ColumnType::Debit => "debit",
        }
    }
}

/// The decimals that the numbers of a column have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DecimalPlaces {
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
    pub kind: ColumnType,
    /// Whether the user has declared the type. Then more notations are accepted.
    pub is_declared: bool,
    // The character before the decimals: a point or a comma.
    pub decimal: DecimalSeparator,
    pub places: DecimalPlaces,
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
    /// Whether a cell is stored as text unless its number prints the same again.
    #[serde(default)]
    pub keeps_codes: bool,
    #[serde(skip)]
    pub findings: ColumnFindings,
}

/// What the values of a column show about later files.
#[derive(Clone, Debug, Default)]
pub struct ColumnFindings {
    pub has_values: bool,
    /// Whether a number can only be read with the column's character before decimals.
    pub proves_decimal_mark: bool,
    /// Whether the column is new, is named like codes, and has numbers.
    pub begins_codes: bool,
    /// Whether a number could also be read with the other character.
    pub has_ambiguous_number: bool,
    /// Whether the column has numbers with decimals, and none of them has a mark such as `CR`.
    pub has_unmarked_amounts: bool,
    /// The number of decimals, if all numbers with decimals have the same.
    pub fixed_decimal_places: Option<usize>,
    pub currency: Option<&'static str>,
}

impl Column {
    /// Appends `value` in JSON. Returns false without a change if a column that is not text has no value.
    pub fn write_json(&self, value: &str, out: &mut Vec<u8>) -> Result<bool> {
        if self.kind == ColumnType::Text {
            let written = serde_json::to_writer(&mut *out, value);
            written.map_err(|error| Error::invalid(error.to_string()))?;
            return Ok(true);
        }
        let value = value.trim();
        if self.lacks_value(value) {
            return Ok(false);
        }
        let json = match self.kind {
            ColumnType::Text => None,
            ColumnType::Int => self.parse_any_number(value).and_then(to_int).map(Cow::Owned),
            ColumnType::Float | ColumnType::Debit => {
                self.parse_any_number(value).map(to_float).map(Cow::Owned)
            }
            ColumnType::Number => self.parse_number(value),
            ColumnType::Bool => parse_bool(value, self.is_declared).map(Cow::Borrowed),
            ColumnType::Timestamp => Some(Cow::Owned(self.timestamp_json(value)?)),
        };
        let json = json.or_else(|| self.keeps_codes.then(|| json!(value).to_string().into()));
        let json = json.ok_or_else(|| self.type_mismatch_error(value))?;
        out.extend_from_slice(json.as_bytes());
        Ok(true)
    }

    /// The value whose JSON [`Column::write_json`] appends. Returns `None` if that fails, or if a document would lose digits of it.
    #[inline]
    pub fn parse_value<'c>(&self, cell: &'c str) -> Option<FlatValue<'c>> {
        let trimmed = if self.kind == ColumnType::Text { cell } else { cell.trim() };
        let value = match self.kind {
            ColumnType::Text => return Some(FlatValue::Text(cell)),
            _ if self.lacks_value(trimmed) => return Some(FlatValue::Missing),
            ColumnType::Int => number::value_from_json(&to_int(self.parse_any_number(trimmed)?)?)?,
            ColumnType::Float | ColumnType::Debit => {
                let json = to_float(self.parse_any_number(trimmed)?);
                number::value_from_json(&json)
                    .filter(|_| number::is_exactly_representable(&json))?
            }
            ColumnType::Number => match number::parse_cents(trimmed).filter(|it| {
                self.reads_amounts
                    && !self.keeps_codes
                    && it.decimal_mark == self.decimal
                    && self.places == DecimalPlaces::Any
            }) {
                Some(cents) => Value::Float(cents.value),
                None => number::value_from_json(&self.parse_number(trimmed)?)?,
            },
            ColumnType::Bool => Value::Bool(parse_bool(trimmed, self.is_declared)? == "true"),
            ColumnType::Timestamp => Value::Timestamp(time::parse_text_or_epoch(trimmed).ok()?),
        };
        Some(FlatValue::Owned(value))
    }

    /// Whether a trimmed cell has no value, in a column that is not text.
    fn lacks_value(&self, cell: &str) -> bool {
        cell.is_empty()
            || (self.is_declared && self.is_lenient && is_missing_value_word(cell))
            || (self.reads_amounts && is_missing_value_marker(cell))
    }

    /// A number in any notation.
    fn parse_any_number(&self, value: &str) -> Option<String> {
        let amount = || self.is_lenient.then(|| number::strip_accounting_notation(value).number);
        let json = number::parse_any_notation(value, self.decimal)
            .or_else(|| number::parse_any_notation(&amount()?, self.decimal))?;
        if self.kind == ColumnType::Debit && number::strip_debit_credit_mark(value).is_some() {
            return Some(json.strip_prefix('-').map_or_else(|| format!("-{json}"), str::to_owned));
        }
        Some(json)
    }

    /// A number or an amount, but not a code.
    fn parse_number<'a>(&self, value: &'a str) -> Option<Cow<'a, str>> {
        if self.keeps_codes {
            let plain = number::parse_plain(value, DecimalSeparator::Point);
            return plain.filter(|it| !it.has_trailing_zero).map(|_| value.into());
        }
        self.parse_plain_number(value).or_else(|| {
            if self.reads_amounts {
                let amount = number::strip_accounting_notation(value);
                let parse_with_other_mark =
                    || amount.parse(self.decimal.other_mark()).filter(|_| self.mixes_decimals);
                let parsed = amount.parse(self.decimal).or_else(parse_with_other_mark)?;
                let is_meant_as_number = parsed.has_amount_notation
                    || parsed.has_thousands_marks
                    || self.places == DecimalPlaces::Any;
                return is_meant_as_number.then_some(Cow::Owned(parsed.json));
            }
            let digits =
                number::remove_digit_groups(value, self.decimal).filter(|_| self.is_lenient)?;
            Some(Cow::Owned(self.parse_plain_number(&digits)?.into_owned()))
        })
    }

    fn parse_plain_number<'a>(&self, value: &'a str) -> Option<Cow<'a, str>> {
        let parsed = number::parse_plain(value, self.decimal)?;
        let fits_decimal_places = match self.places {
            DecimalPlaces::Fixed(places) => !parsed.has_trailing_zero || parsed.decimals == places,
            DecimalPlaces::Shortest => !parsed.has_trailing_zero,
            DecimalPlaces::Any => true,
        };
        fits_decimal_places.then(|| number::to_json(value, self.decimal))
    }

    /// A time as BlockDB's JSON.
    fn timestamp_json(&self, value: &str) -> Result<String> {
        let name = self.name.as_deref().unwrap_or_default();
        let time = time::parse_text_or_epoch(value).map_err(|error| {
            error.note(format!(
                "with {}, all values are text",
                format_type_option(name, ColumnType::Text)
            ))
        })?;
        Ok(json!({ "$timestamp": time.to_string() }).to_string())
    }

    fn type_mismatch_error(&self, value: &str) -> Error {
        let name = self.name.as_deref().unwrap_or_default();
        let expected = match self.kind {
            ColumnType::Int => "integers",
            ColumnType::Bool => "only true and false",
            _ => "numbers",
        };
        // A float would drop the leading zero of a code.
        let is_amount = number::strip_accounting_notation(value).parse(self.decimal).is_some();
        let float_advice =
            if self.kind == ColumnType::Number && (is_amount || is_missing_value_word(value)) {
                format!("{} reads it, and ", format_type_option(name, ColumnType::Float))
            } else {
                String::new()
            };
        Error::invalid(format!(
            "the column {name:?} has {expected}, but this value is {:?}; correct it, store it as text with {KEEP_ALL_OPTION}, or change the type for all later files: {float_advice}with {}, all values are text",
            truncate_for_message(value),
            format_type_option(name, ColumnType::Text)
        ))
    }
}

/// Whether a value is a word for a missing value.
pub fn is_missing_value_word(value: &str) -> bool {
    MISSING_VALUE_WORDS.iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// Whether a cell stands for a missing number.
pub fn is_missing_value_marker(cell: &str) -> bool {
    !cell.as_bytes().last().is_some_and(u8::is_ascii_digit)
        && (matches!(cell.trim_start_matches(['$', '€', '£', ' ']), "-" | "--" | "---" | "–" | "—")
            || is_missing_value_word(cell))
}

/// The option that declares the type of a column.
pub fn format_type_option(name: &str, kind: ColumnType) -> String {
    column_type_option(name, kind.name())
}

/// The beginning of a value, for messages.
pub fn truncate_for_message(value: &str) -> String {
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
pub fn parse_bool(value: &str, is_declared: bool) -> Option<&'static str> {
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

    fn cell_to_json(kind: ColumnType, is_declared: bool, value: &str) -> Option<String> {
        let name = Some("a".to_owned());
        let places = DecimalPlaces::Fixed(2);
        let decimal = DecimalSeparator::Point;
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
            keeps_codes: false,
            findings: ColumnFindings::default(),
        };
        let mut out = Vec::new();
        column.write_json(value, &mut out).ok()?;
        Some(String::from_utf8(out).unwrap())
    }

    #[test]
    fn values_are_converted_to_the_type_of_their_column() {
        let time = r#"{"$timestamp":"2026-03-04T09:30:00.000000Z"}"#;
        let cases = [
            (ColumnType::Text, " \"007\" ", Some(r#"" \"007\" ""#)),
            (ColumnType::Int, "007", Some("7")),
            (ColumnType::Int, "12.00", Some("12")),
            (ColumnType::Int, "-0", Some("0")),
            (ColumnType::Int, "12.5", None),
            (ColumnType::Int, "12.000", None),
            (ColumnType::Int, "9223372036854775808", None),
            (ColumnType::Float, "12", Some("12.0")),
            (ColumnType::Float, "1,200.50", Some("1200.50")),
            (ColumnType::Bool, "Yes", Some("true")),
            (ColumnType::Bool, "2", None),
            (ColumnType::Timestamp, "2026-03-04T09:30:00Z", Some(time)),
            (ColumnType::Timestamp, "2026-03-04 10:30:00+01", Some(time)),
            (ColumnType::Timestamp, "2026-03-04 04:00:00.0-0530", Some(time)),
            (ColumnType::Timestamp, "2026-03-04T09:30:00", None),
            (ColumnType::Timestamp, "2026-03-04", None),
            (ColumnType::Timestamp, " ", Some("")),
        ];
        for (kind, value, expected) in cases {
            assert_eq!(cell_to_json(kind, true, value).as_deref(), expected, "{kind:?}: {value}");
        }
        assert_eq!(cell_to_json(ColumnType::Bool, false, "TRUE").as_deref(), Some("true"));
        assert_eq!(cell_to_json(ColumnType::Bool, false, "1"), None);
    }

    #[test]
    fn a_number_without_declared_type_keeps_its_digits() {
        for value in ["5", "12.50", "12.5", "-0.25"] {
            assert_eq!(cell_to_json(ColumnType::Number, false, value).as_deref(), Some(value));
        }
        for value in ["007", "12.500", "1,200.00", "n/a"] {
            assert_eq!(cell_to_json(ColumnType::Number, false, value), None, "{value}");
        }
    }
}
