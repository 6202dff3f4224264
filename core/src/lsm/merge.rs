//! Merges several sorted sources. The source with the next entry is at the top of a heap. While one
//! source stays ahead, as in runs of keys, a step needs one or two comparisons. If the source is a
//! table, one comparison is enough for sixteen steps. A merge drops no entries, because (key, rank)
//! is unique across its sources. The *rank* is the revision or the sequence number of an entry. An *interval*
//! is the sixteen entries from one restart of a data block to the next.

use std::cmp::Ordering;

use super::block::RESTART_INTERVAL;
use super::cursor::{MergeInput, ScanDirection};
use super::{EntryRef, SeekBoundary, TableEntry};
use crate::error::Result;

/// Sorted entries, returned one at a time. Each is borrowed until the next call.
pub trait SortedEntries {
    /// The next entry, or `None` at the end.
    fn next_entry(&mut self) -> Result<Option<EntryRef<'_>>>;
}

/// Adapts an iterator of sorted, owned entries.
#[derive(Debug)]
pub struct SortedIter<I> {
    entries: I,
    current: Option<TableEntry>,
}

impl<I: Iterator<Item = Result<TableEntry>>> SortedIter<I> {
    /// The entries of the iterator `entries`.
    pub fn new(entries: impl IntoIterator<IntoIter = I>) -> Self {
        SortedIter { entries: entries.into_iter(), current: None }
    }
}

impl<I: Iterator<Item = Result<TableEntry>>> SortedEntries for SortedIter<I> {
    fn next_entry(&mut self) -> Result<Option<EntryRef<'_>>> {
        self.current = self.entries.next().transpose()?;
        Ok(self.current.as_ref().map(|entry| EntryRef {
            key: &entry.key,
            rank: entry.rank,
            seq: entry.seq,
        }))
    }
}

/// A merge of several sources in one direction.
#[derive(Debug)]
pub struct MergingIterator {
    sources: Vec<MergeInput>,
    /// Sources that have an entry, as a binary heap. The first one is read next.
    heap: Vec<usize>,
    /// The top of the heap is known to stay on top for this many steps, so they need no comparison.
    steps_without_sift: usize,
    direction: ScanDirection,
    has_started: bool,
}

impl MergingIterator {
    pub(crate) fn new(sources: Vec<MergeInput>, direction: ScanDirection) -> Self {
        let heap = (0..sources.len()).filter(|&source| sources[source].entry().is_some()).collect();
        let mut merge =
            MergingIterator { sources, heap, steps_without_sift: 0, direction, has_started: false };
        for position in (0..merge.heap.len() / 2).rev() {
            merge.sift_down(position);
        }
        merge
    }

    /// The current entry.
    #[inline]
    pub(crate) fn entry(&self) -> Option<EntryRef<'_>> {
        self.sources[*self.heap.first()?].entry()
    }

    /// Moves to the next entry.
    pub(crate) fn advance(&mut self) -> Result<()> {
        let Some(&source) = self.heap.first() else { return Ok(()) };
        self.sources[source].advance()?;
        if self.steps_without_sift > 0 {
            self.steps_without_sift -= 1;
            return Ok(());
        }
        if self.sources[source].entry().is_none() {
            self.heap.swap_remove(0);
        }
        self.sift_down(0);
        self.steps_without_sift = self.count_steps_without_sift();
        Ok(())
    }

    /// [`MergingIterator::advance`] for a forward scan that needs only the sequence numbers of the newest entries
    /// before `end_bound`. If whole intervals of a table follow that precede all other sources, appends up
    /// to `seqs_max` sequence numbers below `end_seq` of them, and moves to the entry after them.
    pub(crate) fn advance_collecting_seqs(
        &mut self,
        end_bound: Option<&SeekBoundary<'_>>,
        end_seq: u64,
        seqs_max: usize,
        seqs: &mut Vec<u64>,
    ) -> Result<()> {
        let interval_count = match self.steps_without_sift == 0 && seqs_max >= RESTART_INTERVAL {
            true => self.intervals_ahead(end_bound)?.min(seqs_max / RESTART_INTERVAL),
            false => 0,
        };
        match self.heap.first() {
            Some(&source) if interval_count > 0 => {
                self.sources[source].collect_seqs(interval_count, end_seq, seqs)?;
                self.sift_down(0);
                self.steps_without_sift = self.count_steps_without_sift();
                Ok(())
            }
            _ => self.advance(),
        }
    }

    /// Counts the intervals that follow in the first source and precede `end_bound` and all other sources.
    fn intervals_ahead(&self, end_bound: Option<&SeekBoundary<'_>>) -> Result<usize> {
        let Some(&first) = self.heap.first() else { return Ok(0) };
        let Some(table_cursor) = self.sources[first].table_cursor_at_interval_end() else {
            return Ok(0);
        };
        let mut interval_count = table_cursor.intervals_before(end_bound)?;
        for &source in self.heap[1..].iter().take(2) {
            if let Some(entry) = self.sources[source].entry().filter(|_| interval_count > 0) {
                let boundary = SeekBoundary::before_entry(entry.key, entry.rank);
                interval_count =
                    interval_count.min(table_cursor.intervals_before(Some(&boundary))?);
            }
        }
        Ok(interval_count)
    }

    /// Counts the decoded entries of the first source, if all of them precede all other sources.
    fn count_steps_without_sift(&self) -> usize {
        let Some(&first) = self.heap.first() else { return 0 };
        let Some((steps, last)) = self.sources[first].interval_lookahead() else { return 0 };
        let comes_later = |source: &usize| {
            let entry = self.sources[*source].entry();
            entry.is_none_or(|entry| match self.direction {
                ScanDirection::Forward => last.cmp_in_table_order(&entry).is_lt(),
                ScanDirection::Reverse => last.cmp_in_table_order(&entry).is_gt(),
            })
        };
        // One of the two children of the first source is the next one.
        if self.heap[1..].iter().take(2).all(comes_later) { steps } else { 0 }
    }

    fn precedes(&self, a: usize, b: usize) -> bool {
        let (Some(left), Some(right)) = (self.sources[a].entry(), self.sources[b].entry()) else {
            return false;
        };
        match (left.cmp_in_table_order(&right), self.direction) {
            (Ordering::Equal, _) => a < b,
            (order, ScanDirection::Forward) => order.is_lt(),
            (order, ScanDirection::Reverse) => order.is_gt(),
        }
    }

    fn sift_down(&mut self, mut position: usize) {
        loop {
            let mut child = 2 * position + 1;
            if child >= self.heap.len() {
                return;
            }
            if child + 1 < self.heap.len() && self.precedes(self.heap[child + 1], self.heap[child])
            {
                child += 1;
            }
            if !self.precedes(self.heap[child], self.heap[position]) {
                return;
            }
            self.heap.swap(child, position);
            position = child;
        }
    }
}

impl SortedEntries for MergingIterator {
    fn next_entry(&mut self) -> Result<Option<EntryRef<'_>>> {
        if self.has_started {
            self.advance()?;
        }
        self.has_started = true;
        Ok(self.entry())
    }
}
