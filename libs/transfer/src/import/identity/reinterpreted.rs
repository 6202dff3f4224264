//! Rows that were stored before the options or the notation of dates changed. The same row now has other values, and so another
//! key. It is recognised by its event time, and by those parts of its values that the change cannot have affected.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use blockdb::hosting::collections::{EventTime, FieldPath};
use blockdb::{Collection, Document, Object, Result, Value};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::compared_columns;
use super::values::{ValueEquivalence, canonical_bytes, parse_in_both_orders};
use crate::event_time::DERIVED_TIME_FIELD;
use crate::import::parse::ImportItem;
use crate::import_profile::Profile;
use crate::input::{DecimalSeparator, number};
use crate::spreadsheet::value_to_text;

/// The changes so far in how the tables of a collection are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReadingChanges {
    /// The size of the log at the last change.
    pub before_seq: u64,
    /// Whether an option has changed a type or the decimal mark.
    pub numbers: bool,
    /// Whether an option has changed the encoding.
    pub letters: bool,
    /// Whether imports have differed in unpacking a field, expanding dots or rounding. This applies to JSON too, and to all records.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub nesting: bool,
}

/// The records from before the last change.
pub struct ReinterpretedRows {
    changes: ReadingChanges,
    event_time: Option<Arc<EventTime>>,
    /// All columns of the table.
    column_names: Vec<String>,
    columns: Vec<ComparedColumn>,
    /// The numbers of records by their fingerprints, and of those that the current file has had.
    stored_counts: HashMap<u128, u32>,
    seen_counts: HashMap<u128, u32>,
    file_index: usize,
}

struct ComparedColumn {
    name: String,
    has_amounts: bool,
    /// Whether the event time comes from this column.
    is_event_time_source: bool,
}

impl ReinterpretedRows {
    /// Reads the records. The table has the columns `names`, among which `date_field` has the dates.
    pub fn read(
        collection: &Collection,
        profile: &Profile,
        names: Vec<String>,
        date_field: Option<&str>,
    ) -> Result<Self> {
        let changes = profile.reading_changes;
        let to_compared_column = |name: String| ComparedColumn {
            has_amounts: number::is_amount_field_name(&name),
            is_event_time_source: Some(FieldPath::from_names([&name]).as_str()) == date_field,
            name,
        };
        let mut rows = ReinterpretedRows {
            changes,
            event_time: collection.describe()?.settings.event_time()?,
            // `profile.compared` has, for each kind of table, the columns by which its rows are compared.
            columns: compared_columns(&profile.compared, &names)
                .into_iter()
                .map(to_compared_column)
                .collect(),
            column_names: names,
            stored_counts: HashMap::new(),
            seen_counts: HashMap::new(),
            file_index: 0,
        };
        for record in collection.scan(..).iter()? {
            let record = record?;
            if record.seq < changes.before_seq {
                let fingerprint = rows.fingerprint(&record.document)?;
                *rows.stored_counts.entry(fingerprint).or_default() += 1;
            }
        }
        Ok(rows)
    }

    /// The keys of the items that are stored. Each record answers for one item of a file.
    pub fn find_stored_keys(&mut self, items: &[ImportItem]) -> Result<HashSet<String>> {
        let mut keys = HashSet::new();
        for item in items {
            if std::mem::replace(&mut self.file_index, item.line.file_index) != self.file_index {
                self.seen_counts.clear();
            }
            // A later file of the import can be another kind of table, whose rows these columns do not distinguish.
            if item.document.try_to_object()?.iter().any(|(name, _)| {
                name != DERIVED_TIME_FIELD && !self.column_names.iter().any(|it| it == name)
            }) {
                continue;
            }
            let fingerprint = self.fingerprint(&item.document)?;
            let Some(stored) = self.stored_counts.get(&fingerprint) else { continue };
            let seen = self.seen_counts.entry(fingerprint).or_default();
            *seen += 1;
            if *seen <= *stored {
                keys.extend(item.key.clone());
            }
        }
        Ok(keys)
    }

    fn fingerprint(&self, document: &Document) -> Result<u128> {
        let event_time = match &self.event_time {
            Some(time) => document.get(time.field().as_str())?.and_then(|it| time.read(&it)),
            None => None,
        };
        let fields = document.try_to_object()?;
        let mut values = Object::new();
        for column in &self.columns {
            let Some(value) = fields.get(&column.name) else { continue };
            let invariant = match event_time {
                Some(moment) if column.is_event_time_source => Some(moment.to_string()),
                _ => self.invariant_part(value_to_text(value).trim(), column, event_time.is_some()),
            };
            values
                .insert(column.name.as_str(), invariant.map_or_else(|| value.clone(), Value::from));
        }
        Ok(xxh3_128(&canonical_bytes(&values, ValueEquivalence::Row)))
    }

    /// The part of a value that is the same before and after the changes. Returns `None` if that is all of it. Without an
    /// event time, too little would be left to distinguish rows, so only amounts can differ then.
    fn invariant_part(
        &self,
        text: &str,
        column: &ComparedColumn,
        has_event_time: bool,
    ) -> Option<String> {
        if self.changes.numbers
            && (has_event_time || column.has_amounts)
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
        self.changes.letters.then(|| only_ascii(text))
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
