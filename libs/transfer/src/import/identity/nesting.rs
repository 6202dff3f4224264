//! Rows that were stored with another setting of `unpack`, `expand_dots` or `round_decimals`. The same row now has other values, and
//! so another key. Records and rows are compared in the form that they would have with all of these options.

use std::collections::{HashMap, HashSet};

use blockdb::{Collection, Document, Object, Result, Value};
use xxhash_rust::xxh3::xxh3_128;

use super::values::{ValueEquivalence, canonical_bytes};
use crate::import::dotted_names;
use crate::import::parse::{ImportItem, ParseOptions, lenient_json};
use crate::input::number;

/// The records of a collection whose files were nested in different ways.
pub struct RenestedRows {
    /// The columns of the table that do not count.
    ignored_columns: Vec<String>,
    /// Reads all JSON that any import can have unpacked.
    lenient_options: ParseOptions,
    /// The numbers of records by their fingerprints, and of those that the current file has had.
    stored_counts: HashMap<u128, u32>,
    seen_counts: HashMap<u128, u32>,
    file_index: usize,
}

impl RenestedRows {
    /// Reads all records.
    pub fn read(collection: &Collection, ignored_columns: Vec<String>) -> Result<Self> {
        let mut rows = RenestedRows {
            ignored_columns,
            lenient_options: ParseOptions {
                rounds_decimals: true,
                rewrites_unstorable_values: true,
                ..Default::default()
            },
            stored_counts: HashMap::new(),
            seen_counts: HashMap::new(),
            file_index: 0,
        };
        for record in collection.scan(..).iter()? {
            let fingerprint = rows.fingerprint(&record?.document)?;
            *rows.stored_counts.entry(fingerprint).or_default() += 1;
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
        let mut fields = document.try_to_object()?;
        for name in &self.ignored_columns {
            fields.remove(name);
        }
        let fields = self.unpack_fields(fields);
        // If the names conflict or are too deep, no import can have expanded them.
        let fields = dotted_names::expand(fields.clone()).unwrap_or(fields);
        Ok(xxh3_128(&canonical_bytes(&fields, ValueEquivalence::Row)))
    }

    fn unpack_fields(&self, fields: Object) -> Object {
        let mut unpacked = Object::with_capacity(fields.len());
        for (name, value) in fields {
            unpacked.insert(name, self.unpack_value(value));
        }
        unpacked
    }

    /// Replaces each text that is a JSON object by this object, and each decimal that `keep_all` has stored as text by its float.
    fn unpack_value(&self, value: Value) -> Value {
        match value {
            Value::Object(inner) => Value::Object(self.unpack_fields(inner)),
            Value::Array(items) => {
                Value::Array(items.into_iter().map(|it| self.unpack_value(it)).collect())
            }
            Value::String(text) if text.trim_start().starts_with('{') => {
                match lenient_json::parse_document(text.trim().as_bytes(), &self.lenient_options) {
                    Ok((inner, _)) => Value::Object(self.unpack_fields(inner.to_object())),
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
}
