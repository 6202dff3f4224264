//! The *fingerprint* of a row or a record is a hash of its values. Options and notations can change these values from one import
//! to the next. So a fingerprint leaves out what the changes in a collection can have affected.

use std::sync::Arc;

use blockdb::unstable::collections::{EventTime, FieldPath};
use blockdb::{Document, Object, Result, Value};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::values::{
    NumberTexts, ValueEquivalence, canonical_bytes, key_values, parse_in_both_orders,
};
use crate::import::dotted_names;
use crate::import::parse::{ParseOptions, lenient_json};
use crate::input::{DecimalSeparator, number};
use crate::spreadsheet::value_to_text;

/// The changes so far in how the tables of a collection are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReadingChanges {
    /// The size of the log at the last change.
    #[serde(rename = "before_seq")]
    pub log_size_at_last_change: u64,
    /// Whether an option has changed a type or the decimal mark.
    #[serde(rename = "numbers")]
    pub has_number_change: bool,
    /// Whether an option has changed the encoding.
    #[serde(rename = "letters")]
    pub has_encoding_change: bool,
    /// Whether imports have differed in unpacking a field, expanding dots or rounding. This applies to JSON too, and to all records.
    #[serde(rename = "nesting", skip_serializing_if = "std::ops::Not::not")]
    pub has_nesting_change: bool,
}

/// The hashes by which rows are compared.
#[derive(Clone, Copy)]
pub struct Fingerprint {
    pub values: u128,
    pub texts: NumberTexts,
}

/// Computes the fingerprints for one import.
#[derive(Clone)]
pub struct Fingerprinter {
    pub changes: ReadingChanges,
    pub equivalence: ValueEquivalence,
    pub event_time: Option<Arc<EventTime>>,
    /// The column from which the event time comes.
    pub date_field: Option<String>,
}

impl Fingerprinter {
    /// The fingerprint of these `columns`, or of all fields. If it `spans_change`, it also ignores what a type, the decimal
    /// mark, the encoding or the notation of dates can have changed.
    pub fn of_row(
        &self,
        document: &Document,
        columns: Option<&[String]>,
        spans_change: bool,
    ) -> Result<Fingerprint> {
        let is_compared = |name: &[u8]| {
            columns.is_none_or(|columns| columns.iter().any(|it| self.is_field_of(it, name)))
        };
        let mut fields = document.decode_fields_matching(is_compared)?;
        let texts_before_change = spans_change.then(|| NumberTexts::of(&fields));
        if spans_change {
            self.keep_invariant_parts(document, &mut fields)?;
        }
        if self.changes.has_nesting_change {
            fields = unpack_fields(fields);
            // If the names conflict or are too deep, no import can have expanded them.
            fields = dotted_names::expand(fields.clone()).unwrap_or(fields);
        }
        let mut bytes = canonical_bytes(&fields, self.equivalence);
        // Fingerprints of different kinds must differ.
        bytes.push(spans_change.into());
        bytes.extend(columns.map_or(0, <[String]>::len).to_le_bytes());
        // A spreadsheet rewrites the numbers of an edited file, and an encoding changes the signs of currencies.
        let can_texts_change = self.equivalence == ValueEquivalence::EditedRow
            || (spans_change && self.changes.has_encoding_change);
        let texts = match can_texts_change {
            true => NumberTexts::default(),
            false => texts_before_change.unwrap_or_else(|| NumberTexts::of(&fields)),
        };
        Ok(Fingerprint { values: xxh3_128(&bytes), texts })
    }

    /// The fingerprint of a key. Returns `None` if the document has none of its fields.
    pub fn of_key(document: &Document, fields: &[String]) -> Result<Option<u128>> {
        let values = key_values(document, fields)?;
        Ok((!values.is_empty()).then(|| xxh3_128(&canonical_bytes(&values, ValueEquivalence::Key))))
    }

    /// Whether the top-level field `name` can have the values of a column.
    fn is_field_of(&self, column: &str, name: &[u8]) -> bool {
        let rest = column.as_bytes().strip_prefix(name);
        rest.is_some_and(|it| {
            it.is_empty() || (self.changes.has_nesting_change && it.starts_with(b"."))
        })
    }

    fn keep_invariant_parts(&self, document: &Document, fields: &mut Object) -> Result<()> {
        let event_time = match &self.event_time {
            Some(time) => document.get(time.field().as_str())?.and_then(|it| time.read(&it)),
            None => None,
        };
        for (name, value) in fields.iter_mut() {
            let is_date_field =
                Some(FieldPath::from_names([&name]).as_str()) == self.date_field.as_deref();
            let invariant = match event_time {
                Some(moment) if is_date_field => Some(moment.to_string()),
                _ => self.invariant_part(name, value_to_text(value).trim(), event_time.is_some()),
            };
            if let Some(invariant) = invariant {
                *value = invariant.into();
            }
        }
        Ok(())
    }

    /// The part of a value that is the same before and after the changes. Returns `None` if that is all of it. Without an
    /// event time, too little would be left to distinguish rows, so only amounts can differ then.
    fn invariant_part(&self, name: &str, text: &str, has_event_time: bool) -> Option<String> {
        if self.changes.has_number_change
            && (has_event_time || number::is_amount_field_name(name))
            && let Some(digits) = without_thousands_factors(text)
        {
            return Some(digits);
        }
        if !has_event_time {
            return None;
        }
        if let Some([time, _]) = parse_in_both_orders(text) {
            let mut numbers = [time.date.day(), time.date.month()];
            numbers.sort_unstable();
            return Some(format!("{} {numbers:?} {:?}", time.date.year(), time.time_of_day));
        }
        self.changes.has_encoding_change.then(|| only_ascii(text))
    }
}

fn unpack_fields(fields: Object) -> Object {
    let mut unpacked = Object::with_capacity(fields.len());
    for (name, value) in fields {
        unpacked.insert(name, unpack_value(value));
    }
    unpacked
}

/// Replaces each text that is a JSON object by this object, and each decimal that `keep_all` has stored as text by its float.
fn unpack_value(value: Value) -> Value {
    match value {
        Value::Object(inner) => Value::Object(unpack_fields(inner)),
        Value::Array(items) => Value::Array(items.into_iter().map(unpack_value).collect()),
        Value::String(text) if text.trim_start().starts_with('{') => {
            // These options read all JSON that any import can have unpacked.
            let options = ParseOptions {
                rounds_decimals: true,
                rewrites_unstorable_values: true,
                ..Default::default()
            };
            match lenient_json::parse_document(text.trim().as_bytes(), &options) {
                Ok((inner, _)) => Value::Object(unpack_fields(inner.to_object())),
                Err(_) => Value::String(text),
            }
        }
        Value::String(text) if text.contains('.') => match text.parse::<f64>() {
            Ok(float) if float.is_normal() && !number::is_exactly_representable(&text) => {
                Value::Float(float)
            }
            _ => Value::String(text),
        },
        other => other,
    }
}

/// A number without its factors of a thousand, because `1.200` is 1.2 with one decimal mark and 1200 with the other.
fn without_thousands_factors(text: &str) -> Option<String> {
    let amount = number::strip_accounting_notation(text).number;
    let json = number::parse_any_notation(&amount, DecimalSeparator::Point)
        .or_else(|| number::parse_any_notation(&amount, DecimalSeparator::Comma))?;
    let scientific =
        match number::value_from_json(&json).filter(|_| number::is_exactly_representable(&json))? {
            Value::Int(whole) => format!("{whole:e}"),
            other => format!("{:e}", other.as_f64()?),
        };
    let (digits, exponent) = scientific.split_once('e')?;
    Some(format!("{digits}e{}", exponent.parse::<i32>().ok()?.rem_euclid(3)))
}

/// A text without the characters that depend on its encoding, and without escaped bytes such as `\xFC`.
fn only_ascii(text: &str) -> String {
    let mut parts = text.split(r"\x");
    let first = parts.next();
    let unescaped = first.into_iter().chain(parts.map(|it| it.get(2..).unwrap_or(it)));
    unescaped.flat_map(str::chars).filter(char::is_ascii).collect()
}
