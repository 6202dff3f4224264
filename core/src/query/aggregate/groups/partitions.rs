//! The groups of one pass, and their distinct values. Both are divided into partitions (`partition_range.rs`), and each
//! partition has a lock. A worker holds one of these locks at a time.
//!
//! A distinct value is stored as a *pair*: the id of its group in four bytes, and the encoding of the value. The pairs
//! of one group are spread over all partitions, so that few groups with many values also keep all workers busy.

use std::sync::atomic::{AtomicU64, Ordering};

use super::accumulators::Accumulators;
use super::partitioned_batch::PartitionedBatch;
use super::table::GroupTable;
use crate::error::{Code, Error, Result};
use crate::host::locks::Mutex;
use crate::query::aggregate::partition_range::{PARTITION_COUNT, PartitionRange, partition_of};
use crate::query::aggregate::{AggregateFunction, Aggregation, Measure};
use crate::query::byte_set::ByteStringSet;

/// The id of a group has its position in these bits, and its partition above them.
const POSITION_BITS: u32 = 24;
/// In place of the id of a group that belongs to another pass.
const NO_GROUP: u32 = u32::MAX;

/// The contribution of some records to the groups of some keys.
pub(super) trait GroupBatch {
    /// The number of records for the keys with this tag.
    fn record_count(&self, tag: usize) -> u64;

    /// Adds to the accumulators of a function other than `distinct`. Returns how much the memory has grown.
    fn add_to(
        &self,
        measure_index: usize,
        measure: &Measure,
        accumulators: &mut Accumulators,
        slots: &[GroupSlot],
    ) -> Result<u64>;

    /// Passes the values of a `distinct` function to `pairs`, which counts the new ones.
    fn add_distinct_values(
        &self,
        measure_index: usize,
        keys: &PartitionedBatch,
        pairs: &mut DistinctCollector<'_>,
    ) -> Result<()>;
}

/// A key of a batch in its partition.
#[derive(Clone, Copy)]
pub(super) struct GroupSlot {
    tag: u32,
    group_position: u32,
}

impl GroupSlot {
    /// The tag by which the batch finds the values of the key.
    #[inline]
    pub fn tag(self) -> usize {
        self.tag as usize
    }

    /// The position of its group.
    #[inline]
    pub fn group_position(self) -> usize {
        self.group_position as usize
    }
}

/// The memory that one worker reuses for its batches.
#[derive(Default)]
pub(super) struct BatchBuffers {
    /// For each key, the id of its group, and the number of its values that were new.
    group_ids: Vec<u32>,
    new_value_counts: Vec<u32>,
    slots: Vec<GroupSlot>,
    /// The tag of a pair is the position of its key.
    distinct_pairs: PartitionedBatch,
}

/// The groups and pairs of the current pass. A partition is `None` while it is empty. The fields without a lock or
/// an atomic change only with exclusive access to `Aggregator::partitions`.
pub(super) struct GroupPartitions {
    /// The partitions of `tables` that this pass covers.
    pub group_partition_range: PartitionRange,
    /// The partitions of `distinct_pair_sets` that this pass covers.
    pub distinct_partition_range: PartitionRange,
    /// Whether an earlier pass has computed everything of these groups, except for some distinct values.
    pub is_distinct_only: bool,
    /// The groups of each partition. A worker holds one of these locks at a time.
    pub tables: Vec<Mutex<Option<GroupTable>>>,
    /// For each function. Empty unless it counts distinct values.
    pub distinct_pair_sets: Vec<Vec<Mutex<Option<ByteStringSet>>>>,
    /// The estimated memory of `tables`. A worker adds to it after each batch, without the lock of
    /// a table.
    pub tables_bytes: AtomicU64,
    /// The estimated memory of `distinct_pair_sets`, which is updated in the same way.
    pub distinct_pairs_bytes: AtomicU64,
}

impl GroupPartitions {
    pub fn new(aggregation: &Aggregation) -> Self {
        let new_pair_sets = |measure: &Measure| {
            let count =
                if measure.function == AggregateFunction::Distinct { PARTITION_COUNT } else { 0 };
            (0..count).map(|_| Mutex::new(None)).collect()
        };
        GroupPartitions {
            group_partition_range: PartitionRange::ALL,
            distinct_partition_range: PartitionRange::ALL,
            is_distinct_only: false,
            tables: (0..PARTITION_COUNT).map(|_| Mutex::new(None)).collect(),
            distinct_pair_sets: aggregation.measures.iter().map(new_pair_sets).collect(),
            tables_bytes: AtomicU64::new(0),
            distinct_pairs_bytes: AtomicU64::new(0),
        }
    }

    /// The estimated memory.
    pub fn bytes(&self) -> u64 {
        self.tables_bytes.load(Ordering::Relaxed)
            + self.distinct_pairs_bytes.load(Ordering::Relaxed)
    }

    /// Creates the only group of an aggregation without keys.
    pub fn create_single_group(&mut self, aggregation: &Aggregation) {
        *self.tables[partition_of(&[])].get_mut() = Some(GroupTable::new(aggregation));
        self.update_single_group(|table| table.find_or_insert(&[]));
    }

    /// Calls `change` with the table of this group.
    pub fn update_single_group<T>(&mut self, change: impl FnOnce(&mut GroupTable) -> T) -> T {
        let table = self.tables[partition_of(&[])].get_mut().as_mut();
        let table = table.expect("an aggregation without keys begins with its group");
        let result = change(table);
        *self.tables_bytes.get_mut() = table.memory_bytes();
        result
    }

    /// Adds `batch` to those groups of `keys` that belong to this pass.
    pub fn add(
        &self,
        aggregation: &Aggregation,
        keys: &PartitionedBatch,
        batch: &impl GroupBatch,
        buffers: &mut BatchBuffers,
    ) -> Result<()> {
        self.add_to_tables(aggregation, keys, batch, buffers)?;
        for (measure_index, sets) in
            self.distinct_pair_sets.iter().enumerate().filter(|(_, it)| !it.is_empty())
        {
            buffers.new_value_counts.clear();
            buffers.new_value_counts.resize(keys.len(), 0);
            let mut pairs = DistinctCollector { partitions: self, sets, buffers };
            batch.add_distinct_values(measure_index, keys, &mut pairs)?;
            pairs.flush()?;
            keys.for_each_locked(
                &self.tables,
                self.group_partition_range,
                |_, table, positions| {
                    let table = table.as_mut().expect("the keys were inserted");
                    let counts = table.accumulators[measure_index].distinct_counts();
                    for key_index in positions.iter().map(|key_index| *key_index as usize) {
                        counts[group_position(buffers.group_ids[key_index])] +=
                            u64::from(buffers.new_value_counts[key_index]);
                    }
                    Ok(())
                },
            )?;
        }
        Ok(())
    }

    /// Adds everything except for the distinct values, and notes the ids of the groups.
    fn add_to_tables(
        &self,
        aggregation: &Aggregation,
        keys: &PartitionedBatch,
        batch: &impl GroupBatch,
        BatchBuffers { group_ids, slots, .. }: &mut BatchBuffers,
    ) -> Result<()> {
        group_ids.clear();
        group_ids.resize(keys.len(), NO_GROUP);
        let mut added_bytes = 0;
        keys.for_each_locked(
            &self.tables,
            self.group_partition_range,
            |partition, table, positions| {
                let bytes_before = table.as_ref().map_or(0, GroupTable::memory_bytes);
                let table = table.get_or_insert_with(|| GroupTable::new(aggregation));
                check_capacity(&table.keys)?;
                slots.clear();
                table.keys.insert_each(&keys.strings, positions, |key_index, group, _| {
                    group_ids[key_index] = ((partition << POSITION_BITS) | group) as u32;
                    slots.push(GroupSlot {
                        tag: keys.tag(key_index) as u32,
                        group_position: group as u32,
                    });
                });
                table.init_new_groups();
                if !self.is_distinct_only {
                    // In these short loops, the processor fetches the memory of several groups at once.
                    for slot in slots.iter() {
                        table.counts[slot.group_position()] += batch.record_count(slot.tag());
                    }
                    let measures = aggregation.measures.iter().enumerate();
                    for (measure_index, measure) in
                        measures.filter(|(_, it)| it.function != AggregateFunction::Distinct)
                    {
                        let accumulators = &mut table.accumulators[measure_index];
                        table.accumulator_bytes +=
                            batch.add_to(measure_index, measure, accumulators, slots)?;
                    }
                }
                added_bytes += table.memory_bytes() - bytes_before;
                Ok(())
            },
        )?;
        self.tables_bytes.fetch_add(added_bytes, Ordering::Relaxed);
        Ok(())
    }
}

/// Collects the values of one function for the keys of a batch.
pub(super) struct DistinctCollector<'a> {
    /// Has the partition ranges of the pass, and counts the memory of the new pairs.
    partitions: &'a GroupPartitions,
    /// The element of `GroupPartitions::distinct_pair_sets` for this function. All workers share it, and `flush`
    /// locks one set at a time.
    sets: &'a [Mutex<Option<ByteStringSet>>],
    /// Belongs to this worker, and holds its pairs until `flush`.
    buffers: &'a mut BatchBuffers,
}

impl DistinctCollector<'_> {
    /// Adds a value to the group of the key at the position `key_index`, if both belong to this pass. `encode` appends
    /// its encoding.
    #[inline]
    pub fn add(
        &mut self,
        key_index: usize,
        encode: impl FnOnce(&mut Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        let id = self.buffers.group_ids[key_index];
        if id == NO_GROUP {
            return Ok(());
        }
        let range = self.partitions.distinct_partition_range;
        let pairs = &mut self.buffers.distinct_pairs;
        pairs.strings.bytes.extend_from_slice(&id.to_le_bytes());
        encode(&mut pairs.strings.bytes)?;
        pairs.finish_string(key_index, |pair| {
            // The position of a group depends on the order of arrival, so it must not decide a partition.
            let partition =
                (partition_of(&pair[size_of::<u32>()..]) + group_partition(id)) % PARTITION_COUNT;
            range.contains(partition).then_some(partition)
        });
        if pairs.is_full() { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        let BatchBuffers { distinct_pairs: pairs, new_value_counts, .. } = &mut *self.buffers;
        let mut added_bytes = 0;
        pairs.for_each_locked(
            self.sets,
            self.partitions.distinct_partition_range,
            |_, set, positions| {
                let bytes_before = set.as_ref().map_or(0, ByteStringSet::memory_bytes);
                let set = set.get_or_insert_default();
                check_capacity(set)?;
                set.insert_each(&pairs.strings, positions, |pair_index, _, is_new| {
                    new_value_counts[pairs.tag(pair_index)] += u32::from(is_new);
                });
                added_bytes += set.memory_bytes() - bytes_before;
                Ok(())
            },
        )?;
        pairs.clear();
        self.partitions.distinct_pairs_bytes.fetch_add(added_bytes, Ordering::Relaxed);
        Ok(())
    }
}

/// The id of the group of a pair.
pub(super) fn pair_group_id(pair: &[u8]) -> u32 {
    u32::from_le_bytes(*pair.first_chunk().expect("a pair begins with its group"))
}

/// The partition of the group with this id.
#[inline]
pub(super) fn group_partition(id: u32) -> usize {
    (id >> POSITION_BITS) as usize
}

/// The position of the group with this id in its partition.
#[inline]
pub(super) fn group_position(id: u32) -> usize {
    (id & ((1 << POSITION_BITS) - 1)) as usize
}

/// Only a very large memory budget, or keys that were chosen for their hashes, let one partition grow this far.
fn check_capacity(set: &ByteStringSet) -> Result<()> {
    if set.is_near_full() { Err(too_many_groups_error()) } else { Ok(()) }
}

/// The error for groups that cannot be computed. Their size is unknown, because not all records were read.
pub(super) fn too_many_groups_error() -> Error {
    let detail = format!("the groups do not fit into memory, even with {PARTITION_COUNT} passes");
    let advice =
        "use a filter, longer periods, fields with fewer different values, or a larger `memory_mb`";
    Error::new(Code::TooLarge, detail).note(advice)
}
