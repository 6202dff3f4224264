//! Compaction: merges tables, so that lookups search few of them. [`pick_compaction`] selects the next job with a
//! pure function of the tables and of the running jobs, so it can be tested without files. The caller
//! executes the job with [`run_compaction`].
//!
//! Flushes write to level 0, whose tables may overlap. A flush to level 1 could conflict with a
//! compaction that writes there. Each deeper level is sorted, disjoint, and
//! `level_ratio` times as large as the one above (levelled compaction after O'Neil et al., "The
//! Log-Structured Merge-Tree", 1996). Tables that overlap nothing on the next level are moved
//! without being rewritten, so keys that arrive in order are written once.
//!
//! Two rules keep revisions in order, even with concurrent jobs:
//! - A table of level 0 is moved down together with all older tables that it overlaps, directly or
//!   through others. So an entry never moves below an older entry of the same key.
//! - The inputs of a job cover one contiguous key range, which its outputs will cover too. A job is
//!   selected only if no other job on its levels touches this range. So two jobs never write
//!   overlapping tables.

mod picker;

use crate::host::cancel::Cancellation;
use crate::sorting::SizeOptimizedSort;
use std::sync::Arc;
use std::time::Duration;

#[cfg(test)]
pub(super) use picker::key_comparison_count;
pub use picker::pick_compaction;

use super::LEVEL_COUNT_MAX;
use super::cursor::{MergeInput, RunCursor, ScanDirection};
use super::files::TableFiles;
use super::flush::write_tables;
use super::footer::TableMeta;
use super::merge::MergingIterator;
use super::reader::{Table, TableReadMode};
use super::writer::TableOptions;
use crate::error::Result;
use crate::limits::{THROTTLE_DELAY_MS_MAX, THROTTLED_BYTES_PER_S};

/// The default length of a data block, for estimates.
const BLOCK_BYTES: u64 = 4096;
/// Bytes that the index of a table needs for each data block, without the separator.
const INDEX_ENTRY_BYTES: u64 = 24;

/// Thresholds for compaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionOptions {
    /// Number of level-0 tables that starts a compaction. Every lookup searches all of them.
    pub level0_trigger_tables: usize,
    /// Size of a level relative to the one above. A larger ratio means fewer levels but more
    /// expensive merges.
    pub level_ratio: u64,
    /// Size of level 1.
    pub level1_bytes: u64,
    /// Number of level-0 tables from which writes are slowed.
    pub level0_slow_tables: usize,
    /// Number of level-0 tables from which writes are blocked.
    pub level0_stop_tables: usize,
    /// Smaller tables are merged with their neighbours, because each table costs a file and an entry
    /// in the manifest. The table of a full memtable is larger, so bulk loads are not rewritten.
    pub small_table_bytes: u64,
    /// A merge from level 0 may rewrite this many times the bytes that it brings to level 1. With full
    /// memtables it rewrites about three times as many.
    pub rewrite_ratio_max: u64,
    /// Largest number of level-0 tables in one merge. It limits how long the merge takes.
    pub level0_inputs_max: usize,
    /// Memory for reading the level-0 tables of one merge. A single table may need more.
    pub level0_inputs_memory_bytes_max: u64,
}

impl Default for CompactionOptions {
    fn default() -> Self {
        CompactionOptions::for_tables(TableOptions::default().table_bytes_max)
    }
}

impl CompactionOptions {
    /// Thresholds for tables of up to `table_bytes_max`.
    pub fn for_tables(table_bytes_max: u64) -> Self {
        CompactionOptions {
            level0_trigger_tables: 4,
            level_ratio: 8,
            level1_bytes: table_bytes_max * 4,
            level0_slow_tables: 12,
            level0_stop_tables: 24,
            small_table_bytes: table_bytes_max / 64,
            rewrite_ratio_max: 16,
            level0_inputs_max: 16,
            level0_inputs_memory_bytes_max: table_bytes_max / 4,
        }
    }

    /// Whether writes are slowed or stopped at this number of level-0 tables.
    pub fn write_stall(&self, level0_tables: usize) -> WriteStall {
        match level0_tables {
            count if count >= self.level0_stop_tables => WriteStall::Stop,
            count if count >= self.level0_slow_tables => WriteStall::Slow,
            _ => WriteStall::None,
        }
    }

    /// The delay of a write of `bytes`. It is zero below `level0_slow_tables` and increases with
    /// each further table.
    pub fn write_delay(&self, level0_tables: usize, bytes: u64) -> Duration {
        let excess_tables = (level0_tables + 1).saturating_sub(self.level0_slow_tables) as u64;
        let delay_us =
            bytes.saturating_mul(excess_tables).saturating_mul(1_000_000) / THROTTLED_BYTES_PER_S;
        Duration::from_micros(delay_us.min(THROTTLE_DELAY_MS_MAX * 1000))
    }

    fn level_bytes_max(&self, level: usize) -> u64 {
        let exponent = level.saturating_sub(1) as u32;
        self.level1_bytes.saturating_mul(self.level_ratio.saturating_pow(exponent)).max(1)
    }

    /// The first level after level 0 that has space for `bytes`. The last level has no limit.
    pub(super) fn first_level_fitting(&self, bytes: u64) -> u8 {
        let last = LEVEL_COUNT_MAX - 1;
        let level = (1..last).find(|level| bytes <= self.level_bytes_max(*level));
        level.unwrap_or(last) as u8
    }
}

/// The effect on writes when compaction is late.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WriteStall {
    /// No effect.
    None,
    /// Writes are slowed.
    Slow,
    /// Writes are blocked until compaction has caught up.
    Stop,
}

/// One compaction. It replaces the inputs by tables on `output_level`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompactionJob {
    /// The level of the inputs, or the upper one of two levels.
    pub input_level: u8,
    /// The level below it, or the same level if small tables are merged with each other.
    pub output_level: u8,
    /// Numbers of the input tables on both levels, in ascending order.
    pub inputs: Vec<u32>,
    /// All inputs are on `input_level` and only change their level. No file is read or written.
    pub is_trivial_move: bool,
}

impl CompactionJob {
    /// Whether table `number` is an input.
    pub fn has_input(&self, number: u32) -> bool {
        self.inputs.binary_search(&number).is_ok()
    }
}

/// The approximate memory for reading `table` in a merge: its index and one data block.
pub(super) fn read_memory_bytes(table: &TableMeta) -> u64 {
    let key_bytes = table.first_key.len().max(table.last_key.len()) as u64;
    let index_bytes = table.file_bytes / BLOCK_BYTES * (INDEX_ENTRY_BYTES + key_bytes);
    index_bytes.min(table.file_bytes) + BLOCK_BYTES
}

/// Merges `inputs`, the tables of `job`, into new tables on its lower level. The outputs are durable
/// when this function returns. It returns `unavailable` soon after `cancel` is set.
pub fn run_compaction(
    job: &CompactionJob,
    inputs: &[Arc<Table>],
    files: &TableFiles,
    allocate_number: &mut dyn FnMut() -> u32,
    options: &TableOptions,
    cancel: &dyn Cancellation,
) -> Result<Vec<TableMeta>> {
    let mut options = options.clone();
    if job.input_level == job.output_level {
        // Small tables become one table, whatever their sum is. Several outputs could have the size
        // of the inputs, and would be selected again. On level 0 they could also be in the wrong
        // order.
        options.table_bytes_max = u64::MAX;
    }
    let entries = merge_tables(inputs, TableReadMode::NoFillCache)?;
    write_tables(files, allocate_number, job.output_level, entries, &options, cancel)
}

/// All entries of `inputs` in order. Memory is limited to the index and one block per run of disjoint
/// tables.
pub(super) fn merge_tables(inputs: &[Arc<Table>], mode: TableReadMode) -> Result<MergingIterator> {
    let direction = ScanDirection::Forward;
    let sources = disjoint_runs(inputs)
        .into_iter()
        .map(|run| Ok(MergeInput::Tables(RunCursor::new(Arc::new(run), None, direction, mode)?)))
        .collect::<Result<Vec<_>>>()?;
    Ok(MergingIterator::new(sources, direction))
}

/// Divides the tables into as few runs as possible. Each run is sorted and disjoint.
fn disjoint_runs(tables: &[Arc<Table>]) -> Vec<Vec<Arc<Table>>> {
    let mut sorted = tables.to_vec();
    sorted.size_optimized_sort_by(|a, b| a.meta().first_key.cmp(&b.meta().first_key));
    let mut runs: Vec<Vec<Arc<Table>>> = Vec::new();
    for table in sorted {
        let can_extend = |run: &&mut Vec<Arc<Table>>| {
            run.last().is_some_and(|last| last.meta().last_key < table.meta().first_key)
        };
        match runs.iter_mut().find(can_extend) {
            Some(run) => run.push(table),
            None => runs.push(vec![table]),
        }
    }
    runs
}
