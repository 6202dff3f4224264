//! Reads many leaves that are close to each other, for scans that look up records in ledger order.
//! The block head and frames are kept between reads, so that all leaves of a frame need only one
//! cache lookup.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::locate::BlockAddress;
use super::readahead::ReadAhead;
use crate::error::Result;
use crate::host::memory::{FREE_BODY_BYTES, charge_body};
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::{BlockHead, FrameEntry, FrameKind};
use crate::ledger::format::footer::BlockTarget;
use crate::ledger::format::frame::{borrow_body, borrow_leaf};
use crate::ledger::format::leaf::{BorrowedBody, BorrowedLeaf, StoredLeaf};
use crate::ledger::view::LedgerView;

/// A reader that remembers one block. It sees the ledger as of its first use.
#[derive(Debug)]
pub struct LedgerReader {
    files: Arc<LedgerFiles>,
    view: Option<Arc<LedgerView>>,
    block: Option<(BlockHead, BlockAddress)>,
    frames: [Option<(FrameEntry, Bytes)>; 2],
    /// Sequence numbers of the leaves that are in both frames.
    loaded_seqs: Range<u64>,
    /// Whether the document of the last leaf is hidden: it is erased, but still in the file.
    is_last_leaf_hidden: bool,
    /// Whether hidden documents are returned.
    pub(in crate::ledger) includes_hidden: bool,
    readahead: ReadAhead,
}

impl LedgerReader {
    pub(in crate::ledger) fn new(files: Arc<LedgerFiles>) -> LedgerReader {
        let frames = [None, None];
        let readahead = ReadAhead::default();
        let view = None;
        let block = None;
        let loaded_seqs = 0..0;
        let is_last_leaf_hidden = false;
        let includes_hidden = false;
        LedgerReader {
            files,
            view,
            block,
            frames,
            loaded_seqs,
            is_last_leaf_hidden,
            includes_hidden,
            readahead,
        }
    }

    /// The leaf at `seq`, like [`crate::ledger::Ledger::read`].
    pub fn read(&mut self, seq: u64) -> Result<Option<StoredLeaf>> {
        if self.seek(seq)? { self.stored_leaf(seq, true).map(Some) } else { Ok(None) }
    }

    /// The leaf at `seq`, usually without its body, like [`crate::ledger::Ledger::read_leaf_without_body`].
    pub fn read_leaf_without_body(&mut self, seq: u64) -> Result<Option<StoredLeaf>> {
        if !self.seek_slow(seq, false)? {
            return Ok(None);
        }
        let leaf = self.stored_leaf(seq, false)?;
        if leaf.needs_key_from_body() { self.read(seq) } else { Ok(Some(leaf)) }
    }

    /// Loads the frames of the leaf at `seq`, for [`LedgerReader::borrowed_leaf`]. Returns false after the
    /// end.
    #[inline]
    pub fn seek(&mut self, seq: u64) -> Result<bool> {
        match self.loaded_seqs.contains(&seq) && self.can_skip_hidden_check() {
            true => Ok(true),
            false => self.seek_slow(seq, true),
        }
    }

    /// Whether the frames are from the current files, and no record is hidden.
    #[inline]
    fn can_skip_hidden_check(&self) -> bool {
        let has_hidden = self.is_last_leaf_hidden || self.files.hidden_records.has_any();
        !has_hidden
            && self.view.as_ref().is_some_and(|view| {
                view.file_replacement_count == self.files.file_replacement_count()
            })
    }

    /// The leaf at `seq` with borrowed texts and body. The call before must be [`LedgerReader::seek`]
    /// with the same `seq`.
    #[inline]
    pub fn borrowed_leaf(&self, seq: u64) -> Result<BorrowedLeaf<'_>> {
        let (head, address) = self.block.as_ref().expect("loaded by `seek`");
        let leaf_index = seq - head.first_seq();
        if leaf_index == head.leaf_count() {
            return Ok(BorrowedLeaf::from_header(&head.header()));
        }
        let (frame, raw) = self.frame(FrameKind::Leaves);
        let index = (leaf_index - frame.first_leaf_index) as usize;
        let Some(borrowed) = borrow_leaf(raw, frame.leaf_count, index, seq) else {
            return Err(self.files.malformed_error(*address, frame));
        };
        let (frame, raw) = self.frame(FrameKind::Bodies);
        let index = (leaf_index - frame.first_leaf_index) as usize;
        match borrow_body(raw, frame.leaf_count, index) {
            Some(body) if body_len_matches(&body, borrowed.body_len) => {
                let body = if self.is_last_leaf_hidden { BorrowedBody::Erased } else { body };
                let mut leaf = BorrowedLeaf { body, ..borrowed };
                match leaf.extract_key_from_body() {
                    true => Ok(leaf),
                    false => Err(self.files.malformed_error(*address, frame)),
                }
            }
            _ => Err(self.files.malformed_error(*address, frame)),
        }
    }

    fn stored_leaf(&self, seq: u64, with_body: bool) -> Result<StoredLeaf> {
        let (head, address) = self.block.as_ref().expect("loaded by `seek`");
        let leaf_index = seq - head.first_seq();
        if leaf_index == head.leaf_count() {
            return Ok(StoredLeaf::from_header(head.header()));
        }
        let (frame, raw) = self.frame(FrameKind::Leaves);
        let mut stored = self.files.decode_leaf(raw, frame, *address, seq, leaf_index)?;
        if with_body {
            let (frame, raw) = self.frame(FrameKind::Bodies);
            stored.body_slot =
                self.files.decode_body_slot(raw, frame, *address, stored.body_len, leaf_index)?;
            if !stored.move_key_out_of_body() {
                return Err(self.files.malformed_error(*address, frame));
            }
            if self.is_last_leaf_hidden {
                stored = stored.into_erased();
            }
        }
        Ok(stored)
    }

    fn frame(&self, kind: FrameKind) -> &(FrameEntry, Bytes) {
        self.frames[kind as usize].as_ref().expect("loaded by `seek`")
    }

    fn seek_slow(&mut self, seq: u64, with_body: bool) -> Result<bool> {
        loop {
            let (end_seq, replacement_count) = match &self.view {
                Some(view) => (view.end.end_seq, view.file_replacement_count),
                None => {
                    self.view = Some(self.files.indexed_view()?);
                    continue;
                }
            };
            if seq >= end_seq {
                return Ok(false);
            }
            match self.load(seq, with_body) {
                // The files were replaced. The leaf is in the new ones.
                Err(error) if self.files.should_retry(&error, replacement_count) => {
                    let includes_hidden = self.includes_hidden;
                    *self =
                        LedgerReader { includes_hidden, ..LedgerReader::new(self.files.clone()) };
                }
                result => {
                    let record_damage =
                        |error: &_| self.files.pool().damage_registry().report(error);
                    return result.inspect_err(record_damage).map(|()| true);
                }
            }
        }
    }

    /// Loads the block and the frames of the leaf at `seq`, unless they are the remembered ones.
    fn load(&mut self, seq: u64, with_body: bool) -> Result<()> {
        self.loaded_seqs = 0..0;
        self.is_last_leaf_hidden = false;
        let contains_seq =
            |(head, _): &&(BlockHead, _)| head.first_seq() <= seq && seq < head.end_seq();
        if self.block.as_ref().filter(contains_seq).is_none() {
            self.frames = [None, None];
            let view = self.view.as_ref().expect("loaded by the caller");
            self.block = Some(self.files.find_block(view, BlockTarget::Seq(seq))?);
        }
        let (head, _) = self.block.as_ref().expect("filled above");
        let first_seq = head.first_seq();
        let leaf_index = seq - first_seq;
        if leaf_index < head.leaf_count() {
            self.load_frame(FrameKind::Leaves, leaf_index)?;
            if with_body {
                self.load_frame(FrameKind::Bodies, leaf_index)?;
                let frames = [FrameKind::Leaves, FrameKind::Bodies].map(|kind| self.frame(kind).0);
                let starts = frames.map(|frame| first_seq + frame.first_leaf_index);
                let ends = frames
                    .map(|frame| first_seq + frame.first_leaf_index + frame.leaf_count as u64);
                self.loaded_seqs = starts[0].max(starts[1])..ends[0].min(ends[1]);
                let replacement_count =
                    self.view.as_ref().expect("loaded by the caller").file_replacement_count;
                self.is_last_leaf_hidden =
                    !self.includes_hidden && self.files.is_hidden(seq, replacement_count)?;
            }
        }
        Ok(())
    }

    /// Loads the frame that contains the leaf at `leaf_index` of the block, unless it is the remembered one.
    fn load_frame(&mut self, kind: FrameKind, leaf_index: u64) -> Result<()> {
        let current = &mut self.frames[kind as usize];
        if current.as_ref().is_none_or(|(frame, _)| !frame.contains(leaf_index)) {
            let (head, address) = self.block.as_ref().expect("loaded before its frames");
            let expected_frame = current.as_ref().map_or(0, |(frame, _)| frame.index + 1);
            let frame = head.frame_with_hint(kind, leaf_index, expected_frame);
            // The charge of a large frame ends before that of the next one begins.
            let previous =
                current.take().map(|(_, raw)| raw).filter(|raw| raw.len() <= FREE_BODY_BYTES);
            let raw = match kind {
                FrameKind::Leaves => self.files.cached_frame(*address, &frame)?,
                FrameKind::Bodies => charge_body(frame.raw_bytes, || {
                    let first_seq = head.first_seq();
                    self.readahead.read_frame(&self.files, *address, first_seq, &frame, previous)
                })?,
            };
            *current = Some((frame, raw));
        }
        Ok(())
    }
}

/// Whether a stored body has the length in its leaf.
fn body_len_matches(body: &BorrowedBody<'_>, body_len: u64) -> bool {
    match body {
        BorrowedBody::Live { body, .. } => body.len() as u64 == body_len,
        BorrowedBody::Erased | BorrowedBody::Missing => true,
    }
}
