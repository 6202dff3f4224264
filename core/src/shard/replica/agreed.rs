//! The format of the entries of a replicated log. `agreement.rs` proposes and applies them.
//!
//! Format of an entry: [`ENTRY_HEAD`], and then `1, node u64` to open an epoch, or a batch. A batch is `2, epoch u64,
//! number u32, count u32`, followed by the entries of the shard. Each of them is `length u32, flags u8 (1 request, 2
//! transaction)`, the request id (36 bytes, if flagged), the transaction id (16 bytes, if flagged), and the payload.
//! All integers are little-endian.

use bytes::Bytes;

#[cfg(feature = "cluster")]
use crate::collection::CollectionId;
use crate::disk::fields::Field;
use crate::error::Result;
use crate::shard::commit::stage::Staged;
#[cfg(feature = "cluster")]
use crate::shard::entry::orders_erasure;
use crate::shard::entry::requests::{MARK_BYTES, Mark};
use crate::shard::entry::{self, Reader, malformed};
use crate::wal::Position;

/// The first bytes of every entry: the format version and the kind of the entry (`docs/internals/format/raft.md`). So
/// the log and the messages to other nodes contain an entry as it was proposed, and do not copy it.
pub const ENTRY_HEAD: [u8; 2] = [0x81, 1];

const TAG_OPEN: u8 = 1;
const TAG_BATCH: u8 = 2;
const FLAG_REQUEST: u8 = 1;
const FLAG_TXN: u8 = 2;

/// An entry of the replicated log.
#[derive(Debug)]
pub(in crate::shard) enum Agreed {
    /// Opens a write epoch for the node that joined the group with this number.
    Open(u64),
    Batch(AgreedBatch),
}

/// The entries of one group of work items. They are decoded only when they are needed, because the node that has
/// proposed them still has them in memory.
#[derive(Debug)]
pub(in crate::shard) struct AgreedBatch {
    pub epoch: u64,
    pub number: u32,
    count: u32,
    /// The encoded batch, and the offset of its first entry.
    bytes: Bytes,
    first: usize,
}

/// One entry of the shard within a batch.
#[derive(Debug)]
pub(in crate::shard) struct AgreedEntry {
    pub request: Option<Mark>,
    pub txn: Option<[u8; 16]>,
    pub payload: Bytes,
}

/// Encodes the entry that opens a write epoch for the node that joined the group with the number `node`.
pub(in crate::shard) fn encode_opening(node: u64) -> Bytes {
    [&ENTRY_HEAD[..], &[TAG_OPEN], &node.to_le_bytes()].concat().into()
}

/// Encodes a batch with the given number in its epoch.
pub(in crate::shard) fn encode_batch(epoch: u64, number: u32, entries: &[AgreedEntry]) -> Bytes {
    let bytes: usize = entries.iter().map(|entry| 64 + entry.payload.len()).sum();
    let mut out = Vec::with_capacity(64 + bytes);
    (ENTRY_HEAD, TAG_BATCH, epoch, number, entries.len() as u32).put(&mut out);
    entries.iter().for_each(|entry| entry.encode(&mut out));
    out.into()
}

impl Agreed {
    pub fn decode(bytes: &Bytes) -> Result<Self> {
        let mut reader = Reader { bytes, at: 0 };
        if reader.get::<[u8; 2]>()? != ENTRY_HEAD {
            return Err(malformed("not an entry of a replicated log"));
        }
        match reader.get()? {
            TAG_OPEN => {
                let node = reader.get()?;
                reader.end()?;
                Ok(Agreed::Open(node))
            }
            TAG_BATCH => {
                let (epoch, number, count) = reader.get()?;
                let bytes = bytes.clone();
                let first = reader.at;
                Ok(Agreed::Batch(AgreedBatch { epoch, number, count, bytes, first }))
            }
            tag => Err(malformed(&format!("unknown kind {tag} of a replicated entry"))),
        }
    }
}

impl AgreedBatch {
    pub fn entries(&self) -> Result<Vec<AgreedEntry>> {
        let mut reader = Reader { bytes: &self.bytes, at: self.first };
        let entries = (0..self.count).map(|_| AgreedEntry::decode(&mut reader, &self.bytes));
        let entries = entries.collect::<Result<_>>()?;
        reader.end()?;
        Ok(entries)
    }
}

/// Returns the number of the shard's entries in an entry of the replicated log, or 0 if it is not a valid batch.
#[cfg(feature = "cluster")]
pub(crate) fn batch_length(entry: &Bytes) -> u32 {
    if let Ok(Agreed::Batch(batch)) = Agreed::decode(entry) { batch.count } else { 0 }
}

/// Whether an entry of the replicated log orders that documents are erased, as [`orders_erasure`] does for a single
/// database.
#[cfg(feature = "cluster")]
pub(crate) fn agrees_to_erase(entry: &Bytes, system: CollectionId) -> Result<bool> {
    let Agreed::Batch(batch) = Agreed::decode(entry)? else { return Ok(false) };
    for entry in batch.entries()? {
        if orders_erasure(&entry.payload, system)? {
            return Ok(true);
        }
    }
    Ok(false)
}

impl AgreedEntry {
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
    fn decode(reader: &mut Reader<'_>, bytes: &Bytes) -> Result<Self> {
        let (length, flags): (u32, u8) = reader.get()?;
        let request = match flags & FLAG_REQUEST {
            0 => None,
            _ => Mark::decode(reader.take(MARK_BYTES)?),
        };
        let txn = if flags & FLAG_TXN != 0 { Some(reader.get()?) } else { None };
        let start = reader.at;
        reader.take(length as usize)?;
        Ok(AgreedEntry { request, txn, payload: bytes.slice(start..reader.at) })
    }

    pub fn staged(self) -> Result<Staged> {
        // The entry is already in the replicated log, so no position in an own log has to be synced.
        let log_end = Position::default();
        Ok(Staged::of(entry::decode(self.payload, self.txn)?, self.request, log_end))
    }
}
