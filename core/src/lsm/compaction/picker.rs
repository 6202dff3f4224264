//! Selects the next compaction. The rules, in the order in which they are tried on a level:
//!
//! Level 0, when it has `level0_trigger_tables` tables or more:
//! 1. Tables that overlap nothing on levels 0 and 1 are moved down, unless they are small.
//! 2. The oldest tables are merged with what they overlap on level 1. Their number and the memory
//!    for reading them are limited, so later tables wait for the next job.
//! 3. If they would bring few bytes compared with those that the merge rewrites on level 1, the
//!    newest tables are merged with each other instead and stay on level 0, unless there are so many
//!    that writers are slowed. This is the case if few records arrive between two flushes.
//!
//! A deeper level, when it is larger than its limit:
//! 1. Tables that overlap nothing on the next level are moved down.
//! 2. The table that overlaps the fewest bytes there, relative to its size, is merged with them. Its
//!    neighbours are included if this does not rewrite more of the next level.
//!
//! A deeper level, if nothing else is due: neighbouring small tables are merged with each other.
//!
//! So an entry is rewritten a logarithmic number of times, also if memtables are flushed early:
//! - A merge of the newest tables adds at least half to the size of its oldest input.
//! - A merge from level 0 to level 1 rewrites up to `rewrite_ratio_max` times the bytes that it brings,
//!   and each entry is brought once.
//! - On deeper levels, `level_ratio` limits the bytes below a table.
//!
//! Deeper levels are sorted and disjoint, so a choice compares a number of keys that is linear in
//! the number of tables.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Range;

use super::{CompactionJob, CompactionOptions, read_memory_bytes};
use crate::lsm::LEVEL_COUNT_MAX;
use crate::lsm::footer::TableMeta;
use crate::sorting::SizeOptimizedSort;

/// The most urgent compaction that can run while the tables in `being_compacted` are compacted by others.
/// `levels` has level 0 from new to old, and the deeper levels in the order of their keys.
pub fn pick_compaction(
    levels: &[Vec<&TableMeta>],
    being_compacted: &BTreeSet<u32>,
    options: &CompactionOptions,
) -> Option<CompactionJob> {
    let picker = CompactionPicker { levels, being_compacted, options };
    let mut scores: Vec<(f64, usize)> =
        (0..LEVEL_COUNT_MAX - 1).filter_map(|level| Some((picker.score(level)?, level))).collect();
    scores.size_optimized_sort_by(|a, b| b.0.total_cmp(&a.0).then(a.1.cmp(&b.1)));
    let picked = scores.iter().find_map(|&(_, level)| match level {
        0 => picker.pick_level0(),
        _ => picker.pick_deeper(level),
    });
    picked.or_else(|| (1..levels.len()).find_map(|level| picker.pick_small_table_merge(level)))
}

/// The tables and the running jobs from which a job is chosen.
struct CompactionPicker<'a> {
    levels: &'a [Vec<&'a TableMeta>],
    being_compacted: &'a BTreeSet<u32>,
    options: &'a CompactionOptions,
}

impl<'a> CompactionPicker<'a> {
    fn level(&self, level: usize) -> &'a [&'a TableMeta] {
        self.levels.get(level).map_or(&[], |tables| tables)
    }

    fn is_busy(&self, table: &TableMeta) -> bool {
        self.being_compacted.contains(&table.number)
    }

    /// The size of a level relative to its limit, without busy tables. `None` if nothing is due.
    fn score(&self, level: usize) -> Option<f64> {
        let options = self.options;
        let idle = self.level(level).iter().filter(|table| !self.is_busy(table));
        if level > 0 {
            let ratio = total_bytes(idle) as f64 / options.level_bytes_max(level) as f64;
            return (ratio > 1.0).then_some(ratio);
        }
        // Very many tables on level 0 are not more urgent than those that stop writers. Otherwise
        // level 1 would grow until level 0 is empty, and each merge would rewrite all of it.
        let count = idle.count().min(options.level0_stop_tables.max(options.level0_trigger_tables));
        let ratio = count as f64 / options.level0_trigger_tables.max(1) as f64;
        (ratio >= 1.0).then_some(ratio)
    }

    fn pick_level0(&self) -> Option<CompactionJob> {
        let tables = self.level(0);
        let is_slowing_writers = tables.len() >= self.options.level0_slow_tables;
        let mut moved = Vec::new();
        for group in overlapping_groups(tables) {
            if let [table] = group[..]
                && (is_slowing_writers || table.file_bytes >= self.options.small_table_bytes)
                && self.can_trivially_move(0, table)
            {
                moved.push(table);
            }
        }
        if !moved.is_empty() {
            return Some(new_job(0, 1, &moved, true));
        }

        // The tables that are skipped are newer, so they can stay on level 0.
        let oldest = self.limit_inputs(tables.iter().rev());
        let mut groups = overlapping_groups(&oldest);
        groups.size_optimized_sort_by_key(|group| group.iter().map(|table| table.min_seq).min());
        let mut is_blocked = false;
        for group in &groups {
            let Some((job, rewritten_bytes)) = self.plan_merge_down(0, group) else {
                is_blocked = true;
                continue;
            };
            let bytes = total_bytes(group.iter());
            let is_cheap = rewritten_bytes <= bytes.saturating_mul(self.options.rewrite_ratio_max);
            // A small table that overlaps nothing would still be small on level 1.
            let stays_small = job.is_trivial_move && bytes < self.options.small_table_bytes;
            if is_slowing_writers || is_cheap && !stays_small {
                return Some(job);
            }
        }
        // If running jobs are the obstacle, it is cheaper to wait for them.
        if is_blocked { None } else { self.pick_newest_level0_merge() }
    }

    /// Merges the newest tables of level 0 with each other, up to the oldest one that is at most
    /// twice as large as all newer ones together. Few tables remain if there is no such table,
    /// because each is then more than twice as large as the newer ones.
    fn pick_newest_level0_merge(&self) -> Option<CompactionJob> {
        let tables = self.limit_inputs(self.level(0).iter());
        let mut count = 0;
        let mut newer_bytes = 0;
        for (newer_count, table) in tables.iter().enumerate() {
            if table.file_bytes <= 2 * newer_bytes {
                count = newer_count + 1;
            }
            newer_bytes += table.file_bytes;
        }
        let inputs = &tables[..count];
        let (first, last) = key_range(inputs)?;
        self.is_range_idle(0, first, last).then(|| new_job(0, 0, inputs, false))
    }

    fn pick_deeper(&self, level: usize) -> Option<CompactionJob> {
        let (upper, lower) = (self.level(level), self.level(level + 1));
        let lower_overlaps = overlapping_ranges(upper, lower);
        let idle = upper.iter().filter(|table| !self.is_busy(table));
        let mut excess_bytes =
            total_bytes(idle).saturating_sub(self.options.level_bytes_max(level));
        let mut moved = Vec::new();
        for (table, lower_overlaps) in upper.iter().zip(&lower_overlaps) {
            if excess_bytes > 0
                && lower_overlaps.is_empty()
                && self.can_trivially_move(level, table)
            {
                excess_bytes = excess_bytes.saturating_sub(table.file_bytes);
                moved.push(*table);
            }
        }
        if !moved.is_empty() {
            return Some(new_job(level, level + 1, &moved, true));
        }
        let rewritten_bytes = lower_overlaps
            .into_iter()
            .map(|overlap_range| total_bytes(lower[overlap_range].iter()));
        let mut candidates: Vec<(f64, &TableMeta)> = upper
            .iter()
            .zip(rewritten_bytes)
            .filter(|(table, _)| !self.is_busy(table))
            .map(|(table, bytes)| (bytes as f64 / table.file_bytes.max(1) as f64, *table))
            .collect();
        candidates
            .size_optimized_sort_by(|a, b| a.0.total_cmp(&b.0).then(a.1.number.cmp(&b.1.number)));
        candidates.iter().find_map(|(_, table)| Some(self.plan_merge_down(level, &[*table])?.0))
    }

    /// Merges neighbouring small tables of a deeper level that are not small together. So each entry
    /// is rewritten once by this rule.
    fn pick_small_table_merge(&self, level: usize) -> Option<CompactionJob> {
        let small_bytes = self.options.small_table_bytes;
        let ends_run = |table: &&TableMeta| table.file_bytes >= small_bytes || self.is_busy(table);
        self.level(level).split(ends_run).find_map(|run| {
            let mut bytes = 0;
            let last = run.iter().position(|table| {
                bytes += table.file_bytes;
                bytes >= small_bytes
            })?;
            let inputs = &run[..=last];
            // A job of the level above could write a table between them.
            let is_idle =
                self.is_range_idle(level - 1, &inputs[0].first_key, &inputs[last].last_key);
            is_idle.then(|| new_job(level, level, inputs, false))
        })
    }

    /// Merges `group` with the tables that it overlaps on the next level. Also returns the bytes of
    /// those tables. `None` if a running job touches the same keys.
    fn plan_merge_down(
        &self,
        input_level: usize,
        group: &[&'a TableMeta],
    ) -> Option<(CompactionJob, u64)> {
        let (first, last) = key_range(group)?;
        let next_level = self.level(input_level + 1);
        let lower_tables = &next_level[overlapping_range(next_level, first, last)];
        let mut inputs = [group, lower_tables].concat();
        let (first, last) = key_range(&inputs)?;
        if input_level > 0 {
            // Other tables in this range overlap nothing else on the next level. Without them, each of
            // many small tables would rewrite the large one below it.
            let upper = self.level(input_level);
            let is_within = |table: &&TableMeta| {
                !is_less(&table.first_key, first) && !is_less(last, &table.last_key)
            };
            inputs = upper[overlapping_range(upper, first, last)]
                .iter()
                .copied()
                .filter(is_within)
                .collect();
            inputs.extend_from_slice(lower_tables);
        }
        let is_idle = self.is_range_idle(input_level, first, last)
            && self.is_range_idle(input_level + 1, first, last);
        // A single table is moved. Newer tables on level 0 may overlap it.
        let is_trivial_move = inputs.len() == 1;
        is_idle.then(|| {
            (
                new_job(input_level, input_level + 1, &inputs, is_trivial_move),
                total_bytes(lower_tables.iter()),
            )
        })
    }

    /// Whether `table`, which overlaps no other table of its level, can be moved down unchanged.
    fn can_trivially_move(&self, input_level: usize, table: &TableMeta) -> bool {
        let (first, last) = (&table.first_key, &table.last_key);
        !self.is_busy(table)
            && overlapping_range(self.level(input_level + 1), first, last).is_empty()
            && self.is_range_idle(input_level + 1, first, last)
    }

    /// Whether no running job reads or writes keys from `first` to `last` on `level`.
    fn is_range_idle(&self, level: usize, first: &[u8], last: &[u8]) -> bool {
        let tables = self.level(level);
        if level == 0 {
            let touches = |table: &TableMeta| {
                !is_less(&table.last_key, first) && !is_less(last, &table.first_key)
            };
            return !tables.iter().any(|table| self.is_busy(table) && touches(table));
        }
        let overlapping = overlapping_range(tables, first, last);
        if overlapping.is_empty() && overlapping.start > 0 {
            // If both neighbours are being merged with each other, the output covers these keys.
            let neighbours = tables.get(overlapping.start - 1..=overlapping.start);
            return neighbours.is_none_or(|both| both.iter().any(|table| !self.is_busy(table)));
        }
        !tables[overlapping].iter().any(|table| self.is_busy(table))
    }

    /// The first of `tables` that one merge may read, at least one.
    fn limit_inputs(&self, tables: impl Iterator<Item = &'a &'a TableMeta>) -> Vec<&'a TableMeta> {
        let mut bytes = 0;
        let mut chosen = Vec::new();
        for table in tables.take(self.options.level0_inputs_max.max(2)) {
            bytes += read_memory_bytes(table);
            if !chosen.is_empty() && bytes > self.options.level0_inputs_memory_bytes_max {
                break;
            }
            chosen.push(*table);
        }
        chosen
    }
}

fn new_job(
    input_level: usize,
    output_level: usize,
    inputs: &[&TableMeta],
    is_trivial_move: bool,
) -> CompactionJob {
    let mut inputs: Vec<u32> = inputs.iter().map(|table| table.number).collect();
    inputs.sort_unstable();
    CompactionJob {
        input_level: input_level as u8,
        output_level: output_level as u8,
        inputs,
        is_trivial_move,
    }
}

fn total_bytes<'t, 'm: 't>(tables: impl Iterator<Item = &'t &'m TableMeta>) -> u64 {
    tables.map(|table| table.file_bytes).sum()
}

/// The smallest and the greatest key.
fn key_range<'a>(tables: &[&'a TableMeta]) -> Option<(&'a [u8], &'a [u8])> {
    let first = tables.iter().map(|table| &table.first_key[..]).min_by(|a, b| compare(a, b))?;
    let last = tables.iter().map(|table| &table.last_key[..]).max_by(|a, b| compare(a, b))?;
    Some((first, last))
}

/// The tables of a sorted, disjoint level that overlap the keys from `first` to `last`. If there are
/// none, the range starts at the next table.
fn overlapping_range(tables: &[&TableMeta], first: &[u8], last: &[u8]) -> Range<usize> {
    let start = tables.partition_point(|table| is_less(&table.last_key, first));
    let end = tables.partition_point(|table| !is_less(last, &table.first_key));
    start..end
}

/// For each table of `upper`, the tables of `lower` that it overlaps. Both levels are sorted and
/// disjoint, so one pass over both is enough.
fn overlapping_ranges(upper: &[&TableMeta], lower: &[&TableMeta]) -> Vec<Range<usize>> {
    let (mut start, mut end) = (0, 0);
    let mut ranges = Vec::with_capacity(upper.len());
    for table in upper {
        while start < lower.len() && is_less(&lower[start].last_key, &table.first_key) {
            start += 1;
        }
        end = end.max(start);
        while end < lower.len() && !is_less(&table.last_key, &lower[end].first_key) {
            end += 1;
        }
        ranges.push(start..end);
    }
    ranges
}

/// Groups tables that are connected by overlaps. The groups are disjoint.
fn overlapping_groups<'a>(tables: &[&'a TableMeta]) -> Vec<Vec<&'a TableMeta>> {
    let mut sorted = tables.to_vec();
    sorted.size_optimized_sort_by(|a, b| compare(&a.first_key, &b.first_key));
    let mut groups: Vec<(Vec<&TableMeta>, &[u8])> = Vec::new();
    for table in sorted {
        match groups.last_mut() {
            Some((group, last_key)) if !is_less(last_key, &table.first_key) => {
                if is_less(last_key, &table.last_key) {
                    *last_key = &table.last_key;
                }
                group.push(table);
            }
            _ => groups.push((vec![table], &table.last_key)),
        }
    }
    groups.into_iter().map(|(group, _)| group).collect()
}

fn is_less(a: &[u8], b: &[u8]) -> bool {
    compare(a, b).is_lt()
}

/// Compares two keys. All comparisons of a choice go through this function, so that tests can count
/// them.
fn compare(a: &[u8], b: &[u8]) -> Ordering {
    #[cfg(test)]
    COMPARISONS.with(|count| count.set(count.get() + 1));
    a.cmp(b)
}

#[cfg(test)]
thread_local! {
    static COMPARISONS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// The number of keys that choices on this thread have compared.
#[cfg(test)]
pub(in crate::lsm) fn key_comparison_count() -> u64 {
    COMPARISONS.with(std::cell::Cell::get)
}
