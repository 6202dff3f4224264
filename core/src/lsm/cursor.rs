//! Cursors: a position in a memtable, a table, or a run of disjoint tables, which moves in one
//! direction. They own the data that they read, so a scan can continue after its version was
//! replaced. A table cursor decodes one restart interval at a time. This works equally well in both
//! directions and keeps short scans cheap.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::block::{Block, Interval};
use super::index::{Index, Place};
use super::memtable::ChunkCursor;
use super::reader::{Keep, Table};
use super::{Boundary, EntryRef, Malformed, MemTable};
use crate::error::Result;

/// Entries copied from a memtable at a time. The number starts at the minimum and doubles up to the
/// maximum.
const BATCH_ENTRIES_MIN: usize = 16;
const BATCH_ENTRIES_MAX: usize = 512;

/// The direction of a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// In table order.
    Forward,
    /// In reverse table order: keys descending, ranks ascending.
    Reverse,
}

/// The boundary at which a scan between `lower` and `upper` starts; `None` for the first or last
/// entry.
pub(crate) fn start<'a>(
    lower: Bound<&'a [u8]>,
    upper: Bound<&'a [u8]>,
    direction: Direction,
) -> Option<Boundary<'a>> {
    match direction {
        Direction::Forward => match lower {
            Bound::Included(key) => Some(Boundary::before(key)),
            Bound::Excluded(key) => Some(Boundary::after(key)),
            Bound::Unbounded => None,
        },
        Direction::Reverse => match upper {
            Bound::Included(key) => Some(Boundary::after(key)),
            Bound::Excluded(key) => Some(Boundary::before(key)),
            Bound::Unbounded => None,
        },
    }
}

/// An input of a merge.
#[derive(Debug)]
pub(crate) enum Cursor {
    Memory(MemoryCursor),
    Chunk(ChunkCursor),
    Tables(RunCursor),
}

impl Cursor {
    #[inline]
    pub(crate) fn entry(&self) -> Option<EntryRef<'_>> {
        match self {
            Cursor::Memory(cursor) => cursor.entry(),
            Cursor::Chunk(cursor) => cursor.entry(),
            Cursor::Tables(cursor) => cursor.entry(),
        }
    }

    #[inline]
    pub(crate) fn step(&mut self) -> Result<()> {
        match self {
            Cursor::Memory(cursor) => {
                cursor.step();
                Ok(())
            }
            Cursor::Chunk(cursor) => {
                cursor.step();
                Ok(())
            }
            Cursor::Tables(cursor) => cursor.step(),
        }
    }

    /// The cursor of a table, if it is at the last entry of an interval.
    pub(crate) fn at_edge(&self) -> Option<&TableCursor> {
        match self {
            Cursor::Memory(_) | Cursor::Chunk(_) => None,
            Cursor::Tables(cursor) => cursor.cursor.as_ref().filter(|cursor| cursor.is_at_edge()),
        }
    }

    /// Moves forward over up to `count` intervals, see [`TableCursor::take_seqs`].
    pub(crate) fn take_seqs(
        &mut self,
        count: usize,
        end_seq: u64,
        seqs: &mut Vec<u64>,
    ) -> Result<()> {
        match self {
            Cursor::Tables(RunCursor { cursor: Some(cursor), .. }) => {
                cursor.take_seqs(count, end_seq, seqs)
            }
            _ => Ok(()),
        }
    }

    /// If the cursor is at the first entry of an interval of a table: the number of entries that
    /// follow in this interval, and the last of them.
    #[inline]
    pub(crate) fn ahead(&self) -> Option<(usize, EntryRef<'_>)> {
        match self {
            Cursor::Memory(_) | Cursor::Chunk(_) => None,
            Cursor::Tables(cursor) => cursor.cursor.as_ref()?.ahead(),
        }
    }
}

/// An entry that a cursor has copied from a skip list.
#[derive(Clone, Copy, Debug)]
struct CopiedEntry {
    /// The key is at `key_start..key_end` in the cursor's `keys`.
    key_start: usize,
    key_end: usize,
    rank: u64,
    seq: u64,
}

/// A cursor over the skip list of a memtable. It copies entries in batches, so that nothing is
/// pinned between them.
#[derive(Debug)]
pub(crate) struct MemoryCursor {
    table: Arc<MemTable>,
    direction: Direction,
    keys: Vec<u8>,
    /// The copied entries. Their keys are concatenated in `keys`.
    slots: Vec<CopiedEntry>,
    at: usize,
    batch_entries: usize,
}

impl MemoryCursor {
    pub(crate) fn new(
        table: Arc<MemTable>,
        boundary: Option<Boundary<'_>>,
        direction: Direction,
    ) -> Self {
        let keys = Vec::new();
        let slots = Vec::new();
        let batch_entries = BATCH_ENTRIES_MIN;
        let mut cursor = MemoryCursor { table, direction, keys, slots, at: 0, batch_entries };
        cursor.fill(boundary);
        cursor
    }

    fn entry(&self) -> Option<EntryRef<'_>> {
        let &CopiedEntry { key_start, key_end, rank, seq } = self.slots.get(self.at)?;
        Some(EntryRef { key: &self.keys[key_start..key_end], rank, seq })
    }

    fn step(&mut self) {
        self.at += 1;
        if self.at < self.slots.len() {
            return;
        }
        let Some(&CopiedEntry { key_start, key_end, rank, .. }) = self.slots.last() else { return };
        let key = self.keys[key_start..key_end].to_vec();
        // The next batch starts after this entry in the direction of the cursor.
        let boundary = match (self.direction, rank.checked_sub(1)) {
            (Direction::Reverse, _) => Boundary::at(&key, rank),
            (Direction::Forward, Some(below)) => Boundary::at(&key, below),
            (Direction::Forward, None) => Boundary::after(&key),
        };
        self.batch_entries = (self.batch_entries * 2).min(BATCH_ENTRIES_MAX);
        self.fill(Some(boundary));
    }

    fn fill(&mut self, boundary: Option<Boundary<'_>>) {
        self.keys.clear();
        self.slots.clear();
        self.at = 0;
        let keys = &mut self.keys;
        let slots = &mut self.slots;
        self.table.visit(boundary, self.direction, self.batch_entries, |key, rank, seq| {
            let key_start = keys.len();
            key.append_to(keys);
            slots.push(CopiedEntry { key_start, key_end: keys.len(), rank, seq });
        });
    }
}

/// A cursor over sorted, disjoint tables, which are opened one after the other.
#[derive(Debug)]
pub(crate) struct RunCursor {
    tables: Arc<Vec<Arc<Table>>>,
    /// Index of the current table; `usize::MAX` before the first one in reverse.
    number: usize,
    cursor: Option<TableCursor>,
    direction: Direction,
    keep: Keep,
}

impl RunCursor {
    pub(crate) fn new(
        tables: Arc<Vec<Arc<Table>>>,
        boundary: Option<Boundary<'_>>,
        direction: Direction,
        keep: Keep,
    ) -> Result<Self> {
        let ends_before = |table: &Arc<Table>| {
            boundary.is_some_and(|boundary| boundary.follows(&table.meta().last_key, 0))
        };
        let first = match (boundary, direction) {
            (None, Direction::Reverse) => tables.len(),
            _ => tables.partition_point(ends_before),
        };
        // If all tables are before the boundary, a forward cursor is at its end, and a reverse
        // cursor starts with the last table.
        let number = match direction {
            Direction::Forward => first,
            Direction::Reverse => first.min(tables.len().wrapping_sub(1)),
        };
        let cursor = match tables.get(number) {
            Some(table) => Some(TableCursor::new(table.clone(), boundary, direction, keep)?),
            None => None,
        };
        let mut run = RunCursor { tables, number, cursor, direction, keep };
        run.skip_ended()?;
        Ok(run)
    }

    #[inline]
    fn entry(&self) -> Option<EntryRef<'_>> {
        self.cursor.as_ref()?.entry()
    }

    #[inline]
    fn step(&mut self) -> Result<()> {
        if let Some(cursor) = &mut self.cursor {
            cursor.step()?;
            self.skip_ended()?;
        }
        Ok(())
    }

    /// If the current table has no more entries, moves to the next table that has one.
    fn skip_ended(&mut self) -> Result<()> {
        while self.cursor.as_ref().is_some_and(|cursor| cursor.entry().is_none()) {
            if self.keep == Keep::Nothing {
                self.tables[self.number].delete();
            }
            self.number = match self.direction {
                Direction::Forward => self.number + 1,
                Direction::Reverse => self.number.wrapping_sub(1),
            };
            self.cursor = match self.tables.get(self.number) {
                Some(table) => {
                    Some(TableCursor::new(table.clone(), None, self.direction, self.keep)?)
                }
                None => None,
            };
        }
        Ok(())
    }
}

/// A cursor over one table.
#[derive(Debug)]
pub(crate) struct TableCursor {
    table: Arc<Table>,
    index: Bytes,
    direction: Direction,
    keep: Keep,
    /// The current data block.
    number: usize,
    place: Place,
    block: Bytes,
    /// The current interval of that block.
    restart: usize,
    interval: Interval,
    /// The current entry of that interval; the number of entries at the end.
    slot: usize,
    ended: bool,
}

impl TableCursor {
    /// Starts at the first entry at or after `boundary`, or in reverse at the last entry before it.
    fn new(
        table: Arc<Table>,
        boundary: Option<Boundary<'_>>,
        direction: Direction,
        keep: Keep,
    ) -> Result<Self> {
        let index = table.index(keep)?;
        let mut cursor = TableCursor {
            table,
            index,
            direction,
            keep,
            number: 0,
            place: Place { offset: 0, bytes: 0 },
            block: Bytes::new(),
            restart: 0,
            interval: Interval::default(),
            slot: 0,
            ended: false,
        };
        match boundary {
            None if direction == Direction::Forward => {
                cursor.load_block(0)?;
                cursor.load_interval(0)?;
            }
            None => cursor.go_to_last()?,
            Some(boundary) => cursor.seek(&boundary)?,
        }
        Ok(cursor)
    }

    #[inline]
    fn entry(&self) -> Option<EntryRef<'_>> {
        if self.ended { None } else { self.interval.entry(self.slot) }
    }

    fn is_at_edge(&self) -> bool {
        !self.ended && self.slot + 1 == self.interval.count()
    }

    /// The number of intervals of the current block that follow the current one and end before
    /// `boundary`. The last interval is not counted, because the block does not show where it ends.
    pub(crate) fn intervals_before(&self, boundary: Option<&Boundary<'_>>) -> Result<usize> {
        let begun = self.with_block(|block| match boundary {
            Some(boundary) => block.restarts_before(boundary),
            None => Ok(block.restart_count()),
        })?;
        Ok(begun.saturating_sub(self.restart + 2))
    }

    /// Appends the sequence numbers below `end_seq` of the next `count` intervals, and moves to the
    /// first entry after them. Stops earlier at an interval with revisions. `count` is at least 1 and
    /// at most the result of [`TableCursor::intervals_before`].
    fn take_seqs(&mut self, count: usize, end_seq: u64, seqs: &mut Vec<u64>) -> Result<()> {
        let mut next = self.restart + 1;
        let end = self.restart + 1 + count;
        self.with_block(|block| {
            while next < end && block.take_seqs(next, end_seq, seqs)? {
                next += 1;
            }
            Ok(())
        })?;
        self.load_interval(next)
    }

    fn ahead(&self) -> Option<(usize, EntryRef<'_>)> {
        let steps = self.interval.count().checked_sub(1)?;
        let (first, last) = match self.direction {
            Direction::Forward => (0, steps),
            Direction::Reverse => (steps, 0),
        };
        let is_first = !self.ended && self.slot == first;
        is_first.then_some(steps).zip(self.interval.entry(last))
    }

    fn step(&mut self) -> Result<()> {
        match self.direction {
            Direction::Forward if self.slot + 1 < self.interval.count() => {
                self.slot += 1;
                Ok(())
            }
            Direction::Forward => self.next_interval(),
            Direction::Reverse if self.slot > 0 => {
                self.slot -= 1;
                Ok(())
            }
            Direction::Reverse => self.previous_interval(),
        }
    }

    fn seek(&mut self, boundary: &Boundary<'_>) -> Result<()> {
        let number = self.with_index(|index| index.seek(boundary))?;
        if number == self.with_index(|index| Ok(index.count()))? {
            return match self.direction {
                Direction::Forward => {
                    self.ended = true;
                    Ok(())
                }
                Direction::Reverse => self.go_to_last(),
            };
        }
        self.load_block(number)?;
        let restarts = self.with_block(|block| block.restarts_before(boundary))?;
        // The boundary is in the interval of the last restart before it, or at its end.
        self.load_interval(restarts.saturating_sub(1))?;
        let before = self.interval.before(boundary);
        match self.direction {
            Direction::Forward if before == self.interval.count() => self.next_interval(),
            Direction::Forward => {
                self.slot = before;
                Ok(())
            }
            Direction::Reverse if before == 0 => self.previous_interval(),
            Direction::Reverse => {
                self.slot = before - 1;
                Ok(())
            }
        }
    }

    fn go_to_last(&mut self) -> Result<()> {
        let last = self.with_index(|index| Ok(index.count() - 1))?;
        self.load_block(last)?;
        let restarts = self.with_block(|block| Ok(block.restart_count()))?;
        self.load_interval(restarts - 1)?;
        self.slot = self.interval.count() - 1;
        Ok(())
    }

    fn next_interval(&mut self) -> Result<()> {
        if self.restart + 1 < self.with_block(|block| Ok(block.restart_count()))? {
            return self.load_interval(self.restart + 1);
        }
        if self.number + 1 < self.with_index(|index| Ok(index.count()))? {
            self.load_block(self.number + 1)?;
            return self.load_interval(0);
        }
        self.ended = true;
        Ok(())
    }

    fn previous_interval(&mut self) -> Result<()> {
        if self.restart > 0 {
            self.load_interval(self.restart - 1)?;
        } else if self.number > 0 {
            self.load_block(self.number - 1)?;
            let restarts = self.with_block(|block| Ok(block.restart_count()))?;
            self.load_interval(restarts - 1)?;
        } else {
            self.ended = true;
            return Ok(());
        }
        self.slot = self.interval.count() - 1;
        Ok(())
    }

    fn load_block(&mut self, number: usize) -> Result<()> {
        self.place = self.with_index(|index| Ok(index.entry(number)?.place))?;
        self.block = self.table.read(self.place, self.keep)?;
        self.number = number;
        Ok(())
    }

    /// Loads an interval, which has at least one entry, and moves to its first entry.
    fn load_interval(&mut self, restart: usize) -> Result<()> {
        let loaded = Block::new(&self.block).and_then(|block| self.interval.load(&block, restart));
        loaded.map_err(|error| error.at(&self.table.path(), self.place.offset))?;
        self.restart = restart;
        self.slot = 0;
        Ok(())
    }

    fn with_index<T>(&self, read: impl FnOnce(&Index<'_>) -> Result<T, Malformed>) -> Result<T> {
        Index::new(&self.index).and_then(|index| read(&index)).or_else(|error| {
            let offset = self.table.footer()?.index_offset;
            Err(error.at(&self.table.path(), offset))
        })
    }

    fn with_block<T>(&self, read: impl FnOnce(&Block<'_>) -> Result<T, Malformed>) -> Result<T> {
        Block::new(&self.block)
            .and_then(|block| read(&block))
            .map_err(|error| error.at(&self.table.path(), self.place.offset))
    }
}
