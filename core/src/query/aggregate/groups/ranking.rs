//! Computes the results of groups, and keeps those that can be within the limit of the aggregation.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::table::Table;
use crate::document::Value;
use crate::error::Result;
use crate::query::aggregate::period::Start;
use crate::query::aggregate::sort::{Column, GroupSortField};
use crate::query::aggregate::{Aggregation, extreme};
use crate::query::order;

/// The results of one group, with its key for the requested sort.
#[derive(Clone)]
pub(super) struct Row {
    position: Vec<u8>,
    pub key: Box<[u8]>,
    pub count: u64,
    pub values: Vec<Value>,
}

impl Row {
    pub fn compare(&self, other: &Row) -> Ordering {
        (&self.position, &self.key).cmp(&(&other.position, &other.key))
    }

    /// The estimated memory.
    pub fn bytes(&self) -> u64 {
        let own = size_of::<Row>() + size_of_val(&*self.values);
        let texts: usize = self.values.iter().map(extreme::bytes).sum();
        (own + self.position.len() + self.key.len() + texts) as u64
    }
}

/// Unsorted rows. They include all groups so far that are within the limit.
pub(super) struct Ranking<'a> {
    aggregation: &'a Aggregation,
    pub rows: Vec<Row>,
    /// The positions of the minima and maxima that have compared texts by their characters.
    pub doubtful: BTreeSet<usize>,
    limit: usize,
    /// A row that is beyond the limit. Rows after it are not computed.
    excluded: Option<Row>,
    /// A buffer for the sort key of the row that is being computed.
    position: Vec<u8>,
}

impl<'a> Ranking<'a> {
    pub fn new(aggregation: &'a Aggregation) -> Self {
        let limit = aggregation.limit.and_then(|limit| usize::try_from(limit).ok());
        Ranking {
            aggregation,
            rows: Vec::new(),
            doubtful: BTreeSet::new(),
            limit: limit.unwrap_or(usize::MAX),
            excluded: None,
            position: Vec::new(),
        }
    }

    /// An empty ranking for further groups, which is merged into this one.
    pub fn continued(&self) -> Self {
        Ranking { excluded: self.excluded.clone(), ..Ranking::new(self.aggregation) }
    }

    pub fn merge(&mut self, mut other: Self) {
        self.rows.append(&mut other.rows);
        self.doubtful.append(&mut other.doubtful);
        self.cut();
    }

    /// Adds all groups of a table.
    pub fn add(&mut self, table: &Table) -> Result<()> {
        // One function after the other, so that an error does not depend on the order of the groups in the table.
        for (number, measure) in self.aggregation.measures.iter().enumerate() {
            for at in 0..table.counts.len() {
                if table.measured[number].is_doubtful(at, measure)? {
                    self.doubtful.insert(number);
                }
            }
        }
        for at in 0..table.counts.len() {
            let Some(row) = self.row(table, at)? else { continue };
            self.rows.push(row);
            if self.rows.len() / 2 > self.limit {
                self.cut();
            }
        }
        Ok(())
    }

    fn cut(&mut self) {
        if self.limit < self.rows.len() {
            self.rows.select_nth_unstable_by(self.limit, Row::compare);
            self.rows.truncate(self.limit + 1);
            self.excluded = self.rows.pop();
        }
    }

    /// Computes the sort key and the results of the group `at`. Returns `None` if it is known to be beyond the
    /// limit.
    fn row(&mut self, table: &Table, at: usize) -> Result<Option<Row>> {
        let measures = &self.aggregation.measures;
        let key = table.keys.list.get(at);
        let count = table.counts[at];
        let result = |number: usize| table.measured[number].finish(at, &measures[number]);
        let mut by = Vec::<Value>::new();
        let mut start = None::<Start>;
        self.position.clear();
        for GroupSortField { column, descending } in &self.aggregation.order.fields {
            // Most groups are dropped before their key and their other results are needed.
            if by.is_empty() && matches!(column, Column::By(_) | Column::Time) {
                (by, start) = self.aggregation.decode_key(key)?;
            }
            let value = match column {
                Column::By(at) => std::mem::take(&mut by[*at]),
                Column::Time => start.map(|start| start.seconds).into(),
                Column::Count => count.try_into()?,
                Column::Measure(number) => measures[*number].rank(&result(*number)?),
            };
            order::encode(&value, *descending, &mut self.position);
            if self.excluded.as_ref().is_some_and(|row| self.position > row.position) {
                return Ok(None);
            }
        }
        if self
            .excluded
            .as_ref()
            .is_some_and(|row| self.position == row.position && *key > *row.key)
        {
            return Ok(None);
        }
        let values = (0..measures.len()).map(result).collect::<Result<_>>()?;
        Ok(Some(Row { position: self.position.clone(), key: key.into(), count, values }))
    }
}
