//! Cursors: a position in a memtable, a table, or a run of disjoint tables, which moves in one
//! direction. They own the data that they read, so a scan can continue after its version was
//! replaced. A table cursor decodes one restart interval at a time. This works equally well in both
//! directions and keeps short scans cheap.
//!
//! The *rank* orders the entries of one key, newest first: it is the revision or the sequence number. A
//! memtable has a skip list, and *chunks*: sorted arrays of the entries of large batches.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::block::{DataBlock, RestartInterval};
use super::memtable::ChunkCursor;
use super::reader::{Table, TableReadMode};
use super::table_index::{BlockHandle, IndexBlock};
use super::{EntryRef, MalformedTable, MemTable, SeekBoundary};
use crate::error::Result;

/// Entries copied from a memtable at a time. The number starts at the minimum and doubles up to the
/// maximum.
const BATCH_ENTRIES_MIN: usize = 16;
const BATCH_ENTRIES_MAX: usize = 512;

/// The direction of a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanDirection {
    /// In table order.
    Forward,
    /// In reverse table order: keys descending, ranks ascending.
    Reverse,
}

/// The boundary at which a scan between `lower` and `upper` starts; `None` for the first or last
/// entry.
pub(crate) fn start_boundary<'a>(
    lower: Bound<&'a [u8]>,
    upper: Bound<&'a [u8]>,
    direction: ScanDirection,
) -> Option<SeekBoundary<'a>> {
    match direction {
        ScanDirection::Forward => match lower {
            Bound::Included(key) => Some(SeekBoundary::before(key)),
            Bound::Excluded(key) => Some(SeekBoundary::after(key)),
            Bound::Unbounded => None,
        },
        ScanDirection::Reverse => match upper {
            Bound::Included(key) => Some(SeekBoundary::after(key)),
            Bound::Excluded(key) => Some(SeekBoundary::before(key)),
            Bound::Unbounded => None,
        },
    }
}

/// An input of a merge.
#[derive(Debug)]
pub(crate) enum MergeInput {
    SkipList(SkipListCursor),
    MemTableChunks(ChunkCursor),
    Tables(RunCursor),
}

impl MergeInput {
    #[inline]
    pub(crate) fn entry(&self) -> Option<EntryRef<'_>> {
        match self {
            MergeInput::SkipList(cursor) => cursor.entry(),
            MergeInput::MemTableChunks(cursor) => cursor.entry(),
            MergeInput::Tables(cursor) => cursor.entry(),
        }
    }

    #[inline]
    pub(crate) fn advance(&mut self) -> Result<()> {
        match self {
            MergeInput::SkipList(cursor) => {
                cursor.advance();
                Ok(())
            }
            MergeInput::MemTableChunks(cursor) => {
                cursor.advance();
                Ok(())
            }
            MergeInput::Tables(cursor) => cursor.advance(),
        }
    }

    /// The cursor of a table, if it is at the last entry of an interval.
    pub(crate) fn table_cursor_at_interval_end(&self) -> Option<&TableCursor> {
        match self {
            MergeInput::SkipList(_) | MergeInput::MemTableChunks(_) => None,
            MergeInput::Tables(cursor) => {
                cursor.cursor.as_ref().filter(|cursor| cursor.is_at_interval_end())
            }
        }
    }

    /// Moves forward over up to `count` intervals, see [`TableCursor::collect_seqs`].
    pub(crate) fn collect_seqs(
        &mut self,
        count: usize,
        end_seq: u64,
        seqs: &mut Vec<u64>,
    ) -> Result<()> {
        match self {
            MergeInput::Tables(RunCursor { cursor: Some(cursor), .. }) => {
                cursor.collect_seqs(count, end_seq, seqs)
            }
            _ => Ok(()),
        }
    }

    /// If the cursor is at the first entry of an interval of a table: the number of entries that
    /// follow in this interval, and the last of them.
    #[inline]
    pub(crate) fn interval_lookahead(&self) -> Option<(usize, EntryRef<'_>)> {
        match self {
            MergeInput::SkipList(_) | MergeInput::MemTableChunks(_) => None,
            MergeInput::Tables(cursor) => cursor.cursor.as_ref()?.interval_lookahead(),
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
pub(crate) struct SkipListCursor {
    memtable: Arc<MemTable>,
    direction: ScanDirection,
    keys: Vec<u8>,
    /// The copied entries. Their keys are concatenated in `keys`.
    batch: Vec<CopiedEntry>,
    position: usize,
    batch_size: usize,
}

impl SkipListCursor {
    pub(crate) fn new(
        table: Arc<MemTable>,
        boundary: Option<SeekBoundary<'_>>,
        direction: ScanDirection,
    ) -> Self {
        let keys = Vec::new();
        let batch = Vec::new();
        let batch_size = BATCH_ENTRIES_MIN;
        let mut cursor =
            SkipListCursor { memtable: table, direction, keys, batch, position: 0, batch_size };
        cursor.fill(boundary);
        cursor
    }

    fn entry(&self) -> Option<EntryRef<'_>> {
        let &CopiedEntry { key_start, key_end, rank, seq } = self.batch.get(self.position)?;
        Some(EntryRef { key: &self.keys[key_start..key_end], rank, seq })
    }

    fn advance(&mut self) {
        self.position += 1;
        if self.position < self.batch.len() {
            return;
        }
        let Some(&CopiedEntry { key_start, key_end, rank, .. }) = self.batch.last() else { return };
        let key = self.keys[key_start..key_end].to_vec();
        // The next batch starts after this entry in the direction of the cursor.
        let boundary = match (self.direction, rank.checked_sub(1)) {
            (ScanDirection::Reverse, _) => SeekBoundary::before_entry(&key, rank),
            (ScanDirection::Forward, Some(lower_rank)) => {
                SeekBoundary::before_entry(&key, lower_rank)
            }
            (ScanDirection::Forward, None) => SeekBoundary::after(&key),
        };
        self.batch_size = (self.batch_size * 2).min(BATCH_ENTRIES_MAX);
        self.fill(Some(boundary));
    }

    fn fill(&mut self, boundary: Option<SeekBoundary<'_>>) {
        self.keys.clear();
        self.batch.clear();
        self.position = 0;
        let keys = &mut self.keys;
        let batch = &mut self.batch;
        self.memtable.visit_skip_list(
            boundary,
            self.direction,
            self.batch_size,
            |key, rank, seq| {
                let key_start = keys.len();
                key.append_to(keys);
                batch.push(CopiedEntry { key_start, key_end: keys.len(), rank, seq });
            },
        );
    }
}

/// A cursor over sorted, disjoint tables, which are opened one after the other.
#[derive(Debug)]
pub(crate) struct RunCursor {
    tables: Arc<Vec<Arc<Table>>>,
    /// Index of the current table; `usize::MAX` before the first one in reverse.
    table_index: usize,
    cursor: Option<TableCursor>,
    direction: ScanDirection,
    mode: TableReadMode,
}

impl RunCursor {
    pub(crate) fn new(
        tables: Arc<Vec<Arc<Table>>>,
        boundary: Option<SeekBoundary<'_>>,
        direction: ScanDirection,
        mode: TableReadMode,
    ) -> Result<Self> {
        let ends_before = |table: &Arc<Table>| {
            boundary.is_some_and(|boundary| boundary.is_after_entry(&table.meta().last_key, 0))
        };
        let first = match (boundary, direction) {
            (None, ScanDirection::Reverse) => tables.len(),
            _ => tables.partition_point(ends_before),
        };
        // If all tables are before the boundary, a forward cursor is at its end, and a reverse
        // cursor starts with the last table.
        let table_index = match direction {
            ScanDirection::Forward => first,
            ScanDirection::Reverse => first.min(tables.len().wrapping_sub(1)),
        };
        let cursor = match tables.get(table_index) {
            Some(table) => Some(TableCursor::new(table.clone(), boundary, direction, mode)?),
            None => None,
        };
        let mut run = RunCursor { tables, table_index, cursor, direction, mode };
        run.skip_exhausted()?;
        Ok(run)
    }

    #[inline]
    fn entry(&self) -> Option<EntryRef<'_>> {
        self.cursor.as_ref()?.entry()
    }

    #[inline]
    fn advance(&mut self) -> Result<()> {
        if let Some(cursor) = &mut self.cursor {
            cursor.advance()?;
            self.skip_exhausted()?;
        }
        Ok(())
    }

    /// If the current table has no more entries, moves to the next table that has one.
    fn skip_exhausted(&mut self) -> Result<()> {
        while self.cursor.as_ref().is_some_and(|cursor| cursor.entry().is_none()) {
            if self.mode == TableReadMode::DeleteAfterRead {
                self.tables[self.table_index].delete();
            }
            self.table_index = match self.direction {
                ScanDirection::Forward => self.table_index + 1,
                ScanDirection::Reverse => self.table_index.wrapping_sub(1),
            };
            self.cursor = match self.tables.get(self.table_index) {
                Some(table) => {
                    Some(TableCursor::new(table.clone(), None, self.direction, self.mode)?)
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
    index_bytes: Bytes,
    direction: ScanDirection,
    mode: TableReadMode,
    /// The current data block.
    block_index: usize,
    handle: BlockHandle,
    block: Bytes,
    /// The current interval of that block.
    restart_index: usize,
    interval: RestartInterval,
    /// The current entry of that interval; the number of entries at the end.
    entry_index: usize,
    is_exhausted: bool,
}

impl TableCursor {
    /// Starts at the first entry at or after `boundary`, or in reverse at the last entry before it.
    fn new(
        table: Arc<Table>,
        boundary: Option<SeekBoundary<'_>>,
        direction: ScanDirection,
        mode: TableReadMode,
    ) -> Result<Self> {
        let index = table.read_index(mode)?;
        let mut cursor = TableCursor {
            table,
            index_bytes: index,
            direction,
            mode,
            block_index: 0,
            handle: BlockHandle { offset: 0, len_bytes: 0 },
            block: Bytes::new(),
            restart_index: 0,
            interval: RestartInterval::default(),
            entry_index: 0,
            is_exhausted: false,
        };
        match boundary {
            None if direction == ScanDirection::Forward => {
                cursor.load_block(0)?;
                cursor.load_interval(0)?;
            }
            None => cursor.seek_to_last()?,
            Some(boundary) => cursor.seek(&boundary)?,
        }
        Ok(cursor)
    }

    #[inline]
    fn entry(&self) -> Option<EntryRef<'_>> {
        if self.is_exhausted { None } else { self.interval.entry(self.entry_index) }
    }

    fn is_at_interval_end(&self) -> bool {
        !self.is_exhausted && self.entry_index + 1 == self.interval.count()
    }

    /// The number of intervals of the current block that follow the current one and end before
    /// `boundary`. The last interval is not counted, because the block does not show where it ends.
    pub(crate) fn intervals_before(&self, boundary: Option<&SeekBoundary<'_>>) -> Result<usize> {
        let restart_count = self.with_block(|block| match boundary {
            Some(boundary) => block.restarts_before(boundary),
            None => Ok(block.restart_count()),
        })?;
        Ok(restart_count.saturating_sub(self.restart_index + 2))
    }

    /// Appends the sequence numbers below `end_seq` of the next `count` intervals, and moves to the
    /// first entry after them. Stops earlier at an interval with revisions. `count` is at least 1 and
    /// at most the result of [`TableCursor::intervals_before`].
    fn collect_seqs(&mut self, count: usize, end_seq: u64, seqs: &mut Vec<u64>) -> Result<()> {
        let mut next = self.restart_index + 1;
        let end = self.restart_index + 1 + count;
        self.with_block(|block| {
            while next < end && block.collect_first_revision_seqs(next, end_seq, seqs)? {
                next += 1;
            }
            Ok(())
        })?;
        self.load_interval(next)
    }

    fn interval_lookahead(&self) -> Option<(usize, EntryRef<'_>)> {
        let steps = self.interval.count().checked_sub(1)?;
        let (first, last) = match self.direction {
            ScanDirection::Forward => (0, steps),
            ScanDirection::Reverse => (steps, 0),
        };
        let is_first = !self.is_exhausted && self.entry_index == first;
        is_first.then_some(steps).zip(self.interval.entry(last))
    }

    fn advance(&mut self) -> Result<()> {
        match self.direction {
            ScanDirection::Forward if self.entry_index + 1 < self.interval.count() => {
                self.entry_index += 1;
                Ok(())
            }
            ScanDirection::Forward => self.next_interval(),
            ScanDirection::Reverse if self.entry_index > 0 => {
                self.entry_index -= 1;
                Ok(())
            }
            ScanDirection::Reverse => self.previous_interval(),
        }
    }

    fn seek(&mut self, boundary: &SeekBoundary<'_>) -> Result<()> {
        let block_index = self.with_index(|index| index.seek(boundary))?;
        if block_index == self.with_index(|index| Ok(index.count()))? {
            return match self.direction {
                ScanDirection::Forward => {
                    self.is_exhausted = true;
                    Ok(())
                }
                ScanDirection::Reverse => self.seek_to_last(),
            };
        }
        self.load_block(block_index)?;
        let restarts_before = self.with_block(|block| block.restarts_before(boundary))?;
        // The boundary is in the interval of the last restart before it, or at its end.
        self.load_interval(restarts_before.saturating_sub(1))?;
        let entries_before = self.interval.count_before(boundary);
        match self.direction {
            ScanDirection::Forward if entries_before == self.interval.count() => {
                self.next_interval()
            }
            ScanDirection::Forward => {
                self.entry_index = entries_before;
                Ok(())
            }
            ScanDirection::Reverse if entries_before == 0 => self.previous_interval(),
            ScanDirection::Reverse => {
                self.entry_index = entries_before - 1;
                Ok(())
            }
        }
    }

    fn seek_to_last(&mut self) -> Result<()> {
        let last = self.with_index(|index| Ok(index.count() - 1))?;
        self.load_block(last)?;
        let restart_count = self.with_block(|block| Ok(block.restart_count()))?;
        self.load_interval(restart_count - 1)?;
        self.entry_index = self.interval.count() - 1;
        Ok(())
    }

    fn next_interval(&mut self) -> Result<()> {
        if self.restart_index + 1 < self.with_block(|block| Ok(block.restart_count()))? {
            return self.load_interval(self.restart_index + 1);
        }
        if self.block_index + 1 < self.with_index(|index| Ok(index.count()))? {
            self.load_block(self.block_index + 1)?;
            return self.load_interval(0);
        }
        self.is_exhausted = true;
        Ok(())
    }

    fn previous_interval(&mut self) -> Result<()> {
        if self.restart_index > 0 {
            self.load_interval(self.restart_index - 1)?;
        } else if self.block_index > 0 {
            self.load_block(self.block_index - 1)?;
            let restart_count = self.with_block(|block| Ok(block.restart_count()))?;
            self.load_interval(restart_count - 1)?;
        } else {
            self.is_exhausted = true;
            return Ok(());
        }
        self.entry_index = self.interval.count() - 1;
        Ok(())
    }

    fn load_block(&mut self, block_index: usize) -> Result<()> {
        self.handle = self.with_index(|index| Ok(index.entry(block_index)?.handle))?;
        self.block = self.table.read(self.handle, self.mode)?;
        self.block_index = block_index;
        Ok(())
    }

    /// Loads an interval, which has at least one entry, and moves to its first entry.
    fn load_interval(&mut self, restart_index: usize) -> Result<()> {
        let loaded =
            DataBlock::new(&self.block).and_then(|block| self.interval.load(&block, restart_index));
        loaded.map_err(|error| error.into_error(&self.table.path(), self.handle.offset))?;
        self.restart_index = restart_index;
        self.entry_index = 0;
        Ok(())
    }

    fn with_index<T>(
        &self,
        read: impl FnOnce(&IndexBlock<'_>) -> Result<T, MalformedTable>,
    ) -> Result<T> {
        IndexBlock::new(&self.index_bytes).and_then(|index| read(&index)).or_else(|error| {
            let offset = self.table.footer()?.index_offset;
            Err(error.into_error(&self.table.path(), offset))
        })
    }

    fn with_block<T>(
        &self,
        read: impl FnOnce(&DataBlock<'_>) -> Result<T, MalformedTable>,
    ) -> Result<T> {
        DataBlock::new(&self.block)
            .and_then(|block| read(&block))
            .map_err(|error| error.into_error(&self.table.path(), self.handle.offset))
    }
}
