//! Reads a ledger in sequence, block by block, without the cache: for backups, change feeds,
//! rebuilding tables and catching up. The end is fixed when the iterator is first used.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::window::{STREAM_BYTES, Window};
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result};
use crate::ledger::format::block::{BlockHead, FrameKind, FrameRef};
use crate::ledger::format::footer::Wanted;
use crate::ledger::format::frame::{read_leaf, read_slot};
use crate::ledger::format::leaf::{Slot, StoredLeaf};
use crate::ledger::store::{Store, slot_fits};
use crate::ledger::view::View;

/// Limit for the bodies of one batch of leaves, because a batch is held in memory.
const BATCH_BODY_BYTES: u64 = 1 << 20;

/// Leaves in sequence order, including header leaves. After an error, the iterator ends.
#[derive(Debug)]
pub struct LedgerIter {
    store: Arc<Store>,
    view: Option<Arc<View>>,
    seq: u64,
    with_bodies: bool,
    /// Whether bodies are returned as they were hashed, also if they contain the key.
    is_for_hashing: bool,
    block: Option<OpenBlock>,
    /// The leaf that could not be read.
    failed_seq: Option<u64>,
}

/// The current block. Its leaf frames and body frames are read in parallel.
#[derive(Debug)]
struct OpenBlock {
    number: u32,
    offset: u64,
    head: BlockHead,
    /// One window for leaf frames and one for body frames, because they are in different parts of
    /// the block. The second reads nothing if bodies are not needed.
    windows: [Window; 2],
    frames: [Option<(FrameRef, Bytes)>; 2],
}

impl LedgerIter {
    pub(in crate::ledger) fn new(
        store: Arc<Store>,
        from_seq: u64,
        with_bodies: bool,
    ) -> LedgerIter {
        let view = None;
        let block = None;
        let failed_seq = None;
        let is_for_hashing = false;
        LedgerIter { store, view, seq: from_seq, with_bodies, is_for_hashing, block, failed_seq }
    }

    /// Leaves the key of a record in its body if it is there. This is faster for callers that hash the leaves.
    pub fn for_hashing(self) -> LedgerIter {
        LedgerIter { is_for_hashing: true, ..self }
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

    /// After an error: continues after the leaves that cannot be read. Returns these leaves: one if only its document
    /// is damaged, and otherwise all of a damaged frame or block.
    pub fn skip_damage(&mut self) -> Result<Range<u64>> {
        let Some(seq) = self.failed_seq.take() else { return Ok(self.seq..self.seq) };
        let view = self.store.loaded()?;
        let next = match self.store.find(&view, Wanted::Seq(seq)) {
            Ok((head, place)) => {
                let leaf = seq - head.first_seq();
                let frame = head.frame_of(FrameKind::Leaves, leaf);
                let raw = self.store.frame(place, &frame);
                match raw.and_then(|raw| self.store.leaf_in(&raw, &frame, place, seq, leaf)) {
                    Ok(_) => seq + 1,
                    Err(error) if error.code() != Code::Corrupt => return Err(error),
                    Err(_) => head.first_seq() + frame.first_leaf + frame.count as u64,
                }
            }
            Err(error) if error.code() != Code::Corrupt => return Err(error),
            Err(_) => self.store.next_block_after(&view, seq)?.unwrap_or(view.end.end_seq),
        };
        let next = next.max(seq + 1);
        self.view = Some(view);
        self.block = None;
        self.seq = next;
        Ok(seq..next)
    }

    fn step(&mut self) -> Result<Option<StoredLeaf>> {
        loop {
            let view = self.view.take().map_or_else(|| self.store.loaded(), Ok)?;
            match self.read(&view) {
                // The files were replaced. The leaf is in the new ones.
                Err(error) if self.store.is_outdated(&error, view.epoch) => self.block = None,
                result => {
                    self.view = Some(view);
                    let note = |error: &_| self.store.pool().damages().note(error);
                    return result.inspect_err(note);
                }
            }
        }
    }

    fn read(&mut self, view: &View) -> Result<Option<StoredLeaf>> {
        if self.seq >= view.end.end_seq {
            return Ok(None);
        }
        // A block is large, so it is only moved at its end.
        let block = match &mut self.block {
            Some(block) if self.seq < block.head.end_seq() => block,
            place => {
                let block = match place.take() {
                    Some(block) => block.next(&self.store, view)?,
                    None => OpenBlock::find(&self.store, view, self.seq)?,
                };
                place.insert(block)
            }
        };
        let mut leaf = block.leaf(self.seq, self.with_bodies, !self.is_for_hashing)?;
        let has_body = self.with_bodies || !matches!(leaf.slot, Slot::Skipped);
        if has_body && self.store.is_hidden(leaf.seq, view.epoch)? {
            leaf = leaf.erased();
        }
        self.seq += 1;
        Ok(Some(leaf))
    }
}

impl Iterator for LedgerIter {
    type Item = Result<StoredLeaf>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.step();
        if step.is_err() {
            self.failed_seq = Some(self.seq);
            self.seq = u64::MAX;
        }
        step.transpose()
    }
}

impl OpenBlock {
    fn find(store: &Store, view: &View, seq: u64) -> Result<OpenBlock> {
        let (head, place) = store.find(view, Wanted::Seq(seq))?;
        let number = place.number;
        let offset = place.offset;
        let windows = store.window(number, STREAM_BYTES)?.twice();
        Ok(OpenBlock { number, offset, head, windows, frames: [None, None] })
    }

    fn next(self, store: &Store, view: &View) -> Result<OpenBlock> {
        let OpenBlock { mut number, mut offset, head, mut windows, .. } = self;
        let expected = (head.id() + 1, head.end_seq());
        offset += head.block_bytes();
        let mut limit = store.blocks_end(view, number)?;
        if offset >= limit {
            number += 1;
            offset = HEADER_BYTES as u64;
            limit = store.blocks_end(view, number)?;
            windows = store.window(number, STREAM_BYTES)?.twice();
        }
        let head = windows[0].head(offset, limit)?;
        if (head.id(), head.first_seq()) != expected {
            let path = store.segment_path(number);
            return Err(Error::corrupt(&path, offset, "the block does not follow the last"));
        }
        Ok(OpenBlock { number, offset, head, windows, frames: [None, None] })
    }

    /// Reads a leaf. With `extracts_key`, also takes the key out of its body.
    fn leaf(&mut self, seq: u64, with_body: bool, takes_key: bool) -> Result<StoredLeaf> {
        let leaf = seq - self.head.first_seq();
        if leaf == self.head.count() {
            return Ok(StoredLeaf::of_header(self.head.header()));
        }
        let (frame, raw) = self.frame(FrameKind::Leaves, leaf)?;
        let mut stored = read_leaf(raw, frame.count, (leaf - frame.first_leaf) as usize, seq);
        let needs_body = |stored: &&mut StoredLeaf| with_body || takes_key && stored.lacks_key();
        if let Some(stored) = stored.as_mut().filter(needs_body) {
            let (frame, raw) = self.frame(FrameKind::Bodies, leaf)?;
            let slot = read_slot(raw, frame.count, (leaf - frame.first_leaf) as usize)
                .filter(|slot| slot_fits(slot, stored.body_len));
            stored.slot = match slot {
                Some(slot) => slot,
                None => return Err(self.malformed(FrameKind::Bodies, leaf)),
            };
            if takes_key && !stored.take_key() {
                return Err(self.malformed(FrameKind::Bodies, leaf));
            }
        }
        stored.ok_or_else(|| self.malformed(FrameKind::Leaves, leaf))
    }

    fn malformed(&self, kind: FrameKind, leaf: u64) -> Error {
        let offset = self.offset + self.head.frame_of(kind, leaf).offset;
        Error::corrupt(self.windows[0].path(), offset, "the frame's content is malformed")
    }

    fn frame(&mut self, kind: FrameKind, leaf: u64) -> Result<&(FrameRef, Bytes)> {
        let held = &mut self.frames[kind as usize];
        if held.as_ref().is_none_or(|(frame, _)| !frame.holds(leaf)) {
            let frame = self.head.frame_of(kind, leaf);
            let raw = self.windows[kind as usize].frame(self.offset, &frame)?;
            *held = Some((frame, raw));
        }
        Ok(held.as_ref().expect("filled above"))
    }
}
