//! The uncommitted writes of a transaction, grouped by collection: all records in the order of the
//! calls, the newest write of each key, and their values in unique indexes.
//!
//! A transaction reads its own writes as leaves with provisional sequence numbers. These are
//! greater than every real sequence number, so queries see the writes as the newest records.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::document::Document;
use crate::host::bugs::bug;
use crate::ledger::{BodySlot, StoredLeaf};
use crate::proof::{COMMITMENT_SHA256, LeafKind};
use crate::shard::entry::{BatchBuilder, NewRecord, relative_seq};
use crate::shard::open_collection::OpenCollection;
use crate::shard::secondary_index::SecondaryIndex;
use crate::transaction::prepare::{PreparedRecord, SchemaSnapshot, WriteItem};

/// First provisional sequence number.
pub const PROVISIONAL_SEQ: u64 = 1 << 62;

/// An uncommitted record.
pub(super) struct StagedWrite {
    pub item: WriteItem,
    pub prepared: PreparedRecord,
    pub revision: u64,
    /// The newest committed revision of the key, if this is the transaction's first write to it.
    pub prev_seq: Option<u64>,
    /// Index of the transaction's previous write to the key.
    pub prev_write: Option<usize>,
    /// Position among all writes of the transaction, over all collections.
    pub ordinal: u64,
}

/// The writes of a transaction, by collection. They are sorted by collection id, because gates are
/// acquired and log entries are encoded in this order. A sorted vector is enough, because a
/// transaction writes to few collections.
#[derive(Default)]
pub(super) struct WriteSet(Vec<CollectionWrites>);

impl WriteSet {
    fn position(&self, id: CollectionId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |part| part.collection.id)
    }

    /// The writes to a collection.
    pub fn get(&self, id: CollectionId) -> Option<&CollectionWrites> {
        self.position(id).ok().map(|position| &self.0[position])
    }

    /// The writes to a collection. Panics unless [`WriteSet::get_or_insert`] was called for it.
    pub fn existing(&self, id: CollectionId) -> &CollectionWrites {
        self.get(id).expect("the collection was entered")
    }

    /// Mutable version of [`WriteSet::existing`].
    pub fn existing_mut(&mut self, id: CollectionId) -> &mut CollectionWrites {
        let position = self.position(id).expect("the collection was entered");
        &mut self.0[position]
    }

    /// Returns the writes to a collection. Adds an empty list if there is none yet.
    pub fn get_or_insert(
        &mut self,
        collection: &Arc<OpenCollection>,
        name: &str,
    ) -> &mut CollectionWrites {
        let position = match self.position(collection.id) {
            Ok(position) => position,
            Err(position) => {
                self.0.insert(position, CollectionWrites::new(collection.clone(), name));
                position
            }
        };
        &mut self.0[position]
    }

    /// Removes collections without writes. They exist if the first write to a collection was
    /// rejected.
    pub fn retain_written(&mut self) {
        self.0.retain(|part| !part.writes.is_empty());
    }

    /// The collections, sorted by id.
    pub fn collections(&self) -> Vec<Arc<OpenCollection>> {
        self.0.iter().map(|part| part.collection.clone()).collect()
    }

    /// Whether it has no collection.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over all collections, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &CollectionWrites> {
        self.0.iter()
    }

    /// Mutable version of [`WriteSet::iter`].
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut CollectionWrites> {
        self.0.iter_mut()
    }
}

/// The uncommitted writes to one collection.
pub(super) struct CollectionWrites {
    pub collection: Arc<OpenCollection>,
    /// The collection's name.
    pub name: String,
    /// The schema and the indexes that the records were prepared for.
    pub model: SchemaSnapshot,
    /// All writes, in the order of the calls.
    pub writes: Vec<StagedWrite>,
    /// Index of the last write to each key.
    newest: BTreeMap<String, usize>,
    /// The key that has a value of a unique index, by index id and value. Covers the newest writes
    /// only.
    unique_values: HashMap<(u32, Vec<u8>), String>,
}

impl CollectionWrites {
    pub fn new(collection: Arc<OpenCollection>, name: &str) -> Self {
        let model = SchemaSnapshot::load(&collection);
        CollectionWrites {
            collection,
            name: name.to_owned(),
            model,
            writes: Vec::new(),
            newest: BTreeMap::new(),
            unique_values: HashMap::new(),
        }
    }

    /// The last write to `key`, with its index in `writes`.
    pub fn newest(&self, key: &str) -> Option<(usize, &StagedWrite)> {
        self.newest.get(key).map(|position| (*position, &self.writes[*position]))
    }

    /// The last write to each key, sorted by key.
    pub fn all_newest(&self) -> impl DoubleEndedIterator<Item = &StagedWrite> {
        self.newest.values().map(|position| &self.writes[*position])
    }

    /// The documents that enter results of scans, followed by the `replaced` ones, which leave them.
    pub fn changed_documents<'p>(
        &'p self,
        replaced: &'p [(&'p [u8], Document)],
    ) -> Vec<(&'p [u8], &'p Document)> {
        let new_documents =
            self.all_newest().map(|staged| (staged.item.key.as_bytes(), &staged.item.document));
        let old_documents = replaced.iter().filter(|_| !bug!("forget_what_leaves"));
        new_documents.chain(old_documents.map(|(key, document)| (*key, document))).collect()
    }

    /// Whether the transaction has written `key`.
    pub fn has_key(&self, key: &str) -> bool {
        self.newest.contains_key(key)
    }

    /// The key whose newest write has `value` in the unique index `index`.
    pub fn key_with_value(&self, index: u32, value: &[u8]) -> Option<&str> {
        // The map needs an owned key. The copy is cheap, because records have few unique values.
        self.unique_values.get(&(index, value.to_vec())).map(String::as_str)
    }

    /// Adds a record that has passed all checks.
    pub fn push(&mut self, staged: StagedWrite) {
        let key = staged.item.key.clone();
        if let Some((position, _)) = self.newest(&key) {
            for value in unique_values(&self.model.indexes, &self.writes[position].prepared) {
                self.unique_values.remove(&value);
            }
        }
        for value in unique_values(&self.model.indexes, &staged.prepared) {
            self.unique_values.insert(value, key.clone());
        }
        self.newest.insert(key, self.writes.len());
        self.writes.push(staged);
    }

    /// Replaces the prepared records after the schema or the indexes of the collection have
    /// changed.
    pub fn replace_prepared(
        &mut self,
        model: SchemaSnapshot,
        prepared: Vec<(WriteItem, PreparedRecord)>,
    ) {
        self.model = model;
        for (staged, (item, prepared)) in self.writes.iter_mut().zip(prepared) {
            staged.item = item;
            staged.prepared = prepared;
        }
        self.unique_values.clear();
        for position in self.newest.values() {
            let staged = &self.writes[*position];
            for value in unique_values(&self.model.indexes, &staged.prepared) {
                self.unique_values.insert(value, staged.item.key.clone());
            }
        }
    }

    /// Whether a write is revision 2 or later of its key.
    pub fn has_further_revisions(&self) -> bool {
        self.writes.iter().any(|staged| staged.revision > 1)
    }

    /// Takes a write's item and prepared data out, so that they can be used while the part is
    /// borrowed.
    pub fn take(&mut self, position: usize) -> (WriteItem, PreparedRecord) {
        let staged = &mut self.writes[position];
        let item =
            WriteItem { key: staged.item.key.clone(), document: staged.item.document.clone() };
        let index_keys = std::mem::take(&mut staged.prepared.index_keys);
        (item, PreparedRecord { index_keys, ..staged.prepared })
    }

    /// Returns the prepared data that [`CollectionWrites::take`] took out.
    pub fn put_back(&mut self, position: usize, prepared: PreparedRecord) {
        self.writes[position].prepared = prepared;
    }

    /// An uncommitted record as the transaction itself reads it.
    pub fn leaf(&self, staged: &StagedWrite, time_us: i64, txn: &Bytes) -> StoredLeaf {
        let body = Bytes::copy_from_slice(staged.item.document.as_bytes());
        StoredLeaf {
            seq: PROVISIONAL_SEQ + staged.ordinal,
            kind: LeafKind::Record,
            key: Some(Bytes::copy_from_slice(staged.item.key.as_bytes())),
            is_key_in_body: false,
            revision: Some(staged.revision),
            prev_seq: staged.prev_seq,
            time_us,
            schema: Some(u64::from(staged.prepared.schema_version)),
            txn: Some(txn.clone()),
            actor: None,
            commit_alg: COMMITMENT_SHA256,
            body_len: body.len() as u64,
            slot: BodySlot::Live { salt: staged.prepared.salt, body },
        }
    }

    /// Adds the records and their index entries to a batch.
    pub fn encode(&mut self, batch: &mut BatchBuilder) {
        batch.begin_part_for(&self.collection);
        let indexed = !self.model.indexes.is_empty();
        for staged in &mut self.writes {
            let prepared = &mut staged.prepared;
            batch.add_record(&NewRecord {
                kind: LeafKind::Record,
                key: Some(staged.item.key.as_bytes()),
                revision: staged.revision,
                prev_seq: staged.prev_write.map(relative_seq).or(staged.prev_seq),
                schema: prepared.schema_version,
                actor: None,
                body: staged.item.document.as_bytes(),
                salt: prepared.salt,
            });
            if indexed {
                batch.set_index_keys(std::mem::take(&mut prepared.index_keys));
            }
        }
    }
}

/// The values of a record in unique indexes, with the index ids.
pub(super) fn unique_values<'a>(
    indexes: &'a [Arc<SecondaryIndex>],
    prepared: &'a PreparedRecord,
) -> impl Iterator<Item = (u32, Vec<u8>)> + 'a {
    indexes.iter().filter(|index| index.unique).flat_map(|index| {
        let index_keys = prepared.index_keys.iter().filter(|(id, _)| *id == index.id);
        index_keys.flat_map(|(id, keys)| keys.keys.iter().map(|key| (*id, key.clone())))
    })
}
