//! The format of the entries of a replicated log. `consensus.rs` proposes and applies them.
//!
//! Format of an entry: [`ENTRY_HEADER`], and then `1, node u64` to open an epoch, or a batch. A batch is `2, epoch u64,
//! number u32, count u32`, followed by the entries of the shard. Each of them is `length u32, flags u8 (1 request, 2
//! transaction)`, the request id (36 bytes, if flagged), the transaction id (16 bytes, if flagged), and the payload.
//! All integers are little-endian.

use bytes::Bytes;

#[cfg(feature = "cluster")]
use crate::collection::CollectionId;
use crate::disk::fields::Field;
use crate::error::Result;
use crate::shard::commit::stage::StagedEntry;
use crate::shard::entry::idempotency::{IDEMPOTENCY_KEY_BYTES, IdempotencyKey};
#[cfg(feature = "cluster")]
use crate::shard::entry::orders_erasure;
use crate::shard::entry::{self, EntryReader, malformed};
use crate::wal::WalPosition;

/// The first bytes of every entry: the format version and the kind of the entry (`docs/internals/format/raft.md`). So
/// the log and the messages to other nodes contain an entry as it was proposed, and do not copy it.
pub const ENTRY_HEADER: [u8; 2] = [0x81, 1];

const TAG_OPEN: u8 = 1;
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
    pub number: u32,
    count: u32,
    /// The encoded batch, and the offset of its first entry.
    bytes: Bytes,
    entries_offset: usize,
}

/// One entry of the shard within a batch.
#[derive(Debug)]
pub(in crate::shard) struct ReplicatedEntry {
    pub request: Option<IdempotencyKey>,
    pub txn: Option<[u8; 16]>,
    pub payload: Bytes,
}

/// Encodes the entry that opens a write epoch for the node that joined the group with the number `node`.
pub(in crate::shard) fn encode_open_epoch(node: u64) -> Bytes {
    [&ENTRY_HEADER[..], &[TAG_OPEN], &node.to_le_bytes()].concat().into()
}

/// Encodes a batch with the given number in its epoch.
pub(in crate::shard) fn encode_batch(
    epoch: u64,
    number: u32,
    entries: &[ReplicatedEntry],
) -> Bytes {
    let bytes: usize = entries.iter().map(|entry| 64 + entry.payload.len()).sum();
    let mut out = Vec::with_capacity(64 + bytes);
    (ENTRY_HEADER, TAG_BATCH, epoch, number, entries.len() as u32).put(&mut out);
    entries.iter().for_each(|entry| entry.encode(&mut out));
    out.into()
}

impl ReplicatedCommand {
    pub fn decode(bytes: &Bytes) -> Result<Self> {
        let mut reader = EntryReader { bytes, offset: 0 };
        if reader.get::<[u8; 2]>()? != ENTRY_HEADER {
            return Err(malformed("not an entry of a replicated log"));
        }
        match reader.get()? {
            TAG_OPEN => {
                let node = reader.get()?;
                reader.expect_end()?;
                Ok(ReplicatedCommand::OpenEpoch(node))
            }
            TAG_BATCH => {
                let (epoch, number, count) = reader.get()?;
                let bytes = bytes.clone();
                let entries_offset = reader.offset;
                Ok(ReplicatedCommand::Batch(ReplicatedBatch {
                    epoch,
                    number,
                    count,
                    bytes,
                    entries_offset,
                }))
            }
            tag => Err(malformed(&format!("unknown kind {tag} of a replicated entry"))),
        }
    }
}

impl ReplicatedBatch {
    pub fn entries(&self) -> Result<Vec<ReplicatedEntry>> {
        let mut reader = EntryReader { bytes: &self.bytes, offset: self.entries_offset };
        let entries = (0..self.count).map(|_| ReplicatedEntry::decode(&mut reader, &self.bytes));
        let entries = entries.collect::<Result<_>>()?;
        reader.expect_end()?;
        Ok(entries)
    }
}

/// Returns the number of the shard's entries in an entry of the replicated log, or 0 if it is not a valid batch.
#[cfg(feature = "cluster")]
pub(crate) fn batch_length(entry: &Bytes) -> u32 {
    if let Ok(ReplicatedCommand::Batch(batch)) = ReplicatedCommand::decode(entry) {
        batch.count
    } else {
        0
    }
}

/// Whether an entry of the replicated log orders that documents are erased, as [`orders_erasure`] does for a single
/// database.
#[cfg(feature = "cluster")]
pub(crate) fn contains_erasure(entry: &Bytes, system: CollectionId) -> Result<bool> {
    let ReplicatedCommand::Batch(batch) = ReplicatedCommand::decode(entry)? else {
        return Ok(false);
    };
    for entry in batch.entries()? {
        if orders_erasure(&entry.payload, system)? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl ReplicatedEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        let flags = if self.request.is_some() { FLAG_REQUEST } else { 0 }
            | if self.txn.is_some() { FLAG_TXN } else { 0 };
        (self.payload.len() as u32, flags).put(out);
        if let Some(request) = &self.request {
            out.extend_from_slice(&request.encode());
        }
        if let Some(txn) = &self.txn {
            out.extend_from_slice(txn);
        }
        out.extend_from_slice(&self.payload);
    }

    /// Decodes one entry. The payload shares the memory of `bytes`.
    fn decode(reader: &mut EntryReader<'_>, bytes: &Bytes) -> Result<Self> {
        let (length, flags): (u32, u8) = reader.get()?;
        let request = match flags & FLAG_REQUEST {
            0 => None,
            _ => IdempotencyKey::decode(reader.take(IDEMPOTENCY_KEY_BYTES)?),
        };
        let txn = if flags & FLAG_TXN != 0 { Some(reader.get()?) } else { None };
        let start = reader.offset;
        reader.take(length as usize)?;
        Ok(ReplicatedEntry { request, txn, payload: bytes.slice(start..reader.offset) })
    }

    pub fn into_staged(self) -> Result<StagedEntry> {
        // The entry is already in the replicated log, so no position in an own log has to be synced.
        let log_end = WalPosition::default();
        Ok(StagedEntry::from_entry(entry::decode(self.payload, self.txn)?, self.request, log_end))
    }
}
