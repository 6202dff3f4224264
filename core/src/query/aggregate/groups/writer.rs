//! Adds the records of one worker to the shared groups. It first aggregates them in a small private table, so
//! that it locks the partitions once for many records. `columns.rs` adds rows of columns.
//!
//! A *pass* reads all records for those groups that fit into memory. The `target` of a measure is the field,
//! or the metadata such as `$key`, that it reads.

use super::accumulators::Accumulators;
use super::partitioned_batch::PartitionedBatch;
use super::partitions::{BatchBuffers, DistinctCollector, GroupBatch, GroupSlot};
use super::table::GroupTable;
use super::{
    Aggregator, encode_distinct_elements, encode_period, single_value, unusable_value_error,
};
use crate::error::Result;
use crate::query::aggregate::partition_range::{PartitionRange, partition_of};
use crate::query::aggregate::{AggregateFunction, Aggregation, Measure};
use crate::query::byte_set::ByteStringList;
use crate::query::order;
use crate::query::source::RecordSource;

/// The memory of the records that a worker has not passed on. They stay in the processor's cache.
const PENDING_BYTES_MAX: u64 = 256 << 10;

/// Adds records or rows of columns to groups. After the last one, call [`GroupWriter::flush`].
pub struct GroupWriter<'g> {
    pub(super) aggregator: &'g Aggregator<'g>,
    pending: PendingGroups,
    /// The key of the record that is being added.
    group_key: Vec<u8>,
    /// The keys of the next batch.
    pub(super) batch_keys: PartitionedBatch,
    buffers: BatchBuffers,
    groups_bytes: u64,
    /// The partitions of this pass, unless it is the first one for any groups.
    later_range: Option<PartitionRange>,
}

/// The records that the groups do not have yet.
struct PendingGroups {
    table: GroupTable,
    /// For each function, the values that it has to count if they are new.
    distinct_values: Vec<DistinctValues>,
    values_bytes: u64,
}

/// Encoded values, and the position of the group of each.
#[derive(Default)]
struct DistinctValues {
    encoded: ByteStringList,
    groups: Vec<u32>,
}

impl Aggregator<'_> {
    /// Creates a writer for the current pass. Each worker needs its own.
    pub fn writer(&self) -> GroupWriter<'_> {
        let range = self.partitions.read().group_partition_range;
        GroupWriter {
            later_range: Some(range).filter(|range| range.partitions().start > 0),
            aggregator: self,
            pending: PendingGroups::new(self.aggregation),
            group_key: Vec::new(),
            batch_keys: PartitionedBatch::default(),
            buffers: BatchBuffers::default(),
            groups_bytes: self.bytes(),
        }
    }
}

impl GroupWriter<'_> {
    /// The estimated memory of all groups, when this worker last added to them.
    pub fn groups_bytes(&self) -> u64 {
        self.groups_bytes
    }

    /// Adds `record_count` records with the same values. Returns `too_large` if the groups need too many passes.
    pub fn add(&mut self, source: &impl RecordSource, record_count: u64) -> Result<()> {
        let aggregation = self.aggregator.aggregation;
        let Some(unnest_index) = aggregation.unnest_index else {
            return self.add_to_group(source, record_count, &[]);
        };
        for element in
            encode_distinct_elements(&source.values(&aggregation.group_by[unnest_index])?)
        {
            self.add_to_group(source, record_count, &element)?;
        }
        Ok(())
    }

    /// Passes the collected records on to the groups.
    pub fn flush(&mut self) -> Result<()> {
        if self.pending.table.counts.is_empty() {
            return Ok(());
        }
        let empty = PendingGroups::new(self.aggregator.aggregation);
        let pending = std::mem::replace(&mut self.pending, empty);
        for (group_index, key) in pending.table.keys.strings.iter().enumerate() {
            self.batch_keys.strings.bytes.extend_from_slice(key);
            self.batch_keys.finish_string(group_index, |key| Some(partition_of(key)));
        }
        self.add_batch(&pending)
    }

    /// Adds `batch` to the groups that have `self.keys`, and clears these.
    pub(super) fn add_batch(&mut self, batch: &impl GroupBatch) -> Result<()> {
        let partitions = self.aggregator.partitions.read();
        partitions.add(self.aggregator.aggregation, &self.batch_keys, batch, &mut self.buffers)?;
        drop(partitions);
        self.batch_keys.clear();
        self.aggregator.enforce_memory_limit()?;
        self.groups_bytes = self.aggregator.bytes();
        Ok(())
    }

    /// Adds records to one group. `element` is its encoded value for `$each`. The first pass also reads the values
    /// of the groups of other passes. So the first record with an unusable value gives the error, whenever the memory
    /// fills up.
    fn add_to_group(
        &mut self,
        source: &impl RecordSource,
        record_count: u64,
        element: &[u8],
    ) -> Result<()> {
        self.encode_key(source, element)?;
        if self.later_range.is_some_and(|range| !range.contains(partition_of(&self.group_key))) {
            return Ok(());
        }
        let PendingGroups { table, distinct_values, values_bytes } = &mut self.pending;
        let group_index = table.find_or_insert(&self.group_key);
        table.counts[group_index] += record_count;
        for (measure_index, measure) in self.aggregator.aggregation.measures.iter().enumerate() {
            if measure.function != AggregateFunction::Distinct {
                table.accumulator_bytes += table.accumulators[measure_index].add(
                    group_index,
                    measure,
                    source,
                    record_count,
                )?;
                continue;
            }
            let DistinctValues { encoded, groups } = &mut distinct_values[measure_index];
            for value in
                source.values(&measure.input_field)?.values().iter().filter(|it| !it.is_null())
            {
                order::encode(value, false, &mut encoded.bytes);
                encoded.finish_string_if(|_| true);
                *values_bytes += (encoded.get(groups.len()).len() + 2 * size_of::<u32>()) as u64;
                groups.push(group_index as u32);
            }
        }
        if table.memory_bytes() + *values_bytes > PENDING_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    /// Writes the key of the record's group: the encodings of its values, then its period.
    fn encode_key(&mut self, source: &impl RecordSource, element: &[u8]) -> Result<()> {
        let aggregation = self.aggregator.aggregation;
        let key = &mut self.group_key;
        key.clear();
        for (field_index, target) in aggregation.group_by.iter().enumerate() {
            if aggregation.unnest_index == Some(field_index) {
                key.extend_from_slice(element);
            } else {
                order::encode(&source.values(target)?.into_value(), false, key);
            }
        }
        let Some(time_grouping) = &aggregation.time_grouping else { return Ok(()) };
        let value = single_value(source, &time_grouping.target, "time")?;
        let start = time_grouping.calendar.period_start(&value);
        if start.is_none() && time_grouping.calendar.belongs_to_null_group(&value) {
            encode_period(None, key);
            return Ok(());
        }
        let start = start.ok_or_else(|| {
            let operation = format!("grouping by the time in {}", time_grouping.target.as_str());
            let expected = "timestamps, texts such as 2026-01-31T12:00:00Z, or seconds or milliseconds since 1970";
            unusable_value_error(&operation, expected, &value, source)
        })?;
        encode_period(Some(start), key);
        Ok(())
    }
}

impl PendingGroups {
    fn new(aggregation: &Aggregation) -> Self {
        let distinct_values =
            aggregation.measures.iter().map(|_| DistinctValues::default()).collect();
        PendingGroups { table: GroupTable::new(aggregation), distinct_values, values_bytes: 0 }
    }
}

/// The batch has all keys of the table in their order, and the tag of a key is its position.
impl GroupBatch for PendingGroups {
    fn record_count(&self, tag: usize) -> u64 {
        self.table.counts[tag]
    }

    fn add_to(
        &self,
        measure_index: usize,
        measure: &Measure,
        accumulators: &mut Accumulators,
        slots: &[GroupSlot],
    ) -> Result<u64> {
        let pending = &self.table.accumulators[measure_index];
        Ok(slots
            .iter()
            .map(|it| accumulators.merge(it.group_position(), measure, pending, it.tag()))
            .sum())
    }

    fn add_distinct_values(
        &self,
        measure_index: usize,
        _: &PartitionedBatch,
        collector: &mut DistinctCollector<'_>,
    ) -> Result<()> {
        let DistinctValues { encoded, groups } = &self.distinct_values[measure_index];
        for (value, group_index) in encoded.iter().zip(groups) {
            collector.add(*group_index as usize, |out| {
                out.extend_from_slice(value);
                Ok(())
            })?;
        }
        Ok(())
    }
}
