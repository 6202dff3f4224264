//! Rows that were stored before the options or the notation of dates changed. The same row now has other values, and so another
//! key. It is recognised by its event time, and by those parts of its values that the change cannot have affected.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use blockdb::hosting::collections::{EventTime, FieldPath};
use blockdb::{Collection, Document, Object, Result, Value};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::compared_columns;
use super::values::{Sameness, readings, spell};
use crate::event_time::DERIVED_FIELD;
use crate::import::parse::Item;
use crate::input::{Decimal, number};
use crate::profile::Profile;
use crate::spreadsheet::text;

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
pub struct RereadRows {
    changes: ReadingChanges,
    time: Option<Arc<EventTime>>,
    /// All columns of the table.
    names: Vec<String>,
    columns: Vec<ComparedColumn>,
    /// The numbers of records by their fingerprints, and of those that the current file has had.
    stored: HashMap<u128, u32>,
    seen: HashMap<u128, u32>,
    file: usize,
}

struct ComparedColumn {
    name: String,
    has_amounts: bool,
    /// Whether the event time comes from this column.
    has_time: bool,
}

impl RereadRows {
    /// Reads the records. The table has the columns `names`, among which `date_field` has the dates.
    pub fn read(
        collection: &Collection,
        profile: &Profile,
        names: Vec<String>,
        date_field: Option<&str>,
    ) -> Result<Self> {
        let changes = profile.reading_changes;
        let compared = |name: String| ComparedColumn {
            has_amounts: number::names_amount(&name),
            has_time: Some(FieldPath::from_names([&name]).as_str()) == date_field,
            name,
        };
        let mut rows = RereadRows {
            changes,
            time: collection.describe()?.settings.event_time()?,
            columns: compared_columns(&profile.compared, &names)
                .into_iter()
                .map(compared)
                .collect(),
            names,
            stored: HashMap::new(),
            seen: HashMap::new(),
            file: 0,
        };
        for record in collection.scan(..).iter()? {
            let record = record?;
            if record.seq < changes.before_seq {
                let fingerprint = rows.fingerprint(&record.document)?;
                *rows.stored.entry(fingerprint).or_default() += 1;
            }
        }
        Ok(rows)
    }

    /// The keys of the items that are stored. Each record answers for one item of a file.
    pub fn find(&mut self, items: &[Item]) -> Result<HashSet<String>> {
        let mut keys = HashSet::new();
        for item in items {
            if std::mem::replace(&mut self.file, item.line.file) != self.file {
                self.seen.clear();
            }
            // A later file of the import can be another kind of table, whose rows these columns do not distinguish.
            if item
                .document
                .try_to_object()?
                .iter()
                .any(|(name, _)| name != DERIVED_FIELD && !self.names.iter().any(|it| it == name))
            {
                continue;
            }
            let fingerprint = self.fingerprint(&item.document)?;
            let Some(stored) = self.stored.get(&fingerprint) else { continue };
            let seen = self.seen.entry(fingerprint).or_default();
            *seen += 1;
            if *seen <= *stored {
                keys.extend(item.key.clone());
            }
        }
        Ok(keys)
    }

    fn fingerprint(&self, document: &Document) -> Result<u128> {
        let moment = match &self.time {
            Some(time) => document.get(time.field().as_str())?.and_then(|it| time.read(&it)),
            None => None,
        };
        let fields = document.try_to_object()?;
        let mut values = Object::new();
        for column in &self.columns {
            let Some(value) = fields.get(&column.name) else { continue };
            let lasting = match moment {
                Some(moment) if column.has_time => Some(moment.to_string()),
                _ => self.lasting(text(value).trim(), column, moment.is_some()),
            };
            values.insert(column.name.as_str(), lasting.map_or_else(|| value.clone(), Value::from));
        }
        Ok(xxh3_128(&spell(&values, Sameness::Row)))
    }

    /// The part of a value that is the same before and after the changes. Returns `None` if that is all of it. Without an
    /// event time, too little would be left to distinguish rows, so only amounts can differ then.
    fn lasting(&self, text: &str, column: &ComparedColumn, is_dated: bool) -> Option<String> {
        if self.changes.numbers
            && (is_dated || column.has_amounts)
            && let Some(digits) = without_scale(text)
        {
            return Some(digits);
        }
        if !is_dated {
            return None;
        }
        if let Some([time, _]) = readings(text) {
            let mut numbers = [time.date.day(), time.date.month()];
            numbers.sort_unstable();
            return Some(format!("{} {numbers:?} {:?}", time.date.year(), time.clock));
        }
        self.changes.letters.then(|| only_ascii(text))
    }
}

/// A number without its factors of a thousand, because `1.200` is 1.2 with one decimal mark and 1200 with the other.
fn without_scale(text: &str) -> Option<String> {
    let amount = number::amount(text).number;
    let json =
        number::any(&amount, Decimal::Point).or_else(|| number::any(&amount, Decimal::Comma))?;
    let scientific = match number::value(&json).filter(|_| number::is_exact(&json))? {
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
