//! Sealing: computes the bytes of a block, its header and its tile hashes from leaves in memory. It
//! writes nothing. There are two steps:
//!
//! 1. *Preparing* hashes the leaves and compresses the frames. It needs no earlier block, so several
//!    threads can prepare blocks at once.
//! 2. The [`BlockSealer`] adds the hashes to the tree and completes the header, in the order of the blocks.
//!
//! Any number of sealed blocks may wait to be appended. The frontier of the tree is kept between seals.
//! After an open, it is computed from the tiles and the last leaves, and must match the root in the last
//! block's header.

use std::cell::Cell;

use crate::error::{Code, Error, Result};
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::{BlockBuilder, BlockWithoutHeader, BodySlotRef};
use crate::ledger::format::footer::BlockTarget;
use crate::ledger::format::leaf::{LeafTotals, PendingLeaf, is_encodable};
use crate::ledger::position::LedgerPosition;
use crate::ledger::tree::hashing::HASH_BATCH_LEAVES;
use crate::ledger::tree::leaf_hashes::stores_commitment;
use crate::ledger::tree::tiles::{self, LevelHashes};
use crate::proof::batch::LeafBatch;
use crate::proof::{BlockHeader, Frontier, Hash, LeafKind, split_keyed_body};

/// The limit for a stored body: twice the largest document, because the engine may add data to a
/// document.
const BODY_BYTES_MAX: u64 = 2 * crate::limits::DOCUMENT_BYTES_MAX as u64;

/// A sealed block that is not yet appended.
#[derive(Debug)]
pub struct SealedBlock {
    /// The header fields.
    pub header: BlockHeader,
    /// Hash of the header leaf.
    pub hash: Hash,
    /// Sequence number of the first leaf.
    pub first_seq: u64,
    /// The number of leaves without the header leaf.
    pub leaf_count: u64,
    /// The bytes of the block as written to its segment.
    pub(in crate::ledger) bytes: Vec<u8>,
    /// The completed tile hashes, by level.
    pub(in crate::ledger) tile_hashes: LevelHashes,
    pub(in crate::ledger) totals: LeafTotals,
}

impl SealedBlock {
    /// The sequence number after the header leaf.
    pub fn end_seq(&self) -> u64 {
        self.first_seq + self.leaf_count + 1
    }

    /// The length of the block in its segment. Waiting blocks need this much memory.
    pub fn stored_bytes(&self) -> usize {
        self.bytes.len()
    }
}

/// The state after the last sealed block.
/// The mutex `Ledger::sealer` guards it.
#[derive(Clone, Debug)]
pub(in crate::ledger) struct BlockSealer {
    /// The right edge of the Merkle tree over all sealed leaves. It can be ahead of the appended
    /// blocks.
    frontier: Frontier,
    /// The number of sealed blocks, which is also the id of the next one.
    block_count: u64,
    /// The hash of the last header leaf, to which the next header links.
    head_hash: Hash,
}

/// The parts of a block that do not depend on earlier blocks.
#[derive(Debug)]
pub struct PreparedBlock {
    first_seq: u64,
    /// The hashes of the leaves, without the header leaf.
    hashes: Vec<Hash>,
    frames: BlockWithoutHeader,
    totals: LeafTotals,
    /// Whether the ledger stores leaf hashes. Otherwise leaf frames contain some commitments.
    has_leaf_level: bool,
}

/// Buffers reused for every seal. They belong to the thread, because there are many collections but
/// few sealing threads.
#[derive(Debug, Default)]
struct SealScratch {
    builder: BlockBuilder,
    leaves: LeafBatch,
}

thread_local! {
    static SEAL_SCRATCH: Cell<Option<Box<SealScratch>>> = const { Cell::new(None) };
}

impl PreparedBlock {
    /// Prepares the `count` leaves from `first_seq` on.
    pub(in crate::ledger) fn new(
        files: &LedgerFiles,
        first_seq: u64,
        leaves: &mut dyn Iterator<Item = PendingLeaf<'_>>,
        count: u64,
    ) -> Result<PreparedBlock> {
        let mut scratch = SEAL_SCRATCH.take().unwrap_or_default();
        let prepared = PreparedBlock::build(&mut scratch, files, first_seq, leaves, count);
        scratch.builder.clear();
        scratch.leaves.clear();
        SEAL_SCRATCH.set(Some(scratch));
        prepared
    }

    fn build(
        scratch: &mut SealScratch,
        files: &LedgerFiles,
        first_seq: u64,
        leaves: &mut dyn Iterator<Item = PendingLeaf<'_>>,
        count: u64,
    ) -> Result<PreparedBlock> {
        let collection_id = files.collection_id();
        let options = files.options();
        let has_leaf_level = files.tree().stores_leaf_hashes()?;
        let block_seqs = first_seq..first_seq.saturating_add(count);
        let mut totals = LeafTotals { last_time_us: i64::MIN, ..LeafTotals::default() };
        let mut hashes = Vec::new();
        for (seq, leaf) in (first_seq..).zip(leaves) {
            // Hidden records are erased records whose documents are still in the files.
            let is_erased = files.hidden_records.contains(seq);
            check_leaf(&leaf, seq - first_seq < count, is_erased)?;
            let leaf_ref = leaf.leaf_ref(collection_id, seq);
            let encoded_bytes = scratch.leaves.push(&leaf_ref);
            if scratch.leaves.len() == HASH_BATCH_LEAVES {
                scratch.leaves.hash_into(&mut hashes);
            }
            totals.add(leaf.kind, leaf.revision, leaf.time_us, leaf.body.len() as u64);
            totals.raw_bytes += (encoded_bytes + leaf.body.len()) as u64;
            let with_commitment =
                !has_leaf_level && stores_commitment(seq, &block_seqs, leaf_ref.body_len);
            let builder = &mut scratch.builder;
            let frame_bytes = options.frame_bytes;
            builder.push_leaf(&leaf_ref, with_commitment, frame_bytes, options.compression);
            let slot = if is_erased {
                BodySlotRef::Erased(&leaf.commitment)
            } else {
                BodySlotRef::Live(&leaf.salt, leaf.body)
            };
            builder.push_slot(slot, frame_bytes, options.compression);
        }
        scratch.leaves.hash_into(&mut hashes);
        if count == 0 || hashes.len() as u64 != count {
            return Err(Error::new(Code::Internal, "a seal has other leaves than its count"));
        }
        let frames = scratch.builder.finish_frames(options.compression)?;
        Ok(PreparedBlock { first_seq, hashes, frames, totals, has_leaf_level })
    }
}

impl BlockSealer {
    /// Continues at `end`.
    pub fn load(files: &LedgerFiles, end: &LedgerPosition) -> Result<BlockSealer> {
        // Each block depends on whether the leaf level is stored. If that cannot be read, the ledger must not accept
        // leaves.
        files.tree().stores_leaf_hashes()?;
        let frontier = load_frontier(files, end)?;
        assert_eq!(frontier.size(), end.end_seq, "the tree continues at the end of the ledger");
        Ok(BlockSealer { frontier, block_count: end.block_count, head_hash: end.head_hash })
    }

    /// The next sequence number.
    pub fn end_seq(&self) -> u64 {
        self.frontier.size()
    }

    /// Seals the next block. On failure the state is unchanged.
    pub fn seal(
        &mut self,
        files: &LedgerFiles,
        timestamp_us: i64,
        block: PreparedBlock,
    ) -> Result<SealedBlock> {
        let PreparedBlock { first_seq, mut hashes, frames, mut totals, has_leaf_level } = block;
        if first_seq != self.end_seq() {
            return Err(Error::new(Code::Internal, "the prepared block is not the next one"));
        }
        let collection_id = files.collection_id();
        let count = hashes.len() as u64;
        let header_seq = first_seq + count;
        let mut tile_hashes = LevelHashes::default();
        tiles::extend_frontier(&mut self.frontier, &hashes, &mut tile_hashes);
        assert_eq!(self.frontier.size(), header_seq, "a header's root covers all earlier leaves");
        let merkle_root = self.frontier.root();
        let previous_hash = self.head_hash;
        let id = self.block_count;
        let header = BlockHeader {
            id,
            previous_hash,
            first_seq,
            count,
            merkle_root,
            timestamp: timestamp_us,
        };
        let hash = header.hash(collection_id, header_seq);
        tiles::extend_frontier(&mut self.frontier, &[hash], &mut tile_hashes);
        if has_leaf_level {
            hashes.push(hash);
            tile_hashes[0] = hashes;
        }
        self.block_count = id + 1;
        self.head_hash = hash;
        add_header_leaf_to_totals(&mut totals, &header, collection_id);
        let bytes = frames.encode_with_header(&header, &hash, totals.raw_bytes);
        Ok(SealedBlock { header, hash, first_seq, leaf_count: count, bytes, tile_hashes, totals })
    }
}

fn check_leaf(leaf: &PendingLeaf<'_>, is_within_count: bool, is_erased: bool) -> Result<()> {
    if !is_within_count {
        return Err(Error::new(Code::Internal, "a seal has other leaves than its count"));
    }
    let text_lengths = [leaf.key, leaf.txn, leaf.actor.map(str::as_bytes)];
    let text_lengths = text_lengths.map(|text| text.map(<[u8]>::len));
    // A record that was erased in another group has lost a personal key with its body.
    let has_key = leaf.kind != LeafKind::Record
        || is_erased
        || leaf.key.is_some()
        || split_keyed_body(leaf.body).is_some();
    if !has_key || !is_encodable(leaf.kind, leaf.revision, leaf.schema_version, text_lengths) {
        return Err(Error::new(Code::Internal, "a leaf lacks fields of its kind or is too long"));
    }
    match leaf.body.len() as u64 {
        ..=BODY_BYTES_MAX => Ok(()),
        body_bytes => {
            Err(Error::too_large("the size of a body in bytes", body_bytes, BODY_BYTES_MAX))
        }
    }
}

/// Adds the header leaf of a block to `totals`.
pub(in crate::ledger) fn add_header_leaf_to_totals(
    totals: &mut LeafTotals,
    header: &BlockHeader,
    collection_id: [u8; 16],
) {
    let encoded_header_leaf = header.leaf(collection_id, header.first_seq + header.count);
    totals.add(LeafKind::BlockHeader, None, header.timestamp, 0);
    totals.raw_bytes += (encoded_header_leaf.len() + header.body().len()) as u64;
}

/// The frontier at `end`, from the tiles and the last leaves. They must give the root in the last
/// block's header; the header leaf itself is then added.
pub(in crate::ledger) fn load_frontier(
    files: &LedgerFiles,
    end: &LedgerPosition,
) -> Result<Frontier> {
    let Some(header_seq) = end.end_seq.checked_sub(1) else {
        return Ok(Frontier::new());
    };
    let view = files.current_view();
    if view.active_segment.is_none()
        && files.archived_segments().is_archived(&view, end.segment_number)?
    {
        // Only a copy of a ledger can end with an archived segment. The root in its next block confirms the tiles.
        return files.tree().frontier(end.end_seq);
    }
    let mut frontier = files.tree().frontier(header_seq)?;
    let view = files.indexed_view()?;
    // The head of a block is its stored prefix: the header fields and the directory of its frames.
    let (head, address) = files.find_block(&view, BlockTarget::Seq(header_seq))?;
    if head.end_seq() != end.end_seq || head.hash() != end.head_hash {
        let path = files.segment_path(address.segment_number);
        return Err(Error::corrupt(
            &path,
            address.offset,
            "the last block is not the one in the restart point",
        ));
    }
    if frontier.root() != head.header().merkle_root {
        let path = files.tree().lowest_tile_path(header_seq)?;
        let detail = "the tiles do not give the root in the last block's header";
        return Err(Error::corrupt(&path, 0, detail));
    }
    frontier.push(head.hash());
    Ok(frontier)
}
