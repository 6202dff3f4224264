//! Erases the bodies of a dropped collection. Each segment is rewritten with all slots erased:
//! salts and bodies are removed, commitments are kept, and leaf frames are copied unchanged, so
//! every leaf, root and proof stays valid. The new file replaces the old one by a rename. After a
//! crash, every segment is either completely old or completely new, and the next purge continues.
//!
//! A purge also finishes the last segment, even if it is not full. Its trailer contains the flag
//! `purged`. An older restart point is still valid for it if sequence number and head at the end
//! are equal.
//!
//! Each block is hashed and compared with its header and the tiles before its bodies are erased.
//! Otherwise damaged bodies would become commitments that cannot be verified. `damaged.rs` describes
//! what happens to a segment that fails this check.
//!
//! Some leaf frames contain commitments (`tree/leaf_hashes.rs`). The erased slots of these leaves have the
//! same ones, so all body frames have one format.

use std::path::Path;

use super::damaged::SegmentRewrite;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result, Storage};
use crate::ledger::Ledger;
use crate::ledger::format::block::BlockHead;
use crate::ledger::format::footer::{IndexEntry, SparseIndex, Trailer};
use crate::ledger::read::locate::read_trailer;
use crate::ledger::read::window::{STREAM_BYTES, Window};
use crate::ledger::tree::levels::SegmentKind;
use crate::ledger::view::View;

impl Ledger {
    /// For a dropped collection: erases the body of every record, segment by segment, and keeps all
    /// leaves, roots and proofs. It can be repeated after a crash. Returns `corrupt` if a segment keeps
    /// its bodies (`erasure/damaged.rs` lists the causes). Other segments are erased.
    pub fn purge_bodies(&self) -> Result<()> {
        self.purge_bodies_with(&|| {})
    }

    /// [`Ledger::purge_bodies`], with a call of `on_segment_done` after each segment.
    pub fn purge_bodies_with(&self, finished: &dyn Fn()) -> Result<()> {
        if self.sealed_end_seq() != self.position().end_seq {
            let detail = "blocks are sealed and not yet appended; append or unseal them first";
            return Err(Error::new(Code::Internal, detail));
        }
        let store = &*self.store;
        let _turn = store.rewriting.lock();
        store.load_tail(&mut store.lock())?;
        let count = store.current().segment_count();
        SegmentRewrite::each(store, count, &|_| true, finished, SegmentRewrite::purge)
    }
}

impl SegmentRewrite<'_> {
    fn purge(mut self) -> Result<()> {
        let store = self.store;
        let number = self.number;
        let appender = &mut *store.lock();
        store.load_tail(appender)?;
        let mut view = View::clone(&store.current());
        let mut window = store.window(number, STREAM_BYTES)?;
        let limit = store.blocks_end(&view, number)?;
        if window.is_archived() || read_trailer(&mut window)?.is_some_and(|trailer| trailer.purged)
        {
            // An earlier attempt may have renamed the file without making that durable.
            if appender.is_dir_unsynced() {
                store.sync_dir(store.dir())?;
            }
            return Ok(());
        }
        let temporary = store.temporary_path(number);
        let trailer = self.write_purged(&mut window, limit, &temporary);
        let trailer = trailer.inspect_err(|_| {
            // If this fails too, the next open removes the file.
            let _ = store.pool().vfs().unlink(&temporary);
        })?;
        // Windows refuses to replace open files on some volumes.
        drop(window);
        let _replacing = store.replacing.lock();
        store.rename_segment(&temporary, number)?;
        // The old file is gone, so readers need the new offsets even if the sync fails.
        let synced = store.sync_dir(store.dir());
        appender.note_dir(synced.is_err());
        view.replace(store.new_segment(number, trailer));
        view.epoch += 1;
        store.publish(view, appender);
        synced
    }

    /// Writes and syncs the erased copy of a segment whose blocks end at `limit`.
    fn write_purged(&mut self, window: &mut Window, limit: u64, path: &Path) -> Result<Trailer> {
        let file = self.store.create_segment(path, self.number, SegmentKind::Plain)?;
        let mut offset = HEADER_BYTES as u64;
        let mut target = HEADER_BYTES as u64;
        let mut index = SparseIndex::default();
        let mut last = None::<BlockHead>;
        let mut tree = None;
        while offset < limit {
            let after = last.as_ref().map(BlockHead::id);
            let (start, head) = window.next_head(offset, limit, after, self.at_damage)?;
            let bytes = self.block(window, start, &head, &mut tree)?;
            // Blocks whose heads are damaged become zeros.
            let entry = IndexEntry {
                first_seq: head.first_seq(),
                block: head.id(),
                offset: target + (start - offset),
            };
            if start > offset {
                file.write_all_at(&vec![0; (start - offset) as usize], target)
                    .during("write", path)?;
                index.add(entry);
            } else {
                index.note(entry);
            }
            target = entry.offset;
            file.write_all_at(&bytes, target).during("write", path)?;
            offset = start + head.block_bytes();
            target += bytes.len() as u64;
            last = Some(head);
        }
        let trailer =
            last.and_then(|last| index.trailer(target, last.id() + 1, last.end_seq(), last.hash()));
        let trailer = trailer
            .ok_or_else(|| Error::corrupt(window.path(), offset, "the segment has no block"))?;
        let trailer = Trailer { purged: true, ..trailer };
        file.write_all_at(&index.footer(&trailer), target).during("write", path)?;
        file.sync_data().during("write", path)?;
        Ok(trailer)
    }
}
