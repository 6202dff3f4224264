//! Computes the hashes of leaves from the blocks, for ledgers that do not store them (`stored_levels.rs`).
//!
//! Hashing a leaf needs its fields and the commitment to its document. The fields are in a leaf frame.
//! The commitment follows from salt and document in a body frame, but this is expensive if the document
//! is long. So some leaves have their commitment in the leaf frame too ([`stores_commitment`]).
//!
//! A *half tile* is a subtree over 16 leaves. The *head* of a block has its header fields and the directory
//! of its frames. A *stub* is the local file that is left of an archived segment.

use std::ops::Range;

use bytes::Bytes;

use super::hashing::hash_leaves;
use super::tiles::{HALF_TILE_WIDTH, MerkleTree};
use crate::error::{Error, Result};
use crate::ledger::format::block::{BlockHead, FrameEntry, FrameKind};
use crate::ledger::format::footer::BlockTarget;
use crate::ledger::format::frame::read_commitment;
use crate::ledger::format::leaf::{LedgerBodySlot, StoredLeaf};
use crate::ledger::read::locate::BlockAddress;
use crate::ledger::view::LedgerView;
use crate::proof::Hash;

/// Documents of this length and longer ones have their commitments in leaf frames. A commitment adds
/// at most 3 % to such a document. Without it, a proof of one record would read and hash up to fifteen
/// long neighbours. With this limit, they have less than 15 KiB, in at most six frames of 4 KiB.
const LONG_BODY_BYTES: u64 = 1 << 10;

/// Whether the leaf frame of a ledger without a leaf level contains the commitment of leaf `seq`.
/// `block` is the range of the leaves in its block, without the header leaf.
///
/// If a half tile is not entirely in one block, all its leaves have it. So no document has to be read
/// to continue the tree after a block, or to prove that the tree at the end of a block contains an
/// earlier one. A damaged document prevents neither new blocks nor signatures.
pub(in crate::ledger) fn stores_commitment(seq: u64, block: &Range<u64>, body_bytes: u64) -> bool {
    let half_tile_start = seq - seq % HALF_TILE_WIDTH;
    let is_in_block =
        half_tile_start >= block.start && half_tile_start + HALF_TILE_WIDTH <= block.end;
    body_bytes >= LONG_BODY_BYTES || !is_in_block
}

impl MerkleTree<'_> {
    /// The hashes of `count` leaves from `first_seq` on. All must be before the end of the ledger.
    pub fn leaf_hashes(&self, first_seq: u64, count: u64) -> Result<Vec<Hash>> {
        self.files.with_indexed_view(|view| self.hash_range(view, first_seq..first_seq + count))
    }

    /// Compares hashes that were computed from the documents with [`Self::leaf_hashes`] from `first_seq` on.
    /// Returns `corrupt` for the first leaf whose document does not match its stored commitment.
    pub fn check_leaf_hashes(&self, first_seq: u64, hashes: &[Hash]) -> Result<()> {
        let expected = self.leaf_hashes(first_seq, hashes.len() as u64)?;
        let Some(index) = expected.iter().zip(hashes).position(|(expected, hash)| expected != hash)
        else {
            return Ok(());
        };
        let seq = first_seq + index as u64;
        let view = self.files.indexed_view()?;
        let (_, address) = self.files.find_block(&view, BlockTarget::Seq(seq))?;
        let detail =
            format!("the document of leaf {seq} does not match the commitment in its leaf");
        Err(Error::corrupt(
            &self.files.segment_path(address.segment_number),
            address.offset,
            detail,
        ))
    }

    fn hash_range(&self, view: &LedgerView, range: Range<u64>) -> Result<Vec<Hash>> {
        let mut leaves = Vec::with_capacity((range.end - range.start) as usize);
        // The stored hashes, each with its index in the result.
        let mut stored_hashes = Vec::new();
        let mut seq = range.start;
        while seq < range.end {
            if let Some(hashes) = self.files.archived_segments().hashes_from_stub(view, seq)? {
                for hash in hashes.into_iter().take((range.end - seq) as usize) {
                    stored_hashes.push((leaves.len() + stored_hashes.len(), hash));
                    seq += 1;
                }
                continue;
            }
            let (head, address) = self.files.find_block(view, BlockTarget::Seq(seq))?;
            let first_seq = head.first_seq();
            let header_seq = head.end_seq() - 1;
            let end = range.end.min(header_seq);
            self.read_leaves_for_hashing(
                &head,
                address,
                seq - first_seq..end - first_seq,
                &mut leaves,
            )?;
            if range.end > header_seq {
                stored_hashes.push((leaves.len() + stored_hashes.len(), head.hash()));
            }
            seq = header_seq + 1;
        }
        // All leaves are hashed together, also if they are in many small blocks.
        let mut hashes = hash_leaves(self.files.collection_id(), &leaves)?;
        for (position, hash) in stored_hashes {
            hashes.insert(position, hash);
        }
        Ok(hashes)
    }

    /// Reads the leaves `indexes` of a block, counted from its first one. Leaves with a commitment in
    /// the leaf frame get no document.
    fn read_leaves_for_hashing(
        &self,
        head: &BlockHead,
        address: BlockAddress,
        indexes: Range<u64>,
        leaves: &mut Vec<StoredLeaf>,
    ) -> Result<()> {
        let mut leaf_frame = None;
        let mut body_frame = None;
        for leaf_index in indexes {
            let (frame, frame_bytes) =
                load_frame(&mut leaf_frame, head, FrameKind::Leaves, leaf_index, |frame| {
                    self.files.cached_frame(address, frame)
                })?;
            let seq = head.first_seq() + leaf_index;
            let mut leaf = self.files.decode_leaf(frame_bytes, frame, address, seq, leaf_index)?;
            let stored_commitment = read_commitment(
                frame_bytes,
                frame.leaf_count,
                (leaf_index - frame.first_leaf_index) as usize,
            );
            leaf.body_slot = match stored_commitment {
                // Treat the leaf as erased, because hashing then uses the commitment directly.
                Some(commitment) => LedgerBodySlot::Erased(commitment),
                None => {
                    let (frame, frame_bytes) = load_frame(
                        &mut body_frame,
                        head,
                        FrameKind::Bodies,
                        leaf_index,
                        |frame| self.body_frame_for_hashing(address, frame),
                    )?;
                    self.files.decode_body_slot(
                        frame_bytes,
                        frame,
                        address,
                        leaf.body_len,
                        leaf_index,
                    )?
                }
            };
            leaves.push(leaf);
        }
        Ok(())
    }

    /// A body frame for hashing. A full cache does not get it, because the hashes are cached.
    fn body_frame_for_hashing(&self, address: BlockAddress, frame: &FrameEntry) -> Result<Bytes> {
        match self.files.cache().has_free_space() {
            true => self.files.cached_frame(address, frame),
            false => {
                match self
                    .files
                    .cache()
                    .get_without_counting_miss((address.file_id, address.offset + frame.offset))
                {
                    Some(raw) => Ok(raw),
                    None => self.files.read_frame(address, frame),
                }
            }
        }
    }
}

/// The frame that contains leaf `leaf_index` of a block. `read` is called unless `current` is this frame.
fn load_frame<'h>(
    current: &'h mut Option<(FrameEntry, Bytes)>,
    head: &BlockHead,
    kind: FrameKind,
    leaf_index: u64,
    read: impl FnOnce(&FrameEntry) -> Result<Bytes>,
) -> Result<&'h (FrameEntry, Bytes)> {
    if current.as_ref().is_none_or(|(frame, _)| !frame.contains(leaf_index)) {
        let frame = head.frame_containing(kind, leaf_index);
        *current = Some((frame, read(&frame)?));
    }
    Ok(current.as_ref().expect("filled above"))
}
