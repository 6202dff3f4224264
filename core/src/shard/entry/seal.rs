//! Seals: log entries that end blocks. One entry ends the blocks of many collections, so a thousand idle collections
//! cost one sync when their timers expire or the log must be freed.
//!
//! A seal repeats the newest header that its author knew, not always the previous one. A block is hashed in the
//! background while writers fill the next one. If each seal needed the previous header, every writer would wait for
//! the sealer. Replicas that differ are still detected, a block or two later.
//!
//! Encoding: `2, count u16`, then per seal `collection 16, first_seq u64, leaf_count u64, timestamp_us i64`,
//! and the last known header as `is_known u8, id u64, hash 32`.

use super::TAG_SEAL;
use super::reader::EntryReader;
use crate::collection::CollectionId;
use crate::disk::fields::{BinaryField, U16PrefixedVec};
use crate::error::Result;
use crate::proof::Hash;

/// The end of a block, which contains the leaves from `first_seq` on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockSeal {
    /// The collection that the block belongs to.
    pub collection: CollectionId,
    /// First leaf of the block.
    pub first_seq: u64,
    /// Number of leaves in the block, without the block header that follows them.
    pub leaf_count: u64,
    /// Time of the seal, in microseconds since the epoch.
    pub timestamp_us: i64,
    /// Id and hash of the newest block header that was known when the seal was logged. A replica whose own header
    /// differs has diverged and stops.
    pub last_known_header: Option<(u64, Hash)>,
}

impl BinaryField for BlockSeal {
    fn encode_to(&self, out: &mut Vec<u8>) {
        let (id, hash) = self.last_known_header.unwrap_or_default();
        (self.collection, self.first_seq, self.leaf_count, self.timestamp_us).encode_to(out);
        (self.last_known_header.is_some(), id, hash).encode_to(out);
    }

    fn decode_from(from: &mut &[u8]) -> Option<Self> {
        let (collection, first_seq, leaf_count, timestamp_us) = BinaryField::decode_from(from)?;
        let (is_known, id, hash): (bool, _, _) = BinaryField::decode_from(from)?;
        let last_known_header = is_known.then_some((id, hash));
        Some(BlockSeal { collection, first_seq, leaf_count, timestamp_us, last_known_header })
    }
}

/// Encodes a seal entry.
pub fn encode_seals(seals: &[BlockSeal]) -> Vec<u8> {
    let mut out = Vec::with_capacity(3 + seals.len() * 81);
    (TAG_SEAL, U16PrefixedVec(seals.to_vec())).encode_to(&mut out);
    out
}

/// Decodes a seal entry after its first byte.
pub(super) fn decode_seals(reader: &mut EntryReader<'_>) -> Result<Vec<BlockSeal>> {
    let U16PrefixedVec(seals) = reader.read_field()?;
    reader.expect_end()?;
    Ok(seals)
}
