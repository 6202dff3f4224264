//! Reading the records of a [`Lookup`] from a word index, in the order of the ledger or reversed.
//!
//! The entries of one key are its postings, and they are ordered by sequence number. Every [`List`] can skip ahead, so
//! an intersection reads about as much as its shortest list has, and a limit ends all lists early.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use crate::error::Result;
use crate::host::supervision::{self, LargeMemory};
use crate::lsm::{Scan, TableSet};
use crate::proof::Erasures;
use crate::query::words::Lookup;
use crate::shard::index::Index;
use crate::shard::state::View;

/// Entries that are stepped over before the tables are searched instead, which takes about as long.
const STEPS_MAX: usize = 64;
/// The number of keys of one prefix that get a list of their own. Each list holds a block of every level, and is
/// consulted for every record.
const PREFIX_LISTS_MAX: usize = 32;
/// Memory of an entry of [`List::Collected`].
const GROUP_BYTES: u64 = 32;

/// Iterates over the sequence numbers of the records that a lookup selects.
pub(super) struct Postings {
    tables: Tables,
    list: List,
    /// The position after the last result.
    next: u64,
    /// The erased records. Their entries may still be in tables.
    erasures: Arc<Erasures>,
}

impl Postings {
    /// The records of `lookup` whose sequence numbers are in `seqs`.
    pub fn new(
        view: &View,
        index: &Index,
        lookup: &Lookup,
        seqs: Range<u64>,
        newest_first: bool,
    ) -> Result<Self> {
        let mut tables = Tables {
            set: index.tables.load_full(),
            seqs,
            newest_first,
            collected_bytes: 0,
            memory: LargeMemory::default(),
        };
        let list = tables.list(lookup)?;
        Ok(Postings { tables, list, next: 0, erasures: view.collection.erasures.load_full() })
    }

    /// Returns the next sequence number.
    pub fn next(&mut self) -> Result<Option<u64>> {
        while let Some(position) = self.list.seek(self.next, &self.tables)? {
            self.next = position + 1;
            let seq = self.tables.seq_at(position);
            if !self.erasures.contains(seq) {
                return Ok(Some(seq));
            }
        }
        Ok(None)
    }
}

/// The part of an index that a query reads. Positions count the sequence numbers of `seqs` in reading order, from 0.
struct Tables {
    set: Arc<TableSet>,
    seqs: Range<u64>,
    newest_first: bool,
    collected_bytes: u64,
    memory: LargeMemory,
}

impl Tables {
    fn position_of(&self, seq: u64) -> Option<u64> {
        let Range { start, end } = self.seqs;
        self.seqs
            .contains(&seq)
            .then(|| if self.newest_first { end - 1 - seq } else { seq - start })
    }

    fn seq_at(&self, position: u64) -> u64 {
        if self.newest_first { self.seqs.end - 1 - position } else { self.seqs.start + position }
    }

    fn list(&mut self, lookup: &Lookup) -> Result<List> {
        let mut lists = |parts: &[Lookup]| -> Result<Vec<List>> {
            parts.iter().map(|part| self.list(part)).collect()
        };
        Ok(match lookup {
            Lookup::All(parts) => List::All { lists: lists(parts)?, passed: Some(0) },
            Lookup::Any(parts) => List::Any(lists(parts)?),
            Lookup::Key(key) => List::of_key(key.clone()),
            Lookup::Prefix(prefix) => self.list_of_prefix(prefix)?,
        })
    }

    /// Collects the entries of the rare keys with a prefix. Frequent keys get lists of their own, and are read on
    /// demand.
    fn list_of_prefix(&mut self, prefix: &[u8]) -> Result<List> {
        // No key contains the byte 255 after its first byte.
        let end = [prefix, &[u8::MAX]].concat();
        let set = self.set.clone();
        let end_seq = self.seqs.end;
        let scan_from =
            |lower: Bound<&[u8]>| set.scan(lower, Bound::Excluded(&end), end_seq, false);
        let mut scan = scan_from(Bound::Included(prefix));
        let mut lists = Vec::new();
        let mut groups = BTreeMap::<u64, u64>::new();
        let mut key = Vec::new();
        let mut repeats = 0;
        while let Some(entry) = scan.next().transpose()? {
            supervision::check()?;
            repeats = if entry.key == key { repeats + 1 } else { 0 };
            key = entry.key;
            if repeats == STEPS_MAX && lists.len() < PREFIX_LISTS_MAX {
                scan = scan_from(Bound::Excluded(&key));
                lists.push(List::of_key(key.clone()));
            } else if let Some(position) = self.position_of(entry.seq) {
                *groups.entry(position / 64).or_default() |= 1 << (position % 64);
                self.memory.grow_to(self.collected_bytes + groups.len() as u64 * GROUP_BYTES)?;
            }
        }
        self.collected_bytes += groups.len() as u64 * GROUP_BYTES;
        lists.push(List::Collected(groups));
        Ok(List::Any(lists))
    }
}

/// Ascending positions.
enum List {
    Key(Box<KeyList>),
    /// One bit for each position of a group of 64.
    Collected(BTreeMap<u64, u64>),
    /// The intersection has no position between the last `from` and `passed`, which is `None` at its end.
    All {
        lists: Vec<List>,
        passed: Option<u64>,
    },
    Any(Vec<List>),
}

impl List {
    fn of_key(key: Vec<u8>) -> List {
        List::Key(Box::new(KeyList { key, scan: None, current: None }))
    }

    /// Returns the first position from `from` on. `from` must not decrease between calls.
    fn seek(&mut self, from: u64, tables: &Tables) -> Result<Option<u64>> {
        match self {
            List::Key(list) => list.seek(from, tables),
            List::Collected(groups) => Ok(groups.range(from / 64..).find_map(|(group, bits)| {
                let bits = if *group == from / 64 { bits & u64::MAX << (from % 64) } else { *bits };
                (bits != 0).then(|| group * 64 + u64::from(bits.trailing_zeros()))
            })),
            List::Any(lists) => {
                let mut first = None;
                for list in lists {
                    first = first.into_iter().chain(list.seek(from, tables)?).min();
                }
                Ok(first)
            }
            List::All { lists, passed } => {
                let Some(start) = passed.take() else { return Ok(None) };
                // Each list skips to the candidate of the one before it, until all have the same.
                let mut candidate = from.max(start);
                let mut agreed = 0;
                let mut at = 0;
                while agreed < lists.len() {
                    let Some(found) = lists[at].seek(candidate, tables)? else { return Ok(None) };
                    agreed = if found == candidate { agreed + 1 } else { 1 };
                    (candidate, at) = (found, (at + 1) % lists.len());
                }
                *passed = Some(candidate);
                Ok(*passed)
            }
        }
    }
}

/// The postings of one key.
struct KeyList {
    key: Vec<u8>,
    /// `None` before the first seek.
    scan: Option<Scan>,
    /// The position of the last entry of `scan`; `None` at its end.
    current: Option<u64>,
}

impl KeyList {
    fn seek(&mut self, from: u64, tables: &Tables) -> Result<Option<u64>> {
        if let Some(scan) = &mut self.scan {
            for _ in 0..STEPS_MAX {
                if self.current.is_none_or(|current| current >= from) {
                    return Ok(self.current);
                }
                self.current = step(scan, tables)?;
            }
        }
        if from >= tables.seqs.end - tables.seqs.start {
            self.current = None;
            return Ok(None);
        }
        let rank = tables.seq_at(from);
        let end_seq = tables.seqs.end;
        let scan = tables.set.scan_ranks(&self.key, rank, end_seq, !tables.newest_first);
        self.current = step(self.scan.insert(scan), tables)?;
        Ok(self.current)
    }
}

/// Returns the position of the next entry; `None` at the end of the scan or of the sequence numbers.
fn step(scan: &mut Scan, tables: &Tables) -> Result<Option<u64>> {
    supervision::check()?;
    Ok(scan.next().transpose()?.and_then(|entry| tables.position_of(entry.seq)))
}
