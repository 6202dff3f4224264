//! Builds a block again without some of its documents, for segments, archived objects and backups.

use crate::error::Result;
use crate::ledger::LedgerOptions;
use crate::ledger::format::block::{BlockBuilder, BlockHead, FrameKind, SlotRef};
use crate::ledger::format::leaf::{Slot, StoredLeaf};
use crate::ledger::read::window::Window;
use crate::ledger::tree::hashing::commitments;

/// Replaces documents in blocks by their commitments.
pub(in crate::ledger) struct BlockEraser<'a> {
    pub builder: BlockBuilder,
    pub options: LedgerOptions,
    /// Decides by its sequence number whether a leaf loses its document.
    pub is_due: &'a dyn Fn(u64) -> bool,
}

impl<'a> BlockEraser<'a> {
    pub fn new(options: LedgerOptions, is_due: &'a dyn Fn(u64) -> bool) -> Self {
        BlockEraser { builder: BlockBuilder::default(), options, is_due }
    }

    /// Encodes the block at `offset` without the documents to erase. `leaves` are all its leaves, with their
    /// documents.
    pub fn erased(
        &mut self,
        window: &mut Window,
        offset: u64,
        head: &BlockHead,
        leaves: &[StoredLeaf],
    ) -> Result<Vec<u8>> {
        for index in 0..head.frame_count(FrameKind::Leaves) {
            let frame = head.frame(FrameKind::Leaves, index);
            self.builder.push_stored(FrameKind::Leaves, &frame, window.stored(offset, &frame)?);
        }
        self.with_bodies(window, offset, head, leaves)
    }

    /// Like [`BlockEraser::erased`], if the builder has the leaf frames already.
    pub fn with_bodies(
        &mut self,
        window: &mut Window,
        offset: u64,
        head: &BlockHead,
        leaves: &[StoredLeaf],
    ) -> Result<Vec<u8>> {
        assert_eq!(leaves.len() as u64, head.count(), "the document of a missing leaf would stay");
        let BlockEraser { builder, options, is_due } = self;
        for index in 0..head.frame_count(FrameKind::Bodies) {
            let frame = head.frame(FrameKind::Bodies, index);
            let slots = &leaves[frame.first_leaf as usize..][..frame.count];
            let changes =
                |leaf: &StoredLeaf| matches!(leaf.slot, Slot::Live { .. }) && is_due(leaf.seq);
            if !slots.iter().any(changes) {
                let stored = window.stored(offset, &frame)?;
                builder.push_body_frame(&frame, stored, options.compression);
                continue;
            }
            for (leaf, commitment) in slots.iter().zip(commitments(slots)) {
                let commitment = commitment.ok_or_else(StoredLeaf::lacks_body)?;
                let slot = match &leaf.slot {
                    Slot::Live { salt, body } if !is_due(leaf.seq) => SlotRef::Live(salt, body),
                    _ => SlotRef::Erased(&commitment),
                };
                builder.push_slot(slot, options.frame_bytes, options.compression);
            }
        }
        builder.finish(&head.header(), &head.hash(), head.raw_bytes(), options.compression)
    }
}
