//! Reads a ledger in sequence, block by block, without the cache: for backups, change feeds,
//! rebuilding tables and catching up. The end is fixed when the iterator is first used.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::buffered_file::{FileWindow, STREAM_READ_BYTES};
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result};
use crate::host::memory::{FREE_BODY_BYTES, charge_body};
use crate::ledger::files::{LedgerFiles, slot_len_matches};
use crate::ledger::format::block::{BlockHead, FrameEntry, FrameKind};
use crate::ledger::format::footer::BlockTarget;
use crate::ledger::format::frame::{borrow_body, borrow_leaf, read_leaf, read_slot};
use crate::ledger::format::leaf::{BorrowedBody, BorrowedLeaf, LedgerBodySlot, StoredLeaf};
use crate::ledger::view::LedgerView;

/// Limit for the bodies of one batch of leaves, because a batch is held in memory.
const BATCH_BODY_BYTES: u64 = 1 << 20;

/// Leaves in sequence order, including header leaves. After an error, the iterator ends.
#[derive(Debug)]
pub struct LedgerIter {
    files: Arc<LedgerFiles>,
    view: Option<Arc<LedgerView>>,
    next_seq: u64,
    with_bodies: bool,
    /// Whether bodies are returned as they were hashed, also if they contain the key.
    keeps_keys_in_bodies: bool,
    block: Option<BlockCursor>,
    /// The leaf that could not be read.
    failed_seq: Option<u64>,
}

/// The current block. Its leaf frames and body frames are read in parallel.
#[derive(Debug)]
struct BlockCursor {
    segment_number: u32,
    offset: u64,
    head: BlockHead,
    /// One window for leaf frames and one for body frames, because they are in different parts of
    /// the block. The second reads nothing if bodies are not needed.
    windows: [FileWindow; 2],
    frames: [Option<(FrameEntry, Bytes)>; 2],
}

impl LedgerIter {
    pub(in crate::ledger) fn new(
        files: Arc<LedgerFiles>,
        from_seq: u64,
        with_bodies: bool,
    ) -> LedgerIter {
        let view = None;
        let block = None;
        let failed_seq = None;
        let keeps_keys_in_bodies = false;
        LedgerIter {
            files,
            view,
            next_seq: from_seq,
            with_bodies,
            keeps_keys_in_bodies,
            block,
            failed_seq,
        }
    }

    /// Leaves the key of a record in its body if it is there. This is faster for callers that hash the leaves.
    pub fn leaving_keys_in_bodies(self) -> LedgerIter {
        LedgerIter { keeps_keys_in_bodies: true, ..self }
    }

    /// The next leaves, at most `leaves_max`; empty at the end. Large bodies make a batch shorter.
    pub fn next_batch(&mut self, leaves_max: usize) -> Result<Vec<StoredLeaf>> {
        let mut leaves = Vec::new();
        let mut body_bytes = 0;
        while leaves.len() < leaves_max && body_bytes < BATCH_BODY_BYTES {
            let Some(leaf) = self.next().transpose()? else { break };
            body_bytes += leaf.body_len;
            leaves.push(leaf);
        }
        Ok(leaves)
    }

    /// Passes the next leaves before `end_seq` to `should_skip`, and skips them until it returns false. Returns their
    /// number. This is faster than `next`, because the leaves are borrowed. They have no bodies unless `with_bodies`.
    ///
    /// It stops at the end of the block, and before an erased, hidden or damaged leaf. Only `next` returns these leaves
    /// and their errors.
    pub fn skip_borrowed(
        &mut self,
        end_seq: u64,
        with_bodies: bool,
        mut should_skip: impl FnMut(&BorrowedLeaf<'_>) -> Result<bool>,
    ) -> Result<u64> {
        let (Some(view), Some(block)) = (&self.view, &mut self.block) else { return Ok(0) };
        let first_seq = block.head.first_seq();
        let end_seq = end_seq.min(first_seq + block.head.leaf_count());
        let from_seq = self.next_seq;
        while self.next_seq < end_seq {
            let Some(leaf) = block.borrow_leaf_at(self.next_seq, first_seq, with_bodies) else {
                break;
            };
            let is_visible =
                matches!(self.files.is_hidden(leaf.seq, view.file_replacement_count), Ok(false));
            if !is_visible || !should_skip(&leaf)? {
                break;
            }
            self.next_seq += 1;
        }
        Ok(self.next_seq - from_seq)
    }

    /// After an error: continues after the leaves that cannot be read. Returns these leaves: one if only its document
    /// is damaged, and otherwise all of a damaged frame or block.
    pub fn skip_damage(&mut self) -> Result<Range<u64>> {
        let Some(seq) = self.failed_seq.take() else { return Ok(self.next_seq..self.next_seq) };
        let view = self.files.indexed_view()?;
        let resume_seq = match self.files.find_block(&view, BlockTarget::Seq(seq)) {
            Ok((head, address)) => {
                let leaf_index = seq - head.first_seq();
                let frame = head.frame_containing(FrameKind::Leaves, leaf_index);
                let raw = self.files.cached_frame(address, &frame);
                match raw
                    .and_then(|raw| self.files.decode_leaf(&raw, &frame, address, seq, leaf_index))
                {
                    Ok(_) => seq + 1,
                    Err(error) if error.code() != Code::Corrupt => return Err(error),
                    Err(_) => head.first_seq() + frame.first_leaf_index + frame.leaf_count as u64,
                }
            }
            Err(error) if error.code() != Code::Corrupt => return Err(error),
            Err(_) => self.files.next_readable_block_seq(&view, seq)?.unwrap_or(view.end.end_seq),
        };
        let resume_seq = resume_seq.max(seq + 1);
        self.view = Some(view);
        self.block = None;
        self.next_seq = resume_seq;
        Ok(seq..resume_seq)
    }

    fn try_next(&mut self) -> Result<Option<StoredLeaf>> {
        loop {
            let view = self.view.take().map_or_else(|| self.files.indexed_view(), Ok)?;
            match self.read(&view) {
                // The files were replaced. The leaf is in the new ones.
                Err(error) if self.files.should_retry(&error, view.file_replacement_count) => {
                    self.block = None
                }
                result => {
                    self.view = Some(view);
                    let record_damage =
                        |error: &_| self.files.pool().damage_registry().report(error);
                    return result.inspect_err(record_damage);
                }
            }
        }
    }

    fn read(&mut self, view: &LedgerView) -> Result<Option<StoredLeaf>> {
        if self.next_seq >= view.end.end_seq {
            return Ok(None);
        }
        // A block is large, so it is only moved at its end.
        let block = match &mut self.block {
            Some(block) if self.next_seq < block.head.end_seq() => block,
            current => {
                let block = match current.take() {
                    Some(block) => block.next(&self.files, view)?,
                    None => BlockCursor::find(&self.files, view, self.next_seq)?,
                };
                current.insert(block)
            }
        };
        let mut leaf =
            block.read_leaf_at(self.next_seq, self.with_bodies, !self.keeps_keys_in_bodies)?;
        let has_body = self.with_bodies || !matches!(leaf.body_slot, LedgerBodySlot::Skipped);
        // A hidden record is erased, but its document is still in the file.
        if has_body && self.files.is_hidden(leaf.seq, view.file_replacement_count)? {
            leaf = leaf.into_erased();
        }
        self.next_seq += 1;
        Ok(Some(leaf))
    }
}

impl Iterator for LedgerIter {
    type Item = Result<StoredLeaf>;

    fn next(&mut self) -> Option<Self::Item> {
        let result = self.try_next();
        if result.is_err() {
            self.failed_seq = Some(self.next_seq);
            self.next_seq = u64::MAX;
        }
        result.transpose()
    }
}

impl BlockCursor {
    fn find(files: &LedgerFiles, view: &LedgerView, seq: u64) -> Result<BlockCursor> {
        let (head, address) = files.find_block(view, BlockTarget::Seq(seq))?;
        let segment = address.segment_number;
        let offset = address.offset;
        let windows = files.open_window(segment, STREAM_READ_BYTES)?.into_pair();
        Ok(BlockCursor { segment_number: segment, offset, head, windows, frames: [None, None] })
    }

    fn next(self, files: &LedgerFiles, view: &LedgerView) -> Result<BlockCursor> {
        let BlockCursor { segment_number: mut segment, mut offset, head, mut windows, .. } = self;
        let expected_id_and_first_seq = (head.id() + 1, head.end_seq());
        offset += head.block_bytes();
        let mut blocks_end_offset = files.blocks_end_offset(view, segment)?;
        if offset >= blocks_end_offset {
            segment += 1;
            offset = HEADER_BYTES as u64;
            blocks_end_offset = files.blocks_end_offset(view, segment)?;
            windows = files.open_window(segment, STREAM_READ_BYTES)?.into_pair();
        }
        // The window of the bodies has usually read beyond their end.
        if windows[1].contains(offset, 1) {
            windows.swap(0, 1);
        }
        let head = windows[0].read_head(offset, blocks_end_offset)?;
        if (head.id(), head.first_seq()) != expected_id_and_first_seq {
            let path = files.segment_path(segment);
            return Err(Error::corrupt(&path, offset, "the block does not follow the last"));
        }
        Ok(BlockCursor { segment_number: segment, offset, head, windows, frames: [None, None] })
    }

    /// Reads a leaf. With `should_extract_key`, also takes the key out of its body.
    fn read_leaf_at(
        &mut self,
        seq: u64,
        with_body: bool,
        should_extract_key: bool,
    ) -> Result<StoredLeaf> {
        let leaf_index = seq - self.head.first_seq();
        if leaf_index == self.head.leaf_count() {
            return Ok(StoredLeaf::from_header(self.head.header()));
        }
        let (frame, raw) = self.load_frame(FrameKind::Leaves, leaf_index)?;
        let mut leaf =
            read_leaf(raw, frame.leaf_count, (leaf_index - frame.first_leaf_index) as usize, seq);
        let needs_body = |stored: &&mut StoredLeaf| {
            with_body || should_extract_key && stored.needs_key_from_body()
        };
        if let Some(stored) = leaf.as_mut().filter(needs_body) {
            let (frame, raw) = self.load_frame(FrameKind::Bodies, leaf_index)?;
            let slot =
                read_slot(raw, frame.leaf_count, (leaf_index - frame.first_leaf_index) as usize)
                    .filter(|slot| slot_len_matches(slot, stored.body_len));
            stored.body_slot = match slot {
                Some(slot) => slot,
                None => return Err(self.malformed_error(FrameKind::Bodies, leaf_index)),
            };
            if should_extract_key && !stored.move_key_out_of_body() {
                return Err(self.malformed_error(FrameKind::Bodies, leaf_index));
            }
            // A feed may read nothing for hours, so it must not keep a large frame.
            self.frames[FrameKind::Bodies as usize].take_if(|(frame, raw)| {
                raw.len() > FREE_BODY_BYTES && !frame.contains(leaf_index + 1)
            });
        }
        leaf.ok_or_else(|| self.malformed_error(FrameKind::Leaves, leaf_index))
    }

    /// Borrows a leaf of this block, which begins at `first_seq`. Returns `None` if it is erased or cannot be read.
    #[inline(always)]
    fn borrow_leaf_at(
        &mut self,
        seq: u64,
        first_seq: u64,
        with_body: bool,
    ) -> Option<BorrowedLeaf<'_>> {
        let leaf_index = seq - first_seq;
        let index_in = |frame: &FrameEntry| (leaf_index - frame.first_leaf_index) as usize;
        self.load_frame(FrameKind::Leaves, leaf_index).ok()?;
        if with_body {
            self.load_frame(FrameKind::Bodies, leaf_index).ok()?;
        }
        let (frame, raw) = self.frames[FrameKind::Leaves as usize].as_ref()?;
        let mut leaf = borrow_leaf(raw, frame.leaf_count, index_in(frame), seq)?;
        if with_body {
            let (frame, raw) = self.frames[FrameKind::Bodies as usize].as_ref()?;
            leaf.body = borrow_body(raw, frame.leaf_count, index_in(frame))?;
            let BorrowedBody::Live { body, .. } = leaf.body else { return None };
            if body.len() as u64 != leaf.body_len || !leaf.extract_key_from_body() {
                return None;
            }
        }
        Some(leaf)
    }

    fn malformed_error(&self, kind: FrameKind, leaf_index: u64) -> Error {
        let offset = self.offset + self.head.frame_containing(kind, leaf_index).offset;
        Error::corrupt(self.windows[0].path(), offset, "the frame's content is malformed")
    }

    #[inline(always)]
    fn load_frame(&mut self, kind: FrameKind, leaf_index: u64) -> Result<&(FrameEntry, Bytes)> {
        let current = &self.frames[kind as usize];
        if current.as_ref().is_none_or(|(frame, _)| !frame.contains(leaf_index)) {
            self.read_frame(kind, leaf_index)?;
        }
        Ok(self.frames[kind as usize].as_ref().expect("filled above"))
    }

    fn read_frame(&mut self, kind: FrameKind, leaf_index: u64) -> Result<()> {
        let expected_frame = self.frames[kind as usize].take().map_or(0, |(it, _)| it.index + 1);
        let frame = self.head.frame_with_hint(kind, leaf_index, expected_frame);
        // The first window has usually read beyond the leaf frames.
        let is_buffered = self.windows[0].contains(self.offset + frame.offset, frame.stored_bytes);
        let window = &mut self.windows[if is_buffered { 0 } else { kind as usize }];
        let raw = charge_body(frame.raw_bytes, || window.read_frame(self.offset, &frame))?;
        self.frames[kind as usize] = Some((frame, raw));
        Ok(())
    }
}
