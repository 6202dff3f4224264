//! The format of the entries of a replicated log. `consensus.rs` proposes and applies them.
//!
//! Format of an entry: [`ENTRY_HEADER`], and then `1, join_nonce u64` to open an epoch, or a batch. A batch
//! is `2, epoch u64, number u32, count u32`, followed by the entries of the shard. Each of them is `length
//! u32, flags u8 (1 request, 2 transaction)`, the request id (36 bytes, if flagged), the transaction id (16
//! bytes, if flagged), and the payload. All integers are little-endian.

use bytes::Bytes;

#[cfg(feature = "cluster")]
use crate::collection::CollectionId;
use crate::disk::fields::BinaryField;
use crate::error::Result;
use crate::shard::commit::entry_staging::StagedEntry;
use crate::shard::entry::idempotency::{IDEMPOTENCY_KEY_BYTES, IdempotencyKey};
#[cfg(feature = "cluster")]
use crate::shard::entry::is_erasure_entry;
use crate::shard::entry::{self, EntryReader, malformed_entry_error};
use crate::wal::WalPosition;

/// The first bytes of every entry: the format version and the kind of the entry (`docs/internals/format/raft.md`). So
/// the log and the messages to other nodes contain an entry as it was proposed, and do not copy it.
pub const ENTRY_HEADER: [u8; 2] = [0x81, 1];

const TAG_OPEN_EPOCH: u8 = 1;
const TAG_BATCH: u8 = 2;
const FLAG_REQUEST: u8 = 1;
const FLAG_TXN: u8 = 2;

/// An entry of the replicated log.
#[derive(Debug)]
pub(in crate::shard) enum ReplicatedCommand {
    /// Opens a write epoch for the node that joined the group with this number.
    OpenEpoch(u64),
    Batch(ReplicatedBatch),
}

/// The entries of one group of work items. They are decoded only when they are needed, because the node that has
/// proposed them still has them in memory.
#[derive(Debug)]
pub(in crate::shard) struct ReplicatedBatch {
    pub epoch: u64,
    pub batch_number: u32,
    entry_count: u32,
    /// The encoded batch, and the offset of its first entry.
    bytes: Bytes,
    entries_offset: usize,
}

/// One entry of the shard within a batch.
#[derive(Debug)]
pub(in crate::shard) struct ReplicatedEntry {
    pub idempotency_key: Option<IdempotencyKey>,
    pub txn: Option<[u8; 16]>,
    pub payload: Bytes,
}

/// Encodes the entry that opens a write epoch for the node that joined the group with the number `join_nonce`.
pub(in crate::shard) fn encode_open_epoch(join_nonce: u64) -> Bytes {
    [&ENTRY_HEADER[..], &[TAG_OPEN_EPOCH], &join_nonce.to_le_bytes()].concat().into()
}

/// Encodes a batch with the given number in its epoch.
pub(in crate::shard) fn encode_batch(
    epoch: u64,
    batch_number: u32,
    entries: &[ReplicatedEntry],
) -> Bytes {
    let estimated_bytes: usize = entries.iter().map(|entry| 64 + entry.payload.len()).sum();
    let mut out = Vec::with_capacity(64 + estimated_bytes);
    (ENTRY_HEADER, TAG_BATCH, epoch, batch_number, entries.len() as u32).encode_to(&mut out);
    entries.iter().for_each(|entry| entry.encode(&mut out));
    out.into()
}

impl ReplicatedCommand {
    pub fn decode(bytes: &Bytes) -> Result<Self> {
        let mut reader = EntryReader { bytes, offset: 0 };
        if reader.read_field::<[u8; 2]>()? != ENTRY_HEADER {
            return Err(malformed_entry_error("not an entry of a replicated log"));
        }
        match reader.read_field()? {
            TAG_OPEN_EPOCH => {
                let join_nonce = reader.read_field()?;
                reader.expect_end()?;
                Ok(ReplicatedCommand::OpenEpoch(join_nonce))
            }
            TAG_BATCH => {
                let (epoch, batch_number, entry_count) = reader.read_field()?;
                let bytes = bytes.clone();
                let entries_offset = reader.offset;
                Ok(ReplicatedCommand::Batch(ReplicatedBatch {
                    epoch,
                    batch_number,
                    entry_count,
                    bytes,
                    entries_offset,
                }))
            }
            tag => Err(malformed_entry_error(&format!("unknown kind {tag} of a replicated entry"))),
        }
    }
}

impl ReplicatedBatch {
    pub fn entries(&self) -> Result<Vec<ReplicatedEntry>> {
        let mut reader = EntryReader { bytes: &self.bytes, offset: self.entries_offset };
        let entries =
            (0..self.entry_count).map(|_| ReplicatedEntry::decode(&mut reader, &self.bytes));
        let entries = entries.collect::<Result<_>>()?;
        reader.expect_end()?;
        Ok(entries)
    }
}

/// Returns the number of the shard's entries in an entry of the replicated log, or 0 if it is not a valid batch.
#[cfg(feature = "cluster")]
pub(crate) fn batch_entry_count(entry: &Bytes) -> u32 {
    if let Ok(ReplicatedCommand::Batch(batch)) = ReplicatedCommand::decode(entry) {
        batch.entry_count
    } else {
        0
    }
}

/// Whether an entry of the replicated log orders that documents are erased, as [`is_erasure_entry`] does for a single
/// database.
#[cfg(feature = "cluster")]
pub(crate) fn contains_erasure(entry: &Bytes, system_id: CollectionId) -> Result<bool> {
    let ReplicatedCommand::Batch(batch) = ReplicatedCommand::decode(entry)? else {
        return Ok(false);
    };
    for entry in batch.entries()? {
        if is_erasure_entry(&entry.payload, system_id)? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl ReplicatedEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        let flags = if self.idempotency_key.is_some() { FLAG_REQUEST } else { 0 }
            | if self.txn.is_some() { FLAG_TXN } else { 0 };
        (self.payload.len() as u32, flags).encode_to(out);
        if let Some(idempotency_key) = &self.idempotency_key {
            out.extend_from_slice(&idempotency_key.encode());
        }
        if let Some(txn) = &self.txn {
            out.extend_from_slice(txn);
        }
        out.extend_from_slice(&self.payload);
    }

    /// Decodes one entry. The payload shares the memory of `bytes`.
    fn decode(reader: &mut EntryReader<'_>, bytes: &Bytes) -> Result<Self> {
        let (length, flags): (u32, u8) = reader.read_field()?;
        let idempotency_key = match flags & FLAG_REQUEST {
            0 => None,
            _ => IdempotencyKey::decode(reader.read_bytes(IDEMPOTENCY_KEY_BYTES)?),
        };
        let txn = if flags & FLAG_TXN != 0 { Some(reader.read_field()?) } else { None };
        let start = reader.offset;
        reader.read_bytes(length as usize)?;
        Ok(ReplicatedEntry { idempotency_key, txn, payload: bytes.slice(start..reader.offset) })
    }

    pub fn into_staged(self) -> Result<StagedEntry> {
        // The entry is already in the replicated log, so no position in an own log has to be synced.
        let log_end = WalPosition::default();
        Ok(StagedEntry::from_entry(
            entry::decode(self.payload, self.txn)?,
            self.idempotency_key,
            log_end,
        ))
    }
}
