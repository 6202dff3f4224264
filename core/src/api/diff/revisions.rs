//! Reads the revisions that match a filter, sorted by key and then by age.

use crate::api::collection::Collection;
use crate::api::engine::Records;
use crate::api::place::LogBound;
use crate::api::record::Record;
use crate::document::{Object, Value};
use crate::error::Result;
use crate::limits::DIFF_RECORDS_AT_ONCE;

/// Iterates over revisions, and ends after an error. It reads them with several queries, because the memory of one sort is
/// limited.
pub(super) struct Revisions {
    collection: Collection,
    filter: Object,
    as_of: LogBound,
    /// The rest of the current query.
    records: Records,
    /// How many more records the current query can return. If it ends earlier, there are no others.
    left: u64,
    /// Key and sequence number of the last record of a query that reached its limit.
    last: Option<(String, u64)>,
}

impl Revisions {
    /// The revisions that match `filter` and were committed up to `as_of`.
    pub fn new(collection: &Collection, filter: Object, as_of: LogBound) -> Self {
        let collection = collection.clone();
        let records = Box::new(std::iter::empty());
        Revisions { collection, filter, as_of, records, left: 0, last: None }
    }

    fn query(&self) -> Result<Records> {
        let mut filters = vec![self.filter.clone()];
        if let Some((key, seq)) = &self.last {
            let is = |name: &str, operator: &str, value: Value| {
                Object::from_iter([(name, Object::from_iter([(operator, value)]))])
            };
            let later =
                vec![is("$key", "$gt", key.into()), is("$seq", "$gt", Value::Int(*seq as i64))];
            filters.extend([is("$key", "$gte", key.into()), Object::from_iter([("$or", later)])]);
        }
        let find = self.collection.find(Object::from_iter([("$and", filters)]))?;
        find.all_revisions(true).as_of(self.as_of).sort("$key")?.limit(DIFF_RECORDS_AT_ONCE).iter()
    }

    fn step(&mut self) -> Result<Option<Record>> {
        if self.left == 0 {
            self.records = self.query()?;
            self.left = DIFF_RECORDS_AT_ONCE;
        }
        let Some(record) = self.records.next().transpose()? else { return Ok(None) };
        self.left -= 1;
        if self.left == 0 {
            self.last = Some((record.key.clone(), record.seq));
        }
        Ok(Some(record))
    }
}

impl Iterator for Revisions {
    type Item = Result<Record>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.step();
        if !matches!(step, Ok(Some(_))) {
            self.records = Box::new(std::iter::empty()) as Records;
            self.left = 1;
        }
        step.transpose()
    }
}
