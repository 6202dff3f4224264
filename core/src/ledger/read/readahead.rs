//! Reads body frames for scans. After many adjacent frames, a scan counts as long. It then reads its file in large
//! pieces, and its frames evict nothing from a full cache.

use bytes::Bytes;

use super::buffered_file::check_frame;
use super::locate::BlockAddress;
use crate::error::Result;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::block::FrameEntry;

/// Adjacent frames after which a scan is long. Before, reading ahead could be a waste.
const LONG_SCAN_FRAMES_MIN: u32 = 16;
/// Bytes per read of a long scan. They fit into the L2 cache of a processor.
const READAHEAD_BYTES: u64 = 128 << 10;

/// The position of a scan, the part of the file that it has read, and memory for the next frame.
#[derive(Debug, Default)]
pub(in crate::ledger) struct ReadAhead {
    /// The sequence number after the last frame.
    end_seq: u64,
    /// Number of frames since the last gap.
    adjacent_frames: u32,
    /// The file of `buffer`. No file has the id 0.
    file_id: u64,
    buffer_offset: u64,
    buffer: Vec<u8>,
    /// The memory of an earlier frame. It is still in the processor's cache.
    spare_frame: Vec<u8>,
}

impl ReadAhead {
    /// The raw bytes of a frame of the block at `address`, which begins at `first_seq`. The memory of the `previous`
    /// frame is reused if nothing else refers to it.
    pub fn read_frame(
        &mut self,
        files: &LedgerFiles,
        address: BlockAddress,
        first_seq: u64,
        frame: &FrameEntry,
        previous: Option<Bytes>,
    ) -> Result<Bytes> {
        if let Some(previous) = previous.filter(Bytes::is_unique) {
            self.spare_frame = previous.into();
        }
        self.record_access(first_seq + frame.first_leaf_index, frame.leaf_count as u64);
        let cache_key = (address.file_id, address.offset + frame.offset);
        let cache = files.cache();
        if let Some(raw) = cache.get(cache_key) {
            return Ok(raw);
        }
        let is_long_scan = self.adjacent_frames >= LONG_SCAN_FRAMES_MIN;
        // A full cache gets the frames of short scans when they are needed again.
        let should_cache = cache.has_free_space()
            || !is_long_scan && cache.record_miss_and_check_repeat(cache_key, u32::MAX);
        if should_cache || frame.stored_bytes as u64 > READAHEAD_BYTES {
            // The memory of a cached frame must have the length for which the cache counts it.
            self.spare_frame = Vec::new();
        }
        let raw = self.read(files, address, frame, is_long_scan)?;
        if should_cache {
            cache.insert(cache_key, raw.clone());
        }
        Ok(raw)
    }

    fn record_access(&mut self, first_seq: u64, count: u64) {
        // The header leaf of a block is in no frame.
        let is_adjacent = first_seq == self.end_seq || first_seq == self.end_seq + 1;
        self.adjacent_frames = if is_adjacent { self.adjacent_frames.saturating_add(1) } else { 0 };
        self.end_seq = first_seq + count;
    }

    fn read(
        &mut self,
        files: &LedgerFiles,
        address: BlockAddress,
        frame: &FrameEntry,
        is_long_scan: bool,
    ) -> Result<Bytes> {
        let offset = address.offset + frame.offset;
        let stored_bytes = frame.stored_bytes;
        if stored_bytes as u64 > READAHEAD_BYTES {
            return files.read_frame(address, frame);
        }
        let (file, path) = files.segment_file(address)?;
        let buffer_end = self.buffer_offset + self.buffer.len() as u64;
        let is_buffered =
            self.buffer_offset <= offset && offset + stored_bytes as u64 <= buffer_end;
        if self.file_id != address.file_id || !is_buffered {
            self.file_id = 0;
            let readahead_bytes = if is_long_scan { READAHEAD_BYTES } else { 0 };
            let readable_end_offset =
                file.archive_chunk_end(offset).unwrap_or(address.blocks_end_offset);
            let readahead_bytes =
                readahead_bytes.min(readable_end_offset.saturating_sub(offset)) as usize;
            self.buffer.resize(readahead_bytes.max(stored_bytes), 0);
            if file.read_exact_at(&mut self.buffer, offset).is_err() {
                // The fault may be in a later frame, which the scan may not need.
                return files.read_frame(address, frame);
            }
            self.file_id = address.file_id;
            self.buffer_offset = offset;
        }
        let start = (offset - self.buffer_offset) as usize;
        let stored = &self.buffer[start..start + stored_bytes];
        check_frame(stored, frame, &path, offset)?;
        let mut raw = std::mem::take(&mut self.spare_frame);
        if raw.capacity() > 2 * frame.raw_bytes {
            // A record that is kept would keep all of this memory.
            raw = Vec::new();
        }
        raw.reserve_exact(frame.raw_bytes.saturating_sub(raw.len()));
        raw.resize(frame.raw_bytes, 0);
        frame.codec.decompress_into(stored, &mut raw, &path, offset)?;
        Ok(raw.into())
    }
}
