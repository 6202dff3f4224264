//! The encoder of a batch. It appends records to the payload of the batch and notes their positions.
//! A *part* has the records of one collection, and a *slot* is the position of one record in the payload.

use std::sync::Arc;

use super::batch::BatchPart;
use super::proposal::Proposal;
use super::record::{NewRecord, RECORD_HEADER_BYTES};
use super::{TAG_BATCH, TAG_ERASURE_BATCH};
use crate::collection::CollectionId;
use crate::proof::{Hash, LeafKind};
use crate::shard::epoch::EpochWritePermit;
use crate::shard::open_collection::OpenCollection;
use crate::shard::secondary_index::RecordKeys;

/// Bytes before the first part.
pub(super) const BATCH_HEADER_BYTES: usize = 11;

/// The authenticated principal that writes. `None` if clients are not authenticated.
pub type Actor = Option<Arc<str>>;

/// Builds a batch. It encodes the records on the writer's thread, so that the committer only has to fill in sequence
/// numbers and time.
#[derive(Debug)]
pub struct BatchBuilder {
    permit: EpochWritePermit,
    payload: Vec<u8>,
    parts: Vec<BatchPart>,
    txn_id: Option<[u8; 16]>,
    actor: Actor,
    /// Whether the part begun last belongs to a collection with personal keys.
    has_personal_keys: bool,
}

impl BatchBuilder {
    /// Creates an empty batch. The caller must have obtained `permit` before it read the state that the records depend
    /// on.
    pub fn new(permit: EpochWritePermit, txn: Option<[u8; 16]>) -> Self {
        let mut payload = Vec::with_capacity(512);
        payload.resize(BATCH_HEADER_BYTES, 0);
        payload[0] = TAG_BATCH;
        let parts = Vec::with_capacity(1);
        BatchBuilder { permit, payload, parts, txn_id: txn, actor: None, has_personal_keys: false }
    }

    /// Sets the principal that the records name as their writer.
    pub fn with_actor(self, actor: Actor) -> Self {
        BatchBuilder { actor, ..self }
    }

    /// Begins the records of `collection`. Call this at most once per collection.
    pub fn begin_collection_records(&mut self, collection: &OpenCollection) {
        self.begin_collection_part(collection.id);
        self.has_personal_keys = collection.has_personal_keys;
    }

    /// Begins the leaves of `collection`. If it has personal keys, the leaves must not have one: use
    /// [`BatchBuilder::begin_collection_records`] for records.
    pub fn begin_collection_part(&mut self, collection: CollectionId) {
        self.has_personal_keys = false;
        let header_offset = self.payload.len();
        self.payload.extend_from_slice(&collection.0);
        self.payload.extend_from_slice(&[0; 12]);
        let slots = Vec::new();
        let index_keys = Vec::new();
        self.parts.push(BatchPart {
            collection,
            first_seq: 0,
            record_slots: slots,
            index_keys,
            header_offset,
        });
    }

    /// Reserves memory for `record_count` records with `bytes` bytes of keys and bodies, in the part begun last.
    pub fn reserve(&mut self, record_count: usize, bytes: usize) {
        self.payload.reserve(bytes + record_count * RECORD_HEADER_BYTES);
        self.parts.last_mut().expect("a part was begun").record_slots.reserve_exact(record_count);
    }

    /// Adds a record to the part begun last.
    pub fn add_record(&mut self, record: &NewRecord<'_>) {
        if record.kind == LeafKind::Erasure {
            self.payload[0] = TAG_ERASURE_BATCH;
        }
        let slot = record.encode(self.actor.as_deref(), self.has_personal_keys, &mut self.payload);
        self.parts.last_mut().expect("a part was begun").record_slots.push(slot);
    }

    /// Adds a record whose body contains its key, regardless of the setting of the part.
    pub(in crate::shard) fn add_with_key_in_body(&mut self, record: &NewRecord<'_>) {
        let slot = record.encode(self.actor.as_deref(), true, &mut self.payload);
        self.parts.last_mut().expect("a part was begun").record_slots.push(slot);
    }

    /// Adds a record of which only the commitment is left. Its body must have the length of the erased one.
    pub(in crate::shard) fn add_erased_record(
        &mut self,
        record: &NewRecord<'_>,
        commitment: &Hash,
    ) {
        let slot = record.encode_erased(commitment, &mut self.payload);
        self.parts.last_mut().expect("a part was begun").record_slots.push(slot);
    }

    /// Attaches the index keys of the record added last, so that they need not be computed again when it is applied.
    pub fn set_index_keys(&mut self, keys: RecordKeys) {
        let part = self.parts.last_mut().expect("a part was begun");
        let last_slot_index = part.record_slots.len().checked_sub(1).expect("a record was added");
        part.index_keys.resize(last_slot_index, None);
        part.index_keys.push(Some(keys));
    }

    /// Sets the permit. The caller must have obtained it before it read the state that the records depend on.
    pub fn with_permit(self, permit: EpochWritePermit) -> Self {
        BatchBuilder { permit, ..self }
    }

    /// Returns the key and the document of each record, in the order in which they were added.
    pub fn keys_and_documents(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let slots = self.parts.iter().flat_map(|part| &part.record_slots);
        slots.map(move |slot| {
            (slot.key(&self.payload).unwrap_or_default(), slot.document(&self.payload))
        })
    }

    /// Frees the memory that was reserved for further records, if it is more than a quarter.
    pub fn shrink(&mut self) {
        if self.payload.len() < self.payload.capacity() / 4 * 3 {
            self.payload.shrink_to_fit();
        }
        for part in &mut self.parts {
            if part.record_slots.len() < part.record_slots.capacity() / 4 * 3 {
                part.record_slots.shrink_to_fit();
            }
        }
    }

    /// Returns the number of bytes encoded so far.
    pub fn size_bytes(&self) -> usize {
        self.payload.len()
    }

    /// Returns the number of records added so far.
    pub fn record_count(&self) -> usize {
        self.parts.iter().map(|part| part.record_slots.len()).sum()
    }

    /// Returns the batch, without sequence numbers and time.
    pub fn finish(self) -> Proposal {
        let BatchBuilder { permit, payload, parts, txn_id: txn, .. } = self;
        Proposal::new(permit, payload, parts, txn)
    }
}
