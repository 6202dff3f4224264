//! Computes the results of groups, and keeps those that can be within the limit of the aggregation.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::table::GroupTable;
use super::undecodable_error;
use crate::document::Value;
use crate::error::Result;
use crate::query::ValueOrder;
use crate::query::aggregate::period::PeriodStart;
use crate::query::aggregate::sort::{GroupSortField, ResultColumn};
use crate::query::aggregate::{Aggregation, min_max};
use crate::query::order::tag;

/// The results of one group, with its key for the requested sort.
#[derive(Clone)]
pub(super) struct ResultRow {
    sort_key: Vec<u8>,
    pub key: Box<[u8]>,
    pub count: u64,
    pub values: Vec<Value>,
}

impl ResultRow {
    pub fn compare(&self, other: &ResultRow) -> Ordering {
        (&self.sort_key, &self.key).cmp(&(&other.sort_key, &other.key))
    }

    /// The estimated memory.
    pub fn memory_bytes(&self) -> u64 {
        let inline_bytes = size_of::<ResultRow>() + size_of_val(&*self.values);
        let value_bytes: usize = self.values.iter().map(min_max::heap_bytes).sum();
        (inline_bytes + self.sort_key.len() + self.key.len() + value_bytes) as u64
    }
}

/// Unsorted rows. They include all groups so far that are within the limit.
pub(super) struct TopGroups<'a> {
    aggregation: &'a Aggregation,
    pub rows: Vec<ResultRow>,
    /// The positions of the minima and maxima that have compared texts by their characters.
    pub text_ordered_measure_indexes: BTreeSet<usize>,
    limit: usize,
    /// A row that is beyond the limit. Rows after it are not computed.
    cutoff: Option<ResultRow>,
    /// A buffer for the sort key of the row that is being computed.
    sort_key: Vec<u8>,
}

impl<'a> TopGroups<'a> {
    pub fn new(aggregation: &'a Aggregation) -> Self {
        let limit = aggregation.limit.and_then(|limit| usize::try_from(limit).ok());
        TopGroups {
            aggregation,
            rows: Vec::new(),
            text_ordered_measure_indexes: BTreeSet::new(),
            limit: limit.unwrap_or(usize::MAX),
            cutoff: None,
            sort_key: Vec::new(),
        }
    }

    /// An empty `TopGroups` with the same cutoff for further groups, which is merged into this one.
    pub fn empty_with_same_cutoff(&self) -> Self {
        TopGroups { cutoff: self.cutoff.clone(), ..TopGroups::new(self.aggregation) }
    }

    pub fn merge(&mut self, mut other: Self) {
        self.rows.append(&mut other.rows);
        self.text_ordered_measure_indexes.append(&mut other.text_ordered_measure_indexes);
        self.truncate_to_limit();
    }

    /// Adds all groups of a table.
    pub fn add(&mut self, table: &GroupTable) -> Result<()> {
        // One function after the other, so that an error does not depend on the order of the groups in the table.
        for (measure_index, measure) in self.aggregation.measures.iter().enumerate() {
            for group_index in 0..table.counts.len() {
                if table.accumulators[measure_index].has_suspect_text_order(group_index, measure)? {
                    self.text_ordered_measure_indexes.insert(measure_index);
                }
            }
        }
        for group_index in 0..table.counts.len() {
            let Some(row) = self.compute_row(table, group_index)? else { continue };
            self.rows.push(row);
            if self.rows.len() / 2 > self.limit {
                self.truncate_to_limit();
            }
        }
        Ok(())
    }

    fn truncate_to_limit(&mut self) {
        if self.limit < self.rows.len() {
            self.rows.select_nth_unstable_by(self.limit, ResultRow::compare);
            self.rows.truncate(self.limit + 1);
            self.cutoff = self.rows.pop();
        }
    }

    /// Computes the sort key and the results of the group `index`. Returns `None` if it is known to be beyond the
    /// limit.
    fn compute_row(&mut self, table: &GroupTable, index: usize) -> Result<Option<ResultRow>> {
        let measures = &self.aggregation.measures;
        let key = table.keys.strings.get(index);
        let count = table.counts[index];
        let measure_result = |measure_index: usize| {
            table.accumulators[measure_index].finish(index, &measures[measure_index])
        };
        let mut group_values = Vec::<Value>::new();
        let mut period_start = None::<PeriodStart>;
        self.sort_key.clear();
        for GroupSortField { column, descending } in &self.aggregation.order.fields {
            // Most groups are dropped before their key and their other results are needed.
            if group_values.is_empty()
                && matches!(column, ResultColumn::GroupField(_) | ResultColumn::Time)
            {
                (group_values, period_start) = self.aggregation.decode_key(key)?;
            }
            let (value, order) = match *column {
                ResultColumn::GroupField(index) => (
                    std::mem::take(&mut group_values[index]),
                    &self.aggregation.group_orders[index],
                ),
                ResultColumn::Time => {
                    (period_start.map(|it| it.seconds).into(), &ValueOrder::Stored)
                }
                ResultColumn::Count => (count.try_into()?, &ValueOrder::Stored),
                ResultColumn::Measure(index) => (measure_result(index)?, &measures[index].order),
            };
            order.encode(&value, *descending, &mut self.sort_key);
            if self.cutoff.as_ref().is_some_and(|row| self.sort_key > row.sort_key) {
                return Ok(None);
            }
        }
        // The values of the group break ties.
        let is_tied = |row: &&ResultRow| row.sort_key.starts_with(&self.sort_key);
        let can_compare_keys =
            !matches!(self.aggregation.group_orders.first(), Some(ValueOrder::EventTime(_)));
        let tied_cutoff = self.cutoff.as_ref().filter(is_tied).filter(|_| can_compare_keys);
        if tied_cutoff.is_some_and(|row| has_greater_number(key, &row.key)) {
            return Ok(None);
        }
        let mut rest = key;
        for order in &self.aggregation.group_orders {
            order.encode_stored(&mut rest, &mut self.sort_key).ok_or_else(undecodable_error)?;
        }
        if self
            .cutoff
            .as_ref()
            .is_some_and(|row| (&self.sort_key, key) > (&row.sort_key, &*row.key))
        {
            return Ok(None);
        }
        let values = (0..measures.len()).map(measure_result).collect::<Result<_>>()?;
        Ok(Some(ResultRow { sort_key: self.sort_key.clone(), key: key.into(), count, values }))
    }
}

/// Whether both keys begin with a number, and that of `key` is greater. This is faster than making a sort key.
fn has_greater_number(key: &[u8], other: &[u8]) -> bool {
    const NUMBER_BYTES: usize = 9;
    let is_number = |key: &[u8]| key.first() == Some(&tag::NUMBER);
    is_number(key) && is_number(other) && key[..NUMBER_BYTES] > other[..NUMBER_BYTES]
}
