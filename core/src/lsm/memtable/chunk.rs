//! A sorted array of entries that came in one batch, or a merge of several such arrays. It never
//! changes, so readers need no lock. Sorting and merging arrays reads memory in order, where each
//! insert into a skip list waits for a dozen cache misses.
//!
//! The *head* of a key is its first sixteen bytes, and the *tail* is the rest. The *rank* orders the entries
//! of one key, newest first: it is the revision or the sequence number.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{KEY_PREFIX_BYTES, append_key, key_prefix_words};
use crate::lsm::{SeekBoundary, TableHit};

/// One entry. The head of its key is stored as in a node of the skip list.
#[derive(Clone, Copy, Debug)]
struct ChunkEntry {
    head: [u64; 2],
    rank: u64,
    seq: u64,
    key_len: u32,
    /// Start of the rest of the key in [`SortedChunk::key_tails`].
    tail_start: u32,
}

impl ChunkEntry {
    fn new(key: &[u8], rank: u64, seq: u64, tail_start: usize) -> Self {
        let key_bytes = key.len() as u32;
        let tail_start = tail_start as u32;
        ChunkEntry { head: key_prefix_words(key), rank, seq, key_len: key_bytes, tail_start }
    }

    /// The data that orders keys with equal heads: the length of the head, and the rest of the key.
    fn head_len_and_tail<'t>(&self, tails: &'t [u8]) -> (usize, &'t [u8]) {
        let key_bytes = self.key_len as usize;
        let start = self.tail_start as usize;
        let end = start + key_bytes.saturating_sub(KEY_PREFIX_BYTES);
        (key_bytes.min(KEY_PREFIX_BYTES), &tails[start..end])
    }
}

/// The part of a key that is not in its head.
fn key_tail(key: &[u8]) -> &[u8] {
    &key[key.len().min(KEY_PREFIX_BYTES)..]
}

/// Compares the keys of two entries. Each is given with the tails that it refers to.
#[inline]
fn compare_keys(a: &ChunkEntry, a_tails: &[u8], b: &ChunkEntry, b_tails: &[u8]) -> Ordering {
    a.head[0]
        .cmp(&b.head[0])
        .then_with(|| a.head[1].cmp(&b.head[1]))
        .then_with(|| a.head_len_and_tail(a_tails).cmp(&b.head_len_and_tail(b_tails)))
}

/// Compares two entries in table order.
#[inline]
fn compare_entries(a: &ChunkEntry, a_tails: &[u8], b: &ChunkEntry, b_tails: &[u8]) -> Ordering {
    compare_keys(a, a_tails, b, b_tails).then_with(|| b.rank.cmp(&a.rank))
}

/// Sorted entries. While a chunk is filled, they have any order.
#[derive(Debug, Default)]
pub(super) struct SortedChunk {
    entries: Vec<ChunkEntry>,
    key_tails: Vec<u8>,
}

impl SortedChunk {
    /// An empty chunk with memory for `entries` entries.
    pub fn with_capacity(entries: usize) -> Self {
        SortedChunk { entries: Vec::with_capacity(entries), key_tails: Vec::new() }
    }

    /// Whether a chunk can have this length of tails. Their positions have 32 bits.
    pub fn can_address_tails(tail_bytes: usize) -> bool {
        tail_bytes <= u32::MAX as usize
    }

    /// Whether a key of this length can be added.
    pub fn has_space_for(&self, key_bytes: usize) -> bool {
        SortedChunk::can_address_tails(self.key_tails.len() + key_bytes)
    }

    /// Adds an entry to a chunk that is not sorted yet. The caller has checked the space.
    pub fn push(&mut self, key: &[u8], rank: u64, seq: u64) {
        self.entries.push(ChunkEntry::new(key, rank, seq, self.key_tails.len()));
        self.key_tails.extend_from_slice(key_tail(key));
    }

    /// Sorts the entries. Entries that are sorted already take one pass.
    pub fn sort(&mut self) {
        let tails = &self.key_tails[..];
        self.entries.sort_unstable_by(|a, b| compare_entries(a, tails, b, tails));
    }

    /// Merges two sorted chunks. No entry may be in both.
    pub fn merge(older: &SortedChunk, newer: &SortedChunk) -> Self {
        let mut entries = Vec::with_capacity(older.len() + newer.len());
        let tail_offset = older.key_tails.len() as u32;
        let mut older_index = 0;
        for entry in &newer.entries {
            while older_index < older.entries.len()
                && compare_entries(
                    &older.entries[older_index],
                    &older.key_tails,
                    entry,
                    &newer.key_tails,
                )
                .is_lt()
            {
                entries.push(older.entries[older_index]);
                older_index += 1;
            }
            entries.push(ChunkEntry { tail_start: entry.tail_start + tail_offset, ..*entry });
        }
        entries.extend_from_slice(&older.entries[older_index..]);
        SortedChunk { entries, key_tails: [&older.key_tails[..], &newer.key_tails].concat() }
    }

    /// All entries of sorted chunks whose keys do not overlap, in ascending order.
    pub fn concat(chunks: &[Arc<SortedChunk>]) -> Self {
        let mut joined = SortedChunk::with_capacity(chunks.iter().map(|chunk| chunk.len()).sum());
        joined.key_tails.reserve_exact(chunks.iter().map(|chunk| chunk.tail_bytes()).sum());
        for chunk in chunks {
            let tail_offset = joined.key_tails.len() as u32;
            let rebase = |entry: &ChunkEntry| ChunkEntry {
                tail_start: entry.tail_start + tail_offset,
                ..*entry
            };
            joined.entries.extend(chunk.entries.iter().map(rebase));
            joined.key_tails.extend_from_slice(&chunk.key_tails);
        }
        joined
    }

    /// Whether all keys of a sorted chunk are less than those of `next`.
    pub fn ends_before(&self, next: &SortedChunk) -> bool {
        let last_and_first = self.entries.last().zip(next.entries.first());
        last_and_first.is_some_and(|(last, first)| {
            compare_keys(last, &self.key_tails, first, &next.key_tails).is_lt()
        })
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// The total length of the key tails, which are stored outside the entries.
    pub fn tail_bytes(&self) -> usize {
        self.key_tails.len()
    }

    /// The memory of the entries.
    pub fn used_bytes(&self) -> u64 {
        (self.entries.len() * size_of::<ChunkEntry>() + self.key_tails.len()) as u64
    }

    /// Frees memory that was reserved for further entries. A sparse index has far fewer entries
    /// than the batch has records.
    pub fn shrink_to_fit(&mut self) {
        self.entries.shrink_to_fit();
        self.key_tails.shrink_to_fit();
    }

    /// The allocated memory.
    #[cfg(test)]
    pub fn allocated_bytes(&self) -> u64 {
        (self.entries.capacity() * size_of::<ChunkEntry>() + self.key_tails.capacity()) as u64
    }

    /// The number of entries before `boundary`.
    pub fn count_before(&self, boundary: &SeekBoundary<'_>) -> usize {
        let seek_key = ChunkEntry::new(boundary.key, boundary.rank, 0, 0);
        self.entries.partition_point(|entry| self.is_before(entry, &seek_key, boundary))
    }

    /// Whether the first entry is before `boundary`.
    pub fn begins_before(&self, boundary: &SeekBoundary<'_>) -> bool {
        let seek_key = ChunkEntry::new(boundary.key, boundary.rank, 0, 0);
        self.entries.first().is_some_and(|entry| self.is_before(entry, &seek_key, boundary))
    }

    /// Whether `entry` is before `boundary`, whose key and rank are also in `seek_key`.
    #[inline]
    fn is_before(
        &self,
        entry: &ChunkEntry,
        seek_key: &ChunkEntry,
        boundary: &SeekBoundary<'_>,
    ) -> bool {
        match compare_entries(entry, &self.key_tails, seek_key, key_tail(boundary.key)) {
            Ordering::Less => true,
            Ordering::Equal => boundary.is_after_key,
            Ordering::Greater => false,
        }
    }

    /// The newest entry of `key` below `end_seq`.
    pub fn get_newest(&self, key: &[u8], end_seq: u64) -> Option<TableHit> {
        let start = self.count_before(&SeekBoundary::before(key));
        let mut key_entries =
            self.entries[start..].iter().take_while(|entry| self.has_key(entry, key));
        let newest = key_entries.find(|entry| entry.seq < end_seq)?;
        Some(TableHit { rank: newest.rank, seq: newest.seq })
    }

    /// The entry of `key` with `rank`, if its sequence number is below `end_seq`.
    pub fn get_exact(&self, key: &[u8], rank: u64, end_seq: u64) -> Option<TableHit> {
        let entry = self.entries.get(self.count_before(&SeekBoundary::before_entry(key, rank)))?;
        let is_match = entry.rank == rank && entry.seq < end_seq && self.has_key(entry, key);
        is_match.then_some(TableHit { rank, seq: entry.seq })
    }

    fn has_key(&self, entry: &ChunkEntry, key: &[u8]) -> bool {
        entry.key_len as usize == key.len()
            && entry.head == key_prefix_words(key)
            && entry.head_len_and_tail(&self.key_tails).1 == key_tail(key)
    }

    /// Rank and sequence number of the entry at index `index`.
    #[inline]
    pub fn hit_at(&self, index: usize) -> Option<TableHit> {
        self.entries.get(index).map(|entry| TableHit { rank: entry.rank, seq: entry.seq })
    }

    /// Appends the key of the entry at index `index` to `out`, if there is one.
    #[inline]
    pub fn append_key(&self, index: usize, out: &mut Vec<u8>) {
        if let Some(entry) = self.entries.get(index) {
            self.append_key_of(entry, out);
        }
    }

    /// All keys in order. A key occurs once for each of its ranks.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = Vec<u8>> {
        self.entries.iter().map(move |entry| {
            let mut key = Vec::with_capacity(KEY_PREFIX_BYTES.max(entry.key_len as usize));
            self.append_key_of(entry, &mut key);
            key
        })
    }

    fn append_key_of(&self, entry: &ChunkEntry, out: &mut Vec<u8>) {
        let (head_len, tail) = entry.head_len_and_tail(&self.key_tails);
        append_key(entry.head, head_len, tail, out);
    }
}
