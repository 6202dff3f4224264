//! Appends blocks whose leaves were read from the log of another machine. All hashes are computed again, so a block
//! is only added if it equals the original. Documents that were erased there are missing here too. A point-in-time
//! restore also appends the first leaves of a block, under a new header.

use super::seal::{SealedBlock, count_header_leaf, load_frontier};
use crate::error::{Code, Error, Result};
use crate::ledger::Ledger;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::{BlockBuilder, SlotRef};
use crate::ledger::format::leaf::{BodySlot, LeafTotals, StoredLeaf};
use crate::ledger::tree::hashing::{commitments, hash_leaves};
use crate::ledger::tree::leaf_hashes::stores_commitment;
use crate::ledger::tree::tiles::{LevelHashes, extend_frontier};
use crate::proof::{BlockHeader, Frontier, Hash, Leaf, hash_leaf};

/// A block that was read from another copy of a log.
#[derive(Debug)]
pub struct ReceivedBlock {
    /// Its leaves, without that of its header.
    pub leaves: Vec<StoredLeaf>,
    /// The leaf of its header.
    pub header_leaf: Leaf,
}

/// The end of some whole blocks, which the next block must continue.
#[derive(Clone, Debug)]
pub(super) struct ChainEnd {
    pub frontier: Frontier,
    pub blocks: u64,
    /// The hash of the last block.
    pub head_hash: Hash,
}

impl Ledger {
    /// Appends the next block without a sync. `header_leaf` is the leaf of its header. Returns the length of the
    /// stored block.
    ///
    /// Returns `integrity_violation` if the block does not continue this ledger.
    pub fn append_received(&self, leaves: &[StoredLeaf], header_leaf: &Leaf) -> Result<u64> {
        let block = self.chain_end()?.seal(&self.files, leaves, header_leaf)?;
        self.append_ref(&block)?;
        Ok(block.bytes.len() as u64)
    }

    /// Appends those leaves of the next block of `source` that are before `end_seq`, without a sync. They keep their
    /// hashes.
    pub fn append_block_prefix(&self, source: &Ledger, end_seq: u64) -> Result<()> {
        let first_seq = self.position().end_seq;
        let mut leaves = source.read_verified_blocks(first_seq..source.position().end_seq, 0)?;
        assert!(end_seq < first_seq + leaves.len() as u64, "the end is before the block's header");
        leaves.truncate((end_seq - first_seq) as usize);
        let time_us = leaves.iter().map(|leaf| leaf.time_us).max().unwrap_or_default();
        self.append(self.chain_end()?.seal_at(&self.files, &leaves, time_us)?)
    }

    fn chain_end(&self) -> Result<ChainEnd> {
        let end = self.position();
        let frontier = load_frontier(&self.files, &end)?;
        Ok(ChainEnd { frontier, blocks: end.blocks, head_hash: end.head_hash })
    }
}

impl ChainEnd {
    /// Encodes the next block, whose header must be `header_leaf`, and advances to its end. After an error, this
    /// value must not be used.
    pub fn seal(
        &mut self,
        files: &LedgerFiles,
        leaves: &[StoredLeaf],
        header_leaf: &Leaf,
    ) -> Result<SealedBlock> {
        let id = self.blocks;
        if !leaves.is_empty() {
            let block = self.seal_at(files, leaves, header_leaf.time_us)?;
            if block.hash == hash_leaf(&header_leaf.encode()) {
                return Ok(block);
            }
        }
        let detail = format!("block {id} does not continue the copy of its log");
        Err(Error::new(Code::IntegrityViolation, detail))
    }

    /// Encodes the next block with a header of the time `timestamp`, and advances to its end.
    fn seal_at(
        &mut self,
        files: &LedgerFiles,
        leaves: &[StoredLeaf],
        timestamp: i64,
    ) -> Result<SealedBlock> {
        let collection = files.collection();
        let options = files.options();
        let has_leaf_level = files.tree().has_leaf_level()?;
        let first_seq = self.frontier.size();
        let count = leaves.len() as u64;
        let block = first_seq..first_seq + count;
        // Hash the leaves, and encode their frames.
        let mut hashes = hash_leaves(collection, leaves)?;
        let mut totals = LeafTotals { last_time_us: i64::MIN, ..LeafTotals::default() };
        let mut builder = BlockBuilder::default();
        let mut encoded = Vec::new();
        for (leaf, commitment) in leaves.iter().zip(commitments(leaves)) {
            let commitment = commitment.ok_or_else(StoredLeaf::missing_body_error)?;
            encoded.clear();
            leaf.encode(collection, &mut encoded)?;
            totals.add(leaf.kind, leaf.revision, leaf.time_us, leaf.body_len);
            totals.raw_bytes += encoded.len() as u64 + leaf.body_len;
            let with_commitment =
                !has_leaf_level && stores_commitment(leaf.seq, &block, leaf.body_len);
            let leaf_ref = leaf.leaf_ref(collection, commitment);
            builder.push_leaf(&leaf_ref, with_commitment, options.frame_bytes, options.compression);
            let slot = match &leaf.slot {
                BodySlot::Live { salt, body } => SlotRef::Live(salt, body),
                _ => SlotRef::Erased(&commitment),
            };
            builder.push_slot(slot, options.frame_bytes, options.compression);
        }
        // Extend the tree, and close the block with its header.
        let mut levels = LevelHashes::default();
        extend_frontier(&mut self.frontier, &hashes, &mut levels);
        let header = BlockHeader {
            id: self.blocks,
            previous_hash: self.head_hash,
            first_seq,
            count,
            merkle_root: self.frontier.root(),
            timestamp,
        };
        let hash = header.hash(collection, block.end);
        extend_frontier(&mut self.frontier, &[hash], &mut levels);
        if has_leaf_level {
            hashes.push(hash);
            levels[0] = hashes;
        }
        count_header_leaf(&mut totals, &header, collection);
        let bytes = builder.finish(&header, &hash, totals.raw_bytes, options.compression)?;
        self.blocks += 1;
        self.head_hash = hash;
        Ok(SealedBlock { header, hash, first_seq, count, bytes, tiles: levels, totals })
    }
}
