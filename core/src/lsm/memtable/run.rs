//! Chunks whose keys do not overlap, in ascending order. Keys that grow with time arrive in such
//! chunks. A run keeps the chunks as they are, so that no entry has to be moved again and again.
//! Runs whose keys overlap are merged into a run of one chunk.
//!
//! The *tail* of a key is what follows its first sixteen bytes. The *rank* orders the entries of one key,
//! newest first: it is the revision or the sequence number.

use std::ops::Bound;
use std::sync::Arc;

use super::chunk::SortedChunk;
use crate::lsm::cursor::ScanDirection;
use crate::lsm::{EntryRef, SeekBoundary, TableHit};

/// Number of entries up to which neighbouring chunks are copied into one, so that a lookup does not
/// have to search a long list of chunks.
const CONCAT_ENTRIES_MAX: usize = 8192;
/// Number of chunks that are copied at once. With more of them, each entry is copied less often.
const CONCAT_CHUNKS_MIN: usize = 8;

/// Sorted entries in one or more chunks. A key is in one chunk only. No chunk is empty.
#[derive(Debug)]
pub(super) struct ChunkRun {
    chunks: Vec<Arc<SortedChunk>>,
    entry_count: usize,
    /// The total length of the key tails in all chunks.
    tail_bytes: usize,
}

impl ChunkRun {
    /// A run of one sorted chunk, which must not be empty.
    pub fn from_chunk(chunk: SortedChunk) -> Self {
        let entry_count = chunk.len();
        let tail_bytes = chunk.tail_bytes();
        ChunkRun { chunks: vec![Arc::new(chunk)], entry_count, tail_bytes }
    }

    /// Whether the next newer run should be joined with this one. With this rule, each run of a
    /// memtable is at least twice as large as the next one. So there are few runs, and each entry
    /// is moved only a few times.
    pub fn should_join(&self, newer: &ChunkRun) -> bool {
        self.entry_count / 2 < newer.entry_count
            && SortedChunk::can_address_tails(self.tail_bytes + newer.tail_bytes)
    }

    /// Joins two runs. No entry may be in both.
    pub fn join(older: &ChunkRun, newer: &ChunkRun) -> Self {
        let (last, first) = (&older.chunks[older.chunks.len() - 1], &newer.chunks[0]);
        if !last.ends_before(first) {
            return ChunkRun::from_chunk(SortedChunk::merge(
                &older.to_single_chunk(),
                &newer.to_single_chunk(),
            ));
        }
        let entry_count = older.entry_count + newer.entry_count;
        let tail_bytes = older.tail_bytes + newer.tail_bytes;
        if entry_count > CONCAT_ENTRIES_MAX {
            let chunks = [older.to_large_chunks(), newer.to_large_chunks()].concat();
            return ChunkRun { chunks, entry_count, tail_bytes };
        }
        let mut chunks = [&older.chunks[..], &newer.chunks[..]].concat();
        if chunks.len() >= CONCAT_CHUNKS_MIN {
            chunks = vec![Arc::new(SortedChunk::concat(&chunks))];
        }
        ChunkRun { chunks, entry_count, tail_bytes }
    }

    /// The chunks. Those of a small run are copied into one, because it becomes part of a large one,
    /// where they would not be copied any more.
    fn to_large_chunks(&self) -> Vec<Arc<SortedChunk>> {
        match self.entry_count <= CONCAT_ENTRIES_MAX {
            true => vec![self.to_single_chunk()],
            false => self.chunks.clone(),
        }
    }

    fn to_single_chunk(&self) -> Arc<SortedChunk> {
        match &self.chunks[..] {
            [chunk] => chunk.clone(),
            chunks => Arc::new(SortedChunk::concat(chunks)),
        }
    }

    /// The chunks, in ascending order.
    #[cfg(test)]
    pub fn chunks(&self) -> &[Arc<SortedChunk>] {
        &self.chunks
    }

    /// The last chunk that begins before `boundary`, or else the first one, and the number of its
    /// entries before `boundary`.
    fn locate(&self, boundary: &SeekBoundary<'_>) -> (usize, usize) {
        let chunks_before = self.chunks.partition_point(|chunk| chunk.begins_before(boundary));
        let chunk_index = chunks_before.saturating_sub(1);
        (chunk_index, self.chunks[chunk_index].count_before(boundary))
    }

    /// The only chunk that may contain `key`.
    fn chunk_for(&self, key: &[u8]) -> Option<&SortedChunk> {
        let end = SeekBoundary::after(key);
        let chunks_before = self.chunks.partition_point(|chunk| chunk.begins_before(&end));
        self.chunks[..chunks_before].last().map(|chunk| &**chunk)
    }

    /// The newest entry of `key` below `end_seq`.
    pub fn get_newest(&self, key: &[u8], end_seq: u64) -> Option<TableHit> {
        self.chunk_for(key)?.get_newest(key, end_seq)
    }

    /// The entry of `key` with `rank`, if its sequence number is below `end_seq`.
    pub fn get_exact(&self, key: &[u8], rank: u64, end_seq: u64) -> Option<TableHit> {
        self.chunk_for(key)?.get_exact(key, rank, end_seq)
    }

    /// The number of entries before `boundary`.
    fn count_before(&self, boundary: &SeekBoundary<'_>) -> usize {
        let (chunk_index, entries_before) = self.locate(boundary);
        self.chunks[..chunk_index].iter().map(|chunk| chunk.len()).sum::<usize>() + entries_before
    }

    /// The number of entries with keys from `lower` to `upper`.
    pub fn count_entries_in_range(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> usize {
        let start = match lower {
            Bound::Included(key) => self.count_before(&SeekBoundary::before(key)),
            Bound::Excluded(key) => self.count_before(&SeekBoundary::after(key)),
            Bound::Unbounded => 0,
        };
        let end = match upper {
            Bound::Included(key) => self.count_before(&SeekBoundary::after(key)),
            Bound::Excluded(key) => self.count_before(&SeekBoundary::before(key)),
            Bound::Unbounded => self.entry_count,
        };
        end.saturating_sub(start)
    }

    /// All keys in order. A key occurs once for each of its ranks.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = Vec<u8>> {
        self.chunks.iter().flat_map(|chunk| chunk.keys())
    }
}

/// A cursor over the chunks of a run.
#[derive(Debug)]
pub(crate) struct ChunkCursor {
    run: Arc<ChunkRun>,
    direction: ScanDirection,
    /// Index of the current chunk.
    chunk_index: usize,
    chunk: Arc<SortedChunk>,
    /// Index of the current entry. After the last one it is not in the chunk.
    entry_index: usize,
    /// Key of the current entry.
    key: Vec<u8>,
}

impl ChunkCursor {
    /// Starts at the first entry at or after `boundary`, or in reverse at the last entry before it.
    pub(super) fn new(
        run: Arc<ChunkRun>,
        boundary: Option<SeekBoundary<'_>>,
        direction: ScanDirection,
    ) -> Self {
        let last = run.chunks.len() - 1;
        let (chunk_index, entries_before) = match (&boundary, direction) {
            (Some(boundary), _) => run.locate(boundary),
            (None, ScanDirection::Forward) => (0, 0),
            (None, ScanDirection::Reverse) => (last, run.chunks[last].len()),
        };
        let entry_index = match direction {
            ScanDirection::Forward => entries_before,
            ScanDirection::Reverse => entries_before.wrapping_sub(1),
        };
        let chunk = run.chunks[chunk_index].clone();
        let mut cursor =
            ChunkCursor { run, direction, chunk_index, chunk, entry_index, key: Vec::new() };
        cursor.load_current_key();
        cursor
    }

    /// The current entry.
    #[inline]
    pub(crate) fn entry(&self) -> Option<EntryRef<'_>> {
        let TableHit { rank, seq } = self.chunk.hit_at(self.entry_index)?;
        Some(EntryRef { key: &self.key, rank, seq })
    }

    /// Moves to the next entry in the direction of the cursor.
    pub(crate) fn advance(&mut self) {
        self.entry_index = match self.direction {
            ScanDirection::Forward => self.entry_index.saturating_add(1),
            // The last step leads from 0 to `usize::MAX`, which is in no chunk.
            ScanDirection::Reverse => self.entry_index.wrapping_sub(1),
        };
        self.load_current_key();
    }

    /// Loads the current key. At the end of a chunk, continues with the next one.
    fn load_current_key(&mut self) {
        if self.entry_index >= self.chunk.len() {
            let next = match self.direction {
                ScanDirection::Forward => self.chunk_index + 1,
                ScanDirection::Reverse => self.chunk_index.wrapping_sub(1),
            };
            if let Some(chunk) = self.run.chunks.get(next) {
                self.entry_index = match self.direction {
                    ScanDirection::Forward => 0,
                    ScanDirection::Reverse => chunk.len() - 1,
                };
                self.chunk_index = next;
                self.chunk = chunk.clone();
            }
        }
        self.key.clear();
        self.chunk.append_key(self.entry_index, &mut self.key);
    }
}
