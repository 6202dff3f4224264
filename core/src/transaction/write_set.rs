//! The uncommitted writes of a transaction, grouped by collection: all records in the order of the
//! calls, the newest write of each key, and their values in unique indexes.
//!
//! A transaction reads its own writes as leaves with provisional sequence numbers. These are
//! greater than every real sequence number, so queries see the writes as the newest records.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::document::Document;
use crate::host::bugs::seeded_bug;
use crate::ledger::{LedgerBodySlot, StoredLeaf};
use crate::proof::{COMMITMENT_SHA256, LeafKind};
use crate::shard::entry::{BatchBuilder, NewRecord, relative_seq_placeholder};
use crate::shard::open_collection::OpenCollection;
use crate::shard::secondary_index::SecondaryIndex;
use crate::transaction::write_preparation::{PreparedRecord, SchemaSnapshot, WriteItem};

/// First provisional sequence number.
pub const FIRST_PROVISIONAL_SEQ: u64 = 1 << 62;

/// An uncommitted record.
pub(super) struct StagedWrite {
    pub item: WriteItem,
    pub prepared: PreparedRecord,
    pub revision: u64,
    /// The newest committed revision of the key, if this is the transaction's first write to it.
    pub prev_seq: Option<u64>,
    /// Index of the transaction's previous write to the key.
    pub prev_write_index: Option<usize>,
    /// Position among all writes of the transaction, over all collections.
    pub ordinal: u64,
}

/// The writes of a transaction, by collection. They are sorted by collection id, because collection locks
/// are acquired and log entries are encoded in this order. A sorted vector is enough, because a transaction
/// writes to few collections.
#[derive(Default)]
pub(super) struct WriteSet(Vec<CollectionWrites>);

impl WriteSet {
    fn position(&self, id: CollectionId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |collection_writes| collection_writes.collection.id)
    }

    /// The writes to a collection.
    pub fn get(&self, id: CollectionId) -> Option<&CollectionWrites> {
        self.position(id).ok().map(|position| &self.0[position])
    }

    /// The writes to a collection. Panics unless [`WriteSet::get_or_insert`] was called for it.
    pub fn expect_collection(&self, id: CollectionId) -> &CollectionWrites {
        self.get(id).expect("the collection was entered")
    }

    /// Mutable version of [`WriteSet::expect_collection`].
    pub fn existing_writes_mut(&mut self, id: CollectionId) -> &mut CollectionWrites {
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
    pub fn remove_empty_collections(&mut self) {
        self.0.retain(|collection_writes| !collection_writes.writes.is_empty());
    }

    /// Takes back the writes from `ordinal` on.
    pub fn truncate(&mut self, ordinal: u64) {
        self.0.iter_mut().for_each(|collection_writes| collection_writes.truncate(ordinal));
    }

    /// The collections, sorted by id.
    pub fn collections(&self) -> Vec<Arc<OpenCollection>> {
        self.0.iter().map(|collection_writes| collection_writes.collection.clone()).collect()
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
    pub schema_snapshot: SchemaSnapshot,
    /// All writes, in the order of the calls.
    pub writes: Vec<StagedWrite>,
    /// Index of the last write to each key.
    newest_write_by_key: BTreeMap<String, usize>,
    /// The key that has a value of a unique index, by index id and value. Covers the newest writes
    /// only.
    unique_values: HashMap<(u32, Vec<u8>), String>,
}

impl CollectionWrites {
    pub fn new(collection: Arc<OpenCollection>, name: &str) -> Self {
        let schema_snapshot = SchemaSnapshot::load(&collection);
        CollectionWrites {
            collection,
            name: name.to_owned(),
            schema_snapshot,
            writes: Vec::new(),
            newest_write_by_key: BTreeMap::new(),
            unique_values: HashMap::new(),
        }
    }

    /// The last write to `key`, with its index in `writes`.
    pub fn newest_write(&self, key: &str) -> Option<(usize, &StagedWrite)> {
        self.newest_write_by_key.get(key).map(|position| (*position, &self.writes[*position]))
    }

    /// The last write to each key, sorted by key.
    pub fn newest_writes(&self) -> impl DoubleEndedIterator<Item = &StagedWrite> {
        self.newest_write_by_key.values().map(|position| &self.writes[*position])
    }

    /// The documents that enter results of scans, followed by the `replaced` ones, which leave them.
    pub fn changed_documents<'p>(
        &'p self,
        replaced: &'p [(&'p [u8], Document)],
    ) -> Vec<(&'p [u8], &'p Document)> {
        let new_documents =
            self.newest_writes().map(|staged| (staged.item.key.as_bytes(), &staged.item.document));
        let old_documents = replaced.iter().filter(|_| !seeded_bug!("forget_what_leaves"));
        new_documents.chain(old_documents.map(|(key, document)| (*key, document))).collect()
    }

    /// Whether the transaction has written `key`.
    pub fn has_key(&self, key: &str) -> bool {
        self.newest_write_by_key.contains_key(key)
    }

    /// The key whose newest write has `value` in the unique index `index`.
    pub fn key_with_unique_value(&self, index: u32, value: &[u8]) -> Option<&str> {
        // The map needs an owned key. The copy is cheap, because records have few unique values.
        self.unique_values.get(&(index, value.to_vec())).map(String::as_str)
    }

    /// Adds a record that has passed all checks.
    pub fn push(&mut self, staged: StagedWrite) {
        let key = staged.item.key.clone();
        if let Some((position, _)) = self.newest_write(&key) {
            for value in
                unique_values(&self.schema_snapshot.indexes, &self.writes[position].prepared)
            {
                self.unique_values.remove(&value);
            }
        }
        for value in unique_values(&self.schema_snapshot.indexes, &staged.prepared) {
            self.unique_values.insert(value, key.clone());
        }
        self.newest_write_by_key.insert(key, self.writes.len());
        self.writes.push(staged);
    }

    /// Replaces the prepared records after the schema or the indexes of the collection have
    /// changed.
    pub fn replace_prepared(
        &mut self,
        schema_snapshot: SchemaSnapshot,
        prepared: Vec<(WriteItem, PreparedRecord)>,
    ) {
        self.schema_snapshot = schema_snapshot;
        for (staged, (item, prepared)) in self.writes.iter_mut().zip(prepared) {
            staged.item = item;
            staged.prepared = prepared;
        }
        self.collect_unique_values();
    }

    /// The positions in `writes` of the writes with these ordinals.
    pub fn positions_of(&self, ordinals: &Range<u64>) -> Range<usize> {
        let position = |ordinal| self.writes.partition_point(|staged| staged.ordinal < ordinal);
        position(ordinals.start)..position(ordinals.end)
    }

    fn truncate(&mut self, ordinal: u64) {
        while let Some(staged) = self.writes.pop_if(|staged| staged.ordinal >= ordinal) {
            match staged.prev_write_index {
                Some(position) => self.newest_write_by_key.insert(staged.item.key, position),
                None => self.newest_write_by_key.remove(&staged.item.key),
            };
        }
        self.collect_unique_values();
    }

    fn collect_unique_values(&mut self) {
        self.unique_values.clear();
        for position in self.newest_write_by_key.values() {
            let staged = &self.writes[*position];
            for value in unique_values(&self.schema_snapshot.indexes, &staged.prepared) {
                self.unique_values.insert(value, staged.item.key.clone());
            }
        }
    }

    /// Whether a write is revision 2 or later of its key.
    pub fn has_later_revisions(&self) -> bool {
        self.writes.iter().any(|staged| staged.revision > 1)
    }

    /// Takes a write's item and prepared data out, so that they can be used while `self` is
    /// borrowed.
    pub fn take_prepared(&mut self, position: usize) -> (WriteItem, PreparedRecord) {
        let staged = &mut self.writes[position];
        let item =
            WriteItem { key: staged.item.key.clone(), document: staged.item.document.clone() };
        let index_keys = std::mem::take(&mut staged.prepared.keys_by_index);
        (item, PreparedRecord { keys_by_index: index_keys, ..staged.prepared })
    }

    /// Returns the prepared data that [`CollectionWrites::take_prepared`] took out.
    pub fn restore_prepared(&mut self, position: usize, prepared: PreparedRecord) {
        self.writes[position].prepared = prepared;
    }

    /// An uncommitted record as the transaction itself reads it.
    pub fn to_provisional_leaf(
        &self,
        staged: &StagedWrite,
        time_us: i64,
        txn: &Bytes,
    ) -> StoredLeaf {
        let body = Bytes::copy_from_slice(staged.item.document.as_bytes());
        StoredLeaf {
            seq: FIRST_PROVISIONAL_SEQ + staged.ordinal,
            kind: LeafKind::Record,
            key: Some(Bytes::copy_from_slice(staged.item.key.as_bytes())),
            is_key_in_body: false,
            revision: Some(staged.revision),
            prev_seq: staged.prev_seq,
            time_us,
            schema_version: Some(u64::from(staged.prepared.schema_version)),
            txn: Some(txn.clone()),
            actor: None,
            commitment_algorithm: COMMITMENT_SHA256,
            body_len: body.len() as u64,
            body_slot: LedgerBodySlot::Live { salt: staged.prepared.salt, body },
        }
    }

    /// Adds the records with these ordinals to a batch, with their index entries.
    pub fn encode(&mut self, ordinals: &Range<u64>, batch: &mut BatchBuilder) {
        let positions = self.positions_of(ordinals);
        if positions.is_empty() {
            return;
        }
        let first_position = positions.start as i32;
        let placeholder = |position| relative_seq_placeholder(position as i32 - first_position);
        batch.begin_collection_records(&self.collection);
        let has_indexes = !self.schema_snapshot.indexes.is_empty();
        for staged in &mut self.writes[positions] {
            let prepared = &mut staged.prepared;
            batch.add_record(&NewRecord {
                kind: LeafKind::Record,
                key: Some(staged.item.key.as_bytes()),
                revision: staged.revision,
                prev_seq: staged.prev_write_index.map(placeholder).or(staged.prev_seq),
                schema_version: prepared.schema_version,
                actor: None,
                body: staged.item.document.as_bytes(),
                salt: prepared.salt,
            });
            if has_indexes {
                batch.set_index_keys(std::mem::take(&mut prepared.keys_by_index));
            }
        }
    }
}

/// The values of a record in unique indexes, with the index ids.
pub(super) fn unique_values<'a>(
    indexes: &'a [Arc<SecondaryIndex>],
    prepared: &'a PreparedRecord,
) -> impl Iterator<Item = (u32, Vec<u8>)> + 'a {
    indexes.iter().filter(|index| index.is_unique).flat_map(|index| {
        let index_keys = prepared.keys_by_index.iter().filter(|(id, _)| *id == index.id);
        index_keys.flat_map(|(id, keys)| keys.keys.iter().map(|key| (*id, key.clone())))
    })
}
