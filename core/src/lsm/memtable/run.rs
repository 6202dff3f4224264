//! Chunks whose keys do not overlap, in ascending order. Keys that grow with time arrive in such
//! chunks. A run keeps the chunks as they are, so that no entry has to be moved again and again.
//! Runs whose keys overlap are merged into a run of one chunk.

use std::ops::Bound;
use std::sync::Arc;

use super::chunk::Chunk;
use crate::lsm::cursor::Direction;
use crate::lsm::{Boundary, EntryRef, Hit};

/// Number of entries up to which neighbouring chunks are copied into one, so that a lookup does not
/// have to search a long list of chunks.
const COPIED_ENTRIES_MAX: usize = 8192;
/// Number of chunks that are copied at once. With more of them, each entry is copied less often.
const COPIED_CHUNKS_MIN: usize = 8;

/// Sorted entries in one or more chunks. A key is in one chunk only. No chunk is empty.
#[derive(Debug)]
pub(super) struct Run {
    chunks: Vec<Arc<Chunk>>,
    entries: usize,
    /// The total length of the key tails in all chunks.
    tail_bytes: usize,
}

impl Run {
    /// A run of one sorted chunk, which must not be empty.
    pub fn of(chunk: Chunk) -> Self {
        let entries = chunk.len();
        let tail_bytes = chunk.tail_bytes();
        Run { chunks: vec![Arc::new(chunk)], entries, tail_bytes }
    }

    /// Whether the next newer run should be joined with this one. With this rule, each run of a
    /// memtable is at least twice as large as the next one. So there are few runs, and each entry
    /// is moved only a few times.
    pub fn is_due_with(&self, newer: &Run) -> bool {
        self.entries / 2 < newer.entries && Chunk::can_address(self.tail_bytes + newer.tail_bytes)
    }

    /// Joins two runs. No entry may be in both.
    pub fn join(older: &Run, newer: &Run) -> Self {
        let (last, first) = (&older.chunks[older.chunks.len() - 1], &newer.chunks[0]);
        if !last.ends_before(first) {
            return Run::of(Chunk::merge(&older.in_one_chunk(), &newer.in_one_chunk()));
        }
        let entries = older.entries + newer.entries;
        let tail_bytes = older.tail_bytes + newer.tail_bytes;
        if entries > COPIED_ENTRIES_MAX {
            let chunks = [older.in_large_chunks(), newer.in_large_chunks()].concat();
            return Run { chunks, entries, tail_bytes };
        }
        let mut chunks = [&older.chunks[..], &newer.chunks[..]].concat();
        if chunks.len() >= COPIED_CHUNKS_MIN {
            chunks = vec![Arc::new(Chunk::concat(&chunks))];
        }
        Run { chunks, entries, tail_bytes }
    }

    /// The chunks. Those of a small run are copied into one, because it becomes part of a large one,
    /// where they would not be copied any more.
    fn in_large_chunks(&self) -> Vec<Arc<Chunk>> {
        match self.entries <= COPIED_ENTRIES_MAX {
            true => vec![self.in_one_chunk()],
            false => self.chunks.clone(),
        }
    }

    fn in_one_chunk(&self) -> Arc<Chunk> {
        match &self.chunks[..] {
            [chunk] => chunk.clone(),
            chunks => Arc::new(Chunk::concat(chunks)),
        }
    }

    /// The chunks, in ascending order.
    #[cfg(test)]
    pub fn chunks(&self) -> &[Arc<Chunk>] {
        &self.chunks
    }

    /// The last chunk that begins before `boundary`, or else the first one, and the number of its
    /// entries before `boundary`.
    fn place(&self, boundary: &Boundary<'_>) -> (usize, usize) {
        let begun = self.chunks.partition_point(|chunk| chunk.begins_before(boundary));
        let number = begun.saturating_sub(1);
        (number, self.chunks[number].before(boundary))
    }

    /// The only chunk that may contain `key`.
    fn chunk_of(&self, key: &[u8]) -> Option<&Chunk> {
        let end = Boundary::after(key);
        let begun = self.chunks.partition_point(|chunk| chunk.begins_before(&end));
        self.chunks[..begun].last().map(|chunk| &**chunk)
    }

    /// The newest entry of `key` below `end_seq`.
    pub fn newest(&self, key: &[u8], end_seq: u64) -> Option<Hit> {
        self.chunk_of(key)?.newest(key, end_seq)
    }

    /// The entry of `key` with `rank`, if its sequence number is below `end_seq`.
    pub fn exact(&self, key: &[u8], rank: u64, end_seq: u64) -> Option<Hit> {
        self.chunk_of(key)?.exact(key, rank, end_seq)
    }

    /// The number of entries before `boundary`.
    fn before(&self, boundary: &Boundary<'_>) -> usize {
        let (number, before) = self.place(boundary);
        self.chunks[..number].iter().map(|chunk| chunk.len()).sum::<usize>() + before
    }

    /// The number of entries with keys from `lower` to `upper`.
    pub fn count(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> usize {
        let start = match lower {
            Bound::Included(key) => self.before(&Boundary::before(key)),
            Bound::Excluded(key) => self.before(&Boundary::after(key)),
            Bound::Unbounded => 0,
        };
        let end = match upper {
            Bound::Included(key) => self.before(&Boundary::after(key)),
            Bound::Excluded(key) => self.before(&Boundary::before(key)),
            Bound::Unbounded => self.entries,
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
    run: Arc<Run>,
    direction: Direction,
    /// Index of the current chunk.
    number: usize,
    chunk: Arc<Chunk>,
    /// Index of the current entry. After the last one it is not in the chunk.
    at: usize,
    /// Key of the current entry.
    key: Vec<u8>,
}

impl ChunkCursor {
    /// Starts at the first entry at or after `boundary`, or in reverse at the last entry before it.
    pub(super) fn new(run: Arc<Run>, boundary: Option<Boundary<'_>>, direction: Direction) -> Self {
        let last = run.chunks.len() - 1;
        let (number, before) = match (&boundary, direction) {
            (Some(boundary), _) => run.place(boundary),
            (None, Direction::Forward) => (0, 0),
            (None, Direction::Reverse) => (last, run.chunks[last].len()),
        };
        let at = match direction {
            Direction::Forward => before,
            Direction::Reverse => before.wrapping_sub(1),
        };
        let chunk = run.chunks[number].clone();
        let mut cursor = ChunkCursor { run, direction, number, chunk, at, key: Vec::new() };
        cursor.load();
        cursor
    }

    /// The current entry.
    #[inline]
    pub(crate) fn entry(&self) -> Option<EntryRef<'_>> {
        let Hit { rank, seq } = self.chunk.hit(self.at)?;
        Some(EntryRef { key: &self.key, rank, seq })
    }

    /// Moves to the next entry in the direction of the cursor.
    pub(crate) fn step(&mut self) {
        self.at = match self.direction {
            Direction::Forward => self.at.saturating_add(1),
            // The last step leads from 0 to `usize::MAX`, which is in no chunk.
            Direction::Reverse => self.at.wrapping_sub(1),
        };
        self.load();
    }

    /// Loads the current key. At the end of a chunk, continues with the next one.
    fn load(&mut self) {
        if self.at >= self.chunk.len() {
            let next = match self.direction {
                Direction::Forward => self.number + 1,
                Direction::Reverse => self.number.wrapping_sub(1),
            };
            if let Some(chunk) = self.run.chunks.get(next) {
                self.at = match self.direction {
                    Direction::Forward => 0,
                    Direction::Reverse => chunk.len() - 1,
                };
                self.number = next;
                self.chunk = chunk.clone();
            }
        }
        self.key.clear();
        self.chunk.append_key(self.at, &mut self.key);
    }
}
