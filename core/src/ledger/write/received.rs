//! Appends blocks whose leaves were read from the log of another machine. All hashes are computed again, so a block is only
//! added if it equals the original. Documents that were erased there are missing here too. A restore to a moment also appends
//! the beginning of a block, under a new header.

use super::seal::{SealedBlock, add_header, load_frontier};
use crate::error::{Code, Error, Result};
use crate::ledger::Ledger;
use crate::ledger::format::block::{BlockBuilder, SlotRef};
use crate::ledger::format::leaf::{Slot, StoredLeaf, Tally};
use crate::ledger::tree::hashing::{commitments, hash_leaves};
use crate::ledger::tree::leaf_hashes::has_own_commitment;
use crate::ledger::tree::tiles::{Levels, extend};
use crate::proof::{BlockHeader, Leaf, hash_leaf};

impl Ledger {
    /// Appends the next block without a sync. `closing` is the leaf of its header. Returns the length of the stored block.
    ///
    /// Returns `integrity_violation` if the block does not continue this ledger.
    pub fn append_received(&self, leaves: &[StoredLeaf], closing: &Leaf) -> Result<u64> {
        let block = self.next_block(leaves, closing.time_us)?;
        if block.hash != hash_leaf(&closing.encode()) {
            return Err(not_continuing(block.header.id));
        }
        let stored_bytes = block.stored_bytes() as u64;
        self.append(block)?;
        Ok(stored_bytes)
    }

    /// Appends those leaves of the next block of `source` that are before `end_seq`, without a sync. They keep their hashes.
    pub fn append_beginning(&self, source: &Ledger, end_seq: u64) -> Result<()> {
        let first_seq = self.position().end_seq;
        let mut leaves = source.checked_blocks(first_seq..source.position().end_seq, 0)?;
        assert!(end_seq < first_seq + leaves.len() as u64, "the end is before the block's header");
        leaves.truncate((end_seq - first_seq) as usize);
        let time_us = leaves.iter().map(|leaf| leaf.time_us).max().unwrap_or_default();
        self.append(self.next_block(&leaves, time_us)?)
    }

    /// The block with `leaves` that continues this ledger, with a header of the time `timestamp`.
    fn next_block(&self, leaves: &[StoredLeaf], timestamp: i64) -> Result<SealedBlock> {
        if leaves.is_empty() {
            return Err(not_continuing(self.position().blocks));
        }
        let (store, end, collection) = (&*self.store, self.position(), self.collection());
        let (options, has_leaf_level) = (store.options(), store.tree().has_leaf_level()?);
        let mut frontier = load_frontier(store, &end)?;
        let (first_seq, count) = (end.end_seq, leaves.len() as u64);
        let block = first_seq..first_seq + count;
        let mut hashes = hash_leaves(collection, leaves)?;
        let mut tally = Tally { last_time_us: i64::MIN, ..Tally::default() };
        let (mut builder, mut encoded) = (BlockBuilder::default(), Vec::new());
        for (leaf, commitment) in leaves.iter().zip(commitments(leaves)) {
            let commitment = commitment.ok_or_else(StoredLeaf::lacks_body)?;
            encoded.clear();
            leaf.encode(collection, &mut encoded)?;
            tally.add(leaf.kind, leaf.revision, leaf.time_us, leaf.body_len);
            tally.raw_bytes += encoded.len() as u64 + leaf.body_len;
            let with_commitment =
                !has_leaf_level && has_own_commitment(leaf.seq, &block, leaf.body_len);
            let leaf_ref = leaf.leaf_ref(collection, commitment);
            builder.push_leaf(&leaf_ref, with_commitment, options.frame_bytes, options.compression);
            let slot = match &leaf.slot {
                Slot::Live { salt, body } => SlotRef::Live(salt, body),
                _ => SlotRef::Erased(&commitment),
            };
            builder.push_slot(slot, options.frame_bytes, options.compression);
        }
        let mut levels = Levels::default();
        extend(&mut frontier, &hashes, &mut levels);
        let header = BlockHeader {
            id: end.blocks,
            previous_hash: end.head,
            first_seq,
            count,
            merkle_root: frontier.root(),
            timestamp,
        };
        let hash = header.hash(collection, block.end);
        extend(&mut frontier, &[hash], &mut levels);
        if has_leaf_level {
            hashes.push(hash);
            levels[0] = hashes;
        }
        add_header(&mut tally, &header, collection);
        let bytes = builder.finish(&header, &hash, tally.raw_bytes, options.compression)?;
        Ok(SealedBlock { header, hash, first_seq, count, bytes, tiles: levels, tally })
    }
}

fn not_continuing(block: u64) -> Error {
    let detail = format!("block {block} does not continue the copy of its log");
    Error::new(Code::IntegrityViolation, detail)
}
