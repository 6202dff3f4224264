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
use crate::ledger::{Slot, StoredLeaf};
use crate::proof::{COMMITMENT_SHA256, LeafKind};
use crate::shard::entry::{BatchBuilder, NewRecord, own_seq};
use crate::shard::index::Index;
use crate::shard::open_collection::OpenCollection;
use crate::transaction::prepare::{Item, Model, Prepared};

/// First provisional sequence number.
pub const PROVISIONAL_SEQ: u64 = 1 << 62;

/// An uncommitted record.
pub(super) struct Staged {
    pub item: Item,
    pub prepared: Prepared,
    pub revision: u64,
    /// The newest committed revision of the key, if this is the transaction's first write to it.
    pub prev_seq: Option<u64>,
    /// Index of the transaction's previous write to the key.
    pub prev_own: Option<usize>,
    /// Position among all writes of the transaction, over all collections.
    pub number: u64,
}

/// The writes of a transaction, by collection. They are sorted by collection id, because gates are
/// acquired and log entries are encoded in this order. A sorted vector is enough, because a
/// transaction writes to few collections.
#[derive(Default)]
pub(super) struct Parts(Vec<Part>);

impl Parts {
    fn place(&self, id: CollectionId) -> Result<usize, usize> {
        self.0.binary_search_by_key(&id, |part| part.collection.id)
    }

    /// The writes to a collection.
    pub fn get(&self, id: CollectionId) -> Option<&Part> {
        self.place(id).ok().map(|at| &self.0[at])
    }

    /// The writes to a collection. Panics unless [`WriteSet::get_or_insert`] was called for it.
    pub fn entered(&self, id: CollectionId) -> &Part {
        self.get(id).expect("the collection was entered")
    }

    /// Mutable version of [`WriteSet::existing`].
    pub fn entered_mut(&mut self, id: CollectionId) -> &mut Part {
        let at = self.place(id).expect("the collection was entered");
        &mut self.0[at]
    }

    /// Returns the writes to a collection. Adds an empty list if there is none yet.
    pub fn enter(&mut self, collection: &Arc<OpenCollection>, name: &str) -> &mut Part {
        let at = match self.place(collection.id) {
            Ok(at) => at,
            Err(at) => {
                self.0.insert(at, Part::new(collection.clone(), name));
                at
            }
        };
        &mut self.0[at]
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
    pub fn iter(&self) -> impl Iterator<Item = &Part> {
        self.0.iter()
    }

    /// Mutable version of [`WriteSet::iter`].
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Part> {
        self.0.iter_mut()
    }
}

/// The uncommitted writes to one collection.
pub(super) struct Part {
    pub collection: Arc<OpenCollection>,
    /// The collection's name.
    pub name: String,
    /// The schema and the indexes that the records were prepared for.
    pub model: Model,
    /// All writes, in the order of the calls.
    pub writes: Vec<Staged>,
    /// Index of the last write to each key.
    newest: BTreeMap<String, usize>,
    /// The key that has a value of a unique index, by index id and value. Covers the newest writes
    /// only.
    values: HashMap<(u32, Vec<u8>), String>,
}

impl Part {
    pub fn new(collection: Arc<OpenCollection>, name: &str) -> Self {
        let model = Model::of(&collection);
        Part {
            collection,
            name: name.to_owned(),
            model,
            writes: Vec::new(),
            newest: BTreeMap::new(),
            values: HashMap::new(),
        }
    }

    /// The last write to `key`, with its index in `writes`.
    pub fn newest(&self, key: &str) -> Option<(usize, &Staged)> {
        self.newest.get(key).map(|at| (*at, &self.writes[*at]))
    }

    /// The last write to each key, sorted by key.
    pub fn all_newest(&self) -> impl DoubleEndedIterator<Item = &Staged> {
        self.newest.values().map(|at| &self.writes[*at])
    }

    /// The documents that enter results of scans, followed by the `replaced` ones, which leave them.
    pub fn writes_and<'p>(
        &'p self,
        replaced: &'p [(&'p [u8], Document)],
    ) -> Vec<(&'p [u8], &'p Document)> {
        let entering = self.all_newest().map(|one| (one.item.key.as_bytes(), &one.item.document));
        let leaving = replaced.iter().filter(|_| !bug!("forget_what_leaves"));
        entering.chain(leaving.map(|(key, document)| (*key, document))).collect()
    }

    /// Whether the transaction has written `key`.
    pub fn holds(&self, key: &str) -> bool {
        self.newest.contains_key(key)
    }

    /// The key whose newest write has `value` in the unique index `index`.
    pub fn holder(&self, index: u32, value: &[u8]) -> Option<&str> {
        // The map needs an owned key. The copy is cheap, because records have few unique values.
        self.values.get(&(index, value.to_vec())).map(String::as_str)
    }

    /// Adds a record that has passed all checks.
    pub fn push(&mut self, staged: Staged) {
        let key = staged.item.key.clone();
        if let Some((at, _)) = self.newest(&key) {
            for value in unique_values(&self.model.indexes, &self.writes[at].prepared) {
                self.values.remove(&value);
            }
        }
        for value in unique_values(&self.model.indexes, &staged.prepared) {
            self.values.insert(value, key.clone());
        }
        self.newest.insert(key, self.writes.len());
        self.writes.push(staged);
    }

    /// Replaces the prepared records after the schema or the indexes of the collection have
    /// changed.
    pub fn adopt(&mut self, model: Model, prepared: Vec<(Item, Prepared)>) {
        self.model = model;
        for (staged, (item, prepared)) in self.writes.iter_mut().zip(prepared) {
            staged.item = item;
            staged.prepared = prepared;
        }
        self.values.clear();
        for at in self.newest.values() {
            let staged = &self.writes[*at];
            for value in unique_values(&self.model.indexes, &staged.prepared) {
                self.values.insert(value, staged.item.key.clone());
            }
        }
    }

    /// Whether a write is revision 2 or later of its key.
    pub fn has_further_revisions(&self) -> bool {
        self.writes.iter().any(|staged| staged.revision > 1)
    }

    /// Takes a write's item and prepared data out, so that they can be used while the part is
    /// borrowed.
    pub fn take(&mut self, at: usize) -> (Item, Prepared) {
        let staged = &mut self.writes[at];
        let item = Item { key: staged.item.key.clone(), document: staged.item.document.clone() };
        let keys = std::mem::take(&mut staged.prepared.keys);
        (item, Prepared { keys, ..staged.prepared })
    }

    /// Returns the prepared data that [`CollectionWrites::take`] took out.
    pub fn put_back(&mut self, at: usize, prepared: Prepared) {
        self.writes[at].prepared = prepared;
    }

    /// An uncommitted record as the transaction itself reads it.
    pub fn leaf(&self, staged: &Staged, time_us: i64, txn: &Bytes) -> StoredLeaf {
        let body = Bytes::copy_from_slice(staged.item.document.as_bytes());
        StoredLeaf {
            seq: PROVISIONAL_SEQ + staged.number,
            kind: LeafKind::Record,
            key: Some(Bytes::copy_from_slice(staged.item.key.as_bytes())),
            is_key_in_body: false,
            revision: Some(staged.revision),
            prev_seq: staged.prev_seq,
            time_us,
            schema: Some(u64::from(staged.prepared.schema)),
            txn: Some(txn.clone()),
            actor: None,
            commit_alg: COMMITMENT_SHA256,
            body_len: body.len() as u64,
            slot: Slot::Live { salt: staged.prepared.salt, body },
        }
    }

    /// Adds the records and their index entries to a batch.
    pub fn encode(&mut self, batch: &mut BatchBuilder) {
        batch.part_of(&self.collection);
        let indexed = !self.model.indexes.is_empty();
        for staged in &mut self.writes {
            let prepared = &mut staged.prepared;
            batch.record(&NewRecord {
                kind: LeafKind::Record,
                key: Some(staged.item.key.as_bytes()),
                revision: staged.revision,
                prev_seq: staged.prev_own.map(own_seq).or(staged.prev_seq),
                schema: prepared.schema,
                actor: None,
                body: staged.item.document.as_bytes(),
                salt: prepared.salt,
            });
            if indexed {
                batch.index_keys(std::mem::take(&mut prepared.keys));
            }
        }
    }
}

/// The values of a record in unique indexes, with the index ids.
pub(super) fn unique_values<'a>(
    indexes: &'a [Arc<Index>],
    prepared: &'a Prepared,
) -> impl Iterator<Item = (u32, Vec<u8>)> + 'a {
    indexes.iter().filter(|index| index.unique).flat_map(|index| {
        let own = prepared.keys.iter().filter(|(id, _)| *id == index.id);
        own.flat_map(|(id, keys)| keys.keys.iter().map(|key| (*id, key.clone())))
    })
}
