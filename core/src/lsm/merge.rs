//! Merges several sorted sources. The source with the next entry is at the top of a heap. While one
//! source stays ahead, as in runs of keys, a step needs one or two comparisons. If the source is a
//! table, one comparison is enough for sixteen steps. A merge drops no entries, because (key, rank)
//! is unique across its sources.

use std::cmp::Ordering;

use super::block::RESTART_INTERVAL;
use super::cursor::{Cursor, Direction};
use super::{Boundary, Entry, EntryRef};
use crate::error::Result;

/// Sorted entries, returned one at a time. Each is borrowed until the next call.
pub trait Entries {
    /// The next entry, or `None` at the end.
    fn next_entry(&mut self) -> Result<Option<EntryRef<'_>>>;
}

/// Adapts an iterator of sorted, owned entries.
#[derive(Debug)]
pub struct Sorted<I> {
    entries: I,
    current: Option<Entry>,
}

impl<I: Iterator<Item = Result<Entry>>> Sorted<I> {
    /// The entries of the iterator `entries`.
    pub fn new(entries: impl IntoIterator<IntoIter = I>) -> Self {
        Sorted { entries: entries.into_iter(), current: None }
    }
}

impl<I: Iterator<Item = Result<Entry>>> Entries for Sorted<I> {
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
pub struct Merge {
    sources: Vec<Cursor>,
    /// Sources that have an entry, as a binary heap. The first one is read next.
    heap: Vec<usize>,
    /// The top of the heap is known to stay on top for this many steps, so they need no comparison.
    lead: usize,
    direction: Direction,
    started: bool,
}

impl Merge {
    pub(crate) fn new(sources: Vec<Cursor>, direction: Direction) -> Self {
        let heap = (0..sources.len()).filter(|&source| sources[source].entry().is_some()).collect();
        let mut merge = Merge { sources, heap, lead: 0, direction, started: false };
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
    pub(crate) fn step(&mut self) -> Result<()> {
        let Some(&source) = self.heap.first() else { return Ok(()) };
        self.sources[source].step()?;
        if self.lead > 0 {
            self.lead -= 1;
            return Ok(());
        }
        if self.sources[source].entry().is_none() {
            self.heap.swap_remove(0);
        }
        self.sift_down(0);
        self.lead = self.find_lead();
        Ok(())
    }

    /// [`Merge::step`] for a forward scan that needs only the sequence numbers of the newest entries
    /// before `end_bound`. If whole intervals of a table follow that precede all other sources, appends up
    /// to `seqs_max` sequence numbers below `end_seq` of them, and moves to the entry after them.
    pub(crate) fn step_over(
        &mut self,
        far: Option<&Boundary<'_>>,
        end_seq: u64,
        room: usize,
        seqs: &mut Vec<u64>,
    ) -> Result<()> {
        let intervals = match self.lead == 0 && room >= RESTART_INTERVAL {
            true => self.intervals_ahead(far)?.min(room / RESTART_INTERVAL),
            false => 0,
        };
        match self.heap.first() {
            Some(&source) if intervals > 0 => {
                self.sources[source].take_seqs(intervals, end_seq, seqs)?;
                self.sift_down(0);
                self.lead = self.find_lead();
                Ok(())
            }
            _ => self.step(),
        }
    }

    /// Counts the intervals that follow in the first source and precede `end_bound` and all other sources.
    fn intervals_ahead(&self, far: Option<&Boundary<'_>>) -> Result<usize> {
        let Some(&first) = self.heap.first() else { return Ok(0) };
        let Some(table) = self.sources[first].at_edge() else { return Ok(0) };
        let mut intervals = table.intervals_before(far)?;
        for &source in self.heap[1..].iter().take(2) {
            if let Some(entry) = self.sources[source].entry().filter(|_| intervals > 0) {
                let boundary = Boundary::at(entry.key, entry.rank);
                intervals = intervals.min(table.intervals_before(Some(&boundary))?);
            }
        }
        Ok(intervals)
    }

    /// Counts the decoded entries of the first source, if all of them precede all other sources.
    fn find_lead(&self) -> usize {
        let Some(&first) = self.heap.first() else { return 0 };
        let Some((steps, last)) = self.sources[first].ahead() else { return 0 };
        let is_behind = |source: &usize| {
            let entry = self.sources[*source].entry();
            entry.is_none_or(|entry| match self.direction {
                Direction::Forward => last.order(&entry).is_lt(),
                Direction::Reverse => last.order(&entry).is_gt(),
            })
        };
        // One of the two children of the first source is the next one.
        if self.heap[1..].iter().take(2).all(is_behind) { steps } else { 0 }
    }

    fn precedes(&self, a: usize, b: usize) -> bool {
        let (Some(left), Some(right)) = (self.sources[a].entry(), self.sources[b].entry()) else {
            return false;
        };
        match (left.order(&right), self.direction) {
            (Ordering::Equal, _) => a < b,
            (order, Direction::Forward) => order.is_lt(),
            (order, Direction::Reverse) => order.is_gt(),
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

impl Entries for Merge {
    fn next_entry(&mut self) -> Result<Option<EntryRef<'_>>> {
        if self.started {
            self.step()?;
        }
        self.started = true;
        Ok(self.entry())
    }
}
