//! Signed checkpoints in the log. Before a checkpoint is signed, its size and root are logged and synced. So no crash,
//! restart or other replica can lead to a second signature for a smaller tree, or for another root with the same size.
//! Restart points contain the last signed checkpoint of each collection.
//!
//! Entry: `7, count u16`, then per checkpoint `collection 16, size u64, root 32`, little-endian.

use std::fmt::Debug;

use crate::collection::CollectionId;
use crate::disk::fields::{BinaryField, U16PrefixedVec, impl_binary_field};
use crate::error::Result;
use crate::proof::Hash;
use crate::shard::entry::{EntryReader, TAG_SIGNING_ENTRY};

/// The size and the root of a Merkle log, which a checkpoint signs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TreeHead {
    /// Number of leaves.
    pub size: u64,
    /// Merkle root over these leaves.
    pub root: Hash,
}
impl_binary_field!(TreeHead { size, root });

/// Maximum number of checkpoints in one entry. The entry stores their number in 16 bits.
pub const HEADS_PER_ENTRY_MAX: usize = 10_000;

/// Encodes an entry.
pub fn encode_signing_entry(tree_heads: &[(CollectionId, TreeHead)]) -> Vec<u8> {
    let mut out = Vec::with_capacity(3 + tree_heads.len() * 56);
    (TAG_SIGNING_ENTRY, U16PrefixedVec(tree_heads.to_vec())).encode_to(&mut out);
    out
}

/// Decodes an entry after its first byte.
pub(in crate::shard) fn decode_signing_entry(
    reader: &mut EntryReader<'_>,
) -> Result<Vec<(CollectionId, TreeHead)>> {
    let U16PrefixedVec(tree_heads) = reader.read_field()?;
    reader.expect_end()?;
    Ok(tree_heads)
}

impl TreeHead {
    /// Whether `next` may be signed after this checkpoint.
    pub(in crate::shard) fn may_precede(&self, next: &TreeHead) -> bool {
        next.size > self.size || next == self
    }
}

/// A signed checkpoint in the C2SP signed-note format. This module calls it a *note*.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedNote {
    /// Size and root of the tree.
    pub tree_head: TreeHead,
    /// The signed note as text.
    pub text: String,
}
