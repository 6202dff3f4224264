//! Adds the records of one worker to the shared groups. It first aggregates them in a small private table, so that
//! it locks the partitions once for many records. `columns.rs` adds rows of columns.

use super::measured::Measured;
use super::partitions::{Batch, Buffers, Pairs, Place};
use super::scattered::Scattered;
use super::table::Table;
use super::{Groups, elements, put_period, unusable, value_of};
use crate::error::Result;
use crate::query::aggregate::share::partition_of;
use crate::query::aggregate::{Aggregation, Function, Measure};
use crate::query::order;
use crate::query::set::ByteList;
use crate::query::source::Source;

/// The memory of the records that a worker has not passed on. They stay in the processor's cache.
const COLLECTED_BYTES_MAX: u64 = 256 << 10;

/// Adds records or rows of columns to groups. After the last one, call [`Adder::flush`].
pub struct Adder<'g> {
    pub(super) groups: &'g Groups<'g>,
    collected: Collected,
    /// The key of the record that is being added.
    key: Vec<u8>,
    /// The keys of the next batch.
    pub(super) keys: Scattered,
    buffers: Buffers,
    groups_bytes: u64,
}

/// The records that the groups do not have yet.
struct Collected {
    table: Table,
    /// For each function, the values that it has to count if they are new.
    values: Vec<Values>,
    values_bytes: u64,
}

/// Encoded values, and the position of the group of each.
#[derive(Default)]
struct Values {
    encoded: ByteList,
    groups: Vec<u32>,
}

impl Groups<'_> {
    /// Creates a writer for the current pass. Each worker needs its own.
    pub fn adder(&self) -> Adder<'_> {
        Adder {
            groups: self,
            collected: Collected::new(self.aggregation),
            key: Vec::new(),
            keys: Scattered::default(),
            buffers: Buffers::default(),
            groups_bytes: self.bytes(),
        }
    }
}

impl Adder<'_> {
    /// The estimated memory of all groups, when this worker last added to them.
    pub fn groups_bytes(&self) -> u64 {
        self.groups_bytes
    }

    /// Adds `record_count` records with the same values. Returns `too_large` if the groups need too many passes.
    pub fn add(&mut self, source: &impl Source, times: u64) -> Result<()> {
        let aggregation = self.groups.aggregation;
        let Some(each) = aggregation.each else { return self.add_to_group(source, times, &[]) };
        for element in elements(&source.values(&aggregation.by[each])?) {
            self.add_to_group(source, times, &element)?;
        }
        Ok(())
    }

    /// Passes the collected records on to the groups.
    pub fn flush(&mut self) -> Result<()> {
        if self.collected.table.counts.is_empty() {
            return Ok(());
        }
        let empty = Collected::new(self.groups.aggregation);
        let collected = std::mem::replace(&mut self.collected, empty);
        for (at, key) in collected.table.keys.list.iter().enumerate() {
            self.keys.strings.bytes.extend_from_slice(key);
            self.keys.end(at, |key| Some(partition_of(key)));
        }
        self.add_batch(&collected)
    }

    /// Adds `batch` to the groups that have `self.keys`, and clears these.
    pub(super) fn add_batch(&mut self, batch: &impl Batch) -> Result<()> {
        let partitions = self.groups.partitions.read();
        partitions.add(self.groups.aggregation, &self.keys, batch, &mut self.buffers)?;
        drop(partitions);
        self.keys.clear();
        self.groups.make_room()?;
        self.groups_bytes = self.groups.bytes();
        Ok(())
    }

    /// Adds records to one group. `element` is its encoded value for `$each`. The values of groups that belong to
    /// other passes are read too. So the first record with an unusable value gives the error, whenever the memory
    /// fills up.
    fn add_to_group(&mut self, source: &impl Source, times: u64, element: &[u8]) -> Result<()> {
        self.read_key(source, element)?;
        let Collected { table, values, values_bytes } = &mut self.collected;
        let at = table.position_of(&self.key);
        table.counts[at] += times;
        for (number, measure) in self.groups.aggregation.measures.iter().enumerate() {
            if measure.function != Function::Distinct {
                table.measured_bytes += table.measured[number].add(at, measure, source, times)?;
                continue;
            }
            let Values { encoded, groups } = &mut values[number];
            for value in source.values(&measure.target)?.values().iter().filter(|it| !it.is_null())
            {
                order::encode(value, false, &mut encoded.bytes);
                encoded.end_if(|_| true);
                *values_bytes += (encoded.get(groups.len()).len() + 2 * size_of::<u32>()) as u64;
                groups.push(at as u32);
            }
        }
        if table.bytes() + *values_bytes > COLLECTED_BYTES_MAX { self.flush() } else { Ok(()) }
    }

    /// Writes the key of the record's group: the encodings of its values, then its period.
    fn read_key(&mut self, source: &impl Source, element: &[u8]) -> Result<()> {
        let aggregation = self.groups.aggregation;
        let key = &mut self.key;
        key.clear();
        for (at, target) in aggregation.by.iter().enumerate() {
            if aggregation.each == Some(at) {
                key.extend_from_slice(element);
            } else {
                order::encode(&source.values(target)?.into_value(), false, key);
            }
        }
        let Some(times) = &aggregation.times else { return Ok(()) };
        let value = value_of(source, &times.target, "time")?;
        let start = times.calendar.start_of(&value);
        if start.is_none() && times.calendar.leaves_out(&value) {
            put_period(None, key);
            return Ok(());
        }
        let start = start.ok_or_else(|| {
            let what = format!("grouping by the time in {}", times.target.as_str());
            let wanted = "timestamps, texts such as 2026-01-31T12:00:00Z, or seconds or milliseconds since 1970";
            unusable(&what, wanted, &value, source)
        })?;
        put_period(Some(start), key);
        Ok(())
    }
}

impl Collected {
    fn new(aggregation: &Aggregation) -> Self {
        let values = aggregation.measures.iter().map(|_| Values::default()).collect();
        Collected { table: Table::new(aggregation), values, values_bytes: 0 }
    }
}

/// The batch has all keys of the table in their order, and the tag of a key is its position.
impl Batch for Collected {
    fn count(&self, owner: usize) -> u64 {
        self.table.counts[owner]
    }

    fn add_to(
        &self,
        number: usize,
        measure: &Measure,
        measured: &mut Measured,
        places: &[Place],
    ) -> Result<u64> {
        let own = &self.table.measured[number];
        Ok(places.iter().map(|it| measured.merge(it.group(), measure, own, it.owner())).sum())
    }

    fn add_values(&self, number: usize, _: &Scattered, pairs: &mut Pairs<'_>) -> Result<()> {
        let Values { encoded, groups } = &self.values[number];
        for (value, key) in encoded.iter().zip(groups) {
            pairs.add(*key as usize, |out| {
                out.extend_from_slice(value);
                Ok(())
            })?;
        }
        Ok(())
    }
}
