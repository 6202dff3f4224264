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
use crate::host::archive_bypass;
use crate::limits::BATCH_RECORDS_MAX;
use crate::proof::LeafKind;
use crate::shard::Shard;
use crate::shard::commit::throttle::throttle;
use crate::shard::entry::{Actor, BatchBuilder, NewRecord, Proposal};
use crate::shard::epoch::EpochWritePermit;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;
use crate::transaction::bulk_insert::{PreparedBatch, check_batch_size};
use crate::transaction::locks::{LockManager, LockMode, lock_id_for_key};
use crate::transaction::write_admission::WriteGuards;
use crate::transaction::write_preparation::{PreparedItems, SchemaSnapshot, WriteItem};

/// Number of salts drawn at once.
const SALTS_PER_DRAW: usize = 256;
/// Memory that is reserved for a batch after its first item, whose size the others may have.
const RESERVED_BYTES_MAX: usize = 1 << 20;

/// A batch whose items are added one by one.
pub struct BulkEncoder<'a> {
    shard: &'a Shard,
    collection: &'a OpenCollection,
    /// The authenticated principal.
    actor: Actor,
    schema_snapshot: SchemaSnapshot,
    /// The added items, unless they are encoded.
    items: Vec<WriteItem>,
    encoded: Option<EncodedBatch>,
    /// Salts for the next records.
    salts: Vec<[u8; 16]>,
}

impl<'a> BulkEncoder<'a> {
    /// Begins a batch of about `expected_records` records.
    pub fn new(
        shard: &'a Shard,
        collection: &'a OpenCollection,
        actor: Actor,
        expected_records: usize,
    ) -> Self {
        let schema_snapshot = SchemaSnapshot::load(collection);
        let encoded = schema_snapshot
            .is_empty()
            .then(|| EncodedBatch::new(collection, &actor, expected_records));
        BulkEncoder {
            shard,
            collection,
            actor,
            schema_snapshot,
            items: Vec::new(),
            encoded,
            salts: Vec::new(),
        }
    }

    /// Adds an item.
    pub fn add(&mut self, item: WriteItem) {
        let Some(encoded) = &mut self.encoded else { return self.items.push(item) };
        if self.salts.is_empty() {
            self.salts.resize(SALTS_PER_DRAW, [0; 16]);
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
                PreparedItems {
                    schema_snapshot: self.schema_snapshot,
                    items: Vec::new(),
                    actor: self.actor.clone(),
                }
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
    lock_ids: Vec<u64>,
    /// The smallest key.
    smallest_key: Vec<u8>,
    /// Expected number of records.
    expected_records: usize,
}

impl EncodedBatch {
    fn new(collection: &OpenCollection, actor: &Actor, expected_records: usize) -> Self {
        // The permit is obtained when the batch is checked.
        let mut batch =
            BatchBuilder::new(EpochWritePermit::read_only(), None).with_actor(actor.clone());
        batch.begin_collection_records(collection);
        EncodedBatch {
            batch,
            lock_ids: Vec::with_capacity(expected_records),
            smallest_key: Vec::new(),
            expected_records,
        }
    }

    fn add(&mut self, collection: CollectionId, item: &WriteItem, salt: [u8; 16]) {
        let key = item.key.as_bytes();
        if self.lock_ids.is_empty() {
            let bytes = self.expected_records.saturating_mul(item.size_bytes());
            self.batch.reserve(self.expected_records, bytes.min(RESERVED_BYTES_MAX));
        }
        if self.lock_ids.is_empty() || key < &self.smallest_key[..] {
            self.smallest_key.clear();
            self.smallest_key.extend_from_slice(key);
        }
        self.lock_ids.push(lock_id_for_key(collection, key));
        self.batch.add_record(&NewRecord {
            kind: LeafKind::Record,
            key: Some(key),
            revision: 1,
            prev_seq: None,
            schema_version: 0,
            actor: None,
            body: item.document.as_bytes(),
            salt,
        });
    }

    /// Restores the items.
    pub fn decode_items(&self) -> Vec<WriteItem> {
        let to_item = |(key, body): (&[u8], &[u8])| WriteItem {
            key: String::from_utf8_lossy(key).into_owned(),
            document: Document::from_trusted(Bytes::copy_from_slice(body)),
        };
        self.batch.keys_and_documents().map(to_item).collect()
    }

    /// Whether the collection contains one of the keys.
    fn has_stored_key(&self, view: &CollectionView) -> Result<bool> {
        let tables = view.collection.tables.load();
        // Keys often grow, and then the smallest one is enough. The batch was encoded by another
        // thread, so reading all keys would take a cache miss for each.
        let is_below_batch = |stored: &[u8]| stored < &self.smallest_key[..];
        let mut memtable_last_keys =
            tables.memtables().iter().filter_map(|memtable| memtable.last_key());
        if tables.max_table_key().is_none_or(is_below_batch)
            && memtable_last_keys.all(|last| is_below_batch(&last))
        {
            return Ok(false);
        }
        let keys: Vec<&[u8]> = self.batch.keys_and_documents().map(|(key, _)| key).collect();
        let may_be_stored = tables.may_contain_each(&keys)?;
        for (key, _) in keys.iter().zip(may_be_stored).filter(|(_, may_be_stored)| *may_be_stored) {
            if view.collection.newest_revision(key, view.end_seq)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The encoded size.
    pub fn size_bytes(&self) -> usize {
        self.batch.size_bytes()
    }

    /// The number of records, which is 0 if all items were rejected.
    pub fn record_count(&self) -> usize {
        self.lock_ids.len()
    }

    /// The batch for the committer, after [`try_admit`] has accepted it.
    pub fn into_proposal(self, permit: EpochWritePermit) -> Result<Proposal> {
        let batch = self.batch.with_permit(permit);
        check_batch_size(&batch)?;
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
) -> Result<Option<(EpochWritePermit, WriteGuards<'v>)>> {
    let collection = &view.collection;
    if batches.iter().any(|(batch, _)| batch.record_count() > BATCH_RECORDS_MAX) {
        return Ok(None);
    }
    let bytes = || batches.iter().map(|(batch, _)| batch.size_bytes() as u64).sum();
    throttle(shard, std::iter::once(&**collection), bytes)?;
    // The permit must be taken before the state is read (`shard/epoch.rs`).
    let permit = shard.write_permit()?;
    let record_count: usize = batches.iter().map(|(batch, _)| batch.record_count()).sum();
    let mut lock_ids = Vec::with_capacity(record_count);
    batches.iter().for_each(|(batch, _)| lock_ids.extend_from_slice(&batch.lock_ids));
    let mut lock_owner = locks.new_owner();
    if lock_owner.lock_all(lock_ids, LockMode::Exclusive, locks.deadline_in_ms(0)).is_err() {
        return Ok(None);
    }
    let collection_guard = collection.collection_lock.read();
    let is_fast_path =
        batches.iter().all(|(_, schema_snapshot)| schema_snapshot.is_current(collection))
            && !lock_owner.may_conflict_with_predicates(collection.id)
            && lock_owner.held_lock_count() == record_count;
    // The locks are held from here on, so the state of these keys cannot change.
    let state = shard.snapshot();
    let current_view = state.live_view_of(collection, &view.descriptor.name)?;
    if !is_fast_path {
        return Ok(None);
    }
    for (batch, _) in batches {
        // The record of a personal key can be archived.
        if archive_bypass::try_without_archive(|| batch.has_stored_key(current_view))
            .unwrap_or(Ok(true))?
        {
            return Ok(None);
        }
    }
    Ok(Some((permit, WriteGuards::new(collection_guard, lock_owner))))
}
