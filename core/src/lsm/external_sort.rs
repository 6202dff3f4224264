//! Sorts all entries of a collection, or of an index, for a rebuild of its tables. Memory is limited,
//! however many entries there are (external merge sort, after Knuth, "The Art of Computer
//! Programming", volume 3, section 5.4).
//!
//! The caller adds one full memtable after the other. Each becomes a run of sorted, disjoint tables.
//! A memtable whose keys follow those of a run continues it, so keys that grow with time are written
//! once. When there are [`RUNS_MAX`] runs that were merged equally often, they are merged into one. At
//! the end, all runs are merged into one, which fits on a single level. So an entry is rewritten
//! twice if there are up to 4,096 memtables, and three times if there are up to 262,144.
//!
//! Until the caller stores a manifest, no table is in use. So a merge deletes each table that it has
//! read, and a rebuild needs little more disk space than its result.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::cache::BlockCache;
use super::compaction::{CompactionOptions, merge_tables, read_memory_bytes};
use super::files::TableFiles;
use super::flush::write_tables;
use super::footer::TableMeta;
use super::merge::SortedEntries;
use super::reader::{Table, TableReadMode};
use super::writer::TableOptions;
use crate::error::Result;
use crate::host::cancel::CancelFlag;

/// The number of runs that are merged at once. Each needs the index of one table in memory, which has
/// up to 200 KB with short keys.
const RUNS_MAX: usize = 64;

/// Writes sorted tables from unsorted memtables.
#[derive(Debug)]
pub struct TableSorter {
    files: Arc<TableFiles>,
    cache: Arc<BlockCache>,
    options: TableOptions,
    planner: MergePlanner,
}

impl TableSorter {
    /// A sorter without entries. Its merges use up to `read_memory_bytes_max` of memory for their inputs,
    /// or what two runs need.
    pub fn new(
        files: Arc<TableFiles>,
        cache: Arc<BlockCache>,
        options: TableOptions,
        read_memory_bytes_max: u64,
    ) -> Self {
        TableSorter {
            files,
            cache,
            options,
            planner: MergePlanner { runs: Vec::new(), read_memory_bytes_max },
        }
    }

    /// Writes the entries of a memtable. Merges nothing, so that the caller can free the memtable
    /// before it calls [`TableSorter::merge`].
    pub fn add(
        &mut self,
        entries: impl SortedEntries,
        allocate_number: &mut dyn FnMut() -> u32,
    ) -> Result<()> {
        let cancel = CancelFlag::default();
        let tables =
            write_tables(&self.files, allocate_number, 0, entries, &self.options, &cancel)?;
        self.planner.add(tables, 0);
        Ok(())
    }

    /// Merges runs while there are too many of them.
    pub fn merge(&mut self, allocate_number: &mut dyn FnMut() -> u32) -> Result<()> {
        while let Some(inputs) = self.planner.next_merge() {
            self.merge_runs(inputs, allocate_number)?;
        }
        Ok(())
    }

    /// Merges all runs into one. Returns its tables, on a level that has space for them.
    pub fn finish(
        mut self,
        compaction: &CompactionOptions,
        allocate_number: &mut dyn FnMut() -> u32,
    ) -> Result<Vec<TableMeta>> {
        while let Some(inputs) = self.planner.next_final_merge() {
            self.merge_runs(inputs, allocate_number)?;
        }
        let mut tables: Vec<TableMeta> =
            self.planner.runs.into_iter().flat_map(|run| run.tables).collect();
        let level =
            compaction.first_level_fitting(tables.iter().map(|table| table.file_bytes).sum());
        tables.iter_mut().for_each(|table| table.level = level);
        Ok(tables)
    }

    fn merge_runs(
        &mut self,
        inputs: SortedRun,
        allocate_number: &mut dyn FnMut() -> u32,
    ) -> Result<()> {
        let SortedRun { tables, merge_count } = inputs;
        let open = |meta: TableMeta| Table::new(&self.files, &self.cache, meta);
        let inputs: Vec<Arc<Table>> = tables.into_iter().map(open).collect();
        let cancel = CancelFlag::default();
        let entries = merge_tables(&inputs, TableReadMode::DeleteAfterRead)?;
        let outputs =
            write_tables(&self.files, allocate_number, 0, entries, &self.options, &cancel)?;
        self.planner.add(outputs, merge_count + 1);
        Ok(())
    }
}

/// Tables that were merged equally often.
#[derive(Debug)]
struct SortedRun {
    tables: Vec<TableMeta>,
    /// How often their entries were rewritten, at most.
    merge_count: u32,
}

/// The runs of a sorter. It decides what is merged.
#[derive(Debug)]
struct MergePlanner {
    runs: Vec<SortedRun>,
    read_memory_bytes_max: u64,
}

impl MergePlanner {
    /// Adds sorted, disjoint tables. They continue a run that ends before them, or begin a new one.
    fn add(&mut self, tables: Vec<TableMeta>, merge_count: u32) {
        let Some(first_key) = tables.first().map(|table| table.first_key.clone()) else { return };
        let ends_before =
            |run: &&mut SortedRun| run.tables.last().is_some_and(|last| last.last_key < first_key);
        match self.runs.iter_mut().find(ends_before) {
            Some(run) => {
                run.merge_count = run.merge_count.max(merge_count);
                run.tables.extend(tables);
            }
            None => self.runs.push(SortedRun { tables, merge_count }),
        }
    }

    /// Takes runs that must be merged before more are added. Returns their tables together.
    fn next_merge(&mut self) -> Option<SortedRun> {
        let merge_counts: BTreeSet<u32> = self.runs.iter().map(|run| run.merge_count).collect();
        let full_tier = merge_counts.into_iter().find(|merge_count| {
            let tier = self.runs.iter().filter(|run| run.merge_count == *merge_count);
            let bytes: u64 = tier.clone().map(SortedRun::read_memory_bytes).sum();
            let count = tier.count();
            count >= RUNS_MAX || count > 1 && bytes > self.read_memory_bytes_max
        })?;
        Some(self.take_tier(full_tier))
    }

    /// After the last memtable: takes the next runs to be merged until one is left. Begins with those
    /// that were merged least often, because they are the smallest.
    fn next_final_merge(&mut self) -> Option<SortedRun> {
        while self.runs.len() > 1 {
            let merge_count = self.runs.iter().map(|run| run.merge_count).min()?;
            if self.runs.iter().filter(|run| run.merge_count == merge_count).count() > 1 {
                return Some(self.take_tier(merge_count));
            }
            // A single run is merged together with those that were merged once more.
            let lowest_tier = self.runs.iter_mut().filter(|run| run.merge_count == merge_count);
            lowest_tier.for_each(|run| run.merge_count += 1);
        }
        None
    }

    /// Removes all runs that were merged this often, and returns their tables together.
    fn take_tier(&mut self, merge_count: u32) -> SortedRun {
        let runs = std::mem::take(&mut self.runs);
        let (selected, remaining): (Vec<SortedRun>, _) =
            runs.into_iter().partition(|run| run.merge_count == merge_count);
        self.runs = remaining;
        SortedRun { tables: selected.into_iter().flat_map(|run| run.tables).collect(), merge_count }
    }
}

impl SortedRun {
    /// The memory for reading the run in a merge, which has one of its tables open at a time.
    fn read_memory_bytes(&self) -> u64 {
        self.tables.iter().map(read_memory_bytes).max().unwrap_or(0)
    }
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    /// A table with keys from `first` to `last`.
    fn table(number: u32, first: u32, last: u32) -> TableMeta {
        TableMeta {
            number,
            level: 0,
            file_bytes: 16 << 20,
            entry_count: 800_000,
            first_key: first.to_be_bytes().to_vec(),
            last_key: last.to_be_bytes().to_vec(),
            min_seq: u64::from(number),
            max_seq: u64::from(number),
            checksum: 0,
        }
    }

    /// Adds the tables of `count` memtables, and merges them as a sorter does. Returns the largest
    /// number of runs in one merge, and how often a table was merged on average.
    fn simulate_sort(
        count: u32,
        make_table: impl Fn(u32) -> TableMeta,
        bytes_max: u64,
    ) -> (usize, f64) {
        let mut planner = MergePlanner { runs: Vec::new(), read_memory_bytes_max: bytes_max };
        let mut fan_in_max = 0;
        let mut merged_table_count = 0;
        let mut merge = |planner: &mut MergePlanner, runs_before: usize, inputs: SortedRun| {
            fan_in_max = fan_in_max.max(runs_before - planner.runs.len());
            merged_table_count += inputs.tables.len();
            planner.add(inputs.tables, inputs.merge_count + 1);
        };
        for number in 0..count {
            planner.add(vec![make_table(number)], 0);
            let mut runs_before = planner.runs.len();
            while let Some(inputs) = planner.next_merge() {
                merge(&mut planner, runs_before, inputs);
                runs_before = planner.runs.len();
            }
        }
        let mut runs_before = planner.runs.len();
        while let Some(inputs) = planner.next_final_merge() {
            merge(&mut planner, runs_before, inputs);
            runs_before = planner.runs.len();
        }
        assert_eq!(planner.runs.len(), 1);
        assert_eq!(planner.runs[0].tables.len(), count as usize);
        (fan_in_max, merged_table_count as f64 / f64::from(count))
    }

    #[test]
    fn unordered_memtables_are_merged_three_times_at_most_and_64_at_once() {
        let unordered = |number| table(number, 0, u32::MAX);
        assert_eq!(simulate_sort(1, unordered, u64::MAX), (0, 0.0));
        assert_eq!(simulate_sort(63, unordered, u64::MAX), (63, 1.0));
        let (fan_in_max, merges) = simulate_sort(10_000, unordered, u64::MAX);
        assert!(
            fan_in_max <= RUNS_MAX + 1 && merges <= 3.0,
            "{fan_in_max} runs at once, {merges} merges"
        );
    }

    #[test]
    fn runs_are_merged_earlier_if_memory_is_short() {
        let unordered = |number| table(number, 0, u32::MAX);
        let table_read_memory_bytes = read_memory_bytes(&unordered(0));
        let (fan_in_max, merges) = simulate_sort(1000, unordered, 10 * table_read_memory_bytes);
        assert!(fan_in_max <= 12 && merges <= 4.0, "{fan_in_max} runs at once, {merges} merges");
    }

    #[test]
    fn memtables_of_growing_keys_are_not_merged() {
        assert_eq!(
            simulate_sort(10_000, |number| table(number, 10 * number, 10 * number + 9), 0),
            (0, 0.0)
        );
        // If neighbours overlap, as with several writers, two runs are merged once.
        let fan_in_and_merges =
            simulate_sort(10_000, |number| table(number, 10 * number, 10 * number + 12), u64::MAX);
        assert_eq!(fan_in_and_merges, (2, 1.0));
    }
}
