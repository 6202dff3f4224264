//! Appends blocks whose leaves were read from the log of another machine. All hashes are computed again, so a block
//! is only added if it equals the original. Documents that were erased there are missing here too. A point-in-time
//! restore also appends the first leaves of a block, under a new header.

use super::seal::{SealedBlock, add_header_leaf_to_totals, load_frontier};
use crate::error::{Code, Error, Result};
use crate::ledger::Ledger;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::{BlockBuilder, BodySlotRef};
use crate::ledger::format::leaf::{LeafTotals, LedgerBodySlot, StoredLeaf};
use crate::ledger::tree::hashing::{compute_commitments, hash_leaves};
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
pub struct ChainEnd {
    /// The tree of their leaves.
    pub frontier: Frontier,
    pub(super) block_count: u64,
    /// The hash of the last block.
    pub head_hash: Hash,
}

impl Ledger {
    /// Appends the next block without a sync. `header_leaf` is the leaf of its header. Returns the length of the
    /// stored block.
    ///
    /// Returns `integrity_violation` if the block does not continue this ledger.
    pub fn append_received(&self, leaves: &[StoredLeaf], header_leaf: &Leaf) -> Result<u64> {
        let block = self.chain_end()?.seal_next_block(&self.files, leaves, header_leaf)?;
        self.append_borrowed(&block)?;
        Ok(block.bytes.len() as u64)
    }

    /// Appends those leaves of the next block of `source` that are before `end_seq`, without a sync. They keep their
    /// hashes.
    pub fn append_block_prefix(&self, source: &Ledger, end_seq: u64) -> Result<()> {
        let first_seq = self.position().end_seq;
        // With a minimum of 0 bytes, this reads exactly one block.
        let mut leaves = source.read_verified_blocks(first_seq..source.position().end_seq, 0)?;
        assert!(end_seq < first_seq + leaves.len() as u64, "the end is before the block's header");
        leaves.truncate((end_seq - first_seq) as usize);
        let time_us = leaves.iter().map(|leaf| leaf.time_us).max().unwrap_or_default();
        self.append(self.chain_end()?.seal_with_timestamp(&self.files, &leaves, time_us)?)
    }

    /// Like [`Ledger::append_received`] for a ledger that ends with `end`, but only advances `end`, and stores nothing.
    pub fn check_received(
        &self,
        end: &mut ChainEnd,
        leaves: &[StoredLeaf],
        header_leaf: &Leaf,
    ) -> Result<()> {
        end.seal_next_block(&self.files, leaves, header_leaf).map(drop)
    }

    /// The end of its blocks.
    pub fn chain_end(&self) -> Result<ChainEnd> {
        let end = self.position();
        let frontier = load_frontier(&self.files, &end)?;
        Ok(ChainEnd { frontier, block_count: end.block_count, head_hash: end.head_hash })
    }
}

impl ChainEnd {
    /// Encodes the next block, whose header must be `header_leaf`, and advances to its end. After an error, this
    /// value must not be used.
    pub(super) fn seal_next_block(
        &mut self,
        files: &LedgerFiles,
        leaves: &[StoredLeaf],
        header_leaf: &Leaf,
    ) -> Result<SealedBlock> {
        let block_number = self.block_count;
        if !leaves.is_empty() {
            let block = self.seal_with_timestamp(files, leaves, header_leaf.time_us)?;
            if block.hash == hash_leaf(&header_leaf.encode()) {
                return Ok(block);
            }
        }
        let detail = format!("block {block_number} does not continue the copy of its log");
        Err(Error::new(Code::IntegrityViolation, detail))
    }

    /// Encodes the next block with a header of the time `time_us`, and advances to its end.
    fn seal_with_timestamp(
        &mut self,
        files: &LedgerFiles,
        leaves: &[StoredLeaf],
        time_us: i64,
    ) -> Result<SealedBlock> {
        let collection = files.collection_id();
        let options = files.options();
        let stores_leaf_hashes = files.tree().stores_leaf_hashes()?;
        let first_seq = self.frontier.size();
        let count = leaves.len() as u64;
        let block_seqs = first_seq..first_seq + count;
        // Hash the leaves, and encode their frames.
        let mut hashes = hash_leaves(collection, leaves)?;
        let mut totals = LeafTotals { last_time_us: i64::MIN, ..LeafTotals::default() };
        let mut builder = BlockBuilder::default();
        let mut encoded = Vec::new();
        for (leaf, commitment) in leaves.iter().zip(compute_commitments(leaves)) {
            let commitment = commitment.ok_or_else(StoredLeaf::missing_body_error)?;
            encoded.clear();
            leaf.encode(collection, &mut encoded)?;
            totals.add(leaf.kind, leaf.revision, leaf.time_us, leaf.body_len);
            totals.raw_bytes += encoded.len() as u64 + leaf.body_len;
            let with_commitment =
                !stores_leaf_hashes && stores_commitment(leaf.seq, &block_seqs, leaf.body_len);
            let leaf_ref = leaf.leaf_ref(collection, commitment);
            builder.push_leaf(&leaf_ref, with_commitment, options.frame_bytes, options.compression);
            let slot = match &leaf.body_slot {
                LedgerBodySlot::Live { salt, body } => BodySlotRef::Live(salt, body),
                _ => BodySlotRef::Erased(&commitment),
            };
            builder.push_slot(slot, options.frame_bytes, options.compression);
        }
        // Extend the tree, and close the block with its header.
        let mut levels = LevelHashes::default();
        extend_frontier(&mut self.frontier, &hashes, &mut levels);
        let header = BlockHeader {
            id: self.block_count,
            previous_hash: self.head_hash,
            first_seq,
            count,
            merkle_root: self.frontier.root(),
            timestamp: time_us,
        };
        let hash = header.hash(collection, block_seqs.end);
        extend_frontier(&mut self.frontier, &[hash], &mut levels);
        if stores_leaf_hashes {
            hashes.push(hash);
            levels[0] = hashes;
        }
        add_header_leaf_to_totals(&mut totals, &header, collection);
        let bytes = builder.finish(&header, &hash, totals.raw_bytes, options.compression)?;
        self.block_count += 1;
        self.head_hash = hash;
        Ok(SealedBlock {
            header,
            hash,
            first_seq,
            leaf_count: count,
            bytes,
            tile_hashes: levels,
            totals,
        })
    }
}
