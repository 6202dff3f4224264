//! Removes the documents of hidden records ([`Hidden`](super::hidden::Hidden)) from the segments. A segment that contains
//! some is written again, with their slots erased. Leaf frames and all other blocks are copied as they are, so every
//! leaf, root and proof stays valid. The new file replaces the old one by a rename.
//!
//! ```text
//!   blocks so far ──▶ blockchain_000002.dat.tmp ──sync──▶ │ lock appender │ later blocks, footer, sync, rename │ publish
//! ```
//!
//! Blocks can be appended meanwhile. These are copied too, until few are left. Only the last steps keep the appender
//! waiting.
//!
//! The blocks have other offsets in the new file. A restart point from before names an offset of the old one. So the file
//! header says that the segment was written again, and [`Store::settled_end`] finds the end by the hash of the last block.
//! Thus neither the restart point nor the segment depends on the order in which they are replaced.
//!
//! A block with an erased slot is hashed and compared with the tree before (`purge.rs` explains why).

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::damaged::AtDamage;
use crate::disk::VfsFile;
use crate::disk::found::found;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result, Storage};
use crate::ledger::format::block::{BlockBuilder, BlockHead, FrameKind, SlotRef};
use crate::ledger::format::footer::{IndexEntry, SparseIndex, Trailer};
use crate::ledger::format::frame::read_slot;
use crate::ledger::format::leaf::{Slot, StoredLeaf};
use crate::ledger::inspect::{Inspection, inspect};
use crate::ledger::position::LedgerPosition;
use crate::ledger::read::window::{HOP_BYTES, STREAM_BYTES, Window};
use crate::ledger::store::Store;
use crate::ledger::tree::hashing::commitments;
use crate::ledger::view::{Segment, View};
use crate::ledger::write::append::Appender;
use crate::ledger::write::recover::purge_name;
use crate::proof::{Frontier, Positions};
use crate::table::cache::Kind;

/// The appender waits while at most this many bytes are copied and synced, unless blocks are appended faster than copied.
const LEFT_BYTES_MAX: u64 = 1 << 20;
/// Limit of the passes that copy appended blocks before the appender waits.
const PASSES_MAX: usize = 5;

/// The new file of a segment, while it is written.
struct Copy<'a> {
    store: &'a Store,
    file: Arc<dyn VfsFile>,
    path: PathBuf,
    /// The records to erase.
    due: &'a Positions,
    /// The end of the copied blocks in the old file, and in the new one.
    from: u64,
    to: u64,
    index: SparseIndex,
    builder: BlockBuilder,
    at_damage: AtDamage,
    /// The number of the last copied block, and the first leaf after it.
    last_block: Option<u64>,
    next_seq: u64,
}

impl Store {
    /// Erases the documents of the records `due`, which must be hidden and below the end. Calls `finished` after each
    /// segment. Archived segments stay as they are (`archive/removal.rs`).
    ///
    /// A segment keeps its documents if `damaged.rs` cannot pass over its damage. Then returns the first damage.
    pub fn erase(&self, due: &Positions, finished: &dyn Fn()) -> Result<()> {
        let mut erased = Ok(());
        for number in 1..=self.loaded()?.segment_count() {
            match self.despite_damage(number, |at_damage| self.erase_in(number, due, at_damage)) {
                Err(error) if error.code() == Code::Corrupt => erased = erased.and(Err(error)),
                result => result?,
            }
            finished();
        }
        erased
    }

    fn erase_in(&self, number: u32, due: &Positions, at_damage: AtDamage) -> Result<()> {
        let _turn = self.rewriting.lock();
        let view = self.loaded()?;
        let seqs = self.seqs_of(&view, number)?;
        if seqs.is_empty() || !due.meets(seqs.start, seqs.end) || self.is_archived(&view, number)? {
            return Ok(());
        }
        let limit = self.blocks_end(&view, number)?;
        let mut window = self.window(number, HOP_BYTES)?;
        if at_damage == AtDamage::Fail && !holds_documents(&mut window, limit, due)? {
            return Ok(());
        }
        let path = self.dir().join(purge_name(number));
        let replaced = self.new_copy(number, path.clone(), due).and_then(|mut copy| {
            (copy.at_damage, copy.next_seq) = (at_damage, seqs.start);
            let mut limit = limit;
            for _ in 0..PASSES_MAX {
                copy.extend(&mut self.window(number, STREAM_BYTES)?, limit)?;
                copy.sync()?;
                let view = self.loaded()?;
                limit = self.blocks_end(&view, number)?;
                if limit.saturating_sub(copy.from) <= LEFT_BYTES_MAX {
                    break;
                }
            }
            self.replace(number, copy, &mut self.lock())
        });
        replaced.inspect_err(|_| {
            // If this fails too, the next open removes the file.
            let _ = self.pool().vfs().unlink(&path);
        })
    }

    /// The leaves of a segment.
    pub(super) fn seqs_of(&self, view: &View, number: u32) -> Result<Range<u64>> {
        let place = number as usize - 1;
        if place < view.finished.len() {
            return match self.segment(view, place) {
                // A restore has left this file for a lost segment.
                Err(error) if error.code() == Code::Corrupt && self.is_empty_segment(number) => {
                    Ok(0..0)
                }
                segment => segment.map(|it| it.trailer.first_seq..it.trailer.end_seq),
            };
        }
        let first = view.tail.as_ref().and_then(|tail| tail.index.as_ref()?.first());
        let first_seq =
            match (first.filter(|it| it.offset == HEADER_BYTES as u64), place.checked_sub(1)) {
                (Some(first), _) => first.first_seq,
                (None, Some(before)) => self.segment(view, before)?.trailer.end_seq,
                (None, None) => 0,
            };
        Ok(first_seq..view.end.end_seq)
    }

    /// Whether the file of a segment has only its header.
    fn is_empty_segment(&self, number: u32) -> bool {
        self.window(number, HEADER_BYTES).is_ok_and(|it| it.file_bytes() == HEADER_BYTES as u64)
    }

    /// The end of the blocks in a segment.
    pub fn blocks_end(&self, view: &View, number: u32) -> Result<u64> {
        match number as usize <= view.finished.len() {
            true => Ok(self.segment(view, number as usize - 1)?.trailer.footer_offset),
            false => Ok(view.end.offset),
        }
    }

    fn new_copy<'a>(&'a self, number: u32, path: PathBuf, due: &'a Positions) -> Result<Copy<'a>> {
        let file = self.new_file(&path, &self.rewritten_segment_header(number)?)?;
        let (index, builder) = (SparseIndex::default(), BlockBuilder::default());
        let (from, to) = (HEADER_BYTES as u64, HEADER_BYTES as u64);
        let (at_damage, last_block, next_seq) = (AtDamage::Fail, None, 0);
        Ok(Copy {
            store: self,
            file,
            path,
            due,
            from,
            to,
            index,
            builder,
            at_damage,
            last_block,
            next_seq,
        })
    }

    /// Creates the file of a rewritten segment.
    pub fn new_file(&self, path: &Path, header: &[u8]) -> Result<Arc<dyn VfsFile>> {
        let create = || {
            found(self.pool().vfs().unlink(path))?;
            let file = self.pool().vfs().create(path, false)?;
            file.write_all_at(header, 0).map(|()| file)
        };
        create().during("write", path)
    }

    /// Gives the file of a rewritten segment the name of the old one.
    pub fn rename_segment(&self, from: &Path, number: u32) -> Result<()> {
        let path = self.segment_path(number);
        // A reader may open the old file again between the first `forget` and the rename. The
        // second `forget` closes that handle.
        self.pool().forget(&path);
        self.pool().vfs().rename(from, &path).during("rename", &path)?;
        self.pool().forget(&path);
        Ok(())
    }

    /// Adds the blocks that were appended meanwhile to the copy, and puts it in the place of the old file.
    fn replace(&self, number: u32, mut copy: Copy<'_>, appender: &mut Appender) -> Result<()> {
        self.load_tail(appender)?;
        let mut view = View::clone(&self.current());
        let limit = self.blocks_end(&view, number)?;
        let is_finished = number as usize <= view.finished.len();
        let is_synced = copy.from == limit && !is_finished;
        copy.extend(&mut self.window(number, STREAM_BYTES)?, limit)?;
        let old_file_id = match is_finished {
            true => {
                let old = self.segment(&view, number as usize - 1)?;
                let (old_file_id, old) = (old.file_id, old.trailer);
                let (footer_offset, entries) = (copy.to, copy.index.len());
                let trailer = Trailer { footer_offset, entries, ..old };
                let footer = copy.index.footer(&trailer);
                copy.file.write_all_at(&footer, copy.to).during("write", &copy.path)?;
                view.replace(Segment::new(number, self.cache().new_file_id(Kind::Frames), trailer));
                old_file_id
            }
            false => {
                let missing =
                    || Error::new(Code::Internal, "the unfinished segment is not indexed");
                let tail = view.tail.as_mut().ok_or_else(missing)?;
                tail.index = Some(copy.index.clone());
                view.end.offset = copy.to;
                std::mem::replace(&mut tail.file_id, self.cache().new_file_id(Kind::Frames))
            }
        };
        if !is_synced {
            copy.sync()?;
        }
        let _replacing = self.replacing.lock();
        self.rename_segment(&copy.path, number)?;
        // The old file is gone. So the new view is needed also if this fails: with the old one, the next block would be
        // written to a wrong offset.
        let synced = self.sync_dir(self.dir());
        appender.dirty.dir |= synced.is_err();
        let old_rows_id = self.rows_id();
        view.epoch += 1;
        self.publish(view, appender);
        self.cache().forget(&[old_file_id, old_rows_id]);
        synced
    }

    /// Corrects the end of the current view, if no file was read yet and the last segment was written again since the
    /// restart point.
    pub fn settle(&self, appender: &mut Appender) -> Result<()> {
        let mut view = View::clone(&self.current());
        if view.is_loaded() {
            return Ok(());
        }
        let mut window = self.window(view.end.segment, HOP_BYTES)?;
        let offset = self.settled_end(&mut window, &view.end)?;
        if offset != view.end.offset {
            view.end.offset = offset;
            self.publish(view, appender);
        }
        Ok(())
    }

    /// The offset at which the blocks of the last segment end. If the segment was written again since the restart point
    /// with the position `end`, this is another offset than the one in `end`.
    pub fn settled_end(&self, window: &mut Window, end: &LedgerPosition) -> Result<u64> {
        if end.segment == 0 || !self.is_rewritten(end.segment, window)? {
            return Ok(end.offset);
        }
        let (mut offset, limit) = (HEADER_BYTES as u64, window.file_bytes());
        let mut last_id = None;
        while offset < limit {
            let head = match window.head(offset, limit) {
                Err(error) if error.code() == Code::Corrupt => {
                    match window.find_head(offset + 1, limit, last_id)? {
                        Some((next, head)) => {
                            offset = next;
                            head
                        }
                        None => break,
                    }
                }
                head => head?,
            };
            offset += head.block_bytes();
            last_id = Some(head.id());
            if (head.end_seq(), head.hash()) == (end.end_seq, end.head) {
                return Ok(offset);
            }
        }
        // The caller compares the blocks with the position, and reports the damage.
        Ok(end.offset)
    }
}

/// Whether a segment, whose blocks end at `limit`, still has the document of one of the records `due`.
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

impl Copy<'_> {
    /// Copies the blocks that follow, up to `limit`.
    fn extend(&mut self, window: &mut Window, limit: u64) -> Result<()> {
        // Neighbouring blocks that do not change are copied together.
        let mut unchanged_from = self.from;
        let mut offset = self.from;
        while offset < limit {
            let (start, head) = window.next_head(offset, limit, self.last_block, self.at_damage)?;
            let follows_damage = start > offset;
            if follows_damage && self.due.meets(self.next_seq, head.first_seq()) {
                self.copy_bytes(window, unchanged_from, offset)?;
                self.write(&vec![0; (start - offset) as usize])?;
                unchanged_from = start;
            }
            offset = start;
            (self.last_block, self.next_seq) = (Some(head.id()), head.end_seq());
            let (first_seq, end) = (head.first_seq(), offset + head.block_bytes());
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
                let (store, due, builder) = (self.store, self.due, &mut self.builder);
                let bytes = match self.at_damage {
                    AtDamage::Fail => {
                        store.without_documents(window, offset, &head, due, builder)?
                    }
                    AtDamage::Pass => store.salvaged_block(
                        window,
                        offset,
                        &head,
                        &|seq| due.contains(seq),
                        builder,
                    )?,
                };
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
            let bytes = match self.at_damage {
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

impl Store {
    /// The block at `offset` without the documents of the records `due`.
    fn without_documents(
        &self,
        window: &mut Window,
        offset: u64,
        head: &BlockHead,
        due: &Positions,
        builder: &mut BlockBuilder,
    ) -> Result<Vec<u8>> {
        let found = self.checked(window, offset, head, &mut self.frontier(head.first_seq())?)?;
        self.erased_block(window, offset, head, &found.leaves, &|seq| due.contains(seq), builder)
    }

    /// Reads and hashes the block at `offset`. Returns `corrupt` if it is damaged or differs from the tree. `tree`
    /// contains the leaves before the block, and then also those of the block.
    pub fn checked(
        &self,
        window: &mut Window,
        offset: u64,
        head: &BlockHead,
        tree: &mut Frontier,
    ) -> Result<Inspection> {
        let found = inspect(window, offset, head, self.collection());
        if let Some(fault) = found.faults.first() {
            return Err(Error::corrupt(window.path(), fault.offset, fault.what.clone()));
        }
        let is_right = match found.whole_hashes() {
            Some(hashes) => self.grow_if_right(tree, head, hashes)?,
            None => false,
        };
        if !is_right {
            let what = "the block's leaves differ from the tree; its documents are kept";
            return Err(Error::corrupt(window.path(), offset, what));
        }
        Ok(found)
    }

    /// The block at `offset`, with the slots erased for which `is_due` returns true. `leaves` are those of the block,
    /// with their documents.
    pub fn erased_block(
        &self,
        window: &mut Window,
        offset: u64,
        head: &BlockHead,
        leaves: &[StoredLeaf],
        is_due: &dyn Fn(u64) -> bool,
        builder: &mut BlockBuilder,
    ) -> Result<Vec<u8>> {
        let options = self.options();
        for index in 0..head.frame_count(FrameKind::Leaves) {
            let frame = head.frame(FrameKind::Leaves, index);
            builder.push_stored(FrameKind::Leaves, &frame, window.stored(offset, &frame)?);
        }
        self.push_slots(window, offset, head, leaves, is_due, builder)?;
        builder.finish(&head.header(), &head.hash(), head.raw_bytes(), options.compression)
    }

    /// Adds the body frames of the block at `offset` to `builder`, as [`Store::erased_block`] does.
    pub fn push_slots(
        &self,
        window: &mut Window,
        offset: u64,
        head: &BlockHead,
        leaves: &[StoredLeaf],
        is_due: &dyn Fn(u64) -> bool,
        builder: &mut BlockBuilder,
    ) -> Result<()> {
        let options = self.options();
        for index in 0..head.frame_count(FrameKind::Bodies) {
            let frame = head.frame(FrameKind::Bodies, index);
            let start = frame.first_leaf as usize;
            let slots = leaves.get(start..start + frame.count).unwrap_or_default();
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
        Ok(())
    }
}
