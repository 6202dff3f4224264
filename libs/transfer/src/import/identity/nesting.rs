//! Rows that were stored with another setting of `unpack`, `expand_dots` or `round_decimals`. The same row now has other values, and
//! so another key. Records and rows are compared in the form that they would have with all of these options.

use std::collections::{HashMap, HashSet};

use blockdb::{Collection, Document, Object, Result, Value};
use xxhash_rust::xxh3::xxh3_128;

use super::values::{Sameness, spell};
use crate::import::dots;
use crate::import::parse::{Item, Parse, keep};
use crate::input::number;

/// The records of a collection whose files were nested in different ways.
pub struct NestedRows {
    /// The columns of the table that do not count.
    ignored: Vec<String>,
    /// Reads all JSON that any import can have unpacked.
    lenient: Parse,
    /// The numbers of records by their fingerprints, and of those that the current file has had.
    stored: HashMap<u128, u32>,
    seen: HashMap<u128, u32>,
    file: usize,
}

impl NestedRows {
    /// Reads all records.
    pub fn read(collection: &Collection, ignored: Vec<String>) -> Result<Self> {
        let mut rows = NestedRows {
            ignored,
            lenient: Parse { rounds: true, keeps_all: true, ..Default::default() },
            stored: HashMap::new(),
            seen: HashMap::new(),
            file: 0,
        };
        for record in collection.scan(..).iter()? {
            let fingerprint = rows.fingerprint(&record?.document)?;
            *rows.stored.entry(fingerprint).or_default() += 1;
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
        let mut fields = document.try_to_object()?;
        for name in &self.ignored {
            fields.remove(name);
        }
        let fields = self.unpacked(fields);
        // If the names conflict or are too deep, no import can have expanded them.
        let fields = dots::expand(fields.clone()).unwrap_or(fields);
        Ok(xxh3_128(&spell(&fields, Sameness::Row)))
    }

    fn unpacked(&self, fields: Object) -> Object {
        let mut unpacked = Object::with_capacity(fields.len());
        for (name, value) in fields {
            unpacked.insert(name, self.parsed(value));
        }
        unpacked
    }

    /// Replaces each text that is a JSON object by this object, and each decimal that `keep_all` has stored as text by its float.
    fn parsed(&self, value: Value) -> Value {
        match value {
            Value::Object(inner) => Value::Object(self.unpacked(inner)),
            Value::Array(items) => {
                Value::Array(items.into_iter().map(|it| self.parsed(it)).collect())
            }
            Value::String(text) if text.trim_start().starts_with('{') => {
                match keep::read(text.trim().as_bytes(), &self.lenient) {
                    Ok((inner, _)) => Value::Object(self.unpacked(inner.to_object())),
                    Err(_) => Value::String(text),
                }
            }
            Value::String(text) if text.contains('.') => match text.parse::<f64>() {
                Ok(float) if float.is_normal() && !number::is_exact(&text) => Value::Float(float),
                _ => Value::String(text),
            },
            other => other,
        }
    }
}
