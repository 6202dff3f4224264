//! Reads single leaves and frames of a ledger, through the block cache. The head of a block has its header
//! fields and the directory of its frames. A slot is the entry of one leaf in a body frame: its salt and
//! document, or only their commitment after an erasure.

use std::cell::Cell;

use bytes::Bytes;

use super::{LedgerFiles, read_exact, slot_len_matches};
use crate::error::{Error, Result};
use crate::host::memory::charge_body;
use crate::ledger::format::block::{FrameEntry, FrameKind};
use crate::ledger::format::footer::BlockTarget;
use crate::ledger::format::frame::{copy_slot, read_leaf, read_slot};
use crate::ledger::format::leaf::{LedgerBodySlot, StoredLeaf};
use crate::ledger::read::buffered_file::check_frame;
use crate::ledger::read::locate::BlockAddress;

/// Larger frames are not decompressed into the buffers of a thread, which stay allocated.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// A full cache admits a frame only if it was among the last so many misses. This is enough for a thread that reads
/// neighbouring records one by one, even with a few hundred other readers. Each read causes two misses: the frame and
/// the record.
const RECENT_MISSES_MAX: u32 = 2000;

/// Memory for reading one record of a frame. It belongs to the thread and stays in the processor's
/// cache, while each frame of the block cache is written to other memory.
#[derive(Debug, Default)]
struct FrameBuffers {
    stored: Vec<u8>,
    raw: Vec<u8>,
}

thread_local! {
    static BUFFERS: Cell<Option<Box<FrameBuffers>>> = const { Cell::new(None) };
}

impl LedgerFiles {
    /// The leaf at `seq`; `None` after the end.
    pub fn read(&self, seq: u64, with_body: bool) -> Result<Option<StoredLeaf>> {
        self.with_indexed_view(|view| {
            if seq >= view.end.end_seq {
                return Ok(None);
            }
            let (head, address) = self.find_block(view, BlockTarget::Seq(seq))?;
            let leaf_index = seq - head.first_seq();
            if leaf_index == head.leaf_count() {
                return Ok(Some(StoredLeaf::from_header(head.header())));
            }
            let frame = head.frame_containing(FrameKind::Leaves, leaf_index);
            let raw = self.cached_frame(address, &frame)?;
            let mut leaf = self.decode_leaf(&raw, &frame, address, seq, leaf_index)?;
            if with_body || leaf.needs_key_from_body() {
                let frame = head.frame_containing(FrameKind::Bodies, leaf_index);
                leaf.body_slot =
                    self.read_single_slot(&frame, address, leaf.body_len, leaf_index)?;
                if !leaf.move_key_out_of_body() {
                    return Err(self.malformed_error(address, &frame));
                }
                // A hidden record is erased, but its document is still in the file.
                if self.is_hidden(seq, view.file_replacement_count)? {
                    return Ok(Some(leaf.into_erased()));
                }
            }
            Ok(Some(leaf))
        })
    }

    /// Reads the slot of one leaf for a point read. A full cache admits the frame only if it was missed shortly
    /// before. Otherwise a frame that serves one record would evict about nine cached records.
    fn read_single_slot(
        &self,
        frame: &FrameEntry,
        address: BlockAddress,
        body_len: u64,
        leaf_index: u64,
    ) -> Result<LedgerBodySlot> {
        if frame.leaf_count == 1 || frame.raw_bytes.max(frame.stored_bytes) > BUFFER_BYTES_MAX {
            let raw = charge_body(frame.raw_bytes, || self.cached_frame(address, frame))?;
            return self.decode_body_slot(&raw, frame, address, body_len, leaf_index);
        }
        let key = (address.file_id, address.offset + frame.offset);
        if let Some(raw) = self.cache.get(key) {
            return self.decode_body_slot(&raw, frame, address, body_len, leaf_index);
        }
        if self.cache.has_free_space()
            || self.cache.record_miss_and_check_repeat(key, RECENT_MISSES_MAX)
        {
            let raw = self.read_frame(address, frame)?;
            self.cache.insert(key, raw.clone());
            return self.decode_body_slot(&raw, frame, address, body_len, leaf_index);
        }
        let mut buffers = BUFFERS.take().unwrap_or_default();
        let slot = self.copy_slot(&mut buffers, frame, address, body_len, leaf_index);
        BUFFERS.set(Some(buffers));
        slot
    }

    /// Reads a frame into `buffers` and copies one of its slots.
    fn copy_slot(
        &self,
        buffers: &mut FrameBuffers,
        frame: &FrameEntry,
        address: BlockAddress,
        body_len: u64,
        leaf_index: u64,
    ) -> Result<LedgerBodySlot> {
        let (file, path) = self.segment_file(address)?;
        let offset = address.offset + frame.offset;
        let bytes = buffer_prefix(&mut buffers.stored, frame.stored_bytes);
        read_exact(&*file, &path, offset, bytes)?;
        check_frame(bytes, frame, &path, offset)?;
        let raw = buffer_prefix(&mut buffers.raw, frame.raw_bytes);
        frame.codec.decompress_into(bytes, raw, &path, offset)?;
        match copy_slot(raw, frame.leaf_count, (leaf_index - frame.first_leaf_index) as usize) {
            Some(slot) if slot_len_matches(&slot, body_len) => Ok(slot),
            _ => Err(self.malformed_error(address, frame)),
        }
    }

    /// The raw bytes of a frame of the block at `address`.
    pub fn cached_frame(&self, address: BlockAddress, frame: &FrameEntry) -> Result<Bytes> {
        self.get_or_read(address.file_id, address.offset + frame.offset, || {
            self.read_frame(address, frame)
        })
    }

    /// The raw bytes of a frame, from the file.
    pub fn read_frame(&self, address: BlockAddress, frame: &FrameEntry) -> Result<Bytes> {
        let (file, path) = self.segment_file(address)?;
        let offset = address.offset + frame.offset;
        let mut stored = vec![0; frame.stored_bytes];
        read_exact(&*file, &path, offset, &mut stored)?;
        check_frame(&stored, frame, &path, offset)?;
        Ok(frame.codec.decompress(&stored, frame.raw_bytes, &path, offset)?.into())
    }

    /// Reads leaf `leaf_index` of a block from its raw leaf frame.
    #[inline]
    pub fn decode_leaf(
        &self,
        raw: &Bytes,
        frame: &FrameEntry,
        address: BlockAddress,
        seq: u64,
        leaf_index: u64,
    ) -> Result<StoredLeaf> {
        match read_leaf(raw, frame.leaf_count, (leaf_index - frame.first_leaf_index) as usize, seq)
        {
            Some(leaf) => Ok(leaf),
            None => Err(self.malformed_error(address, frame)),
        }
    }

    /// Reads the slot of leaf `leaf_index` of a block from its raw body frame.
    #[inline]
    pub fn decode_body_slot(
        &self,
        raw: &Bytes,
        frame: &FrameEntry,
        address: BlockAddress,
        body_len: u64,
        leaf_index: u64,
    ) -> Result<LedgerBodySlot> {
        match read_slot(raw, frame.leaf_count, (leaf_index - frame.first_leaf_index) as usize) {
            Some(slot) if slot_len_matches(&slot, body_len) => Ok(slot),
            _ => Err(self.malformed_error(address, frame)),
        }
    }

    /// The error for a frame whose checksum is correct and whose content is invalid.
    #[cold]
    pub fn malformed_error(&self, address: BlockAddress, frame: &FrameEntry) -> Error {
        let path = self.segment_path(address.segment_number);
        Error::corrupt(&path, address.offset + frame.offset, "the frame's content is malformed")
    }
}

/// The first `size` bytes of a buffer, which grows if necessary. They may contain old data.
fn buffer_prefix(buffer: &mut Vec<u8>, size: usize) -> &mut [u8] {
    if buffer.len() < size {
        buffer.resize(size, 0);
    }
    &mut buffer[..size]
}
