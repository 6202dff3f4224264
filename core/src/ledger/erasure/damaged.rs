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
use crate::ledger::format::block::{BlockHead, FrameKind, FrameRef, SlotRef};
use crate::ledger::format::frame::read_slot;
use crate::ledger::format::leaf::{Slot, StoredLeaf};
use crate::ledger::inspect::inspect;
use crate::ledger::read::window::{STREAM_BYTES, Window};
use crate::ledger::store::Store;
use crate::proof::{Frontier, Hash, Positions, commitment};

/// How the rewrite of a segment handles damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) enum AtDamage {
    /// It fails with `corrupt`.
    Fail,
    /// It skips the damaged part, and continues.
    Pass,
}

/// One attempt to write a segment again without some documents. `rewrite.rs` does this for an erasure, and `purge.rs`
/// for a purge.
pub(super) struct SegmentRewrite<'a> {
    pub store: &'a Store,
    pub number: u32,
    pub at_damage: AtDamage,
    eraser: BlockEraser<'a>,
}

impl<'a> SegmentRewrite<'a> {
    /// Calls `rewrite` for each of the first `count` segments, and `on_segment_done` after it. If a segment is
    /// damaged, corrects it as far as possible and passes over the rest. Returns the first damage for which a segment
    /// keeps its documents.
    pub fn each(
        store: &'a Store,
        count: u32,
        is_due: &'a dyn Fn(u64) -> bool,
        finished: &dyn Fn(),
        rewrite: impl Fn(Self) -> Result<()>,
    ) -> Result<()> {
        let mut outcome = Ok(());
        for number in 1..=count {
            let attempt = |at_damage| {
                let eraser = BlockEraser::new(store.options(), is_due);
                rewrite(SegmentRewrite { store, number, at_damage, eraser })
            };
            let rewritten = match attempt(AtDamage::Fail) {
                Err(error) if error.code() == Code::Corrupt => {
                    // The damage stays in the list unless it is corrected.
                    store.pool().damages().note(&error);
                    store.mend(&store.segment_path(number)).and_then(|_| attempt(AtDamage::Pass))
                }
                rewritten => rewritten,
            };
            match rewritten {
                Err(error) if error.code() == Code::Corrupt => outcome = outcome.and(Err(error)),
                result => result?,
            }
            finished();
        }
        outcome
    }

    /// Encodes the block at `offset` without the documents to erase. On entry, `tree` is the tree before the block,
    /// if known. On return, it is the tree after the block.
    pub fn block(
        &mut self,
        window: &mut Window,
        offset: u64,
        head: &BlockHead,
        tree: &mut Option<Frontier>,
    ) -> Result<Vec<u8>> {
        let store = self.store;
        let load = || store.tree().frontier(head.first_seq());
        if self.at_damage == AtDamage::Pass {
            let is_of_leaves = |(file, _): (&Path, _)| !file.starts_with(store.tiles_dir());
            *tree = match load() {
                // The hashes of the last leaves before the block are computed from these leaves, which are damaged.
                Err(it) if it.code() == Code::Corrupt && it.place().is_some_and(is_of_leaves) => {
                    None
                }
                tree => Some(tree?),
            };
            if tree.is_none() || unless_corrupt(window.check_frames(offset, head))?.is_none() {
                return self.salvaged(window, offset, head);
            }
        }
        let tree = match tree {
            Some(tree) => tree,
            empty => empty.insert(load()?),
        };
        let found = store.tree().checked(window, offset, head, tree)?;
        self.eraser.erased(window, offset, head, &found.leaves)
    }

    /// [`SegmentRewrite::block`] for a block that cannot be compared with the tree.
    fn salvaged(&mut self, window: &mut Window, offset: u64, head: &BlockHead) -> Result<Vec<u8>> {
        let BlockEraser { builder, options, is_due } = &mut self.eraser;
        let leaves = inspect(window, offset, head, self.store.collection()).leaves;
        for index in 0..head.frame_count(FrameKind::Leaves) {
            let frame = head.frame(FrameKind::Leaves, index);
            let stored = window.salvage(offset + frame.offset, frame.stored_bytes)?;
            builder.push_stored(FrameKind::Leaves, &frame, &stored);
        }
        for index in 0..head.frame_count(FrameKind::Bodies) {
            let frame = head.frame(FrameKind::Bodies, index);
            let seqs = head.first_seq() + frame.first_leaf..;
            if !seqs.clone().take(frame.count).any(*is_due) {
                let stored = window.salvage(offset + frame.offset, frame.stored_bytes)?;
                builder.push_body_frame(&frame, &stored, options.compression);
                continue;
            }
            let Some(slots) = window.sound_slots(offset, &frame)? else {
                builder.push_body_frame(&frame, &vec![0; frame.stored_bytes], options.compression);
                continue;
            };
            for (slot, seq) in slots.iter().zip(seqs) {
                let erased;
                let slot = match slot {
                    Slot::Live { salt, body } if is_due(seq) => {
                        // If the leaf is lost, nothing can be verified with this commitment.
                        erased =
                            commitment_of(&leaves, seq).unwrap_or_else(|| commitment(salt, body));
                        SlotRef::Erased(&erased)
                    }
                    Slot::Live { salt, body } => SlotRef::Live(salt, body),
                    Slot::Erased(commitment) => SlotRef::Erased(commitment),
                    Slot::Header(_) | Slot::Skipped => return Err(StoredLeaf::lacks_body()),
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
        let store = &*self.store;
        let view = self.store.loaded()?;
        for number in 1..=view.segment_count() {
            let seqs = store.seqs_of(&view, number)?;
            if !positions.meets(seqs.start, seqs.end) || store.archived().contains(&view, number)? {
                continue;
            }
            let mut offset = HEADER_BYTES as u64;
            let limit = store.blocks_end(&view, number)?;
            let mut window = store.window(number, STREAM_BYTES)?;
            while offset < limit {
                let head = window.head(offset, limit)?;
                window.check_frames(offset, &head)?;
                offset += head.block_bytes();
            }
        }
        Ok(())
    }
}

/// The commitment of the leaf `seq`, if it is among the readable `leaves` of a block.
fn commitment_of(leaves: &[StoredLeaf], seq: u64) -> Option<Hash> {
    leaves[leaves.binary_search_by_key(&seq, |leaf| leaf.seq).ok()?].commitment()
}

impl Window {
    /// Returns the block head at `offset`, with its offset. If it is damaged and the policy is
    /// [`DamagePolicy::Skip`], returns the next valid head whose block number is above `after_block`.
    pub fn next_head(
        &mut self,
        offset: u64,
        limit: u64,
        after: Option<u64>,
        at_damage: AtDamage,
    ) -> Result<(u64, BlockHead)> {
        match self.head(offset, limit) {
            Err(error) if error.code() == Code::Corrupt && at_damage == AtDamage::Pass => {
                self.find_head(offset + 1, limit, after)?.ok_or(error)
            }
            head => Ok((offset, head?)),
        }
    }

    /// `size` bytes at `offset`, with zeros for the damaged chunks of an encrypted file.
    pub fn salvage(&mut self, offset: u64, size: usize) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(size);
        while bytes.len() < size {
            let at = offset + bytes.len() as u64;
            let piece = (CHUNK_BYTES - (at % CHUNK_BYTES as u64) as usize).min(size - bytes.len());
            match self.readable(at, piece)? {
                Some(found) => bytes.extend_from_slice(found),
                None => bytes.resize(bytes.len() + piece, 0),
            }
        }
        Ok(bytes)
    }

    fn check_frames(&mut self, offset: u64, head: &BlockHead) -> Result<()> {
        for kind in [FrameKind::Leaves, FrameKind::Bodies] {
            for index in 0..head.frame_count(kind) {
                self.stored(offset, &head.frame(kind, index))?;
            }
        }
        Ok(())
    }

    /// The slots of a body frame of the block at `offset`; `None` if it is damaged.
    fn sound_slots(&mut self, offset: u64, frame: &FrameRef) -> Result<Option<Vec<Slot>>> {
        let Some(raw) = unless_corrupt(self.frame(offset, frame))? else { return Ok(None) };
        Ok((0..frame.count).map(|index| read_slot(&raw, frame.count, index)).collect())
    }
}
