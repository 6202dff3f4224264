//! The expected content of the database, in simple data structures: for each collection the records in commit order,
//! and the positions of each key's revisions. It uses no engine code.

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::document::{Timestamp, Value};
use blockdb::{BlockInfo, Document};

/// One revision of one record.
#[derive(Clone, Debug, PartialEq)]
pub struct ModelRecord {
    /// The key.
    pub key: String,
    /// The revision number, starting at 1.
    pub revision: u64,
    /// The document.
    pub body: Document,
    /// The data from the acknowledgement; `None` for a write in doubt.
    pub ack: Option<WriteAck>,
    /// The id of its transaction; `None` for a single call.
    pub transaction: Option<String>,
    /// Whether the document was erased. The key and the revision stay taken.
    pub is_erased: bool,
}

/// The data that an acknowledgement returns for a record.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct WriteAck {
    /// Its sequence number.
    pub seq: u64,
    /// Its commit time, if the call returned it.
    pub timestamp: Option<Timestamp>,
}

/// One live collection.
#[derive(Clone, Debug, Default)]
pub struct ModelCollection {
    /// All revisions of all records, in commit order.
    pub records: Vec<ModelRecord>,
    /// Positions in `records` by key, oldest revision first.
    pub positions_by_key: BTreeMap<String, Vec<usize>>,
    /// All settings by name.
    pub settings: BTreeMap<String, Value>,
    /// Blocks that a call returned. They never change.
    pub returned_blocks: Vec<BlockInfo>,
}

/// All live collections.
#[derive(Clone, Debug, Default)]
pub struct DatabaseModel {
    /// The collections by name.
    pub collections: BTreeMap<String, Arc<ModelCollection>>,
    /// The number of administrative operations so far. Each adds one record to the system collection.
    pub admin_op_count: u64,
}

/// One atomic change, which corresponds to one log entry.
#[derive(Clone, Debug)]
pub enum ModelEffect {
    /// Creates a collection.
    Create {
        /// Its name.
        name: String,
        /// Its settings that differ from the defaults.
        settings: Vec<(String, Value)>,
    },
    /// Changes settings.
    Configure {
        /// The collection.
        name: String,
        /// The new values.
        settings: Vec<(String, Value)>,
    },
    /// Drops a collection.
    Drop {
        /// The collection.
        name: String,
    },
    /// Appends records.
    Append {
        /// The collection.
        name: String,
        /// The records.
        entries: Vec<ModelRecord>,
    },
    /// Appends the records of a transaction, to all its collections or to none.
    Transaction {
        /// The records by collection, in the order of the first write to each.
        parts: Vec<(String, Vec<ModelRecord>)>,
    },
    /// Erases documents.
    Erase {
        /// The collection.
        name: String,
        /// Keys and revisions.
        records: Vec<(String, u64)>,
    },
}

/// The default settings of a collection.
fn default_settings() -> [(&'static str, Value); 8] {
    [
        ("block_records", Value::Int(1024)),
        ("seal_interval_ms", Value::Int(1000)),
        ("revisions", Value::Bool(false)),
        ("key_field", Value::Null),
        ("compression", Value::String("lz4".to_owned())),
        ("flush_bytes", Value::Int(32 << 20)),
        ("flush_interval_ms", Value::Int(600_000)),
        ("description", Value::Null),
    ]
}

impl ModelEffect {
    /// Returns true if the effect changes this collection.
    pub fn affects(&self, collection: &str) -> bool {
        match self {
            ModelEffect::Create { name, .. }
            | ModelEffect::Configure { name, .. }
            | ModelEffect::Drop { name }
            | ModelEffect::Append { name, .. }
            | ModelEffect::Erase { name, .. } => name == collection,
            ModelEffect::Transaction { parts } => parts.iter().any(|(name, _)| name == collection),
        }
    }
}

impl ModelCollection {
    fn new(settings: &[(String, Value)]) -> Self {
        let settings_by_name =
            default_settings().map(|(key, value)| (key.to_owned(), value)).into();
        let mut created = ModelCollection { settings: settings_by_name, ..Default::default() };
        created.apply_settings(settings);
        created
    }

    fn apply_settings(&mut self, settings: &[(String, Value)]) {
        for (key, value) in settings {
            let default = default_settings().into_iter().find(|(name, _)| name == key);
            let value = match (value, default) {
                (Value::Null, Some((_, default))) => default,
                _ => value.clone(),
            };
            self.settings.insert(key.clone(), value);
        }
    }

    /// Returns true if keys may have several revisions.
    pub fn allows_revisions(&self) -> bool {
        self.settings.get("revisions") == Some(&Value::Bool(true))
    }

    /// Returns true if `settings` would change any value.
    pub fn is_changed_by(&self, settings: &[(String, Value)]) -> bool {
        let mut other = self.clone();
        other.apply_settings(settings);
        other.settings != self.settings
    }

    fn append(&mut self, entry: ModelRecord) {
        self.positions_by_key.entry(entry.key.clone()).or_default().push(self.records.len());
        self.records.push(entry);
    }

    fn erase(&mut self, key: &str, revision: u64) {
        let positions = self.positions_by_key.get(key).into_iter().flatten();
        for position in positions {
            self.records[*position].is_erased |= self.records[*position].revision == revision;
        }
    }

    /// Returns all revisions of `key`, oldest first.
    pub fn revisions_of(&self, key: &str) -> impl DoubleEndedIterator<Item = &ModelRecord> {
        self.positions_by_key
            .get(key)
            .into_iter()
            .flatten()
            .map(|position| &self.records[*position])
    }

    /// Returns a revision of `key`.
    pub fn revision(&self, key: &str, revision: u64) -> Option<&ModelRecord> {
        self.revisions_of(key).find(|entry| entry.revision == revision)
    }

    /// Returns the newest revision of `key`, which may be erased.
    pub fn newest(&self, key: &str) -> Option<&ModelRecord> {
        self.revisions_of(key).next_back()
    }

    /// Returns the readable revisions of `key`, oldest first.
    pub fn history(&self, key: &str) -> impl Iterator<Item = &ModelRecord> {
        self.revisions_of(key).filter(|entry| !entry.is_erased)
    }

    /// Returns the readable revisions of all records, in commit order.
    pub fn readable_records(&self) -> impl Iterator<Item = &ModelRecord> {
        self.records.iter().filter(|entry| !entry.is_erased)
    }

    /// Returns the newest revision of every key, in key order. Keys whose newest revision is erased are left out.
    pub fn newest_by_key(&self) -> impl DoubleEndedIterator<Item = &ModelRecord> {
        let newest = self.positions_by_key.values().filter_map(|positions| positions.last());
        newest.map(|position| &self.records[*position]).filter(|entry| !entry.is_erased)
    }
}

impl DatabaseModel {
    /// Applies one change.
    pub fn apply(&mut self, effect: &ModelEffect) {
        match effect {
            ModelEffect::Create { name, settings } => {
                let created = ModelCollection::new(settings);
                self.collections.insert(name.clone(), Arc::new(created));
                self.admin_op_count += 1;
            }
            ModelEffect::Configure { name, settings } => {
                self.collection_mut(name).apply_settings(settings);
                self.admin_op_count += 1;
            }
            ModelEffect::Drop { name } => {
                self.collections.remove(name);
                self.admin_op_count += 1;
            }
            ModelEffect::Append { name, entries } => self.append(name, entries),
            ModelEffect::Transaction { parts } => {
                parts.iter().for_each(|(name, entries)| self.append(name, entries));
            }
            ModelEffect::Erase { name, records } => {
                let collection = self.collection_mut(name);
                records.iter().for_each(|(key, revision)| collection.erase(key, *revision));
            }
        }
    }

    fn append(&mut self, name: &str, entries: &[ModelRecord]) {
        let collection = self.collection_mut(name);
        entries.iter().for_each(|entry| collection.append(entry.clone()));
    }

    /// Returns a copy of this model with further changes.
    pub fn with_effects<'a>(
        &self,
        effects: impl IntoIterator<Item = &'a ModelEffect>,
    ) -> DatabaseModel {
        let mut model = self.clone();
        effects.into_iter().for_each(|effect| model.apply(effect));
        model
    }

    /// Returns a live collection for changes.
    ///
    /// # Panics
    /// If the collection does not exist. Callers create effects only for existing collections.
    pub fn collection_mut(&mut self, name: &str) -> &mut ModelCollection {
        Arc::make_mut(self.collections.get_mut(name).expect("a live collection"))
    }
}
