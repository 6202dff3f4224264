//! Reads single leaves and frames of a ledger, through the block cache.

use std::cell::Cell;

use bytes::Bytes;

use super::{Store, read_exact, slot_fits};
use crate::error::{Error, Result};
use crate::ledger::format::block::{FrameKind, FrameRef};
use crate::ledger::format::footer::Wanted;
use crate::ledger::format::frame::{copy_slot, read_leaf, read_slot};
use crate::ledger::format::leaf::{Slot, StoredLeaf};
use crate::ledger::read::locate::BlockAddress;
use crate::ledger::read::window::check_frame;

/// Larger frames are not decompressed into the buffers of a thread, which stay allocated.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// A full cache admits a frame only if it was among the last so many misses. This is enough for a thread that reads
/// neighbouring records one by one, even with a few hundred other readers. Each read causes two misses: the frame and
/// the record.
const NEIGHBOUR_MISSES: u32 = 2000;

/// Memory for reading one record of a frame. It belongs to the thread and stays in the processor's
/// cache, while each frame of the block cache is written to other memory.
#[derive(Debug, Default)]
struct Buffers {
    stored: Vec<u8>,
    raw: Vec<u8>,
}

thread_local! {
    static BUFFERS: Cell<Option<Box<Buffers>>> = const { Cell::new(None) };
}

impl Store {
    /// The leaf at `seq`; `None` after the end.
    pub fn read(&self, seq: u64, with_body: bool) -> Result<Option<StoredLeaf>> {
        self.retrying(|view| {
            if seq >= view.end.end_seq {
                return Ok(None);
            }
            let (head, place) = self.find(view, Wanted::Seq(seq))?;
            let leaf = seq - head.first_seq();
            if leaf == head.count() {
                return Ok(Some(StoredLeaf::of_header(head.header())));
            }
            let frame = head.frame_of(FrameKind::Leaves, leaf);
            let raw = self.frame(place, &frame)?;
            let mut stored = self.leaf_in(&raw, &frame, place, seq, leaf)?;
            if with_body || stored.lacks_key() {
                let frame = head.frame_of(FrameKind::Bodies, leaf);
                stored.slot = self.single_slot(&frame, place, stored.body_len, leaf)?;
                if !stored.take_key() {
                    return Err(self.malformed(place, &frame));
                }
                if self.is_hidden(seq, view.epoch)? {
                    return Ok(Some(stored.erased()));
                }
            }
            Ok(Some(stored))
        })
    }

    /// Reads the slot of one leaf for a point read. A full cache admits the frame only if it was missed shortly
    /// before. Otherwise a frame that serves one record would evict about nine cached records.
    fn single_slot(
        &self,
        frame: &FrameRef,
        place: BlockAddress,
        body_len: u64,
        leaf: u64,
    ) -> Result<Slot> {
        let key = (place.file_id, place.offset + frame.offset);
        if let Some(raw) = self.cache.get(key) {
            return self.slot_in(&raw, frame, place, body_len, leaf);
        }
        let is_small = frame.raw_bytes.max(frame.stored_bytes) <= BUFFER_BYTES_MAX;
        let is_wanted =
            || self.cache.has_room() || self.cache.is_missed_again(key, NEIGHBOUR_MISSES);
        if frame.count == 1 || !is_small || is_wanted() {
            let raw = self.read_frame(place, frame)?;
            self.cache.insert(key, raw.clone());
            return self.slot_in(&raw, frame, place, body_len, leaf);
        }
        let mut buffers = BUFFERS.take().unwrap_or_default();
        let slot = self.copy_slot(&mut buffers, frame, place, body_len, leaf);
        BUFFERS.set(Some(buffers));
        slot
    }

    /// Reads a frame into `buffers` and copies one of its slots.
    fn copy_slot(
        &self,
        buffers: &mut Buffers,
        frame: &FrameRef,
        place: BlockAddress,
        body_len: u64,
        leaf: u64,
    ) -> Result<Slot> {
        let (file, path) = self.segment_file(place)?;
        let offset = place.offset + frame.offset;
        let bytes = first_bytes(&mut buffers.stored, frame.stored_bytes);
        read_exact(&*file, &path, offset, bytes)?;
        check_frame(bytes, frame, &path, offset)?;
        let raw = first_bytes(&mut buffers.raw, frame.raw_bytes);
        frame.codec.decompress_into(bytes, raw, &path, offset)?;
        match copy_slot(raw, frame.count, (leaf - frame.first_leaf) as usize) {
            Some(slot) if slot_fits(&slot, body_len) => Ok(slot),
            _ => Err(self.malformed(place, frame)),
        }
    }

    /// The raw bytes of a frame of the block at `address`.
    pub fn frame(&self, place: BlockAddress, frame: &FrameRef) -> Result<Bytes> {
        self.cached(place.file_id, place.offset + frame.offset, || self.read_frame(place, frame))
    }

    /// The raw bytes of a frame, from the file.
    pub fn read_frame(&self, place: BlockAddress, frame: &FrameRef) -> Result<Bytes> {
        let (file, path) = self.segment_file(place)?;
        let offset = place.offset + frame.offset;
        let mut stored = vec![0; frame.stored_bytes];
        read_exact(&*file, &path, offset, &mut stored)?;
        check_frame(&stored, frame, &path, offset)?;
        Ok(frame.codec.decompress(&stored, frame.raw_bytes, &path, offset)?.into())
    }

    /// Reads leaf `leaf_index` of a block from its raw leaf frame.
    #[inline]
    pub fn leaf_in(
        &self,
        raw: &Bytes,
        frame: &FrameRef,
        place: BlockAddress,
        seq: u64,
        leaf: u64,
    ) -> Result<StoredLeaf> {
        match read_leaf(raw, frame.count, (leaf - frame.first_leaf) as usize, seq) {
            Some(stored) => Ok(stored),
            None => Err(self.malformed(place, frame)),
        }
    }

    /// Reads the slot of leaf `leaf_index` of a block from its raw body frame.
    #[inline]
    pub fn slot_in(
        &self,
        raw: &Bytes,
        frame: &FrameRef,
        place: BlockAddress,
        body_len: u64,
        leaf: u64,
    ) -> Result<Slot> {
        match read_slot(raw, frame.count, (leaf - frame.first_leaf) as usize) {
            Some(slot) if slot_fits(&slot, body_len) => Ok(slot),
            _ => Err(self.malformed(place, frame)),
        }
    }

    /// The error for a frame whose checksum is correct and whose content is invalid.
    #[cold]
    pub fn malformed(&self, place: BlockAddress, frame: &FrameRef) -> Error {
        let path = self.segment_path(place.number);
        Error::corrupt(&path, place.offset + frame.offset, "the frame's content is malformed")
    }
}

/// The first `size` bytes of a buffer, which grows if necessary. They may contain old data.
fn first_bytes(buffer: &mut Vec<u8>, size: usize) -> &mut [u8] {
    if buffer.len() < size {
        buffer.resize(size, 0);
    }
    &mut buffer[..size]
}
