//! Reads body frames for scans. After many adjacent frames, a scan counts as long. It then reads its file in large
//! pieces, and its frames evict nothing from a full cache.

use bytes::Bytes;

use super::locate::BlockAddress;
use super::window::check_frame;
use crate::error::Result;
use crate::ledger::format::block::FrameRef;
use crate::ledger::store::Store;

/// Adjacent frames after which a scan is long. Before, reading ahead could be a waste.
const ADJACENT_MIN: u32 = 16;
/// Bytes per read of a long scan. They fit into the L2 cache of a processor.
const AHEAD_BYTES: u64 = 128 << 10;

/// The position of a scan, the part of the file that it has read, and memory for the next frame.
#[derive(Debug, Default)]
pub(in crate::ledger) struct ReadAhead {
    /// The sequence number after the last frame.
    end_seq: u64,
    /// Number of frames since the last gap.
    adjacent: u32,
    /// The file of `buffer`. No file has the id 0.
    file_id: u64,
    start: u64,
    bytes: Vec<u8>,
    /// The memory of an earlier frame. It is still in the processor's cache.
    spare: Vec<u8>,
}

impl ReadAhead {
    /// The raw bytes of a frame of the block at `address`, which begins at `first_seq`. The memory of the `previous`
    /// frame is reused if nothing else refers to it.
    pub fn frame(
        &mut self,
        store: &Store,
        place: BlockAddress,
        first_seq: u64,
        frame: &FrameRef,
        spent: Option<Bytes>,
    ) -> Result<Bytes> {
        if let Some(spent) = spent.filter(Bytes::is_unique) {
            self.spare = spent.into();
        }
        self.note(first_seq + frame.first_leaf, frame.count as u64);
        let key = (place.file_id, place.offset + frame.offset);
        let cache = store.cache();
        if let Some(raw) = cache.get(key) {
            return Ok(raw);
        }
        let is_long = self.adjacent >= ADJACENT_MIN;
        // A full cache gets the frames of short scans when they are needed again.
        let is_kept = cache.has_room() || !is_long && cache.is_missed_again(key, u32::MAX);
        if is_kept || frame.stored_bytes as u64 > AHEAD_BYTES {
            // The memory of a cached frame must have the length for which the cache counts it.
            self.spare = Vec::new();
        }
        let raw = self.read(store, place, frame, is_long)?;
        if is_kept {
            cache.insert(key, raw.clone());
        }
        Ok(raw)
    }

    fn note(&mut self, first_seq: u64, count: u64) {
        // The header leaf of a block is in no frame.
        let follows = first_seq == self.end_seq || first_seq == self.end_seq + 1;
        self.adjacent = if follows { self.adjacent.saturating_add(1) } else { 0 };
        self.end_seq = first_seq + count;
    }

    fn read(
        &mut self,
        store: &Store,
        place: BlockAddress,
        frame: &FrameRef,
        is_long: bool,
    ) -> Result<Bytes> {
        let offset = place.offset + frame.offset;
        let size = frame.stored_bytes;
        if size as u64 > AHEAD_BYTES {
            return store.read_frame(place, frame);
        }
        let (file, path) = store.segment_file(place)?;
        let held_end = self.start + self.bytes.len() as u64;
        let is_held = self.start <= offset && offset + size as u64 <= held_end;
        if self.file_id != place.file_id || !is_held {
            self.file_id = 0;
            let ahead = if is_long { AHEAD_BYTES } else { 0 };
            let limit = file.request_end(offset).unwrap_or(place.limit);
            let ahead = ahead.min(limit.saturating_sub(offset)) as usize;
            self.bytes.resize(ahead.max(size), 0);
            if file.read_exact_at(&mut self.bytes, offset).is_err() {
                // The fault may be in a later frame, which the scan may not need.
                return store.read_frame(place, frame);
            }
            self.file_id = place.file_id;
            self.start = offset;
        }
        let at = (offset - self.start) as usize;
        let stored = &self.bytes[at..at + size];
        check_frame(stored, frame, &path, offset)?;
        let mut raw = std::mem::take(&mut self.spare);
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
