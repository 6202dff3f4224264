//! Keeps the groups within their memory, by computing them in several passes over the records (`partition_range.rs`).
//!
//! The first pass for a range of group partitions computes all functions. Further passes for the same groups only
//! count the distinct values in further ranges of value partitions.

use super::Aggregator;
use super::partitions::{
    GroupPartitions, group_of, group_partition, group_position, too_many_groups_error,
};
use super::top_groups::ResultRow;
use crate::error::{Error, Result};
use crate::host::supervision;
use crate::limits::AGGREGATE_RESULT_BYTES_MAX;
use crate::query::aggregate::partition_range::PartitionRange;
use crate::query::byte_set::ByteSet;

/// Computing the results of groups with this much memory is worth a thread.
const WORKER_BYTES_MIN: u64 = 512 << 10;
/// Evicting groups rebuilds all sets of pairs. To make this rare, a quarter of the partitions is evicted at once.
const EVICTION_DIVISOR: usize = 4;

impl Aggregator<'_> {
    /// Ends a pass over the records. Returns true if the caller must add the same records again, because not
    /// everything fitted into memory. Returns `too_large` if the result is too large.
    pub fn next_pass(&mut self) -> Result<bool> {
        let partitions = self.partitions.get_mut();
        partitions.finish_value_range();
        if let Some(next) = partitions.value_range.next() {
            partitions.value_range = next;
            partitions.is_distinct_only = true;
            return Ok(true);
        }
        self.finish_group_range()?;
        let partitions = self.partitions.get_mut();
        let Some(next) = partitions.group_range.next() else { return Ok(false) };
        partitions.group_range = next;
        partitions.value_range = partitions.value_range.first();
        partitions.is_distinct_only = false;
        Ok(true)
    }

    /// Turns the groups in memory into rows, and keeps the rows that can be within the limit.
    pub(super) fn finish_group_range(&mut self) -> Result<()> {
        let partitions = self.partitions.get_mut();
        partitions.finish_value_range();
        let bytes = std::mem::take(partitions.tables_bytes.get_mut());
        let workers = self.workers.at_most((bytes / WORKER_BYTES_MIN) as usize);
        let tables = &partitions.tables;
        let start = || self.ranking.fork();
        let rankings = workers.fold(tables.len(), start, |ranking, partition| {
            let Some(table) = tables[partition].lock().take() else { return Ok(()) };
            if table.bytes() >= WORKER_BYTES_MIN {
                supervision::check_now()?;
            }
            ranking.add(&table)
        })?;
        for ranking in rankings {
            self.ranking.merge(ranking);
        }
        self.rows_bytes = self.ranking.rows.iter().map(ResultRow::bytes).sum();
        if self.rows_bytes <= AGGREGATE_RESULT_BYTES_MAX {
            return Ok(());
        }
        let what = "the memory of the returned groups in bytes";
        let error = Error::too_large(what, self.rows_bytes, AGGREGATE_RESULT_BYTES_MAX);
        Err(error.note("use a limit, a filter, or longer periods"))
    }

    /// If the memory is full, leaves some of the groups or of the distinct values to a later pass.
    pub(super) fn enforce_memory_limit(&self) -> Result<()> {
        if self.partitions.read().bytes() <= self.bytes_max {
            return Ok(());
        }
        let mut partitions = self.partitions.write();
        while partitions.bytes() > self.bytes_max {
            partitions.evict_partitions()?;
        }
        Ok(())
    }
}

impl GroupPartitions {
    /// Keeps only the numbers of the distinct values.
    fn finish_value_range(&mut self) {
        self.pairs.iter_mut().flatten().for_each(|set| *set.get_mut() = None);
        *self.pairs_bytes.get_mut() = 0;
    }

    /// Drops partitions of the groups or of the pairs, preferably of those that need more memory.
    #[cold]
    fn evict_partitions(&mut self) -> Result<()> {
        let pairs_bytes = *self.pairs_bytes.get_mut();
        let count = if pairs_bytes > 0 { self.group_range.width / EVICTION_DIVISOR } else { 1 };
        let groups = self.group_range.shrink(count, self.value_range);
        let values = self.value_range.shrink(1, self.group_range).filter(|_| pairs_bytes > 0);
        match (groups, values) {
            (Some(groups), None) => self.retain_groups(groups),
            (Some(groups), _) if *self.tables_bytes.get_mut() > pairs_bytes => {
                self.retain_groups(groups);
            }
            (_, Some(values)) => self.retain_values(values),
            (None, None) => return Err(too_many_groups_error()),
        }
        Ok(())
    }

    fn retain_groups(&mut self, range: PartitionRange) {
        let dropped = range.partitions().end..self.group_range.partitions().end;
        self.group_range = range;
        let tables = self.tables[dropped].iter_mut().filter_map(|table| table.get_mut().take());
        let freed: u64 = tables.map(|table| table.bytes()).sum();
        *self.tables_bytes.get_mut() -= freed;
        if freed == 0 {
            return;
        }
        *self.pairs_bytes.get_mut() = 0;
        for set in self.pairs.iter_mut().flatten().filter_map(|set| set.get_mut().as_mut()) {
            let mut retained = ByteSet::default();
            for pair in
                set.list.iter().filter(|pair| range.contains(group_partition(group_of(pair))))
            {
                retained.insert(pair);
            }
            *self.pairs_bytes.get_mut() += retained.bytes();
            *set = retained;
        }
    }

    /// A later pass counts the dropped values again, so they are subtracted from their groups.
    fn retain_values(&mut self, range: PartitionRange) {
        let dropped = range.partitions().end..self.value_range.partitions().end;
        self.value_range = range;
        for (measure_index, sets) in
            self.pairs.iter_mut().enumerate().filter(|(_, it)| !it.is_empty())
        {
            for set in sets[dropped.clone()].iter_mut().filter_map(|set| set.get_mut().take()) {
                *self.pairs_bytes.get_mut() -= set.bytes();
                for id in set.list.iter().map(group_of) {
                    let table = self.tables[group_partition(id)].get_mut().as_mut();
                    let table = table.expect("pairs are dropped with their group");
                    table.accumulators[measure_index].distinct_counts()[group_position(id)] -= 1;
                }
            }
        }
    }
}
