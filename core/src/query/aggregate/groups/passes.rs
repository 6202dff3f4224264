//! Keeps the groups within their memory, by computing them in several passes over the records (`partition_range.rs`).
//!
//! The first pass for a range of group partitions computes all functions. Further passes for the same groups only
//! count the distinct values in further ranges of value partitions. Each distinct value is stored as a
//! *pair*: the id of its group, and its encoding.

use super::Aggregator;
use super::partitions::{
    GroupPartitions, group_partition, group_position, pair_group_id, too_many_groups_error,
};
use super::top_groups::ResultRow;
use crate::error::{Error, Result};
use crate::host::supervision;
use crate::limits::AGGREGATE_RESULT_BYTES_MAX;
use crate::query::aggregate::partition_range::PartitionRange;
use crate::query::byte_set::ByteStringSet;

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
        if let Some(next) = partitions.distinct_partition_range.next() {
            partitions.distinct_partition_range = next;
            partitions.is_distinct_only = true;
            return Ok(true);
        }
        self.finish_group_range()?;
        let partitions = self.partitions.get_mut();
        let Some(next) = partitions.group_partition_range.next() else { return Ok(false) };
        partitions.group_partition_range = next;
        partitions.distinct_partition_range =
            partitions.distinct_partition_range.first_of_same_width();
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
        let new_top_groups = || self.top_groups.empty_with_same_cutoff();
        let worker_top_groups =
            workers.fold(tables.len(), new_top_groups, |top_groups, partition| {
                let Some(table) = tables[partition].lock().take() else { return Ok(()) };
                if table.memory_bytes() >= WORKER_BYTES_MIN {
                    // Lets the supervisor of the request stop or delay this work.
                    supervision::check_cancelled_now()?;
                }
                top_groups.add(&table)
            })?;
        for worker_groups in worker_top_groups {
            self.top_groups.merge(worker_groups);
        }
        self.rows_bytes = self.top_groups.rows.iter().map(ResultRow::memory_bytes).sum();
        if self.rows_bytes <= AGGREGATE_RESULT_BYTES_MAX {
            return Ok(());
        }
        let limit_name = "the memory of the returned groups in bytes";
        let error = Error::too_large(limit_name, self.rows_bytes, AGGREGATE_RESULT_BYTES_MAX);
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
        self.distinct_pair_sets.iter_mut().flatten().for_each(|set| *set.get_mut() = None);
        *self.distinct_pairs_bytes.get_mut() = 0;
    }

    /// Drops partitions of the groups or of the pairs, preferably of those that need more memory.
    #[cold]
    fn evict_partitions(&mut self) -> Result<()> {
        let pairs_bytes = *self.distinct_pairs_bytes.get_mut();
        let evicted_count = if pairs_bytes > 0 {
            self.group_partition_range.partitions_per_pass / EVICTION_DIVISOR
        } else {
            1
        };
        let group_range =
            self.group_partition_range.shrink(evicted_count, self.distinct_partition_range);
        let value_range = self
            .distinct_partition_range
            .shrink(1, self.group_partition_range)
            .filter(|_| pairs_bytes > 0);
        match (group_range, value_range) {
            (Some(group_range), None) => self.retain_groups(group_range),
            (Some(group_range), _) if *self.tables_bytes.get_mut() > pairs_bytes => {
                self.retain_groups(group_range);
            }
            (_, Some(value_range)) => self.retain_values(value_range),
            (None, None) => return Err(too_many_groups_error()),
        }
        Ok(())
    }

    fn retain_groups(&mut self, range: PartitionRange) {
        let dropped_partitions =
            range.partitions().end..self.group_partition_range.partitions().end;
        self.group_partition_range = range;
        let tables =
            self.tables[dropped_partitions].iter_mut().filter_map(|table| table.get_mut().take());
        let freed_bytes: u64 = tables.map(|table| table.memory_bytes()).sum();
        *self.tables_bytes.get_mut() -= freed_bytes;
        if freed_bytes == 0 {
            return;
        }
        *self.distinct_pairs_bytes.get_mut() = 0;
        for set in
            self.distinct_pair_sets.iter_mut().flatten().filter_map(|set| set.get_mut().as_mut())
        {
            let mut retained = ByteStringSet::default();
            for pair in set
                .strings
                .iter()
                .filter(|pair| range.contains(group_partition(pair_group_id(pair))))
            {
                retained.insert(pair);
            }
            *self.distinct_pairs_bytes.get_mut() += retained.memory_bytes();
            *set = retained;
        }
    }

    /// A later pass counts the dropped values again, so they are subtracted from their groups.
    fn retain_values(&mut self, range: PartitionRange) {
        let dropped_partitions =
            range.partitions().end..self.distinct_partition_range.partitions().end;
        self.distinct_partition_range = range;
        for (measure_index, sets) in
            self.distinct_pair_sets.iter_mut().enumerate().filter(|(_, it)| !it.is_empty())
        {
            for set in
                sets[dropped_partitions.clone()].iter_mut().filter_map(|set| set.get_mut().take())
            {
                *self.distinct_pairs_bytes.get_mut() -= set.memory_bytes();
                for id in set.strings.iter().map(pair_group_id) {
                    let table = self.tables[group_partition(id)].get_mut().as_mut();
                    let table = table.expect("pairs are dropped with their group");
                    table.accumulators[measure_index].distinct_counts()[group_position(id)] -= 1;
                }
            }
        }
    }
}
