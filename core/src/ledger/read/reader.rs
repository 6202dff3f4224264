//! Reads many leaves that are close to each other, for scans that look up records in ledger order.
//! The block head and frames are kept between reads, so that all leaves of a frame need only one
//! cache lookup.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::ahead::ReadAhead;
use super::locate::BlockAddress;
use crate::error::Result;
use crate::ledger::format::block::{BlockHead, FrameKind, FrameRef};
use crate::ledger::format::footer::Wanted;
use crate::ledger::format::frame::{borrow_body, borrow_leaf};
use crate::ledger::format::leaf::{BorrowedBody, BorrowedLeaf, StoredLeaf};
use crate::ledger::store::Store;
use crate::ledger::view::View;

/// A reader that remembers one block. It sees the ledger as of its first use.
#[derive(Debug)]
pub struct LedgerReader {
    store: Arc<Store>,
    view: Option<Arc<View>>,
    block: Option<(BlockHead, BlockAddress)>,
    frames: [Option<(FrameRef, Bytes)>; 2],
    /// Sequence numbers of the leaves that are in both frames.
    held: Range<u64>,
    /// Whether the document of the last leaf is hidden.
    is_hidden: bool,
    /// Whether hidden documents are returned.
    pub(in crate::ledger) shows_hidden: bool,
    ahead: ReadAhead,
}

impl LedgerReader {
    pub(in crate::ledger) fn new(store: Arc<Store>) -> LedgerReader {
        let frames = [None, None];
        let ahead = ReadAhead::default();
        let view = None;
        let block = None;
        let held = 0..0;
        let is_hidden = false;
        let shows_hidden = false;
        LedgerReader { store, view, block, frames, held, is_hidden, shows_hidden, ahead }
    }

    /// The leaf at `seq`, like [`crate::ledger::Ledger::read`].
    pub fn read(&mut self, seq: u64) -> Result<Option<StoredLeaf>> {
        if self.seek(seq)? { self.stored(seq, true).map(Some) } else { Ok(None) }
    }

    /// The leaf at `seq`, usually without its body, like [`crate::ledger::Ledger::read_leaf`].
    pub fn read_leaf(&mut self, seq: u64) -> Result<Option<StoredLeaf>> {
        if !self.seek_with(seq, false)? {
            return Ok(None);
        }
        let leaf = self.stored(seq, false)?;
        if leaf.lacks_key() { self.read(seq) } else { Ok(Some(leaf)) }
    }

    /// Loads the frames of the leaf at `seq`, for [`LedgerReader::borrowed`]. Returns false after the
    /// end.
    #[inline]
    pub fn seek(&mut self, seq: u64) -> Result<bool> {
        match self.held.contains(&seq) && self.discloses_all() {
            true => Ok(true),
            false => self.seek_with(seq, true),
        }
    }

    /// Whether the frames are from the current files, and no record is hidden.
    #[inline]
    fn discloses_all(&self) -> bool {
        let is_used = self.is_hidden || self.store.hidden.is_used();
        !is_used && self.view.as_ref().is_some_and(|view| view.epoch == self.store.epoch())
    }

    /// The leaf at `seq` with borrowed texts and body. The call before must be [`LedgerReader::seek`]
    /// with the same `seq`.
    #[inline]
    pub fn borrowed(&self, seq: u64) -> Result<BorrowedLeaf<'_>> {
        let (head, place) = self.block.as_ref().expect("loaded by `seek`");
        let leaf = seq - head.first_seq();
        if leaf == head.count() {
            return Ok(BorrowedLeaf::of_header(&head.header()));
        }
        let (frame, raw) = self.frame(FrameKind::Leaves);
        let at = (leaf - frame.first_leaf) as usize;
        let Some(borrowed) = borrow_leaf(raw, frame.count, at, seq) else {
            return Err(self.store.malformed(*place, frame));
        };
        let (frame, raw) = self.frame(FrameKind::Bodies);
        let at = (leaf - frame.first_leaf) as usize;
        match borrow_body(raw, frame.count, at) {
            Some(body) if body_fits(&body, borrowed.body_len) => {
                let body = if self.is_hidden { BorrowedBody::Erased } else { body };
                let mut leaf = BorrowedLeaf { body, ..borrowed };
                match leaf.take_key() {
                    true => Ok(leaf),
                    false => Err(self.store.malformed(*place, frame)),
                }
            }
            _ => Err(self.store.malformed(*place, frame)),
        }
    }

    fn stored(&self, seq: u64, with_body: bool) -> Result<StoredLeaf> {
        let (head, place) = self.block.as_ref().expect("loaded by `seek`");
        let leaf = seq - head.first_seq();
        if leaf == head.count() {
            return Ok(StoredLeaf::of_header(head.header()));
        }
        let (frame, raw) = self.frame(FrameKind::Leaves);
        let mut stored = self.store.leaf_in(raw, frame, *place, seq, leaf)?;
        if with_body {
            let (frame, raw) = self.frame(FrameKind::Bodies);
            stored.slot = self.store.slot_in(raw, frame, *place, stored.body_len, leaf)?;
            if !stored.take_key() {
                return Err(self.store.malformed(*place, frame));
            }
            if self.is_hidden {
                stored = stored.erased();
            }
        }
        Ok(stored)
    }

    fn frame(&self, kind: FrameKind) -> &(FrameRef, Bytes) {
        self.frames[kind as usize].as_ref().expect("loaded by `seek`")
    }

    fn seek_with(&mut self, seq: u64, with_body: bool) -> Result<bool> {
        loop {
            let (end_seq, epoch) = match &self.view {
                Some(view) => (view.end.end_seq, view.epoch),
                None => {
                    self.view = Some(self.store.loaded()?);
                    continue;
                }
            };
            if seq >= end_seq {
                return Ok(false);
            }
            match self.load(seq, with_body) {
                // The files were replaced. The leaf is in the new ones.
                Err(error) if self.store.is_outdated(&error, epoch) => {
                    let shows_hidden = self.shows_hidden;
                    *self = LedgerReader { shows_hidden, ..LedgerReader::new(self.store.clone()) };
                }
                result => {
                    let note = |error: &_| self.store.pool().damages().note(error);
                    return result.inspect_err(note).map(|()| true);
                }
            }
        }
    }

    /// Loads the block and the frames of the leaf at `seq`, unless they are the remembered ones.
    fn load(&mut self, seq: u64, with_body: bool) -> Result<()> {
        self.held = 0..0;
        self.is_hidden = false;
        let holds = |(head, _): &&(BlockHead, _)| head.first_seq() <= seq && seq < head.end_seq();
        if self.block.as_ref().filter(holds).is_none() {
            self.frames = [None, None];
            let view = self.view.as_ref().expect("loaded by the caller");
            self.block = Some(self.store.find(view, Wanted::Seq(seq))?);
        }
        let (head, _) = self.block.as_ref().expect("filled above");
        let first_seq = head.first_seq();
        let leaf = seq - first_seq;
        if leaf < head.count() {
            self.hold(FrameKind::Leaves, leaf)?;
            if with_body {
                self.hold(FrameKind::Bodies, leaf)?;
                let frames = [FrameKind::Leaves, FrameKind::Bodies].map(|kind| self.frame(kind).0);
                let starts = frames.map(|frame| first_seq + frame.first_leaf);
                let ends = frames.map(|frame| first_seq + frame.first_leaf + frame.count as u64);
                self.held = starts[0].max(starts[1])..ends[0].min(ends[1]);
                let epoch = self.view.as_ref().expect("loaded by the caller").epoch;
                self.is_hidden = !self.shows_hidden && self.store.is_hidden(seq, epoch)?;
            }
        }
        Ok(())
    }

    /// Loads the frame that contains leaf `leaf` of the block, unless it is the remembered one.
    fn hold(&mut self, kind: FrameKind, leaf: u64) -> Result<()> {
        let held = &mut self.frames[kind as usize];
        if held.as_ref().is_none_or(|(frame, _)| !frame.holds(leaf)) {
            let (head, place) = self.block.as_ref().expect("loaded before its frames");
            let next = held.as_ref().map_or(0, |(frame, _)| frame.index + 1);
            let frame = head.frame_near(kind, leaf, next);
            let spent = held.take().map(|(_, raw)| raw);
            let raw = match kind {
                FrameKind::Leaves => self.store.frame(*place, &frame)?,
                FrameKind::Bodies => {
                    let first_seq = head.first_seq();
                    self.ahead.frame(&self.store, *place, first_seq, &frame, spent)?
                }
            };
            *held = Some((frame, raw));
        }
        Ok(())
    }
}

/// Whether a stored body has the length in its leaf.
fn body_fits(body: &BorrowedBody<'_>, body_len: u64) -> bool {
    match body {
        BorrowedBody::Live { body, .. } => body.len() as u64 == body_len,
        BorrowedBody::Erased | BorrowedBody::Missing => true,
    }
}
