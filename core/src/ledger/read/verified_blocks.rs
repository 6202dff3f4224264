//! Reads whole blocks and hashes them again, so that damage does not reach a copy on another machine.

use std::ops::Range;

use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::ledger::format::leaf::{LedgerBodySlot, StoredLeaf};
use crate::ledger::tree::hashing::hash_leaves;
use crate::proof::Hash;

/// About the size of a leaf without its body.
const LEAF_BYTES_ESTIMATE: u64 = 128;

impl Ledger {
    /// Whether a block with the hash `head_hash` ends with `end_seq`. The hash covers all leaves before it.
    pub fn has_block(&self, end_seq: u64, head_hash: &Hash) -> Result<bool> {
        let Some(header_seq) = end_seq.checked_sub(1) else { return Ok(true) };
        let header = self.block_header_containing(header_seq)?;
        Ok(header
            .is_some_and(|(it, hash)| it.first_seq + it.count == header_seq && hash == *head_hash))
    }

    /// Returns the leaves of the first blocks in `seqs` with their bodies, until they have `bytes_min`. `seqs` must
    /// consist of whole blocks. Returns `corrupt` if the leaves of a block differ from its header.
    pub fn read_verified_blocks(
        &self,
        seqs: Range<u64>,
        bytes_min: u64,
    ) -> Result<Vec<StoredLeaf>> {
        let damage_error = |seq: u64| {
            let detail = format!("the block with leaf {seq} differs from its header");
            Error::corrupt(self.files.dir(), 0, detail)
        };
        let mut frontier = self.files.tree().frontier(seqs.start)?;
        let mut leaves = Vec::new();
        let mut verified_count = 0;
        let mut bytes = 0;
        for leaf in self.iter(seqs.start).leaving_keys_in_bodies() {
            let leaf = leaf?;
            let seq = leaf.seq;
            let header_root = if let LedgerBodySlot::Header(header) = &leaf.body_slot {
                Some(header.merkle_root)
            } else {
                None
            };
            bytes += LEAF_BYTES_ESTIMATE + leaf.body_len;
            leaves.push(leaf);
            let Some(root) = header_root else { continue };

            let hashes = hash_leaves(self.collection_id(), &leaves[verified_count..])?;
            let (header_hash, leaf_hashes) = hashes.split_last().expect("the block has its header");
            frontier.extend(leaf_hashes);
            if frontier.root() != root {
                return Err(damage_error(seq));
            }
            // The root in the next header covers this one. The last one is compared with its stored hash.
            if seq + 1 >= seqs.end || bytes >= bytes_min {
                return if self.has_block(seq + 1, header_hash)? {
                    Ok(leaves)
                } else {
                    Err(damage_error(seq))
                };
            }
            frontier.extend(&[*header_hash]);
            verified_count = leaves.len();
        }
        Err(damage_error(seqs.start + verified_count as u64))
    }
}
