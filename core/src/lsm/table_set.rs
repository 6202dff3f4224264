//! One immutable version of a collection's tables, as used by a snapshot. A change creates a new
//! version that shares all unchanged parts, so publishing it only swaps a pointer.
//!
//! Sources are searched from new to old (memtables, level 0, then level by level), and ranks of a
//! key increase with time. So the first visible entry is the newest one. The *rank* of an entry is its
//! revision or its sequence number.

use std::ops::Bound;
use std::sync::Arc;

use super::cache::BlockCache;
use super::compaction::CompactionJob;
use super::cursor::{self, MergeInput, RunCursor, ScanDirection};
use super::files::TableFiles;
use super::footer::TableMeta;
use super::reader::{Table, TableReadMode};
use super::{LEVEL_COUNT_MAX, MemTable, MergingIterator, SeekBoundary, TableHit, TableSetScan};
use crate::error::{Code, Error, Result};
use crate::sorting::SizeOptimizedSort;

/// Memtables, newest first, and levels of tables.
#[derive(Clone, Debug, Default)]
pub struct TableSet {
    memtables: Vec<Arc<MemTable>>,
    /// Level 0 is ordered newest first and may have overlaps. Deeper levels are sorted and
    /// disjoint.
    levels: Vec<Arc<Vec<Arc<Table>>>>,
    /// The table with the greatest last key.
    max_key_table: Option<Arc<Table>>,
    /// The sequence number after the greatest one in any table.
    tables_end_seq: u64,
}

impl TableSet {
    /// A version with these memtables and levels. The caller must order the memtables and level 0
    /// newest first. Deeper levels are sorted here.
    pub fn new(memtables: Vec<Arc<MemTable>>, mut levels: Vec<Vec<Arc<Table>>>) -> Self {
        for level in levels.iter_mut().skip(1) {
            level.size_optimized_sort_by(|a, b| a.meta().first_key.cmp(&b.meta().first_key));
        }
        let levels = levels.into_iter().map(Arc::new).collect();
        let mut set = TableSet { memtables, levels, max_key_table: None, tables_end_seq: 0 };
        set.update_maxima();
        set
    }

    /// The version described by a manifest, without memtables. Reads no table. Returns `corrupt` if
    /// the levels are invalid.
    pub fn open(
        files: &Arc<TableFiles>,
        cache: &Arc<BlockCache>,
        tables: &[TableMeta],
    ) -> Result<Self> {
        let mut levels: Vec<Vec<Arc<Table>>> = Vec::new();
        for meta in tables {
            let level = usize::from(meta.level);
            if level >= LEVEL_COUNT_MAX {
                return Err(Error::corrupt(files.dir(), 0, "a table is on an invalid level"));
            }
            levels.resize_with(levels.len().max(level + 1), Vec::new);
            levels[level].push(Table::new(files, cache, meta.clone()));
        }
        if let Some(level0) = levels.first_mut() {
            level0.size_optimized_sort_by_key(newest_first_sort_key);
        }
        let set = TableSet::new(Vec::new(), levels);
        for level in set.levels.iter().skip(1) {
            let ends_before =
                |pair: &[Arc<Table>]| pair[0].meta().last_key < pair[1].meta().first_key;
            if !level.windows(2).all(ends_before) {
                return Err(Error::corrupt(files.dir(), 0, "tables of a deeper level overlap"));
            }
        }
        Ok(set)
    }

    /// The memtables, newest first.
    pub fn memtables(&self) -> &[Arc<MemTable>] {
        &self.memtables
    }

    /// The number of levels that were ever used.
    pub fn level_count(&self) -> usize {
        self.levels.len()
    }

    /// The tables of level `level`.
    pub fn level(&self, level: usize) -> &[Arc<Table>] {
        self.levels.get(level).map_or(&[], |tables| tables)
    }

    /// All tables.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.levels.iter().flat_map(|level| level.iter())
    }

    /// The descriptions of the tables of each level with their current levels, as in the manifest.
    pub fn table_metas_by_level(&self) -> Vec<Vec<TableMeta>> {
        let with_level = |level: usize| {
            move |table: &Arc<Table>| TableMeta { level: level as u8, ..table.meta().clone() }
        };
        self.levels
            .iter()
            .enumerate()
            .map(|(level, tables)| tables.iter().map(with_level(level)).collect())
            .collect()
    }

    /// The descriptions of the tables of each level, for selecting compactions. Their field `level`
    /// is that of the time of opening.
    pub fn borrowed_metas_by_level(&self) -> Vec<Vec<&TableMeta>> {
        let levels = self.levels.iter();
        levels.map(|tables| tables.iter().map(|table| table.meta()).collect()).collect()
    }

    /// This version with `active` as the active memtable.
    pub fn with_memtable(&self, active: Arc<MemTable>) -> Self {
        let mut memtables = Vec::with_capacity(self.memtables.len() + 1);
        memtables.push(active);
        memtables.extend(self.memtables.iter().cloned());
        TableSet { memtables, ..self.clone() }
    }

    /// This version with the oldest memtable, `flushed`, replaced by its `tables` on level 0.
    pub fn with_flushed(&self, flushed: &Arc<MemTable>, tables: Vec<Arc<Table>>) -> Self {
        let mut set = self.clone();
        set.memtables.retain(|memtable| !Arc::ptr_eq(memtable, flushed));
        set.add_to_level(0, tables);
        set.update_maxima();
        set
    }

    /// This version with `tables` of older entries added to level 0.
    pub fn with_backfilled(&self, tables: Vec<Arc<Table>>) -> Self {
        let mut set = self.clone();
        set.add_to_level(0, tables);
        set.update_maxima();
        set
    }

    /// This version with the tables of `other`. The memtables stay.
    pub fn with_tables_of(&self, other: &TableSet) -> Self {
        TableSet { memtables: self.memtables.clone(), ..other.clone() }
    }

    /// This version after `job`: the inputs are removed and `outputs` are added on its lower level.
    /// For a trivial move, the inputs themselves are moved. Returns `internal` if an input is
    /// missing.
    pub fn with_compacted(&self, job: &CompactionJob, outputs: Vec<Arc<Table>>) -> Result<Self> {
        let mut set = self.clone();
        let mut removed = Vec::new();
        for level in job.input_level..=job.output_level {
            let Some(tables) = set.levels.get_mut(usize::from(level)) else { continue };
            let is_input = |table: &Arc<Table>| job.has_input(table.meta().number);
            let (inputs, rest) = tables.iter().cloned().partition(is_input);
            *tables = Arc::new(rest);
            removed.extend::<Vec<_>>(inputs);
        }
        if removed.len() != job.inputs.len() {
            return Err(Error::new(Code::Internal, "a compaction's inputs are not in the version"));
        }
        set.add_to_level(job.output_level, if job.is_trivial_move { removed } else { outputs });
        set.update_maxima();
        Ok(set)
    }

    fn add_to_level(&mut self, level: u8, tables: Vec<Arc<Table>>) {
        let level = usize::from(level);
        if self.levels.len() <= level {
            self.levels.resize_with(level + 1, Arc::default);
        }
        let mut level_tables = tables;
        level_tables.extend(self.levels[level].iter().cloned());
        match level {
            0 => level_tables.size_optimized_sort_by_key(newest_first_sort_key),
            _ => level_tables
                .size_optimized_sort_by(|a, b| a.meta().first_key.cmp(&b.meta().first_key)),
        }
        self.levels[level] = Arc::new(level_tables);
    }

    /// Finds the greatest key and the greatest sequence number of all tables.
    fn update_maxima(&mut self) {
        let last = self.tables().max_by(|a, b| a.meta().last_key.cmp(&b.meta().last_key));
        self.max_key_table = last.cloned();
        let max_seq = self.tables().map(|table| table.meta().max_seq).max();
        self.tables_end_seq = max_seq.map_or(0, |seq| seq.saturating_add(1));
    }

    /// The newest entry of `key` below `end_seq`.
    pub fn get_newest(&self, key: &[u8], end_seq: u64) -> Result<Option<TableHit>> {
        match self.newest_in_memtables(key, end_seq) {
            Some(hit) => Ok(Some(hit)),
            None => self.newest_in_tables(key, end_seq),
        }
    }

    /// The newest entry of `key` below `end_seq` in the memtables, ignoring tables.
    pub fn newest_in_memtables(&self, key: &[u8], end_seq: u64) -> Option<TableHit> {
        let mut non_empty = self.memtables.iter().filter(|memtable| !memtable.is_empty());
        non_empty.find_map(|memtable| memtable.get_newest(key, end_seq))
    }

    /// The sequence number after the greatest one in any table.
    pub fn tables_end_seq(&self) -> u64 {
        self.tables_end_seq
    }

    /// The newest entry of `key` below `end_seq` in the tables, ignoring memtables.
    pub fn newest_in_tables(&self, key: &[u8], end_seq: u64) -> Result<Option<TableHit>> {
        self.find_in_tables(key, |table, is_last| table.lookup(key, u64::MAX, end_seq, is_last))
    }

    /// The entry of `key` with `rank`, if its sequence number is below `end_seq`.
    pub fn get_exact(&self, key: &[u8], rank: u64, end_seq: u64) -> Result<Option<TableHit>> {
        for memtable in &self.memtables {
            if let Some(hit) = memtable.get_exact(key, rank, end_seq) {
                return Ok(Some(hit));
            }
        }
        self.find_in_tables(key, |table, is_last| {
            Ok(table.lookup(key, rank, end_seq, is_last)?.filter(|hit| hit.rank == rank))
        })
    }

    /// Calls `lookup` for the tables that can contain `key`, newest first, until it returns an entry.
    /// Its second argument is true for the last of these tables.
    fn find_in_tables(
        &self,
        key: &[u8],
        lookup: impl Fn(&Table, bool) -> Result<Option<TableHit>>,
    ) -> Result<Option<TableHit>> {
        let tables = self.levels.iter().enumerate().flat_map(|(level_index, level)| {
            // Tables of level 0 overlap. In deeper levels, only one table can contain the key.
            let first = match level_index {
                0 => return &level[..],
                _ => level.partition_point(|table| table.meta().last_key[..] < *key),
            };
            &level[first..level.len().min(first + 1)]
        });
        let mut tables = tables.filter(|table| table.is_in_key_range(key)).peekable();
        while let Some(table) = tables.next() {
            if let Some(hit) = lookup(table, tables.peek().is_none())? {
                return Ok(Some(hit));
            }
        }
        Ok(None)
    }

    /// The number of entries in memtables and tables.
    pub fn entry_count(&self) -> u64 {
        let in_memory: u64 = self.memtables.iter().map(|memtable| memtable.len() as u64).sum();
        in_memory + self.tables().map(|table| table.meta().entry_count).sum::<u64>()
    }

    /// The approximate number of entries with keys from `lower` to `upper`: exact for small ranges
    /// in memtables, otherwise computed from the number of blocks. Reads at most the index of each
    /// table and no data blocks.
    pub fn estimate_entries(&self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> Result<u64> {
        if is_empty_range(lower, upper) {
            return Ok(0);
        }
        let mut sum = 0;
        for memtable in &self.memtables {
            sum += memtable.estimate_entries(lower, upper);
        }
        for table in self.tables() {
            let meta = table.meta();
            if !is_empty_range(lower, Bound::Included(&meta.last_key))
                && !is_empty_range(Bound::Included(&meta.first_key), upper)
            {
                sum += table.estimate_entries(lower, upper)?;
            }
        }
        Ok(sum)
    }

    /// The greatest key in any table. A writer of greater keys need not search the tables.
    pub fn max_table_key(&self) -> Option<&[u8]> {
        self.max_key_table.as_ref().map(|table| &table.meta().last_key[..])
    }

    /// All entries with keys from `lower` to `upper` and sequence numbers below `end_seq`, in table
    /// order or reversed. The scan holds references to its data, so it may be used after this
    /// version was replaced.
    pub fn scan(
        &self,
        lower: Bound<&[u8]>,
        upper: Bound<&[u8]>,
        end_seq: u64,
        reverse: bool,
    ) -> TableSetScan {
        let direction = if reverse { ScanDirection::Reverse } else { ScanDirection::Forward };
        let end_bound = if reverse { lower } else { upper };
        let merging_iterator = if is_empty_range(lower, upper) {
            Ok(MergingIterator::new(Vec::new(), direction))
        } else {
            self.open_merge_inputs(
                cursor::start_boundary(lower, upper, direction),
                lower,
                upper,
                end_seq,
                direction,
            )
            .map(|sources| MergingIterator::new(sources, direction))
        };
        TableSetScan::new(merging_iterator, end_bound, end_seq, direction)
    }

    /// The entries of `key` with sequence numbers below `end_seq`: those with ranks from `rank` down, or in reverse
    /// those with ranks from `rank` up.
    pub fn scan_ranks(&self, key: &[u8], rank: u64, end_seq: u64, reverse: bool) -> TableSetScan {
        let (start, direction) = match (reverse, rank.checked_sub(1)) {
            (false, _) => (SeekBoundary::before_entry(key, rank), ScanDirection::Forward),
            (true, Some(lower_rank)) => {
                (SeekBoundary::before_entry(key, lower_rank), ScanDirection::Reverse)
            }
            (true, None) => (SeekBoundary::after(key), ScanDirection::Reverse),
        };
        let key_bound = Bound::Included(key);
        let sources = self.open_merge_inputs(Some(start), key_bound, key_bound, end_seq, direction);
        TableSetScan::new(
            sources.map(|sources| MergingIterator::new(sources, direction)),
            key_bound,
            end_seq,
            direction,
        )
    }

    fn open_merge_inputs(
        &self,
        boundary: Option<SeekBoundary<'_>>,
        lower: Bound<&[u8]>,
        upper: Bound<&[u8]>,
        end_seq: u64,
        direction: ScanDirection,
    ) -> Result<Vec<MergeInput>> {
        let mut sources = Vec::with_capacity(self.memtables.len() + self.levels.len() + 4);
        for memtable in &self.memtables {
            memtable.add_cursors(boundary, direction, &mut sources);
        }
        let mut add_run = |run: Arc<Vec<Arc<Table>>>| -> Result<()> {
            let cursor = RunCursor::new(run, boundary, direction, TableReadMode::FillCache)?;
            sources.push(MergeInput::Tables(cursor));
            Ok(())
        };
        let overlaps = |table: &Table| {
            let meta = table.meta();
            meta.min_seq < end_seq
                && !is_empty_range(lower, Bound::Included(&meta.last_key))
                && !is_empty_range(Bound::Included(&meta.first_key), upper)
        };
        for table in self.level(0).iter().filter(|table| overlaps(table)) {
            add_run(Arc::new(vec![table.clone()]))?;
        }
        for level in self.levels.iter().skip(1) {
            let is_before_range =
                |table: &Arc<Table>| is_empty_range(lower, Bound::Included(&table.meta().last_key));
            let first = level.partition_point(is_before_range);
            let overlaps_range = level.get(first).is_some_and(|table| {
                !is_empty_range(Bound::Included(&table.meta().first_key), upper)
            });
            if overlaps_range {
                add_run(level.clone())?;
            }
        }
        Ok(sources)
    }
}

/// Whether the bounds exclude every key.
fn is_empty_range(lower: Bound<&[u8]>, upper: Bound<&[u8]>) -> bool {
    match (lower, upper) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(low), Bound::Included(high)) => low > high,
        (Bound::Included(low) | Bound::Excluded(low), Bound::Excluded(high))
        | (Bound::Excluded(low), Bound::Included(high)) => low >= high,
    }
}

/// The order of level 0. Entries of a table are newer than those of later ones with the same keys.
fn newest_first_sort_key(table: &Arc<Table>) -> std::cmp::Reverse<u64> {
    std::cmp::Reverse(table.meta().max_seq)
}
