//! The in-memory table. Readers never wait for the thread that inserts entries.
//!
//! Single inserts go to a lock-free skip list. Entries of a large batch are sorted and stored as a chunk, an
//! immutable array. Chunks are collected in runs, whose list is replaced as a whole. Whenever the newest runs have
//! similar sizes, they are joined: chunks with growing keys are put next to each other, and others are merged. So a
//! lookup searches the skip list and a few runs, and a bulk load needs no search for each record. The merges move an
//! entry about eight times before a flush. With chunks of one entry, they would move it too often.
//!
//! Both store the first sixteen bytes of a key as two numbers. So most comparisons need only one
//! cache line, and keys of up to sixteen bytes need no further memory.
//!
//! The *rank* orders the entries of one key, newest first: it is the revision or the sequence number.

mod chunk;
mod run;

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use crossbeam_skiplist::SkipMap;

use self::chunk::SortedChunk;
use self::run::ChunkRun;
use super::cursor::{MergeInput, ScanDirection, SkipListCursor};
use super::memtable_filter::{FILTER_KEYS_MIN, MemTableFilter};
use super::{MergingIterator, SeekBoundary, TableHit, bloom_filter};
use crate::host::sync::ArcSwap;

pub(crate) use self::run::ChunkCursor;

/// Bytes of a key that are stored in the node.
const KEY_PREFIX_BYTES: usize = 16;
/// Memory of a node without the rest of its key: key and value (56), height and references (8), a
/// tower of two pointers on average (16), and the header of the allocation (8).
const SKIP_LIST_NODE_BYTES: u64 = 56 + 8 + 16 + 8;
/// Entries that an estimate counts individually. This takes about fifty microseconds.
const ESTIMATE_ENTRIES_MAX: usize = 2048;
/// Allocator overhead for the rest of a key: a header, and rounding to sixteen bytes.
const KEY_SUFFIX_OVERHEAD_BYTES: u64 = 16;
/// Number of entries from which a batch becomes a chunk. With fewer entries, creating and merging
/// chunks would take as long as inserting into the skip list.
const CHUNK_ENTRIES_MIN: usize = 32;

/// The first sixteen bytes of a key, zero-padded, as two numbers that are ordered like the bytes.
#[inline]
fn key_prefix_words(key: &[u8]) -> [u64; 2] {
    let bytes = match key.first_chunk() {
        Some(bytes) => *bytes,
        None => {
            let mut bytes = [0; KEY_PREFIX_BYTES];
            bytes[..key.len()].copy_from_slice(key);
            bytes
        }
    };
    let number = u128::from_be_bytes(bytes);
    [(number >> 64) as u64, number as u64]
}

/// Appends a key to `out`, given its zero-padded prefix, the length of this prefix, and the rest.
fn append_key(prefix: [u64; 2], prefix_len: usize, suffix: &[u8], out: &mut Vec<u8>) {
    for part in prefix {
        out.extend_from_slice(&part.to_be_bytes());
    }
    out.truncate(out.len() - (KEY_PREFIX_BYTES - prefix_len));
    out.extend_from_slice(suffix);
}

/// A key and its rank, in table order. The prefix contains the first sixteen bytes, zero-padded. Keys
/// with equal prefixes of equal length are ordered by their suffixes, which are empty for shorter keys.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MemKey {
    key_prefix: [u64; 2],
    rank: u64,
    key_prefix_len: u8,
    key_suffix: Box<[u8]>,
}

impl MemKey {
    fn new(key: &[u8], rank: u64) -> Self {
        let (prefix, suffix) = key.split_at(key.len().min(KEY_PREFIX_BYTES));
        MemKey {
            key_prefix: key_prefix_words(key),
            rank,
            key_prefix_len: prefix.len() as u8,
            key_suffix: suffix.into(),
        }
    }

    fn has_same_key(&self, other: &MemKey) -> bool {
        self.key_prefix == other.key_prefix
            && self.key_prefix_len == other.key_prefix_len
            && self.key_suffix == other.key_suffix
    }

    /// Appends the key's bytes to `out`.
    pub(crate) fn append_to(&self, out: &mut Vec<u8>) {
        append_key(self.key_prefix, usize::from(self.key_prefix_len), &self.key_suffix, out);
    }
}

impl Ord for MemKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.key_prefix[0]
            .cmp(&other.key_prefix[0])
            .then_with(|| self.key_prefix[1].cmp(&other.key_prefix[1]))
            .then_with(|| self.key_prefix_len.cmp(&other.key_prefix_len))
            .then_with(|| self.key_suffix.cmp(&other.key_suffix))
            .then_with(|| other.rank.cmp(&self.rank))
    }
}

impl PartialOrd for MemKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A sorted map in memory with one writer at a time and any number of concurrent readers.
#[derive(Debug, Default)]
pub struct MemTable {
    /// The entries of single inserts and small batches. The skip list needs no lock.
    skip_list: SkipMap<MemKey, u64>,
    /// The entries of large batches, oldest run first. Only the writer replaces the list.
    runs: ArcSwap<Vec<Arc<ChunkRun>>>,
    /// Number of entries in the runs.
    run_entry_count: AtomicUsize,
    /// A Bloom filter over the keys of both `skip_list` and `runs`.
    bloom: MemTableFilter,
    /// The estimated memory, including the filter. Only the writer adds to it.
    bytes: AtomicU64,
}

impl MemTable {
    /// An empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds (`key`, `rank`) at `seq`. Repeating an entry has no visible effect.
    pub fn insert(&self, key: &[u8], rank: u64, seq: u64) {
        let suffix_bytes = key.len().saturating_sub(KEY_PREFIX_BYTES) as u64;
        let suffix_memory_bytes =
            if suffix_bytes == 0 { 0 } else { suffix_bytes + KEY_SUFFIX_OVERHEAD_BYTES };
        self.skip_list.insert(MemKey::new(key, rank), seq);
        let filter_bytes = self.add_to_filter(key);
        self.bytes.fetch_add(SKIP_LIST_NODE_BYTES + suffix_memory_bytes + filter_bytes, Relaxed);
    }

    /// Adds the entries of one batch, given as key, rank and sequence number. `count` is their
    /// approximate number. Unlike with [`MemTable::insert`], no entry may be repeated.
    pub fn insert_all<'k>(
        &self,
        count: usize,
        entries: impl Iterator<Item = (&'k [u8], u64, u64)>,
    ) {
        if count < CHUNK_ENTRIES_MIN {
            return entries.for_each(|(key, rank, seq)| self.insert(key, rank, seq));
        }
        let has_filter = !self.bloom.is_unbuilt();
        let mut filter_bytes = 0;
        let mut hashes = Vec::with_capacity(if has_filter { count } else { 0 });
        let mut chunk = SortedChunk::with_capacity(count);
        for (key, rank, seq) in entries {
            if !chunk.has_space_for(key.len()) {
                filter_bytes += self.bloom.add_all(&std::mem::take(&mut hashes), self.len());
                self.add_chunk(std::mem::take(&mut chunk));
            }
            chunk.push(key, rank, seq);
            if has_filter {
                hashes.push(bloom_filter::hash(key));
            }
        }
        // Readers check the filter first, so it gets the keys before the chunk is visible.
        filter_bytes += self.bloom.add_all(&hashes, self.len());
        self.add_chunk(chunk);
        if !has_filter && self.len() >= FILTER_KEYS_MIN {
            filter_bytes = self.build_filter();
        }
        self.bytes.fetch_add(filter_bytes, Relaxed);
    }

    /// Sorts a chunk and publishes it, joined with older runs of similar size.
    fn add_chunk(&self, mut chunk: SortedChunk) {
        if chunk.len() == 0 {
            return;
        }
        chunk.sort();
        chunk.shrink_to_fit();
        self.bytes.fetch_add(chunk.used_bytes(), Relaxed);
        self.run_entry_count.fetch_add(chunk.len(), Relaxed);
        let mut newest = ChunkRun::from_chunk(chunk);
        let mut runs = self.runs.load().to_vec();
        while let Some(older) = runs.pop_if(|older| older.should_join(&newest)) {
            newest = ChunkRun::join(&older, &newest);
        }
        runs.push(Arc::new(newest));
        self.runs.store(Arc::new(runs));
    }

    /// Adds an inserted key to the Bloom filter. The filter is created when the table has enough keys, and then
    /// includes all earlier ones. Returns the additional memory.
    fn add_to_filter(&self, key: &[u8]) -> u64 {
        let count = self.len();
        match count {
            0..FILTER_KEYS_MIN => 0,
            _ if self.bloom.is_unbuilt() => self.build_filter(),
            _ => self.bloom.add_all(&[bloom_filter::hash(key)], count),
        }
    }

    /// Creates the Bloom filter from all keys. Returns its memory.
    fn build_filter(&self) -> u64 {
        let runs = self.runs.load();
        let skip_list_keys = self.skip_list.iter().map(|entry| key_bytes(entry.key()));
        self.bloom.build(skip_list_keys.chain(runs.iter().flat_map(|run| run.keys())))
    }

    /// Whether `key` may exist. `hash` is its hash in filters. False is always correct.
    pub(super) fn may_contain(&self, key: &[u8], hash: u64) -> bool {
        match self.bloom.is_unbuilt() {
            true => self.get_newest(key, u64::MAX).is_some(),
            false => self.bloom.may_contain_hash(hash),
        }
    }

    /// The newest entry of `key` below `end_seq`.
    pub fn get_newest(&self, key: &[u8], end_seq: u64) -> Option<TableHit> {
        if !self.bloom.may_contain(key) {
            return None;
        }
        let runs = self.runs.load();
        // Ranks of a key increase with time, so the first hit is the newest one in all runs.
        let run_hit = runs.iter().rev().find_map(|run| run.get_newest(key, end_seq));
        let skip_list_hit = self.newest_in_skip_list(key, end_seq);
        skip_list_hit.into_iter().chain(run_hit).max_by_key(|hit| hit.rank)
    }

    /// [`MemTable::get_newest`] in the skip list.
    fn newest_in_skip_list(&self, key: &[u8], end_seq: u64) -> Option<TableHit> {
        let seek_key = MemKey::new(key, u64::MAX);
        let mut entry = self.skip_list.lower_bound(Bound::Included(&seek_key))?;
        while entry.key().has_same_key(&seek_key) {
            let rank = entry.key().rank;
            let seq = *entry.value();
            if seq < end_seq {
                return Some(TableHit { rank, seq });
            }
            entry = entry.next()?;
        }
        None
    }

    /// The entry of `key` with `rank`, if its sequence number is below `end_seq`.
    pub fn get_exact(&self, key: &[u8], rank: u64, end_seq: u64) -> Option<TableHit> {
        if !self.bloom.may_contain(key) {
            return None;
        }
        if let Some(entry) = self.skip_list.get(&MemKey::new(key, rank)) {
            let seq = *entry.value();
            return (seq < end_seq).then_some(TableHit { rank, seq });
        }
        self.runs.load().iter().rev().find_map(|run| run.get_exact(key, rank, end_seq))
    }

    /// The approximate memory in use.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.skip_list.len() + self.run_entry_count.load(Relaxed)
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The smallest key.
    pub fn first_key(&self) -> Option<Vec<u8>> {
        let runs = self.runs.load();
        let skip_list_first_key = self.skip_list.front().map(|entry| key_bytes(entry.key()));
        skip_list_first_key.into_iter().chain(runs.iter().filter_map(|run| run.keys().next())).min()
    }

    /// The greatest key.
    pub fn last_key(&self) -> Option<Vec<u8>> {
        let runs = self.runs.load();
        let skip_list_last_key = self.skip_list.back().map(|entry| key_bytes(entry.key()));
        skip_list_last_key
            .into_iter()
            .chain(runs.iter().filter_map(|run| run.keys().next_back()))
            .max()
    }

    /// The approximate number of entries with keys from `lower` to `upper`. In the skip list they
    /// are counted up to a limit; beyond it, the estimate is a quarter of its entries.
    pub fn estimate_entries(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> u64 {
        let key_bound = |bound: Bound<&[u8]>, is_lower: bool| match bound {
            Bound::Included(key) => {
                Bound::Included(MemKey::new(key, if is_lower { u64::MAX } else { 0 }))
            }
            Bound::Excluded(key) => {
                Bound::Excluded(MemKey::new(key, if is_lower { 0 } else { u64::MAX }))
            }
            Bound::Unbounded => Bound::Unbounded,
        };
        let range = (key_bound(lower, true), key_bound(upper, false));
        let counted = self.skip_list.range(range).take(ESTIMATE_ENTRIES_MAX).count();
        let skip_list_count = match counted < ESTIMATE_ENTRIES_MAX {
            true => counted,
            false => (self.skip_list.len() / 4).max(counted),
        };
        let run_entry_count =
            self.runs.load().iter().map(|run| run.count_entries_in_range(lower, upper)).sum();
        usize::saturating_add(skip_list_count, run_entry_count) as u64
    }

    /// All entries in order, for a flush.
    pub fn entries(self: &Arc<Self>) -> MergingIterator {
        let mut sources = Vec::new();
        self.add_cursors(None, ScanDirection::Forward, &mut sources);
        MergingIterator::new(sources, ScanDirection::Forward)
    }

    /// Adds cursors over all entries to `sources`. They start at `boundary` or at the first or last
    /// entry.
    pub(crate) fn add_cursors(
        self: &Arc<Self>,
        boundary: Option<SeekBoundary<'_>>,
        direction: ScanDirection,
        sources: &mut Vec<MergeInput>,
    ) {
        if !self.skip_list.is_empty() {
            let cursor = SkipListCursor::new(self.clone(), boundary, direction);
            sources.push(MergeInput::SkipList(cursor));
        }
        for run in self.runs.load().iter() {
            sources.push(MergeInput::MemTableChunks(ChunkCursor::new(
                run.clone(),
                boundary,
                direction,
            )));
        }
    }

    /// Calls `on_entry` for up to `count` entries of the skip list in `direction`, starting at
    /// `boundary` or at the first or last entry.
    pub(crate) fn visit_skip_list(
        &self,
        boundary: Option<SeekBoundary<'_>>,
        direction: ScanDirection,
        count: usize,
        mut on_entry: impl FnMut(&MemKey, u64, u64),
    ) {
        let key = boundary
            .map(|boundary| (MemKey::new(boundary.key, boundary.rank), boundary.is_after_key));
        let mut visit_all = |entries: &mut dyn Iterator<Item = _>| {
            for entry in entries.take(count) {
                let entry: crossbeam_skiplist::map::Entry<'_, MemKey, u64> = entry;
                on_entry(entry.key(), entry.key().rank, *entry.value());
            }
        };
        match (direction, &key) {
            (ScanDirection::Forward, Some((key, true))) => {
                visit_all(&mut self.skip_list.range((Bound::Excluded(key), Bound::Unbounded)));
            }
            (ScanDirection::Forward, Some((key, false))) => {
                visit_all(&mut self.skip_list.range((Bound::Included(key), Bound::Unbounded)));
            }
            (ScanDirection::Forward, None) => visit_all(&mut self.skip_list.iter()),
            (ScanDirection::Reverse, Some((key, true))) => {
                visit_all(
                    &mut self.skip_list.range((Bound::Unbounded, Bound::Included(key))).rev(),
                );
            }
            (ScanDirection::Reverse, Some((key, false))) => {
                visit_all(
                    &mut self.skip_list.range((Bound::Unbounded, Bound::Excluded(key))).rev(),
                );
            }
            (ScanDirection::Reverse, None) => visit_all(&mut self.skip_list.iter().rev()),
        }
    }
}

fn key_bytes(key: &MemKey) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(KEY_PREFIX_BYTES + key.key_suffix.len());
    key.append_to(&mut bytes);
    bytes
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;
