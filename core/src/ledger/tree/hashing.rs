//! Hashes many stored leaves in parallel: first the commitments to their bodies, then the encoded
//! leaves.

use crate::error::Result;
use crate::ledger::format::leaf::{LedgerBodySlot, StoredLeaf};
use crate::proof::Hash;
use crate::proof::batch::{self, LeafBatch};

/// Leaves that are encoded before they are hashed. Their encodings fit into the L1 cache.
pub(in crate::ledger) const HASH_BATCH_LEAVES: usize = 256;

/// Leaves that are hashed together when a whole ledger is read. With this many, several levels of
/// the tree are wide enough to use all SIMD lanes.
pub(in crate::ledger) const READ_BATCH_LEAVES: usize = 4096;

/// [`StoredLeaf::commitment`] of each leaf.
pub(in crate::ledger) fn compute_commitments(leaves: &[StoredLeaf]) -> Vec<Option<Hash>> {
    let bodies = leaves.iter().filter_map(|leaf| match &leaf.body_slot {
        LedgerBodySlot::Live { salt, body } if !leaf.is_key_in_body => Some((salt, &body[..])),
        _ => None,
    });
    let mut live_commitments = batch::commitments(bodies).into_iter();
    let per_leaf = leaves.iter().map(|leaf| match &leaf.body_slot {
        LedgerBodySlot::Live { .. } if !leaf.is_key_in_body => live_commitments.next(),
        _ => leaf.commitment(),
    });
    per_leaf.collect()
}

/// Adds the encoded leaves of `collection_id` to a batch. Returns `invalid_argument` if a leaf was
/// read without its body.
pub fn encode_leaves(
    collection_id: [u8; 16],
    leaves: &[StoredLeaf],
    encoded: &mut LeafBatch,
) -> Result<()> {
    for (leaf, commitment) in leaves.iter().zip(compute_commitments(leaves)) {
        let commitment = commitment.ok_or_else(StoredLeaf::missing_body_error)?;
        encoded.push(&leaf.leaf_ref(collection_id, commitment));
    }
    Ok(())
}

/// The hashes of leaves of `collection_id`, as in the Merkle log. Same errors as [`encode_leaves`].
pub fn hash_leaves(collection_id: [u8; 16], leaves: &[StoredLeaf]) -> Result<Vec<Hash>> {
    let mut hashes = Vec::with_capacity(leaves.len());
    let mut encoded = LeafBatch::default();
    for leaves in leaves.chunks(HASH_BATCH_LEAVES) {
        encode_leaves(collection_id, leaves, &mut encoded)?;
        encoded.hash_into(&mut hashes);
    }
    Ok(hashes)
}
