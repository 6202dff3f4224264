//! Position and term of each entry of a group in the log. An entry needs eight bytes, so a million entries kept for
//! slow followers need 8 MB. Segments and terms change rarely and are stored as runs. This module does no I/O.

use std::collections::VecDeque;

use crate::raft::types::LogId;
use crate::wal::{FrameHandle, WalPosition};

/// Frames start at multiples of this.
const ALIGN_BYTES: u64 = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FrameSlot {
    /// Offset within the segment, in units of eight bytes. This is enough for segments of 32 GiB.
    offset_units: u32,
    frame_bytes: u32,
}

/// A value that applies to all entries from `first_index` to the next run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ValueRun {
    first_index: u64,
    value: u64,
}

/// Runs in ascending order of their first index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct RunList(VecDeque<ValueRun>);

impl RunList {
    fn push(&mut self, first_index: u64, value: u64) {
        if self.0.back().is_none_or(|run| run.value != value) {
            self.0.push_back(ValueRun { first_index, value });
        }
    }

    fn value_at(&self, index: u64) -> u64 {
        let next_run = self.0.partition_point(|run| run.first_index <= index);
        self.0[next_run - 1].value
    }

    fn truncate(&mut self, index: u64) {
        while self.0.back().is_some_and(|run| run.first_index >= index) {
            self.0.pop_back();
        }
    }

    /// Removes the runs before that of `index`.
    fn purge_before(&mut self, index: u64) {
        while self.0.get(1).is_some_and(|run| run.first_index <= index) {
            self.0.pop_front();
        }
    }
}

/// Positions and terms of a group's entries. The entries have no gaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::raft) struct EntryIndex {
    first_index: u64,
    slots: VecDeque<FrameSlot>,
    segment_generations: RunList,
    terms: RunList,
}

impl EntryIndex {
    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// Returns the index of the first entry. Meaningless if there are no entries.
    pub fn first_index(&self) -> u64 {
        self.first_index
    }

    /// Returns the index after the last entry.
    pub fn end_index(&self) -> u64 {
        self.first_index + self.slots.len() as u64
    }

    pub fn last(&self) -> Option<LogId> {
        let last = self.end_index().checked_sub(1).filter(|_| !self.is_empty())?;
        Some(LogId::new_term_index(self.terms.value_at(last), last))
    }

    /// Whether the entry `id` exists.
    pub fn contains(&self, id: LogId) -> bool {
        (self.first_index..self.end_index()).contains(&id.index) && self.log_id_at(id.index) == id
    }

    /// Returns the id of the entry at `index`, which must exist.
    pub fn log_id_at(&self, index: u64) -> LogId {
        LogId::new_term_index(self.terms.value_at(index), index)
    }

    /// Returns the position of the entry at `index`, which must exist.
    pub fn frame_handle_at(&self, index: u64) -> FrameHandle {
        let slot = self.slots[(index - self.first_index) as usize];
        let generation = self.segment_generations.value_at(index);
        let offset = u64::from(slot.offset_units) * ALIGN_BYTES;
        FrameHandle { start: WalPosition { generation, offset }, size_bytes: slot.frame_bytes }
    }

    /// Returns the first segment that contains an entry.
    pub fn oldest_generation(&self) -> Option<u64> {
        (!self.is_empty()).then(|| self.segment_generations.value_at(self.first_index))
    }

    /// Returns the first entry in a segment after `generation`.
    pub fn first_index_after_segment(&self, generation: u64) -> u64 {
        let next_run = self.segment_generations.0.iter().find(|run| run.value > generation);
        next_run.map_or(self.end_index(), |run| run.first_index)
    }

    /// Adds the next entry. The first one may have any index.
    pub fn push(&mut self, id: LogId, position: FrameHandle) {
        if self.is_empty() {
            *self = EntryIndex { first_index: id.index, ..EntryIndex::default() };
        }
        debug_assert_eq!(id.index, self.end_index(), "the entries of a Raft log have no gaps");
        let offset_units = (position.start.offset / ALIGN_BYTES) as u32;
        self.slots.push_back(FrameSlot { offset_units, frame_bytes: position.size_bytes });
        self.segment_generations.push(id.index, position.start.generation);
        self.terms.push(id.index, id.leader_id.term);
    }

    /// Removes the entries from `index` on.
    pub fn truncate(&mut self, index: u64) {
        let kept_count = index.saturating_sub(self.first_index).min(self.slots.len() as u64);
        self.slots.truncate(kept_count as usize);
        let end = self.end_index();
        self.segment_generations.truncate(end);
        self.terms.truncate(end);
    }

    /// Removes the entries up to `index`.
    pub fn purge(&mut self, index: u64) {
        if self.is_empty() || index < self.first_index {
            return;
        }
        if index >= self.end_index() - 1 {
            *self = EntryIndex::default();
            return;
        }
        self.slots.drain(..(index + 1 - self.first_index) as usize);
        self.first_index = index + 1;
        self.segment_generations.purge_before(self.first_index);
        self.terms.purge_before(self.first_index);
        // Free the memory of a log that was much longer before.
        if self.slots.capacity() > 4096 && self.slots.len() < self.slots.capacity() / 4 {
            self.slots.shrink_to(self.slots.len() * 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entry `index` of a log with seven entries per segment and five per term.
    fn entry(index: u64) -> (LogId, FrameHandle) {
        let start = WalPosition { generation: 1 + index / 7, offset: 64 + index % 7 * 80 };
        (
            LogId::new_term_index(index / 5, index),
            FrameHandle { start, size_bytes: 80 + index as u32 },
        )
    }

    fn assert_has_range(index: &EntryIndex, range: std::ops::Range<u64>) {
        assert_eq!(index.is_empty(), range.is_empty());
        if range.is_empty() {
            assert_eq!((index.last(), index.oldest_generation()), (None, None));
            return;
        }
        assert_eq!((index.first_index(), index.end_index()), (range.start, range.end));
        assert_eq!(index.last(), Some(entry(range.end - 1).0));
        let oldest = entry(range.start).1.start.generation;
        assert_eq!(index.oldest_generation(), Some(oldest));
        assert!(!index.contains(entry(range.end).0));
        assert!(!index.contains(LogId::new_term_index(1000, range.start)));
        for number in range {
            assert_eq!((index.log_id_at(number), index.frame_handle_at(number)), entry(number));
            assert!(index.contains(entry(number).0));
        }
    }

    #[test]
    fn truncating_either_end_leaves_the_other_entries_unchanged() {
        for first in [0, 1, 13] {
            let mut full_index = EntryIndex::default();
            for number in first..60 {
                let (id, position) = entry(number);
                full_index.push(id, position);
            }
            assert_has_range(&full_index, first..60);
            for low in first..60 {
                for high in low..62 {
                    let mut truncated = full_index.clone();
                    truncated.truncate(high);
                    assert_has_range(&truncated, first..high.min(60));
                    truncated.purge(low);
                    assert_has_range(&truncated, low + 1..high.min(60).max(low + 1));
                    if !truncated.is_empty() {
                        let (id, position) = entry(truncated.end_index());
                        truncated.push(id, position);
                        assert_has_range(&truncated, low + 1..high.min(60) + 1);
                    }
                }
            }
        }
    }

    #[test]
    fn an_empty_index_begins_anywhere() {
        let mut index = EntryIndex::default();
        index.truncate(5);
        index.purge(5);
        assert_has_range(&index, 0..0);
        let (id, position) = entry(40);
        index.push(id, position);
        assert_has_range(&index, 40..41);
        index.truncate(0);
        assert_has_range(&index, 0..0);
        let (id, position) = entry(3);
        index.push(id, position);
        assert_has_range(&index, 3..4);
    }
}
