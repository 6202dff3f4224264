//! Reading the records of a [`WordLookup`] from a word index, in the order of the ledger or reversed.
//!
//! The entries of one key are its postings, and they are ordered by sequence number. Every [`PostingList`] can skip ahead, so
//! an intersection reads about as much as its shortest list has, and a limit ends all lists early.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use crate::error::Result;
use crate::host::memory::MemoryReservation;
use crate::host::supervision;
use crate::lsm::{TableSet, TableSetScan};
use crate::proof::Erasures;
use crate::query::words::WordLookup;
use crate::shard::secondary_index::SecondaryIndex;
use crate::shard::state::CollectionView;

/// Entries that are stepped over before the tables are searched instead, which takes about as long.
const LINEAR_STEPS_MAX: usize = 64;
/// The number of keys of one prefix that get a list of their own. Each list holds a block of every level, and is
/// consulted for every record.
const PREFIX_LISTS_MAX: usize = 32;
/// Memory of an entry of [`PostingList::Bitmap`].
const BITMAP_ENTRY_BYTES: u64 = 32;

/// Iterates over the sequence numbers of the records that a lookup selects.
pub(super) struct Postings {
    source: PostingSource,
    list: PostingList,
    /// The position after the last result.
    next_position: u64,
    /// The erased records. Their entries may still be in tables.
    erasures: Arc<Erasures>,
    view: CollectionView,
}

impl Postings {
    /// The records of `lookup` whose sequence numbers are in `seqs`.
    pub fn new(
        view: &CollectionView,
        index: &SecondaryIndex,
        lookup: &WordLookup,
        seqs: Range<u64>,
        newest_first: bool,
    ) -> Result<Self> {
        let mut source = PostingSource {
            tables: index.tables.load_full(),
            seqs,
            newest_first,
            bitmap_bytes: 0,
            memory: MemoryReservation::default(),
        };
        let list = source.build_list(lookup)?;
        Ok(Postings {
            source,
            list,
            next_position: 0,
            erasures: view.collection.erasures.load_full(),
            view: view.clone(),
        })
    }

    /// Returns the next sequence number.
    pub fn next(&mut self) -> Result<Option<u64>> {
        while let Some(position) = self.list.seek(self.next_position, &self.source)? {
            self.next_position = position + 1;
            let seq = self.source.seq_at(position);
            if !self.erasures.contains(seq) && !self.view.is_expired(seq)? {
                return Ok(Some(seq));
            }
        }
        Ok(None)
    }
}

/// The part of an index that a query reads. Positions count the sequence numbers of `seqs` in reading order, from 0.
struct PostingSource {
    tables: Arc<TableSet>,
    seqs: Range<u64>,
    newest_first: bool,
    bitmap_bytes: u64,
    memory: MemoryReservation,
}

impl PostingSource {
    fn position_of(&self, seq: u64) -> Option<u64> {
        let Range { start, end } = self.seqs;
        self.seqs
            .contains(&seq)
            .then(|| if self.newest_first { end - 1 - seq } else { seq - start })
    }

    fn seq_at(&self, position: u64) -> u64 {
        if self.newest_first { self.seqs.end - 1 - position } else { self.seqs.start + position }
    }

    fn build_list(&mut self, lookup: &WordLookup) -> Result<PostingList> {
        let mut build_lists = |parts: &[WordLookup]| -> Result<Vec<PostingList>> {
            parts.iter().map(|part| self.build_list(part)).collect()
        };
        Ok(match lookup {
            WordLookup::All(parts) => {
                PostingList::Intersection { lists: build_lists(parts)?, resume_at: Some(0) }
            }
            WordLookup::Any(parts) => PostingList::Union(build_lists(parts)?),
            WordLookup::Key(key) => PostingList::for_key(key.clone()),
            WordLookup::Prefix(prefix) => self.build_prefix_list(prefix)?,
        })
    }

    /// Collects the entries of the rare keys with a prefix. Frequent keys get lists of their own, and are read on
    /// demand.
    fn build_prefix_list(&mut self, prefix: &[u8]) -> Result<PostingList> {
        // No key contains the byte 255 after its first byte.
        let end = [prefix, &[u8::MAX]].concat();
        let tables = self.tables.clone();
        let end_seq = self.seqs.end;
        let scan_from =
            |lower: Bound<&[u8]>| tables.scan(lower, Bound::Excluded(&end), end_seq, false);
        let mut scan = scan_from(Bound::Included(prefix));
        let mut lists = Vec::new();
        let mut bitmap_words = BTreeMap::<u64, u64>::new();
        let mut key = Vec::new();
        let mut repeat_count = 0;
        while let Some(entry) = scan.next().transpose()? {
            supervision::check_cancelled()?;
            repeat_count = if entry.key == key { repeat_count + 1 } else { 0 };
            key = entry.key;
            if repeat_count == LINEAR_STEPS_MAX && lists.len() < PREFIX_LISTS_MAX {
                scan = scan_from(Bound::Excluded(&key));
                lists.push(PostingList::for_key(key.clone()));
            } else if let Some(position) = self.position_of(entry.seq) {
                *bitmap_words.entry(position / 64).or_default() |= 1 << (position % 64);
                self.memory
                    .grow_to(self.bitmap_bytes + bitmap_words.len() as u64 * BITMAP_ENTRY_BYTES)?;
            }
        }
        self.bitmap_bytes += bitmap_words.len() as u64 * BITMAP_ENTRY_BYTES;
        lists.push(PostingList::Bitmap(bitmap_words));
        Ok(PostingList::Union(lists))
    }
}

/// Ascending positions.
enum PostingList {
    Key(Box<KeyList>),
    /// One bit for each position of a group of 64.
    Bitmap(BTreeMap<u64, u64>),
    /// The intersection has no position between the last `from` and `resume_at`, which is `None` at its end.
    Intersection {
        lists: Vec<PostingList>,
        resume_at: Option<u64>,
    },
    Union(Vec<PostingList>),
}

impl PostingList {
    fn for_key(key: Vec<u8>) -> PostingList {
        PostingList::Key(Box::new(KeyList { key, scan: None, current: None }))
    }

    /// Returns the first position from `from` on. `from` must not decrease between calls.
    fn seek(&mut self, from: u64, source: &PostingSource) -> Result<Option<u64>> {
        match self {
            PostingList::Key(list) => list.seek(from, source),
            PostingList::Bitmap(bitmap_words) => {
                Ok(bitmap_words.range(from / 64..).find_map(|(word_index, bits)| {
                    let bits = if *word_index == from / 64 {
                        bits & u64::MAX << (from % 64)
                    } else {
                        *bits
                    };
                    (bits != 0).then(|| word_index * 64 + u64::from(bits.trailing_zeros()))
                }))
            }
            PostingList::Union(lists) => {
                let mut first = None;
                for list in lists {
                    first = first.into_iter().chain(list.seek(from, source)?).min();
                }
                Ok(first)
            }
            PostingList::Intersection { lists, resume_at } => {
                let Some(start) = resume_at.take() else { return Ok(None) };
                // Each list skips to the candidate of the one before it, until all have the same.
                let mut candidate = from.max(start);
                let mut matching_lists = 0;
                let mut list_index = 0;
                while matching_lists < lists.len() {
                    let Some(position) = lists[list_index].seek(candidate, source)? else {
                        return Ok(None);
                    };
                    matching_lists = if position == candidate { matching_lists + 1 } else { 1 };
                    (candidate, list_index) = (position, (list_index + 1) % lists.len());
                }
                *resume_at = Some(candidate);
                Ok(*resume_at)
            }
        }
    }
}

/// The postings of one key.
struct KeyList {
    key: Vec<u8>,
    /// `None` before the first seek.
    scan: Option<TableSetScan>,
    /// The position of the last entry of `scan`; `None` at its end.
    current: Option<u64>,
}

impl KeyList {
    fn seek(&mut self, from: u64, source: &PostingSource) -> Result<Option<u64>> {
        if let Some(scan) = &mut self.scan {
            for _ in 0..LINEAR_STEPS_MAX {
                if self.current.is_none_or(|current| current >= from) {
                    return Ok(self.current);
                }
                self.current = next_position(scan, source)?;
            }
        }
        if from >= source.seqs.end - source.seqs.start {
            self.current = None;
            return Ok(None);
        }
        // In an index, the rank that orders the entries of one key is their sequence number.
        let rank = source.seq_at(from);
        let end_seq = source.seqs.end;
        // A scan goes from higher to lower ranks, so the order of the ledger needs a reverse scan.
        let scan = source.tables.scan_ranks(&self.key, rank, end_seq, !source.newest_first);
        self.current = next_position(self.scan.insert(scan), source)?;
        Ok(self.current)
    }
}

/// Returns the position of the next entry; `None` at the end of the scan or of the sequence numbers.
fn next_position(scan: &mut TableSetScan, source: &PostingSource) -> Result<Option<u64>> {
    supervision::check_cancelled()?;
    Ok(scan.next().transpose()?.and_then(|entry| source.position_of(entry.seq)))
}
