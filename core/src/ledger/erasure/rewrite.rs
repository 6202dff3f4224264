//! Removes the documents of hidden records ([`HiddenRecords`](super::hidden::HiddenRecords)) from the segments. A
//! segment that contains some is written again, with their slots erased. A slot is the entry of one leaf in a
//! body frame. Leaf frames and all other blocks are copied as they are, so every leaf, root and proof stays
//! valid. The new file replaces the old one by a rename.
//!
//! ```text
//!   blocks so far ──▶ blockchain_000002.dat.tmp ──sync──▶ │ lock appender │ later blocks, footer, sync, rename │ publish
//! ```
//!
//! Blocks can be appended meanwhile. These are copied too, until few are left. Only the last steps keep the appender
//! waiting.
//!
//! The blocks have other offsets in the new file. A restart point from before names an offset of the old one. So the
//! file header says that the segment was written again, and `LedgerFiles::resolve_end_offset` finds the end by the
//! hash of the last block. Thus neither the restart point nor the segment depends on the order in which they are
//! replaced.
//!
//! Before a block loses a document, it is hashed and compared with the tree (`purge.rs` explains why).

use std::path::PathBuf;
use std::sync::Arc;

use super::segment_rewrite::{DamagePolicy, SegmentRewrite};
use crate::disk::VfsFile;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::ledger::Ledger;
use crate::ledger::format::block::FrameKind;
use crate::ledger::format::footer::{BlockIndexEntry, SegmentTrailer, SparseIndex};
use crate::ledger::format::frame::read_slot;
use crate::ledger::format::leaf::LedgerBodySlot;
use crate::ledger::read::buffered_file::{FileWindow, HEAD_SCAN_BYTES, STREAM_READ_BYTES};
use crate::ledger::tree::stored_levels::SegmentKind;
use crate::ledger::view::LedgerView;
use crate::ledger::write::append::Appender;
use crate::lsm::cache::CacheKind;
use crate::proof::Positions;

/// The appender waits while at most this many bytes are copied and synced, unless blocks are appended faster than
/// copied.
const FINAL_PASS_BYTES_MAX: u64 = 1 << 20;
/// Limit of the passes that copy appended blocks before the appender waits.
const PASSES_MAX: usize = 5;

/// The new file of a segment, while it is written.
struct SegmentCopy<'a> {
    rewrite: SegmentRewrite<'a>,
    file: Arc<dyn VfsFile>,
    path: PathBuf,
    /// The records to erase.
    to_erase: &'a Positions,
    /// The end of the copied blocks in the old file, and in the new one.
    read_offset: u64,
    write_offset: u64,
    index: SparseIndex,
    /// The number of the last copied block, and the first leaf after it.
    last_block: Option<u64>,
    next_seq: u64,
}

impl Ledger {
    /// Removes the documents of hidden records below the end from the segments. Blocks can be added meanwhile.
    /// `on_segment_done` is called after each segment. Returns `corrupt` if a segment keeps its documents
    /// (`erasure/segment_rewrite.rs` lists the causes). Archived segments stay unchanged (`archive/rewrite.rs`).
    pub fn erase(&self, positions: &Positions, on_segment_done: &dyn Fn()) -> Result<()> {
        let segment_count = self.files.indexed_view()?.segment_count();
        let should_erase = |seq| positions.contains(seq);
        SegmentRewrite::for_each_segment(
            &self.files,
            segment_count,
            &should_erase,
            on_segment_done,
            |rewrite| rewrite.erase(positions),
        )
    }
}

impl SegmentRewrite<'_> {
    fn erase(self, to_erase: &Positions) -> Result<()> {
        let SegmentRewrite { files, segment_number: number, on_damage, .. } = self;
        let _guard = files.rewrite_lock.lock();
        let view = files.indexed_view()?;
        let seqs = files.segment_seqs(&view, number)?;
        if seqs.is_empty()
            || !to_erase.overlaps(seqs.start, seqs.end)
            || files.archived_segments().is_archived(&view, number)?
        {
            return Ok(());
        }
        let blocks_end = files.blocks_end_offset(&view, number)?;
        let mut window = files.open_window(number, HEAD_SCAN_BYTES)?;
        if on_damage == DamagePolicy::Fail && !has_any_document(&mut window, blocks_end, to_erase)?
        {
            return Ok(());
        }
        // Copy without the appender's lock, until few blocks are left. Then lock it for the rest.
        let result = SegmentCopy::new(self, to_erase, seqs.start).and_then(|mut copy| {
            let mut blocks_end = blocks_end;
            for _ in 0..PASSES_MAX {
                copy.copy_blocks(&mut files.open_window(number, STREAM_READ_BYTES)?, blocks_end)?;
                copy.sync()?;
                blocks_end = files.blocks_end_offset(&*files.indexed_view()?, number)?;
                if blocks_end.saturating_sub(copy.read_offset) <= FINAL_PASS_BYTES_MAX {
                    break;
                }
            }
            copy.install(&mut files.lock_appender())
        });
        result.inspect_err(|_| {
            // If this fails too, the next open removes the file.
            let _ = files.pool().vfs().unlink(&files.temporary_path(number));
        })
    }
}

/// Whether a segment, whose blocks end at `blocks_end`, still has the document of one of the records in `to_erase`.
fn has_any_document(
    window: &mut FileWindow,
    blocks_end: u64,
    to_erase: &Positions,
) -> Result<bool> {
    let mut offset = HEADER_BYTES as u64;
    while offset < blocks_end {
        let head = window.read_head(offset, blocks_end)?;
        let first_seq = head.first_seq();
        if to_erase.overlaps(first_seq, head.end_seq() - 1) {
            for index in 0..head.frame_count(FrameKind::Bodies) {
                let frame = head.frame(FrameKind::Bodies, index);
                let start = first_seq + frame.first_leaf_index;
                let mut next_seq = to_erase.first_from(start);
                let end = start + frame.leaf_count as u64;
                if next_seq.is_none_or(|seq| seq >= end) {
                    continue;
                }
                let raw = window.read_frame(offset, &frame)?;
                while let Some(seq) = next_seq.filter(|seq| *seq < end) {
                    let slot = read_slot(&raw, frame.leaf_count, (seq - start) as usize);
                    if !matches!(slot, Some(LedgerBodySlot::Erased(_))) {
                        return Ok(true);
                    }
                    next_seq = to_erase.first_from(seq + 1);
                }
            }
        }
        offset += head.block_bytes();
    }
    Ok(false)
}

impl<'a> SegmentCopy<'a> {
    /// Creates the file for a segment that begins with leaf `next_seq`.
    fn new(rewrite: SegmentRewrite<'a>, to_erase: &'a Positions, next_seq: u64) -> Result<Self> {
        let SegmentRewrite { files, segment_number: number, .. } = rewrite;
        let path = files.temporary_path(number);
        let index = SparseIndex::default();
        let file = files.create_segment(&path, number, SegmentKind::Rewritten)?;
        let (read_offset, write_offset) = (HEADER_BYTES as u64, HEADER_BYTES as u64);
        Ok(SegmentCopy {
            rewrite,
            file,
            path,
            to_erase,
            read_offset,
            write_offset,
            index,
            last_block: None,
            next_seq,
        })
    }

    /// Adds the blocks that were appended meanwhile to the copy, and renames it over the old file.
    fn install(mut self, appender: &mut Appender) -> Result<()> {
        let SegmentRewrite { files, segment_number: number, .. } = self.rewrite;
        files.index_active_segment(appender)?;
        let mut view = LedgerView::clone(&files.current_view());
        let blocks_end = files.blocks_end_offset(&view, number)?;
        let is_finished = number as usize <= view.finished_segments.len();
        let is_synced = self.read_offset == blocks_end && !is_finished;
        self.copy_blocks(&mut files.open_window(number, STREAM_READ_BYTES)?, blocks_end)?;
        // Describe the new file in the view. A finished segment also needs a new footer.
        let old_file_id = if is_finished {
            let old = files.finished_segment(&view, number as usize - 1)?;
            let old_file_id = old.file_id;
            let old_trailer = old.trailer;
            let footer_offset = self.write_offset;
            let index_entry_count = self.index.len();
            let trailer = SegmentTrailer { footer_offset, index_entry_count, ..old_trailer };
            let footer = self.index.encode_footer(&trailer);
            self.file.write_all_at(&footer, self.write_offset).during("write", &self.path)?;
            view.replace_segment(files.new_finished_segment(number, trailer));
            old_file_id
        } else {
            let not_indexed_error =
                || Error::new(Code::Internal, "the unfinished segment is not indexed");
            let active_segment = view.active_segment.as_mut().ok_or_else(not_indexed_error)?;
            active_segment.index = Some(self.index.clone());
            view.end.offset = self.write_offset;
            std::mem::replace(
                &mut active_segment.file_id,
                files.cache().new_file_id(CacheKind::Frames),
            )
        };
        // Make the copy durable, rename it, and publish the view.
        if !is_synced {
            self.sync()?;
        }
        assert!(self.read_offset >= blocks_end, "the new file has all blocks of the old one");
        let _replace_guard = files.replace_lock.lock();
        files.rename_segment(&self.path, number)?;
        // The old file is gone. So the new view is needed also if this fails: with the old one, the next block would
        // be written to a wrong offset.
        let sync_result = files.sync_dir(files.dir());
        appender.mark_dir_dirty(sync_result.is_err());
        let old_row_cache_id = files.row_cache_id();
        view.file_replacement_count += 1;
        files.publish(view, appender);
        files.cache().evict_files(&[old_file_id, old_row_cache_id]);
        sync_result
    }

    /// Copies the blocks that follow, up to `blocks_end`.
    fn copy_blocks(&mut self, window: &mut FileWindow, blocks_end: u64) -> Result<()> {
        // Neighbouring blocks that do not change are copied together.
        let mut unchanged_start = self.read_offset;
        let mut offset = self.read_offset;
        while offset < blocks_end {
            let (block_offset, head) =
                window.next_head(offset, blocks_end, self.last_block, self.rewrite.on_damage)?;
            let follows_damage = block_offset > offset;
            if follows_damage && self.to_erase.overlaps(self.next_seq, head.first_seq()) {
                self.copy_bytes(window, unchanged_start, offset)?;
                self.write(&vec![0; (block_offset - offset) as usize])?;
                unchanged_start = block_offset;
            }
            offset = block_offset;
            (self.last_block, self.next_seq) = (Some(head.id()), head.end_seq());
            let first_seq = head.first_seq();
            let end = offset + head.block_bytes();
            let should_erase = self.to_erase.overlaps(first_seq, head.end_seq() - 1);
            if should_erase {
                self.copy_bytes(window, unchanged_start, offset)?;
                unchanged_start = offset;
            }
            let new_offset = self.write_offset + (offset - unchanged_start);
            let entry = BlockIndexEntry { first_seq, block_id: head.id(), offset: new_offset };
            if follows_damage {
                self.index.add_ignoring_stride(entry)
            } else {
                self.index.add_if_stride_reached(entry)
            }
            if should_erase {
                let bytes = self.rewrite.rewrite_block(window, offset, &head, &mut None)?;
                self.write(&bytes)?;
                unchanged_start = end;
            }
            offset = end;
        }
        self.copy_bytes(window, unchanged_start, offset)?;
        self.read_offset = offset;
        Ok(())
    }

    fn copy_bytes(&mut self, window: &mut FileWindow, mut offset: u64, end: u64) -> Result<()> {
        while offset < end {
            let size = (end - offset).min(STREAM_READ_BYTES as u64) as usize;
            let bytes = match self.rewrite.on_damage {
                DamagePolicy::Fail => window.get(offset, size)?.map(<[u8]>::to_vec),
                DamagePolicy::Skip => Some(window.read_zeroing_damage(offset, size)?),
            };
            let Some(bytes) = bytes else {
                return Err(Error::corrupt(window.path(), offset, "the segment ends too early"));
            };
            self.write(&bytes)?;
            offset += size as u64;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all_at(bytes, self.write_offset).during("write", &self.path)?;
        self.write_offset += bytes.len() as u64;
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        self.file.sync_data().during("write", &self.path)
    }
}
