//! Removes documents from a damaged segment. An erasure or a purge first corrects single wrong bytes, and then passes
//! over the remaining damage:
//! - A damaged piece without a document to remove is copied, so it stays as damaged as it was.
//! - A damaged piece with such a document becomes zeros. Its records were unreadable before.
//! - The other frames of its block are rewritten as usual. Their checksums are right, but the block cannot be compared
//!   with the tree.
//!
//! A segment keeps its documents if its file header, its trailer or the head of its last block is damaged, or if a block with right checksums differs from the
//! tree. The latter is a sign of tampering, and the documents are the evidence.

use crate::disk::encryption::CHUNK_BYTES;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Result};
use crate::ledger::format::block::{BlockBuilder, BlockHead, FrameKind, FrameRef, SlotRef};
use crate::ledger::format::frame::read_slot;
use crate::ledger::format::leaf::{Slot, StoredLeaf};
use crate::ledger::inspect::inspect;
use crate::ledger::read::window::{STREAM_BYTES, Window};
use crate::ledger::store::Store;
use crate::proof::{Hash, Positions, commitment};

/// What a rewrite of a segment does at damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::ledger) enum AtDamage {
    /// It fails with `corrupt`.
    Fail,
    /// It continues.
    Pass,
}

impl Store {
    /// Rewrites the segment `number`. If it is damaged, corrects it as far as possible and passes over the rest.
    pub(in crate::ledger) fn despite_damage(
        &self,
        number: u32,
        rewrite: impl Fn(AtDamage) -> Result<()>,
    ) -> Result<()> {
        match rewrite(AtDamage::Fail) {
            Err(error) if error.code() == Code::Corrupt => {
                // The damage stays in the list unless it is corrected.
                self.pool().damages().note(&error);
                self.mend(&self.segment_path(number))?;
                rewrite(AtDamage::Pass)
            }
            rewritten => rewritten,
        }
    }

    /// Returns `corrupt` unless all checksums are right in the local segments that have one of the leaves `positions`.
    pub(in crate::ledger) fn check_frames(&self, positions: &Positions) -> Result<()> {
        let view = self.loaded()?;
        for number in 1..=view.segment_count() {
            let seqs = self.seqs_of(&view, number)?;
            if !positions.meets(seqs.start, seqs.end) || self.is_archived(&view, number)? {
                continue;
            }
            let (mut offset, limit) = (HEADER_BYTES as u64, self.blocks_end(&view, number)?);
            let mut window = self.window(number, STREAM_BYTES)?;
            while offset < limit {
                let head = window.head(offset, limit)?;
                window.check_frames(offset, &head)?;
                offset += head.block_bytes();
            }
        }
        Ok(())
    }

    /// The block at `offset`, which may be damaged, without the documents for which `is_due` returns true.
    pub(in crate::ledger) fn salvaged_block(
        &self,
        window: &mut Window,
        offset: u64,
        head: &BlockHead,
        is_due: &dyn Fn(u64) -> bool,
        builder: &mut BlockBuilder,
    ) -> Result<Vec<u8>> {
        let tree = match self.frontier(head.first_seq()) {
            // The hashes of the last leaves before the block are computed from these leaves, which are damaged.
            Err(error)
                if error.code() == Code::Corrupt
                    && error
                        .place()
                        .is_some_and(|(file, _)| !file.starts_with(self.tiles_dir())) =>
            {
                None
            }
            tree => Some(tree?),
        };
        if let Some(mut tree) = tree
            && window.has_sound_frames(offset, head)?
        {
            let found = self.checked(window, offset, head, &mut tree)?;
            return self.erased_block(window, offset, head, &found.leaves, is_due, builder);
        }
        let leaves = inspect(window, offset, head, self.collection()).leaves;
        for index in 0..head.frame_count(FrameKind::Leaves) {
            let frame = head.frame(FrameKind::Leaves, index);
            let stored = window.salvage(offset + frame.offset, frame.stored_bytes)?;
            builder.push_stored(FrameKind::Leaves, &frame, &stored);
        }
        let options = self.options();
        for index in 0..head.frame_count(FrameKind::Bodies) {
            let frame = head.frame(FrameKind::Bodies, index);
            let seqs = head.first_seq() + frame.first_leaf..;
            if !seqs.clone().take(frame.count).any(is_due) {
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

/// The commitment of the leaf `seq`, if it is among the readable `leaves` of a block.
fn commitment_of(leaves: &[StoredLeaf], seq: u64) -> Option<Hash> {
    leaves[leaves.binary_search_by_key(&seq, |leaf| leaf.seq).ok()?].commitment()
}

impl Window {
    /// The head at `offset`, and this offset. With [`AtDamage::Pass`], the next valid head follows a damaged one. Its block
    /// has a higher number than `after`.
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

    /// Whether all frames of the block at `offset` match their checksums.
    fn has_sound_frames(&mut self, offset: u64, head: &BlockHead) -> Result<bool> {
        match self.check_frames(offset, head) {
            Err(error) if error.code() == Code::Corrupt => Ok(false),
            checked => checked.map(|()| true),
        }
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
        let raw = match self.frame(offset, frame) {
            Err(error) if error.code() == Code::Corrupt => return Ok(None),
            raw => raw?,
        };
        Ok((0..frame.count).map(|index| read_slot(&raw, frame.count, index)).collect())
    }
}
