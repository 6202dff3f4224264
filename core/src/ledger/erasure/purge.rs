//! Erases the bodies of a dropped collection. Each segment is rewritten with all slots erased:
//! salts and bodies are removed, commitments are kept, and leaf frames are copied unchanged, so
//! every leaf, root and proof stays valid. The new file replaces the old one by a rename. After a
//! crash, every segment is either completely old or completely new, and the next purge continues.
//!
//! A purge also finishes the last segment, even if it is not full. Its trailer contains the flag
//! `is_purged`. An older restart point is still valid for it if sequence number and head at the end
//! are equal.
//!
//! Each block is hashed and compared with its header and the tiles before its bodies are erased.
//! Otherwise damaged bodies would become commitments that cannot be verified. `segment_rewrite.rs` describes
//! what happens to a segment that fails this check.
//!
//! Some leaf frames contain commitments (`tree/leaf_hashes.rs`). The erased slots of these leaves have the
//! same ones, so all body frames have one format.

use std::path::Path;

use super::segment_rewrite::SegmentRewrite;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::ledger::Ledger;
use crate::ledger::format::block::BlockHead;
use crate::ledger::format::footer::{BlockIndexEntry, SegmentTrailer, SparseIndex};
use crate::ledger::read::buffered_file::{FileWindow, STREAM_READ_BYTES};
use crate::ledger::read::locate::read_trailer;
use crate::ledger::tree::stored_levels::SegmentKind;
use crate::ledger::view::LedgerView;

impl Ledger {
    /// For a dropped collection: erases the body of every record, segment by segment, and keeps all
    /// leaves, roots and proofs. It can be repeated after a crash. Returns `corrupt` if a segment keeps
    /// its bodies (`erasure/segment_rewrite.rs` lists the causes). Other segments are erased.
    pub fn purge_bodies(&self) -> Result<()> {
        self.purge_with_progress(&|| {})
    }

    /// [`Ledger::purge_bodies`], with a call of `on_segment_done` after each segment.
    pub fn purge_with_progress(&self, on_segment_done: &dyn Fn()) -> Result<()> {
        if self.sealed_end_seq() != self.position().end_seq {
            let detail = "blocks are sealed and not yet appended; append or unseal them first";
            return Err(Error::new(Code::Internal, detail));
        }
        let files = &*self.files;
        let _guard = files.rewrite_lock.lock();
        files.index_active_segment(&mut files.lock_appender())?;
        let segment_count = files.current_view().segment_count();
        SegmentRewrite::for_each_segment(
            files,
            segment_count,
            &|_| true,
            on_segment_done,
            SegmentRewrite::purge,
        )
    }
}

impl SegmentRewrite<'_> {
    fn purge(mut self) -> Result<()> {
        let files = self.files;
        let segment_number = self.segment_number;
        let appender = &mut *files.lock_appender();
        files.index_active_segment(appender)?;
        let mut view = LedgerView::clone(&files.current_view());
        let mut window = files.open_window(segment_number, STREAM_READ_BYTES)?;
        let blocks_end_offset = files.blocks_end_offset(&view, segment_number)?;
        if window.is_archived()
            || read_trailer(&mut window)?.is_some_and(|trailer| trailer.is_purged)
        {
            // An earlier attempt may have renamed the file without making that durable.
            if appender.is_dir_unsynced() {
                files.sync_dir(files.dir())?;
            }
            return Ok(());
        }
        let temporary_path = files.temporary_path(segment_number);
        let trailer = self.write_purged(&mut window, blocks_end_offset, &temporary_path);
        let trailer = trailer.inspect_err(|_| {
            // If this fails too, the next open removes the file.
            let _ = files.pool().vfs().unlink(&temporary_path);
        })?;
        // Windows refuses to replace open files on some volumes.
        drop(window);
        let _replace_guard = files.replace_lock.lock();
        files.rename_segment(&temporary_path, segment_number)?;
        // The old file is gone, so readers need the new offsets even if the sync fails.
        let sync_result = files.sync_dir(files.dir());
        appender.mark_dir_dirty(sync_result.is_err());
        view.replace_segment(files.new_finished_segment(segment_number, trailer));
        view.file_replacement_count += 1;
        files.publish(view, appender);
        sync_result
    }

    /// Writes and syncs the erased copy of a segment whose blocks end at `blocks_end_offset`.
    fn write_purged(
        &mut self,
        window: &mut FileWindow,
        blocks_end_offset: u64,
        path: &Path,
    ) -> Result<SegmentTrailer> {
        let file = self.files.create_segment(path, self.segment_number, SegmentKind::Original)?;
        let mut read_offset = HEADER_BYTES as u64;
        let mut write_offset = HEADER_BYTES as u64;
        let mut index = SparseIndex::default();
        // The head of a block is its stored prefix: the header fields and the directory of its frames.
        let mut last_head = None::<BlockHead>;
        let mut frontier = None;
        while read_offset < blocks_end_offset {
            let previous_block_id = last_head.as_ref().map(BlockHead::id);
            let (block_offset, head) = window.next_head(
                read_offset,
                blocks_end_offset,
                previous_block_id,
                self.on_damage,
            )?;
            let bytes = self.rewrite_block(window, block_offset, &head, &mut frontier)?;
            // Blocks whose heads are damaged become zeros.
            let entry = BlockIndexEntry {
                first_seq: head.first_seq(),
                block_id: head.id(),
                offset: write_offset + (block_offset - read_offset),
            };
            if block_offset > read_offset {
                file.write_all_at(&vec![0; (block_offset - read_offset) as usize], write_offset)
                    .during("write", path)?;
                index.add_ignoring_stride(entry);
            } else {
                index.add_if_stride_reached(entry);
            }
            write_offset = entry.offset;
            file.write_all_at(&bytes, write_offset).during("write", path)?;
            read_offset = block_offset + head.block_bytes();
            write_offset += bytes.len() as u64;
            last_head = Some(head);
        }
        let trailer = last_head.and_then(|last_head| {
            index.trailer(write_offset, last_head.id() + 1, last_head.end_seq(), last_head.hash())
        });
        let trailer = trailer.ok_or_else(|| {
            Error::corrupt(window.path(), read_offset, "the segment has no block")
        })?;
        let trailer = SegmentTrailer { is_purged: true, ..trailer };
        file.write_all_at(&index.encode_footer(&trailer), write_offset).during("write", path)?;
        file.sync_data().during("write", path)?;
        Ok(trailer)
    }
}
