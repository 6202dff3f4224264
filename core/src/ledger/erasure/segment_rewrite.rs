//! The steps that an erasure and a purge share. If a segment is damaged, they first correct single wrong bytes, and
//! then pass over the remaining damage:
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
use crate::disk::damage::unless_corrupt;
use crate::disk::encryption::CHUNK_BYTES;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Result};
use crate::ledger::Ledger;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::{BlockHead, FrameKind, FrameRef, SlotRef};
use crate::ledger::format::frame::read_slot;
use crate::ledger::format::leaf::{BodySlot, StoredLeaf};
use crate::ledger::inspect::inspect;
use crate::ledger::read::buffered_file::{FileWindow, STREAM_BYTES};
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
    pub number: u32,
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
                rewrite(SegmentRewrite { files, number, on_damage, eraser })
            };
            let rewritten = match attempt(DamagePolicy::Fail) {
                Err(error) if error.code() == Code::Corrupt => {
                    // The damage stays in the list unless it is corrected.
                    files.pool().damages().report(&error);
                    files
                        .correct_segment(&files.segment_path(number))
                        .and_then(|_| attempt(DamagePolicy::Skip))
                }
                rewritten => rewritten,
            };
            match rewritten {
                Err(error) if error.code() == Code::Corrupt => outcome = outcome.and(Err(error)),
                result => result?,
            }
            on_segment_done();
        }
        outcome
    }

    /// Encodes the block at `offset` without the documents to erase. On entry, `tree` is the tree before the block,
    /// if known. On return, it is the tree after the block.
    pub fn rewrite_block(
        &mut self,
        window: &mut FileWindow,
        offset: u64,
        head: &BlockHead,
        tree: &mut Option<Frontier>,
    ) -> Result<Vec<u8>> {
        let files = self.files;
        let load = || files.tree().frontier(head.first_seq());
        if self.on_damage == DamagePolicy::Skip {
            let is_in_segment = |(file, _): (&Path, _)| !file.starts_with(files.tiles_dir());
            *tree = match load() {
                // The hashes of the last leaves before the block are computed from these leaves, which are damaged.
                Err(it) if it.code() == Code::Corrupt && it.place().is_some_and(is_in_segment) => {
                    None
                }
                tree => Some(tree?),
            };
            if tree.is_none() || unless_corrupt(window.check_frames(offset, head))?.is_none() {
                return self.salvage_block(window, offset, head);
            }
        }
        let tree = match tree {
            Some(tree) => tree,
            empty => empty.insert(load()?),
        };
        let inspection = files.tree().verify_block(window, offset, head, tree)?;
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
        let leaves = inspect(window, offset, head, self.files.collection()).leaves;
        for index in 0..head.frame_count(FrameKind::Leaves) {
            let frame = head.frame(FrameKind::Leaves, index);
            let stored = window.salvage(offset + frame.offset, frame.stored_bytes)?;
            builder.push_stored(FrameKind::Leaves, &frame, &stored);
        }
        for index in 0..head.frame_count(FrameKind::Bodies) {
            let frame = head.frame(FrameKind::Bodies, index);
            let seqs = head.first_seq() + frame.first_leaf..;
            if !seqs.clone().take(frame.count).any(*should_erase) {
                let stored = window.salvage(offset + frame.offset, frame.stored_bytes)?;
                builder.push_body_frame(&frame, &stored, options.compression);
                continue;
            }
            let Some(slots) = window.intact_slots(offset, &frame)? else {
                builder.push_body_frame(&frame, &vec![0; frame.stored_bytes], options.compression);
                continue;
            };
            for (slot, seq) in slots.iter().zip(seqs) {
                let erased;
                let slot = match slot {
                    BodySlot::Live { salt, body } if should_erase(seq) => {
                        // If the leaf is lost, nothing can be verified with this commitment.
                        erased =
                            find_commitment(&leaves, seq).unwrap_or_else(|| commitment(salt, body));
                        SlotRef::Erased(&erased)
                    }
                    BodySlot::Live { salt, body } => SlotRef::Live(salt, body),
                    BodySlot::Erased(commitment) => SlotRef::Erased(commitment),
                    BodySlot::Header(_) | BodySlot::Skipped => {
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
    pub fn check_frames(&self, positions: &Positions) -> Result<()> {
        let files = &*self.files;
        let view = self.files.loaded_view()?;
        for number in 1..=view.segment_count() {
            let seqs = files.segment_seqs(&view, number)?;
            if !positions.meets(seqs.start, seqs.end) || files.archived().contains(&view, number)? {
                continue;
            }
            let mut offset = HEADER_BYTES as u64;
            let limit = files.blocks_end(&view, number)?;
            let mut window = files.open_window(number, STREAM_BYTES)?;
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
    pub fn salvage(&mut self, offset: u64, size: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(size);
        while bytes.len() < size {
            let position = offset + bytes.len() as u64;
            let piece_bytes =
                (CHUNK_BYTES - (position % CHUNK_BYTES as u64) as usize).min(size - bytes.len());
            match self.get_if_intact(position, piece_bytes)? {
                Some(readable) => bytes.extend_from_slice(readable),
                None => bytes.resize(bytes.len() + piece_bytes, 0),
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
    fn intact_slots(&mut self, offset: u64, frame: &FrameRef) -> Result<Option<Vec<BodySlot>>> {
        let Some(raw) = unless_corrupt(self.read_frame(offset, frame))? else { return Ok(None) };
        Ok((0..frame.count).map(|index| read_slot(&raw, frame.count, index)).collect())
    }
}
