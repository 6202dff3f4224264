//! Builds a block again without some of its documents, for segments, archived objects and backups.

use crate::error::Result;
use crate::ledger::LedgerOptions;
use crate::ledger::format::block::{BlockBuilder, BlockHead, FrameKind, SlotRef};
use crate::ledger::format::leaf::{BodySlot, StoredLeaf};
use crate::ledger::read::buffered_file::FileWindow;
use crate::ledger::tree::hashing::commitments;

/// Replaces documents in blocks by their commitments.
pub(in crate::ledger) struct BlockEraser<'a> {
    pub builder: BlockBuilder,
    pub options: LedgerOptions,
    /// Decides by its sequence number whether a leaf loses its document.
    pub should_erase: &'a dyn Fn(u64) -> bool,
}

impl<'a> BlockEraser<'a> {
    pub fn new(options: LedgerOptions, should_erase: &'a dyn Fn(u64) -> bool) -> Self {
        BlockEraser { builder: BlockBuilder::default(), options, should_erase }
    }

    /// Encodes the block at `offset` without the documents to erase. `leaves` are all its leaves, with their
    /// documents.
    pub fn rebuild_block(
        &mut self,
        window: &mut FileWindow,
        offset: u64,
        head: &BlockHead,
        leaves: &[StoredLeaf],
    ) -> Result<Vec<u8>> {
        for index in 0..head.frame_count(FrameKind::Leaves) {
            let frame = head.frame(FrameKind::Leaves, index);
            self.builder.push_stored(
                FrameKind::Leaves,
                &frame,
                window.read_stored_frame(offset, &frame)?,
            );
        }
        self.rebuild_bodies(window, offset, head, leaves)
    }

    /// Like [`BlockEraser::rebuild_block`], if the builder has the leaf frames already.
    pub fn rebuild_bodies(
        &mut self,
        window: &mut FileWindow,
        offset: u64,
        head: &BlockHead,
        leaves: &[StoredLeaf],
    ) -> Result<Vec<u8>> {
        assert_eq!(leaves.len() as u64, head.count(), "the document of a missing leaf would stay");
        let BlockEraser { builder, options, should_erase } = self;
        for index in 0..head.frame_count(FrameKind::Bodies) {
            let frame = head.frame(FrameKind::Bodies, index);
            let slots = &leaves[frame.first_leaf as usize..][..frame.count];
            let needs_erasure = |leaf: &StoredLeaf| {
                matches!(leaf.slot, BodySlot::Live { .. }) && should_erase(leaf.seq)
            };
            if !slots.iter().any(needs_erasure) {
                let stored = window.read_stored_frame(offset, &frame)?;
                builder.push_body_frame(&frame, stored, options.compression);
                continue;
            }
            for (leaf, commitment) in slots.iter().zip(commitments(slots)) {
                let commitment = commitment.ok_or_else(StoredLeaf::missing_body_error)?;
                let slot = match &leaf.slot {
                    BodySlot::Live { salt, body } if !should_erase(leaf.seq) => {
                        SlotRef::Live(salt, body)
                    }
                    _ => SlotRef::Erased(&commitment),
                };
                builder.push_slot(slot, options.frame_bytes, options.compression);
            }
        }
        builder.finish(&head.header(), &head.hash(), head.raw_bytes(), options.compression)
    }
}
