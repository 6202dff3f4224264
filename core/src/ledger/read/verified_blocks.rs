//! Reads whole blocks and hashes them again, so that damage does not reach a copy on another machine.

use std::ops::Range;

use crate::error::{Error, Result};
use crate::ledger::Ledger;
use crate::ledger::format::leaf::{BodySlot, StoredLeaf};
use crate::ledger::tree::hashing::hash_leaves;
use crate::proof::Hash;

/// About the size of a leaf without its body.
const LEAF_BYTES_ESTIMATE: u64 = 128;

impl Ledger {
    /// Whether a block with the hash `head_hash` ends with `end_seq`. The hash covers all leaves before it.
    pub fn has_block(&self, end_seq: u64, head_hash: &Hash) -> Result<bool> {
        let Some(last) = end_seq.checked_sub(1) else { return Ok(true) };
        let header = self.header_of_seq(last)?;
        Ok(header.is_some_and(|(it, hash)| it.first_seq + it.count == last && hash == *head_hash))
    }

    /// Returns the leaves of the first blocks in `seqs` with their bodies, until they have `bytes_min`. `seqs` must
    /// consist of whole blocks. Returns `corrupt` if the leaves of a block differ from its header.
    pub fn read_verified_blocks(
        &self,
        seqs: Range<u64>,
        bytes_min: u64,
    ) -> Result<Vec<StoredLeaf>> {
        let damaged = |seq: u64| {
            let detail = format!("the block with leaf {seq} differs from its header");
            Error::corrupt(self.files.dir(), 0, detail)
        };
        let mut frontier = self.files.tree().frontier(seqs.start)?;
        let mut leaves = Vec::new();
        let mut verified_count = 0;
        let mut bytes = 0;
        for leaf in self.iter(seqs.start, true).for_hashing() {
            let leaf = leaf?;
            let seq = leaf.seq;
            let root =
                if let BodySlot::Header(it) = &leaf.slot { Some(it.merkle_root) } else { None };
            bytes += LEAF_BYTES_ESTIMATE + leaf.body_len;
            leaves.push(leaf);
            let Some(root) = root else { continue };

            let hashes = hash_leaves(self.collection(), &leaves[verified_count..])?;
            let (head_hash, leaf_hashes) = hashes.split_last().expect("the block has its header");
            frontier.extend(leaf_hashes);
            if frontier.root() != root {
                return Err(damaged(seq));
            }
            // The root in the next header covers this one. The last one is compared with its stored hash.
            if seq + 1 >= seqs.end || bytes >= bytes_min {
                return if self.has_block(seq + 1, head_hash)? {
                    Ok(leaves)
                } else {
                    Err(damaged(seq))
                };
            }
            frontier.extend(&[*head_hash]);
            verified_count = leaves.len();
        }
        Err(damaged(seqs.start + verified_count as u64))
    }
}
