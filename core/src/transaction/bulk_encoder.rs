//! Batches of bulk inserts, which are encoded while their items are read. So an item is freed
//! before the next one is read, and its memory is used again while the processor's cache has it.
//!
//! This works for collections without schema and indexes. If a check finds anything unusual, such
//! as an existing key, the items are restored from their encoding, and the batch is checked in the
//! general way.

use bytes::Bytes;

use crate::collection::CollectionId;
use crate::document::Document;
use crate::error::Result;
use crate::host::local_only;
use crate::limits::BATCH_RECORDS_MAX;
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::commit::throttle::throttle;
use crate::shard::entry::{Actor, BatchBuilder, NewRecord, Proposal};
use crate::shard::epoch::WritePermit;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;
use crate::transaction::admission::WriteGuards;
use crate::transaction::bulk_insert::{PreparedBatch, check_bytes};
use crate::transaction::locks::{LockManager, LockMode, key_lock};
use crate::transaction::prepare::{PreparedItems, SchemaSnapshot, WriteItem};

/// Number of salts drawn at once.
const SALT_BATCH: usize = 256;
/// Memory that is reserved for a batch after its first item, whose size the others may have.
const RESERVED_BYTES_MAX: usize = 1 << 20;

/// A batch whose items are added one by one.
pub struct BulkEncoder<'a> {
    shard: &'a Shard,
    collection: &'a OpenCollection,
    /// The authenticated principal.
    actor: Actor,
    model: SchemaSnapshot,
    /// The added items, unless they are encoded.
    items: Vec<WriteItem>,
    encoded: Option<EncodedBatch>,
    /// Salts for the next records.
    salts: Vec<[u8; 16]>,
}

impl<'a> BulkEncoder<'a> {
    /// Begins a batch of about `records` records.
    pub fn new(
        shard: &'a Shard,
        collection: &'a OpenCollection,
        actor: Actor,
        records: usize,
    ) -> Self {
        let model = SchemaSnapshot::load(collection);
        let encoded = model.is_empty().then(|| EncodedBatch::new(collection, &actor, records));
        BulkEncoder {
            shard,
            collection,
            actor,
            model,
            items: Vec::new(),
            encoded,
            salts: Vec::new(),
        }
    }

    /// Adds an item.
    pub fn add(&mut self, item: WriteItem) {
        let Some(encoded) = &mut self.encoded else { return self.items.push(item) };
        if self.salts.is_empty() {
            self.salts.resize(SALT_BATCH, [0; 16]);
            self.shard.env.host.random.fill(self.salts.as_flattened_mut());
        }
        let salt = self.salts.pop().expect("salts were just drawn");
        encoded.add(self.collection.id, &item, salt);
    }

    /// Removes all items. Do not add others afterwards.
    pub fn clear(&mut self) {
        self.items.clear();
        self.encoded = None;
    }

    /// Completes the batch.
    pub fn finish(mut self) -> PreparedBatch {
        let prepared = match &mut self.encoded {
            Some(encoded) => {
                encoded.batch.shrink();
                PreparedItems { model: self.model, items: Vec::new(), actor: self.actor.clone() }
            }
            None => PreparedItems::prepare(
                self.shard,
                self.collection,
                &mut self.items,
                self.actor.clone(),
            ),
        };
        PreparedBatch { items: self.items, prepared, encoded: self.encoded, actor: self.actor }
    }
}

/// An encoded batch for a collection without schema and indexes. All records are the first revision
/// of their keys.
pub(super) struct EncodedBatch {
    batch: BatchBuilder,
    /// The locks of the keys.
    locks: Vec<u64>,
    /// The smallest key.
    smallest_key: Vec<u8>,
    /// Expected number of records.
    expected_records: usize,
}

impl EncodedBatch {
    fn new(collection: &OpenCollection, actor: &Actor, expected_records: usize) -> Self {
        // The permit is obtained when the batch is checked.
        let mut batch = BatchBuilder::new(WritePermit::read_only(), None).with_actor(actor.clone());
        batch.begin_part_for(collection);
        EncodedBatch {
            batch,
            locks: Vec::with_capacity(expected_records),
            smallest_key: Vec::new(),
            expected_records,
        }
    }

    fn add(&mut self, collection: CollectionId, item: &WriteItem, salt: [u8; 16]) {
        let key = item.key.as_bytes();
        if self.locks.is_empty() {
            let bytes = self.expected_records.saturating_mul(item.bytes());
            self.batch.reserve(self.expected_records, bytes.min(RESERVED_BYTES_MAX));
        }
        if self.locks.is_empty() || key < &self.smallest_key[..] {
            self.smallest_key.clear();
            self.smallest_key.extend_from_slice(key);
        }
        self.locks.push(key_lock(collection, key));
        self.batch.add_record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(key),
            revision: 1,
            prev_seq: None,
            schema: 0,
            actor: None,
            body: item.document.as_bytes(),
            salt,
        });
    }

    /// Restores the items.
    pub fn decode_items(&self) -> Vec<WriteItem> {
        let item = |(key, body): (&[u8], &[u8])| WriteItem {
            key: String::from_utf8_lossy(key).into_owned(),
            document: Document::from_trusted(Bytes::copy_from_slice(body)),
        };
        self.batch.contents().map(item).collect()
    }

    /// Whether the collection contains one of the keys.
    fn has_stored_key(&self, view: &CollectionView) -> Result<bool> {
        let tables = view.collection.tables.load();
        // Keys often grow, and then the smallest one is enough. The batch was encoded by another
        // thread, so reading all keys would take a cache miss for each.
        let is_less = |stored: &[u8]| stored < &self.smallest_key[..];
        let mut memtables = tables.memtables().iter().filter_map(|memtable| memtable.last_key());
        if tables.tables_last_key().is_none_or(is_less) && memtables.all(|last| is_less(&last)) {
            return Ok(false);
        }
        let keys: Vec<&[u8]> = self.batch.contents().map(|(key, _)| key).collect();
        let stored = tables.may_contain_each(&keys)?;
        for (key, _) in keys.iter().zip(stored).filter(|(_, stored)| *stored) {
            if view.collection.newest_revision(key, view.end_seq)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The encoded size.
    pub fn bytes(&self) -> usize {
        self.batch.bytes()
    }

    /// The number of records, which is 0 if all items were rejected.
    pub fn count(&self) -> usize {
        self.locks.len()
    }

    /// The batch for the committer, after [`try_admit`] has accepted it.
    pub fn into_proposal(self, permit: WritePermit) -> Result<Proposal> {
        let batch = self.batch.with_permit(permit);
        check_bytes(&batch)?;
        Ok(batch.finish())
    }
}

/// Locks the keys of one or more batches and looks for duplicates, without waiting for other
/// transactions. Each batch comes with the schema and indexes that existed when it was encoded.
/// Returns `None` if the items have to be checked one by one.
pub(super) fn try_admit<'v>(
    batches: &[(&EncodedBatch, &SchemaSnapshot)],
    shard: &Shard,
    locks: &LockManager,
    view: &'v CollectionView,
) -> Result<Option<(WritePermit, WriteGuards<'v>)>> {
    let collection = &view.collection;
    if batches.iter().any(|(batch, _)| batch.count() > BATCH_RECORDS_MAX) {
        return Ok(None);
    }
    let bytes = || batches.iter().map(|(batch, _)| batch.bytes() as u64).sum();
    throttle(shard, std::iter::once(&**collection), bytes)?;
    // The permit must be taken before the state is read (`shard/epoch.rs`).
    let permit = shard.write_permit()?;
    let count: usize = batches.iter().map(|(batch, _)| batch.count()).sum();
    let mut lock_ids = Vec::with_capacity(count);
    batches.iter().for_each(|(batch, _)| lock_ids.extend_from_slice(&batch.locks));
    let mut owner = locks.begin();
    if owner.lock_all(lock_ids, LockMode::Exclusive, locks.deadline_in_ms(0)).is_err() {
        return Ok(None);
    }
    let gate = collection.collection_lock.read();
    let is_fast_path = batches.iter().all(|(_, model)| model.is_current(collection))
        && !owner.may_hit_predicates(collection.id)
        && owner.held_count() == count;
    // The locks are held from here on, so the state of these keys cannot change.
    let state = shard.snapshot();
    let current_view = state.view_of(collection, &view.descriptor.name)?;
    if !is_fast_path {
        return Ok(None);
    }
    for (batch, _) in batches {
        // The record of a personal key can be archived.
        if local_only::attempt(|| batch.has_stored_key(current_view)).unwrap_or(Ok(true))? {
            return Ok(None);
        }
    }
    Ok(Some((permit, WriteGuards::new(gate, owner))))
}
