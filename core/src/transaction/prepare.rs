//! The part of a write that needs no locks: validating the document, filling in defaults, computing
//! its index entries, and drawing a salt.

use std::sync::Arc;

use crate::document::Document;
use crate::error::{Error, Result};
use crate::host::suspension;
use crate::shard::Shard;
use crate::shard::entry::Actor;
use crate::shard::index::{self, Index, RecordKeys, record_keys};
use crate::shard::open_collection::{CompiledSchema, OpenCollection};
use crate::transaction::locks::lock_of;

/// A document to insert, with its final key.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// The key.
    pub key: String,
    /// The document.
    pub document: Document,
}

impl Item {
    /// Bytes of key and document.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.document.as_bytes().len()
    }
}

/// Schema and indexes that records were prepared for. Both are compared by pointer at the commit:
/// the same objects mean that nothing has changed in between.
pub(super) struct Model {
    schema: Option<Arc<CompiledSchema>>,
    /// Indexes that writes must update: those being built and those that are ready.
    pub indexes: Arc<Vec<Arc<Index>>>,
}

impl Model {
    /// Loads the current schema and indexes of `collection`.
    pub fn of(collection: &OpenCollection) -> Self {
        Model { schema: collection.schema.load_full(), indexes: collection.indexes.load_full() }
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
        let same_schema = match (&self.schema, &*collection.schema.load()) {
            (Some(mine), Some(current)) => Arc::ptr_eq(mine, current),
            (None, None) => true,
            _ => false,
        };
        same_schema && Arc::ptr_eq(&self.indexes, &collection.indexes.load())
    }
}

/// A validated record: its index entries, the schema version, and the salt of its commitment, which
/// stands for the document in its leaf.
pub(super) struct Prepared {
    pub keys: RecordKeys,
    pub schema: u32,
    pub salt: [u8; 16],
}

/// The results of preparing a list of items, and the schema and indexes they were prepared for.
pub(super) struct Ready {
    pub model: Model,
    pub items: Vec<Result<Prepared>>,
    /// The principal that writes the items. An index can contain it.
    pub actor: Actor,
}

impl Ready {
    /// Prepares `items` and fills the schema's defaults into them.
    pub fn of(
        shard: &Shard,
        collection: &OpenCollection,
        items: &mut [Item],
        actor: Actor,
    ) -> Self {
        let model = Model::of(collection);
        let prepare = |item| {
            let mut salt = [0; 16];
            shard.env.host.random.fill(&mut salt);
            prepare(collection, &model, item, actor.as_deref(), salt)
        };
        let items = items.iter_mut().map(prepare).collect();
        Ready { model, items, actor }
    }

    /// The locks that writing `items` needs: one per key and one per value in a unique index.
    pub fn locks(&self, collection: &OpenCollection, items: &[Item]) -> Vec<u64> {
        let mut locks: Vec<u64> =
            items.iter().map(|item| lock_of(collection.id, item.key.as_bytes())).collect();
        locks.extend(self.values(collection).map(|(_, lock)| lock));
        locks
    }

    /// The locks of the items' values in unique indexes, each with its index.
    pub fn values(&self, collection: &OpenCollection) -> impl Iterator<Item = (&Index, u64)> {
        let id = collection.id;
        let indexes = self.model.indexes.iter();
        indexes.filter(|index| index.unique).flat_map(move |index| {
            let prepared = self.items.iter().flatten().flat_map(|prepared| &prepared.keys);
            let keys = prepared.filter(|(of, _)| *of == index.id).flat_map(|(_, keys)| &keys.keys);
            keys.map(move |key| (&**index, index::lock_of(id, index.id, key)))
        })
    }
}

/// Validates an item, fills in the schema's defaults, and computes its index entries.
pub(super) fn prepare(
    collection: &OpenCollection,
    model: &Model,
    item: &mut Item,
    actor: Option<&str>,
    salt: [u8; 16],
) -> Result<Prepared> {
    let mut version = 0;
    if let Some(schema) = &model.schema {
        let checked = schema.schema.check(item.document.clone());
        if !suspension::is_resumed() {
            collection.operations.note_validation(checked.is_ok());
        }
        item.document = checked.map_err(|error| of_key(&item.key, error))?;
        version = schema.version;
    }
    let keys = record_keys(&model.indexes, &item.document, actor).and_then(|keys| {
        index::check_provable(&model.indexes, &item.document, actor)?;
        index::check_comparable(&model.indexes, &item.document, &keys).map(|()| keys)
    });
    let keys = keys.map_err(|error| of_key(&item.key, error))?;
    Ok(Prepared { keys, schema: version, salt })
}

fn of_key(key: &str, error: Error) -> Error {
    error.within(format!("key {key:?}"))
}
