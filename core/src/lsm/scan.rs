//! Scans of a [`TableSet`](super::TableSet): all entries of a range, or the newest one of each key.

use std::ops::Bound;

use super::cursor::{self, Direction};
use super::{Entry, Merge};
use crate::error::{Error, Result};

/// The entries of a range, merged from all sources. After an error, the iterator ends.
#[derive(Debug)]
pub struct Scan {
    merge: Merge,
    failed: Option<Error>,
    far: Bound<Vec<u8>>,
    end_seq: u64,
    direction: Direction,
}

impl Scan {
    /// A scan over `merge`. If that is an error, the first call of the iterator returns it. `end_bound` is
    /// the bound at which the scan ends.
    pub(super) fn new(
        merge: Result<Merge>,
        far: Bound<&[u8]>,
        end_seq: u64,
        direction: Direction,
    ) -> Self {
        let (merge, failed) = match merge {
            Ok(merge) => (merge, None),
            Err(error) => (Merge::new(Vec::new(), direction), Some(error)),
        };
        Scan { merge, failed, far: far.map(<[u8]>::to_vec), end_seq, direction }
    }

    /// Keeps only the newest entry below `end_seq` of each key.
    pub fn newest_only(self, end_seq: u64) -> NewestOnly {
        NewestOnly { scan: self, end_seq, last: LastEntry::default(), ahead: None }
    }

    fn is_past(&self, key: &[u8]) -> bool {
        match (&self.far, self.direction) {
            (Bound::Unbounded, _) => false,
            (Bound::Included(far), Direction::Forward) => key > &far[..],
            (Bound::Excluded(far), Direction::Forward) => key >= &far[..],
            (Bound::Included(far), Direction::Reverse) => key < &far[..],
            (Bound::Excluded(far), Direction::Reverse) => key <= &far[..],
        }
    }

    fn end(&mut self) {
        self.merge = Merge::new(Vec::new(), self.direction);
    }

    fn fail(&mut self, error: Error) -> Option<Result<Entry>> {
        self.end();
        Some(Err(error))
    }
}

impl Iterator for Scan {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Result<Entry>> {
        if let Some(error) = self.failed.take() {
            return self.fail(error);
        }
        loop {
            let entry = self.merge.entry()?;
            if self.is_past(entry.key) {
                self.end();
                return None;
            }
            let found = (entry.seq < self.end_seq).then(|| Entry {
                key: entry.key.to_vec(),
                rank: entry.rank,
                seq: entry.seq,
            });
            if let Err(error) = self.merge.step() {
                // The current entry is valid. The error is returned by the next call.
                if found.is_some() { self.failed = Some(error) } else { return self.fail(error) }
            }
            if found.is_some() {
                return found.map(Ok);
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
    fn replace(&mut self, key: &[u8], rank: u64) -> bool {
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
pub struct NewestOnly {
    scan: Scan,
    end_seq: u64,
    /// Forward: the last returned entry.
    last: LastEntry,
    /// Reverse: the newest entry of the current key so far. In this direction ranks increase, so it
    /// is returned when the next key begins.
    ahead: Option<Entry>,
}

impl NewestOnly {
    /// The sequence numbers of the next `count` entries; fewer only at the end or before an error.
    /// Unlike the iterator, it allocates no keys.
    pub fn next_seqs(&mut self, count: usize) -> Result<Vec<u64>> {
        let mut seqs = Vec::with_capacity(count);
        match self.scan.direction {
            Direction::Forward => self.take_seqs(count, &mut seqs)?,
            Direction::Reverse => {
                for entry in self.by_ref().take(count) {
                    seqs.push(entry?.seq);
                }
            }
        }
        Ok(seqs)
    }

    fn take_seqs(&mut self, count: usize, seqs: &mut Vec<u64>) -> Result<()> {
        let scan = &mut self.scan;
        if let Some(error) = scan.failed.take() {
            scan.end();
            return Err(error);
        }
        let end_seq = self.end_seq.min(scan.end_seq);
        while seqs.len() < count
            && let Some(entry) = scan.merge.entry()
        {
            if scan.is_past(entry.key) {
                scan.end();
                break;
            }
            if entry.seq < end_seq && self.last.replace(entry.key, entry.rank) {
                seqs.push(entry.seq);
            }
            let stepped = match self.last.rank {
                0 | 1 => {
                    let upper = scan.far.as_ref().map(Vec::as_slice);
                    let far = cursor::start(Bound::Unbounded, upper, Direction::Reverse);
                    scan.merge.step_over(far.as_ref(), end_seq, count - seqs.len(), seqs)
                }
                // The next entries can belong to the same key.
                _ => scan.merge.step(),
            };
            if let Err(error) = stepped {
                if seqs.is_empty() {
                    scan.end();
                    return Err(error);
                }
                // The entries so far are valid. The error is returned by the next call.
                scan.failed = Some(error);
                break;
            }
        }
        Ok(())
    }

    fn next_forward(&mut self) -> Option<Result<Entry>> {
        loop {
            let entry = match self.scan.next()? {
                Ok(entry) => entry,
                Err(error) => return Some(Err(error)),
            };
            if entry.seq < self.end_seq && self.last.replace(&entry.key, entry.rank) {
                return Some(Ok(entry));
            }
        }
    }

    fn next_reverse(&mut self) -> Option<Result<Entry>> {
        loop {
            let entry = match self.scan.next() {
                None => return self.ahead.take().map(Ok),
                Some(Err(error)) => {
                    self.ahead = None;
                    return Some(Err(error));
                }
                Some(Ok(entry)) => entry,
            };
            if entry.seq >= self.end_seq {
                continue;
            }
            let is_same = self.ahead.as_ref().is_none_or(|ahead| ahead.key == entry.key);
            let before = self.ahead.replace(entry);
            if !is_same {
                return before.map(Ok);
            }
        }
    }
}

impl Iterator for NewestOnly {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Result<Entry>> {
        match self.scan.direction {
            Direction::Forward => self.next_forward(),
            Direction::Reverse => self.next_reverse(),
        }
    }
}
