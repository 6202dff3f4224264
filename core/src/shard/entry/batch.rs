//! A batch: the records of one operation or transaction, in one or more collections.
//!
//! Encoding: `1 (8 if it has an erasure), time_us i64, parts u16`, then per part `collection 16, first_seq u64, count
//! u32` and its records. See `record.rs` for the encoding of a record.

use bytes::Bytes;

use super::batch_builder::BATCH_HEADER_BYTES;
use super::reader::{EntryReader, malformed_entry_error};
use super::record::{RecordLocation, decode_record_location};
use super::{TAG_BATCH, TAG_ERASURE_BATCH};
use crate::collection::CollectionId;
use crate::disk::fields::BinaryField;
use crate::error::Result;
use crate::shard::secondary_index::RecordKeys;

/// Records committed together.
#[derive(Clone, Debug)]
pub struct WriteBatch {
    /// Commit time of all records, in microseconds since the epoch.
    pub time_us: i64,
    /// Transaction id, if the caller opened a transaction.
    pub txn: Option<[u8; 16]>,
    /// The records, grouped by collection.
    pub parts: Vec<BatchPart>,
    /// The encoded entry. The slots contain offsets into it.
    pub payload: Bytes,
}

/// The records of one collection in a batch, in sequence order.
#[derive(Clone, Debug)]
pub struct BatchPart {
    /// The collection.
    pub collection: CollectionId,
    /// Sequence number of the first record.
    pub first_seq: u64,
    /// The records.
    pub record_slots: Vec<RecordLocation>,
    /// The keys of the records in the indexes of the collection, if they were computed already. They are not logged.
    /// The list can be shorter than `record_slots`.
    pub index_keys: Vec<Option<RecordKeys>>,
    /// Offset of this part's header in the payload.
    pub(super) header_offset: usize,
}

/// Returns the collection of the first part of a batch without decoding the batch. Returns `None` for other entries.
pub(in crate::shard) fn first_collection(payload: &[u8]) -> Option<CollectionId> {
    let id = payload.get(BATCH_HEADER_BYTES..BATCH_HEADER_BYTES + 16)?;
    (payload[0] == TAG_BATCH).then(|| CollectionId(id.try_into().expect("sixteen bytes")))
}

/// Decodes a batch. It may be one that was staged by a Prepare.
pub(in crate::shard) fn decode_batch(payload: Bytes, txn: Option<[u8; 16]>) -> Result<WriteBatch> {
    let mut reader = EntryReader { bytes: &payload, offset: 0 };
    if !matches!(reader.read_field()?, TAG_BATCH | TAG_ERASURE_BATCH) {
        return Err(malformed_entry_error("expected a batch"));
    }
    let (time_us, count): (_, u16) = reader.read_field()?;
    let parts = (0..count).map(|_| decode_part(&mut reader)).collect::<Result<Vec<_>>>()?;
    reader.expect_end()?;
    Ok(WriteBatch { time_us, txn, parts, payload: payload.clone() })
}

/// Returns a batch with only the part of the collection `id`, which must have no erasures. Returns `None` without such
/// a part.
pub(super) fn extract_part(payload: &Bytes, id: CollectionId) -> Result<Option<Bytes>> {
    let mut reader = EntryReader { bytes: payload, offset: 0 };
    let (_tag, time_us, count): (u8, i64, u16) = reader.read_field()?;
    // Most batches have one part, and need not be decoded.
    if count == 1 {
        return Ok((reader.read_field::<CollectionId>()? == id).then(|| payload.clone()));
    }
    let parts = decode_batch(payload.clone(), None)?.parts;
    let Some(part_index) = parts.iter().position(|part| part.collection == id) else {
        return Ok(None);
    };
    let end = parts.get(part_index + 1).map_or(payload.len(), |next| next.header_offset);
    let mut out = Vec::new();
    (TAG_BATCH, time_us, 1_u16).encode_to(&mut out);
    out.extend_from_slice(&payload[parts[part_index].header_offset..end]);
    Ok(Some(out.into()))
}

fn decode_part(reader: &mut EntryReader<'_>) -> Result<BatchPart> {
    let header_offset = reader.offset;
    let (collection, first_seq, count): (_, _, u32) = reader.read_field()?;
    let record_locations =
        (0..count).map(|_| decode_record_location(reader)).collect::<Result<Vec<_>>>()?;
    Ok(BatchPart {
        collection,
        first_seq,
        record_slots: record_locations,
        index_keys: Vec::new(),
        header_offset,
    })
}
