//! The groups of one pass, and their distinct values. Both are divided into partitions (`share.rs`), and each
//! partition has a lock. A worker holds one of these locks at a time.
//!
//! A distinct value is stored as a *pair*: the id of its group in four bytes, and the encoding of the value. The pairs
//! of one group are spread over all partitions, so that few groups with many values also keep all workers busy.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::measured::Measured;
use super::scattered::Scattered;
use super::table::Table;
use crate::error::{Code, Error, Result};
use crate::query::aggregate::share::{PARTITIONS, Share, partition_of};
use crate::query::aggregate::{Aggregation, Function, Measure};
use crate::query::set::ByteSet;

/// The id of a group has its position in these bits, and its partition above them.
const POSITION_BITS: u32 = 24;
/// In place of the id of a group that belongs to another pass.
const NO_GROUP: u32 = u32::MAX;

/// The contribution of some records to the groups of some keys.
pub(super) trait Batch {
    /// The number of records for the keys with this tag.
    fn count(&self, owner: usize) -> u64;

    /// Adds to the accumulators of a function other than `distinct`. Returns how much the memory has grown.
    fn add_to(
        &self,
        number: usize,
        measure: &Measure,
        measured: &mut Measured,
        places: &[Place],
    ) -> Result<u64>;

    /// Passes the values of a `distinct` function to `pairs`, which counts the new ones.
    fn add_values(&self, number: usize, keys: &Scattered, pairs: &mut Pairs<'_>) -> Result<()>;
}

/// A key of a batch in its partition.
#[derive(Clone, Copy)]
pub(super) struct Place {
    owner: u32,
    group: u32,
}

impl Place {
    /// The tag by which the batch finds the values of the key.
    #[inline]
    pub fn owner(self) -> usize {
        self.owner as usize
    }

    /// The position of its group.
    #[inline]
    pub fn group(self) -> usize {
        self.group as usize
    }
}

/// The memory that one worker reuses for its batches.
#[derive(Default)]
pub(super) struct Buffers {
    /// For each key, the id of its group, and the number of its values that were new.
    ids: Vec<u32>,
    new_values: Vec<u32>,
    places: Vec<Place>,
    /// The tag of a pair is the position of its key.
    pairs: Scattered,
}

/// The groups and pairs of the current pass. A partition is `None` while it is empty. The fields without a lock or
/// an atomic change only with exclusive access to `Groups::partitions`.
pub(super) struct Partitions {
    /// The partitions of `tables` that this pass covers.
    pub group_share: Share,
    /// The partitions of `pairs` that this pass covers.
    pub value_share: Share,
    /// Whether an earlier pass has computed everything of these groups, except for some distinct values.
    pub counts_only_values: bool,
    /// The groups of each partition. A worker holds one of these locks at a time.
    pub tables: Vec<Mutex<Option<Table>>>,
    /// For each function. Empty unless it counts distinct values.
    pub pairs: Vec<Vec<Mutex<Option<ByteSet>>>>,
    /// The estimated memory of `tables`. A worker adds to it after each batch, without the lock of
    /// a table.
    pub tables_bytes: AtomicU64,
    /// The estimated memory of `pairs`, which is updated in the same way.
    pub pairs_bytes: AtomicU64,
}

impl Partitions {
    pub fn new(aggregation: &Aggregation) -> Self {
        let pairs = |measure: &Measure| {
            let count = if measure.function == Function::Distinct { PARTITIONS } else { 0 };
            (0..count).map(|_| Mutex::new(None)).collect()
        };
        Partitions {
            group_share: Share::ALL,
            value_share: Share::ALL,
            counts_only_values: false,
            tables: (0..PARTITIONS).map(|_| Mutex::new(None)).collect(),
            pairs: aggregation.measures.iter().map(pairs).collect(),
            tables_bytes: AtomicU64::new(0),
            pairs_bytes: AtomicU64::new(0),
        }
    }

    /// The estimated memory.
    pub fn bytes(&self) -> u64 {
        self.tables_bytes.load(Ordering::Relaxed) + self.pairs_bytes.load(Ordering::Relaxed)
    }

    /// Creates the only group of an aggregation without keys.
    pub fn begin_total(&mut self, aggregation: &Aggregation) {
        *self.tables[partition_of(&[])].get_mut() = Some(Table::new(aggregation));
        self.change_total(|table| table.position_of(&[]));
    }

    /// Calls `change` with the table of this group.
    pub fn change_total<T>(&mut self, change: impl FnOnce(&mut Table) -> T) -> T {
        let table = self.tables[partition_of(&[])].get_mut().as_mut();
        let table = table.expect("an aggregation without keys begins with its group");
        let changed = change(table);
        *self.tables_bytes.get_mut() = table.bytes();
        changed
    }

    /// Adds `batch` to those groups of `keys` that belong to this pass.
    pub fn add(
        &self,
        aggregation: &Aggregation,
        keys: &Scattered,
        batch: &impl Batch,
        buffers: &mut Buffers,
    ) -> Result<()> {
        self.add_to_tables(aggregation, keys, batch, buffers)?;
        for (number, sets) in self.pairs.iter().enumerate().filter(|(_, it)| !it.is_empty()) {
            buffers.new_values.clear();
            buffers.new_values.resize(keys.len(), 0);
            let mut pairs = Pairs { partitions: self, sets, buffers };
            batch.add_values(number, keys, &mut pairs)?;
            pairs.flush()?;
            keys.each_locked(&self.tables, self.group_share, |_, table, members| {
                let table = table.as_mut().expect("the keys were inserted");
                let counts = table.measured[number].distinct_counts();
                for key in members.iter().map(|key| *key as usize) {
                    counts[position_in(buffers.ids[key])] += u64::from(buffers.new_values[key]);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Adds everything except for the distinct values, and notes the ids of the groups.
    fn add_to_tables(
        &self,
        aggregation: &Aggregation,
        keys: &Scattered,
        batch: &impl Batch,
        Buffers { ids, places, .. }: &mut Buffers,
    ) -> Result<()> {
        ids.clear();
        ids.resize(keys.len(), NO_GROUP);
        let mut grown = 0;
        keys.each_locked(&self.tables, self.group_share, |partition, table, members| {
            let known = table.as_ref().map_or(0, Table::bytes);
            let table = table.get_or_insert_with(|| Table::new(aggregation));
            check_room(&table.keys)?;
            places.clear();
            table.keys.insert_each(&keys.strings, members, |key, group, _| {
                ids[key] = ((partition << POSITION_BITS) | group) as u32;
                places.push(Place { owner: keys.owner(key) as u32, group: group as u32 });
            });
            table.begin_groups();
            if !self.counts_only_values {
                // In these short loops, the processor fetches the memory of several groups at once.
                for place in places.iter() {
                    table.counts[place.group()] += batch.count(place.owner());
                }
                let measures = aggregation.measures.iter().enumerate();
                for (number, measure) in
                    measures.filter(|(_, it)| it.function != Function::Distinct)
                {
                    let measured = &mut table.measured[number];
                    table.measured_bytes += batch.add_to(number, measure, measured, places)?;
                }
            }
            grown += table.bytes() - known;
            Ok(())
        })?;
        self.tables_bytes.fetch_add(grown, Ordering::Relaxed);
        Ok(())
    }
}

/// Collects the values of one function for the keys of a batch.
pub(super) struct Pairs<'a> {
    /// Has the partition ranges of the pass, and counts the memory of the new pairs.
    partitions: &'a Partitions,
    /// The element of `Partitions::pairs` for this function. All workers share it, and `flush`
    /// locks one set at a time.
    sets: &'a [Mutex<Option<ByteSet>>],
    /// Belongs to this worker, and holds its pairs until `flush`.
    buffers: &'a mut Buffers,
}

impl Pairs<'_> {
    /// Adds a value to the group of the key at the position `key`, if both belong to this pass. `encode` appends
    /// its encoding.
    #[inline]
    pub fn add(
        &mut self,
        key: usize,
        encode: impl FnOnce(&mut Vec<u8>) -> Result<()>,
    ) -> Result<()> {
        let id = self.buffers.ids[key];
        if id == NO_GROUP {
            return Ok(());
        }
        let share = self.partitions.value_share;
        let pairs = &mut self.buffers.pairs;
        pairs.strings.bytes.extend_from_slice(&id.to_le_bytes());
        encode(&mut pairs.strings.bytes)?;
        pairs.end(key, |pair| {
            // The position of a group depends on the order of arrival, so it must not decide a partition.
            let partition =
                (partition_of(&pair[size_of::<u32>()..]) + partition_in(id)) % PARTITIONS;
            share.has(partition).then_some(partition)
        });
        if pairs.is_full() { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        let Buffers { pairs, new_values, .. } = &mut *self.buffers;
        let mut grown = 0;
        pairs.each_locked(self.sets, self.partitions.value_share, |_, set, members| {
            let known = set.as_ref().map_or(0, ByteSet::bytes);
            let set = set.get_or_insert_default();
            check_room(set)?;
            set.insert_each(&pairs.strings, members, |pair, _, is_new| {
                new_values[pairs.owner(pair)] += u32::from(is_new);
            });
            grown += set.bytes() - known;
            Ok(())
        })?;
        pairs.clear();
        self.partitions.pairs_bytes.fetch_add(grown, Ordering::Relaxed);
        Ok(())
    }
}

/// The id of the group of a pair.
pub(super) fn group_of(pair: &[u8]) -> u32 {
    u32::from_le_bytes(*pair.first_chunk().expect("a pair begins with its group"))
}

/// The partition of the group with this id.
#[inline]
pub(super) fn partition_in(id: u32) -> usize {
    (id >> POSITION_BITS) as usize
}

/// The position of the group with this id in its partition.
#[inline]
pub(super) fn position_in(id: u32) -> usize {
    (id & ((1 << POSITION_BITS) - 1)) as usize
}

/// Only a very large memory budget, or keys that were chosen for their hashes, let one partition grow this far.
fn check_room(set: &ByteSet) -> Result<()> {
    if set.is_crowded() { Err(too_many()) } else { Ok(()) }
}

/// The error for groups that cannot be computed. Their size is unknown, because not all records were read.
pub(super) fn too_many() -> Error {
    let detail = format!("the groups do not fit into memory, even with {PARTITIONS} passes");
    let advice =
        "use a filter, longer periods, fields with fewer different values, or a larger `memory_mb`";
    Error::new(Code::TooLarge, detail).note(advice)
}
