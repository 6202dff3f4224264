//! Scans of a [`TableSet`](super::TableSet): all entries of a range, or the newest one of each key. The
//! *rank* orders the entries of one key, newest first: it is the revision or the sequence number.

use std::ops::Bound;

use super::cursor::{self, ScanDirection};
use super::{MergingIterator, TableEntry};
use crate::error::{Error, Result};

/// The entries of a range, merged from all sources. After an error, the iterator ends.
#[derive(Debug)]
pub struct TableSetScan {
    merging_iterator: MergingIterator,
    pending_error: Option<Error>,
    end_bound: Bound<Vec<u8>>,
    end_seq: u64,
    direction: ScanDirection,
}

impl TableSetScan {
    /// A scan over `merge`. If that is an error, the first call of the iterator returns it. `end_bound` is
    /// the bound at which the scan ends.
    pub(super) fn new(
        merge: Result<MergingIterator>,
        end_bound: Bound<&[u8]>,
        end_seq: u64,
        direction: ScanDirection,
    ) -> Self {
        let (merge, pending_error) = match merge {
            Ok(merge) => (merge, None),
            Err(error) => (MergingIterator::new(Vec::new(), direction), Some(error)),
        };
        TableSetScan {
            merging_iterator: merge,
            pending_error,
            end_bound: end_bound.map(<[u8]>::to_vec),
            end_seq,
            direction,
        }
    }

    /// Keeps only the newest entry below `end_seq` of each key.
    pub fn newest_only(self, end_seq: u64) -> NewestOnlyScan {
        NewestOnlyScan { scan: self, end_seq, last_returned: LastEntry::default(), candidate: None }
    }

    fn is_past_end(&self, key: &[u8]) -> bool {
        match (&self.end_bound, self.direction) {
            (Bound::Unbounded, _) => false,
            (Bound::Included(end_bound), ScanDirection::Forward) => key > &end_bound[..],
            (Bound::Excluded(end_bound), ScanDirection::Forward) => key >= &end_bound[..],
            (Bound::Included(end_bound), ScanDirection::Reverse) => key < &end_bound[..],
            (Bound::Excluded(end_bound), ScanDirection::Reverse) => key <= &end_bound[..],
        }
    }

    fn mark_exhausted(&mut self) {
        self.merging_iterator = MergingIterator::new(Vec::new(), self.direction);
    }

    fn fail(&mut self, error: Error) -> Option<Result<TableEntry>> {
        self.mark_exhausted();
        Some(Err(error))
    }
}

impl Iterator for TableSetScan {
    type Item = Result<TableEntry>;

    fn next(&mut self) -> Option<Result<TableEntry>> {
        if let Some(error) = self.pending_error.take() {
            return self.fail(error);
        }
        loop {
            let entry = self.merging_iterator.entry()?;
            if self.is_past_end(entry.key) {
                self.mark_exhausted();
                return None;
            }
            let visible = (entry.seq < self.end_seq).then(|| TableEntry {
                key: entry.key.to_vec(),
                rank: entry.rank,
                seq: entry.seq,
            });
            if let Err(error) = self.merging_iterator.advance() {
                // The current entry is valid. The error is returned by the next call.
                if visible.is_some() {
                    self.pending_error = Some(error)
                } else {
                    return self.fail(error);
                }
            }
            if visible.is_some() {
                return visible.map(Ok);
            }
        }
    }
}

/// The last entry that a forward scan has returned. The ranks of a key decrease to 1, its first
/// revision. So an entry belongs to another key if its rank is not lower than the last one, and
/// after rank 1 the key is not needed. Most keys have only one revision.
#[derive(Debug, Default)]
struct LastEntry {
    rank: u64,
    key: Vec<u8>,
}

impl LastEntry {
    /// Replaces the last entry. Returns false if the new one belongs to the same key.
    #[inline]
    fn update_if_new_key(&mut self, key: &[u8], rank: u64) -> bool {
        if rank < self.rank && self.key == key {
            return false;
        }
        self.rank = rank;
        if rank > 1 {
            self.key.clear();
            self.key.extend_from_slice(key);
        }
        true
    }
}

/// A scan that yields one entry per key, the newest visible one.
#[derive(Debug)]
pub struct NewestOnlyScan {
    scan: TableSetScan,
    end_seq: u64,
    /// Forward: the last returned entry.
    last_returned: LastEntry,
    /// Reverse: the newest entry of the current key so far. In this direction ranks increase, so it
    /// is returned when the next key begins.
    candidate: Option<TableEntry>,
}

impl NewestOnlyScan {
    /// The sequence numbers of the next `count` entries; fewer only at the end or before an error.
    /// Unlike the iterator, it allocates no keys.
    pub fn next_seqs(&mut self, count: usize) -> Result<Vec<u64>> {
        let mut seqs = Vec::with_capacity(count);
        match self.scan.direction {
            ScanDirection::Forward => self.collect_seqs(count, &mut seqs)?,
            ScanDirection::Reverse => {
                for entry in self.by_ref().take(count) {
                    seqs.push(entry?.seq);
                }
            }
        }
        Ok(seqs)
    }

    fn collect_seqs(&mut self, count: usize, seqs: &mut Vec<u64>) -> Result<()> {
        let scan = &mut self.scan;
        if let Some(error) = scan.pending_error.take() {
            scan.mark_exhausted();
            return Err(error);
        }
        let end_seq = self.end_seq.min(scan.end_seq);
        while seqs.len() < count
            && let Some(entry) = scan.merging_iterator.entry()
        {
            if scan.is_past_end(entry.key) {
                scan.mark_exhausted();
                break;
            }
            if entry.seq < end_seq && self.last_returned.update_if_new_key(entry.key, entry.rank) {
                seqs.push(entry.seq);
            }
            let result = match self.last_returned.rank {
                0 | 1 => {
                    let upper = scan.end_bound.as_ref().map(Vec::as_slice);
                    let end_bound =
                        cursor::start_boundary(Bound::Unbounded, upper, ScanDirection::Reverse);
                    scan.merging_iterator.advance_collecting_seqs(
                        end_bound.as_ref(),
                        end_seq,
                        count - seqs.len(),
                        seqs,
                    )
                }
                // The next entries can belong to the same key.
                _ => scan.merging_iterator.advance(),
            };
            if let Err(error) = result {
                if seqs.is_empty() {
                    scan.mark_exhausted();
                    return Err(error);
                }
                // The entries so far are valid. The error is returned by the next call.
                scan.pending_error = Some(error);
                break;
            }
        }
        Ok(())
    }

    fn next_forward(&mut self) -> Option<Result<TableEntry>> {
        loop {
            let entry = match self.scan.next()? {
                Ok(entry) => entry,
                Err(error) => return Some(Err(error)),
            };
            if entry.seq < self.end_seq
                && self.last_returned.update_if_new_key(&entry.key, entry.rank)
            {
                return Some(Ok(entry));
            }
        }
    }

    fn next_reverse(&mut self) -> Option<Result<TableEntry>> {
        loop {
            let entry = match self.scan.next() {
                None => return self.candidate.take().map(Ok),
                Some(Err(error)) => {
                    self.candidate = None;
                    return Some(Err(error));
                }
                Some(Ok(entry)) => entry,
            };
            if entry.seq >= self.end_seq {
                continue;
            }
            let is_same_key =
                self.candidate.as_ref().is_none_or(|candidate| candidate.key == entry.key);
            let previous = self.candidate.replace(entry);
            if !is_same_key {
                return previous.map(Ok);
            }
        }
    }
}

impl Iterator for NewestOnlyScan {
    type Item = Result<TableEntry>;

    fn next(&mut self) -> Option<Result<TableEntry>> {
        match self.scan.direction {
            ScanDirection::Forward => self.next_forward(),
            ScanDirection::Reverse => self.next_reverse(),
        }
    }
}
