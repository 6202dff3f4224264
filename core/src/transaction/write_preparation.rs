//! The part of a write that needs no locks: validating the document, filling in defaults, computing
//! its index entries, and drawing a salt.

use std::sync::Arc;

use crate::document::Document;
use crate::error::{Error, Result};
use crate::host::suspension;
use crate::query::decoding::charge_decoding;
use crate::shard::Shard;
use crate::shard::entry::Actor;
use crate::shard::open_collection::{CompiledSchema, OpenCollection};
use crate::shard::secondary_index::{self, RecordKeys, SecondaryIndex, index_keys_of_record};
use crate::transaction::locks::lock_id_for_key;

/// A document to insert, with its final key.
#[derive(Clone, Debug, PartialEq)]
pub struct WriteItem {
    /// The key.
    pub key: String,
    /// The document.
    pub document: Document,
}

impl WriteItem {
    /// Bytes of key and document.
    pub fn size_bytes(&self) -> usize {
        self.key.len() + self.document.as_bytes().len()
    }
}

/// Schema and indexes that records were prepared for. Both are compared by pointer at the commit:
/// the same objects mean that nothing has changed in between.
pub(super) struct SchemaSnapshot {
    schema: Option<Arc<CompiledSchema>>,
    /// Indexes that writes must update: those being built and those that are ready.
    pub indexes: Arc<Vec<Arc<SecondaryIndex>>>,
}

impl SchemaSnapshot {
    /// Loads the current schema and indexes of `collection`.
    pub fn load(collection: &OpenCollection) -> Self {
        SchemaSnapshot {
            schema: collection.schema.load_full(),
            indexes: collection.indexes.load_full(),
        }
    }

    /// Whether there is neither a schema nor an index.
    pub fn is_empty(&self) -> bool {
        self.schema.is_none() && self.indexes.is_empty()
    }

    /// The version of the schema, 0 without one.
    pub fn schema_version(&self) -> u32 {
        self.schema.as_ref().map_or(0, |schema| schema.version)
    }

    /// Whether `collection` still has this schema and these indexes.
    pub fn is_current(&self, collection: &OpenCollection) -> bool {
        let is_same_schema = match (&self.schema, &*collection.schema.load()) {
            (Some(loaded), Some(current)) => Arc::ptr_eq(loaded, current),
            (None, None) => true,
            _ => false,
        };
        is_same_schema && Arc::ptr_eq(&self.indexes, &collection.indexes.load())
    }
}

/// A validated record: its index entries, the schema version, and the salt of its commitment, which
/// stands for the document in its leaf.
pub(super) struct PreparedRecord {
    pub keys_by_index: RecordKeys,
    pub schema_version: u32,
    pub salt: [u8; 16],
}

/// The results of preparing a list of items, and the schema and indexes they were prepared for.
pub(super) struct PreparedItems {
    pub schema_snapshot: SchemaSnapshot,
    pub items: Vec<Result<PreparedRecord>>,
    /// The principal that writes the items. An index can contain it.
    pub actor: Actor,
}

impl PreparedItems {
    /// Prepares `items` and fills the schema's defaults into them.
    pub fn prepare(
        shard: &Shard,
        collection: &OpenCollection,
        items: &mut [WriteItem],
        actor: Actor,
    ) -> Self {
        let schema_snapshot = SchemaSnapshot::load(collection);
        let prepare = |item| {
            let mut salt = [0; 16];
            shard.env.host.random.fill(&mut salt);
            prepare_record(collection, &schema_snapshot, item, actor.as_deref(), salt)
        };
        let items = items.iter_mut().map(prepare).collect();
        PreparedItems { schema_snapshot, items, actor }
    }

    /// The locks that writing `items` needs: one per key and one per value in a unique index.
    pub fn lock_ids(&self, collection: &OpenCollection, items: &[WriteItem]) -> Vec<u64> {
        let mut locks: Vec<u64> =
            items.iter().map(|item| lock_id_for_key(collection.id, item.key.as_bytes())).collect();
        locks.extend(self.unique_value_locks(collection).map(|(_, lock)| lock));
        locks
    }

    /// The locks of the items' values in unique indexes, each with its index.
    pub fn unique_value_locks(
        &self,
        collection: &OpenCollection,
    ) -> impl Iterator<Item = (&SecondaryIndex, u64)> {
        let id = collection.id;
        let indexes = self.schema_snapshot.indexes.iter();
        indexes.filter(|index| index.is_unique).flat_map(move |index| {
            let prepared = self.items.iter().flatten().flat_map(|prepared| &prepared.keys_by_index);
            let keys = prepared
                .filter(|(index_id, _)| *index_id == index.id)
                .flat_map(|(_, keys)| &keys.keys);
            keys.map(move |key| (&**index, secondary_index::unique_lock_id(id, index.id, key)))
        })
    }
}

/// Validates an item, fills in the schema's defaults, and computes its index entries.
pub(super) fn prepare_record(
    collection: &OpenCollection,
    schema_snapshot: &SchemaSnapshot,
    item: &mut WriteItem,
    actor: Option<&str>,
    salt: [u8; 16],
) -> Result<PreparedRecord> {
    let is_decoded = schema_snapshot.schema.is_some() || !schema_snapshot.indexes.is_empty();
    let _memory = is_decoded.then(|| charge_decoding(item.document.as_bytes())).transpose()?;
    let mut schema_version = 0;
    if let Some(schema) = &schema_snapshot.schema {
        let validation_result = schema.schema.validate_and_fill_defaults(item.document.clone());
        // A call that runs again after a wait without a thread has counted its validation already.
        if !suspension::is_resumed() {
            collection.operation_counters.record_validation(validation_result.is_ok());
        }
        item.document = validation_result.map_err(|error| {
            with_key_context(&item.key, error)
                .note(format_args!("the schema is version {}", schema.version))
        })?;
        schema_version = schema.version;
    }
    let index_keys = index_keys_of_record(
        &schema_snapshot.indexes,
        secondary_index::NEW_RECORD_SEQ,
        &item.document,
        actor,
    )
    .and_then(|index_keys| {
        secondary_index::check_fits_provable_indexes(
            &schema_snapshot.indexes,
            &item.document,
            actor,
        )?;
        secondary_index::check_unique_values_comparable(
            &schema_snapshot.indexes,
            &item.document,
            &index_keys,
        )
        .map(|()| index_keys)
    });
    let index_keys = index_keys.map_err(|error| with_key_context(&item.key, error))?;
    Ok(PreparedRecord { keys_by_index: index_keys, schema_version, salt })
}

fn with_key_context(key: &str, error: Error) -> Error {
    error.with_context(format!("key {key:?}"))
}
