//! Removes the documents of hidden records ([`Hidden`](super::hidden::Hidden)) from the segments. A segment that
//! contains some is written again, with their slots erased. Leaf frames and all other blocks are copied as they are,
//! so every leaf, root and proof stays valid. The new file replaces the old one by a rename.
//!
//! ```text
//!   blocks so far ──▶ blockchain_000002.dat.tmp ──sync──▶ │ lock appender │ later blocks, footer, sync, rename │ publish
//! ```
//!
//! Blocks can be appended meanwhile. These are copied too, until few are left. Only the last steps keep the appender
//! waiting.
//!
//! The blocks have other offsets in the new file. A restart point from before names an offset of the old one. So the
//! file header says that the segment was written again, and `Store::settled_end` finds the end by the hash of the
//! last block. Thus neither the restart point nor the segment depends on the order in which they are replaced.
//!
//! Before a block loses a document, it is hashed and compared with the tree (`purge.rs` explains why).

use std::path::PathBuf;
use std::sync::Arc;

use super::damaged::{AtDamage, SegmentRewrite};
use crate::disk::VfsFile;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result, Storage};
use crate::ledger::Ledger;
use crate::ledger::format::block::FrameKind;
use crate::ledger::format::footer::{IndexEntry, SparseIndex, Trailer};
use crate::ledger::format::frame::read_slot;
use crate::ledger::format::leaf::Slot;
use crate::ledger::read::window::{HOP_BYTES, STREAM_BYTES, Window};
use crate::ledger::tree::levels::SegmentKind;
use crate::ledger::view::View;
use crate::ledger::write::append::Appender;
use crate::lsm::cache::Kind;
use crate::proof::Positions;

/// The appender waits while at most this many bytes are copied and synced, unless blocks are appended faster than
/// copied.
const LEFT_BYTES_MAX: u64 = 1 << 20;
/// Limit of the passes that copy appended blocks before the appender waits.
const PASSES_MAX: usize = 5;

/// The new file of a segment, while it is written.
struct SegmentCopy<'a> {
    rewrite: SegmentRewrite<'a>,
    file: Arc<dyn VfsFile>,
    path: PathBuf,
    /// The records to erase.
    due: &'a Positions,
    /// The end of the copied blocks in the old file, and in the new one.
    from: u64,
    to: u64,
    index: SparseIndex,
    /// The number of the last copied block, and the first leaf after it.
    last_block: Option<u64>,
    next_seq: u64,
}

impl Ledger {
    /// Removes the documents of hidden records below the end from the segments. Blocks can be added meanwhile.
    /// `on_segment_done` is called after each segment. Returns `corrupt` if a segment keeps its documents
    /// (`erasure/damaged.rs` lists the causes). Archived segments stay as they are (`archive/removal.rs`).
    pub fn erase(&self, positions: &Positions, finished: &dyn Fn()) -> Result<()> {
        let count = self.store.loaded()?.segment_count();
        let is_due = |seq| positions.contains(seq);
        SegmentRewrite::each(&self.store, count, &is_due, finished, |it| it.erase(positions))
    }
}

impl SegmentRewrite<'_> {
    fn erase(self, due: &Positions) -> Result<()> {
        let SegmentRewrite { store, number, at_damage, .. } = self;
        let _turn = store.rewriting.lock();
        let view = store.loaded()?;
        let seqs = store.seqs_of(&view, number)?;
        if seqs.is_empty()
            || !due.meets(seqs.start, seqs.end)
            || store.archived().contains(&view, number)?
        {
            return Ok(());
        }
        let limit = store.blocks_end(&view, number)?;
        let mut window = store.window(number, HOP_BYTES)?;
        if at_damage == AtDamage::Fail && !holds_documents(&mut window, limit, due)? {
            return Ok(());
        }
        // Copy without the appender's lock, until few blocks are left. Then lock it for the rest.
        let replaced = SegmentCopy::new(self, due, seqs.start).and_then(|mut copy| {
            let mut limit = limit;
            for _ in 0..PASSES_MAX {
                copy.extend(&mut store.window(number, STREAM_BYTES)?, limit)?;
                copy.sync()?;
                limit = store.blocks_end(&*store.loaded()?, number)?;
                if limit.saturating_sub(copy.from) <= LEFT_BYTES_MAX {
                    break;
                }
            }
            copy.replace(&mut store.lock())
        });
        replaced.inspect_err(|_| {
            // If this fails too, the next open removes the file.
            let _ = store.pool().vfs().unlink(&store.temporary_path(number));
        })
    }
}

/// Whether a segment, whose blocks end at `limit`, still has the document of one of the records in `to_erase`.
fn holds_documents(window: &mut Window, limit: u64, due: &Positions) -> Result<bool> {
    let mut offset = HEADER_BYTES as u64;
    while offset < limit {
        let head = window.head(offset, limit)?;
        let first_seq = head.first_seq();
        if due.meets(first_seq, head.end_seq() - 1) {
            for index in 0..head.frame_count(FrameKind::Bodies) {
                let frame = head.frame(FrameKind::Bodies, index);
                let start = first_seq + frame.first_leaf;
                let mut next = due.first_from(start);
                let end = start + frame.count as u64;
                if next.is_none_or(|seq| seq >= end) {
                    continue;
                }
                let raw = window.frame(offset, &frame)?;
                while let Some(seq) = next.filter(|seq| *seq < end) {
                    let slot = read_slot(&raw, frame.count, (seq - start) as usize);
                    if !matches!(slot, Some(Slot::Erased(_))) {
                        return Ok(true);
                    }
                    next = due.first_from(seq + 1);
                }
            }
        }
        offset += head.block_bytes();
    }
    Ok(false)
}

impl<'a> SegmentCopy<'a> {
    /// Creates the file for a segment that begins with leaf `next_seq`.
    fn new(rewrite: SegmentRewrite<'a>, due: &'a Positions, next_seq: u64) -> Result<Self> {
        let SegmentRewrite { store, number, .. } = rewrite;
        let path = store.temporary_path(number);
        let index = SparseIndex::default();
        let file = store.create_segment(&path, number, SegmentKind::Rewritten)?;
        let (from, to) = (HEADER_BYTES as u64, HEADER_BYTES as u64);
        Ok(SegmentCopy { rewrite, file, path, due, from, to, index, last_block: None, next_seq })
    }

    /// Adds the blocks that were appended meanwhile to the copy, and renames it over the old file.
    fn replace(mut self, appender: &mut Appender) -> Result<()> {
        let SegmentRewrite { store, number, .. } = self.rewrite;
        store.load_tail(appender)?;
        let mut view = View::clone(&store.current());
        let limit = store.blocks_end(&view, number)?;
        let is_finished = number as usize <= view.finished.len();
        let is_synced = self.from == limit && !is_finished;
        self.extend(&mut store.window(number, STREAM_BYTES)?, limit)?;
        // Describe the new file in the view. A finished segment also needs a new footer.
        let old_file_id = match is_finished {
            true => {
                let old = store.segment(&view, number as usize - 1)?;
                let old_file_id = old.file_id;
                let old = old.trailer;
                let footer_offset = self.to;
                let entries = self.index.len();
                let trailer = Trailer { footer_offset, entries, ..old };
                let footer = self.index.footer(&trailer);
                self.file.write_all_at(&footer, self.to).during("write", &self.path)?;
                view.replace(store.new_segment(number, trailer));
                old_file_id
            }
            false => {
                let missing =
                    || Error::new(Code::Internal, "the unfinished segment is not indexed");
                let tail = view.tail.as_mut().ok_or_else(missing)?;
                tail.index = Some(self.index.clone());
                view.end.offset = self.to;
                std::mem::replace(&mut tail.file_id, store.cache().new_file_id(Kind::Frames))
            }
        };
        // Make the copy durable, rename it, and publish the view.
        if !is_synced {
            self.sync()?;
        }
        assert!(self.from >= limit, "the new file has all blocks of the old one");
        let _replacing = store.replacing.lock();
        store.rename_segment(&self.path, number)?;
        // The old file is gone. So the new view is needed also if this fails: with the old one, the next block would
        // be written to a wrong offset.
        let synced = store.sync_dir(store.dir());
        appender.note_dir(synced.is_err());
        let old_rows_id = store.rows_id();
        view.epoch += 1;
        store.publish(view, appender);
        store.cache().forget(&[old_file_id, old_rows_id]);
        synced
    }

    /// Copies the blocks that follow, up to `limit`.
    fn extend(&mut self, window: &mut Window, limit: u64) -> Result<()> {
        // Neighbouring blocks that do not change are copied together.
        let mut unchanged_from = self.from;
        let mut offset = self.from;
        while offset < limit {
            let (start, head) =
                window.next_head(offset, limit, self.last_block, self.rewrite.at_damage)?;
            let follows_damage = start > offset;
            if follows_damage && self.due.meets(self.next_seq, head.first_seq()) {
                self.copy_bytes(window, unchanged_from, offset)?;
                self.write(&vec![0; (start - offset) as usize])?;
                unchanged_from = start;
            }
            offset = start;
            (self.last_block, self.next_seq) = (Some(head.id()), head.end_seq());
            let first_seq = head.first_seq();
            let end = offset + head.block_bytes();
            let is_due = self.due.meets(first_seq, head.end_seq() - 1);
            if is_due {
                self.copy_bytes(window, unchanged_from, offset)?;
                unchanged_from = offset;
            }
            let target = self.to + (offset - unchanged_from);
            let entry = IndexEntry { first_seq, block: head.id(), offset: target };
            match follows_damage {
                true => self.index.add(entry),
                false => self.index.note(entry),
            }
            if is_due {
                let bytes = self.rewrite.block(window, offset, &head, &mut None)?;
                self.write(&bytes)?;
                unchanged_from = end;
            }
            offset = end;
        }
        self.copy_bytes(window, unchanged_from, offset)?;
        self.from = offset;
        Ok(())
    }

    fn copy_bytes(&mut self, window: &mut Window, mut from: u64, end: u64) -> Result<()> {
        while from < end {
            let size = (end - from).min(STREAM_BYTES as u64) as usize;
            let bytes = match self.rewrite.at_damage {
                AtDamage::Fail => window.get(from, size)?.map(<[u8]>::to_vec),
                AtDamage::Pass => Some(window.salvage(from, size)?),
            };
            let Some(bytes) = bytes else {
                return Err(Error::corrupt(window.path(), from, "the segment ends too early"));
            };
            self.write(&bytes)?;
            from += size as u64;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.file.write_all_at(bytes, self.to).during("write", &self.path)?;
        self.to += bytes.len() as u64;
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        self.file.sync_data().during("write", &self.path)
    }
}
