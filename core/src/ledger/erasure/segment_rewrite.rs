//! The steps that an erasure and a purge share. The *head* of a block has its header fields and the directory
//! of its frames. If a segment is damaged, both first correct single wrong bytes, and then pass over the
//! rest:
//! - A damaged piece without a document to remove is copied, so it stays as damaged as it was.
//! - A damaged piece with such a document becomes zeros. Its records were unreadable before.
//! - The other frames of its block are rewritten as usual. Their checksums are right, but the block cannot be compared
//!   with the tree.
//!
//! A segment keeps its documents if its file header, its trailer or the head of its last block is damaged, or if a
//! block with right checksums differs from the tree. The latter is a sign of tampering, and the documents are the
//! evidence.

use std::path::Path;

use super::block::BlockEraser;
use crate::disk::damage::none_if_corrupt;
use crate::disk::encryption::ENCRYPTION_CHUNK_BYTES;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Result};
use crate::ledger::Ledger;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::{BlockHead, BodySlotRef, FrameEntry, FrameKind};
use crate::ledger::format::frame::read_slot;
use crate::ledger::format::leaf::{LedgerBodySlot, StoredLeaf};
use crate::ledger::inspect::inspect_block;
use crate::ledger::read::buffered_file::{FileWindow, STREAM_READ_BYTES};
use crate::proof::{Frontier, Hash, Positions, commitment};

/// How the rewrite of a segment handles damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) enum DamagePolicy {
    /// It fails with `corrupt`.
    Fail,
    /// It skips the damaged part, and continues.
    Skip,
}

/// One attempt to write a segment again without some documents. `rewrite.rs` does this for an erasure, and `purge.rs`
/// for a purge.
pub(super) struct SegmentRewrite<'a> {
    pub files: &'a LedgerFiles,
    pub segment_number: u32,
    pub on_damage: DamagePolicy,
    eraser: BlockEraser<'a>,
}

impl<'a> SegmentRewrite<'a> {
    /// Calls `rewrite` for each of the first `count` segments, and `on_segment_done` after it. If a segment is
    /// damaged, corrects it as far as possible and passes over the rest. Returns the first damage for which a segment
    /// keeps its documents.
    pub fn for_each_segment(
        files: &'a LedgerFiles,
        count: u32,
        should_erase: &'a dyn Fn(u64) -> bool,
        on_segment_done: &dyn Fn(),
        rewrite: impl Fn(Self) -> Result<()>,
    ) -> Result<()> {
        let mut outcome = Ok(());
        for number in 1..=count {
            let attempt = |on_damage| {
                let eraser = BlockEraser::new(files.options(), should_erase);
                rewrite(SegmentRewrite { files, segment_number: number, on_damage, eraser })
            };
            let rewrite_result = match attempt(DamagePolicy::Fail) {
                Err(error) if error.code() == Code::Corrupt => {
                    // The damage stays in the list unless it is corrected.
                    files.pool().damage_registry().report(&error);
                    files
                        .correct_segment(&files.segment_path(number))
                        .and_then(|_| attempt(DamagePolicy::Skip))
                }
                rewrite_result => rewrite_result,
            };
            match rewrite_result {
                Err(error) if error.code() == Code::Corrupt => outcome = outcome.and(Err(error)),
                result => result?,
            }
            on_segment_done();
        }
        outcome
    }

    /// Encodes the block at `offset` without the documents to erase. On entry, `frontier` is that of the tree
    /// before the block, if known. On return, it is that of the tree after the block.
    pub fn rewrite_block(
        &mut self,
        window: &mut FileWindow,
        offset: u64,
        head: &BlockHead,
        frontier: &mut Option<Frontier>,
    ) -> Result<Vec<u8>> {
        let files = self.files;
        let load_frontier = || files.tree().frontier(head.first_seq());
        if self.on_damage == DamagePolicy::Skip {
            let is_in_segment = |(file, _): (&Path, _)| !file.starts_with(files.tiles_dir());
            *frontier = match load_frontier() {
                // The hashes of the last leaves before the block are computed from these leaves, which are damaged.
                Err(error)
                    if error.code() == Code::Corrupt
                        && error.file_and_offset().is_some_and(is_in_segment) =>
                {
                    None
                }
                frontier => Some(frontier?),
            };
            if frontier.is_none() || none_if_corrupt(window.check_frames(offset, head))?.is_none() {
                return self.salvage_block(window, offset, head);
            }
        }
        let frontier = match frontier {
            Some(frontier) => frontier,
            empty => empty.insert(load_frontier()?),
        };
        let inspection = files.tree().verify_block(window, offset, head, frontier)?;
        self.eraser.rebuild_block(window, offset, head, &inspection.leaves)
    }

    /// [`SegmentRewrite::rewrite_block`] for a block that cannot be compared with the tree.
    fn salvage_block(
        &mut self,
        window: &mut FileWindow,
        offset: u64,
        head: &BlockHead,
    ) -> Result<Vec<u8>> {
        let BlockEraser { builder, options, should_erase } = &mut self.eraser;
        let leaves = inspect_block(window, offset, head, self.files.collection_id()).leaves;
        for index in 0..head.frame_count(FrameKind::Leaves) {
            let frame = head.frame(FrameKind::Leaves, index);
            let stored = window.read_zeroing_damage(offset + frame.offset, frame.stored_bytes)?;
            builder.push_stored_frame(FrameKind::Leaves, &frame, &stored);
        }
        for index in 0..head.frame_count(FrameKind::Bodies) {
            let frame = head.frame(FrameKind::Bodies, index);
            let seqs = head.first_seq() + frame.first_leaf_index..;
            if !seqs.clone().take(frame.leaf_count).any(*should_erase) {
                let stored =
                    window.read_zeroing_damage(offset + frame.offset, frame.stored_bytes)?;
                builder.push_stored_body_frame(&frame, &stored, options.compression);
                continue;
            }
            let Some(slots) = window.intact_slots(offset, &frame)? else {
                builder.push_stored_body_frame(
                    &frame,
                    &vec![0; frame.stored_bytes],
                    options.compression,
                );
                continue;
            };
            for (slot, seq) in slots.iter().zip(seqs) {
                let erased_commitment;
                let slot = match slot {
                    LedgerBodySlot::Live { salt, body } if should_erase(seq) => {
                        // If the leaf is lost, nothing can be verified with this commitment.
                        erased_commitment =
                            find_commitment(&leaves, seq).unwrap_or_else(|| commitment(salt, body));
                        BodySlotRef::Erased(&erased_commitment)
                    }
                    LedgerBodySlot::Live { salt, body } => BodySlotRef::Live(salt, body),
                    LedgerBodySlot::Erased(commitment) => BodySlotRef::Erased(commitment),
                    LedgerBodySlot::Header(_) | LedgerBodySlot::Skipped => {
                        return Err(StoredLeaf::missing_body_error());
                    }
                };
                builder.push_slot(slot, options.frame_bytes, options.compression);
            }
        }
        builder.finish(&head.header(), &head.hash(), head.raw_bytes(), options.compression)
    }
}

impl Ledger {
    /// Returns `corrupt` if a local segment with one of these leaves has a wrong checksum. [`Ledger::erase`] passes
    /// over such damage.
    pub fn check_frame_checksums(&self, positions: &Positions) -> Result<()> {
        let files = &*self.files;
        let view = self.files.indexed_view()?;
        for number in 1..=view.segment_count() {
            let seqs = files.segment_seqs(&view, number)?;
            if !positions.overlaps(seqs.start, seqs.end)
                || files.archived_segments().is_archived(&view, number)?
            {
                continue;
            }
            let mut offset = HEADER_BYTES as u64;
            let limit = files.blocks_end_offset(&view, number)?;
            let mut window = files.open_window(number, STREAM_READ_BYTES)?;
            while offset < limit {
                let head = window.read_head(offset, limit)?;
                window.check_frames(offset, &head)?;
                offset += head.block_bytes();
            }
        }
        Ok(())
    }
}

/// The commitment of the leaf `seq`, if it is among the readable `leaves` of a block.
fn find_commitment(leaves: &[StoredLeaf], seq: u64) -> Option<Hash> {
    leaves[leaves.binary_search_by_key(&seq, |leaf| leaf.seq).ok()?].commitment()
}

impl FileWindow {
    /// Returns the block head at `offset`, with its offset. If it is damaged and the policy is
    /// [`DamagePolicy::Skip`], returns the next valid head whose block number is above `after_block`.
    pub fn next_head(
        &mut self,
        offset: u64,
        limit: u64,
        after_block: Option<u64>,
        on_damage: DamagePolicy,
    ) -> Result<(u64, BlockHead)> {
        match self.read_head(offset, limit) {
            Err(error) if error.code() == Code::Corrupt && on_damage == DamagePolicy::Skip => {
                self.find_head(offset + 1, limit, after_block)?.ok_or(error)
            }
            head => Ok((offset, head?)),
        }
    }

    /// `size` bytes at `offset`, with zeros for the damaged chunks of an encrypted file.
    pub fn read_zeroing_damage(&mut self, offset: u64, size: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(size);
        while bytes.len() < size {
            let position = offset + bytes.len() as u64;
            let chunk_bytes = (ENCRYPTION_CHUNK_BYTES
                - (position % ENCRYPTION_CHUNK_BYTES as u64) as usize)
                .min(size - bytes.len());
            match self.get_if_intact(position, chunk_bytes)? {
                Some(readable) => bytes.extend_from_slice(readable),
                None => bytes.resize(bytes.len() + chunk_bytes, 0),
            }
        }
        Ok(bytes)
    }

    fn check_frames(&mut self, offset: u64, head: &BlockHead) -> Result<()> {
        for kind in [FrameKind::Leaves, FrameKind::Bodies] {
            for index in 0..head.frame_count(kind) {
                self.read_stored_frame(offset, &head.frame(kind, index))?;
            }
        }
        Ok(())
    }

    /// The slots of a body frame of the block at `offset`; `None` if it is damaged.
    fn intact_slots(
        &mut self,
        offset: u64,
        frame: &FrameEntry,
    ) -> Result<Option<Vec<LedgerBodySlot>>> {
        let Some(raw) = none_if_corrupt(self.read_frame(offset, frame))? else { return Ok(None) };
        Ok((0..frame.leaf_count).map(|index| read_slot(&raw, frame.leaf_count, index)).collect())
    }
}
