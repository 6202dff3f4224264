//! Builds a block again without some of its documents, for segments, archived objects and backups. The head
//! of a block has its header fields and the directory of its frames. A slot is the entry of one leaf in a
//! body frame: its salt and document, or only their commitment after an erasure.

use crate::error::Result;
use crate::ledger::LedgerOptions;
use crate::ledger::format::block::{BlockBuilder, BlockHead, BodySlotRef, FrameKind};
use crate::ledger::format::leaf::{LedgerBodySlot, StoredLeaf};
use crate::ledger::read::buffered_file::FileWindow;
use crate::ledger::tree::hashing::compute_commitments;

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
            self.builder.push_stored_frame(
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
        assert_eq!(
            leaves.len() as u64,
            head.leaf_count(),
            "the document of a missing leaf would stay"
        );
        let BlockEraser { builder, options, should_erase } = self;
        for index in 0..head.frame_count(FrameKind::Bodies) {
            let frame = head.frame(FrameKind::Bodies, index);
            let frame_leaves = &leaves[frame.first_leaf_index as usize..][..frame.leaf_count];
            let needs_erasure = |leaf: &StoredLeaf| {
                matches!(leaf.body_slot, LedgerBodySlot::Live { .. }) && should_erase(leaf.seq)
            };
            if !frame_leaves.iter().any(needs_erasure) {
                let stored = window.read_stored_frame(offset, &frame)?;
                builder.push_stored_body_frame(&frame, stored, options.compression);
                continue;
            }
            for (leaf, commitment) in frame_leaves.iter().zip(compute_commitments(frame_leaves)) {
                let commitment = commitment.ok_or_else(StoredLeaf::missing_body_error)?;
                let slot = match &leaf.body_slot {
                    LedgerBodySlot::Live { salt, body } if !should_erase(leaf.seq) => {
                        BodySlotRef::Live(salt, body)
                    }
                    _ => BodySlotRef::Erased(&commitment),
                };
                builder.push_slot(slot, options.frame_bytes, options.compression);
            }
        }
        builder.finish(&head.header(), &head.hash(), head.raw_bytes(), options.compression)
    }
}
