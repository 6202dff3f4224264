//! Reads one block completely: checks every frame and hashes every body and leaf. It is used by
//! `verify`, by a reader that follows a writer, and by a purge, which must check the data before it
//! destroys it. All faults are collected instead of only the first. The head of a block has its header fields
//! and the directory of its frames. A slot is the entry of one leaf in a body frame.

use bytes::Bytes;

use super::files::slot_len_matches;
use super::format::block::{BlockHead, FrameEntry, FrameKind};
use super::format::frame::{read_commitment, read_leaf, read_slot};
use super::format::leaf::{LeafTotals, StoredLeaf};
use super::read::buffered_file::FileWindow;
use super::tree::hashing::{HASH_BATCH_LEAVES, compute_commitments};
use super::write::seal::add_header_leaf_to_totals;
use crate::error::{Code, Error};
use crate::proof::Hash;
use crate::proof::batch::LeafBatch;

/// A fault inside a block.
#[derive(Debug)]
pub(super) struct BlockFault {
    pub offset: u64,
    pub seq: Option<u64>,
    pub detail: String,
}

/// The position of a readable leaf in its block, and the commitment in its leaf frame, if there is one.
struct LeafEntry {
    index: usize,
    commitment: Option<Hash>,
}

/// The result of reading a block.
#[derive(Debug)]
pub(super) struct BlockInspection {
    /// The readable leaves, without the header leaf. A leaf with an unreadable body has
    /// [`super::LedgerBodySlot::Skipped`].
    pub leaves: Vec<StoredLeaf>,
    /// Leaf hashes by position in the block; `None` for unreadable leaves.
    pub hashes: Vec<Option<Hash>>,
    pub totals: LeafTotals,
    pub faults: Vec<BlockFault>,
}

impl BlockInspection {
    /// All leaf hashes; `None` if one is missing.
    pub fn all_hashes(&self) -> Option<Vec<Hash>> {
        self.hashes.iter().copied().collect()
    }

    /// Hashes the leaves, each with its element of `entries`. Returns the indexes of the leaves whose document does
    /// not match the commitment in the leaf frame. Such a leaf is hashed with the stored commitment.
    fn hash_leaves(&mut self, entries: &[LeafEntry], collection_id: [u8; 16]) -> Vec<usize> {
        let mut encoded = LeafBatch::default();
        let mut hashes = Vec::with_capacity(HASH_BATCH_LEAVES);
        let mut mismatches = Vec::new();
        for (leaves, entries) in
            self.leaves.chunks(HASH_BATCH_LEAVES).zip(entries.chunks(HASH_BATCH_LEAVES))
        {
            let mut commitments = compute_commitments(leaves);
            for (entry, commitment) in entries.iter().zip(&mut commitments) {
                if let Some(stored_commitment) = entry.commitment {
                    let is_mismatch = commitment
                        .replace(stored_commitment)
                        .is_some_and(|computed| computed != stored_commitment);
                    mismatches.extend(is_mismatch.then_some(entry.index));
                }
            }
            for (leaf, commitment) in leaves.iter().zip(&commitments) {
                let leaf_ref = leaf.leaf_ref(collection_id, commitment.unwrap_or_default());
                self.totals.raw_bytes += encoded.push(&leaf_ref) as u64 + leaf.body_len;
            }
            encoded.hash_into(&mut hashes);
            for ((entry, commitment), hash) in entries.iter().zip(commitments).zip(hashes.drain(..))
            {
                self.hashes[entry.index] = commitment.map(|_| hash);
            }
        }
        mismatches
    }

    fn add_fault(&mut self, offset: u64, seq: Option<u64>, error: &Error) {
        let offset = error.file_and_offset().and_then(|(_, offset)| offset).unwrap_or(offset);
        let detail = match error.code() {
            Code::Corrupt => error.detail().to_owned(),
            _ => error.to_string(),
        };
        self.faults.push(BlockFault { offset, seq, detail });
    }
}

/// Reads the whole block at `offset` and hashes its content.
pub(super) fn inspect_block(
    window: &mut FileWindow,
    offset: u64,
    head: &BlockHead,
    collection_id: [u8; 16],
) -> BlockInspection {
    let mut inspection = BlockInspection {
        leaves: Vec::new(),
        hashes: Vec::new(),
        totals: LeafTotals { last_time_us: i64::MIN, ..LeafTotals::default() },
        faults: Vec::new(),
    };
    let leaves = read_leaves(window, offset, head, &mut inspection);
    inspection.hashes = vec![None; leaves.len()];
    // A verification adds the header leaf.
    inspection.leaves.reserve(leaves.len() + 1);
    let mut bodies = BodyReader { window, offset, head, next_frame_index: 0, current_frame: None };
    let mut entries = Vec::with_capacity(leaves.len());
    for (leaf_index, leaf) in leaves.into_iter().enumerate() {
        let Some((mut leaf, commitment)) = leaf else { continue };
        inspection.totals.add(leaf.kind, leaf.revision, leaf.time_us, leaf.body_len);
        bodies.read_body_into(&mut leaf, leaf_index, &mut inspection);
        inspection.leaves.push(leaf);
        entries.push(LeafEntry { index: leaf_index, commitment });
    }
    bodies.check_remaining_frames(&mut inspection);
    for leaf_index in inspection.hash_leaves(&entries, collection_id) {
        let frame = head.frame_containing(FrameKind::Bodies, leaf_index as u64);
        let error =
            Error::new(Code::Corrupt, "the document does not match the commitment in its leaf");
        inspection.add_fault(
            offset + frame.offset,
            Some(head.first_seq() + leaf_index as u64),
            &error,
        );
    }
    add_header_leaf_to_totals(&mut inspection.totals, &head.header(), collection_id);
    if inspection.faults.is_empty() && inspection.totals.raw_bytes != head.raw_bytes() {
        let error =
            Error::new(Code::Corrupt, "the block's uncompressed size differs from its head");
        // The head stores the uncompressed size at its byte 24.
        inspection.add_fault(offset + 24, None, &error);
    }
    inspection
}

/// Reads the leaves by position, with the commitments in their frames; `None` where a frame is
/// damaged.
fn read_leaves(
    window: &mut FileWindow,
    offset: u64,
    head: &BlockHead,
    inspection: &mut BlockInspection,
) -> Vec<Option<(StoredLeaf, Option<Hash>)>> {
    let mut leaves = Vec::new();
    for index in 0..head.frame_count(FrameKind::Leaves) {
        let frame = head.frame(FrameKind::Leaves, index);
        let first_seq = head.first_seq() + frame.first_leaf_index;
        let frame_offset = offset + frame.offset;
        let raw = match window.read_frame(offset, &frame) {
            Ok(raw) => Some(raw),
            Err(error) => {
                inspection.add_fault(frame_offset, Some(first_seq), &error);
                None
            }
        };
        for leaf_index in 0..frame.leaf_count {
            let seq = first_seq + leaf_index as u64;
            let leaf = raw.as_ref().and_then(|raw| {
                let leaf = read_leaf(raw, frame.leaf_count, leaf_index, seq)?;
                Some((leaf, read_commitment(raw, frame.leaf_count, leaf_index)))
            });
            if raw.is_some() && leaf.is_none() {
                inspection.add_fault(frame_offset, Some(seq), &malformed_error());
            }
            leaves.push(leaf);
        }
    }
    leaves
}

fn malformed_error() -> Error {
    Error::new(Code::Corrupt, "the frame's content is malformed")
}

/// Reads the body frames of a block one after the other.
struct BodyReader<'a> {
    window: &'a mut FileWindow,
    offset: u64,
    head: &'a BlockHead,
    next_frame_index: usize,
    /// The frame that was read last, and its content. The content is `None` if the frame is damaged.
    current_frame: Option<(FrameEntry, Option<Bytes>)>,
}

impl BodyReader<'_> {
    /// Reads the slot at `leaf_index` of the block into `leaf`.
    fn read_body_into(
        &mut self,
        leaf: &mut StoredLeaf,
        leaf_index: usize,
        inspection: &mut BlockInspection,
    ) {
        let leaf_index = leaf_index as u64;
        while self
            .current_frame
            .as_ref()
            .is_none_or(|(frame, _)| leaf_index >= frame.first_leaf_index + frame.leaf_count as u64)
        {
            if !self.advance(inspection) {
                return;
            }
        }
        let Some((frame, Some(raw))) = &self.current_frame else { return };
        let slot = read_slot(raw, frame.leaf_count, (leaf_index - frame.first_leaf_index) as usize);
        match slot.filter(|slot| slot_len_matches(slot, leaf.body_len)) {
            Some(slot) => leaf.body_slot = slot,
            None => {
                inspection.add_fault(self.offset + frame.offset, Some(leaf.seq), &malformed_error())
            }
        }
    }

    fn advance(&mut self, inspection: &mut BlockInspection) -> bool {
        if self.next_frame_index >= self.head.frame_count(FrameKind::Bodies) {
            return false;
        }
        let frame = self.head.frame(FrameKind::Bodies, self.next_frame_index);
        self.next_frame_index += 1;
        let raw = match self.window.read_frame(self.offset, &frame) {
            Ok(raw) => Some(raw),
            Err(error) => {
                let seq = self.head.first_seq() + frame.first_leaf_index;
                inspection.add_fault(self.offset + frame.offset, Some(seq), &error);
                None
            }
        };
        self.current_frame = Some((frame, raw));
        true
    }

    /// Checks the remaining frames, which no readable leaf needed.
    fn check_remaining_frames(&mut self, inspection: &mut BlockInspection) {
        while self.advance(inspection) {}
    }
}
