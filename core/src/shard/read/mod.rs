//! Reading a snapshot by key, by key range or by sequence number. Reads never wait for writers.
//!
//! The other files of this folder find the records of a key (`keys.rs`), read by time (`by_time.rs`, `backward.rs`,
//! `source_time.rs`), and run queries (`find/`).

pub mod backward;
pub mod by_time;
mod defaults;
pub mod expired;
pub mod find;
pub(in crate::shard) mod holds;
pub mod keys;
mod leaf_batch;

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;

use self::leaf_batch::LeafBatch;
use crate::error::Result;
use crate::host::{non_blocking, supervision};
use crate::ledger::{
    BorrowedBody, BorrowedLeaf, CachedRecord, LedgerIter, LedgerReader, StoredLeaf,
};
use crate::lsm::{NewestOnlyScan, TableSet};
use crate::shard::open_collection::OpenCollection;
use crate::shard::pending_records::{self, PendingPart};
use crate::shard::state::CollectionView;

/// Number of keys resolved together. Large enough to benefit from sorting by position, small enough to waste little if
/// a limit ends the scan.
const RESOLVE_BATCH_KEYS_MAX: usize = 128;

/// A range of keys and a direction.
#[derive(Clone, Debug)]
pub struct KeyRange {
    /// First key.
    pub lower: Bound<Vec<u8>>,
    /// Last key.
    pub upper: Bound<Vec<u8>>,
    /// Whether to read from the last key to the first.
    pub reverse: bool,
}

impl KeyRange {
    /// Every key.
    pub fn all() -> Self {
        KeyRange { lower: Bound::Unbounded, upper: Bound::Unbounded, reverse: false }
    }

    /// Every key that begins with `prefix`.
    pub fn prefix(prefix: &[u8]) -> Self {
        KeyRange {
            lower: Bound::Included(prefix.to_vec()),
            upper: prefix_successor(prefix).map_or(Bound::Unbounded, Bound::Excluded),
            reverse: false,
        }
    }

    /// Returns the range of keys that begin with `prefix`, are at least `start`, and are less than `end`. The range is
    /// empty if `end` is before `start`.
    pub fn between(
        prefix: &str,
        start: Option<String>,
        end: Option<String>,
        reverse: bool,
    ) -> Self {
        let start = start.filter(|start| start.as_str() > prefix);
        let lower = start.unwrap_or_else(|| prefix.to_owned()).into_bytes();
        let ends = [end.map(String::into_bytes), prefix_successor(prefix.as_bytes())];
        let upper = ends.into_iter().flatten().min();
        let upper = upper.map_or(Bound::Unbounded, |end| Bound::Excluded(end.max(lower.clone())));
        KeyRange { lower: Bound::Included(lower), upper, reverse }
    }
}

/// Returns the smallest byte string that is greater than all strings with this prefix. `None` if there is none.
fn prefix_successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut next = prefix.to_vec();
    while let Some(last) = next.pop() {
        if last < u8::MAX {
            next.push(last + 1);
            return Some(next);
        }
    }
    None
}

impl CollectionView {
    /// Returns the newest revision of `key`, or the given one. An erased record has no document. A personal key does
    /// not exist any more when its newest revision is erased (`keys.rs`).
    #[inline]
    pub fn get(&self, key: &[u8], revision: Option<u64>) -> Result<Option<StoredLeaf>> {
        if self.expiry_cutoff.is_none() {
            return self.get_stored(key, revision);
        }
        let leaf = self.get_stored(key, revision)?.map(|leaf| self.hide_if_expired(leaf));
        Ok(leaf
            .transpose()?
            .filter(|leaf| !(self.collection.has_personal_keys && leaf.is_erased())))
    }

    /// Like [`CollectionView::get`], but also returns a record that has expired.
    pub(crate) fn get_stored(
        &self,
        key: &[u8],
        revision: Option<u64>,
    ) -> Result<Option<StoredLeaf>> {
        let tables = self.collection.tables.load();
        self.check_not_dropped()?;
        let Some(revision) = revision else {
            return match self.collection.has_personal_keys {
                false => self.get_newest(&tables, key),
                true => Ok(self.get_newest(&tables, key)?.filter(|leaf| !leaf.is_erased())),
            };
        };
        if self.collection.has_personal_keys {
            return self.get_revision_of_personal_key(key, revision);
        }
        let hit = tables.get_exact(key, revision, self.end_seq)?;
        drop(tables);
        if hit.is_none() {
            self.collection.check_no_lost_keys()?;
        }
        hit.map(|hit| self.collection.read(hit.seq)).transpose()
    }

    /// Returns the newest revision of `key`. Records that were read before are usually cached by key.
    #[inline(always)]
    fn get_newest(&self, tables: &TableSet, key: &[u8]) -> Result<Option<StoredLeaf>> {
        if self.descriptor.settings.revisions {
            // A newer revision may be among the unknown ones.
            self.collection.check_no_lost_keys()?;
        }
        let memtable_hit = tables.newest_in_memtables(key, self.end_seq);
        if let Some(hit) = memtable_hit.filter(|hit| !self.collection.pending.is_in_ledger(hit.seq))
        {
            return self.collection.read(hit.seq).map(Some);
        }
        let ledger = &self.collection.ledger;
        let cache_key = ledger.record_cache_key(key);
        let cached = ledger.cached_record(cache_key, key);
        let is_newest = |cached: &CachedRecord| match memtable_hit {
            Some(hit) => cached.leaf.seq == hit.seq,
            None => {
                // Without revisions, a key has one record for ever.
                let has_one_revision = !self.descriptor.settings.revisions;
                // No leaf below `cached.end_seq` is a newer revision of the key.
                cached.leaf.seq < self.end_seq
                    && (has_one_revision || cached.end_seq >= tables.tables_end_seq())
            }
        };
        if cached.as_ref().is_some_and(is_newest) {
            return Ok(cached.map(|cached| cached.leaf));
        }
        let hit = match memtable_hit {
            Some(hit) => Some(hit),
            None => tables.newest_in_tables(key, self.end_seq)?,
        };
        let Some(hit) = hit else { return self.collection.check_no_lost_keys().map(|()| None) };
        let is_cached = cached.is_some();
        let leaf = match cached {
            // Tables were flushed since the record was cached, but they have no newer revision of it.
            Some(cached) if cached.leaf.seq == hit.seq => cached.leaf,
            _ => self.collection.read(hit.seq)?,
        };
        ledger.cache_record(cache_key, &leaf, self.end_seq, is_cached);
        Ok(Some(leaf))
    }

    /// Returns all revisions of `key`, oldest first.
    pub fn history(&self, key: &[u8]) -> Result<Vec<StoredLeaf>> {
        let mut leaves = Vec::new();
        let mut reader = self.collection.ledger.reader();
        for entry in self.revision_entries(key)?.iter().rev() {
            supervision::check_cancelled()?;
            let leaf = self.collection.read_leaf_with(&mut reader, entry.seq)?;
            non_blocking::charge_examined_bytes(leaf.body_len as usize)?;
            leaves.push(self.hide_if_expired(leaf)?);
        }
        Ok(leaves)
    }

    /// Iterates over the newest revision of every key in `range`, in key order.
    pub fn scan(&self, range: &KeyRange) -> KeyScan {
        let tables = self.collection.tables.load_full();
        let [lower, upper] = [&range.lower, &range.upper].map(|it| it.as_ref().map(Vec::as_slice));
        let entries =
            tables.scan(lower, upper, self.end_seq, range.reverse).newest_only(self.end_seq);
        KeyScan {
            view: self.clone(),
            entries,
            reader: self.collection.ledger.reader(),
            seqs: Vec::new().into_iter(),
            batch: LeafBatch::default(),
            batch_size: 8,
            has_ended: false,
        }
    }

    /// Iterates over all leaves from `from_seq` on, in sequence order. Includes block headers and administrative
    /// leaves.
    pub fn leaves_from(&self, from_seq: u64) -> ViewLeaves {
        // Get the pending records first. Records that leave memory after that are found in the ledger.
        let pending = self.collection.pending.parts_from(from_seq);
        let ledger = self.collection.ledger.iter(from_seq);
        ViewLeaves {
            end_seq: self.end_seq,
            next_seq: from_seq,
            ledger: Some(ledger),
            collection: self.collection.clone(),
            pending,
            buffer: VecDeque::new(),
        }
    }
}

/// Iterates over records in key order, and ends after an error. Keys are resolved in batches. If the positions of a
/// batch are in order, each record is read when it is needed, as for keys that grow with time. Otherwise the batch is
/// read in ascending position. Either way, each ledger frame is decompressed once per batch.
pub struct KeyScan {
    view: CollectionView,
    entries: NewestOnlyScan,
    reader: LedgerReader,
    /// Positions of the next records, in order.
    seqs: std::vec::IntoIter<u64>,
    /// The next records, if their positions are not in order.
    batch: LeafBatch,
    /// Size of the next batch. 0 after an error.
    batch_size: usize,
    /// Whether there are no more keys after this batch.
    has_ended: bool,
}

impl KeyScan {
    /// Sets how many records the caller will take at most. The first batch then has this size.
    pub fn with_size_hint(mut self, count: Option<u64>) -> Self {
        let count = count.map(|count| count.clamp(1, RESOLVE_BATCH_KEYS_MAX as u64) as usize);
        self.batch_size = count.unwrap_or(self.batch_size);
        self
    }

    /// Returns the positions of the next records. `has_ended` is set if there are no more keys.
    fn next_seqs(&mut self) -> Result<Vec<u64>> {
        supervision::check_cancelled_now()?;
        self.view.collection.check_no_lost_keys()?;
        let mut seqs = self.entries.next_seqs(self.batch_size)?;
        self.has_ended = seqs.is_empty();
        let erasures = self.view.collection.erasures.load();
        if !erasures.leaves.is_empty() {
            seqs.retain(|seq| !erasures.contains(*seq));
        }
        self.view.remove_expired(&mut seqs)?;
        Ok(seqs)
    }

    /// Counts the records. Reads their keys, but no documents.
    pub fn count_keys(mut self) -> Result<u64> {
        self.batch_size = RESOLVE_BATCH_KEYS_MAX;
        let mut count = 0;
        while !self.has_ended {
            self.view.check_not_dropped()?;
            count += self.next_seqs()?.len() as u64;
        }
        Ok(count)
    }

    fn resolve_next_batch(&mut self) -> Result<()> {
        let seqs = self.next_seqs()?;
        self.batch_size = (self.batch_size * 2).min(RESOLVE_BATCH_KEYS_MAX);
        if seqs.is_sorted() || seqs.is_sorted_by(|a, b| a >= b) {
            self.seqs = seqs.into_iter();
        } else {
            let read = |seq| self.view.collection.read_leaf_with(&mut self.reader, seq).map(Some);
            self.batch = LeafBatch::new(&seqs, read)?;
        }
        Ok(())
    }

    /// Takes a record of a batch that `ensure_batch` has prepared.
    fn take_from_batch(&mut self) -> Result<StoredLeaf> {
        let read = |seq| self.view.collection.read_leaf_with(&mut self.reader, seq).map(Some);
        Ok(self.batch.next(read)?.expect("the batch was prepared"))
    }

    /// Resolves the next batch if necessary. Returns false at the end.
    fn ensure_batch(&mut self) -> Result<bool> {
        if self.batch_size == 0 {
            return Ok(false);
        }
        self.view.check_not_dropped()?;
        // A batch is empty if all its records are erased.
        while self.seqs.as_slice().is_empty() && self.batch.is_empty() {
            if self.has_ended {
                return Ok(false);
            }
            self.resolve_next_batch()?;
        }
        Ok(true)
    }

    fn next_record(&mut self) -> Result<Option<StoredLeaf>> {
        while self.ensure_batch()? {
            let leaf = match self.seqs.next() {
                Some(seq) => self.view.collection.read_leaf_with(&mut self.reader, seq)?,
                None => self.take_from_batch()?,
            };
            // The record may have been erased since its key was found.
            if !leaf.is_erased() {
                return Ok(Some(leaf));
            }
        }
        Ok(None)
    }

    /// Passes the next record to `convert`, and returns its result. Unlike the iterator, it borrows the strings of the
    /// leaf. `convert` must fail for an erased leaf.
    #[inline]
    pub fn next_mapped<T>(
        &mut self,
        mut convert: impl FnMut(&BorrowedLeaf<'_>) -> Result<T>,
    ) -> Option<Result<T>> {
        loop {
            let mut is_erased = false;
            let mut convert = |leaf: &BorrowedLeaf<'_>| {
                is_erased = matches!(leaf.body, BorrowedBody::Erased);
                convert(leaf)
            };
            let converted = match self.ensure_batch() {
                Ok(false) => return None,
                Ok(true) => match self.seqs.next() {
                    Some(seq) => {
                        self.view.collection.with_borrowed_leaf(&mut self.reader, seq, convert)
                    }
                    None => self.take_from_batch().and_then(|leaf| convert(&leaf.as_borrowed())),
                },
                Err(error) => Err(error),
            };
            // The record may have been erased since its key was found.
            if is_erased {
                continue;
            }
            if converted.is_err() {
                self.batch_size = 0;
            }
            return Some(converted);
        }
    }
}

impl Iterator for KeyScan {
    type Item = Result<StoredLeaf>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.next_record();
        if step.is_err() {
            self.batch_size = 0;
        }
        step.transpose()
    }
}

/// Iterates over leaves in sequence order: first those in the ledger, then the pending ones.
pub struct ViewLeaves {
    end_seq: u64,
    next_seq: u64,
    ledger: Option<LedgerIter>,
    collection: Arc<OpenCollection>,
    pending: Vec<Arc<PendingPart>>,
    buffer: VecDeque<StoredLeaf>,
}

impl ViewLeaves {
    /// No earlier leaf follows.
    pub fn next_seq(&self) -> u64 {
        self.next_seq
    }

    /// Ends the iterator before `end_seq`, if it does not end earlier.
    fn ending_at(self, end_seq: u64) -> Self {
        ViewLeaves { end_seq: self.end_seq.min(end_seq), ..self }
    }

    /// See [`LedgerIter::skip_borrowed`]. Pending leaves are not skipped.
    fn skip_borrowed(
        &mut self,
        with_bodies: bool,
        should_skip: impl FnMut(&BorrowedLeaf<'_>) -> Result<bool>,
    ) -> Result<u64> {
        let Some(ledger) = &mut self.ledger else { return Ok(0) };
        let count = ledger.skip_borrowed(self.end_seq, with_bodies, should_skip)?;
        self.next_seq += count;
        Ok(count)
    }

    fn next_leaf(&mut self) -> Option<Result<StoredLeaf>> {
        if let Some(ledger) = &mut self.ledger {
            match ledger.next() {
                Some(leaf) => return Some(leaf),
                None => self.ledger = None,
            }
        }
        while self.buffer.is_empty() && !self.pending.is_empty() {
            let part = self.pending.remove(0);
            self.buffer.extend(
                pending_records::stored_leaves(&part).filter(|leaf| leaf.seq >= self.next_seq),
            );
        }
        let leaf = self.buffer.pop_front()?;
        Some(if self.collection.is_erased(leaf.seq) {
            Ok(leaf.into_erased())
        } else {
            leaf.into_charged()
        })
    }
}

impl Iterator for ViewLeaves {
    type Item = Result<StoredLeaf>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next_seq >= self.end_seq {
            return None;
        }
        match self.next_leaf()? {
            Ok(leaf) if leaf.seq >= self.end_seq => None,
            Ok(leaf) => {
                self.next_seq = leaf.seq + 1;
                Some(Ok(leaf))
            }
            Err(error) => Some(Err(error)),
        }
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_the_intersection_of_its_bounds() {
        let bytes = |text: &str| text.as_bytes().to_vec();
        let text = |text: &str| Some(text.to_owned());
        let range = KeyRange::between("b", text("a"), text("c"), false);
        assert_eq!(range.lower, Bound::Included(bytes("b")));
        assert_eq!(range.upper, Bound::Excluded(bytes("c")));
        let range = KeyRange::between("b", text("bb"), text("bd"), true);
        assert_eq!(range.lower, Bound::Included(bytes("bb")));
        assert_eq!(range.upper, Bound::Excluded(bytes("bd")));
        assert!(range.reverse);
        for (prefix, start, end) in [("", "z", Some("a")), ("b", "z", None)] {
            let range = KeyRange::between(prefix, text(start), end.map(str::to_owned), false);
            assert_eq!(range.upper, Bound::Excluded(bytes("z")), "nothing, not upside down");
        }
    }

    #[test]
    fn the_end_of_a_prefix_is_the_next_byte_string() {
        assert_eq!(prefix_successor(b"ab"), Some(b"ac".to_vec()));
        assert_eq!(prefix_successor(b"a\xff"), Some(b"b".to_vec()));
        assert_eq!(prefix_successor(b"\xff\xff"), None);
        assert_eq!(prefix_successor(b""), None);
    }
}
