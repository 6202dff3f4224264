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
use super::compaction::{CompactionOptions, merged, reading_bytes};
use super::files::TableFiles;
use super::flush::write_tables;
use super::footer::TableMeta;
use super::merge::Entries;
use super::reader::{Keep, Table};
use super::writer::TableOptions;
use crate::error::Result;
use crate::host::cancel::CancelFlag;

/// The number of runs that are merged at once. Each needs the index of one table in memory, which has
/// up to 200 KB with short keys.
const RUNS_MAX: usize = 64;

/// Writes sorted tables from unsorted memtables.
#[derive(Debug)]
pub struct Sorter {
    files: Arc<TableFiles>,
    cache: Arc<BlockCache>,
    options: TableOptions,
    runs: Runs,
}

impl Sorter {
    /// A sorter without entries. Its merges use up to `read_memory_bytes_max` of memory for their inputs,
    /// or what two runs need.
    pub fn new(
        files: Arc<TableFiles>,
        cache: Arc<BlockCache>,
        options: TableOptions,
        reading_bytes_max: u64,
    ) -> Self {
        Sorter { files, cache, options, runs: Runs { runs: Vec::new(), reading_bytes_max } }
    }

    /// Writes the entries of a memtable. Merges nothing, so that the caller can free the memtable
    /// before it calls [`Sorter::merge`].
    pub fn add(
        &mut self,
        entries: impl Entries,
        take_number: &mut dyn FnMut() -> u32,
    ) -> Result<()> {
        let cancel = CancelFlag::default();
        let tables = write_tables(&self.files, take_number, 0, entries, &self.options, &cancel)?;
        self.runs.add(tables, 0);
        Ok(())
    }

    /// Merges runs while there are too many of them.
    pub fn merge(&mut self, take_number: &mut dyn FnMut() -> u32) -> Result<()> {
        while let Some(due) = self.runs.take_due() {
            self.merge_runs(due, take_number)?;
        }
        Ok(())
    }

    /// Merges all runs into one. Returns its tables, on a level that has space for them.
    pub fn finish(
        mut self,
        compaction: &CompactionOptions,
        take_number: &mut dyn FnMut() -> u32,
    ) -> Result<Vec<TableMeta>> {
        while let Some(rest) = self.runs.take_rest() {
            self.merge_runs(rest, take_number)?;
        }
        let mut tables: Vec<TableMeta> =
            self.runs.runs.into_iter().flat_map(|run| run.tables).collect();
        let level = compaction.level_for(tables.iter().map(|table| table.file_bytes).sum());
        tables.iter_mut().for_each(|table| table.level = level);
        Ok(tables)
    }

    fn merge_runs(&mut self, inputs: Run, take_number: &mut dyn FnMut() -> u32) -> Result<()> {
        let Run { tables, merges } = inputs;
        let open = |meta: TableMeta| Table::new(&self.files, &self.cache, meta);
        let inputs: Vec<Arc<Table>> = tables.into_iter().map(open).collect();
        let cancel = CancelFlag::default();
        let entries = merged(&inputs, Keep::Nothing)?;
        let outputs = write_tables(&self.files, take_number, 0, entries, &self.options, &cancel)?;
        self.runs.add(outputs, merges + 1);
        Ok(())
    }
}

/// Tables that were merged equally often.
#[derive(Debug)]
struct Run {
    tables: Vec<TableMeta>,
    /// How often their entries were rewritten, at most.
    merges: u32,
}

/// The runs of a sorter. It decides what is merged.
#[derive(Debug)]
struct Runs {
    runs: Vec<Run>,
    reading_bytes_max: u64,
}

impl Runs {
    /// Adds sorted, disjoint tables. They continue a run that ends before them, or begin a new one.
    fn add(&mut self, tables: Vec<TableMeta>, merges: u32) {
        let Some(first_key) = tables.first().map(|table| table.first_key.clone()) else { return };
        let ends_before =
            |run: &&mut Run| run.tables.last().is_some_and(|last| last.last_key < first_key);
        match self.runs.iter_mut().find(ends_before) {
            Some(run) => {
                run.merges = run.merges.max(merges);
                run.tables.extend(tables);
            }
            None => self.runs.push(Run { tables, merges }),
        }
    }

    /// Takes runs that must be merged before more are added. Returns their tables together.
    fn take_due(&mut self) -> Option<Run> {
        let kinds: BTreeSet<u32> = self.runs.iter().map(|run| run.merges).collect();
        let due = kinds.into_iter().find(|merges| {
            let equal = self.runs.iter().filter(|run| run.merges == *merges);
            let bytes: u64 = equal.clone().map(Run::reading_bytes).sum();
            let count = equal.count();
            count >= RUNS_MAX || count > 1 && bytes > self.reading_bytes_max
        })?;
        Some(self.take(due))
    }

    /// After the last memtable: takes the next runs to be merged until one is left. Begins with those
    /// that were merged least often, because they are the smallest.
    fn take_rest(&mut self) -> Option<Run> {
        while self.runs.len() > 1 {
            let merges = self.runs.iter().map(|run| run.merges).min()?;
            if self.runs.iter().filter(|run| run.merges == merges).count() > 1 {
                return Some(self.take(merges));
            }
            // A single run is merged together with those that were merged once more.
            let least = self.runs.iter_mut().filter(|run| run.merges == merges);
            least.for_each(|run| run.merges += 1);
        }
        None
    }

    /// Removes all runs that were merged this often, and returns their tables together.
    fn take(&mut self, merges: u32) -> Run {
        let runs = std::mem::take(&mut self.runs);
        let (taken, kept): (Vec<Run>, _) = runs.into_iter().partition(|run| run.merges == merges);
        self.runs = kept;
        Run { tables: taken.into_iter().flat_map(|run| run.tables).collect(), merges }
    }
}

impl Run {
    /// The memory for reading the run in a merge, which has one of its tables open at a time.
    fn reading_bytes(&self) -> u64 {
        self.tables.iter().map(reading_bytes).max().unwrap_or(0)
    }
}

#[cfg(test)]
#[cfg(not(explored))]
mod tests {
    use super::*;

    /// A table with keys from `first` to `last`.
    fn table(number: u32, first: u32, last: u32) -> TableMeta {
        TableMeta {
            number,
            level: 0,
            file_bytes: 16 << 20,
            entries: 800_000,
            first_key: first.to_be_bytes().to_vec(),
            last_key: last.to_be_bytes().to_vec(),
            min_seq: u64::from(number),
            max_seq: u64::from(number),
            checksum: 0,
        }
    }

    /// Adds the tables of `count` memtables, and merges them as a sorter does. Returns the largest
    /// number of runs in one merge, and how often a table was merged on average.
    fn sort(count: u32, table_of: impl Fn(u32) -> TableMeta, bytes_max: u64) -> (usize, f64) {
        let mut runs = Runs { runs: Vec::new(), reading_bytes_max: bytes_max };
        let mut most = 0;
        let mut merged = 0;
        let mut merge = |runs: &mut Runs, before: usize, due: Run| {
            most = most.max(before - runs.runs.len());
            merged += due.tables.len();
            runs.add(due.tables, due.merges + 1);
        };
        for number in 0..count {
            runs.add(vec![table_of(number)], 0);
            let mut before = runs.runs.len();
            while let Some(due) = runs.take_due() {
                merge(&mut runs, before, due);
                before = runs.runs.len();
            }
        }
        let mut before = runs.runs.len();
        while let Some(due) = runs.take_rest() {
            merge(&mut runs, before, due);
            before = runs.runs.len();
        }
        assert_eq!(runs.runs.len(), 1);
        assert_eq!(runs.runs[0].tables.len(), count as usize);
        (most, merged as f64 / f64::from(count))
    }

    #[test]
    fn unordered_memtables_are_merged_three_times_at_most_and_64_at_once() {
        let unordered = |number| table(number, 0, u32::MAX);
        assert_eq!(sort(1, unordered, u64::MAX), (0, 0.0));
        assert_eq!(sort(63, unordered, u64::MAX), (63, 1.0));
        let (most, merges) = sort(10_000, unordered, u64::MAX);
        assert!(most <= RUNS_MAX + 1 && merges <= 3.0, "{most} runs at once, {merges} merges");
    }

    #[test]
    fn runs_are_merged_earlier_if_memory_is_short() {
        let unordered = |number| table(number, 0, u32::MAX);
        let reading_bytes = reading_bytes(&unordered(0));
        let (most, merges) = sort(1000, unordered, 10 * reading_bytes);
        assert!(most <= 12 && merges <= 4.0, "{most} runs at once, {merges} merges");
    }

    #[test]
    fn memtables_of_growing_keys_are_not_merged() {
        assert_eq!(sort(10_000, |number| table(number, 10 * number, 10 * number + 9), 0), (0, 0.0));
        // If neighbours overlap, as with several writers, two runs are merged once.
        let sorted = sort(10_000, |number| table(number, 10 * number, 10 * number + 12), u64::MAX);
        assert_eq!(sorted, (2, 1.0));
    }
}
