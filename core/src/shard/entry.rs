//! Log entries of a shard and their encoding.
//!
//! Duplicates, timestamps, salts and seals are decided before an entry is logged. So applying an entry makes no
//! decisions, never rejects the entry, and creates the same leaves on every replica.
//!
//! All integers are little-endian. The first byte is the kind of the entry:
//! - 1, batch: see `shard/entry/batch.rs`.
//! - 2, seals: see `shard/entry/seal.rs`.
//! - 3 to 6, two-phase commit: see `shard/prepared/step.rs`. Kind 3 contains a batch whose time and sequence numbers are
//!   zero.
//! - 7, signed checkpoints: see `shard/entry/signed.rs`.
//! - 8, a batch with an erasure: the same as kind 1. Versions that do not know erasures refuse it.
//! - 9, results of requests that move here with a collection: see `RequestResults` in `idempotency.rs`.

mod batch;
mod batch_builder;
pub mod idempotency;
mod proposal;
mod reader;
mod record;
mod seal;
pub mod signed;

use bytes::Bytes;

use crate::collection::{CollectionDescriptor, CollectionId};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::shard::entry::idempotency::RequestResults;
use crate::shard::entry::signed::TreeHead;
use crate::shard::prepared;
use crate::shard::prepared::TwoPhaseStep;

pub use batch::{BatchPart, WriteBatch};
pub(in crate::shard) use batch::{decode_batch, first_collection};
pub use batch_builder::{Actor, BatchBuilder};
pub use proposal::Proposal;
pub(in crate::shard) use reader::{EntryReader, malformed_entry_error};
pub use record::{NewRecord, RecordLocation, relative_seq_placeholder};
pub use seal::{BlockSeal, encode_seals};

const TAG_BATCH: u8 = 1;
const TAG_SEAL: u8 = 2;
/// Kinds 3 to 6 are defined in `shard/prepared/step.rs`.
pub(in crate::shard) const TAG_SIGNING_ENTRY: u8 = 7;
const TAG_ERASURE_BATCH: u8 = 8;
pub(in crate::shard) const TAG_REQUEST_RESULTS: u8 = 9;

/// A log entry.
#[derive(Debug)]
pub enum LogEntry {
    /// Records of one operation or transaction, in one or more collections.
    Batch(WriteBatch),
    /// Ends of blocks.
    Seals(Vec<BlockSeal>),
    /// A step of two-phase commit.
    TwoPhase(TwoPhaseStep),
    /// Checkpoints that are about to be signed.
    Checkpoints(Vec<(CollectionId, TreeHead)>),
    /// Stored results of requests that another group has executed.
    RequestResults(RequestResults),
}

/// Whether an entry orders that records are erased.
pub(in crate::shard) fn is_erasure_batch(payload: &[u8]) -> bool {
    payload.first() == Some(&TAG_ERASURE_BATCH)
}

/// Returns the version of the log that a reader must know to apply this entry.
pub(in crate::shard) fn required_log_version(payload: &[u8]) -> u8 {
    if is_erasure_batch(payload) { 2 } else { 1 }
}

/// Returns an entry with only the records, seals or checkpoints of one reserved collection. Returns `None` if it has
/// none.
pub(in crate::shard) fn extract_collection_entry(
    payload: &Bytes,
    id: CollectionId,
) -> Result<Option<Bytes>> {
    let mut reader = EntryReader { bytes: payload, offset: 0 };
    Ok(match reader.read_field()? {
        TAG_BATCH | TAG_ERASURE_BATCH => batch::extract_part(payload, id)?,
        TAG_SEAL => {
            let mut seals = seal::decode_seals(&mut reader)?;
            seals.retain(|seal| seal.collection == id);
            (!seals.is_empty()).then(|| encode_seals(&seals).into())
        }
        TAG_SIGNING_ENTRY => {
            let mut checkpoints = signed::decode_signing_entry(&mut reader)?;
            checkpoints.retain(|(collection, _)| *collection == id);
            (!checkpoints.is_empty()).then(|| signed::encode_signing_entry(&checkpoints).into())
        }
        // Reserved collections neither move nor take part in transactions.
        tag if tag == TAG_REQUEST_RESULTS || prepared::is_two_phase_tag(tag) => None,
        tag => return Err(malformed_entry_error(&format!("unknown entry kind {tag}"))),
    })
}

/// Decodes the payload of a log frame. `txn` is the transaction id in the frame.
pub fn decode(payload: Bytes, txn: Option<[u8; 16]>) -> Result<LogEntry> {
    let mut reader = EntryReader { bytes: &payload, offset: 0 };
    let entry = match reader.read_field()? {
        TAG_BATCH | TAG_ERASURE_BATCH => LogEntry::Batch(decode_batch(payload.clone(), txn)?),
        TAG_SEAL => LogEntry::Seals(seal::decode_seals(&mut reader)?),
        TAG_SIGNING_ENTRY => LogEntry::Checkpoints(signed::decode_signing_entry(&mut reader)?),
        TAG_REQUEST_RESULTS => LogEntry::RequestResults(reader.read_field()?),
        tag if prepared::is_two_phase_tag(tag) => {
            LogEntry::TwoPhase(TwoPhaseStep::decode(payload.clone())?)
        }
        tag => return Err(malformed_entry_error(&format!("unknown entry kind {tag}"))),
    };
    Ok(entry)
}

pub(in crate::shard) fn unknown_collection_error(id: CollectionId) -> Error {
    Error::new(Code::Corrupt, format!("a log entry refers to unknown collection {id}"))
}

/// Whether a log entry orders that documents are erased. Earlier entries may contain these documents.
pub(crate) fn is_erasure_entry(payload: &Bytes, system_id: CollectionId) -> Result<bool> {
    if is_erasure_batch(payload) {
        return Ok(true);
    }
    // Other entries are not decoded, because the log has many of them.
    if first_collection(payload) != Some(system_id) {
        return Ok(false);
    }
    let batch = decode_batch(payload.clone(), None)?;
    let records = batch.parts.iter().filter(|part| part.collection == system_id);
    for slot in records.flat_map(|part| &part.record_slots) {
        if slot.key(payload).is_some_and(CollectionDescriptor::is_key) {
            let body = Document::from_canonical(slot.document_bytes(payload))?;
            if CollectionDescriptor::from_document(&body)?.status.is_data_deleted() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
